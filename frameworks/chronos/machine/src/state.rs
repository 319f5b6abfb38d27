//! The stored state of the scheduler, and the read view that adds the leader's volatile state.
//!
//! The maps are persistent data structures and their values are behind `Arc`, so a clone is a
//! cheap, immutable snapshot.

use crate::{
    Job,
    graph::{DependencyGraph, JobName},
    notification::OwnerNotification,
    runs::{MemberCounts, Run, RunId},
    schedule::Calendars,
    scheduler::{demand::DemandCache, places::QueueView},
    shares::JobPools,
};
use imbl::{OrdMap, OrdSet};
use std::{collections::BTreeMap, fmt, ops::RangeInclusive, sync::Arc};
use tepui_framework_machine::{Timestamp, offer_demand::RejectedRoles};

/// Identifies a job definition by job name and creation time, in the same form as a run ID.
pub type VersionId = RunId;

/// The state that is stored in the masters' state service.
#[derive(Clone, Debug, Default)]
pub struct ChronosState {
    /// Jobs by name.
    pub jobs: OrdMap<JobName, Arc<Job>>,
    /// The dependency graph of the jobs.
    pub graph: DependencyGraph,
    /// Named calendars of excluded days.
    pub calendars: Calendars,
    /// Previous job definitions, by job and creation time.
    pub versions: OrdMap<VersionId, Arc<Job>>,
    /// Pending notifications to job owners, by event time.
    pub notifications: OrdMap<Timestamp, Arc<OwnerNotification>>,
    /// Unfinished runs and the most recent finished ones. Includes runs of removed jobs while they
    /// still have a task.
    pub runs: OrdMap<RunId, Arc<Run>>,
    /// The members of those runs that are arrays or gangs.
    pub members: OrdMap<RunId, Arc<Run>>,
}

impl ChronosState {
    /// Returns whether all parents of `job` exist.
    pub fn has_all_parents(&self, job: &Job) -> bool {
        let mut parents = job.parents().iter();
        parents.all(|it| self.jobs.contains_key(it.as_str()))
    }

    /// Returns the runs of a job, oldest first.
    pub fn runs_of<'a>(
        &'a self,
        job: &'a JobName,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<Run>> + Clone {
        self.runs.range(id_range(job)).map(|(_, run)| run)
    }

    /// Returns a run or a member.
    pub fn run(&self, id: &RunId) -> Option<&Arc<Run>> {
        match id.index {
            Some(_) => self.members.get(id),
            None => self.runs.get(id),
        }
    }

    /// Returns the members of a run, by index.
    pub fn members_of(&self, run: &RunId) -> impl Iterator<Item = &Arc<Run>> + use<'_> {
        self.members.range(run.members()).map(|(_, member)| member)
    }

    /// Returns the previous definitions of a job, oldest first.
    pub fn versions_of<'a>(
        &'a self,
        job: &'a JobName,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<Job>> {
        self.versions.range(id_range(job)).map(|(_, job)| job)
    }
}

fn id_range(job: &JobName) -> RangeInclusive<RunId> {
    let id = |at| RunId::new(job.clone(), Timestamp(at));
    id(i64::MIN)..=id(i64::MAX)
}

/// The number of queued and running runs of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobActivity {
    /// The number of runs waiting to launch.
    pub queued: u32,
    /// The number of runs that have a task.
    pub running: u32,
}

impl fmt::Display for JobActivity {
    /// Formats as `idle`, `queued` or `2 running`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.running, self.queued) {
            (0, 0) => f.write_str("idle"),
            (0, _) => f.write_str("queued"),
            (running, _) => write!(f, "{running} running"),
        }
    }
}

/// The read view: the stored state plus the volatile state of the current leader term.
#[derive(Clone, Debug, Default)]
pub struct ChronosView {
    /// The stored state.
    pub state: ChronosState,
    /// Run counts of the jobs that have unfinished runs.
    pub activity: OrdMap<JobName, JobActivity>,
    /// Member counts of the runs that have members.
    pub member_counts: OrdMap<RunId, MemberCounts>,
    /// Why the gangs of these jobs would not fit even into an empty cluster.
    pub unplaceable: Arc<BTreeMap<String, String>>,
    /// The number of runs of each job that wait only for an offer. An array counts once for each
    /// index that may start.
    pub ready_runs: OrdMap<JobName, u32>,
    /// The order of those runs.
    pub queue: QueueView,
    /// The resources that queued runs need, and why offers did not match.
    pub demand: DemandCache,
    /// Job roles that the master has rejected, with the reason.
    pub rejected_roles: RejectedRoles,
    /// The reason why all launches are blocked, if the storage quota is nearly exhausted.
    pub launch_blocker: Option<&'static str>,
    /// Jobs that are due but have no run yet because the storage quota is nearly exhausted.
    pub quota_blocked_jobs: OrdSet<JobName>,
    /// The framework ID. It is known before the scheduler has subscribed.
    pub framework_id: Option<String>,
    /// The use of what teams share.
    pub pools: JobPools,
    /// The jobs that were left out because they run as someone other than the reader.
    pub private_jobs: OrdSet<JobName>,
}

impl ChronosView {
    /// Returns why a job that is waiting for offers cannot launch: the storage quota is exhausted,
    /// or the master rejected its role.
    pub fn blocked_reason(&self, job: &JobName) -> Option<&str> {
        let role = || self.rejected_roles.get(self.demand.role(job)?);
        self.launch_blocker.or_else(|| role().map(String::as_str))
    }
}
