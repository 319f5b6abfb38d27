//! What clients ask the machine to change, and what they are answered.
//!
//! What needs no more than the request is checked before (`api`); what rests on other jobs and on runs is
//! decided here, in the order in which it arrives.

use crate::{
    graph::JobName,
    job::{Dialect, Door},
    runs::{Given, RunId},
    schedule::Days,
    state::VersionId,
};
use serde_json::Value;
use std::sync::Arc;
use tepui_driver_machine::Timestamp;

/// A change that a client asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum Ask {
    /// A job is to be this from now on. The body travels as JSON: what it means depends on what there is when
    /// its turn comes.
    Define(Post, Value),
    /// A job is to be what it was from this time on, until somebody defined it anew.
    Restore(VersionId),
    /// A job is to go.
    Delete(JobName, Orphans),
    /// A job is not to run by itself any more (`true`), or is again.
    Disable(JobName, bool),
    /// A job is to run now, perhaps with other arguments than its own.
    Start(JobName, Given),
    /// A run that did not end well is to be tried again, in its workflow run.
    Repeat(RunId),
    /// A run is to end, or not to begin.
    Stop(RunId),
    /// A job counts as if it had run and succeeded.
    Succeed(JobName),
    /// The tasks of a job are to end.
    Kill(JobName),
    /// No run that waits is to begin.
    Cancel,
    /// What came of an `async` run is known.
    Report {
        /// Names its task.
        task_id: String,
        /// Whether it was good.
        is_success: bool,
    },
    /// A calendar has these days from now on; without any there is none.
    Close(Arc<str>, Option<Days>),
    /// Owners have been told all news up to this one.
    Told(Timestamp),
    /// A task has processed so many more elements.
    Progress {
        /// Of this job.
        job: JobName,
        /// Names it.
        task_id: String,
        /// How many.
        more: u64,
    },
}

/// How a job was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Post {
    /// Where to.
    pub door: Door,
    /// In whose words.
    pub dialect: Dialect,
    /// What is to be there already.
    pub place: Place,
}

/// What a job that is sent may take the place of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Of a job of its name, if there is one.
    Any,
    /// There has to be one.
    Taken,
    /// There has to be one, and what it has done stays, whatever the body says.
    Kept,
    /// There must be none.
    Free,
}

/// What becomes of jobs whose parent goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Orphans {
    /// They take over what it ran after: its schedule, or its parents. As in Chronos.
    #[default]
    Inherit,
    /// They run after their other parents. Those that have none only run when they are started.
    Detach,
    /// Nothing, and the parent stays as well.
    Refuse,
}

/// What came of an ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Done, or there was nothing to do.
    Done,
    /// This run waits from now on, or does already.
    Waits(RunId),
    /// There is no such job, and that is no mistake.
    Nothing,
    /// Nothing was done.
    Refused(Refusal),
}

/// Why nothing was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The request makes no sense, or names what is not there: both are 400 in Chronos.
    Invalid(String),
    /// 507: no more can be kept.
    Full(String),
    /// 409: others are in its way.
    Conflict(String),
}
