//! Starvation detection: finds frameworks that could use offers that others leave idle.

use crate::{
    allocations::AllocationChange,
    allocator::Allocator,
    bitset::BitSet,
    offer_selection::{DiscardReasons, OfferDecision, RemainingResources},
    quota,
};
use core::time::Duration;
use tepui_model::{AgentId, FrameworkId, Resources, Role};

/// Frameworks that want offers and have none; see [`Allocator::starved_frameworks`].
#[derive(Clone, Debug, Default)]
pub struct StarvedFrameworks {
    clients: BitSet,
    framework_count: usize,
}

/// Maximum number of idle-offer scans per allocation interval.
pub const MAX_SCANS_PER_INTERVAL: u32 = 50;

/// Up to this many starved frameworks never shorten the life of an offer.
const MAX_UNHURRIED_FRAMEWORKS: u32 = 8;

impl StarvedFrameworks {
    /// Returns how long an offer may stay idle if a starved framework could use it.
    ///
    /// This is `timeout`, or less if a crowd of starved frameworks outnumbers the outstanding
    /// offers, so that each gets an offer within twice that time.
    pub fn idle_offer_timeout(&self, timeout: Duration, outstanding: usize) -> Duration {
        let count = |it: usize| u32::try_from(it).unwrap_or(u32::MAX);
        let (starved_count, outstanding) = (count(self.framework_count), count(outstanding));
        let shortened = if starved_count <= outstanding.max(MAX_UNHURRIED_FRAMEWORKS) {
            timeout
        } else {
            timeout.saturating_mul(outstanding) / starved_count.saturating_mul(8)
        };
        shortened.clamp(timeout / MAX_SCANS_PER_INTERVAL, timeout)
    }

    /// Returns the number of starved frameworks.
    pub fn len(&self) -> usize {
        self.framework_count
    }

    /// Returns whether no framework is starved.
    pub fn is_empty(&self) -> bool {
        self.framework_count == 0
    }
}

impl Allocator {
    /// Returns whether any non-dormant framework wants offers, and so could be starved. Needs only
    /// a few bit operations.
    pub fn has_non_dormant_demand(&self) -> bool {
        let mut non_dormant = self.tree.active.iter_difference(&self.tree.dormant);
        non_dormant.next().is_some()
    }

    /// Returns the non-dormant frameworks that want offers and for which `is_waiting` is true.
    pub fn starved_frameworks(
        &self,
        mut is_waiting: impl FnMut(&FrameworkId) -> bool,
    ) -> StarvedFrameworks {
        let mut starved = StarvedFrameworks::default();
        for framework in self.frameworks.iter().flatten() {
            let mut clients = framework.clients.ordinals();
            let wants_offers =
                |it: u32| self.tree.active.contains(it) && !self.tree.dormant.contains(it);
            if clients.any(wants_offers) && is_waiting(&framework.id) {
                starved.framework_count += 1;
                for client in framework.clients.ordinals().filter(|it| wants_offers(*it)) {
                    starved.clients.insert(client);
                }
            }
        }
        starved
    }

    /// Returns whether `holder` wants offers in `role`, and DRF would serve it before `other`.
    pub fn is_served_before(
        &self,
        (holder, role): (&FrameworkId, &Role),
        other: &FrameworkId,
    ) -> bool {
        let is_active = |it: &u32| self.tree.active.contains(*it);
        let client = self.find_client(holder, role).filter(is_active);
        client
            .zip(self.find_framework(other))
            .is_some_and(|(client, other)| {
                let mut others = self.framework(other).clients.ordinals().filter(is_active);
                others.all(|it| self.tree.is_before(client, it))
            })
    }

    /// Brings the shares that [`Self::is_served_before`] compares up to date.
    pub fn update_shares(&mut self) {
        self.tree.update_shares();
    }

    /// Returns a starved framework that would be offered resources on the agent if `offered`,
    /// currently allocated to `holder` in `role`, were recovered. That framework is removed from
    /// `starved`.
    ///
    /// Clients known to refuse cost one bit test. At most `budget` other clients are evaluated, and
    /// each evaluation decrements it.
    pub fn find_starved_recipient(
        &mut self,
        agent: &AgentId,
        (holder, role): (&FrameworkId, &Role),
        offered: &Resources,
        starved: &mut StarvedFrameworks,
        budget: &mut usize,
    ) -> Option<FrameworkId> {
        let agent = self.find_agent(agent)?;
        if !self.agent(agent).is_eligible() {
            return None;
        }
        self.refresh_available(agent);
        let it = self.agent(agent);
        let holder = self.find_client(holder, role);
        let hypothetical = it.available_without(holder, &offered.unallocate().non_shared());
        // Cached refusals apply only to the recent peak and its subsets.
        let mut skip = if it.refusal_cache.peak().contains(&hypothetical) {
            it.refusal_cache.refusing_peak().clone()
        } else {
            BitSet::default()
        };
        self.add_mismatched_clients(agent, &mut skip);
        let summary = self.summarize(&hypothetical);
        // Temporarily account for the offer as recovered.
        let used = self
            .dimensions
            .amounts(offered, quota::is_headroom_resource);
        let before = self.agent(agent).available_summary.clone();
        let (nearest, version) = (
            self.quotas.nearest_account(role.as_str()),
            self.quotas.version,
        );
        self.quotas
            .consume(nearest, &used, AllocationChange::Recovered);
        self.quotas
            .on_headroom_changed(before.headroom(), summary.headroom());
        let (mut recipient, mut remaining) = (None, RemainingResources::default());
        for client in starved.clients.iter_difference(&skip) {
            if *budget == 0 {
                break;
            }
            *budget -= 1;
            let it = self.agent(agent);
            remaining.begin_with(
                hypothetical.clone(),
                summary.is_plain(),
                it.last_shared_round == self.round,
            );
            let decision =
                self.select_offer(it, client, false, &mut remaining, &mut DiscardReasons);
            if matches!(decision, OfferDecision::Offer { .. }) {
                recipient = Some(self.tree.client(client).framework);
                break;
            }
        }
        self.quotas
            .on_headroom_changed(summary.headroom(), before.headroom());
        self.quotas
            .consume(nearest, &used, AllocationChange::Reported);
        self.quotas.version = version;
        let framework = self.framework(recipient?);
        starved.framework_count -= 1;
        for client in framework.clients.ordinals() {
            starved.clients.remove(client);
        }
        Some(framework.id.clone())
    }
}
