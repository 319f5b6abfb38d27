//! The room of a service's ended task goes to its replacement, not to queued jobs.

use crate::support::room::RoomCluster;
use serde_json::json;

const SERVICES: usize = 0;
const JOBS: usize = 1;

/// Two tasks of a full cluster have ended, and their scheduler is backing off.
fn after_two_crashes() -> RoomCluster {
    let mut cluster = RoomCluster::new(1);
    cluster.fill("label=tepui.gateway:services");
    cluster.call(SERVICES, "suppress", "");
    cluster.subscribe("");
    cluster.end(0);
    cluster.end(1);
    assert_eq!(cluster.offered(JOBS), 0);
    cluster
}

#[test]
fn only_confirmed_room_stays_withheld() {
    let mut cluster = after_two_crashes();
    cluster.request(SERVICES, json!({"cpus": 1, "kept": ["m1-S0"]}));
    cluster.wait(30);
    assert_eq!(cluster.offered(JOBS), 1);
    cluster.call(SERVICES, "revive", "");
    assert_eq!(cluster.offered(SERVICES), 1);
}

#[test]
fn room_is_kept_for_a_minute_at_most() {
    let mut cluster = after_two_crashes();
    cluster.request(SERVICES, json!({"cpus": 2, "kept": ["m1-S0"]}));
    cluster.wait(58);
    assert_eq!(cluster.offered(JOBS), 0);
    cluster.wait(4);
    assert_eq!(cluster.offered(JOBS), 2);
}

#[test]
fn room_that_the_framework_never_had_is_not_kept() {
    let mut cluster = after_two_crashes();
    cluster.request(SERVICES, json!({"cpus": 4, "kept": ["m1-S1"]}));
    cluster.add_agent();
    cluster.wait(5);
    assert_eq!(cluster.offered(JOBS), 6);
}

#[test]
fn room_is_kept_while_the_scheduler_fails_over() {
    let mut cluster = after_two_crashes();
    let connection = cluster.master.connection("c0");
    let _ = cluster
        .master
        .step(tepui_master_machine::input::MasterInput::SchedulerDisconnected { connection });
    cluster.wait(20);
    assert_eq!(cluster.offered(JOBS), 0);
    cluster.run("subscribe next id=m1-0000 failover=600 label=tepui.gateway:services");
    assert_eq!(cluster.offered(SERVICES), 2);
}

#[test]
fn daemon_gets_the_first_offer_of_a_new_agent() {
    let mut cluster = RoomCluster::new(1);
    cluster.fill("");
    cluster.subscribe("");
    cluster.request(SERVICES, json!({"cpus": 1, "is_daemon": true}));
    cluster.wait(2);
    cluster.add_agent();
    cluster.launch(SERVICES, 1, 1);
    assert_eq!(cluster.offered(JOBS), 3);
}

#[test]
fn any_framework_can_ask_for_kept_room() {
    for (options, offered_to_jobs) in [("label=tepui.features:kept_room", 0), ("", 1)] {
        let mut cluster = RoomCluster::new(1);
        cluster.fill(options);
        cluster.call(SERVICES, "suppress", "");
        cluster.subscribe("");
        cluster.end(0);
        cluster.request(SERVICES, json!({"cpus": 1, "kept": ["m1-S0"]}));
        cluster.wait(30);
        assert_eq!(cluster.offered(JOBS), offered_to_jobs, "{options}");
    }
}

#[test]
fn kept_room_stays_within_the_quota_limit() {
    let mut cluster = RoomCluster::new(1);
    cluster.fill("roles=team label=tepui.features:kept_room");
    cluster.call(SERVICES, "suppress", "");
    cluster.run("operator quota team limits=cpus:1 force=true");
    cluster.subscribe("");
    for task in 0..4 {
        cluster.end(task);
    }
    let workload = json!({"role": "team", "cpus": 4, "kept": ["m1-S0"]});
    cluster.request(SERVICES, workload);
    cluster.wait(30);
    assert_eq!(cluster.offered(JOBS), 3);
}
