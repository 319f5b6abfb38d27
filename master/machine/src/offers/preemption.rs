//! Priority preemption: kills tasks of lower-priority roles to free the resources that a
//! higher-priority role has requested.
//!
//! Disabled unless the operator configures which roles may preempt and which may be preempted
//! (`--preemption`, [`crate::config::PreemptionConfig`]). A framework states its demand with a
//! REQUEST call, as an amount of resources on a single agent. Victims receive a KILL with a grace
//! period, and the freed agent is held for the requesting framework until it has been offered to
//! it.
//!
//! Among the agents that a scan examines, the one whose highest-priority victim has the lowest
//! priority is chosen; ties go to the one with the fewest victims. Offers to preemptible roles are
//! rescinded before any task is killed. A role is never pushed below its own quota guarantee or
//! that of an ancestor role. See `docs/internals/decisions/0008-preemption.md`.

use core::time::Duration;
use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use tepui_model::id::{AgentId, FrameworkId, TaskId};
use tepui_model::resources::{Quantities, Resources};
use tepui_model::role::Role;
use tepui_model::time::Instant;
use tepui_model::wire;

use crate::counters::Counter;
use crate::machine::{Machine, holds_resources};

/// Time between two preemption scans.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of agents examined per scan; the next scan resumes after them.
const MAX_AGENTS_PER_SCAN: usize = 512;

/// Maximum number of tasks considered per agent, lowest priority first.
const MAX_CANDIDATES_PER_AGENT: usize = 128;

/// With up to this many candidates, the smallest victim set is found by trying all subsets,
/// smallest first. With more, victims are picked greedily and unnecessary ones are then dropped.
const EXHAUSTIVE_SEARCH_LIMIT: usize = 10;

/// Maximum number of outstanding resource requests per framework.
const MAX_REQUESTS_PER_FRAMEWORK: usize = 64;

/// Time after which a resource request expires.
const REQUEST_TTL: Duration = Duration::from_secs(300);

/// How long an agent stays claimed after the victims' grace period.
const CLAIM_MARGIN: Duration = Duration::from_secs(15);

/// Task label that sets a task's priority within its role: an integer, 0 if absent. Tasks with
/// lower values are preempted first.
const PRIORITY_LABEL: &str = "priority";

/// Resources that a framework has requested and has not been offered yet.
#[derive(Clone, Debug)]
struct ResourceDemand {
    role: Role,
    agent_id: Option<AgentId>,
    amounts: Quantities,
    expires_at: Instant,
    /// The agent on which tasks are being killed for this demand, and when that claim expires.
    claimed: Option<(AgentId, Instant)>,
}

/// Outstanding resource requests and the position of the preemption scan.
#[derive(Debug)]
pub(crate) struct PreemptionState {
    demands: BTreeMap<FrameworkId, Vec<ResourceDemand>>,
    next_scan_at: Instant,
    /// The next scan resumes after this agent.
    cursor: Option<AgentId>,
}

