//! Arrays whose tasks run several indexes.

use crate::support::ChronosHarness;
use serde_json::{Value, json};
use std::{ops::RangeInclusive, time::Duration};
use tepui_chronos_machine::runs::RunOutcome;
use tepui_model::wire::{
    self,
    TaskState::{self, TaskFailed, TaskFinished, TaskGone, TaskRunning},
    task_status::Reason,
};
use tepui_workload::chunk::{ChunkPlan, ChunkReport};

/// Starts the job `sweep`, which runs one task at a time.
fn start(mut array: Value) -> ChronosHarness {
    (array["chunk"], array["parallelism"]) = ("auto".into(), 1.into());
    let mut harness = ChronosHarness::new();
    harness.post_job(json!({
        "name": "sweep", "command": "work", "schedule": "manual", "cpus": 1, "array": array,
        "retries": 1, "retryDelay": 5, "maxCompletionTime": 60,
    }));
    harness.request("PUT /v1/scheduler/job/sweep", None);
    harness.launch_pending();
    harness
}

fn plan(harness: &ChronosHarness) -> Option<ChunkPlan> {
    let (first, task) = harness.members("sweep").pop_first()?;
    ChunkPlan::of(harness.cluster.tasks[&task].info.command.as_ref()?, first)
}

/// Returns the indexes of the only task.
fn indexes(harness: &ChronosHarness) -> RangeInclusive<u32> {
    let (first, _) = harness.members("sweep").pop_first().unwrap();
    first..=plan(harness).map_or(first, |plan| plan.last)
}

/// Sends a status of the only task, which reports `index` as its last.
fn report(harness: &mut ChronosHarness, state: TaskState, index: Option<u32>) {
    let task = harness.tasks_of("sweep").remove(0);
    harness.cluster.set_task_state(&task, state, "");
    let report = index.map(|index| ChunkReport {
        index,
        age: Duration::ZERO,
    });
    let labels = report.map(|report| wire::Labels {
        labels: report.to_labels().into(),
    });
    harness.cluster.pending_updates.last_mut().unwrap().labels = labels;
    harness.deliver_updates();
    harness.launch_pending();
}

fn finish(harness: &mut ChronosHarness) -> RangeInclusive<u32> {
    let indexes = indexes(harness);
    report(harness, TaskFinished, Some(*indexes.end()));
    indexes
}

/// Starts 100 indexes, and runs them until the task has 7 to 14.
fn start_chunk_of_eight() -> ChronosHarness {
    let mut harness = start(json!({"count": 100}));
    assert_eq!(
        [(); 3].map(|()| finish(&mut harness)),
        [0..=0, 1..=2, 3..=6]
    );
    assert_eq!(indexes(&harness), 7..=14);
    harness
}

fn counts(harness: &mut ChronosHarness) -> Value {
    let tasks = harness.get_json("job/sweep/runs")[0]["tasks"].take();
    json!(["succeeded", "running", "waiting", "pending"].map(|state| &tasks[state]))
}

#[test]
fn chunks_double_while_they_are_quick_and_cover_each_index_once() {
    let harness = &mut start_chunk_of_eight();
    assert_eq!(counts(harness), json!([7, 1, 0, 92]));
    harness.fail_over();
    assert_eq!(
        [(); 4].map(|()| finish(harness)),
        [7..=14, 15..=30, 31..=62, 63..=99]
    );
    assert_eq!(
        harness.runs("sweep")[0].outcome(),
        Some(RunOutcome::Succeeded)
    );
}

#[test]
fn slow_indexes_keep_a_task_each() {
    let harness = &mut start(json!({"count": 100}));
    for index in 0..3 {
        harness.advance(Duration::from_secs(2));
        assert_eq!(finish(harness), index..=index);
    }
}

