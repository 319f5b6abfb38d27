//! The committed cluster state: changed only by committed log entries and never rolled back.
//!
//! On a leader, the state machine's state runs ahead of it. To avoid storing equal records twice,
//! [`LeaderTerm`](crate::leader::group_commit::LeaderTerm) hands over a snapshot of its state, tagged with
//! the entry after which the two are equal, and the records are then shared.

use tepui_protocol::log::operation::Kind;
use tepui_state::{ApplyError, ClusterState, EncodedEntry};

/// The cluster state after the last applied entry; see the module documentation.
#[derive(Debug)]
pub struct CommittedState {
    /// Cloned for readers and for recovering a state machine. Entries are applied only through
    /// [`CommittedState::apply`].
    pub state: ClusterState,
    // Term and sequence number of the last applied entry.
    last_applied: (u64, u64),
    // The state machine's state after the given entry, which was not yet committed when the
    // snapshot arrived.
    leader_snapshot: Option<((u64, u64), Box<ClusterState>)>,
}

impl CommittedState {
    /// Wraps a state loaded from disk or received from another master.
    pub fn new(state: ClusterState) -> CommittedState {
        CommittedState {
            state,
            last_applied: (0, 0),
            leader_snapshot: None,
        }
    }

    /// Applies the entry at `position` (term and sequence number). Returns any obsolete state, so
    /// that the caller can drop it off the hot path.
    ///
    /// # Errors
    /// The entry cannot be applied, or the state before it differs from the leader's.
    pub fn apply(
        &mut self,
        position: (u64, u64),
        entry: &EncodedEntry<'_>,
    ) -> Result<Option<ClusterState>, ApplyError> {
        self.apply_with_observer(position, entry, |_, _, _| {})
    }

    /// Like [`CommittedState::apply`], but passes the operations to `observer`, as
    /// [`ClusterState::apply_encoded`] does.
    ///
    /// # Errors
    /// See [`ClusterState::apply_encoded`].
    pub fn apply_with_observer(
        &mut self,
        position: (u64, u64),
        entry: &EncodedEntry<'_>,
        observer: impl FnMut(&ClusterState, usize, &Kind),
    ) -> Result<Option<ClusterState>, ApplyError> {
        self.state.apply_encoded(entry, observer)?;
        self.last_applied = position;
        Ok(self.share_if_caught_up())
    }

    /// Shares records with `state`, the leader's state after the entry at `position`, as soon as
    /// that entry is applied. Returns any obsolete state for the caller to drop.
    pub fn share_records(
        &mut self,
        position: (u64, u64),
        state: Box<ClusterState>,
    ) -> Option<ClusterState> {
        self.leader_snapshot = Some((position, state));
        self.share_if_caught_up()
    }

    /// Discards the leader's snapshot when leadership ends, since its changes may never be
    /// committed. Returns it for the caller to drop.
    pub fn discard_leader_snapshot(&mut self) -> Option<ClusterState> {
        self.leader_snapshot.take().map(|(_, state)| *state)
    }

    fn share_if_caught_up(&mut self) -> Option<ClusterState> {
        let (position, state) = self.leader_snapshot.take()?;
        if position == self.last_applied {
            return Some(self.state.share_records(*state));
        }
        if position < self.last_applied {
            return Some(*state);
        }
        self.leader_snapshot = Some((position, state));
        None
    }
}
