//! The task record: a `tepui.log.v1.Task`, most of which stays encoded.
//!
//! Tasks outnumber all other records combined. Only the fields that every status update needs are
//! decoded, and the framework and agent ids are shared with the tables' keys. The rest is kept in
//! two encoded buffers: the immutable launch fields, which clones share, and the status history.
//! Fully decoded, a task takes a dozen allocations and three times the memory.
//!
//! A record encodes to exactly the bytes that prost produces, so its hash matches on replicas of
//! releases that keep tasks decoded.

use std::{fmt, sync::Arc};

use prost::Message;
use tepui_model::{
    id::{AgentId, FrameworkId, TaskId},
    records::Malformed,
    resources::Resources,
    wire,
};
use tepui_protocol::log;

use crate::{
    dirty_tracking::AnyRecord,
    encoded::{FieldSink, delimited_len, encode_field_header, parse_fields, repeated_values},
};

/// Field numbers of `tepui.log.v1.Task`.
const FRAMEWORK_ID: u32 = 1;
const TASK_ID: u32 = 2;
const AGENT_ID: u32 = 3;
const EXECUTOR_ID: u32 = 4;
const CONTAINER_ID: u32 = 5;
const INFO: u32 = 6;
const RESOURCES: u32 = 7;
const ROLE: u32 = 8;
const STATE: u32 = 9;
const STATUSES: u32 = 10;
const FORWARDED_STATE: u32 = 11;
const FORWARDED_UUID: u32 = 12;
const UNREACHABLE: u32 = 13;
const KILL_INTENDED: u32 = 14;
const WALL_LAUNCHED: u32 = 15;
const COMPLETED: u32 = 16;
const NAME: u32 = 17;
const RING_SEQUENCE: u32 = 18;

/// The replicated record of a task. Its fields and methods mirror those of `tepui.log.v1.Task`.
#[derive(Clone, PartialEq)]
pub struct TaskRecord {
    /// The framework that owns the task.
    pub framework_id: FrameworkId,
    /// The id assigned by the framework.
    pub task_id: TaskId,
    /// The agent that runs the task.
    pub agent_id: AgentId,
    /// The latest known state, as the numeric value of a `mesos.v1.TaskState`.
    pub state: i32,
    /// The state of the last status update forwarded to the framework, until it is acknowledged.
    pub forwarded_state: Option<i32>,
    /// The uuid of that unacknowledged status update; empty if there is none.
    pub forwarded_uuid: Box<[u8]>,
    /// Whether the task is in its framework's ring of unreachable tasks.
    pub unreachable: bool,
    /// Whether a kill was requested.
    pub kill_intended: bool,
    /// Whether the task is in its framework's ring of completed tasks.
    pub completed: bool,
    /// The launch time, in seconds since the Unix epoch.
    pub wall_launched: f64,
    /// The task's increasing sequence number in the completed or unreachable ring; 0 if it is in
    /// neither.
    pub ring_sequence: u64,
    // The encoded fields from `executor_id` to `role`, followed by `name`.
    launch_fields: Arc<[u8]>,
    // Offset of `name` in `launch_fields`. It fits, because messages are smaller than 2 GiB.
    name_offset: u32,
    // The encoded `statuses` field.
    history: Box<[u8]>,
}

/// Supplies the framework and agent ids of a parsed task. The tables already hold most of them.
pub(crate) trait IdInterner {
    fn framework(&self, id: &str) -> FrameworkId;
    fn agent(&self, id: &str) -> AgentId;
}

/// Allocates new ids, for a record that is not in a table.
struct NoInterning;

impl IdInterner for NoInterning {
    fn framework(&self, id: &str) -> FrameworkId {
        id.into()
    }

    fn agent(&self, id: &str) -> AgentId {
        id.into()
    }
}

impl From<&log::Task> for TaskRecord {
    fn from(task: &log::Task) -> TaskRecord {
        TaskRecord::parse(&task.encode_to_vec(), &NoInterning)
            .expect("a freshly encoded task parses")
    }
}

