//! Commands from the leading master: launch, kill, shut down, apply an operation and drain.

use crate::{
    input::LinkId,
    machine::Machine,
    output::{ContainerCommand, LaunchRequest, VolumeCommand},
    state::{TaskKey, TrackedTask},
};
use core::time::Duration;
use prost::Message;
use tepui_model::{
    framework::FrameworkInfo,
    wire::{
        self, TaskState,
        framework_info::capability::Type as Capability,
        task_status::{Reason, Source},
    },
};
use tepui_protocol::{
    link::{self, agent_message, record::Kind},
    log::{self, command},
};

impl Machine {
    /// Executes a command unless it is a duplicate, and confirms it either way.
    pub(crate) fn handle_command(&mut self, from: LinkId, command: log::Command) {
        if command.sequence > self.state.commands_done {
            self.execute_command(command.sequence, command.kind);
            let up_to = command.sequence;
            self.record(Kind::CommandsDone(link::CommandsDone { up_to }));
        }
        let up_to = self.state.commands_done;
        let done = link::CommandsDone { up_to };
        self.send_to_master(from, agent_message::Kind::CommandsDone(done));
    }

    fn execute_command(&mut self, sequence: u64, kind: Option<command::Kind>) {
        match kind {
            Some(command::Kind::RunTask(it)) if !it.executor_info_payload.is_empty() => {
                self.run_with_executor(&mut [it], sequence, false);
            }
            Some(command::Kind::RunTask(it)) => self.run_task(it),
            Some(command::Kind::RunTaskGroup(mut group)) => {
                self.run_with_executor(&mut group.tasks, sequence, true);
            }
            Some(command::Kind::Kill(it)) => {
                let policy = wire::KillPolicy::decode(it.kill_policy_payload).unwrap_or_default();
                let grace = policy.grace_period.map(|it| it.nanoseconds.max(0) as u64);
                self.kill_task(&(it.framework_id, it.task_id), grace);
            }
            Some(command::Kind::ShutdownFramework(it)) => {
                let mut executors = self.state.custom_executor_keys();
                executors.retain(|key| key.0 == it.framework_id);
                for key in executors {
                    self.shut_down_executor(&key);
                }
                for key in self.state.tasks_of(&it.framework_id) {
                    self.kill_task_silently(&key);
                }
            }
            Some(command::Kind::ShutdownExecutor(it)) => {
                let key = (it.framework_id, it.executor_id);
                let task = self.state.tasks.get(&key);
                let is_command_task =
                    task.is_some_and(|it| !it.launched.under_executor && !it.launched.in_group);
                match self.state.custom_executor(&key) {
                    Some(_) => self.shut_down_executor(&key),
                    // A command task is its own executor, whose ID is the task ID.
                    None if is_command_task => self.kill_task(&key, None),
                    // The executor has already exited, and there is no task with its ID to report
                    // on.
                    None => {}
                }
            }
            Some(command::Kind::ApplyOperation(it)) => self.apply_operation(it),
            Some(command::Kind::SetResources(it)) => {
                self.record(Kind::Totals(link::Totals { total: it.total }));
            }
            Some(command::Kind::Drain(it)) => self.drain(it),
            // Unknown command from a newer master. It is still confirmed, or it would block all
            // later ones.
            None => {}
        }
    }

    /// Checkpoints a task and its framework, and returns the task's key.
    fn checkpoint_task(&mut self, run: &log::RunTask) -> TaskKey {
        self.checkpoint_framework(run);
        let launched = self.new_launched_task(run);
        self.record(Kind::Task(launched));
        (run.framework_id.clone(), run.task_id.clone())
    }

    pub(crate) fn checkpoint_framework(&mut self, run: &log::RunTask) {
        let stored = self.state.framework_payloads.get(&run.framework_id);
        let payload = &run.framework_info_payload;
        if stored.is_none_or(|it| it != payload && !payload.is_empty()) {
            self.record(Kind::Framework(link::KnownFramework {
                framework_id: run.framework_id.clone(),
                info_payload: run.framework_info_payload.clone(),
            }));
        }
    }

    /// Builds the checkpoint record of a command task (one without a custom executor).
    pub(crate) fn new_launched_task(&self, run: &log::RunTask) -> link::LaunchedTask {
        link::LaunchedTask {
            framework_id: run.framework_id.clone(),
            task_id: run.task_id.clone(),
            container_id: run.container_id.clone(),
            // The executor ID of a command task is its task ID.
            executor_id: run.task_id.clone(),
            task_info_payload: run.task_info_payload.clone(),
            resources: run.resources.clone(),
            health_check_type: run.health_check_type,
            wall_launched: self.wall.as_secs(),
            ..Default::default()
        }
    }

