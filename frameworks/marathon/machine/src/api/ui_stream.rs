//! The update stream for the services web UI (`/tepui/v1/services`): first a compact row for every
//! app, then only the rows that changed.

use super::{
    alerts,
    response::AsString,
    serialize::{TaskCounts, app_instances},
    types::ReleaseJson,
};
use crate::{
    App, Deployment, DeploymentId, PathId, State,
    moves::MoveProgress,
    state::{LaunchQueueEntry, SchedulerView},
};
use imbl::ordmap::DiffItem;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tepui_framework_machine::{
    Timestamp,
    api::ui_stream::{changed_keys, encode, epoch_seconds, is_false, is_zero},
};
use tepui_workload::alert::Alert;

/// One message of the stream: a full snapshot or a delta.
#[derive(Serialize)]
struct UiUpdate<'a> {
    apps: Vec<AppRow<'a>>,
    /// Apps that were removed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    gone: BTreeSet<&'a PathId>,
    /// The complete list of groups. A delta omits it if it is unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<Vec<&'a PathId>>,
    /// The complete list of active deployments. A delta omits it if it is unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    deployments: Option<Vec<DeploymentProgress>>,
    /// An alert for each service with orphans. A delta omits the list if it is unchanged, and a
    /// snapshot if it is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    orphans: Option<Vec<Alert>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    framework: Option<&'a str>,
    /// There is no leader, so this is the last known state.
    #[serde(skip_serializing_if = "is_false")]
    past: bool,
    at: f64,
}

/// An app's or a pod's row in the UI. Most zero, empty and false fields are omitted.
#[derive(Serialize)]
struct AppRow<'a> {
    id: &'a PathId,
    /// The desired instance count.
    instances: u32,
    #[serde(skip_serializing_if = "is_zero")]
    staged: u32,
    #[serde(skip_serializing_if = "is_zero")]
    running: u32,
    #[serde(skip_serializing_if = "is_zero")]
    healthy: u32,
    #[serde(skip_serializing_if = "is_zero")]
    unhealthy: u32,
    /// The number of instances that have yet to be replaced.
    #[serde(skip_serializing_if = "is_zero")]
    old: u32,
    /// The number of instances waiting to be launched.
    #[serde(skip_serializing_if = "is_zero")]
    waiting: u32,
    /// Why the next instance fits on no agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    unplaceable: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    alert: Option<Alert>,
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<ReleaseJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    moving: Option<&'a MoveProgress>,
    /// The end of the restart backoff.
    #[serde(skip_serializing_if = "Option::is_none")]
    delayed_until: Option<f64>,
    /// The time of the last task failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    failed_at: Option<f64>,
    /// Whether a deployment affects the app.
    #[serde(skip_serializing_if = "is_false")]
    deploying: bool,
    /// Whether the app has health checks.
    #[serde(skip_serializing_if = "is_false")]
    checked: bool,
    #[serde(skip_serializing_if = "is_false")]
    daemon: bool,
    /// Whether the app has persistent volumes on its agents.
    #[serde(skip_serializing_if = "is_false")]
    resident: bool,
    #[serde(skip_serializing_if = "is_false")]
    stateful: bool,
    #[serde(skip_serializing_if = "is_false")]
    pod: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    autoscale: Option<InstanceBounds>,
    cpus: f64,
    mem: f64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: &'a BTreeMap<String, String>,
    changed: f64,
}

#[derive(Serialize)]
struct InstanceBounds {
    min: u32,
    max: u32,
}

/// Deployment details that `/v2/deployments` does not provide.
#[derive(Serialize)]
struct DeploymentProgress {
    id: AsString<DeploymentId>,
    /// The start time of the current step.
    since: f64,
    /// The current step, counted from 1.
    step: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    waits_for: Vec<AsString<DeploymentId>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deadline: Option<f64>,
}

/// Encodes a full snapshot. `is_stale` indicates that there is no leader.
pub fn full_snapshot(view: &SchedulerView, now: Timestamp, is_stale: bool) -> Vec<u8> {
    let state = &view.state;
    let deploying = deploying_apps(state);
    let apps = state.apps.values();
    encode(&UiUpdate {
        apps: apps
            .map(|it| AppRow::new(view, it, &deploying, now))
            .collect(),
        gone: BTreeSet::new(),
        groups: Some(state.groups.keys().collect()),
        deployments: Some(deployment_progress(state)),
        orphans: Some(alerts::of_orphans(view)).filter(|it| !it.is_empty()),
        framework: view.framework_id.as_deref(),
        past: is_stale,
        at: epoch_seconds(now),
    })
}

