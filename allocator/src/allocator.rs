//! The allocator's state and the calls that change it.
//!
//! Agents, frameworks and clients (a framework in a role) are ordinals inside. Every call leaves
//! a mark on the agents for which somebody may now be given something; a cycle looks at no others.

use crate::{
    agent_classes::AgentClasses,
    agents::{AgentClaim, AgentEntry, AgentSpec, RefusalCache, ResourceSummary},
    allocations::AllocationChange,
    amounts::{ResourceDimensions, ScalarAmounts},
    bitset::BitSet,
    cycle::{self, CycleState},
    dirty_agents::DirtyAgents,
    filters::{AgentFilters, ExpiryQueue},
    frameworks::{
        ClientRules, ClientsByRole, FrameworkEntry, FrameworkSpec, MinAllocatable,
        to_min_allocatable,
    },
    index::{self, IdIndex},
    offer_selection::RemainingResources,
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

/// How many agents [`Allocator::request_all`] looks at again.
const AGENTS_RECHECKED_PER_REQUEST: usize = 64;

/// How many totals are remembered for agents that have the same: kinds of machines at hand.
const MAX_CACHED_TOTALS: usize = 16;

/// The allocator; see the crate's documentation. A copy goes on independently.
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
    /// Frameworks with roles whose clients are yet to be made or dropped; some are done by now.
    pub(crate) role_sync_queue: VecDeque<u32>,
    /// By client ordinal.
    pub(crate) rules: Vec<Option<ClientRules>>,
    whitelist: Option<BTreeSet<String>>,
    pub(crate) expiry: ExpiryQueue,
    pub(crate) classes: AgentClasses,
    /// Agents that are claimed.
    pub(crate) claim_count: usize,
    pub(crate) dirty_agents: DirtyAgents,
    pub(crate) round: u64,
    pub(crate) interrupted_cycle: Option<CycleState>,
    recheck_cursor: usize,
    pub(crate) stats: AllocatorStats,
    /// Kept from visit to visit for their memory.
    pub(crate) walk: ClientWalk,
    pub(crate) candidates: Vec<u32>,
    /// Clients that some agent may remember as refusing, or has a filter of.
    pub(crate) refusing_clients: BitSet,
    /// Filters that stand, by client ordinal; short of clients that never had one.
    pub(crate) filter_counts: Vec<u32>,
    pub(crate) remaining: RemainingResources,
    pub(crate) skipped: BitSet,
    /// An empty list, and what is counted of it: for all agents that have nothing left.
    pub(crate) empty_resources: Arc<Resources>,
    pub(crate) empty_summary: Arc<ResourceSummary>,
}

impl Allocator {
    /// An allocator without agents and frameworks. The order in which agents are looked at
    /// is drawn from `seed`.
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
            claim_count: 0,
            dirty_agents: DirtyAgents::default(),
            round: 0,
            interrupted_cycle: None,
            recheck_cursor: 0,
            stats: AllocatorStats::default(),
            walk: ClientWalk::default(),
            candidates: Vec::new(),
            refusing_clients: BitSet::default(),
            filter_counts: Vec::new(),
            remaining: RemainingResources::default(),
            skipped: BitSet::default(),
            empty_resources: Arc::default(),
            empty_summary: Arc::new(ResourceSummary::empty()),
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

    // ------------------------------------------------------------ marks

