//! Storage interface of a Raft node: log entries keyed by index, written in batches and rarely read
//! back.

use bytes::Bytes;

use crate::{NodeId, codec, codec::PersistentState, membership::RaftMembership};

/// Reads log entries from disk. A node caches the newest entries in memory, so it reads only older
/// ones: after a restart, and for lagging peers.
pub trait LogReader {
    /// Returns the encoded entries in `low..high`: at least the first one, and about `max_bytes` in
    /// total. Every requested entry belongs to a batch that has been written.
    ///
    /// # Errors
    /// The disk failed or an entry is missing. The node cannot continue and panics, which must
    /// terminate the process.
    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Bytes>, LogReadError>;
}

impl<D: LogReader> LogReader for &D {
    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Bytes>, LogReadError> {
        (**self).entries(low, high, max_bytes)
    }
}

/// Error from reading or decoding the log.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the Raft log: {0}")]
pub struct LogReadError(pub String);

/// The contents of the disk when a node starts.
#[derive(Clone, Debug, Default)]
pub struct StoredLog {
    /// The most recently written [`LogBatch::state`], or `None` on an empty disk.
    pub state: Option<Bytes>,
    /// Index of the last entry, or 0 if the log is empty.
    pub last_index: u64,
    /// Set if the records were installed from another master's snapshot and nothing newer has been
    /// flushed. The snapshot may be ahead of the log, which is then reset to start after it.
    pub snapshot_origin: Option<SnapshotOrigin>,
}

/// The log position and membership that a snapshot of the records corresponds to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotOrigin {
    /// Index of the last entry included in the snapshot.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// The membership as of that entry.
    pub members: RaftMembership,
}

impl SnapshotOrigin {
    /// Encodes the origin for the state database and for the wire.
    pub fn encode(&self) -> Bytes {
        codec::encode_origin(self)
    }

    /// Decodes the output of [`SnapshotOrigin::encode`].
    ///
    /// # Errors
    /// The bytes are not a valid encoding.
    pub fn decode(bytes: &[u8]) -> Result<SnapshotOrigin, LogReadError> {
        codec::decode_origin(bytes).map_err(|it| LogReadError(it.to_string()))
    }
}

/// Returns the initial [`StoredLog::state`] of a new member. Writing it makes the membership
/// durable before the node votes, so that the next start does not take it from flags.
pub fn encode_initial_state(members: &RaftMembership) -> Bytes {
    let state = PersistentState {
        members: members.clone(),
        ..PersistentState::default()
    };
    state.encode()
}

/// Returns the membership in an encoded [`StoredLog::state`].
///
/// # Errors
/// The state is corrupted.
pub fn decode_membership(encoded_state: &[u8]) -> Result<RaftMembership, LogReadError> {
    let state =
        PersistentState::decode(encoded_state).map_err(|it| LogReadError(it.to_string()))?;
    Ok(state.members)
}

/// Returns the index of the last compacted entry in an encoded [`StoredLog::state`]. A snapshot
/// older than that index cannot be combined with this log.
///
/// # Errors
/// The state is corrupted.
pub fn decode_compacted_index(encoded_state: &[u8]) -> Result<u64, LogReadError> {
    let state =
        PersistentState::decode(encoded_state).map_err(|it| LogReadError(it.to_string()))?;
    Ok(state.compacted_index)
}

/// Rewrites an encoded [`StoredLog::state`] so that node `id` is the only voter, to recover a
/// cluster that has permanently lost its quorum.
///
/// The term, vote and log are unchanged. Membership changes up to `last_index` that remain in the
/// log or the snapshot refer to the old membership and are ignored.
///
/// # Errors
/// The state is corrupted.
pub fn force_single_voter_state(
    encoded_state: &[u8],
    id: NodeId,
    metadata: Bytes,
    last_index: u64,
) -> Result<Bytes, LogReadError> {
    let mut state =
        PersistentState::decode(encoded_state).map_err(|it| LogReadError(it.to_string()))?;
    let mut members = RaftMembership::from_voters([id]);
    members.inherit_metadata(&state.members, [(id, metadata)].into());
    state.members = members;
    state.members_index = last_index;
    Ok(state.encode())
}

/// An atomic write to the log: a crash preserves all of it or none. Batches are written in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogBatch {
    /// Deletes the entries up to and including this index (log compaction).
    pub delete_to: Option<u64>,
    /// Deletes the entries from this index on, before `entries` are written.
    pub delete_from: Option<u64>,
    /// Consecutive encoded entries with their indexes. Each overwrites any entry at the same index.
    pub entries: Vec<(u64, Bytes)>,
    /// Replaces the persistent Raft state that is stored alongside the entries.
    pub state: Option<Bytes>,
    /// Whether the batch must be synced before it is reported as written. If not, losing it is
    /// harmless.
    pub must_sync: bool,
}

impl LogBatch {
    /// Returns whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.delete_to.is_none()
            && self.delete_from.is_none()
            && self.entries.is_empty()
            && self.state.is_none()
    }

    /// Returns the total size of the entries in bytes.
    pub fn entry_bytes(&self) -> usize {
        self.entries.iter().map(|(_, bytes)| bytes.len()).sum()
    }
}
