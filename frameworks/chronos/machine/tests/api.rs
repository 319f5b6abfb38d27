//! Tests that REST API responses match those of Chronos.

use crate::support::ChronosHarness;
use serde_json::{Value, json};
use tepui_model::wire::TaskState::*;

const SCHEDULE_A: &str = "R/2040-01-01T00:00:00Z/P1D";
const SCHEDULE_B: &str = "R/2041-01-01T00:00:00Z/P1D";

fn scheduled_job(name: &str, schedule: &str) -> Value {
    json!({ "name": name, "command": "true", "schedule": schedule })
}

fn dependent_job(name: &str, parents: &[&str]) -> Value {
    json!({ "name": name, "command": "true", "parents": parents })
}

fn get_text(harness: &mut ChronosHarness, path: &str) -> String {
    let (status, text) = harness.request(&format!("GET /v1/scheduler/{path}"), None);
    assert_eq!(status, 200, "{path}: {text}");
    text
}

#[test]
fn status_codes_match_chronos() {
    let mut harness = ChronosHarness::new();
    harness.post_job(scheduled_job("a", SCHEDULE_A));
    for (request_line, status) in [
        ("GET /ping", 200),
        ("GET /v1/scheduler/", 405),
        ("GET /v1/scheduler/job", 404),
        ("GET /v2/scheduler/jobs", 404),
        ("GET /v1/scheduler/jobs/", 200),
        ("GET /scheduler/jobs", 200),
        ("GET /v1/scheduler/job/a", 200),
        ("GET /v1/scheduler/job/none", 400),
        ("PUT /v1/scheduler/job/none", 400),
        ("DELETE /v1/scheduler/job/none", 400),
        ("GET /v1/scheduler/job/stat/a", 200),
        ("GET /v1/scheduler/job/stat/none", 400),
        ("PUT /v1/scheduler/job/success/none", 200),
        ("GET /v1/scheduler/task/kill/a", 405),
        ("DELETE /v1/scheduler/task/kill/none", 400),
        // Only Chronos 2.4 has this endpoint.
        ("DELETE /v1/scheduler/task/all", 404),
        ("DELETE /scheduler/task/all", 204),
        ("GET /v1/scheduler/jobs/search?limit=x", 404),
        ("GET /v1/scheduler/stats/nothing", 200),
        ("POST /v1/scheduler/iso8601", 415),
    ] {
        let (actual, text) = harness.request(request_line, None);
        assert_eq!(actual, status, "{request_line}: {text}");
    }
    let (_, error) = harness.request("GET /v1/scheduler/job/none", None);
    let expected = json!({ "message": "Job 'none' not found", "status": "Bad Request" });
    assert_eq!(serde_json::from_str::<Value>(&error).unwrap(), expected);
    let (_, error) = harness.request("GET /scheduler/jobs/search?limit=", None);
    assert!(
        error.starts_with("[{"),
        "an empty limit counts as unset: {error}"
    );
}

#[test]
fn content_type_is_checked_only_on_some_endpoints() {
    let mut harness = ChronosHarness::new();
    harness.post_job(scheduled_job("a", SCHEDULE_A));
    for (request_line, status) in [
        ("DELETE /v1/scheduler/task/kill/a", 204),
        ("DELETE /scheduler/task/all", 204),
        ("GET /v1/scheduler/stats/median", 200),
        ("GET /v1/scheduler/leader", 200),
        ("GET /v1/scheduler/jobs", 415),
        ("GET /v1/scheduler/graph/dot", 415),
        ("PUT /v1/scheduler/job/a", 415),
        ("DELETE /v1/scheduler/job/a", 415),
    ] {
        for content_type in ["application/x-www-form-urlencoded", "text/plain"] {
            let (actual, text) =
                harness.request_with_content_type(request_line, Some(content_type), String::new());
            assert_eq!(actual, status, "{request_line} of {content_type}: {text}");
        }
    }
}

