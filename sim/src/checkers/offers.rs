//! Offer invariants, recomputed per resource from the messages.
//!
//! The offered and used resources of an agent never exceed its total, and no role is offered more
//! than its quota. Offers come from available agents and go to frameworks that want them and know
//! of them. An offer is removed only if its framework answered it or is notified.

use prost::Message as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_master_machine::{
    input::MasterInput,
    output::{MasterOutput, MessageBody, ViewChange},
};
use tepui_model::{AgentId, FrameworkId, OfferId, call::Call, event::Event, offer::Offer, wire};
use tepui_protocol::log::operation::Kind;
use tepui_state::ClusterState;

#[derive(Debug, Clone)]
struct OutstandingOffer {
    agent: AgentId,
    framework: String,
    role: String,
    amounts: ResourceTotals,
    offer: Arc<Offer>,
}

/// Scalar resources by name, in thousandths, and ports.
#[derive(Debug, Clone, Default, PartialEq)]
struct ResourceTotals {
    scalars: BTreeMap<String, i64>,
    unreserved: BTreeMap<String, i64>,
    ports: BTreeSet<u64>,
    duplicate_port: Option<u64>,
}

impl ResourceTotals {
    fn add(&mut self, resources: &[wire::Resource]) {
        for it in resources.iter().filter(|it| it.shared.is_none()) {
            if let Some(scalar) = &it.scalar {
                let millis = (scalar.value * 1000.0).round() as i64;
                *self.scalars.entry(it.name.clone()).or_default() += millis;
                if it.reservations.is_empty() {
                    *self.unreserved.entry(it.name.clone()).or_default() += millis;
                }
            }
            for range in it.ranges.iter().flat_map(|it| &it.range) {
                for port in range.begin..=range.end {
                    if !self.ports.insert(port) {
                        self.duplicate_port = Some(port);
                    }
                }
            }
        }
    }

    fn merge(&mut self, other: &ResourceTotals) {
        for (name, millis) in &other.scalars {
            *self.scalars.entry(name.clone()).or_default() += millis;
        }
        for (name, millis) in &other.unreserved {
            *self.unreserved.entry(name.clone()).or_default() += millis;
        }
        for port in &other.ports {
            if !self.ports.insert(*port) {
                self.duplicate_port = Some(*port);
            }
        }
        self.duplicate_port = self.duplicate_port.or(other.duplicate_port);
    }
}

/// Tracks and checks the outstanding offers of each master.
#[derive(Debug, Default)]
pub struct OfferChecker {
    outstanding: BTreeMap<usize, BTreeMap<OfferId, OutstandingOffer>>,
    // All offer ids ever seen. Offers that survive a panic are added a second time.
    seen_ids: BTreeSet<OfferId>,
    // Offers that their own framework has named in an ACCEPT or DECLINE.
    answered_ids: BTreeSet<String>,
    // The answered offers whose call a master acknowledged.
    acknowledged_ids: BTreeSet<String>,
    // By master and ID, the offers of split ACCEPTs whose last batch is still queued.
    partly_accepted: BTreeMap<(usize, OfferId), OutstandingOffer>,
    offer_count: u64,
    /// Number of inverse offers made.
    pub inverse_offer_count: u64,
}

/// Returns whether the task still holds its resources.
fn holds_resources(task: &tepui_state::TaskRecord) -> bool {
    let state = wire::TaskState::try_from(task.state);
    !task.completed && !task.unreachable && !state.is_ok_and(super::updates::is_terminal)
}

impl OfferChecker {
    /// Clears a master's offers when its state machine is created or discarded.
    pub fn reset_master(&mut self, master: usize) {
        self.outstanding.remove(&master);
        self.partly_accepted.retain(|it, _| it.0 != master);
    }

    /// Follows the batches of a split ACCEPT, between which its framework keeps the offer.
    pub fn on_input(&mut self, master: usize, input: &MasterInput) {
        if let MasterInput::SchedulerCall(call) = input
            && let Call::Accept { offer_ids, .. } = &call.call
            && let Some(id) = offer_ids.first()
        {
            let key = (master, id.clone());
            if !call.batch.has_next {
                self.partly_accepted.remove(&key);
            } else if let Some(offer) = self.outstanding.get(&master).and_then(|it| it.get(id)) {
                self.partly_accepted.insert(key, offer.clone());
            }
        }
    }

