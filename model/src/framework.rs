//! Framework descriptions (`FrameworkInfo`), capabilities and their validation.

use crate::{FrameworkId, Principal, Quantities, Role, id, payload, resources, role, time, wire};
use bytes::Bytes;
use core::time::Duration;
use prost::Message;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

#[doc(hidden)]
pub use crate::deprecated::in_framework::*;

/// Maximum number of roles per framework. Each role is an allocator client, and all of them are
/// added or removed together.
pub const MAX_ROLES: usize = 2_000;
/// Maximum number of path components across all roles of a framework. Each is a node in the
/// allocator's role tree.
pub const MAX_LEVELS: usize = 20_000;

/// A framework capability.
pub type Capability = wire::framework_info::capability::Type;

/// A bit set of framework capabilities.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FrameworkCapabilities(u32);

impl FrameworkCapabilities {
    /// Returns whether the set contains `capability`.
    pub fn is(self, capability: Capability) -> bool {
        self.0 & 1 << (capability as i32) != 0
    }

    /// Returns the set with `capability` added.
    #[must_use]
    pub fn with(self, capability: Capability) -> FrameworkCapabilities {
        FrameworkCapabilities(self.0 | 1 << (capability as i32))
    }

    /// Iterates over the capabilities in order of their enum values.
    pub fn iter(self) -> impl Iterator<Item = Capability> {
        (0..32)
            .filter_map(|it| Capability::try_from(it).ok())
            .filter(move |it| self.is(*it))
    }
}

impl FromIterator<Capability> for FrameworkCapabilities {
    fn from_iter<I: IntoIterator<Item = Capability>>(capabilities: I) -> FrameworkCapabilities {
        capabilities
            .into_iter()
            .fold(Default::default(), |set, it| set.with(it))
    }
}

impl fmt::Debug for FrameworkCapabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// Maximum encoded size of a `FrameworkInfo`. It is replicated in one log entry, and Raft
/// heartbeats queue behind that entry.
const MAX_INFO: usize = 1 << 20;

/// The reason a framework's description is rejected. The message is sent in the ERROR event or in
/// the response to UPDATE_FRAMEWORK.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum InvalidFrameworkInfo {
    /// A role name is invalid.
    #[error("framework_info.{field}: {source}")]
    Role {
        /// `role` or `roles`.
        field: &'static str,
        /// The underlying error.
        source: role::Error,
    },
    /// The role list is invalid, or `role` and `roles` do not match the MULTI_ROLE capability.
    #[error("framework_info.{0}")]
    Roles(String),
    /// The description is too large. Holds its size in bytes.
    #[error("framework_info has {0} bytes; expected at most {MAX_INFO}")]
    Long(usize),
    /// The framework ID is invalid.
    #[error(transparent)]
    Id(#[from] id::Error),
    /// The failover timeout is out of range.
    #[error(
        "framework_info.failover_timeout is {0:e} seconds; expected a duration that fits in \
         64-bit nanoseconds (about 292 years)"
    )]
    FailoverTimeout(f64),
    /// An offer filter is invalid.
    #[error("framework_info.offer_filters[{role:?}]: {fault}")]
    OfferFilters {
        /// The role that the filter is for.
        role: String,
        /// The violation.
        fault: String,
    },
    /// A suppressed role is not one of the framework's roles.
    #[error("suppressed_roles: {0:?} is not among the framework's roles")]
    SuppressedRole(String),
    /// An offer constraint is invalid.
    #[error("offer_constraints.role_constraints[{role:?}] {fault}")]
    OfferConstraints {
        /// The role that the constraint is for.
        role: String,
        /// The violation, phrased to follow the field name in a sentence.
        fault: String,
    },
    /// An update changes an immutable field.
    #[error("framework_info.{field} changed from {from:?} to {to:?}; this field is immutable")]
    Changed {
        /// The field name.
        field: &'static str,
        /// The current value.
        from: String,
        /// The requested value.
        to: String,
    },
}

