//! The DNS server and the load balancer of a local cluster.
//!
//! Both are extras: if one cannot start or fails later, one line says why and the cluster runs on.

use super::ports::{is_port_free, loopback};
use crate::{Context, exit_code, output::try_println};
use anyhow::{Context as _, Result, bail};
use serde_json::json;
use std::{
    ffi::OsString,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    path::Path,
    time::{Duration, Instant},
};
use tokio::{net::TcpStream, sync::oneshot, task::JoinHandle};

/// Unprivileged stand-ins for ports 53, 80 and 443, and the usual ports of mesos-dns and
/// marathon-lb.
const DNS_PORT: u16 = 8053;
const DNS_API_PORT: u16 = 8123;
const HTTP_PORT: u16 = 8000;
const HTTPS_PORT: u16 = 8443;
const STATS_PORT: u16 = 9090;
const APP_ID_PORT: u16 = 9091;
/// How long a server may take to open its port.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(15);

/// The options of `tepui local` for DNS and the load balancer.
#[derive(Debug, clap::Args)]
pub(super) struct DiscoveryOptions {
    /// Port of the DNS server, or the next free one (default: 8053)
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    dns_port: Option<u16>,
    /// Servers to which DNS forwards queries for other domains, or `host` for those of
    /// /etc/resolv.conf (default: none)
    #[arg(long, value_name = "IP[:PORT],...")]
    resolvers: Option<String>,
    /// Run DNS on port 53 of a loopback address, and make it the resolver of tasks on the host's
    /// network; requires root. Add --resolvers if tasks need other domains
    #[arg(long, conflicts_with = "dns_port")]
    task_dns: bool,
    /// Do not start the DNS server
    #[arg(long, conflicts_with_all = ["dns_port", "resolvers", "task_dns"])]
    no_dns: bool,
    /// HTTP port of the load balancer, or the next free one (default: 8000)
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    lb_port: Option<u16>,
    /// Do not start the load balancer
    #[arg(long, conflicts_with = "lb_port")]
    no_lb: bool,
}

impl DiscoveryOptions {
    /// Chooses the ports ahead of the agents, which are told where DNS is. They are the free ones
    /// from `first_port` if it is given, and else those from the default ports.
    pub(super) fn plan(&self, first_port: Option<u16>) -> Plan {
        let mut ports = FreePorts {
            first: first_port,
            taken: Vec::new(),
        };
        let task_dns = self.task_dns.then(choose_task_dns).flatten();
        let dns = (!self.no_dns).then(|| match task_dns {
            Some(address) => Ok(address),
            None => ports.take(self.dns_port, DNS_PORT).map(loopback),
        });
        Plan {
            ports,
            dns,
            task_dns,
        }
    }
}

/// Returns a free address for `--task-dns`. A resolver must be on port 53, so clusters differ in the
/// IP address.
fn choose_task_dns() -> Option<SocketAddr> {
    let mut addresses = (1..=254).map(|last| SocketAddr::from(([127, 0, 53, last], 53)));
    let free = addresses
        .find(|address| TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok());
    if free.is_none() {
        try_println!("    ignoring --task-dns: port 53 is in use, or requires root");
    }
    free
}

/// Where the servers are going to listen.
pub(super) struct Plan {
    ports: FreePorts,
    /// `None` with `--no-dns`.
    dns: Option<Result<SocketAddr>>,
    task_dns: Option<SocketAddr>,
}

impl Plan {
    /// Returns the agents' flags with which tasks resolve the cluster's names.
    pub(super) fn agent_flags(&self) -> Vec<String> {
        let mut flags = Vec::new();
        // The agents' relays need port 53 and a route.
        if let Some(Ok(dns)) = &self.dns
            && rustix::process::geteuid().is_root()
        {
            flags.push("--cluster_dns=true".to_owned());
            flags.push(format!("--cluster_dns_servers={dns}"));
        }
        // A container with a network of its own could not reach a loopback address.
        if let Some(dns) = self.task_dns {
            let on_host = json!([{"network_mode": "HOST", "dns": {"nameservers": [dns.ip()]}}]);
            let value = json!({"mesos": on_host, "docker": on_host});
            flags.push(format!("--default_container_dns={value}"));
        }
        flags
    }
}

/// The servers that have started.
#[derive(Default)]
pub(super) struct Discovery {
    /// The address of the DNS server.
    pub(super) dns: Option<SocketAddr>,
    /// The balancer's address for virtual hosts over HTTP.
    pub(super) balancer: Option<SocketAddr>,
    /// One line for each server: its addresses, or why it does not run.
    pub(super) summary: Vec<String>,
    servers: Vec<Server>,
}

impl Discovery {
    /// Starts the servers and waits until they hold their ports.
    pub(super) async fn start(
        options: &DiscoveryOptions,
        context: &Context,
        dir: &Path,
        plan: Plan,
    ) -> Discovery {
        let (mut discovery, mut ports) = (Discovery::default(), plan.ports);
        if let Some(address) = plan.dns {
            let started = async {
                discovery
                    .start_dns(options, context, dir, address?, &mut ports)
                    .await
            }
            .await;
            discovery.add_line("dns", started);
        }
        if !options.no_lb {
            let started = discovery.start_lb(options, context, dir, &mut ports).await;
            discovery.add_line("balancer", started);
        }
        discovery
    }

