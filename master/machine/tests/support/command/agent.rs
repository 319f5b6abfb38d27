//! Scenario commands for messages from agents.

use prost::Message as _;
use tepui_master_machine::input::MasterInput;
use tepui_model::digest::{Digest, DigestHeader};
use tepui_model::id::Principal;
use tepui_model::resources::Resources;
use tepui_model::wire;
use tepui_protocol::link;

use super::{CommandArgs, MasterHarness, operations::revocable, uuid};

/// Wraps an agent message in an input. `args` starts with the verb and the link's name, and may
/// include `auth=`.
fn agent_message(
    harness: &mut MasterHarness,
    args: &CommandArgs<'_>,
    kind: link::agent_message::Kind,
) -> MasterInput {
    MasterInput::AgentMessage {
        connection: harness.connection(args.arg(1)),
        principal: args.get("auth").map(Principal::from),
        message: Box::new(link::AgentMessage { kind: Some(kind) }),
    }
}

pub fn register(harness: &mut MasterHarness, args: &CommandArgs<'_>) -> MasterInput {
    let register = build_registration(args, harness.replica.cluster().term);
    agent_message(
        harness,
        args,
        link::agent_message::Kind::Register(Box::new(register)),
    )
}

/// Builds the digest message of an agent that would register with these arguments. Container IDs
/// are taken from the log.
pub(super) fn fast_reregister(harness: &mut MasterHarness, args: &CommandArgs<'_>) -> MasterInput {
    let register = build_registration(args, harness.replica.cluster().term);
    let cluster = harness.replica.cluster();
    let mut digest = Digest::new(DigestHeader {
        cluster_id: args.get("cluster").unwrap_or("cluster"),
        incarnation: args.number("incarnation").unwrap_or(1),
        info_payload: &register.info_payload,
        address: &register.address,
        version: &register.version,
        capabilities: &register.capabilities,
        boot_id: &register.boot_id,
        total: &register.total,
    });
    for task in &register.tasks {
        let id = (
            task.framework_id.as_str().into(),
            task.task_id.as_str().into(),
        );
        let record = harness.replica.task(&id.0, &id.1);
        let container = record.map_or("c", |record| record.container_id());
        let ended = tepui_state::is_terminal(task.state);
        digest.task(&task.framework_id, &task.task_id, container, ended);
    }
    let attach = link::Attach {
        agent_id: register.agent_id,
        digest: digest.finish(),
        commands_done: register.commands_done,
        term: args.number("term").unwrap_or(cluster.term),
    };
    agent_message(harness, args, link::agent_message::Kind::Attach(attach))
}

fn build_registration(args: &CommandArgs<'_>, term: u64) -> link::Register {
    let resources =
        Resources::parse(args.get("res").unwrap_or("cpus:4;mem:512"), "*").expect("res");
    let info = wire::AgentInfo {
        hostname: args.get("host").unwrap_or("h1").to_owned(),
        port: Some(5051),
        resources: resources.to_wire(),
        ..wire::AgentInfo::default()
    };
    let total = match args.get("total") {
        Some(text) => Resources::parse(text, "*").expect("total"),
        None => resources,
    };
    let tasks = args
        .get_all("task")
        .into_iter()
        .map(|text| {
            let mut parts = text.split(':');
            let (framework, task) = parts
                .next()
                .and_then(|it| it.split_once('/'))
                .expect("task=fw/id:STATE");
            let state = parts.next().expect("a state");
            let resources = Resources::parse("cpus:1;mem:32", "*")
                .expect("valid")
                .allocate(&"*".into());
            link::AgentTask {
                framework_id: framework.to_owned(),
                task_id: task.to_owned(),
                container_id: "c".to_owned(),
                state: wire::TaskState::from_str_name(state).expect("a state") as i32,
                executor_id: task.to_owned(),
                task_info_payload: wire::TaskInfo {
                    name: task.to_owned(),
                    ..Default::default()
                }
                .encode_to_vec()
                .into(),
                resources: resources.to_wire(),
                ..link::AgentTask::default()
            }
        })
        .collect();
    let executors = args.get_all("executor").into_iter().map(|text| {
        let (framework, id) = text.split_once('/').expect("executor=fw/id");
        let info = wire::ExecutorInfo {
            executor_id: wire::ExecutorId { value: id.into() },
            ..wire::ExecutorInfo::default()
        };
        let resources = Resources::parse("cpus:0.5;mem:32", "*").expect("valid");
        link::AgentExecutor {
            framework_id: framework.to_owned(),
            executor_info_payload: info.encode_to_vec().into(),
            resources: resources.allocate(&"*".into()).to_wire(),
            ..link::AgentExecutor::default()
        }
    });
    let fence = args.get("fence").map(|text| {
        let (incarnation, term) = text.split_once('.').expect("incarnation.term");
        link::Fence {
            cluster_id: args.get("cluster").unwrap_or("cluster").to_owned(),
            incarnation: incarnation.parse().expect("a number"),
            term: term.parse().expect("a number"),
        }
    });
    let frameworks = args.get_all("framework").into_iter().map(|id| {
        let info = wire::FrameworkInfo {
            id: Some(wire::FrameworkId {
                value: id.to_owned(),
            }),
            name: "adopted".to_owned(),
            ..wire::FrameworkInfo::default()
        };
        info.encode_to_vec().into()
    });
    link::Register {
        agent_id: args.get("id").unwrap_or_default().to_owned(),
        info_payload: match args.get("garbage") {
            Some(text) => text.as_bytes().to_vec().into(),
            None => info.encode_to_vec().into(),
        },
        address: args.get("addr").unwrap_or("127.0.0.1:5051").to_owned(),
        version: args.get("version").unwrap_or("0.1.0").to_owned(),
        capabilities: match args.get("caps") {
            Some(_) => args.list("caps"),
            None => vec![
                "MULTI_ROLE".into(),
                "HIERARCHICAL_ROLE".into(),
                "RESERVATION_REFINEMENT".into(),
            ],
        },
        boot_id: args.get("boot").unwrap_or("b1").to_owned(),
        total: total.to_wire(),
        commands_done: args.number("done").unwrap_or_default(),
        fence,
        tasks,
        executors: executors.collect(),
        framework_info_payloads: frameworks.collect(),
        // Defaults to the current term, as in a response to the leader's announcement.
        term: args.number("term").unwrap_or(term),
        ..link::Register::default()
    }
}

