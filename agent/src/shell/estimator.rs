//! Resource estimator for oversubscription: determines how much can be offered as revocable
//! resources (`--resource_estimator`, `docs/operate/oversubscription.md`).
//!
//! `fixed:cpus:4;mem:1024` reports a constant. `usage` reports allocated but unused cpus: for each
//! container, its allocation minus its peak usage over the recent intervals. It covers only cpus,
//! because CPU shares can reclaim them at any time, which is not possible for memory.

use crate::{
    render::{containers::running_containers, values},
    shell::{machine_thread::MachineInbox, statistics::fetch_statistics},
};
use anyhow::Context;
use futures_util::{StreamExt, stream};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tepui_agent_machine::{
    input::AgentInput,
    model::{Resource, Resources, Scalar, wire},
    output::AgentView,
};
use tepui_containerizer::Containerizer;
use tepui_service::flags::{FlagValue, FlagValueError};

/// Number of intervals in the usage history: two minutes at the default interval.
const WINDOW_INTERVALS: usize = 8;
/// Minimum history of a container. With fewer intervals it counts as using its whole allocation.
const MIN_INTERVALS: usize = 4;
/// Estimates are rounded down to tenths of a cpu, because every change rescinds offers.
const STEPS_PER_CPU: f64 = 10.0;
/// Maximum number of containers queried concurrently.
const MAX_CONCURRENT_STATISTICS: usize = 4;

/// The value of `--resource_estimator`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ResourceEstimator {
    /// A constant amount, all revocable.
    Fixed(Resources),
    /// The cpus that are allocated but unused.
    Usage,
}

impl FlagValue for ResourceEstimator {
    fn parse(text: &str) -> Result<ResourceEstimator, FlagValueError> {
        let Some(resources) = text.strip_prefix("fixed:") else {
            return match text {
                "usage" => Ok(ResourceEstimator::Usage),
                _ => Err(format!("{text:?} is neither usage nor {FIXED_FORMAT_HINT}").into()),
            };
        };
        let resources = Resources::parse(resources, "*").context("fixed:RESOURCES")?;
        if resources.is_empty() {
            return Err(format!("expected {FIXED_FORMAT_HINT}").into());
        }
        let mut all = resources.iter();
        match all.find(|it| !it.is_unreserved() || it.disk.is_some()) {
            Some(it) => Err(format!("fixed:{it} must not be reserved or have disk info").into()),
            None => Ok(ResourceEstimator::Fixed(to_revocable(&resources))),
        }
    }
}

/// Describes the `fixed:` format in error messages.
const FIXED_FORMAT_HINT: &str = "fixed:RESOURCES, such as fixed:cpus:4;mem:1024";

fn to_revocable(resources: &Resources) -> Resources {
    let all = resources.iter().map(|it| Resource {
        revocable: true,
        ..it.clone()
    });
    all.collect()
}

/// Sends oversubscription estimates to the state machine until the agent exits.
pub(crate) async fn run(
    estimator: ResourceEstimator,
    interval: Duration,
    inbox: MachineInbox,
    containerizer: Containerizer,
) {
    if let ResourceEstimator::Fixed(resources) = estimator {
        inbox.send(AgentInput::Estimate(resources)).await;
        return;
    }
    let mut tracker = SlackTracker::default();
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(view) = inbox.view().await else {
            return;
        };
        let cpus = tracker.observe(collect_samples(&view, &containerizer).await);
        let mut estimate = Resources::new();
        // An invalid sum indicates faulty statistics; estimate nothing in that case.
        if let Ok(amount) = Scalar::from_f64("cpus", cpus)
            && !amount.is_zero()
        {
            estimate = to_revocable(&Resource::scalar("cpus", amount).into());
        }
        inbox.send(AgentInput::Estimate(estimate)).await;
    }
}

/// CPU allocation and cumulative usage of one container.
#[derive(Debug, Clone)]
struct CpuSample {
    container_id: String,
    /// Allocated non-revocable cpus.
    cpus: f64,
    /// Time of the sample in seconds since the epoch. `cpu_seconds` counts from the container's
    /// start.
    timestamp: f64,
    cpu_seconds: f64,
}

/// Samples the running containers that have non-revocable cpus. Containers without statistics are
/// skipped.
async fn collect_samples(view: &AgentView, containerizer: &Containerizer) -> Vec<CpuSample> {
    let allocations = running_containers(view).map(|it| {
        let resources = values::resources_from_wire(&it.task.resources).non_revocable();
        let cpus = resources.cpus().map_or(0.0, |it| it.as_f64());
        (it.task.container_id.clone(), cpus)
    });
    let allocations: Vec<_> = allocations.filter(|(_, cpus)| *cpus > 0.0).collect();
    let requests = allocations
        .into_iter()
        .map(|(container_id, cpus)| async move {
            let stats = fetch_statistics(containerizer, &container_id).await?;
            let (timestamp, cpu_seconds) = cpu_time(&stats)?;
            Some(CpuSample {
                container_id,
                cpus,
                timestamp,
                cpu_seconds,
            })
        });
    let responses = stream::iter(requests).buffered(MAX_CONCURRENT_STATISTICS);
    responses.filter_map(|it| async { it }).collect().await
}

