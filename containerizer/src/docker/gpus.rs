//! Which GPUs belong to which container. An engine that is asked for a number of them gives every
//! container the same first ones, so each is asked for by its index.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// The indices that containers hold.
#[derive(Default)]
pub(super) struct GpuAllocator {
    allocations: Mutex<BTreeMap<String, Vec<usize>>>,
}

impl GpuAllocator {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Vec<usize>>> {
        // Nothing in a critical section here can panic half-way through a change.
        self.allocations
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The lowest free indices, or those that the container holds already. That there are as many
    /// is for the agent to see to, which counts what its tasks have.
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

    /// A container of an earlier agent that has so many was asked for with these, beside devices that have names. Where
    /// their number alone was said, the engine gave it the first ones.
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

    /// The container has ended.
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
        // A second attempt to create it.
        assert_eq!(gpus.allocate("c", 1), ["0"]);
    }
}
