//! The state machine of a framework's session with the masters.
//!
//! The I/O shell executes each [`SessionOutput`] and feeds the results back as inputs. There is at
//! most one subscription at a time. When it ends, in-flight calls fail with
//! [`Error::Disconnected`]. The master rejects calls of an earlier subscription, so none of them
//! takes effect after the next one has begun.

use crate::{
    backoff::Backoff,
    call,
    error::{Error, Result},
    event::{Event, IncomingEvent},
    leader::{self, MasterSelector},
};
use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};
use tepui_model::{framework::FrameworkInfo, time::Instant};
use tepui_proto::mesos::v1::{
    self,
    scheduler::{self, Call, call::Type},
};

/// A subscription that ends sooner than this counts as a failed attempt, and is retried with
/// backoff.
const MIN_STABLE_SUBSCRIPTION: Duration = Duration::from_secs(1);
/// Mesos' heartbeat interval, assumed until SUBSCRIBED gives the actual one.
const DEFAULT_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum number of events that are delivered but not yet consumed. The same number may be queued
/// in the session. Beyond that the stream is not read (backpressure), and the master disconnects a
/// framework that never reads.
pub const MAX_PENDING_EVENTS: usize = 64;
/// Maximum number of queued calls before callers have to wait. The same number may be in flight on
/// a stream.
pub const MAX_PENDING_CALLS: usize = 256;

/// How status updates are acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acknowledge {
    /// The session acknowledges an update once the framework has consumed the event.
    #[default]
    Automatic,
    /// The framework sends the acknowledgement itself, for example after persisting the task's
    /// state.
    Explicit,
}

/// How calls are sent to the master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallMode {
    /// One request at a time, each with a response. The v1 HTTP API guarantees their order only if
    /// the client waits for each response.
    Answered,
    /// On the subscription stream. A call counts as accepted once it is written, and a rejection
    /// ends the stream.
    Streamed,
}

/// The configuration of a [`Session`].
#[derive(Debug, Clone)]
pub struct SessionConfig {
    /// `host:port` of some or all masters.
    pub masters: Vec<String>,
    /// The framework info to subscribe with.
    pub framework: v1::FrameworkInfo,
    /// Roles that are suppressed initially.
    pub suppressed_roles: Vec<String>,
    /// How calls are sent.
    pub calls: CallMode,
    /// How status updates are acknowledged.
    pub acknowledge: Acknowledge,
    /// Whether to request implicit reconciliation after every resubscription.
    pub reconcile: bool,
    /// Timeout for the master's response to a subscription or call.
    pub patience: Duration,
}

/// An input to a [`Session`]. `T` identifies the caller of a call.
#[derive(Debug)]
pub enum SessionInput<T> {
    /// A deadline may have passed.
    Tick,
    /// A call from the framework. The session fills in the framework id.
    Call(Box<Call>, T),
    /// The framework has consumed an event.
    Taken(EventReceipt),
    /// The master opened the subscription stream, and reported the `host:port` of all masters it
    /// knows.
    Opened(Vec<String>),
    /// The subscription could not be opened.
    NotOpened(SubscribeError),
    /// The next message of the subscription stream.
    Event(Box<scheduler::Event>),
    /// The subscription stream ended, cleanly or with an error.
    Ended(Result<()>),
    /// The result of the call with this id.
    Answered(u64, Result<()>),
}

/// The reason why a subscription could not be opened.
#[derive(Debug)]
pub enum SubscribeError {
    /// The master is not the leader. Holds the leader's address, if the master gave one.
    NotLeader(Option<String>),
    /// The master is unreachable or failed. A retry may succeed.
    Unavailable(String),
    /// The subscription was rejected permanently.
    Refused(Error),
}

/// The actions of one step. The shell must perform all of them; the order of the fields does not
/// matter.
#[derive(Debug)]
#[must_use]
pub struct SessionOutput<T> {
    /// Whether to open or close the subscription.
    pub link: Option<SubscriptionAction>,
    /// Calls to send on the open subscription, in order.
    pub send: Vec<OutgoingCall>,
    /// Events to deliver to the framework, in order.
    pub deliver: Vec<EventDelivery>,
    /// Results to return to callers.
    pub answer: Vec<(T, Result<()>)>,
    /// Set when the session has ended: `Ok` after a teardown, or an error to report to the
    /// framework.
    pub over: Option<Result<()>>,
}

