//! The read view: the committed state plus the volatile state of the current leader term.
//!
//! The view thread owns one [`View`] and applies operations and view changes to it in log order.
//! Responses are built from clones, which share the records, so a slow reader delays no other
//! client. [`totals`] computes resource sums, which neither the records nor the state machine
//! maintain for readers. [`authorization`] filters out what a reader may not see.

pub mod authorization;
mod hosts;
pub mod totals;

use imbl::{OrdMap, OrdSet, ordmap::DiffItem};
use std::{collections::BTreeMap, sync::Arc};
use tepui_master_machine::{
    AgentConditions,
    auth::hosts::Hosts,
    frameworks::framework_metrics::FrameworkMetrics,
    model::{
        Resources,
        id::{AgentId, FrameworkId, OfferId},
        offer::Offer,
        wire,
    },
    output::{SchedulerTransport, ViewChange},
};
use tepui_protocol::log;
use tepui_state::{AgentRecord, ClusterState};

/// Connection state of a framework in this term.
#[derive(Debug, Clone, Default)]
pub struct FrameworkConnection {
    /// Whether the framework is connected.
    pub connected: bool,
    /// Whether the framework is active.
    pub active: bool,
    /// The PID of a connected v0 scheduler.
    pub pid: Option<Arc<str>>,
    /// Per-framework metrics.
    pub metrics: Option<Arc<FrameworkMetrics>>,
}

/// Connection state of an agent in this term.
#[derive(Debug, Clone, Copy, Default)]
pub struct AgentConnection {
    /// Whether the agent is connected.
    pub connected: bool,
    /// Whether the agent is active.
    pub active: bool,
}

/// A framework's response to an inverse offer, for `/maintenance/status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InverseOfferResponse {
    /// The framework has not responded.
    Unknown,
    /// The framework accepted the inverse offer.
    Accepted,
    /// The framework declined the inverse offer.
    Declined,
}

/// All state that read endpoints can query. Clones share unchanged data, so cloning is cheap
/// however many agents there are.
#[derive(Debug, Clone)]
pub struct View {
    state: ClusterState,
    hosts: hosts::HostsCache,
    agents: OrdMap<AgentId, AgentConnection>,
    /// The conditions of the agents that have any.
    conditions: OrdMap<AgentId, AgentConditions>,
    frameworks: OrdMap<FrameworkId, FrameworkConnection>,
    offers: OrdMap<OfferId, Arc<Offer>>,
    // Sets of pairs instead of maps of sets, which would need a set per agent: an idle cluster has
    // an offer for almost every agent.
    offers_by_agent: OrdSet<(AgentId, OfferId)>,
    offers_by_framework: OrdSet<(FrameworkId, OfferId)>,
    /// Oversubscribed resources of each agent, in addition to the total in its record.
    oversubscribed: OrdMap<AgentId, Arc<Resources>>,
    inverse_offers: BTreeMap<OfferId, Arc<wire::InverseOffer>>,
    inverse_offer_responses: BTreeMap<(AgentId, FrameworkId), InverseOfferResponse>,
}

impl View {
    /// Creates the view at the start of a term, with no connections and no offers.
    pub fn new(mut state: ClusterState) -> View {
        // Only the committed state is compared with other masters', so the view needs no tracking.
        state.stop_tracking();
        View {
            state,
            hosts: hosts::HostsCache::default(),
            agents: OrdMap::new(),
            conditions: OrdMap::new(),
            frameworks: OrdMap::new(),
            offers: OrdMap::new(),
            offers_by_agent: OrdSet::new(),
            offers_by_framework: OrdSet::new(),
            oversubscribed: OrdMap::new(),
            inverse_offers: BTreeMap::new(),
            inverse_offer_responses: BTreeMap::new(),
        }
    }

    /// Creates a view for stale reads on a follower. Connection states are inferred from the log.
    pub fn for_follower(state: ClusterState) -> View {
        let mut view = View::new(state);
        let agents = view.admitted_agents();
        let connected = agents.filter(|(_, record)| record.disconnected_at_ns.is_none());
        view.agents = connected
            .map(|(id, record)| {
                let active = !record.deactivated && record.drain.is_none();
                let connection = AgentConnection {
                    connected: true,
                    active,
                };
                (id.clone(), connection)
            })
            .collect();
        let frameworks = view.state.frameworks();
        view.frameworks = frameworks
            .map(|(id, record)| {
                let connected = record.disconnected_at_ns.is_none();
                let connection = FrameworkConnection {
                    connected,
                    active: connected,
                    ..FrameworkConnection::default()
                };
                (id.clone(), connection)
            })
            .collect();
        view
    }

