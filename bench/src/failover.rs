//! `tepui-bench failover`: time from leader failure to the next offer, by cluster size.
//!
//! The cluster has three masters by default, no-op agents on real sockets, long-running tasks and
//! one framework. Each agent has a link to every master, and by default 100 agents share a
//! connection. The framework holds the offers that it receives, so its next offer comes from the
//! next leader. Agent threads run at low priority, because real agents run on other hosts.

use crate::{
    cluster::LocalMasters,
    cpu,
    harness::statistics::duration_quantile,
    http_client,
    noop_agent::{
        AGENTS_PER_CONNECTION, AgentProfile, ConnectionPool, NoopAgent, NoopAgentCounters,
        TaskLifetime,
    },
};
use anyhow::{Context, Result, bail};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use tepui_scheduler_api::{Driver, Error, Event, Session, task, v1};
use tokio::{
    runtime::Runtime,
    sync::{oneshot, watch},
    task::JoinSet,
};

/// Options of `tepui-bench failover`.
#[derive(Debug, clap::Args)]
pub(crate) struct FailoverOptions {
    /// Cluster sizes in agents, comma-separated
    #[arg(long, value_delimiter = ',', default_values_t = [100, 1_000, 10_000])]
    agents: Vec<usize>,
    /// Number of running tasks per agent
    #[arg(long, default_value_t = 10)]
    tasks_per_agent: usize,
    /// Agents that share one connection to each master, to save file descriptors (real agents do
    /// not share)
    #[arg(long, default_value_t = AGENTS_PER_CONNECTION as u8, value_parser = clap::value_parser!(u8).range(1..=100))]
    agents_per_connection: u8,
    /// Number of failovers per cluster size
    #[arg(long, default_value_t = 20)]
    rounds: usize,
    /// Number of masters
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=5))]
    masters: u8,
    /// Transfer leadership instead of killing the leader
    #[arg(long)]
    planned: bool,
}

/// Time limit for each step, after which the run fails.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
const CPUS: f64 = 0.1;
const MEM_MB: f64 = 32.0;

/// The latest events observed by the framework.
#[derive(Debug, Clone, Default)]
struct FrameworkStatus {
    /// Number of subscriptions so far. `port` identifies the master of the latest one.
    subscriptions: u64,
    port: u16,
    /// Time of the latest subscription. `first_offer_at` is the first offer after it.
    subscribed_at: Option<Instant>,
    first_offer_at: Option<Instant>,
}

/// Runs the benchmark and returns its JSON report.
pub(crate) async fn run(options: FailoverOptions) -> Result<Value> {
    let progress = ProgressBar::no_length();
    progress.set_style(ProgressStyle::with_template("{spinner} {msg}")?);
    progress.enable_steady_tick(Duration::from_millis(200));
    let mut sizes = Vec::new();
    for agents in &options.agents {
        let size = measure_cluster_size(&options, *agents, &progress).await;
        sizes.push(size.with_context(|| format!("benchmark failed with {agents} agents"))?);
    }
    progress.finish_and_clear();
    Ok(json!({
        "benchmark": "failover",
        "masters": options.masters,
        "tasks_per_agent": options.tasks_per_agent,
        "rounds": options.rounds,
        "end_of_leadership": if options.planned { "handed over" } else { "kill -9" },
        "agents": "in this process, over real sockets",
        "links_a_connection": options.agents_per_connection,
        "sizes": sizes,
    }))
}

