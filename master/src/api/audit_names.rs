//! What requests are called in the audit log: names and ids, never what could be secret.

use tepui_master_machine::{
    input::{OperatorRequest, SchedulerCall},
    model::{call::Call, operation::OfferOperation, role::Role, wire::MachineId},
};

fn list<T: AsRef<str>>(names: impl Iterator<Item = T>) -> String {
    let names: Vec<String> = names.map(|it| it.as_ref().to_owned()).collect();
    names.join(", ")
}

fn machines(machines: &[MachineId]) -> String {
    let names = machines.iter();
    list(names.map(|it| it.hostname.as_ref().or(it.ip.as_ref()).map_or("", |it| it)))
}

/// An operator's write.
pub(crate) fn operator(request: &OperatorRequest) -> String {
    match request {
        OperatorRequest::RaiseClusterVersion { version } => format!("UPGRADE to {version}"),
        OperatorRequest::Teardown { framework_id } => {
            format!("TEARDOWN of framework {framework_id}")
        }
        OperatorRequest::MarkAgentGone { agent_id } => format!("MARK_AGENT_GONE {agent_id}"),
        OperatorRequest::DeactivateAgent { agent_id } => format!("DEACTIVATE_AGENT {agent_id}"),
        OperatorRequest::ReactivateAgent { agent_id } => format!("REACTIVATE_AGENT {agent_id}"),
        OperatorRequest::DrainAgent { agent_id, .. } => format!("DRAIN_AGENT {agent_id}"),
        OperatorRequest::UpdateWeights { weights } => {
            format!(
                "UPDATE_WEIGHTS of {}",
                list(weights.iter().map(|(it, _)| it))
            )
        }
        OperatorRequest::UpdateQuota { configs, .. } => {
            format!(
                "UPDATE_QUOTA of {}",
                list(configs.iter().map(|it| &it.role))
            )
        }
        OperatorRequest::AgentOperation {
            agent_id,
            operation,
        } => {
            let operation = OfferOperation::from_wire((**operation).clone(), None);
            let kind = operation.kind.kind().as_str_name();
            format!("{kind} on agent {agent_id}")
        }
        OperatorRequest::Explain { framework_id, role } => format!(
            "EXPLAIN {} {}",
            framework_id.as_ref().map_or("", |it| it.as_str()),
            role.as_ref().map_or("", Role::as_str)
        ),
        OperatorRequest::KillTask {
            framework_id,
            task_id,
        } => format!("KILL of task {task_id} of framework {framework_id}"),
        OperatorRequest::UpdateMaintenanceSchedule { schedule } => {
            let windows = schedule.windows.iter();
            let all: Vec<_> = windows.flat_map(|it| it.machine_ids.clone()).collect();
            format!("UPDATE_MAINTENANCE_SCHEDULE with {}", machines(&all))
        }
        OperatorRequest::StartMaintenance { machines: it } => {
            format!("START_MAINTENANCE of {}", machines(it))
        }
        OperatorRequest::StopMaintenance { machines: it } => {
            format!("STOP_MAINTENANCE of {}", machines(it))
        }
    }
}

/// A framework's call, when it changes what the framework is: of what it does with its offers and
/// tasks only refusals are noted. A subscription is noted with its outcome.
pub(crate) fn framework(call: &SchedulerCall) -> Option<String> {
    let act = match &call.call {
        Call::Teardown => "TEARDOWN",
        Call::UpdateFramework(_) => "UPDATE_FRAMEWORK",
        Call::Subscribe(_)
        | Call::Accept { .. }
        | Call::Decline { .. }
        | Call::AcceptInverseOffers { .. }
        | Call::DeclineInverseOffers { .. }
        | Call::Revive { .. }
        | Call::Suppress { .. }
        | Call::Kill { .. }
        | Call::Shutdown { .. }
        | Call::Acknowledge { .. }
        | Call::AcknowledgeOperationStatus { .. }
        | Call::Reconcile { .. }
        | Call::ReconcileOperations { .. }
        | Call::Message { .. }
        | Call::Request { .. } => return None,
    };
    Some(format!(
        "{act} of framework {} by itself",
        call.framework_id
    ))
}
