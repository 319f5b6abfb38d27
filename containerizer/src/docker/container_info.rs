//! Fields of `ContainerInfo` that are about processes and networks in general. Mesos leaves them
//! out for Docker; here the engine is asked for the same, or the task is refused.

use super::create_request::Creation;
use bollard::models::ResourcesUlimits;
use tepui_model::wire::{
    self, CapabilityInfo, LinuxInfo, NetworkInfo, container_info::docker_info::Network,
    linux_info::IpcMode,
};

/// Applies `rlimit_info`, `tty_info` and `linux_info`.
///
/// # Errors
/// The field that Docker cannot do, and what to use instead.
pub(super) fn apply(
    creation: &mut Creation,
    container: &wire::ContainerInfo,
) -> Result<(), String> {
    for limit in container.rlimit_info.iter().flat_map(|it| &it.rlimits) {
        creation
            .host()
            .ulimits
            .get_or_insert_default()
            .push(ulimit(limit)?);
    }
    if let Some(info) = &container.tty_info {
        creation.body.tty = Some(true);
        if let Some(size) = &info.window_size {
            creation.needs("container.tty_info.window_size", 42..);
            let size = [size.rows, size.columns].map(|it| it as usize);
            creation.host().console_size = Some(size.into());
        }
    }
    match &container.linux_info {
        Some(info) => linux(creation, info).map_err(|it| format!("container.linux_info.{it}")),
        None => Ok(()),
    }
}

fn ulimit(limit: &wire::r_limit_info::RLimit) -> Result<ResourcesUlimits, String> {
    use wire::r_limit_info::r_limit::Type;
    let kind = limit.r#type();
    let name = kind.as_str_name().trim_start_matches("RLMT_");
    if matches!(kind, Type::Unknown | Type::RlmtAs) {
        return Err(format!(
            "container.rlimit_info: Docker has no limit of type {name}"
        ));
    }
    // Both or none; none is "no limit".
    let number = |it: u64| i64::try_from(it).unwrap_or(-1);
    let (soft, hard) = match (limit.soft, limit.hard) {
        (Some(soft), Some(hard)) if soft <= hard => (number(soft), number(hard)),
        (None, None) => (-1, -1),
        _ => {
            return Err(format!(
                "container.rlimit_info: {name} must have soft and hard, the first not above the \
                 second, or neither"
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
fn linux(creation: &mut Creation, info: &LinuxInfo) -> Result<(), String> {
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
    let wanted = match (effective.map(names), bounding) {
        // Docker has one set for both, so it gets the stricter of the two.
        (Some(mut effective), Some(bounding)) => {
            effective.retain(|it| bounding.contains(it));
            Some(effective)
        }
        (effective, bounding) => effective.or(bounding),
    };
    let host = creation.host();
    if let Some(wanted) = wanted {
        host.cap_drop = Some(vec!["ALL".to_owned()]);
        host.cap_add = Some(wanted);
    }
    if info.share_pid_namespace() {
        return Err(
            "share_pid_namespace: a Docker task has no parent container; the parameter pid=host \
             shares the machine's"
                .into(),
        );
    }
    if let Some(seccomp) = &info.seccomp {
        if seccomp.profile_name.is_some() {
            return Err("seccomp.profile_name: use the parameter security-opt=seccomp=file".into());
        }
        if seccomp.unconfined() {
            let all = host.security_opt.get_or_insert_default();
            all.push("seccomp=unconfined".to_owned());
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

/// Applies what the one network of a task says beside its name.
///
/// # Errors
/// The field that Docker cannot do, and what to use instead.
pub(super) fn endpoint(
    creation: &mut Creation,
    network: Network,
    info: &NetworkInfo,
) -> Result<(), String> {
    let named = |it: &str| Err(format!("container.network_infos[0].{it}"));
    if network != Network::User && info.name.as_ref().is_some_and(|it| !it.is_empty()) {
        return named("name needs container.docker.network USER");
    }
    if !info.port_mappings.is_empty() && !matches!(network, Network::Bridge | Network::User) {
        return named("port_mappings need container.docker.network BRIDGE or USER");
    }
    // As the network plugins of Mesos, which do not ask whose the port is.
    for it in &info.port_mappings {
        creation.publish(it.host_port, it.container_port, it.protocol.as_deref());
    }
    if !info.groups.is_empty() {
        return named("groups are not supported");
    }
    for address in info
        .ip_addresses
        .iter()
        .filter_map(|it| it.ip_address.as_ref())
    {
        if network != Network::User {
            return named("ip_addresses need container.docker.network USER");
        }
        let ipam = creation.endpoint().ipam_config.get_or_insert_default();
        match address.contains(':') {
            true => ipam.ipv6_address = Some(address.clone()),
            false => ipam.ipv4_address = Some(address.clone()),
        }
    }
    Ok(())
}
