//! Tests validation rules that the recordings do not cover. The expected results come from
//! Marathon's sources and tests.

use super::harness::DefinitionHarness;
use serde_json::{Value, json};

const FEATURES: [&str; 3] = ["gpu_resources", "external_volumes", "secrets"];

/// Creates an app with an ID, a command and these fields.
fn create_app(fields: &Value) -> (u16, Vec<String>, DefinitionHarness) {
    let mut harness = DefinitionHarness::new(&FEATURES);
    let mut body = json!({"id": "/a", "cmd": "sleep 1"});
    let object = body.as_object_mut().unwrap();
    object.extend(fields.as_object().unwrap().clone());
    let response = harness.send("POST /v2/apps", Some(&body), None);
    (response.status, response.paths, harness)
}

fn assert_invalid_paths(fields: Value, paths: &[&str]) {
    let (status, mut actual, _) = create_app(&fields);
    let expected = if paths.is_empty() { 201 } else { 422 };
    actual.sort_unstable();
    assert_eq!(
        (status, actual.as_slice()),
        (expected, to_strings(paths).as_slice()),
        "{fields}"
    );
}

fn to_strings(paths: &[&str]) -> Vec<String> {
    paths.iter().map(|it| (*it).to_owned()).collect()
}

#[test]
fn linux_info_is_validated() {
    let linux = |info: Value| json!({"container": {"type": "MESOS", "linuxInfo": info}});
    let seccomp = "/container/linuxInfo/seccomp";
    for (info, paths) in [
        (json!({"seccomp": {"unconfined": true}}), &[][..]),
        (json!({"seccomp": {"profileName": "a"}}), &[]),
        (json!({"seccomp": {}}), &[seccomp]),
        (
            json!({"seccomp": {"profileName": "a", "unconfined": true}}),
            &[seccomp],
        ),
        (json!({"ipcInfo": {"mode": "PRIVATE", "shmSize": 5}}), &[]),
        (json!({"ipcInfo": {"mode": "SHARE_PARENT"}}), &[]),
        (
            json!({"ipcInfo": {"mode": "SHARE_PARENT", "shmSize": 5}}),
            &["/container/linuxInfo/ipcInfo"],
        ),
    ] {
        assert_invalid_paths(linux(info), paths);
    }
}

#[test]
fn external_volumes_are_validated_per_provider() {
    let volume = |engine: &str, path: &str, external: Value| {
        let volume = json!({"containerPath": path, "mode": "RW", "external": external});
        json!({"container": {"type": engine, "docker": {"image": "a"}, "volumes": [volume]}})
    };
    let dvdi = |options: Value| json!({"provider": "dvdi", "name": "v", "options": options});
    let rexray = || dvdi(json!({"dvdi/driver": "rexray"}));
    let volume_path = |suffix: &str| format!("/container/volumes(0){suffix}");

    assert_invalid_paths(volume("DOCKER", "relative/path", rexray()), &[]);
    for engine in ["DOCKER", "MESOS"] {
        assert_invalid_paths(
            volume(engine, "..", rexray()),
            &[&volume_path("/containerPath")],
        );
        let no_options = volume(engine, "/e", dvdi(json!({})));
        assert_invalid_paths(
            no_options,
            &[&volume_path("/external/options(\"dvdi/driver\")")],
        );
    }
    let iops = |iops: &str| dvdi(json!({"dvdi/driver": "rexray", "dvdi/iops": iops}));
    assert_invalid_paths(volume("MESOS", "/e", iops("100")), &[]);
    assert_invalid_paths(
        volume("MESOS", "/e", iops("0")),
        &[&volume_path("/external/options/\"dvdi/iops\"")],
    );
    let mut unknown = volume("MESOS", "/e", json!({"provider": "acme", "size": 1}));
    unknown["instances"] = 2.into();
    assert_invalid_paths(
        unknown,
        &[
            &volume_path("/external/name"),
            &volume_path("/external/provider"),
        ],
    );
}

