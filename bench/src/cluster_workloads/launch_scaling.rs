//! `flatness`: checks that launch throughput in a full cluster matches that in an empty one.

use super::{
    client::FrameworkClient,
    cluster::{self, BenchCluster, MASTER, MASTERS, TRANSPORT},
    launch::{SamplingOptions, WARM_UP_SECS, sample_throughput},
    load::{self, LaunchRateLimit, LoadCounters, LoadLimits},
};
use crate::{
    harness::{
        measurement::Measurement,
        parameters::number,
        result::MetricUnit,
        statistics::median,
        workload::{ALL_SIZES, GoalStatistic, NO_LIMIT, PerformanceGoal, Workload},
    },
    noop_agent::{AgentProfile, TaskLifetime},
};
use anyhow::{Result, bail};
use parking_lot::Mutex;
use std::{sync::Arc, time::Instant};
use tokio::task::JoinSet;

const RATE_MOSTLY_EMPTY: &str = "launches at 10 % full";
const RATE_MOSTLY_FULL: &str = "launches at 90 % full";

pub(super) static WORKLOAD: Workload = Workload {
    name: "flatness",
    description: "launch throughput with 10 % and with 90 % of the agents full of long-running tasks, \
         each in a separate cluster",
    parameters: &[
        cluster::agents(500),
        number(
            "tasks_per_agent",
            100,
            1,
            1_000,
            "long-running tasks on each full agent",
        ),
        cluster::tasks_per_accept("maximum tasks per ACCEPT of the load framework"),
        TRANSPORT,
        MASTERS,
        MASTER,
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 20,
    goals: &[PerformanceGoal {
        metric: RATE_MOSTLY_FULL,
        statistic: GoalStatistic::MedianRatio(RATE_MOSTLY_EMPTY),
        must: NO_LIMIT,
        aim: 0.9,
        sizes: ALL_SIZES,
    }],
    estimate_memory: |values| {
        let tasks = values.number("agents") * values.number("tasks_per_agent");
        cluster::estimate_memory(values, tasks + 50_000)
    },
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    if !measure.values.text("master").is_empty() {
        bail!("the flatness workload needs its own agents; remove the `master` parameter");
    }
    for (percent, metric) in [(10, RATE_MOSTLY_EMPTY), (90, RATE_MOSTLY_FULL)] {
        if !measure_at_fill_level(measure, percent, metric).await? {
            return Ok(());
        }
    }
    Ok(())
}

async fn measure_at_fill_level(
    measure: &mut Measurement,
    percent: u64,
    metric: &str,
) -> Result<bool> {
    let full_agents = (measure.number("agents") * percent / 100).max(1);
    let (cluster, filler) = start_filled_cluster(measure, full_agents).await?;
    let (pace, counts) = (
        Arc::new(LaunchRateLimit::default()),
        Arc::new(LoadCounters::default()),
    );
    let mut frameworks = JoinSet::new();
    frameworks.spawn(load::drain_events(filler));
    let transport = measure.values.text("transport");
    let client = FrameworkClient::subscribe(&cluster.context, transport, "load", "load").await?;
    let limits = LoadLimits::from_parameters(&measure.values);
    frameworks.spawn(load::run_load_framework(
        client,
        "load".into(),
        limits,
        pace,
        counts.clone(),
    ));
    let options = SamplingOptions {
        rate_metric: metric,
        warm_up_secs: WARM_UP_SECS,
        record_cpu: false,
    };
    measure.begin_phase(metric, measure.repeats);
    let totals = sample_throughput(measure, &cluster, &counts, &mut frameworks, options).await?;
    let tasks = full_agents * measure.number("tasks_per_agent");
    measure.record_count(metric, "tasks that stay", tasks as f64);
    frameworks.shutdown().await;
    Ok(totals.is_some())
}

/// Starts a cluster and fills its first `full_agents` agents. Also returns the framework that owns
/// those tasks.
pub(super) async fn start_filled_cluster(
    measure: &mut Measurement,
    full_agents: u64,
) -> Result<(BenchCluster, FrameworkClient)> {
    let kind = |index| {
        if index >= full_agents {
            AgentProfile::with_task_lifetime(TaskLifetime::Immediate)
        } else {
            AgentProfile::with_task_lifetime(TaskLifetime::Unlimited)
        }
    };
    let cluster = BenchCluster::start(measure, kind).await?;
    let per_agent = measure.number("tasks_per_agent");
    let client = FrameworkClient::subscribe(&cluster.context, "grpc", "filler", "filler").await?;
    measure.begin_phase("filling agents", full_agents * per_agent);
    let started_at = Instant::now();
    // Record a rate for each tenth of the tasks, to show which part was slow.
    let intervals = Mutex::new((Vec::new(), Instant::now()));
    let tenth = (full_agents * per_agent / 10).max(1);
    let progress = |running: u64| {
        measure.set_progress(running);
        if running.is_multiple_of(tenth) {
            let mut intervals = intervals.lock();
            let elapsed = intervals.1.elapsed().as_secs_f64();
            intervals.0.push(tenth as f64 / elapsed);
            intervals.1 = Instant::now();
        }
    };
    let client = load::fill_agents(
        client,
        full_agents,
        per_agent,
        &load::long_running_task(),
        progress,
    )
    .await?;
    let elapsed = started_at.elapsed();
    let rates = intervals.into_inner().0;
    let rate = median(&rates);
    if rate.is_finite() {
        let name = format!("launches while {full_agents} agents were filled");
        for interval_rate in rates {
            measure.record_sample(&name, MetricUnit::PerSecond, interval_rate);
        }
        measure.record_count(&name, "seconds", elapsed.as_secs_f64());
    }
    Ok((cluster, client))
}
