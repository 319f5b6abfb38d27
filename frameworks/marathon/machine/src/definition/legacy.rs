//! Validation and migration of deprecated app fields.
//!
//! Marathon up to 1.4 used `uris`, `ports`, `ipAddress`, and ports and networks inside
//! `container.docker`. These fields are still accepted, but not together with their replacements.

use super::{
    ContainerEngine, FetchUri, Network, NetworkMode, PortDefinition, PortMapping, Protocol,
    draft::{
        AppDraft, ContainerDraft, HealthProtocolName, LegacyDockerNetwork, LegacyIpAddress,
        VolumeKindDraft,
    },
    uri,
    validation_errors::{ValidationErrors, reject_field},
};
use crate::command::CommandRejection;
use std::collections::BTreeSet;

/// File extensions of archives that the fetcher extracts.
const ARCHIVE_EXTENSIONS: [&str; 9] = [
    ".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz", ".zip", ".gz", ".tar",
];

/// Validates that deprecated fields are consistent with each other and with their replacements.
///
/// # Errors
/// Lists every conflict.
pub(crate) fn validate(draft: &AppDraft) -> Result<(), CommandRejection> {
    let mut errors = ValidationErrors::default();
    if let Some(container) = &draft.container {
        validate_docker(container, &mut errors);
    }
    let is_docker = |it: &ContainerDraft| it.engine == ContainerEngine::Docker;
    let has_discovery = |it: &LegacyIpAddress| it.discovery.is_some();
    if draft.container.as_ref().is_some_and(is_docker)
        && draft.ip_address.as_ref().is_some_and(has_discovery)
    {
        errors.add(
            "/ipAddress",
            "discovery is not supported for containers of type DOCKER",
        );
    }
    for (index, it) in draft.uris.iter().flatten().enumerate() {
        if let Err(error) = uri::validate(it) {
            errors.add(format!("/uris({index})"), error);
        }
    }
    let has_both = is_non_empty(&draft.uris) && is_non_empty(&draft.fetch);
    errors.ensure(!has_both, "/uris", "use either uris or fetch");
    validate_ports(draft, &mut errors);
    let has_networks = is_non_empty(&draft.networks);
    let docker_network = draft.container.as_ref().and_then(docker_network);
    errors.ensure(
        !(has_networks && docker_network.is_some()),
        "/",
        "use either networks or container.docker.network",
    );
    errors.ensure(
        !(has_networks && draft.ip_address.is_some()),
        "/",
        "use either networks or ipAddress",
    );
    errors.into_result()
}

fn validate_docker(container: &ContainerDraft, errors: &mut ValidationErrors) {
    let Some(docker) = &container.docker else {
        return;
    };
    let mut reject_if = |is_set: bool, field: &str, error: &str| {
        errors.ensure(!is_set, &format!("/container/docker/{field}"), error);
    };
    let error = "registry credentials are not supported; use pullConfig with a secret";
    reject_if(docker.credential, "credential", error);
    if container.engine == ContainerEngine::Mesos {
        let error = "is only supported for containers of type DOCKER";
        reject_if(docker.network.is_some(), "network", error);
        reject_if(!docker.parameters.is_empty(), "parameters", error);
        reject_if(docker.port_mappings.is_some(), "portMappings", error);
    }
    let mut names = BTreeSet::new();
    let mappings = docker.port_mappings.iter().flatten();
    let has_duplicate_names = !mappings.flat_map(|it| &it.name).all(|it| names.insert(it));
    reject_if(
        has_duplicate_names,
        "portMappings",
        "port names must be unique",
    );
}

