//! Why a text is no schedule, and what would be one.

use super::exclusions::MAX_EXCLUSIONS;

/// What is wrong with a schedule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// It is of no form that is known.
    #[error(
        "'{0}' is not a valid schedule: expected an ISO 8601 repeating interval such as \
         R/2026-12-17T07:30:00Z/P1D or a cron expression such as 30 7 * * MON-FRI"
    )]
    UnknownFormat(String),
    /// The first part of a repetition.
    #[error(
        "'{0}' is not a valid repeat count: expected R (unlimited) or a number of runs such as R5"
    )]
    InvalidCount(String),
    /// The second part.
    #[error(
        "'{0}' is not a valid start time: expected a timestamp such as 2026-12-17T07:30:00+01:00, or \
     nothing to start now"
    )]
    InvalidStart(String),
    /// The third part.
    #[error("'{text}' is not a valid period such as P1D or PT12H{hint}")]
    InvalidPeriod {
        /// As it was written.
        text: String,
        /// What is often meant.
        hint: &'static str,
    },
    /// A field of a cron text.
    #[error(
        "'{text}' is not a valid cron expression (five fields, or six with leading seconds): {reason}"
    )]
    InvalidCron {
        /// As it was written.
        text: String,
        /// What is wrong in it.
        reason: String,
    },
    /// It is readable, but no such moment comes.
    #[error("'{0}' never matches any date")]
    NeverMatches(String),
    /// The end.
    #[error(
        "'{0}' is not a valid end time: expected a date such as 2026-12-31 or a timestamp such as \
     2026-12-31T18:00:00+01:00"
    )]
    InvalidEnd(String),
    /// An excluded day.
    #[error(
        "'{0}' is not a valid day: expected a weekday (SAT), a date (2026-12-25), a yearly date \
     (12-25) or a range (2026-12-24/2027-01-06)"
    )]
    InvalidDay(String),
    /// A calendar.
    #[error("calendar '{0}' does not exist; create it with PUT /v1/scheduler/calendars/{0}")]
    UnknownCalendar(String),
    /// More days than anybody has off.
    #[error(
        "more than {MAX_EXCLUSIONS} days are listed; combine them into ranges such as \
     2026-12-24/2027-01-06"
    )]
    TooManyDays,
    /// All days are excluded, or all on which the job would be due.
    #[error("every day on which the job would be due is excluded")]
    AllDaysExcluded,
}
