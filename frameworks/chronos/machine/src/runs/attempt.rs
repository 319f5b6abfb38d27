//! One task of a run, and what was heard of it.

use super::output;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use tepui_driver_machine::{Timestamp, task_outcome::TaskOutcome};
use tepui_model::wire::{TaskState, TaskStatus};

/// Characters of a message that are remembered.
const MAX_MESSAGE_CHARS: usize = 500;

/// A task of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attempt {
    /// Its task's id.
    pub task_id: String,
    /// How many have failed before it.
    pub number: u32,
    /// Its agent.
    pub agent_id: String,
    /// The agent's name.
    pub hostname: String,
    /// When it was sent there.
    pub launched_at: Timestamp,
    /// When it ran; `None`: it has not yet, or nobody heard of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// What its last status said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<AttemptStatus>,
    /// What it wrote last.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub last_lines: String,
    /// What came of it, as somebody has reported. Only for `async` jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<bool>,
    /// So many elements it has processed, as it said itself. Only for `dataProcessingJobType`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub processed: u64,
}

/// A status of a task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AttemptStatus {
    /// `TASK_RUNNING`
    #[serde(with = "state_name")]
    pub state: TaskState,
    /// Since when.
    pub since: Timestamp,
    /// What was said about it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Attempt {
    /// Takes a status in. Answers whether it is news.
    pub fn apply_status(&mut self, status: &TaskStatus, now: Timestamp) -> bool {
        let state = status.state();
        if self.last.as_ref().is_some_and(|it| it.state == state) {
            return false;
        }
        if TaskOutcome::from_status(status) == TaskOutcome::Running {
            self.started_at.get_or_insert(now);
        }
        if TaskOutcome::from_status(status).is_terminal() {
            self.last_lines = output::sanitize_tail(status.data());
        }
        let message = status.message().chars().take(MAX_MESSAGE_CHARS);
        self.last = Some(AttemptStatus {
            state,
            since: now,
            message: message.collect(),
        });
        true
    }

    /// Whether its agent is not reached.
    pub fn is_lost(&self) -> bool {
        let state = self.last.as_ref().map(|it| it.state);
        matches!(
            state,
            Some(TaskState::TaskUnreachable | TaskState::TaskLost)
        )
    }

    /// What its command has exited with, as agents say it.
    pub fn exit_status(&self) -> Option<i32> {
        let last = self.last.as_ref()?;
        if last.state == TaskState::TaskFinished {
            return Some(0);
        }
        let (_, number) = last.message.split_once("exited with status ")?;
        let end = number.find(|it: char| !it.is_ascii_digit());
        number[..end.unwrap_or(number.len())].parse().ok()
    }
}

/// Task states by their names.
mod state_name {
    use super::*;

    pub fn serialize<S: Serializer>(state: &TaskState, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(state.as_str_name())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<TaskState, D::Error> {
        let name = String::deserialize(deserializer)?;
        let state = TaskState::from_str_name(&name);
        state.ok_or_else(|| D::Error::custom(format!("unknown task state '{name}'")))
    }
}
