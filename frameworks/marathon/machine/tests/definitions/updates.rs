//! Tests update rules that the Marathon recordings do not cover.

use super::harness::DefinitionHarness;
use serde_json::{Value, json};
use tepui_framework_testing::compare::collect_differences;
use tepui_marathon_machine::{App, PathId, definition::VersionInfo};

fn send(harness: &mut DefinitionHarness, request: &str, body: Value) -> u16 {
    let response = harness.send(request, Some(&body), None);
    println!("{request} {body}: {response:?}");
    response.status
}

fn app<'a>(harness: &'a DefinitionHarness, id: &str) -> &'a App {
    &harness.state.apps[&PathId::new(id)]
}

fn app_ids(harness: &DefinitionHarness) -> Vec<&str> {
    harness.state.apps.keys().map(PathId::as_str).collect()
}

/// Returns whether the app's last update restarts its instances, and whether it counts as a
/// configuration change.
fn last_update_effects(harness: &DefinitionHarness, id: &str) -> (bool, bool) {
    let app = app(harness, id);
    let VersionInfo {
        renewed_at,
        configured_at,
        ..
    } = app.version_info;
    (renewed_at == app.version, configured_at == app.version)
}

#[test]
fn updates_restart_instances_unless_applicable_in_place() {
    let mut harness = DefinitionHarness::new(&[]);
    let web = "/web";
    send(
        &mut harness,
        "POST /v2/apps",
        json!({"id": web, "cmd": "sleep 1"}),
    );
    assert_eq!(last_update_effects(&harness, web), (true, true));
    send(&mut harness, "PUT /v2/apps/web", json!({"instances": 3}));
    assert_eq!(last_update_effects(&harness, web), (false, false));
    send(
        &mut harness,
        "PUT /v2/apps/web",
        json!({"labels": {"a": "b"}}),
    );
    assert_eq!(last_update_effects(&harness, web), (true, true));

    let upgrade = json!({"maximumOverCapacity": 1, "minimumHealthCapacity": 1, "inPlace": true});
    send(
        &mut harness,
        "PUT /v2/apps/web",
        json!({"upgradeStrategy": upgrade}),
    );
    assert_eq!(last_update_effects(&harness, web), (false, true));
    let in_place_update = json!({"labels": {}, "backoffSeconds": 5, "healthChecks": [{}]});
    send(&mut harness, "PUT /v2/apps/web", in_place_update);
    assert_eq!(last_update_effects(&harness, web), (false, true));
    send(
        &mut harness,
        "PUT /v2/apps/web",
        json!({"labels": {"c": "d"}, "mem": 64}),
    );
    assert_eq!(last_update_effects(&harness, web), (true, true));

    let before = app(&harness, web).version;
    send(&mut harness, "PUT /v2/apps/web", json!({"mem": 64}));
    assert_eq!(app(&harness, web).version, before);
    send(&mut harness, "POST /v2/apps/web/restart", Value::Null);
    assert_eq!(last_update_effects(&harness, web), (true, false));
}

#[test]
fn groups_roll_back_to_an_earlier_version() {
    let mut harness = DefinitionHarness::new(&[]);
    let web = json!({"id": "web", "cmd": "sleep 1"});
    let db = json!({"id": "data/db", "cmd": "sleep 1"});
    send(
        &mut harness,
        "PUT /v2/groups/shop",
        json!({"apps": [web], "dependencies": ["/x"]}),
    );
    let earlier_version = harness.state.version.to_string();
    send(
        &mut harness,
        "POST /v2/apps",
        json!({"id": "/shop/data/db", "cmd": "sleep 1"}),
    );
    send(&mut harness, "PUT /v2/groups/shop", json!({"scaleBy": 2.5}));
    assert_eq!(app(&harness, "/shop/web").instances, 3);
    send(
        &mut harness,
        "POST /v2/apps",
        json!({"id": "/other", "cmd": "sleep 1"}),
    );
    assert_eq!(app_ids(&harness), ["/other", "/shop/data/db", "/shop/web"]);

    assert_eq!(
        send(
            &mut harness,
            "PUT /v2/groups/shop",
            json!({"version": earlier_version})
        ),
        200
    );
    assert_eq!(app_ids(&harness), ["/other", "/shop/web"]);
    assert_eq!(app(&harness, "/shop/web").instances, 1);
    let unknown = json!({"version": "2001-01-01T00:00:00Z"});
    assert_eq!(send(&mut harness, "PUT /v2/groups/shop", unknown), 422);
    assert_eq!(
        send(&mut harness, "PUT /v2/groups/shop", json!({"apps": [db]})),
        422
    );
    assert_eq!(
        send(&mut harness, "DELETE /v2/groups/shop", Value::Null),
        200
    );
    assert_eq!(app_ids(&harness), ["/other"]);
    assert_eq!(
        send(&mut harness, "DELETE /v2/groups/shop", Value::Null),
        404
    );
}

