//! Outputs of the state machine: operations for the log, messages that wait for their commit, and
//! changes to the volatile part of the read view.

use std::sync::Arc;

use tepui_model::event::Event;
use tepui_model::id::{AgentId, FrameworkId, OfferId, Principal};
use tepui_model::offer::{FrameworkFormat, Offer};
use tepui_model::resources::Resources;
use tepui_model::{operator, wire};
use tepui_protocol::{link, log};

use crate::frameworks::framework_metrics::FrameworkMetrics;

pub use crate::input::{ConnectionId, RequestId, SchedulerTransport};

/// The result of one step. `operations` are already applied to the state machine's own state.
#[must_use]
#[derive(Default, Debug)]
pub struct MasterOutput {
    /// Operations for the log, in order. Group commit may combine several steps in one entry, but
    /// never splits a step.
    pub operations: Vec<log::Operation>,
    /// The operations, encoded as fields of a [`log::Entry`].
    pub encoded_operations: Vec<u8>,
    /// Messages for the [`Outbox`](crate::leader::outbox::Outbox), in order.
    pub messages: Vec<OutboxMessage>,
    /// Changes to the read view that are not in the log, in order. They must not become visible
    /// before the entry that holds `operations`.
    pub view_changes: Vec<ViewChange>,
    /// Denials for the audit log that the call's response does not reflect.
    pub denials: Vec<AuditDenial>,
    /// Whether an entry is needed for its timestamp, even without operations.
    pub needs_timestamp: bool,
    /// The client that requested the operations, if any.
    pub author: Option<OperationAuthor>,
}

impl MasterOutput {
    /// Returns whether the step had no effect.
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
            && self.messages.is_empty()
            && self.view_changes.is_empty()
            && self.denials.is_empty()
            && !self.needs_timestamp
    }
}

/// The requester of a step's operations, logged so that users can see which principal made a
/// change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OperationAuthor {
    /// The authenticated principal, if any.
    pub principal: Option<Principal>,
    /// Number of leading operations of the step that the principal requested. Later ones were due
    /// anyway.
    pub operation_count: usize,
}

/// A denied action, for the audit log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditDenial {
    /// The authenticated principal, if any.
    pub principal: Option<Principal>,
    /// The attempted action and its object.
    pub action: String,
    /// Why the action was denied.
    pub reason: String,
}

/// A message queued in the outbox.
#[derive(Clone, Debug)]
pub struct OutboxMessage {
    /// The recipient. Delivery is FIFO per destination.
    pub to: Destination,
    /// The message to send.
    pub message: MessageBody,
    /// The condition that must hold before it is sent.
    pub condition: SendCondition,
}

/// The recipient of a message, identified by the ID that the I/O shell assigned.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Destination {
    /// A scheduler's event stream.
    Scheduler(ConnectionId),
    /// An agent link.
    Agent(ConnectionId),
    /// The response to a request.
    Reply(RequestId),
    /// A state service watch.
    Watch(ConnectionId),
}

/// The condition that must hold before a message is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SendCondition {
    /// No condition: the message is valid even if this step is never committed. Only for responses
    /// to requests.
    Immediate,
    /// All operations up to and including this step's are durable on a quorum.
    Committed,
    /// Like `Committed`, and a read index started after the step has confirmed leadership. For
    /// responses that rely on something not existing.
    LeadershipConfirmed,
}

/// The reason for which a removed framework cannot subscribe, in the words of Mesos.
pub const FRAMEWORK_REMOVED: &str = "Framework has been removed";

/// The content of an outgoing message.
#[derive(Clone, Debug)]
pub enum MessageBody {
    /// An event for a scheduler, to be encoded with [`Event::to_wire`] in `format`.
    Event {
        /// The event, shared between subscribers rather than copied.
        event: Arc<Event>,
        /// The resource and offer format that the framework understands.
        format: FrameworkFormat,
    },
    /// A flow control marker in a scheduler's stream, never sent to the client. When the subscriber
    /// reaches it, the I/O shell steps
    /// [`SchedulerCaughtUp`](crate::input::MasterInput::SchedulerCaughtUp), which releases further
    /// messages.
    CatchUpMarker,
    /// Closes a scheduler's or agent's connection after all earlier messages. The state machine has
    /// already forgotten the connection.
    Close {
        /// The HTTP or gRPC status, for streams that can still carry one.
        status: ResponseStatus,
        /// The reason, for the master's log and the gRPC status message.
        reason: Arc<str>,
    },
    /// A message for an agent, including the fencing token.
    ToAgent(Box<link::MasterMessage>),
    /// The response to a request: a status and a message (empty for 202).
    Response {
        /// The status, which the I/O shell maps to HTTP or gRPC.
        status: ResponseStatus,
        /// The error's cause and remedy; empty on success.
        message: String,
    },
    /// The response to EXPLAIN.
    Explanation(Box<operator::Explanation>),
    /// The response to a state service request.
    State(Box<StateResponse>),
    /// An event for a state service watch.
    StateEvent(StateEvent),
}

