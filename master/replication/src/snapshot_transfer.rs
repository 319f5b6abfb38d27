//! Snapshot transfer: streams all records from one master to another.
//!
//! The sender reads them in chunks from a RocksDB snapshot, on a separate thread. The receiver
//! writes them into a new directory next to its state database, and verifies the count and checksum
//! before using them. Neither side holds more than one chunk in memory or blocks its Raft thread.

use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use tepui_replication_node::SnapshotOrigin;

use crate::{
    encryption::Keyring,
    rocks::{RocksDbError, SnapshotItem, StateDb},
    store::{RawRecord, StateDbMeta, set_current_state_db_dir},
    store_error::StoreOpenError,
};

/// Approximate size of the records in one chunk.
const CHUNK_BYTES: usize = 256 << 10;

/// One part of a snapshot stream. The order is one `Begin`, any number of `Records`, and one `End`.
#[derive(Debug)]
pub enum SnapshotChunk {
    /// The log position of the snapshot.
    Begin(SnapshotOrigin),
    /// A chunk of records in key order.
    Records(Vec<RawRecord>),
    /// The end of the snapshot.
    End {
        /// The total number of records.
        count: u64,
        /// The [`SnapshotChecksum`] of all records.
        checksum: Vec<u8>,
    },
    /// The snapshot is unavailable, for the given reason.
    Failed(String),
}

/// Receives the chunks of a snapshot. It runs on a separate thread and may block. Returning false
/// ends the transfer.
pub type SnapshotSink = Box<dyn FnMut(SnapshotChunk) -> bool + Send>;

/// SHA-256 over every key and value, each prefixed with its length.
pub struct SnapshotChecksum(Context, u64);

impl SnapshotChecksum {
    /// Creates an empty checksum.
    pub fn new() -> SnapshotChecksum {
        SnapshotChecksum(Context::new(&SHA256), 0)
    }

    /// Adds records to the checksum.
    pub fn add(&mut self, records: &[RawRecord]) {
        for (key, value) in records {
            for part in [key, value] {
                self.0.update(&(part.len() as u64).to_be_bytes());
                self.0.update(part);
            }
        }
        self.1 += records.len() as u64;
    }

    /// Returns the record count and the digest.
    pub fn finish(self) -> (u64, Vec<u8>) {
        (self.1, self.0.finish().as_ref().to_vec())
    }
}

impl Default for SnapshotChecksum {
    fn default() -> Self {
        Self::new()
    }
}

impl std::fmt::Debug for SnapshotChecksum {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SnapshotChecksum of {} records", self.1)
    }
}

/// Streams a point-in-time snapshot into `sink`. Calls `on_started` once the point in time is
/// fixed.
pub(crate) fn send_snapshot(db: &StateDb, on_started: impl FnOnce(), mut sink: SnapshotSink) {
    let mut on_started = Some(on_started);
    let mut checksum = SnapshotChecksum::new();
    let mut is_sink_open = true;
    let result = db.read_snapshot(CHUNK_BYTES, |item| {
        let chunk = match item {
            SnapshotItem::Meta(meta) => {
                if let Some(on_started) = on_started.take() {
                    on_started();
                }
                match meta.and_then(|it| StateDbMeta::decode(&it)) {
                    Some(StateDbMeta::WithOrigin { origin, .. }) => SnapshotChunk::Begin(origin),
                    // The flush that precedes a transfer always writes the current metadata format.
                    _ => SnapshotChunk::Failed("no snapshot is available yet".to_owned()),
                }
            }
            SnapshotItem::Records(records) => {
                checksum.add(&records);
                SnapshotChunk::Records(records)
            }
        };
        let failed = matches!(chunk, SnapshotChunk::Failed(_));
        is_sink_open = sink(chunk) && !failed;
        is_sink_open
    });
    if let Err(failure) = result {
        tracing::error!(
            %failure,
            "cannot read the local state database, so this master cannot send snapshots; restart \
             it to fetch a snapshot from another master"
        );
        sink(SnapshotChunk::Failed(failure.to_string()));
    } else if is_sink_open {
        let (count, checksum) = checksum.finish();
        sink(SnapshotChunk::End { count, checksum });
    }
}

/// Error from receiving a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotFetchError {
    /// The snapshot cannot be written to disk.
    #[error("cannot write the received snapshot: {0}")]
    Disk(String),
    /// The received records differ from the ones sent.
    #[error("the received snapshot is corrupted: checksum mismatch")]
    ChecksumMismatch,
    /// The number of records received differs from the number sent.
    #[error("the received snapshot is corrupted: got {count} of {expected} records")]
    CountMismatch {
        /// The number of records received.
        count: u64,
        /// The number of records sent.
        expected: u64,
    },
}

