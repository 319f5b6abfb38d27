//! Offer selection: the resources that one client gets from one agent, or the reason why it gets
//! none.
//!
//! Cycles and explanations call the same function. It modifies only the [`RemainingResources`], and
//! reports reasons to a [`ReasonSink`], which is a zero-cost no-op during a cycle.

use crate::{
    agents::AgentEntry, allocator::Allocator, amounts::ScalarAmounts, explain::AllocationReason,
    frameworks::ResourceVisibility, quota,
};
use std::{collections::BTreeMap, sync::Arc};
use tepui_model::{Quantities, Resource, Resources, Role, Scalar, agent::Capability as AgentCan};

/// Resource lists longer than this are not scanned once per client.
pub(crate) const LONG_LIST_THRESHOLD: usize = 48;

/// Receives the reason why a client is offered nothing.
pub(crate) trait ReasonSink {
    fn record(&mut self, reason: impl FnOnce() -> AllocationReason);
}

/// A sink that discards reasons without building them.
pub(crate) struct DiscardReasons;

impl ReasonSink for DiscardReasons {
    fn record(&mut self, _: impl FnOnce() -> AllocationReason) {}
}

impl ReasonSink for Option<AllocationReason> {
    fn record(&mut self, reason: impl FnOnce() -> AllocationReason) {
        *self = Some(reason());
    }
}

/// The result of evaluating one client for one agent.
#[derive(Debug)]
pub(crate) enum OfferDecision {
    /// The client gets the view, or the `trimmed` part of it that quotas and claims allow.
    Offer {
        view: usize,
        trimmed: Option<Arc<Resources>>,
    },
    /// No client in this role can be offered anything.
    NothingForRole,
    /// The client cannot use the agent, regardless of its available resources.
    CannotUse,
    /// The client refuses the resources visible to it, and therefore any subset.
    Refused,
    /// Guarantee stage only: the resources satisfy no guarantee of this client. If `skip_role` is
    /// set, the same is true for all clients in its role.
    NotForGuarantee { skip_role: bool },
    /// Quotas or claims leave nothing that the client would accept.
    Withheld,
}

/// The part of an agent's remaining resources that a client is eligible for, before quotas are
/// applied.
#[derive(Clone, Debug)]
pub(crate) struct ClientView {
    visibility: ResourceVisibility,
    /// The role's node if the view includes reservations; `None` otherwise.
    node: Option<u32>,
    /// Indexes into the list of remaining resources.
    entries: Vec<u32>,
    resources: Arc<Resources>,
    amounts: ScalarAmounts,
}

/// An agent's unallocated resources during a visit.
#[derive(Clone, Debug, Default)]
pub(crate) struct RemainingResources {
    /// Whether the agent's available resources are plain and no part was taken from them. Every
    /// client's view is then the agent's own list, and `list` and `views` are unused.
    is_whole: bool,
    /// The resources available at the start of the visit, or after the last trimmed allocation.
    list: Arc<Resources>,
    /// Whether all resources are visible to every client.
    is_plain: bool,
    /// Whether each entry of `list` has been allocated. Unused if `is_plain`.
    taken: Vec<bool>,
    remaining_count: usize,
    /// Indexes of the unreserved entries.
    unreserved: Vec<u32>,
    /// Indexes of the reserved entries, by the role of the most refined reservation.
    reserved: BTreeMap<Role, Vec<u32>>,
    /// Whether shared volumes were already allocated in this cycle.
    pub(crate) shared_withheld: bool,
    shared_allocated: bool,
    modified: bool,
    views: Vec<ClientView>,
    /// Clients that refused, each with whether it would also refuse the agent's recent peak.
    pub(crate) refusals: Vec<(u32, bool)>,
}

impl RemainingResources {
    /// Resets the state for a visit to `agent`.
    pub(crate) fn begin(&mut self, agent: &AgentEntry, round: u64) {
        let shared_withheld = agent.last_shared_round == round;
        if !agent.available_summary.is_plain() {
            return self.begin_with(agent.available.clone(), false, shared_withheld);
        }
        self.reset(true, shared_withheld);
        if !self.reserved.is_empty() {
            self.reserved.clear();
        }
        self.is_whole = true;
        self.remaining_count = agent.available.len();
    }

