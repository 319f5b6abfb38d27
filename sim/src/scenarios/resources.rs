//! Scenarios for resource accounting: reservations, volumes, quotas and weights.

use super::{
    Scenario, check_at_least, check_tasks_ran, check_tasks_ran_since, cluster_spec,
    count_tasks_ran_since, crash_leader, fault, greedy, plan,
};
use crate::{
    clock::SECOND,
    network::SimHost,
    plan::{ClusterSpec, Fault, OperatorAction, PlanStep, ShellLimits},
    random::SimRng,
    workload::{FrameworkSpec, WorkloadKind},
};

pub(super) const PERSISTENT_DATA: Scenario = Scenario {
    name: "persistent_data",
    invariant: "persistent data is destroyed only by DESTROY",
    plan: |seed| {
        let mut random = SimRng::new(seed, "persistent data");
        let shape = cluster_spec(
            seed,
            vec![
                greedy("other"),
                FrameworkSpec::with_kind(WorkloadKind::Reserver),
                // Its reservations must not be offered to the parent role.
                FrameworkSpec {
                    role: "other/x".to_owned(),
                    ..FrameworkSpec::with_kind(WorkloadKind::Reserver)
                },
            ],
        );
        let mut parts = Vec::new();
        let mut at = 3 * SECOND;
        while at < 39 * SECOND {
            let agent = random.index(shape.agents);
            let lasts = random.between(SECOND / 10, 3 * SECOND);
            parts.push(fault(
                at,
                match random.below(4) {
                    0 => Fault::CrashAgent {
                        agent,
                        duration: lasts,
                    },
                    1 => Fault::RebootAgent {
                        agent,
                        duration: lasts,
                    },
                    2 => Fault::CrashFramework {
                        framework: 1,
                        duration: lasts,
                    },
                    _ => Fault::CrashMaster {
                        master: 0,
                        target_leader: true,
                        power_loss: true,
                        duration: lasts,
                    },
                },
            ));
            at += random.between(SECOND, 3 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 1, 5),
};

/// Agents crash while terminal operation updates are unacknowledged, and their checkpoint logs are
/// compacted constantly.
pub(super) const SLOW_OPERATIONS: Scenario = Scenario {
    name: "slow_operations",
    invariant: "an agent resends a terminal operation update until the framework acknowledges it",
    plan: |seed| {
        let mut random = SimRng::new(seed, "slow operations");
        let reserver = |role: &str| FrameworkSpec {
            role: role.to_owned(),
            max_ack_delay: 6 * SECOND,
            ..FrameworkSpec::with_kind(WorkloadKind::Reserver)
        };
        let shape = ClusterSpec {
            limits: ShellLimits {
                compaction_records: 2,
                ..ShellLimits::PRODUCTION
            },
            ..cluster_spec(
                seed,
                vec![
                    FrameworkSpec::batch(),
                    reserver("a"),
                    reserver("b"),
                    reserver("c"),
                    reserver("d"),
                ],
            )
        };
        let mut parts = Vec::new();
        let mut at = 2 * SECOND;
        while at < 39 * SECOND {
            let agent = random.index(shape.agents);
            let host = SimHost::Agent(agent);
            let lasts = random.between(SECOND / 10, SECOND);
            parts.push(match random.below(3) {
                0 => fault(at, Fault::ResetConnections { host }),
                1 => crash_leader(at, false, lasts),
                _ => fault(
                    at,
                    Fault::CrashAgent {
                        agent,
                        duration: lasts,
                    },
                ),
            });
            at += random.between(SECOND / 2, 2 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 0, 20),
};

pub(super) const OVERCOMMIT: Scenario = Scenario {
    name: "overcommit",
    invariant: "failovers, executors and shared volumes never cause resources to be allocated twice",
    plan: |seed| {
        let mut random = SimRng::new(seed, "overcommit");
        let shape = ClusterSpec {
            agents: 2,
            ..cluster_spec(
                seed,
                vec![
                    greedy("a"),
                    greedy("b"),
                    FrameworkSpec::with_kind(WorkloadKind::Reserver),
                    FrameworkSpec::with_kind(WorkloadKind::Executors),
                ],
            )
        };
        let mut parts = Vec::new();
        let mut at = 3 * SECOND;
        while at < 39 * SECOND {
            let lasts = random.between(SECOND / 10, 2 * SECOND);
            parts.push(fault(
                at,
                match random.below(3) {
                    0 => Fault::CrashMaster {
                        master: 0,
                        target_leader: true,
                        power_loss: random.chance(500),
                        duration: lasts,
                    },
                    1 => Fault::PartitionLeader {
                        clients: false,
                        one_way: random.chance(300),
                        duration: lasts,
                    },
                    _ => Fault::ResetConnections {
                        host: SimHost::Agent(random.index(2)),
                    },
                },
            ));
            at += random.between(SECOND, 4 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| {
        let plans = || world.core.checkers.tasks.iter().map(|it| &it.plan);
        let lived = |id: &str| world.core.checkers.launches.get(id).is_some();
        let of = |id: &str| {
            plans()
                .filter(|it| it.volume.as_deref() == Some(id))
                .count()
        };
        let executors = plans().filter(|it| it.executor.is_some() && lived(&it.id));
        let shared = plans().filter_map(|it| it.volume.as_deref());
        check_tasks_ran(world, 0, 20)
            .and(check_at_least(
                executors.count() as u64,
                10,
                "tasks under executors ran",
            ))
            .and(check_at_least(
                shared.map(of).max().unwrap_or(0) as u64,
                2,
                "tasks on a volume",
            ))
    },
};

pub(super) const QUOTA: Scenario = Scenario {
    name: "quota",
    invariant: "no role exceeds its quota, and none starves below it",
    plan: |seed| {
        let shape = cluster_spec(seed, vec![greedy("a"), greedy("b")]);
        let act = |at: u64, limit| {
            let quota = OperatorAction::Quota {
                role: "a".to_owned(),
                limit,
                guarantee: None,
                force: true,
            };
            (at * SECOND, PlanStep::Action(quota))
        };
        let parts = vec![
            act(2, Some(4)),
            act(12, Some(12)),
            act(20, Some(2)),
            act(34, None),
            crash_leader(25 * SECOND, false, SECOND),
        ];
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 0, 10).and(check_tasks_ran(world, 1, 10)),
};

/// One role takes all the resources that it can and keeps them, before a role with a guarantee
/// arrives.
pub(super) const GUARANTEES: Scenario = Scenario {
    name: "guarantees",
    invariant: "a role's guaranteed resources are available when it needs them",
    plan: |seed| {
        let endless = FrameworkSpec {
            role: "b".to_owned(),
            ..FrameworkSpec::service(200)
        };
        let late = FrameworkSpec {
            role: "a/x".to_owned(),
            ..FrameworkSpec::batch()
        };
        // The run ends before many of the first role's tasks finish on their own.
        let shape = ClusterSpec {
            duration: 21 * SECOND,
            ..cluster_spec(seed, vec![endless, late])
        };
        let quota = |role: &str, guarantee| OperatorAction::Quota {
            role: role.to_owned(),
            limit: None,
            guarantee: Some(guarantee),
            force: true,
        };
        let away = |framework, lasts| Fault::CrashFramework {
            framework,
            duration: lasts,
        };
        let parts = vec![
            (SECOND / 2, PlanStep::Action(quota("a", 16))),
            (SECOND / 2, PlanStep::Action(quota("a/x", 8))),
            fault(SECOND / 2, away(0, 4 * SECOND)),
            fault(2 * SECOND, away(1, 18 * SECOND)),
            crash_leader(12 * SECOND, false, SECOND),
        ];
        plan(shape, parts)
    },
    // Over 50 seeds, seed 1 runs the fewest tasks (5) and the others run 8 to 22. Without the
    // guarantee, half run 3 or fewer.
    check: |world| check_tasks_ran_since(world, 1, 20 * SECOND, 5),
};

/// Two roles demand more than the cluster has, and the leader that received their weights crashes.
pub(super) const WEIGHTS: Scenario = Scenario {
    name: "weights",
    invariant: "roles are allocated resources according to their weights, across leader changes",
    plan: |seed| {
        let insatiable = |role| FrameworkSpec {
            max_tasks: 200,
            ..greedy(role)
        };
        let shape = ClusterSpec {
            agents: 2,
            duration: 90 * SECOND,
            ..cluster_spec(seed, vec![insatiable("a"), insatiable("b")])
        };
        let role = "b".to_owned();
        let micro = 3_000_000;
        let weight = (
            3 * SECOND,
            PlanStep::Action(OperatorAction::Weight {
                role,
                millionths: micro,
            }),
        );
        let crash = crash_leader(15 * SECOND, false, SECOND);
        plan(shape, vec![weight, crash])
    },
    check: |world| {
        let late = |framework| count_tasks_ran_since(world, framework, 30 * SECOND);
        let (light, heavy) = (late(0), late(1));
        if light > 10 && heavy * 10 >= light * 15 {
            Ok(())
        } else {
            Err(format!(
                "the role with weight 3 ran {heavy} tasks, and the role with weight 1 ran {light}"
            ))
        }
    },
};
