//! Tests the lifecycle of a run from its due time to its end, including leader and agent failures.

use crate::support::{ChronosHarness, CrashPoint};
use serde_json::{Value, json};
use std::time::Duration;
use tepui_chronos_machine::{
    command::ChronosCommand,
    notification::{DisableReason, NotificationEvent},
    runs::{Run, RunCause, RunOutcome, RunState, SkipReason},
};
use tepui_framework_machine::{RequestId, Scheduler, SchedulerInput};
use tepui_model::wire::TaskState::*;

const MINUTE: Duration = Duration::from_secs(60);

fn hourly(name: &str, extra_fields: Value) -> Value {
    let mut job = json!({
        "name": name,
        "command": "true",
        "schedule": "R/2026-01-01T01:00:00Z/PT1H",
    });
    let fields = extra_fields.as_object().expect("an object");
    fields.iter().for_each(|(key, it)| job[key] = it.clone());
    job
}

fn run_results(harness: &ChronosHarness, job: &str) -> Vec<Option<RunOutcome>> {
    harness.runs(job).iter().map(|it| it.outcome()).collect()
}

#[test]
fn due_time_starts_one_run_despite_crash_at_any_step() {
    for crash in [CrashPoint::BeforeStoring, CrashPoint::BeforeSending] {
        for steps in 0..12 {
            let mut harness = ChronosHarness::new();
            harness.post_job(hourly("a", json!({ "retries": 0 })));
            harness.advance(59 * MINUTE);
            harness.crash = Some((steps, crash));
            let mut tasks = 0;
            for _ in 0..12 {
                harness.advance(MINUTE / 6);
                harness.launch_pending();
                harness.deliver_updates();
                tasks += harness.end_tasks("a", TaskFinished);
            }
            let case = format!("{crash:?} after {steps} steps");
            assert_eq!(tasks, 1, "{case}");
            assert_eq!(
                run_results(&harness, "a"),
                [Some(RunOutcome::Succeeded)],
                "{case}"
            );
            assert_eq!(harness.get_json("job/a")["successCount"], 1, "{case}");
        }
    }
}

#[test]
fn missed_due_times_run_once_and_rest_is_recorded_as_skipped() {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly("a", json!({})));
    // There is no leader for several hours.
    harness.now.wall = harness.now.wall.after(330 * MINUTE);
    harness.fail_over();
    harness.launch_pending();
    assert_eq!(
        run_results(&harness, "a"),
        [Some(RunOutcome::Skipped(SkipReason::Merged)), None]
    );
    assert_eq!(harness.end_tasks("a", TaskFinished), 1);
    harness.advance(29 * MINUTE);
    harness.launch_pending();
    assert_eq!(harness.runs("a").len(), 2, "the next run is due at 06:00");
    harness.advance(MINUTE);
    harness.launch_pending();
    assert_eq!(harness.tasks_of("a").len(), 1);
}

#[test]
fn skips_before_and_after_a_run_are_recorded_separately() {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly("a", json!({})));
    assert_eq!(harness.request("PUT /scheduler/job/a", None).0, 204);
    // There is no leader for several hours. The queued manual run then becomes the run for the
    // latest due time.
    harness.now.wall = harness.now.wall.after(330 * MINUTE);
    harness.fail_over();
    harness.advance(60 * MINUTE);
    let due = |run: &Run| match run.cause {
        RunCause::Schedule(due) => due.count,
        _ => 0,
    };
    let counts: Vec<u64> = harness.runs("a").iter().map(due).collect();
    assert_eq!(counts, [1, 4, 1]);
}

