//! Tests of the entries that each format derives.

use super::*;
use crate::{
    entry::Content,
    fixtures::{app, table, task},
    options::parse,
};
use serde_json::{Value, json};
use tepui_endpoints::{Address, Agent, EndpointState, Service};

fn derive(flags: &str, table: &Table) -> Vec<(String, Value)> {
    let options = parse(flags);
    let sources = changed_sources(&Table::default(), table);
    let entries = sources.iter().flat_map(|it| entries(&options, table, it));
    let describe = |content| match content {
        Content::Value(text) => serde_json::from_str(&text).unwrap(),
        Content::Service(it) => json!({"name": it.name, "tags": it.tags, "checks": it.checks}),
    };
    entries
        .map(|it| (it.id.to_string(), describe(it.content)))
        .collect()
}

fn with_task(app: &Service, state: EndpointState) -> Table {
    let mut table = table();
    table.put_task(Task {
        state,
        ..task(app, "t1", "10.0.0.1", 31000)
    });
    table.put_service(app.clone());
    table
}

fn of_app(flags: &str, app: &Service) -> Vec<(String, Value)> {
    derive(flags, &with_task(app, EndpointState::Ready))
}

fn ids(entries: &[(String, Value)]) -> Vec<&str> {
    entries.iter().map(|it| it.0.as_str()).collect()
}

fn with_ports(app: Service, ports: Value) -> Service {
    let ports = serde_json::from_value(ports).unwrap();
    Service { ports, ..app }
}

#[test]
fn mesos_ports_are_numbered_by_position_and_named_ones_keep_their_tags() {
    let ports = json!([
        {"name": "dns", "protocols": ["udp", "tcp"], "labels": {"tags": "fast"}},
        {"protocols": ["tcp"]},
    ]);
    let app = with_ports(app("/net/resolver", json!({"tags": "a, b"})), ports);
    let entries = of_app("--formats mesos --task-tag SOLV:c,a", &app);
    assert_eq!(
        ids(&entries),
        [
            "mesos-consul:10.0.0.1:resolver-net:10.0.0.1:31000",
            "mesos-consul:10.0.0.1:resolver-net-port2:10.0.0.1:31000",
            "mesos-consul:10.0.0.1:resolver-net-port2:10.0.0.1:31001",
        ]
    );
    assert_eq!(entries[0].1["tags"], json!(["a", "b", "c", "dns", "fast"]));
    assert_eq!(entries[2].1["tags"], json!(["a", "b", "c"]));
}

#[test]
fn mesos_flags_filter_and_name_tasks() {
    let labels = json!({"overrideTaskName": "Big_Job:v1", "ports": "1"});
    let app = with_ports(
        app("/a", labels),
        json!([{"protocols": ["tcp"]}, {"protocols": ["tcp"]}]),
    );
    let flags =
        "--formats mesos --service_port_label ports --service_id_prefix p --group_separator=-";
    let id = "p:10.0.0.1:big-job-v1-port2:10.0.0.1:31001";
    for (filter, is_listed) in [
        ("--whitelist ^x --whitelist ^big-", true),
        ("--whitelist ^x", false),
        ("--whitelist (?i)^BIG-", true),
        ("--whitelist big --blacklist v1$", false),
        ("--fw_whitelist mara", true),
        ("--fw-blacklist mara", false),
    ] {
        let entries = of_app(&format!("{flags} {filter}"), &app);
        assert_eq!(
            ids(&entries),
            Vec::from_iter(is_listed.then_some(id)),
            "{filter}"
        );
    }
    let portless = of_app("--formats mesos", &with_ports(app, json!([])));
    assert_eq!(ids(&portless), ["mesos-consul:10.0.0.1-bigjob-v1:10.0.0.1"]);
}

#[test]
fn mesos_lists_a_task_that_is_not_ready_only_with_a_check() {
    let checked = app("/a", json!({"Check_HTTP": "http://{host}:{port}/ok"}));
    let entries = |app, state| derive("--formats mesos", &with_task(app, state));
    assert_eq!(
        entries(&checked, EndpointState::Starting)[0].1["checks"],
        json!([{"HTTP": "http://10.0.0.1:31000/ok", "Interval": "10s"}])
    );
    assert_eq!(entries(&checked, EndpointState::Draining), []);
    assert_eq!(entries(&checked, EndpointState::Unreachable), []);
    let script = app("/a", json!({"check_script": "true"}));
    assert_eq!(entries(&script, EndpointState::Starting), []);
}

