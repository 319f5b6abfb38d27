//! What a framework runs and waits for, as it reports it to the cluster autoscaler.
//!
//! The built-in schedulers serve a [`DemandReport`] at `GET /tepui/v1/demand`. The masters serve
//! what other frameworks have [requested](crate::request) as a [`StatedDemand`] at the same path. A
//! framework may instead put one [`WorkloadDemand`] into its label [`DEMAND_LABEL`].

use serde::{Deserialize, Serialize};

/// The framework label whose value is a [`WorkloadDemand`] in JSON.
pub const DEMAND_LABEL: &str = "tepui.demand";

/// The workloads of one scheduler that have running or pending instances.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DemandReport {
    /// The workloads.
    pub workloads: Vec<WorkloadDemand>,
}

/// The workloads for which frameworks have asked the master for nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StatedDemand {
    /// By framework ID. A framework's list is empty if none of them waits.
    pub frameworks: std::collections::BTreeMap<String, Vec<WorkloadDemand>>,
}

/// A set of identical instances: a version of a service, the runs of a job, or a `tepui run`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkloadDemand {
    /// The name that users know, such as a service's ID.
    pub name: String,
    /// The role that the instances run under. Empty means `*`.
    pub role: String,
    /// The roles whose reserved resources an instance may use, with `*` for unreserved resources.
    /// Empty means `*` and `role`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accepted_roles: Vec<String>,
    /// CPU cores of one instance, including its executor.
    pub cpus: f64,
    /// Memory of one instance in megabytes.
    pub mem: f64,
    /// Root disk space of one instance in megabytes, including volumes that are still to be created.
    pub disk: f64,
    /// GPUs of one instance.
    pub gpus: f64,
    /// Its other scalar resources, such as [`cores`](crate::hardware::CORES). The autoscaler ignores them.
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub scalars: std::collections::BTreeMap<String, f64>,
    /// The host ports of one instance, with 0 for any port.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<u16>,
    /// Whether an instance that needs no GPU may use an agent that has some.
    pub may_use_gpu_agents: bool,
    /// Placement constraints, such as `["hostname", "UNIQUE"]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub constraints: Vec<Vec<String>>,
    /// The number of instances that would be launched now if a suitable agent were added.
    pub pending: u32,
    /// Whether the pending instances can only start together.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_gang: bool,
    /// The agent ID of each instance that holds resources.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub placed: Vec<String>,
    /// What a graceful drain does to an instance.
    pub on_drain: DrainOutcome,
}

/// What a graceful drain of its agent does to an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrainOutcome {
    /// It is replaced on another agent before it is stopped.
    Moves,
    /// It runs until it ends by itself, like a job run.
    Finishes,
    /// It runs on every suitable agent, and is stopped without a replacement.
    Daemon,
    /// It cannot move, or not without an outage. Unknown values mean this too.
    #[default]
    #[serde(other)]
    Stays,
}
