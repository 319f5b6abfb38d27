//! Derives from the table where the services' addresses lead, and tracks which hosts have put that
//! into effect. Times are durations since any fixed start.

use crate::{EndpointState, Table, Task, Version};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};
use tepui_protocol::link::{AddressUpdate, AddressVersion, ServiceAddress};

/// The longest that a host which does not answer delays the stop of an instance.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// An instance without checks may not listen yet. While others are ready, it gets connections only
/// after this time, which is just below the default of `minReadySeconds`.
const WARM_UP: Duration = Duration::from_millis(2500);

/// An update that some host may lack.
#[derive(Debug)]
struct Outstanding {
    number: u64,
    /// The index of the table before it.
    index_before: u64,
    deadline: Duration,
}

/// The leader's copy of the addresses.
#[derive(Debug, Default)]
pub struct AddressBook {
    table: Table,
    version: AddressVersion,
    /// The keys of the services that have each address. The first one gets it.
    services: BTreeMap<Ipv4Addr, BTreeSet<Arc<str>>>,
    entries: BTreeMap<Ipv4Addr, ServiceAddress>,
    /// When each new instance without checks has warmed up, by service key and task ID.
    warming: BTreeMap<(Arc<str>, Arc<str>), Duration>,
    outstanding: VecDeque<Outstanding>,
    /// The number of the last update that each agent has reported.
    reported: BTreeMap<Arc<str>, u64>,
}

fn ipv4_addresses(task: &Task) -> impl Iterator<Item = u32> {
    let own = match &*task.inner_addresses {
        [] => &task.addresses,
        inner => inner,
    };
    own.iter().filter_map(|address| match address {
        IpAddr::V4(address) => Some(address.to_bits()),
        IpAddr::V6(_) => None,
    })
}

impl AddressBook {
    /// Takes the newest table. Returns the update for the agents, if they need one.
    pub fn follow(&mut self, table: &Table, now: Duration) -> Option<AddressUpdate> {
        let is_new = table.version.epoch != self.version.epoch;
        if is_new {
            *self = AddressBook::default();
            self.version.epoch = table.version.epoch;
        }
        let before = std::mem::replace(&mut self.table, table.clone());
        let mut dirty = BTreeSet::new();
        for change in table.changed_services(&before) {
            for (service, is_added) in [(change.before, false), (change.after, true)] {
                let Some((key, address)) =
                    service.and_then(|service| Some((&service.key, service.address?)))
                else {
                    continue;
                };
                let keys = self.services.entry(address).or_default();
                if is_added {
                    keys.insert(key.clone());
                } else {
                    keys.remove(key);
                }
                dirty.insert(address);
            }
        }
        let address_of = |key: &Arc<str>| table.services.get(key)?.address;
        for change in table.changed_tasks(&before) {
            let task = change.after.or(change.before);
            let Some((task, address)) =
                task.and_then(|task| Some((task, address_of(&task.service)?)))
            else {
                continue;
            };
            dirty.insert(address);
            let was_running = is_new
                || change
                    .before
                    .is_some_and(|old| old.state != EndpointState::Starting);
            if !was_running && !task.is_checked {
                self.warming
                    .insert((task.service.clone(), task.id.clone()), now + WARM_UP);
            }
        }
        self.warming.retain(|(service, _), until| {
            dirty.extend(address_of(service).filter(|_| *until <= now));
            *until > now
        });
        for change in table.changed_agents(&before) {
            if let (Some(agent), None) = (change.before, change.after) {
                self.reported.remove(&agent.id);
            }
        }
        let entries: Vec<_> = dirty
            .into_iter()
            .filter_map(|address| self.refresh(address))
            .collect();
        if entries.is_empty() && !is_new {
            return None;
        }
        let base = (!is_new).then_some(self.version);
        self.version.number += 1;
        self.outstanding.push_back(Outstanding {
            number: self.version.number,
            index_before: before.version.index,
            deadline: now + REPORT_TIMEOUT,
        });
        Some(AddressUpdate {
            base,
            version: Some(self.version),
            entries,
        })
    }

    /// Derives an entry again. Returns it if it has changed.
    fn refresh(&mut self, address: Ipv4Addr) -> Option<ServiceAddress> {
        let mut entry = ServiceAddress {
            address: address.to_bits(),
            ..ServiceAddress::default()
        };
        let key = self.services.get(&address).and_then(BTreeSet::first);
        let Some(service) = key.and_then(|key| self.table.services.get(key)) else {
            self.services.remove(&address);
            return self.entries.remove(&address).map(|_| entry);
        };
        let mut warming = Vec::new();
        for task in self.table.tasks_of(&service.key) {
            let is_warming = self
                .warming
                .contains_key(&(task.service.clone(), task.id.clone()));
            let list = match task.state {
                EndpointState::Ready if is_warming => &mut warming,
                EndpointState::Ready => &mut entry.ready,
                EndpointState::Draining => &mut entry.draining,
                EndpointState::Starting | EndpointState::Unreachable => continue,
            };
            list.extend(ipv4_addresses(task));
        }
        if entry.ready.is_empty() {
            entry.ready = warming;
        }
        entry.networks.clone_from(&service.networks);
        let previous = self.entries.insert(address, entry.clone());
        (previous.as_ref() != Some(&entry)).then_some(entry)
    }

