//! Builds a Docker container's mounts: the sandbox, persistent volumes and the task's own volumes.
//!
//! They are passed to the engine as structured `Mounts`. The `source:target:mode` string of
//! `docker run -v` cannot express a path with a colon, which task IDs, volume IDs and work
//! directories may contain.

use super::create_request::CreateRequest;
use crate::{
    blocking_io::MAX_MOUNTS,
    config::DockerConfig,
    sandbox_paths::{self, ResolvedPath, SandboxView},
    spec::ContainerSpec,
};
use bollard::models::{
    Mount, MountBindOptions, MountBindOptionsPropagationEnum as Propagation, MountType,
    MountVolumeOptions, MountVolumeOptionsDriverConfig,
};
use std::{fs, path::Path};
use tepui_model::wire::{
    self, MountPropagation,
    volume::{
        Mode,
        source::{Type, sandbox_path},
    },
};
use tepui_safe_fs::create_shared_dir;

/// Adds all mounts of a task, the sandbox first. Blocks on disk I/O to resolve symlinks in the
/// sandbox.
///
/// # Errors
/// Names the volume, the invalid field and what was expected.
pub(super) fn add_mounts(
    request: &mut CreateRequest,
    spec: &ContainerSpec,
    resolver: &SandboxView,
    config: &DockerConfig,
) -> Result<(), String> {
    let mounts = request.mounts();
    mounts.push(bind_mount(
        &spec.sandbox,
        config.sandbox_directory.clone(),
        false,
    ));
    for (dir, path, read_only) in &spec.volumes {
        mounts.push(bind_mount(dir, absolute_target(path, config)?, *read_only));
    }
    let driver = request.host_config().volume_driver.clone();
    for volume in spec.container.iter().flat_map(|it| &it.volumes) {
        let path = &volume.container_path;
        let volume_error = |it: String| format!("volume at {path}: {it}");
        let target_path = absolute_target(path, config)?;
        let mount = Mount {
            target: Some(target_path),
            read_only: Some(volume.mode() == Mode::Ro),
            ..Mount::default()
        };
        match parse_source(volume, driver.as_ref()).map_err(volume_error)? {
            MountSource::Host(source_path, propagation) => request.mounts().push(Mount {
                source: Some(source_path.to_owned()),
                ..host_bind_mount(mount, propagation)
            }),
            MountSource::Sandbox(source_path, propagation) => {
                if !path.starts_with('/') {
                    return Err(volume_error(format!(
                        "{source_path} is relative, too; host_path and container_path must not both be \
                         relative"
                    )));
                }
                let mount = host_bind_mount(mount, propagation);
                mount_sandbox_path(request, resolver, source_path, mount).map_err(volume_error)?;
            }
            MountSource::Named(name, options) => request.mounts().push(Mount {
                source: Some(name.to_owned()),
                typ: Some(MountType::VOLUME),
                volume_options: options.map(|it| MountVolumeOptions {
                    driver_config: Some(it),
                    ..Default::default()
                }),
                ..mount
            }),
        }
    }
    Ok(())
}

/// Makes `mount` a bind mount whose source is created if it is missing.
fn host_bind_mount(mount: Mount, propagation: Option<Propagation>) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        bind_options: Some(MountBindOptions {
            propagation,
            create_mountpoint: Some(true),
            ..Default::default()
        }),
        ..mount
    }
}

/// Bind-mounts a sandbox path as the task sees it, including the persistent volumes nested in it.
///
/// # Errors
/// Fails if the path escapes the sandbox or the nested mounts exceed [`MAX_MOUNTS`].
pub(super) fn mount_sandbox_path(
    request: &mut CreateRequest,
    resolver: &SandboxView,
    path: &str,
    mount: Mount,
) -> Result<(), String> {
    let location = resolver.resolve(path)?;
    let read_only = mount.read_only == Some(true);
    let target_path = mount.target.clone().unwrap_or_default();
    let target_path = target_path.trim_end_matches('/');
    let mount_count = request.nested_mounts.len() + location.nested_volumes.len();
    if mount_count > MAX_MOUNTS {
        return Err(format!(
            "too many mounts: {mount_count} including nested volumes, expected at most \
             {MAX_MOUNTS}"
        ));
    }
    for nested in &location.nested_volumes {
        let target = format!("{target_path}/{}", nested.mount_point.display());
        let inner = bind_mount(&nested.host_dir, target, read_only || nested.read_only);
        request.nested_mounts.push(inner);
    }
    request.mounts().push(Mount {
        source: Some(location.path().to_string_lossy().into_owned()),
        read_only: Some(read_only || location.read_only),
        ..mount
    });
    request.sandbox_sources.push(location);
    Ok(())
}

