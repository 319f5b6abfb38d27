//! Tests edge cases: jobs that change while they run, agents that return while there is no leader,
//! and parents that are faster than their children.

use crate::support::ChronosHarness;
use serde_json::{Value, json};
use std::time::Duration;
use tepui_chronos_machine::runs::{RunOutcome, RunState, SkipReason};
use tepui_model::wire::{CommandInfo, TaskInfo, TaskState::*};

const MINUTE: Duration = Duration::from_secs(60);

fn job(name: &str, extra_fields: Value) -> Value {
    let mut job = json!({ "name": name, "command": "true" });
    let fields = extra_fields.as_object().expect("an object");
    fields.iter().for_each(|(key, it)| job[key] = it.clone());
    job
}

fn each_minute(name: &str, extra_fields: Value) -> Value {
    let mut job = job(name, extra_fields);
    job["schedule"] = "R/2026-01-01T00:01:00Z/PT1M".into();
    job
}

fn run_results(harness: &ChronosHarness, job: &str) -> Vec<Option<RunOutcome>> {
    harness.runs(job).iter().map(|it| it.outcome()).collect()
}

/// Returns the only task in the cluster.
fn only_task(harness: &ChronosHarness) -> TaskInfo {
    let tasks: Vec<_> = harness.cluster.tasks.values().collect();
    assert_eq!(tasks.len(), 1);
    (*tasks[0].info).clone()
}

fn only_command(harness: &ChronosHarness) -> CommandInfo {
    only_task(harness).command.expect("a command")
}

#[test]
fn slow_child_merges_pending_triggers() {
    let mut harness = ChronosHarness::new();
    harness.post_job(each_minute("a", json!({})));
    harness.post_job(job("b", json!({ "parents": ["a"] })));
    for _ in 0..10 {
        harness.advance(MINUTE);
        harness.launch_pending();
        assert_eq!(harness.end_tasks("a", TaskFinished), 1);
    }
    harness.launch_pending();
    for _ in 0..2 {
        assert_eq!(harness.end_tasks("b", TaskFinished), 1);
        harness.launch_pending();
    }
    assert!(harness.tasks().is_empty());
    let merged = Some(RunOutcome::Skipped(SkipReason::Merged));
    assert_eq!(
        run_results(&harness, "b")
            .iter()
            .filter(|it| **it == merged)
            .count(),
        8
    );
}

#[test]
fn manual_start_of_queued_job_survives_disabling() {
    let mut harness = ChronosHarness::new();
    harness.post_job(each_minute("a", json!({ "cpus": 100 })));
    harness.advance(MINUTE);
    assert_eq!(harness.request("PUT /v1/scheduler/job/a", None).0, 204);
    assert_eq!(harness.request("PUT /tepui/v1/disabled/a", None).0, 204);
    harness
        .cluster
        .add_agent("large", "cpus:100;mem:1024;disk:1024", "");
    harness.launch_pending();
    assert_eq!(harness.end_tasks("a", TaskFinished), 1);
}

#[test]
fn job_submitted_twice_runs_once() {
    let mut harness = ChronosHarness::unsubscribed(Default::default());
    harness.post_job(job("now", json!({})));
    harness.advance(MINUTE);
    harness.post_job(job("now", json!({})));
    harness.subscribe();
    harness
        .cluster
        .add_agent("one", "cpus:1;mem:1024;disk:1024", "");
    harness.launch_pending();
    assert_eq!(harness.end_tasks("now", TaskFinished), 1);
    harness.launch_pending();
    assert!(harness.tasks().is_empty());
    assert_eq!(harness.get_json("job/now")["disabled"], true);
}

#[test]
fn async_run_ends_when_job_stops_being_async() {
    let mut harness = ChronosHarness::new();
    let request_line = "POST /scheduler/iso8601";
    let mut definition = job("a", json!({ "async": true }));
    assert_eq!(harness.request(request_line, Some(&definition)).0, 204);
    harness.launch_pending();
    harness.end_tasks("a", TaskFinished);
    assert_eq!(harness.runs("a")[0].state, RunState::Reporting);
    definition["async"] = false.into();
    definition["schedule"] = "R0//PT1H".into();
    assert_eq!(harness.request(request_line, Some(&definition)).0, 204);
    assert_eq!(run_results(&harness, "a"), [Some(RunOutcome::Succeeded)]);
}

#[test]
fn early_finish_of_last_run_does_not_cancel_other_retries() {
    let mut harness = ChronosHarness::new();
    let schedule = "R2/2026-01-01T00:01:00Z/PT1M";
    harness.post_job(job(
        "a",
        json!({ "schedule": schedule, "concurrent": true, "retries": 1 }),
    ));
    for _ in 0..2 {
        harness.advance(MINUTE);
        harness.launch_pending();
    }
    let (first, last) = (harness.tasks().remove(0), harness.tasks().remove(1));
    harness.set_task_state(&last, TaskFinished);
    harness.set_task_state(&first, TaskFailed);
    harness.advance(MINUTE);
    harness.launch_pending();
    assert_eq!(harness.get_json("job/a")["disabled"], false);
    assert_eq!(harness.end_tasks("a", TaskFinished), 1);
    let job = harness.get_json("job/a");
    assert_eq!(
        (&job["disabled"], &job["errorCount"]),
        (&json!(true), &json!(0))
    );
}

