//! `tepui-bench docker`: the agent's overhead on top of the Docker engine's create and start.
//!
//! Direct launches and launches through the agent alternate on the same engine, so that variations
//! in its performance affect both equally.

use crate::{baseline::median, cluster, cpu};
use anyhow::{Context, Result, bail};
use bollard::{
    Docker,
    models::{ContainerCreateBody, HostConfig},
    query_parameters::{
        CreateContainerOptionsBuilder, RemoveContainerOptionsBuilder, StartContainerOptions,
    },
};
use clap::builder::RangedU64ValueParser;
use indicatif::ProgressBar;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tepui_scheduler_api::{Driver, Event, Events, Session, task, v1};

/// The image that `scripts/test-image.sh` builds.
pub(crate) const DEFAULT_IMAGE: &str = "tepui-test:1";
pub(crate) const DEFAULT_SOCKET: &str = "/var/run/docker.sock";

/// Options of `tepui-bench docker`.
#[derive(Debug, clap::Args)]
pub(crate) struct DockerOptions {
    /// Number of launches per method (direct and through the agent)
    #[arg(long, default_value_t = 20, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    launches: usize,
    /// Image to run; it must already be present and contain `sleep`
    #[arg(long, default_value = DEFAULT_IMAGE)]
    image: String,
    /// Path of the Docker engine's socket
    #[arg(long, default_value = DEFAULT_SOCKET)]
    docker_socket: String,
}

/// Runs the benchmark and returns its JSON report.
pub(crate) async fn run(options: DockerOptions) -> Result<Value> {
    let docker = connect(&options.docker_socket, &options.image).await?;
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let masters = cluster::LocalMasters::start(dir.path(), 1).await?;
    let master = masters.addresses()[0];
    let flags = [
        "--containerizers=docker",
        "--resources=cpus:64;mem:65536;disk:65536;ports:[31000-32000]",
    ];
    let agent = cluster::start_agent(dir.path(), master, &flags).await?;
    let idle_memory = cpu::private_memory(agent.id())?;
    let session = Session::start(tepui_scheduler_api::Options::new(
        [master.to_string()],
        task::framework("root", "bench-docker"),
    ))?;
    let Session { driver, mut events } = session;

    let progress = ProgressBar::new(options.launches as u64);
    let (mut direct, mut via_agent) = (Vec::new(), Vec::new());
    for index in 0..options.launches {
        direct.push(launch_direct(&docker, &options.image, index).await?);
        via_agent.push(launch_via_agent(&driver, &mut events, &options.image, index).await?);
        progress.inc(1);
    }
    let loaded_memory = cpu::private_memory(agent.id())?;
    progress.finish_and_clear();
    driver.teardown().await?;
    wait_for_container_removal(&docker).await?;

    let (direct, via_agent) = (median(direct), median(via_agent));
    Ok(json!({
        "benchmark": "docker",
        "launches": options.launches,
        "bare_create_and_start_p50_ms": direct.as_secs_f64() * 1e3,
        "accept_to_running_p50_ms": via_agent.as_secs_f64() * 1e3,
        "added_p50_ms": (via_agent.as_secs_f64() - direct.as_secs_f64()) * 1e3,
        "rate_over_bare": direct.as_secs_f64() / via_agent.as_secs_f64(),
        "agent_private_memory_idle_bytes": idle_memory,
        "agent_private_memory_per_running_task_bytes":
            loaded_memory.saturating_sub(idle_memory) / options.launches as u64,
    }))
}

/// Connects to the engine and checks that it has the image.
pub(crate) async fn connect(socket: &str, image: &str) -> Result<Docker> {
    let connected = async {
        let docker = Docker::connect_with_unix(socket, 120, bollard::API_DEFAULT_VERSION)?;
        docker.negotiate_version().await
    };
    let docker = connected
        .await
        .context("cannot connect to the Docker engine; start one with scripts/docker.sh")?;
    docker.inspect_image(image).await.with_context(|| {
        format!("the Docker engine has no image {image}; build it with scripts/test-image.sh")
    })?;
    Ok(docker)
}

/// Fails unless the default engine runs and has the default image.
pub(crate) fn check_default_image() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async { connect(DEFAULT_SOCKET, DEFAULT_IMAGE).await.map(drop) })
}

/// Returns the name of a container that is started without an agent.
pub(crate) fn bare_name(index: usize) -> String {
    format!("tepui-bench-bare-{}-{index}", std::process::id())
}

/// Starts a container that sleeps, on the host's network.
pub(crate) async fn create_and_start(docker: &Docker, image: &str, name: &str) -> Result<()> {
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        cmd: Some(vec!["sleep".into(), "1000".into()]),
        host_config: Some(HostConfig {
            network_mode: Some("host".into()),
            ..Default::default()
        }),
        ..Default::default()
    };
    let options = CreateContainerOptionsBuilder::default().name(name).build();
    docker.create_container(Some(options), body).await?;
    let started = docker.start_container(name, None::<StartContainerOptions>);
    Ok(started.await?)
}

/// Kills and removes a container.
pub(crate) async fn remove(docker: &Docker, name: &str) -> Result<()> {
    let force = RemoveContainerOptionsBuilder::default().force(true).build();
    Ok(docker.remove_container(name, Some(force)).await?)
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
async fn launch_via_agent(
    driver: &Driver,
    events: &mut Events,
    image: &str,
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
                    let command = v1::CommandInfo {
                        shell: Some(false),
                        value: Some("sleep".into()),
                        arguments: vec!["1000".into()],
                        ..Default::default()
                    };
                    let mut task = task::task(&id, &offer, 0.1, 32.0, command);
                    task.container = Some(task::docker(image));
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
async fn wait_for_container_removal(docker: &Docker) -> Result<()> {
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
