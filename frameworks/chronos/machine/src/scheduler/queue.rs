//! Runs that could start at once, if there was an offer: a line for each need, since where one finds no place, none of the
//! same need does.

use super::demand::{DemandKey, RunDemand};
use crate::runs::RunId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_driver_machine::Timestamp;

/// All lines.
#[derive(Debug, Default)]
pub(super) struct RunQueue {
    groups: BTreeMap<DemandKey, DemandGroup>,
    /// In which line each run stands, and where.
    positions: BTreeMap<RunId, (RunPriority, Arc<RunDemand>)>,
    /// How many wait for offers to each role.
    runs_per_role: BTreeMap<String, usize>,
}

/// Those who need the same.
#[derive(Debug)]
pub(super) struct DemandGroup {
    /// What each of them needs.
    pub demand: Arc<RunDemand>,
    /// In the order in which they are served.
    pub runs: BTreeSet<RunQueueKey>,
}

/// Runs of jobs with `highPriority` come first, and then those that were made before others.
pub(super) type RunQueueKey = (RunPriority, Timestamp, RunId);

/// Whose turn it is before that of others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RunPriority {
    High,
    Normal,
}

impl RunQueue {
    /// A run can start. Answers whether that is new, or it waits for something else than before.
    pub fn insert(&mut self, id: &RunId, is_high_priority: bool, demand: &Arc<RunDemand>) -> bool {
        let priority = if is_high_priority {
            RunPriority::High
        } else {
            RunPriority::Normal
        };
        let position = self.positions.get(id);
        if position.is_some_and(|it| it.0 == priority && it.1.key == demand.key) {
            return false;
        }
        self.remove(id);
        let group = self.groups.entry(demand.key.clone());
        let group = group.or_insert_with(|| DemandGroup {
            demand: demand.clone(),
            runs: BTreeSet::new(),
        });
        group.runs.insert((priority, id.at, id.clone()));
        self.positions
            .insert(id.clone(), (priority, demand.clone()));
        let role = self.runs_per_role.entry(demand.key.role.clone());
        *role.or_default() += 1;
        true
    }

    /// A run does not wait for offers, or not any more.
    pub fn remove(&mut self, id: &RunId) {
        let Some((priority, demand)) = self.positions.remove(id) else {
            return;
        };
        if let Some(group) = self.groups.get_mut(&demand.key) {
            group.runs.remove(&(priority, id.at, id.clone()));
            if group.runs.is_empty() {
                self.groups.remove(&demand.key);
            }
        }
        let role = &demand.key.role;
        if let Some(count) = self.runs_per_role.get_mut(role) {
            *count -= 1;
            if *count == 0 {
                self.runs_per_role.remove(role);
            }
        }
    }

    /// Whether offers to a role are of use.
    pub fn has_runs_for_role(&self, role: &str) -> bool {
        self.runs_per_role.contains_key(role)
    }

    /// Roles to which offers are of use.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.runs_per_role.keys()
    }

    /// All lines; none is empty.
    pub fn groups(&self) -> impl Iterator<Item = &DemandGroup> {
        self.groups.values()
    }

    /// All runs that wait.
    pub fn iter(&self) -> impl Iterator<Item = &RunId> {
        self.positions.keys()
    }
}
