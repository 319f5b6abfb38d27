//! Finds room for gangs.
//!
//! A waiting gang declines offers like any run, but remembers what each agent had free. When that
//! adds up to all members, it revives its role and keeps the offers for a moment, until all have
//! arrived. Only one gang does so at a time. Until then, its role's hold covers several agents.
//!
//! While other frameworks have offers, an agent's room arrives in pieces that never add up. So an
//! overdue gang also collects now and then without having seen enough.

use super::{
    ChronosScheduler,
    demand::{DeclineReason, DemandKey, RunDemand},
    fair_order::Turn,
    holds::{Backfill, HeldAgent, RoleHold},
    placement::{OpenOffer, RoleOffers, Search},
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
    time::Duration,
};
use tepui_framework_machine::{
    Instant,
    offer_matching::{OfferMatch, OfferRemainder},
};
use tepui_workload::{placement::BETTER_OFFER_WAIT, room::Room};

/// How long offers are kept without progress. The master counts them as idle after a second.
const COLLECTION_TIME: Duration = Duration::from_millis(500);
/// A hold ends if its room has seemed free for this long, and the gang has not started: the agents
/// lack ports, a quota is in the way, or others have taken the room. A pause follows.
const LAUNCH_TIME: Duration = Duration::from_secs(15);
const HOLD_PAUSE: Duration = Duration::from_secs(60);
/// The least time between two collections of a gang that has not seen enough room.
const GUESS_INTERVAL: Duration = Duration::from_secs(15);
/// With more agents than this, the held ones are chosen anew only once in each interval.
const MAX_AGENTS_PER_STEP: usize = 64;
const PLAN_INTERVAL: Duration = Duration::from_secs(1);

/// What the waiting gangs know of the cluster.
#[derive(Debug, Default)]
pub(super) struct Gangs {
    pub rooms: BTreeMap<DemandKey, GangRoom>,
    collection: Option<Collection>,
    /// The offers that are kept for the collection.
    pub offers: Vec<OfferRemainder>,
}

/// The wait of one gang for offers that it expects.
#[derive(Debug)]
struct Collection {
    demand: DemandKey,
    until: Instant,
    /// The most members that its offers have had room for.
    slots: u32,
    /// Whether it began although the known room was too small.
    is_guess: bool,
}

/// The room for the gangs of one demand.
#[derive(Debug, Default)]
pub(super) struct GangRoom {
    /// The suitable agents, as of their last offers.
    agents: BTreeMap<String, KnownAgent>,
    /// The sum of their slots.
    slots: u32,
    /// The number of members for which each agent is held.
    held: BTreeMap<String, u32>,
    /// When those agents were chosen, and the forecast for all of them if there were enough.
    plan: Option<(Instant, Option<Backfill>)>,
    /// A collection that fails is followed by a pause.
    paused_until: Instant,
    /// The earliest time of the next collection that is a guess.
    guess_at: Instant,
    /// Since when all held room has seemed free.
    free_since: Option<Instant>,
}

#[derive(Debug, Default)]
struct KnownAgent {
    hostname: String,
    free: Room,
    /// The number of members that could start on it.
    slots: u32,
}

impl OpenOffer {
    /// Returns how many members could start on it, or `None` if the agent is unsuitable.
    fn slots(&self, demand: &RunDemand, duration: Option<Duration>) -> Option<u32> {
        let mismatch = self
            .remainder
            .mismatch_reason(&demand.resources, &demand.constraint_tracker);
        if let Some(reason) = mismatch {
            return reason.lacking_resource().map(|_| 0);
        }
        let fits = |members: &u32| {
            let room = Room::from(&demand.resources) * *members;
            self.agent.free.covers(room) && self.holds.iter().all(|it| it.admits(room, duration))
        };
        Some((1..=demand.key.gang_size?).take_while(fits).count() as u32)
    }
}

impl GangRoom {
    /// Replaces what is known of the offers' agents. An agent may have several offers.
    fn observe(&mut self, demand: &RunDemand, duration: Option<Duration>, offers: &[OpenOffer]) {
        let offers = offers
            .iter()
            .filter(|it| it.remainder.role.as_str() == demand.key.role);
        for offer in offers.clone() {
            let known = self.agents.remove(&offer.remainder.agent_id.value);
            self.slots -= known.map_or(0, |it| it.slots);
        }
        for (offer, slots) in offers.filter_map(|it| Some((it, it.slots(demand, duration)?))) {
            let known = self
                .agents
                .entry(offer.remainder.agent_id.value.clone())
                .or_default();
            known.hostname = offer.remainder.agent.hostname.to_string();
            (known.free, known.slots) = (known.free + offer.agent.free, known.slots + slots);
            self.slots += slots;
        }
    }

