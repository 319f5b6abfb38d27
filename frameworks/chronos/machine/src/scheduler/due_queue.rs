//! When the next run of each job is due, by the clock on the wall.

use crate::graph::JobName;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_driver_machine::{Instant, Now, Timestamp};

/// The clock is looked at so often while something is to come: nobody says when it is set.
const WALL_CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// At most one time for each job.
#[derive(Debug, Default)]
pub(super) struct DueQueue {
    by_time: BTreeSet<(Timestamp, JobName)>,
    by_job: BTreeMap<JobName, Timestamp>,
}

impl DueQueue {
    /// Of many jobs, each with its time.
    pub fn from_due_times(due_times: Vec<(JobName, Timestamp)>) -> DueQueue {
        DueQueue {
            by_time: due_times
                .iter()
                .map(|(job, at)| (*at, job.clone()))
                .collect(),
            by_job: due_times.into_iter().collect(),
        }
    }

    /// A job is due then, and not at any other time; `None`: never.
    pub fn set(&mut self, job: &JobName, at: Option<Timestamp>) {
        let previous = match at {
            Some(at) => self.by_job.insert(job.clone(), at),
            None => self.by_job.remove(job),
        };
        if previous == at {
            return;
        }
        if let Some(previous) = previous {
            self.by_time.remove(&(previous, job.clone()));
        }
        self.by_time.extend(at.map(|it| (it, job.clone())));
    }

    /// A job that is due.
    pub fn pop_due(&mut self, now: Timestamp) -> Option<JobName> {
        self.by_time.first().filter(|(at, _)| *at <= now)?;
        let (_, job) = self.by_time.pop_first()?;
        self.by_job.remove(&job);
        Some(job)
    }

    /// When to look again.
    pub fn next_deadline(&self, now: Now) -> Option<Instant> {
        let (at, _) = self.by_time.first()?;
        Some(now.monotonic + at.since(now.wall).min(WALL_CLOCK_POLL_INTERVAL))
    }
}
