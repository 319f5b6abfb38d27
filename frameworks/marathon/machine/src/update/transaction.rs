//! A working copy of the group tree, to which a change is applied before it is validated.

use super::{RootGroupUpdate, ServicePorts, autoscale, validate_root};
use crate::{
    App, PathId, Settings, State, Version,
    command::{ChangeOptions, CommandRejection},
    definition::{AppChangeKind, VersionInfo, classify_change, validation_errors::reject_field},
    state::{Group, RootGroup, RootGroupChanges, ValueChange},
};
use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};
use tepui_auth::teams::{Access, unix_user};

/// An uncommitted change to the tree of groups and apps.
pub(super) struct TreeTransaction<'a> {
    pub state: &'a State,
    pub settings: &'a Settings,
    pub version: Version,
    /// Whether the request has `force=true`.
    pub force: bool,
    pub options: ChangeOptions,
    /// Whether a service that gets a network of its own gets short names by default.
    pub gives_short_names: bool,
    /// The client's access, which tells the teams.
    pub access: Access,
    pub tree: RootGroup,
    /// Apps that may have changed, in the order of service port assignment. For duplicates, the
    /// last position counts.
    touched_apps: Vec<PathId>,
    /// Groups that may have changed.
    touched_groups: BTreeSet<PathId>,
    /// Apps to restart even if their definitions are unchanged.
    pub restarted: BTreeSet<PathId>,
    /// Apps whose instance count applies even if they have `autoscale`.
    pub scaled: BTreeSet<PathId>,
    /// The group that the change targets. Set once the request has passed the checks that do not
    /// depend on the current state.
    pub event_group: Option<PathId>,
    pub created_app: Option<Arc<App>>,
    pub created: bool,
}

impl<'a> TreeTransaction<'a> {
    pub fn new(state: &'a State, settings: &'a Settings, version: Version, force: bool) -> Self {
        TreeTransaction {
            state,
            settings,
            version,
            force,
            options: ChangeOptions::default(),
            gives_short_names: false,
            access: Access::default(),
            tree: RootGroup {
                groups: state.groups.clone(),
                apps: state.apps.clone(),
            },
            touched_apps: Vec::new(),
            touched_groups: BTreeSet::new(),
            restarted: BTreeSet::new(),
            scaled: BTreeSet::new(),
            event_group: None,
            created_app: None,
            created: false,
        }
    }

    /// Marks the request as valid in isolation. Any later failure is published as an event for this
    /// group.
    pub fn set_event_group(&mut self, group: Option<PathId>) {
        self.event_group = Some(group.unwrap_or_else(PathId::root));
    }

    /// Creates a group and its ancestors if they do not exist.
    pub fn ensure_groups(&mut self, path: &PathId) {
        let mut path = Some(path.clone());
        while let Some(group) = path.filter(|it| !self.tree.groups.contains_key(it)) {
            let is_top_level = group.segments().count() == 1;
            let enforce_role =
                self.settings.new_groups_enforce_role && !self.settings.lenient_roles;
            let new_group = Group {
                dependencies: Vec::new(),
                enforce_role: is_top_level.then_some(enforce_role),
            };
            path = group.parent();
            self.insert_group(group, Arc::new(new_group));
        }
    }

    fn insert_group(&mut self, path: PathId, group: Arc<Group>) {
        self.touched_groups.insert(path.clone());
        self.tree.groups.insert(path, group);
    }

    pub fn put_group(&mut self, path: &PathId, group: Arc<Group>) {
        if let Some(parent) = path.parent() {
            self.ensure_groups(&parent);
        }
        self.insert_group(path.clone(), group);
    }

