//! Packs pending instances, spare capacity and unmet quota guarantees onto the agents, and onto new
//! nodes where the agents do not suffice.

use crate::{
    AgentState, Amounts, DemandStatus, NODE_ATTRIBUTE, NodePhase,
    node::{Node, PoolState},
    packing::{Bin, Bins, Mismatch, Request, size_of},
    quotas::QuotaLedger,
    snapshot::{ConstraintList, Snapshot},
};
use std::{borrow::Cow, cmp::Reverse, collections::BTreeMap, time::Duration};
use tepui_framework_machine::Now;
use tepui_workload::demand::DrainOutcome;

/// How long a node whose drain is being canceled counts as capacity. An agent that is leaving for
/// a reason of its own never becomes active again.
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const QUOTA_DEMAND: &str = "quota guarantees";

/// What a bin stands for. Bins are filled in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BinKind {
    /// An agent that the autoscaler does not manage.
    Unmanaged,
    /// A node with tasks.
    Busy,
    /// A node without tasks other than daemons.
    Empty,
    /// An agent that is expected to accept tasks again soon.
    Returning,
    Starting,
    /// A node whose drain would have to be canceled.
    Draining,
    /// A node that would have to be created.
    New,
}

/// What a bin stands for, and what the plan puts into it.
pub(crate) struct BinUse {
    pub kind: BinKind,
    /// The pool of a new node.
    pub pool: Option<usize>,
    /// The workload of each planned instance.
    pub instances: Vec<usize>,
    /// The resources that are kept free for quota guarantees.
    pub headroom: Amounts,
}

impl BinUse {
    pub fn is_needed(&self) -> bool {
        !self.instances.is_empty() || !self.headroom.is_zero()
    }
}

/// Where all demand would go.
pub(crate) struct Plan<'a> {
    pub bins: Bins<'a>,
    /// The use of each bin.
    pub uses: Vec<BinUse>,
    /// The bin of each agent that has one.
    pub agent_bins: Vec<Option<usize>>,
    /// The number of bins, at the front, whose agents accept tasks now.
    pub active_bins: usize,
    /// The requests of the workloads that have planned instances.
    pub requests: BTreeMap<usize, Request<'a>>,
    /// The demand that the active agents cannot meet.
    pub demand: Vec<DemandStatus>,
    pools: Vec<PoolOption<'a>>,
    eligible: BTreeMap<&'a ConstraintList, EligibleBins>,
}

/// The bins that meet a list of constraints for a first instance. The others meet it for none.
#[derive(Default)]
struct EligibleBins {
    by_bin: Vec<bool>,
    /// The number of ineligible bins at the front.
    skipped: usize,
}

/// The plan before a gang was placed.
struct Savepoint<'a> {
    bin_count: usize,
    /// The bins that have changed since, as they were.
    bins: BTreeMap<usize, Bin<'a>>,
    ledger: QuotaLedger,
}

/// What a pool can contribute.
struct PoolOption<'a> {
    name: String,
    /// A new node, with its daemons running.
    template: Bin<'a>,
    /// The number of nodes that it may still add.
    room: usize,
    is_backing_off: bool,
}

impl<'a> Plan<'a> {
    pub fn new(
        snapshot: &Snapshot<'a>,
        pools: &[PoolState],
        nodes: &BTreeMap<String, Node>,
        now: Now,
    ) -> Plan<'a> {
        let mut plan = Plan {
            bins: Bins::default(),
            uses: Vec::new(),
            agent_bins: vec![None; snapshot.observation.agents.len()],
            active_bins: 0,
            requests: BTreeMap::new(),
            demand: Vec::new(),
            pools: Vec::new(),
            eligible: BTreeMap::new(),
        };
        for pool in pools {
            let name = pool.config.name.clone();
            let size = nodes.values().filter(|it| it.record.pool == name).count();
            plan.pools.push(PoolOption {
                name,
                template: template(pool, snapshot),
                room: (pool.config.max as usize).saturating_sub(size),
                is_backing_off: now.monotonic < pool.backoff_until,
            });
        }
        plan.add_existing_bins(snapshot, nodes, now);

