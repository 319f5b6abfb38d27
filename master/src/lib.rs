//! The Tepui master: the I/O shell around the pure state machine.
//!
//! `shell` contains the threads (state machine, view, Raft) and the links to other masters. `api`
//! contains the HTTP and gRPC handlers and the links to agents; it uses `shell`, never the reverse.
//! `flow_control` decides when a call is processed. `render` serializes the read view as JSON and
//! as v1 API messages. `flags` and `config` are read once at startup. Decisions are made in
//! `tepui-master-machine`, and the replicated state is defined in `tepui-state`. The read view, the
//! listing engine and the event history are in `tepui-master-query`.
//!
//! # Invariants
//! - No output that depends on a decision is sent before the decision is durable.
//! - The response to a write is sent only after the read view reflects the write.
//! - The master never blocks on a client: slow readers are disconnected, and slow writers delay
//!   only themselves.
//! - A request that makes the state machine panic affects only its own connection.
//! - Every rejection has the status code that Mesos returns, and a message that names the cause.

mod api;
mod backup;
mod config;
mod encryption;
mod flag_values;
mod flags;
mod flow_control;
pub mod offline;
mod preflight;
mod removal_limit_flags;
mod render;
mod scheduled_backups;
mod shell;

use crate::{
    api::{
        context::AppContext,
        forward::{self, LeaderForwarder},
        grpc,
        stale::StaleReadCache,
        usage,
    },
    config::MasterSettings,
    flags::FLAG_TABLE,
    flow_control::{
        framework_rate_limit::FrameworkRateLimiter,
        input_queue::{ConnectionClass, ControlMessage, InputQueue},
        role_rate_limit::RoleRateLimiter,
        sessions::SchedulerSessions,
    },
    shell::{
        dispatcher::{Dispatcher, ReaderProgress},
        divergence,
        leadership::LeadershipPublisher,
        machine_thread::{self, MachineThreadDeps, MachineThreadShared, ReplicaEvent},
        peers::{
            BootstrapRequest, PeerContext, bootstrap, channel::PeerConnection, links, membership,
            service,
        },
        replica,
        view_thread::{ViewHandle, ViewMessage},
        zookeeper,
    },
};
use anyhow::{Context, Result, ensure};
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use std::{
    io::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};
use tepui_master_machine::input::{MasterInput, OperatorRequest};
use tepui_protocol::peer::Member;
use tepui_replication::{RaftStore, Replica, SalvagedStore, StoreIdentity, StoreOpenError};
use tepui_service::{
    auth::shares::{Pool, Slots},
    http::{
        files::AttachedFiles,
        listener::{Listener, ShutdownSignal},
        port_owner,
    },
    observability::{logging, system, version},
    security::tls,
    startup,
    startup_errors::StartupErrors,
    web_ui::SessionCookies,
};
use tokio::{
    net::TcpListener,
    sync::{mpsc, watch},
};

/// Finds the process that listens on a port. For callers that start masters in their own process.
pub use tepui_service::http::port_owner::find_listening_process as port_holder;

/// The header with the ID of a master's encryption key, on backups and on requests to other masters.
/// It is not a field of their messages, because those are part of the public Rust API.
pub const KEY_ID_HEADER: &str = "tepui-encryption-key";

/// The configuration directory, which holds one file per flag.
const CONFIG_DIR: &str = "/etc/tepui-master";
/// Interval at which the `--whitelist` file is reread. Matches Mesos.
const WHITELIST_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How long a standalone master waits for a leader before it starts serving clients.
const FIRST_LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long shutdown waits for the ZooKeeper task to withdraw this master.
const ZOOKEEPER_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle to a master that runs in this process.
#[derive(Debug)]
pub struct MasterHandle {
    address: SocketAddr,
    stop: ShutdownSignal,
    server: tokio::task::JoinHandle<()>,
    zookeeper: Option<tokio::task::JoinHandle<()>>,
    intake: Arc<InputQueue<ReplicaEvent>>,
    view: ViewHandle,
    threads: Arc<Mutex<MasterThreads>>,
    fatal: watch::Receiver<Option<String>>,
}

