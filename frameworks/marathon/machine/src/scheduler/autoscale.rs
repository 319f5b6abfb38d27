//! Applies the autoscaling policy. A decision changes the instance count of the current version in
//! place. It adds no version to the history and starts no deployment that would lock the app.

use super::{MarathonScheduler, activity::task_user, app_state::AppTarget, records};
use crate::{
    App,
    autoscale::{self, Decision, Measurements, Progress},
    state::RootGroupChanges,
};
use std::sync::Arc;
use tepui_framework_machine::activity::{Activity, ActivityCause, ActivityKind};

impl MarathonScheduler {
    /// Evaluates an app's measurements, and scales it if the policy says so.
    pub(super) fn autoscale(&mut self, measurements: &Measurements) {
        let id = &measurements.app;
        let app = self.state.apps.get(id);
        let Some(app) = app.filter(|it| it.version == measurements.version).cloned() else {
            return;
        };
        let (Some(autoscale), Some(app_state)) = (&app.autoscale, self.app_states.get(id)) else {
            return;
        };
        let progress = match app_state.instance_index.waiting_count() {
            _ if !app_state.deployments.is_empty() => Progress::Deploying,
            0 => Progress::Launched,
            _ => Progress::Waiting,
        };
        let instances = self.state.instances.get(id).into_iter();
        let instances = instances.flat_map(|it| it.values()).map(|it| &**it);
        let metrics = autoscale::measure(&app, autoscale, instances, measurements, self.now.wall);
        let mut state = Arc::unwrap_or_clone(self.autoscaling.remove(id).unwrap_or_default());
        let from = app.instances;
        let to = state.evaluate((&app, autoscale), metrics, progress, self.now.monotonic);
        if to != from {
            match self.set_instance_count(&app, to) {
                Ok(()) => {
                    let noun = if to == 1 { "instance" } else { "instances" };
                    let reason = &state.reason;
                    let text = format!("{id} was autoscaled from {from} to {to} {noun}: {reason}");
                    self.report_autoscaled(&app, &text);
                    let at = self.now.wall;
                    state.record(Decision { at, from, to, text });
                }
                Err(error) => state.reason += &format!("; cannot scale to {to}: {error}"),
            }
        }
        self.autoscaling.insert(id.clone(), Arc::new(state));
    }

    fn set_instance_count(&mut self, app: &App, instances: u32) -> Result<(), String> {
        let limit = self.settings.max_instances;
        let total = self.state.instance_count + u64::from(instances) - u64::from(app.instances);
        if instances > app.instances && total > limit {
            return Err(format!(
                "all services together are limited to {limit} (--max_instances)"
            ));
        }
        let app = Arc::new(App {
            instances,
            ..app.clone()
        });
        let writes = records::writes_for_instance_count(&app);
        let admitted = self.storage_quota.check_writes(&writes);
        admitted.map_err(|it| it.to_string())?;
        self.out.writes.extend(writes);
        let id = app.id.clone();
        let versions = self.state.history.apps.entry(id.clone()).or_default();
        versions.insert(app.version, app.clone());
        self.state.instance_count = total;
        self.state.apps.insert(id.clone(), app.clone());
        self.set_app_target(&id, Some(app), AppTarget::Maintain(instances), None);
        Ok(())
    }

    fn report_autoscaled(&mut self, app: &App, text: &str) {
        let (kind, cause) = (ActivityKind::ServiceAutoscaled, ActivityCause::Scheduler);
        let activity = Activity::new(kind, cause, app.id.as_str(), text);
        self.activity.push(activity.with_user(task_user(app)));
        self.autoscale_decisions += 1;
    }

    /// Drops the state of the apps that a change deletes or stops autoscaling.
    pub(super) fn prune_autoscaling(&mut self, changes: &RootGroupChanges) {
        for (id, change) in &changes.apps {
            if change.to.as_ref().is_none_or(|it| it.autoscale.is_none()) {
                self.autoscaling.remove(id);
            }
        }
    }
}
