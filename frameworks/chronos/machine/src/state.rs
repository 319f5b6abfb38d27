//! Everything that is stored, and what readers see of a leadership beside it.
//!
//! Maps share their nodes, and what is in them is behind `Arc`: a copy costs next to nothing and stays as
//! it is.

use crate::{
    Job,
    graph::{DependencyGraph, JobName},
    notification::OwnerNotification,
    runs::{Run, RunId},
    schedule::Calendars,
    scheduler::demand::DemandCache,
};
use imbl::{OrdMap, OrdSet};
use std::{fmt, ops::RangeInclusive, sync::Arc};
use tepui_driver_machine::{Timestamp, offer_demand::RejectedRoles};

/// Names a definition by its job and its time, as runs are named.
pub type VersionId = RunId;

/// What is stored.
#[derive(Clone, Debug, Default)]
pub struct ChronosState {
    /// By name.
    pub jobs: OrdMap<JobName, Arc<Job>>,
    /// Who runs after whom.
    pub graph: DependencyGraph,
    /// Days on which some jobs do not run.
    pub calendars: Calendars,
    /// Former definitions, by when they were made.
    pub versions: OrdMap<VersionId, Arc<Job>>,
    /// What owners are still to be told, by when it happened.
    pub notifications: OrdMap<Timestamp, Arc<OwnerNotification>>,
    /// Runs that are not over, and the last ones that are; also of removed jobs, while a task is left.
    pub runs: OrdMap<RunId, Arc<Run>>,
}

impl ChronosState {
    /// Whether all parents of a job are there.
    pub fn has_all_parents(&self, job: &Job) -> bool {
        let mut parents = job.parents().iter();
        parents.all(|it| self.jobs.contains_key(it.as_str()))
    }

    /// The runs of a job, the oldest first.
    pub fn runs_of<'a>(
        &'a self,
        job: &'a JobName,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<Run>> + Clone {
        self.runs.range(id_range(job)).map(|(_, run)| run)
    }

    /// The former definitions of a job, the oldest first.
    pub fn versions_of<'a>(
        &'a self,
        job: &'a JobName,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<Job>> {
        self.versions.range(id_range(job)).map(|(_, job)| job)
    }
}

fn id_range(job: &JobName) -> RangeInclusive<RunId> {
    let id = |at| RunId {
        job: job.clone(),
        at: Timestamp(at),
    };
    id(i64::MIN)..=id(i64::MAX)
}

/// What a job does right now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobActivity {
    /// Runs that wait.
    pub queued: u32,
    /// Runs that have a task.
    pub running: u32,
}

impl fmt::Display for JobActivity {
    /// `idle`, `queued` or `2 running`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.running, self.queued) {
            (0, 0) => f.write_str("idle"),
            (0, _) => f.write_str("queued"),
            (running, _) => write!(f, "{running} running"),
        }
    }
}

/// What readers see: what is stored, and what this leadership knows beside it.
#[derive(Clone, Debug, Default)]
pub struct ChronosView {
    /// What is stored.
    pub state: ChronosState,
    /// Jobs with runs that are not over.
    pub activity: OrdMap<JobName, JobActivity>,
    /// What runs need, and why they do not get it.
    pub demand: DemandCache,
    /// Roles of jobs that the masters do not take, and why.
    pub rejected_roles: RejectedRoles,
    /// Why nothing at all is started.
    pub launch_blocker: Option<&'static str>,
    /// Jobs that are due, and there is no room for a run.
    pub quota_blocked_jobs: OrdSet<JobName>,
    /// As the masters named us.
    pub framework_id: Option<String>,
}

impl ChronosView {
    /// What the masters do not take of a job that waits for offers, and why: its role, or more rows.
    pub fn blocked_reason(&self, job: &JobName) -> Option<&str> {
        let role = || self.rejected_roles.get(self.demand.role(job)?);
        self.launch_blocker.or_else(|| role().map(String::as_str))
    }
}
