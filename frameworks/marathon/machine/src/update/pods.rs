//! Create, replace, scale, restart and delete operations on pods.

use super::{group_roles, transaction::TreeTransaction};
use crate::{App, OrderedJson, PathId, command::CommandRejection, definition::pipeline};
use std::sync::Arc;

/// Creates a pod, which must not exist.
pub(super) fn create(
    txn: &mut TreeTransaction,
    body: &OrderedJson,
) -> Result<(), CommandRejection> {
    let pod = build(txn, None, body)?;
    txn.set_event_group(pod.id.parent());
    if txn.pod(&pod.id).is_some() {
        let error = format!("A pod with id [{}] already exists.", pod.id);
        return Err(CommandRejection::AlreadyExists(error));
    }
    put(txn, pod);
    Ok(())
}

/// Creates the pod `id` or replaces its definition.
pub(super) fn replace(
    txn: &mut TreeTransaction,
    id: &PathId,
    body: &OrderedJson,
) -> Result<(), CommandRejection> {
    let pod = build(txn, Some(id), body)?;
    txn.set_event_group(id.parent());
    put(txn, pod);
    Ok(())
}

/// Builds and validates a pod. `path` is the ID in the request path, if there is one.
fn build(
    txn: &TreeTransaction,
    path: Option<&PathId>,
    body: &OrderedJson,
) -> Result<App, CommandRejection> {
    let (id, draft) = pipeline::parse_and_validate_pod(body, txn.settings)?;
    if let Some(path) = path.filter(|it| **it != id) {
        let error = format!("the id in the path, '{path}', differs from the pod's id, '{id}'");
        return Err(CommandRejection::Malformed(error));
    }
    pipeline::build_pod(draft, txn.settings, &group_roles::roles_for_app(txn, &id))
}

fn put(txn: &mut TreeTransaction, pod: App) {
    txn.created = txn.pod(&pod.id).is_none();
    txn.created_app = Some(Arc::new(pod.clone()));
    txn.put_app(pod);
}

/// Returns a copy of the pod that a request targets.
fn target(txn: &mut TreeTransaction, id: &PathId) -> Result<App, CommandRejection> {
    txn.set_event_group(id.parent());
    let pod = txn.pod(id).cloned();
    pod.ok_or_else(|| CommandRejection::NotFound(format!("Pod '{id}' does not exist")))
}

pub(super) fn scale(
    txn: &mut TreeTransaction,
    id: &PathId,
    instances: u32,
) -> Result<(), CommandRejection> {
    let mut pod = target(txn, id)?;
    pod.instances = instances;
    pipeline::validate_built_app(&pod, &group_roles::roles_for_app(txn, id))?;
    txn.put_scaled_app(pod);
    Ok(())
}

pub(super) fn restart(txn: &mut TreeTransaction, id: &PathId) -> Result<(), CommandRejection> {
    let pod = target(txn, id)?;
    txn.restarted.insert(id.clone());
    txn.put_app(pod);
    Ok(())
}

pub(super) fn delete(txn: &mut TreeTransaction, id: &PathId) -> Result<(), CommandRejection> {
    target(txn, id)?;
    txn.remove_app(id);
    Ok(())
}
