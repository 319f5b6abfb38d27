//! The status update manager: delivers task and operation status updates to the master, reliably
//! and in order (Mesos: `TaskStatusUpdateManager`).
//!
//! Each task has a checkpointed stream of updates. The oldest is retried with exponential backoff
//! until it is acknowledged. [`StatusUpdateManager`] tracks the updates in flight and their retry
//! timers; the [`Machine`] methods in this module send updates and handle acknowledgements.

use crate::{
    machine::Machine,
    output::ContainerCommand,
    state::{TaskKey, TrackedTask},
};
use core::time::Duration;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use tepui_model::{time::Instant, truncate, wire};
use tepui_protocol::link::{self, agent_message, record::Kind};

/// Limits on the number and total size of a task's unacknowledged updates. Beyond them, only state
/// changes are queued. The latest check results follow once the framework has acknowledged the
/// backlog.
const MAX_PENDING_UPDATES: usize = 100;
const MAX_PENDING_UPDATE_BYTES: usize = 4 << 20;

/// Maximum size of an update's `data` while the stream is backlogged or the disk is full.
const MAX_DATA_BYTES_UNDER_PRESSURE: usize = 4096;

/// The retry timer of an in-flight update: its deadline and current backoff interval.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetryTimer {
    pub(crate) deadline: Instant,
    pub(crate) interval: Duration,
}

impl RetryTimer {
    /// Starts the timer for an update that was just sent.
    pub(crate) fn start(now: Instant, interval: Duration) -> RetryTimer {
        RetryTimer {
            deadline: now + interval,
            interval,
        }
    }
}

/// Tracks which status updates await acknowledgement and when each is retried. The agent has one
/// for tasks and one for operations; the updates themselves are in the checkpointed state.
///
/// Timers are indexed by deadline as well as by key, because every step checks for due retries and
/// thousands of updates may be in flight.
#[derive(Debug, Default)]
pub(crate) struct StatusUpdateManager<K> {
    by_key: BTreeMap<K, RetryTimer>,
    /// The keys of `by_key`, ordered by deadline.
    by_deadline: BTreeSet<(Instant, K)>,
}

impl<K: Clone + Ord> StatusUpdateManager<K> {
    /// Sets the retry timer for a key, replacing any existing one.
    pub(crate) fn schedule_retry(&mut self, key: &K, retry: RetryTimer) {
        self.remove(key);
        self.by_key.insert(key.clone(), retry);
        self.by_deadline.insert((retry.deadline, key.clone()));
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if let Some(retry) = self.by_key.remove(key) {
            self.by_deadline.remove(&(retry.deadline, key.clone()));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.by_key.clear();
        self.by_deadline.clear();
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.by_key.contains_key(key)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.by_key.keys()
    }

    /// Returns the earliest retry deadline.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    /// Returns all retries that are due, ordered by key.
    pub(crate) fn due_retries(&self, now: Instant) -> Vec<(K, RetryTimer)> {
        let due = self
            .by_deadline
            .iter()
            .take_while(|(deadline, _)| *deadline <= now);
        let mut keys: Vec<&K> = due.map(|(_, key)| key).collect();
        keys.sort();
        let lookup = |key: &K| Some((key.clone(), *self.by_key.get(key)?));
        keys.into_iter().filter_map(lookup).collect()
    }
}

/// Removes a status's `data` if it exceeds `max_bytes`, and notes that in the status message.
pub fn drop_oversized_data(status: &mut wire::TaskStatus, max_bytes: usize) {
    if let Some(data) = status.data.take_if(|it| it.len() > max_bytes) {
        let original = status.message.take().unwrap_or_default();
        let length = data.len();
        let message =
            format!("{original} [data omitted: {length} bytes, the current limit is {max_bytes}]");
        status.message = Some(message.trim_start().to_owned());
    }
}

impl TrackedTask {
    /// Returns whether the task's latest state is terminal.
    pub fn is_terminal(&self) -> bool {
        let state = wire::TaskState::try_from(self.progress.state);
        state.is_ok_and(tepui_model::task::is_terminal)
    }

