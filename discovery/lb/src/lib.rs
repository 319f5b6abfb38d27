//! `tepui lb`: runs HAProxy for the endpoint table.
//!
//! The decisions are pure: `labels` reads what a service asks for, `plan` settles conflicts and
//! tells whether a reload is needed, `sections` and `config` render, and `servers` and `pool` turn
//! task changes into runtime commands and release draining tasks. `balancer` is the event loop.
//! `weights` gives canaries their share, and `rates` and `traffic` count the requests in `stats`.
//! `fitness` decides whether a balancer with a stale table steps back for the peers that
//! `registration` finds.

mod balancer;
mod certificates;
mod cluster_certificates;
mod config;
mod fitness;
mod handover;
pub mod keepalived;
mod labels;
mod loader;
mod options;
mod plan;
mod pool;
mod private_status;
mod probes;
mod process;
mod rates;
mod registration;
mod reload_groups;
mod report;
mod runtime;
mod sections;
mod servers;
mod stats;
mod status;
mod templates;
#[cfg(test)]
mod tests;
mod traffic;
mod urls;
mod values;
mod weights;
mod work_dir;

pub use keepalived::KeepalivedOptions;
pub use options::{ConsulMode, Options};
pub use private_status::socket_client;
pub use process::find_haproxy;

use anyhow::{Result, ensure};
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
};
use tepui_discovery::{
    Cluster, Feed, KeeperOptions, TableKeeper, Viewers, WatchOptions, host_name,
};
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
};

/// Runs the balancer for a cluster until `shutdown` completes.
///
/// # Errors
/// An option is invalid, a port is taken, or HAProxy or keepalived cannot be started.
pub async fn run(
    options: Options,
    cluster: Cluster,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<()> {
    let name = options
        .name
        .clone()
        .unwrap_or_else(|| default_name(&options));
    ensure!(
        values::is_word(&name, "._-:@"),
        "--name may contain only letters, digits and . _ - : @"
    );
    let mut loader = loader::Loader::new(options.clone()).await?;
    let keeper = KeeperOptions {
        name: format!("lb@{name}"),
        dir: Some(loader.haproxy.dir.path.clone()),
        serves_saved: true,
        watch: WatchOptions::default(),
    };
    let keeper = TableKeeper::start(cluster.clone(), keeper);
    let viewers = options
        .private_status
        .then(|| Viewers::new(&cluster, keeper.feed().tables))
        .transpose()?;
    let registrar = registration::Registrar::new(&name, &options, keeper.feed());
    let (reporter, mut writer) = report::channel();
    writer.address = Some(client_address(&options));
    if options.keepalived.vip.is_some() {
        writer.lease_ttl = tepui_endpoints::balancer::VIP_LEASE_TTL;
    }
    let (fetcher, deliveries) = cluster_certificates::channel();
    loader.deliveries = Some(deliveries);
    let dir = loader.haproxy.dir.clone();
    let fetching = tokio::spawn(fetcher.run(name.clone(), cluster.clone(), keeper.feed(), dir));
    let reporting = writer.run(name, cluster.state, keeper.feed(), &registrar);
    let balancing = balance(
        loader,
        keeper.feed(),
        registrar.peers(),
        viewers,
        reporter,
        shutdown,
    );
    // The reporter is dropped, and so the lease revoked, only after HAProxy has stopped.
    let (result, ()) = tokio::join!(balancing, reporting);
    fetching.abort();
    keeper.stop().await;
    result
}

/// Returns the IP address or host name at which clients reach the balancer.
fn client_address(options: &Options) -> String {
    match &options.keepalived.vip {
        Some(vip) => vip.address.to_string(),
        None if options.bind.is_unspecified() => host_name(),
        None => options.bind.to_string(),
    }
}

/// Returns a name that is the same after a restart, and differs between the balancers of a host.
fn default_name(options: &Options) -> String {
    let host = values::clean(&host_name(), "._-", '-');
    if options.bind.is_unspecified() {
        format!("{host}:{}", options.stats_port)
    } else {
        format!("{host}@{}:{}", options.bind, options.stats_port)
    }
}

/// Returns the URL of the statistics port, without a path.
pub fn stats_url(options: &Options) -> String {
    let ip: IpAddr = match options.bind {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    format!("http://{}", SocketAddr::new(ip, options.stats_port))
}

/// Returns the socket that serves the status paths without credentials, and reloads HAProxy.
pub fn status_socket(options: &Options) -> PathBuf {
    options.work_dir.join(config::STATUS_SOCKET)
}

async fn balance(
    loader: loader::Loader,
    feed: Feed,
    peers: fitness::Peers,
    viewers: Option<Viewers>,
    reporter: report::Reporter,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<()> {
    let (options, dir) = (loader.options.clone(), loader.haproxy.dir.clone());
    let (vip, stats_url) = (options.keepalived.clone(), stats_url(&options));
    let bad_files = loader.bad_certificate_files();
    let report = reporter.subscribe();
    let shared_routes =
        |viewers| status::with_metrics(feed.routes(), bad_files.clone(), report.clone(), viewers);
    let balancer = balancer::Balancer::start(loader, reporter).await?;
    let (verdict, verdicts) = watch::channel(fitness::Verdict::default());
    let mut helpers = JoinSet::new();
    let wants_reload = balancer.wants_reload.clone();
    let own_routes = status::routes(dir.clone(), wants_reload, verdicts.clone());
    let routes = own_routes.clone().merge(shared_routes(None));
    helpers.spawn(status::listen(&dir, config::STATUS_SOCKET, routes)?);
    if let Some(viewers) = viewers {
        let routes = own_routes.merge(shared_routes(Some(viewers.clone())));
        let routes = private_status::routes(&dir, routes, viewers)?;
        helpers.spawn(status::listen(&dir, config::GUARDED_SOCKET, routes)?);
    }
    helpers.spawn(fitness::watch_fitness(
        options,
        dir.clone(),
        feed.clone(),
        peers,
        verdict,
    ));
    // The virtual IP moves away before HAProxy stops.
    let (stop, stopped) = oneshot::channel::<()>();
    let keepalived = async {
        let result = keepalived::run(vip, dir.path.clone(), stats_url, shutdown).await;
        drop(stop);
        result
    };
    let (result, ()) = tokio::join!(
        keepalived,
        balancer.run(feed.tables, verdicts, async { _ = stopped.await })
    );
    helpers.shutdown().await;
    result
}
