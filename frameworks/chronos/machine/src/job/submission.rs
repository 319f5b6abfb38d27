//! A script of `tepui submit`: a job that runs once, cannot be changed, and is then collected.

use super::{Job, is_default};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tepui_framework_machine::files::upload_volume;

/// The longest name, path or pattern of one.
const MAX_TEXT_BYTES: usize = 4096;
const MAX_DEPENDENCIES: usize = 1000;
/// The most bytes of the copies of the script and the files. Each task has its own, in the masters' log.
const MAX_RUN_BYTES: usize = 256 << 20;

/// What a submitted script has beyond the fields of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Submission {
    /// Set by the scheduler. The indexes of an array take the following ones.
    pub id: u64,
    /// Set by the scheduler if the script runs as the Unix account of this person.
    #[serde(skip_serializing_if = "is_default")]
    pub person: Option<String>,
    /// The name that the submitter has given it.
    pub name: String,
    /// The script, starting with `#!`.
    pub script: String,
    /// The directory in which it was submitted.
    pub submit_dir: String,
    /// The host on which it was submitted.
    pub submit_host: String,
    /// The directory of a shared file system in which it runs. `None` means the sandbox.
    #[serde(skip_serializing_if = "is_default")]
    pub work_dir: Option<String>,
    /// The pattern of the file for its output.
    pub output: String,
    /// The same for its errors, if they have a file of their own.
    #[serde(skip_serializing_if = "is_default")]
    pub error: Option<String>,
    /// Whether those files keep what they had.
    #[serde(skip_serializing_if = "is_default")]
    pub appends: bool,
    /// The numbers that the script sees for the indexes of its array.
    #[serde(skip_serializing_if = "is_default")]
    pub indexes: Vec<IndexRange>,
    /// How many processes `srun` starts on each node.
    pub tasks_per_node: u32,
    /// The CPUs of each, if the submitter has named them.
    #[serde(skip_serializing_if = "is_default")]
    pub cpus_per_task: Option<u32>,
    /// Whether it starts again after a preemption or a drain.
    #[serde(skip_serializing_if = "is_default")]
    pub requeues: bool,
    /// What it still waits for.
    #[serde(skip_serializing_if = "is_default")]
    pub after: Vec<Dependency>,
    /// The files that each sandbox gets.
    #[serde(skip_serializing_if = "is_default")]
    pub files: Vec<SentFile>,
}

/// The numbers from `first` to at most `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexRange {
    /// The first number.
    pub first: u32,
    /// The upper limit.
    pub last: u32,
    /// The difference between two numbers.
    pub step: std::num::NonZeroU32,
}

/// Another submission that must get somewhere first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependency {
    /// Its job's name.
    pub job: String,
    /// Where it must get.
    pub condition: DependencyCondition,
}

/// What a [`Dependency`] waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DependencyCondition {
    /// It has started, or was cancelled.
    Started,
    /// It has ended in any way.
    Ended,
    /// It has succeeded.
    Succeeded,
    /// It has ended without success.
    Failed,
}

/// A file of the submitter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentFile {
    /// Its path in the sandbox.
    pub path: String,
    /// Whether it is a program.
    #[serde(default, skip_serializing_if = "is_default")]
    pub executable: bool,
    /// Its content in Base64.
    pub content: String,
}

impl IndexRange {
    /// Returns its numbers in order.
    pub fn numbers(self) -> impl Iterator<Item = u32> {
        (self.first..=self.last).step_by(self.step.get() as usize)
    }

    /// Returns how many numbers it has.
    pub fn count(self) -> u64 {
        let span = self.last.checked_sub(self.first);
        span.map_or(0, |span| u64::from(span / self.step) + 1)
    }
}

impl SentFile {
    /// Encodes a file.
    pub fn new(path: String, executable: bool, data: &[u8]) -> SentFile {
        let content = STANDARD.encode(data);
        SentFile {
            path,
            executable,
            content,
        }
    }

