//! Finds a firewall that is in the way of a host's components, and the commands that open it.
//!
//! It looks only for rules by port, so it cannot tell that a rule admits the other hosts by their
//! addresses. That is why the result is a warning.

use super::{config, files, units};
use crate::commands::network::USUAL_PORT;
use serde_json::Value;
use std::{collections::BTreeSet, ops::RangeInclusive};
use tepui_service::auth::hosts::{Host, Role};

/// The agents' default for tasks, and the service scheduler's for the balancers.
const TASK_PORTS: Ports = 31000..=32000;
const SERVICE_PORTS: Ports = 10000..=20000;
const DNS_PORT: u16 = 53;
/// The interfaces of virtual networks, and the tasks' bridge. `+` stands for any ending.
const INTERFACES: [&str; 2] = ["tpnet+", "tpbridge"];
const VRRP: &str = "112";
const VRRP_GROUP: &str = "224.0.0.18";

type Ports = RangeInclusive<u16>;

/// What must pass.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Needs {
    tcp: Vec<Ports>,
    udp: Vec<Ports>,
    /// The interfaces whose packets are forwarded.
    forwarded: Vec<&'static str>,
    vrrp: bool,
}

impl Needs {
    fn of(host: &Host) -> Needs {
        let mut needs = Needs::default();
        for unit in units::of(host) {
            needs
                .tcp
                .extend(unit.ports.iter().map(|port| *port..=*port));
            match unit.role {
                Role::Dns => needs.udp.push(DNS_PORT..=DNS_PORT),
                Role::Agent => {
                    // Tasks on other networks than the host's ask its relay.
                    if !host.is_master() {
                        needs.tcp.push(DNS_PORT..=DNS_PORT);
                        needs.udp.push(DNS_PORT..=DNS_PORT);
                    }
                    needs.tcp.push(TASK_PORTS);
                    needs.udp.push(USUAL_PORT..=USUAL_PORT);
                    needs.forwarded.extend(INTERFACES);
                }
                Role::Lb => {
                    needs.tcp.push(SERVICE_PORTS);
                    needs.vrrp = matches!(config::read(unit, "vip"), Ok(Some(_)));
                }
                _ => {}
            }
        }
        needs
    }

    /// Removes what a rule allows. All four firewalls write a rule as its protocol and port numbers.
    fn allow(&mut self, rule: &str) {
        let words: Vec<&str> = rule.split([' ', ',', '/', '{', '}']).collect();
        let open: Vec<Ports> = words.iter().filter_map(|word| parse_ports(word)).collect();
        let is_open = |ports: &Ports| {
            let covers =
                |range: &Ports| range.contains(ports.start()) && range.contains(ports.end());
            open.iter().any(covers)
        };
        for (protocol, needed) in [("tcp", &mut self.tcp), ("udp", &mut self.udp)] {
            if words.contains(&protocol) {
                needed.retain(|ports| !is_open(ports));
            }
        }
        self.forwarded
            .retain(|name| !rule.contains(name.trim_end_matches('+')));
        self.vrrp &= !["vrrp", VRRP, VRRP_GROUP]
            .iter()
            .any(|name| words.contains(name));
    }

    /// Returns each protocol that has ports, with those as text. `dash` separates a range's ends.
    fn ports(&self, dash: char) -> Vec<(&'static str, Vec<String>)> {
        let format = |ports: &Ports| match (ports.start(), ports.end()) {
            (start, end) if start == end => start.to_string(),
            (start, end) => format!("{start}{dash}{end}"),
        };
        let all = [("tcp", &self.tcp), ("udp", &self.udp)].into_iter();
        all.filter(|(_, ports)| !ports.is_empty())
            .map(|(protocol, ports)| (protocol, ports.iter().map(format).collect()))
            .collect()
    }
}

fn parse_ports(word: &str) -> Option<Ports> {
    let (start, end) = word.split_once(['-', ':']).unwrap_or((word, word));
    Some(start.parse().ok()?..=end.parse().ok()?)
}

