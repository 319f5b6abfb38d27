//! Compares a host's links and routes with the table, and writes the commands for the difference.
//!
//! Each network has a bridge for the host's tasks, and a VXLAN link. A route to another host's subnet
//! names that host as its gateway on the VXLAN link, and static entries lead from there to its MAC
//! address and back to the host. Nothing is learned or flooded.

use crate::{Lease, Network, Table, bridge, table::overlap};
use core::net::Ipv4Addr;
use ipnet::Ipv4Net;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The start of the names of all links of virtual networks.
pub(crate) const LINK_PREFIX: &str = "tpnet";
/// The Ethernet, IPv4, UDP and VXLAN headers.
const OVERHEAD_BYTES: u32 = 50;
const ETHERNET_MTU: u32 = 1500;
/// Keeps clear of the low segment numbers of Flannel, Calico and Docker.
const FIRST_VNI: u32 = 5_000_000;
/// How the names start that Docker, Podman, CNI plugins, LXC and libvirt give their links.
const CONTAINER_LINK_PREFIXES: [&str; 11] = [
    LINK_PREFIX,
    bridge::LINK,
    "docker",
    "br-",
    "veth",
    "cni",
    "cali",
    "podman",
    "lxcbr",
    "lxdbr",
    "virbr",
];

/// The input of `ip -4 -oneline -batch -` whose output [`Host::parse`] reads.
pub const QUERY: &str = "link show\naddress show\nroute show\nneighbor show nud permanent\n";

#[derive(Debug)]
pub(crate) struct Link {
    mtu: u32,
    is_up: bool,
    alias: String,
    pub(crate) master: String,
}

#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) to: Ipv4Net,
    via: Option<Ipv4Addr>,
    link: String,
}

/// What the kernel has.
#[derive(Debug, Default)]
pub struct Host {
    pub(crate) links: BTreeMap<String, Link>,
    pub(crate) addresses: Vec<(String, Ipv4Net)>,
    pub(crate) routes: Vec<Route>,
    /// The static neighbor entries, each with its link.
    neighbors: BTreeSet<(String, Ipv4Addr)>,
}

fn parse_range(text: &str) -> Option<Ipv4Net> {
    let single = || text.parse::<Ipv4Addr>().ok().map(Ipv4Net::from);
    let all = || (text == "default").then(Ipv4Net::default);
    text.parse().ok().or_else(single).or_else(all)
}

fn is_container_link(name: &str) -> bool {
    let mut prefixes = CONTAINER_LINK_PREFIXES.iter();
    prefixes.any(|prefix| name.starts_with(prefix))
}

impl Host {
    /// Reads the response to [`QUERY`]. It is text, because the `ip` of older systems writes no JSON.
    pub fn parse(output: &str) -> Host {
        let mut host = Host::default();
        for line in output.lines() {
            let words = Vec::from_iter(line.split([' ', '\t', '\\']).filter(|it| !it.is_empty()));
            let after = |key| {
                words
                    .windows(2)
                    .find(|it| it[0] == key)
                    .map_or("", |it| it[1])
            };
            match words[..] {
                [_, link, "inet", address, ..] => {
                    host.addresses
                        .extend(parse_range(address).map(|it| (link.to_owned(), it)));
                }
                [_, name, flags, "mtu", mtu, ..] if flags.starts_with('<') => {
                    let link = Link {
                        mtu: mtu.parse().unwrap_or(ETHERNET_MTU),
                        is_up: flags.split(['<', ',', '>']).any(|it| it == "UP"),
                        alias: after("alias").to_owned(),
                        master: after("master").to_owned(),
                    };
                    let name = name.split([':', '@']).next().unwrap_or_default();
                    host.links.insert(name.to_owned(), link);
                }
                [address, "dev", link, "lladdr", ..] => {
                    let neighbor = address.parse().map(|address| (link.to_owned(), address));
                    host.neighbors.extend(neighbor);
                }
                [to, ..] => host.routes.extend(parse_range(to).map(|to| Route {
                    to,
                    via: after("via").parse().ok(),
                    link: after("dev").to_owned(),
                })),
                [] => {}
            }
        }
        host
    }

