//! The demand that frameworks state with REQUEST.
//!
//! A plain request asks for amounts on one agent, and ends when the framework answers an offer that
//! covers it. A [workload](WorkloadRequest) also has a count and constraints, and lasts until the
//! next REQUEST or the end of the subscription.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tepui_allocator::Claim;
use tepui_model::id::{AgentId, FrameworkId};
use tepui_model::resources::{Quantities, Resources};
use tepui_model::role::Role;
use tepui_model::time::Instant;
use tepui_model::wire;
use tepui_workload::constraint::{Constraint, ConstraintTracker};
use tepui_workload::demand::{DEMAND_LABEL, DrainOutcome};
use tepui_workload::hardware::MAX_SCALARS;
use tepui_workload::request::{
    MAX_CONSTRAINTS, MAX_GANG_SIZE, MAX_REQUESTS, MAX_WORKLOAD_BYTES, WorkloadRequest,
    workload_json,
};

use crate::counters::Counter;
use crate::machine::Machine;
use crate::offers::holds::{HOLD_DELAY, HoldProgress};

/// Time after which a plain request expires.
const REQUEST_TTL: Duration = Duration::from_secs(300);

/// How long after a launch the master waits for the framework's new counts.
const RESTATE_TIME: Duration = Duration::from_secs(2);

/// How long no room is made for work that is new when it asks for a shortlist, unless it is stated again.
const SHORTLIST_SEARCH_DELAY: Duration = Duration::from_secs(1);

/// How long no room is made for a demand that left its claim unused. Doubles with each repeat.
const UNUSED_CLAIM_BACKOFF: Duration = Duration::from_secs(60);
const MAX_DOUBLINGS: u32 = 6;

/// Identifies a demand across the REQUEST calls that repeat it.
pub(crate) type DemandId = u64;

/// Instances of one size that a framework waits to launch.
#[derive(Clone, Debug)]
pub(crate) struct Demand {
    /// The framework, the role and the size of one instance.
    pub(crate) room: Claim,
    pub(crate) count: u32,
    pub(crate) agent_id: Option<AgentId>,
    /// `None` for a plain request.
    pub(crate) workload: Option<Arc<WorkloadRequest>>,
    pub(crate) progress: DemandProgress,
}

/// What the master remembers of a demand when it is repeated.
#[derive(Clone, Debug, Default)]
pub(crate) struct DemandProgress {
    pub(crate) id: DemandId,
    /// The compiled constraints, without instances.
    pub(crate) constraints: ConstraintTracker,
    /// The earliest time of the next search for room.
    pub(crate) search_at: Instant,
    /// The next search resumes after this agent.
    pub(crate) cursor: Option<AgentId>,
    /// The agents on which claims last expired unused. They are tried last.
    pub(crate) failed_agents: Vec<AgentId>,
    backoffs: u32,
    /// Whether it has been stated only to get a shortlist.
    is_early: bool,
    pub(crate) hold: HoldProgress,
}

impl Demand {
    /// Returns the name of its workload; empty if it has none.
    pub(crate) fn name(&self) -> &str {
        self.workload.as_ref().map_or("", |it| &it.demand.name)
    }

    pub(crate) fn priority(&self) -> i64 {
        self.workload.as_ref().map_or(0, |it| it.priority)
    }

    pub(crate) fn is_gang(&self) -> bool {
        self.workload.as_ref().is_some_and(|it| it.demand.is_gang)
    }

    fn wants_shortlist(&self) -> bool {
        let workload = self.workload.as_ref();
        workload.is_some_and(|workload| workload.shortlist.is_some())
    }

    fn is_waiting(&self) -> bool {
        self.count > 0 && self.workload.as_ref().is_none_or(|it| !it.is_delayed)
    }

    /// Returns whether both describe the same instances, whatever their number.
    fn is_same(&self, other: &Demand) -> bool {
        let [one, two] = [self, other].map(|it| {
            let workload = it.workload.as_ref();
            let details = workload.map(|it| {
                (
                    &it.demand.name,
                    &it.demand.constraints,
                    &it.demand.ports,
                    &it.networks,
                    (it.runtime_need(), it.priority, it.demand.is_gang),
                )
            });
            (&it.room, &it.agent_id, details)
        });
        one == two
    }
}

