//! Everything that is mounted into a container: the sandbox, persistent volumes, and the task's
//! own volumes.
//!
//! They are given to the engine as structures. The `source:target:mode` text of `docker run -v`
//! cannot say a path with a colon, and task ids, volume ids and work directories may have one.

use super::create_request::Creation;
use crate::{
    config::DockerConfig,
    blocking_io::MAX_MOUNTS,
    spec::ContainerSpec,
    sandbox_paths::{self, Place, View},
};
use bollard::models::{
    Mount, MountBindOptions, MountBindOptionsPropagationEnum as Propagation, MountType,
    MountVolumeOptions, MountVolumeOptionsDriverConfig,
};
use std::{fs, path::Path};
use tepui_beneath::shared_folder;
use tepui_model::wire::{
    self, MountPropagation,
    volume::{
        Mode,
        source::{Type, sandbox_path},
    },
};

/// Mounts everything of a task, the sandbox first. Follows links in the sandbox, so it reads the
/// disk.
///
/// # Errors
/// Names the volume, its field, and what would be right.
pub(super) fn mount(
    creation: &mut Creation,
    spec: &ContainerSpec,
    view: &View,
    config: &DockerConfig,
) -> Result<(), String> {
    let mounts = creation.mounts();
    mounts.push(bind(&spec.sandbox, config.sandbox_directory.clone(), false));
    for (folder, path, read_only) in &spec.volumes {
        mounts.push(bind(folder, target(path, config)?, *read_only));
    }
    let driver = creation.host().volume_driver.clone();
    for volume in spec.container.iter().flat_map(|it| &it.volumes) {
        let path = &volume.container_path;
        let named = |it: String| format!("volume at {path}: {it}");
        let at = target(path, config)?;
        let mount = Mount {
            target: Some(at),
            read_only: Some(volume.mode() == Mode::Ro),
            ..Mount::default()
        };
        match source(volume, driver.as_ref()).map_err(named)? {
            Source::Host(from, propagation) => creation.mounts().push(Mount {
                source: Some(from.to_owned()),
                ..of_host(mount, propagation)
            }),
            Source::Sandbox(from, propagation) => {
                if !path.starts_with('/') {
                    return Err(named(format!(
                        "{from} is relative, too; host_path and container_path must not both be \
                         relative"
                    )));
                }
                let mount = of_host(mount, propagation);
                through_sandbox(creation, view, from, mount).map_err(named)?;
            }
            Source::Named(name, options) => creation.mounts().push(Mount {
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

/// A bind mount whose source comes into being when it is missing.
fn of_host(mount: Mount, propagation: Option<Propagation>) -> Mount {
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

/// Mounts a path of the sandbox once more, as the task sees it there: with its persistent
/// volumes.
///
/// # Errors
/// A path that leaves the sandbox.
pub(super) fn through_sandbox(
    creation: &mut Creation,
    view: &View,
    path: &str,
    mount: Mount,
) -> Result<(), String> {
    let place = view.resolve(path)?;
    let read_only = mount.read_only == Some(true);
    let at = mount.target.clone().unwrap_or_default();
    let at = at.trim_end_matches('/');
    let length = creation.implied.len() + place.within.len();
    if length > MAX_MOUNTS {
        return Err(format!(
            "with the volumes within one another there are {length} mounts: expected at most {MAX_MOUNTS}"
        ));
    }
    for it in &place.within {
        let target = format!("{at}/{}", it.at.display());
        let inner = bind(&it.folder, target, read_only || it.read_only);
        creation.implied.push(inner);
    }
    creation.mounts().push(Mount {
        source: Some(place.path().to_string_lossy().into_owned()),
        read_only: Some(read_only || place.read_only),
        ..mount
    });
    creation.places.push(place);
    Ok(())
}

/// Where a volume comes from.
enum Source<'a> {
    /// An absolute path of the host.
    Host(&'a str, Option<Propagation>),
    /// A path below the sandbox.
    Sandbox(&'a str, Option<Propagation>),
    /// A volume of the engine, by its name.
    Named(&'a str, Option<MountVolumeOptionsDriverConfig>),
}

// Deprecated in the messages, still what frameworks send.
#[allow(deprecated)]
fn source<'a>(volume: &'a wire::Volume, driver: Option<&String>) -> Result<Source<'a>, String> {
    if volume.image.is_some() {
        return Err("image is not supported: Docker mounts folders and volumes, no images".into());
    }
    let host = |path: &'a str, propagation| match path.starts_with('/') {
        true => Source::Host(path, propagation),
        false => Source::Sandbox(path, propagation),
    };
    let source = match (&volume.host_path, &volume.source) {
        (Some(_), Some(_)) => {
            return Err("host_path and source must not both be given".into());
        }
        (None, None) => return Err("host_path or source must be given".into()),
        // With a driver a relative path is the name of a volume.
        (Some(path), None) => {
            return Ok(match driver {
                Some(driver) if !path.starts_with('/') => named(path, Some(driver), None),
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
            // As `docker run -v` reads it.
            match it.name.starts_with('/') {
                true => Ok(host(&it.name, None)),
                false => Ok(named(&it.name, driver, it.driver_options.as_ref())),
            }
        }
        Type::SandboxPath => {
            let it = source
                .sandbox_path
                .as_ref()
                .ok_or("source.sandbox_path is missing")?;
            if it.r#type() == sandbox_path::Type::Parent {
                return Err(
                    "source.sandbox_path.type PARENT needs a parent container, which a \
                            Docker task has not: use SELF"
                        .into(),
                );
            }
            if it.path.starts_with('/') {
                return Err("source.sandbox_path.path must be relative".into());
            }
            Ok(Source::Sandbox(&it.path, None))
        }
        other => Err(format!(
            "source.type {} is not supported for Docker tasks: use HOST_PATH, SANDBOX_PATH or \
             DOCKER_VOLUME",
            other.as_str_name()
        )),
    }
}

fn named<'a>(
    name: &'a str,
    driver: Option<&String>,
    options: Option<&wire::Parameters>,
) -> Source<'a> {
    let options = options.map(|all| {
        let pairs = all.parameter.iter();
        pairs.map(|it| (it.key.clone(), it.value.clone())).collect()
    });
    let config = (driver.is_some() || options.is_some()).then(|| MountVolumeOptionsDriverConfig {
        name: driver.cloned(),
        options,
    });
    Source::Named(name, config)
}

fn bind(source: &Path, target: String, read_only: bool) -> Mount {
    Mount {
        target: Some(target),
        source: Some(source.to_string_lossy().into_owned()),
        typ: Some(MountType::BIND),
        read_only: Some(read_only),
        ..Mount::default()
    }
}

/// A container path as the container has it: relative ones are below the sandbox.
fn target(path: &str, config: &DockerConfig) -> Result<String, String> {
    if path.starts_with('/') {
        return Ok(path.to_owned());
    }
    let below = sandbox_paths::normal(Path::new(path)).filter(|it| !it.as_os_str().is_empty());
    let below = below.ok_or_else(|| {
        format!("volume at {path:?}: container_path must name a place inside the sandbox")
    })?;
    Ok(format!("{}/{}", config.sandbox_directory, below.display()))
}

/// Makes the folders of the host that are to be mounted and are missing, as `docker run -v` does;
/// in the sandbox they belong to its owner. Newer engines would make them, too, all as root's.
/// What cannot be made elsewhere is left to the engine, which sees more of the machine than an
/// agent that is not root's, and names what is missing.
///
/// # Errors
/// Names what is in the way in the sandbox.
pub(super) fn make_missing(creation: &mut Creation, places: &[Place]) -> Result<(), String> {
    for mount in creation.mounts() {
        let wanted = mount.bind_options.as_ref();
        let wanted = wanted.is_some_and(|it| it.create_mountpoint == Some(true));
        let Some(path) = mount.source.as_ref().filter(|_| wanted).map(Path::new) else {
            continue;
        };
        if let Some(place) = places.iter().find(|it| it.path() == path) {
            let made = place.make();
            made.map_err(|error| format!("volume {}: {error}", path.display()))?;
            continue;
        }
        if fs::symlink_metadata(path).is_ok() {
            continue;
        }
        if let Err(error) = shared_folder(path) {
            tracing::debug!(path = %path.display(), %error, "cannot make the folder of a volume");
        }
    }
    Ok(())
}