    /// Returns the number of offers made.
    pub fn len(&self) -> u64 {
        self.offer_count
    }

    /// Returns whether no offer was made.
    pub fn is_empty(&self) -> bool {
        self.offer_count == 0
    }

    /// Records that a framework sent an ACCEPT or DECLINE for its offers.
    pub fn on_answer_sent(&mut self, ids: &[wire::OfferId]) {
        let ids = ids.iter().map(|it| it.value.clone());
        self.answered_ids.extend(ids);
    }

    /// Records that a master acknowledged the ACCEPT or DECLINE of these offers.
    pub fn on_answer_acknowledged(&mut self, ids: Vec<String>) {
        self.acknowledged_ids.extend(ids);
    }

    /// Returns an offer that any leader has outstanding to a different framework.
    pub fn find_foreign_offer(&self, framework: &str) -> Option<wire::OfferId> {
        let mut all = self.outstanding.values().flatten();
        let (id, _) = all.find(|(_, it)| it.framework != framework)?;
        Some(wire::OfferId {
            value: id.as_str().to_owned(),
        })
    }

    fn outstanding_offers(
        &self,
        master: usize,
    ) -> impl Iterator<Item = (&OfferId, &OutstandingOffer)> {
        self.outstanding.get(&master).into_iter().flatten()
    }

    /// Returns the framework and agent of each outstanding offer.
    pub fn outstanding(&self, master: usize) -> impl Iterator<Item = (&str, &AgentId)> {
        self.outstanding_offers(master)
            .map(|(_, it)| it)
            .map(|it| (it.framework.as_str(), &it.agent))
    }

    /// Returns whether a role has an outstanding offer on an agent.
    pub fn is_offered_to(&self, master: usize, agent: &AgentId, role: &str) -> bool {
        let mut all = self.outstanding_offers(master);
        all.any(|(_, it)| it.agent == *agent && it.role == role)
    }

    /// Returns how much of a resource on an agent is neither used, reserved nor offered:
    /// thousandths for scalars, a count for ports.
    pub fn idle_amount(
        &self,
        master: usize,
        state: &ClusterState,
        agent: &AgentId,
        name: &str,
    ) -> i64 {
        let Some(record) = state.agent(agent) else {
            return 0;
        };
        let mut total = ResourceTotals::default();
        total.add(&record.total());
        let used = self.used(master, state, agent);
        let amount_of = |it: &ResourceTotals| match name {
            "ports" => it.ports.len() as i64,
            _ => it.unreserved.get(name).copied().unwrap_or(0),
        };
        amount_of(&total) - amount_of(&used)
    }

    fn used(&self, master: usize, state: &ClusterState, agent: &AgentId) -> ResourceTotals {
        let mut used = ResourceTotals::default();
        for (_, _, task) in state.tasks_of_agent(agent) {
            if holds_resources(task) {
                used.add(&task.resources());
            }
        }
        for (_, _, executor) in state.executors_of_agent(agent) {
            used.add(&executor.resources);
        }
        let offers = self.outstanding_offers(master);
        for (_, offer) in offers.filter(|(_, it)| it.agent == *agent) {
            used.merge(&offer.amounts);
        }
        used
    }