pub(super) fn parse_agent_message(
    harness: &mut MasterHarness,
    args: &CommandArgs<'_>,
) -> MasterInput {
    use link::agent_message::Kind;
    let kind = match args.arg(0) {
        "pong" => Kind::Pong(link::Pong { connected: true }),
        "uploads" => Kind::UploadReport(link::UploadReport {
            is_pending: args.arg(2) == "pending",
            ..link::UploadReport::default()
        }),
        "unregister" => Kind::Unregister(link::Unregister {}),
        // The resources are made revocable, except those given with `plain=`.
        "oversubscribe" => {
            let mut resources = revocable(args.optional_arg(2).unwrap_or_default());
            if let Some(plain) = args.get("plain") {
                resources.add(&Resources::parse(plain, "*").expect("resources"));
            }
            Kind::Oversubscribed(link::Oversubscribed {
                resources: resources.to_wire(),
            })
        }
        "refused" => Kind::FenceRefused(link::FenceRefused { seen: None }),
        "report" => {
            let names = args.list("conditions");
            let has = |condition: &str| names.iter().any(|name| *name == condition);
            Kind::Conditions(link::Conditions {
                agent_id: args.get("id").unwrap_or_default().to_owned(),
                disk_pressure: has("disk_pressure"),
                engine_down: has("engine_down"),
                image_runtimes: String::new(),
                faulty_gpus: u32::from(has("gpu_fault")),
            })
        }
        "hello" => Kind::ExecutorMessage(link::ExecutorMessage {
            framework_id: args.arg(2).to_owned(),
            executor_id: args.arg(3).to_owned(),
            data: b"hello".as_slice().into(),
        }),
        "exited" => Kind::ExecutorExited(link::ExecutorExited {
            framework_id: args.arg(2).to_owned(),
            executor_id: args.arg(3).to_owned(),
            status: 9,
            ..Default::default()
        }),
        "done" => Kind::CommandsDone(link::CommandsDone {
            up_to: args.arg(2).parse().expect("a number"),
        }),
        "opupdate" => {
            let status = wire::OperationStatus {
                state: wire::OperationState::from_str_name(args.arg(3)).expect("a state") as i32,
                uuid: Some(wire::Uuid {
                    value: uuid(args.get("uuid").expect("uuid")),
                }),
                ..wire::OperationStatus::default()
            };
            let matching = harness.replica.operations();
            let mut matching = matching.filter(|record| record.operation_id == args.arg(2));
            let record = match args.get("which") {
                Some("last") => matching.last(),
                _ => matching.next(),
            };
            let record = record.map(|record| (record.uuid.clone(), record.framework_id.clone()));
            let (operation_uuid, framework_id) = record.unwrap_or_default();
            Kind::OperationUpdate(link::OperationUpdate {
                framework_id,
                operation_uuid,
                latest_state: status.state,
                status_payload: status.encode_to_vec().into(),
            })
        }
        _ => {
            let state = |text: &str| wire::TaskState::from_str_name(text).expect("a state") as i32;
            let (framework, task) = args.arg(2).split_once('/').expect("framework/task");
            let status = wire::TaskStatus {
                task_id: wire::TaskId {
                    value: task.to_owned(),
                },
                state: state(args.arg(3)),
                source: Some(wire::task_status::Source::Executor as i32),
                uuid: args.get("uuid").map(uuid),
                executor_id: Some(wire::ExecutorId {
                    value: task.to_owned(),
                }),
                timestamp: Some(harness.wall().as_secs()),
                ..wire::TaskStatus::default()
            };
            let update = link::TaskUpdate {
                framework_id: framework.to_owned(),
                latest_state: args.get("latest").map_or(status.state, state),
                status_payload: status.encode_to_vec().into(),
            };
            // With `after=`, the update is sent before the previous one is acknowledged.
            match args.get("after") {
                Some(after) => Kind::NextUpdate(link::NextUpdate {
                    update: Some(update),
                    after: uuid(after),
                }),
                None => Kind::TaskUpdate(update),
            }
        }
    };
    agent_message(harness, args, kind)
}
