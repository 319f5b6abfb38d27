//! Where tasks find the cluster's DNS servers, and their host's relay to them.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use ipnet::Ipv4Net;

/// The only port that `resolv.conf` can name.
pub const PORT: u16 = 53;
/// The addresses of the relays, one for each agent of a host. A local route gives them to the host,
/// so every network that leads through the host reaches them, and no router forwards them.
pub const RELAY_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 53, 0), 26);

/// Returns the command of `ip` that adds the route of [`RELAY_RANGE`], unless it exists.
pub fn add_route_command() -> String {
    format!("route replace local {RELAY_RANGE} dev lo\n")
}

/// Returns the command of `ip` that deletes that route.
pub fn delete_route_command() -> String {
    format!("route delete local {RELAY_RANGE} dev lo\n")
}

/// Orders the servers for a host: its own comes first. Hosts without one start at different servers.
pub fn nearest_first(mut servers: Vec<SocketAddr>, host: IpAddr) -> Vec<SocketAddr> {
    let last_byte = match host {
        IpAddr::V4(host) => host.octets()[3],
        IpAddr::V6(host) => host.octets()[15],
    };
    let own = servers.iter().position(|server| server.ip() == host);
    let first = own.or(usize::from(last_byte).checked_rem(servers.len()));
    servers.rotate_left(first.unwrap_or(0));
    servers
}
