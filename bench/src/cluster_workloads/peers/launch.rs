//! Measures the time until all instances of a service run, and the system's memory then.

use super::{
    scope::RunScope,
    system::{PairedMetric, SETTLE_TIME, System, TaskKind, send},
};
use crate::{
    cluster_workloads::wait::{WAIT_TIMEOUT, wait_for},
    harness::{interrupt, measurement::Measurement, result::MetricUnit},
};
use anyhow::{Context as _, Result, ensure};
use procfs::process::Process;
use std::time::{Duration, Instant};

pub(super) const PROCESSES_RUNNING: PairedMetric = PairedMetric {
    tepui: "processes running, Tepui",
    nomad: "processes running, Nomad",
};
pub(super) const CONTAINERS_RUNNING: PairedMetric = PairedMetric {
    tepui: "containers running, Tepui",
    nomad: "containers running, Nomad",
};
pub(super) const IMAGES_RUNNING: PairedMetric = PairedMetric {
    tepui: "containers running, Tepui without the engine",
    ..CONTAINERS_RUNNING
};
pub(super) const PROPORTIONAL_MEMORY: PairedMetric = PairedMetric {
    tepui: "memory (PSS), Tepui",
    nomad: "memory (PSS), Nomad",
};
const RESIDENT_MEMORY: PairedMetric = PairedMetric {
    tepui: "memory (RSS), Tepui",
    nomad: "memory (RSS), Nomad",
};

const SERVICE: &str = "sleepers";
/// Shortest pause between two requests for the number of running instances. The pause grows to
/// 1 % of the time so far, so that polling takes little CPU time from a slow launch.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Takes one sample on a new cluster.
pub(super) async fn run<S: System>(
    measure: &mut Measurement,
    kind: TaskKind,
    count: u64,
) -> Result<()> {
    let metric = match kind {
        TaskKind::Process => PROCESSES_RUNNING,
        TaskKind::Docker => CONTAINERS_RUNNING,
        TaskKind::NativeImage => IMAGES_RUNNING,
    };
    measure.begin_phase(metric.name::<S>(), count);
    RunScope::run(kind, async |scope| {
        let system = S::start(scope, kind).await?;
        let leader = system.stable_leader().await?;
        tokio::time::sleep(SETTLE_TIME).await;
        let start = Instant::now();
        send(system.create_service(leader, SERVICE, count)).await?;
        wait_for_instances(measure, &system, count).await?;
        let elapsed = start.elapsed();
        let all_exist = async || Ok(scope.running_tasks().await? == count);
        wait_for("the tasks that are reported as running", all_exist).await?;
        metric.record::<S>(measure, MetricUnit::Seconds, elapsed.as_secs_f64());
        if kind == TaskKind::Process {
            tokio::time::sleep(SETTLE_TIME).await;
            ensure!(!interrupt::is_requested(), "interrupted");
            record_memory::<S>(measure, &scope.processes()?)?;
        }
        Ok(())
    })
    .await
}

/// Waits until `count` instances run. The timeout restarts whenever more of them do, because a
/// large service takes Nomad minutes.
async fn wait_for_instances(measure: &Measurement, system: &impl System, count: u64) -> Result<()> {
    let start = Instant::now();
    let (mut running, mut progressed_at) = (0, start);
    loop {
        // An overloaded server may miss a request's timeout.
        let reported = system.running_instances(SERVICE).await;
        if let Some(more) = reported.as_ref().ok().filter(|it| **it > running) {
            (running, progressed_at) = (*more, Instant::now());
            measure.set_progress(running);
        }
        if running >= count {
            return Ok(());
        }
        ensure!(!interrupt::is_requested(), "interrupted");
        ensure!(
            progressed_at.elapsed() < WAIT_TIMEOUT,
            "timed out with {running} of {count} instances running; last response: {reported:?}"
        );
        tokio::time::sleep(POLL_INTERVAL.max(start.elapsed() / 100)).await;
    }
}

/// Records the sums of PSS, which divides a shared page among its users, and of RSS, which counts
/// it for each.
fn record_memory<S: System>(measure: &mut Measurement, processes: &[Process]) -> Result<()> {
    let (mut proportional, mut resident) = (0, 0);
    for process in processes {
        let rollup = process.smaps_rollup()?.memory_map_rollup;
        let sizes = &rollup
            .iter()
            .next()
            .context("empty smaps_rollup")?
            .extension
            .map;
        proportional += sizes.get("Pss").context("no Pss in smaps_rollup")?;
        resident += sizes.get("Rss").context("no Rss in smaps_rollup")?;
    }
    PROPORTIONAL_MEMORY.record::<S>(measure, MetricUnit::Bytes, proportional as f64);
    RESIDENT_MEMORY.record::<S>(measure, MetricUnit::Bytes, resident as f64);
    let name = PROPORTIONAL_MEMORY.name::<S>();
    measure.record_count(name, "processes", processes.len() as f64);
    Ok(())
}
