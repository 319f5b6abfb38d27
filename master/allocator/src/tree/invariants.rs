//! Invariant checks for the role tree.

use super::{RoleTree, sibling_id};
use crate::{amounts::ScalarAmounts, quota::QuotaTracker};
use std::collections::BTreeMap;
use tepui_model::Resources;

impl RoleTree {
    /// Panics if a node's sums or the order of a list are wrong. `allocations` returns a client's
    /// allocation on each agent.
    pub(crate) fn check_invariants<'a>(
        &self,
        mut amounts: impl FnMut(&Resources) -> ScalarAmounts,
        allocations: impl Fn(u32) -> Vec<(u32, &'a Resources)>,
        quotas: &QuotaTracker,
    ) {
        let mut by_scope: BTreeMap<u32, BTreeMap<u32, Resources>> = BTreeMap::new();
        let mut counts: BTreeMap<u32, (u64, u32)> = BTreeMap::new();
        for (client, it) in self.clients.iter().enumerate() {
            let Some(it) = it else { continue };
            let client = client as u32;
            let mut sum = ScalarAmounts::default();
            for (agent, resources) in allocations(client) {
                sum.add(&amounts(resources));
                for scope in self.scopes(client) {
                    let agent_resources =
                        by_scope.entry(scope).or_default().entry(agent).or_default();
                    agent_resources.add(resources);
                }
            }
            assert_eq!(sum, it.amounts, "{} in {}", it.framework_id, it.role);
            assert_eq!(it.is_active, self.active.contains(client));
            let rank = self.client_keys[client as usize].rank;
            assert_eq!(
                rank,
                self.ranks.get(&it.framework_id),
                "{}",
                it.framework_id
            );
            let quota = self.node(it.node).quota;
            assert_eq!(
                quota,
                quotas.nearest_account(it.role.as_str()),
                "quota of {}",
                it.role
            );
            let guaranteed = quotas.has_guarantee(quota);
            assert_eq!(
                self.guaranteed.contains(client),
                guaranteed,
                "guarantee of {}",
                it.role
            );
            let is_marked = |node| self.guaranteed_subtrees.contains(node);
            assert!(
                !guaranteed || self.ancestors(it.node).all(is_marked),
                "guarantee of the ancestors of {}",
                it.role
            );
            for scope in self.scopes(client) {
                let count = counts.entry(scope).or_default();
                count.0 += it.allocation_count;
                count.1 += u32::from(it.is_active);
            }
        }
        for (at, node) in self.nodes.iter().enumerate().skip(1) {
            let Some(node) = node else { continue };
            let at = at as u32;
            for (scope, usage) in [
                (sibling_id(at, true), &node.own),
                (sibling_id(at, false), &node.subtree),
            ] {
                let mut sum = ScalarAmounts::default();
                for resources in by_scope.remove(&scope).unwrap_or_default().values() {
                    sum.add(&amounts(resources));
                }
                assert_eq!(sum, usage.amounts, "scope {scope} of {:?}", node.role);
                let (count, active_count) = counts.remove(&scope).unwrap_or_default();
                assert_eq!(
                    (count, active_count),
                    (usage.allocation_count, usage.active_count)
                );
            }
            assert!(
                node.client_count > 0 || node.child_count > 0,
                "{:?} has no clients or children and should have been pruned",
                node.role
            );
        }
        if !self.needs_full_sort {
            for node in self.nodes.iter().flatten() {
                let is_before =
                    |one: &u32, other: &u32| self.is_sibling_placed_before(*one, *other);
                assert!(
                    node.active_siblings
                        .iter()
                        .is_sorted_by(|one, other| is_before(one, other)),
                    "order of the children of {:?}",
                    node.role
                );
                let is_before = |one: &u32, other: &u32| self.is_client_placed_before(*one, *other);
                assert!(
                    node.active_clients
                        .iter()
                        .is_sorted_by(|one, other| is_before(one, other)),
                    "order of the clients of {:?}",
                    node.role
                );
            }
        }
    }
}
