//! Places waiting instances that are not tied to an agent. Daemons come first, then the highest
//! priority. Apps of one priority take turns with one instance each.

use super::{
    MAX_OPERATIONS_PER_STEP, MarathonScheduler,
    offer_ranking::OfferRanking,
    offers::{OfferInUse, with_reservation},
    placement_preference::AgentPreference,
    reconcile_instances::instance_id,
    reservations,
};
use crate::{App, Instance, PathId, instance::Reservation, offer_rejections};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};
use tepui_framework_machine::offer_matching::{MismatchReason, OfferMatch, ResourceRequirements};
use tepui_workload::{constraint::ConstraintTracker, placement::Candidate, room::Room};

/// Lower limit for the number of instances allowed per offer when `--max_instances_per_offer` is
/// not set. This is Marathon's default.
const MIN_INSTANCES_PER_OFFER: usize = 5;

/// Maximum number of offer match attempts per step. Instances that remain unplaced are tried with
/// the next offers.
const MAX_MATCH_ATTEMPTS: u32 = 50_000;

/// The waiting apps share this many scores per step, but each compares at least a few offers.
const MAX_SCORES: usize = 200_000;
const MIN_SCORES_PER_APP: usize = 16;

/// An app with waiting instances, and the offers that may still match it in this step.
struct PendingApp {
    app: Arc<App>,
    requirements: Arc<ResourceRequirements>,
    /// Set for the old version beside canaries: where its instances run.
    stable_tracker: Option<ConstraintTracker>,
    ranking: OfferRanking,
    /// The number of agents, if not all of them are on offer.
    agents: Option<u32>,
    /// Offers rejected by a constraint. Placing another instance may make them eligible.
    blocked_by_constraint: Vec<usize>,
    /// Offers that are worse than `tolerated`, and are tried only after all others.
    deferred: Vec<usize>,
    tolerated: AgentPreference,
    /// Whether a better offer than those may yet come.
    may_get_better_offer: bool,
    /// Lower comes first. A daemon cannot use another agent instead.
    precedence: (bool, Reverse<i32>),
    /// Match result per offer, for the launch queue statistics.
    outcomes: BTreeMap<usize, Result<(), MismatchReason>>,
}

/// The placement work that is still allowed in this step.
struct PlacementBudget {
    /// Maximum number of instances launched with one offer.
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
    /// Launches every waiting instance that matches an offer. Returns whether a limit was reached,
    /// so that some instances may not have been tried.
    pub(super) fn place_waiting_instances(&mut self, offers: &mut [OfferInUse]) -> bool {
        let mut budget = PlacementBudget {
            max_per_offer: self.max_launches_per_offer(offers.len()),
            launches: MAX_OPERATIONS_PER_STEP,
            match_attempts: MAX_MATCH_ATTEMPTS,
        };
        self.kept_room.mark_offers(offers);
        let mut pending_apps = self.pending_apps(offers);
        while !budget.is_exhausted()
            && let Some(mut pending) = pending_apps.pop_front()
        {
            if pending.app.daemon && !self.has_quota_for_launch(&pending.app.id, None) {
                // The number of agents that match a daemon app is unknown until it has been placed
                // on all of them.
                continue;
            }
            if self.place_next_instance(&mut pending, offers, &mut budget) {
                let place = pending_apps.partition_point(|it| it.precedence <= pending.precedence);
                pending_apps.insert(place, pending);
            } else {
                self.record_offer_statistics(&pending)
            }
        }
        pending_apps
            .iter()
            .for_each(|it| self.record_offer_statistics(it));
        self.session.is_placement_stuck =
            budget.match_attempts == 0 && budget.launches == MAX_OPERATIONS_PER_STEP;
        let is_full = offers.iter().any(|it| it.is_full(budget.max_per_offer));
        is_full || !pending_apps.is_empty()
    }

    /// Returns the maximum number of instances to launch with one offer. By default, waiting
    /// instances are divided among all agents at once, because launching them in repeated offer
    /// rounds would take longer than starting the tasks.
    fn max_launches_per_offer(&self, offer_count: usize) -> usize {
        let share = || {
            let waiting: usize = self.queued_apps.values().map(|it| it.count as usize).sum();
            let agents = self.session.last_offers.len().max(offer_count).max(1);
            waiting.div_ceil(agents).max(MIN_INSTANCES_PER_OFFER)
        };
        self.settings.max_instances_per_offer.unwrap_or_else(share)
    }

