//! What goes together and what does not, where no recording shows it: Marathon's sources and tests say so.

use crate::harness::World;
use serde_json::{Value, json};

const FEATURES: [&str; 3] = ["gpu_resources", "external_volumes", "secrets"];

/// Sends a new app with these fields beside an id and a command.
fn create(fields: &Value) -> (u16, Vec<String>, World) {
    let mut world = World::new(&FEATURES);
    let mut body = json!({"id": "/a", "cmd": "sleep 1"});
    let object = body.as_object_mut().unwrap();
    object.extend(fields.as_object().unwrap().clone());
    let answer = world.send("POST /v2/apps", Some(&body), None);
    (answer.status, answer.paths, world)
}

fn check(fields: Value, paths: &[&str]) {
    let (status, mut found, _) = create(&fields);
    let expected = if paths.is_empty() { 201 } else { 422 };
    found.sort_unstable();
    assert_eq!(
        (status, found.as_slice()),
        (expected, paths_of(paths).as_slice()),
        "{fields}"
    );
}

fn paths_of(paths: &[&str]) -> Vec<String> {
    paths.iter().map(|it| (*it).to_owned()).collect()
}

#[test]
fn linux_is_told_what_makes_sense() {
    let linux = |info: Value| json!({"container": {"type": "MESOS", "linuxInfo": info}});
    let seccomp = "/container/linuxInfo/seccomp";
    for (told, paths) in [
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
        check(linux(told), paths);
    }
}

#[test]
fn external_volumes_are_what_their_provider_takes() {
    let volume = |engine: &str, path: &str, external: Value| {
        let volume = json!({"containerPath": path, "mode": "RW", "external": external});
        json!({"container": {"type": engine, "docker": {"image": "a"}, "volumes": [volume]}})
    };
    let dvdi = |options: Value| json!({"provider": "dvdi", "name": "v", "options": options});
    let rexray = || dvdi(json!({"dvdi/driver": "rexray"}));
    let place = |below: &str| format!("/container/volumes(0){below}");

    check(volume("DOCKER", "relative/path", rexray()), &[]);
    for engine in ["DOCKER", "MESOS"] {
        check(volume(engine, "..", rexray()), &[&place("/containerPath")]);
        let nothing = volume(engine, "/e", dvdi(json!({})));
        check(nothing, &[&place("/external/options(\"dvdi/driver\")")]);
    }
    let iops = |iops: &str| dvdi(json!({"dvdi/driver": "rexray", "dvdi/iops": iops}));
    check(volume("MESOS", "/e", iops("100")), &[]);
    check(
        volume("MESOS", "/e", iops("0")),
        &[&place("/external/options/\"dvdi/iops\"")],
    );
    let mut unknown = volume("MESOS", "/e", json!({"provider": "acme", "size": 1}));
    unknown["instances"] = 2.into();
    check(
        unknown,
        &[&place("/external/name"), &place("/external/provider")],
    );
}

#[test]
fn checks_are_about_ports_that_are_there() {
    let probes = |protocol: &str, index: u16| json!({"healthChecks": [{"protocol": protocol, "portIndex": index}]});
    check(probes("MESOS_TCP", 0), &[]);
    check(probes("MESOS_TCP", 1), &["/healthChecks(0)"]);
    check(probes("HTTP", 1), &["/healthChecks(0)"]);
    let exec = json!({"exec": {"command": {"shell": "true"}}});
    let docker = json!({"type": "DOCKER", "docker": {"image": "a"}});
    check(json!({"check": exec}), &[]);
    check(json!({"check": exec, "container": docker}), &["/"]);
}

#[test]
fn a_health_check_that_is_there_twice_is_one() {
    let first = json!({"protocol": "HTTP"});
    let same = json!({"protocol": "HTTP", "portIndex": 0});
    let other = json!({"protocol": "TCP"});
    let checks = json!({"ports": [0], "healthChecks": [first, other, same, other]});
    let count = |world: &mut World| {
        let answer = world.send("GET /v2/apps/a", None, None);
        let checks = answer.json["app"]["healthChecks"].as_array().unwrap();
        let protocols = checks.iter().map(|it| it["protocol"].as_str().unwrap());
        protocols.map(str::to_owned).collect::<Vec<_>>()
    };
    // Without a word of ports the first one is named when the app is put.
    let (status, _, mut world) = create(&json!({"healthChecks": checks["healthChecks"]}));
    assert_eq!((status, count(&mut world).len()), (201, 3));
    world.send("PUT /v2/apps/a", Some(&checks), None);
    assert_eq!(count(&mut world), ["HTTP", "TCP"]);
}

