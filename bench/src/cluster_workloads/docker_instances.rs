//! `docker-instances`: the time until a service's Docker containers run, against the engine alone.

use super::{
    cluster, containers::LabeledContainers, marathon::MarathonBenchClient, wait::wait_for,
};
use crate::{
    cluster::{LocalMasters, start_agent, start_marathon},
    docker::{self, DEFAULT_IMAGE},
    harness::{
        measurement::Measurement,
        parameters::{number, text},
        workload::{GoalStatistic, NO_LIMIT, Workload, goal},
    },
};
use anyhow::Result;
use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const SERVICE: &str = "POST until all instances run";
const ENGINE: &str = "parallel create and start";

const AGENT_FLAGS: &[&str] = &[
    "--containerizers=docker",
    "--docker_remove_delay=0secs",
    "--resources=cpus:64;mem:65536;disk:65536;ports:[31000-32000]",
];

pub(super) static WORKLOAD: Workload = Workload {
    name: "docker-instances",
    description: "a service starts Docker containers on one agent; the baseline sends as many \
         create and start calls to the same engine, all at once",
    parameters: &[
        number("instances", 20, 1, 200, "containers per sample"),
        text(
            "image",
            "image with `sleep`; must already be present in the engine (default tepui-test:1)",
        ),
    ],
    size: Some("instances"),
    sizes: &[],
    repeats: 5,
    goals: &[goal(
        SERVICE,
        GoalStatistic::MedianRatio(ENGINE),
        NO_LIMIT,
        1.1,
    )],
    estimate_memory: |values| (400 << 20) + values.number("instances") * (15 << 20),
    run: |measure| cluster::block_on(run(measure)),
};

/// The containers of one sample, and the two ways to start them.
struct Containers<'a> {
    labeled: &'a LabeledContainers,
    marathon: MarathonBenchClient,
    image: String,
    count: u64,
}

async fn run(measure: &mut Measurement) -> Result<()> {
    let image = match measure.values.text("image") {
        "" => DEFAULT_IMAGE,
        image => image,
    }
    .to_owned();
    let label_value = format!("instances-{}", std::process::id());
    let labeled = LabeledContainers::connect(&image, &label_value).await?;
    let outcome = compare(measure, &labeled, image).await;
    // After an error or Ctrl-C, the containers outlive the agent.
    labeled.remove_all().await?;
    outcome
}

async fn compare(
    measure: &mut Measurement,
    labeled: &LabeledContainers,
    image: String,
) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let masters = LocalMasters::start(dir.path(), 1).await?;
    let _agent = start_agent(dir.path(), masters.addresses()[0], AGENT_FLAGS).await?;
    let context = cluster::local_context(masters.addresses());
    let marathon = start_marathon(dir.path(), &context, &[]).await?;
    let containers = Containers {
        labeled,
        marathon: MarathonBenchClient::for_process(&marathon)?,
        image,
        count: measure.number("instances"),
    };
    containers.marathon.wait_for_leader().await?;
    // Warm-up, which also waits for the agent to register.
    containers.start_as_service().await?;
    measure.begin_phase(SERVICE, measure.repeats);
    for _ in 0..measure.repeats {
        measure.record_duration(ENGINE, containers.start_directly().await?);
        measure.record_duration(SERVICE, containers.start_as_service().await?);
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(ENGINE);
    Ok(())
}

impl Containers<'_> {
    /// Returns the time until the engine has started all containers, and removes them.
    async fn start_directly(&self) -> Result<Duration> {
        let names: Vec<String> = (0..self.count as usize).map(docker::bare_name).collect();
        let engine = &self.labeled.docker;
        let start = |name| docker::create_and_start(engine, &self.image, name);
        let started_at = Instant::now();
        let started = join_all(names.iter().map(|name| start(name))).await;
        let elapsed = started_at.elapsed();
        let removed = join_all(names.iter().map(|it| docker::remove(engine, it))).await;
        started.into_iter().chain(removed).collect::<Result<()>>()?;
        Ok(elapsed)
    }

    /// Returns the time until the scheduler reports all instances as running, and removes them.
    async fn start_as_service(&self) -> Result<Duration> {
        let app = json!({
            "id": "/docker", "args": ["sleep", "1000"], "cpus": 0.1, "mem": 32,
            "instances": self.count, "portDefinitions": [], "taskKillGracePeriodSeconds": 0,
            "container": {
                "type": "DOCKER",
                "docker": {
                    "image": self.image,
                    "parameters": [{ "key": "label", "value": self.labeled.label }],
                },
            },
        });
        let marathon = &self.marathon;
        let events = marathon.subscribe_events().await?;
        let started_at = Instant::now();
        marathon.request(Method::POST, "/v2/apps", &app).await?;
        let running = events.wait_for_running(self.count).await;
        let elapsed = started_at.elapsed();

        let path = "/v2/apps/docker?force=true";
        marathon.request(Method::DELETE, path, &Value::Null).await?;
        marathon.wait_for_deployments().await?;
        let are_removed = async || self.labeled.are_removed().await;
        wait_for("the agent to remove its containers", are_removed).await?;
        running.map(|_| elapsed)
    }
}
