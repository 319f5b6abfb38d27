//! Shortlists: the only agents that a client is offered, apart from those on which it has a claim.
//!
//! The caller chooses them and ends them. A shortlist lasts only until the client has answered, so
//! explanations and the starvation check ignore it.

use crate::{agents::AgentEntry, allocator::Allocator, offer_selection::DiscardReasons};
use std::sync::Arc;
use tepui_model::{AgentId, FrameworkId, Resources, Role, Scalar};

/// An agent of which a client could be offered something.
#[derive(Clone, Copy, Debug)]
pub struct FreeAgent<'a, const N: usize> {
    /// The agent.
    pub id: &'a AgentId,
    /// A hash of its ID.
    pub id_hash: u64,
    /// Its zone, if it has a fault domain.
    pub zone: Option<&'a str>,
    /// The available amounts of the resources that were asked for.
    pub amounts: [Scalar; N],
    /// Whether room is claimed or held on it for the client.
    pub is_promised: bool,
}

impl Allocator {
    /// Returns the agents that have something for a client, even one that is suppressed, with the amounts
    /// of the resources `names`. Minimums, filters, quotas and claims are ignored.
    pub fn free_agents<const N: usize>(
        &self,
        framework: &FrameworkId,
        role: &Role,
        names: [&str; N],
    ) -> Vec<FreeAgent<'_, N>> {
        let Some(client) = self.subscribed_client(framework, role) else {
            return Vec::new();
        };
        let dimensions = names.map(|name| self.dimensions.find(&Arc::from(name)));
        let usable = self.agents.iter().flatten().filter(|agent| {
            agent.is_eligible() && self.can_use(agent, client, &mut DiscardReasons)
        });
        let free = usable.filter_map(|agent| {
            let computed;
            let amounts = if !agent.stale && agent.available_summary.is_plain() {
                &agent.available_summary.amounts
            } else {
                let visible = self.visible_available(agent, client, role);
                computed = self.dimensions.amounts_of_known(&visible, |_| true);
                &computed
            };
            let amount = |dimension: Option<usize>| {
                let millis = dimension.map_or(0, |dimension| amounts.get(dimension));
                Scalar::from_millis(i64::try_from(millis).unwrap_or(i64::MAX))
            };
            (!amounts.is_zero()).then(|| FreeAgent {
                id: &agent.id,
                id_hash: agent.id_hash,
                zone: agent.spec.domain.as_ref().map(|domain| &*domain.zone),
                amounts: dimensions.map(amount),
                is_promised: is_promised(agent, framework, role),
            })
        });
        free.collect()
    }

    /// Returns what is available on one of the [`Allocator::free_agents`].
    pub fn free_resources(&self, id: &AgentId, framework: &FrameworkId, role: &Role) -> Resources {
        let found = self.find_agent(id);
        found
            .zip(self.subscribed_client(framework, role))
            .map(|(agent, client)| self.visible_available(self.agent(agent), client, role))
            .unwrap_or_default()
    }

    /// Replaces a client's shortlist. With `None`, it is offered all agents again.
    pub fn set_shortlist(&mut self, framework: &FrameworkId, role: &Role, ids: Option<&[AgentId]>) {
        let Some(client) = self.subscribed_client(framework, role) else {
            return;
        };
        let shortlist = ids.map(|ids| {
            let agents = ids.iter().filter_map(|id| self.find_agent(id));
            let mut agents: Vec<u32> = agents.collect();
            agents.sort_unstable();
            Arc::from(agents)
        });
        if let Some(rules) = &mut self.rules[client as usize]
            && rules.shortlist != shortlist
        {
            rules.shortlist = shortlist;
            if self.tree.active.contains(client) {
                self.mark_pending_for(&[client]);
            }
        }
    }

    /// Returns whether the next cycle visits an agent on a client's shortlist.
    pub fn is_shortlist_pending(&self, framework: &FrameworkId, role: &Role) -> bool {
        let client = self.subscribed_client(framework, role);
        let shortlist = client.and_then(|client| self.rules(client).shortlist.as_deref());
        let mut agents = shortlist.into_iter().flatten();
        agents.any(|agent| self.dirty_agents.is_pending(*agent))
    }

    /// Marks the agents that these clients may be offered.
    pub(crate) fn mark_pending_for(&mut self, clients: &[u32]) {
        let shortlists = clients.iter().map(|client| {
            let rules = self.rules.get(*client as usize)?.as_ref()?;
            rules.shortlist.clone()
        });
        let Some(shortlists) = shortlists.collect::<Option<Vec<_>>>() else {
            return self.mark_all_pending();
        };
        for agent in shortlists.iter().flat_map(|agents| agents.iter()) {
            if self.agents[*agent as usize].is_some() {
                self.mark_pending(*agent);
            }
        }
    }

    /// Returns whether a client has a shortlist that leaves the agent out.
    pub(crate) fn is_passed_over(&self, client: u32, agent: u32) -> bool {
        self.rules(client).shortlist.as_ref().is_some_and(|agents| {
            let entry = self.tree.client(client);
            agents.binary_search(&agent).is_err()
                && !is_promised(self.agent(agent), &entry.framework_id, &entry.role)
        })
    }

    fn subscribed_client(&self, framework: &FrameworkId, role: &Role) -> Option<u32> {
        let client = self.find_client(framework, role);
        client.filter(|client| self.tree.client(*client).is_subscribed)
    }
}

fn is_promised(agent: &AgentEntry, framework: &FrameworkId, role: &Role) -> bool {
    let held = agent.hold.iter().map(|hold| &hold.room);
    let mut rooms = agent.claims.iter().chain(held);
    rooms.any(|room| room.framework == *framework && room.role == *role)
}