impl TaskRecord {
    /// Parses an encoded `tepui.log.v1.Task`. Resources are copied without validation.
    pub(crate) fn parse(bytes: &[u8], interner: &impl IdInterner) -> Result<TaskRecord, Malformed> {
        let (mut framework_id, mut task_id, mut agent_id) = ("", "", "");
        let (mut state, mut forwarded_state, mut forwarded_uuid) = (0, None, &[][..]);
        let (mut unreachable, mut kill_intended, mut completed) = (false, false, false);
        let (mut wall_launched, mut ring_sequence) = (0.0, 0);
        let (mut launch_fields, mut name) = (Vec::with_capacity(bytes.len()), &[][..]);
        let mut history = Vec::new();
        for field in parse_fields(bytes) {
            let field = field?;
            match field.number {
                FRAMEWORK_ID => framework_id = field.string()?,
                TASK_ID => task_id = field.string()?,
                AGENT_ID => agent_id = field.string()?,
                EXECUTOR_ID..=ROLE => {
                    field.bytes()?;
                    launch_fields.extend_from_slice(field.encoded);
                }
                STATE => state = field.int32()?,
                STATUSES => {
                    TaskStatusView::parse(field.bytes()?)?;
                    history.extend_from_slice(field.encoded);
                }
                FORWARDED_STATE => forwarded_state = Some(field.int32()?),
                FORWARDED_UUID => forwarded_uuid = field.bytes()?,
                UNREACHABLE => unreachable = field.boolean()?,
                KILL_INTENDED => kill_intended = field.boolean()?,
                WALL_LAUNCHED => wall_launched = field.double()?,
                COMPLETED => completed = field.boolean()?,
                NAME => name = field.string().map(|_| field.encoded)?,
                RING_SEQUENCE => ring_sequence = field.uint64()?,
                _ => {}
            }
        }
        let name_offset = launch_fields.len() as u32;
        launch_fields.extend_from_slice(name);
        Ok(TaskRecord {
            framework_id: interner.framework(framework_id),
            task_id: task_id.into(),
            agent_id: interner.agent(agent_id),
            state,
            forwarded_state,
            forwarded_uuid: forwarded_uuid.into(),
            unreachable,
            kill_intended,
            completed,
            wall_launched,
            ring_sequence,
            launch_fields: launch_fields.into(),
            name_offset,
            history: history.into(),
        })
    }

    /// Decodes the full protobuf message.
    pub fn decode(&self) -> log::Task {
        log::Task::decode(&self.encode_record()[..]).unwrap_or_default()
    }

    /// Returns the executor id, which is empty for a command task.
    pub fn executor_id(&self) -> &str {
        string_field(self.launch_fields_without_name(), EXECUTOR_ID)
    }

    /// Returns the id of the container that the task runs in.
    pub fn container_id(&self) -> &str {
        string_field(self.launch_fields_without_name(), CONTAINER_ID)
    }

    /// Returns the role that the task's resources are allocated to.
    pub fn role(&self) -> &str {
        string_field(self.launch_fields_without_name(), ROLE)
    }

    /// Returns the human-readable task name.
    pub fn name(&self) -> &str {
        string_field(&self.launch_fields[self.name_offset as usize..], NAME)
    }

    /// Returns the encoded `mesos.v1.TaskInfo`, exactly as the framework sent it.
    pub fn info_payload(&self) -> &[u8] {
        repeated_values(self.launch_fields_without_name(), INFO)
            .next()
            .unwrap_or_default()
    }

    /// Returns the task's resources. Decodes them on every call.
    pub fn resources(&self) -> Vec<wire::Resource> {
        let encoded = repeated_values(self.launch_fields_without_name(), RESOURCES);
        let decoded = encoded.map(wire::Resource::decode);
        decoded.filter_map(Result::ok).collect()
    }

    /// Returns the task's resources in the form used for arithmetic. They were validated before
    /// they entered the log.
    pub fn allocated_resources(&self) -> Resources {
        Resources::from_wire(&self.resources()).unwrap_or_default()
    }

    /// Returns a cache key for the decoded resources: equal keys imply equal
    /// [`TaskRecord::resources`].
    pub fn resources_cache_key(&self) -> &[u8] {
        let launch_fields = self.launch_fields_without_name();
        let before = parse_fields(launch_fields)
            .flatten()
            .take_while(|it| it.number < RESOURCES);
        &launch_fields[before.map(|it| it.encoded.len()).sum()..]
    }

