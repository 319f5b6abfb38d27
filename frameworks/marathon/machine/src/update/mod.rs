//! What is wanted next.
//!
//! A client's change and what is there make the next root group, whole and valid: [`next`]. It is
//! decided nowhere else, and knows nothing of instances and deployments.
//!
//! `apps` and `groups` do what is asked to a copy of the tree (`edit`), which then gets service ports and
//! versions, and is looked at as a whole (`whole`).

mod apps;
mod diff;
mod transaction;
pub mod graph;
mod group_body;
mod group_content;
mod group_rules;
mod groups;
mod group_roles;
mod ports;
mod validate_root;

pub use ports::ServicePorts;

use crate::{
    App, PathId, Settings, State, Version,
    command::{Ask, Change, Refusal},
    state::{Changes, Tree},
};
use transaction::Edit;
use std::sync::Arc;

/// What is wanted after a change.
#[derive(Clone, Debug, PartialEq)]
pub struct Next {
    /// All groups and apps, with service ports and versions.
    pub tree: Tree,
    /// The service ports of all apps.
    pub ports: ServicePorts,
    /// Of all groups, and of every app that has changed.
    pub version: Version,
    /// What differs from before. Whether instances of an app are to be replaced, or only started or
    /// ended, is in its [`VersionInfo`](crate::definition::VersionInfo).
    pub changes: Changes,
    /// The group that the change was about, for the events.
    pub about: PathId,
    /// The new app of a `POST`, as that is answered: without the service ports that it got.
    pub answer: Option<Arc<App>>,
    /// Whether something was made by a `PUT`, which usually changes what is there.
    pub created: bool,
}

/// Why a change is not made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// What is wrong.
    pub why: Refusal,
    /// The group that it would have changed, if what was sent makes sense by itself: those who follow events
    /// are told then, as Marathon does.
    pub about: Option<PathId>,
}

/// What is wanted when a client's change is done. `version` is the time, and later than any before.
///
/// # Errors
/// Why it cannot be done. Changes that are not about definitions are refused, too: killing without
/// scaling, cancelling ([`back`] finds what is wanted then), ending delays, secrets.
pub fn next(
    state: &State,
    settings: &Settings,
    ask: &Ask,
    version: Version,
) -> Result<Next, Refused> {
    let mut edit = Edit::new(state, settings, version, ask.force);
    let refused = |why, about| Refused { why, about };
    if let Change::PatchGroup(path, body) = &ask.change {
        return groups::patch(edit, path, body).map_err(|it| refused(it, None));
    }
    if let Err(why) = make(&mut edit, &ask.change) {
        return Err(refused(why, edit.about));
    }
    let about = edit.about.clone();
    edit.finish().map_err(|it| refused(it, about))
}

fn make(edit: &mut Edit, change: &Change) -> Result<(), Refusal> {
    match change {
        Change::Create(body) => apps::create(edit, body),
        Change::Update {
            app,
            body,
            partial,
            create,
        } => apps::update(edit, app, body, *partial, *create),
        Change::UpdateAll {
            apps,
            partial,
            create,
        } => apps::update_all(edit, apps, *partial, *create),
        Change::Delete(id) => apps::delete(edit, id),
        Change::Restart(id) => apps::restart(edit, id),
        Change::Kill {
            instances,
            scale: true,
            ..
        } => apps::shrink(edit, instances),
        Change::CreateGroup(path, body) => groups::create(edit, path, body),
        Change::UpdateGroup(path, body) => groups::update(edit, path, body),
        Change::DeleteGroup(path) => groups::delete(edit, path),
        Change::PatchGroup(..)
        | Change::Kill { .. }
        | Change::Cancel(_)
        | Change::EndDelay(_)
        | Change::Secret(..) => Err(Refusal::Malformed("this changes no definitions".into())),
    }
}

/// What is wanted when a change is taken back: what it made goes, what it changed becomes what it was.
/// Whatever has changed since, beside that, stays.
///
/// # Errors
/// What was cannot be any more.
pub fn back(
    state: &State,
    settings: &Settings,
    changes: &Changes,
    version: Version,
) -> Result<Next, Refusal> {
    let mut edit = Edit::new(state, settings, version, true);
    for (id, change) in &changes.apps {
        match &change.from {
            Some(app) => edit.put_app(App::clone(app)),
            None => edit.remove_app(id),
        }
    }
    for (id, change) in &changes.groups {
        match &change.from {
            Some(group) => edit.put_group(id, group.clone()),
            None if edit.is_empty(id) => edit.remove_group(id),
            None => {}
        }
    }
    edit.finish()
}
