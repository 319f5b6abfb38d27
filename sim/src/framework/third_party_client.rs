//! An emulated third-party scheduler client with simple leader discovery. Like Mesos HTTP clients,
//! it sends one call at a time, each on its own connection. Alternatively it sends calls on the
//! subscription stream, without responses.

use super::{CallContext, ClientEvent, FrameworkEvent, FrameworkHandle, REQUEST_TIMEOUT};
use crate::{
    clock::{MILLI, SECOND},
    core::SimContext,
    network::{ConnEnd, ConnId, OpenRequest, SimFrame},
    random::SimRng,
    trace::note,
};
use bytes::Bytes;
use prost::Message as _;
use std::collections::VecDeque;
use tepui_model::wire::scheduler;
use tepui_scheduler_machine::{self as machine, IncomingEvent};

/// Initial and maximum backoff between subscription attempts.
const INITIAL_BACKOFF: u64 = 50 * MILLI;
const MAX_BACKOFF: u64 = SECOND;

#[derive(Debug)]
struct SubscriptionStream {
    conn: ConnId,
    master: usize,
    id: Option<String>,
    subscribed: bool,
    last_event_at: u64,
}

#[derive(Debug)]
struct InFlightCall {
    conn: ConnId,
    context: CallContext,
}

/// A scheduler client that does not use Tepui's client library.
#[derive(Debug)]
pub(super) struct ThirdPartyClient {
    streamed: bool,
    stream: Option<SubscriptionStream>,
    queued_calls: VecDeque<(Bytes, CallContext)>,
    in_flight: Option<InFlightCall>,
    target: usize,
    backoff: u64,
    attempt: u64,
    unread: VecDeque<(ConnId, SimFrame)>,
    events: VecDeque<ClientEvent>,
}

impl ThirdPartyClient {
    /// Creates a client that contacts master `target` first. With `streamed`, calls use the
    /// subscription stream.
    pub(super) fn new(target: usize, streamed: bool) -> ThirdPartyClient {
        ThirdPartyClient {
            streamed,
            stream: None,
            queued_calls: VecDeque::new(),
            in_flight: None,
            target,
            backoff: INITIAL_BACKOFF,
            attempt: 0,
            unread: VecDeque::new(),
            events: VecDeque::new(),
        }
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.stream.as_ref().is_some_and(|it| it.subscribed)
    }

    pub(super) fn pending_calls(&self) -> usize {
        self.queued_calls.len() + usize::from(self.in_flight.is_some())
    }

    pub(super) fn next_event(&mut self) -> Option<ClientEvent> {
        self.events.pop_front()
    }

    // ------------------------------------------------------------ subscription

    /// Returns whether this subscription attempt is still the current one.
    pub(super) fn is_attempt_due(&self, attempt: u64) -> bool {
        self.stream.is_none() && self.attempt == attempt
    }

    pub(super) fn subscribe(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        call: &scheduler::Call,
    ) {
        let hello = OpenRequest::Subscribe {
            call: call.encode_to_vec().into(),
            streams_calls: self.streamed,
        };
        let master = self.target;
        let conn = core.open(handle.host(), master, hello);
        self.stream = Some(SubscriptionStream {
            conn,
            master,
            id: None,
            subscribed: false,
            last_event_at: core.now,
        });
        handle.schedule(core, REQUEST_TIMEOUT, FrameworkEvent::RequestTimeout(conn));
    }

    /// Ends the subscription and schedules a new attempt, at `leader` if known or else at the next
    /// master.
    fn handle_disconnect(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        random: &mut SimRng,
        leader: Option<usize>,
    ) {
        let Some(stream) = self.stream.take() else {
            return;
        };
        self.unread.clear();
        // Queued calls belong to this subscription, and would override the settings of the next
        // one.
        self.queued_calls.clear();
        let cause = String::new();
        let event = machine::Event::Disconnected { cause };
        self.events
            .push_back(ClientEvent::FrameworkEvent(Box::new(event), None));
        self.attempt += 1;
        let attempt = self.attempt;
        let wait = match leader {
            Some(leader) => {
                self.target = leader;
                5 * MILLI
            }
            None => {
                self.target = (stream.master + 1) % core.shape.masters;
                if stream.subscribed {
                    self.backoff = INITIAL_BACKOFF;
                }
                self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
                self.backoff
            }
        };
        let wait = random.between(wait / 2, wait);
        handle.schedule(core, wait, FrameworkEvent::Subscribe(attempt));
    }

    fn disconnect(&mut self, core: &mut SimContext, handle: FrameworkHandle, random: &mut SimRng) {
        if let Some(conn) = self.stream.as_ref().map(|it| it.conn) {
            core.send(conn, ConnEnd::Server, SimFrame::Closed);
            self.handle_disconnect(core, handle, random, None);
        }
    }

