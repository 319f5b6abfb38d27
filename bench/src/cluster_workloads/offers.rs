//! `offers`: offer throughput to frameworks that decline every offer.

use super::{
    client::{FrameworkClient, FrameworkEvent, TRANSPORTS},
    cluster::{self, BenchCluster, MASTER, MASTERS},
};
use crate::{
    cpu,
    harness::{
        measurement::Measurement,
        parameters::number,
        result::MetricUnit,
        workload::{GoalStatistic, NO_LIMIT, Workload, goal},
    },
    noop_agent::{AgentProfile, TaskLifetime},
};
use anyhow::Result;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::task::JoinSet;

/// Samples of one transport before the next has its turn. Short turns spread changes in the host's
/// load over all transports.
const SAMPLES_PER_TURN: u64 = 2;
/// Time from subscribing to the first sample of a turn.
const WARM_UP: Duration = Duration::from_millis(500);
const SAMPLE_TIME: Duration = Duration::from_secs(1);

pub(super) static WORKLOAD: Workload = Workload {
    name: "offers",
    description: "frameworks decline every offer immediately and receive it again; measures offers \
         decoded per second, with the transports taking turns",
    parameters: &[
        cluster::agents(1_000),
        number(
            "frameworks",
            1,
            1,
            1_000,
            "number of frameworks, each with its own connection",
        ),
        cluster::transport(&["all", "grpc", "http", "json"]),
        MASTERS,
        MASTER,
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 10,
    goals: &[goal(
        "offers by json",
        GoalStatistic::MedianRatio("offers by http"),
        NO_LIMIT,
        0.6,
    )],
    estimate_memory: |values| cluster::estimate_memory(values, 0),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let cluster = BenchCluster::start(measure, |_| {
        AgentProfile::with_task_lifetime(TaskLifetime::Immediate)
    })
    .await?;
    let selected = measure.values.text("transport").to_owned();
    let (transports, samples_per_turn) = match selected.as_str() {
        "all" => (TRANSPORTS.to_vec(), SAMPLES_PER_TURN),
        transport => (vec![transport], measure.repeats),
    };
    measure.begin_phase("offers", measure.repeats * transports.len() as u64);
    let mut remaining = measure.repeats;
    while remaining > 0 {
        let samples = remaining.min(samples_per_turn);
        remaining -= samples;
        for transport in &transports {
            if !measure_turn(measure, &cluster, transport, samples).await? {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Subscribes the frameworks, records `samples` samples and disconnects. Returns `false` if the run
/// was interrupted.
async fn measure_turn(
    measure: &mut Measurement,
    cluster: &BenchCluster,
    transport: &str,
    samples: u64,
) -> Result<bool> {
    let offers = Arc::new(AtomicU64::new(0));
    let mut frameworks = JoinSet::new();
    for index in 0..measure.number("frameworks") {
        let name = format!("offers-{index}");
        let client = FrameworkClient::subscribe(&cluster.context, transport, &name, "*").await?;
        frameworks.spawn(decline_all_offers(client, offers.clone()));
    }
    let metric = format!("offers by {transport}");
    let mut outcome: Result<bool> = Ok(true);
    let mut before = (0, Vec::new(), Duration::ZERO);
    for sample in 0..=samples {
        tokio::select! {
            () = tokio::time::sleep(if sample == 0 { WARM_UP } else { SAMPLE_TIME }) => {}
            Some(it) = frameworks.join_next() => {
                outcome = it?.map(|()| false);
                break;
            }
        }
        let now = (
            offers.load(Ordering::Relaxed),
            cluster.master_cpu_times()?,
            cpu::process_cpu_time(std::process::id())?,
        );
        if sample > 0 {
            let count = now.0 - before.0;
            measure.record_sample(&metric, MetricUnit::PerSecond, count as f64);
            let per_offer = |used: Duration| used.as_secs_f64() * 1e6 / (count as f64).max(1.0);
            let busiest = now
                .1
                .iter()
                .zip(&before.1)
                .map(|(after, before)| *after - *before)
                .max();
            if let Some(busiest) = busiest {
                measure.record_count(
                    &metric,
                    "us of the leader's CPU an offer",
                    per_offer(busiest),
                );
            }
            let harness_cpu = now.2.saturating_sub(before.2);
            measure.record_count(
                &metric,
                "us of CPU of agents and frameworks an offer",
                per_offer(harness_cpu),
            );
            if !measure.finish_step() {
                outcome = Ok(false);
                break;
            }
        }
        before = now;
    }
    frameworks.shutdown().await;
    outcome
}

pub(super) async fn decline_all_offers(
    mut client: FrameworkClient,
    count: Arc<AtomicU64>,
) -> Result<()> {
    loop {
        if let FrameworkEvent::Offers(offers) = client.next().await? {
            count.fetch_add(offers.len() as u64, Ordering::Relaxed);
            let ids = offers.into_iter().map(|it| it.id).collect();
            client.calls.decline(ids, 0.0).await?;
        }
    }
}