    /// Returns the update for an agent that has just registered, once there is a table.
    pub fn full_update(&self) -> Option<AddressUpdate> {
        (self.version.number > 0).then(|| AddressUpdate {
            base: None,
            version: Some(self.version),
            entries: self.entries.values().cloned().collect(),
        })
    }

    /// Returns whether no service has an address.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Records that an agent has dealt with an update.
    pub fn record_report(&mut self, agent: &str, version: AddressVersion) {
        if version.epoch == self.version.epoch {
            self.reported.insert(agent.into(), version.number);
        }
    }

    /// Returns the newest version of the table that all live agents have put into effect, or have had
    /// their time for. `is_awaited` tells the agents that can report.
    pub fn settled(&mut self, now: Duration, is_awaited: impl Fn(&str) -> bool) -> Version {
        if !self.outstanding.is_empty() {
            let awaited = self.table.agents.keys().filter(|agent| is_awaited(agent));
            let slowest = awaited
                .map(|agent| self.reported.get(agent).copied().unwrap_or(0))
                .min();
            let slowest = slowest.unwrap_or(u64::MAX);
            self.outstanding
                .retain(|update| update.number > slowest && update.deadline > now);
        }
        let oldest = self.outstanding.front();
        Version {
            epoch: self.table.version.epoch,
            index: oldest.map_or(self.table.version.index, |update| update.index_before),
        }
    }

    /// Returns whether the passing of time or a report can still change anything.
    pub fn is_waiting(&self) -> bool {
        !(self.outstanding.is_empty() && self.warming.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Agent, NetworkMode, Service};

    const SECOND: Duration = Duration::from_secs(1);
    const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn table() -> Table {
        let mut table = Table {
            version: Version { epoch: 7, index: 1 },
            ..Table::default()
        };
        for id in ["a", "b"] {
            let agent = Agent {
                id: id.into(),
                host: id.to_owned(),
                address: HOST,
                port: 1,
            };
            table.agents.insert(id.into(), Arc::new(agent));
        }
        for (key, last) in [("web", 1), ("db", 2)] {
            table.put_service(Service {
                key: key.into(),
                address: Some(Ipv4Addr::new(240, 0, 0, last)),
                networks: vec!["front".to_owned()],
                ..Service::default()
            });
        }
        put(&mut table, 1, EndpointState::Ready);
        table
    }

    /// Puts a task of `web` without checks, whose address is its number.
    fn put(table: &mut Table, number: u32, state: EndpointState) {
        table.version.index += 1;
        table.put_task(Task {
            service: "web".into(),
            id: number.to_string().into(),
            name: String::new(),
            discovery_name: None,
            state,
            since: table.version.index,
            is_checked: false,
            agent_id: "a".into(),
            host: String::new(),
            host_address: HOST,
            network: NetworkMode::Container,
            addresses: vec![Ipv4Addr::from_bits(number).into()],
            host_ports: Vec::new(),
            endpoints: Vec::new(),
            labels: BTreeMap::new(),
            version: None,
            index: None,
            inner_addresses: Box::default(),
            launched_at: 0,
            user: Arc::default(),
        });
    }

    #[test]
    fn an_instance_without_checks_warms_up_unless_it_is_the_only_one() {
        let (mut table, mut book) = (table(), AddressBook::default());
        assert_eq!(book.follow(&table, SECOND).unwrap().entries.len(), 2);
        put(&mut table, 2, EndpointState::Ready);
        assert_eq!(book.follow(&table, SECOND), None);
        let warm = book.follow(&table, SECOND + WARM_UP).unwrap();
        assert_eq!(
            (warm.entries.len(), &warm.entries[0].ready[..]),
            (1, &[1, 2][..])
        );

        put(&mut table, 1, EndpointState::Draining);
        put(&mut table, 2, EndpointState::Unreachable);
        put(&mut table, 3, EndpointState::Ready);
        let entry = book.follow(&table, 9 * SECOND).unwrap().entries.remove(0);
        assert_eq!((entry.ready, entry.draining), (vec![3], vec![1]));
    }

    #[test]
    fn a_change_settles_when_all_hosts_have_reported_or_had_their_time() {
        let (mut table, mut book) = (table(), AddressBook::default());
        let first = book.follow(&table, SECOND).unwrap().version.unwrap();
        book.record_report("a", first);
        assert_eq!(book.settled(SECOND, |_| true).index, 0);
        book.record_report("b", first);
        let before = book.settled(SECOND, |_| true);
        assert_eq!(before, table.version);

        put(&mut table, 1, EndpointState::Draining);
        let second = book.follow(&table, SECOND).unwrap().version.unwrap();
        book.record_report("a", second);
        book.record_report("b", AddressVersion { epoch: 6, ..second });
        assert_eq!(book.settled(REPORT_TIMEOUT, |_| true), before);
        assert_eq!(
            book.settled(SECOND + REPORT_TIMEOUT, |_| true),
            table.version
        );
        assert!(!book.is_waiting());
    }
}
