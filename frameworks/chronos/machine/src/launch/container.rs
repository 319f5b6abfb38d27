//! Builds the `ContainerInfo` of a task: containerizer, image, volumes and networks.

use crate::job::{
    ContainerEngine, IpVersion, JobContainer, JobNetwork, JobNetworkMode, JobPortMapping,
    JobVolume, JobVolumeMode, KeyValuePair,
};
use std::collections::BTreeMap;
use tepui_framework_machine::files::{self, ConfigFile};
use tepui_model::wire::{
    self, ContainerInfo, Image, Parameter, Parameters,
    container_info::{DockerInfo, MesosInfo, Type, docker_info},
    network_info::{self, IpAddress},
    volume::{Mode, Source, source},
};

/// Returns the container's port mappings on all networks.
pub(super) fn all_port_mappings(container: &JobContainer) -> impl Iterator<Item = &JobPortMapping> {
    let networks = container.network_infos.iter();
    networks.flat_map(|it| &it.port_mappings)
}

/// Builds the `ContainerInfo`, filling the assigned host `ports` into the port mappings.
pub(super) fn build_container_info(
    mut container: JobContainer,
    ports: &[Option<u16>],
) -> ContainerInfo {
    let networks = container.network_infos.iter_mut();
    let mappings = networks.flat_map(|it| &mut it.port_mappings);
    for (mapping, port) in mappings.zip(ports) {
        mapping.host_port = port.unwrap_or(mapping.host_port);
    }
    to_container_info(&container)
}

/// Adds a volume for each file. A job without an image gets a container only for them.
pub(super) fn with_files(
    container: Option<ContainerInfo>,
    files: &[ConfigFile],
) -> Option<ContainerInfo> {
    if files.is_empty() {
        return container;
    }
    let has_image = container.is_some();
    let mut container = container.unwrap_or_else(|| ContainerInfo {
        r#type: Type::Mesos as i32,
        ..ContainerInfo::default()
    });
    // Only the agent learns a job's secrets, as variables.
    let volume = |file| files::volume(file, &BTreeMap::new(), has_image);
    container.volumes.extend(files.iter().map(volume));
    Some(container)
}

fn to_container_info(container: &JobContainer) -> ContainerInfo {
    let volumes = container.volumes.iter().map(to_volume).collect();
    let (r#type, docker, mesos) = match container.engine {
        ContainerEngine::Docker => (Type::Docker, Some(to_docker_info(container)), None),
        ContainerEngine::Mesos => {
            let image = Image {
                r#type: wire::image::Type::Docker as i32,
                docker: Some(wire::image::Docker {
                    name: container.image.clone(),
                    ..wire::image::Docker::default()
                }),
                cached: Some(!container.force_pull_image),
                ..Image::default()
            };
            (Type::Mesos, None, Some(MesosInfo { image: Some(image) }))
        }
    };
    ContainerInfo {
        r#type: r#type as i32,
        volumes,
        docker,
        mesos,
        network_infos: to_network_infos(container),
        ..ContainerInfo::default()
    }
}

fn to_docker_info(container: &JobContainer) -> DockerInfo {
    let network = match container.network {
        JobNetworkMode::Host => docker_info::Network::Host,
        JobNetworkMode::Bridge => docker_info::Network::Bridge,
        JobNetworkMode::User => docker_info::Network::User,
    };
    let port_mappings = all_port_mappings(container).map(|it| docker_info::PortMapping {
        host_port: it.host_port.into(),
        container_port: it.container_port.into(),
        protocol: it.protocol.clone(),
    });
    DockerInfo {
        image: container.image.clone(),
        network: Some(network as i32),
        port_mappings: port_mappings.collect(),
        parameters: to_parameters(&container.parameters),
        force_pull_image: Some(container.force_pull_image),
        ..DockerInfo::default()
    }
}

fn to_parameters(pairs: &[KeyValuePair]) -> Vec<Parameter> {
    let parameters = pairs.iter().map(|it| Parameter {
        key: it.key.clone(),
        value: it.value.clone(),
    });
    parameters.collect()
}

/// Returns the named networks. Without `networkInfos`, falls back to the older `networkName`.
fn to_network_infos(container: &JobContainer) -> Vec<wire::NetworkInfo> {
    let named_network = |name: &String| wire::NetworkInfo {
        name: Some(name.clone()),
        ip_addresses: vec![IpAddress::default()],
        ..wire::NetworkInfo::default()
    };
    match &container.network_name {
        Some(name) if container.network_infos.is_empty() => vec![named_network(name)],
        _ => container
            .network_infos
            .iter()
            .map(to_network_info)
            .collect(),
    }
}

fn to_network_info(network: &JobNetwork) -> wire::NetworkInfo {
    let protocol = network.protocol.map(|network| match network {
        IpVersion::IPv4 => network_info::Protocol::IPv4,
        IpVersion::IPv6 => network_info::Protocol::IPv6,
    });
    let labels = network.labels.iter().map(|network| wire::Label {
        key: network.key.clone(),
        value: Some(network.value.clone()),
    });
    let ports = network.port_mappings.iter();
    let ports = ports.map(|network| network_info::PortMapping {
        host_port: network.host_port.into(),
        container_port: network.container_port.into(),
        protocol: network.protocol.clone(),
    });
    wire::NetworkInfo {
        name: Some(network.name.clone()),
        ip_addresses: vec![IpAddress {
            protocol: protocol.map(|it| it as i32),
            ..IpAddress::default()
        }],
        labels: (!network.labels.is_empty()).then(|| wire::Labels {
            labels: labels.collect(),
        }),
        port_mappings: ports.collect(),
        ..wire::NetworkInfo::default()
    }
}

fn to_volume(volume: &JobVolume) -> wire::Volume {
    let mode = match volume.mode {
        Some(JobVolumeMode::Ro) => Mode::Ro,
        _ => Mode::Rw,
    };
    let source = volume.external.as_ref().map(|volume| Source {
        r#type: Some(source::Type::DockerVolume as i32),
        docker_volume: Some(source::DockerVolume {
            driver: Some(volume.provider.clone()),
            name: volume.name.clone(),
            driver_options: (!volume.options.is_empty()).then(|| Parameters {
                parameter: to_parameters(&volume.options),
            }),
        }),
        ..Source::default()
    });
    wire::Volume {
        container_path: volume.container_path.clone(),
        host_path: volume.host_path.clone(),
        mode: mode as i32,
        source,
        ..wire::Volume::default()
    }
}
