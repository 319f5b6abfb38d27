//! Parses the container of a job.

use super::{fields::FieldReader, service_spelling};
use crate::job::{
    ContainerEngine, IpVersion, JobContainer, JobExternalVolume, JobNetwork, JobNetworkMode,
    JobPortMapping, JobVolume, JobVolumeMode, KeyValuePair,
};

/// Parses the optional `container` field. As in Chronos, a container without an image is ignored.
pub(super) fn parse_container(fields: &mut FieldReader<'_, '_>) -> Option<JobContainer> {
    if fields.lacks_subfields("container", &["/image", "/docker/image"]) {
        fields.warn("container", "ignored because it has no image");
        return None;
    }
    fields.object("container", parse_container_fields)
}

fn parse_container_fields(fields: &mut FieldReader<'_, '_>) -> JobContainer {
    let engines = [
        ("DOCKER", ContainerEngine::Docker),
        ("MESOS", ContainerEngine::Mesos),
    ];
    let networks = [
        ("BRIDGE", JobNetworkMode::Bridge),
        ("HOST", JobNetworkMode::Host),
        ("USER", JobNetworkMode::User),
    ];
    let mut container = JobContainer {
        engine: fields
            .keyword("type", &engines, str::eq_ignore_ascii_case)
            .unwrap_or(ContainerEngine::Docker),
        image: fields.string("image", ""),
        network: fields
            .keyword("network", &networks, str::eq)
            .unwrap_or(JobNetworkMode::Host),
        network_name: fields
            .has("networkName")
            .then(|| fields.string("networkName", "")),
        network_infos: fields.objects("networkInfos", parse_network),
        volumes: fields.objects("volumes", parse_volume),
        force_pull_image: fields.boolean_from_string("forcePullImage"),
        parameters: fields.objects("parameters", parse_key_value),
    };
    service_spelling::apply_docker(fields, &mut container);
    container
}

fn parse_network(fields: &mut FieldReader<'_, '_>) -> JobNetwork {
    let protocols = [("IPv4", IpVersion::IPv4), ("IPv6", IpVersion::IPv6)];
    JobNetwork {
        name: fields.required_string("name"),
        protocol: fields.keyword("protocol", &protocols, str::eq),
        labels: fields.objects("labels", parse_key_value),
        port_mappings: fields.objects("portMappings", |fields| JobPortMapping {
            host_port: parse_port(fields, "hostPort"),
            container_port: parse_port(fields, "containerPort"),
            protocol: fields
                .has("protocol")
                .then(|| fields.string("protocol", "")),
        }),
    }
}

fn parse_port(fields: &mut FieldReader<'_, '_>, name: &'static str) -> u16 {
    if !fields.has(name) {
        fields.reject(name, "is missing");
    }
    let number = fields.int(name, 0);
    u16::try_from(number).unwrap_or_else(|_| {
        fields.reject(name, format!("{number} is not a valid port (0 to 65535)"));
        0
    })
}

fn parse_volume(fields: &mut FieldReader<'_, '_>) -> JobVolume {
    let modes = [("RO", JobVolumeMode::Ro), ("RW", JobVolumeMode::Rw)];
    let volume = JobVolume {
        container_path: fields.required_string("containerPath"),
        host_path: fields
            .has("hostPath")
            .then(|| fields.string("hostPath", "")),
        mode: fields.keyword("mode", &modes, str::eq_ignore_ascii_case),
        external: fields.object("external", |fields| JobExternalVolume {
            name: fields.required_string("name"),
            provider: fields.required_string("provider"),
            options: fields.objects("options", parse_key_value),
        }),
    };
    if let Some(path) = volume.host_path.as_ref().filter(|it| !it.starts_with('/')) {
        let message = format!(
            "'{path}' is relative, so it is in the run's sandbox and is deleted with it; to keep \
             the data, use an absolute path or an external volume"
        );
        fields.warn("hostPath", message);
    }
    volume
}

pub(super) fn parse_key_value(fields: &mut FieldReader<'_, '_>) -> KeyValuePair {
    KeyValuePair {
        key: fields.required_string("key"),
        value: fields.required_string("value"),
    }
}
