//! What the masters keep of a scheduler: each row has its bounds, and all of them together a quota.
//!
//! One whose rows are not taken cannot lead. So clients are refused before anything is changed
//! ([`Room::admit`]), as long as there is room for what happens to that which is defined; and what slips
//! through is found by the [`Journal`](crate::Journal), before the first byte of it is stored.

use crate::{RecordWrite, StoredRecord, journal};
use std::collections::BTreeMap;

/// Bytes of a value that the state service takes.
const MAX_VALUE_BYTES: usize = 1 << 20;
/// Bytes of a name. It takes 512, and has the scheduler's folder before them.
const MAX_NAME_BYTES: usize = 400;
/// What a row costs beside its name and its value: 128 bytes, and a folder.
const RECORD_OVERHEAD_BYTES: u64 = 128 + 32;
/// Of a name that is told.
const MAX_NAME_CHARS_IN_ERROR: usize = 80;
/// Bytes of a commit: the state service takes 4 MiB, and the condition is in it, too. A step beyond this is stored
/// twice for a while, in parts and then row by row ([`journal::parts`]).
pub(crate) const MAX_COMMIT_BYTES: usize = (4 << 20) - (16 << 10);

/// Of each hundred bytes so many are for what clients define; the others for what happens to it. Definitions themselves grow by
/// that: small jobs, by what is said of their last runs, by 8 %.
const CLIENT_LIMIT_PERCENT: u64 = 80;
/// Who removes something may first need a little more.
const REMOVAL_LIMIT_PERCENT: u64 = 95;
/// From here on nothing is launched: what runs needs the rest to end, and clients to remove something.
const LAUNCH_LIMIT_PERCENT: u64 = 95;
/// What those hear who wait for that.
pub const QUOTA_FULL_MESSAGE: &str = "launches are paused because this scheduler's storage quota is full: delete definitions, or \
     raise --state_quota on both the scheduler and the masters";
/// Of all that a client causes in a step.
const STEP_LIMIT_PERCENT: u64 = 98;
/// So much more is stored as long as the masters take it: a run, a task that is to end.
const SMALL_WRITE_BYTES: u64 = 16 << 10;

/// Why something cannot be stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageLimitError {
    /// A value that no row can have.
    #[error("record {name} would be {bytes} bytes: expected at most {MAX_VALUE_BYTES}")]
    ValueTooLarge {
        /// The beginning of its name.
        name: String,
        /// Its value's length.
        bytes: usize,
    },
    /// A name that no row can have.
    #[error("{name}: expected a name of at most {MAX_NAME_BYTES} bytes without control characters")]
    InvalidName {
        /// Its beginning.
        name: String,
    },
    /// The masters keep no more.
    #[error(
        "storage quota exceeded: {needed} more bytes are needed, but {used} of {quota} are in \
         use; delete definitions, or raise --state_quota on both the scheduler and the masters"
    )]
    QuotaExceeded {
        /// What it needs.
        needed: u64,
        /// What there is.
        quota: u64,
        /// What of it is used.
        used: u64,
    },
}

/// The rows of a scheduler, as lengths.
#[derive(Debug)]
pub struct StorageQuota {
    quota: u64,
    used: u64,
    record_sizes: BTreeMap<Box<str>, u64>,
}

/// What a row costs.
fn record_size(record: &StoredRecord) -> u64 {
    RECORD_OVERHEAD_BYTES + (record.name.len() + record.value.len()) as u64
}

/// What a step of so many bytes needs beside them, for a while.
fn redo_log_overhead(step_bytes: u64) -> u64 {
    if step_bytes > MAX_COMMIT_BYTES as u64 {
        step_bytes
    } else {
        0
    }
}

impl StorageQuota {
    /// `quota` is the bytes that the masters keep; `rows` are there.
    pub fn new(quota: u64, records: &[StoredRecord]) -> StorageQuota {
        let records: BTreeMap<Box<str>, u64> = records
            .iter()
            .map(|it| (it.name.as_str().into(), record_size(it)))
            .collect();
        StorageQuota {
            quota,
            used: records.values().sum(),
            record_sizes: records,
        }
    }

