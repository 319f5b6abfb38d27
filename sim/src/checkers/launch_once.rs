//! Checks that each task runs at most once, on resources that no other task uses at the same time.

use super::tasks::TaskTracker;
use crate::{
    agent::{CPUS, MEM},
    workload::{EXECUTOR_CPUS, EXECUTOR_MEM},
};
use std::collections::{BTreeMap, BTreeSet};

/// The execution of a task in a container.
#[derive(Clone, Debug)]
pub struct TaskExecution {
    /// Index of the agent.
    pub agent: usize,
    /// The container id.
    pub container: String,
    /// Whether the task succeeded and whether it was killed; `None` while it runs.
    pub ended: Option<(bool, bool)>,
}

/// Tracks the containers that actually ran.
#[derive(Debug, Default)]
pub struct LaunchOnceChecker {
    // The agent and container in which each task was launched.
    launch_containers: BTreeMap<String, (usize, String)>,
    executions: BTreeMap<String, TaskExecution>,
    running: BTreeMap<usize, BTreeSet<String>>,
    // The containers of the running executors of each agent, with their framework ids.
    executors: BTreeMap<usize, BTreeMap<String, String>>,
    // The agent id under which each container was launched.
    agent_ids: BTreeMap<String, String>,
    // Containers that their agent has ordered to be killed.
    killing: BTreeSet<String>,
    // The containers of executors that were not subscribed for about as long as their timeout.
    overdue_executors: BTreeSet<String>,
}

impl LaunchOnceChecker {
    /// Records the id that the agent had when it launched the container.
    pub fn set_container_agent_id(&mut self, container: &str, agent_id: &str) {
        self.agent_ids
            .insert(container.to_owned(), agent_id.to_owned());
    }

    /// Returns the id that the agent had when it launched a task that has started.
    pub fn agent_id_of(&self, task: &str) -> Option<&String> {
        self.agent_ids.get(&self.executions.get(task)?.container)
    }

    /// Records that the agent is killing the container.
    pub fn on_kill_requested(&mut self, container: &str) {
        self.killing.insert(container.to_owned());
    }

    /// Returns whether the agent has ordered a task's container to be killed.
    pub fn is_being_killed(&self, execution: &TaskExecution) -> bool {
        self.killing.contains(&execution.container)
    }

    /// Returns whether `old` is being killed and belongs to another id of the agent than `new`. The
    /// master frees the resources of a replaced id at once, as it does for a removed framework.
    fn is_superseded(&self, old: &str, new: &str) -> bool {
        self.killing.contains(old) && self.agent_ids.get(old) != self.agent_ids.get(new)
    }

    /// Checks that a task is not launched in a second container.
    pub fn check_launched(
        &mut self,
        agent: usize,
        framework_id: &str,
        task: &str,
        container: &str,
    ) -> Result<(), String> {
        let _ = framework_id;
        let launched = (agent, container.to_owned());
        match self.launch_containers.get(task) {
            Some(before) if *before != launched => Err(format!(
                "task {task} was launched in container {container} on agent {agent}, but already \
                 had container {} on agent {}",
                before.1, before.0
            )),
            _ => {
                self.launch_containers.insert(task.to_owned(), launched);
                Ok(())
            }
        }
    }

