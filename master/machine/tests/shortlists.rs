//! A framework that states a little work is offered the best few agents for it.

use crate::support::room::RoomCluster;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const FILLER: usize = 0;
const SCHEDULER: usize = 1;
const SHORTLIST_SIZE: usize = 2;

/// Starts agents of 4 CPUs, of which agent 3 has one left and agent 5 two, and a suppressed scheduler.
fn start(agents: usize) -> RoomCluster {
    let mut cluster =
        RoomCluster::configured(agents, |config| config.shortlist_size = SHORTLIST_SIZE);
    cluster.subscribe("");
    cluster.launch(FILLER, 3, 3);
    cluster.launch(FILLER, 5, 2);
    cluster.subscribe("label=tepui.features:hints");
    for framework in [SCHEDULER, FILLER] {
        cluster.call(framework, "suppress", "");
    }
    cluster.decline(FILLER);
    cluster
}

/// States one instance of one CPU unless `fields` say otherwise, and revives.
fn ask(cluster: &mut RoomCluster, fields: Value) {
    let mut workload = json!({"cpus": 1, "pending": 1, "shortlist": {}});
    for (name, value) in fields.as_object().unwrap() {
        workload[name] = value.clone();
    }
    cluster.request(SCHEDULER, workload);
    cluster.call(SCHEDULER, "revive", "");
}

fn offered_agents(cluster: &RoomCluster) -> BTreeSet<usize> {
    let offers = cluster.master.offers.values();
    let numbers = offers.map(|offer| offer.agent_id.as_str().strip_prefix("m1-S")?.parse().ok());
    numbers.flatten().collect()
}

#[test]
fn offers_for_one_task_do_not_grow_with_the_cluster() {
    for agents in [6, 10] {
        let mut cluster = start(agents);
        ask(&mut cluster, json!({}));
        assert_eq!(offered_agents(&cluster), [3, 5].into());
        cluster.launch(SCHEDULER, 3, 1);
        cluster.decline(SCHEDULER);
        cluster.wait(1);
        cluster.call(SCHEDULER, "suppress", "");
        cluster.wait(10);
        assert_eq!(offered_agents(&cluster), [].into());
    }
}

#[test]
fn the_shortlist_follows_the_size_the_policy_and_the_instances() {
    let offered = |fields| {
        let mut cluster = start(6);
        ask(&mut cluster, fields);
        offered_agents(&cluster)
    };
    let fitting = offered(json!({"cpus": 2}));
    assert!(fitting.contains(&5) && !fitting.contains(&3), "{fitting:?}");
    for fields in [
        json!({"shortlist": {"placement": "spread"}}),
        json!({"placed": ["m1-S3", "m1-S5"]}),
    ] {
        let empty = offered(fields);
        assert!(
            empty.len() == SHORTLIST_SIZE && empty.is_disjoint(&[3, 5].into()),
            "{empty:?}"
        );
    }
    let constrained = json!({"constraints": [["hostname", "LIKE", "h1"]]});
    assert_eq!(offered(constrained), [1].into());
}

#[test]
fn all_other_agents_follow_when_the_shortlist_is_declined() {
    let mut cluster = start(6);
    ask(&mut cluster, json!({}));
    cluster.decline(SCHEDULER);
    assert_eq!(offered_agents(&cluster), [0, 1, 2, 4].into());
}

#[test]
fn a_framework_that_never_suppresses_gets_the_other_agents_soon() {
    let mut cluster = start(6);
    ask(&mut cluster, json!({}));
    cluster.launch(SCHEDULER, 3, 1);
    cluster.wait(5);
    assert_eq!(offered_agents(&cluster), [0, 1, 2, 4, 5].into());
}

#[test]
fn every_agent_is_offered_unless_the_work_is_small_fits_and_asks_for_less() {
    for fields in [
        json!({"shortlist": null}),
        json!({"pending": 100}),
        json!({"cpus": 8}),
        json!({"is_gang": true}),
    ] {
        let mut cluster = start(6);
        ask(&mut cluster, fields.clone());
        assert_eq!(offered_agents(&cluster).len(), 6, "{fields}");
    }
    // A second REVIVE is for work that has not been stated.
    let mut cluster = start(6);
    ask(&mut cluster, json!({}));
    cluster.call(SCHEDULER, "revive", "");
    assert_eq!(offered_agents(&cluster).len(), 6);
}
