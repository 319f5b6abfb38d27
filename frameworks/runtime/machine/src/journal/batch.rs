//! Group commit: merges consecutive steps into one commit.

use super::{JournalEffects, redo};
use crate::{
    RecordWrite, Scheduler, SchedulerOutput, StoredRecord, storage_quota::MAX_COMMIT_BYTES,
};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// Bytes charged per record in addition to its name and value: 128 bytes, plus the scheduler's key
/// prefix.
const RECORD_OVERHEAD_BYTES: usize = 256;

/// One or more steps that are stored together.
#[derive(Debug)]
pub(super) struct CommitBatch<S: Scheduler> {
    /// The latest value of each record; `None` means that it is removed.
    records: BTreeMap<String, Option<Bytes>>,
    bytes: usize,
    pub effects: JournalEffects<S>,
    pub steps: usize,
    /// Whether a client or the master is waiting on one of the steps.
    pub is_awaited: bool,
}

impl<S: Scheduler> CommitBatch<S> {
    pub fn new(
        step: SchedulerOutput<S::Reply, S::Event>,
        view: S::View,
        is_awaited: bool,
    ) -> CommitBatch<S> {
        let mut batch = CommitBatch {
            records: BTreeMap::new(),
            bytes: 0,
            effects: JournalEffects {
                calls: step.calls,
                replies: step.replies,
                events: step.events,
                view: Some(view),
            },
            steps: 1,
            is_awaited,
        };
        for write in step.writes {
            let (name, value) = match write {
                RecordWrite::Put(record) => (record.name, Some(record.value)),
                RecordWrite::Remove(name) => (name, None),
            };
            batch.put(name, value);
        }
        batch
    }

    fn put(&mut self, name: String, value: Option<Bytes>) {
        self.bytes += record_size(&name, value.as_ref());
        if let Some(previous) = self.records.get(&name) {
            self.bytes -= record_size(&name, previous.as_ref());
        }
        self.records.insert(name, value);
    }

    /// Returns whether the batch has anything to store.
    pub fn has_writes(&self) -> bool {
        !self.records.is_empty()
    }

    /// Merges a later step into this batch, or returns it if the commit would become too large.
    /// Steps without writes always fit.
    pub fn try_merge(&mut self, later: CommitBatch<S>) -> Option<CommitBatch<S>> {
        let names = later.records.keys();
        let replaced = names.filter_map(|it| Some(record_size(it, self.records.get(it)?.as_ref())));
        let bytes = self.bytes + later.bytes - replaced.sum::<usize>();
        if !later.records.is_empty() && bytes > MAX_COMMIT_BYTES {
            return Some(later);
        }
        for (name, value) in later.records {
            self.put(name, value);
        }
        self.effects.append(later.effects);
        self.steps += later.steps;
        self.is_awaited |= later.is_awaited;
        None
    }

    /// Returns the commits that store the batch, the number of them that remain when its effects
    /// may be released, and the effects.
    pub fn into_commits(self) -> (VecDeque<Vec<RecordWrite>>, usize, JournalEffects<S>) {
        let writes = self.records.into_iter().map(|(name, value)| match value {
            Some(value) => RecordWrite::Put(StoredRecord { name, value }),
            None => RecordWrite::Remove(name),
        });
        let writes: Vec<RecordWrite> = writes.collect();
        let (commits, remaining) = match (writes.is_empty(), self.bytes > MAX_COMMIT_BYTES) {
            (true, _) => (VecDeque::new(), 0),
            (false, false) => ([writes].into(), 0),
            (false, true) => redo::plan_commits(writes),
        };
        (commits, remaining, self.effects)
    }
}

/// Returns the redo log commits for a step that is too large for one commit, or `None` if it fits.
pub(crate) fn redo_commits_if_oversized(
    writes: &[RecordWrite],
) -> Option<VecDeque<Vec<RecordWrite>>> {
    let bytes: usize = writes.iter().map(write_size).sum();
    (bytes > MAX_COMMIT_BYTES).then(|| redo::plan_commits(writes.to_vec()).0)
}

fn write_size(write: &RecordWrite) -> usize {
    match write {
        RecordWrite::Put(record) => record_size(&record.name, Some(&record.value)),
        RecordWrite::Remove(name) => record_size(name, None),
    }
}

fn record_size(name: &str, value: Option<&Bytes>) -> usize {
    RECORD_OVERHEAD_BYTES + name.len() + value.map_or(0, Bytes::len)
}

/// Splits writes into as many commits as they need, preserving their order.
pub(super) fn split_into_commits(writes: Vec<RecordWrite>) -> VecDeque<Vec<RecordWrite>> {
    let mut commits: VecDeque<Vec<RecordWrite>> = VecDeque::new();
    let mut remaining = 0;
    for write in writes {
        let size = write_size(&write);
        match commits.back_mut() {
            Some(commit) if size <= remaining => {
                commit.push(write);
                remaining -= size;
            }
            _ => {
                commits.push_back(vec![write]);
                remaining = MAX_COMMIT_BYTES.saturating_sub(size);
            }
        }
    }
    commits
}