/// An instruction to open or close the subscription.
#[derive(Debug)]
pub enum SubscriptionAction {
    /// Close the current subscription, if any, and open this one.
    Open(Box<SubscribeRequest>),
    /// Close the current subscription.
    Close,
}

/// The parameters for opening a subscription.
#[derive(Debug)]
pub struct SubscribeRequest {
    /// `host:port` of the master to connect to.
    pub master: String,
    /// A failed leader that the master should not redirect to.
    pub dead: Option<String>,
    /// The SUBSCRIBE call.
    pub subscribe: Call,
}

/// A call to send to the master.
#[derive(Debug)]
pub struct OutgoingCall {
    /// The call id, to pass back in [`SessionInput::Answered`].
    pub number: u64,
    /// The call, with the framework id filled in.
    pub call: Box<Call>,
}

/// An event to deliver to the framework.
#[derive(Debug)]
pub struct EventDelivery {
    /// The event.
    pub event: Event,
    /// The receipt to pass back once the framework has consumed the event.
    pub receipt: EventReceipt,
}

/// Proof that the framework consumed an event. Returning it is the only way to trigger an automatic
/// acknowledgement. If it is dropped, the update stays unacknowledged and is sent again to the next
/// subscription.
#[derive(Debug)]
#[must_use]
pub struct EventReceipt {
    acknowledgement: Option<Box<Call>>,
}

#[derive(Debug)]
struct InFlightCall<T> {
    call_id: u64,
    sent_at: Instant,
    caller: Option<T>,
    /// A copy of the call, if it affects the next subscription.
    subscription_change: Option<Box<Call>>,
}

#[derive(Debug)]
enum SessionPhase {
    /// Waiting to try the next master at `until`.
    BackingOff {
        until: Instant,
    },
    /// SUBSCRIBE was sent, and the response is pending.
    Opening {
        requested_at: Instant,
    },
    /// The subscription stream is open.
    Open {
        requested_at: Instant,
        last_event_at: Instant,
        heartbeat_interval: Duration,
        subscribed: bool,
    },
    /// The stream ended while a TEARDOWN was in flight. Its response decides whether the session
    /// ends.
    AwaitingTeardown {
        requested_at: Instant,
        until: Instant,
    },
    Finished,
}

/// The state machine of a framework's session: leader discovery, resubscription, heartbeats, call
/// ordering and acknowledgements.
#[derive(Debug)]
pub struct Session<T> {
    config: SessionConfig,
    /// The body of the next SUBSCRIBE. It mirrors the master's view of the framework.
    subscribe: scheduler::call::Subscribe,
    masters: MasterSelector,
    backoff: Backoff,
    phase: SessionPhase,
    subscribed_before: bool,
    /// TEARDOWN was written to a stream.
    teardown_sent: bool,
    /// Calls that wait for a subscription or for earlier calls.
    calls: VecDeque<(Box<Call>, Option<T>)>,
    in_flight: VecDeque<InFlightCall<T>>,
    last_call_id: u64,
    /// Events that are not delivered yet because the framework is at its limit.
    events: VecDeque<Event>,
    /// Number of events that are delivered but not yet consumed.
    unconsumed_events: usize,
}

impl<T> Default for SessionOutput<T> {
    fn default() -> SessionOutput<T> {
        SessionOutput {
            link: None,
            send: Vec::new(),
            deliver: Vec::new(),
            answer: Vec::new(),
            over: None,
        }
    }
}

impl<T> Session<T> {
    /// Creates a session, which starts on its first [`SessionInput::Tick`]. `seed` determines the
    /// backoff jitter, which spreads out sessions that lost the same master.
    ///
    /// # Errors
    /// [`Error::InvalidMaster`] if the list of masters is empty or malformed.
    pub fn new(config: SessionConfig, seed: u64) -> Result<Session<T>> {
        Ok(Session {
            subscribe: scheduler::call::Subscribe {
                framework_info: config.framework.clone(),
                suppressed_roles: config.suppressed_roles.clone(),
                offer_constraints: None,
            },
            masters: MasterSelector::new(&config.masters)?,
            config,
            backoff: Backoff::new(seed),
            phase: SessionPhase::BackingOff {
                until: Instant::ZERO,
            },
            subscribed_before: false,
            teardown_sent: false,
            calls: VecDeque::new(),
            in_flight: VecDeque::new(),
            last_call_id: 0,
            events: VecDeque::new(),
            unconsumed_events: 0,
        })
    }

