//! Priority preemption: selects and kills tasks of lower-priority roles, to free the resources that
//! a higher-priority role has requested.
//!
//! Disabled unless the operator configures which roles may preempt and which may be preempted
//! (`--preemption`, [`crate::config::PreemptionConfig`]). A role is never pushed below its own quota
//! guarantee or that of an ancestor role. See `docs/internals/decisions/0008-preemption.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use tepui_framework_machine::request::PRIORITY_LABEL;
use tepui_model::id::{AgentId, FrameworkId, TaskId};
use tepui_model::resources::Quantities;
use tepui_model::role::Role;
use tepui_model::truncate::truncate_str;
use tepui_model::wire::{self, TaskState, task_status::Reason};

use crate::counters::Counter;
use crate::machine::{Machine, holds_resources};
use crate::offers::claims::unreserved_amounts;
use crate::offers::demand::Demand;

/// Maximum number of tasks considered per agent, lowest priority first.
const MAX_CANDIDATES_PER_AGENT: usize = 128;

/// With up to this many candidates, the smallest victim set is found by trying all subsets,
/// smallest first. With more, victims are picked greedily and unnecessary ones are then dropped.
const EXHAUSTIVE_SEARCH_LIMIT: usize = 10;

/// Maximum length of a workload's name in its victims' status updates.
const MAX_NAME_BYTES: usize = 128;

/// The tasks that this leader has preempted.
#[derive(Debug, Default)]
pub(crate) struct VictimTable {
    /// Each victim that is not completed yet, with the message for its last status update.
    tasks: BTreeMap<(FrameworkId, TaskId), (VictimCandidate, String)>,
    /// What each role will lose when its victims have ended. Exact only during a scan.
    losses: BTreeMap<Role, Quantities>,
}

impl VictimTable {
    /// Subtracts what the running victims will free.
    pub(crate) fn subtract_losses(&self, amounts: &mut Quantities) {
        self.losses
            .values()
            .for_each(|it| amounts.saturating_sub(it));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }
}

/// A task that may be preempted.
#[derive(Clone, Debug)]
pub(crate) struct VictimCandidate {
    framework_id: FrameworkId,
    task_id: TaskId,
    role: Role,
    /// The role's priority, then the task's.
    pub(crate) priority: (i64, i64),
    /// The part of the task's resources that the requesting role could use.
    usable_amounts: Quantities,
    /// The part that counts toward quota guarantees: unreserved and non-revocable.
    pub(crate) quota_amounts: Quantities,
}

impl Machine {
    /// Returns the priority of a role that may preempt.
    pub(crate) fn preemption_priority(&self, role: &Role) -> Option<i64> {
        let setting = self.config.preemption.priority_for(role)?;
        setting.preempts.then_some(setting.priority)
    }

    /// Returns whether tasks of `victim` may be killed for `role`.
    pub(crate) fn may_preempt(&self, role: &Role, victim: &Role) -> bool {
        let setting = self.config.preemption.priority_for(victim);
        setting
            .is_some_and(|it| it.preemptible && Some(it.priority) < self.preemption_priority(role))
    }

