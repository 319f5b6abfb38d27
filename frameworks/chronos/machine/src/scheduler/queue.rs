//! The launch queue: runs that are ready and wait only for an offer. They are grouped by demand,
//! because an offer that does not match one run of a group matches none.

use super::{
    demand::{DemandKey, RunDemand},
    places::OrderCache,
    usage::Owner,
};
use crate::{graph::JobName, runs::RunId};
use imbl::OrdMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tepui_framework_machine::Timestamp;

/// The ready runs, grouped by demand.
#[derive(Debug, Default)]
pub(super) struct RunQueue {
    groups: BTreeMap<DemandKey, DemandGroup>,
    /// The lane and demand of each queued run, which locate it in its group. The read view shares it.
    positions: OrdMap<RunId, (Lane, Arc<RunDemand>)>,
    /// Number of queued runs per role.
    runs_per_role: BTreeMap<String, usize>,
    /// Number of queued runs per job. The read view shares it.
    runs_per_job: OrdMap<JobName, u32>,
    /// Whether the master has to be told about the queue again.
    pub has_changed: bool,
    pub order_cache: OrderCache,
}

/// Queued runs with the same demand.
#[derive(Debug)]
pub(super) struct DemandGroup {
    /// The demand of each run.
    pub demand: Arc<RunDemand>,
    /// The runs, oldest first. No lane is empty.
    pub lanes: BTreeMap<Lane, BTreeSet<QueuedRun>>,
}

impl DemandGroup {
    pub fn new(demand: &Arc<RunDemand>) -> DemandGroup {
        DemandGroup {
            demand: demand.clone(),
            lanes: BTreeMap::new(),
        }
    }

    pub fn insert(&mut self, id: &RunId, lane: &Lane) {
        let runs = self.lanes.entry(lane.clone()).or_default();
        runs.insert((id.at, id.clone()));
    }
}

/// A queued run, after its due time.
pub(super) type QueuedRun = (Timestamp, RunId);

/// A job's `priority` and `highPriority`.
pub(super) type RunPriority = (i32, bool);

/// What orders a run apart from its age. The runs of one lane and demand never pass each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane {
    pub priority: RunPriority,
    pub owner: Owner,
    /// The expected duration.
    pub duration: Option<Duration>,
}

impl RunQueue {
    /// Enqueues a run. Returns whether it is new or its lane or demand changed.
    pub fn insert(&mut self, id: &RunId, lane: &Lane, demand: &Arc<RunDemand>) -> bool {
        let position = self.positions.get(id);
        if position.is_some_and(|it| it.0 == *lane && it.1.key == demand.key) {
            return false;
        }
        self.remove(id);
        self.has_changed = true;
        let group = self.groups.entry(demand.key.clone());
        group
            .or_insert_with(|| DemandGroup::new(demand))
            .insert(id, lane);
        self.positions
            .insert(id.clone(), (lane.clone(), demand.clone()));
        let role = self.runs_per_role.entry(demand.key.role.clone());
        *role.or_default() += 1;
        *self.runs_per_job.entry(id.job.clone()).or_default() += 1;
        true
    }

    /// Removes a run if it is queued.
    pub fn remove(&mut self, id: &RunId) {
        // Removing a missing key would still copy the nodes that a view shares.
        if !self.contains(id) {
            return;
        }
        let Some((lane, demand)) = self.positions.remove(id) else {
            return;
        };
        self.has_changed = true;
        if let Some(group) = self.groups.get_mut(&demand.key)
            && let Some(runs) = group.lanes.get_mut(&lane)
        {
            runs.remove(&(id.at, id.clone()));
            if runs.is_empty() {
                group.lanes.remove(&lane);
            }
            if group.lanes.is_empty() {
                self.groups.remove(&demand.key);
            }
        }
        match self.runs_per_job.get_mut(&id.job) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(self.runs_per_job.remove(&id.job)),
        }
        let role = &demand.key.role;
        if let Some(count) = self.runs_per_role.get_mut(role) {
            *count -= 1;
            if *count == 0 {
                self.runs_per_role.remove(role);
            }
        }
    }

    pub fn contains(&self, id: &RunId) -> bool {
        self.positions.contains_key(id)
    }

    /// Returns whether any queued run needs offers for `role`.
    pub fn has_runs_for_role(&self, role: &str) -> bool {
        self.runs_per_role.contains_key(role)
    }

    /// Returns the number of queued runs of each job that has some.
    pub fn runs_per_job(&self) -> &OrdMap<JobName, u32> {
        &self.runs_per_job
    }

    /// Returns the lane and demand of each queued run.
    pub fn positions(&self) -> &OrdMap<RunId, (Lane, Arc<RunDemand>)> {
        &self.positions
    }

    /// Returns the roles that have queued runs.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.runs_per_role.keys()
    }

    /// Returns all groups. None is empty.
    pub fn groups(&self) -> impl Iterator<Item = &DemandGroup> {
        self.groups.values()
    }

    /// Returns all queued runs.
    pub fn iter(&self) -> impl Iterator<Item = &RunId> {
        self.positions.keys()
    }
}