    /// Returns whether the task's unacknowledged updates have reached the count or size limit.
    pub(crate) fn is_backlogged(&self) -> bool {
        let bytes = self
            .pending_updates
            .iter()
            .map(bytes::Bytes::len)
            .sum::<usize>();
        self.pending_updates.len() >= MAX_PENDING_UPDATES || bytes > MAX_PENDING_UPDATE_BYTES
    }
}

impl Machine {
    /// Appends a status to the task's stream and sends it if the agent is registered. Statuses
    /// after a terminal one are ignored.
    pub(crate) fn enqueue_status_update(&mut self, key: &TaskKey, mut status: wire::TaskStatus) {
        let Some(task) = self.state.tasks.get(key) else {
            return;
        };
        if task.is_terminal() || task.progress.silent {
            return;
        }
        let state_changed = task.progress.state != status.state;
        if !state_changed && task.is_backlogged() {
            return;
        }
        if task.is_backlogged() || !self.writable {
            drop_oversized_data(&mut status, MAX_DATA_BYTES_UNDER_PRESSURE);
        }
        let new_progress = state_changed.then(|| link::TaskProgress {
            state: status.state,
            ..task.progress.clone()
        });
        let is_oldest = task.pending_updates.is_empty();
        status.task_id = wire::TaskId {
            value: key.1.clone(),
        };
        status.agent_id = Some(wire::AgentId {
            value: self.state.identity.agent_id.clone(),
        });
        // Keep the timestamp and UUID if a custom executor has set them.
        let now = self.wall.as_secs();
        status.timestamp = status.timestamp.or(Some(now));
        // The message may quote arbitrarily long text from a framework or server.
        status.message = status
            .message
            .map(|it| truncate::truncate_str(&it, truncate::MAX_MESSAGE).into_owned());
        status.uuid = status.uuid.or_else(|| Some(self.new_uuid()));
        if let Some(progress) = new_progress {
            self.record(Kind::Progress(progress));
            if tepui_model::task::is_terminal(status.state()) {
                self.note_member_ended(key);
            }
        }
        self.record(Kind::AppendUpdate(link::AppendUpdate {
            framework_id: key.0.clone(),
            task_id: key.1.clone(),
            status_payload: status.encode_to_vec().into(),
        }));
        if is_oldest {
            self.send_oldest_update(key)
        } else {
            self.send_update_ahead(key)
        }
    }

    /// Sends a task's newest update while earlier ones are still unacknowledged. The master buffers
    /// it until its turn. If the master drops it, it is resent once it is the oldest.
    fn send_update_ahead(&mut self, key: &TaskKey) {
        let (Some(link), Some(task)) = (self.registered_link, self.state.tasks.get(key)) else {
            return;
        };
        let mut newest = task.pending_updates.iter().rev();
        let (Some(status), Some(previous)) = (newest.next(), newest.next()) else {
            return;
        };
        let next = link::NextUpdate {
            update: Some(self.update_message(key, task, status)),
            after: status_uuid(previous),
        };
        self.send_to_master(link, agent_message::Kind::NextUpdate(next));
    }

    /// Sends a task's oldest update and starts its retry timer.
    fn send_oldest_update(&mut self, key: &TaskKey) {
        let interval = self.options.timeouts.retry_min;
        let Some(link) = self.registered_link else {
            return;
        };
        let Some(message) = self.oldest_update_message(key) else {
            self.task_update_manager.remove(key);
            return;
        };
        self.send_to_master(link, agent_message::Kind::TaskUpdate(message));
        self.task_update_manager
            .schedule_retry(key, RetryTimer::start(self.now, interval));
    }

    fn oldest_update_message(&self, key: &TaskKey) -> Option<link::TaskUpdate> {
        let task = self.state.tasks.get(key)?;
        if task.progress.silent {
            return None;
        }
        Some(self.update_message(key, task, task.pending_updates.front()?))
    }

    fn update_message(
        &self,
        key: &TaskKey,
        task: &TrackedTask,
        status: &bytes::Bytes,
    ) -> link::TaskUpdate {
        link::TaskUpdate {
            framework_id: key.0.clone(),
            status_payload: status.clone(),
            latest_state: task.progress.state,
        }
    }

