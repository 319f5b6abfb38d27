//! The hosts, their join tokens and what they share, as records of the directory.

use super::{Authority, Ca, Host, HostComponent, Hosts, JoinToken};
use crate::teams::OnDifference;
use std::collections::BTreeSet;
use tepui_protocol::log::{self, DirectoryTable, directory_record::Kind};

impl Hosts {
    /// Reports the records that differ from those of `before`.
    pub(crate) fn compare(&self, before: &Hosts, report: &mut OnDifference<'_>) {
        let (old, new) = (before.settings_record(), self.settings_record());
        if old != new {
            report("", old, new);
        }
        let added = self
            .members
            .keys()
            .filter(|id| !before.members.contains_key(*id));
        for id in before.members.keys().chain(added) {
            if before.member(id) != self.member(id) {
                let [old, new] = [before, self].map(|hosts| hosts.member(id).map(host_record));
                report(id, old, new);
            }
        }
        let added = self
            .tokens
            .keys()
            .filter(|id| !before.tokens.contains_key(*id));
        for id in before.tokens.keys().chain(added) {
            let (old, new) = (before.tokens.get(id), self.tokens.get(id));
            if old != new {
                report(id, old.map(token_record), new.map(token_record));
            }
        }
    }

    /// Returns a member, and whether it is a node of the autoscaler.
    fn member(&self, id: &str) -> Option<(&Host, bool)> {
        Some((self.members.get(id)?, self.nodes.contains(id)))
    }

    fn settings_record(&self) -> Option<Kind> {
        let Hosts {
            authority,
            removed,
            former_masters,
            settings,
            members: _,
            nodes: _,
            tokens: _,
        } = self;
        let record = log::HostSettings {
            authority: authority.as_ref().map(authority_record),
            removed: removed.clone(),
            former_masters: former_masters.iter().map(ToString::to_string).collect(),
            flags: settings.clone(),
        };
        (record != log::HostSettings::default()).then(|| Kind::HostSettings(Box::new(record)))
    }

    pub(crate) fn remove_record(&mut self, table: DirectoryTable, id: &str) {
        match table {
            DirectoryTable::HostSettings => self.set_settings(log::HostSettings::default()),
            DirectoryTable::Host => {
                self.members.remove(id);
                self.nodes.remove(id);
            }
            DirectoryTable::JoinToken => drop(self.tokens.remove(id)),
            _ => {}
        }
    }

    pub(crate) fn put_record(&mut self, id: String, kind: Kind) {
        match kind {
            Kind::HostSettings(record) => self.set_settings(*record),
            Kind::Host(record) => {
                self.remove_record(DirectoryTable::Host, &id);
                self.nodes.extend(record.is_node.then(|| id.clone()));
                self.members
                    .extend(read_host(record).map(|host| (id, host)));
            }
            Kind::JoinToken(record) => drop(self.tokens.insert(id, read_token(record))),
            _ => {}
        }
    }

    fn set_settings(&mut self, record: log::HostSettings) {
        let addresses = record.former_masters.iter();
        self.former_masters = addresses
            .filter_map(|address| address.parse().ok())
            .collect();
        self.authority = record.authority.and_then(read_authority);
        self.removed = record.removed;
        self.settings = record.flags;
    }
}

fn authority_record(authority: &Authority) -> log::Authority {
    let Authority {
        generation,
        certificate_seconds,
        cluster,
        peers,
    } = authority.clone();
    let ca = |Ca {
                  name,
                  key,
                  root,
                  chain,
                  previous_root,
              }| log::Ca {
        name,
        key,
        root,
        chain,
        previous_root,
    };
    log::Authority {
        generation,
        certificate_seconds,
        cluster: Some(ca(cluster)),
        peers: Some(ca(peers)),
    }
}

fn read_authority(record: log::Authority) -> Option<Authority> {
    let ca = |log::Ca {
                  name,
                  key,
                  root,
                  chain,
                  previous_root,
              }| Ca {
        name,
        key,
        root,
        chain,
        previous_root,
    };
    Some(Authority {
        generation: record.generation,
        certificate_seconds: record.certificate_seconds,
        cluster: ca(record.cluster?),
        peers: ca(record.peers?),
    })
}

fn host_record((host, is_node): (&Host, bool)) -> Kind {
    let Host {
        name,
        address,
        names,
        components,
    } = host.clone();
    Kind::Host(log::Host {
        name,
        address: address.to_string(),
        names: names.into_iter().collect(),
        components: component_numbers(&components),
        is_node,
    })
}

fn read_host(record: log::Host) -> Option<Host> {
    Some(Host {
        components: read_components(record.components()),
        address: record.address.parse().ok()?,
        name: record.name,
        names: record.names.into_iter().collect(),
    })
}

fn token_record(token: &JoinToken) -> Kind {
    let JoinToken {
        components,
        expires,
        created_by,
        node,
    } = token.clone();
    Kind::JoinToken(log::JoinToken {
        components: component_numbers(&components),
        expires,
        created_by,
        node,
    })
}

fn read_token(record: log::JoinToken) -> JoinToken {
    JoinToken {
        components: read_components(record.components()),
        expires: record.expires,
        created_by: record.created_by,
        node: record.node,
    }
}

fn component_numbers(components: &BTreeSet<HostComponent>) -> Vec<i32> {
    let numbers = components.iter().map(|component| match component {
        HostComponent::Master => log::HostComponent::Master as i32,
        HostComponent::Agent => log::HostComponent::Agent as i32,
        HostComponent::Balancer => log::HostComponent::Balancer as i32,
    });
    numbers.collect()
}

fn read_components(stored: impl Iterator<Item = log::HostComponent>) -> BTreeSet<HostComponent> {
    let known = stored.filter_map(|component| match component {
        log::HostComponent::Unspecified => None,
        log::HostComponent::Master => Some(HostComponent::Master),
        log::HostComponent::Agent => Some(HostComponent::Agent),
        log::HostComponent::Balancer => Some(HostComponent::Balancer),
    });
    known.collect()
}
