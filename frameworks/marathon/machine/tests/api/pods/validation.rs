//! Tests the defaults and validation rules of pods that the recording does not cover.

use super::{Server, container, pod};
use serde_json::{Value, json};
use tepui_framework_machine::Scheduler;
use tepui_marathon_machine::definition::{from_record, to_record};

/// Returns `base` with the fields of `fields` set.
fn with(mut base: Value, fields: &Value) -> Value {
    for (key, value) in fields.as_object().unwrap() {
        base[key] = value.clone();
    }
    base
}

/// Asserts the rejected paths of a pod with one container, given the other fields of both.
#[track_caller]
fn assert_rejected(container_fields: Value, pod_fields: Value, expected: &[&str]) {
    let main = with(container("main"), &container_fields);
    let base = json!({"id": "/store/p", "role": "store", "containers": [main]});
    let response = Server::new().send("POST /v2/pods", with(base, &pod_fields));
    let mut paths = response.rejected_paths();
    paths.sort_unstable();
    assert_eq!(paths, expected, "{}", response.json);
}

#[test]
fn invalid_container_fields_are_named() {
    let web = json!([{"name": "web"}]);
    for (fields, path) in [
        (json!({"name": "Main"}), "/name"),
        (json!({"resources": {"mem": -1}}), "/resources/mem"),
        (
            json!({"exec": {"command": {"shell": ""}}}),
            "/exec/command/argv",
        ),
        (json!({"resourceLimits": {"mem": 1}}), "/resourceLimits/mem"),
        (
            json!({"resourceLimits": {"cpus": "all"}}),
            "/resourceLimits/cpus",
        ),
        (
            json!({"environment": {"A": {"secret": "x"}}}),
            "/environment/A/secret",
        ),
        (
            json!({"image": {"kind": "DOCKER", "id": "a", "pullConfig": {"secret": "x"}}}),
            "/image/pullConfig",
        ),
        (
            json!({"endpoints": [{"name": "a", "protocol": ["tcp", "tcp"]}]}),
            "/endpoints(0)/protocol",
        ),
        (
            json!({"endpoints": [{"name": "a", "networkNames": ["n"]}]}),
            "/endpoints(0)/networkNames(0)",
        ),
        (
            json!({"healthCheck": {"tcp": {"endpoint": "web"}}}),
            "/healthCheck/tcp/endpoint",
        ),
        (
            json!({"endpoints": web, "healthCheck": {"tcp": {"endpoint": "web"}, "http": {"endpoint": "web"}}}),
            "/healthCheck",
        ),
        (json!({"linuxInfo": {"seccomp": {}}}), "/linuxInfo/seccomp"),
    ] {
        assert_rejected(fields, json!({}), &[&format!("/containers(0){path}")]);
    }
}

#[test]
fn invalid_pod_fields_are_named() {
    let placement = |it| json!({"scheduling": {"placement": it}});
    for (fields, path) in [
        (json!({"id": "/"}), "/id"),
        (json!({"user": ""}), "/user"),
        (json!({"role": "other"}), "/role"),
        (json!({"containers": []}), "/containers"),
        (
            json!({"containers": [container("a"), container("a")]}),
            "/containers",
        ),
        (json!({"scaling": {"instances": 1}}), "/scaling"),
        (json!({"volumes": [{"name": "unused"}]}), "/volumes(0)"),
        (
            json!({"networks": [{"mode": "host"}, {"mode": "container/bridge"}]}),
            "/networks",
        ),
        (
            json!({"linuxInfo": {"seccomp": {"unconfined": true}}}),
            "/linuxInfo/seccomp",
        ),
        (
            placement(json!({"acceptedResourceRoles": ["x"]})),
            "/acceptedResourceRoles",
        ),
        (
            placement(json!({"constraints": [["hostname", "UNIQUE"]]})),
            "/scheduling/placement/constraints(0)",
        ),
    ] {
        assert_rejected(json!({}), fields, &[path]);
    }
    let ports = json!([{"name": "a", "hostPort": 80}, {"name": "b", "hostPort": 80}]);
    assert_rejected(json!({"endpoints": ports}), json!({}), &["/"]);
}

