//! Allocation tracking: resources reported by the caller, allocated by a cycle, or recovered.

use crate::{allocator::Allocator, index, quota};
use core::time::Duration;
use std::{collections::BTreeMap, sync::Arc};
use tepui_model::{AgentId, FrameworkId, Resource, Resources, Role, time::Instant};

impl Allocator {
    /// Records resources (with allocation roles) that a framework already uses. The framework need
    /// not have been added. Resources without an allocation role count toward `*`.
    pub fn add_allocation(
        &mut self,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
    ) {
        let Some(agent) = self.find_agent(agent) else {
            return;
        };
        if resources.is_empty() {
            return;
        }
        let framework = self.ensure_framework(framework);
        for (role, part) in partition_by_role(resources).iter() {
            let client = self.ensure_client(framework, role);
            self.track_existing(agent, client, &Arc::new(part.unallocate()));
        }
    }

    /// Like [`Allocator::add_allocation`], for resources from [`split_by_role`], which many
    /// allocations can share. `agent` is the agent ID.
    pub fn add_split_allocation(
        &mut self,
        framework: &FrameworkId,
        agent: &str,
        parts: &ResourcesByRole,
    ) {
        let has_id = |it: u32| self.agent(it).id.as_str() == agent;
        let Some(agent) = self.agent_by_id.get(index::hash(agent), has_id) else {
            return;
        };
        if parts.0.is_empty() {
            return;
        }
        let framework = self.ensure_framework(framework);
        for (role, part) in &parts.0 {
            let client = self.ensure_client(framework, role);
            self.track_existing(agent, client, part);
        }
    }

    /// Recovers resources from an unused offer or a terminated task.
    ///
    /// With `refuse_for`, a filter withholds the resources from the client for that duration or the
    /// allocation interval, whichever is longer, rounded up to the next tick
    /// (`AllocatorOptions::round_up_to_tick`). A zero duration adds no filter.
    pub fn recover(
        &mut self,
        now: Instant,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
        refuse_for: Option<Duration>,
    ) {
        let Some((framework, agent, until)) =
            self.resolve_recovery(now, framework, agent, refuse_for)
        else {
            return;
        };
        let mut idle = Vec::new();
        let by_role = partition_by_role(resources);
        for (role, part) in by_role.iter() {
            if let Some(client) = self.framework(framework).clients.get(role) {
                let part = self.agent(agent).without_allocation_role(client, part);
                self.recover_from_client(agent, client, &part, until);
                idle.extend(self.tree.client(client).is_idle().then_some(role));
            }
        }
        if !idle.is_empty() {
            self.sync_clients(framework, idle);
        }
    }

    /// Like [`Allocator::recover`], with the role passed separately from the resources. Fastest
    /// when passed the list from an [`crate::OfferAllocation`].
    pub fn recover_allocation(
        &mut self,
        now: Instant,
        framework: &FrameworkId,
        agent: &AgentId,
        (role, resources): (&Role, &Arc<Resources>),
        refuse_for: Option<Duration>,
    ) {
        let Some((framework, agent, until)) =
            self.resolve_recovery(now, framework, agent, refuse_for)
        else {
            return;
        };
        if let Some(client) = self.framework(framework).clients.get(role) {
            self.recover_from_client(agent, client, resources, until);
            if self.tree.client(client).is_idle() {
                self.sync_clients(framework, [role]);
            }
        }
    }

    /// Returns the framework and agent ordinals and the filter's expiry time, or `None` if the
    /// framework or agent is unknown.
    fn resolve_recovery(
        &self,
        now: Instant,
        framework: &FrameworkId,
        agent: &AgentId,
        refuse_for: Option<Duration>,
    ) -> Option<(u32, u32, Option<Instant>)> {
        let (framework, agent) = (self.find_framework(framework)?, self.find_agent(agent)?);
        let spec = self.framework(framework).spec.as_ref();
        let is_active = spec.is_some_and(|it| it.active);
        let refuse_for = refuse_for.filter(|it| !it.is_zero() && is_active);
        let interval = self.options.allocation_interval;
        let until = refuse_for.map(|it| self.options.round_up_to_tick(now + it.max(interval)));
        Some((framework, agent, until))
    }

