//! Ground truth for the other checkers: every task that a framework launched, the master's
//! response, and the disruptions of each agent.

use crate::{clock::SECOND, plan::ClusterSpec, workload::TaskPlan};
use std::collections::{BTreeMap, BTreeSet};

/// The response to a launch, as the framework saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaunchResponse {
    /// No response has arrived.
    None,
    /// `202 Accepted`.
    Accepted,
    /// The master rejected the call.
    Rejected,
}

/// A task that a framework requested.
#[derive(Clone, Debug)]
pub struct TaskRequest {
    /// The task's resources and behavior.
    pub plan: TaskPlan,
    /// The framework's id at the time of the request.
    pub framework_id: String,
    /// The time of the request.
    pub requested_at: u64,
    /// The master's response to the ACCEPT.
    pub response: LaunchResponse,
    /// A kill was requested at some point.
    pub kill_requested: bool,
    /// The master acknowledged the kill.
    pub kill_acknowledged: bool,
    /// The launch is in the replicated log.
    pub launch_committed: bool,
    /// A restore from backup may have made the masters forget the task.
    pub may_be_forgotten: bool,
    /// No master may launch the task, because it uses resources that were not offered.
    pub is_invalid: bool,
    /// The same ACCEPT contains the task twice; the duplicate is rejected with TASK_ERROR.
    pub is_duplicated: bool,
}

#[derive(Clone, Debug, Default)]
struct AgentHistory {
    // When a frame from the agent last reached a leader.
    last_contact_at: u64,
    // The end time and length of each long period without contact.
    silences: Vec<(u64, u64)>,
    // Reboots, wipes, exits and operator actions.
    disruptions: Vec<u64>,
    // The agent was drained, marked gone or taken down for maintenance.
    decommissioned: bool,
    // The agent exited and came back under a new id.
    id_changed: bool,
}

/// Tracks requested tasks and the events that may legitimately end them.
#[derive(Debug)]
pub struct TaskTracker {
    requests: BTreeMap<String, TaskRequest>,
    agents: Vec<AgentHistory>,
    // The IDs of the executors for which a SHUTDOWN was sent.
    shut_down_executors: BTreeSet<String>,
    // The tasks whose containers ended without success.
    failed_tasks: BTreeSet<String>,
    /// The frameworks whose tasks the masters may preempt.
    pub preemptible: BTreeSet<usize>,
    // The removal time of each framework, by id.
    removed_frameworks: BTreeMap<String, u64>,
    // The shortest time without contact after which an agent may be marked unreachable, allowing
    // for clock error.
    min_unreachable_timeout: u64,
}

impl TaskTracker {
    pub(super) fn new(shape: &ClusterSpec) -> TaskTracker {
        let timing = shape.timing;
        let timeout = (timing.ping_timeout * u64::from(timing.max_ping_timeouts))
            .min(timing.reregister_timeout);
        // Allow for fast clocks. The four seconds below cover clock jumps and the round trip.
        let drift = 2 * shape.drift.unsigned_abs().max(SECOND / 1000);
        let timeout = timeout - (timeout as u128 * drift as u128 / SECOND as u128) as u64;
        TaskTracker {
            requests: BTreeMap::new(),
            agents: vec![AgentHistory::default(); shape.agents],
            shut_down_executors: BTreeSet::new(),
            failed_tasks: BTreeSet::new(),
            preemptible: BTreeSet::new(),
            removed_frameworks: BTreeMap::new(),
            min_unreachable_timeout: timeout.saturating_sub(4 * SECOND),
        }
    }

    /// Records that a framework requested a task.
    pub fn on_launch_requested(&mut self, now: u64, framework_id: &str, plan: TaskPlan) {
        let request = TaskRequest {
            framework_id: framework_id.to_owned(),
            requested_at: now,
            response: LaunchResponse::None,
            kill_requested: false,
            kill_acknowledged: false,
            launch_committed: false,
            may_be_forgotten: false,
            is_invalid: false,
            is_duplicated: false,
            plan,
        };
        self.requests.insert(request.plan.id.clone(), request);
    }

