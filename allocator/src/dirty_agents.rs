//! Which agents a cycle has to look at, and why: lists of ordinals. Flags of an agent say what is
//! true of it; a list may still name one that is done, or gone.

use crate::agents::Agent;

/// Marks that calls and visits leave on agents.
#[derive(Clone, Debug, Default)]
pub(crate) struct Marks {
    /// Agents that may be pending; a flag of each says whether it is.
    pending: Vec<u32>,
    /// Agents that became pending while a cycle was interrupted.
    late: Vec<u32>,
    /// Agents whose available resources are to be computed anew.
    stale: Vec<u32>,
    /// Agents on which a quota kept something from someone.
    held: Vec<u32>,
    /// [`crate::quota::Quotas::version`] when those were last made pending.
    held_at: u64,
    /// The same when the last cycle began.
    served_at: u64,
    /// Ordinals of agents that are gone, which may still stand in a list.
    retired: Vec<u32>,
    /// Something became possible while the cycle under way was interrupted.
    pub(crate) disturbed: bool,
    /// Every agent that has something was made pending since the last cycle.
    pub(crate) all_pending: bool,
}

impl Marks {
    /// Someone may be given something of the agent; `is_running` while a cycle is interrupted.
    pub(crate) fn pend(&mut self, at: u32, agent: &mut Agent, is_running: bool) {
        self.disturbed |= is_running;
        if agent.pending || (agent.available.is_empty() && !agent.stale) {
            return;
        }
        agent.pending = true;
        if !std::mem::replace(&mut agent.in_pending_list, true) {
            self.pending.push(at);
        }
        if is_running {
            self.late.push(at);
        }
    }

    /// What the agent has available is to be computed anew.
    pub(crate) fn outdate(&mut self, at: u32, agent: &mut Agent) {
        if !std::mem::replace(&mut agent.stale, true) {
            self.stale.push(at);
        }
    }

    /// The agent was divided: whether a quota kept something from someone stands in its flag.
    pub(crate) fn visited(&mut self, at: u32, agent: &mut Agent) {
        if agent.held && !std::mem::replace(&mut agent.in_held_list, true) {
            self.held.push(at);
        }
    }

    /// The agent is gone. Its ordinal is free once no list names it.
    pub(crate) fn retire(&mut self, at: u32) {
        self.retired.push(at);
    }

    /// The pending agents with their ordinals.
    pub(crate) fn pending<'a>(
        &self,
        agents: &'a [Option<Agent>],
    ) -> impl Iterator<Item = (u32, &'a Agent)> {
        let agent = |at: &u32| Some((*at, agents[*at as usize].as_ref()?));
        let live = self.pending.iter().filter_map(agent);
        live.filter(|(_, agent)| agent.pending)
    }

    /// How many agents are pending at most.
    pub(crate) fn count_pending(&self) -> usize {
        self.pending.len()
    }

    /// Whether a cycle would have something to look at.
    pub(crate) fn is_due(&self, agents: &[Option<Agent>], quotas_version: u64) -> bool {
        !self.stale.is_empty()
            || !self.held.is_empty() && self.served_at != quotas_version
            || self.pending(agents).next().is_some()
    }

    pub(crate) fn forget_late(&mut self) {
        self.late.clear();
    }

    pub(crate) fn take_late(&mut self) -> Vec<u32> {
        std::mem::take(&mut self.late)
    }

    pub(crate) fn take_stale(&mut self) -> Vec<u32> {
        std::mem::take(&mut self.stale)
    }

    /// The agents on which a quota kept something from someone, if anything changed since that
    /// quotas depend on; `is_first` when a cycle begins.
    pub(crate) fn take_held(&mut self, quotas_version: u64, is_first: bool) -> Vec<u32> {
        let since = match is_first {
            true => std::mem::replace(&mut self.served_at, quotas_version),
            false => self.held_at,
        };
        self.held_at = quotas_version;
        match since == quotas_version {
            true => Vec::new(),
            false => std::mem::take(&mut self.held),
        }
    }

    /// A cycle is complete: forgets who is done, and frees ordinals that no list names.
    pub(crate) fn end(&mut self, agents: &mut [Option<Agent>], free: &mut Vec<u32>) {
        self.late.clear();
        self.pending.retain(|at| {
            let Some(Some(agent)) = agents.get_mut(*at as usize) else {
                return false;
            };
            agent.in_pending_list = agent.pending;
            agent.pending
        });
        // The ordinals of agents that are gone stand in no list now, but perhaps in these.
        if self.retired.len() > self.held.len() / 8 {
            self.held.retain(|it| agents[*it as usize].is_some());
            self.stale.retain(|it| agents[*it as usize].is_some());
            free.append(&mut self.retired);
        }
    }

    /// Panics when a flag of the agent says what no list does. Without quotas a stale agent that
    /// is pending is looked at when it is visited.
    pub(crate) fn check(&self, at: u32, agent: &Agent, without_quotas: bool) {
        let id = &agent.id;
        let is_awaited = without_quotas && agent.pending;
        assert!(
            !agent.stale || is_awaited || self.stale.contains(&at),
            "{id} is forgotten"
        );
        assert!(
            !agent.pending || self.pending.contains(&at),
            "{id} is pending, but not listed"
        );
    }
}
