//! `images`: an image that the agent runs itself, beside a process task and the Docker engine.

use super::{
    cluster::block_on,
    docker_launch::{launch_via_agent, wait_for_container_removal},
};
use crate::{
    cluster, cpu,
    docker::{DEFAULT_IMAGE, DEFAULT_SOCKET, connect},
    harness::{measurement::Measurement, parameters::text, result::MetricUnit, workload::Workload},
};
use anyhow::{Result, ensure};
use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};
use tepui_scheduler_api::{Options, Session, task, v1};
use tepui_test_support::server::ServerProcess;

const PROCESS: &str = "start of a process";
const ENGINE_PULL: &str = "docker pull";
const PULL_ROUNDS: usize = 3;

pub(super) static WORKLOAD: Workload = Workload {
    name: "images",
    description: "launches an image with --image_runtime=native, in turn with a process task and \
         a Docker task",
    parameters: &[text(
        "pull",
        "image with `sleep` in a registry, for cold pulls; the engine must not have its layers",
    )],
    size: None,
    sizes: &[],
    repeats: 20,
    goals: &[],
    estimate_memory: |_| 700 << 20,
    run: |measure| block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    measure_starts(measure).await?;
    let image = measure.values.text("pull").to_owned();
    if !image.is_empty() {
        let is_absent = docker(&["image", "inspect", &image]).is_err();
        ensure!(
            is_absent,
            "pull: remove {image} from the Docker engine first"
        );
        for _ in 0..PULL_ROUNDS {
            measure_pulls(measure, &image).await?;
        }
    }
    Ok(())
}

async fn measure_starts(measure: &mut Measurement) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let archives = save_image(dir.path())?;
    let mut rig = Rig::start(dir.path(), &archives).await?;
    rig.launch(Some(native(DEFAULT_IMAGE))).await?;
    let before = rig.memory()?;
    for _ in 0..measure.repeats {
        rig.launch(Some(native(DEFAULT_IMAGE))).await?;
    }
    let each = rig.memory()?.saturating_sub(before) as f64 / measure.repeats as f64;
    measure.record_sample("agent and shim memory per image", MetricUnit::Bytes, each);
    measure.begin_phase("launches", measure.repeats);
    for _ in 0..measure.repeats {
        for (name, container) in [
            (
                "start through the engine",
                Some(task::docker(DEFAULT_IMAGE)),
            ),
            (PROCESS, None),
            ("start of a stored image", Some(native(DEFAULT_IMAGE))),
        ] {
            // The engine goes on working after a start, which would slow down the next launch.
            tokio::time::sleep(Duration::from_millis(200)).await;
            measure.record_duration(name, rig.launch(container).await?);
        }
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(PROCESS);
    rig.session.driver.teardown().await?;
    wait_for_container_removal(&connect(DEFAULT_SOCKET, DEFAULT_IMAGE).await?).await
}

async fn measure_pulls(measure: &mut Measurement, image: &str) -> Result<()> {
    let started = Instant::now();
    docker(&["pull", image])?;
    measure.record_duration(ENGINE_PULL, started.elapsed());
    measure.mark_as_baseline(ENGINE_PULL);
    docker(&["rmi", image])?;
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let mut rig = Rig::start(dir.path(), "").await?;
    measure.record_duration("pull and start", rig.launch(Some(native(image))).await?);
    Ok(rig.session.driver.teardown().await?)
}

/// Saves the test image in `dir`, and returns the value of `--docker_registry` that finds it.
pub(super) fn save_image(dir: &Path) -> Result<String> {
    let archives = dir.display().to_string();
    docker(&[
        "save",
        "-o",
        &format!("{archives}/{DEFAULT_IMAGE}.tar"),
        DEFAULT_IMAGE,
    ])?;
    Ok(archives)
}

fn docker(arguments: &[&str]) -> Result<()> {
    let output = Command::new("docker").args(arguments).output()?;
    ensure!(output.status.success(), "docker {arguments:?}: {output:?}");
    Ok(())
}

fn native(name: &str) -> v1::ContainerInfo {
    let mut container = v1::ContainerInfo::default();
    container.set_type(v1::container_info::Type::Mesos);
    let image = container
        .mesos
        .get_or_insert_default()
        .image
        .get_or_insert_default();
    image.set_type(v1::image::Type::Docker);
    image.docker.get_or_insert_default().name = name.into();
    container
}

/// A framework, and an agent with an empty store.
struct Rig {
    session: Session,
    agent: ServerProcess,
    _masters: cluster::LocalMasters,
    launches: usize,
}

impl Rig {
    async fn start(dir: &Path, registry: &str) -> Result<Rig> {
        let masters = cluster::LocalMasters::start(dir, 1).await?;
        let master = masters.addresses()[0].to_string();
        let flags = [
            "--containerizers=docker,process",
            "--image_runtime=native",
            &format!("--docker_registry={registry}"),
            "--resources=cpus:64;mem:65536;disk:65536",
        ];
        Ok(Rig {
            agent: cluster::start_agent(dir, &master, &flags).await?,
            session: Session::start(Options::new(
                [master],
                task::framework("root", "bench-images"),
            ))?,
            _masters: masters,
            launches: 0,
        })
    }

    async fn launch(&mut self, container: Option<v1::ContainerInfo>) -> Result<Duration> {
        self.launches += 1;
        let Session { driver, events } = &mut self.session;
        launch_via_agent(driver, events, container, self.launches).await
    }

    /// Returns the private memory of the agent and its shims.
    fn memory(&self) -> Result<u64> {
        let mut pids = cpu::descendants(self.agent.id())?;
        pids.retain(|it| {
            std::fs::read(format!("/proc/{it}/comm")).is_ok_and(|it| it == b"tepui-shim\n")
        });
        pids.into_iter()
            .chain([self.agent.id()])
            .map(cpu::private_memory)
            .sum()
    }
}
