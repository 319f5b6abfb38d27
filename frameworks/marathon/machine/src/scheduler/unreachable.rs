//! Instances whose agents are not reached, tasks that do not start, and what the timers are for.

use super::{Services, statuses::state_name, timers::Timer};
use crate::{
    Instance,
    definition::Unreachable,
    instance::{Condition, Goal, InstanceId},
    event::Event,
};
use std::{sync::Arc, time::Duration};
use tepui_driver_machine::Timestamp;
use tepui_model::wire::TaskStatus;

impl Services {
    /// The masters do not reach the agent of an instance.
    pub(super) fn lose(&mut self, before: &Arc<Instance>, status: &TaskStatus) {
        let now = self.now.wall;
        let reported = status.unreachable_time.as_ref();
        let since = reported.map_or(now, |it| Timestamp(it.nanoseconds / 1_000_000));
        // The masters' clocks may be ahead: nobody waits until then.
        let since = since.min(now);
        let (condition, since) = match before.condition.is_lost() {
            true => (before.condition, before.since),
            false => (Condition::Unreachable, since),
        };
        let condition = match before.app.unreachable {
            Unreachable::Replace { inactive_after, .. }
                if since.after(inactive_after) <= self.now.wall =>
            {
                Condition::UnreachableInactive
            }
            _ => condition,
        };
        if condition == before.condition {
            return;
        }
        // What was reserved waits for its agent; the rest is not waited for.
        if before.goal == Goal::Decommissioned {
            return self.forget(&before.id);
        }
        let after = self.put(Instance {
            condition,
            since,
            is_ending: false,
            ..(**before).clone()
        });
        self.kills.forget(&after.task_id());
        let state = state_name(status, condition);
        let message = status.message.clone().unwrap_or_default();
        self.tell(Event::Status(after.clone(), state, message));
        self.tell_of(&after);
        self.note_failure(&after, state, status.message());
        self.watch(&after);
    }

    /// Wakes up when the next thing is to happen to an instance that is not reached.
    pub(super) fn watch(&mut self, instance: &Instance) {
        let Unreachable::Replace {
            inactive_after,
            expunge_after,
        } = instance.app.unreachable
        else {
            return;
        };
        let next = match instance.condition {
            Condition::Unreachable => instance.since.after(inactive_after),
            // Also where nothing is said it may be back after a moment.
            _ => {
                let soonest = self.now.wall.after(self.settings.expunge_interval);
                soonest.max(instance.since.after(expunge_after))
            }
        };
        let timer = Timer::Lost(instance.id.clone());
        self.timers.set_wall(self.now, next, timer);
    }

    /// Does what timers were set for.
    pub(super) fn ring(&mut self) {
        while let Some(timer) = self.timers.pop(self.now.at) {
            match timer {
                Timer::Pause(app) => drop(self.due.insert(app)),
                Timer::Launch(id, incarnation) => self.check_launch(&id, incarnation),
                Timer::Lost(id) => self.check_lost(&id),
                Timer::Deployment(id) => self.check_deadline(id),
                Timer::Reconcile => self.reconcile(),
                Timer::Homes => self.silent_homes_lost(),
                Timer::Unheard(pause) => self.ask_again(pause),
            }
        }
    }

    /// A task that was launched long ago should run.
    fn check_launch(&mut self, id: &InstanceId, incarnation: u32) {
        let (confirmed, running) = self.settings.launch_timeouts;
        let Some(instance) = self.instance(id).filter(|it| it.incarnation == incarnation) else {
            return;
        };
        let timeout = match instance.condition {
            Condition::Provisioned | Condition::Staging => confirmed,
            Condition::Starting => running,
            _ => return,
        };
        let launched = instance.staged_at.unwrap_or(instance.since);
        match self.now.wall.since(launched) >= timeout {
            true => self.restart(id),
            false => self.watch_launch(id, incarnation, launched),
        }
    }

    /// Wakes up when a task should run that was launched then.
    pub(super) fn watch_launch(&mut self, id: &InstanceId, incarnation: u32, launched: Timestamp) {
        let (confirmed, running) = self.settings.launch_timeouts;
        let soonest = self.now.wall.after(Duration::from_millis(1));
        let deadlines = [confirmed, running].map(|it| launched.after(it));
        let next = deadlines.into_iter().filter(|it| *it >= soonest).min();
        let next = next.unwrap_or(soonest);
        let timer = Timer::Launch(id.clone(), incarnation);
        self.timers.set_wall(self.now, next, timer);
    }

    /// An instance may have been lost for long enough to be replaced, or forgotten.
    fn check_lost(&mut self, id: &InstanceId) {
        let Some(before) = self
            .instance(id)
            .filter(|it| it.condition.is_lost())
            .cloned()
        else {
            return;
        };
        let Unreachable::Replace {
            inactive_after,
            expunge_after,
        } = before.app.unreachable
        else {
            return;
        };
        let now = self.now.wall;
        if before.condition == Condition::Unreachable {
            if before.since.after(inactive_after) > now {
                return self.watch(&before);
            }
            let after = self.put(Instance {
                condition: Condition::UnreachableInactive,
                ..(*before).clone()
            });
            self.tell_of(&after);
            return self.watch(&after);
        }
        if before.since.after(expunge_after) > now {
            return self.watch(&before);
        }
        // Should its task come back, it is killed as unknown.
        self.tell_of_as(&before, Condition::Killed);
        self.forget(id);
    }
}
