//! Tests the REST API for tasks, deployments and events: runs requests against a hand-built view
//! and compares the responses with Marathon's format.

mod pods;
mod reports;

use bytes::Bytes;
use http::StatusCode;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tepui_marathon_machine::{
    CommandRejection, CommandReply, Deployment, DeploymentId, Instance, InstanceId,
    MarathonCommand, PathId, Settings, State, TimestampedEvent, Version,
    api::{self, ApiAction, ApiSnapshot, ClientInfo, ServerInfo, events},
    command::{RequestOrigin, RequestedChange},
    deployment::{ActionKind, DeploymentAction, DeploymentStep},
    event::MarathonEvent,
    instance::{Condition, Goal, HealthCheckState, TaskLocation},
    state::SchedulerView,
    update,
};
use tepui_workload::constraint::AgentFields;

const NOW: i64 = 1_797_442_148_518;
const UUID: u128 = 0x5211_6080_fa3f_11f1_88e3_0242_756f_ca6a;
const TASK: &str = "web.instance-52116080-fa3f-11f1-88e3-0242756fca6a._app.1";

fn settings() -> Settings {
    let second = Duration::from_secs(1);
    Settings {
        framework_name: "marathon".into(),
        role: "*".into(),
        user: "root".into(),
        principal: None,
        webui_url: String::new(),
        failover_timeout: second,
        features: BTreeSet::new(),
        default_accepted_roles: None,
        default_network: None,
        bridge_name: "mesos-bridge".into(),
        env_prefix: None,
        service_ports: 10000..=20000,
        max_apps: None,
        max_instances: 100_000,
        state_quota: 64 << 20,
        max_instances_per_offer: None,
        max_versions: 50,
        draining_window: None,
        min_ready: Duration::ZERO,
        drain_timeout: Duration::ZERO,
        placement: Default::default(),
        unrestricted_gpus: false,
        decline_duration: second,
        revive_interval: second,
        launch_timeouts: (second, second),
        kill_retry_timeout: second,
        reconcile_interval: second,
        expunge_interval: second,
        new_groups_enforce_role: false,
        lenient_roles: false,
    }
}

/// Returns a state with one app, created from the request body `app`.
fn state_with_app(app: Value) -> State {
    let mut state = State::default();
    state.groups.insert(PathId::root(), Arc::default());
    let command = MarathonCommand {
        change: RequestedChange::CreateApp(app.into()),
        force: false,
        dry_run: false,
        options: Default::default(),
        queue: false,
        origin: RequestOrigin::default(),
    };
    let next = update::compute_update(&state, &settings(), &command, Version(NOW), true).unwrap();
    state.instance_count = state.instance_count_after(&next.changes);
    state.apps = next.tree.apps;
    state.groups = next.tree.groups;
    state.version = next.version;
    state
}

fn instance(state: &State, condition: Condition) -> Instance {
    let app = state.apps.get("/web").unwrap().clone();
    Instance {
        id: InstanceId {
            app: app.id.clone(),
            uuid: UUID,
        },
        app,
        goal: Goal::Running,
        condition,
        since: Version(NOW),
        incarnation: 1,
        location: Some(Arc::new(TaskLocation {
            agent_id: "bafab466-4e4e-451c-8920-2df6c313a3f9-S1".into(),
            agent: AgentFields::new("127.0.0.1", None, &[]),
            ports: vec![24542],
        })),
        staged_at: Some(Version(NOW + 1000)),
        started_at: Some(Version(NOW + 2000)),
        addresses: vec!["127.0.0.1".into()],
        health: Vec::new(),
        readiness: None,
        check: None,
        reservation: None,
        is_restarting: false,
        is_warming_up: false,
        image_digest: None,
        is_migrating: false,
        containers: Vec::new(),
    }
}

fn insert_instance(state: &mut State, instance: Instance) {
    let (app, uuid) = (instance.id.app.clone(), instance.id.uuid);
    let instances = state.instances.entry(app).or_default();
    instances.insert(uuid, Arc::new(instance));
}

