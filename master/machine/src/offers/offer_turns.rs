//! When a framework that has stated no demand counts as waiting for others' idle offers.
//!
//! Most frameworks never suppress offers, so having none does not show a need. Such a framework
//! gets a turn after `--idle_offer_timeout`. If it declines what was rescinded for it, its next turn
//! comes twice as late.

use core::time::Duration;
use std::collections::BTreeMap;

use tepui_model::id::{AgentId, FrameworkId};
use tepui_model::time::Instant;

/// Maximum number of times that the wait for a turn is doubled.
const MAX_DOUBLINGS: u32 = 5;

#[derive(Debug, Default)]
struct Turn {
    /// A turn in which an offer was declined goes on until then: another agent may suit.
    ends_at: Instant,
    next_at: Instant,
    doublings: u32,
}

/// The turns of all frameworks.
#[derive(Debug, Default)]
pub(crate) struct OfferTurns {
    timeout: Duration,
    turns: BTreeMap<FrameworkId, Turn>,
    /// When an idle offer of each agent was last rescinded.
    rescinded_at: BTreeMap<AgentId, Instant>,
}

impl OfferTurns {
    pub(crate) fn new(timeout: Duration) -> OfferTurns {
        OfferTurns {
            timeout,
            ..OfferTurns::default()
        }
    }

    /// Returns whether it is the framework's turn. The first call starts its wait.
    pub(crate) fn has_turn(&mut self, framework_id: &FrameworkId, now: Instant) -> bool {
        let turn = self.turns.entry(framework_id.clone()).or_insert(Turn {
            next_at: now + self.timeout,
            ..Turn::default()
        });
        now < turn.ends_at || turn.next_at <= now
    }

    /// Starts the framework's turn if that is due, and returns whether it was. The wait for the next
    /// one is longer.
    pub(crate) fn spend_turn(&mut self, framework_id: &FrameworkId, now: Instant) -> bool {
        let turn = self.turns.entry(framework_id.clone()).or_default();
        let is_due = turn.next_at <= now;
        if is_due {
            turn.doublings = MAX_DOUBLINGS.min(turn.doublings + 1);
            turn.ends_at = now + self.timeout / 2;
            turn.next_at = now + self.timeout.saturating_mul(1 << turn.doublings);
        }
        is_due
    }

    /// Gives a framework no turn for one timeout, so that another can use what was taken from it.
    pub(crate) fn postpone(&mut self, framework_id: &FrameworkId, now: Instant) {
        let turn = self.turns.entry(framework_id.clone()).or_default();
        (turn.ends_at, turn.next_at) = (now, turn.next_at.max(now + self.timeout));
    }

    pub(crate) fn on_rescinded(&mut self, agent_id: &AgentId, now: Instant) {
        self.rescinded_at.insert(agent_id.clone(), now);
    }

    /// Records a declined offer. Returns whether its agent was just taken from another framework.
    pub(crate) fn on_declined(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        now: Instant,
    ) -> bool {
        let rescinded_at = self.rescinded_at.get(agent_id);
        let was_taken = rescinded_at.is_some_and(|it| now < *it + self.timeout);
        if was_taken {
            self.spend_turn(framework_id, now);
        }
        was_taken
    }

    /// Records that a framework has used an offer, so it probably wants more.
    pub(crate) fn on_used(&mut self, framework_id: &FrameworkId) {
        if let Some(turn) = self.turns.get_mut(framework_id) {
            *turn = Turn::default();
        }
    }

    /// Forgets removed frameworks and old rescissions.
    pub(crate) fn prune(&mut self, now: Instant, is_live: impl Fn(&FrameworkId) -> bool) {
        self.turns.retain(|it, _| is_live(it));
        self.rescinded_at.retain(|_, it| now < *it + self.timeout);
    }
}
