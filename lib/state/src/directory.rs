//! The table of the directory's records: teams, users, tokens, hosts and networks.

use std::sync::Arc;

use prost::Message as _;
use tepui_protocol::log::{ChangeDirectory, DirectoryRecord, DirectoryTable};

use crate::{
    changes::diff_tables, dirty_tracking::RecordSlot, key::RecordKey, mutate::put_record,
    state::ClusterState, table::Table,
};

/// The records of the directory at one time. A clone is nearly free, and keeps nothing else alive.
#[derive(Clone, Debug, Default)]
pub struct DirectoryRecords {
    /// By the number of their table, and their name.
    pub(crate) slots: Table<(u64, Arc<str>), RecordSlot<DirectoryRecord>>,
    bytes: usize,
}

impl DirectoryRecords {
    /// Returns the records, by table and name.
    pub fn iter(&self) -> impl Iterator<Item = &DirectoryRecord> {
        self.slots.values().map(|slot| &*slot.record)
    }

    /// Returns the record of this name in a table.
    pub fn get(&self, table: DirectoryTable, name: &str) -> Option<&DirectoryRecord> {
        let slot = self.slots.get(&key_of(table, name))?;
        Some(&slot.record)
    }

    /// Returns their total encoded size.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether both are known to be the same, in constant time.
    pub fn is_same(&self, other: &DirectoryRecords) -> bool {
        self.slots.ptr_eq(&other.slots)
    }

    /// Returns the change from `before` to these, in time that is proportional to its size.
    pub fn change_since(&self, before: &DirectoryRecords) -> ChangeDirectory {
        let mut change = ChangeDirectory::default();
        for diff in diff_tables(&before.slots, &self.slots) {
            match (diff.before, diff.after) {
                (_, Some(new)) => change.put.push(DirectoryRecord::clone(new)),
                (Some(old), None) => change.remove(old.table(), &old.name),
                (None, None) => {}
            }
        }
        change
    }
}

pub(crate) fn key_of(table: DirectoryTable, name: &str) -> (u64, Arc<str>) {
    (table as u64, name.into())
}

pub(crate) fn record_key((table, name): (u64, Arc<str>)) -> RecordKey {
    RecordKey::Directory(table, name)
}

impl ClusterState {
    /// Returns the directory. It has no records below [`crate::DIRECTORY_RECORDS_VERSION`].
    pub fn directory(&self) -> &DirectoryRecords {
        &self.directory
    }

    pub(crate) fn apply_change_directory(&mut self, change: &ChangeDirectory) {
        for removed in &change.removed {
            let key = key_of(removed.table(), &removed.name);
            if let Some(slot) = self.directory.slots.remove(&key) {
                self.directory.bytes -= slot.record.encoded_len();
                self.tracker.mark_deleted(&slot, || record_key(key));
            }
        }
        for record in &change.put {
            self.put_directory_record(Arc::new(record.clone()));
        }
    }

    pub(crate) fn put_directory_record(&mut self, record: Arc<DirectoryRecord>) {
        let key = key_of(record.table(), &record.name);
        let DirectoryRecords { slots, bytes } = &mut self.directory;
        *bytes -= slots.get(&key).map_or(0, |old| old.record.encoded_len());
        *bytes += record.encoded_len();
        put_record(&mut self.tracker, slots, key, record, record_key);
    }
}