/// The threads that must be stopped and joined on shutdown.
#[derive(Debug)]
struct MasterThreads {
    threads: Vec<JoinHandle<()>>,
    /// `None` until the store is open.
    replica: Option<Replica>,
    /// Exits after the replica has stopped.
    history_writer: Option<JoinHandle<()>>,
}

impl MasterHandle {
    /// Returns the address that the master listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for a fatal error and returns its message.
    pub async fn wait_for_failure(&self) -> String {
        let mut fatal = self.fatal.clone();
        match fatal.wait_for(Option::is_some).await {
            Ok(message) => message.clone().unwrap_or_default(),
            // The sender was dropped with the master, so no error can be reported.
            Err(_) => std::future::pending().await,
        }
    }

    /// Stops the server, then the threads, then closes the store.
    pub async fn shutdown(self) {
        self.stop.stop();
        // If the server task panicked, the panic was logged and there is nothing left to stop.
        let _ = self.server.await;
        if let Some(zookeeper) = self.zookeeper {
            // On timeout, the ephemeral znode still disappears when the session expires.
            let _ = tokio::time::timeout(ZOOKEEPER_SHUTDOWN_TIMEOUT, zookeeper).await;
        }
        self.intake.send_control(ControlMessage::Stop);
        self.view.send(ViewMessage::Stop);
        let (threads, replica, writer) = {
            let mut running = self.threads.lock();
            let threads = std::mem::take(&mut running.threads);
            (
                threads,
                running.replica.take(),
                running.history_writer.take(),
            )
        };
        let joined = tokio::task::spawn_blocking(move || {
            for thread in threads {
                // A thread's panic has already been logged.
                let _ = thread.join();
            }
            if let Some(replica) = replica {
                replica.stop();
            }
            if let Some(writer) = writer {
                let _ = writer.join();
            }
        });
        let _ = joined.await;
    }
}

/// Starts a master with the given command-line flags. Does not read the environment.
///
/// # Errors
/// A flag is invalid, the address is in use, or the store cannot be opened.
pub fn start(flags: &[String]) -> startup::Starting<'_, Result<MasterHandle>> {
    Box::pin(async move {
        let parsed = FLAG_TABLE.parse(flags.iter().cloned(), [], None)?;
        let mut errors = StartupErrors::default();
        let settings = MasterSettings::from_flags(parsed, &mut errors);
        errors.finish()?;
        start_with_settings(settings).await
    })
}

