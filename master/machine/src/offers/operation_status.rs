//! Offer operation status updates (operation feedback). Only operations with a framework-assigned
//! ID have a record; the others get no feedback.

use bytes::Bytes;
use prost::Message as _;
use tepui_model::event::Event;
use tepui_model::id::{AgentId, FrameworkId, OperationId};
use tepui_model::operation::OfferOperation;
use tepui_model::wire::{self, OperationState, offer::operation::Type};
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::log::operation::Kind;
use tepui_protocol::{link, log};

use crate::counters::Counter;
use crate::machine::Machine;

/// Returns whether the operation state is terminal.
pub(crate) fn is_terminal(state: i32) -> bool {
    matches!(
        OperationState::try_from(state),
        Ok(OperationState::OperationFinished
            | OperationState::OperationFailed
            | OperationState::OperationError
            | OperationState::OperationDropped
            | OperationState::OperationGoneByOperator)
    )
}

/// Returns the operation's latest status, as sent to its framework.
pub(crate) fn latest_status(record: &log::OfferOperation) -> wire::OperationStatus {
    let stored = wire::OperationStatus::decode(record.status_payload.clone()).unwrap_or_default();
    wire::OperationStatus {
        operation_id: Some(wire::OperationId {
            value: record.operation_id.clone(),
        }),
        state: record.state,
        agent_id: Some(wire::AgentId {
            value: record.agent_id.clone(),
        }),
        ..stored
    }
}

fn operation_type(record: &log::OfferOperation) -> Type {
    let info = wire::offer::Operation::decode(record.info_payload.clone());
    info.unwrap_or_default().r#type()
}

impl Machine {
    /// Logs an operation that requests feedback. It is PENDING until the agent reports its status.
    pub(crate) fn log_pending_operation(
        &mut self,
        uuid: &str,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        operation_id: &str,
        info_payload: Bytes,
        role: &str,
    ) {
        self.log_operation(Kind::PutOperation(Box::new(log::PutOperation {
            operation: Some(log::OfferOperation {
                uuid: uuid.to_owned(),
                framework_id: framework_id.as_str().to_owned(),
                agent_id: agent_id.as_str().to_owned(),
                operation_id: operation_id.to_owned(),
                info_payload,
                state: OperationState::OperationPending as i32,
                status_payload: Bytes::new(),
                role: role.to_owned(),
            }),
        })));
    }

    /// Rejects an operation before it is applied. Sends OPERATION_ERROR without a UUID, or nothing
    /// if the operation has no ID.
    pub(crate) fn reject_operation(
        &mut self,
        framework_id: &FrameworkId,
        operation: &OfferOperation,
        agent_id: Option<&AgentId>,
        message: &str,
    ) {
        let kind = operation.kind.kind();
        self.counters
            .count_terminal_operation(kind, OperationState::OperationError);
        let Some(operation_id) = &operation.id else {
            return;
        };
        let status = wire::OperationStatus {
            operation_id: Some(operation_id.to_wire()),
            state: OperationState::OperationError as i32,
            message: Some(message.to_owned()),
            agent_id: agent_id.map(AgentId::to_wire),
            ..wire::OperationStatus::default()
        };
        self.send_event(framework_id, Event::UpdateOperationStatus(Box::new(status)));
    }

    /// Handles an operation status update, which the agent resends until it is acknowledged. The
    /// master acknowledges it itself if the operation or its framework is gone.
    pub(crate) fn handle_operation_update(
        &mut self,
        agent_id: &AgentId,
        update: link::OperationUpdate,
    ) {
        self.counters
            .increment(Counter::MessagesOperationStatusUpdate);
        let Ok(mut status) = wire::OperationStatus::decode(update.status_payload.clone()) else {
            self.counters
                .increment(Counter::InvalidOperationStatusUpdates);
            return;
        };
        let uuid = status
            .uuid
            .as_ref()
            .map(|uuid| uuid.value.clone())
            .unwrap_or_default();
        let record = self
            .state
            .operation(&update.operation_uuid)
            .filter(|record| record.agent_id == agent_id.as_str())
            .cloned();
        let framework_id = FrameworkId::from(update.framework_id.as_str());
        let Some(record) = record.filter(|_| self.is_framework_live(&framework_id)) else {
            self.counters
                .increment(Counter::InvalidOperationStatusUpdates);
            self.send_operation_acknowledgement(agent_id, &update.operation_uuid, uuid);
            return;
        };
        self.counters
            .increment(Counter::ValidOperationStatusUpdates);
        status.agent_id = Some(agent_id.to_wire());
        status.operation_id = Some(wire::OperationId {
            value: record.operation_id.clone(),
        });
        let payload = Bytes::from(status.encode_to_vec());
        if record.status_payload != payload || record.state != status.state {
            if is_terminal(status.state) && !is_terminal(record.state) {
                self.counters
                    .count_terminal_operation(operation_type(&record), status.state());
            }
            self.log_operation(Kind::UpdateOperation(log::UpdateOperation {
                operation_uuid: record.uuid.clone(),
                status_payload: payload,
                state: status.state,
            }));
        }
        self.send_event(
            &framework_id,
            Event::UpdateOperationStatus(Box::new(status)),
        );
    }

