//! The table of outstanding offers, indexed by framework, agent and age. An offer can be used once
//! and does not outlive the leader term.

use core::time::Duration;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tepui_model::id::{AgentId, FrameworkId, OfferId};
use tepui_model::resources::Resources;
use tepui_model::role::Role;
use tepui_model::time::Instant;

/// An offer that has not been accepted, declined or rescinded yet.
#[derive(Clone, Debug)]
pub(crate) struct OutstandingOffer {
    /// `<master id>-O<number>`.
    pub(crate) id: OfferId,
    pub(crate) framework_id: FrameworkId,
    pub(crate) agent_id: AgentId,
    pub(crate) role: Role,
    /// The offered resources, stored without allocation info. They are allocated to `role`.
    pub(crate) resources: Arc<Resources>,
    /// When the offer was made, or restored after a panic.
    pub(crate) made_at: Instant,
    /// The resources originally offered; set only while an ACCEPT is processed in batches.
    pub(crate) original_resources: Option<Arc<Resources>>,
}

/// All outstanding offers.
#[derive(Debug, Default)]
pub(crate) struct OfferTable {
    by_number: BTreeMap<u64, OutstandingOffer>,
    by_framework: BTreeMap<FrameworkId, BTreeSet<u64>>,
    by_agent: BTreeMap<AgentId, BTreeSet<u64>>,
    // Expiry times, present only with an offer timeout. Offer numbers increase over time, so the
    // oldest is first.
    expiries: BTreeMap<u64, Instant>,
}

impl OfferTable {
    pub(crate) fn get(&self, number: u64) -> Option<&OutstandingOffer> {
        self.by_number.get(&number)
    }

    pub(crate) fn insert(
        &mut self,
        number: u64,
        offer: OutstandingOffer,
        expires: Option<Instant>,
    ) {
        self.by_framework
            .entry(offer.framework_id.clone())
            .or_default()
            .insert(number);
        self.by_agent
            .entry(offer.agent_id.clone())
            .or_default()
            .insert(number);
        if let Some(expires) = expires {
            self.expiries.insert(number, expires);
        }
        self.by_number.insert(number, offer);
    }

    pub(crate) fn remove(&mut self, number: u64) -> Option<OutstandingOffer> {
        let offer = self.by_number.remove(&number)?;
        remove_from_index(&mut self.by_framework, &offer.framework_id, number);
        remove_from_index(&mut self.by_agent, &offer.agent_id, number);
        self.expiries.remove(&number);
        Some(offer)
    }

    /// Returns the numbers of a framework's offers, oldest first.
    pub(crate) fn numbers_for_framework(&self, framework_id: &FrameworkId) -> Vec<u64> {
        to_vec(self.by_framework.get(framework_id))
    }

    /// Returns the numbers of an agent's offers, oldest first.
    pub(crate) fn numbers_for_agent(&self, agent_id: &AgentId) -> Vec<u64> {
        to_vec(self.by_agent.get(agent_id))
    }

    /// Returns the frameworks that hold an offer of the agent, in ID order.
    pub(crate) fn holders(&self, agent_id: &AgentId) -> BTreeSet<FrameworkId> {
        self.numbers_for_agent(agent_id)
            .into_iter()
            .filter_map(|number| Some(self.by_number.get(&number)?.framework_id.clone()))
            .collect()
    }

    /// Returns whether no other framework holds an offer of the agent.
    pub(crate) fn is_only_holder(&self, framework_id: &FrameworkId, agent_id: &AgentId) -> bool {
        let numbers = self.by_agent.get(agent_id).into_iter().flatten();
        let mut offers = numbers.filter_map(|number| self.by_number.get(number));
        offers.all(|it| it.framework_id == *framework_id)
    }

    /// Returns the oldest offer whose timeout has expired.
    pub(crate) fn next_expired(&self, now: Instant) -> Option<u64> {
        let (number, expires) = self.expiries.first_key_value()?;
        (*expires <= now).then_some(*number)
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.expiries.first_key_value().map(|(_, expires)| *expires)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_number.len()
    }

    /// Returns whether the framework has an outstanding offer.
    pub(crate) fn has_offer_for(&self, framework_id: &FrameworkId) -> bool {
        self.by_framework.contains_key(framework_id)
    }

    /// Returns whether any of the agent's resources are offered.
    pub(crate) fn has_offer_on(&self, agent_id: &AgentId) -> bool {
        self.by_agent.contains_key(agent_id)
    }

    /// Returns the newest offer of each framework that holds any.
    pub(crate) fn newest_by_framework(&self) -> impl Iterator<Item = &OutstandingOffer> {
        self.by_framework
            .values()
            .filter_map(|it| self.get(*it.last()?))
    }

    /// Returns up to `limit` offer numbers after `number`, oldest first. 0 starts at the beginning.
    pub(crate) fn numbers_after(&self, number: u64, limit: usize) -> Vec<u64> {
        let following = match number {
            0 => self.by_number.range(0..),
            _ => self.by_number.range(number + 1..),
        };
        following.map(|(number, _)| *number).take(limit).collect()
    }

    /// Returns all offers, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &OutstandingOffer)> {
        self.by_number
            .iter()
            .map(|(number, offer)| (*number, offer))
    }

    pub(crate) fn check_invariants(&self) {
        let indexed: usize = self.by_framework.values().map(BTreeSet::len).sum();
        assert_eq!(
            indexed,
            self.by_number.len(),
            "offer table: framework index is inconsistent"
        );
        let indexed: usize = self.by_agent.values().map(BTreeSet::len).sum();
        assert_eq!(
            indexed,
            self.by_number.len(),
            "offer table: agent index is inconsistent"
        );
        for (number, offer) in &self.by_number {
            assert!(self.by_framework[&offer.framework_id].contains(number));
            assert!(self.by_agent[&offer.agent_id].contains(number));
            let is_empty = offer.resources.is_empty() && offer.original_resources.is_none();
            assert!(!is_empty, "offer {number} is empty");
        }
        let mut previous = Instant::ZERO;
        for (number, expires) in &self.expiries {
            assert!(
                self.by_number.contains_key(number),
                "offer {number} has an expiry time but is not in the table"
            );
            assert!(
                *expires >= previous,
                "offer table: a newer offer expires before an older one"
            );
            previous = *expires;
        }
    }
}

fn remove_from_index<K: Ord>(index: &mut BTreeMap<K, BTreeSet<u64>>, key: &K, number: u64) {
    if let Some(set) = index.get_mut(key) {
        set.remove(&number);
        if set.is_empty() {
            index.remove(key);
        }
    }
}

fn to_vec(set: Option<&BTreeSet<u64>>) -> Vec<u64> {
    set.map(|set| set.iter().copied().collect())
        .unwrap_or_default()
}

/// Returns when an offer made now times out.
pub(crate) fn expires_at(now: Instant, timeout: Option<Duration>) -> Option<Instant> {
    timeout.map(|timeout| now + timeout)
}
