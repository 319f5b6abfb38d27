//! Finds the addresses of masters, schedulers and this host, away from the query path.

use futures_util::{StreamExt, stream};
use ipnet::IpNet;
use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    net::IpAddr,
    time::Duration,
};
use tepui_endpoints::Table;
use tokio::{sync::watch, time::timeout};

const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// Each lookup occupies a thread.
const CONCURRENT_LOOKUPS: usize = 8;

/// Addresses by host name.
pub(crate) type Hosts = BTreeMap<String, Vec<IpAddr>>;

/// Returns the hosts of the masters and frameworks that are not IP addresses.
pub(crate) fn names_in(table: &Table) -> BTreeSet<String> {
    let masters = table.masters.members.iter().chain([&table.masters.leader]);
    let frameworks = table.frameworks.values().filter_map(|it| it.host.as_ref());
    let hosts = masters.map(|it| &it.host).chain(frameworks);
    hosts
        .filter(|it| !it.is_empty() && it.parse::<IpAddr>().is_err())
        .cloned()
        .collect()
}

/// Keeps `hosts` filled with the addresses of the `wanted` names. A failed lookup changes nothing.
pub(crate) async fn resolve(
    mut wanted: watch::Receiver<BTreeSet<String>>,
    hosts: watch::Sender<Hosts>,
) -> Infallible {
    let mut tried = BTreeSet::new();
    loop {
        let names = wanted.borrow_and_update().clone();
        hosts.send_modify(|hosts| hosts.retain(|it, _| names.contains(it)));
        let (known, new): (Vec<_>, Vec<_>) =
            names.iter().cloned().partition(|it| tried.contains(it));
        let mut lookups = stream::iter(new.into_iter().chain(known))
            .map(look_up)
            .buffer_unordered(CONCURRENT_LOOKUPS);
        while let Some((name, result)) = lookups.next().await {
            match result {
                Ok(found) => {
                    hosts.send_if_modified(|it| it.insert(name, found.clone()) != Some(found));
                }
                Err(_) if tried.contains(&name) => {}
                Err(error) => {
                    tracing::warn!(host = name, %error, "cannot resolve the host of a master or framework")
                }
            }
        }
        tried = names;
        if let Ok(Err(_)) = timeout(REFRESH_INTERVAL, wanted.changed()).await {
            std::future::pending::<()>().await;
        }
    }
}

async fn look_up(name: String) -> (String, std::io::Result<Vec<IpAddr>>) {
    let found = tokio::net::lookup_host((name.clone(), 0)).await;
    let found = found.map(|all| all.map(|it| it.ip()).collect::<BTreeSet<_>>());
    (name, found.map(Vec::from_iter))
}

/// Returns the addresses of the masters and agents.
pub(crate) fn cluster_addresses(table: &Table, resolved: &Hosts) -> Vec<IpAddr> {
    let mut addresses: Vec<IpAddr> = table.agents.values().map(|agent| agent.address).collect();
    for master in table.masters.members.iter().chain([&table.masters.leader]) {
        addresses.extend(master.host.parse::<IpAddr>());
        addresses.extend(resolved.get(&master.host).into_iter().flatten());
    }
    addresses
}

/// Returns the addresses of this host's interfaces, with their prefix lengths.
pub(crate) fn interfaces() -> Vec<IpNet> {
    let ip = |address: nix::sys::socket::SockaddrStorage| {
        let ipv4 = address.as_sockaddr_in().map(|ipv4| ipv4.ip().into());
        ipv4.or(address.as_sockaddr_in6().map(|ipv6| ipv6.ip().into()))
    };
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let subnets = interfaces.filter_map(|interface| {
        IpNet::with_netmask(ip(interface.address?)?, ip(interface.netmask?)?).ok()
    });
    subnets.collect()
}

/// Returns the addresses of this host's interfaces.
pub(crate) fn interface_addresses() -> Vec<IpAddr> {
    interfaces().iter().map(IpNet::addr).collect()
}
