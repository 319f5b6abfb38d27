//! What Chronos 3.0.2 answered to definitions, beside what ours come to.
//!
//! `golden/*.jsonl` are recordings: a line names a scenario, and the lines below it are its requests in
//! order, each with its body as it was sent, the status, and what was answered.

use crate::harness::{World, shown};
use serde::Deserialize;
use serde_json::Value;
use std::fmt::Write as _;
use tepui_chronos_machine::{
    Job,
    job::{Door, Uris},
};

#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Scenario {
        scenario: String,
    },
    Step {
        r#do: String,
        #[serde(default)]
        raw: String,
        status: Option<u16>,
        json: Option<Value>,
    },
}

/// Requests that are answered otherwise on purpose, by scenario and request.
const DEVIATIONS: &[(&str, &str, &str)] = &[
    (
        "gpus",
        "GET /v1/scheduler/job/f",
        "they are used, as in the builds of INDIGO, so they are shown",
    ),
    (
        "maxCompletionTime",
        "GET /v1/scheduler/job/f",
        "it has an effect, as from 3.0.3 on, so it is shown",
    ),
    (
        "18-cron-text",
        "POST /v1/scheduler/iso8601",
        "cron texts are schedules, too",
    ),
];

/// Replays a recording, and returns the jobs that there are at its end.
fn replay(recording: &str) -> World {
    let (mut scenario, mut world) = (String::new(), World::default());
    let (mut same, mut judged, mut report) = (0, 0, String::new());
    for line in recording.lines() {
        let (request, raw, status, json) = match serde_json::from_str(line).expect("a line") {
            Line::Scenario { scenario: name } => {
                scenario = name;
                continue;
            }
            Line::Step {
                r#do,
                raw,
                status,
                json,
            } => (r#do, raw, status, json),
        };
        let (answered, mut answer) = world.send(&request, &raw);
        let Some(status) = status else { continue };
        judged += 1;
        if let (Value::Array(all), Some(Value::Array(expected))) = (&mut answer, &json) {
            // The recorded list has the jobs of its scenario alone.
            all.retain(|it| expected.iter().any(|other| it["name"] == other["name"]));
        }
        // Where the original stumbled, a refusal is right.
        let is_status_same = answered == status || status == 500 && answered == 400;
        let is_same = is_status_same && json.is_none_or(|it| sorted(it) == sorted(answer.clone()));
        let mut deviations = DEVIATIONS.iter();
        let is_known = deviations.any(|it| (it.0, it.1) == (&scenario, &request));
        if is_same != is_known {
            same += 1;
            continue;
        }
        let _ = writeln!(report, "{scenario}: {request} {raw:.300}");
        let _ = writeln!(report, "    {answered} instead of {status}: {answer:.900}");
    }
    assert!(judged > 30, "a recording");
    assert!(
        report.is_empty(),
        "{same} of {judged} are the same\n{report}"
    );
    world
}

/// Lists of jobs have no order.
fn sorted(mut value: Value) -> Value {
    if let Value::Array(items) = &mut value {
        items.sort_by_key(|it| it["name"].to_string());
    }
    value
}

#[test]
fn definitions_are_taken_and_shown_as_chronos_does() {
    replay(include_str!("../golden/definitions.jsonl"));
}

#[test]
fn jobs_of_all_kinds_are_stored_and_sent_back_without_loss() {
    let mut world = replay(include_str!("../golden/corpus.jsonl"));
    let before = world.jobs.clone();
    assert!(before.len() > 20);
    for job in before.values() {
        let row = serde_json::to_vec(job).unwrap();
        assert_eq!(serde_json::from_slice::<Job>(&row).unwrap(), *job);

        let door = match job.schedule() {
            Some(_) => Door::Iso8601,
            None => Door::Dependency,
        };
        let body = shown(job, Uris::Stored).to_string();
        let notices = world.put(door, &body).unwrap();
        // A zone that nobody knows is as strange as the first time.
        let is_complete = notices.iter().all(|it| it.field == "scheduleTimeZone");
        assert!(is_complete, "{notices:?} of {body}");
        assert_eq!(world.jobs[&job.name], *job, "{body}");
    }
}
