//! Preemption kills what stated demand needs, and no more.

use crate::support::room::RoomCluster;
use serde_json::json;

const BATCH: usize = 0;
const PROD: usize = 1;

fn full_of_batch(agents: usize) -> RoomCluster {
    let mut cluster = RoomCluster::new(agents);
    cluster.fill("roles=batch");
    cluster.subscribe("roles=prod");
    cluster
}

#[test]
fn request_ends_with_its_launch() {
    let mut cluster = full_of_batch(2);
    cluster.call(PROD, "request", "res=cpus:1");
    cluster.wait(20);
    assert_eq!(cluster.victims(), [0]);
    cluster.end(0);
    cluster.launch(PROD, 0, 1);
    cluster.wait(200);
    assert!(cluster.victims().iter().all(|it| *it == 0));
}

#[test]
fn impossible_request_blocks_no_other() {
    let mut cluster = full_of_batch(2);
    cluster.call(PROD, "request", "res=cpus:64,cpus:1");
    assert_eq!(cluster.victims(), [0]);
}

#[test]
fn workload_gets_all_its_room_at_once_and_only_once() {
    let mut cluster = full_of_batch(2);
    for _ in 0..3 {
        cluster.request(
            PROD,
            json!({"name": "/web", "role": "prod", "cpus": 1, "pending": 6}),
        );
        assert_eq!(cluster.victims(), [0, 1, 2, 4, 5, 6]);
        cluster.wait(2);
    }
    for victim in cluster.victims() {
        assert!(
            cluster
                .end(victim)
                .contains("Preempted for /web in role prod")
        );
    }
    assert_eq!((cluster.offered(PROD), cluster.offered(BATCH)), (6, 0));
}

#[test]
fn free_room_is_used_before_anything_is_killed() {
    let mut cluster = full_of_batch(1);
    cluster.wait(2);
    cluster.add_agent();
    cluster.request(PROD, json!({"role": "prod", "cpus": 1, "pending": 5}));
    cluster.wait(5);
    assert_eq!(cluster.victims(), [0]);
}

#[test]
fn nothing_is_killed_where_the_workload_cannot_run() {
    let mut cluster = full_of_batch(3);
    cluster.request(
        PROD,
        json!({"role": "prod", "cpus": 1, "pending": 1, "ports": [80]}),
    );
    cluster.wait(2);
    let constraints = json!([["hostname", "UNIQUE"], ["hostname", "UNLIKE", "h1"]]);
    cluster.request(PROD, json!({"role": "prod", "cpus": 1, "pending": 3, "placed": ["m1-S0"], "constraints": constraints}));
    cluster.wait(5);
    assert!(matches!(cluster.victims()[..], [8..12]));
}

#[test]
fn quotas_count_the_victims_that_still_run() {
    for quota in ["batch guarantees=cpus:6", "prod limits=cpus:2"] {
        let mut cluster = full_of_batch(2);
        cluster.run(&format!("operator quota {quota}"));
        cluster.request(PROD, json!({"role": "prod", "cpus": 1, "pending": 8}));
        cluster.wait(10);
        assert_eq!(cluster.victims().len(), 2, "{quota}");
    }
}

#[test]
fn unused_claim_expires_and_delays_further_kills() {
    let mut cluster = full_of_batch(1);
    cluster.request(PROD, json!({"role": "prod", "cpus": 1, "pending": 1}));
    cluster.end(0);
    cluster.call(PROD, "decline", "@m1-S0 refuse=600");
    assert_eq!(cluster.offered(BATCH), 0);
    cluster.wait(47);
    cluster.launch(BATCH, 0, 1);
    cluster.wait(50);
    assert!(!cluster.victims().contains(&1));
    cluster.wait(15);
    assert!(cluster.victims().contains(&1));
}

#[test]
fn invalid_workload_is_refused_with_its_field() {
    let mut cluster = full_of_batch(1);
    for (workload, error) in [
        (json!(7), "a workload in JSON"),
        (json!({"role": "batch"}), "role: "),
        (json!({"role": "prod", "cpus": -1}), "cpus"),
        (
            json!({"role": "prod", "constraints": [["rack", "NEAR"]]}),
            "constraints: ",
        ),
        (
            json!({"role": "prod", "constraints": vec![["rack", "UNIQUE"]; 257]}),
            "at most 256",
        ),
        (
            json!({"role": "prod", "name": "x".repeat(1 << 20)}),
            "1048576 bytes",
        ),
    ] {
        let output = cluster.request(PROD, workload);
        assert!(
            output.contains("BadRequest") && output.contains(error),
            "{output}"
        );
    }
}

#[test]
fn launch_backoff_keeps_claims_but_kills_no_more() {
    let mut cluster = full_of_batch(1);
    cluster.request(PROD, json!({"role": "prod", "cpus": 1, "pending": 2}));
    cluster.request(
        PROD,
        json!({"role": "prod", "cpus": 1, "pending": 3, "is_delayed": true}),
    );
    cluster.wait(5);
    assert_eq!(cluster.victims(), [0, 1]);
    cluster.call(PROD, "suppress", "");
    cluster.end(0);
    assert_eq!(cluster.offered(BATCH), 0);
}

#[test]
fn victim_that_does_not_end_is_passed_over() {
    let mut cluster = full_of_batch(2);
    cluster.request(PROD, json!({"role": "prod", "cpus": 1, "pending": 1}));
    cluster.wait(110);
    assert_eq!(cluster.victims(), [0, 4]);
}

#[test]
fn nothing_is_killed_beside_the_room_of_a_deleted_service() {
    let mut cluster = RoomCluster::new(1);
    cluster.fill("roles=batch label=tepui.gateway:services");
    cluster.call(BATCH, "suppress", "");
    cluster.subscribe("roles=prod");
    cluster.end(0);
    cluster.request(PROD, json!({"role": "prod", "cpus": 1, "pending": 1}));
    cluster.wait(5);
    assert_eq!((cluster.victims().len(), cluster.offered(PROD)), (0, 1));
}

#[test]
fn guarantee_counts_as_demand_while_the_framework_uses_what_is_freed() {
    for (is_used, victims) in [(true, 2), (false, 0)] {
        let mut cluster = full_of_batch(2);
        cluster.run("operator quota prod guarantees=cpus:6");
        cluster.wait(20);
        assert_eq!(cluster.victims(), [0, 1, 2, 3]);
        (0..4).for_each(|it| drop(cluster.end(it)));
        if is_used {
            cluster.launch(PROD, 0, 4);
        } else {
            cluster.decline(PROD);
        }
        cluster.wait(20);
        assert_eq!(
            cluster.victims().iter().filter(|it| **it > 3).count(),
            victims
        );
    }
}
