//! A real `tepui-chronos` on a cluster.

use crate::{
    cluster::{Cluster, wait_for},
    http::{self, PATIENCE},
    scheduler_process::Program,
};
use anyhow::{Context as _, Result};
use serde_json::Value;
use std::ops::Deref;

/// Ended with its test.
#[derive(Debug)]
pub struct Jobs(Program);

impl Deref for Jobs {
    type Target = Program;

    fn deref(&self) -> &Program {
        &self.0
    }
}

impl Jobs {
    /// Starts it with these flags, and waits until somebody leads, this one or another of its name.
    ///
    /// # Errors
    /// When nobody does.
    pub fn start(cluster: &Cluster, port: u16, flags: &[&str]) -> Result<Jobs> {
        let master = cluster.master.address.to_string();
        let program = Program::run("tepui-chronos", cluster.folder(), &master, port, flags)?;
        wait_for("jobs", PATIENCE, || {
            let leader = http::get(program.address, "/v1/scheduler/leader")?;
            Ok((leader["leader"] != "").then_some(()))
        })?;
        Ok(Jobs(program))
    }

    /// Waits until the runs of a job that are remembered have ended so, the latest first.
    ///
    /// # Errors
    /// With the runs as they are, when that does not come.
    pub fn wait_for_runs(&self, job: &str, ends: &[&str]) -> Result<Vec<Value>> {
        let path = format!("/v1/scheduler/job/{job}/runs");
        let found = wait_for(job, PATIENCE, || {
            let runs = http::get(self.address, &path)?;
            let runs = runs.as_array().cloned().unwrap_or_default();
            let is_so = runs.iter().map(|it| &it["status"]).eq(ends);
            Ok(is_so.then_some(runs))
        });
        found.with_context(|| format!("{:?}", http::get(self.address, &path)))
    }
}
