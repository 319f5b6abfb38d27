//! Per-agent state: total and allocated resources, and the cache of clients that refuse the
//! remainder.

use crate::{
    amounts::{ResourceDimensions, ScalarAmounts},
    bitset::BitSet,
    claims::{Claim, Hold},
    filters::AgentFilters,
    offer_selection::LONG_LIST_THRESHOLD,
    quota,
};
use std::sync::Arc;
use tepui_model::{
    AgentId, Resource, Resources,
    agent::{AgentCapabilities, FaultDomain},
    attribute::Attributes,
    wire,
};

/// An agent's properties and resources.
#[derive(Clone, Debug)]
pub struct AgentSpec {
    /// Hostname, matched against `--whitelist` and the HOSTNAME constraint.
    pub hostname: Arc<str>,
    /// Attributes, matched against offer constraints.
    pub attributes: Attributes,
    /// Fault domain, used for region awareness and the REGION and ZONE constraints.
    pub domain: Option<FaultDomain>,
    /// Capabilities, which determine the frameworks and roles that the agent can serve.
    pub capabilities: AgentCapabilities,
    /// Total resources, including reservations and volumes, without allocation roles.
    pub total: Resources,
}

/// Cache of the clients that refuse every subset of a ceiling, because they cannot use the agent,
/// have a filter, or need a larger offer. A client that refuses some resources also refuses any
/// subset of them.
///
/// There are two ceilings: the resources available at the last visit (current) and the recent
/// maximum (peak). While part of the agent is offered, the current ceiling records the clients that
/// refuse the remainder. When the offer is recovered, the peak still records the clients that
/// refused the whole.
#[derive(Clone, Debug)]
pub(crate) struct RefusalCache {
    current_ceiling: Arc<Resources>,
    peak: Arc<Resources>,
    refusing_peak: BitSet,
    /// Clients that refuse the current ceiling. A superset of `refusing_peak`.
    pub(crate) refusing_current: BitSet,
}

impl RefusalCache {
    /// Creates an empty cache. `empty` is a shared empty resource list.
    pub(crate) fn new(empty: &Arc<Resources>) -> RefusalCache {
        RefusalCache {
            current_ceiling: empty.clone(),
            peak: empty.clone(),
            refusing_peak: BitSet::default(),
            refusing_current: BitSet::default(),
        }
    }

    /// Updates the ceilings after the available resources changed between visits. Returns
    /// `available`, or an equal list that is already cached.
    pub(crate) fn on_available_changed(&mut self, available: Arc<Resources>) -> Arc<Resources> {
        if Arc::ptr_eq(&available, &self.current_ceiling) {
            return available;
        }
        let is_peak = Arc::ptr_eq(&available, &self.peak) || available == self.peak;
        // The current ceiling is a subset of the peak.
        if !is_peak && is_subset(&available, &self.current_ceiling) {
            return available;
        }
        if is_peak || is_subset(&available, &self.peak) {
            if !Arc::ptr_eq(&self.current_ceiling, &self.peak) {
                self.current_ceiling = self.peak.clone();
                self.refusing_current.copy_from(&self.refusing_peak);
            }
        } else {
            self.current_ceiling = available.clone();
            self.peak = available.clone();
            self.invalidate_all();
        }
        if is_peak {
            self.peak.clone()
        } else {
            available
        }
    }

    /// Records that the caller reported an existing allocation on the agent. If no refusal is
    /// cached yet, the available resources become the peak, as when an agent registers with running
    /// tasks.
    pub(crate) fn on_existing_allocation(&mut self, available: &Arc<Resources>) {
        if self.refusing_current.is_empty() && self.refusing_peak.is_empty() {
            self.current_ceiling = available.clone();
            self.peak = available.clone();
        }
    }

    /// Returns the recent maximum of the available resources.
    pub(crate) fn peak(&self) -> &Arc<Resources> {
        &self.peak
    }

    /// Records that `clients` refuse `available`. Those with the flag set also refuse the peak.
    pub(crate) fn add(&mut self, clients: &[(u32, bool)], available: &Arc<Resources>) {
        if clients.is_empty() {
            return;
        }
        // Lower the current ceiling to the available resources.
        if !Arc::ptr_eq(&self.current_ceiling, available) {
            self.current_ceiling = available.clone();
        }
        for (client, refuses_peak) in clients {
            self.refusing_current.insert(*client);
            if *refuses_peak {
                self.refusing_peak.insert(*client);
            }
        }
    }

