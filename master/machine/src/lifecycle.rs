//! The life of a task in the log: every change of its state goes through here, so
//! that its resources are held exactly while it may run.

use tepui_model::event::Event;
use tepui_model::id::{AgentId, FrameworkId, TaskId};
use tepui_model::log;
use tepui_model::log::operation::Kind;
use tepui_model::resources::Resources;
use tepui_model::task;
use tepui_model::wire::task_status::Reason;
use tepui_model::wire::{self, TaskState};

use crate::counters::Counter;
use crate::machine::{Machine, holds_resources};
use crate::statuses::{MasterStatus, is_terminal};

/// What a master's verdict does to the task's row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TaskDisposition {
    /// It goes to the unreachable list and may come back.
    Unreachable,
    /// It is over; no acknowledgement is awaited, so it is completed at once.
    Completed,
}

impl Machine {
    /// The framework understands the states of partition awareness.
    pub(crate) fn is_partition_aware(&self, framework_id: &FrameworkId) -> bool {
        self.framework_infos
            .get(framework_id)
            .is_some_and(|info| info.is_partition_aware())
    }

    /// The state as this framework may see it: without PARTITION_AWARE everything about
    /// partitions is TASK_LOST (section 5).
    pub(crate) fn visible_state(&self, framework_id: &FrameworkId, state: TaskState) -> TaskState {
        task::visible(state, self.is_partition_aware(framework_id))
    }

