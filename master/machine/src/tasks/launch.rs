//! The LAUNCH and LAUNCH_GROUP operations: state-dependent validation in the order that Mesos uses,
//! then the log operations and the agent command. A valid task is committed to the log before any
//! message about it is sent.

use std::sync::Arc;

use bytes::Bytes;

use tepui_model::executor::{ExecutorInfo, ExecutorKind};
use tepui_model::id::{AgentId, FrameworkId};
use tepui_model::operation::{OfferOperation, OperationKind};
use tepui_model::resources::Resources;
use tepui_model::task::TaskInfo;
use tepui_model::truncate;
use tepui_model::validation::{self, TaskContext};
use tepui_model::wire::TaskState;
use tepui_model::wire::offer::operation::Type;
use tepui_model::wire::task_status::Reason;
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;

use crate::agents::agent_table::AgentFeatures;
use crate::counters::Counter;
use crate::machine::Machine;
use crate::offers::accept::AcceptContext;
use crate::tasks::secrets::{LaunchPayloads, LaunchRejection, matches_running_executor};
use crate::tasks::statuses::is_terminal;

/// `TaskInfo` size above which a launch is subject to [`MAX_UNACKNOWLEDGED_BYTES`].
const LARGE_TASK_INFO_BYTES: usize = 32 << 10;
/// Limit for the total `TaskInfo` size of a framework's terminal, unacknowledged tasks.
const MAX_UNACKNOWLEDGED_BYTES: usize = 256 << 20;

/// A task as it will run, and its payloads for the agent.
type AdmittedTask = (Arc<TaskInfo>, LaunchPayloads);

/// Returns the status of a rejected task. The reasons differ between a task and a group.
fn status_of(
    rejection: LaunchRejection,
    unauthorized: Reason,
    invalid: Reason,
) -> (TaskState, Reason, String) {
    match rejection {
        LaunchRejection::Unauthorized(message) => (TaskState::TaskError, unauthorized, message),
        LaunchRejection::Invalid(message) => (TaskState::TaskError, invalid, message),
        LaunchRejection::NoRoom(message) => {
            (TaskState::TaskDropped, Reason::InvalidOffers, message)
        }
    }
}

impl Machine {
    /// Handles LAUNCH. Tasks are independent: an invalid one does not affect the others.
    pub(crate) fn launch_tasks(&mut self, accept: &mut AcceptContext, operation: &OfferOperation) {
        let as_team = self.launch_as_team(accept, operation);
        let operation = as_team.as_ref().unwrap_or(operation);
        let OperationKind::Launch { tasks } = &operation.kind else {
            return;
        };
        if tasks
            .iter()
            .any(|it| it.payload.len() > LARGE_TASK_INFO_BYTES)
        {
            self.recount_unacknowledged_bytes(&accept.framework_id);
        }
        for task in tasks {
            match self.admit_task(accept, task) {
                Ok((executor, (task, payloads))) => {
                    self.launch_task(accept, &task, executor, payloads);
                }
                Err(rejection) => {
                    let (state, reason, message) =
                        status_of(rejection, Reason::TaskUnauthorized, Reason::TaskInvalid);
                    let framework_id = accept.framework_id.clone();
                    self.reject_task(
                        &framework_id,
                        task.task_id.as_str(),
                        task.agent_id.as_str(),
                        state,
                        reason,
                        &message,
                    );
                }
            }
        }
    }

