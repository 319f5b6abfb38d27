//! Names the objects of a change for the audit log, where the request's path does not.

use crate::{MarathonCommand, OrderedJson, PathId, State, command::RequestedChange, teams::id_in};

/// No more IDs are read from a request's body. The record of one deployment holds fewer.
const MAX_IDS: usize = 100_000;

/// Returns the IDs of the services and groups that a command names.
pub(super) fn objects_of(command: &MarathonCommand, state: &State) -> Vec<String> {
    use RequestedChange::*;
    let (mut ids, root) = (Vec::new(), PathId::root());
    match &command.change {
        CreateApp(body) | CreatePod(body) => collect_ids(body, &root, &mut ids),
        CreateGroup(path, body) | UpdateGroup(path, body) => collect_ids(body, path, &mut ids),
        UpdateApps { apps: bodies, .. }
        | Apply {
            definitions: bodies,
            ..
        } => {
            for body in bodies {
                collect_ids(body, &root, &mut ids);
            }
        }
        Kill { instances, .. } => ids.extend(instances.iter().map(|id| id.app.to_string())),
        CancelDeployment(id) => {
            if let Some(deployment) = state.deployments.get(id) {
                ids.extend(deployment.changes.apps.keys().map(PathId::to_string));
            }
        }
        DeleteGroup(group) => {
            let prefix = format!("{}/", group.as_str().trim_end_matches('/'));
            let members = state.apps.keys().map(PathId::as_str);
            ids.extend(
                members
                    .filter(|id| id.starts_with(&prefix))
                    .map(str::to_owned),
            );
        }
        _ => {}
    }
    if command.dry_run {
        ids.iter_mut().for_each(|id| id.push_str(" (dry run)"));
    }
    ids
}

fn collect_ids(body: &OrderedJson, base: &PathId, ids: &mut Vec<String>) {
    if ids.len() >= MAX_IDS {
        return;
    }
    let id = id_in(body, base);
    ids.extend(id.as_ref().map(PathId::to_string));
    let group = id.as_ref().unwrap_or(base);
    // Such a change is rejected, and each member's ID would repeat the long one.
    if group.as_str().len() > crate::path::MAX_PATH_BYTES {
        return;
    }
    for field in ["apps", "pods", "groups"] {
        if let Some(OrderedJson::Array(members)) = body.get(field) {
            for member in members {
                collect_ids(member, group, ids);
            }
        }
    }
}
