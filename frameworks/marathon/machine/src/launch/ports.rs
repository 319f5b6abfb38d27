//! Port assignment: the ports that an app requests from an offer, and the ports that its task gets.

use crate::{
    App,
    definition::{Network, NetworkMode, PortRef, Protocol},
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_framework_machine::offer_matching;
use tepui_model::{hash, probe_address::ProbeAddress};

/// A port of an instance that has matched an offer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AssignedPort<'a> {
    /// The port's name in the app definition.
    pub name: Option<&'a str>,
    /// The number in the app definition; for a port mapping, the container port. 0 means any.
    pub declared_port: u32,
    /// The port on the host, if any.
    pub host_port: Option<u16>,
    /// The port as seen by the task.
    pub container_port: u16,
    /// The transport protocol.
    pub protocol: Protocol,
    /// Labels for load balancers.
    pub labels: &'a BTreeMap<String, String>,
    /// The networks on which the port is reachable. Empty means all.
    pub networks: &'a [String],
}

impl AssignedPort<'_> {
    /// Returns the port that clients connect to: the host port if there is one, otherwise the
    /// container port.
    pub fn advertised_port(&self) -> u16 {
        self.host_port.unwrap_or(self.container_port)
    }
}

/// Returns the app's networking mode. All networks of an app have the same mode.
pub(super) fn network_mode(app: &App) -> NetworkMode {
    let first: Option<&Network> = app.networks.first();
    first.map_or(NetworkMode::Host, |it| it.mode)
}

/// Returns the host ports that an instance needs.
pub(super) fn port_requests(app: &App) -> Vec<offer_matching::PortRequest> {
    use offer_matching::PortRequest::{Any, Exactly, None as Nothing};
    let mode = network_mode(app);
    if mode == NetworkMode::Host {
        let definitions = app.port_definitions.iter().flatten();
        // An out-of-range number becomes port 0, which no host offers.
        let exact = |port: u32| Exactly(u16::try_from(port).unwrap_or(0));
        let ports = definitions.map(|it| {
            if app.require_ports && it.port != 0 {
                exact(it.port)
            } else {
                Any
            }
        });
        return ports.collect();
    }
    let mappings = port_mappings(app).iter();
    let ports = mappings.map(|it| match it.host_port {
        None if mode == NetworkMode::Container => Nothing,
        None | Some(0) => Any,
        Some(port) => Exactly(port),
    });
    ports.collect()
}

fn port_mappings(app: &App) -> &[crate::definition::PortMapping] {
    let container = app.container.as_ref();
    let mappings = container.and_then(|it| it.port_mappings.as_deref());
    mappings.unwrap_or_default()
}

/// Combines the app's ports with the assigned `host_ports`. `seed` drives the choice of random
/// container ports.
pub(super) fn assign_ports<'a>(
    app: &'a App,
    host_ports: &[Option<u16>],
    seed: u64,
) -> Vec<AssignedPort<'a>> {
    let host_ports = host_ports.iter().copied().chain(std::iter::repeat(None));
    if network_mode(app) == NetworkMode::Host {
        let definitions = app.port_definitions.iter().flatten();
        let ports = definitions
            .zip(host_ports)
            .map(|(it, host_port)| AssignedPort {
                name: it.name.as_deref(),
                declared_port: it.port,
                host_port,
                container_port: host_port.unwrap_or(0),
                protocol: it.protocol,
                labels: &it.labels,
                networks: &[],
            });
        return ports.collect();
    }
    let mappings = port_mappings(app);
    let mut used: BTreeSet<u16> = mappings.iter().map(|it| it.container_port).collect();
    let ports = mappings.iter().zip(host_ports).map(|(it, host_port)| {
        let container_port = match (it.container_port, host_port) {
            (0, Some(host_port)) => host_port,
            (0, None) => pick_free_port(&used, seed),
            (port, _) => port,
        };
        used.insert(container_port);
        AssignedPort {
            name: it.name.as_deref(),
            declared_port: it.container_port.into(),
            host_port,
            container_port,
            protocol: it.protocol,
            labels: &it.labels,
            networks: &it.network_names,
        }
    });
    ports.collect()
}

/// Picks a pseudo-random port above 1024 that the container does not use yet.
fn pick_free_port(used: &BTreeSet<u16>, seed: u64) -> u16 {
    const MIN_PORT: u64 = 1025;
    let count = u64::from(u16::MAX) - MIN_PORT + 1;
    let mut candidates = (0..count).filter_map(|step| {
        let port = MIN_PORT + hash::bytes(seed, &step.to_le_bytes()) % count;
        u16::try_from(port).ok().filter(|it| !used.contains(it))
    });
    candidates.next().unwrap_or(u16::MAX)
}

/// The port of a check that refers to no port at all, such as `port: 0` in an app without ports.
/// Marathon launches such an app and the check fails, but a probe must have a valid port.
const UNUSED_PORT: u16 = 1;

/// Returns the explicit port number of a check. As elsewhere in a definition, 0 stands for the
/// assigned port.
fn explicit_number(port: PortRef) -> Option<u16> {
    port.number.filter(|it| *it != 0)
}

fn indexed_port<'a>(ports: &'a [AssignedPort<'a>], port: PortRef) -> Option<&'a AssignedPort<'a>> {
    ports.get(usize::from(port.index.unwrap_or(0)))
}

/// Returns the port for a check that runs inside the task's network.
pub(super) fn resolve_check_port(ports: &[AssignedPort<'_>], port: PortRef) -> u32 {
    let indexed = || indexed_port(ports, port).map(|it| it.container_port);
    let number = explicit_number(port).or_else(indexed);
    number.unwrap_or(UNUSED_PORT).into()
}

/// Returns the address for a check that connects as a client does.
pub(super) fn client_address(app: &App, ports: &[AssignedPort<'_>], port: PortRef) -> ProbeAddress {
    let Some(number) = explicit_number(port) else {
        return match indexed_port(ports, port) {
            Some(it) => it
                .host_port
                .map_or(ProbeAddress::Task(it.container_port), ProbeAddress::Agent),
            None => ProbeAddress::Agent(UNUSED_PORT),
        };
    };
    // On a container network, a number is a port of the task, unless the app uses it only as a
    // host port.
    let is_only_host_port = ports.iter().any(|it| it.host_port == Some(number))
        && ports.iter().all(|it| it.container_port != number);
    if network_mode(app) == NetworkMode::Container && !is_only_host_port {
        ProbeAddress::Task(number)
    } else {
        ProbeAddress::Agent(number)
    }
}

/// Returns the port inside the task's network that `address` leads to.
pub(super) fn port_behind(ports: &[AssignedPort<'_>], address: ProbeAddress) -> u32 {
    match address {
        ProbeAddress::Agent(number) => {
            let mapped = ports.iter().find(|it| it.host_port == Some(number));
            mapped.map_or(number, |it| it.container_port).into()
        }
        ProbeAddress::Task(number) => number.into(),
    }
}

impl Protocol {
    /// Returns the Mesos names of the protocols. Mesos expects one entry per protocol.
    pub(super) fn wire_names(self) -> &'static [&'static str] {
        match self {
            Protocol::Tcp => &["tcp"],
            Protocol::Udp => &["udp"],
            Protocol::UdpAndTcp => &["udp", "tcp"],
        }
    }
}
