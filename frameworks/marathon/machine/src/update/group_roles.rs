//! Properties that follow from an app's position in the group tree: its allowed roles and its order
//! among its siblings in Marathon.

use super::transaction::TreeTransaction;
use crate::{
    PathId,
    definition::{roles::RoleSettings, scala_hash_order},
};
use std::collections::BTreeSet;

/// Returns the allowed roles of an app submitted on its own: the framework's role (unless the group
/// enforces its own), the top-level group's role and the app's current role.
pub(super) fn roles_for_app(txn: &TreeTransaction, id: &PathId) -> RoleSettings {
    let framework_role = &txn.settings.role;
    let current = txn.state.apps.get(id).map(|it| it.role.clone());
    let Some(top_level) = top_level_group(id).filter(|_| id.segments().count() > 1) else {
        return build_roles(txn, id, framework_role, [framework_role.clone()], None);
    };
    let group = txn.state.groups.get(&top_level);
    let enforce_role = group.and_then(|it| it.enforce_role);
    let name = top_level.segments().next().unwrap_or_default().to_owned();
    if enforce_role.unwrap_or(txn.settings.new_groups_enforce_role) {
        build_roles(txn, id, &name, [name.clone()], current)
    } else {
        build_roles(
            txn,
            id,
            framework_role,
            [framework_role.clone(), name],
            current,
        )
    }
}

/// Returns the allowed roles of an app submitted as part of a group. `role` is the default; if it
/// is `enforced`, the framework's role is not allowed.
pub(super) fn roles_in_group(
    txn: &TreeTransaction,
    id: &PathId,
    role: &str,
    enforced: bool,
) -> RoleSettings {
    let current = txn.state.apps.get(id).map(|it| it.role.clone());
    let framework_role = txn.settings.role.clone();
    let group_role = group_name(id).filter(|_| txn.options.relaxed);
    let valid = [role.to_owned()].into_iter().chain(group_role);
    build_roles(
        txn,
        id,
        role,
        valid.chain((!enforced).then_some(framework_role)),
        current,
    )
}

/// Returns the name of an app's top-level group.
fn group_name(id: &PathId) -> Option<String> {
    id.parent()?.segments().next().map(str::to_owned)
}

fn build_roles(
    txn: &TreeTransaction,
    id: &PathId,
    default: &str,
    valid: impl IntoIterator<Item = String>,
    current: Option<String>,
) -> RoleSettings {
    let team = crate::teams::team_of(&txn.access, id.as_str()).map(|it| it.0);
    let lenient = txn.settings.lenient_roles && team.is_none();
    let default = if lenient {
        &txn.settings.role
    } else {
        team.unwrap_or(default)
    };
    let valid = valid.into_iter().filter(|_| team.is_none());
    let mut valid: BTreeSet<String> = valid.chain(current.clone()).collect();
    valid.insert(default.to_owned());
    RoleSettings {
        default: default.to_owned(),
        valid,
        current,
        force: txn.force,
        lenient,
        relaxed: txn.options.relaxed,
        group: group_name(id),
    }
}

/// Returns the top-level group that contains `id`, or `id` itself if it is at the top level.
pub(super) fn top_level_group(id: &PathId) -> Option<PathId> {
    id.segments().next().map(|it| PathId::root().join(it))
}

/// Sorts items into the order in which Marathon holds them in a group and assigns their service
/// ports.
pub(super) fn in_marathon_order<T>(items: Vec<T>, id: impl Fn(&T) -> &PathId) -> Vec<T> {
    match items.len() {
        0..=4 => items,
        _ => scala_hash_order::hash_table_order(items, |it| {
            let segments = id(it).segments().map(scala_hash_order::string_hash);
            let path = scala_hash_order::seq_hash(&segments.collect::<Vec<_>>());
            scala_hash_order::case_class_hash("AbsolutePathId", &[path])
        }),
    }
}

/// Returns an app's field path for root group errors, built from sibling indexes:
/// `/groups(0)/apps(2)`.
pub(super) fn app_field_path(txn: &TreeTransaction, id: &PathId) -> String {
    let mut path = String::new();
    let mut group = PathId::root();
    let parent = id.parent().unwrap_or_else(PathId::root);
    for segment in parent.segments() {
        let child = group.join(segment);
        let siblings = txn.tree.groups.keys();
        let siblings = siblings.filter(|it| it.parent().as_ref() == Some(&group));
        path += &format!("/groups({})", sibling_index(siblings.collect(), &child));
        group = child;
    }
    let mut siblings: Vec<&PathId> = txn.tree.apps_within(&group).map(|it| &it.id).collect();
    siblings.retain(|it| it.parent().as_ref() == Some(&group));
    // Marathon keeps up to four siblings in creation order.
    let history = &txn.state.history.apps;
    let created_at = |it: &PathId| history.get(it).and_then(|it| Some(*it.keys().next()?));
    siblings.sort_by_key(|it| created_at(it).unwrap_or(txn.version));
    path + &format!("/apps({})", sibling_index(siblings, id))
}

fn sibling_index(siblings: Vec<&PathId>, id: &PathId) -> usize {
    let mut ordered = in_marathon_order(siblings, |it| it).into_iter();
    ordered.position(|it| it == id).unwrap_or_default()
}