    /// Returns the tasks to kill on an agent, beside those that are being killed already, or `None`
    /// if that cannot cover the shortfall.
    pub(crate) fn find_victims(
        &self,
        demand: &Demand,
        agent_id: &AgentId,
        mut shortfall: Quantities,
    ) -> Option<Vec<VictimCandidate>> {
        self.preemption_priority(&demand.room.role)?;
        let mut candidates = self.find_candidates(demand, agent_id, &mut shortfall);
        if shortfall.is_empty() {
            return Some(Vec::new());
        }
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
                return Some(victims);
            }
        }
        None
    }

    /// Returns the tasks of the lowest priority that free as much of a demand as one agent can.
    pub(crate) fn find_partial_victims(
        &self,
        demand: &Demand,
        agent_id: &AgentId,
    ) -> Vec<VictimCandidate> {
        let mut missing = demand.room.amounts.clone();
        let mut candidates = self.find_candidates(demand, agent_id, &mut missing);
        candidates.sort_by_key(|it| it.priority);
        let mut chosen = Vec::new();
        for candidate in candidates.iter().take(MAX_CANDIDATES_PER_AGENT) {
            chosen.push(candidate);
            match reduces_shortfall(&candidate.quota_amounts, &missing)
                && self.preserves_guarantees(&chosen)
            {
                true => missing.saturating_sub(&candidate.quota_amounts),
                false => drop(chosen.pop()),
            }
        }
        chosen.into_iter().cloned().collect()
    }

    /// Returns the tasks that may be killed for a demand. Those that are being killed already reduce
    /// the shortfall instead.
    fn find_candidates(
        &self,
        demand: &Demand,
        agent_id: &AgentId,
        shortfall: &mut Quantities,
    ) -> Vec<VictimCandidate> {
        let mut candidates = Vec::new();
        for (framework_id, task_id, task) in self.state.tasks_of_agent(agent_id) {
            let role = Role::from(task.role());
            if !holds_resources(task) || !self.may_preempt(&demand.room.role, &role) {
                continue;
            }
            let resources = task.allocated_resources();
            let freed_amounts = demand.usable(&resources).quantities();
            if task.kill_intended {
                shortfall.saturating_sub(&freed_amounts);
                continue;
            }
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
                quota_amounts: unreserved_amounts(&resources),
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
        if !is_enough(candidates) {
            return None;
        }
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
            for (role, mut amounts) in self.allocator.excess_over_guarantees(&victim.role) {
                let remaining = surplus.entry(role).or_insert_with_key(|role| {
                    let losses = self.victims.losses.iter();
                    for (_, loss) in losses.filter(|(it, _)| it.is_within(role)) {
                        for (name, amount) in &mut amounts.0 {
                            *amount = amount.saturating_sub(loss.get(name));
                        }
                    }
                    amounts
                });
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

    /// Kills a task for a demand, with the grace period.
    pub(crate) fn preempt(&mut self, agent_id: &AgentId, victim: VictimCandidate, demand: &Demand) {
        let grace = self.config.preemption.grace_period;
        let nanoseconds = i64::try_from(grace.as_nanos()).unwrap_or(i64::MAX);
        let policy = wire::KillPolicy {
            grace_period: Some(wire::DurationInfo { nanoseconds }),
        };
        let policy = Bytes::from(policy.encode_to_vec());
        self.counters.increment(Counter::TasksPreempted);
        self.issue_kill_command(&victim.framework_id, &victim.task_id, agent_id, policy);
        let name = demand.workload.as_ref().map(|it| it.demand.name.as_str());
        let name = truncate_str(
            name.filter(|it| !it.is_empty()).unwrap_or("a task"),
            MAX_NAME_BYTES,
        );
        let message = format!("Preempted for {name} in role {}", demand.room.role);
        let loss = self.victims.losses.entry(victim.role.clone());
        loss.or_default().add(&victim.quota_amounts);
        let key = (victim.framework_id.clone(), victim.task_id.clone());
        self.victims.tasks.insert(key, (victim, message));
    }

    /// Returns why a task was preempted, if it was.
    pub(crate) fn preemption_message(
        &self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) -> Option<&str> {
        let (_, message) = self
            .victims
            .tasks
            .get(&(framework_id.clone(), task_id.clone()))?;
        Some(message)
    }

    /// Adds the reason to the status update that reports the end of a victim.
    pub(crate) fn mark_if_preempted(
        &self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        status: &mut wire::TaskStatus,
    ) {
        if status.state() == TaskState::TaskKilled
            && let Some(message) = self.preemption_message(framework_id, task_id)
        {
            status.reason = Some(Reason::ContainerPreempted as i32);
            status.message = Some(message.to_owned());
        }
    }

    /// Forgets the victims that are completed, and sums up what the running ones hold.
    pub(crate) fn prune_victims(&mut self) {
        let VictimTable { tasks, losses } = &mut self.victims;
        losses.clear();
        tasks.retain(|(framework_id, task_id), (victim, _)| {
            let task = self.state.task(framework_id, task_id);
            // A task that runs without a kill has reused the ID.
            let task = task.filter(|it| it.kill_intended || !holds_resources(it));
            if task.is_some_and(|it| holds_resources(it)) {
                losses
                    .entry(victim.role.clone())
                    .or_default()
                    .add(&victim.quota_amounts);
            }
            task.is_some()
        });
    }
}

fn task_priority(task: &tepui_state::TaskRecord) -> i64 {
    let info = wire::TaskInfo::decode(task.info_payload()).unwrap_or_default();
    let labels = info.labels.map(|it| it.labels).unwrap_or_default();
    let mut matching = labels.iter().filter(|it| it.key == PRIORITY_LABEL);
    let value = matching.next().and_then(|it| it.value.as_deref());
    value.and_then(|it| it.trim().parse().ok()).unwrap_or(0)
}

pub(crate) fn reduces_shortfall(freed_amounts: &Quantities, shortfall: &Quantities) -> bool {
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