    /// Returns the reason, if any, why the agent currently rejects all tasks of a framework.
    pub(crate) fn launch_rejection(&self, framework_id: &str) -> Option<(Reason, String)> {
        let framework = self.state.framework_payloads.get(framework_id);
        if framework.is_none_or(bytes::Bytes::is_empty) {
            // Without the `FrameworkInfo`, the user to run the task as is unknown.
            let message = "the master no longer has the FrameworkInfo of the task's framework";
            Some((Reason::FrameworkRemoved, message.to_owned()))
        } else if self.state.draining.is_some() {
            Some((Reason::AgentDraining, "the agent is draining".to_owned()))
        } else if self.is_leaving() {
            let message = "the agent is leaving the cluster";
            Some((Reason::AgentDraining, message.to_owned()))
        } else if !self.writable {
            let message = "the disk that holds the agent's work directory is full";
            Some((Reason::GcError, message.to_owned()))
        } else {
            None
        }
    }

    /// Rejects tasks that would exceed the limit on total `TaskInfo` size, and clears their
    /// payloads so that these are not checkpointed.
    pub(crate) fn reject_oversized_tasks(
        &self,
        runs: &mut [log::RunTask],
    ) -> Option<(Reason, String)> {
        let framework_id = runs.first().map_or("", |it| &it.framework_id);
        let limit = self.state.exceeded_info_size_limit(framework_id, runs)?;
        for run in runs {
            run.task_info_payload = bytes::Bytes::new();
        }
        let message = format!(
            "the total TaskInfo size on this agent would exceed the limit of {limit}; acknowledge \
             the terminal status updates of finished tasks to free space"
        );
        Some((Reason::ContainerLaunchFailed, message))
    }

    fn run_task(&mut self, mut run: log::RunTask) {
        let task_key = (run.framework_id.clone(), run.task_id.clone());
        if self.state.tasks.contains_key(&task_key) {
            // Duplicate launch, resent after a failover.
            return;
        }
        let id_conflicts = self.state.custom_executor(&task_key).is_some();
        let size_rejection = self.reject_oversized_tasks(std::slice::from_mut(&mut run));
        let key = self.checkpoint_task(&run);
        match size_rejection.or_else(|| self.launch_rejection(&run.framework_id)) {
            Some((reason, message)) => self.drop_task(&key, reason, &message),
            None if id_conflicts => {
                let message = format!(
                    "the task ID '{}' is already in use as an executor ID of this framework",
                    run.task_id
                );
                self.drop_task(&key, Reason::TaskInvalid, &message);
            }
            None => self.launch_task_container(&key),
        }
    }

