//! Queries for preemption: what a client could be allocated if resources were freed.

use crate::{agents::AgentEntry, allocator::Allocator, offer_selection::DiscardReasons};
use std::sync::Arc;
use tepui_model::{AgentId, FrameworkId, Quantities, Resources, Role, Scalar};

impl Allocator {
    /// Returns the agent's available resources that are visible to the framework in `role`,
    /// ignoring minimums, filters and claims. Returns `None` if the client wants no offers or
    /// cannot use the agent, or if the agent is not offered.
    pub fn available_for(
        &self,
        agent: &AgentId,
        framework: &FrameworkId,
        role: &Role,
    ) -> Option<Resources> {
        let client = self.find_client(framework, role)?;
        let ordinal = self.find_agent(agent)?;
        let agent = self.agent(ordinal);
        let is_offerable = agent.is_eligible()
            && self.tree.active.contains(client)
            && self.can_use(agent, client, &mut DiscardReasons);
        if !is_offerable {
            return None;
        }
        Some(self.visible_available(agent, client, role))
    }

    /// Returns the available resources that are reserved to exactly `role`, also on an agent that is
    /// not offered. They are empty if the client wants no offers.
    pub fn unused_reservations(
        &self,
        agent: &AgentId,
        framework: &FrameworkId,
        role: &Role,
    ) -> Resources {
        let client = self.find_client(framework, role);
        let client = client.filter(|client| self.tree.active.contains(*client));
        let Some((client, ordinal)) = client.zip(self.find_agent(agent)) else {
            return Resources::new();
        };
        self.visible_available(self.agent(ordinal), client, role)
            .filter(|resource| resource.is_reserved_to(role))
    }

    pub(crate) fn visible_available(
        &self,
        agent: &AgentEntry,
        client: u32,
        role: &Role,
    ) -> Resources {
        let visibility = self.rules(client).visibility;
        let available = if agent.stale {
            agent.compute_available().0
        } else {
            agent.available.clone()
        };
        available.filter(|resource| visibility.is_visible(resource, role))
    }

    /// Returns whether allocating `additional` to the role stays within all quota limits.
    pub fn is_within_limits(&self, role: &Role, additional: &Quantities) -> bool {
        let nearest = self.quotas.nearest_account(role.as_str());
        additional.iter().all(|(name, amount)| {
            let dimension = self.dimensions.find(name);
            let remaining = dimension.and_then(|it| self.quotas.remaining_limit(nearest, it));
            remaining.is_none_or(|remaining| i128::from(amount.as_millis()) <= remaining)
        })
    }

    /// Returns the names in `amounts` that other roles' guarantees withhold from the role.
    pub fn withheld_names(&self, role: &Role, amounts: &Quantities) -> Vec<Arc<str>> {
        self.names_withheld_after(role, amounts, &Quantities::new())
    }

    /// Returns whether some of `amounts` would be withheld even once that much has been preempted.
    pub fn is_withheld_after_preemption(&self, role: &Role, amounts: &Quantities) -> bool {
        !self.names_withheld_after(role, amounts, amounts).is_empty()
    }

    fn names_withheld_after(
        &self,
        role: &Role,
        amounts: &Quantities,
        preempted: &Quantities,
    ) -> Vec<Arc<str>> {
        let nearest = self.quotas.nearest_account(role.as_str());
        let withheld = amounts.iter().filter(|(name, amount)| {
            let amount = i128::from(amount.as_millis());
            let preempted = i128::from(preempted.get(name).as_millis());
            let allowed = |it| (self.quotas).allowed_by_headroom(nearest, it, true, preempted);
            (self.dimensions.find(name).and_then(allowed)).is_some_and(|it| it < amount)
        });
        withheld.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the part of the role's guarantees that is neither allocated nor free.
    pub fn unmet_guarantee(&self, role: &Role) -> Quantities {
        let unmet = self
            .quotas
            .unmet(self.quotas.nearest_account(role.as_str()));
        let amount = |it| Scalar::from_millis(i64::try_from(it).unwrap_or(i64::MAX));
        unmet
            .map(|(at, it)| (self.dimensions.name(at).clone(), amount(it)))
            .collect()
    }

    /// Returns the consumption in excess of the guarantees for `role` and each ancestor that has
    /// guarantees. Only guaranteed resource names are included.
    pub fn excess_over_guarantees(&self, role: &Role) -> Vec<(Role, Quantities)> {
        let nearest = self.quotas.nearest_account(role.as_str());
        let all = self.quotas.excess_over_guarantees(nearest).into_iter();
        all.map(|(role, amounts)| {
            let mut excess = Quantities::new();
            for (dimension, amount) in amounts {
                let amount = i64::try_from(amount).unwrap_or(i64::MAX);
                excess.insert(self.dimensions.name(dimension), Scalar::from_millis(amount));
            }
            (role, excess)
        })
        .collect()
    }
}
