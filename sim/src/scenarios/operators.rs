//! Scenarios with operator actions on agents and hosts.

use super::{
    Scenario, check_at_least, check_tasks_ran, check_tasks_ran_since, cluster_spec, crash_leader,
    fault, greedy, pause, plan,
};
use crate::{
    clock::SECOND,
    network::SimHost,
    plan::{ClusterSpec, Fault, OperatorAction, PlanStep},
    random::SimRng,
    workload::{FrameworkSpec, WorkloadKind},
};

pub(super) const MAINTENANCE: Scenario = Scenario {
    name: "maintenance",
    invariant: "hosts in maintenance run no tasks and are not offered, and return afterward",
    plan: |seed| {
        let shape = cluster_spec(
            seed,
            vec![FrameworkSpec::batch(), FrameworkSpec::service(8)],
        );
        let act = |at: u64, act| (at * SECOND, PlanStep::Action(act));
        let schedule = |agents: &[usize]| OperatorAction::Schedule {
            agents: agents.iter().copied().collect(),
        };
        let parts = vec![
            act(4, schedule(&[0, 1])),
            act(9, OperatorAction::MachineDown { agent: 0 }),
            crash_leader(12 * SECOND, true, SECOND),
            act(16, schedule(&[0, 2])),
            act(19, OperatorAction::MachineUp { agent: 0 }),
            act(22, OperatorAction::MachineDown { agent: 2 }),
            fault(24 * SECOND, Fault::StepDown),
            fault(
                25 * SECOND,
                Fault::CrashAgent {
                    agent: 2,
                    duration: 2 * SECOND,
                },
            ),
            act(30, schedule(&[1, 3])),
            act(33, OperatorAction::MachineUp { agent: 2 }),
        ];
        plan(shape, parts)
    },
    check: |world| {
        let inverse = world.core.checkers.offers.inverse_offer_count;
        check_at_least(inverse, 5, "inverse offers").and(check_tasks_ran(world, 0, 20))
    },
};

/// Each agent is drained in turn and then reactivated.
pub(super) const DRAINS: Scenario = Scenario {
    name: "drains",
    invariant: "a drained agent becomes empty, and a reactivated agent runs tasks again",
    plan: |seed| {
        let shape = ClusterSpec {
            duration: 60 * SECOND,
            ..cluster_spec(
                seed,
                vec![
                    greedy("a"),
                    FrameworkSpec::service(8),
                    FrameworkSpec::with_kind(WorkloadKind::Rough),
                ],
            )
        };
        let mut parts = Vec::new();
        for agent in 0..shape.agents {
            let at = (4 + 9 * agent as u64) * SECOND;
            let mark_gone = false;
            parts.push((
                at,
                PlanStep::Action(OperatorAction::Drain { agent, mark_gone }),
            ));
            parts.push((
                at + 8 * SECOND,
                PlanStep::Action(OperatorAction::Reactivate { agent }),
            ));
        }
        // The leader crashes during the first drain.
        parts.push(crash_leader(8 * SECOND, false, SECOND));
        plan(shape, parts)
    },
    check: |world| {
        check_tasks_ran(world, 0, 40).and(check_tasks_ran_since(world, 0, 45 * SECOND, 20))
    },
};

pub(super) const WITHDRAWN_AGENTS: Scenario = Scenario {
    name: "withdrawn_agents",
    invariant: "a deactivated agent stays deactivated until it is reactivated, under any fault",
    plan: |seed| {
        let mut random = SimRng::new(seed, "withdrawn agents");
        let shape = cluster_spec(
            seed,
            vec![
                FrameworkSpec::batch(),
                FrameworkSpec::with_kind(WorkloadKind::Rough),
            ],
        );
        let mut parts = Vec::new();
        for agent in 0..2 {
            let deactivate = OperatorAction::Deactivate { agent };
            parts.push(((3 + agent as u64) * SECOND, PlanStep::Action(deactivate)));
        }
        let mut at = 6 * SECOND;
        while at < 39 * SECOND {
            let agent = random.index(shape.agents);
            let lasts = random.between(SECOND / 10, SECOND);
            parts.push(match random.below(5) {
                0 => fault(
                    at,
                    Fault::RebootAgent {
                        agent,
                        duration: lasts,
                    },
                ),
                1 => fault(
                    at,
                    Fault::CrashAgent {
                        agent,
                        duration: lasts,
                    },
                ),
                // Longer than five pings, so the agent becomes unreachable.
                2 => pause(at, SimHost::Agent(agent), 13 * SECOND),
                3 => fault(at, Fault::Panic),
                _ => crash_leader(at, random.chance(500), lasts),
            });
            at += random.between(SECOND, 4 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 0, 20),
};
