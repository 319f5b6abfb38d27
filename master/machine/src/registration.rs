//! Registration of agents: what an agent says of itself is read and examined before anything is
//! done with it, and a refusal names what is wrong.

use prost::Message as _;
use tepui_model::agent::AgentInfo;
use tepui_model::id::Principal;
use tepui_model::link;
use tepui_model::link::master_message::Kind as ToAgent;
use tepui_model::resources::Resources;
use tepui_model::wire;

use crate::agent_messages::unissued_command_message;
use crate::agent_table::{AgentAddr, AgentFeatures};
use crate::counters::Counter;
use crate::input::ConnectionId;
use crate::machine::Machine;
use crate::output::{Destination, ResponseStatus};

/// Commands of an agent that a log which has forgotten it believes to be given: it counts on from there.
const MAX_COMMANDS_DONE: u64 = 1 << 48;

/// Why a registration is refused.
#[derive(Debug)]
pub(crate) struct RegistrationRejection {
    message: String,
    /// For good: the agent ends.
    shutdown: bool,
}

impl RegistrationRejection {
    pub(crate) fn retry(message: impl Into<String>) -> RegistrationRejection {
        RegistrationRejection {
            message: message.into(),
            shutdown: false,
        }
    }

    pub(crate) fn shutdown(message: impl Into<String>) -> RegistrationRejection {
        RegistrationRejection {
            message: message.into(),
            shutdown: true,
        }
    }
}

/// A registration that was read and found well-formed.
pub(crate) struct ValidatedRegistration {
    pub(crate) connection: ConnectionId,
    /// Who authenticated, where agents do.
    pub(crate) principal: Option<Principal>,
    pub(crate) register: link::Register,
    pub(crate) info: AgentInfo,
    pub(crate) address: AgentAddr,
    pub(crate) capabilities: AgentFeatures,
    /// What the agent has on disk.
    pub(crate) total: Resources,
}

impl Machine {
    pub(crate) fn handle_registration(
        &mut self,
        connection: ConnectionId,
        principal: Option<Principal>,
        register: link::Register,
    ) {
        if !self.is_current_or_unset_term(register.term) {
            return;
        }
        if register.term == 0 && self.may_be_stale(&register) {
            self.send_on_agent_link(connection, ToAgent::RegisterAgain(link::RegisterAgain {}));
            return;
        }
        self.counters.increment(if register.agent_id.is_empty() {
            Counter::MessagesRegisterSlave
        } else {
            Counter::MessagesReregisterSlave
        });
        if let Some(bound) = self.agents.find_by_connection(connection).cloned()
            && (register.agent_id.is_empty() || register.agent_id == bound.as_str())
        {
            // It got impatient, or lost track of its link: the answer comes again.
            self.send_registered(&bound, true);
            return;
        }
        let attached = self
            .validate_registration(connection, principal.as_ref(), register)
            .and_then(|registration| self.admit_agent(registration));
        if let Err(rejection) = attached {
            self.reject_agent(connection, &rejection);
        }
    }

    pub(crate) fn reject_agent(
        &mut self,
        connection: ConnectionId,
        rejection: &RegistrationRejection,
    ) {
        self.send_on_agent_link(
            connection,
            ToAgent::Refused(link::Refused {
                message: rejection.message.clone(),
                shutdown: rejection.shutdown,
            }),
        );
        // A link that is bound already stays so: this was a second registration on it.
        if self.agents.find_by_connection(connection).is_none() {
            self.close_connection(
                Destination::Agent(connection),
                ResponseStatus::BadRequest,
                &rejection.message,
            );
        }
    }

    /// Nobody knows how long a registration that answers no invitation was under way: one that
    /// waited on a link to a follower would tell of a past without the tasks of today. Only of
    /// an agent that the log does not know there is no other past.
    fn may_be_stale(&self, register: &link::Register) -> bool {
        let address = AgentAddr::parse(&register.address);
        !register.agent_id.is_empty()
            || address.is_some_and(|it| self.agents.find_by_address(&it).is_some())
    }

