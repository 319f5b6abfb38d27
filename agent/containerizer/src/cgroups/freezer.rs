//! Stops and resumes all processes of a cgroup. Tasks have no freezer in v1, so there they get signals.

use super::{Cgroup, write_value};
use procfs::process::Process;
use rustix::process::Signal;
use std::{fs, path::PathBuf, time::Duration};
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE_BETWEEN_ATTEMPTS: Duration = Duration::from_millis(100);

impl Cgroup {
    fn freeze_file(&self) -> Option<PathBuf> {
        match self {
            Cgroup::V1(_) => None,
            Cgroup::V2(group) => {
                Some(group.dir().join("cgroup.freeze")).filter(|file| file.exists())
            }
        }
    }

    /// Returns once all processes have stopped.
    pub(crate) async fn freeze(&self) {
        let attempt = || async {
            while !self.try_freeze() {
                sleep(POLL_INTERVAL).await;
            }
        };
        while timeout(ATTEMPT_TIMEOUT, attempt()).await.is_err() {
            // A parent in `vfork` cannot stop until its child has executed a program, which a stopped child never does.
            self.thaw();
            sleep(PAUSE_BETWEEN_ATTEMPTS).await;
        }
    }

    /// Tells the processes to stop, and returns whether all have.
    fn try_freeze(&self) -> bool {
        if let Some(file) = self.freeze_file() {
            let events = file.with_file_name("cgroup.events");
            return write_value(file, 1).is_ok()
                && fs::read_to_string(events).is_ok_and(|text| text.contains("frozen 1"));
        }
        self.signal(Signal::STOP);
        let processes = self.processes();
        // One may have forked before it stopped.
        processes.iter().all(|pid| is_stopped(*pid)) && self.processes() == processes
    }

    /// Lets the processes run again.
    pub(crate) fn thaw(&self) {
        match self.freeze_file() {
            // Fails only if the cgroup has just been removed.
            Some(file) => drop(write_value(file, 0)),
            None => self.signal(Signal::CONT),
        }
    }
}

/// Returns whether no thread of a process can run.
fn is_stopped(pid: i32) -> bool {
    let threads = Process::new(pid).and_then(|process| process.tasks());
    let threads = threads.into_iter().flatten().flatten();
    let mut states = threads.filter_map(|thread| thread.stat().ok());
    states.all(|stat| matches!(stat.state, 'T' | 't' | 'Z' | 'X'))
}
