//! Assigns GPUs to containers by index, and follows their load and health. Given only a count, the
//! engine would assign the same first GPUs to every container.

pub(crate) mod cdi;
mod inventory;

pub use inventory::{GpuDevice, GpuInventory, GpuSample};

use crate::{cgroups::devices::DeviceRule, event::TotalUsage};
use cdi::{CdiError, CdiRegistry, ContainerEdits};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// All GPUs are faulty while the driver takes longer than this to answer.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(30);

/// The load of some GPUs. `None` means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct GpuUsage {
    /// How many compute, on average.
    pub busy: Option<f64>,
    /// Their memory in use.
    pub used_bytes: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "fewer than {0} of the agent's GPUs are free and healthy; see `tepui doctor`, and compare its \
     gpus with --nvidia_gpu_devices or CUDA_VISIBLE_DEVICES"
)]
pub(crate) struct TooFewGpus(usize);

/// The host's GPUs, and the containers of either kind that have them.
#[derive(Default)]
pub(crate) struct Gpus {
    pub inventory: Arc<GpuInventory>,
    /// `--manage_gpus`
    pub is_managed: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    allocations: BTreeMap<String, Allocation>,
    /// The latest sample of each of the agent's GPUs.
    samples: BTreeMap<usize, GpuSample>,
}

struct Allocation {
    indexes: Vec<usize>,
    total: TotalUsage,
}

impl Allocation {
    fn new(indexes: Vec<usize>) -> Allocation {
        let total = TotalUsage::default();
        Allocation { indexes, total }
    }
}

impl GpuUsage {
    fn sum<'a>(samples: impl Iterator<Item = &'a GpuSample> + Clone) -> GpuUsage {
        let busy = samples.clone().filter_map(|sample| sample.busy);
        let used = samples.filter_map(|sample| sample.used_bytes);
        GpuUsage {
            busy: busy.reduce(|sum, part| sum + part),
            used_bytes: used.reduce(u64::saturating_add),
        }
    }
}

impl Gpus {
    /// Also starts to sample the GPUs, if there are any.
    pub fn start(inventory: Arc<GpuInventory>, is_managed: bool) -> Arc<Gpus> {
        let gpus = Arc::new(Gpus {
            inventory,
            is_managed,
            state: Mutex::default(),
        });
        if gpus.inventory.own().next().is_some() {
            tokio::spawn(monitor(Arc::downgrade(&gpus)));
        }
        gpus
    }

    /// Allocates the first `count` free and healthy ones of `devices`, or else of the agent's GPUs, in
    /// place of the container's previous allocation.
    /// The agent's resource accounting ensures that enough GPUs exist, except for nested containers.
    pub fn allocate(
        &self,
        container: &str,
        count: usize,
        devices: Option<&[usize]>,
    ) -> Result<Vec<String>, TooFewGpus> {
        let mut state = self.state.lock();
        state.allocations.remove(container);
        let known: Vec<usize> = self.inventory.own().map(|device| device.index).collect();
        let is_free = |index: &usize| {
            let mut allocations = state.allocations.values();
            let sample = state.samples.get(index);
            !allocations.any(|allocation| allocation.indexes.contains(index))
                && sample.is_none_or(|sample| sample.fault.is_none())
                && (known.is_empty() || known.contains(index))
        };
        let indexes: Vec<usize> = match devices.or((!known.is_empty()).then_some(&known)) {
            Some(listed) => listed.iter().copied().filter(is_free).take(count).collect(),
            None => (0..).filter(is_free).take(count).collect(),
        };
        if indexes.len() < count {
            return Err(TooFewGpus(count));
        }
        let names = indexes.iter().map(usize::to_string).collect();
        let allocation = Allocation::new(indexes);
        state.allocations.insert(container.to_owned(), allocation);
        Ok(names)
    }

