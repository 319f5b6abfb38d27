//! The allocator's state and the calls that modify it.
//!
//! Internally, agents, frameworks and clients (a framework in one role) are identified by ordinals,
//! which are slot indexes. Every call marks the agents on which it may have made an allocation
//! possible; a cycle visits only those.

use crate::{
    agent_classes::AgentClasses,
    agents::{AgentEntry, AgentSpec, RefusalCache, ResourceSummary},
    allocations::AllocationChange,
    amounts::{ResourceDimensions, ScalarAmounts},
    bitset::BitSet,
    ceilings::Ceilings,
    cycle::{self, CycleState},
    dirty_agents::DirtyAgents,
    filters::{AgentFilters, ExpiryQueue},
    frameworks::{
        ClientRules, ClientsByRole, FrameworkEntry, FrameworkSpec, MinAllocatable,
        to_min_allocatable,
    },
    index::{self, IdIndex},
    options::{AllocatorOptions, Quota},
    quota::{self, QuotaTracker},
    share::DEFAULT_WEIGHT,
    stats::AllocatorStats,
    tree::{ClientWalk, RoleTree},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};
use tepui_model::{AgentId, FrameworkId, Quantities, Resources, Role, time::Instant, wire};

/// Number of agents rechecked by each call to [`Allocator::recheck_some_agents`].
const AGENTS_RECHECKED_PER_REQUEST: usize = 64;

/// Number of recent agent totals cached so that agents on the same type of host share one list.
const MAX_CACHED_TOTALS: usize = 16;

/// The hierarchical DRF allocator; see the crate documentation. A clone is fully independent.
#[derive(Clone, Debug)]
pub struct Allocator {
    pub(crate) options: AllocatorOptions,
    pub(crate) seed: u64,
    pub(crate) dimensions: ResourceDimensions,
    pub(crate) min_allocatable: MinAllocatable,
    pub(crate) tree: RoleTree,
    pub(crate) quotas: QuotaTracker,
    pub(crate) agents: Vec<Option<AgentEntry>>,
    pub(crate) free_agents: Vec<u32>,
    recent_totals: VecDeque<(Arc<Resources>, Arc<ResourceSummary>)>,
    pub(crate) agent_by_id: IdIndex,
    pub(crate) frameworks: Vec<Option<FrameworkEntry>>,
    pub(crate) free_frameworks: Vec<u32>,
    pub(crate) framework_by_id: IdIndex,
    /// Frameworks with clients still to be added or removed. Entries may be stale.
    pub(crate) role_sync_queue: VecDeque<u32>,
    /// Indexed by client ordinal.
    pub(crate) rules: Vec<Option<ClientRules>>,
    whitelist: Option<BTreeSet<String>>,
    pub(crate) expiry: ExpiryQueue,
    pub(crate) classes: AgentClasses,
    pub(crate) dirty_agents: DirtyAgents,
    pub(crate) round: u64,
    pub(crate) interrupted_cycle: Option<CycleState>,
    recheck_cursor: usize,
    pub(crate) ceilings: Option<Ceilings>,
    pub(crate) stats: AllocatorStats,
    /// Clients that may have a cached refusal or a filter on some agent.
    pub(crate) refusing_clients: BitSet,
    /// Number of active filters, indexed by client ordinal. Trailing clients that never had a
    /// filter are absent.
    pub(crate) filter_counts: Vec<u32>,
    /// An empty resource list and its summary, shared by all agents with nothing available.
    pub(crate) empty_resources: Arc<Resources>,
    pub(crate) empty_summary: Arc<ResourceSummary>,
}

