//! Tests `/v2/pods`, and pods in the other routes, with the scheduler's state machine behind the
//! API.

mod summary;
mod validation;

use crate::support::{self, SchedulerHarness};
use bytes::Bytes;
use serde_json::{Value, json};
use std::time::Duration;
use tepui_framework_machine::{RequestId, Scheduler, SchedulerInput};
use tepui_framework_testing::compare;
use tepui_marathon_machine::api::{self, ApiAction, ApiSnapshot, ClientInfo, ServerInfo};

struct Server {
    world: SchedulerHarness,
}

struct Response {
    status: u16,
    headers: http::HeaderMap,
    json: Value,
}

impl Response {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|it| it.to_str().unwrap())
    }

    #[track_caller]
    fn rejected_paths(&self) -> Vec<&str> {
        assert_eq!(self.status, 422, "{}", self.json);
        let details = self.json["details"].as_array().unwrap().iter();
        details.map(|it| it["path"].as_str().unwrap()).collect()
    }
}

impl Server {
    fn new() -> Server {
        let mut world = SchedulerHarness::new(support::settings());
        world.subscribe();
        Server { world }
    }

    /// Sends a request such as `GET /v2/pods`. A null body is omitted.
    fn send(&mut self, line: &str, body: Value) -> Response {
        let (method, uri) = line.split_once(' ').unwrap();
        let body = Some(body).filter(|it| !it.is_null());
        let body = Bytes::from(body.map(|it| it.to_string()).unwrap_or_default());
        let request = http::Request::builder().method(method).uri(uri);
        let snapshot = ApiSnapshot {
            view: self.world.scheduler.view(),
            leader: None,
            now: self.world.now.wall,
        };
        let (server, client) = (ServerInfo::default(), ClientInfo::default());
        let request = request.body(body).unwrap();
        let response = match api::handle(&server, &snapshot, &client, &request) {
            ApiAction::Respond(response) => response,
            ApiAction::Submit(command, render) => {
                let id = RequestId(0);
                let input = SchedulerInput::Command(id, *command);
                self.world.step(input);
                render(self.world.output.replies.pop().unwrap().1)
            }
            _ => panic!("{line} needs the I/O shell"),
        };
        self.world.advance(Duration::from_millis(10));
        let (parts, body) = response.into_parts();
        Response {
            status: parts.status.as_u16(),
            headers: parts.headers,
            json: serde_json::from_slice(&body).unwrap_or_default(),
        }
    }

    #[track_caller]
    fn expect(&mut self, line: &str, body: Value, status: u16) -> Value {
        let response = self.send(line, body);
        assert_eq!(response.status, status, "{line}: {}", response.json);
        response.json
    }

    #[track_caller]
    fn get(&mut self, path: &str) -> Value {
        self.expect(&format!("GET {path}"), Value::Null, 200)
    }
}

fn container(name: &str) -> Value {
    json!({"name": name, "resources": {"cpus": 0.1, "mem": 32}, "exec": {"command": {"shell": "run"}}})
}

fn pod(id: &str, instances: u32) -> Value {
    json!({
        "id": id,
        "scaling": {"kind": "fixed", "instances": instances},
        "containers": [container("web"), container("side")],
    })
}

/// Removes the error messages, whose wording is Tepui-specific.
fn without_messages(mut error: Value) -> Value {
    error.as_object_mut().unwrap().remove("message").unwrap();
    let details = error.get_mut("details").and_then(Value::as_array_mut);
    for field in details.into_iter().flatten() {
        field.as_object_mut().unwrap().remove("errors").unwrap();
    }
    error
}

