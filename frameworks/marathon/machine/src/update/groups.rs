//! Changes of groups.

use super::{
    Next, ServicePorts,
    transaction::Edit,
    group_body::{self, GroupBody},
    group_content::Content,
    group_rules,
};
use crate::{
    App, Json, PathId, Version,
    command::Refusal,
    definition::validation_errors::refuse,
    state::{self, Changes, Group, Tree},
};

use std::sync::Arc;

pub(super) fn create(edit: &mut Edit, path: &PathId, body: &Json) -> Result<(), Refusal> {
    let body = GroupBody::read(body)?;
    group_rules::check_id(body.id.as_deref())?;
    let id = body.path(path);
    let change = Change::new(edit, &body, &id)?;
    group_rules::check(edit, &body, &id, path)?;
    let taken = match () {
        () if edit.tree.groups.contains_key(&id) => {
            format!("Group {id} is already created. Use PUT to change this group.")
        }
        () if edit.tree.apps.contains_key(&id) => {
            format!("An app with the path {id} already exists.")
        }
        () => {
            edit.created = true;
            return change.apply(edit, path, &id);
        }
    };
    Err(Refusal::Taken(taken))
}

pub(super) fn update(edit: &mut Edit, path: &PathId, body: &Json) -> Result<(), Refusal> {
    let body = GroupBody::read(body)?;
    group_rules::check_id(body.id.as_deref())?;
    let id = body.path(path);
    let change = Change::new(edit, &body, &id)?;
    group_rules::check(edit, &body, &id, &id)?;
    change.apply(edit, path, &id)
}

/// What is asked of a group.
enum Change {
    /// Back to what it was then.
    Back(Version),
    /// So many times as many instances of each app.
    Scale(f64),
    /// This content.
    Replace(Content),
}

impl Change {
    fn new(edit: &Edit, body: &GroupBody, id: &PathId) -> Result<Change, Refusal> {
        Ok(match (body.version, body.scale_by) {
            (Some(version), _) => Change::Back(version),
            (None, Some(factor)) => Change::Scale(factor),
            (None, None) => Change::Replace(Content::new(edit, body, id.clone())?),
        })
    }

    fn apply(self, edit: &mut Edit, path: &PathId, id: &PathId) -> Result<(), Refusal> {
        edit.begin(path.parent());
        match self {
            Change::Back(version) => {
                let tree = edit.state.at(version);
                let Some(tree) = tree.filter(|it| it.groups.contains_key(id)) else {
                    let error = format!("Group {id} not available in version {version}");
                    return Err(Refusal::Unclear(error));
                };
                restore(edit, id, &tree);
            }
            Change::Scale(factor) => {
                let apps: Vec<Arc<App>> = edit.tree.apps_within(id).cloned().collect();
                apps.iter().for_each(|it| scale(edit, it, factor));
            }
            Change::Replace(content) => content.place(edit)?,
        }
        Ok(())
    }
}

fn scale(edit: &mut Edit, app: &App, factor: f64) {
    let instances = (f64::from(app.instances) * factor).ceil();
    // Beyond the largest number it stays there.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    let instances = instances.min(i32::MAX.into()) as u32;
    edit.put_app(App {
        instances,
        ..app.clone()
    });
}

/// Puts a group back as it was.
fn restore(edit: &mut Edit, id: &PathId, tree: &Tree) {
    edit.remove_group(id);
    let groups = tree.groups.iter().filter(|(it, _)| it.is_within(id));
    groups.for_each(|(id, group)| edit.put_group(id, group.clone()));
    let apps = tree.apps_within(id);
    apps.for_each(|it| edit.put_app(App::clone(it)));
}

/// `PATCH`: only what a group says of roles. Nothing is deployed, and no version changes.
pub(super) fn patch(edit: Edit, id: &PathId, body: &Json) -> Result<Next, Refusal> {
    let enforces = group_body::enforce_role(body)?;
    if id.segments().count() != 1 {
        return refuse("/", "only groups of the top level have enforceRole");
    }
    let Some(group) = edit.tree.groups.get(id) else {
        return Err(absent(id));
    };
    let silent = edit.settings.new_groups_enforce_role;
    let patched = Arc::new(Group {
        enforce_role: Some(enforces.unwrap_or(silent)),
        ..Group::clone(group)
    });
    let change = state::Change {
        from: Some(group.clone()),
        to: Some(patched.clone()),
    };
    let mut tree = edit.tree.clone();
    tree.groups.insert(id.clone(), patched);
    let is_new = change.from != change.to;
    Ok(Next {
        tree,
        ports: ServicePorts::clone(&edit.state.ports),
        version: edit.state.version,
        changes: Changes {
            groups: is_new.then_some((id.clone(), change)).into_iter().collect(),
            ..Changes::default()
        },
        about: PathId::root(),
        answer: None,
        created: false,
    })
}

pub(super) fn delete(edit: &mut Edit, id: &PathId) -> Result<(), Refusal> {
    edit.begin(id.parent());
    if !id.is_root() && !edit.tree.groups.contains_key(id) {
        return Err(absent(id));
    }
    edit.remove_group(id);
    Ok(())
}

fn absent(id: &PathId) -> Refusal {
    Refusal::Absent(format!("Group '{id}' does not exist"))
}
