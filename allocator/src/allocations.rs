//! What frameworks hold of agents: told by the caller, given by a cycle, given back.

use crate::{allocator::Allocator, amounts::ScalarAmounts, index, quota};
use core::time::Duration;
use std::{collections::BTreeMap, sync::Arc};
use tepui_model::{AgentId, FrameworkId, Resource, Resources, Role, time::Instant};

impl Allocator {
    /// Resources (with their allocation roles) that a framework holds already, known to the
    /// allocator or not. What is allocated to no role counts as allocated to `*`.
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

    /// As [`Allocator::add_allocation`], for resources in [`parts`] that many hold alike, on the
    /// agent with this id.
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

    /// Resources come back: an unused offer, an ended task. With `refuse`, what came back is not
    /// offered again to who refused it for that long, or for the allocation interval if that is
    /// longer, and then until the next beat ([`Options::beat`]); a refusal for no time at all is
    /// none.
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

    /// As [`Allocator::recover`], for resources that are told without the role that they are
    /// allocated to; quickest with the list of an [`crate::Allotment`].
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

    /// The ordinals of who gives back, and of which agent, and until when it refuses that; none
    /// when either is not known.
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

    /// What a framework holds was converted (reserved, made a volume ...). The agent's total
    /// changes alike, see [`Allocator::set_agent_total`].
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
        // Added first, so that a client that holds nothing in between is not dropped.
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
        let (added, new_expiry) = entry.filters.add(client, refused, until);
        let after = entry.filters.len();
        self.stats.filters_added += u64::from(added);
        let at = client as usize;
        if at >= self.filter_counts.len() {
            self.filter_counts.resize(at + 1, 0);
        }
        // Those that go are the client's own.
        self.filter_counts[at] = self.filter_counts[at] + after as u32 - before as u32;
        if let Some(new_expiry) = new_expiry {
            self.expiry.add(new_expiry, agent);
        }
    }

    /// Counts `resources`, allocated to nobody, as held by the client.
    fn track_existing(&mut self, agent: u32, client: u32, resources: &Arc<Resources>) {
        self.track_allocation(
            agent,
            client,
            resources,
            AllocationChange::Reported,
            PrecomputedAmounts::default(),
        );
        self.subtract_available(agent, resources);
    }

    /// The same for what a cycle gives.
    pub(crate) fn track_new(
        &mut self,
        agent: u32,
        client: u32,
        resources: &Arc<Resources>,
        precomputed: PrecomputedAmounts,
    ) {
        self.track_allocation(
            agent,
            client,
            resources,
            AllocationChange::Allocated,
            precomputed,
        );
    }

    fn track_allocation(
        &mut self,
        agent: u32,
        client: u32,
        resources: &Arc<Resources>,
        change: AllocationChange,
        mut precomputed: PrecomputedAmounts,
    ) {
        let has_shared = resources.iter().any(|it| it.shared);
        if has_shared {
            // They are charged otherwise.
            precomputed = PrecomputedAmounts::default();
        }
        let shared_before = match has_shared {
            true => self.shared_volumes(agent, client),
            false => Vec::new(),
        };
        if self.agent_mut(agent).add_allocation(client, resources) {
            self.tree.adjust_agent_count(client, 1);
        }
        self.charge(client, resources, change, precomputed);
        if has_shared {
            self.charge_shared_volumes(agent, client, &shared_before);
        }
    }

    /// Takes back what the client holds of `resources`, which are allocated to nobody.
    pub(crate) fn release(&mut self, agent: u32, client: u32, resources: &Arc<Resources>) {
        let has_shared = resources.iter().any(|it| it.shared);
        let shared_before = match has_shared {
            true => self.shared_volumes(agent, client),
            false => Vec::new(),
        };
        let (removed, is_empty) = self.agent_mut(agent).remove_allocation(client, resources);
        if is_empty {
            self.tree.adjust_agent_count(client, -1);
        }
        self.charge(
            client,
            &removed,
            AllocationChange::Recovered,
            PrecomputedAmounts::default(),
        );
        if has_shared {
            self.charge_shared_volumes(agent, client, &shared_before);
        }
        self.mark_stale(agent);
        if self.agent(agent).is_available_cached() {
            // Nothing to compute, and at hand.
            self.refresh_available(agent);
        }
    }

    /// Charges what is not shared to the client and to its role's quota.
    fn charge(
        &mut self,
        client: u32,
        resources: &Resources,
        change: AllocationChange,
        precomputed: PrecomputedAmounts,
    ) {
        let amounts = match precomputed.amounts {
            Some(all) => all,
            None => self.dimensions.amounts(resources, |it| !it.shared),
        };
        let (sign, allocation_count) = match change {
            AllocationChange::Reported => (1, 0),
            AllocationChange::Allocated => (1, 1),
            AllocationChange::Recovered => (-1, 0),
        };
        self.tree.charge(client, &amounts, sign, allocation_count);
        if self.quotas.is_empty() {
            return;
        }
        let headroom = match precomputed.is_all_headroom {
            true => amounts,
            false => self
                .dimensions
                .amounts(resources, quota::is_headroom_resource),
        };
        if change == AllocationChange::Allocated {
            self.quotas
                .adjust_headroom(&headroom, &ScalarAmounts::default());
        }
        let quota = self.tree.quota_of(client);
        self.quotas.consume(quota, &headroom, change);
    }

    /// The shared volumes that the client uses on the agent.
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

/// What is known already of resources that are charged.
#[derive(Debug, Default)]
pub(crate) struct PrecomputedAmounts {
    /// The amounts of all of them, none of which is shared.
    pub(crate) amounts: Option<ScalarAmounts>,
    /// Quotas have a say in all of them.
    pub(crate) is_all_headroom: bool,
}

/// Why what a client holds changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AllocationChange {
    /// It is said to hold more.
    Reported,
    /// A cycle gives it more, of what was free.
    Allocated,
    /// It gives something back.
    Recovered,
}

/// Resources that are all allocated to one role, as mostly, or parts by role.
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

/// Resources by the role that they are allocated to; see [`parts`].
#[derive(Clone, Debug, Default)]
pub struct ResourcesByRole(Vec<(Role, Arc<Resources>)>);

/// Divides resources for [`Allocator::add_parts`].
pub fn split_by_role(resources: &Resources) -> ResourcesByRole {
    if resources.is_empty() {
        return ResourcesByRole::default();
    }
    let partition = partition_by_role(resources);
    let part = |(role, part): (&Role, &Resources)| (role.clone(), Arc::new(part.unallocate()));
    ResourcesByRole(partition.iter().map(part).collect())
}

/// Parts by allocation role; what has none counts as allocated to `*`.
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