#[test]
fn failed_run_uses_all_retries_and_counts_as_one_error() {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly("a", json!({ "retries": 1 })));
    for count in 1..=2 {
        harness.advance(60 * MINUTE);
        harness.launch_pending();
        assert_eq!(harness.end_tasks("a", TaskFailed), 1);
        harness.launch_pending();
        assert!(
            harness.tasks().is_empty(),
            "the retry delay has not elapsed"
        );
        harness.advance(MINUTE);
        harness.launch_pending();
        let task = harness.tasks_of("a").remove(0);
        assert!(task.contains(":1:a:"), "{task}");
        assert_eq!(harness.get_json("job/a")["errorCount"], count - 1);
        harness.end_tasks("a", TaskFailed);
        assert_eq!(harness.get_json("job/a")["errorCount"], count);
        assert_eq!(harness.runs("a").last().expect("a run").attempts.len(), 2);
    }
}

#[test]
fn non_concurrent_job_waits_for_previous_run() {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly("a", json!({})));
    harness.post_job(hourly("b", json!({ "concurrent": true })));
    for _ in 0..3 {
        harness.advance(60 * MINUTE);
        harness.launch_pending();
    }
    assert_eq!(
        (harness.tasks_of("a").len(), harness.tasks_of("b").len()),
        (1, 3)
    );
    let summary = harness.get_json("jobs/summary");
    assert_eq!(summary["jobs"][1]["state"], "3 running");
    harness.end_tasks("a", TaskFinished);
    harness.launch_pending();
    assert_eq!(
        harness.tasks_of("a").len(),
        1,
        "one run should cover both missed due times"
    );
    harness.end_tasks("a", TaskFinished);
    harness.launch_pending();
    assert!(harness.tasks_of("a").is_empty());
    let missed = Some(RunOutcome::Skipped(SkipReason::Merged));
    let succeeded = Some(RunOutcome::Succeeded);
    assert_eq!(run_results(&harness, "a"), [succeeded, missed, succeeded]);
}

#[test]
fn last_scheduled_run_disables_job_and_manual_runs_do_not_count() {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly(
        "a",
        json!({ "schedule": "R2/2026-01-01T01:00:00Z/PT1H" }),
    ));
    assert_eq!(harness.request("PUT /scheduler/job/a", None).0, 204);
    harness.launch_pending();
    harness.end_tasks("a", TaskFinished);
    for is_disabled in [false, true] {
        assert_eq!(harness.get_json("job/a")["disabled"], false);
        harness.advance(60 * MINUTE);
        harness.launch_pending();
        assert_eq!(harness.end_tasks("a", TaskFinished), 1);
        assert_eq!(harness.get_json("job/a")["disabled"], is_disabled);
    }
    // The notification survives a failover.
    harness.fail_over();
    let notifications = harness.scheduler.view().state.notifications;
    let notifications: Vec<_> = notifications
        .iter()
        .map(|(at, it)| (*at, it.event.clone()))
        .collect();
    let [(at, NotificationEvent::Disabled(DisableReason::Completed))] = &notifications[..] else {
        panic!("{notifications:?}");
    };
    harness.step(SchedulerInput::Command(
        RequestId(0),
        ChronosCommand::AcknowledgeNotifications(*at),
    ));
    assert!(harness.records.keys().all(|it| !it.starts_with("news/")));
}

#[test]
fn a_diamond_runs_once_in_each_workflow_run() {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly("a", json!({})));
    for (name, parents) in [("b", vec!["a"]), ("c", vec!["a"]), ("d", vec!["b", "c"])] {
        harness
            .post_job(json!({ "name": name, "command": "true", "parents": parents, "retries": 0 }));
    }
    harness.advance(60 * MINUTE);
    harness.launch_pending();
    harness.end_tasks("a", TaskFinished);
    harness.launch_pending();
    harness.end_tasks("c", TaskFinished);
    harness.end_tasks("b", TaskFailed);
    harness.launch_pending();
    assert!(harness.tasks().is_empty(), "d waits for b");
    // Retrying the failed run resumes the rest of the workflow.
    let failed = harness.runs("b").remove(0).id;
    let request_line = format!("PUT /v1/scheduler/job/b/runs/{}", failed.at.0);
    assert_eq!(harness.request(&request_line, None).0, 204);
    assert_eq!(
        harness.request(&request_line, None).0,
        409,
        "a run can be retried only once"
    );
    harness.fail_over();
    harness.launch_pending();
    harness.end_tasks("b", TaskFinished);
    harness.launch_pending();
    assert_eq!(harness.end_tasks("d", TaskFinished), 1);
    // In the next workflow run, both parents succeed one after the other.
    harness.advance(60 * MINUTE);
    harness.launch_pending();
    for (job, next) in [("a", 0), ("b", 0), ("c", 1)] {
        assert_eq!(harness.end_tasks(job, TaskFinished), 1, "{job}");
        harness.launch_pending();
        assert_eq!(harness.tasks_of("d").len(), next, "after {job}");
    }
    let workflow_roots: Vec<_> = harness
        .runs("d")
        .into_iter()
        .map(|it| it.flow.job)
        .collect();
    assert_eq!(workflow_roots, ["a".into(), "a".into()]);
}

