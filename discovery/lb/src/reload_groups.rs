//! Lets services that are created in quick succession share a reload of HAProxy.
//!
//! A reload takes longer with each service, and leaves an old worker behind. A single new service
//! is loaded at once. Those that follow it closely wait until no further one has come for a moment.

use std::time::Duration;
use tokio::time::Instant;

/// A group ends when no backend was added for this long.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// The longest that a new backend waits.
const MAX_WAIT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct ReloadGroups {
    last_reload: Option<Instant>,
    waiting: Option<Group>,
}

/// New backends that wait for their reload.
#[derive(Clone, Copy, Debug)]
struct Group {
    since: Instant,
    /// The number of backends in the plan, and since when.
    backends: usize,
    grown_at: Instant,
}

impl ReloadGroups {
    /// Returns when the waiting backends are due, if there are any.
    pub fn due_at(&self) -> Option<Instant> {
        self.waiting
            .map(|group| (group.grown_at + QUIET_TIME).min(group.since + MAX_WAIT))
    }

    /// Decides on a plan with this many backends, which only adds to the loaded one.
    pub fn should_wait(&mut self, backends: usize, now: Instant) -> bool {
        match &mut self.waiting {
            Some(group) if group.backends == backends => {}
            Some(group) => (group.backends, group.grown_at) = (backends, now),
            None if self.last_reload.is_some_and(|at| now < at + QUIET_TIME) => {
                self.waiting = Some(Group {
                    since: now,
                    backends,
                    grown_at: now,
                });
            }
            None => {}
        }
        self.due_at().is_some_and(|due_at| now < due_at)
    }

    pub fn stop_waiting(&mut self) {
        self.waiting = None;
    }

    /// Notes a reload that added services.
    pub fn on_reload(&mut self, now: Instant) {
        self.last_reload = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the milliseconds at which HAProxy is reloaded if services come at this interval.
    fn reloads(services: u64, interval_ms: u64) -> Vec<u64> {
        let (start, mut groups) = (Instant::now(), ReloadGroups::default());
        let (mut loaded, mut reloads) = (0, Vec::new());
        for ms in (0..services * interval_ms + 2000).step_by(10) {
            let now = start + Duration::from_millis(ms);
            let backends = services.min(ms / interval_ms + 1) as usize;
            if backends > loaded && !groups.should_wait(backends, now) {
                groups.stop_waiting();
                groups.on_reload(now);
                loaded = backends;
                reloads.push(ms);
            }
        }
        reloads
    }

    #[test]
    fn a_hundred_services_in_a_row_take_two_reloads() {
        assert_eq!(reloads(100, 50), [0, 5950]);
    }

    #[test]
    fn single_services_do_not_wait() {
        assert_eq!(reloads(3, 1500), [0, 1500, 3000]);
    }

    #[test]
    fn a_steady_stream_of_services_is_loaded_every_ten_seconds() {
        assert_eq!(reloads(50, 500), [0, 10_500, 21_000, 25_500]);
    }
}