/// The source of a volume.
enum MountSource<'a> {
    /// An absolute path on the host.
    Host(&'a str, Option<Propagation>),
    /// A path relative to the sandbox.
    Sandbox(&'a str, Option<Propagation>),
    /// A named Docker volume.
    Named(&'a str, Option<MountVolumeOptionsDriverConfig>),
}

// Deprecated in the protobuf, but frameworks still send it.
#[allow(deprecated)]
fn parse_source<'a>(
    volume: &'a wire::Volume,
    driver: Option<&String>,
) -> Result<MountSource<'a>, String> {
    if volume.image.is_some() {
        return Err(
            "image is not supported: Docker tasks can mount only host paths and volumes".into(),
        );
    }
    let host = |path: &'a str, propagation| {
        if path.starts_with('/') {
            MountSource::Host(path, propagation)
        } else {
            MountSource::Sandbox(path, propagation)
        }
    };
    let source = match (&volume.host_path, &volume.source) {
        (Some(_), Some(_)) => {
            return Err("host_path and source must not both be given".into());
        }
        (None, None) => return Err("host_path or source must be given".into()),
        // With a volume driver, a relative path is a volume name.
        (Some(path), None) => {
            return Ok(match driver {
                Some(driver) if !path.starts_with('/') => named_volume(path, Some(driver), None),
                _ => host(path, None),
            });
        }
        (None, Some(source)) => source,
    };
    match source.r#type() {
        Type::HostPath => {
            let it = source
                .host_path
                .as_ref()
                .ok_or("source.host_path is missing")?;
            let propagation = match it.mount_propagation.as_ref().map(MountPropagation::mode) {
                None | Some(wire::mount_propagation::Mode::Unknown) => None,
                Some(wire::mount_propagation::Mode::HostToContainer) => Some(Propagation::RSLAVE),
                Some(wire::mount_propagation::Mode::Bidirectional) => Some(Propagation::RSHARED),
            };
            Ok(host(&it.path, propagation))
        }
        Type::DockerVolume => {
            let it = source
                .docker_volume
                .as_ref()
                .ok_or("source.docker_volume is missing")?;
            let driver = it.driver.as_ref().or(driver);
            // As in `docker run -v`, a name that starts with `/` is a host path.
            if it.name.starts_with('/') {
                Ok(host(&it.name, None))
            } else {
                Ok(named_volume(&it.name, driver, it.driver_options.as_ref()))
            }
        }
        Type::SandboxPath => {
            let it = source
                .sandbox_path
                .as_ref()
                .ok_or("source.sandbox_path is missing")?;
            if it.r#type() == sandbox_path::Type::Parent {
                return Err(
                    "source.sandbox_path.type PARENT needs a parent container, which a Docker \
                     task does not have: use SELF"
                        .into(),
                );
            }
            if it.path.starts_with('/') {
                return Err("source.sandbox_path.path must be relative".into());
            }
            Ok(MountSource::Sandbox(&it.path, None))
        }
        other => Err(format!(
            "source.type {} is not supported for Docker tasks: use HOST_PATH, SANDBOX_PATH or \
             DOCKER_VOLUME",
            other.as_str_name()
        )),
    }
}

fn named_volume<'a>(
    name: &'a str,
    driver: Option<&String>,
    options: Option<&wire::Parameters>,
) -> MountSource<'a> {
    let options = options.map(|all| {
        let pairs = all.parameter.iter();
        pairs.map(|it| (it.key.clone(), it.value.clone())).collect()
    });
    let config = (driver.is_some() || options.is_some()).then(|| MountVolumeOptionsDriverConfig {
        name: driver.cloned(),
        options,
    });
    MountSource::Named(name, config)
}

fn bind_mount(source: &Path, target: String, read_only: bool) -> Mount {
    Mount {
        target: Some(target),
        source: Some(source.to_string_lossy().into_owned()),
        typ: Some(MountType::BIND),
        read_only: Some(read_only),
        ..Mount::default()
    }
}

/// Returns the absolute path of a mount target. A relative path is resolved against the container's
/// sandbox directory.
fn absolute_target(path: &str, config: &DockerConfig) -> Result<String, String> {
    if path.starts_with('/') {
        return Ok(path.to_owned());
    }
    let relative =
        sandbox_paths::normalize(Path::new(path)).filter(|it| !it.as_os_str().is_empty());
    let relative = relative.ok_or_else(|| {
        format!("volume at {path:?}: container_path must be a path inside the sandbox")
    })?;
    Ok(format!(
        "{}/{}",
        config.sandbox_directory,
        relative.display()
    ))
}

/// Creates missing host directories that are to be mounted, as `docker run -v` does. Those in the
/// sandbox belong to its owner, whereas newer engines would create them as root. A failure outside
/// the sandbox is left to the engine, which has more access than an unprivileged agent and reports
/// the missing path.
///
/// # Errors
/// Fails if a directory in the sandbox cannot be created, naming the conflicting entry.
pub(super) fn create_missing_sources(
    request: &mut CreateRequest,
    locations: &[ResolvedPath],
) -> Result<(), String> {
    for mount in request.mounts() {
        let should_create = mount.bind_options.as_ref();
        let should_create = should_create.is_some_and(|it| it.create_mountpoint == Some(true));
        let Some(path) = mount
            .source
            .as_ref()
            .filter(|_| should_create)
            .map(Path::new)
        else {
            continue;
        };
        if let Some(location) = locations.iter().find(|it| it.path() == path) {
            let created = location.ensure_dir();
            created.map_err(|error| format!("volume {}: {error}", path.display()))?;
            continue;
        }
        if fs::symlink_metadata(path).is_ok() {
            continue;
        }
        if let Err(error) = create_shared_dir(path) {
            tracing::debug!(path = %path.display(), %error, "failed to create the volume's host directory");
        }
    }
    Ok(())
}