fn validate_ports(draft: &AppDraft, errors: &mut ValidationErrors) {
    let ports = draft.ports.iter().flatten();
    let mut seen = BTreeSet::new();
    let unique = ports.filter(|it| **it != 0).all(|it| seen.insert(*it));
    errors.ensure(unique, "/", "ports must be unique");

    let has_ports = is_non_empty(&draft.ports) || is_non_empty(&draft.port_definitions);
    errors.ensure(
        draft.ip_address.is_none() || !has_ports,
        "/",
        "an app with ipAddress must not set ports or portDefinitions",
    );
    if let (Some(ports), Some(definitions)) = (&draft.ports, &draft.port_definitions) {
        let defined = definitions.iter().map(|it| i64::from(it.port));
        let is_consistent = defined.eq(ports.iter().map(|it| i64::from(*it)));
        errors.ensure(is_consistent, "/", "use either ports or portDefinitions");
    }
}

fn is_non_empty<T>(list: &Option<Vec<T>>) -> bool {
    list.as_ref().is_some_and(|it| !it.is_empty())
}

fn docker_network(container: &ContainerDraft) -> Option<LegacyDockerNetwork> {
    container.docker.as_ref().and_then(|it| it.network)
}

/// Replaces deprecated fields with their current equivalents. `bridge_name` is the network name
/// that selects bridge mode in `ipAddress`.
///
/// # Errors
/// Fails if a value has no current equivalent, or if both forms are set. For complete definitions,
/// [`validate`] catches most of these cases earlier.
pub(crate) fn migrate(draft: &mut AppDraft, bridge_name: &str) -> Result<(), CommandRejection> {
    if let Some(uris) = draft.uris.take().filter(|it| !it.is_empty()) {
        if is_non_empty(&draft.fetch) {
            return reject_field("/uris", "use either uris or fetch");
        }
        draft.fetch = Some(uris.into_iter().map(fetch_from_uri).collect());
    }
    if let Some(ports) = draft.ports.take() {
        let definitions = ports.into_iter().map(port_definition_from_number).collect();
        draft.port_definitions.get_or_insert(definitions);
    }
    let address = draft.ip_address.take();
    let docker = draft.container.as_ref().and_then(docker_network);
    if address.is_some() || docker.is_some() {
        if draft.networks.is_some() {
            return reject_field(
                "/networks",
                "use either networks or the deprecated ipAddress and container.docker.network",
            );
        }
        draft.networks = Some(vec![migrate_network(
            address.as_ref(),
            docker,
            bridge_name,
        )?]);
    }
    if address.is_some() {
        draft
            .container
            .get_or_insert_with(ContainerDraft::without_image);
    }
    match &mut draft.container {
        Some(container) => migrate_container(container, address),
        None => Ok(()),
    }
}

/// Converts a `uris` entry to a `fetch` entry. Archives, recognized by extension, are extracted.
fn fetch_from_uri(uri: String) -> FetchUri {
    let name = uri.split(['?', '#']).next().unwrap_or_default();
    FetchUri {
        extract: ARCHIVE_EXTENSIONS.iter().any(|it| name.ends_with(it)),
        executable: false,
        cache: false,
        dest_path: None,
        uri,
    }
}

/// Converts a `ports` entry to a port definition. A negative number becomes an out-of-range port,
/// which validation rejects where ports matter.
fn port_definition_from_number(port: i32) -> PortDefinition {
    PortDefinition {
        port: u32::try_from(port).unwrap_or(u32::MAX),
        name: None,
        protocol: Protocol::Tcp,
        labels: Default::default(),
    }
}

fn migrate_network(
    address: Option<&LegacyIpAddress>,
    docker: Option<LegacyDockerNetwork>,
    bridge_name: &str,
) -> Result<Network, CommandRejection> {
    let name = address.and_then(|it| it.network.clone());
    let labels = address.map(|it| it.labels.clone()).unwrap_or_default();
    let mode = match docker {
        Some(LegacyDockerNetwork::None) => {
            let error = "NONE is not supported; expected BRIDGE, HOST or USER";
            return reject_field("/container/docker/network", error);
        }
        Some(LegacyDockerNetwork::Host) => NetworkMode::Host,
        Some(LegacyDockerNetwork::Bridge) => NetworkMode::Bridge,
        None if name.as_deref() == Some(bridge_name) => NetworkMode::Bridge,
        Some(LegacyDockerNetwork::User) | None => NetworkMode::Container,
    };
    Ok(Network {
        name: name.filter(|_| mode == NetworkMode::Container),
        labels: match mode {
            NetworkMode::Host => Default::default(),
            _ => labels,
        },
        mode,
    })
}

