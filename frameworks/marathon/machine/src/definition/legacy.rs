//! Old forms of definitions, and the new ones that they stand for.
//!
//! Until 1.4 there were `uris`, `ports`, `ipAddress`, and ports and networks inside of
//! `container.docker`. They are taken as ever, but never together with what has replaced them.

use super::{
    Engine, Fetch, Network, NetworkMode, PortDefinition, PortMapping, Protocol,
    draft::{ContainerDraft, DockerNetwork, Draft, HealthWord, IpAddress, VolumeKindDraft},
    validation_errors::{Problems, refuse},
    uri,
};
use crate::command::Refusal;
use std::collections::BTreeSet;

/// Archives that the fetcher unpacks.
const ARCHIVES: [&str; 9] = [
    ".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz", ".zip", ".gz", ".tar",
];

/// Looks whether old fields go together with each other and with new ones.
///
/// # Errors
/// Everything that does not.
pub(crate) fn check(draft: &Draft) -> Result<(), Refusal> {
    let mut problems = Problems::default();
    if let Some(container) = &draft.container {
        check_docker(container, &mut problems);
    }
    let is_docker = |it: &ContainerDraft| it.engine == Engine::Docker;
    let has_discovery = |it: &IpAddress| it.discovery.is_some();
    if draft.container.as_ref().is_some_and(is_docker)
        && draft.ip_address.as_ref().is_some_and(has_discovery)
    {
        problems.add("/ipAddress", "Docker's containers have no discovery here");
    }
    for (index, it) in draft.uris.iter().flatten().enumerate() {
        if let Err(error) = uri::check(it) {
            problems.add(format!("/uris({index})"), error);
        }
    }
    let both = is_filled(&draft.uris) && is_filled(&draft.fetch);
    problems.expect(!both, "/uris", "use either this or fetch");
    check_ports(draft, &mut problems);
    let has_networks = is_filled(&draft.networks);
    let docker_network = draft.container.as_ref().and_then(docker_network);
    problems.expect(
        !(has_networks && docker_network.is_some()),
        "/",
        "use either networks or container.docker.network",
    );
    problems.expect(
        !(has_networks && draft.ip_address.is_some()),
        "/",
        "use either networks or ipAddress",
    );
    problems.end()
}

fn check_docker(container: &ContainerDraft, problems: &mut Problems) {
    let Some(docker) = &container.docker else {
        return;
    };
    let mut refuse = |is_there: bool, field: &str, error: &str| {
        problems.expect(!is_there, &format!("/container/docker/{field}"), error);
    };
    let error = "accounts of registries are secrets now; see pullConfig";
    refuse(docker.credential, "credential", error);
    if container.engine == Engine::Mesos {
        let error = "is for containers of type DOCKER only";
        refuse(docker.network.is_some(), "network", error);
        refuse(!docker.parameters.is_empty(), "parameters", error);
        refuse(docker.port_mappings.is_some(), "portMappings", error);
    }
    let mut names = BTreeSet::new();
    let mappings = docker.port_mappings.iter().flatten();
    let twice = !mappings.flat_map(|it| &it.name).all(|it| names.insert(it));
    refuse(twice, "portMappings", "names of ports must be unique");
}

fn check_ports(draft: &Draft, problems: &mut Problems) {
    let ports = draft.ports.iter().flatten();
    let mut seen = BTreeSet::new();
    let unique = ports.filter(|it| **it != 0).all(|it| seen.insert(*it));
    problems.expect(unique, "/", "ports must be unique");

    let has_ports = is_filled(&draft.ports) || is_filled(&draft.port_definitions);
    problems.expect(
        draft.ip_address.is_none() || !has_ports,
        "/",
        "an app with ipAddress has no ports on its agent",
    );
    if let (Some(ports), Some(definitions)) = (&draft.ports, &draft.port_definitions) {
        let defined = definitions.iter().map(|it| i64::from(it.port));
        let same = defined.eq(ports.iter().map(|it| i64::from(*it)));
        problems.expect(same, "/", "use either ports or portDefinitions");
    }
}

fn is_filled<T>(list: &Option<Vec<T>>) -> bool {
    list.as_ref().is_some_and(|it| !it.is_empty())
}

fn docker_network(container: &ContainerDraft) -> Option<DockerNetwork> {
    container.docker.as_ref().and_then(|it| it.network)
}

/// Puts new fields in the place of old ones. `bridge` is the network that once meant a bridge.
///
/// # Errors
/// What has no new form, or both. `check` finds most of it before, for apps that are sent as a whole.
pub(crate) fn renew(draft: &mut Draft, bridge: &str) -> Result<(), Refusal> {
    if let Some(uris) = draft.uris.take().filter(|it| !it.is_empty()) {
        if is_filled(&draft.fetch) {
            return refuse("/uris", "use either this or fetch");
        }
        draft.fetch = Some(uris.into_iter().map(artifact).collect());
    }
    if let Some(ports) = draft.ports.take() {
        let definitions = ports.into_iter().map(definition).collect();
        draft.port_definitions.get_or_insert(definitions);
    }
    let address = draft.ip_address.take();
    let docker = draft.container.as_ref().and_then(docker_network);
    if address.is_some() || docker.is_some() {
        if draft.networks.is_some() {
            return refuse("/networks", "use either this or the old fields for it");
        }
        draft.networks = Some(vec![network(address.as_ref(), docker, bridge)?]);
    }
    if address.is_some() {
        draft.container.get_or_insert_with(ContainerDraft::plain);
    }
    match &mut draft.container {
        Some(container) => renew_container(container, address),
        None => Ok(()),
    }
}

