//! What is to be looked at again, and when. Who is woken looks whether there is still a reason.

use crate::{DeploymentId, PathId, instance::InstanceId};
use std::{collections::BTreeSet, time::Duration};
use tepui_driver_machine::{Moment, Timestamp};
use tepui_model::time::Instant;

/// Whom to wake.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The pause of an app after failures may be over.
    Pause(PathId),
    /// This incarnation should run by now.
    Launch(InstanceId, u32),
    /// Its agent is not reached.
    Lost(InstanceId),
    /// A deployment may have lasted too long.
    Deployment(DeploymentId),
    /// The masters are asked about all tasks.
    Reconcile,
    /// Agents that have offered nothing since the masters were reached again may be gone.
    Homes,
    /// They are asked again about new tasks of which nothing is heard, after such a pause.
    Unheard(Duration),
}

/// All of them in order.
#[derive(Debug, Default)]
pub(super) struct Timers(BTreeSet<(Instant, Timer)>);

impl Timers {
    pub fn set(&mut self, at: Instant, timer: Timer) {
        self.0.insert((at, timer));
    }

    /// At a time of the calendar.
    pub fn set_wall(&mut self, now: Moment, at: Timestamp, timer: Timer) {
        self.set(now.at + at.since(now.wall), timer);
    }

    /// After some time.
    pub fn set_after(&mut self, now: Moment, after: Duration, timer: Timer) {
        self.set(now.at + after, timer);
    }

    pub fn next(&self) -> Option<Instant> {
        self.0.first().map(|(at, _)| *at)
    }

    /// One whose time has come.
    pub fn pop(&mut self, now: Instant) -> Option<Timer> {
        let (at, _) = self.0.first()?;
        if *at > now {
            return None;
        }
        self.0.pop_first().map(|(_, timer)| timer)
    }
}
