//! Tests request limits and the errors returned when they are exceeded.

use crate::support::ChronosHarness;
use serde_json::{Value, json};
use tepui_framework_machine::{RecordWrite, SchedulerOutput};
use tepui_model::wire::TaskState::*;

/// Sends a request, asserts that it fails with status 400, and returns the response body.
fn expect_bad_request(harness: &mut ChronosHarness, request_line: &str, body: &Value) -> String {
    let (status, text) = harness.request(request_line, Some(body));
    assert_eq!(status, 400, "{request_line}: {text}");
    text
}

#[test]
fn oversized_lists_are_rejected_before_processing() {
    let mut harness = ChronosHarness::new();
    let calendar = "PUT /v1/scheduler/calendars/x";
    let text = expect_bad_request(&mut harness, calendar, &json!(vec!["SAT"; 1_001]));
    assert!(text.contains("more than 1000 days"), "{text}");
    assert_eq!(
        harness.request(calendar, Some(&json!(vec!["SAT"; 400]))).0,
        204
    );

    let job = |extra_fields: Value| {
        let mut job =
            json!({ "name": "a", "command": "true", "schedule": "R/2026-01-01T01:00:00Z/PT1H" });
        let fields = extra_fields.as_object().expect("an object");
        fields.iter().for_each(|(key, it)| job[key] = it.clone());
        job
    };
    for (extra_fields, expected) in [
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
        let text = expect_bad_request(
            &mut harness,
            "POST /v1/scheduler/iso8601",
            &job(extra_fields),
        );
        assert!(text.contains(expected), "{text}");
    }
    // A calendar's entries count against the limit of every job that uses it.
    harness.post_job(job(json!({ "excludedCalendars": ["x", "x"] })));
    let text = expect_bad_request(&mut harness, calendar, &json!(vec!["SAT"; 501]));
    assert!(text.contains("'a': more than 1000 days"), "{text}");

    let parents: Vec<String> = (0..1_001).map(|it| format!("p{it}")).collect();
    let child = json!({ "name": "c", "command": "true", "parents": parents });
    let text = expect_bad_request(&mut harness, "POST /v1/scheduler/dependency", &child);
    assert!(text.contains("names 1001 jobs"), "{text}");
}

#[test]
fn notification_for_large_job_is_small() {
    let mut harness = ChronosHarness::new();
    let long = "x".repeat(200_000);
    harness.post_job(json!({
        "name": "a", "command": long, "description": long, "uris": [long], "retries": 0,
        "schedule": "R1/2026-01-01T00:00:00Z/PT1H",
    }));
    harness.launch_pending();
    assert_eq!(harness.end_tasks("a", TaskFailed), 1);
    let notifications = harness
        .records
        .iter()
        .filter(|(name, _)| name.starts_with("news/"));
    let sizes: Vec<usize> = notifications.map(|(_, it)| it.value.len()).collect();
    assert!(
        !sizes.is_empty() && sizes.iter().all(|it| *it < 20_000),
        "{sizes:?}"
    );
}

#[test]
fn large_jobs_due_together_are_written_in_separate_steps() {
    let mut harness = ChronosHarness::new();
    let long = "x".repeat(800_000);
    let names: Vec<String> = (0..20).map(|it| format!("j{it}")).collect();
    for name in &names {
        harness.post_job(json!({
            "name": name, "command": "true", "description": long,
            "schedule": "R/2026-01-01T00:00:10Z/PT1H",
        }));
    }
    let mut steps = 0;
    while names.iter().any(|it| harness.runs(it).is_empty()) {
        harness.output = SchedulerOutput::default();
        harness.advance_to_next_deadline();
        let record_sizes = harness.output.writes.iter().map(|it| match it {
            RecordWrite::Put(record) => record.value.len(),
            RecordWrite::Remove(_) => 0,
        });
        let bytes: usize = record_sizes.sum();
        assert!(bytes < 4 << 20, "a step of {bytes} bytes");
        steps += 1;
        assert!(steps < 100, "some jobs are never started");
    }
}

#[test]
fn at_most_1000_runs_are_queued_per_job() {
    let mut harness = ChronosHarness::new();
    harness.checks_invariants = false;
    harness.post_job(json!({
        "name": "a", "command": "true", "schedule": "R0/2026-01-01T00:00:00Z/PT1H",
    }));
    let request_line = "POST /v1/scheduler/job/a/runs";
    let mut start = |overrides: Value| harness.request(request_line, Some(&overrides)).0;
    assert_eq!(start(json!({ "arguments": vec![""; 100_000] })), 400);
    for number in 0..1_000 {
        assert_eq!(start(json!({ "arguments": [number.to_string()] })), 201);
    }
    assert_eq!(start(json!({ "arguments": ["more"] })), 409);
    assert_eq!(
        start(json!({ "arguments": ["7"] })),
        201,
        "an identical run is already queued"
    );
}
