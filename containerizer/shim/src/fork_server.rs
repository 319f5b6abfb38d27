//! `tepui-shim ready`: waits for tasks, and forks a shim for each.
//!
//! To start a program takes longer than all that a shim does for a short task, so it is done once. The
//! agent holds the other end of standard input, a socket of packets. Each of them is the path of a
//! container's folder, with [`INIT`] behind it if the shim is to be the init of a pid namespace, and brings two
//! descriptors: the folder itself, and a socket of packets for
//! what the agent and this one shim have to say to each other, see [`protocol`](crate::protocol). The
//! shim begins: it is there, with a descriptor by which it can be killed. Only then it is told what to
//! run, so that an order which waits here when everybody dies can never become a task.
//!
//! A shim that is forked shows itself as `tepui-shim run FOLDER`: agents look for that when the
//! folder is gone. This process ends when the agent has gone; its shims live on.

use crate::{
    child::move_above_stdio,
    packets,
    supervise::{self, ContainerDir},
    sys,
};
use std::{
    ffi::CString,
    io,
    os::fd::{AsRawFd, FromRawFd, IntoRawFd, OwnedFd},
};

/// Longest order: a path, as the kernel has it, and what is behind it.
const MAX_REQUEST_LEN: usize = 4096 + INIT_SUFFIX.len();

/// Behind the path in an order.
const INIT_SUFFIX: &[u8] = b"\0init";

/// Bytes of a spec that come in one packet: no less than the agent sends.
const MAX_PACKET_LEN: usize = 16 << 10;

/// Last record of a spec, with the end of the one before.
const SPEC_END: &[u8] = b"\0end\0";

/// What a shim says first.
const FORKED_REPLY: &[u8] = b"forked\n";

/// Forks shims until the agent has gone.
pub fn run() -> i32 {
    let Ok(requests) = init_server() else {
        return 1;
    };
    let mut title = ProcessTitle::current();
    loop {
        let mut path = Vec::new();
        let request = packets::receive(requests.as_raw_fd(), &mut path, MAX_REQUEST_LEN);
        let Ok(descriptors) = request else { return 1 };
        if path.is_empty() {
            return 0;
        }
        let is_init = path.ends_with(INIT_SUFFIX);
        if is_init {
            path.truncate(path.len() - INIT_SUFFIX.len());
        }
        let (Ok([dir_fd, agent]), Ok(path)) =
            (<[OwnedFd; 2]>::try_from(descriptors), CString::new(path))
        else {
            continue;
        };
        let forked = match is_init {
            true => sys::fork_into_pid_namespace(),
            false => sys::fork(),
        };
        match forked {
            Ok(0) => {
                drop(requests);
                if let Some(title) = &mut title {
                    title.set(path.as_bytes());
                }
                let exit_code = run_shim(&ContainerDir { path, fd: dir_fd }, agent);
                // SAFETY: ends the process. Nothing waits in a buffer, and to clean up what goes anyway costs.
                unsafe { libc::_exit(exit_code) }
            }
            Ok(_) => {}
            Err(error) => {
                let reply = format!("failed fork: {error}\n");
                let _ = packets::send(agent.as_raw_fd(), reply.as_bytes(), None);
            }
        }
    }
}

/// Moves the socket out of the way of the standard descriptors, and sets what all shims begin with.
fn init_server() -> io::Result<OwnedFd> {
    sys::block_signals();
    // SAFETY: plain system calls, and standard input is ours alone. What is meant for the agent's terminal
    // is not meant for shims. Nobody waits for them, so the kernel has to keep nothing of them.
    let input = unsafe {
        libc::setsid();
        libc::signal(libc::SIGCHLD, libc::SIG_IGN);
        OwnedFd::from_raw_fd(0)
    };
    let requests = move_above_stdio(input)?;
    // It becomes standard input, as the lowest that is free.
    let null = sys::openat(libc::AT_FDCWD, c"/dev/null", libc::O_RDWR, 0)?;
    let _ = null.into_raw_fd();
    Ok(requests)
}

/// What a forked shim does with its life.
fn run_shim(container_dir: &ContainerDir, agent: OwnedFd) -> i32 {
    // SAFETY: a plain system call. The task is waited for.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_DFL) };
    let pidfd = sys::pidfd_open(std::process::id() as libc::pid_t);
    let greeting = match &pidfd {
        Ok(_) => FORKED_REPLY.to_owned(),
        Err(error) => format!("failed pidfd: {error}\n").into_bytes(),
    };
    let sent = packets::send(agent.as_raw_fd(), &greeting, pidfd.as_ref().ok());
    if sent.is_err() || pidfd.is_err() {
        return 1;
    }
    drop(pidfd);
    let mut spec = Vec::new();
    while !spec.ends_with(SPEC_END) {
        let previous_len = spec.len();
        let received = packets::receive(agent.as_raw_fd(), &mut spec, MAX_PACKET_LEN);
        if received.is_err() || spec.len() == previous_len {
            // The agent has died: the next one begins anew.
            return 1;
        }
    }
    let mut agent = Some(agent);
    supervise::run_task(container_dir, &spec, |reply| {
        // There is one answer.
        if let Some(agent) = agent.take() {
            let _ = packets::send(agent.as_raw_fd(), reply.as_bytes(), None);
        }
    })
}

/// The command line of this process, as others see it.
struct ProcessTitle<'a>(&'a mut [u8]);

impl ProcessTitle<'_> {
    fn current() -> Option<ProcessTitle<'static>> {
        let (address, length) = sys::argv_range()?;
        // SAFETY: the kernel has put the arguments there for as long as the process lives, and `main`
        // works with copies.
        let bytes = unsafe { std::slice::from_raw_parts_mut(address as *mut u8, length) };
        Some(ProcessTitle(bytes))
    }

    /// Becomes `tepui-shim run FOLDER`. The agent has left room for the folder.
    fn set(&mut self, dir: &[u8]) {
        let program_len = self.0.iter().position(|it| *it == 0).unwrap_or_default();
        let rest = &mut self.0[program_len..];
        rest.fill(0);
        let arguments = [b"\0run\0", dir].concat();
        // The last byte stays a NUL.
        let length = arguments.len().min(rest.len().saturating_sub(1));
        rest[..length].copy_from_slice(&arguments[..length]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_title_is_truncated_to_available_space() {
        let title_for = |dir: &[u8]| {
            let mut line = *b"/bin/tepui-shim\0ready\0/a/b     \0";
            ProcessTitle(&mut line).set(dir);
            String::from_utf8_lossy(&line).replace('\0', "|")
        };
        assert_eq!(title_for(b"/a/b/c1"), "/bin/tepui-shim|run|/a/b/c1|||||");
        assert_eq!(
            title_for(b"/a/b/longer-than"),
            "/bin/tepui-shim|run|/a/b/longer|"
        );
    }
}
