//! Agent conditions: what is wrong with an admitted agent, and what it may still be offered for.
//!
//! The agent reports disk pressure, a failed container engine and faulty GPUs.
//! [`silence`](super::silence) sets the other conditions. None of them is replicated. The same report
//! says what runs the agent's images.

use std::collections::BTreeMap;
use std::sync::Arc;

use tepui_model::attribute::{Attribute, AttributeValue, Attributes};
use tepui_model::id::{AgentId, Principal};
use tepui_model::role::Role;
use tepui_model::{Resources, Scalar, resources::Value};
use tepui_protocol::link;
use tepui_workload::offers::{
    ENGINE_DOWN_ATTRIBUTE, FAULTY_GPUS_ATTRIBUTE, NETWORKS_DOWN_ATTRIBUTE,
};
use tepui_workload::runtimes::{AgentRuntimes, RUNTIMES_ATTRIBUTE};

use crate::authorization::agent_authz_requests;
use crate::input::ConnectionId;
use crate::machine::Machine;
use crate::output::ViewChange;

/// A fault of an agent or its host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AgentCondition {
    /// The agent has not answered pings for a few seconds.
    Silent,
    /// The agent is silent, and its host does not answer probes either.
    HostDown,
    /// A file system that the agent needs is nearly full.
    DiskPressure,
    /// The agent's Docker engine does not answer.
    EngineDown,
    /// One of the agent's GPUs has disappeared or reports a fault.
    GpuFault,
}

impl AgentCondition {
    /// All conditions, in the order of their discriminants.
    pub const ALL: [AgentCondition; 5] = [
        AgentCondition::Silent,
        AgentCondition::HostDown,
        AgentCondition::DiskPressure,
        AgentCondition::EngineDown,
        AgentCondition::GpuFault,
    ];

    /// Returns the name in lists, metrics and an agent's report.
    pub fn name(self) -> &'static str {
        match self {
            AgentCondition::Silent => "silent",
            AgentCondition::HostDown => "host_down",
            AgentCondition::DiskPressure => "disk_pressure",
            AgentCondition::EngineDown => "engine_down",
            AgentCondition::GpuFault => "gpu_fault",
        }
    }
}

/// A set of conditions. It is empty for a healthy agent.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct AgentConditions(u8);

impl AgentConditions {
    /// Returns whether the set contains `condition`.
    pub fn has(self, condition: AgentCondition) -> bool {
        self.0 & (1 << condition as u8) != 0
    }

    /// Returns the set with `condition` added or removed.
    #[must_use]
    pub fn with(self, condition: AgentCondition, is_set: bool) -> AgentConditions {
        let bit = 1 << condition as u8;
        AgentConditions(if is_set { self.0 | bit } else { self.0 & !bit })
    }

    /// Returns the conditions in the set.
    pub fn iter(self) -> impl Iterator<Item = AgentCondition> {
        AgentCondition::ALL
            .into_iter()
            .filter(move |it| self.has(*it))
    }

    /// Returns whether there are no conditions.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Describes the condition that rules out all offers, if there is one.
    pub(crate) fn offer_blocker(self) -> Option<&'static str> {
        self.iter().find_map(|it| match it {
            AgentCondition::Silent => Some("the agent is silent: it does not answer pings"),
            AgentCondition::DiskPressure => Some("the agent is under disk pressure"),
            AgentCondition::HostDown | AgentCondition::EngineDown | AgentCondition::GpuFault => {
                None
            }
        })
    }

    /// Returns the set with the conditions that an agent reports taken from `report`.
    fn with_report(self, report: AgentConditions) -> AgentConditions {
        [
            AgentCondition::DiskPressure,
            AgentCondition::EngineDown,
            AgentCondition::GpuFault,
        ]
        .into_iter()
        .fold(self, |all, it| all.with(it, report.has(it)))
    }
}

/// What an agent says of itself.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
struct AgentReport {
    conditions: AgentConditions,
    runtimes: AgentRuntimes,
    faulty_gpus: u32,
}

