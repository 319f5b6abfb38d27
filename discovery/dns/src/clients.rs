//! Decides which clients are answered (`--allow_clients`), and counts those that are not.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use parking_lot::RwLock;
use serde::{Serialize, Serializer};
use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

const MAX_SUBNETS: usize = 1024;
/// The word for the cluster's own clients.
const CLUSTER: &str = "cluster";
/// Loopback, and the private, shared and link-local ranges. The Internet routes none of them.
const PRIVATE_RANGES: [IpNet; 9] = [
    ipv4_range(127, 0, 8),
    ipv4_range(10, 0, 8),
    ipv4_range(172, 16, 12),
    ipv4_range(192, 168, 16),
    ipv4_range(100, 64, 10),
    ipv4_range(169, 254, 16),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::LOCALHOST, 128)),
    ipv6_range(0xfc00, 7),
    ipv6_range(0xfe80, 10),
];
/// The prefix lengths that are assumed for a host on another link, whose netmask is unknown.
const REMOTE_IPV4_PREFIX: u8 = 24;
const REMOTE_IPV6_PREFIX: u8 = 64;

const fn ipv4_range(first: u8, second: u8, prefix: u8) -> IpNet {
    let start = Ipv4Addr::new(first, second, 0, 0);
    IpNet::V4(Ipv4Net::new_assert(start, prefix))
}

const fn ipv6_range(first: u16, prefix: u8) -> IpNet {
    let start = Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0);
    IpNet::V6(Ipv6Net::new_assert(start, prefix))
}

/// Returns whether the Internet can have a route to this address.
pub fn is_public_address(address: IpAddr) -> bool {
    let address = address.to_canonical();
    !PRIVATE_RANGES.iter().any(|range| range.contains(&address))
}

/// The value of `--allow_clients`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedClients {
    has_cluster: bool,
    subnets: Vec<IpNet>,
}

impl AllowedClients {
    /// The value `cluster`.
    pub(crate) const CLUSTER: AllowedClients = AllowedClients {
        has_cluster: true,
        subnets: Vec::new(),
    };

    /// Returns the allowed subnets, sorted and without overlaps. `interfaces` are those of this
    /// host, which include its part of each container network.
    fn subnets(&self, interfaces: &[IpNet], hosts: &[IpAddr]) -> Vec<IpNet> {
        let mut subnets = self.subnets.clone();
        if self.has_cluster {
            subnets.extend(PRIVATE_RANGES);
            subnets.extend(interfaces);
            let is_remote = |host: &IpAddr| !interfaces.iter().any(|own| own.contains(host));
            let hosts = hosts.iter().map(IpAddr::to_canonical);
            subnets.extend(hosts.filter(is_remote).map(assumed_subnet));
        }
        let mut subnets = IpNet::aggregate(&subnets);
        subnets.sort();
        subnets
    }
}

fn assumed_subnet(host: IpAddr) -> IpNet {
    let prefix = match host {
        IpAddr::V4(_) => REMOTE_IPV4_PREFIX,
        IpAddr::V6(_) => REMOTE_IPV6_PREFIX,
    };
    IpNet::new_assert(host, prefix).trunc()
}

fn parse_subnet(word: &str) -> Result<IpNet, String> {
    let single = word.parse::<IpAddr>().map(IpNet::from);
    let subnet = single.or_else(|_| word.parse::<IpNet>()).map_err(|_| {
        format!("{word:?} is not `{CLUSTER}`, an IP address or a subnet such as 192.0.2.0/24")
    })?;
    if subnet != subnet.trunc() {
        let start = subnet.trunc();
        return Err(format!("{subnet} has host bits set; did you mean {start}?"));
    }
    Ok(subnet)
}

impl FromStr for AllowedClients {
    type Err = String;

    fn from_str(text: &str) -> Result<AllowedClients, String> {
        let words = text.split(',').map(str::trim);
        let has_cluster = words.clone().any(|word| word == CLUSTER);
        let subnets = words.filter(|word| *word != CLUSTER).map(parse_subnet);
        let subnets = subnets.collect::<Result<Vec<IpNet>, String>>()?;
        if subnets.len() > MAX_SUBNETS {
            return Err(format!(
                "expected at most {MAX_SUBNETS} subnets; use wider ones"
            ));
        }
        Ok(AllowedClients {
            has_cluster,
            subnets,
        })
    }
}

impl Serialize for AllowedClients {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let cluster = self.has_cluster.then(|| CLUSTER.to_owned());
        let subnets = self.subnets.iter().map(IpNet::to_string);
        serializer.collect_seq(cluster.into_iter().chain(subnets))
    }
}

/// How a client asks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Protocol {
    Udp,
    Tcp,
    Http,
}