fn send_request(
    state: State,
    request: &str,
    headers: &[(&str, &str)],
    body: Option<&str>,
) -> ApiAction {
    let snapshot = ApiSnapshot {
        view: SchedulerView {
            state,
            ..SchedulerView::default()
        },
        leader: Some("127.0.0.1:8080".into()),
        now: Version(NOW + 3000),
    };
    let client = ClientInfo {
        address: "127.0.0.1".into(),
        principal: None,
        scheme: "http",
    };
    let (method, uri) = request.split_once(' ').unwrap();
    let mut builder = http::Request::builder().method(method).uri(uri);
    for (name, value) in headers {
        builder = builder.header(*name, *value);
    }
    let body = Bytes::from(body.unwrap_or_default().to_owned());
    let request = builder.body(body).unwrap();
    api::handle(&ServerInfo::default(), &snapshot, &client, &request)
}

fn get(state: State, path: &str) -> (StatusCode, Value) {
    match send_request(state, &format!("GET {path}"), &[], None) {
        ApiAction::Respond(response) => {
            let body = serde_json::from_slice(response.body()).unwrap();
            (response.status(), body)
        }
        _ => panic!("{path}: expected an immediate response"),
    }
}

fn web_app() -> Value {
    json!({"id": "/web", "cmd": "sleep 1000", "cpus": 0.1, "mem": 16})
}

#[test]
fn task_json_matches_marathon() {
    let mut state = state_with_app(web_app());
    let running = instance(&state, Condition::Running);
    insert_instance(&mut state, running);
    let (status, response) = get(state.clone(), "/v2/apps//web");
    let expected = json!({
        "appId": "/web", "healthCheckResults": [], "host": "127.0.0.1", "id": TASK,
        "ipAddresses": [{"ipAddress": "127.0.0.1", "protocol": "IPv4"}], "ports": [24542],
        "servicePorts": [10000], "slaveId": "bafab466-4e4e-451c-8920-2df6c313a3f9-S1",
        "state": "TASK_RUNNING", "stagedAt": "2026-12-16T17:29:09.518Z",
        "startedAt": "2026-12-16T17:29:10.518Z", "version": "2026-12-16T17:29:08.518Z",
        "localVolumes": [], "role": "*"
    });
    assert_eq!(
        (status, &response["app"]["tasks"]),
        (StatusCode::OK, &json!([expected]))
    );
    let counts = [
        "tasksStaged",
        "tasksRunning",
        "tasksHealthy",
        "tasksUnhealthy",
    ];
    assert_eq!(
        counts.map(|it| response["app"][it].as_u64()),
        [0, 1, 0, 0].map(Some)
    );
    assert_eq!(
        get(state.clone(), "/v2/tasks?status=running").1,
        json!({"tasks": [expected]})
    );
    assert_eq!(
        get(state.clone(), "/v2/tasks?status=staging").1,
        json!({"tasks": []})
    );

    let (_, response) = get(state, "/v2/apps?embed=apps.taskStats");
    let summary = json!({"stats": {
        "counts": {"staged": 0, "running": 1, "healthy": 0, "unhealthy": 0},
        "lifeTime": {"averageSeconds": 1.0, "medianSeconds": 1.0}
    }});
    let stats = json!({
        "startedAfterLastScaling": summary, "withLatestConfig": summary, "totalSummary": summary
    });
    assert_eq!(response["apps"][0]["tasksStats"], stats);
    assert_eq!(response["apps"][0].get("tasks"), None);
}

#[test]
fn staging_filter_excludes_starting_tasks() {
    for (condition, count) in [(Condition::Staging, 1), (Condition::Starting, 0)] {
        let mut state = state_with_app(web_app());
        let staging = instance(&state, condition);
        insert_instance(&mut state, staging);
        let (_, response) = get(state, "/v2/tasks?status=staging");
        assert_eq!(response["tasks"].as_array().unwrap().len(), count);
    }
}

