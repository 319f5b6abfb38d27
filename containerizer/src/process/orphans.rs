//! Shims whose files are gone: somebody removed the work folder while no agent was there.
//!
//! Such a shim lives on with its task and has nothing that it could be reached by. But its
//! command line still says for which runtime directory it was started, and its children are
//! the task: when those die, it ends by its own rules.

use super::{
    protocol::ProcessIdentity,
    shim::{open_pidfd, signal_process},
};
use crate::runtime_dirs::RuntimeDirs;
use procfs::process::{Process, Stat, all_processes};
use rustix::process::{Signal, geteuid};
use std::{fs, os::unix::fs::MetadataExt, path::Path, time::Duration};

/// Between two looks at the children of a shim that has not ended.
const KILL_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Looks until a task is given up that the kernel does not let go.
const MAX_KILL_ATTEMPTS: usize = 100;

/// A shim that runs.
pub(crate) struct OrphanShim {
    /// The container's id.
    pub id: String,
    shim: ProcessIdentity,
}

/// All shims that were started for an agent's folders, which may have been removed and made
/// anew since. Agents behind another root (`chroot`, containers) may use the same path for
/// another directory: theirs are not among them.
pub(crate) fn find_all(runtime_dirs: &RuntimeDirs) -> Vec<OrphanShim> {
    let Ok(root) = fs::metadata("/") else {
        return Vec::new();
    };
    let mut candidates: Vec<(Stat, String)> = Vec::new();
    // Processes come and go while we look, and others' cannot be read: those are none of ours.
    for process in all_processes().into_iter().flatten().flatten() {
        // Anybody may call himself a shim.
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
    // What a shim forks looks like it until it executes something else; init never does.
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

/// The container of `tepui-shim run <place>/<container>`.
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

fn identity_of(stat: &Stat) -> ProcessIdentity {
    ProcessIdentity {
        pid: stat.pid,
        start_time: stat.starttime,
    }
}

impl OrphanShim {
    /// Kills the task and waits for its shim, which sees to what else there is of it. `false`
    /// when it did not end.
    pub async fn kill(&self) -> bool {
        // The descriptor first, the look at the start time after: then it is this process's.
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
                // Left from a launch that did not come to its task.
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
