//! Lets the service scheduler release volumes on an agent that is under disk pressure.
//!
//! Only an offer lets a scheduler destroy a volume, and the allocator does not offer such an agent.
//! If the volume is what fills the disk, deleting its service would never end the pressure.

use core::time::Duration;
use std::sync::Arc;

use tepui_allocator::OfferAllocation;
use tepui_model::id::AgentId;
use tepui_model::resources::Resource;
use tepui_workload::scheduler::Feature;

use crate::agents::conditions::AgentCondition;
use crate::machine::Machine;

/// The time between two such offers of an agent. A scheduler with a waiting instance declines each.
const INTERVAL: Duration = Duration::from_secs(3);

impl Machine {
    /// Allocates the unused reservations with volumes on the agents that only disk pressure keeps
    /// from being offered. The offers' hints say that nothing may be launched.
    pub(super) fn allocate_for_release(&mut self) -> Vec<OfferAllocation> {
        if self.now < self.allocation_schedule.next_release_offers {
            return Vec::new();
        }
        self.allocation_schedule.next_release_offers = self.now + INTERVAL;
        let pressed = self.conditions.agents_with(AgentCondition::DiskPressure);
        let allocations: Vec<_> = pressed
            .filter(|agent_id| self.can_release_on(agent_id))
            .flat_map(|agent_id| self.releasable_on(agent_id))
            .collect();
        for allocation in &allocations {
            let resources = allocation.with_allocation_role();
            self.allocator
                .add_allocation(&allocation.framework, &allocation.agent, &resources);
        }
        allocations
    }

    fn can_release_on(&self, agent_id: &AgentId) -> bool {
        self.agents.is_connected(agent_id)
            && !self.conditions.get(agent_id).has(AgentCondition::Silent)
            && !self.is_deactivated(agent_id)
            && !self.offers.has_offer_on(agent_id)
    }

    /// Returns at most one allocation for each role.
    fn releasable_on(&self, agent_id: &AgentId) -> Vec<OfferAllocation> {
        let mut allocations: Vec<OfferAllocation> = Vec::new();
        let schedulers = self.frameworks.connected();
        for framework in schedulers.filter(|id| self.has_feature(id, Feature::ReleaseOffers)) {
            let Some(info) = self.framework_infos.get(framework) else {
                continue;
            };
            for role in &info.roles {
                let reserved = self
                    .allocator
                    .unused_reservations(agent_id, framework, role);
                if reserved.iter().any(Resource::is_persistent_volume)
                    && allocations.iter().all(|earlier| earlier.role != *role)
                {
                    allocations.push(OfferAllocation {
                        framework: framework.clone(),
                        role: role.clone(),
                        agent: agent_id.clone(),
                        resources: Arc::new(reserved),
                    });
                }
            }
        }
        allocations
    }
}