#[test]
fn children_run_after_soft_errors_but_not_hard_errors() {
    let mut harness = ChronosHarness::new();
    for (name, is_soft) in [("hard", false), ("soft", true)] {
        let job = json!({ "softError": is_soft, "retries": 0 });
        harness.post_job(hourly(name, job));
        let child = format!("after-{name}");
        harness.post_job(json!({ "name": child, "command": "true", "parents": [name] }));
    }
    harness.post_job(
        json!({ "name": "off", "command": "true", "parents": ["soft"], "disabled": true }),
    );
    harness.advance(60 * MINUTE);
    harness.launch_pending();
    harness.end_tasks("hard", TaskFailed);
    harness.end_tasks("soft", TaskFailed);
    harness.launch_pending();
    assert!(harness.tasks_of("after-hard").is_empty());
    assert_eq!(harness.tasks_of("after-soft").len(), 1);
    assert_eq!(
        run_results(&harness, "off"),
        [Some(RunOutcome::Skipped(SkipReason::Disabled))]
    );
}

#[test]
fn killed_run_is_not_retried() {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly("a", json!({ "concurrent": true })));
    for _ in 0..2 {
        harness.advance(60 * MINUTE);
        harness.launch_pending();
    }
    assert_eq!(
        harness.request("DELETE /v1/scheduler/task/kill/a", None).0,
        204
    );
    let tasks = harness.cluster.tasks.values();
    assert!(tasks.clone().count() == 2 && tasks.clone().all(|it| it.is_killed));
    // The next leader resends the kills.
    harness
        .cluster
        .tasks
        .values_mut()
        .for_each(|it| it.is_killed = false);
    harness.fail_over();
    assert!(harness.cluster.tasks.values().all(|it| it.is_killed));
    harness.end_tasks("a", TaskKilled);
    harness.advance(5 * MINUTE);
    harness.launch_pending();
    assert!(harness.tasks().is_empty());
    let job = harness.get_json("job/a");
    assert_eq!(
        (&job["errorCount"], &job["successCount"]),
        (&json!(0), &json!(0))
    );
}

#[test]
fn unreachable_task_is_replaced_only_after_timeout() {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly("a", json!({})));
    harness.post_job(hourly("b", json!({})));
    harness.advance(60 * MINUTE);
    harness.launch_pending();
    harness
        .cluster
        .agents
        .get_mut("one")
        .expect("the agent exists")
        .is_reachable = false;
    harness
        .cluster
        .add_agent("two", "cpus:8;mem:8192;disk:8192", "");
    let (a, b) = (
        harness.tasks_of("a").remove(0),
        harness.tasks_of("b").remove(0),
    );
    harness.cluster.report_task(&a, None);
    harness.cluster.report_task(&b, None);
    harness.deliver_updates();
    harness.advance(4 * MINUTE);
    harness.launch_pending();
    assert_eq!(harness.tasks().len(), 2, "nothing runs twice");
    // One task is reported as reachable again before the timeout.
    harness
        .cluster
        .agents
        .get_mut("one")
        .expect("the agent exists")
        .is_reachable = true;
    harness.cluster.report_task(&a, None);
    harness.deliver_updates();
    harness.advance(3 * MINUTE);
    harness.launch_pending();
    assert_eq!(
        (harness.tasks_of("a").len(), harness.tasks_of("b").len()),
        (1, 2)
    );
    harness.cluster.report_task(&b, None);
    harness.deliver_updates();
    assert!(
        harness.cluster.tasks[&b].is_killed,
        "the task has been replaced"
    );
    assert!(!harness.cluster.tasks[&a].is_killed);
}

