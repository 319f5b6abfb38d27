//! Follows the tasks: keeps the servers of all backends, and decides when a draining task may stop.

use crate::{
    plan::Plan,
    pool::{Commands, Key, Pool, Release, Role, address_name},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_endpoints::{EndpointState, NetworkMode, Protocol, Table, Task};

/// How many sweeps an ended task's server stays in HAProxy. Version 2.6 deletes a server even if a
/// request that is about to be retried still refers to it.
const SWEEPS_BEFORE_DELETION: u32 = 5;

/// A backend name and a server in it.
pub(crate) type ServerRef = (Arc<str>, Key);

/// A server whose task is ready without a check, and so may not listen yet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Probe {
    pub server: ServerRef,
    /// Whether a proxy on the host may accept connections on the task's behalf.
    pub is_proxied: bool,
}

/// The requests in flight.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    /// The backend names and IDs of the servers on which the current worker has none.
    pub idle: BTreeSet<(Arc<str>, u32)>,
    /// The servers on which an old worker has some, as [`address_name`] gives them.
    pub in_old_workers: BTreeSet<String>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Servers {
    pools: BTreeMap<Arc<str>, Pool>,
    /// Backend names by service key.
    by_service: BTreeMap<Arc<str>, Vec<Arc<str>>>,
    /// The pools with changes that are not settled.
    changed: BTreeSet<Arc<str>>,
    /// The draining tasks that are not released, by ID.
    draining: BTreeMap<Arc<str>, Arc<Task>>,
    /// The servers of ended tasks, with the number of sweeps that they have seen.
    gone: BTreeMap<ServerRef, u32>,
    probes: Vec<Probe>,
}

impl Servers {
    /// Adopts the backends of a plan. Those that remain keep their servers.
    pub fn set_plan(&mut self, plan: &Plan, table: &Table) {
        self.pools
            .retain(|name, _| plan.backends.contains_key(name));
        self.gone.retain(|it, _| plan.backends.contains_key(&it.0));
        self.by_service.clear();
        for (name, backend) in &plan.backends {
            for service in &backend.source.services {
                self.by_service
                    .entry(service.clone())
                    .or_default()
                    .push(name.clone());
            }
            let is_current = self
                .pools
                .get(name)
                .is_some_and(|it| it.backend.source == backend.source);
            let pool = self.pools.entry(name.clone());
            let pool = pool.or_insert_with(|| Pool::new(name.clone(), backend.clone()));
            pool.backend = backend.clone();
            if !is_current {
                self.sync_pool(name, table);
            }
        }
    }

    /// Applies the changes between two tables. Returns whether a served task has begun to drain.
    pub fn update(&mut self, before: &Table, table: &Table) -> bool {
        let (mut stale, mut has_new_drain) = (BTreeSet::new(), false);
        for change in table.changed_services(before) {
            if let (Some(old), Some(new)) = (change.before, change.after)
                && (old.ports != new.ports || old.canary != new.canary)
            {
                stale.extend(self.by_service.get(&new.key).into_iter().flatten().cloned());
            }
        }
        for change in table.changed_tasks(before) {
            let Some(task) = change.after.or(change.before) else {
                continue;
            };
            let names = self
                .by_service
                .get(&task.service)
                .cloned()
                .unwrap_or_default();
            if change
                .after
                .is_none_or(|it| it.state != EndpointState::Draining)
            {
                self.draining.remove(&task.id);
            } else if !names.is_empty() {
                self.draining.insert(task.id.clone(), task.clone());
                has_new_drain = true;
            }
            for name in names {
                match self.pools[&name].backend.source.target_instances {
                    Some(_) => _ = stale.insert(name),
                    None => self.sync_task(&name, table, &task.id, change.after, false),
                }
            }
        }
        stale.iter().for_each(|it| self.sync_pool(it, table));
        has_new_drain
    }

    /// Compares a whole pool with the table.
    fn sync_pool(&mut self, name: &Arc<str>, table: &Table) {
        let pool = &self.pools[name];
        let backend = pool.backend.clone();
        let mut ended: BTreeSet<_> = pool.servers.keys().map(|it| it.0.clone()).collect();
        let services = &backend.source.services;
        let ready = |key| {
            table
                .tasks_of(key)
                .filter(|it| it.state == EndpointState::Ready)
                .count()
        };
        // In a blue-green deployment, each ready task of the newest app replaces an old task, as
        // long as the target number remains.
        let mut to_replace = backend.source.target_instances.map_or(0, |target| {
            let surplus = services
                .iter()
                .map(ready)
                .sum::<usize>()
                .saturating_sub(target);
            services.last().map_or(0, ready).min(surplus)
        });
        for service in services {
            for task in table.tasks_of(service) {
                let is_old = Some(service) != services.last();
                let is_replaced = is_old && to_replace > 0 && task.state == EndpointState::Ready;
                to_replace -= usize::from(is_replaced);
                ended.remove(&task.id);
                self.sync_task(name, table, &task.id, Some(task), is_replaced);
            }
        }
        for id in ended {
            self.sync_task(name, table, &id, None, false);
        }
    }

