//! Keeps the balancer's [`Registration`], by which the masters miss it and its peers find it.

use crate::Options;
use anyhow::Result;
use std::{
    convert::Infallible,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::{Duration, SystemTime},
};
use tepui_discovery::Feed;
use tepui_endpoints::consumers::{REGISTRATION_PREFIX, Registration};
use tepui_scheduler_api::state::{Expect, State};
use tokio::{
    net::{UdpSocket, lookup_host},
    sync::watch,
    time::sleep,
};

const LIST_INTERVAL: Duration = Duration::from_secs(2);
const RENEWAL_SECONDS: u64 = 3600;
/// The most peers that a stale balancer asks each second.
const MAX_PEERS: usize = 32;

pub(crate) struct Registrar {
    variable: String,
    own: Registration,
    listener: SocketAddr,
    feed: Feed,
    peers: watch::Sender<Option<Vec<SocketAddr>>>,
}

impl Registrar {
    pub fn new(name: &str, options: &Options, feed: Feed) -> Registrar {
        Registrar {
            variable: format!("{REGISTRATION_PREFIX}{name}"),
            own: Registration {
                groups: options.group.iter().cloned().collect(),
                vip: options.keepalived.vip.map(|it| it.address.to_string()),
                ..Registration::default()
            },
            listener: SocketAddr::new(options.bind, options.stats_port),
            feed,
            peers: watch::Sender::new(None),
        }
    }

    pub fn peers(&self) -> crate::fitness::Peers {
        self.peers.subscribe()
    }

    /// Registers, and follows the other registrations of this principal.
    pub async fn run(&self, state: &State) -> Infallible {
        loop {
            // Those of another cluster say nothing about the balancers of this table.
            let is_connected = self.feed.status.borrow().connected_seconds.is_some();
            if is_connected && let Err(error) = self.update(state).await {
                tracing::debug!("cannot list the other balancers: {error:#}");
            }
            sleep(LIST_INTERVAL / if is_connected { 1 } else { 10 }).await;
        }
    }

    async fn update(&self, state: &State) -> Result<()> {
        let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
        let (mut peers, mut stored) = (Vec::new(), None);
        for variable in state.list(REGISTRATION_PREFIX).await? {
            let found: Registration = serde_json::from_slice(&variable.value).unwrap_or_default();
            if variable.name == self.variable {
                stored = Some(found);
            } else if found.has_expired(now) {
                let name = variable.name.clone();
                _ = (state.expunge(name, Expect::from_read(&Some(variable)))).await?;
            } else if found.can_replace(&self.own) {
                peers.extend(found.status_address);
            }
        }
        peers.truncate(MAX_PEERS);
        self.peers.send_replace(Some(peers));
        let own = Registration {
            status_address: self.status_address().await,
            renewed_at: now - now % RENEWAL_SECONDS,
            ..self.own.clone()
        };
        if stored.as_ref() != Some(&own) {
            let value = serde_json::to_vec(&own)?;
            _ = state.set(&self.variable, value, Expect::Any).await?;
        }
        Ok(())
    }

    /// Returns the statistics port at `--bind`, or else at this host's address towards the leader.
    async fn status_address(&self) -> Option<SocketAddr> {
        if !self.listener.ip().is_unspecified() {
            return Some(self.listener);
        }
        let leader = self.feed.tables.borrow().as_ref()?.masters.leader.clone();
        let mut addresses = lookup_host(leader.to_string()).await.ok()?;
        let leader = addresses.find(|it| it.is_ipv4() || self.listener.is_ipv6())?;
        let any: IpAddr = if leader.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        // Connecting a UDP socket chooses the route and sends nothing.
        let socket = UdpSocket::bind((any, 0)).await.ok()?;
        socket.connect(leader).await.ok()?;
        Some((socket.local_addr().ok()?.ip(), self.listener.port()).into())
    }

    /// Removes the registration of a balancer that stops in order.
    pub async fn remove(&self, state: &State) {
        _ = state.expunge(&self.variable, Expect::Any).await;
    }
}
