//! Preempts for the unmet guarantee of a role whose frameworks want offers but state no demand.
//!
//! The size of their tasks is unknown, so a round frees as much as is missing on a few agents. The next
//! round waits until the role has used half of that. The quota withholds what is freed, so only a role that
//! lends needs claims.

use core::time::Duration;
use std::collections::BTreeMap;

use tepui_allocator::Claim;
use tepui_model::id::AgentId;
use tepui_model::resources::Quantities;
use tepui_model::role::Role;
use tepui_model::time::Instant;
use tepui_workload::scheduler::Feature;

use crate::machine::Machine;
use crate::offers::claims::{CLAIM_MARGIN, ClaimPurpose, TimedClaim};
use crate::offers::demand::{Demand, DemandProgress};

/// How long a framework has to suppress offers or to state its demand before a round.
const ROUND_DELAY: Duration = Duration::from_secs(2);

/// A round frees room on one agent, and on one more for each this many.
const AGENTS_PER_FREED_AGENT: usize = 10;

/// Maximum number of agents that a round examines.
const MAX_AGENTS_PER_ROUND: usize = 256;

/// A lender that left a round unused gets another after a REVIVE, but not before this time.
const RETRY_DELAY: Duration = Duration::from_secs(300);

/// A round whose room has not been used yet.
#[derive(Debug)]
struct OpenRound {
    freed: Quantities,
    unused: Quantities,
    started_at: Instant,
    is_revived: bool,
}

/// The rounds of the roles whose guarantees are unmet.
#[derive(Debug, Default)]
pub(crate) struct GuaranteeRounds {
    /// When each role's next round is due.
    due: BTreeMap<Role, Instant>,
    open: BTreeMap<Role, OpenRound>,
    searches: usize,
}

impl GuaranteeRounds {
    pub(crate) fn awaits_launch(&self, role: &Role) -> bool {
        self.open.contains_key(role)
    }

    pub(crate) fn on_revive(&mut self, roles: &[Role]) {
        for (role, round) in &mut self.open {
            round.is_revived |= roles.contains(role);
        }
    }

    pub(crate) fn on_launch(&mut self, role: &Role, used: &Quantities) {
        if let Some(OpenRound { freed, unused, .. }) = self.open.get_mut(role) {
            unused.saturating_sub(used);
            if freed
                .iter()
                .any(|(name, it)| unused.get(name).as_millis() <= it.as_millis() / 2)
            {
                self.open.remove(role);
            }
        }
    }
}

impl Machine {
    pub(crate) fn may_reclaim_guarantees(&self) -> bool {
        !self.preemption.roles.is_empty() && self.state.quotas().len() > 0
    }

    pub(crate) fn reclaim_guarantees(&mut self) {
        if !self.may_reclaim_guarantees() {
            return;
        }
        // What a lender has declined is lent again, so it is not there when the lender wants it.
        self.guarantee_rounds.open.retain(|role, it| {
            let lends = (self.preemption.priority_for(role)).is_some_and(|it| it.lends);
            !(lends && it.is_revived && it.started_at + RETRY_DELAY <= self.now)
        });
        let mut before = std::mem::take(&mut self.guarantee_rounds.due);
        for (framework, role) in self.allocator.clients_in_order() {
            if self.preemption_priority(&role).is_none()
                || self.has_feature(&framework, Feature::StatesDemand)
                || self.demands.has_stated(&framework)
                || self.guarantee_rounds.due.contains_key(&role)
                || self.guarantee_rounds.awaits_launch(&role)
            {
                continue;
            }
            let mut amounts = self.allocator.unmet_guarantee(&role);
            if amounts.is_empty() {
                continue;
            }
            self.victims.subtract_losses(&mut amounts);
            let mut due = before.remove(&role).unwrap_or(self.now + ROUND_DELAY);
            if due <= self.now {
                self.free_for_guarantee(Claim {
                    framework,
                    role: role.clone(),
                    amounts,
                });
                due = self.now + ROUND_DELAY;
            }
            self.guarantee_rounds.due.insert(role, due);
        }
    }

    /// Runs a round.
    fn free_for_guarantee(&mut self, room: Claim) {
        let mut freed = room.amounts.clone();
        let mut demand = Demand {
            room,
            count: 1,
            agent_id: None,
            workload: None,
            progress: DemandProgress::default(),
        };
        self.guarantee_rounds.searches += 1;
        let agents = (self.agents).page(self.guarantee_rounds.searches, MAX_AGENTS_PER_ROUND);
        let costs = agents.filter_map(|id| {
            self.allocator
                .available_for(id, &demand.room.framework, &demand.room.role)?;
            let victims = self.find_partial_victims(&demand, id);
            Some((victims.iter().map(|it| it.priority).max()?, id.clone()))
        });
        let mut cheapest: Vec<(_, AgentId)> = costs.collect();
        cheapest.sort();
        cheapest.truncate(1 + self.agents.len() / AGENTS_PER_FREED_AGENT);
        let lends = (self.preemption.priority_for(&demand.room.role)).is_some_and(|it| it.lends);
        for (_, agent_id) in &cheapest {
            let mut room = demand.room.clone();
            for victim in self.find_partial_victims(&demand, agent_id) {
                demand.room.amounts.saturating_sub(&victim.quota_amounts);
                self.preempt(victim, &demand);
            }
            room.amounts.saturating_sub(&demand.room.amounts);
            if lends {
                let claim = TimedClaim {
                    room,
                    purpose: ClaimPurpose::Guarantee,
                    expires_at: self.now + self.preemption_time() + CLAIM_MARGIN,
                };
                self.edit_claims(agent_id, |_, claims| claims.push(claim));
            }
        }
        freed.saturating_sub(&demand.room.amounts);
        if !freed.is_empty() {
            let round = OpenRound {
                unused: freed.clone(),
                freed,
                started_at: self.now,
                is_revived: false,
            };
            self.guarantee_rounds.open.insert(demand.room.role, round);
        }
    }
}
