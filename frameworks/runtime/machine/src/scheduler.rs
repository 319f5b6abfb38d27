//! The [`Scheduler`] trait: a state machine that persists its state as records in the masters'
//! state service.

use crate::{Feature, Now, StorageQuota, activity::Activity};
use bytes::Bytes;
use std::{fmt, sync::Arc};
use tepui_auth::{shares::Pool, teams::Directory};
use tepui_model::{time::Instant, wire};

/// The pure state machine of a built-in scheduler.
///
/// A step changes the in-memory state immediately, but its calls, replies and events are held until
/// the step's records are durable. If the commit fails because another process has become leader,
/// the state machine is dropped, and none of the changes were ever visible.
pub trait Scheduler: Sized {
    /// The validated configuration, derived from flags.
    type Settings: Clone;
    /// A client's request to change the state.
    type Command: fmt::Debug;
    /// The reply to a command.
    type Reply: fmt::Debug;
    /// An event for subscribers of the event stream.
    type Event: fmt::Debug;
    /// An immutable snapshot for readers. It must be cheap to create and clone.
    type View: Clone + fmt::Debug;

    /// Everything in its records that an older release would drop, ignore or misread. The
    /// [feature gate](crate::feature_gate) guards these. Entries are never removed.
    const FEATURES: &'static [Feature] = &[];

    /// The pool that the open requests of its API count toward.
    const REQUEST_POOL: Pool = Pool::ServiceRequests;

    /// Recovers the state machine from all stored records at the start of a leader term. `seed`
    /// drives its random choices and IDs, and is different in every term.
    ///
    /// # Errors
    /// Returns the name of a record that this release cannot decode, and the reason. A scheduler
    /// never runs on partial state.
    fn recover(
        settings: Self::Settings,
        records: Vec<StoredRecord>,
        now: Now,
        seed: u64,
    ) -> Result<Self, InvalidRecord>;

    /// Sets the stored framework ID, so that views have it before the scheduler has subscribed.
    /// Called once, between [`Scheduler::recover`] and the first step. If the master has removed
    /// the framework, [`SchedulerInput::Subscribed`] later brings a new ID.
    fn restore_framework_id(&mut self, _framework_id: &str) {}

    /// Takes a new copy of the teams, which is empty while they are off. A step follows.
    fn observe_directory(&mut self, _directory: &Arc<Directory>) {}

    /// Processes one input. Must not panic: a rejected command is an ordinary reply.
    fn step(
        &mut self,
        now: Now,
        input: SchedulerInput<Self::Command>,
    ) -> SchedulerOutput<Self::Reply, Self::Event>;

    /// Returns when the next [`SchedulerInput::Tick`] is due, unless another input arrives first.
    fn next_deadline(&self) -> Option<Instant>;

    /// Returns the `FrameworkInfo` to subscribe with. Later changes are sent by UPDATE_FRAMEWORK.
    /// The caller fills in the framework ID.
    fn framework_info(&self) -> wire::FrameworkInfo;

    /// Returns a snapshot of the current state.
    fn view(&self) -> Self::View;

    /// Returns the storage accounting, which [`Scheduler::recover`] creates and the
    /// [`Journal`](crate::Journal) keeps up to date. The scheduler uses it to reject commands whose
    /// records would not fit.
    fn storage_quota(&mut self) -> &mut StorageQuota;

    /// Takes what the last step has to report to the cluster's event history. The next step
    /// discards whatever was not taken.
    fn take_activity(&mut self) -> Vec<Activity> {
        Vec::new()
    }
}

/// A named value in the state service.
#[derive(Clone, PartialEq, Eq)]
pub struct StoredRecord {
    /// The key, unique within the scheduler, such as `apps/shop/web/2026-12-17T17:28:48.518Z`.
    pub name: String,
    /// The value, at most 1 MiB.
    pub value: Bytes,
}

impl fmt::Debug for StoredRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.name, self.value.escape_ascii())
    }
}

/// A stored record that cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decode the stored record '{name}': {reason}")]
pub struct InvalidRecord {
    /// The name of the record.
    pub name: String,
    /// Why decoding failed.
    pub reason: String,
}

/// A change to one stored record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordWrite {
    /// Creates or replaces the record.
    Put(StoredRecord),
    /// Removes the record with this name.
    Remove(String),
}

/// Identifies a client request that is waiting for its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// An input to [`Scheduler::step`].
#[derive(Debug)]
pub enum SchedulerInput<Command> {
    /// Time has passed.
    Tick,
    /// The framework has subscribed. Earlier offers are invalid, so a launch on one of them that
    /// the master has not received will never happen. Tasks without a status update must be
    /// reconciled.
    Subscribed {
        /// The framework ID that the master confirmed.
        framework_id: wire::FrameworkId,
        /// The leading master's region, if it reports one.
        region: Option<String>,
    },
    /// The connection to the master was lost. Recent calls may or may not have arrived.
    Disconnected,
    /// The master rejected the `FrameworkInfo` or an update to it, with this reason.
    FrameworkRejected(String),
    /// New resource offers.
    Offers(Vec<wire::Offer>),
    /// The master rescinded an offer.
    Rescind(wire::OfferId),
    /// The master asks the framework to leave agents that are being drained or are scheduled for
    /// maintenance.
    InverseOffers(Vec<wire::InverseOffer>),
    /// The master rescinded an inverse offer.
    RescindInverseOffer(wire::OfferId),
    /// An agent is gone or unreachable; the master does not say which. It may return.
    AgentLost(wire::AgentId),
    /// A task status update. It is acknowledged once the step is stored.
    StatusUpdate(Box<wire::TaskStatus>),
    /// A client command.
    Command(RequestId, Command),
}

/// The output of one step. Calls, replies and events are held until the writes are durable.
#[derive(Debug)]
#[must_use]
pub struct SchedulerOutput<Reply, Event> {
    /// Changes to store, in order and atomically.
    pub writes: Vec<RecordWrite>,
    /// Calls to the master, in order. The caller fills in the framework ID.
    pub calls: Vec<wire::scheduler::Call>,
    /// Replies to clients.
    pub replies: Vec<(RequestId, Reply)>,
    /// Events for subscribers, in order.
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
    /// Appends the output of a later step.
    pub fn append(&mut self, mut later: Self) {
        self.writes.append(&mut later.writes);
        self.calls.append(&mut later.calls);
        self.replies.append(&mut later.replies);
        self.events.append(&mut later.events);
    }
}