        let mut ledger = QuotaLedger(snapshot.observation.quotas.clone());
        let totals = (0..plan.bins.len()).map(|it| plan.bins.get(it).total);
        let totals = totals.chain(plan.pools.iter().map(|it| it.template.total));
        let largest = totals.fold(Amounts::ZERO, Amounts::max);
        let pending = 0..snapshot.workloads.len();
        let mut pending: Vec<_> = pending
            .filter(|it| snapshot.workloads[*it].pending > 0)
            .collect();
        // Real work goes before spare capacity, and large instances before small ones.
        pending.sort_by_cached_key(|it| {
            let share = size_of(snapshot.workloads[*it]).dominant_share(largest);
            (snapshot.is_spare(*it), Reverse(share.to_bits()))
        });
        for workload in pending {
            plan.place_workload(snapshot, workload, &mut ledger);
        }
        plan.place_headroom(ledger.headroom());
        plan
    }

    fn add_existing_bins(
        &mut self,
        snapshot: &Snapshot<'a>,
        nodes: &BTreeMap<String, Node>,
        now: Now,
    ) {
        let mut owners = vec![None; self.agent_bins.len()];
        for node in nodes.values() {
            for agent in snapshot.agent_indexes(&node.name) {
                owners[*agent] = Some(node);
            }
        }
        let agents = owners.iter().enumerate().filter_map(|(index, node)| {
            let kind = classify(snapshot, index, *node, now)?;
            // The order must be stable, or spare capacity would keep different nodes from idling.
            let pool = node.and_then(|it| self.pool_of(it));
            Some((kind, pool, &snapshot.agent(index).id, index))
        });
        let mut agents: Vec<_> = agents.collect();
        agents.sort_unstable();
        self.active_bins = agents.partition_point(|it| it.0 < BinKind::Returning);
        let (before, after) =
            agents.split_at(agents.partition_point(|it| it.0 < BinKind::Starting));
        for (kind, _, _, index) in before {
            self.add_agent(snapshot, *kind, *index);
        }
        let starting = nodes
            .values()
            .filter(|it| it.phase() == NodePhase::Starting);
        let mut starting: Vec<usize> = starting.filter_map(|it| self.pool_of(it)).collect();
        // In the order of the pools, instances go to the nodes that were requested for them.
        starting.sort_unstable();
        for pool in starting {
            self.add_bin(self.instantiate(pool), BinKind::Starting, None);
        }
        for (kind, _, _, index) in after {
            self.add_agent(snapshot, *kind, *index);
        }
    }

    fn pool_of(&self, node: &Node) -> Option<usize> {
        self.pools.iter().position(|it| it.name == node.record.pool)
    }

    fn add_agent(&mut self, snapshot: &Snapshot<'a>, kind: BinKind, index: usize) {
        let agent = snapshot.agent(index);
        let mut bin = Bin::new(
            Cow::Borrowed(&agent.fields),
            agent.total,
            agent.free.clone(),
        );
        bin.is_remote = snapshot.is_remote(&agent.fields);
        self.agent_bins[index] = Some(self.add_bin(bin, kind, None));
    }

    fn add_bin(&mut self, bin: Bin<'a>, kind: BinKind, pool: Option<usize>) -> usize {
        self.uses.push(BinUse {
            kind,
            pool,
            instances: Vec::new(),
            headroom: Amounts::ZERO,
        });
        self.bins.push(bin)
    }

    /// Returns a bin for a node of `pool` that has no agent yet.
    fn instantiate(&self, pool: usize) -> Bin<'a> {
        let mut bin = self.pools[pool].template.clone();
        name_bin(&mut bin, self.bins.len());
        bin
    }

    /// Plans a new node in the first pool that may grow and whose nodes are useful.
    fn add_new_node(&mut self, is_useful: impl Fn(&Bin<'a>) -> bool) -> Option<usize> {
        let mut pools = self.pools.iter();
        let pool =
            pools.position(|it| it.room > 0 && !it.is_backing_off && is_useful(&it.template))?;
        self.pools[pool].room -= 1;
        Some(self.add_bin(self.instantiate(pool), BinKind::New, Some(pool)))
    }

    fn place_workload(&mut self, snapshot: &Snapshot<'a>, index: usize, ledger: &mut QuotaLedger) {
        let workload = snapshot.workloads[index];
        let (mut waiting, mut unmet) = (0, workload.pending);
        let mut savepoint = workload.is_gang.then(|| Savepoint {
            bin_count: self.bins.len(),
            bins: BTreeMap::new(),
            ledger: ledger.clone(),
        });
        let mut reason = snapshot.request(index).and_then(|mut request| {
            let (mut cursor, mut result) = (0, Ok(()));
            while unmet > 0 {
                if let Some(role) = ledger.limiting_role(&workload.role, request.size) {
                    result = Err(format!("role {role} is at its quota limit"));
                    break;
                }
                let Some(bin) = self.find_bin(snapshot, &request, cursor) else {
                    result = Err(self.explain(|it| describe_mismatch(it, &request)));
                    break;
                };
                if let Some(Savepoint { bins, .. }) = &mut savepoint {
                    bins.entry(bin)
                        .or_insert_with(|| self.bins.get(bin).clone());
                }
                self.bins.update(bin, |it| it.take(&mut request));
                self.uses[bin].instances.push(index);
                ledger.consume(&workload.role, request.size);
                waiting += u32::from(self.uses[bin].kind >= BinKind::Starting);
                // Instances that need nothing would fit any number of times.
                (cursor, unmet) = (bin, if request.size.is_zero() { 0 } else { unmet - 1 });
            }
            self.requests.insert(index, request);
            result
        });
        if let (Some(savepoint), Err(why)) = (savepoint, &mut reason) {
            let (size, fitting) = (workload.pending, workload.pending - unmet);
            *why = format!("only {fitting} of the gang's {size} tasks would fit, and then {why}");
            (waiting, unmet) = (0, size);
            self.roll_back(index, savepoint, ledger);
        }
        if waiting > 0 || unmet > 0 {
            self.demand.push(DemandStatus {
                name: workload.name.clone(),
                resources: size_of(workload),
                waiting,
                unmet,
                reason: reason.err(),
            });
        }
    }

    /// Takes a gang out of the plan, with the nodes that were added for it.
    fn roll_back(&mut self, workload: usize, savepoint: Savepoint<'a>, ledger: &mut QuotaLedger) {
        for (bin, original) in savepoint.bins {
            self.bins.update(bin, |it| *it = original);
            self.uses[bin].instances.retain(|it| *it != workload);
        }
        let count = savepoint.bin_count;
        self.bins.truncate(count);
        for pool in self.uses.drain(count..).filter_map(|it| it.pool) {
            self.pools[pool].room += 1;
        }
        self.eligible.retain(|_, it| it.by_bin.len() <= count);
        self.requests.remove(&workload);
        *ledger = savepoint.ledger;
    }

    /// Finds or adds a bin for an instance. `cursor` is the bin of the previous instance.
    fn find_bin(
        &mut self,
        snapshot: &Snapshot<'a>,
        request: &Request<'a>,
        cursor: usize,
    ) -> Option<usize> {
        let (active, all) = (self.active_bins, self.bins.len());
        let constraints = request.workload.constraints.as_slice();
        let eligible = self.eligible.entry(constraints).or_default();
        if eligible.by_bin.len() < all {
            let tracker = snapshot.compile(constraints).ok()?;
            let fields = (eligible.by_bin.len()..all).map(|it| &self.bins.get(it).fields);
            eligible
                .by_bin
                .extend(fields.map(|it| tracker.first_violated(it).is_none()));
            let rest = eligible.by_bin[eligible.skipped..].iter();
            eligible.skipped += rest.take_while(|it| !**it).count();
        }
        let cursor = cursor.max(eligible.skipped);
        let find = |range| self.bins.find(request, range, |it| eligible.by_bin[it]);
        let found = if request.spreads {
            [
                cursor.min(active)..active,
                0..cursor.min(active),
                active..all,
            ]
            .into_iter()
            .find_map(find)
        } else {
            find(cursor..all)
        };
        found.or_else(|| self.add_new_node(|it| it.mismatch(request).is_none()))
    }

    fn place_headroom(&mut self, mut rest: Amounts) {
        let (mut bin, mut missing) = (0, None);
        while !rest.is_zero() {
            let is_useful = |it: &Bin<'_>| !it.free.unreserved.min(rest).is_zero();
            let is_available = self
                .uses
                .get(bin)
                .is_some_and(|it| it.kind < BinKind::Starting);
            if !is_available && missing.is_none() {
                missing = Some(rest);
            }
            if bin == self.bins.len() && self.add_new_node(is_useful).is_none() {
                break;
            }
            rest = self.hold(bin, rest);
            bin += 1;
        }
        if let Some(resources) = missing {
            let lacks = |it: &Bin<'_>| {
                let is_useless = it.free.unreserved.min(rest).is_zero();
                is_useless.then(|| format!("has none of {rest} unreserved"))
            };
            self.demand.push(DemandStatus {
                name: QUOTA_DEMAND.to_owned(),
                resources,
                waiting: u32::from(rest != resources),
                unmet: u32::from(!rest.is_zero()),
                reason: (!rest.is_zero()).then(|| self.explain(lacks)),
            });
        }
    }

    /// Keeps as much of `wanted` free in a bin as it has. Returns the rest.
    fn hold(&mut self, bin: usize, wanted: Amounts) -> Amounts {
        let held = self.bins.get(bin).free.unreserved.min(wanted);
        self.bins
            .update(bin, |it| it.free.unreserved = it.free.unreserved - held);
        self.uses[bin].headroom = held;
        wanted - held
    }

    /// Says for each pool why it adds no node.
    fn explain(&self, mismatch: impl Fn(&Bin<'a>) -> Option<String>) -> String {
        let reasons = self.pools.iter().map(|pool| {
            let reason = mismatch(&pool.template).unwrap_or_else(|| match pool.room {
                0 => "is at its maximum size".to_owned(),
                _ => "is backing off after a failure".to_owned(),
            });
            format!("pool {} {reason}", pool.name)
        });
        reasons.collect::<Vec<_>>().join("; ")
    }
}

