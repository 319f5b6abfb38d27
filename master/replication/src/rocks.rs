//! RocksDB storage: one instance for the Raft log and one for the records (the state database).
//!
//! Keys begin with a tag: `0x00` for the store identity, `0x01` for the metadata (Raft state or
//! applied position), and `0x10` for an entry (followed by its 64-bit big-endian index) or a record
//! (followed by its key).
//!
//! In an encrypted instance, `0x02` holds the ID of the encryption key, and each of the values above
//! is encrypted with its own key as the context. A release that cannot decrypt therefore finds no
//! valid identity, and stops. `0x03` exists while files may hold values from before a change of key.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use rocksdb::{
    BlockBasedOptions, BottommostLevelCompaction, CompactOptions, DB, DBRecoveryMode, Direction,
    IteratorMode, Options, ReadOptions, WriteBatch, WriteOptions,
};
use tepui_replication_node::{LogBatch, LogReadError, LogReader};

use crate::{
    disk_space::StoreReserve,
    encryption::{EncryptionKey, KeyId, Keyring, MissingKey},
    listener::RecordChange,
};

const IDENTITY_KEY: &[u8] = &[0x00];
const META_KEY: &[u8] = &[0x01];
const ENCRYPTION_ID_KEY: &[u8] = &[0x02];
const NEEDS_PURGE_KEY: &[u8] = &[0x03];
const ITEM_TAG: u8 = 0x10;
const ITEMS_UPPER_BOUND: [u8; 1] = [ITEM_TAG + 1];
/// RocksDB flushes a memtable when it reaches about this size.
const MEMTABLE_BYTES: usize = 16 << 20;
/// On a full disk, a memtable is flushed at this size, before RocksDB does so with no room.
const EARLY_FLUSH_BYTES: u64 = 12 << 20;

/// An error reported by RocksDB.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct RocksDbError(String);

impl From<rocksdb::Error> for RocksDbError {
    fn from(error: rocksdb::Error) -> RocksDbError {
        RocksDbError(error.into_string())
    }
}

/// Error from opening a RocksDB instance.
#[derive(Debug)]
pub(crate) enum DbOpenError {
    Locked,
    MissingKey(MissingKey),
    Corrupted(RocksDbError),
    Other(RocksDbError),
}

fn open(path: &Path, create: bool) -> Result<Arc<DB>, DbOpenError> {
    let mut options = Options::default();
    options.create_if_missing(create);
    options.set_paranoid_checks(true);
    // A torn last WAL record was never acknowledged and can be dropped. Corruption anywhere else is
    // an error; other modes would silently drop everything after it.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    // Limits the WAL that is replayed at startup.
    options.set_max_total_wal_size(64 << 20);
    options.set_write_buffer_size(MEMTABLE_BYTES);
    options.set_max_background_jobs(2);
    // The newest table format that RocksDB 6.27 reads, so that a downgrade can still open the
    // store.
    let mut tables = BlockBasedOptions::default();
    tables.set_format_version(5);
    options.set_block_based_table_factory(&tables);
    // RocksDB's own info log is not needed, so keep it small.
    options.set_log_level(rocksdb::LogLevel::Warn);
    options.set_keep_log_file_num(2);
    let result = DB::open(&options, path).map(Arc::new);
    result.map_err(|error| {
        let kind = error.kind();
        let message = error.into_string();
        match kind {
            rocksdb::ErrorKind::IOError if is_lock_error(&message) => DbOpenError::Locked,
            rocksdb::ErrorKind::Corruption => DbOpenError::Corrupted(RocksDbError(message)),
            // A file that the database refers to is missing.
            rocksdb::ErrorKind::IOError if message.contains("No such file") => {
                DbOpenError::Corrupted(RocksDbError(message))
            }
            _ => DbOpenError::Other(RocksDbError(message)),
        }
    })
}

