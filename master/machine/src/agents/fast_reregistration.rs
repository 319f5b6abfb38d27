//! Fast re-registration of an unchanged agent: a single small message after a leader change.
//!
//! The agent sends a digest of its full registration ([`tepui_model::digest`]). If it equals the
//! digest computed from the replicated records, the checks in `admission` and `agent_reconcile` are
//! skipped: the agent is attached, unconfirmed commands are resent, and its registration is not
//! logged again. Otherwise the master asks the agent for a full registration.

use tepui_model::digest::{Digest, DigestHeader};
use tepui_model::id::{AgentId, Principal};
use tepui_protocol::link;
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;
use tepui_state::AgentRecord;

use crate::counters::Counter;
use crate::input::ConnectionId;
use crate::machine::Machine;
use crate::tasks::statuses::is_terminal;

impl Machine {
    /// Handles an `Attach` message, sent by an agent that expects the replicated state to match its
    /// own.
    pub(crate) fn handle_fast_reregistration(
        &mut self,
        connection: ConnectionId,
        principal: Option<&Principal>,
        attach: link::Attach,
    ) {
        if !self.is_current_or_unset_term(attach.term) {
            return;
        }
        let agent_id = AgentId::from(attach.agent_id.as_str());
        let bound = self.agents.find_by_connection(connection);
        let is_unchanged = bound.is_none_or(|bound| *bound == agent_id)
            && self.is_agent_owner(&agent_id, principal)
            && !self.needs_principal_stored(&agent_id, principal)
            && self.matches_logged_state(&agent_id, &attach);
        if !is_unchanged {
            self.send_on_agent_link(connection, ToAgent::RegisterAgain(link::RegisterAgain {}));
            return;
        }
        self.counters.increment(Counter::MessagesReregisterSlave);
        if bound.is_none() {
            self.attach_unchanged_agent(connection, &agent_id);
        }
        self.confirm_commands(&agent_id, attach.commands_done);
        let timeout = self.config.total_ping_timeout().as_nanos();
        self.send_to_agent(
            &agent_id,
            ToAgent::Registered(link::Registered {
                agent_id: attach.agent_id,
                total_ping_timeout_ns: u64::try_from(timeout).unwrap_or(u64::MAX),
                // The agent already knows its total resources.
                total: Vec::new(),
                reregistered: true,
            }),
        );
        self.send_networks(&agent_id);
        self.send_pending_commands(&agent_id);
        self.mark_operations_pending(&agent_id);
    }

    /// Returns whether a registration was sent in response to this term's leader, or names no term
    /// (0). One from an earlier term may be stale and lack the tasks launched in this term.
    pub(crate) fn is_current_or_unset_term(&self, term: u64) -> bool {
        term == 0 || term == self.state.cluster().term
    }

    /// Returns whether the agent's principal is still to be stored, which takes a full registration.
    /// It is missing if the agent registered without authentication or at cluster version 1.
    pub(crate) fn needs_principal_stored(
        &self,
        agent_id: &AgentId,
        principal: Option<&Principal>,
    ) -> bool {
        let record = self.state.agent(agent_id);
        principal.is_some()
            && record.is_some_and(|it| it.principal.is_empty())
            && self.state.can_write("tepui.log.v1.Agent", "principal")
    }

    fn attach_unchanged_agent(&mut self, connection: ConnectionId, agent_id: &AgentId) {
        self.close_previous_link(agent_id);
        let was_disconnected = self
            .state
            .agent(agent_id)
            .is_some_and(|record| record.disconnected_at_ns.is_some());
        if was_disconnected {
            self.log_operation(Kind::AgentConnected(log::AgentConnected {
                agent_id: agent_id.as_str().to_owned(),
                wall_time: self.wall.as_secs(),
            }));
        }
        self.counters.increment(Counter::SlaveReregistrations);
        self.cancel_unreachable(agent_id);
        self.reset_conditions(agent_id, connection);
        let interval = self.config.agent_ping_timeout;
        self.agents
            .mark_connected(agent_id, connection, self.now, interval);
        self.reactivate_agent_in_allocator(agent_id);
        self.publish_agent_status(agent_id);
        self.schedule_lifetime_drain(agent_id);
    }

    /// Returns whether the replicated state matches the agent's digest.
    fn matches_logged_state(&self, agent_id: &AgentId, attach: &link::Attach) -> bool {
        let (Some(record), Some(link)) = (self.state.agent(agent_id), self.agents.get(agent_id))
        else {
            return false;
        };
        let commands_done = attach.commands_done;
        record.state() == log::AgentState::Admitted
            // Otherwise the log is older than the agent's state.
            && commands_done <= record.last_command
            && !self.is_machine_down(&link.host.hostname, &link.address.ip)
            && self.expected_digest(agent_id, record, commands_done) == Some(attach.digest)
    }

    /// Returns the digest of an agent that matches the replicated state and has executed its
    /// commands up to `commands_done`. Returns `None` if the agent has unreachable tasks, which
    /// need a full registration.
    fn expected_digest(
        &self,
        agent_id: &AgentId,
        record: &AgentRecord,
        commands_done: u64,
    ) -> Option<u64> {
        let cluster = self.state.cluster();
        let mut digest = Digest::new(DigestHeader {
            cluster_id: &cluster.cluster_id,
            incarnation: cluster.incarnation,
            info_payload: &record.info_payload,
            address: &record.address,
            version: &record.version,
            capabilities: &record.capabilities,
            boot_id: &record.boot_id,
            total: &record.total(),
        });
        let unconfirmed = self.unconfirmed_launches(agent_id, commands_done);
        for (framework_id, task_id, task) in self.state.tasks_of_agent(agent_id) {
            if task.unreachable {
                return None;
            }
            let key = (framework_id.clone(), task_id.clone());
            if unconfirmed.is_empty() || !unconfirmed.contains(&key) {
                let is_ended = is_terminal(task.state);
                digest.task(
                    framework_id.as_str(),
                    task_id.as_str(),
                    task.container_id(),
                    is_ended,
                );
            }
        }
        let unconfirmed = self.unconfirmed_executors(agent_id, commands_done);
        for (framework_id, executor_id, executor) in self.state.executors_of_agent(agent_id) {
            let (framework_id, executor_id) = (framework_id.as_str(), executor_id.as_str());
            if !unconfirmed.contains(&executor.container_id) {
                digest.executor(framework_id, executor_id, &executor.container_id);
            }
        }
        Some(digest.finish())
    }
}
