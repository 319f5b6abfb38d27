//! The DNS settings with which a task resolves the cluster's names (`--cluster_dns`).

use crate::dns::DnsSettings;
use parking_lot::Mutex;
use std::{net::IpAddr, sync::Arc};

/// Resolvers ask no more than these.
pub(crate) const MAX_NAMESERVERS: usize = 3;
/// Spreads the queries over all servers, including one whose host is dead.
const ROTATE_OPTION: &str = "rotate";

/// The servers that know the cluster's names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterServers {
    /// The agent's relay to them, if it runs.
    pub relay: Option<IpAddr>,
    /// The server on this host.
    pub own: Option<IpAddr>,
    /// Those on other hosts.
    pub others: Vec<IpAddr>,
}

/// How a task's packets leave it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// It is on the host's network.
    HostNetwork,
    /// The host is its gateway.
    ThroughHost,
    /// Its network may bypass the host, as `macvlan` does.
    Unknown,
}

impl ClusterServers {
    fn nameservers(&self, route: Route) -> Vec<IpAddr> {
        let others = self.others.iter().copied();
        let servers: Vec<IpAddr> = match route {
            Route::Unknown => others.chain(self.own).collect(),
            // The others answer while the agent restarts.
            _ => self
                .relay
                .into_iter()
                .chain(self.own)
                .chain(others)
                .collect(),
        };
        let is_reachable = |server: &IpAddr| match route {
            Route::HostNetwork => true,
            Route::ThroughHost => server.is_ipv4() && !server.is_loopback(),
            Route::Unknown => !server.is_loopback(),
        };
        let servers = servers.into_iter().filter(is_reachable);
        servers.take(MAX_NAMESERVERS).collect()
    }
}

/// The servers that new tasks get. Clones share them. The default is disabled, and never has any.
#[derive(Clone, Debug, Default)]
pub struct ClusterDns(Option<Arc<Mutex<ClusterServers>>>);

impl ClusterDns {
    /// Returns one that has no servers until [`ClusterDns::set`].
    pub fn enabled() -> ClusterDns {
        ClusterDns(Some(Arc::default()))
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Replaces the servers.
    pub fn set(&self, servers: ClusterServers) {
        if let Some(shared) = &self.0 {
            *shared.lock() = servers;
        }
    }

    /// Returns the servers that a task can reach, with the host's search domains and options.
    pub(crate) fn settings(&self, route: Route) -> Option<DnsSettings> {
        let nameservers = self.0.as_ref()?.lock().nameservers(route);
        if nameservers.is_empty() {
            return None;
        }
        let mut settings = DnsSettings::of_host();
        settings.nameservers = nameservers;
        settings.options.retain(|option| option != ROTATE_OPTION);
        Some(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_gets_the_servers_that_its_network_reaches() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let servers = ClusterServers {
            relay: Some(ip("169.254.53.1")),
            own: Some(ip("10.0.0.2")),
            others: vec![ip("fd00::3"), ip("10.0.0.1")],
        };
        for (route, expected) in [
            (Route::HostNetwork, ["169.254.53.1", "10.0.0.2", "fd00::3"]),
            (Route::ThroughHost, ["169.254.53.1", "10.0.0.2", "10.0.0.1"]),
            (Route::Unknown, ["fd00::3", "10.0.0.1", "10.0.0.2"]),
        ] {
            assert_eq!(servers.nameservers(route), expected.map(ip));
        }
    }
}
