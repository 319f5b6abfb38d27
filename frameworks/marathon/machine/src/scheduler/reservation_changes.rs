//! Resizes the reservations of resident instances. What an instance needs in addition is reserved
//! while it still runs, and it is stopped only once an offer shows that. The rest happens before its
//! next launch. Nothing is stored: a new leader reads the same from definitions and offers.

use super::{MarathonScheduler, app_state::AppTarget, offers::OfferInUse, reservations};
use crate::{App, Instance, InstanceId, PathId, instance::Goal, launch};
use std::{array, sync::Arc};
use tepui_framework_machine::offer_matching::{InstanceReservation, MismatchReason};
use tepui_model::Scalar;

/// The state of a reservation that differs from what its instance needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReservationChange {
    /// More has to be reserved, with what the last offer lacked.
    Needed(Option<MismatchReason>),
    /// The running instance's replacement will fit.
    Reserved,
    /// The resize was canceled, and what was reserved for it has to be released.
    Surplus,
}

/// Returns the CPUs, memory and disk space that a launched instance needs in addition to run `to`.
fn growth(instance: &Instance, to: &App) -> [Scalar; 3] {
    let total = |app: &App| {
        let sizes = app
            .persistent_volumes()
            .map(|(_, it)| reservations::megabytes(it.size));
        let [cpus, mem, disk] = launch::scalar_requests(app);
        [cpus, mem, sizes.fold(disk, Scalar::saturating_add)]
    };
    let (before, after) = (total(&instance.app), total(to));
    array::from_fn(|it| after[it].saturating_sub(before[it]))
}

/// Returns what the finished containers of a running pod have left in its reservation.
fn unused(instance: &Instance) -> [Scalar; 3] {
    let is_live = |index: usize| {
        instance
            .containers
            .get(index)
            .is_none_or(|it| it.condition.has_task())
    };
    let (all, live) = (
        launch::scalar_requests(&instance.app),
        launch::live_requests(&instance.app, is_live),
    );
    array::from_fn(|it| all[it].saturating_sub(live[it]))
}

impl MarathonScheduler {
    fn reservation_changes_of(
        &self,
        id: &PathId,
    ) -> impl Iterator<Item = (&InstanceId, &ReservationChange)> {
        let instance = |uuid| InstanceId {
            app: id.clone(),
            uuid,
        };
        self.reservation_changes
            .range(instance(0)..=instance(u128::MAX))
    }

    /// Returns whether a reservation of the app waits for an offer.
    pub(super) fn has_open_reservation_change(&self, id: &PathId) -> bool {
        self.reservation_changes_of(id)
            .any(|it| *it.1 != ReservationChange::Reserved)
    }

    /// Returns whether an instance must keep running, because its replacement may not fit.
    pub(super) fn awaits_room(&self, id: &InstanceId) -> bool {
        matches!(
            self.reservation_changes.get(id),
            Some(ReservationChange::Needed(_))
        )
    }

    /// Finds the reservations that are too small for the app's new target, or too large without its
    /// previous one.
    pub(super) fn review_reservations(&mut self, id: &PathId) {
        let Some((app, app_state)) = self.app_with_state(id).filter(|it| it.0.is_resident()) else {
            return;
        };
        let is_upgrade = matches!(app_state.target, AppTarget::Replace(_));
        let instances = self.instances_of(id).filter(|it| it.goal == Goal::Running);
        let instances = instances.filter(|it| it.reservation.is_some() && !it.is_restoring());
        let changes = instances.filter_map(|it| {
            let change = if is_upgrade && growth(it, &app) != [Scalar::ZERO; 3] {
                ReservationChange::Needed(None)
            } else {
                self.reservation_changes
                    .get(&it.id)
                    .map(|_| ReservationChange::Surplus)?
            };
            Some((it.id.clone(), change))
        });
        let changes = Vec::from_iter(changes);
        if !changes.is_empty() {
            self.reservation_changes.extend(changes);
            self.request_offers_again(id);
        }
    }