    /// Removes a group recursively. The root group is only emptied.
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
                self.touched_groups.insert(group);
            }
        }
    }

    /// Returns a group and all its descendants.
    pub fn groups_within(&self, path: &PathId) -> Vec<PathId> {
        let groups = self.tree.groups.range(path.clone()..).map(|(id, _)| id);
        // `/shop-x` sorts between `/shop` and `/shop/web`.
        let candidates = groups.take_while(|it| it.as_str().starts_with(path.as_str()));
        candidates
            .filter(|it| it.is_within(path))
            .cloned()
            .collect()
    }

    /// Returns whether a group and its descendants contain no apps.
    pub fn has_no_apps(&self, path: &PathId) -> bool {
        self.tree.apps_within(path).next().is_none()
    }

    /// Returns the app with this ID, but not a pod.
    pub fn app(&self, id: &PathId) -> Option<&App> {
        self.tree
            .apps
            .get(id)
            .map(|it| &**it)
            .filter(|it| !it.is_pod())
    }

    /// Returns the pod with this ID.
    pub fn pod(&self, id: &PathId) -> Option<&App> {
        self.tree
            .apps
            .get(id)
            .map(|it| &**it)
            .filter(|it| it.is_pod())
    }

    pub fn put_app(&mut self, mut app: App) {
        // It is stored, so that the service does not become root's if teams are turned off.
        if let Some((team, _)) = crate::teams::team_of(&self.access, app.id.as_str())
            && app.role == team
            && app.user.is_none()
        {
            app.user = Some(unix_user(team));
        }
        if self.tree.groups.contains_key(&app.id) && self.has_no_apps(&app.id) {
            // An app replaces an empty group with the same path.
            self.remove_group(&app.id);
        }
        if let Some(parent) = app.id.parent() {
            self.ensure_groups(&parent);
        }
        self.touch(&app.id);
        self.tree.apps.insert(app.id.clone(), Arc::new(app));
    }

    /// Like [`Self::put_app`], for a change that sets the instance count on purpose.
    pub fn put_scaled_app(&mut self, app: App) {
        self.scaled.insert(app.id.clone());
        self.put_app(app);
    }

    pub fn remove_app(&mut self, id: &PathId) {
        self.touch(id);
        self.tree.apps.remove(id);
    }

    fn touch(&mut self, id: &PathId) {
        self.touched_apps.push(id.clone());
    }

    /// Assigns service ports and versions, then validates the whole tree.
    pub fn finish(mut self) -> Result<RootGroupUpdate, CommandRejection> {
        let touched = dedup_keep_last(std::mem::take(&mut self.touched_apps));
        let ports = self.assign_ports(&touched)?;
        for id in &touched {
            self.assign_instance_count(id)?;
            self.assign_version(id);
        }
        let groups = std::mem::take(&mut self.touched_groups).into_iter();
        let apps = touched.into_iter();
        let changes = RootGroupChanges {
            apps: apps
                .filter_map(|id| diff_entry(&self.state.apps, &self.tree.apps, id))
                .collect(),
            groups: groups
                .filter_map(|id| diff_entry(&self.state.groups, &self.tree.groups, id))
                .collect(),
        };
        validate_root::validate(&self, &changes)?;
        if let Some(pod) = self.created_app.take_if(|it| it.is_pod()) {
            self.created_app = self.tree.apps.get(&pod.id).cloned();
        }
        Ok(RootGroupUpdate {
            tree: self.tree,
            ports,
            version: self.version,
            changes,
            group: self.event_group.unwrap_or_else(PathId::root),
            created_app: self.created_app,
            created: self.created,
            is_rollback: self.options.rollback,
        })
    }

    /// Assigns a service port wherever an app requests port 0. Ports that other apps held before
    /// the change, or that the change names explicitly, are not assigned.
    fn assign_ports(&mut self, touched: &[PathId]) -> Result<ServicePorts, CommandRejection> {
        let mut ports = self.state.ports.clone();
        let touched_apps = touched.iter().filter_map(|it| self.tree.apps.get(it));
        touched_apps.for_each(|it| ports.reserve(it));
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
                let message = format!(
                    "no free service port in the range {first} to {last} (--local_port_min, \
                     --local_port_max)"
                );
                return reject_field("/", message);
            }
        }
        let before = touched.iter().filter_map(|it| self.state.apps.get(it));
        before.for_each(|it| ports.release(it));
        Ok(ports)
    }

    /// Keeps the instance count of an autoscaled app.
    fn assign_instance_count(&mut self, id: &PathId) -> Result<(), CommandRejection> {
        let Some(app) = self.tree.apps.get_mut(id) else {
            return Ok(());
        };
        let before = self.state.apps.get(id).map(|it| &**it);
        let count = autoscale::instance_count(before, app, self.scaled.contains(id))?;
        if count != app.instances {
            Arc::make_mut(app).instances = count;
            if let Some(created) = self.created_app.as_mut().filter(|it| it.id == *id) {
                Arc::make_mut(created).instances = count;
            }
        }
        Ok(())
    }

    /// Sets an app's version if it has changed.
    fn assign_version(&mut self, id: &PathId) {
        let before = self.state.apps.get(id);
        let is_restart = self.restarted.contains(id);
        let Some(app) = self.tree.apps.get_mut(id) else {
            return;
        };
        match before {
            Some(before) if !is_restart && is_unchanged(before, app) => *app = before.clone(),
            before => {
                let app = Arc::make_mut(app);
                let before = before.map(|it| &**it);
                app.version_info = VersionInfo {
                    has_short_names: has_short_names(before, app, self.gives_short_names),
                    ..next_version_info(before, app, self.version, is_restart)
                };
                app.version = self.version;
            }
        }
    }
}

