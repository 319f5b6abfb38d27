//! Sends signals to every process of a task, however it was forked.
//!
//! With a pid namespace this is exact: the shim is its init, so `kill(-1)` reaches all of the
//! task's processes and no others, and the kernel kills them if the shim is killed. Without one,
//! the shim is a subreaper: processes remain its descendants even if they start new sessions or are
//! orphaned, so it scans for descendants until none is left.

use crate::sys::{self, ReapResult};
use libc::{c_int, pid_t};
use std::{ffi::CStr, os::fd::RawFd};

/// The process tree of a task.
pub struct ProcessTree<'a> {
    /// Whether this process is the init of the task's pid namespace.
    pub is_init: bool,
    /// Path of the task's `cgroup.kill` file, if there is one.
    pub cgroup_kill: Option<&'a CStr>,
}

impl ProcessTree<'_> {
    /// Sends SIGTERM to all processes, then SIGCONT so that stopped processes can handle it.
    pub fn terminate(&self) {
        self.signal(&[libc::SIGTERM, libc::SIGCONT]);
    }

    fn signal(&self, signals: &[c_int]) {
        if self.is_init {
            signals.iter().for_each(|it| sys::kill(-1, *it))
        } else {
            descendants().for_each(|it| _ = it.signal(signals))
        }
    }

    /// Returns whether the shim acts on a signal from `sender`. As an init it ignores signals from
    /// the task's own processes.
    pub fn accepts_signal_from(&self, sender: pid_t) -> bool {
        !self.is_init || sender == 0
    }

    /// Sends SIGKILL to all processes without waiting for them to exit.
    pub fn kill(&self) {
        if let Some(file) = self.cgroup_kill
            && let Ok(fd) = sys::openat(libc::AT_FDCWD, file, libc::O_WRONLY, 0)
        {
            use std::os::fd::AsRawFd;
            // A failure is harmless: signaling each process below has the same effect, only more
            // slowly.
            let _ = sys::write(fd.as_raw_fd(), b"1");
        }
        self.signal(&[libc::SIGKILL]);
    }

    /// Kills and reaps processes until no child is left.
    pub fn kill_and_reap_all(&self, signal_fd: RawFd) {
        if self.is_init {
            // Commands started by `tepui-shim exec` are in the namespace but are not children of
            // this shim.
            self.signal(&[libc::SIGKILL]);
        }
        loop {
            // Reap first: most tasks leave no processes behind, and scanning `/proc` is expensive.
            loop {
                match sys::reap() {
                    ReapResult::Exited(..) => {}
                    ReapResult::NoChildren => return,
                    ReapResult::Running => break,
                }
            }
            self.kill();
            // Repeat on the next SIGCHLD or after 20 ms: a process may have forked between the scan
            // and the signal.
            let mut poll_fds = [sys::poll_input(signal_fd)];
            sys::poll(&mut poll_fds, 20);
            while sys::next_signal(signal_fd).is_some() {}
        }
    }
}

/// Sends SIGKILL to all descendants of this process but one.
pub fn kill_descendants_except(spared: pid_t) {
    let others = descendants().filter(|it| it.pid != spared);
    others.for_each(|it| _ = it.signal(&[libc::SIGKILL]));
}

/// Sends SIGKILL to all descendants of this process, except for the spared ones and their
/// descendants. Returns whether any process could be signaled.
pub fn kill_descendants_outside(is_spared: impl Fn(pid_t) -> bool) -> bool {
    let mut found = false;
    for process in descendants_outside(is_spared) {
        found |= process.signal(&[libc::SIGKILL]);
    }
    found
}

/// A snapshot of a process's entry in `/proc`.
struct ProcessInfo {
    pid: pid_t,
    parent: pid_t,
    /// Guards against pid reuse.
    start_time: u64,
}

impl ProcessInfo {
    /// Signals this process, unless its pid has been reused. Returns whether that succeeded.
    fn signal(&self, signals: &[c_int]) -> bool {
        // Open the pidfd first, so that the start time check applies to the process that it refers
        // to.
        if let Ok(pidfd) = sys::pidfd_open(self.pid)
            && sys::start_time(self.pid) == Some(self.start_time)
        {
            return signals.iter().all(|it| sys::pidfd_send_signal(&pidfd, *it));
        }
        false
    }
}

/// Returns all descendants of this process, from a single scan of `/proc`.
fn descendants() -> impl Iterator<Item = ProcessInfo> {
    descendants_outside(|_| false).into_iter()
}

/// Like [`descendants`], without the subtrees of the spared processes.
fn descendants_outside(is_spared: impl Fn(pid_t) -> bool) -> Vec<ProcessInfo> {
    let mut remaining: Vec<ProcessInfo> = std::fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| read_process_info(entry.file_name().to_str()?.parse().ok()?))
        .filter(|it| !is_spared(it.pid))
        .collect();
    let mut tree = Vec::new();
    let mut parent = sys::getpid();
    let mut index = 0;
    loop {
        tree.extend(remaining.extract_if(.., |it| it.parent == parent));
        let Some(next) = tree.get(index) else { break };
        parent = next.pid;
        index += 1;
    }
    tree
}

/// Reads the parent pid and start time (fields 4 and 22) from `/proc/<pid>/stat`.
fn read_process_info(pid: pid_t) -> Option<ProcessInfo> {
    let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    let name_end = stat.iter().rposition(|it| *it == b')')?;
    let mut fields = std::str::from_utf8(&stat[name_end + 1..])
        .ok()?
        .split_ascii_whitespace();
    Some(ProcessInfo {
        pid,
        parent: fields.nth(1)?.parse().ok()?,
        start_time: fields.nth(17)?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{io, os::unix::process::ExitStatusExt, process::Command};

    #[test]
    fn reused_pid_is_not_signaled() -> io::Result<()> {
        let mut child = Command::new("sleep").arg("1000").spawn()?;
        let pid = child.id() as pid_t;
        let process = descendants().find(|it| it.pid == pid);
        let mut process = process.ok_or(io::ErrorKind::NotFound)?;
        process.start_time -= 1;
        process.signal(&[libc::SIGKILL]);
        process.start_time += 1;
        process.signal(&[libc::SIGTERM]);
        assert_eq!(child.wait()?.signal(), Some(libc::SIGTERM));
        Ok(())
    }
}