#[test]
fn terminated_task_omits_ports_and_timestamps() {
    let mut state = state_with_app(web_app());
    let failed = instance(&state, Condition::Failed);
    insert_instance(&mut state, failed);
    let (_, response) = get(state, "/v2/apps/web/tasks");
    let task = &response["tasks"][0];
    assert_eq!(
        (&task["state"], &task["ports"]),
        (&json!("TASK_FAILED"), &json!([]))
    );
    for omitted in ["stagedAt", "startedAt", "version"] {
        assert_eq!(task.get(omitted), None, "{omitted}");
    }
}

/// Load balancers keep unreachable tasks, and would route to a wrong port without `ports`.
#[test]
fn unreachable_task_keeps_its_endpoint() {
    let state_with = |condition| {
        let mut state = state_with_app(web_app());
        let task = instance(&state, condition);
        insert_instance(&mut state, task);
        state
    };
    let (_, running) = get(state_with(Condition::Running), "/v2/tasks");
    let mut expected = running["tasks"][0].clone();
    expected["state"] = "TASK_UNREACHABLE".into();
    for condition in [Condition::Unreachable, Condition::UnreachableInactive] {
        let state = state_with(condition);
        for (path, pointer) in [
            ("/v2/tasks", "/tasks/0"),
            ("/v2/apps/web/tasks", "/tasks/0"),
            ("/v2/apps/web", "/app/tasks/0"),
            ("/v2/apps?embed=apps.tasks", "/apps/0/tasks/0"),
        ] {
            let (_, response) = get(state.clone(), path);
            assert_eq!(response.pointer(pointer), Some(&expected), "{path}");
        }
        let task = Arc::new(instance(&state, condition));
        let status = MarathonEvent::StatusUpdate(task, "TASK_UNREACHABLE", String::new());
        let (_, event) = encode_and_parse(status, None);
        for field in ["host", "ports", "ipAddresses"] {
            assert_eq!(event[field], expected[field], "{field}");
        }
    }
}

#[test]
fn health_check_result_has_the_instance_id_in_brackets() {
    let mut app = web_app();
    app["healthChecks"] = json!([{"protocol": "TCP", "portIndex": 0}]);
    let mut state = state_with_app(app);
    let mut running = instance(&state, Condition::Running);
    running.health = vec![HealthCheckState::default()];
    insert_instance(&mut state, running);
    let (_, response) = get(state, "/v2/tasks");
    assert_eq!(
        response["tasks"][0]["healthCheckResults"][0]["instanceId"],
        "instance [web.instance-52116080-fa3f-11f1-88e3-0242756fca6a]"
    );
}

/// A health check without a result counts as neither healthy nor unhealthy.
#[test]
fn health_counts_combine_all_health_checks() {
    for (results, healthy, unhealthy) in [
        (&[Some(true), Some(true)][..], 1, 0),
        (&[Some(true), Some(false)], 0, 1),
        (&[Some(true), None], 1, 0),
        (&[None], 0, 0),
    ] {
        let mut state = state_with_app(web_app());
        let mut running = instance(&state, Condition::Running);
        let health = results.iter().map(|alive| HealthCheckState {
            alive: *alive,
            ..HealthCheckState::default()
        });
        running.health = health.collect();
        insert_instance(&mut state, running);
        let (_, response) = get(state, "/v2/apps");
        let counts = ["tasksHealthy", "tasksUnhealthy"].map(|it| response["apps"][0][it].clone());
        assert_eq!(counts, [json!(healthy), json!(unhealthy)], "{results:?}");
    }
}

