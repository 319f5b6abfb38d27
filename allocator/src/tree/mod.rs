//! The role tree with its clients, each level sorted by dominant share (the DRF sorter in Mesos).
//!
//! A client is a framework in one role. A role's node accounts for the allocations of its whole
//! subtree. The role's own frameworks form a virtual leaf (`own`), named `.` and with weight 1,
//! that competes with the subroles. A client is *active* if it wants offers; only active clients,
//! and nodes with an active client below them, appear in the sorted lists.
//!
//! Changes are charged immediately, but only [`RoleTree::sort`] reorders the lists, so the order is
//! stable while one agent is allocated.

mod invariants;
mod volumes;
mod walk;

pub(crate) use walk::ClientWalk;

use crate::{
    amounts::ScalarAmounts,
    bitset::BitSet,
    index::{self, IdIndex},
    quota::QuotaTracker,
    share::{DEFAULT_WEIGHT, DominantShare, ShareBasis},
    tie_break::FrameworkRanks,
};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, VecDeque},
};
use tepui_model::{FrameworkId, Role};
use volumes::SharedVolumes;

/// The root node, which has no role.
pub(crate) const ROOT: u32 = 0;

/// Sibling lists up to this length are cheap to search and do not update the insertion hint.
const SHORT_LIST_LEN: usize = 16;

/// A DRF client: a framework in one of its roles.
#[derive(Clone, Debug)]
pub(crate) struct DrfClient {
    pub(crate) framework: u32,
    pub(crate) framework_id: FrameworkId,
    pub(crate) node: u32,
    pub(crate) role: Role,
    /// The client's allocation, summed over all agents. A shared volume counts once per agent.
    pub(crate) amounts: ScalarAmounts,
    /// Number of allocations made to the client.
    pub(crate) allocation_count: u64,
    /// Number of agents on which the client has an allocation.
    pub(crate) agent_count: u64,
    pub(crate) is_subscribed: bool,
    pub(crate) is_active: bool,
    dirty: bool,
}

impl DrfClient {
    /// Returns whether the client is unsubscribed and has no allocations.
    pub(crate) fn is_idle(&self) -> bool {
        !self.is_subscribed && self.agent_count == 0
    }
}

/// The allocated amounts and allocation count of one entry in a sibling list.
#[derive(Clone, Debug, Default)]
struct SiblingUsage {
    amounts: ScalarAmounts,
    allocation_count: u64,
    /// Number of active clients.
    active_count: u32,
}

#[derive(Clone, Debug)]
struct RoleNode {
    role: Option<Role>,
    /// Byte offset of the last component of the role name.
    name_offset: u32,
    parent: u32,
    weight: u64,
    /// Number of child nodes, active or not.
    child_count: u32,
    /// Number of clients in this role itself, active or not.
    client_count: u32,
    /// The quota account of the role, or of its nearest ancestor that has one.
    quota: Option<u32>,
    subtree: SiblingUsage,
    own: SiblingUsage,
    /// The active children as [`sibling_id`]s, in DRF order. A deque, because a served entry moves
    /// from the front toward the back.
    active_siblings: VecDeque<u32>,
    /// The active clients in this role itself, in DRF order.
    active_clients: VecDeque<u32>,
    dirty: bool,
}

/// Encodes a sibling list entry: either a node's subtree or its `own` leaf.
fn sibling_id(node: u32, is_own: bool) -> u32 {
    node << 1 | u32::from(is_own)
}

