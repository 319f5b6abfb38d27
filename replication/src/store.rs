//! What a process finds on its disk.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use tepui_beneath::ensure_private_dir;
use tepui_replication_node::{
    LogBatch, NodeId, RaftMembership, RaftNode, SnapshotOrigin, StoredLog,
};

use crate::{
    options::ReplicaOptions,
    rocks::{DbOpenError, LogDb, RocksDbError, StateDb},
    snapshot_transfer::FetchedSnapshot,
};

/// Bytes of entries in one message to a peer: what a link sends before a heartbeat gets its turn.
const MAX_MESSAGE_BYTES: u64 = 512 << 10;
/// Messages with entries on their way to one peer: 32 MiB with the above, which fill a fast
/// network and do not fill the memory for a slow peer.
const MAX_INFLIGHT_MESSAGES: usize = 64;

/// A key and a row's bytes.
pub type RawRecord = (Bytes, Bytes);

/// Which store this is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreIdentity {
    /// Drawn when the store is made: a master with a wiped disk is another one.
    pub store_id: String,
    /// Drawn when the cluster is founded.
    pub cluster_id: String,
    /// Which member this is; not 0.
    pub node_id: NodeId,
    /// 1, and one more whenever the cluster is restored from a backup or recovered without its
    /// quorum: members of different incarnations do not speak to each other.
    pub incarnation: u64,
}

impl StoreIdentity {
    /// Of the first member of a new cluster.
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

/// What is left of a store without its rows.
#[derive(Clone, Debug)]
pub struct SalvagedStore {
    /// Which store it is.
    pub identity: StoreIdentity,
    /// The members, as of the last entry that was applied.
    pub members: RaftMembership,
    /// Last entry that is not in the log any more: rows from before do not go with it.
    pub compacted_index: u64,
}

/// Why a store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreOpenError {
    /// Another process uses it.
    #[error(
        "store {} is in use by another process; stop that process or use a different --work_dir",
        dir.display()
    )]
    Locked {
        /// The folder.
        dir: PathBuf,
    },
    /// RocksDB finds damage.
    #[error(
        "store {} is corrupted: {source}. Restore it from a backup, or, if other masters have \
         the data, move the directory away and let this master rejoin the cluster",
        dir.display()
    )]
    Corrupted {
        /// The folder.
        dir: PathBuf,
        /// What RocksDB said.
        #[source]
        source: RocksDbError,
    },
    /// Its rows can be read and make no state, or only a part of them can be read.
    #[error(
        "the state database of store {} is corrupted: {reason}. Restore it from a backup, or, if \
         other masters have the data, move the directory away and let this master rejoin the \
         cluster",
        dir.display()
    )]
    StateDbCorrupted {
        /// The folder.
        dir: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// Its log is there and its rows are not.
    #[error("store {} cannot be used: its `rows` directory (the state database) is missing or empty", dir.display())]
    StateDbMissing {
        /// The folder.
        dir: PathBuf,
    },
    /// Its parts do not belong together, or contradict each other.
    #[error("store {} cannot be used: {reason}", dir.display())]
    Inconsistent {
        /// The folder.
        dir: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// It holds another cluster.
    #[error(
        "store {} belongs to cluster {found}, not to cluster {expected}; set --work_dir to the \
         directory of this cluster, or to a new directory",
        dir.display()
    )]
    WrongCluster {
        /// The folder.
        dir: PathBuf,
        /// The cluster of the store.
        found: String,
        /// The cluster asked for.
        expected: String,
    },
    /// The folder cannot be made, or a file cannot be read or written.
    #[error("cannot open store {}: {reason}", dir.display())]
    Io {
        /// The folder.
        dir: PathBuf,
        /// What the system said.
        reason: String,
    },
}

/// An opened store. Nobody else can open it until this and the replica made of it are gone.
pub struct RaftStore {
    pub(crate) log: LogDb,
    pub(crate) state_db: StateDb,
    pub(crate) dir: PathBuf,
    identity: StoreIdentity,
    meta: Option<StateDbMeta>,
    is_new: bool,
}

