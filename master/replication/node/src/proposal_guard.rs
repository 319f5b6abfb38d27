//! Admission control for proposals: checks the leader term, assigns sequence numbers and limits
//! in-flight bytes.

use crate::driver::DriverInput;

/// The reason a proposal is not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalRejection {
    /// This node is not the leader of the given term, or is about to step down.
    NotLeader,
    /// The limit on in-flight bytes is reached (backpressure).
    Full,
}

/// State shared between the proposer and the [`crate::RaftDriver`]. They run on separate threads,
/// and this state lets each proceed without waiting for the other.
#[derive(Debug, Default)]
pub struct ProposalGuard {
    // The leader term, or 0 if this node is not the leader.
    term: u64,
    // Sequence number of the latest proposal in this term.
    sequence: u64,
    // Bytes of unresolved proposals, from any term.
    in_flight_bytes: usize,
    // The latest confirmation round that has not been passed to the driver yet.
    requested_round: Option<u64>,
    step_down_requested: bool,
}

impl ProposalGuard {
    /// Returns the leader term, or `None` if this node is not the leader.
    pub fn term(&self) -> Option<u64> {
        (self.term != 0).then_some(self.term)
    }

    /// Returns the bytes proposed but not yet committed.
    pub fn bytes_in_flight(&self) -> usize {
        self.in_flight_bytes
    }

    /// Returns the sequence number for a proposal of size `bytes` in `term`, given at most `limit`
    /// in-flight bytes.
    ///
    /// # Errors
    /// The proposal is not admitted; see [`ProposalRejection`].
    pub fn next_sequence(
        &self,
        term: u64,
        bytes: usize,
        limit: usize,
    ) -> Result<u64, ProposalRejection> {
        if term == 0 || self.term != term || self.step_down_requested {
            return Err(ProposalRejection::NotLeader);
        }
        // A single entry may exceed the limit. Otherwise it could never be proposed.
        if self.in_flight_bytes > 0 && self.in_flight_bytes.saturating_add(bytes) > limit {
            return Err(ProposalRejection::Full);
        }
        Ok(self.sequence + 1)
    }

    /// Records that a proposal of size `bytes` was sent to the driver ([`DriverInput::Propose`]).
    pub fn record_proposal(&mut self, bytes: usize) {
        self.sequence += 1;
        self.in_flight_bytes += bytes;
    }

    /// Releases the in-flight bytes of resolved proposals
    /// ([`crate::DriverOutput::resolved_bytes`]).
    pub fn release_bytes(&mut self, bytes: usize) {
        self.in_flight_bytes -= bytes;
    }

    /// Requests confirmation that this node is still the leader of `term`. Rounds must increase.
    pub fn request_confirmation(&mut self, term: u64, round: u64) {
        if term != 0 && self.term == term {
            self.requested_round = self.requested_round.max(Some(round));
        }
    }

    /// Requests that the leader of `term` step down, because one of its entries could not be
    /// proposed.
    pub fn request_step_down(&mut self, term: u64) {
        if term != 0 && self.term == term {
            self.step_down_requested = true;
        }
    }

    /// Returns the pending step-down and confirmation requests as driver inputs. Call it before
    /// each driver step.
    pub fn take_inputs(&mut self) -> impl Iterator<Item = DriverInput> + use<> {
        let step_down = self.step_down_requested.then_some(DriverInput::StepDown);
        let confirm = self
            .requested_round
            .take()
            .map(DriverInput::ConfirmLeadership);
        step_down.into_iter().chain(confirm)
    }

    /// Starts a leader term, or ends leadership if `term` is 0, and discards pending requests. Must
    /// be called before the change is announced.
    pub fn begin_term(&mut self, term: u64) {
        *self = ProposalGuard {
            term,
            in_flight_bytes: self.in_flight_bytes,
            ..ProposalGuard::default()
        };
    }
}
