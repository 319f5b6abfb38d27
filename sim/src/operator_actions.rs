//! Turns the plan's operator actions into requests.

use crate::{
    checkers::{availability::Eviction, claims::GRACE_SECONDS},
    clock::SECOND,
    invalid_requests,
    plan::OperatorAction,
    world::World,
};
use std::collections::BTreeSet;
use tepui_master_machine::{
    config::{PreemptionOverrides, RolePriority},
    input::OperatorRequest,
    teams::SealedChange,
};
use tepui_model::{
    AgentId, Role, Scalar,
    resources::{Reservation, Resource},
    wire,
};

impl World {
    pub(crate) fn run_operator_action(&mut self, action: OperatorAction) {
        let request = match action {
            OperatorAction::RaiseVersion => {
                // Like the I/O shell, request only a version that every master supports.
                let versions = self.masters.iter().map(|it| it.host.supported_version);
                OperatorRequest::RaiseClusterVersion {
                    version: versions.min().unwrap_or(1),
                }
            }
            OperatorAction::Quota {
                role,
                limit,
                guarantee,
                force,
            } => OperatorRequest::UpdateQuota {
                force,
                configs: vec![invalid_requests::quota(&role, limit, guarantee)],
            },
            OperatorAction::AllowPreemption { winner, loser } => {
                self.core.checkers.claims.allows_preemption = true;
                let losers = self
                    .frameworks
                    .iter()
                    .filter(|framework| framework.style.role == loser);
                let preemptible = &mut self.core.checkers.tasks.preemptible;
                preemptible.extend(losers.map(|framework| framework.number));
                let setting = |role: &str, preempts: bool| {
                    let priority = RolePriority {
                        priority: preempts.into(),
                        preempts,
                        preemptible: !preempts,
                        ..RolePriority::default()
                    };
                    (role.to_owned(), Some(priority))
                };
                OperatorRequest::UpdatePreemption(PreemptionOverrides {
                    grace_seconds: Some(GRACE_SECONDS.into()),
                    roles: [setting(winner, true), setting(loser, false)].into(),
                })
            }
            OperatorAction::ChangeTeams(body) => match serde_json::from_value(body) {
                Ok(change) => OperatorRequest::ChangeTeams(Box::new(SealedChange {
                    change,
                    random: [0; 32],
                })),
                Err(error) => return self.core.report_violation("wire", error.to_string()),
            },
            OperatorAction::Explain { framework, role } => {
                let framework = framework.and_then(|it| self.frameworks[it].store.id.clone());
                OperatorRequest::Explain {
                    framework_id: framework.map(|it| it.as_str().into()),
                    role: role.map(|it| Role::from(it.as_str())),
                }
            }
            OperatorAction::InvalidRequest(number) => {
                let request = invalid_requests::INVALID_OPERATOR_REQUESTS
                    [number % invalid_requests::INVALID_OPERATOR_REQUESTS.len()](
                );
                let number = self.operator.submit(&mut self.core, request);
                self.core.checkers.operator_requests.mark_invalid(number);
                return;
            }
            OperatorAction::Reserve { agent, role } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                let reserve = wire::offer::operation::Reserve {
                    resources: vec![reserved_half_cpu(&role)],
                    ..wire::offer::operation::Reserve::default()
                };
                let operation = wire::offer::Operation {
                    r#type: Some(wire::offer::operation::Type::Reserve as i32),
                    reserve: Some(reserve),
                    ..wire::offer::Operation::default()
                };
                agent_operation_request(agent_id, operation)
            }
            OperatorAction::Unreserve { agent, role } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                let resources = vec![reserved_half_cpu(&role)];
                let operation = wire::offer::Operation {
                    r#type: Some(wire::offer::operation::Type::Unreserve as i32),
                    unreserve: Some(wire::offer::operation::Unreserve { resources }),
                    ..wire::offer::Operation::default()
                };
                agent_operation_request(agent_id, operation)
            }
            OperatorAction::Weight { role, millionths } => OperatorRequest::UpdateWeights {
                weights: vec![(role, millionths)],
            },
            OperatorAction::Schedule { agents } => {
                let machines: BTreeSet<usize> = agents;
                // A valid schedule must still include the hosts that are down.
                let machines: BTreeSet<usize> = machines
                    .union(&self.operator.down_agents)
                    .copied()
                    .collect();
                OperatorRequest::UpdateMaintenanceSchedule {
                    schedule: maintenance_schedule(&machines),
                }
            }
            OperatorAction::MachineDown { agent } => {
                self.evict(agent, Eviction::Down);
                self.operator.down_agents.insert(agent);
                OperatorRequest::StartMaintenance {
                    machines: vec![machine_id(agent)],
                }
            }
            OperatorAction::MachineUp { agent } => {
                self.operator.down_agents.remove(&agent);
                OperatorRequest::StopMaintenance {
                    machines: vec![machine_id(agent)],
                }
            }
            OperatorAction::Drain { agent, mark_gone } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                let eviction = if mark_gone {
                    Eviction::Gone
                } else {
                    Eviction::Emptied
                };
                self.evict(agent, eviction);
                OperatorRequest::DrainAgent {
                    agent_id,
                    max_grace_period_ns: Some(SECOND),
                    mark_gone,
                }
            }
            OperatorAction::DrainGracefully { agent, deadline } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                // Its deadline is so short that it usually ends as a forced drain.
                self.evict(agent, Eviction::Emptied);
                OperatorRequest::DrainAgentGracefully {
                    agent_id,
                    deadline: std::time::Duration::from_secs(deadline),
                    max_grace_period_ns: Some(SECOND),
                    mark_gone: false,
                }
            }
            OperatorAction::MarkGone { agent } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                self.evict(agent, Eviction::Gone);
                OperatorRequest::MarkAgentGone { agent_id }
            }
            OperatorAction::Deactivate { agent } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                OperatorRequest::DeactivateAgent { agent_id }
            }
            OperatorAction::Reactivate { agent } => {
                let Some(agent_id) = self.agent_id(agent) else {
                    return;
                };
                OperatorRequest::ReactivateAgent { agent_id }
            }
            OperatorAction::Teardown { framework } => {
                let Some(id) = self.frameworks[framework].store.id.clone() else {
                    return;
                };
                self.core.checkers.frameworks.on_teardown_requested(&id);
                self.core.checkers.tasks.on_kill_all_requested(framework);
                OperatorRequest::Teardown {
                    framework_id: id.as_str().into(),
                }
            }
            OperatorAction::Kill { framework } => {
                let it = &self.frameworks[framework];
                let (Some(id), Some(task)) = (it.store.id.clone(), it.store.tasks.keys().next())
                else {
                    return;
                };
                self.core.checkers.tasks.on_kill_requested(task);
                OperatorRequest::KillTask {
                    framework_id: id.as_str().into(),
                    task_id: task.as_str().into(),
                }
            }
        };
        self.operator.submit(&mut self.core, request);
    }

    pub(crate) fn agent_id(&self, agent: usize) -> Option<AgentId> {
        let id = self.agents[agent].id();
        (!id.is_empty()).then(|| id.as_str().into())
    }

    /// Tells the checkers that an operator ends the tasks of an agent.
    pub(crate) fn evict(&mut self, agent: usize, eviction: Eviction) {
        let checkers = &mut self.core.checkers;
        checkers.tasks.on_agent_decommissioned(agent);
        checkers.availability.on_agent_evicted(agent, eviction);
    }
}

fn agent_operation_request(
    agent_id: AgentId,
    operation: wire::offer::Operation,
) -> OperatorRequest {
    let operation = Box::new(operation);
    OperatorRequest::AgentOperation {
        agent_id,
        operation,
    }
}

fn reserved_half_cpu(role: &str) -> wire::Resource {
    let reservation = Reservation::dynamic(Role::from(role), None);
    let cpus = Resource::scalar("cpus", Scalar::from_millis(500));
    cpus.with_reservation(reservation).to_wire()
}

/// Returns the maintenance machine id of an agent's host.
fn machine_id(agent: usize) -> wire::MachineId {
    wire::MachineId {
        hostname: Some(format!("host{agent}")),
        ip: None,
    }
}

fn maintenance_schedule(agents: &BTreeSet<usize>) -> wire::maintenance::Schedule {
    let window = |agent: &usize| wire::maintenance::Window {
        machine_ids: vec![machine_id(*agent)],
        unavailability: wire::Unavailability {
            start: wire::TimeInfo {
                nanoseconds: 1_800_000_000_000_000_000,
            },
            duration: None,
        },
    };
    wire::maintenance::Schedule {
        windows: agents.iter().map(window).collect(),
    }
}
