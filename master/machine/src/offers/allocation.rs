//! Allocation scheduling and the offer life cycle: runs the allocator, turns its allocations into
//! offers, and handles offers that are declined, rescinded or expired.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost::Message as _;
use std::sync::Arc;
use tepui_allocator::{AgentSpec, FrameworkSpec, OfferAllocation, ResourcesByRole};
use tepui_model::event::Event;
use tepui_model::id::{AgentId, FrameworkId, OfferId};
use tepui_model::offer::Offer;
use tepui_model::resources::Resources;
use tepui_model::role::Role;
use tepui_model::time::Instant;
use tepui_model::wire;
use tepui_state::TaskRecord;

use crate::counters::Counter;
use crate::frameworks::framework_metrics::OfferOutcome;
use crate::machine::{Machine, holds_resources};
use crate::offers::offer_table::{self, OutstandingOffer};
use crate::output::ViewChange;

/// Delay between an event that frees resources and the allocation run that offers them. Long enough
/// to coalesce a burst, short compared with a scheduler's round trip.
const COALESCE_DELAY: Duration = Duration::from_millis(1);

/// Replaces [`COALESCE_DELAY`] for resources that a lagging framework frees or leaves unused. One
/// offer per finished task would add to its backlog, and each ACCEPT would launch only one task.
const LAGGING_COALESCE_DELAY: Duration = Duration::from_millis(20);

/// Number of finished tasks after which a lagging framework's resources are offered without the
/// extra delay. It may have no capacity for new tasks until then.
const MAX_COALESCED_RELEASES: usize = 4;

/// Interval between scans of all agents. The allocator rechecks changed agents by itself; this only
/// limits how long a bug in its change tracking could go uncorrected.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(60);

/// Number of recovered agents loaded into the allocator per step at the start of a term. Takes
/// under a millisecond.
const AGENTS_LOADED_PER_STEP: usize = 32;

/// Minimum interval between two such batches. With a batch in every step, the subscriptions and
/// re-registrations that the first offers need would wait for thousands of other agents.
const AGENT_LOAD_INTERVAL: Duration = Duration::from_millis(4);

/// How long after recovery that interval applies. It is short, because shares omit the tasks of
/// agents that are not loaded yet.
const AGENT_LOAD_PACING: Duration = Duration::from_millis(500);

/// Decides when the allocator runs: periodically, and shortly after events that trigger it.
#[derive(Debug)]
pub(crate) struct AllocationSchedule {
    interval: Duration,
    next_periodic_run: Instant,
    next_full_scan: Instant,
    pub(super) next_release_offers: Instant,
    triggered_run: Option<Instant>,
    // Number of tasks that have ended since the last run.
    releases_since_run: usize,
    // How late the most recent run started.
    last_run_delay: Duration,
    // Agents that have been added to the allocator.
    loaded_agents: BTreeSet<AgentId>,
    // Recovered agents that may not have been added to the allocator yet, in reverse order.
    agents_to_load: Vec<AgentId>,
    // When the next batch of `agents_to_load` is due.
    load_at: Instant,
    // Batches follow each other without a pause from then on.
    load_pacing_ends_at: Instant,
    // Parsed resource usage of recently loaded tasks and executors.
    task_usage_cache: ResourceParseCache<u8, ResourcesByRole>,
    executor_usage_cache: ResourceParseCache<wire::Resource, ResourcesByRole>,
    // Parsed resources of recently ended tasks.
    task_resources_cache: ResourceParseCache<u8, Arc<Resources>>,
}

/// Cache of the last few parsed resource lists, keyed by their wire form or bytes. Consecutive
/// records usually have equal resources.
#[derive(Debug)]
pub(crate) struct ResourceParseCache<E, T> {
    entries: VecDeque<(Vec<E>, T)>,
}

impl<E, T> Default for ResourceParseCache<E, T> {
    fn default() -> Self {
        ResourceParseCache {
            entries: VecDeque::new(),
        }
    }
}

