//! The master: its shell around the pure machine.
//!
//! `shell` has the threads (machine, view, raft) and the links, `doors` the handlers of HTTP and
//! gRPC; `view` is what readers see, `endpoints` writes it as JSON and as messages of the v1 API, `browse` has
//! it in pages;
//! `flags` and `config` are read once at the start. What the cluster does is decided in
//! `tepui-master-machine`, and what it knows is in `tepui-state`.
//!
//! # Invariants
//! - Nothing that depends on a decision leaves before the decision is durable.
//! - A write's answer leaves after the view that readers get has it.
//! - Nothing waits for a client: slow readers are disconnected, slow writers wait alone.
//! - A request that makes the machine panic harms its own connection only.
//! - Every refusal has the status that Mesos gives, and a text that names what was wrong.

mod listing;
mod preflight;
mod config;
mod api;
mod render;
mod flag_values;
mod flags;
mod history;
pub mod offline;
mod shell;
mod view;

use crate::{
    config::Settings,
    api::{
        context::App,
        forward::{self, Forward},
        grpc, usage,
        stale::Stale,
        role_rate_limit::Turns,
    },
    flags::TABLE,
    shell::{
        dispatcher::{Destinations, Pace},
        divergence,
        input_queue::{Class, Control, Intake},
        leadership::Board,
        machine_thread::{self, Parts, ReplicaEvent, Shared},
        peers::{Offered, Peers, channel::Connection, bootstrap, membership, links, service},
        replica,
        sessions::Sessions,
        view_thread::{ViewHandle, ViewMessage},
        zookeeper,
    },
};
use anyhow::{Context, Result, ensure};
use futures_util::FutureExt as _;
use std::{
    io::Write as _,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};
use tepui_master_machine::input::{Input, OperatorRequest};
use tepui_replication::{Identity, OpenError, Replica, Salvage, Store};
use tepui_server::{
    files::Files,
    web_ui::Cookies,
    listener::{Listener, Stop},
    logging, port_owner,
    startup_errors::Problems,
    proto::tepui::raft::v1::Member,
    startup, system, tls, version,
};
use tokio::{
    net::TcpListener,
    sync::{mpsc, watch},
};

/// Who has a port: for those who start masters in their own process.
pub use tepui_server::port_owner::holder as port_holder;

/// Where operators put a file per flag.
const FLAGS_FOLDER: &str = "/etc/tepui-master";
/// How often the file of `--whitelist` is looked at, as Mesos does.
const WHITELIST_INTERVAL: Duration = Duration::from_secs(5);

/// How long a master that was given no peers keeps its first clients waiting until there is a leader.
const FIRST_TERM: Duration = Duration::from_secs(1);

/// How long a master that stops waits until ZooKeeper knows.
const ZOOKEEPER_PATIENCE: Duration = Duration::from_secs(1);

/// A master that runs in this process.
#[derive(Debug)]
pub struct Handle {
    address: SocketAddr,
    stop: Stop,
    server: tokio::task::JoinHandle<()>,
    zookeeper: Option<tokio::task::JoinHandle<()>>,
    intake: Arc<Intake<ReplicaEvent>>,
    view: ViewHandle,
    running: Arc<Mutex<Running>>,
    fatal: watch::Receiver<Option<String>>,
}

/// What has to be stopped by hand.
#[derive(Debug)]
struct Running {
    threads: Vec<JoinHandle<()>>,
    /// Once there is a store.
    replica: Option<Replica>,
    /// Ends behind the replica.
    writer: Option<JoinHandle<()>>,
}

impl Handle {
    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until this master cannot go on; why.
    pub async fn failed(&self) -> String {
        let mut fatal = self.fatal.clone();
        match fatal.wait_for(Option::is_some).await {
            Ok(text) => text.clone().unwrap_or_default(),
            // Whoever could say so is gone with the master.
            Err(_) => std::future::pending().await,
        }
    }

