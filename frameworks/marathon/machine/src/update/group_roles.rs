//! Where apps are: which roles they may have there, and in which order Marathon has them.

use super::transaction::Edit;
use crate::{
    PathId,
    definition::{scala_hash_order, roles::Roles},
};
use std::collections::BTreeSet;

/// Roles of an app that is sent by itself: that of the framework, that of its group, the one that it has.
pub(super) fn roles(edit: &Edit, id: &PathId) -> Roles {
    let own = &edit.settings.role;
    let current = edit.state.apps.get(id).map(|it| it.role.clone());
    let Some(top) = top(id).filter(|_| id.segments().count() > 1) else {
        return given(edit, own, [own.clone()], None);
    };
    let group = edit.state.groups.get(&top);
    let says = group.and_then(|it| it.enforce_role);
    let name = top.segments().next().unwrap_or_default().to_owned();
    match says.unwrap_or(edit.settings.new_groups_enforce_role) {
        true => given(edit, &name, [name.clone()], current),
        false => given(edit, own, [own.clone(), name], current),
    }
}

/// Roles of an app that is sent with its group: `role` is for those who name none, and for all if it is
/// enforced.
pub(super) fn roles_in_group(edit: &Edit, id: &PathId, role: &str, enforced: bool) -> Roles {
    let current = edit.state.apps.get(id).map(|it| it.role.clone());
    let own = edit.settings.role.clone();
    let valid = [role.to_owned()].into_iter();
    given(edit, role, valid.chain((!enforced).then_some(own)), current)
}

fn given(
    edit: &Edit,
    default: &str,
    valid: impl IntoIterator<Item = String>,
    current: Option<String>,
) -> Roles {
    let lenient = edit.settings.lenient_roles;
    let default = if lenient {
        &edit.settings.role
    } else {
        default
    };
    let mut valid: BTreeSet<String> = valid.into_iter().chain(current.clone()).collect();
    valid.insert(default.to_owned());
    Roles {
        default: default.to_owned(),
        valid,
        current,
        force: edit.force,
        lenient,
    }
}

/// The group of the top level that something is in, or is.
pub(super) fn top(id: &PathId) -> Option<PathId> {
    id.segments().next().map(|it| PathId::root().join(it))
}

/// Things in the order in which Marathon has them in a group, and gives them their service ports.
pub(super) fn as_shown<T>(items: Vec<T>, id: impl Fn(&T) -> &PathId) -> Vec<T> {
    match items.len() {
        0..=4 => items,
        _ => scala_hash_order::table(items, |it| {
            let segments = id(it).segments().map(scala_hash_order::text);
            let path = scala_hash_order::sequence(&segments.collect::<Vec<_>>());
            scala_hash_order::product("AbsolutePathId", &[path])
        }),
    }
}

/// An app as problems of the whole root group name it: `/groups(0)/apps(2)`, by places among its siblings.
pub(super) fn of_app(edit: &Edit, id: &PathId) -> String {
    let mut path = String::new();
    let mut group = PathId::root();
    let parent = id.parent().unwrap_or_else(PathId::root);
    for segment in parent.segments() {
        let below = group.join(segment);
        let siblings = edit.tree.groups.keys();
        let siblings = siblings.filter(|it| it.parent().as_ref() == Some(&group));
        path += &format!("/groups({})", index(siblings.collect(), &below));
        group = below;
    }
    let mut siblings: Vec<&PathId> = edit.tree.apps_within(&group).map(|it| &it.id).collect();
    siblings.retain(|it| it.parent().as_ref() == Some(&group));
    // Up to four are in the order in which they were made.
    let known = &edit.state.history.apps;
    let made_at = |it: &PathId| known.get(it).and_then(|it| Some(*it.keys().next()?));
    siblings.sort_by_key(|it| made_at(it).unwrap_or(edit.version));
    path + &format!("/apps({})", index(siblings, id))
}

fn index(siblings: Vec<&PathId>, id: &PathId) -> usize {
    let mut shown = as_shown(siblings, |it| it).into_iter();
    shown.position(|it| it == id).unwrap_or_default()
}
