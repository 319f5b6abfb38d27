//! Keeps Open MPI on the network of the agents' addresses. It would also try `docker0` and other
//! bridges, whose address is the same on every host.

use std::{collections::BTreeSet, net::Ipv4Addr, ptr};

/// Returns the subnets of the members in `hosts`, for `btl_tcp_if_include`. Returns `None` if they share
/// one host, or if the first one's address is not an IPv4 address of this host.
pub fn subnets(hosts: &str) -> Option<String> {
    let address = |member: &str| member.rsplit_once(':')?.0.parse().ok();
    let addresses: Vec<Ipv4Addr> = hosts.split(',').map(address).collect::<Option<_>>()?;
    let own = *addresses.first()?;
    if own.is_loopback() || addresses.iter().all(|other| *other == own) {
        return None;
    }
    Some(format_subnets(&addresses, netmask_of(own)?))
}

fn format_subnets(addresses: &[Ipv4Addr], netmask: Ipv4Addr) -> String {
    let prefix = netmask.to_bits().leading_ones();
    let subnets: BTreeSet<Ipv4Addr> = addresses.iter().map(|address| address & netmask).collect();
    let subnets: Vec<String> = subnets
        .iter()
        .map(|subnet| format!("{subnet}/{prefix}"))
        .collect();
    subnets.join(",")
}

fn netmask_of(own: Ipv4Addr) -> Option<Ipv4Addr> {
    let mut list = ptr::null_mut();
    // SAFETY: the list is valid until it is freed, and each pointer in it is null or valid. An address of
    // the family `AF_INET` is a `sockaddr_in`.
    unsafe {
        let ipv4 = |address: *mut libc::sockaddr| {
            let is_ipv4 = i32::from(address.as_ref()?.sa_family) == libc::AF_INET;
            let address = is_ipv4.then(|| address.cast::<libc::sockaddr_in>().read_unaligned())?;
            Some(Ipv4Addr::from_bits(u32::from_be(address.sin_addr.s_addr)))
        };
        if libc::getifaddrs(&mut list) != 0 {
            return None;
        }
        let mut entries = std::iter::successors(list.as_ref(), |entry| entry.ifa_next.as_ref());
        let entry = entries.find(|entry| ipv4(entry.ifa_addr) == Some(own));
        let netmask = entry.and_then(|entry| ipv4(entry.ifa_netmask));
        libc::freeifaddrs(list);
        netmask
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_subnet_of_the_members_is_named_once() {
        let addresses = ["10.0.1.5", "10.0.0.11", "10.0.0.12"].map(|text| text.parse().unwrap());
        let netmask = Ipv4Addr::new(255, 255, 255, 0);
        assert_eq!(
            format_subnets(&addresses, netmask),
            "10.0.0.0/24,10.0.1.0/24"
        );
        assert_eq!(
            netmask_of(Ipv4Addr::LOCALHOST),
            Some(Ipv4Addr::new(255, 0, 0, 0))
        );
        assert_eq!(subnets("127.0.0.1:1,127.0.0.2:2"), None);
    }
}
