//! Drains underused nodes whose tasks fit on other agents.
//!
//! Offers spread tasks over all agents, so a node rarely becomes idle by itself. A node is drained
//! only if all of these hold, which keeps the cluster from shrinking and growing in turn:
//!
//! - Its pool has not grown, and the other agents could have held all tasks, for the idle timeout.
//! - Each of its tasks can move or will finish, and fits on another agent that is in use.
//! - The previous attempt saved a node or failed because of another node, or the demand has since
//!   been different for the longest idle timeout.

use crate::{
    Amounts, Autoscaler, NodePhase, Output,
    packing::{Bin, Request, size_of},
    plan::{BinKind, Plan},
    scale_down::{has_tasks_to_move, start_drain},
    snapshot::Snapshot,
};
use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    time::Duration,
};
use tepui_framework_machine::{Instant, Now};
use tepui_workload::demand::DrainOutcome;

/// The nodes that one decision examines, which bounds its duration.
const MAX_CANDIDATES: usize = 30;
/// The nodes that one decision drains.
const MAX_DRAINS: usize = 10;
/// How long a node whose tasks cannot be placed is not examined again, at most.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// What consolidation remembers between decisions.
#[derive(Debug, Default)]
pub(crate) struct ConsolidationHistory {
    /// The cluster's demand over time, without samples that a later one exceeds.
    demand: VecDeque<(Instant, Amounts)>,
    last_attempt: Option<Attempt>,
}

/// The cluster when drains were last started.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    demand: Amounts,
    /// The number of nodes.
    size: usize,
    /// When the demand was last the same. The attempt is forgotten once that is long ago.
    seen_at: Instant,
}

impl ConsolidationHistory {
    /// `total` includes the daemons, and `demand` does not.
    fn record(&mut self, now: Instant, total: Amounts, demand: Amounts, retention: Duration) {
        while self.demand.pop_back_if(|it| total.covers(it.1)).is_some() {}
        while self
            .demand
            .pop_front_if(|it| now - it.0 > retention)
            .is_some()
        {}
        self.demand.push_back((now, total));
        if let Some(attempt) = self.last_attempt.as_mut().filter(|it| it.demand == demand) {
            attempt.seen_at = now;
        }
        self.last_attempt.take_if(|it| now - it.seen_at > retention);
    }

    pub fn attempted_demand(&self) -> Option<Amounts> {
        self.last_attempt.map(|it| it.demand)
    }

    /// Lets other nodes be tried after one turned out to be stuck.
    pub fn allow_another_attempt(&mut self) {
        if let Some(attempt) = &mut self.last_attempt {
            attempt.size = usize::MAX;
        }
    }

    fn peak_since(&self, start: Instant) -> Amounts {
        let recent = self.demand.iter().rev().take_while(|it| it.0 >= start);
        recent.fold(Amounts::ZERO, |peak, it| peak.max(it.1))
    }
}

/// A node that may be drained.
struct Candidate {
    name: String,
    pool: usize,
    agent: usize,
    bin: usize,
    share: f64,
}

