//! Streams of status updates: one per task, reliable and in order.

use crate::{
    state::{Task, TaskKey},
    machine::Machine,
    output::ContainerCommand,
    status_update_retries::Retry,
};
use prost::Message;
use tepui_model::{link, link::agent_message, link::record::Kind, truncate, time::Instant, wire};

/// Updates of a task that wait for acknowledgements, and their bytes. Beyond that only its states are kept for its
/// framework; what its checks have found since then it hears when it has acknowledged the others.
const MAX_WAITING: usize = 100;
const MAX_WAITING_BYTES: usize = 4 << 20;

/// Data of an update that stays when there is little room.
const SMALL_DATA: usize = 4096;

/// Leaves out the data of a status that has more than `most` bytes of it, and says so.
pub fn leave_out_data(status: &mut wire::TaskStatus, most: usize) {
    if let Some(data) = status.data.take_if(|it| it.len() > most) {
        let before = status.message.take().unwrap_or_default();
        let length = data.len();
        let text =
            format!("{before} [data left out: {length} bytes, at most {most} can be kept now]");
        status.message = Some(text.trim_start().to_owned());
    }
}

impl Task {
    /// Whether its newest state is a terminal one.
    pub fn is_terminal(&self) -> bool {
        let state = wire::TaskState::try_from(self.progress.state);
        state.is_ok_and(tepui_model::task::is_terminal)
    }

    /// Whether nobody reads what is said of it.
    pub(crate) fn is_behind(&self) -> bool {
        let bytes = self.updates.iter().map(bytes::Bytes::len).sum::<usize>();
        self.updates.len() >= MAX_WAITING || bytes > MAX_WAITING_BYTES
    }
}

impl Machine {
    /// Appends a status to the task's stream; sends it when it is the only one. Statuses
    /// after a terminal one do not count.
    pub(crate) fn update(&mut self, key: &TaskKey, mut status: wire::TaskStatus) {
        let Some(task) = self.knowledge.tasks.get(key) else {
            return;
        };
        if task.is_terminal() || task.progress.silent {
            return;
        }
        let is_new = task.progress.state != status.state;
        if !is_new && task.is_behind() {
            return;
        }
        if task.is_behind() || !self.writable {
            leave_out_data(&mut status, SMALL_DATA);
        }
        let changed = is_new.then(|| link::TaskProgress {
            state: status.state,
            ..task.progress.clone()
        });
        let first = task.updates.is_empty();
        status.task_id = wire::TaskId {
            value: key.1.clone(),
        };
        status.agent_id = Some(wire::AgentId {
            value: self.knowledge.identity.agent_id.clone(),
        });
        // An executor of a framework says itself when, and under which uuid.
        let now = self.wall.as_secs();
        status.timestamp = status.timestamp.or(Some(now));
        // It may quote what a framework or a server said.
        status.message = status
            .message
            .map(|it| truncate::cut(&it, truncate::MAX_MESSAGE).into_owned());
        status.uuid = status.uuid.or_else(|| Some(self.uuid()));
        if let Some(progress) = changed {
            self.record(Kind::Progress(progress));
        }
        self.record(Kind::AppendUpdate(link::AppendUpdate {
            framework_id: key.0.clone(),
            task_id: key.1.clone(),
            status_payload: status.encode_to_vec().into(),
        }));
        match first {
            true => self.send_head(key),
            false => self.send_early(key),
        }
    }

    /// Sends the newest update of a task while others wait for their acknowledgements: the master keeps it until
    /// its turn has come, or forgets it, and then it is sent again.
    fn send_early(&mut self, key: &TaskKey) {
        let (Some(link), Some(task)) = (self.registered, self.knowledge.tasks.get(key)) else {
            return;
        };
        let mut newest = task.updates.iter().rev();
        let (Some(status), Some(before)) = (newest.next(), newest.next()) else {
            return;
        };
        let next = link::NextUpdate {
            update: Some(self.update_of(key, task, status)),
            after: uuid(before),
        };
        self.send(link, agent_message::Kind::NextUpdate(next));
    }

    /// Sends the oldest update of a task and begins to wait for its acknowledgement.
    fn send_head(&mut self, key: &TaskKey) {
        let interval = self.options.intervals.retry_min;
        let Some(link) = self.registered else { return };
        let Some(message) = self.head(key) else {
            self.retries.remove(key);
            return;
        };
        self.send(link, agent_message::Kind::TaskUpdate(message));
        self.retries.put(key, Retry::begin(self.now, interval));
    }

    fn head(&self, key: &TaskKey) -> Option<link::TaskUpdate> {
        let task = self.knowledge.tasks.get(key)?;
        if task.progress.silent {
            return None;
        }
        Some(self.update_of(key, task, task.updates.front()?))
    }

    fn update_of(&self, key: &TaskKey, task: &Task, status: &bytes::Bytes) -> link::TaskUpdate {
        link::TaskUpdate {
            framework_id: key.0.clone(),
            status_payload: status.clone(),
            latest_state: task.progress.state,
        }
    }

    /// Whether no update of a task waits for its acknowledgement.
    fn has_said_all(&self, key: &TaskKey) -> bool {
        let task = self.knowledge.tasks.get(key);
        task.is_some_and(|it| it.updates.is_empty())
    }

