//! The cluster under test: either masters and agents started for the run, or an existing cluster.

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
    http_client,
    noop_agent::{AgentProfile, ConnectionPool, NoopAgent, NoopAgentCounters, TaskServers},
    teams,
};
use anyhow::{Context as _, Result, bail};
use std::{
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tepui_cli_connection::Context;
use tepui_scheduler_api::{Credentials, v1};
use tokio::task::JoinSet;

/// Timeout for all agents to register.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(180);
/// Approximate memory per no-op agent: its links and tasks, plus its records in the masters.
const AGENT_BYTES: u64 = 60_000;
/// Approximate memory per task, given that each master holds three copies of the state.
const TASK_BYTES: u64 = 6_000;

/// Name of the loopback round-trip metric.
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

/// The scheduler API transport that frameworks use.
pub(super) const TRANSPORT: WorkloadParameter = transport(TRANSPORTS);

/// Returns a `transport` parameter with custom choices.
pub(super) const fn transport(choices: &'static [&'static str]) -> WorkloadParameter {
    choice(
        "transport",
        choices,
        "gRPC, HTTP with protobuf, or HTTP with JSON",
    )
}

/// Returns the `tasks_per_accept` parameter. `help` should name the framework that it applies to.
pub(super) const fn tasks_per_accept(help: &'static str) -> WorkloadParameter {
    number("tasks_per_accept", 10, 1, 240, help)
}

pub(super) const fn agents(default: u64) -> WorkloadParameter {
    number("agents", default, 1, 100_000, "number of no-op agents")
}

/// Estimates the memory, in bytes, of a run with `tasks` tasks.
pub(super) fn estimate_memory(values: &ParameterValues, tasks: u64) -> u64 {
    let masters = values.number("masters");
    (200 << 20) + values.number("agents") * AGENT_BYTES + tasks * TASK_BYTES * (masters + 1) / 2
}

/// The cluster under test. Dropping it stops the masters and agents that it started.
pub(super) struct BenchCluster {
    /// Addresses, TLS settings and credentials for the masters.
    pub(super) context: Context,
    /// The token of the team whose work the load is, if teams are on.
    pub(super) team_token: Option<Credentials>,
    /// The masters that the no-op agents register with. Empty with `-p master=`.
    pub(super) addresses: Vec<SocketAddr>,
    // Declared before the masters, so that the agents are dropped first and do not see them exit.
    agents: JoinSet<()>,
    local_masters: Option<LocalMasters>,
    /// Counters of the no-op agents.
    counters: Arc<NoopAgentCounters>,
    _temp_dir: TempDir,
}

impl BenchCluster {
    /// Starts or connects to the cluster that the parameters describe, and measures the loopback
    /// round trip. `kind` returns the behavior of the agent with a given index.
    pub(super) async fn start(
        measure: &mut Measurement,
        kind: impl Fn(u64) -> AgentProfile,
    ) -> Result<BenchCluster> {
        BenchCluster::start_with(measure, &[], kind).await
    }

