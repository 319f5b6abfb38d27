//! Oversubscription (behaviour section 13): what agents say that may be given away once more,
//! to frameworks that bear losing it.
//!
//! The amount is the agent's alone and dies with the link: it is an estimate that changes
//! every few seconds, is repeated at every attach, and nobody was promised anything by it. So it
//! is never in the log; a table of the term and the readers' view hold it. What was launched
//! on it is in the log as any task is, and goes on when the estimate falls below what is used.

use std::sync::Arc;

use tepui_model::id::AgentId;
use tepui_model::link;
use tepui_model::resources::Resources;

use crate::counters::Counter;
use crate::machine::Machine;
use crate::output::{Destination, ResponseStatus, ViewChange};

impl Machine {
    /// An agent's word on what it oversubscribes, in the place of the one before.
    pub(crate) fn handle_oversubscribed(
        &mut self,
        agent_id: &AgentId,
        report: &link::Oversubscribed,
    ) {
        self.counters.increment(Counter::MessagesUpdateSlave);
        match parse_oversubscribed(report) {
            Ok(resources) => self.set_oversubscribed(agent_id, resources),
            Err(error) => {
                let Some(connection) = self.agents.connection(agent_id) else {
                    return;
                };
                self.detach_agent(agent_id);
                self.close_connection(
                    Destination::Agent(connection),
                    ResponseStatus::BadRequest,
                    &format!("oversubscribed: {error}"),
                );
            }
        }
    }

    /// Offers of the agent with revocable resources rest on an amount that is no more: they
    /// are rescinded, as in Mesos.
    pub(crate) fn set_oversubscribed(&mut self, agent_id: &AgentId, resources: Resources) {
        let is_unchanged = |it: &Arc<Resources>| it.is_equivalent(&resources);
        let Some(agent) = self.agents.get(agent_id) else {
            return;
        };
        if agent
            .oversubscribed
            .as_ref()
            .map_or(resources.is_empty(), is_unchanged)
        {
            return;
        }
        for number in self.offers.numbers_for_agent(agent_id) {
            let is_revocable = |it: &Resources| it.iter().any(|it| it.revocable);
            if let Some(offer) = self.offers.get(number)
                && is_revocable(&offer.resources)
            {
                self.rescind_offer(number);
            }
        }
        let resources = Arc::new(resources);
        self.agents.set_oversubscribed(agent_id, resources.clone());
        self.sync_total_to_allocator(agent_id);
        self.allocation_schedule.trigger(self.now);
        self.output.view_changes.push(ViewChange::Oversubscribed {
            agent_id: agent_id.clone(),
            resources,
        });
    }

    /// Tells the allocator what may be offered of an agent.
    pub(crate) fn sync_total_to_allocator(&mut self, agent_id: &AgentId) {
        if let Some(agent) = self.agents.get(agent_id) {
            let total = agent.offerable_resources();
            self.allocator.set_agent_total(agent_id, &total);
        }
    }
}

fn parse_oversubscribed(report: &link::Oversubscribed) -> Result<Resources, String> {
    let resources = Resources::from_wire(&report.resources).map_err(|error| error.to_string())?;
    for resource in resources.iter() {
        if !resource.revocable || !resource.is_unreserved() || resource.disk.is_some() {
            return Err(format!(
                "{resource} must be revocable, unreserved and not a volume"
            ));
        }
    }
    Ok(resources)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_model::wire;

    fn report(change: impl Fn(&mut wire::Resource)) -> link::Oversubscribed {
        let mut resources = Resources::parse("cpus:1", "*").expect("valid").to_wire();
        resources.iter_mut().for_each(change);
        link::Oversubscribed { resources }
    }

    #[test]
    fn oversubscribed_resources_must_be_revocable_and_unreserved() {
        let revocable = |resource: &mut wire::Resource| {
            resource.revocable = Some(wire::resource::RevocableInfo {});
        };
        assert!(parse_oversubscribed(&report(revocable)).is_ok());
        assert!(parse_oversubscribed(&report(|_| {})).is_err());
        let reserved = |resource: &mut wire::Resource| {
            revocable(resource);
            resource.reservations = vec![wire::resource::ReservationInfo {
                r#type: Some(wire::resource::reservation_info::Type::Static as i32),
                role: Some("web".to_owned()),
                ..Default::default()
            }];
        };
        assert!(parse_oversubscribed(&report(reserved)).is_err());
    }
}
