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
    graph::{JobName, ParentEdge},
    job::JobCounters,
    notification::OwnerNotification,
    runs::{Run, RunId},
    schedule::ExcludedDays,
    state::VersionId,
};
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tepui_driver_machine::{InvalidRecord, RecordWrite, StoredRecord, Timestamp};

/// Kinds of rows, by how their names begin.
pub(super) const JOBS_PREFIX: &str = "jobs/";
pub(super) const LINKS_PREFIX: &str = "links/";
pub(super) const RUNS_PREFIX: &str = "runs/";
pub(super) const CALENDARS_PREFIX: &str = "calendars/";
pub(super) const NOTIFICATIONS_PREFIX: &str = "news/";
pub(super) const VERSIONS_PREFIX: &str = "versions/";

/// A job as it is now; `None`: there is none.
pub(super) fn write_job(name: &JobName, job: Option<&Job>) -> RecordWrite {
    put_or_remove(format!("{JOBS_PREFIX}{name}"), job)
}

/// The edges to a job.
pub(super) fn write_links(child: &JobName, edges: &[ParentEdge]) -> RecordWrite {
    let edges = Some(edges).filter(|it| !it.is_empty());
    put_or_remove(format!("{LINKS_PREFIX}{child}"), edges)
}

/// A run as it is now; `None`: it is forgotten.
pub(super) fn write_run(id: &RunId, run: Option<&Run>) -> RecordWrite {
    put_or_remove(format!("{RUNS_PREFIX}{id}"), run)
}

/// A former definition; `None`: it is forgotten.
pub(super) fn write_version(id: &VersionId, job: Option<&Job>) -> RecordWrite {
    put_or_remove(format!("{VERSIONS_PREFIX}{id}"), job)
}

/// The days of a calendar; `None`: there is none.
pub(super) fn write_calendar(name: &str, days: Option<&ExcludedDays>) -> RecordWrite {
    put_or_remove(format!("{CALENDARS_PREFIX}{name}"), days)
}

/// What owners are to be told; `None`: they know.
pub(super) fn write_notification(
    at: Timestamp,
    notification: Option<&OwnerNotification>,
) -> RecordWrite {
    put_or_remove(format!("{NOTIFICATIONS_PREFIX}{}", at.0), notification)
}

fn put_or_remove(name: String, value: Option<&(impl Serialize + ?Sized)>) -> RecordWrite {
    match value {
        Some(value) => RecordWrite::Put(StoredRecord {
            name,
            // Plain data with texts as keys cannot fail.
            value: Bytes::from(serde_json::to_vec(value).unwrap_or_default()),
        }),
        None => RecordWrite::Remove(name),
    }
}

/// Reads the value of a row.
pub(super) fn decode<T: DeserializeOwned>(record: &StoredRecord) -> Result<T, InvalidRecord> {
    serde_json::from_slice(&record.value).map_err(|it| invalid_record(record, it))
}

/// Reads a job. Rows of older releases have its counters among its fields.
pub(super) fn decode_job(record: &StoredRecord) -> Result<Job, InvalidRecord> {
    let mut job: Job = decode(record)?;
    // Within a text the quotes would have backslashes before them.
    let has_tally_key = || record.value.windows(8).any(|it| it == b"\"tally\":");
    if job.tally == JobCounters::default() && !has_tally_key() {
        job.tally = decode(record)?;
    }
    Ok(job)
}

/// A row that makes no sense.
pub(super) fn invalid_record(record: &StoredRecord, reason: impl ToString) -> InvalidRecord {
    InvalidRecord {
        name: record.name.clone(),
        reason: reason.to_string(),
    }
}
