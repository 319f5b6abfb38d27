//! Deployment planning: decides which action applies to which app, and in what order.
//!
//! Deleted apps are stopped first. New apps are then created without instances. One step follows
//! for each dependency layer: apps without dependencies, then the apps that depend on those, and so
//! on. The actions of a step run in parallel.

use crate::{
    App, PathId,
    deployment::{ActionKind, DeploymentAction, DeploymentStep},
    state::{RootGroup, RootGroupChanges, ValueChange},
};
use std::{
    collections::{BTreeMap, HashMap},
    slice, vec,
};

/// Returns the steps that apply `changes` to reach `target`. There are none if no instance is
/// affected.
pub(super) fn plan_steps(target: &RootGroup, changes: &RootGroupChanges) -> Vec<DeploymentStep> {
    let (mut removed, mut created) = (Vec::new(), Vec::new());
    let mut layers: BTreeMap<usize, Vec<DeploymentAction>> = BTreeMap::new();
    let mut depths = DependencyDepths::new(target);
    for (id, change) in &changes.apps {
        let action = |kind| DeploymentAction {
            kind,
            app: id.clone(),
            is_pod: changes.is_pod(id),
        };
        match (&change.from, &change.to) {
            (Some(_), None) => removed.push(action(ActionKind::Stop)),
            (None, Some(_)) => created.push(action(ActionKind::Start)),
            _ => {}
        }
        if let Some(kind) = instance_action(change) {
            layers
                .entry(depths.depth_of(id))
                .or_default()
                .push(action(kind));
        }
    }
    let steps = [removed, created].into_iter().chain(layers.into_values());
    let steps = steps.filter(|it| !it.is_empty());
    steps.map(|actions| DeploymentStep { actions }).collect()
}

/// Returns the action for the instances of an app that exists after the change, if one is needed.
fn instance_action(change: &ValueChange<App>) -> Option<ActionKind> {
    let to = change.to.as_ref()?;
    match &change.from {
        None => Some(ActionKind::Scale),
        Some(from) if from.version_info.renewed_at != to.version_info.renewed_at => {
            Some(ActionKind::Restart)
        }
        Some(from) if from.instances != to.instances || from.daemon != to.daemon => {
            Some(ActionKind::Scale)
        }
        Some(_) => None,
    }
}

/// Computes the length of the longest dependency chain below each app and group.
struct DependencyDepths<'a> {
    tree: &'a RootGroup,
    /// `None` while the node's dependencies are being visited.
    depths: HashMap<PathId, Option<usize>>,
    /// A group's dependencies apply to all apps in it, but are visited only once.
    group_dependencies: HashMap<PathId, GroupDependencies<'a>>,
    /// For each dependency whose depth was unknown when it was reached, the groups that depend on
    /// it.
    waiting_groups: HashMap<PathId, Vec<PathId>>,
}

/// The traversal state of one group's dependencies.
struct GroupDependencies<'a> {
    /// Dependencies that no app has visited yet.
    unvisited: slice::Iter<'a, PathId>,
    /// The greatest known depth among the visited dependencies.
    max_depth: Option<usize>,
}

/// A stack frame of the depth-first search: an app or group whose dependencies are being visited.
struct SearchFrame {
    id: PathId,
    dependencies: vec::IntoIter<PathId>,
    /// For an app: the next enclosing group, whose dependencies are visited after the app's own.
    group: Option<PathId>,
    max_depth: Option<usize>,
}

