//! Create, update, patch and delete operations on groups.

use super::{
    RootGroupUpdate, ServicePorts,
    group_body::{self, GroupBody},
    group_content::GroupContent,
    group_rules,
    transaction::TreeTransaction,
};
use crate::{
    App, OrderedJson, PathId, Version,
    command::CommandRejection,
    definition::validation_errors::reject_field,
    state::{self, Group, RootGroup, RootGroupChanges},
};

use std::sync::Arc;

pub(super) fn create(
    txn: &mut TreeTransaction,
    path: &PathId,
    body: &OrderedJson,
) -> Result<(), CommandRejection> {
    let body = GroupBody::parse(body)?;
    group_rules::validate_id(body.id.as_deref())?;
    let id = body.resolve_id(path);
    let operation = GroupOperation::new(txn, &body, &id)?;
    group_rules::validate(txn, &body, &id, path)?;
    let conflict = match () {
        () if txn.tree.groups.contains_key(&id) => {
            format!("Group {id} is already created. Use PUT to change this group.")
        }
        () if txn.app(&id).is_some() => {
            format!("An app with the path {id} already exists.")
        }
        () => {
            txn.created = true;
            return operation.apply(txn, path, &id);
        }
    };
    Err(CommandRejection::AlreadyExists(conflict))
}

pub(super) fn update(
    txn: &mut TreeTransaction,
    path: &PathId,
    body: &OrderedJson,
) -> Result<(), CommandRejection> {
    let body = GroupBody::parse(body)?;
    group_rules::validate_id(body.id.as_deref())?;
    let id = body.resolve_id(path);
    let operation = GroupOperation::new(txn, &body, &id)?;
    group_rules::validate(txn, &body, &id, &id)?;
    operation.apply(txn, path, &id)
}

/// The operation that a group body requests.
enum GroupOperation {
    /// Roll back to this version.
    Rollback(Version),
    /// Multiply the instance count of every app and pod by this factor.
    Scale(f64),
    /// Replace the group's content.
    Replace(GroupContent),
}

impl GroupOperation {
    fn new(
        txn: &TreeTransaction,
        body: &GroupBody,
        id: &PathId,
    ) -> Result<GroupOperation, CommandRejection> {
        Ok(match (body.version, body.scale_by) {
            (Some(version), _) => GroupOperation::Rollback(version),
            (None, Some(factor)) => GroupOperation::Scale(factor),
            (None, None) => GroupOperation::Replace(GroupContent::new(txn, body, id.clone())?),
        })
    }

    fn apply(
        self,
        txn: &mut TreeTransaction,
        path: &PathId,
        id: &PathId,
    ) -> Result<(), CommandRejection> {
        txn.set_event_group(path.parent());
        match self {
            GroupOperation::Rollback(version) => {
                txn.options.rollback = true;
                let tree = txn.state.root_group_at(version);
                let Some(tree) = tree.filter(|it| it.groups.contains_key(id)) else {
                    let error = format!("Group {id} not available in version {version}");
                    return Err(CommandRejection::Unprocessable(error));
                };
                restore_group(txn, id, &tree);
            }
            GroupOperation::Scale(factor) => {
                let apps: Vec<Arc<App>> = txn.tree.apps_within(id).cloned().collect();
                apps.iter().for_each(|it| scale_app(txn, it, factor));
            }
            GroupOperation::Replace(content) => content.apply(txn)?,
        }
        Ok(())
    }
}

fn scale_app(txn: &mut TreeTransaction, app: &App, factor: f64) {
    let instances = (f64::from(app.instances) * factor).ceil();
    // Saturate at `i32::MAX`.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    let instances = instances.min(i32::MAX.into()) as u32;
    let bounds = app.autoscale.as_ref().filter(|_| instances > 0);
    txn.put_scaled_app(App {
        instances: bounds.map_or(instances, |it| it.bound(instances)),
        ..app.clone()
    });
}

/// Restores a group and its contents from an earlier tree.
fn restore_group(txn: &mut TreeTransaction, id: &PathId, tree: &RootGroup) {
    txn.remove_group(id);
    let groups = tree.groups.iter().filter(|(it, _)| it.is_within(id));
    groups.for_each(|(id, group)| txn.put_group(id, group.clone()));
    let apps = tree.apps_within(id);
    apps.for_each(|it| txn.put_app(App::clone(it)));
}

/// Applies a `PATCH`, which only sets `enforceRole`. It starts no deployment and changes no
/// version.
pub(super) fn patch(
    txn: TreeTransaction,
    id: &PathId,
    body: &OrderedJson,
) -> Result<RootGroupUpdate, CommandRejection> {
    let enforce_role = group_body::parse_enforce_role(body)?;
    if id.segments().count() != 1 {
        return reject_field("/", "enforceRole can only be set on top-level groups");
    }
    let Some(group) = txn.tree.groups.get(id) else {
        return Err(group_not_found(id));
    };
    let default_enforce_role = txn.settings.new_groups_enforce_role;
    let patched = Arc::new(Group {
        enforce_role: Some(enforce_role.unwrap_or(default_enforce_role)),
        ..Group::clone(group)
    });
    let change = state::ValueChange {
        from: Some(group.clone()),
        to: Some(patched.clone()),
    };
    let mut tree = txn.tree.clone();
    tree.groups.insert(id.clone(), patched);
    let is_changed = change.from != change.to;
    Ok(RootGroupUpdate {
        tree,
        ports: ServicePorts::clone(&txn.state.ports),
        version: txn.state.version,
        changes: RootGroupChanges {
            groups: is_changed
                .then_some((id.clone(), change))
                .into_iter()
                .collect(),
            ..RootGroupChanges::default()
        },
        group: PathId::root(),
        created_app: None,
        created: false,
        is_rollback: false,
    })
}

pub(super) fn delete(txn: &mut TreeTransaction, id: &PathId) -> Result<(), CommandRejection> {
    txn.set_event_group(id.parent());
    if !id.is_root() && !txn.tree.groups.contains_key(id) {
        return Err(group_not_found(id));
    }
    txn.remove_group(id);
    Ok(())
}

fn group_not_found(id: &PathId) -> CommandRejection {
    CommandRejection::NotFound(format!("Group '{id}' does not exist"))
}
