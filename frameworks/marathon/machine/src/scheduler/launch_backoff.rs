//! Launch backoff: the exponentially growing delay before an app's tasks are relaunched after
//! failures (crash loop). Configured by `backoffSeconds`, `backoffFactor` and
//! `maxLaunchDelaySeconds`.

use super::{MarathonScheduler, offers::is_same_task, timers::SchedulerTimer};
use crate::{Instance, PathId, definition::LaunchBackoffConfig};
use std::time::Duration;
use tepui_framework_machine::{Now, Timestamp};
use tepui_model::time::Instant;

/// The launch backoff of one app. It is reset when the app's configuration changes or a client
/// requests it, and expires when no instance has failed or started running for
/// `maxLaunchDelaySeconds`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LaunchBackoff {
    /// The current delay.
    delay: Duration,
    /// No instance is launched before this time.
    pub until: Instant,
    /// `until` as wall-clock time, for the API.
    pub until_wall: Timestamp,
    /// When an instance last started running or failed.
    last_activity: Instant,
}

impl LaunchBackoff {
    /// Returns whether the backoff has not expired yet.
    pub fn is_current(&self, config: &LaunchBackoffConfig, now: Instant) -> bool {
        now.saturating_since(self.last_activity) <= Duration::from_secs(config.max_seconds.into())
    }

    /// Returns the backoff after one more failure.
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
                // A value that overflows `Duration` also exceeds the maximum delay.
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
    /// Starts or increases the launch backoff after a task of the app has failed or exited on its
    /// own. A failure of an outdated configuration says nothing about the one launched next.
    pub(super) fn increase_launch_backoff(&mut self, instance: &Instance) {
        let (id, now) = (&instance.id.app, self.now);
        let app_state = self.app_states.get_mut(id);
        let Some(app_state) = app_state else { return };
        let Some(app) = &app_state.app else { return };
        let is_current = app_state.is_current(instance);
        let (slot, config) = match &mut app_state.canary {
            Some(phase) if !is_current => (&mut phase.stable_backoff, &phase.stable.backoff),
            // An instance that an aborted restart left behind is outdated, but is relaunched as it is.
            _ if is_current || is_same_task(&instance.app, app) => {
                (&mut app_state.launch_backoff, &app.backoff)
            }
            _ => return,
        };
        let backoff = *slot.insert(LaunchBackoff::after_failure(*slot, config, now));
        self.timers
            .set(backoff.until, SchedulerTimer::Backoff(id.clone()));
    }

    /// Handles the end of a backoff. Offers may have kept coming for the other side of a canary
    /// release or for a change of a reservation, and have been declined.
    pub(super) fn end_launch_backoff(&mut self, id: PathId) {
        if self
            .app_states
            .get(&id)
            .is_some_and(|it| it.canary.is_some())
            || self.has_open_reservation_change(&id)
        {
            self.request_offers_again(&id);
        }
        self.dirty_apps.insert(id);
    }

    /// Records that an instance has started running. A failure long after this starts a new
    /// backoff.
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

    /// Resets the launch backoff, so that the next instance launches without delay. Returns whether
    /// any instance is waiting.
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
