//! Maps a [`ContainerSpec`] to a Docker container create request. Validation errors name the
//! offending field.
//!
//! `command.user` is not mapped: that user only owns the sandbox. The container runs as the image's
//! user unless a `user` parameter overrides it.

use super::{
    container_info,
    create_request::CreateRequest,
    parameters::{self, ParameterFiles},
    unified, volumes,
};
use crate::{
    cgroups,
    cluster_dns::{ClusterDns, Route},
    config::DockerConfig,
    dns::DnsSettings,
    environment::{self, Environment},
    sandbox_paths::{ResolvedPath, SandboxView},
    spec::{ContainerSpec, ResourceLimit},
};
use bollard::models::{ContainerCreateBody, HostConfig};
use std::collections::HashMap;
use tepui_model::wire::{self, container_info::docker_info::Network};

/// Label that holds [`ContainerizerConfig::owner`](crate::ContainerizerConfig::owner).
pub const OWNER_LABEL: &str = "tepui.owner";
/// Label that holds the container ID.
pub const CONTAINER_LABEL: &str = "tepui.container";
/// Label that holds the task ID.
pub const TASK_LABEL: &str = "tepui.task";
/// Label that holds the framework ID.
pub const FRAMEWORK_LABEL: &str = "tepui.framework";

/// Host properties that the mapping depends on.
#[derive(Clone, Copy, Debug)]
pub struct HostInfo {
    /// Total memory in bytes, used to compute `oom_score_adj`.
    pub memory: u64,
}

