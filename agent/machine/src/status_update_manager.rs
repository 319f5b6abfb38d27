//! Streams of status updates: one per task, reliable and in order.

use crate::{
    machine::Machine,
    output::ContainerCommand,
    state::{TaskKey, TrackedTask},
    status_update_retries::RetryTimer,
};
use prost::Message;
use tepui_model::{link, link::agent_message, link::record::Kind, time::Instant, truncate, wire};

/// Updates of a task that wait for acknowledgements, and their bytes. Beyond that only its states are kept for its
/// framework; what its checks have found since then it hears when it has acknowledged the others.
const MAX_PENDING_UPDATES: usize = 100;
const MAX_PENDING_UPDATE_BYTES: usize = 4 << 20;

/// Data of an update that stays when there is little room.
const MAX_DATA_BYTES_UNDER_PRESSURE: usize = 4096;

/// Leaves out the data of a status that has more than `most` bytes of it, and says so.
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
    /// Whether its newest state is a terminal one.
    pub fn is_terminal(&self) -> bool {
        let state = wire::TaskState::try_from(self.progress.state);
        state.is_ok_and(tepui_model::task::is_terminal)
    }

    /// Whether nobody reads what is said of it.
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
    /// Appends a status to the task's stream; sends it when it is the only one. Statuses
    /// after a terminal one do not count.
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
        // An executor of a framework says itself when, and under which uuid.
        let now = self.wall.as_secs();
        status.timestamp = status.timestamp.or(Some(now));
        // It may quote what a framework or a server said.
        status.message = status
            .message
            .map(|it| truncate::truncate_str(&it, truncate::MAX_MESSAGE).into_owned());
        status.uuid = status.uuid.or_else(|| Some(self.new_uuid()));
        if let Some(progress) = new_progress {
            self.record(Kind::Progress(progress));
        }
        self.record(Kind::AppendUpdate(link::AppendUpdate {
            framework_id: key.0.clone(),
            task_id: key.1.clone(),
            status_payload: status.encode_to_vec().into(),
        }));
        match is_oldest {
            true => self.send_oldest_update(key),
            false => self.send_update_ahead(key),
        }
    }

    /// Sends the newest update of a task while others wait for their acknowledgements: the master keeps it until
    /// its turn has come, or forgets it, and then it is sent again.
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

    /// Sends the oldest update of a task and begins to wait for its acknowledgement.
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

    /// Whether no update of a task waits for its acknowledgement.
    fn is_stream_empty(&self, key: &TaskKey) -> bool {
        let task = self.state.tasks.get(key);
        task.is_some_and(|it| it.pending_updates.is_empty())
    }

    /// An acknowledgement; one of anything but the head is ignored. `next` is the update of which the framework
    /// is told already.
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
            // What was left out comes with the executor's next subscription.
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

    /// Whether the oldest update of a task is the one with this uuid.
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

    /// The task is over for everybody: its container's remains can go.
    pub(crate) fn forget_task(&mut self, key: &TaskKey) {
        let Some(task) = self.state.tasks.get(key) else {
            return;
        };
        let container_id = task.launched.container_id.clone();
        let is_command_task = !task.launched.under_executor;
        self.task_update_manager.remove(key);
        self.throttled_tasks.remove(key);
        self.record(Kind::ForgetTask(link::ForgetTask {
            framework_id: key.0.clone(),
            task_id: key.1.clone(),
            wall_ended: self.wall.as_secs(),
        }));
        if is_command_task {
            self.push_container_command(ContainerCommand::Remove { container_id });
        }
        self.forget_framework_if_idle(&key.0);
    }

    /// Who has neither tasks nor executors here is told of again with the next task.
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

    /// The agent is registered (again): every head goes out at once.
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

    /// One framework is there (again): the heads of its tasks go out at once.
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

/// The uuid of an update; empty when it has none.
fn status_uuid(status: &bytes::Bytes) -> bytes::Bytes {
    let status = wire::TaskStatus::decode(status.clone());
    status.ok().and_then(|it| it.uuid).unwrap_or_default()
}