    pub(super) fn handle_timeout(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        random: &mut SimRng,
        conn: ConnId,
    ) {
        let mut stream = self.stream.iter();
        if stream.any(|it| it.conn == conn && !it.subscribed) {
            self.disconnect(core, handle, random);
        } else if self.in_flight.as_ref().is_some_and(|it| it.conn == conn) {
            core.send(conn, ConnEnd::Server, SimFrame::Closed);
            self.in_flight = None;
            self.send_next_call(core, handle);
        }
    }

    /// Disconnects if the master has sent no event for `timeout`.
    pub(super) fn check_heartbeat(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        random: &mut SimRng,
        timeout: u64,
    ) {
        let mut stream = self.stream.iter();
        if stream.any(|it| it.subscribed && core.now - it.last_event_at > timeout) {
            self.disconnect(core, handle, random);
        }
    }

    // ------------------------------------------------------------ calls

    /// Sends a call, or queues it until earlier calls have their responses.
    pub(super) fn send_call(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        call: &scheduler::Call,
        context: CallContext,
    ) {
        let bytes = Bytes::from(call.encode_to_vec());
        if self.streamed {
            if let Some(stream) = self.stream.as_ref().filter(|it| it.subscribed) {
                core.send(stream.conn, ConnEnd::Server, SimFrame::Call(bytes));
            }
            return;
        }
        self.queued_calls.push_back((bytes, context));
        self.send_next_call(core, handle);
    }

    fn send_next_call(&mut self, core: &mut SimContext, handle: FrameworkHandle) {
        if self.in_flight.is_some() {
            return;
        }
        let Some(stream) = self.stream.as_ref().filter(|it| it.subscribed) else {
            self.queued_calls.clear();
            return;
        };
        let Some(stream_id) = stream.id.clone() else {
            return;
        };
        let master = stream.master;
        let Some((call, context)) = self.queued_calls.pop_front() else {
            return;
        };
        let conn = core.open(handle.host(), master, OpenRequest::Call { call, stream_id });
        self.in_flight = Some(InFlightCall { conn, context });
        handle.schedule(core, REQUEST_TIMEOUT, FrameworkEvent::RequestTimeout(conn));
    }

    fn complete_call(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        status: Option<u16>,
    ) {
        if let Some(in_flight) = self.in_flight.take() {
            self.events
                .push_back(ClientEvent::Response(in_flight.context, status));
            self.send_next_call(core, handle);
        }
    }

    // ------------------------------------------------------------ frames

    /// Handles a frame from a master. Subscription frames are buffered while the reader is `slow`.
    pub(super) fn handle_frame(
        &mut self,
        core: &mut SimContext,
        handle: FrameworkHandle,
        random: &mut SimRng,
        (conn, frame): (ConnId, SimFrame),
        slow: bool,
    ) {
        if self.in_flight.as_ref().is_some_and(|it| it.conn == conn) {
            core.net.mark_read(conn, ConnEnd::Client);
            match frame {
                SimFrame::Response(status, text) => {
                    if status >= 400 {
                        note!(core, handle.host(), "receives response {status}: {text}");
                    }
                    self.complete_call(core, handle, Some(status));
                }
                SimFrame::NotLeader(_) => self.complete_call(core, handle, Some(503)),
                SimFrame::Closed => self.complete_call(core, handle, None),
                _ => {}
            }
            return;
        }
        let Some(stream) = self.stream.as_mut().filter(|it| it.conn == conn) else {
            return;
        };
        if slow {
            self.unread.push_back((conn, frame));
            return;
        }
        core.net.mark_read(conn, ConnEnd::Client);
        match frame {
            SimFrame::Accepted(id) => stream.id = Some(id),
            SimFrame::NotLeader(leader) => self.handle_disconnect(core, handle, random, leader),
            SimFrame::Closed => self.handle_disconnect(core, handle, random, None),
            SimFrame::Event(bytes) => {
                stream.last_event_at = core.now;
                if let Some(event) = super::decode_event(core, handle, bytes) {
                    self.handle_event(event);
                }
            }
            _ => {}
        }
    }

    fn handle_event(&mut self, event: scheduler::Event) {
        self.events.push_back(match IncomingEvent::from(event) {
            IncomingEvent::Event(event) => ClientEvent::FrameworkEvent(Box::new(event), None),
            IncomingEvent::Subscribed(it) => {
                self.backoff = INITIAL_BACKOFF;
                if let Some(stream) = &mut self.stream {
                    stream.subscribed = true;
                }
                let event = machine::Event::Subscribed {
                    framework_id: it.framework_id,
                    master: it.master_info,
                    again: false,
                };
                ClientEvent::FrameworkEvent(Box::new(event), None)
            }
            IncomingEvent::Error(text) => ClientEvent::Error(text),
            IncomingEvent::Heartbeat | IncomingEvent::Unknown => return,
        });
    }

    /// Takes the frames that were buffered while the reader was slow.
    pub(super) fn take_unread(&mut self) -> VecDeque<(ConnId, SimFrame)> {
        std::mem::take(&mut self.unread)
    }
}