#[test]
fn stateful_volumes_restrict_a_pod() {
    let check = |volume: &Value, fields: Value, expected: &[&str]| {
        let mount = json!({"volumeMounts": [{"name": "data", "mountPath": "data"}]});
        let volumes = json!({"volumes": [with(json!({"name": "data"}), volume)]});
        assert_rejected(mount, with(volumes, &fields), expected);
    };
    let disk = json!({"persistent": {"size": 64}});
    let surge = json!({"scheduling": {"upgrade": {}}});
    check(&disk, surge.clone(), &["/upgrade/maximumOverCapacity"]);
    check(
        &disk,
        json!({"scheduling": {"unreachableStrategy": {}}}),
        &["/"],
    );
    check(
        &json!({"persistent": {}}),
        json!({}),
        &["/volumes(0)/persistent/size"],
    );

    let options = json!({"dvdi/driver": "rclone"});
    let external = json!({"external": {"name": "v", "provider": "dvdi", "options": options}});
    let two = json!({"scaling": {"kind": "fixed", "instances": 2}});
    check(&external, two, &["/scaling/instances"]);
    check(
        &external,
        surge,
        &["/scheduling/upgrade/maximumOverCapacity"],
    );
    let no_driver = json!({"external": {"name": "v", "provider": "dvdi"}});
    check(
        &no_driver,
        json!({}),
        &["/volumes(0)/external/options(\"dvdi/driver\")"],
    );
    let csi = json!({"external": {"name": "v", "provider": "csi"}});
    check(&csi, json!({}), &["/volumes(0)/external"]);
}

#[test]
fn every_field_survives_storage_and_resubmission() {
    let definition: Value = serde_json::from_str(include_str!("all_fields.json")).unwrap();
    let mut server = Server::new();
    let created = server.send("POST /v2/pods", definition.clone());
    let version = json!({"version": created.json["version"]});
    assert_eq!(created.json, with(definition, &version));

    let stored = server.world.scheduler.view().state.apps["/store/all"].clone();
    assert_eq!(from_record(&to_record(&stored)).as_ref(), Ok(&*stored));
    assert_eq!((stored.cpus, stored.kill_grace_seconds), (0.75, Some(3)));
    assert!(stored.is_resident() && stored.is_exclusive());
    // An older release reads the record as an app, without the key that it does not know.
    let mut record: Value = serde_json::from_slice(&to_record(&stored)).unwrap();
    record.as_object_mut().unwrap().remove("pod");
    assert!(from_record(record.to_string().as_bytes()).is_err());

    let again = server.send("PUT /v2/pods/store/all", created.json.clone());
    assert_eq!(again.json, created.json);
    let mut larger = created.json;
    larger["containers"][0]["resources"]["mem"] = 100.into();
    let response = server.send("PUT /v2/pods/store/all", larger);
    assert_eq!(response.rejected_paths(), ["/pod(0)"]);
}

#[test]
fn endpoints_get_a_host_port_except_on_container_networks() {
    let network = |mode| json!([{"mode": mode}]);
    let named = json!([{"name": "blue"}]);
    for (networks, expected) in [
        (json!([]), json!(0)),
        (network("container/bridge"), json!(0)),
        (named, Value::Null),
    ] {
        let mut body = with(pod("/p", 0), &json!({"networks": networks}));
        body["containers"][0]["endpoints"] = json!([{"name": "web", "containerPort": 80}]);
        let created = Server::new().send("POST /v2/pods", body);
        assert_eq!(created.status, 201, "{}", created.json);
        assert_eq!(
            created.json["containers"][0]["endpoints"][0]["hostPort"],
            expected
        );
    }
}
