//! A team's share of each agent's ports and root disk, which fair sharing alone does not protect: a
//! task can take all of either with almost no CPU.
//!
//! Offers are whole at first, so that a task can ask for any port. A launch or a reservation beyond
//! the share is refused with the reason. For a while, the team is then offered only what it may take
//! of that agent, so that its scheduler waits or goes elsewhere.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use tepui_auth::shares::{Pool, PoolUse, Share, ShareExceeded};
use tepui_auth::teams::Directory;
use tepui_model::id::AgentId;
use tepui_model::resources::{Quantities, Resource, Resources, Scalar, Value};
use tepui_model::role::Role;
use tepui_model::time::Instant;
use tepui_state::ClusterState;

use super::{quota_limit, whole_units};
use crate::machine::{Machine, holds_resources};
use crate::offers::accept::AcceptContext;

pub(super) const POOLS: [Pool; 2] = [Pool::HostPorts, Pool::DiskRequests];
/// How long after a refusal a team's offers of that agent are trimmed.
const TRIM_DURATION: Duration = Duration::from_secs(600);

/// The last refusal, and until when offers are trimmed, by agent and team.
#[derive(Debug, Default)]
pub(crate) struct RefusedTeams(BTreeMap<AgentId, BTreeMap<String, (ShareExceeded, Instant)>>);

impl RefusedTeams {
    fn insert(&mut self, agent_id: &AgentId, refusal: &ShareExceeded, now: Instant) {
        self.0.retain(|_, teams| {
            teams.retain(|_, (_, until)| now < *until);
            !teams.is_empty()
        });
        let teams = self.0.entry(agent_id.clone()).or_default();
        teams.insert(refusal.team.clone(), (refusal.clone(), now + TRIM_DURATION));
    }

    fn get(&self, agent_id: &AgentId, team: &str, now: Instant) -> Option<&ShareExceeded> {
        let (refusal, until) = self.0.get(agent_id)?.get(team)?;
        (now < *until).then_some(refusal)
    }

    /// Returns the agents whose offers are trimmed for a team, each with the reason.
    pub(crate) fn of_team<'a>(
        &'a self,
        team: &'a str,
        now: Instant,
    ) -> impl Iterator<Item = (&'a AgentId, &'a ShareExceeded)> {
        let agents = self.0.keys();
        agents.filter_map(move |agent_id| Some((agent_id, self.get(agent_id, team, now)?)))
    }
}

/// Returns how much of a pool a resource is. Static reservations and other disks are an operator's
/// choice, and in no pool.
fn amount_in(pool: Pool, resource: &Resource) -> u64 {
    let is_static = (resource.reservations.first()).is_some_and(|first| !first.is_dynamic());
    let has_source = (resource.disk.as_ref()).is_some_and(|disk| disk.source.is_some());
    if is_static || has_source || resource.revocable {
        return 0;
    }
    match (pool, &*resource.name, &resource.value) {
        (Pool::HostPorts, "ports", Value::Ranges(ports)) => ports.count(),
        (Pool::DiskRequests, "disk", Value::Scalar(megabytes)) => whole_units(*megabytes),
        _ => 0,
    }
}

fn sum_in<'a>(pool: Pool, resources: impl Iterator<Item = &'a Resource>) -> u64 {
    let amounts = resources.map(|resource| amount_in(pool, resource));
    amounts.fold(0, u64::saturating_add)
}

fn unreserved_in(pool: Pool, resources: &Resources) -> u64 {
    sum_in(pool, resources.iter().filter(|part| part.is_unreserved()))
}

/// One pool of one agent.
pub(super) struct AgentPool {
    pool: Pool,
    capacity: u64,
    taken: PoolUse,
}

impl AgentPool {
    /// Counts the reservations in the agent's `total`, and what its tasks and executors use besides.
    pub(super) fn count(
        pool: Pool,
        state: &ClusterState,
        directory: &Directory,
        (agent_id, total): (&AgentId, &Resources),
    ) -> AgentPool {
        let mut taken = PoolUse::default();
        for resource in total.iter() {
            if let Some(role) = resource.reservation_role() {
                let team = directory.team_of_role(role.as_str());
                taken.add(team, amount_in(pool, resource));
            }
        }
        let tasks = state.tasks_of_agent(agent_id).map(|(_, _, task)| task);
        let tasks = tasks.filter(|task| holds_resources(task));
        let executors = state.executors_of_agent(agent_id);
        let executors =
            executors.filter_map(|(_, _, executor)| Resources::from_wire(&executor.resources).ok());
        for held in tasks
            .map(|task| task.allocated_resources())
            .chain(executors)
        {
            let role = held.iter().find_map(|part| part.allocation_role.as_ref());
            let team = role.and_then(|role| directory.team_of_role(role.as_str()));
            taken.add(team, unreserved_in(pool, &held));
        }
        AgentPool {
            pool,
            capacity: sum_in(pool, total.iter()),
            taken,
        }
    }

