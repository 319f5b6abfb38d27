//! The record of one run of a job, from its due time until it ends.
//!
//! ```text
//!            ┌────────────── retry, after a delay ────────────┐
//!            ▼                                                │
//!  due ─▶ Waiting ─▶ Active: an attempt has a task ───────────┤
//!            │                   │                            │
//!            │                   ├─▶ Reporting (async jobs) ──┤
//!            ▼                   ▼                            ▼
//!          Over: skipped,      Over: succeeded, failed, killed
//!          with its reason
//! ```
//!
//! The record is stored atomically with the schedule that advances past the due time, and each task
//! is recorded before it is launched. A due time is therefore never lost and never starts two runs,
//! and the next leader knows which tasks may exist. A run has one task at a time: the next attempt
//! starts only after the previous task has terminated or has been unreachable for too long.
//!
//! The run of an array or gang has no task itself. Its members do; see [`TaskSet`].

mod attempt;
mod duration_stats;
mod id;
mod output;
mod overrides;
mod retry;
mod task_set;
mod task_usage;

pub use attempt::Attempt;
pub use duration_stats::DurationStats;
pub use id::RunId;
pub use output::MAX_OUTPUT_TAIL_BYTES;
pub use overrides::RunOverrides;
pub(crate) use retry::AttemptOutcome;
pub use retry::CompletionPolicy;
pub use task_set::{IndexRanges, MemberCounts, TaskSet};
pub use task_usage::{GpuUsage, TaskUsage};

use serde::{Deserialize, Serialize};
use std::time::Duration;
use tepui_framework_machine::Timestamp;

/// Number of most recent attempts that a run retains. The number of retries can be much larger.
const MAX_RETAINED_ATTEMPTS: usize = 10;

/// One run of a job, with its attempts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Run {
    /// The run's ID.
    pub id: RunId,
    /// What triggered the run.
    pub cause: RunCause,
    /// The workflow run that this run belongs to, identified by its first run. Equals `id` for a
    /// run that starts a workflow run.
    pub flow: RunId,
    /// Per-run overrides of the job's arguments and environment.
    #[serde(default, skip_serializing_if = "RunOverrides::is_empty")]
    pub given: RunOverrides,
    /// A user also requested this run, so it starts even if the job is disabled or the run is late.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_wanted: bool,
    /// The run's lifecycle state.
    pub state: RunState,
    /// Set if the run's task is to be killed, with the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<StopReason>,
    /// The timestamp in the ID of the latest task. It is unique among the tasks of a job, so a
    /// status update is never attributed to the wrong task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Timestamp>,
    /// Number of failed attempts.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub failures: u32,
    /// The most recent attempts, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<Attempt>,
    /// Set for an array or gang. Each of its attempts then shows one member's task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tasks: Option<Box<TaskSet>>,
    /// Set for a member whose task may also run the following indexes, up to this one. They are neither
    /// pending nor members until its agent has reported how far the task goes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chunk_end: Option<u32>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// What triggered a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RunCause {
    /// A due time of the schedule.
    Schedule(DueTimes),
    /// A due time reached by a clock that was far ahead. Such times become due again when they
    /// really arrive.
    Early(DueTimes),
    /// This run of a parent succeeded, or failed with `softError`.
    Parent(RunId),
    /// A user started the run.
    Manual,
    /// A user marked the job as successful without running it.
    Marked,
    /// A user retried this unsuccessful run.
    Repeat(RunId),
}

/// The range of due times that a run, or a record of skipped runs, covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DueTimes {
    /// The first due time.
    pub first: Timestamp,
    /// The last due time.
    pub last: Timestamp,
    /// Number of due times.
    pub count: u64,
    /// Whether `last` is the final due time of the schedule.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends: bool,
}

/// The lifecycle state of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RunState {
    /// Waiting for resources, for another run of the job, or for the retry delay.
    Waiting {
        /// The earliest time of the next attempt.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Timestamp>,
    },
    /// The latest attempt has a task that is not known to have terminated.
    Active,
    /// The task finished, but the result has not been reported yet. Used for `async` jobs, and
    /// while the storage quota has no space for the runs of the children.
    Reporting,
    /// The terminal state.
    Over {
        /// When the run ended.
        at: Timestamp,
        /// How the run ended.
        end: RunOutcome,
    },
}

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RunOutcome {
    /// The run succeeded.
    Succeeded,
    /// All attempts failed.
    Failed,
    /// All attempts failed, but the job has `softError`, so its children run as if it had
    /// succeeded.
    Excused,
    /// The run was killed.
    Killed,
    /// The run never started.
    Skipped(SkipReason),
}

