//! Load generators: a framework that launches at full speed or at a given rate, and one that fills
//! agents.

use super::client::{FrameworkClient, FrameworkEvent};
use crate::harness::{interrupt, parameters::ParameterValues};
use anyhow::{Context, Result, bail};
use futures_util::{StreamExt, stream::FuturesUnordered};
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tepui_scheduler_api::{call, task, v1};

/// Resources per load task.
const CPUS: f64 = 0.1;
const MEM_MB: f64 = 32.0;

/// Counters shared by all frameworks of a run.
#[derive(Debug, Default)]
pub(super) struct LoadCounters {
    /// Tasks sent in ACCEPT calls.
    pub(super) launched: AtomicU64,
    /// ACCEPT calls sent.
    pub(super) accepts: AtomicU64,
    /// Tasks whose TASK_RUNNING was received and acknowledged.
    pub(super) running: AtomicU64,
    /// Status updates with a state other than TASK_RUNNING or TASK_FINISHED.
    pub(super) failed: AtomicU64,
}

/// Launch rate limit in tasks per second. Zero means unlimited.
#[derive(Debug, Default)]
pub(super) struct LaunchRateLimit(AtomicU64);

impl LaunchRateLimit {
    /// Changes the limit. Zero removes it.
    pub(super) fn set(&self, tasks_per_second: u64) {
        self.0.store(tasks_per_second, Ordering::Relaxed);
    }
}

/// Maximum number of concurrent ACCEPT calls. Pipelining keeps events flowing, and one offer does
/// not wait for another's response.
const MAX_CALLS_IN_FLIGHT: usize = 16;

/// Limits of a load framework.
#[derive(Clone, Copy, Debug)]
pub(super) struct LoadLimits {
    /// Maximum number of tasks per ACCEPT.
    pub(super) tasks_per_accept: u64,
    /// Maximum number of non-terminal tasks. Without it, a framework that launches faster than its
    /// tasks finish would eventually fill every agent.
    pub(super) max_active_tasks: u64,
}

impl LoadLimits {
    /// Default limit on non-terminal tasks.
    pub(super) const DEFAULT_MAX_ACTIVE_TASKS: u64 = 1_000;

    /// Builds the limits from the run's `tasks_per_accept` parameter.
    pub(super) fn from_parameters(values: &ParameterValues) -> LoadLimits {
        LoadLimits {
            tasks_per_accept: values.number("tasks_per_accept"),
            max_active_tasks: LoadLimits::DEFAULT_MAX_ACTIVE_TASKS,
        }
    }
}

/// Launches short-lived tasks on every offer. Returns only on error.
pub(super) async fn run_load_framework(
    mut client: FrameworkClient,
    name: String,
    limits: LoadLimits,
    rate_limit: Arc<LaunchRateLimit>,
    counts: Arc<LoadCounters>,
) -> Result<()> {
    let mut offers: VecDeque<v1::Offer> = VecDeque::new();
    let mut calls = FuturesUnordered::new();
    let (mut next_task_id, mut active_tasks, mut tokens) = (0_u64, 0_u64, 0.0_f64);
    let max_tasks = limits.tasks_per_accept;
    let mut last_refill = Instant::now();
    loop {
        let max_rate = rate_limit.0.load(Ordering::Relaxed);
        tokens = match max_rate {
            0 => max_tasks as f64,
            // Token bucket with a burst of 100 ms worth of launches.
            _ => (tokens + last_refill.elapsed().as_secs_f64() * max_rate as f64)
                .min((max_rate as f64 / 10.0).max(1.0)),
        };
        last_refill = Instant::now();
        while tokens >= 1.0
            && calls.len() < MAX_CALLS_IN_FLIGHT
            && active_tasks + max_tasks <= limits.max_active_tasks.max(max_tasks)
            && let Some(offer) = offers.pop_front()
        {
            let max_tasks = max_tasks.min(tokens as u64);
            let tasks = tasks_for_offer(&offer, &name, max_tasks, &mut next_task_id);
            let count = tasks.len() as u64;
            active_tasks += count;
            let driver = client.calls.clone();
            calls.push(async move { driver.launch(&offer, tasks).await });
            counts.launched.fetch_add(count, Ordering::Relaxed);
            counts.accepts.fetch_add(1, Ordering::Relaxed);
            if max_rate > 0 {
                tokens -= count as f64;
            }
        }
        // While offers are held back by the rate limit, wake up regularly to refill the tokens.
        let wake_after = if offers.is_empty() || max_rate == 0 {
            Duration::from_secs(3600)
        } else {
            Duration::from_millis(2)
        };
        let event = tokio::select! {
            event = client.next() => event?,
            Some(result) = calls.next() => {
                let is_lost = result.as_ref().is_err_and(|error| {
                    matches!(error.downcast_ref(), Some(tepui_scheduler_api::Error::Disconnected(_)))
                });
                if !(is_lost && client.allow_reconnect) {
                    result?;
                }
                continue;
            }
            () = tokio::time::sleep(wake_after) => continue,
        };
        match event {
            FrameworkEvent::Offers(new_offers) => offers.extend(new_offers),
            FrameworkEvent::Rescind(id) => offers.retain(|it| it.id != id),
            FrameworkEvent::Update(status) => {
                let state = status.state();
                active_tasks = active_tasks.saturating_sub(u64::from(task::is_terminal(state)));
                let count = match state {
                    // A reconciliation result has no UUID, and is not a new launch.
                    v1::TaskState::TaskRunning if status.uuid.is_none() => continue,
                    v1::TaskState::TaskRunning => &counts.running,
                    v1::TaskState::TaskFinished => continue,
                    _ => &counts.failed,
                };
                count.fetch_add(1, Ordering::Relaxed);
            }
            FrameworkEvent::Disconnected => {
                offers.clear();
                // The tasks of a lost ACCEPT never get a terminal update.
                active_tasks = 0;
            }
            FrameworkEvent::Other => {}
        }
    }
}

