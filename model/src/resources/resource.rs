//! A single resource: its name, value, reservations and disk metadata.

use super::{
    DiskInfo, Reservation,
    disk::is_same_disk,
    ranges::Ranges,
    scalar::Scalar,
    value::{Set, Value},
};
use crate::Role;
use std::{
    fmt,
    sync::{Arc, LazyLock},
};

/// The standard resource names, interned so that they can be compared by pointer.
static WELL_KNOWN_NAMES: LazyLock<[Arc<str>; 5]> =
    LazyLock::new(|| ["cpus", "mem", "disk", "gpus", "ports"].map(Arc::from));

/// Returns the interned string for a standard resource name, or allocates one for any other name.
pub(crate) fn intern(name: &str) -> Arc<str> {
    match WELL_KNOWN_NAMES.iter().find(|it| &***it == name) {
        Some(it) => it.clone(),
        None => name.into(),
    }
}

fn is_same_name(left: &Arc<str>, right: &Arc<str>) -> bool {
    Arc::ptr_eq(left, right) || left == right
}

/// A quantity of one kind of resource. Plain data; [`super::Resources`] holds a normalized list of
/// them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Resource {
    /// The resource name: `cpus`, `mem`, `disk`, `gpus`, `ports` or an operator-defined name.
    pub name: Arc<str>,
    /// The scalar amount, ranges or set.
    pub value: Value,
    /// The reservation stack, with the innermost (most refined) reservation last.
    pub reservations: Vec<Reservation>,
    /// The disk source and persistent volume, for disk resources.
    pub disk: Option<Arc<DiskInfo>>,
    /// Whether several tasks may use the resource concurrently (persistent volumes only).
    pub shared: bool,
    /// Whether the resource may be revoked at any time (oversubscription).
    pub revocable: bool,
    /// The resource provider; `None` for the agent's own resources.
    pub provider_id: Option<Arc<str>>,
    /// The role that the resource is offered or allocated to.
    pub allocation_role: Option<Role>,
}

impl Resource {
    /// Creates an unreserved, unallocated resource without disk metadata.
    pub fn new(name: &str, value: impl Into<Value>) -> Resource {
        Resource {
            name: intern(name),
            value: value.into(),
            reservations: Vec::new(),
            disk: None,
            shared: false,
            revocable: false,
            provider_id: None,
            allocation_role: None,
        }
    }

    /// Creates an unreserved SCALAR resource.
    pub fn scalar(name: &str, amount: Scalar) -> Resource {
        Resource::new(name, amount)
    }

    /// Creates an unreserved RANGES resource.
    pub fn ranges(name: &str, numbers: Ranges) -> Resource {
        Resource::new(name, numbers)
    }

    /// Creates an unreserved SET resource.
    pub fn set(name: &str, items: Set) -> Resource {
        Resource::new(name, items)
    }

    /// Pushes `reservation` onto the reservation stack.
    #[must_use]
    pub fn with_reservation(mut self, reservation: Reservation) -> Resource {
        self.reservations.push(reservation);
        self
    }

    /// Sets the allocation role.
    #[must_use]
    pub fn with_allocation(mut self, role: Role) -> Resource {
        self.allocation_role = Some(role);
        self
    }

    /// Sets the disk metadata.
    #[must_use]
    pub fn with_disk(mut self, disk: DiskInfo) -> Resource {
        self.disk = Some(Arc::new(disk));
        self
    }

    /// Returns the role of the innermost reservation, or `None` if unreserved.
    pub fn reservation_role(&self) -> Option<&Role> {
        self.reservations.last().map(|it| &it.role)
    }

    /// Returns whether the resource has no reservations.
    pub fn is_unreserved(&self) -> bool {
        self.reservations.is_empty()
    }

    /// Returns whether the innermost reservation is for exactly `role`.
    pub fn is_reserved_to(&self, role: &Role) -> bool {
        self.reservation_role() == Some(role)
    }

    /// Returns whether the innermost reservation is dynamic.
    pub fn is_dynamically_reserved(&self) -> bool {
        self.reservations
            .last()
            .is_some_and(Reservation::is_dynamic)
    }

    /// Returns whether the resource has more than one reservation. Only frameworks with
    /// RESERVATION_REFINEMENT support this.
    pub fn is_refined(&self) -> bool {
        self.reservations.len() > 1
    }

    /// Returns whether the resource may be offered to `role`: it is unreserved, or reserved for the
    /// role or one of its ancestors.
    pub fn is_allocatable_to(&self, role: &Role) -> bool {
        self.reservation_role().is_none_or(|it| role.is_within(it))
    }

