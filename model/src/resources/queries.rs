//! Filters, aggregates and transformations of resource lists.

use super::{
    DiskKind, Error, Quantities, Ranges, Reservation, Resource, ResourceEntry, Resources, Scalar,
    Value,
};
use crate::Role;
use std::collections::BTreeMap;

impl Resources {
    /// Returns the sum of all scalar resources named `name`, or `None` if there are none.
    pub fn scalar(&self, name: &str) -> Option<Scalar> {
        let mut amounts = self
            .iter()
            .filter(|it| &*it.name == name)
            .filter_map(Resource::amount)
            .peekable();
        amounts.peek()?;
        Some(amounts.sum())
    }

    /// Returns the total CPUs.
    pub fn cpus(&self) -> Option<Scalar> {
        self.scalar("cpus")
    }

    /// Returns the total memory, where one unit is 1 MB.
    pub fn mem(&self) -> Option<Scalar> {
        self.scalar("mem")
    }

    /// Returns the total disk space, where one unit is 1 MB.
    pub fn disk(&self) -> Option<Scalar> {
        self.scalar("disk")
    }

    /// Returns the total GPUs, which is a whole number in validated resources.
    pub fn gpus(&self) -> Option<Scalar> {
        self.scalar("gpus")
    }

    /// Returns the union of all ranges named `name`, regardless of reservations.
    pub fn ranges(&self, name: &str) -> Ranges {
        let mut merged = Ranges::default();
        for it in self.iter().filter(|it| &*it.name == name) {
            if let Some(numbers) = it.value.as_ranges() {
                merged.insert_all(numbers);
            }
        }
        merged
    }

    /// Returns all ports.
    pub fn ports(&self) -> Ranges {
        self.ranges("ports")
    }

    /// Returns the distinct resource names in insertion order.
    pub fn names(&self) -> Vec<&str> {
        let mut names = Vec::new();
        for it in self.iter() {
            if !names.contains(&&*it.name) {
                names.push(&*it.name);
            }
        }
        names
    }

    /// Returns the unreserved resources.
    #[must_use]
    pub fn unreserved(&self) -> Resources {
        self.filter(Resource::is_unreserved)
    }

    /// Returns the resources reserved for exactly `role`.
    #[must_use]
    pub fn reserved_to(&self, role: &Role) -> Resources {
        self.filter(|it| it.is_reserved_to(role))
    }

    /// Groups the reserved resources by the role of their innermost reservation.
    pub fn reserved(&self) -> BTreeMap<Role, Resources> {
        self.group_by(Resource::reservation_role)
    }

    /// Returns the resources that may be offered to `role`: unreserved, or reserved for the role or
    /// one of its ancestors.
    #[must_use]
    pub fn allocatable_to(&self, role: &Role) -> Resources {
        self.filter(|it| it.is_allocatable_to(role))
    }

    /// Returns the revocable resources.
    #[must_use]
    pub fn revocable(&self) -> Resources {
        self.filter(|it| it.revocable)
    }

    /// Returns the non-revocable resources.
    #[must_use]
    pub fn non_revocable(&self) -> Resources {
        self.filter(|it| !it.revocable)
    }

    /// Returns the shared volumes.
    #[must_use]
    pub fn shared(&self) -> Resources {
        self.filter(|it| it.shared)
    }

    /// Returns everything except shared volumes.
    #[must_use]
    pub fn non_shared(&self) -> Resources {
        self.filter(|it| !it.shared)
    }

    /// Returns the scalar resources.
    #[must_use]
    pub fn scalars(&self) -> Resources {
        self.filter(|it| matches!(it.value, Value::Scalar(_)))
    }

    /// Returns the range and set resources.
    #[must_use]
    pub fn non_scalars(&self) -> Resources {
        self.filter(|it| !matches!(it.value, Value::Scalar(_)))
    }

    /// Returns the persistent volumes.
    #[must_use]
    pub fn persistent_volumes(&self) -> Resources {
        self.filter(Resource::is_persistent_volume)
    }

    /// Returns whether any resource has more than one reservation.
    pub fn has_refined_reservations(&self) -> bool {
        self.iter().any(Resource::is_refined)
    }

    /// Returns a copy with every resource allocated to `role`.
    #[must_use]
    pub fn allocate(&self, role: &Role) -> Resources {
        self.set_allocation_role(Some(role))
    }

    /// Returns a copy with the allocation roles cleared.
    #[must_use]
    pub fn unallocate(&self) -> Resources {
        self.set_allocation_role(None)
    }

    /// Returns the total number of intervals and set items. A list with more than
    /// [`MAX_RANGES_AND_ITEMS`](super::MAX_RANGES_AND_ITEMS) cannot be decoded again.
    pub fn range_and_item_count(&self) -> usize {
        let counts = self.iter().map(|it| match &it.value {
            Value::Scalar(_) => 0,
            Value::Ranges(it) => it.iter().len(),
            Value::Set(it) => it.len(),
        });
        counts.sum()
    }

    fn set_allocation_role(&self, role: Option<&Role>) -> Resources {
        let set_role = |mut it: Resource| {
            it.allocation_role = role.cloned();
            it
        };
        let mut roles = self.iter().map(|it| &it.allocation_role);
        let first = roles.next();
        if !roles.all(|it| Some(it) == first) {
            return self.map(set_role);
        }
        // All entries had the same role, so they remain distinct and need no merging.
        let entries = self.entries.iter().map(|it| ResourceEntry {
            resource: set_role(it.resource.clone()),
            copies: it.copies,
        });
        Resources {
            entries: entries.collect(),
        }
    }

    /// Groups the resources by allocation role, omitting unallocated ones.
    pub fn allocations(&self) -> BTreeMap<Role, Resources> {
        self.group_by(|it| it.allocation_role.as_ref())
    }

