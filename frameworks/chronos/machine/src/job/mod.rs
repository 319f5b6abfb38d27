//! Job definitions.
//!
//! ```text
//! JSON ──parse_job──▶ Job ──JobJson──▶ JSON in API responses
//!                      │
//!                      └── serde ──▶ the stored record
//! ```
//!
//! A [`Job`] has every default filled in. The parser accepts every value that Chronos accepts,
//! however odd, and reports what Chronos silently ignores as a [warning](ParsedJob::warnings).

mod apply;
mod constraint;
mod container;
pub mod field_table;
mod parse;
mod serialize;
mod submission;
mod task_set;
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
pub use submission::{Dependency, DependencyCondition, IndexRange, SentFile, Submission};
pub use task_set::{Chunking, JobArray, JobGang};
pub use validation_error::{FieldIssue, JobValidationError};

use crate::{
    Schedule,
    schedule::{self, Calendars, MisfireConfig},
};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use tepui_framework_machine::{Feature, Timestamp, feature_gate::has_field, files::ConfigFile};
use tepui_workload::hardware::HardwareNeeds;

/// The default user of jobs, which Chronos shows for one that names none.
const ROOT: &str = "root";

/// The fields and records that an older release would drop or ignore. See "Gate a new feature" in
/// `CONTRIBUTING.md`.
pub(crate) const FEATURES: &[Feature] = &[
    Feature {
        name: "priority",
        format_version: 2,
        cluster_version: 1,
        is_used_by: |it| it.name.starts_with("jobs/") && has_field(it, "/priority"),
    },
    Feature {
        name: "files",
        format_version: 2,
        cluster_version: 4,
        is_used_by: |it| it.name.starts_with("jobs/") && has_field(it, "/files"),
    },
    Feature {
        name: "array",
        format_version: 2,
        cluster_version: 1,
        is_used_by: |it| it.name.starts_with("jobs/") && has_field(it, "/array"),
    },
    Feature {
        name: "gang",
        format_version: 2,
        cluster_version: 4,
        is_used_by: |it| it.name.starts_with("jobs/") && has_field(it, "/gang"),
    },
    Feature {
        name: "outputs",
        format_version: 3,
        cluster_version: 5,
        is_used_by: |record| record.name.starts_with("jobs/") && has_field(record, "/outputs"),
    },
    Feature {
        name: "inputs",
        format_version: 3,
        cluster_version: 5,
        is_used_by: |record| record.name.starts_with("jobs/") && has_field(record, "/inputs"),
    },
    Feature {
        name: "cores, gpuModel, gpuMemory or customResources",
        format_version: 3,
        cluster_version: 5,
        is_used_by: |record| record.name.starts_with("jobs/") && has_field(record, "/hardware"),
    },
    Feature {
        name: "tepui submit",
        format_version: 3,
        cluster_version: 5,
        is_used_by: |record| record.name.starts_with("jobs/") && has_field(record, "/submission"),
    },
    Feature {
        name: "array.chunk",
        format_version: 3,
        cluster_version: 5,
        is_used_by: |record| record.name.starts_with("jobs/") && has_field(record, "/array/chunk"),
    },
    GPU_USAGE,
];

