//! The office of a leader: who may propose, and as what.

use crate::driver::DriverInput;

/// Why nothing can be proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalRejection {
    /// This node does not lead the term named, or will not for long.
    NotLeader,
    /// Too much is on its way.
    Full,
}

/// What whoever proposes has in common with the [`crate::Driver`]. Each has its own thread, so this
/// stands between them, and neither waits for the other.
#[derive(Debug, Default)]
pub struct ProposalGuard {
    // 0 when this node does not lead.
    term: u64,
    // Of the newest proposal of the term.
    sequence: u64,
    // Bytes proposed, of any term, of which it is not known what becomes of them.
    in_flight_bytes: usize,
    // The newest confirmation that was asked for and not looked at.
    requested_round: Option<u64>,
    step_down_requested: bool,
}

impl ProposalGuard {
    /// The term that this node leads, if it does.
    pub fn term(&self) -> Option<u64> {
        (self.term != 0).then_some(self.term)
    }

    /// Bytes proposed and not yet committed.
    pub fn bytes_in_flight(&self) -> usize {
        self.in_flight_bytes
    }

    /// The sequence that an entry of so many bytes would have, decided in `term`, when at most
    /// `limit` bytes may be in flight.
    ///
    /// # Errors
    /// It cannot be proposed.
    pub fn next_sequence(
        &self,
        term: u64,
        bytes: usize,
        limit: usize,
    ) -> Result<u64, ProposalRejection> {
        if term == 0 || self.term != term || self.step_down_requested {
            return Err(ProposalRejection::NotLeader);
        }
        // One entry alone may be larger than the limit, or it could never be proposed.
        if self.in_flight_bytes > 0 && self.in_flight_bytes.saturating_add(bytes) > limit {
            return Err(ProposalRejection::Full);
        }
        Ok(self.sequence + 1)
    }

    /// The next entry, of so many bytes, is on its way to the driver ([`Input::Propose`]).
    pub fn record_proposal(&mut self, bytes: usize) {
        self.sequence += 1;
        self.in_flight_bytes += bytes;
    }

    /// It is known what became of so many bytes ([`crate::Output::landed`]).
    pub fn release_bytes(&mut self, bytes: usize) {
        self.in_flight_bytes -= bytes;
    }

    /// Somebody wants to know whether this node still leads `term`. `round`s rise.
    pub fn request_confirmation(&mut self, term: u64, round: u64) {
        if term != 0 && self.term == term {
            self.requested_round = self.requested_round.max(Some(round));
        }
    }

    /// What was decided in `term` cannot be proposed: its leadership is to end.
    pub fn request_step_down(&mut self, term: u64) {
        if term != 0 && self.term == term {
            self.step_down_requested = true;
        }
    }

    /// What the driver is to hear of all that, at each of its steps.
    pub fn take_inputs(&mut self) -> impl Iterator<Item = DriverInput> + use<> {
        let step_down = self.step_down_requested.then_some(DriverInput::StepDown);
        let confirm = self
            .requested_round
            .take()
            .map(DriverInput::ConfirmLeadership);
        step_down.into_iter().chain(confirm)
    }

    /// This node leads `term` from now on, or nothing when that is 0: before anybody hears of it.
    /// What was asked for before is void.
    pub fn begin_term(&mut self, term: u64) {
        *self = ProposalGuard {
            term,
            in_flight_bytes: self.in_flight_bytes,
            ..ProposalGuard::default()
        };
    }
}
