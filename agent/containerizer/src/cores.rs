//! Reserves whole cores for tasks. All other tasks share the rest.

use parking_lot::Mutex;
use rustix::thread::{CpuSet, sched_getaffinity};
use std::{collections::BTreeMap, fs};

/// The CPUs of each core that the agent may use, in the order of the cores' first CPUs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CoreTopology(Vec<Vec<usize>>);

impl CoreTopology {
    /// Reads the topology. A CPU that the kernel does not describe counts as a core.
    pub fn detect() -> CoreTopology {
        let allowed = sched_getaffinity(None).unwrap_or_default();
        let cpus = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu));
        CoreTopology::group(cpus.map(|cpu| {
            let file = format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
            (cpu, fs::read_to_string(file).unwrap_or(cpu.to_string()))
        }))
    }

    /// Takes each CPU with a name for its core.
    fn group(cpus: impl Iterator<Item = (usize, String)>) -> CoreTopology {
        let mut cores: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (cpu, core) in cpus {
            cores.entry(core).or_default().push(cpu);
        }
        let mut cores: Vec<_> = cores.into_values().collect();
        cores.sort();
        CoreTopology(cores)
    }

    /// Returns how many cores tasks can reserve. The first one stays with the host's daemons.
    pub fn reservable(&self) -> usize {
        self.0.len().saturating_sub(1)
    }

    /// Returns the most CPUs that a core has.
    pub fn threads_per_core(&self) -> usize {
        self.0.iter().map(Vec::len).max().unwrap_or(1)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("fewer than {0} cores are free; remove cores from the agent's --resources")]
pub(crate) struct TooFewCores(u32);

/// The CPUs that each container has reserved.
#[derive(Debug, Default)]
pub(crate) struct CoreAllocator {
    topology: CoreTopology,
    reserved: Mutex<BTreeMap<String, Vec<usize>>>,
}

impl CoreAllocator {
    pub fn new(topology: CoreTopology) -> CoreAllocator {
        let reserved = Mutex::default();
        CoreAllocator { topology, reserved }
    }

    /// Reserves the last `count` free cores, and returns their CPUs.
    pub fn reserve(&self, container: &str, count: u32) -> Result<String, TooFewCores> {
        let mut reserved = self.reserved.lock();
        let is_free =
            |core: &&Vec<usize>| !reserved.values().flatten().any(|cpu| core.contains(cpu));
        let free = self.topology.0.iter().skip(1).rev().filter(is_free);
        let cores: Vec<&Vec<usize>> = free.take(count as usize).collect();
        if cores.len() < count as usize {
            return Err(TooFewCores(count));
        }
        let cpus: Vec<usize> = cores.into_iter().flatten().copied().collect();
        let list = format_list(cpus.iter());
        reserved.insert(container.to_owned(), cpus);
        Ok(list)
    }

    /// Takes what [`reserve`](Self::reserve) has returned to a previous run of the agent.
    pub fn recover(&self, container: &str, list: &str) {
        let cpus = list.split(',').filter_map(|cpu| cpu.parse().ok()).collect();
        self.reserved.lock().insert(container.to_owned(), cpus);
    }

    /// Frees a container's cores, and returns whether it had any.
    pub fn release(&self, container: &str) -> bool {
        self.reserved.lock().remove(container).is_some()
    }

    /// Returns the CPUs of a container: its own, those of its parent, or the shared ones. Returns `None`
    /// while no core is reserved.
    pub fn cpus_of(&self, container: &str, parent: Option<&str>) -> Option<String> {
        let reserved = self.reserved.lock();
        if reserved.is_empty() || self.topology.0.is_empty() {
            return None;
        }
        let is_shared = |cpu: &&usize| !reserved.values().any(|cpus| cpus.contains(cpu));
        Some(
            match reserved.get(container).or_else(|| reserved.get(parent?)) {
                Some(own) => format_list(own.iter()),
                None => format_list(self.topology.0.iter().flatten().filter(is_shared)),
            },
        )
    }

    pub fn all_cpus(&self) -> String {
        format_list(self.topology.0.iter().flatten())
    }
}

fn format_list<'a>(cpus: impl Iterator<Item = &'a usize>) -> String {
    let mut cpus: Vec<_> = cpus.collect();
    cpus.sort_unstable();
    let cpus: Vec<String> = cpus.into_iter().map(usize::to_string).collect();
    cpus.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four cores, with the CPUs 0 and 4, 1 and 5, and so on.
    fn allocator() -> CoreAllocator {
        let topology = CoreTopology::group((0..8).map(|cpu| (cpu, (cpu % 4).to_string())));
        assert_eq!((topology.reservable(), topology.threads_per_core()), (3, 2));
        CoreAllocator::new(topology)
    }

    #[test]
    fn a_core_comes_with_its_hyperthreads_and_leaves_the_shared_ones() {
        let cores = allocator();
        assert_eq!(cores.cpus_of("other", None), None);
        assert_eq!(cores.reserve("a", 2).unwrap(), "2,3,6,7");
        assert_eq!(cores.cpus_of("other", None).unwrap(), "0,1,4,5");
        assert_eq!(cores.cpus_of("a.shell", Some("a")).unwrap(), "2,3,6,7");
        assert!(cores.release("a"));
        assert_eq!(cores.cpus_of("other", None), None);
    }

    #[test]
    fn the_first_core_is_never_reserved() {
        let cores = allocator();
        cores.recover("earlier", "3,7");
        assert!(cores.reserve("a", 3).is_err());
        assert_eq!(cores.reserve("a", 2).unwrap(), "1,2,5,6");
        assert_eq!(cores.cpus_of("other", None).unwrap(), "0,4");
    }
}
