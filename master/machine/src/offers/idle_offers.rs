//! Rescinds idle offers while other frameworks are starved.
//!
//! A framework may hold an offer indefinitely if no other framework can use it. When a framework
//! that wants offers has none, idle offers are scanned, oldest first. An offer that a starved
//! framework would take is rescinded. Its holder becomes **dormant**, which means it is served
//! after all others, until it responds to an offer or a timeout expires. Frameworks that neither
//! accept nor decline therefore hold only resources that no other framework wants. See
//! `docs/internals/decisions/0007-rescind-idle-offers.md`. In contrast, `--offer_timeout` rescinds by age alone,
//! as in Mesos.
//!
//! A newly subscribed framework holds nothing, so DRF puts it first in each of its roles. A client
//! that keeps subscribing new frameworks could thus starve all others. A newcomer is therefore
//! served last until it responds to an offer, for at most one allocation interval.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use tepui_allocator::MAX_SCANS_PER_INTERVAL;
use tepui_model::id::{FrameworkId, OfferId};
use tepui_model::time::Instant;

use crate::counters::Counter;
use crate::machine::Machine;

/// Maximum number of offers examined per scan; the next scan resumes after them.
const MAX_OFFERS_PER_SCAN: usize = 1024;

/// Maximum number of checks per scan of whether a framework would take an offer; about 1 ms of
/// work.
const MAX_FRAMEWORK_CHECKS_PER_SCAN: usize = 2048;

/// How long an unresponsive framework stays dormant. Doubles with each repeat.
const INITIAL_DORMANCY: Duration = Duration::from_secs(60);

/// Upper limit for the idle timeout of a slow framework, which is twice its observed response time.
const MAX_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Number of recently rescinded offers that are remembered to recognize late responses.
const MAX_TRACKED_RESCINDS: usize = 1024;

/// Maximum number of times that [`INITIAL_DORMANCY`] is doubled.
const MAX_DOUBLINGS: u32 = 6;

/// Tracks frameworks that leave offers idle.
#[derive(Debug)]
pub(crate) struct IdleOffers {
    /// Earliest time of the next scan.
    next_scan_at: Instant,
    /// Whether a scan is due at `next_scan_at`: a framework was starved at the last scan, or
    /// something has changed since.
    is_scan_pending: bool,
    /// Number of the last offer examined, if one scan could not cover all offers.
    cursor: u64,
    /// End of each framework's dormancy, and how often its duration has doubled.
    dormant: BTreeMap<FrameworkId, (Instant, u32)>,
    /// Holder and creation time of recently rescinded offers.
    rescinded: BTreeMap<u64, (FrameworkId, Instant)>,
    /// Extended idle timeouts of frameworks that have responded late.
    idle_timeouts: BTreeMap<FrameworkId, Duration>,
    /// Frameworks that have responded to an offer since they were last dormant.
    responsive: BTreeSet<FrameworkId>,
    /// New frameworks that have not responded to an offer yet, and when their newcomer status
    /// expires.
    newcomers: BTreeMap<FrameworkId, Instant>,
}

impl IdleOffers {
    pub(crate) fn new(now: Instant) -> IdleOffers {
        IdleOffers {
            next_scan_at: now,
            is_scan_pending: false,
            cursor: 0,
            dormant: BTreeMap::new(),
            rescinded: BTreeMap::new(),
            idle_timeouts: BTreeMap::new(),
            responsive: BTreeSet::new(),
            newcomers: BTreeMap::new(),
        }
    }

    /// Returns the time of the next scan, or `None` while no framework is starved.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.is_scan_pending.then_some(self.next_scan_at)
    }
}

impl Machine {
    /// Marks a framework that subscribed for the first time as a newcomer.
    pub(crate) fn mark_newcomer(&mut self, framework_id: &FrameworkId) {
        let until = self.now + self.config.allocator.allocation_interval;
        self.allocator.set_newcomer(framework_id, true);
        self.idle_offers
            .newcomers
            .insert(framework_id.clone(), until);
    }

    /// Gives newcomers normal priority once their allocation interval has passed.
    pub(crate) fn expire_newcomers(&mut self) {
        let now = self.now;
        let is_expired = |_: &FrameworkId, until: &mut Instant| *until <= now;
        let expired = self.idle_offers.newcomers.extract_if(.., is_expired);
        for (framework_id, _) in expired {
            self.allocator.set_newcomer(&framework_id, false);
        }
    }

