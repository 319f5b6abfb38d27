//! What was asked for: every task that a framework launched, what it was answered, and what
//! befell the agents in between.

use crate::{clock::SECOND, plan::ClusterSpec, workload::TaskPlan};
use std::collections::BTreeMap;

/// What a framework knows about its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaunchResponse {
    /// None came (yet).
    None,
    /// 202.
    Accepted,
    /// It was not taken.
    Rejected,
}

/// A task as it was asked for.
#[derive(Clone, Debug)]
pub struct TaskRequest {
    /// What.
    pub plan: TaskPlan,
    /// The framework's id when it asked.
    pub framework_id: String,
    /// When.
    pub requested_at: u64,
    /// What the master said to the ACCEPT.
    pub response: LaunchResponse,
    /// Somebody, at some time, asked to end it.
    pub kill_requested: bool,
    /// ... and was told that this was taken.
    pub kill_acknowledged: bool,
    /// Its launch is in the log.
    pub launch_committed: bool,
    /// Masters may have forgotten it since.
    pub may_be_forgotten: bool,
    /// No master may launch it: the framework asked for what it was not offered.
    pub is_invalid: bool,
    /// The same ACCEPT names it once more, which is refused with TASK_ERROR.
    pub is_duplicated: bool,
}

#[derive(Clone, Debug, Default)]
struct AgentHistory {
    // When a frame of it last reached a leader.
    last_contact_at: u64,
    // Ends and lengths of silences.
    silences: Vec<(u64, u64)>,
    // Boots, wipes, exits, and what operators did to it.
    disruptions: Vec<u64>,
    // Somebody drained it or marked it gone.
    decommissioned: bool,
    // It became somebody else.
    id_changed: bool,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct TaskTracker {
    requests: BTreeMap<String, TaskRequest>,
    agents: Vec<AgentHistory>,
    // When a framework was removed, by its id.
    removed_frameworks: BTreeMap<String, u64>,
    // An agent may be called unreachable after this much silence, with clocks as they are.
    min_unreachable_timeout: u64,
}

impl TaskTracker {
    pub(super) fn new(shape: &ClusterSpec) -> TaskTracker {
        let timing = shape.timing;
        let timeout = (timing.ping_timeout * u64::from(timing.max_ping_timeouts))
            .min(timing.reregister_timeout);
        // Clocks may run this much too fast and leap; the rest is the way there and back.
        let drift = 2 * shape.drift.unsigned_abs().max(SECOND / 1000);
        let timeout = timeout - (timeout as u128 * drift as u128 / SECOND as u128) as u64;
        TaskTracker {
            requests: BTreeMap::new(),
            agents: vec![AgentHistory::default(); shape.agents],
            removed_frameworks: BTreeMap::new(),
            min_unreachable_timeout: timeout.saturating_sub(4 * SECOND),
        }
    }

    /// A framework asks for a task.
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

    /// ... for which it was not offered enough.
    pub fn mark_invalid(&mut self, task: &str) {
        if let Some(it) = self.requests.get_mut(task) {
            it.is_invalid = true;
        }
    }

    /// ... and asks for the same one again at once.
    pub fn mark_duplicated(&mut self, task: &str) {
        if let Some(it) = self.requests.get_mut(task) {
            it.is_duplicated = true;
        }
    }

    /// ... and was answered.
    pub fn on_launch_response(&mut self, task: &str, response: LaunchResponse) {
        if let Some(it) = self.requests.get_mut(task) {
            it.response = response;
        }
    }

    /// Somebody asks for the end of a task.
    pub fn on_kill_requested(&mut self, task: &str) {
        if let Some(it) = self.requests.get_mut(task) {
            it.kill_requested = true;
        }
    }

    /// ... and was told that this was taken.
    pub fn on_kill_acknowledged(&mut self, task: &str) {
        // A KILL of what nobody knows any more, or not yet again, ends nothing.
        if let Some(it) = self
            .requests
            .get_mut(task)
            .filter(|it| !it.may_be_forgotten)
        {
            it.kill_acknowledged = true;
        }
    }

    /// A framework hears that a task may be lost: a KILL of one that is away ends nothing, as in
    /// Mesos, and has to be sent again when the task is back.
    pub fn invalidate_kill(&mut self, task: &str) {
        if let Some(it) = self.requests.get_mut(task) {
            it.kill_acknowledged = false;
        }
    }

    /// The launch of a task was committed.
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

    /// All tasks of a framework may be killed.
    pub fn on_kill_all_requested(&mut self, framework: usize) {
        for it in self.requests.values_mut() {
            it.kill_requested |= it.plan.framework == framework;
        }
    }

    /// Whether anybody may have asked for the end of a task.
    pub fn may_be_killed(&self, request: &TaskRequest) -> bool {
        let agent = self.agents.get(request.plan.agent);
        request.kill_requested || agent.is_none_or(|it| it.decommissioned)
    }

    /// What a task is.
    pub fn plan(&self, task: &str) -> Option<TaskPlan> {
        self.requests.get(task).map(|it| it.plan.clone())
    }

    /// A task as it was asked for.
    pub fn get(&self, task: &str) -> Option<&TaskRequest> {
        self.requests.get(task)
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = &TaskRequest> {
        self.requests.values()
    }

    /// How many were asked for.
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    /// Whether none was asked for.
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    // ------------------------------------------------------------ frameworks

    /// A framework's id is refused from now on, or may be at any time.
    pub fn on_framework_removed(&mut self, now: u64, framework_id: &str) {
        self.removed_frameworks
            .entry(framework_id.to_owned())
            .or_insert(now);
    }

    /// Whether a framework of this id is no more.
    pub fn is_framework_removed(&self, framework_id: &str) -> bool {
        self.removed_frameworks.contains_key(framework_id)
    }

    // ------------------------------------------------------------ agents

    /// A frame of an agent reached a leader.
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

    /// What masters knew of tasks may be forgotten.
    pub fn on_backup_restored(&mut self) {
        for it in self.requests.values_mut() {
            it.launch_committed = false;
            it.may_be_forgotten = true;
            it.kill_acknowledged = false;
        }
    }

    /// An agent's machine was booted.
    pub fn on_agent_rebooted(&mut self, agent: usize) {
        self.record_disruption(agent, 0);
    }

    /// An agent's work folder was deleted.
    pub fn on_agent_wiped(&mut self, agent: usize) {
        self.record_disruption(agent, 0);
    }

    /// An agent has ended for good, and comes back as somebody else.
    pub fn on_agent_exited(&mut self, agent: usize) {
        self.record_disruption(agent, 0);
        if let Some(it) = self.agents.get_mut(agent) {
            it.id_changed = true;
        }
    }

    /// Whether an agent was somebody else before, of whom data may be left on its disk.
    pub fn has_agent_id_changed(&self, agent: usize) -> bool {
        self.agents.get(agent).is_some_and(|it| it.id_changed)
    }

    /// An operator drains an agent or marks it gone.
    pub fn on_agent_decommissioned(&mut self, agent: usize) {
        self.record_disruption(agent, 0);
        if let Some(it) = self.agents.get_mut(agent) {
            it.decommissioned = true;
        }
    }

    /// Whether tasks on an agent may have been lost since `since`.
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
