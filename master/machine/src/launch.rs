//! LAUNCH and LAUNCH_GROUP: what depends on the state, in the order of behaviour
//! sections 4.3 and 4.4, then the facts and the command. A task that passes is in the
//! log before anybody hears of it.

use std::sync::Arc;

use bytes::Bytes;

use tepui_model::executor::{ExecutorInfo, ExecutorKind};
use tepui_model::id::{AgentId, FrameworkId};
use tepui_model::link::master_message::Kind as ToAgent;
use tepui_model::log;
use tepui_model::log::operation::Kind;
use tepui_model::operation::{OfferOperation, OperationKind};
use tepui_model::resources::Resources;
use tepui_model::task::TaskInfo;
use tepui_model::truncate;
use tepui_model::validation::{self, TaskContext};
use tepui_model::wire::TaskState;
use tepui_model::wire::offer::operation::Type;
use tepui_model::wire::task_status::Reason;

use crate::accept::Accepting;
use crate::agent_table::Capabilities;
use crate::counters::Counter;
use crate::machine::Machine;
use crate::statuses::is_terminal;

/// A task whose description has more bytes is launched only when not too much has ended that nobody has acknowledged.
const LONG_DESCRIPTION: usize = 32 << 10;
/// Bytes of the descriptions of a framework's tasks of that kind.
const MAX_UNACKNOWLEDGED: usize = 256 << 20;

impl Machine {
    /// Each task on its own: one that fails does not touch the others.
    pub(crate) fn launch_tasks(&mut self, accepting: &mut Accepting, operation: &OfferOperation) {
        let OperationKind::Launch { tasks } = &operation.kind else {
            return;
        };
        if tasks.iter().any(|it| it.payload.len() > LONG_DESCRIPTION) {
            self.look_at_unacknowledged(&accepting.framework_id);
        }
        for task in tasks {
            let checked = match self.authorize_task(accepting, task, None) {
                Ok(()) => self
                    .check_task(accepting, task)
                    .map_err(|message| (Reason::TaskInvalid, message)),
                Err(message) => Err((Reason::TaskUnauthorized, message)),
            };
            match checked {
                Ok(executor) => self.launch_task(accepting, task, executor),
                Err((reason, message)) => {
                    let framework_id = accepting.framework_id.clone();
                    self.refuse_task(
                        &framework_id,
                        task.task_id.as_str(),
                        task.agent_id.as_str(),
                        TaskState::TaskError,
                        reason,
                        &message,
                    );
                }
            }
        }
    }

    /// All tasks or none.
    pub(crate) fn launch_group(&mut self, accepting: &mut Accepting, operation: &OfferOperation) {
        let OperationKind::LaunchGroup { executor, tasks } = &operation.kind else {
            return;
        };
        if tasks.iter().map(|it| it.payload.len()).sum::<usize>() > LONG_DESCRIPTION {
            self.look_at_unacknowledged(&accepting.framework_id);
        }
        let permitted = tasks
            .iter()
            .try_for_each(|task| self.authorize_task(accepting, task, Some(executor)));
        let checked = match permitted {
            Ok(()) => self
                .check_group(accepting, executor, tasks)
                .map_err(|message| (Reason::TaskGroupInvalid, message)),
            Err(message) => Err((Reason::TaskGroupUnauthorized, message)),
        };
        if let Err((reason, message)) = checked {
            let framework_id = accepting.framework_id.clone();
            self.refuse_launch(
                &framework_id,
                operation,
                TaskState::TaskError,
                reason,
                &message,
            );
            return;
        }
        self.count_operation(&accepting.framework_id, Type::LaunchGroup);
        let executor = Arc::clone(executor);
        let new = self.is_new_executor(accepting, &executor);
        let mut runs = Vec::with_capacity(tasks.len());
        let mut rows = Vec::with_capacity(tasks.len());
        let mut executor_row = None;
        if new {
            take(accepting, &executor.resources);
            executor_row = Some(self.executor_row(accepting, &executor));
        }
        for (index, task) in tasks.iter().enumerate() {
            let container_id = match executor.kind {
                // Within the executor's.
                ExecutorKind::Default => self.ids.uuid().to_string(),
                _ => self.container_under(accepting, &executor, executor_row.as_ref()),
            };
            take(accepting, &task.resources);
            // It may be a thousand times as long as a task: the first one says it for all.
            let under = (index == 0).then_some((&*executor, new));
            runs.push(self.run_task(accepting, task, under, &container_id));
            rows.push(self.task_row(accepting, task, Some(&executor), container_id));
        }
        let group = log::RunTaskGroup {
            framework_id: accepting.framework_id.as_str().to_owned(),
            tasks: runs,
        };
        let command = self.command(&accepting.agent_id, log::command::Kind::RunTaskGroup(group));
        // The command rides on the first fact; the others make the rows.
        let mut first = Some((executor_row, command.clone()));
        for row in rows {
            let (executor, command) = match first.take() {
                Some((executor, command)) => (executor, Some(command)),
                None => (None, None),
            };
            self.counters.add(Counter::TasksLaunched);
            self.log(Kind::LaunchTask(Box::new(log::LaunchTask {
                task: Some(row),
                executor,
                command,
            })));
        }
        self.send_agent(&accepting.agent_id, ToAgent::Command(command));
    }

