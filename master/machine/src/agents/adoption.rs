//! Adoption of the frameworks, executors and tasks that an agent reports, for when the log does not
//! know the agent or was restored from a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use prost::Message as _;
use tepui_model::event::Event;
use tepui_model::framework::FrameworkInfo;
use tepui_model::id::{AgentId, ExecutorId, FrameworkId, TaskId};
use tepui_model::resources::Resources;
use tepui_model::wire::task_status::Reason;
use tepui_model::wire::{self, TaskState};
use tepui_protocol::log::operation::Kind;
use tepui_protocol::{link, log};

use crate::agents::registration::ValidatedRegistration;
use crate::machine::Machine;
use crate::tasks::statuses::{self, MasterStatus, is_terminal};

impl Machine {
    /// Releases the resources of logged tasks that have ended on the agent. It may have lost those
    /// resources, or tasks that are newer than a restored backup may be using them.
    pub(crate) fn release_ended_tasks(
        &mut self,
        agent_id: &AgentId,
        registration: &ValidatedRegistration,
    ) {
        let key = |it: &link::AgentTask| {
            (
                FrameworkId::from(it.framework_id.as_str()),
                TaskId::from(it.task_id.as_str()),
            )
        };
        let tasks = &registration.register.tasks;
        let reported: BTreeMap<_, i32> = tasks.iter().map(|it| (key(it), it.state)).collect();
        let launching = self.unconfirmed_launches(agent_id, 0);
        for key in self.task_keys_of_agent(agent_id) {
            match reported.get(&key) {
                Some(state) if is_terminal(*state) => self.mark_task_ended(&key, *state),
                None if !launching.contains(&key) => self.drop_missing_task(&key),
                _ => {}
            }
        }
    }

    /// Records the task's terminal state. The agent's own status update stream gives the framework
    /// the details.
    fn mark_task_ended(&mut self, (framework_id, task_id): &(FrameworkId, TaskId), state: i32) {
        let Some(record) = self.state.task(framework_id, task_id).cloned() else {
            return;
        };
        if is_terminal(record.state) {
            return;
        }
        let verdict = MasterStatus {
            task_id: task_id.as_str(),
            agent_id: Some(record.agent_id.as_str()),
            state: TaskState::TaskLost,
            reason: Reason::AgentReregistered,
            message: "Agent reregistered",
            wall: self.wall,
        };
        let status = statuses::known_task_status(&record, state, &verdict);
        self.update_task(framework_id, task_id, &status, None, false);
        self.send_event(framework_id, Event::Update(Box::new(status)));
    }

    /// Adopts everything that the agent reports, except what belongs to completed frameworks.
    /// Called when the log does not know the agent or was restored from a backup.
    pub(crate) fn adopt_reported_state(
        &mut self,
        agent_id: &AgentId,
        registration: &ValidatedRegistration,
    ) {
        // Adopt only frameworks with a running task or executor, whichever others the agent lists.
        // The others can subscribe again.
        let running = registration.register.tasks.iter();
        let running = running.filter(|it| !is_terminal(it.state));
        let executors = registration.register.executors.iter();
        let running: BTreeSet<&str> = running
            .map(|it| it.framework_id.as_str())
            .chain(executors.map(|it| it.framework_id.as_str()))
            .collect();
        for payload in &registration.register.framework_info_payloads {
            self.adopt_framework(payload, &running);
        }
        let mut free = self.unused_resources(agent_id);
        for executor in &registration.register.executors {
            self.adopt_executor(agent_id, executor, &mut free);
        }
        for task in &registration.register.tasks {
            self.adopt_task(agent_id, task, &mut free);
        }
    }

    fn adopt_framework(&mut self, payload: &bytes::Bytes, running: &BTreeSet<&str>) {
        let info = FrameworkInfo::from_payload(payload.clone());
        let Some(framework_id) = info.id.clone() else {
            return;
        };
        if !running.contains(framework_id.as_str()) || self.state.framework(&framework_id).is_some()
        {
            return;
        }
        self.log_operation(Kind::PutFramework(Box::new(log::PutFramework {
            framework: Some(log::Framework {
                framework_id: framework_id.as_str().to_owned(),
                info_payload: payload.clone(),
                wall_registered: self.wall.as_secs(),
                principal: info
                    .principal
                    .as_ref()
                    .map(|it| it.as_str().to_owned())
                    .unwrap_or_default(),
                ..log::Framework::default()
            }),
        })));
        self.framework_infos
            .insert(framework_id.clone(), Arc::new(info));
        // No failover timer is started: the framework stays until it subscribes or is torn down.
        let spec = self.framework_spec(&framework_id, false);
        self.allocator.add_framework(&framework_id, spec);
    }