#[test]
fn a_failed_index_is_retried_alone_and_the_rest_of_its_chunk_runs_later() {
    let harness = &mut start_chunk_of_eight();
    report(harness, TaskFailed, Some(9));
    assert_eq!(counts(harness), json!([9, 1, 1, 89]));
    harness.advance(Duration::from_secs(5));
    assert_eq!(finish(harness), 10..=17);
    assert_eq!(indexes(harness), 9..=9);
}

#[test]
fn a_long_index_returns_the_later_ones_and_has_its_own_time_limit() {
    let harness = &mut start_chunk_of_eight();
    let task = harness.tasks_of("sweep").remove(0);
    harness.advance(Duration::from_secs(2));
    // An agent repeats the report when it restarts.
    for _ in 0..2 {
        report(harness, TaskRunning, Some(9));
    }
    let run = harness.runs("sweep")[0].id.at.0;
    let listed = harness.get_json(&format!("job/sweep/runs/{run}/tasks"))["indexes"].take();
    assert_eq!(
        [&listed["running"], &listed["pending"]],
        [&json!([[9, 9]]), &json!([[10, 99]])]
    );
    for (seconds, is_killed) in [(59, false), (2, true)] {
        harness.advance(Duration::from_secs(seconds));
        assert_eq!(harness.cluster.tasks[&task].is_killed, is_killed);
    }
}

#[test]
fn without_a_report_only_the_first_index_has_run() {
    for (state, expected) in [(TaskFinished, [8, 1, 0, 91]), (TaskGone, [7, 1, 1, 91])] {
        let harness = &mut start_chunk_of_eight();
        report(harness, state, None);
        assert_eq!(
            (indexes(harness), counts(harness)),
            (8..=15, json!(expected))
        );
    }
}

#[test]
fn the_masters_word_that_a_chunk_has_ended_does_not_replace_its_report() {
    let harness = &mut start_chunk_of_eight();
    let task = harness.tasks_of("sweep").remove(0);
    harness.cluster.tasks.get_mut(&task).unwrap().state = TaskFinished;
    harness
        .cluster
        .report_task(&task, Some(Reason::Reconciliation));
    harness.deliver_updates();
    assert_eq!(finish(harness), 7..=14);
    assert_eq!(*indexes(harness).start(), 15);
}

#[test]
fn a_chunk_whose_report_never_comes_runs_again() {
    let harness = &mut start_chunk_of_eight();
    let task = harness.tasks_of("sweep").remove(0);
    harness.cluster.tasks.get_mut(&task).unwrap().state = TaskFinished;
    harness
        .cluster
        .report_task(&task, Some(Reason::Reconciliation));
    harness.deliver_updates();
    harness.cluster.tasks.remove(&task);
    harness.advance(harness.settings.unreachable_timeout + Duration::from_secs(10));
    harness.launch_pending();
    assert_ne!(harness.tasks_of("sweep"), [task]);
    assert_eq!(*indexes(harness).start(), 7);
}

#[test]
fn a_chunk_carries_the_parameters_and_ends_where_their_names_change() {
    let sets = json!([{}, {"A": 1, "B": 0}, {"A": 2, "B": 0}, {"A": 3, "B": 0}, {"A": 4}]);
    let harness = &mut start(json!({"parameters": sets}));
    finish(harness);
    assert_eq!(
        json!(plan(harness)),
        json!({"last": 2, "variables": {"2": {"A": "2"}}})
    );
    assert_eq!([(); 3].map(|()| finish(harness)), [1..=2, 3..=3, 4..=4]);
}

#[test]
fn a_template_would_be_rendered_for_one_index_only() {
    let files = json!([{"path": "a", "content": "a", "template": true}]);
    let job = json!({"name": "a", "command": "a", "array": {"count": 2, "chunk": "auto"}, "files": files});
    let (status, body) = ChronosHarness::new().request("POST /v1/scheduler/iso8601", Some(&job));
    assert!(
        status == 400 && body.contains("array.chunk: cannot be combined"),
        "{status} {body}"
    );
}
