//! State service workload: clients that use compare-and-swap variables, leases, leader election and
//! a watch.
//!
//! All clients share one principal so that they contend. Each sends one request at a time, on a new
//! connection. The client library's production state machine chooses the master, the retry time and
//! the idempotency key.

use crate::{
    clock::{MILLI, SECOND},
    core::{SimContext, SimEvent as WorldEvent},
    network::{ConnEnd, ConnId, OpenRequest, SimFrame, SimHost, address, addresses, master_at},
    random::SimRng,
    trace::note,
};
use bytes::Bytes;
use std::{collections::BTreeMap, time::Duration};
use tepui_linearizability::{RegisterRequest, RegisterResponse, WriteEffect};
use tepui_master_machine::{
    input::{IdempotencyKey, StateRequest, VariableWrite, VersionCondition},
    output::{StateEvent, StateRejection, StateResponse},
};
use tepui_scheduler_machine::{
    Error, Instant,
    state::{
        AttemptFailure, ElectionAction, ElectionEvent, Lease, RequestAction, RequestInput,
        RequestRouter, RoutedRequest, next_election_action,
    },
};

/// The principal that all clients authenticate as.
pub const PRINCIPAL: &str = "keepers";
/// The number of variables that the clients contend for.
const VARIABLE_COUNT: u64 = 4;
/// The election variable; the client that creates it is the leader.
const LEADER_KEY: &str = "seat";
/// Timeout for a master to accept a watch.
const WATCH_TIMEOUT: u64 = 3 * SECOND;
/// Interval between keep-alive pings on a watch.
const KEEP_ALIVE_INTERVAL: u64 = 5 * SECOND;

/// A timer event of a client.
#[derive(Debug)]
pub enum StateWorkloadEvent {
    /// Start the next request.
    NextRequest,
    /// Retry the pending request, possibly at another master.
    Retry,
    /// The request or watch on this connection timed out.
    Timeout(ConnId),
    /// Open a watch, with the attempt number.
    StartWatch(u64),
    /// Check that the watch's connection is alive.
    KeepAlive(ConnId),
}

impl StateWorkloadEvent {
    /// Returns the value that identifies this event in the trace hash.
    pub fn kind(&self) -> u64 {
        match self {
            StateWorkloadEvent::NextRequest => 1,
            StateWorkloadEvent::Retry => 2,
            StateWorkloadEvent::Timeout(conn) => 3 ^ conn.0 << 4,
            StateWorkloadEvent::StartWatch(number) => 4 ^ number << 4,
            StateWorkloadEvent::KeepAlive(conn) => 5 ^ conn.0 << 4,
        }
    }
}

#[derive(Debug)]
struct PendingRequest {
    number: usize,
    started_at: Instant,
    request: RoutedRequest,
    // The connection, and the router's ID of the route that it represents.
    conn: Option<(ConnId, u64)>,
    // Whether the request is part of a leader election.
    is_for_election: bool,
}

/// The result of a request.
type RequestResult = Result<RegisterResponse, Error>;

/// A simulated client of the state service.
#[derive(Debug)]
pub struct StateWorkloadClient {
    number: usize,
    random: SimRng,
    router: RequestRouter,
    pending: Option<PendingRequest>,
    // The master to which the watch connects.
    watch_master: usize,
    // The latest version seen of each variable.
    versions: BTreeMap<String, u64>,
    lease: u64,
    // The next step in the leader election.
    election_action: ElectionAction<Lease>,
    values_written: u64,
    watch: Option<ConnId>,
    watch_attempt: u64,
    next_revision: u64,
    last_received_at: u64,
    /// Variable versions as received through the watch.
    pub mirror: BTreeMap<String, u64>,
}

/// Creates a router that starts at a random master, so that clients disagree about the leader.
fn new_router(random: &mut SimRng, masters: usize) -> RequestRouter {
    let first = random.index(masters);
    RequestRouter::new(&addresses(masters, first), random.next())
        .expect("master addresses are valid")
}

