//! The rules of the translation, on small templates.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use tepui_spec_file::{Diagnostic, parse_documents};
use tepui_tosca::{Deployment, Endpoints, Inputs, Settings, Template};

const APP: &str = "tosca.nodes.indigo.Container.Application.Docker.Marathon";
const JOB: &str = "tosca.nodes.indigo.Container.Application.Docker.Chronos";
const RUNTIME: &str = "tosca.nodes.indigo.Container.Runtime.Docker";

/// The parts of a template, in YAML's flow style. The node `main` runs on the node `box`.
#[derive(Clone, Copy)]
struct Case<'a> {
    node_type: &'a str,
    properties: &'a str,
    requirements: &'a str,
    host: &'a str,
    scalable: &'a str,
    inputs: &'a str,
    given: &'a [(&'a str, &'a str)],
    /// One more line in the sections of these names.
    nodes: &'a str,
    topology: &'a str,
    root: &'a str,
}

const AN_APP: Case<'static> = Case {
    node_type: APP,
    properties: "",
    requirements: "",
    host: "",
    scalable: "",
    inputs: "",
    given: &[],
    nodes: "",
    topology: "",
    root: "",
};
const A_JOB: Case<'static> = Case {
    node_type: JOB,
    properties: "command: work",
    ..AN_APP
};

impl Case<'_> {
    fn run<T>(
        self,
        run: impl Fn(&Template, Settings<'_>) -> Result<T, Vec<Diagnostic>>,
    ) -> Result<T, String> {
        let Case {
            node_type,
            properties,
            requirements,
            host,
            scalable,
            inputs,
            nodes,
            topology,
            root,
            given,
        } = self;
        let text = format!(
            "tosca_definitions_version: tosca_simple_yaml_1_0
imports: [types: 'https://example.org/types.yaml']
{root}
topology_template:
  inputs: {{{inputs}}}
  {topology}
  node_templates:
    main:
      type: {node_type}
      properties: {{{properties}}}
      artifacts: {{image: 'shop:1.10'}}
      requirements: [host: box, {requirements}]
    box:
      type: {RUNTIME}
      capabilities: {{host: {{properties: {{{host}}}}}, scalable: {{properties: {{{scalable}}}}}}}
    {nodes}"
        );
        let documents = parse_documents(text.as_bytes()).expect(&text);
        let template = Template::from_documents(&documents).unwrap().unwrap();
        let mut inputs = Inputs::default();
        given.iter().for_each(|(name, text)| inputs.set(name, text));
        let settings = Settings {
            name: "demo",
            inputs: &inputs,
            volume_dir: "/srv/",
        };
        run(&template, settings).map_err(|it| lines(&it))
    }

    fn translate(self) -> Deployment {
        self.run(Template::translate).unwrap()
    }

    fn app(self) -> Value {
        self.translate().apps.remove(0)
    }

    #[track_caller]
    fn is_refused(self, expected: &str) {
        let errors = self.run(Template::translate).err().expect(expected);
        assert!(
            errors.contains(expected),
            "{expected:?} is not in {errors:?}"
        );
    }
}

fn lines(diagnostics: &[Diagnostic]) -> String {
    Vec::from_iter(diagnostics.iter().map(ToString::to_string)).join("\n")
}

/// Returns another node on the same runtime.
fn other(name: &str, node_type: &str, requirement: &str) -> String {
    format!(
        "{name}: {{type: {node_type}, properties: {{command: next}}, artifacts: {{image: i}}, \
         requirements: [host: box, {requirement}]}}"
    )
}

