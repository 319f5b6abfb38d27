//! Allocation cycles: each agent in turn is offered to the clients in DRF order.
//!
//! A cycle visits the pending agents in an order derived from the seed, the round and the agent ID.
//! If a guarantee is unsatisfied, the cycle has two stages: one for guarantees, then one in a
//! different order for all other allocations. A cycle can be interrupted between two agents. An
//! agent that becomes pending during the interruption is visited in the same cycle if its position
//! is still ahead, and otherwise in the next cycle.

use crate::{
    agent_order::{AgentQueue, AgentSortKey, StageOrder},
    agents::ResourceSummary,
    allocations::PrecomputedAmounts,
    allocator::Allocator,
    amounts::{ResourceDimensions, ScalarAmounts},
    bitset::{BitSet, DifferenceSize},
    frameworks::ClientRules,
    offer_selection::{DiscardReasons, LONG_LIST_THRESHOLD, OfferDecision, RemainingResources},
};
use std::sync::Arc;
use tepui_model::{AgentId, FrameworkId, Quantities, Resources, Role, Scalar, time::Instant};

/// Resources of one agent selected for one framework in one role. They are already counted as
/// allocated.
#[derive(Clone, Debug, PartialEq)]
pub struct OfferAllocation {
    /// The framework that receives the resources.
    pub framework: FrameworkId,
    /// The role that they are allocated to.
    pub role: Role,
    /// The agent that they are on.
    pub agent: AgentId,
    /// The resources, without an allocation role. If all available resources were allocated, this
    /// is the agent's own list, which [`Allocator::recover_allocation`] recognizes by pointer.
    pub resources: Arc<Resources>,
}

impl OfferAllocation {
    /// Returns the resources with their allocation role set.
    pub fn with_allocation_role(&self) -> Resources {
        self.resources.allocate(&self.role)
    }
}

/// The result of one slice of an allocation cycle.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CycleSlice {
    /// The allocations, in the order in which they were made.
    pub allocations: Vec<OfferAllocation>,
    /// Whether the work budget ran out, so that the caller must call again.
    pub has_more: bool,
    /// The position reached, or `None` if the cycle is complete.
    pub progress: Option<CycleProgress>,
}

/// The position of an interrupted cycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CycleProgress {
    /// Whether the cycle is still in the guarantee stage.
    pub is_guarantee_stage: bool,
    /// The sort key of the last visited agent, or `None` before the first visit.
    pub last_visited: Option<AgentSortKey>,
}

/// The state of a cycle in progress.
#[derive(Clone, Debug)]
pub(crate) struct CycleState {
    is_guarantee_stage: bool,
    order: StageOrder,
    last_visited: Option<AgentSortKey>,
    queue: AgentQueue,
}

/// Fixed cost of visiting an agent, in work units. Evaluating a client costs one unit.
const VISIT_COST: u32 = 4;
/// Up to this many candidate clients are sorted directly instead of walking the role tree.
const MAX_SORTED_CANDIDATES: usize = 24;
/// Number of skipped clients that count as one work unit.
const SKIPS_PER_WORK_UNIT: u32 = 32;

/// Converts amounts to named quantities, omitting zeros and saturating on overflow.
pub(crate) fn to_quantities(
    dimensions: &ResourceDimensions,
    amounts: &ScalarAmounts,
) -> Quantities {
    let millis = |it: i128| i64::try_from(it).unwrap_or(i64::MAX);
    let named = amounts
        .iter()
        .map(|(at, it)| (dimensions.name(at).clone(), Scalar::from_millis(millis(it))));
    named.collect()
}

