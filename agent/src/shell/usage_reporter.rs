//! Measures the resource usage of the host and of each container, and reports it to the leading
//! master for display. No decision depends on it, so lost reports are not resent. A new leader
//! receives the latest report immediately. The same loop drives [`process_shares`], and reports them.

use crate::{
    render::{containers::running_containers, executors::group_members},
    shell::{
        machine_thread::MachineInbox, master_links::MasterLinks, process_shares,
        statistics::fetch_statistics, usage_history::UsageHistory,
    },
};
use futures_util::{StreamExt, stream};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_agent_machine::model::wire::ResourceStatistics;
use tepui_containerizer::Containerizer;
use tepui_protocol::link::{AgentMessage, ContainerUsage, Measured, Usage, agent_message::Kind};
use tepui_service::observability::system::{self, CpuTimes};
use tokio::time::sleep_until;

/// Maximum number of containers queried concurrently.
const MAX_CONCURRENT_STATISTICS: usize = 4;
/// Delay before the second sample. It is short because CPU usage takes two samples to compute.
const INITIAL_INTERVAL: Duration = Duration::from_secs(3);

/// Periodically measures and reports resource usage.
pub(crate) struct UsageReporter {
    pub(crate) interval: Duration,
    pub(crate) inbox: MachineInbox,
    pub(crate) containerizer: Containerizer,
    pub(crate) links: Arc<MasterLinks>,
    pub(crate) history: Arc<UsageHistory>,
    /// Disk usage is reported for the file system of this directory.
    pub(crate) work_dir: PathBuf,
}

impl UsageReporter {
    /// Reports usage until the agent exits.
    pub(crate) async fn run(self) {
        let mut rates = CpuRateTracker::default();
        let mut registered = self.links.watch_registered_master();
        let mut next_sample_at = Instant::now();
        let mut interval = INITIAL_INTERVAL.min(self.interval);
        let mut latest_usage = None;
        let mut shares = Vec::new();
        let mut next_shares_at = Instant::now();
        loop {
            tokio::select! {
                () = sleep_until(next_shares_at.into()) => {
                    let enforced = process_shares::enforce(&self.inbox, &self.links, &self.containerizer);
                    shares = enforced.await.unwrap_or_default();
                    next_shares_at = Instant::now() + process_shares::INTERVAL.min(self.interval);
                    continue;
                }
                () = sleep_until(next_sample_at.into()) => {
                    let Some(mut usage) = self.measure(&mut rates).await else {
                        return;
                    };
                    usage.process_shares.clone_from(&shares);
                    self.history.record(&usage);
                    latest_usage = Some(usage);
                    next_sample_at = Instant::now() + interval;
                    interval = self.interval;
                }
                // A new leader has no usage data yet.
                changed = registered.changed() => if changed.is_err() {
                    return;
                },
            }
            if let Some(usage) = &latest_usage {
                let kind = Some(Kind::Usage(usage.clone()));
                self.links.try_broadcast(&AgentMessage { kind });
            }
        }
    }

    /// Takes one measurement. Returns `None` once the state machine thread has exited.
    async fn measure(&self, rates: &mut CpuRateTracker) -> Option<Usage> {
        let view = self.inbox.view().await?;
        let running: Vec<_> = running_containers(&view)
            .map(|it| it.task.container_id.clone())
            .chain(group_members(&view).map(|it| it.task.container_id.clone()))
            .collect();
        let requests = running.into_iter().map(|id| async {
            let stats = fetch_statistics(&self.containerizer, &id).await?;
            Some((id, stats))
        });
        let responses = stream::iter(requests).buffered(MAX_CONCURRENT_STATISTICS);
        let stats = responses.filter_map(std::future::ready).collect().await;
        let work_dir = self.work_dir.clone();
        // A hung disk must not block an async worker.
        let disk = tokio::task::spawn_blocking(move || {
            let stats = rustix::fs::statvfs(&work_dir).ok()?;
            let used = stats.f_blocks.checked_sub(stats.f_bfree)?;
            Some(used.saturating_mul(stats.f_frsize))
        });
        let mut machine = Measured {
            cpus: rates.host_cpus(CpuTimes::now()),
            mem: system::memory_used(),
            disk: disk.await.ok().flatten(),
            ..Measured::default()
        };
        self.add_gpus(&mut machine, None);
        let mut containers = rates.container_usages(stats);
        for container in &mut containers {
            let measured = container.measured.get_or_insert_default();
            self.add_gpus(measured, Some(&container.container_id));
        }
        Some(Usage {
            at: system::now(),
            machine: Some(machine),
            containers,
            ..Usage::default()
        })
    }

    fn add_gpus(&self, measured: &mut Measured, container: Option<&str>) {
        let usage = self.containerizer.gpu_usage(container);
        measured.gpus = usage.busy.map(|busy| busy as f32);
        measured.gpu_mem = usage.used_bytes;
    }
}

/// The previous CPU samples, from which usage rates are computed.
#[derive(Debug, Default)]
struct CpuRateTracker {
    host: Option<CpuTimes>,
    /// Timestamp and cumulative CPU seconds, by container ID.
    containers: BTreeMap<String, (f64, f64)>,
}

impl CpuRateTracker {
    fn host_cpus(&mut self, now: Option<CpuTimes>) -> Option<f32> {
        let previous = std::mem::replace(&mut self.host, now);
        Some(now?.busy_cpus_since(previous?)? as f32)
    }

    fn container_usages(
        &mut self,
        stats: Vec<(String, ResourceStatistics)>,
    ) -> Vec<ContainerUsage> {
        let previous = std::mem::take(&mut self.containers);
        let usages = stats.into_iter().map(|(container_id, it)| {
            let used = it.cpus_user_time_secs.zip(it.cpus_system_time_secs);
            let now = used.map(|(user, system)| (it.timestamp, user + system));
            let rate = now
                .zip(previous.get(&container_id))
                .map(|(now, previous)| (now.1 - previous.1) / (now.0 - previous.0));
            if let Some(now) = now {
                self.containers.insert(container_id.clone(), now);
            }
            ContainerUsage {
                container_id,
                measured: Some(Measured {
                    // Discard the rate if the clock stalled or went backward.
                    cpus: rate
                        .filter(|it| it.is_finite() && *it >= 0.0)
                        .map(|it| it as f32),
                    mem: it.mem_rss_bytes.or(it.mem_total_bytes),
                    ..Measured::default()
                }),
            }
        });
        usages.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_usage_is_reported_from_the_second_sample_on() {
        let mut rates = CpuRateTracker::default();
        let mut sample = |timestamp: f64, cpu_seconds: f64| {
            let statistics = ResourceStatistics {
                timestamp,
                cpus_user_time_secs: Some(cpu_seconds),
                cpus_system_time_secs: Some(1.0),
                mem_rss_bytes: Some(5),
                ..Default::default()
            };
            let usages = rates.container_usages(vec![("c".to_owned(), statistics)]);
            let measured = usages[0].measured.unwrap_or_default();
            assert_eq!(measured.mem, Some(5));
            measured.cpus
        };
        assert_eq!(sample(10.0, 7.0), None);
        assert_eq!(sample(20.0, 12.0), Some(0.5));
        // A repeated timestamp, then a counter reset.
        assert_eq!(sample(20.0, 12.0), None);
        assert_eq!(sample(30.0, 1.0), None);
        assert_eq!(sample(40.0, 31.0), Some(3.0));
    }
}