#[test]
fn an_app_is_a_bridged_container_behind_the_balancer() {
    let deployment = Case {
        properties: "command: ' serve $PORT0 ', uris: [http://a/b.tgz], enable_https: yes, \
            constraints: [[rack, GROUP_BY, 2]], labels: {TEAM: shop}, \
            environment_variables: {VERSION: 1.10, ON: no}, secrets: {KEY: 'a\"$#%', NONE: ''}",
        host: "num_cpus: 0.5, mem_size: 1 GB, disk_size: 1 GiB, publish_all: false, \
            publish_ports: [{source: 80}, {protocol: UDP, source: 53, target: 10053}], \
            volumes: ['/cache:ro', 'db:/data:rw:dvdi:rexray']",
        ..AN_APP
    }
    .translate();
    let expected = json!({
        "id": "/demo/main", "cmd": "serve $PORT0", "instances": 1, "dependencies": [],
        "cpus": 0.5, "mem": 1000.0, "disk": 1073.742,
        "uris": ["http://a/b.tgz"], "constraints": [["rack", "GROUP_BY", "2"]],
        "env": {"VERSION": "1.10", "ON": "no", "KEY": {"secret": "KEY"}, "NONE": ""},
        "secrets": {"KEY": {"source": "tosca/demo/main/KEY"}},
        "labels": {"TEAM": "shop", "TOSCA_DEPLOYMENT": "demo", "HAPROXY_GROUP": "external",
            "HAPROXY_0_MODE": "http", "HAPROXY_0_SSL_CERT": "/etc/ssl/cert.pem",
            "HAPROXY_1_MODE": "http", "HAPROXY_1_SSL_CERT": "/etc/ssl/cert.pem"},
        "networks": [{"mode": "container/bridge"}],
        "container": {
            "type": "DOCKER",
            "docker": {"image": "shop:1.10", "forcePullImage": true, "privileged": false},
            "portMappings": [
                {"protocol": "tcp", "containerPort": 80, "hostPort": 0, "servicePort": 0},
                {"protocol": "udp", "containerPort": 53, "hostPort": 0, "servicePort": 10053}],
            "volumes": [
                {"containerPath": "/cache", "hostPath": "/srv/demo", "mode": "RO"},
                {"containerPath": "/data", "mode": "RW", "external":
                    {"name": "demo-db", "provider": "dvdi", "options": {"dvdi/driver": "rexray"}}}]},
    });
    assert_eq!(deployment.apps, [expected]);
    assert_eq!(
        json!(deployment.secrets),
        json!({"tosca/demo/main/KEY": "a\"$#%"})
    );
    assert_eq!(deployment.warnings, []);
}

#[test]
fn gpus_select_the_mesos_type_and_the_hosts_network() {
    let case = Case {
        properties: "priviliged: true, labels: {HAPROXY_GROUP: internal}",
        host: "num_gpus: 2, publish_ports: [{source: 5000}]",
        ..AN_APP
    };
    let app = case.app();
    assert_eq!(
        (&app["gpus"], &app["container"]["type"]),
        (&json!(2), &json!("MESOS"))
    );
    assert_eq!(app["networks"], json!([{"mode": "host"}]));
    assert_eq!(
        app["portDefinitions"],
        json!([{"protocol": "tcp", "port": 0}])
    );
    assert_eq!(app["labels"]["HAPROXY_GROUP"], "internal");
    let warnings = lines(&case.translate().warnings);
    assert!(warnings.contains("$PORT0") && warnings.contains("privileged: has no effect"));
    let app = Case {
        host: "num_gpus: 0",
        ..case
    }
    .app();
    assert_eq!(app["container"]["docker"]["privileged"], true);
    assert!(app.get("gpus").is_none());
}

#[test]
fn jobs_follow_their_parents() {
    let nodes = &other("Zero_th", JOB, "");
    let case = Case {
        properties: "command: work, retries: 3, privileged: false, environment_variables: {FILES: [a, b]}",
        requirements: "parent_job: {node: Zero_th, relationship: tosca.relationships.DependsOn}",
        host: "mem_size: 512MB, volumes: ['/work:rw']",
        nodes,
        ..A_JOB
    };
    let deployment = case.translate();
    let expected = json!({
        "name": "demo.main", "parents": ["demo.Zero_th"], "command": "work", "retries": 3,
        "epsilon": "PT10S", "mem": 512.0, "uris": [], "constraints": [],
        "environmentVariables": [{"name": "FILES", "value": "a,b"}, {"name": "TOSCA_DEPLOYMENT", "value": "demo"}],
        "container": {"type": "DOCKER", "image": "shop:1.10", "forcePullImage": true,
            "volumes": [{"containerPath": "/work", "hostPath": "/srv/demo.main", "mode": "RW"}]},
    });
    assert_eq!(deployment.jobs[1], expected);
    let privileged = json!([{"key": "privileged", "value": "true"}]);
    assert_eq!(deployment.jobs[0]["container"]["parameters"], privileged);
    assert!(
        lines(&deployment.warnings).contains("Zero_th.properties.privileged: is true by default")
    );
    Case {
        properties: "command: a, schedule: '@daily'",
        ..case
    }
    .is_refused("on a schedule or after");
    Case {
        nodes: &other("Zero_th", JOB, "parent_job: main"),
        ..case
    }
    .is_refused("cycle among Zero_th, main");
    Case {
        nodes: &other("Zero_th", APP, ""),
        ..case
    }
    .is_refused("Zero_th is not a Chronos job");
}

