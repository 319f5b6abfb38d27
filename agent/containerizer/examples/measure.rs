//! Benchmarks process tasks: latency from `launch` to `Started`, tasks per second, and
//! memory per shim.
//!
//! `cargo run --release -p tepui-containerizer --example measure -- <path of tepui-shim>`

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};
use tepui_containerizer::{
    ContainerEvent, ContainerSpec, Containerizer, ContainerizerConfig, ContainerizerKind,
    ProcessConfig, ResourceAmounts, ownership_label, sandbox,
};
use tepui_model::wire;
use tokio::sync::mpsc;

const LATENCY_ROUNDS: usize = 300;
const RATE_TASKS: usize = 2000;
/// Number of tasks in flight while throughput is measured.
const RATE_CONCURRENCY: usize = 16;
const SLEEPING_TASKS: usize = 50;

#[tokio::main]
async fn main() {
    let shim = std::env::args()
        .nth(1)
        .map_or("tepui-shim".into(), PathBuf::from);
    for namespaces in [true, false] {
        for cgroups in [true, false] {
            println!("namespaces {namespaces}, cgroups {cgroups}:");
            measure(&shim, namespaces, cgroups).await;
        }
    }
}

async fn measure(shim: &std::path::Path, namespaces: bool, cgroups: bool) {
    let work_dir = tempfile::tempdir().expect("a temporary directory");
    let owner = ownership_label::for_work_dir(work_dir.path()).expect("owner");
    let mut config = ContainerizerConfig::new(work_dir.path().join("containers"), owner);
    config.docker = None;
    let mut process = ProcessConfig {
        shim: shim.to_owned(),
        cgroups_root: "tepui-measure".into(),
        namespaces,
        ..ProcessConfig::default()
    };
    if !cgroups {
        process.cgroups_hierarchy = None;
    }
    config.process = Some(process);
    let (sender, mut events) = mpsc::channel(256);
    let containerizer = Containerizer::new(config, sender).await.expect("start");
    let spec = |id: String, command: &str| ContainerSpec {
        sandbox: sandbox::path(work_dir.path(), "S0", "F0", &id, &id),
        container_id: id,
        framework_id: "F0".into(),
        executor_id: "t".into(),
        task_id: "t".into(),
        kind: ContainerizerKind::Process,
        command: wire::CommandInfo {
            value: Some(command.into()),
            ..Default::default()
        },
        container: None,
        amounts: ResourceAmounts {
            cpus: 0.1,
            mem: 32.0,
            ..ResourceAmounts::default()
        },
        user: None,
        environment: Vec::new(),
        volumes: Vec::new(),
        kill_grace: Duration::from_secs(3),
        max_completion_time: None,
        health_check: None,
        probes: Vec::new(),
        check: None,
        labels: Vec::new(),
        last_output: 0,
        parent: None,
        has_image_members: false,
        open_stdin: false,
        volume_gids: Vec::new(),
        docker_options: None,
        first_id: None,
        host_dirs: Vec::new(),
        result: None,
    };

    let (mut started, mut exited) = (Vec::new(), Vec::new());
    for round in 0..LATENCY_ROUNDS {
        let spec = spec(format!("l{round}"), "true");
        let id = spec.container_id.clone();
        let start_time = Instant::now();
        containerizer.launch(spec).await.expect("launch");
        loop {
            match events.recv().await.expect("an event") {
                ContainerEvent::StartedContainer { .. } => started.push(start_time.elapsed()),
                ContainerEvent::Exited { .. } => break,
                other => panic!("{other:?}"),
            }
        }
        exited.push(start_time.elapsed());
        containerizer.remove(&id).await.expect("remove");
    }
    print_percentiles("launch to Started", &mut started);
    print_percentiles("launch to Exited of `true`", &mut exited);

    let start_time = Instant::now();
    let (mut next, mut done) = (0, 0);
    while done < RATE_TASKS {
        while next < RATE_TASKS && next - done < RATE_CONCURRENCY {
            let spec = spec(format!("r{next}"), "true");
            containerizer.launch(spec).await.expect("launch");
            next += 1;
        }
        if let ContainerEvent::Exited { container_id, .. } = events.recv().await.expect("an event")
        {
            done += 1;
            let containerizer = containerizer.clone();
            tokio::spawn(async move { containerizer.remove(&container_id).await });
        }
    }
    println!(
        "  {:.0} `true` tasks per second",
        RATE_TASKS as f64 / start_time.elapsed().as_secs_f64()
    );

    let mut tasks = Vec::new();
    for number in 0..SLEEPING_TASKS {
        containerizer
            .launch(spec(format!("s{number}"), "exec sleep 1000"))
            .await
            .expect("launch");
        match events.recv().await.expect("an event") {
            ContainerEvent::StartedContainer { started, .. } => tasks.push(started.pid),
            other => panic!("{other:?}"),
        }
    }
    let mut sums = [0; 2];
    for number in 0..SLEEPING_TASKS {
        let file = work_dir.path().join(format!("containers/s{number}/state"));
        let state = std::fs::read_to_string(file).expect("state");
        for (sum, key) in sums.iter_mut().zip(["shim=", "task="]) {
            let pid = state
                .lines()
                .find_map(|it| it.strip_prefix(key)?.split(' ').next());
            *sum += pid.map_or(0, private_memory_kib);
        }
    }
    let [shim, task] = sums.map(|it| it / SLEEPING_TASKS as u64);
    println!("  private memory per task: shim {shim} KiB, sleep {task} KiB");
    for number in 0..SLEEPING_TASKS {
        containerizer
            .remove(&format!("s{number}"))
            .await
            .expect("remove");
    }
}

fn private_memory_kib(pid: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).unwrap_or_default();
    text.lines()
        .filter(|it| it.starts_with("Private_Clean") || it.starts_with("Private_Dirty"))
        .filter_map(|it| it.split_whitespace().nth(1)?.parse::<u64>().ok())
        .sum()
}

fn print_percentiles(label: &str, times: &mut [Duration]) {
    times.sort();
    let percentile_ms = |percent: usize| {
        times[(times.len() * percent / 100).min(times.len() - 1)].as_secs_f64() * 1e3
    };
    println!(
        "  {label}: p50 {:.2} ms, p99 {:.2} ms",
        percentile_ms(50),
        percentile_ms(99)
    );
}