impl StateWorkloadClient {
    /// Creates a client that has not started.
    pub fn new(core: &SimContext, number: usize) -> StateWorkloadClient {
        let mut random = SimRng::new(core.shape.seed, &format!("keeper {number}"));
        StateWorkloadClient {
            number,
            router: new_router(&mut random, core.shape.masters),
            random,
            pending: None,
            watch_master: 0,
            versions: BTreeMap::new(),
            lease: 0,
            election_action: ElectionAction::Watch,
            values_written: 0,
            watch: None,
            watch_attempt: 0,
            next_revision: 0,
            last_received_at: 0,
            mirror: BTreeMap::new(),
        }
    }

    fn host(&self) -> SimHost {
        SimHost::StateClient(self.number)
    }

    fn later(&self, core: &mut SimContext, delay: u64, event: StateWorkloadEvent) {
        core.schedule_after(delay, WorldEvent::StateClient(self.number, event));
    }

    /// Starts the client after `delay`.
    pub fn start_after(&mut self, core: &mut SimContext, delay: u64) {
        self.later(core, delay, StateWorkloadEvent::NextRequest);
        self.later(core, delay, StateWorkloadEvent::StartWatch(0));
    }

    /// Returns whether the client is waiting for a response.
    pub fn has_pending_request(&self) -> bool {
        self.pending.is_some()
    }

    /// Returns whether the watch is open and has delivered its snapshot.
    pub fn is_watching(&self) -> bool {
        self.watch.is_some() && self.next_revision > 0
    }

    /// Handles a timer event.
    pub fn handle(&mut self, core: &mut SimContext, event: StateWorkloadEvent) {
        match event {
            StateWorkloadEvent::NextRequest => self.start_next_request(core),
            StateWorkloadEvent::Retry => self.step(core, RequestInput::Due),
            StateWorkloadEvent::Timeout(conn) => {
                if let Some(route) = self.route_of(conn) {
                    core.send(conn, ConnEnd::Server, SimFrame::Closed);
                    self.handle_attempt_failure(core, route, "the master did not respond");
                } else if self.watch == Some(conn) && self.next_revision == 0 {
                    core.send(conn, ConnEnd::Server, SimFrame::Closed);
                    self.restart_watch(core);
                }
            }
            StateWorkloadEvent::KeepAlive(conn) => {
                if self.watch != Some(conn) {
                    return;
                }
                if core.now - self.last_received_at >= 2 * KEEP_ALIVE_INTERVAL {
                    core.send(conn, ConnEnd::Server, SimFrame::Closed);
                    self.restart_watch(core);
                    return;
                }
                core.send(conn, ConnEnd::Server, SimFrame::Ping);
                self.later(
                    core,
                    KEEP_ALIVE_INTERVAL,
                    StateWorkloadEvent::KeepAlive(conn),
                );
            }
            StateWorkloadEvent::StartWatch(number) => {
                if self.watch_attempt == number && self.watch.is_none() {
                    let hello = OpenRequest::Watch;
                    let conn = core.open(self.host(), self.watch_master, hello);
                    self.watch = Some(conn);
                    self.next_revision = 0;
                    self.last_received_at = core.now;
                    self.later(
                        core,
                        KEEP_ALIVE_INTERVAL,
                        StateWorkloadEvent::KeepAlive(conn),
                    );
                    self.later(core, WATCH_TIMEOUT, StateWorkloadEvent::Timeout(conn));
                }
            }
        }
    }

    fn restart_watch(&mut self, core: &mut SimContext) {
        self.watch = None;
        self.watch_attempt += 1;
        let number = self.watch_attempt;
        self.watch_master = (self.watch_master + 1) % core.shape.masters;
        let wait = self.random.between(50 * MILLI, SECOND / 2);
        self.later(core, wait, StateWorkloadEvent::StartWatch(number));
    }

    // ------------------------------------------------------------ requests

