//! `job-fetch`: how long `tepui job fetch` takes, against `tar` over a socket.

use super::{cluster, wait::wait_for};
use crate::{
    cluster::{LocalMasters, binary_path, start_agent, start_chronos},
    harness::{
        measurement::Measurement,
        parameters::{WorkloadParameter, number},
        workload::{GoalStatistic, NO_LIMIT, Workload, goal},
    },
};
use anyhow::{Result, ensure};
use std::{
    fs,
    net::{TcpListener, TcpStream},
    os::{fd::OwnedFd, unix::fs::PermissionsExt as _},
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

const FETCH: &str = "tepui job fetch";
const TAR: &str = "tar over a socket";
const JOB: &str = "results";
const AGENT_FLAGS: [&str; 2] = [
    "--resources=cpus:4;mem:16384;disk:1000000",
    "--containerizers=process",
];

const PARAMETERS: &[WorkloadParameter] = &[
    number("indexes", 1000, 1, 10_000, "tasks of the array"),
    number(
        "files",
        1000,
        1,
        100_000,
        "files of 1 MiB, which the tasks share",
    ),
];

pub(super) static WORKLOAD: Workload = Workload {
    name: "job-fetch",
    description: "how long `tepui job fetch` takes for the files of an array, against `tar` over a socket",
    parameters: PARAMETERS,
    size: Some("indexes"),
    sizes: &[1, 1000],
    repeats: 5,
    goals: &[goal(FETCH, GoalStatistic::MedianRatio(TAR), NO_LIMIT, 2.0)],
    estimate_memory: |_| 1 << 30,
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let temporary = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let dir = temporary.path();
    fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
    let masters = LocalMasters::start(dir, 1).await?;
    let master = masters.addresses()[0];
    let _agent = start_agent(dir, master, &AGENT_FLAGS).await?;
    let _chronos = start_chronos(dir, &cluster::local_context(masters.addresses())).await?;
    let job_command = |arguments: &[&str]| {
        let mut command = Command::new(binary_path("tepui")?);
        command.args([&format!("--master={master}"), "--yes", "job"]);
        let output = command.args(arguments).output()?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    };
    wait_for("the job scheduler", async || {
        Ok(job_command(&["list"]).is_ok())
    })
    .await?;
    let indexes = measure.number("indexes");
    let megabytes = measure.number("files").div_ceil(indexes);
    let write = format!("head -c {megabytes}M /dev/urandom | split -b 1M -a 6");
    let array = format!("--array={indexes}");
    job_command(&["create", JOB, "--schedule=manual", &array, "--", &write])?;
    job_command(&["run", JOB, "--wait"])?;

    // `tar` gets the same files in the same folders.
    let (original, copy) = (dir.join("original"), dir.join("copy"));
    let fetch = |into: &Path| job_command(&["fetch", JOB, &into.to_string_lossy()]);
    fetch(&original)?;
    measure.begin_phase(FETCH, measure.repeats);
    for _ in 0..measure.repeats {
        measure.record_duration(FETCH, time_copy(&copy, fetch)?);
        measure.record_duration(
            TAR,
            time_copy(&copy, |into| tar_over_socket(&original, into))?,
        );
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(TAR);
    Ok(())
}

fn time_copy(into: &Path, copy: impl Fn(&Path) -> Result<()>) -> Result<Duration> {
    fs::create_dir(into)?;
    // The previous measurement's unwritten data must not count toward this one.
    rustix::fs::sync();
    let started = Instant::now();
    copy(into)?;
    let elapsed = started.elapsed();
    fs::remove_dir_all(into)?;
    Ok(elapsed)
}

fn tar_over_socket(from: &Path, into: &Path) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let sending = OwnedFd::from(TcpStream::connect(listener.local_addr()?)?);
    let receiving = OwnedFd::from(listener.accept()?.0);
    let tar = |dir: &Path, arguments: &[&str]| {
        let mut command = Command::new("tar");
        command.current_dir(dir).args(arguments);
        command
    };
    let mut sender = tar(from, &["-cf", "-", "."]).stdout(sending).spawn()?;
    let received = tar(into, &["-xf", "-"]).stdin(receiving).status();
    ensure!(
        sender.wait()?.success() && received?.success(),
        "tar failed"
    );
    Ok(())
}
