//! What clients ask the machine to change, and what they are answered.
//!
//! What needs no more than the request is checked before (`api`); what rests on other jobs and on runs is
//! decided here, in the order in which it arrives.

use crate::{
    graph::JobName,
    job::{ChronosApiVersion, JobEndpoint},
    runs::{RunId, RunOverrides},
    schedule::ExcludedDays,
    state::VersionId,
};
use serde_json::Value;
use std::sync::Arc;
use tepui_driver_machine::Timestamp;

/// A change that a client asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum ChronosCommand {
    /// A job is to be this from now on. The body travels as JSON: what it means depends on what there is when
    /// its turn comes.
    DefineJob(DefineOptions, Value),
    /// A job is to be what it was from this time on, until somebody defined it anew.
    RestoreVersion(VersionId),
    /// A job is to go.
    DeleteJob(JobName, OrphanPolicy),
    /// A job is not to run by itself any more (`true`), or is again.
    SetDisabled(JobName, bool),
    /// A job is to run now, perhaps with other arguments than its own.
    StartRun(JobName, RunOverrides),
    /// A run that did not end well is to be tried again, in its workflow run.
    RetryRun(RunId),
    /// A run is to end, or not to begin.
    StopRun(RunId),
    /// A job counts as if it had run and succeeded.
    MarkSuccessful(JobName),
    /// The tasks of a job are to end.
    KillTasks(JobName),
    /// No run that waits is to begin.
    CancelQueuedRuns,
    /// What came of an `async` run is known.
    ReportAsyncResult {
        /// Names its task.
        task_id: String,
        /// Whether it was good.
        is_success: bool,
    },
    /// A calendar has these days from now on; without any there is none.
    SetCalendar(Arc<str>, Option<ExcludedDays>),
    /// Owners have been told all news up to this one.
    AcknowledgeNotifications(Timestamp),
    /// A task has processed so many more elements.
    ReportProgress {
        /// Of this job.
        job: JobName,
        /// Names it.
        task_id: String,
        /// How many.
        additional_elements: u64,
    },
}

/// How a job was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DefineOptions {
    /// Where to.
    pub endpoint: JobEndpoint,
    /// In whose words.
    pub api_version: ChronosApiVersion,
    /// What is to be there already.
    pub mode: WriteMode,
}

/// What a job that is sent may take the place of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    /// Of a job of its name, if there is one.
    CreateOrReplace,
    /// There has to be one.
    Replace,
    /// There has to be one, and what it has done stays, whatever the body says.
    ReplaceKeepingCounters,
    /// There must be none.
    Create,
}

/// What becomes of jobs whose parent goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OrphanPolicy {
    /// They take over what it ran after: its schedule, or its parents. As in Chronos.
    #[default]
    Inherit,
    /// They run after their other parents. Those that have none only run when they are started.
    Detach,
    /// Nothing, and the parent stays as well.
    Reject,
}

/// What came of an ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChronosReply {
    /// Done, or there was nothing to do.
    Done,
    /// This run waits from now on, or does already.
    Queued(RunId),
    /// There is no such job, and that is no mistake.
    NotFound,
    /// Nothing was done.
    Rejected(ChronosRejection),
}

/// Why nothing was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChronosRejection {
    /// The request makes no sense, or names what is not there: both are 400 in Chronos.
    Invalid(String),
    /// 507: no more can be kept.
    QuotaExceeded(String),
    /// 409: others are in its way.
    Conflict(String),
}
