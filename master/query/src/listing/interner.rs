//! A reference-counted ID interner. Rows refer to agents and frameworks by slot number, so looking
//! up the host of each of 200,000 tasks needs no string comparisons.

use imbl::{OrdMap, Vector};
use std::borrow::Borrow;

#[derive(Debug, Clone)]
struct InternerEntry<K, V> {
    id: K,
    /// The slot is freed when this reaches zero.
    ref_count: usize,
    value: V,
}

/// Values that can be looked up by ID or by slot number. Clones share unchanged data.
#[derive(Debug, Clone)]
pub(super) struct Interner<K: Ord, V> {
    slots: OrdMap<K, u32>,
    entries: Vector<Option<InternerEntry<K, V>>>,
    free_slots: Vector<u32>,
}

impl<K: Ord, V> Default for Interner<K, V> {
    fn default() -> Interner<K, V> {
        Interner {
            slots: OrdMap::new(),
            entries: Vector::new(),
            free_slots: Vector::new(),
        }
    }
}

impl<K, V> Interner<K, V>
where
    K: Ord + Clone + Borrow<str> + for<'a> From<&'a str>,
    V: Clone + Default,
{
    /// Adds a reference to `id` and returns its slot. A new ID gets the default value.
    pub(super) fn acquire(&mut self, id: &str) -> u32 {
        if let Some(slot) = self.slots.get(id).copied() {
            if let Some(Some(entry)) = self.entries.get_mut(slot as usize) {
                entry.ref_count += 1;
            }
            return slot;
        }
        let id = K::from(id);
        let entry = Some(InternerEntry {
            id: id.clone(),
            ref_count: 1,
            value: V::default(),
        });
        let slot = match self.free_slots.pop_back() {
            Some(slot) => {
                self.entries.set(slot as usize, entry);
                slot
            }
            None => {
                self.entries.push_back(entry);
                self.entries.len() as u32 - 1
            }
        };
        self.slots.insert(id, slot);
        slot
    }

    /// Drops a reference, and frees the slot if it was the last one.
    pub(super) fn release(&mut self, slot: u32) {
        let Some(cell) = self.entries.get_mut(slot as usize) else {
            return;
        };
        let Some(entry) = cell else {
            return;
        };
        entry.ref_count -= 1;
        if entry.ref_count == 0 {
            let id = entry.id.clone();
            *cell = None;
            self.slots.remove(&id);
            self.free_slots.push_back(slot);
        }
    }

    pub(super) fn get(&self, slot: u32) -> Option<&V> {
        let entry = self.entries.get(slot as usize)?.as_ref();
        entry.map(|it| &it.value)
    }

    pub(super) fn get_mut(&mut self, slot: u32) -> Option<&mut V> {
        let entry = self.entries.get_mut(slot as usize)?.as_mut();
        entry.map(|it| &mut it.value)
    }

    /// Returns the slot of `id`, if it is interned.
    pub(super) fn slot_of(&self, id: &str) -> Option<u32> {
        self.slots.get(id).copied()
    }

    /// Iterates over all entries in ID order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let slots = self.slots.iter();
        slots.filter_map(|(id, slot)| Some((id, self.get(*slot)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_master_machine::model::AgentId;

    #[test]
    fn slot_is_reused_after_last_release() {
        let mut interner = Interner::<AgentId, u8>::default();
        let slot_a = interner.acquire("a");
        assert_eq!(interner.acquire("a"), slot_a);
        let slot_b = interner.acquire("b");
        *interner.get_mut(slot_a).unwrap() = 7;
        let before = interner.clone();
        interner.release(slot_a);
        assert_eq!(
            (interner.get(slot_a), interner.slot_of("a")),
            (Some(&7), Some(slot_a))
        );
        interner.release(slot_a);
        assert_eq!((interner.get(slot_a), interner.slot_of("a")), (None, None));
        // The slot is reused, with the default value.
        assert_eq!(interner.acquire("c"), slot_a);
        let entries: Vec<_> = interner.iter().map(|(id, it)| (id.as_str(), *it)).collect();
        assert_eq!(entries, [("b", 0), ("c", 0)]);
        assert_ne!(slot_a, slot_b);
        assert_eq!(before.get(slot_a), Some(&7));
    }
}
