//! Tests request limits: an oversized request is rejected immediately, with a short error response.

use super::harness::{DefinitionHarness, TestResponse};
use serde_json::{Value, json};
use tepui_marathon_machine::definition::{from_record, to_record};

/// Sends a request and asserts that it gets a 422 with a small body. Without limits, each of these
/// requests would take minutes.
fn assert_rejected(request: &str, body: &Value) -> TestResponse {
    let mut harness = DefinitionHarness::new(&[]);
    let response = harness.send(request, Some(body), None);
    assert_eq!(response.status, 422, "{request}");
    assert!(response.json.to_string().len() < 100_000, "{request}");
    response
}

#[test]
fn total_instance_count_is_limited() {
    let app = |instances: u64| json!({ "id": "/a", "cmd": "sleep 1", "instances": instances });
    let response = assert_rejected("POST /v2/apps", &app(2_000_000_000));
    let text = response.json.to_string();
    assert!(
        text.contains("2000000000, but the limit is 100000 (--max_instances)"),
        "{text}"
    );
    let mut harness = DefinitionHarness::new(&[]);
    assert_eq!(
        harness
            .send("POST /v2/apps", Some(&app(60_000)), None)
            .status,
        201
    );
    let scaled = harness.send("PUT /v2/groups/", Some(&json!({ "scaleBy": 2.0 })), None);
    assert_eq!(scaled.status, 422);
    // An app that exceeds the limit can still be scaled down.
    harness.settings.max_instances = 10;
    let fewer = json!({ "instances": 50_000 });
    assert_eq!(
        harness.send("PUT /v2/apps/a", Some(&fewer), None).status,
        200
    );
}

#[test]
fn path_length_is_limited_everywhere() {
    let long = "/a".repeat(200_000);
    let response = assert_rejected("POST /v2/apps", &json!({ "id": long, "cmd": "sleep 1" }));
    assert_eq!(response.paths, ["/id"]);
    let group = json!({ "id": "/g", "groups": [{ "id": long }] });
    assert_rejected("POST /v2/groups", &group);
    // A path in the URL is truncated rather than validated, so it creates only a bounded number of
    // groups.
    let mut harness = DefinitionHarness::new(&[]);
    harness.send(
        &format!("PUT /v2/apps{long}"),
        Some(&json!({ "cmd": "sleep 1" })),
        None,
    );
    assert!(harness.state.groups.len() < 400);
}

#[test]
fn repeated_validation_errors_are_truncated() {
    let app = |field: &str, value: Value| json!({ "id": "/a", "cmd": "sleep 1", field: value });
    for body in [
        app("dependencies", json!(vec!["tasks"; 200_000])),
        app("fetch", json!(vec![1; 200_000])),
        app("portDefinitions", json!(vec![json!({ "port": 0 }); 1_001])),
        app("constraints", json!(vec![["hostname", "UNIQUE"]; 101])),
        app("container", json!({ "volumes": vec![json!({}); 101] })),
        app(
            "healthChecks",
            json!(vec![json!({ "protocol": "COMMAND" }); 51]),
        ),
    ] {
        let response = assert_rejected("POST /v2/apps", &body);
        assert!(response.paths.len() <= 100);
    }
    let app = |it: usize| json!({ "id": format!("a{it}"), "cmd": "sleep 1" });
    let group = |it: usize| json!({ "id": format!("a{it}") });
    let apps: Vec<Value> = (0..2_000).map(app).collect();
    let groups: Vec<Value> = (0..2_000).map(group).collect();
    assert_rejected(
        "PUT /v2/groups/",
        &json!({ "apps": apps, "groups": groups }),
    );
}

#[test]
fn updates_of_one_app_per_request_are_limited() {
    let list = |times: usize| json!(vec![json!({ "id": "/a", "cmd": "sleep 1" }); times]);
    let response = assert_rejected("PUT /v2/apps", &list(11));
    let text = response.json.to_string();
    assert!(text.contains("more than 10 times"), "{text}");
    let mut harness = DefinitionHarness::new(&[]);
    assert_eq!(
        harness.send("PUT /v2/apps", Some(&list(10)), None).status,
        200
    );
    let response = assert_rejected("PUT /v2/apps", &json!(vec![json!({ "id": 1 }); 100_000]));
    assert!(response.paths.len() <= 100);
}

#[test]
fn group_dependencies_are_limited() {
    let group = |count: usize| json!({ "id": "/g", "dependencies": vec!["/d"; count] });
    let response = assert_rejected("POST /v2/groups", &group(1_001));
    assert_eq!(response.paths, ["/dependencies"]);
    let mut harness = DefinitionHarness::new(&[]);
    let response = harness.send("POST /v2/groups", Some(&group(1_000)), None);
    assert_eq!(response.status, 201);
    let group = harness
        .state
        .groups
        .iter()
        .find(|(id, _)| id.as_str() == "/g");
    assert_eq!(group.map(|(_, it)| it.dependencies.len()), Some(1));
}

#[test]
fn stored_apps_above_the_limits_still_load() {
    let check =
        |it: usize| json!({ "protocol": "COMMAND", "command": { "value": format!("true {it}") } });
    let volume =
        |it: usize| json!({ "containerPath": format!("v{it}"), "hostPath": "/v", "mode": "RW" });
    let volumes: Vec<Value> = (0..101).map(volume).collect();
    let values = (0..101).map(|it| json!(["rack", "LIKE", format!("a{it}")]));
    let port = |it: usize| json!({ "port": 10_000 + it });
    let record = json!({
        "id": "/a".repeat(200), "cmd": "true", "role": "*", "constraints": values.collect::<Vec<_>>(),
        "container": { "type": "MESOS", "volumes": volumes },
        "healthChecks": (0..51).map(check).collect::<Vec<_>>(),
        "portDefinitions": (0..1_001).map(port).collect::<Vec<_>>(),
    });
    let app = from_record(record.to_string().as_bytes()).expect("stored app loads");
    assert_eq!(app.constraints.len(), 101);
    assert_eq!(app.container.as_ref().map(|it| it.volumes.len()), Some(101));
    assert_eq!(app.port_definitions.as_ref().map(Vec::len), Some(1_001));
    assert_eq!(app.health_checks.len(), 51);
    assert!(from_record(&to_record(&app)).is_ok_and(|it| it == app));
}
