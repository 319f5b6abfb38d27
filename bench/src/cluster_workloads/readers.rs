//! `readers`: what those who only look cost those who work.

use super::{
    client::Client,
    cluster::{self, Cluster, MASTER, MASTERS, TRANSPORT},
    raw_http::Door,
    launch_scaling::filled,
    latency::Probe,
    load::{self, Counts, Limits, Pace},
};
use crate::harness::{
    parameters::number,
    measurement::Measure,
    result::Unit,
    workload::{ANY, By, Goal, Workload},
};
use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tepui_cli::Context;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
};

const ANSWERS: &str = "answers to /state";
const EVENTS: &str = "changes of pages";

/// The times of the probe: from an offer in hand to RUNNING, and from declined to offered again.
macro_rules! times {
    ($beside:literal) => {
        [
            concat!("launched to running, ", $beside),
            concat!("declined to offered again, ", $beside),
        ]
    };
}

const ALONE: [&str; 2] = times!("alone");
const VIEWED: [&str; 2] = times!("beside viewers");

/// Who reads meanwhile, the rate of launches of the load, and the times of the probe.
static PHASES: [(Option<Kind>, &str, [&str; 2]); 4] = [
    (None, "launches, alone", ALONE),
    (Some(Kind::Viewer), "launches, beside viewers", VIEWED),
    (
        Some(Kind::Poller),
        "launches, beside pollers",
        times!("beside pollers"),
    ),
    (
        Some(Kind::Stuck),
        "launches, beside stuck streams",
        times!("beside stuck streams"),
    ),
];

/// Lists, and how long the first page of each takes whom nobody was before for a while.
static LISTS: [(&str, &str); 5] = [
    ("tasks", FIRST_PAGES[0]),
    ("agents", FIRST_PAGES[1]),
    ("frameworks", FIRST_PAGES[2]),
    ("roles", FIRST_PAGES[3]),
    ("offers", FIRST_PAGES[4]),
];
const FIRST_PAGES: [&str; 5] = [
    "first page of tasks",
    "first page of agents",
    "first page of frameworks",
    "first page of roles",
    "first page of offers",
];

/// Before a phase is measured: those who read have begun, and the ones before are gone.
const BETWEEN: Duration = Duration::from_millis(1500);
/// How long one is measured at a time.
const PHASE: Duration = Duration::from_millis(2500);

const fn tail(at: usize) -> Goal {
    Goal {
        metric: VIEWED[at],
        by: By::Tail(ALONE[at]),
        must: 1.2,
        aim: 1.05,
        sizes: ANY,
    }
}

const fn within(at: usize) -> Goal {
    Goal {
        metric: FIRST_PAGES[at],
        by: By::Value,
        must: 0.2,
        aim: 0.1,
        sizes: ANY,
    }
}

pub(super) static WORKLOAD: Workload = Workload {
    name: "readers",
    about: "how long a launch takes, and declined resources until they are offered again, beside a \
            framework that launches as fast as it can: alone, beside people who watch lists, beside pollers \
            of /state, and beside readers of the event stream that are stuck; the masters keep many tasks \
            meanwhile",
    parameters: &[
        cluster::agents(1_000),
        number(
            "tasks_per_agent",
            250,
            1,
            1_000,
            "tasks that stay on each full agent",
        ),
        number(
            "full_percent",
            80,
            1,
            95,
            "agents that are full of tasks that stay, of a hundred",
        ),
        number(
            "viewers",
            20,
            0,
            1_000,
            "pages that are open in browsers, each with another filter",
        ),
        number(
            "pollers",
            20,
            0,
            1_000,
            "connections that ask for /state again and again",
        ),
        number(
            "stuck",
            20,
            0,
            1_000,
            "connections that subscribe to events and read nothing",
        ),
        cluster::tasks_per_accept("most tasks of one ACCEPT of the load"),
        TRANSPORT,
        MASTERS,
        MASTER,
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 10,
    goals: &[
        tail(0),
        tail(1),
        within(0),
        within(1),
        within(2),
        within(3),
        within(4),
    ],
    memory: |values| {
        let tasks = values.number("agents") * values.number("tasks_per_agent");
        // An answer is about 700 bytes a task; a few are made at a time.
        cluster::memory(values, tasks + 50_000) + tasks * 700 * 4
    },
    run: |measure| cluster::block_on(run(measure)),
};

/// Who looks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Has a page open, which shows what changes.
    Viewer,
    /// Asks for everything again and again.
    Poller,
    /// Reads nothing of what it has subscribed to.
    Stuck,
}

