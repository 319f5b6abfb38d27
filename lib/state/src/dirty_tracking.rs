//! Dirty-record tracking and the incremental state hash.
//!
//! The state hash is the wrapping sum of one 64-bit hash per record. It does not depend on order or
//! history, and changing a record costs one subtraction and one addition. Hashing is lazy: a record
//! that changes ten times between two reads of the hash is encoded once.
//!
//! The hash detects replicas that diverged through a bug or disk corruption. It does not resist
//! deliberate collisions, and need not, because only the leader creates records.
//!
//! Dirty keys are collected per generation, and each flush to disk starts a new one. A slot
//! remembers the generation in which its key was listed; an older generation means that the record
//! is clean. Changing a dirty record again is therefore free, and a record that is created and
//! deleted between two flushes is never written.

use std::sync::Arc;

use prost::Message;
use tepui_model::hash;

use crate::key::RecordKey;

/// A record in its table, with its cached hash and dirty-tracking state.
#[derive(Clone, Debug)]
pub(crate) struct RecordSlot<V> {
    pub(crate) record: Arc<V>,
    // Valid while `is_hashed`. Otherwise the key is in the tracker's `unhashed` list.
    hash: u64,
    is_hashed: bool,
    // The generation in which the key was listed as changed, or 0 for none.
    dirty_generation: u32,
    // The record was created in that generation: its key is either not on disk or already listed as
    // deleted.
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

/// A type-erased record, which can be encoded later on another thread.
pub(crate) trait AnyRecord: Send + Sync {
    fn encode_record(&self) -> Vec<u8>;
}

pub(crate) type SharedRecord = Arc<dyn AnyRecord>;

impl<V: Message> AnyRecord for V {
    fn encode_record(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
}

/// A type-erased [`RecordSlot`].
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

/// The keys to be written to disk in the next flush.
#[derive(Debug)]
struct DirtyKeys {
    // Incremented by every flush.
    generation: u32,
    // Keys that were put or edited. May contain duplicates, and keys that were deleted since.
    changed: Vec<RecordKey>,
    // Deleted keys that may be on disk. Some may have been recreated since.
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
    // Wrapping sum of the hashes of all hashed records.
    hash_sum: u64,
    // Keys of the records that are not hashed. May contain duplicates, and keys that were deleted
    // since.
    unhashed: Vec<RecordKey>,
    // Tracking is disabled, because the hash will never be read.
    stopped: bool,
    // `None` in a clone.
    dirty: Option<DirtyKeys>,
}

impl Clone for ChangeTracker {
    /// Clones without dirty tracking. Only the original is flushed to disk, so a clone's lists
    /// would grow forever.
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

    /// Creates the slot for a new record. `key` is called only if tracking is enabled.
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

    /// Replaces the record in a slot and returns the old one.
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

    /// Edits a record in place, cloning it first if it is shared (copy-on-write).
    pub(crate) fn edit<V: Clone>(
        &mut self,
        slot: &mut RecordSlot<V>,
        key: impl FnOnce() -> RecordKey,
        change: impl FnOnce(&mut V),
    ) {
        change(Arc::make_mut(&mut slot.record));
        self.mark_changed(slot, |_| key());
    }

    /// Marks a record as dirty and unhashed.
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

    /// Removes a deleted record from the hash, and lists its key for deletion if it may be on disk.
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

    /// Takes the keys of the records that may need hashing. Check each with
    /// [`AnyRecordSlot::is_hashed`].
    pub(crate) fn take_unhashed(&mut self) -> Vec<RecordKey> {
        std::mem::take(&mut self.unhashed)
    }

    pub(crate) fn unhashed_len(&self) -> usize {
        self.unhashed.len()
    }

    /// Permanently disables hashing and dirty tracking.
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

    /// Starts a new generation and returns the changed and the deleted keys. The caller must write
    /// the changed records that still exist, and delete the others that still do not.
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

    /// Moves the dirty keys to the tracker of another copy of the same records. That copy's slots
    /// know nothing about these keys, so the keys get a new generation that no slot refers to.
    pub(crate) fn transfer_dirty(&mut self, target: &mut ChangeTracker) {
        target.dirty = self.dirty.take().map(|it| DirtyKeys {
            generation: it.generation + 1,
            ..it
        });
    }

    /// Marks all records as clean.
    pub(crate) fn reset_dirty(&mut self) {
        let generation = self.dirty.as_ref().map_or(0, |it| it.generation);
        self.dirty = Some(DirtyKeys::new(generation + 1));
    }
}

/// Hashes one record: its encoded key, then its encoded value.
pub(crate) fn record_hash(key: &RecordKey, record: &[u8]) -> u64 {
    hash::bytes(hash::bytes(hash::SEED, &key.to_bytes()), record)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Replicas of different releases compare this hash, so its values must never change.
    #[test]
    fn record_hash_is_stable() {
        let hash = record_hash(&RecordKey::Agent("a".into()), b"0123456789");
        assert_eq!(hash, 13_961_981_771_139_547_565);
    }
}
