//! Tests that no due time is lost or run twice, however late it is processed and however the clock
//! jumps.

use super::{at, schedule};
use proptest::prelude::*;
use std::time::Duration;
use tepui_chronos_machine::{
    Schedule,
    schedule::{DueTimeOutcome, MisfireConfig, MisfirePolicy, MisfireReason, SkippedDueTimes},
};
use tepui_framework_machine::Timestamp;

fn misfire(policy: MisfirePolicy, seconds: Option<u64>) -> MisfireConfig {
    let window = seconds.map(Duration::from_secs);
    MisfireConfig { policy, window }
}

fn skipped(first: &str, last: &str, count: u64, reason: MisfireReason) -> SkippedDueTimes {
    SkippedDueTimes {
        first: at(first),
        last: at(last),
        count,
        reason,
    }
}

#[test]
fn missed_runs_follow_misfire_policy() {
    let hourly = schedule("R9/2026-12-17T01:00:00Z/PT1H", "", "2026-12-17T00:00:00Z");
    let now = at("2026-12-17T04:30:00Z");
    let merged = skipped(
        "2026-12-17T01:00:00Z",
        "2026-12-17T03:00:00Z",
        3,
        MisfireReason::Merged,
    );
    let late = |last, count| skipped("2026-12-17T01:00:00Z", last, count, MisfireReason::TooLate);
    for (misfire, run, skipped, remaining_runs) in [
        // A run that covers several due times uses one repetition.
        (
            misfire(MisfirePolicy::Once, None),
            Some("2026-12-17T04:00:00Z"),
            vec![merged],
            8,
        ),
        (
            misfire(MisfirePolicy::All, None),
            Some("2026-12-17T01:00:00Z"),
            vec![],
            8,
        ),
        (
            misfire(MisfirePolicy::Skip, None),
            None,
            vec![late("2026-12-17T04:00:00Z", 4)],
            5,
        ),
        (
            misfire(MisfirePolicy::All, Some(5400)),
            Some("2026-12-17T03:00:00Z"),
            vec![late("2026-12-17T02:00:00Z", 2)],
            6,
        ),
    ] {
        let mut hourly = hourly.clone();
        let run = run.map(at);
        assert_eq!(
            hourly.take_due_times(now, &misfire),
            DueTimeOutcome { run, skipped },
            "{misfire:?}"
        );
        assert_eq!(hourly.remaining_runs(), Some(remaining_runs), "{misfire:?}");
    }
}

#[test]
fn expression_advances_with_runs_as_in_chronos() {
    let now = "2026-12-17T12:00:00Z";
    let mut daily = schedule("R2/2026-12-16T02:30:00/P1D", "Europe/Rome", now);
    assert_eq!(daily.current_expression(), "R2/2026-12-16T02:30:00/P1D");
    let run = daily.take_due_times(at(now), &MisfireConfig::default()).run;
    assert_eq!(
        run,
        Some(at("2026-12-17T01:30:00Z")),
        "expected the last due time before submission"
    );
    assert_eq!(
        daily.current_expression(),
        "R1/2026-12-18T02:30:00.000+01:00/P1D"
    );
    let next = at("2026-12-18T01:30:00Z");
    assert_eq!(daily.next_due(), Some(next));
    assert_eq!(
        daily.take_due_times(next, &MisfireConfig::default()).run,
        Some(next)
    );
    assert_eq!((daily.next_due(), daily.remaining_runs()), (None, Some(0)));
}

#[test]
fn resubmitted_schedule_keeps_its_progress() {
    let now = "2026-12-17T12:00:00Z";
    let mut old = schedule("R/2026-10-31T10:00:00Z/P1M", "", now);
    let original = old.current_expression();
    let _ = old.take_due_times(at(now), &MisfireConfig::default());
    let after_first_run = old.current_expression();
    assert_eq!(after_first_run, "R/2026-12-31T10:00:00.000Z/P1M");
    let _ = old.take_due_times(at("2026-12-31T10:00:00Z"), &MisfireConfig::default());
    // The current expression, the one from before the last run, and the original one.
    for text in [old.current_expression(), after_first_run, original] {
        let now = "2026-12-31T12:00:00Z";
        let resubmitted = schedule(&text, "", now).replacing(&old);
        assert_eq!(resubmitted, old, "{text}");
    }
    let other = schedule("R/2026-12-31T10:00:00.000Z/P1D", "", "2026-12-31T12:00:00Z");
    assert_eq!(
        other.clone().replacing(&old),
        other,
        "a different period starts a new schedule"
    );

    // A completed schedule runs again when it is resubmitted, but not for the same due time.
    let mut once = schedule("R1/2026-12-17T13:00:00Z/PT1M", "", now);
    let _ = once.take_due_times(at("2026-12-17T13:00:00Z"), &MisfireConfig::default());
    let resubmitted = schedule("R1/2026-12-17T13:00:00Z/PT1M", "", "2026-12-17T13:00:30Z");
    assert_eq!(resubmitted.replacing(&once).next_due(), None);
    let mut past = schedule("R1/2014-12-17T13:00:00Z/PT1M", "", now);
    let _ = past.take_due_times(at(now), &MisfireConfig::default());
    let resubmitted = schedule("R1/2014-12-17T13:00:00Z/PT1M", "", now).replacing(&past);
    assert_eq!(resubmitted.next_due(), Some(at(now)));
}

