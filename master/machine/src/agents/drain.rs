//! Agent draining. The drain state is replicated, and a drain completes when nothing is left on the
//! agent.
//!
//! A graceful drain has an earlier phase, of which the agent knows nothing: frameworks get inverse
//! offers and may move or finish their tasks. At its deadline it becomes an ordinary drain, in
//! which the agent kills what is left.

use core::time::Duration;

use tepui_model::id::AgentId;
use tepui_model::wire::DrainState;
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;
use tepui_state::{GRACEFUL_DRAIN, GRACEFUL_DRAIN_VERSION};

use crate::agents::unreachable::AgentRemovalReason;
use crate::machine::Machine;
use crate::operator_calls::OperatorRejection;
use crate::output::ResponseStatus;

impl Machine {
    /// Tells an admitted agent to kill its tasks. Takes over from a graceful drain.
    pub(crate) fn drain_agent(
        &mut self,
        agent_id: &AgentId,
        max_grace_period_ns: Option<u64>,
        mark_gone: bool,
    ) {
        let drain = log::DrainInfo {
            state: DrainState::Draining as i32,
            max_grace_period_ns,
            mark_gone,
            wall_began: Some(self.wall.as_secs()),
        };
        self.set_drain(agent_id, drain);
        self.issue_drain_command(agent_id, &drain);
        self.finish_drain_if_empty(agent_id);
    }

    /// Starts a graceful drain, or replaces the deadline and options of the one in progress.
    pub(crate) fn drain_agent_gracefully(
        &mut self,
        agent_id: &AgentId,
        deadline: Duration,
        max_grace_period_ns: Option<u64>,
        mark_gone: bool,
    ) -> Result<(), OperatorRejection> {
        let record = self.admitted_agent_record(agent_id)?;
        let reject = |message| Err(OperatorRejection::new(ResponseStatus::BadRequest, message));
        let version = self.state.cluster_version();
        if version < GRACEFUL_DRAIN_VERSION {
            return reject(format!(
                "a graceful drain needs cluster version {GRACEFUL_DRAIN_VERSION}, and the cluster \
                 is at version {version}: upgrade all masters, then run `tepui master upgrade`"
            ));
        }
        if record.is_draining() && record.drain_deadline().is_none() {
            return reject(format!(
                "agent '{agent_id}' is already stopping its tasks: wait until it is drained"
            ));
        }
        let drain = log::DrainInfo {
            state: GRACEFUL_DRAIN,
            max_grace_period_ns,
            mark_gone,
            wall_began: Some(self.wall.as_secs() + deadline.as_secs_f64()),
        };
        self.set_drain(agent_id, drain);
        self.drain_deadlines
            .set(agent_id.clone(), self.now + deadline);
        self.finish_drain_if_empty(agent_id);
        Ok(())
    }

    fn set_drain(&mut self, agent_id: &AgentId, drain: log::DrainInfo) {
        let record = self.state.agent(agent_id);
        if record.is_some_and(|it| it.drain.is_none()) {
            // Inverse offers for a deactivation or a later window do not ask anyone to leave now.
            self.inverse_offers.deactivated_since.remove(agent_id);
            self.rescind_inverse_offers(agent_id);
        }
        self.set_agent_activation(agent_id, true, Some(drain));
    }

    pub(crate) fn issue_drain_command(&mut self, agent_id: &AgentId, drain: &log::DrainInfo) {
        let command = log::Drain {
            max_grace_period_ns: drain.max_grace_period_ns,
            mark_gone: drain.mark_gone,
            cancel: false,
        };
        self.issue_command(agent_id, log::command::Kind::Drain(command));
    }

    /// Restarts the timers of all graceful drains at the start of a term.
    pub(crate) fn recover_drain_deadlines(&mut self) {
        let draining = self.state.agents().filter(|(_, it)| it.is_draining());
        let agent_ids: Vec<AgentId> = draining.map(|(id, _)| id.clone()).collect();
        for agent_id in &agent_ids {
            self.resume_graceful_drain(agent_id);
        }
    }

    /// Starts the timer of the agent's graceful drain from its replicated deadline, if it has one.
    pub(crate) fn resume_graceful_drain(&mut self, agent_id: &AgentId) {
        let record = self.state.agent(agent_id);
        if let Some(deadline) = record.and_then(|it| it.drain_deadline()) {
            let remaining = Duration::try_from_secs_f64(deadline - self.wall.as_secs());
            self.drain_deadlines
                .set(agent_id.clone(), self.now + remaining.unwrap_or_default());
        }
    }

    /// Turns the graceful drains whose deadline has passed into ordinary ones. That of an
    /// unreachable agent resumes when the agent returns.
    pub(crate) fn expire_graceful_drains(&mut self) {
        while let Some(agent_id) = self.drain_deadlines.pop_due(self.now) {
            let record = self.admitted_agent_record(&agent_id).ok();
            if let Some(drain) = record.and_then(|it| it.drain)
                && drain.state == GRACEFUL_DRAIN
            {
                self.drain_agent(&agent_id, drain.max_grace_period_ns, drain.mark_gone);
            }
        }
    }

    /// Marks a draining agent DRAINED once it has no tasks (all terminal updates are acknowledged)
    /// and no operations, and its uploads are done or overdue. Also marks it gone if the operator requested that.
    pub(crate) fn finish_drain_if_empty(&mut self, agent_id: &AgentId) {
        let Some(record) = self.state.agent(agent_id) else {
            return;
        };
        let Some(mut drain) = record.drain else {
            return;
        };
        // An agent missing from the table is being removed; skip it.
        if self.agents.get(agent_id).is_none()
            || self.is_readmitting
            || !record.is_draining()
            || self.state.tasks_of_agent(agent_id).next().is_some()
            || self.state.operations_of_agent(agent_id).next().is_some()
            || self.upload_waits.holds_back(agent_id, self.now)
        {
            return;
        }
        let deactivated = record.deactivated;
        if drain.state == GRACEFUL_DRAIN {
            self.drain_deadlines.clear(agent_id);
            drain.wall_began = Some(self.wall.as_secs());
            // The agent still has to shut down its idle executors.
            self.issue_drain_command(agent_id, &drain);
        }
        drain.state = DrainState::Drained as i32;
        self.log_operation(Kind::SetAgentActivation(log::SetAgentActivation {
            agent_id: agent_id.as_str().to_owned(),
            deactivated,
            drain: Some(drain),
        }));
        if drain.mark_gone {
            self.remove_agent(agent_id, AgentRemovalReason::Gone);
        }
    }
}
