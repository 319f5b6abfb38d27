//! Validation of commands and containers.

use super::Violation;
use crate::wire;
use wire::{
    container_info, environment, secret,
    volume::source::{self, Type as SourceType},
};

/// Maximum number of environment variables per command. The environment is rebuilt every time a
/// check runs.
const MAX_ENV_VARIABLES: usize = 10_000;
/// Maximum number of volumes, port mappings or Docker parameters per container. The agent compares
/// them pairwise.
const MAX_LIST_ITEMS: usize = 1000;

/// Validates a command's environment. A VALUE variable needs a value and no secret; a SECRET
/// variable needs a secret and no value.
pub(super) fn validate_command(command: &wire::CommandInfo) -> Violation {
    let variables = &command.environment.as_ref()?.variables;
    validate_count("environment variables", variables.len(), MAX_ENV_VARIABLES)
        .or_else(|| variables.iter().find_map(validate_variable))
}

fn validate_count(item_name: &str, count: usize, max_items: usize) -> Violation {
    (count > max_items).then(|| format!("it has {count} {item_name}; expected at most {max_items}"))
}

fn validate_variable(variable: &wire::environment::Variable) -> Violation {
    let reject = |reason: &str| Some(format!("environment variable {:?} {reason}", variable.name));
    match variable.r#type() {
        environment::variable::Type::Value if variable.secret.is_some() => {
            reject("of type VALUE must not have a secret")
        }
        environment::variable::Type::Value if variable.value.is_none() => {
            reject("of type VALUE must have a value")
        }
        environment::variable::Type::Value => None,
        environment::variable::Type::Secret if variable.value.is_some() => {
            reject("of type SECRET must not have a value")
        }
        environment::variable::Type::Secret => {
            let Some(secret) = &variable.secret else {
                return reject("of type SECRET must have a secret");
            };
            if let Some(violation) = validate_secret(secret) {
                return reject(&format!("has an invalid secret: {violation}"));
            }
            let data = secret.value.as_ref().map(|it| &it.data);
            if data.is_some_and(|it| it.contains(&0)) {
                return reject(
                    "has a secret with a NUL byte, which is not allowed in an environment variable",
                );
            }
            None
        }
        environment::variable::Type::Unknown => {
            reject("has an unknown type; expected VALUE or SECRET")
        }
    }
}

fn validate_secret(secret: &wire::Secret) -> Violation {
    let message = match (secret.r#type(), &secret.reference, &secret.value) {
        (secret::Type::Reference, Some(_), None) | (secret::Type::Value, None, Some(_)) => {
            return None;
        }
        (secret::Type::Reference, ..) => "REFERENCE needs 'reference' and no 'value'",
        (secret::Type::Value, ..) => "VALUE needs 'value' and no 'reference'",
        (secret::Type::Unknown, ..) => "the type is missing; expected REFERENCE or VALUE",
    };
    Some(message.to_owned())
}

/// Validates a container's list lengths and volumes, and the requirements of the Docker
/// containerizer.
pub(super) fn validate_container_info(container: &wire::ContainerInfo) -> Violation {
    let violation = validate_list_lengths(container)
        .or_else(|| container.volumes.iter().find_map(validate_volume));
    if violation.is_some() {
        return violation;
    }
    if container.r#type() != container_info::Type::Docker {
        return None;
    }
    let Some(docker) = &container.docker else {
        return Some("a container of type DOCKER must have 'docker'".to_owned());
    };
    let has_name_parameter = docker.parameters.iter().any(|it| it.key == "name");
    has_name_parameter.then(|| {
        "the docker parameter 'name' is not allowed; the agent assigns container names".into()
    })
}

fn validate_list_lengths(container: &wire::ContainerInfo) -> Violation {
    let networks = container.network_infos.iter();
    let mappings = networks.map(|it| it.port_mappings.len()).sum();
    let docker = container.docker.as_ref();
    let lists = [
        ("volumes", container.volumes.len()),
        ("network port mappings", mappings),
        (
            "docker port mappings",
            docker.map_or(0, |it| it.port_mappings.len()),
        ),
        (
            "docker parameters",
            docker.map_or(0, |it| it.parameters.len()),
        ),
    ];
    let mut lists = lists.into_iter();
    lists.find_map(|(item_name, count)| validate_count(item_name, count, MAX_LIST_ITEMS))
}

fn validate_volume(volume: &wire::Volume) -> Violation {
    let reject = |reason: String| Some(format!("volume {:?} {reason}", volume.container_path));
    let sources_set = [
        volume.host_path.is_some(),
        volume.image.is_some(),
        volume.source.is_some(),
    ];
    if sources_set.iter().filter(|it| **it).count() != 1 {
        return reject("must have exactly one of 'host_path', 'image' and 'source'".into());
    }
    if let Some(image) = &volume.image {
        let (present, name) = match image.r#type() {
            wire::image::Type::Appc => (image.appc.is_some(), "appc"),
            wire::image::Type::Docker => (image.docker.is_some(), "docker"),
        };
        return if present {
            None
        } else {
            reject(format!("must have 'image.{name}'"))
        };
    }
    let source = volume.source.as_ref()?;
    let (present, name) = match source.r#type() {
        SourceType::DockerVolume => (source.docker_volume.is_some(), "docker_volume"),
        SourceType::HostPath => (source.host_path.is_some(), "host_path"),
        SourceType::SandboxPath => (source.sandbox_path.is_some(), "sandbox_path"),
        SourceType::Secret => (source.secret.is_some(), "secret"),
        SourceType::CsiVolume => (source.csi_volume.is_some(), "csi_volume"),
        SourceType::Unknown => return reject("has a missing or unknown 'source.type'".into()),
    };
    if !present {
        return reject(format!("must have 'source.{name}'"));
    }
    if let Some(violation) = source.secret.as_ref().and_then(validate_secret) {
        return reject(format!("has an invalid secret: {violation}"));
    }
    let sandbox = source.sandbox_path.as_ref()?;
    let unknown = sandbox.r#type() == source::sandbox_path::Type::Unknown;
    if unknown {
        reject("has a missing or unknown 'source.sandbox_path.type'".into())
    } else {
        None
    }
}