    /// Records that the framework responded to offers, whether in time or late.
    pub(crate) fn record_offer_response(
        &mut self,
        framework_id: &FrameworkId,
        offer_ids: &[OfferId],
    ) {
        for offer_id in offer_ids {
            let number = self.parse_offer_number(offer_id);
            let rescinded = number.and_then(|it| self.idle_offers.rescinded.get(&it));
            // A late response extends the timeout: some frameworks process all their offers in a
            // batch every few seconds.
            if let Some((_, made_at)) = rescinded.filter(|(holder, _)| holder == framework_id) {
                let made_at = *made_at;
                let latency = ((self.now - made_at) * 2).min(MAX_IDLE_TIMEOUT);
                let timeout = self.idle_offers.idle_timeouts.entry(framework_id.clone());
                let timeout = timeout.or_default();
                *timeout = latency.max(*timeout);
            }
        }
        if self.idle_offers.newcomers.remove(framework_id).is_some() {
            self.allocator.set_newcomer(framework_id, false);
        }
        if self.idle_offers.dormant.remove(framework_id).is_some() {
            self.allocator.set_dormant(framework_id, false);
            self.allocation_schedule.trigger(self.now);
        }
        if !self.idle_offers.responsive.contains(framework_id) {
            self.idle_offers.responsive.insert(framework_id.clone());
        }
    }

    /// Rescinds idle offers that a starved framework would take. Called after each allocation
    /// cycle.
    pub(crate) fn rescind_idle_offers(&mut self) {
        if self.now < self.idle_offers.next_scan_at {
            self.idle_offers.is_scan_pending = !self.offers.is_empty();
            return;
        }
        self.expire_dormancy();
        self.idle_offers.is_scan_pending = false;
        if self.offers.is_empty() || !self.allocator.has_non_dormant_demand() {
            return;
        }
        let interval = self.config.allocator.allocation_interval;
        self.idle_offers.next_scan_at = self.now + interval / MAX_SCANS_PER_INTERVAL;
        let offers = &self.offers;
        let mut starved = self
            .allocator
            .starved_frameworks(|id| !offers.has_offer_for(id));
        if starved.is_empty() {
            return;
        }
        self.idle_offers.is_scan_pending = true;
        // Timeout for unresponsive frameworks; responsive ones get a full interval.
        let base_timeout = starved.idle_offer_timeout(interval, self.offers.len());
        let numbers = self
            .offers
            .numbers_after(self.idle_offers.cursor, MAX_OFFERS_PER_SCAN);
        self.idle_offers.cursor = match numbers.len() {
            MAX_OFFERS_PER_SCAN => numbers.last().copied().unwrap_or(0),
            _ => 0,
        };
        let mut budget = MAX_FRAMEWORK_CHECKS_PER_SCAN;
        for number in numbers {
            if starved.is_empty() || budget == 0 {
                break;
            }
            let Some(offer) = self.offers.get(number) else {
                continue;
            };
            let timeout = match self.idle_offers.responsive.contains(&offer.framework_id) {
                true => interval,
                false => base_timeout,
            };
            let extended_timeout = self.idle_offers.idle_timeouts.get(&offer.framework_id);
            let timeout = timeout.max(extended_timeout.copied().unwrap_or_default());
            // Never rescind the remainder of a batched ACCEPT in progress.
            if self.now < offer.made_at + timeout || offer.original_resources.is_some() {
                continue;
            }
            let recipient = self.allocator.find_starved_recipient(
                self.now,
                &offer.agent_id,
                (&offer.framework_id, &offer.role),
                &offer.resources,
                &mut starved,
                &mut budget,
            );
            if recipient.is_some() {
                let holder = offer.framework_id.clone();
                let rescinded = (holder.clone(), offer.made_at);
                self.idle_offers.rescinded.insert(number, rescinded);
                if self.idle_offers.rescinded.len() > MAX_TRACKED_RESCINDS {
                    self.idle_offers.rescinded.pop_first();
                }
                self.counters.increment(Counter::IdleOffersRescinded);
                self.rescind_offer(number);
                self.make_dormant(&holder);
            }
        }
    }

    fn make_dormant(&mut self, framework_id: &FrameworkId) {
        self.idle_offers.responsive.remove(framework_id);
        let previous = self.idle_offers.dormant.get(framework_id);
        if previous.is_some_and(|(until, _)| *until > self.now) {
            return;
        }
        let doublings = previous.map_or(0, |(_, doublings)| (doublings + 1).min(MAX_DOUBLINGS));
        let until = self.now + INITIAL_DORMANCY * (1 << doublings);
        self.idle_offers
            .dormant
            .insert(framework_id.clone(), (until, doublings));
        self.allocator.set_dormant(framework_id, true);
    }

    /// Ends expired dormancies. Each is remembered for the same duration again, so that a repeat
    /// doubles it.
    fn expire_dormancy(&mut self) {
        let (now, state) = (self.now, &self.state);
        let mut expired = Vec::new();
        self.idle_offers
            .dormant
            .retain(|framework_id, (until, doublings)| {
                let is_live = state
                    .framework(framework_id)
                    .is_some_and(|record| !record.completed);
                if is_live && *until <= now {
                    expired.push(framework_id.clone());
                }
                is_live && *until + INITIAL_DORMANCY * (1 << *doublings) > now
            });
        let is_live =
            |it: &FrameworkId| state.framework(it).is_some_and(|record| !record.completed);
        self.idle_offers.responsive.retain(is_live);
        self.idle_offers.idle_timeouts.retain(|it, _| is_live(it));
        for framework_id in expired {
            self.allocator.set_dormant(&framework_id, false);
        }
    }
}