impl PreemptionState {
    pub(crate) fn new(now: Instant) -> PreemptionState {
        PreemptionState {
            demands: BTreeMap::new(),
            next_scan_at: now,
            cursor: None,
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        (!self.demands.is_empty()).then_some(self.next_scan_at)
    }
}

/// A task that may be preempted.
#[derive(Clone, Debug)]
struct VictimCandidate {
    framework_id: FrameworkId,
    task_id: TaskId,
    role: Role,
    /// The role's priority, then the task's.
    priority: (i64, i64),
    /// The part of the task's resources that the requesting role could use.
    usable_amounts: Quantities,
    /// The part that counts toward quota guarantees: unreserved and non-revocable.
    quota_amounts: Quantities,
}

/// The offers to rescind and the tasks to kill on one agent.
#[derive(Debug)]
struct PreemptionPlan {
    agent_id: AgentId,
    offers: Vec<u64>,
    victims: Vec<VictimCandidate>,
}

impl PreemptionPlan {
    /// Returns the key by which plans are compared; smaller is better.
    fn cost(&self) -> (Option<(i64, i64)>, usize, usize, &AgentId) {
        let highest = self.victims.iter().map(|it| it.priority).max();
        (
            highest,
            self.victims.len(),
            self.offers.len(),
            &self.agent_id,
        )
    }
}

impl Machine {
    /// Handles REQUEST: records the resources that the framework wants to be offered, each request
    /// on a single agent. Replaces its earlier requests. Requests for roles that may not preempt
    /// are ignored.
    pub(crate) fn request_resources(
        &mut self,
        framework_id: &FrameworkId,
        requests: &[wire::Request],
    ) {
        self.counters.increment(Counter::MessagesResourceRequest);
        for demand in self
            .preemption
            .demands
            .remove(framework_id)
            .unwrap_or_default()
        {
            self.release_claim(&demand);
        }
        let expires_at = self.now + REQUEST_TTL;
        let mut demands = Vec::new();
        for request in requests.iter().take(MAX_REQUESTS_PER_FRAMEWORK) {
            let Ok(resources) = Resources::from_wire(&request.resources) else {
                continue;
            };
            let requested_role = resources.iter().find_map(|id| id.allocation_role.clone());
            let Some(role) = self.preempting_role(framework_id, requested_role.as_ref()) else {
                continue;
            };
            let amounts = resources.quantities();
            if amounts.is_empty() {
                continue;
            }
            demands.push(ResourceDemand {
                role,
                agent_id: request
                    .agent_id
                    .as_ref()
                    .map(|id| AgentId::from(id.value.as_str())),
                amounts,
                expires_at,
                claimed: None,
            });
        }
        if !demands.is_empty() {
            self.preemption
                .demands
                .insert(framework_id.clone(), demands);
            self.preemption.next_scan_at = self.now;
            self.allocation_schedule.trigger(self.now);
        }
    }

    /// Returns the framework's requested role if that role may preempt. If no role was requested,
    /// returns the framework's first role that may.
    fn preempting_role(
        &self,
        framework_id: &FrameworkId,
        requested_role: Option<&Role>,
    ) -> Option<Role> {
        let info = self.framework_infos.get(framework_id)?;
        let can_preempt = |role: &&Role| {
            self.config
                .preemption
                .priority_for(role)
                .is_some_and(|it| it.preempts)
                && requested_role.is_none_or(|requested_role| requested_role == *role)
        };
        info.roles.iter().find(can_preempt).cloned()
    }

    fn release_claim(&mut self, demand: &ResourceDemand) {
        if let Some((agent_id, _)) = &demand.claimed {
            self.allocator.unclaim_agent(agent_id);
            self.allocation_schedule.trigger(self.now);
        }
    }

    /// Runs after an allocation cycle and frees requested resources that are not otherwise
    /// available. Executes at most one plan per scan, so that the work is bounded and each plan
    /// sees the effects of the previous one.
    pub(crate) fn preempt(&mut self) {
        if self.preemption.demands.is_empty() || self.now < self.preemption.next_scan_at {
            return;
        }
        self.preemption.next_scan_at = self.now + SCAN_INTERVAL;
        self.prune_demands();
        let mut unclaimed: Vec<(i64, FrameworkId, usize)> = Vec::new();
        for (framework_id, demands) in &self.preemption.demands {
            let first_unclaimed = demands.iter().position(|it| it.claimed.is_none());
            if let Some(index) = first_unclaimed
                && let Some(setting) = self.config.preemption.priority_for(&demands[index].role)
                && self.frameworks.is_connected(framework_id)
            {
                unclaimed.push((-setting.priority, framework_id.clone(), index));
            }
        }
        unclaimed.sort();
        let Some((priority, framework_id, index)) = unclaimed.into_iter().next() else {
            return;
        };
        let demand = self.preemption.demands[&framework_id][index].clone();
        if let Some(plan) = self.find_best_plan(&framework_id, &demand, -priority) {
            self.execute_plan(&framework_id, index, &demand, plan);
        }
    }

