//! The state machine of the state service client: routing, retries and write marks.
//!
//! [`RequestRouter`] holds what all requests of a process share: the current master and the highest
//! revision seen. Each [`RoutedRequest`] is retried until a leader responds. A write carries a
//! write mark, an idempotency key that every leader recognizes, so it is applied at most once.

mod election;
mod lease;

pub use election::{ElectionAction, ElectionEvent, next_election_action};
pub use lease::Lease;

use crate::{
    Error, Instant, Result,
    backoff::Backoff,
    leader::{self, MasterSelector},
};
use bytes::Bytes;
use std::time::Duration;
use tepui_model::hash;
use tepui_proto::tepui::state::v1::WriteMark;

#[doc(hidden)]
pub use crate::deprecated::in_state::*;

/// Timeout of one attempt. It allows for a follower that waits [`leader::LEADER_WAIT`] for a
/// leader.
const ATTEMPT_TIMEOUT: Duration = leader::LEADER_WAIT.saturating_mul(3);

/// Routes state service requests to the leader and decides when to retry them.
#[derive(Debug)]
pub struct RequestRouter {
    masters: MasterSelector,
    /// Incremented on every switch to another master. If several requests fail in the same
    /// generation, only the first causes a switch.
    generation: u64,
    reported_masters: Vec<String>,
    /// The highest revision in any response.
    seen_revision: u64,
    seed: u64,
    requests: u64,
}

/// The retry state of a request that has no response yet.
#[derive(Debug)]
pub struct RoutedRequest {
    mark: Option<WriteMark>,
    deadline: Instant,
    backoff: Backoff,
    last_error: String,
}

/// An event in the life of a request.
#[derive(Debug)]
pub enum RequestInput {
    /// The request is new, or its backoff has expired.
    Due,
    /// The master of this generation is not the leader and redirected to this address. The request
    /// had no effect.
    NotLeader(u64, String),
    /// The master of this generation was unreachable, or failed before it responded.
    Lost(u64, AttemptFailure),
    /// The request was rejected permanently.
    Refused(Error),
}

/// A failed attempt that can be retried.
#[derive(Debug)]
pub struct AttemptFailure {
    /// The error message.
    pub problem: String,
    /// Whether the request was sent, so that the master may have executed it.
    pub asked: bool,
    /// Whether the master is presumed dead, so that others should not redirect to it.
    pub dead: bool,
}

/// The next action for a request.
#[derive(Debug)]
#[must_use]
pub enum RequestAction {
    /// Send the request.
    Send(RequestAttempt),
    /// Wait until this time, then step with [`RequestInput::Due`].
    Wait(Instant),
    /// Fail the request with this error.
    Over(Error),
}

/// The parameters of one attempt to send a request.
#[derive(Debug)]
pub struct RequestAttempt {
    /// `host:port` of the master.
    pub master: String,
    /// The router's generation. Attempts of the same generation may share a connection.
    pub way: u64,
    /// A failed leader that the master should not redirect to.
    pub dead: Option<String>,
    /// The write mark that a write must be sent with; `None` for a read.
    pub mark: Option<WriteMark>,
    /// When the attempt times out and becomes an [`AttemptFailure`].
    pub until: Instant,
}

impl RequestRouter {
    /// Creates a router for `masters`. `seed` must be unique among the clients of a principal,
    /// because write marks are derived from it.
    ///
    /// # Errors
    /// [`Error::InvalidMaster`] if the list is empty or malformed.
    pub fn new(masters: &[String], seed: u64) -> Result<RequestRouter> {
        Ok(RequestRouter {
            masters: MasterSelector::new(masters)?,
            generation: 0,
            reported_masters: Vec::new(),
            seen_revision: 0,
            seed,
            requests: 0,
        })
    }

    /// Starts a read-only or idempotent request.
    pub fn new_read(&mut self, deadline: Instant) -> RoutedRequest {
        self.requests += 1;
        RoutedRequest {
            mark: None,
            deadline,
            backoff: Backoff::new(hash::bytes(self.seed, &self.requests.to_be_bytes())),
            last_error: "no master responded in time".to_owned(),
        }
    }

    /// Starts a request that must be applied at most once.
    pub fn new_write(&mut self, deadline: Instant) -> RoutedRequest {
        let request = self.new_read(deadline);
        let id = [self.seed, self.requests].map(u64::to_be_bytes).concat();
        let mark = WriteMark {
            id: Bytes::from(id),
            repeated: false,
            seen_revision: self.seen_revision,
        };
        RoutedRequest {
            mark: Some(mark),
            ..request
        }
    }

    /// Returns whether `generation` is still the current one.
    pub fn is_current(&self, generation: u64) -> bool {
        self.generation == generation
    }

    /// Records a revision from a response.
    pub fn observe_revision(&mut self, revision: u64) {
        self.seen_revision = self.seen_revision.max(revision);
    }

    /// Updates the known masters from a leader's response in `generation`.
    pub fn update_masters(&mut self, generation: u64, masters: &[String]) {
        if self.generation == generation && self.reported_masters != masters {
            self.masters.update_masters(masters);
            masters.clone_into(&mut self.reported_masters);
        }
    }

    /// Handles one input for `request` and returns its next action.
    pub fn step(
        &mut self,
        now: Instant,
        request: &mut RoutedRequest,
        input: RequestInput,
    ) -> RequestAction {
        match input {
            RequestInput::Due => {}
            RequestInput::Refused(error) => return RequestAction::Over(error),
            RequestInput::NotLeader(generation, leader) => {
                if self.generation == generation {
                    self.start_new_generation();
                    if !self.masters.follow_redirect(&leader) {
                        self.masters.advance(false);
                        "the masters disagree about the leader".clone_into(&mut request.last_error);
                        return request.back_off(now);
                    }
                }
            }
            RequestInput::Lost(generation, failure) => {
                request.last_error = failure.problem;
                if let Some(mark) = request.mark.as_mut().filter(|_| failure.asked) {
                    mark.repeated = true;
                }
                if self.generation == generation {
                    self.start_new_generation();
                    self.masters.advance(failure.dead);
                }
                return request.back_off(now);
            }
        }
        if now >= request.deadline {
            return request.give_up();
        }
        RequestAction::Send(RequestAttempt {
            master: self.masters.current().to_owned(),
            way: self.generation,
            dead: self.masters.dead_leader().map(str::to_owned),
            mark: request.mark.clone(),
            until: request.deadline.min(now + ATTEMPT_TIMEOUT),
        })
    }

    fn start_new_generation(&mut self) {
        self.generation += 1;
        self.reported_masters.clear();
    }
}

impl RoutedRequest {
    fn back_off(&mut self, now: Instant) -> RequestAction {
        let due = now + self.backoff.next();
        if due < self.deadline {
            RequestAction::Wait(due)
        } else {
            self.give_up()
        }
    }

    fn give_up(&mut self) -> RequestAction {
        RequestAction::Over(Error::Disconnected(std::mem::take(&mut self.last_error)))
    }
}
