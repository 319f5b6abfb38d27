//! Attaching an agent that registered: whose id it has, what the log says of it from now on, and
//! its link (behaviour section 11.1, DESIGN section 5).
//!
//! The log owns admission, assignment, reservations, volumes, kill and drain intent; the agent owns
//! what runs (`compare` has the table of its tasks). Of the agent itself:
//!
//! | log | agent | result |
//! |---|---|---|
//! | command unconfirmed | - | sent again |
//! | any | boot id changed | the id stays |
//! | agent known | work directory wiped | a new id; the old one's tasks LOST |
//! | resources differ | checkpointed otherwise | the log wins |

use std::sync::Arc;

use tepui_model::agent::{AgentInfo, Host};
use tepui_model::id::AgentId;
use tepui_model::link::master_message::Kind as ToAgent;
use tepui_model::log::operation::Kind;
use tepui_model::resources::Resources;
use tepui_model::{link, log};
use tepui_state::Agent;

use crate::agent_table::{Address, Link};
use crate::counters::Counter;
use crate::machine::Machine;
use crate::offer_operations::check_pieces;
use crate::output::{Destination, Status};
use crate::registration::{Refusal, Registration};
use crate::unreachable::Leaving;

impl Machine {
    pub(crate) fn attach(&mut self, registration: Registration) -> Result<(), Refusal> {
        if registration.register.agent_id.is_empty() {
            self.attach_new(registration)
        } else {
            self.attach_known(registration)
        }
    }

    // ------------------------------------------------------------ a new agent

    fn attach_new(&mut self, registration: Registration) -> Result<(), Refusal> {
        let mut repeated = None;
        if let Some(known) = self.agents.at_address(&registration.address).cloned() {
            if self.is_repeated_registration(&known, &registration) {
                repeated = Some(known);
            } else {
                // Its work directory was wiped, or another agent has its address.
                self.check_owner(&known, &registration)?;
                self.check_not_attached(&known, &registration)?;
                self.remove_agent(&known, Leaving::Replaced);
            }
        }
        let agent_id = match repeated {
            Some(agent_id) => {
                self.take_over_link(&agent_id);
                agent_id
            }
            None => self.unused_agent_id(),
        };
        // Reservations and volumes of another id, if it remembers any, were the log's and
        // are gone with that id.
        let total = registration.info.resources.clone();
        let mut row = self.agent_row(&agent_id, &registration, &total);
        row.wall_registered = self.wall.as_secs();
        self.log(Kind::PutAgent(Box::new(log::PutAgent { agent: Some(row) })));
        self.counters.add(Counter::SlaveRegistrations);
        self.bind(&agent_id, &registration, total, false);
        Ok(())
    }

    /// An agent is replaced by nobody but who registered it.
    fn check_owner(&self, agent_id: &AgentId, registration: &Registration) -> Result<(), Refusal> {
        match self.is_its_own(agent_id, registration.principal.as_ref()) {
            true => Ok(()),
            false => Err(Refusal::retry(format!(
                "agent '{agent_id}' was registered by another account: come as that one, or mark it gone and \
                 begin with an empty work directory"
            ))),
        }
    }

    /// Who is attached is alive: two agents say that they have the same address, as they
    /// do when both are left at their default on the loopback device.
    fn check_not_attached(
        &self,
        other: &AgentId,
        registration: &Registration,
    ) -> Result<(), Refusal> {
        if !self.agents.is_attached(other) {
            return Ok(());
        }
        Err(Refusal::retry(format!(
            "agent '{other}' is attached and has the address {}, too: give each agent its own --ip and --port",
            registration.register.address
        )))
    }

    /// Somebody may have come with an id that this term would make next.
    fn unused_agent_id(&mut self) -> AgentId {
        loop {
            let id = self.ids.agent();
            if self.state.agent(&id).is_none() {
                return id;
            }
        }
    }

    /// The agent did not get the answer to its first registration: nothing can have
    /// happened on it since, and it may have the same id.
    fn is_repeated_registration(&self, known: &AgentId, registration: &Registration) -> bool {
        let Some(row) = self.state.agent(known) else {
            return false;
        };
        row.boot_id == registration.register.boot_id
            && row.info_payload == registration.register.info_payload
            && row.last_command == 0
            && row.wall_reregistered.is_none()
            && self.state.tasks_of_agent(known).next().is_none()
    }

    // ------------------------------------------------------------ a known agent

