//! Scenario commands for operator requests.

use tepui_master_machine::input::{MasterInput, OperatorInput, OperatorRequest};
use tepui_model::id::Principal;
use tepui_model::wire;

use super::{CommandArgs, MasterHarness, operations::offer_operation};

pub(super) fn operator_request(harness: &mut MasterHarness, args: &CommandArgs<'_>) -> MasterInput {
    let agent_id = || args.arg(2).into();
    let machines = || {
        vec![wire::MachineId {
            hostname: args.get("host").map(str::to_owned),
            ip: args.get("ip").map(str::to_owned),
        }]
    };
    let request = match args.arg(1) {
        "teardown" => OperatorRequest::Teardown {
            framework_id: args.arg(2).into(),
        },
        "kill" => {
            let (framework, task) = args.arg(2).split_once('/').expect("framework/task");
            OperatorRequest::KillTask {
                framework_id: framework.into(),
                task_id: task.into(),
            }
        }
        "explain" => OperatorRequest::Explain {
            framework_id: args.get("framework").map(Into::into),
            role: args.get("role").map(Into::into),
        },
        "preemption" => OperatorRequest::UpdatePreemption(
            serde_json::from_str(args.arg(2)).expect("settings in JSON"),
        ),
        "teams" => {
            OperatorRequest::ChangeTeams(Box::new(tepui_master_machine::teams::SealedChange {
                change: serde_json::from_str(args.arg(2)).expect("a change in JSON"),
                random: [7; 32],
            }))
        }
        "networks" => OperatorRequest::ChangeNetworks(
            serde_json::from_str(args.arg(2)).expect("a change in JSON"),
        ),
        "get-networks" => OperatorRequest::GetNetworks { name: None },
        "get-preemption" => OperatorRequest::GetPreemption,
        "upgrade" => OperatorRequest::RaiseClusterVersion {
            version: args.arg(2).parse().expect("a version"),
        },
        "gone" => OperatorRequest::MarkAgentGone {
            agent_id: agent_id(),
        },
        "deactivate" => OperatorRequest::DeactivateAgent {
            agent_id: agent_id(),
        },
        "reactivate" => OperatorRequest::ReactivateAgent {
            agent_id: agent_id(),
        },
        "drain" => OperatorRequest::DrainAgent {
            agent_id: agent_id(),
            max_grace_period_ns: args.number("grace"),
            mark_gone: args.get("mark_gone").is_some(),
        },
        "migrate" => OperatorRequest::DrainAgentGracefully {
            agent_id: agent_id(),
            deadline: super::parse_duration(args.get("deadline").unwrap_or("10m")),
            max_grace_period_ns: args.number("grace"),
            mark_gone: args.get("mark_gone").is_some(),
        },
        "weights" => OperatorRequest::UpdateWeights {
            weights: args
                .get_all("weight")
                .into_iter()
                .map(|text| {
                    let (role, micro) = text.split_once(':').expect("role:micro");
                    (role.to_owned(), micro.parse().expect("a number"))
                })
                .collect(),
        },
        "quota" => {
            let map = |key: &str| {
                args.list(key)
                    .iter()
                    .map(|text| {
                        let (name, value) = text.split_once(':').expect("name:value");
                        (
                            name.to_owned(),
                            wire::value::Scalar {
                                value: value.parse().expect("a number"),
                            },
                        )
                    })
                    .collect()
            };
            OperatorRequest::UpdateQuota {
                force: args.get("force").is_some(),
                configs: vec![wire::quota::QuotaConfig {
                    role: args.arg(2).to_owned(),
                    guarantees: map("guarantees"),
                    limits: map("limits"),
                }],
            }
        }
        "schedule" => OperatorRequest::UpdateMaintenanceSchedule {
            schedule: wire::maintenance::Schedule {
                windows: if args.get("empty").is_some() {
                    Vec::new()
                } else {
                    vec![wire::maintenance::Window {
                        machine_ids: machines(),
                        unavailability: wire::Unavailability::default(),
                    }]
                },
            },
        },
        "down" => OperatorRequest::StartMaintenance {
            machines: machines(),
        },
        "up" => OperatorRequest::StopMaintenance {
            machines: machines(),
        },
        _ => {
            let resource_operations = ["reserve", "unreserve", "create", "destroy"];
            let kind = args.arg(1);
            assert!(
                resource_operations.contains(&kind),
                "unknown operator request {kind}"
            );
            let mut text = kind.to_owned();
            if let Some(resources) = args.optional_arg(3) {
                text.push_str(&format!(" {resources}"));
            }
            for key in ["role", "principal", "volume", "size"] {
                if let Some(value) = args.get(key) {
                    text.push_str(&format!(" {key}={value}"));
                }
            }
            OperatorRequest::AgentOperation {
                agent_id: agent_id(),
                operation: Box::new(offer_operation(&text)),
            }
        }
    };
    MasterInput::Operator(OperatorInput {
        reply: harness.next_request_id(),
        principal: args.get("auth").map(Principal::from),
        is_internal: args.get("own").is_some(),
        request,
    })
}
