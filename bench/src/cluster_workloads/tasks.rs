//! `tasks`: runs real tasks on real agents, from the first ACCEPT until the last task finishes.

use super::{
    client::{FrameworkClient, FrameworkEvent, TRANSPORTS},
    cluster,
    latency::LatencyProbe,
};
use crate::{
    baseline,
    baseline_isolated::SandboxRoot,
    baseline_spawn::{self, SpawnKind},
    cluster::{LocalMasters, ServerProcess, start_agent},
    cpu,
    harness::{
        interrupt,
        measurement::Measurement,
        parameters::{WorkloadParameter, choice, number, text},
        result::MetricUnit,
        workload::{GoalStatistic, NO_LIMIT, Workload, goal},
    },
    system_calls::SyscallCounter,
};
use anyhow::{Context as _, Result, bail};
use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};
use tepui_cli_connection::Context;
use tepui_scheduler_api::{task, v1};

const TASK_RATE: &str = "tasks";
const BASELINE_RATE: &str = "the same without a cluster";
const ISOLATED_BASELINE_RATE: &str = "the same in sandboxes and namespaces";
const LAUNCH_LATENCY: &str = "ACCEPT to RUNNING, one at a time";
const MASTER_CPU: &str = "master's CPU a task";
const AGENT_CPU: &str = "agents' CPU a task";
const FRAMEWORK_CPU: &str = "framework's CPU a task";
const HOST_CPU: &str = "CPU of the whole machine a task";
const SYSCALLS_PER_TASK: &str = "system calls a task";

/// Resources per task.
const CPUS: f64 = 0.1;
const MEM_MB: f64 = 32.0;
/// Resources of each agent, enough for 640 tasks.
const RESOURCES: &str = "--resources=cpus:64;mem:65536;disk:65536;ports:[31000-32000]";
/// Timeout for an expected event. A healthy cluster never reaches it.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

const KINDS: &[&str] = &["true", "sleep", "docker"];

const PARAMETERS: &[WorkloadParameter] = &[
    number(
        "agents",
        1,
        1,
        16,
        "number of agents, each a process with its own work directory",
    ),
    choice(
        "kind",
        KINDS,
        "`true` as a process, `sleep 1` as a process, or `true` in a Docker container",
    ),
    number("tasks", 1_000, 1, 1_000_000, "tasks per sample"),
    number("alive", 100, 1, 10_000, "maximum non-terminal tasks"),
    cluster::tasks_per_accept("maximum tasks per ACCEPT"),
    number(
        "launches",
        100,
        0,
        10_000,
        "number of sequential launches timed from ACCEPT to TASK_RUNNING",
    ),
    text(
        "image",
        "image for Docker tasks; must already be present in the engine (default tepui-test:1)",
    ),
    cluster::transport(TRANSPORTS),
    number(
        "masters",
        1,
        1,
        5,
        "number of masters to start (logs are fsynced)",
    ),
];

