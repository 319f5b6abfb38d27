//! `tepui dns`, `tepui consul`, `tepui lb` and `tepui autoscaler`: the logging, signal handling and
//! master lookup that these long-running commands share.

use crate::{Context, context::GlobalOptions, exit_code::FailureKind};
use anyhow::Result;
use std::{
    pin::{Pin, pin},
    process::ExitCode,
    time::Duration,
};
use tepui_discovery::Cluster;
use tepui_service::{
    observability::{
        logging::{self, LogFormat},
        system,
    },
    signals::TerminationSignals,
};
use tokio::sync::oneshot;

/// Each thread costs memory in the allocator, so the count does not follow the host's cores.
pub(crate) const WORKER_THREADS: usize = 2;

/// How long a program that has a saved table waits for ZooKeeper before it starts without a master.
const ZOOKEEPER_WAIT: Duration = Duration::from_secs(2);

/// Completes when the process is asked to stop.
type Shutdown = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The options of one daemon, and those of its log.
#[derive(Debug, clap::Args)]
pub(crate) struct DaemonOptions<T: clap::Args> {
    #[command(flatten)]
    pub(super) own: T,
    /// Least severe level that is logged to standard error
    #[arg(long = "logging_level", alias = "log-level", value_name = "LEVEL")]
    #[arg(default_value = "INFO", ignore_case = true, value_parser = [
        "TRACE".into(),
        "DEBUG".into(),
        "INFO".into(),
        clap::builder::PossibleValue::new("WARNING").alias("WARN"),
        "ERROR".into(),
    ])]
    logging_level: String,
    /// Format of the log; json writes one object per line
    #[arg(long = "log_format", value_name = "FORMAT")]
    #[arg(default_value = "text", value_parser = ["text", "json"])]
    log_format: String,
}

/// Runs `tepui dns`. Its configuration file supplies the connection settings that no flag does.
pub(crate) async fn run_dns(
    mut global: GlobalOptions,
    options: DaemonOptions<tepui_dns::Options>,
) -> Result<ExitCode> {
    let file = tepui_dns::access_from_config(&options.own)?;
    let is_unset = |it: &Option<String>| it.as_deref().is_none_or(str::is_empty);
    if is_unset(&global.master) && is_unset(&global.context) {
        global.master = file.masters;
    }
    let tls = &mut global.access.tls;
    tls.ca = tls.ca.take().or(file.ca_file);
    tls.certificate = tls.certificate.take().or(file.cert_file);
    tls.key = tls.key.take().or(file.key_file);
    run_discovery(
        global,
        options,
        |options, mut cluster: Cluster, shutdown| {
            if let (None, Some((principal, secret))) =
                (&cluster.state.credentials, file.credentials)
            {
                cluster.api = cluster.api.credentials(&principal, &secret);
                cluster.state = cluster.state.credentials(principal, secret);
            }
            tepui_dns::run(options, cluster, shutdown)
        },
    )
    .await
}

/// Runs `serve` until SIGINT or SIGTERM.
pub(crate) async fn run<T: clap::Args, F: Future<Output = Result<()>>>(
    global: GlobalOptions,
    options: DaemonOptions<T>,
    serve: impl FnOnce(T, Cluster, Shutdown) -> F,
) -> Result<ExitCode> {
    let mut shutdown = set_up(&options)?;
    let context = tokio::select! {
        context = find_masters(global) => context?,
        () = &mut shutdown => return Ok(ExitCode::SUCCESS),
    };
    serve(options.own, context.cluster()?, shutdown).await?;
    Ok(ExitCode::SUCCESS)
}

/// Like [`run`], but does not wait for ZooKeeper to name a leader: `serve` may have a saved table.
pub(crate) async fn run_discovery<T: clap::Args, F: Future<Output = Result<()>>>(
    global: GlobalOptions,
    options: DaemonOptions<T>,
    serve: impl FnOnce(T, Cluster, Shutdown) -> F,
) -> Result<ExitCode> {
    let zookeeper = global.master.clone().filter(|_| global.context.is_none());
    let Some(url) = zookeeper.filter(|it| it.trim().starts_with("zk://")) else {
        return run(global, options, serve).await;
    };
    let shutdown = set_up(&options)?;
    let mut lookup = pin!(find_masters(global.clone()));
    let found = tokio::time::timeout(ZOOKEEPER_WAIT, &mut lookup).await.ok();
    let is_found = found.is_some();
    let mut cluster = found
        .unwrap_or_else(|| global.without_cluster())?
        .cluster()?;
    cluster.zookeeper = Some(url);
    let found_masters = cluster.found_masters.clone();
    let mut serving = pin!(serve(options.own, cluster, shutdown));
    tokio::select! {
        result = &mut serving => result?,
        context = lookup, if !is_found => {
            _ = found_masters.set(context?.masters());
            serving.await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Sets up the log, the limits and the signal handlers.
fn set_up<T: clap::Args>(options: &DaemonOptions<T>) -> Result<Shutdown> {
    let format = match options.log_format.as_str() {
        "json" => LogFormat::Json,
        _ => LogFormat::Text,
    };
    logging::init_stderr(&options.logging_level, format);
    system::raise_open_file_limit();
    shutdown_signal()
}

/// Resolves the global options. Waits for as long as a `zk://` URL has no leader.
async fn find_masters(global: GlobalOptions) -> Result<Context> {
    loop {
        match global.clone().resolve_without_session(None).await {
            // Only a lookup that timed out is retried, not a malformed URL.
            Err(error) if error.is::<tokio::time::error::Elapsed>() => {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "cannot find a master; retrying"
                );
                tepui_systemd::notify_ready();
            }
            context => return context,
        }
    }
}

/// Installs the signal handlers. A second signal exits immediately.
fn shutdown_signal() -> Result<Shutdown> {
    let mut signals = TerminationSignals::install()?;
    let (sender, receiver) = oneshot::channel();
    tokio::spawn(async move {
        signals.recv().await;
        tracing::info!("stopping");
        // The daemon may have ended already.
        let _ = sender.send(());
        signals.recv().await;
        std::process::exit(FailureKind::Interrupted.exit_status().into());
    });
    Ok(Box::pin(async move { receiver.await.unwrap_or(()) }))
}
