//! Rewinds a schedule that was advanced by a wall clock running far ahead.
//!
//! The leader consumes the due times that have passed by its own clock, and a schedule never yields
//! a due time twice. Without a rewind, the job would not run again until the real time caught up.

use super::{Recurrence, Schedule, iso8601::PartialDateTime, millisecond_before};
use std::time::Duration;
use tepui_framework_machine::Timestamp;

/// Tolerated clock skew. A run that started at most this much too early still counts for its due
/// time.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(3_600);
/// A start without a date is at most this far in the future.
const DAY: Duration = Duration::from_secs(24 * 3_600);

impl Schedule {
    /// Returns whether the schedule has advanced more than [`MAX_CLOCK_SKEW`] past `now`.
    pub fn is_ahead(&self, now: Timestamp) -> bool {
        if self.remaining_runs == Some(0) {
            return false;
        }
        match &self.recurrence {
            // The first start has not been consumed yet. A start with an explicit date may be
            // arbitrarily far away.
            Recurrence::Repetition(it) if self.consumed_until < it.first => {
                it.first > now.after(MAX_CLOCK_SKEW + DAY) && !self.has_start_date()
            }
            _ => self.consumed_until > now.after(MAX_CLOCK_SKEW),
        }
    }

    /// Rewinds the schedule as if the clock had been correct. `from` is the first due time up to
    /// `now` that must be taken again, and `refunded_runs` is added to the remaining runs.
    pub fn rewind(&mut self, now: Timestamp, from: Option<Timestamp>, refunded_runs: u64) {
        if let Recurrence::Repetition(it) = &self.recurrence
            && it.first > now
            && !self.has_start_date()
            && let Ok(reparsed) = Schedule::parse(&self.expression, &self.zone_name, now)
        {
            self.recurrence = reparsed.recurrence;
        }
        self.consumed_until = from.map_or(now, millisecond_before);
        self.remaining_runs = self
            .remaining_runs
            .map(|it| it.saturating_add(refunded_runs));
    }

    /// Returns whether the expression has a start date. Without one, the start depends on when it
    /// was parsed.
    fn has_start_date(&self) -> bool {
        let start = self
            .expression
            .split('/')
            .nth(1)
            .and_then(PartialDateTime::parse);
        start.is_some_and(|it| it.day.is_some())
    }
}
