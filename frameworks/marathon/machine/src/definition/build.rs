//! Builds an [`App`] from a validated draft by filling in defaults.

use super::{
    App, Check, CheckKind, Container, ContainerEngine, DockerSpec, ExternalVolume, HealthCheck,
    HealthProtocol, HttpScheme, Network, NetworkMode, PersistentVolume, UnreachableStrategy,
    Volume, VolumeKind,
    draft::{
        AppDraft, CheckDraft, ContainerDraft, DockerDraft, HealthCheckDraft, HealthProtocolName,
        VolumeDraft, VolumeKindDraft,
    },
    legacy::default_port_mapping,
    scala_hash_order,
    validation_errors::reject_field,
};
use crate::{PathId, command::CommandRejection};
use std::time::Duration;
use tepui_workload::constraint::Constraint;

/// Default CPU cores per instance.
pub(super) const DEFAULT_CPUS: f64 = 1.0;

/// Default memory per instance, in megabytes.
pub(super) const DEFAULT_MEM: f64 = 128.0;

/// Initial delay of plain (non-Mesos) health checks, in seconds. Users cannot configure it.
const PLAIN_CHECK_DELAY_SECONDS: u32 = 15;

/// Builds the app; the caller sets its version. `default_network` applies to container networks
/// without a name.
///
/// # Errors
/// Fails if a check specifies no kind or conflicting kinds, or if a constraint cannot be parsed.
pub(crate) fn build_app(
    mut draft: AppDraft,
    default_network: Option<&str>,
) -> Result<App, CommandRejection> {
    let upgrade = draft.upgrade.unwrap_or(draft.default_upgrade());
    let networks = build_networks(draft.networks.take(), default_network);
    let uses_host_network = networks.iter().all(|it| it.mode == NetworkMode::Host);
    let container = match draft.container.take() {
        None if !uses_host_network => Some(ContainerDraft {
            port_mappings: Some(vec![default_port_mapping()]),
            ..ContainerDraft::without_image()
        }),
        container => container,
    };
    let container = container
        .map(|it| self::build_container(it, &networks))
        .transpose()?;
    let mut volumes = container.iter().flat_map(|it: &Container| &it.volumes);
    let is_resident = volumes.any(|it| matches!(it.kind, VolumeKind::Persistent(_)));
    container.iter().try_for_each(check_backups)?;

    let health_checks = draft
        .health_checks
        .take()
        .unwrap_or_default()
        .into_iter()
        .enumerate();
    let health_checks = health_checks.map(|(index, it)| build_health_check(index, it));
    let health_checks = health_checks.collect::<Result<Vec<_>, _>>()?;
    Ok(App {
        constraints: build_constraints(draft.constraints.take())?,
        require_ports: uses_host_network && draft.require_ports.unwrap_or_default(),
        port_definitions: draft.port_definitions.take().filter(|_| uses_host_network),
        networks,
        container,
        health_checks: HealthCheck::deduplicate(health_checks),
        check: draft.check.take().map(build_check).transpose()?,
        dependencies: build_dependencies(draft.dependencies.take()),
        upgrade,
        unreachable: draft.unreachable.unwrap_or(if is_resident {
            UnreachableStrategy::Disabled
        } else {
            UnreachableStrategy::Replace {
                inactive_after: Duration::ZERO,
                expunge_after: Duration::ZERO,
            }
        }),
        ..draft.into_plain_fields()
    })
}

fn build_networks(specified: Option<Vec<Network>>, default: Option<&str>) -> Vec<Network> {
    let mut networks = specified.unwrap_or_default();
    if networks.is_empty() {
        networks.push(Network {
            mode: NetworkMode::Host,
            name: None,
            labels: Default::default(),
        });
    }
    for network in networks
        .iter_mut()
        .filter(|it| it.mode == NetworkMode::Container)
    {
        network.name = network.name.take().or_else(|| default.map(str::to_owned));
    }
    networks
}

fn build_dependencies(specified: Option<Vec<String>>) -> Vec<PathId> {
    let paths = specified.into_iter().flatten().map(|it| PathId::new(&it));
    scala_hash_order::set_order(paths.collect(), |it: &PathId| {
        scala_hash_order::string_hash(it.as_str())
    })
}

fn build_constraints(
    specified: Option<Vec<Vec<String>>>,
) -> Result<Vec<Constraint>, CommandRejection> {
    let hash = |it: &Vec<String>| {
        let hashes = it.iter().map(|it| scala_hash_order::string_hash(it));
        scala_hash_order::seq_hash(&hashes.collect::<Vec<_>>())
    };
    let constraints = scala_hash_order::set_order(specified.unwrap_or_default(), hash);
    let parsed = constraints.iter().map(|it| Constraint::parse(it));
    parsed
        .collect::<Result<_, _>>()
        .or_else(|it| reject_field("/constraints", it.to_string()))
}

