//! What clients read of tasks, deployments and what waits: a view made by hand, and Marathon's own words.

use bytes::Bytes;
use http::StatusCode;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tepui_driver_machine::constraint::Agent;
use tepui_marathon_machine::{
    Ask, Deployment, DeploymentId, Instance, InstanceId, Note, PathId, Refusal, Reply, Settings,
    State, Version,
    api::{self, Client, Handled, Present, Server, events},
    command::{Change, Origin},
    update,
    deployment::{Action, ActionKind, Step},
    instance::{Condition, Goal, Health, Place},
    event::Event,
    state::View,
};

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
        draining: None,
        gpus_for_all: false,
        decline_duration: second,
        revive_interval: second,
        launch_timeouts: (second, second),
        kill_retry: second,
        reconcile_interval: second,
        expunge_interval: second,
        new_groups_enforce_role: false,
        lenient_roles: false,
    }
}

/// With one app, `/web`, as a request defines it.
fn state(app: Value) -> State {
    let mut state = State::default();
    state.groups.insert(PathId::root(), Arc::default());
    let ask = Ask {
        change: Change::Create(app.into()),
        force: false,
        dry_run: false,
        queue: false,
        origin: Origin::default(),
    };
    let next = update::next(&state, &settings(), &ask, Version(NOW)).unwrap();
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
        place: Some(Arc::new(Place {
            agent_id: "bafab466-4e4e-451c-8920-2df6c313a3f9-S1".into(),
            agent: Agent::new("127.0.0.1", None, &[]),
            ports: vec![24542],
        })),
        staged_at: Some(Version(NOW + 1000)),
        started_at: Some(Version(NOW + 2000)),
        addresses: vec!["127.0.0.1".into()],
        health: Vec::new(),
        readiness: None,
        check: None,
        reservation: None,
        is_ending: false,
    }
}

fn put(state: &mut State, instance: Instance) {
    let (app, uuid) = (instance.id.app.clone(), instance.id.uuid);
    let instances = state.instances.entry(app).or_default();
    instances.insert(uuid, Arc::new(instance));
}

fn ask(state: State, request: &str, headers: &[(&str, &str)], body: Option<&str>) -> Handled {
    let present = Present {
        view: View {
            state,
            ..View::default()
        },
        leader: Some("127.0.0.1:8080".into()),
        now: Version(NOW + 3000),
    };
    let client = Client {
        address: "127.0.0.1".into(),
        principal: None,
        scheme: "http",
    };
    let (method, uri) = request.split_once(' ').unwrap();
    let mut built = http::Request::builder().method(method).uri(uri);
    for (name, value) in headers {
        built = built.header(*name, *value);
    }
    let body = Bytes::from(body.unwrap_or_default().to_owned());
    let request = built.body(body).unwrap();
    api::handle(&Server::default(), &present, &client, &request)
}

fn get(state: State, path: &str) -> (StatusCode, Value) {
    match ask(state, &format!("GET {path}"), &[], None) {
        Handled::Answer(answer) => {
            let body = serde_json::from_slice(answer.body()).unwrap();
            (answer.status(), body)
        }
        _ => panic!("{path} has no answer"),
    }
}

fn web() -> Value {
    json!({"id": "/web", "cmd": "sleep 1000", "cpus": 0.1, "mem": 16})
}

