//! Traversal of the role tree in DRF order.

use super::{ROOT, RoleTree};
use crate::bitset::BitSet;

/// A depth-first walk over the active clients in DRF order, omitting skipped clients. The lists
/// must be sorted ([`RoleTree::reorder`]) and must not change during the walk, but allocations may.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientWalk {
    stack: Vec<(u32, usize)>,
    clients: Option<(u32, usize)>,
    /// Whether to skip roles without a guarantee entirely.
    only_guaranteed: bool,
    /// Number of top-level roles at the front that have no guarantee in their subtree.
    leading_without_guarantee: usize,
    /// Number of skipped clients, for work accounting.
    pub(crate) skipped: u32,
}

impl ClientWalk {
    /// Restarts the walk at the first client.
    ///
    /// Between two walks with `only_guaranteed`, the tree may change only by allocations to clients
    /// with a guarantee. Those move their roles backward, so the leading roles stay the same.
    pub(crate) fn restart(&mut self, only_guaranteed: bool) {
        self.only_guaranteed = only_guaranteed;
        self.stack.clear();
        let first = if only_guaranteed {
            self.leading_without_guarantee
        } else {
            0
        };
        self.stack.push((ROOT, first));
        self.clients = None;
        self.skipped = 0;
    }

    /// Skips the remaining clients in the role of the last returned client.
    pub(crate) fn skip_role(&mut self) {
        self.clients = None;
    }

    pub(crate) fn next(&mut self, tree: &RoleTree, skip: &BitSet) -> Option<u32> {
        loop {
            if let Some((node, from)) = self.clients {
                let list = &tree.node(node).active_clients;
                let mut at = from;
                for it in list.range(from.min(list.len())..) {
                    at += 1;
                    if !skip.contains(*it) {
                        self.skipped += (at - from - 1) as u32;
                        self.clients = Some((node, at));
                        return Some(*it);
                    }
                }
                self.skipped += (at - from) as u32;
                self.clients = None;
            }
            let (node, at) = self.stack.last_mut()?;
            let siblings = &tree.node(*node).active_siblings;
            if self.only_guaranteed {
                let has_guarantee = |it: &u32| tree.guaranteed_subtrees.contains(it >> 1);
                let skipped = siblings.range(*at..).position(has_guarantee);
                let is_leading = *node == ROOT && *at == self.leading_without_guarantee;
                *at = skipped.map_or(siblings.len(), |it| *at + it);
                if is_leading {
                    self.leading_without_guarantee = *at;
                }
            }
            match siblings.get(*at) {
                None => {
                    self.stack.pop();
                }
                Some(it) => {
                    *at += 1;
                    let child = it >> 1;
                    let role = tree.node(child);
                    // Fast path: most roles have no subroles.
                    let is_leaf = role.active_siblings.len() == 1 && role.own.active_count > 0;
                    if it & 1 == 0 && !is_leaf {
                        self.stack.push((child, 0));
                    } else if !self.only_guaranteed || tree.has_guarantee(child) {
                        self.clients = Some((child, 0));
                    }
                }
            }
        }
    }
}