fn build_container(
    draft: ContainerDraft,
    networks: &[Network],
) -> Result<Container, CommandRejection> {
    let is_bridged = networks.iter().any(|it| it.mode == NetworkMode::Bridge);
    let mut port_mappings = draft.port_mappings;
    for mapping in port_mappings.iter_mut().flatten().filter(|_| is_bridged) {
        mapping.host_port.get_or_insert(0);
    }
    let volumes = draft.volumes.into_iter().enumerate();
    let volumes = volumes.map(|(index, it)| build_volume(index, it));
    let uses_host_network = networks.iter().any(|it| it.mode == NetworkMode::Host);
    Ok(Container {
        engine: draft.engine,
        docker: draft.docker.map(|it| build_docker(it, draft.engine)),
        volumes: volumes.collect::<Result<_, _>>()?,
        port_mappings: (!uses_host_network).then(|| port_mappings.unwrap_or_default()),
        // As in Marathon, `linuxInfo` is dropped for Docker, which uses `parameters` instead.
        linux_info: draft
            .linux_info
            .filter(|_| draft.engine == ContainerEngine::Mesos),
    })
}

fn build_docker(draft: DockerDraft, engine: ContainerEngine) -> DockerSpec {
    DockerSpec {
        image: draft.image,
        force_pull: draft.force_pull,
        privileged: draft.privileged && engine == ContainerEngine::Docker,
        parameters: draft.parameters,
        pull_secret: draft.pull_secret,
    }
}

pub(super) fn build_volume(index: usize, draft: VolumeDraft) -> Result<Volume, CommandRejection> {
    let kind = match draft.kind {
        VolumeKindDraft::Host(path) => VolumeKind::Host(path),
        VolumeKindDraft::Secret(name) => VolumeKind::Secret(name),
        VolumeKindDraft::Csi(csi) => VolumeKind::External(ExternalVolume::Csi(csi)),
        VolumeKindDraft::Driver {
            size,
            name,
            options,
            shared,
            ..
        } => VolumeKind::External(ExternalVolume::Driver {
            size,
            name: name.unwrap_or_default(),
            options,
            shared,
        }),
        VolumeKindDraft::Persistent {
            kind,
            size,
            max_size,
            profile,
            constraints,
            backup,
        } => {
            let constraints = constraints.iter().map(|it| Constraint::parse(it));
            let path = format!("/container/volumes({index})/persistent/constraints");
            VolumeKind::Persistent(PersistentVolume {
                kind: kind.unwrap_or_default(),
                size,
                max_size,
                profile,
                backup,
                constraints: constraints
                    .collect::<Result<_, _>>()
                    .or_else(|it| reject_field(&path, it.to_string()))?,
            })
        }
    };
    Ok(Volume {
        container_path: draft.container_path,
        read_only: draft.read_only,
        kind,
    })
}

/// An instance's volumes are backed up together.
fn check_backups(container: &Container) -> Result<(), CommandRejection> {
    let mut policies = container
        .volumes
        .iter()
        .filter_map(|volume| match &volume.kind {
            VolumeKind::Persistent(persistent) => persistent.backup.as_ref(),
            _ => None,
        });
    let first = policies.next();
    if policies.any(|other| Some(other) != first) {
        let error = "the volumes are backed up together; give only one of them a backup";
        return reject_field("/container/volumes", error);
    }
    Ok(())
}

fn build_health_check(
    index: usize,
    draft: HealthCheckDraft,
) -> Result<HealthCheck, CommandRejection> {
    let path = |field: &str| format!("/healthChecks({index})/{field}");
    let HealthCheckDraft { port, ipv6, .. } = draft;
    let mesos = draft.protocol.is_mesos();
    let http = |scheme, path| HealthProtocol::Http {
        mesos,
        scheme,
        path,
        port,
        ipv6,
    };
    let protocol = match (draft.protocol, draft.command) {
        (HealthProtocolName::Command, Some(command)) => {
            if draft.path.is_some() || port.number.is_some() {
                let error = "a COMMAND health check cannot have a path or a port";
                return reject_field(&path("command"), error);
            }
            HealthProtocol::Command(command)
        }
        (HealthProtocolName::Command, None) => {
            return reject_field(
                &path("command"),
                "a COMMAND health check requires a command",
            );
        }
        (_, Some(_)) => {
            return reject_field(
                &path("protocol"),
                "must be COMMAND for a health check with a command",
            );
        }
        (HealthProtocolName::Http | HealthProtocolName::MesosHttp, None) => {
            http(HttpScheme::Http, draft.path)
        }
        (HealthProtocolName::Https | HealthProtocolName::MesosHttps, None) => {
            http(HttpScheme::Https, draft.path)
        }
        (HealthProtocolName::Tcp | HealthProtocolName::MesosTcp, None) => {
            HealthProtocol::Tcp { mesos, port, ipv6 }
        }
    };
    Ok(HealthCheck {
        protocol,
        grace_seconds: draft.grace_seconds,
        interval_seconds: draft.interval_seconds,
        timeout_seconds: draft.timeout_seconds,
        delay_seconds: if mesos {
            draft.delay_seconds
        } else {
            PLAIN_CHECK_DELAY_SECONDS
        },
        max_failures: draft.max_failures,
    })
}

fn build_check(draft: CheckDraft) -> Result<Check, CommandRejection> {
    let kind = match (draft.http, draft.tcp, draft.command) {
        (Some((port, path)), None, None) => CheckKind::Http { port, path },
        (None, Some(port), None) => CheckKind::Tcp { port },
        (None, None, Some(command)) => CheckKind::Command(command),
        _ => return reject_field("/check", "must specify exactly one of http, tcp and exec"),
    };
    Ok(Check {
        kind,
        interval_seconds: draft.interval_seconds,
        timeout_seconds: draft.timeout_seconds,
        delay_seconds: draft.delay_seconds,
    })
}
