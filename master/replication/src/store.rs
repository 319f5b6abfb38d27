//! The on-disk store of a master: opening, creating and recovering the Raft log and the state
//! database.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use tepui_replication_node::{
    LogBatch, NodeId, RaftMembership, RaftNode, SnapshotOrigin, StoredLog,
};
use tepui_safe_fs::ensure_private_dir;

use crate::{
    encryption::{EncryptionKey, Keyring},
    options::ReplicaOptions,
    rocks::{LogDb, RocksDbError, StateDb},
    snapshot_transfer::FetchedSnapshot,
    store_error::{DAMAGED_STORE_REMEDY, StoreOpenError},
};

/// Maximum bytes of entries per message to a peer. It limits how long a heartbeat can wait behind
/// an append on the connection.
const MAX_MESSAGE_BYTES: u64 = 512 << 10;
/// Maximum unacknowledged append messages per peer. That is 32 MiB at [`MAX_MESSAGE_BYTES`]: enough
/// to saturate a fast network without exhausting memory on a slow peer.
const MAX_INFLIGHT_MESSAGES: usize = 64;

/// The key and encoded value of a record.
pub type RawRecord = (Bytes, Bytes);

/// Identifies a store and the cluster member that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreIdentity {
    /// Generated when the store is created, so a master with a wiped disk has a new one.
    pub store_id: String,
    /// Generated when the cluster is bootstrapped.
    pub cluster_id: String,
    /// Raft ID of this member. Never 0.
    pub node_id: NodeId,
    /// Starts at 1 and increases whenever the cluster is restored from a backup or recovered after
    /// losing its quorum. Members of different incarnations do not communicate.
    pub incarnation: u64,
}

impl StoreIdentity {
    /// Returns the identity of the first member of a new cluster.
    pub fn for_first_member(
        store_id: impl Into<String>,
        cluster_id: impl Into<String>,
    ) -> StoreIdentity {
        StoreIdentity {
            store_id: store_id.into(),
            cluster_id: cluster_id.into(),
            node_id: 1,
            incarnation: 1,
        }
    }
}

/// The data recovered from the log of a store whose state database is lost.
#[derive(Clone, Debug)]
pub struct SalvagedStore {
    /// The identity of the store.
    pub identity: StoreIdentity,
    /// The membership as of the last applied entry.
    pub members: RaftMembership,
    /// Index of the last compacted entry. A replacement snapshot must not be older.
    pub compacted_index: u64,
    /// Whether the log is encrypted.
    pub is_encrypted: bool,
}

/// An open store. It stays locked until this value and any replica started from it are dropped.
pub struct RaftStore {
    pub(crate) log: LogDb,
    pub(crate) state_db: StateDb,
    pub(crate) dir: PathBuf,
    identity: StoreIdentity,
    meta: Option<StateDbMeta>,
    is_new: bool,
}

