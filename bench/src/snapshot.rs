//! `tepui-bench snapshot`: a new master joins a large cluster and receives a snapshot of its state.
//!
//! The benchmark generates the cluster's store on disk, starts a master on it, and lets a second
//! master join. Meanwhile a client writes to the state service continuously. Its maximum write
//! latency shows the snapshot's impact on other clients.

use crate::{
    cluster::{self, ChildProcess},
    cpu,
    harness::statistics::duration_quantile,
    http_client, large_state,
};
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tepui_scheduler_api::state::{Expect, State};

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

/// Timeout for the first master to become leader, and for the second to catch up.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(600);
/// Interval for polling memory use and membership.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the benchmark and returns the result as JSON.
pub(crate) async fn run(options: SnapshotOptions) -> Result<Value> {
    let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let work_dir = temp_dir.path().join("master-0");
    let (agents, tasks) = (options.agents as usize, options.tasks_per_agent as usize);
    eprintln!("generating a store of {agents} agents with {tasks} tasks each");
    let store = tokio::task::spawn_blocking({
        let work_dir = work_dir.clone();
        move || large_state::generate_store(&work_dir, agents, tasks)
    })
    .await??;

    eprintln!("starting a master on {} records", store.records);
    let started_at = Instant::now();
    let raft = cluster::free_address()?;
    let leader = cluster::start_master(temp_dir.path(), &work_dir, raft, &[]).await?;
    let elected = async {
        while http_client::find_leader(&[leader.address]).await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(STARTUP_TIMEOUT, elected)
        .await
        .context("timed out waiting for the master to become leader")?;
    let startup_time = started_at.elapsed();

    let stop = Arc::new(AtomicBool::new(false));
    let probe = tokio::spawn(write_continuously(leader.address.to_string(), stop.clone()));
    tokio::time::sleep(Duration::from_secs(options.before)).await;
    let leader_idle_memory = cpu::private_memory(leader.id())?;

    eprintln!("adding a second master");
    let join_started_at = Instant::now();
    let follower_raft = cluster::free_address()?;
    let join = format!("--join={raft}");
    let follower_work_dir = temp_dir.path().join("master-1");
    let follower =
        cluster::start_master(temp_dir.path(), &follower_work_dir, follower_raft, &[join]).await?;
    let (leader_peak, follower_peak) = wait_until_voter(&leader, &follower).await?;
    let join_time = join_started_at.elapsed();
    let follower_idle_memory = cpu::private_memory(follower.id())?;
    stop.store(true, Ordering::Release);
    let writes = probe.await??;

    let latency_summary = |include: &dyn Fn(&(Instant, Duration)) -> bool| {
        let times: Vec<_> = writes
            .iter()
            .filter(|it| include(it))
            .map(|it| it.1)
            .collect();
        let quantile_ms = |fraction: f64| duration_quantile(&times, fraction) * 1e3;
        json!({
            "writes": times.len(),
            "p50_ms": quantile_ms(0.5),
            "p99_ms": quantile_ms(0.99),
            "max_ms": quantile_ms(1.0),
        })
    };
    Ok(json!({
        "benchmark": "snapshot",
        "agents": agents,
        "tasks": agents * tasks,
        "rows": store.records,
        "row_bytes": store.bytes,
        "seconds_to_start_on_them": startup_time.as_secs_f64(),
        "seconds_to_join": join_time.as_secs_f64(),
        "rows_per_second": store.records as f64 / join_time.as_secs_f64(),
        "leader_memory_bytes": {
            "before": leader_idle_memory,
            "added_while_sending": leader_peak.saturating_sub(leader_idle_memory),
            "per_row": leader_idle_memory as f64 / store.records.max(1) as f64,
        },
        "follower_memory_bytes": {
            "peak": follower_peak,
            "after": follower_idle_memory,
            "per_row": follower_idle_memory as f64 / store.records.max(1) as f64,
        },
        "writes_before": latency_summary(&|it| it.0 < join_started_at),
        "writes_while_sending": latency_summary(&|it| it.0 >= join_started_at),
    }))
}

/// Waits until the follower is a voter. Returns the peak memory of the leader and of the follower
/// in that time.
async fn wait_until_voter(leader: &ChildProcess, follower: &ChildProcess) -> Result<(u64, u64)> {
    let started_at = Instant::now();
    let mut peaks = (0, 0);
    loop {
        peaks.0 = peaks.0.max(cpu::private_memory(leader.id())?);
        peaks.1 = peaks.1.max(cpu::private_memory(follower.id())?);
        let (_, list) =
            http_client::send_request(leader.address, "GET", "/tepui/v1/masters", "").await?;
        let list: Value = serde_json::from_str(&list)?;
        let masters = list["masters"].as_array().into_iter().flatten();
        if masters.filter(|it| it["votes"] == true).count() == 2 {
            return Ok(peaks);
        }
        if started_at.elapsed() > STARTUP_TIMEOUT {
            bail!("the second master did not catch up within {STARTUP_TIMEOUT:?}: {list}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Writes in a loop until stopped. Returns the start time and latency of each write.
async fn write_continuously(
    master: String,
    stop: Arc<AtomicBool>,
) -> Result<Vec<(Instant, Duration)>> {
    let state = State::new([master])?;
    let mut writes = Vec::new();
    while !stop.load(Ordering::Acquire) {
        let started_at = Instant::now();
        drop(state.set("probe", vec![b'v'; 256], Expect::Any).await?);
        writes.push((started_at, started_at.elapsed()));
    }
    Ok(writes)
}
