//! Maintains a framework's DRF clients: one for each subscribed role, and one for each other role
//! in which it still has allocations.
//!
//! A framework may have thousands of roles. Their clients are then added and removed in batches,
//! and other frameworks are served in between. Meanwhile the framework gets no offers in roles that
//! have no client yet, and the clients awaiting removal have no allocations.

use crate::{
    allocator::Allocator,
    frameworks::{ClientRules, FrameworkSpec},
    index,
};
use tepui_model::Role;

impl Allocator {
    /// Adds or removes the next batch of clients for a framework with many roles. Returns whether
    /// work remains for any framework, in which case the caller should call again soon.
    pub fn sync_next_role_batch(&mut self) -> bool {
        let Some(framework) = self.role_sync_queue.pop_front() else {
            return false;
        };
        // The ordinal may have been freed or reused since it was queued.
        if let Some(Some(entry)) = self.frameworks.get_mut(framework as usize) {
            let remaining = entry
                .unsynced_roles
                .len()
                .saturating_sub(self.options.role_batch_size.max(1));
            let roles = entry.unsynced_roles.split_off(remaining);
            if remaining > 0 {
                self.role_sync_queue.push_back(framework);
            }
            self.sync_clients(framework, roles.iter().rev());
            if remaining == 0 {
                self.mark_all_pending();
            }
        }
        !self.role_sync_queue.is_empty()
    }

    /// Returns whether [`Allocator::sync_next_role_batch`] has work to do.
    pub fn has_unsynced_roles(&self) -> bool {
        !self.role_sync_queue.is_empty()
    }

    /// Replaces the framework's spec and updates its clients.
    pub(crate) fn apply_spec(&mut self, framework: u32, spec: FrameworkSpec) {
        let it = self.framework_mut(framework);
        let before = it.spec.replace(spec);
        let suppressed = before.map(|it| it.suppressed).unwrap_or_default();
        let clients = self.clients_of(framework);
        // Filters are removed for roles that the framework left or unsuppressed.
        let mut clients_to_unfilter = Vec::new();
        for (role, client) in &clients {
            let spec = self.framework(framework).spec.as_ref();
            let is_subscribed = spec.is_some_and(|it| it.roles.contains(role));
            let is_suppressed = spec.is_some_and(|it| it.suppressed.contains(role));
            self.apply_spec_to_client(framework, role, *client, is_subscribed);
            let is_revived = suppressed.contains(role) && !is_suppressed;
            if is_revived || !is_subscribed {
                clients_to_unfilter.push(*client);
            }
        }
        self.update_active_clients(framework);
        self.remove_filters(&clients_to_unfilter);
        self.sync_all_clients(framework);
        // Invalidate cached refusals: under the new spec, the framework may accept resources that
        // it refused.
        let refusing_clients = clients.iter().map(|it| it.1);
        let refusing_clients: Vec<u32> = refusing_clients
            .filter(|it| self.refusing_clients.contains(*it))
            .collect();
        if !refusing_clients.is_empty() {
            for agent in self.agents.iter_mut().flatten() {
                for client in &refusing_clients {
                    agent.refusal_cache.invalidate(*client);
                }
            }
        }
        self.mark_all_pending();
    }

    /// Derives the client's rules from its framework's spec.
    fn apply_spec_to_client(
        &mut self,
        framework: u32,
        role: &Role,
        client: u32,
        is_subscribed: bool,
    ) {
        let it = self.frameworks[framework as usize].as_ref();
        let Some(spec) = it.and_then(|it| it.spec.as_ref()) else {
            return;
        };
        self.tree.set_subscribed(client, is_subscribed);
        let mut rules = ClientRules::new(&mut self.dimensions, spec, role, &self.min_allocatable);
        self.classes
            .set_constraints(client, rules.constraints.as_ref());
        let before = self.rules[client as usize].take().filter(|_| is_subscribed);
        rules.shortlist = before.and_then(|before| before.shortlist);
        self.rules[client as usize] = Some(rules);
    }

