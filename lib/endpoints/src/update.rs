//! The messages that carry the table from the master to its clients.

use crate::{Agent, Change, Framework, Masters, Service, Table, Task, Version, table::put};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// The whole table, or the difference between two of its versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Update {
    /// The version of the table after this update.
    pub version: Version,
    /// The masters, if they changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub masters: Option<Arc<Masters>>,
    /// New and changed agents.
    pub agents: Vec<Arc<Agent>>,
    /// New and changed frameworks.
    pub frameworks: Vec<Arc<Framework>>,
    /// New and changed services.
    pub services: Vec<Arc<Service>>,
    /// New and changed tasks.
    pub tasks: Vec<Arc<Task>>,
    /// The IDs of removed agents.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_agents: Vec<Arc<str>>,
    /// The IDs of removed frameworks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_frameworks: Vec<Arc<str>>,
    /// The keys of removed services.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_services: Vec<Arc<str>>,
    /// The service keys and IDs of removed tasks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_tasks: Vec<(Arc<str>, Arc<str>)>,
    /// Only in the snapshot for a client that has sent its [`crate::KnownRows`]. For each of those,
    /// `None` if it is out of date. Otherwise the `since` of a task, and 0 for another row.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<Option<u64>>,
}

impl Update {
    /// Returns whether the update changes nothing but the version.
    pub fn is_empty(&self) -> bool {
        *self
            == Update {
                version: self.version,
                ..Update::default()
            }
    }
}

/// The part of the table that one client gets. The default is everything but the definitions.
pub trait Selection {
    /// Returns whether the client gets a framework. If not, it gets none of its services either.
    fn has_framework(&self, _framework: &Framework) -> bool {
        true
    }

    /// Returns whether the client gets a service. If not, it gets none of its tasks either.
    fn has_service(&self, _service: &Service) -> bool {
        true
    }

    /// Returns whether the client gets a task.
    fn has_task(&self, _task: &Task) -> bool {
        true
    }

    /// Returns whether the client gets the definitions of a framework's apps.
    fn has_definitions(&self, _framework: &Framework) -> bool {
        false
    }
}

impl Selection for () {}

impl Table {
    fn selects_service(&self, selection: &impl Selection, service: &Service) -> bool {
        let framework = self.frameworks.get(&service.framework_id);
        framework.is_some_and(|it| selection.has_framework(it)) && selection.has_service(service)
    }

    fn selects_task(&self, selection: &impl Selection, task: &Task) -> bool {
        let service = self.services.get(&task.service);
        service.is_some_and(|it| self.selects_service(selection, it)) && selection.has_task(task)
    }

    /// Returns the selected rows.
    pub fn snapshot(&self, selection: &impl Selection) -> Update {
        Update {
            masters: Some(self.masters.clone()),
            ..self.update_since(&Table::default(), selection)
        }
    }

    /// Returns the update that turns the selected part of `before` into that of this table.
    pub fn update_since(&self, before: &Table, selection: &impl Selection) -> Update {
        let mut update = Update {
            version: self.version,
            masters: (self.masters != before.masters).then(|| self.masters.clone()),
            ..Update::default()
        };
        for change in self.changed_agents(before) {
            update.agents.extend(change.after.cloned());
            update
                .removed_agents
                .extend(change.removed().map(|it| it.id.clone()));
        }
        for change in self.changed_frameworks(before) {
            let change = change.filter(
                |it| selection.has_framework(it),
                |it| selection.has_framework(it),
            );
            update.frameworks.extend(change.after.cloned());
            update
                .removed_frameworks
                .extend(change.removed().map(|it| it.id.clone()));
        }
        // A service whose user has changed enters or leaves the selection with all its tasks.
        let mut moved = BTreeSet::new();
        for change in self.changed_services(before) {
            let is_update = change.before.is_some() && change.after.is_some();
            let change = change.filter(
                |it| before.selects_service(selection, it),
                |it| self.selects_service(selection, it),
            );
            if is_update && change.before.is_some() != change.after.is_some() {
                moved.extend(change.before.or(change.after).map(|it| &it.key));
            }
            update
                .services
                .extend(change.after.map(|it| self.redact(selection, it)));
            update
                .removed_services
                .extend(change.removed().map(|it| it.key.clone()));
        }
        let unchanged = moved
            .iter()
            .flat_map(|key| self.tasks_of(key))
            .map(|it| Change {
                before: before.tasks.get(&(it.service.clone(), it.id.clone())),
                after: Some(it),
            });
        let unchanged = unchanged.filter(|it| it.before == it.after);
        for change in self.changed_tasks(before).chain(unchanged) {
            let change = change.filter(
                |it| before.selects_task(selection, it),
                |it| self.selects_task(selection, it),
            );
            update.tasks.extend(change.after.cloned());
            let removed = change
                .removed()
                .map(|it| (it.service.clone(), it.id.clone()));
            update.removed_tasks.extend(removed);
        }
        update
    }

