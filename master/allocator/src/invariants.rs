//! Invariant checks for the allocator's state.

use crate::{
    agents::{AgentEntry, ResourceSummary},
    allocator::Allocator,
    amounts::ScalarAmounts,
    quota,
};
use std::collections::BTreeMap;
use tepui_model::{AgentId, Resources};

impl Allocator {
    /// Checks that allocated plus available resources equal the total on every agent, that all sums
    /// and orders match a recomputation from scratch, and that every changed agent is marked.
    /// Intended for tests: the cost is proportional to the entire state.
    ///
    /// # Panics
    /// If an invariant is violated, which indicates a bug in the allocator.
    pub fn check_invariants(&self) {
        let mut total = ScalarAmounts::default();
        let mut headroom = ScalarAmounts::default();
        let mut filters: BTreeMap<u32, u32> = BTreeMap::new();
        for (at, agent) in self.agents.iter().enumerate() {
            let Some(agent) = agent else { continue };
            let id = &agent.id;
            assert_eq!(self.find_agent(id), Some(at as u32));
            for client in agent.filters.clients() {
                *filters.entry(client).or_default() += 1;
            }
            total.add(&self.sum_amounts(&agent.total));
            headroom.add(agent.available_summary.headroom());
            self.check_agent_entry(at as u32, agent);
        }
        for (client, count) in self.filter_counts.iter().enumerate() {
            let actual = filters.get(&(client as u32)).copied();
            assert_eq!(
                actual.unwrap_or(0),
                *count,
                "filter count of client {client}"
            );
        }
        assert_eq!(total, *self.tree.total(), "cluster total");
        if !self.quotas.is_empty() {
            assert_eq!(headroom, *self.quotas.headroom(), "headroom");
        }
        for role in self.quotas.roles() {
            let mut consumed = ScalarAmounts::default();
            for agent in self.agents.iter().flatten() {
                let reserved = agent
                    .total
                    .filter(|it| it.reservation_role().is_some_and(|it| it.is_within(role)));
                consumed.add(&self.sum_amounts(&reserved));
                for (client, resources) in &agent.allocated {
                    if self.tree.client(*client).role.is_within(role) {
                        consumed
                            .add(&self.sum_amounts(&resources.filter(quota::is_headroom_resource)));
                    }
                }
            }
            assert_eq!(
                Some(&consumed),
                self.quotas.consumed(role),
                "quota consumption of {role}"
            );
        }
        let held = |client: u32| {
            let agents = self.agents.iter().enumerate();
            let held = agents
                .filter_map(|(at, it)| Some((at as u32, &**it.as_ref()?.allocated_to(client)?)));
            held.collect()
        };
        self.quotas.check_invariants();
        self.tree
            .check_invariants(|it| self.sum_amounts(it), held, &self.quotas);
    }

    /// Checks the invariants of one agent, if it exists. The cost is proportional to its
    /// allocations.
    ///
    /// # Panics
    /// If an invariant is violated, which indicates a bug in the allocator.
    pub fn check_agent(&self, id: &AgentId) {
        if let Some(agent) = self.find_agent(id) {
            self.check_agent_entry(agent, self.agent(agent));
        }
    }

    fn check_agent_entry(&self, ordinal: u32, agent: &AgentEntry) {
        let id = &agent.id;
        let mut used = Resources::new();
        for (client, resources) in &agent.allocated {
            let holder = self.tree.client(*client);
            assert!(
                !resources.is_empty(),
                "{id}: empty allocation for {}",
                holder.framework_id
            );
            used.add(&resources.non_shared());
        }
        self.dirty_agents
            .check_invariants(ordinal, agent, self.quotas.is_empty());
        if agent.stale {
            return;
        }
        let (available, summary) = agent.compute_available();
        assert_eq!(available, agent.available, "{id}: available resources");
        self.check_summary(id, &agent.available, &agent.available_summary);
        self.check_summary(id, &agent.total, &agent.total_summary);
        if let Some(summary) = summary {
            self.check_summary(id, &available, &summary);
        }
        if agent.total.contains(&used) {
            let sum = agent.available.union(&used);
            assert!(
                sum.is_equivalent(&agent.total),
                "{id}: available plus allocated is {sum}, but the total is {}",
                agent.total
            );
        }
        let mut clients: Vec<u32> = agent.filters.clients().collect();
        clients.dedup();
        for client in clients {
            assert!(
                self.refusing_clients.contains(client),
                "{id}: client has a filter but is not marked as refusing"
            );
            assert!(
                self.tree.client(client).is_subscribed,
                "{id}: filter belongs to an unsubscribed client"
            );
        }
    }

    /// Checks that `summary` matches `resources`.
    fn check_summary(&self, id: &AgentId, resources: &Resources, summary: &ResourceSummary) {
        assert_eq!(
            self.sum_amounts(resources),
            summary.amounts,
            "{id}: amounts"
        );
        let headroom = resources.filter(quota::is_headroom_resource);
        assert_eq!(
            self.sum_amounts(&headroom),
            *summary.headroom(),
            "{id}: headroom"
        );
        let is_plain =
            |it: &tepui_model::Resource| it.is_unreserved() && !it.shared && !it.revocable;
        assert_eq!(
            resources.iter().all(is_plain),
            summary.is_plain(),
            "{id}: is_plain"
        );
    }

    fn sum_amounts(&self, resources: &Resources) -> ScalarAmounts {
        let mut amounts = ScalarAmounts::default();
        for resource in resources.iter() {
            if let Some(amount) = resource.amount() {
                let dimension = self
                    .dimensions
                    .find(&resource.name)
                    .expect("resource name should be interned");
                amounts.add_to(dimension, amount.as_millis().into());
            }
        }
        amounts
    }
}
