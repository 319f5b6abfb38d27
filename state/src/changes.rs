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

use crate::{agent::Agent, dirty_tracking::Slot, state::ClusterState, table::Table, task::Task};

/// A row that came, went or changed. One that was put anew with the same content counts as well.
#[derive(Debug)]
pub struct Change<'a, K, V> {
    /// Its name in its table.
    pub key: &'a K,
    /// As it was; nothing when it came.
    pub before: Option<&'a Arc<V>>,
    /// As it is; nothing when it went.
    pub after: Option<&'a Arc<V>>,
}

impl<V> PartialEq for Slot<V> {
    /// Whether the row is the very same one, not whether it says the same.
    fn eq(&self, other: &Slot<V>) -> bool {
        Arc::ptr_eq(&self.row, &other.row)
    }
}

fn changes<'a, K: Ord, V>(
    before: &'a Table<K, Slot<V>>,
    after: &'a Table<K, Slot<V>>,
) -> impl Iterator<Item = Change<'a, K, V>> {
    before.diff(after).map(|it| {
        let (key, before, after) = match it {
            DiffItem::Add(key, new) => (key, None, Some(new)),
            DiffItem::Update { old, new } => (new.0, Some(old.1), Some(new.1)),
            DiffItem::Remove(key, old) => (key, Some(old), None),
        };
        Change {
            key,
            before: before.map(|it| &it.row),
            after: after.map(|it| &it.row),
        }
    })
}

/// The same for tables within a table, each with its name there.
fn changes_within<'a, A: Ord, K: Ord, V>(
    before: &'a Table<A, Table<K, Slot<V>>>,
    after: &'a Table<A, Table<K, Slot<V>>>,
) -> impl Iterator<Item = (&'a A, Change<'a, K, V>)> {
    before.diff(after).flat_map(|it| {
        let (outer, rows): (_, Box<dyn Iterator<Item = Change<'a, K, V>>>) = match it {
            DiffItem::Update { old, new } => (new.0, Box::new(changes(old.1, new.1))),
            DiffItem::Add(outer, rows) => {
                let came = rows.iter().map(|(key, it)| Change {
                    key,
                    before: None,
                    after: Some(&it.row),
                });
                (outer, Box::new(came))
            }
            DiffItem::Remove(outer, rows) => {
                let went = rows.iter().map(|(key, it)| Change {
                    key,
                    before: Some(&it.row),
                    after: None,
                });
                (outer, Box::new(went))
            }
        };
        rows.map(move |it| (outer, it))
    })
}

impl ClusterState {
    /// Agents that are not as in `before`.
    pub fn changed_agents<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = Change<'a, AgentId, Agent>> {
        changes(&before.agents, &self.agents)
    }

    /// Frameworks, completed ones among them, that are not as in `before`.
    pub fn changed_frameworks<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = Change<'a, FrameworkId, log::Framework>> {
        changes(&before.frameworks, &self.frameworks)
    }

    /// Tasks that are not as in `before`, by framework; one that is completed now has gone.
    pub fn changed_tasks<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = (&'a FrameworkId, Change<'a, TaskId, Task>)> {
        changes_within(&before.tasks, &self.tasks)
    }

    /// Completed tasks that are not as in `before`, by framework and place in its ring.
    pub fn changed_completed_tasks<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<Item = (&'a FrameworkId, Change<'a, u64, Task>)> {
        changes_within(&before.completed_tasks, &self.completed_tasks)
    }

    /// Executors that are not as in `before`, by agent.
    pub fn changed_executors<'a>(
        &'a self,
        before: &'a ClusterState,
    ) -> impl Iterator<
        Item = (
            &'a AgentId,
            Change<'a, (FrameworkId, ExecutorId), log::Executor>,
        ),
    > {
        changes_within(&before.executors, &self.executors)
    }
}
