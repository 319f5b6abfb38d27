//! The table of outstanding inverse offers, at most one per framework and agent, and the filters
//! that delay the next one after a response. It lasts for one leader term.

use std::collections::{BTreeMap, BTreeSet};

use tepui_model::id::{AgentId, FrameworkId};
use tepui_model::time::Instant;
use tepui_model::wire;

/// All inverse offers. Their IDs share one number sequence with offers.
#[derive(Debug, Default)]
pub(crate) struct InverseOfferTable {
    by_number: BTreeMap<u64, (AgentId, FrameworkId)>,
    by_pair: BTreeMap<(AgentId, FrameworkId), u64>,
    // Earliest time of the next inverse offer after a response. Cleared by REVIVE and when the
    // agent is removed.
    filters: BTreeMap<(AgentId, FrameworkId), Instant>,
    /// Agents that an operator deactivated or is draining, and since when.
    pub(crate) deactivated_since: BTreeMap<AgentId, wire::TimeInfo>,
    /// Maintenance windows by (host name, IP address), each with its index in the schedule.
    pub(crate) maintenance_windows: BTreeMap<(String, String), (usize, wire::Unavailability)>,
}

impl InverseOfferTable {
    pub(crate) fn get(&self, number: u64) -> Option<&(AgentId, FrameworkId)> {
        self.by_number.get(&number)
    }

    /// Returns whether the pair has neither an outstanding inverse offer nor an active filter.
    pub(crate) fn may_offer(
        &self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        now: Instant,
    ) -> bool {
        let pair = (agent_id.clone(), framework_id.clone());
        !self.by_pair.contains_key(&pair)
            && self.filters.get(&pair).is_none_or(|until| *until <= now)
    }

    pub(crate) fn insert(&mut self, number: u64, agent_id: AgentId, framework_id: FrameworkId) {
        let pair = (agent_id, framework_id);
        self.filters.remove(&pair);
        self.by_pair.insert(pair.clone(), number);
        self.by_number.insert(number, pair);
    }

    pub(crate) fn remove(&mut self, number: u64) -> Option<(AgentId, FrameworkId)> {
        let pair = self.by_number.remove(&number)?;
        self.by_pair.remove(&pair);
        Some(pair)
    }

    /// Suppresses inverse offers for the pair until `until`, after a response.
    pub(crate) fn add_filter(
        &mut self,
        agent_id: AgentId,
        framework_id: FrameworkId,
        until: Instant,
    ) {
        self.filters.insert((agent_id, framework_id), until);
    }

    /// Clears a framework's filters, on REVIVE or disconnection.
    pub(crate) fn clear_framework_filters(&mut self, framework_id: &FrameworkId) {
        self.filters
            .retain(|(_, framework), _| framework != framework_id);
    }

    /// Clears the agent's filters and returns the numbers of its inverse offers.
    pub(crate) fn clear_agent_filters_and_list_offers(
        &mut self,
        agent_id: &AgentId,
    ) -> BTreeSet<u64> {
        let first = (agent_id.clone(), FrameworkId::from(""));
        let filtered = self.filters.range(first.clone()..).map(|(pair, _)| pair);
        let filtered = filtered.take_while(|(agent, _)| agent == agent_id);
        for pair in filtered.cloned().collect::<Vec<_>>() {
            self.filters.remove(&pair);
        }
        let offered = self.by_pair.range(first..);
        let offered = offered.take_while(|((agent, _), _)| agent == agent_id);
        offered.map(|(_, number)| *number).collect()
    }

    /// Returns the numbers of the framework's inverse offers.
    pub(crate) fn numbers_for_framework(&self, framework_id: &FrameworkId) -> BTreeSet<u64> {
        self.by_number
            .iter()
            .filter(|(_, (_, framework))| framework == framework_id)
            .map(|(number, _)| *number)
            .collect()
    }

    /// Returns when the next filter expires.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.filters.values().min().copied()
    }

    /// Removes expired filters and returns whether there were any.
    pub(crate) fn expire_filters(&mut self, now: Instant) -> bool {
        let before = self.filters.len();
        self.filters.retain(|_, until| *until > now);
        before != self.filters.len()
    }

    pub(crate) fn check_invariants(&self) {
        assert_eq!(
            self.by_number.len(),
            self.by_pair.len(),
            "inverse offers: indexes are inconsistent"
        );
        for (number, pair) in &self.by_number {
            assert_eq!(self.by_pair.get(pair), Some(number));
            assert!(
                !self.filters.contains_key(pair),
                "an outstanding inverse offer also has a filter"
            );
        }
    }
}
