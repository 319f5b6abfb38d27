//! Volumes of process tasks: bind mounts in the task's mount namespace, or symlinks in the sandbox
//! if mount namespaces are unavailable.

use super::{LaunchError, protocol::SpecWriter};
use crate::{
    blocking_io::{MAX_MOUNTS, run_blocking_with_timeout},
    images::{ImageContext, image_of},
    mpi::SANDBOX_ALIAS,
    sandbox_paths::{self, ResolvedPath, SandboxView},
    spec::ContainerSpec,
};
use std::{
    fs,
    path::{Path, PathBuf},
};
use tepui_model::wire;
use tepui_safe_fs::{SafeDir, create_shared_dir};

/// A bind mount of a directory or file.
struct BindMount {
    from: PathBuf,
    to: PathBuf,
    is_dir: bool,
    read_only: bool,
}

/// The source of a volume.
enum VolumeSource {
    /// A host path, configured by the operator or named by the framework.
    Host(PathBuf),
    /// A path in the sandbox or in a persistent volume, which the task can modify.
    Sandbox(ResolvedPath),
}

impl VolumeSource {
    fn path(&self) -> PathBuf {
        match self {
            VolumeSource::Host(path) => path.clone(),
            VolumeSource::Sandbox(resolved) => resolved.path(),
        }
    }

    fn is_dir(&self) -> Result<bool, LaunchError> {
        let is_dir = match self {
            VolumeSource::Host(path) => fs::metadata(path).map(|it| it.is_dir()),
            VolumeSource::Sandbox(it) => SafeDir::open(&it.root)
                .and_then(|root| root.is_dir(&it.relative))
                .map_err(Into::into),
        };
        is_dir.map_err(|error| volume_error(&self.path(), &error))
    }
}

/// Returns whether a volume of the task comes from or goes to `/sys`.
pub(super) fn mounts_sys(spec: &ContainerSpec) -> bool {
    let mut volumes = spec.container.iter().flat_map(|it| &it.volumes);
    volumes.any(|volume| {
        let source = volume.source.as_ref().and_then(|it| it.host_path.as_ref());
        let paths = [volume.host_path(), &volume.container_path].into_iter();
        let mut paths = paths
            .chain(source.map(|it| it.path.as_str()))
            .map(Path::new);
        // A volume of the root directory contains `/sys`.
        paths.any(|it| it.starts_with("/sys") || it == Path::new("/"))
    })
}

/// Writes all volumes of the task to the spec. Disk access runs on a blocking thread, so an
/// unresponsive disk does not delay other tasks.
pub(super) async fn put_volumes(
    mut out: SpecWriter,
    spec: &ContainerSpec,
    mount_namespace: bool,
    image: Option<&ImageContext>,
) -> Result<SpecWriter, LaunchError> {
    let in_image = image.map(|it| PathBuf::from(&it.sandbox));
    let container = spec.container.as_ref();
    if spec.volumes.is_empty() && container.is_none_or(|it| it.volumes.is_empty()) {
        put_volumes_blocking(&mut out, spec, mount_namespace, in_image)?;
        return Ok(out);
    }
    let spec = spec.clone();
    let put =
        move || put_volumes_blocking(&mut out, &spec, mount_namespace, in_image).map(|()| out);
    run_blocking_with_timeout(put)
        .await
        .unwrap_or_else(|error| Err(LaunchError::runtime(error)))
}

