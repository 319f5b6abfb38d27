//! Property tests for every app definition that is accepted.

use super::harness::DefinitionHarness;
use proptest::{
    prelude::*,
    test_runner::{TestRng, TestRunner},
};
use serde_json::{Map, Value, json};
use std::cell::RefCell;
use tepui_marathon_machine::{
    App,
    definition::{from_record, to_record},
};

/// Returns app fields with candidate values. Most combinations are valid.
fn field_choices() -> Vec<(&'static str, Vec<Value>)> {
    let mapping =
        json!({"containerPort": 80, "name": "default", "labels": {"a": "b"}, "servicePort": 10005});
    let image =
        json!({"image": "web:1", "parameters": [{"key": "a", "value": "b"}], "privileged": true});
    let persistent = json!({"type": "mount", "size": 10, "maxSize": 20, "profileName": "fast",
        "constraints": [["path", "LIKE", "/mnt/.*"]]});
    let csi = json!({"provider": "csi", "name": "v", "options": {"pluginName": "p",
        "capability": {"accessMode": "SINGLE_NODE_WRITER", "accessType": "block", "mountFlags": ["a"]},
        "nodeStageSecret": {"user": "pw"}}});
    let driver =
        json!({"provider": "dvdi", "name": "w", "size": 5, "options": {"dvdi/driver": "rexray"}});
    let volumes = json!([
        {"containerPath": "data", "mode": "RW", "persistent": persistent},
        {"containerPath": "/etc/x", "mode": "RO", "hostPath": "/x"},
        {"containerPath": "key", "secret": "pw"},
        {"containerPath": "csi", "mode": "RW", "external": csi},
        {"containerPath": "old", "mode": "RW", "external": driver},
    ]);
    let plain = json!({"type": "MESOS", "volumes": volumes, "linuxInfo": {
        "seccomp": {"unconfined": true}, "ipcInfo": {"mode": "PRIVATE", "shmSize": 5}}});
    let http = json!({"path": "/", "port": 8080, "portIndex": 0, "delaySeconds": 3});
    let tcp = json!({"protocol": "MESOS_TCP", "delaySeconds": 3});
    let line = json!({"protocol": "COMMAND", "command": {"value": "true"}});
    let ready =
        json!({"portName": "default", "httpStatusCodesForReady": [200, 503], "timeoutSeconds": 5});
    let constraints = ["a", "b", "c", "d", "e", "f"].map(|it| json!([it, "GROUP_BY"]));
    vec![
        ("args", vec![json!([])]),
        ("cmd", vec![json!("sleep 1"), json!(null)]),
        ("user", vec![json!(""), json!("nobody")]),
        (
            "env",
            vec![json!({"A": "1", "B": {"secret": "pw"}}), json!({})],
        ),
        ("instances", vec![json!(0), json!(1)]),
        ("cpus", vec![json!(0), json!(0.1)]),
        ("mem", vec![json!(1e2), json!(0.5)]),
        (
            "resourceLimits",
            vec![json!({}), json!({"cpus": 9, "mem": "unlimited"})],
        ),
        ("executor", vec![json!("//cmd"), json!("/x")]),
        ("executorResources", vec![json!({"cpus": 1}), json!({})]),
        (
            "constraints",
            vec![json!(constraints), json!([["hostname", "unique"]])],
        ),
        (
            "acceptedResourceRoles",
            vec![json!(["*"]), json!(["ops", "*"])],
        ),
        (
            "fetch",
            vec![json!([{"uri": "http://a/b", "destPath": "c"}])],
        ),
        (
            "uris",
            vec![
                json!(["http://a/b.tgz"]),
                json!([]),
                json!([""]),
                json!(["x".repeat(2000)]),
            ],
        ),
        ("ports", vec![json!([0, 8080]), json!([])]),
        (
            "portDefinitions",
            vec![
                json!([{"name": "default", "protocol": "udp,tcp"}]),
                json!([]),
            ],
        ),
        ("requirePorts", vec![json!(true)]),
        (
            "networks",
            vec![
                json!([{"mode": "container/bridge", "labels": {"a": "b"}}]),
                json!([{"name": "one", "labels": {"a": "b"}}, {"name": "two"}]),
            ],
        ),
        (
            "ipAddress",
            vec![
                json!({"networkName": "one", "discovery": {"ports": [{"name": "a"}]}}),
                json!({"networkName": "someUser.Network"}),
            ],
        ),
        (
            "container",
            vec![
                json!({"docker": image, "portMappings": [mapping]}),
                json!({"type": "MESOS", "docker": {"image": "a", "pullConfig": {"secret": "pw"}}}),
                plain,
            ],
        ),
        ("backoffFactor", vec![json!(1), json!(2.5)]),
        (
            "healthChecks",
            vec![json!([http]), json!([tcp, line]), json!([{}])],
        ),
        ("readinessChecks", vec![json!([ready])]),
        (
            "check",
            vec![
                json!({"tcp": {"portIndex": 0}}),
                json!({"http": {"port": 80, "path": "/a", "scheme": "HTTPS"}}),
                json!({"exec": {"command": {"argv": ["true"]}}}),
            ],
        ),
        ("taskKillGracePeriodSeconds", vec![json!(0)]),
        ("dependencies", vec![json!(["x", "../y", "/a/b"])]),
        (
            "upgradeStrategy",
            vec![
                json!({"maximumOverCapacity": 0, "minimumHealthCapacity": 0.3,
            "inPlace": true, "deadlineSeconds": 60, "maxFailures": 0, "minReadySeconds": 5}),
            ],
        ),
        (
            "unreachableStrategy",
            vec![json!("disabled"), json!({"expungeAfterSeconds": 5})],
        ),
        ("unhealthyStrategy", vec![json!("REPLACE_FIRST")]),
        ("killSelection", vec![json!("OLDEST_FIRST")]),
        ("labels", vec![json!({"": "", "é": "ü\n"}), json!(null)]),
        (
            "residency",
            vec![json!({"taskLostBehavior": "RELAUNCH_AFTER_TIMEOUT"})],
        ),
        ("tty", vec![json!(false)]),
        ("daemon", vec![json!(true)]),
    ]
}

