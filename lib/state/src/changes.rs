//! Diffs between two states.
//!
//! Clones share the nodes that neither side has changed, and a diff skips those. Its cost is
//! proportional to the changes, not to the size of the state.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use tepui_model::id::{AgentId, ExecutorId, FrameworkId, TaskId};
use tepui_protocol::log;

use crate::{
    agent::AgentRecord, dirty_tracking::RecordSlot, state::ClusterState, table::Table,
    task::TaskRecord,
};

/// A record that was added, removed or modified. A record that was replaced by an equal one counts
/// as modified.
#[derive(Debug)]
pub struct RecordDiff<'a, K, V> {
    /// The record's key in its table.
    pub key: &'a K,
    /// The old record, or `None` if it was added.
    pub before: Option<&'a Arc<V>>,
    /// The new record, or `None` if it was removed.
    pub after: Option<&'a Arc<V>>,
}

impl<V> PartialEq for RecordSlot<V> {
    /// Compares the records by pointer identity, not by content.
    fn eq(&self, other: &RecordSlot<V>) -> bool {
        Arc::ptr_eq(&self.record, &other.record)
    }
}

pub(crate) fn diff_tables<'a, K: Ord, V>(
    before: &'a Table<K, RecordSlot<V>>,
    after: &'a Table<K, RecordSlot<V>>,
) -> impl Iterator<Item = RecordDiff<'a, K, V>> {
    before.diff(after).map(|it| {
        let (key, before, after) = match it {
            DiffItem::Add(key, new) => (key, None, Some(new)),
            DiffItem::Update { old, new } => (new.0, Some(old.1), Some(new.1)),
            DiffItem::Remove(key, old) => (key, Some(old), None),
        };
        RecordDiff {
            key,
            before: before.map(|it| &it.record),
            after: after.map(|it| &it.record),
        }
    })
}

/// Diffs two nested tables. Yields each change with its outer key.
fn diff_nested_tables<'a, A: Ord, K: Ord, V>(
    before: &'a Table<A, Table<K, RecordSlot<V>>>,
    after: &'a Table<A, Table<K, RecordSlot<V>>>,
) -> impl Iterator<Item = (&'a A, RecordDiff<'a, K, V>)> {
    before.diff(after).flat_map(|it| {
        let (outer, records): (_, Box<dyn Iterator<Item = RecordDiff<'a, K, V>>>) = match it {
            DiffItem::Update { old, new } => (new.0, Box::new(diff_tables(old.1, new.1))),
            DiffItem::Add(outer, records) => {
                let added = records.iter().map(|(key, it)| RecordDiff {
                    key,
                    before: None,
                    after: Some(&it.record),
                });
                (outer, Box::new(added))
            }
            DiffItem::Remove(outer, records) => {
                let removed = records.iter().map(|(key, it)| RecordDiff {
                    key,
                    before: Some(&it.record),
                    after: None,
                });
                (outer, Box::new(removed))
            }
        };
        records.map(move |it| (outer, it))
    })
}

impl ClusterState {
    /// Returns the agents that changed since `before`.
    pub fn changed_agents<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = RecordDiff<'a, AgentId, AgentRecord>> {
        diff_tables(&before.agents, &self.agents)
    }

    /// Returns the frameworks, including completed ones, that changed since `before`.
    pub fn changed_frameworks<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = RecordDiff<'a, FrameworkId, log::Framework>> {
        diff_tables(&before.frameworks, &self.frameworks)
    }

    /// Returns the tasks that changed since `before`, by framework. A task that has completed
    /// appears as removed.
    pub fn changed_tasks<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = (&'a FrameworkId, RecordDiff<'a, TaskId, TaskRecord>)> {
        diff_nested_tables(&before.tasks, &self.tasks)
    }

    /// Returns the completed tasks that changed since `before`, by framework and ring sequence
    /// number.
    pub fn changed_completed_tasks<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = (&'a FrameworkId, RecordDiff<'a, u64, TaskRecord>)> {
        diff_nested_tables(&before.completed_tasks, &self.completed_tasks)
    }

    /// Returns the state service's variables that changed since `before`, by owner.
    pub fn changed_variables<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = (&'a Arc<str>, RecordDiff<'a, Arc<str>, log::Variable>)> {
        let (before, after) = (&before.state_service, &self.state_service);
        diff_nested_tables(&before.variables, &after.variables)
    }

    /// Returns the executors that changed since `before`, by agent.
    pub fn changed_executors<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<
        Item = (
            &'a AgentId,
            RecordDiff<'a, (FrameworkId, ExecutorId), log::Executor>,
        ),
    > {
        diff_nested_tables(&before.executors, &self.executors)
    }
}
