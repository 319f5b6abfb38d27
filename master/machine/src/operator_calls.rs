//! Entry point for operator writes. Performs authorization and state-dependent validation, and
//! responds once the change is durable. Rejections use the same status codes as Mesos.

use tepui_model::id::AgentId;
use tepui_model::wire::DrainState;
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;
use tepui_state::AgentRecord;

use crate::agents::unreachable::AgentRemovalReason;
use crate::certificates::Requester;
use crate::input::{OperatorInput, OperatorRequest};
use crate::machine::Machine;
use crate::output::{ResponseStatus, SendCondition};

/// The status and error message of a rejected operator call.
pub(crate) struct OperatorRejection {
    pub(crate) status: ResponseStatus,
    pub(crate) message: String,
}

impl OperatorRejection {
    pub(crate) fn new(status: ResponseStatus, message: impl Into<String>) -> OperatorRejection {
        OperatorRejection {
            status,
            message: message.into(),
        }
    }
}

impl Machine {
    /// Refuses what an older master would not know. `subject` starts the message.
    pub(crate) fn require_directory_records(&self, subject: &str) -> Result<(), OperatorRejection> {
        if self.has_directory_records() {
            return Ok(());
        }
        let version = tepui_state::DIRECTORY_RECORDS_VERSION;
        let message = format!(
            "{subject} cluster version {version}: upgrade all masters, then run `tepui master upgrade`"
        );
        Err(OperatorRejection::new(ResponseStatus::Conflict, message))
    }

    pub(crate) fn handle_operator_call(&mut self, input: OperatorInput) {
        let reply = input.reply;
        let authz_requests = if input.is_internal {
            Vec::new()
        } else {
            self.operator_authz_requests(&input.request)
        };
        if let Err(forbidden) = self.authorize(input.principal.as_ref(), &authz_requests) {
            let message = forbidden.to_string();
            self.respond_when(
                reply,
                ResponseStatus::Forbidden,
                message,
                SendCondition::LeadershipConfirmed,
            );
            return;
        }
        let principal = input.principal.as_ref();
        match &input.request {
            OperatorRequest::Explain { framework_id, role } => {
                return self.handle_explain(reply, principal, framework_id.as_ref(), role.as_ref());
            }
            OperatorRequest::GetPreemption => {
                return self.respond(reply, ResponseStatus::Ok, self.render_preemption(principal));
            }
            OperatorRequest::GetDemand => {
                return self.respond(reply, ResponseStatus::Ok, self.render_demand(principal));
            }
            OperatorRequest::GetClaims => {
                return self.respond(reply, ResponseStatus::Ok, self.render_claims(principal));
            }
            OperatorRequest::GetNetworks { name } => {
                return match self.render_networks(principal, name.as_deref()) {
                    Ok(json) => self.respond(reply, ResponseStatus::Ok, json),
                    Err(rejection) => self.respond(reply, rejection.status, rejection.message),
                };
            }
            OperatorRequest::PlanTeams(known) => {
                return self.respond(
                    reply,
                    ResponseStatus::Ok,
                    self.render_plan(principal, known),
                );
            }
            _ => {}
        }
        let author = (!input.is_internal).then(|| input.principal.clone());
        let result = self.dispatch_operator_call(input);
        if let Some(principal) = author {
            self.set_author(principal.as_ref());
        }
        match result {
            Ok(status) => self.respond(reply, status, ""),
            Err(rejection) => {
                self.respond_when(
                    reply,
                    rejection.status,
                    rejection.message,
                    SendCondition::LeadershipConfirmed,
                );
            }
        }
    }

    fn dispatch_operator_call(
        &mut self,
        input: OperatorInput,
    ) -> Result<ResponseStatus, OperatorRejection> {
        let bad_request =
            |message: String| OperatorRejection::new(ResponseStatus::BadRequest, message);
        match input.request {
            OperatorRequest::RaiseClusterVersion { version } => {
                self.raise_cluster_version(version).map_err(bad_request)?;
            }
            OperatorRequest::Teardown { framework_id } => {
                if !self.is_framework_live(&framework_id) {
                    return Err(bad_request(format!(
                        "framework_id: no framework '{framework_id}' is active"
                    )));
                }
                self.remove_framework(&framework_id);
            }
            OperatorRequest::MarkAgentGone { agent_id } => self.mark_agent_gone(&agent_id)?,
            OperatorRequest::DeactivateAgent { agent_id } => self.deactivate_agent(&agent_id)?,
            OperatorRequest::ReactivateAgent { agent_id } => self.reactivate_agent(&agent_id)?,
            OperatorRequest::DrainAgent {
                agent_id,
                max_grace_period_ns,
                mark_gone,
            } => {
                self.admitted_agent_record(&agent_id)?;
                self.drain_agent(&agent_id, max_grace_period_ns, mark_gone);
            }
            OperatorRequest::DrainAgentGracefully {
                agent_id,
                deadline,
                max_grace_period_ns,
                mark_gone,
            } => {
                self.drain_agent_gracefully(&agent_id, deadline, max_grace_period_ns, mark_gone)?;
            }
            OperatorRequest::UpdateWeights { weights } => {
                self.update_weights(&weights).map_err(bad_request)?
            }
            OperatorRequest::UpdateQuota { force, configs } => self.update_quota(force, configs)?,
            OperatorRequest::UpdatePreemption(change) => {
                self.update_preemption(change).map_err(bad_request)?
            }
            OperatorRequest::ChangeTeams(change) => {
                self.change_directory(input.principal.as_ref(), *change)?
            }
            OperatorRequest::ChangeNetworks(change) => self.change_networks(&change)?,
            OperatorRequest::ChangeCertificates(change) => {
                let requester = if input.is_internal {
                    Requester::Leader
                } else {
                    Requester::Client(input.principal.as_ref())
                };
                self.change_certificates(requester, *change)?
            }
            OperatorRequest::SetArchive { settings, .. } => {
                self.require_directory_records("an archive needs")?;
                let json = settings.map(|json| json.0.into_bytes());
                self.write_master_variable(tepui_state::master_variables::ARCHIVE, json);
            }
            // Already handled by `handle_operator_call`.
            OperatorRequest::Explain { .. }
            | OperatorRequest::GetPreemption
            | OperatorRequest::PlanTeams(_)
            | OperatorRequest::GetNetworks { .. }
            | OperatorRequest::GetDemand
            | OperatorRequest::GetClaims => {}
            OperatorRequest::AgentOperation {
                agent_id,
                operation,
            } => {
                self.apply_operator_operation(&agent_id, &operation, input.principal.as_ref())?;
                return Ok(ResponseStatus::Accepted);
            }
            OperatorRequest::KillTask {
                framework_id,
                task_id,
            } => {
                let active = self
                    .state
                    .task(&framework_id, &task_id)
                    .is_some_and(|record| !record.unreachable && !record.completed);
                if !active {
                    return Err(OperatorRejection::new(
                        ResponseStatus::NotFound,
                        format!(
                            "task_id: no task '{task_id}' of framework '{framework_id}' is active"
                        ),
                    ));
                }
                self.handle_kill(&framework_id, &task_id, None, None);
                return Ok(ResponseStatus::Accepted);
            }
            OperatorRequest::UpdateMaintenanceSchedule { schedule } => {
                self.update_maintenance_schedule(schedule)
                    .map_err(bad_request)?;
            }
            OperatorRequest::StartMaintenance { machines } => {
                self.start_maintenance(&machines).map_err(bad_request)?
            }
            OperatorRequest::StopMaintenance { machines } => {
                self.stop_maintenance(&machines).map_err(bad_request)?
            }
        }
        Ok(ResponseStatus::Ok)
    }

