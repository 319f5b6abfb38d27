//! The lifecycle of an executor's container: start, recovery, timeouts, shutdown and exit.

use super::{ExecutorTimeout, executor_info, new_event};
use crate::{
    containers::LossCause,
    executors::ExecutorKey,
    input::{ContainerEvent, ContainerExit, UNKNOWN_WAIT_STATUS},
    machine::Machine,
    output::{ContainerCommand, SubscriptionCommand},
    state::TaskKey,
};
use core::time::Duration;
use tepui_model::{
    time::duration_from_wire,
    wire::{
        self, TaskState,
        executor::event::Type,
        task_status::{Reason, Source},
    },
};
use tepui_protocol::link::{self, agent_message, record::Kind};

impl Machine {
    pub(crate) fn handle_executor_container_event(
        &mut self,
        key: &ExecutorKey,
        event: ContainerEvent,
    ) {
        match event {
            ContainerEvent::Started {
                pid, ip_addresses, ..
            } => {
                let executor = self.state.custom_executor(key).map(|it| &it.container_id);
                let container = executor.and_then(|it| self.state.containers.get(it));
                if let Some(container) = container.filter(|it| !it.started).cloned() {
                    self.record(Kind::Container(link::KnownContainer {
                        started: true,
                        pid,
                        ip_addresses,
                        ..container
                    }));
                    if self.state.is_default_executor(key) {
                        return self.launch_group_members(key, 0);
                    }
                    let timeout = self.options.timeouts.executor_registration;
                    self.start_executor_timeout(key, timeout, ExecutorTimeout::Registration);
                    self.resize_executor(key);
                }
            }
            ContainerEvent::LaunchFailed {
                killed,
                cause,
                message,
            } => {
                for task in self.state.active_tasks_of(key) {
                    let message = format!("cannot launch the executor: {message}");
                    self.handle_launch_failure(&task, killed, cause, message);
                }
                self.forget_executor(key, UNKNOWN_WAIT_STATUS);
            }
            ContainerEvent::Exited(exit) => {
                for task in self.state.active_tasks_of(key) {
                    self.terminate_task_with_executor(&task, &exit);
                }
                self.forget_executor(key, exit.status);
            }
            ContainerEvent::Resized => self.handle_executor_resized(key),
            ContainerEvent::Probe { status, kill } => {
                let executor = self.state.custom_executor(key);
                let task = executor.map(|it| (key.0.clone(), it.probed_task_id.clone()));
                let task = task.filter(|it| !it.1.is_empty());
                task.into_iter()
                    .for_each(|task| self.handle_probe_result(&task, (*status).clone(), kill));
            }
            // A custom executor runs the checks and health checks of its tasks itself.
            ContainerEvent::Health { .. }
            | ContainerEvent::Check(_)
            | ContainerEvent::Labeled(_) => {}
        }
    }

    fn terminate_task_with_executor(&mut self, task: &TaskKey, exit: &ContainerExit) {
        if self.forget_if_silent(task) {
            return;
        }
        let tracked = self.state.tasks.get(task);
        let was_killed = tracked.is_some_and(|it| it.progress.kill_ordered);
        let status = match exit.limit {
            Some(limit) => self.limitation_status(task, limit),
            None => wire::TaskStatus {
                source: Some(Source::Agent as i32),
                reason: Some(Reason::ExecutorTerminated as i32),
                ..self.executor_status(
                    task,
                    if was_killed {
                        self.killed_state(task)
                    } else {
                        TaskState::TaskFailed
                    },
                )
            },
        };
        let message = Some(format!("the executor has terminated: {}", exit.message));
        self.enqueue_status_update(task, wire::TaskStatus { message, ..status });
    }

    /// Recovers a checkpointed executor after an agent restart. `found` is whether its container
    /// still exists.
    pub(crate) fn recover_executor(&mut self, key: &ExecutorKey, found: bool) {
        let Some(executor) = self.state.custom_executor(key) else {
            return;
        };
        let container = self.state.containers.get(&executor.container_id);
        if found {
            let timeout = self.options.timeouts.executor_reregistration;
            match executor.ending {
                _ if self.state.is_default_executor(key) => {
                    self.changed_groups.insert(key.clone());
                }
                // The remaining shutdown grace period is unknown.
                true => self.kill_executor(key, None),
                false => {
                    self.start_executor_timeout(key, timeout, ExecutorTimeout::Reregistration);
                    // Repeat any resize that the restart interrupted.
                    self.resize_executor(key);
                }
            }
            return;
        }
        let never_ran = container.is_some_and(|it| !it.started);
        if never_ran && !self.state.active_tasks_of(key).is_empty() {
            self.launch_executor(key);
            return;
        }
        self.handle_lost_executor(key, LossCause::AgentRestart);
    }

    /// Handles an executor that disappeared with an unknown exit status: reports its tasks lost and
    /// forgets it.
    pub(crate) fn handle_lost_executor(&mut self, key: &ExecutorKey, cause: LossCause) {
        for task in self.state.active_tasks_of(key) {
            if !self.forget_if_silent(&task) {
                self.report_container_lost(&task, cause);
            }
        }
        self.forget_executor(key, UNKNOWN_WAIT_STATUS);
    }

    pub(crate) fn forget_executor(&mut self, key: &ExecutorKey, status: i32) {
        let Some(executor) = self.state.custom_executor(key) else {
            return;
        };
        let container_id = executor.container_id.clone();
        self.executor_deadlines.remove(key);
        if let Some(subscription) = self.subscriptions.remove(key) {
            self.send_to_executor(subscription, SubscriptionCommand::Close);
        }
        self.record(Kind::ForgetExecutor(link::ForgetExecutor {
            framework_id: key.0.clone(),
            executor_id: key.1.clone(),
        }));
        self.resizes.remove(key);
        self.report_executor_exit(key, container_id.clone(), status);
        self.push_container_command(ContainerCommand::Remove { container_id });
        self.forget_framework_if_idle(&key.0);
    }