    /// Checks a container that has started: its task was requested for this agent, has not run
    /// before, and fits.
    pub fn check_started(
        &mut self,
        _now: u64,
        agent: usize,
        task: &str,
        container: &str,
        tasks: &TaskTracker,
    ) -> Result<(), String> {
        let Some(request) = tasks.get(task) else {
            return Err(format!("task {task} is running but was never requested"));
        };
        if request.plan.agent != agent {
            return Err(format!(
                "task {task} is running on agent {agent} but was requested for agent {}",
                request.plan.agent
            ));
        }
        if let Some(execution) = self.executions.get(task) {
            return Err(format!(
                "task {task} started again in container {container}; it already ran in {} on \
                 agent {}",
                execution.container, execution.agent
            ));
        }
        let execution = TaskExecution {
            agent,
            container: container.to_owned(),
            ended: None,
        };
        self.executions.insert(task.to_owned(), execution);
        self.running
            .entry(agent)
            .or_default()
            .insert(task.to_owned());
        let running = &self.running[&agent];
        let executors = self.executors.get(&agent).into_iter().flatten();
        let executors = executors
            .filter(|(_, framework_id)| !tasks.is_framework_removed(framework_id))
            .filter(|(id, _)| !self.is_superseded(id, container))
            .count() as i64;
        let (mut cpus, mut mem) = (executors * EXECUTOR_CPUS, executors * EXECUTOR_MEM);
        let mut ports = BTreeSet::new();
        for other in running {
            let execution = self.executions.get(other);
            if execution.is_some_and(|it| {
                self.is_superseded(&it.container, container) || self.may_be_abandoned(it)
            }) {
                continue;
            }
            // As in Mesos, the resources of a removed framework are freed at once, and its tasks
            // are killed when their agent learns of the removal.
            let Some(it) = tasks
                .get(other)
                .filter(|it| !tasks.is_framework_removed(&it.framework_id))
            else {
                continue;
            };
            cpus += it.plan.cpus;
            mem += it.plan.mem;
            if let Some(port) = it.plan.port
                && !ports.insert(port)
            {
                return Err(format!(
                    "port {port} of agent {agent} is used twice by {running:?}"
                ));
            }
        }
        if cpus > CPUS * 1000 || mem > MEM {
            return Err(format!(
                "agent {agent} has {CPUS} cpus and {MEM} MB, but tasks {running:?} use {cpus} \
                 millicpus and {mem} MB"
            ));
        }
        Ok(())
    }

    /// Records that the container of an executor has started.
    pub fn on_executor_started(&mut self, agent: usize, framework_id: &str, container: &str) {
        let running = self.executors.entry(agent).or_default();
        running.insert(container.to_owned(), framework_id.to_owned());
    }

    /// Records that the container of an executor has terminated.
    pub fn on_executor_exited(&mut self, agent: usize, container: &str) {
        if let Some(running) = self.executors.get_mut(&agent) {
            running.remove(container);
        }
    }

    /// Records that the agent may give up on the executor in this container.
    pub fn on_executor_overdue(&mut self, container: &str) {
        self.overdue_executors.insert(container.to_owned());
    }

    /// Returns whether the agent may have given up on the task's executor. It then reports the task
    /// as terminal before the container has died.
    pub fn may_be_abandoned(&self, execution: &TaskExecution) -> bool {
        self.overdue_executors.contains(&execution.container)
    }

    /// Returns the containers of an agent's running executors.
    pub fn executors_on(&self, agent: usize) -> impl Iterator<Item = &String> {
        self.executors
            .get(&agent)
            .into_iter()
            .flat_map(BTreeMap::keys)
    }

    /// Records that the running container of a task has exited.
    pub fn on_task_ended(&mut self, agent: usize, task: &str, success: bool, killed: bool) {
        if let Some(execution) = self.executions.get_mut(task) {
            execution.ended = execution.ended.or(Some((success, killed)));
        }
        if let Some(running) = self.running.get_mut(&agent) {
            running.remove(task);
        }
    }

    /// Forgets an execution that was never observed, so that the task may start again.
    pub fn forget(&mut self, task: &str) {
        self.executions.remove(task);
    }

    /// Returns the execution of a task, if it ever ran.
    pub fn get(&self, task: &str) -> Option<&TaskExecution> {
        self.executions.get(task)
    }

    /// Returns the ID that its agent had when it launched a task that ran.
    pub fn agent_id(&self, task: &str) -> Option<&str> {
        let id = self.agent_ids.get(&self.executions.get(task)?.container)?;
        Some(id)
    }

    /// Returns the tasks running on an agent.
    pub fn running_on(&self, agent: usize) -> impl Iterator<Item = &String> {
        self.running.get(&agent).into_iter().flatten()
    }

    /// Returns the number of tasks that ever ran.
    pub fn len(&self) -> usize {
        self.executions.len()
    }

    /// Returns whether no task ever ran.
    pub fn is_empty(&self) -> bool {
        self.executions.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_dying_container_of_another_agent_id_is_superseded() {
        let mut checker = LaunchOnceChecker::default();
        for (container, agent_id) in [("old", "S0"), ("sibling", "S1"), ("new", "S1")] {
            checker.set_container_agent_id(container, agent_id);
        }
        assert!(!checker.is_superseded("old", "new"));
        checker.on_kill_requested("old");
        checker.on_kill_requested("sibling");
        assert!(checker.is_superseded("old", "new"));
        assert!(!checker.is_superseded("sibling", "new"));
    }
}