#[test]
fn deployment_json_includes_current_step() {
    let mut state = state_with_app(web_app());
    let action = |kind| DeploymentStep {
        actions: vec![DeploymentAction {
            kind,
            app: PathId::new("/web"),
            is_pod: false,
        }],
    };
    let id = DeploymentId(7);
    let deployment = Deployment {
        id,
        version: Version(NOW),
        steps: [action(ActionKind::Start), action(ActionKind::Scale)].into(),
        current_step: 1,
        step_started_at: Version(NOW),
        changes: Arc::default(),
        waits_for: BTreeSet::new(),
        deadline: None,
        is_rollback: false,
        rollback_versions: BTreeMap::new(),
        vacated_agents: BTreeMap::new(),
        pre_deploys: Default::default(),
        canaries: Default::default(),
        resizes: false,
    };
    state.deployments.insert(id, Arc::new(deployment));
    let (_, response) = get(state.clone(), "/v2/deployments");
    let expected = json!([{
        "id": "00000000-0000-0000-0000-000000000007",
        "steps": [
            {"actions": [{"action": "StartApplication", "app": "/web"}]},
            {"actions": [{"action": "ScaleApplication", "app": "/web"}]}
        ],
        "version": "2026-12-16T17:29:08.518Z",
        "affectedApps": ["/web"], "affectedPods": [],
        "currentActions":
            [{"action": "ScaleApplication", "app": "/web", "readinessCheckResults": []}],
        "currentStep": 2, "totalSteps": 2
    }]);
    assert_eq!(response, expected);
    let (_, response) = get(state, "/v2/apps");
    assert_eq!(
        response["apps"][0]["deployments"],
        json!([{"id": id.to_string()}])
    );
}

/// Checks the command that is submitted to the state machine, and the response built from its
/// reply.
#[test]
fn tasks_are_killed_by_id() {
    let mut state = state_with_app(web_app());
    let running = instance(&state, Condition::Running);
    insert_instance(&mut state, running.clone());
    let request = format!("DELETE /v2/apps/web/tasks/{TASK}?wipe=true");
    let ApiAction::Submit(command, render_reply) = send_request(state.clone(), &request, &[], None)
    else {
        panic!("expected a command to be submitted");
    };
    let change = RequestedChange::Kill {
        instances: vec![running.id.clone()],
        scale: false,
        wipe: true,
    };
    assert_eq!(
        (command.change, command.origin.address.as_str()),
        (change, "127.0.0.1")
    );
    let response = render_reply(CommandReply::Killed(vec![Arc::new(running)]));
    let body: Value = serde_json::from_slice(response.body()).unwrap();
    assert_eq!(body["task"]["id"], TASK);
    // These requests submit no command and get an immediate response.
    for (request, status) in [
        ("DELETE /v2/apps/web/tasks?host=elsewhere", 200),
        ("DELETE /v2/apps/web/tasks/none", 404),
        ("DELETE /v2/apps/none/tasks", 404),
        ("DELETE /v2/apps/web/tasks?scale=true&wipe=true", 400),
        ("POST /v2/tasks/delete?scale=true&wipe=true", 400),
        ("POST /v2/tasks/delete", 422),
    ] {
        match send_request(state.clone(), request, &[], Some("{}")) {
            ApiAction::Respond(response) => assert_eq!(response.status(), status, "{request}"),
            _ => panic!("{request}: expected an immediate response"),
        }
    }
}

/// The error message tells clients whether the body could be parsed.
#[test]
fn parse_errors_and_validation_errors_have_different_messages() {
    for (request, body, message) in [
        (
            "POST /v2/apps",
            json!({"id": "/a", "mem": "x"}),
            "Invalid JSON",
        ),
        ("POST /v2/apps", json!({"cmd": "true"}), "Invalid JSON"),
        ("POST /v2/apps", json!({"id": "/a"}), "Object is not valid"),
        ("PUT /v2/apps", json!([{"mem": "x"}]), "Invalid JSON"),
        ("PUT /v2/apps", json!({}), "Invalid JSON"),
        ("PUT /v2/groups", json!({"apps": [{}]}), "Invalid JSON"),
        ("POST /v2/tasks/delete", json!({"ids": [1]}), "Invalid JSON"),
    ] {
        let state = state_with_app(web_app());
        let response = match send_request(state.clone(), request, &[], Some(&body.to_string())) {
            ApiAction::Respond(response) => response,
            ApiAction::Submit(command, render_reply) => {
                let result =
                    update::compute_update(&state, &settings(), &command, Version(NOW + 1), true);
                render_reply(CommandReply::Rejected(result.unwrap_err().rejection))
            }
            _ => panic!("{request}: expected a response or a command"),
        };
        let error: Value = serde_json::from_slice(response.body()).unwrap();
        assert_eq!(response.status(), 422, "{request} {body}");
        assert_eq!(error["message"], message, "{request} {body}");
        assert!(error["details"][0]["path"].is_string(), "{error}");
    }
}

