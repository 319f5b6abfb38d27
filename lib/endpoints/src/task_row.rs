//! Derives a task's row from its record: its readiness, and an address and port that belong
//! together for its network mode. The tasks of a pod instance share one row.

use crate::{Agent, Endpoint, EndpointState, Labels, NetworkMode, Protocol, Task};
use prost::Message;
use std::{collections::BTreeSet, net::IpAddr, sync::Arc};
use tepui_model::wire::{self, TaskState, container_info::docker_info::Network};
use tepui_protocol::log;
use tepui_state::TaskRecord;
use tepui_workload::services::{definition_version, parse_version};

/// Limit on the ports listed for one task, which may hold a range of thousands.
const MAX_PORTS: usize = 256;

/// The names of networks that are private to a host.
const BRIDGE_NAMES: [&str; 2] = ["bridge", "mesos-bridge"];

/// A task that has been launched.
struct StartedTask {
    info: wire::TaskInfo,
    has_run: bool,
    /// Whether it has a health or readiness check.
    is_checked: bool,
    is_ready: bool,
}

impl StartedTask {
    fn ports(&self) -> &[wire::Port] {
        let ports = self
            .info
            .discovery
            .as_ref()
            .and_then(|it| it.ports.as_ref());
        ports.map_or(&[], |it| &it.ports)
    }
}

/// Decodes a task if it has run or has an index.
fn started_task(record: &TaskRecord, source: &RowSource<'_>) -> Option<StartedTask> {
    let running = record
        .statuses()
        .filter(|it| it.state == TaskState::TaskRunning as i32);
    let status = running.last().map(|it| it.decode());
    let has_run = status.is_some();
    let status = status.or_else(|| source.index.map(|_| log::TaskStatus::default()))?;
    let info = wire::TaskInfo::decode(record.info_payload()).ok()?;
    let has_health = info.health_check.is_some() || info.probes.iter().any(|it| it.health());
    // A probe that only has to succeed once is a readiness check.
    let readiness = info
        .probes
        .iter()
        .filter(|it| it.until_success() && !it.health());
    let has_readiness = readiness.clone().next().is_some();
    let succeeded = |name: &str| {
        status
            .probe_statuses
            .iter()
            .any(|it| it.name == name && it.success)
    };
    let is_ready = has_run
        && status.healthy.unwrap_or(!has_health)
        && (source.has_passed || readiness.into_iter().all(|it| succeeded(&it.name)));
    Some(StartedTask {
        info,
        has_run,
        is_checked: has_health || has_readiness,
        is_ready,
    })
}

/// Combines the tasks of a pod instance into one that has the pod's name and all their ports.
fn merge(tasks: Vec<StartedTask>) -> Option<StartedTask> {
    let ports = tasks.iter().flat_map(StartedTask::ports).cloned().collect();
    // The check of one container does not show that another one listens.
    let is_checked = tasks.iter().any(|it| it.is_checked)
        && tasks
            .iter()
            .all(|it| it.is_checked || it.ports().is_empty());
    let is_ready = tasks.iter().all(|it| it.is_ready);
    let has_run = tasks.iter().all(|it| it.has_run);
    let mut info = tasks.into_iter().next()?.info;
    if let Some(discovery) = &mut info.discovery {
        discovery.ports = Some(wire::Ports { ports });
        info.name = discovery.name().to_owned();
    }
    Some(StartedTask {
        info,
        has_run,
        is_checked,
        is_ready,
    })
}

/// What a row is derived from.
pub(crate) struct RowSource<'a> {
    pub id: &'a Arc<str>,
    /// One task, or the unfinished tasks of a pod instance in the order of its containers.
    pub tasks: &'a [&'a TaskRecord],
    pub is_pod: bool,
    /// The executor of a task group, which holds the group's networks.
    pub executor: Option<&'a log::Executor>,
    /// Whether the scheduler has seen the readiness check pass; a cluster at version 1 does not
    /// store that.
    pub has_passed: bool,
    /// The index of a stateful service's instance.
    pub index: Option<u16>,
}

