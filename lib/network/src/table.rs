//! The networks and their hosts. A host has one slot, which selects its subnet in every network.

use crate::{PORT, dns, pool::MAX_AUTOMATIC_NETWORKS};
use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const MAX_NETWORKS: usize = 64;
/// Every host has a route to every other.
pub(crate) const MAX_HOSTS: u32 = 4096;
/// One firewall rule names them all, and those of orphans too.
const MAX_PORTS: usize = 7;
const MIN_PORT: u16 = 1024;
const MAX_NAME_BYTES: usize = 63;
/// An ID must fit into the name of a link.
const MAX_ID: u32 = 999_999;
const DEFAULT_HOST_PREFIX: u8 = 24;
const MAX_HOST_PREFIX: u8 = 29;
/// Names that mean something else to Docker or to the schedulers.
const RESERVED_NAMES: [&str; 4] = ["bridge", "host", "mesos-bridge", "none"];
const RESERVED_SUBNETS: [Ipv4Net; 4] = [
    Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 8),
    Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 3),
];

/// A virtual network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// Names its links and its VXLAN segment. It is not reused, so a host that has missed a removal
    /// cannot reach a later network.
    pub id: u32,
    /// All of its addresses.
    pub subnet: Ipv4Net,
    /// The prefix length of each host's part.
    pub host_prefix: u8,
    /// The MTU of tasks, if it is not derived from each host's.
    pub mtu: Option<u16>,
    /// The UDP port of its VXLAN packets, if it is not [`PORT`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Whether the masters have created it for a task, and remove it after the last one.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_automatic: bool,
}

impl Network {
    /// Returns the UDP port of its VXLAN packets.
    pub fn tunnel_port(&self) -> u16 {
        self.port.unwrap_or(PORT)
    }

    /// Returns how many hosts it has room for.
    pub fn max_hosts(&self) -> u32 {
        let bits = self.host_prefix.saturating_sub(self.subnet.prefix_len());
        MAX_HOSTS.min(2_u32.saturating_pow(bits.into()))
    }

    /// Returns the subnet of the host with this slot, if the network is large enough.
    pub fn host_subnet(&self, slot: u32) -> Option<Ipv4Net> {
        let bits = 32_u8.checked_sub(self.host_prefix)?;
        let first = self.subnet.network().to_bits() | slot.checked_shl(bits.into())?;
        let subnet = Ipv4Net::new(first.into(), self.host_prefix).ok();
        subnet.filter(|_| slot < self.max_hosts())
    }
}

/// See [`Table::lease`]. Its JSON is stored in the CNI configuration of each task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub(crate) id: u32,
    pub(crate) subnet: Ipv4Net,
}

impl Lease {
    /// Its key in that configuration.
    pub const KEY: &str = "tepuiLease";
}

/// A client's request.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Change {
    /// Adds a network. Repeating it changes nothing.
    Create(NewNetwork),
    /// Removes a network.
    Remove {
        /// Its name.
        name: String,
    },
}

/// The settings of a new [`Network`], not yet checked.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewNetwork {
    /// The name by which tasks join it.
    pub name: String,
    /// In CIDR notation.
    pub subnet: String,
    /// See [`Network::host_prefix`].
    pub host_prefix: Option<u8>,
    /// See [`Network::mtu`].
    pub mtu: Option<u16>,
    /// See [`Network::port`].
    pub port: Option<u16>,
}

impl NewNetwork {
    fn check_name(&self) -> Result<(), String> {
        let name = self.name.as_str();
        let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
        let is_valid = name.starts_with(is_plain)
            && name.ends_with(is_plain)
            && name.len() <= MAX_NAME_BYTES
            && name.chars().all(|it| is_plain(it) || "-._".contains(it));
        if !is_valid {
            return Err(format!(
                "name: expected at most {MAX_NAME_BYTES} lowercase letters, digits, '-', '.' or \
                 '_', starting and ending with a letter or digit"
            ));
        }
        if RESERVED_NAMES.contains(&name) {
            return Err(format!("name: '{name}' is reserved; choose another"));
        }
        Ok(())
    }

