//! Instances that may be anywhere find a place: one of each app after the other, each on the next agent.

use super::{
    MAX_OPERATIONS_PER_STEP, MarathonScheduler,
    offers::{OfferInUse, with_reservation},
    reconcile_instances::instance_id,
    reservations,
};
use crate::{App, Instance, PathId, instance::Reservation};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};
use tepui_driver_machine::offer_matching::{MismatchReason, OfferMatch, ResourceRequirements};

/// So many instances an offer gets at least if nobody says otherwise, as with Marathon.
const MIN_INSTANCES_PER_OFFER: usize = 5;

/// So often offers are asked in one step. Whoever was not seated by then is, or is not, with the next.
const MAX_MATCH_ATTEMPTS: u32 = 50_000;

/// An app whose instances wait, and where they may still find a place in this step.
struct PendingApp {
    app: Arc<App>,
    requirements: Arc<ResourceRequirements>,
    offer_cursor: OfferCursor,
    /// Those that a constraint has closed: another instance may open them.
    blocked_by_constraint: Vec<usize>,
    /// For the statistics: what became of each offer.
    outcomes: BTreeMap<usize, Result<(), MismatchReason>>,
}

/// Offers in the order in which they are asked: each once, and then those of which there may be more.
struct OfferCursor {
    /// Those of the app's role, by their places in the list of all.
    offer_indices: Arc<[usize]>,
    start: usize,
    visited: usize,
    retry: VecDeque<usize>,
}

impl Iterator for OfferCursor {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        if self.visited == self.offer_indices.len() {
            return self.retry.pop_front();
        }
        self.visited += 1;
        Some(self.offer_indices[(self.start + self.visited - 1) % self.offer_indices.len()])
    }
}

/// What may still be done in this step.
struct PlacementBudget {
    /// Launched with one offer.
    max_per_offer: usize,
    launches: u32,
    match_attempts: u32,
}

impl PlacementBudget {
    fn is_exhausted(&self) -> bool {
        self.launches == 0 || self.match_attempts == 0
    }
}

impl MarathonScheduler {
    /// Launches all who find a place. Answers whether some could not even look for one.
    pub(super) fn place_waiting_instances(&mut self, offers: &mut [OfferInUse]) -> bool {
        let mut budget = PlacementBudget {
            max_per_offer: self.max_launches_per_offer(offers.len()),
            launches: MAX_OPERATIONS_PER_STEP,
            match_attempts: MAX_MATCH_ATTEMPTS,
        };
        let mut pending_apps = self.pending_apps(offers);
        while !budget.is_exhausted()
            && let Some(mut pending) = pending_apps.pop_front()
        {
            if pending.app.daemon && !self.has_quota_for_launch(&pending.app.id, None) {
                // How many agents there are for it is not known before it was on each.
                continue;
            }
            match self.place_next_instance(&mut pending, offers, &mut budget) {
                true => pending_apps.push_back(pending),
                false => self.record_offer_statistics(&pending),
            }
        }
        pending_apps
            .iter()
            .for_each(|it| self.record_offer_statistics(it));
        let is_full = offers.iter().any(|it| it.is_full(budget.max_per_offer));
        is_full || !pending_apps.is_empty()
    }

    /// How many instances are launched with one offer. What waits is shared among all agents at once:
    /// offer after offer would take longer than the tasks.
    fn max_launches_per_offer(&self, offer_count: usize) -> usize {
        let share = || {
            let waiting: usize = self.queued_apps.values().map(|it| it.count as usize).sum();
            let agents = self.session.last_offers.len().max(offer_count).max(1);
            waiting.div_ceil(agents).max(MIN_INSTANCES_PER_OFFER)
        };
        self.settings.max_instances_per_offer.unwrap_or_else(share)
    }

