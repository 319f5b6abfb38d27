//! The table follows tasks, the records of `tepui-marathon`, hosts and balancers.

use prost::Message;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tepui_endpoints::{
    EndpointState::{self, *},
    EndpointTracker, Framework, Masters, Selection, Service, Table, Update,
    balancer::{self, Ack, Routes},
    traffic::History,
};
use tepui_model::{
    id::AgentId,
    probes::ProbeStatus,
    wire::{self, TaskState},
};
use tepui_protocol::log::{self, operation::Kind};
use tepui_state::{ClusterState, master_variables};

const VERSION: &str = "2026-01-01T00:00:00.000Z";

struct Cluster {
    state: ClusterState,
    down: BTreeSet<AgentId>,
    tracker: EndpointTracker,
    revision: u64,
}

fn instance(number: u32) -> String {
    format!("shop_web.instance-{number}")
}

fn task_id(number: u32) -> String {
    format!("{}._app.1", instance(number))
}

impl Cluster {
    /// Returns a cluster with the agents `1` and `2`, and the app `/shop/web` without tasks.
    fn new() -> Cluster {
        let mut cluster = Cluster {
            state: ClusterState::new(),
            down: BTreeSet::new(),
            tracker: EndpointTracker::new(7),
            revision: 0,
        };
        for id in ["1", "2"] {
            let info = wire::AgentInfo {
                hostname: format!("host{id}"),
                ..Default::default()
            };
            let agent = Some(log::Agent {
                agent_id: id.into(),
                state: log::AgentState::Admitted.into(),
                address: format!("10.0.0.{id}:5051"),
                info_payload: info.encode_to_vec().into(),
                ..Default::default()
            });
            cluster.apply(Kind::PutAgent(Box::new(log::PutAgent { agent })));
        }
        let info = wire::FrameworkInfo {
            name: "marathon".into(),
            user: "root".into(),
            ..Default::default()
        };
        let framework = Some(log::Framework {
            framework_id: "F".into(),
            info_payload: info.encode_to_vec().into(),
            ..Default::default()
        });
        cluster.apply(Kind::PutFramework(Box::new(log::PutFramework {
            framework,
        })));
        cluster.set("marathon/framework", "F");
        let definition = json!({
            "instances": 2, "version": VERSION, "labels": {"team": "shop"}, "env": {"PASSWORD": "x"},
            "portDefinitions": [{"port": 10000, "name": "http", "protocol": "tcp"}],
        });
        cluster.set(
            &format!("marathon/rows/definitions/shop/web@{VERSION}"),
            definition,
        );
        cluster.set("marathon/rows/apps/shop/web", json!({"version": VERSION}));
        cluster
    }

    fn apply(&mut self, kind: Kind) {
        self.state
            .apply(&log::Operation { kind: Some(kind) })
            .unwrap();
        self.update();
    }

    fn update(&mut self) {
        self.tracker
            .update(&self.state, &self.down, &Masters::default());
    }

    fn set(&mut self, name: &str, value: impl ToString) {
        self.revision += 1;
        let variable = Some(log::Variable {
            name: name.into(),
            value: value.to_string().into(),
            version: self.revision,
            ..Default::default()
        });
        self.apply(Kind::PutVariable(
            log::PutVariable {
                variable,
                ..Default::default()
            }
            .into(),
        ));
    }

    fn remove(&mut self, name: &str) {
        self.revision += 1;
        let (name, revision) = (name.into(), self.revision);
        self.apply(Kind::RemoveVariable(log::RemoveVariable {
            name,
            revision,
            ..Default::default()
        }));
    }

    fn set_instance(&mut self, number: u32, mut record: Value) {
        record["incarnation"] = json!(1);
        self.set(
            &format!("marathon/rows/instances/{}", instance(number)),
            record,
        );
    }

    /// Launches instance `number` on the agent with that ID.
    fn launch(&mut self, number: u32, probes: Value) {
        self.set_instance(number, json!({}));
        self.stage(&task_id(number), number, probes, Value::Null);
        self.report(number, TaskState::TaskRunning, log::TaskStatus::default());
    }

