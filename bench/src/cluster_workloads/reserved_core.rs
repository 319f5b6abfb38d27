//! `reserved-core`: how much of its speed a task with one reserved core keeps beside busy tasks.

use super::{cluster, wait::wait_for};
use crate::{
    cluster::{LocalMasters, binary_path, start_agent},
    harness::{
        measurement::Measurement,
        parameters::{WorkloadParameter, number},
        workload::{GoalStatistic, NO_LIMIT, Workload, goal},
    },
};
use anyhow::{Result, ensure};
use std::{
    fs,
    net::SocketAddr,
    process::{Command, Stdio},
    time::Duration,
};

const ALONE: &str = "alone";
const RESERVED: &str = "cores: 1 beside busy tasks";
const SHARED: &str = "cpus: 1 beside busy tasks";
/// The CPUs are overstated, so that the busy tasks fit on any host.
const AGENT_FLAGS: [&str; 3] = [
    "--resources=cpus:2000;mem:200000",
    "--containerizers=process",
    "--pin_cores",
];
/// Computes for about a second, and prints how many nanoseconds that took.
const WORK: &str = "start=$(date +%s%N); awk 'BEGIN { for (i = 0; i < 3e7; i++) sum += i }'; \
                    echo $(($(date +%s%N) - start))";

const PARAMETERS: &[WorkloadParameter] = &[number("busy", 8, 1, 1000, "tasks that compute")];

pub(super) static WORKLOAD: Workload = Workload {
    name: "reserved-core",
    description: "how long a task with a reserved core computes beside busy tasks, against an idle host",
    parameters: PARAMETERS,
    size: Some("busy"),
    sizes: &[8],
    repeats: 5,
    goals: &[goal(
        RESERVED,
        GoalStatistic::MedianRatio(ALONE),
        NO_LIMIT,
        1.0 / 0.9,
    )],
    estimate_memory: |_| 1 << 30,
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let temporary = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let dir = temporary.path();
    let masters = LocalMasters::start(dir, 1).await?;
    let master = masters.addresses()[0];
    let _agent = start_agent(dir, master, &AGENT_FLAGS).await?;
    let count = measure.number("busy");
    measure.begin_phase(RESERVED, measure.repeats);
    for _ in 0..measure.repeats {
        measure.record_duration(ALONE, time_work(master, "--cpus=1")?);
        // Each busy task puts a file here, and computes until that is gone.
        let marks = tempfile::tempdir_in(dir)?;
        let spin = r#"mark=$(mktemp -p "$0"); while [ -e "$mark" ]; do :; done"#;
        let mut busy = shell_task(master, &["--cpus=1", &format!("--instances={count}")], spin)?;
        let mut busy = busy.arg(marks.path()).stderr(Stdio::null()).spawn()?;
        wait_for("the busy tasks", async || {
            Ok(fs::read_dir(&marks)?.count() as u64 == count)
        })
        .await?;
        measure.record_duration(RESERVED, time_work(master, "--cores=1")?);
        measure.record_duration(SHARED, time_work(master, "--cpus=1")?);
        marks.close()?;
        busy.wait()?;
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(ALONE);
    Ok(())
}

fn shell_task(master: SocketAddr, options: &[&str], script: &str) -> Result<Command> {
    let mut command = Command::new(binary_path("tepui")?);
    command.args([&format!("--master={master}"), "run"]);
    command.args(options).args(["--", "sh", "-c", script]);
    Ok(command)
}

fn time_work(master: SocketAddr, resources: &str) -> Result<Duration> {
    let output = shell_task(master, &[resources], WORK)?.output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{errors}");
    let nanoseconds = String::from_utf8(output.stdout)?.trim().parse()?;
    Ok(Duration::from_nanos(nanoseconds))
}