    /// Adopts an executor if it fits into `free`, the agent's unused resources, and subtracts it
    /// from them.
    pub(crate) fn adopt_executor(
        &mut self,
        agent_id: &AgentId,
        executor: &link::AgentExecutor,
        free: &mut Resources,
    ) {
        let framework_id = FrameworkId::from(executor.framework_id.as_str());
        let Ok(info) = wire::ExecutorInfo::decode(executor.executor_info_payload.clone()) else {
            return;
        };
        let executor_id = ExecutorId::from(&info.executor_id);
        let Ok(resources) = Resources::from_wire(&executor.resources) else {
            return;
        };
        if !self.is_framework_live(&framework_id)
            || self
                .state
                .executor(&framework_id, agent_id, &executor_id)
                .is_some()
            || !try_consume(free, &resources)
        {
            return;
        }
        self.log_operation(Kind::LaunchTask(Box::new(log::LaunchTask {
            task: None,
            executor: Some(log::Executor {
                framework_id: framework_id.as_str().to_owned(),
                agent_id: agent_id.as_str().to_owned(),
                executor_id: executor_id.as_str().to_owned(),
                executor_info_payload: executor.executor_info_payload.clone(),
                resources: executor.resources.clone(),
                container_id: executor.container_id.clone(),
            }),
            command: None,
        })));
        self.allocator
            .add_allocation(&framework_id, agent_id, &resources);
    }

    fn adopt_task(&mut self, agent_id: &AgentId, task: &link::AgentTask, free: &mut Resources) {
        let framework_id = FrameworkId::from(task.framework_id.as_str());
        let task_id = TaskId::from(task.task_id.as_str());
        let Ok(resources) = Resources::from_wire(&task.resources) else {
            return;
        };
        let known = self.state.task(&framework_id, &task_id).is_some();
        // A task that was reported lost when its agent was removed must not be resurrected.
        let ended = self
            .state
            .completed_tasks(&framework_id)
            .any(|it| it.task_id == task_id && it.agent_id == *agent_id);
        let holds_resources = !is_terminal(task.state);
        if known
            || ended
            || !self.is_framework_live(&framework_id)
            || (holds_resources && !try_consume(free, &resources))
        {
            return;
        }
        let name = wire::TaskInfo::decode(task.task_info_payload.clone())
            .map(|info| info.name)
            .unwrap_or_default();
        let role = resources
            .iter()
            .find_map(|resource| resource.allocation_role.clone())
            .map(|role| role.as_str().to_owned())
            .unwrap_or_else(|| "*".to_owned());
        self.log_operation(Kind::LaunchTask(Box::new(log::LaunchTask {
            task: Some(log::Task {
                framework_id: framework_id.as_str().to_owned(),
                task_id: task_id.as_str().to_owned(),
                agent_id: agent_id.as_str().to_owned(),
                executor_id: if task.executor_id == task.task_id {
                    String::new()
                } else {
                    task.executor_id.clone()
                },
                container_id: task.container_id.clone(),
                task_info_payload: task.task_info_payload.clone(),
                resources: task.resources.clone(),
                role,
                state: task.state,
                wall_launched: self.wall.as_secs(),
                name,
                ..log::Task::default()
            }),
            executor: None,
            command: None,
        })));
        if holds_resources {
            self.allocator
                .add_allocation(&framework_id, agent_id, &resources);
        }
    }

    /// Returns the part of the agent's total that no task or executor uses.
    pub(crate) fn unused_resources(&self, agent_id: &AgentId) -> Resources {
        let Some(agent) = self.agents.get(agent_id) else {
            return Resources::default();
        };
        let mut free = Resources::clone(&agent.total);
        free.saturating_sub(&self.used_resources(agent_id));
        free
    }
}

/// Subtracts `resources` from `free` if they fit, and returns whether they did. Revocable resources
/// are ignored, because totals never include them.
fn try_consume(free: &mut Resources, resources: &Resources) -> bool {
    let required = resources.unallocate().non_revocable();
    let is_available = free.contains(&required);
    if is_available {
        free.saturating_sub(&required);
    }
    is_available
}
