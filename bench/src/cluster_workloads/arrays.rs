//! `arrays`: job runs with many tasks.

use super::{
    cluster::{self, BenchCluster, MASTER, MASTERS},
    external::find_program,
    jobs::{ChronosBenchClient, ChronosPair},
    parts,
    wait::{wait_for, wait_until},
};
use crate::{
    cluster::{LocalMasters, start_agent},
    cpu,
    harness::{
        measurement::Measurement,
        parameters::{number, text},
        result::MetricUnit,
        workload::{
            GoalStatistic::{Median, MedianRatio},
            Workload, goal,
        },
    },
    noop_agent::{AgentProfile, TaskLifetime},
};
use anyhow::{Context as _, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use std::{
    ffi::OsStr,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

const PARTS: [&str; 4] = ["million", "slurm", "hyperqueue", "gang"];
const ACCEPT: &str = "a million indexes accepted";
const ACCEPT_ONE: &str = "a job of one task accepted";
const MEMORY: &str = "memory of a million waiting indexes";
const ARRAY: &str = "an array of real tasks";
const SLURM: &str = "the same array on Slurm";
const CHUNKED: &str = "a long array in chunks";
const UNCHUNKED: &str = "the long array without chunks";
const HYPERQUEUE: &str = "the long array on HyperQueue";
const GANG: &str = "room to a running gang";
const UNGANGED: &str = "room to as many independent tasks";
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) static WORKLOAD: Workload = Workload {
    name: "arrays",
    description: "job runs with many tasks: a million waiting indexes, real tasks beside Slurm and \
         HyperQueue, and a gang that waits for room",
    parameters: &[
        text(
            "parts",
            "comma-separated: million, slurm, hyperqueue, gang (default all)",
        ),
        number(
            "tasks",
            1_000,
            1,
            1_024,
            "tasks of the array and of the gang",
        ),
        number(
            "indexes",
            10_000,
            1,
            100_000,
            "indexes of the long array (hyperqueue)",
        ),
        number(
            "slots",
            32,
            1,
            1_024,
            "real tasks at a time (slurm, hyperqueue)",
        ),
        cluster::agents(5_000),
        MASTERS,
        MASTER,
    ],
    size: None,
    sizes: &[],
    repeats: 3,
    goals: &[
        goal(ACCEPT, Median, 1.0, 0.1),
        goal(ARRAY, MedianRatio(SLURM), 0.1, 0.1),
        goal(CHUNKED, MedianRatio(HYPERQUEUE), 1.0 / 1.5, 1.0 / 1.5),
        goal(GANG, Median, 1.0, 1.0),
    ],
    estimate_memory: |values| cluster::estimate_memory(values, 10 * values.number("agents")),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    ensure!(
        measure.values.text("master").is_empty(),
        "master: this workload starts its own clusters"
    );
    let selected = parts::select(&PARTS, measure.values.text("parts"))?;
    parts::run(measure, &selected, async |measure, part| match part {
        "million" => million(measure).await,
        "slurm" => beside_slurm(measure).await,
        "hyperqueue" => beside_hyperqueue(measure).await,
        _ => gang(measure).await,
    })
    .await
}

/// Returns a job that runs at once. `kind` is `array` or `gang`.
fn job(name: &str, kind: &str, count: u64, cpus: f64) -> Value {
    json!({"name": name, "command": "true", "cpus": cpus, "mem": 32, "disk": 1, kind: {"count": count}})
}

/// Waits until the job's run has the status, and returns the run.
pub(super) async fn await_status(
    client: &ChronosBenchClient,
    name: &str,
    status: &str,
) -> Result<Value> {
    let (path, mut run) = (format!("job/{name}/runs"), Value::Null);
    wait_until(name, POLL_INTERVAL, async || {
        run = client.request(Method::GET, &path, None).await?.1[0].clone();
        Ok(run["status"] == status)
    })
    .await?;
    Ok(run)
}

async fn million(measure: &mut Measurement) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let masters = LocalMasters::start(dir.path(), measure.number("masters") as usize).await?;
    let schedulers = ChronosPair::start(&cluster::local_context(masters.addresses())).await?;
    let (client, memory) = (schedulers.leader(), || {
        cpu::private_memory(schedulers.processes[0].id())
    });
    for round in 0..measure.repeats {
        let mut before = 0;
        for (metric, count) in [(ACCEPT_ONE, 1), (ACCEPT, 1_000_000)] {
            before = memory()?;
            let (name, start) = (format!("{count}-{round}"), Instant::now());
            client.post(job(&name, "array", count, 1.0)).await?;
            await_status(&client, &name, "waiting").await?;
            measure.record_duration(metric, start.elapsed());
        }
        measure.record_sample(
            MEMORY,
            MetricUnit::Bytes,
            memory()?.saturating_sub(before) as f64,
        );
    }
    measure.mark_as_baseline(ACCEPT_ONE);
    Ok(())
}

