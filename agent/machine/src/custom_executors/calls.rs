//! Calls from custom executors: subscriptions, status updates and messages.

use super::{executor_info, new_event};
use crate::{
    executors::ExecutorKey,
    input::{ExecutorCall, SubscriptionId},
    machine::Machine,
    output::SubscriptionCommand,
};
use prost::Message;
use std::collections::BTreeSet;
use tepui_model::wire::{
    self, TaskState,
    executor::{
        Event,
        event::{self, Type},
    },
    task_status::Reason,
};
use tepui_protocol::link::{self, agent_message};

/// Maximum number of non-terminal state changes accepted from an executor per task, because masters
/// store each one.
const MAX_STATE_CHANGES: usize = 20;
/// Maximum encoded size of an executor's status, excluding `message` and `data`.
const MAX_STATUS_DETAIL_BYTES: usize = 16 << 10;

impl Machine {
    pub(crate) fn handle_executor_call(&mut self, key: ExecutorKey, call: ExecutorCall) {
        match call {
            ExecutorCall::Subscribe {
                subscription,
                tasks,
                updates,
            } => self.handle_executor_subscribe(&key, subscription, &tasks, updates),
            ExecutorCall::Unsubscribed(subscription) => {
                if self.subscriptions.get(&key) == Some(&subscription) {
                    self.subscriptions.remove(&key);
                }
            }
            ExecutorCall::Update(status) => self.handle_executor_update(&key, *status),
            ExecutorCall::Message(data) => {
                self.counters.count_message(self.registered_link.is_some());
                if let Some(link) = self.registered_link {
                    let message = link::ExecutorMessage {
                        framework_id: key.0,
                        executor_id: key.1,
                        data,
                    };
                    self.send_to_master(link, agent_message::Kind::ExecutorMessage(message));
                }
            }
        }
    }

    fn handle_executor_subscribe(
        &mut self,
        key: &ExecutorKey,
        subscription: SubscriptionId,
        tasks: &BTreeSet<String>,
        updates: Vec<wire::TaskStatus>,
    ) {
        let Some(executor) = self.state.custom_executor(key).cloned() else {
            // The executor has terminated in the meantime.
            self.send_to_executor(subscription, SubscriptionCommand::Close);
            return;
        };
        if let Some(previous) = self.subscriptions.insert(key.clone(), subscription) {
            self.send_to_executor(previous, SubscriptionCommand::Close);
        }
        if !executor.ending {
            self.executor_deadlines.remove(key);
        }
        let subscribed = event::Subscribed {
            executor_info: executor_info(&executor),
            framework_info: self.framework_info(&key.0),
            agent_info: wire::AgentInfo {
                id: Some(wire::AgentId {
                    value: self.state.identity.agent_id.clone(),
                }),
                ..self.options.info.clone()
            },
            container_id: Some(wire::ContainerId {
                value: executor.container_id.clone(),
                parent: None,
            }),
        };
        self.send_executor_event(
            key,
            Event {
                subscribed: Some(subscribed),
                ..new_event(Type::Subscribed)
            },
        );
        for status in updates {
            self.handle_executor_update(key, status);
        }
        for task in self.state.active_tasks_of(key) {
            let Some(progress) = self.state.tasks.get(&task).map(|it| &it.progress) else {
                continue;
            };
            let is_staging = progress.state == TaskState::TaskStaging as i32;
            if !progress.handed_over {
                continue;
            }
            if is_staging && !tasks.contains(&task.1) {
                // The task was delivered, but the executor does not list it. Whether it ran is
                // unknown.
                if !self.forget_if_silent(&task) {
                    let message = "the task was sent to the executor, which did not report it when it \
                         resubscribed";
                    self.drop_task(&task, Reason::AgentRestarted, message);
                }
            } else if progress.kill_ordered {
                self.send_kill_event(key, &task);
            }
        }
        if executor.ending {
            self.send_executor_event(key, new_event(Type::Shutdown));
        } else {
            self.deliver_queued_tasks(key);
            self.shut_down_executor_if_idle(key);
        }
    }

    /// Closes an executor's subscription, so that it resubscribes and resends its unacknowledged
    /// updates.
    pub(crate) fn force_resubscribe(&mut self, key: &ExecutorKey) {
        if let Some(subscription) = self.subscriptions.remove(key) {
            self.send_to_executor(subscription, SubscriptionCommand::Close);
        }
    }

    fn handle_executor_update(&mut self, key: &ExecutorKey, mut status: wire::TaskStatus) {
        let task_id = status.task_id.clone();
        let task = (key.0.clone(), task_id.value.clone());
        let uuid = status.uuid.clone().unwrap_or_default();
        let tracked = self.state.tasks.get(&task);
        let tracked =
            tracked.filter(|it| it.launched.under_executor && it.launched.executor_id == key.1);
        self.counters.unknown_task_updates += u64::from(tracked.is_none());
        // Duplicates, and updates for tasks of other executors, are acknowledged but ignored.
        if let Some(tracked) = tracked.filter(|it| !it.recent_update_uuids.contains(&uuid)) {
            let state = TaskState::try_from(status.state);
            let is_terminal = state.is_ok_and(tepui_model::task::is_terminal);
            if !is_terminal && tracked.is_backlogged() && tracked.progress.state == status.state {
                // Backpressure: left unacknowledged, the update is resent with the next
                // subscription.
                self.throttled_tasks.insert(task);
                return;
            }
            strip_oversized_details(&mut status);
            if status.probe_statuses.is_empty() {
                status
                    .probe_statuses
                    .clone_from(&tracked.progress.probe_statuses);
            }
            // Beyond `MAX_STATE_CHANGES`, only the terminal update is forwarded.
            let should_forward = is_terminal || tracked.statuses.len() < MAX_STATE_CHANGES;
            if should_forward && (!is_terminal || !self.forget_if_silent(&task)) {
                status.container_status = status
                    .container_status
                    .or_else(|| self.container_status(&task));
                self.enqueue_status_update(&task, status);
            }
            if is_terminal {
                self.resize_executor(key);
                self.shut_down_executor_if_idle(key);
            }
        }
        self.send_executor_event(
            key,
            Event {
                acknowledged: Some(event::Acknowledged { task_id, uuid }),
                ..new_event(Type::Acknowledged)
            },
        );
    }
}

/// Strips the optional fields of a status that exceeds [`MAX_STATUS_DETAIL_BYTES`], which would be
/// too much to store for many tasks.
fn strip_oversized_details(status: &mut wire::TaskStatus) {
    let details = wire::TaskStatus {
        message: None,
        data: None,
        ..status.clone()
    };
    if details.encoded_len() > MAX_STATUS_DETAIL_BYTES {
        *status = wire::TaskStatus {
            check_status: None,
            container_status: None,
            labels: None,
            limitation: None,
            probe_statuses: Vec::new(),
            ..std::mem::take(status)
        };
    }
}
