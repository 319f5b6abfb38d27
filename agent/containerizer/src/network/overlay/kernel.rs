//! Brings the host's links, routes and rules into the state that [`tepui_network`] describes.

use super::{
    Memberships,
    commands::{batch, lock, read_host},
    firewall::Firewall,
    forwarding,
    prober::Plans,
};
use std::{
    net::{Ipv4Addr, UdpSocket},
    path::Path,
};
use tepui_network::{
    Table,
    bridge::{self, Bridge},
    dns,
    firewall::Rules,
    host::{Host, Membership},
    probe::Plan,
};

/// The host's network stack.
#[derive(Default)]
pub(super) struct Kernel {
    firewall: Firewall,
    /// The probes of the networks that the host has joined.
    pub probe_plans: Plans,
}

/// Returns whether an agent of this host has set the built-in bridge up.
pub(super) fn has_bridge() -> bool {
    // Unlike `/sys`, this shows the caller's network namespace.
    let settings = Path::new("/proc/sys/net/ipv4/conf");
    settings.join(bridge::LINK).exists()
}

impl Kernel {
    /// Makes the host match the table. One network's failure does not affect the others.
    pub async fn apply(&mut self, table: &Table, address: Ipv4Addr) -> Result<Memberships, String> {
        self.probe_plans.clear();
        let _lock = lock().await?;
        let mut host = read_host().await?;
        let mut parts = Vec::new();
        for part in table.with_orphans() {
            let networks = part.networks.iter();
            parts.extend(networks.map(|(name, network)| {
                (part, name, Membership::new(part, *network, &host, address))
            }));
        }
        let joined = parts.iter().flat_map(|(_, _, membership)| membership);
        let joined: Vec<Membership> = joined.copied().collect();
        self.keep_only(&joined, table, &host).await?;
        // One batch spares reading the host for each network. Its errors recur below, each with its own.
        let links: String = joined
            .iter()
            .map(|member| member.link_commands(&host))
            .collect();
        if !links.is_empty() {
            let _ = batch("ip", &links).await;
            host = read_host().await?;
        }
        let mut memberships = Memberships::new();
        for (part, name, mut membership) in parts {
            if let Ok(joining) = membership {
                membership = join(joining, part, &mut host).await.map(|()| joining);
            }
            // An orphan may have the name of a current network, which comes first.
            if !memberships.contains_key(name) {
                let plan = membership
                    .as_ref()
                    .ok()
                    .filter(|joined| joined.is_probed())
                    .and_then(|joined| Plan::new(*joined, part, &host));
                self.probe_plans
                    .extend(plan.map(|plan| (name.clone(), plan)));
                memberships.insert(name.clone(), membership);
            }
        }
        Ok(memberships)
    }

    pub async fn attach(&mut self, ports: &[(&str, &str)]) -> Result<(), String> {
        let _lock = lock().await?;
        batch("ip", &read_host().await?.attach_commands(ports)).await
    }

    pub async fn remove_unused_networks(&mut self) -> Result<(), String> {
        let _lock = lock().await?;
        match read_host().await? {
            host if host.has_network_tasks() => Ok(()),
            host => self.keep_only(&[], &Table::default(), &host).await,
        }
    }

    /// Deletes the links of other networks and then writes the rules, so no link is without them.
    async fn keep_only(
        &mut self,
        memberships: &[Membership],
        table: &Table,
        host: &Host,
    ) -> Result<(), String> {
        batch("ip", &host.removal_commands(memberships)).await?;
        let rules = Rules::of_networks(memberships, table, host);
        self.firewall.write(rules).await
    }

    /// Creates or repairs the built-in bridge.
    pub async fn set_up_bridge(
        &mut self,
        table: &Table,
        address: Ipv4Addr,
    ) -> Result<Bridge, String> {
        let _lock = lock().await?;
        let host = read_host().await?;
        let bridge = Bridge::new(&host, table, address)?;
        self.firewall
            .write(Rules::of_bridge(Some(&bridge), &host))
            .await?;
        batch("ip", &bridge.link_commands(&host)).await?;
        Ok(bridge)
    }

    pub async fn remove_unused_bridge(&mut self) -> Result<(), String> {
        if !has_bridge() {
            return Ok(());
        }
        let _lock = lock().await?;
        let host = read_host().await?;
        if host.has_bridge_tasks() {
            return Ok(());
        }
        batch("ip", &format!("link delete dev {}\n", bridge::LINK)).await?;
        self.firewall.write(Rules::of_bridge(None, &host)).await
    }

    /// Turns forwarding on for a task, before the plugin `bridge` would do so without any rules.
    pub async fn turn_forwarding_on(&mut self) -> Result<(), String> {
        if !forwarding::is_off() {
            return Ok(());
        }
        let _lock = lock().await?;
        forwarding::turn_on(&mut self.firewall, &read_host().await?).await
    }

    /// See [`forwarding::repair`]. `is_used` says whether the host may have tasks that need forwarding.
    pub async fn repair_forwarding(&mut self, is_used: bool) -> Result<(), String> {
        let is_due = forwarding::is_guarded() || (is_used && forwarding::is_off());
        if !is_due {
            return Ok(());
        }
        let _lock = lock().await?;
        forwarding::repair(&mut self.firewall, &read_host().await?).await
    }

    /// Gives the host the addresses of the DNS relays.
    pub async fn route_dns_relays(&mut self) -> Result<(), String> {
        let _lock = lock().await?;
        batch("ip", &dns::add_route_command()).await?;
        // A host without `iptables` has no policy that these rules could override.
        if let Err(error) = self.firewall.write(Rules::of_dns_relays()).await {
            tracing::debug!(error, "cannot open the firewall for the DNS relay");
        }
        Ok(())
    }

    pub async fn remove_unused_dns_route(&mut self) -> Result<(), String> {
        // A bind fails both without the route, and while another agent's relay has the address.
        let mut addresses = dns::RELAY_RANGE.hosts();
        if !addresses.all(|address| UdpSocket::bind((address, dns::PORT)).is_ok()) {
            return Ok(());
        }
        let _lock = lock().await?;
        // With `ip_nonlocal_bind`, the binds succeed without the route too.
        if batch("ip", &dns::delete_route_command()).await.is_err() {
            return Ok(());
        }
        self.firewall.write(Rules::of_dns_relays().removed()).await
    }
}

async fn join(membership: Membership, table: &Table, host: &mut Host) -> Result<(), String> {
    let links = membership.link_commands(host);
    if !links.is_empty() {
        batch("ip", &links).await?;
        *host = read_host().await?;
    }
    let peers = membership.peer_commands(table, host);
    batch("bridge", &peers.bridge).await?;
    batch("ip", &peers.ip).await
}
