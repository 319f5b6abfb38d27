//! Measures the CPU time of a cluster that has no work.

use super::{
    scope::RunScope,
    system::{PairedMetric, System, TaskKind},
};
use crate::{
    cpu::CpuStopwatch,
    harness::{measurement::Measurement, result::MetricUnit},
};
use anyhow::{Result, ensure};
use std::time::Duration;

pub(super) const IDLE_CPU: PairedMetric = PairedMetric {
    tepui: "CPU of an idle second, Tepui",
    nomad: "CPU of an idle second, Nomad",
};

const SAMPLES: u64 = 5;
const SAMPLE_TIME: Duration = Duration::from_secs(5);

/// Takes all samples on one new cluster.
pub(super) async fn run<S: System>(measure: &mut Measurement) -> Result<()> {
    measure.begin_phase(IDLE_CPU.name::<S>(), SAMPLES);
    RunScope::run(TaskKind::Process, async |scope| {
        let _system = S::start(scope, TaskKind::Process).await?;
        tokio::time::sleep(SAMPLE_TIME).await;
        for _ in 0..SAMPLES {
            let processes = scope.processes()?;
            let watches = processes
                .iter()
                .map(|it| CpuStopwatch::start(it.pid as u32));
            let watches = watches.collect::<Result<Vec<_>>>()?;
            tokio::time::sleep(SAMPLE_TIME).await;
            let used = watches
                .iter()
                .map(CpuStopwatch::elapsed)
                .sum::<Result<Duration>>()?;
            IDLE_CPU.record::<S>(
                measure,
                MetricUnit::Seconds,
                used.div_duration_f64(SAMPLE_TIME),
            );
            ensure!(measure.finish_step(), "interrupted");
        }
        Ok(())
    })
    .await
}
