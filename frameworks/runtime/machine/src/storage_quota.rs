//! Storage quota: accounts for a scheduler's records against the size limit per record and the
//! total quota.
//!
//! A scheduler whose writes the masters reject cannot lead. Client commands are therefore rejected
//! before they change anything ([`StorageQuota::check_writes`]), while there is still headroom for
//! the runtime state of existing definitions. The [`Journal`](crate::Journal) catches whatever that
//! check misses before any of it is stored. Both checks include the [`FeatureGate`].

use crate::{
    FeatureGate, RecordWrite, StoredRecord, feature_gate::FeatureUnavailable, journal,
    shares::Tally,
};
use std::collections::BTreeMap;

/// The state service's limit on the size of a value.
const MAX_VALUE_BYTES: usize = 1 << 20;
/// Maximum length of a record's name. The state service allows 512 bytes, including the scheduler's
/// key prefix.
const MAX_NAME_BYTES: usize = 400;
/// Bytes charged per record in addition to its name and value: 128 bytes, plus the key prefix.
const RECORD_OVERHEAD_BYTES: u64 = 128 + 32;
/// Error messages truncate a record's name to this many characters.
const MAX_NAME_CHARS_IN_ERROR: usize = 80;
/// Maximum size of a commit's writes. The state service allows 4 MiB, including the commit's
/// condition. A larger step is temporarily stored twice: as a redo log and then as records
/// ([`journal::redo_commits_if_oversized`]).
pub(crate) const MAX_COMMIT_BYTES: usize = (4 << 20) - (16 << 10);

/// Share of the quota that clients may fill with definitions. The rest is headroom for runtime
/// state, which also makes definitions grow: a small job grows by 8 % from the results of its last
/// runs.
pub const CLIENT_LIMIT_PERCENT: u64 = 80;
/// Share of the quota available to a removal, which may need extra space before it frees any.
const REMOVAL_LIMIT_PERCENT: u64 = 95;
/// Share of the quota above which launches are paused. Running tasks need the rest to terminate,
/// and clients need it for removals.
const LAUNCH_LIMIT_PERCENT: u64 = 95;
/// The reason shown for launches that are paused by the quota.
pub const QUOTA_FULL_MESSAGE: &str = "launches are paused because this scheduler's storage quota is full: delete definitions, or \
     raise --state_quota on both the scheduler and the masters";
/// Share of the quota available to all writes of a step that a client caused.
const STEP_LIMIT_PERCENT: u64 = 98;
/// Growth up to this size, such as a job run or a task marked for killing, may exceed its share as
/// long as it fits the full quota.
const SMALL_WRITE_BYTES: u64 = 16 << 10;

/// Why a write cannot be stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StorageLimitError {
    /// A record's value exceeds the size limit.
    #[error("record {name} would be {bytes} bytes: expected at most {MAX_VALUE_BYTES}")]
    ValueTooLarge {
        /// The record's name, truncated.
        name: String,
        /// The length of the value.
        bytes: usize,
    },
    /// A record's name is too long or contains control characters.
    #[error("{name}: expected a name of at most {MAX_NAME_BYTES} bytes without control characters")]
    InvalidName {
        /// The name, truncated.
        name: String,
    },
    /// A record uses a feature that is not available yet.
    #[error(transparent)]
    Feature(#[from] FeatureUnavailable),
    /// The writes would exceed the scheduler's quota.
    #[error(
        "storage quota exceeded: {needed} more bytes are needed, but {used} of {quota} are in \
         use; delete definitions, or raise --state_quota on both the scheduler and the masters"
    )]
    QuotaExceeded {
        /// The additional bytes needed.
        needed: u64,
        /// The quota in bytes.
        quota: u64,
        /// The bytes in use.
        used: u64,
    },
}

/// Tracks the size of each of a scheduler's records against its quota.
#[derive(Debug)]
pub struct StorageQuota {
    quota: u64,
    usage: Tally,
    owner_of: fn(&str) -> Option<&str>,
    record_sizes: BTreeMap<Box<str>, u64>,
    /// Installed by the [`Journal`](crate::Journal) after recovery.
    pub feature_gate: FeatureGate,
}