#[test]
fn lock_conflict_lists_the_blocking_deployments() {
    let state = state_with_app(web_app());
    let body = Some("{\"instances\": 2}");
    let ApiAction::Submit(_, render_reply) = send_request(state, "PUT /v2/apps/web", &[], body)
    else {
        panic!("expected a command to be submitted");
    };
    let response = render_reply(CommandReply::Rejected(CommandRejection::Locked(vec![
        DeploymentId(7),
    ])));
    let body: Value = serde_json::from_slice(response.body()).unwrap();
    let ids = json!([{"id": "00000000-0000-0000-0000-000000000007"}]);
    assert_eq!(
        (response.status(), &body["deployments"]),
        (StatusCode::CONFLICT, &ids)
    );
}

/// Encodes an event as a server-sent event frame, and returns the frame's event type and JSON data.
fn encode_and_parse(event: MarathonEvent, heavy: Option<&State>) -> (String, Value) {
    let note = TimestampedEvent {
        timestamp: Version(NOW),
        event,
    };
    let frame = String::from_utf8(events::encode_event(&"7-42", &note, heavy)).unwrap();
    let lines: Vec<&str> = frame.split("\r\n").collect();
    let [id, kind, data, "", ""] = lines[..] else {
        panic!("{frame:?}")
    };
    assert_eq!(id, "id: 7-42");
    let data: Value = serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap();
    let kind = kind.strip_prefix("event: ").unwrap();
    assert_eq!(data["eventType"], kind);
    (kind.to_owned(), data)
}

#[test]
fn event_json_matches_marathon() {
    let state = state_with_app(web_app());
    let running = Arc::new(instance(&state, Condition::Running));
    let status = MarathonEvent::StatusUpdate(running.clone(), "TASK_RUNNING", String::new());
    let at = "2026-12-16T17:29:08.518Z";
    let expected = json!({
        "slaveId": "bafab466-4e4e-451c-8920-2df6c313a3f9-S1", "taskId": TASK,
        "taskStatus": "TASK_RUNNING", "message": "", "appId": "/web", "host": "127.0.0.1",
        "ipAddresses": [{"ipAddress": "127.0.0.1", "protocol": "IPv4"}], "ports": [24542],
        "version": at, "eventType": "status_update_event", "timestamp": at
    });
    assert_eq!(
        encode_and_parse(status, None),
        ("status_update_event".into(), expected)
    );

    let mut scheduled = Instance::clone(&running);
    (scheduled.location, scheduled.incarnation) = (None, 0);
    let changed = MarathonEvent::InstanceChanged(Arc::new(scheduled), Condition::Scheduled);
    let expected = json!({
        "instanceId": "web.instance-52116080-fa3f-11f1-88e3-0242756fca6a",
        "condition": "Scheduled", "runSpecId": "/web", "agentId": null, "host": null,
        "runSpecVersion": at, "timestamp": at, "eventType": "instance_changed_event"
    });
    assert_eq!(encode_and_parse(changed, None).1, expected);
}

