//! Scenarios for stateful services, `preDeploy`, canaries and resized volumes.

use super::{
    Scenario, check_at_least, cluster_spec, crash_leader, fault, plan,
    services::scheduler_failovers,
};
use crate::{
    checkers::releases::ReleaseCounts,
    clock::SECOND,
    network::SimHost,
    plan::{ClusterSpec, Fault, SimPlan},
    random::SimRng,
    workload::{FrameworkSpec, ReleasedService, WorkloadKind},
    world::World,
};

pub(super) const STATEFUL_SERVICES: Scenario = Scenario {
    name: "stateful_services",
    invariant: "an index never runs twice, and the scheduler takes one member down at a time",
    plan: |seed| failovers(seed, app_or_pod(seed), &[ReleasedService::Members]),
    check: |world| check_at_least(counts(world).stopped_members, 2, "members were stopped"),
};

pub(super) const RESIZED_VOLUMES: Scenario = Scenario {
    name: "resized_volumes",
    invariant: "a resized instance keeps its volume",
    plan: |seed| {
        let services = &[ReleasedService::Database, ReleasedService::Cache];
        failovers(seed, FrameworkSpec::services(true), services)
    },
    check: |world| check_at_least(counts(world).resizes, 1, "volumes grew"),
};

pub(super) const MOVED_VOLUMES: Scenario = Scenario {
    name: "moved_volumes",
    invariant: "a moved instance starts on a copy with every write, or else stays on its volume",
    plan: |seed| {
        let scheduler = FrameworkSpec {
            moves_instances: true,
            ..FrameworkSpec::services(true)
        };
        failovers(
            seed,
            scheduler,
            &[ReleasedService::Database, ReleasedService::Cache],
        )
    },
    check: |world| {
        let moves = &world.core.checkers.releases.moves;
        check_at_least(moves.started_on_copies, 1, "tasks started on a copy")
    },
};

pub(super) const PRE_DEPLOYS: Scenario = Scenario {
    name: "pre_deploys",
    invariant: "a version's preDeploy runs once, and succeeds before any instance of it starts",
    plan: |seed| failovers(seed, app_or_pod(seed), &[ReleasedService::Migrating]),
    check: |world| check_at_least(counts(world).migrations, 2, "preDeploy commands ran"),
};

pub(super) const CANARIES: Scenario = Scenario {
    name: "canaries",
    invariant: "a version stays within its canaries until a user or a good record promotes it",
    plan: |seed| failovers(seed, app_or_pod(seed), &[ReleasedService::Canaried]),
    check: |world| check_at_least(counts(world).canaries, 1, "canaries ran"),
};

fn counts(world: &World) -> &ReleaseCounts {
    &world.core.checkers.releases.counts
}

fn app_or_pod(seed: u64) -> FrameworkSpec {
    match seed % 2 {
        0 => FrameworkSpec::with_kind(WorkloadKind::Pods),
        _ => FrameworkSpec::services(false),
    }
}

/// First the scheduler fails over again and again. Then an agent is cut off past the ping timeout,
/// and the leading master crashes.
fn failovers(seed: u64, scheduler: FrameworkSpec, released: &'static [ReleasedService]) -> SimPlan {
    let scheduler = FrameworkSpec {
        released,
        ..scheduler
    };
    let cluster = ClusterSpec {
        duration: 120 * SECOND,
        ..cluster_spec(seed, vec![scheduler])
    };
    let mut random = SimRng::new(seed, "releases");
    let cut = Fault::Partition {
        from: [SimHost::Agent(random.index(cluster.agents))].into(),
        to: (0..cluster.masters).map(SimHost::Master).collect(),
        symmetric: true,
        duration: 22 * SECOND,
    };
    let mut steps = scheduler_failovers(&mut random);
    steps.push(fault(80 * SECOND, cut));
    steps.push(crash_leader(110 * SECOND, true, SECOND));
    plan(cluster, steps)
}
