//! Unreachable agents: pings, broken links, timeouts, agent removal, and the effects on the agent's
//! tasks.

use tepui_model::event::Event;
use tepui_model::id::AgentId;
use tepui_model::resources::Resources;
use tepui_model::wire::TaskState;
use tepui_model::wire::task_status::Reason;
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::log::operation::Kind;
use tepui_protocol::{link, log};

use crate::agents::removal_limits::AgentTimeout;
use crate::counters::Counter;
use crate::input::ConnectionId;
use crate::machine::Machine;
use crate::output::{Destination, ResponseStatus, ViewChange};
use crate::tasks::lifecycle::TaskDisposition;

/// The reason why an agent is removed permanently.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AgentRemovalReason {
    /// The agent unregistered.
    Unregistered,
    /// Another agent registered at the same address.
    Replaced,
    /// The agent's host is DOWN for maintenance.
    MachineDown,
    /// An operator removed the agent's host from the cluster.
    HostRemoved,
    /// An operator marked the agent gone.
    Gone,
}

impl Machine {
    /// Handles a broken agent link. The agent's resources are no longer offered, and its pings
    /// count as unanswered.
    ///
    /// Unlike Mesos agents, Tepui agents checkpoint for every framework, so a lost link terminates
    /// no task, whether or not `checkpoint` is set.
    pub(crate) fn agent_disconnected(&mut self, connection: ConnectionId) {
        self.conditions.forget_link(connection);
        self.networks.reports.remove(&connection);
        self.networks.held_hashes.remove(&connection);
        self.absences.links.remove(&connection);
        if let Some(agent_id) = self.agents.find_by_connection(connection).cloned() {
            self.detach_agent(&agent_id);
        }
    }

    pub(crate) fn detach_agent(&mut self, agent_id: &AgentId) {
        if !self.agents.is_connected(agent_id) {
            return;
        }
        self.agents
            .mark_disconnected(agent_id, self.now + self.config.agent_reregister_timeout);
        self.log_disconnection(agent_id);
        self.rescind_agent_offers(agent_id);
        self.rescind_inverse_offers(agent_id);
        self.allocator.deactivate_agent(agent_id);
        self.update_buffer.remove_agent(agent_id);
        self.set_oversubscribed(agent_id, Resources::default());
        self.publish_agent_status(agent_id);
    }

    /// Sends the pings that are due, and times out an agent after too many unanswered ones.
    /// Pings to a disconnected agent count as unanswered.
    pub(crate) fn ping_agents(&mut self) {
        let interval = self.config.agent_ping_timeout;
        while let Some((agent_id, unanswered)) = self.agents.pop_due_ping(self.now, interval) {
            // Its last ping has not left this master.
            if self.log_stalled_for >= interval && self.agents.is_connected(&agent_id) {
                self.agents.forgive_last_ping(&agent_id);
            } else if unanswered >= self.config.max_agent_ping_timeouts {
                self.schedule_unreachable(&agent_id, AgentTimeout::Pings);
            } else {
                self.send_to_agent(&agent_id, ToAgent::Ping(link::Ping { connected: true }));
            }
        }
    }

    /// Times out the agents that did not re-register within `agent_reregister_timeout`.
    pub(crate) fn expire_agents(&mut self) {
        while let Some(agent_id) = self.agents.pop_reregistration_timeout(self.now) {
            self.schedule_unreachable(&agent_id, AgentTimeout::Reregistration);
        }
    }

    /// Marks an agent unreachable: logs the change, sends status updates for its tasks, then sends
    /// FAILURE to every framework. The tasks may come back if the agent does.
    pub(crate) fn mark_unreachable(&mut self, agent_id: &AgentId, reason: &str) {
        self.rescind_agent_offers(agent_id);
        self.rescind_inverse_offers(agent_id);
        let Some(link) = self.agents.remove(agent_id) else {
            return;
        };
        self.clear_conditions(agent_id);
        self.count_as_recently_unreachable(agent_id);
        self.update_buffer.remove_agent(agent_id);
        self.log_operation(Kind::MarkUnreachable(log::MarkUnreachable {
            agent_id: agent_id.as_str().to_owned(),
            wall_time: self.wall.as_secs(),
        }));
        let message = format!("Agent {} is unreachable: {reason}", link.host.hostname);
        for (framework_id, task_id) in self.task_keys_of_agent(agent_id) {
            self.transition_task(
                &framework_id,
                &task_id,
                TaskState::TaskUnreachable,
                Reason::AgentRemoved,
                &message,
                TaskDisposition::Unreachable,
            );
        }
        self.remove_executors(agent_id, None);
        self.mark_operations_unreachable_or_gone(agent_id, false);
        self.remove_agent_from_allocator(agent_id);
        self.announce_agent_removal(agent_id);
        self.counters.increment(Counter::SlaveUnreachableCompleted);
        self.counters.increment(Counter::SlaveRemovals);
        self.counters
            .increment(Counter::SlaveRemovalsReasonUnhealthy);
        if let Some(connection) = link.connection {
            self.close_connection(
                Destination::Agent(connection),
                ResponseStatus::Unavailable,
                &message,
            );
        }
    }