    /// Records a new filter. If it covers the peak, the client can be skipped on this agent.
    pub(crate) fn on_filter_added(&mut self, client: u32, refused: &Arc<Resources>) {
        if Arc::ptr_eq(refused, &self.peak) {
            self.refusing_current.insert(client);
            self.refusing_peak.insert(client);
        }
    }

    /// Returns the clients that refuse even the peak.
    pub(crate) fn refusing_peak(&self) -> &BitSet {
        &self.refusing_peak
    }

    pub(crate) fn invalidate(&mut self, client: u32) {
        self.refusing_current.remove(client);
        self.refusing_peak.remove(client);
    }

    pub(crate) fn invalidate_all(&mut self) {
        self.refusing_current.clear();
        self.refusing_peak.clear();
    }
}

/// Precomputed sums of a resource list, often shared between agents with equal resources.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResourceSummary {
    /// Amounts of all resources in the list.
    pub(crate) amounts: ScalarAmounts,
    /// The [headroom](Self::headroom), or `None` if the list is plain.
    partial_headroom: Option<Box<ScalarAmounts>>,
}

impl ResourceSummary {
    pub(crate) fn new(dimensions: &mut ResourceDimensions, list: &Resources) -> ResourceSummary {
        let amounts = dimensions.amounts(list, |_| true);
        let is_plain = list
            .iter()
            .all(|it| it.is_unreserved() && !it.shared && !it.revocable);
        let headroom = || Box::new(dimensions.amounts(list, quota::is_headroom_resource));
        ResourceSummary {
            amounts,
            partial_headroom: (!is_plain).then(headroom),
        }
    }

    /// Returns whether no resource is reserved, shared or revocable, so that all are visible to
    /// every client.
    pub(crate) fn is_plain(&self) -> bool {
        self.partial_headroom.is_none()
    }

    /// Returns the amounts of the resources that are unreserved, non-revocable and non-shared.
    pub(crate) fn headroom(&self) -> &ScalarAmounts {
        self.partial_headroom.as_deref().unwrap_or(&self.amounts)
    }
}

/// An allocation of all available resources to a client that had none on the agent. If the client
/// returns it whole, as when it declines the offer, the same list is available again without
/// recomputation.
#[derive(Clone, Debug)]
pub(crate) struct WholeAllocation {
    client: u32,
    resources: Arc<Resources>,
    summary: Arc<ResourceSummary>,
    is_recovered: bool,
}

fn is_subset(subset: &Arc<Resources>, superset: &Arc<Resources>) -> bool {
    Arc::ptr_eq(subset, superset) || superset.contains(subset)
}

/// The allocator's state for one agent. A cycle accesses agents in random memory order, so rarely
/// used data is boxed, and the fields are ordered to fill whole cache lines with what a visit
/// reads.
#[derive(Clone, Debug)]
#[repr(C, align(64))]
pub(crate) struct AgentEntry {
    pub(crate) id: AgentId,
    /// Hash of the ID, the agent's input to the pseudorandom visit order.
    pub(crate) id_hash: u64,
    /// Total minus allocated resources, in the order of the total. Shared volumes stay available
    /// while allocated. Out of date while `stale` is set.
    pub(crate) available: Arc<Resources>,
    /// Summary of `available`.
    pub(crate) available_summary: Arc<ResourceSummary>,
    /// Allocations, sorted by client ordinal; no entry is empty. The allocation role is implied by
    /// the client.
    pub(crate) allocated: Vec<(u32, Arc<Resources>)>,
    /// The allocation of all available resources in the last visit, if nothing has changed since.
    pub(crate) whole_allocation: Option<WholeAllocation>,
    pub(crate) claims: Box<[Claim]>,
    pub(crate) hold: Option<Box<Hold>>,
    /// The last round with an allocation that a quota trimmed, or 0 if none. An allocation counts
    /// toward the role's guarantee and may therefore make further allocations possible.
    pub(crate) last_trimmed_round: u64,
    /// The last round in which the agent's shared volumes were allocated, or 0 if none.
    pub(crate) last_shared_round: u64,
    /// The agent's class; see [`crate::agent_classes`].
    pub(crate) class: u32,
    /// A copy of the spec's capabilities, so that a visit need not read the spec.
    pub(crate) capabilities: AgentCapabilities,
    pub(crate) active: bool,
    pub(crate) whitelisted: bool,
    /// Whether the agent is in a different region than the master.
    pub(crate) is_remote: bool,
    pub(crate) has_gpus: bool,
    /// Whether its GPUs do not keep it from frameworks without `GPU_RESOURCES`.
    pub(crate) is_open_despite_gpus: bool,
    pub(crate) stale: bool,
    /// Whether a quota withheld resources from a client in the last visit.
    pub(crate) quota_blocked: bool,
    pub(crate) in_quota_blocked_list: bool,
    /// Clients that can be skipped, given the currently available resources.
    pub(crate) refusal_cache: RefusalCache,
    /// The spec, with its total moved to `total`.
    pub(crate) spec: Box<AgentSpec>,
    pub(crate) filters: AgentFilters,
    /// Total resources, shared with other lists that are often equal to it.
    pub(crate) total: Arc<Resources>,
    pub(crate) total_summary: Arc<ResourceSummary>,
    pub(crate) unavailability: Option<Box<wire::Unavailability>>,
    /// The fault that makes the agent inactive, for explanations.
    pub(crate) condition: Option<&'static str>,
}