/// Runs get it without asking, so it is left out until the gate allows it.
pub(crate) const GPU_USAGE: Feature = Feature {
    name: "the GPU usage of runs",
    format_version: 3,
    cluster_version: 5,
    is_used_by: |record| {
        let text = str::from_utf8(&record.value).unwrap_or_default();
        !record.name.starts_with("jobs/") && text.contains(r#""gpu":{"millis":"#)
    },
};

/// A job definition with its counters. Most fields of most jobs have their default value and are
/// not stored, because a new leader must read all jobs before it can serve.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Job {
    /// Unique name of letters, digits and `_ . -`. Chronos 2 jobs may also use spaces and `#`.
    pub name: String,
    /// When this definition was submitted. Strictly later than all earlier versions.
    #[serde(default)]
    pub version: Timestamp,
    /// The schedule or the parents that start the job.
    pub trigger: JobTrigger,
    /// A shell command, or a program if `shell` is false. A command that starts with `http` or
    /// `ftp` is fetched and executed.
    pub command: String,
    /// Whether the command is run by `/bin/sh`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shell: bool,
    /// Arguments appended to the command.
    #[serde(default, skip_serializing_if = "is_default")]
    pub arguments: Vec<String>,
    /// The path of a custom executor. Empty for the default command executor.
    #[serde(default, skip_serializing_if = "is_default")]
    pub executor: String,
    /// Arguments of the custom executor.
    #[serde(default, skip_serializing_if = "is_default")]
    pub executor_flags: String,
    /// Data passed to the executor unchanged.
    #[serde(default, skip_serializing_if = "is_default")]
    pub task_info_data: String,
    /// Maximum number of retries of a failed run. Zero or negative disables retries.
    pub retries: i32,
    /// The delay between retries.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retry: RetryPolicy,
    /// Comma-separated email addresses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owner: String,
    /// The owner's display name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owner_name: String,
    /// Free-form description.
    #[serde(default, skip_serializing_if = "is_default")]
    pub description: String,
    /// Success and failure counters. Always stored, so that their space is already accounted for
    /// when the storage quota is full.
    #[serde(default)]
    pub tally: JobCounters,
    /// CPU cores. A negative value is returned as submitted; see [`Job::resources`].
    pub cpus: f64,
    /// Memory in MB. Negative values are treated as for `cpus`.
    pub mem: f64,
    /// Disk space in MB. Negative values are treated as for `cpus`.
    pub disk: f64,
    /// Number of GPUs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gpus: i32,
    /// Whole cores, the kind of GPU, and custom resources.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hardware: HardwareNeeds,
    /// Set for a script of `tepui submit`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub submission: Option<Arc<Submission>>,
    /// Whether automatic runs, by schedule or by parents, are turned off.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disabled: bool,
    /// Whether the job was imported and still belongs to the source scheduler. Such a job is
    /// disabled, and cannot be started manually either.
    #[serde(default, skip_serializing_if = "is_default")]
    pub awaiting_hand_over: bool,
    /// Whether the children run even if the job fails.
    #[serde(default, skip_serializing_if = "is_default")]
    pub soft_error: bool,
    /// Whether the job reports the number of elements that it has processed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub data_processing: bool,
    /// The `async` field of Chronos 2: the result of a run comes from `PUT /scheduler/task/ID`, not
    /// from its task.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reported: bool,
    /// Whether a run may start while another is in progress.
    #[serde(default, skip_serializing_if = "is_default")]
    pub concurrent: bool,
    /// Timeout in seconds after which a run is killed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub max_completion_time: Option<u32>,
    /// Whether the job's runs are matched with offers before those of other jobs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub high_priority: bool,
    /// Within their role, runs with a higher value start first and are preempted last.
    #[serde(default, skip_serializing_if = "is_default")]
    pub priority: i32,
    /// The user that the tasks run as. If it is empty, that is the framework's user, or the `USER` of the
    /// image in a container of type `MESOS`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub run_as_user: String,
    /// URIs to fetch into the sandbox, in the format of Chronos 2.
    #[serde(default, skip_serializing_if = "is_default")]
    pub uris: Vec<String>,
    /// URIs to fetch into the sandbox.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fetch: Vec<FetchUri>,
    /// Configuration files that each task gets.
    #[serde(default, skip_serializing_if = "is_default")]
    pub files: Vec<ConfigFile>,
    /// Patterns of the files that are a task's results.
    #[serde(default, skip_serializing_if = "is_default")]
    pub outputs: Vec<String>,
    /// The parents whose outputs each task gets, and the uploads.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inputs: Vec<String>,
    /// Makes each run an array of tasks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub array: Option<JobArray>,
    /// Makes each run a gang of tasks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gang: Option<JobGang>,
    /// Environment variables, in order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub environment: Vec<EnvironmentVariable>,
    /// Placement constraints, all of which must hold.
    #[serde(default, skip_serializing_if = "is_default")]
    pub constraints: Vec<JobConstraint>,
    /// The container that the tasks run in.
    #[serde(default, skip_serializing_if = "is_default")]
    pub container: Option<JobContainer>,
    /// How missed due times are handled.
    #[serde(default, skip_serializing_if = "is_default")]
    pub misfire: MisfireConfig,
    /// The role whose resources the job uses. `None` means the scheduler's role.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role: Option<String>,
    /// The `epsilon` field of Chronos 2 (how late a run may start). Stored for its clients, but has
    /// no effect.
    #[serde(default, skip_serializing_if = "is_default")]
    pub epsilon: Option<String>,
}

