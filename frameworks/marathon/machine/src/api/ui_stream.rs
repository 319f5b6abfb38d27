//! What the pages of services are told (`/tepui/v1/services`): a small row for each app, and from then on those
//! alone that have changed.
//!
//! A copy of the state shares its nodes with the next one, so finding what has changed costs as much as has changed,
//! however many apps there are.

use super::{
    response::Text,
    serialize::{Counts, instances},
};
use crate::{
    App, Deployment, DeploymentId, PathId, State,
    state::{Queued, View},
};
use imbl::{OrdMap, ordmap::DiffItem};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use tepui_driver_machine::Timestamp;

/// What there is, or what of it is different now.
#[derive(Serialize)]
struct Told<'a> {
    apps: Vec<Row<'a>>,
    /// Apps that are no more.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    gone: BTreeSet<&'a PathId>,
    /// All of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<Vec<&'a PathId>>,
    /// All that are under way.
    #[serde(skip_serializing_if = "Option::is_none")]
    deployments: Option<Vec<Underway>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    framework: Option<&'a str>,
    /// Nobody leads: this is what was seen last.
    #[serde(skip_serializing_if = "is_no")]
    past: bool,
    at: f64,
}

/// An app, without what is zero, empty or false.
#[derive(Serialize)]
struct Row<'a> {
    id: &'a PathId,
    /// That are wanted.
    instances: u32,
    #[serde(skip_serializing_if = "is_none")]
    staged: u32,
    #[serde(skip_serializing_if = "is_none")]
    running: u32,
    #[serde(skip_serializing_if = "is_none")]
    healthy: u32,
    #[serde(skip_serializing_if = "is_none")]
    unhealthy: u32,
    /// Instances that are still to be replaced.
    #[serde(skip_serializing_if = "is_none")]
    old: u32,
    /// Instances that wait to be launched.
    #[serde(skip_serializing_if = "is_none")]
    waiting: u32,
    /// Until when failures keep them from that.
    #[serde(skip_serializing_if = "Option::is_none")]
    delayed_until: Option<f64>,
    /// When one has failed last.
    #[serde(skip_serializing_if = "Option::is_none")]
    failed_at: Option<f64>,
    /// A deployment touches it.
    #[serde(skip_serializing_if = "is_no")]
    deploying: bool,
    /// It has health checks.
    #[serde(skip_serializing_if = "is_no")]
    checked: bool,
    #[serde(skip_serializing_if = "is_no")]
    daemon: bool,
    /// It keeps data on its agents.
    #[serde(skip_serializing_if = "is_no")]
    resident: bool,
    cpus: f64,
    mem: f64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: &'a BTreeMap<String, String>,
    changed: f64,
}

/// A deployment, as far as `/v2/deployments` does not say it.
#[derive(Serialize)]
struct Underway {
    id: Text<DeploymentId>,
    /// Since when its present step is under way.
    since: f64,
    /// From 1.
    step: usize,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    waits_for: Vec<Text<DeploymentId>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deadline: Option<f64>,
}

fn is_none(count: &u32) -> bool {
    *count == 0
}

fn is_no(flag: &bool) -> bool {
    !flag
}

/// Seconds since the epoch.
fn seconds(at: Timestamp) -> f64 {
    // Exact for some hundred thousand years.
    at.0 as f64 / 1000.0
}

/// Everything. `past` says that nobody leads.
pub fn page(view: &View, now: Timestamp, past: bool) -> Vec<u8> {
    let state = &view.state;
    let deploying = deploying(state);
    let rows = state.apps.values();
    written(&Told {
        apps: rows.map(|it| Row::new(view, it, &deploying)).collect(),
        gone: BTreeSet::new(),
        groups: Some(state.groups.keys().collect()),
        deployments: Some(underway(state)),
        framework: view.framework_id.as_deref(),
        past,
        at: seconds(now),
    })
}

