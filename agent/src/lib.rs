//! The Tepui agent: a thread that runs the pure state machine, and an I/O shell for master links,
//! containers, sandboxes and the HTTP endpoints.
//!
//! [`start`] runs an agent in the current process; the `tepui-agent` binary runs exactly one.
//!
//! # Invariants
//!
//! - Outputs of the state machine are sent only after its checkpoint records are synced.
//! - The state machine thread blocks only on its inputs and the disk, never on masters, the Docker
//!   engine or HTTP clients.
//! - Every channel is bounded, or holds at most a few messages per task.
//! - Tasks survive the exit of this process and are recovered at the next start.
//! - A damaged checkpoint log is repaired, or the agent does not start; it never costs a task.
//! - Only one agent at a time uses a work directory.

mod api;
mod checkpoint;
mod checkpoint_frames;
mod config;
mod container_dns;
mod entries;
mod first_start;
mod flag_values;
mod flags;
#[doc(hidden)]
pub mod fuzzing;
mod hardware;
mod image_flags;
mod image_gc_config;
mod isolation_flags;
mod nested;
mod overrides;
mod own_cgroup;
mod render;
mod resources;
mod shell;

pub use image_flags::should_run_images_natively;

use crate::{
    api::context::{ApiContext, SharedComponents},
    checkpoint::StoredLog,
    config::{AgentIdentity, AgentSettings},
    flag_values::RecoverMode,
    flags::FLAG_TABLE,
    nested::NestedContainers,
    shell::{
        agent_reserve::AgentReserve,
        clock::AgentClock,
        conditions::{ConditionMonitor, HostConditions},
        container_spec::ContainerLaunchContext,
        containers::{self, ContainerManager},
        counters::AgentCounters,
        disk_reclaimer::DiskReclaimer,
        disk_watcher::DiskWatcher,
        estimator,
        executors::ExecutorRegistry,
        gc::SandboxCollector,
        machine_thread::{self, AgentExit, MachineInbox, OutputSinks},
        master_links::MasterLinks,
        network_copy::NetworkCopy,
        uploads::Uploads,
        usage_history::UsageHistory,
        usage_reporter::UsageReporter,
        volume_reporter::VolumeReporter,
        volumes::VolumeManager,
    },
};
use anyhow::{Context as _, Result, bail};
use std::{
    io::Write as _,
    net::SocketAddr,
    path::Path,
    process::ExitCode,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tepui_agent_machine::{Machine, checkpoint_barrier::CheckpointBarrier, input::AgentInput};
use tepui_containerizer::{Containerizer, ContainerizerKind};
use tepui_service::{
    http::{
        files::AttachedFiles,
        listener::{Listener, ShutdownSignal},
    },
    named,
    observability::logging,
    security::{
        certificates::{self, CertificateFile},
        tls,
    },
    signals::TerminationSignals,
    startup,
    startup_errors::StartupErrors,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, mpsc, watch},
    task::{AbortHandle, JoinHandle},
};

/// How long to wait for killed tasks to exit, including their grace period.
const TASK_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for an agent that has left the cluster. What is left then is destroyed, because there
/// will be no next start.
const DEPARTURE_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The time from a signal until an ephemeral agent exits, whatever is unfinished. Batch systems
/// typically send SIGKILL after 30 seconds.
const EPHEMERAL_EXIT_TIMEOUT: Duration = Duration::from_secs(25);
/// How long to wait at shutdown for queued messages to be sent to the masters.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Lets the response to `tepui agent set` reach the link before the agent restarts.
const RESTART_DELAY: Duration = Duration::from_millis(200);
/// The exit status after which the systemd unit does not restart the agent.
const GONE_EXIT_STATUS: u8 = 78;
/// Marks the nodes of the autoscaler, which marks one gone and may start it again later.
const AUTOSCALER_ATTRIBUTE: &str = "autoscaler_node";

/// Configuration directory with one file per flag.
const FLAGS_DIR: &str = "/etc/tepui-agent";

