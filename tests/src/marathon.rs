//! Runs a real `tepui-marathon` against a test cluster.

use crate::{
    cluster::{Cluster, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    scheduler_process::SchedulerProcess,
};
use anyhow::{Context as _, Result};
use serde_json::Value;
use std::{ops::Deref, path::Path};

/// A `tepui-marathon` process, killed on drop.
#[derive(Debug)]
pub struct MarathonProcess(SchedulerProcess);

impl Deref for MarathonProcess {
    type Target = SchedulerProcess;

    fn deref(&self) -> &SchedulerProcess {
        &self.0
    }
}

impl MarathonProcess {
    /// Starts the scheduler and waits until a leader is elected.
    ///
    /// # Errors
    /// If no leader is elected in time.
    pub fn start(cluster: &Cluster, port: u16) -> Result<MarathonProcess> {
        let master = cluster.master.address.to_string();
        let marathon = MarathonProcess::spawn(cluster.dir(), &master, port, &[])?;
        marathon.wait_for_leader()?;
        Ok(marathon)
    }

    /// Spawns the scheduler with the given flags, without waiting for it. `master` is the value of
    /// `--master`. Output is logged to a file in `log_dir`.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn spawn(
        log_dir: &Path,
        master: &str,
        port: u16,
        flags: &[&str],
    ) -> Result<MarathonProcess> {
        SchedulerProcess::spawn("tepui-marathon", log_dir, master, port, flags).map(MarathonProcess)
    }

    /// Waits until this instance, or another with the same framework name, is the leader.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_leader(&self) -> Result<()> {
        wait_for("services", DEFAULT_TIMEOUT, || {
            let info = http::get(self.address, "/v2/info")?;
            Ok((info["elected"] == true).then_some(()))
        })
    }

    /// Waits until an app has exactly `running` running tasks and no deployment in progress.
    ///
    /// # Errors
    /// On timeout. The error includes the current state of the app.
    pub fn wait_for_app(&self, id: &str, running: u64) -> Result<Value> {
        let path = format!("/v2/apps{id}");
        let result = wait_for(id, DEFAULT_TIMEOUT, || {
            let app = http::get(self.address, &path)?["app"].take();
            let is_idle = app["deployments"].as_array().is_some_and(Vec::is_empty);
            Ok((app["tasksRunning"] == running && is_idle).then_some(app))
        });
        result.with_context(|| format!("{:?}", http::get(self.address, &path)))
    }
}