    fn launch_task(
        &mut self,
        accepting: &mut Accepting,
        task: &TaskInfo,
        executor: Option<ExecutorInfo>,
    ) {
        take(accepting, &task.resources);
        let mut executor_row = None;
        if let Some(executor) = &executor
            && self.is_new_executor(accepting, executor)
        {
            take(accepting, &executor.resources);
            executor_row = Some(self.executor_row(accepting, executor));
        }
        let container_id = match &executor {
            None => self.ids.uuid().to_string(),
            Some(executor) => self.container_under(accepting, executor, executor_row.as_ref()),
        };
        let under = executor.as_ref().map(|it| (it, executor_row.is_some()));
        let run = self.run_task(accepting, task, under, &container_id);
        let row = self.task_row(accepting, task, executor.as_ref(), container_id);
        let command = self.command(&accepting.agent_id, log::command::Kind::RunTask(run));
        self.counters.add(Counter::TasksLaunched);
        self.count_operation(&accepting.framework_id, Type::Launch);
        self.log(Kind::LaunchTask(Box::new(log::LaunchTask {
            task: Some(row),
            executor: executor_row,
            command: Some(command.clone()),
        })));
        self.send_agent(&accepting.agent_id, ToAgent::Command(command));
    }

    // ------------------------------------------------------------ checks

    /// Comes before everything else that may be wrong about a task.
    fn authorize_task(
        &mut self,
        accepting: &Accepting,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
    ) -> Result<(), String> {
        let framework_id = &accepting.framework_id;
        let permitted = self.permit_task(framework_id, task, executor);
        permitted.map_err(|why| {
            let what = format!("LAUNCH of task '{}'", task.task_id);
            self.denied_to(framework_id, &what, why)
        })
    }

    /// Section 4.3. Returns the executor that runs it, its framework's id filled in.
    fn check_task(
        &self,
        accepting: &Accepting,
        task: &TaskInfo,
    ) -> Result<Option<ExecutorInfo>, String> {
        let message = |rejection: validation::Rejection| rejection.message;
        let context = self.task_context(accepting);
        validation::task_id(task).map_err(message)?;
        self.check_unused_id(accepting, task)?;
        validation::task(task, &context).map_err(message)?;
        self.check_unacknowledged(accepting, task.payload.len())?;
        let executor = task
            .executor
            .as_ref()
            .map(|executor| executor.with_framework_id(&accepting.framework_id));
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
        if executor.is_some() && !self.capabilities(accepting).custom_executor {
            return Err(format!(
                "Task '{}' names an executor of its own, which agent '{}' cannot run yet: use a command task",
                task.task_id, accepting.agent_id
            ));
        }
        let mut wanted = task.resources.clone();
        if let Some(executor) = &executor {
            self.check_same_executor(accepting, executor)?;
            if self.is_new_executor(accepting, executor) {
                wanted.add(&executor.resources);
            }
        }
        check_pool(accepting, &wanted)?;
        Ok(executor)
    }