/// Returns the container's `linux_info.share_cgroups` setting, if set.
pub(super) fn share_cgroups(container: Option<&wire::ContainerInfo>) -> Option<bool> {
    container?.linux_info.as_ref()?.share_cgroups
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_variable(
        r#type: environment::variable::Type,
        value: Option<&str>,
        secret: Option<wire::Secret>,
    ) -> Violation {
        validate_variable(&environment::Variable {
            name: "V".into(),
            r#type: Some(r#type.into()),
            value: value.map(str::to_owned),
            secret,
        })
    }

    #[test]
    fn variable_fields_must_match_its_type() {
        use environment::variable::Type::{Secret, Unknown, Value};
        let secret = |data: &'static [u8]| wire::Secret {
            r#type: Some(secret::Type::Value.into()),
            reference: None,
            value: Some(secret::Value { data: data.into() }),
        };
        assert_eq!(check_variable(Value, Some("v"), None), None);
        assert_eq!(check_variable(Value, Some(""), None), None);
        assert_eq!(check_variable(Secret, None, Some(secret(b"s"))), None);
        for bad in [
            check_variable(Value, None, None),
            check_variable(Value, Some("v"), Some(secret(b"s"))),
            check_variable(Secret, None, None),
            check_variable(Secret, Some("v"), Some(secret(b"s"))),
            check_variable(Secret, None, Some(secret(b"a\0b"))),
            check_variable(Secret, None, Some(wire::Secret::default())),
            check_variable(Unknown, Some("v"), None),
        ] {
            assert!(bad.unwrap().contains("\"V\""));
        }
    }

    #[test]
    fn command_and_container_lists_are_limited() {
        let variables = |count| wire::CommandInfo {
            environment: Some(wire::Environment {
                variables: vec![
                    environment::Variable {
                        value: Some(String::new()),
                        ..Default::default()
                    };
                    count
                ],
            }),
            ..Default::default()
        };
        assert_eq!(validate_command(&variables(10_000)), None);
        let violation = validate_command(&variables(10_001)).unwrap();
        assert!(
            violation.contains("10001 environment variables"),
            "{violation}"
        );

        type FillListFn = fn(&mut wire::ContainerInfo, usize);
        let lists: [(&str, FillListFn); 4] = [
            ("volumes", |it, count| {
                let volume = wire::Volume {
                    host_path: Some("a".into()),
                    ..Default::default()
                };
                it.volumes = vec![volume; count];
            }),
            ("network port mappings", |it, count| {
                let network = wire::NetworkInfo {
                    port_mappings: vec![Default::default(); count - 1],
                    ..Default::default()
                };
                it.network_infos = vec![network];
                it.network_infos.push(wire::NetworkInfo {
                    port_mappings: vec![Default::default()],
                    ..Default::default()
                });
            }),
            ("docker port mappings", |it, count| {
                let docker = it.docker.get_or_insert_default();
                docker.port_mappings = vec![Default::default(); count];
            }),
            ("docker parameters", |it, count| {
                let docker = it.docker.get_or_insert_default();
                docker.parameters = vec![Default::default(); count];
            }),
        ];
        for (name, fill) in lists {
            let validate_with_count = |count| {
                let mut it = wire::ContainerInfo {
                    docker: Some(Default::default()),
                    ..Default::default()
                };
                fill(&mut it, count);
                validate_container_info(&it)
            };
            assert_eq!(validate_with_count(1000), None, "{name}");
            let violation = validate_with_count(1001).unwrap();
            assert!(violation.contains(&format!("1001 {name};")), "{violation}");
        }
    }

    #[test]
    fn volume_requires_exactly_one_source() {
        let host_path = |path: &str| wire::Volume {
            host_path: Some(path.into()),
            ..Default::default()
        };
        let source = |source| wire::Volume {
            source: Some(source),
            ..Default::default()
        };
        assert_eq!(validate_volume(&host_path("/a")), None);
        assert!(validate_volume(&wire::Volume::default()).is_some());
        let both = wire::Volume {
            image: Some(wire::Image::default()),
            ..host_path("/a")
        };
        assert!(validate_volume(&both).is_some());
        assert!(validate_volume(&source(wire::volume::Source::default())).is_some());
        let typed = wire::volume::Source {
            r#type: Some(SourceType::DockerVolume.into()),
            ..Default::default()
        };
        assert!(
            validate_volume(&source(typed.clone()))
                .unwrap()
                .contains("docker_volume")
        );
        let complete = wire::volume::Source {
            docker_volume: Some(source::DockerVolume::default()),
            ..typed
        };
        assert_eq!(validate_volume(&source(complete)), None);
    }

    #[test]
    fn docker_container_requires_docker_info_and_rejects_name_parameter() {
        let docker = |docker| wire::ContainerInfo {
            r#type: container_info::Type::Docker.into(),
            docker,
            ..Default::default()
        };
        assert!(validate_container_info(&docker(None)).is_some());
        let info = container_info::DockerInfo {
            parameters: vec![wire::Parameter {
                key: "label".into(),
                value: "a=b".into(),
            }],
            ..Default::default()
        };
        assert_eq!(validate_container_info(&docker(Some(info.clone()))), None);
        let mut named = info;
        named.parameters[0].key = "name".into();
        assert!(validate_container_info(&docker(Some(named))).is_some());
    }
}