impl Allocator {
    /// Creates an allocator with no agents or frameworks. `seed` determines the order in which
    /// agents are visited.
    pub fn new(options: AllocatorOptions, seed: u64) -> Allocator {
        let mut dimensions = ResourceDimensions::default();
        let mut tree = RoleTree::new();
        for name in &options.fair_sharing_excluded {
            tree.exclude(dimensions.intern(&name.as_str().into()));
        }
        Allocator {
            min_allocatable: to_min_allocatable(&mut dimensions, &options.min_allocatable),
            options,
            seed,
            dimensions,
            tree,
            quotas: QuotaTracker::default(),
            agents: Vec::new(),
            free_agents: Vec::new(),
            recent_totals: VecDeque::new(),
            agent_by_id: IdIndex::default(),
            frameworks: Vec::new(),
            free_frameworks: Vec::new(),
            framework_by_id: IdIndex::default(),
            role_sync_queue: VecDeque::new(),
            rules: Vec::new(),
            whitelist: None,
            expiry: ExpiryQueue::default(),
            classes: AgentClasses::default(),
            dirty_agents: DirtyAgents::default(),
            round: 0,
            interrupted_cycle: None,
            recheck_cursor: 0,
            ceilings: None,
            stats: AllocatorStats::default(),
            refusing_clients: BitSet::default(),
            filter_counts: Vec::new(),
            empty_resources: Arc::default(),
            empty_summary: Arc::default(),
        }
    }

    pub(crate) fn agent(&self, agent: u32) -> &AgentEntry {
        let slot = self.agents.get(agent as usize);
        slot.and_then(Option::as_ref)
            .expect("agent ordinal should be in use")
    }

    pub(crate) fn agent_mut(&mut self, agent: u32) -> &mut AgentEntry {
        let slot = self.agents.get_mut(agent as usize);
        slot.and_then(Option::as_mut)
            .expect("agent ordinal should be in use")
    }

    pub(crate) fn framework(&self, framework: u32) -> &FrameworkEntry {
        let slot = self.frameworks.get(framework as usize);
        slot.and_then(Option::as_ref)
            .expect("framework ordinal should be in use")
    }

    pub(crate) fn framework_mut(&mut self, framework: u32) -> &mut FrameworkEntry {
        let slot = self.frameworks.get_mut(framework as usize);
        slot.and_then(Option::as_mut)
            .expect("framework ordinal should be in use")
    }

    pub(crate) fn find_agent(&self, id: &AgentId) -> Option<u32> {
        let has_id = |it: u32| self.agent(it).id == *id;
        self.agent_by_id.get(index::hash(id.as_str()), has_id)
    }

    pub(crate) fn find_framework(&self, id: &FrameworkId) -> Option<u32> {
        let has_id = |it: u32| self.framework(it).id == *id;
        self.framework_by_id.get(index::hash(id.as_str()), has_id)
    }

    pub(crate) fn find_client(&self, id: &FrameworkId, role: &Role) -> Option<u32> {
        let framework = self.framework(self.find_framework(id)?);
        framework.clients.get(role)
    }

    // ------------------------------------------------------------ dirty tracking

    /// Marks the agent for a visit because a client may be offered its resources.
    pub(crate) fn mark_pending(&mut self, agent: u32) {
        let entry = self.agents[agent as usize]
            .as_ref()
            .expect("agent ordinal should be in use");
        self.dirty_agents
            .mark_pending(agent, entry, self.interrupted_cycle.is_some());
    }

    pub(crate) fn mark_all_pending(&mut self) {
        if self.dirty_agents.all_pending && self.interrupted_cycle.is_none() {
            return;
        }
        self.dirty_agents.all_pending = true;
        for agent in 0..self.agents.len() {
            if self.agents[agent].is_some() {
                self.mark_pending(agent as u32);
            }
        }
    }

    /// Marks the agent's available resources for recomputation.
    pub(crate) fn mark_stale(&mut self, agent: u32) {
        let entry = self.agents[agent as usize]
            .as_mut()
            .expect("agent ordinal should be in use");
        self.dirty_agents.mark_stale(agent, entry);
        self.mark_pending(agent);
    }

    /// Like [`Self::mark_stale`], but refreshes the available resources immediately if the result
    /// is cached, while the agent is in the CPU cache.
    pub(crate) fn refresh_or_mark_stale(&mut self, agent: u32) {
        let entry = self.agent_mut(agent);
        if !entry.is_available_cached() {
            return self.mark_stale(agent);
        }
        entry.stale = true;
        self.mark_pending(agent);
        self.refresh_available(agent);
    }