    /// Draws a commit, usually of one variable and sometimes of several.
    fn draw_commit(&mut self) -> RegisterRequest {
        let first = self.random.below(VARIABLE_COUNT);
        let name = |index| format!("x{}", (first + index) % VARIABLE_COUNT);
        let (written, expected) = if self.random.chance(300) {
            (
                1 + self.random.below(VARIABLE_COUNT),
                self.random.below(VARIABLE_COUNT),
            )
        } else {
            (1, u64::from(self.random.chance(667)))
        };
        let known = |index| {
            let name = name(index);
            let version = self.versions.get(&name).copied();
            (name, version.unwrap_or(0))
        };
        let conditions = (0..expected).map(known).collect();
        let mut writes = Vec::new();
        for index in 0..written {
            let write = if self.random.chance(200) {
                WriteEffect::Deleted
            } else {
                self.values_written += 1;
                WriteEffect::Value {
                    value: (self.number as u64 + 1) << 32 | self.values_written,
                    lease: if self.random.chance(300) {
                        self.lease
                    } else {
                        0
                    },
                }
            };
            writes.push((name(index), write));
        }
        RegisterRequest::Commit { conditions, writes }
    }

    fn draw_request(&mut self) -> RegisterRequest {
        let get = RegisterRequest::Get {
            name: format!("x{}", self.random.below(VARIABLE_COUNT)),
        };
        match self.random.below(12) {
            0..=3 => get,
            4..=8 => self.draw_commit(),
            9 if self.lease == 0 || self.random.chance(200) => RegisterRequest::Grant {
                ttl: self.random.between(2 * SECOND, 8 * SECOND),
            },
            9 | 10 if self.lease != 0 => RegisterRequest::Renew { lease: self.lease },
            11 if self.lease != 0 && self.random.chance(300) => RegisterRequest::Revoke {
                lease: std::mem::take(&mut self.lease),
            },
            _ => get,
        }
    }

    fn start_next_request(&mut self, core: &mut SimContext) {
        let wait = self.random.between(50 * MILLI, SECOND / 2);
        self.later(core, wait, StateWorkloadEvent::NextRequest);
        if self.pending.is_some() || core.workload_stopped {
            return;
        }
        if self.random.chance(250) {
            self.router = new_router(&mut self.random, core.shape.masters);
        }
        let election_request = self.next_election_request(core);
        let is_for_election = election_request.is_some();
        let operation = election_request.unwrap_or_else(|| self.draw_request());
        note!(core, self.host(), "sends {operation:?}");
        let now = Instant(core.now);
        let until = now + Duration::from_nanos(self.random.between(SECOND, 30 * SECOND));
        let request = match operation {
            RegisterRequest::Get { .. } | RegisterRequest::Renew { .. } => {
                self.router.new_read(until)
            }
            RegisterRequest::Commit { .. }
            | RegisterRequest::Grant { .. }
            | RegisterRequest::Revoke { .. } => self.router.new_write(until),
        };
        self.pending = Some(PendingRequest {
            number: core.checkers.registers.begin_call(core.now, operation),
            started_at: now,
            request,
            conn: None,
            is_for_election,
        });
        self.step(core, RequestInput::Due);
    }

    /// Steps the router for the pending request and executes its action.
    fn step(&mut self, core: &mut SimContext, input: RequestInput) {
        let Some(pending) = self.pending.as_mut().filter(|it| it.conn.is_none()) else {
            return;
        };
        let now = Instant(core.now);
        match self.router.step(now, &mut pending.request, input) {
            RequestAction::Send(send) => {
                let Some(operation) = core.checkers.registers.request(pending.number).cloned()
                else {
                    return;
                };
                let key = send.mark.map(|it| IdempotencyKey {
                    id: it.id,
                    is_retry: it.repeated,
                    seen_revision: it.seen_revision,
                });
                let hello = OpenRequest::State {
                    principal: PRINCIPAL,
                    request: Box::new(to_state_request(operation, key.unwrap_or_default())),
                };
                let conn = core.open(
                    SimHost::StateClient(self.number),
                    master_at(&send.master),
                    hello,
                );
                pending.conn = Some((conn, send.way));
                let timeout = (send.until - now).as_nanos() as u64;
                self.later(core, timeout, StateWorkloadEvent::Timeout(conn));
            }
            RequestAction::Wait(due) => {
                self.later(core, due.0 - core.now, StateWorkloadEvent::Retry)
            }
            // The request may still have taken effect.
            RequestAction::Over(error) => self.finish_request(core, Err(error)),
        }
    }

