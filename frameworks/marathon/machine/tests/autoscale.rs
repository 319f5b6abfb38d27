//! Service autoscaling, and the demand that is reported to the cluster autoscaler.

use crate::support;
use crate::support::SchedulerHarness;
use bytes::Bytes;
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};
use tepui_framework_machine::{Scheduler, activity::ActivityKind};
use tepui_marathon_machine::{
    PathId, Settings,
    api::{self, ApiAction, ApiSnapshot},
    autoscale::{Measurements, TaskUsage},
    command::RequestedChange,
    demand,
};
use tepui_model::wire::TaskState;
use tepui_workload::demand::{DrainOutcome, WorkloadDemand};

const AGENT: &str = "cpus:12;mem:4096;disk:1000;ports:[31000-31099]";

/// A scheduler with one agent, driven through its API.
/// A scheduler, and the task whose usage is not reported.
struct World(SchedulerHarness, Option<String>);

impl World {
    fn new(settings: Settings) -> World {
        let mut harness = SchedulerHarness::new(settings);
        harness.cluster.add_agent("a", AGENT, "");
        harness.subscribe();
        World(harness, None)
    }

    /// Returns a world in which this app runs.
    fn with(app: &Value) -> World {
        let mut world = World::new(support::settings());
        world.deploy("POST /v2/apps", app);
        world
    }

    fn request(&mut self, request: &str, body: &Value) -> (u16, Value) {
        let (method, uri) = request.split_once(' ').unwrap();
        let request = http::Request::builder().method(method).uri(uri);
        let request = request.body(Bytes::from(body.to_string())).unwrap();
        let snapshot = ApiSnapshot {
            view: self.0.scheduler.view(),
            leader: None,
            now: self.0.now.wall,
        };
        let (server, client) = Default::default();
        let response = match api::handle(&server, &snapshot, &client, &request) {
            ApiAction::Respond(response) => response,
            ApiAction::Submit(command, render) => {
                let options = if command.force { "force" } else { "" };
                self.0.send_command(command.change, options);
                render(self.0.output.replies.pop().unwrap().1)
            }
            _ => panic!("{uri} needs the shell"),
        };
        let body = serde_json::from_slice(response.body()).unwrap_or_default();
        (response.status().as_u16(), body)
    }

    fn get(&mut self, path: &str) -> Value {
        self.request(&format!("GET {path}"), &Value::Null).1
    }

    #[track_caller]
    fn deploy(&mut self, request: &str, body: &Value) {
        let (status, response) = self.request(request, body);
        assert!(status < 300, "{request}: {response}");
        self.0.run_until_idle();
    }

    fn count(&self) -> u32 {
        self.0.scheduler.view().state.apps["/g/web"].instances
    }

    fn tasks(&self) -> BTreeSet<String> {
        self.0.cluster.tasks.keys().cloned().collect()
    }

    fn reason(&mut self) -> String {
        self.get("/tepui/v1/autoscale/g/web")["reason"].to_string()
    }

    /// Reports the URL's number and the CPU usage of every task. Returns the instance count once the
    /// cluster is idle.
    fn report(&mut self, seconds_later: u64, url: Option<f64>, cpus: Option<f64>) -> u32 {
        self.0.advance(Duration::from_secs(seconds_later));
        let usage = TaskUsage { cpus, mem: None };
        let tasks = self
            .tasks()
            .into_iter()
            .filter(|it| Some(it) != self.1.as_ref());
        let measurements = Measurements {
            app: PathId::new("/g/web"),
            version: self.0.scheduler.view().state.apps["/g/web"].version,
            usage: Some(Ok(tasks.map(|it| (it, usage)).collect())),
            requests_per_second: None,
            url: Some(url.ok_or_else(|| "no response".to_owned())),
        };
        (self.0).send_command(RequestedChange::ReportMeasurements(measurements), "");
        self.0.run_until_idle();
        self.count()
    }

    fn load(&mut self, seconds_later: u64, url: f64) -> u32 {
        self.report(seconds_later, Some(url), None)
    }