/// Encodes the changes since `before`. Returns `None` if nothing changed.
pub fn delta(before: &SchedulerView, view: &SchedulerView, now: Timestamp) -> Option<Vec<u8>> {
    let (old, new) = (&before.state, &view.state);
    let mut changed_apps = BTreeSet::new();
    changed_apps.extend(changed_keys(&old.apps, &new.apps));
    changed_apps.extend(changed_keys(&old.instances, &new.instances));
    changed_apps.extend(changed_keys(&old.failures, &new.failures));
    changed_apps.extend(changed_keys(&old.releases, &new.releases));
    changed_apps.extend(changed_keys(&before.queue, &view.queue));
    let moving = before.moves.keys().chain(view.moves.keys());
    changed_apps.extend(moving.filter(|id| before.moves.get(*id) != view.moves.get(*id)));
    let services = Vec::from_iter(changed_apps.iter().filter_map(|it| it.pre_deploy_of()));
    changed_apps.retain(|it| it.pre_deploy_of().is_none());
    changed_apps.extend(&services);
    let mut deployments_changed = false;
    for it in old.deployments.diff(&new.deployments) {
        deployments_changed = true;
        if let DiffItem::Add(_, it) | DiffItem::Remove(_, it) = it {
            changed_apps.extend(it.affected_apps());
        }
    }
    let groups_changed = old.groups.diff(&new.groups).next().is_some();
    let framework_id_changed = before.framework_id != view.framework_id;
    let orphans = Some(alerts::of_orphans(view)).filter(|it| *it != alerts::of_orphans(before));
    let lists_changed = deployments_changed || groups_changed || orphans.is_some();
    if changed_apps.is_empty() && !lists_changed && !framework_id_changed {
        return None;
    }
    let deploying = deploying_apps(new);
    let existing = changed_apps.iter().filter_map(|it| new.apps.get(*it));
    let apps = existing
        .map(|it| AppRow::new(view, it, &deploying, now))
        .collect();
    changed_apps.retain(|it| !new.apps.contains_key(*it));
    Some(encode(&UiUpdate {
        apps,
        gone: changed_apps,
        groups: groups_changed.then(|| new.groups.keys().collect()),
        deployments: deployments_changed.then(|| deployment_progress(new)),
        orphans,
        framework: view
            .framework_id
            .as_deref()
            .filter(|_| framework_id_changed),
        past: false,
        at: epoch_seconds(now),
    }))
}

/// Returns the apps affected by active deployments.
fn deploying_apps(state: &State) -> BTreeSet<&PathId> {
    let deployments = state.deployments.values();
    deployments.flat_map(|it| it.affected_apps()).collect()
}

fn deployment_progress(state: &State) -> Vec<DeploymentProgress> {
    let to_progress = |it: &Deployment| DeploymentProgress {
        id: AsString(it.id),
        since: epoch_seconds(it.step_started_at),
        step: (it.current_step + 1).min(it.steps.len()),
        waits_for: it.waits_for.iter().map(|id| AsString(*id)).collect(),
        deadline: it.deadline.map(epoch_seconds),
    };
    state
        .deployments
        .values()
        .map(|it| to_progress(it))
        .collect()
}

impl<'a> AppRow<'a> {
    fn new(
        view: &'a SchedulerView,
        app: &'a App,
        deploying: &BTreeSet<&PathId>,
        now: Timestamp,
    ) -> AppRow<'a> {
        let state = &view.state;
        let counts = TaskCounts::from_instances(app_instances(state, &app.id));
        let renewed_at = app.version_info.renewed_at;
        let old = app_instances(state, &app.id)
            .filter(|it| it.condition.has_task())
            .filter(|it| it.app.version_info.renewed_at != renewed_at);
        let queued = view.queue.get(&app.id).map(|it| &**it);
        let delayed_until = |it: &LaunchQueueEntry| it.delayed_until.map(epoch_seconds);
        AppRow {
            id: &app.id,
            instances: app.instances,
            staged: counts.staged,
            running: counts.running,
            healthy: counts.healthy,
            unhealthy: counts.unhealthy,
            old: u32::try_from(old.count()).unwrap_or(u32::MAX),
            waiting: queued.map_or(0, |it| it.count),
            unplaceable: queued.and_then(LaunchQueueEntry::unplaceable),
            alert: alerts::of_service(view, app, now),
            release: state.releases.get(&app.id).map(|it| (&**it).into()),
            moving: view.moves.get(&app.id),
            delayed_until: queued.and_then(delayed_until),
            failed_at: state
                .failures
                .get(&app.id)
                .map(|it| epoch_seconds(it.failed_at)),
            deploying: deploying.contains(&app.id),
            checked: !app.health_checks.is_empty(),
            daemon: app.daemon,
            resident: app.is_resident(),
            stateful: app.stateful,
            pod: app.is_pod(),
            autoscale: (app.autoscale.as_ref()).map(|it| InstanceBounds {
                min: it.min,
                max: it.max,
            }),
            cpus: app.cpus,
            mem: app.mem,
            labels: &app.labels,
            changed: epoch_seconds(app.version),
        }
    }
}
