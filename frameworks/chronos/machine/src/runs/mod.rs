//! A run of a job: its record, from when it was due until it has ended.
//!
//! ```text
//!            ┌──────── another attempt, after a while ────────┐
//!            ▼                                                │
//!  due ─▶ Waiting ─▶ Active: an attempt has a task ───────────┤
//!            │                   │                            │
//!            │                   ├─▶ Reporting (async jobs) ──┤
//!            ▼                   ▼                            ▼
//!          Over: skipped,      Over: succeeded, failed, killed
//!          with its reason
//! ```
//!
//! The record is stored together with the schedule that moves past the due time, and each task of it before
//! it is launched. So a due time is never forgotten and never starts two runs, and whoever leads next knows
//! which tasks there may be. A run has one task at a time: the next attempt begins when the task of the last
//! one is over, or has been out of reach for too long.

mod attempt;
mod duration_stats;
mod id;
mod output;
mod overrides;
mod retry;

pub use attempt::Attempt;
pub use duration_stats::DurationStats;
pub use id::RunId;
pub use output::MAX_OUTPUT_TAIL_BYTES;
pub use overrides::RunOverrides;
pub use retry::CompletionPolicy;

use serde::{Deserialize, Serialize};
use std::time::Duration;
use tepui_driver_machine::Timestamp;

/// A run can be tried very often; so many of its attempts are remembered, the last ones.
const MAX_RETAINED_ATTEMPTS: usize = 10;

/// Everything that is known of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Run {
    /// Its name.
    pub id: RunId,
    /// Why it is there.
    pub cause: RunCause,
    /// The workflow run that it is a part of, called by the run that began it: itself, when no parent did.
    pub flow: RunId,
    /// What it was given beside what its job says.
    #[serde(default, skip_serializing_if = "RunOverrides::is_empty")]
    pub given: RunOverrides,
    /// Somebody wants it, too: it runs also when its job is disabled, and however late.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_wanted: bool,
    /// How far it is.
    pub state: RunState,
    /// Its task is to end, and why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<StopReason>,
    /// The time in the id of its last task. No two tasks of a job have the same, so that no word about one
    /// is ever taken for a word about another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Timestamp>,
    /// So many attempts have failed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub failures: u32,
    /// The last ones, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<Attempt>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// Why a run is there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RunCause {
    /// Its time came.
    Schedule(DueTimes),
    /// The same by a clock that was far ahead. These times are due again when they really come.
    Early(DueTimes),
    /// This run of a parent has ended well.
    Parent(RunId),
    /// Somebody started it.
    Manual,
    /// Somebody said that the job has succeeded, without a run.
    Marked,
    /// Somebody wants this one, which did not end well, to be tried again.
    Repeat(RunId),
}

/// The due times that a run, or an entry about skipped ones, stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DueTimes {
    /// The first one.
    pub first: Timestamp,
    /// The last one.
    pub last: Timestamp,
    /// How many.
    pub count: u64,
    /// The schedule ends with it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends: bool,
}

/// How far a run is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RunState {
    /// For resources, for another run of its job, or for the time of its next attempt.
    Waiting {
        /// Not before this time.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Timestamp>,
    },
    /// The last attempt has a task, as far as anybody knows.
    Active,
    /// Its task has ended well; what came of it is still to be reported. Only for `async` jobs.
    Reporting,
    /// Nothing more happens.
    Over {
        /// Since when.
        at: Timestamp,
        /// How it has ended.
        end: RunOutcome,
    },
}

/// How a run has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RunOutcome {
    /// Well.
    Succeeded,
    /// All its attempts have failed.
    Failed,
    /// The same, but its job has `softError`: its children run as if it had succeeded.
    Excused,
    /// Somebody ended it.
    Killed,
    /// It never began.
    Skipped(SkipReason),
}

/// Why a due time, or a run that waited, came to nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SkipReason {
    /// A later one was due as well, and its run is for both.
    Merged,
    /// It could not start within the time that its job allows.
    TooLate,
    /// The job was disabled.
    Disabled,
    /// Somebody emptied the queue.
    Cancelled,
    /// Its time has not come: the clock was far ahead.
    Early,
    /// Too many runs of the job were not over.
    TooMany,
    /// The masters kept no more.
    NoRoom,
}

/// Why a task is to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StopReason {
    /// Somebody wants it to.
    Killed,
    /// Its job is gone.
    Removed,
    /// It runs for longer than its job allows.
    TimedOut,
}

impl DueTimes {
    /// One time.
    pub fn at(time: Timestamp) -> DueTimes {
        DueTimes {
            first: time,
            last: time,
            count: 1,
            ends: false,
        }
    }
}

impl Run {
    /// One that waits from now on.
    pub fn new(id: RunId, cause: RunCause, workflow: Option<RunId>) -> Run {
        Run {
            flow: workflow.unwrap_or_else(|| id.clone()),
            id,
            cause,
            given: RunOverrides::default(),
            is_wanted: false,
            state: RunState::Waiting { until: None },
            stop: None,
            stamp: None,
            failures: 0,
            attempts: Vec::new(),
        }
    }

    /// The same as an entry of what has already ended.
    #[must_use]
    pub fn into_finished(self, at: Timestamp, outcome: RunOutcome) -> Run {
        Run {
            state: RunState::Over { at, end: outcome },
            ..self
        }
    }

    /// How it has ended, if it has.
    pub fn outcome(&self) -> Option<RunOutcome> {
        match self.state {
            RunState::Over { end: outcome, .. } => Some(outcome),
            _ => None,
        }
    }

    /// Whether nothing more happens.
    pub fn is_finished(&self) -> bool {
        self.outcome().is_some()
    }

    /// Whether there may be a task of it.
    pub fn has_task(&self) -> bool {
        self.state == RunState::Active
    }

    /// Whether it has had a task. From then on it keeps others of its job waiting, also between attempts.
    pub fn has_started(&self) -> bool {
        // Those that failed may be forgotten.
        !self.attempts.is_empty() || self.failures > 0
    }

    /// The last attempt.
    pub fn last_attempt(&self) -> Option<&Attempt> {
        self.attempts.last()
    }

    /// From when it was made to its end, as the statistics of Chronos have it; `None` while it is not over, and
    /// for what never ran.
    pub fn duration(&self) -> Option<Duration> {
        match self.state {
            RunState::Over { at, .. } if self.has_started() => Some(at.since(self.created_at())),
            _ => None,
        }
    }

    /// When it was made. Ids only grow: after a clock was ahead they are, too, until their time comes.
    pub fn created_at(&self) -> Timestamp {
        let first = self.attempts.first();
        first.map_or(self.id.at, |it| it.launched_at.min(self.id.at))
    }

    /// An attempt begins, with this time in the id of its task.
    pub fn start_attempt(&mut self, task_timestamp: Timestamp, attempt: Attempt) {
        self.stamp = Some(task_timestamp);
        self.state = RunState::Active;
        self.attempts.push(attempt);
        self.prune_attempts(MAX_RETAINED_ATTEMPTS);
    }

    /// Only so many attempts are remembered, the last ones.
    pub fn prune_attempts(&mut self, max_attempts: usize) {
        let excess = self.attempts.len().saturating_sub(max_attempts);
        self.attempts.drain(..excess);
    }
}
