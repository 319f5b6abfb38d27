//! `docker`: the agent's overhead on top of the Docker engine's create and start.
//!
//! Direct launches and launches through the agent alternate on the same engine, so that variations
//! in its performance affect both equally.

use super::cluster::block_on;
use crate::{
    cluster, cpu,
    docker::{DEFAULT_IMAGE, DEFAULT_SOCKET, bare_name, connect, create_and_start, remove},
    harness::{measurement::Measurement, parameters::text, result::MetricUnit, workload::Workload},
};
use anyhow::{Context, Result, bail};
use bollard::Docker;
use std::time::{Duration, Instant};
use tepui_scheduler_api::{Driver, Event, Events, Session, task, v1};

pub(super) const DIRECT: &str = "direct create and start";
pub(super) const VIA_AGENT: &str = "ACCEPT to TASK_RUNNING";
pub(super) const IDLE_MEMORY: &str = "idle agent memory";
pub(super) const TASK_MEMORY: &str = "agent memory per task";

pub(super) static WORKLOAD: Workload = Workload {
    name: "docker",
    description: "launches Docker tasks one at a time; the baseline sends create and start to the \
         same engine",
    parameters: &[
        text(
            "image",
            "image with `sleep`; must already be present in the engine (default tepui-test:1)",
        ),
        text(
            "docker_socket",
            "path of the engine's socket (default /var/run/docker.sock)",
        ),
    ],
    size: None,
    sizes: &[],
    repeats: 20,
    goals: &[],
    estimate_memory: |_| 700 << 20,
    run: |measure| block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let text_or = |name: &str, default: &str| match measure.values.text(name) {
        "" => default.to_owned(),
        given => given.to_owned(),
    };
    let image = text_or("image", DEFAULT_IMAGE);
    let socket = text_or("docker_socket", DEFAULT_SOCKET);
    let docker = connect(&socket, &image).await?;
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let masters = cluster::LocalMasters::start(dir.path(), 1).await?;
    let master = masters.addresses()[0];
    let flags = [
        "--containerizers=docker",
        &format!("--docker_socket={socket}"),
        "--resources=cpus:64;mem:65536;disk:65536;ports:[31000-32000]",
    ];
    let agent = cluster::start_agent(dir.path(), master, &flags).await?;
    let idle_memory = cpu::private_memory(agent.id())?;
    let session = Session::start(tepui_scheduler_api::Options::new(
        [master.to_string()],
        task::framework("root", "bench-docker"),
    ))?;
    let Session { driver, mut events } = session;

    measure.begin_phase("launches", measure.repeats);
    let mut launches = 0;
    for index in 0..measure.repeats as usize {
        measure.record_duration(DIRECT, launch_direct(&docker, &image, index).await?);
        let via_agent =
            launch_via_agent(&driver, &mut events, Some(task::docker(&image)), index).await?;
        measure.record_duration(VIA_AGENT, via_agent);
        launches += 1;
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(DIRECT);
    let per_task = cpu::private_memory(agent.id())?.saturating_sub(idle_memory) / launches;
    measure.record_sample(IDLE_MEMORY, MetricUnit::Bytes, idle_memory as f64);
    measure.record_sample(TASK_MEMORY, MetricUnit::Bytes, per_task as f64);
    driver.teardown().await?;
    wait_for_container_removal(&docker).await
}

async fn launch_direct(docker: &Docker, image: &str, index: usize) -> Result<Duration> {
    let name = bare_name(index);
    let started = Instant::now();
    create_and_start(docker, image, &name).await?;
    let elapsed = started.elapsed();
    remove(docker, &name).await?;
    Ok(elapsed)
}

/// Returns the time from ACCEPT to the TASK_RUNNING update, as observed by the framework.
pub(super) async fn launch_via_agent(
    driver: &Driver,
    events: &mut Events,
    container: Option<v1::ContainerInfo>,
    index: usize,
) -> Result<Duration> {
    let id = format!("bench-{index}");
    let mut accepted_at = None;
    while let Some(event) = events.next().await {
        match event? {
            Event::Offers(offers) => {
                for offer in offers {
                    if accepted_at.is_some() {
                        driver.decline(offer.id, Some(Duration::ZERO)).await?;
                        continue;
                    }
                    let is_docker = container.as_ref().is_some_and(|it| it.docker.is_some());
                    let argv0 = (!is_docker).then(|| "sleep".to_owned());
                    let command = v1::CommandInfo {
                        shell: Some(false),
                        value: Some("sleep".into()),
                        arguments: argv0.into_iter().chain(["1000".into()]).collect(),
                        ..Default::default()
                    };
                    let mut task = task::task(&id, &offer, 0.1, 32.0, command);
                    task.container.clone_from(&container);
                    accepted_at = Some(Instant::now());
                    // No filter: the unused resources must be offered again for the next launch.
                    let filters = v1::Filters {
                        refuse_seconds: Some(0.0),
                    };
                    driver.launch(&offer, vec![task], Some(filters)).await?;
                }
            }
            Event::Update(status) if status.task_id.value == id => {
                if status.state() == v1::TaskState::TaskRunning {
                    let accepted_at =
                        accepted_at.context("received TASK_RUNNING before accepting an offer")?;
                    return Ok(accepted_at.elapsed());
                }
                if task::is_terminal(status.state()) {
                    bail!(
                        "task {id} terminated: {:?} {:?}",
                        status.state(),
                        status.message
                    );
                }
            }
            _ => {}
        }
    }
    bail!("the scheduler session ended unexpectedly")
}

/// Waits up to 60 s for the agent to remove the containers that this run started.
pub(super) async fn wait_for_container_removal(docker: &Docker) -> Result<()> {
    let started = Instant::now();
    loop {
        let running = docker
            .list_containers(None::<bollard::query_parameters::ListContainersOptions>)
            .await?;
        let mesos_containers = running.iter().filter(|container| {
            let names = container.names.iter().flatten();
            names.clone().any(|name| name.starts_with("/mesos-"))
        });
        if mesos_containers.count() == 0 || started.elapsed() > Duration::from_secs(60) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