#[test]
fn run_exceeding_max_completion_time_fails() {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly("a", json!({ "maxCompletionTime": 90 })));
    harness.advance(60 * MINUTE);
    harness.launch_pending();
    // The timeout uses the monotonic clock, so a wall clock jump has no effect.
    harness.now.wall = harness.now.wall.after(30 * MINUTE);
    harness.advance(MINUTE);
    assert!(harness.cluster.tasks.values().all(|it| !it.is_killed));
    harness.advance(MINUTE);
    assert!(harness.cluster.tasks.values().all(|it| it.is_killed));
    harness.end_tasks("a", TaskKilled);
    assert_eq!(run_results(&harness, "a"), [Some(RunOutcome::Failed)]);
}

#[test]
fn job_without_schedule_runs_once_immediately() {
    let mut harness = ChronosHarness::new();
    harness.post_job(json!({ "name": "now", "command": "true" }));
    harness.launch_pending();
    assert_eq!(harness.end_tasks("now", TaskFinished), 1);
    harness.advance(48 * 60 * MINUTE);
    harness.launch_pending();
    assert!(harness.tasks().is_empty());
    assert_eq!(harness.get_json("job/now")["disabled"], true);
    // The job can still be started manually.
    let request_line = "PUT /v1/scheduler/job/now?arguments=a/b%20c";
    assert_eq!(harness.request(request_line, None).0, 204);
    harness.launch_pending();
    let task = harness.tasks_of("now").remove(0);
    assert!(!task.contains('/'), "{task}");
    let command = harness.cluster.tasks[&task].info.command.clone();
    assert_eq!(command.expect("a command").value(), "true a/b c");
}

#[test]
fn unplaceable_job_does_not_block_others() {
    let mut harness = ChronosHarness::new();
    harness
        .post_job(json!({ "name": "large", "command": "true", "cpus": 100, "highPriority": true }));
    harness.post_job(json!({ "name": "small", "command": "true" }));
    harness.launch_pending();
    assert_eq!(
        (
            harness.tasks_of("large").len(),
            harness.tasks_of("small").len()
        ),
        (0, 1)
    );
    let waits_for = harness.get_json("job/large/runs");
    assert_eq!(waits_for[0]["waitsFor"]["reason"], "InsufficientCpus");
    assert_eq!(harness.request("DELETE /scheduler/task/all", None).0, 204);
    assert_eq!(
        run_results(&harness, "large"),
        [Some(RunOutcome::Skipped(SkipReason::Cancelled))]
    );
}

#[test]
fn finished_runs_are_pruned_to_retention_limit() {
    let mut harness = ChronosHarness::new();
    harness.settings.retained_runs = 3;
    harness.fail_over();
    harness.post_job(hourly("a", json!({})));
    for _ in 0..6 {
        harness.advance(60 * MINUTE);
        harness.launch_pending();
        harness.end_tasks("a", TaskFinished);
    }
    assert_eq!(harness.runs("a").len(), 3);
    let records = harness.records.keys().filter(|it| it.starts_with("runs/"));
    assert_eq!(records.count(), 3);
    assert_eq!(harness.get_json("job/a")["successCount"], 6);
    assert!(
        harness
            .runs("a")
            .iter()
            .all(|it| matches!(it.state, RunState::Over { .. }))
    );
}

