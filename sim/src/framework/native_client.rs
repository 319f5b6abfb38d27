//! Tepui's native scheduler client: the production session state machine on the simulated network.
//!
//! Replaces the I/O shell in `scheduler-api/src/session.rs` and its transports.

use super::{CallContext, ClientEvent, FrameworkEvent, FrameworkHandle};
use crate::{
    core::SimContext,
    network::{ConnEnd, ConnId, OpenRequest, SimFrame, address, addresses, master_at},
    trace::note,
};
use bytes::Bytes;
use prost::Message as _;
use std::collections::VecDeque;
use tepui_model::wire;
use tepui_scheduler_machine::{
    CallMode, Error, EventDelivery, EventReceipt, Instant, OutgoingCall, Session, SessionConfig,
    SessionInput, SessionOutput, SubscribeError, SubscriptionAction,
};

#[derive(Debug)]
struct SubscriptionStream {
    conn: ConnId,
    master: usize,
    /// The stream ID, set once the master accepts the subscription.
    id: Option<String>,
}

/// A scheduler client driven by the production [`Session`].
#[derive(Debug)]
pub(super) struct NativeClient {
    session: Session<CallContext>,
    streams_calls: bool,
    stream: Option<SubscriptionStream>,
    call_in_flight: Option<(ConnId, u64)>,
    open_calls: usize,
    /// Frames left in the socket while the session applies backpressure.
    unread_frames: VecDeque<SimFrame>,
    events: VecDeque<EventDelivery>,
    pending_notifications: VecDeque<ClientEvent>,
    timer_due: u64,
}

impl NativeClient {
    /// Creates a client, or returns `None` if the configuration is invalid.
    pub(super) fn new(config: SessionConfig, seed: u64) -> Option<NativeClient> {
        let streams_calls = config.calls == CallMode::Streamed;
        Some(NativeClient {
            session: Session::new(config, seed).ok()?,
            streams_calls,
            stream: None,
            call_in_flight: None,
            open_calls: 0,
            unread_frames: VecDeque::new(),
            events: VecDeque::new(),
            pending_notifications: VecDeque::new(),
            timer_due: u64::MAX,
        })
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.session.is_subscribed()
    }

    pub(super) fn open_calls(&self) -> usize {
        self.open_calls
    }

    /// Returns the next notification for the framework. A slow reader receives no events.
    pub(super) fn next_notification(&mut self, is_slow_reader: bool) -> Option<ClientEvent> {
        self.pending_notifications.pop_front().or_else(|| {
            let event = (!is_slow_reader).then(|| self.events.pop_front())?;
            event.map(|it| ClientEvent::FrameworkEvent(Box::new(it.event), Some(it.receipt)))
        })
    }

    pub(super) fn confirm_event(
        &mut self,
        core: &mut SimContext,
        me: FrameworkHandle,
        receipt: EventReceipt,
    ) {
        self.step(core, me, SessionInput::Taken(receipt));
    }

    pub(super) fn call(
        &mut self,
        core: &mut SimContext,
        me: FrameworkHandle,
        call: wire::scheduler::Call,
        context: CallContext,
    ) {
        self.open_calls += 1;
        self.step(core, me, SessionInput::Call(Box::new(call), context));
    }

    /// Handles the timer that was set for `due`.
    pub(super) fn handle_timer(&mut self, core: &mut SimContext, me: FrameworkHandle, due: u64) {
        // The first tick starts the session.
        if self.timer_due == due {
            self.timer_due = u64::MAX;
            self.step(core, me, SessionInput::Tick);
        }
    }