    /// Resets the state for an arbitrary, possibly hypothetical, resource list.
    pub(crate) fn begin_with(
        &mut self,
        list: Arc<Resources>,
        is_plain: bool,
        shared_withheld: bool,
    ) {
        self.reset(is_plain, shared_withheld);
        self.set_list(list);
    }

    fn reset(&mut self, is_plain: bool, shared_withheld: bool) {
        self.shared_withheld = shared_withheld;
        self.shared_allocated = false;
        self.modified = false;
        self.is_plain = is_plain;
        self.refusals.clear();
    }

    fn set_list(&mut self, list: Arc<Resources>) {
        self.is_whole = false;
        self.list = list;
        self.views.clear();
        self.taken.clear();
        self.unreserved.clear();
        self.reserved.clear();
        self.remaining_count = self.list.len();
        if self.is_plain {
            return;
        }
        self.taken.resize(self.remaining_count, false);
        for (index, resource) in self.list.iter().enumerate() {
            let index = index as u32;
            match resource.reservation_role() {
                None => self.unreserved.push(index),
                Some(role) => match self.reserved.get_mut(role) {
                    Some(indexes) => indexes.push(index),
                    None => {
                        self.reserved.insert(role.clone(), vec![index]);
                    }
                },
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.remaining_count == 0
    }

    /// Returns whether the agent's available resources are plain and no part was taken from them.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// Returns whether anything was allocated during this visit.
    pub(crate) fn is_modified(&self) -> bool {
        self.modified
    }

    /// Returns the resources in a view of `agent`, and their amounts.
    pub(crate) fn view<'a>(
        &'a self,
        agent: &'a AgentEntry,
        index: usize,
    ) -> (&'a Arc<Resources>, &'a ScalarAmounts) {
        if self.is_whole {
            (&agent.available, &agent.available_summary.amounts)
        } else {
            (&self.views[index].resources, &self.views[index].amounts)
        }
    }

    /// Returns the remaining resources and whether shared volumes were allocated. `empty` is a
    /// shared empty list. If [`Self::is_whole`], nothing may remain.
    pub(crate) fn remainder(&self, empty: &Arc<Resources>) -> (Arc<Resources>, bool) {
        let rest = match self.remaining_count {
            0 => empty.clone(),
            left if left == self.list.len() => self.list.clone(),
            _ => {
                let untaken = (0..self.taken.len() as u32).filter(|it| !self.taken[*it as usize]);
                Arc::new(self.list.select(untaken))
            }
        };
        (rest, self.shared_allocated)
    }

    /// Marks a whole view as allocated. Shared volumes remain, for other clients in later cycles.
    pub(crate) fn take_view(&mut self, view: usize) {
        self.modified = true;
        if self.is_plain {
            self.remaining_count = 0;
            return;
        }
        let view = self.views.swap_remove(view);
        for (at, it) in view.entries.iter().zip(view.resources.iter()) {
            if it.shared {
                self.shared_allocated = true;
                self.shared_withheld = true;
            } else {
                self.taken[*at as usize] = true;
                self.remaining_count -= 1;
            }
        }
        self.views.clear();
    }

    /// Marks `part` of the agent's remaining resources as allocated.
    pub(crate) fn take_part(&mut self, agent: &AgentEntry, part: &Resources) {
        let rest = if self.is_whole {
            agent.available.clone()
        } else {
            self.to_resources()
        };
        self.modified = true;
        if part.iter().any(|it| it.shared) {
            self.shared_allocated = true;
            self.shared_withheld = true;
        }
        self.set_list(Arc::new(rest.difference(&part.non_shared())));
    }
}

impl Allocator {
    /// Selects the resources to offer to the client from what remains on the agent, or reports why
    /// there are none.
    pub(crate) fn select_offer(
        &self,
        agent: &AgentEntry,
        client: u32,
        is_guarantee_stage: bool,
        remaining: &mut RemainingResources,
        reasons: &mut impl ReasonSink,
    ) -> OfferDecision {
        let rules = self.rules(client);
        if !self.can_use(agent, client, reasons) {
            return OfferDecision::CannotUse;
        }
        let view_index = self.view_for(client, remaining);
        let (resources, amounts) = remaining.view(agent, view_index);
        if resources.is_empty() {
            reasons.record(|| self.explain_empty_view(client, remaining));
            return if remaining.is_plain || rules.visibility == ResourceVisibility::ALL {
                OfferDecision::NothingForRole
            } else {
                OfferDecision::Refused
            };
        }
        if !rules.meets_minimum(amounts) {
            reasons.record(|| self.explain_too_small(client, amounts));
            return OfferDecision::Refused;
        }
        if let Some(until) = agent.filters.blocked_until(client, resources) {
            reasons.record(|| AllocationReason::filtered(resources, until));
            return OfferDecision::Refused;
        }
        let decision = if self.quotas.is_empty() {
            OfferDecision::Offer {
                view: view_index,
                trimmed: None,
            }
        } else {
            self.apply_quota(
                agent,
                client,
                is_guarantee_stage,
                view_index,
                remaining,
                reasons,
            )
        };
        let decision = self.apply_ceiling(agent, client, decision, remaining);
        if agent.claims.is_empty() && agent.hold.is_none() {
            decision
        } else {
            self.apply_claims(agent, client, decision, remaining, reasons)
        }
    }