    /// Returns the apps that wait for offers, each with the offers for its role. Ties between apps and
    /// between offers are broken at random.
    fn pending_apps(&mut self, offers: &[OfferInUse]) -> VecDeque<PendingApp> {
        let mut offer_indices: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (index, offer) in offers.iter().enumerate() {
            offer_indices
                .entry(offer.remainder.role.as_str())
                .or_default()
                .push(index);
        }
        let mut pending_apps = VecDeque::new();
        let window = MIN_SCORES_PER_APP.max(MAX_SCORES / self.queued_apps.len().max(1));
        for (role, offer_indices) in offer_indices {
            let offer_indices: Arc<[usize]> = offer_indices.into();
            let agents = offer_indices
                .iter()
                .find_map(|it| offers[*it].remainder.hints.agents);
            let apps = self.launch_queue.apps(role);
            let launches = apps.iter().flat_map(|id| {
                let current = self.launch_requirements(id).map(|it| (it.0, it.1, None));
                current.into_iter().chain(self.stable_requirements(id))
            });
            for (app, requirements, stable_tracker) in Vec::from_iter(launches) {
                let start = self.ids.random_index(offer_indices.len());
                let priority = if self.session.is_placement_stuck {
                    0
                } else {
                    app.priority
                };
                pending_apps.push_back(PendingApp {
                    precedence: (!app.daemon, Reverse(priority)),
                    app,
                    requirements,
                    stable_tracker,
                    ranking: OfferRanking::new(offer_indices.clone(), start, window),
                    agents,
                    blocked_by_constraint: Vec::new(),
                    deferred: Vec::new(),
                    tolerated: AgentPreference::Preferred,
                    may_get_better_offer: false,
                    outcomes: BTreeMap::new(),
                });
            }
        }
        let first = self.ids.random_index(pending_apps.len());
        pending_apps.rotate_left(first);
        pending_apps
            .make_contiguous()
            .sort_by_key(|it| it.precedence);
        // While an app waited for a better offer, one of a lower priority could take the last room.
        let lowest = pending_apps.back().map(|it| it.precedence);
        for pending in pending_apps
            .iter_mut()
            .filter(|it| Some(it.precedence) != lowest)
        {
            pending.agents = None;
        }
        pending_apps
    }

    /// Returns what an instance of the old version beside an app's canaries is launched with.
    fn stable_requirements(
        &self,
        id: &PathId,
    ) -> Option<(
        Arc<App>,
        Arc<ResourceRequirements>,
        Option<ConstraintTracker>,
    )> {
        let phase = self
            .app_states
            .get(id)?
            .launchable_stable(self.now.monotonic)?;
        if self.description_requests.blocks_launch(id) {
            return None;
        }
        let instances = Vec::from_iter(self.instances_of(id).map(|it| &**it));
        let tracker = offer_rejections::constraint_tracker(&phase.stable, &instances);
        Some((
            phase.stable.clone(),
            phase.stable_requirements.clone(),
            Some(tracker),
        ))
    }

