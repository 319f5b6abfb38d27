//! One of several processes leads.

use super::{Expect, Lease, State, Written};
use crate::Result;
use bytes::Bytes;
use std::time::Duration;
use tepui_scheduler_machine::state::{ElectionAction, ElectionEvent, next_election_action};

/// Leadership that was won by [`elect`]. Dropped without [`Elected::resign`] (or with the
/// process), it ends when the lease runs out.
#[derive(Debug)]
pub struct Elected {
    lease: Lease,
    version: u64,
}

impl Elected {
    /// Higher than that of every leader before: who keeps the highest token that it has seen and
    /// refuses lower ones is safe from a leader that does not know yet that it is none.
    pub fn token(&self) -> u64 {
        self.version
    }

    /// Whether this process certainly leads, to be asked before every act that only a leader may
    /// do.
    pub fn is_leader(&self) -> bool {
        self.lease.is_held()
    }

    /// Waits until this process does not certainly lead any more.
    pub async fn lost(&self) {
        self.lease.lost().await;
    }

    /// Makes way for the next one at once.
    ///
    /// # Errors
    /// As for [`State::set`].
    pub async fn resign(self) -> Result<()> {
        self.lease.revoke().await
    }
}

/// Waits until this process leads: at most one of those who call this with the same `name` does.
/// `value` is for the others to read, an address perhaps. Without its renewals (the process died
/// or is cut off) the leadership of one ends after `ttl`.
///
/// # Errors
/// [`crate::Error::Rejected`] when the masters refuse it for good.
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

/// Takes the place of a leader that has died, without waiting for the end of its lease: `token` was its own.
/// `None`: somebody else was faster.
///
/// Who is so replaced and lives all the same still believes in its lease: only what depends on the
/// variable's version (a [`Commit`](super::Commit) that expects it) is safe from it.
///
/// # Errors
/// As for [`State::set`].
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

/// Waits until there is no such variable.
async fn wait_until_absent(state: &State, name: &str) -> Result<()> {
    let mut watch = state.watch(name);
    let mut exists = false;
    while {
        let change = watch.next().await?;
        // Others may begin with the same letters.
        exists |= change.set.iter().any(|it| it.name == name);
        exists && !change.expunged.iter().any(|it| it == name)
    } {}
    Ok(())
}
