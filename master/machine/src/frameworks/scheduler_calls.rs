//! Entry point for scheduler calls: checks the framework, principal, stream and authorization, in
//! that order, then dispatches to the call's handler. An accepted call gets 202 before its effects
//! are known; a rejected call has no effects.

use tepui_model::call::Call;
use tepui_model::id::{FrameworkId, Principal};

use crate::frameworks::framework_table::FrameworkSession;
use crate::input::{AcceptBatch, SchedulerCall, StreamRef};
use crate::machine::Machine;
use crate::output::{Destination, ResponseStatus, SendCondition};

impl Machine {
    pub(crate) fn handle_scheduler_call(&mut self, input: SchedulerCall) {
        let SchedulerCall {
            reply,
            framework_id,
            stream,
            principal,
            call,
            batch,
        } = input;
        let admitted = self.admit_scheduler_call(&framework_id, &stream, principal.as_ref(), &call);
        let counted = admitted.map(|session| {
            let calls = usize::from(!batch.has_previous);
            session.metrics.calls.add(call.kind(), calls)
        });
        if let Err((status, message)) = counted {
            // The rejection may be based on state that this leader lacks, so leadership must be
            // confirmed first.
            match (reply, &stream) {
                (Some(reply), _) => {
                    self.respond_when(reply, status, message, SendCondition::LeadershipConfirmed)
                }
                (None, StreamRef::Connection(connection)) => {
                    self.handle_scheduler_disconnected(*connection);
                    self.close_connection(Destination::Scheduler(*connection), status, &message);
                }
                (None, StreamRef::Header(_)) => {}
            }
            return;
        }
        // Respond to ACKNOWLEDGE without waiting for the commit, like Mesos, which responds before
        // it acts. If the acknowledgement is lost, the update is resent. Frameworks acknowledge
        // every task state, and many block on the response.
        let condition = match call {
            Call::Acknowledge { .. } => SendCondition::Immediate,
            _ => SendCondition::Committed,
        };
        let (status, message) =
            self.dispatch_scheduler_call(&framework_id, principal.as_ref(), call, batch);
        if let Some(reply) = reply {
            self.respond_when(reply, status, message, condition);
        } else if let StreamRef::Connection(connection) = stream
            && !matches!(status, ResponseStatus::Ok | ResponseStatus::Accepted)
        {
            self.handle_scheduler_disconnected(connection);
            self.close_connection(Destination::Scheduler(connection), status, &message);
        }
    }

    fn admit_scheduler_call(
        &self,
        framework_id: &FrameworkId,
        stream: &StreamRef,
        principal: Option<&Principal>,
        call: &Call,
    ) -> Result<&FrameworkSession, (ResponseStatus, String)> {
        let bad_request = |message: String| Err((ResponseStatus::BadRequest, message));
        if matches!(call, Call::Subscribe(_)) {
            return bad_request("SUBSCRIBE must be sent on a new stream".to_owned());
        }
        let record = self.state.framework(framework_id);
        let Some(record) = record.filter(|_| self.is_framework_live(framework_id)) else {
            return bad_request(format!(
                "Framework '{framework_id}' cannot be found: subscribe first"
            ));
        };
        if let Some(principal) = principal
            && principal.as_str() != record.principal
        {
            return bad_request(format!(
                "Authenticated principal '{principal}' does not match the principal of framework \
                 '{framework_id}'"
            ));
        }
        let Some(session) = self.frameworks.session(framework_id) else {
            return Err((
                ResponseStatus::Forbidden,
                format!("Framework '{framework_id}' is not subscribed"),
            ));
        };
        self.frameworks
            .validate_stream(session, stream)
            .map_err(|message| (ResponseStatus::BadRequest, message))?;
        let info = self.framework_infos.get(framework_id);
        let principal = info.and_then(|it| it.principal.as_ref());
        self.authorize(
            principal,
            &self.call_authz_requests(call, info.map(|it| &**it)),
        )
        .map_err(|forbidden| (ResponseStatus::Forbidden, forbidden.to_string()))?;
        Ok(session)
    }

    fn dispatch_scheduler_call(
        &mut self,
        framework_id: &FrameworkId,
        principal: Option<&Principal>,
        call: Call,
        slice: AcceptBatch,
    ) -> (ResponseStatus, String) {
        let interval = self.config.allocator.allocation_interval;
        match call {
            // Already rejected by `admit_scheduler_call`.
            Call::Subscribe(_) => {
                return (
                    ResponseStatus::BadRequest,
                    "SUBSCRIBE must be sent on a new stream".to_owned(),
                );
            }
            Call::Teardown => self.remove_framework(framework_id),
            Call::Accept {
                offer_ids,
                operations,
                filters,
            } => {
                self.handle_accept(
                    framework_id,
                    &offer_ids,
                    operations,
                    filters.at_least(interval).refuse,
                    slice,
                );
            }
            Call::Decline { offer_ids, filters } => {
                self.handle_decline(framework_id, &offer_ids, filters.at_least(interval).refuse);
            }
            Call::AcceptInverseOffers { offer_ids, filters } => {
                self.handle_inverse_offer_response(framework_id, &offer_ids, filters.refuse, true);
            }
            Call::DeclineInverseOffers { offer_ids, filters } => {
                self.handle_inverse_offer_response(framework_id, &offer_ids, filters.refuse, false);
            }
            Call::Revive { roles } => self.set_suppressed(framework_id, &roles, false),
            Call::Suppress { roles } => self.set_suppressed(framework_id, &roles, true),
            Call::Kill {
                task_id,
                agent_id,
                kill_policy,
            } => {
                self.handle_kill(
                    framework_id,
                    &task_id,
                    agent_id.as_ref(),
                    kill_policy.as_ref(),
                );
            }
            Call::Shutdown {
                executor_id,
                agent_id,
            } => {
                self.handle_shutdown_executor(framework_id, &agent_id, &executor_id);
            }
            Call::Acknowledge {
                agent_id,
                task_id,
                uuid,
            } => {
                self.handle_acknowledgement(framework_id, &agent_id, &task_id, uuid.to_bytes());
            }
            Call::AcknowledgeOperationStatus {
                agent_id,
                operation_id,
                uuid,
                ..
            } => {
                self.handle_operation_acknowledgement(
                    framework_id,
                    &agent_id,
                    &operation_id,
                    uuid.to_bytes(),
                );
            }
            Call::Reconcile { tasks } => self.reconcile(framework_id, &tasks),
            Call::ReconcileOperations { operations } => {
                self.reconcile_operations(framework_id, &operations);
            }
            Call::Message {
                agent_id,
                executor_id,
                data,
            } => {
                self.forward_scheduler_message(framework_id, &agent_id, &executor_id, data);
            }
            Call::Request { requests } => {
                if let Err(message) = self.request_resources(framework_id, &requests) {
                    return (ResponseStatus::BadRequest, message);
                }
            }
            Call::UpdateFramework(update) => {
                return match self.update_framework(framework_id, principal, *update) {
                    Ok(()) => (ResponseStatus::Ok, String::new()),
                    Err(message) => (ResponseStatus::BadRequest, message),
                };
            }
        }
        (ResponseStatus::Accepted, String::new())
    }
}
