//! Reconciles the tasks in the log with those that a re-registering agent reports.
//!
//! | log | agent | result |
//! |---|---|---|
//! | launch unconfirmed | task unknown | still expected: the launch was resent |
//! | launch confirmed | task unknown | LOST or DROPPED |
//! | task terminal or unknown | task running | killed; a restored cluster adopts it first (see `adoption`) |

use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

use tepui_model::event::Event;
use tepui_model::id::{AgentId, ExecutorId, FrameworkId, TaskId};
use tepui_model::wire;
use tepui_model::wire::TaskState;
use tepui_model::wire::task_status::Reason;
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::{link, log};

use crate::agents::registration::ValidatedRegistration;
use crate::machine::Machine;
use crate::tasks::lifecycle::TaskDisposition;
use crate::tasks::statuses::{self, MasterStatus, is_terminal};

impl Machine {
    pub(crate) fn reconcile_agent_tasks(
        &mut self,
        agent_id: &AgentId,
        registration: &ValidatedRegistration,
        was_unreachable: bool,
    ) {
        let mut reported: BTreeMap<(FrameworkId, TaskId), &link::AgentTask> = BTreeMap::new();
        for task in &registration.register.tasks {
            reported.insert(
                (
                    FrameworkId::from(task.framework_id.as_str()),
                    TaskId::from(task.task_id.as_str()),
                ),
                task,
            );
        }
        let launching = self.unconfirmed_launches(agent_id, 0);
        for key in self.task_keys_of_agent(agent_id) {
            match reported.get(&key) {
                Some(task) => self.reconcile_reported_task(agent_id, &key, task, was_unreachable),
                None if launching.contains(&key) => self.restore_staging_task(&key),
                None => self.drop_missing_task(&key),
            }
        }
        let logged_tasks: BTreeSet<_> = self.task_keys_of_agent(agent_id).into_iter().collect();
        for ((framework_id, task_id), task) in reported {
            // A terminal task only awaits an acknowledgement, which the framework or the master
            // will send.
            if !logged_tasks.contains(&(framework_id.clone(), task_id.clone()))
                && !is_terminal(task.state)
            {
                self.kill_unknown_task(agent_id, &framework_id, &task_id);
            }
        }
    }

    /// Returns the tasks in unconfirmed launch commands numbered above `commands_done`. These
    /// commands are resent.
    pub(crate) fn unconfirmed_launches(
        &self,
        agent_id: &AgentId,
        commands_done: u64,
    ) -> BTreeSet<(FrameworkId, TaskId)> {
        let mut launching = BTreeSet::new();
        let pending = self.state.pending_commands(agent_id);
        for command in pending.filter(|it| it.sequence > commands_done) {
            for task in launched_tasks(command) {
                launching.insert((
                    FrameworkId::from(task.framework_id.as_str()),
                    TaskId::from(task.task_id.as_str()),
                ));
            }
        }
        launching
    }

    /// Returns the container IDs of new executors in unconfirmed launch commands numbered above
    /// `commands_done`.
    pub(crate) fn unconfirmed_executors(
        &self,
        agent_id: &AgentId,
        commands_done: u64,
    ) -> BTreeSet<String> {
        let pending = self.state.pending_commands(agent_id);
        let pending_launches = pending
            .filter(|it| it.sequence > commands_done)
            .flat_map(launched_tasks);
        let new =
            pending_launches.filter(|it| !it.executor_runs && !it.executor_info_payload.is_empty());
        new.map(|it| executor_container_id(&it)).collect()
    }

    fn reconcile_reported_task(
        &mut self,
        agent_id: &AgentId,
        (framework_id, task_id): &(FrameworkId, TaskId),
        task: &link::AgentTask,
        was_unreachable: bool,
    ) {
        if !self.is_framework_live(framework_id) {
            // The framework is being removed in batches, and the agent was disconnected when that
            // began.
            self.kill_unknown_task(agent_id, framework_id, task_id);
            return;
        }
        let Some(record) = self.state.task(framework_id, task_id).cloned() else {
            return;
        };
        if is_terminal(record.state) && !record.unreachable {
            // The master declared the task terminal. That decision stands even if the task is still
            // running.
            if !is_terminal(task.state) {
                self.kill_unknown_task(agent_id, framework_id, task_id);
            }
            return;
        }
        if !was_unreachable {
            // The agent's status update stream resends whatever the framework has not acknowledged.
            return;
        }
        let verdict = MasterStatus {
            task_id: task_id.as_str(),
            agent_id: Some(agent_id.as_str()),
            state: TaskState::TaskRunning,
            reason: Reason::AgentReregistered,
            message: "Agent reregistered",
            wall: self.wall,
        };
        let status = statuses::known_task_status(&record, task.state, &verdict);
        self.update_task(framework_id, task_id, &status, None, false);
        self.send_event(framework_id, Event::Update(Box::new(status)));
    }