/// A framework's latest REQUEST.
#[derive(Debug)]
struct Statement {
    demands: Vec<Demand>,
    made_at: Instant,
    /// Until then, the workloads' counts may include instances that have been launched.
    stale_until: Instant,
    /// The roles that have been revived since.
    revived: BTreeSet<Role>,
}

/// The demand of all frameworks.
#[derive(Debug, Default)]
pub(crate) struct DemandTable {
    statements: BTreeMap<FrameworkId, Statement>,
    last_id: DemandId,
    /// The frameworks that have sent REQUEST in their subscription.
    requesters: BTreeSet<FrameworkId>,
}

impl DemandTable {
    pub(crate) fn is_empty(&self) -> bool {
        self.statements.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Demand> {
        self.statements.values().flat_map(|it| &it.demands)
    }

    fn workloads(&self) -> impl Iterator<Item = (&Claim, &WorkloadRequest)> {
        let all = self.iter();
        all.filter_map(|it| Some((&it.room, it.workload.as_deref()?)))
    }

    /// Returns the demands for which room may be searched now.
    pub(crate) fn due(&self, now: Instant) -> impl Iterator<Item = &Demand> {
        let current = self.statements.values();
        let current = current.filter(move |it| it.stale_until <= now);
        let demands = current.flat_map(|it| &it.demands);
        demands.filter(move |it| it.is_waiting() && it.progress.search_at <= now)
    }

    /// Returns the demands that wait in one of a framework's roles.
    pub(crate) fn waiting_in(
        &self,
        framework_id: &FrameworkId,
        role: &Role,
    ) -> impl Iterator<Item = &Demand> {
        let statement = self.statements.get(framework_id).into_iter();
        let demands = statement.flat_map(|statement| &statement.demands);
        demands.filter(move |demand| demand.room.role == *role && demand.is_waiting())
    }

    /// Returns a role's waiting demands, if all want a shortlist and this is its first REVIVE since they
    /// were stated. A later one is for other work.
    pub(crate) fn take_shortlisted(
        &mut self,
        framework_id: &FrameworkId,
        role: &Role,
    ) -> Vec<Demand> {
        let statement = self.statements.get_mut(framework_id);
        let is_first = statement.is_some_and(|statement| statement.revived.insert(role.clone()));
        let waiting = || self.waiting_in(framework_id, role);
        let is_wanted = |demand: &Demand| demand.wants_shortlist() && !demand.is_gang();
        if is_first && waiting().all(is_wanted) {
            waiting().cloned().collect()
        } else {
            Vec::new()
        }
    }

    pub(crate) fn has_stated(&self, framework_id: &FrameworkId) -> bool {
        self.requesters.contains(framework_id)
    }

    pub(crate) fn get(&self, framework_id: &FrameworkId, id: DemandId) -> Option<&Demand> {
        self.statements
            .get(framework_id)?
            .demands
            .iter()
            .find(|it| it.progress.id == id)
    }

    pub(crate) fn may_need_hold(&self, now: Instant) -> bool {
        self.iter()
            .any(|it| it.is_waiting() && it.progress.hold.search_at <= now)
    }

    /// Gives none of a client's present demands a hold before `until`.
    pub(crate) fn pause_holds(&mut self, room: &Claim, until: Instant) {
        let demands = self
            .statements
            .get_mut(&room.framework)
            .into_iter()
            .flat_map(|it| &mut it.demands);
        demands
            .filter(|it| it.room.role == room.role)
            .for_each(|it| it.progress.hold.search_at = until);
    }

    /// Returns a client's first gang, or its first other demand, for which a hold may be searched now.
    /// Those for which searches have found nothing come last.
    pub(crate) fn next_to_hold(
        &self,
        (framework_id, role): &(FrameworkId, Role),
        is_gang: bool,
        now: Instant,
    ) -> Option<Demand> {
        let demands = self.statements.get(framework_id)?.demands.iter();
        let due = demands.filter(|it| {
            it.room.role == *role && it.is_waiting() && it.progress.hold.search_at <= now
        });
        let due = due.filter(|it| it.is_gang() == is_gang);
        due.min_by_key(|it| it.progress.hold.vain_searches).cloned()
    }

    pub(crate) fn progress_mut(
        &mut self,
        framework_id: &FrameworkId,
        id: DemandId,
    ) -> Option<&mut DemandProgress> {
        let demands = self.statements.get_mut(framework_id)?.demands.iter_mut();
        demands.map(|it| &mut it.progress).find(|it| it.id == id)
    }

    /// Records that a demand has used a claim.
    pub(crate) fn reset_backoff(&mut self, framework_id: &FrameworkId, id: DemandId) {
        if let Some(progress) = self.progress_mut(framework_id, id) {
            progress.backoffs = 0;
        }
    }

    /// Returns whether a framework waits for a gang.
    pub(crate) fn has_gang(&self, framework_id: &FrameworkId) -> bool {
        let statement = self.statements.get(framework_id);
        statement.is_some_and(|it| it.demands.iter().any(Demand::is_gang))
    }

    /// Returns whether a framework has stated demand other than batch work.
    pub(crate) fn is_urgent(&self, framework_id: &FrameworkId) -> bool {
        let is_batch = |it: &Arc<WorkloadRequest>| it.demand.on_drain == DrainOutcome::Finishes;
        let statement = self.statements.get(framework_id);
        let mut demands = statement.into_iter().flat_map(|it| &it.demands);
        demands.any(|it| !it.workload.as_ref().is_some_and(is_batch))
    }

    /// Returns the number of waiting instances of each demand.
    pub(crate) fn counts(&self) -> BTreeMap<DemandId, u32> {
        self.iter().map(|it| (it.progress.id, it.count)).collect()
    }

    /// Returns the room that frameworks want kept for replacements.
    pub(crate) fn kept_room(&self) -> BTreeMap<(AgentId, FrameworkId, Role), Quantities> {
        let mut kept: BTreeMap<_, Quantities> = BTreeMap::new();
        for (room, workload) in self.workloads() {
            for agent in &workload.kept {
                let key = (
                    agent.as_str().into(),
                    room.framework.clone(),
                    room.role.clone(),
                );
                kept.entry(key).or_default().add(&room.amounts);
            }
        }
        kept
    }

    /// Returns the room that daemons need on a new agent.
    pub(crate) fn daemon_room(&self) -> Vec<Claim> {
        let daemons = self.workloads().filter(|(_, it)| it.is_daemon);
        daemons.map(|(room, _)| room.clone()).collect()
    }

    /// Delays the demands whose claims expired. More kills would probably not help them either.
    pub(crate) fn back_off(&mut self, mut expired: BTreeMap<DemandId, Vec<AgentId>>, now: Instant) {
        let demands = self.statements.values_mut().flat_map(|it| &mut it.demands);
        for Demand { progress, .. } in demands {
            let Some(agents) = expired.remove(&progress.id) else {
                continue;
            };
            progress.failed_agents = agents;
            progress.search_at = now + UNUSED_CLAIM_BACKOFF * (1 << progress.backoffs);
            progress.backoffs = MAX_DOUBLINGS.min(progress.backoffs + 1);
        }
    }

    /// Drops the plain requests that are met or have expired.
    pub(crate) fn prune(&mut self, now: Instant) {
        self.statements.retain(|_, statement| {
            let is_current = now < statement.made_at + REQUEST_TTL;
            let demands = &mut statement.demands;
            demands.retain(|it| it.workload.is_some() || is_current && it.count > 0);
            !demands.is_empty()
        });
    }

    /// Drops the workloads of a framework whose subscription has ended.
    pub(crate) fn forget_workloads(&mut self, framework_id: &FrameworkId) {
        self.requesters.remove(framework_id);
        if let Some(statement) = self.statements.get_mut(framework_id) {
            statement.demands.retain(|it| it.workload.is_none());
        }
    }
}

impl Machine {
    /// Handles REQUEST, which replaces the framework's demand.
    ///
    /// # Errors
    /// Describes the first invalid workload. The valid requests apply all the same. An invalid plain
    /// request is ignored, as every request is in Mesos.
    pub(crate) fn request_resources(
        &mut self,
        framework_id: &FrameworkId,
        requests: &[wire::Request],
    ) -> Result<(), String> {
        self.counters.increment(Counter::MessagesResourceRequest);
        let sizes = requests.iter().filter_map(workload_json).map(str::len);
        let bytes: usize = sizes.sum();
        if bytes > MAX_WORKLOAD_BYTES || bytes > 0 && requests.len() > MAX_REQUESTS {
            return Err(format!(
                "requests: a call takes at most {MAX_REQUESTS} workloads and {MAX_WORKLOAD_BYTES} \
                 bytes of them; send only the most urgent ones"
            ));
        }
        self.demands.requesters.insert(framework_id.clone());
        let before = self.demands.statements.remove(framework_id);
        let before = before.map(|it| it.demands).unwrap_or_default();
        let (mut demands, mut result) = (Vec::new(), Ok(()));
        let mut constraint_budget = MAX_CONSTRAINTS;
        for (index, request) in requests.iter().take(MAX_REQUESTS).enumerate() {
            let parsed = match workload_json(request) {
                Some(json) => {
                    self.parse_workload(framework_id, request, json, &mut constraint_budget)
                }
                None => match self.parse_plain_request(framework_id, request) {
                    Some(demand) => Ok(demand),
                    None => continue,
                },
            };
            let added = parsed.and_then(|it| self.add_demand(it, &before, &mut demands));
            result =
                result.and(added.map_err(|it| format!("requests[{index}]: {DEMAND_LABEL}: {it}")));
        }
        let statement = Statement {
            demands,
            made_at: self.now,
            stale_until: self.now,
            revived: BTreeSet::new(),
        };
        self.demands
            .statements
            .insert(framework_id.clone(), statement);
        self.recount_shortlists(framework_id);
        self.room_search.hurry(self.now);
        result
    }

