//! What load balancers report, and what a scheduler learns from it.
//!
//! A balancer keeps two variables in the state service, both attached to a lease, so that they
//! survive a master failover and disappear when the balancer dies: its [`Routes`] and its [`Ack`]. It
//! may add its [`Urls`], which are only displayed, its [`Rates`], which drive autoscaling, and its
//! [`Traffic`], by which canaries are judged.

use crate::Version;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// The name prefix of the balancers' variables.
pub const PREFIX: &str = "tepui/balancers/";

/// The time to live of a balancer's lease: the longest that a dead balancer delays a deployment.
pub const LEASE_TTL: Duration = Duration::from_secs(10);
/// The same for a balancer with a virtual IP. If it is cut off from the masters, its tasks must not
/// be stopped before the address has moved, which takes half of this time.
pub const VIP_LEASE_TTL: Duration = Duration::from_secs(25);

/// Returns the name of the variable that holds a balancer's [`Routes`] as JSON.
pub fn routes_variable(balancer: &str) -> String {
    format!("{PREFIX}{balancer}/routes")
}

/// Returns the name of the variable that holds a balancer's [`Ack`] as JSON.
pub fn ack_variable(balancer: &str) -> String {
    format!("{PREFIX}{balancer}/ack")
}

/// Returns the name of the variable that holds a balancer's [`Urls`] as JSON.
pub fn urls_variable(balancer: &str) -> String {
    format!("{PREFIX}{balancer}/urls")
}

/// Returns the name of the variable that holds a balancer's [`Rates`] as JSON.
pub fn rates_variable(balancer: &str) -> String {
    format!("{PREFIX}{balancer}/rates")
}

/// Returns the name of the variable that holds a balancer's [`Traffic`] as JSON.
pub fn traffic_variable(balancer: &str) -> String {
    format!("{PREFIX}{balancer}/traffic")
}

/// The most entries in a balancer's [`Traffic`], apart from those of services with canaries.
pub const MAX_TRAFFIC_ENTRIES: usize = 500;

/// What a balancer has counted for the versions that have had requests lately. These are running
/// totals, so a master loses nothing if it skips a report.
pub type Traffic = Vec<VersionTraffic>;

/// The running totals of the tasks of one version of an app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VersionTraffic {
    /// The key of the service.
    pub service: Arc<str>,
    /// The tasks' [version](crate::Task::version).
    pub version: i64,
    /// Changes whenever the totals start from 0 again.
    pub series: u64,
    /// The requests that a task has answered or failed. A TCP port counts connections.
    pub requests: u64,
    /// The 5xx responses, failed connections, and missing or broken responses among them.
    pub errors: u64,
    /// The sum of the requests' response times.
    pub total_ms: u64,
}

/// The current requests a second at a balancer, by service key. It covers the services with
/// [`needs_request_rate`](crate::Service::needs_request_rate).
pub type Rates = BTreeMap<Arc<str>, f64>;

/// The URLs at which a balancer offers each service, by service key.
pub type Urls = BTreeMap<Arc<str>, Vec<String>>;

/// The services that a balancer is responsible for. It changes with labels, not with tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Routes {
    /// The keys of the services that the balancer routes to.
    pub services: BTreeSet<Arc<str>>,
    /// Why routes are disabled, by service key.
    pub errors: BTreeMap<Arc<str>, Vec<String>>,
    /// The IP address or host name at which clients reach the balancer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Whether the balancer routes by a table that it knows to be out of date.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_stale: bool,
}

/// How much of the table a balancer has put into effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ack {
    /// As of this version, the balancer routes to the ready tasks, and neither sends new requests to
    /// the draining ones nor has any in flight there, except for `pending`.
    pub version: Version,
    /// The IDs of the draining tasks that must not be stopped yet: they have requests in flight, or
    /// a ready task of their service is not routed yet.
    pub pending: BTreeSet<Arc<str>>,
}

/// Tells a scheduler which of its draining tasks it may stop, and which agents have failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrainStatus {
    /// The names of the services that a live balancer routes to, or `None` if they are unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub balanced: Option<Vec<String>>,
    /// The IDs of the draining tasks that all their balancers have released.
    pub drained: Vec<Arc<str>>,
    /// The health of the agents, or `None` if it is unchanged. The first message of a stream has it,
    /// unless the master is of an earlier release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agents: Option<AgentHealth>,
}

/// What the leading master knows about failed agents before it marks them unreachable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentHealth {
    /// The IDs of the admitted agents whose hosts are down: the agent is silent, and its tasks do
    /// not answer probes either.
    pub down: Vec<String>,
    /// The IDs of the admitted agents that have been silent for longer than the ping timeout,
    /// counted across elections.
    pub timed_out: Vec<String>,
    /// Whether so many agents are silent or recently unreachable that the network is the likely
    /// cause.
    pub is_partition_suspected: bool,
}