    /// Marks a task as using resources that were not offered.
    pub fn mark_invalid(&mut self, task: &str) {
        if let Some(it) = self.requests.get_mut(task) {
            it.is_invalid = true;
        }
    }

    /// Marks a task as launched twice in one ACCEPT.
    pub fn mark_duplicated(&mut self, task: &str) {
        if let Some(it) = self.requests.get_mut(task) {
            it.is_duplicated = true;
        }
    }

    /// Records the response to a task's ACCEPT.
    pub fn on_launch_response(&mut self, task: &str, response: LaunchResponse) {
        if let Some(it) = self.requests.get_mut(task) {
            it.response = response;
        }
    }

    /// Records that a kill of the task was requested.
    pub fn on_kill_requested(&mut self, task: &str) {
        if let Some(it) = self.requests.get_mut(task) {
            it.kill_requested = true;
        }
    }

    /// Records that a framework asked for an executor to be shut down.
    pub fn on_shutdown_requested(&mut self, executor: &str) {
        self.shut_down_executors.insert(executor.to_owned());
    }

    /// Records that the container of a task failed to launch, failed or was killed.
    pub fn on_task_failed(&mut self, task: &str) {
        self.failed_tasks.insert(task.to_owned());
    }

    /// Checks that an event delivers one task or one whole group to the executor it was meant for.
    pub fn check_delivery(&self, executor: &str, tasks: &[String]) -> Result<(), String> {
        let request = tasks.first().and_then(|it| self.get(it));
        let planned = request.and_then(|it| it.plan.executor.as_ref());
        let sorted = |tasks: &[String]| tasks.iter().cloned().collect::<BTreeSet<_>>();
        if planned
            .is_some_and(|it| it.id == executor && sorted(&it.launched_together) == sorted(tasks))
        {
            Ok(())
        } else {
            Err(format!(
                "executor {executor} received {tasks:?}, but the launch was {planned:?}"
            ))
        }
    }

    /// Records that the master acknowledged a KILL.
    pub fn on_kill_acknowledged(&mut self, task: &str) {
        // A KILL has no effect on a task that the masters have forgotten and not yet relearned.
        if let Some(it) = self
            .requests
            .get_mut(task)
            .filter(|it| !it.may_be_forgotten)
        {
            it.kill_acknowledged = true;
        }
    }

    /// Discards an acknowledged kill when the framework learns that the task may be lost. As in
    /// Mesos, a KILL of an unreachable task has no effect and must be resent when the task returns.
    pub fn invalidate_kill(&mut self, task: &str) {
        if let Some(it) = self.requests.get_mut(task) {
            it.kill_acknowledged = false;
        }
    }

    /// Checks a committed launch: the task was requested, is valid, and is committed only once.
    pub fn check_launch_committed(&mut self, task: &str) -> Result<(), String> {
        match self.requests.get_mut(task) {
            Some(it) if it.is_invalid => Err(format!(
                "task {task} was launched but needs more than its framework was offered"
            )),
            Some(it) if !it.launch_committed => {
                it.launch_committed = true;
                Ok(())
            }
            Some(_) => Err(format!("the launch of task {task} was committed twice")),
            None => Err(format!("task {task} was committed but never requested")),
        }
    }

    /// Records that all tasks of a framework may be killed.
    pub fn on_kill_all_requested(&mut self, framework: usize) {
        for it in self.requests.values_mut() {
            it.kill_requested |= it.plan.framework == framework;
        }
    }