impl Autoscaler {
    /// Drains at most `surpluses` nodes of each pool.
    pub(crate) fn consolidate<'a>(
        &mut self,
        snapshot: &Snapshot<'a>,
        plan: Plan<'a>,
        mut surpluses: Vec<usize>,
        now: Now,
        out: &mut Output,
    ) {
        let nodes = || self.nodes.values();
        let draining = || nodes().filter(|it| it.phase() == NodePhase::Draining);
        // An instance that is moving would be counted twice.
        if draining().any(|it| has_tasks_to_move(it, snapshot)) {
            if let Some(attempt) = &mut self.consolidation.last_attempt {
                attempt.seen_at = now.monotonic;
            }
            return;
        }
        let draining = draining().flat_map(|it| snapshot.reachable_agents(&it.name));
        let draining: Vec<usize> = draining.collect();
        let is_leaving = |phase| matches!(phase, NodePhase::Draining | NodePhase::Removing);
        let size = nodes().filter(|it| !is_leaving(it.phase())).count();
        let total = total_demand(snapshot, &plan);
        // Daemons come and go with the nodes, so they must not make the demand look changed.
        let demand = total - daemon_demand(snapshot, &plan);
        let timeouts = self.pools.iter().map(|it| it.config.idle_timeout);
        let history = &mut self.consolidation;
        let retention = timeouts.max().unwrap_or_default();
        history.record(now.monotonic, total, demand, retention);
        // A brief change of demand does not count: masters and schedulers are read at different
        // moments, so even a daemon that starts or stops looks like one.
        if history.last_attempt.is_some_and(|it| it.size <= size) {
            return;
        }
        let candidates = self.candidates(snapshot, &plan, demand, now);
        if candidates.is_empty() {
            return;
        }
        let mut simulation = Simulation::new(snapshot, plan);
        // The successors of the jobs that are finishing will need room too.
        for agent in draining {
            if !simulation.evacuate(agent, None) {
                return;
            }
        }
        let (mut examined, mut drained) = (0, 0);
        for Candidate {
            name,
            pool,
            agent,
            bin,
            share,
        } in candidates
        {
            let config = &self.pools[pool].config;
            let peak = self
                .consolidation
                .peak_since(now.monotonic - config.idle_timeout);
            // A resource that the node does not have is no reason to keep it.
            let total = snapshot.agent(agent).total;
            let is_surplus = (peak - (simulation.capacity - total)).min(total).is_zero();
            let Some(node) = self.nodes.get_mut(&name) else {
                continue;
            };
            if surpluses[pool] == 0 || !is_surplus || simulation.is_target[bin] {
                continue;
            }
            if simulation.evacuate(agent, Some(bin)) {
                let why = format!(
                    "only {:.0}% of it is allocated, and its tasks fit on other agents",
                    share * 100.0
                );
                start_drain(node, now, &why, out);
                node.consolidation_obstacle = None;
                self.consolidation.last_attempt = Some(Attempt {
                    demand,
                    size,
                    seen_at: now.monotonic,
                });
                surpluses[pool] -= 1;
                drained += 1;
            } else {
                node.consolidation_obstacle = Some("its tasks fit on no other agent".to_owned());
                node.consolidate_after = now.monotonic + config.idle_timeout.min(RETRY_INTERVAL);
            }
            examined += 1;
            if examined == MAX_CANDIDATES || drained == MAX_DRAINS {
                break;
            }
        }
    }

    /// Returns the underused nodes without tasks that must stay, the emptiest first.
    fn candidates(
        &mut self,
        snapshot: &Snapshot<'_>,
        plan: &Plan<'_>,
        demand: Amounts,
        now: Now,
    ) -> Vec<Candidate> {
        use DrainOutcome::{Daemon, Finishes, Moves};
        let mut candidates = Vec::new();
        for node in self.nodes.values_mut() {
            if node.phase() != NodePhase::Running
                || now.monotonic < node.consolidate_after
                || node.stuck_at_demand == Some(demand)
            {
                continue;
            }
            node.consolidation_obstacle = None;
            let agents: Vec<usize> = snapshot.reachable_agents(&node.name).collect();
            let pool = self
                .pools
                .iter()
                .position(|it| it.config.name == node.record.pool);
            let (&[agent], Some(pool)) = (agents.as_slice(), pool) else {
                continue;
            };
            let Some(bin) =
                plan.agent_bins[agent].filter(|it| plan.uses[*it].kind == BinKind::Busy)
            else {
                continue;
            };
            let state = &self.pools[pool];
            let share = snapshot
                .agent(agent)
                .allocated
                .dominant_share(snapshot.agent(agent).total);
            if share >= state.config.consolidate_below || node.record.has_reservations {
                continue;
            }
            if snapshot.runs_more_than(agent, &[Moves, Finishes, Daemon]) {
                node.consolidation_obstacle = Some("it has tasks that cannot move".to_owned());
            } else if now.monotonic - state.grew_at >= state.config.idle_timeout {
                let name = node.name.clone();
                candidates.push(Candidate {
                    name,
                    pool,
                    agent,
                    bin,
                    share,
                });
            }
        }
        candidates.sort_by(|a, b| a.share.total_cmp(&b.share));
        candidates
    }
}

/// Returns the resources that are allocated or planned on all agents that have a bin.
fn total_demand(snapshot: &Snapshot<'_>, plan: &Plan<'_>) -> Amounts {
    let agents = snapshot.observation.agents.iter().zip(&plan.agent_bins);
    let allocated = agents.filter(|it| it.1.is_some()).map(|it| it.0.allocated);
    let instances = plan.uses.iter().flat_map(|it| &it.instances);
    let planned = instances.map(|it| size_of(snapshot.workloads[*it]));
    let headroom = plan.uses.iter().map(|it| it.headroom);
    allocated.chain(planned).chain(headroom).sum()
}

