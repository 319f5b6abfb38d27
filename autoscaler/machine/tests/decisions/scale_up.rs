//! Tests which nodes are requested for which demand.

use crate::cluster::*;
use tepui_autoscaler_machine::*;
use tepui_workload::demand::{DrainOutcome, WorkloadDemand};

#[test]
fn pending_work_is_packed_and_requested_once() {
    let mut cluster = Cluster::new(vec![pool("p", 4.0, 10)]);
    cluster.nodes_join = false;
    cluster.workloads = vec![workload("small", 1.0, 3), workload("large", 3.0, 3)];
    cluster.run(MINUTE);
    assert_eq!(cluster.created.len(), 3);
    assert_eq!(cluster.autoscaler.status().waiting, 6);
    assert!(cluster.texts(EventKind::NodeRequested)[0].ends_with("needed for 2 pending tasks"));
}

#[test]
fn demand_in_a_single_observation_is_ignored() {
    let mut cluster = Cluster::new(vec![pool("p", 4.0, 10)]);
    for _ in 0..3 {
        cluster.workloads = vec![workload("web", 1.0, 1)];
        cluster.run(1);
        cluster.workloads.clear();
        cluster.run(1);
    }
    assert_eq!(cluster.created.len(), 0);
}

#[test]
fn nodes_are_requested_only_if_they_help() {
    let one = || workload("w", 1.0, 3);
    let constrained = |text| WorkloadDemand {
        constraints: constraint(text),
        ..one()
    };
    let with_ports = |ports| WorkloadDemand { ports, ..one() };
    let accepted_roles = vec!["web".to_owned()];
    for (work, nodes, reason) in [
        (one(), 1, ""),
        (
            workload("w", 5.0, 1),
            0,
            "pool p has only cpus:4;mem:4096 free on a new node",
        ),
        (
            workload("w", 4.0, u32::MAX),
            5,
            "pool p is at its maximum size",
        ),
        (constrained("hostname UNIQUE"), 3, ""),
        (constrained("hostname GROUP_BY 2"), 2, ""),
        (constrained("autoscaler_pool IS p"), 1, ""),
        (
            constrained("rack UNIQUE"),
            1,
            "pool p does not meet the constraint rack UNIQUE",
        ),
        (
            constrained("rack IS b"),
            0,
            "pool p does not meet the constraint rack IS b",
        ),
        (constrained("hostname LIKE p-.*"), 0, "pool p does not meet"),
        (
            constrained("rack NEAR"),
            0,
            "invalid constraint: unknown operator",
        ),
        (with_ports(vec![31000]), 3, ""),
        (with_ports(vec![0; 5]), 2, ""),
        (with_ports(vec![80]), 0, "pool p lacks the ports"),
        (
            WorkloadDemand {
                accepted_roles,
                ..one()
            },
            0,
            "pool p has too few resources for",
        ),
    ] {
        let mut pool = pool("p", 4.0, 5);
        pool.fields
            .attributes
            .insert("rack".to_owned(), "a".to_owned());
        let mut cluster = Cluster::new(vec![pool]);
        cluster.workloads = vec![work.clone()];
        cluster.run(10);
        let actual = cluster.unmet_reason();
        assert_eq!(cluster.created.len(), nodes, "{work:?}: {actual}");
        assert!(actual.starts_with(reason), "{work:?}: {actual}");
        assert_eq!(actual.is_empty(), reason.is_empty(), "{work:?}: {actual}");
    }
}

#[test]
fn work_goes_to_the_first_pool_that_suits_it() {
    let mut gpu = pool("gpu", 8.0, 5);
    gpu.resources.unreserved = Amounts::new(8.0, 4096.0, 0.0, 1.0);
    let mut reserved = pool("reserved", 0.0, 5);
    reserved.resources.reserved = vec![("web".to_owned(), Amounts::new(2.0, 0.0, 0.0, 0.0))];
    let mut cluster = Cluster::new(vec![gpu, reserved, pool("a", 2.0, 1), pool("b", 2.0, 5)]);
    cluster.workloads = vec![
        WorkloadDemand {
            gpus: 1.0,
            ..workload("train", 1.0, 2)
        },
        WorkloadDemand {
            role: "web/shop".to_owned(),
            ..workload("shop", 2.0, 1)
        },
        workload("batch", 2.0, 3),
    ];
    cluster.run(10);
    assert_eq!(
        ["gpu", "reserved", "a", "b"].map(|it| cluster.count(it)),
        [2, 1, 1, 2]
    );
}