    /// Records the GPUs of a recovered container from the device IDs in its create request,
    /// ignoring those that end in no index. If the request gave only a count, the engine assigned the
    /// first `count` GPUs.
    pub fn recover<'a>(
        &self,
        container: &str,
        count: usize,
        ids: impl Iterator<Item = &'a String>,
    ) {
        let parse = |id: &String| id.rsplit("/gpu=").next()?.parse().ok();
        let mut indexes: Vec<usize> = ids.filter_map(parse).collect();
        if indexes.is_empty() {
            indexes.extend(0..count);
        }
        let mut state = self.state.lock();
        let entry = state.allocations.entry(container.to_owned());
        entry.or_insert(Allocation::new(indexes));
    }

    /// Returns a container's GPUs, if it has any.
    pub fn allocated(&self, container: &str) -> Option<Vec<String>> {
        let state = self.state.lock();
        let indexes = &state.allocations.get(container)?.indexes;
        Some(indexes.iter().map(usize::to_string).collect())
    }

    /// Frees a container's GPUs.
    pub fn release(&self, container: &str) {
        self.state.lock().allocations.remove(container);
    }

    /// Returns the CDI kind by which the engine must be asked for the GPUs, unless they are NVIDIA's,
    /// which every engine knows.
    pub fn engine_cdi_kind(&self) -> Option<String> {
        let vendor = self.inventory.vendor.as_str();
        (!["", inventory::NVIDIA].contains(&vendor)).then(|| format!("{vendor}/gpu"))
    }

    /// Returns what an image needs for the GPUs with these names. A driver's upgrade changes that, so
    /// the files are read each time.
    pub fn edits(&self, names: &[String]) -> Result<ContainerEdits, CdiError> {
        let all_names = |name: &String| match self.inventory.find(name) {
            Some(device) => device.names(),
            None => vec![name.clone()],
        };
        let gpus: Vec<_> = names.iter().map(all_names).collect();
        CdiRegistry::read(&self.inventory.cdi_dirs).edits(&self.inventory.vendor, &gpus)
    }

    /// Returns the device nodes of all the host's GPUs but those with these names and those that are
    /// `granted` to every task. Also returns the numbers of the named ones among the rest.
    pub fn hide_others(
        &self,
        names: &[String],
        granted: &[DeviceRule],
    ) -> (Vec<DeviceRule>, Vec<String>) {
        let (mut hidden, mut numbers, mut visible) = (Vec::new(), Vec::new(), 0);
        for device in &self.inventory.devices {
            let is_named = device.names().iter().any(|name| names.contains(name));
            let mut nodes = device.nodes.iter();
            let is_granted = nodes.any(|node| granted.iter().any(|rule| rule.covers(node)));
            if is_named {
                numbers.push(visible.to_string());
            }
            if is_named || is_granted {
                visible += 1;
            } else {
                hidden.extend(&device.nodes);
            }
        }
        (hidden, numbers)
    }

    /// Returns the load of a container's GPUs, or else of all of the agent's.
    pub fn usage(&self, container: Option<&str>) -> GpuUsage {
        let state = self.state.lock();
        let Some(container) = container else {
            return GpuUsage::sum(state.samples.values());
        };
        let allocation = state.allocations.get(container);
        let indexes = allocation.map_or(&[][..], |allocation| &allocation.indexes);
        GpuUsage::sum(indexes.iter().filter_map(|index| state.samples.get(index)))
    }

    /// Returns what a container has used of its GPUs since its start, or since that of the agent.
    pub fn total_usage(&self, container: &str) -> TotalUsage {
        let state = self.state.lock();
        let allocation = state.allocations.get(container);
        allocation.map_or_else(TotalUsage::default, |allocation| allocation.total)
    }

    /// Returns the number of GPUs that must get no work.
    pub fn faulty(&self) -> u32 {
        let state = self.state.lock();
        let samples = state.samples.values();
        samples.filter(|sample| sample.fault.is_some()).count() as u32
    }

    /// Takes the samples that stand for the last `elapsed`.
    fn record(&self, samples: BTreeMap<usize, GpuSample>, elapsed: Duration) {
        let mut state = self.state.lock();
        for (index, sample) in &samples {
            let previous = state.samples.get(index);
            let was_faulty = previous.is_some_and(|previous| previous.fault.is_some());
            match (&sample.fault, was_faulty) {
                (Some(fault), false) => tracing::error!(index, fault, "a GPU gets no new work"),
                (None, true) => tracing::info!(index, "a GPU is healthy again"),
                _ => {}
            }
        }
        for Allocation { indexes, total } in state.allocations.values_mut() {
            let usage = GpuUsage::sum(indexes.iter().filter_map(|index| samples.get(index)));
            if let Some(busy) = usage.busy {
                *total.gpu_millis.get_or_insert(0) += (busy * elapsed.as_millis() as f64) as u64;
            }
            total.peak_gpu_memory_bytes = total.peak_gpu_memory_bytes.max(usage.used_bytes);
        }
        state.samples = samples;
    }
}

