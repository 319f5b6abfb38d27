//! Fencing: an agent ignores messages from a stale leader.

use std::collections::BTreeMap;
use tepui_protocol::link;

/// Tracks the fence that each agent has checkpointed.
#[derive(Debug, Default)]
pub struct FencingChecker {
    // The highest incarnation and term on each agent's disk.
    highest_fence: BTreeMap<usize, (u64, u64)>,
}

impl FencingChecker {
    /// Tracks the fence in a durable checkpoint record.
    pub fn on_agent_record(&mut self, agent: usize, record: &link::Record) {
        if let Some(link::record::Kind::Fence(it)) = &record.kind {
            let highest = self.highest_fence.entry(agent).or_default();
            *highest = (*highest).max((it.incarnation, it.term));
        }
    }

    /// Forgets an agent whose work directory was deleted.
    pub fn on_agent_wiped(&mut self, agent: usize) {
        self.highest_fence.remove(&agent);
    }

    /// Returns whether the agent has checkpointed a newer fence than `fence`.
    pub fn is_stale(&self, agent: usize, fence: &Option<link::Fence>) -> bool {
        let highest = self.highest_fence.get(&agent);
        let rank = fence.as_ref().map(|it| (it.incarnation, it.term));
        rank.is_some_and(|it| highest.is_some_and(|highest| it < *highest))
    }
}