    /// Returns whether a trimmed offer is too small for the client, or is one that it has declined.
    pub(crate) fn refuses(&self, agent: &AgentEntry, client: u32, offer: &Arc<Resources>) -> bool {
        let amounts = self.dimensions.amounts_of_known(offer, |_| true);
        offer.is_empty()
            || !self.rules(client).meets_minimum(&amounts)
            || agent.filters.blocked_until(client, offer).is_some()
    }

    /// Returns whether the client can use the agent, considering capabilities, GPUs, region and
    /// constraints.
    pub(crate) fn can_use(
        &self,
        agent: &AgentEntry,
        client: u32,
        reasons: &mut impl ReasonSink,
    ) -> bool {
        let rules = self.rules(client);
        let capabilities = agent.capabilities;
        let missing = if rules.needs_multi_role && !capabilities.is(AgentCan::MultiRole) {
            AllocationReason::AgentLacksCapability("MULTI_ROLE")
        } else if rules.needs_hierarchical_role && !capabilities.is(AgentCan::HierarchicalRole) {
            AllocationReason::AgentLacksCapability("HIERARCHICAL_ROLE")
        } else if agent.has_gpus
            && !agent.is_open_despite_gpus
            && self.options.filter_gpu_resources
            && !rules.accepts_gpus
        {
            AllocationReason::FrameworkLacksCapability("GPU_RESOURCES")
        } else if agent.is_remote && !rules.accepts_remote {
            AllocationReason::FrameworkLacksCapability("REGION_AWARE")
        } else {
            let Some(constraints) = &rules.constraints else {
                return true;
            };
            if self.classes.is_known_match(agent.class, client) || constraints.matches(&agent.spec)
            {
                return true;
            }
            reasons.record(|| {
                AllocationReason::ConstraintsNotMet(constraints.describe_mismatch(&agent.spec))
            });
            return false;
        };
        reasons.record(|| missing);
        false
    }

    /// Returns the index of the view with the remaining resources that are visible to the client.
    /// Shared volumes are included at most once per cycle. Clients with the same visible resources
    /// share a view.
    fn view_for(&self, client: u32, remaining: &mut RemainingResources) -> usize {
        if remaining.is_plain {
            if !remaining.is_whole && remaining.views.is_empty() {
                let amounts = self.dimensions.amounts_of_known(&remaining.list, |_| true);
                remaining.views.push(ClientView {
                    visibility: ResourceVisibility::ALL,
                    node: None,
                    entries: Vec::new(),
                    resources: remaining.list.clone(),
                    amounts,
                });
            }
            return 0;
        }
        let client_entry = self.tree.client(client);
        let visibility = self.rules(client).visibility;
        let mut indexes = remaining.reserved_for(&client_entry.role);
        let node = (!indexes.is_empty()).then_some(client_entry.node);
        let is_same_view = |it: &ClientView| it.node == node && it.visibility == visibility;
        if let Some(at) = remaining.views.iter().position(is_same_view) {
            return at;
        }
        indexes.extend(&remaining.unreserved);
        indexes.sort_unstable();
        indexes.retain(|at| {
            let index = *at as usize;
            let it = remaining
                .list
                .get(index)
                .expect("index should be within the resource list");
            !remaining.taken[index]
                && (!it.shared || visibility.shared && !remaining.shared_withheld)
                && (!it.revocable || visibility.revocable)
                && (!it.is_refined() || visibility.refined)
        });
        let resources = remaining.list.select(indexes.iter().copied());
        let amounts = self.dimensions.amounts_of_known(&resources, |_| true);
        remaining.views.push(ClientView {
            visibility,
            node,
            entries: indexes,
            resources: Arc::new(resources),
            amounts,
        });
        remaining.views.len() - 1
    }

