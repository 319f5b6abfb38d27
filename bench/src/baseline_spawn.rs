//! Baseline for task launches: spawns processes and containers directly, without an agent, to
//! measure what the host can do.

use crate::baseline_isolated::SandboxRoot;
use anyhow::{Context, Result, bail};
use bollard::{
    Docker,
    models::{ContainerCreateBody, HostConfig},
    query_parameters::{
        CreateContainerOptionsBuilder, InspectImageOptions, RemoveContainerOptionsBuilder,
        StartContainerOptions, WaitContainerOptions,
    },
};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::{
    process::{Command, Stdio},
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// The kind of task to spawn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SpawnKind {
    /// A process that exits immediately.
    True,
    /// A process that sleeps for one second.
    Sleep,
    /// A container of this image that exits immediately.
    Docker(String),
}

impl SpawnKind {
    /// Returns the shell command.
    pub(crate) fn command(&self) -> &'static str {
        match self {
            SpawnKind::True | SpawnKind::Docker(_) => "true",
            SpawnKind::Sleep => "sleep 1",
        }
    }
}

/// Spawns `count` tasks, at most `max_concurrency` at a time, and returns the time until all have
/// exited.
pub(crate) async fn run(kind: &SpawnKind, count: u64, max_concurrency: u64) -> Result<Duration> {
    match kind {
        // More concurrency would only queue for a CPU.
        SpawnKind::True => {
            spawn_processes(kind.command(), count, max_concurrency.min(cpu_count()?))
        }
        SpawnKind::Sleep => spawn_processes(kind.command(), count, max_concurrency),
        SpawnKind::Docker(image) => run_containers(image, count, max_concurrency).await,
    }
}

fn spawn_processes(command: &str, count: u64, concurrency: u64) -> Result<Duration> {
    repeat_in_parallel(count, concurrency, || {
        let mut shell = Command::new("/bin/sh");
        let status = shell.args(["-c", command]).stdin(Stdio::null()).status()?;
        if !status.success() {
            bail!("{command:?} failed with {status}");
        }
        Ok(())
    })
}

/// Runs `true` `count` times [in isolation](crate::baseline_isolated) and returns the elapsed time.
pub(crate) fn run_isolated(
    sandboxes: &SandboxRoot,
    count: u64,
    max_concurrency: u64,
) -> Result<Duration> {
    // Use twice the CPU count, because a run often waits for the kernel to tear down a namespace.
    repeat_in_parallel(count, max_concurrency.min(2 * cpu_count()?), || {
        sandboxes.run()
    })
}

fn cpu_count() -> Result<u64> {
    Ok(std::thread::available_parallelism()?.get() as u64)
}

/// Calls `action` `count` times on `concurrency` threads and returns the elapsed time.
fn repeat_in_parallel(
    count: u64,
    concurrency: u64,
    action: impl Fn() -> Result<()> + Sync,
) -> Result<Duration> {
    let next = AtomicU64::new(0);
    let started_at = Instant::now();
    let worker = || -> Result<()> {
        while next.fetch_add(1, Ordering::Relaxed) < count {
            action()?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..concurrency).map(|_| scope.spawn(worker)).collect();
        for thread in threads {
            let joined = thread.join();
            joined.unwrap_or_else(|_| bail!("a spawner thread panicked"))?;
        }
        anyhow::Ok(())
    })?;
    Ok(started_at.elapsed())
}

async fn run_containers(image: &str, count: u64, concurrency: u64) -> Result<Duration> {
    let docker =
        Docker::connect_with_unix("/var/run/docker.sock", 120, bollard::API_DEFAULT_VERSION)?;
    let inspected = docker
        .inspect_image(image, None::<InspectImageOptions>)
        .await;
    inspected.with_context(|| {
        format!("cannot inspect the image {image}; check that Docker is running and has the image")
    })?;
    let started_at = Instant::now();
    stream::iter((0..count).map(Ok))
        .try_for_each_concurrent(concurrency as usize, |number| {
            run_container(&docker, image, number)
        })
        .await?;
    Ok(started_at.elapsed())
}

async fn run_container(docker: &Docker, image: &str, number: u64) -> Result<()> {
    let name = format!("tepui-bench-{}-{number}", std::process::id());
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        cmd: Some(vec!["true".into()]),
        host_config: Some(HostConfig {
            network_mode: Some("host".into()),
            ..Default::default()
        }),
        ..Default::default()
    };
    let options = CreateContainerOptionsBuilder::default().name(&name).build();
    docker.create_container(Some(options), body).await?;
    docker
        .start_container(&name, None::<StartContainerOptions>)
        .await?;
    let mut exits = docker.wait_container(&name, None::<WaitContainerOptions>);
    exits
        .next()
        .await
        .context("the Docker engine did not report the container's exit status")??;
    let force = RemoveContainerOptionsBuilder::default().force(true).build();
    docker.remove_container(&name, Some(force)).await?;
    Ok(())
}
