//! `trace`: replays a job trace on a cluster and compares it with an omniscient scheduler.
//!
//! Trace time runs faster than wall-clock time. Each user in a tier is a framework in that tier's
//! role, with its own connection. It launches its jobs in arrival order as `sleep N` commands,
//! declines unusable offers with a one-second filter, and suppresses offers while it has nothing
//! pending.

use super::{
    client::{FrameworkClient, FrameworkEvent},
    cluster::{self, BenchCluster, MASTER, MASTERS, TRANSPORT},
    readers::update_weights,
};
use crate::{
    harness::{
        interrupt,
        measurement::Measurement,
        parameters::number,
        workload::{ALL_SIZES, GoalStatistic, NO_LIMIT, PerformanceGoal, Workload},
    },
    noop_agent::{AgentProfile, TaskLifetime},
    trace::{
        self, OMNISCIENT_METRICS, TIERS, Tier, TraceJob,
        omniscient::{JobTiming, ResourceSize, simulate_omniscient},
        parameters,
    },
};
use anyhow::{Context as _, Result, bail};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_scheduler_api::{call, task, v1};
use tokio::{sync::mpsc, task::JoinSet};

const WAIT_TIME: &str = "wait of a job, on the cluster";
const RESPONSE_TIME: &str = "response of a job, on the cluster";

/// Filter duration for offers that a framework cannot use.
const REFUSE_SECONDS: f64 = 1.0;
/// Capacity of each framework's job queue, and of the channel for task events.
const CHANNEL_CAPACITY: usize = 4096;
/// The run fails if no task starts or ends for this long plus the duration of the longest task.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) static WORKLOAD: Workload = Workload {
    name: "trace",
    description: "replays a job trace (a CSV file, or generated from the seed) on a cluster at \
         accelerated speed; compares response times, in trace seconds, with those of an \
         omniscient scheduler",
    parameters: &[
        cluster::agents(50),
        number(
            "cpus",
            24,
            1,
            1_024,
            "CPUs per agent, with 4 GB of memory per CPU",
        ),
        parameters::FILE,
        parameters::jobs(500),
        parameters::users(10),
        parameters::FULL_PERCENT,
        parameters::max_duration(1_800),
        number(
            "speed",
            60,
            1,
            10_000,
            "trace seconds per wall-clock second",
        ),
        TRANSPORT,
        MASTERS,
        MASTER,
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 1,
    goals: &[PerformanceGoal {
        metric: RESPONSE_TIME,
        statistic: GoalStatistic::MedianRatio(OMNISCIENT_METRICS.1),
        must: NO_LIMIT,
        aim: 1.5,
        sizes: ALL_SIZES,
    }],
    estimate_memory: |values| cluster::estimate_memory(values, values.number("jobs") * 4),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let agents = measure.number("agents");
    let speed = measure.number("speed") as f64;
    let cpus = measure.number("cpus") as i64 * 1_000;
    let host_size = ResourceSize {
        cpus,
        mem: cpus * 4,
    };
    let jobs: Arc<[TraceJob]> = trace::load_jobs(measure, host_size, agents)?.into();
    let kind = AgentProfile {
        cpus: host_size.cpus as f64 / 1e3,
        mem_mb: host_size.mem as f64,
        ..AgentProfile::with_task_lifetime(TaskLifetime::SleepDuration)
    };
    let cluster = BenchCluster::start(measure, |_| kind).await?;
    update_weights(&cluster.context, tier_weights()).await?;
    let (event_tx, event_rx) = mpsc::channel(CHANNEL_CAPACITY);
    let mut frameworks = JoinSet::new();
    let job_queues =
        subscribe_frameworks(measure, &cluster, &jobs, speed, event_tx, &mut frameworks).await?;
    let timings = replay_trace(
        measure,
        &jobs,
        speed,
        &job_queues,
        event_rx,
        &mut frameworks,
    )
    .await?;
    let ideal = simulate_omniscient(&jobs, host_size, agents as usize);
    // If the run was interrupted, compare only the jobs that finished.
    let ideal: Vec<JobTiming> = ideal.iter().zip(&timings).map(ideal_if_finished).collect();
    trace::record_response_times(measure, &jobs, (WAIT_TIME, RESPONSE_TIME), &timings);
    trace::record_response_times(measure, &jobs, OMNISCIENT_METRICS, &ideal);
    measure.mark_as_baseline(OMNISCIENT_METRICS.0);
    measure.mark_as_baseline(OMNISCIENT_METRICS.1);
    let tasks: u64 = jobs.iter().map(|it| it.tasks).sum();
    measure.record_count(RESPONSE_TIME, "tasks", tasks as f64);
    measure.record_count(RESPONSE_TIME, "frameworks", frameworks.len() as f64);
    frameworks.shutdown().await;
    Ok(())
}

