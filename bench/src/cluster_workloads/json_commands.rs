//! `tepui-bench commit`, `snapshot` and `docker`: aliases that take flags, run the workload of the
//! same name and print a summary as JSON.

use super::{cluster::ROUND_TRIP_METRIC, commit, docker_launch, snapshot};
use crate::{
    docker::{DEFAULT_IMAGE, DEFAULT_SOCKET},
    harness::{
        measurement::Measurement, parameters::ParameterValues, result::SizeResult, statistics,
        workload::Workload,
    },
};
use anyhow::{Context, Result, ensure};
use clap::builder::RangedU64ValueParser;
use serde_json::{Value, json};

/// Options of `tepui-bench commit`.
#[derive(Debug, clap::Args)]
pub(crate) struct CommitOptions {
    /// Numbers of concurrent writers, comma-separated
    #[arg(long, value_delimiter = ',', default_values_t = [1, 100, 1_000])]
    writers: Vec<u64>,
    /// Size of each value, in bytes
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    bytes: u32,
    /// Seconds to measure for each number of writers, after a warm-up of one tenth of that time
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Number of masters
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=5))]
    masters: u8,
}

/// Options of `tepui-bench snapshot`.
#[derive(Debug, clap::Args)]
pub(crate) struct SnapshotOptions {
    /// Number of agents
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    agents: u32,
    /// Running tasks per agent
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(0..=1_000))]
    tasks_per_agent: u32,
    /// Seconds of writes before the second master joins
    #[arg(long, default_value_t = 5)]
    before: u64,
}

/// Options of `tepui-bench docker`.
#[derive(Debug, clap::Args)]
pub(crate) struct DockerOptions {
    /// Number of launches per method (direct and through the agent)
    #[arg(long, default_value_t = 20, value_parser = RangedU64ValueParser::<u64>::new().range(1..))]
    launches: u64,
    /// Image to run; it must already be present and contain `sleep`
    #[arg(long, default_value = DEFAULT_IMAGE)]
    image: String,
    /// Path of the Docker engine's socket
    #[arg(long, default_value = DEFAULT_SOCKET)]
    docker_socket: String,
}

/// Runs `commit` for each number of writers. All ratios use the baselines of the first run.
pub(crate) fn run_commit(options: &CommitOptions) -> Result<Value> {
    ensure!(
        !options.writers.contains(&0),
        "--writers: expected at least 1"
    );
    let mut results = Vec::new();
    for &writers in &options.writers {
        let numbers = [
            ("writers", writers),
            ("bytes", options.bytes.into()),
            ("seconds", options.seconds),
            ("masters", options.masters.into()),
        ];
        results.push(run(&commit::WORKLOAD, &numbers, &[], 1)?);
    }
    let first = results.first().context("--writers: expected a number")?;
    let append = median(first, commit::SYNCED_APPEND);
    let round_trip = median(first, ROUND_TRIP_METRIC);
    let round = |result: &SizeResult| {
        let value = |name| median(result, name);
        let counter = |name: &str| result.metric(commit::WRITES)?.counts.get(name).copied();
        json!({
            "writers": result.parameters["writers"],
            "writes_per_second": value(commit::WRITES),
            "p50_us": value(commit::LATENCY_P50) * 1e6,
            "p99_us": value(commit::LATENCY_P99) * 1e6,
            "p50_over_floor": value(commit::LATENCY_P50) / (append + round_trip),
            "proposed_to_committed_p50_us": value(commit::COMMIT_LATENCY) * 1e6,
            "proposed_to_committed_over_floor": value(commit::COMMIT_LATENCY) / (append + round_trip),
            "entries_per_sync": counter(commit::ENTRIES_PER_SYNC),
            "writes_per_sync": counter(commit::WRITES_PER_SYNC),
            "log_bytes_per_write": value(commit::LOG_BYTES),
            "changes_of_leader": value(commit::LEADER_CHANGES),
        })
    };
    Ok(json!({
        "benchmark": "commit",
        "masters": options.masters,
        "bytes": options.bytes,
        "floor": {
            "concurrent_synced_append_us": append * 1e6,
            "loopback_round_trip_us": round_trip * 1e6,
        },
        "rounds": results.iter().map(round).collect::<Value>(),
    }))
}

