//! The results of jobs' tasks. They stay in the sandbox, and a record beside it says whose they are
//! when the scheduler, the masters and the agent's own state have forgotten the task.

mod files;
mod save;
mod tar_chunks;

pub use files::{MAX_FILES, SandboxFiles};
pub(crate) use save::OutputSaver;
pub use tar_chunks::{FilePlace, TarChunks};

use crate::runtime::read_json;
use serde::{Deserialize, Serialize};
use std::{
    fs,
    io::{self, Write as _},
    ops::Range,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};
use tepui_workload::results::JobTask;

/// What is known of a job's task for as long as its sandbox exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultRecord {
    /// Its place in the job.
    pub task: JobTask,
    /// The user of its command, or else of its framework.
    pub user: String,
    /// The role that its resources were allocated to.
    pub role: String,
    /// Whether it has exited with status 0, and its outputs are in the sandbox.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub succeeded: bool,
    /// Set if it is a [chunk](crate::chunk), whose last index is that in `task`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chunk_start: Option<u32>,
    /// Whether that last index still runs. The record is then there for the earlier ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_running: bool,
}

impl ResultRecord {
    /// Returns the indexes that have succeeded in this task before its own.
    pub fn earlier_indexes(&self) -> Range<u32> {
        let indexes = self.chunk_start.zip(self.task.index);
        indexes.map_or(0..0, |(first, last)| first..last)
    }

    /// Returns the record that one of those would have as a task of its own.
    pub fn of_earlier_index(&self, index: u32) -> ResultRecord {
        let mut record = self.clone();
        record.task.index = Some(index);
        ResultRecord {
            succeeded: true,
            chunk_start: None,
            is_running: false,
            ..record
        }
    }

    /// Returns `None` unless the sandbox is that of a job's task in which an index has ended.
    pub fn read(sandbox: &Path) -> Option<ResultRecord> {
        read_json(&record_path(sandbox)).ok()?
    }

    /// It is not synced, and neither are the results themselves.
    pub(crate) fn write(&self, sandbox: &Path) -> io::Result<()> {
        let mut options = fs::File::options();
        let options = options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(record_path(sandbox))?;
        file.write_all(&serde_json::to_vec(self)?)
    }

    /// Deletes the record of a sandbox, if it has one.
    pub fn remove(sandbox: &Path) {
        let _ = fs::remove_file(record_path(sandbox));
    }
}

/// The path is in a directory to which only the agent can write.
fn record_path(sandbox: &Path) -> PathBuf {
    sandbox.with_added_extension("json")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored_format_tests::samples_of;
    use tepui_format_test::Coverage;

    #[test]
    fn stored_records_stay_readable() {
        let (dir, coverage) = (tempfile::tempdir().unwrap(), Coverage::default());
        let sandbox = dir.path().join("container");
        for sample in samples_of("container.json") {
            coverage.read::<ResultRecord>(&sample.value);
            fs::write(dir.path().join(&sample.name), sample.bytes()).unwrap();
            sample.assert_serialized(&ResultRecord::read(&sandbox));
        }
        coverage.assert_complete();
    }
}
