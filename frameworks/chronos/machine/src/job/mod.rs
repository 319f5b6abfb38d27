//! What people define: jobs.
//!
//! ```text
//! JSON ──read──▶ Job ──Shown──▶ JSON as clients read it
//!                 │
//!                 └── serde ──▶ the stored row
//! ```
//!
//! A [`Job`] has every default filled in. What Chronos takes for a value is taken here as well, however
//! odd; what it silently leaves out is told as a [notice](Reading::notices).

mod constraint;
mod container;
mod parse;
mod serialize;
mod validation_error;

pub use constraint::{JobConstraint, JobConstraintOperator};
pub use container::{
    ContainerEngine, IpVersion, JobContainer, JobExternalVolume, JobNetwork, JobNetworkMode,
    JobPortMapping, JobVolume, JobVolumeMode, KeyValuePair,
};
pub use parse::{
    ChronosApiVersion, JobDefaults, JobEndpoint, JobParseContext, ParsedJob, is_valid_name,
    job_name, parse_job, parse_json,
};
pub use serialize::{JobJson, UriFormat};
pub use validation_error::{FieldIssue, JobValidationError};

use crate::{
    Schedule,
    schedule::{self, Calendars, MisfireConfig},
};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tepui_driver_machine::Timestamp;

/// A job as somebody defined it, with what it has done. Most fields of most jobs say nothing, and are not stored: a new
/// leader reads all jobs before it leads.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Job {
    /// Unique: letters, digits and `_ . -`; jobs of Chronos 2 also have blanks and `#`.
    pub name: String,
    /// When it was defined as it is now; later than each definition before.
    #[serde(default)]
    pub version: Timestamp,
    /// What starts it.
    pub trigger: JobTrigger,
    /// A line for the shell, or a program when `shell` is off. One that starts with `http` or `ftp` is
    /// fetched and run.
    pub command: String,
    /// The command is a line for `/bin/sh`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shell: bool,
    /// Go behind the command.
    #[serde(default, skip_serializing_if = "is_default")]
    pub arguments: Vec<String>,
    /// The path of a custom executor; empty: that of Mesos.
    #[serde(default, skip_serializing_if = "is_default")]
    pub executor: String,
    /// Arguments of the custom executor.
    #[serde(default, skip_serializing_if = "is_default")]
    pub executor_flags: String,
    /// Goes to the executor as it is.
    #[serde(default, skip_serializing_if = "is_default")]
    pub task_info_data: String,
    /// How often a failed run is tried again; less than one: not at all.
    pub retries: i32,
    /// When it is tried again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retry: RetryPolicy,
    /// Mail addresses, with commas between them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owner: String,
    /// Who that is.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owner_name: String,
    /// What it is for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub description: String,
    /// What it has done. Always stored: a full store has room for it from the beginning.
    #[serde(default)]
    pub tally: JobCounters,
    /// Cores. Less than nothing is shown as it was sent; see [`Job::demand`].
    pub cpus: f64,
    /// Megabytes of memory, in the same way.
    pub mem: f64,
    /// Megabytes of disk, in the same way.
    pub disk: f64,
    /// Graphics processors.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gpus: i32,
    /// It is not started, neither by its schedule nor by its parents.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disabled: bool,
    /// When it fails, its children run as if it had succeeded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub soft_error: bool,
    /// It reports its progress.
    #[serde(default, skip_serializing_if = "is_default")]
    pub data_processing: bool,
    /// Its end is what `PUT /scheduler/task/ID` reports, and not that of its task: Chronos 2.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reported: bool,
    /// A run may start while another one is under way.
    #[serde(default, skip_serializing_if = "is_default")]
    pub concurrent: bool,
    /// Seconds after which a run is killed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_completion_time: Option<u32>,
    /// It goes first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub high_priority: bool,
    /// The user whose processes its tasks are.
    #[serde(default, skip_serializing_if = "is_default")]
    pub run_as_user: String,
    /// Files for the sandbox, as Chronos 2 has them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub uris: Vec<String>,
    /// Files for the sandbox.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fetch: Vec<FetchUri>,
    /// Variables of its environment, in order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub environment: Vec<EnvironmentVariable>,
    /// Where it may run. All must hold.
    #[serde(default, skip_serializing_if = "is_default")]
    pub constraints: Vec<JobConstraint>,
    /// What it runs in.
    #[serde(default, skip_serializing_if = "is_default")]
    pub container: Option<JobContainer>,
    /// What happens to due times that passed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub misfire: MisfireConfig,
    /// The role whose resources it uses; `None`: that of the scheduler.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role: Option<String>,
    /// How late a run may start, as sent to Chronos 2. Kept for its clients, without effect.
    #[serde(default, skip_serializing_if = "is_default")]
    pub epsilon: Option<String>,
}

/// Whether a field is not stored.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What starts a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum JobTrigger {
    /// The calendar.
    Schedule(Box<Schedule>),
    /// Other jobs.
    Parents(ParentJobs),
}

/// The jobs after which a job runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentJobs {
    /// Their names: at least one, each once, in the order in which they were sent.
    pub names: Vec<String>,
    /// How many it waits for.
    pub rule: ParentRule,
}

/// How many of its parents a job waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ParentRule {
    /// It runs when the last of them has ended.
    #[default]
    All,
    /// It runs when the first of them has.
    Any,
}