    fn demand(&self) -> Vec<WorkloadDemand> {
        demand::report(&self.0.scheduler.view(), self.0.now.wall).workloads
    }
}

/// Returns `base` with the top-level fields of `changes`.
fn with(mut base: Value, changes: Value) -> Value {
    let fields = base.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    base
}

fn autoscale(changes: Value) -> Value {
    let metric = json!({"url": "http://queue.test/length", "target": 10.0});
    let base = json!({"min": 1, "max": 8, "metric": metric, "stabilizationSeconds": 300});
    with(base, changes)
}

fn web(changes: Value) -> Value {
    json!({"id": "/g/web", "cmd": "serve", "instances": 2, "autoscale": autoscale(changes)})
}

fn pod() -> Value {
    let container = |name| {
        let resources = json!({"cpus": 0.5, "mem": 64});
        json!({"name": name, "exec": {"command": {"shell": "serve"}}, "resources": resources})
    };
    json!({"id": "/g/web", "containers": [container("one"), container("two")]})
}

#[test]
fn scales_out_at_once_and_in_to_the_highest_need_of_the_window() {
    let mut world = World::with(&web(json!({})));
    let versions = world.get("/v2/apps/g/web/versions");
    assert_eq!(world.load(0, 21.0), 2);
    assert_eq!(world.load(5, 500.0), 8);
    assert_eq!(world.tasks().len(), 8);
    assert_eq!(world.load(100, 40.0), 8);
    assert_eq!(world.load(100, 0.0), 8);
    assert!(world.reason().contains("low for 300 s"));
    assert_eq!(world.load(110, 0.0), 4);
    assert_eq!(world.load(100, 0.0), 1);
    assert_eq!(world.tasks().len(), 1);

    assert_eq!(world.get("/v2/apps/g/web/versions"), versions);
    let status = world.get("/tepui/v1/autoscale/g/web");
    let text = "/g/web was autoscaled from 2 to 8 instances: the metric is 500 (target 10 per \
                instance); limited by max 8";
    assert_eq!(status["decisions"][0]["text"], text);
    assert_eq!(
        [&status["desired"], &status["decisions"][2]["from"]],
        [1, 4]
    );
    let measurement = json!({"metric": "url", "value": 0.0, "target": 10.0});
    assert_eq!(status["measurements"], json!([measurement]));
    let events = world.0.activity.iter();
    let events: Vec<_> = (events.filter(|it| it.kind == ActivityKind::ServiceAutoscaled)).collect();
    assert_eq!((events.len(), &*events[0].text), (3, text));
}

#[test]
fn a_new_leader_and_a_gap_in_the_measurements_restart_the_window() {
    let mut world = World::with(&web(json!({})));
    assert_eq!(world.load(0, 60.0), 6);
    assert_eq!(world.load(290, 10.0), 6);
    world.0.fail_over();
    assert_eq!(world.load(20, 10.0), 6);
    assert_eq!(world.report(400, None, None), 6);
    assert!(world.reason().contains("is unknown: no response"));
    assert_eq!(world.load(290, 10.0), 6);
    assert_eq!(world.load(20, 10.0), 1);
}

#[test]
fn the_highest_metric_wins_and_new_instances_are_ignored() {
    let mut world = World::with(&web(json!({"cpuPercent": 50})));
    assert_eq!(world.report(0, Some(20.0), Some(1.0)), 2);
    assert!(world.reason().contains("ready for long enough"));
    assert_eq!(world.report(60, Some(20.0), None), 2);
    assert_eq!(world.report(0, Some(30.0), Some(1.0)), 4);
    assert_eq!(world.report(30, Some(30.0), Some(1.0)), 4);
    assert_eq!(world.report(30, Some(50.0), Some(0.5)), 5);
}

#[test]
fn a_missing_metric_prevents_scaling_in_but_not_out() {
    let mut world = World::with(&web(json!({"cpuPercent": 50})));
    assert_eq!(world.report(60, None, Some(1.0)), 4);
    assert!(world.reason().contains("is unknown: no response"));
    assert_eq!(world.report(0, Some(60.0), None), 6);
    for _ in 0..3 {
        assert_eq!(world.report(400, None, Some(0.01)), 6);
    }
}

