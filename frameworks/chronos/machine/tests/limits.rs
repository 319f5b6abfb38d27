//! What clients may ask for, and what is said to those who want more.

mod support;

use serde_json::{Value, json};
use support::World;
use tepui_driver_machine::{Output, Write};
use tepui_model::wire::TaskState::*;

/// A refusal's text.
fn refused(world: &mut World, line: &str, body: &Value) -> String {
    let (status, text) = world.request(line, Some(body));
    assert_eq!(status, 400, "{line}: {text}");
    text
}

#[test]
fn lists_have_bounds_before_anything_is_made_of_them() {
    let mut world = World::new();
    let calendar = "PUT /v1/scheduler/calendars/x";
    let text = refused(&mut world, calendar, &json!(vec!["SAT"; 1_001]));
    assert!(text.contains("more than 1000 days"), "{text}");
    assert_eq!(
        world.request(calendar, Some(&json!(vec!["SAT"; 400]))).0,
        204
    );

    let job = |more: Value| {
        let mut job =
            json!({ "name": "a", "command": "true", "schedule": "R/2026-01-01T01:00:00Z/PT1H" });
        let fields = more.as_object().expect("an object");
        fields.iter().for_each(|(key, it)| job[key] = it.clone());
        job
    };
    for (more, expected) in [
        (
            json!({ "excludedCalendars": ["x", "x", "x"] }),
            "more than 1000 days",
        ),
        (
            json!({ "excludedCalendars": vec!["x"; 10_001] }),
            "has 10001 items",
        ),
        (json!({ "uris": vec!["x"; 10_001] }), "has 10001 items"),
    ] {
        let text = refused(&mut world, "POST /v1/scheduler/iso8601", &job(more));
        assert!(text.contains(expected), "{text}");
    }
    // A day more in a calendar is one more for each job that uses it.
    world.post(job(json!({ "excludedCalendars": ["x", "x"] })));
    let text = refused(&mut world, calendar, &json!(vec!["SAT"; 501]));
    assert!(text.contains("'a': more than 1000 days"), "{text}");

    let parents: Vec<String> = (0..1_001).map(|it| format!("p{it}")).collect();
    let child = json!({ "name": "c", "command": "true", "parents": parents });
    let text = refused(&mut world, "POST /v1/scheduler/dependency", &child);
    assert!(text.contains("names 1001 jobs"), "{text}");
}

#[test]
fn what_owners_are_to_be_told_of_a_large_job_is_small() {
    let mut world = World::new();
    let long = "x".repeat(200_000);
    world.post(json!({
        "name": "a", "command": long, "description": long, "uris": [long], "retries": 0,
        "schedule": "R1/2026-01-01T00:00:00Z/PT1H",
    }));
    world.run();
    assert_eq!(world.end("a", TaskFailed), 1);
    let news = world
        .rows
        .iter()
        .filter(|(name, _)| name.starts_with("news/"));
    let sizes: Vec<usize> = news.map(|(_, it)| it.value.len()).collect();
    assert!(
        !sizes.is_empty() && sizes.iter().all(|it| *it < 20_000),
        "{sizes:?}"
    );
}

#[test]
fn large_jobs_that_are_due_together_are_written_one_after_the_other() {
    let mut world = World::new();
    let long = "x".repeat(800_000);
    let names: Vec<String> = (0..20).map(|it| format!("j{it}")).collect();
    for name in &names {
        world.post(json!({
            "name": name, "command": "true", "description": long,
            "schedule": "R/2026-01-01T00:00:10Z/PT1H",
        }));
    }
    let mut steps = 0;
    while names.iter().any(|it| world.runs(it).is_empty()) {
        world.output = Output::default();
        world.wake();
        let rows = world.output.write.iter().map(|it| match it {
            Write::Put(row) => row.value.len(),
            Write::Remove(_) => 0,
        });
        let bytes: usize = rows.sum();
        assert!(bytes < 4 << 20, "a step of {bytes} bytes");
        steps += 1;
        assert!(steps < 100, "some never have their turn");
    }
}

#[test]
fn a_thousand_runs_of_a_job_may_wait() {
    let mut world = World::new();
    world.is_checked = false;
    world.post(json!({
        "name": "a", "command": "true", "schedule": "R0/2026-01-01T00:00:00Z/PT1H",
    }));
    let line = "POST /v1/scheduler/job/a/runs";
    let mut start = |given: Value| world.request(line, Some(&given)).0;
    assert_eq!(start(json!({ "arguments": vec![""; 100_000] })), 400);
    for number in 0..1_000 {
        assert_eq!(start(json!({ "arguments": [number.to_string()] })), 201);
    }
    assert_eq!(start(json!({ "arguments": ["more"] })), 409);
    assert_eq!(
        start(json!({ "arguments": ["7"] })),
        201,
        "it waits already"
    );
}
