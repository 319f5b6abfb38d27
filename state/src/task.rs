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
    encoded::{Sink, begin, delimited_len, fields, repeated},
    dirty_tracking::AnyRow,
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
pub struct Task {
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
    launch: Arc<[u8]>,
    // Where the name begins there. Messages have less than 2 GiB.
    name_at: u32,
    // The field `statuses`.
    history: Box<[u8]>,
}

/// Where the ids of a task come from that is read: tables have most of them already.
pub(crate) trait Ids {
    fn framework(&self, id: &str) -> FrameworkId;
    fn agent(&self, id: &str) -> AgentId;
}

/// For a row that stands in no table.
struct OwnIds;

impl Ids for OwnIds {
    fn framework(&self, id: &str) -> FrameworkId {
        id.into()
    }

    fn agent(&self, id: &str) -> AgentId {
        id.into()
    }
}

impl From<&log::Task> for Task {
    fn from(task: &log::Task) -> Task {
        Task::read(&task.encode_to_vec(), &OwnIds).expect("what was just encoded can be read")
    }
}

impl Task {
    /// Reads the bytes of a `tepui.log.v1.Task`. Resources are taken as they are.
    pub(crate) fn read(bytes: &[u8], ids: &impl Ids) -> Result<Task, Malformed> {
        let (mut framework_id, mut task_id, mut agent_id) = ("", "", "");
        let (mut state, mut forwarded_state, mut forwarded_uuid) = (0, None, &[][..]);
        let (mut unreachable, mut kill_intended, mut completed) = (false, false, false);
        let (mut wall_launched, mut ring_sequence) = (0.0, 0);
        let (mut launch, mut name) = (Vec::with_capacity(bytes.len()), &[][..]);
        let mut history = Vec::new();
        for field in fields(bytes) {
            let field = field?;
            match field.number {
                FRAMEWORK_ID => framework_id = field.text()?,
                TASK_ID => task_id = field.text()?,
                AGENT_ID => agent_id = field.text()?,
                EXECUTOR_ID..=ROLE => {
                    field.bytes()?;
                    launch.extend_from_slice(field.whole);
                }
                STATE => state = field.signed()?,
                STATUSES => {
                    Status::read(field.bytes()?)?;
                    history.extend_from_slice(field.whole);
                }
                FORWARDED_STATE => forwarded_state = Some(field.signed()?),
                FORWARDED_UUID => forwarded_uuid = field.bytes()?,
                UNREACHABLE => unreachable = field.flag()?,
                KILL_INTENDED => kill_intended = field.flag()?,
                WALL_LAUNCHED => wall_launched = field.double()?,
                COMPLETED => completed = field.flag()?,
                NAME => name = field.text().map(|_| field.whole)?,
                RING_SEQUENCE => ring_sequence = field.unsigned()?,
                _ => {}
            }
        }
        let name_at = launch.len() as u32;
        launch.extend_from_slice(name);
        Ok(Task {
            framework_id: ids.framework(framework_id),
            task_id: task_id.into(),
            agent_id: ids.agent(agent_id),
            state,
            forwarded_state,
            forwarded_uuid: forwarded_uuid.into(),
            unreachable,
            kill_intended,
            completed,
            wall_launched,
            ring_sequence,
            launch: launch.into(),
            name_at,
            history: history.into(),
        })
    }

    /// The whole message.
    pub fn decode(&self) -> log::Task {
        log::Task::decode(&self.encode_row()[..]).unwrap_or_default()
    }

    /// Empty for a command task.
    pub fn executor_id(&self) -> &str {
        text(self.said(), EXECUTOR_ID)
    }

    /// Of the container that it runs in.
    pub fn container_id(&self) -> &str {
        text(self.said(), CONTAINER_ID)
    }

    /// The role that its resources are allocated to.
    pub fn role(&self) -> &str {
        text(self.said(), ROLE)
    }

    /// Its name, for people.
    pub fn name(&self) -> &str {
        text(&self.launch[self.name_at as usize..], NAME)
    }

    /// `mesos.v1.TaskInfo` exactly as it was sent.
    pub fn info_payload(&self) -> &[u8] {
        repeated(self.said(), INFO).next().unwrap_or_default()
    }

    /// What it was given, decoded anew.
    pub fn resources(&self) -> Vec<wire::Resource> {
        let encoded = repeated(self.said(), RESOURCES);
        let decoded = encoded.map(wire::Resource::decode);
        decoded.filter_map(Result::ok).collect()
    }

