//! Why a node refuses something.

use crate::NodeId;

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum NodeStartError {
    /// The settings contradict each other.
    #[error("invalid Raft configuration: {0}")]
    InvalidConfig(String),
    /// The record beside the entries is damaged.
    #[error("cannot read the persistent Raft state: {0}")]
    CorruptState(String),
    /// The log lacks entries which its owner has seen committed.
    #[error(
        "the Raft log ends at entry {last_index}, but entry {applied} was already applied: the \
         log is truncated"
    )]
    LogTooShort {
        /// Last entry of the log.
        last_index: u64,
        /// Last entry whose effects are stored.
        applied: u64,
    },
    /// Entries whose effects the owner lacks are not in the log any more.
    #[error(
        "the Raft log is compacted up to entry {compacted_index}, but the state database is at \
         entry {applied}: the state database is too old for this log"
    )]
    SnapshotTooOld {
        /// Last entry that is not in the log any more.
        compacted_index: u64,
        /// Last entry whose effects are stored.
        applied: u64,
    },
}

/// Why a message of a peer was dropped. The connection may stay.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// Not a message of this protocol.
    #[error("malformed Raft message from a peer: {0}")]
    Malformed(String),
    /// It is addressed to another node.
    #[error("message is addressed to node {to}, but this is node {id}")]
    WrongRecipient {
        /// The node it names.
        to: NodeId,
        /// This node.
        id: NodeId,
    },
    /// Only the leader's own machine proposes.
    #[error("node {from} forwarded a proposal; only the leader may propose")]
    ForwardedProposal {
        /// The sender.
        from: NodeId,
    },
    /// A ticket without its rows.
    #[error("node {from} sent a snapshot message without the snapshot data")]
    SnapshotDataMissing {
        /// The sender.
        from: NodeId,
    },
    /// What this node has confirmed is not on its disk.
    #[error(
        "this node acknowledged entry {committed} to the leader, but its log ends at entry \
         {last_index}: its disk was rolled back to an older state"
    )]
    LogRolledBack {
        /// An entry that it has had.
        committed: u64,
        /// The last one that it has.
        last_index: u64,
    },
    /// The sender is no member (any more).
    #[error("message is from node {from}, which is not a member")]
    UnknownPeer {
        /// The sender.
        from: NodeId,
    },
}

/// Why a proposal was refused. The leadership that decided it is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node does not lead the term named, or its leadership is not announced yet.
    #[error("this master is not the leader of term {term}")]
    NotLeader {
        /// The term of the proposal.
        term: u64,
    },
    /// Leadership is being handed over.
    #[error("the proposal was dropped: a leadership transfer is in progress")]
    Dropped,
}