/// The role tree.
#[derive(Clone, Debug)]
pub(crate) struct RoleTree {
    nodes: Vec<Option<RoleNode>>,
    free_nodes: Vec<u32>,
    by_role: IdIndex,
    clients: Vec<Option<DrfClient>>,
    /// Each client's share as of the last sort, and the rank of its framework ID. Stored
    /// contiguously because they are compared often.
    shares: Vec<(DominantShare, u64)>,
    /// Each sibling's share as of the last sort, two per node (subtree and `own`).
    sibling_shares: [Vec<DominantShare>; 2],
    ranks: FrameworkRanks,
    free_clients: Vec<u32>,
    weights: BTreeMap<Role, u64>,
    shared: SharedVolumes,
    share_basis: ShareBasis,
    needs_full_sort: bool,
    /// Clients and nodes that may be out of order. Entries may have been removed or repositioned
    /// since.
    dirty_clients: Vec<u32>,
    dirty_nodes: Vec<u32>,
    /// All clients that want offers.
    pub(crate) active: BitSet,
    /// Clients of frameworks that leave offers idle.
    pub(crate) dormant: BitSet,
    /// Clients of dormant and newly subscribed frameworks, which are served after all others.
    pub(crate) deprioritized: BitSet,
    /// Clients whose role or an ancestor has a guarantee.
    pub(crate) guaranteed: BitSet,
    /// Index of the last insertion into a long sibling list. In a bulk insertion the next sibling
    /// usually follows it.
    insert_hint: usize,
    /// Number of repositionings; see [`crate::AllocatorStats`].
    pub(crate) moves: u64,
    pub(crate) sorts: u64,
}

impl RoleTree {
    pub(crate) fn new() -> RoleTree {
        let share_basis = ShareBasis::default();
        let root = RoleNode::new(None, ROOT, DEFAULT_WEIGHT);
        let zero_share =
            DominantShare::compute(&share_basis, &ScalarAmounts::default(), DEFAULT_WEIGHT, 0);
        RoleTree {
            nodes: vec![Some(root)],
            free_nodes: Vec::new(),
            by_role: IdIndex::default(),
            clients: Vec::new(),
            shares: Vec::new(),
            sibling_shares: [vec![zero_share], vec![zero_share]],
            ranks: FrameworkRanks::default(),
            free_clients: Vec::new(),
            weights: BTreeMap::new(),
            shared: SharedVolumes::default(),
            share_basis,
            needs_full_sort: false,
            dirty_clients: Vec::new(),
            dirty_nodes: Vec::new(),
            active: BitSet::default(),
            dormant: BitSet::default(),
            deprioritized: BitSet::default(),
            insert_hint: 0,
            guaranteed: BitSet::default(),
            moves: 0,
            sorts: 0,
        }
    }

    pub(crate) fn client(&self, client: u32) -> &DrfClient {
        let slot = self.clients.get(client as usize);
        slot.and_then(Option::as_ref)
            .expect("client ordinal should be in use")
    }

    fn client_mut(&mut self, client: u32) -> &mut DrfClient {
        let slot = self.clients.get_mut(client as usize);
        slot.and_then(Option::as_mut)
            .expect("client ordinal should be in use")
    }

    fn node(&self, node: u32) -> &RoleNode {
        let slot = self.nodes.get(node as usize);
        slot.and_then(Option::as_ref)
            .expect("node ordinal should be in use")
    }

    fn node_mut(&mut self, node: u32) -> &mut RoleNode {
        let slot = self.nodes.get_mut(node as usize);
        slot.and_then(Option::as_mut)
            .expect("node ordinal should be in use")
    }

    /// Iterates over the node and its ancestors, excluding the root.
    fn ancestors(&self, node: u32) -> impl Iterator<Item = u32> + use<> {
        let mut chain = [ROOT; 8];
        let mut deep = Vec::new();
        let (mut length, mut at) = (0, node);
        while at != ROOT {
            match chain.get_mut(length) {
                Some(slot) => *slot = at,
                None => deep.push(at),
            }
            length += 1;
            at = self.node(at).parent;
        }
        chain.into_iter().take(length).chain(deep)
    }

    // ------------------------------------------------------------ adding and removing

    fn find_node(&self, role: &Role) -> Option<u32> {
        let has_role = |it: u32| self.node(it).role.as_ref() == Some(role);
        self.by_role.get(index::hash(role.as_str()), has_role)
    }

    fn ensure_node(&mut self, role: &Role, quotas: &QuotaTracker) -> u32 {
        if let Some(node) = self.find_node(role) {
            return node;
        }
        // Collect the missing ancestors, deepest first, without recursion: roles may be deeply
        // nested.
        let mut missing = vec![role.clone()];
        let mut parent = ROOT;
        while let Some(ancestor) = missing.last().and_then(Role::parent) {
            match self.find_node(&ancestor) {
                Some(node) => {
                    parent = node;
                    break;
                }
                None => missing.push(ancestor),
            }
        }
        for role in missing.iter().rev() {
            parent = self.add_node(role, parent, quotas);
        }
        parent
    }

