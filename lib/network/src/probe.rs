//! Finds out whether a host's firewall lets a network's packets through.
//!
//! - **The tunnel.** A host sends a datagram to the gateways of its neighbors in the order of
//!   addresses, which do the same, and which answer that the port is closed. A host at which nothing
//!   arrives is the one with the closed firewall, unless its neighbors are down.
//! - **Forwarding.** A host sends itself a VXLAN packet as from a peer to a task. A rule drops it
//!   after it has passed all filters.
//!
//! The counters of two rules show what has arrived, so no firewall has to admit the inner packets.

use crate::{
    Table,
    host::{Host, Membership, first_address, mac_octets},
};
use core::{
    net::{Ipv4Addr, SocketAddrV4},
    time::Duration,
};

/// The chain in the table `mangle` with the counting rules.
pub(crate) const CHAIN: &str = "TEPUI-PROBE";
/// The port of the discard service.
const PORT: u16 = 9;
const NEIGHBORS_PER_SIDE: usize = 2;
/// The rounds in quick succession after a start or a change of neighbors, who may join a moment later.
const FIRST_ROUNDS: u32 = 5;
/// Longer than the masters need by default to notice that a neighbor has lost power.
const MAX_SILENCE: Duration = Duration::from_secs(120);
/// Another agent of the host may reset a counter once.
const MAX_FAILED_FORWARDS: u32 = 1;

/// What a host sends in each round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    member: Membership,
    /// The address and gateway of each. There is at least one.
    neighbors: Vec<(Ipv4Addr, Ipv4Addr)>,
    own_port: SocketAddrV4,
}

/// The packets that the rules have counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts {
    received: u64,
    forwarded: u64,
}

/// What a host has found. The default is that of a host without peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Finding {
    /// It has seen no success yet, but the first rounds are not over.
    pub is_unfinished: bool,
    /// Its neighbors, if nothing arrives through the tunnel.
    pub silent_peers: Vec<Ipv4Addr>,
    /// It does not forward from the tunnel to its tasks.
    pub is_forwarding_blocked: bool,
}

/// The results of the rounds so far.
#[derive(Debug, Default)]
pub struct History {
    plan: Option<Plan>,
    rounds: u32,
    received: u64,
    last_heard: Option<Duration>,
    failed_forwards: u32,
}

impl Membership {
    /// An automatic network shares its port with a probed one, and every packet would pass its rules.
    pub fn is_probed(&self) -> bool {
        !self.network.is_automatic
    }
}

/// Returns the counting rules of a network.
pub(crate) fn counting_rules(member: &Membership) -> [String; 2] {
    let (tunnel, bridge) = (member.tunnel(), member.bridge());
    [
        format!("-i {tunnel} -d {} -j RETURN", first_address(member.subnet)),
        format!("-o {bridge} -p udp --sport {PORT} --dport {PORT} -j DROP"),
    ]
}

/// Returns the rule that lets a host which drops input by default answer a probe.
pub(crate) fn answering_rule(member: &Membership) -> String {
    let (tunnel, gateway) = (member.tunnel(), first_address(member.subnet));
    format!("-i {tunnel} -d {gateway} -p udp --dport {PORT} -j ACCEPT")
}

/// Returns an IPv4 packet with an empty datagram.
fn datagram(from: Ipv4Addr, to: Ipv4Addr) -> Vec<u8> {
    // 28 bytes, not fragmented, 64 hops, UDP.
    let start = [0x45, 0, 0, 28, 0, 0, 0, 0, 64, 17, 0, 0];
    let mut packet = [&start[..], &from.octets(), &to.octets()].concat();
    let words = packet
        .chunks(2)
        .map(|pair| u32::from(pair[0]) << 8 | u32::from(pair[1]));
    let fold = |sum: u32| (sum & 0xffff) + (sum >> 16);
    let checksum = !(fold(fold(words.sum())) as u16);
    packet[10..12].copy_from_slice(&checksum.to_be_bytes());
    packet.extend([PORT, PORT, 8, 0].into_iter().flat_map(u16::to_be_bytes));
    packet
}

impl Plan {
    /// Returns the plan of a host, unless it is alone on the network.
    pub fn new(member: Membership, table: &Table, host: &Host) -> Option<Plan> {
        let mut peers: Vec<(Ipv4Addr, Ipv4Addr)> = (member.peers(table, host))
            .map(|(subnet, address)| (address, first_address(subnet)))
            .collect();
        let position = peers.partition_point(|(address, _)| *address < member.address);
        peers.rotate_left(position);
        if peers.len() > 2 * NEIGHBORS_PER_SIDE {
            peers.drain(NEIGHBORS_PER_SIDE..peers.len() - NEIGHBORS_PER_SIDE);
        }
        // Behind NAT, the address is not the host's own.
        let own = host
            .link_with(member.address)
            .map_or(Ipv4Addr::LOCALHOST, |_| member.address);
        (!peers.is_empty()).then(|| Plan {
            member,
            neighbors: peers,
            own_port: SocketAddrV4::new(own, member.network.tunnel_port()),
        })
    }

