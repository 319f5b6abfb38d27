//! `tepui-bench failover`: time from leader failure to the next offer, by cluster size, as JSON.
//!
//! The `leader-failover` workload measures the same [`FailoverCluster`] against goals.

mod cluster;
mod framework;

pub(crate) use cluster::{ClusterSpec, FailoverCluster, FailoverTimes};

use crate::{harness::statistics::duration_quantile, noop_agent::AGENTS_PER_CONNECTION};
use anyhow::{Context, Result};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use std::time::Duration;

/// Options of `tepui-bench failover`.
#[derive(Debug, clap::Args)]
pub(crate) struct FailoverOptions {
    /// Cluster sizes in agents, comma-separated
    #[arg(long, value_delimiter = ',', default_values_t = [100, 1_000, 5_000])]
    agents: Vec<usize>,
    /// Number of running tasks per agent
    #[arg(long, default_value_t = 10)]
    tasks_per_agent: usize,
    /// Agents that share one connection to each master, to save file descriptors (real agents do
    /// not share)
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=AGENTS_PER_CONNECTION as i64))]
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

/// Runs the benchmark and returns its JSON report.
pub(crate) async fn run(options: FailoverOptions) -> Result<Value> {
    let specs = options.agents.iter().map(|agents| ClusterSpec {
        masters: options.masters.into(),
        agents: *agents,
        agents_per_connection: options.agents_per_connection.into(),
        tasks_per_agent: options.tasks_per_agent,
    });
    for spec in specs.clone() {
        spec.check_open_file_limit()?;
    }
    let progress = ProgressBar::no_length();
    progress.set_style(ProgressStyle::with_template("{spinner} {msg}")?);
    progress.enable_steady_tick(Duration::from_millis(200));
    let mut sizes = Vec::new();
    for spec in specs {
        let size = measure_cluster_size(&options, spec, &progress).await;
        sizes.push(size.with_context(|| format!("benchmark failed with {} agents", spec.agents))?);
    }
    progress.finish_and_clear();
    Ok(json!({
        "benchmark": "failover",
        "masters": options.masters,
        "tasks_per_agent": options.tasks_per_agent,
        "rounds": options.rounds,
        "end_of_leadership": if options.planned { "handed over" } else { "kill -9" },
        "agents": "in child processes, over real sockets",
        "links_a_connection": options.agents_per_connection,
        "sizes": sizes,
    }))
}

async fn measure_cluster_size(
    options: &FailoverOptions,
    spec: ClusterSpec,
    progress: &ProgressBar,
) -> Result<Value> {
    let show = |step: &str| progress.set_message(format!("{} agents: {step}", spec.agents));
    show("starting masters");
    let mut cluster = FailoverCluster::start(spec).await?;
    let initial_term = cluster.raft_term().await?;
    let empty_memory = cluster.leader_memory()?;
    show("registering");
    cluster.register_agents().await?;
    let burst_memory = cluster.leader_memory()?;
    let idle_memory = cluster.stable_leader_memory().await?;
    show("launching tasks");
    cluster.launch_tasks().await?;
    let busy_memory = cluster.stable_leader_memory().await?;
    let filled_term = cluster.raft_term().await?;

    let before = cluster.agent_counts().await?;
    let mut rounds = Vec::new();
    for round in 0..options.rounds {
        show(&format!("failover {}", round + 1));
        rounds.push(cluster.fail_over(options.planned).await?);
    }
    let after = cluster.agent_counts().await?;

    let distribution = |time: fn(&FailoverTimes) -> Duration| {
        let samples: Vec<Duration> = rounds.iter().map(time).collect();
        let quantile_ms = |fraction: f64| duration_quantile(&samples, fraction) * 1e3;
        json!({ "p50": quantile_ms(0.5), "p99": quantile_ms(0.99), "min": quantile_ms(0.0), "max": quantile_ms(1.0) })
    };
    let per_item = |total: u64, base: u64, count: u64| total.saturating_sub(base) / count.max(1);
    let agents = spec.agents as u64;
    let tasks = agents * spec.tasks_per_agent as u64;
    let attachments = (options.rounds as u64 * agents).max(1) as f64;
    Ok(json!({
        "agents": agents,
        "tasks": tasks,
        "changes_of_leader_while_filling": filled_term - initial_term,
        "end_to_disconnected_ms": distribution(|it| it.disconnected),
        "end_to_subscribed_ms": distribution(|it| it.subscribed),
        "end_to_first_offer_ms": distribution(|it| it.first_offer),
        "end_to_all_attached_ms": distribution(|it| it.all_attached),
        "attach_bytes_per_agent": (after.attach_bytes - before.attach_bytes) as f64 / attachments,
        "attached_by_digest":
            (after.attached_by_digest - before.attached_by_digest) as f64 / attachments,
        "leader_memory_bytes": {
            "empty": empty_memory,
            "per_agent_right_after_the_burst": per_item(burst_memory, empty_memory, agents),
            "per_idle_agent": per_item(idle_memory, empty_memory, agents),
            "per_running_task": per_item(busy_memory, idle_memory, tasks),
        },
    }))
}