impl Allocator {
    /// Starts an allocation cycle or resumes an interrupted one.
    ///
    /// `budget` limits the work of this slice; evaluating one client costs one unit. The slice ends
    /// after the agent that exhausts the budget, so it always makes progress.
    pub fn allocate(&mut self, now: Instant, budget: u32) -> CycleSlice {
        self.dirty_agents.all_pending = false;
        self.expire_filters(now);
        self.refresh_stale();
        self.requeue_quota_blocked();
        let mut cycle = match self.interrupted_cycle.take() {
            Some(cycle) => self.resume_cycle(cycle),
            None => {
                self.round += 1;
                self.stats.cycles += 1;
                self.dirty_agents.changed_mid_cycle = false;
                self.begin_stage(self.quotas.has_unsatisfied_guarantees())
            }
        };
        // Most agents produce a single allocation.
        let capacity = self
            .dirty_agents
            .max_pending()
            .min((budget / VISIT_COST) as usize);
        let mut allocations = Vec::with_capacity(capacity);
        let mut work = 0;
        loop {
            if work >= budget && work > 0 {
                let progress = CycleProgress {
                    is_guarantee_stage: cycle.is_guarantee_stage,
                    last_visited: cycle.last_visited.clone(),
                };
                self.interrupted_cycle = Some(cycle);
                return CycleSlice {
                    allocations,
                    has_more: true,
                    progress: Some(progress),
                };
            }
            if cycle.is_guarantee_stage && !self.quotas.has_unsatisfied_guarantees() {
                // All guarantees are satisfied; continue with the second stage.
                cycle = self.begin_stage(false);
            }
            let Some((sort_key, agent)) = cycle.queue.pop() else {
                if cycle.is_guarantee_stage {
                    cycle = self.begin_stage(false);
                    continue;
                }
                break;
            };
            let is_guarantee_stage = cycle.is_guarantee_stage;
            let entry = self.agents.get(agent as usize).and_then(Option::as_ref);
            // The ordinal may have been reused by another agent, which has its own sort key.
            let is_due = entry.is_some_and(|it| {
                it.pending && it.is_eligible() && cycle.order.has_sort_key(it, &sort_key)
            });
            cycle.last_visited = Some(sort_key);
            if is_due {
                self.stats.agents_visited += 1;
                work +=
                    VISIT_COST + self.visit_agent(now, agent, is_guarantee_stage, &mut allocations);
            }
        }
        self.dirty_agents
            .end_cycle(&mut self.agents, &mut self.free_agents);
        CycleSlice {
            allocations,
            has_more: false,
            progress: None,
        }
    }

    fn begin_stage(&mut self, is_guarantee_stage: bool) -> CycleState {
        self.dirty_agents.clear_pending_mid_cycle();
        let order = StageOrder::new(&self.options, self.seed, self.round, is_guarantee_stage);
        CycleState {
            is_guarantee_stage,
            order,
            last_visited: None,
            queue: order.queue(self.dirty_agents.pending(&self.agents)),
        }
    }

    fn resume_cycle(&mut self, mut cycle: CycleState) -> CycleState {
        for agent in self.dirty_agents.take_pending_mid_cycle() {
            let Some(Some(entry)) = self.agents.get(agent as usize) else {
                continue;
            };
            let sort_key = cycle.order.sort_key(entry);
            if cycle
                .last_visited
                .as_ref()
                .is_none_or(|last| sort_key > *last)
            {
                cycle.queue.push(sort_key, agent);
            }
        }
        cycle
    }

    /// Removes expired filters and claims, so that the affected clients and agents are evaluated
    /// again.
    fn expire_filters(&mut self, now: Instant) {
        while let Some(agent) = self.expiry.pop(now) {
            let Some(Some(it)) = self.agents.get_mut(agent as usize) else {
                continue;
            };
            let mut is_due = it.claim.as_ref().is_some_and(|it| it.until <= now);
            if is_due {
                it.claim = None;
                self.claim_count -= 1;
            }
            if it.filters.next_expiry() <= now {
                let (clients, next) = it.filters.expire(now);
                is_due |= !clients.is_empty();
                for client in &clients {
                    it.refusal_cache.invalidate(*client);
                }
                if let Some(next) = next {
                    self.expiry.add(next, agent);
                }
                self.decrement_filter_counts(clients);
            }
            if is_due {
                self.mark_pending(agent);
            }
        }
    }