    fn redact(&self, selection: &impl Selection, service: &Arc<Service>) -> Arc<Service> {
        let framework = self.frameworks.get(&service.framework_id);
        if service.definition.is_none() || framework.is_some_and(|it| selection.has_definitions(it))
        {
            return service.clone();
        }
        Arc::new(Service {
            definition: None,
            ..(**service).clone()
        })
    }

    /// Applies the difference to the next version.
    pub fn apply(&mut self, update: Update) {
        self.version = update.version;
        if let Some(masters) = update.masters {
            self.masters = masters;
        }
        remove_all(&mut self.agents, &update.removed_agents);
        remove_all(&mut self.frameworks, &update.removed_frameworks);
        remove_all(&mut self.services, &update.removed_services);
        remove_all(&mut self.tasks, &update.removed_tasks);
        for agent in update.agents {
            put(&mut self.agents, agent.id.clone(), agent);
        }
        for framework in update.frameworks {
            put(&mut self.frameworks, framework.id.clone(), framework);
        }
        update
            .services
            .into_iter()
            .for_each(|it| self.put_service(it));
        update.tasks.into_iter().for_each(|it| self.put_task(it));
    }

    /// Replaces the contents with a snapshot. Equal rows stay shared with earlier clones.
    pub fn replace(&mut self, mut snapshot: Update) {
        self.add_kept_rows(&mut snapshot);
        snapshot.removed_agents =
            missing(&self.agents, snapshot.agents.iter().map(|it| it.id.clone()));
        snapshot.removed_frameworks = missing(
            &self.frameworks,
            snapshot.frameworks.iter().map(|it| it.id.clone()),
        );
        snapshot.removed_services = missing(
            &self.services,
            snapshot.services.iter().map(|it| it.key.clone()),
        );
        let tasks = snapshot
            .tasks
            .iter()
            .map(|it| (it.service.clone(), it.id.clone()));
        snapshot.removed_tasks = missing(&self.tasks, tasks);
        self.apply(snapshot);
    }
}

impl<'a, T> Change<'a, T> {
    fn filter(self, was: impl Fn(&T) -> bool, is: impl Fn(&T) -> bool) -> Change<'a, T> {
        Change {
            before: self.before.filter(|it| was(it)),
            after: self.after.filter(|it| is(it)),
        }
    }

    fn removed(&self) -> Option<&'a Arc<T>> {
        self.before.filter(|_| self.after.is_none())
    }
}

fn remove_all<K: Ord + Clone, T: Clone>(map: &mut OrdMap<K, T>, keys: &[K]) {
    for key in keys {
        map.remove(key);
    }
}

/// Returns the keys of `map` that are not among `keys`.
fn missing<K: Ord + Clone, T>(map: &OrdMap<K, T>, keys: impl Iterator<Item = K>) -> Vec<K> {
    let keys: BTreeSet<K> = keys.collect();
    map.keys()
        .filter(|it| !keys.contains(it))
        .cloned()
        .collect()
}