    /// Returns the committed state.
    pub fn state(&self) -> &ClusterState {
        &self.state
    }

    /// Returns the hosts that have joined.
    pub fn hosts(&self) -> Arc<Hosts> {
        self.hosts.read(&self.state)
    }

    /// Applies one encoded, committed log entry.
    ///
    /// # Errors
    /// Fails if the entry cannot be decoded or applied, which is fatal for the replica.
    pub fn apply_entry(&mut self, entry: &[u8]) -> Result<(), tepui_state::ApplyError> {
        let entry = tepui_state::EncodedEntry::parse(entry)?;
        self.state.apply_encoded(&entry, |_, _, _| {})
    }

    /// Replaces the view's records with the equivalent ones of `state`, to share their memory.
    pub fn adopt_state(&mut self, mut state: ClusterState) {
        state.stop_tracking();
        self.state = state;
    }

    /// Applies a change to the volatile state of the term.
    pub fn apply_change(&mut self, change: &ViewChange) {
        match change {
            ViewChange::OfferAdded(offer) => {
                self.offers_by_agent
                    .insert((offer.agent_id.clone(), offer.id.clone()));
                self.offers_by_framework
                    .insert((offer.framework_id.clone(), offer.id.clone()));
                self.offers.insert(offer.id.clone(), offer.clone());
            }
            ViewChange::OfferRemoved(id) => {
                if let Some(offer) = self.offers.remove(id) {
                    let (agent, framework) = (&offer.agent_id, &offer.framework_id);
                    self.offers_by_agent.remove(&(agent.clone(), id.clone()));
                    self.offers_by_framework
                        .remove(&(framework.clone(), id.clone()));
                }
            }
            ViewChange::Framework {
                framework_id,
                connected,
                active,
                transport,
                metrics,
            } => {
                let connection = FrameworkConnection {
                    pid: match transport {
                        Some(SchedulerTransport::V0 { pid }) => pid.clone(),
                        _ => None,
                    },
                    connected: *connected,
                    active: *active,
                    metrics: metrics.clone(),
                };
                self.frameworks.insert(framework_id.clone(), connection);
            }
            ViewChange::FrameworkRemoved(id) => {
                self.frameworks.remove(id);
                self.inverse_offer_responses
                    .retain(|(_, framework), _| framework != id);
            }
            ViewChange::Agent {
                agent_id,
                connected,
                active,
            } => {
                let connection = AgentConnection {
                    connected: *connected,
                    active: *active,
                };
                self.agents.insert(agent_id.clone(), connection);
            }
            ViewChange::AgentConditions {
                agent_id,
                conditions,
            } => {
                if conditions.is_empty() {
                    self.conditions.remove(agent_id);
                } else {
                    self.conditions.insert(agent_id.clone(), *conditions);
                }
            }
            ViewChange::AgentRemoved(id) => {
                self.agents.remove(id);
                self.oversubscribed.remove(id);
                self.inverse_offer_responses
                    .retain(|(agent, _), _| agent != id);
            }
            ViewChange::Oversubscribed {
                agent_id,
                resources,
            } => {
                if resources.is_empty() {
                    self.oversubscribed.remove(agent_id);
                } else {
                    let resources = resources.clone();
                    self.oversubscribed.insert(agent_id.clone(), resources);
                }
            }
            ViewChange::InverseOfferAdded(offer) => {
                let id = OfferId::from_wire(&offer.id);
                self.inverse_offers.insert(id, offer.clone());
                if let Some(agent) = &offer.agent_id {
                    let key = (
                        AgentId::from_wire(agent),
                        FrameworkId::from_wire(&offer.framework_id),
                    );
                    self.inverse_offer_responses
                        .entry(key)
                        .or_insert(InverseOfferResponse::Unknown);
                }
            }
            ViewChange::InverseOfferRemoved(id) => {
                self.inverse_offers.remove(id);
            }
            ViewChange::InverseOfferAnswered {
                agent_id,
                framework_id,
                accepted,
            } => {
                let response = if *accepted {
                    InverseOfferResponse::Accepted
                } else {
                    InverseOfferResponse::Declined
                };
                self.inverse_offer_responses
                    .insert((agent_id.clone(), framework_id.clone()), response);
            }
        }
    }

