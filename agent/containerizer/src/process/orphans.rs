//! Finds and kills orphaned shims whose files are gone, because the work directory was deleted
//! while the agent was down.
//!
//! Such a shim keeps running with its task, but cannot be controlled through its files. Its command
//! line still names its container directory, and its children are the task. Once they are killed,
//! the shim exits normally.

use super::{
    protocol::ProcessIdentity,
    shim::{open_pidfd, signal_process},
};
use crate::runtime_dirs::RuntimeDirs;
use procfs::process::{Process, Stat, all_processes};
use rustix::process::{Signal, geteuid};
use std::{ffi::OsStr, fs, os::unix::fs::MetadataExt, path::Path, time::Duration};

/// Interval between attempts to kill the children of a shim that has not exited.
const KILL_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Number of attempts before giving up on an unkillable task.
const MAX_KILL_ATTEMPTS: usize = 100;

/// A running shim, found through `/proc`.
pub(crate) struct OrphanShim {
    /// The container ID.
    pub id: String,
    shim: ProcessIdentity,
}

/// Returns all shims that were started for this agent's runtime directories, even if those have
/// since been deleted and recreated. Shims with a different root directory (`chroot`, containers)
/// are excluded, because the same path names another directory there.
pub(crate) fn find_all(runtime_dirs: &RuntimeDirs) -> Vec<OrphanShim> {
    let Ok(root) = fs::metadata("/") else {
        return Vec::new();
    };
    let mut candidates: Vec<(Stat, String)> = Vec::new();
    // Ignore errors: processes exit during the scan, and unreadable ones belong to other users.
    for process in all_processes().into_iter().flatten().flatten() {
        // Any user can forge a shim's command line.
        let is_same_user = process.uid().is_ok_and(|it| it == geteuid().as_raw());
        if is_same_user
            && let Some(id) = container_id_of(&process, runtime_dirs)
            && let Ok(process_root) = fs::metadata(format!("/proc/{}/root", process.pid()))
            && (process_root.dev(), process_root.ino()) == (root.dev(), root.ino())
            && let Ok(stat) = process.stat()
        {
            candidates.push((stat, id));
        }
    }
    // A shim's child has the same command line until it calls `exec`, which a separate init process
    // never does.
    let shim_pids: Vec<i32> = candidates.iter().map(|(stat, _)| stat.pid).collect();
    candidates
        .into_iter()
        .filter(|(stat, _)| stat.state != 'Z' && !shim_pids.contains(&stat.ppid))
        .map(|(stat, id)| OrphanShim {
            id,
            shim: identity_of(&stat),
        })
        .collect()
}

/// Returns the container ID if the command line is `tepui-shim run <runtime dir>/<container>`.
fn container_id_of(process: &Process, runtime_dirs: &RuntimeDirs) -> Option<String> {
    let args = process.cmdline().ok()?;
    let [program, mode, dir] = args.as_slice() else {
        return None;
    };
    let dir = Path::new(dir);
    let parent = dir.parent()?;
    let is_runtime_dir = |parent: &Path| runtime_dirs.roots().any(|it| it == parent);
    let is_own_shim = Path::new(program).file_name()? == "tepui-shim"
        && mode == "run"
        && (is_runtime_dir(parent) || parent.canonicalize().is_ok_and(|it| is_runtime_dir(&it)));
    is_own_shim.then(|| dir.file_name()?.to_str().map(str::to_owned))?
}

/// Kills the processes whose environment names this sandbox. Without a cgroup, nothing else
/// identifies a task's processes once both its shim and the fork server have been killed.
pub(super) fn kill_by_sandbox(sandbox: &Path) {
    let is_in_task = |process: &Process| {
        let variables = process.environ().unwrap_or_default();
        variables
            .get(OsStr::new("MESOS_SANDBOX"))
            .is_some_and(|it| it == sandbox.as_os_str())
    };
    // A process may fork between a scan and its signal.
    for _ in 0..MAX_KILL_ATTEMPTS {
        let processes = all_processes().into_iter().flatten().flatten();
        let found: Vec<Stat> = processes
            .filter(is_in_task)
            .filter_map(|it| it.stat().ok())
            .collect();
        if found.is_empty() {
            return;
        }
        for stat in &found {
            signal_process(identity_of(stat), Signal::KILL);
        }
    }
}

fn identity_of(stat: &Stat) -> ProcessIdentity {
    ProcessIdentity {
        pid: stat.pid,
        start_time: stat.starttime,
    }
}

impl OrphanShim {
    /// Kills the task and waits for its shim, which cleans up the remaining processes. Returns
    /// `false` if the shim did not exit.
    pub async fn kill(&self) -> bool {
        // Open the pidfd before checking the start time, so that PID reuse cannot make it refer to
        // another process.
        let Ok(pidfd) = open_pidfd(self.shim.pid) else {
            return true;
        };
        if !self.shim.is_alive() {
            return true;
        }
        for _ in 0..MAX_KILL_ATTEMPTS {
            let mut has_children = false;
            for process in all_processes().into_iter().flatten().flatten() {
                if let Ok(stat) = process.stat()
                    && stat.ppid == self.shim.pid
                {
                    has_children = true;
                    signal_process(identity_of(&stat), Signal::KILL);
                }
            }
            if !has_children {
                // The shim is left over from a launch that never started its task.
                signal_process(self.shim, Signal::KILL);
            }
            if tokio::time::timeout(KILL_RETRY_INTERVAL, pidfd.readable())
                .await
                .is_ok()
            {
                return true;
            }
        }
        false
    }
}