/// Builds the create request for a task. `read` reads the files that parameters name; see
/// [`ParameterFiles::new`].
///
/// # Errors
/// Returns a message that names the invalid field and what was expected.
pub fn build_create_request(
    spec: &ContainerSpec,
    config: &DockerConfig,
    owner: &str,
    host_info: HostInfo,
    read: &dyn Fn(&ResolvedPath) -> Result<String, String>,
) -> Result<CreateRequest, String> {
    let container = spec
        .container
        .as_ref()
        .ok_or("container is missing: a Docker task needs container.docker.image")?;
    let docker = container
        .docker
        .as_ref()
        .ok_or("container.docker is missing: a container of type DOCKER needs it")?;
    if docker.image.is_empty() {
        return Err("container.docker.image must not be empty".into());
    }
    // Deprecated in the protobuf, but frameworks still send it.
    #[allow(deprecated)]
    let volume_driver = docker.volume_driver.clone();
    let resolver = SandboxView::new(&spec.sandbox, &spec.volumes)?;
    let mut request = CreateRequest {
        body: ContainerCreateBody {
            image: Some(docker.image.clone()),
            labels: Some(build_labels(spec, owner)),
            host_config: Some(HostConfig {
                privileged: Some(docker.privileged.unwrap_or(false)),
                volume_driver,
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        },
        environment: build_environment(spec, config)?,
        ..CreateRequest::default()
    };
    apply_command(&mut request.body, &spec.command);
    request.body.hostname = crate::mpi::host_name(spec);
    apply_resources(request.host_config(), spec, config, host_info);
    if spec.amounts.gpus > 0.0 {
        request.require_api_version("the gpus resource", 40..);
        request.gpus = spec.amounts.gpus as usize;
    }
    volumes::add_mounts(&mut request, spec, &resolver, config)?;
    // A container of type `MESOS` gets these among the groups of its user.
    for gid in spec.volume_gids.iter().filter(|_| !super::is_unified(spec)) {
        let groups = request.host_config().group_add.get_or_insert_default();
        groups.push(gid.to_string());
    }
    apply_network(&mut request, spec, container, docker)?;
    container_info::apply(&mut request, container, spec.open_stdin)?;
    let files = ParameterFiles::new(&resolver, read);
    for parameter in &docker.parameters {
        parameters::apply(&mut request, &parameter.key, &parameter.value, &files)?;
    }
    apply_default_dns(request.host_config(), spec, config);
    request.finish();
    Ok(request)
}

/// Returns the variables of a task, without those of its image and its parameters.
pub(crate) fn build_environment(
    spec: &ContainerSpec,
    config: &DockerConfig,
) -> Result<Environment, String> {
    let command_variables =
        environment::command_variables(&spec.command).map_err(|it| it.message)?;
    let mut variables = Environment::default();
    variables.extend(spec.environment.iter().cloned());
    variables.extend([
        ("MESOS_SANDBOX".to_owned(), config.sandbox_directory.clone()),
        ("MESOS_CONTAINER_NAME".to_owned(), spec.docker_name()),
    ]);
    variables.extend(command_variables);
    Ok(variables)
}

fn build_labels(spec: &ContainerSpec, owner: &str) -> HashMap<String, String> {
    let builtin = [
        (OWNER_LABEL, owner),
        (CONTAINER_LABEL, &spec.container_id),
        (TASK_LABEL, &spec.task_id),
        (FRAMEWORK_LABEL, &spec.framework_id),
    ];
    // Built-in labels go last so that they take precedence: recovery depends on them.
    spec.labels
        .iter()
        .cloned()
        .chain(builtin.map(|(key, value)| (key.to_owned(), value.to_owned())))
        .collect()
}

fn apply_command(body: &mut ContainerCreateBody, command: &wire::CommandInfo) {
    if command.shell.unwrap_or(true) {
        if let Some(value) = &command.value {
            body.entrypoint = Some(vec!["/bin/sh".into()]);
            body.cmd = Some(vec!["-c".into(), value.clone()]);
        }
        return;
    }
    let argv: Vec<String> = command
        .value
        .iter()
        .chain(&command.arguments)
        .cloned()
        .collect();
    // Without a command or arguments, the image's default command runs.
    body.cmd = (!argv.is_empty()).then_some(argv);
}

fn apply_resources(
    host: &mut HostConfig,
    spec: &ContainerSpec,
    config: &DockerConfig,
    host_info: HostInfo,
) {
    let amounts = &spec.amounts;
    host.cpu_shares = Some(cgroups::cpu_shares(amounts.cpus, amounts.comes_last) as i64);
    if let Some(cpus) = amounts.cpu_quota(config.enable_cfs) {
        host.cpu_period = Some(cgroups::PERIOD_US as i64);
        host.cpu_quota = Some(cgroups::cpu_quota_us(cpus) as i64);
    }
    let request = (amounts.mem > 0.0).then(|| cgroups::memory_bytes(amounts.mem));
    match amounts.mem_limit {
        None => host.memory = request.map(|it| it as i64),
        Some(limit) => {
            if let ResourceLimit::At(mem) = limit {
                host.memory = Some(cgroups::memory_bytes(mem) as i64);
            }
            host.memory_reservation = request.map(|it| it as i64);
            if host.memory != host.memory_reservation {
                host.oom_score_adj = Some(burstable_oom_score_adj(
                    request.unwrap_or(0),
                    host_info.memory,
                ));
            }
        }
    }
}

/// Returns the `oom_score_adj` of a burstable task. The larger its share of the host's memory, the
/// later it is OOM-killed. The range 3 to 999 puts it before the agent and after best-effort tasks.
fn burstable_oom_score_adj(request: u64, total: u64) -> i64 {
    let share = (u128::from(request) * 1000)
        .checked_div(u128::from(total))
        .unwrap_or(0);
    (1000 - i64::try_from(share).unwrap_or(1000)).clamp(3, 999)
}

pub(super) fn apply_network(
    request: &mut CreateRequest,
    spec: &ContainerSpec,
    container: &wire::ContainerInfo,
    docker: &wire::container_info::DockerInfo,
) -> Result<(), String> {
    let network = docker.network.map_or(Network::Host, |it| {
        Network::try_from(it).unwrap_or(Network::Host)
    });
    let mode = match network {
        Network::Host => "host".to_owned(),
        Network::Bridge => "bridge".to_owned(),
        Network::None => "none".to_owned(),
        Network::User => match container.network_infos.as_slice() {
            [network_info] => network_info
                .name
                .clone()
                .filter(|it| !it.is_empty())
                .ok_or("container.network_infos[0].name is missing: a USER network needs it")
                .and_then(|it| {
                    if it.contains(':') {
                        // The engine would interpret `container:NAME` as another container's network
                        // namespace.
                        Err("container.network_infos[0].name must be a network name, without ':'")
                    } else {
                        Ok(it)
                    }
                })?,
            other => {
                return Err(format!(
                    "container.network_infos must hold exactly one network for a USER network, \
                     not {}",
                    other.len()
                ));
            }
        },
    };
    if let Some(network_info) = container.network_infos.first() {
        container_info::apply_network_info(request, network, network_info)?;
    }
    if let Some(hostname) = &container.hostname {
        if network == Network::Host {
            return Err("container.hostname must not be set with the HOST network".into());
        }
        request.body.hostname = Some(hostname.clone());
    }
    if network == Network::User {
        // A user-defined network needs an endpoint entry, even an empty one.
        request.endpoint();
    }
    if !docker.port_mappings.is_empty() && !matches!(network, Network::Bridge | Network::User) {
        return Err("container.docker.port_mappings need the BRIDGE or a USER network".to_owned());
    }
    for mapping in &docker.port_mappings {
        check_host_port(spec, mapping.host_port)?;
        let (host_port, container_port) = (mapping.host_port, mapping.container_port);
        request.publish_port(host_port, container_port, mapping.protocol.as_deref());
    }
    request.host_config().network_mode = Some(mode);
    Ok(())
}

/// Checks that a port of `docker.port_mappings` is among the task's resources.
pub(crate) fn check_host_port(spec: &ContainerSpec, port: u32) -> Result<(), String> {
    let mut ranges = spec.amounts.ports.iter();
    if u16::try_from(port)
        .is_ok_and(|port| ranges.any(|(first, last)| (*first..=*last).contains(&port)))
    {
        Ok(())
    } else {
        Err(format!(
            "container.docker.port_mappings: host_port {port} is not in the task's resources"
        ))
    }
}

/// An option of `resolv.conf` that changes nothing.
const DEFAULT_RESOLVER_OPTION: &str = "attempts:2";

/// Applies `--default_container_dns` and then `--cluster_dns`. As in Mesos, any DNS parameter of the
/// task replaces all of the former.
pub(super) fn apply_default_dns(
    host: &mut HostConfig,
    spec: &ContainerSpec,
    config: &DockerConfig,
) {
    let mode = host.network_mode.as_deref().unwrap_or_default();
    let has_own = host.dns.is_some() || host.dns_search.is_some() || host.dns_options.is_some();
    let default = config.dns.find(unified::is_unified(spec), mode);
    if let Some(dns) = default.filter(|_| !has_own) {
        host.dns = Some(dns.nameservers.iter().map(ToString::to_string).collect());
        host.dns_search = Some(dns.search.clone());
        host.dns_options = Some(dns.options.clone());
    }
    if host.dns.as_ref().is_none_or(Vec::is_empty) {
        apply_cluster_dns(host, &config.cluster_dns);
    }
}

/// Sets the name servers of `--cluster_dns`. The engine adds the host's search domains.
fn apply_cluster_dns(host: &mut HostConfig, cluster_dns: &ClusterDns) {
    let route = match host.network_mode.as_deref().unwrap_or_default() {
        "none" => return,
        mode if mode.contains(':') => return,
        "host" => Route::HostNetwork,
        _ => Route::ThroughHost,
    };
    let Some(mut dns) = cluster_dns.settings(route) else {
        return;
    };
    host.dns = Some(dns.nameservers.iter().map(ToString::to_string).collect());
    if host.dns_options.as_ref().is_none_or(Vec::is_empty) {
        // An empty list would stand for the host's, with the option that was left out.
        if dns.options.is_empty() && !DnsSettings::of_host().options.is_empty() {
            dns.options.push(DEFAULT_RESOLVER_OPTION.to_owned());
        }
        host.dns_options = Some(dns.options);
    }
}

#[cfg(test)]
#[path = "mapping_tests.rs"]
mod tests;
