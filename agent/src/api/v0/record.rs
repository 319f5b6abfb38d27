//! The checkpointed addresses of v0 executors. Unlike a v1 executor, a v0 executor waits for a
//! restarted agent to contact it.

use serde_json::{Value, json};
use std::{
    fs::{self, File},
    io::{self, Write as _},
    net::IpAddr,
    os::unix::fs::DirBuilderExt as _,
    path::Path,
};
use tepui_libprocess::Pid;

/// The directory in the work directory that has one JSON file per executor, named after its
/// container.
const DIRECTORY: &str = "v0_executors";

/// An executor and the addresses with which it registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExecutorRecord {
    pub(super) framework_id: String,
    pub(super) executor_id: String,
    pub(super) container_id: String,
    pub(super) pid: Pid,
    /// The address that its connections come from.
    pub(super) peer: IpAddr,
    /// The actor name under which it knows the agent.
    pub(super) agent_actor: String,
}

impl ExecutorRecord {
    /// Writes the record. It is not synced, because no executor survives a crash of its host.
    pub(super) fn save(&self, work_dir: &Path) -> io::Result<()> {
        let directory = work_dir.join(DIRECTORY);
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory)?;
        let content = json!({
            "framework_id": self.framework_id,
            "executor_id": self.executor_id,
            "pid": self.pid.to_string(),
            "peer": self.peer.to_string(),
            "agent_actor": self.agent_actor,
        });
        File::create(directory.join(&self.container_id))?.write_all(content.to_string().as_bytes())
    }

    pub(super) fn delete(&self, work_dir: &Path) {
        // A leftover file is deleted after the next restart.
        let _ = fs::remove_file(work_dir.join(DIRECTORY).join(&self.container_id));
    }

    /// Reads all records, and deletes those that a crash has left incomplete.
    pub(super) fn load_all(work_dir: &Path) -> Vec<ExecutorRecord> {
        let entries = fs::read_dir(work_dir.join(DIRECTORY)).into_iter().flatten();
        let records = entries.flatten().filter_map(|entry| {
            let path = entry.path();
            let record = ExecutorRecord::load(&path);
            if record.is_none() {
                tracing::warn!(path = %path.display(), "deleting an unreadable executor record");
                let _ = fs::remove_file(&path);
            }
            record
        });
        records.collect()
    }

    fn load(path: &Path) -> Option<ExecutorRecord> {
        let content: Value = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        let field = |name: &str| content[name].as_str();
        Some(ExecutorRecord {
            framework_id: field("framework_id")?.to_owned(),
            executor_id: field("executor_id")?.to_owned(),
            container_id: path.file_name()?.to_str()?.to_owned(),
            pid: field("pid")?.parse().ok()?,
            peer: field("peer")?.parse().ok()?,
            agent_actor: field("agent_actor")?.to_owned(),
        })
    }
}
