//! Runs `preDeploy` commands. A run is the one instance of an app that exists only in the scheduler,
//! so it is placed, stored and reconciled like any other. Its end and the deployment's progress are
//! stored together, so a failover never repeats it.

use super::{
    MarathonScheduler,
    activity::task_user,
    app_state::{ActiveAction, AppTarget},
};
use crate::{
    App, CommandReply, Deployment, Instance, PathId,
    deployment::DeploymentAction,
    instance::{Condition, Goal},
};
use std::sync::Arc;
use tepui_framework_machine::activity::{Activity, ActivityCause, ActivityKind};
use tepui_model::wire::TaskStatus;

impl MarathonScheduler {
    /// Starts the command of a new version, or resumes it on a new leader. The baseline is
    /// maintained meanwhile.
    pub(super) fn start_pre_deploy(
        &mut self,
        deployment: &Deployment,
        app: &Arc<App>,
        mut action: ActiveAction,
    ) {
        action.awaits_pre_deploy = true;
        let baseline = self.baseline(deployment, &app.id);
        let count = baseline.as_ref().map_or(0, |it| it.instances);
        let target = AppTarget::Maintain(count.max(self.present_count(&app.id)));
        self.set_app_target(
            &app.id,
            baseline.or(Some(app.clone())),
            target,
            Some(action),
        );
        let run = app.pre_deploy_run().map(Arc::new);
        self.set_app_target(&app.id.pre_deploy_run(), run, AppTarget::Maintain(1), None);
    }

    /// Removes the run of an app's command, and kills its task if it has one.
    pub(super) fn stop_pre_deploy(&mut self, id: &PathId) {
        let run = id.pre_deploy_run();
        self.set_app_target(&run, None, AppTarget::Stop, None);
        for instance in Vec::from_iter(self.instances_of(&run).map(|it| it.id.clone())) {
            self.set_goal(&instance, Goal::Decommissioned);
        }
        self.abandon_awaited_tasks(&run);
    }

    /// Returns the ID of the task that runs an app's command.
    pub(super) fn pre_deploy_task(&self, id: &PathId) -> Option<String> {
        let run = id.pre_deploy_run();
        let mut runs = self
            .instances_of(&run)
            .filter(|it| it.goal == Goal::Running);
        runs.find_map(|it| it.live_task_ids().next())
    }

    /// Continues or rolls back the deployment of the app `id`, whose command has ended.
    pub(super) fn finish_pre_deploy(&mut self, id: &PathId, run: &Instance, status: &TaskStatus) {
        let action = self
            .app_states
            .get(id)
            .and_then(|it| it.active_action.as_ref());
        let Some((deployment, kind)) = action.map(|it| (it.deployment, it.kind)) else {
            return;
        };
        let task = &status.task_id.value;
        if run.condition != Condition::Finished {
            let cause = status.message().lines().next();
            let cause = cause.unwrap_or(run.condition.task_state());
            let reason = format!("the preDeploy command of {id} failed in task {task}: {cause}");
            if let CommandReply::Rejected(_) = self.roll_back_deployment(deployment, &reason) {
                self.increase_launch_backoff(run);
            }
            return;
        }
        self.stop_pre_deploy(id);
        let Some(before) = self.state.deployments.get(&deployment) else {
            return;
        };
        let mut after = Deployment::clone(before);
        after.pre_deploys.remove(id);
        let after = self.put_deployment(after);
        let text = format!("the preDeploy command of {id} succeeded in task {task}");
        let (event, cause) = (ActivityKind::PreDeploySucceeded, ActivityCause::Scheduler);
        let mut activity =
            Activity::new(event, cause, id.as_str(), &text).with_user(task_user(&run.app));
        activity.version = Some(after.version);
        self.activity.push(activity);
        let action = DeploymentAction {
            kind,
            app: id.clone(),
            is_pod: run.app.is_pod(),
        };
        self.assign_action(&after, &action, ActiveAction::new(deployment, kind));
    }
}