/// Builds as many tasks as fit in the offer, up to `max_tasks`.
fn tasks_for_offer(
    offer: &v1::Offer,
    name: &str,
    max_tasks: u64,
    next_task_id: &mut u64,
) -> Vec<v1::TaskInfo> {
    let capacity = |name: &str, per_task: f64| {
        (task::amount(&offer.resources, name) / per_task).floor() as u64
    };
    let count = capacity("cpus", CPUS)
        .min(capacity("mem", MEM_MB))
        .min(max_tasks);
    let mut tasks = Vec::with_capacity(count as usize);
    for _ in 0..count {
        let id = format!("{name}-{next_task_id}");
        *next_task_id += 1;
        tasks.push(task::task(id, offer, CPUS, MEM_MB, task::shell("true")));
    }
    tasks
}

/// Returns the encoded size of one load task.
pub(super) fn task_bytes() -> usize {
    let offer = v1::Offer {
        agent_id: v1::AgentId {
            value: format!("{}-S100", uuid::Uuid::nil()),
        },
        ..Default::default()
    };
    let task = task::task("load-0-1000000", &offer, CPUS, MEM_MB, task::shell("true"));
    prost::Message::encoded_len(&task)
}

/// Maximum number of launched tasks whose TASK_RUNNING has not been read yet.
pub(super) const MAX_PENDING_TASKS: u64 = 10_000;

/// Returns the template of a task that outlives the run.
pub(super) fn long_running_task() -> v1::TaskInfo {
    v1::TaskInfo {
        command: Some(task::shell("sleep 1000000")),
        ..Default::default()
    }
}

/// Fills each of the first `agents` agents with `tasks_per_agent` copies of `template`. Returns the
/// subscription that owns the tasks once all have reached TASK_RUNNING.
pub(super) async fn fill_agents(
    mut client: FrameworkClient,
    agents: u64,
    tasks_per_agent: u64,
    template: &v1::TaskInfo,
    mut progress: impl FnMut(u64),
) -> Result<FrameworkClient> {
    const FILL_TIMEOUT: Duration = Duration::from_secs(300);
    let target = agents * tasks_per_agent;
    let (mut launched, mut running) = (0, 0);
    let mut pending_offers: VecDeque<v1::Offer> = VecDeque::new();
    let started_at = Instant::now();
    while running < target {
        // A framework that launches everything before reading its events is disconnected as
        // stalled.
        if launched < running + MAX_PENDING_TASKS
            && let Some(offer) = pending_offers.pop_front()
        {
            let cpus = task::amount(&offer.resources, "cpus");
            let cpus_per_task = (cpus / tasks_per_agent as f64 * 1000.0).floor() / 1000.0;
            let task = |it: u64| {
                let id = format!("filler-{}", launched + it);
                let task = task::task(id, &offer, cpus_per_task, 1.0, v1::CommandInfo::default());
                v1::TaskInfo {
                    name: task.name,
                    task_id: task.task_id,
                    agent_id: task.agent_id,
                    resources: task.resources,
                    ..template.clone()
                }
            };
            let tasks: Vec<_> = (0..tasks_per_agent).map(task).collect();
            launched += tasks_per_agent;
            client.calls.launch(&offer, tasks).await?;
            if launched >= target {
                client.calls.call(call::suppress(Vec::new())).await?;
            }
            continue;
        }
        if started_at.elapsed() > FILL_TIMEOUT || interrupt::is_requested() {
            bail!(
                "only {running} of {target} tasks ran within {:?}",
                started_at.elapsed()
            );
        }
        let event = tokio::time::timeout(FILL_TIMEOUT, client.next()).await;
        match event.context("timed out waiting for an event while filling agents")?? {
            FrameworkEvent::Offers(offers) => {
                let (to_fill, to_decline): (Vec<_>, Vec<_>) = offers
                    .into_iter()
                    .partition(|offer| agent_index(offer).is_some_and(|index| index < agents));
                let to_decline: Vec<v1::OfferId> = to_decline.into_iter().map(|it| it.id).collect();
                if !to_decline.is_empty() {
                    client.calls.decline(to_decline, 1e6).await?;
                }
                pending_offers.extend(to_fill);
            }
            FrameworkEvent::Update(status) => match status.state() {
                v1::TaskState::TaskRunning => {
                    running += 1;
                    progress(running);
                }
                // A short-lived task, already counted as running.
                v1::TaskState::TaskFinished => {}
                other => bail!(
                    "a filler task reached the unexpected state {}",
                    other.as_str_name()
                ),
            },
            FrameworkEvent::Rescind(_) | FrameworkEvent::Disconnected | FrameworkEvent::Other => {}
        }
    }
    Ok(client)
}

/// Returns the index of a no-op agent, which is in its host name.
pub(super) fn agent_index(offer: &v1::Offer) -> Option<u64> {
    offer.hostname.rsplit('-').next()?.parse().ok()
}

/// Reads events and declines offers, so that the master does not treat the subscription as stalled.
pub(super) async fn drain_events(mut client: FrameworkClient) -> Result<()> {
    loop {
        match client.next().await? {
            FrameworkEvent::Offers(offers) => {
                let ids = offers.into_iter().map(|it| it.id).collect();
                client.calls.decline(ids, 1e6).await?;
            }
            FrameworkEvent::Rescind(_)
            | FrameworkEvent::Update(_)
            | FrameworkEvent::Disconnected
            | FrameworkEvent::Other => {}
        }
    }
}