/// Why a due time or a queued run was skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SkipReason {
    /// Another run covers this one too.
    Merged,
    /// The run could not start within the job's misfire window.
    TooLate,
    /// The job was disabled.
    Disabled,
    /// A user canceled the run or cleared the queue.
    Cancelled,
    /// The due time has not arrived yet: the clock was far ahead.
    Early,
    /// The job had too many unfinished runs.
    TooMany,
    /// The storage quota was exhausted.
    NoRoom,
    /// A submitted script waited for another, which has ended in the wrong way.
    Dependency,
}

/// Why a task is being killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StopReason {
    /// A user requested it.
    Killed,
    /// The job was deleted.
    Removed,
    /// The run exceeded the job's `maxCompletionTime`.
    TimedOut,
    /// Too many indexes of an array have failed.
    TooManyFailures,
}

impl DueTimes {
    /// Returns the range that holds a single due time.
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
    /// Creates a queued run. Without `workflow`, it starts a new workflow run.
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
            tasks: None,
            chunk_end: None,
        }
    }

    /// Returns this run, ended at `at` with the given outcome.
    #[must_use]
    pub fn into_finished(self, at: Timestamp, outcome: RunOutcome) -> Run {
        Run {
            state: RunState::Over { at, end: outcome },
            ..self
        }
    }

    /// Returns the outcome, or `None` if the run has not ended.
    pub fn outcome(&self) -> Option<RunOutcome> {
        match self.state {
            RunState::Over { end: outcome, .. } => Some(outcome),
            _ => None,
        }
    }

    /// Returns whether the run has ended.
    pub fn is_finished(&self) -> bool {
        self.outcome().is_some()
    }

    /// Returns whether the run may have a live task.
    pub fn has_task(&self) -> bool {
        self.state == RunState::Active && self.tasks.is_none()
    }

    /// Returns the ID of the task whose end or report the run waits for.
    pub(crate) fn awaited_task(&self) -> Option<&str> {
        let is_awaited = self.has_task() || self.state == RunState::Reporting;
        self.last_attempt()
            .filter(|_| is_awaited)
            .map(|it| &*it.task_id)
    }

    /// Returns the seconds that its longest successful task took, rounded up to a power of two.
    pub(crate) fn task_seconds(&self) -> Option<u32> {
        if let Some(tasks) = &self.tasks {
            let is_known = !tasks.is_gang || self.outcome() == Some(RunOutcome::Succeeded);
            return Some(tasks.longest_seconds).filter(|it| is_known && *it > 0);
        }
        let attempt = self
            .last_attempt()
            .filter(|_| self.outcome() == Some(RunOutcome::Succeeded))?;
        let seconds = attempt
            .last
            .as_ref()?
            .since
            .since(attempt.launched_at)
            .as_secs();
        u32::try_from((seconds + 1).next_power_of_two()).ok()
    }

    /// Returns whether the run has ever had a task. From then on it blocks other runs of a
    /// non-concurrent job, even between attempts.
    pub fn has_started(&self) -> bool {
        // Failed attempts may have been pruned.
        !self.attempts.is_empty() || self.failures > 0
    }

    /// Returns the most recent attempt.
    pub fn last_attempt(&self) -> Option<&Attempt> {
        self.attempts.last()
    }

    /// Returns the time from creation to end, as in Chronos' statistics. `None` if the run has not
    /// ended or never started.
    pub fn duration(&self) -> Option<Duration> {
        match self.state {
            RunState::Over { at, .. } if self.has_started() => Some(at.since(self.created_at())),
            _ => None,
        }
    }

    /// Returns when the run was created. IDs increase monotonically, so after a clock was ahead
    /// they can lie in the future; the first launch time is then used instead.
    pub fn created_at(&self) -> Timestamp {
        let first = self.attempts.first();
        first.map_or(self.id.at, |it| it.launched_at.min(self.id.at))
    }

    /// Starts an attempt whose task ID contains `task_timestamp`.
    pub fn start_attempt(&mut self, task_timestamp: Timestamp, attempt: Attempt) {
        self.stamp = Some(task_timestamp);
        self.state = RunState::Active;
        self.attempts.push(attempt);
        self.prune_attempts(MAX_RETAINED_ATTEMPTS);
    }

    /// Drops all but the latest `max_attempts` attempts.
    pub fn prune_attempts(&mut self, max_attempts: usize) {
        let excess = self.attempts.len().saturating_sub(max_attempts);
        self.attempts.drain(..excess);
    }
}
