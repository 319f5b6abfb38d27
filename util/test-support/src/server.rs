//! The command lines of Tepui's servers, and a process that listens at a known address.

use crate::{binaries::binary_path, http::DEFAULT_TIMEOUT, process::Process, wait::wait_for};
use anyhow::{Context as _, Result, bail};
use std::{
    ffi::OsStr,
    net::{SocketAddr, TcpStream},
    ops::{Deref, DerefMut},
    path::Path,
    process::Command,
};

/// Returns the command line of `tepui-master` or `tepui-agent`.
///
/// # Errors
/// If the program is missing.
pub fn daemon_command(
    name: &str,
    work_dir: &Path,
    address: SocketAddr,
    flags: &[impl AsRef<OsStr>],
) -> Result<Command> {
    let mut command = Command::new(binary_path(name)?);
    command
        .args(flags)
        .arg(format!("--work_dir={}", work_dir.display()))
        .arg(format!("--ip={}", address.ip()))
        .arg(format!("--port={}", address.port()));
    if name == "tepui-agent" {
        // On a disk that is nine tenths full, sandboxes would be deleted before a test reads them.
        command.env("TEPUI_GC_DISK_HEADROOM", "0");
    }
    Ok(command)
}

/// Returns the command line of `tepui-marathon` or `tepui-chronos`.
///
/// # Errors
/// If the program is missing.
pub fn scheduler_command(
    name: &str,
    masters: &str,
    port: u16,
    flags: &[impl AsRef<OsStr>],
) -> Result<Command> {
    let mut command = Command::new(binary_path(name)?);
    command
        .arg(format!("--master={masters}"))
        .arg(format!("--http_port={port}"))
        .args(flags);
    Ok(command)
}

/// A [`Process`] with a listen address.
#[derive(Debug)]
pub struct ServerProcess {
    process: Process,
    /// The listen address.
    pub address: SocketAddr,
}

impl ServerProcess {
    /// Spawns a server that logs to `PROGRAM-PORT.log` in `log_dir`, without waiting for it.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn spawn(
        command: &mut Command,
        log_dir: &Path,
        address: SocketAddr,
    ) -> Result<ServerProcess> {
        std::fs::create_dir_all(log_dir)?;
        let name = Path::new(command.get_program())
            .file_name()
            .unwrap_or_default();
        let log = log_dir.join(format!("{}-{}.log", name.display(), address.port()));
        let process = Process::spawn(command, log)?;
        Ok(ServerProcess { process, address })
    }

    /// Waits until the server accepts a connection.
    ///
    /// # Errors
    /// If it exits, or on timeout. The error includes the end of its log.
    pub fn listening(mut self) -> Result<ServerProcess> {
        let exit = wait_for("the server to listen", DEFAULT_TIMEOUT, || {
            let exit = self.exit_status()?;
            Ok((exit.is_some() || TcpStream::connect(self.address).is_ok()).then_some(exit))
        });
        if let Some(status) = exit.with_context(|| self.log_tail())? {
            bail!("the server ended with {status}\n{}", self.log_tail());
        }
        Ok(self)
    }
}

impl Deref for ServerProcess {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for ServerProcess {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::free_address;

    #[test]
    fn a_server_that_exits_is_reported_with_its_status_and_log() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let mut command = Command::new("sh");
        command.args(["-c", "echo unknown flag >&2; exit 3"]);
        let server = ServerProcess::spawn(&mut command, dir.path(), free_address()?)?;
        let error = server.listening().unwrap_err().to_string();
        assert!(
            error.contains("status: 3") && error.contains("unknown flag"),
            "{error}"
        );
        Ok(())
    }
}