    /// Marks a rotating subset of the agents as pending and clears their refusal caches.
    ///
    /// Every call already marks the agents that it affects, so this should find nothing. It is a
    /// safety net: a missed mark delays an allocation instead of stranding the resources.
    pub fn recheck_some_agents(&mut self) {
        let slots = self.agents.len();
        for _ in 0..AGENTS_RECHECKED_PER_REQUEST.min(slots) {
            self.recheck_cursor = (self.recheck_cursor + 1) % slots;
            if let Some(entry) = &mut self.agents[self.recheck_cursor] {
                entry.refusal_cache.invalidate_all();
                self.mark_pending(self.recheck_cursor as u32);
            }
        }
    }

    // ------------------------------------------------------------ frameworks

    /// Adds a new or resubscribing framework. Its existing allocations are reported with
    /// [`Allocator::add_allocation`], before or after this call.
    pub fn add_framework(&mut self, id: &FrameworkId, spec: FrameworkSpec) {
        let framework = self.ensure_framework(id);
        self.apply_spec(framework, spec);
    }

    /// Updates a framework's spec. Removes the filters of roles that it left or unsuppressed.
    pub fn update_framework(&mut self, id: &FrameworkId, spec: FrameworkSpec) {
        if let Some(framework) = self.find_framework(id) {
            self.apply_spec(framework, spec);
        }
    }

    /// Removes a framework and frees all its allocations.
    pub fn remove_framework(&mut self, id: &FrameworkId) {
        let Some(framework) = self.find_framework(id) else {
            return;
        };
        let clients: Vec<u32> = self.framework(framework).clients.ordinals().collect();
        // A framework may have thousands of roles, but usually few of them have allocations.
        let holders = clients.iter().copied();
        let holders: Vec<u32> = holders
            .filter(|it| self.tree.client(*it).agent_count > 0)
            .collect();
        for agent in 0..self.agents.len() {
            let Some(it) = &self.agents[agent] else {
                continue;
            };
            let allocation_of =
                |client: &u32| it.allocated_to(*client).cloned().map(|r| (*client, r));
            let held: Vec<(u32, Arc<Resources>)> =
                holders.iter().filter_map(allocation_of).collect();
            for (client, resources) in held {
                self.release(agent as u32, client, &resources);
            }
        }
        self.update_priority(id, |it| (it.dormant, it.is_newcomer) = (false, false));
        let it = self.framework_mut(framework);
        (it.spec, it.paused) = (None, false);
        for client in &clients {
            self.tree.set_subscribed(*client, false);
        }
        self.update_active_clients(framework);
        self.remove_filters(&clients);
        self.sync_all_clients(framework);
    }

    /// Enables offers to the framework.
    pub fn activate_framework(&mut self, id: &FrameworkId) {
        self.modify_spec(id, |spec| spec.active = true);
        self.mark_all_pending();
    }

    /// Stops offers to the framework and removes its filters.
    pub fn deactivate_framework(&mut self, id: &FrameworkId) {
        self.modify_spec(id, |spec| spec.active = false);
        if let Some(framework) = self.find_framework(id) {
            let clients: Vec<u32> = self.framework(framework).clients.ordinals().collect();
            self.remove_filters(&clients);
        }
    }

    /// Stops offers to the framework until [`Allocator::resume_framework`], regardless of other
    /// updates. Its filters are kept.
    pub fn pause_framework(&mut self, id: &FrameworkId) {
        if let Some(framework) = self.find_framework(id)
            && self.framework(framework).spec.is_some()
        {
            self.framework_mut(framework).paused = true;
            self.update_active_clients(framework);
        }
    }

    /// Resumes offers after [`Allocator::pause_framework`].
    pub fn resume_framework(&mut self, id: &FrameworkId) {
        if let Some(framework) = self.find_framework(id) {
            self.framework_mut(framework).paused = false;
            self.update_active_clients(framework);
            self.mark_all_pending();
        }
    }

    /// Sets whether the framework is dormant, that is, leaves offers idle that others could use. A
    /// dormant framework is served after all others, and no offers are rescinded on its behalf.
    pub fn set_dormant(&mut self, id: &FrameworkId, dormant: bool) {
        self.update_priority(id, |it| it.dormant = dormant);
    }

    /// Sets whether the framework has only just subscribed. A newcomer is served after all other
    /// frameworks.
    pub fn set_newcomer(&mut self, id: &FrameworkId, is_newcomer: bool) {
        self.update_priority(id, |it| it.is_newcomer = is_newcomer);
    }

