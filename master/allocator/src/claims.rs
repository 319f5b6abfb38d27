//! Claims: amounts of an agent's unreserved resources that are withheld for one client.

use crate::{
    agents::AgentEntry,
    allocator::Allocator,
    explain::AllocationReason,
    offer_selection::{OfferDecision, ReasonSink, RemainingResources},
    quota,
};
use std::{collections::BTreeSet, sync::Arc};
use tepui_model::{AgentId, FrameworkId, Quantities, Role};

/// Room on an agent that is withheld for a framework in a role, whether or not it wants offers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The framework that may be offered the room.
    pub framework: FrameworkId,
    /// The role in which it may be offered.
    pub role: Role,
    /// The size of the room. If less is free, resources are withheld as they become free.
    pub amounts: Quantities,
}

/// A claim that gives no precedence, and binds only some clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The room, and who it is held for.
    pub room: Claim,
    /// The clients that may be offered it. So may those that have a claim on the agent.
    pub open_to: BTreeSet<(FrameworkId, Role)>,
}

impl Allocator {
    /// Replaces the hold on an agent, and returns whether it has changed.
    pub fn set_hold(&mut self, id: &AgentId, hold: Option<Hold>) -> bool {
        let changed = self
            .find_agent(id)
            .filter(|it| self.agent(*it).hold.as_deref() != hold.as_ref());
        if let Some(agent) = changed {
            self.agent_mut(agent).hold = hold.map(Box::new);
            self.mark_pending(agent);
        }
        changed.is_some()
    }

    /// Returns the clients that want offers, in DRF order.
    pub fn clients_in_order(&mut self) -> Vec<(FrameworkId, Role)> {
        self.tree.update_shares();
        let mut clients = Vec::from_iter(self.tree.active.iter_difference(&Default::default()));
        clients.sort_unstable_by(|one, other| self.tree.compare(*one, *other));
        let clients = clients.into_iter().map(|it| self.tree.client(it));
        clients
            .map(|it| (it.framework_id.clone(), it.role.clone()))
            .collect()
    }

    /// Replaces the claims on an agent, and returns whether they have changed. Claimants are served
    /// first, in this order.
    pub fn set_claims(&mut self, id: &AgentId, claims: Vec<Claim>) -> bool {
        let changed = self
            .find_agent(id)
            .filter(|it| *self.agent(*it).claims != *claims);
        if let Some(agent) = changed {
            self.agent_mut(agent).claims = claims.into();
            self.mark_pending(agent);
        }
        changed.is_some()
    }

    /// Returns the clients that have a claim on the agent and want offers.
    pub(crate) fn claimants(&self, agent: u32) -> Vec<u32> {
        let claims = self.agent(agent).claims.iter();
        let clients = claims.filter_map(|it| self.find_client(&it.framework, &it.role));
        clients
            .filter(|it| self.tree.active.contains(*it))
            .collect()
    }

    /// Trims an offer so that it leaves what other clients have claimed.
    pub(crate) fn apply_claims(
        &self,
        agent: &AgentEntry,
        client: u32,
        decision: OfferDecision,
        remaining: &RemainingResources,
        reasons: &mut impl ReasonSink,
    ) -> OfferDecision {
        let OfferDecision::Offer { view, trimmed } = &decision else {
            return decision;
        };
        let own = self.tree.client(client);
        let is_other = |it: &&Claim| it.framework != own.framework_id || it.role != own.role;
        let hold = agent.hold.as_ref().filter(|it| {
            agent.claims.iter().all(|it| is_other(&it))
                && !it
                    .open_to
                    .contains(&(own.framework_id.clone(), own.role.clone()))
        });
        let binding = agent
            .claims
            .iter()
            .chain(hold.map(|it| &it.room))
            .filter(is_other);
        let Some(first) = binding.clone().next() else {
            return decision;
        };
        let mut withheld = Quantities::new();
        for claim in binding {
            withheld.add(&claim.amounts);
        }
        let visible = remaining.view(agent, *view).0;
        let mut unclaimed = visible.filter(quota::is_headroom_resource).quantities();
        unclaimed.saturating_sub(&withheld);
        let offered = trimmed.as_ref().unwrap_or(visible);
        let claimable = offered.filter(quota::is_headroom_resource);
        if unclaimed.contains(&claimable.quantities()) {
            return decision;
        }
        let mut rest = offered.filter(|it| !quota::is_headroom_resource(it));
        rest.add(&claimable.shrink_to(&unclaimed));
        let rest = Arc::new(rest);
        if self.refuses(agent, client, &rest) {
            reasons.record(|| AllocationReason::Claimed {
                framework: first.framework.clone(),
                role: first.role.clone(),
            });
            return OfferDecision::Withheld;
        }
        OfferDecision::Offer {
            view: *view,
            trimmed: Some(rest),
        }
    }
}
