//! What the tasks of a group share on disk: the links to their sandboxes, and `PARENT` volumes.
//!
//! No task can write to the group's sandbox itself. The directories that tasks do share are mounted
//! like persistent volumes, and never nest, so no task can redirect another's mount.

use super::container_spec::persistent_volumes;
use std::{
    fs, io,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
};
use tepui_agent_machine::{
    model::{
        Resources,
        wire::{self, volume::source::sandbox_path},
    },
    output::GroupContainer,
};
use tepui_containerizer::{ContainerSpec, sandbox_paths::normalize};

/// Directories in a group's sandbox that link to its tasks' sandboxes, by task ID and by container
/// ID.
pub(super) const LINK_DIRS: [&str; 2] = ["tasks", "containers"];

/// Mode of a shared directory: the tasks may run as different users.
const SHARED_MODE: u32 = 0o777;

/// A volume as the containerizer takes it: host directory, container path, read-only.
type Mount = (PathBuf, String, bool);

/// Removes the `PARENT` volumes from a task's container, and returns their mounts. One that names a
/// volume of the executor gets that volume's source instead.
///
/// # Errors
/// Names the volume and what is wrong with its path.
pub(super) fn resolve_parent_volumes(
    container: &mut wire::ContainerInfo,
    group: &GroupContainer,
    group_sandbox: &Path,
    work_dir: &Path,
) -> Result<Vec<Mount>, String> {
    let resources = Resources::from_wire(&group.resources).map_err(|it| it.to_string())?;
    let persistent = persistent_volumes(&resources, work_dir);
    let executor_volumes = || group.info.iter().flat_map(|it| &it.volumes);
    let mut mounts = Vec::new();
    for mut volume in std::mem::take(&mut container.volumes) {
        let Some(source) = parent_path(&volume) else {
            container.volumes.push(volume);
            continue;
        };
        let invalid = |problem: &str| {
            let target = &volume.container_path;
            format!("volume at {target}: source.sandbox_path.path is {source:?}: {problem}")
        };
        let path = normalize(Path::new(source)).filter(|it| !it.as_os_str().is_empty());
        let path = path.filter(|it| !LINK_DIRS.iter().any(|dir| it.starts_with(dir)));
        let path = path.ok_or_else(|| {
            invalid("expected a directory in the executor's sandbox, such as volumes/data")
        })?;
        let mount_points = persistent.iter().map(|it| &it.1);
        let mount_points = mount_points.chain(executor_volumes().map(|it| &it.container_path));
        let mut mount_points = mount_points.filter_map(|it| normalize(Path::new(it)));
        if mount_points.any(|it| it != path && (it.starts_with(&path) || path.starts_with(&it))) {
            return Err(invalid("expected the whole of the executor's volume"));
        }
        let is_at_path = |it: &str| normalize(Path::new(it)).is_some_and(|it| it == path);
        let read_only = volume.mode() == wire::volume::Mode::Ro;
        if let Some(it) = persistent.iter().find(|it| is_at_path(&it.1)) {
            mounts.push((it.0.clone(), volume.container_path, read_only || it.2));
        } else if let Some(it) = executor_volumes().find(|it| is_at_path(&it.container_path)) {
            if !has_external_source(it) {
                return Err(invalid(
                    "the executor's volume there must be a host path, a Docker volume or a secret",
                ));
            }
            (volume.host_path, volume.source) = (it.host_path.clone(), it.source.clone());
            if it.mode() == wire::volume::Mode::Ro {
                volume.mode = it.mode;
            }
            container.volumes.push(volume);
        } else {
            mounts.push((group_sandbox.join(path), volume.container_path, read_only));
        }
    }
    Ok(mounts)
}

