//! What is kept of something that has happened: a sentence, and what it is about.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Where something stands in the replicated log, the same on every master: the entry's index, and a
/// number within the entry.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct LogPosition(pub(crate) u64, pub(crate) u32);

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// How bad it is.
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

/// One event; a line of JSON on the disk. Texts are empty where there is nothing to say.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HistoryEvent {
    pub(crate) place: LogPosition,
    /// The same as a text: its name for readers.
    #[serde(skip)]
    pub(crate) key: Box<str>,
    /// Seconds since the epoch, by the clock of the leader.
    pub(crate) at: f64,
    /// Its kind: `task_failed`.
    pub(crate) event: Box<str>,
    pub(crate) level: EventLevel,
    pub(crate) text: Box<str>,
    /// Ids.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) framework: Box<str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) framework_name: Box<str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) task: Box<str>,
    /// The task's.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) name: Box<str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) agent: Box<str>,
    /// The agent's.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) host: Box<str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) role: Box<str>,
    /// Who asked for it.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) principal: Box<str>,
    /// How many of the same this stands for, when it is not one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) count: Option<u32>,
    /// As whom the framework's tasks run, and this one where it says so itself: access rules are
    /// about users, and the rows may be gone when somebody reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) framework_user: Option<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) task_user: Option<Box<str>>,
}

impl HistoryEvent {
    /// Whether it tells of a task that did not end well.
    pub(crate) fn is_task_failure(&self) -> bool {
        !self.task.is_empty() && self.level == EventLevel::Error
    }

    /// The same event at a place.
    pub(crate) fn with_position(self, position: LogPosition) -> HistoryEvent {
        HistoryEvent {
            key: position.to_string().into(),
            place: position,
            ..self
        }
    }
}