    /// Asks the containerizer to launch the container of a command task or of a task in a group.
    pub(crate) fn launch_task_container(&mut self, key: &TaskKey) {
        let task = self.state.tasks.get(key);
        let Some(task) = task.filter(|_| !self.waits_for_group(key)) else {
            return;
        };
        let launched = &task.launched;
        let mut info =
            wire::TaskInfo::decode(launched.task_info_payload.clone()).unwrap_or_default();
        if let Some(check) = info.health_check.as_mut().filter(|it| it.r#type.is_none())
            && launched.health_check_type != 0
        {
            check.r#type = Some(launched.health_check_type);
        }
        let send_starting = self.can_send_starting_early(key, &info, &launched.resources);
        let launch = LaunchRequest {
            agent_id: self.state.identity.agent_id.clone(),
            framework_id: key.0.clone(),
            framework: self.framework_info(&key.0),
            executor_id: launched.executor_id.clone(),
            container_id: launched.container_id.clone(),
            task: info,
            is_executor: false,
            group: self.member_role(launched),
            resources: launched.resources.clone(),
        };
        self.push_container_command(ContainerCommand::Launch(Box::new(launch)));
        if send_starting {
            self.send_task_starting(key);
        }
    }

    /// Returns whether, judging by local state alone, the task can start without fetching anything.
    /// If so, TASK_STARTING is sent with the launch and acknowledged while the container starts.
    /// Other tasks wait, to match Mesos: its executor sends TASK_STARTING only after the URIs and
    /// image are fetched, and is never started for an unknown user.
    fn can_send_starting_early(
        &self,
        key: &TaskKey,
        task: &wire::TaskInfo,
        resources: &[wire::Resource],
    ) -> bool {
        let command = task.command.as_ref();
        let mut disks = resources.iter().filter_map(|it| it.disk.as_ref());
        command.is_some_and(|it| it.uris.is_empty())
            && !disks.any(|it| it.persistence.is_some())
            && self
                .host_user_of(key)
                .is_some_and(|it| self.known_users.contains(it))
    }

    /// Sends TASK_STARTING unless it has already been sent.
    pub(crate) fn send_task_starting(&mut self, key: &TaskKey) {
        let task = self.state.tasks.get(key);
        let is_starting = |it: &TrackedTask| it.progress.state == TaskState::TaskStarting as i32;
        if task.is_some_and(|it| !is_starting(it)) {
            let starting = self.executor_status(key, TaskState::TaskStarting);
            self.enqueue_status_update(key, starting);
        }
    }

    /// Remembers that a task has started as this user, so the user exists on this host.
    pub(crate) fn remember_user(&mut self, key: &TaskKey) {
        let user = self
            .host_user_of(key)
            .filter(|it| !self.known_users.contains(*it));
        if let Some(user) = user.map(str::to_owned) {
            self.known_users.insert(user);
        }
    }

    /// Returns the host user that the task or its framework specifies, or `None` if the task has a
    /// `ContainerInfo`.
    fn host_user_of(&self, key: &TaskKey) -> Option<&str> {
        let summary = self.state.tasks.get(key)?.summary();
        let framework = self.state.frameworks.get(&key.0);
        let framework_user = framework.map_or("", |it| &it.user);
        let user = summary.user.as_deref().unwrap_or(framework_user);
        (!summary.has_container).then_some(user)
    }

    pub(crate) fn framework_info(&self, id: &str) -> wire::FrameworkInfo {
        self.state.frameworks.get(id).cloned().unwrap_or_default()
    }

    pub(crate) fn framework_has_capability(&self, id: &str, capability: Capability) -> bool {
        let payload = self.state.framework_payloads.get(id).cloned();
        FrameworkInfo::from_payload(payload.unwrap_or_default()).is(capability)
    }

    /// Returns the executor ID to put in the task's statuses.
    pub(crate) fn executor_id(&self, key: &TaskKey) -> Option<wire::ExecutorId> {
        let value = self.state.tasks.get(key)?.launched.executor_id.clone();
        Some(wire::ExecutorId { value })
    }

    /// Sends TASK_DROPPED (TASK_LOST if the framework is not partition-aware) for a task that never
    /// ran and may be launched elsewhere.
    pub(crate) fn drop_task(&mut self, key: &TaskKey, reason: Reason, message: &str) {
        let partition_aware = self.framework_has_capability(&key.0, Capability::PartitionAware);
        let state = if partition_aware {
            TaskState::TaskDropped
        } else {
            TaskState::TaskLost
        };
        self.enqueue_status_update(
            key,
            wire::TaskStatus {
                state: state as i32,
                source: Some(Source::Agent as i32),
                reason: Some(reason as i32),
                executor_id: self.executor_id(key),
                message: Some(message.to_owned()),
                ..Default::default()
            },
        );
    }

    /// Kills a task. An unknown task is reported as dropped.
    pub(crate) fn kill_task(&mut self, key: &TaskKey, grace_ns: Option<u64>) {
        if self.kill_waiting_member(key) {
            return;
        }
        let Some(task) = self.state.tasks.get(key) else {
            self.handle_unknown_task_kill(key);
            return;
        };
        if task.is_terminal() {
            return;
        }
        if task.launched.under_executor {
            self.kill_executor_task(key, grace_ns);
            return;
        }
        let container_id = task.launched.container_id.clone();
        let already_killing = task.progress.kill_ordered;
        let running = self.state.container_of(key).is_some_and(|it| it.started);
        let mut progress = task.progress.clone();
        progress.kill_ordered = true;
        progress.kill_grace_ns = grace_ns.or(progress.kill_grace_ns);
        self.record(Kind::Progress(progress));
        let grace = grace_ns.map(Duration::from_nanos);
        self.push_container_command(ContainerCommand::Kill {
            container_id,
            grace,
        });
        let supports_killing_state =
            self.framework_has_capability(&key.0, Capability::TaskKillingState);
        if running && !already_killing && supports_killing_state {
            let status = self.executor_status(key, TaskState::TaskKilling);
            self.enqueue_status_update(key, status);
        }
    }

    /// Kills a task without sending status updates. The task still gets its grace period, to
    /// protect its data.
    pub(crate) fn kill_task_silently(&mut self, key: &TaskKey) {
        let Some(task) = self.state.tasks.get(key) else {
            return;
        };
        let container_id = task.launched.container_id.clone();
        let is_terminal = task.is_terminal();
        let under_executor = task.launched.under_executor && !is_terminal;
        let mut progress = task.progress.clone();
        progress.silent = true;
        progress.kill_ordered = true;
        self.record(Kind::Progress(progress));
        self.task_update_manager.remove(key);
        if is_terminal {
            self.forget_task(key);
        } else if under_executor {
            self.kill_executor_task(key, None);
        } else if !self.kill_waiting_member(key) {
            self.push_container_command(ContainerCommand::Kill {
                container_id,
                grace: None,
            });
        }
    }

    fn handle_unknown_task_kill(&mut self, key: &TaskKey) {
        let payload = self.state.framework_payloads.get(&key.0).cloned();
        self.checkpoint_task(&log::RunTask {
            framework_id: key.0.clone(),
            framework_info_payload: payload.unwrap_or_default(),
            task_id: key.1.clone(),
            ..Default::default()
        });
        let message = "the agent has no such task";
        self.drop_task(key, Reason::ExecutorTerminated, message);
    }

    fn apply_operation(&mut self, operation: log::ApplyOperation) {
        self.queue_volume_commands(&operation);
        self.record(Kind::Totals(link::Totals {
            total: operation.total,
        }));
        if operation.operation_id.is_empty() {
            return;
        }
        let uuid = wire::Uuid {
            value: self.new_uuid(),
        };
        let status = wire::OperationStatus {
            operation_id: Some(wire::OperationId {
                value: operation.operation_id,
            }),
            state: wire::OperationState::OperationFinished as i32,
            uuid: Some(uuid),
            agent_id: Some(wire::AgentId {
                value: self.state.identity.agent_id.clone(),
            }),
            ..Default::default()
        };
        self.enqueue_operation_update(link::PendingOperation {
            operation_uuid: operation.uuid,
            framework_id: operation.framework_id,
            status_payload: status.encode_to_vec().into(),
        });
    }

    /// Queues the creation or deletion of the persistent volume directories that an operation
    /// requires.
    fn queue_volume_commands(&mut self, apply: &log::ApplyOperation) {
        let operation =
            wire::offer::Operation::decode(apply.info_payload.clone()).unwrap_or_default();
        if let Some(create) = operation.create {
            let volumes = create.volumes.into_iter().map(Box::new);
            self.out.volumes.extend(volumes.map(VolumeCommand::Create));
        }
        if let Some(destroy) = operation.destroy {
            let volumes = destroy.volumes.into_iter().map(Box::new);
            self.out.volumes.extend(volumes.map(VolumeCommand::Destroy));
        }
    }

    /// Starts or cancels draining. Draining kills every task, with its grace period capped at the
    /// command's maximum.
    pub(crate) fn drain(&mut self, drain: log::Drain) {
        let max_grace = drain.max_grace_period_ns;
        self.record(Kind::Draining(link::Draining {
            draining: !drain.cancel,
            max_grace_period_ns: max_grace,
            mark_gone: drain.mark_gone,
        }));
        if drain.cancel {
            return;
        }
        self.shut_down_idle_executors();
        let tasks: Vec<TaskKey> = self.state.tasks.keys().cloned().collect();
        for key in tasks {
            let task_grace = self.task_grace_period_ns(&key);
            let grace = match (max_grace, task_grace) {
                (None, _) => None,
                (Some(max_grace), Some(task_grace)) => Some(max_grace.min(task_grace)),
                (Some(max_grace), None) => Some(max_grace),
            };
            self.kill_task(&key, grace);
        }
    }

    fn task_grace_period_ns(&self, key: &TaskKey) -> Option<u64> {
        let payload = &self.state.tasks.get(key)?.launched.task_info_payload;
        let info = wire::TaskInfo::decode(payload.clone()).ok()?;
        let grace = info.kill_policy?.grace_period?;
        u64::try_from(grace.nanoseconds).ok()
    }
}