/// What a job has done, as its clients read it and send it back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct JobCounters {
    /// Runs that succeeded.
    pub success_count: i64,
    /// Runs that failed with all their retries.
    pub error_count: i64,
    /// When the last run succeeded; empty: never. Any text that a client sent.
    pub last_success: String,
    /// When the last one failed, in the same way.
    pub last_error: String,
    /// Runs that failed since one succeeded.
    pub errors_since_last_success: i64,
}

/// The pause before a failed run is tried again.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct RetryPolicy {
    /// The first one; `None`: the scheduler's flag `--failure_retry`.
    pub delay: Option<Duration>,
    /// By what it is multiplied from one time to the next; at least 1.
    pub backoff: f64,
    /// The longest one.
    pub most: Duration,
}

/// A pause does not grow beyond an hour unless a job says so.
const DEFAULT_MAX_RETRY_DELAY: Duration = Duration::from_secs(3_600);

/// A file or an archive for the sandbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchUri {
    /// From where.
    pub uri: String,
    /// It may be run.
    pub executable: bool,
    /// It may be taken from a cache.
    pub cache: bool,
    /// It is unpacked.
    pub extract: bool,
    /// Its name in the sandbox; empty: the last part of the URI.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub output_file: String,
}

/// A variable of the environment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnvironmentVariable {
    /// Its name.
    pub name: String,
    /// What it is.
    pub value: String,
}

/// What a run needs of an offer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct JobResources {
    /// Cores.
    pub cpus: f64,
    /// Megabytes of memory.
    pub mem: f64,
    /// Megabytes of disk.
    pub disk: f64,
    /// Graphics processors.
    pub gpus: u32,
}

impl Default for RetryPolicy {
    fn default() -> RetryPolicy {
        RetryPolicy {
            delay: None,
            backoff: 1.0,
            most: DEFAULT_MAX_RETRY_DELAY,
        }
    }
}

impl RetryPolicy {
    /// The pause after an attempt, counted from 0, where the first one is `flag` unless the job says
    /// otherwise.
    pub fn delay_after(&self, attempt: u32, default_delay: Duration) -> Duration {
        let first = self.delay.unwrap_or(default_delay);
        let factor = self
            .backoff
            .powi(i32::try_from(attempt).unwrap_or(i32::MAX));
        let delay = Duration::try_from_secs_f64(first.as_secs_f64() * factor);
        // The first pause is what was asked for, however long.
        delay.unwrap_or(Duration::MAX).min(self.most.max(first))
    }
}

impl Job {
    /// The schedule, if it has one.
    pub fn schedule(&self) -> Option<&Schedule> {
        match &self.trigger {
            JobTrigger::Schedule(schedule) => Some(schedule),
            JobTrigger::Parents(_) => None,
        }
    }

    /// The schedule, to take its turn.
    pub fn schedule_mut(&mut self) -> Option<&mut Schedule> {
        match &mut self.trigger {
            JobTrigger::Schedule(schedule) => Some(schedule),
            JobTrigger::Parents(_) => None,
        }
    }

    /// The names of its parents; none for a scheduled job.
    pub fn parents(&self) -> &[String] {
        match &self.trigger {
            JobTrigger::Schedule(_) => &[],
            JobTrigger::Parents(parents) => &parents.names,
        }
    }

    /// What a run needs. What makes no sense as an amount is the default, as zero is for Chronos.
    pub fn resources(&self, defaults: &JobDefaults) -> JobResources {
        let or_default = |amount: f64, default| if amount > 0.0 { amount } else { default };
        JobResources {
            cpus: or_default(self.cpus, defaults.cpus),
            mem: or_default(self.mem, defaults.mem),
            disk: or_default(self.disk, defaults.disk),
            gpus: u32::try_from(self.gpus).unwrap_or(0),
        }
    }

    /// Whether two jobs are defined alike, whatever they have done since, and whether they may run.
    pub fn has_same_definition(&self, other: &Job) -> bool {
        let definition_of = |job: &Job| Job {
            version: Timestamp::default(),
            tally: JobCounters::default(),
            disabled: false,
            ..job.clone()
        };
        definition_of(self) == definition_of(other)
    }

    /// This definition, which was given up, once more: with what the job has done since, and from now on.
    ///
    /// # Errors
    /// A calendar of it is gone, or leaves it no day.
    pub fn restored(
        &self,
        current: &Job,
        calendars: &Calendars,
        now: Timestamp,
    ) -> Result<Job, schedule::ScheduleError> {
        let mut job = Job {
            tally: current.tally.clone(),
            disabled: current.disabled,
            ..self.clone()
        };
        if let Some(schedule) = job.schedule_mut() {
            *schedule = schedule.restored(current.schedule(), calendars, now)?;
        }
        Ok(job)
    }

    /// This job in the place of an older one of its name.
    ///
    /// Counters are what the body says, and zero without: as in Chronos. A schedule that only says again
    /// what the old one says goes on where that one is.
    #[must_use]
    pub fn replacing(mut self, old: &Job) -> Job {
        if let (JobTrigger::Schedule(new), JobTrigger::Schedule(old)) =
            (&mut self.trigger, &old.trigger)
        {
            **new = (**new).clone().replacing(old);
        }
        self
    }
}
