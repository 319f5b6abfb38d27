//! Builds the LAUNCH_GROUP operation for a pod instance: the default executor, which holds the
//! networks, host ports and persistent volumes, and one task for each container.

use super::{
    LaunchContext, MissingSecret, amount, container, environment,
    ports::{self, AssignedPort},
    probes, to_wire_labels,
};
use crate::{
    InstanceId,
    definition::{
        CheckCommand, ContainerEngine, DockerSpec, Pod, PodContainer, Volume, VolumeKind,
        VolumeMount,
    },
};
use std::{collections::BTreeMap, time::Duration};
use tepui_model::{
    Scalar,
    wire::{
        self, CommandInfo, ContainerInfo, TaskInfo,
        container_info::{MesosInfo, Type},
        offer::{Operation, operation},
        volume::{Mode, Source, source},
    },
};

/// The directory of ephemeral volumes in the executor's sandbox.
const EPHEMERAL_VOLUMES: &str = "volumes";

/// The identity of one launch of a pod instance.
#[derive(Clone, Copy)]
pub(crate) struct GroupIdentity<'a> {
    pub instance: &'a InstanceId,
    pub incarnation: u32,
    pub framework_id: Option<&'a str>,
}

/// Returns the scalar resources that a container requests.
pub(super) fn requests(container: &PodContainer) -> [(&'static str, Scalar); 4] {
    let it = container.resources;
    let gpus = f64::from(it.gpus);
    [
        ("cpus", it.cpus),
        ("mem", it.mem),
        ("disk", it.disk),
        ("gpus", gpus),
    ]
    .map(|(name, value)| (name, amount(name, value)))
}

/// Builds the operation that launches an instance of `pod`.
///
/// # Errors
/// Fails if the pod references a secret that does not exist.
pub(crate) fn build_task_group(
    mut launch: LaunchContext<'_>,
    pod: &Pod,
    identity: GroupIdentity<'_>,
) -> Result<Operation, MissingSecret> {
    let mut resources = std::mem::take(&mut launch.resources);
    let (app, ports) = (launch.app, launch.assigned_ports());
    let executor_id = identity.instance.executor_id(identity.incarnation);
    let shared_variables = environment::pod_variables(&launch, pod, &ports, &executor_id);
    let mut checks = app.health_checks.iter().enumerate();
    let mut remaining_ports = &ports[..];
    let mut tasks = Vec::with_capacity(pod.containers.len());
    for it in &pod.containers {
        let task_id = (identity.instance).container_task_id(&it.name, identity.incarnation);
        let own_ports = remaining_ports.split_off(..it.endpoints.len());
        let check = it.health_check.as_ref().and_then(|_| checks.next());
        let probe = check.map(|(index, it)| probes::build_health_probe(app, &ports, index, it));
        let grace = it.lifecycle.flatten();
        let grace = grace.and_then(|it| Duration::try_from_secs_f64(it).ok());
        let environment =
            environment::build_container_environment(&launch, it, &task_id, &shared_variables)?;
        tasks.push(TaskInfo {
            name: it.name.clone(),
            task_id: wire::TaskId { value: task_id },
            agent_id: launch.agent_id.clone(),
            resources: take_requested(&mut resources, it),
            command: Some(CommandInfo {
                environment: Some(environment),
                user: it.user.clone().or_else(|| app.user.clone()),
                ..build_command_info(it)
            }),
            container: Some(build_container_info(&launch, pod, it)?),
            kill_policy: grace.map(super::kill_policy),
            labels: to_wire_labels(&super::with_own_labels(&it.labels, app)),
            discovery: Some(super::build_discovery_info(
                app,
                own_ports.unwrap_or_default(),
            )),
            limits: super::resource_limits(it.resource_limits),
            probes: probe.into_iter().collect(),
            ..TaskInfo::default()
        });
    }
    let framework_id = identity.framework_id.map(str::to_owned);
    let executor = wire::ExecutorInfo {
        r#type: Some(wire::executor_info::Type::Default as i32),
        executor_id: wire::ExecutorId { value: executor_id },
        framework_id: framework_id.map(|value| wire::FrameworkId { value }),
        resources,
        container: Some(build_executor_container(&launch, pod, &ports)),
        labels: to_wire_labels(&app.labels),
        ..wire::ExecutorInfo::default()
    };
    Ok(Operation {
        r#type: Some(operation::Type::LaunchGroup as i32),
        launch_group: Some(operation::LaunchGroup {
            executor,
            task_group: wire::TaskGroupInfo { tasks },
        }),
        ..Operation::default()
    })
}

/// Moves a container's requests out of the matched resources. One request may be split between
/// reserved and unreserved resources.
fn take_requested(matched: &mut Vec<wire::Resource>, of: &PodContainer) -> Vec<wire::Resource> {
    let mut taken = Vec::new();
    for (name, mut needed) in requests(of) {
        let pools = matched.iter_mut();
        for pool in pools.filter(|it| it.name == name && it.disk.is_none()) {
            let available = amount(name, pool.scalar.map_or(0.0, |it| it.value));
            let part = available.min(needed);
            if !part.is_zero() {
                needed = needed.saturating_sub(part);
                pool.scalar = Some(available.saturating_sub(part).to_wire());
                taken.push(wire::Resource {
                    scalar: Some(part.to_wire()),
                    ..pool.clone()
                });
            }
        }
    }
    matched.retain(|it| it.scalar.is_none_or(|it| it.value > 0.0));
    taken
}

fn build_command_info(container: &PodContainer) -> CommandInfo {
    let keeps_entrypoint = container.image.is_some() && container.override_entrypoint != Some(true);
    let (shell, value, arguments) = match &container.command {
        Some(CheckCommand::Shell(line)) => (true, Some(line), &[][..]),
        Some(CheckCommand::Argv(argv)) => {
            (false, argv.first().filter(|_| !keeps_entrypoint), &argv[..])
        }
        None => (false, None, &[][..]),
    };
    CommandInfo {
        uris: container.artifacts.iter().map(super::to_wire_uri).collect(),
        shell: Some(shell),
        value: value.cloned(),
        arguments: arguments.to_vec(),
        ..CommandInfo::default()
    }
}

fn build_executor_container(
    launch: &LaunchContext<'_>,
    pod: &Pod,
    ports: &[AssignedPort<'_>],
) -> ContainerInfo {
    let mode = ports::network_mode(launch.app);
    ContainerInfo {
        r#type: Type::Mesos as i32,
        network_infos: container::build_network_infos(launch, mode, ContainerEngine::Mesos, ports),
        linux_info: pod.linux_info.as_ref().map(container::build_linux_info),
        hostname: container::member_host_name(launch),
        ..ContainerInfo::default()
    }
}

fn build_container_info(
    launch: &LaunchContext<'_>,
    pod: &Pod,
    of: &PodContainer,
) -> Result<ContainerInfo, MissingSecret> {
    let image = of.image.as_ref().map(|it| DockerSpec {
        image: it.id.clone(),
        force_pull: it.force_pull == Some(true),
        privileged: false,
        parameters: Vec::new(),
        pull_secret: it.pull_secret.clone(),
    });
    let image = image.map(|it| container::build_image(launch, &it));
    let mounts = of.volume_mounts.iter();
    let volumes = mounts.filter_map(|it| build_volume(launch, pod, it).transpose());
    let files = super::file_volumes(launch, of.image.is_some())?;
    let volumes = volumes.chain(files.into_iter().map(Ok));
    let linux_info = of.linux_info.as_ref().map(container::build_linux_info);
    Ok(ContainerInfo {
        r#type: Type::Mesos as i32,
        volumes: volumes.collect::<Result<_, _>>()?,
        mesos: (image.transpose()?).map(|image| MesosInfo { image: Some(image) }),
        linux_info: Some(wire::LinuxInfo {
            share_cgroups: Some(pod.legacy_shared_cgroups == Some(true)),
            ..linux_info.unwrap_or_default()
        }),
        tty_info: (of.tty == Some(true)).then(wire::TtyInfo::default),
        ..ContainerInfo::default()
    })
}

/// Builds a mount. Ephemeral and persistent volumes are directories in the executor's sandbox.
fn build_volume(
    launch: &LaunchContext<'_>,
    pod: &Pod,
    mount: &VolumeMount,
) -> Result<Option<wire::Volume>, MissingSecret> {
    let (container_path, read_only) = (mount.mount_path.clone(), mount.read_only);
    let path = match pod.volume(&mount.name).and_then(|it| it.kind.clone()) {
        None => format!("{EPHEMERAL_VOLUMES}/{}", mount.name),
        Some(VolumeKind::Persistent(_)) => mount.name.clone(),
        Some(kind) => {
            let volume = Volume {
                container_path,
                read_only,
                kind,
            };
            return container::build_volume(launch, ContainerEngine::Mesos, &volume);
        }
    };
    Ok(Some(wire::Volume {
        mode: if read_only { Mode::Ro } else { Mode::Rw } as i32,
        container_path,
        source: Some(Source {
            r#type: Some(source::Type::SandboxPath as i32),
            sandbox_path: Some(source::SandboxPath {
                r#type: Some(source::sandbox_path::Type::Parent as i32),
                path,
            }),
            ..Source::default()
        }),
        ..wire::Volume::default()
    }))
}

/// Returns the host ports of each container by endpoint name, given those of the pod's endpoints.
pub(crate) fn host_ports_by_container(
    pod: &Pod,
    ports: &[Option<u16>],
) -> Vec<BTreeMap<String, u16>> {
    let mut ports = ports.iter();
    let by_container = pod.containers.iter().map(|container| {
        let endpoints = container.endpoints.iter().zip(&mut ports);
        let mapped = endpoints.filter_map(|(it, port)| Some((it.name.clone(), (*port)?)));
        mapped.collect()
    });
    by_container.collect()
}