async fn start_with_settings(mut settings: MasterSettings) -> Result<MasterHandle> {
    let listener = Listener::bind(settings.listen).await?;
    let address = listener.address();
    settings.set_master_info(address);
    let stop = ShutdownSignal::new();
    let leadership_board = LeadershipPublisher::new();
    let (peers, offers, forwarded_connections) =
        start_peer_service(&settings, &leadership_board, &stop).await?;

    let intake = InputQueue::new();
    let pace_queue = intake.clone();
    let dispatcher = Dispatcher::new(move |connection, new_pace| {
        let input = match new_pace {
            ReaderProgress::ReachedMarker => MasterInput::SchedulerCaughtUp { connection },
            ReaderProgress::Lagging | ReaderProgress::CaughtUp => {
                MasterInput::SchedulerBackpressure {
                    connection,
                    is_behind: new_pace == ReaderProgress::Lagging,
                }
            }
        };
        pace_queue.push_internal(connection, input);
    });
    let shared = Arc::new(MachineThreadShared::default());
    let subscribers = settings.flags.max_operator_event_stream_subscribers;
    let subscribers = usize::try_from(subscribers).unwrap_or(usize::MAX);
    let (view, view_thread) = ViewHandle::start(subscribers)?;
    let unsubscribed_producer =
        intake.connect(dispatcher.new_connection_id(), ConnectionClass::Client);
    let files = AttachedFiles::new();
    if let Some(log) = logging::log_file_path(FLAG_TABLE.binary, &settings.startup.common) {
        files.attach("/master/log", log);
    }
    let app = Arc::new(AppContext {
        sso: Default::default(),
        host_reports: Default::default(),
        backups: Default::default(),
        framework_rate_limiter: FrameworkRateLimiter::new(&settings.flags.rate_limits),
        settings,
        input_queue: intake.clone(),
        dispatcher,
        view: view.clone(),
        shared,
        leadership: leadership_board.subscribe(),
        replica: OnceLock::new(),
        peers: peers.clone(),
        stale_views: StaleReadCache::default(),
        tables_cache: Arc::default(),
        series: Arc::default(),
        agent_relay: Arc::default(),
        volume_copies: Arc::default(),
        agent_directories: Arc::default(),
        service_addresses: Arc::default(),
        team_disks: Default::default(),
        share_metrics: Default::default(),
        event_streams: Slots::new(Pool::EventStreams, subscribers as u64),
        archive: Default::default(),
        certificates: api::certificates::Certificates::default(),
        agent_monitor: Default::default(),
        endpoints: Default::default(),
        history: Arc::default(),
        sessions: Arc::new(SchedulerSessions::new(unsubscribed_producer)),
        cookies: SessionCookies::default(),
        role_rate_limiter: RoleRateLimiter::default(),
        forwarder: LeaderForwarder::default(),
        gateway: api::gateway::Gateway::new(address.port()),
        state_service_accounts: Default::default(),
        state_watchers: Default::default(),
        files,
        stop: stop.clone(),
        start_time: machine_thread::wall_now().0,
        subscribers: AtomicUsize::new(0),
        v0_counters: api::v0_counters::V0Counters::default(),
    });
    let threads = Arc::new(Mutex::new(MasterThreads {
        threads: vec![view_thread],
        replica: None,
        history_writer: None,
    }));
    if RaftStore::exists(&peers.store_dir) {
        if let Some((salvage, min_index)) = open_store(&app, &threads).await? {
            let (app, threads) = (app.clone(), threads.clone());
            tokio::spawn(async move {
                let fetch_result = tokio::select! {
                    fetch_result = bootstrap::restore_state_from_peers(&app.peers, &salvage, min_index) => fetch_result,
                    () = app.stop.stopped() => return,
                };
                let start_result = match fetch_result {
                    Ok(()) => {
                        app.peers.divergence.snapshot_installed();
                        start_replication(&app, &threads).await
                    }
                    Err(error) => Err(error),
                };
                if let Err(error) = start_result {
                    app.peers.stop_with_error(format!("{error:#}"));
                }
            });
        }
    } else {
        // Bootstrapping needs responses from other masters. Until then, this master reports that
        // there is no leader.
        let (app, threads) = (app.clone(), threads.clone());
        tokio::spawn(async move {
            let join = app.settings.join.as_deref();
            let bootstrap_result = tokio::select! {
                bootstrap_result = bootstrap::bootstrap_or_join(&app.peers, join, app.settings.zookeeper.as_ref(), offers) => bootstrap_result,
                () = app.stop.stopped() => return,
            };
            let start_result = match bootstrap_result {
                Ok(()) => start_replication(&app, &threads).await,
                Err(error) => Err(error),
            };
            if let Err(error) = start_result {
                app.peers.stop_with_error(format!("{error:#}"));
            }
        });
    }
    tokio::spawn(usage::run_series_sampler(app.clone()));
    tokio::spawn(api::agent_monitor::run(app.clone()));
    tokio::spawn(set_initial_weights(app.clone()));
    tokio::spawn(watch_acls(app.clone()));
    tokio::spawn(api::agent_directories::follow(app.clone()));
    tokio::spawn(api::archive::run(app.clone()));
    tokio::spawn(api::certificates::orders::run(app.clone()));
    tokio::spawn(api::service_addresses::follow(app.clone()));
    tokio::spawn(api::sso::refresh_keys(app.clone()));
    tokio::spawn(api::hosts::finish_rotations(app.clone()));
    tokio::spawn(api::host_clocks::hand_over_while_outvoted(app.clone()));
    if let Some(dir) = app.settings.flags.backup_dir.clone() {
        tokio::spawn(scheduled_backups::run(app.clone(), dir));
    }
    tokio::spawn(app.settings.reloader.clone().run(stop.clone()));
    if let Some(path) = app.settings.whitelist.clone() {
        tokio::spawn(watch_whitelist(app.clone(), path));
    }
    let zookeeper = app.settings.zookeeper.clone();
    let zookeeper = zookeeper.map(|it| {
        tokio::spawn(zookeeper::run(
            it,
            app.settings.machine.master_info.clone(),
            app.peers.clone(),
            app.shared.clone(),
            app.leadership.clone(),
            stop.clone(),
        ))
    });
    if app.settings.is_standalone() {
        // Avoid rejecting the first clients. Within milliseconds this master becomes leader, unless
        // other masters have joined its cluster and one of them leads.
        let mut leadership = app.leadership.clone();
        let leader_known = async {
            tokio::select! {
                _ = wait_for_leadership(&app) => {}
                _ = leadership.wait_for(|it| it.remote_leader().is_some()) => {}
            }
        };
        let _ = tokio::time::timeout(FIRST_LEADER_TIMEOUT, leader_known).await;
    }
    let router = api::router(app.clone(), grpc::router(&app)?);
    tokio::spawn(forward::serve_forwarded(
        app.clone(),
        router.clone(),
        forwarded_connections,
    ));
    let listener = listener
        .with_host_name(app.settings.machine.master_info.hostname())
        .with_tls(app.settings.tls.clone())
        .with_links_closed_last(!app.settings.is_standalone())
        .with_authority(app.settings.authenticator.clone());
    let server = tokio::spawn(listener.serve(router, stop.clone()));
    Ok(MasterHandle {
        address,
        fatal: peers.fatal_error.subscribe(),
        stop,
        server,
        zookeeper,
        intake,
        view,
        threads,
    })
}

