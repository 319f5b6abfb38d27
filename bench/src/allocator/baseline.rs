//! Host baselines for the allocator workloads, used as the denominators of ratios.

use crate::harness::{
    measurement::{Measurement, time_call},
    random::WorkloadRng,
};
use std::{
    cmp::{Ordering, Reverse},
    collections::BinaryHeap,
    hint::black_box,
    sync::Arc,
};

/// Metric name of the minimal DRF loop.
pub(crate) const BARE_LOOP: &str = "bare loop";
/// Metric name of that loop when it also keeps records and builds offers.
pub(crate) const LOOP_WITH_OFFERS: &str = "loop with records and offers";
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
/// measured as a second baseline, and [`RoundWithOffers`] as a third.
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
        let mut round = RoundWithOffers::new(agents, frameworks as usize, &mut random);
        let (cost, offers) = time_call(|| round.allocate(&mut random));
        measure.record_per_call(LOOP_WITH_OFFERS, cost, 1);
        drop(black_box(offers));
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(BARE_LOOP);
    measure.mark_as_baseline(MEMCPY);
    measure.mark_as_baseline(LOOP_WITH_OFFERS);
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

/// The size of an agent in [`RoundWithOffers`].
const AGENT_TOTAL: [f64; 3] = [24.0, 4096.0, 4096.0];
const PREFETCH_BATCH: usize = 32;

struct AgentRecord {
    free: [f64; 3],
    id: Arc<[u8; 48]>,
    resources: Arc<[u8; 624]>,
    /// One bit for each framework, modulo 1,024.
    refusals: [u64; 16],
}

/// What an offer shares with the records: the agent's ID and resources, and the framework's ID.
type Offer = (Arc<[u8; 48]>, Arc<[u8; 624]>, Arc<[u8; 48]>);

/// The bare loop with what every real round must also do: amounts and holdings vary, agents come in a
/// shuffled order, each has a record and filters, and the result is a list of offers.
struct RoundWithOffers {
    agents: Vec<AgentRecord>,
    frameworks: Vec<Arc<[u8; 48]>>,
    held: Vec<[f64; 3]>,
}

impl RoundWithOffers {
    fn new(agents: u64, frameworks: usize, random: &mut WorkloadRng) -> RoundWithOffers {
        let mut held = vec![[0.0; 3]; frameworks];
        let agents = (0..agents as usize).map(|index| {
            let used =
                [1 + random.below(22), 32 + random.below(3968), 0].map(|amount| amount as f64);
            if let Some(held) = held.get_mut(index % frameworks.max(1)) {
                *held = std::array::from_fn(|kind| held[kind] + used[kind]);
            }
            AgentRecord {
                free: std::array::from_fn(|kind| AGENT_TOTAL[kind] - used[kind]),
                id: Arc::new([0; 48]),
                resources: Arc::new([0; 624]),
                refusals: black_box([0; 16]),
            }
        });
        RoundWithOffers {
            agents: agents.collect(),
            frameworks: (0..frameworks).map(|_| Arc::new([0; 48])).collect(),
            held,
        }
    }

    /// Reads the agents' memory in a tight loop, where the cache misses overlap.
    fn prefetch(agents: &[AgentRecord], batch: &[usize]) {
        for agent in batch.iter().map(|index| &agents[*index]) {
            let counts = Arc::strong_count(&agent.id) + Arc::strong_count(&agent.resources);
            // `refusals` spans two cache lines.
            black_box((counts, agent.free[0], agent.refusals[0], agent.refusals[8]));
        }
    }

    fn allocate(&mut self, random: &mut WorkloadRng) -> Vec<Offer> {
        let total = AGENT_TOTAL.map(|amount| amount * self.agents.len() as f64);
        let share = |held: &[f64; 3]| {
            DominantShare((0..3).fold(0.0, |share, kind| f64::max(share, held[kind] / total[kind])))
        };
        let shares = self.held.iter().map(share).zip(0_usize..);
        let mut heap: BinaryHeap<_> = shares.map(Reverse).collect();
        let mut order = Vec::from_iter(0..self.agents.len());
        for last in (1..order.len()).rev() {
            order.swap(last, random.below(last as u64 + 1) as usize);
        }
        let mut offers = Vec::with_capacity(order.len());
        let batches = order.chunks(PREFETCH_BATCH);
        let batches = batches.inspect(|batch| Self::prefetch(&self.agents, batch));
        for agent in batches.flatten().map(|index| &self.agents[*index]) {
            let Some(mut top) = heap.peek_mut() else {
                break;
            };
            let framework = top.0.1;
            if agent.refusals[framework / 64 % 16] >> (framework % 64) & 1 == 1 {
                continue;
            }
            let id = self.frameworks[framework].clone();
            offers.push((agent.id.clone(), agent.resources.clone(), id));
            let held = &mut self.held[framework];
            *held = std::array::from_fn(|kind| held[kind] + agent.free[kind]);
            top.0.0 = share(held);
        }
        offers
    }
}