    /// Returns the link that has to forward, even while the host has no task and forwards nothing else.
    pub fn tunnel(&self) -> String {
        self.member.tunnel()
    }

    /// Returns the UDP datagrams of a round.
    pub fn datagrams(&self) -> Vec<(SocketAddrV4, Vec<u8>)> {
        let (peer, peer_gateway) = self.neighbors[0];
        let task = Ipv4Addr::from_bits(first_address(self.member.subnet).to_bits() + 1);
        let wrapped = [
            &[0x08, 0, 0, 0][..],
            &(self.member.vni() << 8).to_be_bytes(),
            &mac_octets(self.member.address),
            &mac_octets(peer),
            &[0x08, 0],
            &datagram(peer_gateway, task),
        ];
        let gateways = self.neighbors.iter();
        let greetings =
            gateways.map(|(_, gateway)| (SocketAddrV4::new(*gateway, PORT), Vec::new()));
        greetings
            .chain([(self.own_port, wrapped.concat())])
            .collect()
    }

    /// Reads the output of `iptables-save -c`, which may omit the table.
    pub fn read_counts(&self, saved: &str) -> Option<Counts> {
        let count = |link: String| {
            let mut rules = saved.lines().filter(|rule| rule.contains(CHAIN));
            let rule = rules.find(|rule| rule.contains(&link))?;
            rule.strip_prefix('[')?.split(':').next()?.parse().ok()
        };
        Some(Counts {
            received: count(self.member.tunnel())?,
            forwarded: count(self.member.bridge())?,
        })
    }
}

impl History {
    /// Adds a round, with the counts around it. `now` is the time since any fixed moment.
    pub fn record(&mut self, plan: &Plan, [before, after]: [Counts; 2], now: Duration) -> Finding {
        if self.plan.as_ref() != Some(plan) {
            (self.plan, self.rounds) = (Some(plan.clone()), 0);
        }
        self.rounds = self.rounds.saturating_add(1);
        // Writing the rules resets their counters.
        if after.received > before.received || ![0, self.received].contains(&before.received) {
            self.last_heard = Some(now);
        }
        self.received = after.received;
        self.failed_forwards = if after.forwarded > before.forwarded {
            0
        } else {
            self.failed_forwards.saturating_add(1)
        };
        let is_silent = self
            .last_heard
            .is_none_or(|heard| now.saturating_sub(heard) > MAX_SILENCE);
        let silent = plan.neighbors.iter().filter(|_| is_silent);
        Finding {
            is_unfinished: self.is_starting() && (is_silent || self.failed_forwards > 0),
            silent_peers: silent.map(|(address, _)| *address).collect(),
            is_forwarding_blocked: self.failed_forwards > MAX_FAILED_FORWARDS,
        }
    }

    /// Returns whether the next round is one of the first, and should follow soon.
    pub fn is_starting(&self) -> bool {
        (1..FIRST_ROUNDS).contains(&self.rounds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn plan(hosts: u8, own: u8) -> Option<Plan> {
        let network = json!({"id": 1, "subnet": "10.64.0.0/16", "host_prefix": 24});
        let mut table: Table = serde_json::from_value(json!({"networks": {"a": network}})).unwrap();
        let address = |number| Ipv4Addr::new(192, 0, 2, number);
        table.set_hosts(&(1..=hosts).map(address).collect());
        let host = Host::default();
        let member = Membership::new(&table, table.networks["a"], &host, address(own));
        Plan::new(member.unwrap(), &table, &host)
    }

    #[test]
    fn a_host_probes_its_neighbors_in_a_ring() {
        assert_eq!(plan(1, 1), None);
        let neighbors = plan(9, 2).unwrap().neighbors.into_iter();
        let numbers: Vec<u8> = neighbors.map(|(address, _)| address.octets()[3]).collect();
        assert_eq!(numbers, [3, 4, 9, 1]);
    }

    #[test]
    fn only_a_long_silence_and_a_repeated_loss_count() {
        let (plan, mut history) = (plan(2, 1).unwrap(), History::default());
        let mut round = |received, forwarded, seconds| {
            let counts = [0, forwarded].map(|forwarded| Counts {
                received,
                forwarded,
            });
            history.record(&plan, counts, Duration::from_secs(seconds))
        };
        assert!(round(0, 1, 0).is_unfinished);
        for second in 1..5 {
            assert_eq!(round(3, 1, second), Finding::default());
        }
        assert_eq!(round(0, 0, 100), Finding::default());
        let late = round(0, 0, 130);
        assert!(late.is_forwarding_blocked && !late.is_unfinished);
        assert_eq!(late.silent_peers, [Ipv4Addr::new(192, 0, 2, 2)]);
        assert_eq!(round(1, 1, 140), Finding::default());
    }
}
