//! Computes the next desired state of the group tree.
//!
//! [`compute_update`] applies a client's change to the current state and returns the next root
//! group, complete and validated. This is the only place where the desired state is decided, and it
//! does not deal with instances or deployments.
//!
//! `apps`, `pods` and `groups` apply the change to a copy of the tree (`transaction`). The copy is then
//! assigned service ports and versions, and validated as a whole (`validate_root`).

mod apply;
mod apps;
mod autoscale;
pub mod graph;
pub(crate) mod group_body;
mod group_content;
mod group_roles;
mod group_rules;
mod groups;
mod pods;
mod ports;
mod resident_changes;
mod transaction;
mod validate_root;

pub use ports::ServicePorts;
pub(crate) use resident_changes::is_resized;

use crate::{
    App, PathId, Settings, State, Version,
    command::{ChangeOptions, CommandRejection, MarathonCommand, RequestedChange},
    state::{RootGroup, RootGroupChanges},
};
use std::sync::Arc;
use transaction::TreeTransaction;

/// The desired state after a change.
#[derive(Clone, Debug, PartialEq)]
pub struct RootGroupUpdate {
    /// All groups and apps, with service ports and versions.
    pub tree: RootGroup,
    /// The service ports of all apps.
    pub ports: ServicePorts,
    /// The new version of all groups and of every changed app.
    pub version: Version,
    /// The difference from the previous state. An app's
    /// [`VersionInfo`](crate::definition::VersionInfo) shows whether its instances must be replaced
    /// or only scaled.
    pub changes: RootGroupChanges,
    /// The group that the change targeted, for events.
    pub group: PathId,
    /// The app created by a `POST`, as it appears in the response: without its assigned service
    /// ports. For a `POST` or `PUT` of a pod, the pod as stored.
    pub created_app: Option<Arc<App>>,
    /// Whether an app or group was newly created. This matters for `PUT`, which usually updates an
    /// existing one.
    pub created: bool,
    /// Whether the change returns to earlier definitions.
    pub is_rollback: bool,
}

/// A rejected change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedUpdate {
    /// The reason for the rejection.
    pub rejection: CommandRejection,
    /// The targeted group, if the request was valid in isolation. In that case the failure is also
    /// published as an event, as in Marathon.
    pub group: Option<PathId>,
}

/// Computes the desired state after a client's change. `version` is the current time and must be
/// later than all earlier versions. `gives_short_names` is the default of new services.
///
/// # Errors
/// Returns the reason if the change cannot be applied. Commands that do not change definitions are
/// rejected too: kills without scaling, cancellations (see [`compute_rollback`]), backoff resets
/// and secrets.
pub fn compute_update(
    state: &State,
    settings: &Settings,
    command: &MarathonCommand,
    version: Version,
    gives_short_names: bool,
) -> Result<RootGroupUpdate, RejectedUpdate> {
    let mut txn = TreeTransaction::new(state, settings, version, command.force);
    txn.options = command.options;
    txn.gives_short_names = gives_short_names;
    txn.access = command.origin.access.clone();
    let reject = |rejection, group| RejectedUpdate { rejection, group };
    if let RequestedChange::PatchGroup(path, body) = &command.change {
        return groups::patch(txn, path, body).map_err(|it| reject(it, None));
    }
    if let Err(rejection) = apply_change(&mut txn, &command.change) {
        return Err(reject(rejection, txn.event_group));
    }
    let group = txn.event_group.clone();
    txn.finish().map_err(|it| reject(it, group))
}

fn apply_change(
    txn: &mut TreeTransaction,
    change: &RequestedChange,
) -> Result<(), CommandRejection> {
    match change {
        RequestedChange::CreateApp(body) => apps::create(txn, body),
        RequestedChange::UpdateApp {
            app,
            body,
            partial,
            create,
        } => apps::update(txn, app, body, *partial, *create),
        RequestedChange::UpdateApps {
            apps,
            partial,
            create,
        } => apps::update_all(txn, apps, *partial, *create),
        RequestedChange::Apply {
            definitions,
            replace,
        } => apply::apply(txn, definitions, *replace),
        RequestedChange::DeleteApp(id) => apps::delete(txn, id),
        RequestedChange::RestartApp(id) => apps::restart(txn, id),
        RequestedChange::Kill {
            instances,
            scale: true,
            ..
        } => apps::scale_down(txn, instances),
        RequestedChange::CreatePod(body) => pods::create(txn, body),
        RequestedChange::UpdatePod { pod, body } => pods::replace(txn, pod, body),
        RequestedChange::ScalePod(id, instances) => pods::scale(txn, id, *instances),
        RequestedChange::RestartPod(id) => pods::restart(txn, id),
        RequestedChange::DeletePod(id) => pods::delete(txn, id),
        RequestedChange::CreateGroup(path, body) => groups::create(txn, path, body),
        RequestedChange::UpdateGroup(path, body) => groups::update(txn, path, body),
        RequestedChange::DeleteGroup(path) => groups::delete(txn, path),
        RequestedChange::PatchGroup(..)
        | RequestedChange::Kill { .. }
        | RequestedChange::CancelDeployment(_)
        | RequestedChange::ResetDelay(_)
        | RequestedChange::ReportDrained { .. }
        | RequestedChange::ReportAgentFailures(_)
        | RequestedChange::DiscardOrphans(_)
        | RequestedChange::ReportMeasurements(_)
        | RequestedChange::ReportTraffic(..)
        | RequestedChange::Promote(_)
        | RequestedChange::Move(..)
        | RequestedChange::RestoreVolumes(..)
        | RequestedChange::SetSecret(..) => Err(CommandRejection::Malformed(
            "this command does not change any app or group definition".into(),
        )),
    }
}

/// Computes the desired state after rolling back `changes`: what they created is removed and what
/// they modified is restored. Later changes to other apps and groups are kept.
///
/// # Errors
/// Fails if the restored state is not valid.
pub fn compute_rollback(
    state: &State,
    settings: &Settings,
    changes: &RootGroupChanges,
    version: Version,
) -> Result<RootGroupUpdate, CommandRejection> {
    let mut txn = TreeTransaction::new(state, settings, version, true);
    txn.options = ChangeOptions {
        relaxed: true,
        rollback: true,
    };
    for (id, change) in &changes.apps {
        match (&change.from, &change.to) {
            (Some(app), Some(to)) if app.instances == to.instances => txn.put_app(App::clone(app)),
            (Some(app), _) => txn.put_scaled_app(App::clone(app)),
            (None, _) => txn.remove_app(id),
        }
    }
    for (id, change) in &changes.groups {
        match &change.from {
            Some(group) => txn.put_group(id, group.clone()),
            None if txn.has_no_apps(id) => txn.remove_group(id),
            None => {}
        }
    }
    txn.finish()
}
