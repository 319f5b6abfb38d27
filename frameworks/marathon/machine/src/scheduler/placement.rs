//! Instances that may be anywhere find a place: one of each app after the other, each on the next agent.

use super::{
    EFFORT, Services, reservations,
    offers::{Hand, with_claim},
    reconcile_instances::instance_id,
};
use crate::{App, Instance, PathId, instance::Reservation};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};
use tepui_driver_machine::offer_matching::{Demand, Placement, Reason};

/// So many instances an offer gets at least if nobody says otherwise, as with Marathon.
const PER_OFFER: usize = 5;

/// So often offers are asked in one step. Whoever was not seated by then is, or is not, with the next.
const QUESTIONS: u32 = 50_000;

/// An app whose instances wait, and where they may still find a place in this step.
struct Guest {
    app: Arc<App>,
    demand: Arc<Demand>,
    way: Way,
    /// Those that a constraint has closed: another instance may open them.
    closed: Vec<usize>,
    /// For the statistics: what became of each offer.
    outcomes: BTreeMap<usize, Result<(), Reason>>,
}

/// Offers in the order in which they are asked: each once, and then those of which there may be more.
struct Way {
    /// Those of the app's role, by their places in the list of all.
    all: Arc<[usize]>,
    first: usize,
    seen: usize,
    again: VecDeque<usize>,
}

impl Iterator for Way {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        if self.seen == self.all.len() {
            return self.again.pop_front();
        }
        self.seen += 1;
        Some(self.all[(self.first + self.seen - 1) % self.all.len()])
    }
}

/// What may still be done in this step.
struct Budget {
    /// Launched with one offer.
    per_offer: usize,
    launches: u32,
    questions: u32,
}

impl Budget {
    fn is_spent(&self) -> bool {
        self.launches == 0 || self.questions == 0
    }
}

impl Services {
    /// Launches all who find a place. Answers whether some could not even look for one.
    pub(super) fn seat(&mut self, hands: &mut [Hand]) -> bool {
        let mut budget = Budget {
            per_offer: self.most_per_offer(hands.len()),
            launches: EFFORT,
            questions: QUESTIONS,
        };
        let mut guests = self.guests(hands);
        while !budget.is_spent()
            && let Some(mut guest) = guests.pop_front()
        {
            if guest.app.daemon && !self.has_room(&guest.app.id, None) {
                // How many agents there are for it is not known before it was on each.
                continue;
            }
            match self.seat_one(&mut guest, hands, &mut budget) {
                true => guests.push_back(guest),
                false => self.count_offers(&guest),
            }
        }
        guests.iter().for_each(|it| self.count_offers(it));
        let is_full = hands.iter().any(|it| it.is_full(budget.per_offer));
        is_full || !guests.is_empty()
    }

    /// How many instances are launched with one offer. What waits is shared among all agents at once:
    /// offer after offer would take longer than the tasks.
    fn most_per_offer(&self, offers: usize) -> usize {
        let share = || {
            let waiting: usize = self.queue.values().map(|it| it.count as usize).sum();
            let agents = self.session.offers.len().max(offers).max(1);
            waiting.div_ceil(agents).max(PER_OFFER)
        };
        self.settings.max_instances_per_offer.unwrap_or_else(share)
    }

    /// Who waits, beginning with anyone, each with the offers for its role, beginning with any.
    fn guests(&mut self, hands: &[Hand]) -> VecDeque<Guest> {
        let mut rooms: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (at, hand) in hands.iter().enumerate() {
            rooms.entry(hand.room.role.as_str()).or_default().push(at);
        }
        let mut guests = VecDeque::new();
        for (role, rooms) in rooms {
            let rooms: Arc<[usize]> = rooms.into();
            for id in self.hunger.apps(role) {
                let Some((app, demand)) = self.demand(&id) else {
                    continue;
                };
                let way = Way {
                    all: rooms.clone(),
                    first: self.ids.draw_below(rooms.len()),
                    seen: 0,
                    again: VecDeque::new(),
                };
                guests.push_back(Guest {
                    app,
                    demand,
                    way,
                    closed: Vec::new(),
                    outcomes: BTreeMap::new(),
                });
            }
        }
        let first = self.ids.draw_below(guests.len());
        guests.rotate_left(first);
        guests
    }

