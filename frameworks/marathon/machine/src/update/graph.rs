//! Cycle detection in the dependency graph of apps and groups.

use crate::{PathId, state::RootGroup};
use indexmap::IndexMap;
use std::collections::HashSet;

/// Returns the apps on a dependency cycle, if a cycle is reachable from any of `apps`. Each depends
/// on the next, and the last on the first.
pub(super) fn find_cycle<'a>(
    tree: &RootGroup,
    mut apps: impl Iterator<Item = &'a PathId>,
) -> Option<Vec<PathId>> {
    let mut acyclic = HashSet::new();
    apps.find_map(|it| find_cycle_from(tree, DependencyNode::App(it.clone()), &mut acyclic))
}

/// A node of the dependency graph. Groups have their own nodes, so that their members and
/// dependencies are visited once and not once per dependent app.
#[derive(Clone, PartialEq, Eq, Hash)]
enum DependencyNode {
    App(PathId),
    /// All apps in a group and its subgroups.
    GroupMembers(PathId),
    /// The dependencies that a group's apps inherit from it and from its ancestors.
    InheritedDependencies(PathId),
}

impl DependencyNode {
    fn app(&self) -> Option<&PathId> {
        match self {
            DependencyNode::App(id) => Some(id),
            DependencyNode::GroupMembers(_) | DependencyNode::InheritedDependencies(_) => None,
        }
    }

    /// Returns the nodes that must be running before this one.
    fn dependencies(&self, tree: &RootGroup) -> Vec<DependencyNode> {
        let inherited = |id: &PathId| id.parent().map(DependencyNode::InheritedDependencies);
        match self {
            DependencyNode::App(id) => {
                let Some(app) = tree.apps.get(id) else {
                    return Vec::new();
                };
                let declared = app.dependencies.iter().cloned();
                let declared = declared.map(|it| {
                    if tree.apps.contains_key(&it) {
                        DependencyNode::App(it)
                    } else {
                        DependencyNode::GroupMembers(it)
                    }
                });
                declared.chain(inherited(id)).collect()
            }
            DependencyNode::GroupMembers(group) if tree.groups.contains_key(group) => {
                let apps = tree.apps_within(group);
                apps.map(|it| DependencyNode::App(it.id.clone())).collect()
            }
            DependencyNode::GroupMembers(_) => Vec::new(),
            DependencyNode::InheritedDependencies(group) => {
                let entry = tree.groups.get(group).into_iter();
                let declared = entry.flat_map(|it| it.dependencies.iter().cloned());
                declared
                    .map(DependencyNode::GroupMembers)
                    .chain(inherited(group))
                    .collect()
            }
        }
    }
}

/// Searches depth-first for a cycle. `acyclic` holds the nodes known not to lead to one.
fn find_cycle_from(
    tree: &RootGroup,
    root: DependencyNode,
    acyclic: &mut HashSet<DependencyNode>,
) -> Option<Vec<PathId>> {
    if acyclic.contains(&root) {
        return None;
    }
    // The current path, with the unvisited dependencies of each node on it.
    let pending = root.dependencies(tree);
    let mut path = IndexMap::from([(root, pending)]);
    while let Some((_, pending)) = path.last_mut() {
        let Some(next) = pending.pop() else {
            acyclic.extend(path.pop().map(|(it, _)| it));
            continue;
        };
        if let Some(start) = path.get_index_of(&next) {
            // Every cycle contains an app.
            let apps = path.keys().skip(start).filter_map(DependencyNode::app);
            return Some(apps.cloned().collect());
        }
        if !acyclic.contains(&next) {
            let pending = next.dependencies(tree);
            path.insert(next, pending);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{App, definition::from_record, state::Group};
    use std::sync::Arc;

    /// Expanded to app-to-app edges, this graph would have ten billion of them.
    #[test]
    fn detects_cycle_between_large_groups() {
        let app = from_record(br#"{"id": "/app", "cmd": "sleep 1"}"#)
            .expect("the definition should be valid");
        let [a, b] = ["/a", "/b"].map(PathId::new);
        let mut tree = RootGroup::default();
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
        let mut add_dependency = |group: &PathId, other: &PathId| {
            let dependent = Group {
                dependencies: vec![other.clone()],
                enforce_role: None,
            };
            tree.groups.insert(group.clone(), Arc::new(dependent));
            find_cycle(&tree, tree.apps.keys())
        };
        assert_eq!(add_dependency(&a, &b), None);
        assert!(add_dependency(&b, &a).is_some());
    }
}
