//! `tasks`: real agents run real tasks, from the first ACCEPT to the last end.

use super::{
    client::{Client, Heard, TRANSPORTS},
    cluster,
    latency::Probe,
};
use crate::{
    cluster::{Masters, Process, start_agent},
    cpu, baseline,
    harness::{
        parameters::{Parameter, choice, number, text},
        measurement::Measure,
        result::Unit,
        interrupt,
        workload::{ANY, By, Goal, NO_BOUND, Workload},
    },
    baseline_isolated::Sandboxes,
    baseline_spawn::{self, Kind},
    system_calls::Tracer,
};
use anyhow::{Context as _, Result, bail};
use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};
use tepui_cli::Context;
use tepui_scheduler_api::{task, v1};

const RATE: &str = "tasks";
const BARE: &str = "the same without a cluster";
const ISOLATED: &str = "the same in sandboxes and namespaces";
const RUNNING: &str = "ACCEPT to RUNNING, one at a time";
const MASTER: &str = "master's CPU a task";
const AGENTS: &str = "agents' CPU a task";
const OWN: &str = "framework's CPU a task";
const MACHINE: &str = "CPU of the whole machine a task";
const CALLS: &str = "system calls a task";

/// Of one task.
const CPUS: f64 = 0.1;
const MEM_MB: f64 = 32.0;
/// What each agent offers: room for 640 tasks.
const RESOURCES: &str = "--resources=cpus:64;mem:65536;disk:65536;ports:[31000-32000]";
/// Nothing takes longer while all is well.
const PATIENCE: Duration = Duration::from_secs(60);

const KINDS: &[&str] = &["true", "sleep", "docker"];

const PARAMETERS: &[Parameter] = &[
    number(
        "agents",
        1,
        1,
        16,
        "agents, each a process with its own disk folder",
    ),
    choice(
        "kind",
        KINDS,
        "`true` as a process, `sleep 1` as a process, or `true` in a Docker container",
    ),
    number("tasks", 1_000, 1, 1_000_000, "tasks of a sample"),
    number(
        "alive",
        100,
        1,
        10_000,
        "tasks that have not ended, at most",
    ),
    cluster::tasks_per_accept("most tasks of one ACCEPT"),
    number(
        "launches",
        100,
        0,
        10_000,
        "launches one after the other whose way to RUNNING is timed",
    ),
    text(
        "image",
        "of Docker tasks; one that the engine has already (tepui-test:1)",
    ),
    cluster::transport(TRANSPORTS),
    number("masters", 1, 1, 5, "masters to start, with synced logs"),
];

pub(super) static WORKLOAD: Workload = Workload {
    name: "tasks",
    about: "a framework has real agents run tasks that do nothing; a sample is all of them, from the \
            first ACCEPT to the last TASK_FINISHED, beside as many spawned without a cluster",
    parameters: PARAMETERS,
    size: Some("agents"),
    sizes: &[1, 4],
    repeats: 3,
    goals: &[Goal {
        metric: RUNNING,
        by: By::Value,
        must: NO_BOUND,
        aim: 5e-3,
        sizes: ANY,
    }],
    memory: |values| (400 << 20) + values.number("agents") * (50 << 20),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measure) -> Result<()> {
    let kind = match measure.values.text("kind") {
        "sleep" => Kind::Sleep,
        "docker" => Kind::Docker(match measure.values.text("image") {
            "" => "tepui-test:1".to_owned(),
            image => image.to_owned(),
        }),
        _ => Kind::True,
    };
    let (tasks, alive) = (measure.number("tasks"), measure.number("alive"));
    for _ in 0..measure.repeats {
        let took = baseline_spawn::run(&kind, tasks, alive).await?;
        measure.sample(BARE, Unit::PerSecond, tasks as f64 / took.as_secs_f64());
    }
    measure.is_denominator(BARE);
    let sandboxes = Sandboxes::new()?;
    if kind == Kind::True {
        time_isolated(measure, &sandboxes, tasks, alive)?;
    }
    let folder = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    measure.time(cluster::ROUND_TRIP, baseline::round_trip(2000)?);
    measure.is_denominator(cluster::ROUND_TRIP);
    let masters = Masters::start(folder.path(), measure.number("masters") as usize).await?;
    let containerizers = match kind {
        Kind::Docker(_) => "--containerizers=docker",
        _ => "--containerizers=mesos",
    };
    let mut agents = Vec::new();
    for at in 0..measure.number("agents") {
        let folder = folder.path().join(format!("agent-{at}"));
        std::fs::create_dir(&folder)?;
        let master = masters.addresses()[0];
        agents.push(start_agent(&folder, master, &[containerizers, RESOURCES]).await?);
    }
    let reach = cluster::open(masters.addresses());
    let transport = measure.values.text("transport").to_owned();
    if kind == Kind::True {
        time_launches(measure, &reach, &transport).await?;
    }
    let client = Client::subscribe(&reach, &transport, "tasks", "*").await?;
    let mut framework = Framework {
        client,
        kind,
        offers: VecDeque::new(),
        next: 0,
        alive,
        per_accept: measure.number("tasks_per_accept"),
    };
    // Users are looked up, and a shim waits ready, from the first task on.
    framework.run(alive.min(tasks)).await?;
    measure.begin(RATE, measure.repeats);
    for _ in 0..measure.repeats {
        let before = Used::take(&masters, &agents)?;
        let took = framework.run(tasks).await?;
        let used = Used::take(&masters, &agents)?;
        measure.sample(RATE, Unit::PerSecond, tasks as f64 / took.as_secs_f64());
        used.note(measure, &before, tasks);
        if !measure.step() {
            return Ok(());
        }
    }
    // By itself, for it slows down what it counts.
    let ids: Vec<u32> = agents.iter().map(Process::id).collect();
    if let Some(tracer) = Tracer::begin(&ids, folder.path())? {
        framework.run(tasks).await?;
        let calls = tracer.finish()? as f64 / tasks as f64;
        measure.sample(CALLS, Unit::Count, calls);
    } else {
        measure.note("system calls were not counted: there is no `perf` that may".to_owned());
    }
    Ok(())
}

