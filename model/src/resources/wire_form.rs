//! Conversion between resources and protobuf messages, in all three reservation formats.
//!
//! Internally, reservations are always a stack. Frameworks without RESERVATION_REFINEMENT still
//! send and receive Mesos' pre-refinement format, which has `role` and `reservation` directly in
//! the resource.

use super::{
    DiskInfo, Error, Ranges, Reservation, ReservationKind, Resource, ResourceEntry, Resources,
    Scalar, Set, Value, index::ResourcesBuilder, resource::intern,
};
use crate::{Principal, Role, label::Labels, role, wire};
use std::sync::Arc;
use wire::resource::{ReservationInfo, reservation_info};

/// Maximum total number of intervals and set items in one list. Equal to the limit for a single
/// resource.
pub const MAX_RANGES_AND_ITEMS: usize = super::MAX_RANGES;
/// Maximum number of resources accepted in one input list.
pub const MAX_RESOURCES: usize = 10_000;

/// Maximum reservation stack depth accepted from an input.
const MAX_RESERVATIONS: usize = 64;

/// How reservations are represented in a protobuf `Resource`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceFormat {
    /// Only `reservations`. Used for frameworks with RESERVATION_REFINEMENT, agents and the log.
    PostRefinement,
    /// `role` (`*` if unreserved) and `reservation`. Used for all other frameworks. A refined
    /// resource cannot be expressed this way and keeps its stack, but it is never offered to such
    /// frameworks.
    PreRefinement,
    /// Both representations. Used for operator endpoints. A refined resource has only its stack.
    Endpoint,
}

impl Resources {
    /// Converts from protobuf messages in any format, applying all of Mesos' checks.
    ///
    /// # Errors
    /// Returns the first violation found, naming the resource and the field.
    pub fn from_wire(resources: &[wire::Resource]) -> Result<Resources, Error> {
        Resources::from_wire_with_role(resources, "*")
    }

    /// Like [`Resources::from_wire`], but reserves unreserved resources for `default_role` unless
    /// it is `*`. Used for JSON arrays in flags.
    ///
    /// # Errors
    /// Same as [`Resources::from_wire`].
    pub fn from_wire_with_role(
        resources: &[wire::Resource],
        default_role: &str,
    ) -> Result<Resources, Error> {
        if resources.len() > MAX_RESOURCES {
            return Err(Error::TooMany { max: MAX_RESOURCES });
        }
        let counts = resources.iter().map(|message| {
            let ranges = message.ranges.as_ref().map_or(0, |it| it.range.len());
            ranges + message.set.as_ref().map_or(0, |it| it.item.len())
        });
        if counts.sum::<usize>() > MAX_RANGES_AND_ITEMS {
            return Err(Error::TooManyPieces {
                max: MAX_RANGES_AND_ITEMS,
            });
        }
        let mut builder = ResourcesBuilder::default();
        for message in resources {
            let mut resource = Resource::from_wire(message)?;
            if resource.is_unreserved() && default_role != "*" {
                let role = parse_role(&resource.name, default_role)?;
                resource.reservations.push(Reservation::new_static(role));
            }
            builder.push(resource, 1);
        }
        Ok(builder.finish())
    }

    /// Converts to protobuf messages in the post-refinement format. A shared resource appears once,
    /// regardless of its copy count.
    pub fn to_wire(&self) -> Vec<wire::Resource> {
        self.to_wire_for(ResourceFormat::PostRefinement)
    }

    /// Converts to protobuf messages in `format`.
    pub fn to_wire_for(&self, format: ResourceFormat) -> Vec<wire::Resource> {
        let resources = self.entries.iter();
        resources
            .map(|ResourceEntry { resource, .. }| resource.to_wire_for(format))
            .collect()
    }
}

impl Resource {
    /// Converts from a protobuf message in any format.
    ///
    /// # Errors
    /// Returns the first violation found, naming the resource and the field.
    pub fn from_wire(resource: &wire::Resource) -> Result<Resource, Error> {
        if resource.name.is_empty() {
            return Err(Error::EmptyName);
        }
        let disk = resource
            .disk
            .as_ref()
            .map(|it| DiskInfo::from_wire(it).into());
        let provider = resource.provider_id.as_ref();
        let allocation = resource.allocation_info.as_ref();
        let result = Resource {
            name: intern(&resource.name),
            value: parse_wire_value(resource)?,
            reservations: parse_reservations(resource)?,
            disk,
            shared: resource.shared.is_some(),
            revocable: resource.revocable.is_some(),
            provider_id: provider.map(|it| Arc::from(it.value.as_str())),
            allocation_role: match allocation.and_then(|it| it.role.as_deref()) {
                Some(role) => Some(parse_role(&resource.name, role)?),
                None => None,
            },
        };
        result.validate()?;
        Ok(result)
    }

