//! Offers a role the best few agents for a little work, instead of the whole cluster.
//!
//! A framework states the work with a [`Ranking`] and then sends REVIVE. The master ranks the agents
//! as the framework would rank their offers, so the framework's choice is among those that it gets.
//! If work still waits once it has answered them, it is offered all agents.

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use tepui_allocator::FreeAgent;
use tepui_model::id::{AgentId, FrameworkId};
use tepui_model::operation::{OfferOperation, OperationKind};
use tepui_model::role::Role;
use tepui_model::time::Instant;
use tepui_workload::demand::DrainOutcome;
use tepui_workload::placement::{Candidate, Placement};
use tepui_workload::request::{Ranking, fits_shortlist};
use tepui_workload::room::Room;

use crate::counters::Counter;
use crate::machine::{Machine, holds_resources};
use crate::offers::demand::Demand;

/// How long a role that is not suppressed goes without the other agents at most.
const SHORTLIST_TIME: Duration = Duration::from_secs(3);

type Client = (FrameworkId, Role);
type RankedAgent<'a> = FreeAgent<'a, { Room::NAMES.len() }>;

/// The shortlists of all frameworks and roles.
pub(crate) type Shortlists = BTreeMap<Client, Shortlist>;

#[derive(Debug)]
pub(crate) struct Shortlist {
    agents: Vec<AgentId>,
    /// The number of other agents that had something to offer.
    pub(super) passed_over: usize,
    /// The instances that the framework has yet to launch.
    waiting: u64,
    expires_at: Instant,
}

impl Machine {
    /// Gives each of the revived roles the shortlist that it has asked for, or none.
    pub(crate) fn choose_shortlists(&mut self, framework_id: &FrameworkId, roles: &[Role]) {
        for role in roles {
            let client = (framework_id.clone(), role.clone());
            let demands = self.demands.take_shortlisted(framework_id, role);
            // A stream of new work must not keep the other agents from work that still waits.
            let unserved = self
                .shortlists
                .get(&client)
                .filter(|earlier| earlier.waiting > 0);
            let expires_at =
                unserved.map_or(self.now + SHORTLIST_TIME, |earlier| earlier.expires_at);
            let Some(shortlist) = self.best_agents(&client, &demands, expires_at) else {
                self.end_shortlist(&client);
                continue;
            };
            self.counters.increment(Counter::OfferShortlists);
            self.allocator
                .set_shortlist(framework_id, role, Some(&shortlist.agents));
            self.shortlists.insert(client, shortlist);
        }
    }

    /// Returns `None` if a shortlist is of no use, or if one of the workloads fits nowhere: its scheduler
    /// needs all offers to say why, and to choose an agent to hold.
    fn best_agents(
        &self,
        (framework_id, role): &Client,
        demands: &[Demand],
        expires_at: Instant,
    ) -> Option<Shortlist> {
        let counts = || demands.iter().map(|demand| u64::from(demand.count));
        let size = self.config.shortlist_size;
        if self.agents.len() <= 2 * size || !fits_shortlist(counts()) {
            return None;
        }
        let free = self.allocator.free_agents(framework_id, role, Room::NAMES);
        // A service takes the best agent of the zone that has the fewest of its instances.
        let mut zones: BTreeMap<Option<&str>, Vec<&RankedAgent<'_>>> = BTreeMap::new();
        for agent in &free {
            zones.entry(agent.zone).or_default().push(agent);
        }
        let waiting: u64 = counts().sum();
        let each = (size / (demands.len() * zones.len()).max(1)).max(waiting as usize);
        let mut chosen = BTreeSet::new();
        for demand in demands {
            let best = self.best_agents_for(demand, zones.values(), each)?;
            if best.is_empty() {
                return None;
            }
            chosen.extend(best);
        }
        let promised = free.iter().filter(|agent| agent.is_promised);
        chosen.extend(promised.map(|agent| agent.id));
        Some(Shortlist {
            passed_over: free.len() - chosen.len(),
            agents: chosen.into_iter().cloned().collect(),
            waiting,
            expires_at,
        })
    }

