//! Chooses the address of a host that is given none.

use super::files;
use std::{collections::BTreeSet, net::IpAddr};
use tepui_dns::is_public_address;
use tepui_service::observability::system;

/// Unassigned documentation addresses, which select the default routes. Nothing is sent to them.
pub(super) const DEFAULT_ROUTE_PROBES: [&str; 2] = ["192.0.2.1:9", "[2001:db8::1]:9"];

/// Returns the host's lasting addresses, without loopback and link-local ones.
fn own_addresses() -> BTreeSet<IpAddr> {
    let listed = files::run("hostname", &["-I"]).unwrap_or_default();
    let addresses = listed
        .split_whitespace()
        .filter_map(|word| word.parse().ok());
    addresses.map(system::stable_address).collect()
}

/// Returns the source address of the route to `toward`, or else the host's only address.
pub(super) fn detect(toward: &[String]) -> Option<IpAddr> {
    system::detect_own_ip(toward).or_else(|| {
        let own = own_addresses();
        own.first().copied().filter(|_| own.len() == 1)
    })
}

/// Says so if the address that `tepui init` has chosen is a public one.
pub(super) fn warn_if_public(address: IpAddr) {
    if !is_public_address(address) {
        return;
    }
    let private = own_addresses()
        .into_iter()
        .filter(|own| !is_public_address(*own));
    let private: Vec<String> = private.map(|own| own.to_string()).collect();
    eprintln!(
        "tepui: warning: {address} is a public address. Unless a firewall protects this host, anyone \
         can reach its tasks' ports and read the cluster's names."
    );
    if !private.is_empty() {
        eprintln!(
            "tepui: to use a private address ({}), run `tepui host reset` and then `tepui init \
             --address IP`",
            private.join(", ")
        );
    }
}
