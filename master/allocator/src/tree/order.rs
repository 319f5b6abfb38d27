//! The DRF order of the role tree: shares, and the sorted lists of clients and siblings.
//!
//! The order is restored in two steps. [`RoleTree::update_shares`] recomputes the shares that
//! changed, which is enough to compare any two clients. [`RoleTree::reorder`] then moves those
//! entries within their lists, which only a walk needs. An agent with few candidate clients is
//! allocated without a walk, so an entry may change many times before it is moved once. Meanwhile
//! each list stays sorted by the shares that its entries had when they were placed.

use super::{RoleTree, sibling_id};
use crate::{
    bitset::BitSet,
    share::{DEFAULT_WEIGHT, DominantShare},
};
use std::{cmp::Ordering, collections::VecDeque};

/// Sibling lists up to this length are cheap to search and do not update the insertion hint.
const SHORT_LIST_LEN: usize = 16;

/// The shares of all clients or of all siblings. Each field is stored contiguously, because
/// comparisons read the shares of many entries.
#[derive(Clone, Debug, Default)]
pub(super) struct ShareTable {
    /// The shares as of the last [`RoleTree::update_shares`].
    current: Vec<DominantShare>,
    /// The shares by which the entries were placed in their lists.
    placed: Vec<DominantShare>,
    /// The entries for which the two may differ, as a list and as a set.
    misplaced: Vec<u32>,
    is_misplaced: BitSet,
}

impl ShareTable {
    /// Sets the share of an entry that is about to be placed.
    fn reset(&mut self, entry: u32, share: DominantShare) {
        let entry = entry as usize;
        if self.current.len() <= entry {
            self.current.resize(entry + 1, share);
            self.placed.resize(entry + 1, share);
        }
        self.current[entry] = share;
        self.placed[entry] = share;
    }

    /// Sets the share of an entry that stays in its place for now.
    #[inline]
    fn update(&mut self, entry: u32, share: DominantShare) {
        self.current[entry as usize] = share;
        if !self.is_misplaced.contains(entry) {
            self.is_misplaced.insert(entry);
            self.misplaced.push(entry);
        }
    }

    fn pop_misplaced(&mut self) -> Option<u32> {
        let entry = self.misplaced.pop()?;
        self.is_misplaced.remove(entry);
        Some(entry)
    }

    /// Records that the entry is about to be placed by its current share.
    fn on_moved(&mut self, entry: u32) {
        self.placed[entry as usize] = self.current[entry as usize];
    }
}

/// What comparing a client requires besides its share.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClientKey {
    pub(super) node: u32,
    /// The rank of the framework ID.
    pub(super) rank: u64,
}

/// Returns the first eight bytes of a name as a number. If two such numbers differ, they are
/// ordered as the names are.
pub(super) fn name_prefix(name: &str) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| {
        name.as_bytes().get(at).copied().unwrap_or(0)
    }))
}

impl RoleTree {
    // ------------------------------------------------------------ comparing

    /// Returns whether a walk reaches the active client `one` before `other`.
    #[inline]
    pub(crate) fn is_before(&self, one: u32, other: u32) -> bool {
        let nodes = [one, other].map(|it| self.client_keys[it as usize].node);
        if nodes[0] == nodes[1] {
            self.is_client_before(&self.client_shares.current, one, other)
        } else {
            self.is_role_before(nodes[0], nodes[1])
        }
    }

    /// Compares two active clients by the order in which a walk reaches them.
    pub(crate) fn compare(&self, one: u32, other: u32) -> Ordering {
        ordering(one, other, |one, other| self.is_before(one, other))
    }

    /// Returns whether a walk reaches the clients of one node before those of another.
    fn is_role_before(&self, one: u32, other: u32) -> bool {
        // Compare the siblings directly below the lowest common ancestor.
        let mut cursors = [one, other];
        let mut siblings = cursors.map(|it| sibling_id(it, true));
        while cursors[0] != cursors[1] {
            let nodes = cursors.map(|it| self.node(it));
            for side in 0..2 {
                if nodes[side].depth >= nodes[1 - side].depth {
                    siblings[side] = sibling_id(cursors[side], false);
                    cursors[side] = nodes[side].parent;
                }
            }
        }
        self.is_sibling_before(&self.sibling_shares.current, siblings[0], siblings[1])
    }

    /// Returns whether `one` belongs before `other` in their list of clients.
    pub(super) fn is_client_placed_before(&self, one: u32, other: u32) -> bool {
        self.is_client_before(&self.client_shares.placed, one, other)
    }

    /// Returns whether `one` belongs before `other` in their list of siblings.
    pub(super) fn is_sibling_placed_before(&self, one: u32, other: u32) -> bool {
        self.is_sibling_before(&self.sibling_shares.placed, one, other)
    }