    /// Returns whether a kill request, an operator action, preemption or the end of its group may have killed
    /// the task.
    pub fn may_be_killed(&self, request: &TaskRequest) -> bool {
        let agent = self.agents.get(request.plan.agent);
        let was_disrupted = agent.is_some_and(|it| !it.disruptions.is_empty());
        let ends_group = |other: &String| {
            self.failed_tasks.contains(other) && *other != request.plan.id
                || self.get(other).is_some_and(|it| it.kill_requested)
        };
        let by_executor = request.plan.executor.as_ref().is_some_and(|it| {
            self.shut_down_executors.contains(&it.id)
                || it.launched_together.iter().any(ends_group)
                // A task that is lost with its container ends its group too.
                || it.is_default && was_disrupted
        });
        let is_preemptible = self.preemptible.contains(&request.plan.framework);
        request.kill_requested
            || is_preemptible
            || by_executor
            || agent.is_none_or(|it| it.decommissioned)
    }

    /// Returns the plan of a task.
    pub fn plan(&self, task: &str) -> Option<TaskPlan> {
        self.requests.get(task).map(|it| it.plan.clone())
    }

    /// Returns the request for a task.
    pub fn get(&self, task: &str) -> Option<&TaskRequest> {
        self.requests.get(task)
    }

    /// Iterates over all requested tasks.
    pub fn iter(&self) -> impl Iterator<Item = &TaskRequest> {
        self.requests.values()
    }

    /// Returns the number of requested tasks.
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    /// Returns whether no task was requested.
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    // ------------------------------------------------------------ frameworks

    /// Records that a framework id is rejected from now on, or may be at any time.
    pub fn on_framework_removed(&mut self, now: u64, framework_id: &str) {
        self.removed_frameworks
            .entry(framework_id.to_owned())
            .or_insert(now);
    }

    /// Returns whether the framework was removed.
    pub fn is_framework_removed(&self, framework_id: &str) -> bool {
        self.removed_frameworks.contains_key(framework_id)
    }

    // ------------------------------------------------------------ agents

    /// Records that a frame from an agent reached a leader.
    pub fn on_agent_contact(&mut self, now: u64, agent: usize) {
        let timeout = self.min_unreachable_timeout;
        if let Some(history) = self.agents.get_mut(agent) {
            let silence = now - history.last_contact_at;
            if silence >= timeout {
                history.silences.push((now, silence));
            }
            history.last_contact_at = now;
        }
    }

    fn record_disruption(&mut self, agent: usize, now: u64) {
        if let Some(it) = self.agents.get_mut(agent) {
            it.disruptions.push(now);
        }
    }

    /// Records that the masters may have forgotten any task.
    pub fn on_backup_restored(&mut self) {
        for it in self.requests.values_mut() {
            it.launch_committed = false;
            it.may_be_forgotten = true;
            it.kill_acknowledged = false;
        }
    }

    /// Records that an agent's host rebooted.
    pub fn on_agent_rebooted(&mut self, agent: usize) {
        self.record_disruption(agent, 0);
    }

    /// Records that an agent's work directory was deleted.
    pub fn on_agent_wiped(&mut self, agent: usize) {
        self.record_disruption(agent, 0);
    }

    /// Records that an agent exited and will return under a new id.
    pub fn on_agent_exited(&mut self, agent: usize) {
        self.record_disruption(agent, 0);
        if let Some(it) = self.agents.get_mut(agent) {
            it.id_changed = true;
        }
    }

    /// Returns whether the agent had an earlier id, whose data may remain on its disk.
    pub fn has_agent_id_changed(&self, agent: usize) -> bool {
        self.agents.get(agent).is_some_and(|it| it.id_changed)
    }

    /// Records that an operator drains an agent, marks it gone or takes its host down.
    pub fn on_agent_decommissioned(&mut self, agent: usize) {
        self.record_disruption(agent, 0);
        if let Some(it) = self.agents.get_mut(agent) {
            it.decommissioned = true;
        }
    }

    /// Returns whether tasks on an agent may have been lost after the time `since`.
    pub fn may_be_lost(&self, now: u64, agent: usize, since: u64) -> bool {
        let Some(history) = self.agents.get(agent) else {
            return true;
        };
        let silent = history.silences.iter().any(|(end, _)| *end >= since);
        silent
            || now - history.last_contact_at >= self.min_unreachable_timeout
            || !history.disruptions.is_empty()
    }
}
