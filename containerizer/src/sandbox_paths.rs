//! The sandbox as its task sees it: with its persistent volumes where their container paths are.
//!
//! On the host nothing is mounted into a sandbox. A mount there would need a privileged agent,
//! outlive one that was killed, and lead whoever deletes or measures the sandbox into the data.
//! So a volume's place in the sandbox is an empty folder on the host, and everybody who reaches
//! for a path of the sandbox from there asks [`View::resolve`] where it really is: Docker volumes
//! with a relative host path, and the paths below `/files`. What was fetched into that place is
//! brought to the volume by [`View::settle`].

use std::{
    ffi::OsString,
    path::{Component, Path, PathBuf},
};
use tepui_beneath::{SafeDir, SafeFsError};

/// Links that are followed in one path, as many as the kernel follows.
const MAX_SYMLINKS: usize = 40;
/// Bytes of a path, as many as the kernel takes. Each of its folders is looked at.
const MAX_PATH_BYTES: usize = 4096;

/// A persistent volume in the sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeMount {
    /// Where it is seen: relative, without `.` and `..`.
    pub mount_point: PathBuf,
    /// Its folder on the host.
    pub host_dir: PathBuf,
    /// The task may not write to it.
    pub read_only: bool,
}

/// Where a path of the sandbox really is. Need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedPath {
    /// The sandbox, or the folder of a volume.
    pub root: PathBuf,
    /// From there, without links.
    pub relative: PathBuf,
    /// It is in a volume that the task may not write to.
    pub read_only: bool,
    /// Volumes that are seen below it, each `at` relative to it.
    pub nested_volumes: Vec<VolumeMount>,
}

impl ResolvedPath {
    /// A folder that the task may write to.
    pub(crate) fn from_root(root: PathBuf) -> ResolvedPath {
        ResolvedPath {
            root,
            relative: PathBuf::new(),
            read_only: false,
            nested_volumes: Vec::new(),
        }
    }

    /// On the host, for those who mount it. Nothing is opened by this name: the task may put a link
    /// into it at any moment.
    pub fn path(&self) -> PathBuf {
        match self.relative.as_os_str().is_empty() {
            // Joining an empty path would add a slash.
            true => self.root.clone(),
            false => self.root.join(&self.relative),
        }
    }

    /// Makes it a folder, unless something is there.
    ///
    /// # Errors
    /// Names what is in the way.
    pub fn ensure_dir(&self) -> Result<(), String> {
        let root = SafeDir::open(&self.root)?;
        if root.stat(&self.relative).is_err() {
            root.open_or_create_dir(&self.relative)?;
        }
        Ok(())
    }

    /// Makes it an empty file, unless something is there.
    ///
    /// # Errors
    /// Names what is in the way.
    pub(crate) fn ensure_file(&self) -> Result<(), String> {
        let root = SafeDir::open(&self.root)?;
        if root.stat(&self.relative).is_err() {
            root.create_file(&self.relative, 0o644)?;
        }
        Ok(())
    }
}

/// A sandbox with its volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SandboxView {
    sandbox: PathBuf,
    volumes: Vec<VolumeMount>,
}

/// A relative path without `.`, `..` and doubled slashes; `None` when it leads up and out, or is
/// absolute.
pub fn normalize(path: &Path) -> Option<PathBuf> {
    let mut normalized = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => normalized.push(name),
            Component::CurDir => {}
            Component::ParentDir if normalized.pop() => {}
            _ => return None,
        }
    }
    Some(normalized)
}

impl SandboxView {
    /// Of a sandbox with [`ContainerSpec::volumes`](crate::ContainerSpec::volumes). Those with an
    /// absolute container path are not in the sandbox.
    ///
    /// # Errors
    /// A container path that leaves the sandbox or is the sandbox itself.
    pub fn new(sandbox: &Path, volumes: &[(PathBuf, String, bool)]) -> Result<SandboxView, String> {
        let mut mounts = Vec::new();
        for (host_dir, path, read_only) in volumes {
            if path.starts_with('/') {
                continue;
            }
            let mount_point = normalize(Path::new(path)).filter(|it| !it.as_os_str().is_empty());
            mounts.push(VolumeMount {
                mount_point: mount_point.ok_or_else(|| {
                    format!(
                        "persistent volume at {path:?}: container_path must be a path inside the \
                         sandbox"
                    )
                })?,
                host_dir: host_dir.clone(),
                read_only: *read_only,
            });
        }
        Ok(SandboxView {
            sandbox: sandbox.to_owned(),
            volumes: mounts,
        })
    }

    /// The sandbox on the host.
    pub fn sandbox(&self) -> &Path {
        &self.sandbox
    }

