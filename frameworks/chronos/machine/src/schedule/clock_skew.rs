//! The way back of a schedule that a clock has taken along which was far ahead.
//!
//! Whoever leads takes the due times that have passed by its clock, and a schedule never names one twice. So it would be
//! silent until that time really comes.

use super::{Recurrence, Schedule, iso8601::PartialDateTime, millisecond_before};
use std::time::Duration;
use tepui_driver_machine::Timestamp;

/// Clocks that differ by no more than this are not far apart: what began so much too early has had its run.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(3_600);
/// A start without a date is within it.
const DAY: Duration = Duration::from_secs(24 * 3_600);

impl Schedule {
    /// Whether due times are behind it that are still far away.
    pub fn is_ahead(&self, now: Timestamp) -> bool {
        if self.remaining_runs == Some(0) {
            return false;
        }
        match &self.recurrence {
            // Nothing of it has come yet. A start with a date may be as far away as somebody wants.
            Recurrence::Repetition(it) if self.consumed_until < it.first => {
                it.first > now.after(MAX_CLOCK_SKEW + DAY) && !self.has_start_date()
            }
            _ => self.consumed_until > now.after(MAX_CLOCK_SKEW),
        }
    }

    /// Goes on as if that clock had been right. `from` is the first due time up to `now` that has to be taken again, and
    /// `back` repetitions are given back.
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

    /// Whether the text says on which day it starts. Otherwise that depends on when it was read.
    fn has_start_date(&self) -> bool {
        let start = self
            .expression
            .split('/')
            .nth(1)
            .and_then(PartialDateTime::parse);
        start.is_some_and(|it| it.day.is_some())
    }
}
