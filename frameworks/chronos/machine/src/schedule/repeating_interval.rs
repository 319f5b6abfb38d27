//! Moments at equal steps from a first one, by the calendar of a zone.

use super::{period::Period, zone::Zone};
use jiff::{Span, civil::DateTime};
use tepui_driver_machine::Timestamp;

/// A start and what is added to it again and again.
///
/// Each moment is counted from the first start and not from the one before, so a job of the 31st has the
/// last day of shorter months and the 31st again after them.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Repetition {
    /// What the wall clock shows at the first start.
    pub clock: DateTime,
    /// The first start.
    pub first: Timestamp,
    /// The step. One that leads nowhere names the first start alone.
    pub period: Period,
}

/// No zone was ever set further, in milliseconds.
const SHIFT: i64 = 2 * 24 * 3_600_000;

impl Repetition {
    /// The first moment after this one.
    pub fn after(&self, after: Timestamp, zone: &Zone) -> Option<Timestamp> {
        match self.count(after, zone) {
            0 => Some(self.first),
            _ if !self.period.is_forward() => None,
            count => self.nth(count, zone),
        }
    }

    /// The last moment that is not after this one.
    pub fn until(&self, until: Timestamp, zone: &Zone) -> Option<Timestamp> {
        match self.count(until, zone) {
            0 => None,
            count => self.nth(count - 1, zone),
        }
    }

    /// How many of its moments are not after this one.
    pub fn count(&self, until: Timestamp, zone: &Zone) -> i64 {
        if until < self.first {
            return 0;
        }
        if !self.period.is_forward() {
            return 1;
        }
        let passed = until.0.saturating_sub(self.first.0);
        let (shortest, longest) = self.period.bounds();
        if self.period.is_exact() {
            return passed / shortest + 1;
        }
        // The moment of `low` has come, that of `high` has not.
        let mut low = (passed - SHIFT).max(0) / longest;
        let mut high = passed.saturating_add(SHIFT) / shortest + 1;
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            match self.nth(middle, zone) {
                Some(moment) if moment <= until => low = middle,
                _ => high = middle,
            }
        }
        low + 1
    }

    /// The moment so many steps after the first; none after the year 9999.
    pub fn nth(&self, steps: i64, zone: &Zone) -> Option<Timestamp> {
        let Period {
            months,
            days,
            millis,
        } = self.period;
        let start = if steps == 0 || self.period.is_exact() {
            self.first
        } else {
            let span = Span::new().try_months(months.checked_mul(steps)?).ok()?;
            let span = span.try_days(days.checked_mul(steps)?).ok()?;
            zone.moment(self.clock.checked_add(span).ok()?)?
        };
        let moment = start.0.checked_add(millis.checked_mul(steps)?)?;
        jiff::Timestamp::from_millisecond(moment).ok()?;
        Some(Timestamp(moment))
    }
}