    fn stage(&mut self, task_id: &str, agent: u32, probes: Value, container: Value) {
        let info: wire::TaskInfo = tepui_proto::json::from_value(&json!({
            "name": "web.shop", "task_id": {"value": task_id}, "agent_id": {"value": agent.to_string()},
            "probes": probes, "container": container,
            "command": {"environment": {"variables": [{"name": "MARATHON_APP_VERSION", "value": VERSION}]}},
            "discovery": {"visibility": "FRAMEWORK", "ports": {"ports": [{"number": 31000, "name": "http"}]}},
        }))
        .unwrap();
        let task = Some(log::Task {
            framework_id: "F".into(),
            task_id: task_id.to_owned(),
            agent_id: agent.to_string(),
            state: TaskState::TaskStaging.into(),
            task_info_payload: info.encode_to_vec().into(),
            ..Default::default()
        });
        self.apply(Kind::LaunchTask(Box::new(log::LaunchTask {
            task,
            ..Default::default()
        })));
    }

    fn report(&mut self, number: u32, state: TaskState, status: log::TaskStatus) {
        self.report_task(task_id(number), state, status);
    }

    fn report_task(&mut self, task_id: String, state: TaskState, status: log::TaskStatus) {
        self.revision += 1;
        self.apply(Kind::UpdateTask(Box::new(log::UpdateTask {
            framework_id: "F".into(),
            task_id,
            status: Some(log::TaskStatus {
                state: state.into(),
                uuid: u128::from(self.revision).to_le_bytes().to_vec().into(),
                ..status
            }),
            latest_state: None,
            unreachable: state == TaskState::TaskUnreachable,
        })));
    }

    fn with_two_tasks() -> Cluster {
        let mut cluster = Cluster::new();
        cluster.launch(1, json!([]));
        cluster.launch(2, json!([]));
        cluster
    }

    fn set_down(&mut self, agents: &[&str]) -> Vec<EndpointState> {
        self.down = agents.iter().map(|it| AgentId::from(*it)).collect();
        self.update();
        self.states()
    }

    fn states(&self) -> Vec<EndpointState> {
        self.tracker
            .table()
            .tasks
            .values()
            .map(|it| it.state)
            .collect()
    }

    fn service(&self) -> &Service {
        &self.tracker.table().services["F//shop/web"]
    }

    fn add_balancer(&mut self, name: &str) {
        let routes = Routes {
            services: [self.service().key.clone()].into(),
            ..Routes::default()
        };
        self.set(&balancer::routes_variable(name), json!(routes));
    }

    fn acknowledge(&mut self, name: &str, pending: &[u32]) {
        let pending = pending.iter().map(|it| task_id(*it).into()).collect();
        let ack = Ack {
            version: self.tracker.table().version,
            pending,
        };
        self.set(&balancer::ack_variable(name), json!(ack));
    }

    fn drained(&self) -> usize {
        self.tracker
            .drain_state()
            .status_since(None, "F")
            .unwrap()
            .drained
            .len()
    }
}

#[test]
fn task_is_ready_once_its_checks_pass() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.service().ports[0].service_port, Some(10000));
    cluster.launch(
        1,
        json!([{"name": "health", "health": true}, {"name": "ready", "until_success": true}]),
    );
    for (healthy, success, expected) in [
        (None, true, Starting),
        (Some(true), false, Starting),
        (Some(true), true, Ready),
        (Some(false), true, Starting),
    ] {
        let probe_statuses = vec![ProbeStatus {
            name: "ready".into(),
            success,
            ..Default::default()
        }];
        cluster.report(
            1,
            TaskState::TaskRunning,
            log::TaskStatus {
                healthy,
                probe_statuses,
                ..Default::default()
            },
        );
        assert_eq!(cluster.states(), [expected]);
    }
    let task = cluster.tracker.table().tasks.values().next().unwrap();
    assert_eq!(
        task.endpoints[0].socket_address().to_string(),
        "10.0.0.1:31000"
    );
    assert_eq!(task.labels(cluster.service())["team"], "shop");
}

