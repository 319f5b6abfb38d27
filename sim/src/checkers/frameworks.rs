//! Checks that a framework is removed only after its failover timeout or on teardown.

use crate::clock::SECOND;
use std::collections::{BTreeMap, BTreeSet};
use tepui_model::wire;

/// Checks framework removals and decline filters.
#[derive(Debug, Default)]
pub struct FrameworkChecker {
    last_event_at: BTreeMap<usize, u64>,
    // The failover timeout of each framework, in seconds.
    failover_timeouts: BTreeMap<usize, u64>,
    // Ids of frameworks whose teardown was requested.
    teardown_requested: BTreeSet<String>,
    ids: BTreeMap<String, usize>,
    drift: u64,
    // The run has no faults, so decline filters last their full duration.
    fault_free: bool,
    // Per framework and agent, the time from which the filter applies and the declined resources.
    decline_filters: BTreeMap<(usize, String), (u64, OfferAmounts)>,
}

/// CPUs, memory and disk in thousandths, and the set of ports.
type OfferAmounts = ([i64; 3], BTreeSet<u64>);

fn offer_amounts(offer: &wire::Offer) -> OfferAmounts {
    let scalars = ["cpus", "mem", "disk"].map(|name| {
        let named = offer.resources.iter().filter(|it| it.name == name);
        let values = named.filter_map(|it| it.scalar);
        values.map(|it| (it.value * 1000.0).round() as i64).sum()
    });
    let ranges = offer.resources.iter().flat_map(|it| &it.ranges);
    let ports = ranges.flat_map(|it| &it.range);
    (scalars, ports.flat_map(|it| it.begin..=it.end).collect())
}

/// Returns whether a filter covers an offer. An offer with more of any resource passes it.
fn covers(declined: &OfferAmounts, offered: &OfferAmounts) -> bool {
    let mut pairs = offered.0.iter().zip(declined.0);
    pairs.all(|(now, before)| *now <= before) && offered.1.is_subset(&declined.1)
}

/// Grace period for offers that were already in flight when a DECLINE was acknowledged.
const IN_FLIGHT_GRACE: u64 = 2 * SECOND;

impl FrameworkChecker {
    pub(super) fn new(shape: &crate::plan::ClusterSpec) -> FrameworkChecker {
        let failover = shape
            .frameworks
            .iter()
            .map(|it| it.failover_timeout_secs)
            .enumerate();
        FrameworkChecker {
            failover_timeouts: failover.collect(),
            drift: shape.drift.unsigned_abs(),
            ..FrameworkChecker::default()
        }
    }

    /// Records that a framework received an event from a master.
    pub fn on_event(&mut self, now: u64, framework: usize) {
        self.last_event_at.insert(framework, now);
    }

    /// Returns when a framework last received an event from a master.
    pub fn last_event_at(&self, framework: usize) -> u64 {
        self.last_event_at.get(&framework).copied().unwrap_or(0)
    }

    /// Records that a framework subscribed under `id`.
    pub fn on_subscribed(&mut self, now: u64, framework: usize, id: &str) {
        self.on_event(now, framework);
        self.ids.insert(id.to_owned(), framework);
    }

    /// Records that the teardown of a framework was requested.
    pub fn on_teardown_requested(&mut self, id: &str) {
        self.teardown_requested.insert(id.to_owned());
    }

    /// Returns whether the teardown of a framework was requested.
    pub fn is_teardown_requested(&self, id: &str) -> bool {
        self.teardown_requested.contains(id)
    }

    /// Checks that a framework's removal was requested or follows its failover timeout.
    pub fn check_removed(&mut self, now: u64, framework: usize, id: &str) -> Result<(), String> {
        let disconnected_for = now.saturating_sub(self.last_event_at(framework));
        let failover = self.failover_timeouts.get(&framework).copied().unwrap_or(0) * SECOND;
        let min_timeout =
            failover - (failover as u128 * self.drift as u128 / SECOND as u128) as u64;
        if !self.teardown_requested.contains(id) && disconnected_for + SECOND < min_timeout {
            return Err(format!(
                "framework {id} was removed after {:.1} s disconnected, but its failover timeout \
                 is {} s",
                disconnected_for as f64 / SECOND as f64,
                failover / SECOND
            ));
        }
        Ok(())
    }

    /// Marks the run as free of faults, which enables the decline filter check.
    pub fn set_fault_free(&mut self) {
        self.fault_free = true;
    }

    /// Records that the master acknowledged a DECLINE with a one-hour filter.
    pub fn on_declined(&mut self, now: u64, framework: usize, offer: &wire::Offer) {
        let key = (framework, offer.agent_id.value.clone());
        let declined = offer_amounts(offer);
        // Repeated offers of the same resources must not extend the grace period.
        let earlier = self.decline_filters.get(&key);
        if !earlier.is_some_and(|(_, it)| covers(it, &declined)) {
            self.decline_filters
                .insert(key, (now + IN_FLIGHT_GRACE, declined));
        }
    }

    /// Checks that an offer is not covered by a decline filter.
    pub fn check_not_filtered(
        &self,
        now: u64,
        framework: usize,
        offer: &wire::Offer,
    ) -> Result<(), String> {
        let key = (framework, offer.agent_id.value.clone());
        let Some((from, declined)) = self.decline_filters.get(&key).filter(|_| self.fault_free)
        else {
            return Ok(());
        };
        let offered = offer_amounts(offer);
        if covers(declined, &offered) && now >= *from {
            Err(format!(
                "framework {framework} was offered {offered:?} on agent {} despite declining \
                 {declined:?} for an hour",
                key.1
            ))
        } else {
            Ok(())
        }
    }
}
