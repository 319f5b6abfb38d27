//! Allocates the subnets of automatic networks.

use crate::{
    NewNetwork, Table,
    table::{MAX_HOSTS, overlap},
};
use core::net::Ipv4Addr;
use ipnet::Ipv4Net;

pub(crate) const MAX_AUTOMATIC_NETWORKS: usize = 1000;
/// 29 tasks of one network on each host.
const HOST_PREFIX: u8 = 27;
const MIN_HOSTS: u32 = 256;
/// Other machines of a site are likely to be this close to a host of the cluster.
const NEIGHBORHOOD_PREFIX: u8 = 16;
/// The first choice for the built-in bridge.
const BRIDGE_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 199, 0, 0), 16);

/// The addresses that automatic networks come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pool(Ipv4Net);

impl Default for Pool {
    fn default() -> Pool {
        Pool(Ipv4Net::new_assert(Ipv4Addr::new(10, 128, 0, 0), 9))
    }
}

impl core::fmt::Display for Pool {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        self.0.fmt(f)
    }
}

impl core::str::FromStr for Pool {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Pool, &'static str> {
        let range = text.parse::<Ipv4Net>().ok();
        let range =
            range.filter(|range| (8..=19).contains(&range.prefix_len()) && *range == range.trunc());
        range
            .map(Pool)
            .ok_or("expected an IPv4 range from /8 to /19, such as 10.128.0.0/9")
    }
}

impl Table {
    /// Returns how many automatic networks there can be, including those that exist.
    pub fn automatic_capacity(&self, pool: Pool, servers: &[Ipv4Addr]) -> usize {
        let existing = self
            .networks
            .values()
            .filter(|network| network.is_automatic);
        MAX_AUTOMATIC_NETWORKS.min(existing.count() + self.free_subnets(pool, servers).count())
    }

    /// Returns the free subnets of the pool, highest first. Each has room for twice the cluster's hosts.
    fn free_subnets(
        &self,
        pool: Pool,
        servers: &[Ipv4Addr],
    ) -> impl Iterator<Item = Ipv4Net> + use<> {
        let slots = self.hosts.values().max().map_or(0, |slot| slot + 1);
        let hosts = (2 * slots).clamp(MIN_HOSTS, MAX_HOSTS).next_power_of_two();
        let near = |host: &Ipv4Addr| Ipv4Net::new_assert(*host, NEIGHBORHOOD_PREFIX).trunc();
        let taken = self
            .hosts
            .keys()
            .chain(servers)
            .map(near)
            .chain([BRIDGE_RANGE]);
        let taken = Ipv4Net::aggregate(
            &taken
                .chain(self.networks.values().map(|network| network.subnet))
                .collect(),
        );
        let subnets: Vec<Ipv4Net> = pool
            .0
            .subnets(HOST_PREFIX - hosts.ilog2() as u8)
            .into_iter()
            .flatten()
            .collect();
        let is_free = move |subnet: &Ipv4Net| !taken.iter().any(|range| overlap(*range, *subnet));
        subnets.into_iter().rev().filter(is_free)
    }

    /// Adds an automatic network with the highest free subnet of the pool. `servers` are as in
    /// [`Table::create`].
    ///
    /// # Errors
    /// The name is invalid, or there is no room.
    pub fn allocate(&mut self, name: &str, pool: Pool, servers: &[Ipv4Addr]) -> Result<(), String> {
        let free = self.free_subnets(pool, servers).next();
        let free = free.ok_or_else(|| {
            format!("the masters' --network_pool {pool} has no room; set a larger one")
        })?;
        let new = NewNetwork {
            name: name.to_owned(),
            subnet: free.to_string(),
            host_prefix: Some(HOST_PREFIX),
            mtu: None,
            // The hosts' firewalls let that one through.
            port: self
                .networks
                .values()
                .min_by_key(|network| network.id)
                .and_then(|network| network.port),
        };
        self.insert(&new, servers, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thousand_networks_fit_beside_a_site_that_uses_a_part_of_the_pool() {
        let (mut table, host) = (Table::default(), Ipv4Addr::new(10, 255, 3, 4));
        table.hosts.insert(host, 0);
        for number in 0..MAX_AUTOMATIC_NETWORKS {
            table
                .allocate(&format!("n{number}"), Pool::default(), &[])
                .unwrap();
        }
        let first = &table.networks["n0"];
        assert_eq!(
            (first.subnet.to_string(), first.max_hosts()),
            ("10.254.224.0/19".to_owned(), 256)
        );
        assert!(
            table
                .allocate("more", Pool::default(), &[])
                .unwrap_err()
                .contains("at most 1000")
        );
        table.networks.remove("n1");
        table.allocate("more", Pool::default(), &[]).unwrap();
        assert_eq!(table.networks["more"].subnet.to_string(), "10.254.192.0/19");
    }
}