/// Replays requests recorded against Marathon 1.11 without agents. One line of the recording names
/// a scenario, and the following lines are its requests with their responses.
#[test]
fn pod_responses_match_marathon() {
    let (mut server, mut scenario, mut version) = (Server::new(), Value::Null, String::new());
    let mut report = Vec::new();
    for line in include_str!("../golden/pods.jsonl").lines() {
        let step: Value = serde_json::from_str(line).unwrap();
        let Some(request) = step["do"].as_str() else {
            (server, scenario) = (Server::new(), step);
            continue;
        };
        let response = server.send(&request.replace("{v1}", &version), step["body"].clone());
        if step["save"].is_object() {
            version = response.json["version"].as_str().unwrap().to_owned();
        }
        let expected = json!([
            step["status"],
            step["location"],
            step["deploys"],
            step["json"]
        ]);
        let actual = json!([
            response.status,
            response.header("location"),
            response.header("marathon-deployment-id").map(|_| true),
            match response.status {
                400.. => without_messages(response.json.clone()),
                _ => response.json.clone(),
            },
        ]);
        let mut differences = Vec::new();
        compare::collect_differences(&expected, &actual, &[], &mut differences);
        report.extend(
            differences
                .iter()
                .map(|it| format!("{scenario} {request}: {it}")),
        );
    }
    assert!(report.is_empty(), "{}", report.join("\n"));
}

#[test]
fn app_routes_neither_show_nor_change_pods() {
    let mut server = Server::new();
    let created = server.expect("POST /v2/pods", pod("/shop/p", 0), 201);
    let version = created["version"].as_str().unwrap();
    assert_eq!(server.get("/v2/apps"), json!({"apps": []}));
    assert_eq!(server.get("/v2/apps/shop/*"), json!({"*": []}));
    assert_eq!(server.get("/v2/groups/shop/apps"), json!([]));
    for line in [
        "GET /v2/apps/shop/p",
        "GET /v2/apps/shop/p/tasks",
        &format!("GET /v2/apps/shop/p/versions/{version}"),
        "POST /v2/apps/shop/p/restart",
        "DELETE /v2/apps/shop/p",
    ] {
        server.expect(line, Value::Null, 404);
    }
    let app = json!({"id": "/shop/p", "cmd": "run", "instances": 0});
    server.expect("PATCH /v2/apps/shop/p", app.clone(), 404);
    for line in ["POST /v2/apps", "PUT /v2/apps/shop/p"] {
        let response = server.send(line, app.clone());
        let mut paths = response.rejected_paths();
        paths.sort_unstable();
        assert_eq!(paths, ["/", "/groups(0)"]);
    }
    assert_eq!(server.get("/v2/pods/shop/p"), created);

    let app = json!({"id": "/a", "cmd": "run", "instances": 0});
    server.expect("POST /v2/apps", app, 201);
    assert_eq!(
        server.send("POST /v2/pods", pod("/a", 0)).rejected_paths(),
        ["/"]
    );
    assert_eq!(
        server
            .send("POST /v2/pods", pod("/shop", 0))
            .rejected_paths(),
        ["/"]
    );
    server.expect("POST /v2/groups", json!({"id": "/shop/p"}), 422);
    server.expect("GET /v2/pods/a", Value::Null, 404);
    server.expect("DELETE /v2/pods/a", Value::Null, 404);
    server.expect("PUT /v2/pods/b", pod("/c", 0), 400);
    server.expect("PUT /v2/pods/b", pod("/b", 0), 200);
}

#[test]
fn groups_keep_scale_restore_and_delete_their_pods() {
    let mut server = Server::new();
    let created = server.expect("POST /v2/pods", pod("/shop/p", 1), 201);
    let count = |server: &mut Server| server.get("/v2/pods/shop/p")["scaling"]["instances"].clone();
    let group = server.get("/v2/groups/shop");
    assert_eq!(group["apps"], json!([]));
    assert_eq!(group["pods"][0]["spec"], created);
    assert_eq!(group["pods"][0]["status"], "DEGRADED");
    assert_eq!(
        server.get("/v2/groups/shop?embed=group.apps")["pods"],
        json!([])
    );
    let queued = &server.get("/v2/queue")["queue"][0];
    assert!(
        queued["pod"] == created && queued.get("app").is_none(),
        "{queued}"
    );

    server.expect("PUT /v2/groups/shop?force=true", json!({"apps": []}), 200);
    server.expect("PUT /v2/groups/shop?force=true", json!({"scaleBy": 3}), 200);
    assert_eq!(count(&mut server), 3);
    let earlier = json!({"version": created["version"]});
    server.expect("PUT /v2/groups/shop?force=true", earlier, 200);
    assert_eq!(count(&mut server), 1);
    server.expect("DELETE /v2/groups/shop?force=true", Value::Null, 200);
    assert_eq!(server.get("/v2/pods"), json!([]));
}

