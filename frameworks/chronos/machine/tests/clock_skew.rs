//! A clock that was far ahead, and is right again.

mod support;

use serde_json::{Value, json};
use std::time::Duration;
use support::{START, World};
use tepui_chronos_machine::runs::{Cause, End, Reason};
use tepui_driver_machine::Timestamp;
use tepui_model::wire::TaskState::*;

const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);

fn job(schedule: &str, more: &Value) -> Value {
    let mut job = json!({ "name": "a", "command": "true", "schedule": schedule });
    let fields = more.as_object().into_iter().flatten();
    fields.for_each(|(key, it)| job[key] = it.clone());
    job
}

/// Somebody sets the clock; it is seen within seconds.
fn set(world: &mut World, wall: Timestamp) {
    world.now.wall = wall;
    world.advance(Duration::from_secs(10));
    world.run();
}

/// The hours after the start for which the schedule has begun runs, or written down that there is none.
fn hours(world: &World) -> Vec<(u64, u64)> {
    let runs = world.runs("a");
    let due = runs.iter().filter_map(|it| match it.cause {
        Cause::Schedule(due) => Some(due),
        _ => None,
    });
    let hours = |at: Timestamp| at.since(START).as_secs() / 3_600;
    due.map(|it| (hours(it.first), hours(it.last))).collect()
}

#[test]
fn jobs_go_on_from_the_present_after_a_clock_was_days_ahead() {
    for is_other_leader in [false, true] {
        let mut world = World::new();
        world.post(job("R/2026-01-01T01:00:00Z/PT1H", &Value::Null));
        world.advance(HOUR);
        world.run();
        assert_eq!(world.end("a", TaskFinished), 1);
        // For two and a half hours somebody believes in another day.
        let right = world.now.wall;
        set(&mut world, right.after(30 * DAY));
        assert_eq!(world.end("a", TaskFinished), 1, "nobody can tell");
        world.advance(HOUR / 2);
        let right = right.after(5 * HOUR / 2);
        if is_other_leader {
            world.now.wall = right;
            world.succeed();
        }
        set(&mut world, right);
        // What came meanwhile has one run, as after any pause.
        assert_eq!(world.end("a", TaskFinished), 1);
        for _ in 0..3 {
            world.advance(HOUR);
            world.run();
            assert_eq!(world.end("a", TaskFinished), 1);
        }
        assert_eq!(
            hours(&world),
            [(1, 1), (2, 2), (3, 3), (4, 4), (5, 5), (6, 6)]
        );
    }
}

#[test]
fn a_run_that_still_waits_for_its_time_is_none() {
    let mut world = World::new();
    world.post(job("30 7 * * *", &json!({ "cpus": 64 })));
    let right = world.now.wall;
    set(&mut world, right.after(30 * DAY));
    set(&mut world, right);
    let runs = world.runs("a");
    let is_early = |it: &Cause| matches!(it, Cause::Early(_));
    assert!(runs.iter().all(|it| is_early(&it.cause)), "{runs:?}");
    let last = runs.last().and_then(|it| it.end());
    assert_eq!(last, Some(End::Skipped(Reason::Early)));
    world.advance(8 * HOUR);
    assert_eq!(hours(&world), [(7, 7)]);
}

#[test]
fn what_was_defined_by_a_wrong_clock_comes_back_as_well() {
    for (schedule, more, first) in [
        ("30 7 * * *", json!({}), 7),
        ("R/T05:50Z/P1D", json!({}), 5),
        // As in Chronos, from a second before that on: before the clock is seen to be right, seconds later.
        ("R//PT6H", json!({}), 6),
        (
            "R3/2026-01-01T03:00:00Z/P1D",
            json!({ "misfirePolicy": "SKIP" }),
            3,
        ),
    ] {
        let mut world = World::new();
        set(&mut world, START.after(300 * DAY));
        world.post(job(schedule, &more));
        world.run();
        world.end("a", TaskFinished);
        set(&mut world, START);
        assert!(
            hours(&world).is_empty(),
            "{schedule}: {:?}",
            world.runs("a")
        );
        world.advance(first * HOUR + HOUR);
        assert_eq!(hours(&world), [(first.into(), first.into())], "{schedule}");
    }
}

#[test]
fn a_start_that_somebody_wants_far_away_stays_there() {
    let mut world = World::new();
    world.post(job("R/2026-03-01T00:00:00Z/P1D", &Value::Null));
    world.advance(10 * DAY);
    assert!(world.runs("a").is_empty());
    // A little too early is no reason to begin again.
    let mut world = World::new();
    world.post(job("R/2026-01-01T01:00:00Z/PT1H", &Value::Null));
    set(&mut world, START.after(HOUR));
    assert_eq!(world.end("a", TaskFinished), 1);
    set(&mut world, START.after(HOUR / 4));
    world.advance(HOUR);
    world.run();
    assert_eq!(hours(&world), [(1, 1)]);
}