    fn recover_from_client(
        &mut self,
        agent: u32,
        client: u32,
        resources: &Arc<Resources>,
        until: Option<Instant>,
    ) {
        if let Some(until) = until
            && self.tree.client(client).is_subscribed
        {
            self.add_filter(agent, client, resources, until);
        }
        self.release(agent, client, resources);
    }

    /// Replaces part of a framework's allocation after an operation such as RESERVE or CREATE
    /// converted it. The agent's total must be updated to match; see
    /// [`Allocator::set_agent_total`].
    pub fn update_allocation(
        &mut self,
        framework: &FrameworkId,
        agent: &AgentId,
        from: &Resources,
        to: &Resources,
    ) {
        let found_framework = self.find_framework(framework);
        let (Some(framework_ordinal), Some(agent_ordinal)) =
            (found_framework, self.find_agent(agent))
        else {
            return;
        };
        // Add first, so that the client is not removed while it temporarily has no allocation.
        self.add_allocation(framework, agent, to);
        let mut idle = Vec::new();
        let by_role = partition_by_role(from);
        for (role, part) in by_role.iter() {
            if let Some(client) = self.framework(framework_ordinal).clients.get(role) {
                self.release(agent_ordinal, client, &Arc::new(part.unallocate()));
                idle.extend(self.tree.client(client).is_idle().then_some(role));
            }
        }
        if !idle.is_empty() {
            self.sync_clients(framework_ordinal, idle);
        }
    }

    fn add_filter(&mut self, agent: u32, client: u32, refused: &Arc<Resources>, until: Instant) {
        self.refusing_clients.insert(client);
        let entry = self.agent_mut(agent);
        entry.refusal_cache.on_filter_added(client, refused);
        let before = entry.filters.len();
        let (_, new_expiry) = entry.filters.add(client, refused, until);
        let after = entry.filters.len();
        let at = client as usize;
        if at >= self.filter_counts.len() {
            self.filter_counts.resize(at + 1, 0);
        }
        // Any subsumed filters that were removed belong to the same client.
        self.filter_counts[at] = self.filter_counts[at] + after as u32 - before as u32;
        if let Some(new_expiry) = new_expiry {
            self.expiry.add(new_expiry, agent);
        }
    }

    /// Records an allocation reported by the caller. `resources` must have no allocation role.
    fn track_existing(&mut self, agent: u32, client: u32, resources: &Arc<Resources>) {
        self.track_allocation(agent, client, resources, AllocationChange::Reported);
        self.subtract_available(agent, resources);
    }

    /// Allocates all of the agent's available resources, which must be plain, and returns them.
    /// Uses their summary, and neither reads nor copies the list.
    pub(crate) fn allocate_all_available(&mut self, agent: u32, client: u32) -> Arc<Resources> {
        let entry = self.agents[agent as usize]
            .as_mut()
            .expect("agent ordinal should be in use");
        let resources = std::mem::replace(&mut entry.available, self.empty_resources.clone());
        let summary = std::mem::replace(&mut entry.available_summary, self.empty_summary.clone());
        self.tree.charge(client, &summary.amounts, 1, 1);
        if !self.quotas.is_empty() {
            // Plain resources all count toward the quota headroom.
            self.quotas
                .on_allocated(self.tree.quota_of(client), &summary.amounts);
        }
        if entry.add_allocation(client, &resources) {
            self.tree.adjust_agent_count(client, 1);
            entry.record_whole_allocation(client, resources.clone(), summary);
        }
        resources
    }

    /// Adds to the client's allocation, without changing the agent's available resources.
    pub(crate) fn track_allocation(
        &mut self,
        agent: u32,
        client: u32,
        resources: &Arc<Resources>,
        change: AllocationChange,
    ) {
        let has_shared = resources.iter().any(|it| it.shared);
        let shared_before = if has_shared {
            self.shared_volumes(agent, client)
        } else {
            Vec::new()
        };
        if self.agent_mut(agent).add_allocation(client, resources) {
            self.tree.adjust_agent_count(client, 1);
        }
        self.charge(client, resources, change);
        if has_shared {
            self.charge_shared_volumes(agent, client, &shared_before);
        }
    }

