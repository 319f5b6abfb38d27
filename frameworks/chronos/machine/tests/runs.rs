//! From when a run is due to its end, and whatever dies in between.

mod support;

use serde_json::{Value, json};
use std::time::Duration;
use support::{Crash, World};
use tepui_chronos_machine::{
    command::Ask,
    notification::{Cause as Why, Event},
    runs::{Cause, End, Reason, Run, State},
};
use tepui_driver_machine::{Input, Scheduler, Ticket};
use tepui_model::wire::TaskState::*;

const MINUTE: Duration = Duration::from_secs(60);

fn hourly(name: &str, more: Value) -> Value {
    let mut job = json!({
        "name": name,
        "command": "true",
        "schedule": "R/2026-01-01T01:00:00Z/PT1H",
    });
    let fields = more.as_object().expect("an object");
    fields.iter().for_each(|(key, it)| job[key] = it.clone());
    job
}

fn ends(world: &World, job: &str) -> Vec<Option<End>> {
    world.runs(job).iter().map(|it| it.end()).collect()
}

#[test]
fn a_due_time_starts_one_run_whoever_dies_at_which_step() {
    for crash in [Crash::BeforeStoring, Crash::BeforeSpeaking] {
        for steps in 0..12 {
            let mut world = World::new();
            world.post(hourly("a", json!({ "retries": 0 })));
            world.advance(59 * MINUTE);
            world.crash = Some((steps, crash));
            let mut tasks = 0;
            for _ in 0..12 {
                world.advance(MINUTE / 6);
                world.run();
                world.deliver();
                tasks += world.end("a", TaskFinished);
            }
            let case = format!("{crash:?} after {steps} steps");
            assert_eq!(tasks, 1, "{case}");
            assert_eq!(ends(&world, "a"), [Some(End::Succeeded)], "{case}");
            assert_eq!(world.get("job/a")["successCount"], 1, "{case}");
        }
    }
}

#[test]
fn what_was_missed_runs_once_and_the_rest_is_written_down() {
    let mut world = World::new();
    world.post(hourly("a", json!({})));
    // Nobody leads for hours.
    world.now.wall = world.now.wall.after(330 * MINUTE);
    world.succeed();
    world.run();
    assert_eq!(
        ends(&world, "a"),
        [Some(End::Skipped(Reason::Merged)), None]
    );
    assert_eq!(world.end("a", TaskFinished), 1);
    world.advance(29 * MINUTE);
    world.run();
    assert_eq!(world.runs("a").len(), 2, "the next one is due at six");
    world.advance(MINUTE);
    world.run();
    assert_eq!(world.tasks_of("a").len(), 1);
}

#[test]
fn what_was_missed_around_a_run_is_written_down_apart() {
    let mut world = World::new();
    world.post(hourly("a", json!({})));
    assert_eq!(world.request("PUT /scheduler/job/a", None).0, 204);
    // Nobody leads for hours. Then the run that waits becomes that of the last due time.
    world.now.wall = world.now.wall.after(330 * MINUTE);
    world.succeed();
    world.advance(60 * MINUTE);
    let due = |run: &Run| match run.cause {
        Cause::Schedule(due) => due.count,
        _ => 0,
    };
    let counts: Vec<u64> = world.runs("a").iter().map(due).collect();
    assert_eq!(counts, [1, 4, 1]);
}

#[test]
fn a_run_has_all_its_attempts_and_counts_once() {
    let mut world = World::new();
    world.post(hourly("a", json!({ "retries": 1 })));
    for count in 1..=2 {
        world.advance(60 * MINUTE);
        world.run();
        assert_eq!(world.end("a", TaskFailed), 1);
        world.run();
        assert!(world.tasks().is_empty(), "it pauses");
        world.advance(MINUTE);
        world.run();
        let task = world.tasks_of("a").remove(0);
        assert!(task.contains(":1:a:"), "{task}");
        assert_eq!(world.get("job/a")["errorCount"], count - 1);
        world.end("a", TaskFailed);
        assert_eq!(world.get("job/a")["errorCount"], count);
        assert_eq!(world.runs("a").last().expect("a run").attempts.len(), 2);
    }
}

