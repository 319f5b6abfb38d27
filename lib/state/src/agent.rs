//! The agent record: a `tepui.log.v1.Agent` whose resources stay encoded.
//!
//! Four resources take 1.1 KB decoded and about 100 bytes encoded, and a record that readers share
//! is copied whenever the agent is sent a command. The resources are read only when the agent
//! connects, and for operators.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use prost::{Message, encoding};
use tepui_model::{resources::Resources, wire};
use tepui_protocol::log;

use crate::{
    dirty_tracking::AnyRecord,
    encoded::{FieldSink, repeated_values},
};

/// Field number of `total` in `tepui.log.v1.Agent`, the field that stays encoded.
const TOTAL_FIELD: u32 = 8;

/// The `state` of a `tepui.log.v1.DrainInfo` during a graceful drain. It extends Mesos'
/// `DrainState`, whose clients see DRAINING instead.
pub const GRACEFUL_DRAIN: i32 = 100;

/// The replicated record of an agent. Its fields and methods mirror those of `tepui.log.v1.Agent`.
#[derive(Clone, PartialEq)]
pub struct AgentRecord {
    /// The id assigned by the master.
    pub agent_id: String,
    /// The numeric value of a `tepui.log.v1.AgentState`.
    pub state: i32,
    /// The encoded `mesos.v1.AgentInfo`, as the agent sent it.
    pub info_payload: Bytes,
    /// `host:port` of the agent's HTTP endpoint.
    pub address: String,
    /// The Mesos version that the agent reports.
    pub version: String,
    /// Names of the agent's `mesos.v1.AgentInfo.Capability.Type` values.
    pub capabilities: Arc<[String]>,
    /// Changes with every reboot of the agent's host.
    pub boot_id: String,
    /// When the agent registered, in seconds since the Unix epoch, like all `wall_` fields.
    pub wall_registered: f64,
    /// When the agent last reregistered.
    pub wall_reregistered: Option<f64>,
    /// When the agent was marked unreachable; cleared when it reconnects.
    pub wall_unreachable: Option<f64>,
    /// When the agent was marked gone.
    pub wall_gone: Option<f64>,
    /// The cluster time at which the agent disconnected; `None` while it is connected.
    pub disconnected_at_ns: Option<u64>,
    /// Whether the agent's resources are withheld from offers.
    pub deactivated: bool,
    /// The drain state, if the agent is draining or drained.
    pub drain: Option<log::DrainInfo>,
    /// Sequence number of the newest command issued for the agent.
    pub last_command: u64,
    /// The version of the agent's resources, as it reported it.
    pub resource_version_uuid: String,
    /// The principal that registered the agent, if agent authentication is enabled.
    pub principal: String,
    /// Set on a gone agent that no operator has given up.
    pub absence: Option<log::Absence>,
    /// Whether the cluster was restored or recovered, and the agent has not registered since.
    pub is_awaited: bool,
    total: Arc<[u8]>,
}

impl From<&log::Agent> for AgentRecord {
    fn from(agent: &log::Agent) -> AgentRecord {
        AgentRecord {
            agent_id: agent.agent_id.clone(),
            state: agent.state,
            info_payload: agent.info_payload.clone(),
            address: agent.address.clone(),
            version: agent.version.clone(),
            boot_id: agent.boot_id.clone(),
            wall_registered: agent.wall_registered,
            wall_reregistered: agent.wall_reregistered,
            wall_unreachable: agent.wall_unreachable,
            wall_gone: agent.wall_gone,
            disconnected_at_ns: agent.disconnected_at_ns,
            deactivated: agent.deactivated,
            drain: agent.drain,
            last_command: agent.last_command,
            resource_version_uuid: agent.resource_version_uuid.clone(),
            principal: agent.principal.clone(),
            absence: agent.absence,
            is_awaited: agent.is_awaited,
            capabilities: agent.capabilities[..].into(),
            total: encode_total(&agent.total),
        }
    }
}

fn encode_total(total: &[wire::Resource]) -> Arc<[u8]> {
    let mut bytes = Vec::new();
    encoding::message::encode_repeated(TOTAL_FIELD, total, &mut bytes);
    bytes.into()
}

impl AgentRecord {
    /// Decodes the full protobuf message.
    pub fn decode(&self) -> log::Agent {
        log::Agent::decode(&self.encode_record()[..]).unwrap_or_default()
    }

    /// Returns the agent's state, or the default state if this release does not know the value.
    pub fn state(&self) -> log::AgentState {
        log::AgentState::try_from(self.state).unwrap_or_default()
    }

