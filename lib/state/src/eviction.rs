//! Which completed framework or task a full ring evicts.
//!
//! Without teams it is the oldest. With teams it is the oldest of whoever has the most, so that one
//! team's churn displaces its own records. Teams have records only from
//! [`crate::DIRECTORY_RECORDS_VERSION`], so replicas of older releases never have to agree with that.

use std::{collections::BTreeMap, sync::Arc};

use tepui_model::id::FrameworkId;
use tepui_protocol::log::DirectoryTable;

use crate::{
    directory::key_of, encoded::repeated_values, state::ClusterState, table::Table,
    task::TaskRecord,
};

/// Field number of `mesos.v1.FrameworkInfo.user`. Each team's frameworks have the team's.
const FRAMEWORK_USER: u32 = 1;

/// The completed tasks of one framework in one top-level role.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Holding {
    pub(crate) tasks: usize,
    pub(crate) bytes: usize,
}

/// The completed tasks of one framework.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct CompletedTasks {
    /// Their total encoded size.
    pub(crate) bytes: usize,
    by_role: Table<Arc<str>, Holding>,
}

fn top_level_role(task: &TaskRecord) -> &str {
    let role = task.role();
    role.split_once('/').map_or(role, |(first, _)| first)
}

impl CompletedTasks {
    pub(crate) fn add(&mut self, task: &TaskRecord) {
        let (role, bytes) = (top_level_role(task), task.encoded_len());
        self.bytes += bytes;
        if let Some(holding) = self.by_role.get_mut(role) {
            holding.tasks += 1;
            holding.bytes += bytes;
        } else {
            self.by_role
                .insert(role.into(), Holding { tasks: 1, bytes });
        }
    }

    pub(crate) fn remove(&mut self, task: &TaskRecord) {
        let (role, bytes) = (top_level_role(task), task.encoded_len());
        self.bytes -= bytes;
        let Some(holding) = self.by_role.get_mut(role) else {
            return;
        };
        holding.tasks -= 1;
        holding.bytes -= bytes;
        if holding.tasks == 0 {
            self.by_role.remove(role);
        }
    }
}

impl ClusterState {
    fn has_teams(&self) -> bool {
        let first = key_of(DirectoryTable::Team, "");
        let table = first.0;
        let mut from_teams = self.directory.slots.range(first..);
        from_teams.next().is_some_and(|(key, _)| key.0 == table)
    }

    /// Returns how many completed tasks a framework has in each top-level role.
    pub fn completed_tasks_by_role(
        &self,
        framework: &FrameworkId,
    ) -> impl Iterator<Item = (&str, usize)> + use<'_> {
        let index = self.indexes.completed_tasks.get(framework);
        let holdings = index.into_iter().flat_map(|index| &index.by_role);
        holdings.map(|(role, holding)| (&**role, holding.tasks))
    }

    /// Returns the sequence number of the task to evict, where `weight` measures what the ring has
    /// too much of. The newest stays, because the next number derives from it.
    pub(crate) fn task_to_evict(
        &self,
        framework: &FrameworkId,
        weight: fn(&Holding) -> usize,
    ) -> Option<u64> {
        let ring = self.completed_tasks.get(framework)?;
        let mut candidates = ring.iter().take(ring.len().saturating_sub(1)).peekable();
        let oldest = *candidates.peek()?.0;
        if !self.has_teams() {
            return Some(oldest);
        }
        let holdings = &self.indexes.completed_tasks.get(framework)?.by_role;
        let most = holdings.values().map(weight).max();
        let chosen = candidates
            .find(|(_, slot)| holdings.get(top_level_role(&slot.record)).map(weight) == most);
        Some(chosen.map_or(oldest, |(sequence, _)| *sequence))
    }

    /// Returns the completed frameworks with their users, oldest first.
    pub fn completed_framework_users(&self) -> impl Iterator<Item = (&FrameworkId, &str)> {
        self.completed_frameworks().map(|(id, record)| {
            let user = repeated_values(&record.info_payload, FRAMEWORK_USER).last();
            let user = user.and_then(|bytes| str::from_utf8(bytes).ok());
            (id, user.unwrap_or_default())
        })
    }

    pub(crate) fn framework_to_evict(&self) -> Option<FrameworkId> {
        if !self.has_teams() {
            return self.completed_frameworks().next().map(|(id, _)| id.clone());
        }
        let ring = Vec::from_iter(self.completed_framework_users());
        let mut counts = BTreeMap::<&str, usize>::new();
        for (_, user) in &ring {
            *counts.entry(user).or_default() += 1;
        }
        let most = counts.values().max();
        let chosen = ring.into_iter().find(|(_, user)| counts.get(user) == most);
        chosen.map(|(id, _)| id.clone())
    }
}
