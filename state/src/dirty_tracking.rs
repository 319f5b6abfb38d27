//! Books about rows: which have changed, and the hash over all of them.
//!
//! The hash of the state is the wrapping sum of one 64-bit hash per row, so it does
//! not depend on order or history and one changed row costs one subtraction and one
//! addition. Hashing is lazy: a row that changes ten times between two looks at the
//! hash is encoded once.
//!
//! The hash finds replicas that differ by a mistake or a broken disk; it does not
//! withstand somebody who chooses rows to collide, and need not: only the leader
//! chooses rows.
//!
//! Slots know where their keys stand in the books, so that a row that changes again costs
//! nothing there, and one that comes and goes between two writings is never written. What is to
//! be written stands on a page; each writing turns it, and a slot that names an older page stands
//! nowhere.

use std::sync::Arc;

use prost::Message;
use tepui_model::hash;

use crate::key::RecordKey;

/// A row in its table, with its share of the hash and its place in the books.
#[derive(Clone, Debug)]
pub(crate) struct RecordSlot<V> {
    pub(crate) record: Arc<V>,
    // While it is hashed; otherwise the key stands among the unhashed.
    hash: u64,
    is_hashed: bool,
    // The page on which the key stands as changed; 0 for none.
    dirty_generation: u32,
    // The row came on that page: the disk has none of its key, or it is among those gone.
    is_new: bool,
}

impl<V> RecordSlot<V> {
    fn new(record: Arc<V>) -> RecordSlot<V> {
        RecordSlot {
            record,
            hash: 0,
            is_hashed: false,
            dirty_generation: 0,
            is_new: false,
        }
    }
}

/// A row of any table, to be encoded later and elsewhere.
pub(crate) trait AnyRecord: Send + Sync {
    fn encode_record(&self) -> Vec<u8>;
}

pub(crate) type SharedRecord = Arc<dyn AnyRecord>;

impl<V: Message> AnyRecord for V {
    fn encode_record(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
}

/// A slot of any table.
pub(crate) trait AnyRecordSlot {
    fn encode(&self) -> Vec<u8>;
    fn shared_record(&self) -> SharedRecord;
    fn is_hashed(&self) -> bool;
    fn set_hash(&mut self, hash: u64);
}

impl<V: AnyRecord + 'static> AnyRecordSlot for RecordSlot<V> {
    fn encode(&self) -> Vec<u8> {
        self.record.encode_record()
    }

    fn shared_record(&self) -> SharedRecord {
        Arc::clone(&self.record) as SharedRecord
    }

    fn is_hashed(&self) -> bool {
        self.is_hashed
    }

    fn set_hash(&mut self, hash: u64) {
        self.hash = hash;
        self.is_hashed = true;
    }
}

/// What is to be written to the disk.
#[derive(Debug)]
struct DirtyKeys {
    // Rises with every writing; slots name it.
    generation: u32,
    // Put or edited; some twice, and some gone since.
    changed: Vec<RecordKey>,
    // Removed, though the disk may have them; some are there again since.
    deleted: Vec<RecordKey>,
}

