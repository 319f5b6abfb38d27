//! Errors returned by a Raft node.

use crate::NodeId;

/// Error from starting a node.
#[derive(Debug, thiserror::Error)]
pub enum NodeStartError {
    /// The configuration is invalid.
    #[error("invalid Raft configuration: {0}")]
    InvalidConfig(String),
    /// The persistent Raft state is corrupted.
    #[error("cannot read the persistent Raft state: {0}")]
    CorruptState(String),
    /// The log is missing entries that the application has already applied.
    #[error(
        "the Raft log ends at entry {last_index}, but entry {applied} was already applied: the \
         log is truncated"
    )]
    LogTooShort {
        /// Index of the last log entry.
        last_index: u64,
        /// Index of the last entry included in the stored records.
        applied: u64,
    },
    /// Log compaction has removed entries that the stored records do not include.
    #[error(
        "the Raft log is compacted up to entry {compacted_index}, but the state database is at \
         entry {applied}: the state database is too old for this log"
    )]
    SnapshotTooOld {
        /// Index of the last compacted entry.
        compacted_index: u64,
        /// Index of the last entry included in the stored records.
        applied: u64,
    },
}

/// The reason a peer's message was dropped. The connection can stay open.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// The message cannot be decoded.
    #[error("malformed Raft message from a peer: {0}")]
    Malformed(String),
    /// The message is addressed to another node.
    #[error("message is addressed to node {to}, but this is node {id}")]
    WrongRecipient {
        /// The node that the message is addressed to.
        to: NodeId,
        /// This node.
        id: NodeId,
    },
    /// A peer forwarded a proposal. Only the leader's own state machine may propose.
    #[error("node {from} forwarded a proposal; only the leader may propose")]
    ForwardedProposal {
        /// The sender.
        from: NodeId,
    },
    /// A snapshot message arrived without the snapshot's records.
    #[error("node {from} sent a snapshot message without the snapshot data")]
    SnapshotDataMissing {
        /// The sender.
        from: NodeId,
    },
    /// Entries that this node has acknowledged are missing from its disk.
    #[error(
        "this node acknowledged entry {committed} to the leader, but its log ends at entry \
         {last_index}: its disk was rolled back to an older state"
    )]
    LogRolledBack {
        /// Index of an entry that this node has acknowledged.
        committed: u64,
        /// Index of the last entry in its log.
        last_index: u64,
    },
    /// The sender is not a member of the group.
    #[error("message is from node {from}, which is not a member")]
    UnknownPeer {
        /// The sender.
        from: NodeId,
    },
}

/// The reason a proposal was rejected. The leader term that made the proposal is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader of the given term, or its election has not been reported yet.
    #[error("this master is not the leader of term {term}")]
    NotLeader {
        /// The term of the proposal.
        term: u64,
    },
    /// A leadership transfer is in progress.
    #[error("the proposal was dropped: a leadership transfer is in progress")]
    Dropped,
}