    fn parse(&self, id: u32) -> Result<Network, String> {
        self.check_name()?;
        let subnet = self.subnet.parse::<Ipv4Net>().ok();
        let subnet = subnet
            .filter(|it| (8..MAX_HOST_PREFIX).contains(&it.prefix_len()))
            .ok_or("subnet: expected an IPv4 range from /8 to /28, such as 10.64.0.0/16")?;
        if subnet != subnet.trunc() {
            let start = subnet.trunc();
            return Err(format!(
                "subnet: {subnet} has host bits set; did you mean {start}?"
            ));
        }
        if let Some(reserved) = RESERVED_SUBNETS.iter().find(|it| overlap(**it, subnet)) {
            return Err(format!(
                "subnet: {reserved} is reserved; choose a private range"
            ));
        }
        let host_prefix = self.host_prefix.unwrap_or(DEFAULT_HOST_PREFIX);
        let shortest = subnet.prefix_len() + 1;
        if !(shortest..=MAX_HOST_PREFIX).contains(&host_prefix) {
            return Err(format!(
                "host_prefix: {subnet} cannot give each host a /{host_prefix}; choose {shortest} \
                 to {MAX_HOST_PREFIX}, or a larger subnet"
            ));
        }
        if self.mtu.is_some_and(|it| !(576..=9000).contains(&it)) {
            return Err("mtu: expected 576 to 9000".to_owned());
        }
        if self.port.is_some_and(|port| port < MIN_PORT) {
            return Err(format!("port: expected {MIN_PORT} to 65535"));
        }
        Ok(Network {
            id,
            subnet,
            host_prefix,
            mtu: self.mtu,
            port: self.port.filter(|port| *port != PORT),
            is_automatic: false,
        })
    }
}

pub(crate) fn overlap(one: Ipv4Net, other: Ipv4Net) -> bool {
    one.contains(&other) || other.contains(&one)
}

/// Returns the host of an agent with this address. All agents on loopback share one.
pub fn host_address(agent: IpAddr) -> Option<Ipv4Addr> {
    match agent.to_canonical() {
        it if it.is_loopback() => Some(Ipv4Addr::LOCALHOST),
        IpAddr::V4(it) if !(it.is_unspecified() || it.is_multicast() || it.is_broadcast()) => {
            Some(it)
        }
        _ => None,
    }
}

/// All networks and hosts. Its JSON is a stored format of masters and agents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Table {
    /// The ID of the newest network, or 0 if there has never been one.
    pub last_id: u32,
    /// By name.
    pub networks: BTreeMap<String, Network>,
    /// The slot of each host.
    pub hosts: BTreeMap<Ipv4Addr, u32>,
    /// The cluster's DNS servers, where the masters know them.
    pub nameservers: Vec<IpAddr>,
    /// Only in an agent's copy: the networks that restored masters lack, each with the hosts that
    /// it had. They serve their running tasks until the masters give their ID or subnet away.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub orphans: Vec<Table>,
}

/// What the leader tells an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Update {
    /// The whole table, at registration.
    Full(Table),
    /// A change to it.
    Delta {
        /// The new table, with only the new hosts.
        table: Table,
        /// The hosts that have left.
        removed: Vec<Ipv4Addr>,
    },
}

impl Table {
    /// Adds a network. `servers` are the addresses of the cluster that are not among its hosts.
    ///
    /// # Errors
    /// Names the field and the remedy.
    pub fn create(&mut self, new: &NewNetwork, servers: &[Ipv4Addr]) -> Result<(), String> {
        self.insert(new, servers, false)
    }

    pub(crate) fn insert(
        &mut self,
        new: &NewNetwork,
        servers: &[Ipv4Addr],
        is_automatic: bool,
    ) -> Result<(), String> {
        let existing = self.networks.get(&new.name);
        let id = existing.map_or(self.last_id + 1, |existing| existing.id);
        let network = Network {
            is_automatic,
            ..new.parse(id)?
        };
        let (name, subnet) = (&new.name, network.subnet);
        match existing {
            Some(it) if *it == network => return Ok(()),
            Some(_) => {
                return Err(format!(
                    "name: '{name}' exists with other settings; remove it first"
                ));
            }
            None => {}
        }
        let (limit, kind) = if is_automatic {
            (MAX_AUTOMATIC_NETWORKS, "automatic networks")
        } else {
            (MAX_NETWORKS, "networks")
        };
        let same_kind = self
            .networks
            .values()
            .filter(|other| other.is_automatic == is_automatic);
        if same_kind.count() >= limit || network.id > MAX_ID {
            return Err(format!(
                "a cluster has at most {limit} {kind} at a time, and {MAX_ID} in all"
            ));
        }
        let ports = self.tunnel_ports();
        if ports.len() >= MAX_PORTS && !ports.contains(&network.tunnel_port()) {
            return Err(format!(
                "port: a cluster's networks use at most {MAX_PORTS} ports; choose one of {ports:?}"
            ));
        }
        if let Some((name, other)) = self.networks.iter().find(|it| overlap(it.1.subnet, subnet)) {
            return Err(format!(
                "subnet: {subnet} overlaps {} of the network '{name}'; choose another",
                other.subnet
            ));
        }
        if let Some(host) = self
            .hosts
            .keys()
            .chain(servers)
            .find(|it| subnet.contains(*it))
        {
            return Err(format!(
                "subnet: {subnet} contains the host {host}; choose another"
            ));
        }
        let slots = self.hosts.values().max().map_or(0, |it| it + 1);
        if network.max_hosts() < slots {
            return Err(format!(
                "subnet: {subnet} has room for {} hosts, and the cluster needs {slots}; choose a \
                 larger subnet or a longer host_prefix",
                network.max_hosts()
            ));
        }
        self.last_id = network.id;
        self.networks.insert(name.clone(), network);
        Ok(())
    }