impl AgentEntry {
    pub(crate) fn is_eligible(&self) -> bool {
        self.active && self.whitelisted
    }

    /// Returns the total minus the allocated resources, with its summary if that is cached.
    ///
    /// Allocations can exceed the total if the total shrank, or overlap if the agent reported
    /// inconsistent data. The subtraction saturates in those cases.
    pub(crate) fn compute_available(&self) -> (Arc<Resources>, Option<Arc<ResourceSummary>>) {
        if self.allocated.is_empty() {
            return (self.total.clone(), Some(self.total_summary.clone()));
        }
        match self.whole_allocation.as_ref().filter(|it| it.is_recovered) {
            Some(it) => (it.resources.clone(), Some(it.summary.clone())),
            None => (self.total_without_allocated(), None),
        }
    }

    fn total_without_allocated(&self) -> Arc<Resources> {
        let mut available = Resources::clone(&self.total);
        if available.len() > LONG_LIST_THRESHOLD {
            // Subtract in one batch; subtracting each allocation separately would scan the whole
            // list each time.
            let held = self
                .allocated
                .iter()
                .flat_map(|(_, held)| held.iter_counted());
            let held = held.filter(|(it, _)| !it.shared);
            let all = held.flat_map(|(it, copies)| (0..copies).map(|_| it.clone()));
            available.saturating_sub(&all.collect());
            return Arc::new(available);
        }
        for (_, held) in &self.allocated {
            if held.iter().any(|it| it.shared) {
                available.saturating_sub(&held.non_shared())
            } else {
                available.saturating_sub(held)
            }
        }
        Arc::new(available)
    }

    /// Returns whether [`AgentEntry::compute_available`] can return a cached list.
    pub(crate) fn is_available_cached(&self) -> bool {
        self.allocated.is_empty()
            || self
                .whole_allocation
                .as_ref()
                .is_some_and(|it| it.is_recovered)
    }

    /// Returns the resources that would be available if the client released `part` of its
    /// allocation.
    pub(crate) fn available_without(
        &self,
        client: Option<u32>,
        part: &Resources,
    ) -> Arc<Resources> {
        let mut available = Resources::clone(&self.total);
        for (holder, held) in &self.allocated {
            let held = held.non_shared();
            if Some(*holder) == client {
                available.saturating_sub(&held.difference(part))
            } else {
                available.saturating_sub(&held)
            }
        }
        Arc::new(available)
    }

    pub(crate) fn allocated_to(&self, client: u32) -> Option<&Arc<Resources>> {
        let at = self.allocated.binary_search_by_key(&client, |it| it.0);
        Some(&self.allocated[at.ok()?].1)
    }

    /// Adds to the client's allocation. Returns whether the client had no allocation on this agent
    /// before.
    pub(crate) fn add_allocation(&mut self, client: u32, resources: &Arc<Resources>) -> bool {
        self.whole_allocation = None;
        match self.allocated.binary_search_by_key(&client, |it| it.0) {
            Ok(at) => {
                Arc::make_mut(&mut self.allocated[at].1).add(resources);
                false
            }
            Err(at) => {
                self.allocated.insert(at, (client, resources.clone()));
                true
            }
        }
    }