#[test]
fn progress_reports_are_validated() {
    let mut harness = ChronosHarness::new();
    let job = json!({ "name": "a", "command": "true", "dataProcessingJobType": true });
    harness.post_job(job);
    let increment = json!({ "numAdditionalElementsProcessed": 5 });
    let full_report = json!({ "taskId": "x", "jobName": "a", "numAdditionalElementsProcessed": 5 });
    for (task, body, status, expected_fragment) in [
        ("ct:1:0:a:", &increment, 204, ""),
        ("ct:1:0:a", &full_report, 204, ""),
        ("ct:1:0:a:x:y", &json!({}), 204, ""),
        ("ct:1:0:a:", &json!({ "elements": 5 }), 400, "elements: "),
        ("ct:1:0:a:", &json!([]), 400, "invalid request body"),
        ("ct:1", &increment, 400, "'ct:1' is not a task ID"),
        ("ct:x:0:a:", &increment, 400, "is not a task ID"),
        ("ct:1:0::", &increment, 400, "is not a task ID"),
        ("1:0:a:", &increment, 400, "is not a task ID"),
    ] {
        let request_line = format!("POST /v1/scheduler/job/a/task/{task}/progress");
        let (actual, text) = harness.request(&request_line, Some(body));
        assert!(
            actual == status && text.contains(expected_fragment),
            "{task} {body}: {actual} {text}"
        );
    }
}

#[test]
fn missing_parents_are_allowed_until_all_parents_exist() {
    let mut harness = ChronosHarness::new();
    for parents in [&["late"][..], &["late"], &["late", "later"], &["late"]] {
        harness.post_job(dependent_job("early", parents));
    }
    assert_eq!(harness.get_json("job/early")["parents"], json!(["late"]));
    harness.post_job(scheduled_job("late", SCHEDULE_A));
    let job = dependent_job("early", &["later"]);
    let (status, text) = harness.request("POST /v1/scheduler/dependency", Some(&job));
    assert!(status == 400 && text.contains("later"), "{status} {text}");
    assert_eq!(
        harness.request("DELETE /v1/scheduler/job/early", None).0,
        204
    );
}

#[test]
fn children_inherit_trigger_of_deleted_parent() {
    let mut harness = ChronosHarness::new();
    harness.post_job(scheduled_job("a", SCHEDULE_A));
    harness.post_job(scheduled_job("b", SCHEDULE_B));
    harness.post_job(dependent_job("c", &["a", "b"]));
    harness.post_job(dependent_job("d", &["c"]));
    harness.post_job(dependent_job("e", &["c", "d"]));
    let rejected = harness.request("DELETE /v1/scheduler/job/d?children=refuse", None);
    assert_eq!(rejected.0, 409, "{}", rejected.1);
    assert_eq!(harness.request("DELETE /v1/scheduler/job/d", None).0, 204);
    assert_eq!(harness.get_json("job/e")["parents"], json!(["c"]));
    // The inherited schedule replaces all parents in the definition, but the job still runs after
    // its other parents.
    assert_eq!(harness.request("DELETE /v1/scheduler/job/a", None).0, 204);
    let child = harness.get_json("job/c");
    assert_eq!(
        (&child["schedule"], child.get("parents")),
        (&json!(SCHEDULE_A), None)
    );
    let csv = get_text(&mut harness, "graph/csv");
    let links: Vec<&str> = csv.lines().filter(|it| it.starts_with("link")).collect();
    assert!(links.contains(&"link,b,c") && links.len() == 2, "{csv}");
    // The schedule and the remaining link both survive a failover.
    harness.fail_over();
    assert_eq!(get_text(&mut harness, "graph/csv"), csv);
    let detached = harness.request("DELETE /v1/scheduler/job/c?children=detach", None);
    assert_eq!(detached.0, 204);
    let schedule = harness.get_json("job/e")["schedule"].to_string();
    assert!(schedule.starts_with("\"R0/"), "{schedule}");
}