/// Runs `snapshot` once.
pub(crate) fn run_snapshot(options: &SnapshotOptions) -> Result<Value> {
    let [agents, tasks] = [options.agents, options.tasks_per_agent].map(u64::from);
    let numbers = [
        ("agents", agents),
        ("tasks_per_agent", tasks),
        ("before", options.before),
    ];
    let result = run(&snapshot::WORKLOAD, &numbers, &[], 1)?;
    let value = |name| median(&result, name);
    let records = value(snapshot::RECORDS);
    let latencies = |name| {
        json!({
            "writes": result.metric(name).map_or(0, |metric| metric.samples.len()),
            "p50_ms": quantile(&result, name, 0.5) * 1e3,
            "p99_ms": quantile(&result, name, 0.99) * 1e3,
            "max_ms": quantile(&result, name, 1.0) * 1e3,
        })
    };
    Ok(json!({
        "benchmark": "snapshot",
        "agents": agents,
        "tasks": agents * tasks,
        "rows": records as u64,
        "row_bytes": value(snapshot::RECORD_BYTES) as u64,
        "seconds_to_start_on_them": value(snapshot::STARTUP),
        "seconds_to_join": value(snapshot::JOIN),
        "rows_per_second": records / value(snapshot::JOIN),
        "leader_memory_bytes": {
            "before": value(snapshot::LEADER_MEMORY) as u64,
            "added_while_sending": value(snapshot::LEADER_ADDED_MEMORY) as u64,
            "per_row": value(snapshot::LEADER_MEMORY) / records.max(1.0),
        },
        "follower_memory_bytes": {
            "peak": value(snapshot::FOLLOWER_PEAK_MEMORY) as u64,
            "after": value(snapshot::FOLLOWER_MEMORY) as u64,
            "per_row": value(snapshot::FOLLOWER_MEMORY) / records.max(1.0),
        },
        "writes_before": latencies(snapshot::WRITE_BEFORE),
        "writes_while_sending": latencies(snapshot::WRITE_DURING),
    }))
}

/// Runs `docker` with one sample for each launch.
pub(crate) fn run_docker(options: &DockerOptions) -> Result<Value> {
    let arguments = [
        format!("image={}", options.image),
        format!("docker_socket={}", options.docker_socket),
    ];
    let result = run(&docker_launch::WORKLOAD, &[], &arguments, options.launches)?;
    let value = |name| median(&result, name);
    let [direct, via_agent] = [docker_launch::DIRECT, docker_launch::VIA_AGENT].map(value);
    Ok(json!({
        "benchmark": "docker",
        "launches": options.launches,
        "bare_create_and_start_p50_ms": direct * 1e3,
        "accept_to_running_p50_ms": via_agent * 1e3,
        "added_p50_ms": (via_agent - direct) * 1e3,
        "rate_over_bare": direct / via_agent,
        "agent_private_memory_idle_bytes": value(docker_launch::IDLE_MEMORY) as u64,
        "agent_private_memory_per_running_task_bytes": value(docker_launch::TASK_MEMORY) as u64,
    }))
}

/// Runs a workload at one size. `numbers` come from flags, which have their own ranges.
fn run(
    workload: &Workload,
    numbers: &[(&'static str, u64)],
    arguments: &[String],
    repeats: u64,
) -> Result<SizeResult> {
    let mut values = ParameterValues::parse(workload.parameters, arguments)?;
    for &(name, number) in numbers {
        values.set_unchecked(name, number);
    }
    let mut measure = Measurement::new(values, None, 1, repeats);
    (workload.run)(&mut measure)?;
    Ok(measure.finish())
}

/// Returns a quantile of a metric, or zero if it has no samples.
fn quantile(result: &SizeResult, name: &str, fraction: f64) -> f64 {
    let metric = result.metric(name);
    metric.map_or(0.0, |metric| {
        statistics::quantile(&metric.samples, fraction)
    })
}

fn median(result: &SizeResult, name: &str) -> f64 {
    quantile(result, name, 0.5)
}