    /// Returns whether an operator has declared that the agent and its volumes will not return.
    pub fn is_given_up(&self) -> bool {
        self.state() == log::AgentState::Gone && self.absence.is_none()
    }

    /// Says why the agent takes no tasks, as in "node3, which is drained".
    pub fn unavailability(&self) -> Option<&'static str> {
        use log::absence::Reason;
        Some(
            match (self.state(), self.absence.map(|absence| absence.reason())) {
                (_, Some(Reason::Maintenance)) => "was shut down for maintenance",
                (_, Some(Reason::Replaced)) => "was replaced by an agent without its disk",
                (_, Some(Reason::HostRemoved)) => "was removed from the cluster",
                (_, Some(Reason::Left | Reason::Unknown)) => "has left the cluster",
                (log::AgentState::Gone, _) => "was marked gone",
                (log::AgentState::Unreachable, _) => "is unreachable",
                _ if self.disconnected_at_ns.is_some() => "is disconnected",
                _ if self.is_draining() => "is draining",
                _ if self.drain.is_some() => "is drained",
                _ if self.deactivated => "is deactivated",
                _ => return None,
            },
        )
    }

    /// Returns the deadline of the graceful drain in progress, in seconds since the Unix epoch.
    pub fn drain_deadline(&self) -> Option<f64> {
        self.drain
            .filter(|it| it.state == GRACEFUL_DRAIN)?
            .wall_began
    }

    /// Returns whether a drain of either kind is in progress.
    pub fn is_draining(&self) -> bool {
        self.drain
            .is_some_and(|it| it.state != wire::DrainState::Drained as i32)
    }

    pub(crate) fn set_state(&mut self, state: log::AgentState) {
        self.state = state.into();
    }

    /// Returns the agent's total resources, including reservations and volumes. Decodes them on
    /// every call.
    pub fn total(&self) -> Vec<wire::Resource> {
        let decoded = repeated_values(&self.total, TOTAL_FIELD).map(wire::Resource::decode);
        decoded.filter_map(Result::ok).collect()
    }

    /// Returns the total resources in the form used for arithmetic. They were validated before they
    /// entered the log.
    pub fn resources(&self) -> Resources {
        Resources::from_wire(&self.total()).unwrap_or_default()
    }

    /// Returns a cache key for the decoded resources: equal keys imply equal
    /// [`AgentRecord::total`].
    pub fn total_cache_key(&self) -> &[u8] {
        &self.total
    }

    pub(crate) fn set_total(&mut self, total: &[wire::Resource]) {
        self.total = encode_total(total);
    }
}

/// Encodes exactly as prost does: fields in numeric order, with default values omitted.
impl AnyRecord for AgentRecord {
    fn encode_record(&self) -> Vec<u8> {
        let mut buffer = Vec::with_capacity(256 + self.info_payload.len() + self.total.len());
        let put_time = |number, put_time: Option<f64>, buffer: &mut Vec<u8>| {
            put_time
                .into_iter()
                .for_each(|it| buffer.put_double(number, it));
        };
        buffer.put_bytes(1, self.agent_id.as_bytes());
        buffer.put_nonzero(2, self.state as u64);
        buffer.put_bytes(3, &self.info_payload);
        buffer.put_bytes(4, self.address.as_bytes());
        buffer.put_bytes(5, self.version.as_bytes());
        encoding::string::encode_repeated(6, &self.capabilities, &mut buffer);
        buffer.put_bytes(7, self.boot_id.as_bytes());
        buffer.put_encoded(&self.total);
        put_time(
            9,
            Some(self.wall_registered).filter(|it| *it != 0.0),
            &mut buffer,
        );
        put_time(10, self.wall_reregistered, &mut buffer);
        if let Some(disconnected_at_ns) = self.disconnected_at_ns {
            buffer.put_varint(11, disconnected_at_ns);
        }
        put_time(12, self.wall_unreachable, &mut buffer);
        put_time(13, self.wall_gone, &mut buffer);
        buffer.put_nonzero(14, self.deactivated.into());
        if let Some(drain) = &self.drain {
            encoding::message::encode(15, drain, &mut buffer);
        }
        buffer.put_nonzero(17, self.last_command);
        buffer.put_bytes(18, self.resource_version_uuid.as_bytes());
        buffer.put_bytes(19, self.principal.as_bytes());
        if let Some(absence) = &self.absence {
            encoding::message::encode(20, absence, &mut buffer);
        }
        buffer.put_nonzero(21, self.is_awaited.into());
        buffer
    }
}

impl fmt::Debug for AgentRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.decode().fmt(f)
    }
}