async fn measure_cluster_size(
    options: &FailoverOptions,
    agents: usize,
    progress: &ProgressBar,
) -> Result<Value> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    progress.set_message(format!("{agents} agents: starting masters"));
    let mut masters = LocalMasters::start(dir.path(), options.masters.into()).await?;
    let addresses = masters.addresses().to_vec();
    let counters = Arc::new(NoopAgentCounters::default());
    let agent_runtime = AgentRuntime::new()?;
    let connections = {
        let _guard = agent_runtime.handle().enter();
        let agents_per_connection = options.agents_per_connection.into();
        Arc::new(ConnectionPool::with_sharing(
            &addresses,
            agents,
            agents_per_connection,
        )?)
    };
    let mut workload = JoinSet::new();

    let info = task::framework("root", "failover");
    let info = v1::FrameworkInfo {
        failover_timeout: Some(3600.0),
        ..info
    };
    let session =
        tepui_scheduler_api::Options::new(addresses.iter().map(SocketAddr::to_string), info);
    let (framework_status, mut status_rx) = watch::channel(FrameworkStatus::default());
    let tasks = options.tasks_per_agent;
    let (start_tx, start_rx) = watch::channel(false);
    // Run the framework on its own thread: a real one does not share a process with thousands of
    // agents.
    let (result_tx, result_rx) = oneshot::channel();
    let (_stop, stopped) = oneshot::channel::<()>();
    std::thread::spawn(move || {
        let run = async {
            let session = Session::start(session)?;
            tokio::select! {
                result = run_framework(session, tasks, framework_status, start_rx) => result,
                _ = stopped => Ok(()),
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let result = runtime
            .context("failed to create the framework's runtime")
            .and_then(|it| it.block_on(run));
        // The receiver is gone once the measurement has finished.
        let _ = result_tx.send(result);
    });
    workload.spawn(async move { result_rx.await? });
    let first = status_rx.wait_for(|it| it.subscriptions > 0);
    let port = tokio::time::timeout(STEP_TIMEOUT, first).await??.port;
    let leader = index_of(&addresses, port)?;
    let initial_term = http_client::fetch_raft_term(&addresses).await?;
    let empty_memory = master_memory(&masters, leader)?;

    for index in 0..agents {
        let agent = NoopAgent::new(
            index,
            AgentProfile::with_task_lifetime(TaskLifetime::Unlimited),
            counters.clone(),
        );
        for master in 0..addresses.len() {
            let link = agent.clone().maintain_link(connections.clone(), master);
            let link_task = async {
                link.await;
                Ok(())
            };
            workload.spawn_on(link_task, agent_runtime.handle());
        }
    }
    let count = agents as u64;
    wait_for_count(
        &mut workload,
        &counters,
        progress,
        "registered",
        |it| it.attached.load(Ordering::Relaxed),
        count,
    )
    .await?;
    let burst_memory = master_memory(&masters, leader)?;
    let idle_memory = steady_state_memory(&masters, leader, progress).await?;
    start_tx.send_replace(true);
    let running = count * tasks as u64;
    wait_for_count(
        &mut workload,
        &counters,
        progress,
        "tasks running",
        |it| it.running.load(Ordering::Relaxed),
        running,
    )
    .await?;
    let busy_memory = steady_state_memory(&masters, leader, progress).await?;
    let filled_term = http_client::fetch_raft_term(&addresses).await?;

    let (mut offer_delays, mut subscribe_delays) = (Vec::new(), Vec::new());
    let mut reattach_delays = Vec::new();
    let mut bytes = 0;
    let mut unchanged = 0;
    for round in 0..options.rounds {
        progress.set_message(format!("{agents} agents: failover {}", round + 1));
        // Wait until every master, including the one killed in the previous round, knows the
        // leader.
        for address in &addresses {
            wait_for_known_leader(*address).await?;
        }
        wait_for_count(
            &mut workload,
            &counters,
            progress,
            "linked to every master",
            |it| it.links.load(Ordering::Relaxed) / addresses.len() as u64,
            count,
        )
        .await?;
        let leader = http_client::find_leader(&addresses).await?;
        let attached = counters.attached.load(Ordering::Relaxed);
        let bytes_before = counters.attach_bytes.load(Ordering::Relaxed);
        let unchanged_before = counters.attached_by_digest.load(Ordering::Relaxed);
        let subscriptions = status_rx.borrow().subscriptions;
        let failed_at = Instant::now();
        if options.planned {
            http_client::transfer_leadership(addresses[leader]).await?;
        } else {
            masters.kill(leader);
        }
        // A single master must be restarted to become the next leader.
        if addresses.len() == 1 && !options.planned {
            masters.restart(leader).await?;
        }
        let next_offer = status_rx
            .wait_for(|it| it.subscriptions > subscriptions && it.first_offer_at.is_some());
        let framework_status = tokio::time::timeout(STEP_TIMEOUT, next_offer)
            .await
            .context("timed out waiting for an offer after the failover")??
            .clone();
        subscribe_delays.push(framework_status.subscribed_at.unwrap_or(failed_at) - failed_at);
        offer_delays.push(framework_status.first_offer_at.unwrap_or(failed_at) - failed_at);
        wait_for_count(
            &mut workload,
            &counters,
            progress,
            "reattached",
            |it| it.attached.load(Ordering::Relaxed) - attached,
            count,
        )
        .await?;
        reattach_delays.push(failed_at.elapsed());
        bytes += counters.attach_bytes.load(Ordering::Relaxed) - bytes_before;
        unchanged += counters.attached_by_digest.load(Ordering::Relaxed) - unchanged_before;
        if masters.id(leader).is_none() {
            masters.restart(leader).await?;
        }
    }
    workload.shutdown().await;
    let per_item = |total: u64, base: u64, count: u64| total.saturating_sub(base) / count.max(1);
    let frames = (options.rounds as u64 * count).max(1);
    Ok(json!({
        "agents": agents,
        "tasks": running,
        "changes_of_leader_while_filling": filled_term - initial_term,
        "end_to_subscribed_ms": distribution(&subscribe_delays),
        "end_to_first_offer_ms": distribution(&offer_delays),
        "end_to_all_attached_ms": distribution(&reattach_delays),
        "attach_bytes_per_agent": bytes as f64 / frames as f64,
        "attached_by_digest": unchanged as f64 / frames as f64,
        "leader_memory_bytes": {
            "empty": empty_memory,
            "per_agent_right_after_the_burst": per_item(burst_memory, empty_memory, count),
            "per_idle_agent": per_item(idle_memory, empty_memory, count),
            "per_running_task": per_item(busy_memory, idle_memory, running),
        },
    }))
}

/// Low-priority runtime for the simulated agents. Real agents run on other hosts, so these threads
/// should use only the CPU time that the masters and the framework leave idle.
struct AgentRuntime(Option<Runtime>);

impl AgentRuntime {
    /// Nice value of the threads, which gives them a tenth of the default CPU share.
    const NICENESS: i32 = 10;

    fn new() -> Result<AgentRuntime> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .on_thread_start(|| {
                // On Linux, `setpriority` applies to the calling thread. Lowering the priority
                // needs no privileges.
                let _ = rustix::process::setpriority_process(None, AgentRuntime::NICENESS);
            })
            .build()?;
        Ok(AgentRuntime(Some(runtime)))
    }

    fn handle(&self) -> &tokio::runtime::Handle {
        self.0
            .as_ref()
            .expect("the runtime exists until drop")
            .handle()
    }
}

