//! Scenarios for task termination: kills, terminal updates and retention of completed tasks.

use super::{Scenario, check_at_least, check_tasks_ran, cluster_spec, crash_leader, fault, plan};
use crate::{
    clock::{MILLI, SECOND},
    network::SimHost,
    plan::{ClusterSpec, Fault, OperatorAction, PlanStep, ShellLimits},
    random::SimRng,
    workload::FrameworkSpec,
    world::World,
};
use tepui_model::wire::TaskState;

pub(super) const LOST_KILL: Scenario = Scenario {
    name: "lost_kill",
    invariant: "an accepted KILL terminates its task despite leader crashes and broken links",
    plan: |seed| {
        let mut random = SimRng::new(seed, "lost kill");
        let shape = cluster_spec(
            seed,
            vec![FrameworkSpec::service(8), FrameworkSpec::service(6)],
        );
        let mut parts = Vec::new();
        let mut at = 4 * SECOND;
        while at < 38 * SECOND {
            parts.push((at, PlanStep::Action(OperatorAction::Kill { framework: 0 })));
            let host = SimHost::Agent(random.index(shape.agents));
            parts.push(fault(
                at + random.below(20 * MILLI),
                Fault::ResetConnections { host },
            ));
            if random.chance(300) {
                let lasts = random.between(SECOND / 2, 2 * SECOND);
                let crash = Fault::CrashMaster {
                    master: 0,
                    target_leader: true,
                    power_loss: random.chance(500),
                    duration: lasts,
                };
                parts.push(fault(at + random.below(20 * MILLI), crash));
            }
            at += random.between(SECOND, 3 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| {
        let killed = world.core.checkers.updates.count(TaskState::TaskKilled);
        check_at_least(killed, 5, "tasks killed")
    },
};

pub(super) const DEAD_TASKS: Scenario = Scenario {
    name: "dead_tasks",
    invariant: "a new leader retains no more terminal tasks than the ring buffers hold",
    plan: |seed| {
        let busy = FrameworkSpec {
            max_tasks: 40,
            ..FrameworkSpec::batch()
        };
        let shape = ClusterSpec {
            duration: 60 * SECOND,
            limits: ShellLimits {
                compaction_records: 100,
                ..ShellLimits::PRODUCTION
            },
            ..cluster_spec(seed, vec![busy])
        };
        let crash = |at| {
            let lasts = SECOND;
            fault(
                at,
                Fault::CrashMaster {
                    master: 0,
                    target_leader: true,
                    power_loss: false,
                    duration: lasts,
                },
            )
        };
        plan(
            shape,
            vec![crash(20 * SECOND), crash(40 * SECOND), crash(58 * SECOND)],
        )
    },
    check: check_no_terminal_tasks,
};

fn check_no_terminal_tasks(world: &World) -> Result<(), String> {
    let leader = world
        .leader()
        .and_then(|it| world.masters[it].process.as_ref());
    let Some(process) = leader else {
        return Err("there is no leader".to_owned());
    };
    let terminal = process
        .committed
        .state
        .tasks()
        .filter(|(_, _, record)| !record.unreachable && tepui_state::is_terminal(record.state))
        .count();
    match terminal {
        0 => check_tasks_ran(world, 0, 200),
        terminal => Err(format!(
            "{terminal} acknowledged terminal tasks are still stored"
        )),
    }
}

pub(super) const LOST_ENDS: Scenario = Scenario {
    name: "lost_ends",
    invariant: "a framework receives a terminal update for every task, even if only a lost agent knew of it",
    plan: |seed| {
        let mut random = SimRng::new(seed, "lost ends");
        let slow = |role: &str, partition_aware| FrameworkSpec {
            role: role.to_owned(),
            max_ack_delay: 6 * SECOND,
            partition_aware,
            ..FrameworkSpec::batch()
        };
        let shape = cluster_spec(seed, vec![slow("a", true), slow("b", false)]);
        let mut parts = Vec::new();
        let mut at = 5 * SECOND;
        while at < 39 * SECOND {
            let agent = random.index(shape.agents);
            let lasts = random.between(SECOND / 10, 2 * SECOND);
            parts.push(fault(
                at,
                Fault::WipeAgent {
                    agent,
                    duration: lasts,
                },
            ));
            if random.chance(300) {
                parts.push(crash_leader(at + random.below(SECOND), false, SECOND));
            }
            at += random.between(SECOND, 4 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 0, 20),
};
