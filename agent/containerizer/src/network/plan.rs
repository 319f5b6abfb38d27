//! Decides from a container's spec who provides its network.

use super::{
    NetworkConfig,
    cni_config::{self, Attachment, CniNetwork},
};
use crate::spec::{ContainerSpec, ContainerizerKind};
use serde_json::Value;
use std::collections::BTreeMap;
use tepui_model::wire::{
    self,
    container_info::{Type, docker_info::Network},
};
use tepui_workload::short_names;

/// Maximum length of a host name in Linux.
const MAX_HOSTNAME_LEN: usize = 64;

/// Docker parameters that need the engine to own the container's network.
const ENGINE_NETWORK_PARAMETERS: &[&str] = &[
    "add-host",
    "dns",
    "dns-opt",
    "dns-option",
    "dns-search",
    "expose",
    "hostname",
    "ip",
    "ip6",
    "link",
    "mac-address",
    "net",
    "net-alias",
    "network",
    "network-alias",
    "publish",
    "publish-all",
    "restart",
];

/// How a container gets the networks that it names.
#[derive(Debug)]
pub(super) enum NetworkPlan {
    /// The Docker engine sets up the network with the container.
    Engine,
    /// A pause container on a Docker network provides the namespace.
    Pause,
    /// CNI plugins add these interfaces.
    Cni(Vec<Attachment>),
}

fn network_infos(spec: &ContainerSpec) -> impl Iterator<Item = &wire::NetworkInfo> {
    spec.container.iter().flat_map(|it| &it.network_infos)
}

/// Returns the container's named networks.
pub(crate) fn named_networks(spec: &ContainerSpec) -> impl Iterator<Item = &wire::NetworkInfo> {
    network_infos(spec).filter(|it| !it.name().is_empty())
}

fn docker_typed(spec: &ContainerSpec) -> Option<&wire::ContainerInfo> {
    let container = spec.container.as_ref();
    container.filter(|it| it.r#type() == Type::Docker && spec.kind == ContainerizerKind::Docker)
}

/// Returns whether the container asks for a network other than the host's or its parent's.
pub(crate) fn has_own_network(spec: &ContainerSpec) -> bool {
    let docker = docker_typed(spec).and_then(|it| it.docker.as_ref());
    named_networks(spec).next().is_some() || docker.is_some_and(|it| it.network() != Network::Host)
}

/// Plans the network of a container that has its own. Reads the CNI configurations of those that
/// are not in `generated`, which has the virtual networks and the built-in bridge.
pub(super) fn plan(
    spec: &ContainerSpec,
    config: &NetworkConfig,
    mut generated: BTreeMap<String, Value>,
) -> Result<NetworkPlan, String> {
    if let Some(container) = docker_typed(spec) {
        return plan_docker(spec, container, generated.into_values().next());
    }
    let (mut attachments, mut undefined) = (Vec::<Attachment>::new(), Vec::new());
    for info in named_networks(spec) {
        let name = info.name();
        if attachments.iter().any(|it| it.network == name) {
            return Err(format!("container.network_infos names '{name}' twice"));
        }
        let network = match (generated.remove(name), &config.config_dir) {
            (Some(own), _) => Some(CniNetwork::generated(own)),
            (None, Some(dir)) => cni_config::find(dir, name)?,
            (None, None) => None,
        };
        match network {
            Some(network) => attachments.push(network.attachment(info, attachments.len())?),
            None => undefined.push(name),
        }
    }
    match undefined[..] {
        [_] if attachments.is_empty() && spec.kind == ContainerizerKind::Docker => {
            Ok(NetworkPlan::Engine)
        }
        _ if network_infos(spec).any(|it| it.name().is_empty() && !it.port_mappings.is_empty()) => {
            Err("container.network_infos: an entry with port_mappings needs a name".into())
        }
        [] => Ok(NetworkPlan::Cni(attachments)),
        [_] if attachments.is_empty() => Ok(NetworkPlan::Pause),
        [name, ..] => Err(format!(
            "container.network_infos: no file in --network_cni_config_dir defines '{name}', and \
             a Docker network cannot be combined with other networks"
        )),
    }
}

/// Leaves a container of type `DOCKER` to the engine, unless its `USER` network is virtual.
fn plan_docker(
    spec: &ContainerSpec,
    container: &wire::ContainerInfo,
    virtual_config: Option<Value>,
) -> Result<NetworkPlan, String> {
    let docker = container
        .docker
        .as_ref()
        .filter(|it| it.network() == Network::User);
    let (Some(docker), Some(config), [info]) =
        (docker, virtual_config, &container.network_infos[..])
    else {
        return Ok(NetworkPlan::Engine);
    };
    if let Some(parameter) = docker
        .parameters
        .iter()
        .find(|it| ENGINE_NETWORK_PARAMETERS.contains(&it.key.as_str()))
    {
        return Err(format!(
            "container.docker.parameters: '{}' does not work on a virtual network; remove it",
            parameter.key
        ));
    }
    let mut info = info.clone();
    for mapping in &docker.port_mappings {
        crate::docker::check_host_port(spec, mapping.host_port)?;
        let mapping = wire::network_info::PortMapping {
            host_port: mapping.host_port,
            container_port: mapping.container_port,
            protocol: mapping.protocol.clone(),
        };
        if !info.port_mappings.contains(&mapping) {
            info.port_mappings.push(mapping);
        }
    }
    Ok(NetworkPlan::Cni(vec![
        CniNetwork::generated(config).attachment(&info, 0)?,
    ]))
}

/// Returns the zone in which the container looks up short names, if it names a valid one.
pub(super) fn dns_zone(spec: &ContainerSpec) -> Option<&str> {
    let labels = named_networks(spec).flat_map(|info| &info.labels);
    let mut labels = labels.flat_map(|labels| &labels.labels);
    let zone = labels.find(|label| label.key == short_names::ZONE_LABEL)?;
    Some(zone.value()).filter(|zone| short_names::is_zone(zone))
}

/// Returns `container.hostname`, or else the container's ID.
pub(super) fn hostname(spec: &ContainerSpec) -> Result<String, String> {
    let name = spec.container.as_ref().map_or("", |it| it.hostname());
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
    match name {
        "" => Ok(spec.container_id.chars().take(MAX_HOSTNAME_LEN).collect()),
        _ if name.len() <= MAX_HOSTNAME_LEN && name.chars().all(is_allowed) => Ok(name.to_owned()),
        _ => Err(format!(
            "container.hostname must be at most {MAX_HOSTNAME_LEN} letters, digits, '-', '.' or '_'"
        )),
    }
}
