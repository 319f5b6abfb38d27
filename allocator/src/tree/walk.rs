//! The way through the tree: who is asked first, and who next.

use super::{ROOT, Tree};
use crate::bitset::Bits;

/// A walk over the listed clients in order, without those to skip. The tree's order must not
/// change meanwhile; what clients hold may.
#[derive(Clone, Debug, Default)]
pub(crate) struct Walk {
    stack: Vec<(u32, usize)>,
    clients: Option<(u32, usize)>,
    /// Passes by roles without a guarantee at once.
    only_guaranteed: bool,
    /// Clients passed by, for the count of work.
    pub(crate) skipped: u32,
}

impl Walk {
    /// Starts anew at the first.
    pub(crate) fn begin(&mut self, only_guaranteed: bool) {
        self.only_guaranteed = only_guaranteed;
        self.stack.clear();
        self.stack.push((ROOT, 0));
        self.clients = None;
        self.skipped = 0;
    }

    /// Passes by the other clients of the role that the last one came from.
    pub(crate) fn leave_role(&mut self) {
        self.clients = None;
    }

    pub(crate) fn next(&mut self, tree: &Tree, skip: &Bits) -> Option<u32> {
        loop {
            if let Some((node, from)) = self.clients {
                let list = &tree.node(node).listed;
                let mut at = from;
                for it in list.range(from.min(list.len())..) {
                    at += 1;
                    if !skip.get(*it) {
                        self.skipped += (at - from - 1) as u32;
                        self.clients = Some((node, at));
                        return Some(*it);
                    }
                }
                self.skipped += (at - from) as u32;
                self.clients = None;
            }
            let (node, at) = self.stack.last_mut()?;
            match tree.node(*node).order.get(*at) {
                None => {
                    self.stack.pop();
                }
                Some(it) => {
                    *at += 1;
                    let below = it >> 1;
                    let role = tree.node(below);
                    // Most roles have nothing below them.
                    let alone = role.order.len() == 1 && role.own.listed > 0;
                    if it & 1 == 0 && !alone {
                        self.stack.push((below, 0));
                    } else if !self.only_guaranteed || tree.has_guarantee(below) {
                        self.clients = Some((below, 0));
                    }
                }
            }
        }
    }
}