#[test]
fn task_keeps_the_checks_of_its_own_version() {
    let mut cluster = Cluster::with_two_tasks();
    let paths = ["/a", "/a", "/b", "/c", "/c"];
    for (day, path) in (1..).zip(paths) {
        let version = format!("2026-02-0{day}T00:00:00.000Z");
        let labels = json!({"Check_HTTP": path, "release": version});
        let definition =
            json!({"version": version, "healthChecks": [{"path": path}], "labels": labels});
        cluster.set(
            &format!("marathon/rows/definitions/shop/web@{version}"),
            definition,
        );
        cluster.set("marathon/rows/apps/shop/web", json!({"version": version}));
    }
    assert_eq!(cluster.service().earlier_checks.len(), 3);
    let first_of_february = 1_769_904_000_000_i64;
    for (day, path) in (0..).zip(paths) {
        cluster.set_instance(1, json!({"version": first_of_february + day * 86_400_000}));
        let task = cluster.tracker.table().tasks.values().next().unwrap();
        let (checks, labels) = task.checks(cluster.service());
        assert_eq!(
            (&checks[0]["path"], &*labels["Check_HTTP"]),
            (&json!(path), path)
        );
    }
}

#[test]
fn dead_hosts_are_withdrawn_but_never_the_last_endpoints() {
    let mut cluster = Cluster::with_two_tasks();
    assert_eq!(cluster.set_down(&["1"]), [Unreachable, Ready]);
    assert_eq!(cluster.tracker.table().agents.len(), 1);
    assert_eq!(cluster.set_down(&["1", "2"]), [Ready, Ready]);
    assert_eq!(cluster.set_down(&["2"]), [Ready, Unreachable]);
    assert_eq!(cluster.set_down(&[]), [Ready, Ready]);
}

#[test]
fn tasks_of_an_agent_that_kills_them_are_draining() {
    let mut cluster = Cluster::with_two_tasks();
    let state = wire::DrainState::Draining.into();
    cluster.apply(Kind::SetAgentActivation(log::SetAgentActivation {
        agent_id: "1".into(),
        deactivated: true,
        drain: Some(log::DrainInfo {
            state,
            ..Default::default()
        }),
    }));
    assert_eq!(cluster.states(), [Draining, Ready]);
}

#[test]
fn task_without_an_instance_serves_until_its_scheduler_decides() {
    let mut cluster = Cluster::with_two_tasks();
    cluster.remove(&format!("marathon/rows/instances/{}", instance(1)));
    assert_eq!(cluster.states(), [Ready, Ready]);
}

#[test]
fn abandoned_task_stays_only_until_it_is_replaced() {
    let mut cluster = Cluster::new();
    cluster.launch(1, json!([]));
    cluster.report(1, TaskState::TaskUnreachable, log::TaskStatus::default());
    cluster.remove(&format!("marathon/rows/instances/{}", instance(1)));
    assert_eq!(cluster.states(), [Ready]);
    cluster.launch(2, json!([]));
    assert_eq!(cluster.states(), [Ready]);
    cluster.report(2, TaskState::TaskFailed, log::TaskStatus::default());
    assert_eq!(cluster.states(), []);
}

#[test]
fn balancers_that_share_an_address_list_it_once() {
    let mut cluster = Cluster::with_two_tasks();
    cluster.add_balancer("without-address");
    let key = cluster.service().key.clone();
    for (name, address, expected) in [
        ("a", "10.0.0.9", &["10.0.0.9"][..]),
        ("b", "10.0.0.9", &["10.0.0.9"]),
        ("b", "edge2", &["10.0.0.9", "edge2"]),
    ] {
        let routes = json!({"services": [key], "address": address});
        cluster.set(&balancer::routes_variable(name), routes);
        assert_eq!(cluster.service().balancer_addresses, expected);
    }
}

#[test]
fn task_is_drained_once_every_live_balancer_has_released_it() {
    let mut cluster = Cluster::with_two_tasks();
    for name in ["a", "b", "dead"] {
        cluster.add_balancer(name);
        cluster.acknowledge(name, &[]);
    }
    cluster.set_instance(1, json!({"goal": "Decommissioned"}));
    assert_eq!(
        (cluster.states(), cluster.drained()),
        (vec![Draining, Ready], 0)
    );
    cluster.acknowledge("a", &[]);
    cluster.acknowledge("b", &[1]);
    cluster.remove(&balancer::routes_variable("dead"));
    assert_eq!(cluster.drained(), 0, "b has a request in flight");
    cluster.acknowledge("b", &[]);
    assert_eq!(cluster.drained(), 1);

    // A new leader knows the balancers at once, but not what they have applied.
    cluster.tracker = EndpointTracker::new(8);
    cluster.update();
    assert_eq!(
        (cluster.service().balancers.len(), cluster.drained()),
        (2, 0)
    );
}