    /// Checks the output of one step of a leader's state machine.
    pub fn check_step(
        &mut self,
        master: usize,
        state: &ClusterState,
        output: &MasterOutput,
    ) -> Result<(), String> {
        let mut touched = BTreeSet::new();
        let events = output.messages.iter().filter_map(|it| match &it.message {
            MessageBody::Event { event, .. } => Some(&**event),
            _ => None,
        });
        let (mut rescinded, mut subscribed) = (BTreeSet::new(), BTreeSet::new());
        for event in events {
            match event {
                Event::Rescind(id) => drop(rescinded.insert(id)),
                Event::Subscribed { framework_id, .. } => drop(subscribed.insert(framework_id)),
                _ => {}
            }
        }
        for change in &output.view_changes {
            match change {
                ViewChange::OfferAdded(offer) => {
                    self.offer_count += 1;
                    let mut amounts = ResourceTotals::default();
                    amounts.add(&offer.allocated().to_wire());
                    let it = OutstandingOffer {
                        agent: offer.agent_id.clone(),
                        framework: offer.framework_id.as_str().to_owned(),
                        role: offer.role.as_str().to_owned(),
                        amounts,
                        offer: offer.clone(),
                    };
                    touched.insert(it.agent.clone());
                    let (role, added) = (it.role.clone(), it.amounts.clone());
                    let all = self.outstanding.entry(master).or_default();
                    if all.insert(offer.id.clone(), it).is_some() {
                        return Err(format!("offer {} was made twice", offer.id));
                    }
                    if self.acknowledged_ids.contains(offer.id.as_str()) {
                        return Err(format!(
                            "offer {} was made again after it was answered",
                            offer.id
                        ));
                    }
                    self.check_quota(master, state, &role, &added)?;
                    check_offerable(state, offer)?;
                    if self.seen_ids.insert(offer.id.clone()) {
                        check_not_suppressed(state, offer)?;
                    }
                }
                ViewChange::OfferRemoved(id) => {
                    let all = self.outstanding.entry(master).or_default();
                    let Some(it) = all.remove(id) else {
                        return Err(format!("offer {id} was removed but was not outstanding"));
                    };
                    let is_known_to_framework = self.answered_ids.contains(id.as_str())
                        || rescinded.contains(id)
                        || subscribed.contains(&it.offer.framework_id);
                    if !is_known_to_framework && is_connected(state, &it.offer.framework_id) {
                        return Err(format!(
                            "offer {id} was removed, but framework {} neither answered it nor \
                             was notified",
                            it.framework
                        ));
                    }
                }
                ViewChange::InverseOfferAdded(it) => {
                    let agent = it.agent_id.clone().unwrap_or_default();
                    self.check_inverse_offer(master, state, &agent, &it.framework_id.value)?;
                    self.inverse_offer_count += 1;
                }
                _ => {}
            }
        }
        self.check_resubscribed(master, output, &subscribed)?;
        for operation in &output.operations {
            match &operation.kind {
                Some(Kind::PutFramework(it)) => self.check_roles(master, it)?,
                Some(Kind::SetQuotas(it)) => self.check_rescinded(master, output, it)?,
                _ => {}
            }
        }
        if output.operations.iter().any(affects_agents) {
            for it in self.outstanding_offers(master).map(|(_, it)| it) {
                check_offerable(state, &it.offer)?;
            }
        }
        for agent in touched {
            self.check_agent(master, state, &agent)?;
        }
        Ok(())
    }

    /// Checks that no offer to a previous scheduler stays outstanding when a framework subscribes.
    fn check_resubscribed(
        &self,
        master: usize,
        output: &MasterOutput,
        subscribed: &BTreeSet<&FrameworkId>,
    ) -> Result<(), String> {
        if subscribed.is_empty() {
            return Ok(());
        }
        let mut all = self.outstanding_offers(master);
        let unknown = |(id, it): &(&OfferId, &OutstandingOffer)| {
            subscribed.contains(&it.offer.framework_id) && !is_added(output, id)
        };
        match all.find(unknown) {
            None => Ok(()),
            Some((id, it)) => Err(format!(
                "offer {id} to a previous scheduler of framework {} is still outstanding",
                it.framework
            )),
        }
    }

    /// Checks that setting a quota limit rescinds the role's offers, which could otherwise be
    /// accepted beyond it.
    fn check_rescinded(
        &self,
        master: usize,
        output: &MasterOutput,
        set: &tepui_protocol::log::SetQuotas,
    ) -> Result<(), String> {
        let limited = |role: &str| {
            let mut quotas = set.quotas.iter();
            quotas.any(|it| it.role == role && !it.limits.is_empty())
        };
        let mut all = self.outstanding_offers(master);
        match all.find(|(id, it)| limited(&it.role) && !is_added(output, id)) {
            None => Ok(()),
            Some((id, it)) => Err(format!(
                "offer {id} of role {} predates the role's quota and was not rescinded",
                it.role
            )),
        }
    }

