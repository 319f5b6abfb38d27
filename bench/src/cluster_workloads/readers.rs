//! `readers`: measures how much read-only clients slow down launches and offers.

use super::{
    client::FrameworkClient,
    cluster::{self, BenchCluster, MASTER, MASTERS, TRANSPORT},
    latency::LatencyProbe,
    launch_scaling::start_filled_cluster,
    load::{self, LaunchRateLimit, LoadCounters, LoadLimits},
    raw_http::MasterEndpoint,
};
use crate::harness::{
    measurement::Measurement,
    parameters::number,
    result::MetricUnit,
    workload::{ALL_SIZES, GoalStatistic, PerformanceGoal, Workload},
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
use tepui_cli_connection::Context;
use tepui_test_support::http::request_head;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
};

const STATE_RESPONSE_RATE: &str = "answers to /state";
const PAGE_EVENT_RATE: &str = "changes of pages";

/// Builds the names of the probe's two latency metrics: ACCEPT to TASK_RUNNING, and decline to
/// re-offer.
macro_rules! latency_metrics {
    ($beside:literal) => {
        [
            concat!("launched to running, ", $beside),
            concat!("declined to offered again, ", $beside),
        ]
    };
}

const BASELINE_METRICS: [&str; 2] = latency_metrics!("alone");
const VIEWER_METRICS: [&str; 2] = latency_metrics!("beside viewers");

/// For each phase: the kind of concurrent reader, the load's launch rate metric, and the probe's
/// latency metrics.
static PHASES: [(Option<ReaderKind>, &str, [&str; 2]); 4] = [
    (None, "launches, alone", BASELINE_METRICS),
    (
        Some(ReaderKind::Viewer),
        "launches, beside viewers",
        VIEWER_METRICS,
    ),
    (
        Some(ReaderKind::Poller),
        "launches, beside pollers",
        latency_metrics!("beside pollers"),
    ),
    (
        Some(ReaderKind::Stalled),
        "launches, beside stuck streams",
        latency_metrics!("beside stuck streams"),
    ),
];

/// Each list, with the metric for the latency of its first page after a period without readers.
static LISTS: [(&str, &str); 5] = [
    ("tasks", FIRST_PAGE_METRICS[0]),
    ("agents", FIRST_PAGE_METRICS[1]),
    ("frameworks", FIRST_PAGE_METRICS[2]),
    ("roles", FIRST_PAGE_METRICS[3]),
    ("offers", FIRST_PAGE_METRICS[4]),
];
const FIRST_PAGE_METRICS: [&str; 5] = [
    "first page of tasks",
    "first page of agents",
    "first page of frameworks",
    "first page of roles",
    "first page of offers",
];

/// Pause before a phase, so that its readers have started and the previous ones are gone.
const SETTLE_TIME: Duration = Duration::from_millis(1500);
/// Duration of one measurement of a phase.
const PHASE_DURATION: Duration = Duration::from_millis(2500);

const fn tail_latency_goal(index: usize) -> PerformanceGoal {
    PerformanceGoal {
        metric: VIEWER_METRICS[index],
        statistic: GoalStatistic::P99Ratio(BASELINE_METRICS[index]),
        must: 1.2,
        aim: 1.05,
        sizes: ALL_SIZES,
    }
}

const fn first_page_goal(index: usize) -> PerformanceGoal {
    PerformanceGoal {
        metric: FIRST_PAGE_METRICS[index],
        statistic: GoalStatistic::Median,
        must: 0.2,
        aim: 0.1,
        sizes: ALL_SIZES,
    }
}

pub(super) static WORKLOAD: Workload = Workload {
    name: "readers",
    description: "launch and re-offer latency while another framework launches at full speed and the \
         masters hold many tasks: with no readers, with web UI viewers, with /state pollers, and \
         with stalled event stream subscribers",
    parameters: &[
        cluster::agents(1_000),
        number(
            "tasks_per_agent",
            250,
            1,
            1_000,
            "long-running tasks on each full agent",
        ),
        number(
            "full_percent",
            80,
            1,
            95,
            "percentage of agents that are full of long-running tasks",
        ),
        number(
            "viewers",
            20,
            0,
            1_000,
            "number of open web UI pages, each with a different filter",
        ),
        number(
            "pollers",
            20,
            0,
            1_000,
            "number of clients that poll /state continuously",
        ),
        number(
            "stuck",
            20,
            0,
            1_000,
            "number of event stream subscribers that never read",
        ),
        cluster::tasks_per_accept("maximum tasks per ACCEPT of the load framework"),
        TRANSPORT,
        MASTERS,
        MASTER,
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 10,
    goals: &[
        tail_latency_goal(0),
        tail_latency_goal(1),
        first_page_goal(0),
        first_page_goal(1),
        first_page_goal(2),
        first_page_goal(3),
        first_page_goal(4),
    ],
    estimate_memory: |values| {
        let tasks = values.number("agents") * values.number("tasks_per_agent");
        // A `/state` response takes about 700 bytes per task, and a few are built concurrently.
        cluster::estimate_memory(values, tasks + 50_000) + tasks * 700 * 4
    },
    run: |measure| cluster::block_on(run(measure)),
};

/// The kind of read-only client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReaderKind {
    /// Keeps a web UI page open and receives its live updates.
    Viewer,
    /// Polls `/state` continuously.
    Poller,
    /// Subscribes to the event stream and never reads it.
    Stalled,
}

