//! Client commands to the state machine, and their replies.
//!
//! Validation that needs only the request happens earlier, in `api`. Everything that depends on
//! other jobs or on runs is decided by the state machine, in order of arrival.

use crate::{
    graph::JobName,
    job::{ChronosApiVersion, JobEndpoint, Submission},
    runs::{RunId, RunOverrides},
    schedule::ExcludedDays,
    state::VersionId,
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_framework_machine::Timestamp;

/// A state change requested by a client.
#[derive(Clone, Debug, PartialEq)]
pub enum ChronosCommand {
    /// Creates or replaces a job. The body stays unparsed JSON because its meaning depends on the
    /// state when the command is applied.
    DefineJob(DefineOptions, Value),
    /// Queues a script. The name in the definition is completed by its ID.
    Submit(Value, Box<Submission>),
    /// Rolls a job back to an earlier version of its definition.
    RestoreVersion(VersionId),
    /// Deletes a job.
    DeleteJob(JobName, OrphanPolicy),
    /// Disables (`true`) or enables (`false`) the automatic runs of a job.
    SetDisabled(JobName, bool),
    /// Sets how often each parent of an imported job has succeeded, which decides when it runs next.
    SetParentSuccesses(JobName, BTreeMap<String, u32>),
    /// Runs a job now, optionally with overridden arguments and environment variables.
    StartRun(JobName, RunOverrides),
    /// Retries an unsuccessful run within the same workflow run.
    RetryRun(RunId),
    /// Kills a run, or cancels it if it has not started.
    StopRun(RunId),
    /// Records a success for a job without running it.
    MarkSuccessful(JobName),
    /// Kills the tasks of a job.
    KillTasks(JobName),
    /// Cancels all queued runs that have not started.
    CancelQueuedRuns,
    /// Reports the result of an `async` run.
    ReportAsyncResult {
        /// The ID of the run's task.
        task_id: String,
        /// Whether the run succeeded.
        is_success: bool,
    },
    /// Sets the days of a calendar; `None` deletes the calendar.
    SetCalendar(Arc<str>, Option<ExcludedDays>),
    /// Marks all notifications up to and including this time as delivered.
    AcknowledgeNotifications(Timestamp),
    /// Passes on the master's report of failed agents.
    ReportAgentHealth {
        /// The IDs of the agents that have been silent for longer than the ping timeout.
        timed_out: BTreeSet<String>,
        /// Whether so many agents are missing that the network is the likely cause.
        is_partition_suspected: bool,
    },
    /// Says, by job, why its gang would not fit even into an empty cluster.
    ReportUnplaceable(BTreeMap<String, String>),
    /// Adds to the number of elements that a task has processed.
    ReportProgress {
        /// The task's job.
        job: JobName,
        /// The ID of the task.
        task_id: String,
        /// Elements processed since the last report.
        additional_elements: u64,
    },
    /// Applies a command unless its job's team would exceed a share.
    WithinShares(Box<ChronosCommand>),
}

impl ChronosCommand {
    /// Returns the job that the command is about, if it is about one.
    pub fn job(&self) -> Option<String> {
        use ChronosCommand::*;
        match self {
            DefineJob(_, body) | Submit(body, _) => crate::job::job_name(body),
            RestoreVersion(id) | RetryRun(id) | StopRun(id) => Some(id.job.to_string()),
            DeleteJob(job, _)
            | SetDisabled(job, _)
            | SetParentSuccesses(job, _)
            | StartRun(job, _)
            | MarkSuccessful(job)
            | KillTasks(job)
            | ReportProgress { job, .. } => Some(job.to_string()),
            ReportAsyncResult { task_id, .. } => task_id.split(':').nth(3).map(str::to_owned),
            WithinShares(command) => command.job(),
            CancelQueuedRuns
            | SetCalendar(..)
            | AcknowledgeNotifications(_)
            | ReportAgentHealth { .. }
            | ReportUnplaceable(_) => None,
        }
    }
}

/// How a job definition was submitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DefineOptions {
    /// The endpoint that received it.
    pub endpoint: JobEndpoint,
    /// The API version of the request.
    pub api_version: ChronosApiVersion,
    /// Whether the job may or must exist already.
    pub mode: WriteMode,
}

/// How a submitted definition treats an existing job of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    /// Creates the job, or replaces it if it exists.
    CreateOrReplace,
    /// The job must exist.
    Replace,
    /// The job must exist, and it keeps its counters regardless of the body.
    ReplaceKeepingCounters,
    /// The job must exist, and is updated as described at [`Job::applied_to`](crate::Job::applied_to).
    Apply,
    /// The job must not exist.
    Create,
}

/// How the children of a deleted job are handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OrphanPolicy {
    /// The children inherit the deleted job's schedule or parents, as in Chronos.
    #[default]
    Inherit,
    /// The children keep only their other parents. A child that has none left runs only when
    /// started manually.
    Detach,
    /// The deletion is rejected if the job has children.
    Reject,
}

/// The result of a [`ChronosCommand`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChronosReply {
    /// The command was applied, or there was nothing to do.
    Done,
    /// This run was queued, or was in the queue already.
    Queued(RunId),
    /// The job or task does not exist, which is not an error for this command.
    NotFound,
    /// The command was rejected and changed nothing.
    Rejected(ChronosRejection),
}

/// Why a command was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChronosRejection {
    /// 400: the request is invalid or names something that does not exist. Chronos uses this status
    /// for both.
    Invalid(String),
    /// 507: the storage quota is exhausted.
    QuotaExceeded(String),
    /// 409: the command conflicts with existing jobs or runs.
    Conflict(String),
}
