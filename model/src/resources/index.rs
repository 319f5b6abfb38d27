//! Hash index for long resource lists.
//!
//! Most resource lists are short and are scanned linearly. An agent with thousands of reservations
//! has long lists, whose entries are looked up by a hash of the fields that distinguish resource
//! kinds.

use super::{Resource, ResourceEntry, Resources};
use std::collections::BTreeSet;

/// Bulk operations build an index for lists longer than this.
pub(super) const INDEX_THRESHOLD: usize = 64;

/// Maps the hash of a resource kind to entry positions. Different kinds may collide.
#[derive(Debug, Default)]
pub(super) struct ResourceIndex(BTreeSet<(u64, u32)>);

/// Adds `input` and a terminating zero byte to an FNV-1a hash.
fn fnv1a(hash: u64, input: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    input.bytes().chain([0]).fold(hash, step)
}

/// Hashes the most distinguishing fields: the name, the persistence ID, and each reservation's
/// role, principal and labels. Label order does not affect the hash.
fn hash_kind(resource: &Resource) -> u64 {
    const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    let mut hash = fnv1a(FNV_OFFSET_BASIS, &resource.name);
    hash = fnv1a(hash, resource.persistence_id().map_or("", |it| it.as_str()));
    for it in &resource.reservations {
        hash = fnv1a(hash, it.role.as_str());
        hash = fnv1a(hash, it.principal.as_ref().map_or("", |it| it.as_str()));
        for (key, value) in it.labels.iter().flat_map(|it| it.iter()) {
            hash = hash.wrapping_add(fnv1a(fnv1a(FNV_OFFSET_BASIS, key), value.unwrap_or("")));
        }
    }
    hash
}

impl ResourceIndex {
    pub(super) fn build(entries: &[ResourceEntry]) -> ResourceIndex {
        let indexed = entries.iter().enumerate();
        ResourceIndex(
            indexed
                .map(|(position, it)| (hash_kind(&it.resource), position as u32))
                .collect(),
        )
    }

    pub(super) fn insert(&mut self, resource: &Resource, position: usize) {
        self.0.insert((hash_kind(resource), position as u32));
    }

    /// Returns the positions of entries that may be of the same kind as `resource`, in ascending
    /// order.
    pub(super) fn candidates(&self, resource: &Resource) -> impl Iterator<Item = usize> + '_ {
        let hash = hash_kind(resource);
        let matches = self.0.range((hash, 0)..=(hash, u32::MAX));
        matches.map(|(_, position)| *position as usize)
    }
}

/// Builds a normalized list entry by entry, using an index once the list is long.
#[derive(Debug, Default)]
pub(super) struct ResourcesBuilder {
    list: Resources,
    index: Option<ResourceIndex>,
}

impl ResourcesBuilder {
    pub(super) fn from(list: Resources) -> ResourcesBuilder {
        ResourcesBuilder { list, index: None }
    }

    pub(super) fn push(&mut self, resource: Resource, copies: u32) {
        if resource.is_empty() || copies == 0 {
            return;
        }
        let entries = &mut self.list.entries;
        if self.index.is_none() && entries.len() > INDEX_THRESHOLD {
            self.index = Some(ResourceIndex::build(entries));
        }
        let existing = match &self.index {
            None => entries.iter().position(|it| it.can_absorb(&resource)),
            Some(index) => index
                .candidates(&resource)
                .find(|position| entries[*position].can_absorb(&resource)),
        };
        match existing {
            Some(position) => entries[position].absorb(&resource, copies),
            None => {
                if let Some(index) = &mut self.index {
                    index.insert(&resource, entries.len());
                }
                entries.push(ResourceEntry { resource, copies });
            }
        }
    }

    pub(super) fn finish(self) -> Resources {
        self.list
    }
}

impl Resources {
    /// Indexed version of [`Resources::saturating_sub`], used when both lists are long.
    pub(super) fn subtract_indexed(&mut self, other: &Resources) {
        let index = ResourceIndex::build(&self.entries);
        for part in &other.entries {
            let divisible = part.resource.is_divisible();
            let position = index.candidates(&part.resource).find(|position| {
                let candidate = &self.entries[*position];
                candidate.copies > 0
                    && if divisible {
                        candidate.resource.can_merge(&part.resource)
                            && !candidate.resource.is_empty()
                    } else {
                        candidate.resource.is_identical(&part.resource)
                    }
            });
            let Some(position) = position else { continue };
            let entry = &mut self.entries[position];
            if divisible {
                entry.resource.value.subtract(&part.resource.value)
            } else {
                entry.copies = entry.copies.saturating_sub(part.copies);
            }
        }
        self.entries
            .retain(|it| it.copies > 0 && !it.resource.is_empty());
    }

    /// Indexed version of [`Resources::contains`], used when both lists are long.
    pub(super) fn contains_indexed(&self, other: &Resources) -> bool {
        let (self_index, other_index) = (
            ResourceIndex::build(&self.entries),
            ResourceIndex::build(&other.entries),
        );
        other.entries.iter().all(|it| {
            let part = &it.resource;
            if part.is_divisible() {
                return self_index.candidates(part).any(|position| {
                    let it = &self.entries[position].resource;
                    it.can_merge(part) && it.value.contains(&part.value)
                });
            }
            let count_copies = |index: &ResourceIndex, entries: &[ResourceEntry]| -> u64 {
                let equal = index.candidates(part).map(|position| &entries[position]);
                let equal = equal.filter(|it| it.resource.is_identical(part));
                equal.map(|it| u64::from(it.copies)).sum()
            };
            count_copies(&self_index, &self.entries) >= count_copies(&other_index, &other.entries)
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{Resources, Role, resources::Reservation};

    /// Returns cpus and ports reserved for a different role for each number in `from..to`.
    fn reserved(from: u32, to: u32, cpus: u32) -> Resources {
        let reserve_one = |n: u32| {
            let unreserved = Resources::parse(&format!("cpus:{cpus};ports:[{n}-{}]", n + 1), "*");
            let reservation = Reservation::new_static(Role::from(format!("r{n}")));
            unreserved
                .expect("resources")
                .push_reservation(&reservation)
        };
        let mut sum = Resources::new();
        for it in (from..to).map(reserve_one) {
            for entry in it.iter() {
                sum.push(entry.clone());
            }
        }
        sum
    }

    #[test]
    fn indexed_operations_match_linear_scan() {
        let (all, part) = (reserved(0, 400, 3), reserved(100, 300, 1));
        assert!(all.contains(&part) && !part.contains(&all));
        let rest = all.difference(&part);
        // Compute the same difference one entry at a time.
        let mut expected = all.clone();
        for it in part.iter() {
            expected.saturating_sub(&Resources::from(it.clone()));
        }
        assert_eq!(rest, expected);
        let mut restored = rest.clone();
        restored.add(&part);
        assert!(restored.is_equivalent(&all));
        assert!(!rest.contains(&part));
        let collected: Resources = all.iter().chain(all.iter()).cloned().collect();
        assert_eq!(collected, all.union(&all));
        assert_eq!(all.allocate(&"x".into()).unallocate(), all);
    }

    #[test]
    fn ten_thousand_reservations_are_not_quadratic() {
        // A quadratic implementation would take minutes here.
        let all: Resources = reserved(0, 5_000, 1).iter().cloned().collect();
        let mut rest = all.clone();
        rest.saturating_sub(&all);
        assert!(rest.is_empty());
    }
}