impl RaftStore {
    /// Opens the store in `options.dir`, or creates a new one there.
    ///
    /// # Errors
    /// The store is locked, corrupted, incomplete or belongs to another cluster; see
    /// [`StoreOpenError`].
    pub fn open(options: &ReplicaOptions) -> Result<RaftStore, StoreOpenError> {
        let dir = options.dir.clone();
        let io_error = |reason: String| {
            let dir = dir.clone();
            StoreOpenError::Io { dir, reason }
        };
        ensure_private_dir(&dir).map_err(|it| io_error(it.to_string()))?;
        if let Ok(reason) = std::fs::read_to_string(dir.join(UNUSABLE_MARKER_FILE)) {
            let reason =
                format!("{reason}; move the directory away and let this master rejoin the cluster");
            return Err(StoreOpenError::Inconsistent { dir, reason });
        }
        let open_error = |it| StoreOpenError::from_db(&dir, it);
        let state_db_dir = current_state_db_dir(&dir).map_err(|it| io_error(it.to_string()))?;
        // The state database is created first. A log without one therefore means data loss, while
        // an empty state database without a log means that creation was interrupted.
        let state_db =
            StateDb::open(&dir.join(&state_db_dir), true, &options.keys).map_err(open_error)?;
        let log = LogDb::open(&dir.join("log"), true, &options.keys).map_err(open_error)?;
        // RocksDB verifies blocks only when it reads them. Read the log now, before anything
        // depends on it, rather than when a peer needs old entries. Log compaction keeps this fast.
        log.verify().map_err(|source| StoreOpenError::Corrupted {
            dir: dir.clone(),
            source,
        })?;
        // Remove the leftovers of interrupted snapshot transfers and the databases that snapshots
        // replaced.
        remove_stale_state_dbs(&dir, &state_db_dir).map_err(|it| io_error(it.to_string()))?;
        let corrupted = |it: RocksDbError| StoreOpenError::Corrupted {
            dir: dir.clone(),
            source: it,
        };
        let inconsistent = |reason: &str| StoreOpenError::Inconsistent {
            dir: dir.clone(),
            reason: format!("{reason}. {DAMAGED_STORE_REMEDY}"),
        };
        let meta = match state_db.meta().map_err(corrupted)? {
            None => None,
            Some(meta) => {
                let meta = StateDbMeta::decode(&meta);
                Some(meta.ok_or_else(|| inconsistent("its applied index cannot be decoded"))?)
            }
        };
        let applied = meta.as_ref().map_or(0, StateDbMeta::applied);
        let state_identity = state_db.identity().map_err(corrupted)?;
        let log_identity = log.identity().map_err(corrupted)?;
        let is_new = state_identity.is_none() && log_identity.is_none();
        let bytes = match (state_identity, log_identity) {
            (Some(state_identity), Some(log_identity)) if state_identity == log_identity => {
                state_identity
            }
            (Some(state_identity), Some(log_identity))
                if is_incarnation_update_incomplete(&state_identity, &log_identity) =>
            {
                let result = state_db.put_identity(&log_identity);
                result.map_err(|it| io_error(it.to_string()))?;
                log_identity
            }
            (Some(_), Some(_)) => {
                return Err(inconsistent(
                    "its `log` and `rows*` directories belong to different stores",
                ));
            }
            (None, Some(_)) => return Err(StoreOpenError::StateDbMissing { dir }),
            (Some(_), None) if applied > 0 => {
                return Err(inconsistent("its `log` directory is missing or empty"));
            }
            (Some(bytes), None) => {
                log.put_identity(&bytes)
                    .map_err(|it| io_error(it.to_string()))?;
                bytes
            }
            (None, None) => {
                let bytes = encode_identity(&options.identity);
                state_db
                    .put_identity(&bytes)
                    .map_err(|it| io_error(it.to_string()))?;
                log.put_identity(&bytes)
                    .map_err(|it| io_error(it.to_string()))?;
                sync_dir_and_parent(&dir).map_err(|it| io_error(it.to_string()))?;
                bytes
            }
        };
        let identity = decode_identity(&bytes)
            .ok_or_else(|| inconsistent("its identity cannot be decoded"))?;
        if let Some(expected) = &options.expected_cluster
            && *expected != identity.cluster_id
        {
            return Err(StoreOpenError::WrongCluster {
                dir,
                found: identity.cluster_id,
                expected: expected.clone(),
            });
        }
        Ok(RaftStore {
            log,
            state_db,
            dir,
            identity,
            meta,
            is_new,
        })
    }

    /// Returns whether `dir` contains a store.
    pub fn exists(dir: &Path) -> bool {
        dir.join("log").exists() || dir.join("rows").exists()
    }

