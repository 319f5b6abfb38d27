//! Faulty per-process clocks: a monotonic clock that drifts and jumps forward, and a wall clock
//! that jumps in both directions.

use tepui_model::time::{Instant, WallTime};

/// One second, in nanoseconds.
pub const SECOND: u64 = 1_000_000_000;
/// One millisecond, in nanoseconds.
pub const MILLI: u64 = 1_000_000;

/// The wall time at which every simulation starts, in seconds since the Unix epoch.
const WALL_START: f64 = 1_700_000_000.0;

/// The local clocks of one process, as a function of true (simulated) time.
#[derive(Clone, Debug)]
pub struct SimClock {
    // The true time of the last adjustment.
    anchor: u64,
    // The local time at `anchor`.
    local: u64,
    // Nanoseconds gained per second since `anchor`; negative if the clock is slow.
    drift: i64,
    // Error of the wall clock, in seconds.
    wall_offset: f64,
    // The host is suspended, so the monotonic clock is stopped.
    suspended: bool,
}

impl SimClock {
    /// Creates a clock that reads `local` nanoseconds at the true time `now`.
    pub fn new(now: u64, local: u64, drift: i64) -> SimClock {
        SimClock {
            anchor: now,
            local,
            drift,
            wall_offset: 0.0,
            suspended: false,
        }
    }

    /// Returns the monotonic time at the true time `now`.
    pub fn now(&self, now: u64) -> Instant {
        if self.suspended {
            return Instant(self.local);
        }
        let elapsed = i128::from(now.saturating_sub(self.anchor));
        let local_elapsed = elapsed + elapsed * i128::from(self.drift) / i128::from(SECOND);
        Instant(self.local + u64::try_from(local_elapsed).unwrap_or(0))
    }

    /// Returns the true time at which the clock reaches `at`, or just after `now` if it already
    /// has.
    pub fn true_time(&self, now: u64, at: Instant) -> u64 {
        let wait = at.0.saturating_sub(self.now(now).0);
        self.true_duration(wait)
            .map_or(u64::MAX, |it| now.saturating_add(it))
    }

    /// Converts a local duration to true time, rounding up so that it has fully elapsed.
    fn true_duration(&self, local: u64) -> Option<u64> {
        let rate = i128::from(SECOND) + i128::from(self.drift);
        let span = i128::from(local) * i128::from(SECOND) / rate.max(1);
        u64::try_from(span + 1).ok()
    }

    /// Returns the wall time at the true time `now`.
    pub fn wall(&self, now: u64) -> WallTime {
        WallTime(WALL_START + now as f64 / 1e9 + self.wall_offset)
    }

    /// Advances the monotonic clock by `by`, as after a host suspension that the process did not
    /// notice.
    pub fn jump_forward(&mut self, now: u64, by: u64) {
        self.local = self.now(now).0 + by;
        self.anchor = now;
    }

    /// Suspends or resumes the host. Its monotonic clock stops while it is suspended.
    pub fn set_suspended(&mut self, now: u64, suspended: bool) {
        self.local = self.now(now).0;
        self.anchor = now;
        self.suspended = suspended;
    }

    /// Changes the drift from `now` on.
    pub fn set_drift(&mut self, now: u64, drift: i64) {
        self.local = self.now(now).0;
        self.anchor = now;
        self.drift = drift;
    }

    /// Sets the error of the wall clock.
    pub fn set_wall_offset(&mut self, seconds: f64) {
        self.wall_offset = seconds;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_and_true_time_agree() {
        let mut clock = SimClock::new(5, 1000, 0);
        assert_eq!(clock.now(105), Instant(1100));
        clock.set_drift(105, (SECOND / 10) as i64);
        assert_eq!(
            clock.now(105 + SECOND),
            Instant(1100 + SECOND + SECOND / 10)
        );
        for drift in [-300_000_000, -7, 0, 13, 200_000_000] {
            let clock = SimClock::new(77, 3, drift);
            for local in [4, 1000, 123_456_789, 60 * SECOND] {
                let due = clock.true_time(77, Instant(local));
                assert!(clock.now(due) >= Instant(local), "{drift} {local}");
                assert!(
                    clock.now(due.saturating_sub(10)) < Instant(local) || local < 10,
                    "{drift} {local}"
                );
            }
        }
        let before = clock.now(2 * SECOND);
        clock.jump_forward(2 * SECOND, 50);
        assert_eq!(clock.now(2 * SECOND).0, before.0 + 50);
        clock.set_suspended(2 * SECOND, true);
        assert_eq!(clock.now(7 * SECOND).0, before.0 + 50);
        clock.set_suspended(7 * SECOND, false);
        assert_eq!(clock.now(7 * SECOND).0, before.0 + 50);
        assert!(clock.now(8 * SECOND).0 > before.0 + 50);
    }
}
