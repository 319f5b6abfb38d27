//! `tepui dns`: a DNS server for the endpoint table, with the names, the HTTP API and the
//! configuration file of mesos-dns.
//!
//! `names` derives records from a task, `zone` keeps them up to date, and `answer` turns a query
//! into a response. These three are pure; the other modules do the I/O. Agents run a [`Relay`] to
//! these servers for their tasks.

mod answer;
mod clients;
mod config;
mod config_file;
mod forward;
#[doc(hidden)]
pub mod fuzzing;
mod hosts;
mod http;
mod message;
mod names;
mod relay;
mod responder;
mod server;
mod tcp;
mod udp;
mod zone;

pub use clients::{AllowedClients, is_public_address};
pub use config::{domain_name, resolvers};
pub use config_file::{ClusterAccess, access_from_config};
pub use relay::Relay;
pub use server::Server;

use std::{net::IpAddr, path::PathBuf};
use tepui_discovery::{Cluster, KeeperOptions, StateDir, TableKeeper, Viewers, WatchOptions};

/// The flags of `tepui dns`. A flag overrides the configuration file.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(id = "dns")]
pub struct Options {
    /// Configuration file in the format of mesos-dns
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Address to serve DNS and HTTP on (default: 0.0.0.0)
    #[arg(long, value_name = "IP")]
    pub listen: Option<IpAddr>,
    /// UDP and TCP port for DNS (default: 53)
    #[arg(long, value_name = "PORT")]
    pub port: Option<u16>,
    /// Port of the HTTP API (default: 8123)
    #[arg(long = "http_port", value_name = "PORT")]
    pub http_port: Option<u16>,
    /// Comma-separated servers (IP or IP:PORT) that resolve other domains, or `none` (default:
    /// those of /etc/resolv.conf)
    #[arg(long, value_name = "LIST")]
    pub resolvers: Option<String>,
    /// Comma-separated clients to answer: subnets, addresses, and `cluster` for loopback, private
    /// ranges, the subnets of the cluster's hosts and its networks (default: everyone)
    #[arg(long = "allow_clients", value_name = "LIST")]
    pub allow_clients: Option<AllowedClients>,
    /// List all names (/v1/enumerate, /v1/axfr) only to viewers of the cluster
    #[arg(long = "private_status", value_name = "BOOL", action = clap::ArgAction::Set)]
    #[arg(num_args = 0..=1, default_value_t = false, default_missing_value = "true")]
    pub private_status: bool,
    /// Domain of the cluster's names (default: mesos)
    #[arg(long, value_name = "NAME")]
    pub domain: Option<String>,
    /// How long clients may cache an answer (default: 60)
    #[arg(long, value_name = "SECONDS")]
    pub ttl: Option<u32>,
    /// Directory for the saved endpoint table (default: one of its own in ~/.local/state/tepui)
    #[arg(long = "work_dir", value_name = "DIR")]
    pub work_dir: Option<PathBuf>,
}

/// Serves the cluster's names until `shutdown` completes.
///
/// # Errors
/// The configuration is invalid, or a port is unavailable.
pub async fn run(
    options: Options,
    cluster: Cluster,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> anyhow::Result<()> {
    let mut server = Server::bind(&options)?;
    let instance = server.instance();
    let dir = StateDir::open(options.work_dir.as_deref(), "dns", &instance, &cluster)?;
    let keeper = KeeperOptions {
        name: format!("dns@{}/{instance}", tepui_discovery::host_name()),
        dir: dir.as_ref().map(|it| it.path.clone()),
        serves_saved: true,
        watch: WatchOptions::default(),
    };
    let keeper = TableKeeper::start(cluster.clone(), keeper);
    if options.private_status {
        server.viewers = Some(Viewers::new(&cluster, keeper.feed().tables)?);
    }
    let result = server.run(keeper.feed(), shutdown).await;
    keeper.stop().await;
    result
}