    fn update_priority(&mut self, id: &FrameworkId, change: impl FnOnce(&mut FrameworkEntry)) {
        if let Some(framework) = self.find_framework(id)
            && self.framework(framework).spec.is_some()
        {
            let it = self.framework_mut(framework);
            change(it);
            let (dormant, is_deprioritized) = (it.dormant, it.dormant || it.is_newcomer);
            let it = self.frameworks[framework as usize].as_ref();
            for client in it.into_iter().flat_map(|it| it.clients.ordinals()) {
                self.tree.dormant.assign(client, dormant);
                self.tree.deprioritized.assign(client, is_deprioritized);
            }
        }
    }

    /// Suppresses offers for `roles`, or for all of the framework's roles if the list is empty.
    /// Outstanding offers are not affected.
    pub fn suppress(&mut self, id: &FrameworkId, roles: &[Role]) {
        self.modify_spec(id, |spec| {
            let all = spec.roles.iter().cloned();
            let requested = roles.iter().filter(|it| spec.roles.contains(*it)).cloned();
            if roles.is_empty() {
                spec.suppressed = all.collect();
            } else {
                spec.suppressed.extend(requested.collect::<Vec<_>>())
            }
        });
    }

    /// Resumes offers for `roles`, or for all of the framework's roles if the list is empty, and
    /// removes their filters.
    pub fn revive(&mut self, id: &FrameworkId, roles: &[Role]) {
        let roles: BTreeSet<&Role> = roles.iter().collect();
        self.modify_spec(id, |spec| {
            spec.suppressed
                .retain(|it| !roles.is_empty() && !roles.contains(it));
        });
        let Some(framework) = self.find_framework(id) else {
            return;
        };
        let all = self.framework(framework).clients.iter();
        let revived = all.filter(|(role, _)| roles.is_empty() || roles.contains(role));
        let clients: Vec<u32> = revived.map(|(_, client)| client).collect();
        self.remove_filters(&clients);
        self.mark_pending_for(&clients);
    }

    pub(crate) fn ensure_framework(&mut self, id: &FrameworkId) -> u32 {
        if let Some(framework) = self.find_framework(id) {
            return framework;
        }
        let framework = FrameworkEntry {
            id: id.clone(),
            spec: None,
            paused: false,
            dormant: false,
            is_newcomer: false,
            clients: ClientsByRole::default(),
            unsynced_roles: Vec::new(),
        };
        let ordinal = match self.free_frameworks.pop() {
            Some(ordinal) => {
                self.frameworks[ordinal as usize] = Some(framework);
                ordinal
            }
            None => {
                self.frameworks.push(Some(framework));
                self.frameworks.len() as u32 - 1
            }
        };
        self.framework_by_id
            .insert(index::hash(id.as_str()), ordinal);
        ordinal
    }

    fn modify_spec(&mut self, id: &FrameworkId, change: impl FnOnce(&mut FrameworkSpec)) {
        if let Some(framework) = self.find_framework(id)
            && let Some(spec) = &mut self.framework_mut(framework).spec
        {
            change(spec);
            self.update_active_clients(framework);
        }
    }

    // ------------------------------------------------------------ agents

    /// Adds an agent, or updates it if it already exists.
    pub fn add_agent(&mut self, id: &AgentId, spec: AgentSpec, active: bool) {
        if let Some(agent) = self.find_agent(id) {
            self.agent_mut(agent).active = active;
            self.update_agent(id, spec);
            return;
        }
        let agent = AgentEntry {
            id: id.clone(),
            id_hash: index::hash(id.as_str()),
            total: self.empty_resources.clone(),
            total_summary: self.empty_summary.clone(),
            class: self.classify(&spec),
            capabilities: spec.capabilities,
            active,
            whitelisted: self.is_whitelisted(&spec.hostname),
            unavailability: None,
            is_remote: self.is_remote(&spec),
            has_gpus: false,
            allocated: Vec::new(),
            whole_allocation: None,
            available: self.empty_resources.clone(),
            available_summary: self.empty_summary.clone(),
            stale: false,
            refusal_cache: RefusalCache::new(&self.empty_resources),
            filters: AgentFilters::default(),
            quota_blocked: false,
            in_quota_blocked_list: false,
            last_trimmed_round: 0,
            last_shared_round: 0,
            claims: Box::default(),
            hold: None,
            is_open_despite_gpus: false,
            condition: None,
            spec: Box::new(spec),
        };
        let mut agent = agent;
        let total = std::mem::take(&mut agent.spec.total);
        let ordinal = match self.free_agents.pop() {
            Some(ordinal) => {
                self.agents[ordinal as usize] = Some(agent);
                ordinal
            }
            None => {
                self.agents.push(Some(agent));
                self.agents.len() as u32 - 1
            }
        };
        self.agent_by_id.insert(index::hash(id.as_str()), ordinal);
        self.set_total(ordinal, total);
    }