    fn add_node(&mut self, role: &Role, parent: u32, quotas: &QuotaTracker) -> u32 {
        self.node_mut(parent).child_count += 1;
        let weight = self.weights.get(role).copied().unwrap_or(DEFAULT_WEIGHT);
        let mut node = RoleNode::new(Some(role.clone()), parent, weight);
        node.quota = quotas.account_of(role).or(self.node(parent).quota);
        let ordinal = match self.free_nodes.pop() {
            Some(ordinal) => ordinal,
            None => {
                self.nodes.push(None);
                for shares in &mut self.sibling_shares {
                    shares.push(shares[ROOT as usize]);
                }
                self.nodes.len() as u32 - 1
            }
        };
        self.nodes[ordinal as usize] = Some(node);
        self.by_role.insert(index::hash(role.as_str()), ordinal);
        ordinal
    }

    /// Adds an inactive client and returns its ordinal.
    pub(crate) fn add_client(
        &mut self,
        framework: u32,
        id: &FrameworkId,
        role: &Role,
        quotas: &QuotaTracker,
    ) -> u32 {
        let node = self.ensure_node(role, quotas);
        self.node_mut(node).client_count += 1;
        let client = DrfClient {
            framework,
            framework_id: id.clone(),
            node,
            role: role.clone(),
            amounts: ScalarAmounts::default(),
            allocation_count: 0,
            agent_count: 0,
            is_subscribed: false,
            is_active: false,
            dirty: false,
        };
        let (rank, renumbered) = self.ranks.acquire(id);
        if renumbered {
            for (it, share) in self.clients.iter().zip(&mut self.shares) {
                share.1 = it.as_ref().map_or(0, |it| self.ranks.get(&it.framework_id));
            }
        }
        let share = DominantShare::compute(&self.share_basis, &client.amounts, DEFAULT_WEIGHT, 0);
        let share = (share, rank);
        let ordinal = match self.free_clients.pop() {
            Some(ordinal) => {
                self.clients[ordinal as usize] = Some(client);
                self.shares[ordinal as usize] = share;
                ordinal
            }
            None => {
                self.clients.push(Some(client));
                self.shares.push(share);
                self.clients.len() as u32 - 1
            }
        };
        if quotas.has_guarantee(self.node(node).quota) {
            self.guaranteed.insert(ordinal);
        }
        ordinal
    }

    /// Removes a client that has no allocations, and subtracts its allocation count from its
    /// ancestors.
    pub(crate) fn remove_client(&mut self, client: u32) {
        self.deactivate(client);
        let Some(removed) = self.clients[client as usize].take() else {
            return;
        };
        self.ranks.release(&removed.framework_id);
        self.free_clients.push(client);
        self.dormant.remove(client);
        self.deprioritized.remove(client);
        self.guaranteed.remove(client);
        for ancestor in self.ancestors(removed.node) {
            self.node_mut(ancestor).subtree.allocation_count -= removed.allocation_count;
            self.mark_node_dirty(ancestor);
        }
        let node = self.node_mut(removed.node);
        node.own.allocation_count -= removed.allocation_count;
        node.client_count -= 1;
        self.prune(removed.node);
    }

    fn prune(&mut self, mut at: u32) {
        while at != ROOT {
            let node = self.node(at);
            if node.client_count > 0 || node.child_count > 0 {
                return;
            }
            let parent = node.parent;
            if let Some(role) = &node.role {
                self.by_role.remove(index::hash(role.as_str()), at);
            }
            self.nodes[at as usize] = None;
            self.free_nodes.push(at);
            self.node_mut(parent).child_count -= 1;
            at = parent;
        }
    }