    /// Gives up a hold whose free room did not lead to a launch, and pauses holds after it. Returns
    /// whether they are paused.
    fn update_pause(&mut self, needs: Room, now: Instant) -> bool {
        if let Some(end) = self
            .free_since
            .map(|it| it + LAUNCH_TIME)
            .filter(|it| *it <= now)
        {
            if self.plan.take().is_some() {
                self.held.clear();
                self.agents
                    .retain(|_, it| it.slots > 0 || !it.free.covers(needs));
            }
            return self
                .free_since
                .take_if(|_| end + HOLD_PAUSE <= now)
                .is_none();
        }
        let is_free = |(id, members): (&String, &u32)| {
            self.agents
                .get(id)
                .is_some_and(|it| it.free.covers(needs * *members))
        };
        let is_all_free = !self.held.is_empty() && self.held.iter().all(is_free);
        self.free_since = is_all_free.then(|| self.free_since.unwrap_or(now));
        false
    }

    /// Subtracts what later runs have taken from an offer since it was observed.
    fn record_use(&mut self, needs: Room, agent_id: &str, used: Room) {
        if let Some(known) = self.agents.get_mut(agent_id) {
            known.free = known.free - used;
            while known.slots > 0 && !known.free.covers(needs * known.slots) {
                (known.slots, self.slots) = (known.slots - 1, self.slots - 1);
            }
        }
    }
}

impl Gangs {
    pub fn next_deadline(&self) -> Option<Instant> {
        self.collection.as_ref().map(|it| it.until)
    }

    /// Records a task of size `used` on each of the offers. `observers` are the gangs that have seen
    /// these offers already, with the size of a member.
    pub fn record_launch<'a>(
        &mut self,
        demand: &DemandKey,
        used: Room,
        observers: &[(&DemandKey, Room)],
        offers: impl Iterator<Item = &'a OpenOffer>,
    ) {
        self.collection.take_if(|it| it.demand == *demand);
        if let Some(room) = self.rooms.get_mut(demand) {
            (room.plan, room.free_since) = (None, None);
        }
        for offer in offers {
            for (key, needs) in observers {
                if let Some(room) = self.rooms.get_mut(key) {
                    room.record_use(*needs, &offer.remainder.agent_id.value, used);
                }
            }
        }
    }

    /// Records that a gang does not fit the offers, and keeps them if the rest is probably free.
    /// Returns whether its role must be revived.
    pub fn collect(
        &mut self,
        search: &mut Search<'_>,
        turn: &Turn<'_>,
        offers: &mut [OpenOffer],
        now: Instant,
    ) -> bool {
        let (demand, key, duration) = (search.demand, &search.demand.key, turn.lane.duration);
        let room = self.rooms.entry(key.clone()).or_default();
        room.observe(demand, duration, offers);
        if room.slots > 0 {
            search.declines = [(DeclineReason::Gang, room.agents.len() as u32)].into();
        }
        // The end of a hold does not lift a filter.
        for offer in offers.iter_mut().filter(|it| !it.holds.is_empty()) {
            offer.is_deferred |= offer.agent.free.covers(search.needs);
        }
        let is_new = self.collection.is_none() && room.paused_until <= now;
        let is_guess = Some(room.slots) < key.gang_size;
        if is_guess {
            let is_partial = |offer: &OpenOffer| offer.remainder.hints.agents.is_some();
            let may_guess = turn.is_overdue && room.slots > 0 && offers.iter().any(is_partial);
            let running = self.collection.as_ref();
            if is_new && may_guess && room.guess_at <= now {
                room.guess_at = now + GUESS_INTERVAL;
            } else if !running.is_some_and(|running| running.is_guess && running.demand == *key) {
                return false;
            }
        }
        if is_new {
            self.collection = Some(Collection {
                demand: key.clone(),
                until: now + COLLECTION_TIME,
                slots: 0,
                is_guess,
            });
        }
        let (own, mut total) = (self.collection.as_mut().filter(|it| it.demand == *key), 0);
        for offer in offers {
            let slots = offer.slots(demand, duration).unwrap_or(0);
            total += slots;
            offer.is_deferred |= slots > 0;
            if slots > 0 && own.is_some() {
                offer.is_kept = true;
                offer
                    .holds
                    .push(Backfill::beside(search.needs * slots, offer.agent.free));
            }
        }
        if let Some(own) = own.filter(|it| it.slots < total && Some(it.slots) < key.gang_size) {
            (own.slots, own.until) = (total, now + COLLECTION_TIME);
        }
        is_new
    }

    /// Ends a collection whose time is up, and returns its offers. The room that was not offered
    /// counts again with its next offer.
    pub fn expire(&mut self, now: Instant) -> Vec<OfferRemainder> {
        if self.next_deadline().is_some_and(|it| it > now) {
            return Vec::new();
        }
        if let Some(room) = self
            .collection
            .take()
            .and_then(|it| self.rooms.get_mut(&it.demand))
        {
            let offered = BTreeSet::from_iter(self.offers.iter().map(|it| &it.agent_id.value));
            for (_, known) in room
                .agents
                .iter_mut()
                .filter(|(id, _)| !offered.contains(id))
            {
                room.slots -= std::mem::take(&mut known.slots);
            }
            room.paused_until = now + 2 * BETTER_OFFER_WAIT;
        }
        std::mem::take(&mut self.offers)
    }
}

