//! `jobs`: loads `tepui-chronos` with many jobs, some due in the same millisecond, and then kills
//! the leader while others come due.

use super::{
    client::FrameworkClient as Framework,
    cluster::{self, BenchCluster, MASTER, MASTERS, TRANSPORT},
    load,
    marathon::token_client,
};
use crate::{
    cluster::{ServerProcess, start_chronos},
    cpu,
    harness::{
        interrupt,
        measurement::Measurement,
        parameters::number,
        result::MetricUnit,
        workload::{ALL_SIZES, GoalStatistic, PerformanceGoal, Workload},
    },
    noop_agent::{AgentProfile, TaskLifetime},
};
use anyhow::{Context as _, Result, bail};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::{Method, StatusCode, header};
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use tempfile::TempDir;
use tepui_cli_connection::Context;

const POST_LATENCY: &str = "a POST of a job";
const POST_RATE: &str = "jobs posted, 32 at a time";
const MEMORY_PER_JOB: &str = "memory a job";
const START_DELAY: &str = "due to its task running";
const BASELINE_START_DELAY: &str = "the same tasks by a bare framework";
const START_RATE: &str = "runs begun, of those due at once";
const FAILOVER_START_DELAY: &str = "the same when the leader has died";

/// Number of POSTs that are sent and timed sequentially.
const SEQUENTIAL_POSTS: u64 = 200;
/// Concurrency of all other requests.
const MAX_CONCURRENT_REQUESTS: usize = 32;
/// Interval between due times in the failover phase.
const FAILOVER_JOB_INTERVAL: Duration = Duration::from_millis(50);
/// Number of jobs that come due in the failover phase.
const FAILOVER_JOBS: u64 = 200;
/// Timeout for every wait in this workload.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) static WORKLOAD: Workload = Workload {
    name: "jobs",
    description: "tepui-chronos with many jobs: some are due in the same millisecond, then others come \
         due in sequence while the leader is killed; as a baseline, a minimal framework launches \
         the same tasks",
    parameters: &[
        number(
            "jobs",
            10_000,
            1,
            1_000_000,
            "number of stored jobs that are not due",
        ),
        number(
            "due",
            1_000,
            1,
            100_000,
            "number of jobs due at the same time",
        ),
        cluster::agents(100),
        TRANSPORT,
        MASTERS,
        MASTER,
    ],
    size: Some("jobs"),
    sizes: &[],
    repeats: 5,
    goals: &[
        PerformanceGoal {
            metric: POST_LATENCY,
            statistic: GoalStatistic::Median,
            must: 2e-3,
            aim: 1e-3,
            sizes: ALL_SIZES,
        },
        PerformanceGoal {
            metric: START_DELAY,
            statistic: GoalStatistic::MedianRatio(BASELINE_START_DELAY),
            // Each run is persisted before it is launched.
            must: 3.0,
            aim: 1.2,
            sizes: ALL_SIZES,
        },
    ],
    estimate_memory: |values| {
        cluster::estimate_memory(values, values.number("due")) + 20_000 * values.number("jobs")
    },
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let cluster = BenchCluster::start(measure, |_| {
        AgentProfile::with_task_lifetime(TaskLifetime::Immediate)
    })
    .await?;
    let mut schedulers = ChronosPair::start(&cluster.context).await?;
    let leader = schedulers.leader();
    let idle_job = |number: u64| job(format!("idle-{number}"), "R/2040-01-01T00:00:00Z/P1D");
    for number in 0..SEQUENTIAL_POSTS {
        let started_at = Instant::now();
        leader.post(idle_job(number)).await?;
        measure.record_duration(POST_LATENCY, started_at.elapsed());
    }
    let jobs = measure.number("jobs");
    let (started_at, before) = (
        Instant::now(),
        cpu::private_memory(schedulers.processes[0].id())?,
    );
    leader
        .post_all((SEQUENTIAL_POSTS..jobs).map(idle_job))
        .await?;
    let posted = jobs.saturating_sub(SEQUENTIAL_POSTS) as f64;
    if posted > 0.0 {
        measure.record_sample(
            POST_RATE,
            MetricUnit::PerSecond,
            posted / started_at.elapsed().as_secs_f64(),
        );
        let after = cpu::private_memory(schedulers.processes[0].id())?;
        measure.record_sample(
            MEMORY_PER_JOB,
            MetricUnit::Bytes,
            after.saturating_sub(before) as f64 / posted,
        );
    }

    let due = measure.number("due");
    measure.begin_phase(START_DELAY, measure.repeats);
    for _ in 0..measure.repeats {
        // Leave enough time to post all jobs before they are due.
        let due_at = now_millis()? + 3_000 + 4 * due;
        let jobs = (0..due).map(|it| one_shot_job(format!("due-{it}"), due_at));
        leader.post_all(jobs).await?;
        if now_millis()? >= due_at {
            bail!(
                "posting {due} jobs did not finish before their due time; lower the `due` parameter"
            );
        }
        let jobs = (0..due).map(|it| (format!("due-{it}"), due_at));
        let delays = leader.start_delays(jobs).await?;
        let max_delay = delays.iter().max().copied().unwrap_or_default();
        record_latencies(measure, START_DELAY, delays);
        measure.record_sample(
            START_RATE,
            MetricUnit::PerSecond,
            due as f64 / max_delay.as_secs_f64().max(1e-3),
        );
        measure_baseline(measure, &cluster, due).await?;
        if !measure.finish_step() {
            return Ok(());
        }
    }

    measure.mark_as_baseline(BASELINE_START_DELAY);

    let first = now_millis()? + 3_000;
    let failover_job = |it: u64| {
        (
            format!("step-{it}"),
            first + it * FAILOVER_JOB_INTERVAL.as_millis() as u64,
        )
    };
    let jobs = (0..FAILOVER_JOBS)
        .map(failover_job)
        .map(|(name, leader)| one_shot_job(name, leader));
    leader.post_all(jobs).await?;
    let wait = first.saturating_sub(now_millis()?)
        + FAILOVER_JOBS / 4 * FAILOVER_JOB_INTERVAL.as_millis() as u64;
    tokio::time::sleep(Duration::from_millis(wait)).await;
    schedulers.processes.remove(0);
    let delays = schedulers
        .leader()
        .start_delays((0..FAILOVER_JOBS).map(failover_job))
        .await?;
    delays
        .iter()
        .for_each(|it| measure.record_duration(FAILOVER_START_DELAY, *it));
    let longest = delays.iter().max().copied().unwrap_or_default();
    measure.record_count(
        FAILOVER_START_DELAY,
        "longest, ms",
        longest.as_secs_f64() * 1e3,
    );
    Ok(())
}