#[test]
fn an_unreported_instance_prevents_scaling_in_but_not_out() {
    let mut world = World::with(&web(json!({"cpuPercent": 50})));
    world.1 = world.tasks().pop_first();
    for _ in 0..3 {
        assert_eq!(world.report(400, Some(0.0), Some(0.01)), 2);
    }
    assert_eq!(world.report(0, Some(0.0), Some(2.0)), 4);
    assert!(world.reason().contains("unknown for 1 of 2 instances"));
}

#[test]
fn unhealthy_instances_cause_scaling_out_but_not_in() {
    let check =
        json!({"protocol": "COMMAND", "command": {"value": "ok"}, "maxConsecutiveFailures": 0});
    let app = with(
        web(json!({"cpuPercent": 50})),
        json!({"healthChecks": [check]}),
    );
    let mut world = World::with(&app);
    let report_unhealthy = |world: &mut World, cpus: f64| {
        world.0.advance(Duration::from_secs(400));
        for id in world.tasks() {
            let task = world.0.cluster.tasks.get_mut(&id).unwrap();
            for probe in &mut task.probes {
                (probe.success, probe.consecutive_failures) = (false, Some(1));
            }
            world.0.cluster.report_task(&id, None);
        }
        world.0.deliver_status_updates();
        assert_eq!(world.get("/v2/apps/g/web")["app"]["tasksUnhealthy"], 2);
        world.report(0, Some(0.0), Some(cpus))
    };
    for _ in 0..3 {
        assert_eq!(report_unhealthy(&mut world, 0.01), 2);
    }
    assert_eq!(report_unhealthy(&mut world, 1.0), 4);
}

#[test]
fn a_pod_is_measured_as_a_whole_and_keeps_its_count() {
    let mut world = World::new(support::settings());
    let pod = with(pod(), json!({"autoscale": {"max": 5, "cpuPercent": 20}}));
    world.deploy("POST /v2/pods", &pod);
    assert_eq!(world.report(60, None, Some(0.3)), 3);
    world.0.fail_over();
    let before = world.get("/v2/pods/g/web");
    assert_eq!(before["autoscale"]["stabilizationSeconds"], 300);
    world.deploy("PUT /v2/pods/g/web", &pod);
    assert_eq!(world.get("/v2/pods/g/web"), before);
    world.deploy("POST /v2/pods/g/web::scale", &json!({"instances": 4}));
    assert_eq!(world.tasks().len(), 8);
}

#[test]
fn only_a_url_scales_to_and_from_zero() {
    let changes = json!({"min": 0, "cpuPercent": 50, "stabilizationSeconds": 0});
    let mut world = World::with(&web(changes));
    assert_eq!(world.report(0, Some(0.0), Some(0.0)), 0);
    assert_eq!(world.report(0, Some(1.0), None), 1);
}

#[test]
fn deployments_waiting_instances_and_limits_hold_scaling_back() {
    let mut world = World::new(Settings {
        max_instances: 7,
        ..support::settings()
    });
    world.deploy("POST /v2/apps", &with(web(json!({})), json!({"cpus": 3})));
    assert_eq!(world.load(0, 80.0), 2);
    assert!(world.reason().contains("--max_instances"));
    // Four instances fit.
    assert_eq!(world.load(0, 60.0), 6);
    assert_eq!(world.load(0, 70.0), 6);
    assert!(world.reason().contains("waiting to be launched"));
    assert_eq!(world.demand()[0].pending, 2);
    assert_eq!(world.load(301, 30.0), 3);
    world.deploy("PUT /v2/apps/g/web", &json!({"cpus": 100}));
    assert_eq!(world.load(0, 60.0), 3);
    assert!(world.reason().contains("a deployment is running"));
}

