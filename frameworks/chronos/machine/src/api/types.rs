//! The response bodies that the handlers write and the CLI reads.
//!
//! The server borrows from its state, and a client owns what it reads. The server may be of another
//! release: a missing key has its default value, an unknown key is ignored, and every enum accepts
//! unknown variants. Clients read only the public fields.

pub use crate::runs::{IndexRanges, RunCause, SkipReason, TaskUsage};

use crate::{graph::JobName, job::EnvironmentVariable, runs::StopReason};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};
use tepui_framework_machine::Timestamp;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A value of an enum to which a later release may add variants.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum OrUnknown<T> {
    /// A variant of this release.
    Known(T),
    /// Anything else, as it was received.
    Unknown(Value),
}

/// The response of `/tepui/v1/jobs`: a full snapshot of the job list, or a delta.
#[derive(Serialize, Deserialize)]
pub struct JobListUpdate<'a, Row = JobRow<'a>> {
    /// All jobs, or those that changed.
    pub jobs: Vec<Row>,
    /// Deleted jobs.
    #[serde(skip_deserializing, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) gone: BTreeSet<&'a JobName>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) framework: Option<&'a str>,
    /// Whether email notifications are enabled. Set only in a full snapshot.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) mail: Option<bool>,
    #[serde(skip_deserializing, skip_serializing_if = "is_default")]
    pub(super) past: bool,
    #[serde(skip_deserializing)]
    pub(super) at: f64,
}

/// One row of the job list. Fields that are zero, empty or false are omitted.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobRow<'a> {
    /// The job's name.
    pub name: Cow<'a, str>,
    /// The schedule's expression, which reflects its progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The schedule's time zone.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub zone: Cow<'a, str>,
    /// The job's parents. A scheduled job can have parents too, if it inherited the schedule from a
    /// deleted parent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<Cow<'a, str>>,
    /// The job runs after any one of its parents, instead of all.
    #[serde(skip_serializing_if = "is_default")]
    pub any: bool,
    /// Calendars on whose days the job does not run.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub calendars: Cow<'a, [String]>,
    #[serde(skip_deserializing, skip_serializing_if = "str::is_empty")]
    pub(super) owner: &'a str,
    /// The job does not run automatically.
    #[serde(skip_serializing_if = "is_default")]
    pub disabled: bool,
    /// Number of queued runs.
    #[serde(skip_serializing_if = "is_default")]
    pub queued: u32,
    /// Number of runs in progress.
    #[serde(skip_serializing_if = "is_default")]
    pub running: u32,
    /// The next due time, in seconds since the epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<f64>,
    /// The outcome of the last run that was not skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<Cow<'a, str>>,
    /// When that run ended, in seconds since the epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended: Option<f64>,
    /// One letter for the outcome of each recent run, oldest first.
    #[serde(skip_deserializing, skip_serializing_if = "str::is_empty")]
    pub(super) recent: String,
}

/// The response of `/tepui/v1/coming/NAME`.
#[derive(Serialize, Deserialize)]
pub struct NextRunsJson {
    /// The next due times, in the job's time zone.
    pub runs: Vec<String>,
}

/// The response of `/tepui/v1/preview`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PreviewJson {
    /// The whole definition of the existing job, with `apply=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<Value>,
    /// Set, as the only field, if the definition is invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub faults: Option<Vec<FieldErrorsJson>>,
    /// The fields that are ignored or reinterpreted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notices: Option<Vec<FieldErrorsJson>>,
    /// The next due times, in the job's time zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runs: Option<Vec<String>>,
    /// What `current` would become.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated: Option<Value>,
}

/// The errors or warnings about one field.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FieldErrorsJson {
    /// The messages.
    pub errors: Vec<String>,
    /// The field, such as `/container/volumes(0)/mode`.
    pub path: String,
}

/// The response to starting a run.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StartedRunJson {
    /// The run's ID.
    pub run: String,
}