    /// Frees the slots of the hosts that are not in `hosts`, and gives new ones the lowest. A host
    /// whose slot is in no network counts as new.
    pub fn set_hosts(&mut self, hosts: &BTreeSet<Ipv4Addr>) {
        let room = self.networks.values().map(Network::max_hosts).max();
        self.hosts
            .retain(|it, slot| hosts.contains(it) && Some(*slot) < room);
        let taken = BTreeSet::from_iter(self.hosts.values().copied());
        let free = (0..MAX_HOSTS).filter(|it| !taken.contains(it));
        let new = hosts.iter().filter(|it| !self.hosts.contains_key(it));
        self.hosts.extend(Vec::from_iter(new.copied().zip(free)));
    }

    /// Returns whether [`Table::set_hosts`] would give this host a new slot.
    pub fn would_add(&self, host: Ipv4Addr) -> bool {
        !self.hosts.contains_key(&host) && self.hosts.len() < MAX_HOSTS as usize
    }

    /// Returns a host's part of a network.
    ///
    /// # Errors
    /// Says why it has none.
    pub fn subnet_of(&self, network: &Network, host: Ipv4Addr) -> Result<Ipv4Net, String> {
        if network.subnet.contains(&host) {
            return Err(format!(
                "its address is inside {}; give it another",
                network.subnet
            ));
        }
        let subnet = self
            .hosts
            .get(&host)
            .and_then(|it| network.host_subnet(*it));
        subnet.ok_or_else(|| {
            format!(
                "the network has no subnet for it, and room for {} hosts",
                network.max_hosts()
            )
        })
    }

    /// Returns the ID of a network and a host's part of it. The host's tasks are on the network for as
    /// long as these stay the same.
    pub fn lease(&self, name: &str, host: Ipv4Addr) -> Option<Lease> {
        let network = self.networks.get(name)?;
        Some(Lease {
            id: network.id,
            subnet: self.subnet_of(network, host).ok()?,
        })
    }

    /// Returns this table, and then those of its orphans.
    pub fn with_orphans(&self) -> impl Iterator<Item = &Table> + Clone {
        core::iter::once(self).chain(&self.orphans)
    }

    /// Returns whether it has a network, or an orphan.
    pub fn has_networks(&self) -> bool {
        self.with_orphans().any(|part| !part.networks.is_empty())
    }

    /// Returns the UDP ports of its networks and orphans.
    pub fn tunnel_ports(&self) -> BTreeSet<u16> {
        let networks = self.with_orphans().flat_map(|part| part.networks.values());
        networks.map(Network::tunnel_port).collect()
    }

    /// Returns the cluster's DNS servers in the order in which a host asks them.
    pub fn nameservers_for(&self, host: IpAddr) -> Vec<SocketAddr> {
        let servers = self.nameservers.iter();
        let servers = servers.map(|server| SocketAddr::new(*server, dns::PORT));
        dns::nearest_first(servers.collect(), host)
    }

    /// Returns the update that turns `previous` into this table.
    pub fn delta_from(&self, previous: &Table) -> Update {
        let mut table = self.clone();
        table
            .hosts
            .retain(|host, slot| previous.hosts.get(host) != Some(slot));
        let removed = previous
            .hosts
            .keys()
            .filter(|it| !self.hosts.contains_key(it));
        Update::Delta {
            table,
            removed: removed.copied().collect(),
        }
    }

    /// Returns the table after an update.
    #[must_use]
    pub fn updated(&self, update: Update) -> Table {
        let mut next = match update {
            // Masters that know of no network, as after a restore, take none from running tasks.
            Update::Full(table) if table.last_id == 0 => {
                return Table {
                    nameservers: table.nameservers,
                    ..self.clone()
                };
            }
            Update::Full(table) => table,
            Update::Delta { table, removed } => {
                let mut hosts = self.hosts.clone();
                for host in removed {
                    hosts.remove(&host);
                }
                hosts.extend(&table.hosts);
                Table { hosts, ..table }
            }
        };
        let orphans = self.with_orphans().filter_map(|part| part.lost_in(&next));
        next.orphans = orphans.collect();
        next
    }

    /// Returns the networks that `next` has never had, and whose addresses it does not use.
    fn lost_in(&self, next: &Table) -> Option<Table> {
        let mut networks = self.networks.clone();
        networks.retain(|_, network| {
            let mut current = next.networks.values();
            network.id > next.last_id && !current.any(|other| overlap(other.subnet, network.subnet))
        });
        (!networks.is_empty()).then(|| Table {
            networks,
            hosts: self.hosts.clone(),
            ..Table::default()
        })
    }
}
