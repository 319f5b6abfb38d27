//! The row of an agent: `tepui.log.v1.Agent`, whose resources stay encoded.
//!
//! Decoded, four of them take 1.1 KB instead of some 100 bytes, and a row is copied whenever its agent is given a command
//! while readers share it. They are read when it attaches, and by people.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use prost::{Message, encoding};
use tepui_model::{log, resources::Resources, wire};

use crate::{
    dirty_tracking::AnyRecord,
    encoded::{FieldSink, repeated_values},
};

/// Number of the field of `tepui.log.v1.Agent` that stays encoded.
const TOTAL_FIELD: u32 = 8;

/// An agent; see the module's documentation. Fields and methods mean what those of `tepui.log.v1.Agent` do.
#[derive(Clone, PartialEq)]
pub struct AgentRecord {
    /// What masters call it.
    pub agent_id: String,
    /// Number of `tepui.log.v1.AgentState`.
    pub state: i32,
    /// `mesos.v1.AgentInfo` as it was sent.
    pub info_payload: Bytes,
    /// `host:port` of its HTTP endpoint.
    pub address: String,
    /// The release of Mesos that it says to be.
    pub version: String,
    /// Names of `mesos.v1.AgentInfo.Capability.Type`.
    pub capabilities: Arc<[String]>,
    /// Another one with each start of its machine.
    pub boot_id: String,
    /// Seconds since the epoch, as are the three below.
    pub wall_registered: f64,
    /// When it last came back.
    pub wall_reregistered: Option<f64>,
    /// While it is unreachable.
    pub wall_unreachable: Option<f64>,
    /// When it was marked gone.
    pub wall_gone: Option<f64>,
    /// Cluster time; none while it is connected.
    pub disconnected_at_ns: Option<u64>,
    /// Nothing of it is offered.
    pub deactivated: bool,
    /// While it is drained.
    pub drain: Option<log::DrainInfo>,
    /// Sequence number of the newest command that was made for it.
    pub last_command: u64,
    /// Of its resources, as it told it.
    pub resource_version_uuid: String,
    /// Who registered it, where agents authenticate.
    pub principal: String,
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
    /// The whole message.
    pub fn decode(&self) -> log::Agent {
        log::Agent::decode(&self.encode_record()[..]).unwrap_or_default()
    }

    /// The default for a number that this release does not know.
    pub fn state(&self) -> log::AgentState {
        log::AgentState::try_from(self.state).unwrap_or_default()
    }

    pub(crate) fn set_state(&mut self, state: log::AgentState) {
        self.state = state.into();
    }

    /// All that it has, with reservations and volumes, decoded anew.
    pub fn total(&self) -> Vec<wire::Resource> {
        let decoded = repeated_values(&self.total, TOTAL_FIELD).map(wire::Resource::decode);
        decoded.filter_map(Result::ok).collect()
    }

    /// The same to reckon with. They were checked before they went into the log.
    pub fn resources(&self) -> Resources {
        Resources::from_wire(&self.total()).unwrap_or_default()
    }

    /// Bytes that are equal only where [`Agent::total`] is: a key for who keeps what he has read of it.
    pub fn total_cache_key(&self) -> &[u8] {
        &self.total
    }

    pub(crate) fn set_total(&mut self, total: &[wire::Resource]) {
        self.total = encode_total(total);
    }
}

/// Every field in the order of the numbers, and none that has its default: as prost does it.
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
        buffer
    }
}

impl fmt::Debug for AgentRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.decode().fmt(f)
    }
}