    /// Recomputes the available resources of stale agents. Quotas depend on cluster-wide sums, so
    /// with quotas all are refreshed now. Without quotas, an agent that will be visited anyway is
    /// refreshed during its visit, while it is in the CPU cache.
    fn refresh_stale(&mut self) {
        let at_visit = self.quotas.is_empty();
        for agent in self.dirty_agents.take_stale() {
            if !at_visit || !self.will_be_visited(agent) {
                self.refresh_available(agent);
            }
        }
    }

    fn will_be_visited(&self, agent: u32) -> bool {
        let it = self.agents.get(agent as usize).and_then(Option::as_ref);
        it.is_some_and(|it| it.pending && it.is_eligible())
    }

    /// Marks quota-blocked agents as pending if the quota state has changed. A change during an
    /// interrupted cycle also counts for the next cycle, which may start with the guarantee stage.
    fn requeue_quota_blocked(&mut self) {
        let blocked = self
            .dirty_agents
            .take_quota_blocked(self.quotas.version, self.interrupted_cycle.is_none());
        for agent in blocked {
            let Some(Some(entry)) = self.agents.get_mut(agent as usize) else {
                continue;
            };
            entry.in_quota_blocked_list = false;
            if std::mem::take(&mut entry.quota_blocked) {
                self.mark_pending(agent);
            }
        }
    }

    /// Recomputes the agent's available resources if they are stale.
    pub(crate) fn refresh_available(&mut self, agent: u32) {
        let Some(Some(entry)) = self.agents.get_mut(agent as usize) else {
            return;
        };
        if !std::mem::take(&mut entry.stale) {
            return;
        }
        let (available, summary) = entry.compute_available();
        self.set_available(agent, available, summary);
    }

    /// Subtracts `resources` from the agent's available resources, unless those are stale anyway.
    pub(crate) fn subtract_available(&mut self, agent: u32, resources: &Arc<Resources>) {
        let empty = self.empty_resources.clone();
        let it = self.agent_mut(agent);
        if !it.stale && it.available.len().max(resources.len()) > LONG_LIST_THRESHOLD {
            // For long lists, one recomputation is cheaper than repeated subtraction.
            self.mark_stale(agent);
        } else if !it.stale {
            let mut available = std::mem::replace(&mut it.available, empty);
            let rest = Arc::make_mut(&mut available);
            match resources.iter().any(|it| it.shared) {
                true => rest.saturating_sub(&resources.non_shared()),
                false => rest.saturating_sub(resources),
            }
            self.agent_mut(agent)
                .refusal_cache
                .on_existing_allocation(&available);
            self.set_available(agent, available, None);
        }
        self.mark_pending(agent);
    }

    fn set_available(
        &mut self,
        agent: u32,
        available: Arc<Resources>,
        summary: Option<Arc<ResourceSummary>>,
    ) {
        let it = self.agent_mut(agent);
        // Reuse an equal cached list, so that later comparisons are pointer comparisons.
        let available = it.refusal_cache.on_available_changed(available);
        let summary = match summary {
            Some(it) => it,
            None => self.summarize(&available),
        };
        if !self.quotas.is_empty() {
            let before = self.agent(agent).available_summary.clone();
            self.quotas
                .on_headroom_changed(&before.headroom, &summary.headroom);
        }
        let it = self.agent_mut(agent);
        it.available = available;
        it.available_summary = summary;
    }

    // ------------------------------------------------------------ visiting an agent