    /// Atomically creates the store of a member whose membership is known in advance: a bootstrap
    /// member, or a joining member that has fetched a snapshot (`records`) into
    /// [`RaftStore::staging_dir`].
    ///
    /// # Errors
    /// A store already exists, or an I/O operation failed.
    pub fn create(
        dir: &Path,
        identity: &StoreIdentity,
        members: &RaftMembership,
        records: Option<FetchedSnapshot>,
    ) -> Result<(), StoreOpenError> {
        let io_error = |reason: String| StoreOpenError::Io {
            dir: dir.to_owned(),
            reason,
        };
        if RaftStore::exists(dir) {
            return Err(io_error("a store already exists".to_owned()));
        }
        let staging_dir = RaftStore::staging_dir(dir);
        if records.is_none() {
            // Other files in the directory belong to the caller, which may already have announced
            // this store's ID to peers.
            remove_partial_store(&staging_dir).map_err(|it| io_error(it.to_string()))?;
        }
        ensure_private_dir(&staging_dir).map_err(|it| io_error(it.to_string()))?;
        let open_error = |it| StoreOpenError::from_db(dir, it);
        // The databases created here have no data yet. They are encrypted when the replica starts.
        let no_keys = Keyring::default();
        let bytes = encode_identity(identity);
        match records {
            Some(records) => {
                let db_dir = records.keep_dir();
                set_current_state_db_dir(&staging_dir, &db_dir)
                    .map_err(|it| io_error(it.to_string()))?;
            }
            None => {
                let records =
                    StateDb::open(&staging_dir.join("rows"), true, &no_keys).map_err(open_error)?;
                records
                    .put_identity(&bytes)
                    .map_err(|it| io_error(it.to_string()))?;
            }
        }
        let log = LogDb::open(&staging_dir.join("log"), true, &no_keys).map_err(open_error)?;
        log.put_identity(&bytes)
            .map_err(|it| io_error(it.to_string()))?;
        let batch = LogBatch {
            state: Some(tepui_replication_node::encode_initial_state(members)),
            must_sync: true,
            ..LogBatch::default()
        };
        log.write([&batch], None)
            .map_err(|it| io_error(it.to_string()))?;
        drop(log);
        sync_dir_and_parent(&staging_dir).map_err(|it| io_error(it.to_string()))?;
        // An empty directory may exist at the target. It is not a store, so remove it.
        match std::fs::remove_dir(dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(io_error(error.to_string()));
            }
            _ => {}
        }
        std::fs::rename(&staging_dir, dir).map_err(|it| io_error(it.to_string()))?;
        sync_dir_and_parent(dir).map_err(|it| io_error(it.to_string()))
    }

    /// Returns the directory in which the store for `dir` is assembled before it is renamed into
    /// place.
    pub fn staging_dir(dir: &Path) -> PathBuf {
        let mut name = dir.file_name().unwrap_or_default().to_owned();
        name.push(".new");
        dir.with_file_name(name)
    }

    /// Reads the identity and membership from the intact log of a store whose state database is
    /// corrupted or missing. A snapshot from another master ([`FetchedSnapshot::replace_state_db`])
    /// fully repairs such a store, because no votes or entries were lost.
    ///
    /// # Errors
    /// The log is also corrupted, is locked, or was never initialized.
    pub fn salvage(dir: &Path, keys: &Keyring) -> Result<SalvagedStore, StoreOpenError> {
        let inconsistent = |reason: String| StoreOpenError::Inconsistent {
            dir: dir.to_owned(),
            reason,
        };
        let log = LogDb::open(&dir.join("log"), false, keys)
            .map_err(|it| StoreOpenError::from_db(dir, it))?;
        let read_error = |it: RocksDbError| inconsistent(it.to_string());
        let identity = log.identity().map_err(read_error)?;
        let identity = identity.and_then(|it| decode_identity(&it));
        let state = log.state().map_err(read_error)?;
        let (Some(identity), Some(state)) = (identity, state) else {
            return Err(inconsistent(
                "its log has no identity or Raft state".to_owned(),
            ));
        };
        // Every entry must be readable, because the repair relies on the log.
        log.verify().map_err(read_error)?;
        let members = tepui_replication_node::decode_membership(&state)
            .map_err(|it| inconsistent(it.to_string()))?;
        let compacted_index = tepui_replication_node::decode_compacted_index(&state)
            .map_err(|it| inconsistent(it.to_string()))?;
        Ok(SalvagedStore {
            identity,
            members,
            compacted_index,
            is_encrypted: log.key_id().is_some(),
        })
    }

    /// Makes this member the only voter, to recover a cluster that has permanently lost its quorum.
    ///
    /// `incarnation` must be greater than the current one. The whole log is kept, including entries
    /// that may not have been committed. `metadata` becomes this member's entry in the membership.
    ///
    /// # Errors
    /// The persistent Raft state is corrupted, or an I/O operation failed.
    pub fn force_single_voter(
        &mut self,
        metadata: Bytes,
        incarnation: u64,
    ) -> Result<(), StoreOpenError> {
        let io_error = |error: String| StoreOpenError::Io {
            dir: self.dir.clone(),
            reason: error,
        };
        let error = |it: RocksDbError| io_error(it.to_string());
        let state = self.log.state().map_err(error)?;
        let state = state.ok_or_else(|| io_error("it has no stored membership".to_owned()))?;
        let last_index = self.log.last_index().map_err(error)?;
        let id = self.identity.node_id;
        // An installed snapshot may be ahead of the log.
        let last_index = last_index.max(self.applied());
        let state =
            tepui_replication_node::force_single_voter_state(&state, id, metadata, last_index)
                .map_err(|it| io_error(it.to_string()))?;
        let members = tepui_replication_node::decode_membership(&state);
        let members = members.map_err(|it| io_error(it.to_string()))?;
        if let Some(StateDbMeta::WithOrigin { origin, .. }) = &mut self.meta {
            origin.members = members;
        }
        let identity = StoreIdentity {
            incarnation,
            ..self.identity.clone()
        };
        let bytes = encode_identity(&identity);
        self.log.put_identity(&bytes).map_err(error)?;
        self.state_db.put_identity(&bytes).map_err(error)?;
        if let Some(meta) = &self.meta {
            self.state_db.put_meta(&meta.encode()).map_err(error)?;
        }
        // Write the membership last. After an earlier interruption the old members remain in it,
        // and they reject the new incarnation.
        let batch = LogBatch {
            state: Some(state),
            must_sync: true,
            ..LogBatch::default()
        };
        self.log.write([&batch], None).map_err(error)?;
        self.identity = identity;
        Ok(())
    }

    /// Returns whether the records are encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.state_db.key_id().is_some()
    }

    /// Rewrites the databases that are not encrypted with `key`. After a crash, each has either its
    /// old key or the new one.
    pub(crate) fn change_key(&mut self, key: Option<&EncryptionKey>) -> Result<(), StoreOpenError> {
        let ids = [self.state_db.key_id(), key.map(EncryptionKey::id)];
        let [from, to] = ids.map(|id| id.map_or("none".to_owned(), |it| it.to_string()));
        if from != to {
            tracing::info!(from, to, "changing the encryption key of the store");
        }
        let changed = self.log.change_key(key);
        let changed = changed.and_then(|()| self.state_db.change_key(key));
        changed.map_err(|error| StoreOpenError::Io {
            dir: self.dir.clone(),
            reason: format!(
"cannot change its encryption key: {error}. Nothing is lost; correct this, and start \
                 again with the same keys"
            ),
        })
    }

    /// Returns the identity of the store.
    pub fn identity(&self) -> &StoreIdentity {
        &self.identity
    }

    /// Returns whether this process created the store.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Returns the index of the last entry included in the stored records. Later entries are
    /// replayed as committed.
    pub fn applied(&self) -> u64 {
        self.meta.as_ref().map_or(0, StateDbMeta::applied)
    }

    /// Returns the membership in the persistent Raft state, or `None` if no state has been written
    /// yet.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn members(&self) -> Result<Option<RaftMembership>, StoreOpenError> {
        let inconsistent = |reason: String| StoreOpenError::Inconsistent {
            dir: self.dir.clone(),
            reason,
        };
        let state = self
            .log
            .state()
            .map_err(|it| inconsistent(it.to_string()))?;
        state
            .map(|it| tepui_replication_node::decode_membership(&it))
            .transpose()
            .map_err(|it| inconsistent(it.to_string()))
    }

    /// Returns all records in key order.
    ///
    /// # Errors
    /// An item is an error if the record cannot be read.
    pub fn records(&self) -> impl Iterator<Item = Result<RawRecord, RocksDbError>> + use<'_> {
        self.state_db.records()
    }

    /// Creates the Raft node from the stored log.
    pub(crate) fn start_node(
        &self,
        options: &ReplicaOptions,
    ) -> Result<RaftNode<LogDb>, StoreOpenError> {
        let dir = || self.dir.clone();
        let corrupted = |source| StoreOpenError::Corrupted { dir: dir(), source };
        let stored = StoredLog {
            state: self.log.state().map_err(corrupted)?,
            last_index: self.log.last_index().map_err(corrupted)?,
            snapshot_origin: match &self.meta {
                Some(StateDbMeta::WithOrigin {
                    origin,
                    from_snapshot: true,
                }) => Some(origin.clone()),
                _ => None,
            },
        };
        let initial_members = RaftMembership::from_voters(options.initial_voters.iter().copied());
        let config = tepui_replication_node::NodeConfig {
            election_ticks: options.election_ticks,
            heartbeat_ticks: options.heartbeat_ticks,
            quorum_timeout_ticks: options.quorum_timeout_ticks(),
            applied: self.applied(),
            require_snapshot_data: true,
            max_message_bytes: MAX_MESSAGE_BYTES,
            max_inflight_messages: MAX_INFLIGHT_MESSAGES,
            ..tepui_replication_node::NodeConfig::new(
                self.identity.node_id,
                options.seed,
                initial_members,
            )
        };
        RaftNode::new(config, self.log.clone(), stored).map_err(|it| StoreOpenError::Inconsistent {
            dir: dir(),
            reason: match it {
                tepui_replication_node::NodeStartError::InvalidConfig(_) => it.to_string(),
                _ => format!("{it}. {DAMAGED_STORE_REMEDY}"),
            },
        })
    }
}

