//! How many bytes of the log lie behind which entry.

use std::collections::VecDeque;

/// Remembers where the log stood, to cut it by bytes.
#[derive(Debug)]
pub(crate) struct LogCompactionTracker {
    // Index of an entry, and bytes of all entries up to it, both rising.
    offsets: VecDeque<(u64, u64)>,
    total_bytes: u64,
    retention_bytes: u64,
}

/// So many marks for what is kept: more would only cost memory.
const OFFSETS_PER_RETENTION_WINDOW: u64 = 256;

impl LogCompactionTracker {
    /// About `keep` bytes of entries are to stay. Those up to `last` lie in the log from before;
    /// their bytes are unknown and count as none.
    pub(crate) fn new(last_index: u64, retention_bytes: u64) -> LogCompactionTracker {
        LogCompactionTracker {
            offsets: VecDeque::from([(last_index, 0)]),
            total_bytes: 0,
            retention_bytes,
        }
    }

    /// The log begins anew behind the entry `last`.
    pub(crate) fn reset(&mut self, last_index: u64) {
        *self = LogCompactionTracker::new(last_index, self.retention_bytes);
    }

    /// Bytes of all entries so far.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// The log has grown by `bytes`, up to the entry `last`.
    pub(crate) fn record_append(&mut self, last_index: u64, bytes: u64) {
        self.total_bytes += bytes;
        // Entries replaced by another leader's are shorter than what was marked.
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

    /// The last entry that may be cut, when those after `flushed` must stay as well.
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
