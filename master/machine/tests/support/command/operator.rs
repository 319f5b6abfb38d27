//! What operators ask for.

use tepui_master_machine::input::{Input, OperatorInput, OperatorRequest};
use tepui_model::id::Principal;
use tepui_model::wire;

use super::{Words, World, operations::offer_operation};

pub(super) fn operator(world: &mut World, words: &Words<'_>) -> Input {
    let agent_id = || words.plain(2).into();
    let machines = || {
        vec![wire::MachineId {
            hostname: words.get("host").map(str::to_owned),
            ip: words.get("ip").map(str::to_owned),
        }]
    };
    let request = match words.plain(1) {
        "teardown" => OperatorRequest::Teardown {
            framework_id: words.plain(2).into(),
        },
        "kill" => {
            let (framework, task) = words.plain(2).split_once('/').expect("framework/task");
            OperatorRequest::KillTask {
                framework_id: framework.into(),
                task_id: task.into(),
            }
        }
        "explain" => OperatorRequest::Explain {
            framework_id: words.get("framework").map(Into::into),
            role: words.get("role").map(Into::into),
        },
        "upgrade" => OperatorRequest::RaiseClusterVersion {
            version: words.plain(2).parse().expect("a version"),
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
            max_grace_period_ns: words.number("grace"),
            mark_gone: words.get("mark_gone").is_some(),
        },
        "weights" => OperatorRequest::UpdateWeights {
            weights: words
                .all("weight")
                .into_iter()
                .map(|text| {
                    let (role, micro) = text.split_once(':').expect("role:micro");
                    (role.to_owned(), micro.parse().expect("a number"))
                })
                .collect(),
        },
        "quota" => {
            let map = |key: &str| {
                words
                    .list(key)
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
                force: words.get("force").is_some(),
                configs: vec![wire::quota::QuotaConfig {
                    role: words.plain(2).to_owned(),
                    guarantees: map("guarantees"),
                    limits: map("limits"),
                }],
            }
        }
        "schedule" => OperatorRequest::UpdateMaintenanceSchedule {
            schedule: wire::maintenance::Schedule {
                windows: if words.get("empty").is_some() {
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
            let rest = ["reserve", "unreserve", "create", "destroy"];
            let kind = words.plain(1);
            assert!(rest.contains(&kind), "no operator request {kind}");
            let mut text = kind.to_owned();
            if let Some(resources) = words.maybe(3) {
                text.push_str(&format!(" {resources}"));
            }
            for key in ["role", "principal", "volume", "size"] {
                if let Some(value) = words.get(key) {
                    text.push_str(&format!(" {key}={value}"));
                }
            }
            OperatorRequest::AgentOperation {
                agent_id: agent_id(),
                operation: Box::new(offer_operation(&text)),
            }
        }
    };
    Input::Operator(OperatorInput {
        reply: world.request(),
        principal: words.get("auth").map(Principal::from),
        is_own: words.get("own").is_some(),
        request,
    })
}