fn put_volumes_blocking(
    out: &mut SpecWriter,
    spec: &ContainerSpec,
    mount_namespace: bool,
    sandbox_in_image: Option<PathBuf>,
) -> Result<(), LaunchError> {
    let mut binds = Vec::new();
    collect_binds(&mut binds, spec, mount_namespace)?;
    if binds.len() > MAX_MOUNTS {
        return Err(LaunchError::invalid(format!(
            "the task's volumes require {} mounts, including nested ones: expected at most \
             {MAX_MOUNTS}",
            binds.len()
        )));
    }
    if let Some(sandbox) = sandbox_in_image {
        for bind in &mut binds {
            if let Ok(relative) = bind.to.strip_prefix(&spec.sandbox) {
                bind.to = sandbox.join(relative);
            }
        }
        let bind = BindMount {
            from: spec.sandbox.clone(),
            to: sandbox,
            is_dir: true,
            read_only: false,
        };
        binds.insert(0, bind);
    }
    // Mount outer volumes first; otherwise they would hide the nested ones. The sandbox's alias
    // comes last, so that it includes them.
    binds.sort_by_key(|it| {
        (
            it.to == Path::new(SANDBOX_ALIAS),
            it.to.components().count(),
        )
    });
    for dir in task_writable_dirs(spec) {
        out.put("beneath", dir);
    }
    for (index, bind) in binds.iter().enumerate() {
        let path_in_outer = |outer: &BindMount| {
            let relative = bind.to.strip_prefix(&outer.to).ok()?;
            (relative != Path::new("")).then(|| outer.from.join(relative))
        };
        if let Some(mount_point) = binds[..index].iter().rev().find_map(path_in_outer)
            && !ensure_mount_point(spec, &mount_point, bind.is_dir)?
            // In an image, the shim creates it.
            && image_of(spec).is_none()
        {
            let (to, mount_point) = (bind.to.display(), mount_point.display());
            return Err(LaunchError::invalid(format!(
                "volume at {to}: it is nested in another volume, so the mount point \
                 {mount_point} must exist"
            )));
        }
        out.put("bind", if bind.read_only { "ro" } else { "rw" })
            .put("from", &bind.from)
            .put("to", &bind.to);
    }
    Ok(())
}

fn collect_binds(
    binds: &mut Vec<BindMount>,
    spec: &ContainerSpec,
    mount_namespace: bool,
) -> Result<(), LaunchError> {
    for (host, container, read_only) in &spec.volumes {
        let source = VolumeSource::Host(host.clone());
        add_volume(binds, spec, mount_namespace, &source, container, *read_only)?;
    }
    let Some(container) = &spec.container else {
        return Ok(());
    };
    let view = SandboxView::new(&spec.sandbox, &spec.volumes).map_err(LaunchError::invalid)?;
    for volume in &container.volumes {
        let host = host_path(volume).ok_or_else(|| {
            LaunchError::invalid(format!(
                "volume at {}: process tasks support only host path and sandbox path volumes",
                volume.container_path
            ))
        })?;
        let mut read_only = volume.mode() == wire::volume::Mode::Ro;
        let mut nested = Vec::new();
        let source = if Path::new(host).is_absolute() {
            // As in the Docker engine. A host path in an image already amounts to root, unless it
            // is in a team's directory, where this could follow the team's links.
            if image_of(spec).is_some() && spec.host_dirs.is_empty() && !Path::new(host).exists() {
                create_shared_dir(host.as_ref()).map_err(|it| volume_error(host.as_ref(), &it))?;
            }
            VolumeSource::Host(host.into())
        } else {
            // A relative host path refers to the sandbox, and is created there if necessary.
            let mut resolved = view.resolve(host).map_err(LaunchError::invalid)?;
            let created = resolved.ensure_dir();
            created.map_err(|error| volume_error(&resolved.path(), &error))?;
            read_only |= resolved.read_only;
            nested = std::mem::take(&mut resolved.nested_volumes);
            VolumeSource::Sandbox(resolved)
        };
        let path = &volume.container_path;
        add_volume(binds, spec, mount_namespace, &source, path, read_only)?;
        if binds.len() > MAX_MOUNTS {
            return Ok(());
        }
        // Without a mount namespace, the directory already contains symlinks to the nested volumes.
        for it in nested.iter().filter(|_| mount_namespace) {
            let target = spec.sandbox.join(path).join(&it.mount_point);
            binds.push(BindMount {
                from: it.host_dir.clone(),
                to: target,
                is_dir: true,
                read_only: read_only || it.read_only,
            });
        }
    }
    Ok(())
}

