//! `/v2/groups`: the tree of apps.

use super::{
    response::{self, Each},
    apps::{at, known_group},
    request::{Call, Outcome, deployed},
    embed::Embed,
    error::Error,
    serialize::Apps,
};
use crate::{
    App, Json, PathId, State, Version,
    command::{Change, Reply},
    path,
    state::Tree,
};
use http::StatusCode;
use serde::Serialize;
use std::collections::BTreeMap;

/// All that is defined now.
pub(super) fn now(state: &State) -> Tree {
    Tree {
        groups: state.groups.clone(),
        apps: state.apps.clone(),
    }
}

/// A group; or what the end of its path names: `apps`, `versions`, `versions/VERSION`.
pub(super) fn show(call: &Call<'_>) -> Outcome {
    let segments: Vec<&str> = call.id.segments().collect();
    match segments.as_slice() {
        [group @ .., "apps"] => apps(call, &path_of(group)),
        [group @ .., "versions"] => versions(call, &path_of(group)),
        [group @ .., "versions", version] => former(call, &path_of(group), version),
        _ => group(call),
    }
}

fn path_of(segments: &[&str]) -> PathId {
    PathId::resolve(&segments.join("/"), &PathId::root())
}

fn group(call: &Call<'_>) -> Outcome {
    known_group(call, &call.id)?;
    let state = &call.view.state;
    let shown = Apps::new(state, Embed::of_group(call), call.now);
    let tree = now(state);
    let branches = Branches::new(&tree, state.version, Parts::of(call));
    Ok(response::ok(&branches.group(&call.id, &|app| shown.info(app))).into())
}

/// All apps in a group; none where there is no group.
fn apps(call: &Call<'_>, group: &PathId) -> Outcome {
    let state = &call.view.state;
    let shown = Apps::new(state, Embed::of_group(call), call.now);
    let tree = now(state);
    let apps = || tree.apps_within(group).map(|it| shown.info(it));
    Ok(response::ok(&Each(apps)).into())
}

/// Versions of the root in which there was this group.
fn versions(call: &Call<'_>, group: &PathId) -> Outcome {
    known_group(call, group)?;
    let mut was_there = true;
    let versions = call.view.state.history.changes.iter().rev();
    let versions = versions.filter_map(|(version, changes)| {
        let is_there = was_there;
        if let Some(change) = changes.groups.get(group).filter(|_| !group.is_root()) {
            was_there = change.from.is_some();
        }
        is_there.then_some(version)
    });
    Ok(response::ok(&versions.collect::<Vec<_>>()).into())
}

/// A group as it was.
fn former(call: &Call<'_>, group: &PathId, version: &str) -> Outcome {
    let version = version.parse::<Version>();
    let version = version.map_err(|error| Error::unclear(error.to_string()))?;
    let absent = || {
        Error::absent(format!(
            "Group '{group}' does not exist in version {version}"
        ))
    };
    let tree = call.view.state.at(version).ok_or_else(absent)?;
    if !group.is_root() && !tree.groups.contains_key(group) {
        return Err(absent());
    }
    let branches = Branches::new(&tree, version, Parts::of(call));
    Ok(response::ok(&branches.group(group, &|app| app)).into())
}

/// What `embed` wants of groups.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parts {
    apps: bool,
    groups: bool,
}

impl Parts {
    /// Everything.
    pub(super) const ALL: Parts = Parts {
        apps: true,
        groups: true,
    };

    /// All without a word.
    fn of(call: &Call<'_>) -> Parts {
        let has = |word| call.values("embed").any(|it| it == word);
        match call.value("embed") {
            None => Parts::ALL,
            Some(_) => Parts {
                apps: has("group.apps"),
                groups: has("group.groups"),
            },
        }
    }
}

/// Groups and apps by the group that they are in.
pub(super) struct Branches<'a> {
    tree: &'a Tree,
    version: Version,
    groups: BTreeMap<PathId, Vec<&'a PathId>>,
    apps: BTreeMap<PathId, Vec<&'a App>>,
}

