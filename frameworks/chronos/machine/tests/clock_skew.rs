//! Tests recovery after a wall clock that ran far ahead is corrected.

use crate::support::{ChronosHarness, START};
use serde_json::{Value, json};
use std::time::Duration;
use tepui_chronos_machine::runs::{RunCause, RunOutcome, SkipReason};
use tepui_framework_machine::Timestamp;
use tepui_model::wire::TaskState::*;

const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);

fn job(schedule: &str, extra_fields: &Value) -> Value {
    let mut job = json!({ "name": "a", "command": "true", "schedule": schedule });
    let fields = extra_fields.as_object().into_iter().flatten();
    fields.for_each(|(key, it)| job[key] = it.clone());
    job
}

/// Sets the wall clock and waits until the scheduler believes it.
fn set_wall_clock(harness: &mut ChronosHarness, wall: Timestamp) {
    hold_wall_clock(harness, wall, 50);
}

fn hold_wall_clock(harness: &mut ChronosHarness, wall: Timestamp, seconds: u32) {
    harness.now.wall = wall;
    for _ in 0..seconds / 10 {
        harness.advance(Duration::from_secs(10));
        harness.deliver_updates();
    }
    harness.launch_pending();
}

#[test]
fn a_clock_that_the_master_shares_repeats_no_run_if_it_is_behind_for_seconds() {
    let mut harness = ChronosHarness::new();
    harness.post_job(job("0 3 * * *", &Value::Null));
    harness.advance(3 * HOUR + Duration::from_secs(5));
    harness.launch_pending();
    assert_eq!(harness.end_tasks("a", TaskFinished), 1);
    let correct_time = harness.now.wall.after(Duration::from_secs(20));
    hold_wall_clock(&mut harness, START.after(HOUR), 20);
    set_wall_clock(&mut harness, correct_time);
    assert_eq!(harness.end_tasks("a", TaskFinished), 0);
    assert_eq!(harness.runs("a").len(), 1);
}

/// Returns the first and last due time of each scheduled run or recorded skip, in hours since
/// `START`.
fn scheduled_hours(harness: &ChronosHarness) -> Vec<(u64, u64)> {
    let runs = harness.runs("a");
    let due = runs.iter().filter_map(|it| match it.cause {
        RunCause::Schedule(due) => Some(due),
        _ => None,
    });
    let hours = |at: Timestamp| at.since(START).as_secs() / 3_600;
    due.map(|it| (hours(it.first), hours(it.last))).collect()
}

#[test]
fn schedule_rewinds_after_clock_was_days_ahead() {
    for with_failover in [false, true] {
        let mut harness = ChronosHarness::new();
        harness.post_job(job("R/2026-01-01T01:00:00Z/PT1H", &Value::Null));
        harness.advance(HOUR);
        harness.launch_pending();
        assert_eq!(harness.end_tasks("a", TaskFinished), 1);
        // The clock is 30 days ahead for two and a half hours.
        let correct_time = harness.now.wall;
        set_wall_clock(&mut harness, correct_time.after(30 * DAY));
        assert_eq!(
            harness.end_tasks("a", TaskFinished),
            1,
            "the scheduler cannot detect the wrong clock"
        );
        harness.advance(HOUR / 2);
        let correct_time = correct_time.after(5 * HOUR / 2);
        if with_failover {
            harness.now.wall = correct_time;
            harness.fail_over();
        }
        set_wall_clock(&mut harness, correct_time);
        // The due times missed in the meantime get one run, as after any downtime.
        assert_eq!(harness.end_tasks("a", TaskFinished), 1);
        for _ in 0..3 {
            harness.advance(HOUR);
            harness.launch_pending();
            assert_eq!(harness.end_tasks("a", TaskFinished), 1);
        }
        assert_eq!(
            scheduled_hours(&harness),
            [(1, 1), (2, 2), (3, 3), (4, 4), (5, 5), (6, 6)]
        );
    }
}

#[test]
fn queued_early_run_is_skipped_after_clock_correction() {
    let mut harness = ChronosHarness::new();
    harness.post_job(job("30 7 * * *", &json!({ "cpus": 64 })));
    let correct_time = harness.now.wall;
    set_wall_clock(&mut harness, correct_time.after(30 * DAY));
    set_wall_clock(&mut harness, correct_time);
    let runs = harness.runs("a");
    let is_early = |it: &RunCause| matches!(it, RunCause::Early(_));
    assert!(runs.iter().all(|it| is_early(&it.cause)), "{runs:?}");
    let last = runs.last().and_then(|it| it.outcome());
    assert_eq!(last, Some(RunOutcome::Skipped(SkipReason::Early)));
    harness.advance(8 * HOUR);
    assert_eq!(scheduled_hours(&harness), [(7, 7)]);
}

#[test]
fn job_created_under_wrong_clock_is_rewound() {
    for (schedule, extra_fields, first) in [
        ("30 7 * * *", json!({}), 7),
        ("R/T05:50Z/P1D", json!({}), 5),
        // As in Chronos, the start is one second before the schedule is parsed. That is seconds
        // after `START`, when the corrected clock is noticed.
        ("R//PT6H", json!({}), 6),
        (
            "R3/2026-01-01T03:00:00Z/P1D",
            json!({ "misfirePolicy": "SKIP" }),
            3,
        ),
    ] {
        let mut harness = ChronosHarness::new();
        set_wall_clock(&mut harness, START.after(300 * DAY));
        harness.post_job(job(schedule, &extra_fields));
        harness.launch_pending();
        harness.end_tasks("a", TaskFinished);
        set_wall_clock(&mut harness, START);
        assert!(
            scheduled_hours(&harness).is_empty(),
            "{schedule}: {:?}",
            harness.runs("a")
        );
        harness.advance(first * HOUR + HOUR);
        assert_eq!(
            scheduled_hours(&harness),
            [(first.into(), first.into())],
            "{schedule}"
        );
    }
}

#[test]
fn explicit_future_start_and_small_skew_do_not_rewind() {
    let mut harness = ChronosHarness::new();
    harness.post_job(job("R/2026-03-01T00:00:00Z/P1D", &Value::Null));
    harness.advance(10 * DAY);
    assert!(harness.runs("a").is_empty());
    // A run that started only slightly early is not repeated.
    let mut harness = ChronosHarness::new();
    harness.post_job(job("R/2026-01-01T01:00:00Z/PT1H", &Value::Null));
    set_wall_clock(&mut harness, START.after(HOUR));
    assert_eq!(harness.end_tasks("a", TaskFinished), 1);
    set_wall_clock(&mut harness, START.after(HOUR / 4));
    harness.advance(HOUR);
    harness.launch_pending();
    assert_eq!(scheduled_hours(&harness), [(1, 1)]);
}

#[test]
fn a_clock_that_is_behind_the_masters_repeats_no_run() {
    let mut harness = ChronosHarness::new();
    harness.post_job(job("0 1 * * *", &Value::Null));
    harness.advance(HOUR);
    harness.launch_pending();
    assert_eq!(harness.end_tasks("a", TaskFinished), 1);
    let correct_time = harness.now.wall;
    harness.cluster.time = Some(correct_time);
    set_wall_clock(&mut harness, Timestamp(correct_time.0 - 2 * 3_600_000));
    set_wall_clock(&mut harness, correct_time.after(Duration::from_secs(20)));
    assert_eq!(harness.end_tasks("a", TaskFinished), 0);
    assert_eq!(scheduled_hours(&harness), [(1, 1)]);
}
