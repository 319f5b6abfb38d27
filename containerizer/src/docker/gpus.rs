//! Assigns GPUs to containers by index. Given only a count, the engine would assign the same first
//! GPUs to every container.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// Tracks the GPU indices allocated to each container.
#[derive(Default)]
pub(super) struct GpuAllocator {
    allocations: Mutex<BTreeMap<String, Vec<usize>>>,
}

impl GpuAllocator {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Vec<usize>>> {
        // No critical section of this lock can panic midway through an update.
        self.allocations
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Allocates the `count` lowest free indices, replacing the container's previous allocation.
    /// The agent's resource accounting ensures that enough GPUs exist.
    pub fn allocate(&self, container: &str, count: usize) -> Vec<String> {
        let mut allocations = self.lock();
        allocations.remove(container);
        let in_use: Vec<usize> = allocations.values().flatten().copied().collect();
        let free = (0..).filter(|it| !in_use.contains(it));
        let indices: Vec<usize> = free.take(count).collect();
        let names = indices.iter().map(usize::to_string).collect();
        allocations.insert(container.to_owned(), indices);
        names
    }

    /// Records the GPUs of a recovered container from the device IDs in its create request,
    /// ignoring named devices. If the request gave only a count, the engine assigned the first
    /// `count` GPUs.
    pub fn recover<'a>(
        &self,
        container: &str,
        count: usize,
        ids: impl Iterator<Item = &'a String>,
    ) {
        let mut allocations = self.lock();
        if allocations.contains_key(container) {
            return;
        }
        let ids: Vec<usize> = ids.filter_map(|it| it.parse().ok()).collect();
        let ids = match ids.is_empty() {
            true => (0..count).collect(),
            false => ids,
        };
        allocations.insert(container.to_owned(), ids);
    }

    /// Frees a container's GPUs.
    pub fn release(&self, container: &str) {
        self.lock().remove(container);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_never_share_a_gpu() {
        let gpus = GpuAllocator::default();
        let known = ["1", "vendor.com/class=a"].map(str::to_owned);
        gpus.recover("earlier", 1, known.iter());
        assert_eq!(gpus.allocate("a", 2), ["0", "2"]);
        assert_eq!(gpus.allocate("b", 1), ["3"]);
        gpus.release("a");
        gpus.recover("older", 1, [].iter());
        assert_eq!(gpus.allocate("c", 1), ["2"]);
        gpus.release("older");
        // A retried create replaces the previous allocation.
        assert_eq!(gpus.allocate("c", 1), ["0"]);
    }
}