    /// Drops demands that are met, have expired, or belong to a removed framework.
    fn prune_demands(&mut self) {
        let mut demands_by_framework = std::mem::take(&mut self.preemption.demands);
        for (framework_id, demands) in &mut demands_by_framework {
            let is_live = self.is_framework_live(framework_id);
            demands.retain_mut(|demand| {
                let met = self.is_demand_met(framework_id, demand);
                if !is_live || met || demand.expires_at <= self.now {
                    self.release_claim(demand);
                    return false;
                }
                if demand
                    .claimed
                    .as_ref()
                    .is_some_and(|(_, until)| *until <= self.now)
                {
                    demand.claimed = None;
                }
                true
            });
        }
        demands_by_framework.retain(|_, demands| !demands.is_empty());
        self.preemption.demands = demands_by_framework;
    }

    /// Returns whether the framework's outstanding offers on a single agent cover the demand.
    fn is_demand_met(&self, framework_id: &FrameworkId, demand: &ResourceDemand) -> bool {
        let mut by_agent: BTreeMap<&AgentId, Quantities> = BTreeMap::new();
        for number in self.offers.numbers_for_framework(framework_id) {
            if let Some(offer) = self.offers.get(number)
                && offer.role == demand.role
                && demand
                    .agent_id
                    .as_ref()
                    .is_none_or(|it| *it == offer.agent_id)
            {
                let sum = by_agent.entry(&offer.agent_id).or_default();
                sum.add(&offer.resources.quantities());
            }
        }
        by_agent.values().any(|it| it.contains(&demand.amounts))
    }

    /// Returns the cheapest plan among the agents of this scan, or `None` if none of them can meet
    /// the demand.
    fn find_best_plan(
        &mut self,
        framework_id: &FrameworkId,
        demand: &ResourceDemand,
        priority: i64,
    ) -> Option<PreemptionPlan> {
        if !self
            .allocator
            .is_within_limits(&demand.role, &demand.amounts)
        {
            return None;
        }
        let agents: Vec<AgentId> = match &demand.agent_id {
            Some(agent_id) => vec![agent_id.clone()],
            None => {
                let cursor = self.preemption.cursor.take();
                let ids = self.agents.iter().map(|(id, _)| id);
                let after_cursor = ids.skip_while(|id| cursor.as_ref().is_some_and(|it| *id <= it));
                after_cursor.take(MAX_AGENTS_PER_SCAN).cloned().collect()
            }
        };
        if agents.len() == MAX_AGENTS_PER_SCAN {
            self.preemption.cursor = agents.last().cloned();
        }
        let plans = agents
            .into_iter()
            .filter_map(|it| self.plan_for_agent(it, framework_id, demand, priority));
        plans.min_by(|one, other| one.cost().cmp(&other.cost()))
    }

    fn plan_for_agent(
        &self,
        agent_id: AgentId,
        framework_id: &FrameworkId,
        demand: &ResourceDemand,
        priority: i64,
    ) -> Option<PreemptionPlan> {
        let available =
            self.allocator
                .available_for(self.now, &agent_id, framework_id, &demand.role)?;
        let mut shortfall = demand.amounts.clone();
        shortfall.saturating_sub(&available.quantities());
        let mut plan = PreemptionPlan {
            agent_id,
            offers: Vec::new(),
            victims: Vec::new(),
        };
        let usable_amounts = |resources: &Resources| {
            let resources = resources.unallocate();
            resources
                .allocatable_to(&demand.role)
                .non_revocable()
                .quantities()
        };
        for number in self.offers.numbers_for_agent(&plan.agent_id) {
            if shortfall.is_empty() {
                break;
            }
            let Some(offer) = self.offers.get(number) else {
                continue;
            };
            let freed_amounts = usable_amounts(&offer.resources);
            if offer.framework_id == *framework_id && offer.role == demand.role {
                // Already offered to the requesting framework.
                shortfall.saturating_sub(&freed_amounts);
            } else if self.is_preemptible_by(&offer.role, priority)
                && reduces_shortfall(&freed_amounts, &shortfall)
            {
                shortfall.saturating_sub(&freed_amounts);
                plan.offers.push(number);
            }
        }
        if shortfall.is_empty() {
            return (!plan.offers.is_empty()).then_some(plan);
        }
        let mut candidates =
            self.find_candidates(&plan.agent_id, priority, &shortfall, usable_amounts);
        candidates.sort_by(|one, other| {
            let key =
                |it: &VictimCandidate| (it.priority, it.task_id.clone(), it.framework_id.clone());
            key(one).cmp(&key(other))
        });
        candidates.truncate(MAX_CANDIDATES_PER_AGENT);
        // Find the lowest priority level at which enough resources can be freed.
        let mut levels: Vec<(i64, i64)> = candidates.iter().map(|it| it.priority).collect();
        levels.dedup();
        for level in levels {
            let eligible: Vec<&VictimCandidate> = candidates
                .iter()
                .filter(|it| it.priority <= level)
                .collect();
            if let Some(victims) = self.select_victims(&eligible, &shortfall) {
                plan.victims = victims;
                return Some(plan);
            }
        }
        None
    }

