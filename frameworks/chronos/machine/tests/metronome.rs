//! Tests the translation between Metronome's API and jobs.

use crate::support::ChronosHarness;
use serde_json::{Value, json};
use std::time::Duration;
use tepui_model::wire::TaskState::*;

/// Sends a request below `/metronome/v1/jobs`, checks its status, and returns the body.
#[track_caller]
fn call(harness: &mut ChronosHarness, line: &str, body: Option<&Value>, expected: u16) -> Value {
    let (method, path) = line.split_once(' ').unwrap_or((line, ""));
    let (status, text) = harness.request(&format!("{method} /metronome/v1/jobs{path}"), body);
    assert_eq!(status, expected, "{line} {body:?}: {text}");
    serde_json::from_str(&text).unwrap_or_default()
}

/// Returns the job `a` with these fields added to its `run`.
fn job(fields: &Value) -> Value {
    let mut job = json!({ "id": "a", "run": { "cmd": "true", "cpus": 0.1, "mem": 32, "disk": 0 } });
    for (name, value) in fields.as_object().expect("an object") {
        job["run"][name] = value.clone();
    }
    job
}

fn harness_with_job(fields: &Value) -> ChronosHarness {
    let mut harness = ChronosHarness::new();
    call(&mut harness, "POST", Some(&job(fields)), 201);
    harness
}

#[track_caller]
fn assert_fields(actual: &Value, expected: &Value) {
    for (name, value) in expected.as_object().expect("an object") {
        assert_eq!(&actual[name], value, "{name} in {actual}");
    }
}

#[test]
fn secret_is_launched_as_a_reference() {
    let mut harness = harness_with_job(&json!({
        "env": { "PASSWORD": { "secret": "s" } },
        "secrets": { "s": { "source": "db/password" } },
    }));
    harness.fail_over();
    let shown = json!({
        "env": { "PASSWORD": { "secret": "PASSWORD" } },
        "secrets": { "PASSWORD": { "source": "db/password" } },
    });
    assert_fields(&call(&mut harness, "GET /a", None, 200)["run"], &shown);
    let mut stored = harness.get_json("job/a");
    let overrides = json!({ "environmentVariables": stored["environmentVariables"] });
    let (status, body) = harness.request("POST /v1/scheduler/job/a/runs", Some(&overrides));
    assert!(status == 400 && body.to_string().contains("cannot add a secret"));
    stored["environmentVariables"][0]["value"] = "x".into();
    let (status, body) = harness.request("POST /v1/scheduler/iso8601", Some(&stored));
    assert!(status >= 400 && body.to_string().contains("cannot be combined with secret"));

    call(&mut harness, "POST /a/runs", None, 201);
    harness.launch_pending();
    let task = harness.tasks_of("a").remove(0);
    let command = harness.cluster.tasks[&task].info.command.clone().unwrap();
    let variables = command.environment.unwrap().variables;
    let variable = variables.into_iter().find(|it| it.name == "PASSWORD");
    let reference = variable.and_then(|it| it.secret?.reference);
    assert_eq!(reference.unwrap().name, "db/password");
}

#[test]
fn update_keeps_the_files() {
    let mut harness = harness_with_job(&json!({}));
    let mut stored = harness.get_json("job/a");
    stored["files"] = json!([{ "path": "a.ini", "content": "{{ env.HOST }}", "template": true }]);
    let (status, body) = harness.request("POST /v1/scheduler/iso8601", Some(&stored));
    assert_eq!(status, 204, "{body}");
    let update = job(&json!({ "cmd": "cat a.ini" }));
    call(&mut harness, "PUT /a", Some(&update), 200);
    harness.fail_over();
    assert_eq!(harness.get_json("job/a")["files"], stored["files"]);
}

