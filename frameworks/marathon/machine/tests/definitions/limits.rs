//! Requests that ask for more than anybody needs: each is refused at once, and in few words.

use crate::harness::{Answer, World};
use serde_json::{Value, json};
use tepui_marathon_machine::definition::{from_row, to_row};

/// Without bounds each of these would take minutes.
fn refused(request: &str, body: &Value) -> Answer {
    let mut world = World::new(&[]);
    let answer = world.send(request, Some(body), None);
    assert_eq!(answer.status, 422, "{request}");
    assert!(answer.json.to_string().len() < 100_000, "{request}");
    answer
}

#[test]
fn instances_of_all_apps_have_a_bound() {
    let app = |instances: u64| json!({ "id": "/a", "cmd": "sleep 1", "instances": instances });
    let answer = refused("POST /v2/apps", &app(2_000_000_000));
    let text = answer.json.to_string();
    assert!(
        text.contains("2000000000, and there can be 100000 (--max_instances)"),
        "{text}"
    );
    let mut world = World::new(&[]);
    assert_eq!(
        world.send("POST /v2/apps", Some(&app(60_000)), None).status,
        201
    );
    let scaled = world.send("PUT /v2/groups/", Some(&json!({ "scaleBy": 2.0 })), None);
    assert_eq!(scaled.status, 422);
    // Who has too many may have fewer.
    world.settings.max_instances = 10;
    let fewer = json!({ "instances": 50_000 });
    assert_eq!(world.send("PUT /v2/apps/a", Some(&fewer), None).status, 200);
}

#[test]
fn paths_have_a_bound_wherever_they_are_read() {
    let long = "/a".repeat(200_000);
    let answer = refused("POST /v2/apps", &json!({ "id": long, "cmd": "sleep 1" }));
    assert_eq!(answer.paths, ["/id"]);
    let group = json!({ "id": "/g", "groups": [{ "id": long }] });
    refused("POST /v2/groups", &group);
    // Nobody reads that of the request itself, and what is made of it is small.
    let mut world = World::new(&[]);
    world.send(
        &format!("PUT /v2/apps{long}"),
        Some(&json!({ "cmd": "sleep 1" })),
        None,
    );
    assert!(world.state.groups.len() < 400);
}

#[test]
fn a_mistake_that_is_made_many_times_is_told_some_times() {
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
        let answer = refused("POST /v2/apps", &body);
        assert!(answer.paths.len() <= 100);
    }
    let app = |it: usize| json!({ "id": format!("a{it}"), "cmd": "sleep 1" });
    let group = |it: usize| json!({ "id": format!("a{it}") });
    let apps: Vec<Value> = (0..2_000).map(app).collect();
    let groups: Vec<Value> = (0..2_000).map(group).collect();
    refused(
        "PUT /v2/groups/",
        &json!({ "apps": apps, "groups": groups }),
    );
}

#[test]
fn an_app_is_changed_some_times_by_one_list() {
    let list = |times: usize| json!(vec![json!({ "id": "/a", "cmd": "sleep 1" }); times]);
    let answer = refused("PUT /v2/apps", &list(11));
    let text = answer.json.to_string();
    assert!(text.contains("more than 10 times"), "{text}");
    let mut world = World::new(&[]);
    assert_eq!(
        world.send("PUT /v2/apps", Some(&list(10)), None).status,
        200
    );
    let answer = refused("PUT /v2/apps", &json!(vec![json!({ "id": 1 }); 100_000]));
    assert!(answer.paths.len() <= 100);
}

#[test]
fn a_group_depends_on_so_many_at_most() {
    let group = |count: usize| json!({ "id": "/g", "dependencies": vec!["/d"; count] });
    let answer = refused("POST /v2/groups", &group(1_001));
    assert_eq!(answer.paths, ["/dependencies"]);
    let mut world = World::new(&[]);
    let answer = world.send("POST /v2/groups", Some(&group(1_000)), None);
    assert_eq!(answer.status, 201);
    let group = world
        .state
        .groups
        .iter()
        .find(|(id, _)| id.as_str() == "/g");
    assert_eq!(group.map(|(_, it)| it.dependencies.len()), Some(1));
}

#[test]
fn what_was_taken_before_there_was_a_bound_is_read() {
    let check =
        |it: usize| json!({ "protocol": "COMMAND", "command": { "value": format!("true {it}") } });
    let volume =
        |it: usize| json!({ "containerPath": format!("v{it}"), "hostPath": "/v", "mode": "RW" });
    let volumes: Vec<Value> = (0..101).map(volume).collect();
    let values = (0..101).map(|it| json!(["rack", "LIKE", format!("a{it}")]));
    let port = |it: usize| json!({ "port": 10_000 + it });
    let row = json!({
        "id": "/a".repeat(200), "cmd": "true", "role": "*", "constraints": values.collect::<Vec<_>>(),
        "container": { "type": "MESOS", "volumes": volumes },
        "healthChecks": (0..51).map(check).collect::<Vec<_>>(),
        "portDefinitions": (0..1_001).map(port).collect::<Vec<_>>(),
    });
    let app = from_row(row.to_string().as_bytes()).expect("an app");
    assert_eq!(app.constraints.len(), 101);
    assert_eq!(app.container.as_ref().map(|it| it.volumes.len()), Some(101));
    assert_eq!(app.port_definitions.as_ref().map(Vec::len), Some(1_001));
    assert_eq!(app.health_checks.len(), 51);
    assert!(from_row(&to_row(&app)).is_ok_and(|it| it == app));
}
