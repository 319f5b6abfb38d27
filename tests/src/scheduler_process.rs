//! A scheduler of ours as a process: of services, or of jobs.

use crate::{cluster::binary, http};
use anyhow::{Result, ensure};
use rustix::process::Signal;
use serde_json::Value;
use std::{
    fs::File,
    net::SocketAddr,
    path::Path,
    process::{Child, Command, Stdio},
};

/// Ended with its test.
#[derive(Debug)]
pub struct SchedulerProcess {
    child: Child,
    /// Where it listens.
    pub address: SocketAddr,
}

impl Drop for SchedulerProcess {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl SchedulerProcess {
    /// Starts a binary with these flags, and does not wait. `master` is as `--master` takes it; what it says goes into
    /// `folder`.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn spawn(
        name: &str,
        log_dir: &Path,
        master: &str,
        port: u16,
        flags: &[&str],
    ) -> Result<SchedulerProcess> {
        let log = log_dir.join(format!("{name}.log"));
        let file = File::options().create(true).append(true).open(log)?;
        let child = Command::new(binary(name))
            .arg(format!("--master={master}"))
            .arg(format!("--http_port={port}"))
            .args(flags)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()?;
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        Ok(SchedulerProcess { child, address })
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// When the process is gone.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = rustix::process::Pid::from_child(&self.child);
        Ok(rustix::process::kill_process(pid, signal)?)
    }

    /// A request that is to succeed; the answer is null where there is nothing to say.
    ///
    /// # Errors
    /// With what is said when it does not.
    pub fn request(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let headers = [("Content-Type", "application/json")];
        let body = match body {
            Value::Null => String::new(),
            body => body.to_string(),
        };
        let response = http::send(self.address, method, path, &headers, body.as_bytes())?;
        let is_success = (200..300).contains(&response.status);
        ensure!(
            is_success,
            "{method} {path}: {} {}",
            response.status,
            response.text()
        );
        match response.body.is_empty() {
            true => Ok(Value::Null),
            false => response.json(),
        }
    }
}
