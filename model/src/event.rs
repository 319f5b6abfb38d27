//! Scheduler API events.

use crate::{AgentId, ExecutorId, FrameworkId, OfferId, offer::Offer, wire};
use bytes::Bytes;
use std::sync::Arc;
use wire::scheduler::event::{self, Type};

pub use crate::offer::FrameworkFormat;

/// An event sent to a scheduler.
#[derive(Clone, PartialEq, Debug)]
pub enum Event {
    /// Confirms the subscription. This is the first event on a stream.
    Subscribed {
        /// The newly assigned or existing framework ID.
        framework_id: FrameworkId,
        /// The interval between heartbeats.
        heartbeat_interval_seconds: f64,
        /// The leading master.
        master_info: Arc<wire::MasterInfo>,
    },
    /// Resource offers, one per agent and role.
    Offers(Vec<Arc<Offer>>),
    /// Requests to release resources.
    InverseOffers(Vec<Arc<wire::InverseOffer>>),
    /// Rescinds an offer.
    Rescind(OfferId),
    /// Rescinds an inverse offer.
    RescindInverseOffer(OfferId),
    /// A task status update. Must be acknowledged if it has a UUID.
    Update(Box<wire::TaskStatus>),
    /// An operation status update. Must be acknowledged if it has a UUID.
    UpdateOperationStatus(Box<wire::OperationStatus>),
    /// A message from an executor.
    Message {
        /// The agent running the executor.
        agent_id: AgentId,
        /// The sender.
        executor_id: ExecutorId,
        /// The opaque message body.
        data: Bytes,
    },
    /// An agent was lost or an executor terminated.
    Failure {
        /// The affected agent.
        agent_id: Option<AgentId>,
        /// The executor, if this is an executor failure.
        executor_id: Option<ExecutorId>,
        /// The executor's exit status.
        status: Option<i32>,
    },
    /// The subscription was rejected or terminated. This is the last event on a stream.
    Error(String),
    /// Signals that the master is alive.
    Heartbeat,
}

impl Event {
    /// Converts to the protobuf message, in the format that the framework supports.
    pub fn to_wire(&self, format: FrameworkFormat) -> wire::scheduler::Event {
        let mut event = wire::scheduler::Event {
            r#type: Some(self.kind().into()),
            ..Default::default()
        };
        match self {
            Event::Subscribed {
                framework_id,
                heartbeat_interval_seconds,
                master_info,
            } => {
                event.subscribed = Some(event::Subscribed {
                    framework_id: framework_id.to_wire(),
                    heartbeat_interval_seconds: Some(*heartbeat_interval_seconds),
                    master_info: Some((**master_info).clone()),
                });
            }
            Event::Offers(offers) => {
                let offers = offers.iter().map(|it| it.to_wire(format)).collect();
                event.offers = Some(event::Offers { offers });
            }
            Event::InverseOffers(offers) => {
                let rewritten = offers.iter().map(|it| {
                    let mut it = (**it).clone();
                    format.rewrite(&mut it.resources);
                    it
                });
                event.inverse_offers = Some(event::InverseOffers {
                    inverse_offers: rewritten.collect(),
                });
            }
            Event::Rescind(id) => {
                let offer_id = id.to_wire();
                event.rescind = Some(event::Rescind { offer_id });
            }
            Event::RescindInverseOffer(id) => {
                let inverse_offer_id = id.to_wire();
                event.rescind_inverse_offer = Some(event::RescindInverseOffer { inverse_offer_id });
            }
            Event::Update(status) => {
                let mut status = (**status).clone();
                if let Some(limitation) = &mut status.limitation {
                    format.rewrite(&mut limitation.resources);
                }
                event.update = Some(event::Update { status });
            }
            Event::UpdateOperationStatus(status) => {
                let mut status = (**status).clone();
                format.rewrite(&mut status.converted_resources);
                event.update_operation_status = Some(event::UpdateOperationStatus { status });
            }
            Event::Message {
                agent_id,
                executor_id,
                data,
            } => {
                event.message = Some(event::Message {
                    agent_id: agent_id.to_wire(),
                    executor_id: executor_id.to_wire(),
                    data: data.clone(),
                });
            }
            Event::Failure {
                agent_id,
                executor_id,
                status,
            } => {
                event.failure = Some(event::Failure {
                    agent_id: agent_id.as_ref().map(AgentId::to_wire),
                    executor_id: executor_id.as_ref().map(ExecutorId::to_wire),
                    status: *status,
                });
            }
            Event::Error(message) => {
                let message = message.clone();
                event.error = Some(event::Error { message });
            }
            Event::Heartbeat => {}
        }
        event
    }

    /// Returns the protobuf event type.
    pub fn kind(&self) -> Type {
        match self {
            Event::Subscribed { .. } => Type::Subscribed,
            Event::Offers(_) => Type::Offers,
            Event::InverseOffers(_) => Type::InverseOffers,
            Event::Rescind(_) => Type::Rescind,
            Event::RescindInverseOffer(_) => Type::RescindInverseOffer,
            Event::Update(_) => Type::Update,
            Event::UpdateOperationStatus(_) => Type::UpdateOperationStatus,
            Event::Message { .. } => Type::Message,
            Event::Failure { .. } => Type::Failure,
            Event::Error(_) => Type::Error,
            Event::Heartbeat => Type::Heartbeat,
        }
    }
}
