//! The order in which a cycle visits agents: whose turn is when.

use crate::{
    agents::Agent,
    index,
    options::{AgentOrder, Options},
    random::mix,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};
use tepui_model::AgentId;

/// An agent's place in the order of a cycle's stage: agents are visited by rising place.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// Under [`AgentOrder::Hashed`], see [`place`].
    Hash(u64),
    /// Under [`AgentOrder::Id`].
    Id(AgentId),
}

/// The place of an agent in the order of a round under [`AgentOrder::Hashed`]: agents are
/// visited by rising place.
pub fn place(seed: u64, round: u64, guarantees: bool, agent: &AgentId) -> u64 {
    place_of(
        round_hash(seed, round, guarantees),
        index::hash(agent.as_str()),
    )
}

/// The order of one stage of a cycle.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Order {
    by: AgentOrder,
    round_hash: u64,
}

impl Order {
    pub(crate) fn new(options: &Options, seed: u64, round: u64, guarantees: bool) -> Order {
        Order {
            by: options.agent_order,
            round_hash: round_hash(seed, round, guarantees),
        }
    }

    pub(crate) fn place(&self, agent: &Agent) -> Place {
        match self.by {
            AgentOrder::Hashed => Place::Hash(place_of(self.round_hash, agent.id_hash)),
            AgentOrder::Id => Place::Id(agent.id.clone()),
        }
    }

    pub(crate) fn is_at(&self, agent: &Agent, place: &Place) -> bool {
        match place {
            Place::Hash(place) => place_of(self.round_hash, agent.id_hash) == *place,
            Place::Id(id) => agent.id == *id,
        }
    }

    /// Puts the agents, with their ordinals, in a row.
    pub(crate) fn queue<'a>(&self, agents: impl Iterator<Item = (u32, &'a Agent)>) -> Queue {
        match self.by {
            AgentOrder::Hashed => {
                let place = |(at, it): (u32, &Agent)| (place_of(self.round_hash, it.id_hash), at);
                Queue::Hashed {
                    sorted: sorted_backwards(agents.map(place).collect()),
                    late: BinaryHeap::new(),
                }
            }
            AgentOrder::Id => Queue::ById(agents.map(|(at, it)| (it.id.clone(), at)).collect()),
        }
    }
}

/// The agents that are to be visited yet.
#[derive(Clone, Debug)]
pub(crate) enum Queue {
    Hashed {
        /// Those of the beginning, the next one last.
        sorted: Vec<(u64, u32)>,
        /// Those that came while the cycle was interrupted.
        late: BinaryHeap<Reverse<(u64, u32)>>,
    },
    ById(BTreeMap<AgentId, u32>),
}

impl Queue {
    pub(crate) fn pop(&mut self) -> Option<(Place, u32)> {
        match self {
            Queue::Hashed { sorted, late } => {
                let next = match (sorted.last(), late.peek()) {
                    (Some(one), Some(Reverse(other))) if other < one => late.pop().map(|it| it.0),
                    (Some(_), _) => sorted.pop(),
                    (None, _) => late.pop().map(|it| it.0),
                };
                next.map(|(place, agent)| (Place::Hash(place), agent))
            }
            Queue::ById(agents) => {
                let (id, agent) = agents.pop_first()?;
                Some((Place::Id(id), agent))
            }
        }
    }

    pub(crate) fn push(&mut self, place: Place, agent: u32) {
        match (self, place) {
            (Queue::Hashed { late, .. }, Place::Hash(place)) => late.push(Reverse((place, agent))),
            (Queue::ById(agents), Place::Id(id)) => {
                agents.insert(id, agent);
            }
            (Queue::Hashed { .. }, Place::Id(_)) | (Queue::ById(_), Place::Hash(_)) => {}
        }
    }
}

/// Told apart from what else a caller draws from the same seed.
const ORDER: u64 = 18;

fn round_hash(seed: u64, round: u64, guarantees: bool) -> u64 {
    mix(mix(seed ^ ORDER) ^ (round << 1 | u64::from(guarantees)))
}

fn place_of(round_hash: u64, id_hash: u64) -> u64 {
    mix(round_hash ^ id_hash)
}

/// Places with their agents, the last one first. Places are spread evenly over all numbers: about
/// one falls into each of as many parts.
fn sorted_backwards(places: Vec<(u64, u32)>) -> Vec<(u64, u32)> {
    if places.len() < 2 {
        return places;
    }
    let bits = places.len().ilog2();
    let bucket = |place: u64| (!place >> (64 - bits)) as usize;
    let mut ends = vec![0_u32; 1 << bits];
    for (place, _) in &places {
        ends[bucket(*place)] += 1;
    }
    let mut sum = 0;
    for it in &mut ends {
        sum += std::mem::replace(it, sum);
    }
    let mut sorted = vec![(0, 0); places.len()];
    for it in places {
        let next = &mut ends[bucket(it.0)];
        sorted[*next as usize] = it;
        *next += 1;
    }
    let mut from = 0;
    for end in ends {
        sorted[from..end as usize].sort_unstable_by(|one, other| other.cmp(one));
        from = end as usize;
    }
    sorted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_sorted_however_they_are_spread() {
        let spread = |it: u64| mix(it);
        let ends = |it: u64| {
            if it.is_multiple_of(2) {
                it
            } else {
                u64::MAX - it
            }
        };
        let few = |it: u64| it % 3;
        for place in [spread, ends, few] {
            for count in (0..70).chain([1_000]) {
                let places: Vec<(u64, u32)> = (0..count).map(place).zip(0..).collect();
                let mut expected = places.clone();
                expected.sort_unstable_by(|one, other| other.cmp(one));
                assert_eq!(sorted_backwards(places), expected);
            }
        }
    }
}