impl ReaderKind {
    /// Returns the configured number of readers of this kind.
    fn count(self, measure: &Measurement) -> u64 {
        measure.number(match self {
            ReaderKind::Viewer => "viewers",
            ReaderKind::Poller => "pollers",
            ReaderKind::Stalled => "stuck",
        })
    }
}

/// Responses and bytes that the readers have received.
#[derive(Debug, Default)]
struct ReaderCounters {
    responses: AtomicU64,
    bytes: AtomicU64,
}

impl ReaderCounters {
    /// Returns the current totals: load tasks that reached TASK_RUNNING, responses, and bytes.
    fn snapshot(&self, load: &LoadCounters) -> [u64; 3] {
        [&load.running, &self.responses, &self.bytes].map(|it| it.load(Ordering::Relaxed))
    }
}

async fn run(measure: &mut Measurement) -> Result<()> {
    if !measure.values.text("master").is_empty() {
        bail!("the readers workload needs its own agents; remove the `master` parameter");
    }
    let full_agents = (measure.number("agents") * measure.number("full_percent") / 100).max(1);
    let (cluster, filler) = start_filled_cluster(measure, full_agents).await?;
    let transport = measure.values.text("transport").to_owned();
    let mut frameworks = JoinSet::new();
    frameworks.spawn(load::drain_events(filler));
    let client = FrameworkClient::subscribe(&cluster.context, &transport, "load", "load").await?;
    let counts = Arc::new(LoadCounters::default());
    let limits = LoadLimits::from_parameters(&measure.values);
    let rate_limit = Arc::new(LaunchRateLimit::default());
    frameworks.spawn(load::run_load_framework(
        client,
        "load".into(),
        limits,
        rate_limit,
        counts.clone(),
    ));
    let leader = leader_addr(&cluster).await?;
    prioritize_role(&cluster.context, "probe").await?;
    let client = FrameworkClient::subscribe(&cluster.context, &transport, "probe", "probe").await?;
    let mut probe = LatencyProbe::new(client);
    probe.idle(Duration::from_secs(2)).await?;
    let reader_counters = Arc::new(ReaderCounters::default());
    let phases = PHASES.iter();
    let phases = phases.filter(|(kind, ..)| kind.is_none_or(|it| it.count(measure) > 0));
    let phases: Vec<_> = phases.collect();
    measure.begin_phase("readers", measure.repeats * phases.len() as u64);
    // Interleave the phases, so that background noise on the host affects them equally.
    for _ in 0..measure.repeats {
        for (kind, rate, latency_names) in &phases {
            let mut readers = JoinSet::new();
            for number in 0..kind.map_or(0, |it| it.count(measure)) {
                match kind {
                    Some(ReaderKind::Viewer) => {
                        readers.spawn(run_viewer(leader, number, reader_counters.clone()))
                    }
                    Some(ReaderKind::Poller) => {
                        readers.spawn(run_poller(leader, reader_counters.clone()))
                    }
                    Some(ReaderKind::Stalled) => readers.spawn(run_stalled_subscriber(leader)),
                    None => break,
                };
            }
            if kind.is_none() {
                measure_first_pages(measure, leader).await?;
            }
            probe.idle(SETTLE_TIME).await?;
            let (started_at, before) = (Instant::now(), reader_counters.snapshot(&counts));
            while started_at.elapsed() < PHASE_DURATION {
                let launched = probe.launch(false).await?;
                measure.record_duration(latency_names[0], launched.running);
                let offered = probe.decline().await?;
                measure.record_duration(latency_names[1], offered);
                probe.release_surplus_offers().await?;
            }
            let seconds = started_at.elapsed().as_secs_f64();
            let [running, responses, bytes] = reader_counters.snapshot(&counts);
            let running = (running - before[0]) as f64 / seconds;
            measure.record_sample(rate, MetricUnit::PerSecond, running);
            let rate_metric = match kind {
                Some(ReaderKind::Viewer) => Some((PAGE_EVENT_RATE, "bytes a change")),
                Some(ReaderKind::Poller) => Some((STATE_RESPONSE_RATE, "bytes an answer")),
                Some(ReaderKind::Stalled) | None => None,
            };
            if let Some((rate_metric, size_metric)) = rate_metric {
                let responses = (responses - before[1]) as f64;
                measure.record_sample(rate_metric, MetricUnit::PerSecond, responses / seconds);
                measure.record_count(
                    rate_metric,
                    size_metric,
                    (bytes - before[2]) as f64 / responses.max(1.0),
                );
            }
            let framework_exit = frameworks.try_join_next();
            let reader_exit = readers.try_join_next();
            if let Some(result) = framework_exit.or(reader_exit) {
                result??;
            }
            readers.shutdown().await;
            if !measure.finish_step() {
                return Ok(());
            }
        }
    }
    let long_running_tasks = full_agents * measure.number("tasks_per_agent");
    measure.record_count(PHASES[0].1, "tasks that stay", long_running_tasks as f64);
    frameworks.shutdown().await;
    Ok(())
}