    /// Stops serving, then the threads, then closes the store.
    pub async fn shutdown(self) {
        self.stop.stop();
        // A panic of the server's task was logged; there is nothing left to stop then.
        let _ = self.server.await;
        if let Some(zookeeper) = self.zookeeper {
            // Its node goes with its session in any case.
            let _ = tokio::time::timeout(ZOOKEEPER_PATIENCE, zookeeper).await;
        }
        self.intake.control(Control::Stop);
        self.view.send(ViewMessage::Stop);
        let (threads, replica, writer) = {
            let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
            let threads = std::mem::take(&mut running.threads);
            (threads, running.replica.take(), running.writer.take())
        };
        let joined = tokio::task::spawn_blocking(move || {
            for thread in threads {
                // As above.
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

/// Starts a master with the flags given, as on a command line; the environment is not read.
///
/// # Errors
/// Flags that cannot be used, an address that is taken, a store that cannot be opened.
pub async fn start(flags: &[String]) -> Result<Handle> {
    let parsed = TABLE.parse(flags.iter().cloned(), [], None)?;
    let mut wrong = Problems::default();
    let settings = Settings::read(parsed, &mut wrong);
    wrong.finish()?;
    start_with(settings).await
}

/// `host:port` of the master that leads, as it is published in ZooKeeper at `zk://...`; for those
/// who know no master.
///
/// # Errors
/// The URL is none, or nobody is published within `patience`.
pub async fn published_leader(url: &str, patience: Duration) -> Result<String> {
    let url = tepui_server::zookeeper::Url::parse(url)?;
    let mut detector = tepui_server::zookeeper::Detector::start(url.clone(), patience);
    let found = async {
        loop {
            if let Some(leader) = detector.leader() {
                return leader;
            }
            detector.changed().await;
        }
    };
    let found = tokio::time::timeout(patience, found).await;
    found.with_context(|| format!("ZooKeeper at {url} names no master that leads"))
}

async fn start_with(mut settings: Settings) -> Result<Handle> {
    let listener = Listener::bind(settings.listen).await?;
    let address = listener.address();
    settings.at(address);
    let stop = Stop::new();
    let board = Board::new();
    let (peers, offers, passed) = peers(&settings, &board, &stop).await?;

    let intake = Intake::new();
    let pace = intake.clone();
    let destinations = Destinations::new(move |connection, its| {
        let input = match its {
            Pace::Turn => Input::SchedulerTurn { connection },
            Pace::Behind | Pace::CaughtUp => Input::SchedulerPace {
                connection,
                behind: its == Pace::Behind,
            },
        };
        pace.interject(connection, input);
    });
    let shared = Arc::new(Shared::default());
    let subscribers = settings.flags.max_operator_event_stream_subscribers;
    let subscribers = usize::try_from(subscribers).unwrap_or(usize::MAX);
    let (view, view_thread) = ViewHandle::start(subscribers)?;
    let strangers = intake.connect(destinations.connection(), Class::Client);
    let files = Files::new();
    if let Some(log) = logging::file(TABLE.binary, &settings.start.common) {
        files.attach("/master/log", log);
    }
    let app = Arc::new(App {
        settings,
        intake: intake.clone(),
        destinations,
        view: view.clone(),
        shared,
        leadership: board.subscribe(),
        replica: OnceLock::new(),
        peers: peers.clone(),
        stale: Stale::default(),
        browser: Arc::default(),
        series: Arc::default(),
        relay: Arc::default(),
        history: Arc::default(),
        sessions: Arc::new(Sessions::new(strangers)),
        cookies: Cookies::default(),
        turns: Turns::default(),
        forward: Forward::default(),
        variables: Default::default(),
        files,
        stop: stop.clone(),
        start_time: machine_thread::wall_now().0,
        subscribers: AtomicUsize::new(0),
    });
    let running = Arc::new(Mutex::new(Running {
        threads: vec![view_thread],
        replica: None,
        writer: None,
    }));
    if Store::exists(&peers.store) {
        if let Some((salvage, min_index)) = open_store(&app, &running).await? {
            let (app, running) = (app.clone(), running.clone());
            tokio::spawn(async move {
                let fetched = tokio::select! {
                    fetched = bootstrap::fetch_again(&app.peers, &salvage, min_index) => fetched,
                    () = app.stop.stopped() => return,
                };
                let begun = match fetched {
                    Ok(()) => {
                        app.peers.divergence.snapshot_installed();
                        replicate(&app, &running).await
                    }
                    Err(error) => Err(error),
                };
                if let Err(error) = begun {
                    app.peers.give_up(format!("{error:#}"));
                }
            });
        }
    } else {
        // Others must answer first: meanwhile this one says that nobody leads.
        let (app, running) = (app.clone(), running.clone());
        tokio::spawn(async move {
            let join = app.settings.join.as_deref();
            let formed = tokio::select! {
                formed = bootstrap::form(&app.peers, join, app.settings.zookeeper.as_ref(), offers) => formed,
                () = app.stop.stopped() => return,
            };
            let begun = match formed {
                Ok(()) => replicate(&app, &running).await,
                Err(error) => Err(error),
            };
            if let Err(error) = begun {
                app.peers.give_up(format!("{error:#}"));
            }
        });
    }
    tokio::spawn(usage::keep_series(app.clone()));
    tokio::spawn(set_first_weights(app.clone()));
    tokio::spawn(tell_rules(app.clone()));
    tokio::spawn(app.settings.reload.clone().run(stop.clone()));
    if let Some(path) = app.settings.whitelist.clone() {
        tokio::spawn(watch_whitelist(app.clone(), path));
    }
    let zookeeper = app.settings.zookeeper.clone();
    let zookeeper = zookeeper.map(|it| tokio::spawn(zookeeper::run(app.clone(), it)));
    if app.settings.is_alone() {
        // Whoever comes first is not sent away: it leads within milliseconds, or others have joined it since.
        let mut leadership = app.leadership.clone();
        let found = async {
            tokio::select! {
                _ = led(&app) => {}
                _ = leadership.wait_for(|it| it.elsewhere().is_some()) => {}
            }
        };
        let _ = tokio::time::timeout(FIRST_TERM, found).await;
    }
    let router = api::router(app.clone(), grpc::router(&app)?);
    tokio::spawn(forward::serve(app.clone(), router.clone(), passed));
    let listener = listener
        .named(app.settings.machine.master_info.hostname())
        .over(app.settings.tls.clone())
        .knowing(app.settings.authority.clone());
    let server = tokio::spawn(listener.serve(router, stop.clone()));
    Ok(Handle {
        address,
        fatal: peers.fatal.subscribe(),
        stop,
        server,
        zookeeper,
        intake,
        view,
        running,
    })
}

/// `host:port` at which other masters reach this one, that is bound to `bound`.
async fn own_address(settings: &Settings, bound: SocketAddr, has_store: bool) -> Result<String> {
    let mut own = settings.raft_address(bound);
    if !settings.peers.is_empty() && settings.flags.raft_advertise.is_none() {
        match bootstrap::find_own(&settings.peers, bound).await {
            Ok(found) => own = found,
            // Without meaning once there is state.
            Err(_) if has_store => {}
            Err(error) => return Err(error),
        }
    }
    let in_list = settings.peers.is_empty() || settings.peers.contains(&own);
    ensure!(
        has_store || in_list,
        "--raft_advertise={own} is not among --peers={}",
        settings.peers.join(",")
    );
    Ok(own)
}

/// Binds the masters' port and serves it, but for the connections that come out; a lone master's first store
/// is made here.
async fn peers(
    settings: &Settings,
    board: &Board,
    stop: &Stop,
) -> Result<(
    Arc<Peers>,
    mpsc::Receiver<Offered>,
    mpsc::Receiver<Connection>,
)> {
    let store = settings.store();
    tepui_beneath::shared_folder(&settings.work_dir)
        .with_context(|| format!("--work_dir: {} cannot be made", settings.work_dir.display()))?;
    let mut listener = TcpListener::bind(settings.raft_listen).await;
    if listener.is_err() && settings.any_raft_port {
        listener = TcpListener::bind((settings.raft_listen.ip(), 0)).await;
    }
    let listener = listener
        .map_err(|error| port_owner::explain(settings.raft_listen, &error))
        .context("--raft_port")?;
    let bound = listener.local_addr()?;
    if settings.security.is_open() && !bound.ip().is_loopback() {
        tracing::warn!(address = %bound, "--insecure_peers: whoever reaches this port can be a master");
    }
    let has_store = Store::exists(&store);
    let raft_address = own_address(settings, bound, has_store).await?;
    let mut member = Member {
        store_id: String::new(),
        raft_address,
        client_address: settings.client_address(),
        version: version::OWN.to_owned(),
        cluster_version: config::supported_version(),
    };
    if !has_store {
        member.store_id = bootstrap::draw_store_id(&store)?;
        // With --zk others may have been started alone like this one: that is asked first.
        let is_alone = settings.join.is_none() && settings.peers.len() <= 1;
        if is_alone && settings.zookeeper.is_none() {
            let cluster_id = uuid::Uuid::new_v4().to_string();
            let identity = Identity::first(member.store_id.as_str(), cluster_id);
            Store::create(&store, &identity, &bootstrap::alone(&member), None)?;
        }
    }
    // One offer at a time is considered; who offers waits.
    let (offers, offered) = mpsc::channel(4);
    let peers = Arc::new(Peers::new(
        member,
        settings,
        store,
        board.clone(),
        offers,
        stop.clone(),
    )?);
    let listener = listener.into_std()?;
    // Each master has one, and takes it up at once.
    let (clients, passed) = mpsc::channel(16);
    let served = peers.clone();
    peers.runtime.handle().spawn(async move {
        match TcpListener::from_std(listener) {
            Ok(listener) => service::serve(served, listener, clients).await,
            Err(error) => served.give_up(format!("--raft_port: {error}")),
        }
    });
    Ok((peers, offered, passed))
}

/// Starts replication from an existing store. Returns the store's Raft state instead if the applied
/// state is diverged or damaged, and must first be replaced with a snapshot of at least the returned index.
async fn open_store(app: &Arc<App>, running: &Mutex<Running>) -> Result<Option<(Salvage, u64)>> {
    let store = app.peers.store.clone();
    if let Some(index) = divergence::take_marker(&app.peers) {
        let salvage = tokio::task::spawn_blocking(move || Store::salvage(&store)).await??;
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
    match replicate(app, running).await {
        Ok(()) => Ok(None),
        Err(error) => {
            let salvage = salvage(&app.peers, &error).await.ok_or(error)?;
            Ok(Some((salvage, 0)))
        }
    }
}

/// What is left of a store that cannot be opened, if it can go on with other masters' rows: its
/// log must be whole, and there must be others.
async fn salvage(peers: &Arc<Peers>, error: &anyhow::Error) -> Option<Salvage> {
    let damaged = matches!(
        error.downcast_ref::<OpenError>(),
        Some(
            OpenError::Corrupted { .. }
                | OpenError::RowsDamaged { .. }
                | OpenError::RowsMissing { .. }
        )
    );
    if !damaged {
        return None;
    }
    let store = peers.store.clone();
    let salvaged = tokio::task::spawn_blocking(move || Store::salvage(&store)).await;
    let salvage = salvaged.ok()?.ok()?;
    let others = salvage.members.ids().len() > 1;
    if others {
        let error = format!("{error:#}");
        tracing::error!(
            error,
            "the rows are lost, the log is whole: fetching the rows of another master"
        );
    }
    others.then_some(salvage)
}

/// Opens the store and starts everything that rests on it.
async fn replicate(app: &Arc<App>, running: &Mutex<Running>) -> Result<()> {
    let (peers, intake) = (app.peers.clone(), app.intake.clone());
    let (settings, history) = (app.settings.clone(), app.history.clone());
    let work_dir = settings.work_dir.display().to_string();
    let opened =
        tokio::task::spawn_blocking(move || replica::start(&settings, intake, peers, &history))
            .await?;
    let (replica, raft, writer) =
        opened.with_context(|| format!("the state in {work_dir} cannot be used"))?;
    let mut config = app.settings.machine.clone();
    if let Some(it) = app.peers.membership.get() {
        config.cluster_id.clone_from(&it.identity.cluster_id);
        config.incarnation = it.identity.incarnation;
    }
    let parts = Parts {
        config,
        rules: app.settings.rules.clone(),
        intake: app.intake.clone(),
        destinations: app.destinations.clone(),
        view: app.view.clone(),
        replica: raft.clone(),
        shared: app.shared.clone(),
        panic_folder: app.settings.work_dir.join("panics"),
    };
    // Set once: there is one store.
    let _ = app.replica.set(raft);
    let machine_thread = std::thread::Builder::new()
        .name("machine".into())
        .spawn(move || {
            let run = std::panic::AssertUnwindSafe(|| machine_thread::run(parts));
            if std::panic::catch_unwind(run).is_err() {
                // What is in memory cannot be trusted any more; what is durable can.
                tracing::error!(
                    "the machine's thread panicked outside of a step: the process ends"
                );
                std::process::abort();
            }
        })?;
    let mut running = running.lock().unwrap_or_else(PoisonError::into_inner);
    running.threads.push(machine_thread);
    running.replica = Some(replica);
    running.writer = writer;
    drop(running);
    let runtime = app.peers.runtime.handle();
    runtime.spawn(links::run(app.peers.clone()));
    runtime.spawn(membership::run(app.peers.clone()));
    Ok(())
}

/// Waits until this master leads; false when it is stopped before.
async fn led(app: &App) -> bool {
    let mut born = app.shared.born();
    tokio::select! {
        led = born.wait_for(Option::is_some) => led.is_ok(),
        () = app.stop.stopped() => false,
    }
}

/// `--weights`, as long as nobody has set any.
async fn set_first_weights(app: Arc<App>) {
    if app.settings.flags.weights.0.is_empty() || !led(&app).await {
        return;
    }
    let none = match app.snapshot().await {
        Ok(view) => view.state().weights().len() == 0,
        Err(_) => false,
    };
    if none {
        let weights = app.settings.flags.weights.0.clone();
        let request = OperatorRequest::UpdateWeights { weights };
        if let Err(failure) = app.operate_itself(request).await {
            tracing::warn!(failure.message, "--weights could not be set");
        }
    }
}

/// Tells the machine of rules that have changed; it was born with those of its time.
async fn tell_rules(app: Arc<App>) {
    let source = app.destinations.connection();
    let producer = app.intake.connect(source, Class::Client);
    let mut rules = app.settings.rules.clone();
    loop {
        tokio::select! {
            rules = rules.changed() => producer.send(Input::Rules(rules)).await,
            () = app.stop.stopped() => return,
        }
    }
}

/// Tells the machine of the whitelist's hosts, at every birth and whenever the file changes.
async fn watch_whitelist(app: Arc<App>, path: PathBuf) {
    let source = app.destinations.connection();
    let producer = app.intake.connect(source, Class::Client);
    let mut told: Option<(String, Vec<String>)> = None;
    while led(&app).await {
        let now = (app.shared.status().master_info.id, hosts(&path).await);
        match now {
            (master_id, Ok(hosts)) => {
                let now = (master_id, hosts);
                if told.as_ref() != Some(&now) {
                    producer.send(Input::Whitelist(Some(now.1.clone()))).await;
                    told = Some(now);
                }
            }
            (_, Err(error)) => {
                // As before, until it can be read again.
                tracing::warn!(%error, path = %path.display(), "the whitelist cannot be read");
            }
        }
        tokio::select! {
            () = tokio::time::sleep(WHITELIST_INTERVAL) => {}
            () = app.stop.stopped() => return,
        }
    }
}

async fn hosts(path: &Path) -> std::io::Result<Vec<String>> {
    let text = tokio::fs::read_to_string(path).await?;
    let lines = text.lines().map(str::trim).filter(|it| !it.is_empty());
    Ok(lines.map(str::to_owned).collect())
}

/// The binary: flags of the command line and the environment, until a signal.
pub async fn run() -> ExitCode {
    let text = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
    let environment = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    let arguments = std::env::args_os().skip(1).map(text);
    tepui_beneath::keep_private();
    let parsed = match TABLE.parse(arguments, environment, Some(Path::new(FLAGS_FOLDER))) {
        Ok(parsed) => parsed,
        Err(text) => {
            startup::say(&text.to_string());
            return ExitCode::SUCCESS;
        }
    };
    let mut wrong = Problems::default();
    let settings = Settings::read(parsed, &mut wrong);
    if settings.start.common.check {
        preflight::examine(&settings, &mut wrong).await;
        return startup::report(TABLE.binary, &settings.start, &wrong);
    }
    let outcome = match wrong.finish() {
        Ok(()) => serve(settings).await,
        Err(wrong) => Err(wrong.into()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "tepui-master: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(settings: Settings) -> Result<()> {
    startup::log(TABLE.binary, &settings.start)?;
    system::raise_open_files();
    settings.reload.at_hangup()?;
    let accounts = settings.accounts.clone();
    let store = settings.store();
    let scheme = tls::scheme(settings.tls.as_ref());
    let handle = start_with(settings).await?;
    let address = handle.address();
    startup::open_doors(&accounts, address);
    match address.ip().is_loopback() {
        true => startup::say(&format!(
            "tepui-master listens on {scheme}://{address}, for this machine alone \
             (to open it to the network: --ip=0.0.0.0)"
        )),
        false => startup::say(&format!("tepui-master listens on {scheme}://{address}")),
    }
    let mut signal = std::pin::pin!(signal());
    let outcome = tokio::select! {
        signalled = &mut signal => signalled.map(|()| None),
        text = handle.failed() => Ok(Some(text)),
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

/// Waits for SIGINT or SIGTERM.
async fn signal() -> Result<()> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}
