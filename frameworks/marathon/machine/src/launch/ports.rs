//! The ports of an app, before and after an instance has its place.

use crate::{
    App,
    definition::{Network, NetworkMode, PortRef, Protocol},
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_driver_machine::offer_matching;
use tepui_model::hash;

/// A port of an instance that has its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AssignedPort<'a> {
    /// What the definition calls it.
    pub name: Option<&'a str>,
    /// The number in the definition, inside where ports are mapped; 0: any.
    pub declared_port: u32,
    /// On the machine.
    pub host_port: Option<u16>,
    /// As the task itself knows it.
    pub container_port: u16,
    /// What is spoken there.
    pub protocol: Protocol,
    /// For load balancers.
    pub labels: &'a BTreeMap<String, String>,
    /// Networks through which it is reached; all when empty.
    pub networks: &'a [String],
}

impl AssignedPort<'_> {
    /// By which others find it: the machine's, or inside the container's own network.
    pub fn advertised_port(&self) -> u16 {
        self.host_port.unwrap_or(self.container_port)
    }
}

/// Of which kind the networks of an app are. They are all of one.
pub(super) fn network_mode(app: &App) -> NetworkMode {
    let first: Option<&Network> = app.networks.first();
    first.map_or(NetworkMode::Host, |it| it.mode)
}

/// Which ports of a machine an instance needs.
pub(super) fn port_requests(app: &App) -> Vec<offer_matching::PortRequest> {
    use offer_matching::PortRequest::{Any, Exactly, None as Nothing};
    let mode = network_mode(app);
    if mode == NetworkMode::Host {
        let definitions = app.port_definitions.iter().flatten();
        // No machine has port 0, which is what a number beyond all ports becomes.
        let exact = |port: u32| Exactly(u16::try_from(port).unwrap_or(0));
        let ports = definitions.map(|it| match app.require_ports {
            true if it.port != 0 => exact(it.port),
            _ => Any,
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

/// The ports of an instance that was given these of its machine. `draw` makes random choices.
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

/// A port above the reserved ones that nothing else of the container has.
fn pick_free_port(used: &BTreeSet<u16>, seed: u64) -> u16 {
    const MIN_PORT: u64 = 1025;
    let count = u64::from(u16::MAX) - MIN_PORT + 1;
    let mut candidates = (0..count).filter_map(|step| {
        let port = MIN_PORT + hash::bytes(seed, &step.to_le_bytes()) % count;
        u16::try_from(port).ok().filter(|it| !used.contains(it))
    });
    candidates.next().unwrap_or(u16::MAX)
}

/// The port that a check means, as the task itself knows it.
pub(super) fn resolve_check_port(ports: &[AssignedPort<'_>], port: PortRef) -> u32 {
    match port.number {
        Some(number) => number.into(),
        // Definitions are checked: there is one.
        None => {
            let index = usize::from(port.index.unwrap_or(0));
            ports.get(index).map_or(0, |it| it.container_port.into())
        }
    }
}

impl Protocol {
    /// Each protocol by itself, as Mesos wants them.
    pub(super) fn wire_names(self) -> &'static [&'static str] {
        match self {
            Protocol::Tcp => &["tcp"],
            Protocol::Udp => &["udp"],
            Protocol::UdpAndTcp => &["udp", "tcp"],
        }
    }
}