/// Returns whether a field has its default value, in which case it is not stored.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The condition that starts a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum JobTrigger {
    /// The job runs on a schedule.
    Schedule(Box<Schedule>),
    /// The job runs after other jobs.
    Parents(ParentJobs),
}

/// The jobs that a job depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParentJobs {
    /// The parents' names in submission order: at least one, without duplicates.
    pub names: Vec<String>,
    /// Whether the job waits for all parents or for any one.
    pub rule: ParentRule,
}

/// How many of its parents a job waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ParentRule {
    /// The job runs once all parents have succeeded.
    #[default]
    All,
    /// The job runs once any parent has succeeded.
    Any,
}

/// The success and failure counters of a job. Clients read them and send them back with the
/// definition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct JobCounters {
    /// Number of successful runs.
    pub success_count: i64,
    /// Number of runs that failed after all retries.
    pub error_count: i64,
    /// Time of the last success, or empty if there was none. Clients can set it to any string.
    pub last_success: String,
    /// Time of the last failure, in the same format.
    pub last_error: String,
    /// Number of failed runs since the last success.
    pub errors_since_last_success: i64,
}

/// Exponential backoff between the attempts of a failed run.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct RetryPolicy {
    /// The initial delay. `None` means the scheduler's `--failure_retry`.
    pub delay: Option<Duration>,
    /// The multiplier applied after each retry; at least 1.
    pub backoff: f64,
    /// The maximum delay.
    pub most: Duration,
}

/// Limit of the retry delay for jobs that do not set `retryMaxDelay`.
const DEFAULT_MAX_RETRY_DELAY: Duration = Duration::from_secs(3_600);

/// A file or archive to fetch into the sandbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchUri {
    /// The source URI.
    pub uri: String,
    /// Whether to make the file executable.
    pub executable: bool,
    /// Whether the fetcher cache may be used.
    pub cache: bool,
    /// Whether to extract an archive.
    pub extract: bool,
    /// The file name in the sandbox. If empty, the last segment of the URI is used.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub output_file: String,
}

/// An environment variable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnvironmentVariable {
    /// The variable's name.
    pub name: String,
    /// The variable's value; empty if it has a secret.
    pub value: String,
    /// The name of the secret that the master sets as the value at launch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// The resources that a run needs from an offer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct JobResources {
    /// CPU cores.
    pub cpus: f64,
    /// Memory in MB.
    pub mem: f64,
    /// Disk space in MB.
    pub disk: f64,
    /// Number of GPUs.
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
    /// Returns the delay after the given attempt, counted from 0. `default_delay` is the initial
    /// delay for jobs that set none.
    pub fn delay_after(&self, attempt: u32, default_delay: Duration) -> Duration {
        let first = self.delay.unwrap_or(default_delay);
        let factor = self
            .backoff
            .powi(i32::try_from(attempt).unwrap_or(i32::MAX));
        let delay = Duration::try_from_secs_f64(first.as_secs_f64() * factor);
        // The configured initial delay applies even if it exceeds the maximum.
        delay.unwrap_or(Duration::MAX).min(self.most.max(first))
    }
}

impl Job {
    /// Returns the schedule, or `None` for a dependent job.
    pub fn schedule(&self) -> Option<&Schedule> {
        match &self.trigger {
            JobTrigger::Schedule(schedule) => Some(schedule),
            JobTrigger::Parents(_) => None,
        }
    }

    /// Returns the schedule mutably, for advancing it.
    pub fn schedule_mut(&mut self) -> Option<&mut Schedule> {
        match &mut self.trigger {
            JobTrigger::Schedule(schedule) => Some(schedule),
            JobTrigger::Parents(_) => None,
        }
    }

    /// Returns the names of the parents. Empty for a scheduled job.
    pub fn parents(&self) -> &[String] {
        match &self.trigger {
            JobTrigger::Schedule(_) => &[],
            JobTrigger::Parents(parents) => &parents.names,
        }
    }

    /// Returns whether it is a submitted script that waits for others.
    pub fn awaits_dependencies(&self) -> bool {
        (self.submission.as_ref()).is_some_and(|submission| !submission.after.is_empty())
    }

