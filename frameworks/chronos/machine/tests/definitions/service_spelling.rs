//! Tests the fields that a job may spell as a service does, and the user of a job that names none.

use super::harness::{JobDefinitionHarness, job_to_json};
use serde_json::{Value, json};
use tepui_chronos_machine::{
    Job,
    job::{JobEndpoint, UriFormat},
};

/// Stores the job `a`, and returns it with the parser's warnings. An error is the first message.
fn put(harness: &mut JobDefinitionHarness, mut body: Value) -> Result<(Job, Vec<String>), String> {
    body["name"] = "a".into();
    let warnings = harness.put_job(JobEndpoint::Iso8601, &body.to_string());
    let warnings = warnings.map_err(|errors| errors.0[0].to_string())?;
    let warnings = warnings.iter().map(ToString::to_string).collect();
    Ok((harness.jobs["a"].clone(), warnings))
}

fn parse(body: Value) -> Result<(Job, Vec<String>), String> {
    put(&mut JobDefinitionHarness::default(), body)
}

#[test]
fn both_spellings_give_the_same_job() {
    let as_service = json!({
        "cmd": "pg_dump",
        "container": {"docker": {"image": "postgres:15", "forcePullImage": true,
            "parameters": [{"key": "user", "value": "postgres"}]}},
        "env": {"PGHOST": "db", "PGPASSWORD": {"secret": "password"}},
        "secrets": {"password": {"source": "blog/db-password"}},
        "networks": [{"mode": "container", "name": "apps", "labels": {"a": "b"}}],
    });
    let as_job = json!({
        "command": "pg_dump",
        "container": {"image": "postgres:15", "forcePullImage": true, "network": "USER",
            "parameters": [{"key": "user", "value": "postgres"}],
            "networkInfos": [{"name": "apps", "labels": [{"key": "a", "value": "b"}]}]},
        "environmentVariables": [{"name": "PGHOST", "value": "db"},
            {"name": "PGPASSWORD", "secret": "blog/db-password"}],
    });
    let expected = (parse(as_job).unwrap().0, Vec::new());
    assert_eq!(parse(as_service).unwrap(), expected);
}

#[test]
fn bridge_depends_on_the_container_type() {
    for (kind, mode, name) in [
        ("DOCKER", "BRIDGE", None),
        ("MESOS", "USER", Some("mesos-bridge")),
    ] {
        let container = json!({"type": kind, "image": "a"});
        let body = json!({"container": container, "networks": [{"mode": "container/bridge"}]});
        let shown = job_to_json(&parse(body).unwrap().0, UriFormat::Stored);
        assert_eq!(shown["container"]["network"], mode);
        assert_eq!(shown["container"]["networkInfos"][0]["name"].as_str(), name);
    }
}

#[test]
fn chronos_spelling_wins_with_a_warning() {
    let (job, warnings) = parse(json!({
        "command": "own", "cmd": "other",
        "container": {"image": "own", "docker": {"image": "other"}, "network": "BRIDGE"},
        "environmentVariables": [{"name": "A", "value": "own"}], "env": {"A": "other"},
        "networks": [{"name": "other"}],
    }))
    .unwrap();
    assert!(!format!("{job:?}").contains("other"), "{job:?}");
    assert_eq!(warnings.len(), 4, "{warnings:?}");
}

#[test]
fn mistakes_name_their_field() {
    let image = json!({"image": "a"});
    for (body, expected) in [
        (
            json!({"env": {"A": {"secret": "b"}}}),
            "env.A: the secret 'b' is not declared",
        ),
        (json!({"env": {"A": []}}), "env.A: expected a string"),
        (
            json!({"networks": [{"name": "a"}]}),
            "networks: a job needs an image",
        ),
        (
            json!({"container": image, "networks": [{"mode": "container"}]}),
            "networks[0].name: is missing",
        ),
        (
            json!({"container": image, "networks": [{"name": "a"}, {"mode": "host"}]}),
            "networks: only networks of the mode container",
        ),
    ] {
        let error = parse(body).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
    // A client may have used these names for notes of its own.
    let (_, warnings) = parse(json!({"env": "production", "networks": ["a"]})).unwrap();
    assert_eq!(warnings.len(), 2, "{warnings:?}");
}

#[test]
fn new_job_without_a_user_leaves_it_to_its_image() {
    let harness = &mut JobDefinitionHarness::default();
    let unnamed = json!({"container": {"type": "MESOS", "image": "a"}});
    let (job, _) = put(harness, unnamed.clone()).unwrap();
    assert_eq!(job.run_as_user, "");
    let shown = job_to_json(&job, UriFormat::Stored);
    assert_eq!(shown["runAsUser"], "root");
    for body in [shown, unnamed.clone()] {
        assert!(put(harness, body).unwrap().0.runs_as_image_user());
    }

    // A job that ran as root, as all did that an earlier release stored, goes on as root.
    let mut as_root = unnamed.clone();
    as_root["runAsUser"] = "root".into();
    for body in [as_root, unnamed] {
        assert_eq!(put(harness, body).unwrap().0.run_as_user, "root");
    }
}