impl Kind {
    /// How many there are.
    fn count(self, measure: &Measure) -> u64 {
        measure.number(match self {
            Kind::Viewer => "viewers",
            Kind::Poller => "pollers",
            Kind::Stuck => "stuck",
        })
    }
}

/// What readers got.
#[derive(Debug, Default)]
struct Got {
    answers: AtomicU64,
    bytes: AtomicU64,
}

impl Got {
    /// Tasks of the load that have run, answers and bytes so far.
    fn count(&self, load: &Counts) -> [u64; 3] {
        [&load.running, &self.answers, &self.bytes].map(|it| it.load(Ordering::Relaxed))
    }
}

async fn run(measure: &mut Measure) -> Result<()> {
    if !measure.values.text("master").is_empty() {
        bail!("readers fills agents of its own; run it without master");
    }
    let full = (measure.number("agents") * measure.number("full_percent") / 100).max(1);
    let (cluster, filler) = filled(measure, full).await?;
    let transport = measure.values.text("transport").to_owned();
    let mut frameworks = JoinSet::new();
    frameworks.spawn(load::keep(filler));
    let client = Client::subscribe(&cluster.reach, &transport, "load", "load").await?;
    let counts = Arc::new(Counts::default());
    let limits = Limits::of(&measure.values);
    let pace = Arc::new(Pace::default());
    frameworks.spawn(load::launch(
        client,
        "load".into(),
        limits,
        pace,
        counts.clone(),
    ));
    let leader = leader(&cluster).await?;
    prefer(&cluster.reach, "probe").await?;
    let client = Client::subscribe(&cluster.reach, &transport, "probe", "probe").await?;
    let mut probe = Probe::new(client);
    probe.idle(Duration::from_secs(2)).await?;
    let got = Arc::new(Got::default());
    let phases = PHASES.iter();
    let phases = phases.filter(|(kind, ..)| kind.is_none_or(|it| it.count(measure) > 0));
    let phases: Vec<_> = phases.collect();
    measure.begin("readers", measure.repeats * phases.len() as u64);
    // In turns: whatever else the machine does meanwhile happens to all of them.
    for _ in 0..measure.repeats {
        for (kind, rate, times) in &phases {
            let mut readers = JoinSet::new();
            for number in 0..kind.map_or(0, |it| it.count(measure)) {
                match kind {
                    Some(Kind::Viewer) => readers.spawn(view(leader, number, got.clone())),
                    Some(Kind::Poller) => readers.spawn(poll(leader, got.clone())),
                    Some(Kind::Stuck) => readers.spawn(stuck(leader)),
                    None => break,
                };
            }
            if kind.is_none() {
                first_pages(measure, leader).await?;
            }
            probe.idle(BETWEEN).await?;
            let (since, before) = (Instant::now(), got.count(&counts));
            while since.elapsed() < PHASE {
                let launched = probe.launch(false).await?;
                measure.time(times[0], launched.running);
                let offered = probe.decline().await?;
                measure.time(times[1], offered);
                probe.give_back().await?;
            }
            let seconds = since.elapsed().as_secs_f64();
            let [running, answers, bytes] = got.count(&counts);
            let running = (running - before[0]) as f64 / seconds;
            measure.sample(rate, Unit::PerSecond, running);
            let what = match kind {
                Some(Kind::Viewer) => Some((EVENTS, "bytes a change")),
                Some(Kind::Poller) => Some((ANSWERS, "bytes an answer")),
                Some(Kind::Stuck) | None => None,
            };
            if let Some((what, size)) = what {
                let answers = (answers - before[1]) as f64;
                measure.sample(what, Unit::PerSecond, answers / seconds);
                measure.count(what, size, (bytes - before[2]) as f64 / answers.max(1.0));
            }
            let of_frameworks = frameworks.try_join_next();
            let of_readers = readers.try_join_next();
            if let Some(ended) = of_frameworks.or(of_readers) {
                ended??;
            }
            readers.shutdown().await;
            if !measure.step() {
                return Ok(());
            }
        }
    }
    let stay = full * measure.number("tasks_per_agent");
    measure.count(PHASES[0].1, "tasks that stay", stay as f64);
    frameworks.shutdown().await;
    Ok(())
}