#[test]
fn changes_start_deployments_and_emit_events() {
    let mut server = Server::new();
    server.expect("POST /v2/pods", pod("/p", 0), 201);
    let plan = |action| json!({"steps": [{"actions": [{"action": action, "pod": "/p"}]}]});
    let two = json!({"instances": 2});
    for (line, body, action) in [
        ("POST /v2/pods/p::scale", two.clone(), "ScalePod"),
        ("POST /v2/pods/p::restart", Value::Null, "RestartPod"),
        ("DELETE /v2/pods/p", Value::Null, "StopPod"),
    ] {
        let steps = server.expect(&format!("{line}?dryRun=true"), body, 200);
        assert_eq!(steps, plan(action));
    }
    let response = server.send("POST /v2/pods/p::scale", json!({"instances": -1}));
    assert_eq!(response.rejected_paths(), ["/instances"]);

    let file = json!([pod("/p", 0), {"id": "/a", "cmd": "run", "instances": 0}]);
    server.expect("PUT /tepui/v1/definitions", file.clone(), 200);
    let unchanged = server.expect("PUT /tepui/v1/definitions?dryRun=true", file, 200);
    assert_eq!(unchanged["apps"], json!([]));

    server.expect("PUT /v2/pods/p", pod("/p", 1), 200);
    server.world.fail_over();
    let deployment = &server.get("/v2/deployments")[0];
    assert_eq!(deployment["steps"], plan("ScalePod")["steps"]);
    server.expect("DELETE /v2/pods/p?force=true", Value::Null, 202);
    let events = server.world.output.events.iter();
    let names: Vec<String> = events
        .map(|it| super::encode_and_parse(it.event.clone(), None).0)
        .collect();
    for name in [
        "pod_created_event",
        "pod_updated_event",
        "pod_deleted_event",
    ] {
        assert!(names.iter().any(|it| it == name), "{name}: {names:?}");
    }
}

#[test]
fn instances_are_reported_and_killed() {
    let mut server = Server::new();
    let resources = "cpus:4;mem:4096;disk:4096;ports:[31000-31009]";
    server.world.cluster.add_agent("a1", resources, "");
    let mut body = pod("/p", 2);
    body["containers"][0]["endpoints"] = json!([{"name": "http"}]);
    server.expect("POST /v2/pods", body, 201);
    server.world.run_until_idle();

    let status = server.get("/v2/pods/p::status");
    assert_eq!(status["status"], "STABLE", "{status}");
    assert_eq!(server.get("/v2/pods/::status")[0]["id"], "/p");
    let [first, second] = [0, 1].map(|it| status["instances"][it]["id"].as_str().unwrap());
    let instance = &status["instances"][0];
    assert_eq!(instance["resources"]["mem"], 96.0);
    let web = &instance["containers"][0];
    assert_eq!(web["status"], "TASK_RUNNING");
    assert_eq!(web["containerId"], format!("{first}.web.1"));
    assert!(web["endpoints"][0]["allocatedHostPort"].as_u64() >= Some(31000));
    let reference = instance["specReference"].as_str().unwrap();
    assert_eq!(server.get(reference)["id"], "/p");

    let no_tasks = json!({"tasks": []});
    assert_eq!(server.get("/v2/tasks"), no_tasks);
    let ids = json!({"ids": [web["containerId"]]});
    assert_eq!(server.expect("POST /v2/tasks/delete", ids, 200), no_tasks);

    let path = "DELETE /v2/pods/p::instances";
    let unknown = "p.instance-00000000-0000-1000-8000-000000000000";
    server.expect(&format!("{path}/{unknown}"), Value::Null, 404);
    server.expect(&format!("{path}/nonsense"), Value::Null, 422);
    let killed = server.expect(&format!("{path}/{first}"), Value::Null, 200);
    assert_eq!(killed["instanceId"], first);
    assert_eq!(killed["state"]["condition"], "Running");
    let killed = server.expect(path, json!([second, unknown]), 200);
    assert_eq!(killed.as_array().map(Vec::len), Some(1));
    server.world.run_until_idle();
    let status = server.get("/v2/pods/p::status");
    assert_eq!(status["status"], "STABLE", "{status}");
    assert!(!status.to_string().contains(&format!("{first}.web.1")));
}