/// Starts an agent with the given command-line flags. Environment variables are not read.
///
/// # Errors
/// Fails if a flag is invalid, or if the work directory, the port or the containerizers are
/// unusable. The message gives the remedy.
pub fn start(flags: &[String]) -> futures_util::future::LocalBoxFuture<'_, Result<AgentHandle>> {
    Box::pin(async move {
        let parsed = FLAG_TABLE.parse(flags.iter().cloned(), [], None)?;
        let mut errors = StartupErrors::default();
        let settings = AgentSettings::from_flags(parsed, &mut errors);
        errors.finish()?;
        start_with_settings(settings).await?.context(
        "--recover=cleanup and stop only end the tasks of the previous run; they start no agent",
    )
    })
}

/// Entry point of the binary. Reads flags from the command line, the environment and
/// `/etc/tepui-agent`, and runs the agent until it is signaled or has to exit.
pub fn main(arguments: Vec<String>) -> ExitCode {
    // Use half as many worker threads as CPUs: the agent is mostly idle, the CPUs are for its
    // tasks, and every extra thread costs wakeups.
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let worker_threads = Some(cpus.div_ceil(2));
    startup::block_on(FLAG_TABLE.binary, worker_threads, run_with(arguments))
}

/// Like [`main`], on the caller's runtime and with the arguments of this process.
#[deprecated(note = "use `main`, or `start` on an existing runtime")]
pub async fn run() -> ExitCode {
    let arguments = std::env::args_os().skip(1);
    run_with(
        arguments
            .map(|it| it.to_string_lossy().into_owned())
            .collect(),
    )
    .await
}

async fn run_with(arguments: Vec<String>) -> ExitCode {
    let to_string = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
    let environment = std::env::vars_os().map(|(name, value)| (to_string(name), to_string(value)));
    tepui_safe_fs::set_private_umask();
    let parsed = match FLAG_TABLE.parse(arguments, environment, Some(Path::new(FLAGS_DIR))) {
        Ok(parsed) => parsed,
        Err(to_string) => {
            startup::print_line(&to_string.to_string());
            return ExitCode::SUCCESS;
        }
    };
    let mut errors = StartupErrors::default();
    let mut settings = AgentSettings::from_flags(parsed, &mut errors);
    if settings.startup_info.common.check {
        check_startup(&mut settings, &mut errors);
        return startup::print_check_report(FLAG_TABLE.binary, &settings.startup_info, &errors);
    }
    let outcome = match errors.finish() {
        Ok(()) => serve(settings).await,
        Err(errors) => Err(errors.into()),
    };
    outcome.unwrap_or_else(|error| {
        // The reader of stderr may have closed it.
        let _ = writeln!(std::io::stderr(), "tepui-agent: {error:#}");
        if error.is::<first_start::MarkedGone>() {
            ExitCode::from(GONE_EXIT_STATUS)
        } else {
            ExitCode::FAILURE
        }
    })
}

/// Implements `--check`: records every error that would prevent startup, without changing anything.
fn check_startup(settings: &mut AgentSettings, errors: &mut StartupErrors) {
    if errors.messages().is_empty() {
        errors.check(settings.check_reconfiguration());
    }
    if settings.flags.recover == RecoverMode::Reconnect && !may_rejoin(settings) {
        errors.check(first_start::check_not_gone(&settings.work_dir, false));
    }
    certificates::check_expiry(&CertificateFile::of(&settings.startup_info.common), errors);
    startup::check_dir("work_dir", settings.flags.work_dir.as_deref(), errors);
    startup::check_dir(
        "log_dir",
        settings.startup_info.common.log_dir.as_deref(),
        errors,
    );
    startup::check_port("port", settings.listen, errors);
    errors.check(settings.check_task_prerequisites());
}

/// Returns whether an agent that was marked gone may start as a new one.
fn may_rejoin(settings: &AgentSettings) -> bool {
    settings.flags.rejoin_after_gone || settings.attributes.get(AUTOSCALER_ATTRIBUTE).is_some()
}

