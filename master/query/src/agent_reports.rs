//! Information that agents report only for display: their Tepui release, their latest resource
//! usage and their volumes.
//!
//! It does not affect the state machine, is not replicated, and is lost with the leadership. Agents
//! report it to a new leader immediately.

use imbl::OrdMap;
use parking_lot::{Mutex, MutexGuard};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tepui_master_machine::auth::shares::{Pool, Share};
use tepui_master_machine::{input::ConnectionId, model::AgentId};
use tepui_protocol::link::{Measured, ProcessShare, Usage};
use tepui_protocol::volumes::VolumeReport;

/// Maximum number of containers stored per agent; more than any agent runs in practice.
const MAX_CONTAINERS: usize = 10_000;
/// A larger report of volumes is ignored. One with 2,000 released volumes has about 1 MB.
const MAX_VOLUME_REPORT_BYTES: usize = 4 << 20;
const BYTES_PER_MEGABYTE: f64 = 1_048_576.0;

/// Converts bytes to megabytes, rounded to one decimal.
pub(crate) fn megabytes(bytes: u64) -> f64 {
    (bytes as f64 / BYTES_PER_MEGABYTE * 10.0).round() / 10.0
}

/// Measured resource usage: CPUs and GPUs, and memory and disk in megabytes.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct MeasuredUsage {
    pub(crate) cpus: Option<f64>,
    pub(crate) mem: Option<f64>,
    pub(crate) disk: Option<f64>,
    pub(crate) gpus: Option<f64>,
    pub(crate) gpu_mem: Option<f64>,
}

impl MeasuredUsage {
    /// The usage of no tasks. Disk is not measured for tasks.
    pub(crate) const IDLE: MeasuredUsage = MeasuredUsage {
        cpus: Some(0.0),
        mem: Some(0.0),
        disk: None,
        gpus: None,
        gpu_mem: None,
    };

    fn new(measured: Option<Measured>) -> MeasuredUsage {
        let measured = measured.unwrap_or_default();
        // Round to 0.1 MB and 0.01 CPUs, so that lists change, and are resent, less often.
        let count = |value: Option<f32>| {
            let valid = value.filter(|value| value.is_finite() && *value >= 0.0);
            valid.map(|value| (f64::from(value) * 100.0).round() / 100.0)
        };
        MeasuredUsage {
            cpus: count(measured.cpus),
            gpus: count(measured.gpus),
            gpu_mem: measured.gpu_mem.map(megabytes),
            mem: measured.mem.map(megabytes),
            disk: measured.disk.map(megabytes),
        }
    }

    /// Removes the floating-point error of a sum.
    pub(crate) fn rounded(self) -> MeasuredUsage {
        let round = |it: Option<f64>| it.map(|it| (it * 100.0).round() / 100.0);
        MeasuredUsage {
            cpus: round(self.cpus),
            mem: round(self.mem),
            disk: round(self.disk),
            gpus: round(self.gpus),
            gpu_mem: round(self.gpu_mem),
        }
    }

    /// Adds `other` to this usage. A value that is unknown in both stays unknown.
    pub(crate) fn add(&mut self, other: MeasuredUsage) {
        let sum = |one: Option<f64>, other: Option<f64>| match (one, other) {
            (Some(one), Some(other)) => Some(one + other),
            (one, other) => one.or(other),
        };
        self.cpus = sum(self.cpus, other.cpus);
        self.mem = sum(self.mem, other.mem);
        self.disk = sum(self.disk, other.disk);
        self.gpus = sum(self.gpus, other.gpus);
        self.gpu_mem = sum(self.gpu_mem, other.gpu_mem);
    }
}

/// One usage sample of an agent and its containers.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct AgentUsage {
    /// Seconds since the Unix epoch, by the agent's clock.
    pub(crate) measured_at: f64,
    /// Usage of the whole host.
    pub(crate) host: MeasuredUsage,
    /// Usage per container, sorted by container ID.
    containers: Vec<(Box<str>, MeasuredUsage)>,
    process_shares: Vec<ProcessShare>,
}

