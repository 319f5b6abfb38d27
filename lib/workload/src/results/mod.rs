//! The results of a job's task: how the task says what they are, and how an agent lists them.

mod patterns;

pub use patterns::{InvalidPattern, MAX_PATTERNS, OutputPatterns};

use serde::{Deserialize, Serialize};
use tepui_model::wire::{Label, TaskInfo};

/// The agent's endpoint that responds with a [`TaskResults`] on each line.
pub const LIST_ROUTE: &str = "tepui/v1/results";
/// The agent's endpoint that responds with the files of one task, as a tar archive.
pub const TAR_ROUTE: &str = "tepui/v1/results/tar";
/// The response header in which an agent names the owners of the ended tasks that it shows. They are
/// percent-encoded, and separated by commas. A master needs them once it has forgotten the tasks.
pub const OWNERS_HEADER: &str = "tepui-owners";

/// The variable with the job's name.
pub const JOB_VARIABLE: &str = "CHRONOS_JOB_NAME";
/// The variable with [`JobTask::run_time`].
pub const RUN_TIME_VARIABLE: &str = "CHRONOS_JOB_RUN_TIME";
/// The variable with the index of a task within its array or gang.
pub const INDEX_VARIABLE: &str = "TEPUI_TASK_INDEX";
/// The label with the job's `outputs`, one on each line.
const OUTPUTS_LABEL: &str = "tepui.outputs";
/// The label with a list of [`InputRun`] in JSON.
pub const INPUTS_LABEL: &str = "tepui.inputs";
/// The directory in the sandbox with a folder for each of a job's `inputs`.
pub const INPUTS_DIR: &str = "inputs";
/// The most `inputs` of a job.
pub const MAX_INPUTS: usize = 20;
/// Starts an entry of `inputs` that names uploaded files, not a parent.
pub const UPLOAD_PREFIX: &str = "upload:";
const MAX_UPLOAD_NAME_BYTES: usize = 100;

/// The name of an upload is not valid.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "an upload's name has up to 100 letters, digits, '_', '.' and '-', and does not start with '.'"
)]
pub struct InvalidUploadName;

/// Checks the name of an upload, which becomes that of a folder.
///
/// # Errors
/// It is empty or too long, or has other characters.
pub fn check_upload_name(name: &str) -> Result<(), InvalidUploadName> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    let is_valid = (1..=MAX_UPLOAD_NAME_BYTES).contains(&name.len())
        && name.bytes().all(is_allowed)
        && !name.starts_with('.');
    is_valid.then_some(()).ok_or(InvalidUploadName)
}

/// The place of a task in its job. Agents store it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTask {
    /// The job's name.
    pub job: String,
    /// The timestamp in the ID of an array's or gang's run, or else that in the task's ID.
    pub run_time: i64,
    /// The index within an array or gang.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u32>,
    /// The job's `outputs` at the launch. Without any, the whole sandbox is the result.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<String>,
}

impl JobTask {
    /// Returns `None` unless a job scheduler has launched the task.
    pub fn of(task: &TaskInfo) -> Option<JobTask> {
        let variables = &task.command.as_ref()?.environment.as_ref()?.variables;
        let variable = |name: &str| {
            let found = variables.iter().find(|variable| variable.name == name)?;
            found.value.as_deref()
        };
        let mut labels = task.labels.iter().flat_map(|labels| &labels.labels);
        let outputs = labels.find(|label| label.key == OUTPUTS_LABEL);
        let outputs = outputs.into_iter().flat_map(|label| label.value().lines());
        Some(JobTask {
            job: variable(JOB_VARIABLE)?.to_owned(),
            run_time: variable(RUN_TIME_VARIABLE)?.parse().ok()?,
            index: variable(INDEX_VARIABLE).and_then(|index| index.parse().ok()),
            outputs: outputs.map(str::to_owned).collect(),
        })
    }
}

/// Returns the label that tells an agent a job's `outputs`, if it has any.
pub fn outputs_label(outputs: &[String]) -> Option<Label> {
    (!outputs.is_empty()).then(|| Label {
        key: OUTPUTS_LABEL.to_owned(),
        value: Some(outputs.join("\n")),
    })
}

/// The run of a parent whose outputs a task gets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputRun {
    /// The parent's name, or that of an upload after [`UPLOAD_PREFIX`].
    pub job: String,
    /// The [`JobTask::run_time`] of the run and of those that it retries. Empty if no run has succeeded.
    pub run_times: Vec<i64>,
    /// How many of its tasks have succeeded.
    pub successes: u32,
}

/// Returns the label that tells the masters a task's inputs, if it has any.
pub fn inputs_label(inputs: &[InputRun]) -> Option<Label> {
    (!inputs.is_empty()).then(|| Label {
        key: INPUTS_LABEL.to_owned(),
        value: Some(serde_json::json!(inputs).to_string()),
    })
}

/// What an agent has of one task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskResults {
    /// The ID of the task's executor, which for a job is that of the task.
    pub executor: String,
    /// The index within an array or gang.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u32>,
    /// Whether its files have stopped changing.
    pub ended: bool,
    /// Whether it is a job's task that has exited with status 0.
    pub succeeded: bool,
    /// Whether its other files were not kept: it is from the archive, and its job has no `outputs`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_only_logs: bool,
    /// In the order in which [`TAR_ROUTE`] sends them.
    pub files: Vec<ResultFile>,
    /// Why the files cannot be listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// A regular file among a task's results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultFile {
    /// Relative to the sandbox. Bytes that are not UTF-8 are replaced.
    pub path: String,
    /// In bytes.
    pub size: u64,
    /// The time of its last change, in seconds since the epoch.
    pub modified: u64,
}