    /// Restores the executors of an agent that was unreachable, and so was assumed to have none.
    /// These are the executors that it reports, plus those that the resent launches will start.
    pub(crate) fn restore_executors(
        &mut self,
        agent_id: &AgentId,
        registration: &ValidatedRegistration,
    ) {
        let mut free = self.unused_resources(agent_id);
        for executor in &registration.register.executors {
            self.adopt_executor(agent_id, executor, &mut free);
        }
        let launched = self.state.pending_commands(agent_id);
        let launched = launched.flat_map(launched_tasks);
        let executors: Vec<_> = launched
            // Skip executors that were already running at launch time. If one has exited since, its
            // tasks are dropped.
            .filter(|it| !it.executor_runs && !it.executor_info_payload.is_empty())
            .map(|it| link::AgentExecutor {
                framework_id: it.framework_id.clone(),
                executor_info_payload: it.executor_info_payload.clone(),
                resources: it.executor_resources.clone(),
                container_id: executor_container_id(&it),
            })
            .collect();
        for executor in executors {
            self.adopt_executor(agent_id, &executor, &mut free);
        }
    }

    /// Marks logged executors as exited if the agent neither runs them nor is about to launch them.
    /// Their exit notification was lost with the link or with the leader that received it.
    pub(crate) fn reconcile_agent_executors(
        &mut self,
        agent_id: &AgentId,
        registration: &ValidatedRegistration,
    ) {
        let reported = registration.register.executors.iter();
        let mut live_containers: BTreeSet<String> =
            reported.map(|it| it.container_id.clone()).collect();
        live_containers.extend(self.unconfirmed_executors(agent_id, 0));
        let known = self.state.executors_of_agent(agent_id);
        let ended = known.filter(|(_, _, record)| !live_containers.contains(&record.container_id));
        let ended = ended.map(|(framework_id, executor_id, record)| link::ExecutorExited {
            container_id: record.container_id.clone(),
            framework_id: framework_id.as_str().to_owned(),
            executor_id: executor_id.as_str().to_owned(),
            // The real exit status is lost, which Mesos reports as -1.
            status: -1,
        });
        for exited in ended.collect::<Vec<_>>() {
            self.handle_executor_exited(agent_id, &exited);
        }
    }

    /// Shuts down reported executors that are not in the log and could not be adopted. They are
    /// orphans, using resources that belong to others.
    pub(crate) fn shut_down_unknown_executors(
        &mut self,
        agent_id: &AgentId,
        registration: &ValidatedRegistration,
    ) {
        for executor in &registration.register.executors {
            let payload = executor.executor_info_payload.clone();
            let info = wire::ExecutorInfo::decode(payload).unwrap_or_default();
            let framework_id = FrameworkId::from(executor.framework_id.as_str());
            let executor_id = ExecutorId::from(&info.executor_id);
            let known = self.state.executor(&framework_id, agent_id, &executor_id);
            if known.is_none() {
                let shutdown = log::ShutdownExecutor {
                    framework_id: executor.framework_id.clone(),
                    executor_id: info.executor_id.value,
                };
                self.issue_command(agent_id, log::command::Kind::ShutdownExecutor(shutdown));
            }
        }
    }

    /// Moves an unreachable task whose launch is still pending back to TASK_STAGING.
    fn restore_staging_task(&mut self, (framework_id, task_id): &(FrameworkId, TaskId)) {
        let Some(record) = self.state.task(framework_id, task_id).cloned() else {
            return;
        };
        if !record.unreachable {
            return;
        }
        let verdict = MasterStatus {
            task_id: task_id.as_str(),
            agent_id: Some(record.agent_id.as_str()),
            state: TaskState::TaskStaging,
            reason: Reason::AgentReregistered,
            message: "Agent reregistered; the launch was resent",
            wall: self.wall,
        };
        let status = statuses::known_task_status(&record, TaskState::TaskStaging as i32, &verdict);
        self.update_task(framework_id, task_id, &status, None, false);
        self.send_event(framework_id, Event::Update(Box::new(status)));
    }

    pub(crate) fn drop_missing_task(&mut self, (framework_id, task_id): &(FrameworkId, TaskId)) {
        self.transition_task(
            framework_id,
            task_id,
            TaskState::TaskDropped,
            Reason::Reconciliation,
            "Agent reregistered without the task",
            TaskDisposition::Completed,
        );
    }

    fn kill_unknown_task(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        task_id: &TaskId,
    ) {
        self.send_to_agent(
            agent_id,
            ToAgent::KillUnknown(link::KillUnknown {
                framework_id: framework_id.as_str().to_owned(),
                task_id: task_id.as_str().to_owned(),
            }),
        );
    }
}

/// Returns the tasks that a command launches.
fn launched_tasks(command: &tepui_state::CommandRecord) -> Vec<log::RunTask> {
    match command.decode().kind {
        Some(log::command::Kind::RunTask(task)) => vec![task],
        Some(log::command::Kind::RunTaskGroup(group)) => group.tasks,
        _ => Vec::new(),
    }
}

/// Returns the container ID of a task's executor. A default executor's container is the parent of
/// its tasks' containers.
fn executor_container_id(task: &log::RunTask) -> String {
    let id = &task.container_id;
    id.split_once('.').map_or(&**id, |it| it.0).to_owned()
}
