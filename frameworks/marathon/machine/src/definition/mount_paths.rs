//! Persistent volumes at absolute paths. Marathon mounts a persistent volume only in the sandbox,
//! and needs a second entry to show it elsewhere.

use super::{
    draft::{AppDraft, VolumeDraft, VolumeKindDraft},
    validation_errors::reject_field,
};
use crate::command::CommandRejection;

/// Replaces each persistent volume at an absolute path with Marathon's two entries. The volume at
/// `/var/lib/db` is named `var-lib-db`.
///
/// # Errors
/// Fails if another volume has such a name.
pub(super) fn expand(draft: &mut AppDraft) -> Result<(), CommandRejection> {
    let Some(container) = &mut draft.container else {
        return Ok(());
    };
    let mut mounts = Vec::new();
    for volume in &mut container.volumes {
        let is_persistent = matches!(volume.kind, VolumeKindDraft::Persistent { .. });
        if !is_persistent || !volume.container_path.starts_with('/') {
            continue;
        }
        let segments = volume.container_path.split('/').filter(|it| !it.is_empty());
        let name = Vec::from_iter(segments).join("-");
        if !name.is_empty() {
            mounts.push(VolumeDraft {
                container_path: std::mem::replace(&mut volume.container_path, name.clone()),
                read_only: volume.read_only,
                kind: VolumeKindDraft::Host(name),
            });
        }
    }
    for mount in &mounts {
        let names = container
            .volumes
            .iter()
            .map(|it| VolumeKindDraft::Host(it.container_path.clone()));
        if names.filter(|it| *it == mount.kind).count() > 1 {
            let path = &mount.container_path;
            let error =
                format!("the volume at {path} would get the name of another; change one path");
            return reject_field("/container/volumes", error);
        }
    }
    container.volumes.append(&mut mounts);
    Ok(())
}
