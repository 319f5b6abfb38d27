//! Simulated disks, which persist with a delay, lose unsynced writes in a crash, and fail.
//!
//! As in production, a master has two stores. The Raft log is written in groups of batches, and
//! each group survives a crash entirely or not at all. The record store is written behind the log.
//! A crash preserves a prefix of the unsynced groups, as in a checksummed log.

use crate::clock::SECOND;
use bytes::Bytes;
use std::{cell::RefCell, collections::BTreeMap, rc::Rc};
use tepui_replication_node::{
    FlushRequest, LogBatch, LogReadError, LogReader, SnapshotOrigin, StoredLog,
};

/// The slowdown factor that represents a hung disk.
pub const HUNG_DISK_FACTOR: u64 = 1 << 20;

/// Maximum duration of a write, so that a hung disk eventually recovers.
pub const MAX_WRITE_LATENCY: u64 = 6 * SECOND;

/// The contents of a log: its entries and the Raft state stored with them.
#[derive(Clone, Debug, Default)]
pub struct LogImage {
    /// Encoded entries by index.
    pub entries: BTreeMap<u64, Bytes>,
    /// The latest encoded Raft state.
    pub state: Option<Bytes>,
}

impl LogImage {
    fn write(&mut self, batch: &LogBatch) {
        if let Some(to) = batch.delete_to {
            self.entries = self.entries.split_off(&(to + 1));
        }
        if let Some(from) = batch.delete_from {
            self.entries.split_off(&from);
        }
        for (index, bytes) in &batch.entries {
            self.entries.insert(*index, bytes.clone());
        }
        if let Some(state) = &batch.state {
            self.state = Some(state.clone());
        }
    }
}

/// A simulated Raft log store.
#[derive(Clone, Debug, Default)]
pub struct LogStore {
    // The contents as the process sees them.
    current: LogImage,
    // The contents that are guaranteed to survive a crash.
    durable: LogImage,
    // The groups written since the last sync, oldest first.
    unsynced: Vec<Vec<LogBatch>>,
}

impl LogStore {
    /// Writes a group. With `sync`, it and all earlier groups become durable.
    pub fn write(&mut self, group: Vec<LogBatch>, sync: bool) {
        for batch in &group {
            self.current.write(batch);
        }
        self.unsynced.push(group);
        if sync {
            for group in self.unsynced.drain(..) {
                for batch in &group {
                    self.durable.write(batch);
                }
            }
        }
    }

    /// Simulates a power failure that preserves the first `keep` unsynced groups.
    pub fn crash(&mut self, keep: usize) {
        for group in self.unsynced.drain(..).take(keep) {
            for batch in &group {
                self.durable.write(batch);
            }
        }
        self.current = self.durable.clone();
    }

    /// Returns the number of groups that a crash may lose.
    pub fn unsynced_count(&self) -> usize {
        self.unsynced.len()
    }

    /// Returns the latest durable Raft state.
    pub fn durable_state(&self) -> Option<&Bytes> {
        self.durable.state.as_ref()
    }

    /// Returns the entry at `index` if it is durable.
    pub fn durable_entry(&self, index: u64) -> Option<&Bytes> {
        self.durable.entries.get(&index)
    }
}

/// A shared handle through which the Raft node reads its log.
#[derive(Clone, Debug, Default)]
pub struct SharedLog(pub Rc<RefCell<LogStore>>);

impl SharedLog {
    /// Returns the stored state that a Raft node starts from.
    pub fn stored_log(&self, snapshot_origin: Option<SnapshotOrigin>) -> StoredLog {
        let store = self.0.borrow();
        StoredLog {
            state: store.current.state.clone(),
            last_index: store
                .current
                .entries
                .last_key_value()
                .map_or(0, |(index, _)| *index),
            snapshot_origin,
        }
    }
}

impl LogReader for SharedLog {
    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Bytes>, LogReadError> {
        let store = self.0.borrow();
        let mut bytes = 0;
        let mut entries = Vec::new();
        for (expected, (index, entry)) in (low..).zip(store.current.entries.range(low..high)) {
            if *index != expected {
                return Err(LogReadError(format!("entry {expected} is missing")));
            }
            bytes += entry.len() as u64;
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }
}

/// A simulated record store. Every write is atomic and synced.
#[derive(Clone, Debug, Default)]
pub struct RecordStore {
    /// The records by key.
    pub records: BTreeMap<Bytes, Bytes>,
    /// The index of the last entry that the records reflect; initially 0.
    pub applied: u64,
    /// The index, term and membership of that entry.
    pub applied_origin: Option<SnapshotOrigin>,
    /// Whether the records are another master's snapshot with nothing applied since
    /// ([`FlushRequest::from_snapshot`]).
    pub from_snapshot: bool,
}

impl RecordStore {
    /// Writes changed records together with the log position that they reflect.
    pub fn write(&mut self, changes: Vec<(Bytes, Option<Bytes>)>, flush: FlushRequest) {
        for (key, record) in changes {
            match record {
                Some(record) => self.records.insert(key, record),
                None => self.records.remove(&key),
            };
        }
        self.applied = flush.origin.index;
        self.applied_origin = Some(flush.origin);
        self.from_snapshot = flush.from_snapshot;
    }

    /// Returns the snapshot's origin for a starting node, if the records came from another master.
    pub fn origin(&self) -> Option<SnapshotOrigin> {
        self.applied_origin.clone().filter(|_| self.from_snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(index: u64) -> LogBatch {
        LogBatch {
            entries: vec![(index, Bytes::from_static(b"x"))],
            state: Some(Bytes::from(vec![index as u8])),
            ..LogBatch::default()
        }
    }

    #[test]
    fn crash_loses_unsynced_writes() {
        let mut store = LogStore::default();
        store.write(vec![batch(1)], true);
        store.write(vec![batch(2)], false);
        store.write(vec![batch(3), batch(4)], false);
        let mut partial = store.clone();
        partial.crash(1);
        assert_eq!(partial.current.entries.len(), 2);
        store.crash(0);
        assert_eq!(store.current.entries.len(), 1);
        assert_eq!(store.current.state, Some(Bytes::from(vec![1])));
        store.write(vec![batch(2)], false);
        store.write(vec![batch(3)], true);
        store.crash(0);
        assert_eq!(store.current.entries.len(), 3);
    }
}
