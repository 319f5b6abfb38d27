//! The agent: a thread with the pure machine, and around it links to masters, containers,
//! sandboxes and the HTTP endpoints.
//!
//! [`start`] runs one in this process; `tepui-agent` is a process with nothing but one.
//!
//! # Invariants
//!
//! - What the machine says leaves after its records are synced, never before.
//! - The machine's thread waits for nothing but its inputs and the disk: not for masters,
//!   not for the Docker engine, not for readers.
//! - Every channel is bounded, or holds no more than a few words for each task.
//! - The end of this process ends no task; what runs is found again at the next start.
//! - A work folder belongs to one agent at a time.

mod checkpoint;
mod config;
mod api;
mod render;
mod flag_values;
mod flags;
#[doc(hidden)]
pub mod fuzzing;
mod resources;
mod shell;

use crate::{
    checkpoint::Log,
    config::{Identity, Settings},
    api::{
        context::{App, Shared},
        metrics::Counters,
    },
    flag_values::Recover,
    flags::TABLE,
    shell::{
        clock::Clock,
        containers::{self, Containers},
        estimator,
        executors::Executors,
        gc::Collector,
        machine_thread::{self, Inbox, Outlets},
        master_links::Links,
        usage_reporter::Meter,
        container_spec::Context,
        volumes::Volumes,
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
use tepui_agent_machine::{Machine, checkpoint_barrier::Gate, input::Input};
use tepui_containerizer::{Containerizer, Kind};
use tepui_server::{
    files::Files,
    listener::{Listener, Stop},
    logging, named,
    startup_errors::Problems,
    startup, tls,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{mpsc, watch},
    task::{AbortHandle, JoinHandle},
};

/// Tasks that were told to end have this long, their own grace included.
const END_PATIENCE: Duration = Duration::from_secs(30);
/// The last words to the masters have this long.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// Where operators put a file per flag.
const FLAGS_FOLDER: &str = "/etc/tepui-agent";

/// Starts an agent with these flags, as on the command line; the environment is not read.
///
/// # Errors
/// A flag, the work folder, the port or the containerizers cannot be used; the text says
/// what would be right.
pub async fn start(flags: &[String]) -> Result<Handle> {
    let parsed = TABLE.parse(flags.iter().cloned(), [], None)?;
    let mut wrong = Problems::default();
    let settings = Settings::read(parsed, &mut wrong);
    wrong.finish()?;
    start_with(settings)
        .await?
        .context("--recover=cleanup ends the tasks of an earlier life and starts no agent")
}

/// The binary: flags of the command line, of the environment and of a folder, until a signal.
pub async fn run() -> ExitCode {
    let text = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
    let arguments = std::env::args_os().skip(1).map(text);
    let environment = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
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
        examine(&settings, &mut wrong);
        return startup::report(TABLE.binary, &settings.start, &wrong);
    }
    let outcome = match wrong.finish() {
        Ok(()) => serve(settings).await,
        Err(wrong) => Err(wrong.into()),
    };
    outcome.unwrap_or_else(|error| {
        // Who reads may have gone.
        let _ = writeln!(std::io::stderr(), "tepui-agent: {error:#}");
        ExitCode::FAILURE
    })
}

/// Writes down everything that an agent with these settings would fail at; changes nothing.
fn examine(settings: &Settings, wrong: &mut Problems) {
    startup::folder("work_dir", settings.flags.work_dir.as_deref(), wrong);
    startup::folder("log_dir", settings.start.common.log_dir.as_deref(), wrong);
    startup::port("port", settings.listen, wrong);
    wrong.check(settings.programs());
}

async fn serve(settings: Settings) -> Result<ExitCode> {
    startup::log(TABLE.binary, &settings.start)?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut leave = signal(SignalKind::user_defined1())?;
    settings.reload.at_hangup()?;
    let accounts = settings.accounts.clone();
    let scheme = tls::scheme(settings.tls.as_ref());
    let Some(agent) = start_with(settings).await? else {
        startup::say("what an earlier agent left has ended");
        return Ok(ExitCode::SUCCESS);
    };
    let address = agent.address();
    startup::open_doors(&accounts, address);
    match address.ip().is_loopback() {
        true => startup::say(&format!(
            "tepui-agent at {scheme}://{address} (this machine only; --ip=0.0.0.0 opens it to others)"
        )),
        false => startup::say(&format!("tepui-agent at {scheme}://{address}")),
    }
    let mut leaving = false;
    loop {
        tokio::select! {
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            _ = leave.recv() => {
                leaving = true;
                agent.unregister().await;
            }
            reason = agent.exited() => {
                startup::say(&format!("tepui-agent ends: {reason}"));
                agent.finish().await;
                return Ok(if leaving { ExitCode::SUCCESS } else { ExitCode::FAILURE });
            }
        }
    }
    // The tasks live on.
    agent.shutdown().await;
    Ok(ExitCode::SUCCESS)
}

/// Starts an agent with flags that were read before; with `--recover=cleanup` it only ends
/// what an earlier life left, and there is no agent.
///
/// # Errors
/// As [`start`].
async fn start_with(settings: Settings) -> Result<Option<Handle>> {
    let clock = Clock::start();
    let (mut log, records) = Log::open(&settings.work_dir)?;
    let listener = Listener::bind(settings.listen)
        .await
        .context("--ip and --port")?;
    let (events, container_events) = mpsc::channel(containers::EVENTS);
    let identity = settings.at(listener.address());
    let containerizer = containerizer(&settings, &identity, events).await?;
    if settings.flags.recover == Recover::Cleanup {
        containerizer
            .recover(&[])
            .await
            .context("ending the containers of an earlier life")?;
        containerizer.detach();
        return Ok(None);
    }
    let listener = listener
        .named(&identity.hostname)
        .over(settings.tls.clone())
        .knowing(settings.authority.clone());
    let options = settings.options(&identity);
    let (machine, birth) =
        Machine::birth(records, options, clock.now(), clock.wall(), rand::random())
            .map_err(anyhow::Error::msg)?;
    let (gate, anew) = Gate::new(machine, birth, machine_thread::HELD);
    if !anew.is_empty() {
        log.compact(&anew).context("writing the checkpoints")?;
    }
    let expected = gate.machine().expected_containers();
    let learnt = gate.machine().masters().to_vec();

    let files = Files::new();
    if let Some(log) = logging::file(TABLE.binary, &settings.start.common) {
        files.attach(api::LOG, log);
    }
    let collector = Arc::new(Collector::new(&settings, files.clone()));
    let (scanned, live) = (collector.clone(), expected.clone());
    tokio::task::spawn_blocking(move || scanned.scan(&live)).await?;

    let (inbox, events) = machine_thread::channel();
    let counters = Arc::new(Counters::default());
    let links = Links::new(
        inbox.clone(),
        settings.authorization.clone(),
        counters.clone(),
        settings.to_masters.clone(),
    );
    let (exit, exited) = watch::channel(None);
    let volumes = Arc::new(Volumes::new(&settings.work_dir));
    let executors = Executors::new(&settings.work_dir).context("--work_dir")?;
    let executors = Arc::new(executors);
    let (containers, orders) = Containers::new(
        containerizer.clone(),
        Context::new(&settings, identity.address, executors.clone()),
        inbox.clone(),
        collector.clone(),
        volumes.clone(),
        settings.flags.docker_remove_delay,
    );
    let outlets = Outlets {
        links: links.clone(),
        executors: executors.clone(),
        containers: containers.clone(),
        exit,
        volumes,
        counters: counters.clone(),
    };
    let thread = machine_thread::start(gate, log, clock, events, outlets)?;

    let mut tasks = vec![
        tokio::spawn(containers.clone().obey(orders)).abort_handle(),
        tokio::spawn(containers.clone().listen(container_events)).abort_handle(),
        tokio::spawn(collector.clone().run(settings.disk_watch)).abort_handle(),
    ];
    let recovery = std::time::Instant::now();
    let stop = Stop::new();
    tokio::spawn(settings.reload.clone().run(stop.clone()));
    let address = listener.address();
    let masters = settings.masters.clone();
    if let Some(estimator) = settings.flags.resource_estimator.clone() {
        let (every, to) = (settings.estimate_interval, inbox.clone());
        let estimating = estimator::run(estimator, every, to, containerizer.clone());
        tasks.push(tokio::spawn(estimating).abort_handle());
    }
    let meter = Meter {
        interval: settings.flags.usage_interval,
        inbox: inbox.clone(),
        containerizer: containerizer.clone(),
        links: links.clone(),
        work_dir: settings.work_dir.clone(),
    };
    tasks.push(tokio::spawn(meter.run()).abort_handle());
    let app = Arc::new(App::new(
        settings,
        identity,
        inbox.clone(),
        containerizer,
        files,
        Shared {
            collector,
            counters: counters.clone(),
            executors,
        },
    ));
    tasks.push(tokio::spawn(note_master(links.clone(), app.clone())).abort_handle());
    let router = api::router(app);
    links.readers.serve(router.clone());
    let server = tokio::spawn(listener.serve(router, stop.clone()));
    if let Err(error) = containers.recover(&expected).await {
        stop.stop();
        for task in &tasks {
            task.abort();
        }
        inbox.stop().await;
        containers.detach();
        return Err(error).context("looking for the containers of an earlier life");
    }
    let took = u64::try_from(recovery.elapsed().as_micros()).unwrap_or(u64::MAX);
    counters.recovery_us.store(took, Ordering::Relaxed);
    links.learn(&learnt);
    tasks.push(tokio::spawn(masters.run(links.clone())).abort_handle());
    Ok(Some(Handle {
        address,
        inbox,
        links,
        containers,
        exited,
        thread,
        tasks,
        server,
        stop,
    }))
}

/// Lets the endpoints name the master.
async fn note_master(links: Arc<Links>, app: Arc<App>) {
    let mut master = links.registered_on();
    while master.changed().await.is_ok() {
        if let Some(address) = &*master.borrow_and_update() {
            app.set_master(address);
        }
    }
}

async fn containerizer(
    settings: &Settings,
    identity: &Identity,
    events: mpsc::Sender<tepui_containerizer::ContainerEvent>,
) -> Result<Containerizer> {
    let containerizer = Containerizer::new(settings.containerizer(identity)?, events).await?;
    let docker = containerizer.unavailable(Kind::Docker);
    let process = containerizer.unavailable(Kind::Process);
    let flags = &settings.flags;
    let wanted = flags.containerizers;
    match (&docker, &process) {
        (Some(docker), Some(process)) => {
            bail!("tasks can run neither with Docker ({docker}) nor as processes ({process})")
        }
        (Some(docker), _) if wanted.docker && !wanted.docker_optional => {
            bail!("--containerizers names docker, but {docker}")
        }
        (_, Some(process)) if wanted.process && !wanted.docker_optional => {
            bail!("--containerizers names process, but {process}")
        }
        _ => {}
    }
    for (flag, is_set) in [
        named!(flags.cgroups_enable_cfs),
        named!(flags.cgroups_limit_swap),
    ] {
        if let (true, Some(problem)) = (*is_set, containerizer.unlimited()) {
            bail!(
                "--{flag}: tasks cannot be limited on this machine ({problem}); leave the flag out, \
                 or run tasks as containers alone, with --containerizers=docker"
            )
        }
    }
    let wanted = [
        ("docker", wanted.docker, docker),
        ("process", wanted.process, process),
    ];
    for (name, wanted, problem) in wanted {
        if let Some(problem) = problem
            && wanted
        {
            tracing::info!(containerizer = name, problem, "not used");
        }
    }
    Ok(containerizer)
}

/// A running agent.
pub struct Handle {
    address: SocketAddr,
    inbox: Inbox,
    links: Arc<Links>,
    containers: Arc<Containers>,
    exited: watch::Receiver<Option<String>>,
    thread: std::thread::JoinHandle<()>,
    tasks: Vec<AbortHandle>,
    server: JoinHandle<()>,
    stop: Stop,
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl Handle {
    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Leaves the cluster: all tasks are told to end, and [`exited`](Handle::exited) follows.
    pub async fn unregister(&self) {
        self.inbox.input(Input::Unregister).await;
    }

    /// Waits until the agent has a reason to end, and gives it: a master removed it, or it
    /// was told to leave. [`finish`](Handle::finish) is to follow.
    pub async fn exited(&self) -> String {
        let mut exited = self.exited.clone();
        let reason = exited.wait_for(Option::is_some).await;
        let reason = reason.ok().and_then(|it| it.clone());
        reason.unwrap_or_else(|| "the agent's thread has ended, which is a fault of it".to_owned())
    }

    /// Ends the agent after [`exited`](Handle::exited): tasks that were told to end get the
    /// time for it, the last words to the masters leave.
    pub async fn finish(self) {
        if !self.containers.await_killed(END_PATIENCE).await {
            tracing::warn!(
                "some tasks did not end in time: the next start of this agent ends them"
            );
        }
        self.last_words().await;
        self.shutdown().await;
    }

    async fn last_words(&self) {
        let flushed = async {
            while !self.links.is_flushed() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            // From the queue to the socket.
            tokio::time::sleep(Duration::from_millis(50)).await;
        };
        let _ = tokio::time::timeout(LAST_WORDS, flushed).await;
    }

    /// Ends the agent. Its tasks live on and are found again by the next one with the same
    /// work folder.
    pub async fn shutdown(self) {
        self.links.stop();
        self.inbox.stop().await;
        let thread = self.thread;
        // The log is closed and the folder free only with the end of the thread.
        let _ = tokio::task::spawn_blocking(move || thread.join()).await;
        for task in &self.tasks {
            task.abort();
        }
        self.containers.detach();
        self.stop.stop();
        let _ = self.server.await;
    }

    /// Ends the agent and everything that runs on it, within a bounded time.
    pub async fn shutdown_and_kill_tasks(self) {
        self.unregister().await;
        let _ = tokio::time::timeout(END_PATIENCE, self.exited()).await;
        self.containers.await_killed(END_PATIENCE).await;
        self.containers.destroy_all(END_PATIENCE).await;
        self.last_words().await;
        self.shutdown().await;
    }
}
