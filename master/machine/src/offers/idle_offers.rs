//! Rescinds idle offers while other frameworks are starved.
//!
//! A framework may hold an offer indefinitely if no other framework can use it. An idle offer is
//! rescinded soon for stated demand ([`super::room_search`]), and after `--idle_offer_timeout` for a
//! framework whose [turn](super::offer_turns) it is. Its holder becomes **dormant**, which means it
//! is served after all others, until it responds to an offer or a timeout expires. See
//! `docs/internals/decisions/0007-rescind-idle-offers.md`. In contrast, `--offer_timeout` rescinds
//! by age alone, as in Mesos.
//!
//! A newly subscribed framework holds nothing, so DRF puts it first in each of its roles. A client
//! that keeps subscribing new frameworks could thus starve all others. A newcomer is therefore
//! served last until it responds to an offer, for at most one allocation interval.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use tepui_allocator::{Claim, MAX_SCANS_PER_INTERVAL, StarvedFrameworks};
use tepui_model::id::{FrameworkId, OfferId};
use tepui_model::time::Instant;

use crate::counters::Counter;
use crate::machine::Machine;
use crate::offers::claims::unreserved_amounts;
use crate::offers::offer_table::OutstandingOffer;
use crate::offers::offer_turns::OfferTurns;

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

/// How long a framework may collect offers within its fair share, in idle offer timeouts.
const COLLECTION_TIMEOUTS: u32 = 30;

/// Tracks frameworks that leave offers idle.
#[derive(Debug)]
pub(crate) struct IdleOffers {
    /// Earliest time of the next scan.
    next_scan_at: Instant,
    /// Whether a scan is due at `next_scan_at`: the last one left work, or something has changed
    /// since.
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
    turns: OfferTurns,
}

impl IdleOffers {
    pub(crate) fn new(now: Instant, timeout: Duration) -> IdleOffers {
        IdleOffers {
            next_scan_at: now,
            is_scan_pending: false,
            cursor: 0,
            dormant: BTreeMap::new(),
            rescinded: BTreeMap::new(),
            idle_timeouts: BTreeMap::new(),
            responsive: BTreeSet::new(),
            newcomers: BTreeMap::new(),
            turns: OfferTurns::new(timeout),
        }
    }

    /// Returns the time of the next scan, or `None` if it follows the next allocation cycle.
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

    /// Records whether a framework used an offer. Returns the filter for what it left: an offer that
    /// was taken from another framework in vain must get back to that one.
    pub(crate) fn record_offer_use(
        &mut self,
        offer: &OutstandingOffer,
        is_used: bool,
        refuse_for: Option<Duration>,
    ) -> Option<Duration> {
        let turns = &mut self.idle_offers.turns;
        if is_used {
            turns.on_used(&offer.framework_id);
        } else if turns.on_declined(&offer.framework_id, &offer.agent_id, self.now) {
            return refuse_for.max(Some(self.config.allocator.allocation_interval));
        }
        refuse_for
    }

    /// Returns whether an offer is older than `timeout` and than its holder's usual response time.
    /// The remainder of a batched ACCEPT in progress is never idle.
    fn is_idle_for(&self, offer: &OutstandingOffer, timeout: Duration) -> bool {
        let extended = self.idle_offers.idle_timeouts.get(&offer.framework_id);
        let timeout = timeout.max(extended.copied().unwrap_or_default());
        offer.made_at + timeout <= self.now && offer.original_resources.is_none()
    }

    /// Returns whether a framework that answers promptly would have answered the offer by now.
    pub(crate) fn is_unanswered(&self, offer: &OutstandingOffer) -> bool {
        self.is_idle_for(offer, self.config.allocator.allocation_interval)
    }

    /// Returns whether an offer may be rescinded for the stated demand of `other`.
    pub(crate) fn yields_to_demand(&self, offer: &OutstandingOffer, other: &FrameworkId) -> bool {
        !self.config.idle_offer_timeout.is_zero()
            && self.is_unanswered(offer)
            && !self.is_being_collected(offer, other)
    }

    /// Returns whether the holder may keep an offer because its share, including its offers, is
    /// smaller than that of `other`. A framework that has hoarded before may not, and urgent demand
    /// waits for one timeout only.
    fn is_being_collected(&self, offer: &OutstandingOffer, other: &FrameworkId) -> bool {
        let timeouts = if self.demands.is_urgent(other) {
            1
        } else {
            COLLECTION_TIMEOUTS
        };
        !self.is_idle_for(
            offer,
            self.config.idle_offer_timeout.saturating_mul(timeouts),
        ) && !self.idle_offers.dormant.contains_key(&offer.framework_id)
            && !self.yields_to_gang(&offer.framework_id, &offer.agent_id)
            && self
                .allocator
                .is_served_before((&offer.framework_id, &offer.role), other)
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
        let timeout = self.config.idle_offer_timeout;
        if timeout.is_zero() || self.offers.is_empty() || !self.allocator.has_non_dormant_demand() {
            return;
        }
        let interval = self.config.allocator.allocation_interval;
        self.idle_offers.next_scan_at = self.now + interval / MAX_SCANS_PER_INTERVAL;
        let (offers, turns) = (&self.offers, &mut self.idle_offers.turns);
        let is_starved =
            |id: &FrameworkId| turns.has_turn(id, self.now) && !offers.has_offer_for(id);
        let starved = self.allocator.starved_frameworks(is_starved);
        if !starved.is_empty() {
            self.rescind_for_starved(starved);
        }
        self.break_collection_deadlock();
    }