impl RaftStore {
    /// Opens the store in `options.dir`, or makes a new one there.
    ///
    /// # Errors
    /// It is in use, damaged, incomplete, or another cluster's; see [`OpenError`].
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
        let open_error = |failure: DbOpenError| {
            let dir = dir.clone();
            match failure {
                DbOpenError::Locked => StoreOpenError::Locked { dir },
                DbOpenError::Corrupted(source) => StoreOpenError::Corrupted { dir, source },
                DbOpenError::Other(source) => StoreOpenError::Io {
                    dir,
                    reason: source.to_string(),
                },
            }
        };
        let state_db_dir = current_state_db_dir(&dir).map_err(|it| io_error(it.to_string()))?;
        // Rows are made first: a log without rows has lost them, rows of nothing without a log
        // are a store whose making was interrupted.
        let state_db = StateDb::open(&dir.join(&state_db_dir), true).map_err(open_error)?;
        let log = LogDb::open(&dir.join("log"), true).map_err(open_error)?;
        // Blocks are checked when they are read: now, while nothing rests on them, and not when a
        // peer asks for old entries. The log is cut, so this is quick.
        log.verify().map_err(|source| StoreOpenError::Corrupted {
            dir: dir.clone(),
            source,
        })?;
        // What interrupted transfers left, and what finished ones replaced.
        remove_stale_state_dbs(&dir, &state_db_dir).map_err(|it| io_error(it.to_string()))?;
        let corrupted = |it: RocksDbError| StoreOpenError::Corrupted {
            dir: dir.clone(),
            source: it,
        };
        let inconsistent = |reason: &str| StoreOpenError::Inconsistent {
            dir: dir.clone(),
            reason: reason.to_owned(),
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
                    "its `log` and `rows` directories belong to different stores",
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

    /// Whether there is a store in the folder.
    pub fn exists(dir: &Path) -> bool {
        dir.join("log").exists() || dir.join("rows").exists()
    }

    /// Makes the store of a member that knows its group before it has heard of it: a founder, or,
    /// with `rows` that it has fetched into the folder of [`Store::nursery`], one who joins. The
    /// whole of it is there or nothing.
    ///
    /// # Errors
    /// There is a store already, or the disk refuses.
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
            // What else is there is the caller's, who may have told others the name of this store.
            remove_partial_store(&staging_dir).map_err(|it| io_error(it.to_string()))?;
        }
        ensure_private_dir(&staging_dir).map_err(|it| io_error(it.to_string()))?;
        let open_error = |it: DbOpenError| match it {
            DbOpenError::Locked => io_error("it is in use by another process".to_owned()),
            DbOpenError::Corrupted(it) | DbOpenError::Other(it) => io_error(it.to_string()),
        };
        let bytes = encode_identity(identity);
        match records {
            Some(records) => {
                let db_dir = records.keep_dir();
                set_current_state_db_dir(&staging_dir, &db_dir)
                    .map_err(|it| io_error(it.to_string()))?;
            }
            None => {
                let records = StateDb::open(&staging_dir.join("rows"), true).map_err(open_error)?;
                records
                    .put_identity(&bytes)
                    .map_err(|it| io_error(it.to_string()))?;
            }
        }
        let log = LogDb::open(&staging_dir.join("log"), true).map_err(open_error)?;
        log.put_identity(&bytes)
            .map_err(|it| io_error(it.to_string()))?;
        let batch = LogBatch {
            state: Some(tepui_replication_node::encode_initial_state(members)),
            must_sync: true,
            ..LogBatch::default()
        };
        log.write([&batch]).map_err(|it| io_error(it.to_string()))?;
        drop(log);
        sync_dir_and_parent(&staging_dir).map_err(|it| io_error(it.to_string()))?;
        // An empty folder may be in the way, and is no store.
        match std::fs::remove_dir(dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(io_error(error.to_string()));
            }
            _ => {}
        }
        std::fs::rename(&staging_dir, dir).map_err(|it| io_error(it.to_string()))?;
        sync_dir_and_parent(dir).map_err(|it| io_error(it.to_string()))
    }

    /// Where the store of `dir` grows before it is whole.
    pub fn staging_dir(dir: &Path) -> PathBuf {
        let mut name = dir.file_name().unwrap_or_default().to_owned();
        name.push(".new");
        dir.with_file_name(name)
    }

    /// What a store whose rows are damaged or missing still says, as long as its log is whole: with
    /// rows of another master ([`FetchedRows::replace`]) it is as good as before, and it has
    /// forgotten neither votes nor entries.
    ///
    /// # Errors
    /// The log is damaged too, in use, or of nothing.
    pub fn salvage(dir: &Path) -> Result<SalvagedStore, StoreOpenError> {
        let inconsistent = |reason: String| StoreOpenError::Inconsistent {
            dir: dir.to_owned(),
            reason,
        };
        let log = LogDb::open(&dir.join("log"), false).map_err(|it| match it {
            DbOpenError::Locked => StoreOpenError::Locked {
                dir: dir.to_owned(),
            },
            DbOpenError::Corrupted(source) | DbOpenError::Other(source) => {
                StoreOpenError::Corrupted {
                    dir: dir.to_owned(),
                    source,
                }
            }
        })?;
        let read_error = |it: RocksDbError| inconsistent(it.to_string());
        let identity = log.identity().map_err(read_error)?;
        let identity = identity.and_then(|it| decode_identity(&it));
        let state = log.state().map_err(read_error)?;
        let (Some(identity), Some(state)) = (identity, state) else {
            return Err(inconsistent(
                "its log has no identity or Raft state".to_owned(),
            ));
        };
        // Every entry must be readable: the log is what the rest rests on.
        log.verify().map_err(read_error)?;
        let members = tepui_replication_node::decode_membership(&state)
            .map_err(|it| inconsistent(it.to_string()))?;
        let compacted_index = tepui_replication_node::decode_compacted_index(&state)
            .map_err(|it| inconsistent(it.to_string()))?;
        Ok(SalvagedStore {
            identity,
            members,
            compacted_index,
        })
    }

    /// Makes this member the only voter, of an `incarnation` larger than its own: the way back for a cluster that
    /// has lost its quorum for good. The log stays whole, committed or not: what is uncertain is
    /// kept. `note` is what the members will know of this one.
    ///
    /// # Errors
    /// The record of the log is damaged, or the disk refuses.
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
        // Rows that were fetched may be ahead of the log.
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
        // Last: interrupted before, the old members are there and refuse the new incarnation.
        let batch = LogBatch {
            state: Some(state),
            must_sync: true,
            ..LogBatch::default()
        };
        self.log.write([&batch]).map_err(error)?;
        self.identity = identity;
        Ok(())
    }

    /// The ids it was made with.
    pub fn identity(&self) -> &StoreIdentity {
        &self.identity
    }

    /// Whether this process made it.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// The entry as of which the rows are; later ones come as committed.
    pub fn applied(&self) -> u64 {
        self.meta.as_ref().map_or(0, StateDbMeta::applied)
    }

    /// The members that the log's record names; `None` before there is one.
    ///
    /// # Errors
    /// The record cannot be read.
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

    /// Every row, by key.
    ///
    /// # Errors
    /// Each item: the row cannot be read.
    pub fn records(&self) -> impl Iterator<Item = Result<RawRecord, RocksDbError>> + use<'_> {
        self.state_db.records()
    }

    /// Starts the node over the log.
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
            reason: it.to_string(),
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

