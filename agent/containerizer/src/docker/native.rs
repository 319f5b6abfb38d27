//! Translates a container of type `DOCKER` into a process task with an image, for an agent that lacks
//! or avoids the engine. [`unified`](super::unified) translates the other way.
//!
//! The parameters are parsed as for the engine. Those with a counterpart in `ContainerInfo` move
//! there, and the rest become [`DockerOptions`].

use super::{
    MESOS_BRIDGE_NETWORK, check_host_port,
    create_request::CreateRequest,
    parameters::{self, ParameterFiles, PullPolicy},
    task_files::read_parameter_file,
};
use crate::{
    images::DockerOptions,
    isolation::CapabilitySet,
    sandbox_paths::{ResolvedPath, SandboxView},
    spec::{ContainerSpec, ContainerizerKind},
    users::User,
};
use bollard::models::{HostConfig, ResourcesUlimits};
use std::collections::BTreeMap;
use tepui_image_runtimes::find_engine_setting;
use tepui_model::wire::{
    self, CommandInfo, ContainerInfo, NetworkInfo, Volume,
    container_info::{DockerInfo, MesosInfo, Type, docker_info::Network},
    linux_info::IpcMode,
    network_info::PortMapping,
    r_limit_info::{RLimit, r_limit},
    volume::Mode,
};

/// Returns the process task that behaves like the `DOCKER` container of `spec`. With `is_confined`,
/// it runs as the task's user on the host, whatever its image and its parameters say.
///
/// # Errors
/// Names a setting that is invalid or needs the engine.
pub fn to_native_spec(mut spec: ContainerSpec, is_confined: bool) -> Result<ContainerSpec, String> {
    let mut container = spec.container.take().unwrap_or_default();
    if let Some(setting) = find_engine_setting(&container) {
        return Err(format!(
            "{setting} needs the Docker engine, which this agent lacks; remove it, or run the task \
             on a host with Docker"
        ));
    }
    let docker = container.docker.take();
    let docker =
        docker.ok_or("container.docker is missing: a container of type DOCKER needs it")?;
    if docker.image.is_empty() {
        return Err("container.docker.image must not be empty".into());
    }
    let mut options = DockerOptions {
        is_confined,
        ..DockerOptions::default()
    };
    let request = parse_parameters(&spec, &docker, &mut container, &mut options)?;
    let (body, variables) = (request.body, request.environment.into_map());
    let host = body.host_config.unwrap_or_default();

    let is_forced = docker.force_pull_image() || request.pull == PullPolicy::Always;
    set_image(&mut container, &docker.image, is_forced);
    container.volumes.iter_mut().for_each(resolve_host_path);
    if body.tty == Some(true) {
        container.tty_info.get_or_insert_default();
    }
    options.hostname = body.hostname;
    set_network(&spec, &docker, &host, &mut container, &mut options)?;
    set_isolation(&host, &mut container, &mut options)?;
    set_command(&mut spec.command, body.entrypoint)?;
    add_variables(&mut spec.command, variables);
    let name = ("MESOS_CONTAINER_NAME".to_owned(), spec.docker_name());
    spec.environment.push(name);

    spec.kind = ContainerizerKind::Process;
    spec.container = Some(container);
    spec.docker_options = Some(Box::new(DockerOptions {
        user: body.user.filter(|user| !user.is_empty()),
        groups: host.group_add.unwrap_or_default(),
        working_dir: body.working_dir.filter(|dir| !dir.is_empty()),
        stop_signal: body.stop_signal,
        tmpfs: host.tmpfs.into_iter().flatten().collect(),
        is_read_only: host.readonly_rootfs == Some(true),
        extra_hosts: host.extra_hosts.unwrap_or_default(),
        dns: host.dns.unwrap_or_default(),
        dns_search: host.dns_search.unwrap_or_default(),
        dns_options: host.dns_options.unwrap_or_default(),
        ..options
    }));
    Ok(spec)
}

/// Returns the variables of a task's `env-file` parameters. Blocks on disk I/O.
pub(crate) fn read_env_files(
    spec: &ContainerSpec,
    files: &[String],
    user: Option<&User>,
) -> Result<BTreeMap<String, String>, String> {
    let sandbox = SandboxView::new(&spec.sandbox, &spec.volumes)?;
    let read = |location: &ResolvedPath| read_parameter_file(location, user);
    let (reader, mut request) = (
        ParameterFiles::new(&sandbox, &read),
        CreateRequest::default(),
    );
    for file in files {
        parameters::apply(&mut request, "env-file", file, &reader)?;
    }
    Ok(request.environment.into_map())
}

