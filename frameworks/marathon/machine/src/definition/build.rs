//! A draft that was looked at becomes an app: defaults are filled in.

use super::{
    App, Backoff, Check, CheckKind, Container, Docker, Engine, External, HealthCheck,
    HealthProtocol, Network, NetworkMode, Persistent, ResourceLimits, Scheme, Unreachable, Upgrade,
    VersionInfo, Volume, VolumeKind,
    draft::{
        CheckDraft, ContainerDraft, DockerDraft, Draft, HealthDraft, HealthWord, VolumeDraft,
        VolumeKindDraft,
    },
    legacy::default_mapping,
    scala_hash_order,
    validation_errors::refuse,
};
use crate::{PathId, Version, command::Refusal};
use std::time::Duration;
use tepui_driver_machine::constraint::Constraint;

/// Cores of an app that does not say.
pub(super) const CPUS: f64 = 1.0;

/// Megabytes of memory of an app that does not say.
pub(super) const MEM: f64 = 128.0;

/// Seconds before the first of Marathon's own checks, which is not for people to choose.
const PLAIN_DELAY: u32 = 15;

/// Makes the app, whose version is to be filled in. `network` is for those who name none.
///
/// # Errors
/// Checks that are of no kind, or of several.
pub(crate) fn app(mut draft: Draft, network: Option<&str>) -> Result<App, Refusal> {
    let networks = networks(draft.networks.take(), network);
    let on_host = networks.iter().all(|it| it.mode == NetworkMode::Host);
    let container = match draft.container.take() {
        None if !on_host => Some(ContainerDraft {
            port_mappings: Some(vec![default_mapping()]),
            ..ContainerDraft::plain()
        }),
        container => container,
    };
    let container = container
        .map(|it| self::container(it, &networks))
        .transpose()?;
    let volumes = container.iter().flat_map(|it: &Container| &it.volumes);
    let kinds = || volumes.clone().map(|it| &it.kind);
    let is_resident = kinds().any(|it| matches!(it, VolumeKind::Persistent(_)));
    let is_bound = is_resident || kinds().any(|it| matches!(it, VolumeKind::External(_)));

    let health_checks = draft
        .health_checks
        .unwrap_or_default()
        .into_iter()
        .enumerate();
    let health_checks = health_checks.map(|(index, it)| health(index, it));
    let health_checks = health_checks.collect::<Result<Vec<_>, _>>()?;
    Ok(App {
        id: PathId::new(draft.id.as_deref().unwrap_or("/")),
        cmd: draft.cmd,
        args: draft.args.unwrap_or_default(),
        user: draft.user,
        env: draft.env.unwrap_or_default(),
        instances: draft.instances.unwrap_or(1),
        daemon: draft.daemon.unwrap_or_default(),
        cpus: draft.cpus.unwrap_or(CPUS),
        mem: draft.mem.unwrap_or(MEM),
        disk: draft.disk.unwrap_or_default(),
        gpus: draft.gpus.unwrap_or_default(),
        resource_limits: draft.resource_limits.map(|it| ResourceLimits {
            cpus: it.cpus.and_then(Result::ok),
            mem: it.mem.and_then(Result::ok),
        }),
        executor: draft.executor.unwrap_or_default(),
        executor_resources: draft.executor_resources,
        constraints: constraints(draft.constraints)?,
        accepted_resource_roles: draft.accepted_resource_roles,
        role: draft.role.unwrap_or_default(),
        fetch: draft.fetch.unwrap_or_default(),
        require_ports: on_host && draft.require_ports.unwrap_or_default(),
        port_definitions: draft.port_definitions.filter(|_| on_host),
        networks,
        container,
        backoff: Backoff {
            seconds: draft.backoff_seconds.unwrap_or(1),
            factor: draft.backoff_factor.unwrap_or(1.15),
            max_seconds: draft.max_launch_delay_seconds.unwrap_or(300),
        },
        health_checks: HealthCheck::set(health_checks),
        readiness_checks: draft.readiness_checks.unwrap_or_default(),
        check: draft.check.map(check).transpose()?,
        kill_grace_seconds: draft.kill_grace_seconds,
        dependencies: dependencies(draft.dependencies),
        upgrade: draft.upgrade.unwrap_or(match is_bound {
            true => Upgrade::bound(),
            false => Upgrade::default(),
        }),
        unreachable: draft.unreachable.unwrap_or(match is_resident {
            true => Unreachable::Disabled,
            false => Unreachable::Replace {
                inactive_after: Duration::ZERO,
                expunge_after: Duration::ZERO,
            },
        }),
        unhealthy: draft.unhealthy.unwrap_or_default(),
        kill_selection: draft.kill_selection.unwrap_or_default(),
        labels: draft.labels.unwrap_or_default(),
        secrets: draft.secrets.unwrap_or_default(),
        tty: draft.tty,
        version: Version::default(),
        version_info: VersionInfo::default(),
    })
}