#[test]
fn checks_must_reference_existing_ports() {
    let probes = |protocol: &str, index: u16| json!({"healthChecks": [{"protocol": protocol, "portIndex": index}]});
    assert_invalid_paths(probes("MESOS_TCP", 0), &[]);
    assert_invalid_paths(probes("MESOS_TCP", 1), &["/healthChecks(0)"]);
    assert_invalid_paths(probes("HTTP", 1), &["/healthChecks(0)"]);
    let exec = json!({"exec": {"command": {"shell": "true"}}});
    let docker = json!({"type": "DOCKER", "docker": {"image": "a"}});
    assert_invalid_paths(json!({"check": exec}), &[]);
    assert_invalid_paths(json!({"check": exec, "container": docker}), &["/"]);
}

#[test]
fn duplicate_health_checks_are_merged() {
    let first = json!({"protocol": "HTTP"});
    let same = json!({"protocol": "HTTP", "portIndex": 0});
    let other = json!({"protocol": "TCP"});
    let checks = json!({"ports": [0], "healthChecks": [first, other, same, other]});
    let protocols_of = |harness: &mut DefinitionHarness| {
        let response = harness.send("GET /v2/apps/a", None, None);
        let checks = response.json["app"]["healthChecks"].as_array().unwrap();
        let protocols = checks.iter().map(|it| it["protocol"].as_str().unwrap());
        protocols.map(str::to_owned).collect::<Vec<_>>()
    };
    // A check that names no port gets port index 0 only when the app is updated with `PUT`.
    let (status, _, mut harness) = create_app(&json!({"healthChecks": checks["healthChecks"]}));
    assert_eq!((status, protocols_of(&mut harness).len()), (201, 3));
    harness.send("PUT /v2/apps/a", Some(&checks), None);
    assert_eq!(protocols_of(&mut harness), ["HTTP", "TCP"]);
}

#[test]
fn resource_limit_errors_are_reported_with_other_errors() {
    let limits = |cpus: Value| json!({"cmd": null, "resourceLimits": {"cpus": cpus}});
    let path = "/resourceLimits/cpus";
    assert_invalid_paths(limits(json!("unlimited")), &["/"]);
    assert_invalid_paths(limits(json!("all")), &["/", path]);
    assert_invalid_paths(limits(json!(0.5)), &["/", path]);
    assert_invalid_paths(limits(json!(true)), &[path]);
}

#[test]
fn port_mapping_network_names_are_validated_only_with_container_networks() {
    let mapping = json!({"containerPort": 80, "networkNames": ["My_Net"]});
    let container = json!({"type": "MESOS", "portMappings": [mapping]});
    assert_invalid_paths(json!({"container": container}), &[]);
    let networks = json!([{"mode": "container", "name": "n"}]);
    assert_invalid_paths(
        json!({"container": container, "networks": networks}),
        &["/container/portMappings(0)/networkNames(0)"],
    );
}

#[test]
fn network_name_may_start_with_a_team() {
    let joining = |name| json!({"networks": [{"mode": "container", "name": name}]});
    assert_invalid_paths(joining("shop.back"), &[]);
    assert_invalid_paths(joining("shop."), &["/networks(0)/name"]);
}

#[test]
fn discovery_port_labels_are_dropped() {
    let port = |labels: Value| json!({"number": 80, "name": "http", "labels": labels});
    let address =
        |port: Value| json!({"ipAddress": {"networkName": "n", "discovery": {"ports": [port]}}});
    let (status, _, mut harness) = create_app(&address(port(json!({"a": "b"}))));
    assert_eq!(status, 201);
    let response = harness.send("GET /v2/apps/a", None, None);
    let mapping = &response.json["app"]["container"]["portMappings"][0];
    assert_eq!(
        (&mapping["name"], &mapping["labels"]),
        (&json!("http"), &json!({}))
    );
    assert_invalid_paths(
        address(port(json!({"a": 1}))),
        &["/ipAddress/discovery/ports(0)/labels/a"],
    );
}

#[test]
fn empty_network_list_is_treated_as_unset() {
    let docker = |network: &str| json!({"docker": {"image": "a", "network": network}});
    assert_invalid_paths(json!({"networks": [], "container": docker("BRIDGE")}), &[]);
    let address = json!({"networkName": "n"});
    assert_invalid_paths(json!({"networks": [], "ipAddress": address}), &[]);
}