/// Removes duplicates, keeping the last occurrence of each ID.
fn dedup_keep_last(mut apps: Vec<PathId>) -> Vec<PathId> {
    let mut seen = HashSet::new();
    apps.reverse();
    apps.retain(|it| seen.insert(it.clone()));
    apps.reverse();
    apps
}

fn is_unchanged(before: &App, app: &App) -> bool {
    classify_change(before, app) == AppChangeKind::None
}

/// A service that has a network keeps its way of naming, so that no update hides a name from it.
fn has_short_names(before: Option<&App>, app: &App, default: bool) -> bool {
    let inherited = match before.filter(|before| before.can_have_short_names()) {
        Some(before) => before.version_info.has_short_names,
        // A rollback brings a deleted service back as it was.
        None => default || app.version_info.has_short_names,
    };
    app.can_have_short_names() && app.short_names.unwrap_or(inherited)
}

fn next_version_info(
    before: Option<&App>,
    app: &App,
    now: Version,
    is_restart: bool,
) -> VersionInfo {
    let new = VersionInfo {
        scaled_at: now,
        configured_at: now,
        renewed_at: now,
        ..VersionInfo::default()
    };
    let Some(before) = before else {
        return new;
    };
    let old = before.version_info;
    let info = match classify_change(before, app) {
        AppChangeKind::Replace => new,
        AppChangeKind::InPlace => VersionInfo {
            renewed_at: old.renewed_at,
            ..new
        },
        AppChangeKind::Scale | AppChangeKind::None => VersionInfo {
            scaled_at: now,
            ..old
        },
    };
    if is_restart {
        VersionInfo {
            renewed_at: now,
            ..info
        }
    } else {
        info
    }
}

/// Returns the old and new value of an entry, or `None` if it is unchanged.
fn diff_entry<T: PartialEq>(
    before: &imbl::OrdMap<PathId, Arc<T>>,
    after: &imbl::OrdMap<PathId, Arc<T>>,
    id: PathId,
) -> Option<(PathId, ValueChange<T>)> {
    let (from, to) = (before.get(&id).cloned(), after.get(&id).cloned());
    (from != to).then_some((id, ValueChange { from, to }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dedup_keeps_last_occurrence() {
        let apps = ["/a", "/b", "/a", "/c", "/b"].map(PathId::new);
        assert_eq!(
            dedup_keep_last(apps.to_vec()),
            ["/a", "/c", "/b"].map(PathId::new)
        );
    }
}
