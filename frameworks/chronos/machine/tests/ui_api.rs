//! Tests the Tepui-specific endpoints that the web UI uses in addition to the Chronos API.

use crate::support::ChronosHarness;
use serde_json::{Value, json};
use tepui_chronos_machine::api::{
    types::JobSummary,
    ui_stream::{self, StreamContext},
};
use tepui_framework_machine::Scheduler as _;
use tepui_model::wire::TaskState::*;

const HOURLY: &str = "R/2026-01-01T01:00:00Z/PT1H";
/// 2026-01-01T00:00:00Z
const START: u64 = 1_767_225_600;

fn scheduled_job(name: &str, schedule: &str) -> Value {
    json!({ "name": name, "command": "true", "schedule": schedule })
}

fn parse_event(event: Option<Vec<u8>>) -> Value {
    serde_json::from_slice(&event.expect("an event")).expect("JSON")
}

fn request_json(harness: &mut ChronosHarness, request_line: &str, body: Option<&Value>) -> Value {
    let (status, text) = harness.request(request_line, body);
    assert_eq!(status, 200, "{request_line}: {text}");
    serde_json::from_str(&text).expect("JSON")
}

#[test]
fn snapshot_lists_calendars_of_job() {
    let mut harness = ChronosHarness::new();
    let days = json!(["12-25"]);
    let request_line = "PUT /v1/scheduler/calendars/holidays";
    assert_eq!(harness.request(request_line, Some(&days)).0, 204);
    let mut job = scheduled_job("a", HOURLY);
    job["excludedCalendars"] = json!(["holidays"]);
    harness.post_job(job);
    let context = StreamContext {
        now: harness.now.wall,
        is_stale: false,
        is_mail_enabled: true,
    };
    let snapshot = parse_event(Some(ui_stream::full_snapshot(
        &harness.scheduler.view(),
        context,
    )));
    assert_eq!(snapshot["jobs"][0]["calendars"], json!(["holidays"]));
}

#[test]
fn stream_sends_snapshot_then_deltas() {
    let mut harness = ChronosHarness::new();
    harness.post_job(scheduled_job("a", HOURLY));
    harness.post_job(json!({ "name": "b", "command": "true", "parents": ["a"], "owner": "me@x" }));
    let before = harness.scheduler.view();
    let context = StreamContext {
        now: harness.now.wall,
        is_stale: false,
        is_mail_enabled: true,
    };
    let snapshot = parse_event(Some(ui_stream::full_snapshot(&before, context)));
    let a = json!({ "name": "a", "schedule": HOURLY, "next": (START + 3600) as f64 });
    let b = json!({ "name": "b", "parents": ["a"], "owner": "me@x" });
    assert_eq!(snapshot["jobs"], json!([a, b]));
    assert_eq!(
        (&snapshot["mail"], &snapshot["at"]),
        (&json!(true), &json!(START as f64))
    );
    let now = harness.now.wall;
    assert_eq!(
        ui_stream::delta(&before, &harness.scheduler.view(), now),
        None
    );

    assert_eq!(harness.request("PUT /v1/scheduler/job/a", None).0, 204);
    harness.launch_pending();
    let running = harness.scheduler.view();
    let delta = parse_event(ui_stream::delta(&before, &running, now));
    assert_eq!(delta["jobs"][0]["running"], 1);
    assert_eq!(delta["jobs"].as_array().map(Vec::len), Some(1));

    assert_eq!(harness.end_tasks("a", TaskFinished), 1);
    let delta = parse_event(ui_stream::delta(&running, &harness.scheduler.view(), now));
    let [a, b] = [&delta["jobs"][0], &delta["jobs"][1]];
    assert_eq!(
        (&a["last"], &a["recent"]),
        (&json!("succeeded"), &json!("s"))
    );
    assert_eq!((&b["name"], &b["queued"]), (&json!("b"), &json!(1)));

    let before = harness.scheduler.view();
    assert_eq!(harness.request("DELETE /v1/scheduler/job/b", None).0, 204);
    let delta = parse_event(ui_stream::delta(&before, &harness.scheduler.view(), now));
    assert_eq!(
        (&delta["jobs"], &delta["gone"]),
        (&json!([]), &json!(["b"]))
    );
}

