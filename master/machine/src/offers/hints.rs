//! Adds [`OfferHints`] to the offers for the frameworks that want them.

use tepui_model::attribute::{Attribute, AttributeValue};
use tepui_model::id::FrameworkId;
use tepui_model::offer::Offer;
use tepui_model::{Quantities, Scalar};
use tepui_workload::offers::{HINTS_ATTRIBUTE, OfferHints};
use tepui_workload::room::Room;
use tepui_workload::scheduler::Feature;

use crate::agents::conditions::AgentCondition::DiskPressure;
use crate::machine::Machine;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Machine {
    pub(crate) fn has_feature(&self, framework_id: &FrameworkId, feature: Feature) -> bool {
        let info = self.framework_infos.get(framework_id);
        info.is_some_and(|info| feature.is_on(&info.wire))
    }

    /// Adds the hints to the offers of one event. Readers of the master's state do not see them.
    pub(crate) fn add_hints(&self, framework_id: &FrameworkId, offers: &mut [Arc<Offer>]) {
        if !self.has_feature(framework_id, Feature::Hints) {
            return;
        }
        let mut counts = BTreeMap::new();
        for offer in &*offers {
            // What one task has freed says nothing about the room that another framework holds.
            let is_whole = self.offers.is_only_holder(framework_id, &offer.agent_id);
            *counts.entry(offer.role.clone()).or_insert(0) += usize::from(is_whole);
        }
        for offer in offers {
            let is_at_limit = |name: &&str| {
                let more = || Quantities::from_iter([(Arc::from(*name), Scalar::from_millis(1))]);
                self.state.quotas().len() > 0
                    && !self.allocator.is_within_limits(&offer.role, &more())
            };
            // The agents that a shortlist leaves out would not be better.
            let is_partial = counts.remove(&offer.role).is_some_and(|offered| {
                let shortlist = self
                    .shortlists
                    .get(&(framework_id.clone(), offer.role.clone()));
                offered + shortlist.map_or(0, |shortlist| shortlist.passed_over) < self.agents.len()
            });
            let hints = OfferHints {
                agents: u32::try_from(self.agents.len()).ok().filter(|_| is_partial),
                held: self
                    .held_against(framework_id, &offer.role, &offer.agent_id)
                    .map(Room::from),
                at_limit: Room::NAMES
                    .into_iter()
                    .filter(is_at_limit)
                    .map(str::to_owned)
                    .collect(),
                has_detected_gpus: (self.agents.get(&offer.agent_id))
                    .is_some_and(|it| it.capabilities.detected_gpus),
                awaits_agents: self.may_have_unreported_tasks(framework_id),
                is_for_release: self.conditions.get(&offer.agent_id).has(DiskPressure),
            };
            if hints != OfferHints::default()
                && let Ok(json) = serde_json::to_string(&hints)
            {
                let hints = Attribute {
                    name: HINTS_ATTRIBUTE.into(),
                    value: AttributeValue::Text(json.into()),
                };
                let attributes = &mut Arc::make_mut(offer).attributes;
                *attributes = attributes.iter().cloned().chain([hints]).collect();
            }
        }
    }
}
