//! Reads the monotonic and wall-clock time for the state machine.

use std::{
    future::Future,
    time::{SystemTime, UNIX_EPOCH},
};
use tepui_framework_machine::{Instant, Now, Timestamp};
use tokio::time;

/// A clock whose monotonic time starts at zero when it is created.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SchedulerClock(time::Instant);

impl SchedulerClock {
    pub fn start() -> SchedulerClock {
        SchedulerClock(time::Instant::now())
    }

    pub fn now(&self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH);
        let wall = wall.map_or(0, |it| i64::try_from(it.as_millis()).unwrap_or(i64::MAX));
        Now {
            monotonic: Instant::ZERO + self.0.elapsed(),
            wall: Timestamp(wall),
        }
    }

    /// Sleeps until `deadline`, or forever if it is `None`.
    pub fn sleep_until(&self, deadline: Option<Instant>) -> impl Future<Output = ()> + use<> {
        let deadline = deadline.map(|it| self.0 + (it - Instant::ZERO));
        async move {
            match deadline {
                Some(deadline) => time::sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        }
    }
}