    /// Recomputes each role's nearest quota and the set of clients with a guarantee, after quotas
    /// were set or removed.
    pub(crate) fn on_quotas_changed(&mut self, quotas: &QuotaTracker) {
        let nodes = self.nodes.iter().zip(0..).skip(1);
        let mut nodes: Vec<(Role, u32)> = nodes
            .filter_map(|(node, at)| Some((node.as_ref()?.role.clone()?, at)))
            .collect();
        // A role sorts before its subroles.
        nodes.sort_unstable();
        for (_, at) in nodes {
            let node = self.node(at);
            let own = node.role.as_ref().and_then(|it| quotas.account_of(it));
            let quota = own.or(self.node(node.parent).quota);
            self.node_mut(at).quota = quota;
        }
        self.guaranteed.clear();
        for client in 0..self.clients.len() as u32 {
            if let Some(it) = &self.clients[client as usize]
                && quotas.has_guarantee(self.node(it.node).quota)
            {
                self.guaranteed.insert(client);
            }
        }
    }

    /// Returns whether the role or an ancestor has a guarantee.
    fn has_guarantee(&self, node: u32) -> bool {
        // All clients of a role have the same flag, so check the first.
        let first = self.node(node).active_clients.front();
        first.is_some_and(|it| self.guaranteed.contains(*it))
    }

    /// Returns the nearest quota account that applies to the client.
    pub(crate) fn quota_of(&self, client: u32) -> Option<u32> {
        self.node(self.client(client).node).quota
    }

    /// Sets whether the client's framework is subscribed to its role.
    pub(crate) fn set_subscribed(&mut self, client: u32, is_subscribed: bool) {
        self.client_mut(client).is_subscribed = is_subscribed;
    }

    // ------------------------------------------------------------ active clients

    /// Adds the client to the sorted lists, so that it receives offers.
    pub(crate) fn activate(&mut self, client: u32) {
        if self.client(client).is_active {
            return;
        }
        self.active.insert(client);
        self.reposition_client(client);
        let entry = self.client_mut(client);
        entry.is_active = true;
        let node = entry.node;
        self.insert_client(client);
        self.node_mut(node).own.active_count += 1;
        if self.node(node).own.active_count == 1 {
            self.insert_sibling(node, sibling_id(node, true));
        }
        for ancestor in self.ancestors(node) {
            let entry = self.node_mut(ancestor);
            entry.subtree.active_count += 1;
            if entry.subtree.active_count == 1 {
                let parent = entry.parent;
                self.insert_sibling(parent, sibling_id(ancestor, false));
            }
        }
    }

    /// Removes the client from the sorted lists, so that it receives no offers.
    pub(crate) fn deactivate(&mut self, client: u32) {
        if !self.client(client).is_active {
            return;
        }
        self.active.remove(client);
        self.remove_from_active_clients(client);
        let entry = self.client_mut(client);
        entry.is_active = false;
        let node = entry.node;
        self.node_mut(node).own.active_count -= 1;
        if self.node(node).own.active_count == 0 {
            self.remove_sibling(node, sibling_id(node, true));
        }
        for ancestor in self.ancestors(node) {
            let entry = self.node_mut(ancestor);
            entry.subtree.active_count -= 1;
            if entry.subtree.active_count == 0 {
                let parent = entry.parent;
                self.remove_sibling(parent, sibling_id(ancestor, false));
            }
        }
    }

    fn compare_clients(&self, one: u32, other: u32) -> Ordering {
        let (one, other) = (&self.shares[one as usize], &self.shares[other as usize]);
        one.0.compare(&other.0).then(one.1.cmp(&other.1))
    }

    fn sibling_name(&self, sibling: u32) -> &str {
        let node = self.node(sibling >> 1);
        match (sibling & 1, &node.role) {
            (1, _) => ".",
            (_, Some(role)) => &role.as_str()[node.name_offset as usize..],
            (_, None) => "",
        }
    }

    fn sibling_share(&self, sibling: u32) -> &DominantShare {
        &self.sibling_shares[(sibling & 1) as usize][(sibling >> 1) as usize]
    }

    fn compare_siblings(&self, one: u32, other: u32) -> Ordering {
        let by_share = self.sibling_share(one).compare(self.sibling_share(other));
        by_share.then_with(|| self.sibling_name(one).cmp(self.sibling_name(other)))
    }

