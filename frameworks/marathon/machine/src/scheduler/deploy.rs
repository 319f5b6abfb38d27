//! Deployment execution: runs the steps of a deployment in order, and rolls back on failures or a
//! missed deadline.

use super::{
    MarathonScheduler,
    app_state::{ActiveAction, AppState, AppTarget},
    ids,
    timers::SchedulerTimer,
};
use crate::{
    App, CommandReply, Deployment, DeploymentId, Instance, PathId,
    deployment::{ActionKind, DeploymentAction},
    event::MarathonEvent,
    instance::Goal,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Delay before a rejected automatic rollback is retried.
const ROLLBACK_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// In-memory progress of a running deployment.
#[derive(Debug, Default)]
pub(super) struct RunningDeployment {
    /// Apps whose action in the current step is not complete.
    pub remaining_apps: BTreeSet<PathId>,
    /// Number of new instances that have failed since the deployment began. Counts only the current
    /// leader term.
    pub failures: u32,
}

impl MarathonScheduler {
    /// Starts a deployment, unless it is queued behind others.
    pub(super) fn start_deployment(&mut self, deployment: &Arc<Deployment>) {
        if !deployment.waits_for.is_empty() {
            return;
        }
        if let Some(deadline) = deployment.deadline {
            let timer = SchedulerTimer::DeploymentDeadline(deployment.id);
            self.timers.set_at_wall_time(self.now, deadline, timer);
        }
        self.deployment_progress
            .insert(deployment.id, RunningDeployment::default());
        self.start_step(deployment);
    }

    /// Starts the current step of a deployment, or completes the deployment if no step is left.
    fn start_step(&mut self, deployment: &Arc<Deployment>) {
        let Some(step) = deployment.steps.get(deployment.current_step) else {
            return self.complete_deployment(deployment.id);
        };
        self.emit_event(MarathonEvent::DeploymentStepStarted(
            deployment.clone(),
            step.clone(),
        ));
        for action in &step.actions {
            let active_action = ActiveAction::new(deployment.id, action.kind);
            self.assign_action(deployment, action, active_action);
        }
        self.track_step(deployment);
    }

    /// Sets an app's target according to a deployment action.
    pub(super) fn assign_action(
        &mut self,
        deployment: &Deployment,
        action: &DeploymentAction,
        active_action: ActiveAction,
    ) {
        self.cancel_migrations(&action.app);
        let change = deployment.changes.apps.get(&action.app);
        let new_app = change.and_then(|it| it.to.clone());
        if let Some(new_app) = &new_app
            && self.baseline(deployment, &action.app).is_none()
            && !deployment.pre_deploys.contains(&action.app)
        {
            self.adopt_orphans(new_app);
        }
        if let Some(new_app) = new_app
            .as_ref()
            .filter(|_| action.kind != ActionKind::Start)
            && deployment.pre_deploys.contains(&action.app)
        {
            return self.start_pre_deploy(deployment, new_app, active_action);
        }
        let target = match (action.kind, &new_app) {
            // Instances may still exist if the app's deletion was rolled back.
            (ActionKind::Start, _) => AppTarget::Maintain(self.present_count(&action.app)),
            (ActionKind::Scale, Some(new_app)) => AppTarget::Maintain(new_app.instances),
            (ActionKind::Restart, Some(new_app)) => AppTarget::Replace(new_app.instances),
            (ActionKind::Stop, _) | (_, None) => AppTarget::Stop,
        };
        self.set_app_target(&action.app, new_app.clone(), target, Some(active_action));
        if target == AppTarget::Stop {
            self.abandon_awaited_tasks(&action.app);
        }
        if let Some(new_app) = new_app
            .as_ref()
            .filter(|_| deployment.canaries.contains(&action.app))
        {
            self.start_canaries(deployment, new_app);
        }
        match &new_app {
            Some(new_app) => self.emit_checks_added(new_app),
            None => self.emit_checks_removed(&action.app),
        }
        if action.kind == ActionKind::Restart {
            // Failures of the old version must not delay the new one.
            self.reset_launch_backoff(&action.app);
        }
    }

    /// Returns the target that keeps the instances which an app has now.
    pub(super) fn present_count(&self, id: &PathId) -> u32 {
        let active = self
            .app_states
            .get(id)
            .map_or(0, |it| it.instance_index.active_count());
        let running = self.instances_of(id).filter(|it| it.goal == Goal::Running);
        let highest = running.filter_map(|it| it.id.index()).max();
        highest.map_or(active, |it| u32::from(it) + 1)
    }

    /// Sets an app's definition, target and active action, and marks the app dirty.
    pub(super) fn set_app_target(
        &mut self,
        id: &PathId,
        app: Option<Arc<App>>,
        target: AppTarget,
        active_action: Option<ActiveAction>,
    ) {
        if let Some(app) = &app {
            self.acquire_role(&app.role);
        }
        let settings = &self.settings;
        let instances = self.state.instances.get(id);
        let instances = instances.into_iter().flat_map(|it| it.values());
        let app_state = self.app_states.entry(id.clone());
        let app_state = app_state.or_insert_with(|| AppState::new(None, AppTarget::Stop, settings));
        app_state.active_action = active_action;
        let previous_app = app_state.app.clone();
        app_state.set_target(app, target, settings, instances.map(|it| &**it));
        if let Some(previous_app) = previous_app {
            self.release_role(&previous_app.role);
        }
        self.review_reservations(id);
        self.dirty_apps.insert(id.clone());
    }

    /// Records the apps that the current step waits for. A step without apps is complete at once.
    pub(super) fn track_step(&mut self, deployment: &Deployment) {
        let step = deployment.steps.get(deployment.current_step);
        let actions = step.into_iter().flat_map(|it| &it.actions);
        let progress = self.deployment_progress.entry(deployment.id).or_default();
        progress.remaining_apps = actions.map(|it| it.app.clone()).collect();
        if progress.remaining_apps.is_empty() {
            self.completed_steps.insert(deployment.id);
        }
    }

    /// Completes the app's active action. From then on the app is maintained in its current state.
    pub(super) fn complete_action(&mut self, id: &PathId) {
        let Some(app_state) = self.app_states.get_mut(id) else {
            return;
        };
        let Some(active_action) = app_state.active_action.take() else {
            return;
        };
        app_state.is_migration_stale = true;
        match active_action.kind {
            ActionKind::Restart => app_state.target = AppTarget::Maintain(app_state.target_count()),
            ActionKind::Stop => {
                self.emit_event(MarathonEvent::AppTerminated(id.clone()));
                self.set_last_task_failure(id, None);
            }
            ActionKind::Start | ActionKind::Scale => {}
        }
        if let Some(progress) = self.deployment_progress.get_mut(&active_action.deployment) {
            progress.remaining_apps.remove(id);
            if progress.remaining_apps.is_empty() {
                self.completed_steps.insert(active_action.deployment);
            }
        }
        self.dirty_apps.insert(id.clone());
    }

    /// Moves a deployment on after its current step has completed.
    pub(super) fn advance_deployment(&mut self, id: DeploymentId) {
        let Some(before) = self.state.deployments.get(&id).cloned() else {
            return;
        };
        let Some(step) = before.steps.get(before.current_step) else {
            return self.complete_deployment(id);
        };
        self.emit_event(MarathonEvent::DeploymentStepSucceeded(
            before.clone(),
            step.clone(),
        ));
        let after = self.put_deployment(Deployment {
            current_step: before.current_step + 1,
            step_started_at: self.now.wall,
            vacated_agents: BTreeMap::new(),
            ..(*before).clone()
        });
        self.start_step(&after);
    }

    fn complete_deployment(&mut self, id: DeploymentId) {
        if let Some(deployment) = self.state.deployments.get(&id).cloned() {
            self.report_ended(&deployment, None);
            self.emit_event(MarathonEvent::DeploymentSucceeded(deployment));
            self.close_deployment(id);
        }
    }

    /// Cleans up after a deployment has ended, successfully or not. Deployments queued behind it
    /// may start, and apps without any deployment revert to their default target.
    fn close_deployment(&mut self, id: DeploymentId) {
        let Some(deployment) = self.remove_deployment(id) else {
            return;
        };
        self.deployment_progress.remove(&id);
        self.completed_steps.remove(&id);
        let mut waiting = BTreeSet::new();
        for app in deployment.affected_apps() {
            let Some(app_state) = self.app_states.get_mut(app) else {
                continue;
            };
            app_state.deployments.remove(&(deployment.version, id));
            waiting.extend(app_state.deployments.iter().map(|(_, id)| *id));
            let has_no_deployments = app_state.deployments.is_empty();
            let version = |app: Option<&Arc<App>>| app.map(|it| it.version);
            let (previous_version, previous_target) =
                (version(app_state.app.as_ref()), app_state.target);
            if has_no_deployments {
                let (definition, target) = self.default_target(app);
                if let Some(untested) = definition.as_ref().filter(|_| deployment.holds_back(app)) {
                    self.adopt_orphans(untested);
                }
                if version(definition.as_ref()) != previous_version || target != previous_target {
                    self.set_app_target(app, definition, target, None);
                }
            }
            self.dirty_apps.insert(app.clone());
        }
        for next in waiting {
            let next = self.state.deployments.get(&next);
            let Some(next) = next.filter(|it| it.waits_for.contains(&id)).cloned() else {
                continue;
            };
            let mut waits_for = next.waits_for.clone();
            waits_for.remove(&id);
            let waited = self.now.wall.since(next.step_started_at);
            let next = self.put_deployment(Deployment {
                waits_for,
                step_started_at: self.now.wall,
                // Time spent in the queue does not count toward the deadline.
                deadline: next.deadline.map(|it| it.after(waited)),
                ..(*next).clone()
            });
            self.start_deployment(&next);
        }
    }

    /// Aborts a deployment without a rollback. Each app keeps its current mix of old and new
    /// instances.
    pub(super) fn abort_deployment(&mut self, id: DeploymentId, reason: &str) {
        self.abort_deployment_except(id, reason, None);
    }

    /// Aborts a deployment, but lets the `preDeploy` command of the app `continued` run on.
    pub(super) fn abort_deployment_except(
        &mut self,
        id: DeploymentId,
        reason: &str,
        continued: Option<&PathId>,
    ) {
        let Some(deployment) = self.state.deployments.get(&id).cloned() else {
            return;
        };
        for app in deployment.affected_apps() {
            let Some(app_state) = self.app_states.get_mut(app) else {
                continue;
            };
            let Some(action) = app_state.active_action.take_if(|it| it.deployment == id) else {
                continue;
            };
            app_state.is_migration_stale = true;
            app_state.target = match app_state.target {
                AppTarget::Replace(count) => AppTarget::Maintain(count),
                target => target,
            };
            self.give_up_canaries(app);
            self.review_reservations(app);
            if action.awaits_pre_deploy && continued != Some(app) {
                self.stop_pre_deploy(app);
            }
        }
        self.report_ended(&deployment, Some(reason));
        self.emit_event(MarathonEvent::DeploymentFailed(
            deployment,
            reason.to_owned(),
        ));
        self.close_deployment(id);
    }

    /// Returns the definition and target of an app that no deployment affects.
    pub(super) fn default_target(&self, id: &PathId) -> (Option<Arc<App>>, AppTarget) {
        match self.state.apps.get(id) {
            Some(app) => (Some(app.clone()), AppTarget::Maintain(app.instances)),
            None => (None, AppTarget::Stop),
        }
    }

    /// Counts the failure of a new instance against its deployment, and rolls back once
    /// `maxFailures` is exceeded.
    pub(super) fn count_deployment_failure(&mut self, instance: &Instance) {
        let Some(app_state) = self.app_states.get(&instance.id.app) else {
            return;
        };
        let (Some(active_action), Some(app)) = (&app_state.active_action, &app_state.app) else {
            return;
        };
        let id = active_action.deployment;
        let is_new = app_state.is_current(instance) && !active_action.awaits_pre_deploy;
        let Some(max_failures) = app.upgrade.max_failures.filter(|_| is_new) else {
            return;
        };
        // A failing rollback is not rolled back in turn; that would lead nowhere.
        if self
            .state
            .deployments
            .get(&id)
            .is_some_and(|it| it.is_rollback)
        {
            return;
        }
        let Some(progress) = self.deployment_progress.get_mut(&id) else {
            return;
        };
        progress.failures += 1;
        if progress.failures > max_failures {
            let reason = format!(
                "more than {max_failures} new instances of {} failed",
                app.id
            );
            self.roll_back_deployment(id, &reason);
        }
    }

    /// Rolls back a deployment that has passed its deadline.
    pub(super) fn check_deployment_deadline(&mut self, id: DeploymentId) {
        let deployment = self.state.deployments.get(&id);
        let deadline = deployment.and_then(|it| it.deadline);
        if deadline.is_none_or(|it| it > self.now.wall) {
            return;
        }
        let reply = self.roll_back_deployment(id, "deployment deadline exceeded");
        if let CommandReply::Rejected(_) = reply {
            // The storage quota may allow it later.
            let retry_at = self.now.wall.after(ROLLBACK_RETRY_INTERVAL);
            self.timers.set_at_wall_time(
                self.now,
                retry_at,
                SchedulerTimer::DeploymentDeadline(id),
            );
        }
    }

    /// Emits `add_health_check_event` for each health check of the app, once per version.
    fn emit_checks_added(&mut self, app: &Arc<App>) {
        let Some(app_state) = self.app_states.get_mut(&app.id) else {
            return;
        };
        if app.health_checks.is_empty()
            || app.is_pod()
            || !app_state.announced_check_versions.insert(app.version)
        {
            return;
        }
        for check in &app.health_checks {
            let (id, version) = (app.id.clone(), app.version);
            self.emit_event(MarathonEvent::HealthCheckAdded(id, version, check.clone()));
        }
    }

    fn emit_checks_removed(&mut self, id: &PathId) {
        let Some(app_state) = self.app_states.get_mut(id) else {
            return;
        };
        let versions = std::mem::take(&mut app_state.announced_check_versions);
        let versions: Vec<usize> = versions
            .into_iter()
            .map(|version| {
                let history = self.state.history.apps.get(id);
                let app = history.and_then(|it| it.get(&version));
                let app = app.filter(|it| !it.is_pod());
                app.map_or(0, |it| it.health_checks.len())
            })
            .collect();
        for _ in 0..versions.into_iter().sum() {
            self.emit_event(MarathonEvent::HealthCheckRemoved(id.clone()));
        }
    }

    /// Rebuilds an app's active action on a new leader. Instances created since the step began are
    /// attributed to it.
    pub(super) fn recover_active_action(
        &self,
        deployment: &Deployment,
        action: &DeploymentAction,
    ) -> ActiveAction {
        let mut active_action = ActiveAction::new(deployment.id, action.kind);
        let vacated = deployment.vacated_agents.get(&action.app);
        active_action.vacated_agents = vacated.cloned().unwrap_or_default();
        let instances = self.state.instances.get(&action.app);
        for uuid in instances.into_iter().flat_map(|it| it.keys()) {
            if ids::created_at(*uuid) >= deployment.step_started_at {
                active_action.wait_for(*uuid);
            }
        }
        active_action
    }
}
