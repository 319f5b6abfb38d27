//! Who wants offers: roles, as long as something of theirs waits for one.

use super::MarathonScheduler;
use crate::{Instance, InstanceId, PathId};
use std::collections::{BTreeMap, BTreeSet};

/// What waits for offers, by role.
#[derive(Debug, Default)]
pub(super) struct LaunchQueue(BTreeMap<String, BTreeSet<OfferWaiter>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OfferWaiter {
    /// Instances of an app are to be launched.
    Launch(PathId),
    /// What was reserved for an instance is to be given back.
    Release(InstanceId),
}

impl LaunchQueue {
    /// Those of which something waits.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Apps of a role with instances that could be launched.
    pub fn apps(&self, role: &str) -> Vec<PathId> {
        let waiters = self.0.get(role).into_iter().flatten();
        let apps = waiters.filter_map(|it| match it {
            OfferWaiter::Launch(app) => Some(app.clone()),
            OfferWaiter::Release(_) => None,
        });
        apps.collect()
    }

    pub fn insert(&mut self, role: &str, waiter: OfferWaiter) {
        self.0.entry(role.to_owned()).or_default().insert(waiter);
    }

    /// Answers whether nobody of this role wants anything any more.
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
    /// Offers are wanted for an app as long as one of its instances could be launched.
    pub(super) fn update_offer_demand(&mut self, id: &PathId) {
        let now = self.now.monotonic;
        let Some(app_state) = self.app_states.get_mut(id) else {
            return;
        };
        let is_waiting = app_state.instance_index.waiting_count() > 0 || app_state.is_daemon();
        let role = app_state.app.as_ref().map(|it| it.role.clone());
        let role = role.filter(|_| is_waiting && app_state.can_launch(now));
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

    /// What an instance leaves may be what others of its app wait for.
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
