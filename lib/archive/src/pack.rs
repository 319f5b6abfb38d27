//! The results of the tasks of one run that have ended on one agent at about the same time.
//!
//! A pack is a tar archive with a folder for each task, stored in parts. Its index is written last, so
//! a pack that has one is complete.

use serde::{Deserialize, Serialize};
use std::{io, path::Path};
use tepui_workload::results::{ResultFile, TaskResults};

/// The size of every part but the last.
pub const PART_BYTES: u64 = 8 << 20;
/// The extension of an index.
pub const INDEX_EXTENSION: &str = ".json";
/// The zeros that end a tar archive.
pub const TRAILER: [u8; 1024] = [0; 1024];

/// Returns the name or key of a part, given that of the pack's index.
pub fn part_of(index: &str, number: u64) -> String {
    format!(
        "{}.tar.{number:06}",
        index.trim_end_matches(INDEX_EXTENSION)
    )
}

/// Returns the tar header of a regular file, without its name.
pub fn file_header(size: u64, mode: u32, modified: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(mode);
    header.set_mtime(modified);
    header.set_uid(0);
    header.set_gid(0);
    header
}

/// Returns the bytes that precede the content of a file in a tar archive.
///
/// # Errors
/// The path is not relative.
pub fn encode_header(path: &Path, mut header: tar::Header) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, path, io::empty())?;
    Ok(std::mem::take(archive.get_mut()))
}

/// What a pack holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackIndex {
    /// The job's name.
    pub job: String,
    /// The ID of its scheduler.
    pub framework: String,
    /// The size of all parts together.
    pub bytes: u64,
    /// In the order of their folders.
    pub tasks: Vec<PackedTask>,
}

/// One task in a pack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedTask {
    /// The task's ID.
    pub id: String,
    /// Its index within an array or gang.
    pub index: Option<u32>,
    /// Whether it has exited with status 0.
    pub succeeded: bool,
    /// Whether its job has `outputs`. If not, the pack has only its logs.
    pub has_outputs: bool,
    /// Its folder in the tar archive.
    pub folder: String,
    /// Set if its logs are short and stored only here: their [order](crate::segment::Segment::order).
    pub log_order: Option<Vec<u32>>,
    /// Its logs, and then its outputs.
    pub files: Vec<PackedFile>,
    /// Why the pack lacks its files.
    pub problem: Option<String>,
}

/// A regular file in a pack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedFile {
    /// Its path within the task's folder, its size and its time.
    #[serde(flatten)]
    pub file: ResultFile,
    /// Its permissions.
    pub mode: u32,
    /// Where its content starts in the tar archive.
    pub offset: u64,
}

impl PackedTask {
    /// Describes it as an agent does.
    pub fn describe(&self) -> TaskResults {
        TaskResults {
            executor: self.id.clone(),
            index: self.index,
            ended: true,
            succeeded: self.succeeded,
            has_only_logs: !self.has_outputs,
            files: self
                .files
                .iter()
                .map(|packed| packed.file.clone())
                .collect(),
            problem: self.problem.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_index_stays_readable() {
        let stored = r#"{"job":"fit","framework":"F","bytes":2048,"tasks":[{"id":"ct:1:0:fit:2","index":2,"succeeded":true,"has_outputs":true,"folder":"2","log_order":[3],"files":[{"path":"stdout","size":3,"modified":9,"mode":420,"offset":512}],"problem":null}]}"#;
        let index: PackIndex = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&index).unwrap(), stored);
        assert_eq!(
            part_of("results/a/b/1/p.A.json", 3),
            "results/a/b/1/p.A.tar.000003"
        );
    }
}
