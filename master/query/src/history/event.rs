//! The stored form of a history event: a message, and the objects that it concerns.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The position of an event in the replicated log: the entry index and a sequence number within the
/// entry. It is the same on every master.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct LogPosition(pub(crate) u64, pub(crate) u32);

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// The severity of an event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum EventLevel {
    Error,
    Warning,
    #[default]
    Info,
}

impl EventLevel {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            EventLevel::Error => "error",
            EventLevel::Warning => "warning",
            EventLevel::Info => "info",
        }
    }
}

/// A history event, stored as one line of JSON. String fields that do not apply are empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryEvent {
    pub(crate) place: LogPosition,
    /// The position formatted as a string. Clients use it as the event's ID.
    #[serde(skip)]
    pub(crate) key: Box<str>,
    /// Seconds since the Unix epoch, by the leader's clock.
    pub at: f64,
    /// The event type, such as `task_failed`.
    pub event: Box<str>,
    pub(crate) level: EventLevel,
    pub(crate) text: Box<str>,
    /// The framework ID. `task` is also an ID.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) framework: Box<str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) framework_name: Box<str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) task: Box<str>,
    /// The task name.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) name: Box<str>,
    /// The ID of the service, and the name of the job, that the event or its task belongs to.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) service: Box<str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) job: Box<str>,
    /// The agent ID.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub agent: Box<str>,
    /// The agent's hostname.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub host: Box<str>,
    /// The name under which the agent's host had joined.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) host_name: Box<str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) role: Box<str>,
    /// The node pool, in the events of the cluster autoscaler and in no others.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) pool: Box<str>,
    /// The principal that requested the change.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) principal: Box<str>,
    /// The version of the service that a deployment leads to.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) version: Box<str>,
    /// The number of coalesced events that this one represents, if more than one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// The user that the framework's tasks run as; `task_user` is set if the task overrides it,
    /// and in every event of a service or job, which is visible only if its tasks are.
    /// They are stored because ACLs match on users, and the records may be deleted before the event
    /// is read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) framework_user: Option<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) task_user: Option<Box<str>>,
}

impl HistoryEvent {
    /// Returns what messages call the event's agent.
    pub fn agent_name(&self) -> &str {
        match &*self.host_name {
            "" => &self.host,
            name => name,
        }
    }

    /// Returns whether the event reports a task failure.
    pub fn is_task_failure(&self) -> bool {
        !self.task.is_empty() && self.level == EventLevel::Error
    }

    /// Returns the event with its position and key set to `position`.
    pub(crate) fn with_position(self, position: LogPosition) -> HistoryEvent {
        HistoryEvent {
            key: position.to_string().into(),
            place: position,
            ..self
        }
    }
}