    /// Checks that a framework keeps no offers for roles that it has left.
    fn check_roles(
        &self,
        master: usize,
        put: &tepui_protocol::log::PutFramework,
    ) -> Result<(), String> {
        let record = put.framework.clone().unwrap_or_default();
        let info = wire::FrameworkInfo::decode(record.info_payload).unwrap_or_default();
        let all = self.outstanding_offers(master);
        let mut own = all.filter(|(_, it)| it.framework == record.framework_id);
        match own.find(|(_, it)| !info.roles.contains(&it.role)) {
            None => Ok(()),
            Some((id, it)) => Err(format!(
                "framework {} still has offer {id} for role {}, but its roles are now {:?}",
                it.framework, it.role, info.roles
            )),
        }
    }

    /// Checks that an inverse offer is for an agent that is scheduled for maintenance, deactivated
    /// or draining, and goes to a framework with tasks, executors or offers there.
    fn check_inverse_offer(
        &self,
        master: usize,
        state: &ClusterState,
        agent: &wire::AgentId,
        framework: &str,
    ) -> Result<(), String> {
        let id = AgentId::from(agent.value.as_str());
        let scheduled = state.agent(&id).is_some_and(|record| {
            maintenance_status(state, record) == Some(false)
                || record.deactivated
                || record.drain.is_some()
        });
        let uses = state
            .tasks_of_agent(&id)
            .any(|(owner, _, _)| owner.as_str() == framework)
            || state
                .executors_of_agent(&id)
                .any(|(owner, _, _)| owner.as_str() == framework)
            || self
                .outstanding(master)
                .any(|(owner, agent_id)| owner == framework && *agent_id == id)
            || self
                .partly_accepted
                .iter()
                .any(|(key, it)| key.0 == master && it.framework == framework && it.agent == id);
        if scheduled && uses {
            Ok(())
        } else {
            Err(format!(
                "framework {framework} got an unexpected inverse offer for agent {id}; \
                 scheduled: {scheduled}, used: {uses}"
            ))
        }
    }

    fn check_agent(
        &self,
        master: usize,
        state: &ClusterState,
        agent: &AgentId,
    ) -> Result<(), String> {
        let Some(record) = state.agent(agent) else {
            return Err(format!("agent {agent} was offered but is unknown"));
        };
        let mut total = ResourceTotals::default();
        total.add(&record.total());
        let used = self.used(master, state, agent);
        let exceeded = used
            .scalars
            .iter()
            .find(|(name, millis)| **millis > total.scalars.get(*name).copied().unwrap_or(0));
        if let Some((name, millis)) = exceeded {
            return Err(format!(
                "agent {agent} has {:?} thousandths of {name}, but {millis} are used or offered",
                total.scalars.get(name)
            ));
        }
        if let Some(port) = used.duplicate_port {
            return Err(format!(
                "port {port} of agent {agent} is used or offered twice"
            ));
        }
        Ok(())
    }

    fn check_quota(
        &self,
        master: usize,
        state: &ClusterState,
        role: &str,
        added: &ResourceTotals,
    ) -> Result<(), String> {
        // Quotas are set on top-level roles. As in Mesos, subroles count toward the quota but are
        // not limited by it.
        let top = role;
        let Some(quota) = state.quota(top) else {
            return Ok(());
        };
        let is_in_role_tree = |it: &str| is_role_within(it, top);
        let mut used = used_by_tasks(state, &is_in_role_tree);
        let mut add = |amounts: &ResourceTotals| {
            for (name, millis) in &amounts.unreserved {
                *used.entry(name.clone()).or_default() += millis;
            }
        };
        let offers = self.outstanding_offers(master);
        for (_, offer) in offers.filter(|(_, it)| is_in_role_tree(&it.role)) {
            add(&offer.amounts);
        }
        for (name, limit) in &quota.limits {
            let limit = (limit.value * 1000.0).round() as i64;
            let used = used.get(name).copied().unwrap_or(0);
            // Only a new offer can violate the limit; existing allocations may predate it.
            if used > limit && added.unreserved.get(name).copied().unwrap_or(0) > 0 {
                let offers: Vec<_> = self
                    .outstanding_offers(master)
                    .filter(|(_, it)| is_in_role_tree(&it.role))
                    .map(|(id, it)| (id, &it.role, &it.amounts.unreserved))
                    .collect();
                return Err(format!(
                    "role {top} is limited to {limit} thousandths of {name}, but {used} are used \
                     or offered; offers: {offers:?}"
                ));
            }
        }
        Ok(())
    }
}