#[test]
fn task_of_removed_job_does_not_affect_recreated_job() {
    let mut harness = ChronosHarness::new();
    harness.post_job(each_minute("a", json!({})));
    harness.advance(MINUTE);
    harness.launch_pending();
    assert_eq!(harness.request("DELETE /v1/scheduler/job/a", None).0, 204);
    harness.post_job(job("a", json!({ "schedule": "R0//PT1H" })));
    harness.post_job(job("b", json!({ "parents": ["a"] })));
    harness.fail_over();
    harness.end_tasks("a", TaskFinished);
    assert_eq!(harness.get_json("job/a")["successCount"], 0);
    assert!(harness.runs("a").is_empty() && harness.runs("b").is_empty());
}

#[test]
fn task_survives_if_agent_returns_during_failover() {
    let mut harness = ChronosHarness::new();
    harness.post_job(each_minute("a", json!({ "retries": 0 })));
    harness.advance(MINUTE);
    harness.launch_pending();
    let task = harness.tasks_of("a").remove(0);
    harness
        .cluster
        .agents
        .get_mut("one")
        .expect("the agent exists")
        .is_reachable = false;
    harness.cluster.report_task(&task, None);
    harness.deliver_updates();
    // The agent returns while there is no leader.
    harness.now.wall = harness.now.wall.after(10 * MINUTE);
    harness
        .cluster
        .agents
        .get_mut("one")
        .expect("the agent exists")
        .is_reachable = true;
    harness.fail_over();
    harness.deliver_updates();
    assert!(!harness.cluster.tasks[&task].is_killed);
    harness.set_task_state(&task, TaskFinished);
    assert_eq!(run_results(&harness, "a")[0], Some(RunOutcome::Succeeded));
}

#[test]
fn latest_run_is_retained_besides_runs_that_workflows_need() {
    let mut harness = ChronosHarness::new();
    harness.settings.retained_runs = 3;
    harness.fail_over();
    harness.post_job(each_minute("a", json!({ "retries": 0 })));
    harness.post_job(job("b", json!({ "parents": ["a"], "cpus": 100 })));
    for end in [
        TaskFinished,
        TaskFinished,
        TaskFinished,
        TaskFinished,
        TaskFailed,
    ] {
        harness.advance(MINUTE);
        harness.launch_pending();
        harness.end_tasks("a", end);
    }
    assert_eq!(
        run_results(&harness, "a").last(),
        Some(&Some(RunOutcome::Failed))
    );
}

#[test]
fn role_is_validated_and_dropped_with_its_last_job() {
    let mut harness = ChronosHarness::new();
    let (status, text) = harness.request(
        "POST /v1/scheduler/iso8601",
        Some(&job("x", json!({ "role": "a b" }))),
    );
    assert!(status == 400 && text.contains("role"), "{text}");
    harness.post_job(job("x", json!({ "role": "ads", "schedule": "R0//PT1H" })));
    assert!(harness.cluster.roles.is_empty(), "nothing is due");
    let roles = |harness: &ChronosHarness| {
        tepui_framework_machine::Scheduler::framework_info(&harness.scheduler).roles
    };
    assert_eq!(roles(&harness), ["*", "ads"]);
    harness.request("DELETE /v1/scheduler/job/x", None);
    assert_eq!(roles(&harness), ["*"]);
}

#[test]
fn empty_constraint_values_are_matched_literally() {
    let mut harness = ChronosHarness::new();
    harness
        .cluster
        .add_agent("two", "cpus:8;mem:8192;disk:8192", "");
    for (constraint, fits) in [
        (json!(["rack", "EQUALS", ""]), false),
        (json!(["rack", "UNLIKE", ""]), true),
        (json!(["rack", "LIKE", ""]), false),
    ] {
        harness.post_job(job("a", json!({ "constraints": [constraint] })));
        harness.launch_pending();
        assert_eq!(
            harness.end_tasks("a", TaskFinished),
            usize::from(fits),
            "{constraint}"
        );
        harness.request("DELETE /v1/scheduler/job/a", None);
    }
    let nameless = job("a", json!({ "constraints": [["", "EQUALS", "x"]] }));
    assert_eq!(
        harness
            .request("POST /v1/scheduler/iso8601", Some(&nameless))
            .0,
        400
    );
}

#[test]
fn words_after_command_url_become_arguments() {
    let mut harness = ChronosHarness::new();
    harness.post_job(job(
        "a",
        json!({ "command": "http://files/run.sh --full /data/x", "arguments": ["y"] }),
    ));
    harness.launch_pending();
    let command = only_command(&harness);
    assert_eq!(command.value(), "./run.sh --full /data/x y");
    assert_eq!(command.uris[0].value, "http://files/run.sh");
    harness.end_tasks("a", TaskFinished);
    harness.post_job(job(
        "b",
        json!({ "command": "", "executor": "/opt/run", "taskInfoData": "{}" }),
    ));
    harness.launch_pending();
    assert_eq!(only_task(&harness).data.as_deref(), Some(&b"{}"[..]));
}

#[test]
fn fetch_entry_without_uri_is_skipped() {
    let mut harness = ChronosHarness::new();
    let fetch = json!([{}, { "uri": "http://files/a" }, { "extract": false }]);
    harness.post_job(job("a", json!({ "fetch": fetch })));
    harness.launch_pending();
    let uris = only_command(&harness).uris;
    let uris: Vec<&str> = uris.iter().map(|it| it.value.as_str()).collect();
    assert_eq!(uris, ["http://files/a"]);
}

#[test]
fn far_future_timeline_lists_only_requested_range() {
    let mut harness = ChronosHarness::new();
    harness.post_job(each_minute("a", json!({})));
    let far = "GET /tepui/v1/timeline?job=a&from=253370764800&to=253370768400";
    let (status, text) = harness.request(far, None);
    let lanes: Value = serde_json::from_str(&text).expect("JSON");
    let upcoming = lanes["jobs"][0]["coming"].as_array().map(Vec::len);
    assert_eq!((status, upcoming), (200, Some(61)));
}