#[test]
fn victim_of_preemption_is_released_by_its_balancers() {
    let mut cluster = Cluster::with_two_tasks();
    cluster.add_balancer("a");
    cluster.acknowledge("a", &[]);
    let variable = Some(log::Variable {
        principal: master_variables::OWNER.into(),
        name: master_variables::victim_variable("F", &task_id(1)),
        version: 1,
        ..Default::default()
    });
    cluster.apply(Kind::PutVariable(Box::new(log::PutVariable {
        variable,
        ..Default::default()
    })));
    assert_eq!(cluster.states(), [Draining, Ready]);
    assert_eq!(cluster.tracker.released_victims(), []);
    cluster.acknowledge("a", &[1]);
    assert_eq!(cluster.tracker.released_victims(), []);
    cluster.acknowledge("a", &[]);
    let released = [("F".into(), task_id(1).into())];
    assert_eq!(cluster.tracker.released_victims(), released);
}

#[test]
fn deleted_app_keeps_its_labels_until_its_last_task_has_ended() {
    let mut cluster = Cluster::new();
    cluster.launch(1, json!([]));
    cluster.add_balancer("a");
    cluster.remove("marathon/rows/apps/shop/web");
    cluster.tracker = EndpointTracker::new(8);
    cluster.update();
    assert_eq!(cluster.service().labels["team"], "shop");
    cluster.report(1, TaskState::TaskKilled, log::TaskStatus::default());
    assert!(cluster.tracker.table().services.is_empty());
    assert_eq!(*cluster.tracker.drain_state(), Default::default());
}

#[test]
fn client_gets_only_what_has_changed_and_no_definition_unless_allowed() {
    struct Owner;
    impl Selection for Owner {
        fn has_definitions(&self, _: &Framework) -> bool {
            true
        }
    }
    let over_the_wire =
        |it: Update| serde_json::from_str::<Update>(&json!(it).to_string()).unwrap();
    let mut cluster = Cluster::with_two_tasks();
    let before = cluster.tracker.table().clone();
    assert!(!json!(before.snapshot(&())).to_string().contains("PASSWORD"));
    assert!(
        json!(before.snapshot(&Owner))
            .to_string()
            .contains("PASSWORD")
    );
    let mut copy = Table::default();
    copy.replace(over_the_wire(before.snapshot(&())));

    cluster.set("unrelated", "x");
    assert_eq!(cluster.tracker.table().version, before.version);
    cluster.report(1, TaskState::TaskKilled, log::TaskStatus::default());
    let update = cluster.tracker.table().update_since(&before, &());
    assert_eq!(
        (
            update.tasks.len(),
            update.services.len(),
            update.removed_tasks.len()
        ),
        (0, 0, 1)
    );
    copy.apply(over_the_wire(update));
    assert_eq!(
        json!(copy.snapshot(&())),
        json!(cluster.tracker.table().snapshot(&()))
    );
}

const POD: &str = "pod.instance-0193b5a0-7c00-7000-8000-000000000001";

impl Cluster {
    fn report_container(&mut self, name: &str, state: TaskState, healthy: Option<bool>) {
        let ip = json!({"network_infos": [{"ip_addresses": [{"ip_address": "192.168.0.5"}]}]});
        let container: wire::ContainerStatus = tepui_proto::json::from_value(&ip).unwrap();
        let status = log::TaskStatus {
            healthy,
            container_status_payload: container.encode_to_vec().into(),
            ..Default::default()
        };
        self.report_task(format!("{POD}.{name}.1"), state, status);
    }

    fn set_pod_instance(&mut self, goal: &str) {
        let containers = ["web", "init", "admin"].map(|name| json!({"name": name}));
        let record = json!({"incarnation": 1, "goal": goal, "containers": containers});
        self.set(&format!("marathon/rows/instances/{POD}"), record);
    }

