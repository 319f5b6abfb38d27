//! A copy of all groups and apps, in which things are changed.

use super::{Next, ServicePorts, diff, validate_root};
use crate::{
    App, PathId, Settings, State, Version,
    command::Refusal,
    definition::{VersionInfo, validation_errors::refuse},
    state::{Change, Changes, Group, Tree},
};
use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

/// What becomes of the tree.
pub(super) struct Edit<'a> {
    pub state: &'a State,
    pub settings: &'a Settings,
    pub version: Version,
    /// The client insists.
    pub force: bool,
    pub tree: Tree,
    /// Apps that may have changed, in the order in which they get their ports. Of one that is named more
    /// than once the last place counts.
    apps: Vec<PathId>,
    /// Groups that may have changed.
    groups: BTreeSet<PathId>,
    /// Apps that are to be started anew although nothing has changed.
    pub restarted: BTreeSet<PathId>,
    /// The group that the change is about, once it is looked at beside what is there.
    pub about: Option<PathId>,
    pub answer: Option<Arc<App>>,
    pub created: bool,
}

impl<'a> Edit<'a> {
    pub fn new(state: &'a State, settings: &'a Settings, version: Version, force: bool) -> Self {
        Edit {
            state,
            settings,
            version,
            force,
            tree: Tree {
                groups: state.groups.clone(),
                apps: state.apps.clone(),
            },
            apps: Vec::new(),
            groups: BTreeSet::new(),
            restarted: BTreeSet::new(),
            about: None,
            answer: None,
            created: false,
        }
    }

    /// What was sent makes sense by itself. From here on a failure is told to those who follow events, as
    /// one of this group.
    pub fn begin(&mut self, about: Option<PathId>) {
        self.about = Some(about.unwrap_or_else(PathId::root));
    }

    /// Makes a group and those above it, if they are not there.
    pub fn make_groups(&mut self, path: &PathId) {
        let mut path = Some(path.clone());
        while let Some(group) = path.filter(|it| !self.tree.groups.contains_key(it)) {
            let is_top = group.segments().count() == 1;
            let enforces = self.settings.new_groups_enforce_role && !self.settings.lenient_roles;
            let made = Group {
                dependencies: Vec::new(),
                enforce_role: is_top.then_some(enforces),
            };
            path = group.parent();
            self.put(group, Arc::new(made));
        }
    }

    fn put(&mut self, path: PathId, group: Arc<Group>) {
        self.groups.insert(path.clone());
        self.tree.groups.insert(path, group);
    }

    pub fn put_group(&mut self, path: &PathId, group: Arc<Group>) {
        if let Some(parent) = path.parent() {
            self.make_groups(&parent);
        }
        self.put(path.clone(), group);
    }

    /// Removes a group with everything in it. Of the root only what is in it.
    pub fn remove_group(&mut self, path: &PathId) {
        for app in self
            .tree
            .apps_within(path)
            .map(|it| it.id.clone())
            .collect::<Vec<_>>()
        {
            self.remove_app(&app);
        }
        for group in self.groups_within(path) {
            if !group.is_root() {
                self.tree.groups.remove(&group);
                self.groups.insert(group);
            }
        }
    }

    /// A group and all below it.
    pub fn groups_within(&self, path: &PathId) -> Vec<PathId> {
        let groups = self.tree.groups.range(path.clone()..).map(|(id, _)| id);
        // `/shop-x` may stand between `/shop` and `/shop/web`.
        let near = groups.take_while(|it| it.as_str().starts_with(path.as_str()));
        near.filter(|it| it.is_within(path)).cloned().collect()
    }

    /// Whether there is no app in a group, or below it.
    pub fn is_empty(&self, path: &PathId) -> bool {
        self.tree.apps_within(path).next().is_none()
    }

    pub fn put_app(&mut self, app: App) {
        if self.tree.groups.contains_key(&app.id) && self.is_empty(&app.id) {
            // Groups that nobody uses make room.
            self.remove_group(&app.id);
        }
        if let Some(parent) = app.id.parent() {
            self.make_groups(&parent);
        }
        self.touch(&app.id);
        self.tree.apps.insert(app.id.clone(), Arc::new(app));
    }

    pub fn remove_app(&mut self, id: &PathId) {
        self.touch(id);
        self.tree.apps.remove(id);
    }

    fn touch(&mut self, id: &PathId) {
        self.apps.push(id.clone());
    }

