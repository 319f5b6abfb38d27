//! Log compaction policy: decides up to which index the Raft log can be deleted.
//!
//! An entry is compacted once the flushed records include it and at least
//! [`crate::DriverConfig::log_retention_bytes`] of newer entries follow it. The driver checks this
//! on every step, unless a peer is loading a snapshot, and calls [`crate::RaftNode::compact_log`].

use std::{collections::VecDeque, ops::RangeInclusive};

/// Tracks cumulative byte offsets of the log, so that it can be compacted by size.
#[derive(Debug)]
pub(crate) struct LogCompactionTracker {
    // Pairs of an entry index and the total bytes up to that entry, both ascending.
    offsets: VecDeque<(u64, u64)>,
    total_bytes: u64,
    retention_bytes: u64,
}

/// Resolution of the offsets within the retained bytes. A higher value would only cost memory.
const OFFSETS_PER_RETENTION_WINDOW: u64 = 256;

/// A low estimate for an entry from before a restart, so that startup need not read the log.
const STORED_ENTRY_BYTES: u64 = 64;

impl LogCompactionTracker {
    /// Creates a tracker that retains about `retention_bytes` of the entries after `last_index`.
    pub(crate) fn new(last_index: u64, retention_bytes: u64) -> LogCompactionTracker {
        LogCompactionTracker {
            offsets: VecDeque::from([(last_index, 0)]),
            total_bytes: 0,
            retention_bytes,
        }
    }

    /// Resets the tracker for a log that starts after `last_index`.
    pub(crate) fn reset(&mut self, last_index: u64) {
        *self = LogCompactionTracker::new(last_index, self.retention_bytes);
    }

    /// Returns the total bytes appended since the tracker was created or reset.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// Records the entries that are on disk at startup. Otherwise a master that always restarts
    /// before it has written the retained bytes would never compact its log.
    pub(crate) fn record_stored(&mut self, indexes: RangeInclusive<u64>) {
        for index in indexes {
            self.record_append(index, STORED_ENTRY_BYTES);
        }
    }

    /// Records that `bytes` were appended and the log now ends at `last_index`.
    pub(crate) fn record_append(&mut self, last_index: u64, bytes: u64) {
        self.total_bytes += bytes;
        // Drop the offsets of entries that a new leader has overwritten.
        while self
            .offsets
            .back()
            .is_some_and(|(index, _)| *index >= last_index)
        {
            self.offsets.pop_back();
        }
        let min_spacing = self.retention_bytes / OFFSETS_PER_RETENTION_WINDOW;
        let is_too_close = self.offsets.len() >= 2
            && self.total_bytes - self.offsets[self.offsets.len() - 2].1 < min_spacing;
        if is_too_close {
            self.offsets.pop_back();
        }
        self.offsets.push_back((last_index, self.total_bytes));
    }

    /// Returns the highest index up to which the log can be compacted, and drops the offsets up to
    /// it. Entries after `flushed_index` are always retained.
    pub(crate) fn take_compaction_index(&mut self, flushed_index: u64) -> Option<u64> {
        let mut compaction_index = None;
        while let Some(&(index, bytes)) = self.offsets.front()
            && index <= flushed_index
            && self.total_bytes - bytes >= self.retention_bytes
        {
            compaction_index = Some(index);
            self.offsets.pop_front();
        }
        compaction_index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_keeps_unflushed_and_recent_entries() {
        let mut tracker = LogCompactionTracker::new(10, 2000);
        for index in 11..=20 {
            tracker.record_append(index, 1000);
        }
        assert_eq!(tracker.total_bytes(), 10_000);
        assert_eq!(tracker.take_compaction_index(9), None);
        assert_eq!(tracker.take_compaction_index(14), Some(14));
        assert_eq!(tracker.take_compaction_index(20), Some(18));
        assert_eq!(tracker.take_compaction_index(20), None);
        tracker.reset(30);
        assert_eq!(
            (tracker.total_bytes(), tracker.take_compaction_index(29)),
            (0, None)
        );
    }

    #[test]
    fn entries_from_before_a_restart_are_compacted() {
        let mut tracker = LogCompactionTracker::new(10, 20 * STORED_ENTRY_BYTES);
        tracker.record_stored(11..=100);
        assert_eq!(tracker.take_compaction_index(100), Some(80));
    }

    #[test]
    fn small_entries_share_an_offset() {
        let mut tracker = LogCompactionTracker::new(0, 16 << 20);
        for index in 1..=20_000 {
            tracker.record_append(index, 1000);
        }
        assert!(tracker.offsets.len() < 700, "{}", tracker.offsets.len());
        assert!(
            tracker
                .take_compaction_index(20_000)
                .is_some_and(|it| it > 3000)
        );
    }
}