/// Takes the output of `firewall-cmd --list-all` for the host's zone, and the trusted interfaces.
fn firewalld(zone: &str, trusted_interfaces: &str, mut needs: Needs) -> Vec<String> {
    let name = zone.split_whitespace().next().unwrap_or_default();
    needs.allow(trusted_interfaces);
    for line in zone.lines().map(str::trim) {
        if line == "target: ACCEPT" {
            return Vec::new();
        } else if line.starts_with("ports:") || line.starts_with("protocols:") {
            line.split(' ').for_each(|rule| needs.allow(rule));
        }
    }
    let mut options = Vec::new();
    for (protocol, ports) in needs.ports('-') {
        options.extend(
            ports
                .iter()
                .map(|port| format!("--add-port={port}/{protocol}")),
        );
    }
    let permanent =
        |zone: &str, options: &str| format!("firewall-cmd --permanent --zone={zone} {options}");
    let mut commands = Vec::new();
    if !options.is_empty() {
        commands.push(permanent(name, &options.join(" ")));
    }
    if needs.vrrp {
        commands.push(permanent(name, "--add-protocol=vrrp"));
    }
    for name in needs.forwarded {
        commands.push(permanent("trusted", &format!("--add-interface={name}")));
    }
    if !commands.is_empty() {
        commands.push("firewall-cmd --reload".to_owned());
    }
    commands
}

/// Takes the output of `ufw status verbose`.
fn ufw(status: &str, mut needs: Needs) -> Vec<String> {
    if status.contains("allow (incoming)") {
        (needs.tcp, needs.udp, needs.vrrp) = (Vec::new(), Vec::new(), false);
    }
    if status.contains("allow (routed)") {
        needs.forwarded.clear();
    }
    let rules = status.lines().filter(|line| line.contains("ALLOW"));
    rules.for_each(|rule| needs.allow(rule));
    let mut commands = Vec::new();
    for (protocol, ports) in needs.ports(':') {
        commands.extend(in_groups(&ports).map(|ports| format!("ufw allow {ports}/{protocol}")));
    }
    if needs.vrrp {
        commands.push(format!("ufw allow to {VRRP_GROUP}"));
    }
    for name in needs.forwarded {
        commands.extend(["in", "out"].map(|way| format!("ufw route allow {way} on {name}")));
    }
    commands
}

/// Joins ports into lists that `multiport` takes: at most 15 numbers, of which a range is two.
fn in_groups(ports: &[String]) -> impl Iterator<Item = String> {
    ports.chunks(7).map(|group| group.join(","))
}

/// Takes the output of `iptables -S`, or of `ip6tables -S`.
fn iptables(program: &str, rules: &str, mut needs: Needs) -> Vec<String> {
    let has = |start: &str| rules.lines().any(|line| line.starts_with(start));
    let ends_closed =
        |chain| has(&format!("-A {chain} -j REJECT")) || has(&format!("-A {chain} -j DROP"));
    if !has("-P INPUT DROP") && !ends_closed("INPUT") {
        (needs.tcp, needs.udp, needs.vrrp) = (Vec::new(), Vec::new(), false);
    }
    // The agent's own rules override a policy, such as Docker's, but follow the operator's rules.
    if !ends_closed("FORWARD") {
        needs.forwarded.clear();
    }
    let accepting = rules.lines().filter(|line| line.ends_with("-j ACCEPT"));
    let accepting = accepting.filter(|line| !line.starts_with("-A TEPUI-"));
    accepting.for_each(|rule| needs.allow(rule));
    let mut matches = Vec::new();
    for (protocol, ports) in needs.ports(':') {
        let rule = |ports| format!("INPUT -p {protocol} -m multiport --dports {ports}");
        matches.extend(in_groups(&ports).map(rule));
    }
    if needs.vrrp {
        matches.push(format!("INPUT -p {VRRP}"));
    }
    for name in needs.forwarded {
        matches.extend(["-i", "-o"].map(|way| format!("FORWARD {way} {name}")));
    }
    let command = |rule: &String| format!("{program} -I {rule} -j ACCEPT");
    matches.iter().map(command).collect()
}

