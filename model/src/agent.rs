//! Agent descriptions (`AgentInfo`), capabilities and reconfiguration policies.

use crate::{
    AgentId, Resources,
    attribute::{Attribute, AttributeValue, Attributes},
    payload, resources, wire,
};
use bytes::Bytes;
use prost::Message;
use std::{fmt, sync::Arc};

#[doc(hidden)]
pub use crate::deprecated::in_agent::*;

/// An agent capability.
pub type Capability = wire::agent_info::capability::Type;

/// A bit set of agent capabilities.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AgentCapabilities(u32);

impl AgentCapabilities {
    /// Returns all capabilities known to this version.
    pub fn all() -> AgentCapabilities {
        // Zero is UNKNOWN.
        (1..32)
            .filter_map(|it| Capability::try_from(it).ok())
            .collect()
    }

    /// Returns whether the set contains `capability`.
    pub fn is(self, capability: Capability) -> bool {
        self.0 & 1 << (capability as i32) != 0
    }

    /// Returns the set with `capability` added.
    #[must_use]
    pub fn with(self, capability: Capability) -> AgentCapabilities {
        AgentCapabilities(self.0 | 1 << (capability as i32))
    }

    /// Returns the set with `capability` removed.
    #[must_use]
    pub fn without(self, capability: Capability) -> AgentCapabilities {
        AgentCapabilities(self.0 & !(1 << (capability as i32)))
    }

    /// Iterates over the capabilities in order of their enum values.
    pub fn iter(self) -> impl Iterator<Item = Capability> {
        (0..32)
            .filter_map(|it| Capability::try_from(it).ok())
            .filter(move |it| self.is(*it))
    }

    /// Builds a set from protobuf enum names, ignoring unknown names.
    pub fn from_names<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> AgentCapabilities {
        names
            .into_iter()
            .filter_map(|it| Capability::from_str_name(it.as_ref()))
            .collect()
    }

    /// Returns the protobuf enum names of the capabilities.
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

/// The fault domain (region and zone) of a host.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FaultDomain {
    /// The region. Frameworks without REGION_AWARE are only offered agents in the master's region.
    pub region: Arc<str>,
    /// The zone within the region.
    pub zone: Arc<str>,
}

impl FaultDomain {
    /// Converts from the protobuf message. Returns `None` if it has no fault domain.
    pub fn from_wire(domain: &wire::DomainInfo) -> Option<FaultDomain> {
        let domain = domain.fault_domain.as_ref()?;
        Some(FaultDomain {
            region: domain.region.name.as_str().into(),
            zone: domain.zone.name.as_str().into(),
        })
    }

    /// Converts to the protobuf message.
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

/// The host details that offers include.
///
/// Decoded without the rest of the `AgentInfo`, because the master reads one per agent when it
/// recovers its state machine.
#[derive(Clone, Debug, PartialEq)]
pub struct Host {
    /// The host name.
    pub hostname: Arc<str>,
    /// The operator-defined attributes.
    pub attributes: Attributes,
    /// The fault domain.
    pub domain: Option<FaultDomain>,
}

/// The subset of `mesos.v1.AgentInfo` fields needed for [`Host`].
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
    /// Decodes the payload of an [`AgentInfo`]. As in that type, invalid fields are left empty.
    pub fn from_payload(payload: &Bytes) -> Host {
        let fields = HostFields::decode(payload.clone()).unwrap_or_default();
        Host {
            hostname: fields.hostname.into(),
            attributes: Attributes::from_wire(&fields.attributes).unwrap_or_default(),
            domain: fields.domain.as_ref().and_then(FaultDomain::from_wire),
        }
    }
}

/// Maximum length of a host name, as in DNS.
const MAX_HOSTNAME_BYTES: usize = 255;
/// Maximum encoded size of all attributes combined.
const MAX_ATTRIBUTES_BYTES: usize = 64 << 10;

