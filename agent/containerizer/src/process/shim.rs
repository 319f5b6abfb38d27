//! Handle to a running shim, either started by this agent or recovered after an agent restart.

use super::{
    LaunchError,
    fork_client::{ForkClient, ForkRequest},
    protocol::{ExitFile, ProcessIdentity, ShimState},
};
use crate::{
    cgroups::Cgroup,
    event::Exit,
    runtime::{ContainerDir, remove_dir_recursive},
};
use rustix::process::{Pid, PidfdFlags, Signal};
use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    time::Duration,
};
use tokio::io::unix::AsyncFd;

/// Time allowed for a shim to start its task. It normally takes milliseconds.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A shim whose task is running.
pub(crate) struct Shim {
    pidfd: AsyncFd<OwnedFd>,
    dir: ContainerDir,
    pub state: ShimState,
    pub cgroup: Option<Cgroup>,
}

/// How a shim exited.
pub(crate) enum ShimExit {
    /// The shim wrote an exit file.
    Recorded(ExitFile),
    /// The shim was killed before it could write an exit file, and its task died with it.
    Lost,
}

/// The recovered state of an earlier launch.
pub(crate) enum RecoveredShim {
    Running(Shim),
    Exited(ShimExit),
    /// The task never ran, and never will.
    NeverStarted,
}

impl Shim {
    /// Starts a shim, either as the init of a new PID namespace or in the agent's, and waits until
    /// its task is running. `spec` is built concurrently with the fork.
    pub(super) async fn start(
        fork_client: &ForkClient,
        dir: &ContainerDir,
        is_init: bool,
        spec: impl Future<Output = Result<Vec<u8>, LaunchError>>,
        cgroup: Option<Cgroup>,
    ) -> Result<Shim, LaunchError> {
        match Shim::fork_and_run(fork_client, dir, is_init, spec).await {
            Ok((pidfd, state)) => Ok(Shim {
                pidfd,
                dir: dir.clone(),
                state,
                cgroup,
            }),
            Err(failure) => {
                // A shim that has not replied may still start its task. Recovery either removes its
                // directory, which prevents that, or finds the task running.
                if let Ok(RecoveredShim::Running(mut shim)) = Shim::recover(dir, cgroup) {
                    let _ = shim.kill(Duration::ZERO);
                    // An unresponsive disk can block the shim forever.
                    let _ = tokio::time::timeout(START_TIMEOUT, shim.wait()).await;
                }
                Err(failure)
            }
        }
    }

    async fn fork_and_run(
        fork_client: &ForkClient,
        dir: &ContainerDir,
        is_init: bool,
        spec: impl Future<Output = Result<Vec<u8>, LaunchError>>,
    ) -> Result<(AsyncFd<OwnedFd>, ShimState), LaunchError> {
        let launch_error = |message: String| {
            LaunchError::runtime(format!("Failed to launch the container: {message}"))
        };
        let path = dir.path();
        let dir_file = std::fs::File::open(path)
            .map_err(|error| launch_error(format!("cannot open {}: {error}", path.display())))?;
        let request = ForkRequest {
            path,
            dir_fd: dir_file.as_fd(),
            is_init,
        };
        let (forked, spec) = tokio::join!(fork_client.fork(request), spec);
        let (forked, spec) = (
            forked.map_err(|error| launch_error(format!("cannot start a shim: {error}")))?,
            spec?,
        );
        let reply = tokio::time::timeout(START_TIMEOUT, forked.run(&spec)).await;
        let pidfd = crate::async_fd::register_readable(forked.pidfd);
        let pidfd = pidfd
            .map_err(|error| launch_error(format!("cannot watch the shim's pidfd: {error}")))?;
        let reply = match reply {
            Ok(Ok(reply)) => reply,
            no_reply => {
                // The shim ignores control commands until its task is running, so only SIGKILL
                // stops it.
                let _ = rustix::process::pidfd_send_signal(pidfd.get_ref(), Signal::KILL);
                let _ = tokio::time::timeout(START_TIMEOUT, pidfd.readable()).await;
                return Err(launch_error(match no_reply {
                    Ok(Err(error)) => format!("cannot send the spec to the shim: {error}"),
                    _ => "timed out waiting for the shim to start the task".into(),
                }));
            }
        };
        if let Some(message) = reply.strip_prefix("failed ") {
            return Err(launch_error(message.trim_end().to_owned()));
        }
        let state = ShimState::parse(&reply)
            .ok_or_else(|| launch_error("the shim died before it started the task".into()))?;
        Ok((pidfd, state))
    }

