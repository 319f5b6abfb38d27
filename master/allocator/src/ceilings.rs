//! Ceilings: the most that one client may be allocated on each agent.
//!
//! Offers count toward a quota limit, so the offer of one large agent can use it up. A gang that needs
//! several agents at once must be offered no more than its room on each.

use crate::{
    agents::AgentEntry,
    allocator::Allocator,
    offer_selection::{OfferDecision, RemainingResources},
};
use std::{collections::BTreeMap, sync::Arc};
use tepui_model::{AgentId, FrameworkId, Quantities, Role};

/// The bounds on one client's tasks and offers together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ceilings {
    /// The client's framework.
    pub framework: FrameworkId,
    /// The client's role.
    pub role: Role,
    /// Other agents are not offered to the client. Resources without an amount are not bounded.
    pub by_agent: BTreeMap<AgentId, Quantities>,
}

impl Allocator {
    /// Replaces the ceilings, and returns whether they have changed.
    pub fn set_ceilings(&mut self, ceilings: Option<Ceilings>) -> bool {
        let has_changed = self.ceilings != ceilings;
        if has_changed {
            self.ceilings = ceilings;
            self.mark_all_pending();
        }
        has_changed
    }

    /// Trims an offer to the client's ceiling on the agent.
    pub(crate) fn apply_ceiling(
        &self,
        agent: &AgentEntry,
        client: u32,
        decision: OfferDecision,
        remaining: &RemainingResources,
    ) -> OfferDecision {
        let (Some(ceilings), OfferDecision::Offer { view, trimmed }) = (&self.ceilings, &decision)
        else {
            return decision;
        };
        if self.find_client(&ceilings.framework, &ceilings.role) != Some(client) {
            return decision;
        }
        let allocated = agent
            .allocated_to(client)
            .map(|it| it.quantities())
            .unwrap_or_default();
        let mut limits = Quantities::new();
        for (name, ceiling) in ceilings
            .by_agent
            .get(&agent.id)
            .into_iter()
            .flat_map(Quantities::iter)
        {
            limits.insert(name, ceiling.saturating_sub(allocated.get(name)));
        }
        let offered = trimmed.as_ref().unwrap_or(remaining.view(agent, *view).0);
        let rest = Arc::new(offered.shrink_to_limits(&limits));
        if limits.is_empty() || self.refuses(agent, client, &rest) {
            OfferDecision::Withheld
        } else {
            OfferDecision::Offer {
                view: *view,
                trimmed: Some(rest),
            }
        }
    }
}