async fn serve(mut settings: AgentSettings) -> Result<ExitCode> {
    startup::init_logging(FLAG_TABLE.binary, &settings.startup_info)?;
    let mut signals = TerminationSignals::install()?;
    let mut leave = signal(SignalKind::user_defined1())?;
    settings.reload.reload_on_sighup()?;
    let is_ephemeral = settings.flags.ephemeral;
    let accounts = settings.auth_config.clone();
    let scheme = tls::scheme(settings.tls.as_ref());
    let restart = Arc::new(Notify::new());
    // With another port, it would be another agent.
    settings.restart = (settings.listen.port() != 0).then(|| restart.clone());
    let Some(mut agent) = start_with_settings(settings.clone()).await? else {
        startup::print_line("cleaned up the tasks of the previous run");
        return Ok(ExitCode::SUCCESS);
    };
    let address = agent.address();
    startup::log_unauthenticated_access(&accounts, address);
    if address.ip().is_loopback() {
        startup::print_line(&format!(
            "tepui-agent at {scheme}://{address} (local connections only; use --ip=0.0.0.0 to \
             listen on all interfaces)"
        ));
    } else {
        startup::print_line(&format!("tepui-agent at {scheme}://{address}"));
    }
    tepui_systemd::notify_ready();
    let mut leaving = false;
    loop {
        let should_leave = tokio::select! {
            () = signals.recv() => is_ephemeral,
            _ = leave.recv() => true,
            () = restart.notified(), if !leaving => {
                tracing::info!("restarting with other attributes or resources");
                tokio::time::sleep(RESTART_DELAY).await;
                agent.flush_master_links().await;
                agent.shutdown().await;
                agent = start_again(&mut settings).await?;
                continue;
            }
            reason = agent.exited() => {
                startup::print_line(&format!("tepui-agent is exiting: {reason}"));
                let is_planned = leaving || agent.has_left();
                agent.finish().await;
                return Ok(if is_planned { ExitCode::SUCCESS } else { ExitCode::FAILURE });
            }
        };
        if !should_leave {
            break;
        }
        if is_ephemeral && !leaving {
            std::thread::spawn(exit_after_timeout);
        }
        leaving = true;
        agent.unregister().await;
    }
    // Tasks keep running.
    agent.shutdown().await;
    Ok(ExitCode::SUCCESS)
}

/// Starts the agent with its saved overrides. If a task or a reservation has taken what they remove
/// since they were checked, it returns to those of `running`.
async fn start_again(running: &mut AgentSettings) -> Result<AgentHandle> {
    let mut next = running.with_overrides(None)?;
    if let Err(error) = next.check_reconfiguration() {
        tracing::error!(
            error = format!("{error:#}"),
            "keeping the previous attributes and resources"
        );
        next = running.with_overrides(Some(running.overrides.clone()))?;
    }
    next.restart = running.restart.take();
    next.reload.reload_on_sighup()?;
    running.clone_from(&next);
    start_with_settings(next)
        .await?
        .context("the agent did not start")
}

/// Ends the process even if the disk or the Docker engine hangs.
fn exit_after_timeout() {
    std::thread::sleep(EPHEMERAL_EXIT_TIMEOUT);
    startup::print_line("tepui-agent timed out while leaving the cluster");
    std::process::exit(1);
}