impl ChronosScheduler {
    /// Places all `size` members, or none.
    pub(super) fn place_gang(
        &self,
        size: u32,
        turn: &Turn<'_>,
        search: &mut Search<'_>,
        role: &RoleOffers,
        offers: &mut [OpenOffer],
    ) -> Vec<(usize, OfferMatch)> {
        let slots = offers
            .iter()
            .filter_map(|it| it.slots(search.demand, turn.lane.duration));
        // With no room at all, the search only finds the reasons.
        if (1..size).contains(&slots.sum()) {
            return Vec::new();
        }
        let before = offers.to_vec();
        let members = (0..size).map_while(|_| self.place_run(turn, search, role, offers));
        let mut members = Vec::from_iter(members);
        if (1..size as usize).contains(&members.len()) {
            // An agent has room for more members than it has ports.
            for (index, _) in members.drain(..) {
                offers[index] = before[index].clone();
            }
            search.candidates = None;
        }
        // Neighboring indexes share a host.
        members.sort_by_key(|(index, _)| *index);
        members
    }

    /// Holds the agents on which the end of the role's own runs makes room for all members soonest.
    /// Returns the first of them.
    pub(super) fn hold_gang_room(
        &self,
        turn: &Turn<'_>,
        search: &Search<'_>,
        hold: &mut RoleHold,
        room: &mut GangRoom,
        offers: &mut [OpenOffer],
    ) -> Option<HeldAgent> {
        let (key, now) = (&search.demand.key, self.now.monotonic);
        if self.unplaceable.contains_key(&*turn.run.job) || room.update_pause(search.needs, now) {
            return None;
        }
        let placed = offers.iter().filter(|it| !it.placed.is_empty());
        let placed = placed.map(|it| (it.remainder.agent_id.value.clone(), it.placed.clone()));
        let placed = BTreeMap::from_iter(placed);
        let forecast = |id: &String, members: u32| {
            let tasks = self
                .usage
                .tasks_on(id)
                .chain(placed.get(id).into_iter().flatten());
            let own = tasks.filter(|it| it.owner.0 == key.role);
            Backfill::forecast(
                search.needs * members,
                room.agents.get(id)?.free,
                own,
                self.now.wall,
            )
        };
        if room.agents.len() <= MAX_AGENTS_PER_STEP
            || room.plan.is_none_or(|(at, _)| at + PLAN_INTERVAL <= now)
        {
            let rank = |id, members| {
                let is_held = room.held.get(id).is_some_and(|it| *it >= members);
                let cost = forecast(id, members)?.cost(hold.is_blind() && is_held);
                Some(Reverse((cost, !is_held, id, members)))
            };
            let mut soonest =
                BinaryHeap::from_iter(room.agents.keys().filter_map(|it| rank(it, 1)));
            let held = (0..key.gang_size?).map(|_| {
                let Reverse((.., id, members)) = soonest.pop()?;
                soonest.extend(rank(id, members + 1));
                Some((id.clone(), members))
            });
            room.held = held.collect::<Option<_>>().unwrap_or_default();
            let forecasts = room
                .held
                .iter()
                .filter_map(|(id, members)| forecast(id, *members));
            room.plan = Some((now, forecasts.reduce(Backfill::along_with)));
        }
        let mut whole = room.plan?.1?;
        hold.try_blind(turn, &mut whole, now, self.usage.patience());
        for offer in offers
            .iter_mut()
            .filter(|it| it.remainder.role.as_str() == key.role)
        {
            let id = &offer.remainder.agent_id.value;
            let own = room.held.get(id).and_then(|members| forecast(id, *members));
            offer.holds.extend(own.map(|it| it.along_with(whole)));
        }
        let (agent_id, known) = room
            .held
            .keys()
            .find_map(|it| room.agents.get_key_value(it))?;
        Some(HeldAgent {
            demand: key.clone(),
            agent_id: agent_id.clone(),
            hostname: known.hostname.clone(),
            free: known.free,
        })
    }
}