    /// Allocates the agent's available resources. Returns the work done, in units of evaluated
    /// clients.
    fn visit_agent(
        &mut self,
        now: Instant,
        agent: u32,
        is_guarantee_stage: bool,
        allocations: &mut Vec<OfferAllocation>,
    ) -> u32 {
        self.refresh_available(agent);
        self.tree.sort();
        let mut remaining = std::mem::take(&mut self.remaining);
        let entry = self.agents[agent as usize]
            .as_ref()
            .expect("agent ordinal should be in use");
        remaining.begin(entry, self.round);
        let work = match remaining.is_empty() {
            true => 0,
            false => {
                self.allocate_agent(now, agent, is_guarantee_stage, &mut remaining, allocations)
            }
        };
        if remaining.is_modified() {
            let (rest, shared_allocated) = remaining.remainder(&self.empty_resources);
            let summary = self.summarize(&rest);
            let entry = self.agent_mut(agent);
            entry.available = rest;
            entry.available_summary = summary;
            if shared_allocated {
                let round = self.round;
                self.agent_mut(agent).last_shared_round = round;
            }
        }
        let (round, changed_mid_cycle) = (self.round, self.dirty_agents.changed_mid_cycle);
        let entry = self.agents[agent as usize]
            .as_mut()
            .expect("agent ordinal should be in use");
        entry
            .refusal_cache
            .add(&remaining.refusals, &entry.available);
        for (client, _) in &remaining.refusals {
            self.refusing_clients.insert(*client);
        }
        if entry.available.is_empty() {
            entry.pending = false;
        } else if !is_guarantee_stage {
            // The agent stays pending if its shared volumes can go to another client in the next
            // cycle, or if a trimmed allocation or a change during an interruption may have made
            // room for a guarantee.
            entry.pending = entry.last_shared_round == round
                || entry.last_trimmed_round == round
                || entry.quota_blocked && changed_mid_cycle;
        }
        self.dirty_agents.on_visited(agent, entry);
        remaining.end();
        self.remaining = remaining;
        work
    }

    /// Offers the agent to all candidate clients, with dormant frameworks and newcomers last.
    /// Returns the work done.
    fn allocate_agent(
        &mut self,
        now: Instant,
        agent: u32,
        is_guarantee_stage: bool,
        remaining: &mut RemainingResources,
        allocations: &mut Vec<OfferAllocation>,
    ) -> u32 {
        if let Some(client) = self.claimant(agent, now) {
            self.try_client(agent, client, is_guarantee_stage, remaining, allocations);
            return 1;
        }
        let mut skip = std::mem::take(&mut self.skipped);
        self.collect_skipped_clients(agent, is_guarantee_stage, &mut skip);
        let mut work = 0;
        if self.tree.deprioritized.is_empty() {
            work += self.try_clients(agent, is_guarantee_stage, &skip, remaining, allocations);
        } else {
            let mut others = skip.clone();
            others.union_with(&self.tree.deprioritized);
            work += self.try_clients(agent, is_guarantee_stage, &others, remaining, allocations);
            if !remaining.is_empty() {
                skip.union_with_difference(&self.tree.active, &self.tree.deprioritized);
                work += self.try_clients(agent, is_guarantee_stage, &skip, remaining, allocations);
            }
        }
        self.skipped = skip;
        work
    }

    /// Collects the clients that need no evaluation: those known to refuse, those whose constraints
    /// rule out the agent and, in the guarantee stage, those without a guarantee.
    fn collect_skipped_clients(&mut self, agent: u32, is_guarantee_stage: bool, skip: &mut BitSet) {
        skip.copy_from(&self.agent(agent).refusal_cache.refusing_current);
        self.add_mismatched_clients(agent, skip);
        if is_guarantee_stage {
            skip.union_with_difference(&self.tree.active, &self.tree.guaranteed);
        }
    }

    /// Adds to `skip` the clients whose constraints rule out the agent, as far as the class index
    /// can determine.
    pub(crate) fn add_mismatched_clients(&mut self, agent: u32, skip: &mut BitSet) {
        if !self.classes.is_empty() {
            let class = self.agent_class(agent);
            let it = self.agents[agent as usize]
                .as_ref()
                .expect("agent ordinal should be in use");
            let rules = &self.rules;
            let constraints = |client: u32| {
                let rules = rules.get(client as usize).and_then(Option::as_ref);
                rules.and_then(|it| it.constraints.as_ref())
            };
            self.classes
                .add_mismatched_clients(skip, class, &it.spec, constraints);
        }
    }

