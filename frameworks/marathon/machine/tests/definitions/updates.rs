//! Rules of changes that no recording shows.

use crate::{compare::differences, harness::World};
use serde_json::{Value, json};
use tepui_marathon_machine::{App, PathId, definition::VersionInfo};

fn send(world: &mut World, request: &str, body: Value) -> u16 {
    let answer = world.send(request, Some(&body), None);
    println!("{request} {body}: {answer:?}");
    answer.status
}

fn app<'a>(world: &'a World, id: &str) -> &'a App {
    &world.state.apps[&PathId::new(id)]
}

fn ids(world: &World) -> Vec<&str> {
    world.state.apps.keys().map(PathId::as_str).collect()
}

/// Whether the last change of an app replaced its instances, and whether it counts as one of its
/// configuration.
fn renewed(world: &World, id: &str) -> (bool, bool) {
    let app = app(world, id);
    let VersionInfo {
        renewed_at,
        configured_at,
        ..
    } = app.version_info;
    (renewed_at == app.version, configured_at == app.version)
}

#[test]
fn changes_replace_instances_unless_they_need_not_notice() {
    let mut world = World::new(&[]);
    let web = "/web";
    send(
        &mut world,
        "POST /v2/apps",
        json!({"id": web, "cmd": "sleep 1"}),
    );
    assert_eq!(renewed(&world, web), (true, true));
    send(&mut world, "PUT /v2/apps/web", json!({"instances": 3}));
    assert_eq!(renewed(&world, web), (false, false));
    send(
        &mut world,
        "PUT /v2/apps/web",
        json!({"labels": {"a": "b"}}),
    );
    assert_eq!(renewed(&world, web), (true, true));

    let upgrade = json!({"maximumOverCapacity": 1, "minimumHealthCapacity": 1, "inPlace": true});
    send(
        &mut world,
        "PUT /v2/apps/web",
        json!({"upgradeStrategy": upgrade}),
    );
    assert_eq!(renewed(&world, web), (false, true));
    let noticed_by_nobody = json!({"labels": {}, "backoffSeconds": 5, "healthChecks": [{}]});
    send(&mut world, "PUT /v2/apps/web", noticed_by_nobody);
    assert_eq!(renewed(&world, web), (false, true));
    send(
        &mut world,
        "PUT /v2/apps/web",
        json!({"labels": {"c": "d"}, "mem": 64}),
    );
    assert_eq!(renewed(&world, web), (true, true));

    let before = app(&world, web).version;
    send(&mut world, "PUT /v2/apps/web", json!({"mem": 64}));
    assert_eq!(app(&world, web).version, before);
    send(&mut world, "POST /v2/apps/web/restart", Value::Null);
    assert_eq!(renewed(&world, web), (true, false));
}

#[test]
fn groups_go_back_to_what_they_were() {
    let mut world = World::new(&[]);
    let web = json!({"id": "web", "cmd": "sleep 1"});
    let db = json!({"id": "data/db", "cmd": "sleep 1"});
    send(
        &mut world,
        "PUT /v2/groups/shop",
        json!({"apps": [web], "dependencies": ["/x"]}),
    );
    let then = world.state.version.to_string();
    send(
        &mut world,
        "POST /v2/apps",
        json!({"id": "/shop/data/db", "cmd": "sleep 1"}),
    );
    send(&mut world, "PUT /v2/groups/shop", json!({"scaleBy": 2.5}));
    assert_eq!(app(&world, "/shop/web").instances, 3);
    send(
        &mut world,
        "POST /v2/apps",
        json!({"id": "/other", "cmd": "sleep 1"}),
    );
    assert_eq!(ids(&world), ["/other", "/shop/data/db", "/shop/web"]);

    assert_eq!(
        send(&mut world, "PUT /v2/groups/shop", json!({"version": then})),
        200
    );
    assert_eq!(ids(&world), ["/other", "/shop/web"]);
    assert_eq!(app(&world, "/shop/web").instances, 1);
    let unknown = json!({"version": "2001-01-01T00:00:00Z"});
    assert_eq!(send(&mut world, "PUT /v2/groups/shop", unknown), 422);
    assert_eq!(
        send(&mut world, "PUT /v2/groups/shop", json!({"apps": [db]})),
        422
    );
    assert_eq!(send(&mut world, "DELETE /v2/groups/shop", Value::Null), 200);
    assert_eq!(ids(&world), ["/other"]);
    assert_eq!(send(&mut world, "DELETE /v2/groups/shop", Value::Null), 404);
}

