//! Builds the autoscaler's observations from the leading master's committed state and the built-in
//! schedulers' demand reports. Reading takes no time, but fails across a partition.

use super::HOST;
use crate::{checkers::nodes::ProtectedAgents, core::SimContext, network::SimHost, world::World};
use prost::Message as _;
use tepui_autoscaler_machine::{Agent, AgentState, Amounts, Capacity, Observation, Quota};
use tepui_model::{AgentId, Resources, Role, Scalar, wire};
use tepui_protocol::log;
use tepui_state::{AgentRecord, ClusterState};
use tepui_workload::constraint::AgentFields;

impl World {
    /// Tells the node checker which agents the masters know.
    pub(crate) fn sample_agents(&mut self) {
        let leader = self
            .leader()
            .filter(|_| self.core.shape.autoscaler.is_some());
        if let Some(process) = leader.and_then(|it| self.masters[it].process.as_ref()) {
            let (now, state) = (self.core.now, &process.committed.state);
            self.core.checkers.nodes.on_agents_sampled(now, state);
        }
    }
}

fn is_reachable(core: &SimContext, host: SimHost) -> bool {
    let net = &core.net;
    !core.is_paused(host) && !net.is_partitioned(HOST, host) && !net.is_partitioned(host, HOST)
}

/// Reads the agents and quotas. Also returns the agents that the checker protects at this moment.
pub(super) fn read_masters(world: &mut World) -> Option<(Observation, ProtectedAgents)> {
    let leader = world.leader();
    let leader = leader.filter(|it| is_reachable(&world.core, SimHost::Master(*it)))?;
    world.sample_agents();
    let state = &world.masters[leader].process.as_ref()?.committed.state;
    let agents = state.agents().map(|(id, it)| read_agent(state, id, it));
    let observation = Observation {
        agents: agents.collect(),
        quotas: state.quotas().map(|it| read_quota(state, it.1)).collect(),
        ..Observation::default()
    };
    let protected = world.core.checkers.nodes.protected_agents(world.core.now);
    Some((observation, protected))
}

/// Adds the workloads of the built-in schedulers that respond.
pub(super) fn read_demand(world: &World, observation: &mut Observation) {
    let frameworks = world.frameworks.iter();
    for framework in frameworks.filter(|it| it.style.kind.is_built_in()) {
        let report = framework.demand(&world.core);
        match report.filter(|_| is_reachable(&world.core, SimHost::Framework(framework.number))) {
            Some(report) => observation.workloads.extend(report.workloads),
            None => observation.warnings.push(format!(
                "cannot read the demand of framework {}",
                framework.number
            )),
        }
    }
}

pub(crate) fn read_agent(state: &ClusterState, id: &AgentId, record: &AgentRecord) -> Agent {
    let info = wire::AgentInfo::decode(record.info_payload.clone()).unwrap_or_default();
    let agent = Agent {
        id: id.as_str().to_owned(),
        fields: AgentFields::new(&info.hostname, None, &info.attributes),
        state: match record.state() {
            log::AgentState::Gone => AgentState::Gone,
            log::AgentState::Unreachable => AgentState::Unreachable,
            _ if record.disconnected_at_ns.is_some() => AgentState::Disconnected,
            _ if record.is_draining() => AgentState::Draining,
            _ if record.drain.is_some() => AgentState::Drained,
            _ if record.deactivated => AgentState::Deactivated,
            _ => AgentState::Active,
        },
        ..Agent::default()
    };
    if record.state() != log::AgentState::Admitted {
        // The masters' API does not show its reservations.
        return agent;
    }
    let (total, allocated) = (record.resources(), allocated(state, id).unallocate());
    let free = total.difference(&allocated);
    let unlabeled = free.filter(|it| it.reservations.iter().all(|it| it.labels.is_none()));
    let reserved = unlabeled.reserved().into_iter();
    let reserved = reserved.map(|(role, it)| (role.as_str().to_owned(), amounts(&it)));
    let ports = unlabeled.ports();
    let ports = ports.iter().map(|it| (it.begin as u16, it.end as u16));
    Agent {
        total: amounts(&total),
        allocated: amounts(&allocated),
        free: Capacity {
            unreserved: amounts(&free.unreserved()),
            reserved: reserved.collect(),
            ports: ports.collect(),
        },
        has_reservations: total.iter().any(|it| it.is_dynamically_reserved()),
        has_unsent_outputs: false,
        ..agent
    }
}

/// Returns the resources of an agent's tasks. The workloads use no executors.
fn allocated(state: &ClusterState, agent: &AgentId) -> Resources {
    let tasks = state.tasks_of_agent(agent).map(|(_, _, it)| it);
    let live = tasks.filter(|it| !it.unreachable && !tepui_state::is_terminal(it.state));
    live.fold(Resources::default(), |sum, it| {
        sum.union(&it.allocated_resources())
    })
}

fn read_quota(state: &ClusterState, config: &wire::quota::QuotaConfig) -> Quota {
    let is_within = |role: &Role| {
        let rest = role.as_str().strip_prefix(&config.role);
        rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
    };
    let admitted = state.agents();
    let admitted = admitted.filter(|(_, it)| it.state() == log::AgentState::Admitted);
    let consumed = admitted.map(|(id, record)| {
        let (total, used) = (record.resources(), allocated(state, id).unreserved());
        amounts(&total.filter(|it| it.reservation_role().is_some_and(is_within)))
            + amounts(&used.filter(|it| it.allocation_role.as_ref().is_some_and(is_within)))
    });
    let [guarantee, limit] =
        [(&config.guarantees, 0.0), (&config.limits, f64::INFINITY)].map(|(values, default)| {
            let value = |name| values.get(name).map_or(default, |it| it.value);
            let [cpus, mem, disk, gpus] = Amounts::NAMES.map(value);
            Amounts::new(cpus, mem, disk, gpus)
        });
    Quota {
        role: config.role.clone(),
        guarantee,
        limit,
        consumed: consumed.sum(),
    }
}

fn amounts(resources: &Resources) -> Amounts {
    let value = |name| resources.scalar(name).map_or(0.0, Scalar::as_f64);
    let [cpus, mem, disk, gpus] = Amounts::NAMES.map(value);
    Amounts::new(cpus, mem, disk, gpus)
}