    fn attach_known(&mut self, registration: Registration) -> Result<(), Refusal> {
        let agent_id = AgentId::from(registration.register.agent_id.as_str());
        tepui_model::id::validate("agent_id", agent_id.as_str())
            .map_err(|error| Refusal::retry(error.to_string()))?;
        self.check_owner(&agent_id, &registration)?;
        let known = self.state.agent(&agent_id).cloned();
        let adopt = match &known {
            None => true,
            Some(row) => {
                if row.state() == log::AgentState::Gone {
                    return Err(Refusal::shutdown("the agent was marked gone"));
                }
                self.check_same_machine(row, &registration)?;
                // Restored from a backup: the agent may know more than the log.
                let fence = registration.register.fence.as_ref();
                fence.is_some_and(|fence| fence.incarnation < self.state.cluster().incarnation)
            }
        };
        let total = match &known {
            None => registration.total.clone(),
            Some(row) => total_after(row, &registration)?,
        };
        self.check_still_fits(&agent_id, &total)?;
        if let Some(other) = self.agents.at_address(&registration.address).cloned()
            && other != agent_id
        {
            // Two agents cannot listen at one address: the other one is no more.
            self.check_owner(&other, &registration)?;
            self.check_not_attached(&other, &registration)?;
            self.remove_agent(&other, Leaving::Replaced);
        }
        self.take_over_link(&agent_id);

        let was_unreachable = known
            .as_ref()
            .is_some_and(|row| row.state() == log::AgentState::Unreachable);
        // A log that forgot the agent, or is older than it, goes on counting where the agent
        // is: it takes a command with a number that it has seen for one that is done.
        let commands_done = registration.register.commands_done;
        let is_ahead = adopt
            && known
                .as_ref()
                .is_none_or(|row| row.last_command < commands_done);
        let changed = is_ahead
            || self.gets_owner(&agent_id, registration.principal.as_ref())
            || known
                .as_ref()
                .is_none_or(|row| differs(row, &registration, &total));
        if changed {
            let mut row = self.agent_row(&agent_id, &registration, &total);
            if is_ahead {
                row.last_command = commands_done;
            }
            row.wall_registered = known
                .as_ref()
                .map_or(self.wall.as_secs(), |row| row.wall_registered);
            self.log(Kind::PutAgent(Box::new(log::PutAgent { agent: Some(row) })));
        }
        self.log(Kind::AgentConnected(log::AgentConnected {
            agent_id: agent_id.as_str().to_owned(),
            wall_time: self.wall.as_secs(),
        }));
        self.confirm_commands(&agent_id, registration.register.commands_done);
        self.outdate_totals(&agent_id, &total);
        self.counters.add(Counter::SlaveReregistrations);
        self.bind(&agent_id, &registration, total, true);
        self.compare_executors(&agent_id, &registration);
        if adopt {
            self.make_room(&agent_id, &registration);
            self.adopt_reported(&agent_id, &registration);
        }
        self.compare_tasks(&agent_id, &registration, was_unreachable || known.is_none());
        if was_unreachable {
            self.executors_are_back(&agent_id, &registration);
        }
        self.end_unknown_executors(&agent_id, &registration);
        self.resume_operations(&agent_id);
        // Its last task may have been forgotten while it was unreachable.
        self.check_drained(&agent_id);
        Ok(())
    }

    /// Commands on their way may carry totals from before a reconfiguration: a last one
    /// says what they are now.
    fn outdate_totals(&mut self, agent_id: &AgentId, total: &Resources) {
        let newest = self.state.pending_commands(agent_id).filter_map(|command| {
            match command.decode().kind {
                Some(log::command::Kind::ApplyOperation(it)) => Some(it.total),
                Some(log::command::Kind::SetResources(it)) => Some(it.total),
                _ => None,
            }
        });
        let outdated = newest.last().is_some_and(|newest| {
            !Resources::from_wire(&newest).is_ok_and(|newest| newest.is_equivalent(total))
        });
        if outdated {
            let set = log::SetResources {
                total: total.to_wire(),
            };
            self.order(agent_id, log::command::Kind::SetResources(set));
        }
    }

    fn check_same_machine(&self, row: &Agent, registration: &Registration) -> Result<(), Refusal> {
        let known = Address::parse(&row.address);
        let hostname = Host::from_payload(&row.info_payload).hostname;
        if known.is_some_and(|known| known.ip != registration.address.ip)
            || *hostname != *registration.info.hostname
        {
            return Err(Refusal::shutdown(format!(
                "the agent was registered as {hostname} at {}, and now comes as {} at {}",
                row.address, registration.info.hostname, registration.register.address
            )));
        }
        Ok(())
    }

    /// What runs or may come back has to fit into the totals. What is oversubscribed is not
    /// known yet, and may be less than what is used of it.
    fn check_still_fits(&self, agent_id: &AgentId, total: &Resources) -> Result<(), Refusal> {
        let mut used = self.used_on(agent_id);
        for (_, _, task) in self.state.tasks_of_agent(agent_id) {
            if task.unreachable {
                used.add(&task.given().unallocate());
            }
        }
        let used = used.non_shared().non_revocable();
        if total.contains(&used) {
            return Ok(());
        }
        Err(Refusal::shutdown(format!(
            "the agent's resources are {total}, less than what its tasks use: {used}"
        )))
    }