    /// Returns the client with an unexpired claim on the agent, if that client wants offers.
    pub(crate) fn claimant(&self, agent: u32, now: Instant) -> Option<u32> {
        let claim = self
            .agent(agent)
            .claim
            .as_ref()
            .filter(|it| it.until > now)?;
        let client = self.find_client(&claim.framework, &claim.role)?;
        self.tree.active.contains(client).then_some(client)
    }

    fn try_clients(
        &mut self,
        agent: u32,
        is_guarantee_stage: bool,
        skip: &BitSet,
        remaining: &mut RemainingResources,
        allocations: &mut Vec<OfferAllocation>,
    ) -> u32 {
        match self.tree.active.difference_size(skip) {
            DifferenceSize::None => return 0,
            DifferenceSize::One(client) => {
                self.try_client(agent, client, is_guarantee_stage, remaining, allocations);
                return 1;
            }
            DifferenceSize::Several => {}
        }
        let mut candidates = std::mem::take(&mut self.candidates);
        if self
            .tree
            .active
            .collect_small_difference(skip, MAX_SORTED_CANDIDATES, &mut candidates)
        {
            let work = self.try_candidates(
                agent,
                is_guarantee_stage,
                &mut candidates,
                remaining,
                allocations,
            );
            self.candidates = candidates;
            return work;
        }
        self.candidates = candidates;
        let mut work = 0;
        let mut walk = std::mem::take(&mut self.walk);
        walk.restart(is_guarantee_stage);
        while let Some(client) = walk.next(&self.tree, skip) {
            work += 1;
            let skip_role =
                self.try_client(agent, client, is_guarantee_stage, remaining, allocations);
            if remaining.is_empty() {
                break;
            }
            if skip_role {
                walk.skip_role();
            }
        }
        work += walk.skipped / SKIPS_PER_WORK_UNIT;
        self.stats.clients_skipped += u64::from(walk.skipped);
        self.walk = walk;
        work
    }

    /// Evaluates only `candidates`, in DRF order. Returns the work done.
    fn try_candidates(
        &mut self,
        agent: u32,
        is_guarantee_stage: bool,
        candidates: &mut [u32],
        remaining: &mut RemainingResources,
        allocations: &mut Vec<OfferAllocation>,
    ) -> u32 {
        let tree = &self.tree;
        let first = (0..candidates.len())
            .min_by(|one, other| tree.compare(candidates[*one], candidates[*other]));
        // The first client usually takes everything, so the others are sorted only when needed.
        if let Some(first) = first {
            candidates.swap(0, first);
        }
        let (mut work, mut skipped_node) = (0, None);
        for at in 0..candidates.len() {
            if at == 1 {
                candidates[1..].sort_unstable_by(|one, other| self.tree.compare(*one, *other));
            }
            let client = candidates[at];
            let node = self.tree.client(client).node;
            if skipped_node == Some(node) {
                continue;
            }
            work += 1;
            if self.try_client(agent, client, is_guarantee_stage, remaining, allocations) {
                skipped_node = Some(node);
            }
            if remaining.is_empty() {
                break;
            }
        }
        work
    }

    /// Evaluates one client and records its allocation, if any. Returns whether the other clients
    /// in its role can be skipped.
    fn try_client(
        &mut self,
        agent: u32,
        client: u32,
        is_guarantee_stage: bool,
        remaining: &mut RemainingResources,
        allocations: &mut Vec<OfferAllocation>,
    ) -> bool {
        self.stats.clients_evaluated += 1;
        let agent_entry = self.agents[agent as usize]
            .as_ref()
            .expect("agent ordinal should be in use");
        match self.select_offer(
            agent_entry,
            client,
            is_guarantee_stage,
            remaining,
            &mut DiscardReasons,
        ) {
            OfferDecision::Offer { view, trimmed } => {
                if trimmed.is_some() {
                    let round = self.round;
                    let entry = self.agent_mut(agent);
                    entry.quota_blocked = true;
                    entry.last_trimmed_round = round;
                }
                self.record_allocation(agent, client, remaining, view, trimmed, allocations);
                false
            }
            OfferDecision::NothingForRole => true,
            OfferDecision::CannotUse => {
                remaining.refusals.push((client, true));
                false
            }
            OfferDecision::Refused => {
                // Do not cache the refusal if shared volumes were withheld: the client might accept
                // an offer that includes them.
                if !remaining.shared_withheld {
                    let refuses_peak = self.refuses_peak(agent, client, remaining);
                    remaining.refusals.push((client, refuses_peak));
                }
                false
            }
            OfferDecision::NotForGuarantee { skip_role } => skip_role,
            OfferDecision::QuotaBlocked => {
                self.agent_mut(agent).quota_blocked = true;
                false
            }
        }
    }

