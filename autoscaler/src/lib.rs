//! `tepui autoscaler`: the I/O shell around the cluster autoscaler's state machine.
//!
//! The process campaigns for the leader's lease (`store`). The `leader` feeds the state machine
//! with what the `observer` reads, stores its records, and carries out its actions through a
//! `provider` or the masters (`agent_calls`).
//!
//! # Invariants
//! - Every write is conditional on the leader's fencing token, and no action starts before the
//!   writes of its step are durable.
//! - When a term ends, its state machine is dropped and its provider commands are killed.

mod agent_calls;
mod config;
mod dry_run;
mod leader;
mod metrics;
mod observer;
mod provider;
mod store;

pub use config::Config;
pub use dry_run::{Plan, dry_run};
pub use tepui_autoscaler_machine::Status;

use anyhow::{Context as _, Result};
use metrics::Metrics;
use std::{net::SocketAddr, pin::pin, time::Duration};
use store::Term;
use tepui_operator_api::Api;
use tepui_scheduler_api::state::{self, State};
use tepui_service::observability::system;
use tokio::{net::TcpListener, time::sleep};

/// The pause after a failed campaign or term, in which another process can take over.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The connections to a cluster's masters.
#[derive(Clone)]
pub struct Cluster {
    /// The client of the HTTP API.
    pub api: Api,
    /// The options for a client of the state service. New agents are given its masters.
    pub state: state::Options,
}

/// Runs the autoscaler until `shutdown` completes. The nodes then stay. `listener` serves
/// `/health` and `/metrics`.
///
/// # Errors
/// A master's address is invalid. Failures of the masters and providers are logged and retried.
pub async fn run(
    config: &Config,
    cluster: Cluster,
    listener: TcpListener,
    lease_ttl: Duration,
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let state = State::with(cluster.state.clone()).context("--master")?;
    let address = advertised_address(listener.local_addr()?);
    let metrics = Metrics::default();
    let mut server = tokio::task::JoinSet::new();
    server.spawn(metrics.clone().serve(listener));
    tracing::info!(address, "starting the autoscaler");
    let mut shutdown = pin!(shutdown);
    loop {
        let elected = tokio::select! {
            elected = Term::campaign(&state, &address, lease_ttl) => elected,
            () = &mut shutdown => return Ok(()),
        };
        match elected {
            Ok(term) => {
                tracing::info!("elected leader");
                let failure = tokio::select! {
                    Err(error) = leader::lead(config, &cluster, &term, &metrics) => Some(error),
                    () = &mut shutdown => None,
                };
                metrics.update(|it| it.status = None);
                term.resign().await;
                let Some(error) = failure else { return Ok(()) };
                tracing::warn!(error = format!("{error:#}"), "lost leadership");
            }
            Err(error) => tracing::warn!(
                error = format!("{error:#}"),
                "cannot join the leader election; retrying"
            ),
        }
        tokio::select! {
            () = sleep(RETRY_DELAY) => {}
            () = &mut shutdown => return Ok(()),
        }
    }
}

/// Returns the address by which operators can tell this process from its standbys.
fn advertised_address(bound: SocketAddr) -> String {
    match bound.ip() {
        ip if ip.is_loopback() || ip.is_unspecified() => {
            format!("{}:{}", system::default_hostname(ip, false), bound.port())
        }
        _ => bound.to_string(),
    }
}

/// Tells systemd that the autoscaler has started, and returns its listener. Without a `port` it
/// listens on 4500 or, if that is in use, on any free port.
///
/// # Errors
/// The address cannot be bound.
pub async fn listen(ip: std::net::IpAddr, port: Option<u16>) -> Result<TcpListener> {
    let mut listener = TcpListener::bind((ip, port.unwrap_or(4500))).await;
    if listener.is_err() && port.is_none() {
        listener = TcpListener::bind((ip, 0)).await;
        if listener.is_ok() {
            tracing::warn!("port 4500 is in use; serving metrics on a free port (see --port)");
        }
    }
    let listener = listener.context("cannot listen on --ip and --port")?;
    tepui_systemd::notify_ready();
    Ok(listener)
}