    /// Removes as much of `resources` as the client's allocation contains. Returns the removed
    /// resources and whether the allocation became empty.
    pub(crate) fn remove_allocation(
        &mut self,
        client: u32,
        resources: &Arc<Resources>,
    ) -> (Arc<Resources>, bool) {
        let Ok(at) = self.allocated.binary_search_by_key(&client, |it| it.0) else {
            return (Arc::default(), false);
        };
        let held = &mut self.allocated[at].1;
        let is_whole_allocation =
            |it: &WholeAllocation| it.client == client && Arc::ptr_eq(&it.resources, held);
        if Arc::ptr_eq(held, resources) {
            match self
                .whole_allocation
                .as_mut()
                .filter(|it| is_whole_allocation(it))
            {
                Some(given) => given.is_recovered = true,
                None => self.whole_allocation = None,
            }
            return (self.allocated.remove(at).1, true);
        }
        self.whole_allocation = None;
        let held = Arc::make_mut(held);
        let removed = if held.try_sub(resources) {
            resources.clone()
        } else {
            let before = held.clone();
            held.saturating_sub(resources);
            Arc::new(before.difference(held))
        };
        let is_empty = held.is_empty();
        if is_empty {
            self.allocated.remove(at);
        }
        (removed, is_empty)
    }

    /// Records that the client's entire allocation is `resources`, which were all that was
    /// available. They must already be added with [`AgentEntry::add_allocation`].
    pub(crate) fn record_whole_allocation(
        &mut self,
        client: u32,
        resources: Arc<Resources>,
        summary: Arc<ResourceSummary>,
    ) {
        self.whole_allocation = Some(WholeAllocation {
            client,
            resources,
            summary,
            is_recovered: false,
        });
    }

    /// Returns recovered resources without their allocation role. Reuses the client's list if they
    /// are its entire allocation, as with a declined offer.
    pub(crate) fn without_allocation_role(
        &self,
        client: u32,
        resources: &Resources,
    ) -> Arc<Resources> {
        match self.allocated_to(client) {
            Some(held) if differ_in_role_only(held, resources) => held.clone(),
            _ => Arc::new(resources.unallocate()),
        }
    }
}

/// Reads the memory that visits to these agents need, to bring it into the CPU cache.
///
/// A visit stalls on each of its cache misses in turn. Here the misses of all agents overlap. That
/// takes one short loop for each pointer, because a CPU keeps only so many waiting instructions.
pub(crate) fn prefetch(agents: &[&AgentEntry]) {
    fn read(agents: &[&AgentEntry], field: impl Fn(&AgentEntry) -> u64) {
        std::hint::black_box(agents.iter().fold(0, |all, it| all ^ field(it)));
    }
    // One field from each cache line.
    read(agents, |it| {
        let refusing = it.refusal_cache.refusing_current.word_count();
        it.id_hash ^ u64::from(it.stale) ^ (refusing ^ it.filters.len()) as u64
    });
    read(agents, |it| Arc::strong_count(it.id.as_arc()) as u64);
    read(agents, |it| {
        (Arc::strong_count(&it.available) ^ it.available.len()) as u64
    });
    read(agents, |it| {
        let summary = &it.available_summary;
        summary.amounts.get(0) as u64 ^ u64::from(summary.is_plain())
    });
    read(agents, |it| {
        it.allocated.first().map_or(0, |it| it.0.into())
    });
    read(agents, |it| it.refusal_cache.refusing_current.prefetch());
    read(agents, |it| it.filters.prefetch());
}

fn differ_in_role_only(left: &Resources, right: &Resources) -> bool {
    let same = |((left, copies), (right, right_copies)): ((&Resource, u32), (&Resource, u32))| {
        copies == right_copies
            && left.name == right.name
            && left.value == right.value
            && left.reservations == right.reservations
            && left.disk == right.disk
            && left.shared == right.shared
            && left.revocable == right.revocable
            && left.provider_id == right.provider_id
    };
    left.len() == right.len() && left.iter_counted().zip(right.iter_counted()).all(same)
}
