//! Cron texts: five fields, or six with seconds before them.

use super::{ScheduleError, zone::ScheduleZone};
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::civil::date;
use tepui_driver_machine::Timestamp;

/// A pattern of the wall clock.
///
/// Where the clock is set, it does as cron does: a pattern that names its hour comes once on such a night
/// (at the end of what is skipped, and the first time of what is shown twice), one with `*` or steps
/// follows the clock.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CronExpression(Box<croner::Cron>);

impl CronExpression {
    /// `30 7 * * MON-FRI`, `0 0 L * *`, `@daily`. Days of the month and of the week are alternatives when
    /// both are restricted.
    ///
    /// # Errors
    /// What is wrong, and in which field; or it never comes, like 30 February.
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
        // A search goes on to the year 5000. Begun near its end it is short, and what comes at all comes
        // within these years: 29 February has been each day of the week.
        let search_start = date(4960, 1, 1).at(0, 0, 0, 0);
        match pattern.find_next_occurrence(&search_start, true) {
            Ok(_) => Ok(CronExpression(Box::new(pattern))),
            Err(_) => Err(ScheduleError::NeverMatches(text.to_owned())),
        }
    }

    /// The first moment after this one.
    pub fn next_after(&self, after: Timestamp, zone: &ScheduleZone) -> Option<Timestamp> {
        let next = self.0.find_next_occurrence(&to_zoned(after, zone)?, false);
        next.ok().map(|it| to_timestamp(&it))
    }

    /// The last moment that is not after this one.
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
