//! ISO 8601 repeating intervals, evaluated in the calendar of a time zone.

use super::{period::Period, zone::ScheduleZone};
use jiff::{Span, civil::DateTime};
use tepui_framework_machine::Timestamp;

/// A start time and a period that repeats from it.
///
/// Each occurrence is computed from the first start, not from the previous occurrence. A monthly
/// job on the 31st therefore runs on the last day of shorter months and returns to the 31st
/// afterwards.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct RepeatingInterval {
    /// The wall-clock time of the first start.
    pub first_wall_time: DateTime,
    /// The timestamp of the first start.
    pub first: Timestamp,
    /// The period. If it is zero or negative, the first start is the only occurrence.
    pub period: Period,
}

/// An upper limit on how far the UTC offset of any time zone has ever shifted.
const MAX_ZONE_SHIFT_MILLIS: i64 = 2 * 24 * 3_600_000;

impl RepeatingInterval {
    /// Returns the first occurrence after `after`.
    pub fn next_after(&self, after: Timestamp, zone: &ScheduleZone) -> Option<Timestamp> {
        match self.count_until(after, zone) {
            0 => Some(self.first),
            _ if !self.period.is_positive() => None,
            count => self.nth(count, zone),
        }
    }

    /// Returns the last occurrence at or before `until`.
    pub fn last_at_or_before(&self, until: Timestamp, zone: &ScheduleZone) -> Option<Timestamp> {
        match self.count_until(until, zone) {
            0 => None,
            count => self.nth(count - 1, zone),
        }
    }

    /// Returns the number of occurrences at or before `until`.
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
        // Binary search. Occurrence `low` is at or before `until`, and occurrence `high` is after
        // it.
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

    /// Returns the occurrence `steps` periods after the first start, or `None` if it is beyond the
    /// year 9999.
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
