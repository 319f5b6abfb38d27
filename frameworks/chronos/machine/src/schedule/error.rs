//! Why a text is no schedule, and what would be one.

use super::exclusions::MAX_EXCLUSIONS;

/// What is wrong with a schedule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// It is of no form that is known.
    #[error(
        "'{0}' is neither a repetition like R/2026-12-17T07:30:00Z/P1D nor a cron text like \
         30 7 * * MON-FRI"
    )]
    UnknownFormat(String),
    /// The first part of a repetition.
    #[error("'{0}' does not say how often: R is for ever, R5 five times")]
    InvalidCount(String),
    /// The second part.
    #[error("'{0}' is no start like 2026-12-17T07:30:00+01:00; an empty one is now")]
    InvalidStart(String),
    /// The third part.
    #[error("'{text}' is no period like P1D or PT12H{hint}")]
    InvalidPeriod {
        /// As it was written.
        text: String,
        /// What is often meant.
        hint: &'static str,
    },
    /// A field of a cron text.
    #[error("'{text}' is no cron text of five fields, or six with seconds before them: {reason}")]
    InvalidCron {
        /// As it was written.
        text: String,
        /// What is wrong in it.
        reason: String,
    },
    /// It is readable, but no such moment comes.
    #[error("'{0}' never comes")]
    NeverMatches(String),
    /// The end.
    #[error("'{0}' is no end like 2026-12-31 or 2026-12-31T18:00:00+01:00")]
    InvalidEnd(String),
    /// An excluded day.
    #[error("'{0}' is no day like SAT, 2026-12-25, 12-25 (each year) or 2026-12-24/2027-01-06")]
    InvalidDay(String),
    /// A calendar.
    #[error("there is no calendar '{0}': PUT /v1/scheduler/calendars/{0} makes one")]
    UnknownCalendar(String),
    /// More days than anybody has off.
    #[error("more than {MAX_EXCLUSIONS} days: one may be a range, as 2026-12-24/2027-01-06")]
    TooManyDays,
    /// All days are excluded, or all on which the job would be due.
    #[error("no day is left on which the job would be due")]
    AllDaysExcluded,
}