    fn sync_task(
        &mut self,
        name: &Arc<str>,
        table: &Table,
        id: &Arc<str>,
        task: Option<&Arc<Task>>,
        is_replaced: bool,
    ) {
        let Some(pool) = self.pools.get_mut(name) else {
            return;
        };
        self.changed.insert(name.clone());
        let endpoint = |index| {
            let task = task?;
            task.endpoint(table.services.get(&task.service)?, index, Protocol::Tcp)
        };
        let key = endpoint(pool.backend.source.index).map(|it| (id.clone(), it.socket_address()));
        let others = pool
            .of_task(id)
            .map(|it| it.0)
            .filter(|it| Some(*it) != key.as_ref());
        for other in others.cloned().collect::<Vec<_>>() {
            pool.set(&other, Role::Gone, false);
            self.gone.entry((name.clone(), other)).or_default();
        }
        let (Some(task), Some(key)) = (task, key) else {
            return;
        };
        let role = match task.state {
            EndpointState::Ready if !is_replaced => Role::Ready,
            EndpointState::Ready | EndpointState::Draining => Role::Draining,
            EndpointState::Starting | EndpointState::Unreachable => Role::Off,
        };
        if task.state == EndpointState::Ready {
            let check = pool.backend.source.check_index.and_then(endpoint);
            pool.add(&key, check.filter(|_| task.is_checked).map(|it| it.port));
        }
        let service = table.services.get(&task.service);
        let release = Release {
            service: task.service.clone(),
            version: task.version,
            canary_weight: service.and_then(|it| task.canary_weight(it)),
        };
        pool.set_release(&key, release);
        let was_waiting = pool.is_waiting(&key);
        pool.set(&key, role, task.is_checked);
        let needs_probe = !was_waiting && pool.is_waiting(&key);
        let server = (name.clone(), key);
        self.gone.remove(&server);
        if needs_probe {
            let is_proxied = task.network == NetworkMode::Bridge;
            self.probes.push(Probe { server, is_proxied });
        }
    }

    /// Returns the servers that have begun to wait for a probe.
    pub fn take_probes(&mut self) -> Vec<Probe> {
        std::mem::take(&mut self.probes)
    }

    pub fn is_waiting(&self, (name, key): &ServerRef) -> bool {
        self.pools.get(name).is_some_and(|it| it.is_waiting(key))
    }

    /// Notes whether a server has accepted a connection.
    pub fn note_probe(&mut self, (name, key): &ServerRef, accepts: bool) {
        if let Some(pool) = self.pools.get_mut(name).filter(|it| it.is_waiting(key)) {
            pool.note_probe(key, accepts);
            self.changed.insert(name.clone());
        }
    }

    /// Returns the commands for all changes since the last call. A reload makes them unnecessary.
    pub fn settle(&mut self) -> Commands {
        let mut commands = Commands::default();
        for name in std::mem::take(&mut self.changed) {
            if let Some(pool) = self.pools.get_mut(&name) {
                pool.settle(&mut commands);
            }
        }
        commands
    }

    fn pools_of(&self, task: &Task) -> impl Iterator<Item = &Pool> + use<'_> {
        let names = self.by_service.get(&task.service).into_iter().flatten();
        names.map(|it| &self.pools[it])
    }

    /// Returns the IDs of the draining tasks that must not be stopped yet.
    pub fn pending(&self) -> BTreeSet<Arc<str>> {
        self.draining.keys().cloned().collect()
    }

    pub fn has_pending(&self) -> bool {
        !self.draining.is_empty()
    }

    /// Returns the backend names and IDs of the servers of the pending tasks.
    pub fn draining_servers(&self) -> Vec<(Arc<str>, u32)> {
        let mut servers = Vec::new();
        for task in self.draining.values() {
            for pool in self.pools_of(task) {
                servers.extend(
                    pool.of_task(&task.id)
                        .map(|it| (pool.name.clone(), it.1.id)),
                );
            }
        }
        servers
    }

    /// Releases the draining tasks that are out of service and have no request in flight.
    pub fn release(&mut self, in_flight: &InFlight) {
        let mut draining = std::mem::take(&mut self.draining);
        draining.retain(|id, task| {
            let is_busy = |pool: &Pool| {
                let is_idle = |id| in_flight.idle.contains(&(pool.name.clone(), id));
                pool.of_task(id)
                    .any(|(_, it)| pool.needs(it) || !is_idle(it.id))
            };
            let mut names = task
                .endpoints
                .iter()
                .map(|it| address_name(it.socket_address()));
            self.pools_of(task).any(is_busy)
                || names.any(|it| in_flight.in_old_workers.contains(&it))
        });
        self.draining = draining;
    }

    /// Is called every second. Returns the servers to delete from HAProxy, each with its `BACKEND/SERVER`.
    pub fn sweep(&mut self) -> Vec<(ServerRef, String)> {
        for (name, pool) in &mut self.pools {
            if pool.sweep() {
                self.changed.insert(name.clone());
            }
        }
        let mut due = Vec::new();
        for (server @ (name, key), sweeps) in &mut self.gone {
            *sweeps += 1;
            if *sweeps % SWEEPS_BEFORE_DELETION == 0 {
                due.push((server.clone(), self.pools[name].path(key)));
            }
        }
        due
    }

    /// Forgets a server that HAProxy has deleted.
    pub fn forget(&mut self, server: &ServerRef) {
        if let (Some(_), Some(pool)) = (self.gone.remove(server), self.pools.get_mut(&server.0)) {
            pool.remove(&server.1);
        }
    }

    /// Forgets the servers of ended tasks, which a new worker does not have.
    pub fn forget_gone(&mut self) {
        let gone: Vec<_> = self.gone.keys().cloned().collect();
        gone.iter().for_each(|it| self.forget(it));
    }

    pub fn pool(&self, backend: &str) -> Option<&Pool> {
        self.pools.get(backend)
    }

    pub fn count(&self) -> usize {
        self.pools.values().map(|it| it.servers.len()).sum()
    }

    /// Appends a backend's server lines.
    pub fn render(&self, backend: &str, text: &mut String) {
        if let Some(pool) = self.pools.get(backend) {
            pool.render(text);
        }
    }
}