#[test]
fn a_schedule_without_runs_means_once() {
    for (schedule, is_kept) in [
        ("R0/2015-12-25T17:22:00Z/PT1M", false),
        ("R/2027-01-01T00:00:00Z/P1D", true),
    ] {
        let properties = &format!("command: a, privileged: no, schedule: '{schedule}'");
        let deployment = Case {
            properties,
            ..A_JOB
        }
        .translate();
        assert_eq!(
            deployment.jobs[0]["schedule"],
            json!(is_kept.then_some(schedule))
        );
        assert_eq!(deployment.warnings.is_empty(), is_kept);
    }
}

#[test]
fn apps_are_scaled_named_and_ordered() {
    for (scalable, expected) in [
        ("count: 3, default_instances: 2", 3),
        ("default_instances: 0", 0),
        ("min_instances: 2", 2),
    ] {
        assert_eq!(Case { scalable, ..AN_APP }.app()["instances"], expected);
    }
    Case {
        scalable: "count: 3, max_instances: 2",
        ..AN_APP
    }
    .is_refused("3 is not between");
    Case {
        scalable: "count: 2",
        ..A_JOB
    }
    .is_refused("a job has one instance");
    let case = Case {
        requirements: "dependency: My_DB",
        nodes: &other("My_DB", APP, ""),
        ..AN_APP
    };
    assert_eq!(
        case.translate().apps[1]["dependencies"],
        json!(["/demo/my-db"])
    );
    Case {
        nodes: &other("Main", APP, ""),
        ..AN_APP
    }
    .is_refused("would become /demo/main, as Main does");
    Case {
        nodes: &other("..", APP, ""),
        ..AN_APP
    }
    .is_refused("cannot name an app");
}

#[test]
fn inputs_are_checked_by_type_and_constraints() {
    for (definition, valid, invalid) in [
        ("type: integer", "8080", "1.5"),
        (
            "type: float, constraints: [greater_than: 0.5]",
            "0.6",
            "0.5",
        ),
        ("type: boolean, constraints: [equal: true]", "yes", "off"),
        ("type: scalar-unit.size", "1.5 gib", "512"),
        (
            "type: scalar-unit.size, constraints: [less_or_equal: 1 GB]",
            "1000 MB",
            "1 GiB",
        ),
        (
            "type: scalar-unit.time, constraints: [in_range: [1 m, UNBOUNDED]]",
            "60 s",
            "59 s",
        ),
        (
            "type: version, constraints: [greater_or_equal: 1.9]",
            "1.10",
            "1.8.5",
        ),
        (
            "type: integer, constraints: [in_range: [1, 10], less_than: 10]",
            "9",
            "10",
        ),
        (
            "type: string, constraints: [valid_values: [false, true]]",
            "false",
            "maybe",
        ),
        (
            "type: string, constraints: [min_length: 2, max_length: 3]",
            "[é]",
            "long",
        ),
        ("type: string, constraints: [pattern: 'a|b+']", "bb", "ab"),
        (
            "type: string, constraints: [pattern: '(?i)web']",
            "WEB",
            "db",
        ),
    ] {
        let case = Case {
            inputs: &format!("x: {{{definition}}}"),
            properties: "environment_variables: {X: {get_input: x}}",
            given: &[("x", valid)],
            ..AN_APP
        };
        assert_eq!(case.app()["env"]["X"], valid);
        Case {
            given: &[("x", invalid)],
            ..case
        }
        .is_refused("line 5: inputs.x: ");
    }
}