    /// Updates an agent's spec. Removes the agent's filters if its attributes changed.
    pub fn update_agent(&mut self, id: &AgentId, mut spec: AgentSpec) {
        let Some(agent) = self.find_agent(id) else {
            return;
        };
        let (is_remote, total) = (self.is_remote(&spec), std::mem::take(&mut spec.total));
        let (whitelisted, class) = (self.is_whitelisted(&spec.hostname), self.classify(&spec));
        let entry = self.agent_mut(agent);
        let dropped = if entry.spec.attributes != spec.attributes {
            std::mem::take(&mut entry.filters)
        } else {
            AgentFilters::default()
        };
        entry.refusal_cache.invalidate_all();
        entry.class = class;
        entry.capabilities = spec.capabilities;
        entry.is_remote = is_remote;
        entry.whitelisted = whitelisted;
        *entry.spec = spec;
        self.decrement_filter_counts(dropped.clients());
        self.set_total(agent, total);
    }

    /// Returns the class of an agent that is being added or updated.
    fn classify(&mut self, spec: &AgentSpec) -> u32 {
        // Agent churn with ever-changing attributes leaves unused classes behind.
        if self.classes.needs_compaction(self.agents.len()) {
            self.classes.clear();
            for entry in self.agents.iter_mut().flatten() {
                entry.class = self.classes.class_of(&entry.spec);
            }
        }
        self.classes.class_of(spec)
    }

    /// Removes an agent and all allocations on it.
    pub fn remove_agent(&mut self, id: &AgentId) {
        let Some(agent) = self.find_agent(id) else {
            return;
        };
        self.set_total(agent, Resources::new());
        let mut holders = Vec::new();
        for (client, resources) in self.agent(agent).allocated.clone() {
            self.release(agent, client, &resources);
            let client = self.tree.client(client);
            holders.push((client.framework, client.role.clone()));
        }
        self.refresh_available(agent);
        self.agent_by_id.remove(index::hash(id.as_str()), agent);
        let removed = self.agents[agent as usize].take();
        self.decrement_filter_counts(removed.iter().flat_map(|it| it.filters.clients()));
        // The dirty lists may still contain the ordinal; their readers skip removed agents.
        self.dirty_agents.on_removed(agent);
        for (framework, role) in holders {
            // A framework with allocations in several roles may have been removed in an earlier
            // iteration.
            if self.frameworks[framework as usize].is_some() {
                self.sync_clients(framework, [&role]);
            }
        }
    }

    /// Enables offers of the agent's resources.
    pub fn activate_agent(&mut self, id: &AgentId) {
        self.set_active(id, true);
    }

    /// Stops offers of the agent's resources. Its filters are kept.
    pub fn deactivate_agent(&mut self, id: &AgentId) {
        self.set_active(id, false);
    }

    /// Sets the fault that explanations give as the reason while the agent is inactive.
    pub fn set_agent_condition(&mut self, id: &AgentId, description: Option<&'static str>) {
        if let Some(agent) = self.find_agent(id) {
            self.agent_mut(agent).condition = description;
        }
    }

    /// Sets whether an agent is exempt from `--filter_gpu_resources`.
    pub fn set_open_despite_gpus(&mut self, id: &AgentId, is_open: bool) {
        if let Some(agent) = self.find_agent(id)
            && self.agent(agent).is_open_despite_gpus != is_open
        {
            self.agent_mut(agent).is_open_despite_gpus = is_open;
            self.agent_mut(agent).refusal_cache.invalidate_all();
            self.mark_pending(agent);
        }
    }