/// Builds an app definition. Each byte of `choices` omits its field (below 200) or selects one of
/// its values.
fn body(choices: &[u8]) -> Value {
    let mut body = Map::new();
    body.insert("id".into(), "/some/app".into());
    body.insert("cmd".into(), "sleep 1".into());
    body.insert("secrets".into(), json!({"pw": {"source": "/pw"}}));
    for ((name, values), choice) in field_choices().into_iter().zip(choices) {
        // Set only a few fields at a time, so that many definitions are valid.
        let choice = usize::from(*choice).checked_sub(200);
        if let Some(choice) = choice {
            body.insert(name.into(), values[choice % values.len()].clone());
        }
    }
    body.into()
}

fn stored_app(harness: &DefinitionHarness) -> Option<&App> {
    harness.state.apps.values().next().map(|it| &**it)
}

/// Returns whether the app was accepted and could be sent again.
fn check_round_trips(body: &Value) -> Result<bool, TestCaseError> {
    let flags = ["role=ops", "secrets", "gpu_resources", "external_volumes"];
    let mut harness = DefinitionHarness::new(&flags);
    let response = harness.send("POST /v2/apps", Some(body), None);
    prop_assert!([201, 422].contains(&response.status), "{response:?}");
    prop_assert_eq!(response.status == 201, stored_app(&harness).is_some());
    let Some(app) = stored_app(&harness).cloned() else {
        return Ok(false);
    };
    let again = from_record(&to_record(&app));
    prop_assert_eq!(again.as_ref(), Ok(&app), "{}", body);

    let sent = json!(app);
    // Marathon returns these values but rejects them as input: only its deprecated fields allow
    // them.
    let uri = sent["fetch"][0]["uri"].as_str();
    if sent["networks"][0]["name"] == "someUser.Network"
        || uri.is_some_and(|it| !(1..=1024).contains(&it.len()))
    {
        return Ok(false);
    }
    let response = harness.send(
        "PUT /v2/apps/some/app?partialUpdate=false",
        Some(&sent),
        None,
    );
    prop_assert_eq!(response.status, 200, "{}: {}", sent, response.json);
    let now = stored_app(&harness).unwrap();
    prop_assert_eq!(
        now.version_info.renewed_at,
        app.version_info.renewed_at,
        "{}",
        sent
    );

    let response = harness.send(
        "PUT /v2/apps/some/app",
        Some(&json!({"instances": 1})),
        None,
    );
    prop_assert_eq!(response.status, 200, "{}: {}", sent, response.json);
    let now = stored_app(&harness).unwrap();
    prop_assert_eq!(
        now.version_info.renewed_at,
        app.version_info.renewed_at,
        "{}",
        sent
    );
    Ok(true)
}

#[test]
fn accepted_apps_round_trip_through_storage_and_the_api() {
    // A fixed seed, so that the coverage below does not depend on luck.
    let config = ProptestConfig::with_cases(1_000);
    let rng = TestRng::deterministic_rng(config.rng_algorithm);
    let choices = proptest::collection::vec(any::<u8>(), field_choices().len());
    let accepted = RefCell::new(Vec::new());
    let result = TestRunner::new_with_rng(config, rng).run(&choices, |choices| {
        let body = body(&choices);
        if check_round_trips(&body)? {
            accepted.borrow_mut().push(body);
        }
        Ok(())
    });
    result.unwrap();

    let accepted = accepted.into_inner();
    assert!(
        accepted.len() >= 200,
        "only {} apps were accepted",
        accepted.len()
    );
    for (name, _) in field_choices() {
        let is_covered = accepted.iter().any(|body| !body[name].is_null());
        assert!(is_covered, "no app with {name} was accepted");
    }
}
