//! What agents tell readers alone: their release of Tepui, and what they measured last. No machine decides by it, no log
//! has it, and it is gone with the leadership. Agents tell a new leader at once.

use imbl::OrdMap;
use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError,
    atomic::{AtomicU64, Ordering},
};
use tepui_master_machine::{input::ConnectionId, model::AgentId};
use tepui_server::proto::tepui::agent::v1::{Measured, Usage};

/// Containers of an agent that are remembered: more than run on any.
const CONTAINERS: usize = 10_000;
/// Bytes of a megabyte.
const MEGABYTE: f64 = 1_048_576.0;

/// Processors, and megabytes.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Figures {
    pub(crate) cpus: Option<f64>,
    pub(crate) mem: Option<f64>,
    pub(crate) disk: Option<f64>,
}

impl Figures {
    fn new(measured: Option<Measured>) -> Figures {
        let measured = measured.unwrap_or_default();
        // Tenths, and hundredths of a processor: a list with less news is sent less often.
        let megabytes = |bytes: u64| (bytes as f64 / MEGABYTE * 10.0).round() / 10.0;
        let cpus = measured.cpus.filter(|it| it.is_finite() && *it >= 0.0);
        Figures {
            cpus: cpus.map(|it| (f64::from(it) * 100.0).round() / 100.0),
            mem: measured.mem.map(megabytes),
            disk: measured.disk.map(megabytes),
        }
    }

    /// Adds those of something else; what was measured nowhere stays unknown.
    pub(crate) fn add(&mut self, other: Figures) {
        let sum = |one: Option<f64>, other: Option<f64>| match (one, other) {
            (Some(one), Some(other)) => Some(one + other),
            (one, other) => one.or(other),
        };
        self.cpus = sum(self.cpus, other.cpus);
        self.mem = sum(self.mem, other.mem);
        self.disk = sum(self.disk, other.disk);
    }
}

/// Of one agent.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct AgentUsage {
    /// Seconds since the epoch, by the agent's clock.
    pub(crate) at: f64,
    /// Of the whole machine.
    pub(crate) machine: Figures,
    /// By container, in the order of their ids.
    containers: Vec<(Box<str>, Figures)>,
}

impl AgentUsage {
    fn new(usage: Usage) -> AgentUsage {
        let containers = usage.containers.into_iter().take(CONTAINERS);
        let containers = containers.map(|it| (it.container_id.into(), Figures::new(it.measured)));
        let mut containers: Vec<(Box<str>, Figures)> = containers.collect();
        containers.sort_by(|(one, _), (other, _)| one.cmp(other));
        AgentUsage {
            at: usage.at,
            machine: Figures::new(usage.machine),
            containers,
        }
    }

    /// Of a container, if it was running then.
    pub(crate) fn of(&self, container: &str) -> Option<Figures> {
        let found = self
            .containers
            .binary_search_by(|(it, _)| (**it).cmp(container));
        found.ok().map(|at| self.containers[at].1)
    }
}

/// What an agent has told, and on which link.
#[derive(Debug, Clone)]
pub(crate) struct Newest {
    link: ConnectionId,
    /// Of Tepui, if it said so.
    pub(crate) release: Option<Arc<str>>,
    /// What it measured last.
    pub(crate) usage: Option<Arc<AgentUsage>>,
}

impl PartialEq for Newest {
    /// Whether readers are told the same; of a usage, whether it is the very same one.
    fn eq(&self, other: &Newest) -> bool {
        let usage = |it: &Newest| it.usage.as_ref().map(Arc::as_ptr);
        usage(self) == usage(other) && self.release == other.release
    }
}

/// Copies share what is the same.
pub(crate) type ByAgent = OrdMap<AgentId, Newest>;

/// The newest of all agents that are connected.
#[derive(Debug, Default)]
pub(crate) struct Usages {
    agents: Mutex<ByAgent>,
    /// Rises with each that comes or goes.
    version: AtomicU64,
}

impl Usages {
    fn lock(&self) -> MutexGuard<'_, ByAgent> {
        // Whole entries only are in the map.
        self.agents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// An agent of this release has registered on a link.
    pub(crate) fn linked(&self, agent: &AgentId, link: ConnectionId, release: Option<Arc<str>>) {
        let mut agents = self.lock();
        if agents.get(agent).is_some_and(|it| it.link == link) {
            return;
        }
        let newest = Newest {
            link,
            release,
            usage: None,
        };
        let old = agents.insert(agent.clone(), newest);
        // Not with the lock: it may be large.
        drop(agents);
        drop(old);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// It has said there what it measured.
    pub(crate) fn put(&self, agent: &AgentId, link: ConnectionId, usage: Usage) {
        let usage = Arc::new(AgentUsage::new(usage));
        let mut agents = self.lock();
        let known = agents.get_mut(agent).filter(|it| it.link == link);
        let Some(newest) = known else {
            return;
        };
        let old = newest.usage.replace(usage);
        drop(agents);
        drop(old);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// The link has ended; the agent may have another one by now.
    pub(crate) fn left(&self, agent: &AgentId, link: ConnectionId) {
        let mut agents = self.lock();
        if agents.get(agent).is_some_and(|it| it.link == link) {
            agents.remove(agent);
            self.version.fetch_add(1, Ordering::Release);
        }
    }

    /// Changes with all that is told.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Of all agents that are connected.
    pub(crate) fn all(&self) -> ByAgent {
        self.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_server::proto::tepui::agent::v1::ContainerUsage;

    fn usage(containers: &[(&str, f32)]) -> Usage {
        let containers = containers.iter().map(|(id, cpus)| ContainerUsage {
            container_id: (*id).to_owned(),
            measured: Some(Measured {
                cpus: Some(*cpus),
                mem: Some(3 << 20),
                disk: None,
            }),
        });
        Usage {
            at: 5.0,
            machine: None,
            containers: containers.collect(),
        }
    }

    #[test]
    fn the_newest_link_counts() {
        let (usages, agent) = (Usages::default(), AgentId::from("S"));
        let of = |id: &AgentId| {
            let newest = usages.all().get(id).cloned();
            newest.map(|it| (it.release, it.usage))
        };
        let [first, second] = [ConnectionId(1), ConnectionId(2)];
        usages.linked(&agent, first, Some("0.1.0".into()));
        assert_eq!(of(&agent), Some((Some("0.1.0".into()), None)));
        let measured = [("b", 0.123_456), ("a", f32::NAN)];
        usages.put(&agent, first, usage(&measured));
        // It registers again, for a resource that is new.
        usages.linked(&agent, first, Some("0.1.0".into()));
        let found = of(&agent).unwrap().1.unwrap();
        assert_eq!(found.of("b").unwrap().cpus, Some(0.12));
        assert_eq!(found.of("a").unwrap().cpus, None);
        assert_eq!(found.of("a").unwrap().mem, Some(3.0));
        assert_eq!(found.of("c"), None);
        usages.linked(&agent, second, Some("0.2.0".into()));
        let version = usages.version();
        usages.put(&agent, first, usage(&measured));
        usages.left(&agent, first);
        assert_eq!(of(&agent), Some((Some("0.2.0".into()), None)));
        assert_eq!(usages.version(), version);
        usages.left(&agent, second);
        assert!(of(&agent).is_none() && usages.version() > version);
    }
}