    pub(super) fn step(
        &mut self,
        core: &mut SimContext,
        me: FrameworkHandle,
        input: SessionInput<CallContext>,
    ) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front().or_else(|| self.resume_reading(core, me)) {
            let output = self.session.step(Instant(core.now), input);
            inputs.extend(self.apply_output(core, me, output));
        }
        let deadline = self.session.next_deadline();
        if let Some(Instant(due)) = deadline.filter(|it| it.0 < self.timer_due) {
            self.timer_due = due.max(core.now);
            me.schedule(
                core,
                self.timer_due - core.now,
                FrameworkEvent::SessionTimer(self.timer_due),
            );
        }
    }

    /// Executes the session's output. A streamed call completes as soon as it is written.
    fn apply_output(
        &mut self,
        core: &mut SimContext,
        me: FrameworkHandle,
        output: SessionOutput<CallContext>,
    ) -> Vec<SessionInput<CallContext>> {
        if let Some(link) = output.link {
            self.close_connections(core);
            if let SubscriptionAction::Open(open) = link {
                let master = master_at(&open.master);
                let hello = OpenRequest::Subscribe {
                    call: open.subscribe.encode_to_vec().into(),
                    streams_calls: self.streams_calls,
                };
                let conn = core.open(me.host(), master, hello);
                self.stream = Some(SubscriptionStream {
                    conn,
                    master,
                    id: None,
                });
            }
        }
        let mut written = Vec::new();
        for outgoing in output.send {
            written.extend(self.send(core, me, outgoing));
        }
        for (context, result) in output.answer {
            self.open_calls -= 1;
            let status = match result {
                Ok(()) => Some(202),
                Err(Error::Rejected { status, .. }) => Some(status),
                Err(_) => None,
            };
            // Writing a streamed call does not reveal whether the master accepts it.
            if !self.streams_calls || matches!(context, CallContext::DemandChange(_)) {
                self.pending_notifications
                    .push_back(ClientEvent::Response(context, status));
            }
        }
        self.events.extend(output.deliver);
        if let Some(result) = output.over {
            let message = result.err().map(|it| it.to_string());
            self.pending_notifications
                .push_back(ClientEvent::SessionEnded(message.unwrap_or_default()));
        }
        written
    }

    fn send(
        &mut self,
        core: &mut SimContext,
        me: FrameworkHandle,
        outgoing: OutgoingCall,
    ) -> Option<SessionInput<CallContext>> {
        let OutgoingCall { number, call } = outgoing;
        if let Some(it) = &call.acknowledge {
            let verdict = core.checkers.updates.check_acknowledgement(&it.uuid);
            core.report_if_err("updates", verdict);
        }
        let stream = self.stream.as_ref()?;
        let call: Bytes = call.encode_to_vec().into();
        if self.streams_calls {
            core.send(stream.conn, ConnEnd::Server, SimFrame::Call(call));
            return Some(SessionInput::Answered(number, Ok(())));
        }
        let stream_id = stream.id.clone()?;
        let conn = core.open(
            me.host(),
            stream.master,
            OpenRequest::Call { call, stream_id },
        );
        self.call_in_flight = Some((conn, number));
        None
    }

    fn close_connections(&mut self, core: &mut SimContext) {
        let call_conn = self.call_in_flight.take().map(|it| it.0);
        let stream = self.stream.take().map(|it| it.conn);
        for conn in call_conn.into_iter().chain(stream) {
            core.send(conn, ConnEnd::Server, SimFrame::Closed);
        }
        self.unread_frames.clear();
    }

    /// Handles a frame from a master.
    pub(super) fn handle_frame(
        &mut self,
        core: &mut SimContext,
        me: FrameworkHandle,
        conn: ConnId,
        frame: SimFrame,
    ) {
        if let Some((_, number)) = self.call_in_flight.filter(|it| it.0 == conn) {
            core.net.mark_read(conn, ConnEnd::Client);
            let result = match frame {
                SimFrame::Response(..300, _) => Ok(()),
                SimFrame::Response(status, message) => {
                    note!(core, me.host(), "receives status {status}: {message}");
                    Err(Error::Rejected { status, message })
                }
                _ => Err(Error::Disconnected("no response".to_owned())),
            };
            self.call_in_flight = None;
            self.step(core, me, SessionInput::Answered(number, result));
        } else if self.stream.as_ref().is_some_and(|it| it.conn == conn) {
            if !self.session.wants_events() {
                self.unread_frames.push_back(frame);
            } else if let Some(input) = self.read_frame(core, me, frame) {
                self.step(core, me, input);
            }
        }
    }

    /// Resumes reading buffered frames once the session accepts events again.
    fn resume_reading(
        &mut self,
        core: &mut SimContext,
        me: FrameworkHandle,
    ) -> Option<SessionInput<CallContext>> {
        while self.session.wants_events()
            && let Some(frame) = self.unread_frames.pop_front()
        {
            if let Some(input) = self.read_frame(core, me, frame) {
                return Some(input);
            }
        }
        None
    }

    /// Converts a frame of the subscription stream to a session input.
    fn read_frame(
        &mut self,
        core: &mut SimContext,
        me: FrameworkHandle,
        frame: SimFrame,
    ) -> Option<SessionInput<CallContext>> {
        let stream = self.stream.as_mut()?;
        core.net.mark_read(stream.conn, ConnEnd::Client);
        match frame {
            SimFrame::Accepted(id) => {
                stream.id = Some(id);
                Some(SessionInput::Opened(addresses(core.shape.masters, 0)))
            }
            SimFrame::Event(bytes) => {
                super::decode_event(core, me, bytes).map(|it| SessionInput::Event(Box::new(it)))
            }
            SimFrame::NotLeader(leader) => {
                self.stream = None;
                let leader = SubscribeError::NotLeader(leader.map(address));
                Some(SessionInput::NotOpened(leader))
            }
            SimFrame::Closed => {
                let cause = "connection closed".to_owned();
                let opened = self.stream.take().is_some_and(|it| it.id.is_some());
                Some(if opened {
                    SessionInput::Ended(Err(Error::Disconnected(cause)))
                } else {
                    SessionInput::NotOpened(SubscribeError::Unavailable(cause))
                })
            }
            _ => None,
        }
    }
}
