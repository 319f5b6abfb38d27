//! `snapshot`: a new master joins a large cluster and receives a snapshot of its state.
//!
//! The benchmark generates the cluster's store on disk, starts a master on it, and lets a second
//! master join. Meanwhile a client writes to the state service continuously. Its maximum write
//! latency shows the snapshot's impact on other clients.

use super::cluster::block_on;
use crate::{
    cluster::{self, ServerProcess},
    cpu,
    harness::{
        interrupt, measurement::Measurement, parameters::number, result::MetricUnit,
        workload::Workload,
    },
    http_client, large_state,
};
use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tepui_scheduler_api::state::{Expect, State};

pub(super) const STARTUP: &str = "master startup";
pub(super) const JOIN: &str = "join until voter";
pub(super) const RECORDS: &str = "records";
pub(super) const RECORD_BYTES: &str = "size of the records";
pub(super) const LEADER_MEMORY: &str = "leader memory before";
pub(super) const LEADER_ADDED_MEMORY: &str = "leader memory added";
pub(super) const FOLLOWER_PEAK_MEMORY: &str = "follower peak memory";
pub(super) const FOLLOWER_MEMORY: &str = "follower memory after";
pub(super) const WRITE_BEFORE: &str = "write before the transfer";
pub(super) const WRITE_DURING: &str = "write during the transfer";

/// Timeout for the first master to become leader, and for the second to catch up.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(600);
/// Interval for polling memory use and membership.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) static WORKLOAD: Workload = Workload {
    name: "snapshot",
    description: "a second master joins a large cluster and receives a snapshot, while a client \
         writes to the state service",
    parameters: &[
        number("agents", 100_000, 0, 1_000_000, "agents in the store"),
        number("tasks_per_agent", 10, 0, 1_000, "running tasks per agent"),
        number("before", 5, 0, 3_600, "seconds of writes before the join"),
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 1,
    goals: &[],
    estimate_memory: |values| {
        (400 << 20) + values.number("agents") * (12_000 + values.number("tasks_per_agent") * 4_000)
    },
    run,
};

fn run(measure: &mut Measurement) -> Result<()> {
    for _ in 0..measure.repeats {
        block_on(measure_join(measure))?;
        if !measure.finish_step() {
            break;
        }
    }
    Ok(())
}

async fn measure_join(measure: &mut Measurement) -> Result<()> {
    let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let work_dir = temp_dir.path().join("master-0");
    let [agents, tasks] = ["agents", "tasks_per_agent"].map(|name| measure.number(name) as usize);
    measure.begin_phase("generating the store", 1);
    let store = tokio::task::spawn_blocking({
        let work_dir = work_dir.clone();
        move || large_state::generate_store(&work_dir, agents, tasks)
    })
    .await??;

    measure.begin_phase(STARTUP, 1);
    let started_at = Instant::now();
    let raft = cluster::free_address()?;
    let leader = cluster::start_master(temp_dir.path(), &work_dir, raft, &[]).await?;
    let elected = async {
        while http_client::find_leader(&[leader.address]).await.is_err() {
            ensure!(!interrupt::is_requested(), "interrupted");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    tokio::time::timeout(STARTUP_TIMEOUT, elected)
        .await
        .context("timed out waiting for the master to become leader")??;
    let startup_time = started_at.elapsed();

    let stop = Arc::new(AtomicBool::new(false));
    let probe = tokio::spawn(write_continuously(leader.address.to_string(), stop.clone()));
    tokio::time::sleep(Duration::from_secs(measure.number("before"))).await;
    let leader_idle_memory = cpu::private_memory(leader.id())?;

    measure.begin_phase(JOIN, 1);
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

    measure.record_duration(STARTUP, startup_time);
    measure.record_duration(JOIN, join_time);
    measure.record_sample(RECORDS, MetricUnit::Count, store.records as f64);
    measure.record_sample(RECORD_BYTES, MetricUnit::Bytes, store.bytes as f64);
    let leader_added = leader_peak.saturating_sub(leader_idle_memory);
    for (name, bytes) in [
        (LEADER_MEMORY, leader_idle_memory),
        (LEADER_ADDED_MEMORY, leader_added),
        (FOLLOWER_PEAK_MEMORY, follower_peak),
        (FOLLOWER_MEMORY, follower_idle_memory),
    ] {
        measure.record_sample(name, MetricUnit::Bytes, bytes as f64);
    }
    for (sent_at, latency) in writes {
        let name = if sent_at < join_started_at {
            WRITE_BEFORE
        } else {
            WRITE_DURING
        };
        measure.record_duration(name, latency);
    }
    Ok(())
}

/// Waits until the follower is a voter. Returns the peak memory of the leader and of the follower
/// in that time.
async fn wait_until_voter(leader: &ServerProcess, follower: &ServerProcess) -> Result<(u64, u64)> {
    let started_at = Instant::now();
    let mut peaks = (0, 0);
    loop {
        peaks.0 = peaks.0.max(cpu::private_memory(leader.id())?);
        peaks.1 = peaks.1.max(cpu::private_memory(follower.id())?);
        let (_, list) =
            http_client::send_request(leader.address, "GET", "/tepui/v1/masters", "").await?;
        let list: Value = serde_json::from_str(&list)?;
        let masters = list["masters"].as_array().into_iter().flatten();
        if masters.filter(|master| master["votes"] == true).count() == 2 {
            return Ok(peaks);
        }
        ensure!(!interrupt::is_requested(), "interrupted");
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
