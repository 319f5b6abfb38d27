//! What rarely comes together: jobs that change while they run, agents that come back unseen, parents that are quicker than
//! their children.

mod support;

use serde_json::{Value, json};
use std::time::Duration;
use support::World;
use tepui_chronos_machine::runs::{End, Reason, State};
use tepui_model::wire::{CommandInfo, TaskInfo, TaskState::*};

const MINUTE: Duration = Duration::from_secs(60);

fn job(name: &str, more: Value) -> Value {
    let mut job = json!({ "name": name, "command": "true" });
    let fields = more.as_object().expect("an object");
    fields.iter().for_each(|(key, it)| job[key] = it.clone());
    job
}

fn each_minute(name: &str, more: Value) -> Value {
    let mut job = job(name, more);
    job["schedule"] = "R/2026-01-01T00:01:00Z/PT1M".into();
    job
}

fn ends(world: &World, job: &str) -> Vec<Option<End>> {
    world.runs(job).iter().map(|it| it.end()).collect()
}

/// The only task that there is.
fn task(world: &World) -> TaskInfo {
    let tasks: Vec<_> = world.cluster.tasks.values().collect();
    assert_eq!(tasks.len(), 1);
    (*tasks[0].info).clone()
}

fn command(world: &World) -> CommandInfo {
    task(world).command.expect("a command")
}

#[test]
fn a_slow_child_does_not_run_once_for_each_success() {
    let mut world = World::new();
    world.post(each_minute("a", json!({})));
    world.post(job("b", json!({ "parents": ["a"] })));
    for _ in 0..10 {
        world.advance(MINUTE);
        world.run();
        assert_eq!(world.end("a", TaskFinished), 1);
    }
    world.run();
    for _ in 0..2 {
        assert_eq!(world.end("b", TaskFinished), 1);
        world.run();
    }
    assert!(world.tasks().is_empty());
    let merged = Some(End::Skipped(Reason::Merged));
    assert_eq!(
        ends(&world, "b").iter().filter(|it| **it == merged).count(),
        8
    );
}

#[test]
fn who_starts_a_job_that_waits_gets_his_run() {
    let mut world = World::new();
    world.post(each_minute("a", json!({ "cpus": 100 })));
    world.advance(MINUTE);
    assert_eq!(world.request("PUT /v1/scheduler/job/a", None).0, 204);
    assert_eq!(world.request("PUT /tepui/v1/disabled/a", None).0, 204);
    world
        .cluster
        .add("large", "cpus:100;mem:1024;disk:1024", "");
    world.run();
    assert_eq!(world.end("a", TaskFinished), 1);
}

#[test]
fn a_job_that_is_sent_twice_runs_once() {
    let mut world = World::bare(Default::default());
    world.post(job("now", json!({})));
    world.advance(MINUTE);
    world.post(job("now", json!({})));
    world.subscribe();
    world.cluster.add("one", "cpus:1;mem:1024;disk:1024", "");
    world.run();
    assert_eq!(world.end("now", TaskFinished), 1);
    world.run();
    assert!(world.tasks().is_empty());
    assert_eq!(world.get("job/now")["disabled"], true);
}

#[test]
fn an_async_run_ends_when_its_job_is_ordinary() {
    let mut world = World::new();
    let line = "POST /scheduler/iso8601";
    let mut it = job("a", json!({ "async": true }));
    assert_eq!(world.request(line, Some(&it)).0, 204);
    world.run();
    world.end("a", TaskFinished);
    assert_eq!(world.runs("a")[0].state, State::Reporting);
    it["async"] = false.into();
    it["schedule"] = "R0//PT1H".into();
    assert_eq!(world.request(line, Some(&it)).0, 204);
    assert_eq!(ends(&world, "a"), [Some(End::Succeeded)]);
}

#[test]
fn a_quick_last_run_leaves_the_others_their_attempts() {
    let mut world = World::new();
    let schedule = "R2/2026-01-01T00:01:00Z/PT1M";
    world.post(job(
        "a",
        json!({ "schedule": schedule, "concurrent": true, "retries": 1 }),
    ));
    for _ in 0..2 {
        world.advance(MINUTE);
        world.run();
    }
    let (first, last) = (world.tasks().remove(0), world.tasks().remove(1));
    world.set(&last, TaskFinished);
    world.set(&first, TaskFailed);
    world.advance(MINUTE);
    world.run();
    assert_eq!(world.get("job/a")["disabled"], false);
    assert_eq!(world.end("a", TaskFinished), 1);
    let job = world.get("job/a");
    assert_eq!(
        (&job["disabled"], &job["errorCount"]),
        (&json!(true), &json!(0))
    );
}

#[test]
fn the_task_of_a_removed_job_counts_for_nobody() {
    let mut world = World::new();
    world.post(each_minute("a", json!({})));
    world.advance(MINUTE);
    world.run();
    assert_eq!(world.request("DELETE /v1/scheduler/job/a", None).0, 204);
    world.post(job("a", json!({ "schedule": "R0//PT1H" })));
    world.post(job("b", json!({ "parents": ["a"] })));
    world.succeed();
    world.end("a", TaskFinished);
    assert_eq!(world.get("job/a")["successCount"], 0);
    assert!(world.runs("a").is_empty() && world.runs("b").is_empty());
}

