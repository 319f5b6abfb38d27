//! `hostile`: measures how much one unprivileged client can slow down the others.

use super::{
    client::{FrameworkClient, FrameworkEvent},
    cluster::{self, BenchCluster, MASTER, MASTERS, TRANSPORT},
    latency::LatencyProbe,
    raw_http::MasterEndpoint,
    readers::prioritize_role,
};
use crate::{
    harness::{
        measurement::Measurement,
        parameters::choice,
        workload::{ALL_SIZES, GoalStatistic, PerformanceGoal, Workload},
    },
    noop_agent::{AgentProfile, TaskLifetime},
};
use anyhow::{Context as _, Result, bail};
use std::{pin::Pin, time::Duration};
use tepui_scheduler_api::{call, task, v1};
use tepui_tls::stream::Io;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    runtime::{self, Handle, Runtime},
    task::JoinSet,
};

/// Launches and declines per sample. The slowest of each is recorded.
const LAUNCHES_PER_ROUND: usize = 30;
/// Number of tasks in an oversized ACCEPT, and of ports in an oversized task.
const OVERSIZED_COUNT: usize = 10_000;
/// The maximum number of roles that one framework may have.
const MANY_ROLES: usize = 2_000;
/// Pause before each round.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Number of idle connections that the hostile client holds.
const IDLE_CONNECTIONS: usize = 2_000;

type Attack = fn(MasterEndpoint) -> Pin<Box<dyn Future<Output = Result<()>> + Send>>;

/// The attacks that run alongside the probe: the value of the `beside` parameter, the launch and
/// offer metrics, and the function that runs the attack.
static ATTACKS: &[(&str, [&str; 2], Option<Attack>)] = &[
    ("nothing", BASELINE_METRICS, None),
    (
        "roles",
        MANY_ROLES_METRICS,
        Some(|it| Box::pin(many_roles(it))),
    ),
    (
        "tasks",
        MANY_TASKS_METRICS,
        Some(|it| Box::pin(many_tasks(it))),
    ),
    (
        "ports",
        MANY_PORTS_METRICS,
        Some(|it| Box::pin(many_ports(it))),
    ),
    (
        "answers",
        UNREAD_RESPONSES_METRICS,
        Some(|it| Box::pin(unread_responses(it))),
    ),
    (
        "bodies",
        SLOW_BODIES_METRICS,
        Some(|it| Box::pin(slow_bodies(it))),
    ),
    (
        "connections",
        IDLE_CONNECTIONS_METRICS,
        Some(|it| Box::pin(idle_connections(it))),
    ),
];
/// Values of the `beside` parameter: all attacks, or a single one.
const ATTACK_CHOICES: &[&str] = &[
    "all",
    "roles",
    "tasks",
    "ports",
    "answers",
    "bodies",
    "connections",
];

/// Builds the names of the launch and offer metrics for one attack.
macro_rules! metric_names {
    ($what:literal) => {
        [
            concat!("slowest of 30 launches, ", $what),
            concat!("slowest of 30 offers, ", $what),
        ]
    };
}

const BASELINE_METRICS: [&str; 2] = metric_names!("alone");
const MANY_ROLES_METRICS: [&str; 2] = metric_names!("many roles");
const MANY_TASKS_METRICS: [&str; 2] = metric_names!("many tasks");
const MANY_PORTS_METRICS: [&str; 2] = metric_names!("many ports");
const UNREAD_RESPONSES_METRICS: [&str; 2] = metric_names!("unread answers");
const SLOW_BODIES_METRICS: [&str; 2] = metric_names!("slow bodies");
const IDLE_CONNECTIONS_METRICS: [&str; 2] = metric_names!("silent connections");

const fn slowdown_goal(metric: &'static str, baseline_metric: &'static str) -> PerformanceGoal {
    PerformanceGoal {
        metric,
        statistic: GoalStatistic::MedianRatio(baseline_metric),
        must: 2.0,
        aim: 1.1,
        sizes: ALL_SIZES,
    }
}