    /// Gives ports and versions, and looks at the whole.
    pub fn finish(mut self) -> Result<Next, Refusal> {
        let touched = last_of_each(std::mem::take(&mut self.apps));
        let ports = self.assign_ports(&touched)?;
        touched.iter().for_each(|it| self.stamp(it));
        let groups = std::mem::take(&mut self.groups).into_iter();
        let apps = touched.into_iter();
        let changes = Changes {
            apps: apps
                .filter_map(|id| change(&self.state.apps, &self.tree.apps, id))
                .collect(),
            groups: groups
                .filter_map(|id| change(&self.state.groups, &self.tree.groups, id))
                .collect(),
        };
        validate_root::check(&self, &changes)?;
        Ok(Next {
            tree: self.tree,
            ports,
            version: self.version,
            changes,
            about: self.about.unwrap_or_else(PathId::root),
            answer: self.answer,
            created: self.created,
        })
    }

    /// Gives apps the service ports that they leave to us. Nobody gets one that was taken before the
    /// change, or is named in it.
    fn assign_ports(&mut self, touched: &[PathId]) -> Result<ServicePorts, Refusal> {
        let mut ports = self.state.ports.clone();
        let named = touched.iter().filter_map(|it| self.tree.apps.get(it));
        named.for_each(|it| ports.take(it));
        let range = &self.settings.service_ports;
        for id in touched {
            let before = self.state.apps.get(id).map(|it| &**it);
            let Some(app) = self.tree.apps.get_mut(id) else {
                continue;
            };
            if app.service_ports().any(|it| it == 0)
                && !ports.assign(Arc::make_mut(app), before, range)
            {
                let (first, last) = (range.start(), range.end());
                return refuse(
                    "/",
                    format!("no service port from {first} to {last} is free"),
                );
            }
        }
        let before = touched.iter().filter_map(|it| self.state.apps.get(it));
        before.for_each(|it| ports.release(it));
        Ok(ports)
    }

    /// Gives an app its version, if it has changed.
    fn stamp(&mut self, id: &PathId) {
        let before = self.state.apps.get(id);
        let restarts = self.restarted.contains(id);
        let Some(app) = self.tree.apps.get_mut(id) else {
            return;
        };
        match before {
            Some(before) if !restarts && is_unchanged(before, app) => *app = before.clone(),
            before => {
                let app = Arc::make_mut(app);
                let before = before.map(|it| &**it);
                app.version_info = version_info(before, app, self.version, restarts);
                app.version = self.version;
            }
        }
    }
}

/// Each of them once, where it comes last.
fn last_of_each(mut apps: Vec<PathId>) -> Vec<PathId> {
    let mut seen = HashSet::new();
    apps.reverse();
    apps.retain(|it| seen.insert(it.clone()));
    apps.reverse();
    apps
}

fn is_unchanged(before: &App, app: &App) -> bool {
    diff::difference(before, app) == diff::Difference::None
}

fn version_info(before: Option<&App>, app: &App, now: Version, restarts: bool) -> VersionInfo {
    let new = VersionInfo {
        scaled_at: now,
        configured_at: now,
        renewed_at: now,
    };
    let Some(before) = before else {
        return new;
    };
    let old = before.version_info;
    let info = match diff::difference(before, app) {
        diff::Difference::Whole => new,
        diff::Difference::InPlace => VersionInfo {
            renewed_at: old.renewed_at,
            ..new
        },
        diff::Difference::Scale | diff::Difference::None => VersionInfo {
            scaled_at: now,
            ..old
        },
    };
    match restarts {
        true => VersionInfo {
            renewed_at: now,
            ..info
        },
        false => info,
    }
}

/// What has become of one thing; `None` if nothing has.
fn change<T: PartialEq>(
    before: &imbl::OrdMap<PathId, Arc<T>>,
    after: &imbl::OrdMap<PathId, Arc<T>>,
    id: PathId,
) -> Option<(PathId, Change<T>)> {
    let (from, to) = (before.get(&id).cloned(), after.get(&id).cloned());
    (from != to).then_some((id, Change { from, to }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_place_of_an_app_counts() {
        let apps = ["/a", "/b", "/a", "/c", "/b"].map(PathId::new);
        assert_eq!(
            last_of_each(apps.to_vec()),
            ["/a", "/c", "/b"].map(PathId::new)
        );
    }
}