/// Returns the `host:port` at which other masters reach this one, given the address it is bound to.
async fn resolve_raft_address(
    settings: &MasterSettings,
    bound: SocketAddr,
    has_store: bool,
) -> Result<String> {
    let mut address = settings.raft_address(bound);
    if !settings.peers.is_empty() && settings.flags.raft_advertise.is_none() {
        match bootstrap::find_own_address(&settings.peers, bound).await {
            Ok(matching_peer) => address = matching_peer,
            // `--peers` is irrelevant once a store exists.
            Err(_) if has_store => {}
            Err(error) => return Err(error),
        }
    }
    let is_in_peers = settings.peers.is_empty() || settings.peers.contains(&address);
    ensure!(
        has_store || is_in_peers,
        "--raft_advertise={address} is not listed in --peers={}",
        settings.peers.join(",")
    );
    Ok(address)
}

/// Binds and serves the Raft port. Connections that carry forwarded client requests are passed to
/// the returned receiver. Also creates the initial store of a standalone master.
async fn start_peer_service(
    settings: &MasterSettings,
    leadership_board: &LeadershipPublisher,
    stop: &ShutdownSignal,
) -> Result<(
    Arc<PeerContext>,
    mpsc::Receiver<BootstrapRequest>,
    mpsc::Receiver<PeerConnection>,
)> {
    let store = settings.store_dir();
    tepui_safe_fs::create_shared_dir(&settings.work_dir)
        .with_context(|| format!("--work_dir: cannot create {}", settings.work_dir.display()))?;
    let mut listener = TcpListener::bind(settings.raft_listen).await;
    if listener.is_err() && settings.allow_raft_port_fallback {
        listener = TcpListener::bind((settings.raft_listen.ip(), 0)).await;
    }
    let listener = listener
        .map_err(|error| port_owner::describe_bind_error(settings.raft_listen, &error))
        .context("--raft_port")?;
    let bound = listener.local_addr()?;
    if settings.peer_security.is_open() && !bound.ip().is_loopback() {
        tracing::warn!(address = %bound, "--insecure_peers: the Raft port is unauthenticated; any host that can reach it can \
             act as a master");
    }
    let has_store = RaftStore::exists(&store);
    let raft_address = resolve_raft_address(settings, bound, has_store).await?;
    let mut member = Member {
        store_id: String::new(),
        raft_address,
        client_address: settings.client_address(),
        version: version::TEPUI.to_owned(),
        cluster_version: config::supported_cluster_version(),
    };
    if !has_store {
        member.store_id = bootstrap::reserve_store_id(&store)?;
        // With --zk, other masters may also have been started without peers, so ZooKeeper is
        // checked before a store is created.
        let is_alone = settings.join.is_none() && settings.peers.len() <= 1;
        if is_alone && settings.zookeeper.is_none() {
            let cluster_id = uuid::Uuid::new_v4().to_string();
            let identity = StoreIdentity::for_first_member(member.store_id.as_str(), cluster_id);
            RaftStore::create(
                &store,
                &identity,
                &bootstrap::single_member_cluster(&member),
                None,
            )?;
        }
    }
    // Offers from other masters are handled one at a time; their senders wait.
    let (offers, offers_receiver) = mpsc::channel(4);
    let peers = Arc::new(PeerContext::new(
        member,
        settings,
        store,
        leadership_board.clone(),
        offers,
        stop.clone(),
    )?);
    let listener = listener.into_std()?;
    // Each other master opens one such connection, and it is picked up immediately.
    let (forwarded_sender, forwarded_receiver) = mpsc::channel(16);
    let service_peers = peers.clone();
    peers.runtime.handle().spawn(async move {
        match TcpListener::from_std(listener) {
            Ok(listener) => service::serve(service_peers, listener, forwarded_sender).await,
            Err(error) => service_peers.stop_with_error(format!("--raft_port: {error}")),
        }
    });
    Ok((peers, offers_receiver, forwarded_receiver))
}