    pub(crate) fn has_mesos_container(&self) -> bool {
        let container = self.container.as_ref();
        container.is_some_and(|container| container.engine == ContainerEngine::Mesos)
    }

    /// Returns whether the job names no user, so that its image chooses one.
    pub fn runs_as_image_user(&self) -> bool {
        self.run_as_user.is_empty() && self.has_mesos_container()
    }

    /// Returns the user that Chronos shows, which fills in the default.
    pub fn shown_user(&self) -> &str {
        if self.runs_as_image_user() {
            ROOT
        } else {
            &self.run_as_user
        }
    }

    /// Returns the resources that a run needs. An amount that is not positive is replaced by the
    /// default, as Chronos does for zero.
    pub fn resources(&self, defaults: &JobDefaults) -> JobResources {
        let or_default = |amount: f64, default| if amount > 0.0 { amount } else { default };
        JobResources {
            cpus: self.hardware.cpus(or_default(self.cpus, defaults.cpus)),
            mem: or_default(self.mem, defaults.mem),
            disk: or_default(self.disk, defaults.disk),
            gpus: u32::try_from(self.gpus).unwrap_or(0),
        }
    }

    /// Returns whether two jobs are equal apart from their version, counters and `disabled` flag.
    #[deny(unused_variables)]
    pub fn has_same_definition(&self, other: &Job) -> bool {
        let Job {
            name,
            trigger,
            command,
            shell,
            arguments,
            executor,
            executor_flags,
            task_info_data,
            retries,
            retry,
            owner,
            owner_name,
            description,
            cpus,
            mem,
            disk,
            gpus,
            hardware,
            submission,
            soft_error,
            data_processing,
            reported,
            concurrent,
            max_completion_time,
            high_priority,
            priority,
            run_as_user,
            uris,
            fetch,
            files,
            outputs,
            inputs,
            array,
            gang,
            environment,
            constraints,
            container,
            misfire,
            role,
            epsilon,
            version: _,
            tally: _,
            disabled: _,
            awaiting_hand_over: _,
        } = self;
        *name == other.name
            && *trigger == other.trigger
            && *command == other.command
            && *shell == other.shell
            && *arguments == other.arguments
            && *executor == other.executor
            && *executor_flags == other.executor_flags
            && *task_info_data == other.task_info_data
            && *retries == other.retries
            && *retry == other.retry
            && *owner == other.owner
            && *owner_name == other.owner_name
            && *description == other.description
            && *cpus == other.cpus
            && *mem == other.mem
            && *disk == other.disk
            && *gpus == other.gpus
            && *hardware == other.hardware
            && *submission == other.submission
            && *soft_error == other.soft_error
            && *data_processing == other.data_processing
            && *reported == other.reported
            && *concurrent == other.concurrent
            && *max_completion_time == other.max_completion_time
            && *high_priority == other.high_priority
            && *priority == other.priority
            && *run_as_user == other.run_as_user
            && *uris == other.uris
            && *fetch == other.fetch
            && *files == other.files
            && *outputs == other.outputs
            && *inputs == other.inputs
            && *array == other.array
            && *gang == other.gang
            && *environment == other.environment
            && *constraints == other.constraints
            && *container == other.container
            && *misfire == other.misfire
            && *role == other.role
            && *epsilon == other.epsilon
    }

    /// Returns this earlier version as the replacement for `current`. It takes over the counters
    /// and the `disabled` flag of `current`, and its schedule continues from `now`.
    ///
    /// # Errors
    /// Fails if a calendar that the version uses has been deleted or excludes all its days.
    pub fn restored(
        &self,
        current: &Job,
        calendars: &Calendars,
        now: Timestamp,
    ) -> Result<Job, schedule::ScheduleError> {
        let mut job = Job {
            tally: current.tally.clone(),
            disabled: current.disabled,
            awaiting_hand_over: current.awaiting_hand_over,
            ..self.clone()
        };
        if let Some(schedule) = job.schedule_mut() {
            *schedule = schedule.restored(current.schedule(), calendars, now)?;
        }
        Ok(job)
    }

    /// Returns this job as the replacement for `old`, which has the same name.
    ///
    /// As in Chronos, the counters come from the request body and default to zero. An unchanged
    /// schedule keeps the progress of the old one.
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