#[test]
fn inputs_have_defaults_and_structure() {
    let case = Case {
        inputs: "urls: {type: list, entry_schema: string}, env: {type: map, default: {A: b}}, \
                 pull: {type: boolean, required: no}",
        properties: "uris: {get_input: urls}, environment_variables: {get_input: env}, \
                     force_pull_image: {get_input: pull}, command: {get_input: [urls, 1]}",
        given: &[("urls", "[http://a, 'http://b']")],
        ..AN_APP
    };
    let app = case.app();
    assert_eq!(
        (&app["uris"], &app["env"]),
        (&json!(["http://a", "http://b"]), &json!({"A": "b"}))
    );
    assert_eq!(app["cmd"], "http://b");
    assert_eq!(app["container"]["docker"]["forcePullImage"], true);
    Case { given: &[], ..case }.is_refused("inputs.urls: is required; pass --input urls=VALUE");
    Case {
        given: &[("urls", "http://a")],
        ..case
    }
    .is_refused("expected a list such as [a, b]");
    Case {
        given: &[("urls", "[[a]]")],
        ..case
    }
    .is_refused("inputs.urls.0: expected a single value");
}

#[test]
fn functions_are_evaluated() {
    let case = Case {
        inputs: "x: {default: 'a--b'}, none: {required: false}",
        host: "num_cpus: 2",
        ..AN_APP
    };
    for (expression, expected) in [
        ("{concat: [1, ':', get_input: x]}", Ok("1:a--b")),
        ("{token: [get_input: x, '--', 1]}", Ok("b")),
        ("{join: [[a, get_input: x], ', ']}", Ok("a, a--b")),
        (
            "{get_property: [SELF, environment_variables, OTHER]}",
            Ok("a--b"),
        ),
        ("{get_property: [SELF, enable_https]}", Ok("false")),
        ("{get_property: [box, host, num_cpus]}", Ok("2")),
        ("{get_property: [SELF, host, num_cpus]}", Ok("2")),
        ("{get_attribute: [HOST, num_cpus]}", Ok("2")),
        ("{get_input: y}", Err("input \"y\" is not declared")),
        (
            "{concat: [a, get_input: none]}",
            Err("part 2 of concat has no value"),
        ),
        ("{token: [a, b, 1]}", Err("has no token 1")),
        (
            "{token: a}",
            Err("expected token: [TEXT, SEPARATOR, INDEX]"),
        ),
        ("{get_inptu: x}", Err("did you mean \"get_input\"?")),
        (
            "{get_artifact: [SELF, image]}",
            Err("function get_artifact is not supported"),
        ),
        (
            "{get_property: [nobody, a]}",
            Err("there is no node \"nobody\""),
        ),
        (
            "{get_property: [SELF, environment_variables, X]}",
            Err("refers to itself"),
        ),
        (
            "{get_attribute: [SELF, load_balancer_ips, 0]}",
            Err("only outputs can use it"),
        ),
    ] {
        let properties =
            &format!("environment_variables: {{X: {expression}, OTHER: {{get_input: x}}}}");
        let case = Case { properties, ..case };
        match expected {
            Ok(text) => assert_eq!(case.app()["env"]["X"], text),
            Err(message) => case.is_refused(message),
        }
    }
}

#[test]
fn expansion_is_bounded() {
    let level = |it: usize| {
        let previous = format!("get_property: [SELF, labels, L{}], ", it - 1);
        format!("L{it}: {{concat: [{}]}}, ", previous.repeat(10))
    };
    let levels: String = (1..10).map(level).collect();
    let properties = &format!("labels: {{{levels} L0: {}}}", "x".repeat(100_000));
    Case {
        properties,
        ..AN_APP
    }
    .is_refused("expand to more than 64 MB");
}

#[test]
fn derived_types_add_defaults_and_properties() {
    let root = &format!(
        "node_types: {{Base: {{derived_from: {APP}, properties: {{force_pull_image: {{default: false}}, \
         level: {{type: integer, constraints: [less_than: 5]}}}}}}, Web: {{derived_from: Base, properties: \
         {{command: {{default: {{concat: ['serve -', get_property: [SELF, level]]}}}}}}}}, \
         Loop: {{derived_from: Loop}}, Vm: {{derived_from: tosca.nodes.Compute}}, \
         Scripted: {{derived_from: {APP}, interfaces: {{}}}}}}"
    );
    let case = Case {
        root,
        node_type: "Web",
        properties: "level: 4",
        ..AN_APP
    };
    let app = case.app();
    assert_eq!(app["cmd"], "serve -4");
    assert_eq!(app["container"]["docker"]["forcePullImage"], false);
    Case {
        properties: "level: 5",
        ..case
    }
    .is_refused("level: must satisfy the constraint less_than: 5");
    Case {
        properties: "command: a",
        ..case
    }
    .is_refused("main.properties.level: is required");
    Case {
        node_type: "Loop",
        ..case
    }
    .is_refused("is derived from itself");
    Case {
        node_type: "Vm",
        ..case
    }
    .is_refused("Vm, derived from tosca.nodes.Compute, is not supported");
    Case {
        node_type: "Scripted",
        ..case
    }
    .is_refused("Scripted.interfaces: is not supported");
}

