//! Long-running test with many jobs in several time zones: each job must run exactly as often as
//! its schedule specifies.

use crate::support::{ChronosHarness, START};
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};
use tepui_chronos_machine::Schedule;
use tepui_framework_machine::Timestamp;
use tepui_model::wire::TaskState;

const DAY: Duration = Duration::from_secs(24 * 3_600);
const ZONES: [&str; 4] = ["", "Europe/Rome", "America/New_York", "Australia/Lord_Howe"];

/// Returns a schedule from a mix: mostly daily, some weekly, monthly, or hourly on working days.
fn schedule(number: usize) -> String {
    let (minute, hour, day) = (number * 7 % 60, number * 5 % 24, 1 + number % 28);
    match number % 20 {
        0 => format!("{minute} 8-17 * * MON-FRI"),
        1..=4 => format!("{minute} {hour} * * {}", day % 7),
        5 | 6 => format!("{minute} {hour} {day} * *"),
        _ => format!("R/2025-12-01T{hour:02}:{minute:02}:00/P1D"),
    }
}

fn simulate(jobs: usize, days: u32) {
    let end = START.after(DAY * days);
    let mut harness = ChronosHarness::new();
    harness.checks_invariants = false;
    harness.settings.retained_runs = 1;
    harness.fail_over();
    let mut expected = BTreeMap::new();
    for number in 0..jobs {
        let (name, schedule) = (format!("job-{number}"), schedule(number));
        let zone = ZONES[number % ZONES.len()];
        let job = json!({ "name": name, "command": "true", "schedule": schedule, "scheduleTimeZone": zone });
        harness.post_job(job);
        // If the start is in the past, only the latest due time counts.
        let schedule = Schedule::parse(&schedule, zone, START).expect("a schedule");
        let due_times = schedule.upcoming_runs(START).take_while(|it| *it < end);
        expected.insert(name, due_times.count());
    }
    while harness.now.wall < end {
        harness.advance_to_next_deadline();
        harness.send_offers();
        for id in harness.tasks() {
            harness.set_task_state(&id, TaskState::TaskRunning);
            harness.set_task_state(&id, TaskState::TaskFinished);
        }
    }
    for (name, expected) in expected {
        let job = &harness.jobs_by_name()[name.as_str()];
        let last = job.tally.last_success.parse::<Timestamp>();
        let is_later = last.is_ok_and(|it| it >= end);
        let count = job.tally.success_count - i64::from(is_later);
        assert_eq!(count as usize, expected, "{name}: {:?}", job.schedule());
    }
}

#[test]
fn run_counts_match_schedules() {
    simulate(100, 20);
}

/// Run with `cargo test --release -p tepui-chronos-machine year:: -- --ignored`.
#[test]
#[ignore = "takes about a minute in a release build"]
fn run_counts_match_schedules_for_1000_jobs_over_a_year() {
    simulate(1_000, 365);
}