    /// Places one instance of an app. Answers whether there may be a place for another one.
    fn seat_one(&mut self, guest: &mut Guest, hands: &mut [Hand], budget: &mut Budget) -> bool {
        let instance = match guest.app.daemon {
            // It is made when there is a place for it.
            true => None,
            false => match self.next_waiting(&guest.app.id) {
                None => return false,
                instance => instance,
            },
        };
        while let Some(at) = guest.way.next() {
            let hand = &mut hands[at];
            if hand.is_full(budget.per_offer)
                || guest.app.daemon && self.has_one(&guest.app.id, hand)
            {
                continue;
            }
            budget.questions -= 1;
            let (placed, reservation) = self.place(guest, instance.as_deref(), hand);
            let outcome = placed.as_ref().map(|_| ()).map_err(|it| *it);
            guest.outcomes.entry(at).or_insert(outcome);
            let placement = match placed {
                Ok(placement) => placement,
                Err(reason) => {
                    if reason == Reason::UnfulfilledConstraint {
                        guest.closed.push(at);
                    }
                    if budget.questions == 0 {
                        return true;
                    }
                    continue;
                }
            };
            let instance = instance.unwrap_or_else(|| self.make(&guest.app));
            let launched = self.launch(hand, &guest.app, &instance, placement, reservation);
            match launched {
                true => drop(guest.outcomes.insert(at, Ok(()))),
                false => drop(guest.outcomes.remove(&at)),
            }
            if !launched && guest.app.daemon {
                // It was made for this place alone.
                self.forget(&instance.id);
            }
            budget.launches -= u32::from(launched);
            guest.way.again.extend(guest.closed.drain(..));
            guest.way.again.push_back(at);
            return launched;
        }
        false
    }

    /// Whether the agent of an offer has an instance of an app that has one on each.
    fn has_one(&self, app: &PathId, hand: &Hand) -> bool {
        let desk = self.desks.get(app);
        desk.is_some_and(|it| it.homes.contains_key(&hand.room.agent_id.value))
    }

    fn place(
        &mut self,
        guest: &Guest,
        instance: Option<&Instance>,
        hand: &mut Hand,
    ) -> (Result<Placement, Reason>, Option<Reservation>) {
        let Some(desk) = self.desks.get(&guest.app.id) else {
            return (Err(Reason::UnfulfilledRole), None);
        };
        let (Some(instance), Some(claim)) = (instance, &guest.demand.claim) else {
            return (hand.room.place(&guest.demand, &desk.spread), None);
        };
        let (app, now) = (&guest.app, self.now.wall);
        let reservation = reservations::new(app, || self.ids.next(now));
        let owner = reservations::owner(self.session.framework.as_deref(), &instance.id);
        let claim = reservations::own(claim, app, &reservation, owner);
        let demand = with_claim(&guest.demand, claim);
        (hand.room.place(&demand, &desk.spread), Some(reservation))
    }

    /// The next instance of an app that waits and is bound to no place, if there is room for it.
    fn next_waiting(&self, id: &PathId) -> Option<Arc<Instance>> {
        let desk = self.desks.get(id)?;
        let all = desk.roster.waiting_members();
        let mut all = all.filter_map(|it| self.instance(&instance_id(id, it)));
        all.find(|it| it.reservation.is_none() && self.has_room(id, Some(it)))
            .cloned()
    }

    fn count_offers(&mut self, guest: &Guest) {
        let now = self.now.wall;
        let Some(desk) = self.desks.get_mut(&guest.app.id) else {
            return;
        };
        if let Some(errand) = &mut desk.errand {
            errand.has_seen_offers = true;
            self.due.insert(guest.app.id.clone());
        }
        let statistics = &mut desk.offers;
        for outcome in guest.outcomes.values() {
            statistics.processed += 1;
            match outcome {
                Ok(()) => statistics.used_at = Some(now),
                Err(reason) => {
                    statistics.unused += 1;
                    statistics.unused_at = Some(now);
                    statistics.refusals[*reason as usize] += 1;
                }
            }
        }
        self.queue(&guest.app.id);
    }
}
