//! The cluster of the failover benchmarks: masters, no-op agents with a link to every master,
//! long-running tasks and one framework.

use super::framework::HoldingFramework;
use crate::{
    cluster::LocalMasters,
    cpu, http_client,
    noop_agent::{AgentCounts, AgentProcesses},
};
use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Resource, getrlimit};
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};
use tokio::time::{sleep, sleep_until, timeout};

/// Time limit for each step, after which the run fails.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
/// Interval at which the agents' counters are read.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Minimum age of the framework's subscription at a failover. The scheduler library treats the loss
/// of a younger one as a failed attempt, and backs off.
const MIN_SUBSCRIPTION_AGE: Duration = Duration::from_secs(1);
/// File descriptors that a master keeps for other uses than agent links, at most.
const RESERVED_FILES: u64 = 2_100;

/// The size of a [`FailoverCluster`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterSpec {
    pub(crate) masters: usize,
    pub(crate) agents: usize,
    pub(crate) agents_per_connection: usize,
    pub(crate) tasks_per_agent: usize,
}

impl ClusterSpec {
    /// Checks that a master may open a connection for all agents.
    pub(crate) fn check_open_file_limit(&self) -> Result<()> {
        let connections = self.agents.div_ceil(self.agents_per_connection) as u64;
        let needed = connections + RESERVED_FILES;
        let limit = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
        ensure!(
            needed <= limit,
            "{} agents need {needed} open files in each master, but the hard limit is {limit}: \
             raise it (`ulimit -Hn`), use fewer agents, or let agents share connections \
             (`tepui-bench failover --agents-per-connection 100`)",
            self.agents
        );
        Ok(())
    }
}

/// The times from the end of a leadership to each later event.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailoverTimes {
    /// The framework has lost its subscription.
    pub(crate) disconnected: Duration,
    /// The framework has subscribed with the next leader.
    pub(crate) subscribed: Duration,
    /// The framework has an offer from the next leader.
    pub(crate) first_offer: Duration,
    /// The next leader has confirmed every agent's re-registration.
    pub(crate) all_attached: Duration,
}

/// A running cluster. Its processes are killed on drop.
pub(crate) struct FailoverCluster {
    spec: ClusterSpec,
    agents: AgentProcesses,
    framework: HoldingFramework,
    masters: LocalMasters,
    /// The index of the first leader, whose memory is measured.
    first_leader: usize,
    _dir: tempfile::TempDir,
}

impl FailoverCluster {
    /// Starts the masters and the framework, and waits until it is subscribed.
    pub(crate) async fn start(spec: ClusterSpec) -> Result<FailoverCluster> {
        spec.check_open_file_limit()?;
        let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
        let masters = LocalMasters::start(dir.path(), spec.masters).await?;
        let mut framework = HoldingFramework::start(masters.addresses(), spec.tasks_per_agent);
        let subscribed = framework.wait_for(|it| it.subscriptions > 0);
        let port = timeout(STEP_TIMEOUT, subscribed).await??.port;
        let first_leader = masters.addresses().iter().position(|it| it.port() == port);
        let first_leader = first_leader
            .with_context(|| format!("no master in this cluster listens on port {port}"))?;
        Ok(FailoverCluster {
            spec,
            agents: AgentProcesses::default(),
            framework,
            masters,
            first_leader,
            _dir: dir,
        })
    }

    /// Starts the agents and waits until all are registered.
    pub(crate) async fn register_agents(&mut self) -> Result<()> {
        let (spec, masters) = (self.spec, self.masters.addresses());
        self.agents = AgentProcesses::start(masters, spec.agents, spec.agents_per_connection)?;
        self.wait_for_count("agents registered", |it| it.attached, spec.agents)
            .await
    }

    /// Launches the tasks and waits until all are running.
    pub(crate) async fn launch_tasks(&mut self) -> Result<()> {
        self.framework.start_launching();
        let tasks = self.spec.agents * self.spec.tasks_per_agent;
        self.wait_for_count("tasks running", |it| it.running, tasks)
            .await
    }