/// The description that a framework subscribes with. Parsing never fails;
/// [`FrameworkInfo::validate`] reports errors.
#[derive(Clone, Debug, PartialEq)]
pub struct FrameworkInfo {
    /// The framework ID; `None` until one is assigned. An empty ID is read as `None`.
    pub id: Option<FrameworkId>,
    /// The framework name.
    pub name: String,
    /// The user that its tasks run as.
    pub user: String,
    /// The principal that the framework claims.
    pub principal: Option<Principal>,
    /// The framework's roles: `roles` with MULTI_ROLE, otherwise the single `role` (default `*`).
    pub roles: BTreeSet<Role>,
    /// Whether the framework has the MULTI_ROLE capability.
    pub multi_role: bool,
    /// How long the framework may stay disconnected before it is removed. A negative value is read
    /// as zero.
    pub failover_timeout: Duration,
    /// Whether its tasks survive an agent restart.
    pub checkpoint: bool,
    /// The framework's capabilities.
    pub capabilities: FrameworkCapabilities,
    /// The host that the scheduler runs on.
    pub hostname: Option<String>,
    /// The URL of the framework's web UI.
    pub webui_url: Option<String>,
    /// Minimum allocatable resources per role: an offer must contain at least one of the listed
    /// quantities. Absent roles use the master's default; an empty list means no minimum.
    pub offer_filters: BTreeMap<Role, Vec<Quantities>>,
    /// The encoded `mesos.v1.FrameworkInfo` as received.
    pub payload: Bytes,
    /// The decoded payload.
    pub wire: Arc<wire::FrameworkInfo>,
}

impl FrameworkInfo {
    /// Converts from the protobuf message. `raw` is its original encoding, if it arrived as
    /// protobuf.
    pub fn from_wire(info: wire::FrameworkInfo, raw: Option<Bytes>) -> FrameworkInfo {
        let payload = payload::or_encoded(raw, &info);
        let capabilities: FrameworkCapabilities =
            info.capabilities.iter().map(|it| it.r#type()).collect();
        let multi_role = capabilities.is(Capability::MultiRole);
        let id = info.id.as_ref().filter(|it| !it.value.is_empty());
        let principal = info.principal.as_deref().filter(|it| !it.is_empty());
        let offer_filters = info.offer_filters.iter().filter_map(|(role, filters)| {
            // Invalid quantities are skipped here and rejected by `validate`.
            let minimum = filters.min_allocatable_resources.as_ref()?;
            let parsed = minimum.quantities.iter().map(parse_quantities);
            Some((Role::from(role.as_str()), parsed.flatten().collect()))
        });
        #[allow(deprecated)] // Frameworks without MULTI_ROLE use `role`.
        let roles = if multi_role {
            info.roles.iter().map(|it| it.as_str().into()).collect()
        } else {
            BTreeSet::from([info.role.as_deref().unwrap_or("*").into()])
        };
        FrameworkInfo {
            id: id.map(FrameworkId::from_wire),
            name: info.name.clone(),
            user: info.user.clone(),
            principal: principal.map(Principal::from),
            roles,
            multi_role,
            failover_timeout: parse_failover_timeout(&info),
            checkpoint: info.checkpoint(),
            capabilities,
            hostname: info.hostname.clone(),
            webui_url: info.webui_url.clone(),
            offer_filters: offer_filters.collect(),
            payload,
            wire: Arc::new(info),
        }
    }

    /// Decodes a stored payload. Invalid bytes yield an empty message, but payloads are only stored
    /// after they have been decoded successfully.
    pub fn from_payload(payload: Bytes) -> FrameworkInfo {
        let info = wire::FrameworkInfo::decode(payload.clone()).unwrap_or_default();
        FrameworkInfo::from_wire(info, Some(payload))
    }

    /// Converts to the protobuf message.
    pub fn to_wire(&self) -> wire::FrameworkInfo {
        (*self.wire).clone()
    }

    /// Returns whether the framework has `capability`.
    pub fn is(&self, capability: Capability) -> bool {
        self.capabilities.is(capability)
    }

    /// Returns whether the framework understands TASK_DROPPED, TASK_UNREACHABLE, TASK_GONE and the
    /// other partition-aware states.
    pub fn is_partition_aware(&self) -> bool {
        self.is(Capability::PartitionAware)
    }

    /// Validates the size, roles, ID, offer filters and failover timeout for SUBSCRIBE and
    /// UPDATE_FRAMEWORK. An empty user and a negative timeout are accepted.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn validate(&self) -> Result<(), InvalidFrameworkInfo> {
        if self.payload.len() > MAX_INFO {
            return Err(InvalidFrameworkInfo::Long(self.payload.len()));
        }
        self.validate_roles()?;
        if let Some(id) = &self.id {
            id::validate("framework_info.id", id.as_str())?;
        }
        for (role, filters) in &self.wire.offer_filters {
            let filter_error = |fault: String| InvalidFrameworkInfo::OfferFilters {
                role: role.clone(),
                fault,
            };
            role::validate(role).map_err(|it| filter_error(it.to_string()))?;
            let Some(minimum) = &filters.min_allocatable_resources else {
                continue;
            };
            for it in &minimum.quantities {
                if it.quantities.is_empty() {
                    return Err(filter_error(
                        "min_allocatable_resources has empty quantities".into(),
                    ));
                }
                parse_quantities(it).map_err(|it| filter_error(it.to_string()))?;
            }
        }
        match time::nanos_from_secs(self.wire.failover_timeout()) {
            Some(_) => Ok(()),
            None => Err(InvalidFrameworkInfo::FailoverTimeout(
                self.wire.failover_timeout(),
            )),
        }
    }

