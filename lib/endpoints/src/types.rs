//! The rows of the endpoint table. Their JSON form is the API of `/tepui/v1/endpoints`.

use crate::{CanaryRecord, RouteSummary};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

/// Labels by key.
pub type Labels = BTreeMap<String, String>;

/// A position in the history of the table. Indexes are comparable only within one epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// Changes when a master builds the table anew, as after a failover.
    pub epoch: u64,
    /// Increases with every change.
    pub index: u64,
}

/// A Marathon app or pod, or the tasks of another framework that share a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Service {
    /// Identifies the service in the table.
    pub key: Arc<str>,
    /// The app's ID, such as `/shop/web`, or else the name of the tasks.
    pub name: String,
    /// Whether the service is an app or pod of `tepui-marathon`.
    pub is_app: bool,
    /// The framework's ID.
    pub framework_id: Arc<str>,
    /// The framework's name.
    pub framework: String,
    /// The app's current labels, or else the labels of the task that was launched last.
    pub labels: Labels,
    /// The app's current ports, or else the ports of that task.
    pub ports: Vec<ServicePort>,
    /// The address that leads to the app's ready tasks, if it is on a virtual network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
    /// The names of the app's container networks. Known only to the master.
    #[serde(skip)]
    pub networks: Vec<String>,
    /// The app's `routes`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<RouteSummary>,
    /// Which of the app's tasks are canaries, until they are promoted or stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<CanaryRecord>,
    /// The app's health checks, in Marathon's format.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub health_checks: Vec<Value>,
    /// The checks of the app's earlier versions where they differ, oldest first. Old tasks must be
    /// checked as they were defined.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_checks: Vec<EarlierChecks>,
    /// Whether the app autoscales on requests, so that its balancers should report their rates.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_request_rate: bool,
    /// The app's current version, a timestamp. `None` once the app is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The app's definition as JSON text. It can hold passwords, so it is sent only on request, and
    /// only to the scheduler's own principal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub definition: Option<Arc<str>>,
    /// The names of the live load balancers that route to the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub balancers: Vec<String>,
    /// The names of those among them whose table is stale.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stale_balancers: Vec<String>,
    /// Where clients reach those balancers. A shared virtual IP is listed once.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub balancer_addresses: Vec<String>,
    /// Why a load balancer has disabled a route of the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub route_errors: Vec<String>,
    /// The user that the tasks run as, for the ACLs. Known only to the master.
    #[serde(skip)]
    pub user: Arc<str>,
}

impl Service {
    /// Returns whether something must stop using a task of it before that is killed.
    pub(crate) fn is_drained_first(&self) -> bool {
        self.address.is_some() || !self.balancers.is_empty()
    }
}

/// How the tasks of some earlier versions of an app are checked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EarlierChecks {
    /// The last version with these checks, in milliseconds since the epoch.
    pub until: i64,
    /// The health checks, in Marathon's format.
    pub health_checks: Vec<Value>,
    /// The labels that define checks for Consul, whose keys start with `check_`.
    pub labels: Labels,
}

/// One port of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServicePort {
    /// The port's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// One protocol, or both.
    pub protocols: Vec<Protocol>,
    /// The port on which load balancers offer the service. Only apps have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_port: Option<u16>,
    /// The port's labels.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: Labels,
}

/// A transport protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// TCP, also for application protocols such as `http`.
    #[default]
    Tcp,
    /// UDP.
    Udp,
}

impl Protocol {
    pub(crate) fn from_name(name: &str) -> Protocol {
        if name.trim().eq_ignore_ascii_case("udp") {
            Protocol::Udp
        } else {
            Protocol::Tcp
        }
    }
}

/// Whether a task's endpoints should get requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EndpointState {
    /// The task does not pass its health and readiness checks, or not yet, or is a canary with a
    /// weight of 0.
    #[default]
    Starting,
    /// The task takes requests.
    Ready,
    /// The task is about to be stopped. It finishes its requests and gets no new ones.
    Draining,
    /// The task's host does not respond.
    Unreachable,
}

/// How a task is attached to the network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NetworkMode {
    /// It uses the host's addresses.
    #[default]
    Host,
    /// Its own address is private to the host, and host ports are mapped to its ports.
    Bridge,
    /// It has its own address on a network that spans hosts.
    Container,
}