/// Starts replication from an existing store. Returns the store's Raft state instead if the applied
/// state is diverged or damaged, and must first be replaced with a snapshot of at least the returned index.
async fn open_store(
    app: &Arc<AppContext>,
    running: &Mutex<MasterThreads>,
) -> Result<Option<(SalvagedStore, u64)>> {
    let (store, keys) = (app.peers.store_dir.clone(), app.peers.keys.clone());
    if let Some(index) = divergence::take_marker(&app.peers) {
        let salvage =
            tokio::task::spawn_blocking(move || RaftStore::salvage(&store, &keys)).await??;
        // `tepui master recover` may have removed the other members since.
        if salvage.members.ids().len() > 1 {
            app.peers
                .divergence
                .is_diverged
                .store(true, Ordering::Relaxed);
            tracing::error!(
                index,
                "the applied state has diverged: fetching a snapshot from another master. {}",
                divergence::MANUAL_RECOVERY
            );
            return Ok(Some((salvage, index)));
        }
    }
    match start_replication(app, running).await {
        Ok(()) => Ok(None),
        Err(error) => {
            let salvage = salvage_store(&app.peers, error).await?;
            Ok(Some((salvage, 0)))
        }
    }
}

/// Returns the Raft state of a damaged store if the master can recover from another master's
/// snapshot. That requires an intact log and at least one other member. Otherwise it fails with
/// `error`, unless only the key of the log is missing.
async fn salvage_store(peers: &Arc<PeerContext>, error: anyhow::Error) -> Result<SalvagedStore> {
    let is_damaged = matches!(
        error.downcast_ref::<StoreOpenError>(),
        Some(
            StoreOpenError::Corrupted { .. }
                | StoreOpenError::StateDbCorrupted { .. }
                | StoreOpenError::StateDbMissing { .. }
        )
    );
    if !is_damaged {
        return Err(error);
    }
    let (store, keys) = (peers.store_dir.clone(), peers.keys.clone());
    let salvaged = tokio::task::spawn_blocking(move || RaftStore::salvage(&store, &keys)).await;
    match salvaged {
        Ok(Ok(salvage)) if salvage.members.ids().len() > 1 => {
            tracing::error!(
                error = format!("{error:#}"),
                "the state database is damaged or missing, but the log is intact: fetching a \
                 snapshot from another master"
            );
            Ok(salvage)
        }
        Ok(Err(missing @ StoreOpenError::MissingKey { .. })) => Err(missing.into()),
        _ => Err(error),
    }
}