    /// Returns the route of the pending request if it uses this connection.
    fn route_of(&self, conn: ConnId) -> Option<u64> {
        let (pending_conn, route) = self.pending.as_ref()?.conn?;
        (pending_conn == conn).then_some(route)
    }

    fn handle_attempt_failure(&mut self, core: &mut SimContext, route: u64, reason: &str) {
        if let Some(pending) = &mut self.pending {
            pending.conn = None;
        }
        let lost = AttemptFailure {
            problem: reason.to_owned(),
            asked: true,
            dead: true,
        };
        self.step(core, RequestInput::Lost(route, lost));
    }

    fn handle_response(&mut self, core: &mut SimContext, response: StateResponse) {
        let pair = |it: &tepui_protocol::log::Variable| (it.version, decode_value(&it.value));
        let reply = match &response {
            StateResponse::Variable { variable, revision } => RegisterResponse::Found {
                variable: variable.as_deref().map(pair),
                revision: *revision,
            },
            StateResponse::Written { revision } => RegisterResponse::Written {
                revision: *revision,
            },
            StateResponse::Conflict { actual, revision } => {
                let actual = actual.iter();
                let actual = actual.map(|(name, it)| (name.to_string(), it.as_deref().map(pair)));
                RegisterResponse::Conflict {
                    found: actual.collect(),
                    revision: *revision,
                }
            }
            StateResponse::Renewed { revision, .. } => RegisterResponse::Renewed {
                revision: *revision,
            },
            StateResponse::Rejected {
                kind: StateRejection::OutcomeUnknown,
                message,
            } => return self.finish_request(core, Err(Error::Unknown(message.clone()))),
            StateResponse::Rejected { .. } | StateResponse::Variables { .. } => {
                RegisterResponse::Rejected
            }
        };
        self.finish_request(core, Ok(reply));
    }

    /// Completes the pending request with a reply or a final error.
    fn finish_request(&mut self, core: &mut SimContext, result: RequestResult) {
        let Some(pending) = self.pending.take() else {
            return;
        };
        note!(core, self.host(), "receives {result:?}");
        let operation = core.checkers.registers.request(pending.number).cloned();
        if let Ok(reply) = &result {
            if let RegisterResponse::Found { revision, .. }
            | RegisterResponse::Written { revision }
            | RegisterResponse::Conflict { revision, .. }
            | RegisterResponse::Renewed { revision } = reply
            {
                self.router.observe_revision(*revision);
            }
            self.update_cache(
                operation.as_ref().filter(|_| !pending.is_for_election),
                reply,
            );
            let reply = reply.clone();
            core.checkers
                .registers
                .complete_call(core.now, pending.number, reply);
        }
        if let Some(operation) = operation.filter(|_| pending.is_for_election) {
            self.handle_election_result(core, &operation, pending.started_at, result);
        }
    }

    // ------------------------------------------------------------ elections

