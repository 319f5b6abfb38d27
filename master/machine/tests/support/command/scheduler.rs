//! Scenario commands for scheduler calls.

use tepui_master_machine::input::{
    AcceptBatch, MasterInput, SchedulerCall, SchedulerTransport, StreamRef, SubscribeInput,
};
use tepui_model::call::Call;
use tepui_model::id::Principal;
use tepui_model::resources::Resources;
use tepui_model::wire::{self, scheduler, scheduler::call};

use super::{CommandArgs, MasterHarness, operations::offer_operation, uuid};

#[allow(deprecated)] // frameworks without MULTI_ROLE set `role`
fn framework_info(args: &CommandArgs<'_>) -> wire::FrameworkInfo {
    let mut capabilities = args.list("caps");
    if args.get("roles").is_some() && args.get("single").is_none() {
        capabilities.push("MULTI_ROLE".to_owned());
    }
    let capabilities = capabilities
        .iter()
        .map(|name| wire::framework_info::Capability {
            r#type: Some(
                wire::framework_info::capability::Type::from_str_name(name).expect("a capability")
                    as i32,
            ),
        });
    wire::FrameworkInfo {
        user: args.get("user").unwrap_or("u").to_owned(),
        name: args.get("name").unwrap_or("fw").to_owned(),
        id: args.get("id").map(|it| wire::FrameworkId {
            value: it.to_owned(),
        }),
        failover_timeout: args.number("failover"),
        role: args.get("role").map(str::to_owned),
        roles: args.list("roles"),
        principal: args.get("principal").map(str::to_owned),
        checkpoint: args.number("checkpoint"),
        capabilities: capabilities.collect(),
        // label=KEY or label=KEY:VALUE
        labels: args.get("label").map(|it| wire::Labels {
            labels: vec![wire::Label {
                key: it.split_once(':').map_or(it, |it| it.0).to_owned(),
                value: it.split_once(':').map(|it| it.1.to_owned()),
            }],
        }),
        ..wire::FrameworkInfo::default()
    }
}

pub fn subscribe(harness: &mut MasterHarness, args: &CommandArgs<'_>) -> MasterInput {
    let info = framework_info(args);
    let call = scheduler::Call {
        framework_id: info.id.clone(),
        r#type: Some(call::Type::Subscribe as i32),
        subscribe: Some(call::Subscribe {
            framework_info: info,
            suppressed_roles: args.list("suppressed"),
            ..call::Subscribe::default()
        }),
        ..scheduler::Call::default()
    };
    let Ok((_, Call::Subscribe(subscribe))) = Call::from_wire(call, None) else {
        panic!("expected a SUBSCRIBE call");
    };
    let name = args.arg(1);
    MasterInput::Subscribe(SubscribeInput {
        connection: harness.connection(name),
        stream_id: format!("stream-{name}").into(),
        transport: SchedulerTransport::V1Json,
        principal: args.get("auth").map(Principal::from),
        subscribe,
    })
}

