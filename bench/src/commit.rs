//! `tepui-bench commit`: latency and throughput of writes committed by a quorum of masters.
//!
//! Each writer repeatedly sets its own variable in the state service. A write passes through the
//! whole master (decoding, state machine, log, disk, peers, view) and gets its response once
//! committed. The leader itself measures the time from proposal to commit, over the latest 1,000
//! entries. The baseline is the unavoidable cost: one round trip to a peer plus one synced append,
//! with as many concurrent writers on the disk as there are masters.

use crate::{baseline, cluster::LocalMasters, harness::statistics::duration_quantile, http_client};
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};
use tepui_scheduler_api::state::{Expect, State, Written};
use tokio::task::JoinSet;

/// Options of `tepui-bench commit`.
#[derive(Debug, clap::Args)]
pub(crate) struct CommitOptions {
    /// Numbers of concurrent writers, comma-separated
    #[arg(long, value_delimiter = ',', default_values_t = [1, 100, 1_000])]
    writers: Vec<usize>,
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

/// Number of writers that share a connection.
const WRITERS_PER_CLIENT: usize = 50;

/// Runs the benchmark and returns its JSON report.
pub(crate) async fn run(options: CommitOptions) -> Result<Value> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let masters = LocalMasters::start(dir.path(), options.masters.into()).await?;
    let addresses = masters.addresses().to_vec();
    let bytes = options.bytes as usize;
    // Warm up, so that a leader is elected and connections are open before measuring.
    run_writers(&addresses, 1, bytes, Duration::from_millis(500)).await?;
    let sync = baseline::concurrent_appends(dir.path(), bytes, 300, options.masters.into())?;
    let round_trip = baseline::round_trip(2000)?;
    let baseline_latency = sync + round_trip;
    let mut rounds = Vec::new();
    for writers in &options.writers {
        if *writers == 0 {
            bail!("--writers: expected at least 1");
        }
        run_writers(
            &addresses,
            *writers,
            bytes,
            Duration::from_secs(options.seconds) / 10,
        )
        .await?;
        let leader = addresses[http_client::find_leader(&addresses).await?];
        let before = http_client::fetch_metrics(leader).await?;
        let started = Instant::now();
        let duration = Duration::from_secs(options.seconds);
        let latencies = run_writers(&addresses, *writers, bytes, duration).await?;
        let elapsed = started.elapsed().as_secs_f64();
        let after = http_client::fetch_metrics(leader).await?;
        let counter_delta = |name: &str| -> Result<f64> {
            let both = after.get(name).zip(before.get(name));
            let (after, before) =
                both.with_context(|| format!("the master does not report metric {name}"))?;
            Ok(after - before)
        };
        let quantile_us = |fraction: f64| duration_quantile(&latencies, fraction) * 1e6;
        let committed = after.get("registrar/state_store_ms/p50");
        let committed = committed.context("the leader reported no commit latency")? * 1e3;
        let over_baseline = |us: f64| us / (baseline_latency.as_secs_f64() * 1e6);
        let (writes, entries) = (
            counter_delta("tepui/log/writes")?,
            counter_delta("tepui/log/entries")?,
        );
        rounds.push(json!({
            "writers": writers,
            "writes_per_second": latencies.len() as f64 / elapsed,
            "p50_us": quantile_us(0.5),
            "p99_us": quantile_us(0.99),
            "p50_over_floor": over_baseline(quantile_us(0.5)),
            "proposed_to_committed_p50_us": committed,
            "proposed_to_committed_over_floor": over_baseline(committed),
            "entries_per_sync": entries / writes.max(1.0),
            "writes_per_sync": latencies.len() as f64 / writes.max(1.0),
            "log_bytes_per_write": counter_delta("tepui/log/bytes")? / latencies.len().max(1) as f64,
            "changes_of_leader": counter_delta("tepui/raft/term")?,
        }));
    }
    Ok(json!({
        "benchmark": "commit",
        "masters": options.masters,
        "bytes": options.bytes,
        "floor": {
            "concurrent_synced_append_us": sync.as_secs_f64() * 1e6,
            "loopback_round_trip_us": round_trip.as_secs_f64() * 1e6,
        },
        "rounds": rounds,
    }))
}

/// Runs the writers for `duration` and returns the latency of each write.
async fn run_writers(
    masters: &[SocketAddr],
    writers: usize,
    bytes: usize,
    duration: Duration,
) -> Result<Vec<Duration>> {
    let deadline = Instant::now() + duration;
    let mut writer_tasks = JoinSet::new();
    let mut state = None;
    for writer in 0..writers {
        if writer % WRITERS_PER_CLIENT == 0 {
            let names = masters.iter().map(SocketAddr::to_string);
            state = Some(State::new(names)?);
        }
        let Some(state) = state.clone() else { continue };
        writer_tasks.spawn(async move {
            let mut latencies = Vec::new();
            let name = format!("writer-{writer}");
            while Instant::now() < deadline {
                let started = Instant::now();
                let value = vec![b'v'; bytes];
                match state.set(&name, value, Expect::Any).await? {
                    Written::Done(_) => latencies.push(started.elapsed()),
                    Written::Conflict(_) => bail!("an unconditional write returned a conflict"),
                }
            }
            anyhow::Ok(latencies)
        });
    }
    let mut latencies = Vec::new();
    while let Some(result) = writer_tasks.join_next().await {
        latencies.extend(result??);
    }
    Ok(latencies)
}