#[test]
fn a_job_that_may_not_run_twice_runs_again_when_it_has_ended() {
    let mut world = World::new();
    world.post(hourly("a", json!({})));
    world.post(hourly("b", json!({ "concurrent": true })));
    for _ in 0..3 {
        world.advance(60 * MINUTE);
        world.run();
    }
    assert_eq!(
        (world.tasks_of("a").len(), world.tasks_of("b").len()),
        (1, 3)
    );
    let summary = world.get("jobs/summary");
    assert_eq!(summary["jobs"][1]["state"], "3 running");
    world.end("a", TaskFinished);
    world.run();
    assert_eq!(
        world.tasks_of("a").len(),
        1,
        "one for both times that have passed"
    );
    world.end("a", TaskFinished);
    world.run();
    assert!(world.tasks_of("a").is_empty());
    let missed = Some(End::Skipped(Reason::Merged));
    let good = Some(End::Succeeded);
    assert_eq!(ends(&world, "a"), [good, missed, good]);
}

#[test]
fn the_last_run_disables_its_job_and_only_those_of_the_schedule_count() {
    let mut world = World::new();
    world.post(hourly(
        "a",
        json!({ "schedule": "R2/2026-01-01T01:00:00Z/PT1H" }),
    ));
    assert_eq!(world.request("PUT /scheduler/job/a", None).0, 204);
    world.run();
    world.end("a", TaskFinished);
    for is_disabled in [false, true] {
        assert_eq!(world.get("job/a")["disabled"], false);
        world.advance(60 * MINUTE);
        world.run();
        assert_eq!(world.end("a", TaskFinished), 1);
        assert_eq!(world.get("job/a")["disabled"], is_disabled);
    }
    // Whoever leads next tells it.
    world.succeed();
    let news = world.jobs.view().state.news;
    let news: Vec<_> = news
        .iter()
        .map(|(at, it)| (*at, it.event.clone()))
        .collect();
    let [(at, Event::Disabled(Why::Completed))] = &news[..] else {
        panic!("{news:?}");
    };
    world.step(Input::Ask(Ticket(0), Ask::Told(*at)));
    assert!(world.rows.keys().all(|it| !it.starts_with("news/")));
}

#[test]
fn a_diamond_runs_once_in_each_workflow_run() {
    let mut world = World::new();
    world.post(hourly("a", json!({})));
    for (name, parents) in [("b", vec!["a"]), ("c", vec!["a"]), ("d", vec!["b", "c"])] {
        world.post(json!({ "name": name, "command": "true", "parents": parents, "retries": 0 }));
    }
    world.advance(60 * MINUTE);
    world.run();
    world.end("a", TaskFinished);
    world.run();
    world.end("c", TaskFinished);
    world.end("b", TaskFailed);
    world.run();
    assert!(world.tasks().is_empty(), "d waits for b");
    // Tried again from where it failed: the rest follows.
    let failed = world.runs("b").remove(0).id;
    let line = format!("PUT /v1/scheduler/job/b/runs/{}", failed.at.0);
    assert_eq!(world.request(&line, None).0, 204);
    assert_eq!(world.request(&line, None).0, 409, "once is enough");
    world.succeed();
    world.run();
    world.end("b", TaskFinished);
    world.run();
    assert_eq!(world.end("d", TaskFinished), 1);
    // In the next one both run well, one after the other.
    world.advance(60 * MINUTE);
    world.run();
    for (job, next) in [("a", 0), ("b", 0), ("c", 1)] {
        assert_eq!(world.end(job, TaskFinished), 1, "{job}");
        world.run();
        assert_eq!(world.tasks_of("d").len(), next, "after {job}");
    }
    let flows: Vec<_> = world.runs("d").into_iter().map(|it| it.flow.job).collect();
    assert_eq!(flows, ["a".into(), "a".into()]);
}

