//! `tepui-bench launch`: measures launch throughput, from ACCEPT to acknowledged TASK_RUNNING.

use crate::{
    baseline,
    cluster::LocalMasters,
    cpu, http_client,
    noop_agent::{AgentProfile, ConnectionPool, NoopAgent, NoopAgentCounters, TaskLifetime},
};
use anyhow::{Context, Result, bail};
use indicatif::{ProgressBar, ProgressStyle};
use prost::Message;
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tepui_scheduler_api::{Driver, Event, Session, Transport, task, v1};
use tokio::task::JoinSet;

/// Options of `tepui-bench launch`.
#[derive(Debug, clap::Args)]
pub(crate) struct LaunchOptions {
    /// Number of no-op agents, each with its own connection
    #[arg(long, default_value_t = 1000)]
    agents: usize,
    /// Number of frameworks, each with its own connection
    #[arg(long, default_value_t = 1)]
    frameworks: usize,
    /// Maximum number of tasks per ACCEPT call
    #[arg(long, default_value_t = 10)]
    tasks_per_accept: usize,
    /// Measurement duration in seconds; a warm-up of a tenth of it runs first
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Number of masters to start
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=5))]
    masters: u8,
    /// Use these running masters instead of starting any
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    master: Vec<SocketAddr>,
    /// Use the v1 HTTP API instead of gRPC
    #[arg(long)]
    http: bool,
}

/// Resources per task: an agent with 24 CPUs fits 240 tasks.
const CPUS: f64 = 0.1;
const MEM_MB: f64 = 32.0;

/// Counters shared by all frameworks of a run.
#[derive(Debug, Default)]
struct AcceptCounters {
    launches: AtomicU64,
    accepts: AtomicU64,
}