    /// Who waits, beginning with anyone, each with the offers for its role, beginning with any.
    fn pending_apps(&mut self, offers: &[OfferInUse]) -> VecDeque<PendingApp> {
        let mut offer_indices: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, offer) in offers.iter().enumerate() {
            offer_indices
                .entry(offer.remainder.role.as_str())
                .or_default()
                .push(index);
        }
        let mut pending_apps = VecDeque::new();
        for (role, offer_indices) in offer_indices {
            let offer_indices: Arc<[usize]> = offer_indices.into();
            for id in self.launch_queue.apps(role) {
                let Some((app, requirements)) = self.launch_requirements(&id) else {
                    continue;
                };
                let offer_cursor = OfferCursor {
                    offer_indices: offer_indices.clone(),
                    start: self.ids.random_index(offer_indices.len()),
                    visited: 0,
                    retry: VecDeque::new(),
                };
                pending_apps.push_back(PendingApp {
                    app,
                    requirements,
                    offer_cursor,
                    blocked_by_constraint: Vec::new(),
                    outcomes: BTreeMap::new(),
                });
            }
        }
        let first = self.ids.random_index(pending_apps.len());
        pending_apps.rotate_left(first);
        pending_apps
    }

    /// Places one instance of an app. Answers whether there may be a place for another one.
    fn place_next_instance(
        &mut self,
        pending: &mut PendingApp,
        offers: &mut [OfferInUse],
        budget: &mut PlacementBudget,
    ) -> bool {
        let instance = match pending.app.daemon {
            // It is made when there is a place for it.
            true => None,
            false => match self.next_waiting_instance(&pending.app.id) {
                None => return false,
                instance => instance,
            },
        };
        while let Some(index) = pending.offer_cursor.next() {
            let offer = &mut offers[index];
            if offer.is_full(budget.max_per_offer)
                || pending.app.daemon && self.has_daemon_instance(&pending.app.id, offer)
            {
                continue;
            }
            budget.match_attempts -= 1;
            let (match_result, reservation) = self.match_offer(pending, instance.as_deref(), offer);
            let outcome = match_result.as_ref().map(|_| ()).map_err(|it| *it);
            pending.outcomes.entry(index).or_insert(outcome);
            let placement = match match_result {
                Ok(placement) => placement,
                Err(reason) => {
                    if reason == MismatchReason::UnfulfilledConstraint {
                        pending.blocked_by_constraint.push(index);
                    }
                    if budget.match_attempts == 0 {
                        return true;
                    }
                    continue;
                }
            };
            let instance = instance.unwrap_or_else(|| self.create_instance(&pending.app));
            let launched =
                self.launch_instance(offer, &pending.app, &instance, placement, reservation);
            match launched {
                true => drop(pending.outcomes.insert(index, Ok(()))),
                false => drop(pending.outcomes.remove(&index)),
            }
            if !launched && pending.app.daemon {
                // It was made for this place alone.
                self.expunge_instance(&instance.id);
            }
            budget.launches -= u32::from(launched);
            pending
                .offer_cursor
                .retry
                .extend(pending.blocked_by_constraint.drain(..));
            pending.offer_cursor.retry.push_back(index);
            return launched;
        }
        false
    }

    /// Whether the agent of an offer has an instance of an app that has one on each.
    fn has_daemon_instance(&self, app: &PathId, offer: &OfferInUse) -> bool {
        let app_state = self.app_states.get(app);
        app_state.is_some_and(|it| {
            it.daemon_agents
                .contains_key(&offer.remainder.agent_id.value)
        })
    }

    fn match_offer(
        &mut self,
        pending: &PendingApp,
        instance: Option<&Instance>,
        offer: &mut OfferInUse,
    ) -> (Result<OfferMatch, MismatchReason>, Option<Reservation>) {
        let Some(app_state) = self.app_states.get(&pending.app.id) else {
            return (Err(MismatchReason::UnfulfilledRole), None);
        };
        let (Some(instance), Some(instance_reservation)) =
            (instance, &pending.requirements.reservation)
        else {
            return (
                offer
                    .remainder
                    .place(&pending.requirements, &app_state.constraint_tracker),
                None,
            );
        };
        let (app, now) = (&pending.app, self.now.wall);
        let reservation = reservations::new_reservation(app, || self.ids.next_uuid(now));
        let owner =
            reservations::reservation_owner(self.session.framework_id.as_deref(), &instance.id);
        let instance_reservation =
            reservations::reservation_for_instance(instance_reservation, app, &reservation, owner);
        let requirements = with_reservation(&pending.requirements, instance_reservation);
        (
            offer
                .remainder
                .place(&requirements, &app_state.constraint_tracker),
            Some(reservation),
        )
    }

    /// The next instance of an app that waits and is bound to no place, if there is room for it.
    fn next_waiting_instance(&self, id: &PathId) -> Option<Arc<Instance>> {
        let app_state = self.app_states.get(id)?;
        let waiting = app_state.instance_index.waiting_instances();
        let mut waiting = waiting.filter_map(|it| self.instance(&instance_id(id, it)));
        waiting
            .find(|it| it.reservation.is_none() && self.has_quota_for_launch(id, Some(it)))
            .cloned()
    }

    fn record_offer_statistics(&mut self, pending: &PendingApp) {
        let now = self.now.wall;
        let Some(app_state) = self.app_states.get_mut(&pending.app.id) else {
            return;
        };
        if let Some(action) = &mut app_state.active_action {
            action.has_seen_offers = true;
            self.dirty_apps.insert(pending.app.id.clone());
        }
        let statistics = &mut app_state.offer_stats;
        for outcome in pending.outcomes.values() {
            statistics.processed += 1;
            match outcome {
                Ok(()) => statistics.last_used_at = Some(now),
                Err(reason) => {
                    statistics.unused += 1;
                    statistics.last_unused_at = Some(now);
                    statistics.mismatches[*reason as usize] += 1;
                }
            }
        }
        self.update_queue_entry(&pending.app.id);
    }
}