    /// Adds the missing clients and removes the idle ones. Does so immediately if they fit in one
    /// batch, and queues the work otherwise.
    pub(crate) fn sync_all_clients(&mut self, framework: u32) {
        let it = self.framework(framework);
        let subscribed = it.spec.iter().flat_map(|it| &it.roles);
        let missing = subscribed.filter(|role| it.clients.get(role).is_none());
        let is_idle = |client: u32| self.tree.client(client).is_idle();
        let idle = it.clients.iter().filter(|(_, client)| is_idle(*client));
        let mut roles: Vec<Role> = missing.chain(idle.map(|(role, _)| role)).cloned().collect();
        let needs_batching = roles.len() > self.options.role_batch_size;
        if needs_batching {
            roles.reverse();
            self.role_sync_queue.push_back(framework);
        }
        // `roles` includes any roles that were still queued.
        let unsynced_roles = &mut self.framework_mut(framework).unsynced_roles;
        if needs_batching {
            *unsynced_roles = roles;
        } else {
            unsynced_roles.clear();
            self.sync_clients(framework, &roles);
        }
    }

    /// Adds a client for each of `roles` that lacks one (the framework must be subscribed to those)
    /// and removes the idle clients among them. Also removes the framework if it has neither a spec
    /// nor clients.
    pub(crate) fn sync_clients<'a>(
        &mut self,
        framework: u32,
        roles: impl IntoIterator<Item = &'a Role>,
    ) {
        let mut idle = Vec::new();
        for role in roles {
            let it = self.framework(framework);
            match it.clients.get(role) {
                Some(client) if self.tree.client(client).is_idle() => idle.push((role, client)),
                Some(_) => {}
                None if it.spec.is_some() => {
                    let client = self.add_client(framework, role);
                    self.apply_spec_to_client(framework, role, client, true);
                    if self.framework(framework).wants_offers(role) {
                        self.tree.activate(client);
                    }
                }
                None => {}
            }
        }
        let ordinals: Vec<u32> = idle.iter().map(|it| it.1).collect();
        self.remove_filters(&ordinals);
        for (role, client) in idle {
            self.tree.remove_client(client);
            self.classes.set_constraints(client, None);
            self.rules[client as usize] = None;
            self.framework_mut(framework).clients.remove(role);
        }
        let it = self.framework(framework);
        if it.spec.is_none() && it.clients.is_empty() {
            let id = it.id.clone();
            self.framework_by_id
                .remove(index::hash(id.as_str()), framework);
            self.frameworks[framework as usize] = None;
            self.free_frameworks.push(framework);
        }
    }

    pub(crate) fn ensure_client(&mut self, framework: u32, role: &Role) -> u32 {
        match self.framework(framework).clients.get(role) {
            Some(client) => client,
            None => self.add_client(framework, role),
        }
    }

    fn add_client(&mut self, framework: u32, role: &Role) -> u32 {
        let entry = self.framework(framework);
        let id = entry.id.clone();
        let (dormant, is_deprioritized) = (entry.dormant, entry.dormant || entry.is_newcomer);
        let client = self.tree.add_client(framework, &id, role, &self.quotas);
        self.tree.dormant.assign(client, dormant);
        self.tree.deprioritized.assign(client, is_deprioritized);
        if self.rules.len() <= client as usize {
            self.rules.resize_with(client as usize + 1, || None);
        }
        self.rules[client as usize] = None;
        let entry = self.framework_mut(framework);
        entry.clients.insert(role.clone(), client);
        client
    }

    pub(crate) fn clients_of(&self, framework: u32) -> Vec<(Role, u32)> {
        let clients = self.framework(framework).clients.iter();
        clients
            .map(|(role, client)| (role.clone(), client))
            .collect()
    }

    /// Activates the framework's clients that want offers and deactivates the others.
    pub(crate) fn update_active_clients(&mut self, framework: u32) {
        let entry = self.framework(framework);
        let wants_offers = |client: u32, role: &Role| {
            self.tree.client(client).is_subscribed && entry.wants_offers(role)
        };
        let clients = entry.clients.iter();
        let clients: Vec<(u32, bool)> = clients
            .map(|(role, client)| (client, wants_offers(client, role)))
            .collect();
        for (client, wants_offers) in clients {
            if wants_offers {
                self.tree.activate(client)
            } else {
                self.tree.deactivate(client)
            }
        }
    }

    /// Removes the clients' filters and invalidates their cached refusals.
    pub(crate) fn remove_filters(&mut self, clients: &[u32]) {
        let clients = clients.iter().copied();
        let clients: Vec<u32> = clients
            .filter(|it| self.refusing_clients.contains(*it))
            .collect();
        if clients.is_empty() {
            return;
        }
        for agent in self.agents.iter_mut().flatten() {
            for client in &clients {
                agent.refusal_cache.invalidate(*client);
                agent.filters.remove(*client);
            }
        }
        for client in clients {
            self.refusing_clients.remove(client);
            if let Some(count) = self.filter_counts.get_mut(client as usize) {
                *count = 0;
            }
        }
    }
}