    /// Returns whether the resource is a persistent volume.
    pub fn is_persistent_volume(&self) -> bool {
        self.disk
            .as_ref()
            .is_some_and(|it| it.persistence.is_some())
    }

    /// Returns the persistence ID if the resource is a persistent volume.
    pub fn persistence_id(&self) -> Option<&crate::PersistenceId> {
        self.disk.as_ref()?.persistence.as_ref().map(|it| &it.id)
    }

    /// Returns whether the resource has a disk source of type `kind`.
    pub fn is_disk(&self, kind: super::DiskKind) -> bool {
        let source = self.disk.as_ref().and_then(|it| it.source.as_ref());
        source.is_some_and(|it| it.kind() == kind)
    }

    /// Returns whether the resource can be split.
    pub fn is_divisible(&self) -> bool {
        !self.shared && self.disk.as_ref().is_none_or(|it| it.is_divisible())
    }

    /// Returns the value if the resource is a scalar.
    pub fn amount(&self) -> Option<Scalar> {
        self.value.as_scalar()
    }

    /// Returns whether the value is zero or empty.
    pub fn is_empty(&self) -> bool {
        self.value.is_empty()
    }

    /// Returns whether the resources are equal in everything except their value.
    pub fn is_same_kind(&self, other: &Resource) -> bool {
        is_same_name(&self.name, &other.name)
            && self.value.is_same_type(&other.value)
            && self.shared == other.shared
            && self.revocable == other.revocable
            && self.allocation_role == other.allocation_role
            && self.provider_id == other.provider_id
            && self.reservations == other.reservations
            && is_same_disk(&self.disk, &other.disk)
    }

    /// Returns whether the resources are of the same kind and divisible. Persistent volumes, shared
    /// resources and indivisible disks never merge.
    pub(crate) fn can_merge(&self, other: &Resource) -> bool {
        self.is_same_kind(other) && self.is_divisible()
    }

    /// Returns whether the resources have the same kind and value. Used to match indivisible
    /// resources.
    pub(crate) fn is_identical(&self, other: &Resource) -> bool {
        self.is_same_kind(other) && self.value == other.value
    }
}

impl fmt::Display for Resource {
    /// Formats as `name(role):value` if the text format can express the resource. Other metadata is
    /// added as in Mesos logs: `disk(reservations: [(DYNAMIC,a,p)])[id:/path]{REV}<SHARED>:5`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        if let Some(role) = &self.allocation_role {
            write!(f, "(allocated: {role})")?;
        }
        match self.reservations.as_slice() {
            [] => {}
            [it] if !it.is_dynamic() && it.principal.is_none() && it.labels.is_none() => {
                write!(f, "({})", it.role)?;
            }
            stack => {
                f.write_str("(reservations: [")?;
                for (index, it) in stack.iter().enumerate() {
                    let separator = if index == 0 { "" } else { ", " };
                    let kind = if it.is_dynamic() { "DYNAMIC" } else { "STATIC" };
                    write!(f, "{separator}({kind},{}", it.role)?;
                    if let Some(principal) = &it.principal {
                        write!(f, ",{principal}")?;
                    }
                    if let Some(labels) = &it.labels {
                        f.write_str(",{")?;
                        for (index, (key, value)) in labels.iter().enumerate() {
                            let separator = if index == 0 { "" } else { ", " };
                            write!(f, "{separator}{key}")?;
                            if let Some(value) = value {
                                write!(f, ": {value}")?;
                            }
                        }
                        f.write_str("}")?;
                    }
                    f.write_str(")")?;
                }
                f.write_str("])")?;
            }
        }
        if let Some(disk) = &self.disk {
            f.write_str("[")?;
            if let Some(source) = &disk.source {
                write!(f, "{:?}", source.kind())?;
                for part in [source.id(), source.profile(), source.root()] {
                    write!(f, ",{}", part.unwrap_or_default())?;
                }
                if disk.persistence.is_some() {
                    f.write_str(",")?;
                }
            }
            if let Some(volume) = &disk.persistence {
                write!(f, "{}", volume.id)?;
            }
            if let Some(volume) = &disk.volume {
                write!(f, ":{}", volume.container_path)?;
            }
            f.write_str("]")?;
        }
        if self.revocable {
            f.write_str("{REV}")?;
        }
        if self.shared {
            f.write_str("<SHARED>")?;
        }
        write!(f, ":{}", self.value)
    }
}
