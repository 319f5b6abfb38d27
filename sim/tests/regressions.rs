//! Plans that reproduce failures that random seeds found. They are written out, because the plan of
//! a seed changes with the generator. A mutation in `sim/mutations` reintroduces each failure.

use tepui_sim::{
    clock::{MILLI, SECOND},
    network::SimHost,
    plan::{ClusterSpec, Fault, OperatorAction, PlanStep, SimPlan},
    workload::{FrameworkSpec, WorkloadKind},
    world::{RunOptions, run},
};

fn assert_no_violation(cluster: ClusterSpec, mut faults: Vec<(u64, Fault)>) {
    faults.sort_by_key(|(at, _)| *at);
    let steps = faults
        .into_iter()
        .map(|(at, fault)| (at, PlanStep::Fault(fault)))
        .collect();
    if let Some(violation) = run(SimPlan { cluster, steps }, RunOptions::FAST).violation {
        panic!("{violation}");
    }
}

/// The frameworks are down when all agents become unreachable, so they go on killing tasks there.
/// The seeds vary only their choices, such as which task to kill.
#[test]
fn a_kill_that_is_answered_with_task_unknown_need_not_take_effect() {
    for seed in 1..=4 {
        let cluster = ClusterSpec {
            masters: 1,
            frameworks: vec![FrameworkSpec::service(4); 5],
            duration: 32 * SECOND,
            ..ClusterSpec::healthy(seed)
        };
        let partition = Fault::Partition {
            from: (0..cluster.agents).map(SimHost::Agent).collect(),
            to: [SimHost::Master(0)].into(),
            symmetric: true,
            duration: cluster.duration,
        };
        let mut faults = vec![(6 * SECOND, partition)];
        for framework in 0..cluster.frameworks.len() {
            let duration = 16 * SECOND;
            faults.push((
                5 * SECOND,
                Fault::CrashFramework {
                    framework,
                    duration,
                },
            ));
        }
        assert_no_violation(cluster, faults);
    }
}

/// Frameworks that often suppress offers have to resubscribe while they read no events.
#[test]
fn a_slow_framework_may_read_offers_that_predate_its_suppress() {
    let framework = FrameworkSpec {
        max_tasks: 1,
        streams_calls: true,
        ..FrameworkSpec::with_kind(WorkloadKind::Rough)
    };
    let cluster = ClusterSpec {
        masters: 1,
        frameworks: vec![framework; 3],
        duration: 60 * SECOND,
        ..ClusterSpec::healthy(1)
    };
    let mut faults = Vec::new();
    for at in (1..19).map(|round| round * 3 * SECOND) {
        for framework in 0..cluster.frameworks.len() {
            let (host, duration) = (SimHost::Framework(framework), 2 * SECOND);
            faults.push((
                at,
                Fault::SlowReader {
                    framework,
                    duration,
                },
            ));
            faults.push((at + MILLI, Fault::ResetConnections { host }));
        }
    }
    assert_no_violation(cluster, faults);
}

/// A teardown frees the resources of a large framework in batches. Another framework's tasks start
/// there before the last batch, while the killed ones still run.
#[test]
fn a_framework_is_removed_from_the_first_batch_of_its_teardown() {
    for seed in 1..=4 {
        let hungry = |it| FrameworkSpec {
            max_tasks: 200,
            ..it
        };
        let cluster = ClusterSpec {
            agents: 20,
            frameworks: vec![hungry(FrameworkSpec::service(200)); 2],
            duration: 15 * SECOND,
            ..ClusterSpec::healthy(seed)
        };
        let teardown = PlanStep::Action(OperatorAction::Teardown { framework: 0 });
        let steps = vec![(10 * SECOND, teardown)];
        if let Some(violation) = run(SimPlan { cluster, steps }, RunOptions::FAST).violation {
            panic!("{violation}");
        }
    }
}

/// The leader's pings wait behind an entry that no disk stores.
#[test]
fn agents_are_not_unreachable_while_the_log_is_stalled() {
    for seed in 1..=2 {
        let cluster = ClusterSpec {
            masters: 3,
            frameworks: vec![FrameworkSpec::service(4); 2],
            duration: 45 * SECOND,
            ..ClusterSpec::healthy(seed)
        };
        let stall = |master| Fault::SlowDisk {
            master,
            target_leader: false,
            factor: 1 << 20,
            duration: 30 * SECOND,
        };
        let faults = (0..cluster.masters).map(|master| (10 * SECOND, stall(master)));
        let faults = faults.collect();
        assert_no_violation(cluster, faults);
    }
}