    /// Reports an executor's exit to the master. If the message is lost, the master finds out at
    /// the next registration. While the agent is not registered the report is queued, because a
    /// registration in progress may still list the executor.
    pub(crate) fn report_executor_exit(
        &mut self,
        key: &ExecutorKey,
        container_id: String,
        status: i32,
    ) {
        let exited = link::ExecutorExited {
            framework_id: key.0.clone(),
            executor_id: key.1.clone(),
            status,
            container_id,
        };
        match self.registered_link {
            Some(link) => self.send_to_master(link, agent_message::Kind::ExecutorExited(exited)),
            None => self.pending_executor_exits.push(exited),
        }
    }

    /// Reports the executors that exited while the agent was not registered.
    pub(crate) fn send_pending_executor_exits(&mut self) {
        let Some(link) = self.registered_link else {
            return;
        };
        for exited in std::mem::take(&mut self.pending_executor_exits) {
            self.send_to_master(link, agent_message::Kind::ExecutorExited(exited));
        }
    }

    // ------------------------------------------------------------ shutdown

    /// Shuts down an executor without active tasks if it never received a task, or if the agent is
    /// draining.
    pub(crate) fn shut_down_executor_if_idle(&mut self, key: &ExecutorKey) {
        let Some(executor) = self.state.custom_executor(key) else {
            return;
        };
        let is_idle = !executor.has_worked || self.state.draining.is_some();
        if is_idle && self.state.active_tasks_of(key).is_empty() {
            self.shut_down_executor(key);
        }
    }

    /// Shuts down all idle executors. Called when draining starts.
    pub(crate) fn shut_down_idle_executors(&mut self) {
        for key in self.state.custom_executor_keys() {
            self.shut_down_executor_if_idle(&key);
        }
    }

    /// Asks an executor to shut down, and kills it if it exceeds its grace period.
    pub(crate) fn shut_down_executor(&mut self, key: &ExecutorKey) {
        let Some(executor) = self.state.custom_executor(key).filter(|it| !it.ending) else {
            return;
        };
        if self.state.is_default_executor(key) {
            return self.shut_down_group(key);
        }
        let grace = executor_info(executor).shutdown_grace_period;
        let grace = grace.as_ref().and_then(duration_from_wire);
        let grace = grace.unwrap_or(self.options.timeouts.executor_shutdown);
        let ending = link::KnownExecutor {
            ending: true,
            ..executor.clone()
        };
        let container_id = ending.container_id.clone();
        self.record(Kind::Executor(ending));
        if self.subscriptions.contains_key(key) {
            self.send_executor_event(key, new_event(Type::Shutdown));
            self.start_executor_timeout(key, grace, ExecutorTimeout::Shutdown);
        } else {
            let grace = Some(grace);
            self.push_container_command(ContainerCommand::Kill {
                container_id,
                grace,
            });
        }
    }

    /// Kills all custom executors without sending SHUTDOWN first.
    pub(crate) fn kill_all_executors(&mut self) {
        for key in self.state.custom_executor_keys() {
            if self.state.is_default_executor(&key) {
                self.shut_down_group(&key)
            } else {
                self.kill_executor(&key, None)
            }
        }
    }

    /// Kills an executor's container and everything that runs in it.
    pub(crate) fn kill_executor(&mut self, key: &ExecutorKey, grace: Option<Duration>) {
        let Some(executor) = self.state.custom_executor(key).cloned() else {
            return;
        };
        self.executor_deadlines.remove(key);
        let container_id = executor.container_id.clone();
        if !executor.ending {
            self.record(Kind::Executor(link::KnownExecutor {
                ending: true,
                ..executor
            }));
        }
        self.push_container_command(ContainerCommand::Kill {
            container_id,
            grace,
        });
    }

    fn start_executor_timeout(
        &mut self,
        key: &ExecutorKey,
        timeout: Duration,
        timeout_kind: ExecutorTimeout,
    ) {
        let is_subscribed = self.subscriptions.contains_key(key);
        if !is_subscribed || timeout_kind == ExecutorTimeout::Shutdown {
            self.executor_deadlines
                .insert(key.clone(), (self.now + timeout, timeout_kind));
        }
    }

    pub(crate) fn expire_executor_timeouts(&mut self) {
        let now = self.now;
        let due = self
            .executor_deadlines
            .iter()
            .filter(|(_, (at, _))| *at <= now);
        let due: Vec<_> = due
            .map(|(key, (_, timeout_kind))| (key.clone(), *timeout_kind))
            .collect();
        for (key, timeout_kind) in due {
            for task in self.state.active_tasks_of(&key) {
                match timeout_kind {
                    _ if self.forget_if_silent(&task) => {}
                    ExecutorTimeout::Shutdown => {}
                    ExecutorTimeout::Reregistration => {
                        self.report_container_lost(&task, LossCause::ReregistrationTimeout);
                    }
                    ExecutorTimeout::Registration => self.enqueue_status_update(
                        &task,
                        wire::TaskStatus {
                            source: Some(Source::Agent as i32),
                            reason: Some(Reason::ExecutorRegistrationTimeout as i32),
                            message: Some("the executor did not subscribe within --executor_registration_timeout".to_owned()),
                            ..self.executor_status(&task, TaskState::TaskFailed)
                        },
                    ),
                }
            }
            self.kill_executor(&key, Some(Duration::ZERO));
        }
    }
}
