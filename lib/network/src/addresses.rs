//! The `nftables` rules that lead a service's address to its ready instances.
//!
//! The client's host translates the first packet of a connection. A map from the client's bridge and
//! the address leads to a chain for that service and network. So the cost does not grow with the
//! number of services, a change touches one chain, and other networks do not get through.

use crate::{
    Table,
    host::{LINK_PREFIX, bridge_name},
};
use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use tepui_protocol::link::{AddressUpdate, AddressVersion, ServiceAddress};

/// The arguments of `nft` that succeed while the rules are in place, and then print [`DISPATCH`].
pub const QUERY: [&str; 5] = ["list", "chain", "ip", "tepui", "dispatch"];
/// Part of the rule that every translation passes.
pub const DISPATCH: &str = "vmap @services";
/// The input of `nft -f -` that removes all rules. Deleting an absent table would fail.
pub const REMOVAL: &str = "add table ip tepui\ndelete table ip tepui\n";
/// All addresses of services are in this range.
pub(crate) const RANGE: &str = "240.0.0.0/4";

/// An agent's copy of the addresses.
#[derive(Clone, Debug, Default)]
pub struct Addresses {
    /// `None` until a leader has sent them.
    pub version: Option<AddressVersion>,
    pub(crate) entries: BTreeMap<Ipv4Addr, ServiceAddress>,
}

impl Addresses {
    /// Applies an update. Returns `false` if it is for another version.
    pub fn update(&mut self, update: AddressUpdate) -> bool {
        if update.base.is_none() {
            self.entries.clear();
        } else if update.base != self.version {
            return false;
        }
        self.version = update.version;
        for entry in update.entries {
            if entry.networks.is_empty() {
                self.entries.remove(&entry.address.into());
            } else {
                self.entries.insert(entry.address.into(), entry);
            }
        }
        true
    }

    /// Returns the rules for the networks of `table`.
    pub fn rules(&self, table: &Table) -> AddressRules {
        let mut rules = AddressRules::default();
        for (address, entry) in &self.entries {
            let ready = entry.ready.iter().copied().map(Ipv4Addr::from);
            let named = entry.networks.iter();
            let named = named.filter_map(|name| table.networks.get(name));
            // While a service changes its network, its old instances serve their neighbors.
            let former = ready
                .clone()
                .filter(|instance| !named.clone().any(|own| own.subnet.contains(instance)))
                .filter_map(|instance| {
                    let mut all = table.networks.values();
                    all.find(|network| network.subnet.contains(&instance))
                });
            for network in named.clone().chain(former) {
                let ready = ready
                    .clone()
                    .filter(|instance| network.subnet.contains(instance));
                rules.0.insert((*address, network.id), ready.collect());
            }
        }
        rules
    }
}

/// The ready instances, by a service's address and the ID of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressRules(BTreeMap<(Ipv4Addr, u32), BTreeSet<Ipv4Addr>>);

/// The rules that do not depend on any service. An instance on the client's own bridge would answer
/// past the host, so it sees the host as its client.
fn frame() -> String {
    format!(
        "table ip tepui {{
  map services {{ type ifname . ipv4_addr : verdict; }}
  set bridges {{ type ifname; }}
  set addresses {{ type ipv4_addr; }}
  chain dispatch {{
    type nat hook prerouting priority -101;
    ip daddr {RANGE} iifname . ip daddr {DISPATCH}
  }}
  chain hairpin {{
    type nat hook postrouting priority 99;
    ct original ip daddr {RANGE} ct status dnat oifname @bridges masquerade
  }}
  chain refuse {{
    type filter hook forward priority -1;
    ip daddr {RANGE} iifname \"{LINK_PREFIX}*\" ip daddr @addresses jump refused
  }}
  chain refused {{
    meta l4proto tcp reject with tcp reset
    reject
  }}
}}
"
    )
}

/// Names a service's chain and its elements of the map and sets.
struct Names {
    chain: String,
    bridge: String,
    key: String,
}

impl Names {
    fn of((address, network): (Ipv4Addr, u32)) -> Names {
        let bridge = format!("\"{}\"", bridge_name(network));
        Names {
            chain: format!("service-{address}-{network}"),
            key: format!("{bridge} . {address}"),
            bridge,
        }
    }
}

