//! Runs that could start at once, if there was an offer: a line for each need, since where one finds no place, none of the
//! same need does.

use super::demand::{Kind, Need};
use crate::runs::RunId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_driver_machine::Timestamp;

/// All lines.
#[derive(Debug, Default)]
pub(super) struct Queue {
    lines: BTreeMap<Kind, Line>,
    /// In which line each run stands, and where.
    places: BTreeMap<RunId, (Rank, Arc<Need>)>,
    /// How many wait for offers to each role.
    roles: BTreeMap<String, usize>,
}

/// Those who need the same.
#[derive(Debug)]
pub(super) struct Line {
    /// What each of them needs.
    pub need: Arc<Need>,
    /// In the order in which they are served.
    pub runs: BTreeSet<Place>,
}

/// Runs of jobs with `highPriority` come first, and then those that were made before others.
pub(super) type Place = (Rank, Timestamp, RunId);

/// Whose turn it is before that of others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    High,
    Normal,
}

impl Queue {
    /// A run can start. Answers whether that is new, or it waits for something else than before.
    pub fn insert(&mut self, id: &RunId, is_high: bool, need: &Arc<Need>) -> bool {
        let rank = if is_high { Rank::High } else { Rank::Normal };
        let place = self.places.get(id);
        if place.is_some_and(|it| it.0 == rank && it.1.kind == need.kind) {
            return false;
        }
        self.remove(id);
        let line = self.lines.entry(need.kind.clone());
        let line = line.or_insert_with(|| Line {
            need: need.clone(),
            runs: BTreeSet::new(),
        });
        line.runs.insert((rank, id.at, id.clone()));
        self.places.insert(id.clone(), (rank, need.clone()));
        let role = self.roles.entry(need.kind.role.clone());
        *role.or_default() += 1;
        true
    }

    /// A run does not wait for offers, or not any more.
    pub fn remove(&mut self, id: &RunId) {
        let Some((rank, need)) = self.places.remove(id) else {
            return;
        };
        if let Some(line) = self.lines.get_mut(&need.kind) {
            line.runs.remove(&(rank, id.at, id.clone()));
            if line.runs.is_empty() {
                self.lines.remove(&need.kind);
            }
        }
        let role = &need.kind.role;
        if let Some(count) = self.roles.get_mut(role) {
            *count -= 1;
            if *count == 0 {
                self.roles.remove(role);
            }
        }
    }

    /// Whether offers to a role are of use.
    pub fn wants(&self, role: &str) -> bool {
        self.roles.contains_key(role)
    }

    /// Roles to which offers are of use.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.roles.keys()
    }

    /// All lines; none is empty.
    pub fn lines(&self) -> impl Iterator<Item = &Line> {
        self.lines.values()
    }

    /// All runs that wait.
    pub fn iter(&self) -> impl Iterator<Item = &RunId> {
        self.places.keys()
    }
}
