//! Callbacks from a replica to the application.

use bytes::Bytes;
use tepui_replication_node::{
    CommittedEntry, NodeId, OutgoingMessage, RaftMembership, SnapshotOrigin,
};

use crate::snapshot_transfer::PreparedState;

/// An arbitrary error returned by a listener.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A changed record: its key, and its new value or `None` if it was deleted.
pub type RecordChange = (Bytes, Option<Bytes>);

/// A closure that encodes the dirty records. It runs on the thread that writes them.
pub type DirtyRecords = Box<dyn FnOnce() -> Vec<RecordChange> + Send>;

/// The owner of the committed state. Its methods are called one at a time on the Raft thread. A
/// slow call delays commits and heartbeats, so implementations should offload what they can.
pub trait ReplicaListener: Send {
    /// Applies a committed entry. Every entry after the stored applied index is delivered once, in
    /// order.
    ///
    /// # Errors
    /// The entry cannot be applied, and the process must terminate
    /// ([`crate::FatalReplicaError::Apply`]).
    fn on_committed(&mut self, entry: CommittedEntry) -> Result<(), BoxError>;

    /// Returns the records that changed since the last call. They reflect every entry passed to
    /// [`ReplicaListener::on_committed`] so far and are written atomically with the index of the
    /// last one. The writer thread encodes them.
    fn take_dirty_records(&mut self) -> DirtyRecords;

    /// Called when this master has become the leader of `term` and has applied all earlier entries.
    /// It may propose ([`crate::RaftHandle::propose`]) until the next
    /// [`ReplicaListener::on_follower`].
    fn on_leader(&mut self, term: u64);

    /// Called when this master is not the leader. `leader` is the current leader, if known.
    /// Outstanding proposals may or may not be committed later.
    fn on_follower(&mut self, leader: Option<NodeId>);

    /// Confirms that this master was still the leader after
    /// [`crate::RaftHandle::confirm_leadership`] was called with `round`, which also covers all
    /// earlier rounds. Every entry committed by then is applied.
    fn on_leadership_confirmed(&mut self, round: u64);

    /// Called when the current term has increased.
    fn on_term_changed(&mut self, term: u64) {
        let _ = term;
    }

    /// Replaces the committed state with a snapshot fetched from another master
    /// ([`crate::RaftHandle::install_snapshot`]). Delivery resumes with the entry after `origin`.
    /// `prepared` is the state that the application built from the snapshot in advance, if any.
    ///
    /// # Errors
    /// The snapshot cannot be used, and the process must terminate
    /// ([`crate::FatalReplicaError::LoadSnapshot`]).
    fn on_snapshot_installed(
        &mut self,
        origin: &SnapshotOrigin,
        prepared: PreparedState,
    ) -> Result<(), BoxError> {
        let _ = (origin, prepared);
        Err("this listener does not support installing snapshots".into())
    }

    /// Sends a message to a peer. Losing it is harmless, but the outcome of a snapshot message must
    /// be reported. Never called in a single-node group.
    fn on_send(&mut self, message: OutgoingMessage) {
        let _ = message;
    }

    /// Called when the membership has changed.
    fn on_membership_changed(&mut self, members: &RaftMembership) {
        let _ = members;
    }
}