/// Asks for the first page of each list, as who opens the web interface does.
async fn first_pages(measure: &mut Measure, leader: SocketAddr) -> Result<()> {
    for (list, metric) in LISTS {
        let since = Instant::now();
        let path = format!("/tepui/v1/list/{list}");
        let (status, answer) = crate::http_client::request(leader, "GET", &path, "").await?;
        if status != 200 {
            bail!("{path} was answered by {status}: {answer}");
        }
        measure.time(metric, since.elapsed());
    }
    Ok(())
}

/// Gives a role so much weight that it is always the next to be served: what it gives back comes
/// back, whatever others want.
pub(super) async fn prefer(masters: &Context, role: &str) -> Result<()> {
    weigh(masters, json!([{ "role": role, "weight": 1_000_000 }])).await
}

/// Gives roles their weights, as an operator would.
pub(super) async fn weigh(masters: &Context, weights: Value) -> Result<()> {
    let weights = json!({ "weight_infos": weights });
    let done = masters.api()?.call("UPDATE_WEIGHTS", weights).await;
    done.map(drop).context("weights of roles")
}

async fn leader(cluster: &Cluster) -> Result<SocketAddr> {
    Ok(Door::of_leader(&cluster.reach).await?.master.parse()?)
}

/// Watches a page of the tasks, sorted and filtered as nobody else's.
async fn view(master: SocketAddr, number: u64, got: Arc<Got>) -> Result<()> {
    let sort = ["-since", "mem", "name", "host,-cpus"][number as usize % 4];
    let request = format!(
        "GET /tepui/v1/list/tasks?where=id!={number}&sort={sort}&limit=100 HTTP/1.1\r\n\
         Host: {master}\r\nAccept: text/event-stream\r\n\r\n"
    );
    let mut stream = TcpStream::connect(master).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut buffer = vec![0; 64 << 10];
    loop {
        let count = stream.read(&mut buffer).await?;
        if count == 0 {
            bail!("a page of tasks ended");
        }
        // An event is written at once.
        let begins = buffer[..count].windows(7).filter(|it| it == b"event: ");
        got.answers
            .fetch_add(begins.count() as u64, Ordering::Relaxed);
        got.bytes.fetch_add(count as u64, Ordering::Relaxed);
    }
}

/// Asks for the state, and throws the answer away, again and again.
async fn poll(master: SocketAddr, got: Arc<Got>) -> Result<()> {
    let request = format!("GET /state HTTP/1.0\r\nHost: {master}\r\n\r\n");
    let mut buffer = vec![0; 256 << 10];
    loop {
        let mut stream = TcpStream::connect(master).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut first = true;
        loop {
            let count = stream.read(&mut buffer).await?;
            if count == 0 {
                break;
            }
            if first
                && !buffer[..count].starts_with(b"HTTP/1.0 200")
                && !buffer[..count].starts_with(b"HTTP/1.1 200")
            {
                bail!(
                    "/state was answered by {}",
                    String::from_utf8_lossy(&buffer[..count.min(200)])
                );
            }
            first = false;
            got.bytes.fetch_add(count as u64, Ordering::Relaxed);
        }
        got.answers.fetch_add(1, Ordering::Relaxed);
    }
}

/// Subscribes to all events, and reads none of them.
async fn stuck(master: SocketAddr) -> Result<()> {
    let body = r#"{"type":"SUBSCRIBE"}"#;
    let request = format!(
        "POST /api/v1 HTTP/1.1\r\nHost: {master}\r\nContent-Type: application/json\r\n\
         Accept: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = TcpStream::connect(master).await?;
    stream.write_all(request.as_bytes()).await?;
    std::future::pending::<()>().await;
    Ok(())
}