impl DirtyKeys {
    fn new(generation: u32) -> DirtyKeys {
        DirtyKeys {
            generation,
            changed: Vec::new(),
            deleted: Vec::new(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct ChangeTracker {
    // Sum over the rows that are hashed.
    hash_sum: u64,
    // The other ones; some twice, and some gone since.
    unhashed: Vec<RecordKey>,
    // Nobody will ask for the hash.
    stopped: bool,
    // `None` in a copy.
    dirty: Option<DirtyKeys>,
}

impl Clone for ChangeTracker {
    /// Writing behind is the original's business: a copy that nobody drains would only grow.
    fn clone(&self) -> ChangeTracker {
        ChangeTracker {
            hash_sum: self.hash_sum,
            unhashed: self.unhashed.clone(),
            stopped: self.stopped,
            dirty: None,
        }
    }
}

impl ChangeTracker {
    pub(crate) fn new() -> ChangeTracker {
        ChangeTracker {
            hash_sum: 0,
            unhashed: Vec::new(),
            stopped: false,
            dirty: Some(DirtyKeys::new(1)),
        }
    }

    /// A row that was not there; `key` is only asked for when it is written down.
    pub(crate) fn add<V>(
        &mut self,
        record: Arc<V>,
        key: impl FnOnce() -> RecordKey,
    ) -> RecordSlot<V> {
        let mut slot = RecordSlot::new(record);
        if self.stopped {
            return slot;
        }
        let key = key();
        if let Some(dirty) = &mut self.dirty {
            dirty.changed.push(key.clone());
            slot.dirty_generation = dirty.generation;
            slot.is_new = true;
        }
        self.unhashed.push(key);
        slot
    }

    /// Another row in the place of the one that is there, which is returned.
    pub(crate) fn replace<V>(
        &mut self,
        slot: &mut RecordSlot<V>,
        record: Arc<V>,
        key: impl FnOnce() -> RecordKey,
    ) -> Arc<V> {
        let old = std::mem::replace(&mut slot.record, record);
        self.mark_changed(slot, |_| key());
        old
    }

    /// Changes a row in place, or a copy when somebody shares it.
    pub(crate) fn edit<V: Clone>(
        &mut self,
        slot: &mut RecordSlot<V>,
        key: impl FnOnce() -> RecordKey,
        change: impl FnOnce(&mut V),
    ) {
        change(Arc::make_mut(&mut slot.record));
        self.mark_changed(slot, |_| key());
    }

    /// The row is not what it was.
    pub(crate) fn mark_changed<V>(
        &mut self,
        slot: &mut RecordSlot<V>,
        key: impl FnOnce(&V) -> RecordKey,
    ) {
        if self.stopped {
            return;
        }
        let was_hashed = std::mem::replace(&mut slot.is_hashed, false);
        if was_hashed {
            self.hash_sum = self.hash_sum.wrapping_sub(slot.hash);
        }
        let dirty = self
            .dirty
            .as_mut()
            .filter(|it| it.generation != slot.dirty_generation);
        if !was_hashed && dirty.is_none() {
            return;
        }
        let key = key(&slot.record);
        if let Some(dirty) = dirty {
            slot.dirty_generation = dirty.generation;
            slot.is_new = false;
            dirty.changed.push(key.clone());
        }
        if was_hashed {
            self.unhashed.push(key);
        }
    }

    /// A row is gone.
    pub(crate) fn mark_deleted<V>(
        &mut self,
        slot: &RecordSlot<V>,
        key: impl FnOnce() -> RecordKey,
    ) {
        if self.stopped {
            return;
        }
        if slot.is_hashed {
            self.hash_sum = self.hash_sum.wrapping_sub(slot.hash);
        }
        if let Some(dirty) = &mut self.dirty
            && !(slot.is_new && slot.dirty_generation == dirty.generation)
        {
            dirty.deleted.push(key());
        }
    }

    /// What may have to be hashed; see [`AnySlot::is_hashed`].
    pub(crate) fn take_unhashed(&mut self) -> Vec<RecordKey> {
        std::mem::take(&mut self.unhashed)
    }

    pub(crate) fn unhashed_len(&self) -> usize {
        self.unhashed.len()
    }

    /// From here on nothing is written down.
    pub(crate) fn stop(&mut self) {
        *self = ChangeTracker {
            stopped: true,
            dirty: None,
            ..ChangeTracker::new()
        };
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped
    }

    pub(crate) fn add_hash(&mut self, hash: u64) {
        self.hash_sum = self.hash_sum.wrapping_add(hash);
    }

    pub(crate) fn hash_sum(&self) -> u64 {
        debug_assert!(self.unhashed.is_empty());
        self.hash_sum
    }

    /// Keys of rows to be written, if they are there, and of rows to be removed, if they are not.
    pub(crate) fn take_dirty(&mut self) -> (Vec<RecordKey>, Vec<RecordKey>) {
        let Some(dirty) = &mut self.dirty else {
            return (Vec::new(), Vec::new());
        };
        let next = DirtyKeys::new(dirty.generation + 1);
        let taken = std::mem::replace(dirty, next);
        (taken.changed, taken.deleted)
    }

    pub(crate) fn dirty_len(&self) -> usize {
        let dirty = self.dirty.as_ref();
        dirty.map_or(0, |it| it.changed.len() + it.deleted.len())
    }

    /// The keys that are to be written go over to the books of another copy of the same rows,
    /// whose slots know nothing of them: on a page that none of them names.
    pub(crate) fn transfer_dirty(&mut self, target: &mut ChangeTracker) {
        target.dirty = self.dirty.take().map(|it| DirtyKeys {
            generation: it.generation + 1,
            ..it
        });
    }

    /// Nothing is dirty as of now.
    pub(crate) fn reset_dirty(&mut self) {
        let generation = self.dirty.as_ref().map_or(0, |it| it.generation);
        self.dirty = Some(DirtyKeys::new(generation + 1));
    }
}

/// The hash of one row: its key's bytes, then its own.
pub(crate) fn record_hash(key: &RecordKey, record: &[u8]) -> u64 {
    hash::bytes(hash::bytes(hash::SEED, &key.to_bytes()), record)
}

#[cfg(test)]
mod tests {
    use super::*;

    // The hash is compared between releases: its values are permanent.
    #[test]
    fn record_hash_is_stable() {
        let hash = record_hash(&RecordKey::Agent("a".into()), b"0123456789");
        assert_eq!(hash, 13_961_981_771_139_547_565);
    }
}
