//! What is to be looked at again, and when. Who is woken looks whether there is still a reason.

use crate::graph::JobName;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_driver_machine::{Instant, Moment};

/// Whom to wake.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// Something is to happen to a run of this job.
    Job(JobName),
    /// The masters are asked about all tasks.
    Reconcile,
}

/// At most one for each.
#[derive(Debug, Default)]
pub(super) struct Timers {
    order: BTreeSet<(Instant, Timer)>,
    at: BTreeMap<Timer, Instant>,
}

impl Timers {
    /// Wakes somebody then, and not at any other time.
    pub fn set(&mut self, at: Instant, timer: Timer) {
        if let Some(before) = self.at.insert(timer.clone(), at) {
            self.order.remove(&(before, timer.clone()));
        }
        self.order.insert((at, timer));
    }

    /// After some time.
    pub fn set_after(&mut self, now: Moment, after: Duration, timer: Timer) {
        self.set(now.at + after, timer);
    }

    /// When the next one is woken.
    pub fn next(&self) -> Option<Instant> {
        self.order.first().map(|(at, _)| *at)
    }

    /// One whose time has come.
    pub fn pop(&mut self, now: Instant) -> Option<Timer> {
        self.order.first().filter(|(at, _)| *at <= now)?;
        let (_, timer) = self.order.pop_first()?;
        self.at.remove(&timer);
        Some(timer)
    }
}
