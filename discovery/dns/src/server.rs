//! Binds the ports, keeps the zone in step with the table, and runs the listeners.

use crate::{
    Options, answer,
    clients::ClientFilter,
    config::{self, Config},
    config_file::ConfigFile,
    forward::{Forward, Forwarder},
    hosts::{self, Hosts},
    http,
    message::Transport,
    responder::Responder,
    tcp, udp,
    zone::{self, Changes, Zone},
};
use anyhow::{Context as _, Result, anyhow};
use parking_lot::{RwLock, RwLockReadGuard};
use std::{
    collections::BTreeSet,
    convert::Infallible,
    io::{self, ErrorKind},
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
    sync::Arc,
    time::{Duration, SystemTime},
};
use tepui_discovery::{Feed, Tables, Viewers};
use tepui_endpoints::Table;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

/// How often the host's interfaces are read, to which a new container network adds a subnet.
const INTERFACES_INTERVAL: Duration = Duration::from_secs(5);
/// The least time between two updates of the allowed clients. The table may change all the time.
const CLIENTS_UPDATE_PAUSE: Duration = Duration::from_millis(500);

/// What the listeners share.
pub(crate) struct Shared {
    pub(crate) config: Arc<Config>,
    /// `None` before the first table.
    zone: RwLock<Option<Zone>>,
    forwarder: Forwarder,
    pub(crate) clients: ClientFilter,
}

impl Responder for Shared {
    fn clients(&self) -> &ClientFilter {
        &self.clients
    }

    fn handle(&self, query: &[u8], transport: Transport, out: &mut Vec<u8>) -> Option<Forward> {
        let request = answer::answer(
            query,
            transport,
            self.zone().as_ref(),
            &self.config,
            &mut rand::rng(),
            out,
        )?;
        self.forwarder.admit(request, query, out)
    }
}

impl Shared {
    pub(crate) fn zone(&self) -> RwLockReadGuard<'_, Option<Zone>> {
        self.zone.read()
    }

    fn apply(&self, changes: Changes) {
        let write = || self.zone.write();
        let apply = |zone: &mut Zone| {
            zone.apply(changes, &self.config);
            // Serial numbers wrap around.
            zone.serial = SystemTime::UNIX_EPOCH
                .elapsed()
                .unwrap_or_default()
                .as_secs() as u32;
        };
        if let Some(zone) = write().as_mut() {
            return apply(zone);
        }
        // The first table is large, and queries for other domains need not wait for it.
        let mut zone = Zone::default();
        apply(&mut zone);
        *write() = Some(zone);
    }
}

/// A DNS server whose ports are bound.
#[derive(Debug)]
pub struct Server {
    config: Config,
    dns: Option<(UdpSocket, TcpListener)>,
    http: Option<TcpListener>,
    /// Who may list all names, unless everyone may.
    pub(crate) viewers: Option<Viewers>,
}

impl Server {
    /// Reads the configuration and binds the ports. Port 0 stands for a free one.
    ///
    /// # Errors
    /// The configuration is invalid, or a port is unavailable.
    pub fn bind(options: &Options) -> Result<Server> {
        let file = ConfigFile::read(options)?;
        let config = Config::new(options, &file)?;
        file.notices.iter().for_each(|it| tracing::warn!("{it}"));
        let mut server = Server {
            config,
            dns: None,
            http: None,
            viewers: None,
        };
        let config = &mut server.config;
        if config.dns_on {
            let address = SocketAddr::new(config.listener, config.port);
            let sockets = bind_dns(address).map_err(|it| bind_error(it, address, "--port"))?;
            config.port = sockets.0.local_addr()?.port();
            server.dns = Some(sockets);
        }
        if config.http_on {
            let address = SocketAddr::new(config.http_listener, config.http_port);
            let listener =
                TcpListener::bind(address).map_err(|it| bind_error(it, address, "--http_port"))?;
            config.http_port = listener.local_addr()?.port();
            server.http = Some(listener);
        }
        if config.dns_on && config.external_on {
            choose_resolvers(config);
        }
        Ok(server)
    }

    /// Returns where DNS is served, unless it is turned off.
    pub fn dns_address(&self) -> Option<SocketAddr> {
        self.dns.as_ref()?.0.local_addr().ok()
    }

    /// Returns where the HTTP API is served, unless it is turned off.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http.as_ref()?.local_addr().ok()
    }

    /// Returns the address that tells this server from the others of its host.
    pub(crate) fn instance(&self) -> String {
        let address = self.dns_address().or(self.http_address());
        address.map(|it| it.to_string()).unwrap_or_default()
    }

    /// Serves the names of `feed` until `shutdown` completes.
    ///
    /// # Errors
    /// The system cannot start a thread or watch a socket.
    pub async fn run(
        self,
        feed: impl Into<Feed>,
        shutdown: impl Future<Output = ()> + Send,
    ) -> Result<()> {
        let feed = feed.into();
        let show = |address: Option<SocketAddr>| address.map_or("off".into(), |it| it.to_string());
        let (dns, http) = (show(self.dns_address()), show(self.http_address()));
        tracing::info!(domain = self.config.domain, %dns, %http, resolvers = ?self.config.resolvers, "serving");
        let config = Arc::new(self.config);
        let forwarder = Forwarder::new(config.clone());
        let shared = Arc::new(Shared {
            clients: ClientFilter::new(config.allow_clients.clone(), &hosts::interfaces()),
            config,
            zone: RwLock::default(),
            forwarder,
        });
        let (mut tasks, mut workers) = (JoinSet::new(), udp::Workers::default());
        if let Some((socket, listener)) = self.dns {
            workers = udp::Workers::start(socket, shared.clone(), udp::MAX_THREADS)
                .context("cannot start a thread")?;
            tasks.spawn(tcp::serve_dns(into_async(listener)?, shared.clone()));
        }
        if let Some(listener) = self.http {
            tasks.spawn(http::serve(
                into_async(listener)?,
                shared.clone(),
                feed.clone(),
                self.viewers,
            ));
        }
        let (wanted, hosts) = (watch::Sender::default(), watch::Sender::default());
        tasks.spawn(hosts::resolve(wanted.subscribe(), hosts.clone()));
        if shared.clients.follows_cluster() {
            tasks.spawn(follow_clients(
                feed.tables.clone(),
                hosts.subscribe(),
                shared.clone(),
            ));
        }
        tepui_systemd::notify_ready();
        let result = tokio::select! {
            () = shutdown => Ok(()),
            result = follow(feed.tables, wanted, hosts.subscribe(), shared) => result,
        };
        tasks.shutdown().await;
        tokio::task::spawn_blocking(|| workers.stop()).await?;
        result
    }
}

