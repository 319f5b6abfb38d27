//! Scenarios with misbehaving and failing frameworks.

use super::{
    Scenario, check_max_terms, check_tasks_ran, check_tasks_ran_since, cluster_spec, crash_leader,
    fault, plan,
};
use crate::{
    clock::SECOND,
    invalid_requests,
    network::SimHost,
    plan::{ClusterSpec, Fault, OperatorAction, PlanStep, ShellLimits},
    random::SimRng,
    workload::{FrameworkSpec, WorkloadKind},
    world::World,
};
use std::collections::BTreeSet;

pub(super) const UNEXPECTED_MESSAGES: Scenario = Scenario {
    name: "unexpected_messages",
    invariant: "no message from an agent or framework can crash the leader",
    plan: |seed| {
        let shape = cluster_spec(
            seed,
            vec![
                FrameworkSpec::with_kind(WorkloadKind::Hostile),
                FrameworkSpec {
                    streams_calls: true,
                    ..FrameworkSpec::with_kind(WorkloadKind::Hostile)
                },
                FrameworkSpec::batch(),
            ],
        );
        let parts = (2..38).map(|second| {
            let agent = second as usize % shape.agents;
            fault(second * SECOND, Fault::InvalidAgentMessage { agent })
        });
        let parts = parts.collect();
        plan(shape, parts)
    },
    check: |world| check_max_terms(world, 1).and(check_tasks_ran(world, 2, 40)),
};

pub(super) const CRASHED_FRAMEWORK: Scenario = Scenario {
    name: "crashed_framework",
    invariant: "a framework crash does not affect other components",
    plan: |seed| {
        let hasty = FrameworkSpec {
            failover_timeout_secs: 0,
            ..FrameworkSpec::service(4)
        };
        let shape = cluster_spec(
            seed,
            vec![FrameworkSpec::batch(), hasty, FrameworkSpec::service(4)],
        );
        let parts = (1..10).map(|it| {
            let framework = 1 + it as usize % 2;
            let lasts = 2 * SECOND;
            fault(
                it * 4 * SECOND,
                Fault::CrashFramework {
                    framework,
                    duration: lasts,
                },
            )
        });
        let parts = parts.collect();
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 0, 60),
};

