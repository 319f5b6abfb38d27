//! A hash table from IDs to ordinals. It supports only point lookups, not iteration, so its order
//! cannot affect any output.

/// Returns the 64-bit FNV-1a hash of `id`.
pub(crate) fn hash(id: &str) -> u64 {
    id.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

const EMPTY_SLOT: u32 = u32::MAX;

/// An open-addressing table of hashes and ordinals with linear probing. The IDs are stored by their
/// owners and compared through the `is_match` callback.
#[derive(Clone, Debug, Default)]
pub(crate) struct IdIndex {
    /// The length is a power of two, and the load factor is at most 0.5.
    slots: Vec<(u64, u32)>,
    length: usize,
}

impl IdIndex {
    fn home_slot(&self, hash: u64) -> usize {
        // The low bits of FNV depend mostly on the last bytes, which is where sequential IDs
        // differ.
        (hash ^ hash >> 32) as usize & (self.slots.len() - 1)
    }

    /// Returns the ordinal with this hash for which `is_match` is true.
    pub(crate) fn get(&self, hash: u64, is_match: impl Fn(u32) -> bool) -> Option<u32> {
        let slot = self.find_slot(hash, is_match)?;
        Some(self.slots[slot].1)
    }

    fn find_slot(&self, hash: u64, is_match: impl Fn(u32) -> bool) -> Option<usize> {
        if self.slots.is_empty() {
            return None;
        }
        let mut slot = self.home_slot(hash);
        loop {
            let (slot_hash, ordinal) = self.slots[slot];
            if ordinal == EMPTY_SLOT {
                return None;
            }
            if slot_hash == hash && is_match(ordinal) {
                return Some(slot);
            }
            slot = (slot + 1) & (self.slots.len() - 1);
        }
    }

    /// Inserts an ID that is not yet present.
    pub(crate) fn insert(&mut self, hash: u64, ordinal: u32) {
        if 2 * (self.length + 1) > self.slots.len() {
            let size = (4 * (self.length + 1)).next_power_of_two();
            let old_slots = std::mem::replace(&mut self.slots, vec![(0, EMPTY_SLOT); size]);
            self.length = 0;
            for (hash, ordinal) in old_slots {
                if ordinal != EMPTY_SLOT {
                    self.insert(hash, ordinal);
                }
            }
        }
        let mut slot = self.home_slot(hash);
        while self.slots[slot].1 != EMPTY_SLOT {
            slot = (slot + 1) & (self.slots.len() - 1);
        }
        self.slots[slot] = (hash, ordinal);
        self.length += 1;
    }

    /// Removes an ordinal.
    pub(crate) fn remove(&mut self, hash: u64, ordinal: u32) {
        let Some(mut hole) = self.find_slot(hash, |it| it == ordinal) else {
            return;
        };
        self.length -= 1;
        // Backward-shift deletion: move up the later entries that the hole would make unreachable.
        let mask = self.slots.len() - 1;
        let mut slot = hole;
        loop {
            self.slots[hole].1 = EMPTY_SLOT;
            loop {
                slot = (slot + 1) & mask;
                let (hash, ordinal) = self.slots[slot];
                if ordinal == EMPTY_SLOT {
                    return;
                }
                let start = self.home_slot(hash);
                let distance = |from: usize, to: usize| to.wrapping_sub(from) & mask;
                if distance(start, slot) >= distance(hole, slot) {
                    self.slots[hole] = (hash, ordinal);
                    hole = slot;
                    break;
                }
            }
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
            match known.insert(it) {
                true => index.insert(hash_of(it), it),
                false => {
                    known.remove(&it);
                    index.remove(hash_of(it), it);
                }
            }
            for it in 0..60 {
                let found = index.get(hash_of(it), |found| found == it);
                assert_eq!(found.is_some(), known.contains(&it), "step {step}: {it}");
            }
        }
    }
}