fn ideal_if_finished((ideal, actual): (&JobTiming, &JobTiming)) -> JobTiming {
    if actual.ended > 0.0 {
        *ideal
    } else {
        JobTiming::NOT_RUN
    }
}

/// Returns the role weights of the tiers as JSON.
fn tier_weights() -> serde_json::Value {
    let weight =
        |it: &Tier| serde_json::json!({ "role": it.name, "weight": it.weight as f64 / 1e6 });
    TIERS.iter().map(weight).collect()
}

/// A framework's report that one of a job's tasks started or ended.
struct JobTaskEvent {
    job: u32,
    kind: JobTaskEventKind,
    at: Instant,
}

enum JobTaskEventKind {
    Started,
    Ended,
}

/// Subscribes one framework per tier and user. Returns, for each job, the queue of its framework.
async fn subscribe_frameworks(
    measure: &Measurement,
    cluster: &BenchCluster,
    jobs: &Arc<[TraceJob]>,
    speed: f64,
    event_tx: mpsc::Sender<JobTaskEvent>,
    frameworks: &mut JoinSet<Result<()>>,
) -> Result<Vec<mpsc::Sender<u32>>> {
    let mut by_user: BTreeMap<(&str, &str), mpsc::Sender<u32>> = BTreeMap::new();
    let mut job_queues = Vec::with_capacity(jobs.len());
    for job in jobs.iter() {
        let key = (job.tier.as_str(), job.user.as_str());
        if let Some(queue) = by_user.get(&key) {
            job_queues.push(queue.clone());
            continue;
        }
        let name = format!("{}-{}", job.tier, job.user);
        let transport = measure.values.text("transport");
        let client =
            FrameworkClient::subscribe(&cluster.context, transport, &name, &job.tier).await?;
        let (submit, submitted) = mpsc::channel(CHANNEL_CAPACITY);
        let framework = TraceFramework {
            client,
            jobs: jobs.clone(),
            speed,
            pending: VecDeque::new(),
            tasks_launched: 0,
            events: event_tx.clone(),
        };
        frameworks.spawn(framework.run(submitted));
        by_user.insert(key, submit.clone());
        job_queues.push(submit);
    }
    Ok(job_queues)
}