#[test]
fn a_circle_is_found_wherever_it_is_closed() {
    let group = |id: &str, dependencies: &[&str]| {
        json!({"id": id, "dependencies": dependencies,
        "apps": [{"id": "one", "cmd": "sleep 1"}, {"id": "two", "cmd": "sleep 1"}]})
    };
    let mut world = World::new(&[]);
    assert_eq!(
        send(&mut world, "POST /v2/groups", group("/a", &["/b"])),
        201
    );
    assert_eq!(
        send(&mut world, "POST /v2/groups", group("/b", &["/c"])),
        201
    );
    assert_eq!(
        send(&mut world, "POST /v2/groups", group("/c", &["/a"])),
        422
    );
    assert_eq!(send(&mut world, "POST /v2/groups", group("/c", &[])), 201);
    let late = json!({"dependencies": ["/a/one"]});
    assert_eq!(send(&mut world, "PUT /v2/apps/c/two", late), 422);
    assert_eq!(
        send(
            &mut world,
            "PUT /v2/groups/c",
            json!({"dependencies": ["/b"]})
        ),
        422
    );
    assert_eq!(
        send(
            &mut world,
            "PUT /v2/apps/a/two",
            json!({"dependencies": ["/a/one"]})
        ),
        200
    );
}

#[test]
fn service_ports_are_kept_and_run_out() {
    let mut world = World::new(&[]);
    world.settings.service_ports = 10..=12;
    let ports = |world: &World, id: &str| app(world, id).service_ports().collect::<Vec<_>>();
    send(
        &mut world,
        "POST /v2/apps",
        json!({"id": "/a", "cmd": "sleep 1", "ports": [0, 0]}),
    );
    assert_eq!(ports(&world, "/a"), [10, 11]);
    send(
        &mut world,
        "PUT /v2/apps/a",
        json!({"ports": [0, 11, 0], "mem": 64}),
    );
    assert_eq!(ports(&world, "/a"), [10, 11, 12]);
    let other = json!({"id": "/b", "cmd": "sleep 1"});
    assert_eq!(send(&mut world, "POST /v2/apps", other.clone()), 422);
    send(&mut world, "PUT /v2/apps/a", json!({"ports": [11]}));
    assert_eq!(send(&mut world, "POST /v2/apps", other), 201);
    assert_eq!(ports(&world, "/b"), [10]);

    let large = json!({"id": "/c", "cmd": "sleep 1", "ports": [70000]});
    assert_eq!(send(&mut world, "POST /v2/apps", large), 201);
    assert_eq!(send(&mut world, "PUT /v2/apps/c", json!({"mem": 64})), 200);
    assert_eq!(ports(&world, "/c"), [70000]);
}

#[test]
fn roles_are_those_of_the_group_or_as_before_1_9() {
    let mut world = World::new(&[]);
    let app_with = |role: &str| {
        json!({"id": "/dev/a", "cmd": "sleep 1", "role": role,
        "acceptedResourceRoles": ["slave_public"]})
    };
    let enforcing = json!({"id": "/dev", "enforceRole": true});
    assert_eq!(send(&mut world, "POST /v2/groups", enforcing), 201);
    let plain = json!({"id": "/dev/b", "cmd": "sleep 1"});
    assert_eq!(send(&mut world, "POST /v2/apps", plain), 201);
    assert_eq!(app(&world, "/dev/b").role, "dev");
    assert_eq!(send(&mut world, "POST /v2/apps", app_with("*")), 422);

    world.settings.lenient_roles = true;
    assert_eq!(send(&mut world, "POST /v2/apps", app_with("anything")), 201);
    let app = app(&world, "/dev/a");
    assert_eq!(
        (app.role.as_str(), &app.accepted_resource_roles),
        ("*", &Some(vec!["*".into()]))
    );
    let whole = json!({"id": "/", "groups": [{"id": "/dev", "apps": []}]});
    assert_eq!(send(&mut world, "PUT /v2/groups", whole), 200);
    assert_eq!(ids(&world), <[&str; 0]>::default());
}