impl From<RocksDbError> for SnapshotFetchError {
    fn from(failure: RocksDbError) -> SnapshotFetchError {
        SnapshotFetchError::Disk(failure.to_string())
    }
}

impl From<std::io::Error> for SnapshotFetchError {
    fn from(error: std::io::Error) -> SnapshotFetchError {
        SnapshotFetchError::Disk(error.to_string())
    }
}

/// Writes an incoming snapshot. Dropping it before [`SnapshotWriter::finish`] deletes the partial
/// data.
#[derive(Debug)]
pub struct SnapshotWriter {
    dir: SnapshotDir,
    db: StateDb,
    origin: SnapshotOrigin,
    checksum: SnapshotChecksum,
}

impl SnapshotWriter {
    /// Creates a new snapshot directory inside the store directory, encrypted with the current key.
    ///
    /// # Errors
    /// The directory or its database cannot be created.
    pub fn begin(
        store: &Path,
        origin: SnapshotOrigin,
        keys: &Keyring,
    ) -> Result<SnapshotWriter, SnapshotFetchError> {
        std::fs::create_dir_all(store)?;
        let is_free = |number: &u32| {
            let name = format!("rows-{}-{number}", origin.index);
            !store.join(name).exists()
        };
        let number = (0..).find(is_free).unwrap_or_default();
        let dir = SnapshotDir {
            store: store.to_owned(),
            name: format!("rows-{}-{number}", origin.index),
            keep: false,
        };
        let mut db = StateDb::open(&dir.path(), true, keys).map_err(|it| {
            SnapshotFetchError::Disk(StoreOpenError::from_db(store, it).to_string())
        })?;
        db.change_key(keys.current.as_ref())?;
        Ok(SnapshotWriter {
            dir,
            db,
            origin,
            checksum: SnapshotChecksum::new(),
        })
    }

    /// Writes a chunk of records.
    ///
    /// # Errors
    /// The write failed, and the transfer must be aborted.
    pub fn put(&mut self, records: &[RawRecord]) -> Result<(), SnapshotFetchError> {
        self.checksum.add(records);
        Ok(self.db.put_unsynced(records)?)
    }

    /// Verifies the sender's count and checksum, and makes the snapshot durable for the store with
    /// `identity`.
    ///
    /// # Errors
    /// Records are missing or corrupted, or the write failed.
    pub fn finish(
        self,
        identity: &crate::StoreIdentity,
        expected: u64,
        checksum: &[u8],
    ) -> Result<FetchedSnapshot, SnapshotFetchError> {
        let (count, actual) = self.checksum.finish();
        if count != expected {
            return Err(SnapshotFetchError::CountMismatch { count, expected });
        }
        if actual != checksum {
            return Err(SnapshotFetchError::ChecksumMismatch);
        }
        let meta = StateDbMeta::WithOrigin {
            origin: self.origin.clone(),
            from_snapshot: true,
        };
        let identity = crate::store::encode_identity(identity);
        self.db.seal(&identity, &meta.encode())?;
        Ok(FetchedSnapshot {
            dir: self.dir,
            db: self.db,
            origin: self.origin,
            prepared: None,
        })
    }
}

/// A complete, durable snapshot from another master that is not installed yet. Dropping it deletes
/// it.
#[derive(Debug)]
pub struct FetchedSnapshot {
    dir: SnapshotDir,
    pub(crate) db: StateDb,
    /// The log position of the snapshot.
    pub origin: SnapshotOrigin,
    /// State that the application has already built from the snapshot, for
    /// [`crate::ReplicaListener::on_snapshot_installed`].
    pub prepared: PreparedState,
}

/// Opaque application state; see [`FetchedSnapshot::prepared`].
pub type PreparedState = Option<Box<dyn std::any::Any + Send>>;

impl FetchedSnapshot {
    /// Returns all records in key order.
    ///
    /// # Errors
    /// An item is an error if the record cannot be read.
    pub fn records(&self) -> impl Iterator<Item = Result<RawRecord, RocksDbError>> + use<'_> {
        self.db.records()
    }

    // Keeps the directory as part of a store that is being created, and returns its name.
    pub(crate) fn keep_dir(mut self) -> String {
        self.dir.keep = true;
        self.dir.name.clone()
    }

    /// Replaces the state database of the enclosing store, which must not be open. See
    /// [`crate::RaftStore::salvage`].
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn replace_state_db(self) -> Result<(), SnapshotFetchError> {
        Ok(self.activate().map(drop)?)
    }

    /// Makes the snapshot the current state database of the enclosing store.
    pub(crate) fn activate(mut self) -> std::io::Result<StateDb> {
        set_current_state_db_dir(&self.dir.store, &self.dir.name)?;
        self.dir.keep = true;
        Ok(self.db.clone())
    }
}