/// Submits each job at its arrival time and waits until all have finished or the run is
/// interrupted.
async fn replay_trace(
    measure: &Measurement,
    jobs: &[TraceJob],
    speed: f64,
    job_queues: &[mpsc::Sender<u32>],
    mut event_rx: mpsc::Receiver<JobTaskEvent>,
    frameworks: &mut JoinSet<Result<()>>,
) -> Result<Vec<JobTiming>> {
    let longest = jobs.iter().map(|it| it.duration).fold(0.0, f64::max);
    let stall_timeout = STALL_TIMEOUT + Duration::from_secs_f64(longest / speed);
    let mut remaining_tasks: Vec<u64> = jobs.iter().map(|it| it.tasks).collect();
    let mut timings = vec![JobTiming::NOT_RUN; jobs.len()];
    let (mut submitted, mut ended) = (0, 0);
    let start = Instant::now();
    let mut last_event_at = start;
    let mut stall_check = tokio::time::interval(Duration::from_millis(500));
    measure.begin_phase("jobs of the trace", jobs.len() as u64);
    while ended < jobs.len() {
        let arrival = async {
            match jobs.get(submitted) {
                Some(job) => {
                    let at = start + Duration::from_secs_f64(job.submit_secs / speed);
                    tokio::time::sleep_until(at.into()).await;
                    job_queues[submitted].reserve().await
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            // If the framework has exited, the `join_next` branch reports its error.
            Ok(permit) = arrival => {
                permit.send(submitted as u32);
                submitted += 1;
            }
            Some(it) = event_rx.recv() => {
                last_event_at = it.at;
                let at = it.at.saturating_duration_since(start).as_secs_f64() * speed;
                let job = it.job as usize;
                match it.kind {
                    JobTaskEventKind::Started => timings[job].started = timings[job].started.min(at),
                    JobTaskEventKind::Ended => {
                        remaining_tasks[job] -= 1;
                        if remaining_tasks[job] == 0 {
                            timings[job].ended = at;
                            ended += 1;
                            measure.set_progress(ended as u64);
                        }
                    }
                }
            }
            Some(it) = frameworks.join_next() => {
                it??;
                bail!("a framework exited before its jobs finished");
            }
            _ = stall_check.tick() => {
                if interrupt::is_requested() {
                    break;
                }
                let has_unfinished = timings.iter().zip(jobs).take(submitted).any(|it| it.0.ended == 0.0);
                if has_unfinished && last_event_at.elapsed() > stall_timeout {
                    bail!("no task started or ended for {stall_timeout:?}; {ended} jobs have finished");
                }
                if !has_unfinished {
                    last_event_at = Instant::now();
                }
            }
        }
    }
    Ok(timings)
}

/// The framework of one user in one tier.
struct TraceFramework {
    client: FrameworkClient,
    jobs: Arc<[TraceJob]>,
    speed: f64,
    /// Index and number of unlaunched tasks of each pending job.
    pending: VecDeque<(u32, u64)>,
    /// Number of tasks launched so far.
    tasks_launched: u64,
    events: mpsc::Sender<JobTaskEvent>,
}

impl TraceFramework {
    async fn run(mut self, mut submitted: mpsc::Receiver<u32>) -> Result<()> {
        // Wait for SUBSCRIBED; calls cannot be sent before it.
        let first = self.client.next().await?;
        self.client.calls.call(call::suppress(Vec::new())).await?;
        self.handle_event(first).await?;
        loop {
            tokio::select! {
                job = submitted.recv() => {
                    let Some(job) = job else {
                        return Ok(());
                    };
                    let was_idle = self.pending.is_empty();
                    let tasks = self.jobs[job as usize].tasks;
                    self.pending.push_back((job, tasks));
                    if was_idle {
                        self.client.calls.call(call::revive(Vec::new())).await?;
                    }
                }
                event = self.client.next() => self.handle_event(event?).await?,
            }
        }
    }

    async fn handle_event(&mut self, event: FrameworkEvent) -> Result<()> {
        match event {
            FrameworkEvent::Offers(offers) => self.handle_offers(offers).await,
            FrameworkEvent::Update(status) => self.handle_update(&status).await,
            FrameworkEvent::Rescind(_) | FrameworkEvent::Disconnected | FrameworkEvent::Other => {
                Ok(())
            }
        }
    }

    async fn handle_offers(&mut self, offers: Vec<v1::Offer>) -> Result<()> {
        let had_pending = !self.pending.is_empty();
        let mut unused = Vec::new();
        for offer in offers {
            let tasks = self.tasks_for_offer(&offer);
            if tasks.is_empty() {
                unused.push(offer.id)
            } else {
                self.client.calls.launch(&offer, tasks).await?
            }
        }
        if !unused.is_empty() {
            self.client.calls.decline(unused, REFUSE_SECONDS).await?;
        }
        if had_pending && self.pending.is_empty() {
            self.client.calls.call(call::suppress(Vec::new())).await?;
        }
        Ok(())
    }

    /// Takes the pending tasks that fit in an offer, in arrival order.
    fn tasks_for_offer(&mut self, offer: &v1::Offer) -> Vec<v1::TaskInfo> {
        let amount = |name: &str, unit: f64| {
            let amount = task::amount(&offer.resources, name) * unit;
            amount.round() as i64
        };
        let mut free = ResourceSize {
            cpus: amount("cpus", 1e3),
            mem: amount("mem", 1.0),
        };
        let mut tasks = Vec::new();
        for (job_index, unlaunched) in &mut self.pending {
            let job = &self.jobs[*job_index as usize];
            let size = ResourceSize::of_task(job);
            let count = free.fit_count(size).min(*unlaunched);
            free.cpus -= size.cpus * count as i64;
            free.mem -= size.mem * count as i64;
            *unlaunched -= count;
            for _ in 0..count {
                self.tasks_launched += 1;
                let id = format!("{job_index}-{}", self.tasks_launched);
                let sleep = format!("sleep {:.3}", job.duration / self.speed);
                let (cpus, mem) = (size.cpus as f64 / 1e3, size.mem as f64);
                tasks.push(task::task(id, offer, cpus, mem, task::shell(sleep)));
            }
        }
        self.pending.retain(|it| it.1 > 0);
        tasks
    }

    async fn handle_update(&mut self, status: &v1::TaskStatus) -> Result<()> {
        let id = &status.task_id.value;
        let kind = match status.state() {
            v1::TaskState::TaskStaging | v1::TaskState::TaskStarting => return Ok(()),
            v1::TaskState::TaskRunning => JobTaskEventKind::Started,
            v1::TaskState::TaskFinished => JobTaskEventKind::Ended,
            other => bail!(
                "task {id} reached the unexpected state {}",
                other.as_str_name()
            ),
        };
        let job = id.split('-').next().and_then(|it| it.parse().ok());
        let job = job.with_context(|| format!("status update for unknown task {id}"))?;
        let at = Instant::now();
        // Sending fails only after the replay has ended.
        let _ = self.events.send(JobTaskEvent { job, kind, at }).await;
        Ok(())
    }
}