/// Measures the baseline: a minimal framework launches the same number of identical tasks, each
/// timed until its TASK_RUNNING arrives.
async fn measure_baseline(
    measure: &mut Measurement,
    cluster: &BenchCluster,
    due: u64,
) -> Result<()> {
    let transport = measure.values.text("transport");
    let framework = Framework::subscribe(&cluster.context, transport, "bare", "*").await?;
    let agents = measure.number("agents");
    // External agents provide no example task.
    let task = cluster
        .example_task()
        .cloned()
        .unwrap_or_else(load::long_running_task);
    let started_at = Instant::now();
    let mut times = Vec::new();
    let running = |_| times.push(started_at.elapsed());
    load::fill_agents(framework, agents, due.div_ceil(agents), &task, running).await?;
    record_latencies(measure, BASELINE_START_DELAY, times);
    Ok(())
}

/// Records the latencies of operations that started together, and their 99th percentile.
fn record_latencies(measure: &mut Measurement, metric: &'static str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let p99 = times.get(times.len() * 99 / 100).or(times.last());
    let p99 = p99.copied().unwrap_or_default();
    measure.record_count(metric, "99 % within, ms", p99.as_secs_f64() * 1e3);
    times
        .iter()
        .for_each(|it| measure.record_duration(metric, *it));
}

fn job(name: String, schedule: &str) -> Value {
    json!({ "name": name, "command": "true", "schedule": schedule, "cpus": 0.01, "mem": 1, "disk": 1 })
}

/// Returns a job that runs once, at `due_at` milliseconds since the epoch.
fn one_shot_job(name: String, due_at: u64) -> Value {
    // The conversion fails only after the year 9999.
    let due_at = jiff::Timestamp::from_millisecond(due_at as i64).unwrap_or_default();
    job(name, &format!("R1/{due_at}/PT1H"))
}

/// Returns the current time in milliseconds since the epoch.
fn now_millis() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as u64)
}

/// Two `tepui-chronos` processes. The first is the leader until it is killed.
pub(super) struct ChronosPair {
    pub(super) processes: Vec<ServerProcess>,
    client: reqwest::Client,
    _temp_dir: TempDir,
}

impl ChronosPair {
    pub(super) async fn start(masters: &Context) -> Result<ChronosPair> {
        ChronosPair::start_with_token(masters, None).await
    }

