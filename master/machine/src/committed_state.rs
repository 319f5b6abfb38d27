//! The state as the log has it: moved only by committed entries and never rolled back.
//!
//! On a leader the machine's state is ahead of it. Both come to hold the same rows, and then hold
//! them once: [`Reign`](crate::reign::Reign) hands its state over with the entry after which the
//! two are equal.

use tepui_model::log::operation::Kind;
use tepui_state::{ApplyError, ClusterState, EncodedEntry};

/// The state after the newest entry that was applied; see the module's documentation.
#[derive(Debug)]
pub struct CommittedState {
    /// What readers and births copy. Only [`CommittedState::apply`] brings entries to it.
    pub state: ClusterState,
    // Term and sequence number of the newest entry.
    last_applied: (u64, u64),
    // The machine's state after the entry named, which was not committed yet when it came.
    leader_snapshot: Option<((u64, u64), Box<ClusterState>)>,
}

impl CommittedState {
    /// The state as it was stored, or as it came from another master.
    pub fn new(state: ClusterState) -> CommittedState {
        CommittedState {
            state,
            last_applied: (0, 0),
            leader_snapshot: None,
        }
    }

    /// Applies an entry: number `sequence` of its term. Returns what nobody needs any more, to be
    /// dropped where there is time for it.
    ///
    /// # Errors
    /// It cannot be applied, or the state before it is not the leader's.
    pub fn apply(
        &mut self,
        position: (u64, u64),
        entry: &EncodedEntry<'_>,
    ) -> Result<Option<ClusterState>, ApplyError> {
        self.apply_with_observer(position, entry, |_, _, _| {})
    }

    /// The same for somebody who looks at operations, as in [`ClusterState::apply_encoded`].
    ///
    /// # Errors
    /// As there.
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

    /// Holds the rows of a leader's machine once the entry `at` has been applied, after which
    /// that had them. Returns what nobody needs any more.
    pub fn share_records(
        &mut self,
        position: (u64, u64),
        state: Box<ClusterState>,
    ) -> Option<ClusterState> {
        self.leader_snapshot = Some((position, state));
        self.share_if_caught_up()
    }

    /// The leadership is over: what its machine decided may never be committed. Returns what
    /// nobody needs any more.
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
