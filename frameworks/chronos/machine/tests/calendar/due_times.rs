//! No due time is lost or has two runs, however late turns are taken and wherever the clock jumps.

use crate::{at, schedule};
use proptest::prelude::*;
use std::time::Duration;
use tepui_chronos_machine::{
    Schedule,
    schedule::{Misfire, Policy, Reason, Skipped, Turn},
};
use tepui_driver_machine::Timestamp;

fn misfire(policy: Policy, seconds: Option<u64>) -> Misfire {
    let window = seconds.map(Duration::from_secs);
    Misfire { policy, window }
}

fn skipped(first: &str, last: &str, count: u64, reason: Reason) -> Skipped {
    Skipped {
        first: at(first),
        last: at(last),
        count,
        reason,
    }
}

#[test]
fn missed_runs_are_what_the_job_wants_them_to_be() {
    let hourly = schedule("R9/2026-12-17T01:00:00Z/PT1H", "", "2026-12-17T00:00:00Z");
    let now = at("2026-12-17T04:30:00Z");
    let merged = skipped(
        "2026-12-17T01:00:00Z",
        "2026-12-17T03:00:00Z",
        3,
        Reason::Merged,
    );
    let late = |last, count| skipped("2026-12-17T01:00:00Z", last, count, Reason::TooLate);
    for (misfire, run, skipped, left) in [
        // One run for all of them counts as one.
        (
            misfire(Policy::Once, None),
            Some("2026-12-17T04:00:00Z"),
            vec![merged],
            8,
        ),
        (
            misfire(Policy::All, None),
            Some("2026-12-17T01:00:00Z"),
            vec![],
            8,
        ),
        (
            misfire(Policy::Skip, None),
            None,
            vec![late("2026-12-17T04:00:00Z", 4)],
            5,
        ),
        (
            misfire(Policy::All, Some(5400)),
            Some("2026-12-17T03:00:00Z"),
            vec![late("2026-12-17T02:00:00Z", 2)],
            6,
        ),
    ] {
        let mut hourly = hourly.clone();
        let run = run.map(at);
        assert_eq!(
            hourly.turn(now, &misfire),
            Turn { run, skipped },
            "{misfire:?}"
        );
        assert_eq!(hourly.left(), Some(left), "{misfire:?}");
    }
}

#[test]
fn a_schedule_moves_with_its_runs_as_clients_of_chronos_expect() {
    let now = "2026-12-17T12:00:00Z";
    let mut daily = schedule("R2/2026-12-16T02:30:00/P1D", "Europe/Rome", now);
    assert_eq!(daily.text(), "R2/2026-12-16T02:30:00/P1D");
    let run = daily.turn(at(now), &Misfire::default()).run;
    assert_eq!(
        run,
        Some(at("2026-12-17T01:30:00Z")),
        "the last one before it was sent"
    );
    assert_eq!(daily.text(), "R1/2026-12-18T02:30:00.000+01:00/P1D");
    let next = at("2026-12-18T01:30:00Z");
    assert_eq!(daily.due(), Some(next));
    assert_eq!(daily.turn(next, &Misfire::default()).run, Some(next));
    assert_eq!((daily.due(), daily.left()), (None, Some(0)));
}

#[test]
fn what_is_read_and_sent_back_goes_on() {
    let now = "2026-12-17T12:00:00Z";
    let mut old = schedule("R/2026-10-31T10:00:00Z/P1M", "", now);
    let first_text = old.text();
    let _ = old.turn(at(now), &Misfire::default());
    let shown = old.text();
    assert_eq!(shown, "R/2026-12-31T10:00:00.000Z/P1M");
    let _ = old.turn(at("2026-12-31T10:00:00Z"), &Misfire::default());
    // As it is now, as it was before the last run, and as it was in the beginning.
    for text in [old.text(), shown, first_text] {
        let now = "2026-12-31T12:00:00Z";
        let again = schedule(&text, "", now).replacing(&old);
        assert_eq!(again, old, "{text}");
    }
    let other = schedule("R/2026-12-31T10:00:00.000Z/P1D", "", "2026-12-31T12:00:00Z");
    assert_eq!(
        other.clone().replacing(&old),
        other,
        "another period begins anew"
    );

    // One that is over runs again when somebody sends it again, but not for the same due time.
    let mut once = schedule("R1/2026-12-17T13:00:00Z/PT1M", "", now);
    let _ = once.turn(at("2026-12-17T13:00:00Z"), &Misfire::default());
    let again = schedule("R1/2026-12-17T13:00:00Z/PT1M", "", "2026-12-17T13:00:30Z");
    assert_eq!(again.replacing(&once).due(), None);
    let mut past = schedule("R1/2014-12-17T13:00:00Z/PT1M", "", now);
    let _ = past.turn(at(now), &Misfire::default());
    let again = schedule("R1/2014-12-17T13:00:00Z/PT1M", "", now).replacing(&past);
    assert_eq!(again.due(), Some(at(now)));
}

const TEXTS: &[&str] = &[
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
    let parts = (prop::sample::select(TEXTS), prop::sample::select(ZONES));
    parts.prop_map(|(text, zone)| schedule(text, zone, "2026-10-23T12:00:00Z"))
}

fn any_misfire() -> impl Strategy<Value = Misfire> {
    let policies = prop::sample::select(vec![Policy::Once, Policy::All, Policy::Skip]);
    let windows = prop::option::of(0..200_000_u64);
    (policies, windows).prop_map(|(policy, window)| misfire(policy, window))
}

proptest! {
    #[test]
    fn each_due_time_has_one_run_or_is_one_skip(
        schedule in any_schedule(),
        misfire in any_misfire(),
        // Minutes, also back.
        jumps in prop::collection::vec(-300..3_000_i64, 1..40),
    ) {
        let mut taken: Vec<Timestamp> = Vec::new();
        let mut moving = schedule.clone();
        let mut now = at("2026-10-23T12:00:00Z");
        let mut latest = Timestamp(i64::MIN);
        for jump in jumps {
            now = Timestamp(now.0 + jump * 60_000);
            latest = latest.max(now);
            loop {
                let turn = moving.turn(now, &misfire);
                for skip in &turn.skipped {
                    let range = std::iter::successors(Some(skip.first), |it| schedule.next(*it));
                    let range: Vec<_> = range.take_while(|it| *it <= skip.last).collect();
                    prop_assert_eq!(range.len() as u64, skip.count);
                    taken.extend(range);
                }
                taken.extend(turn.run);
                prop_assert!(turn.run.is_none_or(|run| !misfire.is_too_late(run, now)));
                if turn.run.is_none() {
                    break;
                }
            }
            prop_assert!(moving.due().is_none_or(|due| due > now));
        }
        let due = std::iter::successors(schedule.due(), |it| schedule.next(*it));
        let mut due: Vec<_> = due.take_while(|it| *it <= latest).collect();
        // A limited one may end before.
        if moving.left() == Some(0) {
            due.truncate(taken.len());
        }
        prop_assert_eq!(taken, due);
    }

    #[test]
    fn what_comes_next_came_last(schedule in any_schedule(), minutes in 0..200_000_i64) {
        let now = Timestamp(at("2026-10-23T12:00:00Z").0 + minutes * 60_000 + 1);
        let next = schedule.next(now).expect("it has no end");
        prop_assert!(next > now);
        prop_assert_eq!(schedule.next(Timestamp(next.0 - 1)), Some(next));
        // A turn that comes after a long time takes the last one.
        let last = schedule.clone().turn(next, &misfire(Policy::Once, None)).run;
        prop_assert_eq!(last, Some(next));
    }
}
