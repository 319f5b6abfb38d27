//! Offers that lie while somebody else could use them.
//!
//! A framework may hold an offer for as long as it likes as long as nobody else has a use for it.
//! When a framework that wants offers has none, offers that lie are looked through, the oldest
//! first: one that somebody who waits would take is rescinded, and who held it is **dormant** from
//! then on - served after all others - until it answers an offer, or a while has passed. So
//! frameworks that neither accept nor decline hold what nobody else wants, and no more.
//! (`docs/decisions/0007-offers-that-lie.md`; `--offer_timeout` rescinds by age alone, as in
//! Mesos.)
//!
//! A framework that subscribes for the first time holds nothing yet, so by fairness alone it comes first in each
//! of its roles, and one that comes and goes again and again would keep everything from all others. It is therefore
//! served after them until it has answered an offer, for an allocation interval at most.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use tepui_allocator::MAX_SCANS_PER_INTERVAL;
use tepui_model::id::{FrameworkId, OfferId};
use tepui_model::time::Instant;

use crate::counters::Counter;
use crate::machine::Machine;

/// Offers looked at in one look; the next one goes on behind them.
const MAX_OFFERS_PER_SCAN: usize = 1024;

/// Frameworks asked in one look whether they would take something: about a millisecond.
const MAX_FRAMEWORK_CHECKS_PER_SCAN: usize = 2048;

/// How long a framework is dormant that does not answer; twice as long each further time.
const INITIAL_DORMANCY: Duration = Duration::from_secs(60);

/// A framework that answers, but slowly, has twice the time that it took, and no more than this.
const MAX_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Offers that were taken back last, of which a late answer is known.
const MAX_TRACKED_RESCINDS: usize = 1024;

/// Doublings of that.
const MAX_DOUBLINGS: u32 = 6;

/// Who lets offers lie.
#[derive(Debug)]
pub(crate) struct IdleOffers {
    /// Not before.
    next_scan_at: Instant,
    /// Somebody waited at the last look, or something happened since: another one is due then.
    is_scan_pending: bool,
    /// The last offer that was looked at, when there were too many for one look.
    cursor: u64,
    /// Until when, and how often in a row.
    dormant: BTreeMap<FrameworkId, (Instant, u32)>,
    /// Offers that were taken back: whose, and when they were made.
    rescinded: BTreeMap<u64, (FrameworkId, Instant)>,
    /// How long an offer to frameworks lies that have answered too late.
    idle_timeouts: BTreeMap<FrameworkId, Duration>,
    /// Frameworks that answered an offer since they were last dormant.
    responsive: BTreeSet<FrameworkId>,
    /// Frameworks that came a moment ago and have answered nothing, and until when that counts.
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

    /// When to look again; none while nobody waits.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.is_scan_pending.then_some(self.next_scan_at)
    }
}

impl Machine {
    /// The framework was never here before.
    pub(crate) fn mark_newcomer(&mut self, framework_id: &FrameworkId) {
        let until = self.now + self.config.allocator.allocation_interval;
        self.allocator.set_newcomer(framework_id, true);
        self.idle_offers
            .newcomers
            .insert(framework_id.clone(), until);
    }

    /// Who has waited for long enough is served as everybody.
    pub(crate) fn expire_newcomers(&mut self) {
        let now = self.now;
        let is_expired = |_: &FrameworkId, until: &mut Instant| *until <= now;
        let expired = self.idle_offers.newcomers.extract_if(.., is_expired);
        for (framework_id, _) in expired {
            self.allocator.set_newcomer(&framework_id, false);
        }
    }

    /// The framework answered an offer, in time or not.
    pub(crate) fn record_offer_response(
        &mut self,
        framework_id: &FrameworkId,
        offer_ids: &[OfferId],
    ) {
        for offer_id in offer_ids {
            let number = self.parse_offer_number(offer_id);
            let rescinded = number.and_then(|it| self.idle_offers.rescinded.get(&it));
            // Some decide about all that they were offered every few seconds.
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

    /// After a cycle: rescinds what lies and somebody who waits would take.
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
        // Who is known to answer has a whole interval.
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
            // What an ACCEPT still works on is its own.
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

    /// Those whose time is over have another chance, but are remembered for as long again.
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