    /// Starts the schedulers of a cluster with teams, for clients with this token.
    pub(super) async fn start_with_token(
        masters: &Context,
        token: Option<&str>,
    ) -> Result<ChronosPair> {
        let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
        let mut schedulers = ChronosPair {
            processes: Vec::new(),
            client: token_client(token)?,
            _temp_dir: temp_dir,
        };
        for _ in 0..2 {
            let process = start_chronos(schedulers._temp_dir.path(), masters).await?;
            schedulers.processes.push(process);
            schedulers.leader().wait_for_leader().await?;
        }
        Ok(schedulers)
    }

    pub(super) fn leader(&self) -> ChronosBenchClient {
        ChronosBenchClient {
            http: self.client.clone(),
            address: self.processes[0].address,
        }
    }
}

/// HTTP client for one `tepui-chronos` process.
pub(super) struct ChronosBenchClient {
    http: reqwest::Client,
    address: SocketAddr,
}

impl ChronosBenchClient {
    pub(super) async fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<(StatusCode, Value)> {
        let url = format!("http://{}/v1/scheduler/{path}", self.address);
        let request = self.http.request(method, url);
        let request = match body {
            Some(body) => request
                .header(header::CONTENT_TYPE, "application/json")
                .body(body.to_string()),
            None => request,
        };
        let response = request.send().await?;
        let status = response.status();
        let text = response.text().await?;
        Ok((
            status,
            serde_json::from_str(&text).unwrap_or(Value::String(text)),
        ))
    }

    /// Waits until a leader is elected.
    async fn wait_for_leader(&self) -> Result<()> {
        let started_at = Instant::now();
        while started_at.elapsed() < WAIT_TIMEOUT {
            if let Ok((StatusCode::OK, _)) =
                self.request(Method::GET, "jobs/search?limit=1", None).await
            {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        bail!("timed out waiting for tepui-chronos to elect a leader")
    }

    pub(super) async fn post(&self, job: Value) -> Result<()> {
        match self.request(Method::POST, "iso8601", Some(job)).await? {
            (StatusCode::NO_CONTENT, _) => Ok(()),
            (status, text) => bail!("a job was rejected: {status} {text}"),
        }
    }

    async fn post_all(&self, jobs: impl Iterator<Item = Value>) -> Result<()> {
        let posts = stream::iter(jobs).map(|job| async {
            if interrupt::is_requested() {
                bail!("interrupted while posting jobs")
            } else {
                self.post(job).await
            }
        });
        posts
            .buffer_unordered(MAX_CONCURRENT_REQUESTS)
            .try_collect()
            .await
    }

    /// Returns each job's delay from its due time until its task was running. The last of `jobs`
    /// must have the latest due time.
    async fn start_delays(
        &self,
        jobs: impl Iterator<Item = (String, u64)>,
    ) -> Result<Vec<Duration>> {
        let jobs: Vec<(String, u64)> = jobs.collect();
        let last_due = jobs.last().map_or(0, |it| it.1);
        // Do not poll until most tasks are running.
        let wait = (last_due + 1_000).saturating_sub(now_millis()?);
        tokio::time::sleep(Duration::from_millis(wait)).await;
        let delays = jobs.into_iter().map(|(name, due)| async move {
            let started_at = Instant::now();
            while started_at.elapsed() < WAIT_TIMEOUT {
                if let Some(started_millis) = self.task_start_time(&name, due).await? {
                    return Ok(Duration::from_millis(started_millis.saturating_sub(due)));
                }
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            bail!("timed out waiting for job {name} to run")
        });
        stream::iter(delays)
            .buffer_unordered(MAX_CONCURRENT_REQUESTS)
            .try_collect()
            .await
    }

    /// Returns when the task of the run scheduled for `due_at` started, or `None` if it has not.
    async fn task_start_time(&self, name: &str, due_at: u64) -> Result<Option<u64>> {
        let Ok((StatusCode::OK, runs)) = self
            .request(Method::GET, &format!("job/{name}/runs"), None)
            .await
        else {
            // There is briefly no leader during a failover.
            return Ok(None);
        };
        let time = |it: &Value| -> Option<u64> {
            let time: jiff::Timestamp = it.as_str()?.parse().ok()?;
            u64::try_from(time.as_millisecond()).ok()
        };
        let runs = runs.as_array().context("expected a JSON array of runs")?;
        let run = runs
            .iter()
            .find(|it| time(&it["cause"]["schedule"]["last"]) == Some(due_at));
        Ok(run.and_then(|it| time(&it["attempts"][0]["startedAt"])))
    }
}
