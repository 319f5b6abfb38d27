//! `tepui dns`, `tepui consul`, `tepui lb` and `tepui autoscaler`: the logging, signal handling and
//! master lookup that these long-running commands share.

use crate::{Context, context::GlobalOptions, exit_code::FailureKind};
use anyhow::Result;
use std::{pin::Pin, process::ExitCode};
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
    run(
        global,
        options,
        |options, mut cluster: Cluster, shutdown| {
            if let (None, Some((principal, secret))) =
                (&cluster.state.credentials, file.credentials)
            {
                cluster.api = cluster.api.credentials(&principal, &secret);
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
    let format = match options.log_format.as_str() {
        "json" => LogFormat::Json,
        _ => LogFormat::Text,
    };
    logging::init_stderr(&options.logging_level, format);
    system::raise_open_file_limit();
    let mut shutdown = shutdown_signal()?;
    let context = tokio::select! {
        context = find_masters(global) => context?,
        () = &mut shutdown => return Ok(ExitCode::SUCCESS),
    };
    serve(options.own, context.cluster()?, shutdown).await?;
    Ok(ExitCode::SUCCESS)
}

/// Resolves the global options. Waits for as long as a `zk://` URL has no leader.
async fn find_masters(global: GlobalOptions) -> Result<Context> {
    loop {
        match global.clone().resolve(None).await {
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
