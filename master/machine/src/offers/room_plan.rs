//! What it takes to fit one instance of a demand on one agent.

use std::sync::Arc;

use tepui_model::id::AgentId;
use tepui_model::resources::{Quantities, Ranges, Resources};
use tepui_workload::constraint::AgentFields;
use tepui_workload::hardware::{CORES, cpus_of_cores};
use tepui_workload::offers::lacks_network;

use crate::agents::conditions::AgentCondition;
use crate::machine::Machine;
use crate::offers::claims::ClaimPurpose;
use crate::offers::demand::Demand;
use crate::offers::preemption::{VictimCandidate, reduces_shortfall};

/// No room is made on an agent whose maintenance starts within this time.
const MAINTENANCE_MARGIN_NANOS: i64 = 300_000_000_000;

/// The offers to rescind and the tasks to kill on one agent.
#[derive(Debug, Default)]
pub(crate) struct RoomPlan {
    pub(crate) offers: Vec<u64>,
    pub(crate) victims: Vec<VictimCandidate>,
    /// Whether the room is that of tasks that have yet to end.
    pub(crate) waits_for_kills: bool,
    /// Whether kills on this agent have not helped the demand before.
    has_failed: bool,
}

impl RoomPlan {
    /// Returns whether the instance fits without any action.
    pub(crate) fn is_free(&self) -> bool {
        self.offers.is_empty() && !self.waits_for_kills
    }

    /// Returns the key by which plans are compared; smaller is better.
    pub(crate) fn cost(&self) -> (bool, Option<(i64, i64)>, usize, bool, usize) {
        let highest = self.victims.iter().map(|it| it.priority).max();
        (
            self.has_failed,
            highest,
            super::preemption::total_loss(&self.victims),
            self.waits_for_kills,
            self.offers.len(),
        )
    }
}

impl Demand {
    /// Returns the part of `resources` that an instance could use.
    pub(crate) fn usable(&self, resources: &Resources) -> Resources {
        let accepted = self.workload.as_ref().map(|it| &it.demand.accepted_roles);
        let role = &self.room.role;
        resources.filter(|resource| {
            let owner = resource.reservation_role().map_or("*", |it| it.as_str());
            let is_accepted = accepted.is_none_or(|roles| {
                if roles.is_empty() {
                    owner == "*" || owner == role.as_str()
                } else {
                    roles.iter().any(|it| it == owner)
                }
            });
            // A labelled reservation belongs to another instance.
            let is_labelled = resource.reservations.iter().any(|it| it.labels.is_some());
            is_accepted
                && !(is_labelled && self.workload.is_some())
                && !resource.revocable
                && resource.is_allocatable_to(role)
        })
    }

    pub(crate) fn has_ports_in(&self, free: &Ranges) -> bool {
        let ports = self
            .workload
            .as_ref()
            .map_or(&[][..], |it| &it.demand.ports);
        free.count() >= ports.len() as u64
            && (ports.iter()).all(|it| *it == 0 || free.contains_number(u64::from(*it)))
    }
}

impl Machine {
    /// Returns the fields of an agent that constraints refer to.
    pub(crate) fn agent_fields(&self, agent_id: &AgentId) -> Option<AgentFields> {
        let host = &self.agents.get(agent_id)?.host;
        let domain = host.domain.as_ref().map(|it| it.to_wire());
        let attributes = host.attributes.to_wire();
        let fields = AgentFields::new(&host.hostname, domain.as_ref(), &attributes);
        Some(fields.with_host_name(self.host_name(agent_id)))
    }

    /// Returns whether a workload's scheduler would decline the agent, however much were free.
    pub(crate) fn is_unsuitable(&self, demand: &Demand, agent_id: &AgentId) -> bool {
        let (Some(workload), Some(agent)) = (&demand.workload, self.agents.get(agent_id)) else {
            return false;
        };
        let runtimes = self.conditions.runtimes(agent_id);
        let is_engine_down = self
            .conditions
            .get(agent_id)
            .has(AgentCondition::EngineDown);
        let regions = (agent.host.domain.as_ref()).zip(self.config.allocator.region.as_ref());
        let is_remote = regions.is_some_and(|(domain, local)| *domain.region != **local);
        let is_in_maintenance = self.offer_unavailability(agent).is_some_and(|it| {
            let until_start = it.start.nanoseconds.saturating_sub(self.wall.as_nanos());
            until_start < MAINTENANCE_MARGIN_NANOS
                && it
                    .duration
                    .is_none_or(|it| until_start.saturating_add(it.nanoseconds) > 0)
        });
        let avoids_gpus = workload.demand.gpus == 0.0
            && !workload.demand.may_use_gpu_agents
            && !agent.capabilities.detected_gpus;
        is_in_maintenance
            || workload
                .runtime_need()
                .obstacle(runtimes, is_engine_down)
                .is_some()
            || lacks_network(self.networks_down(agent_id).as_deref(), &workload.networks)
            || is_remote && !demand.progress.constraints.has_fault_domain_constraint()
            || avoids_gpus && agent.total.gpus().is_some_and(|it| !it.is_zero())
    }