    fn validate_registration(
        &self,
        connection: ConnectionId,
        principal: Option<&Principal>,
        register: link::Register,
    ) -> Result<ValidatedRegistration, RegistrationRejection> {
        if self.agents.find_by_connection(connection).is_some() {
            return Err(RegistrationRejection::retry(
                "another agent is already registered on this connection: each agent needs its own",
            ));
        }
        let info = wire::AgentInfo::decode(register.info_payload.clone()).map_err(|error| {
            RegistrationRejection::retry(format!("info_payload is not a valid AgentInfo: {error}"))
        })?;
        let info = AgentInfo::from_wire(info, Some(register.info_payload.clone()));
        info.validate()
            .map_err(|error| RegistrationRejection::retry(error.to_string()))?;
        let address = AgentAddr::parse(&register.address).ok_or_else(|| {
            RegistrationRejection::retry(format!(
                "address is '{}': expected ip:port",
                register.address
            ))
        })?;
        if !register.principal.is_empty()
            && principal.is_some_and(|principal| principal.as_str() != register.principal)
        {
            return Err(RegistrationRejection::retry(
                "the principal in the registration differs from the authenticated principal",
            ));
        }
        if register.commands_done > MAX_COMMANDS_DONE {
            return Err(RegistrationRejection::retry(unissued_command_message(
                register.commands_done,
            )));
        }
        self.validate_version(&register.version)?;
        self.validate_domain(&info)?;
        self.validate_fence(register.fence.as_ref())?;
        let total = Resources::from_wire(&register.total)
            .map_err(|error| RegistrationRejection::retry(format!("total: {error}")))?;
        if self.is_machine_down(&info.hostname, &address.ip) {
            return Err(RegistrationRejection::shutdown(
                "the machine is down for maintenance",
            ));
        }
        Ok(ValidatedRegistration {
            connection,
            principal: principal.cloned(),
            capabilities: AgentFeatures::from_names(&register.capabilities),
            register,
            info,
            address,
            total,
        })
    }

    /// The minimum is 1.0.0 in Mesos; ours number from 0.1 and only have to be numbers.
    fn validate_version(&self, version: &str) -> Result<(), RegistrationRejection> {
        let release = version.split(['-', '+']).next().unwrap_or_default();
        let numbers: Vec<&str> = release.split('.').collect();
        let valid = (2..=3).contains(&numbers.len())
            && numbers.iter().all(|number| {
                !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
            });
        if valid {
            return Ok(());
        }
        Err(RegistrationRejection::retry(format!(
            "version is '{version}': expected three numbers such as 0.1.0"
        )))
    }

    fn validate_domain(&self, info: &AgentInfo) -> Result<(), RegistrationRejection> {
        let master_has_domain = self.config.master_info.domain.is_some();
        if info.domain.is_some() && !master_has_domain {
            return Err(RegistrationRejection::retry(
                "the agent has a fault domain, but the master has none",
            ));
        }
        if info.domain.is_none() && self.config.require_agent_domain {
            return Err(RegistrationRejection::retry(
                "the agent has no fault domain, but --require_agent_domain is set",
            ));
        }
        Ok(())
    }

    fn validate_fence(&self, fence: Option<&link::Fence>) -> Result<(), RegistrationRejection> {
        let Some(fence) = fence.filter(|fence| !fence.cluster_id.is_empty()) else {
            return Ok(());
        };
        let cluster = self.state.cluster();
        if fence.cluster_id != cluster.cluster_id {
            return Err(RegistrationRejection::retry(format!(
                "the agent belongs to cluster '{}', but this is cluster '{}': clear the agent's \
                 work directory to move it",
                fence.cluster_id, cluster.cluster_id
            )));
        }
        if (fence.incarnation, fence.term) > (cluster.incarnation, cluster.term) {
            return Err(RegistrationRejection::retry(
                "the agent follows a newer leader",
            ));
        }
        Ok(())
    }
}