/// Returns whether an I/O error says that another process, or this one, holds the `LOCK` file.
/// RocksDB has no error code for that.
fn is_lock_error(message: &str) -> bool {
    message.contains("While lock file: ") || message.contains("lock hold by current process")
}

fn write_options(sync: bool) -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(sync);
    options
}

type Item<V> = (Box<[u8]>, V);

/// A RocksDB instance, and the key with which all its values are encrypted.
#[derive(Clone, Debug)]
struct Instance {
    db: Arc<DB>,
    encryption: Option<EncryptionKey>,
}

impl Instance {
    fn open(path: &Path, create: bool, keys: &Keyring) -> Result<Instance, DbOpenError> {
        let db = open(path, create)?;
        let corrupted = |reason| DbOpenError::Corrupted(RocksDbError(reason));
        let id = db
            .get(ENCRYPTION_ID_KEY)
            .map_err(|it| corrupted(it.into_string()))?;
        let encryption = match id.map(TryInto::try_into) {
            None => None,
            Some(Ok(id)) => Some(
                keys.find(KeyId(id))
                    .map_err(DbOpenError::MissingKey)?
                    .clone(),
            ),
            Some(Err(_)) => return Err(corrupted("invalid encryption key ID".to_owned())),
        };
        Ok(Instance { db, encryption })
    }

    fn key_id(&self) -> Option<KeyId> {
        self.encryption.as_ref().map(EncryptionKey::id)
    }

    fn put(&self, batch: &mut WriteBatch, key: &[u8], value: &[u8]) {
        match &self.encryption {
            Some(encryption) => batch.put(key, encryption.encrypt(key, value)),
            None => batch.put(key, value),
        }
    }

    /// Writes a batch. On a full disk, it first takes the space from `reserve`.
    fn write(
        &self,
        batch: WriteBatch,
        sync: bool,
        reserve: Option<&StoreReserve>,
    ) -> Result<(), RocksDbError> {
        if let Some(reserve) = reserve.filter(|reserve| reserve.is_disk_full()) {
            let memtable = self
                .db
                .property_int_value("rocksdb.cur-size-active-mem-table")?;
            if memtable >= Some(EARLY_FLUSH_BYTES) {
                reserve.make_room();
                self.db.flush()?;
            }
            reserve.extend_wal(self.db.path(), batch.size_in_bytes() as u64);
        }
        Ok(self.db.write_opt(batch, &write_options(sync))?)
    }

