//! Networks and ports of an app.

use std::collections::BTreeMap;

/// A network that instances are on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network {
    /// Of which kind.
    pub mode: NetworkMode,
    /// Which one, for [`NetworkMode::Container`].
    pub name: Option<String>,
    /// For whoever runs the network.
    pub labels: BTreeMap<String, String>,
}

/// Kinds of networks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkMode {
    /// The machine's own.
    Host,
    /// A bridge on the machine, with mapped ports.
    Bridge,
    /// One that gives each instance an address.
    Container,
}

/// A port on the host's network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortDefinition {
    /// The service port, for load balancers; with `requirePorts` also the host's. 0 until one is
    /// assigned. Numbers above 65535 are kept as they were given, and no machine has them.
    pub port: u32,
    /// What checks and environment call it.
    pub name: Option<String>,
    /// What is spoken there.
    pub protocol: Protocol,
    /// For load balancers.
    pub labels: BTreeMap<String, String>,
}

/// What is spoken on a port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// `tcp`
    #[default]
    Tcp,
    /// `udp`
    Udp,
    /// `udp,tcp`
    UdpAndTcp,
}
