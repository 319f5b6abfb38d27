//! The `iptables` rules that keep networks apart and let their tasks out.
//!
//! Rules that drop are in the table `mangle`, where Docker's cannot overtake them. Rules that accept
//! come last in `filter`, so they override Docker's policy and none of the operator's rules.

use crate::{
    PORT,
    host::{Host, LINK_PREFIX, Membership},
};

/// Each table, with its own chain and the built-in chains that jump there.
const CHAINS: [(&str, &str, &[&str]); 3] = [
    ("mangle", "TEPUI-ISOLATE", &["INPUT", "FORWARD"]),
    ("filter", "TEPUI-FORWARD", &["FORWARD"]),
    ("nat", "TEPUI-MASQUERADE", &["POSTROUTING"]),
];
/// The length of `br-` and the short ID of a Docker network.
const DOCKER_BRIDGE_BYTES: usize = 15;

/// The rules of the three chains. A host without networks has none.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Rules([Vec<String>; 3]);

/// Returns the rules in the output of `iptables-save` that are in these chains or jump to them.
pub fn installed(saved: &str) -> Vec<String> {
    let is_own =
        |line: &&str| line.starts_with("-A") && CHAINS.iter().any(|it| line.contains(it.1));
    saved.lines().filter(is_own).map(str::to_owned).collect()
}

fn isolation(memberships: &[Membership]) -> Vec<String> {
    // A task could otherwise send packets that are wrapped for another network.
    let mut rules = vec![
        format!("-i {LINK_PREFIX}+ -p udp --dport {PORT} -j DROP"),
        format!("-i docker0 -p udp --dport {PORT} -j DROP"),
        "-m conntrack --ctstate RELATED,ESTABLISHED -j RETURN".to_owned(),
    ];
    for it in memberships {
        rules.extend([
            format!("-i {} ! -s {} -j DROP", it.bridge(), it.subnet),
            format!("-i {} ! -s {} -j DROP", it.tunnel(), it.network.subnet),
            format!("-i {0}+ -o {0}+ -j RETURN", it.link_prefix()),
        ]);
    }
    // A mapped port is open to everyone.
    rules.push(format!(
        "-o {LINK_PREFIX}+ -m conntrack ! --ctstate DNAT -j DROP"
    ));
    rules
}

fn forwarding(host: &Host) -> Vec<String> {
    let mut rules = vec![format!("-o {LINK_PREFIX}+ -j ACCEPT")];
    // Docker relies on the policy to close its bridges. Others may only have a similar name.
    let similar = host.links.keys().filter(|it| {
        let is_plain = it
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "-._".contains(it));
        it.starts_with("br-") && it.len() != DOCKER_BRIDGE_BYTES && is_plain
    });
    rules.extend(similar.map(|it| format!("-i {LINK_PREFIX}+ -o {it} -j ACCEPT")));
    rules.extend(["docker0", "br-+"].map(|it| format!("-o {it} -j RETURN")));
    rules.push(format!("-i {LINK_PREFIX}+ -j ACCEPT"));
    rules
}

impl Rules {
    /// Returns the rules of a host that is on these networks.
    pub fn new(memberships: &[Membership], host: &Host) -> Rules {
        if memberships.is_empty() {
            return Rules::default();
        }
        let masquerade =
            |it: &Membership| format!("-s {} ! -d {} -j MASQUERADE", it.subnet, it.network.subnet);
        let outbound = memberships.iter().map(masquerade).collect();
        Rules([isolation(memberships), forwarding(host), outbound])
    }

    /// Returns the input of `iptables-restore --noflush` that replaces what is [`installed`].
    pub fn script(&self, installed: &[String]) -> String {
        let mut script = String::new();
        for ((table, chain, parents), rules) in CHAINS.into_iter().zip(&self.0) {
            script += &format!("*{table}\n:{chain} - [0:0]\n");
            script.extend(rules.iter().map(|it| format!("-A {chain} {it}\n")));
            for parent in parents {
                let jump = format!("{parent} -j {chain}");
                match (installed.contains(&format!("-A {jump}")), rules.is_empty()) {
                    (true, true) => script += &format!("-D {jump}\n"),
                    (false, false) if table == "mangle" => script += &format!("-I {jump}\n"),
                    (false, false) => script += &format!("-A {jump}\n"),
                    _ => {}
                }
            }
            if rules.is_empty() {
                script += &format!("-X {chain}\n");
            }
            script += "COMMIT\n";
        }
        script
    }
}
