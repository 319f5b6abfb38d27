//! The records of the domain, updated in proportion to the changes of the table.

use crate::{
    config::Config,
    hosts::Hosts,
    names::{self, Data, Instance, TaskHash},
};
use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    ops::Bound,
    sync::Arc,
};
use tepui_endpoints::{Agent, Table};

/// The type of a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    A,
    Aaaa,
    Srv,
}

impl Kind {
    pub(crate) fn of(data: &Data) -> Kind {
        match data {
            Data::Address(IpAddr::V4(_)) => Kind::A,
            Data::Address(IpAddr::V6(_)) => Kind::Aaaa,
            _ => Kind::Srv,
        }
    }
}

/// A record, and the number of tasks or agents that give rise to it.
pub(crate) type Entry = (Data, u32);

/// The name backwards, a dot, and the kind. Without the kind, it is a prefix of the keys of the
/// name and all its subdomains, so one range query tells whether a name exists.
fn key(name: &str, kind: Kind) -> Vec<u8> {
    name.bytes().rev().chain([b'.', kind as u8]).collect()
}

/// The records, by names that are relative to the domain.
#[derive(Clone, Default)]
pub(crate) struct Zone {
    /// The sorted records of each [`key`].
    sets: BTreeMap<Box<[u8]>, Vec<Entry>>,
    /// A task has up to eight names of its own. They are derived when a name with its hash is asked.
    instances: HashMap<TaskHash, Vec<Arc<Instance>>>,
    /// The part of `sets` that stands for masters, frameworks and this server.
    cluster_records: Vec<(String, Data)>,
    /// The serial number of the SOA record.
    pub(crate) serial: u32,
}

/// What differs between two tables. It is computed without a lock on the zone.
#[derive(Default)]
pub(crate) struct Changes {
    /// The flag tells whether the row is added or removed.
    instances: Vec<(Arc<Instance>, bool)>,
    agents: Vec<(Arc<Agent>, bool)>,
    /// The names of services, with their addresses.
    services: Vec<((String, IpAddr), bool)>,
    pub(crate) cluster_records: Option<Vec<(String, Data)>>,
}

impl Changes {
    pub(crate) fn between(before: &Table, after: &Table, config: &Config) -> Changes {
        let mut changes = Changes::default();
        // A renamed framework renames tasks whose rows have not changed.
        let renamed = after
            .changed_services(before)
            .filter_map(|it| it.before.zip(it.after));
        let renamed = renamed.filter(|(old, new)| old.framework != new.framework);
        let renamed = renamed.flat_map(|(_, it)| after.tasks_of(&it.key));
        let renamed =
            renamed.filter(|it| before.tasks.get(&(it.service.clone(), it.id.clone())) == Some(it));
        let changed = after.changed_tasks(before).map(|it| (it.before, it.after));
        for (old, new) in changed.chain(renamed.map(|it| (Some(it), Some(it)))) {
            let old = old.and_then(|it| Instance::new(it, before, config));
            let new = new.and_then(|it| Instance::new(it, after, config));
            if old != new {
                changes
                    .instances
                    .extend(old.map(|it| (Arc::new(it), false)));
                changes.instances.extend(new.map(|it| (Arc::new(it), true)));
            }
        }
        for change in after.changed_services(before) {
            let [old, new] = [change.before, change.after].map(|service| {
                service
                    .map(|service| names::address_records(service, config))
                    .unwrap_or_default()
            });
            if old != new {
                changes
                    .services
                    .extend(old.into_iter().map(|record| (record, false)));
                changes
                    .services
                    .extend(new.into_iter().map(|record| (record, true)));
            }
        }
        for change in after.changed_agents(before) {
            changes
                .agents
                .extend(change.before.map(|it| (it.clone(), false)));
            changes
                .agents
                .extend(change.after.map(|it| (it.clone(), true)));
        }
        changes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.instances.is_empty()
            && self.agents.is_empty()
            && self.services.is_empty()
            && self.cluster_records.is_none()
    }
}

