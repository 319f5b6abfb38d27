//! `tepui lb`: runs HAProxy for the endpoint table.
//!
//! The decisions are pure: `labels` reads what a service asks for, `plan` settles conflicts and
//! tells whether a reload is needed, `sections` and `config` render, and `servers` and `pool` turn
//! task changes into runtime commands and release draining tasks. `balancer` is the event loop.

mod balancer;
mod certificates;
mod config;
pub mod keepalived;
mod labels;
mod loader;
mod options;
mod plan;
mod pool;
mod probes;
mod process;
mod rates;
mod report;
mod runtime;
mod sections;
mod servers;
mod status;
mod templates;
#[cfg(test)]
mod tests;
mod urls;
mod values;
mod work_dir;

pub use keepalived::KeepalivedOptions;
pub use options::{ConsulMode, Options};
pub use process::find_haproxy;

use anyhow::{Result, ensure};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use tepui_discovery::{Cluster, TableWatch, Tables, WatchOptions};
use tepui_scheduler_api::state;
use tokio::{sync::oneshot, task::JoinSet};

/// Runs the balancer for a cluster until `shutdown` completes.
///
/// # Errors
/// See [`serve`].
pub async fn run(
    options: Options,
    cluster: Cluster,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<()> {
    let watch = TableWatch::start(cluster.api, WatchOptions::default());
    serve(options, watch.tables(), Some(cluster.state), shutdown).await
}

/// Runs the balancer for `tables` until `shutdown` completes. With `state`, it reports its routes
/// and acknowledgements to the masters.
///
/// # Errors
/// An option is invalid, a port is taken, or HAProxy or keepalived cannot be started.
pub async fn serve(
    options: Options,
    tables: Tables,
    state: Option<state::Options>,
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
    let (reporter, mut writer) = report::channel();
    writer.address = Some(client_address(&options));
    let reporting = state.map(|it| writer.run(name, it, tables.clone()));
    let reporting = async {
        if let Some(reporting) = reporting {
            reporting.await;
        }
    };
    // The reporter is dropped, and so the lease revoked, only after HAProxy has stopped.
    tokio::join!(balance(options, tables, reporter, shutdown), reporting).0
}

fn host_name() -> String {
    let uname = rustix::system::uname();
    uname.nodename().to_string_lossy().into_owned()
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
    match options.bind.is_unspecified() {
        true => format!("{host}:{}", options.stats_port),
        false => format!("{host}@{}:{}", options.bind, options.stats_port),
    }
}

fn health_url(options: &Options) -> String {
    let ip: IpAddr = match options.bind {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    let address = SocketAddr::new(ip, options.stats_port);
    format!("http://{address}{}", config::HEALTH_PATH)
}

async fn balance(
    options: Options,
    tables: Tables,
    reporter: report::Reporter,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<()> {
    let (vip, health_url) = (options.keepalived.clone(), health_url(&options));
    let loader = loader::Loader::new(options).await?;
    let dir = loader.haproxy.dir.clone();
    let balancer = balancer::Balancer::start(loader, reporter).await?;
    let mut status = JoinSet::new();
    status.spawn(status::listen(dir.clone(), balancer.wants_reload.clone())?);
    // The virtual IP moves away before HAProxy stops.
    let (stop, stopped) = oneshot::channel::<()>();
    let keepalived = async {
        let result = keepalived::run(vip, dir.path.clone(), health_url, shutdown).await;
        drop(stop);
        result
    };
    let (result, ()) = tokio::join!(
        keepalived,
        balancer.run(tables, async { _ = stopped.await })
    );
    status.shutdown().await;
    result
}
