//! Tests the removal of idle nodes and the consolidation of underused ones.

use crate::cluster::*;
use tepui_autoscaler_machine::{AgentState::*, *};
use tepui_workload::demand::{DrainOutcome, WorkloadDemand};

fn with_outcome(on_drain: DrainOutcome) -> WorkloadDemand {
    WorkloadDemand {
        on_drain,
        ..workload("w", 1.0, 0)
    }
}

#[test]
fn idle_nodes_are_removed_after_the_timeout_even_with_daemons() {
    let mut cluster = Cluster::with_nodes(2);
    cluster.place(with_outcome(DrainOutcome::Daemon), &[0, 1]);
    cluster.run(10 * MINUTE - 1);
    assert_eq!(cluster.states(), [Active, Active]);
    cluster.run(10);
    assert_eq!(cluster.count("p"), 0);
    assert_eq!(cluster.records.keys().collect::<Vec<_>>(), ["owner"]);
    assert!(cluster.texts(EventKind::NodeRemoved)[0].ends_with("was removed: idle for 10m"));
}

#[test]
fn the_minimum_and_spare_capacity_are_kept_without_churn() {
    let pools = vec![
        pool("a", 4.0, 9),
        Pool {
            min: 2,
            ..pool("b", 1.0, 9)
        },
    ];
    let spare = vec![workload("spare capacity", 3.0, 1)];
    let mut cluster = Cluster::with_config(Config { pools, spare });
    cluster.workloads = vec![workload("burst", 4.0, 3)];
    cluster.run(10);
    assert_eq!((cluster.count("a"), cluster.count("b")), (4, 2));
    cluster.workloads.clear();
    cluster.run(60 * MINUTE);
    assert_eq!((cluster.count("a"), cluster.count("b")), (1, 2));
    assert_eq!(cluster.created.len(), 6);
}

#[test]
fn a_node_stays_until_the_archive_has_its_outputs() {
    let mut cluster = Cluster::with_nodes(1);
    cluster.agents[0].has_unsent_outputs = true;
    cluster.run(60 * MINUTE);
    assert_eq!(cluster.states(), [Active]);
    cluster.agents[0].has_unsent_outputs = false;
    cluster.run(11 * MINUTE);
    assert_eq!(cluster.count("p"), 0);
}

#[test]
fn volumes_and_foreign_nodes_are_never_removed() {
    let mut cluster = Cluster::with_nodes(1);
    cluster.agents[0].has_reservations = true;
    cluster
        .nodes
        .insert("p-000000000000".to_owned(), "p".to_owned());
    cluster.join("p", "p-000000000000");
    cluster.run(60 * MINUTE);
    assert_eq!(cluster.states(), [Active, Active]);

    // The volume is remembered when the masters no longer report it, also across a restart.
    (cluster.agents[0].state, cluster.agents[0].has_reservations) = (Unreachable, false);
    cluster.restart();
    cluster.run(60 * MINUTE);
    assert_eq!(cluster.count("p"), 2);
    cluster.agents[0].state = Gone;
    cluster.run(5);
    assert_eq!(cluster.nodes.keys().collect::<Vec<_>>(), ["p-000000000000"]);
}

#[test]
fn an_underused_node_is_drained_if_its_tasks_fit_elsewhere() {
    let unique = WorkloadDemand {
        constraints: constraint("hostname UNIQUE"),
        ..workload("w", 1.0, 0)
    };
    for (work, expected) in [
        (with_outcome(DrainOutcome::Moves), [Active, Draining]),
        (with_outcome(DrainOutcome::Finishes), [Active, Draining]),
        (with_outcome(DrainOutcome::Stays), [Active, Active]),
        (unique, [Active, Active]),
        (workload("w", 2.0, 0), [Active, Active]),
    ] {
        let mut cluster = Cluster::with_nodes(2);
        cluster.place(with_outcome(DrainOutcome::Moves), &[0]);
        cluster.place(work.clone(), &[0, 1]);
        cluster.run(9 * MINUTE);
        assert_eq!(cluster.states(), [Active, Active]);
        cluster.run(2 * MINUTE);
        assert_eq!(cluster.states(), expected, "{work:?}");
    }
}

#[test]
fn a_recent_peak_delays_consolidation() {
    let mut cluster = Cluster::with_nodes(2);
    cluster.place(with_outcome(DrainOutcome::Moves), &[0, 1]);
    for _ in 0..5 {
        cluster.place(workload("burst", 2.0, 0), &[0, 1]);
        cluster.run(MINUTE);
        cluster.workloads.pop();
        cluster.run(8 * MINUTE);
    }
    assert_eq!(cluster.states(), [Active, Active]);
    cluster.run(3 * MINUTE);
    assert_eq!(cluster.texts(EventKind::NodeDraining).len(), 1);
}

#[test]
fn a_drain_that_fails_is_canceled_and_not_repeated_under_steady_demand() {
    let mut cluster = Cluster::with_nodes(2);
    cluster.place(with_outcome(DrainOutcome::Moves), &[0, 1]);
    cluster.run(240 * MINUTE);
    assert_eq!(cluster.states(), [Active, Active]);
    // Each node is tried once.
    assert_eq!(cluster.texts(EventKind::NodeDraining).len(), 2);
    assert!(cluster.texts(EventKind::NodeResumed)[0].ends_with("did not move within 10m"));
}

#[test]
fn daemons_do_not_make_the_autoscaler_repeat_a_futile_consolidation() {
    let mut cluster = Cluster::with_nodes(2);
    cluster.place(with_outcome(DrainOutcome::Moves), &[0, 1]);
    cluster.run(120 * MINUTE);
    assert_eq!(cluster.texts(EventKind::NodeDraining).len(), 2);
    let daemon = WorkloadDemand {
        on_drain: DrainOutcome::Daemon,
        ..workload("daemon", 0.1, 0)
    };
    cluster.place(daemon, &[0, 1]);
    cluster.run(120 * MINUTE);
    assert_eq!(cluster.texts(EventKind::NodeDraining).len(), 2);
}

#[test]
fn only_a_lasting_change_of_demand_repeats_a_futile_consolidation() {
    let mut cluster = Cluster::with_nodes(2);
    cluster.place(with_outcome(DrainOutcome::Finishes), &[0, 0, 1]);
    cluster.run(20 * MINUTE);
    cluster.workloads.push(workload("new", 3.0, 1));
    cluster.run(5);
    assert_eq!(cluster.states(), [Active, Active]);
    for (seconds, drains) in [(2, 1), (11 * MINUTE, 2)] {
        cluster.workloads.pop();
        cluster.run(20 * MINUTE);
        cluster.place(workload("small", 0.1, 0), &[0]);
        cluster.run(seconds);
        assert_eq!(cluster.texts(EventKind::NodeDraining).len(), drains);
    }
}

#[test]
fn job_runs_may_finish_and_new_demand_takes_the_draining_node() {
    let mut cluster = Cluster::with_nodes(2);
    cluster.place(with_outcome(DrainOutcome::Finishes), &[0, 0, 1]);
    cluster.run(120 * MINUTE);
    assert_eq!(cluster.states(), [Active, Draining]);
    cluster.workloads.push(workload("new", 3.0, 1));
    cluster.run(5);
    assert_eq!(
        (cluster.states(), cluster.created.len()),
        (vec![Active, Active], 2)
    );
}
