//! `hostile`: what one client without special rights can do to the others.

use super::{
    client::{Client, Heard},
    cluster::{self, Cluster, MASTER, MASTERS, TRANSPORT},
    raw_http::Door,
    latency::Probe,
    readers::prefer,
};
use crate::{
    harness::{
        parameters::choice,
        measurement::Measure,
        workload::{ANY, By, Goal, Workload},
    },
    noop_agent::{Ending, Kind},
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

/// Launches and refusals of one sample, of which the slowest counts.
const ROUND: usize = 30;
/// Tasks of one ACCEPT, and ports of a task.
const MANY: usize = 10_000;
/// Of one framework: as many as it may have.
const MANY_ROLES: usize = 2_000;
/// Before each round.
const BETWEEN: Duration = Duration::from_secs(1);
/// Connections of a client that says nothing.
const CONNECTIONS: usize = 2_000;

type Attack = fn(Door) -> Pin<Box<dyn Future<Output = Result<()>> + Send>>;

/// What is done beside the probe: its word among the parameters, the metrics of launches and offers, and who
/// does it.
static ATTACKS: &[(&str, [&str; 2], Option<Attack>)] = &[
    ("nothing", ALONE, None),
    ("roles", ROLES, Some(|it| Box::pin(many_roles(it)))),
    ("tasks", TASKS, Some(|it| Box::pin(many_tasks(it)))),
    ("ports", PORTS, Some(|it| Box::pin(many_ports(it)))),
    ("answers", STUCK, Some(|it| Box::pin(unread_answers(it)))),
    ("bodies", SLOW, Some(|it| Box::pin(slow_bodies(it)))),
    ("connections", SILENT, Some(|it| Box::pin(silence(it)))),
];
/// All of them, or one.
const CHOICE: &[&str] = &[
    "all",
    "roles",
    "tasks",
    "ports",
    "answers",
    "bodies",
    "connections",
];

/// The two metrics beside something.
macro_rules! beside {
    ($what:literal) => {
        [
            concat!("slowest of 30 launches, ", $what),
            concat!("slowest of 30 offers, ", $what),
        ]
    };
}

const ALONE: [&str; 2] = beside!("alone");
const ROLES: [&str; 2] = beside!("many roles");
const TASKS: [&str; 2] = beside!("many tasks");
const PORTS: [&str; 2] = beside!("many ports");
const STUCK: [&str; 2] = beside!("unread answers");
const SLOW: [&str; 2] = beside!("slow bodies");
const SILENT: [&str; 2] = beside!("silent connections");

const fn goal(metric: &'static str, alone: &'static str) -> Goal {
    Goal {
        metric,
        by: By::Ratio(alone),
        must: 2.0,
        aim: 1.1,
        sizes: ANY,
    }
}

pub(super) static WORKLOAD: Workload = Workload {
    name: "hostile",
    about: "one framework launches task after task and is offered what it gave back, alone and \
            beside one client that sends what is large, many or never finished",
    parameters: &[
        cluster::agents(200),
        choice("beside", CHOICE, "many of which the other client has"),
        TRANSPORT,
        MASTERS,
        MASTER,
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 25,
    goals: &[
        goal(ROLES[0], ALONE[0]),
        goal(ROLES[1], ALONE[1]),
        goal(TASKS[0], ALONE[0]),
        goal(TASKS[1], ALONE[1]),
        goal(PORTS[0], ALONE[0]),
        goal(PORTS[1], ALONE[1]),
        goal(STUCK[0], ALONE[0]),
        goal(STUCK[1], ALONE[1]),
        goal(SLOW[0], ALONE[0]),
        goal(SLOW[1], ALONE[1]),
        goal(SILENT[0], ALONE[0]),
        goal(SILENT[1], ALONE[1]),
    ],
    memory: |values| cluster::memory(values, 200_000),
    run: |measure| cluster::block_on(run(measure)),
};

/// Threads of the other client, behind everything else: it has a machine of its own elsewhere, and what it costs
/// itself is no harm that a master could prevent.
fn elsewhere() -> Result<Runtime> {
    let behind = || {
        // To Linux "this process" is the calling thread. Without it the others are measured as slower.
        let _ = rustix::process::setpriority_process(None, 19);
    };
    let mut threads = runtime::Builder::new_multi_thread();
    threads
        .worker_threads(1)
        .enable_all()
        .on_thread_start(behind);
    Ok(threads.build()?)
}

async fn run(measure: &mut Measure) -> Result<()> {
    let elsewhere = elsewhere()?;
    let outcome = rounds(measure, elsewhere.handle()).await;
    elsewhere.shutdown_background();
    outcome
}

async fn rounds(measure: &mut Measure, elsewhere: &Handle) -> Result<()> {
    let cluster = Cluster::start(measure, |_| Kind::ending(Ending::AtOnce)).await?;
    let transport = measure.values.text("transport").to_owned();
    let client = Client::subscribe(&cluster.reach, &transport, "probe", "probe").await?;
    let mut probe = Probe::new(client);
    let leader = Door::of_leader(&cluster.reach).await?;
    // What others rightly get is no harm that they do.
    prefer(&cluster.reach, "probe").await?;
    let chosen = measure.values.text("beside").to_owned();
    let is_chosen = |name: &str| name == "nothing" || chosen == "all" || chosen == name;
    let attacks: Vec<_> = ATTACKS.iter().filter(|it| is_chosen(it.0)).collect();
    let rounds = measure.repeats * attacks.len() as u64;
    measure.begin("launches and offers", rounds);
    // In turns: whatever else the machine does meanwhile happens to all of them.
    for _ in 0..measure.repeats {
        for (_, metrics, attack) in &attacks {
            let mut others = JoinSet::new();
            if let Some(attack) = attack {
                others.spawn_on(attack(leader.clone()), elsewhere);
            }
            // It has begun, and the one before is over.
            probe.idle(BETWEEN).await?;
            let slowest = slowest(&mut probe).await?;
            for (metric, took) in metrics.iter().zip(slowest) {
                measure.time(metric, took);
            }
            if let Some(ended) = others.try_join_next() {
                ended??;
            }
            if !measure.step() {
                return Ok(());
            }
            others.shutdown().await;
        }
    }
    Ok(())
}

/// The slowest launch and the slowest offer of a round.
async fn slowest(probe: &mut Probe) -> Result<[Duration; 2]> {
    let mut slowest = [Duration::ZERO; 2];
    for _ in 0..ROUND {
        let took = probe.launch(false).await?;
        slowest[0] = slowest[0].max(took.running);
        slowest[1] = slowest[1].max(probe.decline().await?);
        probe.give_back().await?;
    }
    Ok(slowest)
}

/// A framework of very many roles comes and goes.
async fn many_roles(door: Door) -> Result<()> {
    let roles: Vec<String> = (0..MANY_ROLES).map(|it| format!("\"r{it}/x\"")).collect();
    let body = format!(
        r#"{{"type":"SUBSCRIBE","subscribe":{{"framework_info":{{"user":"root","name":"roles",
           "roles":[{}],"capabilities":[{{"type":"MULTI_ROLE"}}]}}}}}}"#,
        roles.join(",")
    );
    loop {
        let mut stream = post(&door, "/api/v1/scheduler", &body, body.len()).await?;
        // The first event, or a refusal; then it goes, and everything of it.
        if stream.read(&mut [0; 4096]).await? == 0 {
            bail!("SUBSCRIBE of {MANY_ROLES} roles was not answered");
        }
    }
}