/// Clients written for Marathon before 1.7 expect app definitions in the deployment plan.
#[test]
fn only_heavy_plans_include_the_target_group() {
    let state = state_with_app(web_app());
    let deployment = Arc::new(Deployment {
        id: DeploymentId(7),
        version: state.version,
        steps: Arc::default(),
        current_step: 0,
        step_started_at: Version(NOW),
        changes: Arc::default(),
        waits_for: BTreeSet::new(),
        deadline: None,
        is_rollback: false,
        rollback_versions: BTreeMap::new(),
        vacated_agents: BTreeMap::new(),
        pre_deploys: Default::default(),
        canaries: Default::default(),
        resizes: false,
    });
    let done = MarathonEvent::DeploymentSucceeded(deployment);
    let (_, light) = encode_and_parse(done.clone(), None);
    assert_eq!(
        (light["plan"].get("target"), &light["plan"]["steps"]),
        (None, &json!([]))
    );
    let (_, heavy) = encode_and_parse(done, Some(&state));
    assert_eq!(heavy["plan"]["target"]["apps"][0]["id"], "/web");
}

#[test]
fn plan_format_parameter_selects_heavy_plans() {
    for (query, is_heavy) in [
        ("", false),
        ("?plan-format=light", false),
        ("?plan-format=heavy", true),
        ("?plan-format=other", false),
    ] {
        let stream = [("accept", "text/event-stream")];
        let request = format!("GET /v2/events{query}");
        match send_request(state_with_app(web_app()), &request, &stream, None) {
            ApiAction::StreamEvents(filter) => assert_eq!(filter.is_heavy, is_heavy, "{query}"),
            _ => panic!("{query}: expected an event stream"),
        }
    }
}

/// The web UI keeps a table row per app and receives only the rows that changed.
#[test]
fn ui_delta_contains_only_changed_apps() {
    let read = |delta: Vec<u8>| serde_json::from_slice::<Value>(&delta).unwrap();
    let mut view = SchedulerView {
        state: state_with_app(json!({"id": "/web", "cmd": "true", "instances": 2})),
        ..SchedulerView::default()
    };
    let unchanged = view.state.apps.get("/web").unwrap().clone();
    view.state.apps.insert(PathId::new("/still"), unchanged);
    let snapshot = read(api::ui_stream::full_snapshot(&view, Version(1500), false));
    assert_eq!(snapshot["apps"].as_array().unwrap().len(), 2);
    assert_eq!(
        (&snapshot["at"], &snapshot["groups"]),
        (&json!(1.5), &json!(["/"]))
    );
    assert_eq!(
        api::ui_stream::delta(&view, &view.clone(), Version(0)),
        None
    );

    let before = view.clone();
    let running = instance(&view.state, Condition::Running);
    insert_instance(&mut view.state, running);
    view.state.apps.remove(&PathId::new("/still"));
    let delta = read(api::ui_stream::delta(&before, &view, Version(2000)).unwrap());
    let row = &delta["apps"][0];
    assert_eq!((&row["id"], &row["running"]), (&json!("/web"), &json!(1)));
    assert_eq!(delta["apps"].as_array().unwrap().len(), 1);
    assert_eq!(delta["gone"], json!(["/still"]));
    assert_eq!(delta.get("groups"), None);
}

