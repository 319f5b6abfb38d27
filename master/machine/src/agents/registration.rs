//! Agent registration: parses and validates an agent's message before acting on it. A rejection
//! states the reason.

use prost::Message as _;
use tepui_model::agent::AgentInfo;
use tepui_model::id::Principal;
use tepui_model::resources::Resources;
use tepui_model::truncate::{MAX_NAME, truncate_str};
use tepui_model::wire;
use tepui_protocol::link;
use tepui_protocol::link::master_message::Kind as ToAgent;

use crate::agents::agent_messages::unissued_command_message;
use crate::agents::agent_table::{AgentAddr, AgentFeatures};
use crate::counters::Counter;
use crate::input::ConnectionId;
use crate::machine::Machine;
use crate::output::{Destination, ResponseStatus};

/// Largest `commands_done` accepted from an agent. If the log has no record of the agent, command
/// numbering continues from the reported value.
const MAX_COMMANDS_DONE: u64 = 1 << 48;

/// The reason why a registration is rejected.
#[derive(Debug)]
pub(crate) struct RegistrationRejection {
    message: String,
    /// The rejection is permanent, and the agent must shut down.
    shutdown: bool,
    is_gone: bool,
}

impl RegistrationRejection {
    pub(crate) fn retry(message: impl Into<String>) -> RegistrationRejection {
        RegistrationRejection {
            message: message.into(),
            shutdown: false,
            is_gone: false,
        }
    }

    pub(crate) fn shutdown(message: impl Into<String>) -> RegistrationRejection {
        RegistrationRejection {
            message: message.into(),
            shutdown: true,
            is_gone: false,
        }
    }

    /// Agents of link version 0 recognize it by its wording.
    pub(crate) fn gone() -> RegistrationRejection {
        RegistrationRejection {
            is_gone: true,
            ..RegistrationRejection::shutdown("the agent was marked gone")
        }
    }
}

/// A parsed and validated registration.
pub(crate) struct ValidatedRegistration {
    pub(crate) connection: ConnectionId,
    /// The authenticated principal, if agents authenticate.
    pub(crate) principal: Option<Principal>,
    pub(crate) register: link::Register,
    pub(crate) info: AgentInfo,
    pub(crate) address: AgentAddr,
    pub(crate) capabilities: AgentFeatures,
    /// The total resources that the agent has checkpointed.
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
            // The agent timed out or lost track of its link and retried: repeat the response.
            self.send_registered(&bound, true);
            return;
        }
        // Also if it is refused, as during maintenance.
        if register.agent_id.is_empty()
            && !self.absences.links.contains_key(&connection)
            && let Some(address) = AgentAddr::parse(&register.address)
        {
            self.confirm_tasks_stopped_at(&address);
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
                is_gone: rejection.is_gone,
            }),
        );
        // If the link already belongs to an agent, this was a second registration on it, and the
        // link stays open.
        if self.agents.find_by_connection(connection).is_none() {
            self.close_connection(
                Destination::Agent(connection),
                ResponseStatus::BadRequest,
                &rejection.message,
            );
        }
    }

    /// Returns whether a registration that names no term may be stale.
    ///
    /// Its age is unknown: it may have waited on a link to a follower, and would then lack the
    /// tasks launched since. Only a registration from an agent unknown to the log cannot be stale.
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
            && let Some(principal) = principal
            && principal.as_str() != register.principal
        {
            return Err(RegistrationRejection::retry(format!(
                "the principal in the registration differs from the authenticated principal: \
                 '{}' is not '{}'",
                truncate_str(&register.principal, MAX_NAME),
                principal.as_str()
            )));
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

    /// Checks that the version is numeric. Mesos requires at least 1.0.0, but Tepui versions start
    /// at 0.1, so there is no minimum.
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