    fn rescind_for_starved(&mut self, mut starved: StarvedFrameworks) {
        let full_timeout = self.config.idle_offer_timeout;
        let short_timeout = starved.idle_offer_timeout(full_timeout, self.offers.len());
        let numbers = self
            .offers
            .numbers_after(self.idle_offers.cursor, MAX_OFFERS_PER_SCAN);
        self.idle_offers.cursor = match numbers.len() {
            MAX_OFFERS_PER_SCAN => numbers.last().copied().unwrap_or(0),
            _ => 0,
        };
        // Otherwise the scan after the next periodic cycle is soon enough.
        self.idle_offers.is_scan_pending =
            short_timeout < full_timeout || self.idle_offers.cursor > 0;
        self.allocator.update_shares();
        let mut budget = MAX_FRAMEWORK_CHECKS_PER_SCAN;
        for number in numbers {
            if starved.is_empty() || budget == 0 {
                break;
            }
            let is_idle = |it: &&OutstandingOffer| {
                let is_responsive = self.idle_offers.responsive.contains(&it.framework_id);
                self.is_idle_for(
                    it,
                    if is_responsive {
                        full_timeout
                    } else {
                        short_timeout
                    },
                )
            };
            let Some(offer) = self.offers.get(number).filter(is_idle).cloned() else {
                continue;
            };
            let mut others = starved.clone();
            while let Some(recipient) = self.find_recipient(&offer, &mut others, &mut budget) {
                if !self.is_being_collected(&offer, &recipient) {
                    self.rescind_idle_offer(number);
                    starved = others;
                    break;
                }
            }
        }
    }

    /// Frameworks that each hold a part of what they need would wait forever. So among those that
    /// have had no new offer for the timeout, one whose turn it is gets the offers of the others.
    fn break_collection_deadlock(&mut self) {
        let newest = self.offers.newest_by_framework();
        let stuck = newest.filter(|it| self.is_idle_for(it, self.config.idle_offer_timeout));
        let stuck: Vec<_> = stuck
            .map(|it| (it.framework_id.clone(), it.role.clone()))
            .collect();
        if stuck.len() < 2 {
            return;
        }
        let IdleOffers { turns, dormant, .. } = &mut self.idle_offers;
        let is_awake = |id| dormant.get(id).is_none_or(|(until, _)| *until <= self.now);
        let mut awake = stuck.iter().filter(|(id, _)| is_awake(id));
        let Some((collector, role)) = awake.find(|(id, _)| turns.spend_turn(id, self.now)) else {
            return;
        };
        let only_collector = self.allocator.starved_frameworks(|id| id == collector);
        let others = stuck.iter().filter(|(id, _)| id != collector);
        let numbers = others.flat_map(|(id, _)| self.offers.numbers_for_framework(id));
        let mut budget = MAX_FRAMEWORK_CHECKS_PER_SCAN;
        for number in Vec::from_iter(numbers.take(MAX_OFFERS_PER_SCAN)) {
            if let Some(offer) = self.offers.get(number).cloned()
                && offer.original_resources.is_none()
                && (self.find_recipient(&offer, &mut only_collector.clone(), &mut budget)).is_some()
            {
                self.take_offer_back(number);
                self.idle_offers
                    .turns
                    .postpone(&offer.framework_id, self.now);
                let room = Claim {
                    framework: collector.clone(),
                    role: role.clone(),
                    amounts: unreserved_amounts(&offer.resources),
                };
                self.keep_room(&offer.agent_id, room);
            }
        }
    }

    /// Removes from `starved` and returns a framework that would be offered the offer's resources.
    fn find_recipient(
        &mut self,
        offer: &OutstandingOffer,
        starved: &mut StarvedFrameworks,
        budget: &mut usize,
    ) -> Option<FrameworkId> {
        let holder = (&offer.framework_id, &offer.role);
        self.allocator.find_starved_recipient(
            &offer.agent_id,
            holder,
            &offer.resources,
            starved,
            budget,
        )
    }

    /// Rescinds an idle offer, and makes its holder dormant.
    pub(crate) fn rescind_idle_offer(&mut self, number: u64) {
        if let Some(holder) = self.take_offer_back(number) {
            self.make_dormant(&holder);
        }
    }

    /// Rescinds an idle offer, and returns its holder.
    fn take_offer_back(&mut self, number: u64) -> Option<FrameworkId> {
        let offer = self.offers.get(number)?;
        let holder = offer.framework_id.clone();
        self.idle_offers
            .turns
            .on_rescinded(&offer.agent_id, self.now);
        self.idle_offers
            .rescinded
            .insert(number, (holder.clone(), offer.made_at));
        if self.idle_offers.rescinded.len() > MAX_TRACKED_RESCINDS {
            self.idle_offers.rescinded.pop_first();
        }
        self.counters.increment(Counter::IdleOffersRescinded);
        self.rescind_offer(number);
        Some(holder)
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
        self.idle_offers.turns.prune(now, is_live);
        self.idle_offers.idle_timeouts.retain(|it, _| is_live(it));
        for framework_id in expired {
            self.allocator.set_dormant(&framework_id, false);
        }
    }
}