const EXPRESSIONS: &[&str] = &[
    "R/2026-10-20T02:30/P1D",
    "R/2026-10-20T00:10/PT50M",
    "R/2026-03-31T23:59/P1M",
    "R60/2026-10-24T01:00/PT1H",
    "R/2026-10-24/P1DT7H",
    "30 2 * * *",
    "*/20 * * * *",
    "0 1-3 * * MON-FRI",
    "5 0 L * *",
];
const ZONES: &[&str] = &["", "Europe/Rome", "America/Havana", "Australia/Lord_Howe"];

fn any_schedule() -> impl Strategy<Value = Schedule> {
    let parts = (
        prop::sample::select(EXPRESSIONS),
        prop::sample::select(ZONES),
    );
    parts.prop_map(|(text, zone)| schedule(text, zone, "2026-10-23T12:00:00Z"))
}

fn any_misfire() -> impl Strategy<Value = MisfireConfig> {
    let policies = prop::sample::select(vec![
        MisfirePolicy::Once,
        MisfirePolicy::All,
        MisfirePolicy::Skip,
    ]);
    let windows = prop::option::of(0..200_000_u64);
    (policies, windows).prop_map(|(policy, window)| misfire(policy, window))
}

proptest! {
    #[test]
    fn each_due_time_runs_or_is_skipped_exactly_once(
        schedule in any_schedule(),
        misfire in any_misfire(),
        // Clock jumps in minutes, forward or backward.
        jumps in prop::collection::vec(-300..3_000_i64, 1..40),
    ) {
        let mut consumed: Vec<Timestamp> = Vec::new();
        let mut advancing = schedule.clone();
        let mut now = at("2026-10-23T12:00:00Z");
        let mut latest = Timestamp(i64::MIN);
        for jump in jumps {
            now = Timestamp(now.0 + jump * 60_000);
            latest = latest.max(now);
            loop {
                let outcome = advancing.take_due_times(now, &misfire);
                for skip in &outcome.skipped {
                    let range = std::iter::successors(Some(skip.first), |it| schedule.next_after(*it));
                    let range: Vec<_> = range.take_while(|it| *it <= skip.last).collect();
                    prop_assert_eq!(range.len() as u64, skip.count);
                    consumed.extend(range);
                }
                consumed.extend(outcome.run);
                prop_assert!(outcome.run.is_none_or(|run| !misfire.is_too_late(run, now)));
                if outcome.run.is_none() {
                    break;
                }
            }
            prop_assert!(advancing.next_due().is_none_or(|due| due > now));
        }
        let due = std::iter::successors(schedule.next_due(), |it| schedule.next_after(*it));
        let mut due: Vec<_> = due.take_while(|it| *it <= latest).collect();
        // A schedule with a repeat count may end earlier.
        if advancing.remaining_runs() == Some(0) {
            due.truncate(consumed.len());
        }
        prop_assert_eq!(consumed, due);
    }

    #[test]
    fn forward_and_backward_search_agree(schedule in any_schedule(), minutes in 0..200_000_i64) {
        let now = Timestamp(at("2026-10-23T12:00:00Z").0 + minutes * 60_000 + 1);
        let next = schedule.next_after(now).expect("the schedule has no end");
        prop_assert!(next > now);
        prop_assert_eq!(schedule.next_after(Timestamp(next.0 - 1)), Some(next));
        // After a long delay, the run is for the latest due time.
        let last = schedule.clone().take_due_times(next, &misfire(MisfirePolicy::Once, None)).run;
        prop_assert_eq!(last, Some(next));
    }
}
