//! Resource arithmetic for agent totals, offers, allocations and reservations.
//!
//! A [`Resource`] is a quantity of one kind. [`Resources`] is a normalized list of them that
//! supports addition, subtraction and containment by Mesos' rules:
//!
//! - Two entries merge if they have the same name, type, reservations, disk, revocability,
//!   provider, allocation role and sharing.
//! - Persistent volumes and indivisible disks (MOUNT, BLOCK, and RAW with an ID) never merge and
//!   can only be subtracted whole.
//! - Shared volumes are reference-counted: a volume used by two tasks is one entry with two copies,
//!   and counts once in every quantity.
//!
//! See [`ResourceFormat`] for the protobuf formats and [`Resources::parse`] for the text format.

mod conversion;
mod disk;
mod error;
mod index;
mod parse;
mod quantities;
mod queries;
mod ranges;
mod reservation;
mod resource;
mod scalar;
mod value;
mod wire_form;

pub use conversion::Conversion;
pub use disk::{DiskInfo, DiskKind, DiskSource, Persistence};
pub use error::Error;
pub(crate) use parse::parse_value;
pub use quantities::Quantities;
pub use queries::Summary;
pub use ranges::{MAX_RANGES, Range, Ranges};
pub use reservation::{Reservation, ReservationKind};
pub use resource::Resource;
pub use scalar::Scalar;
pub use value::{MAX_ITEMS, Set, Value};
pub(crate) use wire_form::allocation_info;
pub use wire_form::{MAX_RANGES_AND_ITEMS, MAX_RESOURCES, ResourceFormat};

use index::{INDEX_THRESHOLD, ResourcesBuilder};
use std::{fmt, ops};

#[doc(hidden)]
pub use crate::deprecated::in_resources::*;

/// A resource and its copy count, which is always 1 unless the resource is shared.
#[derive(Clone, PartialEq, Eq, Debug)]
struct ResourceEntry {
    resource: Resource,
    copies: u32,
}

/// A normalized list of resources: mergeable entries are merged, no entry is empty, and insertion
/// order is preserved.
///
/// `==` is order-sensitive; [`Resources::is_equivalent`] is not.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Resources {
    entries: Vec<ResourceEntry>,
}

impl Resources {
    /// Creates an empty list.
    pub const fn new() -> Resources {
        Resources {
            entries: Vec::new(),
        }
    }

