//! Fault-injection (torture) test. Real masters and agents run a real workload, each in its own
//! network namespace, while processes are killed and paused, the network is partitioned and disks
//! are filled. Afterwards, checkers verify what the clients observed and which tasks ran.
//!
//! Everything runs in network and mount namespaces that are created for the run and disappear with
//! it; see [`net`]. The `torture` binary is the CLI.

pub mod faults;
pub mod history;
pub mod nodes;
pub mod registers;
pub mod third_party_clients;
pub mod workload;

pub use tepui_test_support::namespaces as net;

use anyhow::{Context, Result, bail};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_allocator::random::SplitMix64;

/// Configuration of a torture run.
#[derive(Debug, Clone)]
pub struct TortureOptions {
    /// Duration of fault injection, extended until each fault kind has run once. Startup and the
    /// final fault-free phase are not included.
    pub seconds: u64,
    /// Number of masters, 1 to 5.
    pub masters: usize,
    /// Number of agents, 1 to 9.
    pub agents: usize,
    /// Number of frameworks; they alternate between gRPC and HTTP.
    pub frameworks: usize,
    /// Concurrent tasks per framework.
    pub tasks: usize,
    /// Concurrent tasks of an extra framework whose tasks exit immediately; 0 disables it.
    pub short_tasks: usize,
    /// Percentage of tasks that run in Docker.
    pub docker_percent: u64,
    /// Third-party frameworks, as pairs of client kind and Python interpreter.
    pub third_party: Vec<(&'static str, String)>,
    /// Number of state service clients.
    pub state_clients: u64,
    /// Fault kinds to choose from; see [`faults::Fault`].
    pub faults: Vec<faults::Fault>,
    /// Seed for choosing faults, their targets and their durations.
    pub seed: u64,
    /// Directory for logs and state.
    pub dir: PathBuf,
}

/// Result of a torture run.
#[derive(Debug)]
pub struct TortureReport {
    /// For each fault name, the injection count and the longest gap between offers, in seconds.
    pub faults: BTreeMap<&'static str, (u32, f64)>,
    /// Task counts by final state.
    pub tasks: BTreeMap<String, u64>,
    /// Number of state service calls that got a response.
    pub state_calls: usize,
    /// Invariant violations found by the checkers.
    pub violations: Vec<String>,
}

/// How long the cluster may take to form, and to settle after a fault.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Runs the torture test, printing progress to stdout.
///
/// # Errors
/// If the run cannot be carried out. Invariant violations are returned in the report instead.
pub async fn run(options: TortureOptions) -> Result<TortureReport> {
    std::fs::create_dir_all(options.dir.join("lives"))?;
    let mut cluster = nodes::TortureCluster::start(&options).await?;
    let leader = cluster
        .wait_for_leader(SETTLE_TIMEOUT)
        .await
        .context("waiting for the first leader")?;
    cluster.wait_for_agents(SETTLE_TIMEOUT).await?;
    println!(
        "==> {} masters, {} agents; master {leader} leads",
        options.masters, options.agents
    );

    let history = Arc::new(history::WorkloadHistory::new());
    let mut frameworks = Vec::new();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    for index in 0..options.frameworks + usize::from(options.short_tasks > 0) {
        let short_tasks_only = index == options.frameworks;
        let (tasks, docker_percent) = if short_tasks_only {
            (options.short_tasks, 0)
        } else {
            (options.tasks, options.docker_percent)
        };
        let settings = workload::WorkloadConfig {
            index,
            masters: cluster.master_addresses(),
            tasks,
            executions_dir: options.dir.join("lives"),
            docker_percent,
            short_tasks_only,
            seed: options.seed ^ (index as u64) << 32,
        };
        let framework = workload::run(settings, history.clone(), stopped.clone());
        frameworks.push(tokio::spawn(framework));
    }
    for (kind, python) in &options.third_party {
        let settings = third_party_clients::ThirdPartyConfig {
            kind,
            python: python.clone(),
            masters: cluster.master_addresses(),
            tasks: options.tasks,
            executions_dir: options.dir.join("lives"),
            seed: options.seed,
        };
        let framework = third_party_clients::run(settings, history.clone(), stopped.clone());
        frameworks.push(tokio::spawn(framework));
    }
    let calls = Arc::new(registers::StateCallHistory::default());
    let mut clients = Vec::new();
    for client in 0..options.state_clients {
        let masters = cluster.master_addresses();
        let (calls, stopped) = (calls.clone(), stopped.clone());
        let client = registers::run(client, masters, options.seed, calls, stopped);
        clients.push(tokio::spawn(client));
    }
    history
        .wait_for_offer_after(Instant::now(), SETTLE_TIMEOUT)
        .await?;

    let result = inject_faults(&options, &mut cluster, &history).await;
    println!("==> fault injection finished; waiting for all tasks to terminate");
    stop.send_replace(true);
    let mut violations = Vec::new();
    for (index, framework) in frameworks.into_iter().enumerate() {
        match tokio::time::timeout(SETTLE_TIMEOUT, framework).await {
            Ok(ended) => ended??,
            Err(_) => violations.push(format!("framework {index} timed out waiting for its tasks")),
        }
    }
    for client in clients {
        client.await??;
    }
    violations.extend(calls.check());
    let faults = result?;
    if let Err(error) = cluster.wait_until_idle(SETTLE_TIMEOUT).await {
        violations.push(format!("{error:#}"));
    }
    let executions = history::count_executions(&options.dir.join("lives"))?;
    violations.extend(history.check(&executions));
    violations.extend(cluster.logged_panics());
    Ok(TortureReport {
        faults,
        tasks: history.final_states(),
        state_calls: calls.completed_count(),
        violations,
    })
}

/// Injects faults one at a time until the configured duration has elapsed.
async fn inject_faults(
    options: &TortureOptions,
    cluster: &mut nodes::TortureCluster,
    history: &history::WorkloadHistory,
) -> Result<BTreeMap<&'static str, (u32, f64)>> {
    if options.faults.is_empty() {
        bail!("no fault kinds are configured");
    }
    let mut random = SplitMix64::new(options.seed);
    let mut counts: BTreeMap<&'static str, (u32, f64)> = BTreeMap::new();
    let end = Instant::now() + Duration::from_secs(options.seconds);
    let mut round = 0;
    while Instant::now() < end || round < options.faults.len() {
        // Each kind runs once in order; later faults are chosen at random.
        let fault = match options.faults.get(round) {
            Some(fault) => *fault,
            None => options.faults[random.below(options.faults.len() as u64) as usize],
        };
        round += 1;
        let started = Instant::now();
        let victim = faults::inject(fault, cluster, &mut random)
            .await
            .with_context(|| fault.name())?;
        let leader = cluster.wait_for_leader(SETTLE_TIMEOUT).await?;
        cluster.wait_for_agents(SETTLE_TIMEOUT).await?;
        history
            .wait_for_offer_after(Instant::now(), SETTLE_TIMEOUT)
            .await?;
        let gap = history
            .wait_for_offer_after(started, SETTLE_TIMEOUT)
            .await?;
        println!(
            "    {:18} {victim:4} longest offer gap {:5.2} s, master {leader} leads, {} tasks \
             ended",
            fault.name(),
            gap.as_secs_f64(),
            history.terminal_count(),
        );
        let count = counts.entry(fault.name()).or_default();
        count.0 += 1;
        count.1 = count.1.max(gap.as_secs_f64());
    }
    Ok(counts)
}
