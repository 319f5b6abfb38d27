//! When the next run of each job is due, by the clock on the wall.

use crate::graph::JobName;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_driver_machine::{Instant, Moment, Timestamp};

/// The clock is looked at so often while something is to come: nobody says when it is set.
const GLANCE: Duration = Duration::from_secs(10);

/// At most one time for each job.
#[derive(Debug, Default)]
pub(super) struct Calendar {
    order: BTreeSet<(Timestamp, JobName)>,
    at: BTreeMap<JobName, Timestamp>,
}

impl Calendar {
    /// Of many jobs, each with its time.
    pub fn of(all: Vec<(JobName, Timestamp)>) -> Calendar {
        Calendar {
            order: all.iter().map(|(job, at)| (*at, job.clone())).collect(),
            at: all.into_iter().collect(),
        }
    }

    /// A job is due then, and not at any other time; `None`: never.
    pub fn set(&mut self, job: &JobName, at: Option<Timestamp>) {
        let before = match at {
            Some(at) => self.at.insert(job.clone(), at),
            None => self.at.remove(job),
        };
        if before == at {
            return;
        }
        if let Some(before) = before {
            self.order.remove(&(before, job.clone()));
        }
        self.order.extend(at.map(|it| (it, job.clone())));
    }

    /// A job that is due.
    pub fn pop(&mut self, now: Timestamp) -> Option<JobName> {
        self.order.first().filter(|(at, _)| *at <= now)?;
        let (_, job) = self.order.pop_first()?;
        self.at.remove(&job);
        Some(job)
    }

    /// When to look again.
    pub fn next_deadline(&self, now: Moment) -> Option<Instant> {
        let (at, _) = self.order.first()?;
        Some(now.at + at.since(now.wall).min(GLANCE))
    }
}