/// Opens the store, then starts the replica, the state machine thread and the peer tasks.
async fn start_replication(app: &Arc<AppContext>, running: &Mutex<MasterThreads>) -> Result<()> {
    let (peers, intake) = (app.peers.clone(), app.input_queue.clone());
    let (settings, history) = (app.settings.clone(), app.history.clone());
    let work_dir = settings.work_dir.display().to_string();
    let opened =
        tokio::task::spawn_blocking(move || replica::start(&settings, intake, peers, &history))
            .await?;
    let (replica, raft, writer) =
        opened.with_context(|| format!("the state in {work_dir} cannot be used"))?;
    let mut config = app.settings.machine.clone();
    if let Some(membership) = app.peers.local_member.get() {
        config
            .cluster_id
            .clone_from(&membership.identity.cluster_id);
        config.incarnation = membership.identity.incarnation;
    }
    let parts = MachineThreadDeps {
        config,
        authorizer: app.settings.authorizer.clone(),
        input_queue: app.input_queue.clone(),
        dispatcher: app.dispatcher.clone(),
        view: app.view.clone(),
        replica: raft.clone(),
        shared: app.shared.clone(),
        panic_dump_dir: app.settings.work_dir.join("panics"),
        is_encrypted: app.settings.keys.current.is_some(),
    };
    // Set only once, since a process opens one store.
    let _ = app.replica.set(raft);
    let machine_thread = std::thread::Builder::new()
        .name("machine".into())
        .spawn(move || {
            let run = std::panic::AssertUnwindSafe(|| machine_thread::run(parts));
            if std::panic::catch_unwind(run).is_err() {
                // In-memory state may be inconsistent. A restart recovers from the durable state.
                tracing::error!("the state machine thread panicked outside a step; aborting");
                std::process::abort();
            }
        })?;
    let mut running = running.lock();
    running.threads.push(machine_thread);
    running.replica = Some(replica);
    running.history_writer = writer;
    drop(running);
    let runtime = app.peers.runtime.handle();
    runtime.spawn(links::run(app.peers.clone()));
    let dead_after = app.settings.flags.replace_dead_master_after;
    runtime.spawn(membership::run(app.peers.clone(), dead_after));
    Ok(())
}

/// Waits until this master is the leader. Returns false if it shuts down first.
async fn wait_for_leadership(app: &AppContext) -> bool {
    let mut term_started = app.shared.subscribe_fence();
    tokio::select! {
        result = term_started.wait_for(Option::is_some) => result.is_ok(),
        () = app.stop.stopped() => false,
    }
}

/// Applies `--weights` once this master leads, unless weights are already set.
async fn set_initial_weights(app: Arc<AppContext>) {
    if app.settings.flags.weights.0.is_empty() || !wait_for_leadership(&app).await {
        return;
    }
    let has_no_weights = match app.snapshot().await {
        Ok(view) => view.state().weights().len() == 0,
        Err(_) => false,
    };
    if has_no_weights {
        let weights = app.settings.flags.weights.0.clone();
        let request = OperatorRequest::UpdateWeights { weights };
        if let Err(error) = app.submit_internal_request(request).await {
            tracing::warn!(error.message, "failed to apply --weights");
        }
    }
}

/// Sends reloaded ACLs to the state machine. Each leader term starts with the ACLs current at that
/// time.
async fn watch_acls(app: Arc<AppContext>) {
    let source = app.dispatcher.new_connection_id();
    let producer = app.input_queue.connect(source, ConnectionClass::Client);
    let mut rules = app.settings.authorizer.clone();
    loop {
        tokio::select! {
            rules = rules.changed() => producer.send(MasterInput::UpdateAcls(rules)).await,
            () = app.stop.stopped() => return,
        }
    }
}

