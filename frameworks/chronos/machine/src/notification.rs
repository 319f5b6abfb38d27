//! What owners of jobs are to be told.
//!
//! News are stored with what they are about, and stay until whoever leads has told everybody: so a leader that dies takes
//! none of them with it. Who was told just before that hears it twice.

use crate::{
    Job,
    job::{Fetch, ParentRule, Parents, Tally, Trigger},
    runs::{Given, Run},
};
use serde::{Deserialize, Serialize};
use tepui_model::truncate::cut;

/// So many may wait. When nobody takes them, the oldest go.
pub const MOST: usize = 1_000;

/// Of each text about the job, and of each of its lists: mail is for people.
const TEXT: usize = 4 << 10;
const LIST: usize = 20;
/// Bytes of a mail address. None is longer.
const ADDRESS: usize = 320;

/// Something that has happened to a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct News {
    /// What.
    pub event: Event,
    /// The job as it was then, without what runs need, and the beginning of what is long: a thousand of these are
    /// kept.
    pub job: Job,
}

/// What owners are told of.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Event {
    /// It is gone.
    Removed,
    /// It was disabled, and nobody had asked for that.
    Disabled(Cause),
    /// A run has used up its attempts.
    Failed(Box<Run>),
}

/// Why a job was disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Cause {
    /// Its schedule has ended.
    Completed,
    /// So many runs in a row have failed (`--disable_after_failures`).
    Failures(i64),
}

impl News {
    /// Something about a job.
    pub fn new(event: Event, job: &Job) -> News {
        let start = |text: &str| cut(text, TEXT).into_owned();
        let fetch = job.fetch.iter().take(LIST).map(|it| Fetch {
            uri: start(&it.uri),
            output_file: String::new(),
            ..it.clone()
        });
        let owners = job.owner.split(',').filter(|it| it.len() <= ADDRESS);
        let owners = owners.take(LIST);
        let job = Job {
            command: start(&job.command),
            description: start(&job.description),
            executor: start(&job.executor),
            executor_flags: start(&job.executor_flags),
            uris: job.uris.iter().take(LIST).map(|it| start(it)).collect(),
            fetch: fetch.collect(),
            owner: owners.collect::<Vec<_>>().join(","),
            owner_name: start(&job.owner_name),
            run_as_user: String::new(),
            epsilon: None,
            role: None,
            tally: Tally {
                last_success: start(&job.tally.last_success),
                last_error: start(&job.tally.last_error),
                ..job.tally
            },
            trigger: Trigger::Parents(Parents {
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
        News { event, job }
    }

    /// A run of it has failed.
    pub fn failed(job: &Job, run: &Run) -> News {
        let run = Run {
            given: Given::default(),
            ..run.clone()
        };
        News::new(Event::Failed(Box::new(run)), job)
    }
}
