//! What is to be looked at again, and when. Who is woken looks whether there is still a reason.

use crate::graph::JobName;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_driver_machine::{Instant, Now};

/// Whom to wake.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ChronosTimer {
    /// Something is to happen to a run of this job.
    Job(JobName),
    /// The masters are asked about all tasks.
    ReconcileTasks,
}

/// At most one for each.
#[derive(Debug, Default)]
pub(super) struct ChronosTimerQueue {
    by_time: BTreeSet<(Instant, ChronosTimer)>,
    by_timer: BTreeMap<ChronosTimer, Instant>,
}

impl ChronosTimerQueue {
    /// Wakes somebody then, and not at any other time.
    pub fn set(&mut self, at: Instant, timer: ChronosTimer) {
        if let Some(previous) = self.by_timer.insert(timer.clone(), at) {
            self.by_time.remove(&(previous, timer.clone()));
        }
        self.by_time.insert((at, timer));
    }

    /// After some time.
    pub fn set_after(&mut self, now: Now, delay: Duration, timer: ChronosTimer) {
        self.set(now.monotonic + delay, timer);
    }

    /// When the next one is woken.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// One whose time has come.
    pub fn pop_expired(&mut self, now: Instant) -> Option<ChronosTimer> {
        self.by_time.first().filter(|(at, _)| *at <= now)?;
        let (_, timer) = self.by_time.pop_first()?;
        self.by_timer.remove(&timer);
        Some(timer)
    }
}
