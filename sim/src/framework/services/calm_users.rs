//! Simulated Marathon users who create every service and then rarely change one, and the operator
//! who decides on orphans.

use super::{pod_users, release_users, users};
use crate::{
    random::SimRng,
    workload::{FrameworkSpec, WorkloadKind},
};
use tepui_marathon_machine::{
    MarathonCommand, PathId, command::RequestedChange, state::SchedulerView,
};

/// Creates a service that is missing, unless it has orphans.
pub(super) fn create_missing(
    random: &mut SimRng,
    spec: &FrameworkSpec,
    view: &SchedulerView,
) -> Option<MarathonCommand> {
    let ids = match spec.kind {
        WorkloadKind::Services { has_volumes } => users::app_ids(has_volumes),
        _ => &pod_users::PODS[..],
    };
    let mut ids = ids.iter().map(|it| PathId::new(it));
    let id = ids.find(|id| {
        !view.state.apps.contains_key(id) && view.orphans.keys().all(|it| it.app != *id)
    })?;
    let change = draw_creation(random, spec, &id);
    Some(users::draw_options(random, change))
}

/// Sooner or later creates the service of an orphan again, or discards its orphans.
pub(super) fn decide_on_orphans(
    random: &mut SimRng,
    spec: &FrameworkSpec,
    view: &SchedulerView,
) -> Option<MarathonCommand> {
    let id = &view.orphans.keys().next()?.app;
    let change = match random.below(8) {
        0 => RequestedChange::DiscardOrphans(id.clone()),
        1 | 2 if !view.state.apps.contains_key(id) && !spec.released.is_empty() => {
            release_users::draw_release(random, spec, id, view)?
        }
        1 | 2 if !view.state.apps.contains_key(id) => draw_creation(random, spec, id),
        1 | 2 => RequestedChange::DiscardOrphans(id.clone()),
        _ => return None,
    };
    Some(users::draw_options(random, change))
}

fn draw_creation(random: &mut SimRng, spec: &FrameworkSpec, id: &PathId) -> RequestedChange {
    match spec.kind {
        WorkloadKind::Pods => pod_users::draw_update(random, id.as_str(), 1),
        _ => users::draw_update(random, id.as_str(), 1),
    }
}
