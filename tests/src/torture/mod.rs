//! Torture: real masters and agents, each in a network namespace of its own, under a real
//! workload, while processes are killed and paused, links cut and disks filled; then a check of
//! what the clients saw and of what ran.
//!
//! Everything lives in network and mount namespaces made for the run, which end with it; see
//! [`net`]. The binary `torture` is its command line.

pub mod faults;
pub mod history;
pub mod net;
pub mod nodes;
pub mod registers;
pub mod third_party_clients;
pub mod workload;

use anyhow::{Context, Result, bail};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_sim::random::SimRng;

/// What a run is made of.
#[derive(Debug, Clone)]
pub struct TortureOptions {
    /// Seconds of faults, more when each kind takes longer; a settled start and an end without faults come in addition.
    pub seconds: u64,
    /// Masters, one to five.
    pub masters: usize,
    /// Agents, one to nine.
    pub agents: usize,
    /// Frameworks, every other one over HTTP.
    pub frameworks: usize,
    /// Tasks that each framework keeps going.
    pub tasks: usize,
    /// Tasks that one more framework keeps going, which end at once; 0 for no such framework.
    pub short_tasks: usize,
    /// So many tasks of a hundred run in Docker.
    pub docker_percent: u64,
    /// Interpreters of frameworks that are not ours: what carries each, and what runs it.
    pub third_party: Vec<(&'static str, String)>,
    /// Clients of the state service.
    pub state_clients: u64,
    /// Kinds of faults to draw from; see [`faults::Fault`].
    pub faults: Vec<faults::Fault>,
    /// Draws faults, their victims and their lengths.
    pub seed: u64,
    /// Where logs and state go.
    pub dir: PathBuf,
}

/// What came of it.
#[derive(Debug)]
pub struct TortureReport {
    /// Faults injected, by name, each with the longest time without any offer, in seconds.
    pub faults: BTreeMap<&'static str, (u32, f64)>,
    /// Tasks by how they ended.
    pub tasks: BTreeMap<String, u64>,
    /// Calls to the state service that were answered.
    pub state_calls: usize,
    /// What must not have happened.
    pub violations: Vec<String>,
}

/// How long the cluster may take to form, and to come to rest after the last fault.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Runs it; progress goes to standard output.
///
/// # Errors
/// What kept the run from being one; what the checker found is in the report.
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
        let (tasks, docker_percent) = match short_tasks_only {
            true => (options.short_tasks, 0),
            false => (options.tasks, options.docker_percent),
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

/// Injects one fault after the other until the time is over.
async fn inject_faults(
    options: &TortureOptions,
    cluster: &mut nodes::TortureCluster,
    history: &history::WorkloadHistory,
) -> Result<BTreeMap<&'static str, (u32, f64)>> {
    if options.faults.is_empty() {
        bail!("no fault kinds are configured");
    }
    let mut random = SimRng::new(options.seed, "faults");
    let mut counts: BTreeMap<&'static str, (u32, f64)> = BTreeMap::new();
    let end = Instant::now() + Duration::from_secs(options.seconds);
    let mut round = 0;
    while Instant::now() < end || round < options.faults.len() {
        // Each kind once, then by chance.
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