    /// Kills the leader, or transfers its leadership if `is_planned`, and times the recovery. A
    /// killed master is restarted afterwards.
    pub(crate) async fn fail_over(&mut self, is_planned: bool) -> Result<FailoverTimes> {
        self.wait_until_settled().await?;
        let addresses = self.masters.addresses().to_vec();
        let leader = http_client::find_leader(&addresses).await?;
        let attached = self.agent_counts().await?.attached;
        let subscriptions = self.framework.status().subscriptions;
        let failed_at = Instant::now();
        if is_planned {
            http_client::transfer_leadership(addresses[leader]).await?;
        } else {
            self.masters.kill(leader);
        }
        // A single master must be restarted to become the next leader.
        if addresses.len() == 1 && !is_planned {
            self.masters.restart(leader).await?;
        }
        let next_offer = self
            .framework
            .wait_for(|it| it.subscriptions > subscriptions && it.first_offer_at.is_some());
        let status = timeout(STEP_TIMEOUT, next_offer)
            .await
            .context("timed out waiting for an offer after the failover")??;
        let reattached = |it: AgentCounts| it.attached - attached;
        self.wait_for_count("agents reattached", reattached, self.spec.agents)
            .await?;
        let since_failure = |at: Option<Instant>| at.unwrap_or(failed_at) - failed_at;
        let times = FailoverTimes {
            disconnected: since_failure(status.disconnected_at),
            subscribed: since_failure(status.subscribed_at),
            first_offer: since_failure(status.first_offer_at),
            all_attached: failed_at.elapsed(),
        };
        if self.masters.id(leader).is_none() {
            self.masters.restart(leader).await?;
        }
        Ok(times)
    }

    /// Waits until the cluster has recovered from the previous failover.
    async fn wait_until_settled(&mut self) -> Result<()> {
        for address in self.masters.addresses() {
            wait_for_known_leader(*address).await?;
        }
        let links = self.spec.agents * self.spec.masters;
        self.wait_for_count("links open", |it| it.links, links)
            .await?;
        if let Some(subscribed_at) = self.framework.status().subscribed_at {
            sleep_until((subscribed_at + MIN_SUBSCRIPTION_AGE).into()).await;
        }
        Ok(())
    }

    /// Returns the sums of all agents' counters.
    pub(crate) async fn agent_counts(&mut self) -> Result<AgentCounts> {
        self.agents.counts().await
    }

    /// Returns the highest Raft term among the masters.
    pub(crate) async fn raft_term(&self) -> Result<u64> {
        http_client::fetch_raft_term(self.masters.addresses()).await
    }

    /// Returns the private memory of the first leader, in bytes.
    pub(crate) fn leader_memory(&self) -> Result<u64> {
        let pid = self.masters.id(self.first_leader);
        cpu::private_memory(pid.context("the leader is not running")?)
    }

    /// Returns [`Self::leader_memory`] once it is stable. Memory needed for a burst is released
    /// after a delay.
    pub(crate) async fn stable_leader_memory(&self) -> Result<u64> {
        /// Number of consecutive readings that must differ by less than 1 %.
        const STABLE_READINGS: usize = 5;
        const READING_INTERVAL: Duration = Duration::from_secs(1);
        const MAX_READINGS: usize = 60;
        let mut readings = vec![self.leader_memory()?];
        while readings.len() < MAX_READINGS {
            sleep(READING_INTERVAL).await;
            readings.push(self.leader_memory()?);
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

    async fn wait_for_count(
        &mut self,
        description: &str,
        count: impl Fn(AgentCounts) -> u64,
        target: usize,
    ) -> Result<()> {
        let started = Instant::now();
        loop {
            let reached = count(self.agent_counts().await?);
            if reached >= target as u64 {
                return Ok(());
            }
            self.framework.check_running()?;
            if started.elapsed() > STEP_TIMEOUT {
                bail!("only {reached} of {target} {description} within {STEP_TIMEOUT:?}");
            }
            sleep(POLL_INTERVAL).await;
        }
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
        sleep(Duration::from_millis(20)).await;
    }
}