// New folders are durable once those that name them are.
fn sync_dir_and_parent(dir: &Path) -> std::io::Result<()> {
    std::fs::File::open(dir)?.sync_all()?;
    match dir.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => std::fs::File::open(parent)?.sync_all(),
        _ => Ok(()),
    }
}

/// The record beside the rows: the entry as of which they are.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum StateDbMeta {
    /// Of a release that wrote nothing else.
    LegacyIndex(u64),
    /// With what a log that begins behind them needs.
    WithOrigin {
        origin: SnapshotOrigin,
        // They came from another master, and nothing later is stored.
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
                // No index begins with this byte.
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

// Names the folder of the rows; without it they are in `rows`.
const CURRENT_DB_FILE: &str = "ROWS";

/// The file that says why a store must not be opened any more.
const UNUSABLE_MARKER_FILE: &str = "CONDEMNED";

/// No process opens this store again.
pub(crate) fn mark_unusable(dir: &Path, reason: &str) -> std::io::Result<()> {
    std::fs::write(dir.join(UNUSABLE_MARKER_FILE), reason)?;
    std::fs::File::open(dir.join(UNUSABLE_MARKER_FILE))?.sync_all()?;
    sync_dir_and_parent(dir)
}

/// Deletes what an interrupted making of a store has left.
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

/// From here on the rows are those in `folder`: one rename, durable when this returns.
pub(crate) fn set_current_state_db_dir(dir: &Path, db_dir: &str) -> std::io::Result<()> {
    use std::io::Write;
    let new = dir.join("ROWS.new");
    let mut file = std::fs::File::create(&new)?;
    writeln!(file, "{db_dir}")?;
    file.sync_all()?;
    std::fs::rename(&new, dir.join(CURRENT_DB_FILE))?;
    std::fs::File::open(dir)?.sync_all()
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

// A line each: ids have no line breaks, or they would not be read back the same. The last two
// are missing in stores of the first release, which had one member.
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

// Whether the log has got its next incarnation and the rows have not.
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
