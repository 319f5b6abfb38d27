//! Old names of renamed public items, kept so that existing programs still compile.

use crate::{
    Error, Instant, Result, Session,
    leader::MasterSelector,
    state::{Lease, RequestRouter, RoutedRequest},
};

#[deprecated(note = "renamed to `MAX_PENDING_CALLS`")]
#[doc(hidden)]
pub const CALLS: usize = crate::MAX_PENDING_CALLS;

#[deprecated(note = "renamed to `MAX_PENDING_EVENTS`")]
#[doc(hidden)]
pub const EVENTS: usize = crate::MAX_PENDING_EVENTS;

#[deprecated(note = "renamed to `CallMode`")]
#[doc(hidden)]
pub use crate::CallMode as Calls;

#[deprecated(note = "renamed to `IncomingEvent`")]
#[doc(hidden)]
pub use crate::IncomingEvent as Incoming;

#[deprecated(note = "renamed to `SessionInput`")]
#[doc(hidden)]
pub use crate::SessionInput as Input;

#[deprecated(note = "renamed to `SubscriptionAction`")]
#[doc(hidden)]
pub use crate::SubscriptionAction as Link;

#[deprecated(note = "renamed to `SubscribeError`")]
#[doc(hidden)]
pub use crate::SubscribeError as NotOpened;

#[deprecated(note = "renamed to `EventDelivery`")]
#[doc(hidden)]
pub type Delivery = crate::EventDelivery;

#[deprecated(note = "renamed to `SubscribeRequest`")]
#[doc(hidden)]
pub type Open = crate::SubscribeRequest;

#[deprecated(note = "renamed to `OutgoingCall`")]
#[doc(hidden)]
pub type Outgoing = crate::OutgoingCall;

#[deprecated(note = "renamed to `EventReceipt`")]
#[doc(hidden)]
pub type Receipt = crate::EventReceipt;

#[deprecated(note = "renamed to `SessionConfig`")]
#[doc(hidden)]
pub type Settings = crate::SessionConfig;

#[deprecated(note = "renamed to `SessionOutput`")]
#[doc(hidden)]
pub type Output<T> = crate::SessionOutput<T>;

/// Re-exported by [`crate::leader`].
pub(crate) mod in_leader {
    #[deprecated(note = "renamed to `LEADER_WAIT`")]
    #[doc(hidden)]
    pub const WAIT: std::time::Duration = crate::leader::LEADER_WAIT;

    #[deprecated(note = "renamed to `MasterSelector`")]
    #[doc(hidden)]
    pub type Masters = crate::leader::MasterSelector;
}

/// Re-exported by [`crate::state`].
pub(crate) mod in_state {
    #[deprecated(note = "renamed to `next_election_action`")]
    #[doc(hidden)]
    pub use crate::state::next_election_action as after;

    #[deprecated(note = "renamed to `ElectionAction`")]
    #[doc(hidden)]
    pub use crate::state::ElectionAction as Act;

    #[deprecated(note = "renamed to `ElectionEvent`")]
    #[doc(hidden)]
    pub use crate::state::ElectionEvent as Happened;

    #[deprecated(note = "renamed to `RequestInput`")]
    #[doc(hidden)]
    pub use crate::state::RequestInput as Input;

    #[deprecated(note = "renamed to `RequestAction`")]
    #[doc(hidden)]
    pub use crate::state::RequestAction as Output;

    #[deprecated(note = "renamed to `RequestRouter`")]
    #[doc(hidden)]
    pub type Client = crate::state::RequestRouter;

    #[deprecated(note = "renamed to `AttemptFailure`")]
    #[doc(hidden)]
    pub type Lost = crate::state::AttemptFailure;

    #[deprecated(note = "renamed to `RoutedRequest`")]
    #[doc(hidden)]
    pub type Request = crate::state::RoutedRequest;

    #[deprecated(note = "renamed to `RequestAttempt`")]
    #[doc(hidden)]
    pub type Try = crate::state::RequestAttempt;
}

impl Error {
    #[deprecated(note = "renamed to `unknown_response`")]
    #[doc(hidden)]
    pub fn of_newer_release() -> Error {
        Self::unknown_response()
    }
}

impl<T> Session<T> {
    #[deprecated(note = "renamed to `wants_events`")]
    #[doc(hidden)]
    pub fn reads(&self) -> bool {
        self.wants_events()
    }

    #[deprecated(note = "renamed to `accepts_calls`")]
    #[doc(hidden)]
    pub fn takes_calls(&self) -> bool {
        self.accepts_calls()
    }
}

impl MasterSelector {
    #[deprecated(note = "renamed to `dead_leader`")]
    #[doc(hidden)]
    pub fn dead(&self) -> Option<&str> {
        self.dead_leader()
    }

    #[deprecated(note = "renamed to `follow_redirect`")]
    #[doc(hidden)]
    pub fn follow(&mut self, leader: &str) -> bool {
        self.follow_redirect(leader)
    }

    #[deprecated(note = "renamed to `update_masters`")]
    #[doc(hidden)]
    pub fn learn(&mut self, masters: &[String]) {
        self.update_masters(masters)
    }

    #[deprecated(note = "renamed to `advance`")]
    #[doc(hidden)]
    pub fn next(&mut self, is_dead: bool) {
        self.advance(is_dead)
    }
}

impl Lease {
    #[deprecated(note = "renamed to `handle_renewal`")]
    #[doc(hidden)]
    pub fn renewed(&mut self, now: Instant, requested_at: Instant, result: &Result<()>) {
        self.handle_renewal(now, requested_at, result)
    }
}

impl RequestRouter {
    #[deprecated(note = "renamed to `update_masters`")]
    #[doc(hidden)]
    pub fn learn(&mut self, generation: u64, masters: &[String]) {
        self.update_masters(generation, masters)
    }

    #[deprecated(note = "renamed to `new_read`")]
    #[doc(hidden)]
    pub fn read(&mut self, deadline: Instant) -> RoutedRequest {
        self.new_read(deadline)
    }

    #[deprecated(note = "renamed to `observe_revision`")]
    #[doc(hidden)]
    pub fn saw(&mut self, revision: u64) {
        self.observe_revision(revision)
    }

    #[deprecated(note = "renamed to `new_write`")]
    #[doc(hidden)]
    pub fn write(&mut self, deadline: Instant) -> RoutedRequest {
        self.new_write(deadline)
    }
}