    /// Handles ACKNOWLEDGE_OPERATION_STATUS. Acknowledging a terminal status removes the operation.
    pub(crate) fn handle_operation_acknowledgement(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        operation_id: &OperationId,
        uuid: Bytes,
    ) {
        self.counters
            .increment(Counter::MessagesOperationStatusUpdateAcknowledgement);
        // A framework may have several operations with the same ID.
        let acknowledged = self
            .state
            .operations_of_framework(framework_id)
            .find(|record| {
                let has_uuid = || {
                    latest_status(record)
                        .uuid
                        .is_some_and(|it| it.value == uuid)
                };
                record.operation_id == operation_id.as_str()
                    && record.agent_id == agent_id.as_str()
                    && has_uuid()
            })
            .cloned();
        let Some(record) = acknowledged.filter(|_| self.agents.is_connected(agent_id)) else {
            self.counters
                .increment(Counter::InvalidOperationStatusUpdateAcknowledgements);
            return;
        };
        self.counters
            .increment(Counter::ValidOperationStatusUpdateAcknowledgements);
        if is_terminal(record.state) {
            self.log_operation(Kind::RemoveOperation(log::RemoveOperation {
                operation_uuid: record.uuid.clone(),
            }));
            self.finish_drain_if_empty(agent_id);
        }
        self.send_operation_acknowledgement(agent_id, &record.uuid, uuid);
    }

    fn send_operation_acknowledgement(
        &mut self,
        agent_id: &AgentId,
        operation_uuid: &str,
        uuid: Bytes,
    ) {
        self.send_to_agent(
            agent_id,
            ToAgent::AcknowledgeOperation(link::AcknowledgeOperation {
                operation_uuid: operation_uuid.to_owned(),
                uuid,
            }),
        );
    }

    /// Marks the non-terminal operations of an unreachable or gone agent accordingly, and notifies
    /// their frameworks.
    pub(crate) fn mark_operations_unreachable_or_gone(
        &mut self,
        agent_id: &AgentId,
        is_gone: bool,
    ) {
        let records: Vec<_> = self.state.operations_of_agent(agent_id).cloned().collect();
        for record in records {
            if is_terminal(record.state) {
                continue;
            }
            let state = if is_gone {
                let state = OperationState::OperationGoneByOperator;
                self.counters
                    .count_terminal_operation(operation_type(&record), state);
                state
            } else {
                OperationState::OperationUnreachable
            };
            let status = wire::OperationStatus {
                state: state as i32,
                message: Some(
                    if is_gone {
                        "Agent is gone"
                    } else {
                        "Agent is unreachable"
                    }
                    .to_owned(),
                ),
                uuid: None,
                ..latest_status(&record)
            };
            self.log_operation(Kind::UpdateOperation(log::UpdateOperation {
                operation_uuid: record.uuid.clone(),
                status_payload: Bytes::from(status.encode_to_vec()),
                state: state as i32,
            }));
            let framework_id = FrameworkId::from(record.framework_id.as_str());
            self.send_event(
                &framework_id,
                Event::UpdateOperationStatus(Box::new(status)),
            );
        }
    }

    /// Resets a returning agent's unreachable operations to PENDING until it reports their status.
    pub(crate) fn mark_operations_pending(&mut self, agent_id: &AgentId) {
        let records: Vec<_> = self.state.operations_of_agent(agent_id).cloned().collect();
        for record in records {
            if record.state == OperationState::OperationUnreachable as i32 {
                self.log_operation(Kind::UpdateOperation(log::UpdateOperation {
                    operation_uuid: record.uuid.clone(),
                    status_payload: Bytes::new(),
                    state: OperationState::OperationPending as i32,
                }));
            }
        }
    }
}