    /// Like [`Self::start`], but if `running_masters` is not empty, starts no masters and registers
    /// the no-op agents with those.
    pub(super) async fn start_with(
        measure: &mut Measurement,
        running_masters: &[SocketAddr],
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
                addresses: Vec::new(),
                team_token: None,
                agents: JoinSet::new(),
                local_masters: None,
                counters: Arc::default(),
                _temp_dir: temp_dir,
            });
        }
        let agents = measure.number("agents");
        BenchCluster::start_local(measure, temp_dir, running_masters, agents, kind, None).await
    }

    /// Starts a cluster whose tasks answer HTTP requests.
    pub(super) async fn start_serving(
        measure: &mut Measurement,
        profile: AgentProfile,
        servers: Arc<TaskServers>,
    ) -> Result<BenchCluster> {
        let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
        let agents = measure.number("agents");
        BenchCluster::start_local(measure, temp_dir, &[], agents, |_| profile, Some(servers)).await
    }

    /// Starts a cluster for a workload that chooses the number of agents itself.
    pub(super) async fn start_sized(
        measure: &mut Measurement,
        agents: u64,
        profile: AgentProfile,
    ) -> Result<BenchCluster> {
        let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
        BenchCluster::start_local(measure, temp_dir, &[], agents, |_| profile, None).await
    }

    async fn start_local(
        measure: &mut Measurement,
        temp_dir: TempDir,
        running_masters: &[SocketAddr],
        agents: u64,
        kind: impl Fn(u64) -> AgentProfile,
        servers: Option<Arc<TaskServers>>,
    ) -> Result<BenchCluster> {
        let count = measure.number("masters") as usize;
        let has_teams = measure.values.to_json().get(teams::TEAMS.name) == Some(&1.into());
        let flags = has_teams.then(|| teams::master_flags(temp_dir.path()));
        let flags = flags.transpose()?.unwrap_or_default();
        let local_masters = match running_masters {
            [] => Some(LocalMasters::start_with(temp_dir.path(), count, flags).await?),
            _ => None,
        };
        let addresses = local_masters
            .as_ref()
            .map_or(running_masters, LocalMasters::addresses);
        let mut cluster = BenchCluster {
            context: local_context(addresses),
            addresses: addresses.to_vec(),
            team_token: None,
            agents: JoinSet::new(),
            local_masters,
            counters: Arc::default(),
            _temp_dir: temp_dir,
        };
        if has_teams {
            cluster.team_token = Some(teams::enable(&mut cluster.context).await?);
        }
        cluster.start_agents(measure, agents, kind, servers).await?;
        Ok(cluster)
    }

    async fn start_agents(
        &mut self,
        measure: &mut Measurement,
        count: u64,
        kind: impl Fn(u64) -> AgentProfile,
        servers: Option<Arc<TaskServers>>,
    ) -> Result<()> {
        let addresses = &self.addresses;
        let connections = Arc::new(ConnectionPool::new(addresses, count as usize)?);
        let counters = self.counters.clone();
        measure.begin_phase("registering agents", count);
        for index in 0..count {
            let agent = NoopAgent::with_servers(
                index as usize,
                kind(index),
                counters.clone(),
                servers.clone(),
            );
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

    /// Returns how many tasks have reached TASK_RUNNING on the no-op agents.
    pub(super) fn started_tasks(&self) -> u64 {
        self.counters.running.load(Ordering::Relaxed)
    }

    /// Returns how often a leader has confirmed the attachment of a no-op agent.
    pub(super) fn attachments(&self) -> u64 {
        self.counters.attached.load(Ordering::Relaxed)
    }

    /// Kills the leading master, and returns the addresses of the others.
    pub(super) async fn kill_leader(&mut self) -> Result<Vec<SocketAddr>> {
        let leader = http_client::find_leader(&self.addresses).await?;
        let masters = self.local_masters.as_mut();
        masters.context("the masters are external")?.kill(leader);
        let mut others = self.addresses.clone();
        others.remove(leader);
        Ok(others)
    }

    /// Returns the first task that was launched on a no-op agent.
    pub(super) fn example_task(&self) -> Option<&v1::TaskInfo> {
        self.counters.example_task.get()
    }

    /// Returns the PID of the leading master, if the benchmark started it.
    pub(super) async fn leader_pid(&self) -> Result<Option<u32>> {
        let leader = http_client::find_leader(&self.addresses).await?;
        Ok(self.local_masters.as_ref().and_then(|it| it.id(leader)))
    }

    /// Returns each master's CPU time so far. Empty for external masters.
    pub(super) fn master_cpu_times(&self) -> Result<Vec<Duration>> {
        let pids = self.local_masters.iter().flat_map(LocalMasters::ids);
        pids.map(cpu::process_cpu_time).collect()
    }

    /// Records the private memory of the largest master as the metric `name`.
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

/// Returns a client context for masters that the benchmark started.
pub(super) fn local_context(masters: &[SocketAddr]) -> Context {
    let masters: Vec<String> = masters.iter().map(SocketAddr::to_string).collect();
    Context::insecure(&masters)
}

/// Runs a workload on its own multi-threaded runtime.
pub(super) fn block_on(run: impl Future<Output = Result<()>>) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let result = runtime.block_on(run);
    // Do not wait for tasks that are still running.
    runtime.shutdown_background();
    result
}
