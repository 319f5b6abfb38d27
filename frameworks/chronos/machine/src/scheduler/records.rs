//! The names and encoding of stored records. A change writes a few small records, regardless of the
//! size of the whole state.
//!
//! | name | value |
//! |---|---|
//! | `jobs/backup` | a job with its counters and the progress of its schedule |
//! | `links/report` | the parents of a job, each with its success count |
//! | `runs/backup@1797000000123` | a run |
//! | `runs/sweep@1797000000123.7` | a member of a run |
//! | `calendars/italy` | excluded days shared by several jobs |
//! | `news/1797000000123` | an undelivered notification for a job's owners |
//! | `versions/backup@1797000000123` | an earlier version of a job's definition |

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
use tepui_framework_machine::{InvalidRecord, RecordWrite, StoredRecord, Timestamp};

/// Name prefixes of the record types.
pub(super) const JOBS_PREFIX: &str = tepui_workload::jobs::JOBS_PREFIX;
pub(super) const LINKS_PREFIX: &str = "links/";
pub(super) const RUNS_PREFIX: &str = "runs/";
pub(super) const CALENDARS_PREFIX: &str = "calendars/";
pub(super) const NOTIFICATIONS_PREFIX: &str = "news/";
pub(super) const VERSIONS_PREFIX: &str = "versions/";

/// Returns the owner of the job that a record is about.
pub(super) fn owner_of(name: &str) -> Option<&str> {
    let prefixes = [JOBS_PREFIX, LINKS_PREFIX, RUNS_PREFIX, VERSIONS_PREFIX];
    let id = prefixes
        .iter()
        .find_map(|prefix| name.strip_prefix(*prefix))?;
    crate::shares::owner_of_job(id.split('@').next()?)
}

/// Returns the write for a job. `None` removes the record.
pub(super) fn write_job(name: &JobName, job: Option<&Job>) -> RecordWrite {
    put_or_remove(format!("{JOBS_PREFIX}{name}"), job)
}

/// Returns the write for the edges to a job. An empty list removes the record.
pub(super) fn write_links(child: &JobName, edges: &[ParentEdge]) -> RecordWrite {
    let edges = Some(edges).filter(|it| !it.is_empty());
    put_or_remove(format!("{LINKS_PREFIX}{child}"), edges)
}

/// Returns the write for a run. `None` removes the record.
pub(super) fn write_run(id: &RunId, run: Option<&Run>) -> RecordWrite {
    put_or_remove(format!("{RUNS_PREFIX}{id}"), run)
}

/// Returns the write for an earlier version of a job. `None` removes the record.
pub(super) fn write_version(id: &VersionId, job: Option<&Job>) -> RecordWrite {
    put_or_remove(format!("{VERSIONS_PREFIX}{id}"), job)
}

/// Returns the write for a calendar. `None` removes the record.
pub(super) fn write_calendar(name: &str, days: Option<&ExcludedDays>) -> RecordWrite {
    put_or_remove(format!("{CALENDARS_PREFIX}{name}"), days)
}

/// Returns the write for a notification. `None` removes the record.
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
            // Serializing plain data with string keys cannot fail.
            value: Bytes::from(serde_json::to_vec(value).unwrap_or_default()),
        }),
        None => RecordWrite::Remove(name),
    }
}

/// Deserializes the value of a record.
pub(super) fn decode<T: DeserializeOwned>(record: &StoredRecord) -> Result<T, InvalidRecord> {
    serde_json::from_slice(&record.value).map_err(|it| invalid_record(record, it))
}

/// Deserializes a job. Records written by older releases have the counters as top-level fields
/// instead of under `tally`.
pub(super) fn decode_job(record: &StoredRecord) -> Result<Job, InvalidRecord> {
    let mut job: Job = decode(record)?;
    // This cannot match inside a JSON string, where the quotes would be escaped.
    let has_tally_key = || record.value.windows(8).any(|it| it == b"\"tally\":");
    if job.tally == JobCounters::default() && !has_tally_key() {
        job.tally = decode(record)?;
    }
    Ok(job)
}

/// Returns the error for a record that cannot be loaded.
pub(super) fn invalid_record(record: &StoredRecord, reason: impl ToString) -> InvalidRecord {
    InvalidRecord {
        name: record.name.clone(),
        reason: reason.to_string(),
    }
}
