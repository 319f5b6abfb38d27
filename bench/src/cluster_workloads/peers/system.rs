//! What the measurements need from Tepui and from Nomad.

use super::scope::RunScope;
use crate::harness::{measurement::Measurement, result::MetricUnit};
use anyhow::{Result, ensure};
use reqwest::RequestBuilder;
use serde_json::Value;
use std::time::Duration;

/// Number of servers in each cluster.
pub(super) const SERVERS: usize = 3;
/// The command of every task.
pub(super) const COMMAND: [&str; 2] = ["/bin/sleep", "3600"];
/// The memory limit of every task.
pub(super) const TASK_MEMORY_MB: u64 = 32;
/// Pause before a measurement, in which a cluster finishes its previous work.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TaskKind {
    Process,
    Docker,
    /// An image without the engine, which only Tepui runs.
    NativeImage,
}

/// A cluster of [`SERVERS`] servers and one agent.
pub(super) trait System: Sized {
    /// Whether this is the system that Tepui is compared with.
    const IS_BASELINE: bool;

    /// Starts a cluster that runs tasks of this kind, and waits until its agent is registered.
    async fn start(scope: &RunScope, kind: TaskKind) -> Result<Self>;

    /// Returns the request that creates a service. It succeeds once the service is committed to
    /// the log. A system whose servers take the request gets it at the one with index `server`.
    fn create_service(&self, server: usize, name: &str, instances: u64) -> RequestBuilder;

    /// Returns how many instances the API reports as running.
    async fn running_instances(&self, name: &str) -> Result<u64>;

    /// Returns the leader's index. Fails unless all servers follow it.
    async fn stable_leader(&self) -> Result<usize>;

    /// Kills a server with SIGKILL, and waits until it has exited.
    fn kill_server(&mut self, index: usize) -> Result<()>;

    /// Starts a killed server with its data.
    async fn restart_server(&mut self, index: usize) -> Result<()>;
}

/// The names of one metric for both systems.
#[derive(Clone, Copy)]
pub(super) struct PairedMetric {
    pub(super) tepui: &'static str,
    pub(super) nomad: &'static str,
}

impl PairedMetric {
    pub(super) fn name<S: System>(self) -> &'static str {
        if S::IS_BASELINE {
            self.nomad
        } else {
            self.tepui
        }
    }

    pub(super) fn record<S: System>(self, measure: &mut Measurement, unit: MetricUnit, value: f64) {
        measure.record_sample(self.name::<S>(), unit, value);
        measure.mark_as_baseline(self.nomad);
    }
}

/// Sends a request, and returns the JSON body of a successful response.
pub(super) async fn send(request: RequestBuilder) -> Result<Value> {
    let response = request.send().await?;
    let (status, url) = (response.status(), response.url().clone());
    let body = response.text().await?;
    ensure!(status.is_success(), "{url}: {status}: {}", body.trim());
    Ok(serde_json::from_str(&body)?)
}
