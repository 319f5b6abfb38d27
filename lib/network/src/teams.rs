//! The `nftables` rules that keep teams' tasks on the host's network from the VXLAN ports, and from
//! the virtual networks that they may not join.
//!
//! Such a task has no link of its own, so the rules go by the user ID of its socket. They cover
//! IPv6 too, because the links of virtual networks have link-local addresses.

use crate::{Table, host::LINK_PREFIX};
use core::{fmt::Display, ops::RangeInclusive};
use std::collections::BTreeSet;

/// The arguments of `nft` that succeed while the rules are in place, and then print [`DISPATCH`].
pub const QUERY: [&str; 5] = ["list", "chain", "inet", "tepui_teams", "output"];
/// Part of the rule that every packet of a team passes.
pub const DISPATCH: &str = "jump confine";
/// The input of `nft -f -` that removes all rules. Deleting an absent table would fail.
pub const REMOVAL: &str = "add table inet tepui_teams\ndelete table inet tepui_teams\n";
/// Marks a packet for a virtual network. It passes the rules again inside a VXLAN packet, still with
/// its socket, and only the mark tells that from a datagram of the task's own.
const WRAPPED_MARK: &str = "0x1000";

/// A team whose tasks are confined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfinedTeam {
    /// The IDs that its tasks can have on this host.
    pub user_ids: Vec<RangeInclusive<u32>>,
    /// The IDs of the networks that they may join.
    pub networks: BTreeSet<u32>,
}

/// Returns the input of `nft -f -` that replaces the rules in one step, or `None` if none are needed.
/// A user ID of several teams reaches the networks of each.
pub fn script(teams: &[ConfinedTeam], table: &Table) -> Option<String> {
    let everyone = user_set(teams.iter().flat_map(|team| &team.user_ids))?;
    let ports = set(table.tunnel_ports())?;
    let grants = teams.iter().filter_map(|team| {
        let links = team
            .networks
            .iter()
            .flat_map(|id| ["br", "vx"].map(|kind| format!("\"{LINK_PREFIX}{id}-{kind}\"")));
        let (users, links) = (user_set(&team.user_ids)?, set(links)?);
        Some(format!("    meta skuid {users} oifname {links} accept\n"))
    });
    let grants: String = grants.collect();
    // The priority is after connection tracking, and before mapped ports are translated.
    Some(format!(
        "{REMOVAL}table inet tepui_teams {{
  chain networks {{
    ct state established,related accept
{grants}    meta l4proto tcp reject with tcp reset
    drop
  }}
  chain confine {{
    oifname \"{LINK_PREFIX}*\" meta mark set meta mark or {WRAPPED_MARK} goto networks
    udp dport {ports} meta mark and {WRAPPED_MARK} == 0 drop
  }}
  chain output {{
    type filter hook output priority -140;
    meta skuid {everyone} {DISPATCH}
  }}
}}
"
    ))
}

/// `nft` has no empty set.
fn set(elements: impl IntoIterator<Item: Display>) -> Option<String> {
    let elements = elements.into_iter().map(|element| element.to_string());
    let elements: Vec<String> = elements.collect();
    (!elements.is_empty()).then(|| format!("{{ {} }}", elements.join(", ")))
}

/// Merges the ranges that overlap, which `nft` would refuse.
fn user_set<'a>(ranges: impl IntoIterator<Item = &'a RangeInclusive<u32>>) -> Option<String> {
    let bounds = |range: &RangeInclusive<u32>| (*range.start(), *range.end());
    let sorted: BTreeSet<(u32, u32)> = ranges.into_iter().map(bounds).collect();
    let mut merged: Vec<(u32, u32)> = Vec::new();
    for (first, last) in sorted {
        match merged.last_mut() {
            Some((_, end)) if first <= *end => *end = last.max(*end),
            _ => merged.push((first, last)),
        }
    }
    set(merged.into_iter().map(|(first, last)| {
        if first == last {
            first.to_string()
        } else {
            format!("{first}-{last}")
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_user_ids_are_merged() {
        let ranges = [7..=7, 10..=20, 7..=7, 12..=12, 15..=30];
        assert_eq!(user_set(&ranges).unwrap(), "{ 7, 10-30 }");
    }

    #[test]
    fn a_cluster_without_networks_needs_no_rules() {
        let team = ConfinedTeam {
            user_ids: vec![7..=7, 10..=20],
            networks: BTreeSet::new(),
        };
        assert_eq!(script(&[team], &Table::default()), None);
    }
}
