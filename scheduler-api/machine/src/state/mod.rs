//! A client of the state service, without sockets: which master a request goes to, when it is sent
//! again and under which mark.
//!
//! [`Client`] is what all requests of a process share: the way to the leader and the newest
//! revision that was seen. Each [`Request`] is sent until a leader answers it. A write carries a
//! mark by which every leader knows it again, so that it is done at most once.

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

/// One try: a master that does not lead waits [`leader::WAIT`] for one that does.
const ATTEMPT_TIMEOUT: Duration = leader::LEADER_WAIT.saturating_mul(3);

/// See the module's documentation.
#[derive(Debug)]
pub struct RequestRouter {
    masters: MasterSelector,
    /// Rises whenever another master is asked: of several requests that failed on the same way,
    /// one moves on.
    generation: u64,
    reported_masters: Vec<String>,
    /// The newest revision that any answer had.
    seen_revision: u64,
    seed: u64,
    requests: u64,
}

/// A request until it is answered.
#[derive(Debug)]
pub struct RoutedRequest {
    mark: Option<WriteMark>,
    deadline: Instant,
    backoff: Backoff,
    last_error: String,
}

/// What happened to a request.
#[derive(Debug)]
pub enum RequestInput {
    /// It is new, or its pause is over.
    Due,
    /// The master on this way does not lead, and names the one that does. Nothing was done.
    NotLeader(u64, String),
    /// The master on this way could not be asked, or broke before it answered.
    Lost(u64, AttemptFailure),
    /// It was answered for good.
    Refused(Error),
}

/// A try that came to nothing.
#[derive(Debug)]
pub struct AttemptFailure {
    /// Why.
    pub problem: String,
    /// The master had the request, and may have done it.
    pub asked: bool,
    /// The master is better not asked.
    pub dead: bool,
}

/// What is to be done for a request.
#[derive(Debug)]
#[must_use]
pub enum RequestAction {
    /// It is sent.
    Send(RequestAttempt),
    /// It is due again then.
    Wait(Instant),
    /// There will be no answer but this.
    Over(Error),
}

/// How a request is sent.
#[derive(Debug)]
pub struct RequestAttempt {
    /// `host:port` of the master.
    pub master: String,
    /// Requests on the same way may share a connection.
    pub way: u64,
    /// A leader that is none any more: not worth being sent to.
    pub dead: Option<String>,
    /// For a write: it leaves under this mark and no other.
    pub mark: Option<WriteMark>,
    /// Then it is [`Lost`].
    pub until: Instant,
}

impl RequestRouter {
    /// A client of these masters. `seed` must be one that no other client of the same principal
    /// has: marks are made of it.
    ///
    /// # Errors
    /// [`Error::InvalidMaster`] when the list is empty or malformed.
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

    /// A request that does not change anything, or may be done twice.
    pub fn new_read(&mut self, deadline: Instant) -> RoutedRequest {
        self.requests += 1;
        RoutedRequest {
            mark: None,
            deadline,
            backoff: Backoff::new(hash::bytes(self.seed, &self.requests.to_be_bytes())),
            last_error: "no master responded in time".to_owned(),
        }
    }

    /// A request that must not be done twice.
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

    /// Whether this way still leads to the master that is asked.
    pub fn is_current(&self, generation: u64) -> bool {
        self.generation == generation
    }

    /// A revision was seen.
    pub fn observe_revision(&mut self, revision: u64) {
        self.seen_revision = self.seen_revision.max(revision);
    }

    /// The leader answered on this way and named every master.
    pub fn update_masters(&mut self, generation: u64, masters: &[String]) {
        if self.generation == generation && self.reported_masters != masters {
            self.masters.update_masters(masters);
            masters.clone_into(&mut self.reported_masters);
        }
    }

    /// Takes what happened to a request.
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
        match due < self.deadline {
            true => RequestAction::Wait(due),
            false => self.give_up(),
        }
    }

    fn give_up(&mut self) -> RequestAction {
        RequestAction::Over(Error::Disconnected(std::mem::take(&mut self.last_error)))
    }
}