    /// Returns whether the shell should read the next message of the stream. If not, the message
    /// stays in the socket (backpressure).
    pub fn wants_events(&self) -> bool {
        self.events.len() < MAX_PENDING_EVENTS && self.calls.len() < 2 * MAX_PENDING_CALLS
    }

    /// Returns whether the queue has capacity for another call.
    pub fn accepts_calls(&self) -> bool {
        self.calls.len() < MAX_PENDING_CALLS
    }

    /// Returns whether the framework is subscribed.
    pub fn is_subscribed(&self) -> bool {
        let SessionPhase::Open { subscribed, .. } = self.phase else {
            return false;
        };
        subscribed
    }

    /// Returns when the next [`SessionInput::Tick`] is due.
    pub fn next_deadline(&self) -> Option<Instant> {
        match self.phase {
            SessionPhase::BackingOff { until } | SessionPhase::AwaitingTeardown { until, .. } => {
                Some(until)
            }
            SessionPhase::Opening { requested_at } => Some(requested_at + self.config.patience),
            SessionPhase::Open { .. } => self
                .heartbeat_deadline()
                .into_iter()
                .chain(self.call_deadline())
                .min(),
            SessionPhase::Finished => None,
        }
    }

    /// Handles one input and returns the actions to perform.
    pub fn step(&mut self, now: Instant, input: SessionInput<T>) -> SessionOutput<T> {
        let mut out = SessionOutput::default();
        match input {
            SessionInput::Tick => self.handle_tick(now, &mut out),
            SessionInput::Call(call, caller) => self.calls.push_back((call, Some(caller))),
            SessionInput::Taken(receipt) => self.handle_event_consumed(receipt),
            SessionInput::Opened(masters) => self.handle_opened(now, &masters),
            SessionInput::NotOpened(error) => self.handle_open_failed(now, error, &mut out),
            SessionInput::Event(event) => self.handle_event(now, *event, &mut out),
            SessionInput::Ended(result) => self.handle_stream_ended(now, result, &mut out),
            SessionInput::Answered(call_id, result) => {
                self.handle_call_completed(now, call_id, result, &mut out)
            }
        }
        if matches!(self.phase, SessionPhase::Finished) {
            self.fail_all_calls(&mut out);
            return out;
        }
        self.send_calls(now, &mut out);
        self.deliver_events(&mut out);
        if !self.wants_events()
            && let SessionPhase::Open { last_event_at, .. } = &mut self.phase
        {
            // Do not run the heartbeat timeout while the stream is not being read.
            *last_event_at = now;
        }
        out
    }

    // ------------------------------------------------------------ the subscription

    /// Returns when the master is presumed dead: after three missed heartbeats plus one second, so
    /// that a merely slow master is not abandoned.
    fn heartbeat_deadline(&self) -> Option<Instant> {
        match self.phase {
            SessionPhase::Open {
                last_event_at,
                heartbeat_interval,
                ..
            } if self.wants_events() => {
                Some(last_event_at + heartbeat_interval * 3 + Duration::from_secs(1))
            }
            _ => None,
        }
    }

    /// Returns when the oldest call that awaits a response times out.
    fn call_deadline(&self) -> Option<Instant> {
        let expects_response = self.config.calls == CallMode::Answered;
        let oldest = self.in_flight.front().filter(|_| expects_response)?;
        Some(oldest.sent_at + self.config.patience)
    }