    fn add_demand(
        &mut self,
        mut demand: Demand,
        before: &[Demand],
        demands: &mut Vec<Demand>,
    ) -> Result<(), String> {
        if let Some(same) = demands.iter_mut().find(|it| it.is_same(&demand)) {
            if demand.is_gang() {
                return Err("name: another gang has the same name and size; rename one".into());
            }
            same.count = same.count.saturating_add(demand.count);
            return Ok(());
        }
        let is_early = demand.wants_shortlist();
        let known = before.iter().find(|known| known.is_same(&demand));
        if let Some(same) = known.filter(|known| is_early || !known.progress.is_early) {
            demand.progress = same.progress.clone();
        } else {
            let constraints = demand.workload.iter().flat_map(|it| &it.demand.constraints);
            let constraints = constraints.map(|it| Constraint::parse_untrusted(it));
            let constraints: Result<Vec<_>, _> = constraints.collect();
            let constraints = constraints.and_then(|it| ConstraintTracker::new(&it));
            self.demands.last_id += 1;
            demand.progress = DemandProgress {
                id: self.demands.last_id,
                constraints: constraints.map_err(|it| format!("constraints: {it}"))?,
                search_at: if is_early {
                    self.now + SHORTLIST_SEARCH_DELAY
                } else {
                    self.now
                },
                is_early,
                ..DemandProgress::default()
            };
            demand.progress.hold.search_at = demand.progress.search_at + HOLD_DELAY;
        }
        demands.push(demand);
        Ok(())
    }

