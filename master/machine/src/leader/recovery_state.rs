//! Volatile state that must survive a panic of the state machine: connections, outstanding offers,
//! counters and ID sequences.
//!
//! It is tracked outside the state machine by observing inputs and outputs, and is just enough to
//! give a replacement the same connections and offers, so that clients do not notice the change.

use std::{collections::BTreeMap, sync::Arc};

use tepui_model::{
    event::Event,
    id::{AgentId, FrameworkId, OfferId},
    offer::Offer,
    resources::Resources,
    time::{Instant, WallTime},
};
use tepui_protocol::link::master_message;

use crate::{
    counters::MasterCounters,
    frameworks::framework_metrics::FrameworkMetrics,
    id_generator::IdGenerator,
    input::{ConnectionId, MasterInput, SubscribeInput},
    leader::panic_recovery::{SchedulerSubscription, VolatileState},
    machine::Machine,
    output::{Destination, MasterOutput, MessageBody, ViewChange},
};

/// The state of the ID generator, handed to the state machine that continues the term. A term has
/// one master ID, and no number may be issued twice under it.
#[derive(Clone, Debug)]
pub struct IdGeneratorState(pub(crate) IdGenerator);

/// Tracks the connections and offers of the running state machine.
#[derive(Debug, Default)]
pub struct RecoveryState {
    /// SUBSCRIBE calls that have not been answered with SUBSCRIBED yet.
    pending_subscriptions: BTreeMap<ConnectionId, SubscribeInput>,
    schedulers: BTreeMap<ConnectionId, SchedulerSubscription>,
    agents: BTreeMap<ConnectionId, AgentId>,
    /// Reverse index of `agents`.
    connection_by_agent: BTreeMap<AgentId, ConnectionId>,
    oversubscribed: BTreeMap<AgentId, Arc<Resources>>,
    offers: BTreeMap<OfferId, Arc<Offer>>,
    framework_metrics: BTreeMap<FrameworkId, Arc<FrameworkMetrics>>,
    counters: Option<MasterCounters>,
}

impl RecoveryState {
    /// Observes an input before the state machine processes it.
    pub fn observe_input(&mut self, input: &MasterInput) {
        match input {
            MasterInput::Subscribe(subscribe) => {
                self.pending_subscriptions
                    .insert(subscribe.connection, subscribe.clone());
            }
            MasterInput::SchedulerDisconnected { connection }
            | MasterInput::AgentDisconnected { connection } => self.forget_connection(*connection),
            _ => {}
        }
    }

    /// Observes the output of a step.
    pub fn observe_output(&mut self, output: &MasterOutput) {
        for outgoing in &output.messages {
            match (outgoing.to, &outgoing.message) {
                (Destination::Scheduler(connection), MessageBody::Event { event, .. }) => {
                    if let Event::Subscribed { framework_id, .. } = event.as_ref() {
                        self.record_subscription(connection, framework_id);
                    }
                }
                (Destination::Agent(connection), MessageBody::ToAgent(message)) => {
                    if let Some(master_message::Kind::Registered(it)) = &message.kind {
                        let id = AgentId::from(it.agent_id.as_str());
                        if let Some(old) = self.connection_by_agent.insert(id.clone(), connection) {
                            self.agents.remove(&old);
                        }
                        self.agents.insert(connection, id);
                    }
                }
                (
                    Destination::Scheduler(connection) | Destination::Agent(connection),
                    MessageBody::Close { .. },
                ) => self.forget_connection(connection),
                _ => {}
            }
        }
        for change in &output.view_changes {
            match change {
                ViewChange::OfferAdded(offer) => {
                    self.offers.insert(offer.id.clone(), offer.clone());
                }
                ViewChange::OfferRemoved(id) => {
                    self.offers.remove(id);
                }
                ViewChange::Oversubscribed {
                    agent_id,
                    resources,
                } if !resources.is_empty() => {
                    let resources = resources.clone();
                    self.oversubscribed.insert(agent_id.clone(), resources);
                }
                ViewChange::Framework {
                    framework_id,
                    metrics: Some(metrics),
                    ..
                } => {
                    self.framework_metrics
                        .insert(framework_id.clone(), metrics.clone());
                }
                ViewChange::FrameworkRemoved(id) => {
                    self.framework_metrics.remove(id);
                }
                ViewChange::Oversubscribed { agent_id, .. }
                | ViewChange::AgentRemoved(agent_id) => {
                    self.oversubscribed.remove(agent_id);
                }
                _ => {}
            }
        }
    }

    fn record_subscription(&mut self, connection: ConnectionId, framework_id: &FrameworkId) {
        if let Some(request) = self.pending_subscriptions.remove(&connection) {
            self.schedulers
                .retain(|_, known| known.framework_id != *framework_id);
            self.schedulers.insert(
                connection,
                SchedulerSubscription {
                    connection,
                    stream_id: request.stream_id,
                    transport: request.transport.clone(),
                    principal: request.principal,
                    framework_id: framework_id.clone(),
                },
            );
        }
    }

    /// Forgets a closed connection.
    pub fn forget_connection(&mut self, connection: ConnectionId) {
        self.pending_subscriptions.remove(&connection);
        self.schedulers.remove(&connection);
        if let Some(id) = self.agents.remove(&connection) {
            self.connection_by_agent.remove(&id);
            self.oversubscribed.remove(&id);
        }
    }

    /// Saves the counters of the state machine that panicked.
    pub fn save_counters(&mut self, machine: &Machine) {
        self.counters = Some(machine.counters().clone());
    }

    /// Clears the offers. The new state machine reports again those that it has taken over.
    pub fn clear_offers(&mut self) {
        self.offers.clear();
    }

    /// Forgets the connection that caused a panic and returns its principal, if any.
    pub fn evict_panic_source(
        &mut self,
        source: ConnectionId,
        input: &MasterInput,
    ) -> Option<String> {
        let subscriber_principal = self.schedulers.get(&source).map(|it| it.principal.clone());
        self.forget_connection(source);
        let principal = match input {
            MasterInput::Subscribe(it) => it.principal.clone(),
            MasterInput::SchedulerCall(it) => it.principal.clone(),
            MasterInput::AgentMessage { principal, .. } => principal.clone(),
            MasterInput::Operator(it) => it.principal.clone(),
            MasterInput::State(it) => it.principal.clone(),
            MasterInput::StateWatch { principal, .. } => principal.clone(),
            _ => subscriber_principal.flatten(),
        };
        principal.map(|it| it.as_str().to_owned())
    }

    /// Restores the tracked state into a new state machine.
    pub fn restore(&self, machine: &mut Machine, now: Instant, wall: WallTime) -> MasterOutput {
        machine.restore_volatile_state(
            now,
            wall,
            VolatileState {
                schedulers: self.schedulers.values().cloned().collect(),
                agents: self.agents.iter().map(|(c, a)| (*c, a.clone())).collect(),
                oversubscribed: self
                    .oversubscribed
                    .iter()
                    .map(|(id, it)| (id.clone(), it.clone()))
                    .collect(),
                offers: self.offers.values().cloned().collect(),
                counters: self.counters.clone(),
                framework_metrics: self
                    .framework_metrics
                    .iter()
                    .map(|(id, it)| (id.clone(), it.clone()))
                    .collect(),
            },
        )
    }
}
