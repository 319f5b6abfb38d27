//! The order in which an app tries offers: the zone with the fewest of its instances, and there the
//! best [score](Score).

use crate::instance::TaskLocation;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    sync::Arc,
};
use tepui_workload::placement::Score;

/// Up to this many offers that a constraint rejected are tried again after every launch.
const MAX_RECONSIDERED: usize = 32;

/// The zone of an agent. Those that have none form one zone.
pub(super) type Zone = Option<Arc<str>>;

/// Where an app's instances of the current configuration are.
#[derive(Debug, Default)]
pub(super) struct ReplicaCounts {
    zones: BTreeMap<Zone, u32>,
    agents: BTreeMap<String, u32>,
}

impl ReplicaCounts {
    pub fn change(&mut self, location: &TaskLocation, change: i32) {
        change_count(&mut self.zones, &location.agent.zone, change);
        change_count(&mut self.agents, &location.agent_id, change);
    }

    pub fn in_zone(&self, zone: &Zone) -> u32 {
        self.zones.get(zone).copied().unwrap_or(0)
    }

    pub fn on_agent(&self, agent_id: &str) -> u32 {
        self.agents.get(agent_id).copied().unwrap_or(0)
    }
}

fn change_count<K: Ord + Clone>(counts: &mut BTreeMap<K, u32>, key: &K, change: i32) {
    let count = counts.entry(key.clone()).or_default();
    *count = count.saturating_add_signed(change);
    if *count == 0 {
        counts.remove(key);
    }
}

/// An offer's score, the order in which it was added, and its index.
type RankedOffer = Reverse<(Score, usize, usize)>;

/// The offers that an app has yet to try, as indices into the list of all offers.
pub(super) struct OfferRanking {
    of_role: Arc<[usize]>,
    start: usize,
    /// How many of `of_role` are scored at a time, and have been so far.
    window: usize,
    visited: usize,
    /// Offers that may fit another instance.
    pub retry: Vec<usize>,
    /// Offers that are ranked only when no other is left.
    last_resort: Vec<usize>,
    ranked: BTreeMap<Zone, BinaryHeap<RankedOffer>>,
    added: usize,
}

impl OfferRanking {
    pub fn new(of_role: Arc<[usize]>, start: usize, window: usize) -> OfferRanking {
        OfferRanking {
            of_role,
            start,
            window,
            visited: 0,
            retry: Vec::new(),
            last_resort: Vec::new(),
            ranked: BTreeMap::new(),
            added: 0,
        }
    }

    /// Takes back offers that a constraint rejected before the latest launch.
    pub fn reconsider(&mut self, rejected: &mut Vec<usize>) {
        if rejected.len() <= MAX_RECONSIDERED {
            self.retry.append(rejected)
        } else {
            self.last_resort.append(rejected)
        }
    }

    /// Removes and returns the best offer.
    pub fn pop(
        &mut self,
        replicas: &ReplicaCounts,
        rate: impl Fn(usize) -> (Zone, Score),
    ) -> Option<usize> {
        // After the first window, a new offer takes the place of each one that was tried.
        let count = self.of_role.len();
        let fresh = self.visited..count.min(self.window.max(self.visited + 1));
        self.visited = fresh.end;
        if fresh.is_empty()
            && self.retry.is_empty()
            && self.ranked.values().all(BinaryHeap::is_empty)
        {
            self.retry.append(&mut self.last_resort);
        }
        let fresh = fresh.map(|it| self.of_role[(self.start + it) % count]);
        for index in fresh.chain(self.retry.drain(..)) {
            let (zone, score) = rate(index);
            self.added += 1;
            self.ranked
                .entry(zone)
                .or_default()
                .push(Reverse((score, self.added, index)));
        }
        let zones = self.ranked.iter_mut().filter(|(_, it)| !it.is_empty());
        let (_, offers) =
            zones.min_by_key(|(zone, it)| (replicas.in_zone(zone), it.peek().map(|it| it.0)))?;
        offers.pop().map(|Reverse((.., index))| index)
    }
}
