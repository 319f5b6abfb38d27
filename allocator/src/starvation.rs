//! Starvation detection: finds frameworks that could use offers that others leave idle.

use crate::{
    allocations::AllocationChange,
    allocator::Allocator,
    bitset::BitSet,
    offer_selection::{DiscardReasons, OfferDecision, RemainingResources},
    quota,
};
use core::time::Duration;
use tepui_model::{AgentId, FrameworkId, Resources, Role, time::Instant};

/// Frameworks that want offers and have none; see [`Allocator::starved_frameworks`].
#[derive(Clone, Debug, Default)]
pub struct StarvedFrameworks {
    clients: BitSet,
    framework_count: usize,
}

/// Maximum number of idle-offer scans per allocation interval.
pub const MAX_SCANS_PER_INTERVAL: u32 = 50;

impl StarvedFrameworks {
    /// Returns how long an offer may stay idle if a starved framework could use it.
    ///
    /// This is one interval, or less if starved frameworks outnumber the outstanding offers, so
    /// that each gets an offer within two intervals. As their number shrinks, the shortened
    /// timeouts add up to a fraction of an interval, and the last timeout is a full interval.
    pub fn idle_offer_timeout(&self, interval: Duration, outstanding: usize) -> Duration {
        let count = |it: usize| u32::try_from(it).unwrap_or(u32::MAX);
        let (starved_count, outstanding) = (count(self.framework_count), count(outstanding));
        let timeout = match starved_count <= outstanding {
            true => interval,
            false => interval.saturating_mul(outstanding) / starved_count.saturating_mul(8),
        };
        timeout.clamp(interval / MAX_SCANS_PER_INTERVAL, interval)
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

    /// Returns the non-dormant frameworks that want offers and for which `has_no_offers` is true.
    pub fn starved_frameworks(
        &self,
        has_no_offers: impl Fn(&FrameworkId) -> bool,
    ) -> StarvedFrameworks {
        let mut starved = StarvedFrameworks::default();
        for framework in self.frameworks.iter().flatten() {
            let mut clients = framework.clients.ordinals();
            let wants_offers =
                |it: u32| self.tree.active.contains(it) && !self.tree.dormant.contains(it);
            if clients.any(wants_offers) && has_no_offers(&framework.id) {
                starved.framework_count += 1;
                for client in framework.clients.ordinals().filter(|it| wants_offers(*it)) {
                    starved.clients.insert(client);
                }
            }
        }
        starved
    }

    /// Returns a starved framework that would be offered resources on the agent if `offered`,
    /// currently allocated to `holder` in `role`, were recovered. That framework is removed from
    /// `starved`.
    ///
    /// Clients known to refuse cost one bit test. At most `budget` other clients are evaluated, and
    /// each evaluation decrements it.
    pub fn find_starved_recipient(
        &mut self,
        now: Instant,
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
        let mut skip = match it.refusal_cache.peak().contains(&hypothetical) {
            true => it.refusal_cache.refusing_peak().clone(),
            false => BitSet::default(),
        };
        self.add_mismatched_clients(agent, &mut skip);
        let claimant = self.claimant(agent, now);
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
            if claimant.is_some_and(|it| it != client) {
                continue;
            }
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