    /// Returns the volume that makes the agent write the file.
    pub(crate) fn volume(&self) -> Result<tepui_model::wire::Volume, String> {
        let data = STANDARD.decode(&self.content);
        let data = data.map_err(|_| "must have its content in Base64")?;
        upload_volume(&self.path, self.executable, data.into())
    }
}

impl Submission {
    /// The most files that can be sent along.
    pub const MAX_FILES: usize = 200;
    /// The most bytes of the script and the files together. A job's record has room for them in Base64.
    pub const MAX_BYTES: usize = 512 << 10;

    /// Returns the number that the script sees for an index of the job's array.
    pub(crate) fn number_of(&self, index: u32) -> Option<u32> {
        let mut rest = u64::from(index);
        for range in &self.indexes {
            if rest < range.count() {
                return range.numbers().nth(rest as usize);
            }
            rest -= range.count();
        }
        None
    }

    /// Returns the first ID that a later submission can have.
    pub(crate) fn next_id(&self) -> u64 {
        let indexes: u64 = self.indexes.iter().map(|range| range.count()).sum();
        self.id.saturating_add(indexes.max(1))
    }

    /// Returns what listings show.
    pub(super) fn summary(&self) -> Value {
        json!({
            "id": self.id,
            "name": self.name,
            "workDir": self.work_dir,
            "output": self.output,
            "error": self.error,
            "after": self.after,
        })
    }

    /// Checks what a client has sent with the definition `job`.
    pub(crate) fn validate(&self, job: &Job) -> Result<(), String> {
        let check =
            |is_valid: bool, message: &str| is_valid.then_some(()).ok_or(message.to_owned());
        check(
            self.script.starts_with("#!"),
            "script: must start with a line such as #!/bin/bash",
        )?;
        let required = [
            &self.name,
            &self.submit_dir,
            &self.submit_host,
            &self.output,
        ];
        let mut texts = required
            .into_iter()
            .chain(&self.work_dir)
            .chain(&self.error);
        check(
            texts.all(|text| text.len() <= MAX_TEXT_BYTES && !text.contains('\0')),
            &format!("a name or path has more than {MAX_TEXT_BYTES} bytes, or a NUL character"),
        )?;
        check(!self.output.is_empty(), "output: is missing")?;
        check(self.tasks_per_node > 0, "tasksPerNode: expected at least 1")?;
        let indexes: u64 = self.indexes.iter().map(|range| range.count()).sum();
        let count = job.array.as_ref().map_or(0, |array| array.count);
        check(
            indexes == u64::from(count),
            "indexes: expected as many as array.count",
        )?;
        check(
            job.executor.is_empty(),
            "executor: a script cannot have one",
        )?;
        check(
            self.after.len() <= MAX_DEPENDENCIES,
            &format!("after: expected at most {MAX_DEPENDENCIES} dependencies"),
        )?;
        let sizes = self.files.iter().map(|file| file.content.len() / 4 * 3);
        let bytes = self.script.len() + sizes.sum::<usize>();
        // Base64 rounds each file up.
        let max_bytes = Self::MAX_BYTES + 2 * self.files.len();
        check(
            self.files.len() <= Self::MAX_FILES && bytes <= max_bytes,
            &format!(
                "files: expected at most {} files, and {} bytes with the script",
                Self::MAX_FILES,
                Self::MAX_BYTES
            ),
        )?;
        let tasks = job.gang.map_or(count, |gang| gang.count) as usize;
        check(
            bytes.saturating_mul(tasks) <= MAX_RUN_BYTES,
            &format!(
                "files: the copies for {tasks} tasks exceed {MAX_RUN_BYTES} bytes; send less, or use \
                 `tepui archive upload`"
            ),
        )?;
        self.files.iter().try_for_each(|file| {
            let named = |problem| format!("files: '{:.200}' {problem}", file.path);
            file.volume().map(drop).map_err(named)
        })
    }
}
