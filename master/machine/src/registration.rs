//! Registration of agents: what an agent says of itself is read and examined before anything is
//! done with it, and a refusal names what is wrong.

use prost::Message as _;
use tepui_model::agent::AgentInfo;
use tepui_model::id::Principal;
use tepui_model::link;
use tepui_model::link::master_message::Kind as ToAgent;
use tepui_model::resources::Resources;
use tepui_model::wire;

use crate::agent_table::{Address, Capabilities};
use crate::counters::Counter;
use crate::agent_messages::unordered;
use crate::input::ConnectionId;
use crate::machine::Machine;
use crate::output::{Destination, Status};

/// Commands of an agent that a log which has forgotten it believes to be given: it counts on from there.
const MAX_COMMANDS: u64 = 1 << 48;

/// Why a registration is refused.
#[derive(Debug)]
pub(crate) struct Refusal {
    message: String,
    /// For good: the agent ends.
    shutdown: bool,
}

impl Refusal {
    pub(crate) fn retry(message: impl Into<String>) -> Refusal {
        Refusal {
            message: message.into(),
            shutdown: false,
        }
    }

    pub(crate) fn shutdown(message: impl Into<String>) -> Refusal {
        Refusal {
            message: message.into(),
            shutdown: true,
        }
    }
}

/// A registration that was read and found well-formed.
pub(crate) struct Registration {
    pub(crate) connection: ConnectionId,
    /// Who authenticated, where agents do.
    pub(crate) principal: Option<Principal>,
    pub(crate) register: link::Register,
    pub(crate) info: AgentInfo,
    pub(crate) address: Address,
    pub(crate) capabilities: Capabilities,
    /// What the agent has on disk.
    pub(crate) total: Resources,
}

impl Machine {
    pub(crate) fn register(
        &mut self,
        connection: ConnectionId,
        principal: Option<Principal>,
        register: link::Register,
    ) {
        if !self.is_invited(register.term) {
            return;
        }
        if register.term == 0 && self.may_be_outdated(&register) {
            self.send_link(connection, ToAgent::RegisterAgain(link::RegisterAgain {}));
            return;
        }
        self.counters.add(if register.agent_id.is_empty() {
            Counter::MessagesRegisterSlave
        } else {
            Counter::MessagesReregisterSlave
        });
        if let Some(bound) = self.agents.of_connection(connection).cloned()
            && (register.agent_id.is_empty() || register.agent_id == bound.as_str())
        {
            // It got impatient, or lost track of its link: the answer comes again.
            self.answer_registration(&bound, true);
            return;
        }
        let attached = self
            .read_registration(connection, principal.as_ref(), register)
            .and_then(|registration| self.attach(registration));
        if let Err(refusal) = attached {
            self.refuse_agent(connection, &refusal);
        }
    }

    pub(crate) fn refuse_agent(&mut self, connection: ConnectionId, refusal: &Refusal) {
        self.send_link(
            connection,
            ToAgent::Refused(link::Refused {
                message: refusal.message.clone(),
                shutdown: refusal.shutdown,
            }),
        );
        // A link that is bound already stays so: this was a second registration on it.
        if self.agents.of_connection(connection).is_none() {
            self.close(
                Destination::Agent(connection),
                Status::BadRequest,
                &refusal.message,
            );
        }
    }

    /// Nobody knows how long a registration that answers no invitation was under way: one that
    /// waited on a link to a follower would tell of a past without the tasks of today. Only of
    /// an agent that the log does not know there is no other past.
    fn may_be_outdated(&self, register: &link::Register) -> bool {
        let address = Address::parse(&register.address);
        !register.agent_id.is_empty()
            || address.is_some_and(|it| self.agents.at_address(&it).is_some())
    }

    fn read_registration(
        &self,
        connection: ConnectionId,
        principal: Option<&Principal>,
        register: link::Register,
    ) -> Result<Registration, Refusal> {
        if self.agents.of_connection(connection).is_some() {
            return Err(Refusal::retry(
                "another agent is registered on this link: open one for each",
            ));
        }
        let info = wire::AgentInfo::decode(register.info_payload.clone())
            .map_err(|error| Refusal::retry(format!("info_payload is no AgentInfo: {error}")))?;
        let info = AgentInfo::from_wire(info, Some(register.info_payload.clone()));
        info.validate()
            .map_err(|error| Refusal::retry(error.to_string()))?;
        let address = Address::parse(&register.address).ok_or_else(|| {
            Refusal::retry(format!(
                "address is '{}': expected ip:port",
                register.address
            ))
        })?;
        if !register.principal.is_empty()
            && principal.is_some_and(|principal| principal.as_str() != register.principal)
        {
            return Err(Refusal::retry(
                "principal differs from the one that authenticated",
            ));
        }
        if register.commands_done > MAX_COMMANDS {
            return Err(Refusal::retry(unordered(register.commands_done)));
        }
        self.check_version(&register.version)?;
        self.check_domain(&info)?;
        self.check_fence(register.fence.as_ref())?;
        let total = Resources::from_wire(&register.total)
            .map_err(|error| Refusal::retry(format!("total: {error}")))?;
        if self.is_machine_down(&info.hostname, &address.ip) {
            return Err(Refusal::shutdown("the machine is down for maintenance"));
        }
        Ok(Registration {
            connection,
            principal: principal.cloned(),
            capabilities: Capabilities::from_names(&register.capabilities),
            register,
            info,
            address,
            total,
        })
    }

    /// The minimum is 1.0.0 in Mesos; ours number from 0.1 and only have to be numbers.
    fn check_version(&self, version: &str) -> Result<(), Refusal> {
        let release = version.split(['-', '+']).next().unwrap_or_default();
        let numbers: Vec<&str> = release.split('.').collect();
        let valid = (2..=3).contains(&numbers.len())
            && numbers.iter().all(|number| {
                !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
            });
        if valid {
            return Ok(());
        }
        Err(Refusal::retry(format!(
            "version is '{version}': expected three numbers such as 0.1.0"
        )))
    }

    fn check_domain(&self, info: &AgentInfo) -> Result<(), Refusal> {
        let master_has = self.config.master_info.domain.is_some();
        if info.domain.is_some() && !master_has {
            return Err(Refusal::retry(
                "the agent has a domain and the master has none",
            ));
        }
        if info.domain.is_none() && self.config.require_agent_domain {
            return Err(Refusal::retry(
                "the agent has no domain and --require_agent_domain is set",
            ));
        }
        Ok(())
    }

    fn check_fence(&self, fence: Option<&link::Fence>) -> Result<(), Refusal> {
        let Some(fence) = fence.filter(|fence| !fence.cluster_id.is_empty()) else {
            return Ok(());
        };
        let cluster = self.state.cluster();
        if fence.cluster_id != cluster.cluster_id {
            return Err(Refusal::retry(format!(
                "the agent belongs to cluster '{}' and this is '{}': clear its work directory to move it",
                fence.cluster_id, cluster.cluster_id
            )));
        }
        if (fence.incarnation, fence.term) > (cluster.incarnation, cluster.term) {
            return Err(Refusal::retry("the agent obeys a newer leader"));
        }
        Ok(())
    }
}
