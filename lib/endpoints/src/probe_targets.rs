//! Finds the addresses at which the tasks of a silent agent are probed.

use crate::{
    EndpointState, Protocol,
    task_row::{self, RowSource},
    tracker::agent_row,
};
use prost::Message;
use std::{net::SocketAddr, sync::Arc};
use tepui_model::{id::AgentId, wire};
use tepui_state::ClusterState;

/// A TCP endpoint of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeTarget {
    /// The address and port.
    pub address: SocketAddr,
    /// Whether a passed HTTP or TCP health check shows that the task listens there.
    pub is_known_to_listen: bool,
}

/// Returns one endpoint of each task on an agent that was running and healthy when it was last
/// heard of.
pub fn probe_targets(state: &ClusterState, agent_id: &AgentId) -> Vec<ProbeTarget> {
    let Some(agent) = state.agent(agent_id).and_then(|it| agent_row(it)) else {
        return Vec::new();
    };
    let tasks = state.tasks_of_agent(agent_id);
    let running = tasks
        .filter(|(.., it)| it.state == wire::TaskState::TaskRunning as i32 && !it.kill_intended);
    let targets = running.filter_map(|(framework_id, _, record)| {
        let executor = state.executor(framework_id, agent_id, &record.executor_id().into());
        let unused = Arc::default();
        let source = RowSource {
            id: &unused,
            tasks: &[record],
            is_pod: false,
            executor: executor.map(|it| &**it),
            has_passed: true,
            index: None,
        };
        let task = task_row::derive(&source, &agent, &unused);
        let endpoints = task
            .filter(|it| it.state == EndpointState::Ready)?
            .endpoints;
        let checked = checked_ports(&wire::TaskInfo::decode(record.info_payload()).ok()?);
        let tcp = endpoints.iter().filter(|it| it.protocol == Protocol::Tcp);
        let targets = tcp.map(|it| ProbeTarget {
            address: it.socket_address(),
            is_known_to_listen: checked.contains(&it.port.into()),
        });
        targets.min_by_key(|it| !it.is_known_to_listen)
    });
    targets.collect()
}

/// Returns the ports that a task's health checks connect to.
fn checked_ports(info: &wire::TaskInfo) -> Vec<u32> {
    let checks = info.health_check.iter();
    let checks = checks.flat_map(|it| {
        [
            it.http.as_ref().map(|it| it.port),
            it.tcp.as_ref().map(|it| it.port),
        ]
    });
    let probes = info.probes.iter().filter(|it| it.health());
    let probes = probes.flat_map(|it| {
        [
            it.http.as_ref().map(|it| it.port),
            it.tcp.as_ref().map(|it| it.port),
        ]
    });
    checks.chain(probes).flatten().collect()
}
