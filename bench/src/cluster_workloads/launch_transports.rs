//! `launch-transports`: the launch throughput of HTTP frameworks as a share of gRPC's.
//!
//! The transports take turns on one cluster, so that a change in the host's load affects them
//! alike.

use super::{
    client::FrameworkClient,
    cluster::{self, BenchCluster, MASTER, MASTERS},
    launch::{self, CounterSample, Throughput},
    load::{self, LoadCounters, LoadLimits},
};
use crate::harness::{
    measurement::Measurement,
    result::MetricUnit,
    workload::{GoalStatistic, NO_LIMIT, Workload, goal},
};
use anyhow::{Result, bail};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const GRPC_RATE: &str = "launches by gRPC";
const PROTOBUF_RATE: &str = "launches by HTTP with protobuf";
const JSON_RATE: &str = "launches by HTTP with JSON";

/// Each value of the `transport` parameter, with the names of its rate and CPU time metrics.
const TRANSPORTS: [(&str, &str, &str); 3] = [
    ("grpc", GRPC_RATE, "leader's CPU a launch, gRPC"),
    ("http", PROTOBUF_RATE, "leader's CPU a launch, protobuf"),
    ("json", JSON_RATE, "leader's CPU a launch, JSON"),
];

/// Time for the master to remove the previous framework, and for the next to reach its full rate.
const WARM_UP: Duration = Duration::from_millis(700);
const SAMPLE_DURATION: Duration = Duration::from_millis(1300);

pub(super) static WORKLOAD: Workload = Workload {
    name: "launch-transports",
    description: "the load of `launch` from one framework that uses gRPC, HTTP with protobuf and \
         HTTP with JSON in turn; a sample of all three takes six seconds",
    parameters: &[
        cluster::agents(1_000),
        cluster::tasks_per_accept("maximum tasks per ACCEPT"),
        launch::connections(16),
        MASTERS,
        MASTER,
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 5,
    goals: &[
        goal(
            PROTOBUF_RATE,
            GoalStatistic::MedianRatio(GRPC_RATE),
            NO_LIMIT,
            0.5,
        ),
        goal(
            JSON_RATE,
            GoalStatistic::MedianRatio(GRPC_RATE),
            NO_LIMIT,
            0.5,
        ),
    ],
    estimate_memory: |values| cluster::estimate_memory(values, 200_000),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let cluster = BenchCluster::start(measure, launch::profile).await?;
    measure.begin_phase("launches", measure.repeats * TRANSPORTS.len() as u64);
    for round in 0..measure.repeats {
        for (transport, rate_metric, cpu_metric) in TRANSPORTS {
            let sample = sample_transport(measure, &cluster, transport, round).await?;
            let running = sample.running as f64;
            measure.record_sample(rate_metric, MetricUnit::PerSecond, running / sample.seconds);
            if let Some(cpu_secs) = sample.leader_cpu_secs.filter(|_| running > 0.0) {
                measure.record_sample(cpu_metric, MetricUnit::Seconds, cpu_secs / running);
            }
            if !measure.finish_step() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Runs a new framework for one sample. It has no failover timeout, so the master removes it and
/// its tasks when it disconnects at the end.
async fn sample_transport(
    measure: &mut Measurement,
    cluster: &BenchCluster,
    transport: &str,
    round: u64,
) -> Result<Throughput> {
    let name = format!("{transport}-{round}");
    let (masters, connections) = (&cluster.context, measure.number("connections") as usize);
    let client =
        FrameworkClient::subscribe_with_connections(masters, transport, connections, &name, "*")
            .await?;
    let limits = LoadLimits::from_parameters(&measure.values);
    let counts = Arc::new(LoadCounters::default());
    // A set aborts its tasks when it is dropped.
    let mut framework = tokio::task::JoinSet::new();
    framework.spawn(load::run_load_framework(
        client,
        name,
        limits,
        Arc::default(),
        counts.clone(),
    ));
    let mut sample_after = async |duration| {
        tokio::select! {
            () = tokio::time::sleep(duration) => CounterSample::take(cluster, &counts),
            Some(result) = framework.join_next() => {
                result??;
                bail!("the framework exited during the measurement");
            }
        }
    };
    let before = sample_after(WARM_UP).await?;
    let after = sample_after(SAMPLE_DURATION).await?;
    let failed = counts.failed.load(Ordering::Relaxed);
    if failed > 0 {
        measure.add_note(format!(
            "{failed} tasks of {transport} reported an unexpected state"
        ));
    }
    Ok(after.since(&before))
}