    /// Validates the combination of fields by Mesos' rules.
    fn validate(&self) -> Result<(), Error> {
        let name = || self.name.as_ref().to_owned();
        if let Some(disk) = &self.disk {
            let disk_error = |field, fault| Error::Disk {
                name: name(),
                field,
                fault,
            };
            if &*self.name != "disk" {
                return Err(disk_error(
                    "disk",
                    "is only allowed on resources named \"disk\"",
                ));
            }
            if disk.persistence.is_none() && disk.volume.is_some() {
                return Err(disk_error(
                    "disk.volume",
                    "is set without disk.persistence; it is only allowed for persistent volumes",
                ));
            }
            if self.revocable && disk.persistence.is_some() {
                return Err(Error::Revocable {
                    name: name(),
                    fault: "persistent volumes cannot be revocable",
                });
            }
        }
        if self.shared && !self.is_persistent_volume() {
            return Err(Error::Shared { name: name() });
        }
        Ok(())
    }

    /// Converts to a protobuf message in the post-refinement format.
    pub fn to_wire(&self) -> wire::Resource {
        self.to_wire_for(ResourceFormat::PostRefinement)
    }

    /// Converts to a protobuf message in `format`.
    pub fn to_wire_for(&self, format: ResourceFormat) -> wire::Resource {
        let (legacy_fields, reservation_stack) = match format {
            ResourceFormat::PostRefinement => (false, true),
            ResourceFormat::PreRefinement => (!self.is_refined(), self.is_refined()),
            ResourceFormat::Endpoint => (!self.is_refined(), true),
        };
        let (scalar, ranges, set) = match &self.value {
            Value::Scalar(it) => (Some(it.to_wire()), None, None),
            Value::Ranges(it) => (None, Some(it.to_wire()), None),
            Value::Set(it) => {
                let item = it.iter().map(str::to_owned).collect();
                (None, None, Some(wire::value::Set { item }))
            }
        };
        let role = || self.reservation_role().map_or("*", Role::as_str).to_owned();
        let dynamic = self.reservations.last().filter(|it| it.is_dynamic());
        #[allow(deprecated)] // `role` belongs to the pre-refinement format.
        wire::Resource {
            provider_id: self
                .provider_id
                .as_ref()
                .map(|it| wire::ResourceProviderId {
                    value: it.as_ref().to_owned(),
                }),
            name: self.name.as_ref().to_owned(),
            r#type: self.value.kind().into(),
            scalar,
            ranges,
            set,
            role: legacy_fields.then(role),
            allocation_info: self.allocation_role.as_ref().map(allocation_info),
            reservation: dynamic
                .filter(|_| legacy_fields)
                .map(|it| Box::new(it.to_wire_legacy())),
            reservations: if reservation_stack {
                self.reservations.iter().map(Reservation::to_wire).collect()
            } else {
                Vec::new()
            },
            disk: self.disk.as_ref().map(|it| Box::new(it.to_wire())),
            revocable: self.revocable.then_some(wire::resource::RevocableInfo {}),
            shared: self.shared.then_some(wire::resource::SharedInfo {}),
        }
    }
}

/// Builds the `AllocationInfo` message for `role`.
pub(crate) fn allocation_info(role: &Role) -> wire::resource::AllocationInfo {
    wire::resource::AllocationInfo {
        role: Some(role.as_str().to_owned()),
    }
}