/// Returns the bytes of a quota that clients may fill, and that teams therefore share.
pub fn client_limit(quota: u64) -> u64 {
    quota / 100 * CLIENT_LIMIT_PERCENT
}

/// Returns the bytes that a record is charged.
fn record_size(record: &StoredRecord) -> u64 {
    RECORD_OVERHEAD_BYTES + (record.name.len() + record.value.len()) as u64
}

/// Returns the extra bytes that a step of this size temporarily needs for its redo log.
fn redo_log_overhead(step_bytes: u64) -> u64 {
    if step_bytes > MAX_COMMIT_BYTES as u64 {
        step_bytes
    } else {
        0
    }
}

impl StorageQuota {
    /// Creates the accounting for the existing `records`, with a quota of `quota` bytes.
    pub fn new(quota: u64, records: &[StoredRecord]) -> StorageQuota {
        StorageQuota::with_owners(quota, records, |_| None)
    }

    /// Like [`StorageQuota::new`], and also counts by the owner that a record's name gives.
    pub fn with_owners(
        quota: u64,
        records: &[StoredRecord],
        owner_of: fn(&str) -> Option<&str>,
    ) -> StorageQuota {
        let sizes = records.iter();
        let sizes = sizes.map(|record| (record.name.as_str().into(), record_size(record)));
        let record_sizes: BTreeMap<Box<str>, u64> = sizes.collect();
        let mut usage = Tally::default();
        for (name, size) in &record_sizes {
            usage.replace(owner_of(name), 0, *size);
        }
        StorageQuota {
            quota,
            usage,
            owner_of,
            record_sizes,
            feature_gate: FeatureGate::default(),
        }
    }

    /// Returns the bytes in use.
    pub fn usage(&self) -> &Tally {
        &self.usage
    }

    /// Returns what `used` bytes become with the writes.
    pub fn usage_after(&self, used: u64, writes: &[RecordWrite]) -> u64 {
        let (added, freed) = self.added_and_freed(writes);
        (used + added).saturating_sub(freed)
    }

    /// Returns whether usage exceeds `percent` of the quota.
    pub fn exceeds_percent(&self, percent: u64) -> bool {
        self.would_exceed_percent(percent, 0)
    }

    /// Returns whether usage would exceed `percent` of the quota with `added` more bytes.
    pub fn would_exceed_percent(&self, percent: u64, added: u64) -> bool {
        self.usage.total() + added > self.quota / 100 * percent
    }

