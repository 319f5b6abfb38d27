//! Allocation cycles: each agent in turn is offered to the clients in DRF order.
//!
//! A cycle visits the pending agents in an order derived from the seed, the round and the agent ID.
//! If a guarantee is unsatisfied, the cycle has two stages: one for guarantees, then one in a
//! different order for all other allocations. A cycle can be interrupted between two agents. An
//! agent that becomes pending during the interruption is visited in the same cycle if its position
//! is still ahead, and otherwise in the next cycle.

use crate::{
    agent_order::{AgentQueue, AgentSortKey, StageOrder},
    agents::{self, AgentEntry, ResourceSummary},
    allocator::Allocator,
    amounts::{ResourceDimensions, ScalarAmounts},
    offer_selection::LONG_LIST_THRESHOLD,
    visit::AgentVisit,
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
    /// Number of agents at the front of the queue that were prefetched.
    prefetched: usize,
}

/// Fixed cost of visiting an agent, in work units. Evaluating a client costs one unit.
const VISIT_COST: u32 = 4;
/// Number of agents that are prefetched together; see [`agents::prefetch`].
const PREFETCH_BATCH: usize = 32;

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
                self.dirty_agents.changed_mid_cycle = false;
                self.begin_stage(self.quotas.has_unsatisfied_guarantees())
            }
        };
        // Most agents produce a single allocation.
        let capacity = self
            .dirty_agents
            .max_pending()
            .min((budget / VISIT_COST) as usize);
        let mut visit = AgentVisit::new(capacity);
        let mut work = 0;
        loop {
            if work >= budget && work > 0 {
                let progress = CycleProgress {
                    is_guarantee_stage: cycle.is_guarantee_stage,
                    last_visited: cycle.last_visited.clone(),
                };
                self.interrupted_cycle = Some(cycle);
                return CycleSlice {
                    allocations: self.finish_slice(visit),
                    has_more: true,
                    progress: Some(progress),
                };
            }
            if cycle.is_guarantee_stage && !self.quotas.has_unsatisfied_guarantees() {
                // All guarantees are satisfied; continue with the second stage.
                cycle = self.begin_stage(false);
            }
            self.prefetch_agents(&mut cycle);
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
            let entry = entry.filter(|it| {
                self.dirty_agents.is_pending(agent) && cycle.order.has_sort_key(it, &sort_key)
            });
            let is_eligible = entry.map(AgentEntry::is_eligible);
            cycle.last_visited = Some(sort_key);
            match is_eligible {
                Some(true) => {
                    self.stats.agents_visited += 1;
                    work += VISIT_COST + self.visit_agent(agent, is_guarantee_stage, &mut visit);
                }
                Some(false) => {
                    // The call that makes the agent eligible marks it again.
                    self.refresh_available(agent);
                    self.dirty_agents.clear_pending(agent);
                }
                None => {}
            }
        }
        self.dirty_agents
            .end_cycle(&self.agents, &mut self.free_agents);
        CycleSlice {
            allocations: self.finish_slice(visit),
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
            queue: order.queue(&self.dirty_agents, &self.agents),
            prefetched: 0,
        }
    }

    /// Prefetches the next batch of agents in the queue, if the last batch is used up.
    fn prefetch_agents(&self, cycle: &mut CycleState) {
        if cycle.prefetched == 0 {
            let batch = cycle.queue.upcoming().take(PREFETCH_BATCH);
            let mut entries = Vec::with_capacity(PREFETCH_BATCH);
            entries.extend(batch.filter_map(|it| self.agents[it as usize].as_ref()));
            agents::prefetch(&entries);
            cycle.prefetched = PREFETCH_BATCH;
        }
        cycle.prefetched -= 1;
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

    /// Removes expired filters, so that the affected clients and agents are evaluated again.
    fn expire_filters(&mut self, now: Instant) {
        while let Some(agent) = self.expiry.pop(now) {
            let Some(Some(it)) = self.agents.get_mut(agent as usize) else {
                continue;
            };
            let mut is_due = false;
            if it.filters.next_expiry() <= now {
                let (clients, next) = it.filters.expire(now);
                is_due = !clients.is_empty();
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
        it.is_some_and(|it| self.dirty_agents.is_pending(agent) && it.is_eligible())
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
            if resources.iter().any(|it| it.shared) {
                rest.saturating_sub(&resources.non_shared());
            } else {
                rest.saturating_sub(resources);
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
                .on_headroom_changed(before.headroom(), summary.headroom());
        }
        let it = self.agent_mut(agent);
        it.available = available;
        it.available_summary = summary;
    }
}
