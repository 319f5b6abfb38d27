//! Builds a task's `ContainerInfo`: containerizer, image, volumes and networks.

use super::{LaunchContext, MissingSecret, ports::AssignedPort, resolve_secret};
use crate::definition::{
    ContainerEngine, CsiVolumeSpec, DockerSpec, ExternalVolume, LinuxInfo, NetworkMode, Volume,
    VolumeKind,
};
use std::collections::BTreeMap;
use tepui_model::wire::{
    self, ContainerInfo, Image, NetworkInfo, Parameter, Parameters,
    container_info::{DockerInfo, MesosInfo, Type, docker_info},
    volume::{Mode, Source, source},
};
use tepui_workload::short_names;

/// The parameters of Docker that set the host name, or share another's.
const HOST_NAME_PARAMETERS: [&str; 5] = ["hostname", "h", "uts", "net", "network"];

/// Builds the `ContainerInfo`, or returns `None` for a plain process.
pub(super) fn build_container_info(
    launch: &LaunchContext<'_>,
    ports: &[AssignedPort<'_>],
) -> Result<Option<ContainerInfo>, MissingSecret> {
    let mode = super::ports::network_mode(launch.app);
    let container = launch.app.container.as_ref();
    let is_plain = container.is_none() && launch.app.tty.is_none() && launch.app.files.is_empty();
    if is_plain && mode == NetworkMode::Host {
        return Ok(None);
    }
    let engine = container.map_or(ContainerEngine::Mesos, |it| it.engine);
    let volumes = container.iter().flat_map(|it| &it.volumes);
    let volumes = volumes.map(|it| build_volume(launch, engine, it));
    let volumes: Vec<Option<wire::Volume>> = volumes.collect::<Result<_, _>>()?;
    let docker = container.and_then(|it| it.docker.as_ref());
    let files = super::file_volumes(launch, docker.is_some())?;
    let (r#type, docker, mesos) = match (engine, docker) {
        (ContainerEngine::Docker, Some(docker)) => {
            let docker = build_docker_info(launch, mode, ports, docker);
            (Type::Docker, Some(docker), None)
        }
        (_, image) => {
            let image = image.map(|it| build_image(launch, it)).transpose()?;
            (
                Type::Mesos,
                None,
                image.map(|image| MesosInfo { image: Some(image) }),
            )
        }
    };
    let tty_info = launch.app.tty.filter(|it| *it);
    Ok(Some(ContainerInfo {
        r#type: r#type as i32,
        volumes: volumes.into_iter().flatten().chain(files).collect(),
        docker,
        mesos,
        network_infos: build_network_infos(launch, mode, engine, ports),
        linux_info: container.and_then(|it| it.linux_info.as_ref().map(build_linux_info)),
        hostname: member_host_name(launch),
        tty_info: tty_info.map(|_| wire::TtyInfo::default()),
        ..ContainerInfo::default()
    }))
}

/// Returns the host name of a stateful service's member, unless Docker's parameters decide on it.
pub(super) fn member_host_name(launch: &LaunchContext<'_>) -> Option<String> {
    let app = launch.app;
    let (index, _) = launch.member.filter(|_| app.version_info.has_short_names)?;
    let docker = app.container.iter().flat_map(|container| &container.docker);
    let mut parameters = docker.flat_map(|docker| &docker.parameters);
    let is_decided = parameters.any(|(key, _)| HOST_NAME_PARAMETERS.contains(&key.as_str()));
    (!is_decided).then(|| short_names::member(app.id.as_str(), index))
}

fn build_docker_info(
    launch: &LaunchContext<'_>,
    mode: NetworkMode,
    ports: &[AssignedPort<'_>],
    docker: &DockerSpec,
) -> DockerInfo {
    let network = match mode {
        NetworkMode::Host => docker_info::Network::Host,
        NetworkMode::Bridge => docker_info::Network::Bridge,
        NetworkMode::Container => docker_info::Network::User,
    };
    let parameter = |key: &str, value: &str| Parameter {
        key: key.to_owned(),
        value: value.to_owned(),
    };
    // Tools use this label to find a task's container.
    let mut parameters = vec![parameter(
        "label",
        &format!("MESOS_TASK_ID={}", launch.task_id),
    )];
    parameters.extend(
        docker
            .parameters
            .iter()
            .map(|(key, value)| parameter(key, value)),
    );
    let mapped = ports.iter().filter(|_| mode != NetworkMode::Host);
    let port_mappings = mapped.flat_map(|port| {
        let protocols = port
            .host_port
            .iter()
            .flat_map(|_| port.protocol.wire_names());
        protocols.map(|protocol| docker_info::PortMapping {
            host_port: port.advertised_port().into(),
            container_port: port.container_port.into(),
            protocol: Some((*protocol).to_owned()),
        })
    });
    DockerInfo {
        image: docker.image.clone(),
        network: Some(network as i32),
        port_mappings: port_mappings.collect(),
        privileged: Some(docker.privileged),
        parameters,
        force_pull_image: Some(docker.force_pull),
        ..DockerInfo::default()
    }
}

pub(super) fn build_image(
    launch: &LaunchContext<'_>,
    docker: &DockerSpec,
) -> Result<Image, MissingSecret> {
    let config = docker.pull_secret.as_ref();
    let config = config.map(|it| resolve_secret(launch, it)).transpose()?;
    Ok(Image {
        r#type: wire::image::Type::Docker as i32,
        docker: Some(wire::image::Docker {
            name: docker.image.clone(),
            config,
            ..wire::image::Docker::default()
        }),
        cached: Some(!docker.force_pull),
        ..Image::default()
    })
}

/// Builds a `NetworkInfo` for each non-host network. Docker's bridge network is set in `DockerInfo`
/// instead.
pub(super) fn build_network_infos(
    launch: &LaunchContext<'_>,
    mode: NetworkMode,
    engine: ContainerEngine,
    ports: &[AssignedPort<'_>],
) -> Vec<NetworkInfo> {
    if mode == NetworkMode::Host || mode == NetworkMode::Bridge && engine == ContainerEngine::Docker
    {
        return Vec::new();
    }
    let service = launch.app.id.pre_deploy_of();
    let service = service.as_ref().unwrap_or(&launch.app.id);
    let zone = short_names::zone(&launch.settings.framework_name, service.as_str());
    let zone = zone.filter(|_| launch.app.version_info.has_short_names);
    let networks = launch.app.networks.iter().map(|network| {
        let name = network.name.as_deref();
        let is_on_network = |port: &&AssignedPort<'_>| {
            port.networks.is_empty() || port.networks.iter().any(|it| Some(it.as_str()) == name)
        };
        let mapped = ports
            .iter()
            .filter(|_| engine == ContainerEngine::Mesos)
            .filter(is_on_network);
        let port_mappings = mapped.flat_map(|port| {
            let protocols = port
                .host_port
                .iter()
                .flat_map(|_| port.protocol.wire_names());
            protocols.map(|protocol| wire::network_info::PortMapping {
                host_port: port.advertised_port().into(),
                container_port: port.container_port.into(),
                protocol: Some((*protocol).to_owned()),
            })
        });
        let mut labels = network.labels.clone();
        labels.extend(
            zone.clone()
                .map(|zone| (short_names::ZONE_LABEL.to_owned(), zone)),
        );
        NetworkInfo {
            ip_addresses: vec![wire::network_info::IpAddress::default()],
            name: match mode {
                NetworkMode::Bridge => Some(launch.settings.bridge_name.clone()),
                _ => network.name.clone(),
            },
            labels: super::to_wire_labels(&labels),
            port_mappings: port_mappings.collect(),
            ..NetworkInfo::default()
        }
    });
    networks.collect()
}

pub(super) fn build_linux_info(info: &LinuxInfo) -> wire::LinuxInfo {
    use wire::linux_info::IpcMode;
    let seccomp = info.seccomp.as_ref();
    wire::LinuxInfo {
        seccomp: seccomp.map(|(profile_name, unconfined)| wire::SeccompInfo {
            profile_name: profile_name.clone(),
            unconfined: Some(*unconfined),
        }),
        ipc_mode: info.ipc.map(|(is_private, _)| {
            if is_private {
                IpcMode::Private as i32
            } else {
                IpcMode::ShareParent as i32
            }
        }),
        shm_size: info.ipc.and_then(|(_, size)| size),
        ..wire::LinuxInfo::default()
    }
}

/// Builds a volume mount. Returns `None` for a persistent volume, which is part of the task's
/// resources instead.
pub(super) fn build_volume(
    launch: &LaunchContext<'_>,
    engine: ContainerEngine,
    volume: &Volume,
) -> Result<Option<wire::Volume>, MissingSecret> {
    let mode = if volume.read_only { Mode::Ro } else { Mode::Rw };
    let base = wire::Volume {
        mode: mode as i32,
        container_path: volume.container_path.clone(),
        ..wire::Volume::default()
    };
    let source = match &volume.kind {
        VolumeKind::Persistent(_) => return Ok(None),
        VolumeKind::Host(path) => {
            let host_path = Some(path.clone());
            return Ok(Some(wire::Volume { host_path, ..base }));
        }
        VolumeKind::Secret(name) => Source {
            r#type: Some(source::Type::Secret as i32),
            secret: Some(resolve_secret(launch, name)?),
            ..Source::default()
        },
        VolumeKind::External(ExternalVolume::Driver {
            size,
            name,
            options,
            ..
        }) => Source {
            r#type: Some(source::Type::DockerVolume as i32),
            docker_volume: Some(build_dvdi_volume(engine, *size, name, options)),
            ..Source::default()
        },
        VolumeKind::External(ExternalVolume::Csi(csi)) => Source {
            r#type: Some(source::Type::CsiVolume as i32),
            csi_volume: Some(build_csi_volume(launch, csi)?),
            ..Source::default()
        },
    };
    Ok(Some(wire::Volume {
        source: Some(source),
        ..base
    }))
}

/// Builds a Docker volume driver source. `dvdi/driver` names the driver; other `dvdi/` keys become
/// driver options without the prefix, such as `size`.
fn build_dvdi_volume(
    engine: ContainerEngine,
    size: Option<u64>,
    name: &str,
    options: &BTreeMap<String, String>,
) -> source::DockerVolume {
    const DRIVER: &str = "dvdi/driver";
    let driver_options = options.iter().filter(|(key, _)| *key != DRIVER);
    let driver_options =
        driver_options.filter_map(|(key, value)| Some((key.strip_prefix("dvdi/")?, value.clone())));
    let size = size.filter(|_| engine == ContainerEngine::Mesos);
    let all = driver_options.chain(size.map(|it| ("size", it.to_string())));
    let parameter: Vec<Parameter> = all
        .map(|(key, value)| Parameter {
            key: key.to_owned(),
            value,
        })
        .collect();
    source::DockerVolume {
        driver: options.get(DRIVER).cloned(),
        name: name.to_owned(),
        driver_options: (!parameter.is_empty()).then_some(Parameters { parameter }),
    }
}

fn build_csi_volume(
    launch: &LaunchContext<'_>,
    csi: &CsiVolumeSpec,
) -> Result<source::CsiVolume, MissingSecret> {
    use source::csi_volume::{
        StaticProvisioning, VolumeCapability,
        volume_capability::{AccessMode, AccessType, BlockVolume, MountVolume, access_mode},
    };
    let secrets = |references: &BTreeMap<String, String>| {
        let secrets = references.iter();
        let secrets = secrets.map(|(key, name)| Ok((key.clone(), resolve_secret(launch, name)?)));
        secrets.collect::<Result<_, MissingSecret>>()
    };
    let access_type = if csi.block {
        AccessType::Block(BlockVolume {})
    } else {
        AccessType::Mount(MountVolume {
            fs_type: csi.fs_type.clone(),
            mount_flags: csi.mount_flags.clone(),
        })
    };
    let access_mode = access_mode::Mode::from_str_name(&csi.access_mode);
    Ok(source::CsiVolume {
        plugin_name: csi.plugin.clone(),
        static_provisioning: Some(StaticProvisioning {
            volume_id: csi.name.clone(),
            volume_capability: VolumeCapability {
                access_type: Some(access_type),
                access_mode: AccessMode {
                    mode: access_mode.unwrap_or(access_mode::Mode::Unknown) as i32,
                },
            },
            node_stage_secrets: secrets(&csi.stage_secrets)?,
            node_publish_secrets: secrets(&csi.publish_secrets)?,
            volume_context: csi.context.clone().into_iter().collect(),
        }),
    })
}
