//! Tests that stored state stays within the storage quota whatever jobs do, because the leader must
//! always be able to store what happens.

use crate::support::ChronosHarness;
use serde_json::{Value, json};
use std::time::Duration;
use tepui_chronos_machine::runs::{RunOutcome, SkipReason};
use tepui_framework_machine::{RecordWrite, Scheduler, StoredRecord};
use tepui_model::wire::TaskState::*;

const SECOND: Duration = Duration::from_secs(1);

/// Returns the quota usage as the masters compute it.
fn used_bytes(harness: &ChronosHarness) -> u64 {
    let records = harness.records.iter();
    let cost = |(name, it): (&String, &StoredRecord)| (160 + name.len() + it.value.len()) as u64;
    records.map(cost).sum()
}

fn open_runs(harness: &ChronosHarness, job: &str) -> usize {
    let runs = harness.runs(job);
    runs.iter().filter(|it| !it.is_finished()).count()
}

/// Returns a job whose runs all fail immediately and then wait a year for their retry.
fn always_failing_job(name: &str) -> Value {
    json!({
        "name": name, "command": "false", "schedule": "R//PT1S", "concurrent": true,
        "retries": i32::MAX, "retryDelay": 31_536_000,
    })
}

#[test]
fn job_has_at_most_1000_open_runs() {
    let mut harness = ChronosHarness::new();
    harness.checks_invariants = false;
    harness.post_job(always_failing_job("a"));
    for _ in 0..1_010 {
        harness.advance(SECOND);
        harness.send_offers();
        harness.end_tasks("a", TaskFailed);
    }
    assert_eq!(open_runs(&harness, "a"), 1_000);
    let last = harness.runs("a").pop().and_then(|it| it.outcome());
    assert_eq!(last, Some(RunOutcome::Skipped(SkipReason::TooMany)));
    assert!(
        harness.runs("a").len() < 1_010,
        "one record should cover several skipped runs"
    );
    let (status, text) = harness.request("POST /v1/scheduler/job/a/runs", None);
    assert_eq!(status, 409, "{text}");

    // The limit also applies to runs that a parent triggers.
    harness.post_job(json!({ "name": "b", "command": "true", "schedule": "R0//PT1S" }));
    let mut child = always_failing_job("a");
    child["parents"] = json!(["b"]);
    child["schedule"] = Value::Null;
    harness.post_job(child);
    assert_eq!(harness.request("PUT /v1/scheduler/job/b", None).0, 204);
    harness.launch_pending();
    assert_eq!(harness.end_tasks("b", TaskFinished), 1);
    assert_eq!(open_runs(&harness, "a"), 1_000);
}

#[test]
fn endlessly_failing_jobs_stay_within_quota() {
    let mut harness = ChronosHarness::new();
    harness.checks_invariants = false;
    harness.settings.state_quota = 300_000;
    harness.fail_over();
    let names: Vec<String> = (0..10).map(|it| format!("j{it}")).collect();
    names
        .iter()
        .for_each(|it| harness.post_job(always_failing_job(it)));
    for _ in 0..100 {
        harness.advance(SECOND);
        harness.send_offers();
        for name in &names {
            harness.end_tasks(name, TaskFailed);
        }
        assert!(used_bytes(&harness) < 300_000);
    }
    assert!(used_bytes(&harness) > 250_000);
    // A new leader can still recover, and the offending jobs can be deleted.
    harness.fail_over();
    for name in &names {
        let request_line = format!("DELETE /v1/scheduler/job/{name}");
        assert_eq!(harness.request(&request_line, None).0, 204);
    }
    assert!(
        used_bytes(&harness) < 20_000,
        "only notifications should remain"
    );
}