    pub(crate) fn raise_cluster_version(&mut self, version: u64) -> Result<(), String> {
        let (current, supported) = (self.state.cluster_version(), self.state.supported_version());
        if version < current {
            return Err(format!(
                "version: the cluster is already at version {current} and cannot be downgraded"
            ));
        }
        if version > supported {
            return Err(format!(
                "version: this release supports cluster versions up to {supported}: install a \
                 newer release first"
            ));
        }
        if version > current {
            self.log_operation(Kind::SetClusterVersion(log::SetClusterVersion {
                version,
                wall_time: self.wall.as_secs(),
            }));
            self.migrate_directory();
            self.migrate_networks();
        }
        Ok(())
    }

    /// Marks an agent as permanently gone. Also succeeds if it is unreachable or already gone.
    fn mark_agent_gone(&mut self, agent_id: &AgentId) -> Result<(), OperatorRejection> {
        match self.state.agent(agent_id) {
            None => Err(unknown_agent(agent_id)),
            Some(record) if record.is_given_up() => Ok(()),
            Some(_) => {
                self.remove_agent(agent_id, AgentRemovalReason::Gone);
                Ok(())
            }
        }
    }

    pub(crate) fn admitted_agent_record(
        &self,
        agent_id: &AgentId,
    ) -> Result<AgentRecord, OperatorRejection> {
        match self.state.agent(agent_id) {
            Some(record) if record.state() == log::AgentState::Admitted => {
                Ok(AgentRecord::clone(record))
            }
            _ => Err(unknown_agent(agent_id)),
        }
    }

    fn deactivate_agent(&mut self, agent_id: &AgentId) -> Result<(), OperatorRejection> {
        let record = self.admitted_agent_record(agent_id)?;
        if !record.deactivated {
            self.set_agent_activation(agent_id, true, record.drain);
        }
        Ok(())
    }

    fn reactivate_agent(&mut self, agent_id: &AgentId) -> Result<(), OperatorRejection> {
        let record = self.admitted_agent_record(agent_id)?;
        if self.is_lifetime_ending(agent_id) {
            return Err(OperatorRejection::new(
                ResponseStatus::BadRequest,
                format!("agent '{agent_id}' is at the end of its --lifetime: start a new agent"),
            ));
        }
        if record
            .drain
            .is_some_and(|drain| drain.state == DrainState::Draining as i32)
        {
            return Err(OperatorRejection::new(
                ResponseStatus::BadRequest,
                format!("agent '{agent_id}' is still draining: wait until it is drained"),
            ));
        }
        if record.drain.is_some() {
            self.cancel_drain_on_agent(agent_id);
        }
        self.set_agent_activation(agent_id, false, None);
        Ok(())
    }

    pub(crate) fn set_agent_activation(
        &mut self,
        agent_id: &AgentId,
        deactivated: bool,
        drain: Option<log::DrainInfo>,
    ) {
        self.drain_deadlines.clear(agent_id);
        self.upload_waits.reset(agent_id);
        self.log_operation(Kind::SetAgentActivation(log::SetAgentActivation {
            agent_id: agent_id.as_str().to_owned(),
            deactivated,
            drain,
        }));
        if deactivated {
            self.rescind_agent_offers(agent_id);
            self.allocator.deactivate_agent(agent_id);
        } else if self.is_offerable(agent_id) {
            self.allocator.activate_agent(agent_id);
            self.allocation_schedule.trigger(self.now);
        }
        self.handle_activation_change(agent_id);
        self.publish_agent_status(agent_id);
    }
}

fn unknown_agent(agent_id: &AgentId) -> OperatorRejection {
    OperatorRejection::new(
        ResponseStatus::NotFound,
        format!("agent_id: agent '{agent_id}' is not registered"),
    )
}
