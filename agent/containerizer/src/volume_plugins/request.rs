//! Finds the external volumes that a container asks for: `DOCKER_VOLUME` sources, and the `DVDI_*`
//! variables of Mesos' older isolator module.

use crate::spec::{ContainerSpec, ContainerizerKind};
use std::collections::BTreeMap;
use tepui_model::wire;

/// The driver of a volume that names none, as in Mesos.
const DEFAULT_DRIVER: &str = "rexray";

const VARIABLE_PREFIX: &str = "DVDI_VOLUME_";

/// An external volume to mount.
#[derive(Debug, PartialEq)]
pub(super) struct VolumeRequest {
    pub driver: String,
    pub name: String,
    /// Driver options, which apply when the volume is created.
    pub options: BTreeMap<String, String>,
    /// Whether a missing volume is created.
    pub may_create: bool,
    pub target: Target,
}

/// Where the container sees a volume.
#[derive(Debug, PartialEq)]
pub(super) enum Target {
    /// The entry of `container.volumes` at this index.
    Entry(usize),
    /// This container path.
    Path(String),
    /// The plugin's mount point on the host.
    MountPoint,
}

impl VolumeRequest {
    /// Makes the volume's directory on the host a volume of the container.
    pub fn bind(&self, spec: &mut ContainerSpec, mount_point: &str) {
        let container = spec.container.get_or_insert_with(|| wire::ContainerInfo {
            r#type: wire::container_info::Type::Mesos as i32,
            ..Default::default()
        });
        let host_path = Some(mount_point.to_owned());
        match &self.target {
            Target::Entry(index) => {
                let volume = &mut container.volumes[*index];
                (volume.host_path, volume.source) = (host_path, None);
            }
            Target::Path(path) => container.volumes.push(wire::Volume {
                mode: wire::volume::Mode::Rw as i32,
                container_path: path.clone(),
                host_path,
                ..Default::default()
            }),
            Target::MountPoint => {}
        }
    }
}

/// Returns the volumes that the agent must mount. The Docker engine mounts the `DOCKER_VOLUME`
/// sources of its containers itself, unless `bypasses_engine` holds for the driver that one names.
///
/// # Errors
/// Names the invalid field or variable.
pub(super) fn collect(
    spec: &ContainerSpec,
    bypasses_engine: impl Fn(&str) -> bool,
) -> Result<Vec<VolumeRequest>, String> {
    let container = spec.container.as_ref();
    if container.is_some_and(|it| it.r#type() == wire::container_info::Type::Docker) {
        return Ok(Vec::new());
    }
    let is_process = spec.kind == ContainerizerKind::Process;
    let sees_host = is_process && crate::images::image_of(spec).is_none();
    // The variables mean nothing to a container of type `DOCKER`.
    let mut requests = match spec.docker_options {
        Some(_) => Vec::new(),
        None => from_variables(&spec.command, sees_host)?,
    };
    let volumes = container.map(|it| &it.volumes);
    for (index, volume) in volumes.into_iter().flatten().enumerate() {
        let Some(source) = volume
            .source
            .as_ref()
            .and_then(|it| it.docker_volume.as_ref())
        else {
            continue;
        };
        let driver = source.driver();
        let names_plugin = !driver.is_empty() && driver_name(Some(driver), "").is_ok();
        if !(is_process || (names_plugin && bypasses_engine(driver))) {
            continue;
        }
        let options = source.driver_options.iter().flat_map(|it| &it.parameter);
        let field = format!("container.volumes[{index}].source.docker_volume");
        requests.push(VolumeRequest {
            driver: driver_name(source.driver.as_deref(), &format!("{field}.driver"))?,
            name: volume_name(&source.name, &format!("{field}.name"))?,
            options: options
                .map(|it| (it.key.clone(), it.value.clone()))
                .collect(),
            may_create: true,
            target: Target::Entry(index),
        });
    }
    Ok(requests)
}