#[test]
fn simultaneously_due_jobs_all_run_within_quota() {
    let mut harness = ChronosHarness::new();
    harness.checks_invariants = false;
    let quota = 300_000;
    harness.settings.state_quota = quota;
    // Notifications have their own limit, which is sized for larger quotas.
    harness.settings.notifications_enabled = false;
    harness.fail_over();
    let request_line = "POST /v1/scheduler/iso8601";
    let daily = |it: usize| json!({ "name": format!("j{it}"), "command": "true", "retries": 0, "schedule": "R/2026-01-01T01:00:00Z/P1D" });
    let count = (0..).find(|it| harness.request(request_line, Some(&daily(*it))).0 == 507);
    let count = count.expect("a full store");
    // Recording the result of a run also makes the job's record larger.
    for end in [TaskFinished, TaskFailed, TaskFinished, TaskFailed] {
        harness.advance(24 * 3_600 * SECOND);
        for _ in 0..count {
            harness.launch_pending();
            assert!(used_bytes(&harness) < quota);
            for task in harness.tasks() {
                harness.set_task_state(&task, end);
            }
        }
    }
    let jobs = harness.jobs_by_name();
    let counters = jobs.values().map(|it| &it.tally);
    let counts: Vec<_> = counters
        .map(|it| (it.success_count, it.error_count))
        .collect();
    assert!(counts.iter().all(|it| *it == (2, 2)), "{counts:?}");
}

#[test]
fn children_of_simultaneously_due_jobs_all_run_within_quota() {
    let mut harness = ChronosHarness::new();
    harness.checks_invariants = false;
    let quota = 300_000;
    harness.settings.state_quota = quota;
    harness.fail_over();
    let daily = json!({ "command": "true", "schedule": "R/2026-01-01T01:00:00Z/P1D" });
    let mut post = |name: String, mut job: Value| {
        job["name"] = name.into();
        let request_line = if job["parents"].is_null() {
            "POST /v1/scheduler/iso8601"
        } else {
            "POST /v1/scheduler/dependency"
        };
        harness.request(request_line, Some(&job)).0 != 507
    };
    let create_family = |it: &usize| {
        let child = json!({ "command": "true", "parents": [format!("p{it}")] });
        post(format!("p{it}"), daily.clone())
            && post(format!("a{it}"), child.clone())
            && post(format!("b{it}"), child)
    };
    let count = (0..).take_while(create_family).count();
    harness.advance(24 * 3_600 * SECOND);
    for _ in 0..4 * count {
        harness.launch_pending();
        assert!(used_bytes(&harness) < quota);
        for task in harness.tasks() {
            harness.set_task_state(&task, TaskFinished);
        }
    }
    let jobs = harness.jobs_by_name();
    let successes = |it: usize| {
        ["p", "a", "b"].map(|job| jobs[format!("{job}{it}").as_str()].tally.success_count)
    };
    let all: Vec<[i64; 3]> = (0..count).map(successes).collect();
    assert!(all.iter().all(|it| *it == [1; 3]), "{all:?}");
}

#[test]
fn run_completion_waits_for_quota_for_its_children() {
    for (wait, successes, is_changed) in [(60, 1, false), (60, 1, true), (3_700, 0, false)] {
        let mut harness = ChronosHarness::new();
        harness.post_job(
            json!({ "name": "a", "command": "true # shorter later", "schedule": "R1//PT1S" }),
        );
        harness.post_job(json!({ "name": "b", "command": "true", "parents": ["a"] }));
        harness.launch_pending();
        let filler = StoredRecord {
            name: "others".to_owned(),
            value: vec![0; harness.settings.state_quota as usize / 100 * 96].into(),
        };
        harness
            .scheduler
            .storage_quota()
            .apply_writes(&[RecordWrite::Put(filler)]);
        assert_eq!(harness.end_tasks("a", TaskFinished), 1);
        if is_changed {
            // Later runs are `async` and need a report, but this one does not.
            harness.post_job(
                json!({ "name": "a", "command": "true", "schedule": "R0//PT1S", "async": true }),
            );
        }
        harness.advance(wait * SECOND);
        harness.launch_pending();
        assert_eq!(
            (open_runs(&harness, "a"), open_runs(&harness, "b")),
            (successes, 0)
        );
        let filler = RecordWrite::Remove("others".to_owned());
        harness.scheduler.storage_quota().apply_writes(&[filler]);
        harness.advance(2 * SECOND);
        harness.launch_pending();
        assert_eq!(harness.end_tasks("b", TaskFinished), successes);
        assert_eq!(harness.jobs_by_name()["a"].tally.success_count, 1);
    }
}