#[test]
fn definitions_keep_the_count_and_the_instances() {
    let app = web(json!({}));
    let mut world = World::with(&app);
    assert_eq!(world.load(0, 50.0), 5);
    let (before, tasks) = (world.get("/v2/apps/g/web")["app"].take(), world.tasks());
    assert_eq!(before["autoscale"], app["autoscale"]);
    for (request, body) in [
        ("PUT /v2/apps/g/web", app.clone()),
        ("PUT /v2/apps/g/web?partialUpdate=false", app.clone()),
        ("PATCH /v2/apps/g/web", app.clone()),
        ("PUT /v2/apps", json!([app])),
        ("PUT /v2/groups/g", json!({"apps": [app]})),
        ("PUT /tepui/v1/definitions", json!([app])),
    ] {
        world.deploy(request, &body);
        assert_eq!(world.get("/v2/apps/g/web")["app"], before, "{request}");
    }
    world.deploy("PUT /v2/apps/g/web", &web(json!({"max": 6})));
    assert_eq!(world.tasks(), tasks);
    world.deploy("PUT /v2/apps/g/web", &web(json!({"max": 3})));
    assert!(world.count() == 3 && world.tasks().is_subset(&tasks));
    world.deploy("PUT /v2/apps/g/web", &json!({"cmd": "new"}));
    world.deploy("PUT /v2/apps/g/web", &json!({"version": before["version"]}));
    assert_eq!(world.count(), 3);

    let fixed = with(app, json!({"autoscale": null}));
    world.deploy("PUT /tepui/v1/definitions", &json!([fixed]));
    assert_eq!(world.count(), 2);
    let (status, _) = world.request("GET /tepui/v1/autoscale/g/web", &Value::Null);
    assert_eq!(status, 404);
}

#[test]
fn manual_scaling_lasts_for_a_window_and_zero_suspends() {
    let app = web(json!({"min": 3}));
    let mut world = World::with(&app);
    assert_eq!(world.load(0, 0.0), 3);
    let (status, error) = world.request("PUT /v2/apps/g/web", &json!({"instances": 9}));
    assert!(status == 422 && error.to_string().contains("autoscale.max"));
    let (_, started) = world.request("PUT /v2/apps/g/web", &json!({"instances": 7}));
    let id = started["deploymentId"].as_str().unwrap();
    world.deploy(&format!("DELETE /v2/deployments/{id}"), &Value::Null);
    assert_eq!(world.count(), 3);
    world.deploy("PUT /v2/groups/g", &json!({"scaleBy": 5}));
    assert_eq!(world.load(400, 0.0), 8);
    assert_eq!(world.load(301, 0.0), 3);

    world.deploy("PUT /v2/apps/g/web", &json!({"instances": 0}));
    world.deploy("PUT /v2/apps/g/web", &app);
    assert_eq!(world.load(0, 60.0), 0);
    world.deploy("PUT /v2/apps/g/web", &json!({"instances": 3}));
    assert_eq!(world.load(0, 60.0), 6);
}

#[test]
fn invalid_fields_are_named() {
    let mut world = World::new(support::settings());
    let external = json!({"name": "v", "provider": "dvdi", "options": {"dvdi/driver": "d"}});
    let volume = json!({"containerPath": "v", "mode": "RW", "external": external});
    let volume = json!({"instances": 1, "container": {"type": "MESOS", "volumes": [volume]}});
    let metric = |it| json!({"metric": with(json!({"url": "http://a.test", "target": 1}), it)});
    let none = || json!({});
    for (changes, app, path) in [
        (json!({"cpuPrecent": 1}), none(), "/cpuPrecent"),
        (json!({"min": 9}), none(), "/min"),
        (json!({"max": null}), none(), "/max"),
        (json!({"metric": null}), none(), ""),
        (
            json!({"min": 0, "metric": null, "memPercent": 1}),
            none(),
            "/min",
        ),
        (json!({"memPercent": 0}), none(), "/memPercent"),
        (json!({"cpuPercent": 1}), json!({"cpus": 0}), "/cpuPercent"),
        (
            json!({"requestsPerSecond": 1}),
            json!({"ports": []}),
            "/requestsPerSecond",
        ),
        (metric(json!({"url": "a.test"})), none(), "/metric/url"),
        (
            metric(json!({"jsonPointer": "a.b"})),
            none(),
            "/metric/jsonPointer",
        ),
        (metric(json!({"header": "a"})), none(), "/metric/header"),
        (none(), json!({"daemon": true}), ""),
        (none(), volume, "/max"),
    ] {
        let (status, error) = world.request("POST /v2/apps", &with(web(changes), app));
        let found = (status, error["details"][0]["path"].clone());
        assert_eq!(found, (422, json!(format!("/autoscale{path}"))), "{error}");
    }
}