impl Drop for AgentRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // Do not wait for tasks that are still running.
            runtime.shutdown_background();
        }
    }
}

fn master_memory(masters: &LocalMasters, index: usize) -> Result<u64> {
    cpu::private_memory(masters.id(index).context("the leader is not running")?)
}

/// Returns a master's memory usage once it is stable. Memory needed for a burst is released after a
/// delay.
async fn steady_state_memory(
    masters: &LocalMasters,
    index: usize,
    progress: &ProgressBar,
) -> Result<u64> {
    /// Number of consecutive readings, [`READING_INTERVAL`] apart, that must differ by less than 1
    /// %.
    const STABLE_READINGS: usize = 5;
    const READING_INTERVAL: Duration = Duration::from_secs(1);
    const MAX_READINGS: usize = 60;
    progress.set_message("waiting for the leader's memory usage to stabilize");
    let mut readings = vec![master_memory(masters, index)?];
    while readings.len() < MAX_READINGS {
        tokio::time::sleep(READING_INTERVAL).await;
        readings.push(master_memory(masters, index)?);
        let last = readings.rchunks(STABLE_READINGS).next().unwrap_or_default();
        let (min, max) = (last.iter().min(), last.iter().max());
        if let (STABLE_READINGS, Some(min), Some(max)) = (last.len(), min, max)
            && (max - min) * 100 < *max
        {
            break;
        }
    }
    readings.pop().context("no memory reading was taken")
}

fn index_of(addresses: &[SocketAddr], port: u16) -> Result<usize> {
    let found = addresses.iter().position(|it| it.port() == port);
    found.with_context(|| format!("no master in this cluster listens on port {port}"))
}

fn distribution(samples: &[Duration]) -> Value {
    let quantile_ms = |fraction: f64| duration_quantile(samples, fraction) * 1e3;
    json!({ "p50": quantile_ms(0.5), "p99": quantile_ms(0.99), "min": quantile_ms(0.0), "max": quantile_ms(1.0) })
}

