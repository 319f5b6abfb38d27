//! Monotonic timers. A timer may be stale, so its handler rechecks whether there is work to do.

use crate::graph::JobName;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_framework_machine::{Instant, Now};

/// The action of a timer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ChronosTimer {
    /// Reconcile the runs of this job.
    Job(JobName),
    /// Reconcile all tasks with the master.
    ReconcileTasks,
}

/// Timers ordered by deadline, with at most one deadline per timer.
#[derive(Debug, Default)]
pub(super) struct ChronosTimerQueue {
    by_time: BTreeSet<(Instant, ChronosTimer)>,
    by_timer: BTreeMap<ChronosTimer, Instant>,
}

impl ChronosTimerQueue {
    /// Sets a timer, replacing its previous deadline.
    pub fn set(&mut self, at: Instant, timer: ChronosTimer) {
        if let Some(previous) = self.by_timer.insert(timer.clone(), at) {
            self.by_time.remove(&(previous, timer.clone()));
        }
        self.by_time.insert((at, timer));
    }

    /// Sets a timer to expire after `delay`.
    pub fn set_after(&mut self, now: Now, delay: Duration, timer: ChronosTimer) {
        self.set(now.monotonic + delay, timer);
    }

    /// Returns the earliest deadline.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Removes and returns the earliest expired timer.
    pub fn pop_expired(&mut self, now: Instant) -> Option<ChronosTimer> {
        self.by_time.first().filter(|(at, _)| *at <= now)?;
        let (_, timer) = self.by_time.pop_first()?;
        self.by_timer.remove(&timer);
        Some(timer)
    }
}