/// Removed endpoints respond with what to use instead. Requests that need the process are delegated
/// to the I/O shell.
#[test]
fn system_and_removed_endpoints_return_expected_responses() {
    let send = |request: &str, headers: &[(&str, &str)], body: Option<&str>| match send_request(
        state_with_app(web_app()),
        request,
        headers,
        body,
    ) {
        ApiAction::Respond(response) => (response.status().as_u16(), response.into_body()),
        ApiAction::RunInShell(action) => (0, format!("{action:?}").into()),
        _ => panic!("{request}: expected a response or a shell action"),
    };
    for (request, status) in [
        ("GET /config", 200),
        ("GET /status", 404),
        ("GET /v2/nothing", 404),
        ("GET /v2/plugins/a/b", 404),
        ("GET /v2/schemas/app", 410),
        ("POST /v2/artifacts", 410),
        ("GET /v2/artifacts/a/b", 410),
        ("POST /v2/eventSubscriptions?callbackUrl=http://a", 410),
        ("DELETE /v2/leader?backup=file:///a", 422),
        ("GET /v2/events", 405),
        ("DELETE /v2/apps/web/tasks?scale=true", 404),
        ("POST /v2/groups/Bad_Name", 422),
        ("PUT /v2/groups/a/versions/2020-01-01T00:00:00.000Z", 422),
        ("GET /v2/secrets", 200),
        ("DELETE /v2/secrets/none", 404),
        ("PUT /v2/secrets/empty", 400),
    ] {
        assert_eq!(send(request, &[], None).0, status, "{request}");
    }
    // These endpoints check `Content-Type` even if the request has no body.
    for (request, status) in [
        ("GET /v2/apps", 415),
        ("GET /v2/apps/web", 415),
        ("DELETE /v2/apps/web", 415),
        ("GET /v2/apps/web/tasks", 415),
        ("DELETE /v2/queue/web/delay", 415),
        ("GET /v2/deployments", 415),
        ("GET /v2/info", 415),
        ("GET /v2/leader", 200),
        ("GET /v2/groups", 200),
        ("GET /v2/tasks", 200),
    ] {
        let form = [("content-type", "application/x-www-form-urlencoded")];
        assert_eq!(send(request, &form, None).0, status, "{request}");
        if request.starts_with("GET") {
            let json = [("content-type", "application/json; charset=utf-8")];
            assert_eq!(send(request, &json, None).0, 200, "{request}");
        }
    }
    assert_eq!(send("GET /", &[("accept", "text/html")], None).0, 302);
    assert_eq!(
        send("GET /", &[("accept", "application/json")], None).0,
        204
    );
    for (accept, pong) in [
        ("*/*", "pong"),
        ("text/html, */*", "pong"),
        ("application/json, text/plain, */*", "\"pong\""),
        ("image/png", ""),
    ] {
        let (_, ping_body) = send("GET /ping", &[("accept", accept)], None);
        assert_eq!(ping_body, pong, "{accept}");
    }
    let (status, action) = send("DELETE /v2/leader", &[], None);
    assert!(status == 0 && action.starts_with(b"Abdicate"));
    let body = r#"{"logger": "ROOT", "level": "debug", "durationSeconds": 60}"#;
    let (_, action) = send("POST /logging", &[], Some(body));
    assert!(action.starts_with(b"SetLogLevel"), "{action:?}");
    for (filter, count) in [
        ("cmd=SLEEP", 1),
        ("cmd=wake", 0),
        ("id=WE", 1),
        ("id=b.", 0),
    ] {
        let (_, apps) = get(state_with_app(web_app()), &format!("/v2/apps?{filter}"));
        assert_eq!(apps["apps"].as_array().unwrap().len(), count, "{filter}");
    }
}

#[test]
fn logging_endpoint_echoes_the_normalized_request() {
    for (body, expected) in [
        (
            json!({"logger": "ROOT", "level": "DEBUG", "durationSeconds": 60, "a": 1}),
            Ok(json!({"logger": "ROOT", "level": "debug", "durationSeconds": 60})),
        ),
        (
            json!({"logger": "x", "level": "warn"}),
            Ok(json!({"logger": "x", "level": "warn"})),
        ),
        (json!({"logger": "x"}), Err("/level")),
        (json!({"logger": "x", "level": "loud"}), Err("/level")),
        (json!({"level": "info"}), Err("/logger")),
    ] {
        let read =
            |response: api::ApiResponse| serde_json::from_slice::<Value>(response.body()).unwrap();
        let actual = match send_request(
            state_with_app(web_app()),
            "POST /logging",
            &[],
            Some(&body.to_string()),
        ) {
            ApiAction::RunInShell(api::ShellAction::SetLogLevel { response, .. }) => {
                Ok(read(response))
            }
            ApiAction::Respond(response) => Err(read(response)["details"][0]["path"].clone()),
            _ => panic!("{body}: expected a log level change or an error"),
        };
        assert_eq!(actual, expected.map_err(Value::from), "{body}");
    }
}
