//! The way back of a schedule that a clock has taken along which was far ahead.
//!
//! Whoever leads takes the due times that have passed by its clock, and a schedule never names one twice. So it would be
//! silent until that time really comes.

use super::{Schedule, Timing, before, iso8601::Written};
use std::time::Duration;
use tepui_driver_machine::Timestamp;

/// Clocks that differ by no more than this are not far apart: what began so much too early has had its run.
pub const SKEW: Duration = Duration::from_secs(3_600);
/// A start without a date is within it.
const DAY: Duration = Duration::from_secs(24 * 3_600);

impl Schedule {
    /// Whether due times are behind it that are still far away.
    pub fn is_ahead(&self, now: Timestamp) -> bool {
        if self.left == Some(0) {
            return false;
        }
        match &self.timing {
            // Nothing of it has come yet. A start with a date may be as far away as somebody wants.
            Timing::Repetition(it) if self.passed < it.first => {
                it.first > now.after(SKEW + DAY) && !self.has_date()
            }
            _ => self.passed > now.after(SKEW),
        }
    }

    /// Goes on as if that clock had been right. `from` is the first due time up to `now` that has to be taken again, and
    /// `back` repetitions are given back.
    pub fn come_back(&mut self, now: Timestamp, from: Option<Timestamp>, back: u64) {
        if let Timing::Repetition(it) = &self.timing
            && it.first > now
            && !self.has_date()
            && let Ok(anew) = Schedule::read(&self.text, &self.zone_name, now)
        {
            self.timing = anew.timing;
        }
        self.passed = from.map_or(now, before);
        self.left = self.left.map(|it| it.saturating_add(back));
    }

    /// Whether the text says on which day it starts. Otherwise that depends on when it was read.
    fn has_date(&self) -> bool {
        let start = self.text.split('/').nth(1).and_then(Written::read);
        start.is_some_and(|it| it.day.is_some())
    }
}
