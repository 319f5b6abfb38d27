//! `minReadySeconds`. Without checks, the only sign that a release works is that it keeps running,
//! so a replacement counts as up only after it has run for that long. Instances that replace
//! nothing (first starts and scaling) do not wait.

use super::{MarathonScheduler, app_state::AppTarget, timers::SchedulerTimer};
use crate::{
    App, Instance,
    instance::{Condition, InstanceId},
};
use std::time::Duration;

impl MarathonScheduler {
    fn warm_up_time(&self, app: &App) -> Duration {
        if !app.health_checks.is_empty() || !app.readiness_checks.is_empty() {
            return Duration::ZERO;
        }
        let seconds = app.upgrade.min_ready_seconds;
        seconds.map_or(self.settings.min_ready, |it| Duration::from_secs(it.into()))
    }

    /// Starts the warm-up of a task that has begun to run. Returns whether it needs one.
    pub(super) fn start_warm_up(&mut self, instance: &Instance) -> bool {
        let is_replacement = self.app_states.get(&instance.id.app).is_some_and(|it| {
            let is_upgrading = matches!(it.target, AppTarget::Replace(_));
            it.is_current(instance) && (is_upgrading || it.migrating_count + it.leftover_count > 0)
        });
        let duration = self.warm_up_time(&instance.app);
        if !is_replacement || duration.is_zero() {
            return false;
        }
        let timer = SchedulerTimer::WarmUp(instance.id.clone(), instance.incarnation);
        self.timers.set_after(self.now, duration, timer);
        true
    }

    /// On a new leader, repeats the warm-up of the instances that an unfinished upgrade has started.
    /// They may have crashed while there was no leader.
    pub(super) fn resume_warm_up(&mut self, instance: &Instance) {
        let app_state = self.app_states.get(&instance.id.app);
        let action = app_state.and_then(|it| it.active_action.as_ref());
        let deployment = action.and_then(|it| self.state.deployments.get(&it.deployment));
        let is_from_upgrade =
            deployment.is_some_and(|it| instance.started_at >= Some(it.step_started_at));
        if is_from_upgrade && instance.condition.has_task() && self.start_warm_up(instance) {
            self.put_instance(Instance {
                is_warming_up: true,
                ..instance.clone()
            });
        }
    }

    /// Ends a warm-up, unless a failure could have gone unnoticed during it.
    pub(super) fn finish_warm_up(&mut self, id: &InstanceId, incarnation: u32) {
        let instance = self.instance(id).filter(|it| {
            it.incarnation == incarnation && it.is_warming_up && it.condition == Condition::Running
        });
        let Some(instance) = instance.cloned() else {
            return;
        };
        let duration = self.warm_up_time(&instance.app);
        let observed_until = self.subscribed_for(duration);
        if observed_until > self.now.monotonic {
            let timer = SchedulerTimer::WarmUp(id.clone(), incarnation);
            return self.timers.set(observed_until, timer);
        }
        self.put_instance(Instance {
            is_warming_up: false,
            ..(*instance).clone()
        });
    }
}
