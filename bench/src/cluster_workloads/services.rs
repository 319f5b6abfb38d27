//! `services`: apps of `tepui-marathon` from the request to the last running instance.

use super::{
    client::Client,
    cluster::{self, Cluster, MASTER, MASTERS, TRANSPORT},
    load,
};
use crate::{
    cluster::{Process, start_services},
    cpu,
    harness::{
        parameters::number,
        measurement::Measure,
        result::Unit,
        interrupt,
        workload::{ANY, By, Goal, NO_BOUND, Workload},
    },
    noop_agent::{Ending, Kind},
};
use anyhow::{Context as _, Result, bail, ensure};
use futures_util::StreamExt as _;
use reqwest::{Method, header};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tepui_scheduler_api::v1;

const ALL_RUN: &str = "all instances run";
const BARE: &str = "as many bare launches";
const LIST: &str = "all apps with their tasks read";
const CHANGE: &str = "a change answered";
const EVENTS: &str = "events a second";
const SUCCESSION: &str = "death of the leader to the next change";
const APP_MEMORY: &str = "memory an app";
const INSTANCE_MEMORY: &str = "memory an instance";

/// How long anything may take.
const PATIENCE: Duration = Duration::from_secs(300);
/// Apps come in so many groups, a request each.
const GROUPS: u64 = 10;
/// Lists that are read, and changes that are made, to time one.
const REQUESTS: u64 = 100;

pub(super) static WORKLOAD: Workload = Workload {
    name: "services",
    about: "tepui-marathon is sent apps in ten groups, and then read, changed and killed; agents run nothing; \
            beside it a bare framework launches as many of the same tasks on a cluster of the same kind",
    parameters: &[
        number("apps", 1_000, GROUPS, 100_000, "apps"),
        number("instances", 10, 1, 1_000, "instances of each"),
        cluster::agents(100),
        TRANSPORT,
        MASTERS,
        MASTER,
    ],
    size: Some("apps"),
    sizes: &[],
    repeats: 3,
    goals: &[
        Goal {
            metric: ALL_RUN,
            by: By::Ratio(BARE),
            must: 2.0,
            aim: 1.2,
            sizes: ANY,
        },
        Goal {
            metric: SUCCESSION,
            by: By::Value,
            must: 1.0,
            aim: 0.3,
            sizes: ANY,
        },
        Goal {
            metric: CHANGE,
            by: By::Value,
            must: NO_BOUND,
            aim: 0.007,
            sizes: ANY,
        },
    ],
    memory: |values| cluster::memory(values, values.number("apps") * values.number("instances")),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measure) -> Result<()> {
    for _ in 0..measure.repeats {
        let task = serve(measure).await?;
        if interrupt::asked() {
            break;
        }
        launch_bare(measure, &task).await?;
        if !measure.step() {
            break;
        }
    }
    measure.is_denominator(BARE);
    Ok(())
}

/// A framework that launches as many of the same tasks as fast as it can.
async fn launch_bare(measure: &mut Measure, task: &v1::TaskInfo) -> Result<()> {
    let cluster = Cluster::start(measure, |_| Kind::ending(Ending::Never)).await?;
    let transport = measure.values.text("transport");
    let client = Client::subscribe(&cluster.reach, transport, "bare", "*").await?;
    let agents = measure.number("agents");
    let tasks = measure.number("apps") * measure.number("instances");
    let each = tasks.div_ceil(agents);
    let start = Instant::now();
    let _client = load::fill_agents(client, agents, each, task, |it| measure.reached(it)).await?;
    let took = start
        .elapsed()
        .mul_f64(tasks as f64 / (agents * each) as f64);
    measure.time(BARE, took);
    Ok(())
}

