//! Oversubscription: agents report allocated but unused resources, which are offered as revocable
//! to frameworks that tolerate losing them.
//!
//! The amount is the agent's estimate and ends with its link. It changes every few seconds, is
//! resent on every registration and guarantees nothing, so it is never logged; only the agent table
//! and the read view hold it. Tasks launched on it are logged like any other, and keep running if
//! the estimate drops below their usage.

use std::sync::Arc;

use tepui_model::id::AgentId;
use tepui_model::resources::Resources;
use tepui_protocol::link;

use crate::counters::Counter;
use crate::machine::Machine;
use crate::output::{Destination, ResponseStatus, ViewChange};

impl Machine {
    /// Handles an agent's oversubscription estimate, which replaces the previous one.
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

    /// Updates the agent's estimate. Its offers with revocable resources are based on the old
    /// estimate and are rescinded, as in Mesos.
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

    /// Updates the agent's offerable total in the allocator.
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