    fn parse_workload(
        &self,
        framework_id: &FrameworkId,
        request: &wire::Request,
        json: &str,
        constraint_budget: &mut usize,
    ) -> Result<Demand, String> {
        let workload: WorkloadRequest = serde_json::from_str(json)
            .map_err(|it| format!("expected a set whose item is a workload in JSON: {it}"))?;
        let demand = &workload.demand;
        *constraint_budget = (constraint_budget.checked_sub(demand.constraints.len()))
            .ok_or_else(|| format!("constraints: a call takes at most {MAX_CONSTRAINTS}"))?;
        if demand.is_gang && demand.pending > MAX_GANG_SIZE {
            return Err(format!(
                "pending: a gang has at most {MAX_GANG_SIZE} instances"
            ));
        }
        let role = Role::from(if demand.role.is_empty() {
            "*"
        } else {
            &demand.role
        });
        let info = self.framework_infos.get(framework_id);
        if !info.is_some_and(|it| it.roles.contains(&role)) {
            return Err(
                "role: expected one of the roles that the framework subscribed with".into(),
            );
        }
        let amounts = [
            ("cpus", demand.cpus),
            ("mem", demand.mem),
            ("disk", demand.disk),
            ("gpus", demand.gpus),
        ];
        if demand.scalars.len() > MAX_SCALARS {
            return Err(format!("scalars: expected at most {MAX_SCALARS} resources"));
        }
        let others = demand
            .scalars
            .iter()
            .map(|(name, amount)| (name.as_str(), *amount));
        let amounts = Quantities::from_pairs(amounts.into_iter().chain(others));
        Ok(Demand {
            room: Claim {
                framework: framework_id.clone(),
                role,
                amounts: amounts.map_err(|error| error.to_string())?,
            },
            count: demand.pending,
            agent_id: request.agent_id.as_ref().map(|it| it.value.as_str().into()),
            workload: Some(Arc::new(workload)),
            progress: DemandProgress::default(),
        })
    }