/// Starts an agent with parsed settings. With `--recover=cleanup` or `stop`, it only ends the containers
/// of the previous run and returns `None`.
///
/// # Errors
/// See [`start`].
async fn start_with_settings(mut settings: AgentSettings) -> Result<Option<AgentHandle>> {
    let clock = AgentClock::start();
    let started_at = clock.wall();
    let stored_log = StoredLog::read(&settings.work_dir)?;
    if settings.flags.recover == RecoverMode::Reconnect {
        first_start::check_not_gone(&settings.work_dir, may_rejoin(&settings))?;
    }
    let listener = Listener::bind(settings.listen)
        .await
        .context("cannot listen on --ip and --port")?;
    let (events, container_events) = mpsc::channel(containers::EVENT_QUEUE_CAPACITY);
    let identity = settings.identity(listener.address());
    let containerizer = create_containerizer(&settings, &identity, events).await?;
    let virtual_networks = containerizer.virtual_networks();
    let relay = shell::dns_relay::DnsRelay::new(
        &settings.flags,
        identity.address.ip(),
        virtual_networks.clone(),
    );
    let networks = NetworkCopy::load(&settings.work_dir, virtual_networks, relay);
    if settings.flags.recover == RecoverMode::Cleanup {
        containerizer
            .recover(&[])
            .await
            .context("cannot destroy the containers of the previous run")?;
        networks.leave().await;
        containerizer.detach();
        return Ok(None);
    }
    // Running tasks are waiting for it.
    networks.start_relay().await;
    if settings.flags.recover == RecoverMode::Stop {
        let mut events = container_events;
        tokio::spawn(async move { while events.recv().await.is_some() {} });
        let stopped = containerizer.stop_previous_run().await;
        containerizer.detach();
        stopped.context("cannot stop the containers of the previous run")?;
        return Ok(None);
    }
    if !stored_log.is_confirmed() {
        let mut running = containerizer.find_running().await?;
        // Containers that were launched through the API have records of their own.
        running.retain(|it| !nested::is_launched(it));
        let checked = stored_log.check_complete(&running);
        checked.inspect_err(|_| containerizer.detach())?;
    }
    let (mut log, records) = stored_log.open()?;
    let directory = shell::directory_copy::DirectoryCopy::load(&settings)?;
    let listener = listener
        .with_host_name(&identity.hostname)
        .with_tls(settings.tls.clone())
        .with_authority(settings.authenticator.clone());
    settings.apply_cgroup_limits(&records)?;
    let mut options = settings.machine_options(&identity);
    let confinement = shell::team_images::capability(&settings.flags, &containerizer).await;
    options.capabilities.extend(confinement);
    let (machine, initial_output) =
        Machine::recover(records, options, clock.now(), clock.wall(), rand::random())
            .map_err(anyhow::Error::msg)?;
    // Those that a changed flag has ended must not return with its old value.
    settings.overrides.save(&settings.work_dir)?;
    let machine = machine.with_departure_policy(settings.departure_policy(started_at)?);
    let machine = match machine.confirmed_resources() {
        // An earlier release kept no copy.
        Some(current) => {
            // A failure is logged, and the first write of checkpoints tries again.
            let _ = shell::former_resources::save(&settings.work_dir, &current);
            machine
        }
        None => machine.with_former_resources(shell::former_resources::load(&settings.work_dir)?),
    };
    for flag in machine.misread_flags() {
        tracing::warn!(
            "--{flag}: an earlier release misread the file, and the agent keeps the value that it \
             registered with so that its tasks survive; to apply the flag, drain the agent, remove \
             its work directory and start it as a new agent"
        );
    }
    let (barrier, compacted_records) =
        CheckpointBarrier::new(machine, initial_output, machine_thread::MAX_HELD_RECORDS);
    if !compacted_records.is_empty() {
        log.compact(&compacted_records)
            .context("cannot write the checkpoint log")?;
    }
    let mut expected = barrier.machine().expected_containers();
    let known_masters = barrier.machine().masters().to_vec();

    let files = AttachedFiles::new();
    if let Some(log) = logging::log_file_path(FLAG_TABLE.binary, &settings.startup_info.common) {
        files.attach(api::LOG_VIRTUAL_PATH, log);
    }
    let collector = Arc::new(SandboxCollector::new(&settings, files.clone()));
    let (scan_collector, live) = (collector.clone(), expected.clone());
    tokio::task::spawn_blocking(move || scan_collector.scan(&live)).await?;

    let (inbox, events) = machine_thread::channel();
    let counters = Arc::new(AgentCounters::default());
    let runtimes = containerizer.runtimes();
    let (condition_sender, conditions) = watch::channel(HostConditions {
        runtimes,
        ..HostConditions::default()
    });
    let links = MasterLinks::new(
        inbox.clone(),
        settings.authorization.clone(),
        settings.is_open,
        counters.clone(),
        settings.master_tls.clone(),
        directory,
        networks.clone(),
    );
    links.report_conditions(*conditions.borrow());
    let (exit, exited) = watch::channel(None);
    let volumes = VolumeManager::new(&settings.work_dir, settings.flags.volume_retention);
    let volumes = Arc::new(volumes);
    let executors = ExecutorRegistry::new(&settings.work_dir).context("--work_dir")?;
    let executors = Arc::new(executors);
    let context =
        ContainerLaunchContext::new(&settings, identity.address, runtimes, executors.clone());
    let nested = NestedContainers::new(containerizer.clone(), context.clone(), collector.clone());
    let nested = Arc::new(nested);
    expected.extend(
        nested
            .load()
            .context("cannot read the records of standalone containers")?,
    );
    let collector_url = settings.flags.otlp_endpoint.clone();
    let uploads = Arc::new(Uploads::load(
        &settings.work_dir,
        links.clone(),
        collector_url,
    ));
    let (containers, commands) = ContainerManager::new(
        containerizer.clone(),
        context,
        inbox.clone(),
        collector.clone(),
        volumes.clone(),
        uploads.clone(),
        settings.flags.docker_remove_delay,
    );
    let monitor = ConditionMonitor {
        conditions: condition_sender,
        containerizer: containerizer.clone(),
        work_dir: settings.work_dir.clone(),
        checkpoints_failing: Arc::default(),
    };
    let checkpoints_failing = monitor.checkpoints_failing.clone();
    let sinks = OutputSinks {
        checkpoints_failing: monitor.checkpoints_failing.clone(),
        links: links.clone(),
        executors: executors.clone(),
        containers: containers.clone(),
        exit,
        volumes: volumes.clone(),
        counters: counters.clone(),
    };
    let thread = machine_thread::start(barrier, log, clock, events, sinks)?;

    let mut tasks = vec![
        tokio::spawn(containers.clone().dispatch_commands(commands)).abort_handle(),
        tokio::spawn(
            containers
                .clone()
                .forward_events(container_events, nested.clone()),
        )
        .abort_handle(),
        tokio::spawn(collector.clone().run(settings.disk_watch_interval)).abort_handle(),
        tokio::spawn(monitor.run()).abort_handle(),
        tokio::spawn(networks.clone().run(links.clone(), counters.clone())).abort_handle(),
        tokio::spawn(
            networks
                .clone()
                .run_team_firewall(settings.flags.team_firewall, settings.authorizer.clone()),
        )
        .abort_handle(),
        tokio::spawn(
            networks
                .clone()
                .run_addresses(links.clone(), counters.clone()),
        )
        .abort_handle(),
    ];
    let recovery_start = std::time::Instant::now();
    let shutdown_signal = ShutdownSignal::new();
    tokio::spawn(settings.reload.clone().run(shutdown_signal.clone()));
    let address = listener.address();
    let masters = settings.masters.clone();
    if let Some(estimator) = settings.flags.resource_estimator.clone() {
        let (interval, estimator_inbox) = (settings.estimate_interval, inbox.clone());
        let estimating =
            estimator::run(estimator, interval, estimator_inbox, containerizer.clone());
        tasks.push(tokio::spawn(estimating).abort_handle());
    }
    let usage_history = Arc::new(UsageHistory::default());
    let usage_reporter = UsageReporter {
        history: usage_history.clone(),
        interval: settings.flags.usage_interval,
        inbox: inbox.clone(),
        containerizer: containerizer.clone(),
        links: links.clone(),
        work_dir: settings.work_dir.clone(),
    };
    tasks.push(tokio::spawn(usage_reporter.run()).abort_handle());
    let volume_reporter = VolumeReporter {
        interval: settings.flags.usage_interval,
        inbox: inbox.clone(),
        links: links.clone(),
        volumes: volumes.clone(),
        counters: counters.clone(),
    };
    let (volume_sizes, measured_volumes) = watch::channel(Vec::new());
    tasks.push(tokio::spawn(volume_reporter.run(measured_volumes)).abort_handle());
    let reserve = Arc::new(AgentReserve::new(&settings.work_dir));
    let reserving = reserve.clone().run(checkpoints_failing, counters.clone());
    tasks.push(tokio::spawn(reserving).abort_handle());
    let disk_watcher = DiskWatcher {
        interval: settings.flags.usage_interval,
        inbox: inbox.clone(),
        links: links.clone(),
        containerizer: containerizer.clone(),
        collector: collector.clone(),
        counters: counters.clone(),
        rules: settings.authorizer.clone(),
        work_dir: settings.work_dir.clone(),
        reserve,
        refills: containers.refills.clone(),
        volume_sizes,
    };
    // The reclaimer asks for one scan at a time.
    let (scan_requests, requested_scans) = tokio::sync::mpsc::channel(1);
    let reclaimer = DiskReclaimer {
        volumes: volumes.clone(),
        conditions: conditions.clone(),
        containerizer: containerizer.clone(),
        collector: collector.clone(),
        scan_requests,
        work_dir: settings.work_dir.clone(),
        image_gc: (settings.flags.image_gc_config.as_ref()).and_then(|it| it.config().cloned()),
    };
    let reports = shell::condition_reports::run(links.clone(), conditions.clone());
    tasks.push(tokio::spawn(reports).abort_handle());
    let app = Arc::new(ApiContext::new(
        settings,
        identity,
        inbox.clone(),
        containerizer,
        files,
        SharedComponents {
            collector,
            conditions: conditions.clone(),
            counters: counters.clone(),
            executors,
            nested: nested.clone(),
            links: links.clone(),
            uploads: uploads.clone(),
            usage_history,
            volumes,
        },
    ));
    tasks.push(tokio::spawn(track_registered_master(links.clone(), app.clone())).abort_handle());
    let router = api::router(app.clone());
    links.reverse_proxy.set_router(router.clone());
    let server = tokio::spawn(listener.serve(router, shutdown_signal.clone()));
    if let Err(error) = containers.recover(&expected, &nested).await {
        shutdown_signal.stop();
        for task in &tasks {
            task.abort();
        }
        inbox.stop().await;
        containers.detach();
        return Err(error).context("cannot recover the containers of the previous run");
    }
    app.containerizer.thaw_recovered();
    api::archive::follow_recovered(&app).await;
    tasks.push(tokio::spawn(uploads.run(app.identity.hostname.clone())).abort_handle());
    // Not before recovery, which tells it what is in use.
    tasks.push(tokio::spawn(reclaimer.run()).abort_handle());
    tasks.push(tokio::spawn(disk_watcher.run(requested_scans)).abort_handle());
    let recovery_us = u64::try_from(recovery_start.elapsed().as_micros()).unwrap_or(u64::MAX);
    counters.recovery_us.store(recovery_us, Ordering::Relaxed);
    links.set_learned(&known_masters);
    tasks.push(tokio::spawn(masters.run(links.clone())).abort_handle());
    Ok(Some(AgentHandle {
        address,
        inbox,
        links,
        containers,
        nested,
        networks,
        exited,
        thread,
        tasks,
        server,
        shutdown_signal,
    }))
}

