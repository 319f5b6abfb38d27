//! The reservations of inherited instances whose first task is not known to have run. If that task
//! is missing, either its launch was lost and there are no volumes, or the record is from a backup
//! and they hold data. Only offers tell, so such an instance waits for them.

use super::{MarathonScheduler, offers::OfferInUse, unreachable::UPDATE_BACKLOG_TIME};
use crate::{
    Instance,
    instance::{Condition, Goal, InstanceId},
};
use tepui_model::time::Instant;

impl Instance {
    /// Returns whether the launch that makes the instance's reservation may have been lost.
    pub(crate) fn is_reservation_unconfirmed(&self) -> bool {
        use Condition::*;
        let has_started =
            self.started_at.is_some() || self.containers.iter().any(|it| it.started_at.is_some());
        self.reservation.is_some()
            && self.incarnation == 1
            && self.staged_at.is_some()
            && !has_started
            && !matches!(self.condition, Finished | Failed | Killed)
    }
}

impl MarathonScheduler {
    /// Confirms the reservations whose volumes are offered, and replaces the instances that have
    /// waited too long. Nothing is released, so a volume that shows up after all is an orphan.
    pub(super) fn confirm_reservations(&mut self, offers: &[OfferInUse]) {
        for (id, reported_at) in std::mem::take(&mut self.unconfirmed_reservations) {
            let instance = self.instance(&id).cloned();
            let Some(instance) = instance.filter(|it| it.is_reservation_unconfirmed()) else {
                continue;
            };
            let owner = self.reservation_of(&instance, &instance.app).owner;
            let own = Vec::from_iter(
                offers
                    .iter()
                    .filter(|it| it.is_for_reservation_of(&instance)),
            );
            if instance.is_waiting() && own.iter().any(|it| it.has_volumes_of(&owner)) {
                continue;
            }
            let has_waited = if own.is_empty() {
                // A full agent makes no offer.
                let timeout = self.settings.launch_timeouts.0.max(UPDATE_BACKLOG_TIME);
                self.now.wall.since(self.in_past(instance.since)) >= timeout
                    && self.subscribed_for(timeout) <= self.now.monotonic
            } else {
                self.volumes_known_at(reported_at) <= self.now.monotonic
            };
            if instance.is_waiting() && has_waited {
                self.decommission_without_release(&instance);
            } else {
                self.unconfirmed_reservations.insert(id, reported_at);
            }
        }
    }

    /// Returns when an offer without an instance's volumes shows that there are none. Until then, a task
    /// that is yet to be reported may hide them.
    pub(super) fn volumes_known_at(&self, reported_at: Instant) -> Instant {
        (reported_at + UPDATE_BACKLOG_TIME).max(self.subscribed_for(UPDATE_BACKLOG_TIME))
    }

    /// Starts the wait for the offers that tell whether an instance has volumes.
    pub(super) fn await_volumes(&mut self, id: &InstanceId) {
        self.unconfirmed_reservations
            .insert(id.clone(), self.now.monotonic);
        self.start_catching_up(id);
    }

    pub(super) fn decommission_without_release(&mut self, instance: &Instance) {
        self.put_instance(Instance {
            reservation: None,
            ..instance.clone()
        });
        self.set_goal(&instance.id, Goal::Decommissioned);
    }
}
