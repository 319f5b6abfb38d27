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
        parameters::{WorkloadParameter, number},
        result::MetricUnit,
        workload::{ALL_SIZES, GoalStatistic, NO_LIMIT, PerformanceGoal, Workload},
    },
    noop_agent::{AgentProfile, TaskLifetime},
    teams::{TEAM, TEAMS},
};
use anyhow::{Result, bail};
use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use tokio::task::JoinSet;

const LAUNCH_RATE: &str = "launches";
const LEADER_CPU: &str = "leader's CPU a launch";
const MASTERS_CPU: &str = "CPU of all masters a launch";
const HARNESS_CPU: &str = "CPU of agents and frameworks a launch";
pub(super) const SYNCED_APPEND: &str = "synced append of an ACCEPT";
const BASELINE_RATE: &str = "launches by synced appends";
pub(super) const MASTER_MEMORY: &str = "private memory of the largest master";

/// Seconds of warm-up before the first sample.
pub(super) const WARM_UP_SECS: u64 = 3;

/// Returns the `connections` parameter.
pub(super) const fn connections(default: u64) -> WorkloadParameter {
    number(
        "connections",
        default,
        1,
        256,
        "connections on which an HTTP framework acknowledges updates at once; gRPC ignores it",
    )
}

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
        connections(1),
        MASTERS,
        MASTER,
        TEAMS,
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
    measure_baselines(measure)?;
    let cluster = BenchCluster::start(measure, profile).await?;
    let settings = LaunchSettings {
        warm_up_secs: WARM_UP_SECS,
        allow_reconnect: false,
    };
    measure_launches(measure, &cluster, settings).await?;
    Ok(())
}

/// Returns the profile of every agent in this workload.
pub(super) fn profile(_index: u64) -> AgentProfile {
    AgentProfile::with_task_lifetime(TaskLifetime::Immediate)
}

/// Measures synced appends of the size of one ACCEPT.
pub(super) fn measure_baselines(measure: &mut Measurement) -> Result<()> {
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
    Ok(())
}

/// The settings that differ between the workload and its alias, [`super::launch_command`].
pub(super) struct LaunchSettings {
    pub(super) warm_up_secs: u64,
    /// Whether frameworks reconnect after a leader change instead of failing the run.
    pub(super) allow_reconnect: bool,
}

/// Runs the load frameworks and samples their throughput. Returns `None` if interrupted.
pub(super) async fn measure_launches(
    measure: &mut Measurement,
    cluster: &BenchCluster,
    settings: LaunchSettings,
) -> Result<Option<Throughput>> {
    let (pace, counts) = (
        Arc::new(LaunchRateLimit::default()),
        Arc::new(LoadCounters::default()),
    );
    let (mut masters, mut role) = (cluster.context.clone(), "*");
    if let Some(token) = &cluster.team_token {
        (masters.credentials, role) = (Some(token.clone()), TEAM);
    }
    let mut frameworks = JoinSet::new();
    for index in 0..measure.number("frameworks") {
        let limits = LoadLimits {
            max_active_tasks: measure.number("alive"),
            ..LoadLimits::from_parameters(&measure.values)
        };
        let name = format!("load-{index}");
        let transport = measure.values.text("transport");
        let connections = measure.number("connections") as usize;
        let mut client = FrameworkClient::subscribe_with_connections(
            &masters,
            transport,
            connections,
            &name,
            role,
        )
        .await?;
        client.allow_reconnect = settings.allow_reconnect;
        frameworks.spawn(load::run_load_framework(
            client,
            name,
            limits,
            pace.clone(),
            counts.clone(),
        ));
    }
    let options = SamplingOptions {
        rate_metric: LAUNCH_RATE,
        warm_up_secs: settings.warm_up_secs,
        record_cpu: true,
    };
    measure.begin_phase(LAUNCH_RATE, settings.warm_up_secs + measure.repeats);
    let totals = sample_throughput(measure, cluster, &counts, &mut frameworks, options).await?;
    cluster.measure_memory(measure, MASTER_MEMORY)?;
    frameworks.shutdown().await;
    Ok(totals)
}