/// Keeps the master address that the HTTP endpoints report up to date.
async fn track_registered_master(links: Arc<MasterLinks>, app: Arc<ApiContext>) {
    let mut master = links.watch_registered_master();
    while master.changed().await.is_ok() {
        if let Some(address) = &*master.borrow_and_update() {
            app.set_master(address);
        }
    }
}

async fn create_containerizer(
    settings: &AgentSettings,
    identity: &AgentIdentity,
    events: mpsc::Sender<tepui_containerizer::ContainerEvent>,
) -> Result<Containerizer> {
    let containerizer =
        Containerizer::new(settings.containerizer_config(identity)?, events).await?;
    let docker = containerizer.unavailable_reason(ContainerizerKind::Docker);
    let process = containerizer.unavailable_reason(ContainerizerKind::Process);
    let flags = &settings.flags;
    let wanted = flags.containerizers;
    match (&docker, &process) {
        (Some(docker), Some(process)) => {
            bail!("no containerizer is available: docker ({docker}), process ({process})")
        }
        (Some(docker), _) if wanted.docker && !wanted.docker_optional => {
            bail!("--containerizers includes docker, which is unavailable: {docker}")
        }
        (_, Some(process)) if wanted.process && !wanted.docker_optional => {
            bail!("--containerizers includes process, which is unavailable: {process}")
        }
        _ => {}
    }
    for (flag, is_set) in [
        named!(flags.cgroups_enable_cfs),
        named!(flags.cgroups_limit_swap),
    ] {
        if let (true, Some(reason)) = (*is_set, containerizer.no_limits_reason()) {
            bail!(
                "--{flag}: resource limits cannot be enforced on this host ({reason}); remove \
                 the flag, or run only Docker tasks with --containerizers=docker"
            )
        }
    }
    let wanted = [
        ("docker", wanted.docker, docker),
        ("process", wanted.process, process),
    ];
    for (name, wanted, reason) in wanted {
        if let Some(reason) = reason
            && wanted
        {
            tracing::info!(containerizer = name, reason, "containerizer is unavailable");
        }
    }
    Ok(containerizer)
}