pub(super) static WORKLOAD: Workload = Workload {
    name: "hostile",
    description: "launch and re-offer latency of one framework, alone and alongside a client that sends \
         oversized, numerous or unfinished requests",
    parameters: &[
        cluster::agents(200),
        choice(
            "beside",
            ATTACK_CHOICES,
            "what the hostile client floods the master with",
        ),
        TRANSPORT,
        MASTERS,
        MASTER,
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 25,
    goals: &[
        slowdown_goal(MANY_ROLES_METRICS[0], BASELINE_METRICS[0]),
        slowdown_goal(MANY_ROLES_METRICS[1], BASELINE_METRICS[1]),
        slowdown_goal(MANY_TASKS_METRICS[0], BASELINE_METRICS[0]),
        slowdown_goal(MANY_TASKS_METRICS[1], BASELINE_METRICS[1]),
        slowdown_goal(MANY_PORTS_METRICS[0], BASELINE_METRICS[0]),
        slowdown_goal(MANY_PORTS_METRICS[1], BASELINE_METRICS[1]),
        slowdown_goal(UNREAD_RESPONSES_METRICS[0], BASELINE_METRICS[0]),
        slowdown_goal(UNREAD_RESPONSES_METRICS[1], BASELINE_METRICS[1]),
        slowdown_goal(SLOW_BODIES_METRICS[0], BASELINE_METRICS[0]),
        slowdown_goal(SLOW_BODIES_METRICS[1], BASELINE_METRICS[1]),
        slowdown_goal(IDLE_CONNECTIONS_METRICS[0], BASELINE_METRICS[0]),
        slowdown_goal(IDLE_CONNECTIONS_METRICS[1], BASELINE_METRICS[1]),
    ],
    estimate_memory: |values| cluster::estimate_memory(values, 200_000),
    run: |measure| cluster::block_on(run(measure)),
};

/// Builds the hostile client's runtime, at the lowest CPU priority. A real attacker runs on another
/// host, and the master cannot prevent slowdowns caused by the client's own CPU use.
fn low_priority_runtime() -> Result<Runtime> {
    let lower_priority = || {
        // On Linux this affects only the calling thread. If it fails, the probe measures higher
        // latencies.
        let _ = rustix::process::setpriority_process(None, 19);
    };
    let mut builder = runtime::Builder::new_multi_thread();
    builder
        .worker_threads(1)
        .enable_all()
        .on_thread_start(lower_priority);
    Ok(builder.build()?)
}

async fn run(measure: &mut Measurement) -> Result<()> {
    let attacker_runtime = low_priority_runtime()?;
    let outcome = run_rounds(measure, attacker_runtime.handle()).await;
    attacker_runtime.shutdown_background();
    outcome
}

async fn run_rounds(measure: &mut Measurement, attacker_runtime: &Handle) -> Result<()> {
    let cluster = BenchCluster::start(measure, |_| {
        AgentProfile::with_task_lifetime(TaskLifetime::Immediate)
    })
    .await?;
    let transport = measure.values.text("transport").to_owned();
    let client = FrameworkClient::subscribe(&cluster.context, &transport, "probe", "probe").await?;
    let mut probe = LatencyProbe::new(client);
    let leader = MasterEndpoint::find_leader(&cluster.context).await?;
    // Prioritize the probe: offers that fairly go to the other client must not count as harm.
    prioritize_role(&cluster.context, "probe").await?;
    let chosen = measure.values.text("beside").to_owned();
    let is_chosen = |name: &str| name == "nothing" || chosen == "all" || chosen == name;
    let attacks: Vec<_> = ATTACKS.iter().filter(|it| is_chosen(it.0)).collect();
    let rounds = measure.repeats * attacks.len() as u64;
    measure.begin_phase("launches and offers", rounds);
    // Interleave the attacks, so that background noise on the host affects them equally.
    for _ in 0..measure.repeats {
        for (_, metrics, attack) in &attacks {
            let mut attackers = JoinSet::new();
            if let Some(attack) = attack {
                attackers.spawn_on(attack(leader.clone()), attacker_runtime);
            }
            // Let this attack start and the previous one drain.
            probe.idle(SETTLE_TIME).await?;
            let slowest = measure_round(&mut probe).await?;
            for (metric, latency) in metrics.iter().zip(slowest) {
                measure.record_duration(metric, latency);
            }
            if let Some(result) = attackers.try_join_next() {
                result??;
            }
            if !measure.finish_step() {
                return Ok(());
            }
            attackers.shutdown().await;
        }
    }
    Ok(())
}

/// Runs one round and returns its slowest launch and its slowest re-offer.
async fn measure_round(probe: &mut LatencyProbe) -> Result<[Duration; 2]> {
    let mut slowest = [Duration::ZERO; 2];
    for _ in 0..LAUNCHES_PER_ROUND {
        let latency = probe.launch(false).await?;
        slowest[0] = slowest[0].max(latency.running);
        slowest[1] = slowest[1].max(probe.decline().await?);
        probe.release_surplus_offers().await?;
    }
    Ok(slowest)
}

/// Repeatedly subscribes and disconnects a framework with very many roles.
async fn many_roles(endpoint: MasterEndpoint) -> Result<()> {
    let roles: Vec<String> = (0..MANY_ROLES).map(|it| format!("\"r{it}/x\"")).collect();
    let body = format!(
        r#"{{"type":"SUBSCRIBE","subscribe":{{"framework_info":{{"user":"root","name":"roles",
           "roles":[{}],"capabilities":[{{"type":"MULTI_ROLE"}}]}}}}}}"#,
        roles.join(",")
    );
    loop {
        let mut stream = post(&endpoint, "/api/v1/scheduler", &body, body.len()).await?;
        // Wait for the first event or a rejection, then disconnect, which removes the framework and
        // its roles.
        if stream.read(&mut [0; 4096]).await? == 0 {
            bail!("no response to a SUBSCRIBE with {MANY_ROLES} roles");
        }
    }
}