/// Options of [`sample_throughput`].
pub(super) struct SamplingOptions<'a> {
    pub(super) rate_metric: &'a str,
    pub(super) warm_up_secs: u64,
    pub(super) record_cpu: bool,
}

/// Launches and CPU time in one interval.
pub(super) struct Throughput {
    pub(super) seconds: f64,
    /// Acknowledged TASK_RUNNING updates.
    pub(super) running: u64,
    pub(super) tasks_per_accept: f64,
    /// CPU time of the busiest master; `None` for external masters.
    pub(super) leader_cpu_secs: Option<f64>,
    pub(super) masters_cpu_secs: f64,
    pub(super) harness_cpu_secs: f64,
}

/// All counters at one point in time.
#[derive(Clone)]
pub(super) struct CounterSample {
    at: Instant,
    running: u64,
    launched: u64,
    accepts: u64,
    master_cpu: Vec<Duration>,
    harness_cpu: Duration,
}

impl CounterSample {
    pub(super) fn take(cluster: &BenchCluster, counts: &LoadCounters) -> Result<CounterSample> {
        Ok(CounterSample {
            at: Instant::now(),
            running: counts.running.load(Ordering::Relaxed),
            launched: counts.launched.load(Ordering::Relaxed),
            accepts: counts.accepts.load(Ordering::Relaxed),
            master_cpu: cluster.master_cpu_times()?,
            harness_cpu: cpu::process_cpu_time(std::process::id())?,
        })
    }

    pub(super) fn since(&self, before: &CounterSample) -> Throughput {
        let masters = self.master_cpu.iter().zip(&before.master_cpu);
        let master_cpu = masters.map(|(after, before)| *after - *before);
        let accepts = (self.accepts - before.accepts).max(1);
        let harness_cpu = self.harness_cpu.saturating_sub(before.harness_cpu);
        Throughput {
            seconds: (self.at - before.at).as_secs_f64(),
            running: self.running - before.running,
            tasks_per_accept: (self.launched - before.launched) as f64 / accepts as f64,
            leader_cpu_secs: master_cpu.clone().max().map(|it| it.as_secs_f64()),
            masters_cpu_secs: master_cpu.sum::<Duration>().as_secs_f64(),
            harness_cpu_secs: harness_cpu.as_secs_f64(),
        }
    }
}

/// Samples the launch rate once per second. Returns the totals after the warm-up, or `None` if the
/// run was interrupted.
pub(super) async fn sample_throughput(
    measure: &mut Measurement,
    cluster: &BenchCluster,
    counts: &LoadCounters,
    frameworks: &mut JoinSet<Result<()>>,
    options: SamplingOptions<'_>,
) -> Result<Option<Throughput>> {
    let mut before = CounterSample::take(cluster, counts)?;
    let mut first = before.clone();
    for second in 0..options.warm_up_secs + measure.repeats {
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            Some(result) = frameworks.join_next() => {
                result??;
                bail!("a framework exited during the measurement");
            }
        }
        let now = CounterSample::take(cluster, counts)?;
        if second < options.warm_up_secs {
            first = now.clone();
        } else {
            let (metric, sample) = (options.rate_metric, now.since(&before));
            let running = sample.running as f64;
            measure.record_sample(metric, MetricUnit::PerSecond, running / sample.seconds);
            measure.record_count(metric, "tasks an ACCEPT", sample.tasks_per_accept);
            measure.record_count(metric, "bytes a task", load::task_bytes() as f64);
            if options.record_cpu && running > 0.0 {
                let mut record = |name, secs: f64| {
                    measure.record_sample(name, MetricUnit::Seconds, secs / running)
                };
                if let Some(leader_cpu_secs) = sample.leader_cpu_secs {
                    record(LEADER_CPU, leader_cpu_secs);
                    record(MASTERS_CPU, sample.masters_cpu_secs);
                }
                record(HARNESS_CPU, sample.harness_cpu_secs);
            }
        }
        before = now;
        if !measure.finish_step() {
            return Ok(None);
        }
    }
    let failed = counts.failed.load(Ordering::Relaxed);
    if failed > 0 {
        measure.add_note(format!("{failed} tasks reported an unexpected state"));
    }
    Ok(Some(before.since(&first)))
}
