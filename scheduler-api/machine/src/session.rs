//! One framework's life with the masters.
//!
//! Whoever has the sockets does what an [`Output`] says and hands in what comes of it. At most one
//! subscription is there at a time. When it ends, calls that were on their way are answered with
//! [`Error::Disconnected`]; the master takes no call of a subscription of before, so that none of
//! them takes effect behind the next one.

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

/// A subscription that ends sooner was none.
const MIN_STABLE_SUBSCRIPTION: Duration = Duration::from_secs(1);
/// Until the first event says otherwise: Mesos' interval.
const DEFAULT_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// Events that the framework was given and has not taken, and as many again that wait here.
/// Behind them the stream is not read, and a framework that never reads is disconnected by the
/// master.
pub const MAX_PENDING_EVENTS: usize = 64;
/// Calls that wait here before those who make them wait themselves, and as many may be on their way
/// on a stream.
pub const MAX_PENDING_CALLS: usize = 256;

/// Who answers status updates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Acknowledge {
    /// The session, once the framework has taken the event.
    #[default]
    Automatic,
    /// The framework, by a call: for those that store the state first.
    Explicit,
}

/// How calls travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallMode {
    /// Each on its own and with an answer. The v1 HTTP API promises their order only to a client
    /// that waits for each answer.
    Answered,
    /// On the stream of the subscription: taken when written. A refusal ends the stream.
    Streamed,
}

/// How a session is made.
#[derive(Debug, Clone)]
pub struct SessionConfig {
    /// `host:port` of some or all masters.
    pub masters: Vec<String>,
    /// Who the framework is.
    pub framework: v1::FrameworkInfo,
    /// Roles that start without offers.
    pub suppressed_roles: Vec<String>,
    /// How calls travel.
    pub calls: CallMode,
    /// Who acknowledges.
    pub acknowledge: Acknowledge,
    /// Whether to ask for the state of all tasks after every reconnection.
    pub reconcile: bool,
    /// How long a master may take to answer.
    pub patience: Duration,
}

/// What a session is told. `T` names whoever made a call.
#[derive(Debug)]
pub enum SessionInput<T> {
    /// Time has passed.
    Tick,
    /// The framework makes a call; the framework's id is filled in.
    Call(Box<Call>, T),
    /// The framework has taken an event.
    Taken(EventReceipt),
    /// The master took the subscription; `host:port` of every master that it knows of.
    Opened(Vec<String>),
    /// It did not.
    NotOpened(SubscribeError),
    /// The next message of the subscription.
    Event(Box<scheduler::Event>),
    /// The subscription's stream is over: in order, or for this reason.
    Ended(Result<()>),
    /// What became of the call of this number.
    Answered(u64, Result<()>),
}

/// Why no subscription was opened.
#[derive(Debug)]
pub enum SubscribeError {
    /// This master does not lead; the one named may.
    NotLeader(Option<String>),
    /// It cannot be reached, or breaks: try again later.
    Unavailable(String),
    /// Never like this.
    Refused(Error),
}

/// What is to be done, all of it at once and in any order.
#[derive(Debug)]
#[must_use]
pub struct SessionOutput<T> {
    /// What becomes of the subscription.
    pub link: Option<SubscriptionAction>,
    /// Calls for the subscription that is open, in this order.
    pub send: Vec<OutgoingCall>,
    /// For the framework, in this order.
    pub deliver: Vec<EventDelivery>,
    /// For those who made calls.
    pub answer: Vec<(T, Result<()>)>,
    /// The session has ended, as the framework wanted or for a reason that it must hear.
    pub over: Option<Result<()>>,
}

/// What becomes of a subscription.
#[derive(Debug)]
pub enum SubscriptionAction {
    /// The one that is there ends, if any, and this one is opened.
    Open(Box<SubscribeRequest>),
    /// It ends.
    Close,
}

/// A subscription to be opened.
#[derive(Debug)]
pub struct SubscribeRequest {
    /// `host:port` of the master to ask.
    pub master: String,
    /// A leader that is none any more: not worth being sent to.
    pub dead: Option<String>,
    /// SUBSCRIBE.
    pub subscribe: Call,
}

/// A call on its way to the master.
#[derive(Debug)]
pub struct OutgoingCall {
    /// To be given back with the answer.
    pub number: u64,
    /// With the framework's id.
    pub call: Box<Call>,
}

/// An event for the framework.
#[derive(Debug)]
pub struct EventDelivery {
    /// What happened.
    pub event: Event,
    /// To be given back when the framework has taken the event.
    pub receipt: EventReceipt,
}