/// A response of the state service. Unless noted otherwise, `revision` is the current revision of
/// the principal's store.
#[derive(Clone, Debug)]
pub enum StateResponse {
    /// The response to GET.
    Variable {
        /// The variable, or `None` if it does not exist.
        variable: Option<Arc<log::Variable>>,
        /// The current revision.
        revision: u64,
    },
    /// The response to LIST.
    Variables {
        /// The variables, sorted by name.
        variables: Vec<Arc<log::Variable>>,
        /// Whether more variables follow this page.
        has_more: bool,
        /// The current revision.
        revision: u64,
    },
    /// The write was applied, by this request or an earlier attempt.
    Written {
        /// The revision of the write, which is also the variable's version or the lease's ID.
        revision: u64,
    },
    /// Nothing was written because a precondition failed.
    Conflict {
        /// The name and actual state of each conflicting variable, in the order of the conditions.
        /// Never empty.
        actual: Vec<(Arc<str>, Option<Arc<log::Variable>>)>,
        /// The current revision.
        revision: u64,
    },
    /// The lease is valid for `ttl` from the time the request was served. `ttl` is zero in response
    /// to revoking a lease that does not exist.
    Renewed {
        /// The lease's full TTL.
        ttl: core::time::Duration,
        /// The current revision.
        revision: u64,
    },
    /// The request was rejected and had no effect.
    Rejected {
        /// The kind of error.
        kind: StateRejection,
        /// The offending field, the cause and the remedy.
        message: String,
    },
}

/// The reason why the state service rejected a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StateRejection {
    /// The request refers to something that does not exist.
    NotFound,
    /// The request would exceed a quota.
    QuotaExceeded,
    /// Whether an earlier attempt of a retried write took effect can no longer be determined.
    OutcomeUnknown,
}

/// An event of a state service watch.
#[derive(Clone, Debug)]
pub enum StateEvent {
    /// The first event, with all watched variables.
    Snapshot {
        /// The variables, sorted by name.
        variables: Vec<Arc<log::Variable>>,
        /// The current revision of the principal's store.
        revision: u64,
    },
    /// All changes that one revision made to watched variables.
    Change {
        /// The variables that were set. Their version is `revision`.
        set: Vec<Arc<log::Variable>>,
        /// The names of the deleted variables.
        expunged: Vec<Arc<str>>,
        /// The revision of the change.
        revision: u64,
    },
}

impl StateEvent {
    /// Returns the bytes that this event keeps alive while queued: values that the state may
    /// already have dropped.
    pub fn queued_bytes(&self) -> usize {
        match self {
            // These records are shared with the state, which holds them anyway.
            StateEvent::Snapshot { .. } => 0,
            StateEvent::Change { set, expunged, .. } => {
                let values = set.iter().map(|it| it.name.len() + it.value.len());
                values.chain(expunged.iter().map(|it| it.len())).sum()
            }
        }
    }
}

/// The status of a response, named after the HTTP status that Mesos uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResponseStatus {
    /// 200.
    Ok,
    /// 202: accepted before any effect is known.
    Accepted,
    /// 400.
    BadRequest,
    /// 403.
    Forbidden,
    /// 404.
    NotFound,
    /// 409.
    Conflict,
    /// 429.
    TooManyRequests,
    /// 503.
    Unavailable,
}

impl ResponseStatus {
    /// Returns the HTTP status code.
    pub fn http_code(self) -> u16 {
        match self {
            ResponseStatus::Ok => 200,
            ResponseStatus::Accepted => 202,
            ResponseStatus::BadRequest => 400,
            ResponseStatus::Forbidden => 403,
            ResponseStatus::NotFound => 404,
            ResponseStatus::Conflict => 409,
            ResponseStatus::TooManyRequests => 429,
            ResponseStatus::Unavailable => 503,
        }
    }
}

/// A change to volatile state, which lasts for one leader term. Together with the committed
/// records, this state serves `/state`, GET_AGENTS, GET_FRAMEWORKS, offers and operator events. The
/// view starts empty at each recovery, with no connections and no offers.
#[derive(Clone, Debug)]
pub enum ViewChange {
    /// An offer was made. Its resources count as offered, not used.
    OfferAdded(Arc<Offer>),
    /// An offer was accepted, declined, rescinded, timed out or recovered.
    OfferRemoved(OfferId),
    /// A framework's connection or activation status changed. `active` implies `connected`.
    Framework {
        /// The framework.
        framework_id: FrameworkId,
        /// Whether it has an open subscription.
        connected: bool,
        /// Whether it receives offers.
        active: bool,
        /// Its transport; `None` while it is disconnected.
        transport: Option<SchedulerTransport>,
        /// Its metrics, which the state machine keeps updating.
        metrics: Option<Arc<FrameworkMetrics>>,
    },
    /// A framework was removed (completed).
    FrameworkRemoved(FrameworkId),
    /// An agent's connection or activation status changed.
    Agent {
        /// The agent.
        agent_id: AgentId,
        /// Whether it has registered in this term and its link is open. An admitted agent that has
        /// not yet done so is listed under `recovered_agents`.
        connected: bool,
        /// Whether its resources are offered.
        active: bool,
    },
    /// An agent's conditions changed.
    AgentConditions {
        /// The agent.
        agent_id: AgentId,
        /// All its conditions.
        conditions: crate::AgentConditions,
    },
    /// An agent became unreachable, was marked gone or was removed.
    AgentRemoved(AgentId),
    /// An agent's oversubscribed resources changed. They are in addition to the total in its
    /// record, replace the previous estimate, and end with its link.
    Oversubscribed {
        /// The agent.
        agent_id: AgentId,
        /// The resources, all of which are revocable.
        resources: Arc<Resources>,
    },
    /// An inverse offer was made.
    InverseOfferAdded(Arc<wire::InverseOffer>),
    /// An inverse offer was removed.
    InverseOfferRemoved(OfferId),
    /// A framework responded to an inverse offer. Shown in `/maintenance/status`.
    InverseOfferAnswered {
        /// The agent scheduled for maintenance.
        agent_id: AgentId,
        /// The framework that responded.
        framework_id: FrameworkId,
        /// True for ACCEPT, false for DECLINE.
        accepted: bool,
    },
}