impl std::fmt::Debug for RaftStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftStore")
            .field("dir", &self.dir)
            .field("identity", &self.identity)
            .field("applied", &self.applied())
            .finish_non_exhaustive()
    }
}

// A new directory is durable only once its parent directory is synced.
fn sync_dir_and_parent(dir: &Path) -> std::io::Result<()> {
    std::fs::File::open(dir)?.sync_all()?;
    match dir.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => std::fs::File::open(parent)?.sync_all(),
        _ => Ok(()),
    }
}

/// Metadata of the state database: the log position that its records correspond to.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum StateDbMeta {
    /// The legacy format, which holds only the applied index.
    LegacyIndex(u64),
    /// The full origin, from which a log can be restarted.
    WithOrigin {
        origin: SnapshotOrigin,
        // Whether the records came from another master's snapshot and nothing newer has been
        // flushed.
        from_snapshot: bool,
    },
}

impl StateDbMeta {
    pub(crate) fn applied(&self) -> u64 {
        match self {
            StateDbMeta::LegacyIndex(index) => *index,
            StateDbMeta::WithOrigin { origin, .. } => origin.index,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            StateDbMeta::LegacyIndex(index) => index.to_be_bytes().to_vec(),
            StateDbMeta::WithOrigin {
                origin,
                from_snapshot,
            } => {
                // The tag distinguishes the formats: no big-endian index begins with this byte.
                let mut bytes = vec![0xa0 | u8::from(*from_snapshot)];
                bytes.extend_from_slice(&origin.encode());
                bytes
            }
        }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<StateDbMeta> {
        match bytes.split_first()? {
            (&tag @ (0xa0 | 0xa1), rest) => Some(StateDbMeta::WithOrigin {
                origin: SnapshotOrigin::decode(rest).ok()?,
                from_snapshot: tag == 0xa1,
            }),
            _ => Some(StateDbMeta::LegacyIndex(u64::from_be_bytes(
                bytes.try_into().ok()?,
            ))),
        }
    }
}

// File that names the directory of the current state database. Without it, the directory is `rows`.
const CURRENT_DB_FILE: &str = "ROWS";

/// Marker file that contains the reason why the store must not be opened again.
const UNUSABLE_MARKER_FILE: &str = "CONDEMNED";

/// Durably marks the store so that no process opens it again.
pub(crate) fn mark_unusable(dir: &Path, reason: &str) -> std::io::Result<()> {
    std::fs::write(dir.join(UNUSABLE_MARKER_FILE), reason)?;
    std::fs::File::open(dir.join(UNUSABLE_MARKER_FILE))?.sync_all()?;
    sync_dir_and_parent(dir)
}

/// Deletes the leftovers of an interrupted store creation.
fn remove_partial_store(staging_dir: &Path) -> std::io::Result<()> {
    let entries = match std::fs::read_dir(staging_dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let is_part = name.to_string_lossy().starts_with("rows") || name == "log";
        if is_part && entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?;
        } else if name == CURRENT_DB_FILE {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn current_state_db_dir(dir: &Path) -> std::io::Result<String> {
    match std::fs::read_to_string(dir.join(CURRENT_DB_FILE)) {
        Ok(name) => Ok(name.trim().to_owned()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok("rows".to_owned()),
        Err(error) => Err(error),
    }
}

/// Makes `db_dir` the current state database with one atomic rename, which is durable on return.
pub(crate) fn set_current_state_db_dir(dir: &Path, db_dir: &str) -> std::io::Result<()> {
    tepui_safe_fs::replace_file(&dir.join(CURRENT_DB_FILE), format!("{db_dir}\n").as_bytes())
}

fn remove_stale_state_dbs(dir: &Path, current: &str) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name != current && (name == "rows" || name.starts_with("rows-")) {
            std::fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

// Encodes one field per line, so IDs must not contain line breaks. Stores of the first release,
// which had a single member, lack the last two lines.
pub(crate) fn encode_identity(identity: &StoreIdentity) -> Vec<u8> {
    let StoreIdentity {
        store_id,
        cluster_id,
        node_id,
        incarnation,
    } = identity;
    format!("{store_id}\n{cluster_id}\n{node_id}\n{incarnation}\n").into_bytes()
}

fn decode_identity(bytes: &[u8]) -> Option<StoreIdentity> {
    let mut lines = std::str::from_utf8(bytes).ok()?.lines();
    let mut identity = StoreIdentity::for_first_member(lines.next()?, lines.next()?);
    if let Some(node_id) = lines.next() {
        identity.node_id = node_id.parse().ok().filter(|it| *it != 0)?;
        identity.incarnation = lines.next()?.parse().ok()?;
    }
    lines.next().is_none().then_some(identity)
}

// Returns whether `force_single_voter` was interrupted after updating the incarnation in the log
// but not in the state database.
fn is_incarnation_update_incomplete(state_db: &[u8], log: &[u8]) -> bool {
    match (decode_identity(state_db), decode_identity(log)) {
        (Some(state_db), Some(log)) => {
            state_db.incarnation < log.incarnation && {
                let incarnation = log.incarnation;
                StoreIdentity {
                    incarnation,
                    ..state_db
                } == log
            }
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_decodes_in_legacy_and_current_format() {
        let old = StateDbMeta::LegacyIndex(77);
        assert_eq!(StateDbMeta::decode(&old.encode()), Some(old));
        for from_snapshot in [false, true] {
            let origin = SnapshotOrigin {
                index: 5,
                term: 2,
                members: RaftMembership::from_voters([1, 2]),
            };
            let new = StateDbMeta::WithOrigin {
                origin,
                from_snapshot,
            };
            assert_eq!(StateDbMeta::decode(&new.encode()), Some(new));
        }
        assert_eq!(StateDbMeta::decode(b""), None);
        assert_eq!(StateDbMeta::decode(b"short"), None);
    }

    #[test]
    fn identity_decodes_in_legacy_and_current_format() {
        let old = decode_identity(b"store\ncluster\n");
        assert_eq!(
            old,
            Some(StoreIdentity::for_first_member("store", "cluster"))
        );
        let new = StoreIdentity {
            node_id: 4,
            incarnation: 2,
            ..StoreIdentity::for_first_member("store", "cluster")
        };
        assert_eq!(decode_identity(&encode_identity(&new)), Some(new));
        for corrupted in ["store\n", "a\nb\n0\n1\n", "a\nb\n1\n", "a\nb\n1\n1\nc\n"] {
            assert_eq!(decode_identity(corrupted.as_bytes()), None, "{corrupted:?}");
        }
    }

    #[test]
    fn stale_state_db_directories_are_removed() {
        let dir = tempfile::tempdir().expect("temporary directory");
        for name in ["rows", "rows-5", "rows-7", "log"] {
            std::fs::create_dir(dir.path().join(name)).expect("make");
        }
        set_current_state_db_dir(dir.path(), "rows-7").expect("point");
        let current = current_state_db_dir(dir.path()).expect("read");
        assert_eq!(current, "rows-7");
        remove_stale_state_dbs(dir.path(), &current).expect("remove");
        let exists = |name: &str| dir.path().join(name).exists();
        assert!(exists("log") && exists("rows-7") && !exists("rows") && !exists("rows-5"));
    }
}