    fn group_by(&self, key: impl Fn(&Resource) -> Option<&Role>) -> BTreeMap<Role, Resources> {
        let mut groups: BTreeMap<Role, Resources> = BTreeMap::new();
        for it in &self.entries {
            if let Some(role) = key(&it.resource) {
                // Any subset of a normalized list is itself normalized.
                match groups.get_mut(role) {
                    Some(group) => group.entries.push(it.clone()),
                    None => {
                        let entries = vec![it.clone()];
                        groups.insert(role.clone(), Resources { entries });
                    }
                }
            }
        }
        groups
    }

    /// Returns the scalar quantities by name. A shared volume counts once.
    pub fn quantities(&self) -> Quantities {
        let mut quantities = Quantities::new();
        for it in self.iter() {
            if let Some(amount) = it.amount() {
                quantities.add_amount(&it.name, amount);
            }
        }
        quantities
    }

    /// Shrinks the scalar resources so that no name exceeds its quantity in `limits`.
    ///
    /// A name missing from `limits` is unlimited if `absent_is_unlimited`, and limited to zero
    /// otherwise. An indivisible resource that does not fit is dropped entirely. Ranges and sets
    /// are unchanged.
    #[must_use]
    pub fn shrink(&self, limits: &Quantities, absent_is_unlimited: bool) -> Resources {
        let mut remaining = limits.clone();
        let mut result = Resources::new();
        for original in &self.entries {
            let Some(amount) = original.resource.amount() else {
                result.entries.push(original.clone());
                continue;
            };
            let limit = match remaining.0.get(&original.resource.name) {
                Some(limit) => *limit,
                None if absent_is_unlimited => Scalar::MAX,
                None => Scalar::ZERO,
            };
            let granted = if amount <= limit {
                amount
            } else if original.resource.is_divisible() {
                limit
            } else {
                Scalar::ZERO
            };
            if granted.is_zero() {
                continue;
            }
            if let Some(limit) = remaining.0.get_mut(&original.resource.name) {
                *limit = limit.saturating_sub(granted);
            }
            let mut entry = original.clone();
            entry.resource.value = Value::Scalar(granted);
            result.entries.push(entry);
        }
        result
    }

    /// Calls [`Resources::shrink`], dropping scalars that are missing from `quantities`.
    #[must_use]
    pub fn shrink_to(&self, quantities: &Quantities) -> Resources {
        self.shrink(quantities, false)
    }

    /// Calls [`Resources::shrink`], keeping scalars that are missing from `limits`.
    #[must_use]
    pub fn shrink_to_limits(&self, limits: &Quantities) -> Resources {
        self.shrink(limits, true)
    }

    /// Returns a copy with `reservation` pushed onto every resource's reservation stack.
    #[must_use]
    pub fn push_reservation(&self, reservation: &Reservation) -> Resources {
        self.map(|it| it.with_reservation(reservation.clone()))
    }

    /// Returns a copy with every resource's innermost reservation removed.
    ///
    /// # Errors
    /// Fails if any resource is unreserved.
    pub fn pop_reservation(&self) -> Result<Resources, Error> {
        if let Some(it) = self.iter().find(|it| it.is_unreserved()) {
            return Err(Error::Unreserved {
                name: it.name.as_ref().to_owned(),
            });
        }
        Ok(self.map(|mut it| {
            it.reservations.pop();
            it
        }))
    }

    /// Returns a copy with all reservations removed.
    #[must_use]
    pub fn to_unreserved(&self) -> Resources {
        self.map(|mut it| {
            it.reservations.clear();
            it
        })
    }

    /// Returns a copy with persistent volumes converted back to plain, non-shared disk resources.
    /// Disk sources are preserved.
    #[must_use]
    pub fn without_volumes(&self) -> Resources {
        self.map(|mut it| {
            it.shared = false;
            it.strip_volume();
            it
        })
    }

    /// Returns the totals shown in `/slaves`, `/frameworks` and metrics.
    pub fn summary(&self) -> Summary {
        let mut summary = Summary(
            ["cpus", "gpus", "mem", "disk"]
                .map(|it| (it.to_owned(), Value::Scalar(Scalar::ZERO)))
                .into(),
        );
        for it in self.iter() {
            let suffix = if it.revocable { "_revocable" } else { "" };
            let name = format!("{}{suffix}", it.name);
            match summary.0.get_mut(&name) {
                Some(sum) => sum.add(&it.value),
                None => {
                    summary.0.insert(name, it.value.clone());
                }
            }
        }
        summary
    }
}

impl Resource {
    /// Converts a persistent volume back to a plain disk resource.
    pub(crate) fn strip_volume(&mut self) {
        let Some(disk) = &self.disk else { return };
        if disk.persistence.is_none() {
            return;
        }
        self.disk = disk.source.clone().map(|source| {
            super::DiskInfo {
                persistence: None,
                volume: None,
                source: Some(source),
            }
            .into()
        });
    }

    /// Returns whether the resource is an indivisible MOUNT, BLOCK or RAW disk.
    pub fn is_whole_disk(&self) -> bool {
        [DiskKind::Mount, DiskKind::Block, DiskKind::Raw]
            .iter()
            .any(|kind| self.is_disk(*kind))
            && !self.is_divisible()
    }
}

/// Resource totals by name, as shown in Mesos summaries.
///
/// `cpus`, `gpus`, `mem` and `disk` are always present. Other scalars, ranges and sets appear only
/// if there are any, and are printed in text format, such as `[31000-32000]`. Revocable resources
/// are listed separately as `<name>_revocable`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary(pub BTreeMap<String, Value>);