#[test]
fn body_in_utf16_is_refused_by_name() {
    let mut harness = harness_with_job(&json!({}));
    let body: String = r#"{"name": "b"}"#.chars().flat_map(|it| [it, '\0']).collect();
    for line in [
        "POST /metronome/v1/jobs",
        "POST /v1/scheduler/iso8601",
        "POST /v1/scheduler/job/a/runs",
    ] {
        let json = Some("application/json");
        let (status, text) = harness.request_with_content_type(line, json, body.clone());
        assert!(status >= 400 && text.contains("UTF-16"), "{line}: {text}");
    }
}

#[test]
fn job_is_translated_field_by_field() {
    let run = json!({
        "cmd": null,
        "args": ["du", "-s", "/data"],
        "cpus": 0.5,
        "mem": 64.0,
        "disk": 10.0,
        "gpus": 1,
        "user": "nobody",
        "env": { "DAY": "monday" },
        "artifacts": [{ "uri": "file:///a.tgz", "extract": false, "executable": true, "cache": true }],
        "placement": { "constraints": [{ "attribute": "rack", "operator": "EQ", "value": "a" }] },
        "docker": { "image": "busybox", "forcePullImage": true, "parameters": [{ "key": "k", "value": "v" }] },
        "volumes": [{ "containerPath": "/data", "hostPath": "/srv", "mode": "RO" }],
        "restart": { "policy": "ON_FAILURE" },
    });
    let mut harness = harness_with_job(&run);
    assert_fields(&call(&mut harness, "GET /a", None, 200)["run"], &run);
    let stored = harness.get_json("job/a");
    let expected = json!({
        "command": "du",
        "arguments": ["-s", "/data"],
        "shell": false,
        "runAsUser": "nobody",
        "retries": i32::MAX,
        "environmentVariables": [{ "name": "DAY", "value": "monday" }],
        "constraints": [["rack", "EQUALS", "a"]],
        "fetch": run["artifacts"],
    });
    assert_fields(&stored, &expected);
    assert_fields(
        &stored["container"],
        &json!({ "type": "DOCKER", "volumes": run["volumes"] }),
    );

    // An update that omits a field resets it.
    call(
        &mut harness,
        "PUT /a",
        Some(&job(&json!({ "maxLaunchDelay": 3600 }))),
        200,
    );
    let expected = json!({
        "command": "true", "shell": true, "arguments": [], "runAsUser": "root", "retries": 0,
        "environmentVariables": [], "constraints": [], "fetch": [], "container": null, "gpus": null,
    });
    assert_fields(&harness.get_json("job/a"), &expected);
}

#[test]
fn command_is_downloaded_only_if_it_is_a_url() {
    let mut harness = harness_with_job(&json!({ "cmd": "httpd -t" }));
    assert_eq!(harness.get_json("job/a")["command"], " httpd -t");
    assert_eq!(
        call(&mut harness, "GET /a", None, 200)["run"]["cmd"],
        "httpd -t"
    );
    let url = "https://example.org/run.sh --all";
    call(
        &mut harness,
        "PUT /a",
        Some(&job(&json!({ "cmd": url }))),
        200,
    );
    assert_eq!(harness.get_json("job/a")["command"], url);
    let in_docker = json!({ "cmd": null, "args": ["httpd"], "docker": { "image": "httpd" } });
    call(&mut harness, "PUT /a", Some(&job(&in_docker)), 200);
    assert_fields(
        &harness.get_json("job/a"),
        &json!({ "command": "", "arguments": ["httpd"] }),
    );
}