    /// Handles LAUNCH_GROUP, which launches either all tasks or none.
    pub(crate) fn launch_group(&mut self, accept: &mut AcceptContext, operation: &OfferOperation) {
        let as_team = self.launch_as_team(accept, operation);
        let operation = as_team.as_ref().unwrap_or(operation);
        let OperationKind::LaunchGroup { executor, tasks } = &operation.kind else {
            return;
        };
        if tasks.iter().map(|it| it.payload.len()).sum::<usize>() > LARGE_TASK_INFO_BYTES {
            self.recount_unacknowledged_bytes(&accept.framework_id);
        }
        let admitted = match self.admit_task_group(accept, executor, tasks) {
            Ok(admitted) => admitted,
            Err(rejection) => {
                let (state, reason, message) = status_of(
                    rejection,
                    Reason::TaskGroupUnauthorized,
                    Reason::TaskGroupInvalid,
                );
                let framework_id = accept.framework_id.clone();
                self.reject_launch(&framework_id, operation, state, reason, &message);
                return;
            }
        };
        self.count_operation(&accept.framework_id, Type::LaunchGroup);
        let executor = Arc::clone(executor);
        let is_new_executor = self.is_new_executor(accept, &executor);
        let mut runs = Vec::with_capacity(tasks.len());
        let mut records = Vec::with_capacity(tasks.len());
        let mut executor_record = None;
        if is_new_executor {
            consume_resources(accept, &executor.resources);
            executor_record = Some(self.build_executor_record(accept, &executor));
        }
        let parent = self.executor_container_id(accept, &executor, executor_record.as_ref());
        for (index, (task, payloads)) in admitted.into_iter().enumerate() {
            let container_id = match executor.kind {
                // The task gets its own container, nested in the executor's. The agent learns the
                // executor's container ID from this one.
                ExecutorKind::Default => format!("{parent}.{}", self.ids.next_uuid()),
                _ => parent.clone(),
            };
            consume_resources(accept, &task.resources);
            // Only the first task carries the `ExecutorInfo`, which may be a thousand times the
            // size of a task.
            let task_executor = (index == 0).then_some((&*executor, is_new_executor));
            runs.push(self.build_run_task(accept, &task, task_executor, payloads, &container_id));
            records.push(self.build_task_record(accept, &task, Some(&executor), container_id));
        }
        let group = log::RunTaskGroup {
            framework_id: accept.framework_id.as_str().to_owned(),
            tasks: runs,
        };
        let command = self.next_command(&accept.agent_id, log::command::Kind::RunTaskGroup(group));
        // The first log operation carries the command; the others only create task records.
        let mut first = Some((executor_record, command.clone()));
        for record in records {
            let (executor, command) = match first.take() {
                Some((executor, command)) => (executor, Some(command)),
                None => (None, None),
            };
            self.counters.increment(Counter::TasksLaunched);
            self.log_operation(Kind::LaunchTask(Box::new(log::LaunchTask {
                task: Some(record),
                executor,
                command,
            })));
        }
        self.send_to_agent(&accept.agent_id, ToAgent::Command(command));
    }

    fn launch_task(
        &mut self,
        accept: &mut AcceptContext,
        task: &TaskInfo,
        executor: Option<ExecutorInfo>,
        payloads: LaunchPayloads,
    ) {
        consume_resources(accept, &task.resources);
        let mut executor_record = None;
        if let Some(executor) = &executor
            && self.is_new_executor(accept, executor)
        {
            consume_resources(accept, &executor.resources);
            executor_record = Some(self.build_executor_record(accept, executor));
        }
        let container_id = match &executor {
            None => self.ids.next_uuid().to_string(),
            Some(executor) => {
                self.executor_container_id(accept, executor, executor_record.as_ref())
            }
        };
        let task_executor = executor.as_ref().map(|it| (it, executor_record.is_some()));
        let run = self.build_run_task(accept, task, task_executor, payloads, &container_id);
        let record = self.build_task_record(accept, task, executor.as_ref(), container_id);
        let command = self.next_command(&accept.agent_id, log::command::Kind::RunTask(run));
        self.counters.increment(Counter::TasksLaunched);
        self.count_operation(&accept.framework_id, Type::Launch);
        self.log_operation(Kind::LaunchTask(Box::new(log::LaunchTask {
            task: Some(record),
            executor: executor_record,
            command: Some(command.clone()),
        })));
        self.send_to_agent(&accept.agent_id, ToAgent::Command(command));
    }

    // ------------------------------------------------------------ validation

    /// Authorizes and validates a task, and resolves its secrets. Also returns its executor, if any.
    fn admit_task(
        &mut self,
        accept: &mut AcceptContext,
        task: &Arc<TaskInfo>,
    ) -> Result<(Option<ExecutorInfo>, AdmittedTask), LaunchRejection> {
        self.authorize_task(accept, task, None)
            .map_err(LaunchRejection::Unauthorized)?;
        let executor = self
            .validate_task(accept, task)
            .map_err(LaunchRejection::Invalid)?;
        self.check_shares(accept, [&**task], executor.as_ref())?;
        let admitted = self.prepare_task(accept, task, executor.as_ref())?;
        let of_executor = executor
            .as_ref()
            .and_then(|executor| executor.wire.container.as_ref());
        let container = task.wire.container.as_ref().or(of_executor);
        self.provide_networks(container, &accept.framework_id, &task.task_id)
            .map_err(LaunchRejection::Invalid)?;
        Ok((executor, admitted))
    }

