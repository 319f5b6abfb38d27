//! `archiving`: the CPU time that an archive adds for each index of an array.

use super::{cluster, wait::wait_for};
use crate::{
    cluster::{LocalMasters, binary_path, start_agent, start_chronos},
    cpu,
    harness::{
        measurement::Measurement,
        parameters::number,
        workload::{GoalStatistic, NO_LIMIT, Workload, goal},
    },
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt as _, process::Command, time::Duration};

const WITH: &str = "CPU time for an index with an archive";
const WITHOUT: &str = "CPU time for an index without one";
const AGENT_FLAGS: [&str; 2] = [
    "--resources=cpus:16;mem:16384;disk:1000000",
    "--containerizers=process",
];

pub(super) static WORKLOAD: Workload = Workload {
    name: "archiving",
    description: "the servers' CPU time for each index of an array with an archive, against none",
    parameters: &[number("indexes", 1000, 1, 100_000, "tasks of the array")],
    size: None,
    sizes: &[],
    repeats: 5,
    goals: &[goal(
        WITH,
        GoalStatistic::MedianRatio(WITHOUT),
        NO_LIMIT,
        1.15,
    )],
    estimate_memory: |_| 1 << 30,
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    tepui_tls::install_crypto();
    let indexes = measure.number("indexes");
    measure.begin_phase(WITH, measure.repeats);
    for _ in 0..measure.repeats {
        for (name, has_archive) in [(WITHOUT, false), (WITH, true)] {
            let total = cpu_time_of_array(indexes, has_archive).await?;
            measure.record_duration(name, total.div_f64(indexes as f64));
        }
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(WITHOUT);
    Ok(())
}

async fn cpu_time_of_array(indexes: u64, has_archive: bool) -> Result<Duration> {
    let temporary = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let dir = temporary.path();
    fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
    let masters = LocalMasters::start(dir, 1).await?;
    let master = masters.addresses()[0];
    let agent = start_agent(dir, master, &AGENT_FLAGS).await?;
    let chronos = start_chronos(dir, &cluster::local_context(masters.addresses())).await?;
    let tepui = |arguments: &[&str]| {
        let mut command = Command::new(binary_path("tepui")?);
        command.args([&format!("--master={master}"), "--yes", "--json"]);
        let output = command.args(arguments).output()?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(serde_json::from_slice::<Value>(&output.stdout)?)
    };
    wait_for("the job scheduler", async || {
        Ok(tepui(&["job", "list"]).is_ok())
    })
    .await?;
    if has_archive {
        let archive = dir.join("archive");
        fs::create_dir(&archive)?;
        tepui(&["archive", "set", &archive.to_string_lossy()])?;
    }
    let job = json!({
        "name": "sweep", "schedule": "manual", "command": "echo done; echo 42 >result", "cpus": 1, "mem": 32, "disk": 1,
        "array": {"count": indexes}, "outputs": ["result"],
    });
    let file = dir.join("sweep.json");
    fs::write(&file, job.to_string())?;
    tepui(&["job", "apply", "-f", &file.to_string_lossy()])?;

    let servers = Vec::from_iter(masters.ids().chain([agent.id(), chronos.id()]));
    let used = || {
        servers
            .iter()
            .map(|pid| cpu::process_cpu_time(*pid))
            .sum::<Result<Duration>>()
    };
    let before = used()?;
    tepui(&["job", "run", "sweep", "--wait"])?;
    let metrics = format!("http://{}/metrics/snapshot", agent.address);
    wait_for("the uploads", async || {
        let snapshot: Value = serde_json::from_str(&reqwest::get(&metrics).await?.text().await?)?;
        Ok(snapshot["tepui/archive/unsent_outputs"] == 0.0)
    })
    .await?;
    Ok(used()? - before)
}