#[test]
fn finished_runs_are_pruned_to_start_due_jobs() {
    let mut harness = ChronosHarness::new();
    let quota = 300_000;
    harness.settings.state_quota = quota;
    harness.fail_over();
    for it in 0..50 {
        let name = format!("j{it}");
        harness.post_job(json!({ "name": name, "command": "true", "schedule": "R1//PT1S" }));
        harness.launch_pending();
        assert_eq!(harness.end_tasks(&name, TaskFinished), 1);
    }
    harness.post_job(
        json!({ "name": "due", "command": "true", "schedule": "R/2026-01-02T00:00:00Z/P1D" }),
    );
    let filler = StoredRecord {
        name: "others".to_owned(),
        value: vec![0; (quota / 100 * 96 - used_bytes(&harness)) as usize].into(),
    };
    harness
        .scheduler
        .storage_quota()
        .apply_writes(&[RecordWrite::Put(filler)]);
    harness.advance(24 * 3_600 * SECOND);
    harness.launch_pending();
    assert_eq!(harness.end_tasks("due", TaskFinished), 1);
}

#[test]
fn parent_of_all_jobs_stays_within_quota() {
    let mut harness = ChronosHarness::new();
    harness.checks_invariants = false;
    let quota = 300_000;
    harness.settings.state_quota = quota;
    harness.fail_over();
    harness.post_job(json!({ "name": "a", "command": "true", "schedule": "R0//PT1S" }));
    let request_line = "POST /v1/scheduler/dependency";
    let child =
        |it: usize| json!({ "name": format!("j{it}"), "command": "true", "parents": ["a"] });
    let count = (0..).find(|it| harness.request(request_line, Some(&child(*it))).0 == 507);
    let count = count.expect("a full store");
    assert_eq!(harness.request("PUT /v1/scheduler/job/a", None).0, 204);
    for _ in 0..count {
        harness.launch_pending();
        assert!(used_bytes(&harness) < quota);
        for task in harness.tasks() {
            harness.set_task_state(&task, TaskFinished);
        }
    }
    let jobs = harness.jobs_by_name();
    let successes = jobs.values().filter(|it| it.tally.success_count == 1);
    let successes = successes.count();
    assert!(
        successes > 20 && harness.tasks().is_empty(),
        "{successes} of {count}"
    );
    assert!(jobs.keys().all(|it| open_runs(&harness, it) == 0));
}

#[test]
fn launches_block_at_quota_and_resume_when_space_is_freed() {
    let mut harness = ChronosHarness::new();
    let daily =
        |name| json!({ "name": name, "command": "true", "schedule": "R/2026-01-01T00:01:00Z/P1D" });
    harness.post_job(daily("due"));
    harness.post_job(daily("wanted"));
    assert_eq!(harness.request("PUT /v1/scheduler/job/wanted", None).0, 204);
    let quota = harness.settings.state_quota;
    let filler = StoredRecord {
        name: "others".to_owned(),
        value: vec![0; quota as usize / 100 * 96].into(),
    };
    harness
        .scheduler
        .storage_quota()
        .apply_writes(&[RecordWrite::Put(filler)]);
    harness.advance(120 * SECOND);
    harness.launch_pending();
    assert!(harness.tasks().is_empty());
    assert_eq!(
        (open_runs(&harness, "due"), open_runs(&harness, "wanted")),
        (0, 1)
    );
    let waits_for = harness.get_json("job/wanted/runs")[0]["waitsFor"].clone();
    let reason = waits_for["reason"].as_str().unwrap_or_default();
    assert!(reason.contains("--state_quota"), "{waits_for}");
    let waits_for = harness.get_json("job/due/runs")[0]["waitsFor"].clone();
    let reason = waits_for["reason"].as_str().unwrap_or_default();
    assert!(reason.contains("--state_quota"), "{waits_for}");
    let (status, text) = harness.request("PUT /v1/scheduler/job/due", None);
    assert!(
        status == 507 && text.contains("--state_quota"),
        "{status} {text}"
    );

    let filler = RecordWrite::Remove("others".to_owned());
    harness.scheduler.storage_quota().apply_writes(&[filler]);
    harness.launch_pending();
    assert_eq!(
        (
            harness.end_tasks("due", TaskFinished),
            harness.end_tasks("wanted", TaskFinished)
        ),
        (1, 1)
    );
}

