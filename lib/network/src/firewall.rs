//! The `iptables` rules that keep networks apart, let their tasks out, and keep others from using
//! the host as a router.
//!
//! Rules that isolate are in the table `mangle`, where Docker's cannot overtake them. Those in
//! `filter` come last, so they override a chain's policy and none of the operator's rules.

use crate::{
    PORT, Table,
    bridge::{self, Bridge},
    dns,
    host::{Host, LINK_PREFIX, Membership},
    probe,
};
use ipnet::Ipv4Net;
use std::collections::BTreeSet;

/// The length of `br-` and the short ID of a Docker network.
const DOCKER_BRIDGE_BYTES: usize = 15;
/// The chain that closes the VXLAN port. Its subchains have a number after this name.
const PEERS: &str = "TEPUI-PEERS";
/// The most ranges of hosts in one chain. A packet passes at most twice as many rules at 4,096 hosts.
const PEERS_PER_CHAIN: usize = 64;
/// The most that the match `multiport` takes.
const MAX_MATCHED_PORTS: usize = 15;
const PASS_REPLIES: &str = "-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN";

#[derive(Clone, Debug, PartialEq, Eq)]
struct Chain {
    table: &'static str,
    name: String,
    /// The built-in chains that jump here.
    parents: &'static [&'static str],
    /// A chain without rules is deleted.
    rules: Vec<String>,
}

impl Chain {
    fn new(
        table: &'static str,
        name: &str,
        parents: &'static [&'static str],
        rules: Vec<String>,
    ) -> Chain {
        Chain {
            table,
            name: name.to_owned(),
            parents,
            rules,
        }
    }
}

/// The chains for one purpose, which are replaced together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules(Vec<Chain>);

/// A rule in a built-in chain that leads to one of Tepui's.
#[derive(Debug)]
pub struct Jump<'a> {
    /// The table of both chains.
    pub table: &'a str,
    /// The built-in chain.
    pub parent: &'a str,
    /// Tepui's chain.
    pub target: &'a str,
    /// Whether the target stays. Otherwise the jump must go before the target can.
    pub is_wanted: bool,
}

impl Jump<'_> {
    /// Returns the rule as `iptables-save` prints it.
    pub fn saved_form(&self) -> String {
        format!("-A {} -j {}", self.parent, self.target)
    }

    /// Returns the handles of this rule in the output of `nft --handle list chain`.
    pub fn handles_in(&self, listing: &str) -> Vec<u64> {
        let marker = format!(" jump {} # handle ", self.target);
        let handle_of = |line: &str| line.split_once(&marker)?.1.parse().ok();
        listing.lines().filter_map(handle_of).collect()
    }
}

/// Returns whether a link's name can be written into a rule.
fn is_plain(name: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
    name.chars().all(is_allowed)
}

/// The plugin `portmap` lets a bridge carry loopback addresses, which would open the host's local ports.
fn close_loopback(links: &str) -> String {
    format!("-i {links} -d 127.0.0.0/8 -j DROP")
}

/// A mapped port is open to everyone.
fn close_all_but_mapped_ports(links: &str) -> String {
    format!("-o {links} -m conntrack ! --ctstate DNAT -j DROP")
}

/// A task could otherwise send packets that are wrapped for another network.
fn close_tunnel_port(links: &str, port: u16) -> String {
    format!("-i {links} -p udp --dport {port} -j DROP")
}

fn network_isolation(memberships: &[Membership], table: &Table) -> Vec<String> {
    let links = format!("{LINK_PREFIX}+");
    let mut rules = Vec::new();
    for port in table.tunnel_ports() {
        rules.extend([&links, "docker0"].map(|links| close_tunnel_port(links, port)));
        // The bridge's own rules close the usual port.
        rules.extend((port != PORT).then(|| close_tunnel_port(bridge::LINK, port)));
    }
    rules.extend([PASS_REPLIES.to_owned(), close_loopback(&links)]);
    for member in memberships {
        rules.extend([
            format!("-i {} ! -s {} -j DROP", member.bridge(), member.subnet),
            format!(
                "-i {} ! -s {} -j DROP",
                member.tunnel(),
                member.network.subnet
            ),
            format!("-i {0}+ -o {0}+ -j RETURN", member.link_prefix()),
        ]);
    }
    rules.push(close_all_but_mapped_ports(&links));
    rules
}

