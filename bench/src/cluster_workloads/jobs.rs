//! `jobs`: many jobs in `tepui-chronos`, of which some are due in the same millisecond, and a leader that dies while
//! others are due.

use super::{
    client::Client as Framework,
    cluster::{self, Cluster, MASTER, MASTERS, TRANSPORT},
    load,
};
use crate::{
    cluster::{Process, start_jobs},
    cpu,
    harness::{
        parameters::number,
        measurement::Measure,
        result::Unit,
        interrupt,
        workload::{ANY, By, Goal, Workload},
    },
    noop_agent::{Ending, Kind},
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
use tepui_cli::Context;

const POST: &str = "a POST of a job";
const POSTS: &str = "jobs posted, 32 at a time";
const MEMORY: &str = "memory a job";
const LATE: &str = "due to its task running";
const BARE: &str = "the same tasks by a bare framework";
const RATE: &str = "runs begun, of those due at once";
const HAND_OVER: &str = "the same when the leader has died";

/// POSTs that are timed one after the other.
const TIMED: u64 = 200;
/// POSTs at a time, of the others.
const TOGETHER: usize = 32;
/// Between two due times while a leader dies.
const STEP: Duration = Duration::from_millis(50);
/// Jobs that are due meanwhile.
const STEPS: u64 = 200;
/// Nothing takes longer.
const PATIENCE: Duration = Duration::from_secs(120);

pub(super) static WORKLOAD: Workload = Workload {
    name: "jobs",
    about: "tepui-chronos with many jobs, some of which are due in the same millisecond; then others are due one after \
            the other, and its leader is killed meanwhile; a bare framework launches the same tasks",
    parameters: &[
        number(
            "jobs",
            10_000,
            1,
            1_000_000,
            "jobs that are there and not due",
        ),
        number("due", 1_000, 1, 100_000, "jobs that are due at once"),
        cluster::agents(100),
        TRANSPORT,
        MASTERS,
        MASTER,
    ],
    size: Some("jobs"),
    sizes: &[],
    repeats: 5,
    goals: &[
        Goal {
            metric: POST,
            by: By::Value,
            must: 2e-3,
            aim: 1e-3,
            sizes: ANY,
        },
        Goal {
            metric: LATE,
            by: By::Ratio(BARE),
            // Each run is written down before it is launched.
            must: 3.0,
            aim: 1.2,
            sizes: ANY,
        },
    ],
    memory: |values| cluster::memory(values, values.number("due")) + 20_000 * values.number("jobs"),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measure) -> Result<()> {
    let cluster = Cluster::start(measure, |_| Kind::ending(Ending::AtOnce)).await?;
    let mut schedulers = Schedulers::start(&cluster.reach).await?;
    let at = schedulers.leader();
    let never = |number: u64| job(format!("idle-{number}"), "R/2040-01-01T00:00:00Z/P1D");
    for number in 0..TIMED {
        let begun = Instant::now();
        at.post(never(number)).await?;
        measure.time(POST, begun.elapsed());
    }
    let jobs = measure.number("jobs");
    let (begun, before) = (
        Instant::now(),
        cpu::private_memory(schedulers.processes[0].id())?,
    );
    at.post_all((TIMED..jobs).map(never)).await?;
    let posted = jobs.saturating_sub(TIMED) as f64;
    if posted > 0.0 {
        measure.sample(
            POSTS,
            Unit::PerSecond,
            posted / begun.elapsed().as_secs_f64(),
        );
        let after = cpu::private_memory(schedulers.processes[0].id())?;
        measure.sample(
            MEMORY,
            Unit::Bytes,
            after.saturating_sub(before) as f64 / posted,
        );
    }

    let due = measure.number("due");
    measure.begin(LATE, measure.repeats);
    for _ in 0..measure.repeats {
        // Until then all of them are to be there.
        let moment = now()? + 3_000 + 4 * due;
        let jobs = (0..due).map(|it| once(format!("due-{it}"), moment));
        at.post_all(jobs).await?;
        if now()? >= moment {
            bail!("posting {due} jobs took too long for them to be due at once");
        }
        let jobs = (0..due).map(|it| (format!("due-{it}"), moment));
        let late = at.lateness(jobs).await?;
        let last = late.iter().max().copied().unwrap_or_default();
        note(measure, LATE, late);
        measure.sample(
            RATE,
            Unit::PerSecond,
            due as f64 / last.as_secs_f64().max(1e-3),
        );
        launch_bare(measure, &cluster, due).await?;
        if !measure.step() {
            return Ok(());
        }
    }

    measure.is_denominator(BARE);

    let first = now()? + 3_000;
    let moments = |it: u64| (format!("step-{it}"), first + it * STEP.as_millis() as u64);
    let jobs = (0..STEPS).map(moments).map(|(name, at)| once(name, at));
    at.post_all(jobs).await?;
    let wait = first.saturating_sub(now()?) + STEPS / 4 * STEP.as_millis() as u64;
    tokio::time::sleep(Duration::from_millis(wait)).await;
    schedulers.processes.remove(0);
    let late = schedulers
        .leader()
        .lateness((0..STEPS).map(moments))
        .await?;
    late.iter().for_each(|it| measure.time(HAND_OVER, *it));
    let longest = late.iter().max().copied().unwrap_or_default();
    measure.count(HAND_OVER, "longest, ms", longest.as_secs_f64() * 1e3);
    Ok(())
}

/// What the cluster gives: a framework that does nothing else launches as many of the same tasks, and each is timed
/// until it hears that it runs.
async fn launch_bare(measure: &mut Measure, cluster: &Cluster, due: u64) -> Result<()> {
    let transport = measure.values.text("transport");
    let framework = Framework::subscribe(&cluster.reach, transport, "bare", "*").await?;
    let agents = measure.number("agents");
    // Of somebody else's agents nothing is known.
    let task = cluster.example().cloned().unwrap_or_else(load::sleeper);
    let begun = Instant::now();
    let mut times = Vec::new();
    let running = |_| times.push(begun.elapsed());
    load::fill_agents(framework, agents, due.div_ceil(agents), &task, running).await?;
    note(measure, BARE, times);
    Ok(())
}

/// Times of what began together, and the one within which 99 of a hundred were done.
fn note(measure: &mut Measure, metric: &'static str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let most = times.get(times.len() * 99 / 100).or(times.last());
    let most = most.copied().unwrap_or_default();
    measure.count(metric, "99 % within, ms", most.as_secs_f64() * 1e3);
    times.iter().for_each(|it| measure.time(metric, *it));
}

fn job(name: String, schedule: &str) -> Value {
    json!({ "name": name, "command": "true", "schedule": schedule, "cpus": 0.01, "mem": 1, "disk": 1 })
}

/// One that runs once, at a moment in milliseconds since the epoch.
fn once(name: String, at: u64) -> Value {
    // Nobody measures in the year 10000.
    let at = jiff::Timestamp::from_millisecond(at as i64).unwrap_or_default();
    job(name, &format!("R1/{at}/PT1H"))
}

/// Milliseconds since the epoch.
fn now() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as u64)
}

