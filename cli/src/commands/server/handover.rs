//! `tepui server handover`, which the unit tepui-lb runs as root around each stop, so that the virtual
//! IP moves between requests. Moving it resets the open connections.
//!
//! It works from outside of the balancer's process, which may be of an earlier release.

use super::prepare::output;
use crate::{Cli, Command};
use anyhow::{Context as _, Result, bail};
use clap::Parser as _;
use std::{net::IpAddr, path::Path, time::Duration};
use tokio::time::{sleep, timeout};

const CHAIN: &str = "TEPUI-HANDOVER";
/// Has the name of the program that has added [`CHAIN`], while that exists.
const MARKER: &str = "/run/tepui-lb.handover";
/// The balancer reloads within a second, unless the host is overloaded.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(3);
/// New clients wait meanwhile, so long-lived connections get no more.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum HandoverCommand {
    /// Before the stop: leave new connections unanswered, and let the open ones finish
    Hold {
        /// The balancer's process; none if it has exited
        #[arg(env = "MAINPID")]
        pid: Option<u32>,
    },
    /// After the stop: undo that
    Release,
}

/// A `tepui lb` on this host, with the flags that it has started with.
pub(crate) struct RunningBalancer {
    pid: u32,
    options: tepui_lb::Options,
    client: reqwest::Client,
}

impl RunningBalancer {
    pub(crate) fn find(pid: u32) -> Result<RunningBalancer> {
        let words = procfs::process::Process::new(pid.try_into()?)?.cmdline()?;
        let Command::Lb(options) = Cli::try_parse_from(words)?.command else {
            bail!("process {pid} is no balancer");
        };
        tepui_tls::install_crypto();
        let client = reqwest::Client::builder().timeout(REQUEST_TIMEOUT);
        Ok(RunningBalancer {
            pid,
            options: options.own,
            client: client.no_proxy().tls_certs_only([]).build()?,
        })
    }

    pub(crate) async fn is_healthy(&self) -> bool {
        let url = tepui_lb::stats_url(&self.options) + "/_haproxy_health_check";
        let response = self.client.get(url).send().await;
        response.is_ok_and(|response| response.status().is_success())
    }

    /// Reloads HAProxy. Its old worker then ends each keep-alive connection with the next response.
    async fn reload(&self) -> Result<()> {
        // The port refuses this with `--private_status`. The work directory may be relative.
        let current_dir = Path::new("/proc").join(self.pid.to_string()).join("cwd");
        let socket = current_dir.join(tepui_lb::status_socket(&self.options));
        let client = tepui_lb::socket_client(socket)?;
        let get = async |path: &str| {
            let response = client.get(format!("http://lb{path}")).send().await?;
            response.error_for_status()?.text().await
        };
        let current_worker = async || {
            let workers = get("/_haproxy_getpids").await.ok()?;
            workers.split_whitespace().next().map(str::to_owned)
        };
        let old = current_worker().await;
        get("/_mlb_signal/hup").await?;
        while current_worker()
            .await
            .is_none_or(|worker| Some(worker) == old)
        {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

pub(super) async fn run(command: HandoverCommand) -> Result<()> {
    match command {
        HandoverCommand::Hold { pid: Some(pid) } => hold(&RunningBalancer::find(pid)?).await,
        HandoverCommand::Hold { pid: None } => Ok(()),
        HandoverCommand::Release => release(),
    }
}

async fn hold(balancer: &RunningBalancer) -> Result<()> {
    let keepalived = &balancer.options.keepalived;
    // A keepalived that systemd runs keeps the address beyond the stop.
    let vip = keepalived.vip.filter(|_| !keepalived.vip_config_only);
    let Some(address) = vip.map(|vip| vip.address) else {
        return Ok(());
    };
    let destination = address.to_string();
    if output("ip", &["-o", "address", "show", "to", &destination])?.is_empty() {
        return Ok(());
    }
    let program = if address.is_ipv4() {
        "iptables"
    } else {
        "ip6tables"
    };
    release()?;
    std::fs::write(MARKER, program).with_context(|| format!("cannot write {MARKER}"))?;
    // A client repeats an unanswered SYN, and then reaches the next holder.
    for rule in [
        &["-N", CHAIN][..],
        &[
            "-A",
            CHAIN,
            "-d",
            &destination,
            "-p",
            "tcp",
            "--syn",
            "-j",
            "DROP",
        ],
        &["-I", "INPUT", "-j", CHAIN],
    ] {
        let added = output(program, &[&["-w"], rule].concat());
        added.context("the virtual IP moves with its open connections")?;
    }
    if !has_connections(address)? {
        return Ok(());
    }
    // If either takes too long, the stop goes ahead and resets what is left.
    let _ = timeout(RELOAD_TIMEOUT, balancer.reload()).await;
    let drained = async {
        while has_connections(address)? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    timeout(DRAIN_TIMEOUT, drained).await.unwrap_or(Ok(()))
}

fn has_connections(address: IpAddr) -> Result<bool> {
    use procfs::net::TcpState::{Close, FinWait2, Listen, TimeWait};
    // The second file is missing on a host without IPv6.
    let sockets = procfs::net::tcp()?.into_iter();
    let mut sockets = sockets.chain(procfs::net::tcp6().unwrap_or_default());
    Ok(sockets.any(|socket| {
        socket.local_address.ip().to_canonical() == address
            && !matches!(socket.state, Close | FinWait2 | Listen | TimeWait)
    }))
}

fn release() -> Result<()> {
    let Ok(program) = std::fs::read_to_string(MARKER) else {
        return Ok(());
    };
    // Emptied first, which is all that matters. A step fails if `hold` did not get that far.
    for rule in [
        &["-F", CHAIN][..],
        &["-D", "INPUT", "-j", CHAIN],
        &["-X", CHAIN],
    ] {
        if let Err(error) = output(&program, &[&["-w"], rule].concat()) {
            eprintln!("tepui: {error:#}");
        }
    }
    std::fs::remove_file(MARKER).with_context(|| format!("cannot delete {MARKER}"))
}