    /// Returns the commands of `ip` that put links back on their bridges, if both exist. Each link is
    /// given after its bridge.
    pub fn attach_commands(&self, ports: &[(&str, &str)]) -> String {
        let is_loose = |(bridge, port): &&(&str, &str)| {
            self.links.contains_key(*bridge)
                && self
                    .links
                    .get(*port)
                    .is_some_and(|link| link.master.is_empty())
        };
        let commands = ports.iter().filter(is_loose).map(|(bridge, port)| {
            format!(
                "link set dev {port} master {bridge} up\nlink set dev {port} type bridge_slave hairpin on\n"
            )
        });
        commands.collect()
    }

    /// Returns whether a task is on a virtual network.
    pub fn has_network_tasks(&self) -> bool {
        let mut links = self.links.values();
        links.any(|link| link.master.starts_with(LINK_PREFIX))
    }

    /// Returns whether a task is on the built-in bridge.
    pub fn has_bridge_tasks(&self) -> bool {
        self.links.values().any(|link| link.master == bridge::LINK)
    }

    /// Returns whether any program has a container network on the host.
    pub fn has_container_links(&self) -> bool {
        self.links.keys().any(|name| is_container_link(name))
    }

    /// Returns the `iptables` patterns for the links of container networks: the usual names, also of
    /// those to come, and any other bridge that has a container and a name that `is_usable`.
    pub(crate) fn container_link_patterns(&self, is_usable: fn(&str) -> bool) -> BTreeSet<String> {
        let ports = self
            .links
            .iter()
            .filter(|(name, _)| name.starts_with("veth"));
        let bridges = ports.map(|(_, port)| port.master.clone());
        let bridges =
            bridges.filter(|name| !name.is_empty() && !is_container_link(name) && is_usable(name));
        let usual = CONTAINER_LINK_PREFIXES.map(|prefix| format!("{prefix}+"));
        bridges.chain(usual).collect()
    }

    /// Returns whether a link is up, with this MTU.
    pub(crate) fn is_ready(&self, name: &str, mtu: u32) -> bool {
        let link = self.links.get(name);
        link.is_some_and(|link| link.is_up && link.mtu == mtu)
    }

    /// Returns the commands of `ip` that delete the links of all networks but these.
    pub fn removal_commands(&self, kept: &[Membership]) -> String {
        let is_kept = |name: &str| kept.iter().any(|it| name.starts_with(&it.link_prefix()));
        let names = self
            .links
            .keys()
            .filter(|it| it.starts_with(LINK_PREFIX) && !is_kept(it));
        names.map(|it| format!("link delete dev {it}\n")).collect()
    }

    pub(crate) fn link_with(&self, address: Ipv4Addr) -> Option<&String> {
        let found = self.addresses.iter().find(|it| it.1.addr() == address);
        found.map(|it| &it.0)
    }

    /// Returns the MTU of the link with the host's address, or else of its default route.
    pub(crate) fn mtu(&self, address: Ipv4Addr) -> u32 {
        let default = self.routes.iter().find(|it| it.to.prefix_len() == 0);
        let own = self.link_with(address).filter(|it| *it != "lo");
        let link = own
            .or(default.map(|it| &it.link))
            .and_then(|it| self.links.get(it));
        link.map_or(ETHERNET_MTU, |it| it.mtu)
    }

    /// Returns a route that conflicts with `subnet`. A wider one through a gateway does not.
    fn conflict(&self, subnet: Ipv4Net) -> Option<&Route> {
        let mut routes = self
            .routes
            .iter()
            .filter(|it| !it.link.starts_with(LINK_PREFIX));
        routes.find(|it| {
            let is_local = it.via.is_none() && it.to.prefix_len() >= 8;
            subnet.contains(&it.to) || is_local && overlap(subnet, it.to)
        })
    }
}

