//! Log storage for raft-rs: serves the newest entries from a memory cache and older ones from disk.

use std::collections::VecDeque;

use raft::{
    GetEntriesContext, RaftState, Storage, StorageError,
    eraftpb::{ConfState, Entry, HardState, Snapshot},
};

use crate::{
    codec::{self, PersistentState},
    disk::{LogReadError, LogReader},
};

#[derive(Debug)]
pub(crate) struct LogStorage<D> {
    disk: D,
    pub(crate) state: PersistentState,
    // A contiguous suffix of the log. Earlier entries exist only on disk.
    cache: VecDeque<Entry>,
    cache_bytes: u64,
    last_index: u64,
    // Index and term of the last committed entry delivered to the application.
    pub(crate) last_delivered: (u64, u64),
}

// Returns the approximate size of an entry in memory and on the wire.
fn entry_size(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len() + 32) as u64
}

impl<D: LogReader> LogStorage<D> {
    pub(crate) fn new(disk: D, state: PersistentState, last_index: u64) -> LogStorage<D> {
        let last_index = last_index.max(state.compacted_index);
        LogStorage {
            disk,
            state,
            cache: VecDeque::new(),
            cache_bytes: 0,
            last_index,
            last_delivered: (0, 0),
        }
    }

    fn first_cached_index(&self) -> u64 {
        self.last_index + 1 - self.cache.len() as u64
    }

    /// Appends entries, replacing all existing ones from the first new index on. If the log got
    /// shorter, returns the first index that was removed without a replacement.
    pub(crate) fn append(&mut self, entries: &[Entry]) -> Option<u64> {
        let first = entries.first()?.index;
        let old_last_index = self.last_index;
        assert!(
            self.state.compacted_index < first && first <= old_last_index + 1,
            "entry {first} cannot be appended to a log with entries {}..={old_last_index}",
            self.state.compacted_index + 1,
        );
        while self.last_index >= first {
            if let Some(entry) = self.cache.pop_back() {
                self.cache_bytes -= entry_size(&entry);
            }
            self.last_index -= 1;
        }
        for entry in entries {
            self.cache_bytes += entry_size(entry);
            self.cache.push_back(entry.clone());
            self.last_index += 1;
        }
        (self.last_index < old_last_index).then_some(self.last_index + 1)
    }

    /// Evicts the oldest cached entries until at most `max_bytes` remain. Entries from `keep_from`
    /// on are never evicted.
    pub(crate) fn trim_cache(&mut self, keep_from: u64, max_bytes: u64) {
        while self.cache_bytes > max_bytes
            && let Some(entry) = self.cache.front()
            && entry.index < keep_from
        {
            self.cache_bytes -= entry_size(entry);
            self.cache.pop_front();
        }
    }

    /// Compacts the log: drops all entries up to and including `index`.
    pub(crate) fn compact(&mut self, index: u64, term: u64) {
        self.state.compacted_index = index;
        self.state.compacted_term = term;
        while let Some(entry) = self.cache.front()
            && entry.index <= index
        {
            self.cache_bytes -= entry_size(entry);
            self.cache.pop_front();
        }
    }

    /// Drops the whole log, which then starts after the snapshot at `index`.
    pub(crate) fn reset_to_snapshot(&mut self, index: u64, term: u64) {
        self.cache.clear();
        self.cache_bytes = 0;
        self.state.compacted_index = index;
        self.state.compacted_term = term;
        self.last_index = index;
        self.last_delivered = (index, term);
    }

    fn read_from_disk(
        &self,
        low: u64,
        high: u64,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, LogReadError> {
        let mut entries = Vec::new();
        for bytes in self.disk.entries(low, high, max_bytes)? {
            let entry = codec::decode_entry(bytes).map_err(|it| LogReadError(it.to_string()))?;
            let expected = low + entries.len() as u64;
            if entry.index != expected {
                let actual = entry.index;
                let message = format!("entry {expected} is missing; found entry {actual} instead");
                return Err(LogReadError(message));
            }
            entries.push(entry);
        }
        if entries.is_empty() {
            Err(LogReadError(format!("entry {low} is missing")))
        } else {
            Ok(entries)
        }
    }
}

fn to_raft_error(error: LogReadError) -> raft::Error {
    raft::Error::Store(StorageError::Other(Box::new(error)))
}

impl<D: LogReader> Storage for LogStorage<D> {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let hard_state = HardState {
            term: self.state.term,
            vote: self.state.vote,
            commit: self.state.commit,
            ..HardState::default()
        };
        let conf_state: ConfState = codec::to_conf_state(&self.state.members);
        Ok(RaftState::new(hard_state, conf_state))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.state.compacted_index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        assert!(
            high <= self.last_index + 1,
            "index {high} is past the end of the log"
        );
        let max_bytes = max_size.into().unwrap_or(u64::MAX);
        let first_cached = self.first_cached_index();
        let mut entries = Vec::new();
        if low < first_cached {
            entries = self
                .read_from_disk(low, high.min(first_cached), max_bytes)
                .map_err(to_raft_error)?;
        }
        let mut bytes: u64 = entries.iter().map(entry_size).sum();
        // If the disk read stopped early at the size limit, the cached entries do not follow it.
        let next_index = low + entries.len() as u64;
        if next_index < first_cached {
            return Ok(entries);
        }
        for index in next_index..high {
            // In bounds: `index` is below `high`, which was checked against the end of the log.
            let entry = &self.cache[(index - first_cached) as usize];
            bytes += entry_size(entry);
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.state.compacted_index {
            return Ok(self.state.compacted_term);
        }
        if index < self.state.compacted_index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        if index > self.last_index {
            return Err(raft::Error::Store(StorageError::Unavailable));
        }
        let first_cached = self.first_cached_index();
        if index >= first_cached {
            return Ok(self.cache[(index - first_cached) as usize].term);
        }
        let entries = self
            .read_from_disk(index, index + 1, 0)
            .map_err(to_raft_error)?;
        Ok(entries[0].term)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.state.compacted_index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last_index)
    }