#[test]
fn apps_stay_where_their_volumes_are() {
    let mut world = World::new(&["role=ops"]);
    let container = |size: u32| {
        json!({"type": "MESOS", "volumes": [
        {"containerPath": "data", "mode": "RW", "persistent": {"size": size}}]})
    };
    let db = json!({"id": "/db", "cmd": "sleep 1", "container": container(10)});
    assert_eq!(send(&mut world, "POST /v2/apps", db), 201);
    assert_eq!(
        send(
            &mut world,
            "PUT /v2/apps/db",
            json!({"container": container(20)})
        ),
        422
    );
    assert_eq!(send(&mut world, "PUT /v2/apps/db", json!({"mem": 64})), 422);
    assert_eq!(
        send(&mut world, "PUT /v2/apps/db", json!({"env": {"A": "b"}})),
        200
    );
}

#[test]
fn external_volumes_are_shared_as_their_access_mode_says() {
    let app = |id: &str, access: &str, mode: &str| {
        let capability = json!({"accessMode": access, "accessType": "mount"});
        let options = json!({"pluginName": "p", "capability": capability});
        let external = json!({"provider": "csi", "name": "v", "options": options});
        let volume = json!({"containerPath": "data", "mode": mode, "external": external});
        json!({"id": id, "cmd": "sleep 1", "container": {"type": "MESOS", "volumes": [volume]}})
    };
    let alone = ("SINGLE_NODE_WRITER", "RW");
    let everybody = ("MULTI_NODE_MULTI_WRITER", "RW");
    let writer = ("MULTI_NODE_SINGLE_WRITER", "RW");
    let reader = ("MULTI_NODE_SINGLE_WRITER", "RO");
    for (one, other, status) in [
        (alone, alone, 422),
        (alone, everybody, 422),
        (everybody, alone, 422),
        (everybody, everybody, 201),
        (writer, writer, 422),
        (writer, reader, 201),
        (reader, reader, 201),
    ] {
        let mut world = World::new(&["external_volumes"]);
        let first = send(&mut world, "POST /v2/apps", app("/a", one.0, one.1));
        let second = send(&mut world, "POST /v2/apps", app("/b", other.0, other.1));
        assert_eq!((first, second), (201, status), "{one:?} {other:?}");
    }
}

#[test]
fn examples_of_the_docs_are_accepted_and_read_back() {
    let docs = include_str!("../../../../../docs/marathon-fields.md");
    let examples: Vec<&str> = docs
        .split("```")
        .filter_map(|it| it.strip_prefix("json"))
        .collect();
    assert_eq!(examples.len(), 2);
    for example in examples {
        let mut world = World::new(&[]);
        let sent: Value = serde_json::from_str(example).unwrap();
        assert_eq!(send(&mut world, "POST /v2/apps", sent.clone()), 201);
        let shown = json!(app(&world, sent["id"].as_str().unwrap()));
        for field in ["upgradeStrategy", "unhealthyStrategy", "daemon"] {
            let mut found = Vec::new();
            let nothing = Value::Null;
            let (want, got) = (sent.get(field), shown.get(field));
            // A default is told, what is ours only when it is set.
            if field != "upgradeStrategy" || want.is_some() {
                let got = got.unwrap_or(&nothing);
                differences(want.unwrap_or(&nothing), got, &[], &mut found);
            }
            assert!(found.is_empty(), "{field}: {found:?}");
        }
    }
}

/// Who changes a list may make apps by `PUT` alone.
#[test]
fn a_patch_makes_no_apps() {
    let mut world = World::new(&[]);
    let apps = json!([{"id": "/web", "instances": 2}]);
    assert_eq!(send(&mut world, "PATCH /v2/apps", apps), 404);
    let apps = json!([{"id": "/web", "cmd": "sleep 1"}]);
    assert_eq!(send(&mut world, "PATCH /v2/apps", apps.clone()), 404);
    assert_eq!(send(&mut world, "PUT /v2/apps", apps), 200);
}
