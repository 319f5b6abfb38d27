//! What is valid only in the whole.

use super::{transaction::Edit, graph, group_roles};
use crate::{
    App, PathId,
    command::Refusal,
    definition::{
        External, VolumeKind,
        validation_errors::{MOST_TOLD, Problems},
    },
    state::{Changes, Tree},
};
use imbl::OrdMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Looks at everything that a change may have spoilt.
///
/// # Errors
/// All of it.
pub(super) fn check(edit: &Edit, changes: &Changes) -> Result<(), Refusal> {
    let mut problems = Problems::default();
    let to = &mut problems;
    check_names(&edit.tree, changes, to);
    if let Some(most) = edit.settings.max_apps
        && edit.tree.apps.len() > most.max(edit.state.apps.len())
    {
        to.add(
            "/",
            format!("there can be {most} apps at most (--max_apps)"),
        );
    }
    let wanted = |apps: &OrdMap<PathId, Arc<App>>| -> u64 {
        apps.values().map(|it| u64::from(it.instances)).sum()
    };
    let (count, most) = (wanted(&edit.tree.apps), edit.settings.max_instances);
    if count > most.max(wanted(&edit.state.apps)) {
        let text = format!(
            "instances: all apps together would have {count}, and there can be {most} (--max_instances)"
        );
        to.add("/", text);
    }
    let made = changes
        .apps
        .iter()
        .filter_map(|(id, it)| it.to.as_ref().map(|_| id));
    // What changes for a group changes for all apps in it.
    let groups = changes.groups.iter().filter(|(_, it)| {
        let dependencies = it.to.as_ref().map(|it| &it.dependencies);
        dependencies.is_some_and(|it| !it.is_empty())
    });
    let members = groups.flat_map(|(id, _)| edit.tree.apps_within(id));
    if let Some(id) = graph::circle(&edit.tree, made.chain(members.map(|it| &it.id))) {
        to.add("/", format!("'{id}' would have to run before itself"));
    }
    problems.end()?;

    let mut problems = Problems::default();
    check_volumes(changes, &mut problems);
    check_shares(edit, changes, &mut problems);
    problems.end()
}

/// An app and a group cannot have the same path.
fn check_names(tree: &Tree, changes: &Changes, to: &mut Problems) {
    let apps = changes
        .apps
        .keys()
        .filter(|it| tree.groups.contains_key(*it));
    let groups = changes
        .groups
        .keys()
        .filter(|it| tree.groups.contains_key(*it));
    let clashes = apps.chain(groups).filter(|it| tree.apps.contains_key(*it));
    let mut clashes = clashes.peekable();
    if clashes.peek().is_none() {
        return;
    }
    let places = places(tree);
    for id in clashes {
        let group = id.parent().unwrap_or_else(PathId::root);
        let path = match places.get(&group) {
            Some(index) => format!("/groups({index})"),
            None => "/".to_owned(),
        };
        to.add(path, format!("'{id}' cannot be both an app and a group"));
    }
}

/// Where each group is among all: first those of the top level, then what is in the first of them, and so on.
fn places(tree: &Tree) -> BTreeMap<PathId, usize> {
    let mut children: BTreeMap<PathId, Vec<&PathId>> = BTreeMap::new();
    for group in tree.groups.keys() {
        if let Some(parent) = group.parent() {
            children.entry(parent).or_default().push(group);
        }
    }
    let mut places = BTreeMap::new();
    // Groups whose children are to be counted, the next one last.
    let mut left = vec![PathId::root()];
    while let Some(group) = left.pop() {
        let within = children.remove(&group).unwrap_or_default();
        for child in &within {
            places.insert((*child).clone(), places.len());
        }
        left.extend(within.into_iter().rev().cloned());
    }
    places
}

/// What apps with volumes may not change.
fn check_volumes(changes: &Changes, to: &mut Problems) {
    let changed = changes
        .apps
        .values()
        .filter_map(|it| it.to.as_ref().map(|to| (&it.from, to)));
    for (index, (from, app)) in changed.enumerate() {
        if let Some(from) = from
            .as_ref()
            .filter(|it| it.is_resident() || app.is_resident())
        {
            let path = format!("/app({index})");
            to.expect(
                persistent(from) == persistent(app),
                &path,
                "persistent volumes cannot be changed; make another app",
            );
            to.expect(
                resources(from) == resources(app),
                &path,
                "an app that stays where its volumes are keeps its resources and ports",
            );
        }
    }
}

/// An external volume belongs to one app, unless it can be shared. All that want one of another are named.
fn check_shares(edit: &Edit, changes: &Changes, to: &mut Problems) {
    let changed = changes.apps.values().filter_map(|it| it.to.as_ref());
    let wanted: BTreeSet<_> = changed.flat_map(external).map(|(name, _)| name).collect();
    if wanted.is_empty() {
        return;
    }
    let mut users: BTreeMap<_, BTreeMap<&PathId, bool>> = BTreeMap::new();
    for app in edit.tree.apps.values() {
        for (name, is_owner) in external(app).filter(|(name, _)| wanted.contains(name)) {
            *users.entry(name).or_default().entry(&app.id).or_default() |= is_owner;
        }
    }
    let contested = users.iter().flat_map(|((_, name), users)| {
        let owners = users.values().filter(|it| **it).count();
        let others = move |is_owner: bool| owners - usize::from(is_owner);
        let some = users.iter().filter(move |(_, it)| others(**it) > 0);
        some.map(move |(id, _)| (id, name))
    });
    // All groups are looked at to say where one is.
    for (id, name) in contested.take(MOST_TOLD) {
        let path = format!("{}/container", group_roles::of_app(edit, id));
        to.add(
            path,
            format!("'{id}' is not the only one with the volume '{name}'"),
        );
    }
}

fn persistent(app: &App) -> Vec<(&str, &VolumeKind)> {
    let volumes = app.container.iter().flat_map(|it| &it.volumes);
    let volumes = volumes.filter(|it| matches!(it.kind, VolumeKind::Persistent(_)));
    let mut volumes: Vec<_> = volumes
        .map(|it| (it.container_path.as_str(), &it.kind))
        .collect();
    volumes.sort_unstable_by_key(|(path, _)| *path);
    volumes
}

/// What is reserved for each instance.
fn resources(app: &App) -> ([f64; 3], u32, bool, Vec<Option<u16>>) {
    let mappings = app
        .container
        .iter()
        .flat_map(|it| &it.port_mappings)
        .flatten();
    let mut ports: Vec<_> = mappings.map(|it| it.host_port).collect();
    ports.sort_unstable();
    ports.dedup();
    (
        [app.cpus, app.mem, app.disk],
        app.gpus,
        app.require_ports,
        ports,
    )
}

/// External volumes, by provider and name, and whether one instance alone can have them. Who only reads what
/// one other writes is in nobody's way.
fn external(app: &Arc<App>) -> impl Iterator<Item = ((&str, &str), bool)> {
    let volumes = app.container.iter().flat_map(|it| &it.volumes);
    volumes.filter_map(|it| match &it.kind {
        VolumeKind::External(External::Driver { name, shared, .. }) => {
            Some((("dvdi", name.as_str()), !shared))
        }
        VolumeKind::External(External::Csi(csi)) if !(it.read_only && csi.has_one_writer()) => {
            Some((("csi", csi.name.as_str()), csi.is_exclusive(it.read_only)))
        }
        _ => None,
    })
}
