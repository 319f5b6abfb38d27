//! Masters and agents of a run, or those that are there already.

use super::client::TRANSPORTS;
use crate::{
    baseline,
    cluster::LocalMasters,
    cpu,
    harness::{
        interrupt,
        measurement::Measurement,
        parameters::{ParameterValues, WorkloadParameter, choice, number, text},
        result::MetricUnit,
    },
    noop_agent::{AgentProfile, ConnectionPool, NoopAgent, NoopAgentCounters},
};
use anyhow::{Result, bail};
use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tepui_cli::Context;
use tepui_scheduler_api::v1;
use tokio::task::JoinSet;

/// How long agents may take to register.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(180);
/// Bytes of a no-op agent with its links and tasks, and of its rows in masters, about.
const AGENT_BYTES: u64 = 60_000;
/// Bytes of a task in three copies of the state of each master, about.
const TASK_BYTES: u64 = 6_000;

/// The metric of the round trip.
pub(super) const ROUND_TRIP_METRIC: &str = "loopback round trip";

pub(super) const MASTER: WorkloadParameter = text(
    "master",
    "existing Mesos v1 masters to measure, with their own agents; same format as `tepui --master`",
);
pub(super) const MASTERS: WorkloadParameter = number(
    "masters",
    3,
    1,
    5,
    "number of masters to start (logs are fsynced)",
);

/// How frameworks speak to masters.
pub(super) const TRANSPORT: WorkloadParameter = transport(TRANSPORTS);

/// The same from a list of its own.
pub(super) const fn transport(choices: &'static [&'static str]) -> WorkloadParameter {
    choice(
        "transport",
        choices,
        "gRPC, HTTP with protobuf, or HTTP with JSON",
    )
}

/// How many tasks frameworks launch at once; `help` says whose.
pub(super) const fn tasks_per_accept(help: &'static str) -> WorkloadParameter {
    number("tasks_per_accept", 10, 1, 240, help)
}

pub(super) const fn agents(default: u64) -> WorkloadParameter {
    number("agents", default, 1, 100_000, "number of no-op agents")
}

/// About what a run with so many tasks takes.
pub(super) fn estimate_memory(values: &ParameterValues, tasks: u64) -> u64 {
    let masters = values.number("masters");
    (200 << 20) + values.number("agents") * AGENT_BYTES + tasks * TASK_BYTES * (masters + 1) / 2
}

/// A cluster; what was started ends with it.
pub(super) struct BenchCluster {
    /// Its masters, and how they are spoken to.
    pub(super) context: Context,
    // Agents end before masters do, whose end is no news to them then.
    agents: JoinSet<()>,
    local_masters: Option<LocalMasters>,
    /// What the agents that were started count.
    counters: Arc<NoopAgentCounters>,
    _temp_dir: TempDir,
}

impl BenchCluster {
    /// Starts what the parameters say; `kind` says what the agent of a number is like. Measures a loopback round trip meanwhile.
    pub(super) async fn start(
        measure: &mut Measurement,
        kind: impl Fn(u64) -> AgentProfile,
    ) -> Result<BenchCluster> {
        let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
        let round_trip = baseline::round_trip(2000)?;
        measure.record_duration(ROUND_TRIP_METRIC, round_trip);
        measure.mark_as_baseline(ROUND_TRIP_METRIC);
        let external_masters = measure.values.text("master").to_owned();
        if !external_masters.is_empty() {
            return Ok(BenchCluster {
                context: measure.access.clone().connect(&external_masters).await?,
                agents: JoinSet::new(),
                local_masters: None,
                counters: Arc::default(),
                _temp_dir: temp_dir,
            });
        }
        let count = measure.number("masters") as usize;
        let local_masters = LocalMasters::start(temp_dir.path(), count).await?;
        let mut cluster = BenchCluster {
            context: local_context(local_masters.addresses()),
            agents: JoinSet::new(),
            local_masters: Some(local_masters),
            counters: Arc::default(),
            _temp_dir: temp_dir,
        };
        cluster.start_agents(measure, kind).await?;
        Ok(cluster)
    }

    async fn start_agents(
        &mut self,
        measure: &mut Measurement,
        kind: impl Fn(u64) -> AgentProfile,
    ) -> Result<()> {
        let count = measure.number("agents");
        let addresses = self
            .local_masters
            .as_ref()
            .map_or(&[][..], LocalMasters::addresses);
        let connections = Arc::new(ConnectionPool::new(addresses, count as usize)?);
        let counters = self.counters.clone();
        measure.begin_phase("registering agents", count);
        for index in 0..count {
            let agent = NoopAgent::new(index as usize, kind(index), counters.clone());
            for master in 0..addresses.len() {
                self.agents
                    .spawn(agent.clone().maintain_link(connections.clone(), master));
            }
        }
        let started_at = Instant::now();
        loop {
            let attached = counters.attached.load(Ordering::Relaxed);
            measure.set_progress(attached);
            if attached >= count {
                return Ok(());
            }
            if started_at.elapsed() > REGISTRATION_TIMEOUT {
                bail!(
                    "only {attached} of {count} agents registered within {REGISTRATION_TIMEOUT:?}"
                );
            }
            if interrupt::is_requested() {
                bail!("interrupted while registering agents");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// The first task that was launched on agents that were started here.
    pub(super) fn example_task(&self) -> Option<&v1::TaskInfo> {
        self.counters.example_task.get()
    }

    /// Processor time of each master so far; empty when they are somebody else's.
    pub(super) fn master_cpu_times(&self) -> Result<Vec<Duration>> {
        let pids = self.local_masters.iter().flat_map(LocalMasters::ids);
        pids.map(cpu::process_cpu_time).collect()
    }

    /// Notes what the largest master keeps.
    pub(super) fn measure_memory(&self, measure: &mut Measurement, name: &str) -> Result<()> {
        let mut largest = None;
        for pid in self.local_masters.iter().flat_map(LocalMasters::ids) {
            largest = largest.max(Some(cpu::private_memory(pid)?));
        }
        if let Some(bytes) = largest {
            measure.record_sample(name, MetricUnit::Bytes, bytes as f64);
        }
        Ok(())
    }
}

/// Masters that were started here.
pub(super) fn local_context(masters: &[SocketAddr]) -> Context {
    let masters: Vec<String> = masters.iter().map(SocketAddr::to_string).collect();
    Context::insecure(&masters)
}

/// Runs a workload on threads of its own.
pub(super) fn block_on(run: impl Future<Output = Result<()>>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let result = runtime.block_on(run);
    // What still runs is not waited for.
    runtime.shutdown_background();
    result
}