    /// Places one instance of an app. Returns whether another instance may fit as well.
    fn place_next_instance(
        &mut self,
        pending: &mut PendingApp,
        offers: &mut [OfferInUse],
        budget: &mut PlacementBudget,
    ) -> bool {
        let instance = if pending.app.daemon {
            // A daemon instance is created only once an offer matches.
            None
        } else {
            match self.next_waiting_instance(pending) {
                None => return false,
                Some(it) if self.inherited_instances.contains(&it.id) => {
                    // A new instance has task IDs that cannot be in use.
                    self.retire_instance(&it.id);
                    Some(self.create_instance(&pending.app, it.id.index()))
                }
                instance => instance,
            }
        };
        while let Some(index) = self.next_offer(pending, offers) {
            let offer = &mut offers[index];
            if offer.is_full(budget.max_per_offer)
                || pending.app.daemon && self.has_daemon_instance(&pending.app.id, offer)
            {
                continue;
            }
            match self.agent_preference(&pending.app, &offer.remainder, pending.agents) {
                AgentPreference::Excluded => {
                    pending
                        .outcomes
                        .insert(index, Err(MismatchReason::AgentMaintenance));
                    continue;
                }
                preference if preference > pending.tolerated => {
                    pending.deferred.push(index);
                    pending.may_get_better_offer |=
                        preference != AgentPreference::Failed || pending.agents.is_some();
                    continue;
                }
                _ => {}
            }
            if let Some(instance) = instance
                .as_ref()
                .filter(|_| pending.tolerated > AgentPreference::Preferred)
                && self.waits_for_second_agent(instance, &offer.remainder, pending.agents)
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
            let instance = instance.unwrap_or_else(|| self.create_instance(&pending.app, None));
            let launched =
                self.launch_instance(offer, &pending.app, &instance, placement, reservation);
            if launched {
                pending.outcomes.insert(index, Ok(()));
            } else {
                pending.outcomes.remove(&index);
            }
            if !launched && pending.app.daemon {
                // The daemon instance was created for this offer only.
                self.expunge_instance(&instance.id);
            }
            if let Some(tracker) = pending.stable_tracker.as_mut().filter(|_| launched) {
                tracker.add(&offer.remainder.agent);
            }
            budget.launches -= u32::from(launched);
            pending
                .ranking
                .reconsider(&mut pending.blocked_by_constraint);
            pending.ranking.retry.push(index);
            return launched;
        }
        if pending.deferred.is_empty()
            || !instance.is_some_and(|instance| {
                !pending.may_get_better_offer || self.may_use_avoided_agents(&instance)
            })
        {
            return false;
        }
        pending.tolerated = match pending.tolerated {
            AgentPreference::Preferred => AgentPreference::Crowded,
            _ => AgentPreference::Avoided,
        };
        pending.ranking.retry.append(&mut pending.deferred);
        true
    }

    fn next_offer(&self, pending: &mut PendingApp, offers: &[OfferInUse]) -> Option<usize> {
        let replicas = &self.app_states.get(&pending.app.id)?.replicas;
        let needs = Room::from(&*pending.requirements);
        pending.ranking.pop(replicas, |index| {
            let OfferInUse {
                remainder,
                free,
                tasks,
                ..
            } = &offers[index];
            let agent = Candidate {
                free: *free,
                replicas: replicas.on_agent(&remainder.agent_id.value),
                tasks: tasks.len(),
            };
            (
                remainder.agent.zone.clone(),
                self.session
                    .scorer
                    .score(needs, agent, self.settings.placement),
            )
        })
    }

    /// Returns whether the offer's agent already has an instance of the daemon app.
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
        if let Err(reason) = self
            .kept_room
            .check(&pending.app.id, &pending.requirements, offer)
        {
            return (Err(reason), None);
        }
        let (Some(instance), Some(instance_reservation)) =
            (instance, &pending.requirements.reservation)
        else {
            let tracker = pending
                .stable_tracker
                .as_ref()
                .unwrap_or(&app_state.constraint_tracker);
            return (offer.remainder.place(&pending.requirements, tracker), None);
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

    /// Returns the app's next waiting instance that has no reservation and that the storage quota
    /// allows to launch.
    fn next_waiting_instance(&self, pending: &PendingApp) -> Option<Arc<Instance>> {
        let id = &pending.app.id;
        let app_state = self.app_states.get(id)?;
        let is_on_its_side = |it: &Instance| {
            app_state.canary.is_none()
                || app_state.is_current(it) == pending.stable_tracker.is_none()
        };
        let waiting = app_state.instance_index.waiting_instances();
        let mut waiting = waiting.filter_map(|it| self.instance(&instance_id(id, it)));
        waiting
            .find(|it| {
                it.reservation.is_none()
                    && is_on_its_side(it)
                    && !self.blocked.may_run_elsewhere(it)
                    && !self.description_requests.has_index_of(&it.id)
                    && self.has_quota_for_launch(id, Some(it))
            })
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