    /// Returns whether all of a task's updates have been acknowledged.
    fn is_stream_empty(&self, key: &TaskKey) -> bool {
        let task = self.state.tasks.get(key);
        task.is_some_and(|it| it.pending_updates.is_empty())
    }

    /// Handles an acknowledgement, ignoring it unless it is for the oldest update. `next` is the
    /// UUID of the following update, if the master has already forwarded that to the framework.
    pub(crate) fn handle_update_acknowledgement(
        &mut self,
        key: &TaskKey,
        uuid: &[u8],
        next: &[u8],
    ) {
        let Some(task) = self.state.tasks.get(key) else {
            return;
        };
        let Some(head) = task.pending_updates.front() else {
            return;
        };
        let head = wire::TaskStatus::decode(head.clone()).unwrap_or_default();
        if head.uuid.as_deref() != Some(uuid) {
            return;
        }
        self.record(Kind::PopUpdate(link::PopUpdate {
            framework_id: key.0.clone(),
            task_id: key.1.clone(),
        }));
        let state = wire::TaskState::try_from(head.state);
        if state.is_ok_and(tepui_model::task::is_terminal) {
            self.forget_task(key);
        } else if self.is_stream_empty(key) && self.throttled_tasks.remove(key) {
            // The executor resends the throttled updates when it resubscribes.
            let executor = self.state.tasks.get(key);
            let executor = executor.map(|it| (key.0.clone(), it.launched.executor_id.clone()));
            executor
                .into_iter()
                .for_each(|it| self.force_resubscribe(&it));
            self.send_oldest_update(key);
        } else if self.is_oldest_update_forwarded(key, next) {
            let interval = self.options.timeouts.retry_min;
            self.task_update_manager
                .schedule_retry(key, RetryTimer::start(self.now, interval));
        } else {
            self.send_oldest_update(key);
            self.send_skipped_check_results(key, &head);
        }
    }

    /// Returns whether the task's oldest update is `next`, which the master has already forwarded.
    fn is_oldest_update_forwarded(&self, key: &TaskKey, next: &[u8]) -> bool {
        let head = self
            .state
            .tasks
            .get(key)
            .and_then(|it| it.pending_updates.front());
        self.registered_link.is_some()
            && !next.is_empty()
            && head.is_some_and(|it| status_uuid(it) == next)
    }

    /// Completes a task that needs no further updates, and removes its container if it has one of
    /// its own.
    pub(crate) fn forget_task(&mut self, key: &TaskKey) {
        let Some(task) = self.state.tasks.get(key) else {
            return;
        };
        let container_id = task.launched.container_id.clone();
        let has_own_container = !task.launched.under_executor;
        if !task.is_terminal() {
            self.note_member_ended(key);
        }
        self.task_update_manager.remove(key);
        self.throttled_tasks.remove(key);
        self.record(Kind::ForgetTask(link::ForgetTask {
            framework_id: key.0.clone(),
            task_id: key.1.clone(),
            wall_ended: self.wall.as_secs(),
        }));
        if has_own_container {
            self.push_container_command(ContainerCommand::Remove { container_id });
        }
        self.forget_framework_if_idle(&key.0);
    }

    /// Forgets a framework that has no tasks or executors on this agent. Its info is sent again
    /// with its next task.
    pub(crate) fn forget_framework_if_idle(&mut self, framework_id: &str) {
        let is_known = self.state.framework_payloads.contains_key(framework_id);
        let has_executors = self
            .state
            .custom_executors()
            .any(|(key, _)| key.0 == framework_id);
        if is_known && !has_executors && !self.state.has_tasks_of(framework_id) {
            self.record(Kind::ForgetFramework(link::ForgetFramework {
                framework_id: framework_id.to_owned(),
            }));
        }
    }

    // ------------------------------------------------------------ operations

    pub(crate) fn enqueue_operation_update(&mut self, operation: link::PendingOperation) {
        let uuid = operation.operation_uuid.clone();
        self.record(Kind::Operation(operation));
        self.send_operation_update(&uuid);
    }