    /// Returns a cluster with a staging instance of the pod `/pod`, on a container network.
    fn with_pod() -> Cluster {
        let mut cluster = Cluster::new();
        let pod = json!({
            "version": VERSION, "labels": {"HAPROXY_GROUP": "external"}, "scaling": {"instances": 1},
            "containers": [
                {"endpoints": [{"name": "http"}]},
                {
                    "endpoints": [{"name": "admin", "labels": {"HAPROXY_0_VHOST": "a", "HAPROXY_PORT": "1"}}],
                    "healthCheck": {"http": {"endpoint": "admin", "path": "/ok"}, "intervalSeconds": 5},
                },
            ],
        });
        let record = json!({"pod": pod, "instances": "pod"});
        cluster.set(&format!("marathon/rows/definitions/pod@{VERSION}"), record);
        cluster.set("marathon/rows/apps/pod", json!({"version": VERSION}));
        cluster.set_pod_instance("Running");
        let network = json!({"name": "overlay", "port_mappings": [{"host_port": 31000, "container_port": 80}]});
        let executor = json!({"executor_id": {"value": "e"}, "container": {"type": "MESOS", "network_infos": [network]}});
        let executor: wire::ExecutorInfo = tepui_proto::json::from_value(&executor).unwrap();
        let mut executor = Some(log::Executor {
            framework_id: "F".into(),
            agent_id: "1".into(),
            executor_id: "e".into(),
            executor_info_payload: executor.encode_to_vec().into(),
            ..Default::default()
        });
        for (name, ports, probes) in [
            ("web", json!([{"number": 31000, "name": "http"}]), json!([])),
            ("init", json!([]), json!([])),
            (
                "admin",
                json!([{"number": 81, "name": "admin"}]),
                json!([{"name": "h", "health": true}]),
            ),
        ] {
            let task_id = format!("{POD}.{name}.1");
            let info: wire::TaskInfo = tepui_proto::json::from_value(&json!({
                "name": name, "task_id": {"value": task_id}, "agent_id": {"value": "1"},
                "probes": probes, "container": {"type": "MESOS"},
                "discovery": {"visibility": "FRAMEWORK", "name": "pod", "ports": {"ports": ports}},
            }))
            .unwrap();
            let task = Some(log::Task {
                framework_id: "F".into(),
                task_id,
                agent_id: "1".into(),
                executor_id: "e".into(),
                state: TaskState::TaskStaging.into(),
                task_info_payload: info.encode_to_vec().into(),
                ..Default::default()
            });
            let executor = executor.take();
            cluster.apply(Kind::LaunchTask(Box::new(log::LaunchTask {
                task,
                executor,
                ..Default::default()
            })));
        }
        cluster
    }
}

#[test]
fn pod_instance_is_one_row_that_is_ready_when_all_its_containers_are() {
    let mut cluster = Cluster::with_pod();
    cluster.report_container("web", TaskState::TaskRunning, None);
    cluster.report_container("admin", TaskState::TaskRunning, None);
    assert_eq!(cluster.states(), []);
    cluster.report_container("init", TaskState::TaskFinished, None);
    assert_eq!(cluster.states(), [Starting]);
    cluster.report_container("admin", TaskState::TaskRunning, Some(true));
    assert_eq!(cluster.states(), [Ready]);

    let table = cluster.tracker.table();
    let row = table.tasks.values().next().unwrap();
    assert_eq!((&*row.id, &*row.name), (&*format!("{POD}.1"), "pod"));
    let endpoints = row.endpoints.iter();
    let endpoints = endpoints.map(|it| format!("{} {}", it.index, it.socket_address()));
    assert_eq!(
        Vec::from_iter(endpoints),
        ["0 10.0.0.1:31000", "1 192.168.0.5:81"]
    );
    assert_eq!((&row.host_ports[..], row.is_checked), (&[31000][..], false));
    let service = &table.services[&row.service];
    let labels =
        json!({"HAPROXY_GROUP": "external", "HAPROXY_1_VHOST": "a", "HAPROXY_1_PORT": "1"});
    assert_eq!((&*service.name, json!(service.labels)), ("/pod", labels));
    let check =
        json!({"protocol": "MESOS_HTTP", "portIndex": 1, "path": "/ok", "intervalSeconds": 5});
    assert_eq!(service.health_checks, [check]);

    cluster.set_pod_instance("Decommissioned");
    assert_eq!(cluster.states(), [Draining]);
    cluster.set_pod_instance("Running");
    assert_eq!(cluster.states(), [Ready]);
    cluster.report_container("admin", TaskState::TaskFailed, None);
    assert_eq!(cluster.states(), [Draining]);
    cluster.report_container("web", TaskState::TaskKilled, None);
    assert_eq!(cluster.states(), []);
}

