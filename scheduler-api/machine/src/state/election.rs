//! An election: whoever sets a variable that was absent, and that ends with its lease, leads.
//!
//! A candidate does what [`after`] says. It has its lease, `L`, only where it may use it.

use crate::{Error, Result};

/// What a candidate does next.
#[derive(Debug)]
#[must_use]
pub enum ElectionAction<L> {
    /// It waits until the variable is absent. Whoever waits needs no lease.
    Watch,
    /// It asks for a lease.
    Grant,
    /// It sets the variable under the lease, on the condition that it is absent.
    Propose(L),
    /// It ends the lease.
    Withdraw(L),
    /// It leads for as long as it holds the lease. Its token is higher than that of every leader
    /// before.
    Lead(L, u64),
    /// It cannot stand, for this reason.
    Fail(Error),
}

/// What came of it.
#[derive(Debug)]
pub enum ElectionEvent<L> {
    /// The variable is absent.
    Absent(Result<()>),
    /// There is a lease.
    Granted(Result<L>),
    /// The variable is set in this version, or somebody else was faster.
    Proposed {
        /// Under which lease.
        lease: L,
        /// Whether that is still certainly held.
        is_held: bool,
        /// The version.
        version: Result<Option<u64>>,
    },
    /// The lease has ended.
    Withdrawn(Result<()>),
}

/// What a candidate does after that.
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
            // It took too long, or the lease is gone: what there is of it ends with the lease.
            Ok(Some(_)) | Err(Error::Rejected { status: 404, .. }) => return ElectionAction::Watch,
            Err(error) => Err(error),
        },
        ElectionEvent::Withdrawn(result) => result.map(|()| ElectionAction::Watch),
    };
    match result {
        Ok(action) => action,
        // Nobody knows; a lease that there may be ends by itself.
        Err(Error::Disconnected(_) | Error::Unknown(_)) => ElectionAction::Watch,
        Err(error) => ElectionAction::Fail(error),
    }
}
