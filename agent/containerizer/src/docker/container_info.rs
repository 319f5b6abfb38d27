//! Maps the generic process and network fields of `ContainerInfo` to Docker options. Mesos ignores
//! these fields for Docker tasks; here they are either applied or rejected.

use super::create_request::CreateRequest;
use bollard::models::ResourcesUlimits;
use tepui_model::wire::{
    self, CapabilityInfo, LinuxInfo, NetworkInfo, container_info::docker_info::Network,
    linux_info::IpcMode,
};

/// Applies `rlimit_info`, `tty_info` and `linux_info`, and opens standard input if it is used.
///
/// # Errors
/// Names the field that Docker does not support, and the alternative.
pub(super) fn apply(
    request: &mut CreateRequest,
    container: &wire::ContainerInfo,
    open_stdin: bool,
) -> Result<(), String> {
    for limit in container.rlimit_info.iter().flat_map(|it| &it.rlimits) {
        request
            .host_config()
            .ulimits
            .get_or_insert_default()
            .push(to_ulimit(limit)?);
    }
    if open_stdin || container.tty_info.is_some() {
        request.body.open_stdin = Some(true);
        // Otherwise the engine does not pass on the end of the input.
        request.body.stdin_once = Some(container.tty_info.is_none());
    }
    if let Some(info) = &container.tty_info {
        request.body.tty = Some(true);
        if let Some(size) = &info.window_size {
            // The client of an interactive task sets the size when it attaches.
            if !open_stdin {
                request.require_api_version("container.tty_info.window_size", 42..);
            }
            let size = [size.rows, size.columns].map(|it| it as usize);
            request.host_config().console_size = Some(size.into());
        }
    }
    match &container.linux_info {
        Some(info) => {
            apply_linux_info(request, info).map_err(|it| format!("container.linux_info.{it}"))
        }
        None => Ok(()),
    }
}

fn to_ulimit(limit: &wire::r_limit_info::RLimit) -> Result<ResourcesUlimits, String> {
    use wire::r_limit_info::r_limit::Type;
    let kind = limit.r#type();
    let name = kind.as_str_name().trim_start_matches("RLMT_");
    if matches!(kind, Type::Unknown | Type::RlmtAs) {
        return Err(format!(
            "container.rlimit_info: Docker does not support limits of type {name}"
        ));
    }
    // Soft and hard are both set or both absent; absent means unlimited (-1).
    let to_limit = |it: u64| i64::try_from(it).unwrap_or(-1);
    let (soft, hard) = match (limit.soft, limit.hard) {
        (Some(soft), Some(hard)) if soft <= hard => (to_limit(soft), to_limit(hard)),
        (None, None) => (-1, -1),
        _ => {
            return Err(format!(
                "container.rlimit_info: {name} must set both soft and hard, with soft <= hard, \
                 or neither"
            ));
        }
    };
    Ok(ResourcesUlimits {
        name: Some(name.to_ascii_lowercase()),
        soft: Some(soft),
        hard: Some(hard),
    })
}

#[allow(deprecated)]
fn apply_linux_info(request: &mut CreateRequest, info: &LinuxInfo) -> Result<(), String> {
    let names = |it: &CapabilityInfo| -> Vec<String> {
        let names = it.capabilities().map(|it| it.as_str_name().to_owned());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    };
    let effective = info
        .effective_capabilities
        .as_ref()
        .or(info.capability_info.as_ref());
    let bounding = info.bounding_capabilities.as_ref().map(names);
    let capabilities = match (effective.map(names), bounding) {
        // Docker has a single capability set, so use the intersection.
        (Some(mut effective), Some(bounding)) => {
            effective.retain(|it| bounding.contains(it));
            Some(effective)
        }
        (effective, bounding) => effective.or(bounding),
    };
    let host = request.host_config();
    if let Some(capabilities) = capabilities {
        host.cap_drop = Some(vec!["ALL".to_owned()]);
        host.cap_add = Some(capabilities);
    }
    if info.share_pid_namespace() {
        return Err(
            "share_pid_namespace: a Docker task has no parent container; use the parameter \
             pid=host to share the host's PID namespace"
                .into(),
        );
    }
    if let Some(seccomp) = &info.seccomp {
        if seccomp.profile_name.is_some() {
            return Err("seccomp.profile_name: use the parameter security-opt=seccomp=file".into());
        }
        if seccomp.unconfined() {
            let options = host.security_opt.get_or_insert_default();
            options.push("seccomp=unconfined".to_owned());
        }
    }
    match info.ipc_mode() {
        IpcMode::Unknown => {}
        IpcMode::Private => host.ipc_mode = Some("private".to_owned()),
        IpcMode::ShareParent => host.ipc_mode = Some("host".to_owned()),
    }
    if let Some(megabytes) = info.shm_size {
        host.shm_size = Some(i64::from(megabytes) << 20);
    }
    Ok(())
}

/// Applies the addresses and port mappings of the task's `NetworkInfo`.
///
/// # Errors
/// Names the field that Docker does not support, and the alternative.
pub(super) fn apply_network_info(
    request: &mut CreateRequest,
    network: Network,
    info: &NetworkInfo,
) -> Result<(), String> {
    let field_error = |it: &str| Err(format!("container.network_infos[0].{it}"));
    if network != Network::User && info.name.as_ref().is_some_and(|it| !it.is_empty()) {
        return field_error("name needs container.docker.network USER");
    }
    if !info.port_mappings.is_empty() && !matches!(network, Network::Bridge | Network::User) {
        return field_error("port_mappings need container.docker.network BRIDGE or USER");
    }
    // Like Mesos' network plugins, do not check that the host port is in the task's resources.
    for it in &info.port_mappings {
        request.publish_port(it.host_port, it.container_port, it.protocol.as_deref());
    }
    if !info.groups.is_empty() {
        return field_error("groups need a CNI network");
    }
    for address in info
        .ip_addresses
        .iter()
        .filter_map(|it| it.ip_address.as_ref())
    {
        if network != Network::User {
            return field_error("ip_addresses need container.docker.network USER");
        }
        let ipam = request.endpoint().ipam_config.get_or_insert_default();
        if address.contains(':') {
            ipam.ipv6_address = Some(address.clone());
        } else {
            ipam.ipv4_address = Some(address.clone());
        }
    }
    Ok(())
}