    /// Returns whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Iterates over the entries in insertion order. A shared resource appears once, regardless of
    /// its copy count.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Resource> + Clone {
        self.entries.iter().map(|it| &it.resource)
    }

    /// Iterates over the entries with their copy counts. Only shared resources can have more than
    /// one copy.
    pub fn iter_counted(&self) -> impl ExactSizeIterator<Item = (&Resource, u32)> + Clone {
        self.entries.iter().map(|it| (&it.resource, it.copies))
    }

    /// Returns the entry at `index`.
    pub fn get(&self, index: usize) -> Option<&Resource> {
        self.entries.get(index).map(|it| &it.resource)
    }

    /// Returns the entries at `indices`, which must be ascending. Out-of-range indices are ignored.
    /// Any subset of a normalized list is itself normalized.
    #[must_use]
    pub fn select(&self, indices: impl IntoIterator<Item = u32>) -> Resources {
        let entries = indices
            .into_iter()
            .filter_map(|index| self.entries.get(index as usize).cloned());
        Resources {
            entries: entries.collect(),
        }
    }

    /// Adds one resource.
    pub fn push(&mut self, resource: Resource) {
        self.push_counted(resource, 1);
    }

    fn push_counted(&mut self, resource: Resource, copies: u32) {
        if resource.is_empty() || copies == 0 {
            return;
        }
        match self.find_mergeable_mut(&resource) {
            Some(it) => it.absorb(&resource, copies),
            None => self.entries.push(ResourceEntry { resource, copies }),
        }
    }

    fn push_ref(&mut self, resource: &Resource, copies: u32) {
        if resource.is_empty() || copies == 0 {
            return;
        }
        match self.find_mergeable_mut(resource) {
            Some(it) => it.absorb(resource, copies),
            None => self.entries.push(ResourceEntry {
                resource: resource.clone(),
                copies,
            }),
        }
    }

    fn find_mergeable_mut(&mut self, resource: &Resource) -> Option<&mut ResourceEntry> {
        self.entries.iter_mut().find(|it| it.can_absorb(resource))
    }

    /// Adds all of `other`.
    pub fn add(&mut self, other: &Resources) {
        if self.entries.len() > INDEX_THRESHOLD && other.entries.len() > INDEX_THRESHOLD {
            let mut builder = ResourcesBuilder::from(std::mem::take(self));
            for it in &other.entries {
                builder.push(it.resource.clone(), it.copies);
            }
            *self = builder.finish();
            return;
        }
        for it in &other.entries {
            self.push_ref(&it.resource, it.copies);
        }
    }

    /// Returns whether `self` contains all of `other`.
    pub fn contains(&self, other: &Resources) -> bool {
        if self.entries.len() > INDEX_THRESHOLD && other.entries.len() > INDEX_THRESHOLD {
            return self.contains_indexed(other);
        }
        other.entries.iter().enumerate().all(|(index, it)| {
            if it.resource.is_divisible() {
                // Both lists are normalized, so each has at most one entry of this kind.
                self.contains_divisible(&it.resource)
            } else {
                // An indivisible resource may appear several times, and each occurrence needs a
                // match. If an equal entry came earlier, its check already counted this one.
                let equal = |other: &&ResourceEntry| other.resource.is_identical(&it.resource);
                other.entries[..index].iter().any(|it| equal(&it))
                    || count_copies(&self.entries, equal) >= count_copies(&other.entries, equal)
            }
        })
    }

    /// Returns whether `self` contains `resource`.
    pub fn contains_resource(&self, resource: &Resource) -> bool {
        resource.is_empty()
            || if resource.is_divisible() {
                self.contains_divisible(resource)
            } else {
                self.iter().any(|it| it.is_identical(resource))
            }
    }

    fn contains_divisible(&self, resource: &Resource) -> bool {
        self.iter()
            .any(|it| it.can_merge(resource) && it.value.contains(&resource.value))
    }

    /// Returns whether both lists contain the same resources, ignoring order.
    pub fn is_equivalent(&self, other: &Resources) -> bool {
        self == other || self.contains(other) && other.contains(self)
    }

    /// Subtracts `other` and returns `true` if `self` contains all of it. Otherwise returns `false`
    /// and changes nothing.
    #[must_use = "false means that nothing was subtracted"]
    pub fn try_sub(&mut self, other: &Resources) -> bool {
        if !self.contains(other) {
            return false;
        }
        self.saturating_sub(other);
        true
    }

    /// Subtracts the part of `other` that `self` contains and ignores the rest. An indivisible
    /// resource is only removed by an exact match.
    pub fn saturating_sub(&mut self, other: &Resources) {
        if self.entries.len() > INDEX_THRESHOLD && other.entries.len() > INDEX_THRESHOLD {
            return self.subtract_indexed(other);
        }
        for it in &other.entries {
            self.subtract_resource(&it.resource, it.copies);
        }
    }

    fn subtract_resource(&mut self, resource: &Resource, copies: u32) {
        let divisible = resource.is_divisible();
        let index = self.entries.iter().position(|it| {
            if divisible {
                it.resource.can_merge(resource)
            } else {
                it.resource.is_identical(resource)
            }
        });
        let Some(index) = index else { return };
        let entry = &mut self.entries[index];
        if divisible {
            entry.resource.value.subtract(&resource.value);
        } else {
            entry.copies = entry.copies.saturating_sub(copies);
        }
        if entry.copies == 0 || entry.resource.is_empty() {
            self.entries.remove(index);
        }
    }

    /// Returns the sum of both lists.
    #[must_use]
    pub fn union(&self, other: &Resources) -> Resources {
        let mut sum = self.clone();
        sum.add(other);
        sum
    }

    /// Returns `self` minus `other`; see [`Resources::saturating_sub`].
    #[must_use]
    pub fn difference(&self, other: &Resources) -> Resources {
        let mut remainder = self.clone();
        remainder.saturating_sub(other);
        remainder
    }

    /// Returns the entries that match `predicate`, preserving copy counts.
    #[must_use]
    pub fn filter(&self, predicate: impl Fn(&Resource) -> bool) -> Resources {
        Resources {
            entries: self
                .entries
                .iter()
                .filter(|it| predicate(&it.resource))
                .cloned()
                .collect(),
        }
    }

    /// Applies `transform` to every entry and normalizes the result.
    #[must_use]
    pub fn map(&self, transform: impl Fn(Resource) -> Resource) -> Resources {
        let mut builder = ResourcesBuilder::default();
        for it in &self.entries {
            builder.push(transform(it.resource.clone()), it.copies);
        }
        builder.finish()
    }
}