    fn is_client_before(&self, shares: &[DominantShare], one: u32, other: u32) -> bool {
        let (one, other) = (one as usize, other as usize);
        let ranks = (self.client_keys[one].rank, self.client_keys[other].rank);
        shares[one].is_before(&shares[other], ranks)
    }

    #[inline]
    fn is_sibling_before(&self, shares: &[DominantShare], one: u32, other: u32) -> bool {
        let prefix = |sibling: u32| self.name_prefixes[sibling as usize];
        let (share, other_share) = (&shares[one as usize], &shares[other as usize]);
        if prefix(one) != prefix(other) {
            return share.is_before(other_share, (prefix(one), prefix(other)));
        }
        let by_name = || self.sibling_name(one).cmp(self.sibling_name(other));
        share.compare(other_share).then_with(by_name).is_lt()
    }

    pub(super) fn sibling_name(&self, sibling: u32) -> &str {
        let node = self.node(sibling >> 1);
        match (sibling & 1, &node.role) {
            (1, _) => ".",
            (_, Some(role)) => &role.as_str()[node.name_offset as usize..],
            (_, None) => "",
        }
    }

    // ------------------------------------------------------------ inserting and removing

    pub(super) fn insert_client(&mut self, client: u32) {
        self.client_shares.reset(client, self.client_share(client));
        let node = self.client(client).node;
        let list = &self.node(node).active_clients;
        let at = list.partition_point(|it| self.is_client_placed_before(*it, client));
        self.node_mut(node).active_clients.insert(at, client);
    }

    pub(super) fn remove_from_active_clients(&mut self, client: u32) {
        let node = self.client(client).node;
        let list = &self.node(node).active_clients;
        let at = position_of(list, client, |it| self.is_client_placed_before(it, client));
        self.node_mut(node).active_clients.remove(at);
    }

    pub(super) fn insert_sibling(&mut self, parent: u32, sibling: u32) {
        // Shares are not maintained for inactive siblings or for an only child.
        self.reset_share(sibling);
        let list = &self.node(parent).active_siblings;
        if let (1, Some(only)) = (list.len(), list.front().copied()) {
            self.reset_share(only);
        }
        let list = &self.node(parent).active_siblings;
        let is_before = |it| self.is_sibling_placed_before(it, sibling);
        let at = new_position(list, self.insert_hint + 1, is_before);
        if list.len() >= SHORT_LIST_LEN {
            self.insert_hint = at;
        }
        self.node_mut(parent).active_siblings.insert(at, sibling);
    }

    pub(super) fn remove_sibling(&mut self, parent: u32, sibling: u32) {
        let list = &self.node(parent).active_siblings;
        let at = position_of(list, sibling, |it| {
            self.is_sibling_placed_before(it, sibling)
        });
        self.node_mut(parent).active_siblings.remove(at);
    }

    // ------------------------------------------------------------ updating shares

    /// Computes a client's share from its current allocation.
    fn client_share(&self, client: u32) -> DominantShare {
        let entry = self.client(client);
        DominantShare::compute(
            &self.share_basis,
            &entry.amounts,
            DEFAULT_WEIGHT,
            entry.allocation_count,
        )
    }

    /// Computes a sibling's share from its current allocation.
    fn sibling_share(&self, sibling: u32) -> DominantShare {
        let node = self.node(sibling >> 1);
        let (usage, weight) = match sibling & 1 {
            1 => (&node.own, DEFAULT_WEIGHT),
            _ => (&node.subtree, node.weight),
        };
        DominantShare::compute(
            &self.share_basis,
            &usage.amounts,
            weight,
            usage.allocation_count,
        )
    }

    /// Recomputes the share of a sibling that is about to be placed.
    fn reset_share(&mut self, sibling: u32) {
        self.sibling_shares
            .reset(sibling, self.sibling_share(sibling));
    }

    /// Returns the node whose list has the sibling, or `None` if the sibling is inactive or an only
    /// child, so that its share is never read.
    fn competing_in(&self, sibling: u32) -> Option<u32> {
        let node = self.nodes[(sibling >> 1) as usize].as_ref()?;
        let (usage, parent) = match sibling & 1 {
            1 => (&node.own, sibling >> 1),
            _ => (&node.subtree, node.parent),
        };
        (usage.active_count > 0 && self.node(parent).active_siblings.len() > 1).then_some(parent)
    }

    /// Recomputes the shares that changed. If the cluster total changed, that may be any share, so
    /// all are recomputed and all lists sorted.
    pub(crate) fn update_shares(&mut self) {
        if std::mem::take(&mut self.needs_full_sort) {
            return self.sort_all();
        }
        while let Some(client) = self.dirty_clients.pop() {
            if let Some(entry) = &mut self.clients[client as usize]
                && std::mem::take(&mut entry.dirty)
                && entry.is_active
            {
                self.client_shares.update(client, self.client_share(client));
            }
        }
        while let Some(node) = self.dirty_nodes.pop() {
            if let Some(entry) = &mut self.nodes[node as usize]
                && std::mem::take(&mut entry.dirty)
            {
                self.update_sibling_share(sibling_id(node, true));
                self.update_sibling_share(sibling_id(node, false));
            }
        }
    }

