//! The built-in `mesos-bridge`: a network within one host, which others reach only through mapped ports.

use crate::{
    Table,
    host::{Host, bridge_commands, first_address},
    table::overlap,
};
use core::net::{IpAddr, Ipv4Addr};
use ipnet::Ipv4Net;
use serde_json::{Value, json};

/// The name by which tasks join it.
pub const NAME: &str = "mesos-bridge";
/// The name of its link.
pub const LINK: &str = "tpbridge";
/// Linux lets a bridge have 1,023 ports.
const PREFIX_LENGTH: u8 = 22;
/// Where its subnet is sought. Docker's pools and the manual's examples are elsewhere. The last
/// range is reserved for benchmarks, and serves a host that has routes to all private ones.
const RANGES: [Ipv4Net; 3] = [
    Ipv4Net::new_assert(Ipv4Addr::new(10, 199, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 240, 0), 20),
    Ipv4Net::new_assert(Ipv4Addr::new(198, 19, 240, 0), 20),
];
/// Shorter routes stand for the whole Internet, as the two halves do that a VPN adds.
const MIN_ROUTE_PREFIX: u8 = 8;

/// The bridge of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bridge {
    pub(crate) subnet: Ipv4Net,
    mtu: u32,
}

fn free_subnet(host: &Host, table: &Table) -> Option<Ipv4Net> {
    let routes = host.routes.iter().map(|route| route.to);
    let mut taken: Vec<Ipv4Net> = routes
        .filter(|range| range.prefix_len() >= MIN_ROUTE_PREFIX)
        .collect();
    taken.extend(host.addresses.iter().map(|(_, address)| address.trunc()));
    taken.extend(table.networks.values().map(|network| network.subnet));
    taken.extend(table.hosts.keys().copied().map(Ipv4Net::from));
    taken.extend(table.nameservers.iter().filter_map(|server| match server {
        IpAddr::V4(server) => Some(Ipv4Net::from(*server)),
        IpAddr::V6(_) => None,
    }));
    let subnets = RANGES.iter().flat_map(|range| range.subnets(PREFIX_LENGTH));
    let is_free = |subnet: &Ipv4Net| !taken.iter().any(|other| overlap(*subnet, *other));
    subnets.flatten().find(is_free)
}

impl Bridge {
    /// Returns the bridge that the host with this address has, or else one on a free subnet.
    ///
    /// # Errors
    /// No subnet is free.
    pub fn new(host: &Host, table: &Table, address: Ipv4Addr) -> Result<Bridge, String> {
        let existing = host.addresses.iter().find(|(link, _)| link == LINK);
        let existing = existing.map(|(_, gateway)| gateway.trunc());
        let subnet = existing.or_else(|| free_subnet(host, table));
        let subnet = subnet.ok_or_else(|| {
            let ranges = RANGES.map(|range| range.to_string()).join(", ");
            format!(
                "the host's routes leave no free subnet in {ranges}; define the network in \
                 --network_cni_config_dir"
            )
        })?;
        Ok(Bridge {
            subnet,
            mtu: host.mtu(address),
        })
    }

    /// Returns the commands of `ip` that create or repair its link.
    pub fn link_commands(&self, host: &Host) -> String {
        let mut commands = bridge_commands(host, LINK, self.subnet);
        if !commands.is_empty() || !host.is_ready(LINK, self.mtu) {
            commands += &format!("link set dev {LINK} mtu {} up\n", self.mtu);
        }
        commands
    }

    /// Returns the CNI configuration of a task's interface. The first one has the default route.
    pub fn cni_config(&self, data_dir: &str, is_first: bool) -> Value {
        json!({
            "cniVersion": "0.4.0",
            "type": "bridge",
            "bridge": LINK,
            "isGateway": true,
            "isDefaultGateway": is_first,
            "hairpinMode": true,
            "mtu": self.mtu,
            "ipam": {
                "type": "host-local",
                "subnet": self.subnet,
                "gateway": first_address(self.subnet),
                "dataDir": format!("{data_dir}/{}", self.subnet.network()),
            },
        })
    }
}