/// Takes the output of `nft list ruleset`. Every chain on a hook must accept a packet.
fn nftables(ruleset: &str, needs: &Needs) -> Vec<String> {
    let (mut commands, mut table) = (Vec::new(), "");
    let mut lines = ruleset.lines().map(str::trim);
    while let Some(line) = lines.next() {
        let header = |keyword: &str| line.strip_prefix(keyword)?.strip_suffix(" {");
        table = header("table ").unwrap_or(table);
        // The chains with upper-case names are those of iptables.
        let Some(chain) = header("chain ").filter(|name| !["INPUT", "FORWARD"].contains(name))
        else {
            continue;
        };
        let rules: Vec<&str> = lines.by_ref().take_while(|line| *line != "}").collect();
        let (hook, last) = (rules.first().unwrap_or(&""), rules.last().unwrap_or(&""));
        if !(hook.contains("policy drop") || *last == "drop" || last.starts_with("reject")) {
            continue;
        }
        let mut needs = needs.clone();
        let accepting = rules.iter().filter(|rule| rule.contains(" accept"));
        accepting.for_each(|rule| needs.allow(rule));
        let mut matches = Vec::new();
        if hook.contains("hook input") {
            for (protocol, ports) in needs.ports('-') {
                matches.push(format!("{protocol} dport {{ {} }}", ports.join(", ")));
            }
            matches.extend(needs.vrrp.then(|| format!("meta l4proto {VRRP}")));
        } else if hook.contains("hook forward") {
            for name in needs.forwarded.iter().map(|name| name.replace('+', "*")) {
                matches.extend(["iifname", "oifname"].map(|way| format!("{way} \"{name}\"")));
            }
        }
        let command = |rule: &String| format!("nft 'insert rule {table} {chain} {rule} accept'");
        commands.extend(matches.iter().map(command));
    }
    commands
}

/// Returns the output of a firewall's tool, in English, or `None` if it is missing or not in use.
fn ask(command: &[&str]) -> Option<String> {
    files::run("env", &[&["LC_ALL=C"], command].concat()).ok()
}

/// Returns the output of `firewall-cmd --list-all` for the zone of the host's address.
fn firewalld_zone(host: &Host) -> Option<String> {
    ask(&["firewall-cmd", "--state"])?;
    let own_zone = || {
        let shown = ask(&[
            "ip",
            "-o",
            "address",
            "show",
            "to",
            &host.address.to_string(),
        ])?;
        let interface = shown.split_whitespace().nth(1)?;
        let zone = ask(&["firewall-cmd", "--get-zone-of-interface", interface])?;
        ask(&["firewall-cmd", "--zone", &zone, "--list-all"])
    };
    own_zone().or_else(|| ask(&["firewall-cmd", "--list-all"]))
}

/// Returns the name of the host's firewall, and the commands that it still needs.
fn inspect(host: &Host, needs: Needs) -> (&'static str, Vec<String>) {
    // These two write the rules of the others.
    if let Some(zone) = firewalld_zone(host) {
        let trusted = ask(&["firewall-cmd", "--zone=trusted", "--list-interfaces"]);
        return (
            "firewalld",
            firewalld(&zone, &trusted.unwrap_or_default(), needs),
        );
    }
    let status = ask(&["ufw", "status", "verbose"]);
    if let Some(status) = status.filter(|status| status.starts_with("Status: active")) {
        return ("ufw", ufw(&status, needs));
    }
    let mut commands = nftables(
        &ask(&["nft", "list", "ruleset"]).unwrap_or_default(),
        &needs,
    );
    let name = if commands.is_empty() {
        "iptables"
    } else {
        "nftables"
    };
    let program = if host.address.is_ipv4() {
        "iptables"
    } else {
        "ip6tables"
    };
    commands.extend(iptables(
        program,
        &ask(&[program, "-S"]).unwrap_or_default(),
        needs,
    ));
    (name, commands)
}

/// Reads the networks' own UDP ports from an agent's copy of their table.
fn parse_own_ports(copy: &str) -> BTreeSet<u16> {
    let table: Value = serde_json::from_str(copy).unwrap_or_default();
    let networks = table["networks"].as_object().into_iter().flatten();
    let ports = networks.filter_map(|(_, network)| network["port"].as_u64()?.try_into().ok());
    ports.collect()
}

/// Prints a warning if a firewall on this host is in the way. It changes no rule.
pub(super) fn warn(host: &Host) {
    warn_about(host, Needs::of(host));
}

