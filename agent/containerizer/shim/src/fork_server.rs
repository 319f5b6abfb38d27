//! `tepui-shim ready`: the fork server, which forks a shim for each task.
//!
//! Executing a program takes longer than all of a shim's work for a short task, so it is done only
//! once. Stdin is a packet socket connected to the agent. Each request is the path of a container's
//! runtime directory, followed by [`INIT_SUFFIX`] if the shim is to be the init of a new pid
//! namespace. It carries two descriptors: that directory, and a packet socket between the agent and
//! the new shim (see [`protocol`](crate::protocol)).
//!
//! The shim sends the first message, with a pidfd through which it can be killed. Only then does
//! the agent send the spec, so a request that is still queued here when the agent dies can never
//! start a task.
//!
//! A forked shim sets its process title to `tepui-shim run DIR`, by which the agent finds it if the
//! directory is gone. The fork server exits when the agent does, or else with the last shim that it
//! must [guard](crate::adoption). Its shims keep running.

use crate::{
    adoption::Children,
    child::move_above_stdio,
    packets,
    supervise::{self, ContainerDir},
    sys,
};
use std::{
    ffi::CString,
    io,
    os::fd::{AsRawFd, FromRawFd, IntoRawFd, OwnedFd, RawFd},
};

/// Maximum length of a request: a path of `PATH_MAX` bytes plus the suffix.
const MAX_REQUEST_LEN: usize = 4096 + INIT_SUFFIX.len();

/// Follows the path in a request for a new pid namespace.
const INIT_SUFFIX: &[u8] = b"\0init";

/// The first message from a forked shim.
const FORKED_REPLY: &[u8] = b"forked\n";

/// Forks a shim for each request until the agent closes the socket.
pub fn run() -> i32 {
    let (Ok(requests), Ok(signals), Ok(mut children)) =
        (init_server(), sys::signal_fd(), Children::adopt())
    else {
        return 1;
    };
    let mut title = ProcessTitle::current();
    loop {
        if !wait_for_request(requests.as_raw_fd(), &signals, &mut children) {
            continue;
        }
        let mut path = Vec::new();
        let request = packets::receive(requests.as_raw_fd(), &mut path, MAX_REQUEST_LEN);
        let Some(descriptors) = request.ok().filter(|_| !path.is_empty()) else {
            drop(requests);
            while children.need_guard() {
                wait_for_request(-1, &signals, &mut children);
            }
            return 0;
        };
        let is_init = path.ends_with(INIT_SUFFIX);
        if is_init {
            path.truncate(path.len() - INIT_SUFFIX.len());
        }
        let (Ok([dir_fd, agent]), Ok(path)) =
            (<[OwnedFd; 2]>::try_from(descriptors), CString::new(path))
        else {
            continue;
        };
        let forked = if is_init {
            sys::fork_into_pid_namespace()
        } else {
            sys::fork()
        };
        match forked {
            Ok(0) => {
                drop((requests, signals));
                if let Some(title) = &mut title {
                    title.set(path.as_bytes());
                }
                let exit_code = run_shim(&ContainerDir { path, fd: dir_fd }, agent);
                // SAFETY: exits the process. No output is buffered, and cleanup would only cost
                // time.
                unsafe { libc::_exit(exit_code) }
            }
            Ok(pid) => children.add_shim(pid, is_init),
            Err(error) => {
                let reply = format!("failed fork: {error}\n");
                let _ = packets::send(agent.as_raw_fd(), reply.as_bytes(), None);
            }
        }
    }
}

/// Waits for the next event and attends to the children. Returns whether the socket is readable.
fn wait_for_request(requests: RawFd, signals: &OwnedFd, children: &mut Children) -> bool {
    let mut poll_fds = [requests, signals.as_raw_fd()].map(sys::poll_input);
    sys::poll(&mut poll_fds, children.timeout_ms());
    let has_request = poll_fds[0].revents != 0;
    if !has_request || poll_fds[1].revents != 0 {
        while sys::next_signal(signals.as_raw_fd()).is_some() {}
        children.reap();
    }
    has_request
}

/// Moves the request socket off stdin, and sets up the process state that all shims inherit.
fn init_server() -> io::Result<OwnedFd> {
    sys::block_signals();
    // SAFETY: the calls take no pointers, and stdin has no other owner. The new session shields
    // shims from signals for the agent's terminal.
    let input = unsafe {
        libc::setsid();
        OwnedFd::from_raw_fd(0)
    };
    let requests = move_above_stdio(input)?;
    // Becomes stdin, since 0 is the lowest free descriptor.
    let null = sys::openat(libc::AT_FDCWD, c"/dev/null", libc::O_RDWR, 0)?;
    let _ = null.into_raw_fd();
    Ok(requests)
}

/// Main function of a forked shim: receives the spec and runs the task. Returns the exit code.
fn run_shim(container_dir: &ContainerDir, agent: OwnedFd) -> i32 {
    let pidfd = sys::pidfd_open(sys::getpid());
    let greeting = match &pidfd {
        Ok(_) => FORKED_REPLY.to_owned(),
        Err(error) => format!("failed pidfd: {error}\n").into_bytes(),
    };
    let sent = packets::send(agent.as_raw_fd(), &greeting, pidfd.as_ref().ok());
    if sent.is_err() || pidfd.is_err() {
        return 1;
    }
    drop(pidfd);
    let Some(spec) = packets::receive_spec(agent.as_raw_fd()) else {
        // The agent has died; the next one starts the launch over.
        return 1;
    };
    let mut agent = Some(agent);
    supervise::run_task(container_dir, &spec, |reply| {
        // Only one reply is sent.
        if let Some(agent) = agent.take() {
            let _ = packets::send(agent.as_raw_fd(), reply.as_bytes(), None);
        }
    })
}

/// The command line of this process, as shown in `/proc/<pid>/cmdline`.
struct ProcessTitle<'a>(&'a mut [u8]);

impl ProcessTitle<'_> {
    fn current() -> Option<ProcessTitle<'static>> {
        let (address, length) = sys::argv_range()?;
        // SAFETY: the argument memory is valid for the lifetime of the process, and `main` uses
        // only copies of it.
        let bytes = unsafe { std::slice::from_raw_parts_mut(address as *mut u8, length) };
        Some(ProcessTitle(bytes))
    }

    /// Sets the title to `tepui-shim run DIR`. The agent reserves the space with a padding
    /// argument.
    fn set(&mut self, dir: &[u8]) {
        let program_len = self.0.iter().position(|it| *it == 0).unwrap_or_default();
        let rest = &mut self.0[program_len..];
        rest.fill(0);
        let arguments = [b"\0run\0", dir].concat();
        // Keep the final NUL.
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
