//! The `main` of a scheduler binary: parses flags, binds the port, starts the scheduler, and shuts
//! down on a signal.
//!
//! Each binary implements [`SchedulerProgram`] for the parts that are specific to it.

mod config;
pub mod flag_values;

pub use config::{ProcessConfig, ProcessFlags};

use crate::{
    RuntimeOptions, SendScheduler,
    api::{self, SchedulerApi, gateway::GatewayClient},
};
use anyhow::{Context as _, Result};
use axum::Router;
use http::HeaderName;
use std::{ffi::OsString, io::Write as _, net::SocketAddr, path::Path, process::ExitCode};
use tepui_framework_machine::Scheduler;
use tepui_operator_api::Api;
use tepui_service::{
    flags::{FlagTable, ParsedFlags, StartupInfo},
    http::listener::{Listener, ShutdownSignal},
    observability::system,
    security::{
        certificates::{self, CertificateFile},
        tls,
    },
    signals, startup,
    startup_errors::StartupErrors,
};
use tokio::task::JoinHandle;

/// A scheduler binary that is configured but not yet started.
pub trait SchedulerProgram: Sized {
    /// The binary's own flags.
    type Flags;
    /// The binary's state machine.
    type Scheduler: SendScheduler;

    /// The table of all of the binary's flags.
    const FLAG_TABLE: FlagTable<Self::Flags>;
    /// The configuration directory, which holds one file per flag.
    const CONFIG_DIR: &'static str;
    /// The header to which each forwarding process adds its name.
    const VIA_HEADER: HeaderName;

    /// Builds the configuration from parsed flags. An invalid value is recorded in `errors` and
    /// replaced by a default, so that all errors are reported together.
    fn from_flags(parsed: ParsedFlags<Self::Flags>, errors: &mut StartupErrors) -> Self;

    /// Returns the startup options that all binaries have in common.
    fn startup_info(&self) -> &StartupInfo;

    /// Returns the listen address, authentication and master settings.
    fn process_config(&self) -> &ProcessConfig;

    /// Returns the framework name. All processes with the same name form one scheduler.
    fn framework_name(&self) -> &str;

    /// Returns the state machine's settings. `url` is where other processes reach this one.
    fn settings(&self, url: &str) -> <Self::Scheduler as Scheduler>::Settings;

    /// Builds the router that serves the HTTP port.
    ///
    /// # Errors
    /// A component that the handlers need cannot be created.
    fn build_router(self, context: ServerContext<Self::Scheduler>) -> Result<Router>;
}

/// What a binary needs to build its HTTP handlers, once the port is bound.
pub struct ServerContext<S: SendScheduler> {
    /// The address that this process listens on.
    pub address: SocketAddr,
    /// The `host:port` at which other processes reach this one.
    pub node: String,
    /// `node` as a URL.
    pub url: String,
    /// Authenticates requests and routes them to the leader.
    pub api: SchedulerApi<S>,
    /// A client for the masters' operator API, for requests outside the scheduler API.
    pub cluster: Api,
    /// Signals the shutdown of the process.
    pub stop: ShutdownSignal,
}

/// A scheduler and its HTTP server, running in this process.
pub struct RunningScheduler<S: SendScheduler> {
    address: SocketAddr,
    scheduler: crate::SchedulerHandle<S>,
    stop: ShutdownSignal,
    server: JoinHandle<()>,
}

impl<S: SendScheduler> RunningScheduler<S> {
    /// Returns the address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Shuts the scheduler down. Another process takes over, and tasks keep running.
    pub async fn shutdown(self) {
        // Resign first, so that the server still forwards clients to the next leader meanwhile.
        self.scheduler.stop().await;
        self.stop.stop();
        // If the server task panicked, the panic was logged and there is nothing left to stop.
        let _ = self.server.await;
    }
}

/// Starts a scheduler with the given command-line flags. Does not read the environment.
///
/// # Errors
/// A flag is invalid, or the address is in use.
pub async fn start<P: SchedulerProgram>(
    flags: &[String],
) -> Result<RunningScheduler<P::Scheduler>> {
    let parsed = P::FLAG_TABLE.parse(flags.iter().cloned(), [], None)?;
    let mut errors = StartupErrors::default();
    let program = P::from_flags(parsed, &mut errors);
    errors.finish()?;
    start_program(program).await
}

