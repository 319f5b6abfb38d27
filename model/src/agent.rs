//! Agents: what they say of themselves, and which changes of it keep their id.

use crate::{
    AgentId, Resources,
    attribute::{Attribute, AttributeValue, Attributes},
    payload, resources, wire,
};
use bytes::Bytes;
use prost::Message;
use std::{fmt, sync::Arc};

/// A capability of an agent.
pub type Capability = wire::agent_info::capability::Type;

/// The capabilities of an agent.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AgentCapabilities(u32);

impl AgentCapabilities {
    /// Everything that this version knows.
    pub fn all() -> AgentCapabilities {
        // Zero is UNKNOWN.
        (1..32)
            .filter_map(|it| Capability::try_from(it).ok())
            .collect()
    }

    /// Whether the agent has it.
    pub fn is(self, capability: Capability) -> bool {
        self.0 & 1 << (capability as i32) != 0
    }

    /// The same with one more.
    #[must_use]
    pub fn with(self, capability: Capability) -> AgentCapabilities {
        AgentCapabilities(self.0 | 1 << (capability as i32))
    }

    /// The same with one less.
    #[must_use]
    pub fn without(self, capability: Capability) -> AgentCapabilities {
        AgentCapabilities(self.0 & !(1 << (capability as i32)))
    }

    /// All it has, in the order of their numbers.
    pub fn iter(self) -> impl Iterator<Item = Capability> {
        (0..32)
            .filter_map(|it| Capability::try_from(it).ok())
            .filter(move |it| self.is(*it))
    }

    /// From their names on the wire; names that are not known are left out.
    pub fn from_names<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> AgentCapabilities {
        names
            .into_iter()
            .filter_map(|it| Capability::from_str_name(it.as_ref()))
            .collect()
    }

    /// Their names on the wire.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        self.iter().map(|it| it.as_str_name())
    }
}

impl FromIterator<Capability> for AgentCapabilities {
    fn from_iter<I: IntoIterator<Item = Capability>>(capabilities: I) -> AgentCapabilities {
        capabilities
            .into_iter()
            .fold(Default::default(), |set, it| set.with(it))
    }
}

impl fmt::Debug for AgentCapabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// Where a machine stands.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FaultDomain {
    /// The region; frameworks without REGION_AWARE get only agents of the master's.
    pub region: Arc<str>,
    /// The zone in the region.
    pub zone: Arc<str>,
}

impl FaultDomain {
    /// From the message of the wire; none when it holds no fault domain.
    pub fn from_wire(domain: &wire::DomainInfo) -> Option<FaultDomain> {
        let domain = domain.fault_domain.as_ref()?;
        Some(FaultDomain {
            region: domain.region.name.as_str().into(),
            zone: domain.zone.name.as_str().into(),
        })
    }

    /// The message of the wire.
    pub fn to_wire(&self) -> wire::DomainInfo {
        use wire::domain_info::{
            FaultDomain as Wire, fault_domain::RegionInfo, fault_domain::ZoneInfo,
        };
        wire::DomainInfo {
            fault_domain: Some(Wire {
                region: RegionInfo {
                    name: self.region.as_ref().to_owned(),
                },
                zone: ZoneInfo {
                    name: self.zone.as_ref().to_owned(),
                },
            }),
        }
    }
}

/// What offers say of an agent's host. Read without the rest of the agent's description, of
/// which there are as many as agents at the birth of a machine.
#[derive(Clone, Debug, PartialEq)]
pub struct Host {
    /// The name of the host.
    pub hostname: Arc<str>,
    /// What its operator says of it.
    pub attributes: Attributes,
    /// Where it stands.
    pub domain: Option<FaultDomain>,
}

/// The fields of `mesos.v1.AgentInfo` that [`Host`] is made of.
#[derive(Clone, PartialEq, Message)]
struct HostFields {
    #[prost(string, tag = "1")]
    hostname: String,
    #[prost(message, repeated, tag = "5")]
    attributes: Vec<wire::Attribute>,
    #[prost(message, optional, tag = "10")]
    domain: Option<wire::DomainInfo>,
}

impl Host {
    /// Reads the payload of an [`AgentInfo`]; what cannot be read is empty, as there.
    pub fn from_payload(payload: &Bytes) -> Host {
        let fields = HostFields::decode(payload.clone()).unwrap_or_default();
        Host {
            hostname: fields.hostname.into(),
            attributes: Attributes::from_wire(&fields.attributes).unwrap_or_default(),
            domain: fields.domain.as_ref().and_then(FaultDomain::from_wire),
        }
    }
}