    /// Returns the next request needed to acquire or keep leadership.
    fn next_election_request(&mut self, core: &mut SimContext) -> Option<RegisterRequest> {
        let now = Instant(core.now);
        match &self.election_action {
            ElectionAction::Watch
                if self.is_watching() && !self.mirror.contains_key(LEADER_KEY) =>
            {
                self.election_action = next_election_action(ElectionEvent::Absent(Ok(())));
                self.next_election_request(core)
            }
            ElectionAction::Grant => Some(RegisterRequest::Grant {
                ttl: self.random.between(2 * SECOND, 8 * SECOND),
            }),
            ElectionAction::Propose(lease) => {
                self.values_written += 1;
                let write = WriteEffect::Value {
                    value: (self.number as u64 + 1) << 32 | self.values_written,
                    lease: lease.id(),
                };
                Some(RegisterRequest::Commit {
                    conditions: vec![(LEADER_KEY.to_owned(), 0)],
                    writes: vec![(LEADER_KEY.to_owned(), write)],
                })
            }
            ElectionAction::Withdraw(lease) => Some(RegisterRequest::Revoke { lease: lease.id() }),
            ElectionAction::Lead(lease, _) => {
                if !lease.is_held(now) {
                    self.election_action = ElectionAction::Watch;
                    return None;
                }
                let lease = *lease;
                if self.random.chance(50) {
                    // The client resigns and stops acting as leader immediately.
                    core.checkers.leaders.on_resigned(self.number);
                    self.election_action = ElectionAction::Withdraw(lease);
                    return self.next_election_request(core);
                }
                let is_due = lease.renew_at().is_some_and(|it| it <= now);
                is_due.then(|| RegisterRequest::Renew { lease: lease.id() })
            }
            ElectionAction::Watch | ElectionAction::Fail(_) => None,
        }
    }

    /// Advances the election with the result of a request.
    fn handle_election_result(
        &mut self,
        core: &mut SimContext,
        operation: &RegisterRequest,
        started_at: Instant,
        result: RequestResult,
    ) {
        let now = Instant(core.now);
        let not_found = || Error::Rejected {
            status: 404,
            message: String::new(),
        };
        let result = match result {
            Ok(RegisterResponse::Rejected) => Err(not_found()),
            result => result,
        };
        let event = match (
            std::mem::replace(&mut self.election_action, ElectionAction::Watch),
            operation,
        ) {
            (ElectionAction::Grant, RegisterRequest::Grant { ttl }) => {
                ElectionEvent::Granted(result.map(|reply| {
                    let id = match reply {
                        RegisterResponse::Written { revision } => revision,
                        _ => 0,
                    };
                    Lease::granted(id, Duration::from_nanos(*ttl), started_at)
                }))
            }
            (ElectionAction::Propose(lease), _) => ElectionEvent::Proposed {
                lease,
                is_held: lease.is_held(now),
                version: result.map(|reply| match reply {
                    RegisterResponse::Written { revision } => Some(revision),
                    _ => None,
                }),
            },
            (ElectionAction::Withdraw(_), _) => ElectionEvent::Withdrawn(result.map(|_| ())),
            (ElectionAction::Lead(mut lease, token), _) => {
                lease.handle_renewal(now, started_at, &result.map(|_| ()));
                self.record_leadership(core, lease, token);
                return;
            }
            (action, _) => {
                self.election_action = action;
                return;
            }
        };
        match next_election_action(event) {
            ElectionAction::Lead(lease, token) => self.record_leadership(core, lease, token),
            action => self.election_action = action,
        }
    }

    fn record_leadership(&mut self, core: &mut SimContext, lease: Lease, token: u64) {
        let until = lease.held_until().0;
        let leaders = &mut core.checkers.leaders;
        let verdict = leaders.check_leader(core.now, self.number, token, until);
        core.report_if_err("registers", verdict);
        self.election_action = ElectionAction::Lead(lease, token);
    }

    fn update_cache(&mut self, operation: Option<&RegisterRequest>, reply: &RegisterResponse) {
        match (operation, reply) {
            (Some(RegisterRequest::Get { name }), RegisterResponse::Found { variable, .. }) => {
                let version = variable.map_or(0, |it| it.0);
                self.versions.insert(name.clone(), version);
            }
            (_, RegisterResponse::Conflict { found, .. }) => {
                for (name, variable) in found {
                    let version = variable.map_or(0, |it| it.0);
                    self.versions.insert(name.clone(), version);
                }
            }
            (
                Some(RegisterRequest::Commit { writes, .. }),
                RegisterResponse::Written { revision },
            ) => {
                for (name, write) in writes {
                    let version = match write {
                        WriteEffect::Value { .. } => *revision,
                        WriteEffect::Deleted => 0,
                    };
                    self.versions.insert(name.clone(), version);
                }
            }
            (Some(RegisterRequest::Grant { .. }), RegisterResponse::Written { revision }) => {
                self.lease = *revision
            }
            (Some(RegisterRequest::Renew { .. }), RegisterResponse::Rejected) => self.lease = 0,
            _ => {}
        }
    }

