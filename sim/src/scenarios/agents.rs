//! Scenarios with agents that crash, stall, are partitioned and reconnect.

use super::{
    Scenario, check_at_least, check_tasks_ran, check_tasks_ran_since, cluster_spec, crash_leader,
    fault, greedy, plan,
};
use crate::{
    clock::{MILLI, SECOND},
    network::SimHost,
    plan::{ClusterSpec, Fault, ShellLimits},
    random::SimRng,
    workload::{FrameworkSpec, WorkloadKind},
};
use std::collections::BTreeSet;
use tepui_model::wire::TaskState;

pub(super) const AGENT_CRASHES: Scenario = Scenario {
    name: "agent_crashes",
    invariant: "agent crashes neither leak nor duplicate containers",
    plan: |seed| {
        let mut random = SimRng::new(seed, "agent crashes");
        let shape = ClusterSpec {
            limits: ShellLimits::TIGHT,
            ..cluster_spec(
                seed,
                vec![FrameworkSpec::batch(), FrameworkSpec::service(6)],
            )
        };
        let mut parts = Vec::new();
        let mut at = 2 * SECOND;
        while at < 39 * SECOND {
            let agent = random.index(shape.agents);
            let lasts = random.between(10 * MILLI, 2 * SECOND);
            parts.push(fault(
                at,
                Fault::CrashAgent {
                    agent,
                    duration: lasts,
                },
            ));
            at += random.between(50 * MILLI, SECOND);
        }
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 0, 40),
};

pub(super) const SLOW_AGENT: Scenario = Scenario {
    name: "slow_agent",
    invariant: "tasks are not reported lost while their agent is only slow",
    plan: |seed| {
        let mut random = SimRng::new(seed, "slow agent");
        let shape = cluster_spec(
            seed,
            vec![FrameworkSpec::batch(), FrameworkSpec::service(6)],
        );
        let mut parts = Vec::new();
        let mut at = 3 * SECOND;
        while at < 38 * SECOND {
            // Well below the ping timeout of ten seconds.
            let lasts = random.between(SECOND, 6 * SECOND);
            let host = SimHost::Agent(random.index(shape.agents));
            parts.push(fault(
                at,
                Fault::Pause {
                    host,
                    target_leader: false,
                    duration: lasts,
                },
            ));
            at += 7 * SECOND;
        }
        plan(shape, parts)
    },
    check: |world| {
        let updates = &world.core.checkers.updates;
        let lost = [
            TaskState::TaskLost,
            TaskState::TaskUnreachable,
            TaskState::TaskGone,
        ];
        let lost: u64 = lost.into_iter().map(|it| updates.count(it)).sum();
        match lost {
            0 => check_tasks_ran(world, 0, 40),
            lost => Err(format!("{lost} tasks were reported lost")),
        }
    },
};

/// Fully loaded agents are partitioned for longer than five pings.
pub(super) const RETURNING_AGENTS: Scenario = Scenario {
    name: "returning_agents",
    invariant: "an unreachable agent returns with all its tasks and executors",
    plan: |seed| {
        let mut random = SimRng::new(seed, "returning agents");
        let shape = ClusterSpec {
            agents: 3,
            duration: 60 * SECOND,
            ..cluster_spec(
                seed,
                vec![
                    greedy("a"),
                    FrameworkSpec::with_kind(WorkloadKind::Executors),
                    FrameworkSpec::with_kind(WorkloadKind::Executors),
                ],
            )
        };
        let masters: BTreeSet<SimHost> = (0..shape.masters).map(SimHost::Master).collect();
        let mut parts = Vec::new();
        for agent in 0..shape.agents {
            let mut at = random.between(4 * SECOND, 8 * SECOND);
            while at < 55 * SECOND {
                let lasts = random.between(11 * SECOND, 15 * SECOND);
                let cut = Fault::Partition {
                    from: masters.clone(),
                    to: [SimHost::Agent(agent)].into(),
                    symmetric: random.chance(700),
                    duration: lasts,
                };
                parts.push(fault(at, cut));
                at += lasts + random.between(2 * SECOND, 6 * SECOND);
            }
        }
        plan(shape, parts)
    },
    check: |world| {
        let lived = |id: &str| world.core.checkers.launches.get(id).is_some();
        let tasks = world.core.checkers.tasks.iter().map(|it| &it.plan);
        let executors = tasks.filter(|it| it.executor.is_some() && lived(&it.id));
        let executors = executors.count() as u64;
        check_tasks_ran(world, 0, 20).and(check_at_least(
            executors,
            10,
            "tasks under executors ran",
        ))
    },
};

/// Agents connect to followers but never receive the leader announcement, so they register on those
/// links. One of these followers later becomes the leader.
pub(super) const OLD_REGISTRATIONS: Scenario = Scenario {
    name: "old_registrations",
    invariant: "a stale registration buffered on a link is not treated as current",
    plan: |seed| {
        let mut random = SimRng::new(seed, "old registrations");
        let mut shape = cluster_spec(
            seed,
            vec![FrameworkSpec::batch(), FrameworkSpec::service(6)],
        );
        shape.duration = 60 * SECOND;
        shape.network.delay_min = 10 * MILLI;
        shape.network.delay_max = 200 * MILLI;
        let agents: BTreeSet<SimHost> = (0..shape.agents).map(SimHost::Agent).collect();
        let mut parts = Vec::new();
        for round in 0..14 {
            let at = (4 + 4 * round) * SECOND;
            for master in 0..shape.masters {
                let host = SimHost::Master(master);
                parts.push(fault(at, Fault::ResetConnections { host }));
                let cut = Fault::Partition {
                    from: [host].into(),
                    to: agents.clone(),
                    symmetric: false,
                    duration: random.between(1500 * MILLI, 3 * SECOND),
                };
                // Approximately when the agents have reconnected.
                let back = random.between(250 * MILLI, 600 * MILLI);
                parts.push(fault(at + back, cut));
            }
            parts.push(crash_leader(at + 3200 * MILLI, false, SECOND / 4));
        }
        plan(shape, parts)
    },
    check: |world| check_tasks_ran(world, 0, 10),
};

pub(super) const FORGOTTEN_AGENTS: Scenario = Scenario {
    name: "forgotten_agents",
    invariant: "connected agents are never garbage collected, however long the cluster runs",
    plan: |seed| {
        let mut shape = cluster_spec(seed, vec![FrameworkSpec::service(1)]);
        shape.agents = 2;
        // Agents are garbage collected every 15 minutes.
        shape.duration = 920 * SECOND;
        plan(shape, Vec::new())
    },
    check: |world| check_tasks_ran_since(world, 0, 0, 20),
};