#[test]
fn an_agent_that_came_back_unseen_is_not_given_up() {
    let mut world = World::new();
    world.post(each_minute("a", json!({ "retries": 0 })));
    world.advance(MINUTE);
    world.run();
    let task = world.tasks_of("a").remove(0);
    world.cluster.agents.get_mut("one").expect("it").is_reached = false;
    world.cluster.tell_of(&task, None);
    world.deliver();
    // Nobody leads while it comes back.
    world.now.wall = world.now.wall.after(10 * MINUTE);
    world.cluster.agents.get_mut("one").expect("it").is_reached = true;
    world.succeed();
    world.deliver();
    assert!(!world.cluster.tasks[&task].is_killed);
    world.set(&task, TaskFinished);
    assert_eq!(ends(&world, "a")[0], Some(End::Succeeded));
}

#[test]
fn the_latest_run_is_remembered_and_not_one_that_others_need() {
    let mut world = World::new();
    world.settings.kept_runs = 3;
    world.succeed();
    world.post(each_minute("a", json!({ "retries": 0 })));
    world.post(job("b", json!({ "parents": ["a"], "cpus": 100 })));
    for end in [
        TaskFinished,
        TaskFinished,
        TaskFinished,
        TaskFinished,
        TaskFailed,
    ] {
        world.advance(MINUTE);
        world.run();
        world.end("a", end);
    }
    assert_eq!(ends(&world, "a").last(), Some(&Some(End::Failed)));
}

#[test]
fn a_role_is_one_and_goes_with_its_last_job() {
    let mut world = World::new();
    let (status, text) = world.request(
        "POST /v1/scheduler/iso8601",
        Some(&job("x", json!({ "role": "a b" }))),
    );
    assert!(status == 400 && text.contains("role"), "{text}");
    world.post(job("x", json!({ "role": "ads", "schedule": "R0//PT1H" })));
    assert!(world.cluster.roles.is_empty(), "nothing is due");
    let roles = |world: &World| tepui_driver_machine::Scheduler::framework(&world.jobs).roles;
    assert_eq!(roles(&world), ["*", "ads"]);
    world.request("DELETE /v1/scheduler/job/x", None);
    assert_eq!(roles(&world), ["*"]);
}

#[test]
fn empty_values_of_constraints_are_values() {
    let mut world = World::new();
    world.cluster.add("two", "cpus:8;mem:8192;disk:8192", "");
    for (constraint, fits) in [
        (json!(["rack", "EQUALS", ""]), false),
        (json!(["rack", "UNLIKE", ""]), true),
        (json!(["rack", "LIKE", ""]), false),
    ] {
        world.post(job("a", json!({ "constraints": [constraint] })));
        world.run();
        assert_eq!(
            world.end("a", TaskFinished),
            usize::from(fits),
            "{constraint}"
        );
        world.request("DELETE /v1/scheduler/job/a", None);
    }
    let nameless = job("a", json!({ "constraints": [["", "EQUALS", "x"]] }));
    assert_eq!(
        world
            .request("POST /v1/scheduler/iso8601", Some(&nameless))
            .0,
        400
    );
}

#[test]
fn what_stands_behind_an_address_is_for_the_program() {
    let mut world = World::new();
    world.post(job(
        "a",
        json!({ "command": "http://files/run.sh --full /data/x", "arguments": ["y"] }),
    ));
    world.run();
    let command = command(&world);
    assert_eq!(command.value(), "./run.sh --full /data/x y");
    assert_eq!(command.uris[0].value, "http://files/run.sh");
    world.end("a", TaskFinished);
    world.post(job(
        "b",
        json!({ "command": "", "executor": "/opt/run", "taskInfoData": "{}" }),
    ));
    world.run();
    assert_eq!(task(&world).data.as_deref(), Some(&b"{}"[..]));
}

#[test]
fn a_file_without_an_address_is_not_fetched() {
    let mut world = World::new();
    let fetch = json!([{}, { "uri": "http://files/a" }, { "extract": false }]);
    world.post(job("a", json!({ "fetch": fetch })));
    world.run();
    let uris = command(&world).uris;
    let uris: Vec<&str> = uris.iter().map(|it| it.value.as_str()).collect();
    assert_eq!(uris, ["http://files/a"]);
}

#[test]
fn a_timeline_that_is_far_away_is_short() {
    let mut world = World::new();
    world.post(each_minute("a", json!({})));
    let far = "GET /tepui/v1/timeline?job=a&from=253370764800&to=253370768400";
    let (status, text) = world.request(far, None);
    let lanes: Value = serde_json::from_str(&text).expect("JSON");
    let coming = lanes["jobs"][0]["coming"].as_array().map(Vec::len);
    assert_eq!((status, coming), (200, Some(61)));
}
