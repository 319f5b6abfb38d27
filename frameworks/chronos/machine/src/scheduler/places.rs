//! The place of each queued run in its role's queue. Readers compute it from the view, so it costs a
//! step nothing.

use super::{
    ChronosScheduler,
    demand::DemandKey,
    fair_order::FairOrder,
    holds::HeldAgent,
    queue::{DemandGroup, Position},
    usage::OwnerUsages,
};
use crate::runs::RunId;
use imbl::OrdMap;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tepui_framework_machine::{Now, Timestamp};
use tepui_workload::room::Room;

/// A queue of up to this many runs is ordered anew for each request.
const MAX_UNCACHED_RUNS: usize = 1000;
/// The order of a longer queue is reused for a millisecond per this many runs (5 s for 100,000), which
/// limits the share of a CPU that readers can use.
const RUNS_PER_CACHED_MILLISECOND: u64 = 20;

/// The last order of a long queue. The views of one leader share it, and steps never read it.
pub(super) type OrderCache = Arc<Mutex<Option<Arc<QueueOrder>>>>;

/// What decides the order of the launch queue, as of one step.
#[derive(Clone, Debug, Default)]
pub struct QueueView {
    runs: OrdMap<RunId, Position>,
    usages: OwnerUsages,
    held: Vec<HeldAgent>,
    /// The time of the step.
    now: Option<Now>,
    cache: OrderCache,
}

/// A run that waits only for an offer.
#[derive(Debug)]
pub(crate) struct QueueEntry {
    pub id: RunId,
    pub needs: Room,
    pub expected_duration: Option<Duration>,
    pub is_overdue: bool,
    /// The ID and host name of the agent that is held for it.
    pub held: Option<(String, String)>,
}

/// One role's runs, in the order in which they start if each fits at its turn.
#[derive(Debug)]
pub(crate) struct RoleQueue {
    pub entries: Vec<QueueEntry>,
    /// The indexes of `entries`, sorted by run ID.
    by_id: Vec<usize>,
}

impl RoleQueue {
    fn new(entries: Vec<QueueEntry>) -> RoleQueue {
        let mut by_id = Vec::from_iter(0..entries.len());
        by_id.sort_by_key(|it| &entries[*it].id);
        RoleQueue { entries, by_id }
    }

    /// Returns the index of a run in `entries`.
    pub fn index_of(&self, id: &RunId) -> Option<usize> {
        let found = self
            .by_id
            .binary_search_by_key(&id, |it| &self.entries[*it].id);
        Some(self.by_id[found.ok()?])
    }
}

/// The queues of all roles at one time.
#[derive(Debug)]
pub(crate) struct QueueOrder {
    pub roles: BTreeMap<String, RoleQueue>,
    at: Timestamp,
}

impl QueueView {
    /// Returns the role in whose queue a run is.
    pub(crate) fn role_of(&self, id: &RunId) -> Option<&str> {
        Some(&self.runs.get(id)?.demand.key.role)
    }

    /// Returns the order at `now`. That of a long queue may be a few seconds old.
    pub(crate) fn order(&self, now: Timestamp) -> Arc<QueueOrder> {
        if self.runs.len() <= MAX_UNCACHED_RUNS {
            return Arc::new(self.compute_order(now));
        }
        let max_age = self.runs.len() as u64 / RUNS_PER_CACHED_MILLISECOND;
        // Concurrent readers wait for one computation.
        let mut cached = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        cached.take_if(|it| it.at.0.abs_diff(now.0) > max_age);
        Arc::clone(cached.get_or_insert_with(|| Arc::new(self.compute_order(now))))
    }

    fn compute_order(&self, at: Timestamp) -> QueueOrder {
        let Some(step) = self.now else {
            let roles = BTreeMap::new();
            return QueueOrder { roles, at };
        };
        let now = Now {
            monotonic: step.monotonic + at.since(step.wall),
            wall: at,
        };
        let mut groups: BTreeMap<&DemandKey, DemandGroup> = BTreeMap::new();
        for (id, position @ Position { demand, .. }) in &self.runs {
            let group = groups
                .entry(&demand.key)
                .or_insert_with(|| DemandGroup::new(demand));
            group.insert(id, position);
        }
        let groups = Vec::from_iter(groups.values());
        let mut held = BTreeMap::from_iter(self.held.iter().map(|it| (&it.demand, it)));
        let mut roles: BTreeMap<&str, Vec<QueueEntry>> = BTreeMap::new();
        let mut order = FairOrder::new(&groups, &self.usages, now);
        while let Some(turn) = order.next_turn() {
            let demand = &groups[turn.group].demand;
            let needs = Room::from(&demand.resources);
            order.end_turn(
                &turn,
                Some((needs * demand.key.gang_size.unwrap_or(1)).size()),
            );
            order.wait_for(&turn);
            // A hold is for a demand, so its first run gets the room.
            let held = held.remove(&demand.key);
            roles.entry(&demand.key.role).or_default().push(QueueEntry {
                id: turn.run.clone(),
                needs,
                expected_duration: turn.lane.duration,
                is_overdue: turn.is_overdue,
                held: held.map(|it| (it.agent_id.clone(), it.hostname.clone())),
            });
        }
        let roles = roles
            .into_iter()
            .map(|(role, it)| (role.to_owned(), RoleQueue::new(it)));
        QueueOrder {
            roles: roles.collect(),
            at,
        }
    }
}

impl ChronosScheduler {
    /// The cost does not depend on the length of the queue.
    pub(super) fn queue_view(&self) -> QueueView {
        QueueView {
            runs: self.launch_queue.positions().clone(),
            usages: self.usage.of_owners(),
            held: self
                .holds
                .values()
                .filter_map(|it| it.agent.clone())
                .collect(),
            now: Some(self.now),
            cache: self.launch_queue.order_cache.clone(),
        }
    }
}