#[test]
fn dependency_cycles_are_rejected() {
    let group = |id: &str, dependencies: &[&str]| {
        json!({"id": id, "dependencies": dependencies,
        "apps": [{"id": "one", "cmd": "sleep 1"}, {"id": "two", "cmd": "sleep 1"}]})
    };
    let mut harness = DefinitionHarness::new(&[]);
    assert_eq!(
        send(&mut harness, "POST /v2/groups", group("/a", &["/b"])),
        201
    );
    assert_eq!(
        send(&mut harness, "POST /v2/groups", group("/b", &["/c"])),
        201
    );
    assert_eq!(
        send(&mut harness, "POST /v2/groups", group("/c", &["/a"])),
        422
    );
    assert_eq!(send(&mut harness, "POST /v2/groups", group("/c", &[])), 201);
    let closes_cycle = json!({"dependencies": ["/a/one"]});
    assert_eq!(send(&mut harness, "PUT /v2/apps/c/two", closes_cycle), 422);
    assert_eq!(
        send(
            &mut harness,
            "PUT /v2/groups/c",
            json!({"dependencies": ["/b"]})
        ),
        422
    );
    assert_eq!(
        send(
            &mut harness,
            "PUT /v2/apps/a/two",
            json!({"dependencies": ["/a/one"]})
        ),
        200
    );
}

#[test]
fn service_ports_are_stable_and_can_be_exhausted() {
    let mut harness = DefinitionHarness::new(&[]);
    harness.settings.service_ports = 10..=12;
    let ports = |harness: &DefinitionHarness, id: &str| {
        app(harness, id).service_ports().collect::<Vec<_>>()
    };
    send(
        &mut harness,
        "POST /v2/apps",
        json!({"id": "/a", "cmd": "sleep 1", "ports": [0, 0]}),
    );
    assert_eq!(ports(&harness, "/a"), [10, 11]);
    send(
        &mut harness,
        "PUT /v2/apps/a",
        json!({"ports": [0, 11, 0], "mem": 64}),
    );
    assert_eq!(ports(&harness, "/a"), [10, 11, 12]);
    let other = json!({"id": "/b", "cmd": "sleep 1"});
    assert_eq!(send(&mut harness, "POST /v2/apps", other.clone()), 422);
    send(&mut harness, "PUT /v2/apps/a", json!({"ports": [11]}));
    assert_eq!(send(&mut harness, "POST /v2/apps", other), 201);
    assert_eq!(ports(&harness, "/b"), [10]);

    let large = json!({"id": "/c", "cmd": "sleep 1", "ports": [70000]});
    assert_eq!(send(&mut harness, "POST /v2/apps", large), 201);
    assert_eq!(
        send(&mut harness, "PUT /v2/apps/c", json!({"mem": 64})),
        200
    );
    assert_eq!(ports(&harness, "/c"), [70000]);
}

#[test]
fn group_role_is_enforced_except_in_1_8_compatibility_mode() {
    let mut harness = DefinitionHarness::new(&[]);
    let app_with = |role: &str| {
        json!({"id": "/dev/a", "cmd": "sleep 1", "role": role,
        "acceptedResourceRoles": ["slave_public"]})
    };
    let enforcing = json!({"id": "/dev", "enforceRole": true});
    assert_eq!(send(&mut harness, "POST /v2/groups", enforcing), 201);
    let plain = json!({"id": "/dev/b", "cmd": "sleep 1"});
    assert_eq!(send(&mut harness, "POST /v2/apps", plain), 201);
    assert_eq!(app(&harness, "/dev/b").role, "dev");
    assert_eq!(send(&mut harness, "POST /v2/apps", app_with("*")), 422);

    harness.settings.lenient_roles = true;
    assert_eq!(
        send(&mut harness, "POST /v2/apps", app_with("anything")),
        201
    );
    let app = app(&harness, "/dev/a");
    assert_eq!(
        (app.role.as_str(), &app.accepted_resource_roles),
        ("*", &Some(vec!["*".into()]))
    );
    let root_group = json!({"id": "/", "groups": [{"id": "/dev", "apps": []}]});
    assert_eq!(send(&mut harness, "PUT /v2/groups", root_group), 200);
    assert_eq!(app_ids(&harness), <[&str; 0]>::default());
}

#[test]
fn resident_apps_reject_resource_and_volume_changes() {
    let mut harness = DefinitionHarness::new(&["role=ops"]);
    let container = |size: u32| {
        json!({"type": "MESOS", "volumes": [
        {"containerPath": "data", "mode": "RW", "persistent": {"size": size}}]})
    };
    let db = json!({"id": "/db", "cmd": "sleep 1", "container": container(10)});
    assert_eq!(send(&mut harness, "POST /v2/apps", db), 201);
    assert_eq!(
        send(
            &mut harness,
            "PUT /v2/apps/db",
            json!({"container": container(20)})
        ),
        422
    );
    assert_eq!(
        send(&mut harness, "PUT /v2/apps/db", json!({"mem": 64})),
        422
    );
    assert_eq!(
        send(&mut harness, "PUT /v2/apps/db", json!({"env": {"A": "b"}})),
        200
    );
}