#[test]
fn container_is_allocated_its_host_ports() {
    let mut harness = ChronosHarness::new();
    let mapping = |host: u16| json!({ "hostPort": host, "containerPort": 80, "protocol": "tcp" });
    let networks = json!([{ "name": "n", "portMappings": [mapping(31_005), mapping(0)] }]);
    let container =
        json!({ "type": "DOCKER", "image": "i", "network": "BRIDGE", "networkInfos": networks });
    harness.post_job(hourly("a", json!({ "container": container })));
    harness.request("PUT /v1/scheduler/job/a", None);
    harness.launch_pending();
    assert!(harness.tasks_of("a").is_empty(), "no agent has ports");
    let waits_for = harness.get_json("job/a/runs")[0]["waitsFor"].clone();
    assert_eq!(waits_for["reason"], "InsufficientPorts");

    let resources = "cpus:1;mem:1024;disk:1024;ports:[31004-31006]";
    harness.cluster.add_agent("two", resources, "");
    harness.launch_pending();
    let tasks = harness.tasks_of("a");
    let task = &harness.cluster.tasks[&tasks[0]].info;
    let docker = task.container.as_ref().and_then(|it| it.docker.clone());
    let mapped = docker.expect("a container").port_mappings;
    let mapped: Vec<u32> = mapped.iter().map(|it| it.host_port).collect();
    assert_eq!(mapped[0], 31_005);
    assert!([31_004, 31_006].contains(&mapped[1]), "{mapped:?}");
    let ranges = task.resources.iter().flat_map(|it| &it.ranges);
    let allocated_ports: u64 = ranges
        .flat_map(|it| &it.range)
        .map(|it| it.end - it.begin + 1)
        .sum();
    assert_eq!(allocated_ports, 2);
}

/// Returns a harness with a diamond of jobs: `a`, then `b` and `c`, then `d` after both.
fn diamond_harness() -> ChronosHarness {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly("a", json!({})));
    for (name, parents) in [("b", vec!["a"]), ("c", vec!["a"]), ("d", vec!["b", "c"])] {
        harness
            .post_job(json!({ "name": name, "command": "true", "parents": parents, "retries": 0 }));
    }
    harness
}

/// One run of `b` serves both the manual start and the parent's trigger, and `d` runs once whether
/// `b` or `c` ends first.
#[test]
fn manual_run_merged_with_parent_trigger_counts_for_workflow() {
    for first in ["b", "c"] {
        let mut harness = diamond_harness();
        harness.advance(60 * MINUTE);
        harness.launch_pending();
        // The manual run is still waiting for an offer when its parent ends.
        assert_eq!(harness.request("PUT /scheduler/job/b", None).0, 204);
        harness.end_tasks("a", TaskFinished);
        harness.launch_pending();
        let second = if first == "b" { "c" } else { "b" };
        assert_eq!(harness.end_tasks(first, TaskFinished), 1);
        harness.launch_pending();
        assert!(harness.runs("d").is_empty(), "{first}");
        assert_eq!(harness.end_tasks(second, TaskFinished), 1);
        harness.launch_pending();
        assert_eq!(harness.end_tasks("d", TaskFinished), 1, "{first}");
        assert_eq!(run_results(&harness, "d"), [Some(RunOutcome::Succeeded)]);
    }
}

/// Both parents are so slow that they skip workflow runs and never take part in the same one.
#[test]
fn child_runs_when_parents_are_out_of_step() {
    let mut harness = diamond_harness();
    harness.advance(60 * MINUTE);
    harness.launch_pending();
    harness.end_tasks("a", TaskFinished);
    harness.launch_pending();
    // Both parents have queued runs, but only one of them proceeds in each round.
    for (ready, done) in [("b", 0), ("c", 1), ("b", 1), ("c", 2), ("b", 2), ("c", 3)] {
        for _ in 0..2 {
            harness.advance(60 * MINUTE);
            harness.launch_pending();
            harness.end_tasks("a", TaskFinished);
        }
        assert_eq!(harness.end_tasks(ready, TaskFinished), 1);
        harness.launch_pending();
        harness.end_tasks("d", TaskFinished);
        assert_eq!(run_results(&harness, "d").len(), done, "after {ready}");
    }
}

