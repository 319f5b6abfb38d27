//! Leader election on the state service.
//!
//! The candidate that creates the election variable, attached to its lease, becomes the leader. A
//! candidate performs the actions that [`next_election_action`] returns. The lease, `L`, is passed
//! along only in the states in which it may be used.

use crate::{Error, Result};

/// The next action of a candidate.
#[derive(Debug)]
#[must_use]
pub enum ElectionAction<L> {
    /// Wait until the variable is absent. Waiting needs no lease.
    Watch,
    /// Request a lease.
    Grant,
    /// Set the variable, attached to the lease, if it is absent.
    Propose(L),
    /// Revoke the lease.
    Withdraw(L),
    /// Act as the leader while the lease is held. The fencing token is higher than that of any
    /// earlier leader.
    Lead(L, u64),
    /// Leave the election with this error.
    Fail(Error),
}

/// The result of an [`ElectionAction`].
#[derive(Debug)]
pub enum ElectionEvent<L> {
    /// The result of waiting for the variable to be absent.
    Absent(Result<()>),
    /// The result of requesting a lease.
    Granted(Result<L>),
    /// The result of the conditional write.
    Proposed {
        /// The lease that the write used.
        lease: L,
        /// Whether the lease is still known to be held.
        is_held: bool,
        /// The variable's new version, or `None` if another candidate won.
        version: Result<Option<u64>>,
    },
    /// The result of revoking the lease.
    Withdrawn(Result<()>),
}

/// Returns the candidate's next action after `event`.
pub fn next_election_action<L>(event: ElectionEvent<L>) -> ElectionAction<L> {
    let result = match event {
        ElectionEvent::Absent(result) => result.map(|()| ElectionAction::Grant),
        ElectionEvent::Granted(result) => result.map(ElectionAction::Propose),
        ElectionEvent::Proposed {
            lease,
            is_held,
            version,
        } => match version {
            Ok(Some(token)) if is_held => return ElectionAction::Lead(lease, token),
            Ok(None) => return ElectionAction::Withdraw(lease),
            // The write took too long or the lease has expired. If the variable was set, it expires
            // with the lease.
            Ok(Some(_)) | Err(Error::Rejected { status: 404, .. }) => return ElectionAction::Watch,
            Err(error) => Err(error),
        },
        ElectionEvent::Withdrawn(result) => result.map(|()| ElectionAction::Watch),
    };
    match result {
        Ok(action) => action,
        // The outcome is unknown. Any lease that was granted expires by itself.
        Err(Error::Disconnected(_) | Error::Unknown(_)) => ElectionAction::Watch,
        Err(error) => ElectionAction::Fail(error),
    }
}
