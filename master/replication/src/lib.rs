//! A master's replicated Raft log, with its RocksDB storage and its threads.
//!
//! [`RaftStore::open`] recovers the log and the state database, which holds the records as of an
//! applied index and is the source of snapshots. [`Replica::start`] runs the pure Raft driver
//! (`tepui-replication-node`) on top of them:
//!
//! ```text
//!  state machine ── propose ──► Raft thread ── batches ──► log thread (group commit)
//!                                │  ▲  │ └──────── wake ◄───────┘
//!                 on_committed ◄─┘  │  └── dirty records, every 1 s or 64 MiB ──► state DB thread
//!                             peer messages                                           │
//!                                   ▲─────────── applied index is durable ────────────┘
//! ```
//!
//! The Raft thread belongs to a small runtime that the application provides and that also serves
//! the peer connections. The other two are plain OS threads. A [`ReplicaListener`] runs on the Raft
//! thread: it owns the committed state, receives every committed entry and supplies the dirty
//! records.
//!
//! Leader election and log compaction are implemented in the `leader_election`, `log_compaction`
//! and `node` modules of `tepui-replication-node`. [`ReplicaOptions`] holds their settings.
//!
//! # Invariants
//! - An entry passed to [`ReplicaListener::on_committed`] is durable on this master and on a
//!   quorum, and survives a crash. Each entry after the stored applied index is delivered once, in
//!   order.
//! - Records and their applied index are written atomically. The log is compacted only up to an
//!   applied index that is durable.
//! - After a failed write or fsync, nothing more is acknowledged and the process terminates
//!   ([`ReplicaOptions::on_fatal`]).
//! - On a full disk, writes succeed as long as the [`StoreReserve`] lasts.
//! - Only `rocks.rs` uses RocksDB, and only it sees encrypted values.

mod disk_space;
mod encryption;
mod fatal;
mod listener;
mod options;
mod raft_thread;
mod replica;
mod rocks;
mod slow_ops;
mod snapshot_transfer;
mod store;
mod store_error;
mod thread_priority;
mod writer_threads;

pub use disk_space::StoreReserve;
pub use encryption::{EncryptionKey, KeyId, Keyring, MissingKey};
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
pub use store::{RaftStore, RawRecord, SalvagedStore, StoreIdentity};
pub use store_error::StoreOpenError;
pub use tepui_replication_node::{
    CommittedEntry, LeaderElectionCause, MemberChange, NodeId, OutgoingMessage, PeerProgress,
    ProposedMemberChange, RaftMembership, RaftRole, SnapshotMeta, SnapshotOrigin, StepError,
};
pub use thread_priority::raise_thread_priority;
