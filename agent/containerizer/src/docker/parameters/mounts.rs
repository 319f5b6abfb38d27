//! The `mount`, `volume` and `tmpfs` parameters.

use super::{CreateRequest, ParameterFiles, values};
use crate::docker::volumes;
use bollard::models::{
    Mount, MountBindOptions, MountBindOptionsPropagationEnum as Propagation, MountImageOptions,
    MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig,
};
use std::str::FromStr;

/// Applies a `mount` parameter such as `type=bind,source=/srv,target=/data,readonly`.
///
/// # Errors
/// Names the invalid field and what was expected.
pub(super) fn apply_mount(
    request: &mut CreateRequest,
    value: &str,
    files: &ParameterFiles<'_>,
) -> Result<(), String> {
    let fields = values::split_csv_fields(value).ok_or("comma-separated fields")?;
    // As in the Docker CLI, the type defaults to `volume`.
    let mut mount = Mount {
        typ: Some(MountType::VOLUME),
        ..Mount::default()
    };
    let mut options = Vec::new();
    for field in &fields {
        let (key, value) = field.split_once('=').unwrap_or((field, ""));
        let key = key.to_ascii_lowercase();
        let invalid_field = |expected: &str| format!("{expected} for field {key}, got {value:?}");
        match key.as_str() {
            "type" => {
                let kind = MountType::from_str(&value.to_ascii_lowercase());
                mount.typ = Some(kind.map_err(|_| invalid_field("bind, volume, tmpfs or image"))?);
            }
            "source" | "src" => mount.source = Some(value.to_owned()),
            "target" | "dst" | "destination" => mount.target = Some(value.to_owned()),
            "readonly" | "ro" => {
                mount.read_only =
                    Some(values::parse_bool(value).ok_or_else(|| invalid_field("true or false"))?);
            }
            "consistency" => mount.consistency = Some(value.to_owned()),
            _ => options.push((key, value)),
        }
    }
    let target = mount.target.as_deref().unwrap_or_default();
    if !target.starts_with('/') {
        return Err("a mount with an absolute target".into());
    }
    for (key, value) in options {
        let invalid_field = |expected: &str| format!("{expected} for field {key}, got {value:?}");
        let matches_type = match key.split_once('-').map(|it| it.0) {
            Some("bind") => mount.typ == Some(MountType::BIND),
            Some("volume") => mount.typ == Some(MountType::VOLUME),
            Some("tmpfs") => mount.typ == Some(MountType::TMPFS),
            Some("image") => mount.typ == Some(MountType::IMAGE),
            _ => false,
        };
        if !matches_type {
            return Err(format!("only fields of this mount type, got {key}"));
        }
        let flag = || values::parse_bool(value).ok_or_else(|| invalid_field("true or false"));
        let bind = &mut mount.bind_options;
        let volume = &mut mount.volume_options;
        let tmpfs = &mut mount.tmpfs_options;
        match key.as_str() {
            "bind-propagation" => {
                bind.get_or_insert_default().propagation =
                    Some(parse_propagation(value).ok_or_else(|| {
                        invalid_field("private, shared, slave, rprivate, rshared or rslave")
                    })?);
            }
            "bind-nonrecursive" => bind.get_or_insert_default().non_recursive = Some(flag()?),
            "bind-recursive" => {
                let bind = bind.get_or_insert_default();
                match value {
                    "enabled" => {}
                    "disabled" => bind.non_recursive = Some(true),
                    "writable" => bind.read_only_non_recursive = Some(true),
                    "readonly" => bind.read_only_force_recursive = Some(true),
                    _ => return Err(invalid_field("enabled, disabled, writable or readonly")),
                }
                if matches!(value, "writable" | "readonly") {
                    request.require_api_version("mount with bind-recursive", 44..);
                }
            }
            "volume-nocopy" => volume.get_or_insert_default().no_copy = Some(flag()?),
            "volume-subpath" => {
                request.require_api_version("mount with volume-subpath", 45..);
                volume.get_or_insert_default().subpath = Some(value.to_owned());
            }
            "volume-label" => {
                let (name, content) = value.split_once('=').unwrap_or((value, ""));
                let labels = &mut volume.get_or_insert_default().labels;
                let labels = labels.get_or_insert_default();
                labels.insert(name.to_owned(), content.to_owned());
            }
            "volume-driver" => driver_config(volume).name = Some(value.to_owned()),
            "volume-opt" => {
                let (name, content) = value.split_once('=').unwrap_or((value, ""));
                let options = driver_config(volume).options.get_or_insert_default();
                options.insert(name.to_owned(), content.to_owned());
            }
            "tmpfs-size" => {
                let size =
                    values::parse_size(value).ok_or_else(|| invalid_field("a size such as 64m"))?;
                tmpfs.get_or_insert_default().size_bytes = Some(size);
            }
            "tmpfs-mode" => {
                let mode =
                    i64::from_str_radix(value, 8).map_err(|_| invalid_field("octal digits"))?;
                tmpfs.get_or_insert_default().mode = Some(mode);
            }
            "image-subpath" => {
                mount.image_options = Some(MountImageOptions {
                    subpath: Some(value.to_owned()),
                });
            }
            _ => return Err(format!("only known mount fields, got {key}")),
        }
    }
    if mount.typ == Some(MountType::IMAGE) {
        request.require_api_version("mount with type=image", 48..);
    }
    let source = mount.source.clone().unwrap_or_default();
    if mount.typ == Some(MountType::BIND) && source.is_empty() {
        return Err("a bind mount with a source".into());
    }
    if mount.typ == Some(MountType::BIND) && !source.starts_with('/') {
        return volumes::mount_sandbox_path(request, files.resolver, &source, mount);
    }
    request.mounts().push(mount);
    Ok(())
}