    /// An older link of the same agent, if any, is closed: the newest one speaks.
    pub(crate) fn take_over_link(&mut self, agent_id: &AgentId) {
        if let Some(connection) = self.agents.connection(agent_id) {
            self.detach_agent(agent_id);
            self.close(
                Destination::Agent(connection),
                Status::Conflict,
                "the agent attached again on another link",
            );
        }
    }

    fn agent_row(
        &self,
        agent_id: &AgentId,
        registration: &Registration,
        total: &Resources,
    ) -> log::Agent {
        let mut row = match self.state.agent(agent_id) {
            Some(row) => row.decode(),
            None => log::Agent::default(),
        };
        let register = &registration.register;
        row.agent_id = agent_id.as_str().to_owned();
        row.set_state(log::AgentState::Admitted);
        row.info_payload = register.info_payload.clone();
        row.address = register.address.clone();
        row.version = register.version.clone();
        row.capabilities = register.capabilities.clone();
        row.boot_id = register.boot_id.clone();
        row.total = total.to_wire();
        row.resource_version_uuid = register.resource_version_uuid.clone();
        row.disconnected_at_ns = None;
        if let Some(principal) = &registration.principal {
            row.principal = principal.as_str().to_owned();
        }
        row
    }

    /// Binds the link: the agent is told its id, totals and pending commands, and
    /// offered.
    fn bind(
        &mut self,
        agent_id: &AgentId,
        registration: &Registration,
        total: Resources,
        again: bool,
    ) {
        let total = self.agents.kind(total);
        let link = Link {
            connection: Some(registration.connection),
            seen: true,
            unanswered: 0,
            host: Arc::new(Host::from_payload(&registration.register.info_payload)),
            address: registration.address.clone(),
            capabilities: registration.capabilities,
            total,
            oversubscribed: None,
        };
        self.agents.put_attached(
            agent_id,
            registration.connection,
            link,
            self.now,
            self.config.agent_ping_timeout,
        );
        self.answer_registration(agent_id, again);
        self.offer_agent(agent_id);
        self.view_agent(agent_id);
    }

    /// The agent's id, totals, pending commands, and a first ping.
    pub(crate) fn answer_registration(&mut self, agent_id: &AgentId, again: bool) {
        let total_ping_timeout = self.config.total_ping_timeout();
        let total = self
            .state
            .agent(agent_id)
            .map(|row| row.total())
            .unwrap_or_default();
        self.send_agent(
            agent_id,
            ToAgent::Registered(link::Registered {
                agent_id: agent_id.as_str().to_owned(),
                total_ping_timeout_ns: u64::try_from(total_ping_timeout.as_nanos())
                    .unwrap_or(u64::MAX),
                total,
                reregistered: again,
            }),
        );
        self.send_pending(agent_id);
        self.send_agent(agent_id, ToAgent::Ping(link::Ping { connected: true }));
    }

    /// Every command that the agent has not confirmed, in order.
    pub(crate) fn send_pending(&mut self, agent_id: &AgentId) {
        let pending = self.state.pending_commands(agent_id);
        let pending: Vec<_> = pending.map(|it| it.decode()).collect();
        for command in pending {
            self.send_agent(agent_id, ToAgent::Command(command));
        }
    }
}

/// The totals after a re-registration: the log's, moved by what the operator changed in
/// the agent's configuration. What is reserved or a volume cannot be configured away.
fn total_after(row: &Agent, registration: &Registration) -> Result<Resources, Refusal> {
    let mut total = Resources::from_wire(&row.total())
        .map_err(|error| Refusal::retry(format!("totals of the agent's row: {error}")))?;
    let before = AgentInfo::from_payload(row.info_payload.clone()).resources;
    let after = &registration.info.resources;
    if before.is_equivalent(after) {
        return Ok(total);
    }
    let removed = before.difference(after);
    if !total.try_sub(&removed) {
        return Err(Refusal::shutdown(format!(
            "the agent's resources shrank by {removed}, of which some are reserved or volumes: {total}"
        )));
    }
    total.add(&after.difference(&before));
    check_pieces(&total).map_err(Refusal::shutdown)?;
    Ok(total)
}

/// Something of the row is to be replaced.
fn differs(row: &Agent, registration: &Registration, total: &Resources) -> bool {
    let register = &registration.register;
    row.info_payload != register.info_payload
        || row.address != register.address
        || row.version != register.version
        || *row.capabilities != *register.capabilities
        || row.boot_id != register.boot_id
        || row.resource_version_uuid != register.resource_version_uuid
        || row.state() != log::AgentState::Admitted
        || !row.resources().is_equivalent(total)
}