/// Parses the parameters. Those that name files are only noted, because the sandbox is still empty.
fn parse_parameters(
    spec: &ContainerSpec,
    docker: &DockerInfo,
    container: &mut ContainerInfo,
    options: &mut DockerOptions,
) -> Result<CreateRequest, String> {
    let sandbox = SandboxView::new(&spec.sandbox, &spec.volumes)?;
    let refuse = |_: &ResolvedPath| Err("a value that names no file".to_owned());
    let no_files = ParameterFiles::new(&sandbox, &refuse);
    let mut request = CreateRequest::default();
    for wire::Parameter { key, value } in &docker.parameters {
        match key.as_str() {
            "env-file" => options.env_files.push(value.clone()),
            // Only the engine has labels.
            "label-file" => {}
            "volume" | "v" => add_volume(value, container, options)?,
            _ => parameters::apply(&mut request, key, value, &no_files)?,
        }
    }
    Ok(request)
}

/// Applies a `volume` parameter: `/PATH`, or `SOURCE:/PATH[:ro]`.
fn add_volume(
    value: &str,
    container: &mut ContainerInfo,
    options: &mut DockerOptions,
) -> Result<(), String> {
    match value.split(':').collect::<Vec<_>>()[..] {
        [path] if path.starts_with('/') => options.volumes.push(path.to_owned()),
        [source, path, ref flags @ ..] if path.starts_with('/') => {
            let mode = if flags == ["ro"] { Mode::Ro } else { Mode::Rw };
            container.volumes.push(Volume {
                mode: mode as i32,
                container_path: path.to_owned(),
                host_path: Some(source.to_owned()),
                ..Volume::default()
            });
        }
        _ => {
            return Err(format!(
                "invalid docker parameter volume={value:?}: expected [source:]/path[:options]"
            ));
        }
    }
    Ok(())
}

/// As in `docker run -v`, a volume whose name starts with `/` is a host path.
fn resolve_host_path(volume: &mut Volume) {
    let source = volume.source.as_ref();
    let name = source.and_then(|source| Some(source.docker_volume.as_ref()?.name.clone()));
    if let Some(path) = name.filter(|name| name.starts_with('/')) {
        (volume.host_path, volume.source) = (Some(path), None);
    }
}

fn set_image(container: &mut ContainerInfo, name: &str, is_forced: bool) {
    // A framework may have put the registry's credentials there.
    let image = container.mesos.take().and_then(|mesos| mesos.image);
    let config = image.and_then(|image| image.docker?.config);
    let image = wire::Image {
        r#type: wire::image::Type::Docker as i32,
        docker: Some(wire::image::Docker {
            name: name.to_owned(),
            config,
            ..Default::default()
        }),
        cached: Some(!is_forced),
        ..Default::default()
    };
    container.r#type = Type::Mesos as i32;
    container.mesos = Some(MesosInfo { image: Some(image) });
}

/// Gives the command the meaning that it has in Docker: it follows the entry point, unless a shell runs it.
fn set_command(command: &mut CommandInfo, entrypoint: Option<Vec<String>>) -> Result<(), String> {
    let arguments = match (command.shell(), command.value.take()) {
        (true, Some(script)) if entrypoint.is_none() => {
            command.value = Some(script);
            return Ok(());
        }
        (true, Some(script)) => vec!["-c".to_owned(), script],
        (true, None) => Vec::new(),
        (false, program) => program
            .into_iter()
            .chain(command.arguments.drain(..))
            .collect(),
    };
    command.shell = Some(false);
    let Some(mut words) = entrypoint else {
        // The image supplies the entry point.
        command.arguments = arguments;
        return Ok(());
    };
    words.retain(|word| !word.is_empty());
    words.extend(arguments);
    let missing = "the docker parameter entrypoint is empty, so the task needs a command";
    command.value = Some(words.first().ok_or(missing)?.clone());
    command.arguments = words;
    Ok(())
}

fn add_variables(command: &mut CommandInfo, variables: BTreeMap<String, String>) {
    for (name, value) in variables {
        let environment = command.environment.get_or_insert_default();
        environment.variables.push(wire::environment::Variable {
            name,
            value: Some(value),
            ..Default::default()
        });
    }
}

