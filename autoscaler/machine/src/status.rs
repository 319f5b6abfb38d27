//! What the autoscaler is doing and why, for the CLI, the console and the metrics.

use crate::Amounts;
use serde::{Deserialize, Serialize};

/// The autoscaler's state after its last decision. It changes only when something happens, not
/// with the passing of time. Times are in seconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// The pools, in the configured order.
    pub pools: Vec<PoolStatus>,
    /// The demand that the running agents cannot meet: the first 100 entries.
    pub demand: Vec<DemandStatus>,
    /// The number of pending instances that wait for a new node.
    pub waiting: u64,
    /// The number of pending instances that no node is requested for.
    pub unmet: u64,
    /// Problems that do not belong to one pool.
    pub warnings: Vec<String>,
}

/// The state of a pool.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PoolStatus {
    /// The pool's name.
    pub name: String,
    /// The minimum number of nodes.
    pub min: u32,
    /// The maximum number of nodes.
    pub max: u32,
    /// The resources of one node.
    pub resources: Amounts,
    /// Until when the pool creates no nodes because of failures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backoff_until: Option<f64>,
    /// The last failure, until the same operation succeeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The nodes, by name.
    pub nodes: Vec<NodeStatus>,
}

/// The state of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node's name.
    pub name: String,
    /// The phase.
    pub state: NodePhase,
    /// When the node entered the phase.
    pub since: f64,
    /// The ID of its agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// Why the node is kept or removed, such as `idle` or `holds spare capacity`.
    pub reason: String,
    /// When an idle or lost node will be removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remove_at: Option<f64>,
}

/// The phase of a node's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodePhase {
    /// It was requested, and its agent has not registered yet.
    Starting,
    /// Its agent has registered.
    Running,
    /// Its agent is being drained. The drain is canceled if the node is needed again.
    Draining,
    /// Its drain is being canceled.
    Resuming,
    /// The provider deletes it, and its agent is marked gone.
    Removing,
}

/// Pending instances of one workload that fit on no running agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemandStatus {
    /// The workload's name, `spare capacity` or `quota guarantees`.
    pub name: String,
    /// The resources of one instance.
    pub resources: Amounts,
    /// The instances that wait for a new node.
    pub waiting: u32,
    /// The instances that no node is requested for.
    pub unmet: u32,
    /// Why no node is requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