/// What is different from `before`; `None` when nothing is.
pub fn change(before: &View, view: &View, now: Timestamp) -> Option<Vec<u8>> {
    let (old, new) = (&before.state, &view.state);
    let mut touched = BTreeSet::new();
    touched.extend(differing(&old.apps, &new.apps));
    touched.extend(differing(&old.instances, &new.instances));
    touched.extend(differing(&old.failures, &new.failures));
    touched.extend(differing(&before.queue, &view.queue));
    let mut has_deployed = false;
    for it in old.deployments.diff(&new.deployments) {
        has_deployed = true;
        if let DiffItem::Add(_, it) | DiffItem::Remove(_, it) = it {
            touched.extend(it.affected());
        }
    }
    let has_grouped = old.groups.diff(&new.groups).next().is_some();
    let is_renamed = before.framework_id != view.framework_id;
    if touched.is_empty() && !has_deployed && !has_grouped && !is_renamed {
        return None;
    }
    let deploying = deploying(new);
    let there = touched.iter().filter_map(|it| new.apps.get(*it));
    let apps = there.map(|it| Row::new(view, it, &deploying)).collect();
    touched.retain(|it| !new.apps.contains_key(*it));
    Some(written(&Told {
        apps,
        gone: touched,
        groups: has_grouped.then(|| new.groups.keys().collect()),
        deployments: has_deployed.then(|| underway(new)),
        framework: view.framework_id.as_deref().filter(|_| is_renamed),
        past: false,
        at: seconds(now),
    }))
}

fn written(told: &Told<'_>) -> Vec<u8> {
    // Into memory, with texts as keys: nothing can fail.
    serde_json::to_vec(told).unwrap_or_default()
}

/// Apps of which something is different.
fn differing<'a, V: PartialEq>(
    old: &'a OrdMap<PathId, V>,
    new: &'a OrdMap<PathId, V>,
) -> impl Iterator<Item = &'a PathId> {
    old.diff(new).map(|it| match it {
        DiffItem::Add(id, _) | DiffItem::Remove(id, _) => id,
        DiffItem::Update { new: (id, _), .. } => id,
    })
}

/// Apps that deployments touch.
fn deploying(state: &State) -> BTreeSet<&PathId> {
    let all = state.deployments.values();
    all.flat_map(|it| it.affected()).collect()
}

fn underway(state: &State) -> Vec<Underway> {
    let one = |it: &Deployment| Underway {
        id: Text(it.id),
        since: seconds(it.since),
        step: (it.current + 1).min(it.steps.len()),
        waits_for: it.waits_for.iter().map(|id| Text(*id)).collect(),
        deadline: it.deadline.map(seconds),
    };
    state.deployments.values().map(|it| one(it)).collect()
}

impl<'a> Row<'a> {
    fn new(view: &'a View, app: &'a App, deploying: &BTreeSet<&PathId>) -> Row<'a> {
        let state = &view.state;
        let counts = Counts::of(instances(state, &app.id));
        let renewed_at = app.version_info.renewed_at;
        let old = instances(state, &app.id)
            .filter(|it| it.condition.has_task())
            .filter(|it| it.app.version_info.renewed_at != renewed_at);
        let queued = view.queue.get(&app.id).map(|it| &**it);
        let delayed_until = |it: &Queued| it.delayed_until.map(seconds);
        Row {
            id: &app.id,
            instances: app.instances,
            staged: counts.staged,
            running: counts.running,
            healthy: counts.healthy,
            unhealthy: counts.unhealthy,
            old: u32::try_from(old.count()).unwrap_or(u32::MAX),
            waiting: queued.map_or(0, |it| it.count),
            delayed_until: queued.and_then(delayed_until),
            failed_at: state.failures.get(&app.id).map(|it| seconds(it.at)),
            deploying: deploying.contains(&app.id),
            checked: !app.health_checks.is_empty(),
            daemon: app.daemon,
            resident: app.is_resident(),
            cpus: app.cpus,
            mem: app.mem,
            labels: &app.labels,
            changed: seconds(app.version),
        }
    }
}
