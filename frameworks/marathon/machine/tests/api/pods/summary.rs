//! Checks every key of the clients' summary of a definition against what the API writes.

use super::Server;
use serde_json::{Value, json};
use tepui_marathon_machine::api::types::{AppJson, AppSummary, SingleAppJson};

/// Creates the service `/s` and reads it back from `route`.
fn summary(route: &str, mut definition: Value) -> AppSummary {
    let mut server = Server::new();
    definition["id"] = "/s".into();
    server.expect("POST /tepui/v1/definitions", json!([definition]), 200);
    let response: SingleAppJson<AppJson> =
        serde_json::from_value(server.get(&format!("{route}/s"))).unwrap();
    response.app.definition
}

#[test]
fn summary_of_a_process() {
    let app = json!({
        "cmd": "serve", "instances": 2, "cpus": 0.5, "mem": 64, "disk": 8, "gpus": 1,
        "labels": {"a": "b"}, "constraints": [["hostname", "UNIQUE"]],
        "portDefinitions": [{"port": 10005, "name": "http"}],
        "healthChecks": [{"protocol": "TCP", "gracePeriodSeconds": 7}],
        "readinessChecks": [{"portName": "http"}],
        "autoscale": {"min": 2, "max": 3, "cpuPercent": 50},
        "upgradeStrategy": {"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0.25,
            "deadlineSeconds": 60, "maxFailures": 3, "minReadySeconds": 4},
    });
    let app = summary("/v2/apps", app);
    assert_eq!(
        (&*app.id, app.cmd.as_deref(), app.instances),
        ("/s", Some("serve"), 2)
    );
    assert_eq!(
        [app.cpus, app.mem, app.disk, app.gpus],
        [0.5, 64.0, 8.0, 1.0]
    );
    assert_eq!(app.labels["a"], "b");
    assert_eq!(app.constraints, [["hostname", "UNIQUE"]]);
    assert!(app.service_ports().eq([10005]));
    assert_eq!(app.health_checks[0].grace_period_seconds, Some(7.0));
    assert_eq!(app.readiness_checks.unwrap().len(), 1);
    assert!(app.autoscale.is_some() && app.version.is_some());
    assert_eq!(app.version_info.last_config_change_at, app.version);
    let strategy = app.upgrade_strategy;
    assert_eq!(strategy.minimum_health_capacity, Some(0.5));
    assert_eq!(strategy.maximum_over_capacity, Some(0.25));
    assert_eq!(strategy.deadline_seconds, Some(60));
    assert_eq!(strategy.max_failures, Some(3));
    assert_eq!(strategy.min_ready_seconds, Some(4));
}

#[test]
fn summary_of_a_container() {
    let external = json!({"name": "data", "provider": "dvdi", "options": {"dvdi/driver": "local"}});
    let app = json!({
        "args": ["a", "b"], "networks": [{"mode": "container/bridge"}],
        "container": {"type": "DOCKER", "docker": {"image": "nginx"},
            "portMappings": [{"containerPort": 80, "servicePort": 10006}],
            "volumes": [{"containerPath": "/data", "mode": "RW", "external": external}]},
    });
    let app = summary("/v2/apps", app);
    assert!(app.service_ports().eq([10006]));
    assert_eq!(app.args.unwrap(), ["a", "b"]);
    let container = app.container.unwrap();
    assert_eq!(container.docker.unwrap().image, "nginx");
    assert!(container.volumes[0].external.is_some());
}

#[test]
fn summary_of_a_pod() {
    let (resources, image) = (
        json!({"cpus": 0.1, "mem": 32}),
        json!({"kind": "DOCKER", "id": "nginx"}),
    );
    let pod = json!({"daemon": true, "containers": [
        {"name": "a", "resources": resources, "image": image, "exec": {"command": {"shell": "x"}}},
        {"name": "b", "resources": resources, "image": image, "exec": {"command": {"argv": ["y"]}}},
    ]});
    let pod = summary("/tepui/v1/pods", pod);
    let [first, second] = pod.pod_containers() else {
        panic!("expected two containers");
    };
    assert!(pod.daemon);
    assert_eq!(
        [&first.name, &first.image.id, &first.exec.command.shell],
        ["a", "nginx", "x"]
    );
    assert_eq!(second.exec.command.argv, ["y"]);
}