fn bridge_isolation(bridge: &Bridge) -> Vec<String> {
    let link = bridge::LINK;
    vec![
        close_tunnel_port(link, PORT),
        PASS_REPLIES.to_owned(),
        close_loopback(link),
        format!("-i {link} ! -s {} -j DROP", bridge.subnet),
        format!("-i {link} -o {link} -j RETURN"),
        close_all_but_mapped_ports(link),
    ]
}

fn forwarding(links: &str, host: &Host) -> Vec<String> {
    let mut rules = vec![format!("-o {links} -j ACCEPT")];
    // Docker relies on the policy to close its bridges. Others may only have a similar name.
    let similar = host.links.keys().filter(|name| {
        name.starts_with("br-") && name.len() != DOCKER_BRIDGE_BYTES && is_plain(name)
    });
    rules.extend(similar.map(|name| format!("-i {links} -o {name} -j ACCEPT")));
    rules.extend(["docker0", "br-+"].map(|name| format!("-o {name} -j RETURN")));
    rules.push(format!("-i {links} -j ACCEPT"));
    rules
}

fn masquerade(source: Ipv4Net, network: Ipv4Net) -> String {
    format!("-s {source} ! -d {network} -j MASQUERADE")
}

/// Returns the chains that drop VXLAN packets of other senders than the table's hosts.
fn peer_chains(table: &Table) -> Vec<Chain> {
    let hosts = table.with_orphans().flat_map(|part| part.hosts.keys());
    let hosts: Vec<Ipv4Net> = hosts.copied().map(Ipv4Net::from).collect();
    let ports = table.tunnel_ports().into_iter().take(MAX_MATCHED_PORTS);
    let ports: Vec<String> = ports.map(|port| port.to_string()).collect();
    let mut ranges = Ipv4Net::aggregate(&hosts);
    ranges.sort();
    let pass_only = |ranges: &[Ipv4Net]| {
        let passes = ranges.iter().map(|range| format!("-s {range} -j RETURN"));
        passes.chain(["-j DROP".to_owned()]).collect()
    };
    let mut rules = vec![
        "! -p udp -j RETURN".to_owned(),
        match &ports[..] {
            [port] => format!("-p udp ! --dport {port} -j RETURN"),
            _ => format!(
                "-p udp -m multiport ! --dports {} -j RETURN",
                ports.join(",")
            ),
        },
    ];
    let mut chains = Vec::new();
    let mut rest = &ranges[..];
    while rest.len() > PEERS_PER_CHAIN {
        let group;
        (group, rest) = rest.split_at(PEERS_PER_CHAIN);
        let name = format!("{PEERS}-{}", chains.len());
        let (first, last) = (group[0].network(), group[PEERS_PER_CHAIN - 1].broadcast());
        // With `-g`, the subchain returns to the built-in chain.
        rules.push(format!("-m iprange --src-range {first}-{last} -g {name}"));
        chains.push(Chain::new("mangle", &name, &[], pass_only(group)));
    }
    rules.extend(pass_only(rest));
    chains.push(Chain::new("mangle", PEERS, &["INPUT"], rules));
    chains
}

