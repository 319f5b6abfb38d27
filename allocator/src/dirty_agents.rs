//! Which agents a cycle has to look at, and why: lists of ordinals. Flags of an agent say what is
//! true of it; a list may still name one that is done, or gone.

use crate::agents::AgentEntry;

/// Marks that calls and visits leave on agents.
#[derive(Clone, Debug, Default)]
pub(crate) struct DirtyAgents {
    /// Agents that may be pending; a flag of each says whether it is.
    pending: Vec<u32>,
    /// Agents that became pending while a cycle was interrupted.
    pending_mid_cycle: Vec<u32>,
    /// Agents whose available resources are to be computed anew.
    stale: Vec<u32>,
    /// Agents on which a quota kept something from someone.
    quota_blocked: Vec<u32>,
    /// [`crate::quota::Quotas::version`] when those were last made pending.
    requeued_quota_version: u64,
    /// The same when the last cycle began.
    cycle_quota_version: u64,
    /// Ordinals of agents that are gone, which may still stand in a list.
    removed: Vec<u32>,
    /// Something became possible while the cycle under way was interrupted.
    pub(crate) changed_mid_cycle: bool,
    /// Every agent that has something was made pending since the last cycle.
    pub(crate) all_pending: bool,
}

impl DirtyAgents {
    /// Someone may be given something of the agent; `is_running` while a cycle is interrupted.
    pub(crate) fn mark_pending(
        &mut self,
        ordinal: u32,
        agent: &mut AgentEntry,
        is_mid_cycle: bool,
    ) {
        self.changed_mid_cycle |= is_mid_cycle;
        if agent.pending || (agent.available.is_empty() && !agent.stale) {
            return;
        }
        agent.pending = true;
        if !std::mem::replace(&mut agent.in_pending_list, true) {
            self.pending.push(ordinal);
        }
        if is_mid_cycle {
            self.pending_mid_cycle.push(ordinal);
        }
    }

    /// What the agent has available is to be computed anew.
    pub(crate) fn mark_stale(&mut self, ordinal: u32, agent: &mut AgentEntry) {
        if !std::mem::replace(&mut agent.stale, true) {
            self.stale.push(ordinal);
        }
    }

    /// The agent was divided: whether a quota kept something from someone stands in its flag.
    pub(crate) fn on_visited(&mut self, ordinal: u32, agent: &mut AgentEntry) {
        if agent.quota_blocked && !std::mem::replace(&mut agent.in_quota_blocked_list, true) {
            self.quota_blocked.push(ordinal);
        }
    }

    /// The agent is gone. Its ordinal is free once no list names it.
    pub(crate) fn on_removed(&mut self, ordinal: u32) {
        self.removed.push(ordinal);
    }

    /// The pending agents with their ordinals.
    pub(crate) fn pending<'a>(
        &self,
        agents: &'a [Option<AgentEntry>],
    ) -> impl Iterator<Item = (u32, &'a AgentEntry)> {
        let agent = |ordinal: &u32| Some((*ordinal, agents[*ordinal as usize].as_ref()?));
        let live = self.pending.iter().filter_map(agent);
        live.filter(|(_, agent)| agent.pending)
    }

    /// How many agents are pending at most.
    pub(crate) fn max_pending(&self) -> usize {
        self.pending.len()
    }

    /// Whether a cycle would have something to look at.
    pub(crate) fn is_cycle_due(&self, agents: &[Option<AgentEntry>], quotas_version: u64) -> bool {
        !self.stale.is_empty()
            || !self.quota_blocked.is_empty() && self.cycle_quota_version != quotas_version
            || self.pending(agents).next().is_some()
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

    /// The agents on which a quota kept something from someone, if anything changed since that
    /// quotas depend on; `is_first` when a cycle begins.
    pub(crate) fn take_quota_blocked(
        &mut self,
        quotas_version: u64,
        is_cycle_start: bool,
    ) -> Vec<u32> {
        let since = match is_cycle_start {
            true => std::mem::replace(&mut self.cycle_quota_version, quotas_version),
            false => self.requeued_quota_version,
        };
        self.requeued_quota_version = quotas_version;
        match since == quotas_version {
            true => Vec::new(),
            false => std::mem::take(&mut self.quota_blocked),
        }
    }

    /// A cycle is complete: forgets who is done, and frees ordinals that no list names.
    pub(crate) fn end_cycle(
        &mut self,
        agents: &mut [Option<AgentEntry>],
        free_ordinals: &mut Vec<u32>,
    ) {
        self.pending_mid_cycle.clear();
        self.pending.retain(|ordinal| {
            let Some(Some(agent)) = agents.get_mut(*ordinal as usize) else {
                return false;
            };
            agent.in_pending_list = agent.pending;
            agent.pending
        });
        // The ordinals of agents that are gone stand in no list now, but perhaps in these.
        if self.removed.len() > self.quota_blocked.len() / 8 {
            self.quota_blocked
                .retain(|it| agents[*it as usize].is_some());
            self.stale.retain(|it| agents[*it as usize].is_some());
            free_ordinals.append(&mut self.removed);
        }
    }

    /// Panics when a flag of the agent says what no list does. Without quotas a stale agent that
    /// is pending is looked at when it is visited.
    pub(crate) fn check_invariants(&self, ordinal: u32, agent: &AgentEntry, without_quotas: bool) {
        let id = &agent.id;
        let is_refreshed_on_visit = without_quotas && agent.pending;
        assert!(
            !agent.stale || is_refreshed_on_visit || self.stale.contains(&ordinal),
            "{id} is stale but not in the stale list"
        );
        assert!(
            !agent.pending || self.pending.contains(&ordinal),
            "{id} is pending but not in the pending list"
        );
    }
}