#[test]
fn children_run_after_soft_errors_and_not_after_others() {
    let mut world = World::new();
    for (name, is_soft) in [("hard", false), ("soft", true)] {
        let job = json!({ "softError": is_soft, "retries": 0 });
        world.post(hourly(name, job));
        let child = format!("after-{name}");
        world.post(json!({ "name": child, "command": "true", "parents": [name] }));
    }
    world.post(json!({ "name": "off", "command": "true", "parents": ["soft"], "disabled": true }));
    world.advance(60 * MINUTE);
    world.run();
    world.end("hard", TaskFailed);
    world.end("soft", TaskFailed);
    world.run();
    assert!(world.tasks_of("after-hard").is_empty());
    assert_eq!(world.tasks_of("after-soft").len(), 1);
    assert_eq!(ends(&world, "off"), [Some(End::Skipped(Reason::Disabled))]);
}

#[test]
fn who_is_killed_is_not_tried_again() {
    let mut world = World::new();
    world.post(hourly("a", json!({ "concurrent": true })));
    for _ in 0..2 {
        world.advance(60 * MINUTE);
        world.run();
    }
    assert_eq!(
        world.request("DELETE /v1/scheduler/task/kill/a", None).0,
        204
    );
    let tasks = world.cluster.tasks.values();
    assert!(tasks.clone().count() == 2 && tasks.clone().all(|it| it.is_killed));
    // The next leader goes on with it.
    world
        .cluster
        .tasks
        .values_mut()
        .for_each(|it| it.is_killed = false);
    world.succeed();
    assert!(world.cluster.tasks.values().all(|it| it.is_killed));
    world.end("a", TaskKilled);
    world.advance(5 * MINUTE);
    world.run();
    assert!(world.tasks().is_empty());
    let job = world.get("job/a");
    assert_eq!(
        (&job["errorCount"], &job["successCount"]),
        (&json!(0), &json!(0))
    );
}

#[test]
fn an_agent_that_is_lost_has_some_time_to_come_back() {
    let mut world = World::new();
    world.post(hourly("a", json!({})));
    world.post(hourly("b", json!({})));
    world.advance(60 * MINUTE);
    world.run();
    world.cluster.agents.get_mut("one").expect("it").is_reached = false;
    world.cluster.add("two", "cpus:8;mem:8192;disk:8192", "");
    let (a, b) = (world.tasks_of("a").remove(0), world.tasks_of("b").remove(0));
    world.cluster.tell_of(&a, None);
    world.cluster.tell_of(&b, None);
    world.deliver();
    world.advance(4 * MINUTE);
    world.run();
    assert_eq!(world.tasks().len(), 2, "nothing runs twice");
    // One is back in time.
    world.cluster.agents.get_mut("one").expect("it").is_reached = true;
    world.cluster.tell_of(&a, None);
    world.deliver();
    world.advance(3 * MINUTE);
    world.run();
    assert_eq!(
        (world.tasks_of("a").len(), world.tasks_of("b").len()),
        (1, 2)
    );
    world.cluster.tell_of(&b, None);
    world.deliver();
    assert!(
        world.cluster.tasks[&b].is_killed,
        "its run has another task"
    );
    assert!(!world.cluster.tasks[&a].is_killed);
}

#[test]
fn a_run_that_takes_too_long_has_failed() {
    let mut world = World::new();
    world.post(hourly("a", json!({ "maxCompletionTime": 90 })));
    world.advance(60 * MINUTE);
    world.run();
    // It goes by no clock that somebody can set.
    world.now.wall = world.now.wall.after(30 * MINUTE);
    world.advance(MINUTE);
    assert!(world.cluster.tasks.values().all(|it| !it.is_killed));
    world.advance(MINUTE);
    assert!(world.cluster.tasks.values().all(|it| it.is_killed));
    world.end("a", TaskKilled);
    assert_eq!(ends(&world, "a"), [Some(End::Failed)]);
}