    /// An acknowledgement; one of anything but the head is ignored. `next` is the update of which the framework
    /// is told already.
    pub(crate) fn acknowledged(&mut self, key: &TaskKey, uuid: &[u8], next: &[u8]) {
        let Some(task) = self.knowledge.tasks.get(key) else {
            return;
        };
        let Some(head) = task.updates.front() else {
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
        } else if self.has_said_all(key) && self.unheard.remove(key) {
            // What was left out comes with the executor's next subscription.
            let executor = self.knowledge.tasks.get(key);
            let executor = executor.map(|it| (key.0.clone(), it.launched.executor_id.clone()));
            executor.into_iter().for_each(|it| self.call_back(&it));
            self.send_head(key);
        } else if self.is_told(key, next) {
            let interval = self.options.intervals.retry_min;
            self.retries.put(key, Retry::begin(self.now, interval));
        } else {
            self.send_head(key);
            self.catch_up(key, &head);
        }
    }

    /// Whether the oldest update of a task is the one with this uuid.
    fn is_told(&self, key: &TaskKey, next: &[u8]) -> bool {
        let head = self
            .knowledge
            .tasks
            .get(key)
            .and_then(|it| it.updates.front());
        self.registered.is_some() && !next.is_empty() && head.is_some_and(|it| uuid(it) == next)
    }

    /// The task is over for everybody: its container's remains can go.
    pub(crate) fn forget_task(&mut self, key: &TaskKey) {
        let Some(task) = self.knowledge.tasks.get(key) else {
            return;
        };
        let container_id = task.launched.container_id.clone();
        let is_its_own = !task.launched.under_executor;
        self.retries.remove(key);
        self.unheard.remove(key);
        self.record(Kind::ForgetTask(link::ForgetTask {
            framework_id: key.0.clone(),
            task_id: key.1.clone(),
            wall_ended: self.wall.as_secs(),
        }));
        if is_its_own {
            self.container(ContainerCommand::Remove { container_id });
        }
        self.forget_framework_if_idle(&key.0);
    }

    /// Who has neither tasks nor executors here is told of again with the next task.
    pub(crate) fn forget_framework_if_idle(&mut self, framework_id: &str) {
        let known = self.knowledge.framework_payloads.contains_key(framework_id);
        let has_executors = self
            .knowledge
            .customs()
            .any(|(key, _)| key.0 == framework_id);
        if known && !has_executors && !self.knowledge.has_tasks_of(framework_id) {
            self.record(Kind::ForgetFramework(link::ForgetFramework {
                framework_id: framework_id.to_owned(),
            }));
        }
    }

    // ------------------------------------------------------------ operations

    pub(crate) fn operation_done(&mut self, operation: link::PendingOperation) {
        let uuid = operation.operation_uuid.clone();
        self.record(Kind::Operation(operation));
        self.send_operation(&uuid);
    }

    fn send_operation(&mut self, uuid: &str) {
        let interval = self.options.intervals.retry_min;
        let (Some(link), Some(operation)) = (self.registered, self.knowledge.operations.get(uuid))
        else {
            return;
        };
        let message = link::OperationUpdate {
            framework_id: operation.framework_id.clone(),
            operation_uuid: uuid.to_owned(),
            status_payload: operation.status_payload.clone(),
            latest_state: wire::OperationState::OperationFinished as i32,
        };
        self.send(link, agent_message::Kind::OperationUpdate(message));
        self.operation_retries
            .put(&uuid.to_owned(), Retry::begin(self.now, interval));
    }

    pub(crate) fn operation_acknowledged(&mut self, uuid: &str) {
        let uuid = uuid.to_owned();
        if self.knowledge.operations.contains_key(&uuid) {
            self.operation_retries.remove(&uuid);
            self.record(Kind::ForgetOperation(link::ForgetOperation {
                operation_uuid: uuid,
            }));
        }
    }

    // ------------------------------------------------------------ retries

    /// The agent is registered (again): every head goes out at once.
    pub(crate) fn resend_everything(&mut self) {
        let tasks: Vec<TaskKey> = self.knowledge.tasks.keys().cloned().collect();
        for key in tasks {
            self.send_head(&key);
        }
        let operations: Vec<String> = self.knowledge.operations.keys().cloned().collect();
        for uuid in operations {
            self.send_operation(&uuid);
        }
    }

    /// One framework is there (again): the heads of its tasks go out at once.
    pub(crate) fn resend_framework(&mut self, framework_id: &str) {
        for key in self.knowledge.tasks_of(framework_id) {
            self.send_head(&key);
        }
    }

    pub(crate) fn retry_deadline(&self) -> Option<Instant> {
        let next = [self.retries.next(), self.operation_retries.next()];
        next.into_iter().flatten().min()
    }

    pub(crate) fn retry_if_due(&mut self) {
        let (now, longest) = (self.now, self.options.intervals.retry_max);
        let later = |retry: Retry| Retry::begin(now, (retry.interval * 2).min(longest));
        for (key, retry) in self.retries.due(now) {
            self.send_head(&key);
            self.retries.put(&key, later(retry));
        }
        for (uuid, retry) in self.operation_retries.due(now) {
            self.send_operation(&uuid);
            self.operation_retries.put(&uuid, later(retry));
        }
    }
}

/// The uuid of an update; empty when it has none.
fn uuid(status: &bytes::Bytes) -> bytes::Bytes {
    let status = wire::TaskStatus::decode(status.clone());
    status.ok().and_then(|it| it.uuid).unwrap_or_default()
}
