//! Independent check of the upgrade strategy's guarantees (`minimumHealthCapacity`,
//! `maximumOverCapacity`). Tests and the simulator run it after every step.

use crate::{
    Instance,
    definition::UpgradeStrategy,
    deployment::ActionKind,
    instance::{Condition, Goal, InstanceId},
    state::SchedulerView,
};
use std::{collections::BTreeMap, sync::Arc};

/// Checks one scheduler step during a rolling upgrade. The step must not stop a healthy instance if
/// that leaves fewer than the minimum, and must not create an instance beyond the maximum.
/// Instances lost for other reasons are not violations.
///
/// Do not call this for steps in which a client kills instances by ID or rolls back to fewer
/// instances.
///
/// # Errors
/// Names the app and its instance count.
pub fn check(before: &SchedulerView, after: &SchedulerView) -> Result<(), String> {
    let deployments = after.state.deployments.values();
    for deployment in deployments.filter(|it| it.waits_for.is_empty()) {
        let step = deployment.steps.get(deployment.current_step);
        let actions = step.into_iter().flat_map(|it| &it.actions);
        for action in actions.filter(|it| it.kind == ActionKind::Restart) {
            let change = deployment.changes.apps.get(&action.app);
            let new_app = change.and_then(|it| it.to.as_ref());
            // A daemon's instance count depends on the number of agents, and canaries come in addition.
            let Some(app) = new_app.filter(|it| !it.daemon && !deployment.holds_back(&it.id))
            else {
                continue;
            };
            let in_place = app.is_resident() || app.must_not_overlap();
            let limits = if app.stateful {
                // An index is filled even while surplus members wait for their turn to stop.
                (app.instances.saturating_sub(1), u32::MAX)
            } else {
                capacity_limits(app.instances, &app.upgrade, in_place)
            };
            let (mut old, new) = (
                app_instances(before, &app.id),
                app_instances(after, &app.id),
            );
            old.retain(|id, _| id.index().is_none_or(|it| u32::from(it) < app.instances));
            // Of two tasks of one index, the one that may have started empty has to stop at once.
            old.retain(|id, _| {
                let mut staying = new
                    .values()
                    .filter(|it| it.goal == Goal::Running && it.condition.has_task());
                id.index().is_none()
                    || !staying.any(|it| it.id != **id && it.id.index() == id.index())
            });
            check_step(&old, &new, limits).map_err(|it| format!("{} has {it}", app.id))?;
        }
    }
    Ok(())
}

type InstancesById<'a> = BTreeMap<&'a InstanceId, &'a Arc<Instance>>;

fn app_instances<'a>(view: &'a SchedulerView, app: &crate::PathId) -> InstancesById<'a> {
    let all = view.state.instances.get(app);
    let all = all.into_iter().flat_map(|it| it.values());
    all.map(|it| (&it.id, it)).collect()
}

fn check_step(
    before: &InstancesById,
    after: &InstancesById,
    (min_healthy, max_total): (u32, u32),
) -> Result<(), String> {
    let is_up = |it: &Instance| it.goal == Goal::Running && it.is_up();
    let was_stopped = |id: &InstanceId| {
        let current = after.get(id);
        current.is_some_and(|current| current.goal != Goal::Running && current.is_up())
    };
    let mut previously_up = before.values().filter(|it| is_up(it));
    let up = after.values().filter(|it| is_up(it)).count();
    if previously_up.any(|it| was_stopped(&it.id)) && up < min_healthy as usize {
        return Err(format!(
            "{up} healthy instances, below the minimum of {min_healthy}"
        ));
    }
    let exists = |it: &Instance| {
        let is_live = it.goal == Goal::Running || it.condition.has_task();
        is_live && !it.condition.is_unreachable()
    };
    let total_before = before.values().filter(|it| exists(it)).count();
    let total = after.values().filter(|it| exists(it)).count();
    // An adopted instance has existed before, and comes with the state of its tasks.
    let is_created =
        |it: &Instance| matches!(it.condition, Condition::Scheduled | Condition::Provisioned);
    let mut added = after.values().filter(|it| !before.contains_key(&it.id));
    let has_new_instance = added.any(|it| is_created(it));
    if has_new_instance && total > total_before.max(max_total as usize) {
        Err(format!(
            "{total} instances, above the maximum of {max_total}"
        ))
    } else {
        Ok(())
    }
}

/// Returns the minimum healthy and maximum total instance counts, as Marathon computes them. If
/// they are equal, the maximum is raised by one, or, for an app that is replaced in
/// place, the minimum is lowered by one.
fn capacity_limits(target: u32, upgrade: &UpgradeStrategy, in_place: bool) -> (u32, u32) {
    let target = f64::from(target);
    let min_healthy = (target * upgrade.minimum_health_capacity).ceil() as u32;
    let max_total = (target * (1.0 + upgrade.maximum_over_capacity)).floor() as u32;
    match (min_healthy == max_total, in_place) {
        (true, true) => (min_healthy.saturating_sub(1), max_total),
        (true, false) => (min_healthy, max_total + 1),
        _ => (min_healthy, max_total),
    }
}
