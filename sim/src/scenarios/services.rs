//! Scenarios for the Marathon scheduler under cluster faults.

use super::{Scenario, check_at_least, cluster_spec, executors::count_ran, fault, plan};
use crate::{
    clock::SECOND,
    generate::PlanProfile,
    network::SimHost,
    plan::{Fault, PlanStep, SimPlan},
    random::SimRng,
    workload::{FrameworkSpec, WorkloadKind},
    world::World,
};
use std::collections::BTreeSet;

/// Random faults of every kind for this seed.
pub(super) const SERVICES: Scenario = Scenario {
    name: "services",
    invariant: "services converge to their target state under any fault",
    plan: |seed| SimPlan::draw_without_releases(seed, PlanProfile::Services),
    check: |_| Ok(()),
};

/// Only the scheduler's leader fails, so no other fault can explain a violation.
pub(super) const LEADERS_OF_SERVICES: Scenario = Scenario {
    name: "leaders_of_services",
    invariant: "a service scheduler failover only causes delay",
    plan: |seed| {
        let parts = scheduler_failovers(&mut SimRng::new(seed, "leaders of services"));
        plan(
            cluster_spec(
                seed,
                vec![FrameworkSpec::services(true), FrameworkSpec::batch()],
            ),
            parts,
        )
    },
    check: check_services_launched,
};

/// Random faults of every kind for this seed.
pub(super) const PODS: Scenario = Scenario {
    name: "pods",
    invariant: "pods converge to their target state under any fault",
    plan: |seed| SimPlan::draw_without_releases(seed, PlanProfile::Pods),
    check: |_| Ok(()),
};

/// A new leader must continue from whichever of an instance's status updates were stored.
pub(super) const LEADERS_OF_PODS: Scenario = Scenario {
    name: "leaders_of_pods",
    invariant: "a service scheduler failover loses no container of a pod",
    plan: |seed| {
        let steps = scheduler_failovers(&mut SimRng::new(seed, "leaders of pods"));
        let frameworks = vec![FrameworkSpec::with_kind(WorkloadKind::Pods)];
        plan(cluster_spec(seed, frameworks), steps)
    },
    check: |world| check_at_least(count_ran(world, true), 10, "containers of pods ran"),
};

/// Returns steps that repeatedly crash or depose the leader of framework 0.
pub(super) fn scheduler_failovers(random: &mut SimRng) -> Vec<(u64, PlanStep)> {
    let mut steps = Vec::new();
    let mut at = 4 * SECOND;
    while at < 38 * SECOND {
        let step = if random.chance(500) {
            Fault::SchedulerFailover { framework: 0 }
        } else {
            Fault::CrashFramework {
                framework: 0,
                duration: random.below(SECOND),
            }
        };
        steps.push(fault(at, step));
        at += random.between(SECOND / 20, 4 * SECOND);
    }
    steps
}

/// Agents are partitioned in turn for long enough that their instances are replaced, then return
/// with their tasks; the last agent is wiped instead. The masters' clocks are days ahead.
pub(super) const AGENTS_OF_SERVICES: Scenario = Scenario {
    name: "agents_of_services",
    invariant: "tasks on returning agents are adopted or replaced",
    plan: |seed| {
        let shape = cluster_spec(
            seed,
            vec![FrameworkSpec::services(false), FrameworkSpec::batch()],
        );
        let masters: BTreeSet<SimHost> = (0..shape.masters).map(SimHost::Master).collect();
        let away = |number: usize| {
            let cut = Fault::Partition {
                from: BTreeSet::from([SimHost::Agent(number)]),
                to: masters.clone(),
                symmetric: true,
                duration: 22 * SECOND,
            };
            fault((6 + 5 * number as u64) * SECOND, cut)
        };
        let ahead = |number| Fault::SetWallClock {
            host: SimHost::Master(number),
            error: 1_000_000,
        };
        let last = shape.agents - 1;
        let wiped = Fault::WipeAgent {
            agent: last,
            duration: SECOND,
        };
        let clocks = (0..shape.masters).map(|it| fault(SECOND, ahead(it)));
        let parts = (0..last).map(away).chain(clocks);
        let parts = parts.chain([fault(25 * SECOND, wiped)]).collect();
        plan(shape, parts)
    },
    check: check_services_launched,
};

fn check_services_launched(world: &World) -> Result<(), String> {
    let launched = world.core.checkers.tasks.iter();
    let tasks = launched.filter(|it| it.plan.framework == 0).count();
    check_at_least(tasks as u64, 20, "service tasks were launched")
}