    /// Returns the best `count` agents of each zone on which an instance fits.
    fn best_agents_for<'a: 'z, 'z>(
        &self,
        demand: &Demand,
        zones: impl Iterator<Item = &'z Vec<&'z RankedAgent<'a>>>,
        count: usize,
    ) -> Option<Vec<&'a AgentId>> {
        let workload = demand.workload.as_ref()?;
        let Ranking { placement, scorer } = workload.shortlist?;
        let (framework_id, role) = (&demand.room.framework, &demand.room.role);
        let mut constraints = demand.progress.constraints.clone();
        let placed = workload.demand.placed.iter().map(String::as_str);
        if !workload.demand.constraints.is_empty() {
            for fields in placed
                .clone()
                .filter_map(|id| self.agent_fields(&id.into()))
            {
                constraints.add(&fields);
            }
        }
        let replicas = count_each(placed);
        let spreads_tasks =
            placement == Placement::Spread && workload.demand.on_drain == DrainOutcome::Finishes;
        let tasks = self.state.tasks_of_framework(framework_id);
        let tasks = tasks.take_while(|_| spreads_tasks);
        let tasks = tasks.filter(|(_, task)| holds_resources(task));
        let tasks = count_each(tasks.map(|(_, task)| task.agent_id.as_str()));

        let needs = Room::from(&demand.room.amounts);
        // Equal agents take turns.
        let salt = self.now.as_nanos().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let rank = |agent: &RankedAgent<'a>| {
            let id = agent.id.as_str();
            let candidate = Candidate {
                free: Room::from(agent.amounts),
                replicas: replicas.get(id).copied().unwrap_or(0),
                tasks: tasks.get(id).copied().unwrap_or(0) as usize,
            };
            let score = scorer.score(needs, candidate, placement);
            let key = Reverse((score, agent.id_hash ^ salt, agent.id));
            candidate.free.covers(needs).then_some(key)
        };
        let fits = |agent_id: &&AgentId| {
            let free =
                || demand.usable(&self.allocator.free_resources(agent_id, framework_id, role));
            let has_room = |free: tepui_model::Resources| {
                free.quantities().contains(&demand.room.amounts)
                    && demand.has_ports_in(&free.ports())
            };
            let is_allowed = || {
                let fields = self.agent_fields(agent_id);
                fields.is_some_and(|fields| constraints.first_violated(&fields).is_none())
            };
            (workload.demand.constraints.is_empty() || is_allowed())
                && !self.is_unsuitable(demand, agent_id)
                && has_room(free())
        };
        let mut best = Vec::new();
        for agents in zones {
            let mut ranked: BinaryHeap<_> = agents.iter().filter_map(|agent| rank(agent)).collect();
            let in_order = std::iter::from_fn(|| ranked.pop().map(|Reverse((.., id))| id));
            best.extend(in_order.filter(fits).take(count));
        }
        Some(best)
    }

    /// Counts the launches of an ACCEPT.
    pub(crate) fn use_shortlist(
        &mut self,
        client: (&FrameworkId, &Role),
        operations: &[OfferOperation],
    ) {
        let Some(shortlist) = self
            .shortlists
            .get_mut(&(client.0.clone(), client.1.clone()))
        else {
            return;
        };
        let launches = operations.iter().map(|operation| match &operation.kind {
            OperationKind::Launch { tasks } => tasks.len() as u64,
            OperationKind::LaunchGroup { .. } => 1,
            _ => 0,
        });
        shortlist.waiting = shortlist.waiting.saturating_sub(launches.sum());
    }

    /// Takes the numbers of waiting instances from a framework's new REQUEST.
    pub(super) fn recount_shortlists(&mut self, framework_id: &FrameworkId) {
        for ((framework, role), shortlist) in &mut self.shortlists {
            if framework == framework_id {
                let demands = self.demands.waiting_in(framework, role);
                shortlist.waiting = demands.map(|demand| u64::from(demand.count)).sum();
            }
        }
    }

    /// Ends the shortlists that have expired, or that were answered while work still waits. Called after
    /// each allocation cycle.
    pub(super) fn end_spent_shortlists(&mut self) {
        let is_spent = |(framework_id, role): &Client, shortlist: &Shortlist| {
            let is_on_offer = |agent_id| {
                let numbers = self.offers.numbers_for_agent(agent_id).into_iter();
                let mut offers = numbers.filter_map(|number| self.offers.get(number));
                offers.any(|offer| offer.framework_id == *framework_id && offer.role == *role)
            };
            shortlist.expires_at <= self.now
                || shortlist.waiting > 0
                    && !self.allocator.is_shortlist_pending(framework_id, role)
                    && !shortlist.agents.iter().any(is_on_offer)
        };
        let spent = self.shortlists.iter();
        let spent = spent.filter(|(client, shortlist)| is_spent(client, shortlist));
        let spent: Vec<Client> = spent.map(|(client, _)| client.clone()).collect();
        for client in spent {
            self.counters.increment(Counter::OfferShortlistsWidened);
            self.end_shortlist(&client);
            self.allocation_schedule.trigger(self.now);
        }
    }

    /// Ends a framework's shortlists in the roles that `is_affected` selects.
    pub(crate) fn end_shortlists(
        &mut self,
        framework_id: &FrameworkId,
        is_affected: impl Fn(&Role) -> bool,
    ) {
        let clients = self.shortlists.keys();
        let clients =
            clients.filter(|(framework, role)| framework == framework_id && is_affected(role));
        for client in clients.cloned().collect::<Vec<_>>() {
            self.end_shortlist(&client);
        }
    }

    fn end_shortlist(&mut self, client: &Client) {
        if self.shortlists.remove(client).is_some() {
            self.allocator.set_shortlist(&client.0, &client.1, None);
        }
    }
}

fn count_each<'a>(agent_ids: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, u32> {
    let mut counts = BTreeMap::new();
    for agent_id in agent_ids {
        *counts.entry(agent_id).or_default() += 1;
    }
    counts
}
