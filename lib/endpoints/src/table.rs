//! The table itself, and the differences between two of its versions.

use crate::{Agent, Framework, Masters, Service, Task, Version};
use imbl::{OrdMap, ordmap::DiffItem};
use std::sync::Arc;

/// One version of the endpoint table. Clones share their rows, so cloning is cheap, and comparing
/// a table with an earlier clone costs time in proportion to the changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// The table's version.
    pub version: Version,
    /// The masters.
    pub masters: Arc<Masters>,
    /// Agents by ID.
    pub agents: OrdMap<Arc<str>, Arc<Agent>>,
    /// Frameworks by ID.
    pub frameworks: OrdMap<Arc<str>, Arc<Framework>>,
    /// Services by key. An app is listed even if it has no task, and a deleted one until its last
    /// task has ended.
    pub services: OrdMap<Arc<str>, Arc<Service>>,
    /// Tasks by service key and task ID. The service of every task is in the table.
    pub tasks: OrdMap<(Arc<str>, Arc<str>), Arc<Task>>,
}

/// A row that differs between two tables.
#[derive(Debug)]
pub struct Change<'a, T> {
    /// The old row, or `None` if the row was added.
    pub before: Option<&'a Arc<T>>,
    /// The new row, or `None` if the row was removed.
    pub after: Option<&'a Arc<T>>,
}

fn changes<'a, K: Ord, T: Eq>(
    before: &'a OrdMap<K, Arc<T>>,
    after: &'a OrdMap<K, Arc<T>>,
) -> impl Iterator<Item = Change<'a, T>> {
    before.diff(after).map(|it| {
        let (before, after) = match it {
            DiffItem::Add(_, new) => (None, Some(new)),
            DiffItem::Update { old, new } => (Some(old.1), Some(new.1)),
            DiffItem::Remove(_, old) => (Some(old), None),
        };
        Change { before, after }
    })
}

/// Inserts a row unless it is already there, so that the map stays shared with its clones.
pub(crate) fn put<K: Ord + Clone, T: Eq>(map: &mut OrdMap<K, Arc<T>>, key: K, row: Arc<T>) {
    if map.get(&key) != Some(&row) {
        map.insert(key, row);
    }
}

impl Table {
    /// Adds or replaces a service.
    pub fn put_service(&mut self, service: impl Into<Arc<Service>>) {
        let service = service.into();
        put(&mut self.services, service.key.clone(), service);
    }

    /// Adds or replaces a task.
    pub fn put_task(&mut self, task: impl Into<Arc<Task>>) {
        let task = task.into();
        put(
            &mut self.tasks,
            (task.service.clone(), task.id.clone()),
            task,
        );
    }

    /// Returns the tasks of the service with this key.
    pub fn tasks_of(&self, service: &Arc<str>) -> impl Iterator<Item = &Arc<Task>> + use<'_> {
        let service = service.clone();
        let tasks = self.tasks.range((service.clone(), Arc::<str>::default())..);
        tasks
            .map(|(_, it)| it)
            .take_while(move |it| it.service == service)
    }

    /// Returns the tasks that differ from `before`.
    pub fn changed_tasks<'a>(
        &'a self,
        before: &'a Table,
    ) -> impl Iterator<Item = Change<'a, Task>> {
        changes(&before.tasks, &self.tasks)
    }

    /// Returns the services that differ from `before`, regardless of their tasks.
    pub fn changed_services<'a>(
        &'a self,
        before: &'a Table,
    ) -> impl Iterator<Item = Change<'a, Service>> {
        changes(&before.services, &self.services)
    }

    /// Returns the agents that differ from `before`.
    pub fn changed_agents<'a>(
        &'a self,
        before: &'a Table,
    ) -> impl Iterator<Item = Change<'a, Agent>> {
        changes(&before.agents, &self.agents)
    }

    /// Returns the frameworks that differ from `before`.
    pub fn changed_frameworks<'a>(
        &'a self,
        before: &'a Table,
    ) -> impl Iterator<Item = Change<'a, Framework>> {
        changes(&before.frameworks, &self.frameworks)
    }
}
