//! Atomic transactions over several variables.

use super::{Expect, Lease, State, Variable, wire};
use crate::{Error, Result};
use bytes::Bytes;

/// A transaction: preconditions and writes that are applied together or not at all. See
/// [`State::commit`].
///
/// Each name may be written only once. The total size is limited to 4 MiB, counting names, values,
/// and 128 bytes for each precondition and write.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Commit(wire::CommitRequest);

impl Commit {
    /// Creates an empty transaction.
    pub fn new() -> Commit {
        Commit::default()
    }

    /// Adds a precondition on a variable, whether or not the transaction writes it. [`Expect::Any`]
    /// has no effect.
    #[must_use]
    pub fn expect(mut self, name: impl Into<String>, expect: Expect) -> Self {
        if let Some(version) = expect.to_wire() {
            let name = name.into();
            self.0.conditions.push(wire::Condition { name, version });
        }
        self
    }

    /// Sets a variable.
    #[must_use]
    pub fn set(self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.put(name.into(), value.into(), 0)
    }

    /// Sets a variable and attaches it to `lease`.
    #[must_use]
    pub fn set_leased(
        self,
        name: impl Into<String>,
        value: impl Into<Bytes>,
        lease: &Lease,
    ) -> Self {
        self.put(name.into(), value.into(), lease.id())
    }

    /// Deletes a variable, if it exists.
    #[must_use]
    pub fn expunge(mut self, name: impl Into<String>) -> Self {
        self.0.expunge.push(name.into());
        self
    }

    /// Returns whether the transaction has no writes.
    pub fn is_empty(&self) -> bool {
        self.0.set.is_empty() && self.0.expunge.is_empty()
    }

    fn put(mut self, name: String, value: Bytes, lease_id: u64) -> Self {
        self.0.set.push(wire::Put {
            name,
            value,
            lease_id,
        });
        self
    }
}

/// The outcome of a [`Commit`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum Committed {
    /// All writes are applied and durable. Holds the new version of every variable that was set or,
    /// for a transaction without writes, the revision at which the preconditions held.
    Done(u64),
    /// Nothing was written. Holds the name and current variable for each failed precondition. The
    /// list may be truncated at about 1 MiB.
    Unmet(Vec<(String, Option<Variable>)>),
}

impl State {
    /// Applies a transaction atomically if all its preconditions hold: reads and watches see all of
    /// its writes or none. It is applied at most once, however often it is retried.
    ///
    /// # Errors
    /// See [`State::set`].
    pub async fn commit(&self, commit: Commit) -> Result<Committed> {
        use wire::commit_response::Outcome;
        let response = self.call(commit.0).await?;
        self.observe_revision(response.revision);
        match response.outcome {
            Some(Outcome::Version(version)) => Ok(Committed::Done(version)),
            Some(Outcome::Unmet(unmet)) => {
                let found = unmet.found.into_iter();
                let found = found.map(|it| (it.name, it.current.map(Variable::from)));
                Ok(Committed::Unmet(found.collect()))
            }
            None => Err(Error::unknown_response()),
        }
    }
}
