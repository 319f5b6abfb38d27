//! Tests job history: previous versions, retried runs, per-run overrides and calendars.

use crate::support::ChronosHarness;
use serde_json::{Value, json};
use std::time::Duration;
use tepui_model::wire::TaskState::*;

const HOUR: Duration = Duration::from_secs(3_600);

fn hourly(command: &str) -> Value {
    json!({ "name": "a", "command": command, "schedule": "R/2026-01-01T01:00:00Z/PT1H" })
}

fn versions(harness: &mut ChronosHarness) -> Vec<Value> {
    let versions = harness.get_json("job/a/versions");
    versions.as_array().expect("a list").clone()
}

#[test]
fn previous_version_can_be_restored() {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly("one"));
    harness.advance(HOUR);
    harness.launch_pending();
    harness.end_tasks("a", TaskFinished);
    // Resubmitting the job as it was returned creates no new version.
    let job = harness.get_json("job/a");
    harness.post_job(job.clone());
    assert_eq!(versions(&mut harness).len(), 1);
    let mut daily = hourly("two");
    daily["schedule"] = "R/2026-01-02T00:00:00Z/P1D".into();
    daily["successCount"] = 1.into();
    harness.post_job(daily);
    harness.advance(5 * HOUR);
    harness.fail_over();
    let history = versions(&mut harness);
    let changed = json!([
        { "field": "command", "from": "one", "to": "two" },
        { "field": "schedule", "from": "R/2026-01-01T01:00:00Z/PT1H", "to": "R/2026-01-02T00:00:00Z/P1D" },
    ]);
    assert_eq!(history[0]["changed"], changed);
    assert_eq!((history.len(), &history[1]["changed"]), (2, &Value::Null));

    let first = format!("/v1/scheduler/job/a/versions/{}", history[1]["version"]);
    let (status, text) = harness.request(&format!("GET {first}"), None);
    assert!(status == 200 && text.contains("one"), "{text}");
    assert_eq!(harness.request(&format!("PUT {first}"), None).0, 204);
    let job = harness.get_json("job/a");
    assert_eq!(
        (&job["command"], &job["successCount"]),
        (&json!("one"), &json!(1))
    );
    harness.launch_pending();
    assert!(
        harness.tasks().is_empty(),
        "due times from before the restore must not run"
    );
    harness.advance(HOUR);
    harness.launch_pending();
    assert_eq!(harness.tasks_of("a").len(), 1);
    for invalid_request in [
        "PUT /v1/scheduler/job/a/versions/1",
        "GET /v1/scheduler/job/a/versions/x",
    ] {
        assert_eq!(
            harness.request(invalid_request, None).0,
            400,
            "{invalid_request}"
        );
    }
}

#[test]
fn restored_version_uses_current_calendars() {
    let mut harness = ChronosHarness::new();
    let calendar = "PUT /v1/scheduler/calendars/x";
    let before = json!(["2026-01-02", "2026-01-03"]);
    assert_eq!(harness.request(calendar, Some(&before)).0, 204);
    let daily = json!({
        "name": "a", "command": "one", "schedule": "R/2026-01-02T00:00:00Z/P1D", "excludedCalendars": ["x"],
    });
    harness.post_job(daily);
    harness.post_job(hourly("two"));
    assert_eq!(
        harness.request(calendar, Some(&json!(["2026-01-04"]))).0,
        204
    );
    let first = versions(&mut harness)[1]["version"].clone();
    let restore = format!("PUT /v1/scheduler/job/a/versions/{first}");
    assert_eq!(harness.request(&restore, None).0, 204);
    let (_, upcoming) = harness.request("GET /tepui/v1/coming/a?count=3", None);
    let days = ["2026-01-02", "2026-01-03", "2026-01-05"];
    assert!(days.iter().all(|it| upcoming.contains(it)), "{upcoming}");

    harness.post_job(hourly("two"));
    assert_eq!(
        harness.request("DELETE /v1/scheduler/calendars/x", None).0,
        204
    );
    let (status, text) = harness.request(&restore, None);
    assert!(status == 400 && text.contains("'x'"), "{status} {text}");
}