impl Rules {
    /// Returns the rules of a host that is on these virtual networks.
    pub fn of_networks(memberships: &[Membership], table: &Table, host: &Host) -> Rules {
        let outbound = memberships.iter();
        let outbound = outbound.map(|member| masquerade(member.subnet, member.network.subnet));
        let isolation = network_isolation(memberships, table);
        let forwarding = forwarding(&format!("{LINK_PREFIX}+"), host);
        let probed = || memberships.iter().filter(|member| member.is_probed());
        let counting = probed().flat_map(probe::counting_rules).collect();
        let answering = probed().map(probe::answering_rule).collect();
        let mut chains = vec![
            Chain::new("mangle", "TEPUI-ISOLATE", &["INPUT", "FORWARD"], isolation),
            Chain::new("filter", "TEPUI-FORWARD", &["FORWARD"], forwarding),
            Chain::new(
                "nat",
                "TEPUI-MASQUERADE",
                &["POSTROUTING"],
                outbound.collect(),
            ),
            Chain::new("mangle", probe::CHAIN, &["INPUT", "POSTROUTING"], counting),
            Chain::new("filter", "TEPUI-ANSWER", &["INPUT"], answering),
        ];
        // Behind NAT, the other hosts' packets may come from addresses that the table lacks.
        let own = memberships.first();
        if own.is_some_and(|member| host.link_with(member.address).is_some()) {
            chains.extend(peer_chains(table));
        } else {
            chains.push(Chain::new("mangle", PEERS, &["INPUT"], Vec::new()));
        }
        match own {
            Some(_) => Rules(chains),
            None => Rules(chains).removed(),
        }
    }

    /// Returns the rules of the built-in bridge, if the host has it.
    pub fn of_bridge(bridge: Option<&Bridge>, host: &Host) -> Rules {
        let isolation = bridge.map(bridge_isolation).unwrap_or_default();
        let forwarding = bridge.map_or_else(Vec::new, |_| forwarding(bridge::LINK, host));
        let outbound = bridge.map(|bridge| masquerade(bridge.subnet, bridge.subnet));
        Rules(vec![
            Chain::new(
                "mangle",
                "TEPUI-BRIDGE-ISOLATE",
                &["INPUT", "FORWARD"],
                isolation,
            ),
            Chain::new("filter", "TEPUI-BRIDGE-FORWARD", &["FORWARD"], forwarding),
            Chain::new(
                "nat",
                "TEPUI-BRIDGE-NAT",
                &["POSTROUTING"],
                outbound.into_iter().collect(),
            ),
        ])
    }

    /// Returns the rules that drop what neither enters nor leaves by a container network.
    pub fn against_routing(host: &Host) -> Rules {
        let mut rules = Vec::new();
        for links in host.container_link_patterns(is_plain) {
            rules.extend(["-i", "-o"].map(|side| format!("{side} {links} -j RETURN")));
        }
        // With `br_netfilter`, frames within a bridge pass this chain, although nothing routes them.
        let masters: BTreeSet<&str> = host.links.values().map(|link| &*link.master).collect();
        let bridges = masters
            .into_iter()
            .filter(|name| !name.is_empty() && is_plain(name));
        rules.extend(bridges.map(|name| format!("-i {name} -o {name} -j RETURN")));
        rules.push("-j DROP".to_owned());
        Rules(vec![Chain::new(
            "filter",
            "TEPUI-NO-ROUTING",
            &["FORWARD"],
            rules,
        )])
    }

    /// Returns the rules that let tasks reach the DNS relays of a host that drops input by default.
    pub fn of_dns_relays() -> Rules {
        let (range, port) = (dns::RELAY_RANGE, dns::PORT);
        let accept = |protocol| format!("-d {range} -p {protocol} --dport {port} -j ACCEPT");
        let rules = ["udp", "tcp"].map(accept).into();
        Rules(vec![Chain::new("filter", "TEPUI-DNS", &["INPUT"], rules)])
    }

    /// Returns the rules that delete these chains.
    #[must_use]
    pub fn removed(mut self) -> Rules {
        self.0.iter_mut().for_each(|chain| chain.rules.clear());
        self
    }

    /// Returns a name that all rules for the same purpose share.
    pub fn purpose(&self) -> &str {
        &self.0[0].name
    }

