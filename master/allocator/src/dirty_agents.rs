//! Dirty lists of the agents that a cycle must visit or refresh. The flags are authoritative; a
//! list may still contain an agent that has been processed or removed.
//!
//! The pending flags and the ID hashes are kept here and not only with the agents, so that the
//! start and the end of a cycle need not read every agent's entry.

use crate::{agents::AgentEntry, bitset::BitSet};

/// Ordinals of the agents marked by calls and visits.
#[derive(Clone, Debug, Default)]
pub(crate) struct DirtyAgents {
    /// Agents that a cycle must visit because a client may be offered something.
    is_pending: BitSet,
    /// Agents that may be pending, with the hashes of their IDs.
    pending: Vec<(u32, u64)>,
    is_in_pending_list: BitSet,
    /// Agents that became pending while a cycle was interrupted.
    pending_mid_cycle: Vec<u32>,
    /// Agents whose available resources must be recomputed.
    stale: Vec<u32>,
    /// Agents on which a quota withheld resources from a client.
    quota_blocked: Vec<u32>,
    /// [`crate::quota::QuotaTracker::version`] when the quota-blocked agents were last requeued.
    requeued_quota_version: u64,
    /// The quota version at the start of the last cycle.
    cycle_quota_version: u64,
    /// Ordinals of removed agents that may still appear in a list.
    removed: Vec<u32>,
    /// Whether an allocation may have become possible while the current cycle was interrupted.
    pub(crate) changed_mid_cycle: bool,
    /// Whether every agent with available resources has been marked pending since the last cycle.
    pub(crate) all_pending: bool,
}

impl DirtyAgents {
    /// Marks the agent as pending. `is_mid_cycle` is true while a cycle is interrupted.
    pub(crate) fn mark_pending(&mut self, ordinal: u32, agent: &AgentEntry, is_mid_cycle: bool) {
        self.changed_mid_cycle |= is_mid_cycle;
        if self.is_pending(ordinal) || (agent.available.is_empty() && !agent.stale) {
            return;
        }
        self.is_pending.insert(ordinal);
        if !self.is_in_pending_list.contains(ordinal) {
            self.is_in_pending_list.insert(ordinal);
            self.pending.push((ordinal, agent.id_hash));
        }
        if is_mid_cycle {
            self.pending_mid_cycle.push(ordinal);
        }
    }

    pub(crate) fn is_pending(&self, ordinal: u32) -> bool {
        self.is_pending.contains(ordinal)
    }

    pub(crate) fn clear_pending(&mut self, ordinal: u32) {
        self.is_pending.remove(ordinal);
    }

    /// Marks the agent's available resources for recomputation.
    pub(crate) fn mark_stale(&mut self, ordinal: u32, agent: &mut AgentEntry) {
        if !std::mem::replace(&mut agent.stale, true) {
            self.stale.push(ordinal);
        }
    }

    /// Records a visit. Adds the agent to the quota-blocked list if the visit set its
    /// `quota_blocked` flag.
    pub(crate) fn on_visited(&mut self, ordinal: u32, agent: &mut AgentEntry, stays_pending: bool) {
        if !stays_pending {
            self.clear_pending(ordinal);
        }
        if agent.quota_blocked && !std::mem::replace(&mut agent.in_quota_blocked_list, true) {
            self.quota_blocked.push(ordinal);
        }
    }

    /// Records that the agent was removed. Its ordinal is reused once no list contains it.
    pub(crate) fn on_removed(&mut self, ordinal: u32) {
        self.clear_pending(ordinal);
        self.removed.push(ordinal);
    }

    /// Iterates over the ordinals and ID hashes of the pending agents.
    pub(crate) fn pending(&self) -> impl Iterator<Item = (u32, u64)> {
        let listed = self.pending.iter().copied();
        listed.filter(|(ordinal, _)| self.is_pending(*ordinal))
    }

    /// Returns an upper bound on the number of pending agents.
    pub(crate) fn max_pending(&self) -> usize {
        self.pending.len()
    }

    /// Returns whether a cycle would have any agent to visit or refresh.
    pub(crate) fn is_cycle_due(&self, quotas_version: u64) -> bool {
        !self.stale.is_empty()
            || !self.quota_blocked.is_empty() && self.cycle_quota_version != quotas_version
            || self.pending().next().is_some()
    }

    pub(crate) fn clear_pending_mid_cycle(&mut self) {
        self.pending_mid_cycle.clear();
    }

    pub(crate) fn take_pending_mid_cycle(&mut self) -> Vec<u32> {
        std::mem::take(&mut self.pending_mid_cycle)
    }

    pub(crate) fn take_stale(&mut self) -> Vec<u32> {
        std::mem::take(&mut self.stale)
    }

    /// Takes the quota-blocked agents if the quota version has changed; otherwise returns none.
    /// `is_cycle_start` is false when a cycle is resumed.
    pub(crate) fn take_quota_blocked(
        &mut self,
        quotas_version: u64,
        is_cycle_start: bool,
    ) -> Vec<u32> {
        let since = if is_cycle_start {
            std::mem::replace(&mut self.cycle_quota_version, quotas_version)
        } else {
            self.requeued_quota_version
        };
        self.requeued_quota_version = quotas_version;
        if since == quotas_version {
            Vec::new()
        } else {
            std::mem::take(&mut self.quota_blocked)
        }
    }

    /// Finishes a cycle: drops processed agents from the lists and frees the ordinals of removed
    /// agents.
    pub(crate) fn end_cycle(
        &mut self,
        agents: &[Option<AgentEntry>],
        free_ordinals: &mut Vec<u32>,
    ) {
        self.pending_mid_cycle.clear();
        self.pending.retain(|(ordinal, _)| {
            let is_pending = self.is_pending.contains(*ordinal);
            self.is_in_pending_list.assign(*ordinal, is_pending);
            is_pending
        });
        // Removed agents are out of the pending lists now, but may remain in these two.
        if self.removed.len() > self.quota_blocked.len() / 8 {
            self.quota_blocked
                .retain(|it| agents[*it as usize].is_some());
            self.stale.retain(|it| agents[*it as usize].is_some());
            free_ordinals.append(&mut self.removed);
        }
    }

    /// Panics if one of the agent's flags is set without a matching list entry. Without quotas, a
    /// stale pending agent need not be in the stale list, because it is refreshed when visited.
    pub(crate) fn check_invariants(&self, ordinal: u32, agent: &AgentEntry, without_quotas: bool) {
        let id = &agent.id;
        let is_refreshed_on_visit = without_quotas && self.is_pending(ordinal);
        assert!(
            !agent.stale || is_refreshed_on_visit || self.stale.contains(&ordinal),
            "{id} is stale but not in the stale list"
        );
        assert!(
            !self.is_pending(ordinal) || self.pending.contains(&(ordinal, agent.id_hash)),
            "{id} is pending but not in the pending list"
        );
    }
}