    /// Returns whether `role` may be preempted by a role with the given priority.
    fn is_preemptible_by(&self, role: &Role, priority: i64) -> bool {
        let setting = self.config.preemption.priority_for(role);
        setting.is_some_and(|it| it.preemptible && it.priority < priority)
    }

    fn find_candidates(
        &self,
        agent_id: &AgentId,
        priority: i64,
        shortfall: &Quantities,
        usable_amounts: impl Fn(&Resources) -> Quantities,
    ) -> Vec<VictimCandidate> {
        let mut candidates = Vec::new();
        for (framework_id, task_id, task) in self.state.tasks_of_agent(agent_id) {
            let role = Role::from(task.role());
            if !holds_resources(task)
                || task.kill_intended
                || !self.is_preemptible_by(&role, priority)
            {
                continue;
            }
            let resources = task.allocated_resources();
            let freed_amounts = usable_amounts(&resources);
            if !reduces_shortfall(&freed_amounts, shortfall) {
                continue;
            }
            let role_priority = self
                .config
                .preemption
                .priority_for(&role)
                .map_or(0, |it| it.priority);
            candidates.push(VictimCandidate {
                framework_id: framework_id.clone(),
                task_id: task_id.clone(),
                role,
                priority: (role_priority, task_priority(task)),
                usable_amounts: freed_amounts,
                quota_amounts: resources.unreserved().non_revocable().quantities(),
            });
        }
        candidates
    }

    /// Returns the fewest candidates that cover the shortfall without pushing any role below its
    /// guarantee.
    fn select_victims(
        &self,
        candidates: &[&VictimCandidate],
        shortfall: &Quantities,
    ) -> Option<Vec<VictimCandidate>> {
        let is_enough = |chosen: &[&VictimCandidate]| {
            let mut uncovered = shortfall.clone();
            for candidate in chosen {
                uncovered.saturating_sub(&candidate.usable_amounts);
            }
            uncovered.is_empty()
        };
        let owned = |chosen: &[&VictimCandidate]| chosen.iter().map(|it| (*it).clone()).collect();
        if candidates.len() <= EXHAUSTIVE_SEARCH_LIMIT {
            let mut sets: Vec<u32> = (1..1_u32 << candidates.len()).collect();
            sets.sort_by_key(|it| it.count_ones());
            for set in sets {
                let members = candidates.iter().enumerate();
                let chosen: Vec<&VictimCandidate> = members
                    .filter(|(index, _)| set >> index & 1 == 1)
                    .map(|(_, candidate)| *candidate)
                    .collect();
                if is_enough(&chosen) && self.preserves_guarantees(&chosen) {
                    return Some(owned(&chosen));
                }
            }
            return None;
        }
        let (mut uncovered, mut chosen) = (shortfall.clone(), Vec::new());
        let mut remaining: Vec<&VictimCandidate> = candidates.to_vec();
        while !uncovered.is_empty() {
            let best = remaining
                .iter()
                .enumerate()
                .max_by_key(|(index, candidate)| {
                    (
                        shortfall_coverage(&candidate.usable_amounts, &uncovered),
                        core::cmp::Reverse(*index),
                    )
                })
                .map(|(index, _)| index)?;
            let candidate = remaining.remove(best);
            if !reduces_shortfall(&candidate.usable_amounts, &uncovered) {
                return None;
            }
            chosen.push(candidate);
            match self.preserves_guarantees(&chosen) {
                true => uncovered.saturating_sub(&candidate.usable_amounts),
                false => {
                    chosen.pop();
                }
            }
        }
        for index in (0..chosen.len()).rev() {
            let mut fewer = chosen.clone();
            fewer.remove(index);
            if is_enough(&fewer) {
                chosen = fewer;
            }
        }
        Some(owned(&chosen))
    }

