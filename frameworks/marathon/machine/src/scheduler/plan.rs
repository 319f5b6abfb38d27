//! The steps of a deployment: what is done to which app, and in which order.
//!
//! Apps that are removed end first. New ones are there then, without an instance. After that comes one
//! step for each layer of dependencies: apps that depend on nothing, those that depend on these, and so
//! on. What is done in one step is done side by side.

use crate::{
    App, PathId,
    deployment::{Action, ActionKind, Step},
    state::{Change, Changes, Tree},
};
use std::{
    collections::{BTreeMap, HashMap},
    slice, vec,
};

/// The steps that lead from what was to what is wanted; none where no instance notices.
pub(super) fn steps(wanted: &Tree, changes: &Changes) -> Vec<Step> {
    let (mut removed, mut made) = (Vec::new(), Vec::new());
    let mut layers: BTreeMap<usize, Vec<Action>> = BTreeMap::new();
    let mut depths = Depths::new(wanted);
    for (id, change) in &changes.apps {
        let action = |kind| Action {
            kind,
            app: id.clone(),
        };
        match (&change.from, &change.to) {
            (Some(_), None) => removed.push(action(ActionKind::Stop)),
            (None, Some(_)) => made.push(action(ActionKind::Start)),
            _ => {}
        }
        if let Some(kind) = lasting(change) {
            layers.entry(depths.of(id)).or_default().push(action(kind));
        }
    }
    let steps = [removed, made].into_iter().chain(layers.into_values());
    let steps = steps.filter(|it| !it.is_empty());
    steps.map(|actions| Step { actions }).collect()
}

/// What is done to the instances of an app that is there afterwards.
fn lasting(change: &Change<App>) -> Option<ActionKind> {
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

/// How long the longest chain of dependencies below each app and group is.
struct Depths<'a> {
    tree: &'a Tree,
    /// `None`: its dependencies are being looked at.
    known: HashMap<PathId, Option<usize>>,
    /// What groups depend on is for all apps in them, and looked at once.
    shared: HashMap<PathId, Shared<'a>>,
    /// Groups that depend on something whose depth was not known when its turn came.
    waiting: HashMap<PathId, Vec<PathId>>,
}

/// What a group depends on.
struct Shared<'a> {
    /// Which of it no app has come to.
    ahead: slice::Iter<'a, PathId>,
    /// Of the rest, as far as that is known.
    deepest: Option<usize>,
}

/// An app or a group whose dependencies are being looked at.
struct Open {
    id: PathId,
    below: vec::IntoIter<PathId>,
    /// The group above an app whose dependencies come after its own.
    group: Option<PathId>,
    deepest: Option<usize>,
}

