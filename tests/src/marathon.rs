//! A real `tepui-marathon` on a cluster.

use crate::{
    cluster::{Cluster, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    scheduler_process::SchedulerProcess,
};
use anyhow::{Context as _, Result};
use serde_json::Value;
use std::{ops::Deref, path::Path};

/// Ended with its test.
#[derive(Debug)]
pub struct MarathonProcess(SchedulerProcess);

impl Deref for MarathonProcess {
    type Target = SchedulerProcess;

    fn deref(&self) -> &SchedulerProcess {
        &self.0
    }
}

impl MarathonProcess {
    /// Starts it, and waits until it leads.
    ///
    /// # Errors
    /// When it does not.
    pub fn start(cluster: &Cluster, port: u16) -> Result<MarathonProcess> {
        let master = cluster.master.address.to_string();
        let marathon = MarathonProcess::spawn(cluster.dir(), &master, port, &[])?;
        marathon.wait_for_leader()?;
        Ok(marathon)
    }

    /// Starts it with these flags, and does not wait. `master` is as `--master` takes it; what it says goes into
    /// `folder`.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn spawn(
        log_dir: &Path,
        master: &str,
        port: u16,
        flags: &[&str],
    ) -> Result<MarathonProcess> {
        SchedulerProcess::spawn("tepui-marathon", log_dir, master, port, flags).map(MarathonProcess)
    }

    /// Waits until somebody leads, this one or another of its name.
    ///
    /// # Errors
    /// When nobody does.
    pub fn wait_for_leader(&self) -> Result<()> {
        wait_for("services", DEFAULT_TIMEOUT, || {
            let info = http::get(self.address, "/v2/info")?;
            Ok((info["elected"] == true).then_some(()))
        })
    }

    /// Waits until an app has so many running tasks, and nothing is deployed to it.
    ///
    /// # Errors
    /// With the app as it is, when that does not come.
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
