//! A real `tepui-marathon` on a cluster.

use crate::{
    cluster::{Cluster, wait_for},
    http::{self, PATIENCE},
    scheduler_process::Program,
};
use anyhow::{Context as _, Result};
use serde_json::Value;
use std::{ops::Deref, path::Path};

/// Ended with its test.
#[derive(Debug)]
pub struct Services(Program);

impl Deref for Services {
    type Target = Program;

    fn deref(&self) -> &Program {
        &self.0
    }
}

impl Services {
    /// Starts it, and waits until it leads.
    ///
    /// # Errors
    /// When it does not.
    pub fn start(cluster: &Cluster, port: u16) -> Result<Services> {
        let master = cluster.master.address.to_string();
        let services = Services::run(cluster.folder(), &master, port, &[])?;
        services.wait()?;
        Ok(services)
    }

    /// Starts it with these flags, and does not wait. `master` is as `--master` takes it; what it says goes into
    /// `folder`.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn run(folder: &Path, master: &str, port: u16, flags: &[&str]) -> Result<Services> {
        Program::run("tepui-marathon", folder, master, port, flags).map(Services)
    }

    /// Waits until somebody leads, this one or another of its name.
    ///
    /// # Errors
    /// When nobody does.
    pub fn wait(&self) -> Result<()> {
        wait_for("services", PATIENCE, || {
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
        let found = wait_for(id, PATIENCE, || {
            let app = http::get(self.address, &path)?["app"].take();
            let is_idle = app["deployments"].as_array().is_some_and(Vec::is_empty);
            Ok((app["tasksRunning"] == running && is_idle).then_some(app))
        });
        found.with_context(|| format!("{:?}", http::get(self.address, &path)))
    }
}
