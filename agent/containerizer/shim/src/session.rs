//! `tepui-shim session`: runs an interactive command in a running task. Stdin is a packet socket
//! connected to the agent; [`protocol`] lists the messages.
//!
//! There are three processes, because a subreaper adopts orphans only within its own pid namespace,
//! and only the host's `/proc` can be trusted to list them:
//!
//! - The *guard* stays outside the task. When the agent closes the socket or dies, it kills the
//!   reaper's descendants.
//! - Its child, the *reaper*, enters only the task's pid namespace. It adopts whatever the command
//!   leaves behind, serves the agent's requests and reports the exit status.
//! - The *command* enters the task's cgroups and other namespaces.

use crate::{
    child::{self, StdioFds, WorkingDir},
    namespaces::TaskNamespaces,
    packets, process_tree,
    protocol::{self, ShimSpec},
    requests::Request,
    stdio::Stdio,
    sys::{self, ReapResult},
    terminal,
};
use libc::pid_t;
use std::{
    io,
    os::fd::{AsRawFd, OwnedFd, RawFd},
};

/// The socket to the agent.
const AGENT: RawFd = 0;

/// Exit codes of a command that cannot be run, as in a shell.
const CANNOT_EXECUTE: i32 = 126;
const NOT_FOUND: i32 = 127;

/// Delay between scans for processes to kill. One may fork between a scan and its signal.
const KILL_RETRY_MS: libc::c_int = 20;

/// Runs a session to its end and returns the guard's exit code.
pub fn run() -> i32 {
    sys::block_signals();
    // Signals for the agent's process group must not reach the guard.
    sys::start_session();
    let Some(spec) = packets::receive_spec(AGENT) else {
        return 1;
    };
    match protocol::parse(&spec).and_then(start) {
        Ok(()) => 0,
        Err(message) => {
            let _ = packets::send(AGENT, format!("failed {message}").as_bytes(), None);
            1
        }
    }
}

/// Returns in both the guard and the reaper, once their work is done.
fn start(mut spec: ShimSpec<'_>) -> Result<(), String> {
    let describe = |(step, error): (String, io::Error)| format!("{step}: {error}");
    let signals = sys::signal_fd().map_err(|error| format!("signalfd: {error}"))?;
    let namespaces = TaskNamespaces::of(&spec)?;
    if let Some(namespaces) = &namespaces {
        if spec.other_user && namespaces.is_untrusted {
            return Err(
                "command.user must be the task's own user: this task controls files or \
                        namespaces that the command would trust"
                    .into(),
            );
        }
        namespaces.enter_pid_namespace().map_err(describe)?;
    }
    let reaper = sys::fork().map_err(|error| format!("fork: {error}"))?;
    if reaper != 0 {
        guard(reaper, &signals);
        return Ok(());
    }
    // SAFETY: the call takes no pointers.
    sys::check_errno(unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1) })
        .map_err(|error| format!("cannot become a subreaper: {error}"))?;
    let cgroups = child::open_cgroups(&spec).map_err(describe)?;
    let working_dir = spec.cwd.take().map(WorkingDir::resolve).transpose();
    let working_dir = working_dir.map_err(describe)?;
    let stdio = Stdio::open(&spec)?;
    let parent = sys::getpid();
    let command = sys::fork().map_err(|error| format!("fork: {error}"))?;
    if command == 0 {
        // The task can stop this process, and must not keep the socket open that way. SAFETY:
        // nothing uses the descriptor in this process.
        unsafe { libc::close(AGENT) };
        let fds = StdioFds::from(&stdio.command);
        // When memory runs out, the kernel kills the command and not the task. Done first, because a
        // volume may hide `/proc`.
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
        let entered = child::join_cgroups(&spec, &cgroups)
            .and_then(|()| {
                namespaces
                    .as_ref()
                    .map_or(Ok(()), TaskNamespaces::enter_cgroup_namespace)
            })
            .and_then(|()| namespaces.as_ref().map_or(Ok(()), TaskNamespaces::enter))
            .and_then(|()| working_dir.as_ref().map_or(Ok(()), WorkingDir::enter));
        let can_execute = entered.is_ok();
        let execute = || child::exec_task(&spec, &fds, namespaces.as_ref(), Some(parent));
        let failure = entered.err().unwrap_or_else(execute);
        let is_missing = can_execute && failure.1.kind() == io::ErrorKind::NotFound;
        let _ = sys::write(fds.stderr, (describe(failure) + "\n").as_bytes());
        // SAFETY: exits the child without running the parent's exit handlers.
        unsafe {
            libc::_exit(if is_missing {
                NOT_FOUND
            } else {
                CANNOT_EXECUTE
            })
        }
    }
    drop(stdio.command);
    for stream in &stdio.peer {
        // If the agent is gone, the guard kills the command.
        let _ = packets::send(AGENT, b"file", stream.as_ref());
    }
    let [stdin, stdout, stderr] = stdio.peer;
    drop((stdout, stderr));
    reap(command, stdin.filter(|_| spec.tty.is_some()), &signals);
    Ok(())
}

/// Waits for the reaper to exit. Once the agent has hung up, kills everything below the reaper.
fn guard(reaper: pid_t, signals: &OwnedFd) {
    let mut has_hung_up = false;
    while !sys::has_exited(reaper) {
        let mut poll_fds = [signals.as_raw_fd(), AGENT].map(sys::poll_input);
        poll_fds[1].events = libc::POLLRDHUP;
        if has_hung_up {
            process_tree::kill_descendants_except(reaper);
            // A command that runs as root can stop the reaper.
            sys::kill(reaper, libc::SIGCONT);
            sys::poll(&mut poll_fds[..1], KILL_RETRY_MS);
        } else {
            sys::poll(&mut poll_fds, -1);
            has_hung_up = poll_fds[1].revents != 0;
        }
        while sys::next_signal(signals.as_raw_fd()).is_some() {}
    }
    // The task's pid namespace cannot end while the reaper is a zombie.
    let _ = sys::wait(reaper);
}

/// Serves requests and reaps children, until the agent releases the session, or has hung up and no
/// child is left.
fn reap(command: pid_t, terminal: Option<OwnedFd>, signals: &OwnedFd) {
    let (mut command, mut agent) = (Some(command), Some(AGENT));
    loop {
        let mut poll_fds = [signals.as_raw_fd(), agent.unwrap_or(-1)].map(sys::poll_input);
        sys::poll(&mut poll_fds, -1);
        while sys::next_signal(signals.as_raw_fd()).is_some() {}
        if poll_fds[1].revents != 0 {
            match (Request::receive(AGENT).map(|it| it.0), command, &terminal) {
                (None, ..) => agent = None,
                (Some(Some(Request::Release)), ..) => return,
                (Some(Some(Request::Signal(signal))), Some(pid), _) => sys::kill(pid, signal),
                (Some(Some(Request::Resize(size))), _, Some(master)) => {
                    let _ = terminal::resize(master, size);
                }
                _ => {}
            }
        }
        loop {
            match sys::reap() {
                ReapResult::Exited(pid, status) if Some(pid) == command => {
                    command = None;
                    let _ = packets::send(AGENT, format!("status {status}").as_bytes(), None);
                }
                ReapResult::Exited(..) => {}
                ReapResult::NoChildren if agent.is_none() => return,
                ReapResult::NoChildren | ReapResult::Running => break,
            }
        }
    }
}
