//! Combines the balancers' reports into the tasks that a scheduler may stop.

use crate::{
    Service, Table, Task,
    balancer::{Ack, DrainStatus, PREFIX, Routes},
};
use imbl::OrdSet;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The live balancers, by principal and name.
#[derive(Debug, Default)]
pub(crate) struct Balancers(BTreeMap<(Arc<str>, String), Balancer>);

#[derive(Debug, Default, PartialEq)]
struct Balancer {
    routes: Routes,
    ack: Option<Ack>,
}

impl Balancers {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Applies a change of a variable if it is a balancer's. Returns the keys of the services whose
    /// balancers or route errors have changed.
    pub fn apply(
        &mut self,
        owner: &Arc<str>,
        variable: &str,
        value: Option<&[u8]>,
    ) -> Vec<Arc<str>> {
        let parts = variable
            .strip_prefix(PREFIX)
            .and_then(|it| it.rsplit_once('/'));
        let Some((name, kind)) = parts else {
            return Vec::new();
        };
        let key = (owner.clone(), name.to_owned());
        let balancer = self.0.entry(key.clone()).or_default();
        let mut changed = Vec::new();
        if kind == "ack" {
            balancer.ack = value.and_then(|it| serde_json::from_slice(it).ok());
        } else if kind == "routes" {
            let new: Option<Routes> = value.and_then(|it| serde_json::from_slice(it).ok());
            let old = std::mem::replace(&mut balancer.routes, new.unwrap_or_default());
            let new = &balancer.routes;
            changed.extend(old.services.symmetric_difference(&new.services).cloned());
            changed.extend(old.errors.keys().chain(new.errors.keys()).cloned());
            if (&old.address, old.is_stale) != (&new.address, new.is_stale) {
                changed.extend(old.services.intersection(&new.services).cloned());
            }
        }
        if *balancer == Balancer::default() {
            self.0.remove(&key);
        }
        changed
    }

    /// Sets the balancers and route errors of a service.
    pub fn describe(&self, service: &mut Service) {
        let serving = self
            .0
            .iter()
            .filter(|(_, it)| it.routes.services.contains(&service.key));
        let addresses = serving.clone().flat_map(|(_, it)| &it.routes.address);
        let addresses: BTreeSet<&String> = addresses.collect();
        service.balancer_addresses = addresses.into_iter().cloned().collect();
        let stale = serving.clone().filter(|(_, it)| it.routes.is_stale);
        service.stale_balancers = stale.map(|((_, name), _)| name.clone()).collect();
        service.balancers = serving.map(|((_, name), _)| name.clone()).collect();
        let errors = self
            .0
            .values()
            .filter_map(|it| it.routes.errors.get(&service.key));
        let errors: BTreeSet<&String> = errors.flatten().collect();
        service.route_errors = errors.into_iter().cloned().collect();
    }

    /// Returns whether every balancer of a draining task has released it.
    pub fn have_released(&self, table: &Table, task: &Task) -> bool {
        let mut serving = self
            .0
            .values()
            .filter(|it| it.routes.services.contains(&task.service));
        serving.all(|balancer| {
            balancer.ack.as_ref().is_some_and(|ack| {
                ack.version.epoch == table.version.epoch
                    && ack.version.index >= task.since
                    && !ack.pending.contains(&task.id)
            })
        })
    }
}

/// What schedulers wait for before they stop a task. The default means that there is no balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DrainState {
    /// The framework ID and name of each service that has an address or a balancer.
    pub(crate) balanced: OrdSet<(Arc<str>, String)>,
    /// The framework ID and task ID of each draining task that its balancers have released.
    pub(crate) drained: Arc<[(Arc<str>, Arc<str>)]>,
}

impl DrainState {
    fn balanced_of<'a>(&'a self, framework: &'a str) -> impl Iterator<Item = &'a String> {
        let balanced = self
            .balanced
            .range((Arc::<str>::from(framework), String::new())..);
        balanced
            .take_while(move |(it, _)| **it == *framework)
            .map(|(_, name)| name)
    }

    fn drained_of<'a>(&'a self, framework: &'a str) -> impl Iterator<Item = &'a Arc<str>> {
        let drained = self
            .drained
            .iter()
            .filter(move |(it, _)| **it == *framework);
        drained.map(|(_, task)| task)
    }

    /// Returns the status for a framework that was last told `before`, or `None` if it has not
    /// changed.
    pub fn status_since(
        &self,
        before: Option<&DrainState>,
        framework: &str,
    ) -> Option<DrainStatus> {
        let has_same_services = before.is_some_and(|it| {
            it.balanced == self.balanced
                || it.balanced_of(framework).eq(self.balanced_of(framework))
        });
        let has_same_tasks =
            before.is_some_and(|it| it.drained_of(framework).eq(self.drained_of(framework)));
        (!has_same_services || !has_same_tasks).then(|| DrainStatus {
            balanced: (!has_same_services).then(|| self.balanced_of(framework).cloned().collect()),
            ..self.unchanged_status(framework)
        })
    }

    /// Returns a status with only what every message has: the framework's drained tasks.
    pub fn unchanged_status(&self, framework: &str) -> DrainStatus {
        DrainStatus {
            drained: self.drained_of(framework).cloned().collect(),
            ..DrainStatus::default()
        }
    }
}