    /// Compares two active clients by the order in which a walk reaches them.
    pub(crate) fn compare(&self, one: u32, other: u32) -> Ordering {
        let (one_node, other_node) = (self.client(one).node, self.client(other).node);
        if one_node == other_node {
            return self.compare_clients(one, other);
        }
        // Compare the siblings directly below the clients' lowest common ancestor.
        let (mut cursors, mut depths) = ([one_node, other_node], [0, 0]);
        let mut siblings = [sibling_id(one_node, true), sibling_id(other_node, true)];
        for (depth, node) in depths.iter_mut().zip(cursors) {
            *depth = self.ancestors(node).count();
        }
        let climb = |side: usize, cursors: &mut [u32; 2], siblings: &mut [u32; 2]| {
            siblings[side] = sibling_id(cursors[side], false);
            cursors[side] = self.node(cursors[side]).parent;
        };
        for side in 0..2 {
            for _ in depths[1 - side]..depths[side] {
                climb(side, &mut cursors, &mut siblings);
            }
        }
        while cursors[0] != cursors[1] {
            climb(0, &mut cursors, &mut siblings);
            climb(1, &mut cursors, &mut siblings);
        }
        self.compare_siblings(siblings[0], siblings[1])
    }

    fn insert_client(&mut self, client: u32) {
        let node = self.client(client).node;
        let mut list = std::mem::take(&mut self.node_mut(node).active_clients);
        let at = list.partition_point(|it| self.compare_clients(*it, client).is_lt());
        list.insert(at, client);
        self.node_mut(node).active_clients = list;
    }

    fn remove_from_active_clients(&mut self, client: u32) {
        let node = self.client(client).node;
        let mut list = std::mem::take(&mut self.node_mut(node).active_clients);
        let at = position_of(&list, client, |other| self.compare_clients(other, client));
        remove_at(&mut list, at, client);
        self.node_mut(node).active_clients = list;
    }

    fn insert_sibling(&mut self, parent: u32, sibling: u32) {
        // Shares are not maintained for inactive siblings or for an only child.
        self.refresh_share(sibling);
        let order = &self.node(parent).active_siblings;
        if let (1, Some(only)) = (order.len(), order.front().copied()) {
            self.refresh_share(only);
        }
        let mut order = std::mem::take(&mut self.node_mut(parent).active_siblings);
        let is_before = |other: &u32| self.compare_siblings(*other, sibling).is_lt();
        let next = self.insert_hint + 1;
        let is_next = order.get(self.insert_hint).is_some_and(is_before)
            && order.get(next).is_none_or(|other| !is_before(other));
        let at = match is_next {
            true => next,
            false => order.partition_point(is_before),
        };
        order.insert(at, sibling);
        if order.len() > SHORT_LIST_LEN {
            self.insert_hint = at;
        }
        self.node_mut(parent).active_siblings = order;
    }

