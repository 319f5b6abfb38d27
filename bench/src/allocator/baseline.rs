//! Host baselines for the allocator workloads, used as the denominators of ratios.

use crate::harness::measurement::{Measurement, time_call};
use std::{
    cmp::{Ordering, Reverse},
    collections::BinaryHeap,
    hint::black_box,
};

/// Metric name of the minimal DRF loop.
pub(crate) const BARE_LOOP: &str = "bare loop";
/// Metric name of the memory copy.
pub(crate) const MEMCPY: &str = "memcpy";

/// Number of samples per baseline metric. Each sample is short.
const SAMPLES: u64 = 30;

/// A dominant share with a total order.
#[derive(Clone, Copy, PartialEq)]
struct DominantShare(f64);

impl Eq for DominantShare {}

impl PartialOrd for DominantShare {
    fn partial_cmp(&self, other: &DominantShare) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for DominantShare {
    fn cmp(&self, other: &DominantShare) -> Ordering {
        self.0.total_cmp(&other.0)
    }
}

/// Measures a lower bound for dominant resource fairness (DRF), with cpus, mem and disk in plain
/// arrays.
///
/// For each agent, the framework with the smallest dominant share is popped from a binary heap,
/// allocated the whole agent, and pushed back. There are no roles, filters, named resources, agent
/// ordering or responses, so no correct allocator can be faster. Copying the same arrays is
/// measured as a second baseline.
pub(crate) fn measure(measure: &mut Measurement, agents: u64, frameworks: u64) {
    measure.begin_phase(BARE_LOOP, SAMPLES);
    let mut random = measure.random(1);
    let free: Vec<[f64; 3]> = (0..agents)
        .map(|_| [8.0 + random.below(2) as f64, 4096.0, 4096.0])
        .collect();
    let mut copy = free.clone();
    for _ in 0..SAMPLES {
        let (cost, operations) = time_call(|| allocate_drf(&free, frameworks as usize));
        measure.record_per_call(BARE_LOOP, cost, 1);
        measure.record_count(BARE_LOOP, "heap operations", operations as f64);
        let (cost, ()) = time_call(|| black_box(&mut copy).copy_from_slice(black_box(&free)));
        measure.record_per_call(MEMCPY, cost, 1);
        measure.record_count(MEMCPY, "bytes", std::mem::size_of_val(&free[..]) as f64);
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(BARE_LOOP);
    measure.mark_as_baseline(MEMCPY);
}

fn allocate_drf(free: &[[f64; 3]], frameworks: usize) -> u64 {
    let mut total = [0.0; 3];
    for it in free {
        for (sum, amount) in total.iter_mut().zip(it) {
            *sum += amount;
        }
    }
    let mut allocated = vec![[0.0; 3]; frameworks];
    let mut allocations = Vec::with_capacity(free.len());
    let all = (0..frameworks as u32).map(|it| Reverse((DominantShare(0.0), it)));
    let mut heap: BinaryHeap<_> = all.collect();
    let mut operations = 0;
    for (agent, it) in free.iter().enumerate() {
        let Some(mut top) = heap.peek_mut() else {
            break;
        };
        let framework = top.0.1;
        allocations.push((framework, agent as u32));
        let allocated = &mut allocated[framework as usize];
        let mut share = 0.0;
        for index in 0..3 {
            allocated[index] += it[index];
            share = f64::max(share, allocated[index] / total[index]);
        }
        // The entry sifts down when the `PeekMut` is dropped.
        top.0.0 = DominantShare(share);
        operations += 2;
    }
    black_box(allocations);
    operations
}