impl<'a> Depths<'a> {
    fn new(tree: &'a Tree) -> Depths<'a> {
        Depths {
            tree,
            known: HashMap::new(),
            shared: HashMap::new(),
            waiting: HashMap::new(),
        }
    }

    /// 0 for an app that depends on nothing.
    fn of(&mut self, id: &PathId) -> usize {
        if let Some(Some(known)) = self.known.get(id) {
            return *known;
        }
        // Without recursion: a chain may be as long as there are apps.
        let mut open = vec![self.open(id)];
        let mut last = 0;
        while let Some(it) = open.last_mut() {
            if let Some(next) = it.below.next().or_else(|| self.next_of_groups(it)) {
                match self.known.get(&next) {
                    Some(Some(depth)) => it.deepest = it.deepest.max(Some(*depth)),
                    // A cycle. Definitions have none; it is cut here.
                    Some(None) => {}
                    None => open.push(self.open(&next)),
                }
                continue;
            }
            let is_app = self.tree.apps.contains_key(&it.id);
            last = it
                .deepest
                .map_or(0, |deepest| deepest + usize::from(is_app));
            self.learn(&it.id, last);
            open.pop();
            if let Some(above) = open.last_mut() {
                above.deepest = above.deepest.max(Some(last));
            }
        }
        last
    }

    fn open(&mut self, id: &PathId) -> Open {
        self.known.insert(id.clone(), None);
        let (below, group) = match self.tree.apps.get(id) {
            Some(app) => (app.dependencies.to_vec(), id.parent()),
            None => {
                let apps = self.tree.apps_within(id);
                (apps.map(|it| it.id.clone()).collect(), None)
            }
        };
        Open {
            id: id.clone(),
            below: below.into_iter(),
            group,
            deepest: None,
        }
    }

    /// What an app depends on since its groups do, if no app has come to it yet. What others have come to is in the
    /// depth of the group.
    fn next_of_groups(&mut self, app: &mut Open) -> Option<PathId> {
        while let Some(id) = &app.group {
            let group = self.tree.groups.get(id);
            if let Some(group) = group.filter(|it| !it.dependencies.is_empty()) {
                let shared = self.shared.entry(id.clone()).or_insert_with(|| Shared {
                    ahead: group.dependencies.iter(),
                    deepest: None,
                });
                for next in shared.ahead.by_ref() {
                    if let Some(Some(depth)) = self.known.get(next) {
                        shared.deepest = shared.deepest.max(Some(*depth));
                        continue;
                    }
                    let waiting = self.waiting.entry(next.clone()).or_default();
                    waiting.push(id.clone());
                    return Some(next.clone());
                }
                app.deepest = app.deepest.max(shared.deepest);
            }
            app.group = id.parent();
        }
        None
    }

    fn learn(&mut self, id: &PathId, depth: usize) {
        self.known.insert(id.clone(), Some(depth));
        for group in self.waiting.remove(id).into_iter().flatten() {
            if let Some(shared) = self.shared.get_mut(&group) {
                shared.deepest = shared.deepest.max(Some(depth));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{definition::from_row, state::Group};
    use std::sync::Arc;

    /// Groups, or apps where `is_app` says so, and what each depends on.
    fn tree<'a>(places: impl IntoIterator<Item = (&'a str, bool, Vec<PathId>)>) -> Tree {
        let app = from_row(br#"{"id": "/app", "cmd": "sleep 1"}"#).expect("an app");
        let mut tree = Tree::default();
        for (id, is_app, dependencies) in places {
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

    /// The apps of each step but the first, which makes them all.
    fn layers(tree: &Tree) -> Vec<Vec<PathId>> {
        let new = |app: &Arc<App>| Change {
            from: None,
            to: Some(app.clone()),
        };
        let apps = tree.apps.iter().map(|(id, app)| (id.clone(), new(app)));
        let changes = Changes {
            apps: apps.collect(),
            ..Changes::default()
        };
        let steps = steps(tree, &changes).into_iter().skip(1);
        let apps = steps.map(|it| it.actions.into_iter().map(|it| it.app).collect());
        apps.collect()
    }

    #[test]
    fn apps_come_after_all_that_their_groups_depend_on() {
        let paths = |paths: &[&str]| paths.iter().map(|it| PathId::new(it)).collect();
        let tree = tree([
            ("/", false, vec![]),
            ("/db", false, vec![]),
            ("/db/one", true, vec![]),
            ("/db/two", true, paths(&["/db/one"])),
            // One of its own apps comes before the others, and another one before that.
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
        assert_eq!(layers(&tree), expected);
    }

    /// One by one, these would be ten thousand million dependencies.
    #[test]
    fn a_large_group_may_depend_on_many() {
        let names = |group: &str| -> Vec<String> {
            let names = (0..100_000).map(|it| format!("{group}/{it}"));
            names.collect()
        };
        let (first, then) = (names("/a"), names("/b"));
        let apps = first.iter().chain(&then).map(|it| (&**it, true, vec![]));
        let dependencies = first.iter().map(|it| PathId::new(it)).collect();
        let tree = tree(apps.chain([("/b", false, dependencies)]));
        let layers: Vec<usize> = layers(&tree).iter().map(Vec::len).collect();
        assert_eq!(layers, [100_000, 100_000]);
    }
}
