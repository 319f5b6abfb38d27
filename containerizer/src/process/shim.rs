//! A running shim: started by us, or found again after our restart.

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

/// A shim that takes longer than this to start its task is given up; a healthy one takes
/// milliseconds.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A shim whose task runs.
pub(crate) struct Shim {
    pidfd: AsyncFd<OwnedFd>,
    dir: ContainerDir,
    pub state: ShimState,
    pub cgroup: Option<Cgroup>,
}

/// How a shim ended.
pub(crate) enum ShimExit {
    /// With an exit file.
    Recorded(ExitFile),
    /// Killed before it could write one; its task has died with it.
    Lost,
}

/// What was found of an earlier launch.
pub(crate) enum RecoveredShim {
    Running(Shim),
    Exited(ShimExit),
    /// The task never ran, and never will.
    NeverStarted,
}

impl Shim {
    /// Starts a shim, as the init of a pid namespace or in ours, and waits until its task runs. What it is to run is
    /// made while it is forked.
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
                // One that has said nothing may come to start its task yet. Looking for it takes its
                // folder away from it, or finds that the task runs.
                if let Ok(RecoveredShim::Running(mut shim)) = Shim::recover(dir, cgroup) {
                    let _ = shim.kill(Duration::ZERO);
                    // A disk that is gone may hold it for ever.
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
                // It obeys no order before its task runs, and dies of this alone.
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

    /// Looks for what a shim of an earlier agent left in the folder.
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
        // The descriptor first, the look at the start time after: then it is this process's.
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
        // It may have ended between the two looks.
        if let Some(file) = ExitFile::read(&exit)? {
            return Ok(RecoveredShim::Exited(ShimExit::Recorded(file)));
        }
        kill_remaining_processes(&state, cgroup.as_ref());
        Ok(RecoveredShim::Exited(ShimExit::Lost))
    }

    /// Waits for the shim's end.
    pub async fn wait(&mut self) -> ShimExit {
        // A pidfd becomes readable once, and for ever. An error would be one of the reactor,
        // which is gone only when the whole process goes.
        let _ = self.pidfd.readable().await;
        match ExitFile::read(&self.dir.file("exit")) {
            Ok(Some(file)) => ShimExit::Recorded(file),
            _ => {
                kill_remaining_processes(&self.state, self.cgroup.as_ref());
                ShimExit::Lost
            }
        }
    }

    /// SIGTERM to the task's whole tree, SIGKILL after the grace.
    pub fn kill(&self, grace: Duration) -> io::Result<()> {
        let command = format!("kill {}\n", grace.as_millis());
        let written = crate::runtime::write_atomic(&self.dir.file("control"), command.as_bytes());
        // On a full disk a bare SIGTERM still kills, with the grace of the spec; and no grace
        // at all needs no file: killing the shim takes the task along, exit status and all.
        let signal = match (&written, grace.is_zero()) {
            (Ok(()), _) => Signal::USR1,
            (Err(_), false) => Signal::TERM,
            (Err(_), true) => Signal::KILL,
        };
        rustix::process::pidfd_send_signal(self.pidfd.get_ref(), signal)?;
        Ok(())
    }
}

/// Waits until the process is gone that a file names as `<pid> <start>`.
pub(crate) async fn wait_for_exit(identity: &str) {
    // The descriptor first, the look at the start time after: then it is this process's.
    if let Some(process) = ProcessIdentity::parse(identity.trim_end())
        && let Ok(pidfd) = open_pidfd(process.pid)
        && process.is_alive()
    {
        let _ = pidfd.readable().await;
    }
}

pub(super) fn open_pidfd(pid: i32) -> io::Result<AsyncFd<OwnedFd>> {
    let pid = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
    let fd = rustix::process::pidfd_open(pid, PidfdFlags::NONBLOCK)?;
    crate::async_fd::register_readable(fd)
}

/// A shim that was killed leaves its exit unwritten. Its task dies with it by the parent-death
/// signal; this is for the rest.
fn kill_remaining_processes(state: &ShimState, cgroup: Option<&Cgroup>) {
    for process in [state.init, Some(state.task)].into_iter().flatten() {
        signal_process(process, Signal::KILL);
    }
    if let Some(cgroup) = cgroup {
        cgroup.kill();
    }
}

/// Signals this very process, and no later one of its number.
pub(super) fn signal_process(process: ProcessIdentity, signal: Signal) {
    // A pidfd pins the number, so the check before the signal holds for the signal too.
    if let Some(pid) = Pid::from_raw(process.pid)
        && let Ok(fd) = rustix::process::pidfd_open(pid, PidfdFlags::empty())
        && process.is_alive()
    {
        let _ = rustix::process::pidfd_send_signal(fd, signal);
    }
}

/// Makes sure that a shim that has not written `state` yet never will: its folder goes. `false`
/// when `state` appeared in the last moment.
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
    // The shim may be writing into it still, for nobody.
    remove_dir_recursive(&abandoned)?;
    Ok(true)
}

/// Splits a wait status: how it ended, and whether a core was dumped.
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
