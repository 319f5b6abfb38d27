//! Whatever jobs do, what is stored of them has room: who leads has to store what happens.

mod support;

use serde_json::{Value, json};
use std::time::Duration;
use support::World;
use tepui_chronos_machine::runs::{End, Reason};
use tepui_driver_machine::{Row, Scheduler, Write};
use tepui_model::wire::TaskState::*;

const SECOND: Duration = Duration::from_secs(1);

/// As the masters count.
fn used(world: &World) -> u64 {
    let rows = world.rows.iter();
    let cost = |(name, it): (&String, &Row)| (160 + name.len() + it.value.len()) as u64;
    rows.map(cost).sum()
}

fn open(world: &World, job: &str) -> usize {
    let runs = world.runs(job);
    runs.iter().filter(|it| !it.is_over()).count()
}

/// Each run fails at once, and waits for a year.
fn hopeless(name: &str) -> Value {
    json!({
        "name": name, "command": "false", "schedule": "R//PT1S", "concurrent": true,
        "retries": i32::MAX, "retryDelay": 31_536_000,
    })
}

#[test]
fn a_job_has_a_thousand_open_runs_at_most() {
    let mut world = World::new();
    world.is_checked = false;
    world.post(hopeless("a"));
    for _ in 0..1_010 {
        world.advance(SECOND);
        world.offer();
        world.end("a", TaskFailed);
    }
    assert_eq!(open(&world, "a"), 1_000);
    let last = world.runs("a").pop().and_then(|it| it.end());
    assert_eq!(last, Some(End::Skipped(Reason::TooMany)));
    assert!(
        world.runs("a").len() < 1_010,
        "one entry says it of several"
    );
    let (status, text) = world.request("POST /v1/scheduler/job/a/runs", None);
    assert_eq!(status, 409, "{text}");

    // Its children have a bound, too.
    world.post(json!({ "name": "b", "command": "true", "schedule": "R0//PT1S" }));
    let mut child = hopeless("a");
    child["parents"] = json!(["b"]);
    child["schedule"] = Value::Null;
    world.post(child);
    assert_eq!(world.request("PUT /v1/scheduler/job/b", None).0, 204);
    world.run();
    assert_eq!(world.end("b", TaskFinished), 1);
    assert_eq!(open(&world, "a"), 1_000);
}

#[test]
fn jobs_that_fail_for_ever_leave_room() {
    let mut world = World::new();
    world.is_checked = false;
    world.settings.state_quota = 300_000;
    world.succeed();
    let names: Vec<String> = (0..10).map(|it| format!("j{it}")).collect();
    names.iter().for_each(|it| world.post(hopeless(it)));
    for _ in 0..100 {
        world.advance(SECOND);
        world.offer();
        for name in &names {
            world.end(name, TaskFailed);
        }
        assert!(used(&world) < 300_000);
    }
    assert!(used(&world) > 250_000);
    // Whoever leads next is no worse off, and what is in the way can go.
    world.succeed();
    for name in &names {
        let line = format!("DELETE /v1/scheduler/job/{name}");
        assert_eq!(world.request(&line, None).0, 204);
    }
    assert!(used(&world) < 20_000, "news for their owners are left");
}

#[test]
fn many_jobs_that_are_due_at_once_all_have_their_turn() {
    let mut world = World::new();
    world.is_checked = false;
    let quota = 300_000;
    world.settings.state_quota = quota;
    // They have a bound of their own, which is for larger quotas.
    world.settings.has_news = false;
    world.succeed();
    let line = "POST /v1/scheduler/iso8601";
    let daily = |it: usize| json!({ "name": format!("j{it}"), "command": "true", "retries": 0, "schedule": "R/2026-01-01T01:00:00Z/P1D" });
    let count = (0..).find(|it| world.request(line, Some(&daily(*it))).0 == 507);
    let count = count.expect("a full store");
    // What is said of each in the end makes them larger, too.
    for end in [TaskFinished, TaskFailed, TaskFinished, TaskFailed] {
        world.advance(24 * 3_600 * SECOND);
        for _ in 0..count {
            world.run();
            assert!(used(&world) < quota);
            for task in world.tasks() {
                world.set(&task, end);
            }
        }
    }
    let jobs = world.jobs_by_name();
    let tallies = jobs.values().map(|it| &it.tally);
    let ends: Vec<_> = tallies
        .map(|it| (it.success_count, it.error_count))
        .collect();
    assert!(ends.iter().all(|it| *it == (2, 2)), "{ends:?}");
}