    /// The volumes in the sandbox.
    pub fn volumes(&self) -> &[VolumeMount] {
        &self.volumes
    }

    /// Where a relative path of the sandbox is on the host. Links are followed as the task would
    /// follow them, as far as they stay in the sandbox. Reads the disk.
    ///
    /// # Errors
    /// A path that leaves the sandbox, or links without end.
    pub fn resolve(&self, path: &str) -> Result<ResolvedPath, String> {
        if path.len() > MAX_PATH_BYTES {
            let length = path.len();
            return Err(format!(
                "a path may have at most {MAX_PATH_BYTES} bytes, not {length}"
            ));
        }
        let escape_error = || format!("{path:?} must stay inside the sandbox");
        let mut symlink_count = 0;
        let mut current = PathBuf::new();
        let mut pending: Vec<OsString> = reversed_components(Path::new(path));
        while let Some(part) = pending.pop() {
            if part == ".." {
                if !current.pop() {
                    return Err(escape_error());
                }
                continue;
            }
            current.push(&part);
            let is_volume = self.volumes.iter().any(|it| it.mount_point == current);
            let resolved = self.to_host_path(&current);
            let read_link = |root: SafeDir| root.read_link(&resolved.relative);
            let target = SafeDir::open(&resolved.root).ok().and_then(read_link);
            let Some(target) = target.filter(|_| !is_volume) else {
                continue;
            };
            symlink_count += 1;
            if symlink_count > MAX_SYMLINKS {
                return Err(format!("{path:?} has too many levels of symbolic links"));
            }
            current.pop();
            let target = match target.strip_prefix(&self.sandbox) {
                Ok(relative) => {
                    current.clear();
                    relative.to_owned()
                }
                Err(_) if target.is_absolute() => {
                    let (part, target) = (part.display(), target.display());
                    return Err(format!("{}: {part} is a link to {target}", escape_error()));
                }
                Err(_) => target,
            };
            pending.extend(reversed_components(&target));
        }
        let nested = self.volumes.iter().filter(|it| it.mount_point != current);
        let nested = nested.filter_map(|it| {
            Some(VolumeMount {
                mount_point: it.mount_point.strip_prefix(&current).ok()?.to_owned(),
                ..it.clone()
            })
        });
        Ok(ResolvedPath {
            nested_volumes: nested.collect(),
            ..self.to_host_path(&current)
        })
    }

    /// The place on the host of a normal path.
    fn to_host_path(&self, path: &Path) -> ResolvedPath {
        let volume = self
            .volumes
            .iter()
            .filter(|it| path.starts_with(&it.mount_point));
        let volume = volume.max_by_key(|it| it.mount_point.components().count());
        let (root, relative, read_only) = match volume {
            Some(it) => (
                &it.host_dir,
                path.strip_prefix(&it.mount_point),
                it.read_only,
            ),
            None => (&self.sandbox, Ok(path), false),
        };
        ResolvedPath {
            relative: relative.unwrap_or(path).to_owned(),
            read_only,
            ..ResolvedPath::from_root(root.clone())
        }
    }

    /// Makes the folders that the volumes cover, and moves into each volume what the fetcher has
    /// put in its place: it would be covered otherwise. Files of the same name are replaced. To be
    /// called before the task starts. Blocks.
    ///
    /// # Errors
    /// Names the volume, and what is in the way.
    pub fn move_fetched_files(&self) -> Result<(), String> {
        // Those within another volume first, or the outer one would take what is theirs.
        let mut inner_first: Vec<&VolumeMount> = self.volumes.iter().collect();
        inner_first.sort_by_key(|it| std::cmp::Reverse(it.mount_point.components().count()));
        for volume in inner_first {
            let mount_point = volume.mount_point.display();
            let volume_error =
                |error: SafeFsError| format!("persistent volume at {mount_point}: {error}");
            let sandbox = SafeDir::open(&self.sandbox).map_err(volume_error)?;
            let mount_dir = sandbox
                .open_or_create_dir(&volume.mount_point)
                .map_err(volume_error)?;
            if volume.read_only {
                continue;
            }
            let host_dir = volume.host_dir.display();
            let target = SafeDir::open(&volume.host_dir).map_err(|error| {
                format!("persistent volume at {mount_point}: {host_dir}: {error}")
            })?;
            mount_dir.move_into(&target).map_err(volume_error)?;
        }
        Ok(())
    }
}

/// The parts of a path, the last one first.
fn reversed_components(path: &Path) -> Vec<OsString> {
    let components = path.components().filter_map(|it| match it {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some("..".into()),
        _ => None,
    });
    let mut components: Vec<OsString> = components.collect();
    components.reverse();
    components
}

#[cfg(test)]
#[path = "sandbox_paths_tests.rs"]
mod tests;