pub(super) const RESUBSCRIPTIONS: Scenario = Scenario {
    name: "resubscriptions",
    invariant: "a subscription reflects the framework's latest settings, and no earlier call takes \
         effect after it",
    plan: |seed| {
        let mut random = SimRng::new(seed, "resubscriptions");
        let rough = |role: &str, inside| FrameworkSpec {
            streams_calls: inside,
            role: role.to_owned(),
            ..FrameworkSpec::with_kind(WorkloadKind::Rough)
        };
        let shape = cluster_spec(
            seed,
            vec![
                rough("a", false),
                rough("b", false),
                rough("c", true),
                FrameworkSpec::batch(),
            ],
        );
        let mut parts = Vec::new();
        let mut at = 2 * SECOND;
        while at < 38 * SECOND {
            let host = SimHost::Framework(random.index(3));
            let part = if random.chance(500) {
                Fault::ResetConnections { host }
            } else {
                // Delays the framework's calls.
                Fault::Partition {
                    from: BTreeSet::from([host]),
                    to: (0..shape.masters).map(SimHost::Master).collect(),
                    symmetric: false,
                    duration: random.between(SECOND / 2, 8 * SECOND),
                }
            };
            parts.push(fault(at, part));
            at += random.between(SECOND / 4, 2 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 3, 40),
};

pub(super) const SLOW_READER: Scenario = Scenario {
    name: "slow_reader",
    invariant: "a framework that stops reading stalls neither the master nor other frameworks",
    plan: |seed| {
        let shape = ClusterSpec {
            limits: ShellLimits {
                stream_queue: 100,
                ..ShellLimits::PRODUCTION
            },
            ..cluster_spec(seed, vec![FrameworkSpec::batch(), FrameworkSpec::batch()])
        };
        let lasts = 30 * SECOND;
        let slow = Fault::SlowReader {
            framework: 0,
            duration: lasts,
        };
        plan(shape, vec![fault(3 * SECOND, slow)])
    },
    check: |world| check_tasks_ran(world, 1, 60),
};

pub(super) const REFUSED_OFFERS: Scenario = Scenario {
    name: "refused_offers",
    invariant: "declined resources are not offered again before the filter expires",
    plan: |seed| {
        let frameworks = vec![
            FrameworkSpec::batch(),
            FrameworkSpec::with_kind(WorkloadKind::Picky),
        ];
        plan(cluster_spec(seed, frameworks), Vec::new())
    },
    check: |world| check_tasks_ran(world, 0, 40),
};

pub(super) const NEVER_DECLINES: Scenario = Scenario {
    name: "never_declines",
    invariant: "a framework that never declines does not starve the others",
    plan: |seed| {
        let mut shape = cluster_spec(
            seed,
            vec![
                FrameworkSpec::with_kind(WorkloadKind::Silent),
                FrameworkSpec::batch(),
            ],
        );
        shape.timing.offer_timeout = Some(4 * SECOND);
        plan(shape, Vec::new())
    },
    check: |world| check_tasks_ran(world, 1, 20),
};

/// A framework that never responds to offers holds all resources long enough to count as idle
/// before another framework returns.
pub(super) const HOARDERS: Scenario = Scenario {
    name: "hoarders",
    invariant: "idle offers are rescinded when another framework is waiting, even without an offer timeout",
    plan: |seed| {
        let mut shape = cluster_spec(
            seed,
            vec![
                FrameworkSpec::with_kind(WorkloadKind::Silent),
                FrameworkSpec::batch(),
            ],
        );
        shape.timing.offer_timeout = None;
        let away = Fault::CrashFramework {
            framework: 1,
            duration: 15 * SECOND,
        };
        plan(shape, vec![fault(2 * SECOND, away)])
    },
    check: |world| check_tasks_ran_since(world, 1, 20 * SECOND, 20),
};

pub(super) const UNRULY_FRAMEWORKS: Scenario = Scenario {
    name: "unruly_frameworks",
    invariant: "only offered resources are used for launches, and a framework that revives receives offers",
    plan: |seed| {
        let mut random = SimRng::new(seed, "rough manners");
        let rough = |role: &str| FrameworkSpec {
            role: role.to_owned(),
            ..FrameworkSpec::with_kind(WorkloadKind::Rough)
        };
        let shape = cluster_spec(seed, vec![rough("a"), rough("b"), FrameworkSpec::batch()]);
        let mut parts = Vec::new();
        let mut at = 4 * SECOND;
        while at < 38 * SECOND {
            // Only framework 0 fails over; framework 1 keeps its subscription and the settings sent
            // on it.
            let framework = 0;
            parts.push(fault(at, Fault::SchedulerFailover { framework }));
            at += random.between(4 * SECOND, 8 * SECOND);
        }
        plan(shape, parts)
    },
    check: |world| {
        let undisturbed = check_tasks_ran_since(world, 1, 25 * SECOND, 5);
        check_tasks_ran(world, 0, 15)
            .and(undisturbed)
            .and(check_tasks_ran(world, 2, 15))
    },
};

/// Offer constraints on racks, while the operator keeps requesting allocation explanations.
pub(super) const RACKS: Scenario = Scenario {
    name: "racks",
    invariant: "a framework is offered the agents that match its constraints and runs its tasks there",
    plan: |seed| {
        let in_rack = |rack| FrameworkSpec {
            rack: Some(rack),
            ..FrameworkSpec::batch()
        };
        let frameworks = vec![in_rack(0), in_rack(1), FrameworkSpec::batch()];
        let shape = cluster_spec(seed, frameworks);
        let explain = |second: usize| {
            let framework = (second % 4 < 3).then_some(second % 4);
            let role = second.is_multiple_of(2).then(|| "batch".to_owned());
            let act = OperatorAction::Explain { framework, role };
            (second as u64 * SECOND, PlanStep::Action(act))
        };
        let mut parts: Vec<_> = (3..38).map(explain).collect();
        parts.push(crash_leader(15 * SECOND, false, SECOND));
        plan(shape, parts)
    },
    check: |world| {
        check_tasks_ran(world, 0, 20)
            .and(check_tasks_ran(world, 1, 20))
            .and(check_tasks_ran(world, 2, 20))
    },
};

/// Frameworks and the operator send every invalid request, and valid work still proceeds.
pub(super) const MISTAKES: Scenario = Scenario {
    name: "mistakes",
    invariant: "invalid requests are rejected and do not affect other clients",
    plan: |seed| {
        let careless = |inside| FrameworkSpec {
            streams_calls: inside,
            ..FrameworkSpec::with_kind(WorkloadKind::Careless)
        };
        let shape = cluster_spec(
            seed,
            vec![careless(false), careless(true), FrameworkSpec::batch()],
        );
        let orders = 1..=invalid_requests::INVALID_OPERATOR_REQUESTS.len();
        let orders = orders.map(|it| {
            (
                it as u64 * SECOND,
                PlanStep::Action(OperatorAction::InvalidRequest(it)),
            )
        });
        plan(shape, orders.collect())
    },
    check: |world| {
        let all = check_tasks_ran(world, 0, 20).and(check_tasks_ran(world, 1, 20));
        check_max_terms(world, 1)
            .and(all)
            .and(check_tasks_ran(world, 2, 40))
    },
};

pub(super) const FAILOVER_TIMEOUT: Scenario = Scenario {
    name: "failover_timeout",
    invariant: "a framework is removed after its failover_timeout and not before, across leader changes",
    plan: |seed| {
        let patient = |failover| FrameworkSpec {
            failover_timeout_secs: failover,
            ..FrameworkSpec::service(4)
        };
        let shape = ClusterSpec {
            duration: 60 * SECOND,
            ..cluster_spec(seed, vec![patient(25), patient(25), FrameworkSpec::batch()])
        };
        let away = |framework, lasts| Fault::CrashFramework {
            framework,
            duration: lasts,
        };
        let crash = |at| crash_leader(at, false, SECOND);
        let parts = vec![
            fault(5 * SECOND, away(0, 18 * SECOND)),
            fault(5 * SECOND, away(1, 45 * SECOND)),
            crash(10 * SECOND),
            crash(16 * SECOND),
        ];
        plan(shape, parts)
    },
    check: check_failover_timeouts,
};

fn check_failover_timeouts(world: &World) -> Result<(), String> {
    let removed = |number: usize| {
        let launched = world.core.checkers.tasks.iter();
        launched.filter(|it| it.plan.framework == number).any(|it| {
            world
                .core
                .checkers
                .tasks
                .is_framework_removed(&it.framework_id)
        })
    };
    match (removed(0), removed(1)) {
        (false, true) => Ok(()),
        (true, _) => Err("framework 0 resubscribed in time but was removed".to_owned()),
        (_, false) => {
            Err("framework 1 exceeded its failover timeout but was not removed".to_owned())
        }
    }
}