    fn send_operation_update(&mut self, uuid: &str) {
        let interval = self.options.timeouts.retry_min;
        let (Some(link), Some(operation)) = (self.registered_link, self.state.operations.get(uuid))
        else {
            return;
        };
        let message = link::OperationUpdate {
            framework_id: operation.framework_id.clone(),
            operation_uuid: uuid.to_owned(),
            status_payload: operation.status_payload.clone(),
            latest_state: wire::OperationState::OperationFinished as i32,
        };
        self.send_to_master(link, agent_message::Kind::OperationUpdate(message));
        self.operation_update_manager
            .schedule_retry(&uuid.to_owned(), RetryTimer::start(self.now, interval));
    }

    pub(crate) fn handle_operation_acknowledgement(&mut self, uuid: &str) {
        let uuid = uuid.to_owned();
        if self.state.operations.contains_key(&uuid) {
            self.operation_update_manager.remove(&uuid);
            self.record(Kind::ForgetOperation(link::ForgetOperation {
                operation_uuid: uuid,
            }));
        }
    }

    // ------------------------------------------------------------ retries

    /// Resends the oldest update of every task, and all operation updates, after a registration.
    pub(crate) fn resend_all_updates(&mut self) {
        let tasks: Vec<TaskKey> = self.state.tasks.keys().cloned().collect();
        for key in tasks {
            self.send_oldest_update(&key);
        }
        let operations: Vec<String> = self.state.operations.keys().cloned().collect();
        for uuid in operations {
            self.send_operation_update(&uuid);
        }
    }

    /// Resends the oldest update of each of a framework's tasks after the framework resubscribes.
    pub(crate) fn resend_framework_updates(&mut self, framework_id: &str) {
        for key in self.state.tasks_of(framework_id) {
            self.send_oldest_update(&key);
        }
    }

    pub(crate) fn retry_deadline(&self) -> Option<Instant> {
        let next = [
            self.task_update_manager.next_deadline(),
            self.operation_update_manager.next_deadline(),
        ];
        next.into_iter().flatten().min()
    }

    pub(crate) fn retry_due_updates(&mut self) {
        let (now, max_interval) = (self.now, self.options.timeouts.retry_max);
        let back_off =
            |retry: RetryTimer| RetryTimer::start(now, (retry.interval * 2).min(max_interval));
        for (key, retry) in self.task_update_manager.due_retries(now) {
            self.send_oldest_update(&key);
            self.task_update_manager
                .schedule_retry(&key, back_off(retry));
        }
        for (uuid, retry) in self.operation_update_manager.due_retries(now) {
            self.send_operation_update(&uuid);
            self.operation_update_manager
                .schedule_retry(&uuid, back_off(retry));
        }
    }
}

/// Returns the UUID of an encoded status, or an empty value if it has none.
fn status_uuid(status: &bytes::Bytes) -> bytes::Bytes {
    let status = wire::TaskStatus::decode(status.clone());
    status.ok().and_then(|it| it.uuid).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rescheduling_replaces_the_previous_timer() {
        let (second, none) = (Duration::from_secs(1), Vec::<&str>::new());
        let mut retries = StatusUpdateManager::default();
        for key in ["b", "a", "c"] {
            retries.schedule_retry(&key, RetryTimer::start(Instant(0), second));
        }
        retries.schedule_retry(&"c", RetryTimer::start(Instant(0), second * 3));
        let due_keys = |retries: &StatusUpdateManager<&'static str>, seconds: u32| -> Vec<&str> {
            let due = retries.due_retries(Instant(0) + second * seconds);
            due.into_iter().map(|(key, _)| key).collect()
        };
        assert_eq!(due_keys(&retries, 0), none);
        assert_eq!(due_keys(&retries, 1), ["a", "b"]);
        assert_eq!(retries.next_deadline(), Some(Instant(0) + second));
        retries.remove(&"a");
        retries.remove(&"b");
        assert_eq!(due_keys(&retries, 2), none);
        assert_eq!(retries.next_deadline(), Some(Instant(0) + second * 3));
        assert!(retries.contains(&"c") && retries.keys().count() == 1);
        retries.clear();
        assert_eq!(retries.next_deadline(), None);
    }
}
