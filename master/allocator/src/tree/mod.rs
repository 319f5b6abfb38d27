//! The role tree with its clients, each level sorted by dominant share (the DRF sorter in Mesos).
//!
//! A client is a framework in one role. A role's node accounts for the allocations of its whole
//! subtree. The role's own frameworks form a virtual leaf (`own`), named `.` and with weight 1,
//! that competes with the subroles. A client is *active* if it wants offers; only active clients,
//! and nodes with an active client below them, appear in the sorted lists.
//!
//! Changes are charged immediately, but affect the order only after [`RoleTree::update_shares`], so
//! the order is stable while one agent is allocated.

mod invariants;
mod order;
mod volumes;
mod walk;

pub(crate) use walk::ClientWalk;

use crate::{
    amounts::ScalarAmounts,
    bitset::BitSet,
    index::{self, IdIndex},
    quota::QuotaTracker,
    share::{DEFAULT_WEIGHT, ShareBasis},
    tie_break::FrameworkRanks,
};
use order::{ClientKey, ShareTable, name_prefix};
use std::collections::{BTreeMap, VecDeque};
use tepui_model::{FrameworkId, Role};
use volumes::SharedVolumes;

/// The root node, which has no role.
pub(crate) const ROOT: u32 = 0;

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
    /// Number of steps to the root.
    depth: u32,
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
    /// The index to which an entry of each list last moved. When equal entries are served in turn,
    /// each leaves the front and follows the one before, and so moves to the same index.
    last_sibling_move: usize,
    last_client_move: usize,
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
    /// Indexed by client ordinal.
    client_shares: ShareTable,
    client_keys: Vec<ClientKey>,
    /// Indexed by [`sibling_id`].
    sibling_shares: ShareTable,
    /// Each sibling's [`name_prefix`].
    name_prefixes: Vec<u64>,
    ranks: FrameworkRanks,
    free_clients: Vec<u32>,
    weights: BTreeMap<Role, u64>,
    shared: SharedVolumes,
    share_basis: ShareBasis,
    needs_full_sort: bool,
    /// Clients and nodes whose shares may be out of date. Entries may have been removed or updated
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
    /// A superset of the nodes that have such a client in their subtree.
    guaranteed_subtrees: BitSet,
    /// Index of the last insertion into a long sibling list. In a bulk insertion the next sibling
    /// usually follows it.
    insert_hint: usize,
    /// Number of repositionings; see [`crate::AllocatorStats`].
    pub(crate) moves: u64,
}

impl RoleTree {
    pub(crate) fn new() -> RoleTree {
        let root = RoleNode::new(None, ROOT, 0, DEFAULT_WEIGHT);
        RoleTree {
            nodes: vec![Some(root)],
            free_nodes: Vec::new(),
            by_role: IdIndex::default(),
            clients: Vec::new(),
            client_shares: ShareTable::default(),
            client_keys: Vec::new(),
            sibling_shares: ShareTable::default(),
            name_prefixes: vec![0; 2],
            ranks: FrameworkRanks::default(),
            free_clients: Vec::new(),
            weights: BTreeMap::new(),
            shared: SharedVolumes::default(),
            share_basis: ShareBasis::default(),
            needs_full_sort: false,
            dirty_clients: Vec::new(),
            dirty_nodes: Vec::new(),
            active: BitSet::default(),
            dormant: BitSet::default(),
            deprioritized: BitSet::default(),
            insert_hint: 0,
            guaranteed: BitSet::default(),
            guaranteed_subtrees: BitSet::default(),
            moves: 0,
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
        let depth = self.node(parent).depth + 1;
        let mut node = RoleNode::new(Some(role.clone()), parent, depth, weight);
        node.quota = quotas.account_of(role).or(self.node(parent).quota);
        let ordinal = match self.free_nodes.pop() {
            Some(ordinal) => ordinal,
            None => {
                self.nodes.push(None);
                self.name_prefixes.extend([0; 2]);
                self.nodes.len() as u32 - 1
            }
        };
        self.nodes[ordinal as usize] = Some(node);
        for sibling in [sibling_id(ordinal, false), sibling_id(ordinal, true)] {
            self.name_prefixes[sibling as usize] = name_prefix(self.sibling_name(sibling));
        }
        self.guaranteed_subtrees.remove(ordinal);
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
            for (it, key) in self.clients.iter().zip(&mut self.client_keys) {
                key.rank = it.as_ref().map_or(0, |it| self.ranks.get(&it.framework_id));
            }
        }
        let key = ClientKey { node, rank };
        let ordinal = match self.free_clients.pop() {
            Some(ordinal) => {
                self.clients[ordinal as usize] = Some(client);
                self.client_keys[ordinal as usize] = key;
                ordinal
            }
            None => {
                self.clients.push(Some(client));
                self.client_keys.push(key);
                self.clients.len() as u32 - 1
            }
        };
        if quotas.has_guarantee(self.node(node).quota) {
            self.mark_guaranteed(ordinal);
        }
        ordinal
    }

    fn mark_guaranteed(&mut self, client: u32) {
        self.guaranteed.insert(client);
        let mut at = self.client(client).node;
        while at != ROOT && !self.guaranteed_subtrees.contains(at) {
            self.guaranteed_subtrees.insert(at);
            at = self.node(at).parent;
        }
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
        self.guaranteed_subtrees.clear();
        for client in 0..self.clients.len() as u32 {
            if let Some(it) = &self.clients[client as usize]
                && quotas.has_guarantee(self.node(it.node).quota)
            {
                self.mark_guaranteed(client);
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
        entry.amounts.add_signed(amounts, sign);
        entry.allocation_count += allocation_count;
        let node = entry.node;
        if !std::mem::replace(&mut entry.dirty, true) {
            self.dirty_clients.push(client);
        }
        let own = &mut self.node_mut(node).own;
        own.amounts.add_signed(amounts, sign);
        own.allocation_count += allocation_count;
        let mut at = node;
        while at != ROOT {
            let entry = self.node_mut(at);
            entry.subtree.amounts.add_signed(amounts, sign);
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

    // ------------------------------------------------------------ totals and weights

    /// Adjusts the cluster total by the difference between `before` and `after`.
    pub(crate) fn change_total(&mut self, before: &ScalarAmounts, after: &ScalarAmounts) {
        if before != after {
            self.share_basis.change_total(before, after);
            self.needs_full_sort = true;
        }
    }

    pub(crate) fn total(&self) -> &ScalarAmounts {
        self.share_basis.total()
    }

    /// Excludes the dimension from fair sharing.
    pub(crate) fn exclude(&mut self, dimension: usize) {
        self.share_basis.exclude(dimension);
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
}

impl RoleNode {
    fn new(role: Option<Role>, parent: u32, depth: u32, weight: u64) -> RoleNode {
        let last_slash = role.as_ref().and_then(|it| it.as_str().rfind('/'));
        RoleNode {
            role,
            name_offset: last_slash.map_or(0, |it| it as u32 + 1),
            parent,
            depth,
            weight,
            child_count: 0,
            client_count: 0,
            quota: None,
            subtree: SiblingUsage::default(),
            own: SiblingUsage::default(),
            active_siblings: VecDeque::new(),
            active_clients: VecDeque::new(),
            last_sibling_move: 0,
            last_client_move: 0,
            dirty: false,
        }
    }
}
