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
pub(super) struct Port<'a> {
    /// What the definition calls it.
    pub name: Option<&'a str>,
    /// The number in the definition, inside where ports are mapped; 0: any.
    pub declared: u32,
    /// On the machine.
    pub host: Option<u16>,
    /// As the task itself knows it.
    pub inside: u16,
    /// What is spoken there.
    pub protocol: Protocol,
    /// For load balancers.
    pub labels: &'a BTreeMap<String, String>,
    /// Networks through which it is reached; all when empty.
    pub networks: &'a [String],
}

impl Port<'_> {
    /// By which others find it: the machine's, or inside the container's own network.
    pub fn outside(&self) -> u16 {
        self.host.unwrap_or(self.inside)
    }
}

/// Of which kind the networks of an app are. They are all of one.
pub(super) fn mode(app: &App) -> NetworkMode {
    let first: Option<&Network> = app.networks.first();
    first.map_or(NetworkMode::Host, |it| it.mode)
}

/// Which ports of a machine an instance needs.
pub(super) fn demanded(app: &App) -> Vec<offer_matching::Port> {
    use offer_matching::Port::{Any, Exactly, None as Nothing};
    let mode = mode(app);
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
    let mappings = mappings(app).iter();
    let ports = mappings.map(|it| match it.host_port {
        None if mode == NetworkMode::Container => Nothing,
        None | Some(0) => Any,
        Some(port) => Exactly(port),
    });
    ports.collect()
}

fn mappings(app: &App) -> &[crate::definition::PortMapping] {
    let container = app.container.as_ref();
    let mappings = container.and_then(|it| it.port_mappings.as_deref());
    mappings.unwrap_or_default()
}

/// The ports of an instance that was given these of its machine. `draw` makes random choices.
pub(super) fn placed<'a>(app: &'a App, given: &[Option<u16>], draw: u64) -> Vec<Port<'a>> {
    let given = given.iter().copied().chain(std::iter::repeat(None));
    if mode(app) == NetworkMode::Host {
        let definitions = app.port_definitions.iter().flatten();
        let ports = definitions.zip(given).map(|(it, host)| Port {
            name: it.name.as_deref(),
            declared: it.port,
            host,
            inside: host.unwrap_or(0),
            protocol: it.protocol,
            labels: &it.labels,
            networks: &[],
        });
        return ports.collect();
    }
    let mappings = mappings(app);
    let mut taken: BTreeSet<u16> = mappings.iter().map(|it| it.container_port).collect();
    let ports = mappings.iter().zip(given).map(|(it, host)| {
        let inside = match (it.container_port, host) {
            (0, Some(host)) => host,
            (0, None) => free(&taken, draw),
            (port, _) => port,
        };
        taken.insert(inside);
        Port {
            name: it.name.as_deref(),
            declared: it.container_port.into(),
            host,
            inside,
            protocol: it.protocol,
            labels: &it.labels,
            networks: &it.network_names,
        }
    });
    ports.collect()
}

/// A port above the reserved ones that nothing else of the container has.
fn free(taken: &BTreeSet<u16>, draw: u64) -> u16 {
    const FIRST: u64 = 1025;
    let count = u64::from(u16::MAX) - FIRST + 1;
    let mut candidates = (0..count).filter_map(|step| {
        let port = FIRST + hash::bytes(draw, &step.to_le_bytes()) % count;
        u16::try_from(port).ok().filter(|it| !taken.contains(it))
    });
    candidates.next().unwrap_or(u16::MAX)
}

/// The port that a check means, as the task itself knows it.
pub(super) fn checked(ports: &[Port<'_>], port: PortRef) -> u32 {
    match port.number {
        Some(number) => number.into(),
        // Definitions are checked: there is one.
        None => {
            let index = usize::from(port.index.unwrap_or(0));
            ports.get(index).map_or(0, |it| it.inside.into())
        }
    }
}

impl Protocol {
    /// Each protocol by itself, as Mesos wants them.
    pub(super) fn each(self) -> &'static [&'static str] {
        match self {
            Protocol::Tcp => &["tcp"],
            Protocol::Udp => &["udp"],
            Protocol::Both => &["udp", "tcp"],
        }
    }
}
