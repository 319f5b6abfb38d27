//! What must always hold of the tree.

use super::{Tree, sibling};
use crate::{amounts::Amounts, quota::Quotas};
use std::collections::BTreeMap;
use tepui_model::Resources;

impl Tree {
    /// Panics when a node's sums or the order of a list is wrong. `held` says what a client holds
    /// on each agent.
    pub(crate) fn check<'a>(
        &self,
        mut amounts: impl FnMut(&Resources) -> Amounts,
        held: impl Fn(u32) -> Vec<(u32, &'a Resources)>,
        quotas: &Quotas,
    ) {
        let mut by_scope: BTreeMap<u32, BTreeMap<u32, Resources>> = BTreeMap::new();
        let mut counts: BTreeMap<u32, (u64, u32)> = BTreeMap::new();
        for (client, it) in self.clients.iter().enumerate() {
            let Some(it) = it else { continue };
            let client = client as u32;
            let mut sum = Amounts::default();
            for (agent, resources) in held(client) {
                sum.add(&amounts(resources));
                for scope in self.scopes(client) {
                    let of_agent = by_scope.entry(scope).or_default().entry(agent).or_default();
                    of_agent.add(resources);
                }
            }
            assert_eq!(sum, it.amounts, "{} in {}", it.framework_id, it.role);
            assert_eq!(it.is_listed, self.listed.get(client));
            let rank = self.shares[client as usize].1;
            assert_eq!(
                rank,
                self.ranks.get(&it.framework_id),
                "{}",
                it.framework_id
            );
            let quota = self.node(it.node).quota;
            assert_eq!(
                quota,
                quotas.nearest(it.role.as_str()),
                "quota of {}",
                it.role
            );
            let guaranteed = quotas.is_guaranteed(quota);
            assert_eq!(
                self.guaranteed.get(client),
                guaranteed,
                "guarantee of {}",
                it.role
            );
            for scope in self.scopes(client) {
                let count = counts.entry(scope).or_default();
                count.0 += it.count;
                count.1 += u32::from(it.is_listed);
            }
        }
        for (at, node) in self.nodes.iter().enumerate().skip(1) {
            let Some(node) = node else { continue };
            let at = at as u32;
            for (scope, standing) in [
                (sibling(at, true), &node.own),
                (sibling(at, false), &node.subtree),
            ] {
                let mut sum = Amounts::default();
                for resources in by_scope.remove(&scope).unwrap_or_default().values() {
                    sum.add(&amounts(resources));
                }
                assert_eq!(sum, standing.amounts, "scope {scope} of {:?}", node.role);
                let (count, listed) = counts.remove(&scope).unwrap_or_default();
                assert_eq!((count, listed), (standing.count, standing.listed));
            }
            assert!(
                node.clients > 0 || node.children > 0,
                "{:?} is of no use",
                node.role
            );
        }
        if !self.rescale {
            for node in self.nodes.iter().flatten() {
                let ordered = |one: &u32, other: &u32| self.compare_siblings(*one, *other).is_lt();
                assert!(
                    node.order
                        .iter()
                        .is_sorted_by(|one, other| ordered(one, other)),
                    "order below {:?}",
                    node.role
                );
                let ordered = |one: &u32, other: &u32| self.compare_clients(*one, *other).is_lt();
                assert!(
                    node.listed
                        .iter()
                        .is_sorted_by(|one, other| ordered(one, other)),
                    "clients of {:?}",
                    node.role
                );
            }
        }
    }
}
