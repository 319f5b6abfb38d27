//! The autoscaler's validated configuration.

use crate::Capacity;
use std::time::Duration;
use tepui_workload::{constraint::AgentFields, demand::WorkloadDemand};

/// The agent attribute that holds the name of the agent's node. Providers must set it.
pub const NODE_ATTRIBUTE: &str = "autoscaler_node";
/// The agent attribute that holds the name of the node's pool. Providers must set it.
pub const POOL_ATTRIBUTE: &str = "autoscaler_pool";

/// The node pools, and the capacity to keep free.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Config {
    /// The pools, with unique names. Demand goes to the first one that can meet it.
    pub pools: Vec<Pool>,
    /// Placeholder tasks, `pending` of each, for which the cluster keeps room.
    pub spare: Vec<WorkloadDemand>,
}

/// A set of identical nodes from one provider.
#[derive(Clone, Debug, PartialEq)]
pub struct Pool {
    /// The name: lowercase letters, digits and hyphens. A node's name is `POOL-` and 12 more
    /// lowercase letters and digits.
    pub name: String,
    /// The resources that the agent of a new node offers.
    pub resources: Capacity,
    /// Whether nodes get different ranges of as many ports as `resources` has, so that no
    /// particular port can be planned with.
    pub ports_vary: bool,
    /// The attributes and fault domain of a new node, without [`NODE_ATTRIBUTE`] and
    /// [`POOL_ATTRIBUTE`]. The hostname is ignored.
    pub fields: AgentFields,
    /// The number of nodes to keep even without demand.
    pub min: u32,
    /// The largest number of nodes, including those that are starting or being removed.
    pub max: u32,
    /// How long a node is idle before it is removed, and how long the demand stays low before
    /// nodes are consolidated.
    pub idle_timeout: Duration,
    /// How long after the provider created a node its agent must have registered.
    pub join_timeout: Duration,
    /// How long services may take to leave a node before its drain is canceled.
    pub drain_timeout: Duration,
    /// How long a node's agent may be unreachable or missing before the node is removed.
    pub lost_timeout: Duration,
    /// How long the pool creates no nodes after a failure. It doubles with each further failure,
    /// up to 32 times this value.
    pub backoff: Duration,
    /// A node is consolidated only if its allocated share of CPUs, memory and GPUs is below this
    /// fraction. 0 turns consolidation off.
    pub consolidate_below: f64,
    /// The largest number of creations, and of deletions, that run at once. At least 1.
    pub parallelism: u32,
}

impl Pool {
    /// Returns a pool with the default timeouts, no attributes and no minimum.
    pub fn new(name: &str, resources: Capacity, max: u32) -> Pool {
        Pool {
            name: name.to_owned(),
            resources,
            ports_vary: false,
            fields: AgentFields::default(),
            min: 0,
            max,
            idle_timeout: Duration::from_secs(10 * 60),
            join_timeout: Duration::from_secs(15 * 60),
            drain_timeout: Duration::from_secs(10 * 60),
            lost_timeout: Duration::from_secs(20 * 60),
            backoff: Duration::from_secs(60),
            consolidate_below: 0.75,
            parallelism: 10,
        }
    }
}
