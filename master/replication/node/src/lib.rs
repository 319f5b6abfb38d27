//! One Raft node without I/O: a deterministic wrapper around raft-rs (the `raft` crate).
//!
//! A [`RaftDriver`] takes inputs and returns an ordered list of effects, and a [`ProposalGuard`]
//! decides whether a proposal is accepted. The master and the simulator share this logic and supply
//! only the threads, sockets and disks.
//!
//! The driver wraps a [`RaftNode`], which takes ticks, messages, proposals and completed writes and
//! returns a [`Ready`]: the messages to send, the data to persist and the committed entries. It
//! reads old entries through a [`LogReader`] and holds everything else in memory. The wire and disk
//! formats are Tepui-specific protobuf messages (`codec`).
//!
//! # Where to look
//! - Leader election: [`RaftNode::start_leader_election`], [`RaftNode::tick`],
//!   [`RaftNode::on_peer_disconnected`] and the `leader_election` module.
//! - Log compaction: [`RaftNode::compact_log`] and the `log_compaction` module.
//! - Snapshots: [`SnapshotMeta`] and [`RaftNode::step_with_snapshot`]. A snapshot consists of the
//!   application's records as of one log index. A Raft message carries only its metadata; the
//!   records are transferred separately.
//! - Membership changes: [`RaftMembership`] and [`RaftDriver::change_members`].
//!
//! # Invariants
//! - The crate uses no clock, thread or randomness, so the same calls produce the same bytes.
//!   Election timeouts are a function of the seed, node ID, term and leader.
//! - Votes and follower acknowledgements are sent only after they are durable. A leader sends
//!   entries before they are durable, but counts its own copy only afterwards.
//! - Entries in [`Ready::committed`] are durable on this node and on a quorum. They are delivered
//!   in order, without gaps, and once in the lifetime of a node.
//! - Only a leader whose election has been reported accepts proposals, and proposals are never
//!   forwarded. Every node skips an entry that was proposed for a term other than its Raft term.

mod codec;
mod disk;
mod driver;
mod errors;
mod leader_election;
mod log;
mod log_compaction;
mod membership;
mod node;
mod proposal_guard;

pub use disk::{
    LogBatch, LogReadError, LogReader, SnapshotOrigin, StoredLog, decode_compacted_index,
    decode_membership, encode_initial_state, force_single_voter_state,
};
pub use driver::{
    DriverConfig, DriverEffect, DriverInput, DriverOutput, FlushRequest, ProposedMemberChange,
    RaftDriver, RaftEvent,
};
pub use errors::{NodeStartError, ProposeError, StepError};
pub use leader_election::LeaderElectionCause;
pub use membership::{MemberChange, RaftMembership};
pub use node::{
    CommittedEntry, LogWrite, NodeConfig, OutgoingMessage, PeerProgress, RaftNode, RaftRole,
    ReadState, Ready, SnapshotMeta,
};
pub use proposal_guard::{ProposalGuard, ProposalRejection};

/// ID of a member of the Raft group. Never 0.
pub type NodeId = u64;