    fn handle_tick(&mut self, now: Instant, out: &mut SessionOutput<T>) {
        let has_passed = |deadline: Option<Instant>| deadline.is_some_and(|it| now >= it);
        match self.phase {
            SessionPhase::BackingOff { until } if now >= until => self.open_subscription(now, out),
            SessionPhase::Opening { requested_at }
                if now >= requested_at + self.config.patience =>
            {
                self.try_next_master(now, true, false, out);
            }
            SessionPhase::Open { .. } if has_passed(self.heartbeat_deadline()) => {
                self.handle_disconnect(now, "the master missed three heartbeats", out);
            }
            SessionPhase::Open { .. } if has_passed(self.call_deadline()) => {
                self.handle_disconnect(now, "a call to the master timed out", out);
            }
            SessionPhase::AwaitingTeardown {
                requested_at,
                until,
            } if now >= until => {
                self.resubscribe(now, requested_at, "a call to the master timed out", out);
            }
            _ => {}
        }
    }

    fn open_subscription(&mut self, now: Instant, out: &mut SessionOutput<T>) {
        self.fail_in_flight_calls(out);
        self.phase = SessionPhase::Opening { requested_at: now };
        out.link = Some(SubscriptionAction::Open(Box::new(SubscribeRequest {
            master: self.masters.current().to_owned(),
            dead: self.masters.dead_leader().map(str::to_owned),
            subscribe: Call {
                framework_id: self.subscribe.framework_info.id.clone(),
                r#type: Some(Type::Subscribe as i32),
                subscribe: Some(self.subscribe.clone()),
                ..Call::default()
            },
        })));
    }

    /// Moves on to the next master, immediately or after a backoff.
    fn try_next_master(
        &mut self,
        now: Instant,
        is_dead: bool,
        immediately: bool,
        out: &mut SessionOutput<T>,
    ) {
        self.masters.advance(is_dead);
        if immediately {
            return self.open_subscription(now, out);
        }
        self.phase = SessionPhase::BackingOff {
            until: now + self.backoff.next(),
        };
        out.link = Some(SubscriptionAction::Close);
    }

    fn handle_opened(&mut self, now: Instant, masters: &[String]) {
        let SessionPhase::Opening { requested_at } = self.phase else {
            return;
        };
        self.masters.update_masters(masters);
        self.phase = SessionPhase::Open {
            requested_at,
            last_event_at: now,
            heartbeat_interval: DEFAULT_HEARTBEAT_INTERVAL,
            subscribed: false,
        };
    }

    fn handle_open_failed(
        &mut self,
        now: Instant,
        failure: SubscribeError,
        out: &mut SessionOutput<T>,
    ) {
        let SessionPhase::Opening { requested_at } = self.phase else {
            return;
        };
        let is_dead = match failure {
            SubscribeError::Refused(error) => return self.finish(Err(error), out),
            SubscribeError::NotLeader(Some(leader)) if self.masters.follow_redirect(&leader) => {
                return self.open_subscription(now, out);
            }
            SubscribeError::NotLeader(_) => false,
            SubscribeError::Unavailable(_) => true,
        };
        // No backoff is needed if the master has already held the request while waiting for a
        // leader.
        self.try_next_master(now, is_dead, now - requested_at >= leader::LEADER_WAIT, out);
    }

    fn handle_stream_ended(
        &mut self,
        now: Instant,
        result: Result<()>,
        out: &mut SessionOutput<T>,
    ) {
        match result {
            Ok(()) if self.teardown_sent => self.finish(Ok(()), out),
            Ok(()) => self.handle_disconnect(now, "the master closed the stream", out),
            Err(Error::Disconnected(cause)) => self.handle_disconnect(now, &cause, out),
            Err(error) => self.finish(Err(error), out),
        }
    }

    /// Handles the loss of the subscription, normally by resubscribing.
    fn handle_disconnect(&mut self, now: Instant, cause: &str, out: &mut SessionOutput<T>) {
        let SessionPhase::Open { requested_at, .. } = self.phase else {
            return;
        };
        // A master that removes a framework closes the stream and also responds to the TEARDOWN.
        // Wait for that response.
        let mut calls = self.in_flight.iter();
        let teardown = calls.find(|it| {
            it.subscription_change
                .as_ref()
                .is_some_and(|it| is_teardown(it))
        });
        if let Some(until) = teardown.map(|it| it.sent_at + self.config.patience)
            && now < until
        {
            self.phase = SessionPhase::AwaitingTeardown {
                requested_at,
                until,
            };
            return;
        }
        self.resubscribe(now, requested_at, cause, out);
    }

