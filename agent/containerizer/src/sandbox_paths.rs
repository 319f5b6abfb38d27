//! Resolves sandbox paths as the task sees them, with persistent volumes at their container paths.
//!
//! Nothing is mounted in a sandbox on the host. Such a mount would require a privileged agent,
//! would outlive a killed one, and would expose the volume's data to whatever deletes or measures
//! the sandbox. A volume's mount point is therefore an empty directory on the host, and host-side
//! code must translate sandbox paths with [`SandboxView::resolve`]. This applies to Docker volumes
//! with a relative host path and to the `/files` endpoints. [`SandboxView::move_fetched_files`]
//! moves files that were fetched into a mount point to the volume.

use std::{
    ffi::OsString,
    path::{Component, Path, PathBuf},
};
use tepui_safe_fs::{SafeDir, SafeFsError};

/// Maximum number of symlinks followed in one path; the same as the kernel's limit.
const MAX_SYMLINKS: usize = 40;
/// Maximum path length; the same as the kernel's limit. It bounds the work, because every component
/// is checked on disk.
const MAX_PATH_BYTES: usize = 4096;

/// A persistent volume in the sandbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeMount {
    /// Path at which the task sees the volume: relative, without `.` or `..`.
    pub mount_point: PathBuf,
    /// The volume's directory on the host.
    pub host_dir: PathBuf,
    /// Whether the volume is read-only for the task.
    pub read_only: bool,
}

/// The host location of a sandbox path. It may not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedPath {
    /// The sandbox, or the host directory of a volume.
    pub root: PathBuf,
    /// Path relative to `root`, with symlinks resolved.
    pub relative: PathBuf,
    /// Whether the path is in a read-only volume.
    pub read_only: bool,
    /// Volumes mounted under this path, with mount points relative to it.
    pub nested_volumes: Vec<VolumeMount>,
}

impl ResolvedPath {
    /// Returns the location of `root` itself, which the task can write to.
    pub(crate) fn from_root(root: PathBuf) -> ResolvedPath {
        ResolvedPath {
            root,
            relative: PathBuf::new(),
            read_only: false,
            nested_volumes: Vec::new(),
        }
    }

    /// Returns the full host path, for mounting. Never open a file by this path: the task can
    /// replace any component with a symlink at any time.
    pub fn path(&self) -> PathBuf {
        if self.relative.as_os_str().is_empty() {
            // Joining an empty path would add a trailing slash.
            self.root.clone()
        } else {
            self.root.join(&self.relative)
        }
    }

    /// Creates a directory at this location, unless an entry already exists.
    ///
    /// # Errors
    /// The directory cannot be created. The message names the conflicting entry.
    pub fn ensure_dir(&self) -> Result<(), String> {
        let root = SafeDir::open(&self.root)?;
        if root.stat(&self.relative).is_err() {
            root.open_or_create_dir(&self.relative)?;
        }
        Ok(())
    }

    /// Creates an empty file at this location, unless an entry already exists.
    ///
    /// # Errors
    /// The file cannot be created. The message names the conflicting entry.
    pub(crate) fn ensure_file(&self) -> Result<(), String> {
        let root = SafeDir::open(&self.root)?;
        if root.stat(&self.relative).is_err() {
            root.create_file(&self.relative, 0o644)?;
        }
        Ok(())
    }
}

/// A sandbox and the persistent volumes in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SandboxView {
    sandbox: PathBuf,
    volumes: Vec<VolumeMount>,
}

/// Normalizes a relative path by removing `.`, `..` and repeated slashes. Returns `None` if the
/// path is absolute or escapes its base.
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
    /// Creates the view of a sandbox with its
    /// [`ContainerSpec::volumes`](crate::ContainerSpec::volumes). Volumes with an absolute
    /// container path are outside the sandbox, and are ignored.
    ///
    /// # Errors
    /// A container path escapes the sandbox or is the sandbox itself.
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

    /// Returns the host path of the sandbox.
    pub fn sandbox(&self) -> &Path {
        &self.sandbox
    }

    /// Returns the volumes in the sandbox.
    pub fn volumes(&self) -> &[VolumeMount] {
        &self.volumes
    }

    /// Resolves a relative sandbox path to its host location. Symlinks are followed as the task
    /// would follow them, provided that they stay in the sandbox. Blocks on disk I/O.
    ///
    /// # Errors
    /// The path is too long, escapes the sandbox, or has too many symlinks.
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
            let read_link = |root: SafeDir| SafeDir::read_link(&root, &resolved.relative);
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

    /// Maps a normalized sandbox path to its host location, without following symlinks.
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

    /// Creates the volumes' mount points, and moves any files that the fetcher put there into the
    /// volumes, which would otherwise hide them. Existing files of the same name are replaced. Must
    /// be called before the task starts. Blocks on disk I/O.
    ///
    /// # Errors
    /// The message names the volume and the conflicting entry.
    pub fn move_fetched_files(&self) -> Result<(), String> {
        // Handle nested volumes first; otherwise the outer volume would receive their files.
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

/// Returns the components of a path in reverse order.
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