#[test]
fn demand_follows_placement_drains_and_backoff() {
    let constraints = json!([["hostname", "MAX_PER", "2"]]);
    let app = json!({"id": "/g/web", "cmd": "serve", "instances": 2, "constraints": constraints});
    let mut world = World::with(&app);
    let summary = |world: &World| {
        let workloads = world.demand().into_iter();
        Vec::from_iter(workloads.map(|it| (it.pending, it.placed.len(), it.on_drain)))
    };
    let reported = json!({"workloads": [{
        "name": "/g/web", "role": "*", "accepted_roles": ["*"], "cpus": 1.0, "mem": 128.0,
        "disk": 0.0, "gpus": 0.0, "ports": [0], "may_use_gpu_agents": false,
        "constraints": constraints, "pending": 0, "placed": ["a", "a"], "on_drain": "moves",
    }]});
    assert_eq!(world.get("/tepui/v1/demand"), reported);

    world.0.announce_departure("a", None);
    assert_eq!(summary(&world), [(2, 2, DrainOutcome::Moves)]);
    world.0.cancel_departure("a");
    world.0.advance(Duration::from_secs(20));

    let task = world.tasks().pop_first().unwrap();
    (world.0.cluster).set_task_state(&task, TaskState::TaskFailed, "");
    world.0.deliver_status_updates();
    assert_eq!(summary(&world), [(0, 1, DrainOutcome::Moves)]);
    world.0.advance(Duration::from_secs(2));
    assert_eq!(summary(&world), [(1, 1, DrainOutcome::Moves)]);
    world.0.run_until_idle();

    world.deploy("PUT /v2/apps/g/web", &json!({"cpus": 100}));
    let stays = DrainOutcome::Stays;
    assert_eq!(summary(&world), [(2, 0, stays), (0, 2, stays)]);
}

#[test]
fn demand_describes_pods_daemons_and_volumes() {
    let mut world = World::new(Settings {
        role: "db".into(),
        ..support::settings()
    });
    let resident = |id: &str, persistent: Value| {
        let volume = json!({"containerPath": "v", "mode": "RW", "persistent": persistent});
        let container = json!({"type": "MESOS", "volumes": [volume]});
        json!({"id": id, "cmd": "serve", "disk": 10, "instances": 2, "container": container})
    };
    let definitions = json!([
        {"id": "/daemon", "cmd": "serve", "daemon": true},
        pod(),
        resident("/root", json!({"size": 600})),
        resident("/mount", json!({"size": 600, "type": "mount"})),
    ]);
    world.deploy("POST /tepui/v1/definitions", &definitions);
    let id = world.get("/v2/deployments")[0]["id"].take();
    let path = format!("/v2/deployments/{}?force=true", id.as_str().unwrap());
    world.deploy(&format!("DELETE {path}"), &Value::Null);
    let demand = world.demand();
    let rows = (demand.iter()).map(|it| (&*it.name, it.mem, it.disk, it.pending, it.on_drain));
    let expected = [
        ("/daemon", 128.0, 0.0, 0, DrainOutcome::Daemon),
        ("/g/web", 160.0, 10.0, 0, DrainOutcome::Moves),
        ("/root", 128.0, 610.0, 1, DrainOutcome::Stays),
    ];
    assert_eq!(Vec::from_iter(rows), expected);
}