/// A run as listed by `job/NAME/runs`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RunJson<'a> {
    /// The run's ID, such as `backup@1797000000123`.
    pub id: String,
    /// What triggered it.
    pub cause: Option<OrUnknown<RunCause>>,
    /// Its lifecycle state.
    pub state: Option<RunStateJson>,
    /// The name of its state or, once it has ended, of its outcome.
    pub status: Cow<'a, str>,
    /// Set while it is queued.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<WaitReasonJson<'a>>,
    /// Set while it waits only for an offer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<QueuePlaceJson>,
    /// The most recent attempts, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<AttemptJson<'a>>,
    /// The exit status of the last attempt's command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_status: Option<i32>,
    /// The progress of an array or gang.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks: Option<TaskCountsJson>,
    /// Set for a member of an array or gang.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u32>,
    /// What the last attempt has used; for an array or gang, the most of any one task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage: Option<TaskUsage>,
    /// The ID of the run that began its workflow run. A retry has that of the run that it repeats.
    pub flow: String,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) arguments: Option<String>,
    #[serde(skip_deserializing, skip_serializing_if = "<[_]>::is_empty")]
    pub(super) environment_variables: Cow<'a, [EnvironmentVariable]>,
    #[serde(skip_deserializing, skip_serializing_if = "is_default")]
    pub(super) is_wanted: bool,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) stop: Option<StopReason>,
    /// The timestamp in the ID of its latest task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Timestamp>,
    #[serde(skip_deserializing, skip_serializing_if = "is_default")]
    pub(super) failures: u32,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) page: Option<String>,
}

impl RunJson<'_> {
    /// Returns the cause, if this release knows it.
    pub fn known_cause(&self) -> Option<&RunCause> {
        match &self.cause {
            Some(OrUnknown::Known(cause)) => Some(cause),
            _ => None,
        }
    }
}

/// The number of a run's indexes in each state.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskCountsJson {
    /// Whether the run is a gang.
    pub gang: bool,
    /// All indexes.
    pub count: u32,
    /// Those that have not started.
    pub pending: u32,
    /// Those that wait for another attempt.
    pub waiting: u32,
    /// Those that have a task.
    pub running: u32,
    /// Those that have succeeded, also in the run that this one retries.
    pub succeeded: u32,
    /// Those that have used up their retries.
    pub failed: u32,
    /// Those that were killed.
    pub killed: u32,
}

/// The response of `job/NAME/runs/RUN/tasks`.
#[derive(Serialize, Deserialize)]
pub struct RunTasksJson<Row> {
    /// The indexes by status. Those that are not listed have succeeded.
    pub indexes: BTreeMap<String, IndexRanges>,
    /// The selected members.
    pub tasks: Vec<Row>,
}

/// The lifecycle state of a run.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RunStateJson {
    /// The terminal state.
    Over {
        /// When the run ended.
        at: Timestamp,
        /// How it ended.
        end: RunOutcomeJson,
    },
    /// Another state, which [`RunJson::status`] names.
    #[serde(untagged)]
    Other(Value),
}

/// How a run ended.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RunOutcomeJson {
    /// The run never started.
    Skipped(OrUnknown<SkipReason>),
    /// Another outcome, which [`RunJson::status`] names.
    #[serde(untagged)]
    Other(Value),
}

/// What a queued run is waiting for.
#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "camelCase")]
pub enum WaitReasonJson<'a> {
    /// The retry delay.
    Attempt {
        /// The earliest time of the next attempt.
        until: Timestamp,
    },
    /// Another run of the job.
    Run {
        /// That run's ID.
        run: String,
    },
    /// The job's role is rejected, the storage quota is full, or its gang can never fit.
    Role {
        /// The message for users.
        reason: Cow<'a, str>,
    },
    /// A matching offer. The fields are set once an offer has been declined.
    Offers {
        /// Marathon's name for the last mismatch, such as `InsufficientCpus`.
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<Cow<'a, str>>,
        /// The number of declined offers.
        #[serde(skip_serializing_if = "Option::is_none")]
        offers: Option<u32>,
        /// When the last was declined.
        #[serde(skip_serializing_if = "Option::is_none")]
        at: Option<Timestamp>,
    },
    /// A kind of a later release.
    #[serde(other)]
    Unknown,
}

/// Where a run is in the queue of its role.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct QueuePlaceJson {
    /// The job's role.
    pub role: String,
    /// The run's place, from 1.
    pub place: usize,
    /// The length of the role's queue.
    pub queued: usize,
    /// The agent on which room is held for the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<HeldAgentJson>,
}

/// An agent on which room is held.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HeldAgentJson {
    /// The agent's ID.
    pub agent_id: String,
    /// The agent's host name.
    pub hostname: String,
}