/// Shows that the framework took an event. There is no other way to an acknowledgement of the
/// session's own. One that is dropped says that nobody read the event: the master tells it again
/// to whoever subscribes next.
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
    /// The call, when it changes what the next subscription says.
    subscription_change: Option<Box<Call>>,
}

#[derive(Debug)]
enum SessionPhase {
    /// The next master is asked then.
    BackingOff {
        until: Instant,
    },
    /// A master was asked.
    Opening {
        requested_at: Instant,
    },
    /// A master took the subscription.
    Open {
        requested_at: Instant,
        last_event_at: Instant,
        heartbeat_interval: Duration,
        subscribed: bool,
    },
    /// The stream ended with a TEARDOWN on its way: its answer says whether that is the end.
    AwaitingTeardown {
        requested_at: Instant,
        until: Instant,
    },
    Finished,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Session<T> {
    config: SessionConfig,
    /// As the master should have it: what SUBSCRIBE says.
    subscribe: scheduler::call::Subscribe,
    masters: MasterSelector,
    backoff: Backoff,
    phase: SessionPhase,
    subscribed_before: bool,
    /// TEARDOWN was written to a stream.
    teardown_sent: bool,
    /// Calls that wait for a subscription or for their turn.
    calls: VecDeque<(Box<Call>, Option<T>)>,
    in_flight: VecDeque<InFlightCall<T>>,
    last_call_id: u64,
    /// Events that the framework has no room for yet.
    events: VecDeque<Event>,
    /// Events that it was given and has not taken.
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
    /// A session that begins with its first [`Input::Tick`]; `seed` spreads those that lost the
    /// same master.
    ///
    /// # Errors
    /// [`Error::InvalidMaster`] when the list of masters is empty or malformed.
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

    /// Whether the next message of the subscription is wanted. Otherwise it stays in the socket.
    pub fn wants_events(&self) -> bool {
        self.events.len() < MAX_PENDING_EVENTS && self.calls.len() < 2 * MAX_PENDING_CALLS
    }

    /// Whether there is room for another call.
    pub fn accepts_calls(&self) -> bool {
        self.calls.len() < MAX_PENDING_CALLS
    }

    /// Whether the framework is subscribed.
    pub fn is_subscribed(&self) -> bool {
        let SessionPhase::Open { subscribed, .. } = self.phase else {
            return false;
        };
        subscribed
    }

    /// When [`Input::Tick`] is due.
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

    /// Takes one input.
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
            // Whoever does not listen cannot say that it is quiet.
            *last_event_at = now;
        }
        out
    }

    // ------------------------------------------------------------ the subscription

    /// Three missed heartbeats and a little: a master that is only slow keeps us.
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

    /// When the oldest call that needs an answer has had its time.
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

    /// Asks the next master, at once or after a pause.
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
        // One that took its time has waited for a leader with us.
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

    /// The subscription is over, and another one is needed.
    fn handle_disconnect(&mut self, now: Instant, cause: &str, out: &mut SessionOutput<T>) {
        let SessionPhase::Open { requested_at, .. } = self.phase else {
            return;
        };
        // A master that removes a framework ends its stream, and answers.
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
        // The others wait for the next leader with us. Subscriptions that end again and again
        // are not worth a hurry.
        self.try_next_master(
            now,
            true,
            now - requested_at >= MIN_STABLE_SUBSCRIPTION,
            out,
        );
    }

    /// What is on its way takes effect before the next subscription or never.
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

    /// Nothing that waits will be done.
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
            // The framework that is gone is ours.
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
            // It was lost on its way.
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
        // Without a subscription it is not worth a call: the update comes again.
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
            // It may still reach the master, behind calls that are made now: unless those have a
            // subscription of their own.
            self.handle_disconnect(now, &cause, out);
        }
    }

    /// The master took a call that changes what the framework is to it.
    fn apply_subscription_change(&mut self, call: Call, out: &mut SessionOutput<T>) {
        let subscribe = &mut self.subscribe;
        if is_teardown(&call) {
            match self.config.calls {
                CallMode::Answered => self.finish(Ok(()), out),
                // The end of the stream says that it has arrived.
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
            // None stand for all of them.
            let roles_or_all = |roles: Vec<String>| -> BTreeSet<String> {
                match roles.is_empty() {
                    true => info.roles.iter().map(|it| it.as_str().to_owned()).collect(),
                    false => roles.into_iter().collect(),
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

/// Whether the next subscription depends on a call.
fn changes_subscription(call: &Call) -> bool {
    matches!(
        call.r#type(),
        Type::Teardown | Type::UpdateFramework | Type::Suppress | Type::Revive
    )
}

fn is_teardown(call: &Call) -> bool {
    call.r#type() == Type::Teardown
}
