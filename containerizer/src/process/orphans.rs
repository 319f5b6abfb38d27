//! Shims whose files are gone: somebody removed the work folder while no agent was there.
//!
//! Such a shim lives on with its task and has nothing that it could be reached by. But its
//! command line still says for which runtime directory it was started, and its children are
//! the task: when those die, it ends by its own rules.

use super::{
    protocol::Recorded,
    shim::{open_pidfd, signal},
};
use crate::runtime_dirs::Places;
use procfs::process::{Process, Stat, all_processes};
use rustix::process::{Signal, geteuid};
use std::{fs, os::unix::fs::MetadataExt, path::Path, time::Duration};

/// Between two looks at the children of a shim that has not ended.
const AGAIN: Duration = Duration::from_millis(100);
/// Looks until a task is given up that the kernel does not let go.
const LOOKS: usize = 100;

/// A shim that runs.
pub(crate) struct Stray {
    /// The container's id.
    pub id: String,
    shim: Recorded,
}

/// All shims that were started for an agent's folders, which may have been removed and made
/// anew since. Agents behind another root (`chroot`, containers) may use the same path for
/// another directory: theirs are not among them.
pub(crate) fn of(places: &Places) -> Vec<Stray> {
    let Ok(root) = fs::metadata("/") else {
        return Vec::new();
    };
    let mut found: Vec<(Stat, String)> = Vec::new();
    // Processes come and go while we look, and others' cannot be read: those are none of ours.
    for process in all_processes().into_iter().flatten().flatten() {
        // Anybody may call himself a shim.
        let is_ours = process.uid().is_ok_and(|it| it == geteuid().as_raw());
        if is_ours
            && let Some(id) = container_of(&process, places)
            && let Ok(its) = fs::metadata(format!("/proc/{}/root", process.pid()))
            && (its.dev(), its.ino()) == (root.dev(), root.ino())
            && let Ok(stat) = process.stat()
        {
            found.push((stat, id));
        }
    }
    // What a shim forks looks like it until it executes something else; init never does.
    let shims: Vec<i32> = found.iter().map(|(stat, _)| stat.pid).collect();
    found
        .into_iter()
        .filter(|(stat, _)| stat.state != 'Z' && !shims.contains(&stat.ppid))
        .map(|(stat, id)| Stray {
            id,
            shim: recorded(&stat),
        })
        .collect()
}

/// The container of `tepui-shim run <place>/<container>`.
fn container_of(process: &Process, places: &Places) -> Option<String> {
    let words = process.cmdline().ok()?;
    let [program, mode, folder] = words.as_slice() else {
        return None;
    };
    let folder = Path::new(folder);
    let parent = folder.parent()?;
    let is_ours = |parent: &Path| places.all().any(|it| it == parent);
    let ours = Path::new(program).file_name()? == "tepui-shim"
        && mode == "run"
        && (is_ours(parent) || parent.canonicalize().is_ok_and(|it| is_ours(&it)));
    ours.then(|| folder.file_name()?.to_str().map(str::to_owned))?
}

fn recorded(stat: &Stat) -> Recorded {
    Recorded {
        pid: stat.pid,
        start: stat.starttime,
    }
}

impl Stray {
    /// Kills the task and waits for its shim, which sees to what else there is of it. `false`
    /// when it did not end.
    pub async fn end(&self) -> bool {
        // The descriptor first, the look at the start time after: then it is this process's.
        let Ok(pidfd) = open_pidfd(self.shim.pid) else {
            return true;
        };
        if !self.shim.is_alive() {
            return true;
        }
        for _ in 0..LOOKS {
            let mut has_children = false;
            for process in all_processes().into_iter().flatten().flatten() {
                if let Ok(stat) = process.stat()
                    && stat.ppid == self.shim.pid
                {
                    has_children = true;
                    signal(recorded(&stat), Signal::KILL);
                }
            }
            if !has_children {
                // Left from a launch that did not come to its task.
                signal(self.shim, Signal::KILL);
            }
            if tokio::time::timeout(AGAIN, pidfd.readable()).await.is_ok() {
                return true;
            }
        }
        false
    }
}