/// Returns the records of the masters, the frameworks, and this server, which has `own_addresses`.
pub(crate) fn cluster_records(
    table: &Table,
    hosts: &Hosts,
    own_addresses: &[IpAddr],
    config: &Config,
) -> Vec<(String, Data)> {
    let addresses = |host: &str| match host.parse() {
        Ok(address) => vec![address],
        Err(_) => hosts.get(host).cloned().unwrap_or_default(),
    };
    let mut records = Vec::new();
    let mut add = |name: &str, addresses: &[IpAddr]| {
        let data = addresses.iter().map(|it| Data::Address(*it));
        records.extend(
            data.filter(|_| !name.is_empty())
                .map(|it| (name.to_owned(), it)),
        );
    };
    let leader = &table.masters.leader;
    add("leader", &addresses(&leader.host));
    for (index, master) in table.masters.members.iter().enumerate() {
        add("master", &addresses(&master.host));
        add(&format!("master{index}"), &addresses(&master.host));
    }
    add(
        names::relative(&config.soa_mname, &config.domain).unwrap_or_default(),
        own_addresses,
    );
    let reserved: Vec<_> = records
        .iter()
        .map(|it| it.0.clone())
        .chain(["leader", "master", "slave"].map(String::from))
        .collect();
    for framework in table.frameworks.values() {
        // A framework chooses its name, and must not get the requests for a master.
        let name = names::framework_name(&framework.name, config);
        if let Some(host) = framework
            .host
            .as_ref()
            .filter(|_| !name.is_empty() && !reserved.contains(&name))
        {
            records.extend(
                addresses(host)
                    .into_iter()
                    .map(|it| (name.clone(), Data::Address(it))),
            );
        }
    }
    let port = Data::ClusterPort {
        target: "leader",
        port: leader.port,
    };
    records.extend(["_leader._tcp", "_leader._udp"].map(|it| (it.to_owned(), port.clone())));
    records
}

impl Zone {
    pub(crate) fn apply(&mut self, changes: Changes, config: &Config) {
        for (instance, is_added) in changes.instances {
            instance.service_records(config, true, |name, data| self.count(name, data, is_added));
            let peers = self.instances.entry(instance.hash).or_default();
            if is_added {
                peers.reserve_exact(1);
                peers.push(instance);
            } else if let Some(index) = peers.iter().position(|it| *it == instance) {
                peers.swap_remove(index);
                if peers.is_empty() {
                    self.instances.remove(&instance.hash);
                }
            }
        }
        for ((name, address), is_added) in changes.services {
            self.count(&name, Data::Address(address), is_added);
        }
        for (agent, is_added) in changes.agents {
            self.count("slave", Data::Address(agent.address), is_added);
            let port = Data::ClusterPort {
                target: "slave",
                port: agent.port,
            };
            self.count("_slave._tcp", port, is_added);
        }
        if let Some(records) = changes.cluster_records {
            for (name, data) in &records {
                self.count(name, data.clone(), true);
            }
            for (name, data) in std::mem::replace(&mut self.cluster_records, records) {
                self.count(&name, data, false);
            }
        }
    }

    /// Adds or removes one source of a record.
    fn count(&mut self, name: &str, data: Data, is_added: bool) {
        let key = key(name, Kind::of(&data));
        let Some(set) = self.sets.get_mut(&*key) else {
            self.sets
                .extend(is_added.then(|| (key.into(), vec![(data, 1)])));
            return;
        };
        match (set.binary_search_by(|it| it.0.cmp(&data)), is_added) {
            (Ok(index), true) => set[index].1 += 1,
            (Err(index), true) => {
                // These sets are most of the zone's memory, so they do not double.
                if set.len() == set.capacity() {
                    set.reserve_exact(1 + set.len() / 4);
                }
                set.insert(index, (data, 1));
            }
            (Ok(index), false) if set[index].1 > 1 => set[index].1 -= 1,
            (Ok(_), false) if set.len() == 1 => drop(self.sets.remove(&*key)),
            (Ok(index), false) => drop(set.remove(index)),
            (Err(_), false) => {}
        }
    }

    /// Visits the own names of the tasks whose hash occurs in `name`.
    fn own_names_like<'a>(&'a self, name: &str, mut visit: impl FnMut(&str, &'a [IpAddr])) {
        for window in name.as_bytes().windows(7) {
            if let [b'-', hash @ .., b'-'] = window {
                for instance in self.instances.get(hash).into_iter().flatten() {
                    instance.own_names(true, &mut visit);
                }
            }
        }
    }

