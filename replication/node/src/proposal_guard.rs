//! The office of a leader: who may propose, and as what.

use crate::driver::Input;

/// Why nothing can be proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// This node does not lead the term named, or will not for long.
    NotLeader,
    /// Too much is on its way.
    Full,
}

/// What whoever proposes has in common with the [`crate::Driver`]. Each has its own thread, so this
/// stands between them, and neither waits for the other.
#[derive(Debug, Default)]
pub struct Office {
    // 0 when this node does not lead.
    term: u64,
    // Of the newest proposal of the term.
    sequence: u64,
    // Bytes proposed, of any term, of which it is not known what becomes of them.
    in_flight: usize,
    // The newest confirmation that was asked for and not looked at.
    asked: Option<u64>,
    given_up: bool,
}

impl Office {
    /// The term that this node leads, if it does.
    pub fn term(&self) -> Option<u64> {
        (self.term != 0).then_some(self.term)
    }

    /// Bytes proposed and not yet committed.
    pub fn bytes_in_flight(&self) -> usize {
        self.in_flight
    }

    /// The sequence that an entry of so many bytes would have, decided in `term`, when at most
    /// `limit` bytes may be in flight.
    ///
    /// # Errors
    /// It cannot be proposed.
    pub fn next(&self, term: u64, bytes: usize, limit: usize) -> Result<u64, Refused> {
        if term == 0 || self.term != term || self.given_up {
            return Err(Refused::NotLeader);
        }
        // One entry alone may be larger than the limit, or it could never be proposed.
        if self.in_flight > 0 && self.in_flight.saturating_add(bytes) > limit {
            return Err(Refused::Full);
        }
        Ok(self.sequence + 1)
    }

    /// The next entry, of so many bytes, is on its way to the driver ([`Input::Propose`]).
    pub fn proposed(&mut self, bytes: usize) {
        self.sequence += 1;
        self.in_flight += bytes;
    }

    /// It is known what became of so many bytes ([`crate::Output::landed`]).
    pub fn landed(&mut self, bytes: usize) {
        self.in_flight -= bytes;
    }

    /// Somebody wants to know whether this node still leads `term`. `round`s rise.
    pub fn confirm(&mut self, term: u64, round: u64) {
        if term != 0 && self.term == term {
            self.asked = self.asked.max(Some(round));
        }
    }

    /// What was decided in `term` cannot be proposed: its leadership is to end.
    pub fn give_up(&mut self, term: u64) {
        if term != 0 && self.term == term {
            self.given_up = true;
        }
    }

    /// What the driver is to hear of all that, at each of its steps.
    pub fn wishes(&mut self) -> impl Iterator<Item = Input> + use<> {
        let given_up = self.given_up.then_some(Input::StepDown);
        let asked = self.asked.take().map(Input::Confirm);
        given_up.into_iter().chain(asked)
    }

    /// This node leads `term` from now on, or nothing when that is 0: before anybody hears of it.
    /// What was asked for before is void.
    pub fn begin(&mut self, term: u64) {
        *self = Office {
            term,
            in_flight: self.in_flight,
            ..Office::default()
        };
    }
}
