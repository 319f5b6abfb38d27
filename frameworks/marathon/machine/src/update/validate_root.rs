//! Validation that needs the whole root group: limits, dependency cycles, and path and volume
//! conflicts.

use super::{graph, group_roles, resident_changes, transaction::TreeTransaction};
use crate::{
    App, PathId,
    command::CommandRejection,
    definition::{
        ExternalVolume, VolumeKind,
        validation_errors::{MAX_REPORTED_ERRORS, ValidationErrors},
    },
    state::{RootGroup, RootGroupChanges},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_workload::service_address;

/// Maximum number of other apps that the error for a dependency cycle names.
const MAX_NAMED_CYCLE_APPS: usize = 10;

/// Validates every cross-app rule that a change may have violated.
///
/// # Errors
/// Returns the violations. Volume rules are checked only if all others pass.
pub(super) fn validate(
    txn: &TreeTransaction,
    changes: &RootGroupChanges,
) -> Result<(), CommandRejection> {
    let mut collector = ValidationErrors::default();
    let errors = &mut collector;
    check_path_conflicts(&txn.tree, changes, errors);
    check_kind_changes(&txn.tree, changes, errors);
    check_addresses(txn, changes, errors);
    if let Some(limit) = txn.settings.max_apps
        && txn.tree.apps.len() > limit.max(txn.state.apps.len())
    {
        errors.add(
            "/",
            format!("the number of apps is limited to {limit} (--max_apps)"),
        );
    }
    let (count, limit) = (
        txn.state.instance_count_after(changes),
        txn.settings.max_instances,
    );
    if count > limit.max(txn.state.instance_count) {
        let message = format!(
            "instances: the total across all apps would be {count}, but the limit is {limit} \
             (--max_instances)"
        );
        errors.add("/", message);
    }
    let changed_apps = changes
        .apps
        .iter()
        .filter_map(|(id, it)| it.to.as_ref().map(|_| id));
    // A group's dependencies apply to all apps in it.
    let groups = changes.groups.iter().filter(|(_, it)| {
        let dependencies = it.to.as_ref().map(|it| &it.dependencies);
        dependencies.is_some_and(|it| !it.is_empty())
    });
    let members = groups.flat_map(|(id, _)| txn.tree.apps_within(id));
    let cycle = graph::find_cycle(&txn.tree, changed_apps.chain(members.map(|it| &it.id)));
    if let Some([id, others @ ..]) = cycle.as_deref() {
        let named = others.iter().take(MAX_NAMED_CYCLE_APPS);
        let named: Vec<String> = named.map(|it| format!("'{it}'")).collect();
        let through = match others.len() - named.len() {
            _ if named.is_empty() => String::new(),
            0 => format!(" through {}", named.join(", ")),
            more => format!(" through {} and {more} more", named.join(", ")),
        };
        errors.add(
            "/",
            format!("dependency cycle: '{id}' depends on itself{through}"),
        );
    }
    collector.into_result()?;

    let mut collector = ValidationErrors::default();
    resident_changes::check(changes, txn.options, &mut collector);
    check_transitions(changes, txn.options.rollback, &mut collector);
    check_external_volume_conflicts(txn, changes, &mut collector);
    collector.into_result()
}

/// An app and a group cannot have the same path.
fn check_path_conflicts(
    tree: &RootGroup,
    changes: &RootGroupChanges,
    errors: &mut ValidationErrors,
) {
    let apps = changes
        .apps
        .keys()
        .filter(|it| tree.groups.contains_key(*it));
    let groups = changes
        .groups
        .keys()
        .filter(|it| tree.groups.contains_key(*it));
    let conflicts = apps.chain(groups).filter(|it| tree.apps.contains_key(*it));
    let mut conflicts = conflicts.peekable();
    if conflicts.peek().is_none() {
        return;
    }
    let indexes = group_indexes(tree);
    for id in conflicts {
        let group = id.parent().unwrap_or_else(PathId::root);
        let path = match indexes.get(&group) {
            Some(index) => format!("/groups({index})"),
            None => "/".to_owned(),
        };
        let kind = if tree.apps.get(id).is_some_and(|it| it.is_pod()) {
            "a pod"
        } else {
            "an app"
        };
        errors.add(path, format!("'{id}' cannot be both {kind} and a group"));
    }
}

/// An app cannot take the place of a pod, nor a pod that of an app. Marathon reports the conflict
/// for every enclosing group.
fn check_kind_changes(tree: &RootGroup, changes: &RootGroupChanges, errors: &mut ValidationErrors) {
    let mut changes = changes.apps.iter();
    let conflict = changes.find(|(_, it)| {
        let both = it.from.as_ref().zip(it.to.as_ref());
        both.is_some_and(|(from, to)| from.is_pod() != to.is_pod())
    });
    let Some((id, _)) = conflict else {
        return;
    };
    let error = format!("'{id}' cannot be both an app and a pod; delete the existing one first");
    for (group, index) in group_indexes(tree) {
        errors.ensure(!id.is_within(&group), &format!("/groups({index})"), &error);
    }
    errors.add("/", error);
}

/// Returns each group's index in Marathon's flattened list: first the top-level groups, then the
/// descendants of the first of them, and so on.
fn group_indexes(tree: &RootGroup) -> BTreeMap<PathId, usize> {
    let mut children: BTreeMap<PathId, Vec<&PathId>> = BTreeMap::new();
    for group in tree.groups.keys() {
        if let Some(parent) = group.parent() {
            children.entry(parent).or_default().push(group);
        }
    }
    let mut indexes = BTreeMap::new();
    // A stack of groups whose children have yet to be numbered.
    let mut stack = vec![PathId::root()];
    while let Some(group) = stack.pop() {
        let subgroups = children.remove(&group).unwrap_or_default();
        for child in &subgroups {
            indexes.insert((*child).clone(), indexes.len());
        }
        stack.extend(subgroups.into_iter().rev().cloned());
    }
    indexes
}

/// Checks that a service that joins a container network gets an address of its own.
fn check_addresses(
    txn: &TreeTransaction,
    changes: &RootGroupChanges,
    errors: &mut ValidationErrors,
) {
    let is_networked = |app: &Arc<App>| app.networks.iter().any(|network| network.name.is_some());
    let address = |id: &PathId| service_address::of(&txn.settings.framework_name, id.as_str());
    let joining = changes.apps.iter().filter(|(_, change)| {
        change.to.as_ref().is_some_and(is_networked)
            && !change.from.as_ref().is_some_and(is_networked)
    });
    let joining: BTreeMap<_, &PathId> = joining.map(|(id, _)| (address(id), id)).collect();
    if joining.is_empty() {
        return;
    }
    for (other, _) in txn.tree.apps.iter().filter(|(_, app)| is_networked(app)) {
        if let Some(id) = joining.get(&address(other)).filter(|id| **id != other) {
            let error = format!("the address of '{id}' is another service's; choose another id");
            errors.add("/id", error);
        }
    }
}

/// Checks the rules of `stateful` and `canary` that depend on the previous definition.
fn check_transitions(changes: &RootGroupChanges, is_rollback: bool, errors: &mut ValidationErrors) {
    for (id, change) in &changes.apps {
        let (Some(from), Some(to)) = (&change.from, &change.to) else {
            continue;
        };
        if from.stateful != to.stateful {
            let error = format!("cannot be changed for the existing '{id}'; create a new service");
            errors.add("/stateful", error);
        }
        if !is_rollback
            && to.upgrade.canary.is_some()
            && (from.role != to.role || !from.allows_canaries())
        {
            let error = format!(
                "canaries of '{id}' cannot run beside instances of another role or kind; make this \
                 change without canary"
            );
            errors.add("/", error);
        }
    }
}

/// Checks that an external volume belongs to a single app unless it can be shared. Reports every
/// app that uses a volume which another app holds exclusively.
fn check_external_volume_conflicts(
    txn: &TreeTransaction,
    changes: &RootGroupChanges,
    errors: &mut ValidationErrors,
) {
    let changed = changes.apps.values().filter_map(|it| it.to.as_ref());
    let requested: BTreeSet<_> = changed
        .flat_map(external_volumes)
        .map(|(name, _)| name)
        .collect();
    if requested.is_empty() {
        return;
    }
    let mut users: BTreeMap<_, BTreeMap<&PathId, bool>> = BTreeMap::new();
    for app in txn.tree.apps.values() {
        for (name, is_exclusive) in
            external_volumes(app).filter(|(name, _)| requested.contains(name))
        {
            *users.entry(name).or_default().entry(&app.id).or_default() |= is_exclusive;
        }
    }
    let contested = users.iter().flat_map(|((_, name), users)| {
        let owners = users.values().filter(|it| **it).count();
        let other_owners = move |is_exclusive: bool| owners - usize::from(is_exclusive);
        let conflicting = users.iter().filter(move |(_, it)| other_owners(**it) > 0);
        conflicting.map(move |(id, _)| (id, name, users))
    });
    // Limit the count, because computing each field path scans all groups.
    for (id, name, users) in contested.take(MAX_REPORTED_ERRORS) {
        let mut others = users.iter().filter(|(other, _)| *other != id);
        let Some((owner, _)) = others.find(|(_, is_exclusive)| **is_exclusive) else {
            continue;
        };
        let path = match txn.pod(id) {
            Some(_) => "/volumes".to_owned(),
            None => format!("{}/container", group_roles::app_field_path(txn, id)),
        };
        errors.add(
            path,
            format!("'{id}' uses the external volume '{name}', which '{owner}' uses exclusively"),
        );
    }
}

/// Returns an app's external volumes by provider and name, each with whether it is exclusive to one
/// instance. Read-only mounts of a single-writer volume conflict with nothing and are omitted.
fn external_volumes(app: &Arc<App>) -> impl Iterator<Item = ((&str, &str), bool)> {
    let volumes = app.container.iter().flat_map(|it| &it.volumes);
    volumes.filter_map(|it| match &it.kind {
        VolumeKind::External(ExternalVolume::Driver { name, shared, .. }) => {
            Some((("dvdi", name.as_str()), !shared))
        }
        VolumeKind::External(ExternalVolume::Csi(csi))
            if !(it.read_only && csi.is_single_writer()) =>
        {
            Some((("csi", csi.name.as_str()), csi.is_exclusive(it.read_only)))
        }
        _ => None,
    })
}
