//! A priority queue of the next due time of each job, in wall-clock time.

use crate::graph::JobName;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_framework_machine::{Instant, Now, Timestamp};

/// How often the wall clock is checked while a due time is pending. Clock adjustments cause no
/// notification.
const WALL_CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Jobs ordered by their next due time, with at most one entry per job.
#[derive(Debug, Default)]
pub(super) struct DueQueue {
    by_time: BTreeSet<(Timestamp, JobName)>,
    by_job: BTreeMap<JobName, Timestamp>,
}

impl DueQueue {
    /// Builds the queue in bulk.
    pub fn from_due_times(due_times: Vec<(JobName, Timestamp)>) -> DueQueue {
        DueQueue {
            by_time: due_times
                .iter()
                .map(|(job, at)| (*at, job.clone()))
                .collect(),
            by_job: due_times.into_iter().collect(),
        }
    }

    /// Sets the job's next due time, replacing any previous one. `None` removes the job.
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

    /// Removes and returns the earliest job that is due at `now`.
    pub fn pop_due(&mut self, now: Timestamp) -> Option<JobName> {
        self.by_time.first().filter(|(at, _)| *at <= now)?;
        let (_, job) = self.by_time.pop_first()?;
        self.by_job.remove(&job);
        Some(job)
    }

    /// Returns when the queue must be polled next.
    pub fn next_deadline(&self, now: Now) -> Option<Instant> {
        let (at, _) = self.by_time.first()?;
        Some(now.monotonic + at.since(now.wall).min(WALL_CLOCK_POLL_INTERVAL))
    }
}
