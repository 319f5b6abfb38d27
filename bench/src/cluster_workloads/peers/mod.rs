//! `peers`: the same work on Tepui and on a real Nomad, one after the other. Each measurement
//! starts its own cluster of three servers and one agent.

mod cgroups;
mod failover;
mod idle;
mod launch;
mod nomad;
mod nomad_config;
mod scope;
mod system;
mod tepui;

use super::{cluster, parts};
use crate::harness::{
    measurement::Measurement,
    parameters::{ParameterValues, number, text},
    workload::{GoalStatistic::MedianRatio, PerformanceGoal, Workload, goal},
};
use anyhow::{Result, ensure};
use nomad::Nomad;
use system::{PairedMetric, TaskKind};
use tepui::Tepui;

const PARTS: [&str; 4] = ["processes", "failover", "containers", "idle"];

/// Approximate memory of Nomad's servers and client.
const CLUSTER_BYTES: u64 = 1 << 30;
/// Approximate memory of Nomad's helper processes for one task.
const TASK_BYTES: u64 = 54_000_000;

const fn no_worse_than_nomad(metric: PairedMetric) -> PerformanceGoal {
    goal(metric.tepui, MedianRatio(metric.nomad), 1.0, 1.0)
}

pub(super) static WORKLOAD: Workload = Workload {
    name: "peers",
    description: "starts a service of processes, kills the leader, and starts a service of Docker \
         containers, on Tepui and on Nomad; needs root and `nomad`",
    parameters: &[
        text(
            "parts",
            "comma-separated: processes, failover, containers, idle (default all)",
        ),
        number("processes", 200, 1, 2_000, "instances that are processes"),
        number("containers", 20, 1, 200, "instances that are containers"),
        number("failovers", 5, 1, 100, "times that the leader is killed"),
    ],
    size: Some("processes"),
    sizes: &[],
    repeats: 1,
    goals: &[
        no_worse_than_nomad(launch::PROCESSES_RUNNING),
        no_worse_than_nomad(launch::PROPORTIONAL_MEMORY),
        no_worse_than_nomad(failover::FAILOVER),
        no_worse_than_nomad(launch::CONTAINERS_RUNNING),
        no_worse_than_nomad(launch::IMAGES_RUNNING),
        goal(
            idle::IDLE_CPU.tepui,
            MedianRatio(idle::IDLE_CPU.nomad),
            1.0,
            0.3,
        ),
    ],
    estimate_memory,
    run: |measure| cluster::block_on(run(measure)),
};

fn estimate_memory(values: &ParameterValues) -> u64 {
    // `run` reports an invalid list.
    let selected = parts::select(&PARTS, values.text("parts")).unwrap_or_default();
    let services = selected
        .into_iter()
        .filter(|it| matches!(*it, "processes" | "containers"));
    let tasks = services.map(|it| values.number(it)).max().unwrap_or(0);
    CLUSTER_BYTES + tasks * TASK_BYTES
}

/// Fails if the workload cannot run on this host.
pub(crate) fn check_host() -> Result<()> {
    nomad::find_nomad()?;
    ensure!(
        rustix::process::geteuid().is_root(),
        "peers must run as root, so that both systems can create cgroups"
    );
    ensure!(
        !nomad::is_running()?,
        "Nomad is already running on this host, and a second client would share its cgroups; stop \
         it first"
    );
    Ok(())
}

async fn run(measure: &mut Measurement) -> Result<()> {
    let selected = parts::select(&PARTS, measure.values.text("parts"))?;
    check_host()?;
    let outcome = parts::run(measure, &selected, async |measure, part| match part {
        "processes" => compare_launches(measure, TaskKind::Process, measure.number(part)).await,
        "containers" => compare_launches(measure, TaskKind::Docker, measure.number(part)).await,
        "idle" => {
            idle::run::<Tepui>(measure).await?;
            idle::run::<Nomad>(measure).await
        }
        _ => {
            failover::run::<Tepui>(measure).await?;
            failover::run::<Nomad>(measure).await
        }
    })
    .await;
    if let Some(version) = nomad::version() {
        measure.add_note(format!(
            "Nomad {version} with default timing. Both systems have three servers with synced \
             logs and one agent; Tepui also runs tepui-marathon."
        ));
    }
    outcome
}

async fn compare_launches(measure: &mut Measurement, kind: TaskKind, count: u64) -> Result<()> {
    let difference = match kind {
        TaskKind::Process => {
            "Nomad starts two helper processes for each process task (an executor and a log \
             monitor), and Tepui one (tepui-shim). Nomad's driver is raw_exec, which creates \
             cgroups; Tepui also creates PID and mount namespaces."
        }
        TaskKind::Docker | TaskKind::NativeImage => {
            "Nomad starts two helper processes for each container (a Docker logger and a log \
             monitor), and Tepui one (`tepui-shim relay`)."
        }
    };
    measure.add_note(difference.to_owned());
    for _ in 0..measure.repeats {
        if kind == TaskKind::Docker {
            launch::run::<Tepui>(measure, TaskKind::NativeImage, count).await?;
        }
        launch::run::<Tepui>(measure, kind, count).await?;
        launch::run::<Nomad>(measure, kind, count).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_estimate_follows_the_largest_selected_service() {
        let tasks = |arguments: &[&str]| {
            let arguments: Vec<String> = arguments.iter().map(|it| (*it).to_owned()).collect();
            let values = ParameterValues::parse(WORKLOAD.parameters, &arguments).unwrap();
            (estimate_memory(&values) - CLUSTER_BYTES) / TASK_BYTES
        };
        assert_eq!(tasks(&[]), 200);
        assert_eq!(tasks(&["processes=5"]), 20);
        assert_eq!(tasks(&["parts=containers"]), 20);
        assert_eq!(tasks(&["parts=failover"]), 0);
    }
}