impl AgentUsage {
    fn new(usage: Usage) -> AgentUsage {
        let containers = usage.containers.into_iter().take(MAX_CONTAINERS);
        let containers =
            containers.map(|it| (it.container_id.into(), MeasuredUsage::new(it.measured)));
        let mut containers: Vec<(Box<str>, MeasuredUsage)> = containers.collect();
        containers.sort_by(|(one, _), (other, _)| one.cmp(other));
        AgentUsage {
            measured_at: usage.at,
            host: MeasuredUsage::new(usage.machine),
            containers,
            process_shares: (usage.process_shares.into_iter().take(MAX_CONTAINERS)).collect(),
        }
    }

    /// Returns the usage of a container, if it was running when the sample was taken.
    pub(crate) fn container_usage(&self, container: &str) -> Option<MeasuredUsage> {
        let position = self
            .containers
            .binary_search_by(|(it, _)| (**it).cmp(container));
        position.ok().map(|index| self.containers[index].1)
    }
}

/// What an agent reports about itself when it opens a link.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AgentMetadata {
    /// The agent's Tepui release, if it reported one.
    pub release: Option<Arc<str>>,
    /// Whether its API listens beyond loopback and requires no authentication.
    pub is_open: bool,
}

/// The latest information from an agent, and the link that it arrived on.
#[derive(Debug, Clone)]
pub(crate) struct AgentReport {
    link: ConnectionId,
    pub(crate) metadata: AgentMetadata,
    /// The latest usage sample.
    pub(crate) usage: Option<Arc<AgentUsage>>,
    pub(crate) volumes: Option<Arc<VolumeReport>>,
}

impl PartialEq for AgentReport {
    /// Compares the fields that lists show. Usage samples are compared by pointer.
    fn eq(&self, other: &AgentReport) -> bool {
        let usage = |it: &AgentReport| it.usage.as_ref().map(Arc::as_ptr);
        usage(self) == usage(other) && self.metadata == other.metadata
    }
}

/// A persistent map, so clones share their unchanged entries.
pub(crate) type ReportsByAgent = OrdMap<AgentId, AgentReport>;

/// The latest reports of all connected agents.
#[derive(Debug, Default)]
pub struct AgentReports {
    agents: Mutex<ReportsByAgent>,
    /// Incremented whenever a report is added, updated or removed.
    version: AtomicU64,
}