/// Returns the resources of the daemons on all agents that have a bin.
fn daemon_demand(snapshot: &Snapshot<'_>, plan: &Plan<'_>) -> Amounts {
    let agents = (0..plan.agent_bins.len()).filter(|it| plan.agent_bins[*it].is_some());
    let daemons = agents.flat_map(|it| snapshot.instances_on(it, DrainOutcome::Daemon));
    daemons.map(|it| size_of(snapshot.workloads[it])).sum()
}

/// Moves the instances of agents into the bins of others.
struct Simulation<'s, 'a> {
    snapshot: &'s Snapshot<'a>,
    plan: Plan<'a>,
    /// Whether each active bin may receive instances.
    is_open: Vec<bool>,
    /// Whether each active bin has received some, and so must stay.
    is_target: Vec<bool>,
    /// The total resources of the open bins.
    capacity: Amounts,
}

impl<'s, 'a> Simulation<'s, 'a> {
    fn new(snapshot: &'s Snapshot<'a>, plan: Plan<'a>) -> Self {
        // An idle node is about to be removed itself.
        let uses = plan.uses[..plan.active_bins].iter();
        let is_open: Vec<bool> = uses
            .map(|it| it.kind != BinKind::Empty || it.is_needed())
            .collect();
        let open = (0..plan.active_bins).filter(|it| is_open[*it]);
        Simulation {
            snapshot,
            capacity: open.map(|it| plan.bins.get(it).total).sum(),
            is_target: vec![false; plan.active_bins],
            is_open,
            plan,
        }
    }

    /// Places an agent's instances, and what is planned in its bin, elsewhere. Changes nothing and
    /// returns false if they do not all fit.
    fn evacuate(&mut self, agent: usize, source: Option<usize>) -> bool {
        let (mut requests, mut originals) = (BTreeMap::new(), BTreeMap::new());
        if self
            .try_moves(agent, source, &mut requests, &mut originals)
            .is_none()
        {
            for (index, original) in originals {
                self.plan.bins.update(index, |it| *it = original);
            }
            return false;
        }
        self.plan.requests.extend(requests);
        originals
            .into_keys()
            .for_each(|it| self.is_target[it] = true);
        if let Some(source) = source {
            self.is_open[source] = false;
            self.capacity = self.capacity - self.plan.bins.get(source).total;
        }
        true
    }

    /// Makes the moves. It collects the changed requests, and the bins as they were before.
    fn try_moves(
        &mut self,
        agent: usize,
        source: Option<usize>,
        requests: &mut BTreeMap<usize, Request<'a>>,
        originals: &mut BTreeMap<usize, Bin<'a>>,
    ) -> Option<()> {
        let (snapshot, plan) = (self.snapshot, &mut self.plan);
        let is_allowed = |bin: usize| self.is_open[bin] && Some(bin) != source;
        let planned = source.map(|it| &plan.uses[it]);
        let mut instances: Vec<usize> = snapshot.instances_on(agent, DrainOutcome::Moves).collect();
        instances.extend(snapshot.instances_on(agent, DrainOutcome::Finishes));
        instances.extend(planned.iter().flat_map(|it| &it.instances));
        let total = snapshot.agent(agent).total;
        let share = |it: &usize| size_of(snapshot.workloads[*it]).dominant_share(total);
        instances.sort_by(|a, b| share(b).total_cmp(&share(a)));
        for workload in instances {
            let request = match requests.entry(workload) {
                Entry::Occupied(it) => it.into_mut(),
                Entry::Vacant(it) => {
                    let known = plan.requests.get(&workload).cloned();
                    it.insert(known.or_else(|| snapshot.request(workload).ok())?)
                }
            };
            request.constraints.remove(&snapshot.agent(agent).fields);
            let bin = plan.bins.find(request, 0..plan.active_bins, is_allowed)?;
            originals
                .entry(bin)
                .or_insert_with(|| plan.bins.get(bin).clone());
            plan.bins.update(bin, |it| it.take(request));
        }
        let mut rest = planned.map_or(Amounts::ZERO, |it| it.headroom);
        for bin in (0..plan.active_bins).filter(|it| is_allowed(*it)) {
            let held = plan.bins.get(bin).free.unreserved.min(rest);
            if !held.is_zero() {
                originals
                    .entry(bin)
                    .or_insert_with(|| plan.bins.get(bin).clone());
                plan.bins
                    .update(bin, |it| it.free.unreserved = it.free.unreserved - held);
                rest = rest - held;
            }
        }
        rest.is_zero().then_some(())
    }
}