    /// Returns what is claimed on an agent, apart from the room that is kept for this demand, and the
    /// part of it that may be released in a moment.
    fn claimed_against(&self, demand: &Demand, agent_id: &AgentId) -> (Quantities, Quantities) {
        let mut kept = demand.workload.iter().flat_map(|it| &it.kept);
        let has_vacancy = kept.any(|it| it == agent_id.as_str());
        let (mut claimed, mut unconfirmed) = (Quantities::new(), Quantities::new());
        for claim in self.claims.get(agent_id).into_iter().flatten() {
            if has_vacancy && claim.is_kept_for(&demand.room.framework, &demand.room.role) {
                continue;
            }
            claimed.add(&claim.room.amounts);
            if matches!(claim.purpose, ClaimPurpose::Kept { confirm_by } if self.now < confirm_by) {
                unconfirmed.add(&claim.room.amounts);
            }
        }
        (claimed, unconfirmed)
    }

    /// Returns the cheapest way to fit an instance on the agent, beside the claims there and the
    /// room that other instances are `expected` to take. Free resources with a `withheld` name are
    /// kept for other roles' guarantees.
    pub(crate) fn plan_room(
        &self,
        demand: &Demand,
        agent_id: &AgentId,
        expected: Option<&Quantities>,
        withheld: &[Arc<str>],
    ) -> Option<RoomPlan> {
        if self.is_unsuitable(demand, agent_id) {
            return None;
        }
        let (framework_id, role) = (&demand.room.framework, &demand.room.role);
        let free = demand.usable(&self.allocator.available_for(agent_id, framework_id, role)?);
        let mut shortfall = demand.room.amounts.clone();
        let cores = shortfall.get(CORES);
        if !cores.is_zero() {
            let threads = cpus_of_cores(cores, &self.agent_fields(agent_id)?);
            shortfall.insert("cpus", threads.max(shortfall.get("cpus")));
        }
        let (claimed, unconfirmed) = self.claimed_against(demand, agent_id);
        expected
            .into_iter()
            .chain([&claimed])
            .for_each(|it| shortfall.add(it));
        let is_needed = |name: &str| !demand.room.amounts.get(name).is_zero();
        shortfall.0.retain(|name, _| is_needed(name));
        let mut available = free.quantities();
        for name in withheld {
            let taken = expected.map(|it| it.get(name)).unwrap_or_default();
            available.insert(name, available.get(name).min(taken));
        }
        shortfall.saturating_sub(&available);
        let mut ports = free.ports();

        let mut rescindable = Vec::new();
        for number in self.offers.numbers_for_agent(agent_id) {
            let offer = self.offers.get(number)?;
            let usable = demand.usable(&offer.resources);
            let is_own = offer.framework_id == *framework_id && offer.role == *role;
            let is_in_use = offer.original_resources.is_some();
            if !is_in_use && self.may_preempt(role, &offer.role)
                || !is_own && self.yields_to_demand(offer, framework_id)
            {
                rescindable.push((number, usable));
            } else if is_own || !self.is_unanswered(offer) {
                // A recent offer to another framework is probably about to come back.
                shortfall.saturating_sub(&usable.quantities());
                ports.insert_all(&usable.ports());
            }
        }
        let mut plan = RoomPlan::default();
        for (number, usable) in rescindable {
            let (amounts, offered_ports) = (usable.quantities(), usable.ports());
            if reduces_shortfall(&amounts, &shortfall)
                || !offered_ports.is_empty() && !demand.has_ports_in(&ports)
            {
                shortfall.saturating_sub(&amounts);
                ports.insert_all(&offered_ports);
                plan.offers.push(number);
            }
        }
        if !unconfirmed.contains(&shortfall) {
            plan.victims = self.find_victims(demand, agent_id, shortfall)?;
            plan.waits_for_kills = true;
            plan.has_failed = demand.progress.failed_agents.contains(agent_id);
        }
        demand.has_ports_in(&ports).then_some(plan)
    }
}