    /// Returns why launches must pause, if usage with `added` more bytes is over the launch limit.
    ///
    /// Writes that no client caused are not checked against the quota, and a scheduler whose writes
    /// are rejected cannot lead. Launches therefore have to stop early.
    pub fn launch_blocker(&self, added: u64) -> Option<&'static str> {
        self.would_exceed_percent(LAUNCH_LIMIT_PERCENT, added + redo_log_overhead(added))
            .then_some(QUOTA_FULL_MESSAGE)
    }

    /// Returns the bytes charged for the record `name`, or 0 if it does not exist.
    pub fn stored_size(&self, name: &str) -> u64 {
        self.record_sizes.get(name).copied().unwrap_or_default()
    }

    /// Checks whether a client's writes fit. Call it before changing any state.
    ///
    /// # Errors
    /// Returns the limit that would be exceeded, worded for the client.
    pub fn check_writes(&self, writes: &[RecordWrite]) -> Result<(), StorageLimitError> {
        self.check(writes, CLIENT_LIMIT_PERCENT, 0)
    }

    /// Like [`StorageQuota::check_writes`], but with the higher limit for removals, which add
    /// records before they remove any.
    ///
    /// # Errors
    /// See [`StorageQuota::check_writes`].
    pub fn check_removal(&self, writes: &[RecordWrite]) -> Result<(), StorageLimitError> {
        self.check(writes, REMOVAL_LIMIT_PERCENT, SMALL_WRITE_BYTES)
    }

    /// Returns whether a removal may rewrite the records that remain, growing them by `added` bytes
    /// in a step of `step_bytes` in total. An oversized step is temporarily stored twice.
    pub fn allows_rewrite(&self, added: u64, step_bytes: u64) -> bool {
        let added = added + redo_log_overhead(step_bytes);
        added <= SMALL_WRITE_BYTES || !self.would_exceed_percent(REMOVAL_LIMIT_PERCENT, added)
    }

    /// Checks whether all writes of a step that a client caused can be stored.
    pub(crate) fn check_step(&self, writes: &[RecordWrite]) -> Result<(), StorageLimitError> {
        self.check(writes, STEP_LIMIT_PERCENT, SMALL_WRITE_BYTES)
    }

    /// Checks writes against `percent` of the quota. Growth of up to `allowance` bytes may exceed
    /// that share, but never the full quota.
    fn check(
        &self,
        writes: &[RecordWrite],
        percent: u64,
        allowance: u64,
    ) -> Result<(), StorageLimitError> {
        writes.iter().try_for_each(validate_write)?;
        self.feature_gate.check_writes(writes)?;
        let (added, freed) = self.added_and_freed(writes);
        let used = self.usage.total();
        let after = (used + added).saturating_sub(freed);
        // Replacing a record by one of the same size is always allowed.
        let is_full = after > self.quota / 100 * percent && added.saturating_sub(freed) > allowance;
        let peak = match journal::redo_commits_if_oversized(writes) {
            Some(commits) => self.peak_usage(commits.iter().map(Vec::as_slice)),
            None => self.peak_usage([writes]),
        };
        if is_full || peak > self.quota {
            Err(StorageLimitError::QuotaExceeded {
                needed: after.max(peak).saturating_sub(used),
                quota: self.quota,
                used,
            })
        } else {
            Ok(())
        }
    }

    /// Returns the bytes that the writes add and the bytes that they free.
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

    /// Returns the peak usage after any of the commits that increase usage. The masters always
    /// accept the other commits.
    fn peak_usage<'a>(&self, commits: impl IntoIterator<Item = &'a [RecordWrite]>) -> u64 {
        let (mut used, mut peak) = (self.usage.total(), 0);
        for commit in commits {
            let (added, freed) = self.added_and_freed(commit);
            used = (used + added).saturating_sub(freed);
            if added > freed {
                peak = peak.max(used);
            }
        }
        peak
    }

    /// Updates the accounting with `writes`. The [`Journal`](crate::Journal) calls this after every
    /// step.
    pub fn apply_writes(&mut self, writes: &[RecordWrite]) {
        for write in writes {
            let (name, previous, size) = match write {
                RecordWrite::Put(record) => {
                    let size = record_size(record);
                    let previous = self.record_sizes.insert(record.name.as_str().into(), size);
                    (&record.name, previous, size)
                }
                RecordWrite::Remove(name) => (name, self.record_sizes.remove(name.as_str()), 0),
            };
            let owner = (self.owner_of)(name);
            self.usage
                .replace(owner, previous.unwrap_or_default(), size);
        }
    }
}

/// Checks a write against the state service's limits on names and values, regardless of the quota.
///
/// # Errors
/// The name is invalid, or the value is too large.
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
    if bytes > MAX_VALUE_BYTES {
        Err(StorageLimitError::ValueTooLarge {
            name: record(),
            bytes,
        })
    } else {
        Ok(())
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
        // Still allowed: a replacement of equal size, a removal, and a step's other writes.
        assert_eq!(quota.check_writes(&[put("jobs/0", 1000)]), Ok(()));
        assert_eq!(
            quota.check_writes(&[RecordWrite::Remove("jobs/0".to_owned())]),
            Ok(())
        );
        assert_eq!(quota.check_step(&[put("runs/0", 1000)]), Ok(()));
        (0..count).for_each(|it| quota.apply_writes(&[RecordWrite::Remove(format!("jobs/{it}"))]));
        assert_eq!(quota.usage.total(), 0);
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
        // The redo log also needs space when the step only replaces existing records.
        let mut quota = quota;
        (0..16).for_each(|it| quota.apply_writes(&records(it + 1)[it..]));
        assert_eq!(quota.check_writes(&records(3)), Ok(()));
        assert!(quota.check_writes(&records(10)).is_err());
    }
}
