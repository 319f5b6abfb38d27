//! Redaction of secret values and image registry passwords.
//!
//! Only the task itself may read these, so they are removed wherever tasks are shown to users.

use crate::wire::{self, Secret, volume::source::CsiVolume};
use prost::Message;
use std::borrow::Cow;
use tepui_proto::wire::fields;

#[doc(hidden)]
pub use crate::deprecated::in_secrets::*;

/// Protobuf field numbers that lead to secrets.
mod field_number {
    /// `ContainerInfo.volumes`
    pub(super) const VOLUMES: u32 = 2;
    /// `ContainerInfo.mesos`
    pub(super) const MESOS: u32 = 5;
    /// `Volume.image`
    pub(super) const IMAGE: u32 = 4;
    /// `Volume.source`
    pub(super) const SOURCE: u32 = 5;
    /// `Volume.Source.secret`
    pub(super) const SECRET: u32 = 4;
    /// `Volume.Source.csi_volume`
    pub(super) const CSI: u32 = 6;
    /// `HealthCheck.command`
    pub(super) const COMMAND: u32 = 7;
}

/// Removes all secret values from a task. The variables and volumes that use them are kept.
pub fn redact_task(task: &mut wire::TaskInfo) {
    let check = task.check.as_mut().and_then(|it| it.command.as_mut());
    let health = task.health_check.as_mut();
    let commands = [
        task.command.as_mut(),
        health.and_then(|it| it.command.as_mut()),
        check.map(|it| &mut it.command),
    ];
    commands.into_iter().flatten().for_each(redact_command);
    task.container.iter_mut().for_each(redact_container);
    task.executor.iter_mut().for_each(redact_executor);
}

/// Removes all secret values from an executor.
pub fn redact_executor(executor: &mut wire::ExecutorInfo) {
    executor.command.iter_mut().for_each(redact_command);
    executor.container.iter_mut().for_each(redact_container);
}

/// Redacts an encoded `ContainerInfo`. Most have no secrets and are returned without decoding.
pub fn redact_encoded_container(bytes: &[u8]) -> Cow<'_, [u8]> {
    let has_secret_source = |source: &[u8]| {
        let mut secret_fields =
            fields(source, field_number::SECRET).chain(fields(source, field_number::CSI));
        secret_fields.next().is_some()
    };
    let has_image_or_secret = |volume: &[u8]| {
        fields(volume, field_number::IMAGE).next().is_some()
            || fields(volume, field_number::SOURCE).any(has_secret_source)
    };
    let may_have_secrets = fields(bytes, field_number::MESOS).next().is_some()
        || fields(bytes, field_number::VOLUMES).any(has_image_or_secret);
    redact_encoded(bytes, may_have_secrets, redact_container)
}

/// Redacts an encoded `HealthCheck`.
pub fn redact_encoded_health_check(bytes: &[u8]) -> Cow<'_, [u8]> {
    let may_have_secrets = fields(bytes, field_number::COMMAND).next().is_some();
    redact_encoded(bytes, may_have_secrets, |it: &mut wire::HealthCheck| {
        it.command.iter_mut().for_each(redact_command);
    })
}

fn redact_encoded<M: Message + Default>(
    bytes: &[u8],
    may_have_secrets: bool,
    redact: fn(&mut M),
) -> Cow<'_, [u8]> {
    if !may_have_secrets {
        return Cow::Borrowed(bytes);
    }
    let mut message = M::decode(bytes).unwrap_or_default();
    redact(&mut message);
    Cow::Owned(message.encode_to_vec())
}

fn redact_command(command: &mut wire::CommandInfo) {
    let variables = command
        .environment
        .iter_mut()
        .flat_map(|it| &mut it.variables);
    variables
        .filter_map(|it| it.secret.as_mut())
        .for_each(redact_secret);
}

