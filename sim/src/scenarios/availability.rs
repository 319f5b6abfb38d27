//! Scenarios in which the control plane fails while the services could keep running.

use super::{Scenario, check_at_least, cluster_spec, crash_leader, fault, plan};
use crate::{
    clock::SECOND,
    framework::SINGLE_INSTANCE_TASK_PREFIX,
    network::SimHost,
    plan::{ClusterSpec, Fault, PlanStep},
    workload::FrameworkSpec,
    world::World,
};
use std::ops::Range;

/// All agents are cut off at once. Then they are cut off one after another, so that the scheduler gives
/// up their instances before it suspects the network. Both times they return together.
pub(super) const MASS_PARTITION: Scenario = Scenario {
    name: "mass_partition",
    invariant: "services keep their instances when all agents return from a long partition",
    plan: |seed| {
        let cluster = calm_cluster(seed, 110);
        let steps = vec![
            cut_off(&cluster, 0..cluster.agents, 15, 25),
            cut_off(&cluster, 0..1, 50, 50),
            cut_off(&cluster, 1..2, 60, 40),
            cut_off(&cluster, 2..cluster.agents, 70, 30),
            fault(80 * SECOND, Fault::SchedulerFailover { framework: 0 }),
        ];
        plan(cluster, steps)
    },
    check: check_adopted,
};

/// The backup is taken while users are still creating the services.
pub(super) const RESTORED_SERVICES: Scenario = Scenario {
    name: "restored_services",
    invariant: "a restore stops no instance before it is replaced or an operator decides",
    plan: |seed| {
        let duration = SECOND;
        let steps = vec![
            fault(5 * SECOND, Fault::Backup),
            fault(25 * SECOND, Fault::Restore { duration }),
        ];
        plan(calm_cluster(seed, 40), steps)
    },
    check: check_adopted,
};

/// Each agent in turn is cut off past all timeouts, while the others could run a second instance.
pub(super) const SINGLE_INSTANCE: Scenario = Scenario {
    name: "single_instance",
    invariant: "a single-instance app is not replaced while its task may still run",
    plan: |seed| {
        let cluster = ClusterSpec {
            agents: 3,
            ..calm_cluster(seed, 90)
        };
        let turn = |agent: usize| cut_off(&cluster, agent..agent + 1, 12 + 26 * agent as u64, 22);
        let mut steps: Vec<_> = (0..cluster.agents).map(turn).collect();
        steps.push(crash_leader(45 * SECOND, true, SECOND));
        plan(cluster, steps)
    },
    check: |world| {
        let tasks = world.core.checkers.tasks.iter();
        let count = tasks
            .filter(|it| it.plan.id.starts_with(SINGLE_INSTANCE_TASK_PREFIX))
            .count();
        check_at_least(count as u64, 1, "tasks of the single-instance app")
    },
};

fn calm_cluster(seed: u64, seconds: u64) -> ClusterSpec {
    let services = FrameworkSpec {
        is_calm: true,
        ..FrameworkSpec::services(false)
    };
    ClusterSpec {
        duration: seconds * SECOND,
        ..cluster_spec(seed, vec![services])
    }
}

/// Cuts agents off from all masters. The times are in seconds.
fn cut_off(cluster: &ClusterSpec, agents: Range<usize>, at: u64, duration: u64) -> (u64, PlanStep) {
    let partition = Fault::Partition {
        from: agents.map(SimHost::Agent).collect(),
        to: (0..cluster.masters).map(SimHost::Master).collect(),
        symmetric: true,
        duration: duration * SECOND,
    };
    fault(at * SECOND, partition)
}

fn check_adopted(world: &World) -> Result<(), String> {
    let adoptions = world.core.checkers.availability.adoptions;
    check_at_least(adoptions, 1, "serving instances were adopted")
}
