//! The visit to one agent in a cycle: its available resources are offered to the candidate clients
//! in DRF order.

use crate::{
    allocations::AllocationChange,
    allocator::Allocator,
    bitset::BitSet,
    cycle::OfferAllocation,
    frameworks::ClientRules,
    offer_selection::{DiscardReasons, LONG_LIST_THRESHOLD, OfferDecision, RemainingResources},
    tree::ClientWalk,
};
use std::sync::Arc;
use tepui_model::{AgentId, Resources};

/// Up to this many candidate clients are sorted directly instead of walking the role tree.
const MAX_SORTED_CANDIDATES: usize = 24;
/// Number of skipped clients that count as one work unit.
const SKIPS_PER_WORK_UNIT: u32 = 32;

/// The state of a visit. The visits of one slice share it, so that they reuse its buffers.
#[derive(Debug, Default)]
pub(crate) struct AgentVisit {
    agent: u32,
    is_guarantee_stage: bool,
    remaining: RemainingResources,
    /// Clients that need no evaluation.
    skip: BitSet,
    candidates: Vec<u32>,
    walk: ClientWalk,
    /// The client, agent and resources of each allocation in the slice so far.
    allocations: Vec<(u32, AgentId, Arc<Resources>)>,
}

impl AgentVisit {
    /// Creates the state with room for `capacity` allocations.
    pub(crate) fn new(capacity: usize) -> AgentVisit {
        AgentVisit {
            allocations: Vec::with_capacity(capacity),
            ..AgentVisit::default()
        }
    }
}