    /// Trims the view's headroom resources to the amounts that quotas allow.
    fn apply_quota(
        &self,
        agent: &AgentEntry,
        client: u32,
        is_guarantee_stage: bool,
        at: usize,
        remaining: &RemainingResources,
        reasons: &mut impl ReasonSink,
    ) -> OfferDecision {
        let (resources, amounts) = remaining.view(agent, at);
        let quota = self.tree.quota_of(client);
        let untrimmed = OfferDecision::Offer {
            view: at,
            trimmed: None,
        };
        if is_guarantee_stage {
            let fills_guarantee = |it: &Resource| {
                let Some(amount) = it.amount() else {
                    return false;
                };
                let dimension = self.dimensions.find(&it.name);
                let claimable_amount = dimension.map_or(0, |it| self.quotas.claimable(quota, it));
                let fits = i128::from(amount.as_millis()) <= claimable_amount;
                quota::is_headroom_resource(it)
                    && claimable_amount > 0
                    && (fits || it.is_divisible())
            };
            if !self.quotas.can_claim(quota) {
                return OfferDecision::NotForGuarantee { skip_role: true };
            }
            if !resources.iter().any(fills_guarantee) {
                // The resources satisfy no guarantee, but the second stage may still offer them.
                return OfferDecision::NotForGuarantee { skip_role: false };
            }
        }
        // The headroom resources are part of the view, so they are allowed if all of it is.
        if self.quotas.allows(quota, amounts) {
            return untrimmed;
        }
        let view_headroom;
        let headroom = if remaining.is_plain {
            amounts
        } else {
            view_headroom = self
                .dimensions
                .amounts_of_known(resources, quota::is_headroom_resource);
            &view_headroom
        };
        let bound = |at: usize| self.quotas.max_allocatable(quota, at, is_guarantee_stage);
        let mut exceeded = headroom
            .iter()
            .filter(|(at, amount)| bound(*at).is_some_and(|bound| *amount > bound));
        let Some((exceeded_dimension, _)) = exceeded.next() else {
            return untrimmed;
        };
        let mut limits = Quantities::new();
        for at in 0..self.quotas.dimension_count() {
            if let Some(bound) = bound(at) {
                let millis = i64::try_from(bound).unwrap_or(i64::MAX);
                limits.insert(self.dimensions.name(at), Scalar::from_millis(millis));
            }
        }
        let mut trimmed = resources.filter(|it| !quota::is_headroom_resource(it));
        trimmed.add(
            &resources
                .filter(quota::is_headroom_resource)
                .shrink_to_limits(&limits),
        );
        let trimmed = Arc::new(trimmed);
        if self.refuses(agent, client, &trimmed) {
            reasons.record(|| self.explain_quota_block(quota, exceeded_dimension));
            return OfferDecision::Withheld;
        }
        OfferDecision::Offer {
            view: at,
            trimmed: Some(trimmed),
        }
    }
}

impl RemainingResources {
    /// Returns the indexes of the unallocated entries reserved for `role` or an ancestor.
    fn reserved_for(&self, role: &Role) -> Vec<u32> {
        let mut indexes = Vec::new();
        let is_untaken = |it: &&u32| !self.taken[**it as usize];
        if self.reserved.len() <= 2 {
            for (owner, role_indexes) in &self.reserved {
                if role.is_within(owner) {
                    indexes.extend(role_indexes.iter().filter(is_untaken));
                }
            }
            return indexes;
        }
        let mut name = role.as_str();
        loop {
            let role_indexes = self.reserved.get(name);
            indexes.extend(role_indexes.into_iter().flatten().filter(is_untaken));
            match name.rfind('/') {
                Some(end) => name = &name[..end],
                None => return indexes,
            }
        }
    }

    /// Returns the roles that have remaining reserved resources.
    pub(crate) fn reserved_roles(&self) -> impl Iterator<Item = &Role> {
        self.reserved
            .iter()
            .filter(|(_, indexes)| indexes.iter().any(|it| !self.taken[*it as usize]))
            .map(|(role, _)| role)
    }

    /// Returns the remaining resources.
    pub(crate) fn to_resources(&self) -> Arc<Resources> {
        self.remainder(&Arc::default()).0
    }
}
