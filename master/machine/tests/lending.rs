//! An unused guarantee is lent to preemptible work, and comes back when its role needs it.

use crate::support::room::RoomCluster;
use serde_json::json;

const BATCH: usize = 0;

/// Role `prod` lends a guarantee of 2 CPUs on one agent of 4.
fn lending() -> RoomCluster {
    let mut cluster = RoomCluster::new(1);
    cluster.run("operator quota prod guarantees=cpus:2");
    cluster.set_preemption(json!({"prod": {"priority": 1, "preempts": true, "lends": true}}));
    cluster
}

#[test]
fn only_preemptible_roles_borrow_and_only_while_the_role_lends() {
    for (role, lends, cpus) in [("batch", true, 4), ("other", true, 2), ("batch", false, 2)] {
        let mut cluster = lending();
        if !lends {
            cluster.set_preemption(json!({"prod": null}));
        }
        cluster.subscribe(&format!("roles={role}"));
        assert_eq!(cluster.offered(0), cpus, "{role}");
    }
}

#[test]
fn lender_takes_its_guarantee_back() {
    let mut cluster = lending();
    cluster.fill("roles=batch");
    let prod = cluster.subscribe("roles=prod");
    cluster.request(prod, json!({"role": "prod", "cpus": 1, "pending": 2}));
    assert_eq!(cluster.victims(), [0, 1]);
    (0..2).for_each(|it| drop(cluster.end(it)));
    assert_eq!((cluster.offered(prod), cluster.offered(BATCH)), (2, 0));
}

#[test]
fn other_roles_get_what_the_guarantee_does_not_need() {
    let mut cluster = lending();
    cluster.fill("roles=batch");
    let other = cluster.subscribe("roles=other");
    cluster.wait(2);
    (0..3).for_each(|it| drop(cluster.end(it)));
    assert_eq!((cluster.offered(other), cluster.offered(BATCH)), (2, 1));
}

#[test]
fn lender_that_states_no_demand_gets_another_round_after_a_revive() {
    let mut cluster = lending();
    cluster.fill("roles=batch");
    let prod = cluster.subscribe("roles=prod");
    cluster.wait(5);
    (0..2).for_each(|it| drop(cluster.end(it)));
    // The two CPUs are offered singly, and then together.
    (0..2).for_each(|_| cluster.decline(prod));
    assert_eq!(cluster.offered(BATCH), 0);
    cluster.wait(50);
    cluster.launch(BATCH, 0, 2);
    cluster.wait(400);
    assert!(!cluster.victims().contains(&2));
    cluster.call(prod, "revive", "");
    cluster.wait(5);
    assert!(cluster.victims().contains(&2));
}

#[test]
fn nothing_is_killed_for_room_that_another_guarantee_would_absorb() {
    let mut cluster = RoomCluster::new(1);
    cluster.fill("roles=batch");
    cluster.run("operator quota third guarantees=cpus:2");
    let prod = cluster.subscribe("roles=prod");
    cluster.request(prod, json!({"role": "prod", "cpus": 1, "pending": 1}));
    cluster.wait(5);
    assert!(cluster.victims().is_empty());
}

#[test]
fn room_that_another_guarantee_withholds_does_not_prevent_preemption() {
    for (lends, states_demand) in [(true, true), (true, false), (false, true)] {
        let mut cluster = if lends {
            lending()
        } else {
            RoomCluster::new(1)
        };
        cluster.run("operator quota third guarantees=cpus:2");
        cluster.subscribe("roles=batch");
        cluster.launch(BATCH, 0, 2);
        let prod = cluster.subscribe("roles=prod");
        if states_demand {
            cluster.request(prod, json!({"role": "prod", "cpus": 1, "pending": 2}));
        }
        cluster.wait(5);
        assert_eq!(cluster.victims(), [0, 1], "{lends} {states_demand}");
        (0..2).for_each(|it| drop(cluster.end(it)));
        assert_eq!(cluster.offered(prod), 2);
    }
}