fn networks(given: Option<Vec<Network>>, default: Option<&str>) -> Vec<Network> {
    let mut networks = given.unwrap_or_default();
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

fn dependencies(given: Option<Vec<String>>) -> Vec<PathId> {
    let paths = given.into_iter().flatten().map(|it| PathId::new(&it));
    scala_hash_order::set(paths.collect(), |it: &PathId| scala_hash_order::text(it.as_str()))
}

fn constraints(given: Option<Vec<Vec<String>>>) -> Result<Vec<Constraint>, Refusal> {
    let hash = |it: &Vec<String>| {
        let codes = it.iter().map(|it| scala_hash_order::text(it));
        scala_hash_order::sequence(&codes.collect::<Vec<_>>())
    };
    let constraints = scala_hash_order::set(given.unwrap_or_default(), hash);
    let read = constraints.iter().map(|it| Constraint::read(it));
    read.collect::<Result<_, _>>()
        .or_else(|it| refuse("/constraints", it.to_string()))
}

fn container(draft: ContainerDraft, networks: &[Network]) -> Result<Container, Refusal> {
    let is_bridged = networks.iter().any(|it| it.mode == NetworkMode::Bridge);
    let mut port_mappings = draft.port_mappings;
    for mapping in port_mappings.iter_mut().flatten().filter(|_| is_bridged) {
        mapping.host_port.get_or_insert(0);
    }
    let volumes = draft.volumes.into_iter().enumerate();
    let volumes = volumes.map(|(index, it)| volume(index, it));
    let on_host = networks.iter().any(|it| it.mode == NetworkMode::Host);
    Ok(Container {
        engine: draft.engine,
        docker: draft.docker.map(|it| docker(it, draft.engine)),
        volumes: volumes.collect::<Result<_, _>>()?,
        port_mappings: (!on_host).then(|| port_mappings.unwrap_or_default()),
        // Docker has parameters for that; Marathon leaves it out, too.
        linux_info: draft.linux_info.filter(|_| draft.engine == Engine::Mesos),
    })
}

fn docker(draft: DockerDraft, engine: Engine) -> Docker {
    Docker {
        image: draft.image,
        force_pull: draft.force_pull,
        privileged: draft.privileged && engine == Engine::Docker,
        parameters: draft.parameters,
        pull_secret: draft.pull_secret,
    }
}

fn volume(index: usize, draft: VolumeDraft) -> Result<Volume, Refusal> {
    let kind = match draft.kind {
        VolumeKindDraft::Host(path) => VolumeKind::Host(path),
        VolumeKindDraft::Secret(name) => VolumeKind::Secret(name),
        VolumeKindDraft::Csi(csi) => VolumeKind::External(External::Csi(csi)),
        VolumeKindDraft::Driver {
            size,
            name,
            options,
            shared,
            ..
        } => VolumeKind::External(External::Driver {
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
        } => {
            let constraints = constraints.iter().map(|it| Constraint::read(it));
            let path = format!("/container/volumes({index})/persistent/constraints");
            VolumeKind::Persistent(Persistent {
                kind: kind.unwrap_or_default(),
                size,
                max_size,
                profile,
                constraints: constraints
                    .collect::<Result<_, _>>()
                    .or_else(|it| refuse(&path, it.to_string()))?,
            })
        }
    };
    Ok(Volume {
        container_path: draft.container_path,
        read_only: draft.read_only,
        kind,
    })
}

fn health(index: usize, draft: HealthDraft) -> Result<HealthCheck, Refusal> {
    let path = |field: &str| format!("/healthChecks({index})/{field}");
    let HealthDraft { port, ipv6, .. } = draft;
    let mesos = draft.protocol.is_mesos();
    let http = |scheme, path| HealthProtocol::Http {
        mesos,
        scheme,
        path,
        port,
        ipv6,
    };
    let protocol = match (draft.protocol, draft.command) {
        (HealthWord::Command, Some(line)) => {
            if draft.path.is_some() || port.number.is_some() {
                let error = "a COMMAND check has neither path nor port";
                return refuse(&path("command"), error);
            }
            HealthProtocol::Command(line)
        }
        (HealthWord::Command, None) => {
            return refuse(&path("command"), "a COMMAND check needs a command");
        }
        (_, Some(_)) => {
            return refuse(&path("protocol"), "a check with a command has COMMAND here");
        }
        (HealthWord::Http | HealthWord::MesosHttp, None) => http(Scheme::Http, draft.path),
        (HealthWord::Https | HealthWord::MesosHttps, None) => http(Scheme::Https, draft.path),
        (HealthWord::Tcp | HealthWord::MesosTcp, None) => HealthProtocol::Tcp { mesos, port, ipv6 },
    };
    Ok(HealthCheck {
        protocol,
        grace_seconds: draft.grace_seconds,
        interval_seconds: draft.interval_seconds,
        timeout_seconds: draft.timeout_seconds,
        delay_seconds: match mesos {
            true => draft.delay_seconds,
            false => PLAIN_DELAY,
        },
        max_failures: draft.max_failures,
    })
}

fn check(draft: CheckDraft) -> Result<Check, Refusal> {
    let kind = match (draft.http, draft.tcp, draft.command) {
        (Some((port, path)), None, None) => CheckKind::Http { port, path },
        (None, Some(port), None) => CheckKind::Tcp { port },
        (None, None, Some(command)) => CheckKind::Command(command),
        _ => return refuse("/check", "needs one of http, tcp and exec"),
    };
    Ok(Check {
        kind,
        interval_seconds: draft.interval_seconds,
        timeout_seconds: draft.timeout_seconds,
        delay_seconds: draft.delay_seconds,
    })
}