/// A task that has started to run and has not ended, or all the tasks of such a pod instance. An
/// instance of a stateful service is listed earlier, as soon as its address is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// The key of its service.
    pub service: Arc<str>,
    /// The task's ID. For a pod instance it is `<instance ID>.<incarnation>`.
    pub id: Arc<str>,
    /// The task's name. For an app it is the reversed ID, such as `web.shop`.
    pub name: String,
    /// The name in its `DiscoveryInfo`, or `None` if it has no `DiscoveryInfo`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discovery_name: Option<String>,
    /// The state of all its endpoints.
    pub state: EndpointState,
    /// The index of the table's version in which `state` last changed.
    pub since: u64,
    /// Whether a health or readiness check vouches for `state`. A task without one is ready as soon
    /// as it runs, possibly before it listens.
    pub is_checked: bool,
    /// The agent's ID.
    pub agent_id: Arc<str>,
    /// The agent's host name.
    pub host: String,
    /// The agent's address.
    pub host_address: IpAddr,
    /// The task's network mode.
    pub network: NetworkMode,
    /// The addresses at which other hosts reach the task: its own on a container network, and else
    /// the agent's. Never empty.
    pub addresses: Vec<IpAddr>,
    /// The host ports that the task holds, in ascending order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_ports: Vec<u16>,
    /// One endpoint for each port and protocol.
    #[serde(deserialize_with = "without_spare_capacity")]
    pub endpoints: Vec<Endpoint>,
    /// The task's own labels. Empty for an app's task; see [`Task::labels`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: Labels,
    /// The version of the app that the task runs, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<i64>,
    /// The index of the instance, if its service is stateful.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u16>,
    /// When the task was launched, in milliseconds since the epoch.
    pub launched_at: i64,
    /// The user that the task runs as, for the ACLs. Known only to the master.
    #[serde(skip)]
    pub user: Arc<str>,
    /// Its own addresses on a container network, if `addresses` has the agent's because all its ports
    /// are mapped. Known only to the master.
    #[serde(skip)]
    pub inner_addresses: Box<[IpAddr]>,
}

/// Most tasks have one endpoint, and a growing vector reserves room for four.
fn without_spare_capacity<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Endpoint>, D::Error> {
    Ok(Box::<[Endpoint]>::deserialize(input)?.into_vec())
}

impl Task {
    /// Returns the labels that apply to the task: its app's current ones, or else its own.
    pub fn labels<'a>(&'a self, service: &'a Service) -> &'a Labels {
        if service.is_app {
            &service.labels
        } else {
            &self.labels
        }
    }

    /// Returns the percentage of requests that the task shares with the other canaries, if it is one.
    pub fn canary_weight(&self, service: &Service) -> Option<u8> {
        service.canary?.weight_of(self.version)
    }

    /// Returns the health checks of the task's own version, and labels with its `check_*` keys.
    pub fn checks<'a>(&'a self, service: &'a Service) -> (&'a [Value], &'a Labels) {
        let mut earlier = service.earlier_checks.iter();
        match earlier.find(|it| self.version.is_some_and(|version| version <= it.until)) {
            Some(earlier) => (&earlier.health_checks, &earlier.labels),
            None => (&service.health_checks, self.labels(service)),
        }
    }

    /// Returns the task's endpoint for the service's port number `index`. Ports are matched by name
    /// if possible, because an upgrade may reorder them.
    pub fn endpoint(
        &self,
        service: &Service,
        index: usize,
        protocol: Protocol,
    ) -> Option<&Endpoint> {
        let name = &service.ports.get(index)?.name;
        let mut endpoints = self.endpoints.iter().filter(|it| it.protocol == protocol);
        let named = endpoints
            .clone()
            .find(|it| name.is_some() && it.name == *name);
        // A port that has moved to another index is not this one.
        let has_moved = |it: &Endpoint| {
            it.name.is_some() && service.ports.iter().any(|port| port.name == it.name)
        };
        named.or_else(|| endpoints.find(|it| it.index == index && !has_moved(it)))
    }
}

/// An address and port at which a task accepts one protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// The position of the port among the task's ports. A port with two protocols has two endpoints
    /// with the same index.
    pub index: usize,
    /// The port's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The protocol.
    pub protocol: Protocol,
    /// The agent's address for a host port, and the task's own for a container port.
    pub address: IpAddr,
    /// The port at `address`.
    pub port: u16,
    /// The port's labels when the task was launched.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: Labels,
}

impl Endpoint {
    /// Returns the address and port.
    pub fn socket_address(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }
}

/// A registered agent whose host responds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Agent {
    /// The agent's ID.
    pub id: Arc<str>,
    /// The agent's host name.
    pub host: String,
    /// The host's address.
    pub address: IpAddr,
    /// The port of the agent's HTTP API.
    pub port: u16,
}

/// A framework that has not been torn down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Framework {
    /// The framework's ID.
    pub id: Arc<str>,
    /// The framework's name.
    pub name: String,
    /// The scheduler's host name or address, if it registered one.
    pub host: Option<String>,
    /// The URL of the scheduler's web UI.
    pub webui_url: Option<String>,
    /// The framework's user, for the ACLs. Known only to the master.
    #[serde(skip)]
    pub user: Arc<str>,
    /// The principal whose variables hold the scheduler's records. Known only to the master.
    #[serde(skip)]
    pub owner: Option<Arc<str>>,
}

/// Where a master serves its API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address {
    /// A host name, or an IP address without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The address of a host name, once a reader of the table has resolved it.
    #[serde(skip)]
    pub ip: Option<IpAddr>,
}

impl Address {
    /// Parses `HOST:PORT`.
    pub fn parse(text: &str) -> Option<Address> {
        let (host, port) = text.rsplit_once(':')?;
        Some(Address {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().ok()?,
            ip: None,
        })
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The cluster's masters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Masters {
    /// Identifies the cluster.
    pub cluster_id: String,
    /// Changes when the cluster is restored from a backup or recovered. Earlier releases send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<u64>,
    /// The IDs of the earlier tables that an operator has given up for this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<String>,
    /// Whether the leader serves TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_tls: bool,
    /// The master that built the table.
    pub leader: Address,
    /// All masters, including the leader.
    pub members: Vec<Address>,
}
