//! Tests due time computation across calendars, time zones and clock changes.

mod dates;
mod due_times;

use tepui_chronos_machine::Schedule;
use tepui_framework_machine::Timestamp;

/// Parses a schedule as if it were submitted at `now`.
fn schedule(text: &str, zone: &str, now: &str) -> Schedule {
    Schedule::parse(text, zone, at(now)).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn at(text: &str) -> Timestamp {
    text.parse().expect(text)
}

/// Returns the next due times in the schedule's time zone, formatted like `2026-03-29T03:30+02:00`.
fn upcoming(schedule: &Schedule, now: &str, count: usize) -> Vec<String> {
    let due_times = schedule.upcoming_runs(at(now)).take(count);
    let formatted = due_times.map(|it| schedule.zone().format(it));
    formatted.map(|it| it.replace(":00.000", "")).collect()
}
