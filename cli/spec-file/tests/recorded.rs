//! Definitions that Marathon and Chronos returned can be sent again.

use serde_json::Value;
use std::path::Path;
use tepui_spec_file::{parse_jobs, parse_services};

/// Returns the objects with the key `marker` in the recorded responses of `files`.
pub(crate) fn recorded(files: &[&str], marker: &str) -> Vec<Value> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut pending = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(root.join(file)).unwrap();
        let exchanges = text
            .lines()
            .map(|it| serde_json::from_str::<Value>(it).unwrap());
        pending.extend(exchanges.map(|it| it["json"].clone()));
    }
    let mut found = Vec::new();
    while let Some(value) = pending.pop() {
        if value.get(marker).is_some() {
            found.push(value.clone());
        }
        match value {
            Value::Array(items) => pending.extend(items),
            Value::Object(fields) => pending.extend(fields.into_values()),
            _ => {}
        }
    }
    assert!(found.len() > 5, "{marker}: {}", found.len());
    found
}

pub(crate) const MARATHON: &[&str] = &[
    "frameworks/marathon/machine/tests/golden/apps.jsonl",
    "frameworks/marathon/machine/tests/golden/corpus.jsonl",
    "frameworks/marathon/machine/tests/golden/corpus-role.jsonl",
    "frameworks/marathon/machine/tests/golden/groups.jsonl",
    "frameworks/marathon/machine/tests/golden/random.jsonl",
    "tests/golden/marathon-running.jsonl",
];

#[test]
fn marathon_apps_lose_only_their_status() {
    for mut app in recorded(MARATHON, "backoffFactor") {
        let parsed = parse_services(app.to_string().as_bytes());
        app.as_object_mut().unwrap().retain(|key, _| {
            let status = ["deployments", "lastTaskFailure", "readinessCheckResults"];
            !key.starts_with("tasks") && !status.contains(&key.as_str())
        });
        assert_eq!(parsed.map(|it| it.value), Ok(app));
    }
}

#[test]
fn marathon_groups_are_accepted() {
    for group in recorded(MARATHON, "pods") {
        let parsed = parse_services(group.to_string().as_bytes()).unwrap();
        assert_eq!(parsed.value["id"], group["id"]);
        assert_eq!(parsed.warnings, []);
    }
}

#[test]
fn chronos_jobs_are_unchanged() {
    let file = "frameworks/chronos/machine/tests/golden/definitions.jsonl";
    for job in recorded(&[file], "successCount") {
        match parse_jobs(job.to_string().as_bytes()) {
            Ok(parsed) => assert_eq!(parsed.value, job),
            // Chronos stores any name as a time zone.
            Err(errors) => assert!(
                errors
                    .iter()
                    .all(|it| it.to_string().contains("unknown time zone")),
                "{errors:?}"
            ),
        }
    }
}