    fn add_line(&mut self, name: &str, started: Result<String>) {
        let text = started.unwrap_or_else(|it| format!("not started: {it:#}"));
        self.summary.push(format!("    {name:8} {text}"));
    }

    async fn start_dns(
        &mut self,
        options: &DiscoveryOptions,
        context: &Context,
        dir: &Path,
        address: SocketAddr,
        ports: &mut FreePorts,
    ) -> Result<String> {
        let api = SocketAddr::new(address.ip(), ports.take(None, DNS_API_PORT)?);
        let resolvers = options.resolvers.as_deref().unwrap_or("none");
        let flags = tepui_dns::Options {
            listen: Some(address.ip()),
            port: Some(address.port()),
            http_port: Some(api.port()),
            resolvers: (resolvers != "host").then(|| resolvers.to_owned()),
            work_dir: Some(dir.join("dns")),
            ..tepui_dns::Options::default()
        };
        let cluster = context.cluster()?;
        let run = |stop| tepui_dns::run(flags, cluster, stopped(stop));
        self.servers
            .push(Server::start("DNS server", api, run).await?);
        self.dns = Some(address);
        Ok(format!("{address}  (HTTP API at http://{api})"))
    }

    async fn start_lb(
        &mut self,
        options: &DiscoveryOptions,
        context: &Context,
        dir: &Path,
        ports: &mut FreePorts,
    ) -> Result<String> {
        if tepui_lb::find_haproxy().is_none() {
            bail!("HAProxy is not installed (the package is named haproxy)");
        }
        let http = loopback(ports.take(options.lb_port, HTTP_PORT)?);
        let https = loopback(ports.take(None, HTTPS_PORT)?);
        let stats = loopback(ports.take(None, STATS_PORT)?);
        let mut work_dir = OsString::from("--work_dir=");
        work_dir.push(dir.join("lb"));
        let flags = parse_flags([
            work_dir,
            "--name=local".into(),
            format!("--bind={}", Ipv4Addr::LOCALHOST).into(),
            format!("--http_port={}", http.port()).into(),
            format!("--https_port={}", https.port()).into(),
            format!("--stats_port={}", stats.port()).into(),
            format!("--appid_port={}", ports.take(None, APP_ID_PORT)?).into(),
        ])?;
        let cluster = context.cluster()?;
        let run = |stop| tepui_lb::run(flags, cluster, stopped(stop));
        self.servers
            .push(Server::start("load balancer", http, run).await?);
        self.balancer = Some(http);
        Ok(format!(
            "http://{http}  (also https://{https}; statistics at http://{stats}/haproxy?stats)"
        ))
    }

    /// Stops the servers.
    pub(super) async fn shutdown(self) {
        for server in self.servers {
            drop(server.stop);
            // An error is a panic, which has been printed.
            let _ = server.task.await;
        }
    }
}

/// Builds the options of a command from flags, so that all others have their defaults.
fn parse_flags<T: clap::Args>(flags: impl IntoIterator<Item = OsString>) -> Result<T> {
    let command = T::augment_args(clap::Command::new("tepui").no_binary_name(true));
    Ok(T::from_arg_matches(&command.try_get_matches_from(flags)?)?)
}

/// Hands out distinct ports that are free for both TCP and UDP.
struct FreePorts {
    first: Option<u16>,
    taken: Vec<u16>,
}

impl FreePorts {
    fn take(&mut self, requested: Option<u16>, default: u16) -> Result<u16> {
        let start = requested.or(self.first).unwrap_or(default);
        if let Err(error) = TcpListener::bind(loopback(start))
            && error.kind() == std::io::ErrorKind::PermissionDenied
        {
            bail!("only root may use port {start}");
        }
        let is_free = |it| is_port_free(it) && UdpSocket::bind(loopback(it)).is_ok();
        let port = (start..=u16::MAX).find(|it| !self.taken.contains(it) && is_free(*it));
        let port = port.with_context(|| format!("no port is free from {start}"))?;
        if requested.is_some() && port != start {
            try_println!("    port {start} is in use; using the next free port");
        }
        self.taken.push(port);
        Ok(port)
    }
}

/// A running server, which stops when `stop` is dropped.
struct Server {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

async fn stopped(stop: oneshot::Receiver<()>) {
    stop.await.unwrap_or(());
}

impl Server {
    /// Starts a server, and waits until it accepts connections at `address`.
    async fn start<F: Future<Output = Result<()>> + Send + 'static>(
        name: &'static str,
        address: SocketAddr,
        run: impl FnOnce(oneshot::Receiver<()>) -> F,
    ) -> Result<Server> {
        let (stop, stop_receiver) = oneshot::channel();
        let mut running = tokio::spawn(run(stop_receiver));
        let started = Instant::now();
        while TcpStream::connect(address).await.is_err() {
            if started.elapsed() > LISTEN_TIMEOUT {
                bail!("timed out waiting for it to listen on {address}");
            }
            if let Ok(ended) = tokio::time::timeout(Duration::from_millis(20), &mut running).await {
                ended??;
                bail!("it ended at once");
            }
        }
        let task = tokio::spawn(async move {
            if let Ok(Err(error)) = running.await {
                let error = exit_code::format_error(&error);
                eprintln!("tepui: the {name} has stopped: {error}");
            }
        });
        Ok(Server { stop, task })
    }
}