    /// Recovers a shim from the files in its container directory.
    pub fn recover(dir: &ContainerDir, cgroup: Option<Cgroup>) -> io::Result<RecoveredShim> {
        let exit = dir.file("exit");
        if let Some(file) = ExitFile::read(&exit)? {
            return Ok(RecoveredShim::Exited(ShimExit::Recorded(file)));
        }
        let Some(state) = ShimState::read(&dir.file("state"))? else {
            return if abort_pending_launch(dir)? {
                Ok(RecoveredShim::NeverStarted)
            } else {
                Shim::recover(dir, cgroup)
            };
        };
        // Open the pidfd before checking the start time, so that PID reuse cannot make it refer to
        // another process.
        if let Ok(pidfd) = open_pidfd(state.shim.pid)
            && state.shim.is_alive()
        {
            return Ok(RecoveredShim::Running(Shim {
                pidfd,
                dir: dir.clone(),
                state,
                cgroup,
            }));
        }
        // The shim may have exited since the exit file was first checked.
        if let Some(file) = ExitFile::read(&exit)? {
            return Ok(RecoveredShim::Exited(ShimExit::Recorded(file)));
        }
        kill_remaining_processes(dir, &state, cgroup.as_ref());
        Ok(RecoveredShim::Exited(ShimExit::Lost))
    }

    /// Waits for the shim to exit.
    pub async fn wait(&mut self) -> ShimExit {
        // A pidfd stays readable once the process has exited. An error could only come from the
        // reactor, which shuts down only with the agent.
        let _ = self.pidfd.readable().await;
        match ExitFile::read(&self.dir.file("exit")) {
            Ok(Some(file)) => ShimExit::Recorded(file),
            _ => {
                kill_remaining_processes(&self.dir, &self.state, self.cgroup.as_ref());
                ShimExit::Lost
            }
        }
    }

    /// Makes the shim send SIGTERM to the task's process tree, and SIGKILL after the grace period.
    pub fn kill(&self, grace: Duration) -> io::Result<()> {
        let command = format!("kill {}\n", grace.as_millis());
        let written = crate::runtime::write_atomic(&self.dir.file("control"), command.as_bytes());
        // If the control file cannot be written (full disk), SIGTERM still kills the task, with the
        // spec's grace period. A zero grace period needs no file: SIGKILL to the shim also kills
        // the task, but loses its exit status.
        let signal = match (&written, grace.is_zero()) {
            (Ok(()), _) => Signal::USR1,
            (Err(_), false) => Signal::TERM,
            (Err(_), true) => Signal::KILL,
        };
        rustix::process::pidfd_send_signal(self.pidfd.get_ref(), signal)?;
        Ok(())
    }
}

/// Waits for the exit of the process identified by `<pid> <start>`.
pub(crate) async fn wait_for_exit(identity: &str) {
    // Open the pidfd before checking the start time, so that PID reuse cannot make it refer to
    // another process.
    if let Some(process) = ProcessIdentity::parse(identity.trim_end())
        && let Ok(pidfd) = open_pidfd(process.pid)
        && process.is_alive()
    {
        let _ = pidfd.readable().await;
    }
}

pub(super) fn open_pidfd(pid: i32) -> io::Result<AsyncFd<OwnedFd>> {
    let pid = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
    // It is only polled. `NONBLOCK` would require Linux 5.10.
    let fd = rustix::process::pidfd_open(pid, PidfdFlags::empty())?;
    crate::async_fd::register_readable(fd)
}

/// Cleans up after a shim that was killed before it wrote its exit file. The parent-death signal
/// kills the task itself; this kills any remaining processes.
fn kill_remaining_processes(dir: &ContainerDir, state: &ShimState, cgroup: Option<&Cgroup>) {
    for process in [state.init, Some(state.task)].into_iter().flatten() {
        signal_process(process, Signal::KILL);
    }
    if let Some(cgroup) = cgroup {
        cgroup.kill();
    } else if let Ok(Some(spec)) = dir.read_spec() {
        // Reading another process's memory can block.
        tokio::task::spawn_blocking(move || super::orphans::kill_by_sandbox(&spec.sandbox));
    }
}

/// Sends a signal to `process`, but never to a later process with the same PID.
pub(crate) fn signal_process(process: ProcessIdentity, signal: Signal) {
    // A pidfd refers to one process, so the check stays valid for the signal that follows.
    if let Some(pid) = Pid::from_raw(process.pid)
        && let Ok(fd) = rustix::process::pidfd_open(pid, PidfdFlags::empty())
        && process.is_alive()
    {
        let _ = rustix::process::pidfd_send_signal(fd, signal);
    }
}

/// Removes the container directory, so that a shim that has not written `state` yet can never start
/// its task. Returns `false` if `state` appeared just before.
fn abort_pending_launch(dir: &ContainerDir) -> io::Result<bool> {
    let mut abandoned = dir.path().as_os_str().to_owned();
    abandoned.push(".abandoned");
    let abandoned = std::path::PathBuf::from(abandoned);
    remove_dir_recursive(&abandoned)?;
    std::fs::rename(dir.path(), &abandoned)?;
    if abandoned.join("state").exists() {
        std::fs::rename(&abandoned, dir.path())?;
        return Ok(false);
    }
    // The shim may still be writing to the directory, but nothing reads those files.
    remove_dir_recursive(&abandoned)?;
    Ok(true)
}

/// Decodes a wait status into the exit reason and whether a core was dumped.
pub(crate) fn decode_wait_status(status: i32) -> (Exit, bool) {
    if libc::WIFSIGNALED(status) {
        (
            Exit::Signal(libc::WTERMSIG(status)),
            libc::WCOREDUMP(status),
        )
    } else {
        (Exit::Code(libc::WEXITSTATUS(status)), false)
    }
}