/// A snapshot directory that is deleted on drop unless `keep` is set.
#[derive(Debug)]
struct SnapshotDir {
    store: PathBuf,
    name: String,
    keep: bool,
}

impl SnapshotDir {
    fn path(&self) -> PathBuf {
        self.store.join(&self.name)
    }
}

impl Drop for SnapshotDir {
    fn drop(&mut self) {
        if !self.keep {
            // If this fails, the next start removes the directory.
            let _ = std::fs::remove_dir_all(self.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StoreIdentity;
    use bytes::Bytes;
    use tepui_replication_node::RaftMembership;

    fn origin() -> SnapshotOrigin {
        SnapshotOrigin {
            index: 7,
            term: 2,
            members: RaftMembership::from_voters([1, 2, 3]),
        }
    }

    fn test_records() -> Vec<RawRecord> {
        let record = |n: u32| {
            (
                Bytes::from(format!("key-{n:05}")),
                Bytes::from(vec![7; 100]),
            )
        };
        (0..5000).map(record).collect()
    }

    fn writer_with_records(store: &Path, records: &[RawRecord]) -> SnapshotWriter {
        let mut writer =
            SnapshotWriter::begin(store, origin(), &Keyring::default()).expect("begin");
        for chunk in records.chunks(1000) {
            writer.put(chunk).expect("put");
        }
        writer
    }

    fn count_dirs(store: &Path) -> usize {
        std::fs::read_dir(store).expect("directory").count()
    }

    #[test]
    fn snapshot_round_trips_in_chunks() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let identity = StoreIdentity::for_first_member("store", "cluster");
        let all = test_records();
        let mut sum = SnapshotChecksum::new();
        sum.add(&all);
        let (count, sum) = sum.finish();
        let fetched = writer_with_records(dir.path(), &all).finish(&identity, count, &sum);
        let fetched = fetched.expect("a complete snapshot");

        // Send the received snapshot on, as if to another master.
        let (sender, chunks) = std::sync::mpsc::channel();
        let mut started = false;
        let sink: SnapshotSink = Box::new(move |chunk| sender.send(chunk).is_ok());
        send_snapshot(&fetched.db, || started = true, sink);
        assert!(started);
        let mut chunks = chunks.into_iter();
        assert!(matches!(chunks.next(), Some(SnapshotChunk::Begin(it)) if it == origin()));
        let (mut chunk_count, mut received, mut end) = (0, Vec::new(), None);
        for chunk in chunks {
            match chunk {
                SnapshotChunk::Records(records) => {
                    chunk_count += 1;
                    received.extend(records);
                }
                SnapshotChunk::End { count, checksum } => end = Some((count, checksum)),
                other => panic!("{other:?}"),
            }
        }
        assert!(chunk_count > 1, "expected more than one chunk");
        assert_eq!(received, all);
        assert_eq!(end, Some((count, sum)));
    }

    #[test]
    fn corrupted_or_interrupted_snapshot_leaves_no_files() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let identity = StoreIdentity::for_first_member("store", "cluster");
        let all = test_records();
        drop(writer_with_records(dir.path(), &all));
        assert_eq!(
            count_dirs(dir.path()),
            0,
            "an interrupted transfer left a directory"
        );
        let mut sum = SnapshotChecksum::new();
        sum.add(&all);
        let (count, sum) = sum.finish();
        let short = writer_with_records(dir.path(), &all[1..]);
        let error = short
            .finish(&identity, count, &sum)
            .expect_err("a record is missing");
        assert!(error.to_string().contains("4999 of 5000"), "{error}");
        let mut changed = all.clone();
        changed[17].1 = Bytes::from_static(b"another");
        let changed = writer_with_records(dir.path(), &changed);
        assert!(changed.finish(&identity, count, &sum).is_err());
        assert_eq!(count_dirs(dir.path()), 0);
        let complete = writer_with_records(dir.path(), &all).finish(&identity, count, &sum);
        drop(complete.expect("a complete snapshot"));
        assert_eq!(
            count_dirs(dir.path()),
            0,
            "an unused snapshot was not removed"
        );
    }

    #[test]
    fn closed_sink_ends_the_transfer() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let all = test_records();
        let writer = writer_with_records(dir.path(), &all);
        let (sender, chunks) = std::sync::mpsc::channel();
        let mut received = 0;
        let sink: SnapshotSink = Box::new(move |chunk| {
            received += 1;
            let _ = sender.send(chunk);
            received < 2
        });
        let meta = StateDbMeta::WithOrigin {
            origin: origin(),
            from_snapshot: false,
        };
        writer.db.seal(b"identity", &meta.encode()).expect("seal");
        send_snapshot(&writer.db, || {}, sink);
        assert_eq!(chunks.into_iter().count(), 2);
    }
}