/// Keeps the allowed clients in step with the cluster's hosts and this host's interfaces.
async fn follow_clients(
    mut tables: Tables,
    resolved: watch::Receiver<Hosts>,
    shared: Arc<Shared>,
) -> Infallible {
    loop {
        let table = tables.borrow_and_update().clone().unwrap_or_default();
        let addresses = hosts::cluster_addresses(&table, &resolved.borrow());
        shared.clients.update(&hosts::interfaces(), &addresses);
        sleep(CLIENTS_UPDATE_PAUSE).await;
        let agents_changed = |newer: &Option<Table>| {
            let newer = newer.as_ref();
            newer.is_some_and(|newer| newer.changed_agents(&table).next().is_some())
        };
        let _ = timeout(INTERFACES_INTERVAL, tables.wait_for(agents_changed)).await;
    }
}

/// Applies each new table, and each new address of a host, to the zone.
async fn follow(
    mut tables: Tables,
    wanted: watch::Sender<BTreeSet<String>>,
    mut hosts: watch::Receiver<Hosts>,
    shared: Arc<Shared>,
) -> Result<()> {
    let own_addresses = own_addresses(shared.config.listener);
    let (mut applied, mut is_cluster_stale) = (Table::default(), true);
    loop {
        let latest = tables.borrow_and_update().clone();
        if let Some(table) = latest {
            is_cluster_stale |= table.masters != applied.masters
                || table.changed_frameworks(&applied).next().is_some();
            let cluster_records = std::mem::take(&mut is_cluster_stale).then(|| {
                let names = hosts::names_in(&table);
                wanted.send_if_modified(|it| std::mem::replace(it, names) != *it);
                zone::cluster_records(
                    &table,
                    &hosts.borrow_and_update(),
                    &own_addresses,
                    &shared.config,
                )
            });
            let shared = shared.clone();
            let update = move || {
                let mut changes = Changes::between(&applied, &table, &shared.config);
                changes.cluster_records = cluster_records;
                if !changes.is_empty() {
                    shared.apply(changes);
                }
                table
            };
            applied = tokio::task::spawn_blocking(update).await?;
        }
        tokio::select! {
            Ok(()) = tables.changed() => {}
            Ok(()) = hosts.changed() => is_cluster_stale = true,
            else => return Ok(()),
        }
    }
}

/// Returns the addresses at which other hosts can reach a server that is bound to `listener`.
fn own_addresses(listener: IpAddr) -> Vec<IpAddr> {
    if !listener.is_unspecified() {
        return vec![listener];
    }
    let mut addresses = hosts::interface_addresses();
    addresses.retain(|address| match address {
        IpAddr::V4(it) => !it.is_loopback(),
        IpAddr::V6(it) => listener.is_ipv6() && !it.is_loopback() && !it.is_unicast_link_local(),
    });
    addresses
}

/// Fills in the host's resolvers if none are set, and leaves this server out of every list.
fn choose_resolvers(config: &mut Config) {
    if config.resolvers.is_empty() {
        config.resolvers = config::host_resolvers();
    }
    let (own, local) = (
        SocketAddr::new(config.listener, config.port),
        hosts::interface_addresses(),
    );
    for list in config
        .zone_resolvers
        .values_mut()
        .chain([&mut config.resolvers])
    {
        for resolver in list.extract_if(.., |it| config::is_own_address(*it, own, &local)) {
            tracing::info!(%resolver, "not forwarding to this server's own address");
        }
    }
    if config.resolvers.is_empty() {
        config.recurse_on = false;
        tracing::warn!("no other resolver is known, so other domains are refused; set --resolvers");
    }
}

pub(crate) fn bind_dns(address: SocketAddr) -> io::Result<(UdpSocket, TcpListener)> {
    let bind = || {
        let listener = TcpListener::bind(address)?;
        Ok((udp::bind(listener.local_addr()?)?, listener))
    };
    // A free TCP port may be taken for UDP.
    let retries = if address.port() == 0 { 10 } else { 0 };
    (0..retries).fold(bind(), |result, _| result.or_else(|_| bind()))
}

fn bind_error(error: io::Error, address: SocketAddr, flag: &str) -> anyhow::Error {
    let remedy = match error.kind() {
        ErrorKind::PermissionDenied => {
            format!("grant CAP_NET_BIND_SERVICE, or set {flag} to 1024 or more")
        }
        ErrorKind::AddrInUse => {
            format!("stop the program that has the port, or change --listen or {flag}")
        }
        _ => "set --listen to an address of this host".into(),
    };
    anyhow!(error).context(format!("cannot listen on {address} ({remedy})"))
}

pub(crate) fn into_async(listener: TcpListener) -> io::Result<tokio::net::TcpListener> {
    listener.set_nonblocking(true)?;
    tokio::net::TcpListener::from_std(listener)
}