/// The clients that a server answers at the moment.
pub(crate) struct ClientFilter {
    /// `None` allows everyone.
    allowed: Option<AllowedClients>,
    /// Sorted and without overlaps.
    subnets: RwLock<Vec<IpNet>>,
    /// By [`Protocol`].
    refusals: [AtomicU64; 3],
}

impl ClientFilter {
    /// Returns a filter that knows no other host yet.
    pub(crate) fn new(allowed: Option<AllowedClients>, interfaces: &[IpNet]) -> ClientFilter {
        let filter = ClientFilter {
            allowed,
            subnets: RwLock::default(),
            refusals: Default::default(),
        };
        filter.update(interfaces, &[]);
        filter
    }

    /// Returns whether [`ClientFilter::update`] has an effect.
    pub(crate) fn follows_cluster(&self) -> bool {
        let allowed = self.allowed.as_ref();
        allowed.is_some_and(|allowed| allowed.has_cluster)
    }

    /// Replaces the subnets of this host's interfaces, and the addresses of the cluster's hosts.
    pub(crate) fn update(&self, interfaces: &[IpNet], hosts: &[IpAddr]) {
        if let Some(allowed) = &self.allowed {
            let subnets = allowed.subnets(interfaces, hosts);
            *self.subnets.write() = subnets;
        }
    }

    /// Returns whether the client is answered, and counts it if not.
    pub(crate) fn admit(&self, client: IpAddr, protocol: Protocol) -> bool {
        if self.allowed.is_none() {
            return true;
        }
        let (client, subnets) = (client.to_canonical(), self.subnets.read());
        let before = subnets.partition_point(|subnet| subnet.network() <= client);
        let nearest = subnets[..before].last();
        let is_allowed = nearest.is_some_and(|subnet| subnet.contains(&client));
        if !is_allowed {
            self.refusals[protocol as usize].fetch_add(1, Relaxed);
        }
        is_allowed
    }

    /// Returns the counters, which display in Prometheus' text format.
    pub(crate) fn metrics(&self) -> impl fmt::Display {
        const NAME: &str = "tepui_dns_refused_total";
        fmt::from_fn(|out| {
            let help = "UDP queries and TCP connections from clients outside --allow_clients.";
            writeln!(out, "# HELP {NAME} {help}\n# TYPE {NAME} counter")?;
            for (protocol, count) in ["udp", "tcp", "http"].iter().zip(&self.refusals) {
                let count = count.load(Relaxed);
                writeln!(out, "{NAME}{{protocol=\"{protocol}\"}} {count}")?;
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_is_private_ranges_own_subnets_and_those_of_its_hosts() {
        let allowed = "cluster, 192.0.2.128/25".parse().unwrap();
        let interfaces = ["203.0.113.5/28".parse().unwrap()];
        let filter = ClientFilter::new(Some(allowed), &interfaces);
        let admits = |client: &str| filter.admit(client.parse().unwrap(), Protocol::Udp);
        assert!(!admits("198.51.100.7"));
        let hosts = ["203.0.113.6", "198.51.100.7", "2001:db8:0:1::7"];
        filter.update(&interfaces, &hosts.map(|host| host.parse().unwrap()));
        for (client, expected) in [
            ("127.0.0.9", true),
            ("::1", true),
            ("::ffff:172.31.0.1", true),
            ("fd00::1", true),
            ("192.0.2.128", true),
            ("203.0.113.0", true),
            ("198.51.100.255", true),
            ("2001:db8:0:1::99", true),
            ("0.0.0.1", false),
            ("172.32.0.1", false),
            ("::ffff:192.0.2.127", false),
            ("203.0.113.16", false),
            ("198.51.101.0", false),
            ("2001:db8:0:2::7", false),
        ] {
            assert_eq!(admits(client), expected, "{client}");
        }
        let metrics = filter.metrics().to_string();
        assert!(metrics.contains("{protocol=\"udp\"} 7\n"), "{metrics}");
    }

    #[test]
    fn private_and_shared_ranges_are_not_public() {
        for address in ["10.0.0.1", "172.31.0.1", "100.100.0.1", "fd00::1"] {
            assert!(!is_public_address(address.parse().unwrap()), "{address}");
        }
        for address in ["203.0.113.5", "172.32.0.1", "100.128.0.1", "2001:db8::5"] {
            assert!(is_public_address(address.parse().unwrap()), "{address}");
        }
    }

    #[test]
    fn an_invalid_list_names_its_word() {
        for (text, expected) in [
            ("", "\"\" is not `cluster`"),
            ("cluster,all", "\"all\" is not `cluster`"),
            ("10.0.0.1/8", "did you mean 10.0.0.0/8"),
            (&["10.0.0.1"; 1025].join(","), "at most 1024"),
        ] {
            let error = text.parse::<AllowedClients>().unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
