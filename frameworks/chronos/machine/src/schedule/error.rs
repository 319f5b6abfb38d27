//! Schedule validation errors. The messages give the expected form.

use super::exclusions::MAX_EXCLUSIONS;

/// An error in a schedule or its exclusions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The string is neither a repeating interval nor a cron expression.
    #[error(
        "'{0}' is not a valid schedule: expected an ISO 8601 repeating interval such as \
         R/2026-12-17T07:30:00Z/P1D or a cron expression such as 30 7 * * MON-FRI"
    )]
    UnknownFormat(String),
    /// The repeat count of a repeating interval is invalid.
    #[error(
        "'{0}' is not a valid repeat count: expected R (unlimited) or a number of runs such as R5"
    )]
    InvalidCount(String),
    /// The start of a repeating interval is invalid.
    #[error(
        "'{0}' is not a valid start time: expected a timestamp such as 2026-12-17T07:30:00+01:00, or \
     nothing to start now"
    )]
    InvalidStart(String),
    /// The period of a repeating interval is invalid.
    #[error("'{text}' is not a valid period such as P1D or PT12H{hint}")]
    InvalidPeriod {
        /// The period as written.
        text: String,
        /// A hint about a common mistake, or empty.
        hint: &'static str,
    },
    /// A cron expression cannot be parsed.
    #[error(
        "'{text}' is not a valid cron expression (five fields, or six with leading seconds): {reason}"
    )]
    InvalidCron {
        /// The expression as written.
        text: String,
        /// The parser's error message.
        reason: String,
    },
    /// The cron expression is well formed but matches no date.
    #[error("'{0}' never matches any date")]
    NeverMatches(String),
    /// The end of the schedule is invalid.
    #[error(
        "'{0}' is not a valid end time: expected a date such as 2026-12-31 or a timestamp such as \
     2026-12-31T18:00:00+01:00"
    )]
    InvalidEnd(String),
    /// An excluded day is invalid.
    #[error(
        "'{0}' is not a valid day: expected a weekday (SAT), a date (2026-12-25), a yearly date \
     (12-25) or a range (2026-12-24/2027-01-06)"
    )]
    InvalidDay(String),
    /// A referenced calendar does not exist.
    #[error("calendar '{0}' does not exist; create it with PUT /v1/scheduler/calendars/{0}")]
    UnknownCalendar(String),
    /// The exclusions have too many entries.
    #[error(
        "more than {MAX_EXCLUSIONS} days are listed; combine them into ranges such as \
     2026-12-24/2027-01-06"
    )]
    TooManyDays,
    /// Every day on which the job would be due is excluded.
    #[error("every day on which the job would be due is excluded")]
    AllDaysExcluded,
}