fn driver_config(volume: &mut Option<MountVolumeOptions>) -> &mut MountVolumeOptionsDriverConfig {
    let volume = volume.get_or_insert_default();
    volume.driver_config.get_or_insert_default()
}

fn parse_propagation(text: &str) -> Option<Propagation> {
    Propagation::from_str(text)
        .ok()
        .filter(|_| !text.is_empty())
}

/// Applies a `volume` parameter: `/srv:/data:ro`, `name:/data`, `/data` or `./dir:/data`.
///
/// # Errors
/// Describes the expected value.
pub(super) fn apply_volume(
    request: &mut CreateRequest,
    value: &str,
    files: &ParameterFiles<'_>,
) -> Result<(), String> {
    let Some((source, rest)) = value.split_once(':') else {
        if !value.starts_with('/') {
            return Err("[source:]/path[:options]".into());
        }
        let volumes = request.body.volumes.get_or_insert_default();
        volumes.push(value.to_owned());
        return Ok(());
    };
    if !source.starts_with('.') {
        // Pass the string on as is: it allows options that the `Mounts` API lacks.
        let host = request.body.host_config.get_or_insert_default();
        host.binds.get_or_insert_default().push(value.to_owned());
        return Ok(());
    }
    let (target, options) = rest.split_once(':').unwrap_or((rest, ""));
    let mut mount = Mount {
        target: Some(target.to_owned()),
        typ: Some(MountType::BIND),
        bind_options: Some(MountBindOptions {
            create_mountpoint: Some(true),
            ..MountBindOptions::default()
        }),
        ..Mount::default()
    };
    for option in options.split(',').filter(|it| !it.is_empty()) {
        match (option, parse_propagation(option)) {
            ("ro", _) => mount.read_only = Some(true),
            ("rw", _) => {}
            (_, Some(it)) => mount.bind_options.get_or_insert_default().propagation = Some(it),
            _ => {
                return Err(format!(
                    "ro, rw or a propagation mode for a sandbox directory, got option {option}"
                ));
            }
        }
    }
    volumes::mount_sandbox_path(request, files.resolver, source, mount)
}

/// Applies a `tmpfs` parameter: `/run` or `/run:size=64m,mode=1777`.
pub(super) fn apply_tmpfs(request: &mut CreateRequest, value: &str) -> Result<(), String> {
    let (path, options) = value.split_once(':').unwrap_or((value, ""));
    if !path.starts_with('/') {
        return Err("/path[:options]".into());
    }
    let host = request.body.host_config.get_or_insert_default();
    let mounts = host.tmpfs.get_or_insert_default();
    mounts.insert(path.to_owned(), options.to_owned());
    Ok(())
}
