//! A state service client with one call in flight. Routing and retries are decided by
//! [`RequestRouter`], the state machine that the client library also uses.

use super::{FrameworkEvent, FrameworkHandle, leader};
use crate::{
    core::SimContext,
    network::{ConnEnd, ConnId, OpenRequest, SimFrame, address, addresses, master_at},
};
use std::time::Duration;
use tepui_master_machine::{
    input::{IdempotencyKey, StateRequest},
    output::StateResponse,
};
use tepui_scheduler_machine::{
    Error, Instant,
    state::{AttemptFailure, RequestAction, RequestInput, RequestRouter, RoutedRequest},
};

/// Timeout of a call, including retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of a call.
pub(super) type StateCallResult = Result<StateResponse, Error>;

pub(super) struct StateServiceClient {
    router: RequestRouter,
    /// The account that the client authenticates as.
    account: &'static str,
    in_flight: Option<InFlightStateCall>,
}

struct InFlightStateCall {
    request: RoutedRequest,
    body: StateRequest,
    // The connection, and the router's id for the route to that master.
    conn: Option<(ConnId, u64)>,
}

impl StateServiceClient {
    /// Creates a client that contacts master `first` first.
    pub fn new(
        core: &SimContext,
        first: usize,
        seed: u64,
        account: &'static str,
    ) -> Option<StateServiceClient> {
        let client = RequestRouter::new(&addresses(core.shape.masters, first), seed);
        Some(StateServiceClient {
            router: client.ok()?,
            account,
            in_flight: None,
        })
    }

    /// Starts a call. The previous call must have completed.
    pub fn call(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        body: StateRequest,
    ) -> Option<StateCallResult> {
        let deadline = Instant(core.now) + CALL_TIMEOUT;
        let request = match body {
            StateRequest::Commit { .. } => self.router.new_write(deadline),
            _ => self.router.new_read(deadline),
        };
        self.in_flight = Some(InFlightStateCall {
            request,
            body,
            conn: None,
        });
        self.step(core, handle, RequestInput::Due)
    }

    /// Retries the call after its backoff.
    pub fn retry(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
    ) -> Option<StateCallResult> {
        self.step(core, handle, RequestInput::Due)
    }

    fn step(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        input: RequestInput,
    ) -> Option<StateCallResult> {
        let in_flight = self.in_flight.as_mut().filter(|it| it.conn.is_none())?;
        let now = Instant(core.now);
        match self.router.step(now, &mut in_flight.request, input) {
            RequestAction::Send(send) => {
                let key = send.mark.map(|it| IdempotencyKey {
                    id: it.id,
                    is_retry: it.repeated,
                    seen_revision: it.seen_revision,
                });
                let hello = OpenRequest::State {
                    principal: self.account,
                    request: Box::new(with_idempotency_key(&in_flight.body, key)),
                };
                let conn = core.open(handle.host(), master_at(&send.master), hello);
                in_flight.conn = Some((conn, send.way));
                let event = leader::LeaderEvent::StateRequestTimeout(conn);
                let timeout = (send.until - now).as_nanos() as u64;
                handle.schedule(core, timeout, FrameworkEvent::Leader(event));
                None
            }
            RequestAction::Wait(due) => {
                let event = FrameworkEvent::Leader(leader::LeaderEvent::RetryStateRequest);
                handle.schedule(core, due.0 - core.now, event);
                None
            }
            // The call failed, but may still have taken effect.
            RequestAction::Over(error) => {
                self.in_flight = None;
                Some(Err(error))
            }
        }
    }

    /// Returns the route id if the call in flight is waiting on `conn`.
    fn route_of(&self, conn: ConnId) -> Option<u64> {
        let (current, route) = self.in_flight.as_ref()?.conn?;
        (current == conn).then_some(route)
    }

    /// Returns whether the call in flight is waiting on `conn`.
    pub fn is_waiting_on(&self, conn: ConnId) -> bool {
        self.route_of(conn).is_some()
    }

    /// Handles the timeout of an attempt.
    pub fn handle_timeout(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        conn: ConnId,
    ) -> Option<StateCallResult> {
        let route = self.route_of(conn)?;
        core.send(conn, ConnEnd::Server, SimFrame::Closed);
        self.handle_failure(core, handle, route, "the master did not respond")
    }

    fn handle_failure(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        route: u64,
        cause: &str,
    ) -> Option<StateCallResult> {
        let failure = AttemptFailure {
            problem: cause.to_owned(),
            asked: true,
            dead: true,
        };
        self.reroute(core, handle, RequestInput::Lost(route, failure))
    }

    fn reroute(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        input: RequestInput,
    ) -> Option<StateCallResult> {
        self.in_flight.as_mut()?.conn = None;
        self.step(core, handle, input)
    }

    /// Handles a frame from a master on the connection of the call in flight.
    pub fn handle_frame(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        conn: ConnId,
        frame: SimFrame,
    ) -> Option<StateCallResult> {
        core.net.mark_read(conn, ConnEnd::Client);
        let route = self.route_of(conn)?;
        match frame {
            SimFrame::StateResponse(response) => {
                if let StateResponse::Written { revision }
                | StateResponse::Conflict { revision, .. }
                | StateResponse::Variables { revision, .. } = &*response
                {
                    self.router.observe_revision(*revision);
                }
                self.in_flight = None;
                Some(Ok(*response))
            }
            SimFrame::NotLeader(Some(leader)) => self.reroute(
                core,
                handle,
                RequestInput::NotLeader(route, address(leader)),
            ),
            SimFrame::NotLeader(None) => {
                self.handle_failure(core, handle, route, "no leader is elected")
            }
            SimFrame::Closed => {
                self.handle_failure(core, handle, route, "the connection was closed")
            }
            _ => None,
        }
    }
}

/// Returns a copy of the request, with the idempotency key set if it is a commit.
fn with_idempotency_key(body: &StateRequest, key: Option<IdempotencyKey>) -> StateRequest {
    let mut body = body.clone();
    if let StateRequest::Commit {
        idempotency_key: slot,
        ..
    } = &mut body
    {
        *slot = key.unwrap_or_default();
    }
    body
}