    #[allow(deprecated)] // Frameworks without MULTI_ROLE use `role`.
    fn validate_roles(&self) -> Result<(), InvalidFrameworkInfo> {
        let roles = &self.wire.roles;
        if !self.multi_role {
            if !roles.is_empty() {
                let message = "roles is set without the MULTI_ROLE capability; set role instead";
                return Err(InvalidFrameworkInfo::Roles(message.into()));
            }
            let role = self.wire.role.as_deref().unwrap_or("*");
            return role::validate(role).map_err(|source| InvalidFrameworkInfo::Role {
                field: "role",
                source,
            });
        }
        if self.wire.role.is_some() {
            let message = "role is set with the MULTI_ROLE capability; set roles instead";
            return Err(InvalidFrameworkInfo::Roles(message.into()));
        }
        // Check the limits before the more expensive per-role checks.
        let levels = roles.iter().map(|it| it.split('/').count());
        if roles.len() > MAX_ROLES || levels.sum::<usize>() > MAX_LEVELS {
            return Err(InvalidFrameworkInfo::Roles(format!(
                "roles has {} entries: expected at most {MAX_ROLES}, with at most {MAX_LEVELS} \
                 path components in total",
                roles.len()
            )));
        }
        let mut seen = BTreeSet::new();
        if let Some(duplicate) = roles.iter().find(|it| !seen.insert(it.as_str())) {
            return Err(InvalidFrameworkInfo::Roles(format!(
                "roles has {duplicate:?} twice"
            )));
        }
        for it in roles {
            role::validate(it).map_err(|source| InvalidFrameworkInfo::Role {
                field: "roles",
                source,
            })?;
        }
        Ok(())
    }

    /// Checks that every suppressed role is one of the framework's roles.
    ///
    /// # Errors
    /// Returns the first role that is not.
    pub fn validate_suppressed(&self, suppressed: &[Role]) -> Result<(), InvalidFrameworkInfo> {
        match suppressed.iter().find(|it| !self.roles.contains(*it)) {
            None => Ok(()),
            Some(it) => Err(InvalidFrameworkInfo::SuppressedRole(it.as_str().to_owned())),
        }
    }