/// Times the first page of each list, as the web UI requests it on opening.
pub(super) async fn measure_first_pages(
    measure: &mut Measurement,
    leader: SocketAddr,
) -> Result<()> {
    for (list, metric) in LISTS {
        let started_at = Instant::now();
        let path = format!("/tepui/v1/list/{list}");
        let (status, body) = crate::http_client::send_request(leader, "GET", &path, "").await?;
        if status != 200 {
            bail!("{path} returned {status}: {body}");
        }
        measure.record_duration(metric, started_at.elapsed());
    }
    Ok(())
}

/// Gives a role so high a weight that DRF always serves it first. Resources that it releases are
/// then re-offered to it, regardless of other demand.
pub(super) async fn prioritize_role(masters: &Context, role: &str) -> Result<()> {
    update_weights(masters, json!([{ "role": role, "weight": 1_000_000 }])).await
}

/// Sets role weights through the operator API.
pub(super) async fn update_weights(masters: &Context, weights: Value) -> Result<()> {
    let weights = json!({ "weight_infos": weights });
    let result = masters.api()?.call("UPDATE_WEIGHTS", weights).await;
    result.map(drop).context("cannot update role weights")
}

async fn leader_addr(cluster: &BenchCluster) -> Result<SocketAddr> {
    Ok(MasterEndpoint::find_leader(&cluster.context)
        .await?
        .master
        .parse()?)
}

/// Watches a page of the task list, with a query that no other viewer shares.
async fn run_viewer(
    master: SocketAddr,
    number: u64,
    reader_counters: Arc<ReaderCounters>,
) -> Result<()> {
    let sort = ["-since", "mem", "name", "host,-cpus"][number as usize % 4];
    let path = format!("/tepui/v1/list/tasks?where=id!={number}&sort={sort}&limit=100");
    let request = request_head(
        &master.to_string(),
        "GET",
        &path,
        &[("Accept", "text/event-stream")],
    );
    let mut stream = TcpStream::connect(master).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut buffer = vec![0; 64 << 10];
    loop {
        let count = stream.read(&mut buffer).await?;
        if count == 0 {
            bail!("the master closed the task list stream");
        }
        // Each event is written in one piece, so its prefix is not split across reads.
        // Heartbeats are not updates.
        let windows = buffer[..count].windows(11);
        let event_starts = windows.filter(|it| matches!(*it, b"event: page" | b"event: chan"));
        reader_counters
            .responses
            .fetch_add(event_starts.count() as u64, Ordering::Relaxed);
        reader_counters
            .bytes
            .fetch_add(count as u64, Ordering::Relaxed);
    }
}

/// Requests `/state` in a loop and discards the responses.
async fn run_poller(master: SocketAddr, reader_counters: Arc<ReaderCounters>) -> Result<()> {
    let request = format!("GET /state HTTP/1.0\r\nHost: {master}\r\n\r\n");
    let mut buffer = vec![0; 256 << 10];
    loop {
        let mut stream = TcpStream::connect(master).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut is_first_chunk = true;
        loop {
            let count = stream.read(&mut buffer).await?;
            if count == 0 {
                break;
            }
            if is_first_chunk
                && !buffer[..count].starts_with(b"HTTP/1.0 200")
                && !buffer[..count].starts_with(b"HTTP/1.1 200")
            {
                bail!(
                    "/state returned {}",
                    String::from_utf8_lossy(&buffer[..count.min(200)])
                );
            }
            is_first_chunk = false;
            reader_counters
                .bytes
                .fetch_add(count as u64, Ordering::Relaxed);
        }
        reader_counters.responses.fetch_add(1, Ordering::Relaxed);
    }
}

/// Subscribes to the operator event stream and never reads it.
async fn run_stalled_subscriber(master: SocketAddr) -> Result<()> {
    let body = r#"{"type":"SUBSCRIBE"}"#;
    let request = crate::http_client::json_request(master, "POST", "/api/v1", body);
    let mut stream = TcpStream::connect(master).await?;
    stream.write_all(&request).await?;
    std::future::pending::<()>().await;
    Ok(())
}