    fn put_synced(&self, key: &[u8], value: &[u8]) -> Result<(), RocksDbError> {
        let mut batch = WriteBatch::default();
        self.put(&mut batch, key, value);
        Ok(self.db.write_opt(batch, &write_options(true))?)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RocksDbError> {
        self.db
            .get(key)?
            .map(|it| self.decrypt(key, it))
            .transpose()
    }

    fn decrypt(&self, key: &[u8], stored: Vec<u8>) -> Result<Vec<u8>, RocksDbError> {
        let Some(encryption) = &self.encryption else {
            return Ok(stored);
        };
        let value = encryption.decrypt(key, &stored);
        value.ok_or_else(|| RocksDbError("an encrypted value was modified".to_owned()))
    }

    fn decrypt_item(
        &self,
        item: Result<Item<Box<[u8]>>, rocksdb::Error>,
    ) -> Result<Item<Vec<u8>>, RocksDbError> {
        let (key, stored) = item?;
        let value = self.decrypt(&key, stored.into())?;
        Ok((key, value))
    }

    /// Rewrites all values with another key, or with none, in one atomic write. The instance must
    /// have no clones.
    fn change_key(&mut self, encryption: Option<&EncryptionKey>) -> Result<(), RocksDbError> {
        let changed = Instance {
            db: self.db.clone(),
            encryption: encryption.cloned(),
        };
        if changed.key_id() != self.key_id() {
            let mut batch = WriteBatch::default();
            for item in self.db.iterator(IteratorMode::Start) {
                let (key, stored) = item?;
                if ![ENCRYPTION_ID_KEY, NEEDS_PURGE_KEY].contains(&&*key) {
                    changed.put(&mut batch, &key, &self.decrypt(&key, stored.into())?);
                }
            }
            if !batch.is_empty() {
                // For the write-ahead log, its flush and the compaction.
                self.check_free_space(3 * batch.size_in_bytes() as u64)?;
                batch.put(NEEDS_PURGE_KEY, []);
            }
            match changed.key_id() {
                Some(id) => batch.put(ENCRYPTION_ID_KEY, id.0),
                None => batch.delete(ENCRYPTION_ID_KEY),
            }
            self.db.write_opt(batch, &write_options(true))?;
            *self = changed;
        }
        match self.db.get(NEEDS_PURGE_KEY)? {
            Some(_) => self.purge_old_values(),
            None => Ok(()),
        }
    }

    fn check_free_space(&self, needed: u64) -> Result<(), RocksDbError> {
        match rustix::fs::statvfs(self.db.path()) {
            Ok(it) if it.f_bavail.saturating_mul(it.f_frsize) < needed => {
                let mebibytes = needed.div_ceil(1 << 20);
                Err(RocksDbError(format!(
                    "that needs {mebibytes} MiB of free disk space"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Replaces every file, because overwritten and deleted values stay in them.
    fn purge_old_values(&self) -> Result<(), RocksDbError> {
        self.db.flush()?;
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        self.db
            .compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options);
        // RocksDB's C interface does not return the result of a compaction.
        if self.db.property_int_value("rocksdb.background-errors")? != Some(0) {
            return Err(RocksDbError("the compaction failed".to_owned()));
        }
        Ok(self.db.delete_opt(NEEDS_PURGE_KEY, &write_options(true))?)
    }
}

fn entry_key(index: u64) -> [u8; 9] {
    let mut key = [ITEM_TAG; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

fn entry_index(key: &[u8]) -> Option<u64> {
    let (&tag, index) = key.split_first()?;
    let index: [u8; 8] = index.try_into().ok()?;
    (tag == ITEM_TAG).then(|| u64::from_be_bytes(index))
}

/// The RocksDB instance of the Raft log. Clones share it.
#[derive(Clone)]
pub(crate) struct LogDb(Instance);

impl LogDb {
    pub(crate) fn open(path: &Path, create: bool, keys: &Keyring) -> Result<LogDb, DbOpenError> {
        Instance::open(path, create, keys).map(LogDb)
    }

    pub(crate) fn change_key(&mut self, key: Option<&EncryptionKey>) -> Result<(), RocksDbError> {
        self.0.change_key(key)
    }

    pub(crate) fn identity(&self) -> Result<Option<Vec<u8>>, RocksDbError> {
        self.0.get(IDENTITY_KEY)
    }

    pub(crate) fn put_identity(&self, identity: &[u8]) -> Result<(), RocksDbError> {
        self.0.put_synced(IDENTITY_KEY, identity)
    }

    pub(crate) fn key_id(&self) -> Option<KeyId> {
        self.0.key_id()
    }

    /// Returns the encoded persistent Raft state.
    pub(crate) fn state(&self) -> Result<Option<Bytes>, RocksDbError> {
        Ok(self.0.get(META_KEY)?.map(Bytes::from))
    }

    /// Reads the whole instance to detect corrupted blocks.
    pub(crate) fn verify(&self) -> Result<(), RocksDbError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        for item in self.0.db.iterator_opt(IteratorMode::Start, options) {
            item?;
        }
        Ok(())
    }

    /// Returns the index of the last entry, or 0 if the log is empty.
    pub(crate) fn last_index(&self) -> Result<u64, RocksDbError> {
        let mode = IteratorMode::From(&ITEMS_UPPER_BOUND, Direction::Reverse);
        match self.0.db.iterator(mode).next() {
            None => Ok(0),
            Some(item) => Ok(entry_index(&item?.0).unwrap_or(0)),
        }
    }

    /// Writes the batches in order as one atomic write, with one fsync if any of them requires it.
    pub(crate) fn write<'a>(
        &self,
        batches: impl IntoIterator<Item = &'a LogBatch>,
        reserve: Option<&StoreReserve>,
    ) -> Result<(), RocksDbError> {
        let mut write = WriteBatch::default();
        let mut sync = false;
        for batch in batches {
            sync |= batch.must_sync;
            if let Some(to) = batch.delete_to {
                write.delete_range(entry_key(0), entry_key(to.saturating_add(1)));
            }
            if let Some(from) = batch.delete_from {
                write.delete_range(entry_key(from).as_slice(), ITEMS_UPPER_BOUND.as_slice());
            }
            for (index, bytes) in &batch.entries {
                self.0.put(&mut write, &entry_key(*index), bytes);
            }
            if let Some(state) = &batch.state {
                self.0.put(&mut write, META_KEY, state);
            }
        }
        self.0.write(write, sync, reserve)
    }
}

impl LogReader for LogDb {
    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Bytes>, LogReadError> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(entry_key(high));
        let mode = IteratorMode::From(&entry_key(low), Direction::Forward);
        let mut bytes = 0;
        let mut entries: Vec<Bytes> = Vec::new();
        for item in self.0.db.iterator_opt(mode, options) {
            let (_, entry) = self.0.decrypt_item(item).map_err(|it| LogReadError(it.0))?;
            bytes += entry.len() as u64;
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry.into());
        }
        Ok(entries)
    }
}

/// An item produced by [`StateDb::read_snapshot`].
pub(crate) enum SnapshotItem {
    Meta(Option<Vec<u8>>),
    Records(Vec<(Bytes, Bytes)>),
}

/// The RocksDB instance of the records. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct StateDb(Instance);

impl StateDb {
    pub(crate) fn open(path: &Path, create: bool, keys: &Keyring) -> Result<StateDb, DbOpenError> {
        Instance::open(path, create, keys).map(StateDb)
    }

    /// Closes the instance and removes its directory, or returns it if a clone is still in use. A
    /// failed removal is retried at the next start.
    pub(crate) fn remove_if_unused(self) -> Option<StateDb> {
        match Arc::try_unwrap(self.0.db) {
            Ok(db) => {
                let path = db.path().to_owned();
                drop(db);
                if let Err(error) = std::fs::remove_dir_all(&path) {
                    tracing::warn!(%error, path = %path.display(), "cannot remove the old state database");
                }
                None
            }
            Err(db) => Some(StateDb(Instance { db, ..self.0 })),
        }
    }

    pub(crate) fn change_key(&mut self, key: Option<&EncryptionKey>) -> Result<(), RocksDbError> {
        self.0.change_key(key)
    }

    pub(crate) fn identity(&self) -> Result<Option<Vec<u8>>, RocksDbError> {
        self.0.get(IDENTITY_KEY)
    }

    pub(crate) fn put_identity(&self, identity: &[u8]) -> Result<(), RocksDbError> {
        self.0.put_synced(IDENTITY_KEY, identity)
    }

    pub(crate) fn key_id(&self) -> Option<KeyId> {
        self.0.key_id()
    }

    pub(crate) fn put_meta(&self, meta: &[u8]) -> Result<(), RocksDbError> {
        self.0.put_synced(META_KEY, meta)
    }

    /// Returns the encoded metadata, which holds the applied position.
    pub(crate) fn meta(&self) -> Result<Option<Vec<u8>>, RocksDbError> {
        self.0.get(META_KEY)
    }

    /// Returns all records in key order.
    pub(crate) fn records(
        &self,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), RocksDbError>> + use<'_> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(ITEMS_UPPER_BOUND);
        let mode = IteratorMode::From(&[ITEM_TAG], Direction::Forward);
        self.0.db.iterator_opt(mode, options).map(|item| {
            let (key, value) = self.0.decrypt_item(item)?;
            Ok((Bytes::from(key).slice(1..), Bytes::from(value)))
        })
    }

    /// Passes a point-in-time snapshot to `consume`: first the metadata, then the records in chunks
    /// of about `chunk_bytes`. Stops when `consume` returns false.
    pub(crate) fn read_snapshot(
        &self,
        chunk_bytes: usize,
        mut consume: impl FnMut(SnapshotItem) -> bool,
    ) -> Result<(), RocksDbError> {
        let snapshot = self.0.db.snapshot();
        let meta = snapshot
            .get(META_KEY)?
            .map(|it| self.0.decrypt(META_KEY, it));
        if !consume(SnapshotItem::Meta(meta.transpose()?)) {
            return Ok(());
        }
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(ITEMS_UPPER_BOUND);
        // This is a one-off background scan, so do not evict other blocks from the cache.
        options.fill_cache(false);
        let mode = IteratorMode::From(&[ITEM_TAG], Direction::Forward);
        let (mut chunk, mut size) = (Vec::new(), 0);
        for item in snapshot.iterator_opt(mode, options) {
            let (key, value) = self.0.decrypt_item(item)?;
            size += key.len() + value.len();
            chunk.push((Bytes::from(key).slice(1..), Bytes::from(value)));
            if size >= chunk_bytes {
                size = 0;
                if !consume(SnapshotItem::Records(std::mem::take(&mut chunk))) {
                    return Ok(());
                }
            }
        }
        if !chunk.is_empty() {
            consume(SnapshotItem::Records(chunk));
        }
        Ok(())
    }

    /// Writes records without the WAL. They are not durable or valid until [`StateDb::seal`].
    pub(crate) fn put_unsynced(&self, records: &[(Bytes, Bytes)]) -> Result<(), RocksDbError> {
        let mut write = WriteBatch::default();
        let mut key = Vec::new();
        for (record_key, value) in records {
            key.clear();
            key.push(ITEM_TAG);
            key.extend_from_slice(record_key);
            self.0.put(&mut write, &key, value);
        }
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        Ok(self.0.db.write_opt(write, &options)?)
    }

    /// Writes the metadata and identity, and makes them and all earlier records durable.
    pub(crate) fn seal(&self, identity: &[u8], meta: &[u8]) -> Result<(), RocksDbError> {
        let mut write = WriteBatch::default();
        self.0.put(&mut write, META_KEY, meta);
        self.0.put(&mut write, IDENTITY_KEY, identity);
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.0.db.write_opt(write, &options)?;
        Ok(self.0.db.flush()?)
    }

    /// Writes records and their metadata atomically and syncs them.
    pub(crate) fn write(
        &self,
        records: &[RecordChange],
        meta: &[u8],
        reserve: Option<&StoreReserve>,
    ) -> Result<(), RocksDbError> {
        let mut write = WriteBatch::default();
        let mut key = Vec::new();
        for (record_key, value) in records {
            key.clear();
            key.push(ITEM_TAG);
            key.extend_from_slice(record_key);
            match value {
                Some(value) => self.0.put(&mut write, &key, value),
                None => write.delete(&key),
            }
        }
        self.0.put(&mut write, META_KEY, meta);
        self.0.write(write, true, reserve)
    }
}

#[cfg(test)]
mod tests {
    use super::is_lock_error;

    #[test]
    fn only_a_held_lock_file_is_a_lock_error() {
        for message in [
            "IO error: While lock file: /a/LOCK: Resource temporarily unavailable",
            "IO error: lock hold by current process, acquire time 1 acquiring thread 2: /a/LOCK",
        ] {
            assert!(is_lock_error(message), "{message}");
        }
        for message in [
            "IO error: While appending to file: /mnt/block/000004.log: Input/output error",
            "IO error: while open a file for lock: /a/LOCK: Permission denied",
        ] {
            assert!(!is_lock_error(message), "{message}");
        }
    }
}