async fn wait_for_count(
    workload: &mut JoinSet<Result<()>>,
    counters: &NoopAgentCounters,
    progress: &ProgressBar,
    description: &str,
    count: impl Fn(&NoopAgentCounters) -> u64,
    target: u64,
) -> Result<()> {
    let started = Instant::now();
    loop {
        let reached = count(counters);
        if reached >= target {
            return Ok(());
        }
        if let Some(result) = workload.try_join_next() {
            result??;
            bail!("the framework or an agent exited unexpectedly");
        }
        if started.elapsed() > STEP_TIMEOUT {
            bail!("only {reached} of {target} {description} within {STEP_TIMEOUT:?}");
        }
        progress.set_message(format!("{reached} of {target} {description}"));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Waits until the master at `address` is the leader or knows the leader.
async fn wait_for_known_leader(address: SocketAddr) -> Result<()> {
    let started = Instant::now();
    loop {
        if let Ok(true) = http_client::knows_leader(address).await {
            return Ok(());
        }
        if started.elapsed() > STEP_TIMEOUT {
            bail!("timed out waiting for the master at {address} to discover a leader");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The tasks on each agent, and whether a status update has confirmed each of them.
#[derive(Debug, Default)]
struct TaskPlacements {
    by_agent: BTreeMap<String, HashMap<String, bool>>,
}

impl TaskPlacements {
    fn task_count(&self, agent: &str) -> usize {
        self.by_agent.get(agent).map_or(0, HashMap::len)
    }

    fn add(&mut self, agent: &str, task: &str) {
        let tasks = self.by_agent.entry(agent.to_owned()).or_default();
        tasks.insert(task.to_owned(), false);
    }

    fn handle_status(&mut self, status: &v1::TaskStatus) {
        let Some(agent) = &status.agent_id else {
            return;
        };
        let tasks = self.by_agent.entry(agent.value.clone()).or_default();
        if matches!(
            status.state(),
            v1::TaskState::TaskRunning | v1::TaskState::TaskStaging
        ) {
            tasks.insert(status.task_id.value.clone(), true);
        } else {
            tasks.remove(&status.task_id.value);
        }
    }

    fn remove_unconfirmed(&mut self) {
        for tasks in self.by_agent.values_mut() {
            tasks.retain(|_, confirmed| *confirmed);
        }
    }
}

/// Launches `tasks` tasks on every agent once `started` is set. Holds all other offers.
async fn run_framework(
    session: Session,
    tasks: usize,
    status_tx: watch::Sender<FrameworkStatus>,
    mut started: watch::Receiver<bool>,
) -> Result<()> {
    let Session { driver, mut events } = session;
    let mut placements = TaskPlacements::default();
    let mut next_task_id = 0u64;
    // Offers are handled one at a time between events, because a framework that stops reading is
    // considered stalled.
    let mut held_offers = VecDeque::new();
    loop {
        let is_waiting = !*started.borrow();
        let event = tokio::select! {
            biased;
            event = events.next() => event.context("the scheduler session ended unexpectedly")??,
            changed = started.changed(), if is_waiting => {
                changed?;
                continue;
            }
            () = std::future::ready(()), if !is_waiting && !held_offers.is_empty() => {
                launch_missing_tasks(&driver, &mut placements, &mut next_task_id, tasks, held_offers.pop_front()).await?;
                continue;
            }
        };
        match event {
            Event::Subscribed { master, .. } => {
                let now = Instant::now();
                let port = master.and_then(|it| u16::try_from(it.port).ok());
                status_tx.send_modify(|it| {
                    it.subscriptions += 1;
                    it.port = port.unwrap_or_default();
                    it.subscribed_at = Some(now);
                    it.first_offer_at = None;
                });
                // The reconciliation that follows reports any of these tasks that are in fact
                // running.
                placements.remove_unconfirmed();
            }
            Event::Update(status) => placements.handle_status(&status),
            Event::Offers(offers) => {
                let now = Instant::now();
                status_tx.send_modify(|it| {
                    it.first_offer_at.get_or_insert(now);
                });
                held_offers.extend(offers);
            }
            // A disconnect invalidates all outstanding offers.
            Event::Disconnected { .. } => held_offers.clear(),
            _ => {}
        }
    }
}

/// Uses an offer to launch the tasks that its agent is still missing.
async fn launch_missing_tasks(
    driver: &Driver,
    placements: &mut TaskPlacements,
    next_task_id: &mut u64,
    tasks: usize,
    offer: Option<v1::Offer>,
) -> Result<()> {
    let Some(offer) = offer else { return Ok(()) };
    let agent = &offer.agent_id.value;
    let missing = tasks.saturating_sub(placements.task_count(agent));
    if missing == 0 {
        return Ok(());
    }
    let task_infos = (0..missing).map(|_| {
        *next_task_id += 1;
        let id = format!("task-{next_task_id}");
        placements.add(agent, &id);
        let command = task::shell("sleep 1000000");
        task::task(id, &offer, CPUS, MEM_MB, command)
    });
    let task_infos: Vec<_> = task_infos.collect();
    let filters = v1::Filters {
        refuse_seconds: Some(0.0),
    };
    match driver.launch(&offer, task_infos, Some(filters)).await {
        // After a disconnect, the tasks are either confirmed by an update or launched again.
        Ok(()) | Err(Error::Disconnected(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