/// Removes all secret values from a container. The volumes and images that use them are kept.
pub fn redact_container(container: &mut wire::ContainerInfo) {
    for volume in &mut container.volumes {
        volume.image.iter_mut().for_each(redact_image);
        let Some(source) = &mut volume.source else {
            continue;
        };
        source.secret.iter_mut().for_each(redact_secret);
        source.csi_volume.iter_mut().for_each(redact_csi_volume);
    }
    let image = container.mesos.as_mut().and_then(|it| it.image.as_mut());
    image.into_iter().for_each(redact_image);
}

fn redact_csi_volume(volume: &mut CsiVolume) {
    if let Some(it) = &mut volume.static_provisioning {
        let secrets = it.node_stage_secrets.values_mut();
        secrets
            .chain(it.node_publish_secrets.values_mut())
            .for_each(redact_secret);
    }
}

#[allow(deprecated)] // Some frameworks still send `credential`.
fn redact_image(image: &mut wire::Image) {
    if let Some(docker) = &mut image.docker {
        docker.config.iter_mut().for_each(redact_secret);
        if let Some(it) = &mut docker.credential {
            it.secret = None;
        }
    }
}

fn redact_secret(secret: &mut Secret) {
    secret.value = None;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{environment, image, secret, volume};

    fn secret_value() -> Option<Secret> {
        Some(Secret {
            r#type: Some(secret::Type::Value as i32),
            value: Some(secret::Value {
                data: "hush".into(),
            }),
            ..Default::default()
        })
    }

    fn contains_secret(bytes: &[u8]) -> bool {
        bytes.windows(4).any(|it| it == b"hush")
    }

    #[test]
    fn redaction_removes_secrets_and_keeps_other_fields() {
        let command = wire::CommandInfo {
            value: Some("run".into()),
            environment: Some(wire::Environment {
                variables: vec![environment::Variable {
                    name: "PASSWORD".into(),
                    secret: secret_value(),
                    ..Default::default()
                }],
            }),
            ..Default::default()
        };
        let mut container = wire::ContainerInfo {
            hostname: Some("host".into()),
            volumes: vec![wire::Volume {
                container_path: "key".into(),
                source: Some(volume::Source {
                    secret: secret_value(),
                    ..Default::default()
                }),
                ..Default::default()
            }],
            ..Default::default()
        };
        let health = wire::HealthCheck {
            command: Some(command.clone()),
            ..Default::default()
        };
        assert!(!contains_secret(&redact_encoded_container(
            &container.encode_to_vec()
        )));
        assert!(!contains_secret(&redact_encoded_health_check(
            &health.encode_to_vec()
        )));
        container.mesos = Some(wire::container_info::MesosInfo {
            image: Some(wire::Image {
                docker: Some(image::Docker {
                    config: secret_value(),
                    ..Default::default()
                }),
                ..Default::default()
            }),
        });
        let executor = wire::ExecutorInfo {
            command: Some(command.clone()),
            container: Some(container.clone()),
            ..Default::default()
        };
        let mut task = wire::TaskInfo {
            executor: Some(executor),
            command: Some(command),
            health_check: Some(health),
            container: Some(container),
            ..Default::default()
        };
        assert!(contains_secret(&task.encode_to_vec()));
        redact_task(&mut task);
        assert!(!contains_secret(&task.encode_to_vec()));
        let container = task
            .container
            .expect("redaction keeps the container")
            .encode_to_vec();
        assert!(container.windows(4).any(|it| it == b"host"));
        assert_eq!(*redact_encoded_container(&container), *container);
    }

    #[test]
    fn secret_of_an_image_volume_is_redacted() {
        let container = wire::ContainerInfo {
            volumes: vec![wire::Volume {
                image: Some(wire::Image {
                    docker: Some(image::Docker {
                        config: secret_value(),
                        ..Default::default()
                    }),
                    ..Default::default()
                }),
                ..Default::default()
            }],
            ..Default::default()
        };
        let encoded = container.encode_to_vec();
        assert!(contains_secret(&encoded));
        assert!(!contains_secret(&redact_encoded_container(&encoded)));
    }
}
