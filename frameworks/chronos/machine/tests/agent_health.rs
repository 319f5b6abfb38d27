//! Tests runs on agents that are silent, cut off or without a container engine.

use crate::support::{ChronosHarness, CrashPoint};
use serde_json::json;
use std::time::Duration;
use tepui_chronos_machine::{command::ChronosCommand, runs::RunState};
use tepui_framework_machine::{RequestId, SchedulerInput};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Returns a scheduler with one due run, without retries, for each name.
fn with_due_runs(names: &[&str]) -> ChronosHarness {
    let mut harness = ChronosHarness::new();
    for name in names {
        let schedule = "R1/2026-01-01T00:01:00Z/PT1H";
        harness
            .post_job(json!({"name": name, "command": "true", "schedule": schedule, "retries": 0}));
    }
    harness.advance(MINUTE + SECOND);
    harness
}

fn report(harness: &mut ChronosHarness, timed_out: &[&str], is_partition_suspected: bool) {
    let command = ChronosCommand::ReportAgentHealth {
        timed_out: timed_out.iter().map(|it| (*it).to_owned()).collect(),
        is_partition_suspected,
    };
    harness.step(SchedulerInput::Command(RequestId(u64::MAX), command));
}

fn is_active(harness: &ChronosHarness, job: &str) -> bool {
    harness.runs(job)[0].state == RunState::Active
}

#[test]
fn lost_launch_is_resolved_as_soon_as_the_master_answers() {
    let mut harness = with_due_runs(&["a"]);
    let offers = harness.cluster.make_offers();
    harness.crash = Some((0, CrashPoint::BeforeSending));
    harness.step(SchedulerInput::Offers(offers));
    // The agent has not re-registered, so the master does not answer.
    harness.subscribe();
    harness.advance(3 * SECOND);
    harness.cluster.pending_updates.clear();
    assert!(is_active(&harness, "a") && harness.tasks().is_empty());
    harness.advance(3 * SECOND);
    harness.deliver_updates();
    harness.launch_pending();
    assert_eq!(harness.tasks().len(), 1);
    assert_eq!(harness.runs("a")[0].failures, 0);
}

#[test]
fn run_on_a_timed_out_agent_is_given_up_despite_elections() {
    let mut harness = with_due_runs(&["a"]);
    harness.launch_pending();
    report(&mut harness, &["one"], false);
    harness.advance(4 * MINUTE);
    // A new leading master still lists the task as running.
    harness.step(SchedulerInput::Disconnected);
    harness.subscribe();
    harness.deliver_updates();
    assert!(is_active(&harness, "a"));
    harness.advance(MINUTE + SECOND);
    assert_eq!(harness.runs("a")[0].failures, 1);
    // The task is found and killed when its agent returns.
    report(&mut harness, &[], false);
    harness.advance(2 * SECOND);
    harness.deliver_updates();
    assert!(harness.cluster.tasks.values().all(|it| it.is_killed));
}

#[test]
fn run_continues_if_its_timed_out_agent_returns() {
    let mut harness = with_due_runs(&["a"]);
    harness.launch_pending();
    report(&mut harness, &["one"], false);
    harness.advance(4 * MINUTE);
    report(&mut harness, &[], false);
    harness.advance(2 * SECOND);
    harness.deliver_updates();
    harness.advance(5 * MINUTE);
    assert!(is_active(&harness, "a"));
    assert!(!harness.runs("a")[0].attempts[0].is_lost());
}

#[test]
fn runs_are_given_up_one_by_one_while_a_partition_is_suspected() {
    let names = ["a", "b", "c", "d"];
    let active =
        |harness: &ChronosHarness| names.iter().filter(|it| is_active(harness, it)).count();
    let mut harness = with_due_runs(&names);
    harness.launch_pending();
    report(&mut harness, &["one"], true);
    harness.advance(5 * MINUTE + SECOND);
    assert_eq!(active(&harness), 3);
    harness.advance(MINUTE);
    assert_eq!(active(&harness), 2);
    report(&mut harness, &["one"], false);
    assert_eq!(active(&harness), 0);
}

#[test]
fn only_process_jobs_run_on_an_agent_whose_engine_is_down() {
    let mut harness = with_due_runs(&["process"]);
    let resources = "cpus:8;mem:8192;disk:8192";
    (harness.cluster).add_agent("one", resources, "tepui_engine_down:true");
    harness.post_job(json!({
        "name": "image",
        "command": "true",
        "schedule": "R1//PT1H",
        "container": {"type": "DOCKER", "image": "busybox"},
    }));
    harness.advance(2 * SECOND);
    harness.launch_pending();
    let counts = ["process", "image"].map(|it| harness.tasks_of(it).len());
    assert_eq!(counts, [1, 0]);
    assert!(harness.runs("image")[0].attempts.is_empty());
}

#[test]
fn images_that_the_agent_runs_itself_ignore_its_engine() {
    let mut harness = with_due_runs(&[]);
    let attributes = "tepui_engine_down:true;tepui_image_runtimes:native_and_docker";
    (harness.cluster).add_agent("one", "cpus:8;mem:8192;disk:8192", attributes);
    for kind in ["MESOS", "DOCKER"] {
        let container = json!({"type": kind, "image": "busybox"});
        harness.post_job(json!({"name": kind, "schedule": "R1//PT1H", "container": container}));
    }
    harness.advance(2 * SECOND);
    harness.launch_pending();
    let counts = ["MESOS", "DOCKER"].map(|name| harness.tasks_of(name).len());
    assert_eq!(counts, [1, 0]);
}

#[test]
fn a_retry_avoids_the_agent_on_which_the_run_has_just_failed() {
    let mut harness = ChronosHarness::new();
    harness
        .cluster
        .add_agent("two", "cpus:8;mem:8192;disk:8192", "rack:b");
    let schedule = "R1/2026-01-01T00:01:00Z/PT1H";
    harness.post_job(json!({"name": "a", "command": "true", "schedule": schedule, "retries": 1}));
    harness.advance(MINUTE + SECOND);
    harness.launch_pending();
    harness.end_tasks("a", tepui_model::wire::TaskState::TaskFailed);
    harness.advance(2 * MINUTE);
    harness.launch_pending();
    let attempts = &harness.runs("a")[0].attempts;
    assert_eq!(attempts.len(), 2);
    assert_ne!(attempts[0].agent_id, attempts[1].agent_id);
}