#[test]
fn children_of_many_that_are_due_at_once_have_their_turn() {
    let mut world = World::new();
    world.is_checked = false;
    let quota = 300_000;
    world.settings.state_quota = quota;
    world.succeed();
    let daily = json!({ "command": "true", "schedule": "R/2026-01-01T01:00:00Z/P1D" });
    let mut post = |name: String, mut job: Value| {
        job["name"] = name.into();
        let line = match job["parents"].is_null() {
            true => "POST /v1/scheduler/iso8601",
            false => "POST /v1/scheduler/dependency",
        };
        world.request(line, Some(&job)).0 != 507
    };
    let is_there = |it: &usize| {
        let child = json!({ "command": "true", "parents": [format!("p{it}")] });
        post(format!("p{it}"), daily.clone())
            && post(format!("a{it}"), child.clone())
            && post(format!("b{it}"), child)
    };
    let count = (0..).take_while(is_there).count();
    world.advance(24 * 3_600 * SECOND);
    for _ in 0..4 * count {
        world.run();
        assert!(used(&world) < quota);
        for task in world.tasks() {
            world.set(&task, TaskFinished);
        }
    }
    let jobs = world.jobs_by_name();
    let successes = |it: usize| {
        ["p", "a", "b"].map(|job| jobs[format!("{job}{it}").as_str()].tally.success_count)
    };
    let all: Vec<[i64; 3]> = (0..count).map(successes).collect();
    assert!(all.iter().all(|it| *it == [1; 3]), "{all:?}");
}

#[test]
fn a_run_does_not_end_without_room_for_its_children() {
    for (wait, successes, is_changed) in [(60, 1, false), (60, 1, true), (3_700, 0, false)] {
        let mut world = World::new();
        world.post(
            json!({ "name": "a", "command": "true # shorter later", "schedule": "R1//PT1S" }),
        );
        world.post(json!({ "name": "b", "command": "true", "parents": ["a"] }));
        world.run();
        let others = Row {
            name: "others".to_owned(),
            value: vec![0; world.settings.state_quota as usize / 100 * 96].into(),
        };
        world.jobs.room().note(&[Write::Put(others)]);
        assert_eq!(world.end("a", TaskFinished), 1);
        if is_changed {
            // From now on somebody reports what comes of its runs, but not of this one.
            world.post(
                json!({ "name": "a", "command": "true", "schedule": "R0//PT1S", "async": true }),
            );
        }
        world.advance(wait * SECOND);
        world.run();
        assert_eq!((open(&world, "a"), open(&world, "b")), (successes, 0));
        let others = Write::Remove("others".to_owned());
        world.jobs.room().note(&[others]);
        world.advance(2 * SECOND);
        world.run();
        assert_eq!(world.end("b", TaskFinished), successes);
        assert_eq!(world.jobs_by_name()["a"].tally.success_count, 1);
    }
}

#[test]
fn what_is_over_makes_room_for_what_is_due() {
    let mut world = World::new();
    let quota = 300_000;
    world.settings.state_quota = quota;
    world.succeed();
    for it in 0..50 {
        let name = format!("j{it}");
        world.post(json!({ "name": name, "command": "true", "schedule": "R1//PT1S" }));
        world.run();
        assert_eq!(world.end(&name, TaskFinished), 1);
    }
    world.post(
        json!({ "name": "due", "command": "true", "schedule": "R/2026-01-02T00:00:00Z/P1D" }),
    );
    let others = Row {
        name: "others".to_owned(),
        value: vec![0; (quota / 100 * 96 - used(&world)) as usize].into(),
    };
    world.jobs.room().note(&[Write::Put(others)]);
    world.advance(24 * 3_600 * SECOND);
    world.run();
    assert_eq!(world.end("due", TaskFinished), 1);
}

#[test]
fn a_parent_of_all_leaves_room() {
    let mut world = World::new();
    world.is_checked = false;
    let quota = 300_000;
    world.settings.state_quota = quota;
    world.succeed();
    world.post(json!({ "name": "a", "command": "true", "schedule": "R0//PT1S" }));
    let line = "POST /v1/scheduler/dependency";
    let child =
        |it: usize| json!({ "name": format!("j{it}"), "command": "true", "parents": ["a"] });
    let count = (0..).find(|it| world.request(line, Some(&child(*it))).0 == 507);
    let count = count.expect("a full store");
    assert_eq!(world.request("PUT /v1/scheduler/job/a", None).0, 204);
    for _ in 0..count {
        world.run();
        assert!(used(&world) < quota);
        for task in world.tasks() {
            world.set(&task, TaskFinished);
        }
    }
    let jobs = world.jobs_by_name();
    let successes = jobs.values().filter(|it| it.tally.success_count == 1);
    let successes = successes.count();
    assert!(
        successes > 20 && world.tasks().is_empty(),
        "{successes} of {count}"
    );
    assert!(jobs.keys().all(|it| open(&world, it) == 0));
}