impl<'a> DependencyDepths<'a> {
    fn new(tree: &'a RootGroup) -> DependencyDepths<'a> {
        DependencyDepths {
            tree,
            depths: HashMap::new(),
            group_dependencies: HashMap::new(),
            waiting_groups: HashMap::new(),
        }
    }

    /// Returns the dependency depth of `id`, which is 0 for an app without dependencies.
    fn depth_of(&mut self, id: &PathId) -> usize {
        if let Some(Some(depth)) = self.depths.get(id) {
            return *depth;
        }
        // Iterative, because a chain can be as long as the number of apps.
        let mut stack = vec![self.enter(id)];
        let mut last = 0;
        while let Some(frame) = stack.last_mut() {
            if let Some(next) = frame
                .dependencies
                .next()
                .or_else(|| self.next_group_dependency(frame))
            {
                match self.depths.get(&next) {
                    Some(Some(depth)) => frame.max_depth = frame.max_depth.max(Some(*depth)),
                    // A cycle. Validation rejects cycles, so the edge is simply ignored.
                    Some(None) => {}
                    None => stack.push(self.enter(&next)),
                }
                continue;
            }
            let is_app = self.tree.apps.contains_key(&frame.id);
            last = frame
                .max_depth
                .map_or(0, |max_depth| max_depth + usize::from(is_app));
            self.set_depth(&frame.id, last);
            stack.pop();
            if let Some(parent) = stack.last_mut() {
                parent.max_depth = parent.max_depth.max(Some(last));
            }
        }
        last
    }

    fn enter(&mut self, id: &PathId) -> SearchFrame {
        self.depths.insert(id.clone(), None);
        let (dependencies, group) = match self.tree.apps.get(id) {
            Some(app) => (app.dependencies.to_vec(), id.parent()),
            None => {
                let apps = self.tree.apps_within(id);
                (apps.map(|it| it.id.clone()).collect(), None)
            }
        };
        SearchFrame {
            id: id.clone(),
            dependencies: dependencies.into_iter(),
            group,
            max_depth: None,
        }
    }

    /// Returns the next dependency that the app inherits from its groups and that no app has
    /// visited yet. Visited ones are already included in the group's depth.
    fn next_group_dependency(&mut self, frame: &mut SearchFrame) -> Option<PathId> {
        while let Some(id) = &frame.group {
            let group = self.tree.groups.get(id);
            if let Some(group) = group.filter(|it| !it.dependencies.is_empty()) {
                let inherited = self
                    .group_dependencies
                    .entry(id.clone())
                    .or_insert_with(|| GroupDependencies {
                        unvisited: group.dependencies.iter(),
                        max_depth: None,
                    });
                for next in inherited.unvisited.by_ref() {
                    if let Some(Some(depth)) = self.depths.get(next) {
                        inherited.max_depth = inherited.max_depth.max(Some(*depth));
                        continue;
                    }
                    let waiting = self.waiting_groups.entry(next.clone()).or_default();
                    waiting.push(id.clone());
                    return Some(next.clone());
                }
                frame.max_depth = frame.max_depth.max(inherited.max_depth);
            }
            frame.group = id.parent();
        }
        None
    }

    fn set_depth(&mut self, id: &PathId, depth: usize) {
        self.depths.insert(id.clone(), Some(depth));
        for group in self.waiting_groups.remove(id).into_iter().flatten() {
            if let Some(inherited) = self.group_dependencies.get_mut(&group) {
                inherited.max_depth = inherited.max_depth.max(Some(depth));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{definition::from_record, state::Group};
    use std::sync::Arc;

    /// Builds a tree from `(id, is_app, dependencies)` entries.
    fn build_tree<'a>(
        entries: impl IntoIterator<Item = (&'a str, bool, Vec<PathId>)>,
    ) -> RootGroup {
        let app = from_record(br#"{"id": "/app", "cmd": "sleep 1"}"#).expect("valid app record");
        let mut tree = RootGroup::default();
        for (id, is_app, dependencies) in entries {
            let id = PathId::new(id);
            if is_app {
                let app = App {
                    id: id.clone(),
                    dependencies,
                    ..app.clone()
                };
                tree.apps.insert(id, Arc::new(app));
            } else {
                let group = Group {
                    dependencies,
                    enforce_role: None,
                };
                tree.groups.insert(id, Arc::new(group));
            }
        }
        tree
    }

    /// Returns the apps of each step except the first, which creates them all.
    fn step_layers(tree: &RootGroup) -> Vec<Vec<PathId>> {
        let new = |app: &Arc<App>| ValueChange {
            from: None,
            to: Some(app.clone()),
        };
        let apps = tree.apps.iter().map(|(id, app)| (id.clone(), new(app)));
        let changes = RootGroupChanges {
            apps: apps.collect(),
            ..RootGroupChanges::default()
        };
        let steps = plan_steps(tree, &changes).into_iter().skip(1);
        let apps = steps.map(|it| it.actions.into_iter().map(|it| it.app).collect());
        apps.collect()
    }

    #[test]
    fn apps_deploy_after_their_groups_dependencies() {
        let paths = |paths: &[&str]| paths.iter().map(|it| PathId::new(it)).collect();
        let tree = build_tree([
            ("/", false, vec![]),
            ("/db", false, vec![]),
            ("/db/one", true, vec![]),
            ("/db/two", true, paths(&["/db/one"])),
            // The group depends on one of its own apps, which in turn depends on another.
            ("/shop", false, paths(&["/shop/cache", "/db"])),
            ("/shop/cache", true, paths(&["/shop/disk"])),
            ("/shop/disk", true, vec![]),
            ("/shop/web", false, vec![]),
            ("/shop/web/front", true, vec![]),
        ]);
        let expected: [Vec<PathId>; 5] = [
            paths(&["/db/one"]),
            paths(&["/db/two"]),
            paths(&["/shop/disk"]),
            paths(&["/shop/cache"]),
            paths(&["/shop/web/front"]),
        ];
        assert_eq!(step_layers(&tree), expected);
    }

    /// Expanded per app, these would be ten billion dependencies.
    #[test]
    fn large_group_with_many_dependencies_is_planned_quickly() {
        let names = |group: &str| -> Vec<String> {
            let names = (0..100_000).map(|it| format!("{group}/{it}"));
            names.collect()
        };
        let (first, second) = (names("/a"), names("/b"));
        let apps = first.iter().chain(&second).map(|it| (&**it, true, vec![]));
        let dependencies = first.iter().map(|it| PathId::new(it)).collect();
        let tree = build_tree(apps.chain([("/b", false, dependencies)]));
        let layers: Vec<usize> = step_layers(&tree).iter().map(Vec::len).collect();
        assert_eq!(layers, [100_000, 100_000]);
    }
}