/// Repeatedly launches thousands of tasks in one ACCEPT.
async fn many_tasks(endpoint: MasterEndpoint) -> Result<()> {
    launch_with_reconnect(endpoint, OVERSIZED_COUNT, &[]).await
}

/// Launches tasks that each request thousands of single-port ranges.
async fn many_ports(endpoint: MasterEndpoint) -> Result<()> {
    let port = |it: u64| v1::value::Range {
        begin: it * 2,
        end: it * 2,
    };
    let ports = v1::Resource {
        name: "ports".into(),
        r#type: v1::value::Type::Ranges as i32,
        ranges: Some(v1::value::Ranges {
            range: (0..OVERSIZED_COUNT as u64).map(port).collect(),
        }),
        ..Default::default()
    };
    launch_with_reconnect(endpoint, 100, &[ports]).await
}

async fn launch_with_reconnect(
    endpoint: MasterEndpoint,
    count: usize,
    extra_resources: &[v1::Resource],
) -> Result<()> {
    loop {
        // The master disconnects the framework when it falls behind on its events. Resubscribe.
        let _ = launch_on_offers(&endpoint, count, extra_resources).await;
    }
}

async fn launch_on_offers(
    endpoint: &MasterEndpoint,
    count: usize,
    extra_resources: &[v1::Resource],
) -> Result<()> {
    let mut client =
        FrameworkClient::subscribe(&endpoint.context, "http", "hostile", "hostile").await?;
    let mut number = 0;
    loop {
        let FrameworkEvent::Offers(offers) = client.next().await? else {
            continue;
        };
        let mut offers = offers.into_iter();
        let offer = offers.next().context("OFFERS event contains no offers")?;
        let tasks = (0..count).map(|_| {
            number += 1;
            let id = format!("hostile-{number}");
            let mut task = task::task(id, &offer, 0.01, 1.0, task::shell("true"));
            task.resources.extend_from_slice(extra_resources);
            task
        });
        client.calls.launch(&offer, tasks.collect()).await?;
        let rest: Vec<v1::OfferId> = offers.map(|it| it.id).collect();
        if !rest.is_empty() {
            let decline = call::decline(rest, None);
            client.calls.call(decline).await?;
        }
    }
}

/// Requests `/state` on several connections and never reads the responses.
async fn unread_responses(endpoint: MasterEndpoint) -> Result<()> {
    let mut connections = Vec::new();
    for _ in 0..20 {
        let mut stream = endpoint.connect().await?;
        let request = endpoint.request_head("GET", "/state", &[]).repeat(50);
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        connections.push(stream);
    }
    std::future::pending().await
}

/// Sends large request bodies one byte at a time.
async fn slow_bodies(endpoint: MasterEndpoint) -> Result<()> {
    let mut connections = Vec::new();
    for _ in 0..20 {
        connections.push(post(&endpoint, "/api/v1", "{", 32 << 20).await?);
    }
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        for stream in &mut connections {
            // Replace connections that the master has closed.
            if stream.write_all(b" ").await.is_err() {
                *stream = post(&endpoint, "/api/v1", "{", 32 << 20).await?;
            }
        }
    }
}

/// Holds connections open without sending anything.
async fn idle_connections(endpoint: MasterEndpoint) -> Result<()> {
    let mut connections = Vec::new();
    loop {
        match TcpStream::connect(&endpoint.master).await {
            Ok(stream) if connections.len() < IDLE_CONNECTIONS => connections.push(stream),
            // The target number is reached, or the connection was refused.
            _ => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn post(
    endpoint: &MasterEndpoint,
    path: &str,
    body: &str,
    length: usize,
) -> Result<Box<dyn Io>> {
    let mut stream = endpoint.connect().await?;
    let json = "application/json";
    let headers = [
        ("Content-Type", json),
        ("Accept", json),
        ("Content-Length", &length.to_string()),
    ];
    let head = endpoint.request_head("POST", path, &headers);
    stream.write_all(head.as_bytes()).await?;
    stream.write_all(body.as_bytes()).await?;
    // TLS buffers encrypted data until it is flushed.
    stream.flush().await?;
    Ok(stream)
}
