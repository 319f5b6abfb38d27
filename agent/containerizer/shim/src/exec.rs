//! `tepui-shim exec`, which runs a check command in the namespaces of a running task, and
//! `tepui-shim probe`.

use crate::{
    child::{self, StdioFds, WorkingDir, move_above_stdio},
    namespaces::TaskNamespaces,
    protocol, root_fs, sys,
};
use std::{
    ffi::OsString,
    io,
    os::fd::{AsRawFd, OwnedFd},
};

/// Exit code when the command could not be run; the reason is on stdout.
const EXIT_FAILED: i32 = 1;

/// Runs the command whose spec is on stdin, and prints `status <wait status>` or `failed <text>`.
/// The input is a line with the spec's length, followed by the spec. The agent keeps the pipe open
/// for as long as the command should run.
pub fn run() -> i32 {
    let reply = match run_command() {
        Ok(status) => format!("status {status}\n"),
        Err(message) => format!("failed {message}\n"),
    };
    let _ = sys::write(1, reply.as_bytes());
    i32::from(reply.starts_with('f')) * EXIT_FAILED
}

fn run_command() -> Result<i32, String> {
    let bytes = read_spec().map_err(|error| format!("cannot read the spec: {error}"))?;
    let mut spec = protocol::parse(&bytes)?;
    sys::block_signals();
    let signals = sys::signal_fd().map_err(|error| format!("signalfd: {error}"))?;
    let null = sys::openat(libc::AT_FDCWD, c"/dev/null", libc::O_RDWR, 0)
        .and_then(move_above_stdio)
        .map_err(|error| format!("/dev/null: {error}"))?;
    let format_error = |(step, error): (String, io::Error)| format!("{step}: {error}");
    let cgroups = child::open_cgroups(&spec).map_err(format_error)?;
    let namespaces = TaskNamespaces::of(&spec)?;
    if let Some(namespaces) = &namespaces {
        let working_dir = spec.cwd.take().map(WorkingDir::resolve).transpose();
        let working_dir = working_dir.map_err(format_error)?;
        namespaces.enter_pid_namespace().map_err(format_error)?;
        namespaces.enter().map_err(format_error)?;
        working_dir
            .map_or(Ok(()), |it| it.enter())
            .map_err(format_error)?;
    }
    let (error_reader, error_writer) = sys::pipe().map_err(|error| format!("pipe: {error}"))?;
    let child = match sys::fork().map_err(|error| format!("fork: {error}"))? {
        0 => {
            let stdio = StdioFds {
                stdin: null.as_raw_fd(),
                stdout: null.as_raw_fd(),
                stderr: null.as_raw_fd(),
            };
            let joined = child::join_cgroups(&spec, &cgroups).and_then(|()| {
                namespaces
                    .as_ref()
                    .map_or(Ok(()), TaskNamespaces::enter_cgroup_namespace)
            });
            let execute = || child::exec_task(&spec, &stdio, namespaces.as_ref(), None);
            let (step, error) = joined.err().unwrap_or_else(execute);
            let _ = sys::write(
                error_writer.as_raw_fd(),
                format!("{step}: {error}").as_bytes(),
            );
            // SAFETY: exits the child without running the parent's exit handlers.
            unsafe { libc::_exit(127) }
        }
        pid => pid,
    };
    drop(error_writer);
    // The task can block the exec indefinitely, with a signal or with a program on a hung
    // filesystem.
    if !wait_readable(&error_reader) {
        sys::kill(child, libc::SIGKILL);
        return Err("canceled by the agent".into());
    }
    let mut message = [0; 512];
    let length = sys::read(error_reader.as_raw_fd(), &mut message).unwrap_or(0);
    if length > 0 {
        let _ = sys::wait(child);
        return Err(String::from_utf8_lossy(&message[..length]).into_owned());
    }
    let exited = wait_for_exit(child, &signals);
    // Kill any processes left in the command's process group. This must happen before the command
    // is reaped; afterwards its id could be reused by another group.
    sys::kill(-child, libc::SIGKILL);
    let status = sys::wait(child).map_err(|error| format!("wait: {error}"))?;
    exited
        .then_some(status)
        .ok_or_else(|| "canceled by the agent".into())
}

/// Waits until the pipe is readable or at EOF. Returns `false` if stdin is closed first.
fn wait_readable(pipe: &OwnedFd) -> bool {
    let mut poll_fds = [pipe.as_raw_fd(), 0].map(sys::poll_input);
    while poll_fds.iter().all(|it| it.revents == 0) {
        sys::poll(&mut poll_fds, -1);
    }
    poll_fds[0].revents != 0
}

/// Waits until the child exits, stdin is closed or a signal arrives. Returns whether the child
/// exited.
fn wait_for_exit(child: libc::pid_t, signals: &OwnedFd) -> bool {
    loop {
        let mut poll_fds = [signals.as_raw_fd(), 0].map(sys::poll_input);
        sys::poll(&mut poll_fds, -1);
        let mut aborted = poll_fds[1].revents != 0;
        while let Some((signal, _)) = sys::next_signal(signals.as_raw_fd()) {
            aborted |= signal != libc::SIGCHLD;
        }
        if sys::has_exited(child) {
            return true;
        }
        if aborted {
            return false;
        }
    }
}

fn read_spec() -> io::Result<Vec<u8>> {
    let mut length = 0_usize;
    let mut byte = [0];
    loop {
        if sys::read(0, &mut byte)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match byte[0] {
            b'\n' => break,
            digit @ b'0'..=b'9' if length < 1 << 30 => {
                length = length * 10 + usize::from(digit - b'0');
            }
            _ => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
    let mut spec = vec![0; length];
    let mut offset = 0;
    while offset < length {
        match sys::read(0, &mut spec[offset..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => offset += count,
        }
    }
    Ok(spec)
}

/// Prints which namespaces can be created on this host, by trying the same steps as a task launch.
pub fn probe_namespaces() -> i32 {
    let mut supported = String::new();
    // Each attempt runs in its own child, because a process cannot repeat it.
    if succeeds_in_child(sys::fork, || child::unshare_mount_namespace().is_ok()) {
        supported.push_str("mount");
        // A pid namespace is useful only with its own /proc.
        let can_mount_proc = || {
            child::unshare_mount_namespace()
                .and_then(|()| child::mount_proc())
                .is_ok()
        };
        // Fork the same way as for shims: a seccomp filter may reject `clone3` but allow other
        // calls that create namespaces.
        if succeeds_in_child(sys::fork_into_pid_namespace, can_mount_proc) {
            supported.push_str(" pid");
        }
    }
    println!("{supported}");
    0
}

/// Returns 0 if layers in `dir` can be shared with a user namespace, and prints why they cannot.
pub fn probe_mapped_layers(dir: OsString) -> i32 {
    match std::env::set_current_dir(dir).and_then(|()| root_fs::try_mapped_layer()) {
        Ok(()) => 0,
        Err(error) => {
            println!("{error}");
            EXIT_FAILED
        }
    }
}

fn succeeds_in_child(fork: fn() -> io::Result<libc::pid_t>, test: impl FnOnce() -> bool) -> bool {
    match fork() {
        // SAFETY: exits the child immediately.
        Ok(0) => unsafe { libc::_exit(i32::from(!test())) },
        Ok(pid) => sys::wait(pid).is_ok_and(|status| status == 0),
        Err(_) => false,
    }
}
