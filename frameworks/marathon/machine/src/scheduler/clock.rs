//! Stored times that lie in the future, because a clock was ahead when they were taken. A timeout
//! that starts at one would last until the wall clock has caught up.

use super::MarathonScheduler;
use tepui_framework_machine::{Now, Timestamp};

impl MarathonScheduler {
    pub(super) fn advance_clock(&mut self, now: Now) {
        if now.wall < self.now.wall {
            self.clock_steady_since = now.monotonic;
        }
        self.now = now;
    }

    /// Returns `stored`, or if that is in the future, the latest time at which it can have been taken.
    pub(super) fn in_past(&self, stored: Timestamp) -> Timestamp {
        if stored <= self.now.wall {
            return stored;
        }
        let steady_for = self.now.monotonic.saturating_since(self.clock_steady_since);
        let steady_for = i64::try_from(steady_for.as_millis()).unwrap_or(i64::MAX);
        Timestamp(self.now.wall.0.saturating_sub(steady_for))
    }
}