    /// Returns the records of one name and type.
    pub(crate) fn get(&self, name: &str, kind: Kind) -> Cow<'_, [Entry]> {
        if let Some(set) = self.sets.get(&*key(name, kind)) {
            return Cow::Borrowed(set);
        }
        let mut set = Vec::new();
        self.own_names_like(name, |own, addresses| {
            if own == name {
                set.extend(addresses.iter().map(|it| (Data::Address(*it), 1)));
            }
        });
        set.retain(|it| Kind::of(&it.0) == kind);
        Cow::Owned(set)
    }

    /// Returns the addresses of the target of an SRV record.
    pub(crate) fn target_addresses<'a>(&self, data: &'a Data) -> Cow<'a, [IpAddr]> {
        match data {
            Data::Address(_) => Cow::default(),
            Data::TaskPort { instance, view, .. } => instance.addresses(*view).into(),
            Data::ClusterPort { target, .. } => self.addresses(target).into(),
        }
    }

    /// Returns the IPv4 and IPv6 addresses of a name.
    pub(crate) fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let sets = [Kind::A, Kind::Aaaa].map(|it| self.get(name, it));
        let address = |entry: &Entry| match entry.0 {
            Data::Address(address) => Some(address),
            _ => None,
        };
        sets.iter()
            .flat_map(|it| it.iter())
            .filter_map(address)
            .collect()
    }

    /// Returns whether the name or one of its subdomains has a record.
    pub(crate) fn exists(&self, name: &str) -> bool {
        let key = key(name, Kind::A);
        let prefix = &key[..key.len() - 1];
        let mut following = self
            .sets
            .range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        let mut exists =
            name.is_empty() || following.next().is_some_and(|it| it.0.starts_with(prefix));
        self.own_names_like(name, |own, _| {
            exists |= names::relative(own, name).is_some()
        });
        exists
    }

    /// Visits all records.
    pub(crate) fn records(&self, mut visit: impl FnMut(&str, &Data)) {
        for (key, set) in &self.sets {
            let name: String = key.iter().rev().skip(2).map(|it| char::from(*it)).collect();
            set.iter().for_each(|it| visit(&name, &it.0));
        }
        for instance in self.instances.values().flatten() {
            instance.own_names(true, |name, addresses| {
                addresses
                    .iter()
                    .for_each(|it| visit(name, &Data::Address(*it)));
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzzing::sample_table;
    use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IteratorRandom};
    use tepui_endpoints::{EndpointState, Service, Task};

    #[test]
    fn incremental_updates_equal_a_rebuild() {
        let config = Config::new(&Default::default(), &Default::default()).unwrap();
        let (all, mut random) = (sample_table(6), SmallRng::seed_from_u64(1));
        let (mut zone, mut table) = (Zone::default(), Table::default());
        for _ in 0..300 {
            let mut next = table.clone();
            for _ in 0..3 {
                let (key, task) = all.tasks.iter().choose(&mut random).unwrap();
                let framework = ["a", "b.c"][usize::from(random.random_ratio(1, 8))].into();
                next.put_service(Service {
                    framework,
                    ..(*all.services[&key.0]).clone()
                });
                let state =
                    [EndpointState::Ready, EndpointState::Draining][random.random_range(0..2)];
                if random.random_ratio(1, 3) {
                    next.tasks.remove(key);
                } else {
                    next.put_task(Task {
                        state,
                        ..(**task).clone()
                    })
                }
            }
            zone.apply(Changes::between(&table, &next, &config), &config);
            table = next;
            let mut rebuilt = Zone::default();
            rebuilt.apply(
                Changes::between(&Table::default(), &table, &config),
                &config,
            );
            assert_eq!(
                (&zone.sets, &zone.instances),
                (&rebuilt.sets, &rebuilt.instances)
            );
        }
        zone.apply(
            Changes::between(&table, &Table::default(), &config),
            &config,
        );
        assert!(zone.sets.is_empty() && zone.instances.is_empty());
    }

    #[test]
    fn a_failover_changes_nothing() {
        let config = Config::new(&Default::default(), &Default::default()).unwrap();
        let (before, mut after) = (sample_table(3), sample_table(3));
        for task in before.tasks.values() {
            after.put_task(Task {
                since: 99,
                ..(**task).clone()
            });
        }
        assert!(Changes::between(&before, &after, &config).is_empty());
    }
}
