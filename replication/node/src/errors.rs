//! Why a node refuses something.

use crate::NodeId;

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum NodeStartError {
    /// The settings contradict each other.
    #[error("settings of the replicated log are not valid: {0}")]
    InvalidConfig(String),
    /// The record beside the entries is damaged.
    #[error("stored state of the replicated log cannot be read: {0}")]
    CorruptState(String),
    /// The log lacks entries which its owner has seen committed.
    #[error(
        "the log ends at entry {last_index}, but effects of entry {applied} are stored: \
         the log has lost its end"
    )]
    LogTooShort {
        /// Last entry of the log.
        last_index: u64,
        /// Last entry whose effects are stored.
        applied: u64,
    },
    /// Entries whose effects the owner lacks are not in the log any more.
    #[error(
        "the log begins after entry {compacted_index}, but effects are stored up to entry {applied} \
         only: the stored rows are too old for this log"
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
    #[error("message of a peer cannot be decoded: {0}")]
    Malformed(String),
    /// It is addressed to another node.
    #[error("message is for node {to}, this is node {id}")]
    WrongRecipient {
        /// The node it names.
        to: NodeId,
        /// This node.
        id: NodeId,
    },
    /// Only the leader's own machine proposes.
    #[error("node {from} forwarded a proposal; proposals are made by the leader alone")]
    ForwardedProposal {
        /// The sender.
        from: NodeId,
    },
    /// A ticket without its rows.
    #[error("node {from} sent a ticket without the rows that it promises")]
    SnapshotDataMissing {
        /// The sender.
        from: NodeId,
    },
    /// What this node has confirmed is not on its disk.
    #[error(
        "the leader has entry {committed} from this node, whose log ends at {last_index}: its disk is one of before"
    )]
    LogRolledBack {
        /// An entry that it has had.
        committed: u64,
        /// The last one that it has.
        last_index: u64,
    },
    /// The sender is no member (any more).
    #[error("message comes from node {from}, which is no member")]
    UnknownPeer {
        /// The sender.
        from: NodeId,
    },
}

/// Why a proposal was refused. The leadership that decided it is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node does not lead the term named, or its leadership is not announced yet.
    #[error("this master does not lead term {term}")]
    NotLeader {
        /// The term of the proposal.
        term: u64,
    },
    /// Leadership is being handed over.
    #[error("the proposal was dropped: leadership is being handed over")]
    Dropped,
}
