//! The launch queue: tracks by role which launches and reservation releases are waiting for offers.
//! A role requests offers while it has waiters.

use super::MarathonScheduler;
use crate::{Instance, InstanceId, PathId};
use std::collections::{BTreeMap, BTreeSet};

/// The launches and releases that are waiting for offers, by role.
#[derive(Debug, Default)]
pub(super) struct LaunchQueue(BTreeMap<String, BTreeSet<OfferWaiter>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OfferWaiter {
    /// The app has instances to launch.
    Launch(PathId),
    /// The instance's reservation has to be released.
    Release(InstanceId),
}

impl LaunchQueue {
    /// Returns the roles that have waiters.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Returns the apps of `role` that have launchable instances.
    pub fn apps(&self, role: &str) -> Vec<PathId> {
        let apps = self.waiters(role).filter_map(|waiter| match waiter {
            OfferWaiter::Launch(app) => Some(app.clone()),
            OfferWaiter::Release(_) => None,
        });
        apps.collect()
    }

    /// Returns everything that waits for offers in `role`.
    pub fn waiters(&self, role: &str) -> impl Iterator<Item = &OfferWaiter> {
        self.0.get(role).into_iter().flatten()
    }

    pub fn insert(&mut self, role: &str, waiter: OfferWaiter) {
        self.0.entry(role.to_owned()).or_default().insert(waiter);
    }

    /// Removes a waiter. Returns whether it was the role's last one.
    pub fn remove(&mut self, role: &str, waiter: &OfferWaiter) -> bool {
        let Some(waiters) = self.0.get_mut(role) else {
            return false;
        };
        let was_last = waiters.remove(waiter) && waiters.is_empty();
        if was_last {
            self.0.remove(role);
        }
        was_last
    }
}

impl MarathonScheduler {
    /// Requests offers for an app while it has a launchable instance, and withdraws the request
    /// otherwise.
    pub(super) fn update_offer_demand(&mut self, id: &PathId) {
        let now = self.now.monotonic;
        let has_open_change = self.has_open_reservation_change(id) || self.is_preparing_move(id);
        let Some(app_state) = self.app_states.get_mut(id) else {
            return;
        };
        let is_waiting = app_state.instance_index.waiting_count() > 0 || app_state.is_daemon();
        let can_launch = app_state.can_launch(now) || app_state.launchable_stable(now).is_some();
        let role = app_state.app.as_ref().map(|it| it.role.clone());
        let role = role.filter(|_| is_waiting && can_launch || has_open_change);
        let request = role.map(|it| (it, app_state.waiting_generation));
        let previous = std::mem::replace(&mut app_state.offer_request, request.clone());
        if previous == request {
            return;
        }
        let waiter = OfferWaiter::Launch(id.clone());
        if let Some((role, _)) = &request {
            self.launch_queue.insert(role, waiter.clone());
            self.offer_demand.request_offers(role, now);
        }
        let role = request.map(|(role, _)| role);
        let previous_role = previous
            .map(|(role, _)| role)
            .filter(|it| role.as_ref() != Some(it));
        if let Some(previous_role) = previous_role
            && self.launch_queue.remove(&previous_role, &waiter)
        {
            self.offer_demand
                .stop_requesting_offers(&previous_role, now);
        }
    }

    /// Requests offers again for the app's waiting instances, because declined ones may match now.
    pub(super) fn request_offers_again(&mut self, id: &PathId) {
        if let Some(app_state) = self.app_states.get_mut(id) {
            app_state.waiting_generation += 1;
            self.dirty_apps.insert(id.clone());
        }
    }

    /// Requests offers again after an instance is removed, because that may satisfy a constraint
    /// that blocks other instances of its app.
    pub(super) fn revive_for_constrained_app(&mut self, instance: &Instance) {
        let Some(app_state) = self.app_states.get(&instance.id.app) else {
            return;
        };
        if let Some((role, _)) = &app_state.offer_request
            && app_state.app.as_ref().is_some_and(|it| it.role == *role)
            && !instance.app.constraints.is_empty()
        {
            self.offer_demand.request_offers(role, self.now.monotonic);
        }
    }
}
