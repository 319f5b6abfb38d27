//! `--max_executors_per_agent`: an agent that runs that many executors is not offered.
//!
//! As in Mesos, command tasks do not count, and offers that were made earlier stay valid.

use tepui_model::id::AgentId;
use tepui_protocol::log::operation::Kind;

use crate::machine::Machine;

impl Machine {
    /// Returns whether the agent's resources may be offered.
    pub(crate) fn is_offerable(&self, agent_id: &AgentId) -> bool {
        let is_below = |limit| self.state.executors_of_agent(agent_id).count() < limit;
        self.agents.is_connected(agent_id)
            && !self.is_withdrawn(agent_id)
            && self.config.max_executors_per_agent.is_none_or(is_below)
    }

    /// Returns the agent whose number of executors an operation changes, if that number is limited.
    pub(crate) fn agent_with_executor_change(&self, operation: &Kind) -> Option<AgentId> {
        self.config.max_executors_per_agent?;
        let agent_id = match operation {
            Kind::LaunchTask(launch) => &launch.executor.as_ref()?.agent_id,
            Kind::RemoveExecutor(removal) => &removal.agent_id,
            _ => return None,
        };
        Some(agent_id.as_str().into())
    }

    /// Stops or resumes offers for an agent whose number of executors has changed.
    pub(crate) fn apply_executor_limit(&mut self, agent_id: &AgentId) {
        if self.is_offerable(agent_id) {
            self.allocator.activate_agent(agent_id);
            self.allocation_schedule.trigger(self.now);
        } else {
            self.allocator.deactivate_agent(agent_id);
        }
    }
}