/// Two processes, of which the first one leads while it lives.
struct Schedulers {
    processes: Vec<Process>,
    client: reqwest::Client,
    _folder: TempDir,
}

impl Schedulers {
    async fn start(masters: &Context) -> Result<Schedulers> {
        tepui_tls::install_crypto();
        let folder = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
        let mut schedulers = Schedulers {
            processes: Vec::new(),
            client: reqwest::Client::builder()
                .tcp_nodelay(true)
                .tls_certs_only([])
                .build()?,
            _folder: folder,
        };
        for _ in 0..2 {
            let process = start_jobs(schedulers._folder.path(), masters).await?;
            schedulers.processes.push(process);
            schedulers.leader().wait().await?;
        }
        Ok(schedulers)
    }

    fn leader(&self) -> Client {
        Client {
            http: self.client.clone(),
            address: self.processes[0].address,
        }
    }
}

/// Speaks to a scheduler.
struct Client {
    http: reqwest::Client,
    address: SocketAddr,
}

impl Client {
    async fn ask(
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
        let answer = request.send().await?;
        let status = answer.status();
        let text = answer.text().await?;
        Ok((
            status,
            serde_json::from_str(&text).unwrap_or(Value::String(text)),
        ))
    }

    /// Waits until somebody leads.
    async fn wait(&self) -> Result<()> {
        let begun = Instant::now();
        while begun.elapsed() < PATIENCE {
            if let Ok((StatusCode::OK, _)) =
                self.ask(Method::GET, "jobs/search?limit=1", None).await
            {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        bail!("nobody leads the jobs")
    }

    async fn post(&self, job: Value) -> Result<()> {
        match self.ask(Method::POST, "iso8601", Some(job)).await? {
            (StatusCode::NO_CONTENT, _) => Ok(()),
            (status, text) => bail!("a job was refused: {status} {text}"),
        }
    }

    async fn post_all(&self, jobs: impl Iterator<Item = Value>) -> Result<()> {
        let posts = stream::iter(jobs).map(|job| async {
            match interrupt::asked() {
                true => bail!("interrupted while jobs were posted"),
                false => self.post(job).await,
            }
        });
        posts.buffer_unordered(TOGETHER).try_collect().await
    }

    /// From when each job was due until its task ran. The last one is due last.
    async fn lateness(&self, jobs: impl Iterator<Item = (String, u64)>) -> Result<Vec<Duration>> {
        let jobs: Vec<(String, u64)> = jobs.collect();
        let last = jobs.last().map_or(0, |it| it.1);
        // Nobody asks for anything until most of them run.
        let wait = (last + 1_000).saturating_sub(now()?);
        tokio::time::sleep(Duration::from_millis(wait)).await;
        let all = jobs.into_iter().map(|(name, due)| async move {
            let begun = Instant::now();
            while begun.elapsed() < PATIENCE {
                if let Some(began) = self.began(&name, due).await? {
                    return Ok(Duration::from_millis(began.saturating_sub(due)));
                }
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            bail!("{name} did not run")
        });
        stream::iter(all)
            .buffer_unordered(TOGETHER)
            .try_collect()
            .await
    }

    /// When the task of the run that was due then has begun to run.
    async fn began(&self, name: &str, due: u64) -> Result<Option<u64>> {
        let Ok((StatusCode::OK, runs)) = self
            .ask(Method::GET, &format!("job/{name}/runs"), None)
            .await
        else {
            // Nobody leads for a moment.
            return Ok(None);
        };
        let time = |it: &Value| -> Option<u64> {
            let time: jiff::Timestamp = it.as_str()?.parse().ok()?;
            u64::try_from(time.as_millisecond()).ok()
        };
        let runs = runs.as_array().context("runs are a list")?;
        let run = runs
            .iter()
            .find(|it| time(&it["cause"]["schedule"]["last"]) == Some(due));
        Ok(run.and_then(|it| time(&it["attempts"][0]["startedAt"])))
    }
}
