//! Agent draining. The drain state is replicated, and a drain completes when nothing is left on the
//! agent.

use tepui_model::id::AgentId;
use tepui_model::log;
use tepui_model::log::operation::Kind;
use tepui_model::wire::DrainState;

use crate::agents::unreachable::AgentRemovalReason;
use crate::machine::Machine;

impl Machine {
    /// Marks a draining agent DRAINED once it has no tasks (all terminal updates are acknowledged)
    /// and no operations. Also marks it gone if the operator requested that.
    pub(crate) fn finish_drain_if_empty(&mut self, agent_id: &AgentId) {
        let Some(record) = self.state.agent(agent_id) else {
            return;
        };
        let Some(drain) = &record.drain else {
            return;
        };
        // An agent missing from the table is being removed; skip it.
        if self.agents.get(agent_id).is_none()
            || drain.state != DrainState::Draining as i32
            || self.state.tasks_of_agent(agent_id).next().is_some()
            || self.state.operations_of_agent(agent_id).next().is_some()
        {
            return;
        }
        let (deactivated, mark_gone) = (record.deactivated, drain.mark_gone);
        let drain = log::DrainInfo {
            state: DrainState::Drained as i32,
            ..*drain
        };
        self.log_operation(Kind::SetAgentActivation(log::SetAgentActivation {
            agent_id: agent_id.as_str().to_owned(),
            deactivated,
            drain: Some(drain),
        }));
        if mark_gone {
            self.remove_agent(agent_id, AgentRemovalReason::Gone);
        }
    }
}
