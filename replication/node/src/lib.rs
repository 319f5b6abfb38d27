//! One voter of the replicated log, without I/O: a deterministic wrapper of `raft`.
//!
//! A [`Driver`] is told what has come and answers what is to be done, in which order; who may
//! propose stands in its [`Office`]. Masters and simulator alike own nothing but the threads, sockets
//! and disks around it. Inside is the node:
//!
//! A [`Node`] is told about ticks, messages, proposals and finished writes, and answers
//! with a [`Ready`]: what to send, what to persist, what has been committed. It reads
//! old entries back through a [`Disk`]; everything else it needs it holds in memory.
//! Bytes on the wire and on the disk are messages of our own (`codec`).
//!
//! # Invariants
//! - No clock, no thread, no randomness: same calls, same bytes out. Election time-outs
//!   are a function of seed, node, term and leader.
//! - A vote, and what a follower acknowledges, leaves after it is durable; a leader's
//!   entries leave before, but it counts its own copy only when it is durable.
//! - What [`Ready::committed`] hands out is durable here and on a quorum, in order,
//!   without gaps, each entry once in the life of a node.
//! - A proposal is accepted by an announced leader alone and never forwarded; an entry
//!   whose decided term is not its Raft term is skipped by every node.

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

/// Names a member of the group; never 0.
pub type NodeId = u64;
