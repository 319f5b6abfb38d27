//! What is stored, row by row. A change of one thing writes a few small rows, whatever else there is.
//!
//! | name | value |
//! |---|---|
//! | `jobs/backup` | a job, with its counters, and its schedule as far as it has come |
//! | `links/report` | the parents of a job, and how often each has succeeded |
//! | `runs/backup@1797000000123` | a run |
//! | `calendars/italy` | days on which some jobs do not run |
//! | `news/1797000000123` | what owners are still to be told |
//! | `versions/backup@1797000000123` | a job as it was defined then, and is not any more |

use crate::{
    Job,
    graph::{Edge, JobName},
    job::Tally,
    notification::News,
    runs::{Run, RunId},
    schedule::Days,
    state::VersionId,
};
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tepui_driver_machine::{BadRow, Row, Timestamp, Write};

/// Kinds of rows, by how their names begin.
pub(super) const JOBS: &str = "jobs/";
pub(super) const LINKS: &str = "links/";
pub(super) const RUNS: &str = "runs/";
pub(super) const CALENDARS: &str = "calendars/";
pub(super) const NEWS: &str = "news/";
pub(super) const VERSIONS: &str = "versions/";

/// A job as it is now; `None`: there is none.
pub(super) fn job(name: &JobName, job: Option<&Job>) -> Write {
    row(format!("{JOBS}{name}"), job)
}

/// The edges to a job.
pub(super) fn links(child: &JobName, edges: &[Edge]) -> Write {
    let edges = Some(edges).filter(|it| !it.is_empty());
    row(format!("{LINKS}{child}"), edges)
}

/// A run as it is now; `None`: it is forgotten.
pub(super) fn run(id: &RunId, run: Option<&Run>) -> Write {
    row(format!("{RUNS}{id}"), run)
}

/// A former definition; `None`: it is forgotten.
pub(super) fn version(id: &VersionId, job: Option<&Job>) -> Write {
    row(format!("{VERSIONS}{id}"), job)
}

/// The days of a calendar; `None`: there is none.
pub(super) fn calendar(name: &str, days: Option<&Days>) -> Write {
    row(format!("{CALENDARS}{name}"), days)
}

/// What owners are to be told; `None`: they know.
pub(super) fn news(at: Timestamp, news: Option<&News>) -> Write {
    row(format!("{NEWS}{}", at.0), news)
}

fn row(name: String, value: Option<&(impl Serialize + ?Sized)>) -> Write {
    match value {
        Some(value) => Write::Put(Row {
            name,
            // Plain data with texts as keys cannot fail.
            value: Bytes::from(serde_json::to_vec(value).unwrap_or_default()),
        }),
        None => Write::Remove(name),
    }
}

/// Reads the value of a row.
pub(super) fn read<T: DeserializeOwned>(row: &Row) -> Result<T, BadRow> {
    serde_json::from_slice(&row.value).map_err(|it| bad(row, it))
}

/// Reads a job. Rows of older releases have its counters among its fields.
pub(super) fn read_job(row: &Row) -> Result<Job, BadRow> {
    let mut job: Job = read(row)?;
    // Within a text the quotes would have backslashes before them.
    let is_new = || row.value.windows(8).any(|it| it == b"\"tally\":");
    if job.tally == Tally::default() && !is_new() {
        job.tally = read(row)?;
    }
    Ok(job)
}

/// A row that makes no sense.
pub(super) fn bad(row: &Row, problem: impl ToString) -> BadRow {
    BadRow {
        name: row.name.clone(),
        problem: problem.to_string(),
    }
}