#[test]
fn queued_run_does_not_use_up_repetitions() {
    let mut harness = ChronosHarness::new();
    let schedule = "R3/2026-01-01T01:00:00Z/PT1H";
    harness.post_job(hourly("a", json!({ "schedule": schedule })));
    // No offers arrive for several hours.
    for _ in 0..5 {
        harness.advance(60 * MINUTE);
    }
    for remaining in (0..3).rev() {
        harness.launch_pending();
        assert_eq!(
            harness.end_tasks("a", TaskFinished),
            1,
            "{remaining} runs remaining"
        );
        assert_eq!(harness.get_json("job/a")["disabled"], remaining == 0);
        harness.advance(60 * MINUTE);
    }
}

#[test]
fn manual_run_does_not_prevent_schedule_completion() {
    let mut harness = ChronosHarness::new();
    let once = json!({ "schedule": "R1/2026-01-01T01:00:00Z/PT1H" });
    harness.post_job(hourly("a", once.clone()));
    harness.post_job(hourly("b", once));
    // The manual run of `a` is still queued at the last due time, and covers both.
    assert_eq!(harness.request("PUT /scheduler/job/a", None).0, 204);
    harness.advance(60 * MINUTE);
    harness.launch_pending();
    assert_eq!(harness.end_tasks("a", TaskFinished), 1);
    assert_eq!(harness.get_json("job/a")["disabled"], true);
    // The manual run of `b` is still queued when the last scheduled run ends.
    assert_eq!(harness.request("PUT /scheduler/job/b", None).0, 204);
    assert_eq!(harness.end_tasks("b", TaskFinished), 1);
    assert_eq!(harness.get_json("job/b")["disabled"], true);
    harness.launch_pending();
    assert_eq!(harness.end_tasks("b", TaskFinished), 1);
}

#[test]
fn reenabled_job_does_not_catch_up_on_missed_runs() {
    let mut harness = ChronosHarness::new();
    harness.post_job(hourly(
        "a",
        json!({ "misfirePolicy": "ALL", "disabled": true }),
    ));
    harness.advance(7 * 24 * 60 * MINUTE);
    let request_line = "DELETE /tepui/v1/disabled/a";
    let response = harness.request(request_line, None);
    assert!(response.0 < 300, "{response:?}");
    for expected in [1, 0] {
        harness.launch_pending();
        assert_eq!(harness.end_tasks("a", TaskFinished), expected);
    }
}

#[test]
fn jobs_and_runs_are_reported_to_the_history() {
    let mut harness = ChronosHarness::new();
    let command = |harness: &mut ChronosHarness, command| {
        harness.step(SchedulerInput::Command(RequestId(0), command));
    };
    let run = |harness: &mut ChronosHarness, state| {
        harness.launch_pending();
        harness.deliver_updates();
        assert_eq!(harness.end_tasks("a", state), 1);
    };
    harness.post_job(hourly("a", json!({ "retries": 0 })));
    harness.advance(60 * MINUTE);
    run(&mut harness, TaskFailed);
    let start = ChronosCommand::StartRun("a".into(), Default::default());
    command(&mut harness, start);
    run(&mut harness, TaskFinished);
    command(&mut harness, ChronosCommand::SetDisabled("a".into(), true));
    let delete = ChronosCommand::DeleteJob("a".into(), Default::default());
    command(&mut harness, delete);
    let expected = [
        "JobCreated Client: a was created",
        "JobRunStarted Recurring: a started on schedule",
        "JobRunFailed Recurring: a failed: ",
        "JobRunStarted Client: a was started manually",
        "JobRunSucceeded Scheduler: a succeeded after ",
        "JobChanged Client: a was disabled",
        "JobDeleted Client: a was deleted",
    ];
    assert_eq!(harness.activity.len(), 7, "{:?}", harness.activity);
    for (event, start) in harness.activity.iter().zip(expected) {
        let line = format!("{:?} {:?}: {}", event.kind, event.cause, event.text);
        assert!(line.starts_with(start), "{line}");
    }
}