    pub(crate) fn rules(&self, client: u32) -> &ClientRules {
        let slot = self.rules.get(client as usize);
        slot.and_then(Option::as_ref)
            .expect("a subscribed client should have rules")
    }

    /// Returns whether the client would also refuse the agent's recent peak of available resources.
    fn refuses_peak(&self, agent: u32, client: u32, remaining: &RemainingResources) -> bool {
        let it = self.agent(agent);
        let peak = it.refusal_cache.peak();
        if !remaining.is_modified() && Arc::ptr_eq(peak, &it.available) {
            return true;
        }
        if peak.len() > LONG_LIST_THRESHOLD {
            // The list is too long to scan for each client.
            return false;
        }
        let (rules, role) = (self.rules(client), &self.tree.client(client).role);
        let visible = peak.filter(|it| rules.visibility.is_visible(it, role));
        let amounts = self.dimensions.amounts_of_known(&visible, |_| true);
        visible.is_empty()
            || !rules.meets_minimum(&amounts)
            || self
                .agent(agent)
                .filters
                .blocked_until(client, &Arc::new(visible))
                .is_some()
    }

    fn agent_class(&mut self, agent: u32) -> u32 {
        let entry = self.agent(agent);
        if let Some(class) = entry.class {
            return class;
        }
        // Agent churn with ever-changing attributes leaves unused classes behind.
        if self.classes.needs_compaction(self.agents.len()) {
            self.classes.clear();
            for entry in self.agents.iter_mut().flatten() {
                entry.class = None;
            }
        }
        let entry = self.agents[agent as usize]
            .as_mut()
            .expect("agent ordinal should be in use");
        let class = self.classes.class_of(&entry.spec);
        entry.class = Some(class);
        class
    }

    /// Charges the selected resources to the client and appends the allocation to `allocations`.
    fn record_allocation(
        &mut self,
        agent: u32,
        client: u32,
        remaining: &mut RemainingResources,
        view: usize,
        trimmed: Option<Arc<Resources>>,
        allocations: &mut Vec<OfferAllocation>,
    ) {
        let resources = match &trimmed {
            Some(trimmed) => trimmed.clone(),
            None => remaining.view(view).resources.clone(),
        };
        let client_entry = self.tree.client(client);
        let (framework, role) = (client_entry.framework_id.clone(), client_entry.role.clone());
        let amounts = match &trimmed {
            Some(_) => None,
            None => Some(remaining.view(view).amounts.clone()),
        };
        // Plain resources all count toward the quota headroom.
        let is_all_headroom = remaining.is_plain() && amounts.is_some();
        let precomputed = PrecomputedAmounts {
            amounts,
            is_all_headroom,
        };
        self.track_new(agent, client, &resources, precomputed);
        let entry = self.agent_mut(agent);
        if entry.available_summary.is_plain && Arc::ptr_eq(&resources, &entry.available) {
            entry.record_whole_allocation(client, &resources);
        }
        match trimmed {
            Some(trimmed) => remaining.take_part(&trimmed),
            None => remaining.take_view(view),
        }
        let agent = self.agent(agent).id.clone();
        self.stats.allocations += 1;
        allocations.push(OfferAllocation {
            framework,
            role,
            agent,
            resources,
        });
    }
}
