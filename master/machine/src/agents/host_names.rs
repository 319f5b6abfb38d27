//! The names of the agents' hosts, for constraints.
//!
//! Only offers have the name as an attribute. In the allocator, it would put each agent into a class
//! of its own.

use tepui_model::attribute::{Attribute, AttributeValue, Attributes};
use tepui_model::id::AgentId;
use tepui_workload::constraint::HOST_NAME_ATTRIBUTE;

use crate::machine::Machine;

impl Machine {
    /// Returns the name under which an agent's host has joined.
    pub(crate) fn host_name(&self, agent_id: &AgentId) -> Option<&str> {
        let hosts = &self.config.authorizer.directory().hosts;
        if hosts.is_unused() {
            return None;
        }
        hosts.name_of_agent(&self.state.agent(agent_id)?.principal)
    }

    /// Adds the host's name to the attributes of an offer, in place of any that the agent claims.
    pub(crate) fn with_host_name(&self, agent_id: &AgentId, attributes: Attributes) -> Attributes {
        let Some(name) = self.host_name(agent_id) else {
            return attributes;
        };
        let named = Attribute {
            name: HOST_NAME_ATTRIBUTE.into(),
            value: AttributeValue::Text(name.into()),
        };
        let others = attributes.iter().filter(|other| other.name != named.name);
        others.cloned().chain([named.clone()]).collect()
    }
}