    pub(super) fn share(
        &self,
        state: &ClusterState,
        directory: &Directory,
        team: &str,
        is_strict: bool,
    ) -> Share {
        let teams = directory.teams.len();
        let mut share = self.taken.share(self.pool, self.capacity, team, teams);
        // Disk is then divided like CPUs and memory.
        let has_quota = || quota_limit(state, team, "disk").is_some();
        if self.pool == Pool::DiskRequests && (!is_strict || teams == 1 || has_quota()) {
            let others = self.taken.total() - share.used;
            share.limit = self.capacity.saturating_sub(others);
        }
        share
    }
}

/// Returns `offer` with at most `room` of its unreserved part of a pool.
fn trim(offer: &Resources, pool: Pool, room: u64) -> Resources {
    let is_pooled = |part: &Resource| part.is_unreserved() && amount_in(pool, part) > 0;
    let pooled = offer.filter(is_pooled);
    let mut limits = Quantities::new();
    limits.insert("disk", Scalar::from_units(room.min(u32::MAX.into()) as i64));
    let kept = pooled.shrink_to_limits(&limits).map(|mut part| {
        if let Value::Ranges(ports) = &part.value {
            part.value = Value::Ranges(ports.take(room));
        }
        part
    });
    let rest = offer.filter(|part| !is_pooled(part));
    if room == 0 { rest } else { rest.union(&kept) }
}

impl Machine {
    /// Checks that a launch or a reservation may take `required` from the offer.
    pub(crate) fn check_agent_shares(
        &mut self,
        accept: &AcceptContext,
        required: &Resources,
    ) -> Result<(), ShareExceeded> {
        let check = |pool| self.check_agent_share(pool, accept, required);
        let result = POOLS.into_iter().try_for_each(check);
        result.inspect_err(|exceeded| {
            self.refused_teams
                .insert(&accept.agent_id, exceeded, self.now);
        })
    }

    /// Returns whether `required` would be within a team's share of some agent that is idle.
    pub(super) fn could_fit(&self, pool: Pool, required: &Resources) -> bool {
        let teams = self.config.authorizer.directory().teams.len();
        let added = unreserved_in(pool, required);
        self.agents.iter().any(|(_, agent)| {
            let capacity = sum_in(pool, agent.total.iter());
            added <= Share::of(pool, capacity, 0, 0, teams).limit
        })
    }

    fn check_agent_share(
        &self,
        pool: Pool,
        accept: &AcceptContext,
        required: &Resources,
    ) -> Result<(), ShareExceeded> {
        let Some(directory) = self.config.authorizer.teams() else {
            return Ok(());
        };
        let team = directory.team_of_role(accept.role.as_str());
        let Some((team, agent)) = team.zip(self.agents.get(&accept.agent_id)) else {
            return Ok(());
        };
        let (added, capacity) = (
            unreserved_in(pool, required),
            sum_in(pool, agent.total.iter()),
        );
        // If it fits even with all that is not on offer as the team's, nothing needs counting.
        let not_on_offer = capacity.saturating_sub(unreserved_in(pool, &accept.pool));
        let at_worst = Share::of(pool, capacity, not_on_offer, 0, directory.teams.len());
        if added <= at_worst.room() {
            return Ok(());
        }
        let agent = (&accept.agent_id, &*agent.total);
        let counted = AgentPool::count(pool, &self.state, directory, agent);
        let share = counted.share(&self.state, directory, team, self.config.strict_shares);
        // A service from before the shares may need more than half of the ports for each instance.
        if pool == Pool::HostPorts && share.used == 0 && !self.config.strict_shares {
            return Ok(());
        }
        share.check(team, share.used.saturating_add(added))
    }

    /// Returns the part of an offer that its framework is shown.
    pub(crate) fn within_shares(
        &self,
        role: &Role,
        agent_id: &AgentId,
        mut offer: Arc<Resources>,
    ) -> Arc<Resources> {
        let Some(directory) = self.config.authorizer.teams() else {
            return offer;
        };
        let team = directory.team_of_role(role.as_str());
        let team = team.filter(|team| self.refused_teams.get(agent_id, team, self.now).is_some());
        let Some((team, agent)) = team.zip(self.agents.get(agent_id)) else {
            return offer;
        };
        for pool in POOLS {
            let counted = AgentPool::count(pool, &self.state, directory, (agent_id, &agent.total));
            let room = counted
                .share(&self.state, directory, team, self.config.strict_shares)
                .room();
            if unreserved_in(pool, &offer) > room {
                offer = Arc::new(trim(&offer, pool, room));
            }
        }
        offer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trimming_keeps_reservations_and_other_resources() {
        let parse = |text: &str| Resources::parse(text, "*").unwrap();
        let offer = parse("cpus:1;disk:900;ports:[1-3,7-9];ports(lab):[20-29]");
        for (pool, room, expected) in [
            (Pool::HostPorts, 4, "cpus:1;disk:900;ports:[1-3,7-7]"),
            (Pool::HostPorts, 0, "cpus:1;disk:900"),
            (Pool::DiskRequests, 100, "cpus:1;disk:100;ports:[1-3,7-9]"),
        ] {
            let expected = parse(&format!("{expected};ports(lab):[20-29]"));
            let trimmed = trim(&offer, pool, room);
            assert!(trimmed.is_equivalent(&expected), "{trimmed}");
        }
    }
}
