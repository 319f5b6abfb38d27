//! Scenarios in which the records of stateful services say less than their agents know.

use super::{Scenario, check_at_least, cluster_spec, fault, plan};
use crate::{
    clock::{MILLI, SECOND},
    generate::AgentRemoval,
    network::SimHost,
    plan::{ClusterSpec, Fault, PlanStep, SimPlan},
    workload::{FrameworkSpec, ReleasedService},
    world::World,
};

pub(super) const RETURNING_VOLUMES: Scenario = Scenario {
    name: "returning_volumes",
    invariant: "an instance waits for its volume, whose host returns under a new agent ID",
    plan: |seed| removals(seed, &AgentRemoval::ALL[..4]),
    check: |world| {
        let count = world.core.checkers.releases.counts.returned_volumes;
        check_at_least(count, 1, "tasks found their volume under a new agent ID")
    },
};

pub(super) const ABANDONED_VOLUMES: Scenario = Scenario {
    name: "abandoned_volumes",
    invariant: "an instance starts empty once someone has given its volume up, and not before",
    plan: |seed| removals(seed, &AgentRemoval::ALL[4..]),
    check: check_members_stopped,
};

/// Members are replaced after the backup. One agent is cut off before the restore, and returns late.
pub(super) const RESTORED_MEMBERS: Scenario = Scenario {
    name: "restored_members",
    invariant: "after a restore, no index starts while a missing agent may run it",
    plan: |seed| {
        let cluster = cluster(seed, 130, &[ReleasedService::Members]);
        let rounds = (0..cluster.agents).flat_map(|agent| {
            let at = (8 + 60 * agent as u64) * SECOND;
            [
                fault(at, Fault::Backup),
                cut_off(&cluster, agent, at + 24 * SECOND, 25 * SECOND),
                fault(at + 25 * SECOND, Fault::Restore { duration: SECOND }),
            ]
        });
        let steps = rounds.collect();
        plan(cluster, steps)
    },
    check: check_members_stopped,
};

/// As above, and an operator takes the missing agent's machine down before it returns.
pub(super) const RESTORED_MAINTENANCE: Scenario = Scenario {
    name: "restored_maintenance",
    invariant: "maintenance does not end the wait for an agent that a restore misses",
    plan: |seed| {
        let cluster = cluster(seed, 130, &[ReleasedService::Members]);
        let rounds = (0..cluster.agents).flat_map(|agent| {
            let at = (60 * agent as u64 + 1) * SECOND;
            let restore = [
                fault(at, Fault::Backup),
                cut_off(&cluster, agent, at + 24 * SECOND, 25 * SECOND),
                fault(at + 25 * SECOND, Fault::Restore { duration: SECOND }),
            ];
            let maintenance = AgentRemoval::Maintenance.steps(agent, at + 31 * SECOND, 8 * SECOND);
            restore.into_iter().chain(maintenance)
        });
        let steps = rounds.collect();
        plan(cluster, steps)
    },
    check: check_members_stopped,
};

/// The backup has an agent that is still stopping its tasks. Its host returns before the restore.
pub(super) const RESTORED_ABSENCE: Scenario = Scenario {
    name: "restored_absence",
    invariant: "a restore does not bring back the wait for an agent whose host has returned",
    plan: |seed| {
        let cluster = cluster(
            seed,
            40,
            &[ReleasedService::Members, ReleasedService::Database],
        );
        let (agent, duration) = (seed as usize % cluster.agents, 2 * SECOND);
        let steps = vec![
            fault(20 * SECOND, Fault::AgentLeaves { agent, duration }),
            fault(20 * SECOND + 50 * MILLI, Fault::Backup),
            fault(30 * SECOND, Fault::Restore { duration: SECOND }),
        ];
        plan(cluster, steps)
    },
    check: |world| {
        let state = world.leader_state().ok_or("there is no leader")?.1;
        match state.agents().find(|(_, record)| record.absence.is_some()) {
            Some((id, _)) => Err(format!("agent {id} is still listed as absent")),
            None => Ok(()),
        }
    },
};

/// Each agent in turn is cut off, while users delete the service and create it again.
pub(super) const RECREATED_MEMBERS: Scenario = Scenario {
    name: "recreated_members",
    invariant: "a new service waits for the unreachable members of a deleted one",
    plan: |seed| {
        let mut cluster = cluster(seed, 160, &[ReleasedService::Members]);
        cluster.frameworks[0].recreates_services = true;
        let turn = |round: usize| {
            let at = (10 + 38 * round as u64) * SECOND;
            cut_off(&cluster, round % cluster.agents, at, 28 * SECOND)
        };
        let steps = (0..4).map(turn).collect();
        plan(cluster, steps)
    },
    check: check_members_stopped,
};

fn check_members_stopped(world: &World) -> Result<(), String> {
    let count = world.core.checkers.releases.counts.stopped_members;
    check_at_least(count, 1, "members were stopped")
}

fn cluster(seed: u64, seconds: u64, released: &'static [ReleasedService]) -> ClusterSpec {
    let has_volumes = released.iter().any(|service| service.has_volume());
    let scheduler = FrameworkSpec {
        released,
        ..FrameworkSpec::services(has_volumes)
    };
    ClusterSpec {
        agents: 2,
        duration: seconds * SECOND,
        ..cluster_spec(seed, vec![scheduler])
    }
}

/// Removes the agents in turn, each time in the next way.
fn removals(seed: u64, ways: &[AgentRemoval]) -> SimPlan {
    let services = &[ReleasedService::Database, ReleasedService::Cache];
    let cluster = cluster(seed, 20 + 20 * ways.len() as u64, services);
    let steps = ways.iter().enumerate().flat_map(|(round, removal)| {
        let agent = (seed as usize + round) % cluster.agents;
        removal.steps(agent, (20 + 20 * round as u64) * SECOND, 8 * SECOND)
    });
    let steps = steps.collect();
    plan(cluster, steps)
}

fn cut_off(cluster: &ClusterSpec, agent: usize, at: u64, duration: u64) -> (u64, PlanStep) {
    let partition = Fault::Partition {
        from: [SimHost::Agent(agent)].into(),
        to: (0..cluster.masters).map(SimHost::Master).collect(),
        symmetric: true,
        duration,
    };
    fault(at, partition)
}
