//! Unreachable instances, launch timeouts and timer dispatch.

use super::{
    MarathonScheduler, app_state::AppTarget, statuses::TaskUpdate, timers::SchedulerTimer,
};
use crate::{
    Instance, PathId,
    definition::UnreachableStrategy,
    instance::{Condition, Goal, InstanceId},
};
use std::{sync::Arc, time::Duration};
use tepui_framework_machine::Timestamp;

/// The time after subscribing within which the agents' pending updates have arrived.
pub(super) const UPDATE_BACKLOG_TIME: Duration = Duration::from_secs(30);

impl Instance {
    /// Returns whether nothing may start in the instance's place until its task is known to be gone.
    /// Only explicit times in `unreachableStrategy` override this.
    pub(super) fn waits_until_gone(&self) -> bool {
        let strategy = self.app.unreachable;
        self.app.must_not_overlap()
            && (strategy.is_default() || strategy == UnreachableStrategy::Disabled)
    }

    /// Returns the times after which the unreachable instance is replaced and expunged, or `None` if
    /// it is waited for.
    pub(crate) fn unreachable_timeouts(&self) -> Option<(Duration, Duration)> {
        match self.app.unreachable {
            UnreachableStrategy::Replace {
                inactive_after,
                expunge_after,
            } if !self.waits_until_gone() => Some((inactive_after, expunge_after)),
            _ => None,
        }
    }

    /// Returns whether its strategy replaces an instance that has been unreachable `since` then.
    pub(super) fn is_due_for_replacement(&self, since: Timestamp, now: Timestamp) -> bool {
        let timeouts = self.unreachable_timeouts();
        timeouts.is_some_and(|(inactive_after, _)| since.after(inactive_after) <= now)
    }
}

impl MarathonScheduler {
    /// Returns whether an unreachable instance that is to be removed can be forgotten at once. Its
    /// task is dealt with as an unknown one if it comes back. A member is remembered even after its
    /// service, because a new one of that name would start its index.
    pub(super) fn may_abandon(&self, instance: &Instance) -> bool {
        let app_state = self.app_states.get(&instance.id.app);
        let is_deleted = app_state.is_none_or(|state| state.target == AppTarget::Stop);
        !instance.waits_until_gone() || is_deleted && instance.id.index().is_none()
    }

    /// Stops waiting for the unreachable tasks that an earlier change of a deleted app has removed.
    pub(super) fn abandon_awaited_tasks(&mut self, app: &PathId) {
        let removed = self
            .instances_of(app)
            .filter(|it| it.goal == Goal::Decommissioned);
        let awaited = removed.filter(|instance| {
            instance.condition.is_unreachable() && instance.id.index().is_none()
        });
        for id in awaited.map(|it| it.id.clone()).collect::<Vec<_>>() {
            self.expunge_instance(&id);
        }
    }

    /// Handles a status update that reports the instance's agent as unreachable.
    pub(super) fn handle_unreachable(&mut self, before: &Arc<Instance>, update: TaskUpdate<'_>) {
        let (now, status) = (self.now.wall, update.status);
        let mut before = before.clone();
        if let Some(index) = update.container {
            let mut marked = (*before).clone();
            if marked.containers[index].update(Condition::Unreachable, status, now) {
                before = self.put_instance(marked);
                self.emit_status_update(&before, update);
            }
        }
        let reported = status.unreachable_time.as_ref();
        let since = reported.map_or(now, |it| Timestamp(it.nanoseconds / 1_000_000));
        // The master's clock may be ahead; a future timestamp must not extend the timeouts.
        let since = since.min(now);
        let (condition, since) = if before.condition.is_unreachable() {
            (before.condition, self.in_past(before.since))
        } else {
            (Condition::Unreachable, since)
        };
        let is_replaced = before.is_due_for_replacement(since, now)
            && self.failed_agents.allows_replacement(&before);
        let condition = if is_replaced {
            Condition::UnreachableInactive
        } else {
            condition
        };
        if condition == before.condition {
            return;
        }
        // Do not wait for a decommissioned instance. Its reservation, if any, is released when the
        // agent returns.
        if before.goal == Goal::Decommissioned && self.may_abandon(&before) {
            return self.expunge_instance(&before.id);
        }
        let after = self.put_instance(Instance {
            condition,
            since,
            is_restarting: false,
            ..(*before).clone()
        });
        self.cancel_kill(&after);
        if update.container.is_none() {
            self.emit_status_update(&after, update);
        }
        self.emit_instance_changed(&after);
        self.record_task_failure(&after, update, update.state_name(), status.message());
        self.set_unreachable_timer(&after);
    }

    /// Sets the timer for the next transition of an unreachable instance: becoming inactive, or
    /// being expunged.
    fn set_unreachable_timer(&mut self, instance: &Instance) {
        let Some((inactive_after, expunge_after)) = instance.unreachable_timeouts() else {
            return;
        };
        let since = self.in_past(instance.since);
        let next = match instance.condition {
            Condition::Unreachable => since.after(inactive_after),
            // Wait at least `expunge_interval`, even with the default `expungeAfterSeconds` of 0:
            // the agent may be back shortly.
            _ => {
                let earliest = self.now.wall.after(self.settings.expunge_interval);
                earliest.max(since.after(expunge_after))
            }
        };
        let timer = SchedulerTimer::Unreachable(instance.id.clone());
        self.timers.set_at_wall_time(self.now, next, timer);
    }

