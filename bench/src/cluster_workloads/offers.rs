//! `offers`: offer throughput to frameworks that decline every offer.

use super::{
    client::{FrameworkClient, FrameworkEvent, TRANSPORTS},
    cluster::{self, BenchCluster, MASTER, MASTERS},
};
use crate::{
    cpu,
    harness::{
        measurement::Measurement, parameters::number, result::MetricUnit, workload::Workload,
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

pub(super) static WORKLOAD: Workload = Workload {
    name: "offers",
    description: "frameworks decline every offer immediately and receive it again; measures offers \
         decoded per second for each transport",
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
    goals: &[],
    estimate_memory: |values| cluster::estimate_memory(values, 0),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let cluster = BenchCluster::start(measure, |_| {
        AgentProfile::with_task_lifetime(TaskLifetime::Immediate)
    })
    .await?;
    let selected = measure.values.text("transport").to_owned();
    for transport in TRANSPORTS
        .iter()
        .filter(|it| selected == "all" || selected == **it)
    {
        if !measure_transport(measure, &cluster, transport).await? {
            break;
        }
    }
    Ok(())
}

async fn measure_transport(
    measure: &mut Measurement,
    cluster: &BenchCluster,
    transport: &str,
) -> Result<bool> {
    let offers = Arc::new(AtomicU64::new(0));
    let mut frameworks = JoinSet::new();
    for index in 0..measure.number("frameworks") {
        let name = format!("offers-{index}");
        let client = FrameworkClient::subscribe(&cluster.context, transport, &name, "*").await?;
        frameworks.spawn(decline_all_offers(client, offers.clone()));
    }
    let metric = format!("offers by {transport}");
    measure.begin_phase(&metric, measure.repeats + 1);
    let mut outcome: Result<bool> = Ok(true);
    let mut before = (0, Vec::new(), Duration::ZERO);
    for second in 0..=measure.repeats {
        let now = (
            offers.load(Ordering::Relaxed),
            cluster.master_cpu_times()?,
            cpu::process_cpu_time(std::process::id())?,
        );
        // The first second is warm-up.
        if second > 0 {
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
        }
        before = now;
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            Some(it) = frameworks.join_next() => {
                outcome = it?.map(|()| false);
                break;
            }
        }
        if !measure.finish_step() {
            outcome = Ok(false);
            break;
        }
    }
    frameworks.shutdown().await;
    outcome
}

async fn decline_all_offers(mut client: FrameworkClient, count: Arc<AtomicU64>) -> Result<()> {
    loop {
        if let FrameworkEvent::Offers(offers) = client.next().await? {
            count.fetch_add(offers.len() as u64, Ordering::Relaxed);
            let ids = offers.into_iter().map(|it| it.id).collect();
            client.calls.decline(ids, 0.0).await?;
        }
    }
}
