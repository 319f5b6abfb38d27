//! Leader election among several processes.

use super::{Expect, Lease, State, Written};
use crate::Result;
use bytes::Bytes;
use std::time::Duration;
use tepui_scheduler_machine::state::{ElectionAction, ElectionEvent, next_election_action};

/// Leadership won by [`elect`]. If it is dropped without [`Elected::resign`], or the process dies,
/// it ends when the lease expires.
#[derive(Debug)]
pub struct Elected {
    lease: Lease,
    version: u64,
}

impl Elected {
    /// Returns the fencing token, which is higher than that of any earlier leader. A service that
    /// remembers the highest token and rejects lower ones is safe from a deposed leader that has
    /// not noticed yet.
    pub fn token(&self) -> u64 {
        self.version
    }

    /// Returns the leader's lease. Variables that are attached to it are deleted when it ends.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Returns whether this process is known to be the leader. Check it before every leader-only
    /// action.
    pub fn is_leader(&self) -> bool {
        self.lease.is_held()
    }

    /// Waits until this process can no longer be sure that it is the leader.
    pub async fn lost(&self) {
        self.lease.lost().await;
    }

    /// Gives up leadership, so that another candidate can take over immediately.
    ///
    /// # Errors
    /// See [`State::set`].
    pub async fn resign(self) -> Result<()> {
        self.lease.revoke().await
    }
}

/// Waits until this process is elected leader. At most one caller with the same `name` is the
/// leader at a time. `value`, for example an address, is published for the other candidates. If the
/// leader stops renewing its lease, because it died or is partitioned, its leadership ends after
/// `ttl`.
///
/// # Errors
/// [`crate::Error::Rejected`] if the masters reject a request permanently.
pub async fn elect(
    state: &State,
    name: &str,
    value: impl Into<Bytes>,
    ttl: Duration,
) -> Result<Elected> {
    let value = value.into();
    let mut action = ElectionAction::Watch;
    loop {
        action = next_election_action(match action {
            ElectionAction::Watch => ElectionEvent::Absent(wait_until_absent(state, name).await),
            ElectionAction::Grant => ElectionEvent::Granted(state.lease(ttl).await),
            ElectionAction::Propose(lease) => {
                let set = state.set_leased(name, value.clone(), Expect::Absent, &lease);
                let version = set.await.map(|it| match it {
                    Written::Done(version) => Some(version),
                    Written::Conflict(_) => None,
                });
                ElectionEvent::Proposed {
                    is_held: lease.is_held(),
                    lease,
                    version,
                }
            }
            ElectionAction::Withdraw(lease) => ElectionEvent::Withdrawn(lease.revoke().await),
            ElectionAction::Lead(lease, version) => return Ok(Elected { lease, version }),
            ElectionAction::Fail(error) => return Err(error),
        });
    }
}

/// Takes over from a dead leader without waiting for its lease to expire. `token` is that leader's
/// fencing token. Returns `None` if another candidate took over first.
///
/// If the old leader is in fact alive, it still believes that it holds its lease. Only writes that
/// are conditional on the variable's version (a [`Commit`](super::Commit) that expects it) are
/// fenced against it.
///
/// # Errors
/// See [`State::set`].
pub async fn take_over(
    state: &State,
    name: &str,
    value: impl Into<Bytes>,
    ttl: Duration,
    token: u64,
) -> Result<Option<Elected>> {
    let lease = state.lease(ttl).await?;
    let expect = Expect::Version(token);
    match state.set_leased(name, value, expect, &lease).await? {
        Written::Done(version) => Ok(Some(Elected { lease, version })),
        Written::Conflict(_) => {
            lease.revoke().await?;
            Ok(None)
        }
    }
}

/// Waits until the variable `name` does not exist.
async fn wait_until_absent(state: &State, name: &str) -> Result<()> {
    let mut watch = state.watch(name);
    let mut exists = false;
    while {
        let change = watch.next().await?;
        // The watch matches by prefix, so it may report other variables too.
        exists |= change.set.iter().any(|it| it.name == name);
        exists && !change.expunged.iter().any(|it| it == name)
    } {}
    Ok(())
}
