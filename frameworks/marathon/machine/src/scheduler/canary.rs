//! Canaries: a few instances of a new version beside all of the old one, until a client or their
//! own record decides. Both sides are maintained meanwhile, each with its own definition.

use super::{
    MarathonScheduler, activity::task_user, app_state::AppTarget, launch_backoff::LaunchBackoff,
    reconcile_instances::instance_id, records, reservations, rollout,
};
use crate::{
    App, CommandRejection, CommandReply, Deployment, Instance, PathId, Version,
    definition::Canary,
    instance::Goal,
    release::{CanaryStatus, CanaryTraffic, Verdict},
};
use std::sync::Arc;
use tepui_framework_machine::{
    activity::{Activity, ActivityCause, ActivityKind},
    offer_matching::ResourceRequirements,
};
use tepui_model::time::Instant;
use tepui_workload::services::CanaryRecord;

/// The working state of an app whose canaries wait for a decision.
#[derive(Debug)]
pub(super) struct CanaryPhase {
    rules: Canary,
    /// The definition that replaces an old instance.
    pub stable: Arc<App>,
    pub stable_requirements: Arc<ResourceRequirements>,
    /// Kept apart, so that crashing canaries do not delay the old version.
    pub stable_backoff: Option<LaunchBackoff>,
    /// Since when all canaries have been up in this leader term.
    up_since: Option<Instant>,
    traffic: CanaryTraffic,
}

impl MarathonScheduler {
    /// Starts the canaries of an app that has just been given its new definition.
    pub(super) fn start_canaries(&mut self, deployment: &Deployment, app: &App) {
        let (Some(mut rules), Some(stable)) =
            (app.upgrade.canary, self.baseline(deployment, &app.id))
        else {
            return;
        };
        rules.instances = rules.instances.min(app.instances);
        let record = CanaryRecord {
            version: app.version_info.renewed_at.0,
            weight: rules.weight,
        };
        self.out
            .writes
            .push(records::write_for_canaries(&app.id, Some(record)));
        let requirements = reservations::requirements_for_new_instance(&stable, &self.settings);
        if let Some(app_state) = self.app_states.get_mut(&app.id) {
            app_state.canary = Some(CanaryPhase {
                rules,
                stable,
                stable_requirements: Arc::new(requirements),
                stable_backoff: None,
                up_since: None,
                traffic: CanaryTraffic::default(),
            });
        }
    }

    /// Starts the instances that either side lacks, and stops surplus canaries.
    pub(super) fn maintain_canaries(&mut self, id: &PathId) {
        let Some(app_state) = self.app_states.get_mut(id) else {
            return;
        };
        let Some(phase) = &mut app_state.canary else {
            return;
        };
        let (index, stable, wanted) = (
            &app_state.instance_index,
            phase.stable.clone(),
            phase.rules.instances,
        );
        let counts = index.instance_counts();
        phase.up_since =
            (counts.new_up >= wanted).then(|| phase.up_since.unwrap_or(self.now.monotonic));
        let missing = stable
            .instances
            .saturating_sub(index.active_count() - counts.new);
        for _ in 0..missing.min(self.work_budget) {
            self.work_budget -= 1;
            self.create_instance(&stable, None);
        }
        self.start_instances(id, wanted.saturating_sub(counts.new));
        self.retire_replaced(id, stable.instances.saturating_add(wanted));
        let Some(app_state) = self.app_states.get(id).filter(|_| counts.new > wanted) else {
            return;
        };
        // A canary may return after it has been replaced. Its task stays while old instances are missing.
        let is_dispensable = |instance: &Arc<Instance>| {
            app_state.is_current(instance)
                && (counts.old_up >= stable.instances || instance.is_waiting())
        };
        let all = app_state.instance_index.in_kill_order();
        let canaries = all
            .map(|uuid| instance_id(id, uuid))
            .filter(|canary| self.instance(canary).is_some_and(is_dispensable));
        for surplus in Vec::from_iter(canaries.take((counts.new - wanted) as usize)) {
            self.retire_instance(&surplus);
        }
    }

    pub(super) fn canary_status(&self, id: &PathId) -> Option<CanaryStatus> {
        let (app, app_state) = self.app_with_state(id)?;
        let phase = app_state.canary.as_ref()?;
        let deployment = self
            .state
            .deployments
            .get(&app_state.active_action.as_ref()?.deployment)?;
        Some(CanaryStatus {
            rules: phase.rules,
            version: app.version_info.renewed_at,
            stable_version: phase.stable.version,
            since: deployment.step_started_at,
            up: app_state.instance_index.instance_counts().new_up,
            traffic: phase.traffic,
        })
    }