    /// Removes an admitted or unreachable agent permanently. Its tasks become terminal, and it is
    /// told to shut down.
    pub(crate) fn remove_agent(&mut self, agent_id: &AgentId, removal_reason: AgentRemovalReason) {
        if self.state.agent(agent_id).is_none() {
            return;
        }
        let absence = self.absence_after(agent_id, removal_reason);
        self.rescind_agent_offers(agent_id);
        self.rescind_inverse_offers(agent_id);
        self.cancel_unreachable(agent_id);
        let link = self.agents.remove(agent_id);
        self.clear_conditions(agent_id);
        self.update_buffer.remove_agent(agent_id);
        let (state, reason, message) = match removal_reason {
            AgentRemovalReason::Unregistered => (
                TaskState::TaskLost,
                Reason::AgentRemoved,
                "Agent unregistered".to_owned(),
            ),
            AgentRemovalReason::Replaced => (
                TaskState::TaskLost,
                Reason::AgentRemoved,
                "Agent removed: a new agent registered at its address".to_owned(),
            ),
            AgentRemovalReason::MachineDown => (
                TaskState::TaskLost,
                Reason::AgentRemoved,
                "Agent removed: its machine is down for maintenance".to_owned(),
            ),
            AgentRemovalReason::HostRemoved => (
                TaskState::TaskLost,
                Reason::AgentRemoved,
                "Agent removed: its host was removed from the cluster".to_owned(),
            ),
            AgentRemovalReason::Gone => (
                TaskState::TaskGoneByOperator,
                Reason::AgentRemovedByOperator,
                "Agent was marked gone by an operator".to_owned(),
            ),
        };
        let mut tasks = self.task_keys_of_agent(agent_id);
        for (framework_id, task_id) in tasks.clone() {
            // Frameworks without PARTITION_AWARE also get the older reason code.
            let reason = if self.is_partition_aware(&framework_id) {
                reason
            } else {
                Reason::AgentRemoved
            };
            self.transition_task(
                &framework_id,
                &task_id,
                state,
                reason,
                &message,
                TaskDisposition::Completed,
            );
        }
        self.remove_executors(agent_id, None);
        self.mark_operations_unreachable_or_gone(
            agent_id,
            removal_reason == AgentRemovalReason::Gone,
        );
        if removal_reason == AgentRemovalReason::Gone {
            self.absences.settle(agent_id);
            self.log_operation(Kind::MarkGone(log::MarkGone {
                agent_id: agent_id.as_str().to_owned(),
                wall_time: self.wall.as_secs(),
                absence: None,
            }));
        } else {
            self.log_removal(agent_id, absence);
        }
        // TASK_LOST does not say whether a task has ended. The reply to a reconciliation does.
        let knows_more = absence.is_some()
            || matches!(
                removal_reason,
                AgentRemovalReason::Replaced | AgentRemovalReason::HostRemoved
            );
        tasks.retain(|(framework_id, _)| knows_more && self.is_service_scheduler(framework_id));
        for (framework_id, task_id) in tasks {
            self.reconcile_task(&framework_id, &task_id, Some(agent_id));
        }
        let Some(link) = link else {
            return;
        };
        self.remove_agent_from_allocator(agent_id);
        self.announce_agent_removal(agent_id);
        self.counters.increment(Counter::SlaveRemovals);
        match removal_reason {
            AgentRemovalReason::Unregistered => self
                .counters
                .increment(Counter::SlaveRemovalsReasonUnregistered),
            AgentRemovalReason::Replaced => self
                .counters
                .increment(Counter::SlaveRemovalsReasonRegistered),
            AgentRemovalReason::MachineDown
            | AgentRemovalReason::HostRemoved
            | AgentRemovalReason::Gone => {}
        }
        if let Some(connection) = link.connection {
            self.send_on_agent_link(
                connection,
                ToAgent::Shutdown(link::Shutdown {
                    message: message.clone(),
                    is_gone: matches!(removal_reason, AgentRemovalReason::Gone),
                }),
            );
            if absence.is_some_and(|absence| absence.may_run_tasks) {
                self.absences.links.insert(connection, agent_id.clone());
            } else {
                self.close_connection(Destination::Agent(connection), ResponseStatus::Ok, &message);
            }
        }
    }

    fn announce_agent_removal(&mut self, agent_id: &AgentId) {
        self.lifetime_drains.clear(agent_id);
        self.broadcast_event(Event::Failure {
            agent_id: Some(agent_id.clone()),
            executor_id: None,
            status: None,
        });
        self.output
            .view_changes
            .push(ViewChange::AgentRemoved(agent_id.clone()));
    }
}