/// Does the same for the networks' own ports, which a host learns once its agent has registered.
pub(super) fn warn_about_networks(host: &Host) {
    let copy = files::read(&format!("{}/networks.json", files::AGENT_STATE));
    let ports = parse_own_ports(&copy.ok().flatten().unwrap_or_default());
    if !ports.is_empty() {
        let udp = ports.into_iter().map(|port| port..=port).collect();
        warn_about(
            host,
            Needs {
                udp,
                ..Needs::default()
            },
        );
    }
}

fn warn_about(host: &Host, needs: Needs) {
    let (name, commands) = inspect(host, needs);
    if commands.is_empty() {
        return;
    }
    let keep = match name {
        "iptables" | "nftables" => ", and add the rules to its saved configuration",
        _ => "",
    };
    eprintln!(
        "tepui: warning: this host's firewall ({name}) blocks the cluster. Unless it admits the other \
         hosts and your clients by their addresses, open it{keep}:\n  {}",
        commands.join("\n  ")
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agent() -> Needs {
        Needs {
            tcp: vec![5051..=5051, TASK_PORTS],
            udp: vec![USUAL_PORT..=USUAL_PORT],
            forwarded: vec!["tpnet+"],
            vrrp: false,
        }
    }

    #[test]
    fn the_networks_own_ports_come_from_the_agents_copy() {
        let copy = r#"{"networks":{"a":{"id":1},"b":{"id":2,"port":8472}}}"#;
        assert_eq!(parse_own_ports(copy), [8472].into());
        assert!(parse_own_ports("").is_empty());
    }

    #[test]
    fn firewalld_gets_only_what_it_lacks() {
        let zone = |ports: &str| format!("public (active)\n  target: default\n  ports: {ports}\n");
        let expected = [
            "firewall-cmd --permanent --zone=public --add-port=31000-32000/tcp --add-port=4789/udp",
            "firewall-cmd --permanent --zone=trusted --add-interface=tpnet+",
            "firewall-cmd --reload",
        ];
        assert_eq!(
            firewalld(&zone("5051/tcp 4789/tcp 53/udp"), "", agent()),
            expected
        );
        let open = zone("5000-6000/tcp 31000-32000/tcp 4789/udp");
        assert!(firewalld(&open, "tpnet+", agent()).is_empty());
        assert!(firewalld("trusted\n  target: ACCEPT\n", "", agent()).is_empty());
    }

    #[test]
    fn ufw_gets_only_what_it_lacks() {
        let status = "Status: active\nDefault: deny (incoming), allow (outgoing), deny (routed)\n\
                      22/tcp  ALLOW IN  Anywhere\n4789/udp  ALLOW IN  10.0.0.0/24\n5051/tcp  DENY IN  Anywhere";
        let expected = [
            "ufw allow 5051,31000:32000/tcp",
            "ufw route allow in on tpnet+",
            "ufw route allow out on tpnet+",
        ];
        assert_eq!(ufw(status, agent()), expected);
    }

    #[test]
    fn dockers_policy_is_not_in_the_way_but_a_final_rejection_is() {
        assert!(iptables("iptables", "-P INPUT ACCEPT\n-P FORWARD DROP", agent()).is_empty());
        let rules = "-P INPUT ACCEPT\n-A INPUT -p tcp -m multiport --dports 5051,30000:33000 -j ACCEPT\n\
                     -A INPUT -j REJECT --reject-with icmp-host-prohibited";
        let expected = ["iptables -I INPUT -p udp -m multiport --dports 4789 -j ACCEPT"];
        assert_eq!(iptables("iptables", rules, agent()), expected);
    }

    #[test]
    fn each_closed_chain_of_nftables_gets_its_own_rules() {
        let ruleset = "table inet filter {
            chain input {
                type filter hook input priority filter; policy drop;
                tcp dport { 22, 5051 } accept
            }
            chain forward {
                type filter hook forward priority filter; policy accept;
            }
        }";
        let expected = [
            "nft 'insert rule inet filter input tcp dport { 31000-32000 } accept'",
            "nft 'insert rule inet filter input udp dport { 4789 } accept'",
        ];
        assert_eq!(nftables(ruleset, &agent()), expected);
    }
}