#[test]
fn a_job_without_a_schedule_runs_once_at_once() {
    let mut world = World::new();
    world.post(json!({ "name": "now", "command": "true" }));
    world.run();
    assert_eq!(world.end("now", TaskFinished), 1);
    world.advance(48 * 60 * MINUTE);
    world.run();
    assert!(world.tasks().is_empty());
    assert_eq!(world.get("job/now")["disabled"], true);
    // By hand it still runs.
    let line = "PUT /v1/scheduler/job/now?arguments=a/b%20c";
    assert_eq!(world.request(line, None).0, 204);
    world.run();
    let task = world.tasks_of("now").remove(0);
    assert!(!task.contains('/'), "{task}");
    let command = world.cluster.tasks[&task].info.command.clone();
    assert_eq!(command.expect("a command").value(), "true a/b c");
}

#[test]
fn one_who_fits_nowhere_keeps_nobody_waiting() {
    let mut world = World::new();
    world.post(json!({ "name": "large", "command": "true", "cpus": 100, "highPriority": true }));
    world.post(json!({ "name": "small", "command": "true" }));
    world.run();
    assert_eq!(
        (world.tasks_of("large").len(), world.tasks_of("small").len()),
        (0, 1)
    );
    let waits = world.get("job/large/runs");
    assert_eq!(waits[0]["waitsFor"]["reason"], "InsufficientCpus");
    assert_eq!(world.request("DELETE /scheduler/task/all", None).0, 204);
    assert_eq!(
        ends(&world, "large"),
        [Some(End::Skipped(Reason::Cancelled))]
    );
}

#[test]
fn only_some_runs_are_remembered() {
    let mut world = World::new();
    world.settings.kept_runs = 3;
    world.succeed();
    world.post(hourly("a", json!({})));
    for _ in 0..6 {
        world.advance(60 * MINUTE);
        world.run();
        world.end("a", TaskFinished);
    }
    assert_eq!(world.runs("a").len(), 3);
    let rows = world.rows.keys().filter(|it| it.starts_with("runs/"));
    assert_eq!(rows.count(), 3);
    assert_eq!(world.get("job/a")["successCount"], 6);
    assert!(
        world
            .runs("a")
            .iter()
            .all(|it| matches!(it.state, State::Over { .. }))
    );
}

#[test]
fn a_container_has_the_ports_of_the_machine_that_it_names() {
    let mut world = World::new();
    let mapping = |host: u16| json!({ "hostPort": host, "containerPort": 80, "protocol": "tcp" });
    let networks = json!([{ "name": "n", "portMappings": [mapping(31_005), mapping(0)] }]);
    let container =
        json!({ "type": "DOCKER", "image": "i", "network": "BRIDGE", "networkInfos": networks });
    world.post(hourly("a", json!({ "container": container })));
    world.request("PUT /v1/scheduler/job/a", None);
    world.run();
    assert!(world.tasks_of("a").is_empty(), "no agent has ports");
    let waits = world.get("job/a/runs")[0]["waitsFor"].clone();
    assert_eq!(waits["reason"], "InsufficientPorts");

    let resources = "cpus:1;mem:1024;disk:1024;ports:[31004-31006]";
    world.cluster.add("two", resources, "");
    world.run();
    let tasks = world.tasks_of("a");
    let task = &world.cluster.tasks[&tasks[0]].info;
    let docker = task.container.as_ref().and_then(|it| it.docker.clone());
    let mapped = docker.expect("a container").port_mappings;
    let mapped: Vec<u32> = mapped.iter().map(|it| it.host_port).collect();
    assert_eq!(mapped[0], 31_005);
    assert!([31_004, 31_006].contains(&mapped[1]), "{mapped:?}");
    let ranges = task.resources.iter().flat_map(|it| &it.ranges);
    let held: u64 = ranges
        .flat_map(|it| &it.range)
        .map(|it| it.end - it.begin + 1)
        .sum();
    assert_eq!(held, 2);
}

/// Jobs after one another: `a`, then `b` and `c`, then `d` after both.
fn diamond() -> World {
    let mut world = World::new();
    world.post(hourly("a", json!({})));
    for (name, parents) in [("b", vec!["a"]), ("c", vec!["a"]), ("d", vec!["b", "c"])] {
        world.post(json!({ "name": name, "command": "true", "parents": parents, "retries": 0 }));
    }
    world
}