#[test]
fn unsupported_and_invalid_fields_are_refused_by_path() {
    let constraint = |operator, value| json!({ "placement": { "constraints": [{ "attribute": "a", "operator": operator, "value": value }] } });
    let with = |name: &str, value| {
        let mut job = job(&json!({}));
        job[name] = value;
        job
    };
    let runs = [
        (json!({ "cpu": 1 }), "/run/cpu"),
        (json!({ "cpus": 0 }), "/run/cpus"),
        (json!({ "mem": "32" }), "/run/mem"),
        (json!({ "cmd": null }), "/run"),
        (json!({ "args": ["a"] }), "/run/args"),
        (json!({ "cmd": null, "args": ["ftp"] }), "/run/args"),
        (json!({ "env": { "A": { "secret": "s" } } }), "/run/env/A"),
        (json!({ "secrets": { "s": {} } }), "/run/secrets/s/source"),
        (json!({ "maxLaunchDelay": 60 }), "/run/maxLaunchDelay"),
        (
            json!({ "taskKillGracePeriodSeconds": 5 }),
            "/run/taskKillGracePeriodSeconds",
        ),
        (
            json!({ "restart": { "policy": "ON_FAILURE", "activeDeadlineSeconds": 9 } }),
            "/run/restart/activeDeadlineSeconds",
        ),
        (
            json!({ "docker": { "image": "a", "privileged": true } }),
            "/run/docker/privileged",
        ),
        (
            json!({ "ucr": { "image": { "id": "a", "kind": "appc" } } }),
            "/run/ucr/image/kind",
        ),
        (
            json!({ "volumes": [{ "containerPath": "/a", "hostPath": "/b" }] }),
            "/run/volumes",
        ),
        (
            constraint("MAX_PER", "1"),
            "/run/placement/constraints(0)/operator",
        ),
        (constraint("LIKE", "("), "/run/placement/constraints"),
    ];
    let jobs = [
        (with("labels", json!({ "team": "a" })), "/labels"),
        (with("schedules", json!([{}])), "/schedules"),
        (with("id", json!("a b")), "/id"),
        (json!([]), "/"),
    ];
    let mut harness = ChronosHarness::new();
    for (body, path) in runs
        .map(|(run, path)| (job(&run), path))
        .into_iter()
        .chain(jobs)
    {
        let error = call(&mut harness, "POST", Some(&body), 422);
        assert_eq!(error["details"][0]["path"], path, "{error}");
    }
    assert_eq!(call(&mut harness, "GET", None, 200), json!([]));
}

#[test]
fn writing_back_keeps_chronos_only_fields() {
    let mut harness = ChronosHarness::new();
    harness.post_job(json!({
        "name": "a", "command": "echo", "arguments": ["x"], "schedule": "R5/2026-01-02T00:00:00+01:00/PT1H",
        "excludedDays": ["12-25"], "retries": 4, "retryDelay": 5, "owner": "me@x", "successCount": 7,
        "maxCompletionTime": 60, "uris": ["file:///a"], "misfirePolicy": "SKIP",
        "container": {
            "image": "busybox", "network": "BRIDGE",
            "volumes": [{ "containerPath": "/v", "external": { "name": "v", "provider": "dvdi" } }],
        },
    }));
    harness
        .post_job(json!({ "name": "b", "command": "true", "parents": ["a"], "parentRule": "ANY" }));
    for name in ["a", "b"] {
        let before = harness.get_json(&format!("job/{name}"));
        let shown = call(
            &mut harness,
            &format!("GET /{name}?embed=history"),
            None,
            200,
        );
        call(&mut harness, &format!("PUT /{name}"), Some(&shown), 200);
        assert_eq!(harness.get_json(&format!("job/{name}")), before);
    }
    let mut expected = harness.get_json("job/a");
    let schedule = call(&mut harness, "GET /a/schedules/default", None, 200);
    call(
        &mut harness,
        "PUT /a/schedules/default",
        Some(&schedule),
        200,
    );
    let mut shown = call(&mut harness, "GET /a", None, 200);
    shown["run"]["docker"]["image"] = "alpine".into();
    call(&mut harness, "PUT /a", Some(&shown), 200);
    expected["container"]["image"] = "alpine".into();
    assert_eq!(harness.get_json("job/a"), expected);

    call(
        &mut harness,
        "POST /b/schedules",
        Some(&json!({ "id": "s", "cron": "@daily" })),
        422,
    );
    call(&mut harness, "DELETE /a", None, 422);
}

