//! Builds the new content of a group and validates each app in it.

use super::{
    apply::prefix_with_id, group_body::GroupBody, group_roles, transaction::TreeTransaction,
};
use crate::{
    App, PathId,
    command::CommandRejection,
    definition::{
        AppDraft, pipeline,
        validation_errors::{ValidationErrors, reject_field},
    },
    state::Group,
};
use indexmap::IndexSet;
use std::{collections::BTreeSet, sync::Arc};

/// The new content of a group. Fields that are `None` are left unchanged.
pub(super) struct GroupContent {
    id: PathId,
    dependencies: Option<Vec<PathId>>,
    enforce_role: Option<bool>,
    apps: Option<Vec<App>>,
    groups: Option<Vec<GroupContent>>,
}

impl GroupContent {
    /// Builds the apps and subgroups submitted with a group.
    ///
    /// # Errors
    /// Returns the errors of the first invalid app or subgroup.
    pub fn new(
        txn: &TreeTransaction,
        body: &GroupBody,
        id: PathId,
    ) -> Result<GroupContent, CommandRejection> {
        let settings = txn.settings;
        let is_top_level = id.segments().count() == 1;
        let enforce_role = if is_top_level {
            body.enforce_role
                .unwrap_or(settings.new_groups_enforce_role)
        } else {
            let top_level =
                group_roles::top_level_group(&id).and_then(|it| txn.tree.groups.get(&it));
            top_level.and_then(|it| it.enforce_role).unwrap_or_default()
        };
        let name = id.segments().next().filter(|_| enforce_role);
        let role = name.unwrap_or(&settings.role).to_owned();
        GroupContent::with_default_role(txn, body, id, &role)
    }

    /// Builds the content with `role` as the default for apps that specify none.
    fn with_default_role(
        txn: &TreeTransaction,
        body: &GroupBody,
        id: PathId,
        role: &str,
    ) -> Result<GroupContent, CommandRejection> {
        let is_top_level = id.segments().count() == 1;
        let groups = body.groups.as_ref().map(|groups| {
            let groups = groups.iter().enumerate().map(|(index, group)| {
                let Some(child) = &group.id else {
                    return reject_field(&format!("/groups({index})/id"), "is missing");
                };
                let child = PathId::resolve(child, &id);
                if id.is_root() {
                    GroupContent::new(txn, group, child)
                } else {
                    GroupContent::with_default_role(txn, group, child, role)
                }
            });
            groups.collect::<Result<Vec<_>, _>>()
        });
        let groups = groups.transpose()?;
        // A group named after the framework's own role needs no enforcement.
        let is_enforced = is_top_level && role != txn.settings.role;
        let apps = body.apps.as_ref().map(|apps| {
            let apps = apps
                .iter()
                .map(|it| build_app(txn, it, &id, role, is_enforced));
            apps.collect::<Result<Vec<_>, _>>()
        });
        let dependencies = body.dependencies.as_ref().map(|it| {
            let paths = it.iter().map(|it| PathId::resolve(it, &id));
            paths.collect::<IndexSet<_>>().into_iter().collect()
        });
        let default_enforce_role = txn.settings.new_groups_enforce_role;
        Ok(GroupContent {
            dependencies,
            enforce_role: is_top_level.then(|| body.enforce_role.unwrap_or(default_enforce_role)),
            apps: apps.transpose()?,
            groups,
            id,
        })
    }

    /// Writes the content to the tree. A list of apps or subgroups replaces the group's existing
    /// ones; its pods are kept.
    ///
    /// # Errors
    /// Fails if an app is invalid once its defaults are applied.
    pub fn apply(self, txn: &mut TreeTransaction) -> Result<(), CommandRejection> {
        let current = txn.tree.groups.get(&self.id);
        let current_dependencies = || current.map(|it| it.dependencies.clone());
        let group = Group {
            dependencies: self
                .dependencies
                .or_else(current_dependencies)
                .unwrap_or_default(),
            enforce_role: self.enforce_role,
        };
        txn.put_group(&self.id, Arc::new(group));
        let is_child = |it: &PathId| it.parent().as_ref() == Some(&self.id);
        if let Some(apps) = self.apps {
            let listed: BTreeSet<&PathId> = apps.iter().map(|it| &it.id).collect();
            let existing = txn.tree.apps_within(&self.id).filter(|it| !it.is_pod());
            let existing = existing.map(|it| &it.id);
            let removed = existing.filter(|it| is_child(it) && !listed.contains(it));
            let removed: Vec<PathId> = removed.cloned().collect();
            removed.iter().for_each(|it| txn.remove_app(it));
            for app in group_roles::in_marathon_order(apps, |it| &it.id) {
                let roles = group_roles::roles_for_app(txn, &app.id);
                pipeline::validate_built_app(&app, &roles)
                    .map_err(|it| attribute_to_app(&app.id, it))?;
                txn.put_app(app);
            }
        }
        let Some(groups) = self.groups else {
            return Ok(());
        };
        let listed: BTreeSet<&PathId> = groups.iter().map(|it| &it.id).collect();
        let existing = txn.groups_within(&self.id).into_iter();
        let removed: Vec<PathId> = existing
            .filter(|it| is_child(it) && !listed.contains(it))
            .collect();
        removed.iter().for_each(|it| txn.remove_group(it));
        let mut groups = group_roles::in_marathon_order(groups, |it| &it.id).into_iter();
        groups.try_for_each(|it| it.apply(txn))
    }
}

fn build_app(
    txn: &TreeTransaction,
    draft: &AppDraft,
    group: &PathId,
    role: &str,
    is_enforced: bool,
) -> Result<App, CommandRejection> {
    let id = PathId::resolve(draft.id.as_deref().unwrap_or_default(), group);
    let roles = group_roles::roles_in_group(txn, &id, role, is_enforced);
    let app = pipeline::build_app(draft.clone(), group, txn.settings, &roles);
    // Marathon does not say which of the group's apps is meant.
    app.map_err(|it| {
        if txn.options.relaxed {
            prefix_with_id(&id, it)
        } else {
            it
        }
    })
}

/// Reports field errors under the app's path, as Marathon does for errors found while it builds the
/// whole group.
fn attribute_to_app(app: &PathId, rejection: CommandRejection) -> CommandRejection {
    let CommandRejection::InvalidFields(field_errors) = rejection else {
        return rejection;
    };
    let mut errors = ValidationErrors::default();
    for field_error in field_errors {
        for error in field_error.errors {
            errors.add(
                format!("/apps/{app}"),
                format!("{}: {error}", field_error.path),
            );
        }
    }
    errors
        .into_result()
        .err()
        .unwrap_or(CommandRejection::InvalidFields(Vec::new()))
}