impl<E: Clone + PartialEq, T> ResourceParseCache<E, T> {
    /// More distinct lists at once are rare, and the lookup is linear.
    const CAPACITY: usize = 8;

    pub(crate) fn get_or_parse(&mut self, resources: &[E], parse: impl FnOnce(&[E]) -> T) -> &T {
        let known = self.entries.iter().position(|(it, _)| *it == resources);
        let index = match known {
            Some(index) => index,
            None => {
                if self.entries.len() == Self::CAPACITY {
                    self.entries.pop_back();
                }
                self.entries
                    .push_front((resources.to_vec(), parse(resources)));
                0
            }
        };
        &self.entries[index].1
    }
}

impl AllocationSchedule {
    pub(crate) fn new(now: Instant, interval: Duration) -> AllocationSchedule {
        AllocationSchedule {
            interval,
            next_periodic_run: now + interval,
            next_full_scan: now + FULL_SCAN_INTERVAL,
            next_release_offers: now,
            triggered_run: None,
            releases_since_run: 0,
            last_run_delay: Duration::ZERO,
            loaded_agents: BTreeSet::new(),
            agents_to_load: Vec::new(),
            load_at: now,
            load_pacing_ends_at: now,
            task_usage_cache: ResourceParseCache::default(),
            executor_usage_cache: ResourceParseCache::default(),
            task_resources_cache: ResourceParseCache::default(),
        }
    }

    /// Queues recovered agents to be added to the allocator in the given order. Called at the start
    /// of a term.
    pub(crate) fn queue_agents_to_load(&mut self, mut agents: Vec<AgentId>, now: Instant) {
        agents.reverse();
        self.agents_to_load = agents;
        self.load_at = now;
        self.load_pacing_ends_at = now + AGENT_LOAD_PACING;
    }

    /// Returns whether the agent has been added to the allocator.
    pub(crate) fn is_loaded(&self, agent_id: &AgentId) -> bool {
        self.loaded_agents.contains(agent_id)
    }

    /// Schedules a run after a change that may make an offer possible.
    pub(crate) fn trigger(&mut self, now: Instant) {
        self.trigger_at(now + COALESCE_DELAY);
    }

    fn trigger_at(&mut self, at: Instant) {
        self.triggered_run = Some(self.triggered_run.map_or(at, |before| before.min(at)));
    }

    /// Returns the task's allocated resources, from the cache if possible.
    pub(crate) fn task_resources(&mut self, task: &TaskRecord) -> Arc<Resources> {
        let parse = |_: &[u8]| Arc::new(task.allocated_resources());
        self.task_resources_cache
            .get_or_parse(task.resources_cache_key(), parse)
            .clone()
    }