    /// Returns only the snapshot metadata. The records are transferred outside of Raft messages.
    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        let (index, term) = self.last_delivered;
        if index < request_index || index == 0 {
            let error = StorageError::SnapshotTemporarilyUnavailable;
            return Err(raft::Error::Store(error));
        }
        Ok(codec::build_snapshot(index, term, &self.state.members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    struct FakeDisk(Vec<Entry>);

    impl LogReader for FakeDisk {
        fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Bytes>, LogReadError> {
            let mut bytes = 0;
            let mut encoded = Vec::new();
            for entry in self.0.iter().filter(|it| (low..high).contains(&it.index)) {
                bytes += entry_size(entry);
                if bytes > max_bytes && !encoded.is_empty() {
                    break;
                }
                encoded.push(codec::encode_entry(entry));
            }
            Ok(encoded)
        }
    }

    fn entry(index: u64, term: u64) -> Entry {
        Entry {
            index,
            term,
            data: Bytes::from(vec![0; 68]),
            ..Entry::default()
        }
    }

    fn indices(log: &LogStorage<FakeDisk>, low: u64, high: u64, max: u64) -> Vec<u64> {
        let entries = log.entries(low, high, max, GetEntriesContext::empty(false));
        entries
            .expect("entries")
            .iter()
            .map(|it| it.index)
            .collect()
    }

    #[test]
    fn reads_span_disk_and_cache() {
        let disk = FakeDisk((1..=4).map(|it| entry(it, 1)).collect());
        let mut log = LogStorage::new(disk, PersistentState::default(), 4);
        assert_eq!(log.append(&[entry(5, 2), entry(6, 2)]), None);
        assert_eq!(indices(&log, 1, 7, u64::MAX), [1, 2, 3, 4, 5, 6]);
        // A read returns at least one entry and then as many as fit, even if it stops before
        // reaching the cache.
        assert_eq!(indices(&log, 2, 7, 0), [2]);
        assert_eq!(indices(&log, 2, 7, 200), [2, 3]);
        assert_eq!(indices(&log, 5, 7, 0), [5]);
        assert_eq!(indices(&log, 3, 7, 350), [3, 4, 5]);
        assert_eq!(log.term(4).expect("on disk"), 1);
        assert_eq!(log.term(5).expect("in memory"), 2);
        assert!(log.term(7).is_err());

        // An entry from a new leader replaces the cached entries and one entry on disk.
        assert_eq!(log.append(&[entry(4, 3)]), Some(5));
        assert_eq!(log.last_index().expect("last"), 4);
        assert_eq!(log.term(4).expect("in memory"), 3);

        log.compact(2, 1);
        assert_eq!(log.first_index().expect("first"), 3);
        assert_eq!(log.term(2).expect("term of the last compacted entry"), 1);
        assert!(log.term(1).is_err());
        assert!(
            log.entries(2, 4, None, GetEntriesContext::empty(false))
                .is_err()
        );
    }

    #[test]
    fn gap_in_log_is_an_error() {
        let disk = FakeDisk(vec![entry(1, 1), entry(3, 1)]);
        let log = LogStorage::new(disk, PersistentState::default(), 3);
        assert!(
            log.entries(1, 4, None, GetEntriesContext::empty(false))
                .is_err()
        );
        assert!(log.term(2).is_err());
    }

    #[test]
    fn trim_cache_respects_size_limit() {
        let disk = FakeDisk((1..=10).map(|it| entry(it, 1)).collect());
        let mut log = LogStorage::new(disk, PersistentState::default(), 0);
        let entries: Vec<_> = (1..=10).map(|it| entry(it, 1)).collect();
        log.append(&entries);
        log.trim_cache(6, 0);
        assert_eq!(log.first_cached_index(), 6);
        log.trim_cache(100, 250);
        assert_eq!(log.first_cached_index(), 9);
        assert_eq!(indices(&log, 1, 11, u64::MAX).len(), 10);
    }
}
