//! A running shim: started by us, or found again after our restart.

use super::{
    Failure,
    protocol::{ExitFile, Recorded, State},
    fork_client::{Order, Starter},
};
use crate::{
    cgroups::Group,
    event::Exit,
    runtime::{Folder, remove_folder},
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
    folder: Folder,
    pub state: State,
    pub group: Option<Group>,
}

/// How a shim ended.
pub(crate) enum End {
    /// With an exit file.
    Known(ExitFile),
    /// Killed before it could write one; its task has died with it.
    Lost,
}

/// What was found of an earlier launch.
pub(crate) enum Found {
    Running(Shim),
    Ended(End),
    /// The task never ran, and never will.
    Nothing,
}

impl Shim {
    /// Starts a shim, as the init of a pid namespace or in ours, and waits until its task runs. What it is to run is
    /// made while it is forked.
    pub(super) async fn start(
        starter: &Starter,
        folder: &Folder,
        is_init: bool,
        spec: impl Future<Output = Result<Vec<u8>, Failure>>,
        group: Option<Group>,
    ) -> Result<Shim, Failure> {
        match Shim::started(starter, folder, is_init, spec).await {
            Ok((pidfd, state)) => Ok(Shim {
                pidfd,
                folder: folder.clone(),
                state,
                group,
            }),
            Err(failure) => {
                // One that has said nothing may come to start its task yet. Looking for it takes its
                // folder away from it, or finds that the task runs.
                if let Ok(Found::Running(mut shim)) = Shim::find(folder, group) {
                    let _ = shim.kill(Duration::ZERO);
                    // A disk that is gone may hold it for ever.
                    let _ = tokio::time::timeout(START_TIMEOUT, shim.ended()).await;
                }
                Err(failure)
            }
        }
    }

    async fn started(
        starter: &Starter,
        folder: &Folder,
        is_init: bool,
        spec: impl Future<Output = Result<Vec<u8>, Failure>>,
    ) -> Result<(AsyncFd<OwnedFd>, State), Failure> {
        let failed = |message: String| {
            Failure::runtime(format!("Failed to launch the container: {message}"))
        };
        let path = folder.path();
        let opened = std::fs::File::open(path)
            .map_err(|error| failed(format!("open {}: {error}", path.display())))?;
        let order = Order {
            path,
            folder: opened.as_fd(),
            is_init,
        };
        let (forked, spec) = tokio::join!(starter.fork(order), spec);
        let (forked, spec) = (
            forked.map_err(|error| failed(format!("start a shim: {error}")))?,
            spec?,
        );
        let answer = tokio::time::timeout(START_TIMEOUT, forked.run(&spec)).await;
        let pidfd = crate::async_fd::on_readable(forked.pidfd);
        let pidfd = pidfd.map_err(|error| failed(format!("pidfd: {error}")))?;
        let answer = match answer {
            Ok(Ok(answer)) => answer,
            unanswered => {
                // It obeys no order before its task runs, and dies of this alone.
                let _ = rustix::process::pidfd_send_signal(pidfd.get_ref(), Signal::KILL);
                let _ = tokio::time::timeout(START_TIMEOUT, pidfd.readable()).await;
                return Err(failed(match unanswered {
                    Ok(Err(error)) => format!("tell a shim what to run: {error}"),
                    _ => "the shim did not start the task in time".into(),
                }));
            }
        };
        if let Some(message) = answer.strip_prefix("failed ") {
            return Err(failed(message.trim_end().to_owned()));
        }
        let state = State::parse(&answer)
            .ok_or_else(|| failed("the shim died before it started the task".into()))?;
        Ok((pidfd, state))
    }

    /// Looks for what a shim of an earlier agent left in the folder.
    pub fn find(folder: &Folder, group: Option<Group>) -> io::Result<Found> {
        let exit = folder.file("exit");
        if let Some(file) = ExitFile::read(&exit)? {
            return Ok(Found::Ended(End::Known(file)));
        }
        let Some(state) = State::read(&folder.file("state"))? else {
            return if abandon(folder)? {
                Ok(Found::Nothing)
            } else {
                Shim::find(folder, group)
            };
        };
        // The descriptor first, the look at the start time after: then it is this process's.
        if let Ok(pidfd) = open_pidfd(state.shim.pid)
            && state.shim.is_alive()
        {
            return Ok(Found::Running(Shim {
                pidfd,
                folder: folder.clone(),
                state,
                group,
            }));
        }
        // It may have ended between the two looks.
        if let Some(file) = ExitFile::read(&exit)? {
            return Ok(Found::Ended(End::Known(file)));
        }
        kill_remains(&state, group.as_ref());
        Ok(Found::Ended(End::Lost))
    }

    /// Waits for the shim's end.
    pub async fn ended(&mut self) -> End {
        // A pidfd becomes readable once, and for ever. An error would be one of the reactor,
        // which is gone only when the whole process goes.
        let _ = self.pidfd.readable().await;
        match ExitFile::read(&self.folder.file("exit")) {
            Ok(Some(file)) => End::Known(file),
            _ => {
                kill_remains(&self.state, self.group.as_ref());
                End::Lost
            }
        }
    }

    /// SIGTERM to the task's whole tree, SIGKILL after the grace.
    pub fn kill(&self, grace: Duration) -> io::Result<()> {
        let order = format!("kill {}\n", grace.as_millis());
        let written = crate::runtime::write_atomic(&self.folder.file("control"), order.as_bytes());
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
pub(crate) async fn gone(recorded: &str) {
    // The descriptor first, the look at the start time after: then it is this process's.
    if let Some(process) = Recorded::parse(recorded.trim_end())
        && let Ok(pidfd) = open_pidfd(process.pid)
        && process.is_alive()
    {
        let _ = pidfd.readable().await;
    }
}

pub(super) fn open_pidfd(pid: i32) -> io::Result<AsyncFd<OwnedFd>> {
    let pid = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
    let fd = rustix::process::pidfd_open(pid, PidfdFlags::NONBLOCK)?;
    crate::async_fd::on_readable(fd)
}

/// A shim that was killed leaves its exit unwritten. Its task dies with it by the parent-death
/// signal; this is for the rest.
fn kill_remains(state: &State, group: Option<&Group>) {
    for process in [state.init, Some(state.task)].into_iter().flatten() {
        signal(process, Signal::KILL);
    }
    if let Some(group) = group {
        group.kill();
    }
}

/// Signals this very process, and no later one of its number.
pub(super) fn signal(process: Recorded, signal: Signal) {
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
fn abandon(folder: &Folder) -> io::Result<bool> {
    let mut away = folder.path().as_os_str().to_owned();
    away.push(".abandoned");
    let away = std::path::PathBuf::from(away);
    remove_folder(&away)?;
    std::fs::rename(folder.path(), &away)?;
    if away.join("state").exists() {
        std::fs::rename(&away, folder.path())?;
        return Ok(false);
    }
    // The shim may be writing into it still, for nobody.
    remove_folder(&away)?;
    Ok(true)
}

/// Splits a wait status: how it ended, and whether a core was dumped.
pub(crate) fn split_status(status: i32) -> (Exit, bool) {
    if libc::WIFSIGNALED(status) {
        (
            Exit::Signal(libc::WTERMSIG(status)),
            libc::WCOREDUMP(status),
        )
    } else {
        (Exit::Code(libc::WEXITSTATUS(status)), false)
    }
}