    /// Reads a request for amounts. If it names no role, it is for the framework's first role that
    /// may preempt, or else its first role.
    fn parse_plain_request(
        &self,
        framework_id: &FrameworkId,
        request: &wire::Request,
    ) -> Option<Demand> {
        let resources = Resources::from_wire(&request.resources).ok()?;
        let roles = &self.framework_infos.get(framework_id)?.roles;
        let preempts = |it: &&Role| self.preemption_priority(it).is_some();
        let role = match resources.iter().find_map(|it| it.allocation_role.as_ref()) {
            Some(role) => roles.get(role),
            None => roles.iter().find(preempts).or(roles.first()),
        };
        Some(Demand {
            room: Claim {
                framework: framework_id.clone(),
                role: role?.clone(),
                amounts: Some(resources.quantities()).filter(|it| !it.is_empty())?,
            },
            count: 1,
            agent_id: request.agent_id.as_ref().map(|it| it.value.as_str().into()),
            workload: None,
            progress: DemandProgress::default(),
        })
    }

    /// Updates demand and claims for an answered offer, of which the framework has left `unused`.
    pub(crate) fn settle_demand(
        &mut self,
        (framework_id, role): (&FrameworkId, &Role),
        agent_id: &AgentId,
        offered: &Resources,
        unused: &Resources,
    ) {
        let statement = self.demands.statements.get_mut(framework_id);
        if statement.is_none()
            && !self.claims.contains_key(agent_id)
            && !self.guarantee_rounds.awaits_launch(role)
        {
            return;
        }
        let mut room = offered.quantities();
        let mut used = room.clone();
        used.saturating_sub(&unused.quantities());
        self.guarantee_rounds.on_launch(role, &used);
        let mut met = Quantities::new();
        if let Some(statement) = statement {
            for demand in statement
                .demands
                .iter_mut()
                .filter(|it| it.room.role == *role)
            {
                if demand.workload.is_some() && !used.is_empty() {
                    statement.stale_until = self.now + RESTATE_TIME;
                }
                while demand.workload.is_none()
                    && demand.count > 0
                    && demand.agent_id.as_ref().is_none_or(|it| it == agent_id)
                    && room.contains(&demand.room.amounts)
                    // What a launch leaves is offered again, and meets further requests then.
                    && (used.is_empty() || met.iter().all(|(name, it)| it < used.get(name)))
                {
                    demand.count -= 1;
                    room.saturating_sub(&demand.room.amounts);
                    met.add(&demand.room.amounts);
                }
            }
        }
        let taken = if met.is_empty() { used } else { met };
        if !taken.is_empty() {
            self.use_hold((framework_id, role), agent_id, &taken);
            self.use_claims(framework_id, role, agent_id, taken);
        }
    }
}