#[test]
fn old_versions_are_pruned_under_quota_pressure() {
    let mut harness = ChronosHarness::new();
    harness.settings.state_quota = 4 << 20;
    harness.fail_over();
    let long = "x".repeat(60_000);
    for image in 0..5 {
        for job in 0..40 {
            let command = format!("echo {image} {long}");
            let name = format!("j{job}");
            harness.post_job(json!({ "name": name, "command": command, "schedule": "R0//PT1S" }));
        }
    }
    assert!(
        used_bytes(&harness) < (4 << 20) / 100 * 80,
        "{}",
        used_bytes(&harness)
    );
    assert_eq!(harness.request("PUT /v1/scheduler/job/j0", None).0, 204);
    harness.launch_pending();
    assert_eq!(harness.end_tasks("j0", TaskFinished), 1);
}

#[test]
fn notification_fields_are_truncated() {
    let mut harness = ChronosHarness::new();
    let owner = "somebody@example.org,".repeat(10_000);
    harness.post_job(
        json!({ "name": "a", "command": "false", "schedule": "R1//PT1S", "retries": 0,
        "owner": owner, "ownerName": owner, "lastError": owner }),
    );
    harness.launch_pending();
    assert_eq!(harness.end_tasks("a", TaskFailed), 1);
    let records = harness
        .records
        .iter()
        .filter(|it| it.0.starts_with("news/"));
    let lengths: Vec<usize> = records.map(|it| it.1.value.len()).collect();
    assert_eq!(lengths.len(), 1);
    assert!(lengths[0] < 20_000, "{lengths:?}");
}

#[test]
fn parent_delete_is_rejected_if_children_would_inherit_too_much() {
    let mut harness = ChronosHarness::new();
    harness.checks_invariants = false;
    let name = |parent: usize, number: usize| format!("{parent}-{number:0>190}");
    for parent in 0..5 {
        let parents: Vec<String> = (0..1_000).map(|it| name(parent, it)).collect();
        harness.post_job(
            json!({ "name": format!("p{parent}"), "command": "true", "parents": parents }),
        );
    }
    harness.post_job(
        json!({ "name": "c", "command": "true", "parents": ["p0", "p1", "p2", "p3", "p4"] }),
    );
    let delete = |harness: &mut ChronosHarness, query: &str| {
        let statuses = (0..5).map(|it| {
            let request_line = format!("DELETE /v1/scheduler/job/p{it}{query}");
            harness.request(&request_line, None).0
        });
        statuses.collect::<Vec<u16>>()
    };
    let inherited = delete(&mut harness, "");
    assert!(
        inherited.contains(&409) && inherited[0] == 204,
        "{inherited:?}"
    );
    let detached = delete(&mut harness, "?children=detach");
    assert!(detached.contains(&204), "{detached:?}");
    assert_eq!(harness.jobs_by_name().len(), 1);
}

#[test]
fn leftover_task_does_not_count_for_new_job_of_same_name() {
    let mut harness = ChronosHarness::new();
    harness.post_job(json!({ "name": "a", "command": "true", "schedule": "R1//PT1S" }));
    harness.launch_pending();
    assert_eq!(harness.request("DELETE /v1/scheduler/job/a", None).0, 204);
    harness.post_job(json!({ "name": "a", "command": "true", "schedule": "R0//PT1S" }));
    assert_eq!(
        harness.request("DELETE /v1/scheduler/task/kill/a", None).0,
        204
    );
    assert_eq!(harness.end_tasks("a", TaskFinished), 1);
    assert_eq!(harness.jobs_by_name()["a"].tally.success_count, 0);
}