/// Samples the GPUs for as long as they are in use.
async fn monitor(gpus: Weak<Gpus>) {
    let mut sampled_at = Instant::now();
    while let Some(gpus) = gpus.upgrade() {
        let inventory = gpus.inventory.clone();
        let mut sampling = tokio::task::spawn_blocking(move || {
            let sample = |device: &GpuDevice| (device.index, inventory.sample(device));
            inventory.own().map(sample).collect()
        });
        let samples = match tokio::time::timeout(DRIVER_TIMEOUT, &mut sampling).await {
            Ok(samples) => samples,
            Err(_) => {
                let hung = GpuSample {
                    fault: Some("the driver does not answer".to_owned()),
                    ..GpuSample::default()
                };
                let all = gpus.inventory.own().map(|gpu| (gpu.index, hung.clone()));
                gpus.record(all.collect(), Duration::ZERO);
                sampling.await
            }
        };
        gpus.record(samples.unwrap_or_default(), sampled_at.elapsed());
        sampled_at = Instant::now();
        drop(gpus);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_never_share_a_gpu() {
        let gpus = Gpus::default();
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
        let gpus = Gpus::default();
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

    fn sample(busy: f64, used_bytes: u64, fault: Option<&str>) -> GpuSample {
        GpuSample {
            busy: Some(busy),
            used_bytes: Some(used_bytes),
            fault: fault.map(str::to_owned),
        }
    }

    #[test]
    fn a_faulty_gpu_is_passed_over_until_it_recovers() {
        let gpus = Gpus::default();
        let second = Duration::from_secs(1);
        gpus.record([(0, sample(0.0, 0, Some("lost")))].into(), second);
        assert_eq!(gpus.allocate("a", 1, Some(&[0, 1])).unwrap(), ["1"]);
        assert!(gpus.allocate("b", 1, Some(&[0, 1])).is_err());
        gpus.record([(0, sample(0.0, 0, None))].into(), second);
        assert_eq!(gpus.allocate("b", 1, Some(&[0, 1])).unwrap(), ["0"]);
    }

    #[test]
    fn a_container_is_charged_for_its_own_gpus() {
        let gpus = Gpus::default();
        gpus.allocate("a", 2, None).unwrap();
        for used_bytes in [700, 100] {
            let samples = (0..3).map(|index| (index, sample(0.25, used_bytes, None)));
            gpus.record(samples.collect(), Duration::from_secs(2));
        }
        let now = gpus.usage(Some("a"));
        assert_eq!((now.busy, now.used_bytes), (Some(0.5), Some(200)));
        assert_eq!(gpus.usage(None).busy, Some(0.75));
        assert_eq!(gpus.usage(Some("other")), GpuUsage::default());
        let total = gpus.total_usage("a");
        assert_eq!(total.gpu_millis, Some(2000));
        assert_eq!(total.peak_gpu_memory_bytes, Some(1400));
    }
}