#[test]
fn routes_name_their_ports_by_index() {
    let routes = |ports: Value| {
        let ports = ports.as_array().unwrap().iter();
        Value::from_iter(ports.map(|port| json!({"host": "a.test", "port": port})))
    };
    let mappings =
        json!([{"containerPort": 80, "servicePort": 81}, {"containerPort": 81, "name": "b"}]);
    let endpoints = json!([{"name": "a", "hostPort": 80}, {"name": "b", "hostPort": 81}]);
    let routes = routes(json!([null, "b", 81, 80, 82]));
    for definition in [
        json!({"routes": routes, "portDefinitions": [{"port": 80}, {"port": 81, "name": "b"}]}),
        json!({"routes": routes, "container": {"portMappings": mappings}}),
        json!({"instances": "pod", "pod": {
            "routes": routes, "scaling": {"instances": 1}, "containers": [{"endpoints": endpoints}],
        }}),
    ] {
        let mut cluster = Cluster::with_two_tasks();
        cluster.set("marathon/rows/definitions/shop/web@2", &definition);
        cluster.set("marathon/rows/apps/shop/web", json!({"version": "2"}));
        let indexes = cluster.service().routes.iter().map(|it| it.port_index);
        let expected = [Some(0), Some(1), Some(1), Some(0), None];
        assert_eq!(Vec::from_iter(indexes), expected, "{definition}");
    }
}

const CANARY: &str = "marathon/rows/canaries/shop/web";

#[test]
fn canary_without_weight_is_not_ready_until_it_is_promoted() {
    let mut cluster = Cluster::with_two_tasks();
    cluster.set_instance(2, json!({"version": 9}));
    cluster.set(CANARY, json!({"version": 9, "weight": 10}));
    assert_eq!(cluster.states(), [Ready, Ready]);
    assert_eq!(cluster.service().canary.unwrap().weight, 10);
    cluster.set(CANARY, json!({"version": 9, "weight": 0}));
    assert_eq!(cluster.states(), [Ready, Starting]);
    assert_eq!(cluster.set_down(&["1", "2"]), [Ready, Unreachable]);
    cluster.set_down(&[]);
    cluster.remove(CANARY);
    assert_eq!(cluster.states(), [Ready, Ready]);
    assert_eq!(cluster.service().canary, None);
}

#[test]
fn canary_without_a_record_is_known_by_the_version_of_its_task() {
    const VERSION_MS: i64 = 1_767_225_600_000;
    let mut cluster = Cluster::with_two_tasks();
    cluster.set(CANARY, json!({"version": VERSION_MS, "weight": 0}));
    cluster.remove(&format!("marathon/rows/instances/{}", instance(2)));
    assert_eq!(cluster.states(), [Ready, Starting]);
    cluster.set(CANARY, json!({"version": VERSION_MS + 1, "weight": 0}));
    assert_eq!(cluster.states(), [Ready, Ready]);
}

#[test]
fn stateful_instance_is_listed_once_its_address_is_known() {
    let overlay = json!({"type": "MESOS", "network_infos": [{"name": "overlay"}]});
    for (container, while_staging) in [(Value::Null, &[Starting][..]), (overlay, &[])] {
        let mut cluster = Cluster::new();
        let instance = "shop_web.instance-0193b5a0-7c00-8000-8000-000000000002";
        let (record, id) = (
            format!("marathon/rows/instances/{instance}"),
            format!("{instance}._app.1"),
        );
        cluster.set(&record, json!({"incarnation": 1}));
        cluster.stage(&id, 1, json!([]), container);
        assert_eq!(cluster.states(), while_staging);
        cluster.report_task(id.clone(), TaskState::TaskRunning, Default::default());
        let index = |it: &Cluster| it.tracker.table().tasks.values().next().unwrap().index;
        assert_eq!((cluster.states(), index(&cluster)), (vec![Ready], Some(2)));
        cluster.report_task(id, TaskState::TaskUnreachable, Default::default());
        assert_eq!(index(&cluster), Some(2));
        cluster.remove(&record);
        assert_eq!(index(&cluster), None);
    }
}