    /// Returns the rules in the output of `iptables-save` that are in these chains or jump to them.
    pub fn installed(&self, saved: &str) -> Vec<String> {
        let hooked = self.0.iter().filter(|chain| !chain.parents.is_empty());
        let names: Vec<&str> = hooked.map(|chain| &*chain.name).collect();
        let is_own =
            |line: &&str| line.starts_with("-A") && names.iter().any(|name| line.contains(name));
        saved.lines().filter(is_own).map(str::to_owned).collect()
    }

    /// Returns whether the output of `iptables-save` has every jump and as many rules as each chain
    /// should. It prints rules in its own words, so they cannot be compared.
    pub fn are_complete_in(&self, saved: &str) -> bool {
        let mut shown = self.0.iter().filter(|chain| !hides(saved, chain.table));
        shown.all(|chain| {
            let prefix = format!("-A {} ", chain.name);
            let rules = saved.lines().filter(|line| line.starts_with(&prefix));
            let has_jump = |parent| saved.contains(&format!("-A {parent} -j {}\n", chain.name));
            rules.count() == chain.rules.len()
                && (chain.rules.is_empty() || chain.parents.iter().all(has_jump))
        })
    }

    /// Returns the jumps on which `saved` is silent.
    pub fn hidden_jumps(&self, saved: &str) -> Vec<Jump<'_>> {
        let chains = self.0.iter().filter(|chain| hides(saved, chain.table));
        let jumps = chains.flat_map(|chain| {
            chain.parents.iter().map(|parent| Jump {
                table: chain.table,
                parent,
                target: &chain.name,
                is_wanted: !chain.rules.is_empty(),
            })
        });
        jumps.collect()
    }

    /// Returns the input of `iptables-restore --noflush` that replaces what is [installed](Rules::installed).
    pub fn script(&self, installed: &[String]) -> String {
        let names = installed.iter().filter_map(|rule| rule.split(' ').nth(1));
        let is_obsolete =
            |name: &&str| name.starts_with(PEERS) && self.0.iter().all(|own| own.name != *name);
        let obsolete: BTreeSet<&str> = names.filter(is_obsolete).collect();
        let obsolete = obsolete.into_iter();
        let obsolete = obsolete.map(|name| Chain::new("mangle", name, &[], Vec::new()));
        let chains: Vec<Chain> = self.0.iter().cloned().chain(obsolete).collect();
        let scripts = ["mangle", "filter", "nat"].map(|table| {
            let own: Vec<&Chain> = chains.iter().filter(|chain| chain.table == table).collect();
            table_script(table, &own, installed)
        });
        scripts.concat()
    }
}

/// `iptables-save` omits a table that has a rule which only `nft` can show.
fn hides(saved: &str, table: &str) -> bool {
    saved.contains(&format!("Table `{table}' is incompatible"))
}

fn table_script(table: &str, chains: &[&Chain], installed: &[String]) -> String {
    if chains.is_empty() {
        return String::new();
    }
    let mut script = format!("*{table}\n");
    // This creates a chain, or empties it.
    script.extend(
        chains
            .iter()
            .map(|chain| format!(":{} - [0:0]\n", chain.name)),
    );
    for Chain {
        name,
        parents,
        rules,
        ..
    } in chains
    {
        script.extend(rules.iter().map(|rule| format!("-A {name} {rule}\n")));
        for parent in *parents {
            let jump = format!("{parent} -j {name}");
            match (installed.contains(&format!("-A {jump}")), rules.is_empty()) {
                (true, true) => script += &format!("-D {jump}\n"),
                (false, false) if table == "mangle" => script += &format!("-I {jump}\n"),
                (false, false) => script += &format!("-A {jump}\n"),
                _ => {}
            }
        }
        if rules.is_empty() {
            script += &format!("-X {name}\n");
        }
    }
    script + "COMMIT\n"
}
