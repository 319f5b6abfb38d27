//! Tests the JSON Schemas with an independent validator, Python's `jsonschema`.

use crate::recorded::{MARATHON, recorded};
use serde_json::{Value, json};
use std::{
    io::Write as _,
    process::{Command, Stdio},
};
use tepui_spec_file::{parse_services, schema};

const VALIDATOR: &str = "
import json, sys
from jsonschema import Draft7Validator
schema, documents = json.load(sys.stdin)
Draft7Validator.check_schema(schema)
errors = Draft7Validator(schema).iter_errors
json.dump([[error.message for error in errors(document)] for document in documents], sys.stdout)
";

/// Asserts that the schema is well-formed, and that it accepts all of `documents` or none.
#[track_caller]
fn assert_validity(schema: &Value, documents: &[Value], is_valid: bool) {
    let mut python = Command::new("/usr/bin/python3")
        .args(["-c", VALIDATOR])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("Python is missing; run scripts/setup.sh test");
    let input = json!([schema, documents]).to_string();
    let written = python.stdin.take().unwrap().write_all(input.as_bytes());
    let output = python.wait_with_output().unwrap();
    assert!(
        written.is_ok() && output.status.success(),
        "the validator failed; if jsonschema is missing, run scripts/setup.sh test"
    );
    let errors: Vec<Vec<String>> = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(errors.len(), documents.len());
    for (document, errors) in documents.iter().zip(errors) {
        assert_eq!(errors.is_empty(), is_valid, "{document}: {errors:?}");
    }
}

#[test]
fn recorded_definitions_are_valid() {
    let pods = "frameworks/marathon/machine/tests/golden/pods.jsonl";
    let mut pods = recorded(&[pods], "scheduling");
    let full = include_str!("../../../frameworks/marathon/machine/tests/api/pods/all_fields.json");
    pods.push(full.parse().unwrap());
    assert_validity(&schema::pod(), &pods, true);
    let (apps, groups) = (
        recorded(MARATHON, "backoffFactor"),
        recorded(MARATHON, "pods"),
    );
    assert_validity(&schema::service(), &[apps, groups, pods].concat(), true);
    let jobs = "frameworks/chronos/machine/tests/golden/definitions.jsonl";
    assert_validity(&schema::job(), &recorded(&[jobs], "successCount"), true);
}

#[test]
fn the_spellings_that_the_command_line_takes_are_valid() {
    let documents = [
        json!({"id": "a", "$schema": "s.json", "x-note": [1], "_note": 1}),
        json!({"id": "a", "mem": "1.5 GiB", "cpus": "0.5", "instances": "2", "gpus": ""}),
        json!({"id": "a", "tty": "Yes", "daemon": 0, "container": null}),
        json!({"id": "a", "env": {"A": 1, "B": true, "C": {"secret": "s"}}}),
        json!({"id": "a", "killSelection": "oldest_first", "unreachableStrategy": "Disabled"}),
        json!({"id": "a", "resourceLimits": {"cpus": "unlimited", "mem": "2G"}}),
        json!([{"id": "a"}, {"groups": [{"apps": [{"id": "b"}]}]}]),
    ];
    for document in &documents {
        parse_services(document.to_string().as_bytes()).unwrap();
    }
    assert_validity(&schema::service(), &documents, true);
}

#[test]
fn mistakes_are_invalid() {
    let services = [
        json!({"cmd": "no ID"}),
        json!({"id": "a", "replicas": 2}),
        json!({"id": "a", "instances": 1.5}),
        json!({"id": "a", "cpus": "0,5"}),
        json!({"id": "a", "mem": "1X"}),
        json!({"id": "a", "tty": "maybe"}),
        json!({"id": "a", "args": "b"}),
        json!({"id": "a", "env": {"A": {"source": "s"}}}),
        json!({"id": "a", "healthChecks": [{"protocol": "UDP"}]}),
        json!({"id": "a", "unreachableStrategy": "enabled"}),
        json!({"id": "a", "containers": [{"name": "no-resources"}]}),
        json!([{"groups": [{"groups": [{"apps": [{"id": "a", "memory": 1}]}]}]}]),
    ];
    assert_validity(&schema::service(), &services, false);
    assert_validity(&schema::pod(), &[json!({"id": "a"})], false);
    let jobs = [
        json!({"command": "a"}),
        json!([{"name": "a", "script": "b"}]),
    ];
    assert_validity(&schema::job(), &jobs, false);
}

#[test]
fn a_file_has_either_source_or_content() {
    let pod = json!({"id": "a", "containers": [{"name": "c", "resources": {"cpus": 1, "mem": 1}}]});
    for (schema, base) in [
        (schema::service(), json!({"id": "a"})),
        (schema::pod(), pod),
        (schema::job(), json!({"name": "a"})),
    ] {
        let with = |mut file: Value| {
            let mut definition = base.clone();
            file["path"] = "a".into();
            definition["files"] = json!([file]);
            definition
        };
        let valid = [json!({"source": "a"}), json!({"content": "a"})];
        assert_validity(&schema, &valid.map(with), true);
        let invalid = [json!({}), json!({"source": "a", "content": "a"})];
        assert_validity(&schema, &invalid.map(with), false);
    }
}

#[test]
fn fields_have_defaults_and_descriptions_without_links() {
    let fields = &schema::job()["definitions"]["job"]["properties"];
    assert_eq!(fields["retries"]["default"], 2);
    assert_eq!(fields["container"]["description"], "Container to run in.");
}
