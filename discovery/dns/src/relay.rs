//! The forwarder that an agent runs for its tasks (`--cluster_dns`).
//!
//! A task's `resolv.conf` never changes, and its resolver waits seconds for a dead server. The relay
//! is on the task's own host, and knows which servers there are and which of them respond. It sends
//! the cluster's domain to them, and all other names to the host's resolvers.

use crate::{
    Options,
    clients::{AllowedClients, ClientFilter},
    config::{self, Config},
    config_file::ConfigFile,
    forward::{Forward, Forwarder},
    hosts,
    message::{Request, Transport},
    responder::Responder,
    server, tcp, udp,
};
use anyhow::Result;
use parking_lot::RwLock;
use std::{
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};
use tokio::task::JoinSet;

/// It only hands queries to the runtime.
const UDP_THREADS: usize = 1;
/// What the C library asks if `/etc/resolv.conf` names no server.
const DEFAULT_RESOLVER: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 53);

/// A running relay. It stops soon after it is dropped.
pub struct Relay {
    address: SocketAddr,
    routes: Arc<Routes>,
    workers: udp::Workers,
    tcp: JoinSet<Infallible>,
}

/// What the listeners share.
struct Routes {
    forwarder: RwLock<Forwarder>,
    clients: ClientFilter,
}

impl Responder for Routes {
    fn clients(&self) -> &ClientFilter {
        &self.clients
    }

    fn handle(&self, query: &[u8], transport: Transport, out: &mut Vec<u8>) -> Option<Forward> {
        let request = Request::parse(query, transport, out)?;
        self.forwarder.read().admit(request, query, out)
    }
}

impl Relay {
    /// Starts to serve at `address`. It refuses all queries until the first [`Relay::update`].
    ///
    /// # Errors
    /// The domain is invalid, or the address is unavailable.
    pub fn start(address: SocketAddr, domain: &str) -> Result<Relay> {
        let options = Options {
            domain: Some(domain.to_owned()),
            ..Options::default()
        };
        let config = Config::new(&options, &ConfigFile::default())?;
        let (socket, listener) = server::bind_dns(address)?;
        let address = socket.local_addr()?;
        let routes = Arc::new(Routes {
            forwarder: RwLock::new(Forwarder::new(config.into())),
            clients: ClientFilter::new(Some(AllowedClients::CLUSTER), &[]),
        });
        let mut tcp = JoinSet::new();
        tcp.spawn(tcp::serve_dns(
            server::into_async(listener)?,
            routes.clone(),
        ));
        Ok(Relay {
            address,
            workers: udp::Workers::start(socket, routes.clone(), UDP_THREADS)?,
            routes,
            tcp,
        })
    }

    /// Returns where it serves.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the cluster's servers, the nearest first, and reads the host's resolvers and interfaces.
    pub fn update(&self, servers: &[SocketAddr]) {
        let current = self.routes.forwarder.read().config().clone();
        let mut config = Config::clone(&current);
        config.resolvers = config::host_resolvers();
        config.resolvers.retain(|other| *other != self.address);
        if config.resolvers.is_empty() {
            config.resolvers.push(DEFAULT_RESOLVER.into());
        }
        config.zone_resolvers.clear();
        if !servers.is_empty() {
            let domain = config.domain.clone();
            config.zone_resolvers.insert(domain, servers.to_vec());
        }
        // A new forwarder has forgotten which servers respond.
        if config.resolvers != current.resolvers || config.zone_resolvers != current.zone_resolvers
        {
            *self.routes.forwarder.write() = Forwarder::new(config.into());
        }
        self.routes.clients.update(&hosts::interfaces(), &[]);
    }

    /// Stops, and waits until its address is free.
    pub async fn stop(self) {
        let Relay {
            workers, mut tcp, ..
        } = self;
        tcp.shutdown().await;
        // An error is a panic, which has been printed.
        let _ = tokio::task::spawn_blocking(|| workers.stop()).await;
    }
}