/// Replaces Docker's network mode and published ports with a named network and its port mappings.
fn set_network(
    spec: &ContainerSpec,
    docker: &DockerInfo,
    host: &HostConfig,
    container: &mut ContainerInfo,
    options: &mut DockerOptions,
) -> Result<(), String> {
    let mode = match host.network_mode.as_deref() {
        Some("host") => Network::Host,
        Some("bridge") => Network::Bridge,
        _ => docker.network(),
    };
    options.sysctls = host.sysctls.clone().into_iter().flatten().collect();
    let mut networks = std::mem::take(&mut container.network_infos);
    if mode == Network::Host {
        let problem = if docker.network() == Network::Host && !docker.port_mappings.is_empty() {
            "container.docker.port_mappings need the BRIDGE or a USER network"
        } else if container.hostname.is_some() {
            "container.hostname must not be set with the HOST network"
        } else if !options.sysctls.is_empty() {
            "the docker parameter sysctl needs the BRIDGE or a USER network"
        } else {
            return Ok(());
        };
        return Err(problem.to_owned());
    }
    let is_named = |network: &NetworkInfo| !network.name().is_empty();
    if mode == Network::User && !(networks.len() == 1 && is_named(&networks[0])) {
        return Err(
            "container.network_infos must hold exactly one named network for a USER network".into(),
        );
    }
    let mut network = networks.drain(..).next().unwrap_or_default();
    if mode == Network::Bridge {
        network.name = Some(MESOS_BRIDGE_NETWORK.to_owned());
    }
    let mut mappings = published_ports(host);
    for mapping in &docker.port_mappings {
        check_host_port(spec, mapping.host_port)?;
        mappings.push(PortMapping {
            host_port: mapping.host_port,
            container_port: mapping.container_port,
            protocol: mapping.protocol.clone(),
        });
    }
    for mapping in mappings {
        if !network.port_mappings.contains(&mapping) {
            network.port_mappings.push(mapping);
        }
    }
    container.network_infos = vec![network];
    container.hostname = options.hostname.take().or(container.hostname.take());
    Ok(())
}

/// Returns the mappings of the `publish` parameters, which all name their host port.
fn published_ports(host: &HostConfig) -> Vec<PortMapping> {
    let ports: BTreeMap<_, _> = host.port_bindings.iter().flatten().collect();
    let mappings = ports.into_iter().flat_map(|(port, bindings)| {
        bindings.iter().flatten().filter_map(move |binding| {
            let (container_port, protocol) = port.split_once('/')?;
            Some(PortMapping {
                host_port: binding.host_port.as_ref()?.parse().ok()?,
                container_port: container_port.parse().ok()?,
                protocol: Some(protocol.to_owned()),
            })
        })
    });
    mappings.collect()
}

/// Applies the parameters for capabilities, shared memory, resource limits and security options.
fn set_isolation(
    host: &HostConfig,
    container: &mut ContainerInfo,
    options: &mut DockerOptions,
) -> Result<(), String> {
    let mut info = container.linux_info.clone().unwrap_or_default();
    if host.cap_add.is_some() || host.cap_drop.is_some() {
        let added = host.cap_add.as_deref().unwrap_or_default();
        let dropped = host.cap_drop.as_deref().unwrap_or_default();
        let set = CapabilitySet::from_docker(info.effective_capabilities.as_ref(), added, dropped)?;
        info.effective_capabilities = Some(set.to_wire());
    }
    if let Some(bytes) = host.shm_size.and_then(|size| u64::try_from(size).ok()) {
        info.shm_size = Some(u32::try_from(bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX));
    }
    if host.ipc_mode.as_deref() == Some("host") {
        info.set_ipc_mode(IpcMode::ShareParent);
    }
    for option in host.security_opt.iter().flatten() {
        if option == "seccomp=unconfined" {
            info.seccomp.get_or_insert_default().unconfined = Some(true);
        } else {
            options.no_new_privs = true;
        }
    }
    container.linux_info = Some(info).filter(|info| *info != wire::LinuxInfo::default());
    for ulimit in host.ulimits.iter().flatten() {
        let limit = to_rlimit(ulimit)?;
        let limits = &mut container.rlimit_info.get_or_insert_default().rlimits;
        limits.retain(|earlier| earlier.r#type != limit.r#type);
        limits.push(limit);
    }
    Ok(())
}

fn to_rlimit(ulimit: &ResourcesUlimits) -> Result<RLimit, String> {
    let name = ulimit.name.as_deref().unwrap_or_default();
    let kind = r_limit::Type::from_str_name(&format!("RLMT_{}", name.to_ascii_uppercase()));
    let kind = kind.ok_or_else(|| format!("docker parameter ulimit: {name:?} is not a limit"))?;
    // A negative number means no limit.
    let amount = |given: Option<i64>| u64::try_from(given.unwrap_or(-1)).unwrap_or(u64::MAX);
    Ok(RLimit {
        r#type: Some(kind as i32),
        soft: Some(amount(ulimit.soft)),
        hard: Some(amount(ulimit.hard)),
    })
}