fn time_isolated(
    measure: &mut Measure,
    sandboxes: &Sandboxes,
    tasks: u64,
    alive: u64,
) -> Result<()> {
    if let Err(error) = sandboxes.run() {
        measure.note(format!("nothing was spawned in namespaces: {error}"));
        return Ok(());
    }
    for _ in 0..measure.repeats {
        let took = baseline_spawn::isolated(sandboxes, tasks, alive)?;
        measure.sample(ISOLATED, Unit::PerSecond, tasks as f64 / took.as_secs_f64());
    }
    measure.is_denominator(ISOLATED);
    Ok(())
}

async fn time_launches(measure: &mut Measure, masters: &Context, transport: &str) -> Result<()> {
    let client = Client::subscribe(masters, transport, "probe", "*").await?;
    let mut probe = Probe::new(client);
    let launches = measure.number("launches");
    measure.begin(RUNNING, launches);
    for _ in 0..launches {
        let took = probe.launch(false).await?;
        measure.time(RUNNING, took.running);
        if !measure.step() {
            bail!("interrupted before the tasks were run");
        }
    }
    Ok(())
}

/// Processor time so far.
struct Used {
    master: Duration,
    agents: Duration,
    own: Duration,
    machine: Duration,
}

impl Used {
    fn take(masters: &Masters, agents: &[Process]) -> Result<Used> {
        let masters = masters.ids().map(cpu::used);
        let agents = agents.iter().map(|it| cpu::used(it.id()));
        Ok(Used {
            master: masters.sum::<Result<_>>()?,
            agents: agents.sum::<Result<_>>()?,
            own: cpu::used(std::process::id())?,
            machine: cpu::used_by_all()?,
        })
    }

    fn note(&self, measure: &mut Measure, before: &Used, tasks: u64) {
        for (name, now, before) in [
            (MASTER, self.master, before.master),
            (AGENTS, self.agents, before.agents),
            (OWN, self.own, before.own),
            (MACHINE, self.machine, before.machine),
        ] {
            let each = now.saturating_sub(before).as_secs_f64() / tasks as f64;
            measure.sample(name, Unit::Seconds, each);
        }
    }
}

/// Has tasks run, and keeps the offers that it does not need.
struct Framework {
    client: Client,
    kind: Kind,
    offers: VecDeque<v1::Offer>,
    next: u64,
    alive: u64,
    per_accept: u64,
}

impl Framework {
    /// Runs so many tasks: the time from the first ACCEPT to the last end.
    async fn run(&mut self, tasks: u64) -> Result<Duration> {
        let (mut launched, mut ended) = (0, 0);
        let mut since = None;
        let mut heard_at = Instant::now();
        while ended < tasks {
            let room = (tasks - launched).min(self.alive - (launched - ended));
            if room > 0
                && let Some(offer) = self.offers.pop_front()
            {
                let some = self.tasks(&offer, room.min(self.per_accept));
                launched += some.len() as u64;
                since.get_or_insert_with(Instant::now);
                self.client.calls.launch(&offer, some).await?;
                continue;
            }
            if interrupt::asked() || heard_at.elapsed() > PATIENCE {
                bail!("{ended} of {tasks} tasks had ended when nothing more was heard");
            }
            const SOON: Duration = Duration::from_millis(500);
            let Ok(heard) = tokio::time::timeout(SOON, self.client.next()).await else {
                continue;
            };
            heard_at = Instant::now();
            match heard? {
                Heard::Offers(more) => self.offers.extend(more),
                Heard::Rescind(id) => self.offers.retain(|it| it.id != id),
                Heard::Update(status) => match status.state() {
                    v1::TaskState::TaskFinished => ended += 1,
                    state if task::is_terminal(state) => {
                        bail!(
                            "a task became {}: {}",
                            state.as_str_name(),
                            status.message()
                        );
                    }
                    _ => {}
                },
                Heard::Other => {}
            }
        }
        since
            .map(|it| it.elapsed())
            .context("there was nothing to run")
    }

    /// As many tasks as the offer has room for.
    fn tasks(&mut self, offer: &v1::Offer, most: u64) -> Vec<v1::TaskInfo> {
        let room = |name: &str, each: f64| (task::amount(&offer.resources, name) / each) as u64;
        let count = room("cpus", CPUS).min(room("mem", MEM_MB)).min(most);
        let first = self.next;
        self.next += count;
        let one = |number| {
            let id = format!("task-{number}");
            let mut task = task::task(id, offer, CPUS, MEM_MB, task::shell(self.kind.command()));
            if let Kind::Docker(image) = &self.kind {
                task.container = Some(task::docker(image));
            }
            task
        };
        (first..self.next).map(one).collect()
    }
}