/// Returns the kind of an agent's bin, or `None` if no task can be planned on the agent.
fn classify(
    snapshot: &Snapshot<'_>,
    agent: usize,
    node: Option<&Node>,
    now: Now,
) -> Option<BinKind> {
    use AgentState::*;
    let is_resuming = node.is_some_and(|it| it.time_in_phase(now) < RESUME_TIMEOUT);
    match (node.map(Node::phase), snapshot.agent(agent).state) {
        (_, Unreachable | Gone) | (Some(NodePhase::Removing), _) => None,
        (Some(NodePhase::Draining), _) => Some(BinKind::Draining),
        _ if snapshot.agent(agent).has_condition => None,
        (_, Disconnected) => Some(BinKind::Returning),
        (None, Active) => Some(BinKind::Unmanaged),
        (_, Active) if snapshot.runs_more_than(agent, &[DrainOutcome::Daemon]) => {
            Some(BinKind::Busy)
        }
        (_, Active) => Some(BinKind::Empty),
        (Some(NodePhase::Resuming), _) if is_resuming => Some(BinKind::Returning),
        (_, Deactivated | Draining | Drained) => None,
    }
}

/// Returns the bin of a new node of `pool`, less the daemons that will run on it.
fn template<'a>(pool: &PoolState, snapshot: &Snapshot<'a>) -> Bin<'a> {
    let mut free = pool.config.resources.clone();
    let mut fields = pool.promised_fields();
    if let Some(actual) = &pool.actual_shape {
        let mut rest = actual.total;
        let reserved = free.reserved.iter_mut().map(|it| &mut it.1);
        for amounts in reserved.chain([&mut free.unreserved]) {
            (*amounts, rest) = ((*amounts).min(rest), rest - *amounts);
        }
        fields = actual.fields.clone();
    }
    let mut bin = Bin::new(Cow::Owned(fields), free.sum(), free);
    (bin.is_remote, bin.ports_vary) = (snapshot.is_remote(&bin.fields), pool.config.ports_vary);
    name_bin(&mut bin, usize::MAX);
    for (index, workload) in snapshot.workloads.iter().enumerate() {
        if workload.on_drain == DrainOutcome::Daemon
            && let Ok(mut request) = snapshot.request(index)
            && bin.mismatch(&request).is_none()
        {
            bin.take(&mut request);
        }
    }
    bin
}

/// Gives a future node a unique hostname that no constraint on real names matches.
fn name_bin(bin: &mut Bin<'_>, number: usize) {
    let (fields, name) = (bin.fields.to_mut(), format!("<{number}>"));
    fields.hostname = name.as_str().into();
    fields.attributes.insert(NODE_ATTRIBUTE.to_owned(), name);
}

fn describe_mismatch(bin: &Bin<'_>, request: &Request<'_>) -> Option<String> {
    Some(match bin.mismatch(request)? {
        Mismatch::Size => format!("has only {} free on a new node", bin.free.sum()),
        Mismatch::Role => "has too few resources for the accepted roles".to_owned(),
        Mismatch::Gpus => "has GPUs, which this work does not need".to_owned(),
        Mismatch::Region => {
            "is in a remote region, which needs a @region or @zone constraint".to_owned()
        }
        Mismatch::Ports => "lacks the ports".to_owned(),
        Mismatch::Constraint => {
            let constraint = request.constraints.first_violated(&bin.fields)?;
            format!("does not meet the constraint {constraint}")
        }
    })
}