fn migrate_container(
    container: &mut ContainerDraft,
    address: Option<LegacyIpAddress>,
) -> Result<(), CommandRejection> {
    if let Some(docker) = &mut container.docker {
        docker.network = None;
        match (docker.port_mappings.take(), &container.port_mappings) {
            (Some(old), Some(_)) if !old.is_empty() => {
                let error = "use either container.docker.portMappings or container.portMappings";
                return reject_field("/container/docker/portMappings", error);
            }
            (Some(old), None) => container.port_mappings = Some(old),
            _ => {}
        }
    }
    let discovery = address.and_then(|it| it.discovery).unwrap_or_default();
    if discovery.is_empty() {
        return Ok(());
    }
    if container.engine == ContainerEngine::Docker || container.port_mappings.is_some() {
        let error = "discovery ports cannot be combined with type DOCKER or with portMappings";
        return reject_field("/ipAddress", error);
    }
    container.port_mappings = Some(discovery);
    Ok(())
}

/// Returns the port mapping that an app gets if it specifies none.
pub(crate) fn default_port_mapping() -> PortMapping {
    PortMapping {
        name: Some("default".into()),
        ..PortMapping::default()
    }
}

fn default_port_definition() -> PortDefinition {
    PortDefinition {
        name: Some("default".into()),
        ..port_definition_from_number(0)
    }
}

/// Fills in the default ports that a complete, migrated draft needs for its networks.
/// `has_definitions` is whether the request contained port definitions.
pub(crate) fn apply_network_defaults(draft: &mut AppDraft, has_definitions: bool) {
    let networks = draft.networks.get_or_insert_default();
    let on_host = networks.is_empty() || networks.iter().any(|it| it.mode == NetworkMode::Host);
    let has_non_host_network = networks.iter().any(|it| it.mode != NetworkMode::Host);
    let definitions = draft.port_definitions.take();
    if let Some(container) = &mut draft.container {
        if on_host {
            container.port_mappings = None;
        } else if container.port_mappings.is_none() {
            container.port_mappings = Some(vec![default_port_mapping()]);
        }
        let definition_count = definitions.as_ref().map_or(0, Vec::len);
        let mapping_count = container.port_mappings.as_ref().map_or(0, Vec::len);
        if has_non_host_network && definition_count > mapping_count {
            let mappings = container.port_mappings.get_or_insert_default();
            mappings.resize_with(definition_count, PortMapping::default);
        }
    }
    if !has_non_host_network {
        let definitions = definitions.unwrap_or_else(|| vec![default_port_definition()]);
        draft.port_definitions = Some(definitions);
    }
    let container = draft.container.as_ref();
    if has_definitions || container.is_some_and(|it| it.port_mappings.is_some()) {
        default_health_check_ports(draft);
    }
    let volumes = draft.container.iter().flat_map(|it| &it.volumes);
    let mut kinds = volumes.map(|it| &it.kind);
    if kinds.any(|it| matches!(it, VolumeKindDraft::Persistent { .. })) {
        draft.residency = Some(());
    }
}

/// Sets `portIndex` to 0 on network health checks that specify no port.
pub(crate) fn default_health_check_ports(draft: &mut AppDraft) {
    let checks = draft.health_checks.iter_mut().flatten();
    for check in checks.filter(|it| it.protocol != HealthProtocolName::Command) {
        if check.port.number.is_none() {
            check.port.index.get_or_insert(0);
        }
    }
}