#[test]
fn masters_and_agents_are_tagged_by_role() {
    let mut table = table();
    let masters = Arc::make_mut(&mut table.masters);
    masters.members = ["m1:5050", "[::1]:5050"]
        .map(|it| Address::parse(it).unwrap())
        .into();
    masters.leader = masters.members[0].clone();
    let address = [10, 0, 0, 1].into();
    let agent = Agent {
        id: "S1".into(),
        host: "h1".to_owned(),
        address,
        port: 5051,
    };
    table.agents.insert("S1".into(), Arc::new(agent));
    let entries = derive("--service_name dc --service_tags x", &table);
    assert_eq!(
        ids(&entries),
        [
            "mesos-consul:dc:m1:5050",
            "mesos-consul:dc:::1:5050",
            "mesos-consul:dc:S1:h1"
        ]
    );
    assert_eq!(entries[0].1["tags"], json!(["leader.x", "master.x"]));
    assert_eq!(
        entries[1].1["checks"][0]["HTTP"],
        "http://[::1]:5050/master/health"
    );
    assert_eq!(
        derive("", &table)[2].1["tags"],
        json!(["agent", "follower"])
    );

    let masters = Arc::make_mut(&mut table.masters);
    (masters.uses_tls, masters.members[0].ip) = (true, Some([10, 0, 0, 9].into()));
    let entries = derive("", &table);
    assert_eq!(entries[0].0, "mesos-consul:mesos:m1:5050");
    assert_eq!(entries[0].1["tags"], json!(["leader", "master"]));
    let checks = entries.iter().map(|it| &it.1["checks"][0]["TCP"]);
    assert_eq!(
        Vec::from_iter(checks),
        ["10.0.0.9:5050", "[::1]:5050", "10.0.0.1:5051"]
    );
}

#[test]
fn old_tasks_keep_the_checks_of_their_version() {
    let mut app = app(
        "/x",
        json!({"consul": "", "check_http": "http://{host}/new"}),
    );
    app.health_checks = vec![json!({"path": "/new"})];
    app.earlier_checks = vec![tepui_endpoints::EarlierChecks {
        until: 7,
        health_checks: vec![json!({"path": "/old"})],
        labels: [("check_http".to_owned(), "http://{host}/old".to_owned())].into(),
    }];
    for (version, path) in [(7, "/old"), (8, "/new")] {
        let mut table = with_task(&app, EndpointState::Ready);
        table.put_task(Task {
            version: Some(version),
            ..task(&app, "t1", "10.0.0.1", 31000)
        });
        for flags in ["--formats marathon", "--formats mesos"] {
            let url = derive(flags, &table).pop().unwrap().1["checks"][0]["HTTP"].clone();
            assert!(url.as_str().unwrap().ends_with(path), "{flags}: {url}");
        }
    }
}

#[test]
fn marathon_needs_the_label_a_health_check_and_a_ready_task() {
    let mut labelled = app("/x/y", json!({"consul": "true"}));
    assert_eq!(of_app("--formats marathon", &labelled), []);
    labelled.health_checks = vec![json!({"protocol": "TCP"})];
    assert_eq!(
        ids(&of_app("--formats marathon", &labelled)),
        ["t1_x.y_31000"]
    );
    let entries = of_app("--formats marathon --name_separator=-", &labelled);
    assert_eq!(ids(&entries), ["t1_x-y_31000"]);
    let starting = with_task(&labelled, EndpointState::Starting);
    assert_eq!(derive("--formats marathon", &starting), []);
    labelled.labels.clear();
    assert_eq!(of_app("--formats marathon", &labelled), []);
}

#[test]
fn marathon_translates_port_labels_tags_and_checks() {
    let labels = json!({"consul": "unused", "at-{port:ops}": "tag", "only": "tag:two"});
    let mut app = with_ports(
        app("/x", labels),
        json!([
            {"name": "ops", "protocols": ["tcp"]},
            {"protocols": ["tcp"], "labels": {"consul": "one, two", "own": "tag"}},
        ]),
    );
    app.health_checks = vec![
        json!({"protocol": "MESOS_HTTPS", "path": "/up?a=1", "portIndex": 1, "intervalSeconds": 5, "timeoutSeconds": 2}),
        json!({"protocol": "TCP", "port": 99}),
        json!({"protocol": "COMMAND", "command": {"value": "nc $HOST ${PORT1} $PORT10 $HOSTS"}}),
    ];
    let entries = of_app("--formats marathon", &app);
    assert_eq!(ids(&entries), ["t1_one_31001", "t1_two_31001"]);
    assert_eq!(
        entries[0].1["tags"],
        json!(["marathon", "at-31000", "own", "marathon-task:t1"])
    );
    assert_eq!(entries[1].1["tags"][2], "only");
    assert_eq!(
        entries[0].1["checks"],
        json!([
            {"HTTP": "https://10.0.0.1:31001/up?a=1", "Interval": "5s", "Timeout": "2s", "TLSSkipVerify": true},
            {"TCP": "10.0.0.1:99", "Interval": "60s", "Timeout": "20s"},
        ])
    );
    let flags = "--formats marathon --script_checks --ignored_healthchecks MESOS_HTTPS,tcp";
    assert_eq!(
        of_app(flags, &app)[0].1["checks"][0]["Args"],
        json!(["/bin/sh", "-c", "nc 10.0.0.1 31001 $PORT10 $HOSTS"])
    );
}

