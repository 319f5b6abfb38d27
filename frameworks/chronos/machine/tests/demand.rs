//! Tests the demand that jobs report to the cluster autoscaler.

use crate::support::ChronosHarness;
use serde_json::{Value, json};
use std::time::Duration;
use tepui_chronos_machine::demand;
use tepui_framework_machine::{Scheduler as _, SchedulerInput};
use tepui_model::wire::{TaskState::*, task_status::Reason};
use tepui_workload::{
    demand::{DemandReport, DrainOutcome, WorkloadDemand},
    placement::Placement,
    request::{Ranking, WorkloadRequest, workload_json},
};

/// Creates a job that is never due, with the given fields, and requests `runs` runs of it.
fn start_runs(harness: &mut ChronosHarness, name: &str, mut job: Value, runs: usize) {
    job["name"] = name.into();
    job["command"] = "true".into();
    job["schedule"] = "R/2030-01-01T00:00:00Z/P1D".into();
    harness.post_job(job);
    for run in 0..runs {
        // Requests with equal arguments would be merged.
        let body = json!({ "arguments": [run.to_string()] });
        let request_line = format!("POST /v1/scheduler/job/{name}/runs");
        let (status, text) = harness.request(&request_line, Some(&body));
        assert!(status < 300, "{text}");
    }
}

fn workloads(harness: &mut ChronosHarness) -> Vec<WorkloadDemand> {
    let (status, text) = harness.request("GET /tepui/v1/demand", None);
    assert_eq!(status, 200, "{text}");
    let report: DemandReport = serde_json::from_str(&text).expect("a report");
    report.workloads
}

/// Returns the pending and placed runs of each workload.
fn counts(harness: &mut ChronosHarness) -> Vec<(u32, usize)> {
    let workloads = workloads(harness).into_iter();
    workloads.map(|it| (it.pending, it.placed.len())).collect()
}

#[test]
fn reports_shape_of_pending_and_placed_runs() {
    let mut harness = ChronosHarness::new();
    start_runs(&mut harness, "idle", json!({}), 0);
    let job = json!({
        "cpus": 3, "mem": 100, "disk": 10, "concurrent": true,
        "constraints": [["rack", "EQUALS", "a"]],
    });
    start_runs(&mut harness, "big", job, 5);
    assert_eq!(counts(&mut harness), [(5, 0)]);
    harness.launch_pending();
    let agent = harness.runs("big")[0].attempts[0].agent_id.clone();
    let expected = WorkloadDemand {
        name: "big".into(),
        role: "*".into(),
        cpus: 3.0,
        mem: 100.0,
        disk: 10.0,
        constraints: vec![["rack", "CLUSTER", "a"].map(String::from).into()],
        pending: 3,
        placed: vec![agent; 2],
        on_drain: DrainOutcome::Finishes,
        ..WorkloadDemand::default()
    };
    assert_eq!(workloads(&mut harness), [expected]);
    harness.fail_over();
    harness.advance(Duration::from_millis(1));
    assert_eq!(counts(&mut harness), [(3, 2)]);
    // The tasks of a deleted job hold resources until they are killed.
    assert_eq!(harness.request("DELETE /v1/scheduler/job/big", None).0, 204);
    assert_eq!(counts(&mut harness), [(0, 2)]);
    harness.end_tasks("big", TaskKilled);
    assert_eq!(counts(&mut harness), []);
}

#[test]
fn runs_that_wait_for_another_run_or_a_retry_are_not_pending() {
    let mut harness = ChronosHarness::new();
    start_runs(&mut harness, "serial", json!({ "retries": 1 }), 3);
    assert_eq!(counts(&mut harness), [(1, 0)]);
    harness.launch_pending();
    assert_eq!(counts(&mut harness), [(0, 1)]);
    harness.end_tasks("serial", TaskFailed);
    assert_eq!(counts(&mut harness), []);
    harness.advance(harness.settings.failure_retry_delay);
    assert_eq!(counts(&mut harness), [(1, 0)]);
}

#[test]
fn runs_that_cannot_launch_are_not_pending() {
    let mut harness = ChronosHarness::new();
    start_runs(&mut harness, "a", json!({}), 1);
    let mut view = harness.scheduler.view();
    assert_eq!(demand::report(&view, &harness.settings).workloads.len(), 1);
    view.launch_blocker = Some("the storage quota is exhausted");
    assert_eq!(demand::report(&view, &harness.settings).workloads, []);
}

#[test]
fn master_is_told_what_waits_also_by_a_new_leader() {
    let mut harness = ChronosHarness::new();
    let requested = |harness: &mut ChronosHarness| {
        harness.advance(Duration::from_secs(1));
        Vec::from_iter(harness.cluster.requested.iter().map(|it| it.demand.pending))
    };
    start_runs(
        &mut harness,
        "big",
        json!({"cpus": 3, "concurrent": true}),
        9,
    );
    harness.launch_pending();
    let (pending, _) = counts(&mut harness)[0];
    assert_eq!(requested(&mut harness), [pending]);
    harness.fail_over();
    assert_eq!(requested(&mut harness), [pending]);
    harness.request("DELETE /v1/scheduler/job/big", None);
    assert!(requested(&mut harness).is_empty());
}

#[test]
fn preempted_run_is_queued_again_without_a_retry() {
    let mut harness = ChronosHarness::new();
    start_runs(&mut harness, "victim", json!({ "retries": 0 }), 1);
    harness.launch_pending();
    let task = harness.runs("victim")[0].attempts[0].task_id.clone();
    harness
        .cluster
        .set_task_state(&task, TaskKilled, "Preempted");
    let mut status = harness.cluster.pending_updates.pop().expect("an update");
    status.set_reason(Reason::ContainerPreempted);
    harness.step(SchedulerInput::StatusUpdate(status.into()));
    assert_eq!(counts(&mut harness), [(1, 0)]);
    assert_eq!(harness.runs("victim")[0].failures, 0);
}

/// Returns the shortlists that are asked for before the first REVIVE of a new job.
fn shortlists_before_revive(mut job: Value) -> Vec<Option<Ranking>> {
    let mut harness = ChronosHarness::new();
    harness.advance(Duration::from_secs(10));
    harness.output.calls.clear();
    (job["name"], job["command"]) = ("new".into(), "true".into());
    harness.post_job(job);
    harness.advance(Duration::from_millis(100));
    let calls = &harness.output.calls;
    let revive = calls.iter().position(|call| call.revive.is_some()).unwrap();
    let requests = calls[..revive].iter().flat_map(|call| &call.request);
    let requests = requests.flat_map(|call| &call.requests);
    let workloads = requests.map(|request| {
        serde_json::from_str::<WorkloadRequest>(workload_json(request).unwrap()).unwrap()
    });
    workloads.map(|workload| workload.shortlist).collect()
}

#[test]
fn only_a_few_independent_tasks_ask_for_a_shortlist() {
    let ranking = Ranking {
        placement: Placement::Spread,
        ..Ranking::default()
    };
    for job in [json!({}), json!({"array": {"count": 32}})] {
        assert_eq!(shortlists_before_revive(job), [Some(ranking)]);
    }
    for job in [
        json!({"array": {"count": 33}}),
        json!({"gang": {"count": 2}}),
    ] {
        assert_eq!(shortlists_before_revive(job), []);
    }
}