#[test]
fn external_volume_sharing_follows_the_access_mode() {
    let app = |id: &str, access: &str, mode: &str| {
        let capability = json!({"accessMode": access, "accessType": "mount"});
        let options = json!({"pluginName": "p", "capability": capability});
        let external = json!({"provider": "csi", "name": "v", "options": options});
        let volume = json!({"containerPath": "data", "mode": mode, "external": external});
        json!({"id": id, "cmd": "sleep 1", "container": {"type": "MESOS", "volumes": [volume]}})
    };
    let single_writer = ("SINGLE_NODE_WRITER", "RW");
    let multi_writer = ("MULTI_NODE_MULTI_WRITER", "RW");
    let writer = ("MULTI_NODE_SINGLE_WRITER", "RW");
    let reader = ("MULTI_NODE_SINGLE_WRITER", "RO");
    for (one, other, status) in [
        (single_writer, single_writer, 422),
        (single_writer, multi_writer, 422),
        (multi_writer, single_writer, 422),
        (multi_writer, multi_writer, 201),
        (writer, writer, 422),
        (writer, reader, 201),
        (reader, reader, 201),
    ] {
        let mut harness = DefinitionHarness::new(&["external_volumes"]);
        let first = send(&mut harness, "POST /v2/apps", app("/a", one.0, one.1));
        let second = send(&mut harness, "POST /v2/apps", app("/b", other.0, other.1));
        assert_eq!((first, second), (201, status), "{one:?} {other:?}");
    }
}

#[test]
fn examples_of_the_docs_are_accepted_and_read_back() {
    let docs = include_str!("../../../../../docs/reference/service-fields.md");
    let examples: Vec<&str> = docs
        .split("```")
        .filter_map(|it| it.strip_prefix("json"))
        .collect();
    assert_eq!(examples.len(), 2);
    for example in examples {
        let mut harness = DefinitionHarness::new(&[]);
        let sent: Value = serde_json::from_str(example).unwrap();
        assert_eq!(send(&mut harness, "POST /v2/apps", sent.clone()), 201);
        let serialized = json!(app(&harness, sent["id"].as_str().unwrap()));
        for field in ["upgradeStrategy", "unhealthyStrategy", "daemon"] {
            let mut diffs = Vec::new();
            let nothing = Value::Null;
            let (want, got) = (sent.get(field), serialized.get(field));
            // `upgradeStrategy` is serialized with its default; Tepui-specific fields appear only
            // when set.
            if field != "upgradeStrategy" || want.is_some() {
                let got = got.unwrap_or(&nothing);
                collect_differences(want.unwrap_or(&nothing), got, &[], &mut diffs);
            }
            assert!(diffs.is_empty(), "{field}: {diffs:?}");
        }
    }
}

/// A bulk update creates apps only with `PUT`.
#[test]
fn patch_does_not_create_apps() {
    let mut harness = DefinitionHarness::new(&[]);
    let apps = json!([{"id": "/web", "instances": 2}]);
    assert_eq!(send(&mut harness, "PATCH /v2/apps", apps), 404);
    let apps = json!([{"id": "/web", "cmd": "sleep 1"}]);
    assert_eq!(send(&mut harness, "PATCH /v2/apps", apps.clone()), 404);
    assert_eq!(send(&mut harness, "PUT /v2/apps", apps), 200);
}

#[test]
fn only_a_new_service_gets_short_names_without_asking() {
    let mut harness = DefinitionHarness::new(&[]);
    let mut put = |id: &str, fields: Value| {
        let networks = json!([{"mode": "container", "name": "front"}]);
        let mut body = json!({"cmd": "sleep 1", "networks": networks});
        for (key, value) in fields.as_object().unwrap() {
            body[key] = value.clone();
        }
        let request = format!("PUT /v2/apps{id}?partialUpdate=false");
        assert!(send(&mut harness, &request, body) < 300);
        app(&harness, id).version_info.has_short_names
    };
    assert!(put("/new", json!({})));
    assert!(put("/new", json!({"mem": 64})));

    assert!(!put("/old", json!({"shortNames": false})));
    assert!(!put("/old", json!({})));
    assert!(put("/old", json!({"shortNames": true})));

    assert!(!put("/plain", json!({"networks": [{"mode": "host"}]})));
    assert!(put("/plain", json!({})));
}

#[test]
fn no_service_takes_the_address_of_another() {
    let mut harness = DefinitionHarness::new(&[]);
    let mut create = |id: &str| {
        let networks = json!([{"mode": "container", "name": "front"}]);
        let body = json!({"id": id, "cmd": "sleep 1", "networks": networks});
        send(&mut harness, "POST /v2/apps", body)
    };
    // These two names have the same address.
    assert_eq!(
        ["/s25880", "/s53731", "/third"].map(&mut create),
        [201, 422, 201]
    );
}