impl AgentReport {
    fn read(message: &link::Conditions) -> AgentReport {
        AgentReport {
            conditions: AgentConditions::default()
                .with(AgentCondition::DiskPressure, message.disk_pressure)
                .with(AgentCondition::EngineDown, message.engine_down)
                .with(AgentCondition::GpuFault, message.faulty_gpus > 0),
            faulty_gpus: message.faulty_gpus,
            runtimes: AgentRuntimes::from_name(Some(&message.image_runtimes)),
        }
    }
}

/// The conditions in this term. Healthy agents have no entries.
#[derive(Debug, Default)]
pub(crate) struct ConditionTable {
    by_agent: BTreeMap<AgentId, AgentConditions>,
    /// The latest report on each link. It precedes the registration, so that no offer slips through.
    reports: BTreeMap<ConnectionId, AgentReport>,
    /// The agents that run images themselves.
    runtimes: BTreeMap<AgentId, AgentRuntimes>,
    /// The number of GPUs that are left out of each agent's offers.
    faulty_gpus: BTreeMap<AgentId, u32>,
    /// The number of agents with each of [`AgentCondition::ALL`].
    pub(crate) counts: [usize; AgentCondition::ALL.len()],
}

impl ConditionTable {
    pub(crate) fn get(&self, agent_id: &AgentId) -> AgentConditions {
        self.by_agent.get(agent_id).copied().unwrap_or_default()
    }

    pub(crate) fn agents_with(&self, condition: AgentCondition) -> impl Iterator<Item = &AgentId> {
        self.by_agent
            .iter()
            .filter(move |(_, conditions)| conditions.has(condition))
            .map(|(agent_id, _)| agent_id)
    }

    pub(crate) fn runtimes(&self, agent_id: &AgentId) -> AgentRuntimes {
        self.runtimes.get(agent_id).copied().unwrap_or_default()
    }

    pub(crate) fn forget_link(&mut self, connection: ConnectionId) {
        self.reports.remove(&connection);
    }
}

impl Machine {
    /// Handles an agent's report.
    pub(crate) fn handle_condition_report(
        &mut self,
        connection: ConnectionId,
        principal: Option<&Principal>,
        message: &link::Conditions,
    ) {
        let report = AgentReport::read(message);
        if report == AgentReport::default() {
            self.conditions.reports.remove(&connection);
        } else {
            self.conditions.reports.insert(connection, report);
        };
        // An agent that cannot write its checkpoint cannot register either, and only names itself.
        let named_agent = || {
            let agent_id = AgentId::from(message.agent_id.as_str());
            let is_accepted = self.agents.get(&agent_id)?.connection.is_none()
                && self.is_agent_owner(&agent_id, principal)
                && self.authorize(principal, &agent_authz_requests()).is_ok();
            is_accepted.then_some(agent_id)
        };
        let bound = self.agents.find_by_connection(connection).cloned();
        if let Some(agent_id) = bound.or_else(named_agent) {
            let conditions = self
                .conditions
                .get(&agent_id)
                .with_report(report.conditions);
            self.set_conditions(&agent_id, conditions);
            self.set_runtimes(&agent_id, report.runtimes);
            self.set_faulty_gpus(&agent_id, report.faulty_gpus);
        }
    }

    /// Resets the conditions of an agent that has just registered to those reported on its link.
    pub(crate) fn reset_conditions(&mut self, agent_id: &AgentId, connection: ConnectionId) {
        self.end_silence(agent_id);
        let report = self.conditions.reports.get(&connection).copied();
        let report = report.unwrap_or_default();
        let conditions = AgentConditions::default().with_report(report.conditions);
        self.set_conditions(agent_id, conditions);
        self.set_runtimes(agent_id, report.runtimes);
        self.set_faulty_gpus(agent_id, report.faulty_gpus);
    }

    /// Forgets the conditions of an agent that is no longer admitted.
    pub(crate) fn clear_conditions(&mut self, agent_id: &AgentId) {
        self.end_silence(agent_id);
        self.set_conditions(agent_id, AgentConditions::default());
        self.conditions.runtimes.remove(agent_id);
        self.conditions.faulty_gpus.remove(agent_id);
        self.upload_waits.forget(agent_id);
    }

    fn set_faulty_gpus(&mut self, agent_id: &AgentId, count: u32) {
        let table = &mut self.conditions.faulty_gpus;
        let old = match count {
            0 => table.remove(agent_id),
            _ => table.insert(agent_id.clone(), count),
        };
        if old.unwrap_or(0) != count {
            self.renew_offer_attributes(agent_id);
        }
    }