    pub(crate) fn last_run_delay(&self) -> Duration {
        self.last_run_delay
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let load_deadline = (!self.agents_to_load.is_empty()).then_some(self.load_at);
        [
            Some(self.next_periodic_run),
            self.triggered_run,
            load_deadline,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

impl Machine {
    // ------------------------------------------------------------ allocator inputs

    /// Builds the allocator's description of a framework from its record and `FrameworkInfo`.
    pub(crate) fn framework_spec(&self, framework_id: &FrameworkId, active: bool) -> FrameworkSpec {
        let record = self.state.framework(framework_id);
        let info = self.framework_infos.get(framework_id);
        let suppressed = record
            .map(|record| {
                record
                    .suppressed_roles
                    .iter()
                    .map(|role| Role::from(role.as_str()))
                    .collect()
            })
            .unwrap_or_default();
        let constraints = record
            .filter(|record| !record.offer_constraints_payload.is_empty())
            .and_then(|record| {
                wire::scheduler::OfferConstraints::decode(record.offer_constraints_payload.clone())
                    .ok()
            })
            .unwrap_or_default();
        FrameworkSpec {
            roles: info.map(|info| info.roles.clone()).unwrap_or_default(),
            suppressed,
            capabilities: info.map(|info| info.capabilities).unwrap_or_default(),
            offer_filters: info
                .map(|info| info.offer_filters.clone())
                .unwrap_or_default(),
            constraints,
            active,
        }
    }

    /// Adds an admitted agent to the allocator, or updates it there. Its resources are offered
    /// while [`Machine::is_offerable`] holds.
    pub(crate) fn sync_agent_to_allocator(&mut self, agent_id: &AgentId) {
        let Some(agent) = self.agents.get(agent_id) else {
            return;
        };
        let spec = AgentSpec {
            hostname: agent.host.hostname.clone(),
            attributes: self.offer_attributes(None, agent_id, &agent.host.attributes),
            domain: agent.host.domain.clone(),
            capabilities: agent.capabilities.mesos,
            total: agent.offerable_resources(),
        };
        let active = self.is_offerable(agent_id);
        let has_detected_gpus = agent.capabilities.detected_gpus;
        let unavailability = self.scheduled_unavailability(&agent.host.hostname, &agent.address.ip);
        if self
            .allocation_schedule
            .loaded_agents
            .insert(agent_id.clone())
        {
            self.allocator.add_agent(agent_id, spec, active);
            self.load_agent_usage(agent_id);
            if self.state.tasks_of_agent(agent_id).next().is_none() {
                for room in self.demands.daemon_room() {
                    self.keep_room(agent_id, room);
                }
            }
        } else {
            self.allocator.update_agent(agent_id, spec);
            if active {
                self.allocator.activate_agent(agent_id);
            } else {
                self.allocator.deactivate_agent(agent_id);
            }
        }
        self.allocator
            .set_open_despite_gpus(agent_id, has_detected_gpus);
        self.allocator.set_unavailability(agent_id, unavailability);
        let condition = self.conditions.get(agent_id).offer_blocker();
        self.allocator.set_agent_condition(agent_id, condition);
        self.allocation_schedule.trigger(self.now);
    }

    /// Resumes offers for an agent that reconnected unchanged.
    pub(crate) fn reactivate_agent_in_allocator(&mut self, agent_id: &AgentId) {
        // It may have joined a virtual network meanwhile, which changes its offers' attributes.
        if !self.allocation_schedule.loaded_agents.contains(agent_id) || !self.networks.is_empty() {
            self.sync_agent_to_allocator(agent_id);
        } else if self.is_offerable(agent_id) {
            self.allocator.activate_agent(agent_id);
            self.allocation_schedule.trigger(self.now);
        }
    }

    /// Adds the resources used by tasks and executors to the allocator, for an agent that was just
    /// added to it.
    fn load_agent_usage(&mut self, agent_id: &AgentId) {
        let by_role = |resources: &[wire::Resource]| {
            tepui_allocator::split_by_role(&Resources::from_wire(resources).unwrap_or_default())
        };
        for (framework_id, _, task) in self.state.tasks_of_agent(agent_id) {
            if holds_resources(task) {
                let parse = |_: &[u8]| by_role(&task.resources());
                let parts = self
                    .allocation_schedule
                    .task_usage_cache
                    .get_or_parse(task.resources_cache_key(), parse);
                self.allocator
                    .add_split_allocation(framework_id, agent_id.as_str(), parts);
            }
        }
        for (framework_id, _, executor) in self.state.executors_of_agent(agent_id) {
            let cache = &mut self.allocation_schedule.executor_usage_cache;
            let parts = cache.get_or_parse(&executor.resources, by_role);
            self.allocator
                .add_split_allocation(framework_id, agent_id.as_str(), parts);
        }
    }

    /// Adds the next batch of recovered agents to the allocator, if it is due.
    fn load_next_agents(&mut self) {
        if self.now < self.allocation_schedule.load_at {
            return;
        }
        // With quotas there are no offers until all agents are loaded, so a pause gains nothing.
        let is_paced = self.now < self.allocation_schedule.load_pacing_ends_at;
        if is_paced && self.state.quotas().len() == 0 {
            self.allocation_schedule.load_at = self.now + AGENT_LOAD_INTERVAL;
        }
        for _ in 0..AGENTS_LOADED_PER_STEP {
            let Some(agent_id) = self.allocation_schedule.agents_to_load.pop() else {
                return;
            };
            // The agent may have re-registered or been removed in the meantime.
            if !self.allocation_schedule.loaded_agents.contains(&agent_id) {
                self.sync_agent_to_allocator(&agent_id);
            }
        }
    }

    /// Removes an agent, and everything allocated on it, from the allocator.
    pub(crate) fn remove_agent_from_allocator(&mut self, agent_id: &AgentId) {
        if self.allocation_schedule.loaded_agents.remove(agent_id) {
            self.allocator.remove_agent(agent_id);
        }
        self.claims.remove(agent_id);
        if self.holds.remove(agent_id).is_some() {
            // Without a hold, no later scan would lift them.
            self.allocator.set_ceilings(None);
        }
        self.allocation_schedule.trigger(self.now);
    }

    /// Returns whether an operator has deactivated the agent or is draining it.
    pub(crate) fn is_deactivated(&self, agent_id: &AgentId) -> bool {
        self.state
            .agent(agent_id)
            .is_some_and(|record| record.deactivated || record.drain.is_some())
    }

    /// Returns whether an operator or a condition keeps the agent from being offered.
    pub(crate) fn is_withdrawn(&self, agent_id: &AgentId) -> bool {
        self.is_deactivated(agent_id) || self.conditions.get(agent_id).offer_blocker().is_some()
    }

    /// Returns the resources of a finished task or executor to the allocator.
    pub(crate) fn release_resources(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        resources: &Resources,
    ) {
        if self.return_to_allocator(framework_id, agent_id, resources, None) {
            self.allocation_schedule.releases_since_run += 1;
            self.trigger_coalesced_allocation(framework_id);
        }
    }

    /// Returns the remainder of an accepted offer to the allocator. Other frameworks wait for it
    /// only briefly.
    pub(crate) fn return_unused_resources(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        resources: &Resources,
        refuse_for: Option<Duration>,
    ) {
        if self.return_to_allocator(framework_id, agent_id, resources, refuse_for)
            && self.should_trigger_allocation(framework_id, refuse_for)
        {
            self.trigger_coalesced_allocation(framework_id);
        }
    }

    /// Schedules a run for resources that a framework freed, with a longer delay if the framework
    /// is lagging.
    fn trigger_coalesced_allocation(&mut self, framework_id: &FrameworkId) {
        let can_delay = self.is_framework_lagging(framework_id.as_str())
            && self.allocation_schedule.releases_since_run < MAX_COALESCED_RELEASES;
        let delay = if can_delay {
            LAGGING_COALESCE_DELAY
        } else {
            COALESCE_DELAY
        };
        self.allocation_schedule.trigger_at(self.now + delay);
    }

    /// Returns resources to the allocator, with a filter if `refuse_for` is set.
    pub(crate) fn recover_resources(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        resources: &Resources,
        refuse_for: Option<Duration>,
    ) {
        if self.return_to_allocator(framework_id, agent_id, resources, refuse_for) {
            self.trigger_allocation_after_recovery(framework_id, refuse_for);
        }
    }

    /// Passes non-empty resources back to the allocator, and returns whether there were any.
    fn return_to_allocator(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        resources: &Resources,
        refuse_for: Option<Duration>,
    ) -> bool {
        if !resources.is_empty() {
            self.allocator
                .recover(self.now, framework_id, agent_id, resources, refuse_for);
        }
        !resources.is_empty()
    }

    /// Returns the resources of an unused offer to the allocator.
    pub(crate) fn recover_offer(&mut self, offer: &OutstandingOffer, refuse_for: Option<Duration>) {
        if offer.resources.is_empty() {
            return;
        }
        self.allocator.recover_allocation(
            self.now,
            &offer.framework_id,
            &offer.agent_id,
            (&offer.role, &offer.resources),
            refuse_for,
        );
        self.trigger_allocation_after_recovery(&offer.framework_id, refuse_for);
    }

    /// Schedules a run to offer recovered resources, unless they can wait for the periodic one.
    fn trigger_allocation_after_recovery(
        &mut self,
        framework_id: &FrameworkId,
        refuse_for: Option<Duration>,
    ) {
        if self.should_trigger_allocation(framework_id, refuse_for) {
            self.allocation_schedule.trigger(self.now);
        }
    }

    /// Returns whether recovered resources should trigger an allocation run. They do, unless a
    /// framework declined them with a filter and still holds other offers. Responses to one OFFERS
    /// event arrive as separate calls, and other frameworks should be offered those resources
    /// together. They wait until the next periodic run at most.
    fn should_trigger_allocation(
        &self,
        framework_id: &FrameworkId,
        refuse_for: Option<Duration>,
    ) -> bool {
        let is_refused = refuse_for.is_some_and(|it| !it.is_zero());
        !is_refused || !self.offers.has_offer_for(framework_id)
    }

    /// Sets the host names whose agents may be offered; `None` allows all.
    pub(crate) fn set_whitelist(&mut self, hosts: Option<Vec<String>>) {
        self.allocator
            .set_whitelist(hosts.map(|hosts| hosts.into_iter().collect()));
        self.allocation_schedule.trigger(self.now);
    }

    // ------------------------------------------------------------ allocation runs

    /// Runs one slice of an allocation cycle if one is due. The rest follows in later steps, so
    /// that inputs are handled between slices.
    pub(crate) fn run_allocation(&mut self) {
        self.load_next_agents();
        if self.allocator.has_unsynced_roles() && !self.allocator.sync_next_role_batch() {
            // The allocator now has all roles of all frameworks.
            self.allocation_schedule.trigger(self.now);
        }
        if !self.allocation_schedule.agents_to_load.is_empty() && self.state.quotas().len() > 0 {
            // A quota could be exceeded while usage on some agents is unknown. (Mesos waits for 80%
            // of the agents.)
            return;
        }
        let is_periodic_due = self.allocation_schedule.next_periodic_run <= self.now;
        let triggered = self
            .allocation_schedule
            .triggered_run
            .is_some_and(|at| at <= self.now);
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= self.now);
        let is_filter_expired = is_due(self.allocator.next_deadline());
        let is_scan_due = is_due(self.idle_offers.next_deadline()) || is_due(self.next_room_scan());
        if !is_periodic_due && !triggered && !is_filter_expired && !is_scan_due {
            return;
        }
        let due = self.allocation_schedule.triggered_run.unwrap_or(self.now);
        let due = due.min(self.allocation_schedule.next_periodic_run);
        self.allocation_schedule.last_run_delay = self.now.saturating_since(due);
        if is_periodic_due {
            self.allocation_schedule.next_periodic_run =
                self.now + self.allocation_schedule.interval;
            // With quotas, resources freed on one agent create headroom on the others.
            let is_full_scan_due = self.allocation_schedule.next_full_scan <= self.now;
            if is_full_scan_due || self.state.quotas().len() > 0 {
                self.allocation_schedule.next_full_scan = self.now + FULL_SCAN_INTERVAL;
                self.allocator.recheck_some_agents();
            }
        }
        self.allocation_schedule.triggered_run = None;
        self.allocation_schedule.releases_since_run = 0;
        self.expire_newcomers();
        self.counters.increment(Counter::AllocationRuns);
        let cycle = self
            .allocator
            .allocate(self.now, self.config.allocation_budget);
        let has_more = cycle.has_more;
        if has_more {
            self.allocation_schedule.triggered_run = Some(self.now);
        }
        self.make_offers(cycle.allocations);
        self.make_inverse_offers();
        if !has_more {
            let for_release = self.allocate_for_release();
            self.make_offers(for_release);
            self.end_spent_shortlists();
            self.make_room();
            self.rescind_idle_offers();
        }
    }

    fn make_offers(&mut self, allocations: Vec<OfferAllocation>) {
        let mut events: BTreeMap<FrameworkId, Vec<Arc<Offer>>> = BTreeMap::new();
        for allocation in allocations {
            let OfferAllocation {
                framework,
                role,
                agent,
                resources,
            } = allocation;
            if !self.frameworks.is_connected(&framework) || !self.agents.is_connected(&agent) {
                // Defensive: the allocator knows about disconnections, but resources must never
                // leak.
                self.allocator.recover_allocation(
                    self.now,
                    &framework,
                    &agent,
                    (&role, &resources),
                    None,
                );
                continue;
            }
            if let Some(offer) = self.make_offer(&framework, &role, &agent, resources) {
                events.entry(framework).or_default().push(offer);
            }
        }
        for (framework_id, mut offers) in events {
            self.add_hints(&framework_id, &mut offers);
            self.send_event(&framework_id, Event::Offers(offers));
        }
    }

    fn make_offer(
        &mut self,
        framework_id: &FrameworkId,
        role: &Role,
        agent_id: &AgentId,
        resources: Arc<Resources>,
    ) -> Option<Arc<Offer>> {
        let number = self.ids.next_offer_number();
        let agent = self.agents.get(agent_id)?;
        let executor_ids = self
            .state
            .executors_of_agent(agent_id)
            .filter(|(owner, _, _)| *owner == framework_id)
            .map(|(_, executor_id, _)| executor_id.clone())
            .collect();
        // A framework that does not know GPUs sees the rest of the agent.
        let hides_gpus = agent.capabilities.detected_gpus
            && self.config.allocator.filter_gpu_resources
            && !(self.framework_infos.get(framework_id))
                .is_some_and(|it| it.is(wire::framework_info::capability::Type::GpuResources));
        let is_hidden = |it: &tepui_model::Resource| {
            is_hidden_from_frameworks(it) || hides_gpus && &*it.name == "gpus"
        };
        let shown = if resources.iter().any(is_hidden) {
            Arc::new(resources.filter(|resource| !is_hidden(resource)))
        } else {
            resources.clone()
        };
        let shown = self.without_faulty_gpus(agent_id, shown);
        let attributes = self.offer_attributes(Some(role), agent_id, &agent.host.attributes);
        let offer = Arc::new(Offer {
            id: self.ids.offer_id(number),
            framework_id: framework_id.clone(),
            agent_id: agent_id.clone(),
            hostname: agent.host.hostname.clone(),
            ip: agent.address.ip.clone(),
            port: agent.address.port,
            resources: self.within_shares(role, agent_id, shown),
            attributes: self.with_host_name(agent_id, attributes),
            executor_ids,
            role: role.clone(),
            domain: agent.host.domain.clone(),
            unavailability: self.offer_unavailability(agent),
        });
        let outstanding = OutstandingOffer {
            id: offer.id.clone(),
            framework_id: framework_id.clone(),
            agent_id: agent_id.clone(),
            role: role.clone(),
            resources,
            made_at: self.now,
            original_resources: None,
        };
        let expires = offer_table::expires_at(self.now, self.config.offer_timeout);
        self.offers.insert(number, outstanding, expires);
        self.counters.increment(Counter::OffersMade);
        self.output
            .view_changes
            .push(ViewChange::OfferAdded(offer.clone()));
        Some(offer)
    }

    // ------------------------------------------------------------ offer removal

    /// Removes an offer from the table. Its resources stay allocated to the framework.
    pub(crate) fn remove_offer(&mut self, number: u64) -> Option<OutstandingOffer> {
        let offer = self.offers.remove(number)?;
        // The remainder of a batched ACCEPT was already removed from the read view.
        if offer.original_resources.is_none() {
            let removed = ViewChange::OfferRemoved(offer.id.clone());
            self.output.view_changes.push(removed);
        }
        Some(offer)
    }

    /// Rescinds an offer: sends RESCIND and recovers the resources without a filter.
    pub(crate) fn rescind_offer(&mut self, number: u64) {
        self.rescind_offer_with_filter(number, None);
    }

    /// Rescinds an offer, with an optional filter that prevents offering the same resources again
    /// immediately.
    pub(crate) fn rescind_offer_with_filter(&mut self, number: u64, refuse_for: Option<Duration>) {
        let Some(offer) = self.remove_offer(number) else {
            return;
        };
        self.counters.increment(Counter::OffersRescinded);
        self.recover_offer(&offer, refuse_for);
        self.send_event(&offer.framework_id, Event::Rescind(offer.id));
    }

    /// Rescinds all offers of an agent.
    pub(crate) fn rescind_agent_offers(&mut self, agent_id: &AgentId) {
        for number in self.offers.numbers_for_agent(agent_id) {
            self.rescind_offer(number);
        }
    }

    /// Recovers a framework's offers without sending RESCIND (on failover, disconnection or
    /// removal). Its next subscription states its workloads anew.
    pub(crate) fn recover_framework_offers(&mut self, framework_id: &FrameworkId) {
        self.demands.forget_workloads(framework_id);
        self.end_shortlists(framework_id, |_| true);
        self.await_confirmation(framework_id);
        for number in self.offers.numbers_for_framework(framework_id) {
            if let Some(offer) = self.remove_offer(number) {
                self.recover_offer(&offer, None);
            }
        }
    }

    /// Rescinds offers older than `--offer_timeout`.
    pub(crate) fn expire_offers(&mut self) {
        while let Some(number) = self.offers.next_expired(self.now) {
            self.rescind_offer(number);
        }
    }

    /// Returns the filter duration, counted from now, for an offer made at `made_at`.
    ///
    /// Responses to one OFFERS event arrive as separate calls, and no allocation tick should fall
    /// between them. An offer made in the second half of an interval therefore counts as declined
    /// in the next interval, in which Mesos would have made it.
    pub(crate) fn filter_duration(
        &self,
        made_at: Instant,
        refuse_for: Option<Duration>,
    ) -> Option<Duration> {
        let options = &self.config.allocator;
        let tick = options.round_up_to_tick(made_at);
        let is_late = tick.saturating_since(made_at) <= options.allocation_interval / 2;
        // Start just after the tick; the tick itself belongs to the previous interval.
        let filter_start = tick + Duration::from_nanos(1);
        refuse_for.map(|it| {
            if is_late {
                it.saturating_add(filter_start.saturating_since(self.now))
            } else {
                it
            }
        })
    }

    /// Handles DECLINE. Offer IDs that do not belong to the framework are skipped individually.
    pub(crate) fn handle_decline(
        &mut self,
        framework_id: &FrameworkId,
        offer_ids: &[OfferId],
        refuse_for: Option<Duration>,
    ) {
        self.counters.increment(Counter::MessagesDeclineOffers);
        self.record_offer_response(framework_id, offer_ids);
        for offer_id in offer_ids {
            let Some(number) = self.find_framework_offer(framework_id, offer_id) else {
                continue;
            };
            if let Some(offer) = self.remove_offer(number) {
                let (client, offered) = ((framework_id, &offer.role), &offer.resources);
                self.settle_demand(client, &offer.agent_id, offered, offered);
                let refuse_for = self.record_offer_use(&offer, false, refuse_for);
                self.recover_offer(&offer, self.filter_duration(offer.made_at, refuse_for));
                if let Some(metrics) = self.frameworks.metrics(framework_id) {
                    metrics.offers.add(OfferOutcome::Declined, 1);
                }
            }
        }
    }

    /// Returns the number of an outstanding offer, if it was made to this framework.
    pub(crate) fn find_framework_offer(
        &self,
        framework_id: &FrameworkId,
        offer_id: &OfferId,
    ) -> Option<u64> {
        let number = self.parse_offer_number(offer_id)?;
        let offer = self.offers.get(number)?;
        (offer.framework_id == *framework_id).then_some(number)
    }

    /// Returns the number in an offer ID issued in this term. The offer need not be outstanding.
    pub(crate) fn parse_offer_number(&self, offer_id: &OfferId) -> Option<u64> {
        self.ids.parse_offer_id(offer_id.as_str())
    }
}

/// Returns whether the resource is omitted from offers. Mesos agents use `ephemeral_ports`
/// internally.
fn is_hidden_from_frameworks(resource: &tepui_model::Resource) -> bool {
    &*resource.name == "ephemeral_ports"
}