/// Returns a row as ready or starting, without its service, once all its tasks have run. With an
/// index, a known address is enough: the members of a cluster look themselves up when they start.
pub(crate) fn derive(
    source: &RowSource<'_>,
    agent: &Agent,
    framework_user: &Arc<str>,
) -> Option<Task> {
    let record = *source.tasks.first()?;
    let mut tasks = (source.tasks.iter()).map(|it| started_task(it, source));
    let StartedTask {
        mut info,
        has_run,
        is_checked,
        is_ready,
    } = if source.is_pod {
        merge(tasks.collect::<Option<_>>()?)?
    } else {
        tasks.next()??
    };
    if let (None, Some(executor)) = (&info.executor, source.executor) {
        info.executor = wire::ExecutorInfo::decode(&executor.executor_info_payload[..]).ok();
    }
    let ports = record.allocated_resources().ports();
    let ports = ports
        .iter()
        .flat_map(|it| (it.begin..).take(it.len() as usize));
    let mut host_ports: Vec<u16> = ports
        .map_while(|it| it.try_into().ok())
        .take(MAX_PORTS)
        .collect();
    let own = own_addresses(record);
    let awaits_address = !has_run && own.is_empty();
    let network = TaskNetwork::new(&info, agent.address, own);
    let endpoints = network.endpoints(&info, &host_ports);
    if source.is_pod {
        // The executor holds a pod's host ports.
        let on_host = endpoints.iter().filter(|it| it.address == agent.address);
        host_ports = Vec::from_iter(BTreeSet::from_iter(on_host.map(|it| it.port)));
    }
    let mode = network.mode(&endpoints);
    if awaits_address && mode == NetworkMode::Container {
        return None;
    }
    let executor_command = info.executor.as_ref().and_then(|it| it.command.as_ref());
    let mut commands = info.command.iter().chain(executor_command);
    let user = commands.find_map(|it| it.user.as_deref());
    Some(Task {
        service: Arc::default(),
        id: source.id.clone(),
        discovery_name: info.discovery.as_ref().map(|it| it.name().to_owned()),
        state: if is_ready {
            EndpointState::Ready
        } else {
            EndpointState::Starting
        },
        since: 0,
        is_checked,
        agent_id: agent.id.clone(),
        host: agent.host.clone(),
        host_address: agent.address,
        network: mode,
        inner_addresses: match (network.requested, mode) {
            (NetworkMode::Container, NetworkMode::Bridge) => network.own.as_slice().into(),
            _ => Box::default(),
        },
        addresses: match mode {
            NetworkMode::Container => network.own,
            _ => vec![agent.address],
        },
        host_ports,
        endpoints,
        labels: labels(info.labels.as_ref()),
        version: None,
        index: source.index,
        // Float-to-integer casts saturate.
        launched_at: (record.wall_launched * 1000.0) as i64,
        user: user.map_or_else(|| framework_user.clone(), Arc::from),
        name: info.name,
    })
}

/// Returns the version that a service's task was launched with.
pub(crate) fn launched_version(record: &TaskRecord) -> Option<i64> {
    let info = wire::TaskInfo::decode(record.info_payload()).ok()?;
    parse_version(definition_version(&info)?)
}

fn labels(labels: Option<&wire::Labels>) -> Labels {
    let labels = labels.into_iter().flat_map(|it| &it.labels);
    labels
        .map(|it| (it.key.clone(), it.value().to_owned()))
        .collect()
}

/// Returns the addresses in the newest status that has any.
fn own_addresses(record: &TaskRecord) -> Vec<IpAddr> {
    let addresses = |status: log::TaskStatus| {
        let container = wire::ContainerStatus::decode(status.container_status_payload);
        let networks = container.unwrap_or_default().network_infos;
        let addresses = networks.iter().flat_map(|it| &it.ip_addresses);
        addresses
            .filter_map(|it| it.ip_address().parse().ok())
            .collect::<Vec<_>>()
    };
    let all = record.statuses().map(|it| addresses(it.decode()));
    all.filter(|it| !it.is_empty()).last().unwrap_or_default()
}

struct PortMapping {
    host: u32,
    container: u32,
    protocol: Protocol,
}

/// The network that a task asked for, and the addresses that it got.
struct TaskNetwork {
    requested: NetworkMode,
    mappings: Vec<PortMapping>,
    host: IpAddr,
    /// The task's own addresses. Never empty: it is the host's if none is known.
    own: Vec<IpAddr>,
}