#[test]
fn a_task_is_shown_as_marathon_shows_it() {
    let mut state = state(web());
    let running = instance(&state, Condition::Running);
    put(&mut state, running);
    let (status, answer) = get(state.clone(), "/v2/apps//web");
    let expected = json!({
        "appId": "/web", "healthCheckResults": [], "host": "127.0.0.1", "id": TASK,
        "ipAddresses": [{"ipAddress": "127.0.0.1", "protocol": "IPv4"}], "ports": [24542],
        "servicePorts": [10000], "slaveId": "bafab466-4e4e-451c-8920-2df6c313a3f9-S1",
        "state": "TASK_RUNNING", "stagedAt": "2026-12-16T17:29:09.518Z",
        "startedAt": "2026-12-16T17:29:10.518Z", "version": "2026-12-16T17:29:08.518Z",
        "localVolumes": [], "role": "*"
    });
    assert_eq!(
        (status, &answer["app"]["tasks"]),
        (StatusCode::OK, &json!([expected]))
    );
    let counts = [
        "tasksStaged",
        "tasksRunning",
        "tasksHealthy",
        "tasksUnhealthy",
    ];
    assert_eq!(
        counts.map(|it| answer["app"][it].as_u64()),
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

    let (_, answer) = get(state, "/v2/apps?embed=apps.taskStats");
    let summary = json!({"stats": {
        "counts": {"staged": 0, "running": 1, "healthy": 0, "unhealthy": 0},
        "lifeTime": {"averageSeconds": 1.0, "medianSeconds": 1.0}
    }});
    let stats = json!({
        "startedAfterLastScaling": summary, "withLatestConfig": summary, "totalSummary": summary
    });
    assert_eq!(answer["apps"][0]["tasksStats"], stats);
    assert_eq!(answer["apps"][0].get("tasks"), None);
}

#[test]
fn tasks_that_have_started_are_not_staging() {
    for (condition, count) in [(Condition::Staging, 1), (Condition::Starting, 0)] {
        let mut state = state(web());
        let staging = instance(&state, condition);
        put(&mut state, staging);
        let (_, answer) = get(state, "/v2/tasks?status=staging");
        assert_eq!(answer["tasks"].as_array().unwrap().len(), count);
    }
}

#[test]
fn of_a_task_that_has_ended_little_is_left() {
    let mut state = state(web());
    let failed = instance(&state, Condition::Failed);
    put(&mut state, failed);
    let (_, answer) = get(state, "/v2/apps/web/tasks");
    let task = &answer["tasks"][0];
    assert_eq!(
        (&task["state"], &task["ports"]),
        (&json!("TASK_FAILED"), &json!([]))
    );
    for gone in ["stagedAt", "startedAt", "version"] {
        assert_eq!(task.get(gone), None, "{gone}");
    }
}

/// What a check has not said yet counts neither way.
#[test]
fn health_is_what_all_checks_say() {
    for (said, healthy, unhealthy) in [
        (&[Some(true), Some(true)][..], 1, 0),
        (&[Some(true), Some(false)], 0, 1),
        (&[Some(true), None], 1, 0),
        (&[None], 0, 0),
    ] {
        let mut state = state(web());
        let mut running = instance(&state, Condition::Running);
        let health = said.iter().map(|alive| Health {
            alive: *alive,
            ..Health::default()
        });
        running.health = health.collect();
        put(&mut state, running);
        let (_, answer) = get(state, "/v2/apps");
        let counts = ["tasksHealthy", "tasksUnhealthy"].map(|it| answer["apps"][0][it].clone());
        assert_eq!(counts, [json!(healthy), json!(unhealthy)], "{said:?}");
    }
}

#[test]
fn a_deployment_is_shown_with_its_step() {
    let mut state = state(web());
    let action = |kind| Step {
        actions: vec![Action {
            kind,
            app: PathId::new("/web"),
        }],
    };
    let id = DeploymentId(7);
    let deployment = Deployment {
        id,
        version: Version(NOW),
        steps: [action(ActionKind::Start), action(ActionKind::Scale)].into(),
        current: 1,
        since: Version(NOW),
        changes: Arc::default(),
        waits_for: BTreeSet::new(),
        deadline: None,
        returns: false,
        back: BTreeMap::new(),
        emptied: BTreeMap::new(),
    };
    state.deployments.insert(id, Arc::new(deployment));
    let (_, answer) = get(state.clone(), "/v2/deployments");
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
    assert_eq!(answer, expected);
    let (_, answer) = get(state, "/v2/apps");
    assert_eq!(
        answer["apps"][0]["deployments"],
        json!([{"id": id.to_string()}])
    );
}

/// What the machine is asked for, and how its replies are answered.
#[test]
fn tasks_are_killed_by_name() {
    let mut state = state(web());
    let running = instance(&state, Condition::Running);
    put(&mut state, running.clone());
    let request = format!("DELETE /v2/apps/web/tasks/{TASK}?wipe=true");
    let Handled::Ask(asked, then) = ask(state.clone(), &request, &[], None) else {
        panic!("nothing is asked");
    };
    let change = Change::Kill {
        instances: vec![running.id.clone()],
        scale: false,
        wipe: true,
    };
    assert_eq!(
        (asked.change, asked.origin.address.as_str()),
        (change, "127.0.0.1")
    );
    let answer = then(Reply::Kills(vec![Arc::new(running)]));
    let body: Value = serde_json::from_slice(answer.body()).unwrap();
    assert_eq!(body["task"]["id"], TASK);
    // An answer at once, since there is nothing to be done.
    for (request, status) in [
        ("DELETE /v2/apps/web/tasks?host=elsewhere", 200),
        ("DELETE /v2/apps/web/tasks/none", 404),
        ("DELETE /v2/apps/none/tasks", 404),
        ("DELETE /v2/apps/web/tasks?scale=true&wipe=true", 400),
        ("POST /v2/tasks/delete?scale=true&wipe=true", 400),
        ("POST /v2/tasks/delete", 422),
    ] {
        match ask(state.clone(), request, &[], Some("{}")) {
            Handled::Answer(answer) => assert_eq!(answer.status(), status, "{request}"),
            _ => panic!("{request} is not answered"),
        }
    }
}

/// Clients are told whether a body could be read.
#[test]
fn what_cannot_be_read_is_told_apart_from_what_does_not_fit() {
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
        let state = state(web());
        let answer = match ask(state.clone(), request, &[], Some(&body.to_string())) {
            Handled::Answer(answer) => answer,
            Handled::Ask(asked, then) => {
                let refused = update::next(&state, &settings(), &asked, Version(NOW + 1));
                then(Reply::Refused(refused.unwrap_err().why))
            }
            _ => panic!("{request} is not answered"),
        };
        let told: Value = serde_json::from_slice(answer.body()).unwrap();
        assert_eq!(answer.status(), 422, "{request} {body}");
        assert_eq!(told["message"], message, "{request} {body}");
        assert!(told["details"][0]["path"].is_string(), "{told}");
    }
}