#[test]
fn nothing_is_started_without_room_and_everything_when_there_is_some() {
    let mut world = World::new();
    let daily =
        |name| json!({ "name": name, "command": "true", "schedule": "R/2026-01-01T00:01:00Z/P1D" });
    world.post(daily("due"));
    world.post(daily("wanted"));
    assert_eq!(world.request("PUT /v1/scheduler/job/wanted", None).0, 204);
    let quota = world.settings.state_quota;
    let others = Row {
        name: "others".to_owned(),
        value: vec![0; quota as usize / 100 * 96].into(),
    };
    world.jobs.room().note(&[Write::Put(others)]);
    world.advance(120 * SECOND);
    world.run();
    assert!(world.tasks().is_empty());
    assert_eq!((open(&world, "due"), open(&world, "wanted")), (0, 1));
    let waits = world.get("job/wanted/runs")[0]["waitsFor"].clone();
    let reason = waits["reason"].as_str().unwrap_or_default();
    assert!(reason.contains("--state_quota"), "{waits}");
    let waits = world.get("job/due/runs")[0]["waitsFor"].clone();
    let reason = waits["reason"].as_str().unwrap_or_default();
    assert!(reason.contains("--state_quota"), "{waits}");
    let (status, text) = world.request("PUT /v1/scheduler/job/due", None);
    assert!(
        status == 507 && text.contains("--state_quota"),
        "{status} {text}"
    );

    let others = Write::Remove("others".to_owned());
    world.jobs.room().note(&[others]);
    world.run();
    assert_eq!(
        (
            world.end("due", TaskFinished),
            world.end("wanted", TaskFinished)
        ),
        (1, 1)
    );
}

#[test]
fn former_definitions_make_room() {
    let mut world = World::new();
    world.settings.state_quota = 4 << 20;
    world.succeed();
    let long = "x".repeat(60_000);
    for image in 0..5 {
        for job in 0..40 {
            let command = format!("echo {image} {long}");
            let name = format!("j{job}");
            world.post(json!({ "name": name, "command": command, "schedule": "R0//PT1S" }));
        }
    }
    assert!(used(&world) < (4 << 20) / 100 * 80, "{}", used(&world));
    assert_eq!(world.request("PUT /v1/scheduler/job/j0", None).0, 204);
    world.run();
    assert_eq!(world.end("j0", TaskFinished), 1);
}

#[test]
fn what_owners_are_told_is_short() {
    let mut world = World::new();
    let owner = "somebody@example.org,".repeat(10_000);
    world.post(
        json!({ "name": "a", "command": "false", "schedule": "R1//PT1S", "retries": 0,
        "owner": owner, "ownerName": owner, "lastError": owner }),
    );
    world.run();
    assert_eq!(world.end("a", TaskFailed), 1);
    let rows = world.rows.iter().filter(|it| it.0.starts_with("news/"));
    let lengths: Vec<usize> = rows.map(|it| it.1.value.len()).collect();
    assert_eq!(lengths.len(), 1);
    assert!(lengths[0] < 20_000, "{lengths:?}");
}

#[test]
fn a_parent_whose_children_would_inherit_too_much_stays() {
    let mut world = World::new();
    world.is_checked = false;
    let name = |parent: usize, number: usize| format!("{parent}-{number:0>190}");
    for parent in 0..5 {
        let parents: Vec<String> = (0..1_000).map(|it| name(parent, it)).collect();
        world.post(json!({ "name": format!("p{parent}"), "command": "true", "parents": parents }));
    }
    world
        .post(json!({ "name": "c", "command": "true", "parents": ["p0", "p1", "p2", "p3", "p4"] }));
    let delete = |world: &mut World, query: &str| {
        let statuses = (0..5).map(|it| {
            let line = format!("DELETE /v1/scheduler/job/p{it}{query}");
            world.request(&line, None).0
        });
        statuses.collect::<Vec<u16>>()
    };
    let inherited = delete(&mut world, "");
    assert!(
        inherited.contains(&409) && inherited[0] == 204,
        "{inherited:?}"
    );
    let detached = delete(&mut world, "?children=detach");
    assert!(detached.contains(&204), "{detached:?}");
    assert_eq!(world.jobs_by_name().len(), 1);
}

#[test]
fn what_is_left_of_a_job_counts_for_no_other_of_its_name() {
    let mut world = World::new();
    world.post(json!({ "name": "a", "command": "true", "schedule": "R1//PT1S" }));
    world.run();
    assert_eq!(world.request("DELETE /v1/scheduler/job/a", None).0, 204);
    world.post(json!({ "name": "a", "command": "true", "schedule": "R0//PT1S" }));
    assert_eq!(
        world.request("DELETE /v1/scheduler/task/kill/a", None).0,
        204
    );
    assert_eq!(world.end("a", TaskFinished), 1);
    assert_eq!(world.jobs_by_name()["a"].tally.success_count, 0);
}