/// Reads `DVDI_VOLUME_NAME`, `DVDI_VOLUME_NAME1` and so on, each with the variables that have the
/// same suffix.
fn from_variables(
    command: &wire::CommandInfo,
    sees_host: bool,
) -> Result<Vec<VolumeRequest>, String> {
    let variables = command.environment.iter().flat_map(|it| &it.variables);
    let variables: BTreeMap<&str, &str> = variables
        .filter_map(|it| Some((it.name.strip_prefix(VARIABLE_PREFIX)?, it.value())))
        .collect();
    let suffixes = variables.keys().filter_map(|it| it.strip_prefix("NAME"));
    let suffixes = suffixes.filter(|it| it.bytes().all(|it| it.is_ascii_digit()));
    let request = |suffix: &str| {
        let variable = |key: &str| format!("{VARIABLE_PREFIX}{key}{suffix}");
        let value = |key: &str| {
            let value = variables.get(format!("{key}{suffix}").as_str());
            value.copied().filter(|it| !it.is_empty())
        };
        let options = value("OPTS").into_iter().flat_map(|it| it.split(','));
        let options = options.filter(|it| !it.trim().is_empty()).map(|option| {
            let error = || format!("{}: expected KEY=VALUE,KEY=VALUE", variable("OPTS"));
            let (key, value) = option.split_once('=').ok_or_else(error)?;
            Ok((key.trim().to_owned(), value.to_owned()))
        });
        let must_exist = value("EXPLICITCREATE").map(str::to_ascii_lowercase);
        let must_exist = must_exist.map_or(Ok(false), |it| it.parse::<bool>());
        let must_exist = must_exist
            .map_err(|_| format!("{}: expected true or false", variable("EXPLICITCREATE")))?;
        let target = match value("CONTAINERPATH") {
            Some(path) => Target::Path(path.to_owned()),
            None if sees_host => Target::MountPoint,
            None => {
                let missing = variable("CONTAINERPATH");
                return Err(format!(
                    "{missing} is required in a container with an image"
                ));
            }
        };
        Ok(VolumeRequest {
            driver: driver_name(value("DRIVER"), &variable("DRIVER"))?,
            name: volume_name(value("NAME").unwrap_or_default(), &variable("NAME"))?,
            options: options.collect::<Result<_, String>>()?,
            may_create: !must_exist,
            target,
        })
    };
    suffixes.map(request).collect()
}

/// Validates a driver's name, which becomes part of a file name.
fn driver_name(name: Option<&str>, field: &str) -> Result<String, String> {
    let name = name.filter(|it| !it.is_empty()).unwrap_or(DEFAULT_DRIVER);
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_' | '.');
    if name.chars().all(is_allowed) && !name.starts_with('.') {
        Ok(name.to_owned())
    } else {
        Err(format!(
            "{field} is {name:?}: expected letters, digits, '-', '_' and '.', not starting with '.'"
        ))
    }
}

/// Validates a volume's name. Plugins use it as a directory name.
fn volume_name(name: &str, field: &str) -> Result<String, String> {
    if name.split('/').any(|it| matches!(it, "" | "." | "..")) {
        Err(format!(
            "{field} is {name:?}: expected the name of a volume, not a path"
        ))
    } else {
        Ok(name.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(variables: &[(&str, &str)]) -> Result<Vec<VolumeRequest>, String> {
        let variables = variables
            .iter()
            .map(|(name, value)| wire::environment::Variable {
                name: format!("{VARIABLE_PREFIX}{name}"),
                value: Some((*value).to_owned()),
                ..Default::default()
            });
        let command = wire::CommandInfo {
            environment: Some(wire::Environment {
                variables: variables.collect(),
            }),
            ..Default::default()
        };
        from_variables(&command, true)
    }

    #[test]
    fn variables_with_the_same_suffix_describe_one_volume() {
        let requests = parse(&[
            ("NAME", "logs"),
            ("NAME1", "data"),
            ("DRIVER1", "rclone"),
            ("OPTS1", "size=5, path=a=b"),
            ("CONTAINERPATH1", "/tmp"),
            ("EXPLICITCREATE1", "True"),
        ]);
        let options = [("size", "5"), ("path", "a=b")];
        let expected = [
            VolumeRequest {
                driver: "rexray".into(),
                name: "logs".into(),
                options: BTreeMap::new(),
                may_create: true,
                target: Target::MountPoint,
            },
            VolumeRequest {
                driver: "rclone".into(),
                name: "data".into(),
                options: options
                    .map(|(key, value)| (key.into(), value.into()))
                    .into(),
                may_create: false,
                target: Target::Path("/tmp".into()),
            },
        ];
        assert_eq!(requests.unwrap(), expected);
    }

    #[test]
    fn errors_name_the_variable() {
        for (name, value) in [
            ("NAME2", ""),
            ("NAME2", "../etc"),
            ("DRIVER", "../docker"),
            ("OPTS", "size"),
            ("EXPLICITCREATE", "yes"),
        ] {
            let error = parse(&[("NAME", "data"), (name, value)]).unwrap_err();
            assert!(error.starts_with(&format!("DVDI_VOLUME_{name}")), "{error}");
        }
    }
}