impl AddressRules {
    /// Returns whether no service has an address.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of addresses, counted once for each network.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the input of `nft -f -` that turns `installed` into these rules in one step. Without
    /// `installed`, it replaces whatever is there. The agents of one host may each run it.
    pub fn script(&self, installed: Option<&AddressRules>) -> String {
        let mut script = match installed {
            Some(_) => String::new(),
            None => REMOVAL.to_owned() + &frame(),
        };
        let none = AddressRules::default();
        let installed = &installed.unwrap_or(&none).0;
        let removed = installed.keys().filter(|key| !self.0.contains_key(key));
        let changed = self
            .0
            .iter()
            .filter(|(key, ready)| installed.get(key) != Some(ready));
        let changes = removed.map(|key| (key, None));
        for (&(address, network), ready) in
            changes.chain(changed.map(|(key, ready)| (key, Some(ready))))
        {
            let Names { chain, bridge, key } = Names::of((address, network));
            // Adding what exists succeeds, and deleting what is absent would fail.
            script += &format!(
                "add chain ip tepui {chain}\nflush chain ip tepui {chain}\n\
                 add element ip tepui services {{ {key} : goto {chain} }}\n\
                 add element ip tepui addresses {{ {address} }}\n"
            );
            let Some(ready) = ready else {
                script += &format!(
                    "delete element ip tepui services {{ {key} }}\ndelete chain ip tepui {chain}\n"
                );
                if self
                    .0
                    .range((address, 0)..=(address, u32::MAX))
                    .next()
                    .is_none()
                {
                    script += &format!("delete element ip tepui addresses {{ {address} }}\n");
                }
                continue;
            };
            script += &format!("add element ip tepui bridges {{ {bridge} }}\n");
            // Each rule takes an equal share of all connections from those that reach it.
            for (remaining, instance) in (1..=ready.len()).rev().zip(ready) {
                script += &format!(
                    "add rule ip tepui {chain} numgen random mod {remaining} 0 dnat to {instance}\n"
                );
            }
        }
        script
    }

    /// Returns whether a flow from before these rules may lead somewhere else than they would.
    pub fn outdates_flows(&self, before: &AddressRules) -> bool {
        let has_lost = |(key, ready): (_, &BTreeSet<Ipv4Addr>)| {
            self.0.get(key).is_none_or(|now| !ready.is_subset(now))
        };
        before.0.iter().any(has_lost) || self.0.keys().any(|key| !before.0.contains_key(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(services: &[(u8, &[u8])]) -> AddressRules {
        let entries = services.iter().map(|(last, ready)| {
            let ready = ready.iter().map(|last| Ipv4Addr::new(10, 0, 0, *last));
            ((Ipv4Addr::new(240, 0, 0, *last), 1), ready.collect())
        });
        AddressRules(entries.collect())
    }

    #[test]
    fn a_change_touches_only_its_service() {
        let (before, after) = (
            rules(&[(1, &[5]), (2, &[6])]),
            rules(&[(1, &[5]), (2, &[6, 7])]),
        );
        let script = after.script(Some(&before));
        assert!(
            !script.contains("240.0.0.1") && !script.contains("table"),
            "{script}"
        );
        assert!(script.ends_with("mod 1 0 dnat to 10.0.0.7\n"), "{script}");
        assert_eq!(after.script(Some(&after)), "");
        assert!(!after.outdates_flows(&before) && before.outdates_flows(&after));
    }

    #[test]
    fn old_instances_serve_the_network_that_their_service_is_leaving() {
        let (mut table, pool) = (Table::default(), "10.8.0.0/16".parse().unwrap());
        for name in ["old", "new", "other"] {
            table.allocate(name, pool, &[]).unwrap();
        }
        let (old, new) = (table.networks["old"], table.networks["new"]);
        let (address, instance) = (
            Ipv4Addr::new(240, 0, 0, 1),
            old.subnet.hosts().next().unwrap(),
        );
        let mut addresses = Addresses::default();
        let entry = ServiceAddress {
            networks: vec!["new".to_owned()],
            ready: vec![instance.to_bits()],
            ..ServiceAddress::default()
        };
        addresses.entries.insert(address, entry);
        let expected = [
            ((address, old.id), BTreeSet::from([instance])),
            ((address, new.id), BTreeSet::new()),
        ];
        assert_eq!(addresses.rules(&table), AddressRules(expected.into()));
    }

    #[test]
    fn a_change_of_another_version_is_refused() {
        let version = |number| Some(AddressVersion { epoch: 1, number });
        let update = |base, version| AddressUpdate {
            base,
            version,
            entries: Vec::new(),
        };
        let mut addresses = Addresses::default();
        assert!(!addresses.update(update(version(1), version(2))));
        assert!(addresses.update(update(None, version(1))));
        assert!(addresses.update(update(version(1), version(2))));
    }
}
