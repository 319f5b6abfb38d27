//! Replays requests recorded against Marathon 1.11 and compares the responses.
//!
//! The recordings are in `golden/*.jsonl`. One line names a scenario, and the following lines are
//! its requests in order. Each has the status and either the response body or the paths of the
//! rejected fields. Only data determined by definitions is compared; tasks and deployments are
//! omitted.

use super::harness::{DefinitionHarness, TestResponse};
use serde::Deserialize;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fmt::{Display, Write as _},
};
use tepui_framework_testing::compare;
use tepui_marathon_machine::OrderedJson;

#[derive(Deserialize)]
#[serde(untagged)]
enum RecordingLine {
    Scenario {
        scenario: String,
        ignore: Vec<String>,
    },
    Step(Box<RecordedRequest>),
}

#[derive(Deserialize)]
struct RecordedRequest {
    r#do: String,
    body: Option<OrderedJson>,
    raw: Option<String>,
    #[serde(default)]
    save: BTreeMap<String, String>,
    status: Option<u16>,
    location: Option<String>,
    json: Option<Value>,
    paths: Option<Vec<String>>,
}

/// Requests whose response differs from Marathon's on purpose: scenario, request and reason.
const KNOWN_DEVIATIONS: &[(&str, &str, &str)] = &[
    (
        "24-enum-lower-case",
        "POST /v2/apps",
        "all other enum values are case-insensitive, so constraint operators are too",
    ),
    (
        "24-enum-lower-case",
        "GET /v2/groups?embed=group.apps&embed=group.groups&embed=group.groups.apps",
        "the response includes the app accepted above",
    ),
];

fn replay(recording: &str, flags: &[&str]) {
    let mut scenario = (String::new(), Vec::new());
    let mut harness = DefinitionHarness::new(flags);
    let (mut matching, mut compared, mut report) = (0, 0, String::new());
    for line in recording.lines() {
        let step = match serde_json::from_str(line).expect("valid recording line") {
            RecordingLine::Scenario {
                scenario: name,
                ignore,
            } => {
                scenario = (name, ignore);
                harness.clear();
                continue;
            }
            RecordingLine::Step(step) => step,
        };
        let body = step.body.as_ref().map(|it| it as &dyn Display);
        let response = harness.send(&step.r#do, body, step.raw.as_deref());
        for (name, field) in &step.save {
            harness.save(name, response.json.get(field));
        }
        let Some(status) = step.status else {
            continue;
        };
        compared += 1;
        let differences = compare_with_recording(&step, status, &response, &scenario.1);
        let (name, request) = (scenario.0.as_str(), step.r#do.as_str());
        let is_known_deviation = KNOWN_DEVIATIONS
            .iter()
            .any(|it| (it.0, it.1) == (name, request));
        if differences.is_empty() != is_known_deviation {
            matching += 1;
            continue;
        }
        let body = step.body.map(|it| it.to_string()).unwrap_or_default();
        let _ = writeln!(report, "{name}: {request} {body:.600}");
        for difference in differences.iter().take(5) {
            let _ = writeln!(report, "    {difference}");
        }
    }
    assert!(
        report.is_empty(),
        "{matching} of {compared} responses match\n{report}"
    );
}

fn compare_with_recording(
    step: &RecordedRequest,
    status: u16,
    response: &TestResponse,
    ignore: &[String],
) -> Vec<String> {
    // Where Marathon failed with an internal error, any 4xx response is correct.
    if status == 500 && (400..500).contains(&response.status) {
        return Vec::new();
    }
    if status != response.status {
        return vec![format!(
            "status {} instead of {status}: {}",
            response.status, response.json
        )];
    }
    if let Some(paths) = &step.paths {
        return if *paths == response.paths {
            Vec::new()
        } else {
            vec![format!("{:?} instead of {paths:?}", response.paths)]
        };
    }
    let mut differences = Vec::new();
    // Dry runs return a deployment plan, which the scheduler builds and this harness does not.
    let json = step.json.as_ref().filter(|_| !step.r#do.contains("dryRun"));
    if let Some(json) = json {
        compare::collect_differences(json, &response.json, ignore, &mut differences);
    }
    if step.location.is_some() && step.location != response.location {
        let (got, expected) = (&response.location, &step.location);
        differences.push(format!("location {got:?} instead of {expected:?}"));
    }
    differences
}

const FEATURES: [&str; 3] = ["gpu_resources", "external_volumes", "secrets"];

#[test]
fn definition_corpus_matches_marathon() {
    replay(include_str!("../golden/corpus.jsonl"), &FEATURES);
}

#[test]
fn definitions_with_a_role_match_marathon() {
    replay(
        include_str!("../golden/corpus-role.jsonl"),
        &["role=storage"],
    );
}

#[test]
fn random_definitions_and_updates_match_marathon() {
    replay(include_str!("../golden/random.jsonl"), &FEATURES);
}

#[test]
fn apps_and_versions_match_marathon() {
    replay(include_str!("../golden/apps.jsonl"), &[]);
}

#[test]
fn groups_match_marathon() {
    replay(include_str!("../golden/groups.jsonl"), &[]);
}
