//! Cron expressions: five fields, or six with a leading seconds field.

use super::{ScheduleError, zone::ScheduleZone};
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::civil::date;
use tepui_framework_machine::Timestamp;

/// A parsed cron expression, matched against wall-clock time.
///
/// Daylight saving transitions are handled as in cron. An expression with a fixed hour fires once:
/// at the end of a skipped interval, or at the first occurrence of a repeated time. An expression
/// with `*` or steps follows the wall clock.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CronExpression(Box<croner::Cron>);

impl CronExpression {
    /// Parses an expression such as `30 7 * * MON-FRI`, `0 0 L * *` or `@daily`. If both the day of
    /// month and the day of week are restricted, either one may match.
    ///
    /// # Errors
    /// A field is invalid, or the expression never matches (such as February 30).
    pub fn parse(text: &str) -> Result<CronExpression, ScheduleError> {
        let parser = CronParser::builder()
            .seconds(Seconds::Optional)
            .year(Year::Disallowed)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();
        let pattern = parser
            .parse(text)
            .map_err(|error| ScheduleError::InvalidCron {
                text: text.to_owned(),
                reason: error.to_string(),
            })?;
        // The library searches up to the year 5000, so starting near that limit keeps the search
        // short. Any expression that can match does so in these 40 years, in which February 29
        // falls on every day of the week.
        let search_start = date(4960, 1, 1).at(0, 0, 0, 0);
        match pattern.find_next_occurrence(&search_start, true) {
            Ok(_) => Ok(CronExpression(Box::new(pattern))),
            Err(_) => Err(ScheduleError::NeverMatches(text.to_owned())),
        }
    }

    /// Returns the first occurrence after `after`.
    pub fn next_after(&self, after: Timestamp, zone: &ScheduleZone) -> Option<Timestamp> {
        let next = self.0.find_next_occurrence(&to_zoned(after, zone)?, false);
        next.ok().map(|it| to_timestamp(&it))
    }

    /// Returns the last occurrence at or before `until`.
    pub fn last_at_or_before(&self, until: Timestamp, zone: &ScheduleZone) -> Option<Timestamp> {
        let last = self
            .0
            .find_previous_occurrence(&to_zoned(until, zone)?, true);
        last.ok().map(|it| to_timestamp(&it))
    }
}

fn to_zoned(at: Timestamp, zone: &ScheduleZone) -> Option<jiff::ZonedDateTime> {
    let at = jiff::Timestamp::from_millisecond(at.0).ok()?;
    Some(at.to_zoned_datetime(zone.rules().clone()))
}

fn to_timestamp(at: &jiff::ZonedDateTime) -> Timestamp {
    Timestamp(at.timestamp().as_millisecond())
}