/// The response of `/tepui/v1/queue`.
#[derive(Serialize, Deserialize)]
pub struct RunQueueJson<Row> {
    /// The first runs of each role, by role and place.
    pub runs: Vec<Row>,
    /// The number of queued runs, including those beyond the limit.
    #[serde(default)]
    pub total: usize,
    /// The scheduler's framework ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub framework: Option<String>,
}

/// A run as listed by `/tepui/v1/queue`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QueuedRunJson<'a> {
    /// The run's ID.
    pub id: String,
    /// Its role and place.
    #[serde(flatten)]
    pub queue: QueuePlaceJson,
    /// The job's `owner`.
    pub owner: Cow<'a, str>,
    /// The job's `priority`.
    pub priority: i32,
    /// The job's `highPriority`.
    pub high_priority: bool,
    /// CPU cores.
    pub cpus: f64,
    /// Memory, in MB.
    pub mem: f64,
    /// Disk, in MB.
    pub disk: f64,
    /// GPUs.
    pub gpus: f64,
    /// The progress of an array or gang.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks: Option<TaskCountsJson>,
    /// When the run was created, which is when its wait began.
    pub since: Option<Timestamp>,
    /// How long it is expected to take, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expected_seconds: Option<u64>,
    /// Whether it has waited so long that shorter runs no longer come before it.
    pub overdue: bool,
    /// Why it has not started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<WaitReasonJson<'a>>,
}

/// One attempt of a run.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AttemptJson<'a> {
    /// The ID of its task.
    pub task_id: Cow<'a, str>,
    /// The agent's host name.
    pub hostname: Cow<'a, str>,
    /// When the task was launched.
    pub launched_at: Option<Timestamp>,
    /// The latest status of the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<AttemptStatusJson<'a>>,
    /// The tail of the task's output.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub last_lines: Cow<'a, str>,
    #[serde(skip_deserializing)]
    pub(super) number: u32,
    /// The agent's ID.
    pub agent_id: Cow<'a, str>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) started_at: Option<Timestamp>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) report: Option<bool>,
    #[serde(skip_deserializing, skip_serializing_if = "is_default")]
    pub(super) processed: u64,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) stdout: Option<String>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) stderr: Option<String>,
}

/// The latest status of an attempt's task.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AttemptStatusJson<'a> {
    /// The message of the status update.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub message: Cow<'a, str>,
    #[serde(skip_deserializing)]
    pub(super) state: &'a str,
    #[serde(skip_deserializing)]
    pub(super) since: Timestamp,
}

/// The parts of a job's definition that the CLI interprets. Other fields need no entry here. It
/// cannot be serialized, so a client cannot write it back and lose them.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct JobSummary {
    /// The job's name.
    pub name: String,
    /// Free text.
    pub description: String,
    /// The addresses to notify of failures.
    pub owner: String,
    /// The shell command or program.
    pub command: String,
    /// The command's arguments.
    pub arguments: Vec<String>,
    /// The command's environment.
    pub environment_variables: Vec<VariableSummary>,
    /// Set if the job has an image.
    pub container: Option<JobContainerSummary>,
    /// The job does not run automatically.
    pub disabled: bool,
    /// CPU cores per task.
    pub cpus: f64,
    /// Memory per task, in MB.
    pub mem: f64,
    /// Disk per task, in MB.
    pub disk: f64,
    /// GPUs per task.
    pub gpus: f64,
    /// The number of successful runs.
    pub success_count: i64,
    /// The number of failed runs.
    pub error_count: i64,
    /// The time of the last success, or empty.
    pub last_success: String,
    /// The time of the last failure, or empty.
    pub last_error: String,
}

/// An environment variable of a job.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct VariableSummary {
    /// The variable's name.
    pub name: String,
    /// Empty if it is a secret.
    pub value: String,
}

/// A job's container.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct JobContainerSummary {
    /// The image's name.
    pub image: String,
}

pub use crate::job::{Dependency, DependencyCondition, IndexRange, SentFile, Submission};

/// The body of `POST submissions`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SubmissionRequest {
    /// A job's definition without a schedule. The script's ID is appended to its name.
    pub job: serde_json::Value,
    /// The script.
    pub submission: Submission,
}

/// The response to it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubmittedJson {
    /// The script's ID.
    pub id: u64,
    /// The name of its job.
    pub name: String,
    /// The seconds for which a script without a time limit may run, if the operator has limited that.
    pub default_time_limit: Option<u64>,
}
