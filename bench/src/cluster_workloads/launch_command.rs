//! `tepui-bench launch`: an alias that runs the `launch` workload and prints its totals as JSON.

use super::{
    cluster::{BenchCluster, ROUND_TRIP_METRIC},
    launch::{self, MASTER_MEMORY, SYNCED_APPEND},
    load,
};
use crate::{
    harness::{measurement::Measurement, parameters::ParameterValues},
    http_client::fetch_raft_term,
};
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::net::SocketAddr;

/// Options of `tepui-bench launch`.
#[derive(Debug, clap::Args)]
pub(crate) struct LaunchOptions {
    /// Number of no-op agents
    #[arg(long, default_value_t = 1000)]
    agents: u64,
    /// Number of frameworks, each with its own connection
    #[arg(long, default_value_t = 1)]
    frameworks: u64,
    /// Maximum number of tasks per ACCEPT call
    #[arg(long, default_value_t = 10)]
    tasks_per_accept: u64,
    /// Measurement duration in seconds; a warm-up of a tenth of it runs first
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Number of masters to start
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=5))]
    masters: u8,
    /// Register the no-op agents with these running masters instead of starting any
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    master: Vec<SocketAddr>,
    /// Use the v1 HTTP API instead of gRPC
    #[arg(long)]
    http: bool,
}

/// Runs the workload and returns its totals as JSON.
pub(crate) async fn run(options: LaunchOptions) -> Result<Value> {
    let transport = if options.http { "http" } else { "grpc" };
    let arguments = [format!("transport={transport}")];
    let mut values = ParameterValues::parse(launch::WORKLOAD.parameters, &arguments)?;
    // These flags accept values outside the ranges of the workload's parameters.
    values.set_unchecked("agents", options.agents);
    values.set_unchecked("frameworks", options.frameworks);
    values.set_unchecked("tasks_per_accept", options.tasks_per_accept);
    values.set_unchecked("masters", options.masters.into());
    let mut measure = Measurement::new(values, None, 1, options.seconds);

    launch::measure_baselines(&mut measure)?;
    let cluster = BenchCluster::start_with(&mut measure, &options.master, launch::profile).await?;
    let term = async || {
        fetch_raft_term(&cluster.addresses)
            .await
            .unwrap_or_default()
    };
    let initial_term = term().await;
    let settings = launch::LaunchSettings {
        warm_up_secs: options.seconds.div_ceil(10),
        allow_reconnect: true,
    };
    let totals = launch::measure_launches(&mut measure, &cluster, settings).await?;
    let totals = totals.context("interrupted")?;
    let leader_changes = term().await.saturating_sub(initial_term);
    let result = measure.finish();

    let seconds = totals.seconds;
    if totals.running == 0 {
        bail!("no launch was acknowledged as RUNNING within {seconds:.0} s");
    }
    let rate = totals.running as f64 / seconds;
    let micros_per_launch = |cpu_secs: f64| cpu_secs * 1e6 / totals.running as f64;
    let median = |name| result.metric(name).map(|metric| metric.median());
    Ok(json!({
        "benchmark": "launch",
        "agents": options.agents,
        "frameworks": options.frameworks,
        "transport": transport,
        "masters": cluster.addresses.len(),
        "seconds": seconds,
        "launches": totals.running,
        "launches_per_second": rate,
        "tasks_per_accept": totals.tasks_per_accept,
        "bytes_per_task": load::task_bytes(),
        "changes_of_leader": leader_changes,
        "all_masters_cpu_us_per_launch": micros_per_launch(totals.masters_cpu_secs),
        "busiest_master_cpu_us_per_launch": micros_per_launch(totals.leader_cpu_secs.unwrap_or(0.0)),
        "agents_and_frameworks_cpu_us_per_launch": micros_per_launch(totals.harness_cpu_secs),
        "largest_master_private_memory_bytes": median(MASTER_MEMORY).map(|bytes| bytes as u64),
        "floor": {
            "synced_append_of_one_accept_us": median(SYNCED_APPEND).map(|secs| secs * 1e6),
            "loopback_round_trip_us": median(ROUND_TRIP_METRIC).map(|secs| secs * 1e6),
        },
        "synced_appends_per_second_over_launches_per_second":
            median(SYNCED_APPEND).map(|secs| options.tasks_per_accept as f64 / secs / rate),
    }))
}