#[test]
fn pre_deploy_task_is_not_listed() {
    let mut cluster = Cluster::new();
    let id = "shop_web_preDeploy.instance-1._app.1";
    cluster.stage(id, 1, json!([]), Value::Null);
    cluster.report_task(id.to_owned(), TaskState::TaskRunning, Default::default());
    assert_eq!(cluster.states(), []);
    assert_eq!(cluster.tracker.table().services.len(), 1);
}

impl Cluster {
    /// Reports the totals of version 1000, of which a tenth are errors, at 7 ms each.
    fn report_traffic(&mut self, history: &mut History, now: u64, report: (&str, u64, u64)) {
        let (name, series, requests) = report;
        let traffic = json!([{
            "service": "F//shop/web", "version": 1000, "series": series,
            "requests": requests, "errors": requests / 10, "total_ms": requests * 7,
        }]);
        self.set(&balancer::traffic_variable(name), traffic);
        history.update(&self.state, self.tracker.table(), now);
    }

    fn traffic(&self, history: &History, since: u64, now: u64) -> Value {
        history.render(self.tracker.table(), &(), since, now)
    }
}

#[test]
fn traffic_adds_up_the_increases_of_all_balancers() {
    let (mut cluster, mut history) = (Cluster::new(), History::new(3000));
    for (now, report) in [
        (3000, ("a", 1, 5000)),
        (3000, ("b", 1, 0)),
        (3003, ("a", 1, 5100)),
        (3004, ("b", 1, 50)),
        // The balancer has restarted.
        (3033, ("a", 2, 30)),
    ] {
        cluster.report_traffic(&mut history, now, report);
    }
    // It has lost its lease, and reports the same totals again.
    cluster.remove(&balancer::traffic_variable("b"));
    history.update(&cluster.state, cluster.tracker.table(), 3040);
    cluster.report_traffic(&mut history, 3041, ("b", 1, 50));
    let point = |at, requests: f64, errors: f64, latency: Option<f64>| json!({"at": at, "requests_per_second": requests, "errors_per_second": errors, "latency_ms": latency});
    let points = [
        point(3000, 10.0, 1.0, Some(7.0)),
        point(3015, 0.0, 0.0, None),
        point(3030, 2.0, 0.2, Some(7.0)),
    ];
    let version = json!({"version": "1970-01-01T00:00:01.000Z", "requests": 180, "errors": 18, "points": points});
    let expected = json!({"versions": [version], "since": 3000, "step": 15});
    assert_eq!(cluster.traffic(&history, 0, 3050), expected);
    assert_eq!(
        cluster.traffic(&history, 3006, 3050)["versions"][0]["requests"],
        30
    );
    assert_eq!(
        cluster.traffic(&history, u64::MAX, 3050)["versions"],
        json!([])
    );

    struct Nothing;
    impl Selection for Nothing {
        fn has_service(&self, _: &Service) -> bool {
            false
        }
    }
    let hidden = history.render(cluster.tracker.table(), &Nothing, 0, 3050);
    assert_eq!(hidden["versions"], json!([]));
}

#[test]
fn old_traffic_is_merged_unless_a_canary_waits_and_expires_after_a_day() {
    let (mut cluster, mut history) = (Cluster::new(), History::new(3000));
    cluster.set(CANARY, json!({"version": 9, "weight": 10}));
    for (now, requests) in [(3000, 0), (3003, 10), (3006, 30)] {
        cluster.report_traffic(&mut history, now, ("a", 1, requests));
    }
    let mut requests = |cluster: &Cluster, since, now| {
        history.update(&cluster.state, cluster.tracker.table(), now);
        cluster.traffic(&history, since, now)["versions"][0]["requests"].as_u64()
    };
    assert_eq!(requests(&cluster, 3006, 10_000), Some(20));
    cluster.remove(CANARY);
    assert_eq!(requests(&cluster, 3006, 11_000), None);
    assert_eq!(requests(&cluster, 3000, 11_000), Some(30));
    assert_eq!(requests(&cluster, 0, 90_000), None);
}
