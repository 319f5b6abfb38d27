//! Compares responses to job definitions with those recorded from Chronos 3.0.2.
//!
//! In the recordings, `golden/*.jsonl`, one line names a scenario and the following lines hold its
//! requests in order, each with the raw request body, the response status and the response body.

use super::harness::{JobDefinitionHarness, job_to_json};
use serde::Deserialize;
use serde_json::Value;
use std::fmt::Write as _;
use tepui_chronos_machine::{
    Job,
    job::{JobEndpoint, UriFormat},
};

#[derive(Deserialize)]
#[serde(untagged)]
enum RecordedLine {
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

/// Intentional deviations from Chronos: scenario, request and reason.
const DEVIATIONS: &[(&str, &str, &str)] = &[
    (
        "gpus",
        "GET /v1/scheduler/job/f",
        "GPUs are supported, as in the INDIGO builds, so the field is returned",
    ),
    (
        "maxCompletionTime",
        "GET /v1/scheduler/job/f",
        "the field is supported, as in 3.0.3 and later, so it is returned",
    ),
    (
        "18-cron-text",
        "POST /v1/scheduler/iso8601",
        "cron expressions are valid schedules",
    ),
];

/// Replays a recording and returns the harness with the resulting jobs.
fn replay(recording: &str) -> JobDefinitionHarness {
    let (mut scenario, mut harness) = (String::new(), JobDefinitionHarness::default());
    let (mut matching, mut compared, mut report) = (0, 0, String::new());
    for line in recording.lines() {
        let (request, raw, status, json) =
            match serde_json::from_str(line).expect("a valid recorded line") {
                RecordedLine::Scenario { scenario: name } => {
                    scenario = name;
                    continue;
                }
                RecordedLine::Step {
                    r#do,
                    raw,
                    status,
                    json,
                } => (r#do, raw, status, json),
            };
        let (actual_status, mut response) = harness.send(&request, &raw);
        let Some(status) = status else { continue };
        compared += 1;
        if let (Value::Array(all), Some(Value::Array(expected))) = (&mut response, &json) {
            // The recorded list contains only the jobs of its own scenario.
            all.retain(|it| expected.iter().any(|other| it["name"] == other["name"]));
        }
        // Where Chronos failed with status 500, status 400 is accepted.
        let is_status_same = actual_status == status || status == 500 && actual_status == 400;
        let is_same =
            is_status_same && json.is_none_or(|it| sorted(it) == sorted(response.clone()));
        let mut deviations = DEVIATIONS.iter();
        let is_known_deviation = deviations.any(|it| (it.0, it.1) == (&scenario, &request));
        if is_same != is_known_deviation {
            matching += 1;
            continue;
        }
        let _ = writeln!(report, "{scenario}: {request} {raw:.300}");
        let _ = writeln!(
            report,
            "    {actual_status} instead of {status}: {response:.900}"
        );
    }
    assert!(compared > 30, "the recording has too few requests");
    assert!(
        report.is_empty(),
        "{matching} of {compared} responses match\n{report}"
    );
    harness
}

/// Sorts a list of jobs by name, because the API does not define their order.
fn sorted(mut value: Value) -> Value {
    if let Value::Array(items) = &mut value {
        items.sort_by_key(|it| it["name"].to_string());
    }
    value
}

#[test]
fn definition_responses_match_chronos() {
    replay(include_str!("../golden/definitions.jsonl"));
}

#[test]
fn corpus_jobs_round_trip_through_storage_and_api() {
    let mut harness = replay(include_str!("../golden/corpus.jsonl"));
    let before = harness.jobs.clone();
    assert!(before.len() > 20);
    for job in before.values() {
        let record = serde_json::to_vec(job).unwrap();
        assert_eq!(serde_json::from_slice::<Job>(&record).unwrap(), *job);

        let endpoint = match job.schedule() {
            Some(_) => JobEndpoint::Iso8601,
            None => JobEndpoint::Dependency,
        };
        let body = job_to_json(job, UriFormat::Stored).to_string();
        let warnings = harness.put_job(endpoint, &body).unwrap();
        // An unknown time zone causes the same warning as on the first submission.
        let has_only_zone_warnings = warnings.iter().all(|it| it.field == "scheduleTimeZone");
        assert!(has_only_zone_warnings, "{warnings:?} of {body}");
        assert_eq!(harness.jobs[&job.name], *job, "{body}");
    }
}