    // ------------------------------------------------------------ frames

    /// Handles a frame from a master.
    pub fn handle_frame(&mut self, core: &mut SimContext, conn: ConnId, frame: SimFrame) {
        core.net.mark_read(conn, ConnEnd::Client);
        if self.watch == Some(conn) {
            self.last_received_at = core.now;
            match frame {
                SimFrame::WatchEvent(event) => self.handle_watch_event(core, *event),
                SimFrame::NotLeader(_) | SimFrame::Closed => self.restart_watch(core),
                _ => {}
            }
            return;
        }
        let Some(route) = self.route_of(conn) else {
            return;
        };
        match frame {
            SimFrame::StateResponse(response) => self.handle_response(core, *response),
            SimFrame::NotLeader(Some(leader)) => {
                if let Some(pending) = &mut self.pending {
                    pending.conn = None;
                }
                self.step(core, RequestInput::NotLeader(route, address(leader)));
            }
            SimFrame::NotLeader(None) => self.handle_attempt_failure(core, route, "no leader"),
            SimFrame::Closed => self.handle_attempt_failure(core, route, "connection closed"),
            _ => {}
        }
    }

    /// Applies a watch event, checking that changes arrive in order and without duplicates.
    fn handle_watch_event(&mut self, core: &mut SimContext, event: StateEvent) {
        let (event_revision, is_first) = match &event {
            StateEvent::Snapshot { revision, .. } => (*revision, true),
            StateEvent::Change { revision, .. } => (*revision, false),
        };
        // The snapshot of an empty namespace has revision 0.
        if is_first != (self.next_revision == 0) || !is_first && event_revision < self.next_revision
        {
            let message = format!(
                "state client {} is watching at revision {} and received {event:?} out of order",
                self.number,
                self.next_revision.saturating_sub(1)
            );
            core.report_violation("registers", message);
        }
        self.next_revision = event_revision + 1;
        match event {
            StateEvent::Snapshot { variables, .. } => {
                let known = variables.iter().map(|it| (it.name.clone(), it.version));
                self.mirror = known.collect();
            }
            StateEvent::Change { set, expunged, .. } => {
                let set = set.iter().map(|it| (it.name.clone(), it.version));
                self.mirror.extend(set);
                for name in expunged {
                    self.mirror.remove(name.as_ref());
                }
            }
        }
    }
}

fn decode_value(bytes: &Bytes) -> u64 {
    <[u8; 8]>::try_from(bytes.as_ref()).map_or(0, u64::from_be_bytes)
}

fn to_state_request(operation: RegisterRequest, key: IdempotencyKey) -> StateRequest {
    match operation {
        RegisterRequest::Get { name } => StateRequest::Get { name: name.into() },
        RegisterRequest::Commit { conditions, writes } => StateRequest::Commit {
            conditions: conditions
                .into_iter()
                .map(|(name, version)| VersionCondition {
                    name: name.into(),
                    version,
                })
                .collect(),
            writes: writes
                .into_iter()
                .map(|(name, write)| match write {
                    WriteEffect::Value { value, lease } => VariableWrite::Set {
                        name: name.into(),
                        value: Bytes::copy_from_slice(&value.to_be_bytes()),
                        lease_id: lease,
                    },
                    WriteEffect::Deleted => VariableWrite::Expunge { name: name.into() },
                })
                .collect(),
            idempotency_key: key,
        },
        RegisterRequest::Grant { ttl } => StateRequest::GrantLease {
            ttl: core::time::Duration::from_nanos(ttl),
            idempotency_key: key,
        },
        RegisterRequest::Renew { lease } => StateRequest::RenewLease { lease_id: lease },
        RegisterRequest::Revoke { lease } => StateRequest::RevokeLease {
            lease_id: lease,
            idempotency_key: key,
        },
    }
}