    /// Applies its team's limits to a valid task, and resolves its secrets.
    fn prepare_task(
        &mut self,
        accept: &mut AcceptContext,
        task: &Arc<TaskInfo>,
        executor: Option<&ExecutorInfo>,
    ) -> Result<AdmittedTask, LaunchRejection> {
        let lowered = self.with_team_limits(accept, task);
        let task = lowered.map_or_else(|| Arc::clone(task), Arc::new);
        let payloads = self.resolve_secrets(accept, &task, executor)?;
        Ok((task, payloads))
    }

    /// Like [`Machine::admit_task`], for a group. Only the first task's payloads have the executor.
    fn admit_task_group(
        &mut self,
        accept: &mut AcceptContext,
        executor: &ExecutorInfo,
        tasks: &[Arc<TaskInfo>],
    ) -> Result<Vec<AdmittedTask>, LaunchRejection> {
        for task in tasks {
            self.authorize_task(accept, task, Some(executor))
                .map_err(LaunchRejection::Unauthorized)?;
        }
        self.validate_task_group(accept, executor, tasks)
            .map_err(LaunchRejection::Invalid)?;
        self.check_shares(accept, tasks.iter().map(Arc::as_ref), Some(executor))?;
        if let Some(task) = tasks.first() {
            let container = executor.wire.container.as_ref();
            self.provide_networks(container, &accept.framework_id, &task.task_id)
                .map_err(LaunchRejection::Invalid)?;
        }
        let mut executor = Some(executor);
        tasks
            .iter()
            .map(|task| self.prepare_task(accept, task, executor.take()))
            .collect()
    }

    /// Authorizes a task. Runs before any other validation.
    fn authorize_task(
        &mut self,
        accept: &AcceptContext,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
    ) -> Result<(), String> {
        let framework_id = &accept.framework_id;
        let permitted = self.check_task_permissions(framework_id, &accept.role, task, executor);
        permitted.map_err(|reason| {
            let action = format!("LAUNCH of task '{}'", task.task_id);
            self.record_denial(framework_id, &action, reason)
        })
    }

    /// Validates a task. Returns its executor, if any, with the framework ID filled in.
    fn validate_task(
        &self,
        accept: &AcceptContext,
        task: &TaskInfo,
    ) -> Result<Option<ExecutorInfo>, String> {
        let message = |rejection: validation::Rejection| rejection.message;
        let context = self.task_context(accept);
        validation::task_id(task).map_err(message)?;
        self.validate_unique_task_id(accept, task)?;
        validation::task(task, &context).map_err(message)?;
        self.check_unacknowledged_limit(accept, task.payload.len())?;
        let executor = task
            .executor
            .as_ref()
            .map(|executor| executor.with_framework_id(&accept.framework_id));
        match &executor {
            None => validation::launch(task, &context).map_err(message)?,
            Some(executor) => {
                let task = TaskInfo {
                    executor: Some(executor.clone()),
                    ..task.clone()
                };
                validation::launch(&task, &context).map_err(message)?;
            }
        }
        if executor.is_some() && !self.agent_features(accept).custom_executor {
            return Err(format!(
                "Task '{}' specifies a custom executor, which agent '{}' does not support: use a \
                 command task",
                task.task_id, accept.agent_id
            ));
        }
        let mut required = task.resources.clone();
        if let Some(executor) = &executor {
            self.validate_executor_compatible(accept, executor)?;
            if self.is_new_executor(accept, executor) {
                required.add(&executor.resources);
            }
        }
        check_resources_available(accept, &required)?;
        Ok(executor)
    }

