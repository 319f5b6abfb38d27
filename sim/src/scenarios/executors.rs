//! Scenarios for custom executors and for task groups on the default executor.

use super::{Scenario, check_at_least, cluster_spec, fault, plan};
use crate::{
    clock::{MILLI, SECOND},
    generate::PlanProfile,
    plan::{ClusterSpec, Fault, ShellLimits, SimPlan},
    random::SimRng,
    workload::{FrameworkSpec, WorkloadKind},
    world::World,
};

/// Random faults of every kind for this seed.
pub(super) const EXECUTORS: Scenario = Scenario {
    name: "executors",
    invariant: "executors and task groups neither leak nor run a task twice, under any fault",
    plan: |seed| SimPlan::draw(seed, PlanProfile::Executors),
    check: |_| Ok(()),
};

/// Agents crash often and on slow disks, so that crashes fall between a checkpoint and its effects.
/// They return before an executor's time to resubscribe is over.
pub(super) const AGENTS_OF_EXECUTORS: Scenario = Scenario {
    name: "agents_of_executors",
    invariant: "executors and task groups survive agent restarts",
    plan: |seed| {
        let mut random = SimRng::new(seed, "agents of executors");
        let framework = FrameworkSpec {
            max_tasks: 24,
            ..FrameworkSpec::with_kind(WorkloadKind::Executors)
        };
        let shape = ClusterSpec {
            agents: 2,
            limits: ShellLimits::TIGHT,
            sync_latency: (10 * MILLI, 80 * MILLI),
            ..cluster_spec(seed, vec![framework])
        };
        let mut steps = Vec::new();
        let mut at = 3 * SECOND;
        while at < 39 * SECOND {
            let agent = random.index(shape.agents);
            let duration = random.between(10 * MILLI, SECOND / 2);
            steps.push(fault(at, Fault::CrashAgent { agent, duration }));
            at += random.between(SECOND / 4, 2 * SECOND);
        }
        plan(shape, steps)
    },
    check: |world| {
        let (custom, default) = (count_ran(world, false), count_ran(world, true));
        check_at_least(custom, 10, "tasks ran on custom executors")?;
        check_at_least(default, 10, "tasks ran on the default executor")
    },
};

/// Counts the tasks that ran on the default executor, or on custom ones.
pub(super) fn count_ran(world: &World, is_default: bool) -> u64 {
    let checkers = &world.core.checkers;
    let plans = checkers.tasks.iter().map(|it| &it.plan);
    let plans = plans.filter(|it| {
        it.executor
            .as_ref()
            .is_some_and(|it| it.is_default == is_default)
    });
    plans
        .filter(|it| checkers.launches.get(&it.id).is_some())
        .count() as u64
}
