//! Shared volumes: each counts once for a client, and once for every node around those who use it.

use super::{RoleTree, sibling_id};
use crate::amounts::ScalarAmounts;
use std::collections::BTreeMap;
use tepui_model::Resource;

/// Shared volumes in use, by scope (a [`sibling`]) and agent, and how many clients use each.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedVolumes(BTreeMap<(u32, u32), Vec<(Resource, u32)>>);

impl SharedVolumes {
    /// One more client of the scope uses the volume: whether it is the first.
    fn add(&mut self, scope: u32, agent: u32, volume: &Resource) -> bool {
        let volumes = self.0.entry((scope, agent)).or_default();
        if let Some(it) = volumes.iter_mut().find(|it| is_same_volume(&it.0, volume)) {
            it.1 += 1;
            return false;
        }
        volumes.push((volume.clone(), 1));
        true
    }

    /// One client less: whether it was the last.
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

/// Whether the two are the same volume, whatever a container calls it.
fn is_same_volume(one: &Resource, other: &Resource) -> bool {
    one.is_same_kind(other) && one.value == other.value
}

impl RoleTree {
    /// The client begins to use a shared volume on an agent, however often: it counts for the
    /// client, and for every node where nobody used it there before. `volume` is allocated to
    /// nobody.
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

    /// The client no longer uses the shared volume on the agent.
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

    /// The siblings that count what the client holds.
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
