//! Events for custom executors: tasks, kills and framework messages.

use super::{executor_info, new_event, task_info};
use crate::{
    executors::ExecutorKey, input::LaunchFailureCause, machine::Machine,
    output::SubscriptionCommand, state::TaskKey,
};
use tepui_model::wire::{
    self,
    executor::{
        Event,
        event::{self, Type},
    },
};
use tepui_protocol::link::{self, record::Kind};

impl Machine {
    pub(crate) fn send_executor_event(&mut self, key: &ExecutorKey, event: Event) {
        if let Some(to) = self.subscriptions.get(key) {
            self.send_to_executor(*to, SubscriptionCommand::Event(Box::new(event)));
        }
    }

    /// Sends a subscribed executor the queued tasks that its container has been resized for.
    pub(crate) fn deliver_queued_tasks(&mut self, key: &ExecutorKey) {
        let Some(executor) = self.state.custom_executor(key).cloned() else {
            return;
        };
        let Some(resized_up_to) = self.resizes.get(key).map(|it| it.completed_sequence) else {
            return;
        };
        if !self.subscriptions.contains_key(key) {
            return;
        }
        let mut queued: Vec<link::LaunchedTask> = Vec::new();
        for task in self.state.active_tasks_of(key) {
            let tracked = self.state.tasks.get(&task);
            let tracked = tracked.filter(|it| !it.progress.handed_over);
            let tracked = tracked.filter(|it| it.launched.sequence <= resized_up_to);
            queued.extend(tracked.map(|it| it.launched.clone()));
        }
        if queued.is_empty() {
            return;
        }
        queued.sort_by_key(|it| it.sequence);
        if !executor.has_worked {
            self.record(Kind::Executor(link::KnownExecutor {
                has_worked: true,
                ..executor.clone()
            }));
        }
        for task in &queued {
            let task = (task.framework_id.clone(), task.task_id.clone());
            if let Some(tracked) = self.state.tasks.get(&task) {
                let mut progress = tracked.progress.clone();
                progress.handed_over = true;
                self.record(Kind::Progress(progress));
            }
        }
        let executor = executor_info(&executor);
        for batch in queued.chunk_by(|one, other| one.sequence == other.sequence) {
            let tasks = batch.iter().map(|it| task_info(it, &executor));
            let tasks: Vec<wire::TaskInfo> = tasks.collect();
            if batch[0].in_group {
                let task_group = wire::TaskGroupInfo { tasks };
                self.send_executor_event(
                    key,
                    Event {
                        launch_group: Some(event::LaunchGroup { task_group }),
                        ..new_event(Type::LaunchGroup)
                    },
                );
                continue;
            }
            for task in tasks {
                self.send_executor_event(
                    key,
                    Event {
                        launch: Some(event::Launch { task }),
                        ..new_event(Type::Launch)
                    },
                );
            }
        }
    }

    /// Forwards a framework message to an executor. As in Mesos, it is dropped if the executor is
    /// not subscribed.
    pub(crate) fn forward_framework_message(&mut self, key: &ExecutorKey, data: bytes::Bytes) {
        let is_subscribed = self.subscriptions.contains_key(key);
        self.counters.count_message(is_subscribed);
        self.send_executor_event(
            key,
            Event {
                message: Some(event::Message { data }),
                ..new_event(Type::Message)
            },
        );
    }

    /// Kills a task that was delivered to, or is queued for, a custom executor.
    pub(crate) fn kill_executor_task(&mut self, task: &TaskKey, grace_ns: Option<u64>) {
        let Some(tracked) = self.state.tasks.get(task) else {
            return;
        };
        let key = (task.0.clone(), tracked.launched.executor_id.clone());
        let mut progress = tracked.progress.clone();
        if !progress.handed_over {
            let (sequence, in_group) = (tracked.launched.sequence, tracked.launched.in_group);
            let mut tasks_to_kill = vec![task.clone()];
            if in_group {
                tasks_to_kill = self.state.active_tasks_of(&key);
                tasks_to_kill.retain(|it| {
                    let other = self.state.tasks.get(it);
                    other.is_some_and(|it| it.launched.sequence == sequence)
                });
            }
            for task in tasks_to_kill {
                let message = "killed before delivery to the executor".to_owned();
                self.handle_launch_failure(&task, true, LaunchFailureCause::Failed, message);
            }
            self.resize_executor(&key);
            self.shut_down_executor_if_idle(&key);
            return;
        }
        progress.kill_ordered = true;
        progress.kill_grace_ns = grace_ns.or(progress.kill_grace_ns);
        self.record(Kind::Progress(progress));
        self.send_kill_event(&key, task);
    }

    pub(crate) fn send_kill_event(&mut self, key: &ExecutorKey, task: &TaskKey) {
        // An executor that is shutting down terminates its tasks anyway.
        if self.state.custom_executor(key).is_none_or(|it| it.ending) {
            return;
        }
        let progress = self.state.tasks.get(task).map(|it| &it.progress);
        let grace = progress.and_then(|it| it.kill_grace_ns);
        let grace = grace.map(|it| wire::DurationInfo {
            nanoseconds: i64::try_from(it).unwrap_or(i64::MAX),
        });
        let kill = event::Kill {
            task_id: wire::TaskId {
                value: task.1.clone(),
            },
            kill_policy: grace.map(|it| wire::KillPolicy {
                grace_period: Some(it),
            }),
        };
        self.send_executor_event(
            key,
            Event {
                kill: Some(kill),
                ..new_event(Type::Kill)
            },
        );
    }
}