    /// Returns the connection state of an agent, or `None` if it has not connected in this term.
    pub fn agent_connection(&self, id: &AgentId) -> Option<AgentConnection> {
        self.agents.get(id).copied()
    }

    /// Returns an agent's conditions.
    pub fn agent_conditions(&self, id: &AgentId) -> AgentConditions {
        self.conditions.get(id).copied().unwrap_or_default()
    }

    /// Returns an agent's total resources, including oversubscribed ones.
    pub fn total_resources(&self, id: &AgentId, record: &AgentRecord) -> Resources {
        let mut total = record.resources();
        if let Some(oversubscribed) = self.oversubscribed.get(id) {
            total.add(oversubscribed);
        }
        total
    }

    /// Returns the connection state of a framework.
    pub fn framework_connection(&self, id: &FrameworkId) -> FrameworkConnection {
        self.frameworks.get(id).cloned().unwrap_or_default()
    }

    /// Returns whether the framework is known from an earlier term and has not resubscribed.
    pub fn is_recovered(&self, id: &FrameworkId) -> bool {
        !self.frameworks.contains_key(id)
    }

    /// Returns the outstanding offers of an agent.
    pub(crate) fn offers_of_agent(
        &self,
        id: &AgentId,
    ) -> impl Iterator<Item = &Arc<Offer>> + use<'_> {
        self.offers_in_index(&self.offers_by_agent, id)
    }

    /// Returns the outstanding offers of a framework.
    pub fn offers_of_framework(
        &self,
        id: &FrameworkId,
    ) -> impl Iterator<Item = &Arc<Offer>> + use<'_> {
        self.offers_in_index(&self.offers_by_framework, id)
    }

    fn offers_in_index<'a, K: Ord + Clone>(
        &'a self,
        index: &'a OrdSet<(K, OfferId)>,
        key: &K,
    ) -> impl Iterator<Item = &'a Arc<Offer>> + use<'a, K> {
        let key = key.clone();
        index
            .range((key.clone(), OfferId::from(""))..)
            .take_while(move |(it, _)| *it == key)
            .filter_map(|(_, id)| self.offers.get(id))
    }

    /// Returns all outstanding offers.
    pub fn offers(&self) -> impl ExactSizeIterator<Item = &Arc<Offer>> {
        self.offers.values()
    }

    /// Returns the offers that differ from `before`, as pairs of old and new value.
    pub(crate) fn changed_offers<'a>(
        &'a self,
        before: &'a View,
    ) -> impl Iterator<Item = (Option<&'a Arc<Offer>>, Option<&'a Arc<Offer>>)> {
        before.offers.diff(&self.offers).map(|it| match it {
            DiffItem::Add(_, new) => (None, Some(new)),
            DiffItem::Update { old, new } => (Some(old.1), Some(new.1)),
            DiffItem::Remove(_, old) => (Some(old), None),
        })
    }

    /// Returns the frameworks' responses to inverse offers for an agent.
    pub fn inverse_offer_responses<'a>(
        &'a self,
        id: &'a AgentId,
    ) -> impl Iterator<Item = (&'a FrameworkId, InverseOfferResponse)> {
        self.inverse_offer_responses
            .range((id.clone(), FrameworkId::from(""))..)
            .take_while(move |((agent, _), _)| agent == id)
            .map(|((_, framework), response)| (framework, *response))
    }

    /// Returns the admitted agents that have connected in this term.
    pub fn registered_agents(
        &self,
    ) -> impl Iterator<Item = (&AgentId, &Arc<AgentRecord>, AgentConnection)> {
        self.admitted_agents()
            .filter_map(|(id, record)| Some((id, record, self.agent_connection(id)?)))
    }

    /// Returns the admitted agents that have not reregistered in this term.
    pub fn recovered_agents(&self) -> impl Iterator<Item = (&AgentId, &Arc<AgentRecord>)> {
        self.admitted_agents()
            .filter(|(id, _)| !self.agents.contains_key(*id))
    }

    fn admitted_agents(&self) -> impl Iterator<Item = (&AgentId, &Arc<AgentRecord>)> {
        self.state
            .agents()
            .filter(|(_, record)| record.state == log::AgentState::Admitted as i32)
    }
}