    /// Tells the framework the master's verdict about a task that has no row (refused
    /// before it was launched).
    pub(crate) fn reject_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &str,
        agent_id: &str,
        state: TaskState,
        reason: Reason,
        message: &str,
    ) {
        let state = self.visible_state(framework_id, state);
        let status = MasterStatus {
            task_id,
            agent_id: Some(agent_id),
            state,
            reason,
            message,
            wall: self.wall,
        }
        .to_task_status();
        self.count_terminal_task(status.state);
        self.count_reason(&status);
        self.send_event(framework_id, Event::Update(Box::new(status)));
    }

    /// Logs a new state of a task, and lets go of its resources or takes them again.
    /// `latest` is the newest state that its agent knows. A state that ends the task is
    /// never replaced.
    pub(crate) fn update_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        status: &wire::TaskStatus,
        latest: Option<i32>,
        unreachable: bool,
    ) {
        let Some(record) = self.state.task(framework_id, task_id) else {
            return;
        };
        let held_resources = holds_resources(record);
        let newest = latest.unwrap_or(status.state);
        // Except that an unreachable one may come back, whatever was said of it.
        let state = if is_terminal(record.state) && !record.unreachable {
            record.state
        } else {
            newest
        };
        let agent_id = record.agent_id.clone();
        // The end counts when it is known, and its reason when it is told: what a short task's
        // agent says first is that it was running.
        let becomes_terminal = is_terminal(state)
            && (!is_terminal(record.state) || record.unreachable && record.state != state);
        let last_sent = record.last_status();
        let is_first_report =
            record.unreachable || !last_sent.is_some_and(|it| is_terminal(it.state));
        if becomes_terminal {
            self.count_terminal_task(state);
            if let Some(metrics) = self.frameworks.metrics(framework_id) {
                metrics.terminal_tasks.add(state, 1);
            }
        }
        if is_first_report {
            self.count_reason(status);
        }
        self.log_operation(Kind::UpdateTask(Box::new(log::UpdateTask {
            framework_id: framework_id.as_str().to_owned(),
            task_id: task_id.as_str().to_owned(),
            status: Some(task::status_to_log(status)),
            latest_state: (state != status.state).then_some(state),
            unreachable,
        })));
        let Some(record) = self.state.task(framework_id, task_id) else {
            return;
        };
        let now_holds_resources = holds_resources(record);
        if held_resources != now_holds_resources {
            let resources = self.allocation_schedule.task_resources(record);
            if now_holds_resources {
                self.allocator
                    .add_allocation(framework_id, &agent_id, &resources);
            } else {
                self.release_resources(framework_id, &agent_id, &resources);
            }
        }
    }

    /// The master decides what became of a task: logged, told to the framework without a
    /// uuid. `state` is translated for frameworks without PARTITION_AWARE.
    pub(crate) fn transition_task(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        state: TaskState,
        reason: Reason,
        message: &str,
        disposition: TaskDisposition,
    ) {
        let Some(record) = self.state.task(framework_id, task_id).cloned() else {
            return;
        };
        // An end that only its agent knew of, and never told, is news.
        let terminal_was_sent = record.last_status().is_some_and(|it| is_terminal(it.state));
        let already_reported =
            is_terminal(record.state) && terminal_was_sent && !record.unreachable;
        if !already_reported {
            let mut status = MasterStatus {
                task_id: task_id.as_str(),
                agent_id: Some(record.agent_id.as_str()),
                state: self.visible_state(framework_id, state),
                reason,
                message,
                wall: self.wall,
            }
            .to_task_status();
            if disposition == TaskDisposition::Unreachable {
                status.unreachable_time = Some(self.wall.to_wire());
            }
            if !record.executor_id().is_empty() {
                status.executor_id = Some(wire::ExecutorId {
                    value: record.executor_id().to_owned(),
                });
            }
            let unreachable = disposition == TaskDisposition::Unreachable;
            self.update_task(framework_id, task_id, &status, None, unreachable);
            self.send_event(framework_id, Event::Update(Box::new(status)));
        }
        if disposition == TaskDisposition::Completed {
            self.complete_task(framework_id, task_id);
        }
    }

    /// Moves a task to the completed ring of its framework.
    pub(crate) fn complete_task(&mut self, framework_id: &FrameworkId, task_id: &TaskId) {
        let Some(record) = self.state.task(framework_id, task_id) else {
            return;
        };
        let bytes = record.info_payload().len();
        let agent_id = record.agent_id.clone();
        if holds_resources(record) {
            let resources = self.allocation_schedule.task_resources(record);
            self.release_resources(framework_id, &agent_id, &resources);
        }
        self.frameworks
            .subtract_unacknowledged_bytes(framework_id, bytes);
        self.update_buffer
            .remove_task(&agent_id, framework_id, task_id);
        self.log_operation(Kind::RemoveTask(log::RemoveTask {
            framework_id: framework_id.as_str().to_owned(),
            task_id: task_id.as_str().to_owned(),
        }));
        self.finish_drain_if_empty(&agent_id);
        self.track_idle_framework(framework_id);
    }

    /// Forgets an executor and lets go of its resources.
    pub(crate) fn remove_executor(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        executor_id: &tepui_model::id::ExecutorId,
    ) {
        let Some(record) = self.state.executor(framework_id, agent_id, executor_id) else {
            return;
        };
        let resources = Resources::from_wire(&record.resources).unwrap_or_default();
        self.release_resources(framework_id, agent_id, &resources);
        self.log_operation(Kind::RemoveExecutor(log::RemoveExecutor {
            framework_id: framework_id.as_str().to_owned(),
            agent_id: agent_id.as_str().to_owned(),
            executor_id: executor_id.as_str().to_owned(),
        }));
    }

    /// Forgets every executor of an agent, of one framework or of all.
    pub(crate) fn remove_executors(
        &mut self,
        agent_id: &AgentId,
        only_framework: Option<&FrameworkId>,
    ) {
        let executors: Vec<_> = self
            .state
            .executors_of_agent(agent_id)
            .filter(|(framework_id, _, _)| only_framework.is_none_or(|it| it == *framework_id))
            .map(|(framework_id, executor_id, _)| (framework_id.clone(), executor_id.clone()))
            .collect();
        for (framework_id, executor_id) in executors {
            self.remove_executor(&framework_id, agent_id, &executor_id);
        }
    }

    /// Tasks of an agent that are not completed, unreachable ones included.
    pub(crate) fn task_keys_of_agent(&self, agent_id: &AgentId) -> Vec<(FrameworkId, TaskId)> {
        self.state
            .tasks_of_agent(agent_id)
            .map(|(framework_id, task_id, _)| (framework_id.clone(), task_id.clone()))
            .collect()
    }

    /// A task ended in this state.
    fn count_terminal_task(&mut self, state: i32) {
        let counter = match TaskState::try_from(state) {
            Ok(TaskState::TaskFinished) => Counter::TasksFinished,
            Ok(TaskState::TaskFailed) => Counter::TasksFailed,
            Ok(TaskState::TaskKilled) => Counter::TasksKilled,
            Ok(TaskState::TaskLost) => Counter::TasksLost,
            Ok(TaskState::TaskError) => Counter::TasksError,
            Ok(TaskState::TaskDropped) => Counter::TasksDropped,
            Ok(TaskState::TaskGone) => Counter::TasksGone,
            Ok(TaskState::TaskGoneByOperator) => Counter::TasksGoneByOperator,
            _ => return,
        };
        self.counters.increment(counter);
    }

    /// Counts why a task ended or cannot be reached, when the status says it.
    fn count_reason(&mut self, status: &wire::TaskStatus) {
        if is_terminal(status.state) || status.state() == TaskState::TaskUnreachable {
            let source = status.source.unwrap_or_default();
            self.counters
                .count_terminal_task(status.state, source, status.reason);
        }
    }
}
