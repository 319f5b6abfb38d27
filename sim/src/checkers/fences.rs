//! An agent does nothing that a leader of before tells it.

use std::collections::BTreeMap;
use tepui_model::link;

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct FencingChecker {
    // Highest incarnation and term on each agent's disk.
    highest_fence: BTreeMap<usize, (u64, u64)>,
}

impl FencingChecker {
    /// A record is durable.
    pub fn on_agent_record(&mut self, agent: usize, record: &link::Record) {
        if let Some(link::record::Kind::Fence(it)) = &record.kind {
            let highest = self.highest_fence.entry(agent).or_default();
            *highest = (*highest).max((it.incarnation, it.term));
        }
    }

    /// The agent's disk is empty.
    pub fn on_agent_wiped(&mut self, agent: usize) {
        self.highest_fence.remove(&agent);
    }

    /// Whether an agent has seen a newer leader than the one that sent a frame with this fence.
    pub fn is_stale(&self, agent: usize, fence: &Option<link::Fence>) -> bool {
        let highest = self.highest_fence.get(&agent);
        let rank = fence.as_ref().map(|it| (it.incarnation, it.term));
        rank.is_some_and(|it| highest.is_some_and(|highest| it < *highest))
    }
}
