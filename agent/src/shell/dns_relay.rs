//! `--cluster_dns`: runs the host's relay to the cluster's DNS servers, and tells the containerizer
//! which servers new tasks get.

use super::counters::AgentCounters;
use crate::flags::AgentFlags;
use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use std::{
    io::ErrorKind,
    net::{IpAddr, SocketAddr},
    sync::{Arc, atomic::Ordering::Relaxed},
};
use tepui_containerizer::{ClusterDns, ClusterServers, VirtualNetworks};
use tepui_dns::Relay;
use tepui_network::dns::{PORT, RELAY_RANGE, nearest_first};

/// The relay of an agent.
pub(crate) struct DnsRelay {
    domain: String,
    /// `--cluster_dns_servers`, which replaces those that the masters name.
    fixed_servers: Option<Vec<SocketAddr>>,
    host: IpAddr,
    networks: Arc<VirtualNetworks>,
    tasks: ClusterDns,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    relay: Option<Relay>,
    /// Why it does not work, as last logged.
    problem: Option<String>,
    is_stopped: bool,
}

impl DnsRelay {
    /// Returns `None` without `--cluster_dns`. [`DnsRelay::repair`] starts it.
    pub(crate) fn new(
        flags: &AgentFlags,
        host: IpAddr,
        networks: Arc<VirtualNetworks>,
    ) -> Option<DnsRelay> {
        let fixed_servers = flags.cluster_dns_servers.clone();
        flags.cluster_dns.then(|| DnsRelay {
            domain: flags.cluster_dns_domain.0.clone(),
            fixed_servers: fixed_servers.map(|servers| servers.0),
            host,
            tasks: networks.cluster_dns(),
            networks,
            state: Mutex::default(),
        })
    }

    /// Starts the relay if it does not run, and restores its route.
    pub(crate) async fn repair(&self) {
        let routed = self.networks.route_dns_relays().await;
        let mut state = self.state.lock();
        if state.is_stopped {
            return;
        }
        let started = routed.map_err(anyhow::Error::msg).and_then(|()| {
            if state.relay.is_none() {
                state.relay = Some(self.start()?);
            }
            Ok(())
        });
        let problem = started.err().map(|error| format!("{error:#}"));
        if let Some(problem) = problem.as_ref().filter(|_| problem != state.problem) {
            tracing::warn!(
                problem,
                "cannot run the DNS relay, so tasks ask the cluster's servers directly and wait \
                 for a dead one"
            );
        }
        state.problem = problem;
        drop(state);
        self.update();
    }

    /// Takes the first free address, so the only agent of a host keeps its own across restarts.
    fn start(&self) -> Result<Relay> {
        let is_taken = |error: &anyhow::Error| {
            let cause = error.downcast_ref::<std::io::Error>();
            cause.is_some_and(|cause| cause.kind() == ErrorKind::AddrInUse)
        };
        let addresses = RELAY_RANGE.hosts().map(|ip| SocketAddr::from((ip, PORT)));
        let mut attempts = addresses.map(|address| Relay::start(address, &self.domain));
        let started = attempts.find(|attempt| !attempt.as_ref().is_err_and(is_taken));
        started
            .context("another program has port 53 on all addresses; bind it to those it needs")?
    }

    /// Passes on the servers of the newest table.
    pub(crate) fn update(&self) {
        let state = self.state.lock();
        let servers = match &self.fixed_servers {
            Some(servers) => nearest_first(servers.clone(), self.host),
            None => self.networks.table().nameservers_for(self.host),
        };
        if let Some(relay) = &state.relay {
            relay.update(&servers);
        }
        let relay = state.relay.as_ref().filter(|_| !servers.is_empty());
        let direct = servers.iter().filter(|server| server.port() == PORT);
        let (own, others): (Vec<IpAddr>, Vec<IpAddr>) = direct
            .map(SocketAddr::ip)
            .partition(|server| *server == self.host);
        self.tasks.set(ClusterServers {
            relay: relay.map(|relay| relay.address().ip()),
            own: own.first().copied(),
            others,
        });
    }

    /// Sets the metric that says whether it works.
    pub(crate) fn count(&self, counters: &AgentCounters) {
        let is_down = self.state.lock().problem.is_some();
        counters.dns_relay_down.store(is_down.into(), Relaxed);
    }

    /// Stops for good, and waits until its address is free.
    pub(crate) async fn stop(&self) {
        let relay = {
            let mut state = self.state.lock();
            state.is_stopped = true;
            state.relay.take()
        };
        if let Some(relay) = relay {
            relay.stop().await;
        }
    }
}
