//! [`Autoscaler`]: the state, and the order of the steps of a decision.

use crate::{
    Agent, AgentState, Config, DemandStatus, EventKind, Input, NodePhase, NodeStatus, Observation,
    Output, PoolStatus, Status,
    consolidation::ConsolidationHistory,
    lifecycle,
    names::NodeNames,
    node::{Deletion, Node, PoolState},
    plan::Plan,
    records,
    snapshot::Snapshot,
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_framework_machine::{Instant, InvalidRecord, Now, StoredRecord, Timestamp};
use tepui_workload::demand::WorkloadDemand;

/// The entries of [`Status::demand`].
const MAX_DEMAND_ENTRIES: usize = 100;

/// The state machine of the leading autoscaler.
#[derive(Debug)]
pub struct Autoscaler {
    pub(crate) pools: Vec<PoolState>,
    spare: Vec<WorkloadDemand>,
    pub(crate) names: NodeNames,
    is_token_stored: bool,
    pub(crate) nodes: BTreeMap<String, Node>,
    /// The draining nodes that the previous observation needed.
    pub(crate) previously_needed_drains: BTreeSet<String>,
    pub(crate) consolidation: ConsolidationHistory,
    demand: Vec<DemandStatus>,
    warnings: Vec<String>,
    /// Relates the two clocks, so that deadlines in the status do not jitter.
    started: Now,
    last_step: Instant,
}

impl Autoscaler {
    /// Recovers the state machine from all stored records at the start of a leader term. `seed`
    /// determines new node names, and must be different in every term.
    ///
    /// # Errors
    /// Returns the name of a record that this release cannot decode, and the reason.
    pub fn recover(
        config: Config,
        records: Vec<StoredRecord>,
        now: Now,
        seed: u64,
    ) -> Result<Autoscaler, InvalidRecord> {
        let records = records::decode(records)?;
        let nodes = records.nodes.into_iter();
        let nodes = nodes.map(|(name, record)| (name.clone(), Node::new(name, record, now)));
        let pools = config.pools.into_iter();
        Ok(Autoscaler {
            pools: pools.map(|it| PoolState::new(it, now)).collect(),
            spare: config.spare,
            is_token_stored: records.token.is_some(),
            names: NodeNames::new(records.token, seed),
            nodes: nodes.collect(),
            previously_needed_drains: BTreeSet::new(),
            consolidation: ConsolidationHistory::default(),
            demand: Vec::new(),
            warnings: Vec::new(),
            started: now,
            last_step: now.monotonic,
        })
    }

    /// Processes one input.
    pub fn step(&mut self, now: Now, input: Input) -> Output {
        let mut out = Output::default();
        self.last_step = now.monotonic;
        if !std::mem::replace(&mut self.is_token_stored, true) {
            out.writes.push(records::put_owner(&self.names.token));
        }
        match input {
            Input::Observed(observation) => self.decide(now, observation, &mut out),
            Input::Listed { pool, result } => self.handle_listed(now, &pool, result, &mut out),
            Input::Created { node, result } => self.handle_created(now, &node, result, &mut out),
            Input::Deleted { node, result } => self.handle_deleted(now, &node, result, &mut out),
        }
        out
    }

    fn decide(&mut self, now: Now, observation: Observation, out: &mut Output) {
        let spare = self.spare.clone();
        let snapshot = Snapshot::new(&observation, &spare, &self.nodes);
        for pool in &mut self.pools {
            pool.actual_shape.take_if(|it| now.monotonic >= it.until);
            for node in self.nodes.values_mut() {
                if node.record.pool == pool.config.name {
                    lifecycle::advance(node, pool, &snapshot.agents_of(&node.name), now, out);
                }
            }
        }
        self.forget_removed_nodes(&snapshot, out);
        self.cancel_slow_drains(&snapshot, now, out);

        let mut plan = Plan::new(&snapshot, &self.pools, &self.nodes, now);
        self.demand = std::mem::take(&mut plan.demand);
        self.scale_up(&snapshot, &plan, now, out);
        let surpluses = self.drain_idle_nodes(&snapshot, &plan, now, out);
        self.consolidate(&snapshot, plan, surpluses, now, out);

        for pool in &self.pools {
            let nodes = self.nodes.values_mut();
            let nodes: Vec<_> = nodes
                .filter(|it| it.record.pool == pool.config.name)
                .collect();
            let in_flight = nodes.iter().map(|it| it.deletion == Deletion::InFlight);
            let mut deletions = in_flight.map(u32::from).sum();
            for node in nodes {
                let agents = snapshot.agents_of(&node.name);
                lifecycle::act(node, pool, &agents, &mut deletions, now, out);
            }
        }
        self.start_lists(now, out);
        self.warnings = observation.warnings;
    }

    fn forget_removed_nodes(&mut self, snapshot: &Snapshot<'_>, out: &mut Output) {
        let is_removed = |name: &String, node: &mut Node| {
            let is_gone = |it: &&Agent| it.state == AgentState::Gone;
            node.deletion == Deletion::Confirmed && snapshot.agents_of(name).iter().all(is_gone)
        };
        for (name, node) in self.nodes.extract_if(.., is_removed) {
            node.report(EventKind::NodeRemoved, "was removed", out);
            out.writes.push(records::remove_node(&name));
        }
    }

    /// Returns what the autoscaler is doing and why.
    pub fn status(&self) -> Status {
        let mut warnings = self.warnings.clone();
        let pools: BTreeSet<&String> = self.nodes.values().map(|it| &it.record.pool).collect();
        for pool in pools {
            if !self.pools.iter().any(|it| it.config.name == *pool) {
                warnings.push(format!(
                    "pool {pool} still has nodes but is not configured; \
                     restore it with max = 0 to remove them"
                ));
            }
        }
        Status {
            pools: self.pools.iter().map(|it| self.pool_status(it)).collect(),
            demand: self
                .demand
                .iter()
                .take(MAX_DEMAND_ENTRIES)
                .cloned()
                .collect(),
            waiting: self.demand.iter().map(|it| u64::from(it.waiting)).sum(),
            unmet: self.demand.iter().map(|it| u64::from(it.unmet)).sum(),
            warnings,
        }
    }

    fn pool_status(&self, pool: &PoolState) -> PoolStatus {
        let config = &pool.config;
        let seconds = |time: Timestamp| time.0 as f64 / 1000.0;
        let wall = |time: Instant| seconds(self.started.wall.after(time - self.started.monotonic));
        let nodes = self
            .nodes
            .values()
            .filter(|it| it.record.pool == config.name);
        let nodes = nodes.map(|node| {
            let will_expire = node.phase() != NodePhase::Removing && !node.record.has_reservations;
            let lost_until = node
                .lost_since
                .filter(|_| will_expire)
                .map(|it| it + config.lost_timeout);
            let idle_until = node.idle_since.map(|it| it + config.idle_timeout);
            NodeStatus {
                name: node.name.clone(),
                state: node.phase(),
                since: seconds(node.record.since),
                agent: node.record.agents.last().cloned(),
                reason: node.reason.clone(),
                remove_at: idle_until.or(lost_until).map(wall),
            }
        });
        PoolStatus {
            name: config.name.clone(),
            min: config.min,
            max: config.max,
            resources: config.resources.sum(),
            backoff_until: (pool.backoff_until > self.last_step).then(|| wall(pool.backoff_until)),
            error: pool.error.as_ref().map(|it| it.1.clone()),
            nodes: nodes.collect(),
        }
    }
}