impl AgentReports {
    fn lock(&self) -> MutexGuard<'_, ReportsByAgent> {
        self.agents.lock()
    }

    /// Records that an agent has registered on `link`.
    pub fn on_agent_connected(&self, agent: &AgentId, link: ConnectionId, metadata: AgentMetadata) {
        let mut agents = self.lock();
        if agents.get(agent).is_some_and(|it| it.link == link) {
            return;
        }
        let report = AgentReport {
            link,
            metadata,
            usage: None,
            volumes: None,
        };
        let old = agents.insert(agent.clone(), report);
        // The old report may be large, so drop it outside the lock.
        drop(agents);
        drop(old);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Stores a usage sample, unless `link` is no longer the agent's current link.
    pub fn record_usage(&self, agent: &AgentId, link: ConnectionId, usage: Usage) {
        let usage = Arc::new(AgentUsage::new(usage));
        let mut agents = self.lock();
        let current = agents.get_mut(agent).filter(|it| it.link == link);
        let Some(report) = current else {
            return;
        };
        let old = report.usage.replace(usage);
        drop(agents);
        drop(old);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Stores a report of volumes, unless it is too large or `link` is no longer the agent's.
    pub fn record_volumes(&self, agent: &AgentId, link: ConnectionId, volumes: VolumeReport) {
        if prost::Message::encoded_len(&volumes) > MAX_VOLUME_REPORT_BYTES {
            return;
        }
        let mut agents = self.lock();
        let current = agents.get_mut(agent).filter(|it| it.link == link);
        let old = current.and_then(|it| it.volumes.replace(Arc::new(volumes)));
        drop(agents);
        drop(old);
    }

    /// Returns a team's share of processes on the agent where it is fullest; zeros if it has no task.
    pub fn process_share(&self, team: &str) -> Share {
        let share = |used, limit| Share {
            pool: Pool::Processes,
            used,
            limit,
        };
        let agents = self.snapshot();
        let usages = agents.values().filter_map(|report| report.usage.as_ref());
        let reported = usages.flat_map(|usage| &usage.process_shares);
        let own = reported.filter(|reported| reported.team == team);
        let own = own.map(|reported| share(reported.used, reported.limit));
        own.fold(share(0, 0), Share::or_fuller)
    }

    /// Returns an agent's latest report of its volumes.
    pub fn volumes(&self, agent: &AgentId) -> Option<Arc<VolumeReport>> {
        self.lock().get(agent)?.volumes.clone()
    }

    /// Removes an agent's report when its link closes, unless it has already reconnected on another
    /// one.
    pub fn on_agent_disconnected(&self, agent: &AgentId, link: ConnectionId) {
        let mut agents = self.lock();
        if agents.get(agent).is_some_and(|it| it.link == link) {
            agents.remove(agent);
            self.version.fetch_add(1, Ordering::Release);
        }
    }

    /// Returns a counter that changes whenever an agent's metadata or usage does.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Returns the reports of all connected agents.
    pub(crate) fn snapshot(&self) -> ReportsByAgent {
        self.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_protocol::link::ContainerUsage;

    fn of_release(release: &str) -> AgentMetadata {
        AgentMetadata {
            release: Some(release.into()),
            is_open: false,
        }
    }

    fn usage(containers: &[(&str, f32)]) -> Usage {
        let containers = containers.iter().map(|(id, cpus)| ContainerUsage {
            container_id: (*id).to_owned(),
            measured: Some(Measured {
                cpus: Some(*cpus),
                mem: Some(3 << 20),
                ..Measured::default()
            }),
        });
        Usage {
            at: 5.0,
            containers: containers.collect(),
            ..Usage::default()
        }
    }

    #[test]
    fn only_the_latest_link_updates_the_report() {
        let (reports, agent) = (AgentReports::default(), AgentId::from("S"));
        let report_of = |id: &AgentId| {
            let report = reports.snapshot().get(id).cloned();
            report.map(|it| (it.metadata.release, it.usage))
        };
        let [first, second] = [ConnectionId(1), ConnectionId(2)];
        reports.on_agent_connected(&agent, first, of_release("0.1.0"));
        assert_eq!(report_of(&agent), Some((Some("0.1.0".into()), None)));
        let measured = [("b", 0.123_456), ("a", f32::NAN)];
        reports.record_usage(&agent, first, usage(&measured));
        // Registering again on the same link, as for a new resource, keeps the sample.
        reports.on_agent_connected(&agent, first, of_release("0.1.0"));
        let agent_usage = report_of(&agent).unwrap().1.unwrap();
        assert_eq!(agent_usage.container_usage("b").unwrap().cpus, Some(0.12));
        assert_eq!(agent_usage.container_usage("a").unwrap().cpus, None);
        assert_eq!(agent_usage.container_usage("a").unwrap().mem, Some(3.0));
        assert_eq!(agent_usage.container_usage("c"), None);
        reports.on_agent_connected(&agent, second, of_release("0.2.0"));
        let version = reports.version();
        reports.record_usage(&agent, first, usage(&measured));
        reports.on_agent_disconnected(&agent, first);
        assert_eq!(report_of(&agent), Some((Some("0.2.0".into()), None)));
        assert_eq!(reports.version(), version);
        reports.on_agent_disconnected(&agent, second);
        assert!(report_of(&agent).is_none() && reports.version() > version);
    }
}