fn parent_path(volume: &wire::Volume) -> Option<&str> {
    let source = volume.source.as_ref()?.sandbox_path.as_ref()?;
    (source.r#type() == sandbox_path::Type::Parent).then_some(&source.path)
}

/// Returns whether a volume's source is the same for every container, unlike a sandbox path.
fn has_external_source(volume: &wire::Volume) -> bool {
    let source = volume.source.as_ref();
    let host_path = source.and_then(|it| Some(&it.host_path.as_ref()?.path));
    match volume.host_path.as_ref().or(host_path) {
        Some(path) => path.starts_with('/'),
        None => source.is_some_and(|it| it.sandbox_path.is_none()),
    }
}

/// Links a task's sandbox into its group's, and creates the directories that it shares. Idempotent.
///
/// # Errors
/// A shared directory is nested in another, or a file system operation fails.
pub(super) fn prepare(spec: &ContainerSpec, group_id: &str) -> Result<(), String> {
    let group_sandbox = spec.sandbox.with_file_name(group_id);
    let own_id = spec.container_id.rsplit('.').next().unwrap_or_default();
    for (dir, name) in LINK_DIRS.into_iter().zip([spec.task_id.as_str(), own_id]) {
        let link = group_sandbox.join(dir).join(name);
        let linked = create_dir(&group_sandbox.join(dir), 0o700).and_then(|()| {
            // A task ID can be used again, once its first task has ended.
            let _ = fs::remove_file(&link);
            symlink(Path::new("../..").join(&spec.container_id), &link)
        });
        linked.map_err(|error| format!("cannot create {}: {error}", link.display()))?;
    }
    for (dir, target, _) in &spec.volumes {
        if let Ok(path) = dir.strip_prefix(&group_sandbox) {
            let created = create_shared_dir(&group_sandbox, path);
            created.map_err(|error| format!("volume at {target}: {}: {error}", path.display()))?;
        }
    }
    Ok(())
}

fn create_shared_dir(group_sandbox: &Path, path: &Path) -> io::Result<()> {
    // Tasks of a group launch concurrently, and the check and the creation are separate steps.
    static CREATING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _guard = CREATING.lock();
    let mut dir = group_sandbox.to_owned();
    let mut components = path.components().peekable();
    while let Some(name) = components.next() {
        dir.push(name);
        let is_last = components.peek().is_none();
        // Tasks can change everything in a shared directory, so a sibling marks it as one.
        let marker = dir.with_file_name(format!(".{}.shared", name.as_os_str().display()));
        if is_last && !dir.exists() {
            fs::write(&marker, "")?;
        }
        if marker.exists() != is_last {
            return Err(io::Error::other(
                "PARENT volumes of one executor must not be nested in each other",
            ));
        }
        create_dir(&dir, if is_last { SHARED_MODE } else { 0o700 })?;
    }
    Ok(())
}

/// Creates a directory with this mode, unless it exists.
fn create_dir(path: &Path, mode: u32) -> io::Result<()> {
    match fs::create_dir(path) {
        Ok(()) => fs::set_permissions(path, fs::Permissions::from_mode(mode)),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parent_volume(path: &str) -> wire::Volume {
        wire::Volume {
            mode: wire::volume::Mode::Rw as i32,
            container_path: "data".into(),
            source: Some(wire::volume::Source {
                sandbox_path: Some(wire::volume::source::SandboxPath {
                    r#type: Some(sandbox_path::Type::Parent as i32),
                    path: path.into(),
                }),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    fn resolve(path: &str) -> Result<(Vec<Mount>, Vec<wire::Volume>), String> {
        let executor_volume = wire::Volume {
            mode: wire::volume::Mode::Ro as i32,
            container_path: "host/certs".into(),
            host_path: Some("/etc/ssl".into()),
            ..Default::default()
        };
        let group = GroupContainer {
            container_id: "g".into(),
            info: Some(wire::ContainerInfo {
                volumes: vec![executor_volume],
                ..Default::default()
            }),
            resources: Vec::new(),
            ip_addresses: Vec::new(),
        };
        let mut container = wire::ContainerInfo {
            volumes: vec![parent_volume(path)],
            ..Default::default()
        };
        let mounts = resolve_parent_volumes(&mut container, &group, "/g".as_ref(), "/".as_ref())?;
        Ok((mounts, container.volumes))
    }

    #[test]
    fn parent_volume_is_a_shared_directory_or_the_executors_volume() {
        let shared = vec![("/g/volumes/a".into(), "data".into(), false)];
        assert_eq!(resolve("./volumes//a"), Ok((shared, Vec::new())));
        let (mounts, volumes) = resolve("host/certs").unwrap();
        assert_eq!(mounts, []);
        assert_eq!(volumes[0].host_path.as_deref(), Some("/etc/ssl"));
        assert_eq!(volumes[0].mode(), wire::volume::Mode::Ro);
        for path in ["", ".", "..", "/etc", "tasks/a", "host", "host/certs/a"] {
            let error = resolve(path).unwrap_err();
            assert!(error.contains("source.sandbox_path.path"), "{error}");
        }
    }

    #[test]
    fn shared_directories_do_not_nest() {
        let group = tempfile::tempdir().unwrap();
        let create = |path: &str| create_shared_dir(group.path(), path.as_ref()).is_ok();
        assert!(create("volumes/a") && create("volumes/a") && create("volumes/b"));
        assert!(!create("volumes/a/b") && !create("volumes"));
        assert!(!group.path().join("volumes/a/b").exists());
    }
}
