//! `commit`: latency and throughput of writes committed by a quorum of masters.
//!
//! Each writer repeatedly sets its own variable in the state service. A write passes through the
//! whole master (decoding, state machine, log, disk, peers, view) and gets its response once
//! committed. The leader itself measures the time from proposal to commit, over the latest 1,000
//! entries. The baseline is the unavoidable cost: one round trip to a peer plus one synced append,
//! with as many concurrent writers on the disk as there are masters.

use super::cluster::{MASTERS, ROUND_TRIP_METRIC, block_on};
use crate::{
    baseline,
    cluster::LocalMasters,
    harness::{
        interrupt, measurement::Measurement, parameters::number, result::MetricUnit,
        statistics::duration_quantile, workload::Workload,
    },
    http_client,
};
use anyhow::{Context, Result, bail};
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};
use tepui_scheduler_api::state::{Expect, State, Written};
use tokio::task::JoinSet;

pub(super) const SYNCED_APPEND: &str = "concurrent synced append";
pub(super) const WRITES: &str = "writes";
pub(super) const LATENCY_P50: &str = "client latency, p50";
pub(super) const LATENCY_P99: &str = "client latency, p99";
pub(super) const COMMIT_LATENCY: &str = "proposal to commit, p50";
pub(super) const LOG_BYTES: &str = "log size per write";
pub(super) const LEADER_CHANGES: &str = "leader changes";
// Counters of `WRITES`.
pub(super) const ENTRIES_PER_SYNC: &str = "entries per sync";
pub(super) const WRITES_PER_SYNC: &str = "writes per sync";

/// Number of writers that share a connection.
const WRITERS_PER_CLIENT: usize = 50;

pub(super) static WORKLOAD: Workload = Workload {
    name: "commit",
    description: "writes to the state service, each committed by a quorum of masters; compared \
         with raw disk appends",
    parameters: &[
        number("writers", 100, 1, 100_000, "concurrent writers"),
        number("bytes", 256, 1, 65_536, "size of each value"),
        number("seconds", 2, 1, 3_600, "duration of each sample"),
        MASTERS,
    ],
    size: Some("writers"),
    sizes: &[1, 100, 1_000],
    repeats: 5,
    goals: &[],
    estimate_memory: |values| {
        let per_writer = 20_000 + 4 * values.number("bytes");
        values.number("masters") * ((200 << 20) + values.number("writers") * per_writer)
    },
    run: |measure| block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let [writers, bytes, master_count] =
        ["writers", "bytes", "masters"].map(|name| measure.number(name) as usize);
    let duration = Duration::from_secs(measure.number("seconds"));
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let masters = LocalMasters::start(dir.path(), master_count).await?;
    let addresses = masters.addresses();
    // Let the masters elect a leader and connect before the baselines are measured.
    run_writers(addresses, 1, bytes, Duration::from_millis(500)).await?;
    let append = baseline::concurrent_appends(dir.path(), bytes, 300, master_count)?;
    for (name, time) in [
        (SYNCED_APPEND, append),
        (ROUND_TRIP_METRIC, baseline::round_trip(2000)?),
    ] {
        measure.record_duration(name, time);
        measure.mark_as_baseline(name);
    }
    // Warm up.
    run_writers(addresses, writers, bytes, duration / 10).await?;
    measure.begin_phase(WRITES, measure.repeats);
    for _ in 0..measure.repeats {
        let leader = addresses[http_client::find_leader(addresses).await?];
        let before = http_client::fetch_metrics(leader).await?;
        let started = Instant::now();
        let latencies = run_writers(addresses, writers, bytes, duration).await?;
        let elapsed = started.elapsed().as_secs_f64();
        if !measure.finish_step() {
            break;
        }
        let after = http_client::fetch_metrics(leader).await?;
        let counter_delta = |name: &str| -> Result<f64> {
            let both = after.get(name).zip(before.get(name));
            let (after, before) =
                both.with_context(|| format!("the master does not report metric {name}"))?;
            Ok(after - before)
        };
        let commit_ms = after.get("registrar/state_store_ms/p50");
        let commit_ms = commit_ms.context("the leader reported no commit latency")?;
        let writes = latencies.len() as f64;
        let quantile = |fraction| duration_quantile(&latencies, fraction);
        let log_bytes = counter_delta("tepui/log/bytes")? / writes.max(1.0);
        let terms = counter_delta("tepui/raft/term")?;
        let entries = counter_delta("tepui/log/entries")?;
        let syncs = counter_delta("tepui/log/writes")?.max(1.0);
        measure.record_sample(WRITES, MetricUnit::PerSecond, writes / elapsed);
        measure.record_count(WRITES, ENTRIES_PER_SYNC, entries / syncs);
        measure.record_count(WRITES, WRITES_PER_SYNC, writes / syncs);
        measure.record_sample(LATENCY_P50, MetricUnit::Seconds, quantile(0.5));
        measure.record_sample(LATENCY_P99, MetricUnit::Seconds, quantile(0.99));
        measure.record_sample(COMMIT_LATENCY, MetricUnit::Seconds, commit_ms / 1e3);
        measure.record_sample(LOG_BYTES, MetricUnit::Bytes, log_bytes);
        measure.record_sample(LEADER_CHANGES, MetricUnit::Count, terms);
    }
    Ok(())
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
            while Instant::now() < deadline && !interrupt::is_requested() {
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