    /// Whether more than so many of a hundred bytes are used.
    pub fn exceeds_percent(&self, percent: u64) -> bool {
        self.would_exceed_percent(percent, 0)
    }

    /// The same with so many more bytes, which are still to be stored.
    pub fn would_exceed_percent(&self, percent: u64, added: u64) -> bool {
        self.used + added > self.quota / 100 * percent
    }

    /// Why nothing is to be launched, if there is no room for it with so many more bytes.
    ///
    /// What happens by itself is not looked at before it is stored, and a scheduler whose rows are not taken cannot lead.
    pub fn launch_blocker(&self, added: u64) -> Option<&'static str> {
        self.would_exceed_percent(LAUNCH_LIMIT_PERCENT, added + redo_log_overhead(added))
            .then_some(QUOTA_FULL_MESSAGE)
    }

    /// What a row costs; 0: there is none.
    pub fn stored_size(&self, name: &str) -> u64 {
        self.record_sizes.get(name).copied().unwrap_or_default()
    }

    /// Whether a client may have this stored. To be asked before anything is changed.
    ///
    /// # Errors
    /// What does not fit, for the client.
    pub fn check_writes(&self, writes: &[RecordWrite]) -> Result<(), StorageLimitError> {
        self.check(writes, CLIENT_LIMIT_PERCENT, 0)
    }

    /// The same for who removes something: rows about that come before those of it go.
    ///
    /// # Errors
    /// As for [`Room::admit`].
    pub fn check_removal(&self, writes: &[RecordWrite]) -> Result<(), StorageLimitError> {
        self.check(writes, REMOVAL_LIMIT_PERCENT, SMALL_WRITE_BYTES)
    }

    /// Whether who removes something may have what stays written anew, with `more` bytes than before and `all` of them in
    /// one step. One that is long is there twice for a while.
    pub fn allows_rewrite(&self, added: u64, step_bytes: u64) -> bool {
        let added = added + redo_log_overhead(step_bytes);
        added <= SMALL_WRITE_BYTES || !self.would_exceed_percent(REMOVAL_LIMIT_PERCENT, added)
    }

    /// Whether all of a step that a client has caused can be stored.
    pub(crate) fn check_step(&self, writes: &[RecordWrite]) -> Result<(), StorageLimitError> {
        self.check(writes, STEP_LIMIT_PERCENT, SMALL_WRITE_BYTES)
    }

    /// `little` more bytes may be in the rest, too.
    fn check(
        &self,
        writes: &[RecordWrite],
        percent: u64,
        allowance: u64,
    ) -> Result<(), StorageLimitError> {
        writes.iter().try_for_each(validate_write)?;
        let (added, freed) = self.added_and_freed(writes);
        let after = (self.used + added).saturating_sub(freed);
        // What is there may always become another of its size.
        let is_full = after > self.quota / 100 * percent && added.saturating_sub(freed) > allowance;
        let peak = match journal::redo_commits_if_oversized(writes) {
            Some(commits) => self.peak_usage(commits.iter().map(Vec::as_slice)),
            None => self.peak_usage([writes]),
        };
        match is_full || peak > self.quota {
            true => Err(StorageLimitError::QuotaExceeded {
                needed: after.max(peak).saturating_sub(self.used),
                quota: self.quota,
                used: self.used,
            }),
            false => Ok(()),
        }
    }

    /// What comes, and what goes.
    fn added_and_freed(&self, writes: &[RecordWrite]) -> (u64, u64) {
        let (mut added, mut freed) = (0, 0);
        for write in writes {
            let name = match write {
                RecordWrite::Put(record) => {
                    added += record_size(record);
                    &record.name
                }
                RecordWrite::Remove(name) => name,
            };
            freed += self.stored_size(name);
        }
        (added, freed)
    }

    /// The most that is used after one of these commits, of those that use more than there was before: the masters take any
    /// other.
    fn peak_usage<'a>(&self, commits: impl IntoIterator<Item = &'a [RecordWrite]>) -> u64 {
        let (mut used, mut peak) = (self.used, 0);
        for commit in commits {
            let (added, freed) = self.added_and_freed(commit);
            used = (used + added).saturating_sub(freed);
            if added > freed {
                peak = peak.max(used);
            }
        }
        peak
    }

    /// This is stored from now on. The [`Journal`](crate::Journal) says so after each step.
    pub fn apply_writes(&mut self, writes: &[RecordWrite]) {
        for write in writes {
            let previous = match write {
                RecordWrite::Put(record) => {
                    let size = record_size(record);
                    self.used += size;
                    self.record_sizes.insert(record.name.as_str().into(), size)
                }
                RecordWrite::Remove(name) => self.record_sizes.remove(name.as_str()),
            };
            self.used -= previous.unwrap_or_default();
        }
    }
}

