//! Panic recovery: restores the connections and offers of a state machine that panicked into its
//! replacement. This is transparent to every client except the one whose input caused the panic.

use std::sync::Arc;

use tepui_model::event::Event;
use tepui_model::id::{AgentId, FrameworkId, Principal};
use tepui_model::offer::{FrameworkFormat, Offer};
use tepui_model::resources::Resources;
use tepui_model::time::{Instant, WallTime};
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;

use crate::counters::MasterCounters;
use crate::frameworks::ack_latency::AckLatency;
use crate::frameworks::framework_metrics::FrameworkMetrics;
use crate::frameworks::framework_table::FrameworkSession;
use crate::input::{ConnectionId, SchedulerTransport};
use crate::machine::Machine;
use crate::offers::offer_table::{self, OutstandingOffer};
use crate::output::{Destination, MasterOutput, ResponseStatus, ViewChange};

const LINK_NOT_RESTORED: &str =
    "the master recovered from an internal error and could not restore this connection";

/// The volatile state that is carried over from a state machine that panicked.
#[derive(Clone, Debug, Default)]
pub struct VolatileState {
    /// Open subscriptions.
    pub schedulers: Vec<SchedulerSubscription>,
    /// Links of the attached agents.
    pub agents: Vec<(ConnectionId, AgentId)>,
    /// The oversubscribed (revocable) resources of each agent.
    pub oversubscribed: Vec<(AgentId, Arc<Resources>)>,
    /// Outstanding offers, in any order.
    pub offers: Vec<Arc<Offer>>,
    /// The master's counters, if they were saved.
    pub counters: Option<MasterCounters>,
    /// Per-framework metrics.
    pub framework_metrics: Vec<(FrameworkId, Arc<FrameworkMetrics>)>,
}

/// An open scheduler subscription.
#[derive(Clone, Debug)]
pub struct SchedulerSubscription {
    /// The connection that carries the event stream.
    pub connection: ConnectionId,
    /// The `Mesos-Stream-Id`.
    pub stream_id: Arc<str>,
    /// The transport and encoding of the event stream.
    pub transport: SchedulerTransport,
    /// The authenticated principal, if any.
    pub principal: Option<Principal>,
    /// The subscribed framework.
    pub framework_id: FrameworkId,
}

impl Machine {
    /// Restores the volatile state of the previous state machine. Must be called right after
    /// recovery.
    ///
    /// Anything inconsistent with the committed state is dropped: such an offer is rescinded, and
    /// such an agent link is closed, so that the agent registers again.
    pub fn restore_volatile_state(
        &mut self,
        now: Instant,
        wall: WallTime,
        volatile: VolatileState,
    ) -> MasterOutput {
        self.now = self.now.max(now);
        self.wall = wall;
        if let Some(counters) = volatile.counters {
            self.counters = counters;
        }
        for (framework_id, metrics) in volatile.framework_metrics {
            if self.is_framework_live(&framework_id) {
                self.frameworks.set_metrics(framework_id, metrics);
            }
        }
        for (connection, agent_id) in volatile.agents {
            self.restore_agent_link(connection, &agent_id);
        }
        for (agent_id, resources) in volatile.oversubscribed {
            if self.agents.is_connected(&agent_id) {
                self.set_oversubscribed(&agent_id, Resources::clone(&resources));
            }
        }
        for scheduler in volatile.schedulers {
            self.restore_subscription(scheduler);
        }
        for offer in volatile.offers {
            self.restore_offer(offer);
        }
        self.allocation_schedule.trigger(self.now);
        std::mem::take(&mut self.output)
    }

    fn restore_agent_link(&mut self, connection: ConnectionId, agent_id: &AgentId) {
        let is_unbound = self.agents.find_by_connection(connection).is_none();
        let link = self
            .agents
            .get(agent_id)
            .filter(|link| is_unbound && link.connection.is_none());
        let Some(link) = link.cloned() else {
            self.close_connection(
                Destination::Agent(connection),
                ResponseStatus::Unavailable,
                LINK_NOT_RESTORED,
            );
            return;
        };
        let was_disconnected = self
            .state
            .agent(agent_id)
            .is_some_and(|row| row.disconnected_at_ns.is_some());
        if was_disconnected {
            self.log_operation(Kind::AgentConnected(log::AgentConnected {
                agent_id: agent_id.as_str().to_owned(),
                wall_time: self.wall.as_secs(),
            }));
        }
        // The I/O shell and the agent repeat their reports.
        self.reset_conditions(agent_id, connection);
        let interval = self.config.agent_ping_timeout;
        self.agents
            .insert_connected(agent_id, connection, link, self.now, interval);
        // No ping is outstanding.
        self.agents.record_pong(agent_id);
        // Commands of the old state machine may not have been sent. Resending them is idempotent.
        self.send_pending_commands(agent_id);
        self.sync_agent_to_allocator(agent_id);
        self.publish_agent_status(agent_id);
    }

    fn restore_subscription(&mut self, scheduler: SchedulerSubscription) {
        let framework_id = scheduler.framework_id;
        let Some(info) = self.framework_infos.get(&framework_id) else {
            return;
        };
        if self.frameworks.is_connected(&framework_id)
            || self
                .frameworks
                .find_by_connection(scheduler.connection)
                .is_some()
        {
            return;
        }
        let session = FrameworkSession {
            connection: scheduler.connection,
            stream_id: scheduler.stream_id,
            transport: scheduler.transport.clone(),
            format: FrameworkFormat::of(info),
            metrics: Arc::default(),
            ack_latency: AckLatency::default(),
        };
        let was_disconnected = self
            .state
            .framework(&framework_id)
            .is_some_and(|row| row.disconnected_at_ns.is_some());
        if was_disconnected {
            self.log_operation(Kind::FrameworkConnected(log::FrameworkConnected {
                framework_id: framework_id.as_str().to_owned(),
                wall_time: self.wall.as_secs(),
            }));
        }
        self.bind_session(&framework_id, session);
    }

    fn restore_offer(&mut self, offer: Arc<Offer>) {
        let framework_id = &offer.framework_id;
        // The old state machine ran in the same term, so its offer IDs have the same prefix.
        let Some(number) = self.ids.parse_offer_id(offer.id.as_str()) else {
            return;
        };
        if !self.frameworks.is_connected(framework_id) {
            return;
        }
        let is_available = self.agents.is_connected(&offer.agent_id)
            && !self.is_deactivated(&offer.agent_id)
            && self
                .available_resources(&offer.agent_id)
                .contains(&offer.resources.non_shared());
        if !is_available || self.offers.get(number).is_some() {
            self.send_event(framework_id, Event::Rescind(offer.id.clone()));
            return;
        }
        self.allocator
            .add_allocation(framework_id, &offer.agent_id, &offer.allocated());
        let outstanding = OutstandingOffer {
            id: offer.id.clone(),
            framework_id: framework_id.clone(),
            agent_id: offer.agent_id.clone(),
            role: offer.role.clone(),
            resources: offer.resources.clone(),
            made_at: self.now,
            original_resources: None,
        };
        let expires = offer_table::expires_at(self.now, self.config.offer_timeout);
        self.offers.insert(number, outstanding, expires);
        self.output.view_changes.push(ViewChange::OfferAdded(offer));
    }
}
