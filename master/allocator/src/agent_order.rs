//! The order in which a cycle visits agents.

use crate::{
    agents::AgentEntry,
    dirty_agents::DirtyAgents,
    options::{AgentOrder, AllocatorOptions},
    random::mix,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};
use tepui_model::AgentId;

/// An agent's sort key within one stage of a cycle. Agents are visited in ascending order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AgentSortKey {
    /// The key for [`AgentOrder::Hashed`].
    Hash(u64),
    /// The key for [`AgentOrder::Id`].
    Id(AgentId),
}

/// The agent order for one stage of a cycle.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StageOrder {
    kind: AgentOrder,
    round_hash: u64,
}

impl StageOrder {
    pub(crate) fn new(
        options: &AllocatorOptions,
        seed: u64,
        round: u64,
        is_guarantee_stage: bool,
    ) -> StageOrder {
        StageOrder {
            kind: options.agent_order,
            round_hash: round_hash(seed, round, is_guarantee_stage),
        }
    }

    pub(crate) fn sort_key(&self, agent: &AgentEntry) -> AgentSortKey {
        match self.kind {
            AgentOrder::Hashed => AgentSortKey::Hash(mix_sort_key(self.round_hash, agent.id_hash)),
            AgentOrder::Id => AgentSortKey::Id(agent.id.clone()),
        }
    }

    pub(crate) fn has_sort_key(&self, agent: &AgentEntry, key: &AgentSortKey) -> bool {
        match key {
            AgentSortKey::Hash(key) => mix_sort_key(self.round_hash, agent.id_hash) == *key,
            AgentSortKey::Id(id) => agent.id == *id,
        }
    }

    /// Builds the visit queue from the pending agents.
    pub(crate) fn queue(&self, dirty: &DirtyAgents, agents: &[Option<AgentEntry>]) -> AgentQueue {
        match self.kind {
            AgentOrder::Hashed => {
                let key = |(at, id_hash)| (mix_sort_key(self.round_hash, id_hash), at);
                let mut keys = Vec::with_capacity(dirty.max_pending());
                keys.extend(dirty.pending().map(key));
                AgentQueue::Hashed {
                    sorted: bucket_sort_descending(keys),
                    late: BinaryHeap::new(),
                }
            }
            AgentOrder::Id => {
                let key =
                    |(at, _): (u32, u64)| Some((agents[at as usize].as_ref()?.id.clone(), at));
                AgentQueue::ById(dirty.pending().filter_map(key).collect())
            }
        }
    }
}

/// The agents still to be visited in the current stage.
#[derive(Clone, Debug)]
pub(crate) enum AgentQueue {
    Hashed {
        /// Agents that were pending at the start of the stage, in descending order.
        sorted: Vec<(u64, u32)>,
        /// Agents that became pending while the cycle was interrupted.
        late: BinaryHeap<Reverse<(u64, u32)>>,
    },
    ById(BTreeMap<AgentId, u32>),
}

impl AgentQueue {
    pub(crate) fn pop(&mut self) -> Option<(AgentSortKey, u32)> {
        match self {
            AgentQueue::Hashed { sorted, late } => {
                let next = match (sorted.last(), late.peek()) {
                    (Some(one), Some(Reverse(other))) if other < one => late.pop().map(|it| it.0),
                    (Some(_), _) => sorted.pop(),
                    (None, _) => late.pop().map(|it| it.0),
                };
                next.map(|(key, agent)| (AgentSortKey::Hash(key), agent))
            }
            AgentQueue::ById(agents) => {
                let (id, agent) = agents.pop_first()?;
                Some((AgentSortKey::Id(id), agent))
            }
        }
    }

    /// Iterates over the agents that are likely to be popped next.
    pub(crate) fn upcoming(&self) -> impl Iterator<Item = u32> {
        let sorted = match self {
            AgentQueue::Hashed { sorted, .. } => &sorted[..],
            AgentQueue::ById(_) => &[],
        };
        sorted.iter().rev().map(|(_, agent)| *agent)
    }

    pub(crate) fn push(&mut self, key: AgentSortKey, agent: u32) {
        match (self, key) {
            (AgentQueue::Hashed { late, .. }, AgentSortKey::Hash(key)) => {
                late.push(Reverse((key, agent)))
            }
            (AgentQueue::ById(agents), AgentSortKey::Id(id)) => {
                agents.insert(id, agent);
            }
            (AgentQueue::Hashed { .. }, AgentSortKey::Id(_))
            | (AgentQueue::ById(_), AgentSortKey::Hash(_)) => {}
        }
    }
}

/// Salt that separates this hash from other values that callers derive from the same seed.
const SEED_SALT: u64 = 18;

fn round_hash(seed: u64, round: u64, is_guarantee_stage: bool) -> u64 {
    mix(mix(seed ^ SEED_SALT) ^ (round << 1 | u64::from(is_guarantee_stage)))
}

fn mix_sort_key(round_hash: u64, id_hash: u64) -> u64 {
    mix(round_hash ^ id_hash)
}

/// Longer buckets are not left to the insertion sort, which takes quadratic time.
const MAX_INSERTION_SORT_LEN: usize = 16;

/// Sorts (key, agent) pairs in descending order with a bucket sort. The keys are uniformly
/// distributed, so most buckets hold at most one.
fn bucket_sort_descending(keys: Vec<(u64, u32)>) -> Vec<(u64, u32)> {
    if keys.len() < 2 {
        return keys;
    }
    let bits = keys.len().ilog2() + 1;
    let bucket = |key: u64| (!key >> (64 - bits)) as usize;
    let mut bucket_ends = vec![0_u32; 1 << bits];
    for (key, _) in &keys {
        bucket_ends[bucket(*key)] += 1;
    }
    let mut sum = 0;
    for it in &mut bucket_ends {
        sum += std::mem::replace(it, sum);
    }
    let mut sorted = vec![(0, 0); keys.len()];
    for it in keys {
        let next = &mut bucket_ends[bucket(it.0)];
        sorted[*next as usize] = it;
        *next += 1;
    }
    let mut from = 0;
    for end in bucket_ends {
        if end as usize - from > MAX_INSERTION_SORT_LEN {
            sorted[from..end as usize].sort_unstable_by(|one, other| other.cmp(one));
        }
        from = end as usize;
    }
    // One insertion sort finishes all other buckets, with fewer mispredicted branches than a sort
    // for each.
    for mut at in 1..sorted.len() {
        while at > 0 && sorted[at - 1] < sorted[at] {
            sorted.swap(at - 1, at);
            at -= 1;
        }
    }
    sorted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_sort_handles_any_key_distribution() {
        let spread = |it: u64| mix(it);
        let ends = |it: u64| {
            if it.is_multiple_of(2) {
                it
            } else {
                u64::MAX - it
            }
        };
        let few = |it: u64| it % 3;
        for key in [spread, ends, few] {
            for count in (0..70).chain([1_000]) {
                let keys: Vec<(u64, u32)> = (0..count).map(key).zip(0..).collect();
                let mut expected = keys.clone();
                expected.sort_unstable_by(|one, other| other.cmp(one));
                assert_eq!(bucket_sort_descending(keys), expected);
            }
        }
    }
}
