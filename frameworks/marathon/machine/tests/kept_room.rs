//! A service keeps its room from other services, and tells the master what it waits for.

use crate::support::{self, SchedulerHarness};
use serde_json::{Value, json};
use std::time::Duration;
use tepui_model::wire::TaskState;

pub fn deploy(world: &mut SchedulerHarness, id: &str, mut app: Value) {
    (app["cmd"], app["cpus"], app["portDefinitions"]) = (json!("serve"), json!(1), json!([]));
    world.put_app(id, app, "force");
    run_for(world, 1);
}

pub fn run_for(world: &mut SchedulerHarness, seconds: u32) {
    for _ in 0..2 * seconds {
        world.deliver_status_updates();
        world.run_until_idle();
        world.advance(Duration::from_millis(500));
    }
}

pub fn tasks(world: &SchedulerHarness, app: &str) -> Vec<String> {
    let ids = world.cluster.tasks.keys();
    ids.filter(|it| it.starts_with(app)).cloned().collect()
}

/// Returns the name, pending instances and vacancies of each workload that the master was told.
fn requested(world: &SchedulerHarness) -> Vec<(&str, u32, usize)> {
    let all = world.cluster.requested.iter();
    all.map(|it| (&*it.demand.name, it.demand.pending, it.kept.len()))
        .collect()
}

/// `/web` fills the only agent and `/next` waits. Then an instance of `/web` crashes.
fn after_crash(backoff_seconds: u32) -> SchedulerHarness {
    let mut world = SchedulerHarness::new(support::settings());
    world.cluster.add_agent("a", "cpus:2;mem:4096", "");
    world.subscribe();
    deploy(
        &mut world,
        "/web",
        json!({"instances": 2, "backoffSeconds": backoff_seconds}),
    );
    deploy(&mut world, "/next", json!({}));
    let crashed = tasks(&world, "web").remove(0);
    world
        .cluster
        .set_task_state(&crashed, TaskState::TaskFailed, "");
    run_for(&mut world, 2);
    assert_eq!(requested(&world), [("/web", 1, 1), ("/next", 1, 0)]);
    assert!(world.cluster.requested[0].is_delayed);
    world
}

#[test]
fn crashed_instance_gets_its_room_back() {
    let mut world = after_crash(10);
    run_for(&mut world, 15);
    assert_eq!(tasks(&world, "web").len(), 2);
    assert_eq!(requested(&world), [("/next", 1, 0)]);
}

#[test]
fn queue_names_kept_room_as_the_reason() {
    let queue = crate::storage_quota::get_launch_queue(&after_crash(200));
    let items = queue["queue"].as_array().unwrap().iter();
    let mut kept = items.filter(|it| it["obstacle"].to_string().contains("room is kept"));
    assert_eq!(kept.next().unwrap()["app"]["id"], "/next");
    assert!(kept.next().is_none());
}

#[test]
fn long_backoff_gives_the_room_up() {
    let mut world = after_crash(200);
    run_for(&mut world, 60);
    assert_eq!(tasks(&world, "next").len(), 1);
    assert_eq!(requested(&world), []);
}

#[test]
fn scaling_down_gives_the_room_up_at_once() {
    let mut world = after_crash(200);
    deploy(
        &mut world,
        "/web",
        json!({"instances": 1, "backoffSeconds": 200}),
    );
    assert_eq!(tasks(&world, "next").len(), 1);
}

#[test]
fn daemon_is_placed_before_waiting_services() {
    let mut world = SchedulerHarness::new(support::settings());
    world.subscribe();
    deploy(&mut world, "/logs", json!({"daemon": true}));
    deploy(&mut world, "/web", json!({"instances": 9}));
    for agent in ["a", "b", "c", "d"] {
        world.cluster.add_agent(agent, "cpus:1;mem:4096", "");
    }
    run_for(&mut world, 1);
    assert_eq!(tasks(&world, "logs").len(), 4);
    assert!(world.cluster.requested[0].is_daemon);
}