/// Bytes of a host's name: what names may have.
const MAX_HOSTNAME_BYTES: usize = 255;
/// Bytes of all attributes together.
const MAX_ATTRIBUTES_BYTES: usize = 64 << 10;

/// What an agent says of itself. Reading it never fails; [`AgentInfo::validate`] says what is
/// wrong about it.
#[derive(Clone, Debug, PartialEq)]
pub struct AgentInfo {
    /// Its id, if it has one already.
    pub id: Option<AgentId>,
    /// The name of its host.
    pub hostname: String,
    /// The port of its HTTP endpoint.
    pub port: u16,
    /// What its operator says of it.
    pub attributes: Attributes,
    /// Where it stands.
    pub domain: Option<FaultDomain>,
    /// What it was started with: neither dynamic reservations nor volumes.
    pub resources: Resources,
    /// What cannot be read of resources and attributes, which are empty then.
    pub fault: Option<resources::Error>,
    /// `mesos.v1.AgentInfo` as it came.
    pub payload: Bytes,
    /// The same, decoded.
    pub wire: Arc<wire::AgentInfo>,
}

impl AgentInfo {
    /// Reads the message; `raw` is what it was decoded from, if it came as protobuf.
    pub fn from_wire(info: wire::AgentInfo, raw: Option<Bytes>) -> AgentInfo {
        let payload = payload::or_encoded(raw, &info);
        let (resources, resources_error) = value_and_error(Resources::from_wire(&info.resources));
        let (attributes, attributes_error) =
            value_and_error(Attributes::from_wire(&info.attributes));
        let id = info.id.as_ref().filter(|it| !it.value.is_empty());
        AgentInfo {
            id: id.map(AgentId::from_wire),
            hostname: info.hostname.clone(),
            port: u16::try_from(info.port()).unwrap_or_default(),
            attributes,
            domain: info.domain.as_ref().and_then(FaultDomain::from_wire),
            resources,
            fault: resources_error.or(attributes_error),
            payload,
            wire: Arc::new(info),
        }
    }

    /// Reads what was kept. Bytes that are not such a message read as an empty one; none are kept
    /// that were not decoded before.
    pub fn from_payload(payload: Bytes) -> AgentInfo {
        let info = wire::AgentInfo::decode(payload.clone()).unwrap_or_default();
        AgentInfo::from_wire(info, Some(payload))
    }

    /// The message of the wire.
    pub fn to_wire(&self) -> wire::AgentInfo {
        (*self.wire).clone()
    }

    /// The same with an id.
    #[must_use]
    pub fn with_id(&self, id: &AgentId) -> AgentInfo {
        if self.id.as_ref() == Some(id) {
            return self.clone();
        }
        let patch = AgentInfoPatch {
            id: Some(payload::IdMessage {
                value: id.as_str().to_owned(),
            }),
        };
        AgentInfo::from_payload(payload::patched(&self.payload, &patch))
    }