#[test]
fn job_runs_by_itself_only_while_it_has_an_enabled_schedule() {
    let mut harness = harness_with_job(&json!({}));
    let runs_after_an_hour = |harness: &mut ChronosHarness| {
        harness.advance(Duration::from_secs(3_600));
        harness.launch_pending();
        harness.end_tasks("a", TaskFinished)
    };
    assert_eq!(runs_after_an_hour(&mut harness), 0);
    assert_eq!(call(&mut harness, "GET /a/schedules", None, 200), json!([]));

    let mut schedule = json!({ "id": "hourly", "cron": "55 * * * *", "timezone": "Europe/Rome" });
    for (name, value) in [
        ("cron", "61 * * * *"),
        ("cron", "R//PT1H"),
        ("timezone", "Nowhere"),
        ("id", ""),
    ] {
        let mut invalid = schedule.clone();
        invalid[name] = value.into();
        let error = call(&mut harness, "POST /a/schedules", Some(&invalid), 422);
        assert_eq!(error["details"][0]["path"], format!("/{name}"), "{error}");
    }
    let created = call(&mut harness, "POST /a/schedules", Some(&schedule), 201);
    let defaults = json!({
        "enabled": true, "concurrencyPolicy": "ALLOW", "startingDeadlineSeconds": 900,
        "nextRunAt": "2026-01-01T01:55:00.000+0000",
    });
    assert_fields(&created, &schedule);
    assert_fields(&created, &defaults);
    call(&mut harness, "POST /a/schedules", Some(&schedule), 422);

    // The schedule and its ID survive an update of the job and a failover.
    call(
        &mut harness,
        "PUT /a",
        Some(&job(&json!({ "mem": 64 }))),
        200,
    );
    harness.fail_over();
    assert_eq!(
        call(&mut harness, "GET /a/schedules//hourly", None, 200),
        created
    );
    assert_eq!(runs_after_an_hour(&mut harness), 1);

    schedule["enabled"] = false.into();
    call(
        &mut harness,
        "PUT /a/schedules/hourly",
        Some(&schedule),
        200,
    );
    assert_eq!(runs_after_an_hour(&mut harness), 0);
    call(&mut harness, "DELETE /a/schedules/other", None, 404);
    call(&mut harness, "DELETE /a/schedules/hourly", None, 200);
    assert_eq!(harness.get_json("job/a")["disabled"], false);
    assert_eq!(runs_after_an_hour(&mut harness), 0);
}

#[test]
fn runs_are_listed_stopped_and_recorded() {
    let mut harness = harness_with_job(&json!({}));
    call(&mut harness, "POST", Some(&job(&json!({}))), 409);
    call(&mut harness, "POST /b/runs", None, 404);
    let mut ids = Vec::new();
    for state in [TaskFinished, TaskFailed, TaskFinished] {
        let run = call(&mut harness, "POST /a/runs", None, 201);
        assert_eq!(call(&mut harness, "GET /a/runs", None, 200), json!([run]));
        harness.launch_pending();
        assert_eq!(harness.end_tasks("a", state), 1);
        ids.push(run["id"].clone());
    }
    let shown = call(
        &mut harness,
        "GET /a?embed=history&embed=activeRuns",
        None,
        200,
    );
    assert_eq!(shown.get("activeRuns"), None);
    let history = &shown["history"];
    assert_fields(history, &json!({ "successCount": 2, "failureCount": 1 }));
    assert_eq!(history["successfulFinishedRuns"][0]["id"], ids[2]);
    assert_eq!(history["failedFinishedRuns"][0]["id"], ids[1]);

    let run = call(&mut harness, "POST /a/runs", None, 201);
    let id = run["id"].as_str().expect("an ID");
    call(&mut harness, "DELETE /a", None, 409);
    call(&mut harness, "POST /a/runs/1/actions/stop", None, 404);
    call(
        &mut harness,
        &format!("POST /a/runs/{id}/actions/stop"),
        None,
        200,
    );
    assert_eq!(
        call(&mut harness, &format!("GET /a/runs/{id}"), None, 200)["status"],
        "FAILED"
    );
    call(&mut harness, "POST /a/runs", None, 201);
    call(&mut harness, "DELETE /a?stopCurrentJobRuns=true", None, 200);
    call(&mut harness, "GET /a", None, 404);
}
