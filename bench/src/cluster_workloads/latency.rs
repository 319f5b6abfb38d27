//! `latency`: measures the time from ACCEPT to TASK_RUNNING, and from freeing resources to their
//! next offer.

use super::{
    client::{FrameworkClient, FrameworkEvent},
    cluster::{self, BenchCluster, MASTER, MASTERS, TRANSPORT},
    load::{self, LaunchRateLimit, LoadCounters, LoadLimits},
};
use crate::{
    harness::{
        interrupt, measurement::Measurement, parameters::number, result::MetricUnit,
        workload::Workload,
    },
    noop_agent::{AgentProfile, TaskLifetime},
};
use anyhow::{Result, bail};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use tepui_scheduler_api::{call, task, v1};
use tokio::task::JoinSet;

const UNLOADED_LATENCY: &str = "offer in hand to RUNNING, unloaded";
const LOADED_LATENCY: &str = "offer in hand to RUNNING, at half the peak";
const REOFFER_AFTER_DECLINE: &str = "declined to offered again";
const REOFFER_AFTER_FINISH: &str = "end of a task to a new offer";
const PEAK_RATE: &str = "launches at the peak";

/// CPUs per probe task.
const CPUS: f64 = 0.1;

/// Timeout for an expected event. A healthy cluster never reaches it.
const EVENT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) static WORKLOAD: Workload = Workload {
    name: "latency",
    description: "latency of sequential launches by one framework: first alone, then alongside another \
         framework that launches at half its peak rate",
    parameters: &[
        cluster::agents(200),
        number(
            "peak_seconds",
            5,
            1,
            600,
            "seconds spent measuring the peak rate, after one second of warm-up",
        ),
        cluster::tasks_per_accept("maximum tasks per ACCEPT of the load framework"),
        TRANSPORT,
        MASTERS,
        MASTER,
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 300,
    goals: &[],
    estimate_memory: |values| cluster::estimate_memory(values, 50_000),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let cluster = BenchCluster::start(measure, |_| {
        AgentProfile::with_task_lifetime(TaskLifetime::Immediate)
    })
    .await?;
    let transport = measure.values.text("transport").to_owned();
    let client = FrameworkClient::subscribe(&cluster.context, &transport, "probe", "probe").await?;
    let mut probe = LatencyProbe::new(client);
    measure.begin_phase(UNLOADED_LATENCY, measure.repeats);
    for _ in 0..measure.repeats {
        let latency = probe.launch(true).await?;
        measure.record_duration(UNLOADED_LATENCY, latency.running);
        measure.record_duration(REOFFER_AFTER_FINISH, latency.offered);
        let reoffer_latency = probe.decline().await?;
        measure.record_duration(REOFFER_AFTER_DECLINE, reoffer_latency);
        if !measure.finish_step() {
            return Ok(());
        }
    }
    let (pace, counts) = (
        Arc::new(LaunchRateLimit::default()),
        Arc::new(LoadCounters::default()),
    );
    // Release the probe's offers, which would otherwise be unavailable to the load framework.
    probe.release_surplus_offers().await?;
    let mut load_framework = JoinSet::new();
    let client = FrameworkClient::subscribe(&cluster.context, &transport, "load", "load").await?;
    let limits = LoadLimits::from_parameters(&measure.values);
    load_framework.spawn(load::run_load_framework(
        client,
        "load".into(),
        limits,
        pace.clone(),
        counts.clone(),
    ));
    let seconds = measure.number("peak_seconds");
    measure.begin_phase(PEAK_RATE, seconds);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut peak = 0;
    for _ in 0..seconds {
        let before = counts.running.load(Ordering::Relaxed);
        // Keep reading the probe's events, so that it does not fall behind.
        probe.idle(Duration::from_secs(1)).await?;
        let count = counts.running.load(Ordering::Relaxed) - before;
        measure.record_sample(PEAK_RATE, MetricUnit::PerSecond, count as f64);
        peak = peak.max(count);
        if !measure.finish_step() {
            return Ok(());
        }
    }
    if peak == 0 {
        bail!("nothing was launched within {seconds} s");
    }
    pace.set((peak / 2).max(1));
    probe.idle(Duration::from_secs(1)).await?;
    measure.begin_phase(LOADED_LATENCY, measure.repeats);
    for _ in 0..measure.repeats {
        let latency = probe.launch(false).await?;
        measure.record_duration(LOADED_LATENCY, latency.running);
        if let Some(result) = load_framework.try_join_next() {
            result??;
        }
        if !measure.finish_step() {
            break;
        }
    }
    measure.record_count(
        LOADED_LATENCY,
        "launches a second beside it",
        (peak / 2) as f64,
    );
    load_framework.shutdown().await;
    Ok(())
}

/// A framework that measures launch and offer latency.
pub(super) struct LatencyProbe {
    client: FrameworkClient,
    offers: VecDeque<v1::Offer>,
    /// Agents with a long decline filter. The probe avoids them: the filter could also match
    /// resources that are freed there later, which would then not be re-offered.
    filtered_agents: BTreeSet<String>,
    last_task_id: u64,
}

/// Latencies of one launch.
#[derive(Default)]
pub(super) struct LaunchLatency {
    /// From the ACCEPT call to the TASK_RUNNING update.
    pub(super) running: Duration,
    /// From the terminal update to the next offer of the task's resources.
    offered: Duration,
}

impl LatencyProbe {
    pub(super) fn new(client: FrameworkClient) -> LatencyProbe {
        LatencyProbe {
            client,
            offers: VecDeque::new(),
            filtered_agents: BTreeSet::new(),
            last_task_id: 0,
        }
    }

    /// Returns the next event, or `None` if none arrives within 500 ms.
    async fn poll_event(&mut self) -> Result<Option<FrameworkEvent>> {
        const POLL_TIMEOUT: Duration = Duration::from_millis(500);
        if interrupt::is_requested() {
            bail!("interrupted while waiting for an event");
        }
        match tokio::time::timeout(POLL_TIMEOUT, self.client.next()).await {
            Ok(event) => event.map(Some),
            Err(_) => Ok(None),
        }
    }

    async fn next_event(&mut self) -> Result<FrameworkEvent> {
        let started_at = Instant::now();
        while started_at.elapsed() < EVENT_TIMEOUT {
            if let Some(event) = self.poll_event().await? {
                return Ok(event);
            }
        }
        bail!("no event received within {EVENT_TIMEOUT:?}")
    }

    async fn next_usable_offer(&mut self) -> Result<v1::Offer> {
        let fits = |it: &v1::Offer| task::amount(&it.resources, "cpus") >= CPUS;
        let started_at = Instant::now();
        while started_at.elapsed() < EVENT_TIMEOUT {
            if let Some(it) = self.offers.pop_front() {
                if fits(&it) && !self.filtered_agents.contains(&it.agent_id.value) {
                    return Ok(it);
                }
                // Without a filter, this unusable offer would come back immediately.
                self.decline_indefinitely(vec![it]).await?;
                continue;
            }
            match self.poll_event().await? {
                Some(event) => self.track_offers(event),
                // No offers arrive because too many agents are filtered. Clear the filters.
                None => {
                    self.filtered_agents.clear();
                    self.client.calls.call(call::revive(Vec::new())).await?;
                }
            }
        }
        bail!("no offer large enough for a task arrived within {EVENT_TIMEOUT:?}")
    }

    fn track_offers(&mut self, event: FrameworkEvent) {
        match event {
            FrameworkEvent::Offers(new_offers) => self.offers.extend(new_offers),
            FrameworkEvent::Rescind(id) => self.offers.retain(|it| it.id != id),
            FrameworkEvent::Update(_) | FrameworkEvent::Disconnected | FrameworkEvent::Other => {}
        }
    }

    /// Launches one task and waits until it finishes. With `until_offered`, also waits until its
    /// resources are re-offered; under load they may go to the other framework instead.
    pub(super) async fn launch(&mut self, until_offered: bool) -> Result<LaunchLatency> {
        let mut offer = self.next_usable_offer().await?;
        let started_at = Instant::now();
        let mut id = self.send_launch(&offer).await?;
        let mut latency = LaunchLatency::default();
        let (mut ended, mut offered) = (None, None);
        // The remainder of the offer is re-offered first. The task's own resources are recognized
        // by their smaller size.
        let is_freed = |it: &v1::Offer, original: &v1::Offer| {
            it.agent_id == original.agent_id && task::amount(&it.resources, "cpus") < CPUS * 1.5
        };
        loop {
            match self.next_event().await? {
                FrameworkEvent::Update(it) if it.task_id.value == id => match it.state() {
                    v1::TaskState::TaskRunning => latency.running = started_at.elapsed(),
                    v1::TaskState::TaskStarting | v1::TaskState::TaskStaging => {}
                    v1::TaskState::TaskFinished => ended = Some(Instant::now()),
                    // The offer was rescinded. The retry counts toward the latency, as it would for
                    // any framework.
                    _ if it.reason() == v1::task_status::Reason::InvalidOffers => {
                        offer = self.next_usable_offer().await?;
                        id = self.send_launch(&offer).await?;
                    }
                    other => bail!(
                        "a probe task reached the unexpected state {}",
                        other.as_str_name()
                    ),
                },
                FrameworkEvent::Offers(new_offers) => {
                    if !latency.running.is_zero()
                        && new_offers.iter().any(|it| is_freed(it, &offer))
                    {
                        offered = Some(Instant::now());
                    }
                    self.offers.extend(new_offers);
                }
                FrameworkEvent::Rescind(id) => self.offers.retain(|it| it.id != id),
                FrameworkEvent::Update(_)
                | FrameworkEvent::Disconnected
                | FrameworkEvent::Other => {}
            }
            match (ended, offered) {
                (Some(_), _) if !until_offered => return Ok(latency),
                (Some(ended), Some(offered)) => {
                    // The offer may arrive before the update.
                    latency.offered = offered.saturating_duration_since(ended);
                    return Ok(latency);
                }
                _ => {}
            }
        }
    }

    /// Sends an ACCEPT for one task and returns the task ID.
    async fn send_launch(&mut self, offer: &v1::Offer) -> Result<String> {
        self.last_task_id += 1;
        let id = format!("probe-{}", self.last_task_id);
        let task = task::task(id.clone(), offer, CPUS, 32.0, task::shell("true"));
        self.client.calls.launch(offer, vec![task]).await?;
        Ok(id)
    }

    /// Declines one offer with a zero filter and returns the time until its agent is offered again.
    pub(super) async fn decline(&mut self) -> Result<Duration> {
        let offer = self.next_usable_offer().await?;
        let started_at = Instant::now();
        self.client.calls.decline(vec![offer.id], 0.0).await?;
        loop {
            if started_at.elapsed() > EVENT_TIMEOUT || interrupt::is_requested() {
                bail!("an agent was not offered again within {EVENT_TIMEOUT:?}");
            }
            match self.next_event().await? {
                FrameworkEvent::Offers(new_offers) => {
                    let is_reoffered = new_offers.iter().any(|it| it.agent_id == offer.agent_id);
                    let latency = started_at.elapsed();
                    self.offers.extend(new_offers);
                    if is_reoffered {
                        return Ok(latency);
                    }
                }
                FrameworkEvent::Rescind(id) => self.offers.retain(|it| it.id != id),
                FrameworkEvent::Update(_)
                | FrameworkEvent::Disconnected
                | FrameworkEvent::Other => {}
            }
        }
    }

    /// Holds the offers of a few agents and declines the rest with a long filter.
    pub(super) async fn release_surplus_offers(&mut self) -> Result<()> {
        const MAX_HELD_AGENTS: usize = 5;
        let mut held_agents = BTreeSet::new();
        let (offers, rest): (VecDeque<_>, VecDeque<_>) = self.offers.drain(..).partition(|it| {
            let agent = &it.agent_id.value;
            let has_capacity = held_agents.len() < MAX_HELD_AGENTS || held_agents.contains(agent);
            let should_hold = has_capacity && !self.filtered_agents.contains(agent);
            if should_hold {
                held_agents.insert(agent.clone());
            }
            should_hold
        });
        self.offers = offers;
        self.decline_indefinitely(rest.into()).await
    }

    /// Declines offers with a filter that outlasts the run.
    async fn decline_indefinitely(&mut self, offers: Vec<v1::Offer>) -> Result<()> {
        if offers.is_empty() {
            return Ok(());
        }
        let agents = offers.iter().map(|it| it.agent_id.value.clone());
        self.filtered_agents.extend(agents);
        let ids = offers.into_iter().map(|it| it.id).collect();
        self.client.calls.decline(ids, 1e6).await
    }

    /// Processes events for `duration` without launching anything.
    pub(super) async fn idle(&mut self, duration: Duration) -> Result<()> {
        let deadline = tokio::time::Instant::now() + duration;
        loop {
            match tokio::time::timeout_at(deadline, self.client.next()).await {
                Err(_) => return Ok(()),
                Ok(Ok(FrameworkEvent::Offers(new_offers))) => {
                    self.offers.extend(new_offers);
                    self.release_surplus_offers().await?;
                }
                Ok(Ok(FrameworkEvent::Rescind(id))) => self.offers.retain(|it| it.id != id),
                Ok(event) => drop(event?),
            }
        }
    }
}
