//! Describes deployments for the cluster's event history, with one event for each app or pod.

use super::{MarathonScheduler, cancel::CANCELED_REASON, commands::DeployOptions};
use crate::{
    App, Deployment, Version,
    command::RequestedChange,
    definition::{AppChangeKind, classify_change},
    state::ValueChange,
};
use tepui_framework_machine::activity::{Activity, ActivityCause, ActivityKind};

/// Returns the version that a client's change restores, if it is a rollback.
pub(super) fn restored_version(change: &RequestedChange) -> Option<Version> {
    match change {
        RequestedChange::UpdateApp { body, .. } | RequestedChange::UpdateGroup(_, body) => {
            body.get("version")?.as_str()?.parse().ok()
        }
        _ => None,
    }
}

/// Classifies a change as its author meant it: any update makes a check's default port explicit.
pub(super) fn classify_intent(from: &App, to: &App) -> AppChangeKind {
    let (mut from, mut to) = (from.clone(), to.clone());
    from.default_health_check_ports();
    to.default_health_check_ports();
    classify_change(&from, &to)
}

impl MarathonScheduler {
    /// Returns the earlier version of a pod that `to` repeats. Pods have no rollback request, so
    /// clients send the earlier definition again.
    fn repeated_pod_version(&self, to: &App) -> Option<Version> {
        let versions = self.state.history.apps.get(&to.id)?.values().rev();
        let mut earlier = versions.filter(|it| to.is_pod() && it.version < to.version);
        let same = earlier.find(|it| match classify_change(it, to) {
            AppChangeKind::Scale => to.autoscale.is_some(),
            kind => kind == AppChangeKind::None,
        });
        same.map(|it| it.version)
    }

    /// Reports the changes of a deployment that was just accepted.
    pub(super) fn report_accepted(&mut self, deployment: &Deployment, options: DeployOptions<'_>) {
        use ActivityKind::*;
        let reason = options.rollback_of.map(|(_, reason)| reason);
        let automatic_reason = reason.filter(|it| *it != CANCELED_REASON);
        let cause = match automatic_reason {
            Some(_) => ActivityCause::Scheduler,
            None => ActivityCause::Client,
        };
        let restored = |version| {
            (
                ServiceRolledBack,
                format!("rolled back to version {version}"),
            )
        };
        for (id, change) in &deployment.changes.apps {
            let (kind, what) = match (&change.from, &change.to, options.restores) {
                (_, to, _) if deployment.is_rollback => {
                    let removal = if to.is_none() { " and removed" } else { "" };
                    let how = automatic_reason.map(|it| format!(" automatically: {it}"));
                    let how = how.unwrap_or_default();
                    (ServiceRolledBack, format!("rolled back{removal}{how}"))
                }
                (_, None, _) => (ServiceDestroyed, "destroyed".to_owned()),
                (_, Some(_), Some(version)) => restored(version),
                (None, Some(to), _) => (ServiceDeployed, format!("created with {}", size(to))),
                (Some(from), Some(to), _) => match classify_intent(from, to) {
                    AppChangeKind::None => (ServiceRestarted, "restarted".to_owned()),
                    AppChangeKind::Scale => {
                        let what = format!("scaled from {} to {}", from.instances, size(to));
                        (ServiceScaled, what)
                    }
                    _ => match self.repeated_pod_version(to) {
                        Some(version) => restored(version),
                        None => (
                            ServiceDeployed,
                            format!("updated to version {}", to.version),
                        ),
                    },
                },
            };
            let text = format!("{id} was {what}");
            self.report(
                deployment,
                change,
                Activity::new(kind, cause, id.as_str(), &text),
            );
        }
    }

    /// Reports the end of a deployment. `failure` is the reason why it was aborted.
    pub(super) fn report_ended(&mut self, deployment: &Deployment, failure: Option<&str>) {
        let (kind, cause, outcome) = match failure {
            None => {
                let kind = ActivityKind::DeploymentSucceeded;
                (kind, ActivityCause::Scheduler, "succeeded".to_owned())
            }
            Some(CANCELED_REASON) => {
                let kind = ActivityKind::DeploymentFailed;
                (kind, ActivityCause::Client, "was canceled".to_owned())
            }
            Some(reason) => {
                let kind = ActivityKind::DeploymentFailed;
                (kind, ActivityCause::Scheduler, format!("failed: {reason}"))
            }
        };
        for (id, change) in &deployment.changes.apps {
            let noun = match (deployment.is_rollback, &change.to) {
                (true, _) => "rollback",
                (false, None) => "removal",
                (false, Some(_)) => "deployment",
            };
            let mut text = format!("the {noun} of {id} {outcome}");
            let last_failure = self.state.failures.get(id).filter(|_| failure.is_some());
            if let Some(last) = last_failure.filter(|it| it.version == deployment.version) {
                let message = last.message.lines().next().unwrap_or(&last.state);
                text += &format!("; last task failure: {message}");
            }
            self.report(
                deployment,
                change,
                Activity::new(kind, cause, id.as_str(), &text),
            );
        }
    }

    fn report(&mut self, deployment: &Deployment, change: &ValueChange<App>, activity: Activity) {
        let app = change.to.as_ref().or(change.from.as_ref());
        let mut activity = activity.with_user(app.and_then(|it| task_user(it)));
        activity.version = Some(deployment.version);
        self.activity.push(activity);
    }
}

/// Returns the user that an app's tasks run as. For a pod, it is the first one that a container
/// names, or else the pod's.
pub(super) fn task_user(app: &App) -> Option<&str> {
    let Some(pod) = &app.pod else {
        return app.user.as_deref();
    };
    let container_user = pod.containers.iter().find_map(|it| it.user.as_deref());
    container_user.or(app.user.as_deref())
}

/// Returns the desired number of instances, in words.
fn size(app: &App) -> String {
    match (app.daemon, app.instances) {
        (true, _) => "one instance per agent".to_owned(),
        (false, 1) => "1 instance".to_owned(),
        (false, count) => format!("{count} instances"),
    }
}
