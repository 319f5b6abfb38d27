//! What a group is to have in it, with every app looked at.

use super::{transaction::Edit, group_body::GroupBody, group_roles};
use crate::{
    App, PathId,
    command::Refusal,
    definition::{
        Draft, pipeline,
        validation_errors::{Problems, refuse},
    },
    state::Group,
};
use indexmap::IndexSet;
use std::{collections::BTreeSet, sync::Arc};

/// New content of a group. What is `None` stays as it is.
pub(super) struct Content {
    id: PathId,
    dependencies: Option<Vec<PathId>>,
    enforce_role: Option<bool>,
    apps: Option<Vec<App>>,
    groups: Option<Vec<Content>>,
}

impl Content {
    /// Makes the apps that are sent with a group.
    ///
    /// # Errors
    /// What is wrong with the first one that cannot be made.
    pub fn new(edit: &Edit, body: &GroupBody, id: PathId) -> Result<Content, Refusal> {
        let settings = edit.settings;
        let is_top = id.segments().count() == 1;
        let enforces = match is_top {
            true => body
                .enforce_role
                .unwrap_or(settings.new_groups_enforce_role),
            false => {
                let top = group_roles::top(&id).and_then(|it| edit.tree.groups.get(&it));
                top.and_then(|it| it.enforce_role).unwrap_or_default()
            }
        };
        let name = id.segments().next().filter(|_| enforces);
        let role = name.unwrap_or(&settings.role).to_owned();
        Content::below(edit, body, id, &role)
    }

    /// `role`: of apps that name none.
    fn below(edit: &Edit, body: &GroupBody, id: PathId, role: &str) -> Result<Content, Refusal> {
        let is_top = id.segments().count() == 1;
        let groups = body.groups.as_ref().map(|groups| {
            let groups = groups.iter().enumerate().map(|(index, group)| {
                let Some(child) = &group.id else {
                    return refuse(&format!("/groups({index})/id"), "is missing");
                };
                let child = PathId::resolve(child, &id);
                match id.is_root() {
                    true => Content::new(edit, group, child),
                    false => Content::below(edit, group, child, role),
                }
            });
            groups.collect::<Result<Vec<_>, _>>()
        });
        let groups = groups.transpose()?;
        // A group that is called as the framework's own role makes no difference.
        let only_this = is_top && role != edit.settings.role;
        let apps = body.apps.as_ref().map(|apps| {
            let apps = apps.iter().map(|it| app(edit, it, &id, role, only_this));
            apps.collect::<Result<Vec<_>, _>>()
        });
        let dependencies = body.dependencies.as_ref().map(|it| {
            let paths = it.iter().map(|it| PathId::resolve(it, &id));
            paths.collect::<IndexSet<_>>().into_iter().collect()
        });
        let silent = edit.settings.new_groups_enforce_role;
        Ok(Content {
            dependencies,
            enforce_role: is_top.then(|| body.enforce_role.unwrap_or(silent)),
            apps: apps.transpose()?,
            groups,
            id,
        })
    }

    /// Puts it into the tree. Apps and groups that are listed are all that a group has.
    ///
    /// # Errors
    /// Apps with defaults that do not go together.
    pub fn place(self, edit: &mut Edit) -> Result<(), Refusal> {
        let current = edit.tree.groups.get(&self.id);
        let kept = || current.map(|it| it.dependencies.clone());
        let group = Group {
            dependencies: self.dependencies.or_else(kept).unwrap_or_default(),
            enforce_role: self.enforce_role,
        };
        edit.put_group(&self.id, Arc::new(group));
        let in_it = |it: &PathId| it.parent().as_ref() == Some(&self.id);
        if let Some(apps) = self.apps {
            let listed: BTreeSet<&PathId> = apps.iter().map(|it| &it.id).collect();
            let present = edit.tree.apps_within(&self.id).map(|it| &it.id);
            let gone = present.filter(|it| in_it(it) && !listed.contains(it));
            let gone: Vec<PathId> = gone.cloned().collect();
            gone.iter().for_each(|it| edit.remove_app(it));
            for app in group_roles::as_shown(apps, |it| &it.id) {
                let roles = group_roles::roles(edit, &app.id);
                pipeline::second(&app, &roles).map_err(|it| about(&app.id, it))?;
                edit.put_app(app);
            }
        }
        let Some(groups) = self.groups else {
            return Ok(());
        };
        let listed: BTreeSet<&PathId> = groups.iter().map(|it| &it.id).collect();
        let present = edit.groups_within(&self.id).into_iter();
        let gone: Vec<PathId> = present
            .filter(|it| in_it(it) && !listed.contains(it))
            .collect();
        gone.iter().for_each(|it| edit.remove_group(it));
        let mut groups = group_roles::as_shown(groups, |it| &it.id).into_iter();
        groups.try_for_each(|it| it.place(edit))
    }
}

fn app(
    edit: &Edit,
    draft: &Draft,
    group: &PathId,
    role: &str,
    only_this: bool,
) -> Result<App, Refusal> {
    let id = PathId::resolve(draft.id.as_deref().unwrap_or_default(), group);
    let roles = group_roles::roles_in_group(edit, &id, role, only_this);
    pipeline::built(draft.clone(), group, edit.settings, &roles)
}

/// What Marathon finds when the whole is made it tells of the app, and not of its fields.
fn about(app: &PathId, refusal: Refusal) -> Refusal {
    let Refusal::Invalid(found) = refusal else {
        return refusal;
    };
    let mut problems = Problems::default();
    for problem in found {
        for error in problem.errors {
            problems.add(format!("/apps/{app}"), format!("{}: {error}", problem.path));
        }
    }
    problems.end().err().unwrap_or(Refusal::Invalid(Vec::new()))
}