#[test]
fn kv_has_the_ports_of_apps_and_tasks() {
    let ports = json!([{"protocols": ["udp", "tcp"], "service_port": 10007}]);
    let mut app = with_ports(app("/x/y", json!({"k": "v"})), ports);
    let entries = of_app("--formats kv --kv_prefix /m/", &app);
    assert_eq!(ids(&entries), ["m/x-y", "m/x-y/tasks/t1"]);
    assert_eq!(entries[0].1["ports"], json!([10007]));
    assert_eq!(entries[0].1["labels"], json!({"k": "v"}));
    assert_eq!(
        entries[1].1,
        json!({
            "appId": "/x/y", "host": "10.0.0.1", "id": "t1", "ports": [31000], "slaveId": "S1",
            "taskStatus": "TASK_RUNNING", "timestamp": "1970-01-01T00:00:01.500Z",
            "version": "1970-01-01T00:00:01.000Z",
        })
    );

    let definition = json!({
        "cmd": "run", "mem": 64.0, "cpus": 0.5, "env": {"A": "1", "B": {"secret": "s"}}, "killSelection": "OLDEST_FIRST",
        "networks": [{"mode": "container/bridge"}],
        "container": {"type": "DOCKER", "docker": {"image": "i"}, "portMappings": [{"containerPort": 80}]},
    });
    app.definition = Some(definition.to_string().into());
    let entries = derive("--formats kv", &with_task(&app, EndpointState::Draining));
    let value = &entries[0].1;
    assert_eq!(
        (&value["cmd"], &value["env"]),
        (&json!("run"), &json!({"A": "1"}))
    );
    assert_eq!((&value["mem"], &value["cpus"]), (&json!(64), &json!(0.5)));
    assert_eq!(value.get("killSelection"), None);
    assert_eq!(value["container"]["docker"]["network"], "BRIDGE");
    assert_eq!(
        value["container"]["docker"]["portMappings"][0]["containerPort"],
        80
    );
    assert_eq!(entries[1].1["taskStatus"], "TASK_KILLING");
}

#[test]
fn scaling_an_app_does_not_visit_its_tasks_but_relabelling_does() {
    let app = app("/a", json!({}));
    let before = with_task(&app, EndpointState::Ready);
    let mut after = before.clone();
    after.put_service(Service {
        version: Some("2".to_owned()),
        ..app.clone()
    });
    assert_eq!(changed_sources(&before, &after).len(), 1);
    after.put_service(Service {
        labels: [("tags".into(), "x".into())].into(),
        ..app
    });
    assert_eq!(changed_sources(&before, &after).len(), 2);
}

#[test]
fn mesos_ports_are_numbered_in_declared_order() {
    let ports = json!([{"protocols": ["tcp"]}, {"protocols": ["tcp"]}]);
    let app = with_ports(app("/a", json!({})), ports);
    let mut task = task(&app, "t1", "10.0.0.1", 31000);
    (task.endpoints[0].port, task.endpoints[1].port) = (31001, 31000);
    let mut table = table();
    table.put_task(task);
    table.put_service(app);
    assert_eq!(
        ids(&derive("--formats mesos", &table)),
        [
            "mesos-consul:10.0.0.1:a:10.0.0.1:31001",
            "mesos-consul:10.0.0.1:a-port2:10.0.0.1:31000",
        ]
    );
}

#[test]
fn canary_without_weight_is_in_no_format() {
    let mut app = app("/x", json!({"check_http": "http://{host}/"}));
    let count =
        |flags, app: &Service| derive(flags, &with_task(app, EndpointState::Starting)).len();
    for flags in ["--formats mesos", "--formats kv"] {
        app.canary = None;
        let (before, listed) = (with_task(&app, EndpointState::Starting), count(flags, &app));
        app.canary = serde_json::from_value(json!({"version": 1000, "weight": 0})).unwrap();
        assert_eq!(count(flags, &app), listed - 1, "{flags}");
        let changed = changed_sources(&before, &with_task(&app, EndpointState::Starting));
        assert!(changed.iter().any(|it| matches!(it, Source::Task(_))));
    }
}
