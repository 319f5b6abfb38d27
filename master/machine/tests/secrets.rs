//! Tests of secret references: what the agent receives, what is recorded, and what is refused.

use std::time::Duration;

use crate::support::{MasterHarness, command, trace};
use prost::Message;
use tepui_master_machine::input::{
    IdempotencyKey, MasterInput, StateInput, StateRequest, VariableWrite,
};
use tepui_model::call::Call;
use tepui_model::executor::ExecutorInfo;
use tepui_model::operation::OperationKind;
use tepui_model::task::TaskInfo;
use tepui_model::wire::{self, environment::variable, secret, volume};
use tepui_protocol::log::{self, command::Kind as CommandKind, operation::Kind};

const TASK: &str = "cpus:0.1;mem:32";

/// A master whose store belongs to `marathon`, with an agent, and a framework that may use `db/%`.
struct TestCluster(MasterHarness);

/// The outcome of an ACCEPT.
struct Outcome {
    trace: String,
    launches: Vec<log::LaunchTask>,
}

impl TestCluster {
    fn new() -> TestCluster {
        let mut harness = MasterHarness::new();
        harness.config.secret_store.principal = Some("marathon".into());
        drop(harness.start_term());
        let mut cluster = TestCluster(harness);
        cluster.run(r#"rules {"use_secrets": [{"principals": {"values": ["a"]}, "secrets": {"values": ["db/%"]}}]}"#);
        cluster.run("agent a1 caps=TEPUI_CUSTOM_EXECUTOR,TEPUI_DEFAULT_EXECUTOR,MULTI_ROLE res=cpus:8;mem:4096;disk:100");
        cluster.run("subscribe c1 auth=a");
        cluster.store("marathon", "db/password", b"hush");
        cluster
    }

    fn run(&mut self, line: &str) {
        let input = command::parse_input(&mut self.0, line).expect("a command");
        drop(self.0.step(input));
    }

    fn store(&mut self, principal: &str, name: &str, value: &[u8]) {
        let write = VariableWrite::Set {
            name: format!("marathon/rows/secrets/{name}").into(),
            value: value.to_vec().into(),
            lease_id: 0,
        };
        let input = StateInput {
            reply: self.0.next_request_id(),
            principal: Some(principal.into()),
            request: StateRequest::Commit {
                conditions: Vec::new(),
                writes: vec![write],
                idempotency_key: IdempotencyKey::default(),
            },
        };
        drop(self.0.step(MasterInput::State(input)));
    }

    /// Accepts the next offer with a scenario operation, after `edit` has changed its tasks.
    fn accept(&mut self, operation: &str, edit: impl Fn(&mut wire::TaskInfo)) -> Outcome {
        self.0.advance(Duration::from_secs(1));
        let line = format!("accept c1 @m1-S0 refuse=0 auth=a | {operation}");
        let mut input = command::parse_input(&mut self.0, &line).expect("a command");
        let MasterInput::SchedulerCall(call) = &mut input else {
            panic!("expected a call");
        };
        let Call::Accept { operations, .. } = &mut call.call else {
            panic!("expected ACCEPT");
        };
        let (OperationKind::Launch { tasks } | OperationKind::LaunchGroup { tasks, .. }) =
            &mut operations[0].kind
        else {
            panic!("expected a launch");
        };
        for task in tasks {
            let mut info = task.to_wire();
            edit(&mut info);
            *task = TaskInfo::from_wire(info, None).into();
        }
        let output = self.0.step(input);
        let launches = output.operations.iter().filter_map(|it| match &it.kind {
            Some(Kind::LaunchTask(launch)) => Some((**launch).clone()),
            _ => None,
        });
        Outcome {
            trace: trace::format_output(&self.0, &output),
            launches: launches.collect(),
        }
    }

    /// Launches a task with one secret variable.
    fn launch_with_variable(&mut self, id: &str, secret: &wire::Secret) -> Outcome {
        self.accept(&format!("launch {id} {TASK}"), |task| {
            add_variable(task.command.as_mut(), secret);
        })
    }
}

impl Outcome {
    /// Returns the tasks of the first launch command.
    fn runs(&self) -> &[log::RunTask] {
        let launch = self.launches.first().expect(&self.trace);
        match launch.command.as_ref().and_then(|it| it.kind.as_ref()) {
            Some(CommandKind::RunTask(run)) => std::slice::from_ref(run),
            Some(CommandKind::RunTaskGroup(group)) => &group.tasks,
            other => panic!("{other:?}"),
        }
    }

    fn sent_task(&self, index: usize) -> wire::TaskInfo {
        wire::TaskInfo::decode(self.runs()[index].task_info_payload.clone()).expect("a task")
    }