/// Launches thousands of tasks at once, again and again.
async fn many_tasks(door: Door) -> Result<()> {
    launches(door, MANY, &[]).await
}

/// Launches tasks with thousands of single ports each.
async fn many_ports(door: Door) -> Result<()> {
    let port = |it: u64| v1::value::Range {
        begin: it * 2,
        end: it * 2,
    };
    let ports = v1::Resource {
        name: "ports".into(),
        r#type: v1::value::Type::Ranges as i32,
        ranges: Some(v1::value::Ranges {
            range: (0..MANY as u64).map(port).collect(),
        }),
        ..Default::default()
    };
    launches(door, 100, &[ports]).await
}

async fn launches(door: Door, count: usize, more: &[v1::Resource]) -> Result<()> {
    loop {
        // It is cut off when it reads too little of what it has caused, and comes again.
        let _ = launch(&door, count, more).await;
    }
}

async fn launch(door: &Door, count: usize, more: &[v1::Resource]) -> Result<()> {
    let mut client = Client::subscribe(&door.reach, "http", "hostile", "hostile").await?;
    let mut number = 0;
    loop {
        let Heard::Offers(offers) = client.next().await? else {
            continue;
        };
        let mut offers = offers.into_iter();
        let offer = offers.next().context("an event without offers")?;
        let tasks = (0..count).map(|_| {
            number += 1;
            let id = format!("hostile-{number}");
            let mut task = task::task(id, &offer, 0.01, 1.0, task::shell("true"));
            task.resources.extend_from_slice(more);
            task
        });
        client.calls.launch(&offer, tasks.collect()).await?;
        let rest: Vec<v1::OfferId> = offers.map(|it| it.id).collect();
        if !rest.is_empty() {
            let all = call::decline(rest, None);
            client.calls.call(all).await?;
        }
    }
}

/// Asks for everything, on a few connections, and reads nothing of it.
async fn unread_answers(door: Door) -> Result<()> {
    let mut open = Vec::new();
    for _ in 0..20 {
        let mut stream = door.open().await?;
        let request = door.head("GET /state", "").repeat(50);
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        open.push(stream);
    }
    std::future::pending().await
}

/// Sends large bodies byte by byte.
async fn slow_bodies(door: Door) -> Result<()> {
    let mut open = Vec::new();
    for _ in 0..20 {
        open.push(post(&door, "/api/v1", "{", 32 << 20).await?);
    }
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        for stream in &mut open {
            // Those that were cut off are replaced.
            if stream.write_all(b" ").await.is_err() {
                *stream = post(&door, "/api/v1", "{", 32 << 20).await?;
            }
        }
    }
}

/// Holds connections open and says nothing.
async fn silence(door: Door) -> Result<()> {
    let mut open = Vec::new();
    loop {
        match TcpStream::connect(&door.master).await {
            Ok(stream) if open.len() < CONNECTIONS => open.push(stream),
            // As many as it may have, or more than it is given.
            _ => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn post(door: &Door, path: &str, body: &str, length: usize) -> Result<Box<dyn Io>> {
    let mut stream = door.open().await?;
    let json = "application/json";
    let more = format!("Content-Type: {json}\r\nAccept: {json}\r\nContent-Length: {length}\r\n");
    let head = door.head(&format!("POST {path}"), &more);
    stream.write_all(head.as_bytes()).await?;
    stream.write_all(body.as_bytes()).await?;
    // What TLS has encrypted waits for that.
    stream.flush().await?;
    Ok(stream)
}
