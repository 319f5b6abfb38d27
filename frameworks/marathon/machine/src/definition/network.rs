//! Networks and ports of an app.

use std::collections::BTreeMap;

/// A network that an app's instances join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network {
    /// The networking mode.
    pub mode: NetworkMode,
    /// The network name, for [`NetworkMode::Container`].
    pub name: Option<String>,
    /// Labels passed to the network provider.
    pub labels: BTreeMap<String, String>,
}

/// Networking modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkMode {
    /// The host's network.
    Host,
    /// A bridge on the host, with port mappings.
    Bridge,
    /// A container network that gives each instance its own IP address.
    Container,
}

/// A port of an app on the host network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortDefinition {
    /// The service port, used by load balancers; with `requirePorts` also the host port. It is 0
    /// until assigned. Values above 65535 are kept as given, and no host can offer them.
    pub port: u32,
    /// The name used by checks and environment variables.
    pub name: Option<String>,
    /// The transport protocol.
    pub protocol: Protocol,
    /// Labels for load balancers.
    pub labels: BTreeMap<String, String>,
}

/// The transport protocol of a port.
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
