//! Accounting for shared volumes. Each counts once per client that uses it, and once per node above
//! those clients.

use super::{RoleTree, sibling_id};
use crate::amounts::ScalarAmounts;
use std::collections::BTreeMap;
use tepui_model::Resource;

/// Shared volumes in use, keyed by scope (a [`sibling_id`]) and agent, each with the number of
/// clients that use it.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedVolumes(BTreeMap<(u32, u32), Vec<(Resource, u32)>>);

impl SharedVolumes {
    /// Adds a user of the volume in the scope. Returns whether it is the first.
    fn add(&mut self, scope: u32, agent: u32, volume: &Resource) -> bool {
        let volumes = self.0.entry((scope, agent)).or_default();
        if let Some(it) = volumes.iter_mut().find(|it| is_same_volume(&it.0, volume)) {
            it.1 += 1;
            return false;
        }
        volumes.push((volume.clone(), 1));
        true
    }

    /// Removes a user of the volume in the scope. Returns whether it was the last.
    fn remove(&mut self, scope: u32, agent: u32, volume: &Resource) -> bool {
        let Some(volumes) = self.0.get_mut(&(scope, agent)) else {
            return false;
        };
        let Some(at) = volumes.iter().position(|it| is_same_volume(&it.0, volume)) else {
            return false;
        };
        volumes[at].1 -= 1;
        if volumes[at].1 > 0 {
            return false;
        }
        volumes.remove(at);
        if volumes.is_empty() {
            self.0.remove(&(scope, agent));
        }
        true
    }
}

/// Returns whether two resources are the same volume, ignoring the container path.
fn is_same_volume(one: &Resource, other: &Resource) -> bool {
    one.is_same_kind(other) && one.value == other.value
}

impl RoleTree {
    /// Charges a shared volume when the client starts using it on an agent, regardless of the
    /// number of copies. It is charged to the client and to every scope in which it was not yet in
    /// use. `volume` must have no allocation role.
    pub(crate) fn charge_shared_volume(
        &mut self,
        client: u32,
        agent: u32,
        volume: &Resource,
        dimension: usize,
    ) {
        let amount = volume.amount().map_or(0, |it| i128::from(it.as_millis()));
        self.client_mut(client).amounts.add_to(dimension, amount);
        for scope in self.scopes(client) {
            if self.shared.add(scope, agent, volume) {
                self.scope_amounts_mut(scope).add_to(dimension, amount);
            }
        }
        self.mark_client_dirty(client);
    }

    /// Reverses the charge when the client stops using the shared volume on the agent.
    pub(crate) fn uncharge_shared_volume(
        &mut self,
        client: u32,
        agent: u32,
        volume: &Resource,
        dimension: usize,
    ) {
        let amount = volume.amount().map_or(0, |it| i128::from(it.as_millis()));
        self.client_mut(client).amounts.add_to(dimension, -amount);
        for scope in self.scopes(client) {
            if self.shared.remove(scope, agent, volume) {
                self.scope_amounts_mut(scope).add_to(dimension, -amount);
            }
        }
        self.mark_client_dirty(client);
    }

    /// Returns the siblings that account for the client's allocations.
    pub(super) fn scopes(&self, client: u32) -> Vec<u32> {
        let node = self.client(client).node;
        let ancestors = self.ancestors(node).map(|it| sibling_id(it, false));
        std::iter::once(sibling_id(node, true))
            .chain(ancestors)
            .collect()
    }

    fn scope_amounts_mut(&mut self, scope: u32) -> &mut ScalarAmounts {
        let node = self.node_mut(scope >> 1);
        match scope & 1 {
            1 => &mut node.own.amounts,
            _ => &mut node.subtree.amounts,
        }
    }
}