/// Handle to a running agent.
pub struct AgentHandle {
    address: SocketAddr,
    inbox: MachineInbox,
    links: Arc<MasterLinks>,
    containers: Arc<ContainerManager>,
    nested: Arc<NestedContainers>,
    networks: Arc<NetworkCopy>,
    exited: watch::Receiver<Option<AgentExit>>,
    thread: std::thread::JoinHandle<()>,
    tasks: Vec<AbortHandle>,
    server: JoinHandle<()>,
    shutdown_signal: ShutdownSignal,
}

impl std::fmt::Debug for AgentHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl AgentHandle {
    /// Returns the listen address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Leaves the cluster: kills all tasks, after which [`exited`](AgentHandle::exited) completes.
    pub async fn unregister(&self) {
        self.containers.uploads.flush().await;
        self.inbox.send(AgentInput::Unregister).await;
    }

    /// Waits until the agent has to exit and returns the reason: a master removed it, or it
    /// unregistered. Call [`finish`](AgentHandle::finish) afterwards.
    pub async fn exited(&self) -> String {
        let mut exited = self.exited.clone();
        let reason = exited.wait_for(Option::is_some).await;
        let reason = reason.ok().and_then(|it| it.clone());
        reason.map(|it| it.reason).unwrap_or_else(|| {
            "the state machine thread exited unexpectedly; this is a bug".to_owned()
        })
    }

