//! What owners of jobs are to be told.
//!
//! News are stored with what they are about, and stay until whoever leads has told everybody: so a leader that dies takes
//! none of them with it. Who was told just before that hears it twice.

use crate::{
    Job,
    job::{FetchUri, JobCounters, JobTrigger, ParentJobs, ParentRule},
    runs::{Run, RunOverrides},
};
use serde::{Deserialize, Serialize};
use tepui_model::truncate::truncate_str;

/// So many may wait. When nobody takes them, the oldest go.
pub const MAX_PENDING: usize = 1_000;

/// Of each text about the job, and of each of its lists: mail is for people.
const MAX_STRING_BYTES: usize = 4 << 10;
const MAX_LIST_ITEMS: usize = 20;
/// Bytes of a mail address. None is longer.
const MAX_ADDRESS_BYTES: usize = 320;

/// Something that has happened to a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnerNotification {
    /// What.
    pub event: NotificationEvent,
    /// The job as it was then, without what runs need, and the beginning of what is long: a thousand of these are
    /// kept.
    pub job: Job,
}

/// What owners are told of.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NotificationEvent {
    /// It is gone.
    Removed,
    /// It was disabled, and nobody had asked for that.
    Disabled(DisableReason),
    /// A run has used up its attempts.
    Failed(Box<Run>),
}

/// Why a job was disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DisableReason {
    /// Its schedule has ended.
    Completed,
    /// So many runs in a row have failed (`--disable_after_failures`).
    Failures(i64),
}

impl OwnerNotification {
    /// Something about a job.
    pub fn new(event: NotificationEvent, job: &Job) -> OwnerNotification {
        let truncate = |text: &str| truncate_str(text, MAX_STRING_BYTES).into_owned();
        let fetch = job.fetch.iter().take(MAX_LIST_ITEMS).map(|it| FetchUri {
            uri: truncate(&it.uri),
            output_file: String::new(),
            ..it.clone()
        });
        let owners = job
            .owner
            .split(',')
            .filter(|it| it.len() <= MAX_ADDRESS_BYTES);
        let owners = owners.take(MAX_LIST_ITEMS);
        let job = Job {
            command: truncate(&job.command),
            description: truncate(&job.description),
            executor: truncate(&job.executor),
            executor_flags: truncate(&job.executor_flags),
            uris: job
                .uris
                .iter()
                .take(MAX_LIST_ITEMS)
                .map(|it| truncate(it))
                .collect(),
            fetch: fetch.collect(),
            owner: owners.collect::<Vec<_>>().join(","),
            owner_name: truncate(&job.owner_name),
            run_as_user: String::new(),
            epsilon: None,
            role: None,
            tally: JobCounters {
                last_success: truncate(&job.tally.last_success),
                last_error: truncate(&job.tally.last_error),
                ..job.tally
            },
            trigger: JobTrigger::Parents(ParentJobs {
                names: Vec::new(),
                rule: ParentRule::default(),
            }),
            arguments: Vec::new(),
            task_info_data: String::new(),
            environment: Vec::new(),
            constraints: Vec::new(),
            container: None,
            ..job.clone()
        };
        OwnerNotification { event, job }
    }

    /// A run of it has failed.
    pub fn run_failed(job: &Job, run: &Run) -> OwnerNotification {
        let run = Run {
            given: RunOverrides::default(),
            ..run.clone()
        };
        OwnerNotification::new(NotificationEvent::Failed(Box::new(run)), job)
    }
}