#[test]
fn versions_are_capped_and_deleted_with_job() {
    let mut harness = ChronosHarness::new();
    (0..20).for_each(|it| harness.post_job(hourly(&it.to_string())));
    assert_eq!(
        versions(&mut harness).len(),
        1 + harness.settings.retained_versions
    );
    let version_records = |harness: &ChronosHarness| {
        let version_records = harness
            .records
            .keys()
            .filter(|it| it.starts_with("versions/"));
        version_records.count()
    };
    assert_eq!(
        version_records(&harness),
        harness.settings.retained_versions
    );
    assert_eq!(harness.request("DELETE /v1/scheduler/job/a", None).0, 204);
    assert_eq!(version_records(&harness), 0);
}

#[test]
fn new_jobs_cannot_use_quota_reserved_for_runs() {
    let mut harness = ChronosHarness::new();
    harness.settings.state_quota = 100_000;
    harness.fail_over();
    harness.post_job(hourly("true"));
    let (mut rejection, mut accepted) = (String::new(), 0);
    while rejection.is_empty() {
        let job = json!({ "name": format!("b{accepted}"), "command": "x".repeat(1000), "schedule": "R0//PT1H" });
        let (status, text) = harness.request("POST /v1/scheduler/iso8601", Some(&job));
        match status {
            204 => accepted += 1,
            status => rejection = format!("{status} {text}"),
        }
    }
    assert!(
        accepted > 30 && rejection.starts_with("507") && rejection.contains("--state_quota"),
        "{rejection}"
    );
    // Existing jobs keep running, across failovers too.
    for _ in 0..30 {
        harness.fail_over();
        harness.advance(HOUR);
        harness.launch_pending();
        assert_eq!(harness.end_tasks("a", TaskFinished), 1);
    }
    let bytes = harness
        .records
        .iter()
        .map(|(name, it)| name.len() + 128 + it.value.len());
    assert!(bytes.sum::<usize>() < 100_000);
    harness.post_job(hourly("what is there can be changed"));
}

#[test]
fn run_can_override_arguments_and_environment() {
    let mut harness = ChronosHarness::new();
    let mut job = hourly("echo");
    job["environmentVariables"] =
        json!([{ "name": "DAY", "value": "today" }, { "name": "A", "value": "1" }]);
    job["retries"] = 1.into();
    harness.post_job(job);
    let request_line = "POST /v1/scheduler/job/a/runs";
    let overrides = json!({
        "arguments": ["x", "y z"],
        "environmentVariables": [{ "name": "DAY", "value": "2025-12-24" }],
    });
    let (status, first) = harness.request(request_line, Some(&overrides));
    assert_eq!(status, 201, "{first}");
    assert_eq!(
        harness.request(request_line, Some(&overrides)),
        (201, first),
        "an identical run is already queued"
    );
    assert_eq!(harness.request(request_line, None).0, 201);
    let assert_overrides_applied = |harness: &ChronosHarness| {
        let task = harness.tasks_of("a").remove(0);
        let command = harness.cluster.tasks[&task]
            .info
            .command
            .clone()
            .expect("a command");
        assert_eq!(command.value(), "echo x y z");
        let variables = command.environment.expect("variables").variables;
        let day = variables.iter().find(|it| it.name == "DAY");
        assert_eq!(day.and_then(|it| it.value.as_deref()), Some("2025-12-24"));
        assert!(variables.iter().any(|it| it.name == "A"));
    };
    harness.launch_pending();
    assert_overrides_applied(&harness);
    // The overrides survive a failover and a retry.
    harness.fail_over();
    harness.end_tasks("a", TaskFailed);
    harness.advance(Duration::from_secs(60));
    harness.launch_pending();
    assert_overrides_applied(&harness);
    let run_json = &harness.get_json("job/a/runs")[1];
    assert_eq!(run_json["arguments"], "x y z");
    harness.end_tasks("a", TaskFinished);
    harness.launch_pending();
    let task = harness.tasks_of("a").remove(0);
    let command = harness.cluster.tasks[&task].info.command.clone();
    assert_eq!(command.expect("a command").value(), "echo");

    let oversized = json!({ "arguments": ["x".repeat(200_000)] });
    for invalid_body in [json!({ "argument": "x" }), json!("x"), oversized] {
        let (status, text) = harness.request(request_line, Some(&invalid_body));
        assert_eq!(status, 400, "{text}");
    }
}

