//! The table as records of the directory, and its updates and reports as messages of the agent link.

use crate::{Findings, Network, Report, Table, Update, probe::Finding};
use core::net::Ipv4Addr;
use prost::Message as _;
use tepui_model::hash;
use tepui_protocol::{
    link::{NetworkProbe, NetworkReport, NetworkStatus, NetworkUpdate},
    log::{self, ChangeDirectory, DirectoryRecord, DirectoryTable, directory_record::Kind},
};

impl Network {
    fn to_record(self) -> log::Network {
        let Network {
            id,
            subnet,
            host_prefix,
            mtu,
            port,
            is_automatic,
        } = self;
        log::Network {
            id,
            subnet: subnet.to_string(),
            host_prefix: host_prefix.into(),
            mtu: mtu.map(u32::from),
            port: port.map(u32::from),
            is_automatic,
        }
    }

    fn from_record(record: &log::Network) -> Option<Network> {
        Some(Network {
            id: record.id,
            subnet: record.subnet.parse().ok()?,
            host_prefix: record.host_prefix.try_into().ok()?,
            mtu: record.mtu.map(u16::try_from).transpose().ok()?,
            port: record.port.map(u16::try_from).transpose().ok()?,
            is_automatic: record.is_automatic,
        })
    }
}

impl Table {
    /// Reads the directory's records, and ignores those that are not about networks.
    pub fn from_records<'a>(records: impl Iterator<Item = &'a DirectoryRecord>) -> Table {
        let mut table = Table::default();
        for DirectoryRecord { name, kind } in records {
            match kind {
                Some(Kind::NetworkSettings(settings)) => table.set_settings(settings),
                Some(Kind::Network(record)) => table.add_network(name, record),
                Some(Kind::NetworkHost(host)) => {
                    table
                        .hosts
                        .extend(name.parse().map(|address| (address, host.slot)));
                }
                _ => {}
            }
        }
        table
    }

    /// Returns the name of a network or host that [`Table::from_records`] would leave out.
    pub fn find_unreadable<'a>(
        mut records: impl Iterator<Item = &'a DirectoryRecord>,
    ) -> Option<&'a str> {
        let unreadable = records.find(|DirectoryRecord { name, kind }| match kind {
            Some(Kind::Network(record)) => Network::from_record(record).is_none(),
            Some(Kind::NetworkHost(_)) => name.parse::<Ipv4Addr>().is_err(),
            _ => false,
        });
        unreadable.map(|record| record.name.as_str())
    }

    /// Returns the change that turns the records of `before` into those of this table.
    pub fn change_since(&self, before: &Table) -> ChangeDirectory {
        let mut change = ChangeDirectory::default();
        let mut put = |name: String, kind| change.put.push(DirectoryRecord::new(name, kind));
        if self.settings() != before.settings() {
            put(String::new(), Kind::NetworkSettings(self.settings()));
        }
        for (name, network) in &self.networks {
            if before.networks.get(name) != Some(network) {
                put(name.clone(), Kind::Network(network.to_record()));
            }
        }
        for (address, &slot) in &self.hosts {
            if before.hosts.get(address) != Some(&slot) {
                put(
                    address.to_string(),
                    Kind::NetworkHost(log::NetworkHost { slot }),
                );
            }
        }
        for name in before
            .networks
            .keys()
            .filter(|name| !self.networks.contains_key(*name))
        {
            change.remove(DirectoryTable::Network, name);
        }
        for address in before
            .hosts
            .keys()
            .filter(|address| !self.hosts.contains_key(address))
        {
            change.remove(DirectoryTable::NetworkHost, address.to_string());
        }
        change
    }

    /// Returns the hash by which a leader recognizes an agent's copy. That of an empty table is 0.
    pub fn hash(&self) -> u64 {
        if *self == Table::default() {
            return 0;
        }
        hash::bytes(hash::SEED, &self.to_message().encode_to_vec())
    }

    fn settings(&self) -> log::NetworkSettings {
        log::NetworkSettings {
            last_id: self.last_id,
            nameservers: self.nameservers.iter().map(ToString::to_string).collect(),
        }
    }

    fn set_settings(&mut self, settings: &log::NetworkSettings) {
        let servers = settings.nameservers.iter();
        self.nameservers = servers.filter_map(|server| server.parse().ok()).collect();
        self.last_id = settings.last_id;
    }

    fn add_network(&mut self, name: &str, record: &log::Network) {
        let network = Network::from_record(record);
        self.networks
            .extend(network.map(|network| (name.to_owned(), network)));
    }

    fn to_message(&self) -> NetworkUpdate {
        let (networks, hosts) = (self.networks.iter(), self.hosts.iter());
        NetworkUpdate {
            is_full: true,
            settings: Some(self.settings()),
            networks: networks
                .map(|(name, network)| (name.clone(), network.to_record()))
                .collect(),
            hosts: hosts
                .map(|(address, slot)| (address.to_bits(), *slot))
                .collect(),
            removed_hosts: Vec::new(),
        }
    }
}