    fn set_active(&mut self, id: &AgentId, active: bool) {
        if let Some(agent) = self.find_agent(id) {
            self.agent_mut(agent).active = active;
            self.mark_pending(agent);
        }
    }

    /// Sets the agent's total resources, after a reservation or volume was created or destroyed or
    /// the oversubscribed amount changed.
    pub fn set_agent_total(&mut self, id: &AgentId, total: &Resources) {
        if let Some(agent) = self.find_agent(id) {
            self.set_total(agent, total.clone());
        }
    }

    fn set_total(&mut self, agent: u32, total: Resources) {
        let before = self.agent(agent).total.clone();
        if *before != total {
            let old_summary = self.agent(agent).total_summary.clone();
            let (total, summary) = self.intern_total(total);
            self.tree
                .change_total(&old_summary.amounts, &summary.amounts);
            self.quotas
                .charge_reservations(&mut self.dimensions, &before, -1);
            self.quotas
                .charge_reservations(&mut self.dimensions, &total, 1);
            let it = self.agent_mut(agent);
            let has_gpus = total.gpus().is_some_and(|it| !it.is_zero());
            if it.has_gpus != has_gpus {
                it.has_gpus = has_gpus;
                it.refusal_cache.invalidate_all();
            }
            it.total = total;
            it.total_summary = summary;
            it.whole_allocation = None;
        }
        self.refresh_or_mark_stale(agent);
    }

    /// Returns the total and its summary, shared with recent agents that have an equal total.
    fn intern_total(&mut self, total: Resources) -> (Arc<Resources>, Arc<ResourceSummary>) {
        if let Some(interned) = self.recent_totals.iter().find(|it| *it.0 == total) {
            return interned.clone();
        }
        let summary = self.summarize(&total);
        let interned = (Arc::new(total), summary);
        if self.recent_totals.len() == MAX_CACHED_TOTALS {
            self.recent_totals.pop_front();
        }
        self.recent_totals.push_back(interned.clone());
        interned
    }

    /// Computes the summary of a resource list.
    pub(crate) fn summarize(&mut self, available: &Resources) -> Arc<ResourceSummary> {
        if available.is_empty() {
            return self.empty_summary.clone();
        }
        Arc::new(ResourceSummary::new(&mut self.dimensions, available))
    }

    /// Sets or clears the agent's planned maintenance. It is reported in subsequent offers and does
    /// not affect which clients are offered the agent.
    pub fn set_unavailability(
        &mut self,
        id: &AgentId,
        unavailability: Option<wire::Unavailability>,
    ) {
        if let Some(agent) = self.find_agent(id) {
            let entry = self.agent_mut(agent);
            if entry.unavailability.as_deref() != unavailability.as_ref() {
                entry.unavailability = unavailability.map(Box::new);
                self.mark_pending(agent);
            }
        }
    }

    /// Sets the hostnames whose agents may be offered. `None` allows all.
    pub fn set_whitelist(&mut self, hosts: Option<BTreeSet<String>>) {
        self.whitelist = hosts;
        for agent in 0..self.agents.len() {
            let Some(entry) = &self.agents[agent] else {
                continue;
            };
            let whitelisted = self.is_whitelisted(&entry.spec.hostname);
            self.agent_mut(agent as u32).whitelisted = whitelisted;
            self.mark_pending(agent as u32);
        }
    }

    fn is_whitelisted(&self, hostname: &str) -> bool {
        self.whitelist
            .as_ref()
            .is_none_or(|it| it.contains(hostname))
    }

    fn is_remote(&self, spec: &AgentSpec) -> bool {
        match (&self.options.region, &spec.domain) {
            (Some(region), Some(domain)) => **region != *domain.region,
            _ => false,
        }
    }

    // ------------------------------------------------------------ settings

    /// Sets a role's weight relative to its siblings, in millionths. The default is 1,000,000.
    pub fn set_weight(&mut self, role: Role, millionths: u64) {
        self.tree.set_weight(role, millionths.max(1));
    }

    /// Returns a role's weight in millionths.
    pub fn weight(&self, role: &Role) -> u64 {
        self.tree.weight(role).unwrap_or(DEFAULT_WEIGHT)
    }