#[test]
fn timeline_has_past_and_upcoming_runs() {
    let mut harness = ChronosHarness::new();
    harness.post_job(scheduled_job("a", HOURLY));
    harness.post_job(scheduled_job("dense", "R/2026-01-01T00:01:00Z/PT1M"));
    harness.post_job(scheduled_job("few", "R3/2026-01-01T00:01:00Z/PT1M"));
    assert_eq!(harness.request("PUT /v1/scheduler/job/a", None).0, 204);
    harness.launch_pending();
    let hours = |count: u64| (START + count * 3600) as f64;
    let request_line = |to: u64, jobs: &str| {
        let to = START + to * 3600;
        format!("GET /tepui/v1/timeline?from={START}&to={to}{jobs}")
    };
    let response = request_json(&mut harness, &request_line(3, "&job=a&job=none"), None);
    assert_eq!(response["jobs"].as_array().map(Vec::len), Some(1));
    let lane = &response["jobs"][0];
    assert_eq!(lane["coming"], json!([hours(1), hours(2), hours(3)]));
    assert_eq!(lane["runs"][0]["state"], "running");
    assert!(lane["runs"][0]["start"].is_number() && lane["runs"][0].get("end").is_none());

    let response = request_json(&mut harness, &request_line(24, "&job=dense&job=few"), None);
    let upcoming_count = |at: usize| {
        response["jobs"][at]["coming"]
            .as_array()
            .map_or(0, Vec::len)
    };
    assert!(
        (100..=201).contains(&upcoming_count(0)),
        "{}",
        upcoming_count(0)
    );
    // The three runs fall into one timeline bucket, and no more follow.
    assert_eq!(upcoming_count(1), 1);

    for query in ["from=0", "from=1&to=x", "from=2&to=1"] {
        let request_line = format!("GET /tepui/v1/timeline?{query}");
        assert_eq!(harness.request(&request_line, None).0, 400, "{query}");
    }
}