    /// Whether resources and attributes can be read, and the resources are such as an agent is
    /// started with: neither dynamically reserved, nor persistent volumes, nor allocated, with
    /// whole gpus.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn validate(&self) -> Result<(), InvalidAgentInfo> {
        if let Some(fault) = &self.fault {
            return Err(InvalidAgentInfo::Unreadable(fault.clone()));
        }
        let attributes = self.wire.attributes.iter().map(Message::encoded_len);
        for (field, bytes, max_bytes) in [
            ("hostname", self.hostname.len(), MAX_HOSTNAME_BYTES),
            ("attributes", attributes.sum(), MAX_ATTRIBUTES_BYTES),
        ] {
            if bytes > max_bytes {
                return Err(InvalidAgentInfo::Long {
                    field,
                    bytes,
                    most: max_bytes,
                });
            }
        }
        for it in self.resources.iter() {
            let fault = if it.reservations.iter().any(|it| it.is_dynamic()) {
                "is dynamically reserved; only static reservations are allowed at agent startup"
            } else if it.is_persistent_volume() {
                "is a persistent volume; create volumes with a CREATE operation instead"
            } else if it.allocation_role.is_some() {
                "has allocation_info"
            } else if &*it.name == "gpus" && it.amount().is_some_and(|it| !it.is_integral()) {
                "is not a whole number"
            } else {
                continue;
            };
            return Err(InvalidAgentInfo::Resource {
                resource: it.to_string(),
                fault,
            });
        }
        Ok(())
    }

    /// Whether an agent that was known by `self` may go on with its id as `new`
    /// (`--reconfiguration_policy`). The id itself is not compared.
    ///
    /// # Errors
    /// What changed in a way that the policy does not allow.
    pub fn check_reconfiguration(
        &self,
        new: &AgentInfo,
        policy: ReconfigurationPolicy,
    ) -> Result<(), ReconfigurationError> {
        let changed =
            |field, from: &dyn fmt::Display, to: &dyn fmt::Display| ReconfigurationError {
                field,
                from: from.to_string(),
                to: to.to_string(),
                policy,
            };
        if self.hostname != new.hostname {
            return Err(changed("hostname", &self.hostname, &new.hostname));
        }
        if self.port != new.port {
            return Err(changed("port", &self.port, &new.port));
        }
        let additive = policy == ReconfigurationPolicy::Additive;
        let domain_added = additive && self.domain.is_none();
        if self.domain != new.domain && !domain_added {
            let format_domain = |it: &Option<FaultDomain>| match it {
                None => "none".to_owned(),
                Some(it) => format!("{}/{}", it.region, it.zone),
            };
            return Err(changed(
                "domain",
                &format_domain(&self.domain),
                &format_domain(&new.domain),
            ));
        }
        let resources_allowed = match policy {
            ReconfigurationPolicy::Equal => self.resources.is_equivalent(&new.resources),
            ReconfigurationPolicy::Additive => new.resources.contains(&self.resources),
        };
        if !resources_allowed {
            return Err(changed("resources", &self.resources, &new.resources));
        }
        let attributes_allowed = match policy {
            ReconfigurationPolicy::Equal => self.attributes == new.attributes,
            ReconfigurationPolicy::Additive => self
                .attributes
                .iter()
                .all(|it| new.attributes.iter().any(|new| is_additive_change(it, new))),
        };
        if !attributes_allowed {
            return Err(changed("attributes", &self.attributes, &new.attributes));
        }
        Ok(())
    }
}

/// Whether an attribute is the old one or more of it: numbers and texts are equal, ranges and
/// sets hold at least what they held.
fn is_additive_change(old: &Attribute, new: &Attribute) -> bool {
    old.name == new.name
        && match (&old.value, &new.value) {
            (AttributeValue::Ranges(old), AttributeValue::Ranges(new)) => new.contains(old),
            (AttributeValue::Set(old), AttributeValue::Set(new)) => new.contains(old),
            (old, new) => old == new,
        }
}

fn value_and_error<T: Default, E>(result: Result<T, E>) -> (T, Option<E>) {
    match result {
        Ok(it) => (it, None),
        Err(error) => (T::default(), Some(error)),
    }
}

/// The field of `AgentInfo` that the master sets; number as there.
#[derive(Clone, PartialEq, Message)]
struct AgentInfoPatch {
    #[prost(message, optional, tag = "6")]
    id: Option<payload::IdMessage>,
}

/// Why an agent's description is refused.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum InvalidAgentInfo {
    /// Resources or attributes.
    #[error("agent_info: {0}")]
    Unreadable(resources::Error),
    /// A text that goes into every offer, and is kept by who runs something there.
    #[error("agent_info.{field} has {bytes} bytes: expected at most {most}")]
    Long {
        /// The field.
        field: &'static str,
        /// How long it is.
        bytes: usize,
        /// How long it may be.
        most: usize,
    },
    /// A resource that no agent is started with.
    #[error("agent_info.resources: {resource} {fault}")]
    Resource {
        /// The resource.
        resource: String,
        /// What is wrong, as a predicate.
        fault: &'static str,
    },
}

/// What may change while an agent keeps its id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReconfigurationPolicy {
    /// Nothing.
    Equal,
    /// Resources and attributes may be added or grow; a domain may be added.
    Additive,
}

/// A change that the policy does not allow.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{field} changed from \"{from}\" to \"{to}\", which reconfiguration_policy {policy} does not allow"
)]
pub struct ReconfigurationError {
    /// What changed.
    pub field: &'static str,
    /// What it was.
    pub from: String,
    /// What it is.
    pub to: String,
    /// The policy.
    pub policy: ReconfigurationPolicy,
}

impl fmt::Display for ReconfigurationPolicy {
    /// The flag's value.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ReconfigurationPolicy::Equal => "equal",
            ReconfigurationPolicy::Additive => "additive",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(resources: &str, attributes: &str) -> AgentInfo {
        let info = wire::AgentInfo {
            hostname: "h".into(),
            resources: Resources::parse(resources, "*").unwrap().to_wire(),
            attributes: Attributes::parse(attributes).unwrap().to_wire(),
            ..Default::default()
        };
        AgentInfo::from_wire(info, None)
    }

