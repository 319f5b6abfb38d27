//! Runs a built-in scheduler (Marathon or Chronos) as a process.

use crate::http;
use anyhow::{Result, ensure};
use serde_json::Value;
use std::{
    net::SocketAddr,
    ops::{Deref, DerefMut},
    path::Path,
};
use tepui_test_support::{process::Process, server::scheduler_command};

/// A built-in scheduler process, killed on drop.
#[derive(Debug)]
pub struct SchedulerProcess {
    process: Process,
    /// The listen address.
    pub address: SocketAddr,
}

impl Deref for SchedulerProcess {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for SchedulerProcess {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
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
        let process = Process::spawn(&mut scheduler_command(name, master, port, flags)?, log)?;
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        Ok(SchedulerProcess { process, address })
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
        if response.body.is_empty() {
            Ok(Value::Null)
        } else {
            response.json()
        }
    }
}