/// Returns the unreserved resources, in thousandths, that tasks of the selected roles hold.
fn used_by_tasks(
    state: &ClusterState,
    includes_role: &impl Fn(&str) -> bool,
) -> BTreeMap<String, i64> {
    let mut amounts = ResourceTotals::default();
    for (_, _, task) in state.tasks() {
        if holds_resources(task) && includes_role(task.role()) {
            amounts.add(&task.resources());
        }
    }
    amounts.unreserved
}

/// Returns whether `role` is `other` or one of its descendants.
fn is_role_within(role: &str, other: &str) -> bool {
    let below = role.strip_prefix(other);
    below.is_some_and(|it| it.is_empty() || it.starts_with('/'))
}

/// Returns whether the step added the offer.
fn is_added(output: &MasterOutput, id: &OfferId) -> bool {
    let mut changes = output.view_changes.iter();
    changes.any(|it| matches!(it, ViewChange::OfferAdded(offer) if offer.id == *id))
}

/// Returns whether an operation may change whether or how an agent is offered.
fn affects_agents(operation: &tepui_protocol::log::Operation) -> bool {
    matches!(
        operation.kind,
        Some(
            Kind::PutAgent(_)
                | Kind::AgentDisconnected(_)
                | Kind::MarkUnreachable(_)
                | Kind::MarkGone(_)
                | Kind::RemoveAgent(_)
                | Kind::SetAgentActivation(_)
                | Kind::SetMaintenance(_)
        )
    )
}

/// Returns whether the framework has a connected scheduler.
fn is_connected(state: &ClusterState, framework: &FrameworkId) -> bool {
    let record = state.framework(framework);
    record.is_some_and(|it| it.disconnected_at_ns.is_none() && !it.completed)
}

/// Checks that an offer is not for a role that the framework has suppressed.
fn check_not_suppressed(state: &ClusterState, offer: &Offer) -> Result<(), String> {
    let record = state.framework(&offer.framework_id);
    let suppressed = record.is_some_and(|it| {
        it.suppressed_roles
            .iter()
            .any(|it| *it == offer.role.as_str())
    });
    if suppressed {
        Err(format!(
            "framework {} got an offer for role {}, which it suppressed",
            offer.framework_id, offer.role
        ))
    } else {
        Ok(())
    }
}

/// Returns whether the agent's host is down for maintenance, or `None` if it is not scheduled.
fn maintenance_status(state: &ClusterState, record: &tepui_state::AgentRecord) -> Option<bool> {
    let info = wire::AgentInfo::decode(record.info_payload.clone()).unwrap_or_default();
    let machines = &state.maintenance()?.machines;
    let machine = machines.iter().find(|it| it.hostname == info.hostname)?;
    Some(machine.mode == wire::machine_info::Mode::Down as i32)
}

/// Checks that an offer is for an available agent, respects reservations, and carries any scheduled
/// unavailability.
fn check_offerable(state: &ClusterState, offer: &Offer) -> Result<(), String> {
    let Some(record) = state.agent(&offer.agent_id) else {
        return Err(format!(
            "agent {} was offered but is unknown",
            offer.agent_id
        ));
    };
    let maintenance = maintenance_status(state, record);
    let resources = offer.allocated().to_wire();
    let owners = resources.iter().filter_map(|it| it.reservations.last());
    let mut owners = owners.filter_map(|it| it.role.as_deref());
    let role = offer.role.as_str();
    // Reserved resources may go to the role and its descendants.
    if let Some(owner) = owners.find(|it| !is_role_within(role, it)) {
        return Err(format!(
            "role {role} was offered resources reserved for {owner} on agent {}",
            offer.agent_id
        ));
    }
    let reason = if record.state() != tepui_protocol::log::AgentState::Admitted {
        "not admitted"
    } else if record.disconnected_at_ns.is_some() {
        "disconnected"
    } else if record.drain.is_some() {
        "draining"
    } else if record.deactivated {
        "deactivated"
    } else if maintenance == Some(true) {
        "down"
    } else if maintenance.is_some() != offer.unavailability.is_some() {
        "its maintenance schedule disagrees with the offer's unavailability"
    } else {
        return Ok(());
    };
    Err(format!(
        "agent {} was offered but should not be: {reason}",
        offer.agent_id
    ))
}
