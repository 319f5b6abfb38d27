//! Reads the kernel's flows to services' addresses: which to forget, and which to wait for.

use crate::addresses::Addresses;
use core::net::Ipv4Addr;
use std::collections::BTreeSet;

/// The arguments of `conntrack` that list those flows.
pub const QUERY: [&str; 5] = [
    "--dump",
    "--orig-dst",
    "240.0.0.0",
    "--mask-dst",
    "240.0.0.0",
];

/// The flows from a service's address to an instance that is not ready. Once the kernel forgets them,
/// their next packets go to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StaleFlows {
    /// Of TCP, only attempts to connect are stale.
    is_tcp: bool,
    address: Ipv4Addr,
    instance: Ipv4Addr,
}

impl StaleFlows {
    /// Returns the arguments of `conntrack` that delete them.
    pub fn deletion(&self) -> String {
        let protocol = if self.is_tcp {
            "tcp --state SYN_SENT"
        } else {
            "udp"
        };
        format!(
            "--delete --proto {protocol} --orig-dst {} --reply-src {}",
            self.address, self.instance
        )
    }
}

/// What follows from the flows.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Flows {
    /// The flows to forget.
    pub stale: BTreeSet<StaleFlows>,
    /// Whether a draining instance has an open connection.
    pub is_draining: bool,
}

impl Flows {
    /// Reads the response to [`QUERY`]. A line names the original direction first.
    pub fn parse(listing: &str, addresses: &Addresses) -> Flows {
        let mut flows = Flows::default();
        for line in listing.lines() {
            let field = |key, index| {
                let mut values = line.split(' ').filter_map(|word| word.strip_prefix(key));
                values.nth(index)?.parse::<Ipv4Addr>().ok()
            };
            let (Some(address), Some(instance)) = (field("dst=", 0), field("src=", 1)) else {
                continue;
            };
            let Some(entry) = addresses.entries.get(&address) else {
                continue;
            };
            let is_tcp = line.starts_with("tcp ");
            if entry.ready.contains(&instance.to_bits()) {
                continue;
            } else if line.starts_with("udp ") || is_tcp && line.contains(" SYN_SENT ") {
                flows.stale.insert(StaleFlows {
                    is_tcp,
                    address,
                    instance,
                });
            } else if line.contains(" ESTABLISHED ") || line.contains(" SYN_RECV ") {
                flows.is_draining |= entry.draining.contains(&instance.to_bits());
            }
        }
        flows
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_protocol::link::ServiceAddress;

    #[test]
    fn open_connections_are_awaited_and_other_flows_move() {
        let address = Ipv4Addr::new(240, 0, 0, 1);
        let instance = |last| Ipv4Addr::new(10, 0, 0, last).to_bits();
        let entry = ServiceAddress {
            ready: vec![instance(1)],
            draining: vec![instance(2)],
            ..ServiceAddress::default()
        };
        let addresses = Addresses {
            version: None,
            entries: [(address, entry)].into(),
        };
        let parse = |start: &str, last: u8| {
            let line = format!(
                "{start} src=10.0.0.9 dst={address} sport=1 dport=2 src=10.0.0.{last} dst=10.0.0.9"
            );
            let flows = Flows::parse(&line, &addresses);
            (flows.stale.len(), flows.is_draining)
        };
        assert_eq!(parse("udp      17 29", 1), (0, false));
        assert_eq!(parse("udp      17 29", 2), (1, false));
        assert_eq!(parse("tcp      6 99 SYN_SENT", 3), (1, false));
        assert_eq!(parse("tcp      6 99 ESTABLISHED", 2), (0, true));
        assert_eq!(parse("tcp      6 99 ESTABLISHED", 3), (0, false));
        assert_eq!(parse("tcp      6 99 TIME_WAIT", 2), (0, false));
    }
}