pub(super) static WORKLOAD: Workload = Workload {
    name: "tasks",
    description: "a framework runs trivial tasks on real agents; a sample lasts from the first ACCEPT to \
         the last TASK_FINISHED; the baseline spawns the same number without a cluster",
    parameters: PARAMETERS,
    size: Some("agents"),
    sizes: &[1, 4],
    repeats: 3,
    goals: &[
        goal(LAUNCH_LATENCY, GoalStatistic::Median, NO_LIMIT, 5e-3),
        goal(
            TASK_RATE,
            GoalStatistic::MedianRatio(ISOLATED_BASELINE_RATE),
            NO_LIMIT,
            NO_LIMIT,
        ),
    ],
    estimate_memory: |values| (400 << 20) + values.number("agents") * (50 << 20),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let kind = match measure.values.text("kind") {
        "sleep" => SpawnKind::Sleep,
        "docker" => SpawnKind::Docker(match measure.values.text("image") {
            "" => "tepui-test:1".to_owned(),
            image => image.to_owned(),
        }),
        _ => SpawnKind::True,
    };
    let (tasks, max_active_tasks) = (measure.number("tasks"), measure.number("alive"));
    for _ in 0..measure.repeats {
        let elapsed = baseline_spawn::run(&kind, tasks, max_active_tasks).await?;
        measure.record_sample(
            BASELINE_RATE,
            MetricUnit::PerSecond,
            tasks as f64 / elapsed.as_secs_f64(),
        );
    }
    measure.mark_as_baseline(BASELINE_RATE);
    let sandboxes = SandboxRoot::new()?;
    if kind == SpawnKind::True {
        measure_isolated_baseline(measure, &sandboxes, tasks, max_active_tasks)?;
    }
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    measure.record_duration(cluster::ROUND_TRIP_METRIC, baseline::round_trip(2000)?);
    measure.mark_as_baseline(cluster::ROUND_TRIP_METRIC);
    let masters = LocalMasters::start(dir.path(), measure.number("masters") as usize).await?;
    let containerizers = match kind {
        SpawnKind::Docker(_) => "--containerizers=docker",
        _ => "--containerizers=mesos",
    };
    let mut agents = Vec::new();
    for index in 0..measure.number("agents") {
        let dir = dir.path().join(format!("agent-{index}"));
        std::fs::create_dir(&dir)?;
        let master = masters.addresses()[0];
        agents.push(start_agent(&dir, master, &[containerizers, RESOURCES]).await?);
    }
    let context = cluster::local_context(masters.addresses());
    let transport = measure.values.text("transport").to_owned();
    if kind == SpawnKind::True {
        measure_launch_latency(measure, &context, &transport).await?;
    }
    let client = FrameworkClient::subscribe(&context, &transport, "tasks", "*").await?;
    let mut framework = TaskBatchFramework {
        client,
        kind,
        offers: VecDeque::new(),
        next_task_id: 0,
        max_active_tasks,
        tasks_per_accept: measure.number("tasks_per_accept"),
    };
    // Warm-up: the first task triggers the user lookup and starts a spare shim.
    framework.run(max_active_tasks.min(tasks)).await?;
    measure.begin_phase(TASK_RATE, measure.repeats);
    for _ in 0..measure.repeats {
        let before = ComponentCpuTimes::take(&masters, &agents)?;
        let elapsed = framework.run(tasks).await?;
        let used = ComponentCpuTimes::take(&masters, &agents)?;
        measure.record_sample(
            TASK_RATE,
            MetricUnit::PerSecond,
            tasks as f64 / elapsed.as_secs_f64(),
        );
        used.record_per_task(measure, &before, tasks);
        if !measure.finish_step() {
            return Ok(());
        }
    }
    // Count system calls in a separate run, because tracing slows the agents down.
    let pids: Vec<u32> = agents.iter().map(|process| process.id()).collect();
    if let Some(tracer) = SyscallCounter::start(&pids, dir.path())? {
        framework.run(tasks).await?;
        let syscalls = tracer.finish()? as f64 / tasks as f64;
        measure.record_sample(SYSCALLS_PER_TASK, MetricUnit::Count, syscalls);
    } else {
        measure.add_note(
            "system calls were not counted: `perf` is missing or lacks permission".to_owned(),
        );
    }
    Ok(())
}

fn measure_isolated_baseline(
    measure: &mut Measurement,
    sandboxes: &SandboxRoot,
    tasks: u64,
    max_active_tasks: u64,
) -> Result<()> {
    if let Err(error) = sandboxes.run() {
        measure.add_note(format!("skipped the namespace baseline: {error}"));
        return Ok(());
    }
    for _ in 0..measure.repeats {
        let elapsed = baseline_spawn::run_isolated(sandboxes, tasks, max_active_tasks)?;
        measure.record_sample(
            ISOLATED_BASELINE_RATE,
            MetricUnit::PerSecond,
            tasks as f64 / elapsed.as_secs_f64(),
        );
    }
    measure.mark_as_baseline(ISOLATED_BASELINE_RATE);
    Ok(())
}

async fn measure_launch_latency(
    measure: &mut Measurement,
    masters: &Context,
    transport: &str,
) -> Result<()> {
    let client = FrameworkClient::subscribe(masters, transport, "probe", "*").await?;
    let mut probe = LatencyProbe::new(client);
    let launches = measure.number("launches");
    measure.begin_phase(LAUNCH_LATENCY, launches);
    for _ in 0..launches {
        let latency = probe.launch(false).await?;
        measure.record_duration(LAUNCH_LATENCY, latency.running);
        if !measure.finish_step() {
            bail!("interrupted before the tasks were run");
        }
    }
    Ok(())
}

