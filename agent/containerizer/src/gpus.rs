//! Assigns GPUs to containers by index. Given only a count, the engine would assign the same first
//! GPUs to every container.

use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, sync::Arc};

/// Tracks the GPU indices allocated to each container, of either kind. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct GpuAllocator {
    allocations: Arc<Mutex<BTreeMap<String, Vec<usize>>>>,
}

impl GpuAllocator {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Vec<usize>>> {
        // No critical section of this lock can panic midway through an update.
        self.allocations.lock()
    }

    /// Allocates the `count` first free `devices`, or the lowest free indices, replacing the container's
    /// previous allocation.
    /// The agent's resource accounting ensures that enough GPUs exist, except for nested containers.
    pub fn allocate(
        &self,
        container: &str,
        count: usize,
        devices: Option<&[usize]>,
    ) -> Result<Vec<String>, String> {
        let mut allocations = self.lock();
        allocations.remove(container);
        let in_use: Vec<usize> = allocations.values().flatten().copied().collect();
        let is_free = |it: &usize| !in_use.contains(it);
        let indices: Vec<usize> = match devices {
            Some(devices) => devices
                .iter()
                .copied()
                .filter(is_free)
                .take(count)
                .collect(),
            None => (0..).filter(is_free).take(count).collect(),
        };
        if indices.len() < count {
            return Err(format!(
                "fewer than {count} of the GPUs in --nvidia_gpu_devices, or by index in CUDA_VISIBLE_DEVICES, are free"
            ));
        }
        let names = indices.iter().map(usize::to_string).collect();
        allocations.insert(container.to_owned(), indices);
        Ok(names)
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
        let ids = if ids.is_empty() {
            (0..count).collect()
        } else {
            ids
        };
        allocations.insert(container.to_owned(), ids);
    }

    /// Returns a container's GPUs, if it has any.
    pub fn allocated(&self, container: &str) -> Option<Vec<String>> {
        Some(
            self.lock()
                .get(container)?
                .iter()
                .map(usize::to_string)
                .collect(),
        )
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
        assert_eq!(gpus.allocate("a", 2, None).expect("free GPUs"), ["0", "2"]);
        assert_eq!(gpus.allocate("b", 1, None).expect("free GPUs"), ["3"]);
        gpus.release("a");
        gpus.recover("older", 1, [].iter());
        assert_eq!(gpus.allocate("c", 1, None).expect("free GPUs"), ["2"]);
        gpus.release("older");
        // A retried create replaces the previous allocation.
        assert_eq!(gpus.allocate("c", 1, None).expect("free GPUs"), ["0"]);
    }

    #[test]
    fn only_listed_gpus_are_allocated() {
        let gpus = GpuAllocator::default();
        assert_eq!(
            gpus.allocate("a", 1, Some(&[1, 3])).expect("free GPUs"),
            ["1"]
        );
        assert!(gpus.allocate("b", 2, Some(&[1, 3])).is_err());
        assert_eq!(
            gpus.allocate("b", 1, Some(&[1, 3])).expect("free GPUs"),
            ["3"]
        );
    }
}