    /// Handles all timers that are due.
    pub(super) fn fire_timers(&mut self) {
        while let Some(timer) = self.timers.pop_expired(self.now.monotonic) {
            match timer {
                SchedulerTimer::Backoff(app) => self.end_launch_backoff(app),
                SchedulerTimer::LaunchTimeout(id, incarnation) => {
                    self.check_launch_timeout(&id, incarnation)
                }
                SchedulerTimer::WarmUp(id, incarnation) => self.finish_warm_up(&id, incarnation),
                SchedulerTimer::DrainTimeout(task_id) => self.release_kill(&task_id),
                SchedulerTimer::RelaxPlacement(app) => self.request_offers_again(&app),
                SchedulerTimer::KeptRoom(app) => drop(self.dirty_apps.insert(app)),
                SchedulerTimer::DepartingAgents => self.update_departing_agents(),
                SchedulerTimer::Unreachable(id) => self.check_unreachable_timeout(&id),
                SchedulerTimer::CaughtUp(id) => self.finish_catching_up(id),
                SchedulerTimer::WriteOffAgent => self.write_off_next_agent(),
                SchedulerTimer::ConfirmTasks => self.handle_confirmation_timer(),
                SchedulerTimer::Description(task_id) => self.repeat_description_request(&task_id),
                SchedulerTimer::DeploymentDeadline(id) => self.check_deployment_deadline(id),
                SchedulerTimer::ReviewObstacles => self.review_obstacles(),
                SchedulerTimer::MoveLease(id) => self.check_move_lease(id),
                SchedulerTimer::Reconcile => self.reconcile_tasks(),
                SchedulerTimer::VacatedAgents => self.query_vacated_agents(),
                SchedulerTimer::ReconcileUnconfirmed(delay) => {
                    self.reconcile_unconfirmed_tasks(delay)
                }
            }
        }
    }

    /// Restarts a task that has not reached TASK_RUNNING within its launch timeout.
    fn check_launch_timeout(&mut self, id: &InstanceId, incarnation: u32) {
        let (confirm_timeout, launch_timeout) = self.settings.launch_timeouts;
        let Some(instance) = self.instance(id).filter(|it| it.incarnation == incarnation) else {
            return;
        };
        let timeout = match instance.condition {
            Condition::Provisioned | Condition::Staging => confirm_timeout,
            Condition::Starting => launch_timeout,
            _ => return,
        };
        let launched_at = self.in_past(instance.staged_at.unwrap_or(instance.since));
        if self.now.wall.since(launched_at) < timeout {
            return self.set_launch_timer(id, incarnation, launched_at);
        }
        // The task may have started while no update could reach this scheduler.
        let informed_at = self.subscribed_for(timeout.min(UPDATE_BACKLOG_TIME));
        if informed_at > self.now.monotonic {
            let timer = SchedulerTimer::LaunchTimeout(id.clone(), incarnation);
            return self.timers.set(informed_at, timer);
        }
        self.restart_instance(id);
    }

    /// Sets the timer for the next launch timeout of a task launched at `launched_at`.
    pub(super) fn set_launch_timer(
        &mut self,
        id: &InstanceId,
        incarnation: u32,
        launched_at: Timestamp,
    ) {
        let (confirm_timeout, launch_timeout) = self.settings.launch_timeouts;
        let earliest = self.now.wall.after(Duration::from_millis(1));
        let deadlines = [confirm_timeout, launch_timeout].map(|it| launched_at.after(it));
        let next = deadlines.into_iter().filter(|it| *it >= earliest).min();
        let next = next.unwrap_or(earliest);
        let timer = SchedulerTimer::LaunchTimeout(id.clone(), incarnation);
        self.timers.set_at_wall_time(self.now, next, timer);
    }

    /// Marks an unreachable instance inactive, or expunges it, if the respective timeout has
    /// passed.
    pub(super) fn check_unreachable_timeout(&mut self, id: &InstanceId) {
        let Some(before) = self
            .instance(id)
            .filter(|it| it.condition.is_unreachable())
            .cloned()
        else {
            return;
        };
        let Some((inactive_after, expunge_after)) = before.unreachable_timeouts() else {
            return;
        };
        let (now, since) = (self.now.wall, self.in_past(before.since));
        if before.condition == Condition::Unreachable {
            if since.after(inactive_after) > now {
                return self.set_unreachable_timer(&before);
            }
            if !self.failed_agents.allows_replacement(&before) {
                return;
            }
            let after = self.put_instance(Instance {
                condition: Condition::UnreachableInactive,
                ..(*before).clone()
            });
            self.emit_instance_changed(&after);
            return self.set_unreachable_timer(&after);
        }
        if since.after(expunge_after) > now {
            return self.set_unreachable_timer(&before);
        }
        // If the task comes back, it is adopted again.
        self.emit_instance_changed_as(&before, Condition::Killed);
        self.expunge_instance(id);
    }
}