fn cpu_time(stats: &wire::ResourceStatistics) -> Option<(f64, f64)> {
    let cpu_seconds = stats.cpus_user_time_secs? + stats.cpus_system_time_secs?;
    Some((stats.timestamp, cpu_seconds))
}

/// Tracks the CPU slack (allocated but unused cpus) of the running containers.
#[derive(Debug, Default)]
struct SlackTracker {
    histories: BTreeMap<String, UsageHistory>,
}

#[derive(Debug)]
struct UsageHistory {
    last: CpuSample,
    /// Average cpus used in each recent interval.
    rates: VecDeque<f64>,
}

impl SlackTracker {
    /// Records one round of samples and returns the total slack in cpus.
    fn observe(&mut self, samples: Vec<CpuSample>) -> f64 {
        let mut previous = std::mem::take(&mut self.histories);
        for sample in samples {
            let mut rates = VecDeque::new();
            if let Some(history) = previous.remove(&sample.container_id) {
                let elapsed = sample.timestamp - history.last.timestamp;
                let rate = (sample.cpu_seconds - history.last.cpu_seconds) / elapsed;
                // Discard the history if the clock stalled or went backward, or if the counter was
                // reset.
                if elapsed > 0.0 && rate >= 0.0 {
                    rates = history.rates;
                    rates.push_back(rate);
                    if rates.len() > WINDOW_INTERVALS {
                        rates.pop_front();
                    }
                }
            }
            let id = sample.container_id.clone();
            let last = sample;
            self.histories.insert(id, UsageHistory { last, rates });
        }
        let slack: f64 = self.histories.values().map(UsageHistory::slack).sum();
        (slack * STEPS_PER_CPU).floor() / STEPS_PER_CPU
    }
}

impl UsageHistory {
    fn slack(&self) -> f64 {
        if self.rates.len() < MIN_INTERVALS {
            return 0.0;
        }
        let peak = self.rates.iter().copied().fold(0.0, f64::max);
        (self.last.cpus - peak).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(id: &str, cpus: f64, timestamp: f64, cpu_seconds: f64) -> CpuSample {
        CpuSample {
            container_id: id.to_owned(),
            cpus,
            timestamp,
            cpu_seconds,
        }
    }

    #[test]
    fn parses_fixed_and_usage_estimators() {
        assert_eq!(
            ResourceEstimator::parse("usage").unwrap(),
            ResourceEstimator::Usage
        );
        let ResourceEstimator::Fixed(it) =
            ResourceEstimator::parse("fixed:cpus:4;mem:1024").unwrap()
        else {
            panic!("expected a fixed estimator");
        };
        assert!(it.iter().all(|it| it.revocable));
        assert_eq!(it.cpus().unwrap().as_f64(), 4.0);
        assert_eq!(it.mem().unwrap().as_f64(), 1024.0);
        for invalid in [
            "",
            "fixed",
            "fixed:",
            "fixed:cpus",
            "fixed:cpus(web):1",
            "org_apache_mesos_FixedResourceEstimator",
        ] {
            let error = ResourceEstimator::parse(invalid).unwrap_err();
            assert!(error.to_string().contains("fixed:"), "{invalid}: {error}");
        }
    }

    #[test]
    fn slack_is_allocation_minus_peak_usage() {
        let mut slack = SlackTracker::default();
        // Usage is 0.5 of 2 cpus, except for one interval with 1.25.
        let mut cpu_seconds = 0.0;
        let mut estimates = Vec::new();
        for round in 0..16 {
            let timestamp = f64::from(round) * 15.0;
            estimates.push(slack.observe(vec![sample("a", 2.0, timestamp, cpu_seconds)]));
            cpu_seconds += 15.0 * if round == 5 { 1.25 } else { 0.5 };
        }
        assert_eq!(estimates[..4], [0.0; 4], "not enough history yet");
        assert_eq!(estimates[4..6], [1.5; 2]);
        assert_eq!(estimates[6..14], [0.7; 8], "the burst stays in the window");
        assert_eq!(estimates[14..], [1.5; 2]);
    }

    #[test]
    fn overuse_by_one_task_does_not_reduce_slack_of_others() {
        let mut slack = SlackTracker::default();
        let mut estimate = 0.0;
        for round in 0..8 {
            let timestamp = f64::from(round);
            let busy = sample("busy", 1.0, timestamp, timestamp * 3.0);
            let idle = sample("idle", 1.0, timestamp, 0.0);
            estimate = slack.observe(vec![busy, idle]);
        }
        assert_eq!(estimate, 1.0);
        // A container that exited or stopped reporting has no slack, and its history starts over.
        assert_eq!(slack.observe(Vec::new()), 0.0);
        assert_eq!(slack.observe(vec![sample("idle", 1.0, 99.0, 0.0)]), 0.0);
    }

    #[test]
    fn counter_reset_discards_the_history() {
        let mut slack = SlackTracker::default();
        for round in 0..6 {
            slack.observe(vec![sample("a", 1.0, f64::from(round), 50.0)]);
        }
        assert_eq!(slack.observe(vec![sample("a", 1.0, 7.0, 50.0)]), 1.0);
        assert_eq!(slack.observe(vec![sample("a", 1.0, 8.0, 1.0)]), 0.0);
    }
}