#[test]
fn timeline_is_fast_for_rarely_due_jobs() {
    let mut harness = ChronosHarness::new();
    // Exclude every day of the year but one.
    let months = [31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let days = (1..=12).zip(months).flat_map(|(month, days)| {
        let days = (1..=days).map(move |day| format!("{month:02}-{day:02}"));
        days.filter(|it| it != "07-01")
    });
    let days = json!(days.collect::<Vec<_>>());
    let calendar = "PUT /v1/scheduler/calendars/x";
    assert_eq!(harness.request(calendar, Some(&days)).0, 204);
    let names: Vec<String> = (0..50).map(|it| format!("j{it}")).collect();
    for (at, name) in names.iter().enumerate() {
        let schedule = [
            "R1000000/2026-01-01T00:00:00Z/P1D",
            "0 0 * * *",
            "0 0 29 2 MON",
        ][at % 3];
        let mut job = scheduled_job(name, schedule);
        if at % 3 < 2 {
            job["excludedCalendars"] = json!(["x"]);
        }
        harness.post_job(job);
    }
    let jobs: String = names.iter().map(|it| format!("&job={it}")).collect();
    let once = format!("GET /tepui/v1/timeline?from={START}&to=200000000000{jobs}");
    let response = request_json(&mut harness, &once, None);
    assert_eq!(
        request_json(&mut harness, &format!("{once}{jobs}{jobs}"), None),
        response
    );
}

#[test]
fn preview_returns_next_runs_and_validation_errors() {
    let mut harness = ChronosHarness::new();
    let request_line = "POST /tepui/v1/preview?count=2";
    let mut job = json!({
        "name": "mail",
        "schedule": "30 7 * * MON-FRI",
        "scheduleTimeZone": "Europe/Rome",
        "colour": "red",
    });
    let response = request_json(&mut harness, request_line, Some(&job));
    // January 1, 2026 is a Thursday.
    let runs = [
        "2026-01-01T07:30:00.000+01:00",
        "2026-01-02T07:30:00.000+01:00",
    ];
    assert_eq!(response["runs"], json!(runs));
    assert_eq!(response["notices"][0]["path"], "/colour");

    job["container"] =
        json!({ "image": "a", "volumes": [{ "mode": "RX", "containerPath": "/a" }] });
    job["name"] = json!("no name");
    let response = request_json(&mut harness, request_line, Some(&job));
    let errors = response["faults"].as_array().expect("faults").iter();
    let paths: Vec<&str> = errors.filter_map(|it| it["path"].as_str()).collect();
    assert_eq!(paths, ["/name", "/container/volumes(0)/mode"]);

    let child = json!({ "name": "child", "parents": ["mail"] });
    assert_eq!(
        request_json(&mut harness, request_line, Some(&child)),
        json!({ "runs": [], "notices": [] })
    );
    assert_eq!(harness.request("GET /tepui/v1/coming/mail", None).0, 400);
    harness.post_job(scheduled_job("a", HOURLY));
    let response = request_json(&mut harness, "GET /tepui/v1/coming/a?count=1", None);
    assert_eq!(response["runs"], json!(["2026-01-01T01:00:00.000Z"]));
}

#[test]
fn counters_survive_definition_updates() {
    let mut harness = ChronosHarness::new();
    let job = scheduled_job("a", HOURLY);
    assert_eq!(harness.request("POST /tepui/v1/job", Some(&job)).0, 204);
    assert_eq!(harness.request("PUT /v1/scheduler/job/a", None).0, 204);
    harness.launch_pending();
    harness.end_tasks("a", TaskFinished);
    let (status, text) = harness.request("POST /tepui/v1/job", Some(&job));
    assert!(status == 409 && text.contains("'a'"), "{status} {text}");

    let other = json!({ "name": "a", "command": "false", "schedule": HOURLY });
    assert_eq!(harness.request("PUT /tepui/v1/job/a", Some(&other)).0, 204);
    let current = harness.get_json("job/a");
    assert_eq!(
        (&current["command"], &current["successCount"]),
        (&json!("false"), &json!(1))
    );
    for path in ["b", "none"] {
        let request_line = format!("PUT /tepui/v1/job/{path}");
        assert_eq!(
            harness.request(&request_line, Some(&other)).0,
            400,
            "{path}"
        );
    }

    for (method, disabled) in [("PUT", true), ("PUT", true), ("DELETE", false)] {
        let request_line = format!("{method} /tepui/v1/disabled/a");
        assert_eq!(harness.request(&request_line, None).0, 204);
        let current = harness.get_json("job/a");
        assert_eq!(
            (&current["disabled"], &current["successCount"]),
            (&json!(disabled), &json!(1))
        );
    }
    assert_eq!(harness.request("PUT /tepui/v1/disabled/none", None).0, 400);
}

#[test]
fn running_and_queued_runs_can_be_stopped() {
    let mut harness = ChronosHarness::new();
    harness.post_job(
        json!({ "name": "a", "command": "true", "schedule": HOURLY, "concurrent": true }),
    );
    harness.post_job(json!({ "name": "huge", "command": "true", "schedule": HOURLY, "cpus": 64 }));
    for (job, end) in [("a", "killed"), ("huge", "skipped")] {
        assert_eq!(
            harness
                .request(&format!("PUT /v1/scheduler/job/{job}"), None)
                .0,
            204
        );
        harness.launch_pending();
        let id = harness.runs(job)[0].id.at.0;
        let request_line = format!("DELETE /v1/scheduler/job/{job}/runs/{id}");
        assert_eq!(harness.request(&request_line, None).0, 204, "{job}");
        harness.end_tasks(job, TaskKilled);
        let lane = timeline_lane(&mut harness, job);
        assert_eq!(lane["runs"][0]["state"], end, "{job}");
        assert_eq!(
            harness.request(&request_line, None).0,
            409,
            "{job} has already ended"
        );
    }
    let request_line = "DELETE /v1/scheduler/job/a/runs/1";
    assert_eq!(harness.request(request_line, None).0, 400);
}

/// Returns the timeline lane of a job.
fn timeline_lane(harness: &mut ChronosHarness, job: &str) -> Value {
    let request_line = format!(
        "GET /tepui/v1/timeline?job={job}&from={START}&to={}",
        START + 60
    );
    request_json(harness, &request_line, None)["jobs"][0].clone()
}

/// Returns whether applying `job` would change anything.
fn would_change(harness: &mut ChronosHarness, job: &Value) -> bool {
    let preview = request_json(harness, "POST /tepui/v1/preview?apply=true", Some(job));
    assert!(preview["current"].is_object(), "{preview}");
    preview["current"] != preview["updated"]
}

fn apply(harness: &mut ChronosHarness, job: &Value) {
    let (status, text) = harness.request("PUT /tepui/v1/job/a?apply=true", Some(job));
    assert_eq!(status, 204, "{text}");
    harness.launch_pending();
}

#[test]
fn apply_ignores_defaults_and_progress() {
    for schedule in [
        json!("R//PT1H"),
        json!("R5//PT1H"),
        json!("R5/2026-01-01T00:00:00Z/PT1H"),
        json!("R1/2026-01-01T00:00:00Z/PT1H"),
        json!("R/T00:30Z/PT1H"),
        json!("0 * * * *"),
        Value::Null,
    ] {
        let mut harness = ChronosHarness::new();
        let mut job = json!({ "name": "a", "command": "true", "schedule": schedule });
        job.as_object_mut().unwrap().retain(|_, it| !it.is_null());
        harness.post_job(job.clone());
        for _ in 0..2 {
            harness.advance(std::time::Duration::from_secs(3600));
            harness.launch_pending();
            harness.end_tasks("a", TaskFinished);
        }
        assert!(!would_change(&mut harness, &job), "{schedule}");
        job["retries"] = 2.into();
        assert!(!would_change(&mut harness, &job), "{schedule}");
        job["command"] = "false".into();
        assert!(would_change(&mut harness, &job), "{schedule}");
        let before = harness.get_json("job/a");
        apply(&mut harness, &job);
        let after = harness.get_json("job/a");
        assert_eq!(after["successCount"], before["successCount"]);
        // Only a job without a schedule runs again.
        assert_eq!(
            after["schedule"] != before["schedule"],
            schedule.is_null(),
            "{after}"
        );
        assert_eq!(
            harness.tasks_of("a").len(),
            usize::from(schedule.is_null()),
            "{schedule}"
        );
        assert!(!would_change(&mut harness, &job), "{schedule}");
    }
}

#[test]
fn apply_enables_a_disabled_job_only_on_request() {
    let mut harness = ChronosHarness::new();
    harness.post_job(scheduled_job("a", "R0//PT1H"));
    assert_eq!(harness.request("PUT /tepui/v1/disabled/a", None).0, 204);
    assert!(!would_change(&mut harness, &scheduled_job("a", "R0//PT1H")));
    let mut job = scheduled_job("a", HOURLY);
    apply(&mut harness, &job);
    assert_eq!(harness.get_json("job/a")["disabled"], true);
    job["disabled"] = false.into();
    assert!(would_change(&mut harness, &job));
    apply(&mut harness, &job);
    assert_eq!(harness.get_json("job/a")["disabled"], false);
}

#[test]
fn imported_job_never_starts_before_the_hand_over() {
    let mut harness = ChronosHarness::new();
    harness.post_job(scheduled_job("parent", HOURLY));
    let job = json!({ "name": "a", "command": "true", "parents": ["parent"] });
    let mut imported = job.clone();
    imported["awaitingHandOver"] = true.into();
    harness.post_job(imported);
    // Neither updates nor a failover end the wait.
    harness.post_job(job.clone());
    apply(&mut harness, &job);
    assert_eq!(harness.request("PUT /tepui/v1/disabled/a", None).0, 204);
    harness.fail_over();
    assert_eq!(
        harness.request("PUT /scheduler/job/success/parent", None).0,
        200
    );
    let skipped = harness.runs("a")[0].id.at.0;
    for request_line in [
        "PUT /scheduler/job/a",
        "PUT /v1/scheduler/job/a?arguments=x",
        "POST /v1/scheduler/job/a/runs",
        "PUT /v1/scheduler/job/success/a",
        &format!("PUT /v1/scheduler/job/a/runs/{skipped}"),
    ] {
        let (status, text) = harness.request(request_line, None);
        assert_eq!(status, 409, "{request_line}: {text}");
        assert!(text.contains("--hand-over"), "{text}");
    }
    harness.launch_pending();
    assert!(harness.tasks().is_empty());

    assert_eq!(harness.request("DELETE /tepui/v1/disabled/a", None).0, 204);
    assert_eq!(harness.request("PUT /scheduler/job/a", None).0, 204);
    harness.launch_pending();
    assert_eq!(harness.tasks_of("a").len(), 1);
}

#[test]
fn imported_child_waits_only_for_its_remaining_parent() {
    let mut harness = ChronosHarness::new();
    harness.post_job(scheduled_job("a", HOURLY));
    harness.post_job(scheduled_job("b", HOURLY));
    harness.post_job(json!({ "name": "c", "command": "true", "parents": ["a", "b"] }));
    let request_line = "PUT /tepui/v1/parent-successes/c";
    assert_eq!(
        harness.request(request_line, Some(&json!({ "x": 1 }))).0,
        400
    );
    assert_eq!(
        harness.request(request_line, Some(&json!({ "a": 1 }))).0,
        204
    );
    harness.fail_over();
    assert_eq!(harness.request("PUT /scheduler/job/success/b", None).0, 200);
    harness.launch_pending();
    assert_eq!(harness.tasks_of("c").len(), 1);
}

#[test]
fn every_key_of_the_job_summary_is_written() {
    let mut harness = ChronosHarness::new();
    let (success, error) = ("2025-01-01T00:00:00.000Z", "2025-01-02T00:00:00.000Z");
    harness.post_job(json!({
        "name": "a", "command": "echo", "schedule": HOURLY, "description": "d", "owner": "me@x",
        "arguments": ["b"], "environmentVariables": [{ "name": "K", "value": "v" }],
        "container": { "type": "MESOS", "image": "busybox" }, "disabled": true,
        "cpus": 0.5, "mem": 64, "disk": 8, "gpus": 1,
        "successCount": 3, "errorCount": 2, "lastSuccess": success, "lastError": error,
    }));
    let job = request_json(&mut harness, "GET /v1/scheduler/job/a", None);
    let job: JobSummary = serde_json::from_value(job).unwrap();
    assert_eq!(
        [job.name, job.command, job.description, job.owner],
        ["a", "echo", "d", "me@x"]
    );
    assert_eq!(job.arguments, ["b"]);
    let variable = &job.environment_variables[0];
    assert_eq!([&variable.name, &variable.value], ["K", "v"]);
    assert_eq!(job.container.unwrap().image, "busybox");
    assert!(job.disabled);
    assert_eq!(
        [job.cpus, job.mem, job.disk, job.gpus],
        [0.5, 64.0, 8.0, 1.0]
    );
    assert_eq!((job.success_count, job.error_count), (3, 2));
    assert_eq!([job.last_success, job.last_error], [success, error]);
}