/// Cumulative CPU time of each component.
struct ComponentCpuTimes {
    master: Duration,
    agents: Duration,
    framework: Duration,
    host: Duration,
}

impl ComponentCpuTimes {
    fn take(masters: &LocalMasters, agents: &[ServerProcess]) -> Result<ComponentCpuTimes> {
        let masters = masters.ids().map(cpu::process_cpu_time);
        let agents = agents.iter().map(|it| cpu::process_cpu_time(it.id()));
        Ok(ComponentCpuTimes {
            master: masters.sum::<Result<_>>()?,
            agents: agents.sum::<Result<_>>()?,
            framework: cpu::process_cpu_time(std::process::id())?,
            host: cpu::host_cpu_time()?,
        })
    }

    fn record_per_task(&self, measure: &mut Measurement, before: &ComponentCpuTimes, tasks: u64) {
        for (name, now, before) in [
            (MASTER_CPU, self.master, before.master),
            (AGENT_CPU, self.agents, before.agents),
            (FRAMEWORK_CPU, self.framework, before.framework),
            (HOST_CPU, self.host, before.host),
        ] {
            let per_task = now.saturating_sub(before).as_secs_f64() / tasks as f64;
            measure.record_sample(name, MetricUnit::Seconds, per_task);
        }
    }
}

/// A framework that runs batches of tasks and holds the offers that it does not use.
struct TaskBatchFramework {
    client: FrameworkClient,
    kind: SpawnKind,
    offers: VecDeque<v1::Offer>,
    next_task_id: u64,
    max_active_tasks: u64,
    tasks_per_accept: u64,
}

impl TaskBatchFramework {
    /// Runs `tasks` tasks. Returns the time from the first ACCEPT until the last task finishes.
    async fn run(&mut self, tasks: u64) -> Result<Duration> {
        let (mut launched, mut ended) = (0, 0);
        let mut first_accept_at = None;
        let mut last_event_at = Instant::now();
        while ended < tasks {
            let capacity = (tasks - launched).min(self.max_active_tasks - (launched - ended));
            if capacity > 0
                && let Some(offer) = self.offers.pop_front()
            {
                let batch = self.tasks_for_offer(&offer, capacity.min(self.tasks_per_accept));
                launched += batch.len() as u64;
                first_accept_at.get_or_insert_with(Instant::now);
                self.client.calls.launch(&offer, batch).await?;
                continue;
            }
            if interrupt::is_requested() || last_event_at.elapsed() > EVENT_TIMEOUT {
                bail!(
                    "interrupted or timed out waiting for an event; {ended} of {tasks} tasks had \
                     finished"
                );
            }
            const POLL_TIMEOUT: Duration = Duration::from_millis(500);
            let Ok(event) = tokio::time::timeout(POLL_TIMEOUT, self.client.next()).await else {
                continue;
            };
            last_event_at = Instant::now();
            match event? {
                FrameworkEvent::Offers(new_offers) => self.offers.extend(new_offers),
                FrameworkEvent::Rescind(id) => self.offers.retain(|it| it.id != id),
                FrameworkEvent::Update(status) => match status.state() {
                    v1::TaskState::TaskFinished => ended += 1,
                    state if task::is_terminal(state) => {
                        bail!(
                            "a task ended in {}: {}",
                            state.as_str_name(),
                            status.message()
                        );
                    }
                    _ => {}
                },
                FrameworkEvent::Disconnected | FrameworkEvent::Other => {}
            }
        }
        first_accept_at
            .map(|it| it.elapsed())
            .context("no task was launched")
    }

    /// Builds as many tasks as fit in the offer, up to `max_tasks`.
    fn tasks_for_offer(&mut self, offer: &v1::Offer, max_tasks: u64) -> Vec<v1::TaskInfo> {
        let capacity =
            |name: &str, per_task: f64| (task::amount(&offer.resources, name) / per_task) as u64;
        let count = capacity("cpus", CPUS)
            .min(capacity("mem", MEM_MB))
            .min(max_tasks);
        let first = self.next_task_id;
        self.next_task_id += count;
        let build_task = |number| {
            let id = format!("task-{number}");
            let mut task = task::task(id, offer, CPUS, MEM_MB, task::shell(self.kind.command()));
            if let SpawnKind::Docker(image) = &self.kind {
                task.container = Some(task::docker(image));
            }
            task
        };
        (first..self.next_task_id).map(build_task).collect()
    }
}