/// Whether the state service takes a row, however much room there is.
///
/// # Errors
/// What is wrong with it.
pub(crate) fn validate_write(write: &RecordWrite) -> Result<(), StorageLimitError> {
    let (name, bytes) = match write {
        RecordWrite::Put(record) => (&record.name, record.value.len()),
        RecordWrite::Remove(name) => (name, 0),
    };
    let record = || {
        let start: String = name.chars().take(MAX_NAME_CHARS_IN_ERROR).collect();
        start.escape_debug().to_string()
    };
    if name.len() > MAX_NAME_BYTES || name.chars().any(char::is_control) {
        return Err(StorageLimitError::InvalidName { name: record() });
    }
    match bytes > MAX_VALUE_BYTES {
        true => Err(StorageLimitError::ValueTooLarge {
            name: record(),
            bytes,
        }),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(name: &str, length: usize) -> RecordWrite {
        RecordWrite::Put(StoredRecord {
            name: name.to_owned(),
            value: vec![0; length].into(),
        })
    }

    #[test]
    fn oversized_values_and_invalid_names_are_rejected() {
        let quota = StorageQuota::new(64 << 20, &[]);
        assert_eq!(
            quota.check_writes(&[put("secrets/a", MAX_VALUE_BYTES)]),
            Ok(())
        );
        let long = quota
            .check_writes(&[put("secrets/a", MAX_VALUE_BYTES + 1)])
            .unwrap_err();
        let long = long.to_string();
        assert!(long.contains("secrets/a would be 1048577 bytes"), "{long}");
        for name in ["secrets/a\nb", &"x".repeat(401)] {
            assert!(quota.check_writes(&[put(name, 1)]).is_err());
        }
        assert!(
            quota
                .check_writes(&[RecordWrite::Remove("secrets/\0".to_owned())])
                .is_err()
        );
    }

    #[test]
    fn client_limit_leaves_headroom_for_internal_writes() {
        let mut quota = StorageQuota::new(100_000, &[]);
        let mut count = 0;
        while let writes = [put(&format!("jobs/{count}"), 1000)]
            && quota.check_writes(&writes).is_ok()
        {
            quota.apply_writes(&writes);
            count += 1;
        }
        assert!((65..80).contains(&count), "{count}");
        // One of the same size, a smaller one, none; and what nobody asks for.
        assert_eq!(quota.check_writes(&[put("jobs/0", 1000)]), Ok(()));
        assert_eq!(
            quota.check_writes(&[RecordWrite::Remove("jobs/0".to_owned())]),
            Ok(())
        );
        assert_eq!(quota.check_step(&[put("runs/0", 1000)]), Ok(()));
        (0..count).for_each(|it| quota.apply_writes(&[RecordWrite::Remove(format!("jobs/{it}"))]));
        assert_eq!(quota.used, 0);
    }

    #[test]
    fn oversized_step_needs_space_for_its_redo_log() {
        let quota = StorageQuota::new(20 << 20, &[]);
        let records = |count: usize| -> Vec<RecordWrite> {
            (0..count).map(|it| put(&it.to_string(), 1 << 20)).collect()
        };
        assert_eq!(quota.check_writes(&records(9)), Ok(()));
        let error = quota.check_writes(&records(11)).unwrap_err().to_string();
        assert!(error.contains("--state_quota"), "{error}");
        // Also when it changes what is there.
        let mut quota = quota;
        (0..16).for_each(|it| quota.apply_writes(&records(it + 1)[it..]));
        assert_eq!(quota.check_writes(&records(3)), Ok(()));
        assert!(quota.check_writes(&records(10)).is_err());
    }
}
