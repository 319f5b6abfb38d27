//! Measures the time from killing the leader until a new service is committed.

use super::{
    scope::RunScope,
    system::{PairedMetric, SERVERS, SETTLE_TIME, System, TaskKind, send},
};
use crate::{
    cluster_workloads::wait::wait_for,
    harness::{interrupt, measurement::Measurement, result::MetricUnit},
};
use anyhow::{Result, anyhow, ensure};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

pub(super) const FAILOVER: PairedMetric = PairedMetric {
    tepui: "killed leader to next write, Tepui",
    nomad: "killed leader to next write, Nomad",
};

/// Time between two attempts to write.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(10);
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);

/// Takes all samples on one new cluster.
pub(super) async fn run<S: System>(measure: &mut Measurement) -> Result<()> {
    let rounds = measure.number("failovers");
    measure.begin_phase(FAILOVER.name::<S>(), rounds);
    RunScope::run(TaskKind::Process, async |scope| {
        let mut system = S::start(scope, TaskKind::Process).await?;
        for round in 0..rounds {
            tokio::time::sleep(SETTLE_TIME).await;
            let mut leader = 0;
            wait_for("all servers to follow a leader", async || {
                leader = system.stable_leader().await?;
                Ok(true)
            })
            .await?;
            let start = Instant::now();
            system.kill_server(leader)?;
            first_write(&system, leader, round).await?;
            FAILOVER.record::<S>(measure, MetricUnit::Seconds, start.elapsed().as_secs_f64());
            ensure!(measure.finish_step(), "interrupted");
            system.restart_server(leader).await?;
        }
        Ok(())
    })
    .await
}

/// Creates services without instances through the surviving servers until one request succeeds.
///
/// An attempt does not wait for earlier ones. Nomad holds a request while it has no leader and
/// retries it after a random pause, which would otherwise be added to its time.
async fn first_write(system: &impl System, killed: usize, round: u64) -> Result<()> {
    let start = Instant::now();
    let mut ticks = tokio::time::interval(ATTEMPT_INTERVAL);
    let mut attempts = JoinSet::new();
    let mut sent = 0;
    let mut last_error = anyhow!("no response");
    while start.elapsed() < FAILOVER_TIMEOUT {
        ensure!(!interrupt::is_requested(), "interrupted");
        tokio::select! {
            Some(outcome) = attempts.join_next() => match outcome? {
                Ok(_) => return Ok(()),
                Err(error) => last_error = error,
            },
            _ = ticks.tick() => {
                let survivor = (killed + 1 + sent % (SERVERS - 1)) % SERVERS;
                let name = format!("write-{round}-{sent}");
                attempts.spawn(send(system.create_service(survivor, &name, 0)));
                sent += 1;
            }
        }
    }
    Err(last_error.context(format!("no write succeeded within {FAILOVER_TIMEOUT:?}")))
}