/// Returns one of the tasks, as `tepui-marathon` has described it.
async fn serve(measure: &mut Measure) -> Result<v1::TaskInfo> {
    let (apps, instances) = (measure.number("apps"), measure.number("instances"));
    let cluster = Cluster::start(measure, |_| Kind::ending(Ending::Never)).await?;
    let folder = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let leader = start_services(folder.path(), &cluster.reach).await?;
    let services = Services::of(&leader)?;
    services.wait_for_leader().await?;
    let follower = start_services(folder.path(), &cluster.reach).await?;

    let idle = cpu::private_memory(leader.id())?;
    let events = services.events().await?;
    let start = Instant::now();
    let (made, seen) = tokio::join!(
        services.make("g", apps, instances),
        events.until_running(apps * instances),
    );
    made?;
    let (took, count) = (start.elapsed(), seen?);
    measure.time(ALL_RUN, took);
    measure.sample(EVENTS, Unit::PerSecond, count as f64 / took.as_secs_f64());
    services.wait_until_quiet().await?;
    let full = cpu::private_memory(leader.id())?;

    for at in 0..REQUESTS {
        let start = Instant::now();
        services
            .ask(Method::GET, "/v2/apps?embed=apps.tasks", &Value::Null)
            .await?;
        measure.time(LIST, start.elapsed());
        let app = format!("/v2/apps/g{}/a{at}", at % GROUPS);
        let start = Instant::now();
        let more = json!({"instances": instances + 1});
        services.ask(Method::PUT, &app, &more).await?;
        measure.time(CHANGE, start.elapsed());
    }
    services.wait_until_quiet().await?;

    let before = cpu::private_memory(leader.id())?;
    services.make("idle", apps, 0).await?;
    services.wait_until_quiet().await?;
    let after = cpu::private_memory(leader.id())?;
    let an_app = after.saturating_sub(before) as f64 / apps as f64;
    measure.sample(APP_MEMORY, Unit::Bytes, an_app);
    let an_instance = full.saturating_sub(idle) as f64 / apps as f64 - an_app;
    let an_instance = an_instance.max(0.0) / instances as f64;
    measure.sample(INSTANCE_MEMORY, Unit::Bytes, an_instance);

    let successor = Services::of(&follower)?;
    let start = Instant::now();
    drop(leader);
    let start_over = json!({"instances": instances});
    while successor
        .ask(Method::PUT, "/v2/apps/g0/a0", &start_over)
        .await
        .is_err()
    {
        ensure!(start.elapsed() < PATIENCE, "nobody leads services any more");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    measure.time(SUCCESSION, start.elapsed());
    // Of somebody else's agents nothing is known.
    Ok(cluster.example().cloned().unwrap_or_else(load::sleeper))
}

/// A client of one process.
struct Services {
    http: reqwest::Client,
    url: String,
}

impl Services {
    fn of(process: &Process) -> Result<Services> {
        tepui_tls::install_crypto();
        let http = reqwest::Client::builder()
            .tcp_nodelay(true)
            .tls_certs_only([])
            .build()?;
        let url = format!("http://{}", process.address);
        Ok(Services { http, url })
    }

    async fn ask(&self, method: Method, path: &str, body: &Value) -> Result<bytes::Bytes> {
        let mut request = self.http.request(method, format!("{}{path}", self.url));
        if !body.is_null() {
            let kind = (header::CONTENT_TYPE, "application/json");
            request = request.header(kind.0, kind.1).body(body.to_string());
        }
        let response = request.send().await?;
        let status = response.status();
        let bytes = response.bytes().await?;
        let said = || String::from_utf8_lossy(&bytes).into_owned();
        ensure!(status.is_success(), "{path}: {status}: {}", said());
        Ok(bytes)
    }

    /// Sends apps in ten groups.
    async fn make(&self, name: &str, apps: u64, instances: u64) -> Result<()> {
        for group in 0..GROUPS {
            let id = format!("/{name}{group}");
            let app = |at| {
                json!({"id": format!("{id}/a{at}"), "cmd": "sleep 1000000", "cpus": 0.01, "mem": 1,
                    "instances": instances})
            };
            let members = (group..apps).step_by(GROUPS as usize).map(app);
            let body = json!({"id": id, "apps": members.collect::<Vec<_>>()});
            self.ask(Method::POST, "/v2/groups", &body).await?;
        }
        Ok(())
    }

    async fn wait_for_leader(&self) -> Result<()> {
        let start = Instant::now();
        while self
            .ask(Method::GET, "/v2/leader", &Value::Null)
            .await
            .is_err()
        {
            ensure!(start.elapsed() < PATIENCE, "nobody leads services");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    async fn wait_until_quiet(&self) -> Result<()> {
        let start = Instant::now();
        while self
            .ask(Method::GET, "/v2/deployments", &Value::Null)
            .await?
            != "[]"
        {
            ensure!(start.elapsed() < PATIENCE, "deployments do not end");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    async fn events(&self) -> Result<Events> {
        let request = self.http.get(format!("{}/v2/events", self.url));
        let request = request.header(header::ACCEPT, "text/event-stream");
        let response = request.send().await?.error_for_status()?;
        Ok(Events(response))
    }
}

/// What happens.
struct Events(reqwest::Response);

impl Events {
    /// Reads until so many tasks have run; how many events there were by then.
    async fn until_running(self, tasks: u64) -> Result<u64> {
        let mut stream = self.0.bytes_stream();
        let (mut count, mut running, mut rest) = (0, 0, Vec::new());
        while running < tasks {
            let next = tokio::time::timeout(PATIENCE, stream.next()).await;
            let Some(bytes) = next.context("nothing happens any more")? else {
                bail!("the events ended when {running} of {tasks} tasks ran");
            };
            rest.extend_from_slice(&bytes?);
            let Some(end) = rest.iter().rposition(|it| *it == b'\n') else {
                continue;
            };
            let left = rest.split_off(end + 1);
            for line in rest.split(|it| *it == b'\n') {
                count += u64::from(line.starts_with(b"event:"));
                running += u64::from(has(line, br#""TASK_RUNNING""#));
            }
            rest = left;
        }
        Ok(count)
    }
}

fn has(line: &[u8], part: &[u8]) -> bool {
    line.windows(part.len()).any(|it| it == part)
}
