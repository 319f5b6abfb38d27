//! Several variables in one step.

use super::{Expect, Lease, State, Variable, wire};
use crate::{Error, Result};
use bytes::Bytes;

/// Conditions and writes that happen together or not at all: see [`State::commit`].
///
/// Each name may be written once. Names, values and 128 bytes for each condition and write make
/// 4 MiB at most.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Commit(wire::CommitRequest);

impl Commit {
    /// Of nothing.
    pub fn new() -> Commit {
        Commit::default()
    }

    /// Only if this is there, be it written or not. [`Expect::Any`] changes nothing.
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

    /// Sets a variable that ends with the lease.
    #[must_use]
    pub fn set_leased(
        self,
        name: impl Into<String>,
        value: impl Into<Bytes>,
        lease: &Lease,
    ) -> Self {
        self.put(name.into(), value.into(), lease.id())
    }

    /// Removes a variable, if it is there.
    #[must_use]
    pub fn expunge(mut self, name: impl Into<String>) -> Self {
        self.0.expunge.push(name.into());
        self
    }

    /// Whether it would write nothing.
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

/// What became of a [`Commit`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum Committed {
    /// All of it is done and durable: the version of every variable that it set. For a commit
    /// without writes the revision at which its conditions hold.
    Done(u64),
    /// Nothing of it is done: what is there, by name, where a condition does not hold. Some may
    /// be left out when there is more than about 1 MiB to show.
    Unmet(Vec<(String, Option<Variable>)>),
}

impl State {
    /// Writes several variables in one step, if all conditions hold: whoever reads or watches
    /// sees all of it or nothing. Done at most once, however often it has to be sent.
    ///
    /// # Errors
    /// As for [`State::set`].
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
