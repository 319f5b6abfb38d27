//! What is to be looked at again, and when. Who is woken looks whether there is still a reason.

use crate::{DeploymentId, PathId, instance::InstanceId};
use std::{collections::BTreeSet, time::Duration};
use tepui_driver_machine::{Now, Timestamp};
use tepui_model::time::Instant;

/// Whom to wake.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SchedulerTimer {
    /// The pause of an app after failures may be over.
    Backoff(PathId),
    /// This incarnation should run by now.
    LaunchTimeout(InstanceId, u32),
    /// Its agent is not reached.
    Unreachable(InstanceId),
    /// A deployment may have lasted too long.
    DeploymentDeadline(DeploymentId),
    /// The masters are asked about all tasks.
    Reconcile,
    /// Agents that have offered nothing since the masters were reached again may be gone.
    SilentAgents,
    /// They are asked again about new tasks of which nothing is heard, after such a pause.
    ReconcileUnconfirmed(Duration),
}

/// All of them in order.
#[derive(Debug, Default)]
pub(super) struct TimerQueue(BTreeSet<(Instant, SchedulerTimer)>);

impl TimerQueue {
    pub fn set(&mut self, at: Instant, timer: SchedulerTimer) {
        self.0.insert((at, timer));
    }

    /// At a time of the calendar.
    pub fn set_at_wall_time(&mut self, now: Now, at: Timestamp, timer: SchedulerTimer) {
        self.set(now.monotonic + at.since(now.wall), timer);
    }

    /// After some time.
    pub fn set_after(&mut self, now: Now, delay: Duration, timer: SchedulerTimer) {
        self.set(now.monotonic + delay, timer);
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.0.first().map(|(at, _)| *at)
    }

    /// One whose time has come.
    pub fn pop_expired(&mut self, now: Instant) -> Option<SchedulerTimer> {
        let (at, _) = self.0.first()?;
        if *at > now {
            return None;
        }
        self.0.pop_first().map(|(_, timer)| timer)
    }
}