/// A file by its name: archives are unpacked.
fn artifact(uri: String) -> Fetch {
    let name = uri.split(['?', '#']).next().unwrap_or_default();
    Fetch {
        extract: ARCHIVES.iter().any(|it| name.ends_with(it)),
        executable: false,
        cache: false,
        dest_path: None,
        uri,
    }
}

/// A port by its number. A negative one becomes more than any port may be, and is refused where ports
/// count.
fn definition(port: i32) -> PortDefinition {
    PortDefinition {
        port: u32::try_from(port).unwrap_or(u32::MAX),
        name: None,
        protocol: Protocol::Tcp,
        labels: Default::default(),
    }
}

fn network(
    address: Option<&IpAddress>,
    docker: Option<DockerNetwork>,
    bridge: &str,
) -> Result<Network, Refusal> {
    let name = address.and_then(|it| it.network.clone());
    let labels = address.map(|it| it.labels.clone()).unwrap_or_default();
    let mode = match docker {
        Some(DockerNetwork::None) => {
            let error = "NONE has no meaning here; expected BRIDGE, HOST or USER";
            return refuse("/container/docker/network", error);
        }
        Some(DockerNetwork::Host) => NetworkMode::Host,
        Some(DockerNetwork::Bridge) => NetworkMode::Bridge,
        None if name.as_deref() == Some(bridge) => NetworkMode::Bridge,
        Some(DockerNetwork::User) | None => NetworkMode::Container,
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

fn renew_container(
    container: &mut ContainerDraft,
    address: Option<IpAddress>,
) -> Result<(), Refusal> {
    if let Some(docker) = &mut container.docker {
        docker.network = None;
        match (docker.port_mappings.take(), &container.port_mappings) {
            (Some(old), Some(_)) if !old.is_empty() => {
                let error = "use either this or container.portMappings";
                return refuse("/container/docker/portMappings", error);
            }
            (Some(old), None) => container.port_mappings = Some(old),
            _ => {}
        }
    }
    let discovery = address.and_then(|it| it.discovery).unwrap_or_default();
    if discovery.is_empty() {
        return Ok(());
    }
    if container.engine == Engine::Docker || container.port_mappings.is_some() {
        let error = "ports for discovery go together with neither type DOCKER nor portMappings";
        return refuse("/ipAddress", error);
    }
    container.port_mappings = Some(discovery);
    Ok(())
}

/// The port that an app has if none is mentioned.
pub(crate) fn default_mapping() -> PortMapping {
    PortMapping {
        name: Some("default".into()),
        ..PortMapping::default()
    }
}

fn default_definition() -> PortDefinition {
    PortDefinition {
        name: Some("default".into()),
        ..definition(0)
    }
}

/// Gives a whole app the ports that its networks ask for, once it has its new form. `has_definitions`:
/// whether it was sent with port definitions.
pub(crate) fn settle(draft: &mut Draft, has_definitions: bool) {
    let networks = draft.networks.get_or_insert_default();
    let on_host = networks.is_empty() || networks.iter().any(|it| it.mode == NetworkMode::Host);
    let elsewhere = networks.iter().any(|it| it.mode != NetworkMode::Host);
    let definitions = draft.port_definitions.take();
    if let Some(container) = &mut draft.container {
        if on_host {
            container.port_mappings = None;
        } else if container.port_mappings.is_none() {
            container.port_mappings = Some(vec![default_mapping()]);
        }
        let wanted = definitions.as_ref().map_or(0, Vec::len);
        let mapped = container.port_mappings.as_ref().map_or(0, Vec::len);
        if elsewhere && wanted > mapped {
            let mappings = container.port_mappings.get_or_insert_default();
            mappings.resize_with(wanted, PortMapping::default);
        }
    }
    if !elsewhere {
        let definitions = definitions.unwrap_or_else(|| vec![default_definition()]);
        draft.port_definitions = Some(definitions);
    }
    let container = draft.container.as_ref();
    if has_definitions || container.is_some_and(|it| it.port_mappings.is_some()) {
        name_ports(draft);
    }
    let volumes = draft.container.iter().flat_map(|it| &it.volumes);
    let mut kinds = volumes.map(|it| &it.kind);
    if kinds.any(|it| matches!(it, VolumeKindDraft::Persistent { .. })) {
        draft.residency = Some(());
    }
}

/// Health checks that say nothing of a port are about the first one.
pub(crate) fn name_ports(draft: &mut Draft) {
    let checks = draft.health_checks.iter_mut().flatten();
    for check in checks.filter(|it| it.protocol != HealthWord::Command) {
        if check.port.number.is_none() {
            check.port.index.get_or_insert(0);
        }
    }
}
