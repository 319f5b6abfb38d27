//! The row of a task: `tepui.log.v1.Task`, most of which stays encoded.
//!
//! A cluster has more of these than of all other rows. What every update looks at has fields of its own, ids
//! are those of the tables' keys, and the rest is two pieces of the message's bytes: what the launch said,
//! which copies share, and the history. Decoded, the same takes a dozen pieces and three times the memory.
//!
//! The bytes of a row are those that prost makes of the message, so that replicas of releases which keep it
//! decoded have the same hash.

use std::{fmt, sync::Arc};

use prost::Message;
use tepui_model::{
    id::{AgentId, FrameworkId, TaskId},
    log,
    records::Malformed,
    resources::Resources,
    wire,
};

use crate::{
    dirty_tracking::AnyRecord,
    encoded::{FieldSink, delimited_len, encode_field_header, parse_fields, repeated_values},
};

/// Numbers of the fields of `tepui.log.v1.Task`.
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

/// A task; see the module's documentation. Fields and methods mean what those of `tepui.log.v1.Task` do.
#[derive(Clone, PartialEq)]
pub struct TaskRecord {
    /// Whose it is.
    pub framework_id: FrameworkId,
    /// What its framework calls it.
    pub task_id: TaskId,
    /// Where it runs.
    pub agent_id: AgentId,
    /// Number of `mesos.v1.TaskState`: the newest state known.
    pub state: i32,
    /// The state that was sent to the framework last, while that is not acknowledged.
    pub forwarded_state: Option<i32>,
    /// Its uuid for as long; empty otherwise.
    pub forwarded_uuid: Box<[u8]>,
    /// It is in its framework's ring of unreachable tasks.
    pub unreachable: bool,
    /// Somebody has asked for its end.
    pub kill_intended: bool,
    /// It is in its framework's ring of completed tasks.
    pub completed: bool,
    /// Seconds since the epoch.
    pub wall_launched: f64,
    /// Its place in one of the two rings, rising; 0 in none.
    pub ring_sequence: u64,
    // The fields from `executor_id` to `role`, then `name`.
    launch_fields: Arc<[u8]>,
    // Where the name begins there. Messages have less than 2 GiB.
    name_offset: u32,
    // The field `statuses`.
    history: Box<[u8]>,
}

/// Where the ids of a task come from that is read: tables have most of them already.
pub(crate) trait IdInterner {
    fn framework(&self, id: &str) -> FrameworkId;
    fn agent(&self, id: &str) -> AgentId;
}

/// For a row that stands in no table.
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
    /// Reads the bytes of a `tepui.log.v1.Task`. Resources are taken as they are.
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

    /// The whole message.
    pub fn decode(&self) -> log::Task {
        log::Task::decode(&self.encode_record()[..]).unwrap_or_default()
    }

    /// Empty for a command task.
    pub fn executor_id(&self) -> &str {
        string_field(self.launch_fields_without_name(), EXECUTOR_ID)
    }

    /// Of the container that it runs in.
    pub fn container_id(&self) -> &str {
        string_field(self.launch_fields_without_name(), CONTAINER_ID)
    }

    /// The role that its resources are allocated to.
    pub fn role(&self) -> &str {
        string_field(self.launch_fields_without_name(), ROLE)
    }

    /// Its name, for people.
    pub fn name(&self) -> &str {
        string_field(&self.launch_fields[self.name_offset as usize..], NAME)
    }

    /// `mesos.v1.TaskInfo` exactly as it was sent.
    pub fn info_payload(&self) -> &[u8] {
        repeated_values(self.launch_fields_without_name(), INFO)
            .next()
            .unwrap_or_default()
    }

    /// What it was given, decoded anew.
    pub fn resources(&self) -> Vec<wire::Resource> {
        let encoded = repeated_values(self.launch_fields_without_name(), RESOURCES);
        let decoded = encoded.map(wire::Resource::decode);
        decoded.filter_map(Result::ok).collect()
    }

    /// The same to reckon with. They were checked before they went into the log.
    pub fn allocated_resources(&self) -> Resources {
        Resources::from_wire(&self.resources()).unwrap_or_default()
    }

    /// Bytes that are equal only where [`Task::resources`] are: a key for who keeps what he has read of them.
    pub fn resources_cache_key(&self) -> &[u8] {
        let launch_fields = self.launch_fields_without_name();
        let before = parse_fields(launch_fields)
            .flatten()
            .take_while(|it| it.number < RESOURCES);
        &launch_fields[before.map(|it| it.encoded.len()).sum()..]
    }

    /// Its history, oldest first; of equal states that follow each other the newest alone.
    pub fn statuses(&self) -> impl Iterator<Item = TaskStatusView<'_>> {
        repeated_values(&self.history, STATUSES).filter_map(|it| TaskStatusView::parse(it).ok())
    }

    /// Those of them that its agent has sent; what masters say has no uuid.
    pub fn agent_statuses(&self) -> impl Iterator<Item = TaskStatusView<'_>> {
        self.statuses().filter(|it| !it.uuid.is_empty())
    }

    /// The newest of its statuses.
    pub fn last_status(&self) -> Option<TaskStatusView<'_>> {
        TaskStatusView::parse(repeated_values(&self.history, STATUSES).last()?).ok()
    }

    /// Adds a status. The history keeps the newest of a run of equal states, as Mesos does.
    pub(crate) fn push_status(&mut self, status: &TaskStatusView<'_>) {
        let last = parse_fields(&self.history).flatten().last();
        let replaced = last.filter(|it| {
            let last = it.bytes().and_then(TaskStatusView::parse);
            last.is_ok_and(|it| it.state == status.state)
        });
        let retained_len = self.history.len() - replaced.map_or(0, |it| it.encoded.len());
        // In its place where there is room: a state that is told again and again does not move all before it.
        let mut history = std::mem::take(&mut self.history).into_vec();
        history.truncate(retained_len);
        history.reserve_exact(delimited_len(STATUSES, status.bytes.len()));
        encode_field_header(STATUSES, status.bytes.len(), &mut history);
        history.extend_from_slice(status.bytes);
        self.history = history.into();
    }

    /// Bytes of the encoded message.
    pub(crate) fn encoded_len(&self) -> usize {
        let mut length = 0;
        self.encode_to(&mut length);
        length
    }

    fn launch_fields_without_name(&self) -> &[u8] {
        &self.launch_fields[..self.name_offset as usize]
    }

    /// Every field in the order of the numbers, and none that has its default: as prost does it.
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

/// A status of a task's history: what is asked of many, read from the bytes of a `tepui.log.v1.TaskStatus`.
#[derive(Clone, Copy, Debug, Default)]
pub struct TaskStatusView<'a> {
    /// Number of `mesos.v1.TaskState`.
    pub state: i32,
    /// Empty in those that masters make.
    pub uuid: &'a [u8],
    /// Number of `mesos.v1.TaskStatus.Reason`.
    pub reason: Option<i32>,
    /// What the health check says, if there is one.
    pub healthy: Option<bool>,
    /// Seconds since the epoch.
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

    /// What it says for people.
    pub fn message(&self) -> &'a str {
        str::from_utf8(self.message).unwrap_or_default()
    }

    /// The whole message.
    pub fn decode(&self) -> log::TaskStatus {
        log::TaskStatus::decode(self.bytes).unwrap_or_default()
    }
}

fn string_field(bytes: &[u8], number: u32) -> &str {
    let value = repeated_values(bytes, number).next().unwrap_or_default();
    str::from_utf8(value).unwrap_or_default()
}
