//! What differs between two states.
//!
//! Copies share what neither side has changed since, and a comparison passes that by: it costs what
//! has happened, not what there is.

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use tepui_model::{
    id::{AgentId, ExecutorId, FrameworkId, TaskId},
    log,
};

use crate::{
    agent::AgentRecord, dirty_tracking::RecordSlot, state::ClusterState, table::Table,
    task::TaskRecord,
};

/// A row that came, went or changed. One that was put anew with the same content counts as well.
#[derive(Debug)]
pub struct RecordDiff<'a, K, V> {
    /// Its name in its table.
    pub key: &'a K,
    /// As it was; nothing when it came.
    pub before: Option<&'a Arc<V>>,
    /// As it is; nothing when it went.
    pub after: Option<&'a Arc<V>>,
}

impl<V> PartialEq for RecordSlot<V> {
    /// Whether the row is the very same one, not whether it says the same.
    fn eq(&self, other: &RecordSlot<V>) -> bool {
        Arc::ptr_eq(&self.record, &other.record)
    }
}

fn diff_tables<'a, K: Ord, V>(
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

/// The same for tables within a table, each with its name there.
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
    /// Agents that are not as in `before`.
    pub fn changed_agents<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = RecordDiff<'a, AgentId, AgentRecord>> {
        diff_tables(&before.agents, &self.agents)
    }

    /// Frameworks, completed ones among them, that are not as in `before`.
    pub fn changed_frameworks<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = RecordDiff<'a, FrameworkId, log::Framework>> {
        diff_tables(&before.frameworks, &self.frameworks)
    }

    /// Tasks that are not as in `before`, by framework; one that is completed now has gone.
    pub fn changed_tasks<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = (&'a FrameworkId, RecordDiff<'a, TaskId, TaskRecord>)> {
        diff_nested_tables(&before.tasks, &self.tasks)
    }

    /// Completed tasks that are not as in `before`, by framework and place in its ring.
    pub fn changed_completed_tasks<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = (&'a FrameworkId, RecordDiff<'a, u64, TaskRecord>)> {
        diff_nested_tables(&before.completed_tasks, &self.completed_tasks)
    }

    /// Executors that are not as in `before`, by agent.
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