#[test]
fn dependency_cycle_is_rejected_without_side_effects() {
    let mut harness = ChronosHarness::new();
    harness.post_job(scheduled_job("a", SCHEDULE_A));
    harness.post_job(dependent_job("b", &["a"]));
    harness.post_job(dependent_job("early", &["late"]));
    let before = (
        harness.get_json("jobs"),
        get_text(&mut harness, "graph/csv"),
    );
    for (name, parents, expected_fragment) in [
        ("a", &["b"][..], "a -> b -> a"),
        ("b", &["b"], "b -> b"),
        ("late", &["early"], "late -> early -> late"),
        ("b", &["nobody"], "nobody"),
    ] {
        let job = dependent_job(name, parents);
        let (status, text) = harness.request("POST /v1/scheduler/dependency", Some(&job));
        assert!(
            status == 400 && text.contains(expected_fragment),
            "{status} {text}"
        );
    }
    let after = (
        harness.get_json("jobs"),
        get_text(&mut harness, "graph/csv"),
    );
    assert_eq!(after, before);
    // The Chronos 2.4 API requires all parents to exist.
    let job = dependent_job("new", &["nobody"]);
    assert_eq!(
        harness.request("POST /scheduler/dependency", Some(&job)).0,
        400
    );
}

#[test]
fn search_matches_substrings_of_name_and_command() {
    let mut harness = ChronosHarness::new();
    for (name, command) in [
        ("Alpha", "echo one"),
        ("alphabet", "echo TWO"),
        ("beta", "run alpha"),
        ("gamma.x", "sleep 5"),
    ] {
        harness.post_job(json!({ "name": name, "command": command, "schedule": SCHEDULE_A }));
    }
    for (query, expected) in [
        ("", "Alpha alphabet beta gamma.x"),
        ("name=ALPHA", "Alpha alphabet"),
        ("name=alp&command=two", "alphabet"),
        ("any=alpha", "Alpha alphabet beta gamma.x"),
        ("name=beta&any=alphabet", "alphabet beta"),
        ("name=nothing&any=alpha", "Alpha alphabet beta"),
        ("limit=2&offset=1", "alphabet beta"),
        ("limit=4&offset=-3", "Alpha"),
        ("limit=-1", ""),
        ("name=%25", ""),
    ] {
        let results = harness.get_json(&format!("jobs/search?{query}"));
        let names = results.as_array().expect("a list").iter();
        let names: Vec<&str> = names.filter_map(|it| it["name"].as_str()).collect();
        assert_eq!(names.join(" "), expected, "{query}");
    }
}

#[test]
fn async_run_ends_when_result_is_reported() {
    let mut harness = ChronosHarness::new();
    let job = json!({ "name": "a", "command": "true", "async": true });
    assert_eq!(
        harness.request("POST /scheduler/iso8601", Some(&job)).0,
        204
    );
    harness.launch_pending();
    let task = harness.tasks_of("a").remove(0);
    harness.end_tasks("a", TaskFinished);
    assert_eq!(
        harness.get_json("jobs/summary")["jobs"][0]["state"],
        "1 running"
    );
    harness.fail_over();
    let request_line = format!("PUT /scheduler/task/{task}");
    assert_eq!(harness.request(&request_line, Some(&json!({}))).0, 400);
    assert_eq!(
        harness
            .request(&request_line, Some(&json!({ "statusCode": 0 })))
            .0,
        204
    );
    assert_eq!(harness.get_json("job/a")["successCount"], 1);
    let stat = harness.get_json("job/stat/a");
    assert_eq!(stat["histogram"]["count"], 1);
    assert_eq!(stat["taskStatHistory"][0]["status"], "Success");
}

#[test]
fn preview_lists_next_runs_without_creating_job() {
    let mut harness = ChronosHarness::new();
    let job = json!({
        "name": "mail",
        "command": "true",
        "schedule": "30 7 * * MON-FRI",
        "scheduleTimeZone": "Europe/Rome",
        "sched": 1,
    });
    let (status, text) = harness.request("POST /v1/scheduler/preview?count=3", Some(&job));
    assert_eq!(status, 200, "{text}");
    let preview: Value = serde_json::from_str(&text).unwrap();
    // January 1, 2026 is a Thursday.
    let expected = ["2026-01-01", "2026-01-02", "2026-01-05"];
    assert_eq!(
        preview["runs"],
        json!(expected.map(|it| format!("{it}T06:30:00.000Z")))
    );
    assert!(
        preview["notices"][0]
            .as_str()
            .is_some_and(|it| it.contains("sched"))
    );
    assert_eq!(harness.get_json("jobs"), json!([]));
}
