//! Task lifecycle in the log. Every task state change goes through this module, so that a task
//! holds its resources exactly as long as it may be running.

use tepui_model::event::Event;
use tepui_model::id::{AgentId, FrameworkId, TaskId};
use tepui_model::resources::Resources;
use tepui_model::task;
use tepui_model::wire::task_status::Reason;
use tepui_model::wire::{self, TaskState};
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;
use tepui_workload::services::reconciliation;

use crate::accounting::Change;
use crate::counters::Counter;
use crate::machine::{Machine, holds_resources};
use crate::tasks::statuses::{MasterStatus, is_terminal};

/// What happens to a task's record when the master itself changes the task's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TaskDisposition {
    /// The task moves to the unreachable list and may come back.
    Unreachable,
    /// The task is completed immediately, since no acknowledgement is expected.
    Completed,
}

impl Machine {
    /// Returns whether the framework has the PARTITION_AWARE capability.
    pub(crate) fn is_partition_aware(&self, framework_id: &FrameworkId) -> bool {
        self.framework_infos
            .get(framework_id)
            .is_some_and(|info| info.is_partition_aware())
    }

    /// Returns the state as reported to this framework. Without PARTITION_AWARE, all
    /// partition-related states become TASK_LOST.
    pub(crate) fn visible_state(&self, framework_id: &FrameworkId, state: TaskState) -> TaskState {
        task::visible(state, self.is_partition_aware(framework_id))
    }

    /// Sends the framework a status update for a task that was rejected before launch and so has no
    /// record.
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

    /// Logs a task's new state, and releases or re-acquires its resources. `latest` is the latest
    /// state known to the agent. A terminal state is never replaced.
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
        // Exception: an unreachable task may come back, whatever state was reported for it.
        let state = if is_terminal(record.state) && !record.unreachable {
            record.state
        } else {
            newest
        };
        let agent_id = record.agent_id.clone();
        // A terminal state is counted as soon as it is known, but its reason only when the terminal
        // update is forwarded: the first update of a short task may say TASK_RUNNING although the
        // task has already ended.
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
            status: Some(tepui_protocol::statuses::to_log(status)),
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
                (self.accounting).record_task(&self.state, record, Change::Acquire, self.wall);
                self.allocator
                    .add_allocation(framework_id, &agent_id, &resources);
            } else {
                (self.accounting).record_task(&self.state, record, Change::Release, self.wall);
                self.release_resources(framework_id, &agent_id, &resources);
                if !unreachable && !self.victims.contains(framework_id, task_id) {
                    self.keep_freed_room(framework_id, &agent_id, &resources);
                }
            }
        }
    }

    /// Changes a task's state on the master's own authority: logs it and sends the framework an
    /// update without a UUID. `state` is translated for frameworks without PARTITION_AWARE.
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
        // If the agent knew of a terminal state but never sent its update, the framework still
        // needs one.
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
            if self.absences.awaits(&record.agent_id) && self.is_service_scheduler(framework_id) {
                reconciliation::mark_from_backup(&mut status);
            }
            let unreachable = disposition == TaskDisposition::Unreachable;
            self.update_task(framework_id, task_id, &status, None, unreachable);
            self.send_event(framework_id, Event::Update(Box::new(status)));
        }
        if disposition == TaskDisposition::Completed {
            self.complete_task(framework_id, task_id);
        }
    }

    /// Moves a task to its framework's ring buffer of completed tasks.
    pub(crate) fn complete_task(&mut self, framework_id: &FrameworkId, task_id: &TaskId) {
        let Some(record) = self.state.task(framework_id, task_id) else {
            return;
        };
        let bytes = record.info_payload().len();
        let agent_id = record.agent_id.clone();
        if holds_resources(record) {
            (self.accounting).record_task(&self.state, record, Change::Release, self.wall);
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

    /// Removes an executor and releases its resources.
    pub(crate) fn remove_executor(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        executor_id: &tepui_model::id::ExecutorId,
    ) {
        let Some(record) = self.state.executor(framework_id, agent_id, executor_id) else {
            return;
        };
        (self.accounting).record_executor(&self.state, record, Change::Release, self.wall);
        let resources = Resources::from_wire(&record.resources).unwrap_or_default();
        self.release_resources(framework_id, agent_id, &resources);
        self.keep_freed_room(framework_id, agent_id, &resources);
        self.log_operation(Kind::RemoveExecutor(log::RemoveExecutor {
            framework_id: framework_id.as_str().to_owned(),
            agent_id: agent_id.as_str().to_owned(),
            executor_id: executor_id.as_str().to_owned(),
        }));
    }

    /// Removes the executors on an agent, either those of one framework or all.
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

    /// Returns the keys of an agent's tasks that are not completed, including unreachable ones.
    pub(crate) fn task_keys_of_agent(&self, agent_id: &AgentId) -> Vec<(FrameworkId, TaskId)> {
        self.state
            .tasks_of_agent(agent_id)
            .map(|(framework_id, task_id, _)| (framework_id.clone(), task_id.clone()))
            .collect()
    }

    /// Counts a task that ended in this state.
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

    /// Counts the source and reason of a terminal or TASK_UNREACHABLE status.
    fn count_reason(&mut self, status: &wire::TaskStatus) {
        if is_terminal(status.state) || status.state() == TaskState::TaskUnreachable {
            let source = status.source.unwrap_or_default();
            self.counters
                .count_terminal_task(status.state, source, status.reason);
        }
    }
}
