//! Disks that persist late, forget at a crash what was not synced, and fail.
//!
//! A master has two stores, as in production: the log, written in groups of batches each of which
//! survives a crash wholly or not at all, and the rows, written behind. What a crash leaves of
//! unsynced groups is a prefix, as a log with check sums leaves it.

use crate::clock::SECOND;
use bytes::Bytes;
use std::{cell::RefCell, collections::BTreeMap, rc::Rc};
use tepui_replication_node::{
    FlushRequest, LogBatch, LogReadError, LogReader, SnapshotOrigin, StoredLog,
};

/// So many times as slow as others, a disk hangs.
pub const HUNG_DISK_FACTOR: u64 = 1 << 20;

/// The longest write: a disk that hangs comes back.
pub const MAX_WRITE_LATENCY: u64 = 6 * SECOND;

/// Entries and the record beside them.
#[derive(Clone, Debug, Default)]
pub struct LogImage {
    /// Encoded entries by index.
    pub entries: BTreeMap<u64, Bytes>,
    /// The newest record.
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

/// The log's store.
#[derive(Clone, Debug, Default)]
pub struct LogStore {
    // As the process sees it.
    current: LogImage,
    // As a crash leaves it at least.
    durable: LogImage,
    // Written since the last sync, oldest first.
    unsynced: Vec<Vec<LogBatch>>,
}

impl LogStore {
    /// A group has been written; with a sync it and all before it are durable.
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

    /// The power goes: of what was not synced, `keep` groups survive.
    pub fn crash(&mut self, keep: usize) {
        for group in self.unsynced.drain(..).take(keep) {
            for batch in &group {
                self.durable.write(batch);
            }
        }
        self.current = self.durable.clone();
    }

    /// Groups that a crash may take.
    pub fn unsynced_count(&self) -> usize {
        self.unsynced.len()
    }

    /// The newest record, if a crash now would leave it.
    pub fn durable_state(&self) -> Option<&Bytes> {
        self.durable.state.as_ref()
    }

    /// The entry under an index, if a crash now would leave it.
    pub fn durable_entry(&self, index: u64) -> Option<&Bytes> {
        self.durable.entries.get(&index)
    }
}

/// The log as the node reads it back.
#[derive(Clone, Debug, Default)]
pub struct SharedLog(pub Rc<RefCell<LogStore>>);

impl SharedLog {
    /// What a starting node is told.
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

/// The rows' store: every write is one, synced.
#[derive(Clone, Debug, Default)]
pub struct RecordStore {
    /// Rows by key.
    pub records: BTreeMap<Bytes, Bytes>,
    /// As of which entry they are; 0 at the beginning.
    pub applied: u64,
    /// That entry, its term, and the members as of it.
    pub applied_origin: Option<SnapshotOrigin>,
    /// They came from another master, and nothing was applied since ([`Flush::fetched`]).
    pub from_snapshot: bool,
}

impl RecordStore {
    /// Writes changed rows with what they stand for.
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

    /// What a starting node is told of rows that came from another master.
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