impl TaskNetwork {
    fn new(info: &wire::TaskInfo, host: IpAddr, own: Vec<IpAddr>) -> TaskNetwork {
        let of_executor = info.executor.as_ref().and_then(|it| it.container.as_ref());
        let has_network =
            |it: &&wire::ContainerInfo| it.docker.is_some() || !it.network_infos.is_empty();
        let container = info.container.as_ref().filter(has_network).or(of_executor);
        let docker = container.and_then(|it| it.docker.as_ref());
        let networks = container.into_iter().flat_map(|it| &it.network_infos);
        let networks = networks.filter(|it| it.name.is_some());
        let name = networks.clone().next().map(wire::NetworkInfo::name);
        let requested = match (docker.map(|it| it.network()), name) {
            (Some(Network::Bridge), _) => NetworkMode::Bridge,
            (_, Some(name)) if BRIDGE_NAMES.contains(&name) => NetworkMode::Bridge,
            (Some(Network::User), _) | (_, Some(_)) => NetworkMode::Container,
            _ => NetworkMode::Host,
        };
        let of_docker = docker.into_iter().flat_map(|it| &it.port_mappings);
        let of_docker = of_docker.map(|it| (it.host_port, it.container_port, it.protocol()));
        let of_networks = networks.flat_map(|it| &it.port_mappings);
        let of_networks = of_networks.map(|it| (it.host_port, it.container_port, it.protocol()));
        let mappings = of_docker
            .chain(of_networks)
            .filter(|_| requested != NetworkMode::Host);
        let mappings = mappings.map(|(host, container, protocol)| PortMapping {
            host,
            container,
            protocol: Protocol::from_name(protocol),
        });
        TaskNetwork {
            requested,
            mappings: mappings.collect(),
            host,
            own: if own.is_empty() { vec![host] } else { own },
        }
    }

    /// A named network may be private to the host, so a task whose ports are all mapped to the
    /// host is reached there.
    fn mode(&self, endpoints: &[Endpoint]) -> NetworkMode {
        let is_mapped =
            !self.mappings.is_empty() && endpoints.iter().all(|it| it.address == self.host);
        match self.requested {
            NetworkMode::Container if is_mapped => NetworkMode::Bridge,
            requested => requested,
        }
    }

    /// Returns where a port of `DiscoveryInfo` is reached. Frameworks list either host ports or
    /// container ports there.
    fn locate(
        &self,
        number: u32,
        protocol: Protocol,
        scope: Option<&str>,
        is_held: bool,
    ) -> (IpAddr, u32) {
        let mut mappings = self.mappings.iter().filter(|it| it.protocol == protocol);
        let is_host_port = mappings.clone().any(|it| it.host == number);
        match (scope, mappings.find(|it| it.container == number)) {
            _ if self.requested == NetworkMode::Host => (self.host, number),
            (Some("container"), _) => (self.own[0], number),
            (Some("host"), _) => (self.host, number),
            _ if is_host_port => (self.host, number),
            (_, Some(mapping)) => (self.host, mapping.host),
            _ if is_held && self.requested == NetworkMode::Bridge => (self.host, number),
            _ => (self.own[0], number),
        }
    }

    /// Lists the ports of `DiscoveryInfo`, or else the port mappings, or else the ports held.
    fn endpoints(&self, info: &wire::TaskInfo, host_ports: &[u16]) -> Vec<Endpoint> {
        let declared = info
            .discovery
            .iter()
            .flat_map(|it| &it.ports)
            .flat_map(|it| &it.ports);
        let mut endpoints = Vec::new();
        for port in declared.take(MAX_PORTS) {
            let labels = labels(port.labels.as_ref());
            let scope = labels.get("network-scope").map(String::as_str);
            let is_held = host_ports.iter().any(|it| u32::from(*it) == port.number);
            for protocol in port.protocol().split(',').map(Protocol::from_name) {
                let location = self.locate(port.number, protocol, scope, is_held);
                push(
                    &mut endpoints,
                    port.name.clone(),
                    protocol,
                    location,
                    labels.clone(),
                );
            }
        }
        if endpoints.is_empty() {
            let mapped = self.mappings.iter().map(|it| (it.protocol, it.host));
            let held = host_ports
                .iter()
                .filter(|_| self.requested == NetworkMode::Host);
            let held = held.map(|it| (Protocol::Tcp, u32::from(*it)));
            for (protocol, port) in mapped.chain(held).take(MAX_PORTS) {
                push(
                    &mut endpoints,
                    None,
                    protocol,
                    (self.host, port),
                    Labels::new(),
                );
            }
        }
        endpoints.shrink_to_fit();
        endpoints
    }
}

