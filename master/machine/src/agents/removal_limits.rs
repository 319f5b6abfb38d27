//! Limits on marking agents unreachable, so that a network partition cannot make the leader
//! declare much of the cluster lost at once.
//!
//! An agent that times out joins a FIFO queue, which is drained at the rate of
//! `--agent_removal_rate_limit`. One that has not re-registered in this term is held back from the
//! queue while `--recovery_agent_removal_limit` is exceeded. An agent that returns leaves both.

use std::collections::BTreeSet;

use tepui_model::id::AgentId;
use tepui_model::time::Instant;

use crate::counters::Counter;
use crate::machine::Machine;
use crate::output::{Destination, ResponseStatus};
use crate::timers::Timers;

/// The agents that have timed out but are not marked unreachable yet.
#[derive(Debug)]
pub(crate) struct PendingRemovals {
    /// Agents that wait for the rate limit, by the time at which they were queued.
    queue: Timers<AgentId>,
    /// The agents in `queue` that timed out on pings rather than on re-registration.
    missed_pings: BTreeSet<AgentId>,
    /// Agents that the recovery limit holds back.
    held: BTreeSet<AgentId>,
    /// The earliest time at which the rate limit allows a removal.
    next_removal_at: Instant,
    /// Number of admitted agents at the start of the term.
    pub(crate) agents_at_recovery: usize,
}

/// The effect of the removal limits, for alerts and metrics.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct AgentRemovalStatus {
    /// Number of agents that wait for `--agent_removal_rate_limit`.
    pub queued: usize,
    /// Whether `--recovery_agent_removal_limit` holds back removals.
    pub is_paused: bool,
    /// Number of admitted agents that have not re-registered in this term.
    pub missing: usize,
    /// Number of admitted agents at the start of the term.
    pub agents_at_recovery: usize,
}

impl PendingRemovals {
    pub(crate) fn new(now: Instant) -> PendingRemovals {
        PendingRemovals {
            queue: Timers::new(),
            missed_pings: BTreeSet::new(),
            held: BTreeSet::new(),
            next_removal_at: now,
            agents_at_recovery: 0,
        }
    }

    pub(crate) fn contains(&self, agent_id: &AgentId) -> bool {
        self.queue.get(agent_id).is_some() || self.held.contains(agent_id)
    }

    pub(crate) fn agents(&self) -> impl Iterator<Item = &AgentId> {
        self.queue.keys().chain(&self.held)
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.queue.first().map(|_| self.next_removal_at)
    }
}

/// The timeout that an agent exceeded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AgentTimeout {
    Pings,
    Reregistration,
}

impl Machine {
    /// Returns the effect of the removal limits.
    pub fn agent_removal_status(&self) -> AgentRemovalStatus {
        AgentRemovalStatus {
            queued: self.pending_removals.queue.len(),
            is_paused: !self.pending_removals.held.is_empty(),
            missing: self.agents.recovered_count(),
            agents_at_recovery: self.pending_removals.agents_at_recovery,
        }
    }

    /// Marks an agent that timed out unreachable, now or when the limits allow it.
    pub(crate) fn schedule_unreachable(&mut self, agent_id: &AgentId, timeout: AgentTimeout) {
        if self.pending_removals.contains(agent_id) {
            return;
        }
        self.counters.increment(Counter::SlaveUnreachableScheduled);
        if self.agents.is_recovered(agent_id) && self.is_recovery_limit_exceeded() {
            self.pending_removals.held.insert(agent_id.clone());
            return;
        }
        self.pending_removals.queue.set(agent_id.clone(), self.now);
        if timeout == AgentTimeout::Pings {
            self.pending_removals.missed_pings.insert(agent_id.clone());
        }
        self.run_pending_removals();
        // The agent may wait for long, and must not be offered meanwhile. It reconnects if it can.
        if let Some(connection) = self.agents.connection(agent_id) {
            self.detach_agent(agent_id);
            self.close_connection(
                Destination::Agent(connection),
                ResponseStatus::Unavailable,
                "the agent did not answer pings",
            );
        }
    }

    /// Spares an agent that has returned, or forgets one that was removed in another way.
    pub(crate) fn cancel_unreachable(&mut self, agent_id: &AgentId) {
        let pending = &mut self.pending_removals;
        if pending.contains(agent_id) {
            pending.queue.clear(agent_id);
            pending.missed_pings.remove(agent_id);
            pending.held.remove(agent_id);
            self.counters.increment(Counter::SlaveUnreachableCanceled);
        }
    }

    /// Marks as many waiting agents unreachable as the limits allow.
    pub(crate) fn run_pending_removals(&mut self) {
        // The number of missing agents never grows within a term, so none is held a second time.
        if !self.pending_removals.held.is_empty() && !self.is_recovery_limit_exceeded() {
            for agent_id in std::mem::take(&mut self.pending_removals.held) {
                self.pending_removals.queue.set(agent_id, self.now);
            }
        }
        while self.pending_removals.next_removal_at <= self.now
            && let Some(agent_id) = self.pending_removals.queue.pop()
        {
            self.pending_removals.next_removal_at = self.now + self.config.agent_removal_interval;
            if self.agents.is_recovered(&agent_id) {
                self.counters.increment(Counter::RecoverySlaveRemovals);
            }
            let reason = if self.pending_removals.missed_pings.remove(&agent_id) {
                "it did not answer pings"
            } else {
                "it did not register again in time"
            };
            self.mark_unreachable(&agent_id, reason);
        }
    }

    /// Returns whether a limit may keep an agent that times out from being marked unreachable.
    pub(crate) fn is_removal_limited(&self) -> bool {
        !self.config.agent_removal_interval.is_zero() || self.is_recovery_limit_exceeded()
    }

    fn is_recovery_limit_exceeded(&self) -> bool {
        let missing = self.agents.recovered_count() as f64;
        let total = self.pending_removals.agents_at_recovery as f64;
        missing * 100.0 > total * self.config.recovery_agent_removal_percent
    }
}