/// The description that an agent registers with. Parsing never fails; [`AgentInfo::validate`]
/// reports errors.
#[derive(Clone, Debug, PartialEq)]
pub struct AgentInfo {
    /// The agent ID, if one has been assigned.
    pub id: Option<AgentId>,
    /// The host name.
    pub hostname: String,
    /// The port of the agent's HTTP endpoint.
    pub port: u16,
    /// The operator-defined attributes.
    pub attributes: Attributes,
    /// The fault domain.
    pub domain: Option<FaultDomain>,
    /// The resources configured at startup, without dynamic reservations or volumes.
    pub resources: Resources,
    /// The error from parsing the resources or attributes. The field that failed is left empty.
    pub fault: Option<resources::Error>,
    /// The encoded `mesos.v1.AgentInfo` as received.
    pub payload: Bytes,
    /// The decoded payload.
    pub wire: Arc<wire::AgentInfo>,
}

impl AgentInfo {
    /// Converts from the protobuf message. `raw` is its original encoding, if it arrived as
    /// protobuf.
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

    /// Decodes a stored payload. Invalid bytes yield an empty message, but payloads are only stored
    /// after they have been decoded successfully.
    pub fn from_payload(payload: Bytes) -> AgentInfo {
        let info = wire::AgentInfo::decode(payload.clone()).unwrap_or_default();
        AgentInfo::from_wire(info, Some(payload))
    }

    /// Converts to the protobuf message.
    pub fn to_wire(&self) -> wire::AgentInfo {
        (*self.wire).clone()
    }

    /// Returns a copy with the agent ID set.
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

    /// Validates the agent's description.
    ///
    /// The resources and attributes must parse, and the host name and attributes must be within
    /// their size limits. The resources must be valid startup resources: no dynamic reservations,
    /// persistent volumes, allocations or fractional GPUs.
    ///
    /// # Errors
    /// Returns the first violation found.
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

    /// Checks whether an agent registered as `self` may keep its ID when it re-registers as `new`
    /// (`--reconfiguration_policy`). The ID itself is not compared.
    ///
    /// # Errors
    /// Returns the first change that `policy` does not allow.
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

/// Returns whether `new` equals or extends `old`: scalars and text values must be equal, ranges and
/// sets must be supersets.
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

/// The `AgentInfo` field that the master sets, with the same protobuf tag.
#[derive(Clone, PartialEq, Message)]
struct AgentInfoPatch {
    #[prost(message, optional, tag = "6")]
    id: Option<payload::IdMessage>,
}

/// The reason an agent's description is rejected.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum InvalidAgentInfo {
    /// The resources or attributes cannot be parsed.
    #[error("agent_info: {0}")]
    Unreadable(resources::Error),
    /// A field exceeds its size limit. These fields are copied into every offer and stored by
    /// frameworks that launch tasks on the agent.
    #[error("agent_info.{field} has {bytes} bytes: expected at most {most}")]
    Long {
        /// The field name.
        field: &'static str,
        /// The actual size in bytes.
        bytes: usize,
        /// The maximum size in bytes.
        most: usize,
    },
    /// A resource is not valid as a startup resource.
    #[error("agent_info.resources: {resource} {fault}")]
    Resource {
        /// The resource in text form.
        resource: String,
        /// The violation, phrased to follow the resource in a sentence.
        fault: &'static str,
    },
}

/// The changes an agent may make to its configuration while keeping its ID.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReconfigurationPolicy {
    /// No changes are allowed.
    Equal,
    /// Resources and attributes may be added or extended, and a fault domain may be added.
    Additive,
}

/// A configuration change that the reconfiguration policy does not allow.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{field} changed from \"{from}\" to \"{to}\", which reconfiguration_policy {policy} does not allow"
)]
pub struct ReconfigurationError {
    /// The field that changed.
    pub field: &'static str,
    /// The previous value.
    pub from: String,
    /// The new value.
    pub to: String,
    /// The policy in effect.
    pub policy: ReconfigurationPolicy,
}

impl fmt::Display for ReconfigurationPolicy {
    /// Formats the policy as a value of `--reconfiguration_policy`.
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
        // Columns: new resources, new attributes, allowed by `equal`, allowed by `additive`.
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