#[test]
fn retrying_old_failed_run_resumes_its_workflow() {
    let mut harness = ChronosHarness::new();
    harness.settings.retained_runs = 3;
    harness.fail_over();
    harness.post_job(hourly("true"));
    for (name, parent) in [("b", "a"), ("c", "b")] {
        harness.post_job(
            json!({ "name": name, "command": "true", "parents": [parent], "retries": 0 }),
        );
    }
    harness.post_job(json!({ "name": "d", "command": "true", "parents": ["a", "c"] }));
    for hour in 0..10 {
        harness.advance(HOUR);
        for (job, end) in [
            ("a", TaskFinished),
            // From the second hour on, `b` fails and the workflow never reaches `c`.
            ("b", if hour == 0 { TaskFinished } else { TaskFailed }),
            ("c", TaskFailed),
        ] {
            harness.launch_pending();
            harness.end_tasks(job, end);
        }
    }
    let failed = harness.runs("c").remove(0).id;
    // Use the full run ID, as the list of runs returns it.
    let retry_request = format!("PUT /v1/scheduler/job/c/runs/{failed}");
    assert_eq!(harness.request(&retry_request, None).0, 204);
    for job in ["c", "d"] {
        harness.launch_pending();
        assert_eq!(harness.end_tasks(job, TaskFinished), 1, "{job}");
    }
}

#[test]
fn calendars_exclude_days_for_jobs_that_use_them() {
    let mut harness = ChronosHarness::new();
    let mut job = hourly("true");
    job["schedule"] = "R/2026-01-01T12:00:00Z/P1D".into();
    job["excludedCalendars"] = json!(["closed"]);
    let (status, text) = harness.request("POST /v1/scheduler/iso8601", Some(&job));
    assert!(
        status == 400 && text.contains("calendar 'closed' does not exist"),
        "{text}"
    );
    let request_line = "PUT /v1/scheduler/calendars/closed";
    let (status, text) = harness.request(request_line, Some(&json!(["SATURN"])));
    assert_eq!(status, 400);
    assert!(text.contains("'SATURN' is not a valid day"), "{text}");
    assert_eq!(
        harness
            .request(request_line, Some(&json!(["2026-01-01"])))
            .0,
        204
    );
    harness.post_job(job);
    let run_count = |harness: &mut ChronosHarness| {
        harness
            .get_json("job/a/runs")
            .as_array()
            .map_or(0, Vec::len)
    };
    let upcoming = |harness: &mut ChronosHarness| {
        let (_, text) = harness.request("GET /tepui/v1/coming/a?count=1", None);
        text
    };
    assert!(upcoming(&mut harness).contains("2026-01-02T12"));
    // A calendar update applies to the jobs that use it, and survives a failover.
    assert_eq!(
        harness
            .request(request_line, Some(&json!(["2026-01-01/2026-01-03", "SUN"])))
            .0,
        204
    );
    harness.fail_over();
    assert!(upcoming(&mut harness).contains("2026-01-05T12"));
    assert_eq!(
        harness.get_json("calendars/closed"),
        json!(["2026-01-01/2026-01-03", "SUN"])
    );
    harness.advance(24 * 4 * HOUR);
    assert_eq!(run_count(&mut harness), 0);
    for (request_line, body, status) in [
        (request_line, Some(json!(["2000-01-01/2999-12-31"])), 400),
        (request_line, Some(json!(["someday"])), 400),
        ("DELETE /v1/scheduler/calendars/closed", None, 409),
        ("DELETE /v1/scheduler/job/a", None, 204),
        ("DELETE /v1/scheduler/calendars/closed", None, 204),
        ("GET /v1/scheduler/calendars/closed", None, 400),
    ] {
        let (actual, text) = harness.request(request_line, body.as_ref());
        assert_eq!(actual, status, "{request_line}: {text}");
    }
}

#[test]
fn counters_in_legacy_record_format_are_read() {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly("one"));
    harness.advance(HOUR);
    harness.launch_pending();
    harness.end_tasks("a", TaskFinished);
    let before = harness.get_json("job/a");
    assert_eq!(before["successCount"], 1);
    for record in harness.records.values_mut() {
        if record.name != "jobs/a" {
            continue;
        }
        // The legacy format stores the counters as top-level fields.
        let mut job: Value = serde_json::from_slice(&record.value).expect("a valid job record");
        let job = job.as_object_mut().expect("fields");
        let counters = job.remove("tally").expect("the job has counters");
        job.extend(counters.as_object().expect("counters").clone());
        record.value = serde_json::to_vec(job).expect("the job serializes").into();
    }
    harness.fail_over();
    assert_eq!(harness.get_json("job/a"), before);
}
