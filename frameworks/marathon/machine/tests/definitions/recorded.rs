//! What Marathon 1.11 answered to definitions, beside what ours come to.
//!
//! `golden/*.jsonl` are recordings: a line names a scenario, and the lines below it are its requests in
//! order, each with the status and what was answered, or with the paths of the fields that were refused.
//! Only what definitions decide is compared: tasks and deployments are left out.

use crate::{
    compare,
    harness::{Answer, World},
};
use serde::Deserialize;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fmt::{Display, Write as _},
};
use tepui_marathon_machine::Json;

#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Scenario {
        scenario: String,
        ignore: Vec<String>,
    },
    Step(Box<Step>),
}

#[derive(Deserialize)]
struct Step {
    r#do: String,
    body: Option<Json>,
    raw: Option<String>,
    #[serde(default)]
    save: BTreeMap<String, String>,
    status: Option<u16>,
    location: Option<String>,
    json: Option<Value>,
    paths: Option<Vec<String>>,
}

/// Requests that are answered otherwise on purpose, by scenario and request.
const DEVIATIONS: &[(&str, &str, &str)] = &[
    (
        "24-enum-lower-case",
        "POST /v2/apps",
        "all other words are taken in any letter case, so those of constraints are, too",
    ),
    (
        "24-enum-lower-case",
        "GET /v2/groups?embed=group.apps&embed=group.groups&embed=group.groups.apps",
        "the same app",
    ),
];

fn replay(recording: &str, flags: &[&str]) {
    let mut scenario = (String::new(), Vec::new());
    let mut world = World::new(flags);
    let (mut same, mut judged, mut report) = (0, 0, String::new());
    for line in recording.lines() {
        let step = match serde_json::from_str(line).expect("a line of a recording") {
            Line::Scenario {
                scenario: name,
                ignore,
            } => {
                scenario = (name, ignore);
                world.clear();
                continue;
            }
            Line::Step(step) => step,
        };
        let body = step.body.as_ref().map(|it| it as &dyn Display);
        let answer = world.send(&step.r#do, body, step.raw.as_deref());
        for (name, field) in &step.save {
            world.save(name, answer.json.get(field));
        }
        let Some(status) = step.status else {
            continue;
        };
        judged += 1;
        let differences = judge(&step, status, &answer, &scenario.1);
        let (name, request) = (scenario.0.as_str(), step.r#do.as_str());
        let known = DEVIATIONS.iter().any(|it| (it.0, it.1) == (name, request));
        if differences.is_empty() != known {
            same += 1;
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
        "{same} of {judged} are the same\n{report}"
    );
}

fn judge(step: &Step, status: u16, answer: &Answer, ignore: &[String]) -> Vec<String> {
    // Where the original stumbled, a refusal is right.
    if status == 500 && (400..500).contains(&answer.status) {
        return Vec::new();
    }
    if status != answer.status {
        return vec![format!(
            "status {} instead of {status}: {}",
            answer.status, answer.json
        )];
    }
    if let Some(paths) = &step.paths {
        return match *paths == answer.paths {
            true => Vec::new(),
            false => vec![format!("{:?} instead of {paths:?}", answer.paths)],
        };
    }
    let mut differences = Vec::new();
    // Plans are made of what is wanted, elsewhere.
    let json = step.json.as_ref().filter(|_| !step.r#do.contains("dryRun"));
    if let Some(json) = json {
        compare::differences(json, &answer.json, ignore, &mut differences);
    }
    if step.location.is_some() && step.location != answer.location {
        let (got, wanted) = (&answer.location, &step.location);
        differences.push(format!("location {got:?} instead of {wanted:?}"));
    }
    differences
}

const FEATURES: [&str; 3] = ["gpu_resources", "external_volumes", "secrets"];

#[test]
fn definitions_of_all_kinds() {
    replay(include_str!("../golden/corpus.jsonl"), &FEATURES);
}

#[test]
fn definitions_under_a_role() {
    replay(
        include_str!("../golden/corpus-role.jsonl"),
        &["role=storage"],
    );
}

#[test]
fn definitions_and_changes_at_random() {
    replay(include_str!("../golden/random.jsonl"), &FEATURES);
}

#[test]
fn apps_and_their_versions() {
    replay(include_str!("../golden/apps.jsonl"), &[]);
}

#[test]
fn groups() {
    replay(include_str!("../golden/groups.jsonl"), &[]);
}
