//! Pauses after failures: each is longer than the one before.

use super::{MarathonScheduler, timers::SchedulerTimer};
use crate::{PathId, definition::LaunchBackoffConfig};
use std::time::Duration;
use tepui_driver_machine::{Now, Timestamp};
use tepui_model::time::Instant;

/// The pause of one app. It is forgotten when its configuration changes, when somebody ends it, and when
/// nothing has failed for the longest time that a pause may last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LaunchBackoff {
    /// How long it is.
    delay: Duration,
    /// Until when nothing is launched.
    pub until: Instant,
    /// The same for people.
    pub until_wall: Timestamp,
    /// When an instance was last heard to run or to fail.
    last_activity: Instant,
}

impl LaunchBackoff {
    /// Whether it is not forgotten yet.
    pub fn is_current(&self, config: &LaunchBackoffConfig, now: Instant) -> bool {
        now.saturating_since(self.last_activity) <= Duration::from_secs(config.max_seconds.into())
    }

    /// The pause after one more failure.
    fn after_failure(
        previous: Option<LaunchBackoff>,
        config: &LaunchBackoffConfig,
        now: Now,
    ) -> LaunchBackoff {
        let max_delay = Duration::from_secs(config.max_seconds.into());
        let recent = previous.filter(|it| it.is_current(config, now.monotonic));
        let delay = match recent {
            None => Duration::from_secs(config.seconds.into()),
            Some(previous) => {
                let seconds = previous.delay.as_secs_f64() * config.factor;
                // More than any duration is more than the longest.
                Duration::try_from_secs_f64(seconds).unwrap_or(max_delay)
            }
        };
        let delay = delay.min(max_delay);
        LaunchBackoff {
            delay,
            until: now.monotonic + delay,
            until_wall: now.wall.after(delay),
            last_activity: now.monotonic,
        }
    }
}

impl MarathonScheduler {
    /// An instance of the present configuration has failed, or ended by itself.
    pub(super) fn increase_launch_backoff(&mut self, id: &PathId) {
        let now = self.now;
        let Some(app_state) = self.app_states.get_mut(id) else {
            return;
        };
        let Some(app) = &app_state.app else { return };
        let backoff = LaunchBackoff::after_failure(app_state.launch_backoff, &app.backoff, now);
        app_state.launch_backoff = Some(backoff);
        self.timers
            .set(backoff.until, SchedulerTimer::Backoff(id.clone()));
    }

    /// An instance runs: failures long after this are new ones.
    pub(super) fn touch_launch_backoff(&mut self, id: &PathId) {
        let now = self.now.monotonic;
        if let Some(backoff) = self
            .app_states
            .get_mut(id)
            .and_then(|it| it.launch_backoff.as_mut())
        {
            backoff.last_activity = now;
        }
    }

    /// The next instance is launched without a pause. Answers whether there was one that waits.
    pub(super) fn reset_launch_backoff(&mut self, id: &PathId) -> bool {
        let Some(app_state) = self.app_states.get_mut(id) else {
            return false;
        };
        app_state.launch_backoff = None;
        self.dirty_apps.insert(id.clone());
        app_state.instance_index.waiting_count() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn launch_backoff_grows_to_the_maximum_and_expires() {
        let config = LaunchBackoffConfig {
            seconds: 1,
            factor: 2.0,
            max_seconds: 5,
        };
        let mut now = Now {
            monotonic: Instant::ZERO,
            wall: Timestamp(0),
        };
        let mut backoff = None;
        let mut delays = Vec::new();
        for wait in [0, 1, 2, 4, 5, 6] {
            now.monotonic = now.monotonic + Duration::from_secs(wait);
            let next = LaunchBackoff::after_failure(backoff, &config, now);
            delays.push(next.until.saturating_since(now.monotonic).as_secs());
            backoff = Some(next);
        }
        assert_eq!(delays, [1, 2, 4, 5, 5, 1]);
    }
}
