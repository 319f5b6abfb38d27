//! Signals for every process of a task, however it forked.
//!
//! With a pid namespace of its own this is exact: the shim is its init, so `kill(-1)` reaches all others and nobody
//! else, and when the shim is killed the kernel kills them. Without one the shim is the subreaper: whatever forks,
//! starts sessions and loses its parents stays a descendant, so the descendants are walked until there are none.

use crate::sys::{self, ReapResult};
use libc::{c_int, pid_t};
use std::{ffi::CStr, os::fd::RawFd};

/// How the tree of a task is reached.
pub struct ProcessTree<'a> {
    /// This process is the init of the task's pid namespace.
    pub is_init: bool,
    /// A `cgroup.kill` file.
    pub cgroup_kill: Option<&'a CStr>,
}

impl ProcessTree<'_> {
    /// SIGTERM to all, and SIGCONT, for one that is stopped takes nothing else.
    pub fn terminate(&self) {
        self.signal(&[libc::SIGTERM, libc::SIGCONT]);
    }

    fn signal(&self, signals: &[c_int]) {
        match self.is_init {
            true => signals.iter().for_each(|it| sys::kill(-1, *it)),
            false => descendants().for_each(|it| it.signal(signals)),
        }
    }

    /// Whether a signal is obeyed: the task's own processes cannot make its init do anything.
    pub fn accepts_signal_from(&self, sender: pid_t) -> bool {
        !self.is_init || sender == 0
    }

    /// SIGKILL to all; returns at once.
    pub fn kill(&self) {
        if let Some(file) = self.cgroup_kill
            && let Ok(fd) = sys::openat(libc::AT_FDCWD, file, libc::O_WRONLY, 0)
        {
            use std::os::fd::AsRawFd;
            // A failure is no harm: the walk below does the same, slower.
            let _ = sys::write(fd.as_raw_fd(), b"1");
        }
        self.signal(&[libc::SIGKILL]);
    }

    /// Kills until no child is left.
    pub fn kill_and_reap_all(&self, signal_fd: RawFd) {
        if self.is_init {
            // A command that runs beside the task is nobody's child here.
            self.signal(&[libc::SIGKILL]);
        }
        loop {
            // First a look: the usual task has left nothing behind, and a walk is not free.
            loop {
                match sys::reap() {
                    ReapResult::Exited(..) => {}
                    ReapResult::NoChildren => return,
                    ReapResult::Running => break,
                }
            }
            self.kill();
            // The next SIGCHLD, or in 20 ms another round: something may have forked between
            // the walk and the signal.
            let mut poll_fds = [libc::pollfd {
                fd: signal_fd,
                events: libc::POLLIN,
                revents: 0,
            }];
            sys::poll(&mut poll_fds, 20);
            while sys::next_signal(signal_fd).is_some() {}
        }
    }
}

/// A process as it was seen.
struct ProcessInfo {
    pid: pid_t,
    parent: pid_t,
    /// Tells it from a later one of its number.
    start_time: u64,
}

impl ProcessInfo {
    /// Signals this process, and no later one of its number.
    fn signal(&self, signals: &[c_int]) {
        // The descriptor first: then it is the one that is looked at.
        if let Ok(pidfd) = sys::pidfd_open(self.pid)
            && sys::start_time(self.pid) == Some(self.start_time)
        {
            signals
                .iter()
                .for_each(|it| sys::pidfd_send_signal(&pidfd, *it));
        }
    }
}

/// Every descendant of this process, from one pass over `/proc`.
fn descendants() -> impl Iterator<Item = ProcessInfo> {
    let mut remaining: Vec<ProcessInfo> = std::fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| read_process_info(entry.file_name().to_str()?.parse().ok()?))
        .collect();
    let mut tree = Vec::new();
    let mut parent = std::process::id() as pid_t;
    let mut index = 0;
    loop {
        tree.extend(remaining.extract_if(.., |it| it.parent == parent));
        let Some(next) = tree.get(index) else { break };
        parent = next.pid;
        index += 1;
    }
    tree.into_iter()
}

/// Fields 4 and 22 of `/proc/<pid>/stat`.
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