/// `PUT` builds the app twice: from the request body, and again from the resulting app.
#[test]
fn put_normalizes_the_app_twice() {
    let fields = json!({"healthChecks": [{}], "executorResources": {"cpus": 0.5}});
    let (_, _, mut harness) = create_app(&fields);
    let probe = |harness: &mut DefinitionHarness, id: &str| {
        let response = harness.send(&format!("GET /v2/apps/{id}"), None, None);
        let app = &response.json["app"];
        let port = app["healthChecks"][0]["portIndex"].clone();
        (port, app["executorResources"]["cpus"].clone())
    };
    assert_eq!(probe(&mut harness, "a"), (Value::Null, json!(0.5)));
    let mut body = fields;
    body["cmd"] = "sleep 1".into();
    let response = harness.send("PUT /v2/apps/b", Some(&body), None);
    assert_eq!(response.status, 201);
    assert_eq!(probe(&mut harness, "b"), (json!(0), Value::Null));
    // The same applies to every update that does not set `executorResources`.
    let body = json!({"executorResources": {"cpus": 0.7}});
    harness.send("PUT /v2/apps/a", Some(&body), None);
    assert_eq!(probe(&mut harness, "a"), (json!(0), json!(0.7)));
    harness.send("PUT /v2/apps/a", Some(&json!({"mem": 64})), None);
    assert_eq!(probe(&mut harness, "a"), (json!(0), Value::Null));
}

/// An update that changes the networks and gives no container gets a plain Mesos container.
#[test]
fn changing_networks_resets_the_container() {
    let image = json!({"container": {"docker": {"image": "a"}}, "ports": [0, 0]});
    let (_, _, mut harness) = create_app(&image);
    let bridge = json!({"networks": [{"mode": "container/bridge"}]});
    assert_eq!(
        harness.send("PUT /v2/apps/a", Some(&bridge), None).status,
        200
    );
    let response = harness.send("GET /v2/apps/a", None, None);
    let container = &response.json["app"]["container"];
    let mappings = container["portMappings"].as_array().unwrap();
    let names: Vec<_> = mappings.iter().map(|it| it["name"].as_str()).collect();
    assert_eq!(names, [Some("default"), None]);
    assert_eq!(
        (&container["type"], container.get("docker")),
        (&json!("MESOS"), None)
    );
}

#[test]
fn bulk_updates_require_app_ids() {
    let mut harness = DefinitionHarness::new(&[]);
    for (request, body, paths) in [
        ("PUT /v2/apps", json!([{"mem": 64}]), &[][..]),
        ("PUT /v2/apps", json!([{"mem": "x"}]), &["(0)/mem"]),
        (
            "PUT /v2/apps?partialUpdate=false",
            json!([{"mem": 64}]),
            &["(0)/id"],
        ),
    ] {
        let response = harness.send(request, Some(&body), None);
        let expected = (422, to_strings(paths));
        assert_eq!(
            (response.status, response.paths),
            expected,
            "{request} {body}"
        );
    }
}

#[test]
fn mesos_containers_get_networks_and_external_volumes_with_or_without_an_image() {
    let options = json!({"dvdi/driver": "rclone", "dvdi/type": "local"});
    let external = json!({"name": "v", "provider": "dvdi", "options": options});
    let volumes = json!([{"containerPath": "data", "mode": "RW", "external": external}]);
    for docker in [json!(null), json!({"image": "web"})] {
        for network in [json!({"mode": "container/bridge"}), json!({"name": "blue"})] {
            let container = json!({"type": "MESOS", "docker": docker, "volumes": volumes});
            let app =
                json!({"id": "/a", "cmd": "run", "networks": [network], "container": container});
            let mut harness = DefinitionHarness::new(&["external_volumes"]);
            let created = harness.send("POST /v2/apps", Some(&app), None);
            let stored = &created.json["container"]["volumes"][0]["external"];
            assert_eq!(stored["options"], options, "{}", created.json);
        }
    }
}