    /// Computes a sibling's share from its current allocation.
    fn share_of(&self, sibling: u32) -> DominantShare {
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

    fn refresh_share(&mut self, sibling: u32) {
        self.sibling_shares[(sibling & 1) as usize][(sibling >> 1) as usize] =
            self.share_of(sibling);
    }

    fn is_sibling_active(&self, sibling: u32) -> bool {
        let node = self.node(sibling >> 1);
        match sibling & 1 {
            1 => node.own.active_count > 0,
            _ => node.subtree.active_count > 0,
        }
    }

    fn remove_sibling(&mut self, parent: u32, sibling: u32) {
        let mut order = std::mem::take(&mut self.node_mut(parent).active_siblings);
        let at = position_of(&order, sibling, |other| {
            self.compare_siblings(other, sibling)
        });
        remove_at(&mut order, at, sibling);
        self.node_mut(parent).active_siblings = order;
    }

    // ------------------------------------------------------------ allocations

    /// Adds (`sign` 1) or subtracts (`sign` -1) `amounts` for the client and its ancestors, and
    /// adds `allocation_count` to their counts.
    pub(crate) fn charge(
        &mut self,
        client: u32,
        amounts: &ScalarAmounts,
        sign: i128,
        allocation_count: u64,
    ) {
        let entry = self.client_mut(client);
        entry.amounts.add_scaled(amounts, sign);
        entry.allocation_count += allocation_count;
        let node = entry.node;
        if !std::mem::replace(&mut entry.dirty, true) {
            self.dirty_clients.push(client);
        }
        let own = &mut self.node_mut(node).own;
        own.amounts.add_scaled(amounts, sign);
        own.allocation_count += allocation_count;
        let mut at = node;
        while at != ROOT {
            let entry = self.node_mut(at);
            entry.subtree.amounts.add_scaled(amounts, sign);
            entry.subtree.allocation_count += allocation_count;
            let parent = entry.parent;
            self.mark_node_dirty(at);
            at = parent;
        }
    }

    /// Adjusts the number of agents on which the client has an allocation by `delta` (1 or -1).
    pub(crate) fn adjust_agent_count(&mut self, client: u32, delta: i64) {
        let agents = &mut self.client_mut(client).agent_count;
        *agents = agents.saturating_add_signed(delta);
    }

    // ------------------------------------------------------------ sorting

    /// Adjusts the cluster total by the difference between `before` and `after`.
    pub(crate) fn change_total(&mut self, before: &ScalarAmounts, after: &ScalarAmounts) {
        if before != after {
            self.share_basis.total.subtract(before);
            self.share_basis.total.add(after);
            self.needs_full_sort = true;
        }
    }

    pub(crate) fn total(&self) -> &ScalarAmounts {
        &self.share_basis.total
    }

    /// Excludes the dimension from fair sharing.
    pub(crate) fn exclude(&mut self, dimension: usize) {
        if self.share_basis.excluded.len() <= dimension {
            self.share_basis.excluded.resize(dimension + 1, false);
        }
        self.share_basis.excluded[dimension] = true;
        self.needs_full_sort = true;
    }

    /// Sets a role's weight in millionths.
    pub(crate) fn set_weight(&mut self, role: Role, weight: u64) {
        if let Some(node) = self.find_node(&role) {
            self.node_mut(node).weight = weight;
            self.mark_node_dirty(node);
        }
        self.weights.insert(role, weight);
    }

    /// Returns a role's weight in millionths, if one was set.
    pub(crate) fn weight(&self, role: &Role) -> Option<u64> {
        self.weights.get(role).copied()
    }

    fn mark_client_dirty(&mut self, client: u32) {
        let entry = self.client_mut(client);
        let node = entry.node;
        if !entry.dirty {
            entry.dirty = true;
            self.dirty_clients.push(client);
        }
        for ancestor in self.ancestors(node) {
            self.mark_node_dirty(ancestor);
        }
    }

    fn mark_node_dirty(&mut self, node: u32) {
        let entry = self.node_mut(node);
        if !entry.dirty {
            entry.dirty = true;
            self.dirty_nodes.push(node);
        }
    }

    /// Restores the order of all lists. Normally only dirty entries are moved. If the cluster total
    /// changed, any share may have changed, so all lists are re-sorted.
    pub(crate) fn sort(&mut self) {
        if self.needs_full_sort {
            self.needs_full_sort = false;
            self.sort_all();
            return;
        }
        while let Some(client) = self.dirty_clients.pop() {
            if self.clients[client as usize]
                .as_ref()
                .is_some_and(|it| it.dirty)
            {
                self.reposition_client(client);
            }
        }
        while let Some(node) = self.dirty_nodes.pop() {
            if self.nodes[node as usize]
                .as_ref()
                .is_some_and(|it| it.dirty)
            {
                self.reposition_node(node);
            }
        }
    }

    fn reposition_client(&mut self, client: u32) {
        let entry = self.client(client);
        let share = DominantShare::compute(
            &self.share_basis,
            &entry.amounts,
            DEFAULT_WEIGHT,
            entry.allocation_count,
        );
        let (is_active, node) = (entry.is_active, entry.node);
        self.client_mut(client).dirty = false;
        if !is_active {
            self.shares[client as usize].0 = share;
            return;
        }
        self.moves += 1;
        let mut list = std::mem::take(&mut self.node_mut(node).active_clients);
        let from = position_of(&list, client, |other| self.compare_clients(other, client));
        self.shares[client as usize].0 = share;
        move_in_order(&mut list, from, client, |other| {
            self.compare_clients(other, client)
        });
        self.node_mut(node).active_clients = list;
    }

    fn reposition_node(&mut self, node: u32) {
        let entry = self.node_mut(node);
        entry.dirty = false;
        let parent = entry.parent;
        self.reposition_sibling(node, sibling_id(node, true));
        self.reposition_sibling(parent, sibling_id(node, false));
    }

    fn reposition_sibling(&mut self, parent: u32, sibling: u32) {
        // The share of an inactive sibling or an only child is never read.
        if self.node(parent).active_siblings.len() < 2 || !self.is_sibling_active(sibling) {
            return;
        }
        let mut order = std::mem::take(&mut self.node_mut(parent).active_siblings);
        let from = position_of(&order, sibling, |other| {
            self.compare_siblings(other, sibling)
        });
        self.refresh_share(sibling);
        self.moves += 1;
        move_in_order(&mut order, from, sibling, |other| {
            self.compare_siblings(other, sibling)
        });
        self.node_mut(parent).active_siblings = order;
    }

    fn sort_all(&mut self) {
        self.sorts += 1;
        self.dirty_clients.clear();
        self.dirty_nodes.clear();
        for (it, share) in self.clients.iter_mut().zip(&mut self.shares) {
            if let Some(it) = it {
                share.0 = DominantShare::compute(
                    &self.share_basis,
                    &it.amounts,
                    DEFAULT_WEIGHT,
                    it.allocation_count,
                );
                it.dirty = false;
            }
        }
        for at in 0..self.nodes.len() as u32 {
            if let Some(it) = &mut self.nodes[at as usize] {
                it.dirty = false;
                self.refresh_share(sibling_id(at, false));
                self.refresh_share(sibling_id(at, true));
            }
        }
        for at in 0..self.nodes.len() {
            let Some(node) = &mut self.nodes[at] else {
                continue;
            };
            let mut order = std::mem::take(&mut node.active_siblings);
            let mut active_clients = std::mem::take(&mut node.active_clients);
            let queue = order.make_contiguous();
            queue.sort_unstable_by(|one, other| self.compare_siblings(*one, *other));
            let queue = active_clients.make_contiguous();
            queue.sort_unstable_by(|one, other| self.compare_clients(*one, *other));
            if let Some(node) = &mut self.nodes[at] {
                node.active_siblings = order;
                node.active_clients = active_clients;
            }
        }
    }
}

impl RoleNode {
    fn new(role: Option<Role>, parent: u32, weight: u64) -> RoleNode {
        let last_slash = role.as_ref().and_then(|it| it.as_str().rfind('/'));
        RoleNode {
            role,
            name_offset: last_slash.map_or(0, |it| it as u32 + 1),
            parent,
            weight,
            child_count: 0,
            client_count: 0,
            quota: None,
            subtree: SiblingUsage::default(),
            own: SiblingUsage::default(),
            active_siblings: VecDeque::new(),
            active_clients: VecDeque::new(),
            dirty: false,
        }
    }
}

/// Returns the index of `item` in the sorted list. Checks the front first, because the changed
/// entry is usually the one just served.
fn position_of(list: &VecDeque<u32>, item: u32, compare: impl Fn(u32) -> Ordering) -> usize {
    match list.front() == Some(&item) {
        true => 0,
        false => list.partition_point(|other| compare(*other).is_lt()),
    }
}

/// Removes `item` at a known index. Searching for it would make emptying a long list quadratic.
fn remove_at(list: &mut VecDeque<u32>, at: usize, item: u32) {
    debug_assert_eq!(list.get(at), Some(&item));
    list.remove(at);
}

/// Moves `item` from index `from` to its sorted position; the other entries must be sorted.
/// `compare` compares another entry to `item`.
fn move_in_order(
    list: &mut VecDeque<u32>,
    from: usize,
    item: u32,
    compare: impl Fn(u32) -> Ordering,
) {
    remove_at(list, from, item);
    // A served entry often moves to the very back, so check that first.
    let to = match list.back() {
        Some(last) if compare(*last).is_lt() => list.len(),
        _ => list.partition_point(|other| compare(*other).is_lt()),
    };
    list.insert(to, item);
}
