//! `launch`: sustained launch throughput, from ACCEPT to acknowledged TASK_RUNNING.

use super::{
    client::FrameworkClient,
    cluster::{self, BenchCluster, MASTER, MASTERS, TRANSPORT},
    load::{self, LaunchRateLimit, LoadCounters, LoadLimits},
};
use crate::{
    baseline, cpu,
    harness::{
        measurement::Measurement,
        parameters::number,
        result::MetricUnit,
        workload::{ALL_SIZES, GoalStatistic, NO_LIMIT, PerformanceGoal, Workload},
    },
    noop_agent::{AgentProfile, TaskLifetime},
};
use anyhow::{Result, bail};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::task::JoinSet;

const LAUNCH_RATE: &str = "launches";
const LEADER_CPU: &str = "leader's CPU a launch";
const MASTERS_CPU: &str = "CPU of all masters a launch";
const HARNESS_CPU: &str = "CPU of agents and frameworks a launch";
const SYNCED_APPEND: &str = "synced append of an ACCEPT";
const BASELINE_RATE: &str = "launches by synced appends";
const MASTER_MEMORY: &str = "private memory of the largest master";

/// Seconds of warm-up before the first sample.
const WARM_UP_SECS: u64 = 3;

pub(super) static WORKLOAD: Workload = Workload {
    name: "launch",
    description: "frameworks fill every offer with no-op tasks that finish immediately; counts \
         acknowledged TASK_RUNNING updates, one sample per second",
    parameters: &[
        cluster::agents(1_000),
        number(
            "frameworks",
            1,
            1,
            1_000,
            "number of frameworks, each with its own connection",
        ),
        cluster::tasks_per_accept("maximum tasks per ACCEPT"),
        number(
            "alive",
            LoadLimits::DEFAULT_MAX_ACTIVE_TASKS,
            1,
            1_000_000,
            "maximum non-terminal tasks per framework",
        ),
        TRANSPORT,
        MASTERS,
        MASTER,
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 60,
    goals: &[
        PerformanceGoal {
            metric: LAUNCH_RATE,
            statistic: GoalStatistic::Median,
            must: 5_000.0,
            aim: 5_000.0,
            sizes: ALL_SIZES,
        },
        PerformanceGoal {
            metric: LEADER_CPU,
            statistic: GoalStatistic::Median,
            must: NO_LIMIT,
            aim: 40e-6,
            sizes: ALL_SIZES,
        },
        PerformanceGoal {
            metric: LAUNCH_RATE,
            statistic: GoalStatistic::MedianRatio(BASELINE_RATE),
            must: NO_LIMIT,
            aim: 0.5,
            sizes: ALL_SIZES,
        },
    ],
    estimate_memory: |values| cluster::estimate_memory(values, 200_000),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let per_accept = measure.number("tasks_per_accept");
    let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let bytes = load::task_bytes();
    for _ in 0..10 {
        let latency = baseline::synced_append(temp_dir.path(), bytes * per_accept as usize, 50)?;
        measure.record_duration(SYNCED_APPEND, latency);
        let rate = per_accept as f64 / latency.as_secs_f64();
        measure.record_sample(BASELINE_RATE, MetricUnit::PerSecond, rate);
    }
    measure.record_count(SYNCED_APPEND, "bytes", (bytes as u64 * per_accept) as f64);
    measure.mark_as_baseline(SYNCED_APPEND);
    measure.mark_as_baseline(BASELINE_RATE);
    let cluster = BenchCluster::start(measure, |_| {
        AgentProfile::with_task_lifetime(TaskLifetime::Immediate)
    })
    .await?;
    let (pace, counts) = (
        Arc::new(LaunchRateLimit::default()),
        Arc::new(LoadCounters::default()),
    );
    let mut frameworks = JoinSet::new();
    for index in 0..measure.number("frameworks") {
        let limits = LoadLimits {
            max_active_tasks: measure.number("alive"),
            ..LoadLimits::from_parameters(&measure.values)
        };
        let name = format!("load-{index}");
        let transport = measure.values.text("transport");
        let client = FrameworkClient::subscribe(&cluster.context, transport, &name, "*").await?;
        frameworks.spawn(load::run_load_framework(
            client,
            name,
            limits,
            pace.clone(),
            counts.clone(),
        ));
    }
    let metrics = ThroughputMetrics::default();
    measure.begin_phase(LAUNCH_RATE, WARM_UP_SECS + measure.repeats);
    sample_throughput(measure, &cluster, &counts, &mut frameworks, &metrics).await?;
    cluster.measure_memory(measure, MASTER_MEMORY)?;
    frameworks.shutdown().await;
    Ok(())
}

/// Selects the metrics that [`sample_throughput`] records.
pub(super) struct ThroughputMetrics {
    pub(super) rate: String,
    pub(super) record_cpu: bool,
}

impl Default for ThroughputMetrics {
    fn default() -> ThroughputMetrics {
        ThroughputMetrics {
            rate: LAUNCH_RATE.to_owned(),
            record_cpu: true,
        }
    }
}

/// Samples the launch rate once per second. Returns whether the run should continue.
pub(super) async fn sample_throughput(
    measure: &mut Measurement,
    cluster: &BenchCluster,
    counts: &LoadCounters,
    frameworks: &mut JoinSet<Result<()>>,
    metrics: &ThroughputMetrics,
) -> Result<bool> {
    let read_counters = || -> Result<_> {
        let harness_cpu = cpu::process_cpu_time(std::process::id())?;
        let running = counts.running.load(Ordering::Relaxed);
        let launched = counts.launched.load(Ordering::Relaxed);
        let accepts = counts.accepts.load(Ordering::Relaxed);
        Ok((
            running,
            launched,
            accepts,
            cluster.master_cpu_times()?,
            harness_cpu,
        ))
    };
    let mut before = read_counters()?;
    for second in 0..WARM_UP_SECS + measure.repeats {
        let started_at = tokio::time::Instant::now();
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            Some(result) = frameworks.join_next() => {
                result??;
                bail!("a framework exited during the measurement");
            }
        }
        let seconds = started_at.elapsed().as_secs_f64();
        let now = read_counters()?;
        if second >= WARM_UP_SECS {
            let running = (now.0 - before.0) as f64;
            let tasks = (now.1 - before.1) as f64;
            let accepts = (now.2 - before.2) as f64;
            measure.record_sample(&metrics.rate, MetricUnit::PerSecond, running / seconds);
            measure.record_count(&metrics.rate, "tasks an ACCEPT", tasks / accepts.max(1.0));
            measure.record_count(&metrics.rate, "bytes a task", load::task_bytes() as f64);
            let masters = now.3.iter().zip(&before.3);
            let used: Vec<Duration> = masters.map(|(after, before)| *after - *before).collect();
            if metrics.record_cpu && running > 0.0 {
                if let Some(busiest) = used.iter().max() {
                    let total: Duration = used.iter().sum();
                    let per_launch = |it: Duration| it.as_secs_f64() / running;
                    measure.record_sample(LEADER_CPU, MetricUnit::Seconds, per_launch(*busiest));
                    measure.record_sample(MASTERS_CPU, MetricUnit::Seconds, per_launch(total));
                }
                let harness_cpu = now.4.saturating_sub(before.4).as_secs_f64();
                measure.record_sample(HARNESS_CPU, MetricUnit::Seconds, harness_cpu / running);
            }
        }
        before = now;
        if !measure.finish_step() {
            return Ok(false);
        }
    }
    let failed = counts.failed.load(Ordering::Relaxed);
    if failed > 0 {
        measure.add_note(format!("{failed} tasks reported an unexpected state"));
    }
    Ok(true)
}
