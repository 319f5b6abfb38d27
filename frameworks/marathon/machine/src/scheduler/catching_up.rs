//! Instances that a new leader knows only from its records, or has just adopted. Their state may be
//! out of date, above all after a restore, so an instance that seems to be starting may be serving.

use super::{
    MarathonScheduler, reconcile_instances::instance_id, timers::SchedulerTimer,
    unreachable::UPDATE_BACKLOG_TIME,
};
use crate::{Instance, InstanceId, PathId};

impl MarathonScheduler {
    /// Notes that an instance's agent has reported on it.
    pub(super) fn confirm_inherited(&mut self, instance: &Instance) {
        if self.inherited_instances.remove(&instance.id) && !instance.is_up() {
            self.start_catching_up(&instance.id);
        }
    }

    /// Gives the updates that an instance's agent has queued time to arrive.
    pub(super) fn start_catching_up(&mut self, id: &InstanceId) {
        self.catching_up.insert(id.clone());
        let timer = SchedulerTimer::CaughtUp(id.clone());
        self.timers.set_after(self.now, UPDATE_BACKLOG_TIME, timer);
    }

    /// Trusts an instance's state from now on, unless updates could not arrive in the meantime.
    pub(super) fn finish_catching_up(&mut self, id: InstanceId) {
        let informed_at = match self.unconfirmed_reservations.get(&id) {
            Some(reported_at) => self.volumes_known_at(*reported_at),
            None => self.subscribed_for(UPDATE_BACKLOG_TIME),
        };
        if informed_at > self.now.monotonic {
            return self.timers.set(informed_at, SchedulerTimer::CaughtUp(id));
        }
        self.catching_up.remove(&id);
        if self.unconfirmed_reservations.contains_key(&id) {
            self.request_offers_again(&id.app);
        }
        self.dirty_apps.insert(id.app);
    }

    /// Returns whether an instance may only seem not to be up. It is not stopped for that.
    pub(super) fn may_be_up_unnoticed(&self, app: &PathId, uuid: u128) -> bool {
        let id = instance_id(app, uuid);
        (self.inherited_instances.contains(&id) || self.catching_up.contains(&id))
            && self.instance(&id).is_some_and(|it| {
                it.condition.has_task()
                    && !it.condition.is_unreachable()
                    && !it.is_up()
                    && it.is_healthy() != Some(false)
            })
    }
}