    /// The same to reckon with. They were checked before they went into the log.
    pub fn given(&self) -> Resources {
        Resources::from_wire(&self.resources()).unwrap_or_default()
    }

    /// Bytes that are equal only where [`Task::resources`] are: a key for who keeps what he has read of them.
    pub fn resources_key(&self) -> &[u8] {
        let said = self.said();
        let before = fields(said)
            .flatten()
            .take_while(|it| it.number < RESOURCES);
        &said[before.map(|it| it.whole.len()).sum()..]
    }

    /// Its history, oldest first; of equal states that follow each other the newest alone.
    pub fn statuses(&self) -> impl Iterator<Item = Status<'_>> {
        repeated(&self.history, STATUSES).filter_map(|it| Status::read(it).ok())
    }

    /// Those of them that its agent has sent; what masters say has no uuid.
    pub fn statuses_of_agent(&self) -> impl Iterator<Item = Status<'_>> {
        self.statuses().filter(|it| !it.uuid.is_empty())
    }

    /// The newest of its statuses.
    pub fn last_status(&self) -> Option<Status<'_>> {
        Status::read(repeated(&self.history, STATUSES).last()?).ok()
    }

    /// Adds a status. The history keeps the newest of a run of equal states, as Mesos does.
    pub(crate) fn push_status(&mut self, status: &Status<'_>) {
        let last = fields(&self.history).flatten().last();
        let replaced = last.filter(|it| {
            let last = it.bytes().and_then(Status::read);
            last.is_ok_and(|it| it.state == status.state)
        });
        let kept = self.history.len() - replaced.map_or(0, |it| it.whole.len());
        // In its place where there is room: a state that is told again and again does not move all before it.
        let mut history = std::mem::take(&mut self.history).into_vec();
        history.truncate(kept);
        history.reserve_exact(delimited_len(STATUSES, status.bytes.len()));
        begin(STATUSES, status.bytes.len(), &mut history);
        history.extend_from_slice(status.bytes);
        self.history = history.into();
    }

    /// Bytes of the encoded message.
    pub(crate) fn encoded_len(&self) -> usize {
        let mut length = 0;
        self.write(&mut length);
        length
    }

    fn said(&self) -> &[u8] {
        &self.launch[..self.name_at as usize]
    }

    /// Every field in the order of the numbers, and none that has its default: as prost does it.
    fn write(&self, to: &mut impl Sink) {
        let (said, name) = self.launch.split_at(self.name_at as usize);
        to.bytes(FRAMEWORK_ID, self.framework_id.as_str().as_bytes());
        to.bytes(TASK_ID, self.task_id.as_str().as_bytes());
        to.bytes(AGENT_ID, self.agent_id.as_str().as_bytes());
        to.fields(said);
        to.number(STATE, self.state as u64);
        to.fields(&self.history);
        if let Some(state) = self.forwarded_state {
            to.varint(FORWARDED_STATE, state as u64);
        }
        to.bytes(FORWARDED_UUID, &self.forwarded_uuid);
        to.number(UNREACHABLE, self.unreachable.into());
        to.number(KILL_INTENDED, self.kill_intended.into());
        if self.wall_launched != 0.0 {
            to.double(WALL_LAUNCHED, self.wall_launched);
        }
        to.number(COMPLETED, self.completed.into());
        to.fields(name);
        to.number(RING_SEQUENCE, self.ring_sequence);
    }
}

impl AnyRow for Task {
    fn encode_row(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        self.write(&mut bytes);
        bytes
    }
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.decode().fmt(f)
    }
}

/// A status of a task's history: what is asked of many, read from the bytes of a `tepui.log.v1.TaskStatus`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Status<'a> {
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

impl<'a> Status<'a> {
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Status<'a>, Malformed> {
        let mut status = Status {
            bytes,
            ..Status::default()
        };
        for field in fields(bytes) {
            let field = field?;
            match field.number {
                1 => status.state = field.signed()?,
                2 => status.uuid = field.bytes()?,
                3 => status.reason = Some(field.signed()?),
                5 => status.healthy = Some(field.flag()?),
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

fn text(bytes: &[u8], number: u32) -> &str {
    let found = repeated(bytes, number).next().unwrap_or_default();
    str::from_utf8(found).unwrap_or_default()
}
