//! Descriptions of requests for the audit log. They contain only names and IDs, never values that
//! could be secret.

use tepui_master_machine::{
    input::{OperatorRequest, SchedulerCall},
    model::{call::Call, operation::OfferOperation, role::Role, wire::MachineId},
    network::Change,
};

fn join_names<T: AsRef<str>>(names: impl Iterator<Item = T>) -> String {
    let names: Vec<String> = names.map(|it| it.as_ref().to_owned()).collect();
    names.join(", ")
}

fn join_machine_names(machines: &[MachineId]) -> String {
    let names = machines.iter();
    join_names(names.map(|it| it.hostname.as_ref().or(it.ip.as_ref()).map_or("", |it| it)))
}

fn describe_certificate_change(change: &tepui_https::Change) -> String {
    use tepui_https::Change::*;
    match change {
        Put(certificate) => format!("ADD_CERTIFICATE {}", join_names(certificate.hosts.iter())),
        Remove(name) | Discard(name) => format!("REMOVE_CERTIFICATE {name}"),
        SetAttempt(host, _) | Retry(host) => format!("ORDER_CERTIFICATE {host}"),
        SetAccount(Some(account)) => format!(
            "ENABLE_ACME {}",
            join_names([&account.directory].into_iter())
        ),
        SetAccount(None) => "DISABLE_ACME".to_owned(),
    }
}

/// Describes a write request from an operator.
pub(crate) fn describe_operator_request(request: &OperatorRequest) -> String {
    match request {
        OperatorRequest::RaiseClusterVersion { version } => format!("UPGRADE to {version}"),
        OperatorRequest::Teardown { framework_id } => {
            format!("TEARDOWN of framework {framework_id}")
        }
        OperatorRequest::MarkAgentGone { agent_id } => format!("MARK_AGENT_GONE {agent_id}"),
        OperatorRequest::DeactivateAgent { agent_id } => format!("DEACTIVATE_AGENT {agent_id}"),
        OperatorRequest::ReactivateAgent { agent_id } => format!("REACTIVATE_AGENT {agent_id}"),
        OperatorRequest::DrainAgent { agent_id, .. } => format!("DRAIN_AGENT {agent_id}"),
        OperatorRequest::DrainAgentGracefully {
            agent_id, deadline, ..
        } => format!("DRAIN_AGENT {agent_id} with a deadline of {deadline:?}"),
        OperatorRequest::UpdateWeights { weights } => {
            format!(
                "UPDATE_WEIGHTS of {}",
                join_names(weights.iter().map(|(it, _)| it))
            )
        }
        OperatorRequest::UpdateQuota { configs, .. } => {
            format!(
                "UPDATE_QUOTA of {}",
                join_names(configs.iter().map(|it| &it.role))
            )
        }
        OperatorRequest::UpdatePreemption(change) => {
            format!("UPDATE_PREEMPTION of {}", join_names(change.roles.keys()))
        }
        OperatorRequest::GetPreemption => "GET_PREEMPTION".to_owned(),
        OperatorRequest::GetDemand => "GET_DEMAND".to_owned(),
        OperatorRequest::GetClaims => "GET_CLAIMS".to_owned(),
        OperatorRequest::GetNetworks { .. } => "GET_NETWORKS".to_owned(),
        OperatorRequest::ChangeNetworks(Change::Create(it)) => format!(
            "CREATE_NETWORK {}",
            join_names([&it.name, &it.subnet].into_iter())
        ),
        OperatorRequest::ChangeNetworks(Change::Remove { name }) => {
            format!("REMOVE_NETWORK {}", join_names([name].into_iter()))
        }
        OperatorRequest::ChangeCertificates(change) => describe_certificate_change(change),
        OperatorRequest::SetArchive { settings: None, .. } => "UNSET_ARCHIVE".to_owned(),
        OperatorRequest::SetArchive { location, .. } => format!("SET_ARCHIVE {location}"),
        OperatorRequest::ChangeTeams(it) => it.change.describe(),
        OperatorRequest::PlanTeams(_) => "PLAN_TEAMS".to_owned(),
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
            let machine_ids: Vec<_> = windows.flat_map(|it| it.machine_ids.clone()).collect();
            format!(
                "UPDATE_MAINTENANCE_SCHEDULE with {}",
                join_machine_names(&machine_ids)
            )
        }
        OperatorRequest::StartMaintenance { machines: it } => {
            format!("START_MAINTENANCE of {}", join_machine_names(it))
        }
        OperatorRequest::StopMaintenance { machines: it } => {
            format!("STOP_MAINTENANCE of {}", join_machine_names(it))
        }
    }
}

/// Describes a scheduler call that changes the framework itself. Returns `None` for calls on offers
/// and tasks, which are audited only when rejected, and for SUBSCRIBE, which is audited separately
/// with its outcome.
pub(crate) fn describe_scheduler_call(call: &SchedulerCall) -> Option<String> {
    let action = match &call.call {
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
        "{action} of framework {} by its scheduler",
        call.framework_id
    ))
}