#[test]
fn a_lock_names_the_deployments_that_hold_it() {
    let state = state(web());
    let body = Some("{\"instances\": 2}");
    let Handled::Ask(_, then) = ask(state, "PUT /v2/apps/web", &[], body) else {
        panic!("nothing is asked");
    };
    let answer = then(Reply::Refused(Refusal::Locked(vec![DeploymentId(7)])));
    let body: Value = serde_json::from_slice(answer.body()).unwrap();
    let ids = json!([{"id": "00000000-0000-0000-0000-000000000007"}]);
    assert_eq!(
        (answer.status(), &body["deployments"]),
        (StatusCode::CONFLICT, &ids)
    );
}

/// What an event is on the wire, and as JSON.
fn event(event: Event, heavy: Option<&State>) -> (String, Value) {
    let note = Note {
        at: Version(NOW),
        event,
    };
    let frame = String::from_utf8(events::frame(&"7-42", &note, heavy)).unwrap();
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
fn events_are_told_as_marathon_tells_them() {
    let state = state(web());
    let running = Arc::new(instance(&state, Condition::Running));
    let status = Event::Status(running.clone(), "TASK_RUNNING", String::new());
    let at = "2026-12-16T17:29:08.518Z";
    let expected = json!({
        "slaveId": "bafab466-4e4e-451c-8920-2df6c313a3f9-S1", "taskId": TASK,
        "taskStatus": "TASK_RUNNING", "message": "", "appId": "/web", "host": "127.0.0.1",
        "ipAddresses": [{"ipAddress": "127.0.0.1", "protocol": "IPv4"}], "ports": [24542],
        "version": at, "eventType": "status_update_event", "timestamp": at
    });
    assert_eq!(
        event(status, None),
        ("status_update_event".into(), expected)
    );

    let mut scheduled = Instance::clone(&running);
    (scheduled.place, scheduled.incarnation) = (None, 0);
    let changed = Event::InstanceChanged(Arc::new(scheduled), Condition::Scheduled);
    let expected = json!({
        "instanceId": "web.instance-52116080-fa3f-11f1-88e3-0242756fca6a",
        "condition": "Scheduled", "runSpecId": "/web", "agentId": null, "host": null,
        "runSpecVersion": at, "timestamp": at, "eventType": "instance_changed_event"
    });
    assert_eq!(event(changed, None).1, expected);
}

/// Clients from before Marathon 1.7 look for apps in the plan.
#[test]
fn plans_are_heavy_for_those_who_ask() {
    let state = state(web());
    let deployment = Arc::new(Deployment {
        id: DeploymentId(7),
        version: state.version,
        steps: Arc::default(),
        current: 0,
        since: Version(NOW),
        changes: Arc::default(),
        waits_for: BTreeSet::new(),
        deadline: None,
        returns: false,
        back: BTreeMap::new(),
        emptied: BTreeMap::new(),
    });
    let done = Event::Deployed(deployment);
    let (_, light) = event(done.clone(), None);
    assert_eq!(
        (light["plan"].get("target"), &light["plan"]["steps"]),
        (None, &json!([]))
    );
    let (_, heavy) = event(done, Some(&state));
    assert_eq!(heavy["plan"]["target"]["apps"][0]["id"], "/web");
}

#[test]
fn plans_have_the_form_that_a_client_names() {
    for (query, is_heavy) in [
        ("", false),
        ("?plan-format=light", false),
        ("?plan-format=heavy", true),
        ("?plan-format=other", false),
    ] {
        let stream = [("accept", "text/event-stream")];
        let request = format!("GET /v2/events{query}");
        match ask(state(web()), &request, &stream, None) {
            Handled::Events(filter) => assert_eq!(filter.is_heavy, is_heavy, "{query}"),
            _ => panic!("{query} is no stream"),
        }
    }
}

/// Pages hold a row for each app, and hear of those alone that have changed.
#[test]
fn pages_are_told_what_is_different() {
    let read = |told: Vec<u8>| serde_json::from_slice::<Value>(&told).unwrap();
    let mut view = View {
        state: state(json!({"id": "/web", "cmd": "true", "instances": 2})),
        ..View::default()
    };
    let still = view.state.apps.get("/web").unwrap().clone();
    view.state.apps.insert(PathId::new("/still"), still);
    let all = read(api::ui_stream::page(&view, Version(1500), false));
    assert_eq!(all["apps"].as_array().unwrap().len(), 2);
    assert_eq!((&all["at"], &all["groups"]), (&json!(1.5), &json!(["/"])));
    assert_eq!(api::ui_stream::change(&view, &view.clone(), Version(0)), None);

    let before = view.clone();
    let running = instance(&view.state, Condition::Running);
    put(&mut view.state, running);
    view.state.apps.remove(&PathId::new("/still"));
    let told = read(api::ui_stream::change(&before, &view, Version(2000)).unwrap());
    let row = &told["apps"][0];
    assert_eq!((&row["id"], &row["running"]), (&json!("/web"), &json!(1)));
    assert_eq!(told["apps"].as_array().unwrap().len(), 1);
    assert_eq!(told["gone"], json!(["/still"]));
    assert_eq!(told.get("groups"), None);
}

/// What there was once is answered with what to do instead; what only the process can do is left to it.
#[test]
fn what_is_about_the_process_has_its_answers() {
    let send = |request: &str, headers: &[(&str, &str)], body: Option<&str>| match ask(
        state(web()),
        request,
        headers,
        body,
    ) {
        Handled::Answer(answer) => (answer.status().as_u16(), answer.into_body()),
        Handled::Process(process) => (0, format!("{process:?}").into()),
        _ => panic!("{request} is no question"),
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
    // Of whatever a request says that it is, also when it has no body.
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
    for (accepted, pong) in [
        ("*/*", "pong"),
        ("text/html, */*", "pong"),
        ("application/json, text/plain, */*", "\"pong\""),
        ("image/png", ""),
    ] {
        let (_, said) = send("GET /ping", &[("accept", accepted)], None);
        assert_eq!(said, pong, "{accepted}");
    }
    let (status, process) = send("DELETE /v2/leader", &[], None);
    assert!(status == 0 && process.starts_with(b"Abdicate"));
    let body = r#"{"logger": "ROOT", "level": "debug", "durationSeconds": 60}"#;
    let (_, process) = send("POST /logging", &[], Some(body));
    assert!(process.starts_with(b"Log"), "{process:?}");
    for (selected, count) in [
        ("cmd=SLEEP", 1),
        ("cmd=wake", 0),
        ("id=WE", 1),
        ("id=b.", 0),
    ] {
        let (_, apps) = get(state(web()), &format!("/v2/apps?{selected}"));
        assert_eq!(apps["apps"].as_array().unwrap().len(), count, "{selected}");
    }
}

#[test]
fn what_is_logged_is_answered_as_it_was_understood() {
    for (body, understood) in [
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
        let read = |answer: api::Answer| serde_json::from_slice::<Value>(answer.body()).unwrap();
        let found = match ask(state(web()), "POST /logging", &[], Some(&body.to_string())) {
            Handled::Process(api::Process::Log { answer, .. }) => Ok(read(answer)),
            Handled::Answer(answer) => Err(read(answer)["details"][0]["path"].clone()),
            _ => panic!("{body} is no question"),
        };
        assert_eq!(found, understood.map_err(Value::from), "{body}");
    }
}