#[test]
fn limits_are_looked_at_with_the_rest() {
    let limits = |cpus: Value| json!({"cmd": null, "resourceLimits": {"cpus": cpus}});
    let path = "/resourceLimits/cpus";
    check(limits(json!("unlimited")), &["/"]);
    check(limits(json!("all")), &["/", path]);
    check(limits(json!(0.5)), &["/", path]);
    check(limits(json!(true)), &[path]);
}

#[test]
fn names_of_networks_are_looked_at_where_they_count() {
    let mapping = json!({"containerPort": 80, "networkNames": ["My_Net"]});
    let container = json!({"type": "MESOS", "portMappings": [mapping]});
    check(json!({"container": container}), &[]);
    let networks = json!([{"mode": "container", "name": "n"}]);
    check(
        json!({"container": container, "networks": networks}),
        &["/container/portMappings(0)/networkNames(0)"],
    );
}

#[test]
fn ports_for_discovery_lose_their_labels() {
    let port = |labels: Value| json!({"number": 80, "name": "http", "labels": labels});
    let address =
        |port: Value| json!({"ipAddress": {"networkName": "n", "discovery": {"ports": [port]}}});
    let (status, _, mut world) = create(&address(port(json!({"a": "b"}))));
    assert_eq!(status, 201);
    let answer = world.send("GET /v2/apps/a", None, None);
    let mapping = &answer.json["app"]["container"]["portMappings"][0];
    assert_eq!(
        (&mapping["name"], &mapping["labels"]),
        (&json!("http"), &json!({}))
    );
    check(
        address(port(json!({"a": 1}))),
        &["/ipAddress/discovery/ports(0)/labels/a"],
    );
}

#[test]
fn an_empty_list_of_networks_says_nothing() {
    let docker = |network: &str| json!({"docker": {"image": "a", "network": network}});
    check(json!({"networks": [], "container": docker("BRIDGE")}), &[]);
    let address = json!({"networkName": "n"});
    check(json!({"networks": [], "ipAddress": address}), &[]);
}

/// `PUT` makes an app twice: from the body, and from the app that came of it.
#[test]
fn an_app_that_is_put_is_made_twice() {
    let fields = json!({"healthChecks": [{}], "executorResources": {"cpus": 0.5}});
    let (_, _, mut world) = create(&fields);
    let probe = |world: &mut World, id: &str| {
        let answer = world.send(&format!("GET /v2/apps/{id}"), None, None);
        let app = &answer.json["app"];
        let port = app["healthChecks"][0]["portIndex"].clone();
        (port, app["executorResources"]["cpus"].clone())
    };
    assert_eq!(probe(&mut world, "a"), (Value::Null, json!(0.5)));
    let mut body = fields;
    body["cmd"] = "sleep 1".into();
    let answer = world.send("PUT /v2/apps/b", Some(&body), None);
    assert_eq!(answer.status, 201);
    assert_eq!(probe(&mut world, "b"), (json!(0), Value::Null));
    // So it is with any change, unless it names what executors take.
    let body = json!({"executorResources": {"cpus": 0.7}});
    world.send("PUT /v2/apps/a", Some(&body), None);
    assert_eq!(probe(&mut world, "a"), (json!(0), json!(0.7)));
    world.send("PUT /v2/apps/a", Some(&json!({"mem": 64})), None);
    assert_eq!(probe(&mut world, "a"), (json!(0), Value::Null));
}

/// Who names other networks and no container gets a plain one.
#[test]
fn networks_bring_a_container_with_them() {
    let image = json!({"container": {"docker": {"image": "a"}}, "ports": [0, 0]});
    let (_, _, mut world) = create(&image);
    let bridge = json!({"networks": [{"mode": "container/bridge"}]});
    assert_eq!(
        world.send("PUT /v2/apps/a", Some(&bridge), None).status,
        200
    );
    let answer = world.send("GET /v2/apps/a", None, None);
    let container = &answer.json["app"]["container"];
    let mappings = container["portMappings"].as_array().unwrap();
    let names: Vec<_> = mappings.iter().map(|it| it["name"].as_str()).collect();
    assert_eq!(names, [Some("default"), None]);
    assert_eq!(
        (&container["type"], container.get("docker")),
        (&json!("MESOS"), None)
    );
}

#[test]
fn apps_of_a_list_have_ids() {
    let mut world = World::new(&[]);
    for (request, body, paths) in [
        ("PUT /v2/apps", json!([{"mem": 64}]), &[][..]),
        ("PUT /v2/apps", json!([{"mem": "x"}]), &["(0)/mem"]),
        (
            "PUT /v2/apps?partialUpdate=false",
            json!([{"mem": 64}]),
            &["(0)/id"],
        ),
    ] {
        let answer = world.send(request, Some(&body), None);
        let expected = (422, paths_of(paths));
        assert_eq!((answer.status, answer.paths), expected, "{request} {body}");
    }
}
