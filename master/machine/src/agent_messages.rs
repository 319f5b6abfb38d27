//! The door of agents: what becomes of each frame that an agent's link brings.

use tepui_model::id::{AgentId, Principal};
use tepui_model::link::agent_message::Kind as FromAgent;
use tepui_model::log::operation::Kind;
use tepui_model::{link, log};

use crate::counters::Counter;
use crate::input::ConnectionId;
use crate::machine::Machine;
use crate::output::{Denied, Destination, Status};
use crate::authorization::acts_of_agent;
use crate::registration::Refusal;
use crate::unreachable::Leaving;

impl Machine {
    /// A frame of an agent's link.
    pub(crate) fn agent_message(
        &mut self,
        connection: ConnectionId,
        principal: Option<Principal>,
        message: link::AgentMessage,
    ) {
        let Some(kind) = message.kind else {
            return;
        };
        // Both ways in: an agent that has not changed may have lost its permission.
        if let FromAgent::Register(_) | FromAgent::Attach(_) = kind
            && let Err(forbidden) = self.permit(principal.as_ref(), &acts_of_agent())
        {
            self.out.denied.push(Denied {
                principal,
                what: "REGISTER of an agent".to_owned(),
                why: forbidden.to_string(),
            });
            self.refuse_agent(connection, &Refusal::retry(forbidden.to_string()));
            return;
        }
        if let FromAgent::Register(register) = kind {
            self.register(connection, principal, *register);
            return;
        }
        if let FromAgent::Attach(attach) = kind {
            self.reattach(connection, principal.as_ref(), attach);
            return;
        }
        // Before its registration, or after it was taken over or removed: nothing to say.
        let Some(agent_id) = self.agents.of_connection(connection).cloned() else {
            return;
        };
        match kind {
            // The link puts pieces together, and keeps what is for readers, before anything comes here.
            FromAgent::Register(_)
            | FromAgent::Attach(_)
            | FromAgent::Piece(_)
            | FromAgent::Usage(_) => {}
            FromAgent::Pong(_) => self.agents.pong(&agent_id),
            FromAgent::TaskUpdate(update) => self.task_update(&agent_id, update),
            FromAgent::NextUpdate(next) => self.next_update(&agent_id, next),
            FromAgent::CommandsDone(done) => match self.has_ordered(&agent_id, done.up_to) {
                true => self.confirm_commands(&agent_id, done.up_to),
                false => self.expel(connection, &agent_id, &unordered(done.up_to)),
            },
            FromAgent::OperationUpdate(update) => self.operation_update(&agent_id, update),
            FromAgent::Unregister(_) => {
                self.counters.add(Counter::MessagesUnregisterSlave);
                self.remove_agent(&agent_id, Leaving::Unregistered);
            }
            FromAgent::ExecutorExited(exited) => self.executor_exited(&agent_id, &exited),
            FromAgent::ExecutorMessage(message) => self.executor_message(&agent_id, message),
            FromAgent::Oversubscribed(report) => self.oversubscribed(&agent_id, &report),
            FromAgent::FenceRefused(_) => {
                // It obeyed a newer leader: this one is deposed and will learn so from Raft.
                self.detach_agent(&agent_id);
                self.close(
                    Destination::Agent(connection),
                    Status::Unavailable,
                    "the agent obeys a newer leader",
                );
            }
        }
    }

    /// Whether who comes as this agent is who registered it. Without authentication everybody is.
    pub(crate) fn is_its_own(&self, agent_id: &AgentId, principal: Option<&Principal>) -> bool {
        let owner = self.state.agent(agent_id).map_or("", |it| &it.principal);
        owner.is_empty() || principal.is_none_or(|it| it.as_str() == owner)
    }

    pub(crate) fn confirm_commands(&mut self, agent_id: &AgentId, up_to: u64) {
        let confirms = self
            .state
            .pending_commands(agent_id)
            .next()
            .is_some_and(|oldest| oldest.sequence <= up_to);
        // Numbers that were never given out confirm nothing.
        if confirms && self.has_ordered(agent_id, up_to) {
            self.log(Kind::ConfirmCommands(log::ConfirmCommands {
                agent_id: agent_id.as_str().to_owned(),
                up_to,
            }));
        }
    }

    /// Whether the agent was ever given a command with this number.
    fn has_ordered(&self, agent_id: &AgentId, number: u64) -> bool {
        let row = self.state.agent(agent_id);
        row.is_some_and(|it| number <= it.last_command)
    }

    /// An agent says what cannot be: it loses its connection, and the log has a line about it.
    fn expel(&mut self, connection: ConnectionId, agent_id: &AgentId, why: &str) {
        let owner = self.state.agent(agent_id).map(|it| it.principal.as_str());
        self.out.denied.push(Denied {
            principal: owner.filter(|it| !it.is_empty()).map(Principal::from),
            what: format!("a frame of agent '{agent_id}'"),
            why: why.to_owned(),
        });
        self.detach_agent(agent_id);
        self.close(Destination::Agent(connection), Status::BadRequest, why);
    }
}

/// Why a number of commands is refused.
pub(crate) fn unordered(commands_done: u64) -> String {
    format!("commands_done is {commands_done}: nobody has ordered that much")
}