    fn resubscribe(
        &mut self,
        now: Instant,
        requested_at: Instant,
        cause: &str,
        out: &mut SessionOutput<T>,
    ) {
        self.fail_in_flight_calls(out);
        self.events.clear();
        if !self.teardown_sent {
            let cause = cause.to_owned();
            self.events.push_back(Event::Disconnected { cause });
        }
        // Retry immediately, since the other masters hold the request until a leader is elected.
        // Back off only if the subscription was short-lived.
        self.try_next_master(
            now,
            true,
            now - requested_at >= MIN_STABLE_SUBSCRIPTION,
            out,
        );
    }

    /// Fails all in-flight calls. Each takes effect before the next subscription or not at all.
    fn fail_in_flight_calls(&mut self, out: &mut SessionOutput<T>) {
        for call in self.in_flight.drain(..) {
            let error =
                Error::Disconnected("the subscription ended before the response arrived".into());
            out.answer
                .extend(call.caller.map(|caller| (caller, Err(error))));
        }
    }

    fn finish(&mut self, result: Result<()>, out: &mut SessionOutput<T>) {
        self.phase = SessionPhase::Finished;
        out.link = Some(SubscriptionAction::Close);
        out.over = Some(result);
    }

    /// Fails all queued and in-flight calls with [`Error::Closed`].
    fn fail_all_calls(&mut self, out: &mut SessionOutput<T>) {
        let calls = self.calls.drain(..).filter_map(|(_, caller)| caller);
        let sent = self.in_flight.drain(..).filter_map(|it| it.caller);
        let callers = sent.chain(calls);
        out.answer
            .extend(callers.map(|caller| (caller, Err(Error::Closed))));
    }

    // ------------------------------------------------------------ events

    fn handle_event(&mut self, now: Instant, event: scheduler::Event, out: &mut SessionOutput<T>) {
        let SessionPhase::Open {
            last_event_at,
            heartbeat_interval,
            subscribed,
            ..
        } = &mut self.phase
        else {
            return;
        };
        *last_event_at = now;
        match IncomingEvent::from(event) {
            IncomingEvent::Heartbeat | IncomingEvent::Unknown => {}
            IncomingEvent::Event(event) => self.events.push_back(event),
            // The error reports the removal that this session requested.
            IncomingEvent::Error(_) if self.teardown_sent => self.finish(Ok(()), out),
            IncomingEvent::Error(message) => self.finish(Err(Error::Refused(message)), out),
            IncomingEvent::Subscribed(body) => {
                *subscribed = true;
                if let Some(seconds) = body.heartbeat_interval_seconds {
                    *heartbeat_interval = Duration::try_from_secs_f64(seconds)
                        .unwrap_or(*heartbeat_interval)
                        .max(Duration::from_millis(100));
                }
                self.handle_subscribed(body);
            }
        }
    }

    fn handle_subscribed(&mut self, subscribed: scheduler::event::Subscribed) {
        self.backoff.reset();
        self.subscribe.framework_info.id = Some(subscribed.framework_id.clone());
        let again = std::mem::replace(&mut self.subscribed_before, true);
        if self.teardown_sent {
            // The TEARDOWN was lost in transit. Send it again.
            self.teardown_sent = false;
            self.calls.push_front((Box::new(call::teardown()), None));
        } else if again && self.config.reconcile {
            let call = call::reconcile(Vec::new());
            self.calls.push_front((Box::new(call), None));
        }
        self.events.push_back(Event::Subscribed {
            framework_id: subscribed.framework_id,
            master: subscribed.master_info,
            again,
        });
    }

    fn deliver_events(&mut self, out: &mut SessionOutput<T>) {
        while self.unconsumed_events < MAX_PENDING_EVENTS
            && let Some(event) = self.events.pop_front()
        {
            let acknowledgement = match &event {
                Event::Update(it) if self.config.acknowledge == Acknowledge::Automatic => {
                    call::acknowledgement(it).map(Box::new)
                }
                _ => None,
            };
            self.unconsumed_events += 1;
            let receipt = EventReceipt { acknowledgement };
            out.deliver.push(EventDelivery { event, receipt });
        }
    }