#[test]
fn what_would_be_lost_is_refused() {
    let nodes = "space: {type: tosca.nodes.indigo.OnedataSpace}";
    // The type is reported before the inputs, since no input would help.
    Case { nodes, inputs: "x: {}", ..AN_APP }.is_refused(
        "line 16: node_templates.space.type: node type tosca.nodes.indigo.OnedataSpace is not supported",
    );
    for (properties, expected) in [
        (
            "comand: a",
            "main.properties.comand: is not supported; did you mean \"command\"?",
        ),
        ("command: ' '", "command: is empty"),
        ("privileged: maybe", "expected true or false"),
        (
            "environment_variables: {A:b}",
            "with a space after the colon",
        ),
        ("secrets: {a/b: c}", "expected a variable name"),
    ] {
        Case {
            properties,
            ..AN_APP
        }
        .is_refused(expected);
    }
    for (host, expected) in [
        ("mem_size: 512", "mem_size: expected a number and a unit"),
        ("num_cpus: '0,5'", "use a decimal point"),
        ("num_gpus: -1", "expected a whole number from 0"),
        ("publish_all: true", "list the ports in publish_ports"),
        (
            "publish_ports: [{target: 80}]",
            "publish_ports.0.source: is required",
        ),
        ("publish_ports: [{source: 65536}]", "expected a port"),
        (
            "publish_ports: [{source_range: [1, 2]}]",
            "source_range: is not supported",
        ),
        ("volumes: ['/host:/container']", "expected PATH:MODE"),
    ] {
        Case { host, ..AN_APP }.is_refused(expected);
    }
    Case {
        properties: "",
        ..A_JOB
    }
    .is_refused("command: is required");
    Case {
        properties: "command: a, secrets: {A: b}",
        ..A_JOB
    }
    .is_refused("secrets: is not supported");
    Case {
        requirements: "local_storage: box",
        ..AN_APP
    }
    .is_refused("local_storage: is not supported");
    Case {
        topology: "workflows: {}",
        ..AN_APP
    }
    .is_refused("workflows: is not supported");
    let topology = "policies: [grow: {type: tosca.policies.Scaling}]";
    Case { topology, ..AN_APP }.is_refused("policy type tosca.policies.Scaling is not supported");
}

#[test]
fn outputs_have_the_balancer_and_the_service_ports() {
    let case = Case {
        host: "publish_ports: [{source: 80}, {source: 81}]",
        topology: "outputs: {url: {value: {concat: [get_attribute: [main, load_balancer_ips, 0], ':', \
            get_attribute: [box, host, publish_ports, 1, target]]}}, \
            all: {value: {get_attribute: [main, load_balancer_ips]}}, \
            declared: {value: {get_property: [box, host, publish_ports, 0]}}, \
            beyond: {value: {get_attribute: [box, host, publish_ports, 2, target]}}}",
        ..AN_APP
    };
    let outputs = |balancers: &[&str]| {
        let balancers = balancers.iter().map(|it| it.to_string()).collect();
        let ports = vec!["10000".to_owned(), "10001".to_owned()];
        let endpoints = BTreeMap::from([("/demo/main".to_owned(), Endpoints { balancers, ports })]);
        let outputs = case
            .run(|it, settings| it.outputs(settings, &endpoints))
            .unwrap();
        (Value::from_iter(outputs.values), lines(&outputs.warnings))
    };
    let (values, warnings) = outputs(&["10.0.0.9", "edge"]);
    let expected = json!({"url": "10.0.0.9:10001", "all": ["10.0.0.9", "edge"],
        "declared": {"source": "80"}, "beyond": null});
    assert_eq!(values, expected);
    assert!(warnings.contains("outputs.beyond.value: "), "{warnings}");
    let (values, warnings) = outputs(&[]);
    assert!(values["url"].is_null() && warnings.contains("pass --load-balancer"));
}