/// Adds an endpoint. A port is listed again for each protocol and network, and keeps its index.
fn push(
    endpoints: &mut Vec<Endpoint>,
    name: Option<String>,
    protocol: Protocol,
    (address, port): (IpAddr, u32),
    labels: Labels,
) {
    let Ok(port @ 1..) = u16::try_from(port) else {
        return;
    };
    let previous = endpoints.last();
    let index = match previous {
        Some(it) if (it.address, it.port, &it.name) == (address, port, &name) => it.index,
        _ => previous.map_or(0, |it| it.index + 1),
    };
    if !endpoints
        .iter()
        .any(|it| it.index == index && it.protocol == protocol)
    {
        endpoints.push(Endpoint {
            index,
            name,
            protocol,
            address,
            port,
            labels,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// Returns the mode and the endpoints of a task on host 10.0.0.1 with the address 172.17.0.2.
    fn locate(container: Value, ports: Value) -> (NetworkMode, Vec<String>) {
        let info = json!({
            "name": "t", "task_id": {"value": "t"}, "agent_id": {"value": "a"},
            "container": container, "discovery": {"visibility": "FRAMEWORK", "ports": {"ports": ports}},
        });
        let info: wire::TaskInfo = tepui_proto::json::from_value(&info).unwrap();
        let network = TaskNetwork::new(&info, [10, 0, 0, 1].into(), vec![[172, 17, 0, 2].into()]);
        let endpoints = network.endpoints(&info, &[31000]);
        let format =
            |it: &Endpoint| format!("{} {:?} {}", it.index, it.protocol, it.socket_address());
        (
            network.mode(&endpoints),
            endpoints.iter().map(format).collect(),
        )
    }

    #[test]
    fn address_and_port_are_chosen_together() {
        use NetworkMode::*;
        let mapping = json!([{"host_port": 31000, "container_port": 80}]);
        let docker = |network: &str| json!({"type": "DOCKER", "docker": {"image": "i", "network": network, "port_mappings": mapping}});
        let named = |mappings: &Value| json!({"type": "MESOS", "network_infos": [{"name": "overlay", "port_mappings": mappings}]});
        let on_host = ["0 Tcp 10.0.0.1:31000"];
        for (container, ports, mode, expected) in [
            (json!({"type": "MESOS"}), json!([]), Host, &on_host[..]),
            (
                docker("HOST"),
                json!([{"number": 80}]),
                Host,
                &["0 Tcp 10.0.0.1:80"],
            ),
            (docker("BRIDGE"), json!([]), Bridge, &on_host),
            (
                docker("BRIDGE"),
                json!([{"number": 31000}]),
                Bridge,
                &on_host,
            ),
            (
                docker("BRIDGE"),
                json!([{"number": 80, "protocol": "http"}]),
                Bridge,
                &on_host,
            ),
            (
                named(&mapping),
                json!([{"number": 31000}]),
                Bridge,
                &on_host,
            ),
            (named(&json!([])), json!([]), Container, &[]),
            (
                named(&mapping),
                json!([{"number": 31000}, {"number": 53, "protocol": "udp"}, {"number": 53}, {"number": 53}]),
                Container,
                &[
                    "0 Tcp 10.0.0.1:31000",
                    "1 Udp 172.17.0.2:53",
                    "1 Tcp 172.17.0.2:53",
                ],
            ),
            (docker("HOST"), json!([{"number": 70000}]), Host, &on_host),
        ] {
            let actual = locate(container.clone(), ports.clone());
            assert_eq!(
                (actual.0, actual.1.join(", ")),
                (mode, expected.join(", ")),
                "{container} {ports}"
            );
        }
    }
}