    fn task_context<'a>(&self, accepting: &'a Accepting) -> TaskContext<'a> {
        TaskContext {
            framework_id: &accepting.framework_id,
            agent_id: &accepting.agent_id,
            agent_capabilities: self.capabilities(accepting).mesos,
        }
    }

    fn capabilities(&self, accepting: &Accepting) -> Capabilities {
        self.agents
            .get(&accepting.agent_id)
            .map(|link| link.capabilities)
            .unwrap_or_default()
    }

    /// Item 2: unreachable tasks keep their ids, completed ones do not.
    fn check_unused_id(&self, accepting: &Accepting, task: &TaskInfo) -> Result<(), String> {
        if self
            .state
            .task(&accepting.framework_id, &task.task_id)
            .is_some()
        {
            return Err(format!(
                "Task has duplicate ID: '{}' is active or unreachable",
                task.task_id
            ));
        }
        Ok(())
    }

    /// Adds up the descriptions of tasks that have ended and are not acknowledged. There may be a hundred thousand, so
    /// that is done once in a while.
    fn look_at_unacknowledged(&mut self, framework_id: &FrameworkId) {
        if !self
            .frameworks
            .is_unacknowledged_due(framework_id, self.now)
        {
            return;
        }
        let tasks = self.state.tasks_of_framework(framework_id);
        let ended = tasks.filter(|(_, it)| is_terminal(it.state) && !it.unreachable);
        let bytes = ended.map(|(_, it)| it.info_payload().len()).sum();
        self.frameworks
            .set_unacknowledged(framework_id, self.now, bytes);
    }

    /// Tasks that have ended take no resources, and stay until their framework has acknowledged that: those with long
    /// descriptions would fill the masters' memory.
    fn check_unacknowledged(&self, accepting: &Accepting, new: usize) -> Result<(), String> {
        if new <= LONG_DESCRIPTION {
            return Ok(());
        }
        let bytes = self.frameworks.unacknowledged(&accepting.framework_id);
        match bytes > MAX_UNACKNOWLEDGED {
            true => Err(format!(
                "Tasks that have ended have descriptions of {bytes} bytes together; expected at most \
                 {MAX_UNACKNOWLEDGED}: acknowledge their last updates"
            )),
            false => Ok(()),
        }
    }

    fn check_same_executor(
        &self,
        accepting: &Accepting,
        executor: &ExecutorInfo,
    ) -> Result<(), String> {
        let known = self.state.executor(
            &accepting.framework_id,
            &accepting.agent_id,
            &executor.executor_id,
        );
        if let Some(known) = known {
            let known = ExecutorInfo::from_payload(known.executor_info_payload.clone());
            if !known.is_same_executor(executor) {
                return Err(format!(
                    "ExecutorInfo is not compatible with that of executor '{}' on agent '{}'",
                    executor.executor_id, accepting.agent_id
                ));
            }
        }
        Ok(())
    }

    /// Section 4.4.
    fn check_group(
        &self,
        accepting: &Accepting,
        executor: &ExecutorInfo,
        tasks: &[Arc<TaskInfo>],
    ) -> Result<(), String> {
        validation::group(executor, tasks, &self.task_context(accepting))
            .map_err(|rejection| rejection.message)?;
        let able = match executor.kind {
            ExecutorKind::Default => self.capabilities(accepting).task_group,
            ExecutorKind::Custom | ExecutorKind::Unset => {
                self.capabilities(accepting).custom_executor
            }
        };
        if !able {
            return Err(format!(
                "Agent '{}' cannot run task groups yet: launch command tasks",
                accepting.agent_id
            ));
        }
        let bytes = tasks.iter().map(|it| it.payload.len());
        self.check_unacknowledged(accepting, bytes.sum())?;
        let mut wanted = Resources::default();
        for task in tasks {
            self.check_unused_id(accepting, task)?;
            wanted.add(&task.resources);
        }
        self.check_same_executor(accepting, executor)?;
        if self.is_new_executor(accepting, executor) {
            wanted.add(&executor.resources);
        }
        check_pool(accepting, &wanted)?;
        Ok(())
    }

    fn is_new_executor(&self, accepting: &Accepting, executor: &ExecutorInfo) -> bool {
        self.state
            .executor(
                &accepting.framework_id,
                &accepting.agent_id,
                &executor.executor_id,
            )
            .is_none()
    }

    // ------------------------------------------------------------ rows and commands

    /// The container of an executor, which is that of all its tasks.
    fn container_under(
        &self,
        accepting: &Accepting,
        executor: &ExecutorInfo,
        new: Option<&log::Executor>,
    ) -> String {
        let (framework_id, agent_id) = (&accepting.framework_id, &accepting.agent_id);
        let known = self
            .state
            .executor(framework_id, agent_id, &executor.executor_id);
        let id = new
            .map(|it| &it.container_id)
            .or(known.map(|it| &it.container_id));
        id.cloned().unwrap_or_default()
    }

    /// `executor` is the one that runs the task, and whether it is new; of a group its first task names it.
    fn run_task(
        &self,
        accepting: &Accepting,
        task: &TaskInfo,
        executor: Option<(&ExecutorInfo, bool)>,
        container_id: &str,
    ) -> log::RunTask {
        let executor_runs = executor.is_some_and(|(_, is_new)| !is_new);
        let executor = executor.map(|(it, _)| it);
        log::RunTask {
            framework_id: accepting.framework_id.as_str().to_owned(),
            // Told when it is sent: the log would hold it once for each task.
            framework_info_payload: Bytes::new(),
            task_info_payload: task.payload.clone(),
            resources: task.resources.to_wire(),
            container_id: container_id.to_owned(),
            executor_info_payload: executor.map(|it| it.payload.clone()).unwrap_or_default(),
            executor_resources: executor
                .map(|it| it.resources.to_wire())
                .unwrap_or_default(),
            health_check_type: task.inferred_health_check().map_or(0, |kind| kind as i32),
            task_id: task.task_id.as_str().to_owned(),
            executor_runs,
            without_starting: false,
        }
    }

    fn task_row(
        &self,
        accepting: &Accepting,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
        container_id: String,
    ) -> log::Task {
        log::Task {
            framework_id: accepting.framework_id.as_str().to_owned(),
            task_id: task.task_id.as_str().to_owned(),
            agent_id: accepting.agent_id.as_str().to_owned(),
            executor_id: executor
                .map(|it| it.executor_id.as_str().to_owned())
                .unwrap_or_default(),
            container_id,
            task_info_payload: task.payload.clone(),
            resources: task.resources.to_wire(),
            role: accepting.role.as_str().to_owned(),
            state: TaskState::TaskStaging as i32,
            wall_launched: self.wall.as_secs(),
            name: task.name.clone(),
            ..log::Task::default()
        }
    }

    fn executor_row(&mut self, accepting: &Accepting, executor: &ExecutorInfo) -> log::Executor {
        log::Executor {
            framework_id: accepting.framework_id.as_str().to_owned(),
            agent_id: accepting.agent_id.as_str().to_owned(),
            executor_id: executor.executor_id.as_str().to_owned(),
            executor_info_payload: executor.payload.clone(),
            resources: executor.resources.to_wire(),
            container_id: self.ids.uuid().to_string(),
        }
    }

    /// Tasks and executors of the agent use one of the volumes.
    pub(crate) fn is_volume_used(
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

/// What is wanted is still in the pool; a shared volume stays there however often it is
/// used.
fn check_pool(accepting: &Accepting, wanted: &Resources) -> Result<(), String> {
    let shared_there = wanted
        .shared()
        .iter()
        .all(|volume| accepting.pool.contains_resource(volume));
    if shared_there && accepting.pool.contains(&wanted.non_shared()) {
        return Ok(());
    }
    let told = |it: &Resources| truncate::begin(it, truncate::MAX_LIST);
    Err(format!(
        "Task uses more resources {} than available {}",
        told(wanted),
        told(&accepting.pool)
    ))
}

fn take(accepting: &mut Accepting, resources: &Resources) {
    accepting.pool.saturating_sub(&resources.non_shared());
    accepting.shared_used.add(&resources.shared());
}
