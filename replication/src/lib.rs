//! The replicated log of a master, on its disk and its threads.
//!
//! [`Store::open`] finds what the last process left: rows as of an applied index, and the
//! log. [`Replica::start`] runs the pure driver of the node (`tepui-replication-node`) over it:
//!
//! ```text
//!  machine ── Handle::propose ──►  raft thread  ── batches ──►  log thread (one fsync for many)
//!                                   │  ▲  │ └────── wake ◄──────────┘
//!           Listener::on_committed ◄┘  │  └── dirty rows, every second or 64 MiB ──► rows thread
//!                              peers' messages                                        │
//!                                   ▲──────────── applied index is durable ───────────┘
//! ```
//!
//! The raft thread is that of a small runtime, which the owner gives and which also reads and
//! writes the links to the peers; the other two are plain threads. A [`Listener`] lives on the raft
//! thread: it owns the committed state, receives every committed entry and hands out dirty rows.
//!
//! # Invariants
//! - What [`Listener::on_committed`] receives is durable here and on a quorum; after a crash it
//!   is there again. Each entry is received once, in order, after the rows' applied index.
//! - Rows and their applied index are written as one; the log is cut behind it only once it is
//!   durable.
//! - After a failed write or fsync nothing more is acknowledged: the process ends
//!   ([`Options::on_fatal`]).
//! - All of RocksDB is in `rocks.rs`.

mod fatal;
mod listener;
mod options;
mod raft_thread;
mod replica;
mod rocks;
mod slow_ops;
mod snapshot_transfer;
mod store;
mod thread_priority;
mod writer_threads;

pub use fatal::FatalReplicaError;
pub use listener::{BoxError, DirtyRecords, RecordChange, ReplicaListener};
pub use options::ReplicaOptions;
pub use replica::{
    CommandQueueFull, DeliveryPermit, LogWriteStats, ProposalId, ProposeError, RaftHandle, Replica,
    ReplicaStatus,
};
pub use rocks::RocksDbError;
pub use snapshot_transfer::{
    FetchedSnapshot, PreparedState, SnapshotChecksum, SnapshotChunk, SnapshotFetchError,
    SnapshotSink, SnapshotWriter,
};
pub use store::{RaftStore, RawRecord, SalvagedStore, StoreIdentity, StoreOpenError};
pub use tepui_replication_node::{
    CommittedEntry, LeaderElectionCause, MemberChange, NodeId, OutgoingMessage, PeerProgress,
    ProposedMemberChange, RaftMembership, RaftRole, SnapshotMeta, SnapshotOrigin, StepError,
};
pub use thread_priority::raise_thread_priority;