    fn update_sibling_share(&mut self, sibling: u32) {
        if self.competing_in(sibling).is_some() {
            self.sibling_shares
                .update(sibling, self.sibling_share(sibling));
        }
    }

    // ------------------------------------------------------------ reordering

    /// Sorts all lists by the shares as of the last [`Self::update_shares`].
    pub(crate) fn reorder(&mut self) {
        while let Some(client) = self.client_shares.pop_misplaced() {
            if self.active.contains(client) {
                self.move_client(client);
            }
        }
        while let Some(sibling) = self.sibling_shares.pop_misplaced() {
            if let Some(parent) = self.competing_in(sibling) {
                self.move_sibling(parent, sibling);
            }
        }
    }

    /// Sorts all lists by the current allocations.
    pub(crate) fn sort(&mut self) {
        self.update_shares();
        self.reorder();
    }

    fn move_client(&mut self, client: u32) {
        self.moves += 1;
        self.remove_from_active_clients(client);
        self.client_shares.on_moved(client);
        let node = self.client_keys[client as usize].node;
        let entry = self.node(node);
        let is_before = |it| self.is_client_placed_before(it, client);
        let at = new_position(&entry.active_clients, entry.last_client_move, is_before);
        let entry = self.node_mut(node);
        entry.last_client_move = at;
        entry.active_clients.insert(at, client);
    }

    fn move_sibling(&mut self, parent: u32, sibling: u32) {
        self.moves += 1;
        self.remove_sibling(parent, sibling);
        self.sibling_shares.on_moved(sibling);
        let entry = self.node(parent);
        let is_before = |it| self.is_sibling_placed_before(it, sibling);
        let at = new_position(&entry.active_siblings, entry.last_sibling_move, is_before);
        let entry = self.node_mut(parent);
        entry.last_sibling_move = at;
        entry.active_siblings.insert(at, sibling);
    }

    fn sort_all(&mut self) {
        self.dirty_clients.clear();
        self.dirty_nodes.clear();
        for client in 0..self.clients.len() {
            if let Some(it) = &mut self.clients[client] {
                it.dirty = false;
                self.client_shares
                    .reset(client as u32, self.client_share(client as u32));
            }
        }
        for at in 0..self.nodes.len() as u32 {
            if let Some(it) = &mut self.nodes[at as usize] {
                it.dirty = false;
                self.reset_share(sibling_id(at, false));
                self.reset_share(sibling_id(at, true));
            }
        }
        for at in 0..self.nodes.len() {
            let Some(node) = &mut self.nodes[at] else {
                continue;
            };
            let mut siblings = std::mem::take(&mut node.active_siblings);
            let mut clients = std::mem::take(&mut node.active_clients);
            let is_before = |one, other| self.is_sibling_placed_before(one, other);
            let list = siblings.make_contiguous();
            list.sort_unstable_by(|one, other| ordering(*one, *other, is_before));
            let is_before = |one, other| self.is_client_placed_before(one, other);
            let list = clients.make_contiguous();
            list.sort_unstable_by(|one, other| ordering(*one, *other, is_before));
            if let Some(node) = &mut self.nodes[at] {
                node.active_siblings = siblings;
                node.active_clients = clients;
            }
        }
    }
}

/// Compares two entries by a strict total order.
fn ordering(one: u32, other: u32, is_before: impl Fn(u32, u32) -> bool) -> Ordering {
    match is_before(one, other) {
        true => Ordering::Less,
        false if one == other => Ordering::Equal,
        false => Ordering::Greater,
    }
}

/// Returns the index of `item` in the sorted list. Checks the front first, because the changed
/// entry is usually the one just served.
fn position_of(list: &VecDeque<u32>, item: u32, is_before: impl Fn(u32) -> bool) -> usize {
    let at = if list.front() == Some(&item) {
        0
    } else {
        list.partition_point(|other| is_before(*other))
    };
    debug_assert_eq!(list.get(at), Some(&item));
    at
}

/// Returns the index at which an entry belongs in the sorted list. Checks `hint` first.
fn new_position(list: &VecDeque<u32>, hint: usize, is_before: impl Fn(u32) -> bool) -> usize {
    let is_at_hint = (hint == 0 || list.get(hint - 1).is_some_and(|it| is_before(*it)))
        && list.get(hint).is_none_or(|it| !is_before(*it));
    if is_at_hint {
        hint
    } else {
        list.partition_point(|other| is_before(*other))
    }
}