    /// Someone may be given something of the agent.
    pub(crate) fn mark_pending(&mut self, agent: u32) {
        let entry = self.agents[agent as usize]
            .as_mut()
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

    /// What the agent has available is to be computed anew.
    pub(crate) fn mark_stale(&mut self, agent: u32) {
        let entry = self.agents[agent as usize]
            .as_mut()
            .expect("agent ordinal should be in use");
        self.dirty_agents.mark_stale(agent, entry);
        self.mark_pending(agent);
    }

    /// Asks for a look at every agent. Since every call marks the agents that it concerns, there
    /// is nothing to be found; so that a mark that was forgotten costs time and not resources,
    /// some agents are looked at again, others at each request.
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

    /// A framework comes, or comes back. What it uses is told by [`Allocator::add_allocation`],
    /// before or after.
    pub fn add_framework(&mut self, id: &FrameworkId, spec: FrameworkSpec) {
        let framework = self.ensure_framework(id);
        self.apply_spec(framework, spec);
    }

    /// A framework changed; filters of roles that it left, or that are not suppressed any more, are
    /// dropped.
    pub fn update_framework(&mut self, id: &FrameworkId, spec: FrameworkSpec) {
        if let Some(framework) = self.find_framework(id) {
            self.apply_spec(framework, spec);
        }
    }

    /// A framework is gone, and all that it held is free.
    pub fn remove_framework(&mut self, id: &FrameworkId) {
        let Some(framework) = self.find_framework(id) else {
            return;
        };
        let clients: Vec<u32> = self.framework(framework).clients.ordinals().collect();
        // Of thousands of roles few hold something, as a rule.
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

    /// Offers are made to it.
    pub fn activate_framework(&mut self, id: &FrameworkId) {
        self.modify_spec(id, |spec| spec.active = true);
        self.mark_all_pending();
    }

    /// No offers are made to it; its filters are dropped.
    pub fn deactivate_framework(&mut self, id: &FrameworkId) {
        self.modify_spec(id, |spec| spec.active = false);
        if let Some(framework) = self.find_framework(id) {
            let clients: Vec<u32> = self.framework(framework).clients.ordinals().collect();
            self.remove_filters(&clients);
        }
    }

    /// No offers until [`Allocator::resume_framework`], whatever else happens to it; its filters
    /// stay.
    pub fn pause_framework(&mut self, id: &FrameworkId) {
        if let Some(framework) = self.find_framework(id)
            && self.framework(framework).spec.is_some()
        {
            self.framework_mut(framework).paused = true;
            self.update_active_clients(framework);
        }
    }

    /// Offers again after [`Allocator::pause_framework`].
    pub fn resume_framework(&mut self, id: &FrameworkId) {
        if let Some(framework) = self.find_framework(id) {
            self.framework_mut(framework).paused = false;
            self.update_active_clients(framework);
            self.mark_all_pending();
        }
    }

    /// The framework lets offers lie that others could use, or does so no longer: it is given what
    /// is left when all others were asked, and nobody is told to make room for it.
    pub fn set_dormant(&mut self, id: &FrameworkId, dormant: bool) {
        self.update_priority(id, |it| it.dormant = dormant);
    }

    /// The framework came a moment ago, or is known by now: until then it is given what is left when all
    /// others were asked.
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

    /// No offers for these roles, or for none of its roles when the list is empty. Offers that
    /// were made stay.
    pub fn suppress(&mut self, id: &FrameworkId, roles: &[Role]) {
        self.modify_spec(id, |spec| {
            let all = spec.roles.iter().cloned();
            let requested = roles.iter().filter(|it| spec.roles.contains(*it)).cloned();
            match roles.is_empty() {
                true => spec.suppressed = all.collect(),
                false => spec.suppressed.extend(requested.collect::<Vec<_>>()),
            }
        });
    }

    /// Offers for these roles again, or for all of its roles when the list is empty; their
    /// filters are dropped.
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
        self.mark_all_pending();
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

    /// An agent comes.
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
            class: None,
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
            pending: false,
            in_pending_list: false,
            quota_blocked: false,
            in_quota_blocked_list: false,
            last_trimmed_round: 0,
            last_shared_round: 0,
            claim: None,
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

    /// An agent changed; filters on it are dropped when its attributes did.
    pub fn update_agent(&mut self, id: &AgentId, mut spec: AgentSpec) {
        let Some(agent) = self.find_agent(id) else {
            return;
        };
        let (is_remote, total) = (self.is_remote(&spec), std::mem::take(&mut spec.total));
        let whitelisted = self.is_whitelisted(&spec.hostname);
        let entry = self.agent_mut(agent);
        let dropped = match entry.spec.attributes != spec.attributes {
            true => std::mem::take(&mut entry.filters),
            false => AgentFilters::default(),
        };
        entry.refusal_cache.invalidate_all();
        entry.class = None;
        entry.is_remote = is_remote;
        entry.whitelisted = whitelisted;
        *entry.spec = spec;
        self.decrement_filter_counts(dropped.clients());
        self.set_total(agent, total);
    }

    /// An agent is gone, and all that was held on it.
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
        self.claim_count -= usize::from(self.agent(agent).claim.is_some());
        let removed = self.agents[agent as usize].take();
        self.decrement_filter_counts(removed.iter().flat_map(|it| it.filters.clients()));
        // It may stand in lists, which pass by what is not there any more.
        self.dirty_agents.on_removed(agent);
        for (framework, role) in holders {
            // One that held something in several roles may be gone with the one before.
            if self.frameworks[framework as usize].is_some() {
                self.sync_clients(framework, [&role]);
            }
        }
    }

    /// It is offered.
    pub fn activate_agent(&mut self, id: &AgentId) {
        self.set_active(id, true);
    }

    /// It is not offered. Filters stay.
    pub fn deactivate_agent(&mut self, id: &AgentId) {
        self.set_active(id, false);
    }

    /// Until then, nobody but the framework in this role is given anything of the agent, as long
    /// as it wants offers in the role. Replaces another claim on the agent.
    pub fn claim_agent(
        &mut self,
        id: &AgentId,
        framework: &FrameworkId,
        role: &Role,
        until: Instant,
    ) {
        if let Some(agent) = self.find_agent(id) {
            let claim = AgentClaim {
                framework: framework.clone(),
                role: role.clone(),
                until,
            };
            let before = self.agent_mut(agent).claim.replace(Box::new(claim));
            self.claim_count += usize::from(before.is_none());
            self.expiry.add(until, agent);
            self.mark_pending(agent);
        }
    }

    /// The agent is for everybody again.
    pub fn unclaim_agent(&mut self, id: &AgentId) {
        if let Some(agent) = self.find_agent(id)
            && self.agent_mut(agent).claim.take().is_some()
        {
            self.claim_count -= 1;
            self.mark_pending(agent);
        }
    }

    fn set_active(&mut self, id: &AgentId, active: bool) {
        if let Some(agent) = self.find_agent(id) {
            self.agent_mut(agent).active = active;
            self.mark_pending(agent);
        }
    }

    /// The agent's total changed: a reservation or a volume was made or destroyed, or what can be
    /// oversubscribed is another amount.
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
        self.mark_stale(agent);
        if self.agent(agent).is_available_cached() {
            // Nothing to compute, and at hand.
            self.refresh_available(agent);
        }
    }