    /// Uses an offer for the reservations on its agent that have to change.
    pub(super) fn change_reservations(&mut self, offer: &mut OfferInUse) {
        let changes = self.reservation_changes.iter();
        let changes = changes.filter_map(|(id, change)| Some((self.instance(id)?, *change)));
        let on_offer = changes.filter(|(it, change)| {
            *change != ReservationChange::Reserved && offer.is_for_reservation_of(it)
        });
        for (instance, change) in Vec::from_iter(on_offer.map(|it| (it.0.clone(), it.1))) {
            if instance.is_restoring() {
                self.create_restored_volumes(offer, &instance);
            } else if instance.condition.has_task() {
                self.resize_running(offer, &instance, change);
            }
        }
    }

    fn resize_running(
        &mut self,
        offer: &mut OfferInUse,
        instance: &Instance,
        change: ReservationChange,
    ) {
        let Some((app, _)) = self.app_with_state(&instance.id.app) else {
            return;
        };
        let reservation = self.reservation_of(instance, &app);
        // Its tasks have ended, and the status update is on its way.
        if offer.has_volumes_of(&reservation.owner) {
            return;
        }
        let remainder = &mut offer.remainder;
        self.dirty_apps.insert(app.id.clone());
        let (unused, growth) = (unused(instance), growth(instance, &app));
        if change == ReservationChange::Surplus {
            offer
                .operations
                .extend(remainder.shrink_reservation(&reservation.owner, unused));
            self.reservation_changes.remove(&instance.id);
            return;
        }
        let amounts = array::from_fn(|it| unused[it].saturating_add(growth[it]));
        let change = match remainder.enlarge_reservation(&reservation, amounts) {
            Ok(operations) if operations.is_empty() => ReservationChange::Reserved,
            Ok(operations) => {
                offer.operations.extend(operations);
                ReservationChange::Needed(None)
            }
            Err(reason) => ReservationChange::Needed(Some(reason)),
        };
        self.reservation_changes.insert(instance.id.clone(), change);
    }

    /// Returns the definition with which a waiting instance can be launched on its reservation now:
    /// `app` or, if the agent has no room for that, its last one. Returns `None` if the reservation
    /// has to change first.
    pub(super) fn fit_reservation(
        &mut self,
        offer: &mut OfferInUse,
        instance: &Instance,
        app: &Arc<App>,
    ) -> Option<Arc<App>> {
        for candidate in [app, &instance.app] {
            let (reservation, amounts) = (
                self.reservation_of(instance, candidate),
                launch::scalar_requests(candidate),
            );
            match offer.remainder.refit_reservation(&reservation, amounts) {
                Ok(operations) if operations.is_empty() => return Some(candidate.clone()),
                Ok(operations) => {
                    offer.operations.extend(operations);
                    return None;
                }
                Err(reason) => self.note_lack_of_room(&instance.id, reason),
            }
        }
        None
    }

    pub(super) fn note_lack_of_room(&mut self, id: &InstanceId, reason: MismatchReason) {
        self.reservation_changes
            .insert(id.clone(), ReservationChange::Needed(Some(reason)));
        self.dirty_apps.insert(id.app.clone());
    }

    /// Returns an instance's reservation, with the volume sizes of `app`.
    pub(super) fn reservation_of(&self, instance: &Instance, app: &App) -> InstanceReservation {
        let owner =
            reservations::reservation_owner(self.session.framework_id.as_deref(), &instance.id);
        reservations::existing_reservation(&self.settings, app, instance, owner)
    }

    /// Returns a sentence on the first instance of an app whose reservation cannot change yet.
    pub(super) fn lack_of_room(&self, id: &PathId) -> Option<String> {
        self.reservation_changes_of(id).find_map(|(id, change)| {
            let (ReservationChange::Needed(reason), instance) = (change, self.instance(id)?) else {
                return None;
            };
            let host = instance.location.as_ref()?.agent.display_name();
            let lacking = match reason {
                Some(MismatchReason::InsufficientCpus) => "free CPUs",
                Some(MismatchReason::InsufficientMemory) => "free memory",
                Some(MismatchReason::InsufficientDisk) => "free disk space",
                Some(MismatchReason::InsufficientPorts) => "free ports",
                _ => "room",
            };
            let meanwhile = if instance.condition.has_task() {
                "; the old instance keeps running"
            } else {
                ""
            };
            Some(format!(
                "waiting for {lacking} on {host}, which has the volume{meanwhile}"
            ))
        })
    }
}