/// Whichever of the two ends first, one run of `b` is enough for both who want it, and `d` comes once.
#[test]
fn a_run_that_was_wanted_by_hand_counts_for_what_comes_after() {
    for first in ["b", "c"] {
        let mut world = diamond();
        world.advance(60 * MINUTE);
        world.run();
        // It waits for an offer when its parent has ended.
        assert_eq!(world.request("PUT /scheduler/job/b", None).0, 204);
        world.end("a", TaskFinished);
        world.run();
        let second = if first == "b" { "c" } else { "b" };
        assert_eq!(world.end(first, TaskFinished), 1);
        world.run();
        assert!(world.runs("d").is_empty(), "{first}");
        assert_eq!(world.end(second, TaskFinished), 1);
        world.run();
        assert_eq!(world.end("d", TaskFinished), 1, "{first}");
        assert_eq!(ends(&world, "d"), [Some(End::Succeeded)]);
    }
}

/// Both parents take so long that each runs in every other workflow run alone, and never in the same one.
#[test]
fn parents_out_of_step_still_have_children() {
    let mut world = diamond();
    world.advance(60 * MINUTE);
    world.run();
    world.end("a", TaskFinished);
    world.run();
    // The next ones of both wait, until only one of them can go on.
    for (ready, done) in [("b", 0), ("c", 1), ("b", 1), ("c", 2), ("b", 2), ("c", 3)] {
        for _ in 0..2 {
            world.advance(60 * MINUTE);
            world.run();
            world.end("a", TaskFinished);
        }
        assert_eq!(world.end(ready, TaskFinished), 1);
        world.run();
        world.end("d", TaskFinished);
        assert_eq!(ends(&world, "d").len(), done, "after {ready}");
    }
}

#[test]
fn repetitions_are_not_used_up_by_waiting() {
    let mut world = World::new();
    let schedule = "R3/2026-01-01T01:00:00Z/PT1H";
    world.post(hourly("a", json!({ "schedule": schedule })));
    // Nobody offers anything for hours.
    for _ in 0..5 {
        world.advance(60 * MINUTE);
    }
    for left in (0..3).rev() {
        world.run();
        assert_eq!(world.end("a", TaskFinished), 1, "{left} are left");
        assert_eq!(world.get("job/a")["disabled"], left == 0);
        world.advance(60 * MINUTE);
    }
}

#[test]
fn a_run_by_hand_does_not_keep_a_schedule_from_its_end() {
    let mut world = World::new();
    let once = json!({ "schedule": "R1/2026-01-01T01:00:00Z/PT1H" });
    world.post(hourly("a", once.clone()));
    world.post(hourly("b", once));
    // One waits when the last time comes, and is for both.
    assert_eq!(world.request("PUT /scheduler/job/a", None).0, 204);
    world.advance(60 * MINUTE);
    world.run();
    assert_eq!(world.end("a", TaskFinished), 1);
    assert_eq!(world.get("job/a")["disabled"], true);
    // The other still waits when the last one ends.
    assert_eq!(world.request("PUT /scheduler/job/b", None).0, 204);
    assert_eq!(world.end("b", TaskFinished), 1);
    assert_eq!(world.get("job/b")["disabled"], true);
    world.run();
    assert_eq!(world.end("b", TaskFinished), 1);
}

#[test]
fn who_was_disabled_for_a_week_does_not_run_all_of_it() {
    let mut world = World::new();
    world.post(hourly(
        "a",
        json!({ "misfirePolicy": "ALL", "disabled": true }),
    ));
    world.advance(7 * 24 * 60 * MINUTE);
    let line = "DELETE /tepui/v1/disabled/a";
    let answer = world.request(line, None);
    assert!(answer.0 < 300, "{answer:?}");
    for expected in [1, 0] {
        world.run();
        assert_eq!(world.end("a", TaskFinished), expected);
    }
}