/// A host's part in one network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Membership {
    pub(crate) network: Network,
    pub(crate) subnet: Ipv4Net,
    pub(crate) address: Ipv4Addr,
    mtu: u32,
}

/// The input of `bridge -batch` and then of `ip -batch`. A neighbor entry and a route are added
/// last, so that their presence shows that the rest is there.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PeerCommands {
    /// For `bridge`.
    pub bridge: String,
    /// For `ip`.
    pub ip: String,
}

pub(crate) fn mac_octets(address: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = address.octets();
    [0x02, 0x74, a, b, c, d]
}

/// Returns the name of the bridge of the network with this ID.
pub(crate) fn bridge_name(network: u32) -> String {
    format!("{LINK_PREFIX}{network}-br")
}

fn mac_address(address: Ipv4Addr) -> String {
    mac_octets(address)
        .map(|octet| format!("{octet:02x}"))
        .join(":")
}

/// Returns the address that a host has in its own subnet.
pub(crate) fn first_address(subnet: Ipv4Net) -> Ipv4Addr {
    (subnet.network().to_bits() | 1).into()
}

/// Returns the commands of `ip` that create a bridge, and give it only the first address of `subnet`.
pub(crate) fn bridge_commands(host: &Host, name: &str, subnet: Ipv4Net) -> String {
    let gateway = Ipv4Net::new_assert(first_address(subnet), subnet.prefix_len());
    let mut commands = String::new();
    if !host.links.contains_key(name) {
        let mac = mac_address(gateway.addr());
        commands += &format!("link add name {name} address {mac} type bridge\n");
    }
    let held = host.addresses.iter().filter(|(link, _)| link == name);
    let held = held.map(|(_, address)| *address);
    if !held.clone().eq([gateway]) {
        commands.extend(held.map(|address| format!("address delete {address} dev {name}\n")));
        commands += &format!("address add {gateway} dev {name}\n");
    }
    commands
}

impl Membership {
    /// Returns the part of the host with this address.
    ///
    /// # Errors
    /// Says why it cannot be on the network.
    pub fn new(
        table: &Table,
        network: Network,
        host: &Host,
        address: Ipv4Addr,
    ) -> Result<Membership, String> {
        let derived = host.mtu(address).saturating_sub(OVERHEAD_BYTES);
        let membership = Membership {
            network,
            subnet: table.subnet_of(&network, address)?,
            address,
            mtu: network.mtu.map_or(derived, u32::from),
        };
        // A route that appears later must not take the network from running tasks.
        match host.conflict(network.subnet) {
            Some(Route { to, link, .. }) if !host.links.contains_key(&membership.bridge()) => {
                Err(format!(
                    "{} overlaps its route to {to} on {link}; create the network with another subnet",
                    network.subnet
                ))
            }
            _ => Ok(membership),
        }
    }

    pub(crate) fn link_prefix(&self) -> String {
        format!("{LINK_PREFIX}{}-", self.network.id)
    }

    pub(crate) fn bridge(&self) -> String {
        bridge_name(self.network.id)
    }

    pub(crate) fn tunnel(&self) -> String {
        self.link_prefix() + "vx"
    }

    pub(crate) fn vni(&self) -> u32 {
        FIRST_VNI.saturating_add(self.network.id)
    }

    /// Returns the subnets and addresses of the other hosts, in the order of the addresses.
    pub(crate) fn peers(
        &self,
        table: &Table,
        host: &Host,
    ) -> impl Iterator<Item = (Ipv4Net, Ipv4Addr)> {
        let peers = table.hosts.keys().copied().filter(|peer| {
            *peer != self.address && !peer.is_loopback() && host.link_with(*peer).is_none()
        });
        peers.filter_map(|peer| Some((table.subnet_of(&self.network, peer).ok()?, peer)))
    }

