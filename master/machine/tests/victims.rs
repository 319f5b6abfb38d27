//! A victim is drained at the balancers before it is killed, and keeps its reason through an election.

use crate::support::room::RoomCluster;
use serde_json::json;
use tepui_master_machine::input::{
    IdempotencyKey, MasterInput, StateInput, StateRequest, VariableWrite,
};

/// Task `t0` has just been chosen, in a cluster with a balancer.
fn draining() -> RoomCluster {
    let mut cluster = RoomCluster::new(1);
    cluster.fill("roles=batch");
    let request = StateRequest::Commit {
        conditions: Vec::new(),
        writes: vec![VariableWrite::Set {
            name: "tepui/balancers/a/routes".into(),
            value: "{}".into(),
            lease_id: 0,
        }],
        idempotency_key: IdempotencyKey::default(),
    };
    let reply = cluster.master.next_request_id();
    let _ = cluster.master.step(MasterInput::State(StateInput {
        reply,
        principal: None,
        request,
    }));
    let prod = cluster.subscribe("roles=prod");
    cluster.request(
        prod,
        json!({"name": "/web", "role": "prod", "cpus": 1, "pending": 1}),
    );
    cluster
}

fn stored(cluster: &RoomCluster) -> Vec<&str> {
    let variables = cluster
        .master
        .replica
        .variables("tepui:masters", "victims/", None);
    variables.map(|it| it.name.as_str()).collect()
}

#[test]
fn victim_is_killed_when_the_balancers_have_released_it() {
    let mut cluster = draining();
    cluster.wait(20);
    assert_eq!(stored(&cluster), ["victims/m1-0000/t0"]);
    assert!(cluster.victims().is_empty());
    let released = ["t0", "t1"].map(|it| ("m1-0000".into(), it.into()));
    let _ = cluster
        .master
        .step(MasterInput::VictimsReleased(released.into()));
    assert_eq!(cluster.victims(), [0]);
    cluster.end(0);
    cluster.call(0, "acknowledge", "t0 agent=m1-S0 uuid=1");
    cluster.wait(2);
    assert!(stored(&cluster).is_empty());
}

#[test]
fn balancer_that_never_releases_only_delays_the_kill() {
    let mut cluster = draining();
    cluster.wait(32);
    assert_eq!(cluster.victims(), [0]);
    cluster.wait(30);
    cluster.end(0);
    assert_eq!((cluster.offered(1), cluster.offered(0)), (1, 0));
}

#[test]
fn next_leader_kills_the_victim_and_gives_the_reason() {
    let mut cluster = draining();
    let _ = cluster.master.start_term();
    cluster.run("agent a0 id=m1-S0 host=h0 addr=127.0.0.1:6000 boot=b0 res=cpus:4 done=4 task=m1-0000/t0:TASK_RUNNING");
    let link = cluster.master.connection("a0");
    cluster.master.responsive_agents.insert(link);
    cluster.wait(32);
    assert_eq!(cluster.victims(), [0]);
    assert!(cluster.end(0).contains("Preempted for /web in role prod"));
}

/// Returns the victims of a request on two agents, whose tasks `t0` to `t7` have these options.
fn victims_among(options: [[&str; 4]; 2], cpus: u32, pending: u32) -> Vec<usize> {
    let mut cluster = RoomCluster::new(2);
    let batch = cluster.subscribe("roles=batch");
    for (agent, options) in options.iter().enumerate() {
        cluster.launch_with(batch, agent, options);
    }
    let prod = cluster.subscribe("roles=prod");
    let web = json!({"name": "/web", "role": "prod", "cpus": cpus, "pending": pending});
    cluster.request(prod, web);
    cluster.wait(3);
    cluster.victims()
}

#[test]
fn a_member_of_a_gang_costs_the_whole_gang() {
    let member = "gang=6@h0:1";
    let alone = [[member, "", member, ""], [member; 4]];
    assert_eq!(victims_among(alone, 2, 1), [1, 3]);
    let (small, large) = ("gang=2@h0:1", "gang=6@h0:2");
    let two_gangs = [[large; 4], [large, small, small, large]];
    assert_eq!(victims_among(two_gangs, 2, 1), [5, 6]);
}

#[test]
fn the_room_of_a_preempted_gang_is_used_before_another_is_ended() {
    let (first, second) = ("gang=4@h0:1", "gang=4@h0:2");
    let victims = victims_among([[first, first, second, second]; 2], 2, 2);
    let gangs: std::collections::BTreeSet<_> = victims.iter().map(|task| task % 4 / 2).collect();
    assert_eq!(gangs.len(), 1, "{victims:?}");
}
