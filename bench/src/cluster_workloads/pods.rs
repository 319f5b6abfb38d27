//! `pods`: the memory that a pod needs beyond its tasks, and the latency of `tepui exec`.

use super::{cluster, marathon::MarathonBenchClient};
use crate::{
    cluster::{LocalMasters, ServerProcess, binary_path, start_agent, start_marathon},
    cpu,
    harness::{
        measurement::Measurement,
        parameters::{WorkloadParameter, number, text},
        result::MetricUnit,
        workload::{ALL_SIZES, GoalStatistic, PerformanceGoal, Workload},
    },
};
use anyhow::{Context, Result, ensure};
use procfs::Current;
use reqwest::Method;
use serde_json::{Value, json};
use std::{
    process::{Command, Stdio},
    time::{Duration, Instant},
};

const DOCKER_EXEC: &str = "docker exec";
const EXEC_IN_DOCKER: &str = "tepui exec, Docker task";
const EXEC_IN_PROCESS: &str = "tepui exec, process task";
const EXEC_OVERHEAD: &str = "tepui exec beyond docker exec";
const TASKS_MEMORY: &str = "host memory for two separate tasks";
const POD_MEMORY: &str = "host memory for a pod of two tasks";
const POD_OVERHEAD: &str = "host memory for a pod beyond its tasks";
const SERVERS_OVERHEAD: &str = "of that, in master, scheduler and agent";

const IMAGE: &str = "tepui-test:1";
const RESOURCES: &str = "--resources=cpus:1000;mem:1000000;disk:1000000;ports:[31000-32000]";

/// Time for the kernel to free the namespaces and cgroups of ended tasks, which it does lazily.
const SETTLE_TIME: Duration = Duration::from_secs(3);

const PARAMETERS: &[WorkloadParameter] = &[
    number("pods", 200, 1, 2_000, "pods of two tasks per sample"),
    number("execs", 100, 0, 10_000, "commands run in each kind of task"),
    text("network", "network of the pods (default: the host's)"),
    text("cni_config_dir", "the agent's --network_cni_config_dir"),
    text(
        "image",
        "image of each pod's second container (default: none)",
    ),
];

const fn goal(metric: &'static str, limit: f64) -> PerformanceGoal {
    PerformanceGoal {
        metric,
        statistic: GoalStatistic::Median,
        must: limit,
        aim: limit,
        sizes: ALL_SIZES,
    }
}

pub(super) static WORKLOAD: Workload = Workload {
    name: "pods",
    description: "`tepui exec TASK -- true` against `docker exec`, and the memory of pods against \
         the same tasks as apps, on a real agent",
    parameters: PARAMETERS,
    size: Some("pods"),
    sizes: &[],
    repeats: 3,
    goals: &[goal(EXEC_OVERHEAD, 0.020), goal(POD_OVERHEAD, 300e3)],
    estimate_memory: |values| (400 << 20) + values.number("pods") * (4 << 20),
    run: |measure| cluster::block_on(run(measure)),
};

/// A master, a scheduler and an agent.
struct PodCluster {
    client: MarathonBenchClient,
    marathon: ServerProcess,
    agent: ServerProcess,
    masters: LocalMasters,
    _dir: tempfile::TempDir,
}

