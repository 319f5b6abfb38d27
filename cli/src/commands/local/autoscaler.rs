//! The autoscaler of a local cluster, which starts further agents as processes.

use super::{ports::loopback, resources_without_ports};
use crate::{Context, commands::autoscaler, exit_code};
use anyhow::{Context as _, Result};
use std::{path::Path, sync::Arc, time::Duration};
use tepui_autoscaler::Config;
use tokio::{net::TcpListener, sync::oneshot, task::JoinHandle};
use toml_edit::{Array, Value};

const LEASE_TTL: Duration = Duration::from_secs(10);

/// A running autoscaler.
pub(super) struct LocalAutoscaler {
    config: Arc<Config>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<()>>,
}

impl LocalAutoscaler {
    /// Starts an autoscaler that adds up to `max - fixed` agents with `agent_flags`.
    pub(super) async fn start(
        context: &Context,
        dir: &Path,
        (fixed, max): (u16, u16),
        mut agent_flags: Vec<String>,
    ) -> Result<LocalAutoscaler> {
        let work_dir = std::path::absolute(dir.join("nodes"))?;
        let work_dir = Value::from(work_dir.to_str().context("--work-dir is not UTF-8")?);
        // If this process is killed, nothing else would stop the agents.
        agent_flags.push("--idle_timeout=10mins".to_owned());
        let config = Arc::new(Config::parse(&format!(
            "[[pools]]
             name = 'local'
             resources = '{}'
             max = {}
             idle_timeout = '1m'
             provider = {{ type = 'local', work_dir = {work_dir}, agent_flags = {} }}",
            resources_without_ports(max),
            max - fixed,
            Array::from_iter(agent_flags),
        ))?);
        let cluster = autoscaler::cluster(context.cluster()?);
        let listener = TcpListener::bind(loopback(0)).await?;
        let (stop, stopped) = oneshot::channel();
        let shared = config.clone();
        let task = tokio::spawn(async move {
            let shutdown = async { stopped.await.unwrap_or(()) };
            tepui_autoscaler::run(&shared, cluster, listener, LEASE_TTL, shutdown).await
        });
        Ok(LocalAutoscaler { config, stop, task })
    }

    /// Stops the autoscaler, and then its agents with their tasks.
    pub(super) async fn shutdown(self) {
        drop(self.stop);
        // A join error is a panic, which has been printed.
        let stopped = self.task.await.unwrap_or(Ok(()));
        if let Err(error) = self.config.delete_local_nodes().await.and(stopped) {
            eprintln!("tepui: autoscaler: {}", exit_code::format_error(&error));
        }
    }
}