/// Returns the source path of a volume. A relative path is relative to the sandbox.
fn host_path(volume: &wire::Volume) -> Option<&str> {
    volume.host_path.as_deref().or_else(|| {
        let source = volume.source.as_ref()?;
        let host = source.host_path.as_ref().map(|it| &it.path);
        let sandbox = source.sandbox_path.as_ref().map(|it| &it.path);
        host.or(sandbox).map(String::as_str)
    })
}

fn add_volume(
    binds: &mut Vec<BindMount>,
    spec: &ContainerSpec,
    mount_namespace: bool,
    source: &VolumeSource,
    container_path: &str,
    read_only: bool,
) -> Result<(), LaunchError> {
    let is_dir = source.is_dir()?;
    let is_relative = !Path::new(container_path).is_absolute();
    let target = if is_relative {
        path_in_sandbox(&spec.sandbox, container_path)?
    } else {
        ResolvedPath::from_root(PathBuf::from(container_path))
    };
    let to = target.path();
    if mount_namespace {
        if is_relative {
            let created = if is_dir {
                target.ensure_dir()
            } else {
                target.ensure_file()
            };
            created.map_err(|error| volume_error(&to, &error))?;
        } else if image_of(spec).is_none() && !to.exists() {
            return Err(LaunchError::invalid(format!(
                "volume at {container_path}: an absolute container_path must already exist on \
                 the agent's host"
            )));
        }
        binds.push(BindMount {
            from: source.path(),
            to,
            is_dir,
            read_only,
        });
        return Ok(());
    }
    if !is_relative || read_only {
        return Err(LaunchError::invalid(format!(
            "volume at {container_path}: absolute-path and read-only volumes of process tasks \
             require mount namespaces, which are unavailable on this agent"
        )));
    }
    // The symlink replaces an empty directory. A non-empty one is an error: it would hide the
    // volume, and the task would write outside it.
    SafeDir::open(&spec.sandbox)
        .and_then(|it| it.symlink(Path::new(container_path), &source.path()))
        .map_err(|error| volume_error(&to, &error))
}

/// Returns the location of a relative path in the sandbox, or an error if the path is empty or
/// escapes it.
fn path_in_sandbox(sandbox: &Path, path: &str) -> Result<ResolvedPath, LaunchError> {
    match sandbox_paths::normalize(Path::new(path)).filter(|_| !path.is_empty()) {
        Some(relative) => Ok(ResolvedPath {
            relative,
            ..ResolvedPath::from_root(sandbox.to_owned())
        }),
        None => Err(LaunchError::invalid(format!(
            "volume path {path:?} must stay inside the sandbox"
        ))),
    }
}

/// Returns the directories that the task can write to, and where it can create symlinks at any
/// time.
fn task_writable_dirs(spec: &ContainerSpec) -> impl Iterator<Item = &PathBuf> {
    let volumes = spec.volumes.iter().map(|(dir, ..)| dir);
    volumes.chain(&spec.host_dirs).chain([&spec.sandbox])
}

/// Creates a missing mount point if it is in the sandbox or in a persistent volume. Returns whether
/// the path exists.
fn ensure_mount_point(
    spec: &ContainerSpec,
    path: &Path,
    is_dir: bool,
) -> Result<bool, LaunchError> {
    let resolved = task_writable_dirs(spec).find_map(|it| Some((it, path.strip_prefix(it).ok()?)));
    let Some((root, relative)) = resolved else {
        return Ok(path.exists());
    };
    let resolved = ResolvedPath {
        relative: relative.to_owned(),
        ..ResolvedPath::from_root(root.clone())
    };
    let created = if is_dir {
        resolved.ensure_dir()
    } else {
        resolved.ensure_file()
    };
    created
        .map_err(|error| volume_error(path, &error))
        .map(|()| true)
}

fn volume_error(path: &Path, error: &dyn std::fmt::Display) -> LaunchError {
    LaunchError::runtime(format!("volume {}: {error}", path.display()))
}
