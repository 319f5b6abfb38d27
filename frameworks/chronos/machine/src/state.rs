//! Everything that is stored, and what readers see of a leadership beside it.
//!
//! Maps share their nodes, and what is in them is behind `Arc`: a copy costs next to nothing and stays as
//! it is.

use crate::{
    Job,
    graph::{Graph, JobName},
    scheduler::demand::AllNeeds,
    notification::News,
    runs::{Run, RunId},
    schedule::Calendars,
};
use imbl::{OrdMap, OrdSet};
use std::{fmt, ops::RangeInclusive, sync::Arc};
use tepui_driver_machine::{Timestamp, offer_demand::Refused};

/// Names a definition by its job and its time, as runs are named.
pub type VersionId = RunId;

/// What is stored.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// By name.
    pub jobs: OrdMap<JobName, Arc<Job>>,
    /// Who runs after whom.
    pub graph: Graph,
    /// Days on which some jobs do not run.
    pub calendars: Calendars,
    /// Former definitions, by when they were made.
    pub versions: OrdMap<VersionId, Arc<Job>>,
    /// What owners are still to be told, by when it happened.
    pub news: OrdMap<Timestamp, Arc<News>>,
    /// Runs that are not over, and the last ones that are; also of removed jobs, while a task is left.
    pub runs: OrdMap<RunId, Arc<Run>>,
}

impl State {
    /// Whether all parents of a job are there.
    pub fn is_complete(&self, job: &Job) -> bool {
        let mut parents = job.parents().iter();
        parents.all(|it| self.jobs.contains_key(it.as_str()))
    }

    /// The runs of a job, the oldest first.
    pub fn runs_of<'a>(
        &'a self,
        job: &'a JobName,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<Run>> + Clone {
        self.runs.range(all_of(job)).map(|(_, run)| run)
    }

    /// The former definitions of a job, the oldest first.
    pub fn versions_of<'a>(
        &'a self,
        job: &'a JobName,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<Job>> {
        self.versions.range(all_of(job)).map(|(_, job)| job)
    }
}

fn all_of(job: &JobName) -> RangeInclusive<RunId> {
    let id = |at| RunId {
        job: job.clone(),
        at: Timestamp(at),
    };
    id(i64::MIN)..=id(i64::MAX)
}

/// What a job does right now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// Runs that wait.
    pub queued: u32,
    /// Runs that have a task.
    pub running: u32,
}

impl fmt::Display for Activity {
    /// `idle`, `queued` or `2 running`.
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.running, self.queued) {
            (0, 0) => to.write_str("idle"),
            (0, _) => to.write_str("queued"),
            (running, _) => write!(to, "{running} running"),
        }
    }
}

/// What readers see: what is stored, and what this leadership knows beside it.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// What is stored.
    pub state: State,
    /// Jobs with runs that are not over.
    pub activity: OrdMap<JobName, Activity>,
    /// What runs need, and why they do not get it.
    pub needs: AllNeeds,
    /// Roles of jobs that the masters do not take, and why.
    pub refused: Refused,
    /// Why nothing at all is started.
    pub obstacle: Option<&'static str>,
    /// Jobs that are due, and there is no room for a run.
    pub held: OrdSet<JobName>,
    /// As the masters named us.
    pub framework_id: Option<String>,
}

impl View {
    /// What the masters do not take of a job that waits for offers, and why: its role, or more rows.
    pub fn refused(&self, job: &JobName) -> Option<&str> {
        let role = || self.refused.get(self.needs.role(job)?);
        self.obstacle.or_else(|| role().map(String::as_str))
    }
}