async fn run(measure: &mut Measurement) -> Result<()> {
    if measure.number("execs") > 0 {
        let cluster = PodCluster::start(measure).await?;
        let measured = measure_exec(measure, &cluster).await;
        cluster.destroy_services().await?;
        measured?;
    }
    let count = measure.number("pods");
    let image = Some(measure.values.text("image").to_owned()).filter(|it| !it.is_empty());
    let networks = match measure.values.text("network") {
        "" => json!([{ "mode": "host" }]),
        name => json!([{ "mode": "container", "name": name }]),
    };
    let apps = [
        app("/first", count, None),
        app("/second", count, image.as_deref()),
    ];
    let apps = apps.map(|it| ("/v2/apps", it));
    let pod = [("/v2/pods", pod(count, &networks, image.as_deref()))];
    measure.begin_phase(POD_OVERHEAD, measure.repeats);
    for _ in 0..measure.repeats {
        let separate = memory_growth(measure, &apps)
            .await?
            .map(|it| it / count as f64);
        let grouped = memory_growth(measure, &pod)
            .await?
            .map(|it| it / count as f64);
        for (name, bytes) in [
            (TASKS_MEMORY, separate[0]),
            (POD_MEMORY, grouped[0]),
            (POD_OVERHEAD, (grouped[0] - separate[0]).max(0.0)),
            (SERVERS_OVERHEAD, (grouped[1] - separate[1]).max(0.0)),
        ] {
            measure.record_sample(name, MetricUnit::Bytes, bytes);
        }
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(TASKS_MEMORY);
    Ok(())
}

fn app(id: &str, instances: u64, image: Option<&str>) -> Value {
    let container = image.map(|it| json!({ "type": "MESOS", "docker": { "image": it } }));
    json!({
        "id": id, "cmd": "sleep 1000", "cpus": 0.1, "mem": 32, "instances": instances,
        "portDefinitions": [], "container": container,
    })
}

fn pod(instances: u64, networks: &Value, image: Option<&str>) -> Value {
    let container = |name: &str, image: Option<&str>| {
        json!({
            "name": name,
            "resources": { "cpus": 0.1, "mem": 32 },
            "exec": { "command": { "shell": "sleep 1000" } },
            "image": image.map(|it| json!({ "kind": "DOCKER", "id": it })),
        })
    };
    json!({
        "id": "/pod",
        "scaling": { "kind": "fixed", "instances": instances },
        "networks": networks,
        "containers": [container("first", None), container("second", image)],
    })
}

/// Deploys services on a new cluster. Returns by how many bytes the memory of the whole host grew,
/// and that of the servers.
async fn memory_growth(measure: &Measurement, services: &[(&str, Value)]) -> Result<[f64; 2]> {
    let cluster = PodCluster::start(measure).await?;
    let before = cluster.memory().await?;
    let after = async {
        for (path, definition) in services {
            cluster.deploy(path, definition).await?;
        }
        cluster.memory().await
    };
    let after = after.await;
    cluster.destroy_services().await?;
    let after = after?;
    Ok([0, 1].map(|it| after[it] as f64 - before[it] as f64))
}

/// Alternates between the three commands, so that they see the same load on the host.
async fn measure_exec(measure: &mut Measurement, cluster: &PodCluster) -> Result<()> {
    let label = format!("tepui-bench-exec={}", std::process::id());
    let mut docker_app = app("/docker", 1, None);
    let docker = json!({ "image": IMAGE, "parameters": [{ "key": "label", "value": label }] });
    docker_app["container"] = json!({ "type": "DOCKER", "docker": docker });
    let mut commands = Vec::new();
    for definition in [docker_app, app("/process", 1, None)] {
        cluster.deploy("/v2/apps", &definition).await?;
        let path = format!("/v2/apps{}/tasks", definition["id"].as_str().context("id")?);
        let tasks = cluster
            .client
            .request(Method::GET, &path, &Value::Null)
            .await?;
        let tasks: Value = serde_json::from_slice(&tasks)?;
        let task = tasks["tasks"][0]["id"]
            .as_str()
            .context("the app has no task")?;
        let mut command = Command::new(binary_path("tepui")?);
        command.arg(format!("--master={}", cluster.masters.addresses()[0]));
        command.args(["exec", task, "--", "true"]);
        commands.push(command);
    }
    let filter = format!("--filter=label={label}");
    let container = Command::new("docker")
        .args(["ps", "-q", &filter])
        .output()?
        .stdout;
    let mut docker_exec = Command::new("docker");
    docker_exec.args(["exec", String::from_utf8(container)?.trim(), "true"]);
    let rounds = measure.number("execs");
    measure.begin_phase(EXEC_IN_DOCKER, rounds);
    for _ in 0..rounds {
        let (baseline, in_docker) = (time(&mut docker_exec)?, time(&mut commands[0])?);
        measure.record_duration(DOCKER_EXEC, baseline);
        measure.record_duration(EXEC_IN_DOCKER, in_docker);
        measure.record_duration(EXEC_IN_PROCESS, time(&mut commands[1])?);
        measure.record_duration(EXEC_OVERHEAD, in_docker.saturating_sub(baseline));
        ensure!(measure.finish_step(), "interrupted");
    }
    measure.mark_as_baseline(DOCKER_EXEC);
    Ok(())
}

fn time(command: &mut Command) -> Result<Duration> {
    let start = Instant::now();
    let output = command.stdin(Stdio::null()).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {stderr}");
    Ok(start.elapsed())
}

impl PodCluster {
    async fn start(measure: &Measurement) -> Result<PodCluster> {
        let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
        let masters = LocalMasters::start(dir.path(), 1).await?;
        let networks = Some(measure.values.text("cni_config_dir")).filter(|it| !it.is_empty());
        let networks = networks.map(|it| format!("--network_cni_config_dir={it}"));
        let mut flags = vec![RESOURCES, "--docker_remove_delay=0secs"];
        flags.extend(networks.as_deref());
        let agent = start_agent(dir.path(), masters.addresses()[0], &flags).await?;
        let context = cluster::local_context(masters.addresses());
        let marathon = start_marathon(dir.path(), &context, &[]).await?;
        let client = MarathonBenchClient::for_process(&marathon)?;
        client.wait_for_leader().await?;
        Ok(PodCluster {
            client,
            marathon,
            agent,
            masters,
            _dir: dir,
        })
    }

    async fn deploy(&self, path: &str, definition: &Value) -> Result<()> {
        self.client.request(Method::POST, path, definition).await?;
        self.client.wait_for_deployments().await
    }

    /// Stops all tasks, which would otherwise outlive the agent.
    async fn destroy_services(&self) -> Result<()> {
        let path = "/v2/groups?force=true";
        self.client
            .request(Method::DELETE, path, &Value::Null)
            .await?;
        self.client.wait_for_deployments().await?;
        tokio::time::sleep(SETTLE_TIME).await;
        Ok(())
    }

    /// Returns the host's memory that cannot be reclaimed, which includes what the kernel needs for
    /// namespaces, and the private memory of the servers.
    async fn memory(&self) -> Result<[u64; 2]> {
        tokio::time::sleep(SETTLE_TIME).await;
        let host = procfs::Meminfo::current()?;
        let kernel = [
            host.s_unreclaim,
            host.kernel_stack,
            host.page_tables,
            host.per_cpu,
        ];
        let parts = kernel.into_iter().chain([host.anon_pages, host.shmem]);
        let servers = self
            .masters
            .ids()
            .chain([self.marathon.id(), self.agent.id()]);
        let servers = servers.map(cpu::private_memory).sum::<Result<u64>>()?;
        Ok([parts.flatten().sum(), servers])
    }
}