/// Runs the benchmark and returns the result as JSON.
pub(crate) async fn run(options: LaunchOptions) -> Result<Value> {
    let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let local_masters = match options.master.is_empty() {
        true => Some(LocalMasters::start(temp_dir.path(), options.masters.into()).await?),
        false => None,
    };
    let masters = match &local_masters {
        Some(local_masters) => local_masters.addresses().to_vec(),
        None => options.master.clone(),
    };

    let progress = ProgressBar::new(options.agents as u64);
    progress.set_style(ProgressStyle::with_template(
        "{msg:32} {bar:30} {pos}/{len}",
    )?);
    progress.set_message("registering agents");
    let counters = Arc::new(NoopAgentCounters::default());
    // Dropped before the masters, so that agents and frameworks do not see them exit.
    let mut workload = JoinSet::new();
    let connections = Arc::new(ConnectionPool::new(&masters, options.agents)?);
    for index in 0..options.agents {
        let agent = NoopAgent::new(
            index,
            AgentProfile::with_task_lifetime(TaskLifetime::Immediate),
            counters.clone(),
        );
        for master in 0..masters.len() {
            let link = agent.clone().maintain_link(connections.clone(), master);
            workload.spawn(async {
                link.await;
                Ok(())
            });
        }
    }
    let registered = wait_for_agents(&progress, &counters.attached, options.agents as u64);
    run_unless_workload_exits(&mut workload, registered).await??;

    let accepted = Arc::new(AcceptCounters::default());
    for index in 0..options.frameworks {
        let info = task::framework("root", format!("bench-{index}"));
        let transport = if options.http {
            Transport::Http
        } else {
            Transport::Grpc
        };
        let session = Session::start(
            tepui_scheduler_api::Options::new(masters.iter().map(SocketAddr::to_string), info)
                .transport(transport),
        )?;
        let accepted = accepted.clone();
        let max_tasks = options.tasks_per_accept;
        workload.spawn(async move {
            let framework = run_framework(index, session, max_tasks, accepted).await;
            framework.with_context(|| format!("framework {index}"))
        });
    }

    let term = http_client::fetch_raft_term(&masters)
        .await
        .unwrap_or_default();
    let measured = async {
        progress.set_message("warm-up");
        tokio::time::sleep(Duration::from_secs(options.seconds.div_ceil(10))).await;
        let before = CounterSample::take(&counters, &accepted, local_masters.as_ref())?;
        progress.set_length(options.seconds);
        for second in 0..options.seconds {
            progress.set_position(second);
            let running = counters.running.load(Ordering::Relaxed) - before.running;
            progress.set_message(format!("{} launches", running));
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let after = CounterSample::take(&counters, &accepted, local_masters.as_ref())?;
        anyhow::Ok((before, after))
    };
    let (before, after) = run_unless_workload_exits(&mut workload, measured).await??;
    workload.shutdown().await;
    progress.finish_and_clear();
    let leader_changes = http_client::fetch_raft_term(&masters)
        .await
        .unwrap_or_default()
        - term;

    let elapsed_secs = after.at.duration_since(before.at).as_secs_f64();
    let launches = after.running - before.running;
    if launches == 0 {
        bail!("no launch was acknowledged as RUNNING within {elapsed_secs:.0} s");
    }
    let accepts = after.accepts - before.accepts;
    let per_launch = |used: Duration| used.as_secs_f64() * 1e6 / launches as f64;
    let bytes = example_task().encoded_len();
    let append = baseline::synced_append(temp_dir.path(), bytes * options.tasks_per_accept, 200)?;
    let round_trip = baseline::round_trip(2000)?;
    let mut largest = None;
    for id in local_masters.iter().flat_map(LocalMasters::ids) {
        largest = largest.max(Some(cpu::private_memory(id)?));
    }
    Ok(json!({
        "benchmark": "launch",
        "agents": options.agents,
        "frameworks": options.frameworks,
        "transport": if options.http { "http" } else { "grpc" },
        "masters": masters.len(),
        "seconds": elapsed_secs,
        "launches": launches,
        "launches_per_second": launches as f64 / elapsed_secs,
        "tasks_per_accept": (after.launches - before.launches) as f64 / (accepts as f64).max(1.0),
        "bytes_per_task": bytes,
        "changes_of_leader": leader_changes,
        "all_masters_cpu_us_per_launch": per_launch(after.total_master_cpu() - before.total_master_cpu()),
        "busiest_master_cpu_us_per_launch": per_launch(after.busiest_master_cpu_since(&before)),
        "agents_and_frameworks_cpu_us_per_launch": per_launch(after.own_cpu.saturating_sub(before.own_cpu)),
        "largest_master_private_memory_bytes": largest,
        "floor": {
            "synced_append_of_one_accept_us": append.as_secs_f64() * 1e6,
            "loopback_round_trip_us": round_trip.as_secs_f64() * 1e6,
        },
        "synced_appends_per_second_over_launches_per_second":
            options.tasks_per_accept as f64 / append.as_secs_f64() / (launches as f64 / elapsed_secs),
    }))
}

/// Waits for `done`. Fails if an agent or a framework exits first.
async fn run_unless_workload_exits<T>(
    workload: &mut JoinSet<Result<()>>,
    done: impl Future<Output = T>,
) -> Result<T> {
    tokio::select! {
        done = done => Ok(done),
        Some(ended) = workload.join_next() => {
            ended??;
            bail!("an agent or a framework exited during the measurement")
        }
    }
}

async fn wait_for_agents(progress: &ProgressBar, counter: &AtomicU64, target: u64) -> Result<()> {
    let started = Instant::now();
    loop {
        let reached = counter.load(Ordering::Relaxed);
        progress.set_position(reached);
        if reached >= target {
            return Ok(());
        }
        if started.elapsed() > Duration::from_secs(120) {
            bail!("only {reached} of {target} agents registered within two minutes");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// All counters at one point in time.
struct CounterSample {
    at: Instant,
    running: u64,
    launches: u64,
    accepts: u64,
    /// CPU time of each master that the benchmark started.
    master_cpu: Vec<Duration>,
    own_cpu: Duration,
}

impl CounterSample {
    fn take(
        counters: &NoopAgentCounters,
        accepted: &AcceptCounters,
        masters: Option<&LocalMasters>,
    ) -> Result<CounterSample> {
        let ids = masters.into_iter().flat_map(LocalMasters::ids);
        let master_cpu = ids.map(cpu::process_cpu_time).collect::<Result<_>>()?;
        Ok(CounterSample {
            at: Instant::now(),
            running: counters.running.load(Ordering::Relaxed),
            launches: accepted.launches.load(Ordering::Relaxed),
            accepts: accepted.accepts.load(Ordering::Relaxed),
            master_cpu,
            own_cpu: cpu::process_cpu_time(std::process::id())?,
        })
    }

    fn total_master_cpu(&self) -> Duration {
        self.master_cpu.iter().sum()
    }

    /// Returns the CPU time that the busiest master (the leader) has used since `before`.
    fn busiest_master_cpu_since(&self, before: &CounterSample) -> Duration {
        let pairs = self.master_cpu.iter().zip(&before.master_cpu);
        pairs
            .map(|(after, before)| *after - *before)
            .max()
            .unwrap_or_default()
    }
}

fn example_task() -> v1::TaskInfo {
    let offer = v1::Offer {
        agent_id: v1::AgentId {
            value: format!("{}-S100", uuid::Uuid::nil()),
        },
        ..Default::default()
    };
    task::task("bench-0-1000000", &offer, CPUS, MEM_MB, task::shell("true"))
}

/// Runs a framework that launches tasks on every offer.
async fn run_framework(
    index: usize,
    session: Session,
    max_tasks: usize,
    accepted: Arc<AcceptCounters>,
) -> Result<()> {
    let Session { driver, mut events } = session;
    let mut next_task_id = 0u64;
    while let Some(event) = events.next().await {
        if let Event::Offers(offers) = event? {
            for offer in offers {
                next_task_id =
                    fill_offer(index, &driver, &offer, max_tasks, next_task_id, &accepted).await?;
            }
        }
    }
    Ok(())
}

async fn fill_offer(
    index: usize,
    driver: &Driver,
    offer: &v1::Offer,
    max_tasks: usize,
    mut next_task_id: u64,
    accepted: &AcceptCounters,
) -> Result<u64> {
    let capacity = |name: &str, per_task: f64| {
        (task::amount(&offer.resources, name) / per_task).floor() as usize
    };
    let count = capacity("cpus", CPUS)
        .min(capacity("mem", MEM_MB))
        .min(max_tasks);
    let mut tasks = Vec::with_capacity(count);
    for _ in 0..count {
        let id = format!("bench-{index}-{next_task_id}");
        next_task_id += 1;
        tasks.push(task::task(id, offer, CPUS, MEM_MB, task::shell("true")));
    }
    accepted.launches.fetch_add(count as u64, Ordering::Relaxed);
    accepted.accepts.fetch_add(1, Ordering::Relaxed);
    // A zero filter, so that the remainder is re-offered immediately.
    let filters = v1::Filters {
        refuse_seconds: Some(0.0),
    };
    driver
        .launch(offer, tasks, Some(filters))
        .await
        .context("launching")?;
    Ok(next_task_id)
}