    /// One copy for agents that are alike.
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

    /// Counts what is available, or would be.
    pub(crate) fn summarize(&mut self, available: &Resources) -> Arc<ResourceSummary> {
        if available.is_empty() {
            return self.empty_summary.clone();
        }
        let amounts = self.dimensions.amounts(available, |_| true);
        let is_plain = available
            .iter()
            .all(|it| it.is_unreserved() && !it.shared && !it.revocable);
        let headroom = match is_plain {
            true => amounts.clone(),
            false => self
                .dimensions
                .amounts(available, quota::is_headroom_resource),
        };
        Arc::new(ResourceSummary {
            amounts,
            headroom,
            is_plain,
        })
    }

    /// Maintenance of the agent is planned, or not any more. Its next offers say so; what may be
    /// offered to whom is the same.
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

    /// Host names that may be offered; `None` for all.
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

    /// Weight of a role among its siblings in millionths; a million is the default.
    pub fn set_weight(&mut self, role: Role, millionths: u64) {
        self.tree.set_weight(role, millionths.max(1));
    }

    /// The weight of a role in millionths.
    pub fn weight(&self, role: &Role) -> u64 {
        self.tree.weight(role).unwrap_or(DEFAULT_WEIGHT)
    }

    /// Quota of a role and the roles below it; `None` removes it. Quotas of roles within each
    /// other should fit: what the children of a role are guaranteed together is within what the
    /// role is guaranteed, and so are limits. When they do not, each limit binds all the same,
    /// and a guarantee is as good as the room there is.
    pub fn set_quota(&mut self, role: Role, quota: Option<Quota>) {
        self.set_quotas(vec![(role, quota)]);
    }

    /// [`Self::set_quota`] of many roles, which costs hardly more than that of one.
    pub fn set_quotas(&mut self, quotas: Vec<(Role, Option<Quota>)>) {
        if self.quotas.is_empty() && quotas.iter().any(|(_, it)| it.is_some()) {
            for agent in 0..self.agents.len() as u32 {
                self.refresh_available(agent);
            }
            let mut headroom = ScalarAmounts::default();
            for agent in self.agents.iter().flatten() {
                headroom.add(&agent.available_summary.headroom);
            }
            self.quotas.set_headroom(headroom);
        }
        self.quotas.set(&mut self.dimensions, quotas);
        self.tree.on_quotas_changed(&self.quotas);
        self.recompute_quota_consumption();
    }

    /// Counts what is consumed of all quotas, see [`Quota`], after they were set.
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

    /// What a framework holds in a role over all agents; a shared volume counts once per agent.
    pub fn allocated(&self, framework: &FrameworkId, role: &Role) -> Quantities {
        let framework = self.find_framework(framework);
        let client = framework.and_then(|it| self.framework(it).clients.get(role));
        client.map_or_else(Quantities::new, |it| {
            cycle::to_quantities(&self.dimensions, &self.tree.client(it).amounts)
        })
    }

    /// Clients that want offers, in the order in which the next agent is divided.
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

    /// These clients have a filter less; several times those that have several less.
    pub(crate) fn decrement_filter_counts(&mut self, clients: impl IntoIterator<Item = u32>) {
        for client in clients {
            self.filter_counts[client as usize] -= 1;
        }
    }

    /// How many declined offers are remembered for each role that somebody subscribes to.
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

    /// What was done so far: units of work that no clock has a say in.
    pub fn stats(&self) -> AllocatorStats {
        AllocatorStats {
            moves: self.tree.moves,
            sorts: self.tree.sorts,
            constraint_evaluations: self.classes.evaluations,
            ..self.stats
        }
    }

    /// When there may be something to give without another call: when the next filter ends.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.expiry.next()
    }
}
