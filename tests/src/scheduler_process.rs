//! Runs a built-in scheduler (Marathon or Chronos) as a process.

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

/// A built-in scheduler process, killed on drop.
#[derive(Debug)]
pub struct SchedulerProcess {
    child: Child,
    /// The listen address.
    pub address: SocketAddr,
}

impl Drop for SchedulerProcess {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl SchedulerProcess {
    /// Spawns a binary with the given flags, without waiting for it. `master` is the value of
    /// `--master`. Output is logged to a file in `log_dir`.
    ///
    /// # Errors
    /// If the process cannot be spawned.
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
    /// If the process does not exist.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = rustix::process::Pid::from_child(&self.child);
        Ok(rustix::process::kill_process(pid, signal)?)
    }

    /// Sends a request that must succeed. Returns the JSON response, or null if the body is empty.
    ///
    /// # Errors
    /// If the status is not 2xx. The error includes the response body.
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
