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
//! directory is gone. The fork server exits when the agent does; its shims keep running.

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

/// Maximum length of a request: a path of `PATH_MAX` bytes plus the suffix.
const MAX_REQUEST_LEN: usize = 4096 + INIT_SUFFIX.len();

/// Follows the path in a request for a new pid namespace.
const INIT_SUFFIX: &[u8] = b"\0init";

/// The first message from a forked shim.
const FORKED_REPLY: &[u8] = b"forked\n";

/// Forks a shim for each request until the agent closes the socket.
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
                // SAFETY: exits the process. No output is buffered, and cleanup would only cost
                // time.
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

/// Moves the request socket off stdin, and sets up the process state that all shims inherit.
fn init_server() -> io::Result<OwnedFd> {
    sys::block_signals();
    // SAFETY: the calls take no pointers, and stdin has no other owner. The new session shields
    // shims from signals for the agent's terminal. Shims are never waited for, so ignoring SIGCHLD
    // avoids zombies.
    let input = unsafe {
        libc::setsid();
        libc::signal(libc::SIGCHLD, libc::SIG_IGN);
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
    // SAFETY: the call takes no pointers. The default disposition is needed to wait for the task.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_DFL) };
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