impl Allocator {
    /// Allocates the agent's available resources. Returns the work done, in units of evaluated
    /// clients.
    pub(crate) fn visit_agent(
        &mut self,
        agent: u32,
        is_guarantee_stage: bool,
        visit: &mut AgentVisit,
    ) -> u32 {
        self.refresh_available(agent);
        self.tree.update_shares();
        (visit.agent, visit.is_guarantee_stage) = (agent, is_guarantee_stage);
        visit.remaining.begin(self.agent(agent), self.round);
        let work = if visit.remaining.is_empty() {
            0
        } else {
            self.allocate_agent(visit)
        };
        let remaining = &visit.remaining;
        if remaining.is_modified() && !remaining.is_whole() {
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
        // The agent stays pending for the second stage, if its shared volumes can go to another
        // client in the next cycle, or if a trimmed allocation or a change during an interruption
        // may have made room for a guarantee.
        let stays_pending = !entry.available.is_empty()
            && (is_guarantee_stage
                || entry.last_shared_round == round
                || entry.last_trimmed_round == round
                || entry.quota_blocked && changed_mid_cycle);
        self.dirty_agents.on_visited(agent, entry, stays_pending);
        work
    }

    /// Offers the agent to all candidate clients, with claimants first, and dormant frameworks and
    /// newcomers last. Returns the work done.
    fn allocate_agent(&mut self, visit: &mut AgentVisit) -> u32 {
        if !self.agent(visit.agent).claims.is_empty() {
            for client in self.claimants(visit.agent) {
                self.try_client(client, visit);
                if visit.remaining.is_empty() {
                    return 1;
                }
            }
        }
        self.collect_skipped_clients(visit);
        if self.tree.deprioritized.is_empty() {
            return self.try_clients(visit);
        }
        let skip = visit.skip.clone();
        visit.skip.union_with(&self.tree.deprioritized);
        let mut work = self.try_clients(visit);
        if !visit.remaining.is_empty() {
            visit.skip = skip;
            let (active, deprioritized) = (&self.tree.active, &self.tree.deprioritized);
            visit.skip.union_with_difference(active, deprioritized);
            work += self.try_clients(visit);
        }
        work
    }

    /// Collects the clients that need no evaluation: those known to refuse, those whose constraints
    /// rule out the agent and, in the guarantee stage, those without a guarantee.
    fn collect_skipped_clients(&mut self, visit: &mut AgentVisit) {
        let skip = &mut visit.skip;
        skip.copy_from(&self.agent(visit.agent).refusal_cache.refusing_current);
        self.add_mismatched_clients(visit.agent, skip);
        if visit.is_guarantee_stage {
            skip.union_with_difference(&self.tree.active, &self.tree.guaranteed);
        }
    }

    /// Adds to `skip` the clients whose constraints rule out the agent, as far as the class index
    /// can determine.
    pub(crate) fn add_mismatched_clients(&mut self, agent: u32, skip: &mut BitSet) {
        if !self.classes.is_empty() {
            let it = self.agents[agent as usize]
                .as_ref()
                .expect("agent ordinal should be in use");
            let rules = &self.rules;
            let constraints = |client: u32| {
                let rules = rules.get(client as usize).and_then(Option::as_ref);
                rules.and_then(|it| it.constraints.as_ref())
            };
            self.classes
                .add_mismatched_clients(skip, it.class, &it.spec, constraints);
        }
    }

    /// Evaluates the clients that are not skipped, in DRF order. Returns the work done.
    fn try_clients(&mut self, visit: &mut AgentVisit) -> u32 {
        let active = &self.tree.active;
        if active.collect_small_difference(
            &visit.skip,
            MAX_SORTED_CANDIDATES,
            &mut visit.candidates,
        ) {
            return self.try_candidates(visit);
        }
        self.tree.reorder();
        let mut work = 0;
        visit.walk.restart(visit.is_guarantee_stage);
        while let Some(client) = visit.walk.next(&self.tree, &visit.skip) {
            work += 1;
            let skip_role = self.try_client(client, visit);
            if visit.remaining.is_empty() {
                break;
            }
            if skip_role {
                visit.walk.skip_role();
            }
        }
        self.stats.clients_skipped += u64::from(visit.walk.skipped);
        work + visit.walk.skipped / SKIPS_PER_WORK_UNIT
    }

    /// Evaluates only the visit's candidates, in DRF order. Returns the work done.
    fn try_candidates(&mut self, visit: &mut AgentVisit) -> u32 {
        let candidates = &mut visit.candidates;
        let earlier = |one: usize, other: usize| {
            let is_before = self.tree.is_before(candidates[other], candidates[one]);
            std::hint::select_unpredictable(is_before, other, one)
        };
        // The first client usually takes everything, so the others are sorted only when needed.
        if let Some(first) = (0..candidates.len()).reduce(earlier) {
            candidates.swap(0, first);
        }
        let (mut work, mut skipped_node) = (0, None);
        for at in 0..candidates.len() {
            if at == 1 {
                visit.candidates[1..]
                    .sort_unstable_by(|one, other| self.tree.compare(*one, *other));
            }
            let client = visit.candidates[at];
            let node = self.tree.client(client).node;
            if skipped_node == Some(node) {
                continue;
            }
            work += 1;
            if self.try_client(client, visit) {
                skipped_node = Some(node);
            }
            if visit.remaining.is_empty() {
                break;
            }
        }
        work
    }

    /// Evaluates one client and records its allocation, if any. Returns whether the other clients
    /// in its role can be skipped.
    fn try_client(&mut self, client: u32, visit: &mut AgentVisit) -> bool {
        self.stats.clients_evaluated += 1;
        if self.is_passed_over(client, visit.agent) {
            return false;
        }
        let (agent, remaining) = (visit.agent, &mut visit.remaining);
        match self.select_offer(
            self.agent(agent),
            client,
            visit.is_guarantee_stage,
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
                self.record_allocation(client, view, trimmed, visit);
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
            OfferDecision::Withheld => {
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

    /// Charges the selected resources to the client and appends the allocation to those of the
    /// slice.
    fn record_allocation(
        &mut self,
        client: u32,
        view: usize,
        trimmed: Option<Arc<Resources>>,
        visit: &mut AgentVisit,
    ) {
        let (agent, remaining) = (visit.agent, &mut visit.remaining);
        let resources = if trimmed.is_none() && remaining.is_whole() {
            remaining.take_view(view);
            self.allocate_all_available(agent, client)
        } else {
            let resources = match trimmed {
                Some(trimmed) => {
                    remaining.take_part(self.agent(agent), &trimmed);
                    trimmed
                }
                None => {
                    let resources = remaining.view(self.agent(agent), view).0.clone();
                    remaining.take_view(view);
                    resources
                }
            };
            self.track_allocation(agent, client, &resources, AllocationChange::Allocated);
            resources
        };
        self.stats.allocations += 1;
        let id = self.agent(agent).id.clone();
        visit.allocations.push((client, id, resources));
    }

    /// Returns the allocations of a slice. The frameworks and roles are filled in only now, because
    /// during the visits the agents keep evicting them from the CPU cache.
    pub(crate) fn finish_slice(&self, visit: AgentVisit) -> Vec<OfferAllocation> {
        let allocations = visit.allocations.into_iter();
        let with_client = |(client, agent, resources)| {
            let client = self.tree.client(client);
            OfferAllocation {
                framework: client.framework_id.clone(),
                role: client.role.clone(),
                agent,
                resources,
            }
        };
        allocations.map(with_client).collect()
    }
}