async fn start_program<P: SchedulerProgram>(program: P) -> Result<RunningScheduler<P::Scheduler>> {
    let config = program.process_config().clone();
    let listener = Listener::bind(config.listen).await?;
    let address = listener.address();
    let node = config.advertised_address(address);
    let url = format!("{}://{node}", tls::scheme(config.tls.as_ref()));
    let masters = config.resolve_masters().await;
    let cluster = config.operator_client(&masters)?;
    let scheduler = crate::start::<P::Scheduler>(RuntimeOptions {
        masters,
        credentials: config.credentials,
        tls: config.client_tls.clone(),
        key_prefix: program.framework_name().to_owned(),
        settings: program.settings(&url),
        url: url.clone(),
    })?;
    let scheduler_api = SchedulerApi::new(
        scheduler.clone(),
        api::ApiSettings {
            via_header: P::VIA_HEADER,
            node: node.clone(),
            authority: config.authority.clone(),
            realm: config.realm,
            tls: config.client_tls,
        },
    )?;
    let stop = ShutdownSignal::new();
    let scheduler_api = scheduler_api.following_teams(cluster.clone(), stop.clone());
    let hostname = node.rsplit_once(':').map_or(&*node, |it| it.0);
    let listener = listener
        .with_host_name(hostname)
        .with_tls(config.tls)
        .with_authority(config.authority.clone());
    let router = program.build_router(ServerContext {
        address,
        node,
        url,
        api: scheduler_api,
        cluster: cluster.clone(),
        stop: stop.clone(),
    })?;
    let gateway = GatewayClient {
        handle: scheduler.clone(),
        cluster,
        authority: config.authority,
        router: router.clone(),
    };
    tokio::spawn(gateway.run(stop.clone()));
    tokio::spawn(config.reload.run(stop.clone()));
    let server = tokio::spawn(listener.serve(router, stop.clone()));
    Ok(RunningScheduler {
        address,
        scheduler,
        stop,
        server,
    })
}

/// Returns the command-line arguments, without the program name.
pub fn arguments() -> impl Iterator<Item = String> {
    std::env::args_os().skip(1).map(to_lossy_string)
}

fn to_lossy_string(argument: OsString) -> String {
    argument.to_string_lossy().into_owned()
}

/// Runs the binary until SIGINT or SIGTERM, with flags from the command line, the environment and
/// the configuration directory.
pub async fn run<P: SchedulerProgram>(arguments: impl Iterator<Item = String>) -> ExitCode {
    tepui_service::observability::system::disable_transparent_huge_pages();
    let environment =
        std::env::vars_os().map(|(name, value)| (to_lossy_string(name), to_lossy_string(value)));
    let config_dir = Some(Path::new(P::CONFIG_DIR));
    let parsed = match P::FLAG_TABLE.parse(arguments, environment, config_dir) {
        Ok(parsed) => parsed,
        Err(text) => {
            startup::print_line(&text.to_string());
            return ExitCode::SUCCESS;
        }
    };
    let mut errors = StartupErrors::default();
    let program = P::from_flags(parsed, &mut errors);
    if program.startup_info().common.check {
        startup::check_port("http_port", program.process_config().listen, &mut errors);
        let files = CertificateFile::of(&program.startup_info().common);
        certificates::check_expiry(&files, &mut errors);
        return startup::print_check_report(P::FLAG_TABLE.binary, program.startup_info(), &errors);
    }
    let result = match errors.finish() {
        Ok(()) => serve(program).await,
        Err(errors) => Err(errors.into()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "{}: {error:#}", P::FLAG_TABLE.binary);
            ExitCode::FAILURE
        }
    }
}

async fn serve<P: SchedulerProgram>(program: P) -> Result<()> {
    let binary = P::FLAG_TABLE.binary;
    startup::init_logging(binary, program.startup_info())?;
    system::raise_open_file_limit();
    let config = program.process_config();
    config.reload.reload_on_sighup()?;
    let scheme = tls::scheme(config.tls.as_ref());
    let is_unauthenticated = !config.authority.current().is_enabled();
    let running = tokio::select! {
        running = start_program(program) => running?,
        signal_result = signals::wait_for_termination() => return signal_result.context("cannot handle SIGINT and SIGTERM"),
    };
    let address = running.address();
    if is_unauthenticated && !address.ip().is_loopback() {
        tracing::warn!(
            %address,
            "authentication is off, so anyone who can reach this address can run commands on the \
             cluster; set --credentials to require it"
        );
    }
    startup::print_line(&if address.ip().is_loopback() {
        format!(
            "{binary} listens on {scheme}://{address}, loopback only (to accept remote \
             connections, set --credentials or --http_address=0.0.0.0)"
        )
    } else {
        format!("{binary} listens on {scheme}://{address}")
    });
    tepui_systemd::notify_ready();
    let signal_result = signals::wait_for_termination().await;
    tracing::info!("stopping");
    running.shutdown().await;
    signal_result.context("cannot handle SIGINT and SIGTERM")
}