    fn has_left(&self) -> bool {
        self.exited.borrow().as_ref().is_some_and(|it| it.has_left)
    }

    /// Shuts the agent down after [`exited`](AgentHandle::exited). First waits for killed tasks to
    /// exit and for queued messages to be sent to the masters.
    pub async fn finish(self) {
        let has_stopped = if self.has_left() {
            self.containers.await_killed(DEPARTURE_GRACE_PERIOD).await;
            self.containers.destroy_all(DEPARTURE_GRACE_PERIOD).await;
            true
        } else {
            self.containers.await_killed(TASK_SHUTDOWN_TIMEOUT).await
        };
        if has_stopped {
            use tepui_protocol::link::{AgentMessage, TasksStopped, agent_message::Kind};
            let kind = Some(Kind::TasksStopped(TasksStopped {}));
            self.links.try_broadcast(&AgentMessage { kind });
        } else {
            tracing::warn!(
                "timed out waiting for tasks to exit; the agent will kill them at its next start"
            );
        }
        self.flush_master_links().await;
        if self.has_left() {
            self.networks.leave().await;
        }
        self.shutdown().await;
    }

    async fn flush_master_links(&self) {
        let flushed = async {
            while !self.links.is_flushed() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            // Allow time for dequeued frames to reach the socket.
            tokio::time::sleep(Duration::from_millis(50)).await;
        };
        let _ = tokio::time::timeout(FINAL_FLUSH_TIMEOUT, flushed).await;
    }

    /// Shuts the agent down. Its tasks keep running and are recovered by the next agent that uses
    /// the same work directory.
    pub async fn shutdown(self) {
        self.nested.stop_sessions();
        self.links.stop();
        self.inbox.stop().await;
        let thread = self.thread;
        // The checkpoint log and the work directory lock are released only when the thread exits.
        let _ = tokio::task::spawn_blocking(move || thread.join()).await;
        for task in &self.tasks {
            task.abort();
        }
        self.containers.detach();
        self.networks.stop_relay().await;
        self.shutdown_signal.stop();
        let _ = self.server.await;
    }

    /// Kills all tasks and shuts the agent down, within a bounded time.
    pub async fn shutdown_and_kill_tasks(self) {
        self.unregister().await;
        let _ = tokio::time::timeout(TASK_SHUTDOWN_TIMEOUT, self.exited()).await;
        self.containers.await_killed(TASK_SHUTDOWN_TIMEOUT).await;
        self.containers.destroy_all(TASK_SHUTDOWN_TIMEOUT).await;
        self.networks.leave().await;
        self.flush_master_links().await;
        self.shutdown().await;
    }
}