/// Sends the whitelisted hosts to the state machine in every new leader term and whenever the file
/// changes.
async fn watch_whitelist(app: Arc<AppContext>, path: PathBuf) {
    let source = app.dispatcher.new_connection_id();
    let producer = app.input_queue.connect(source, ConnectionClass::Client);
    let mut last_sent: Option<(String, Vec<String>)> = None;
    while wait_for_leadership(&app).await {
        let current = (
            app.shared.status().master_info.id,
            read_whitelist(&path).await,
        );
        match current {
            (master_id, Ok(hosts)) => {
                let current = (master_id, hosts);
                if last_sent.as_ref() != Some(&current) {
                    producer
                        .send(MasterInput::UpdateWhitelist(Some(current.1.clone())))
                        .await;
                    last_sent = Some(current);
                }
            }
            (_, Err(error)) => {
                // The previous whitelist stays in effect until the file is readable again.
                tracing::warn!(%error, path = %path.display(), "cannot read the --whitelist file");
            }
        }
        tokio::select! {
            () = tokio::time::sleep(WHITELIST_POLL_INTERVAL) => {}
            () = app.stop.stopped() => return,
        }
    }
}

async fn read_whitelist(path: &Path) -> std::io::Result<Vec<String>> {
    use tepui_service::text_file;
    let text = text_file::decode(&tokio::fs::read(path).await?).map_err(std::io::Error::other)?;
    Ok(text_file::words(&text).map(str::to_owned).collect())
}

/// Runs the `tepui-master` binary until SIGINT or SIGTERM, with flags from the command line, the
/// environment and the configuration directory.
pub fn main(arguments: Vec<String>) -> ExitCode {
    system::disable_transparent_huge_pages();
    startup::block_on(FLAG_TABLE.binary, None, run_with(arguments))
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
    let text = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
    let environment = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    tepui_safe_fs::set_private_umask();
    let parsed = match FLAG_TABLE.parse(arguments, environment, Some(Path::new(CONFIG_DIR))) {
        Ok(parsed) => parsed,
        Err(text) => {
            startup::print_line(&text.to_string());
            return ExitCode::SUCCESS;
        }
    };
    let mut errors = StartupErrors::default();
    let settings = MasterSettings::from_flags(parsed, &mut errors);
    if settings.startup.common.check {
        preflight::run_checks(&settings, &mut errors).await;
        return startup::print_check_report(FLAG_TABLE.binary, &settings.startup, &errors);
    }
    let outcome = match errors.finish() {
        Ok(()) => serve(settings).await,
        Err(errors) => Err(errors.into()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "tepui-master: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(settings: MasterSettings) -> Result<()> {
    startup::init_logging(FLAG_TABLE.binary, &settings.startup)?;
    system::raise_open_file_limit();
    settings.reloader.reload_on_sighup()?;
    let accounts = settings.auth_config.clone();
    let store = settings.store_dir();
    let scheme = tls::scheme(settings.tls.as_ref());
    let handle = start_with_settings(settings).await?;
    let address = handle.address();
    startup::log_unauthenticated_access(&accounts, address);
    if address.ip().is_loopback() {
        startup::print_line(&format!(
            "tepui-master listens on {scheme}://{address}, loopback only (to accept remote \
             connections, set --ip=0.0.0.0)"
        ));
    } else {
        startup::print_line(&format!("tepui-master listens on {scheme}://{address}"));
    }
    tepui_systemd::notify_ready();
    let mut signal = std::pin::pin!(tepui_service::signals::wait_for_termination());
    let outcome = tokio::select! {
        signal_result = &mut signal => signal_result.map(|()| None),
        message = handle.wait_for_failure() => Ok(Some(message)),
    };
    tracing::info!("stopping");
    handle.shutdown().await;
    let Some(failure) = outcome? else {
        return Ok(());
    };
    // A signal that arrived during the shutdown cancels the restart.
    if signal.now_or_never().is_none() {
        divergence::restart_if_marked(&store);
    }
    Err(anyhow::anyhow!(failure))
}