    /// Judges the canaries of `version` by the balancers' latest counts.
    pub(super) fn handle_traffic(&mut self, id: &PathId, version: Version, traffic: CanaryTraffic) {
        if self
            .canary_status(id)
            .is_none_or(|it| it.version != version)
        {
            return;
        }
        let Some(app_state) = self.app_states.get_mut(id) else {
            return;
        };
        let (Some(phase), Some(action)) = (&mut app_state.canary, &app_state.active_action) else {
            return;
        };
        phase.traffic = traffic;
        self.dirty_apps.insert(id.clone());
        // A failure goes unnoticed while there is no master.
        let observed_since = phase.up_since.filter(|_| self.session.is_connected);
        let observed_since = observed_since.map(|it| it.max(self.session.subscribed_at));
        let up_for = observed_since.map(|it| self.now.monotonic.saturating_since(it));
        let deployment = action.deployment;
        match phase.rules.judge(traffic, up_for) {
            None => {}
            Some(Verdict::Promote) => {
                let how = format!(
                    " automatically after {} s",
                    up_for.unwrap_or_default().as_secs()
                );
                self.end_canaries_by_promotion(id, ActivityCause::Scheduler, &how);
            }
            Some(Verdict::RollBack(margin)) => {
                let reason = format!("in {id} {traffic}, and maxErrorIncrease is {margin}");
                // If the storage quota refuses it, the next report tries again.
                self.roll_back_deployment(deployment, &reason);
            }
        }
    }

    /// Handles a client's promotion. Canaries that are not up need `force`.
    pub(super) fn promote(&mut self, id: &PathId, force: bool) -> CommandReply {
        let Some(CanaryStatus { up, rules, .. }) = self.canary_status(id) else {
            let message = format!("Service '{id}' has no canaries that wait for a promotion");
            return CommandReply::Rejected(CommandRejection::NotFound(message));
        };
        if up < rules.instances && !force {
            return CommandReply::Rejected(CommandRejection::AlreadyExists(format!(
                "only {up} of {} canaries of '{id}' are up; wait, or force the promotion",
                rules.instances
            )));
        }
        self.end_canaries_by_promotion(id, ActivityCause::Client, "");
        CommandReply::Done
    }

    fn end_canaries_by_promotion(&mut self, id: &PathId, cause: ActivityCause, how: &str) {
        let (Some(phase), Some((app, app_state))) =
            (self.take_canary_phase(id), self.app_with_state(id))
        else {
            return;
        };
        let action = app_state.active_action.as_ref();
        let Some(before) = action.and_then(|it| self.state.deployments.get(&it.deployment)) else {
            return;
        };
        let mut after = Deployment::clone(before);
        after.canaries.remove(id);
        let text = format!("the canaries of {id} were promoted{how}; {}", phase.traffic);
        let activity = Activity::new(ActivityKind::CanaryPromoted, cause, id.as_str(), &text);
        let mut activity = activity.with_user(task_user(&app));
        activity.version = Some(after.version);
        self.activity.push(activity);
        self.put_deployment(after);
    }

    /// Ends the canaries of an aborted deployment. They would now get a full share of the requests,
    /// so they are stopped, unless too few old instances are up.
    pub(super) fn give_up_canaries(&mut self, id: &PathId) {
        let (Some(CanaryPhase { stable, .. }), Some(app_state)) =
            (self.take_canary_phase(id), self.app_states.get(id))
        else {
            return;
        };
        let (min_up, _) = rollout::capacity_limits(stable.instances, &stable.upgrade, false);
        let are_needed = app_state.instance_index.instance_counts().old_up < min_up;
        let canaries = self.instances_of(id).filter(|it| {
            let may_serve = it.is_up() || self.may_be_up_unnoticed(id, it.id.uuid);
            it.goal == Goal::Running && app_state.is_current(it) && !(are_needed && may_serve)
        });
        for instance in Vec::from_iter(canaries.map(|it| it.id.clone())) {
            self.retire_instance(&instance);
        }
        let count = stable.instances.max(self.present_count(id));
        self.set_app_target(id, Some(stable), AppTarget::Maintain(count), None);
    }

    fn take_canary_phase(&mut self, id: &PathId) -> Option<CanaryPhase> {
        let phase = self.app_states.get_mut(id)?.canary.take()?;
        self.out.writes.push(records::write_for_canaries(id, None));
        self.dirty_apps.insert(id.clone());
        Some(phase)
    }
}