#[test]
fn remote_regions_and_varying_ports_do_not_help_everyone() {
    let mut pool = pool("p", 4.0, 5);
    (pool.fields.region, pool.ports_vary) = (Some("far".into()), true);
    let mut cluster = Cluster::new(vec![pool]);
    cluster.workloads = vec![workload("web", 1.0, 1)];
    cluster.run(5);
    assert!(cluster.unmet_reason().contains("remote region"));
    cluster.workloads[0].constraints = constraint("@region IS far");
    cluster.workloads[0].ports = vec![31000];
    cluster.run(5);
    assert_eq!(cluster.unmet_reason(), "pool p lacks the ports");
    assert_eq!(cluster.created.len(), 0);
    cluster.workloads[0].ports = vec![0];
    cluster.run(5);
    assert_eq!(cluster.created.len(), 1);
}

#[test]
fn daemons_take_room_on_new_nodes() {
    let mut cluster = Cluster::new(vec![pool("p", 4.0, 10)]);
    let daemon = WorkloadDemand {
        on_drain: DrainOutcome::Daemon,
        ..workload("logs", 0.5, 0)
    };
    cluster.workloads = vec![daemon, workload("web", 2.0, 2)];
    cluster.run(2);
    assert_eq!(cluster.created.len(), 2);
}

#[test]
fn quota_limits_cap_demand_and_guarantees_add_to_it() {
    let cpus = |it| Amounts::new(it, 0.0, 0.0, 0.0);
    let quota = |role: &str, guarantee, limit| Quota {
        role: role.to_owned(),
        guarantee: cpus(guarantee),
        limit: Amounts::new(limit, f64::INFINITY, f64::INFINITY, f64::INFINITY),
        consumed: Amounts::ZERO,
    };
    let mut cluster = Cluster::new(vec![pool("p", 4.0, 10)]);
    cluster.quotas = vec![quota("eng", 0.0, 8.0)];
    cluster.workloads = vec![WorkloadDemand {
        role: "eng/ci".to_owned(),
        ..workload("w", 4.0, 5)
    }];
    cluster.run(10);
    assert_eq!(cluster.count("p"), 2);
    assert_eq!(cluster.unmet_reason(), "role eng is at its quota limit");

    // The pending work meets a part of the guarantee, and that of the parent includes the child's.
    cluster.quotas = vec![quota("eng", 15.0, 20.0), quota("eng/ci", 8.0, 8.0)];
    cluster.run(30 * MINUTE);
    assert_eq!((cluster.count("p"), cluster.created.len()), (4, 4));
}

#[test]
fn a_node_smaller_than_its_shape_does_not_fill_the_pool() {
    let mut cluster = Cluster::new(vec![pool("p", 4.0, 10)]);
    // The provider now builds smaller nodes than the autoscaler was told.
    cluster.config.pools = vec![pool("p", 2.0, 10)];
    cluster.workloads = vec![workload("web", 3.0, 1)];
    cluster.run(30 * MINUTE);
    assert_eq!((cluster.created.len(), cluster.count("p")), (1, 0));
    assert!(cluster.texts(EventKind::NodeFailed)[0].contains("instead of cpus:4;mem:4096"));

    cluster.config.pools = vec![pool("p", 4.0, 10)];
    cluster.run(5 * MINUTE);
    assert_eq!((cluster.created.len(), cluster.count("p")), (2, 1));
}

#[test]
fn agent_with_a_condition_is_no_capacity() {
    for (has_condition, nodes) in [(false, 0), (true, 1)] {
        let mut cluster = Cluster::new(vec![pool("p", 4.0, 10)]);
        cluster.join("p", "static");
        cluster.agents[0].fields.attributes.clear();
        cluster.agents[0].state = AgentState::Disconnected;
        cluster.agents[0].has_condition = has_condition;
        cluster.nodes_join = false;
        cluster.workloads = vec![workload("web", 1.0, 1)];
        cluster.run(10);
        assert_eq!(cluster.created.len(), nodes);
    }
}

fn gang(size: u32) -> WorkloadDemand {
    WorkloadDemand {
        is_gang: true,
        ..workload("mpi", 4.0, size)
    }
}

#[test]
fn gang_that_exceeds_the_pool_leaves_it_to_other_work() {
    let mut cluster = Cluster::with_nodes(1);
    cluster.workloads = vec![gang(11), workload("web", 3.0, 2)];
    cluster.run(MINUTE);
    assert_eq!(cluster.created.len(), 2);
    assert_eq!(
        cluster.unmet_reason(),
        "only 10 of the gang's 11 tasks would fit, and then pool p is at its maximum size"
    );
}

#[test]
fn first_nodes_of_a_gang_stay_while_the_last_boot() {
    let mut pool = pool("p", 4.0, 5);
    pool.idle_timeout = std::time::Duration::from_secs(5);
    let mut cluster = Cluster::new(vec![pool]);
    cluster.nodes_join = false;
    cluster.workloads = vec![gang(3), gang(3)];
    cluster.run(5);
    for node in cluster.created.clone() {
        cluster.join("p", &node);
        cluster.run(MINUTE / 2);
    }
    assert_eq!(cluster.created.len(), 3);
    assert_eq!(cluster.states(), [AgentState::Active; 3]);
}
