//! The inputs and outputs of the autoscaler's state machine.

use crate::Observation;
use serde::Serialize;
use std::time::Duration;
use tepui_framework_machine::RecordWrite;

/// The deadline to give a graceful drain. It is so far away that the masters never kill a task,
/// even while no autoscaler runs. The autoscaler cancels a drain that takes too long.
pub const DRAIN_DEADLINE: Duration = Duration::from_secs(365 * 86_400);

/// An input to [`Autoscaler::step`](crate::Autoscaler::step). An error is a message for operators.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// A snapshot that was started after all earlier calls to the masters had ended. All decisions
    /// are made on this input, so nothing happens while the masters cannot be read.
    Observed(Observation),
    /// [`Action::List`] ended.
    Listed {
        /// The pool.
        pool: String,
        /// The names of the nodes that exist. Names that the autoscaler did not assign are ignored.
        result: Result<Vec<String>, String>,
    },
    /// [`Action::Create`] ended.
    Created {
        /// The node's name.
        node: String,
        /// The outcome. After an error the node may still exist.
        result: Result<(), String>,
    },
    /// [`Action::Delete`] ended.
    Deleted {
        /// The node's name.
        node: String,
        /// The outcome.
        result: Result<(), String>,
    },
}

/// The output of one step.
#[derive(Debug, Default)]
#[must_use]
pub struct Output {
    /// Changes to the records, in order. They need not be atomic. If one cannot be stored, the
    /// state machine must be dropped.
    pub writes: Vec<RecordWrite>,
    /// What to do once all writes are durable.
    pub actions: Vec<Action>,
    /// What to report once all writes are durable.
    pub events: Vec<Event>,
}

/// A call to a provider or to the masters.
///
/// Each provider call must be answered by exactly one [`Input`], with an error if it times out.
/// A call to the masters has no answer: it is repeated until an observation shows its effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Asks the pool's provider which nodes exist.
    List {
        /// The pool.
        pool: String,
    },
    /// Asks the pool's provider for a node. It is emitted at most once for a name.
    Create {
        /// The pool.
        pool: String,
        /// The node's name.
        node: String,
    },
    /// Asks the pool's provider to delete a node, which may not exist.
    Delete {
        /// The pool.
        pool: String,
        /// The node's name.
        node: String,
    },
    /// Starts a graceful drain with [`DRAIN_DEADLINE`], which does not mark the agent gone.
    Drain {
        /// The agent ID.
        agent: String,
    },
    /// Cancels a drain (`REACTIVATE_AGENT`).
    Reactivate {
        /// The agent ID.
        agent: String,
    },
    /// Removes an agent for good (`MARK_AGENT_GONE`).
    MarkGone {
        /// The agent ID.
        agent: String,
    },
}

/// An event for the log and the cluster's history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Event {
    /// The type.
    #[serde(rename = "event")]
    pub kind: EventKind,
    /// The pool that it concerns.
    #[serde(rename = "subject")]
    pub pool: String,
    /// What happened and why.
    pub text: String,
}

/// The type of an [`Event`]. It is serialized as the event's name in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// A node was requested, or the provider listed one that was requested earlier.
    NodeRequested,
    /// A node's agent registered.
    NodeJoined,
    /// An idle or underused node is being drained.
    NodeDraining,
    /// A drain was canceled.
    NodeResumed,
    /// The provider no longer has the node.
    NodeRemoved,
    /// A node did not join in time, was lost, or differs from its pool's shape.
    NodeFailed,
    /// A provider call failed, timed out or returned invalid output.
    ProviderFailed,
}