    /// Returns the commands of `ip` that create or repair the two links.
    pub fn link_commands(&self, host: &Host) -> String {
        let (bridge, tunnel, mtu) = (self.bridge(), self.tunnel(), self.mtu);
        let mut commands = bridge_commands(host, &bridge, self.subnet);
        // The alias records what the link was made for.
        let address = self.address;
        let alias = match self.network.port {
            Some(port) => format!("{address}:{port}"),
            None => address.to_string(),
        };
        let existing = host.links.get(&tunnel);
        if existing.is_none_or(|link| link.alias != alias) {
            commands.extend(existing.map(|_| format!("link delete dev {tunnel}\n")));
            // Behind NAT, the address is not the host's own.
            let local = host.link_with(address).map(|_| format!("local {address}"));
            commands += &format!(
                "link add name {tunnel} address {} type vxlan id {} dstport {} nolearning {}\n\
                 link set dev {tunnel} alias {alias}\n",
                mac_address(address),
                self.vni(),
                self.network.tunnel_port(),
                local.unwrap_or_default(),
            );
        }
        for name in [bridge, tunnel] {
            if !host.is_ready(&name, mtu) || !commands.is_empty() {
                commands += &format!("link set dev {name} mtu {mtu} up\n");
            }
        }
        commands
    }

    /// Returns the commands that route to the other hosts. `host` must have the links.
    pub fn peer_commands(&self, table: &Table, host: &Host) -> PeerCommands {
        let (tunnel, gateway) = (self.tunnel(), first_address(self.subnet));
        let peers = self
            .peers(table, host)
            .map(|(subnet, peer)| (subnet, Some(peer)));
        // Keeps the packets for unassigned addresses from leaving by the default route.
        let wanted = BTreeSet::from_iter(peers.chain([(self.network.subnet, None)]));
        let routes = host.routes.iter().filter(|it| it.link == tunnel);
        let routes = BTreeSet::from_iter(routes.map(|it| (it.to, it.via)));
        let mut commands = PeerCommands::default();
        for (to, via) in routes.difference(&wanted) {
            if let Some(peer) = via {
                // Deleting an absent entry would fail.
                let mac = mac_address(*peer);
                for verb in ["replace", "delete"] {
                    commands.bridge += &format!("fdb {verb} {mac} dev {tunnel} dst {peer}\n");
                    commands.ip += &format!("neighbor {verb} {peer} lladdr {mac} dev {tunnel}\n");
                }
            }
            commands.ip += &format!("route delete {to} dev {tunnel}\n");
        }
        let is_missing = |route: &&(Ipv4Net, Option<Ipv4Addr>)| {
            let lacks_neighbor = |peer| !host.neighbors.contains(&(tunnel.clone(), peer));
            !routes.contains(route) || route.1.is_some_and(lacks_neighbor)
        };
        for (to, via) in wanted.iter().filter(is_missing) {
            let mut route = format!("route replace {to} dev {tunnel} src {gateway}");
            if let Some(peer) = via {
                let mac = mac_address(*peer);
                commands.bridge += &format!("fdb replace {mac} dev {tunnel} dst {peer}\n");
                commands.ip += &format!("neighbor replace {peer} lladdr {mac} dev {tunnel}\n");
                route += &format!(" via {peer} onlink");
            }
            commands.ip += &(route + "\n");
        }
        commands
    }

    /// Returns the CNI configuration of a task's interface. The first one has the default route.
    pub fn cni_config(&self, data_dir: &str, is_first: bool) -> Value {
        json!({
            "cniVersion": "0.4.0",
            Lease::KEY: Lease { id: self.network.id, subnet: self.subnet },
            "type": "bridge",
            "bridge": self.bridge(),
            "isGateway": true,
            "isDefaultGateway": is_first,
            "hairpinMode": true,
            "mtu": self.mtu,
            "ipam": {
                "type": "host-local",
                "subnet": self.subnet,
                "routes": [{"dst": self.network.subnet}],
                "dataDir": format!("{data_dir}/{}", self.subnet.network()),
            },
        })
    }
}