    fn handle_event_consumed(&mut self, receipt: EventReceipt) {
        self.unconsumed_events = self.unconsumed_events.saturating_sub(1);
        // Without a subscription, drop the acknowledgement: the update will be sent again.
        if let Some(call) = receipt.acknowledgement.filter(|_| self.is_subscribed()) {
            self.calls.push_back((call, None));
        }
    }

    // ------------------------------------------------------------ calls

    fn send_calls(&mut self, now: Instant, out: &mut SessionOutput<T>) {
        let max_in_flight = match self.config.calls {
            CallMode::Answered => 1,
            CallMode::Streamed => MAX_PENDING_CALLS,
        };
        while self.is_subscribed()
            && self.in_flight.len() < max_in_flight
            && let Some((mut call, caller)) = self.calls.pop_front()
        {
            call.framework_id
                .clone_from(&self.subscribe.framework_info.id);
            self.last_call_id += 1;
            self.in_flight.push_back(InFlightCall {
                call_id: self.last_call_id,
                sent_at: now,
                caller,
                subscription_change: changes_subscription(&call).then(|| call.clone()),
            });
            let call_id = self.last_call_id;
            out.send.push(OutgoingCall {
                number: call_id,
                call,
            });
        }
    }

    fn handle_call_completed(
        &mut self,
        now: Instant,
        call_id: u64,
        result: Result<()>,
        out: &mut SessionOutput<T>,
    ) {
        let mut calls = self.in_flight.iter();
        let Some(index) = calls.position(|it| it.call_id == call_id) else {
            return;
        };
        let Some(in_flight_call) = self.in_flight.remove(index) else {
            return;
        };
        let disconnect_cause = match &result {
            Err(Error::Disconnected(cause)) => Some(cause.clone()),
            _ => None,
        };
        let change = in_flight_call
            .subscription_change
            .filter(|_| result.is_ok());
        out.answer
            .extend(in_flight_call.caller.map(|caller| (caller, result)));
        if let Some(call) = change {
            self.apply_subscription_change(*call, out);
        } else if let SessionPhase::AwaitingTeardown { requested_at, .. } = self.phase {
            self.resubscribe(now, requested_at, "the master closed the stream", out);
        } else if let Some(cause) = disconnect_cause {
            // The lost call may still reach the master and be reordered with later calls. A new
            // subscription fences it off.
            self.handle_disconnect(now, &cause, out);
        }
    }

    /// Applies an accepted TEARDOWN, UPDATE_FRAMEWORK, SUPPRESS or REVIVE to the session's state.
    fn apply_subscription_change(&mut self, call: Call, out: &mut SessionOutput<T>) {
        let subscribe = &mut self.subscribe;
        if is_teardown(&call) {
            match self.config.calls {
                CallMode::Answered => self.finish(Ok(()), out),
                // Only the end of the stream confirms that the call arrived.
                CallMode::Streamed => self.teardown_sent = true,
            }
        } else if let Some(it) = call.update_framework {
            let id = subscribe.framework_info.id.take();
            subscribe.framework_info = it.framework_info;
            subscribe.framework_info.id = id;
            subscribe.suppressed_roles = it.suppressed_roles;
            subscribe.offer_constraints = it.offer_constraints;
        } else {
            let info = FrameworkInfo::from_wire(subscribe.framework_info.clone(), None);
            // An empty list means all roles of the framework.
            let roles_or_all = |roles: Vec<String>| -> BTreeSet<String> {
                if roles.is_empty() {
                    info.roles.iter().map(|it| it.as_str().to_owned()).collect()
                } else {
                    roles.into_iter().collect()
                }
            };
            let mut suppressed: BTreeSet<String> = subscribe.suppressed_roles.drain(..).collect();
            if let Some(it) = call.suppress {
                suppressed.extend(roles_or_all(it.roles));
            } else if let Some(it) = call.revive {
                let revived = roles_or_all(it.roles);
                suppressed.retain(|it| !revived.contains(it));
            }
            subscribe.suppressed_roles = suppressed.into_iter().collect();
        }
    }
}

/// Returns whether the call affects the next subscription.
fn changes_subscription(call: &Call) -> bool {
    matches!(
        call.r#type(),
        Type::Teardown | Type::UpdateFramework | Type::Suppress | Type::Revive
    )
}

fn is_teardown(call: &Call) -> bool {
    call.r#type() == Type::Teardown
}
