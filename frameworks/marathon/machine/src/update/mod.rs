//! What is wanted next.
//!
//! A client's change and what is there make the next root group, whole and valid: [`next`]. It is
//! decided nowhere else, and knows nothing of instances and deployments.
//!
//! `apps` and `groups` do what is asked to a copy of the tree (`edit`), which then gets service ports and
//! versions, and is looked at as a whole (`whole`).

mod apps;
mod diff;
pub mod graph;
mod group_body;
mod group_content;
mod group_roles;
mod group_rules;
mod groups;
mod ports;
mod transaction;
mod validate_root;

pub use ports::ServicePorts;

use crate::{
    App, PathId, Settings, State, Version,
    command::{CommandRejection, MarathonCommand, RequestedChange},
    state::{RootGroup, RootGroupChanges},
};
use std::sync::Arc;
use transaction::TreeTransaction;

/// What is wanted after a change.
#[derive(Clone, Debug, PartialEq)]
pub struct RootGroupUpdate {
    /// All groups and apps, with service ports and versions.
    pub tree: RootGroup,
    /// The service ports of all apps.
    pub ports: ServicePorts,
    /// Of all groups, and of every app that has changed.
    pub version: Version,
    /// What differs from before. Whether instances of an app are to be replaced, or only started or
    /// ended, is in its [`VersionInfo`](crate::definition::VersionInfo).
    pub changes: RootGroupChanges,
    /// The group that the change was about, for the events.
    pub group: PathId,
    /// The new app of a `POST`, as that is answered: without the service ports that it got.
    pub created_app: Option<Arc<App>>,
    /// Whether something was made by a `PUT`, which usually changes what is there.
    pub created: bool,
}

/// Why a change is not made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedUpdate {
    /// What is wrong.
    pub rejection: CommandRejection,
    /// The group that it would have changed, if what was sent makes sense by itself: those who follow events
    /// are told then, as Marathon does.
    pub group: Option<PathId>,
}

/// What is wanted when a client's change is done. `version` is the time, and later than any before.
///
/// # Errors
/// Why it cannot be done. Changes that are not about definitions are refused, too: killing without
/// scaling, cancelling ([`back`] finds what is wanted then), ending delays, secrets.
pub fn compute_update(
    state: &State,
    settings: &Settings,
    command: &MarathonCommand,
    version: Version,
) -> Result<RootGroupUpdate, RejectedUpdate> {
    let mut txn = TreeTransaction::new(state, settings, version, command.force);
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
        RequestedChange::DeleteApp(id) => apps::delete(txn, id),
        RequestedChange::RestartApp(id) => apps::restart(txn, id),
        RequestedChange::Kill {
            instances,
            scale: true,
            ..
        } => apps::scale_down(txn, instances),
        RequestedChange::CreateGroup(path, body) => groups::create(txn, path, body),
        RequestedChange::UpdateGroup(path, body) => groups::update(txn, path, body),
        RequestedChange::DeleteGroup(path) => groups::delete(txn, path),
        RequestedChange::PatchGroup(..)
        | RequestedChange::Kill { .. }
        | RequestedChange::CancelDeployment(_)
        | RequestedChange::ResetDelay(_)
        | RequestedChange::SetSecret(..) => Err(CommandRejection::Malformed(
            "this command does not change any app or group definition".into(),
        )),
    }
}

/// What is wanted when a change is taken back: what it made goes, what it changed becomes what it was.
/// Whatever has changed since, beside that, stays.
///
/// # Errors
/// What was cannot be any more.
pub fn compute_rollback(
    state: &State,
    settings: &Settings,
    changes: &RootGroupChanges,
    version: Version,
) -> Result<RootGroupUpdate, CommandRejection> {
    let mut txn = TreeTransaction::new(state, settings, version, true);
    for (id, change) in &changes.apps {
        match &change.from {
            Some(app) => txn.put_app(App::clone(app)),
            None => txn.remove_app(id),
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
