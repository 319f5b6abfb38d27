//! What depends on what.

use crate::{PathId, state::Tree};
use indexmap::IndexMap;
use std::collections::HashSet;

/// An app that waits for itself, if some of these do.
pub(super) fn circle<'a>(
    tree: &Tree,
    mut apps: impl Iterator<Item = &'a PathId>,
) -> Option<PathId> {
    let mut done = HashSet::new();
    apps.find_map(|it| follow(tree, Place::App(it.clone()), &mut done))
}

/// Where the search for circles comes by. Groups are places of their own: so what they name, and what is in
/// them, is looked at once, and not for each app that waits for it.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Place {
    App(PathId),
    /// All apps in a group and below it.
    In(PathId),
    /// What the apps in a group wait for since it does, or one above it.
    Above(PathId),
}

impl Place {
    fn app(&self) -> Option<&PathId> {
        match self {
            Place::App(id) => Some(id),
            Place::In(_) | Place::Above(_) => None,
        }
    }

    /// What must run before it.
    fn before(&self, tree: &Tree) -> Vec<Place> {
        let above = |id: &PathId| id.parent().map(Place::Above);
        match self {
            Place::App(id) => {
                let Some(app) = tree.apps.get(id) else {
                    return Vec::new();
                };
                let named = app.dependencies.iter().cloned();
                let named = named.map(|it| match tree.apps.contains_key(&it) {
                    true => Place::App(it),
                    false => Place::In(it),
                });
                named.chain(above(id)).collect()
            }
            Place::In(group) if tree.groups.contains_key(group) => {
                let apps = tree.apps_within(group);
                apps.map(|it| Place::App(it.id.clone())).collect()
            }
            Place::In(_) => Vec::new(),
            Place::Above(group) => {
                let found = tree.groups.get(group).into_iter();
                let named = found.flat_map(|it| it.dependencies.iter().cloned());
                named.map(Place::In).chain(above(group)).collect()
            }
        }
    }
}

/// Follows the dependencies of an app, the deepest first. `done`: what leads into no circle.
fn follow(tree: &Tree, first: Place, done: &mut HashSet<Place>) -> Option<PathId> {
    if done.contains(&first) {
        return None;
    }
    // The way to where we are, with what is still to be looked at from each place on it.
    let ahead = first.before(tree);
    let mut way = IndexMap::from([(first, ahead)]);
    while let Some((_, ahead)) = way.last_mut() {
        let Some(next) = ahead.pop() else {
            done.extend(way.pop().map(|(it, _)| it));
            continue;
        };
        if let Some(start) = way.get_index_of(&next) {
            // There is an app on every circle.
            return way.keys().skip(start).find_map(Place::app).cloned();
        }
        if !done.contains(&next) {
            let ahead = next.before(tree);
            way.insert(next, ahead);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{App, definition::from_row, state::Group};
    use std::sync::Arc;

    /// One by one, these would be ten thousand million dependencies.
    #[test]
    fn groups_of_many_apps_wait_for_each_other() {
        let app = from_row(br#"{"id": "/app", "cmd": "sleep 1"}"#).expect("an app");
        let [a, b] = ["/a", "/b"].map(PathId::new);
        let mut tree = Tree::default();
        for group in [&a, &b] {
            tree.groups.insert(group.clone(), Arc::default());
            for index in 0..100_000 {
                let id = group.join(&index.to_string());
                let app = App {
                    id: id.clone(),
                    ..app.clone()
                };
                tree.apps.insert(id, Arc::new(app));
            }
        }
        let mut wait = |group: &PathId, other: &PathId| {
            let waits = Group {
                dependencies: vec![other.clone()],
                enforce_role: None,
            };
            tree.groups.insert(group.clone(), Arc::new(waits));
            circle(&tree, tree.apps.keys())
        };
        assert_eq!(wait(&a, &b), None);
        assert!(wait(&b, &a).is_some());
    }
}
