//! Checks that no Marathon leader loses a change that was acknowledged to a client, or counts a pod
//! instance as up too early.

use super::{launch_once::LaunchOnceChecker, tasks::TaskTracker};
use std::collections::BTreeMap;
use tepui_marathon_machine::{Version, state::SchedulerView};

/// Checks that acknowledged versions survive failover.
#[derive(Debug, Default)]
pub struct ServiceChecker {
    // The latest version acknowledged to a client of each framework.
    acknowledged_versions: BTreeMap<usize, Version>,
}

impl ServiceChecker {
    /// Records that the deployment of `version` was acknowledged to a client.
    pub fn on_version_acknowledged(&mut self, framework: usize, version: Version) {
        let newest = self.acknowledged_versions.entry(framework).or_default();
        *newest = version.max(*newest);
    }

    /// Checks that a new leader has recovered the latest acknowledged version.
    pub fn check_recovered(&self, framework: usize, view: &SchedulerView) -> Result<(), String> {
        let acknowledged = self
            .acknowledged_versions
            .get(&framework)
            .copied()
            .unwrap_or_default();
        if view.state.version < acknowledged {
            Err(format!(
                "the new leader recovered version {}, but version {acknowledged} was acknowledged",
                view.state.version
            ))
        } else {
            Ok(())
        }
    }
}

/// Checks that a pod instance counts as up, and so may replace another in an upgrade, only after all
/// its containers have started.
pub fn check_up_instances(
    view: &SchedulerView,
    launches: &LaunchOnceChecker,
    tasks: &TaskTracker,
    is_restored: bool,
) -> Result<(), String> {
    let instances = view.state.instances.values().flat_map(|it| it.values());
    // The definition of a leftover may only stand in for one that a restore has lost.
    for instance in instances.filter(|it| it.is_up() && !it.is_leftover()) {
        // A restore can forget that a container failed. Until the pod's end has been reported, that
        // container looks like one that has finished.
        let has_ended = |task: String| launches.get(&task).is_some_and(|run| run.ended.is_some());
        if is_restored && instance.live_task_ids().all(has_ended) {
            continue;
        }
        for container in instance.app.pod.iter().flat_map(|it| &it.containers) {
            let task = instance
                .id
                .container_task_id(&container.name, instance.incarnation);
            // After a teardown, its tasks are reported missing one by one, like finished ones.
            let request = tasks.get(&task);
            let is_torn_down =
                request.is_some_and(|it| tasks.is_framework_removed(&it.framework_id));
            if launches.get(&task).is_none() && !is_torn_down {
                return Err(format!("{} is up, but {task} has not started", instance.id));
            }
        }
    }
    Ok(())
}