    fn preserves_guarantees(&self, chosen: &[&VictimCandidate]) -> bool {
        let mut surplus: BTreeMap<Role, Quantities> = BTreeMap::new();
        for victim in chosen {
            for (role, amounts) in self.allocator.excess_over_guarantees(&victim.role) {
                let remaining = surplus.entry(role).or_insert(amounts);
                for (name, amount) in victim.quota_amounts.iter() {
                    let Some(remaining) = remaining.0.get_mut(name) else {
                        continue;
                    };
                    if *remaining < amount {
                        return false;
                    }
                    *remaining = remaining.saturating_sub(amount);
                }
            }
        }
        true
    }

    fn execute_plan(
        &mut self,
        framework_id: &FrameworkId,
        demand_index: usize,
        demand: &ResourceDemand,
        plan: PreemptionPlan,
    ) {
        let grace = self.config.preemption.grace_period;
        let claim_expires_at = self.now + grace + CLAIM_MARGIN;
        self.allocator
            .claim_agent(&plan.agent_id, framework_id, &demand.role, claim_expires_at);
        for number in plan.offers {
            self.rescind_offer(number);
        }
        let nanoseconds = i64::try_from(grace.as_nanos()).unwrap_or(i64::MAX);
        let policy = wire::KillPolicy {
            grace_period: Some(wire::DurationInfo { nanoseconds }),
        };
        let policy = Bytes::from(policy.encode_to_vec());
        for victim in plan.victims {
            self.counters.increment(Counter::TasksPreempted);
            self.issue_kill_command(
                &victim.framework_id,
                &victim.task_id,
                &plan.agent_id,
                policy.clone(),
            );
        }
        if let Some(demands) = self.preemption.demands.get_mut(framework_id)
            && let Some(demand) = demands.get_mut(demand_index)
        {
            demand.claimed = Some((plan.agent_id, claim_expires_at));
        }
        self.allocation_schedule.trigger(self.now);
    }
}

fn task_priority(task: &tepui_state::TaskRecord) -> i64 {
    let info = wire::TaskInfo::decode(task.info_payload()).unwrap_or_default();
    let labels = info.labels.map(|it| it.labels).unwrap_or_default();
    let mut matching = labels.iter().filter(|it| it.key == PRIORITY_LABEL);
    let value = matching.next().and_then(|it| it.value.as_deref());
    value.and_then(|it| it.trim().parse().ok()).unwrap_or(0)
}

fn reduces_shortfall(freed_amounts: &Quantities, shortfall: &Quantities) -> bool {
    shortfall
        .iter()
        .any(|(name, it)| !it.is_zero() && !freed_amounts.get(name).is_zero())
}

/// Returns how much of the shortfall would be covered: the covered fraction of each resource in
/// millionths, summed.
fn shortfall_coverage(freed_amounts: &Quantities, shortfall: &Quantities) -> u128 {
    let coverage = |(name, needed): (&std::sync::Arc<str>, tepui_model::Scalar)| {
        let needed = u128::from(needed.as_millis().unsigned_abs()).max(1);
        let freed = u128::from(freed_amounts.get(name).as_millis().unsigned_abs()).min(needed);
        freed * 1_000_000 / needed
    };
    shortfall.iter().map(coverage).sum()
}