    #[track_caller]
    fn assert_rejected(&self, expected: &str) {
        let trace = &self.trace;
        assert!(self.launches.is_empty(), "{trace}");
        assert!(trace.contains(expected), "{trace}");
        assert!(!trace.contains("hush"), "{trace}");
    }
}

fn reference(name: &str, key: Option<&str>) -> wire::Secret {
    wire::Secret {
        r#type: Some(secret::Type::Reference as i32),
        reference: Some(secret::Reference {
            name: name.to_owned(),
            key: key.map(str::to_owned),
        }),
        value: None,
    }
}

fn value(data: &'static str) -> wire::Secret {
    wire::Secret {
        r#type: Some(secret::Type::Value as i32),
        reference: None,
        value: Some(secret::Value { data: data.into() }),
    }
}

fn add_variable(command: Option<&mut wire::CommandInfo>, secret: &wire::Secret) {
    let command = command.expect("a command");
    let variables = &mut command.environment.get_or_insert_default().variables;
    variables.push(wire::environment::Variable {
        name: "PASSWORD".to_owned(),
        r#type: Some(variable::Type::Secret as i32),
        value: None,
        secret: Some(secret.clone()),
    });
}

fn mesos_container(task: &mut wire::TaskInfo) -> &mut wire::ContainerInfo {
    task.container.insert(wire::ContainerInfo {
        r#type: wire::container_info::Type::Mesos as i32,
        ..Default::default()
    })
}

fn add_volume(task: &mut wire::TaskInfo, secret: &wire::Secret) {
    mesos_container(task).volumes.push(wire::Volume {
        container_path: "key".to_owned(),
        source: Some(volume::Source {
            r#type: Some(volume::source::Type::Secret as i32),
            secret: Some(secret.clone()),
            ..Default::default()
        }),
        ..Default::default()
    });
}

fn add_pull_secret(task: &mut wire::TaskInfo, secret: &wire::Secret) {
    mesos_container(task).mesos.get_or_insert_default().image = Some(wire::Image {
        r#type: wire::image::Type::Docker as i32,
        docker: Some(wire::image::Docker {
            name: "busybox".to_owned(),
            config: Some(secret.clone()),
            ..Default::default()
        }),
        ..Default::default()
    });
}

fn add_executor_variable(task: &mut wire::TaskInfo, secret: &wire::Secret) {
    let executor = task.executor.as_mut().expect("an executor");
    add_variable(executor.command.as_mut(), secret);
}

fn first_secret(command: Option<wire::CommandInfo>) -> Option<wire::Secret> {
    command?.environment?.variables.remove(0).secret
}

#[test]
fn agent_gets_the_value_and_the_record_keeps_the_reference() {
    let places: [fn(&mut wire::TaskInfo, &wire::Secret); 5] = [
        |task, secret| add_variable(task.command.as_mut(), secret),
        add_volume,
        add_pull_secret,
        |task, secret| {
            let mut command = task.command.clone();
            add_variable(command.as_mut(), secret);
            let health_check = task.health_check.get_or_insert_default();
            health_check.set_type(wire::health_check::Type::Command);
            health_check.command = command;
        },
        |task, secret| {
            let mut command = task.command.clone().expect("a command");
            add_variable(Some(&mut command), secret);
            task.check = Some(wire::CheckInfo {
                r#type: Some(wire::check_info::Type::Command as i32),
                command: Some(wire::check_info::Command { command }),
                ..Default::default()
            });
        },
    ];
    for place in places {
        for operation in ["launch t", "group t,u"] {
            let operation = format!("{operation} {TASK} fw=m1-0000");
            let launch = |secret| TestCluster::new().accept(&operation, |it| place(it, &secret));
            let by_reference = launch(reference("/db/password", None));
            assert_eq!(by_reference.runs(), launch(value("hush")).runs());
            for launch in by_reference.launches {
                let record = launch.task.expect("a record").task_info_payload;
                let record = String::from_utf8_lossy(&record);
                assert!(record.contains("/db/password") && !record.contains("hush"));
            }
        }
    }
}

#[test]
fn denial_does_not_reveal_whether_a_secret_exists() {
    let denial = |exists: bool| {
        let mut cluster = TestCluster::new();
        cluster.store("marathon", if exists { "web" } else { "other" }, b"hush");
        cluster.launch_with_variable("t", &reference("web", None))
    };
    denial(true).assert_rejected(
        "REASON_TASK_UNAUTHORIZED agent=m1-S0 'Task 't': command.environment.variables[0].secret: \
         'use_secrets' for 'web' is not permitted to principal 'a': allow it",
    );
    denial(true).assert_rejected("denied a: LAUNCH of task 't'");
    assert_eq!(denial(true).trace, denial(false).trace);
}

#[test]
fn only_the_stores_principal_supplies_values() {
    let mut cluster = TestCluster::new();
    cluster.store("a", "db/password", b"own");
    cluster.store("a", "db/new", b"own");
    let outcome = cluster.launch_with_variable("t", &reference("db/password", None));
    assert_eq!(
        first_secret(outcome.sent_task(0).command),
        Some(value("hush"))
    );
    let outcome = cluster.launch_with_variable("u", &reference("db/new", None));
    outcome.assert_rejected("REASON_TASK_INVALID");
    outcome.assert_rejected("secret 'db/new' does not exist");
}

#[test]
fn one_unresolved_reference_rejects_the_whole_group() {
    for (name, reason) in [("web", "UNAUTHORIZED"), ("db/none", "INVALID")] {
        let outcome = TestCluster::new().accept(&format!("group t,u {TASK} fw=m1-0000"), |task| {
            if task.name == "u" {
                add_volume(task, &reference(name, None));
            }
        });
        let update = format!("UPDATE t TASK_ERROR SOURCE_MASTER REASON_TASK_GROUP_{reason}");
        outcome.assert_rejected(&update);
        outcome.assert_rejected("Task 'u': container.volumes[0].source.secret: ");
    }
}

#[test]
fn key_selects_a_member_of_a_json_object() {
    let mut cluster = TestCluster::new();
    let json = br#"{"text": "hush\n", "pin": 1.10, "nul": "hush\u0000"}"#;
    cluster.store("marathon", "db/json", json);
    cluster.store("marathon", "db/string", br#""hush""#);
    cluster.store("marathon", "db/binary", b"hush\xff");
    for (key, expected) in [("text", "hush\n"), ("pin", "1.10")] {
        let outcome = cluster.launch_with_variable(key, &reference("db/json", Some(key)));
        let secret = first_secret(outcome.sent_task(0).command);
        assert_eq!(secret, Some(value(expected)));
    }
    for (name, key, expected) in [
        ("db/json", Some("other"), "has no key 'other'"),
        ("db/string", Some("text"), "not a JSON object"),
        ("db/json", Some("nul"), "mount it as a volume"),
        ("db/binary", None, "mount it as a volume"),
    ] {
        let outcome = cluster.launch_with_variable("t", &reference(name, key));
        outcome.assert_rejected(expected);
    }
}

#[test]
fn pull_secret_with_a_reference_needs_its_type() {
    let mut secret = reference("db/password", None);
    secret.r#type = None;
    let launch = format!("launch t {TASK}");
    let outcome = TestCluster::new().accept(&launch, |it| add_pull_secret(it, &secret));
    outcome.assert_rejected("container.mesos.image.docker.config: a secret with 'reference'");
}

#[test]
fn resolved_bytes_are_limited() {
    let mut cluster = TestCluster::new();
    cluster.store("marathon", "db/large", &vec![b'x'; 1 << 20]);
    let outcome = cluster.accept(&format!("launch t,u {TASK}"), |task| {
        for _ in 0..9 {
            add_variable(task.command.as_mut(), &reference("db/large", None));
        }
    });
    assert_eq!(outcome.launches.len(), 1);
    assert!(outcome.trace.contains("total more than 16777216 bytes"));
}

#[test]
fn executor_still_matches_after_its_secret_has_changed() {
    let launch = |cluster: &mut TestCluster, id: &str, secret: wire::Secret| {
        let operation = format!("launch {id} {TASK} executor=e");
        cluster.accept(&operation, |it| add_executor_variable(it, &secret))
    };
    let cluster = &mut TestCluster::new();
    let first = launch(cluster, "t", reference("db/password", None));
    let sent = ExecutorInfo::from_payload(first.runs()[0].executor_info_payload.clone());
    assert_eq!(first_secret(sent.to_wire().command), Some(value("hush")));
    cluster.store("marathon", "db/password", b"new");
    cluster.store("marathon", "db/other", b"hush");
    assert!(launch(cluster, "u", reference("db/password", None)).runs()[0].executor_runs);
    launch(cluster, "v", reference("db/other", None)).assert_rejected("not compatible");

    // The record of an executor that was adopted from its agent holds the value.
    let cluster = &mut TestCluster::new();
    launch(cluster, "t", value("old"));
    assert!(launch(cluster, "u", reference("db/password", None)).runs()[0].executor_runs);
    launch(cluster, "v", value("new")).assert_rejected("not compatible");
}