    /// Validates the structure of offer constraints.
    ///
    /// Each role must be one of the framework's roles and have at least one group. Each group needs
    /// at least one constraint, and each constraint a selector and exactly one predicate. Regular
    /// expressions are compiled where they are used, not here.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn validate_constraints(
        &self,
        constraints: &wire::scheduler::OfferConstraints,
    ) -> Result<(), InvalidFrameworkInfo> {
        for (role, constraints) in &constraints.role_constraints {
            let reject = |fault: &str| {
                Err(InvalidFrameworkInfo::OfferConstraints {
                    role: role.clone(),
                    fault: fault.to_owned(),
                })
            };
            if !self.roles.contains(role.as_str()) {
                return reject("is not for a role of the framework");
            }
            if constraints.groups.is_empty() {
                return reject("has no groups; omit the role if it has no constraints");
            }
            for group in &constraints.groups {
                if group.attribute_constraints.is_empty() {
                    return reject("has a group without attribute_constraints");
                }
                for it in &group.attribute_constraints {
                    use wire::scheduler::attribute_constraint::selector::Selector;
                    match &it.selector.selector {
                        None => return reject("has a constraint without a selector"),
                        Some(Selector::PseudoattributeType(0)) => {
                            return reject("has a selector with an unknown pseudoattribute_type");
                        }
                        Some(_) => {}
                    }
                    if it.predicate.predicate.is_none() {
                        return reject("has a constraint with a missing or unsupported predicate");
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that `new` changes no immutable field.
    ///
    /// The principal can never change. With `strict` (UPDATE_FRAMEWORK), `user` and `checkpoint`
    /// must also match; a resubscription silently keeps their existing values instead.
    ///
    /// # Errors
    /// Returns the first immutable field that differs.
    pub fn validate_update(
        &self,
        new: &FrameworkInfo,
        strict: bool,
    ) -> Result<(), InvalidFrameworkInfo> {
        let principal_name =
            |it: &Option<Principal>| it.as_ref().map_or("", Principal::as_str).to_owned();
        let changed =
            |field, from: String, to: String| InvalidFrameworkInfo::Changed { field, from, to };
        if self.principal != new.principal {
            let (from, to) = (
                principal_name(&self.principal),
                principal_name(&new.principal),
            );
            return Err(changed("principal", from, to));
        }
        if strict && self.user != new.user {
            return Err(changed("user", self.user.clone(), new.user.clone()));
        }
        if strict && self.checkpoint != new.checkpoint {
            let (from, to) = (self.checkpoint.to_string(), new.checkpoint.to_string());
            return Err(changed("checkpoint", from, to));
        }
        Ok(())
    }

    /// Returns `new` with `user` and `checkpoint` taken from `self`, as required on resubscription.
    #[must_use]
    pub fn updated(&self, new: &FrameworkInfo) -> FrameworkInfo {
        if self.user == new.user && self.checkpoint == new.checkpoint {
            return new.clone();
        }
        new.patched(&FrameworkInfoPatch {
            user: Some(self.user.clone()),
            checkpoint: Some(self.checkpoint),
            ..FrameworkInfoPatch::default()
        })
    }

    /// Returns a copy with the framework ID set.
    #[must_use]
    pub fn with_id(&self, id: &FrameworkId) -> FrameworkInfo {
        if self.id.as_ref() == Some(id) {
            return self.clone();
        }
        self.patched(&FrameworkInfoPatch {
            id: Some(payload::IdMessage {
                value: id.as_str().to_owned(),
            }),
            ..FrameworkInfoPatch::default()
        })
    }

    /// Returns a copy with the principal set. The master uses this to fill in the authenticated
    /// principal.
    #[must_use]
    pub fn with_principal(&self, principal: &Principal) -> FrameworkInfo {
        if self.principal.as_ref() == Some(principal) {
            return self.clone();
        }
        self.patched(&FrameworkInfoPatch {
            principal: Some(principal.as_str().to_owned()),
            ..FrameworkInfoPatch::default()
        })
    }

    fn patched(&self, patch: &FrameworkInfoPatch) -> FrameworkInfo {
        FrameworkInfo::from_payload(payload::patched(&self.payload, patch))
    }
}

/// The `FrameworkInfo` fields that the master sets, with the same protobuf tags.
#[derive(Clone, PartialEq, Message)]
struct FrameworkInfoPatch {
    #[prost(string, optional, tag = "1")]
    user: Option<String>,
    #[prost(message, optional, tag = "3")]
    id: Option<payload::IdMessage>,
    #[prost(bool, optional, tag = "5")]
    checkpoint: Option<bool>,
    #[prost(string, optional, tag = "8")]
    principal: Option<String>,
}

fn parse_quantities(
    quantities: &wire::offer_filters::ResourceQuantities,
) -> Result<Quantities, resources::Error> {
    let pairs = quantities.quantities.iter();
    Quantities::from_pairs(pairs.map(|(name, it)| (name.as_str(), it.value)))
}

fn parse_failover_timeout(info: &wire::FrameworkInfo) -> Duration {
    let seconds = info.failover_timeout();
    match time::duration_from_secs(seconds) {
        Some(it) => it,
        // `validate` rejects this value. If validation is skipped, err on the side of a long
        // timeout.
        None if seconds > 0.0 => Duration::MAX,
        None => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info() -> wire::FrameworkInfo {
        wire::FrameworkInfo {
            user: "root".into(),
            name: "f".into(),
            ..Default::default()
        }
    }

    fn multi_role(roles: &[&str]) -> wire::FrameworkInfo {
        let capability = wire::framework_info::Capability {
            r#type: Some(Capability::MultiRole.into()),
        };
        wire::FrameworkInfo {
            capabilities: vec![capability],
            roles: roles.iter().map(|it| (*it).to_owned()).collect(),
            ..info()
        }
    }

    fn validate(info: wire::FrameworkInfo) -> Result<(), InvalidFrameworkInfo> {
        FrameworkInfo::from_wire(info, None).validate()
    }

    #[test]
    #[allow(deprecated)]
    fn role_fields_must_match_multi_role_capability() {
        let role = |it: &str| wire::FrameworkInfo {
            role: Some(it.into()),
            ..info()
        };
        assert!(validate(info()).is_ok());
        assert!(validate(role("a")).is_ok());
        assert!(validate(role("a b")).is_err());
        assert!(validate(role("-x")).is_err());
        assert!(validate(multi_role(&["a", "b"])).is_ok());
        assert!(validate(multi_role(&[])).is_ok());
        assert!(validate(multi_role(&["a", "a"])).is_err());
        assert!(validate(multi_role(&["/"])).is_err());
        let both = wire::FrameworkInfo {
            role: Some("a".into()),
            ..multi_role(&["a"])
        };
        assert!(validate(both).is_err());
        let without_capability = wire::FrameworkInfo {
            roles: vec!["a".into()],
            ..info()
        };
        assert!(validate(without_capability).is_err());
        let roles = FrameworkInfo::from_wire(info(), None).roles;
        assert_eq!(roles, BTreeSet::from([Role::star()]));
    }

    #[test]
    fn role_count_and_depth_are_limited() {
        let flat = |count: usize| (0..count).map(|it| format!("r{it}")).collect::<Vec<_>>();
        let deep = |count: usize| {
            let levels = "/x".repeat(MAX_LEVELS / 100 - 1);
            (0..count).map(|it| format!("r{it}{levels}")).collect()
        };
        let validate_names = |roles: Vec<String>| {
            let roles: Vec<&str> = roles.iter().map(String::as_str).collect();
            validate(multi_role(&roles)).map_err(|it| it.to_string())
        };
        assert_eq!(validate_names(flat(MAX_ROLES)), Ok(()));
        assert_eq!(validate_names(deep(100)), Ok(()));
        for roles in [flat(MAX_ROLES + 1), deep(101)] {
            let error = validate_names(roles).unwrap_err();
            assert!(error.contains("at most 2000"), "{error}");
        }
    }

    #[test]
    fn oversized_framework_info_is_rejected() {
        let named = |length: usize| wire::FrameworkInfo {
            name: "x".repeat(length),
            ..info()
        };
        assert_eq!(validate(named(MAX_INFO / 2)), Ok(()));
        let error = validate(named(MAX_INFO)).unwrap_err().to_string();
        assert!(error.contains("at most 1048576"), "{error}");
    }

    #[test]
    fn failover_timeout_rejects_overflow_but_accepts_negative_values() {
        let with_timeout = |it| wire::FrameworkInfo {
            failover_timeout: Some(it),
            ..info()
        };
        assert!(validate(with_timeout(1e300)).is_err());
        assert!(validate(with_timeout(f64::NAN)).is_err());
        assert!(validate(with_timeout(-1.0)).is_ok());
        let negative = FrameworkInfo::from_wire(with_timeout(-1.0), None);
        assert_eq!(negative.failover_timeout, Duration::ZERO);
    }

    #[test]
    fn invalid_ids_and_offer_filters_are_rejected() {
        let mut framework = info();
        framework.id = Some(FrameworkId::from("a/b").to_wire());
        assert!(validate(framework).is_err());
        for (amount, is_valid) in [(1.0, true), (-1.0, false), (f64::NAN, false)] {
            let mut framework = info();
            let quantities = wire::offer_filters::ResourceQuantities {
                quantities: [("cpus".to_owned(), wire::value::Scalar { value: amount })].into(),
            };
            let minimum = wire::offer_filters::MinAllocatableResources {
                quantities: vec![quantities],
            };
            let filters = wire::OfferFilters {
                min_allocatable_resources: Some(minimum),
            };
            framework.offer_filters = [("*".to_owned(), filters)].into();
            assert_eq!(validate(framework).is_ok(), is_valid, "{amount}");
        }
    }

    #[test]
    fn updates_preserve_unknown_fields() {
        // Unknown field 1000 with the string "new".
        let mut raw = info().encode_to_vec();
        raw.extend_from_slice(&[0xc2, 0x3e, 3, b'n', b'e', b'w']);
        let raw = Bytes::from(raw);
        let original = FrameworkInfo::from_payload(raw.clone());
        let id = FrameworkId::from("m-0001");
        let patched = original.with_id(&id).with_principal(&"p".into());
        assert_eq!(patched.id, Some(id.clone()));
        assert_eq!(patched.with_id(&"m-0002".into()).id, Some("m-0002".into()));
        assert_eq!(patched.principal, Some("p".into()));
        let unknown = payload::fields(&patched.payload, 1000);
        assert_eq!(unknown, ["new"]);

        let mut other = info();
        other.user = "other".into();
        other.checkpoint = Some(true);
        other.name = "renamed".into();
        let other = FrameworkInfo::from_wire(other, None);
        assert!(original.validate_update(&other, false).is_ok());
        assert!(original.validate_update(&other, true).is_err());
        assert!(original.validate_update(&patched, false).is_err());
        let updated = original.updated(&other);
        assert_eq!((&*updated.user, updated.checkpoint), ("root", false));
        assert_eq!(updated.name, "renamed");
        assert_eq!(
            FrameworkInfo::from_payload(updated.payload.clone()),
            updated
        );
    }
}