fn parse_wire_value(resource: &wire::Resource) -> Result<Value, Error> {
    use wire::value::Type;
    let name = resource.name.as_str();
    let kind = Type::try_from(resource.r#type);
    let fields = (&resource.scalar, &resource.ranges, &resource.set);
    let (is_supported_type, kind) = match (kind, fields) {
        (Ok(Type::Scalar), (Some(it), None, None)) => {
            return Ok(Scalar::from_f64(name, it.value)?.into());
        }
        (Ok(Type::Ranges), (None, Some(it), None)) => {
            return Ok(Ranges::from_wire(name, it)?.into());
        }
        (Ok(Type::Set), (None, None, Some(it))) => {
            return Ok(Set::new(name, it.item.iter().map(String::as_str))?.into());
        }
        (Ok(Type::Scalar), _) => (true, "scalar"),
        (Ok(Type::Ranges), _) => (true, "ranges"),
        (Ok(Type::Set), _) => (true, "set"),
        (Ok(Type::Text), _) => (false, "TEXT"),
        (Err(_), _) => (false, "unknown"),
    };
    let name = name.to_owned();
    Err(if is_supported_type {
        Error::ValueField { name, kind }
    } else {
        Error::Kind {
            name,
            kind: kind.to_owned(),
        }
    })
}

fn parse_role(name: &str, role: &str) -> Result<Role, Error> {
    Role::new(role).map_err(|source| Error::Role {
        name: name.to_owned(),
        source,
    })
}

#[allow(deprecated)] // `role` belongs to the pre-refinement format.
fn parse_reservations(resource: &wire::Resource) -> Result<Vec<Reservation>, Error> {
    let reservation_error = |field, fault: &str| Error::Reservation {
        name: resource.name.clone(),
        field,
        fault: fault.to_owned(),
    };
    let Some(innermost) = resource.reservations.last() else {
        return parse_legacy_reservation(resource);
    };
    if resource.reservations.len() > MAX_RESERVATIONS {
        return Err(reservation_error(
            "reservations",
            &format!("has more than {MAX_RESERVATIONS} elements"),
        ));
    }
    let refined = resource.reservations.len() > 1;
    // The endpoint format also sets the pre-refinement fields, which must agree with the stack.
    if let Some(role) = &resource.role
        && (refined || innermost.role.as_ref() != Some(role))
    {
        return Err(reservation_error(
            "role",
            "contradicts reservations; expected it unset, or equal to the role of the only reservation",
        ));
    }
    if let Some(legacy) = &resource.reservation
        && (refined
            || innermost.r#type() != reservation_info::Type::Dynamic
            || legacy.principal != innermost.principal
            || legacy.labels != innermost.labels)
    {
        return Err(reservation_error(
            "reservation",
            "contradicts reservations; expected it unset, or equal to the only dynamic reservation",
        ));
    }
    let mut stack: Vec<Reservation> = Vec::with_capacity(resource.reservations.len());
    for info in &resource.reservations {
        let kind = match info.r#type() {
            reservation_info::Type::Static => ReservationKind::Static,
            reservation_info::Type::Dynamic => ReservationKind::Dynamic,
            reservation_info::Type::Unknown => {
                return Err(reservation_error(
                    "reservations.type",
                    "is not STATIC or DYNAMIC",
                ));
            }
        };
        let role = match info.role.as_deref() {
            None => return Err(reservation_error("reservations.role", "is missing")),
            Some("*") => {
                return Err(reservation_error(
                    "reservations.role",
                    "is *; resources cannot be reserved for role *",
                ));
            }
            Some(role) => parse_role(&resource.name, role)?,
        };
        if let Some(outer) = stack.last() {
            if kind == ReservationKind::Static {
                let fault =
                    "is STATIC inside another reservation; a refined reservation must be DYNAMIC";
                return Err(reservation_error("reservations.type", fault));
            }
            if !role.is_strict_subrole_of(&outer.role) {
                let fault = format!(
                    "{role} is not a descendant of {}, which it refines",
                    outer.role
                );
                return Err(reservation_error("reservations.role", &fault));
            }
        }
        stack.push(reservation_from_wire(kind, role, info));
    }
    Ok(stack)
}

#[allow(deprecated)] // `role` belongs to the pre-refinement format.
fn parse_legacy_reservation(resource: &wire::Resource) -> Result<Vec<Reservation>, Error> {
    let reservation_error = |field, fault: &str| Error::Reservation {
        name: resource.name.clone(),
        field,
        fault: fault.to_owned(),
    };
    let role = resource.role.as_deref().unwrap_or("*");
    role::validate(role).map_err(|source| Error::Role {
        name: resource.name.clone(),
        source,
    })?;
    let Some(info) = &resource.reservation else {
        let static_reservation = (role != "*").then(|| Reservation::new_static(role.into()));
        return Ok(static_reservation.into_iter().collect());
    };
    if info.r#type.is_some() {
        let fault = "is set; it is only allowed in elements of reservations";
        return Err(reservation_error("reservation.type", fault));
    }
    if info.role.is_some() {
        let fault = "is set; set role on the resource or in an element of reservations instead";
        return Err(reservation_error("reservation.role", fault));
    }
    if role == "*" {
        return Err(reservation_error(
            "role",
            "is * with reservation set; resources cannot be reserved for role *",
        ));
    }
    Ok(vec![reservation_from_wire(
        ReservationKind::Dynamic,
        role.into(),
        info,
    )])
}

fn reservation_from_wire(kind: ReservationKind, role: Role, info: &ReservationInfo) -> Reservation {
    Reservation {
        kind,
        role,
        principal: info.principal.as_deref().map(Principal::from),
        labels: info.labels.as_ref().map(Labels::from_wire),
    }
}