    /// Sets the quota of a role and its subroles; `None` removes it.
    ///
    /// Nested quotas should be consistent: the children's guarantees together should not exceed the
    /// parent's, and likewise for limits. If they are not, every limit is still enforced, and
    /// guarantees are satisfied as far as capacity allows.
    pub fn set_quota(&mut self, role: Role, quota: Option<Quota>) {
        self.set_quotas(vec![(role, quota)]);
    }

    /// Batch form of [`Self::set_quota`]. Costs little more than setting a single quota.
    pub fn set_quotas(&mut self, quotas: Vec<(Role, Option<Quota>)>) {
        if self.quotas.is_empty() && quotas.iter().any(|(_, it)| it.is_some()) {
            for agent in 0..self.agents.len() as u32 {
                self.refresh_available(agent);
            }
            let mut headroom = ScalarAmounts::default();
            for agent in self.agents.iter().flatten() {
                headroom.add(agent.available_summary.headroom());
            }
            self.quotas.set_headroom(headroom);
        }
        self.quotas.set(&mut self.dimensions, quotas);
        self.tree.on_quotas_changed(&self.quotas);
        self.recompute_quota_consumption();
    }

    /// Recomputes the consumption of every [`Quota`] after quotas were set.
    fn recompute_quota_consumption(&mut self) {
        let (quotas, dimensions) = (&mut self.quotas, &mut self.dimensions);
        for agent in self.agents.iter().flatten() {
            quotas.charge_reservations(dimensions, &agent.total, 1);
            for (client, resources) in &agent.allocated {
                let nearest = self.tree.quota_of(*client);
                if nearest.is_some() {
                    let headroom = dimensions.amounts(resources, quota::is_headroom_resource);
                    quotas.consume(nearest, &headroom, AllocationChange::Reported);
                }
            }
        }
    }

    /// Returns a framework's allocation in a role, summed over all agents. A shared volume counts
    /// once per agent.
    pub fn allocated(&self, framework: &FrameworkId, role: &Role) -> Quantities {
        let framework = self.find_framework(framework);
        let client = framework.and_then(|it| self.framework(it).clients.get(role));
        client.map_or_else(Quantities::new, |it| {
            cycle::to_quantities(&self.dimensions, &self.tree.client(it).amounts)
        })
    }

    /// Returns the clients that want offers, in the order in which the next agent will be offered
    /// to them.
    pub fn client_order(&mut self) -> Vec<(Role, FrameworkId)> {
        self.tree.sort();
        let mut normal_priority = BitSet::default();
        normal_priority.union_with_difference(&self.tree.active, &self.tree.deprioritized);
        let mut walk = ClientWalk::default();
        let mut order = Vec::new();
        for skip in [&self.tree.deprioritized, &normal_priority] {
            walk.restart(false);
            while let Some(client) = walk.next(&self.tree, skip) {
                let entry = self.tree.client(client);
                order.push((entry.role.clone(), entry.framework_id.clone()));
            }
        }
        order
    }

    /// Decrements the filter count of each client, once per occurrence in `clients`.
    pub(crate) fn decrement_filter_counts(&mut self, clients: impl IntoIterator<Item = u32>) {
        for client in clients {
            self.filter_counts[client as usize] -= 1;
        }
    }

    /// Returns the number of active offer filters for each role that has a subscribed framework.
    pub fn filter_counts_by_role(&self) -> BTreeMap<Role, u64> {
        let mut filters = BTreeMap::new();
        let clients = self.frameworks.iter().flatten();
        for (role, client) in clients.flat_map(|it| it.clients.iter()) {
            if self.tree.client(client).is_subscribed {
                let count = self.filter_counts.get(client as usize).copied();
                *filters.entry(role.clone()).or_default() += u64::from(count.unwrap_or(0));
            }
        }
        filters
    }

    /// Returns counters of the work done so far. They are deterministic and independent of timing.
    pub fn stats(&self) -> AllocatorStats {
        AllocatorStats {
            moves: self.tree.moves,
            ..self.stats
        }
    }

    /// Returns the earliest time at which a filter may expire, which can make an
    /// allocation possible without another call.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.expiry.next()
    }
}