/// A group with what is in it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct GroupInfo<'a, A> {
    id: PathId,
    apps: Vec<A>,
    pods: [(); 0],
    groups: Vec<GroupInfo<'a, A>>,
    dependencies: Vec<&'a PathId>,
    version: Version,
    #[serde(skip_serializing_if = "Option::is_none")]
    enforce_role: Option<bool>,
}

impl<'a> Branches<'a> {
    /// `version` is that of the tree, and so of every group in it.
    pub(super) fn new(tree: &'a Tree, version: Version, parts: Parts) -> Branches<'a> {
        let mut branches = Branches {
            tree,
            version,
            groups: BTreeMap::new(),
            apps: BTreeMap::new(),
        };
        for id in tree.groups.keys().filter(|_| parts.groups) {
            if let Some(parent) = id.parent() {
                branches.groups.entry(parent).or_default().push(id);
            }
        }
        for (id, app) in tree.apps.iter().filter(|_| parts.apps) {
            if let Some(parent) = id.parent() {
                branches.apps.entry(parent).or_default().push(app);
            }
        }
        branches
    }

    /// One of the groups.
    pub(super) fn group<A>(&self, id: &PathId, show: &dyn Fn(&'a App) -> A) -> GroupInfo<'a, A> {
        let group = self.tree.groups.get(id);
        let apps = self.apps.get(id).into_iter().flatten();
        let groups = self.groups.get(id).into_iter().flatten();
        let dependencies = group.into_iter().flat_map(|it| &it.dependencies);
        GroupInfo {
            id: id.clone(),
            apps: apps.map(|it| show(it)).collect(),
            pods: [],
            groups: groups.map(|it| self.group(it, show)).collect(),
            dependencies: dependencies.collect(),
            version: self.version,
            enforce_role: group.and_then(|it| it.enforce_role),
        }
    }
}

/// Whether the request's path can be one of a group: looked at before the body is.
///
/// # Errors
/// It cannot.
fn check_path(call: &Call<'_>) -> Result<(), Error> {
    match path::is_group(&call.id) {
        true => Ok(()),
        false => Err(Error::field(
            "/",
            format!("'{}' cannot be the path of a group", call.id),
        )),
    }
}

pub(super) fn create(call: &Call<'_>) -> Outcome {
    check_path(call)?;
    let body = call.json()?;
    let path = named(&call.id, &body);
    let base = call.location(&PathId::root());
    call.ask(
        Change::CreateGroup(call.id.clone(), body),
        move |reply| match reply {
            Reply::Deploys { id, version, .. } => {
                let answer = response::deployment(StatusCode::CREATED, id, version);
                at(answer, &base, &path)
            }
            reply => deployed(reply),
        },
    )
}

/// The group that a body means when it is sent to another one.
fn named(to: &PathId, body: &Json) -> PathId {
    let id = body.get("id").and_then(Json::as_str);
    id.map_or_else(|| to.clone(), |id| PathId::resolve(id, to))
}

pub(super) fn update(call: &Call<'_>) -> Outcome {
    check_path(call)?;
    call.ask(Change::UpdateGroup(call.id.clone(), call.json()?), deployed)
}

pub(super) fn patch(call: &Call<'_>) -> Outcome {
    let body: Json = call.json()?;
    let enforces = body.get("enforceRole");
    let is_clear = matches!(enforces, None | Some(Json::Null | Json::Bool(_)));
    // Of other groups it is refused, whether they are there or not.
    if is_clear && call.id.segments().count() == 1 {
        known_group(call, &call.id)?;
    }
    call.ask(Change::PatchGroup(call.id.clone(), body), |_| {
        response::empty(StatusCode::OK)
    })
}

pub(super) fn delete(call: &Call<'_>) -> Outcome {
    call.ask(Change::DeleteGroup(call.id.clone()), deployed)
}