async fn beside_slurm(measure: &mut Measurement) -> Result<()> {
    for program in ["slurmctld", "slurmd", "sbatch", "munged"] {
        find_program(program)?;
    }
    let (tasks, slots) = (measure.number("tasks"), measure.number("slots"));
    measure.begin_phase(ARRAY, measure.repeats);
    for _ in 0..measure.repeats {
        let masters = measure.number("masters") as usize;
        measure.record_duration(ARRAY, real_array(masters, tasks, slots, "off").await?);
        measure.record_duration(SLURM, slurm_array(tasks, slots)?);
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(SLURM);
    Ok(())
}

async fn beside_hyperqueue(measure: &mut Measurement) -> Result<()> {
    let python = find_program("python3")?;
    let (indexes, slots) = (measure.number("indexes"), measure.number("slots"));
    let masters = measure.number("masters") as usize;
    measure.begin_phase(CHUNKED, measure.repeats);
    for _ in 0..measure.repeats {
        measure.record_duration(HYPERQUEUE, hyperqueue_array(&python, indexes, slots)?);
        for (metric, chunk) in [(CHUNKED, "auto"), (UNCHUNKED, "off")] {
            measure.record_duration(metric, real_array(masters, indexes, slots, chunk).await?);
        }
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(HYPERQUEUE);
    Ok(())
}

async fn real_array(masters: usize, tasks: u64, slots: u64, chunk: &str) -> Result<Duration> {
    let dir = tempfile::tempdir()?;
    let masters = LocalMasters::start(dir.path(), masters).await?;
    let context = cluster::local_context(masters.addresses());
    let resources = format!("--resources=cpus:{slots};mem:65536;disk:65536");
    let flags = ["--containerizers=process", &resources];
    let _agent = start_agent(dir.path(), &context.master, &flags).await?;
    let schedulers = ChronosPair::start(&context).await?;
    let (client, mut start) = (schedulers.leader(), Instant::now());
    // The first run waits for the agent.
    for (name, count) in [("first", 1), ("array", tasks)] {
        let mut job = job(name, "array", count, 1.0);
        job["array"]["chunk"] = chunk.into();
        start = Instant::now();
        client.post(job).await?;
        await_status(&client, name, "succeeded").await?;
    }
    Ok(start.elapsed())
}

fn slurm_array(tasks: u64, slots: u64) -> Result<Duration> {
    let args = [tasks.to_string(), slots.to_string()];
    time_peer(include_str!("slurm-array.sh"), args).context("Slurm, which needs root, failed")
}

fn hyperqueue_array(python: &Path, tasks: u64, slots: u64) -> Result<Duration> {
    let script =
        r#"ip link set lo up && ip address add 127.0.0.2/8 dev lo && hostname localhost && "$@""#;
    let program = include_str!("hyperqueue_array.py");
    let (tasks, slots) = (tasks.to_string(), slots.to_string());
    let args = [python.as_os_str()].into_iter();
    let args = args.chain(["-c", program, &tasks, &slots].map(OsStr::new));
    time_peer(script, args)
        .context("HyperQueue, which needs root and `pip install hyperqueue`, failed")
}

/// Runs a shell script that ends by printing nanoseconds. It gets an empty directory and namespaces of its own,
/// whose end stops its daemons.
fn time_peer(script: &str, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Result<Duration> {
    let dir = tempfile::tempdir()?;
    let output = Command::new("timeout")
        .args(
            "--signal=KILL 280 unshare --net --uts --pid --kill-child --mount-proc sh -c"
                .split(' '),
        )
        .args([script, "sh"])
        .args(args)
        .current_dir(dir.path())
        .output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{errors}");
    let last_line = str::from_utf8(&output.stdout)?.lines().last();
    Ok(Duration::from_nanos(last_line.unwrap_or_default().parse()?))
}

/// Every task takes a whole agent, and the cluster is full. Each run waits for the room of the one
/// before it, which is killed.
async fn gang(measure: &mut Measurement) -> Result<()> {
    let (agents, tasks) = (measure.number("agents"), measure.number("tasks"));
    ensure!(agents > tasks, "agents: must be more than tasks");
    let profile = AgentProfile::with_task_lifetime(TaskLifetime::Unlimited);
    let cluster = BenchCluster::start(measure, |_| profile).await?;
    let schedulers = ChronosPair::start(&cluster.context).await?;
    let (client, mut previous) = (schedulers.leader(), "first".to_owned());
    client
        .post(job("others", "array", agents - tasks, profile.cpus))
        .await?;
    client
        .post(job(&previous, "array", tasks, profile.cpus))
        .await?;
    wait_for("a full cluster", async || {
        Ok(cluster.started_tasks() == agents)
    })
    .await?;
    for round in 0..measure.repeats {
        for (metric, kind) in [(GANG, "gang"), (UNGANGED, "array")] {
            let (name, started) = (format!("{kind}-{round}"), cluster.started_tasks());
            client.post(job(&name, kind, tasks, profile.cpus)).await?;
            // The master holds room for what has waited two seconds.
            tokio::time::sleep(Duration::from_secs(3)).await;
            client
                .request(Method::DELETE, &format!("task/kill/{previous}"), None)
                .await?;
            wait_until(&name, POLL_INTERVAL, async || {
                Ok(cluster.started_tasks() >= started + tasks)
            })
            .await?;
            let running_at = jiff::Timestamp::now();
            let killed = await_status(&client, &previous, "killed").await?;
            let free_at = killed["state"]["over"]["at"]
                .as_str()
                .context("the run has no end")?;
            measure.record_duration(
                metric,
                running_at.duration_since(free_at.parse()?).try_into()?,
            );
            previous = name;
        }
    }
    measure.mark_as_baseline(UNGANGED);
    Ok(())
}