pub(super) fn scheduler_call(
    harness: &mut MasterHarness,
    args: &CommandArgs<'_>,
    operations: &[&str],
) -> Option<MasterInput> {
    let mut call = scheduler::Call::default();
    // Defaults to the first framework that subscribed.
    let id = args.get("fw").or(args.get("id")).unwrap_or("m1-0000");
    // `@m1-S0` stands for the latest offer of that agent.
    let offers = &*harness;
    let ids = |text: &str| -> Vec<wire::OfferId> {
        text.split(',')
            .filter(|it| *it != "-")
            .map(|it| match it.strip_prefix('@') {
                Some(agent) => offers
                    .latest_offer(id, agent)
                    .map_or_else(|| "no-offer".to_owned(), |it| it.to_string()),
                None => it.to_owned(),
            })
            .map(|value| wire::OfferId { value })
            .collect()
    };
    let filters = args.number("refuse").map(|seconds| wire::Filters {
        refuse_seconds: Some(seconds),
    });
    let agent = |key: &str| {
        args.get(key).map(|it| wire::AgentId {
            value: it.to_owned(),
        })
    };
    let task = |text: &str| wire::TaskId {
        value: text.to_owned(),
    };
    let executor = |text: &str| wire::ExecutorId {
        value: text.to_owned(),
    };
    let kind = match args.arg(0) {
        "teardown" => call::Type::Teardown,
        "accept" => {
            call.accept = Some(call::Accept {
                offer_ids: ids(args.arg(2)),
                operations: operations
                    .iter()
                    .map(|text| offer_operation(text))
                    .collect(),
                filters,
            });
            call::Type::Accept
        }
        "decline" => {
            call.decline = Some(call::Decline {
                offer_ids: ids(args.arg(2)),
                filters,
            });
            call::Type::Decline
        }
        "accept-inverse" => {
            call.accept_inverse_offers = Some(call::AcceptInverseOffers {
                inverse_offer_ids: ids(args.arg(2)),
                filters,
            });
            call::Type::AcceptInverseOffers
        }
        "decline-inverse" => {
            call.decline_inverse_offers = Some(call::DeclineInverseOffers {
                inverse_offer_ids: ids(args.arg(2)),
                filters,
            });
            call::Type::DeclineInverseOffers
        }
        "revive" => {
            call.revive = Some(call::Revive {
                roles: args.list("roles"),
            });
            call::Type::Revive
        }
        "request" => {
            let request = |text: String| wire::Request {
                agent_id: agent("agent"),
                resources: Resources::parse(&text, "*").expect("resources").to_wire(),
            };
            let workload = args.get("workload").map(|json| wire::Request {
                agent_id: None,
                resources: vec![wire::Resource {
                    name: "tepui.demand".to_owned(),
                    set: Some(wire::value::Set {
                        item: vec![json.to_owned()],
                    }),
                    ..wire::Resource::default()
                }],
            });
            call.request = Some(call::Request {
                requests: args
                    .list("res")
                    .into_iter()
                    .map(request)
                    .chain(workload)
                    .collect(),
            });
            call::Type::Request
        }
        "suppress" => {
            call.suppress = Some(call::Suppress {
                roles: args.list("roles"),
            });
            call::Type::Suppress
        }
        "kill" => {
            call.kill = Some(call::Kill {
                task_id: task(args.arg(2)),
                agent_id: agent("agent"),
                kill_policy: args.number("grace").map(|nanoseconds| wire::KillPolicy {
                    grace_period: Some(wire::DurationInfo { nanoseconds }),
                }),
            });
            call::Type::Kill
        }
        "shutdown" => {
            call.shutdown = Some(call::Shutdown {
                executor_id: executor(args.arg(2)),
                agent_id: agent("agent").expect("agent"),
            });
            call::Type::Shutdown
        }
        "acknowledge" => {
            call.acknowledge = Some(call::Acknowledge {
                agent_id: agent("agent").expect("agent"),
                task_id: task(args.arg(2)),
                uuid: uuid(args.get("uuid").expect("uuid")),
            });
            call::Type::Acknowledge
        }
        "acknowledge-operation" => {
            call.acknowledge_operation_status = Some(call::AcknowledgeOperationStatus {
                agent_id: agent("agent"),
                resource_provider_id: None,
                uuid: uuid(args.get("uuid").expect("uuid")),
                operation_id: wire::OperationId {
                    value: args.arg(2).to_owned(),
                },
            });
            call::Type::AcknowledgeOperationStatus
        }
        "reconcile" => {
            let tasks = (2..)
                .map_while(|index| args.optional_arg(index))
                .map(|text| {
                    let (id, agent) = text
                        .split_once('@')
                        .map_or((text, None), |(id, agent)| (id, Some(agent)));
                    call::reconcile::Task {
                        task_id: task(id),
                        agent_id: agent.map(|it| wire::AgentId {
                            value: it.to_owned(),
                        }),
                    }
                });
            call.reconcile = Some(call::Reconcile {
                tasks: tasks.collect(),
            });
            call::Type::Reconcile
        }
        "reconcile-operations" => {
            let operations = (2..)
                .map_while(|index| args.optional_arg(index))
                .map(|text| {
                    let (id, agent) = text
                        .split_once('@')
                        .map_or((text, None), |(id, agent)| (id, Some(agent)));
                    call::reconcile_operations::Operation {
                        operation_id: wire::OperationId {
                            value: id.to_owned(),
                        },
                        agent_id: agent.map(|it| wire::AgentId {
                            value: it.to_owned(),
                        }),
                        resource_provider_id: None,
                    }
                });
            call.reconcile_operations = Some(call::ReconcileOperations {
                operations: operations.collect(),
            });
            call::Type::ReconcileOperations
        }
        "message" => {
            call.message = Some(call::Message {
                agent_id: agent("agent").expect("agent"),
                executor_id: executor(args.arg(2)),
                data: b"hello".as_slice().into(),
            });
            call::Type::Message
        }
        "update-framework" => {
            call.update_framework = Some(call::UpdateFramework {
                framework_info: framework_info(args),
                suppressed_roles: args.list("suppressed"),
                ..call::UpdateFramework::default()
            });
            call::Type::UpdateFramework
        }
        _ => return None,
    };
    call.r#type = Some(kind as i32);
    let name = args.arg(1);
    call.framework_id = Some(wire::FrameworkId {
        value: id.to_owned(),
    });
    let (framework_id, call) = Call::from_wire(call, None).expect("a valid call");
    let stream = match args.get("stream") {
        None => StreamRef::Header(Some(format!("stream-{name}").into())),
        Some("none") => StreamRef::Header(None),
        Some("inside") => StreamRef::Connection(harness.connection(name)),
        Some(other) => StreamRef::Header(Some(other.into())),
    };
    let reply = match &stream {
        StreamRef::Header(_) => Some(harness.next_request_id()),
        StreamRef::Connection(_) => None,
    };
    Some(MasterInput::SchedulerCall(SchedulerCall {
        reply,
        framework_id: framework_id.expect("given"),
        stream,
        principal: args.get("auth").map(Principal::from),
        call,
        batch: AcceptBatch::default(),
    }))
}
