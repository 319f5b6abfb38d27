//! Priority preemption: selects the tasks whose end would free the resources that more important
//! work has requested. [`super::victims`] stops them.
//!
//! Disabled unless the operator configures which roles may preempt and which may be preempted
//! ([`crate::config::PreemptionConfig`]). A role is never pushed below its own quota
//! guarantee or that of an ancestor role. See `docs/internals/decisions/0008-preemption.md`.

use std::collections::BTreeMap;

use prost::Message as _;
use tepui_model::id::{AgentId, FrameworkId, TaskId};
use tepui_model::resources::Quantities;
use tepui_model::role::Role;
use tepui_model::wire;
use tepui_workload::gang::GangMark;
use tepui_workload::request::PRIORITY_LABEL;

use crate::machine::{Machine, holds_resources};
use crate::offers::claims::unreserved_amounts;
use crate::offers::demand::Demand;

/// Maximum number of tasks considered per agent, lowest priority first.
const MAX_CANDIDATES_PER_AGENT: usize = 128;

/// With up to this many candidates, the smallest victim set is found by trying all subsets,
/// smallest first. With more, victims are picked greedily and unnecessary ones are then dropped.
const EXHAUSTIVE_SEARCH_LIMIT: usize = 10;

/// A task that may be preempted.
#[derive(Clone, Debug)]
pub(crate) struct VictimCandidate {
    pub(crate) framework_id: FrameworkId,
    pub(crate) task_id: TaskId,
    /// The role's priority, then the task's.
    pub(crate) priority: (i64, i64),
    /// The part of the task's resources that the requesting role could use.
    usable_amounts: Quantities,
    /// The role that loses the resources, unless they stay in the role.
    pub(crate) losing_role: Option<Role>,
    /// The part that counts toward quota guarantees: unreserved and non-revocable.
    pub(crate) quota_amounts: Quantities,
    /// The gang that ends with it.
    pub(crate) gang: Option<GangMark>,
}

impl VictimCandidate {
    /// Returns how many tasks end if this one does.
    fn loss(&self) -> u32 {
        self.gang.as_ref().map_or(1, |gang| gang.size)
    }
}

/// Returns how many tasks end with these victims, on any agent.
pub(crate) fn total_loss(victims: &[VictimCandidate]) -> usize {
    let mut gangs = std::collections::BTreeSet::new();
    let distinct = victims.iter().filter(|victim| {
        (victim.gang.as_ref()).is_none_or(|gang| gangs.insert((&victim.framework_id, gang)))
    });
    distinct.map(|victim| victim.loss() as usize).sum()
}

impl Machine {
    /// Returns the priority of a role that may preempt.
    pub(crate) fn preemption_priority(&self, role: &Role) -> Option<i64> {
        let setting = self.preemption.priority_for(role)?;
        setting.preempts.then_some(setting.priority)
    }

    /// Returns whether tasks of `victim` may be killed for `role`.
    pub(crate) fn may_preempt(&self, role: &Role, victim: &Role) -> bool {
        let setting = self.preemption.priority_for(victim);
        setting
            .is_some_and(|it| it.preemptible && Some(it.priority) < self.preemption_priority(role))
    }

    fn preempts_own_tasks(&self, role: &Role) -> bool {
        (self.preemption.priority_for(role)).is_some_and(|it| it.by_priority)
    }

    /// Returns the role's priority and the workload's, if any task may be killed for a demand.
    pub(crate) fn preemption_rank(&self, demand: &Demand) -> Option<(i64, i64)> {
        let setting = self.preemption.priority_for(&demand.room.role)?;
        (setting.preempts || setting.by_priority).then(|| (setting.priority, demand.priority()))
    }

    /// Returns the tasks to kill on an agent, beside those that are being killed already, or `None`
    /// if that cannot cover the shortfall.
    pub(crate) fn find_victims(
        &self,
        demand: &Demand,
        agent_id: &AgentId,
        mut shortfall: Quantities,
    ) -> Option<Vec<VictimCandidate>> {
        self.preemption_rank(demand)?;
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
            let eligible = candidates
                .iter()
                .filter(|candidate| candidate.priority <= level);
            // The fewest victims may include a member of a large gang, so smaller ones are tried alone too.
            let losses: std::collections::BTreeSet<u32> =
                eligible.clone().map(VictimCandidate::loss).collect();
            let choices = losses.into_iter().filter_map(|most| {
                let small: Vec<_> = eligible
                    .clone()
                    .filter(|candidate| candidate.loss() <= most)
                    .collect();
                self.select_victims(&small, &shortfall)
            });
            if let Some(victims) = choices.min_by_key(|victims| total_loss(victims)) {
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
        candidates.retain(|it| it.losing_role.is_some());
        candidates.sort_by_key(|it| it.priority);
        let mut chosen = Vec::new();
        for candidate in candidates.iter().take(MAX_CANDIDATES_PER_AGENT) {
            chosen.push(candidate);
            if reduces_shortfall(&candidate.quota_amounts, &missing)
                && self.preserves_guarantees(&chosen)
            {
                missing.saturating_sub(&candidate.quota_amounts)
            } else {
                chosen.pop();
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
            let is_own = role == demand.room.role;
            let is_preemptible = if is_own {
                self.preempts_own_tasks(&role) && task_priority(task) < demand.priority()
            } else {
                self.may_preempt(&demand.room.role, &role)
            };
            if !holds_resources(task) || !is_preemptible {
                continue;
            }
            let resources = task.allocated_resources();
            let freed_amounts = demand.usable(&resources).quantities();
            let labels = task_labels(task);
            let gang = GangMark::of(&labels);
            let is_doomed =
                (gang.as_ref()).is_some_and(|gang| self.is_gang_ending(framework_id, gang));
            if task.kill_intended || is_doomed || self.victims.contains(framework_id, task_id) {
                shortfall.saturating_sub(&freed_amounts);
                continue;
            }
            if !reduces_shortfall(&freed_amounts, shortfall) {
                continue;
            }
            let role_priority = (self.preemption.priority_for(&role)).map_or(0, |it| it.priority);
            candidates.push(VictimCandidate {
                framework_id: framework_id.clone(),
                task_id: task_id.clone(),
                losing_role: (!is_own).then_some(role),
                priority: (role_priority, priority_of(&labels)),
                gang,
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
            if self.preserves_guarantees(&chosen) {
                uncovered.saturating_sub(&candidate.usable_amounts)
            } else {
                chosen.pop();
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
            let losing = victim.losing_role.iter();
            for (role, mut amounts) in
                losing.flat_map(|it| self.allocator.excess_over_guarantees(it))
            {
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
}

fn task_priority(task: &tepui_state::TaskRecord) -> i64 {
    priority_of(&task_labels(task))
}

fn task_labels(task: &tepui_state::TaskRecord) -> Vec<wire::Label> {
    let info = wire::TaskInfo::decode(task.info_payload()).unwrap_or_default();
    info.labels.map(|it| it.labels).unwrap_or_default()
}

fn priority_of(labels: &[wire::Label]) -> i64 {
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
