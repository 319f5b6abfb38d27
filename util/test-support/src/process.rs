//! A child process that logs to a file and ends with its owner.

use crate::wait::wait_for;
use anyhow::{Context as _, Result};
use rustix::process::{Pid, kill_process};
use std::{
    fs::File,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

pub use rustix::process::Signal;

/// Time that a process gets to exit after SIGTERM.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// A process that is killed on drop. If its test panics, the end of its log is printed.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// The file that captures stdout and stderr.
    pub log: PathBuf,
    /// Whether a drop sends SIGTERM before SIGKILL, so that the process can clean up the host.
    pub graceful_shutdown: bool,
}

impl Process {
    /// Spawns a command that appends its output to `log`, without waiting for it.
    ///
    /// # Errors
    /// If the log cannot be opened or the process cannot be spawned.
    pub fn spawn(command: &mut Command, log: PathBuf) -> Result<Process> {
        let file = File::options().create(true).append(true).open(&log);
        let file = file.with_context(|| format!("cannot open {}", log.display()))?;
        command.stdin(Stdio::null());
        let child = command.stdout(file.try_clone()?).stderr(file).spawn();
        let child =
            child.with_context(|| format!("cannot start {}", command.get_program().display()))?;
        Ok(Process {
            child,
            log,
            graceful_shutdown: false,
        })
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends `SIGKILL` and waits for the process to exit.
    ///
    /// # Errors
    /// If waiting fails.
    pub fn kill(&mut self) -> Result<()> {
        // The process may have exited already.
        let _ = self.child.kill();
        self.child.wait()?;
        Ok(())
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// If the process does not exist.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_child(&self.child);
        Ok(kill_process(pid, signal)?)
    }

    /// Returns the exit status, or `None` while the process is running.
    ///
    /// # Errors
    /// If the status cannot be queried.
    pub fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?)
    }

    /// Waits until the process has exited.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_exit(&mut self, timeout: Duration) -> Result<ExitStatus> {
        wait_for("the process to exit", timeout, || self.exit_status())
            .with_context(|| self.log_tail())
    }

    /// Returns the [`log_tail`] of the process.
    pub fn log_tail(&self) -> String {
        log_tail(&self.log)
    }

    /// Returns everything logged so far.
    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The PID of a process that has been reaped may belong to another.
        if self.graceful_shutdown && matches!(self.exit_status(), Ok(None)) {
            let _ = self.signal(Signal::TERM);
            let _ = self.wait_for_exit(SHUTDOWN_GRACE_PERIOD);
        }
        let _ = self.kill();
        if std::thread::panicking() {
            eprintln!("{}", self.log_tail());
        }
    }
}

/// Returns the last 60 lines of a log under a heading, for diagnosing a failure.
pub fn log_tail(log: &Path) -> String {
    let output = std::fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = output.lines().collect();
    let tail = lines[lines.len().saturating_sub(60)..].join("\n");
    format!("--- tail of {} ---\n{tail}\n", log.display())
}
