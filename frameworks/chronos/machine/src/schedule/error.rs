//! Why a text is no schedule, and what would be one.

use super::exclusions::MOST;

/// What is wrong with a schedule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// It is of no form that is known.
    #[error(
        "'{0}' is neither a repetition like R/2026-12-17T07:30:00Z/P1D nor a cron text like \
         30 7 * * MON-FRI"
    )]
    Form(String),
    /// The first part of a repetition.
    #[error("'{0}' does not say how often: R is for ever, R5 five times")]
    Count(String),
    /// The second part.
    #[error("'{0}' is no start like 2026-12-17T07:30:00+01:00; an empty one is now")]
    Start(String),
    /// The third part.
    #[error("'{text}' is no period like P1D or PT12H{hint}")]
    Period {
        /// As it was written.
        text: String,
        /// What is often meant.
        hint: &'static str,
    },
    /// A field of a cron text.
    #[error("'{text}' is no cron text of five fields, or six with seconds before them: {problem}")]
    Cron {
        /// As it was written.
        text: String,
        /// What is wrong in it.
        problem: String,
    },
    /// It is readable, but no such moment comes.
    #[error("'{0}' never comes")]
    Never(String),
    /// The end.
    #[error("'{0}' is no end like 2026-12-31 or 2026-12-31T18:00:00+01:00")]
    End(String),
    /// An excluded day.
    #[error("'{0}' is no day like SAT, 2026-12-25, 12-25 (each year) or 2026-12-24/2027-01-06")]
    Day(String),
    /// A calendar.
    #[error("there is no calendar '{0}': PUT /v1/scheduler/calendars/{0} makes one")]
    Calendar(String),
    /// More days than anybody has off.
    #[error("more than {MOST} days: one may be a range, as 2026-12-24/2027-01-06")]
    TooManyDays,
    /// All days are excluded, or all on which the job would be due.
    #[error("no day is left on which the job would be due")]
    NoDays,
}