    fn task_context<'a>(&self, accept: &'a AcceptContext) -> TaskContext<'a> {
        TaskContext {
            framework_id: &accept.framework_id,
            agent_id: &accept.agent_id,
            agent_capabilities: self.agent_features(accept).mesos,
        }
    }

    fn agent_features(&self, accept: &AcceptContext) -> AgentFeatures {
        self.agents
            .get(&accept.agent_id)
            .map(|agent| agent.capabilities)
            .unwrap_or_default()
    }

    /// Checks that the task ID is unused. Unreachable tasks keep their IDs; those of completed
    /// tasks may be reused.
    fn validate_unique_task_id(
        &self,
        accept: &AcceptContext,
        task: &TaskInfo,
    ) -> Result<(), String> {
        if self
            .state
            .task(&accept.framework_id, &task.task_id)
            .is_some()
        {
            return Err(format!(
                "Task has duplicate ID: '{}' is active or unreachable",
                task.task_id
            ));
        }
        Ok(())
    }

    /// Recomputes the total `TaskInfo` size of the framework's terminal, unacknowledged tasks.
    /// Rate-limited, because there may be 100,000 tasks.
    fn recount_unacknowledged_bytes(&mut self, framework_id: &FrameworkId) {
        if !self
            .frameworks
            .is_unacknowledged_recount_due(framework_id, self.now)
        {
            return;
        }
        let tasks = self.state.tasks_of_framework(framework_id);
        let ended = tasks.filter(|(_, it)| is_terminal(it.state) && !it.unreachable);
        let bytes = ended.map(|(_, it)| it.info_payload().len()).sum();
        self.frameworks
            .set_unacknowledged_bytes(framework_id, self.now, bytes);
    }

    /// Rejects a large task if the framework is over [`MAX_UNACKNOWLEDGED_BYTES`]. Terminal tasks
    /// use no resources but are kept until acknowledged, so large ones could exhaust the masters'
    /// memory.
    fn check_unacknowledged_limit(
        &self,
        accept: &AcceptContext,
        task_info_bytes: usize,
    ) -> Result<(), String> {
        if task_info_bytes <= LARGE_TASK_INFO_BYTES {
            return Ok(());
        }
        let bytes = self.frameworks.unacknowledged_bytes(&accept.framework_id);
        if bytes > MAX_UNACKNOWLEDGED_BYTES {
            Err(format!(
                "Unacknowledged terminal tasks hold {bytes} bytes of TaskInfo, over the limit of \
                 {MAX_UNACKNOWLEDGED_BYTES}: acknowledge their last updates"
            ))
        } else {
            Ok(())
        }
    }

    fn validate_executor_compatible(
        &self,
        accept: &AcceptContext,
        executor: &ExecutorInfo,
    ) -> Result<(), String> {
        let known = self.state.executor(
            &accept.framework_id,
            &accept.agent_id,
            &executor.executor_id,
        );
        if let Some(known) = known {
            let known = ExecutorInfo::from_payload(known.executor_info_payload.clone());
            if !matches_running_executor(&known, executor) {
                return Err(format!(
                    "ExecutorInfo is not compatible with that of executor '{}' on agent '{}'",
                    executor.executor_id, accept.agent_id
                ));
            }
        }
        Ok(())
    }

    /// Validates a task group and its executor.
    fn validate_task_group(
        &self,
        accept: &AcceptContext,
        executor: &ExecutorInfo,
        tasks: &[Arc<TaskInfo>],
    ) -> Result<(), String> {
        validation::group(executor, tasks, &self.task_context(accept))
            .map_err(|rejection| rejection.message)?;
        let is_supported = match executor.kind {
            ExecutorKind::Default => self.agent_features(accept).task_group,
            ExecutorKind::Custom | ExecutorKind::Unset => {
                self.agent_features(accept).custom_executor
            }
        };
        if !is_supported {
            return Err(format!(
                "Agent '{}' does not support task groups: upgrade it, or launch command tasks",
                accept.agent_id
            ));
        }
        let bytes = tasks.iter().map(|it| it.payload.len());
        self.check_unacknowledged_limit(accept, bytes.sum())?;
        let mut required = Resources::default();
        for task in tasks {
            self.validate_unique_task_id(accept, task)?;
            required.add(&task.resources);
        }
        self.validate_executor_compatible(accept, executor)?;
        if self.is_new_executor(accept, executor) {
            required.add(&executor.resources);
        }
        check_resources_available(accept, &required)?;
        Ok(())
    }

    pub(crate) fn is_new_executor(&self, accept: &AcceptContext, executor: &ExecutorInfo) -> bool {
        self.state
            .executor(
                &accept.framework_id,
                &accept.agent_id,
                &executor.executor_id,
            )
            .is_none()
    }

    // ------------------------------------------------------------ records and commands

    /// Returns the executor's container ID, which all its tasks share.
    fn executor_container_id(
        &self,
        accept: &AcceptContext,
        executor: &ExecutorInfo,
        new_executor: Option<&log::Executor>,
    ) -> String {
        let (framework_id, agent_id) = (&accept.framework_id, &accept.agent_id);
        let known = self
            .state
            .executor(framework_id, agent_id, &executor.executor_id);
        let id = new_executor
            .map(|it| &it.container_id)
            .or(known.map(|it| &it.container_id));
        id.cloned().unwrap_or_default()
    }

    /// Builds the launch command for a task. `executor` is the task's executor and whether it is
    /// new; in a group, only the first task has it.
    fn build_run_task(
        &self,
        accept: &AcceptContext,
        task: &TaskInfo,
        executor: Option<(&ExecutorInfo, bool)>,
        payloads: LaunchPayloads,
        container_id: &str,
    ) -> log::RunTask {
        let executor_runs = executor.is_some_and(|(_, is_new)| !is_new);
        let executor = executor.map(|(it, _)| it);
        log::RunTask {
            framework_id: accept.framework_id.as_str().to_owned(),
            // Filled in when the command is sent, so that the log does not hold a copy per task.
            framework_info_payload: Bytes::new(),
            task_info_payload: payloads.task,
            resources: task.resources.to_wire(),
            container_id: container_id.to_owned(),
            executor_info_payload: payloads.executor,
            executor_resources: executor
                .map(|it| it.resources.to_wire())
                .unwrap_or_default(),
            health_check_type: task.inferred_health_check().map_or(0, |kind| kind as i32),
            task_id: task.task_id.as_str().to_owned(),
            executor_runs,
            without_starting: false,
        }
    }

    fn build_task_record(
        &self,
        accept: &AcceptContext,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
        container_id: String,
    ) -> log::Task {
        log::Task {
            framework_id: accept.framework_id.as_str().to_owned(),
            task_id: task.task_id.as_str().to_owned(),
            agent_id: accept.agent_id.as_str().to_owned(),
            executor_id: executor
                .map(|it| it.executor_id.as_str().to_owned())
                .unwrap_or_default(),
            container_id,
            task_info_payload: task.payload.clone(),
            resources: task.resources.to_wire(),
            role: accept.role.as_str().to_owned(),
            state: TaskState::TaskStaging as i32,
            wall_launched: self.wall.as_secs(),
            name: task.name.clone(),
            ..log::Task::default()
        }
    }

    fn build_executor_record(
        &mut self,
        accept: &AcceptContext,
        executor: &ExecutorInfo,
    ) -> log::Executor {
        log::Executor {
            framework_id: accept.framework_id.as_str().to_owned(),
            agent_id: accept.agent_id.as_str().to_owned(),
            executor_id: executor.executor_id.as_str().to_owned(),
            executor_info_payload: executor.payload.clone(),
            resources: executor.resources.to_wire(),
            container_id: self.ids.next_uuid().to_string(),
        }
    }

    /// Returns a framework whose task or executor on the agent uses one of the volumes.
    pub(crate) fn find_volume_user(
        &self,
        agent_id: &AgentId,
        volumes: &Resources,
    ) -> Option<FrameworkId> {
        let uses = |resources: &[tepui_model::wire::Resource]| {
            let resources = Resources::from_wire(resources)
                .unwrap_or_default()
                .unallocate();
            volumes
                .iter()
                .any(|volume| resources.contains_resource(volume))
        };
        let task = self
            .state
            .tasks_of_agent(agent_id)
            .find(|(_, _, task)| crate::machine::holds_resources(task) && uses(&task.resources()))
            .map(|(framework_id, _, _)| framework_id.clone());
        task.or_else(|| {
            self.state
                .executors_of_agent(agent_id)
                .find(|(_, _, executor)| uses(&executor.resources))
                .map(|(framework_id, _, _)| framework_id.clone())
        })
    }
}

/// Checks that the required resources are still in the pool. A shared volume stays in the pool
/// however often it is used.
fn check_resources_available(accept: &AcceptContext, required: &Resources) -> Result<(), String> {
    let has_shared_volumes = required
        .shared()
        .iter()
        .all(|volume| accept.pool.contains_resource(volume));
    if has_shared_volumes && accept.pool.contains(&required.non_shared()) {
        return Ok(());
    }
    let display = |it: &Resources| truncate::truncate_display(it, truncate::MAX_LIST);
    Err(format!(
        "Task uses more resources {} than available {}",
        display(required),
        display(&accept.pool)
    ))
}

fn consume_resources(accept: &mut AcceptContext, resources: &Resources) {
    accept.pool.saturating_sub(&resources.non_shared());
    accept.shared_volume_uses.add(&resources.shared());
}
