//! Tells the OOM kills of exec sessions from those of their task, which end it.
//!
//! The kernel counts kills per cgroup, and a session shares the task's. It kills a session's
//! processes first, so the kills during a session are taken for the session's. Their count is in
//! a file, for the agent's next run.

use crate::{cgroups::Cgroup, config::ContainerizerConfig, runtime::ContainerDir};
use parking_lot::Mutex;
use std::{fs, path::PathBuf};

/// Accounts for the OOM kills of one container.
#[derive(Debug)]
pub(crate) struct OomAccount {
    /// Whether the kill of one process ends the task.
    pub is_grouped: bool,
    open_sessions: Mutex<usize>,
    /// Holds the kernel's count as of the last session.
    record: PathBuf,
}

impl OomAccount {
    pub fn new(dir: &ContainerDir, config: &ContainerizerConfig) -> OomAccount {
        OomAccount {
            is_grouped: config
                .process
                .as_ref()
                .is_none_or(|process| process.oom_group),
            open_sessions: Mutex::new(0),
            record: dir.file("session-oom-kills"),
        }
    }

    pub fn open_session(&self, group: &Cgroup) {
        let mut open = self.open_sessions.lock();
        *open += 1;
        group.set_oom_group(false);
    }

    pub fn close_session(&self, group: &Cgroup) {
        let mut open = self.open_sessions.lock();
        self.excuse(group.oom_kills());
        *open -= 1;
        group.set_oom_group(self.is_grouped && *open == 0);
    }

    /// Restores the setting for open sessions, after the cgroup's limits were written again.
    pub fn after_resize(&self, group: &Cgroup) {
        group.set_oom_group(self.is_grouped && *self.open_sessions.lock() == 0);
    }

    /// Returns whether a kill could be a session's.
    pub fn involves_sessions(&self) -> bool {
        *self.open_sessions.lock() > 0 || self.record.exists()
    }

    /// Returns whether the kernel has killed a process outside of a session.
    pub fn has_task_kills(&self, group: &Cgroup) -> bool {
        let (open, kills) = (self.open_sessions.lock(), group.oom_kills());
        if *open > 0 {
            self.excuse(kills);
            return false;
        }
        kills > 0 && kills > self.excused()
    }

    fn excused(&self) -> u64 {
        let text = fs::read_to_string(&self.record).unwrap_or_default();
        text.parse().unwrap_or(0)
    }

    fn excuse(&self, kills: u64) {
        if kills > 0 && kills > self.excused() {
            // Without the record, the task is killed as if it had exceeded its limit itself.
            let new = self.record.with_extension("new");
            let _ =
                fs::write(&new, kills.to_string()).and_then(|()| fs::rename(&new, &self.record));
        }
    }
}