    #[test]
    fn oversized_hostname_and_attributes_are_rejected() {
        let attributes = |length: usize| info("cpus:4", &format!("rack:{}", "r".repeat(length)));
        assert_eq!(attributes(60_000).validate(), Ok(()));
        let error = attributes(70_000).validate().unwrap_err().to_string();
        assert!(error.starts_with("agent_info.attributes has"), "{error}");
        let long_hostname = wire::AgentInfo {
            hostname: "h".repeat(256),
            ..attributes(1).to_wire()
        };
        assert!(
            AgentInfo::from_wire(long_hostname, None)
                .validate()
                .is_err()
        );
    }

    #[test]
    fn reconfiguration_policies_accept_only_permitted_changes() {
        let old = info("cpus:4;ports:[1-10]", "rack:r1;level:1;r:[1-5]");
        // New resources, new attributes, fits equal, fits additive.
        let cases = [
            ("ports:[1-10];cpus:4", "rack:r1;level:1;r:[1-5]", true, true),
            (
                "cpus:5;ports:[1-10]",
                "rack:r1;level:1;r:[1-5]",
                false,
                true,
            ),
            (
                "cpus:4;ports:[1-11];mem:1",
                "rack:r1;level:1;r:[1-6];n:2",
                false,
                true,
            ),
            (
                "cpus:3;ports:[1-10]",
                "rack:r1;level:1;r:[1-5]",
                false,
                false,
            ),
            (
                "cpus:4;ports:[2-10]",
                "rack:r1;level:1;r:[1-5]",
                false,
                false,
            ),
            (
                "cpus:4;ports:[1-10]",
                "rack:r2;level:1;r:[1-5]",
                false,
                false,
            ),
            (
                "cpus:4;ports:[1-10]",
                "rack:r1;level:2;r:[1-5]",
                false,
                false,
            ),
            ("cpus:4;ports:[1-10]", "rack:r1;r:[1-5]", false, false),
            (
                "cpus(a):4;ports:[1-10]",
                "rack:r1;level:1;r:[1-5]",
                false,
                false,
            ),
        ];
        for (resources, attributes, equal, additive) in cases {
            let new = info(resources, attributes);
            let check = |policy| old.check_reconfiguration(&new, policy);
            let case = format!("{resources} {attributes}");
            assert_eq!(check(ReconfigurationPolicy::Equal).is_ok(), equal, "{case}");
            assert_eq!(
                check(ReconfigurationPolicy::Additive).is_ok(),
                additive,
                "{case}"
            );
        }
    }

    #[test]
    fn a_domain_may_be_added_but_not_changed() {
        let with_zone = |zone: &str| {
            let domain = FaultDomain {
                region: "r".into(),
                zone: zone.into(),
            };
            let info = wire::AgentInfo {
                domain: Some(domain.to_wire()),
                ..info("cpus:1", "").to_wire()
            };
            AgentInfo::from_wire(info, None)
        };
        let without_domain = info("cpus:1", "");
        let additive = ReconfigurationPolicy::Additive;
        assert!(
            without_domain
                .check_reconfiguration(&with_zone("a"), additive)
                .is_ok()
        );
        assert!(
            with_zone("a")
                .check_reconfiguration(&with_zone("b"), additive)
                .is_err()
        );
        assert!(
            with_zone("a")
                .check_reconfiguration(&without_domain, additive)
                .is_err()
        );
        let equal = ReconfigurationPolicy::Equal;
        assert!(
            without_domain
                .check_reconfiguration(&with_zone("a"), equal)
                .is_err()
        );
    }

    #[test]
    fn fractional_gpus_and_dynamic_reservations_are_rejected() {
        assert!(info("cpus(a):4;gpus:2", "").validate().is_ok());
        assert!(info("gpus:1.5", "").validate().is_err());
        let mut reserved = Resources::parse("cpus:1", "*").unwrap();
        let reservation = crate::resources::Reservation::dynamic("a".into(), None);
        reserved = reserved.push_reservation(&reservation);
        let info = wire::AgentInfo {
            resources: reserved.to_wire(),
            ..Default::default()
        };
        assert!(AgentInfo::from_wire(info, None).validate().is_err());
    }

    #[test]
    fn capabilities_round_trip_through_names() {
        let all = AgentCapabilities::all();
        assert_eq!(AgentCapabilities::from_names(all.names()), all);
        assert_eq!(all.iter().count(), 8);
        assert!(
            !all.without(Capability::ResizeVolume)
                .is(Capability::ResizeVolume)
        );
    }
}
