//! Runs a real `tepui-chronos` against a test cluster.

use crate::{
    cluster::{Cluster, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    scheduler_process::SchedulerProcess,
};
use anyhow::{Context as _, Result};
use serde_json::Value;
use std::ops::Deref;

/// A `tepui-chronos` process, killed on drop.
#[derive(Debug)]
pub struct ChronosProcess(SchedulerProcess);

impl Deref for ChronosProcess {
    type Target = SchedulerProcess;

    fn deref(&self) -> &SchedulerProcess {
        &self.0
    }
}

impl ChronosProcess {
    /// Starts the scheduler with the given flags and waits until it, or another instance with the
    /// same framework name, is the leader.
    ///
    /// # Errors
    /// If no leader is elected in time.
    pub fn start(cluster: &Cluster, port: u16, flags: &[&str]) -> Result<ChronosProcess> {
        let master = cluster.master.address.to_string();
        let process =
            SchedulerProcess::spawn("tepui-chronos", cluster.dir(), &master, port, flags)?;
        wait_for("jobs", DEFAULT_TIMEOUT, || {
            let leader = http::get(process.address, "/v1/scheduler/leader")?;
            Ok((leader["leader"] != "").then_some(()))
        })?;
        Ok(ChronosProcess(process))
    }

    /// Waits until the job's run history has exactly these statuses, most recent first.
    ///
    /// # Errors
    /// On timeout. The error includes the current runs.
    pub fn wait_for_runs(&self, job: &str, expected_statuses: &[&str]) -> Result<Vec<Value>> {
        let path = format!("/v1/scheduler/job/{job}/runs");
        let result = wait_for(job, DEFAULT_TIMEOUT, || {
            let runs = http::get(self.address, &path)?;
            let runs = runs.as_array().cloned().unwrap_or_default();
            let is_match = runs.iter().map(|it| &it["status"]).eq(expected_statuses);
            Ok(is_match.then_some(runs))
        });
        result.with_context(|| format!("{:?}", http::get(self.address, &path)))
    }
}