    /// Takes as many GPUs out of an offer's resources as its agent has faulty ones.
    pub(crate) fn without_faulty_gpus(
        &self,
        agent_id: &AgentId,
        resources: Arc<Resources>,
    ) -> Arc<Resources> {
        let Some(count) = self.conditions.faulty_gpus.get(agent_id) else {
            return resources;
        };
        let mut to_remove = Scalar::from_units((*count).into());
        let healthy = resources.iter().cloned().map(|mut resource| {
            if let Some(amount) = resource.amount().filter(|_| &*resource.name == "gpus") {
                resource.value = Value::Scalar(amount.saturating_sub(to_remove));
                to_remove = to_remove.saturating_sub(amount);
            }
            resource
        });
        Arc::new(healthy.filter(|resource| !resource.is_empty()).collect())
    }

    fn set_runtimes(&mut self, agent_id: &AgentId, new: AgentRuntimes) {
        if self.conditions.runtimes(agent_id) == new {
            return;
        }
        let table = &mut self.conditions.runtimes;
        if new == AgentRuntimes::default() {
            table.remove(agent_id);
        } else {
            table.insert(agent_id.clone(), new);
        }
        self.renew_offer_attributes(agent_id);
    }

    /// Replaces an agent's conditions, and brings its offers and the read view into line.
    pub(crate) fn set_conditions(&mut self, agent_id: &AgentId, new: AgentConditions) {
        let old = self.conditions.get(agent_id);
        if old == new {
            return;
        }
        let table = &mut self.conditions;
        if new.is_empty() {
            table.by_agent.remove(agent_id);
        } else {
            table.by_agent.insert(agent_id.clone(), new);
        };
        old.iter().for_each(|it| table.counts[it as usize] -= 1);
        new.iter().for_each(|it| table.counts[it as usize] += 1);
        self.health_version += 1;
        self.output.view_changes.push(ViewChange::AgentConditions {
            agent_id: agent_id.clone(),
            conditions: new,
        });
        // Offers are either ruled out now, or have outdated attributes.
        self.renew_offer_attributes(agent_id);
        let was_blocked = old.offer_blocker().is_some();
        if self.agents.is_connected(agent_id) && was_blocked != new.offer_blocker().is_some() {
            self.publish_agent_status(agent_id);
        }
    }

    /// Returns the attributes for an agent's offers. A change of them also ends the agent's offer
    /// filters, so frameworks see it at once when its container engine is back. Those for
    /// a `role` name no network that its team may not join.
    pub(crate) fn offer_attributes(
        &self,
        role: Option<&Role>,
        agent_id: &AgentId,
        own: &Attributes,
    ) -> Attributes {
        let is_engine_down = self
            .conditions
            .get(agent_id)
            .has(AgentCondition::EngineDown);
        let networks = self.networks_down_for(role, agent_id);
        let runtimes = self.conditions.runtimes(agent_id).name();
        let faulty_gpus = self
            .conditions
            .faulty_gpus
            .get(agent_id)
            .map(u32::to_string);
        if !is_engine_down && networks.is_none() && runtimes.is_none() && faulty_gpus.is_none() {
            return own.clone();
        }
        let markers = [
            is_engine_down.then_some((ENGINE_DOWN_ATTRIBUTE, "true")),
            networks.as_deref().map(|it| (NETWORKS_DOWN_ATTRIBUTE, it)),
            runtimes.map(|name| (RUNTIMES_ATTRIBUTE, name)),
            faulty_gpus
                .as_deref()
                .map(|count| (FAULTY_GPUS_ATTRIBUTE, count)),
        ];
        let markers = markers.into_iter().flatten().map(|(name, text)| Attribute {
            name: name.into(),
            value: AttributeValue::Text(text.into()),
        });
        own.iter().cloned().chain(markers).collect()
    }

    /// Replaces an agent's offers after [`Machine::offer_attributes`] has changed.
    pub(crate) fn renew_offer_attributes(&mut self, agent_id: &AgentId) {
        self.rescind_agent_offers(agent_id);
        if self.allocation_schedule.is_loaded(agent_id) {
            self.sync_agent_to_allocator(agent_id);
        }
    }
}
