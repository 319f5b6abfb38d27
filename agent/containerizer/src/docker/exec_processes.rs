//! Finds, signals and kills the processes of an exec, since the Engine API has no call for that.
//!
//! They share their namespaces and cgroup with the task. What sets them apart is their parent,
//! their session (the runtime starts a new one for each exec) and, for a daemon that has left both,
//! an inherited environment variable.

use crate::process::{protocol::ProcessIdentity, signal_process};
use procfs::process::{Process, Stat, all_processes};
use rustix::process::Signal;
use std::{
    collections::BTreeSet,
    ffi::OsStr,
    time::{Duration, Instant},
};

/// Environment variable whose value is unique to one exec.
pub(super) const MARKER_VARIABLE: &str = "TEPUI_EXEC_ID";
/// Maximum number of scans. A process can fork between a scan and its kill.
const MAX_SCANS: usize = 20;
/// How long a parent gets to reap one killed child.
const REAP_TIMEOUT: Duration = Duration::from_millis(100);
/// How long all parents together get to reap their children.
const TOTAL_REAP_TIMEOUT: Duration = Duration::from_secs(1);
const REAP_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Identifies the processes of one exec.
pub(super) struct ExecProcesses {
    /// The engine's full ID of the container, which is part of its cgroup path.
    pub container: String,
    /// Value of [`MARKER_VARIABLE`].
    pub marker: String,
    /// Host PID of the command, which is also its session ID.
    pub pid: Option<i32>,
    /// Whether the command itself is still running.
    pub is_running: bool,
}

impl ExecProcesses {
    /// Signals the command itself, if it is still running.
    pub fn signal_command(&self, signal: Signal) {
        if let Some(pid) = self.pid.filter(|_| self.is_running)
            && let Ok(process) = Process::new(pid)
            && self.is_in_container(&process)
            && let Ok(stat) = process.stat()
        {
            let start_time = stat.starttime;
            signal_process(ProcessIdentity { pid, start_time }, signal);
        }
    }

    /// Makes the command, and what it starts from now on, the first choice of the OOM killer.
    pub fn prefer_for_oom_kills(&self) {
        if let Some(pid) = self.pid.filter(|_| self.is_running)
            && Process::new(pid).is_ok_and(|it| self.is_in_container(&it))
        {
            // Fails if the command has exited, or if the agent is not root.
            let _ = std::fs::write(format!("/proc/{pid}/oom_score_adj"), "1000");
        }
    }

    /// Kills all processes of the exec. Blocks. Returns `false` if some may be left.
    ///
    /// Children are killed before their parents, so that the parents reap them. An orphan would go
    /// to the container's PID 1, and stay a zombie unless that is an init.
    pub fn kill(&self) -> bool {
        let reap_deadline = Instant::now() + TOTAL_REAP_TIMEOUT;
        let mut known = BTreeSet::new();
        // Once the command has exited, a process with its PID is a different one.
        let is_own = |pid: &i32| self.is_running || Process::new(*pid).is_err();
        known.extend(self.pid.filter(is_own));
        for _ in 0..MAX_SCANS {
            let mut processes = self.scan(&mut known);
            if processes.is_empty() {
                return true;
            }
            processes.sort_by_key(|it| (it.starttime, it.pid));
            for stat in processes.iter().rev() {
                let identity = ProcessIdentity {
                    pid: stat.pid,
                    start_time: stat.starttime,
                };
                signal_process(identity, Signal::KILL);
                let deadline = reap_deadline.min(Instant::now() + REAP_TIMEOUT);
                while known.contains(&stat.ppid)
                    && Process::new(stat.pid).is_ok()
                    && Instant::now() < deadline
                {
                    std::thread::sleep(REAP_POLL_INTERVAL);
                }
            }
            // Let the signals take effect.
            std::thread::sleep(REAP_POLL_INTERVAL * 10);
        }
        false
    }

    /// Returns the exec's live processes, and adds their PIDs to `known`.
    fn scan(&self, known: &mut BTreeSet<i32>) -> Vec<Stat> {
        let mut others = Vec::new();
        // Ignore errors: processes exit during the scan.
        for process in all_processes().into_iter().flatten().flatten() {
            if self.is_in_container(&process)
                && let Ok(stat) = process.stat()
                // A process whose main thread has exited also appears as a zombie.
                && (stat.state != 'Z' || stat.num_threads > 1)
            {
                if self.has_marker(&process) {
                    known.insert(stat.pid);
                }
                others.push(stat);
            }
        }
        let mut found = Vec::new();
        loop {
            let count = found.len();
            found.extend(others.extract_if(.., |it| {
                let relatives = [it.pid, it.ppid, it.session];
                relatives.iter().any(|pid| known.contains(pid))
            }));
            if found.len() == count {
                return found;
            }
            known.extend(found[count..].iter().map(|it| it.pid));
        }
    }

    fn is_in_container(&self, process: &Process) -> bool {
        let mut cgroups = process.cgroups().into_iter().flat_map(|it| it.0);
        cgroups.any(|it| it.pathname.contains(&self.container))
    }

    fn has_marker(&self, process: &Process) -> bool {
        let environment = process.environ().unwrap_or_default();
        let value = environment.get(OsStr::new(MARKER_VARIABLE));
        value.is_some_and(|it| it == self.marker.as_str())
    }
}
