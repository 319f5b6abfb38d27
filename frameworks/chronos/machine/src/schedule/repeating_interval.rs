//! Moments at equal steps from a first one, by the calendar of a zone.

use super::{period::Period, zone::ScheduleZone};
use jiff::{Span, civil::DateTime};
use tepui_driver_machine::Timestamp;

/// A start and what is added to it again and again.
///
/// Each moment is counted from the first start and not from the one before, so a job of the 31st has the
/// last day of shorter months and the 31st again after them.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct RepeatingInterval {
    /// What the wall clock shows at the first start.
    pub first_wall_time: DateTime,
    /// The first start.
    pub first: Timestamp,
    /// The step. One that leads nowhere names the first start alone.
    pub period: Period,
}

/// No zone was ever set further, in milliseconds.
const MAX_ZONE_SHIFT_MILLIS: i64 = 2 * 24 * 3_600_000;

impl RepeatingInterval {
    /// The first moment after this one.
    pub fn next_after(&self, after: Timestamp, zone: &ScheduleZone) -> Option<Timestamp> {
        match self.count_until(after, zone) {
            0 => Some(self.first),
            _ if !self.period.is_positive() => None,
            count => self.nth(count, zone),
        }
    }

    /// The last moment that is not after this one.
    pub fn last_at_or_before(&self, until: Timestamp, zone: &ScheduleZone) -> Option<Timestamp> {
        match self.count_until(until, zone) {
            0 => None,
            count => self.nth(count - 1, zone),
        }
    }

    /// How many of its moments are not after this one.
    pub fn count_until(&self, until: Timestamp, zone: &ScheduleZone) -> i64 {
        if until < self.first {
            return 0;
        }
        if !self.period.is_positive() {
            return 1;
        }
        let elapsed = until.0.saturating_sub(self.first.0);
        let (shortest, longest) = self.period.length_range();
        if self.period.is_fixed_length() {
            return elapsed / shortest + 1;
        }
        // The moment of `low` has come, that of `high` has not.
        let mut low = (elapsed - MAX_ZONE_SHIFT_MILLIS).max(0) / longest;
        let mut high = elapsed.saturating_add(MAX_ZONE_SHIFT_MILLIS) / shortest + 1;
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            match self.nth(middle, zone) {
                Some(occurrence) if occurrence <= until => low = middle,
                _ => high = middle,
            }
        }
        low + 1
    }

    /// The moment so many steps after the first; none after the year 9999.
    pub fn nth(&self, steps: i64, zone: &ScheduleZone) -> Option<Timestamp> {
        let Period {
            months,
            days,
            millis,
        } = self.period;
        let start = if steps == 0 || self.period.is_fixed_length() {
            self.first
        } else {
            let span = Span::new().try_months(months.checked_mul(steps)?).ok()?;
            let span = span.try_days(days.checked_mul(steps)?).ok()?;
            zone.resolve(self.first_wall_time.checked_add(span).ok()?)?
        };
        let occurrence = start.0.checked_add(millis.checked_mul(steps)?)?;
        jiff::Timestamp::from_millisecond(occurrence).ok()?;
        Some(Timestamp(occurrence))
    }
}