    /// Releases as much of `resources` as is allocated to the client. They must have no allocation
    /// role.
    pub(crate) fn release(&mut self, agent: u32, client: u32, resources: &Arc<Resources>) {
        let has_shared = resources.iter().any(|it| it.shared);
        let shared_before = if has_shared {
            self.shared_volumes(agent, client)
        } else {
            Vec::new()
        };
        let (removed, is_empty) = self.agent_mut(agent).remove_allocation(client, resources);
        if is_empty {
            self.tree.adjust_agent_count(client, -1);
        }
        self.charge(client, &removed, AllocationChange::Recovered);
        if has_shared {
            self.charge_shared_volumes(agent, client, &shared_before);
        }
        self.refresh_or_mark_stale(agent);
    }

    /// Charges the non-shared resources to the client and to its role's quota.
    fn charge(&mut self, client: u32, resources: &Resources, change: AllocationChange) {
        let amounts = self.dimensions.amounts(resources, |it| !it.shared);
        let (sign, allocation_count) = match change {
            AllocationChange::Reported => (1, 0),
            AllocationChange::Allocated => (1, 1),
            AllocationChange::Recovered => (-1, 0),
        };
        self.tree.charge(client, &amounts, sign, allocation_count);
        if self.quotas.is_empty() {
            return;
        }
        let headroom = self
            .dimensions
            .amounts(resources, quota::is_headroom_resource);
        let quota = self.tree.quota_of(client);
        match change {
            AllocationChange::Allocated => self.quotas.on_allocated(quota, &headroom),
            _ => self.quotas.consume(quota, &headroom, change),
        }
    }

    /// Returns the shared volumes allocated to the client on the agent.
    fn shared_volumes(&self, agent: u32, client: u32) -> Vec<Resource> {
        let held = self.agent(agent).allocated_to(client);
        let shared = held.map(|it| it.shared()).unwrap_or_default();
        shared.iter().cloned().collect()
    }

    fn charge_shared_volumes(&mut self, agent: u32, client: u32, before: &[Resource]) {
        let after = self.shared_volumes(agent, client);
        let contains_volume = |volume: &Resource, volumes: &[Resource]| {
            volumes
                .iter()
                .any(|other| other.is_same_kind(volume) && other.value == volume.value)
        };
        for volume in after.iter().filter(|it| !contains_volume(it, before)) {
            let dimension = self.dimensions.intern(&volume.name);
            self.tree
                .charge_shared_volume(client, agent, volume, dimension);
        }
        for volume in before.iter().filter(|it| !contains_volume(it, &after)) {
            let dimension = self.dimensions.intern(&volume.name);
            self.tree
                .uncharge_shared_volume(client, agent, volume, dimension);
        }
    }
}

/// The cause of a change to a client's allocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AllocationChange {
    /// The caller reported an existing allocation.
    Reported,
    /// A cycle allocated available resources.
    Allocated,
    /// Resources were recovered.
    Recovered,
}

/// Resources partitioned by allocation role. The common single-role case borrows its input.
enum RolePartition<'a> {
    One(&'a Role, &'a Resources),
    Several(BTreeMap<Role, Resources>),
}

impl RolePartition<'_> {
    fn iter(&self) -> impl Iterator<Item = (&Role, &Resources)> {
        let (one, several) = match self {
            RolePartition::One(role, resources) => (Some((*role, *resources)), None),
            RolePartition::Several(parts) => (None, Some(parts.iter())),
        };
        one.into_iter().chain(several.into_iter().flatten())
    }
}

/// Resources grouped by allocation role; see [`split_by_role`].
#[derive(Clone, Debug, Default)]
pub struct ResourcesByRole(Vec<(Role, Arc<Resources>)>);

/// Splits resources by allocation role for [`Allocator::add_split_allocation`].
pub fn split_by_role(resources: &Resources) -> ResourcesByRole {
    if resources.is_empty() {
        return ResourcesByRole::default();
    }
    let partition = partition_by_role(resources);
    let part = |(role, part): (&Role, &Resources)| (role.clone(), Arc::new(part.unallocate()));
    ResourcesByRole(partition.iter().map(part).collect())
}

/// Partitions resources by allocation role. Resources without one count toward `*`.
fn partition_by_role(resources: &Resources) -> RolePartition<'_> {
    let mut roles = resources.iter().map(|it| it.allocation_role.as_ref());
    if let Some(Some(first)) = roles.next()
        && roles.all(|it| it == Some(first))
    {
        return RolePartition::One(first, resources);
    }
    let with_roles = resources.map(|mut it| {
        it.allocation_role.get_or_insert_with(Role::star);
        it
    });
    RolePartition::Several(with_roles.allocations())
}
