//! What a scheduler of ours is: a machine whose state is rows of the masters' state service.

use crate::{Now, StorageQuota};
use bytes::Bytes;
use std::fmt;
use tepui_model::{time::Instant, wire};

/// A pure machine that decides for a framework.
///
/// A step applies its changes at once. What it wants to be told to others waits until the rows of
/// the step are stored; when they cannot be, since somebody else leads by now, the machine is
/// thrown away and nobody has heard of them.
pub trait Scheduler: Sized {
    /// What it is started with: flags, in their final form.
    type Settings: Clone;
    /// A change that a client asks for.
    type Command: fmt::Debug;
    /// What the client is answered.
    type Reply: fmt::Debug;
    /// What happened, for those who follow the events.
    type Event: fmt::Debug;
    /// What readers see: a copy that costs next to nothing and never changes.
    type View: Clone + fmt::Debug;

    /// The [format version](crate::format) of the rows that it writes, and the newest that it reads.
    ///
    /// Raise it when an older release would misread the rows or lose data by rewriting them. A leader
    /// stores it before its first row, and older releases stop leading from then on. Release 343276d
    /// ignores the version but refuses rows of an unknown kind, so version 2 must also store one.
    const FORMAT_VERSION: u32 = 1;

    /// The machine of a new leadership, from all rows that are stored. `seed` makes its random
    /// choices and ids; no other leadership has the same.
    ///
    /// # Errors
    /// A row that this version cannot read: it names the row and what is wrong. Nothing is decided
    /// from half of a state.
    fn recover(
        settings: Self::Settings,
        records: Vec<StoredRecord>,
        now: Now,
        seed: u64,
    ) -> Result<Self, InvalidRecord>;

    /// Takes what happened. Total: a refusal is a reply, and nothing here panics.
    fn step(
        &mut self,
        now: Now,
        input: SchedulerInput<Self::Command>,
    ) -> SchedulerOutput<Self::Reply, Self::Event>;

    /// When it wants an [`Input::Tick`], if nothing happens before.
    fn next_deadline(&self) -> Option<Instant>;

    /// Who the framework is. Asked when a leadership subscribes; later changes are told by
    /// UPDATE_FRAMEWORK. The id is filled in from outside.
    fn framework_info(&self) -> wire::FrameworkInfo;

    /// As it is now.
    fn view(&self) -> Self::View;

    /// What is stored, in bytes: made at the birth, and kept by the [`Journal`](crate::Journal). By this it refuses
    /// what clients want and nobody can store.
    fn storage_quota(&mut self) -> &mut StorageQuota;
}

/// Something that is stored under a name.
#[derive(Clone, PartialEq, Eq)]
pub struct StoredRecord {
    /// Unique within the scheduler: `apps/shop/web/2026-12-17T17:28:48.518Z`.
    pub name: String,
    /// At most 1 MiB.
    pub value: Bytes,
}

impl fmt::Debug for StoredRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.name, self.value.escape_ascii())
    }
}

/// A row that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decode the stored record '{name}': {reason}")]
pub struct InvalidRecord {
    /// Which one.
    pub name: String,
    /// What is wrong.
    pub reason: String,
}

/// One change of what is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordWrite {
    /// The row is this from now on.
    Put(StoredRecord),
    /// There is none of this name any more.
    Remove(String),
}

/// Names a client that waits for a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// What happens to a scheduler.
#[derive(Debug)]
pub enum SchedulerInput<Command> {
    /// Time has passed.
    Tick,
    /// The masters know the framework. Offers of before are void: what was to be launched on them and
    /// is not heard of never will be. Tasks that are not heard of are to be reconciled.
    Subscribed {
        /// As they named it.
        framework_id: wire::FrameworkId,
        /// Where the leading master is, if it says so.
        region: Option<String>,
    },
    /// The masters are not reached. What was said lately may or may not have arrived.
    Disconnected,
    /// The masters refuse who the framework is, or a change of it, for this reason.
    FrameworkRejected(String),
    /// Resources that may be used.
    Offers(Vec<wire::Offer>),
    /// An offer that is void from now on.
    Rescind(wire::OfferId),
    /// An agent is gone, or is not reached; which of them is not said. It may be back.
    AgentLost(wire::AgentId),
    /// What became of a task. It is acknowledged when the step is stored.
    StatusUpdate(Box<wire::TaskStatus>),
    /// A client wants something.
    Command(RequestId, Command),
}

/// What follows from a step. All of it waits until the rows are stored.
#[derive(Debug)]
#[must_use]
pub struct SchedulerOutput<Reply, Event> {
    /// To be stored, in this order, whole or not at all.
    pub writes: Vec<RecordWrite>,
    /// Calls to the masters, in this order. The framework's id is filled in from outside.
    pub calls: Vec<wire::scheduler::Call>,
    /// Answers to clients.
    pub replies: Vec<(RequestId, Reply)>,
    /// For those who follow the events, in this order.
    pub events: Vec<Event>,
}

impl<Reply, Event> Default for SchedulerOutput<Reply, Event> {
    fn default() -> Self {
        SchedulerOutput {
            writes: Vec::new(),
            calls: Vec::new(),
            replies: Vec::new(),
            events: Vec::new(),
        }
    }
}

impl<Reply, Event> SchedulerOutput<Reply, Event> {
    /// Appends what a later step wants.
    pub fn append(&mut self, mut later: Self) {
        self.writes.append(&mut later.writes);
        self.calls.append(&mut later.calls);
        self.replies.append(&mut later.replies);
        self.events.append(&mut later.events);
    }
}