impl Update {
    /// Returns its form on the link.
    pub fn to_message(&self) -> NetworkUpdate {
        match self {
            Update::Full(table) => table.to_message(),
            Update::Delta { table, removed } => NetworkUpdate {
                is_full: false,
                removed_hosts: removed.iter().map(|address| address.to_bits()).collect(),
                ..table.to_message()
            },
        }
    }

    /// Reads its form on the link.
    pub fn from_message(message: &NetworkUpdate) -> Update {
        let mut table = Table::default();
        message
            .settings
            .iter()
            .for_each(|settings| table.set_settings(settings));
        for (name, record) in &message.networks {
            table.add_network(name, record);
        }
        let hosts = message.hosts.iter();
        table.hosts = hosts
            .map(|(address, slot)| (Ipv4Addr::from(*address), *slot))
            .collect();
        if message.is_full {
            return Update::Full(table);
        }
        let removed = message.removed_hosts.iter().copied().map(Ipv4Addr::from);
        Update::Delta {
            table,
            removed: removed.collect(),
        }
    }
}

/// Returns the form on the link of a report from an agent that sends no probes.
pub fn report_message(report: Report) -> NetworkReport {
    report_with_findings(report, &Findings::new())
}

/// Returns a report's form on the link.
pub fn report_with_findings(report: Report, findings: &Findings) -> NetworkReport {
    let networks = report.into_iter().map(|(name, problem)| {
        let probe = findings.get(&name).map(|finding| NetworkProbe {
            is_unfinished: finding.is_unfinished,
            silent_peers: finding
                .silent_peers
                .iter()
                .map(|peer| peer.to_bits())
                .collect(),
            is_forwarding_blocked: finding.is_forwarding_blocked,
        });
        NetworkStatus {
            name,
            problem,
            probe,
        }
    });
    NetworkReport {
        networks: networks.collect(),
    }
}

/// Reads the findings in a report.
pub fn read_findings(message: &NetworkReport) -> Findings {
    let findings = message.networks.iter().filter_map(|status| {
        let probe = status.probe.as_ref()?;
        let finding = Finding {
            is_unfinished: probe.is_unfinished,
            silent_peers: probe
                .silent_peers
                .iter()
                .copied()
                .map(Ipv4Addr::from)
                .collect(),
            is_forwarding_blocked: probe.is_forwarding_blocked,
        };
        Some((status.name.clone(), finding))
    });
    findings.collect()
}

/// Reads a report's form on the link.
pub fn read_report(message: NetworkReport) -> Report {
    let networks = message.networks.into_iter();
    networks
        .map(|status| (status.name, status.problem))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn table(network: &str, hosts: serde_json::Value) -> Table {
        let networks = json!({network: {"id": 2, "subnet": "10.9.0.0/16", "host_prefix": 24, "mtu": 1400, "port": 8472, "is_automatic": true}});
        let stored = json!({"last_id": 2, "networks": networks, "hosts": hosts, "nameservers": ["10.0.0.2", "fd00::1"]});
        serde_json::from_value(stored).unwrap()
    }

    #[test]
    fn records_and_updates_keep_every_field() {
        let before = table("a", json!({"10.0.0.1": 0, "10.0.0.2": 1}));
        let after = table("b", json!({"10.0.0.2": 1, "10.0.0.3": 0}));
        let records = before.change_since(&Table::default()).put;
        assert_eq!(Table::from_records(records.iter()), before);
        let change = after.change_since(&before);
        let put: Vec<&str> = change.put.iter().map(|record| &*record.name).collect();
        let removed: Vec<&str> = change.removed.iter().map(|key| &*key.name).collect();
        assert_eq!(
            (put, removed),
            (vec!["b", "10.0.0.3"], vec!["a", "10.0.0.1"])
        );
        for update in [after.delta_from(&before), Update::Full(after.clone())] {
            let received = before.updated(Update::from_message(&update.to_message()));
            assert_eq!((received.hash(), received), (after.hash(), after.clone()));
        }
        assert_ne!(before.hash(), after.hash());
    }
}
