//! Entry point for agent messages: dispatches each message received on an agent link.

use tepui_model::id::{AgentId, Principal};
use tepui_protocol::link::agent_message::Kind as FromAgent;
use tepui_protocol::log::operation::Kind;
use tepui_protocol::{link, log};

use crate::agents::registration::RegistrationRejection;
use crate::agents::unreachable::AgentRemovalReason;
use crate::authorization::agent_authz_requests;
use crate::counters::Counter;
use crate::input::ConnectionId;
use crate::machine::Machine;
use crate::output::{AuditDenial, Destination, ResponseStatus};

impl Machine {
    /// Handles one message from an agent link.
    pub(crate) fn handle_agent_message(
        &mut self,
        connection: ConnectionId,
        principal: Option<Principal>,
        message: link::AgentMessage,
    ) {
        let Some(kind) = message.kind else {
            return;
        };
        // Authorize fast re-registration too: an unchanged agent may have lost its permission.
        if let FromAgent::Register(_) | FromAgent::Attach(_) = kind
            && let Err(forbidden) = self.authorize(principal.as_ref(), &agent_authz_requests())
        {
            self.output.denials.push(AuditDenial {
                principal,
                action: "REGISTER agent".to_owned(),
                reason: forbidden.to_string(),
            });
            self.reject_agent(
                connection,
                &RegistrationRejection::retry(forbidden.to_string()),
            );
            return;
        }
        let kind = match kind {
            FromAgent::Register(register) => {
                return self.handle_registration(connection, principal, *register);
            }
            FromAgent::Attach(attach) => {
                return self.handle_fast_reregistration(connection, principal.as_ref(), attach);
            }
            FromAgent::Conditions(report) => {
                return self.handle_condition_report(connection, principal.as_ref(), &report);
            }
            FromAgent::NetworkReport(report) => {
                return self.handle_network_report(connection, report);
            }
            FromAgent::HeldCopies(held) => {
                self.networks
                    .held_hashes
                    .insert(connection, held.networks_hash);
                return;
            }
            FromAgent::TasksStopped(_) => return self.handle_tasks_stopped(connection),
            of_registered_agent => of_registered_agent,
        };
        // Ignore messages before registration, and after the link was replaced or the agent
        // removed.
        let Some(agent_id) = self.agents.find_by_connection(connection).cloned() else {
            return;
        };
        match kind {
            // The first six are handled above. The I/O shell reassembles `Piece` messages, and passes
            // the others to readers.
            FromAgent::Register(_)
            | FromAgent::Attach(_)
            | FromAgent::Conditions(_)
            | FromAgent::NetworkReport(_)
            | FromAgent::HeldCopies(_)
            | FromAgent::TasksStopped(_)
            | FromAgent::Piece(_)
            | FromAgent::AddressReport(_)
            | FromAgent::Usage(_)
            | FromAgent::TeamDiskReport(_)
            | FromAgent::ArchiveRequest(_)
            | FromAgent::VolumeReport(_) => {}
            FromAgent::UploadReport(report) => {
                self.set_pending_uploads(&agent_id, report.is_pending)
            }
            FromAgent::Pong(_) => self.agents.record_pong(&agent_id),
            FromAgent::TaskUpdate(update) => self.handle_status_update(&agent_id, update),
            FromAgent::NextUpdate(next) => self.buffer_early_update(&agent_id, next),
            FromAgent::CommandsDone(done) => {
                if self.was_command_issued(&agent_id, done.up_to) {
                    self.confirm_commands(&agent_id, done.up_to)
                } else {
                    self.disconnect_for_protocol_violation(
                        connection,
                        &agent_id,
                        &unissued_command_message(done.up_to),
                    )
                }
            }
            FromAgent::OperationUpdate(update) => self.handle_operation_update(&agent_id, update),
            FromAgent::Unregister(_) => {
                self.counters.increment(Counter::MessagesUnregisterSlave);
                self.remove_agent(&agent_id, AgentRemovalReason::Unregistered);
            }
            FromAgent::ExecutorExited(exited) => self.handle_executor_exited(&agent_id, &exited),
            FromAgent::VolumeEvent(event) => self.log_volume_event(&agent_id, *event),
            FromAgent::ExecutorMessage(message) => {
                self.forward_executor_message(&agent_id, message)
            }
            FromAgent::Oversubscribed(report) => self.handle_oversubscribed(&agent_id, &report),
            FromAgent::FenceRefused(_) => {
                // The agent has seen a newer leader. This master is deposed and will learn that
                // from Raft.
                self.detach_agent(&agent_id);
                self.close_connection(
                    Destination::Agent(connection),
                    ResponseStatus::Unavailable,
                    "the agent follows a newer leader",
                );
            }
        }
    }

    /// Returns whether `principal` is the one that registered the agent. Always true without
    /// authentication.
    pub(crate) fn is_agent_owner(&self, agent_id: &AgentId, principal: Option<&Principal>) -> bool {
        let owner = self.state.agent(agent_id).map_or("", |it| &it.principal);
        owner.is_empty() || principal.is_none_or(|it| it.as_str() == owner)
    }

    pub(crate) fn confirm_commands(&mut self, agent_id: &AgentId, up_to: u64) {
        let confirms = self
            .state
            .pending_commands(agent_id)
            .next()
            .is_some_and(|oldest| oldest.sequence <= up_to);
        // Ignore sequence numbers that were never issued.
        if confirms && self.was_command_issued(agent_id, up_to) {
            self.log_operation(Kind::ConfirmCommands(log::ConfirmCommands {
                agent_id: agent_id.as_str().to_owned(),
                up_to,
            }));
        }
    }

    /// Returns whether a command with this sequence number was ever issued to the agent.
    pub(crate) fn was_command_issued(&self, agent_id: &AgentId, sequence: u64) -> bool {
        let record = self.state.agent(agent_id);
        record.is_some_and(|it| sequence <= it.last_command)
    }

    /// Closes the link of an agent that violated the protocol, and records that in the audit log.
    fn disconnect_for_protocol_violation(
        &mut self,
        connection: ConnectionId,
        agent_id: &AgentId,
        reason: &str,
    ) {
        let owner = self.state.agent(agent_id).map(|it| it.principal.as_str());
        self.output.denials.push(AuditDenial {
            principal: owner.filter(|it| !it.is_empty()).map(Principal::from),
            action: format!("message from agent '{agent_id}'"),
            reason: reason.to_owned(),
        });
        self.detach_agent(agent_id);
        self.close_connection(
            Destination::Agent(connection),
            ResponseStatus::BadRequest,
            reason,
        );
    }
}

/// Returns the error message for a `commands_done` value above the last issued command.
pub(crate) fn unissued_command_message(commands_done: u64) -> String {
    format!("commands_done is {commands_done}: no command with that sequence number was issued")
}
