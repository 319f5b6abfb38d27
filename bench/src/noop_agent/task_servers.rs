//! Lets the tasks of no-op agents answer HTTP requests, so that a load balancer can route to them.

use anyhow::{Context as _, Result, bail};
use prost::Message as _;
use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::OnceLock,
    time::Instant,
};
use tepui_proto::{mesos::v1, tepui::task::v1::ProbeStatus};
use tepui_protocol::log::RunTask;
use tokio::{net::TcpSocket, sync::watch, task::JoinSet};

/// A task that listens, and whose agent is about to report it as running and healthy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadyTask {
    pub(crate) address: SocketAddr,
    pub(crate) at: Instant,
}

/// Starts a server for each task in this process. It answers every request with its own address.
#[derive(Debug, Default)]
pub(crate) struct TaskServers {
    /// The task that became ready last.
    pub(crate) latest: watch::Sender<Option<ReadyTask>>,
    first_error: OnceLock<String>,
}

impl TaskServers {
    /// Serves the task's first port until the result is dropped. See [`Self::check`] for errors.
    pub(super) fn start(&self, ip: Ipv4Addr, run: &RunTask) -> Option<JoinSet<()>> {
        let (address, server) = listen(ip, run)
            .map_err(|error| self.first_error.set(format!("{error:#}")))
            .ok()?;
        let at = Instant::now();
        self.latest.send_replace(Some(ReadyTask { address, at }));
        Some(server)
    }

    /// Fails if any task could not listen.
    pub(crate) fn check(&self) -> Result<()> {
        match self.first_error.get() {
            Some(error) => bail!("a simulated task failed: {error}"),
            None => Ok(()),
        }
    }
}

/// Reports all of a task's checks as passing. Marathon reads the result of each one.
pub(super) fn pass_checks(run: &RunTask, status: &mut v1::TaskStatus) {
    let info = v1::TaskInfo::decode(run.task_info_payload.clone()).unwrap_or_default();
    let results = info.probes.into_iter().map(|it| ProbeStatus {
        name: it.name,
        success: true,
        ..Default::default()
    });
    status.probe_statuses = results.collect();
    status.healthy = Some(true);
}

fn listen(ip: Ipv4Addr, run: &RunTask) -> Result<(SocketAddr, JoinSet<()>)> {
    let mut ranges = run.resources.iter().filter_map(|it| it.ranges.as_ref());
    let first = ranges.find_map(|it| it.range.first());
    let address = SocketAddr::from((ip, u16::try_from(first.context("it has no port")?.begin)?));
    let bind = || {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(128)
    };
    let listener = bind().with_context(|| format!("cannot listen on {address}"))?;
    let app = axum::Router::new().fallback(move || async move { address.to_string() });
    let mut server = JoinSet::new();
    server.spawn(async move {
        // It retries after errors and never returns.
        let _ = axum::serve(listener, app).await;
    });
    Ok((address, server))
}