/// Returns the total copy count of the matching entries.
fn count_copies(entries: &[ResourceEntry], equal: impl Fn(&&ResourceEntry) -> bool) -> u64 {
    entries
        .iter()
        .filter(equal)
        .map(|it| u64::from(it.copies))
        .sum()
}

impl ResourceEntry {
    /// Returns whether `resource` can be merged into this entry or counted as another copy of it.
    fn can_absorb(&self, resource: &Resource) -> bool {
        if resource.shared {
            self.resource.is_identical(resource)
        } else {
            self.resource.can_merge(resource)
        }
    }

    fn absorb(&mut self, resource: &Resource, copies: u32) {
        if resource.shared {
            self.copies = self.copies.saturating_add(copies);
        } else {
            self.resource.value.add(&resource.value);
        }
    }
}

impl From<Resource> for Resources {
    fn from(resource: Resource) -> Resources {
        std::iter::once(resource).collect()
    }
}

impl FromIterator<Resource> for Resources {
    fn from_iter<I: IntoIterator<Item = Resource>>(resources: I) -> Resources {
        let mut sum = Resources::new();
        sum.extend(resources);
        sum
    }
}

impl Extend<Resource> for Resources {
    fn extend<I: IntoIterator<Item = Resource>>(&mut self, resources: I) {
        let mut builder = ResourcesBuilder::from(std::mem::take(self));
        for it in resources {
            builder.push(it, 1);
        }
        *self = builder.finish();
    }
}

impl<'a> std::iter::Sum<&'a Resources> for Resources {
    fn sum<I: Iterator<Item = &'a Resources>>(lists: I) -> Resources {
        let mut sum = Resources::new();
        for it in lists {
            sum.add(it);
        }
        sum
    }
}

impl ops::AddAssign<&Resources> for Resources {
    fn add_assign(&mut self, other: &Resources) {
        self.add(other);
    }
}

impl ops::AddAssign<Resources> for Resources {
    fn add_assign(&mut self, other: Resources) {
        if self.is_empty() {
            *self = other;
        } else {
            self.add(&other);
        }
    }
}

impl ops::AddAssign<Resource> for Resources {
    fn add_assign(&mut self, resource: Resource) {
        self.push(resource);
    }
}

impl ops::Add<&Resources> for &Resources {
    type Output = Resources;

    fn add(self, other: &Resources) -> Resources {
        self.union(other)
    }
}

/// Same as [`Resources::saturating_sub`]. Use [`Resources::try_sub`] to detect missing resources.
impl ops::SubAssign<&Resources> for Resources {
    fn sub_assign(&mut self, other: &Resources) {
        self.saturating_sub(other);
    }
}

impl ops::Sub<&Resources> for &Resources {
    type Output = Resources;

    fn sub(self, other: &Resources) -> Resources {
        self.difference(other)
    }
}

impl fmt::Display for Resources {
    /// Uses the text format: `cpus:4; mem(role):1024; ports:[31000-32000]`. An empty list is `{}`,
    /// as in Mesos logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("{}");
        }
        for (index, it) in self.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{it}")?;
        }
        Ok(())
    }
}
