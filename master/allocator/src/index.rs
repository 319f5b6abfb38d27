//! A hash table from IDs to ordinals. It supports only point lookups, not iteration, so its order
//! cannot affect any output.

use hashbrown::HashTable;

/// Returns the 64-bit FNV-1a hash of `id`.
pub(crate) fn hash(id: &str) -> u64 {
    id.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// A table of hashes and ordinals. The IDs are stored by their owners and compared through the
/// `is_match` callback.
#[derive(Clone, Debug, Default)]
pub(crate) struct IdIndex(HashTable<(u64, u32)>);

impl IdIndex {
    /// Returns the ordinal with this hash for which `is_match` is true.
    pub(crate) fn get(&self, hash: u64, is_match: impl Fn(u32) -> bool) -> Option<u32> {
        let is_entry = |&(stored, ordinal): &(u64, u32)| stored == hash && is_match(ordinal);
        self.0.find(hash, is_entry).map(|&(_, ordinal)| ordinal)
    }

    /// Inserts an ID that is not yet present.
    pub(crate) fn insert(&mut self, hash: u64, ordinal: u32) {
        self.0.insert_unique(hash, (hash, ordinal), |entry| entry.0);
    }

    /// Removes an ordinal.
    pub(crate) fn remove(&mut self, hash: u64, ordinal: u32) {
        if let Ok(entry) = self.0.find_entry(hash, |entry| *entry == (hash, ordinal)) {
            entry.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn lookup_reflects_inserts_and_removals() {
        let mut index = IdIndex::default();
        let mut known = BTreeSet::new();
        // Use few distinct hashes, so that many entries collide and probes wrap around.
        let hash_of = |it: u32| u64::from(it % 7) * 5;
        for step in 0_u32..5000 {
            let it = step.wrapping_mul(2_654_435_761) % 60;
            if known.insert(it) {
                index.insert(hash_of(it), it);
            } else {
                known.remove(&it);
                index.remove(hash_of(it), it);
            }
            for it in 0..60 {
                let found = index.get(hash_of(it), |found| found == it);
                assert_eq!(found.is_some(), known.contains(&it), "step {step}: {it}");
            }
        }
    }
}