    /// Returns the status history, oldest first. Of consecutive statuses with the same state, only
    /// the newest is kept.
    pub fn statuses(&self) -> impl Iterator<Item = TaskStatusView<'_>> {
        repeated_values(&self.history, STATUSES).filter_map(|it| TaskStatusView::parse(it).ok())
    }

    /// Returns the statuses that the agent sent. Those generated by the master have no uuid and are
    /// skipped.
    pub fn agent_statuses(&self) -> impl Iterator<Item = TaskStatusView<'_>> {
        self.statuses().filter(|it| !it.uuid.is_empty())
    }

    /// Returns the newest status.
    pub fn last_status(&self) -> Option<TaskStatusView<'_>> {
        TaskStatusView::parse(repeated_values(&self.history, STATUSES).last()?).ok()
    }

    /// Appends a status. As in Mesos, it replaces the last status if that has the same state.
    pub(crate) fn push_status(&mut self, status: &TaskStatusView<'_>) {
        let last = parse_fields(&self.history).flatten().last();
        let replaced = last.filter(|it| {
            let last = it.bytes().and_then(TaskStatusView::parse);
            last.is_ok_and(|it| it.state == status.state)
        });
        let retained_len = self.history.len() - replaced.map_or(0, |it| it.encoded.len());
        // Reuse the allocation where possible, so that a repeated state does not copy the whole
        // history.
        let mut history = std::mem::take(&mut self.history).into_vec();
        history.truncate(retained_len);
        history.reserve_exact(delimited_len(STATUSES, status.bytes.len()));
        encode_field_header(STATUSES, status.bytes.len(), &mut history);
        history.extend_from_slice(status.bytes);
        self.history = history.into();
    }

    /// Returns the size of the encoded message.
    pub(crate) fn encoded_len(&self) -> usize {
        let mut length = 0;
        self.encode_to(&mut length);
        length
    }

    fn launch_fields_without_name(&self) -> &[u8] {
        &self.launch_fields[..self.name_offset as usize]
    }

    /// Encodes exactly as prost does: fields in numeric order, with default values omitted.
    fn encode_to(&self, sink: &mut impl FieldSink) {
        let (launch_fields, name) = self.launch_fields.split_at(self.name_offset as usize);
        sink.put_bytes(FRAMEWORK_ID, self.framework_id.as_str().as_bytes());
        sink.put_bytes(TASK_ID, self.task_id.as_str().as_bytes());
        sink.put_bytes(AGENT_ID, self.agent_id.as_str().as_bytes());
        sink.put_encoded(launch_fields);
        sink.put_nonzero(STATE, self.state as u64);
        sink.put_encoded(&self.history);
        if let Some(state) = self.forwarded_state {
            sink.put_varint(FORWARDED_STATE, state as u64);
        }
        sink.put_bytes(FORWARDED_UUID, &self.forwarded_uuid);
        sink.put_nonzero(UNREACHABLE, self.unreachable.into());
        sink.put_nonzero(KILL_INTENDED, self.kill_intended.into());
        if self.wall_launched != 0.0 {
            sink.put_double(WALL_LAUNCHED, self.wall_launched);
        }
        sink.put_nonzero(COMPLETED, self.completed.into());
        sink.put_encoded(name);
        sink.put_nonzero(RING_SEQUENCE, self.ring_sequence);
    }
}

impl AnyRecord for TaskRecord {
    fn encode_record(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        self.encode_to(&mut bytes);
        bytes
    }
}

impl fmt::Debug for TaskRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.decode().fmt(f)
    }
}

/// A borrowed view of an encoded `tepui.log.v1.TaskStatus`, with only the frequently read fields
/// parsed.
#[derive(Clone, Copy, Debug, Default)]
pub struct TaskStatusView<'a> {
    /// The numeric value of a `mesos.v1.TaskState`.
    pub state: i32,
    /// The uuid of the status update; empty if the master generated it.
    pub uuid: &'a [u8],
    /// The numeric value of a `mesos.v1.TaskStatus.Reason`.
    pub reason: Option<i32>,
    /// The health check result, if there is one.
    pub healthy: Option<bool>,
    /// Seconds since the Unix epoch.
    pub timestamp: f64,
    message: &'a [u8],
    bytes: &'a [u8],
}

impl<'a> TaskStatusView<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Result<TaskStatusView<'a>, Malformed> {
        let mut status = TaskStatusView {
            bytes,
            ..TaskStatusView::default()
        };
        for field in parse_fields(bytes) {
            let field = field?;
            match field.number {
                1 => status.state = field.int32()?,
                2 => status.uuid = field.bytes()?,
                3 => status.reason = Some(field.int32()?),
                5 => status.healthy = Some(field.boolean()?),
                6 => status.timestamp = field.double()?,
                7 => status.message = field.bytes()?,
                _ => {}
            }
        }
        Ok(status)
    }

    /// Returns the human-readable message.
    pub fn message(&self) -> &'a str {
        str::from_utf8(self.message).unwrap_or_default()
    }

    /// Decodes the full protobuf message.
    pub fn decode(&self) -> log::TaskStatus {
        log::TaskStatus::decode(self.bytes).unwrap_or_default()
    }
}

fn string_field(bytes: &[u8], number: u32) -> &str {
    let value = repeated_values(bytes, number).next().unwrap_or_default();
    str::from_utf8(value).unwrap_or_default()
}
