//! Our own client: the session's machine, with a simulated network in the place of sockets.
//!
//! What stands here is what `scheduler-api/src/session.rs` and its transports do.

use super::{About, Event, Heard, Me};
use crate::{
    core::Core,
    network::{Conn, End, Frame, Hello, address, addresses, master_at},
    trace::note,
};
use bytes::Bytes;
use prost::Message as _;
use std::collections::VecDeque;
use tepui_model::wire;
use tepui_scheduler_machine::{
    Calls, Delivery, Error, Input, Instant, Link, NotOpened, Outgoing, Output, Receipt, Session,
    Settings,
};

#[derive(Debug)]
struct Stream {
    conn: Conn,
    master: usize,
    /// Since the master took it.
    id: Option<String>,
}

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Ours {
    session: Session<About>,
    inside: bool,
    stream: Option<Stream>,
    calling: Option<(Conn, u64)>,
    open_calls: usize,
    /// What the session has no room for stays in the socket.
    unread: VecDeque<Frame>,
    events: VecDeque<Delivery>,
    heard: VecDeque<Heard>,
    alarm: u64,
}

impl Ours {
    /// A session.
    pub(super) fn new(settings: Settings, seed: u64) -> Option<Ours> {
        let inside = settings.calls == Calls::Streamed;
        Some(Ours {
            session: Session::new(settings, seed).ok()?,
            inside,
            stream: None,
            calling: None,
            open_calls: 0,
            unread: VecDeque::new(),
            events: VecDeque::new(),
            heard: VecDeque::new(),
            alarm: u64::MAX,
        })
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.session.is_subscribed()
    }

    pub(super) fn open_calls(&self) -> usize {
        self.open_calls
    }

    /// What comes next for the framework; no events for one that does not read.
    pub(super) fn hear(&mut self, slow: bool) -> Option<Heard> {
        self.heard.pop_front().or_else(|| {
            let event = (!slow).then(|| self.events.pop_front())?;
            event.map(|it| Heard::Event(Box::new(it.event), Some(it.receipt)))
        })
    }

    pub(super) fn taken(&mut self, core: &mut Core, me: Me, receipt: Receipt) {
        self.step(core, me, Input::Taken(receipt));
    }

    pub(super) fn call(
        &mut self,
        core: &mut Core,
        me: Me,
        call: wire::scheduler::Call,
        about: About,
    ) {
        self.open_calls += 1;
        self.step(core, me, Input::Call(Box::new(call), about));
    }

    /// The alarm that was set for `due` rings.
    pub(super) fn alarm(&mut self, core: &mut Core, me: Me, due: u64) {
        // The first one begins the session.
        if self.alarm == due {
            self.alarm = u64::MAX;
            self.step(core, me, Input::Tick);
        }
    }

    pub(super) fn step(&mut self, core: &mut Core, me: Me, input: Input<About>) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front().or_else(|| self.read_on(core, me)) {
            let output = self.session.step(Instant(core.now), input);
            inputs.extend(self.perform(core, me, output));
        }
        let deadline = self.session.next_deadline();
        if let Some(Instant(due)) = deadline.filter(|it| it.0 < self.alarm) {
            self.alarm = due.max(core.now);
            me.later(core, self.alarm - core.now, Event::Alarm(self.alarm));
        }
    }

    /// Does what the machine says. Calls on a stream are answered when they are written.
    fn perform(&mut self, core: &mut Core, me: Me, output: Output<About>) -> Vec<Input<About>> {
        if let Some(link) = output.link {
            self.hang_up(core);
            if let Link::Open(open) = link {
                let master = master_at(&open.master);
                let hello = Hello::Subscribe {
                    call: open.subscribe.encode_to_vec().into(),
                    inside: self.inside,
                };
                let conn = core.open(me.host(), master, hello);
                self.stream = Some(Stream {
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
        for (about, result) in output.answer {
            self.open_calls -= 1;
            let status = match result {
                Ok(()) => Some(202),
                Err(Error::Rejected { status, .. }) => Some(status),
                Err(_) => None,
            };
            // What was only written says nothing of what the master makes of it.
            if !self.inside || matches!(about, About::Change(_)) {
                self.heard.push_back(Heard::Answered(about, status));
            }
        }
        self.events.extend(output.deliver);
        if let Some(how) = output.over {
            let text = how.err().map(|it| it.to_string());
            self.heard.push_back(Heard::Over(text.unwrap_or_default()));
        }
        written
    }

    fn send(&mut self, core: &mut Core, me: Me, outgoing: Outgoing) -> Option<Input<About>> {
        let Outgoing { number, call } = outgoing;
        if let Some(it) = &call.acknowledge {
            let verdict = core.checkers.updates.acknowledge(&it.uuid);
            core.judge("updates", verdict);
        }
        let stream = self.stream.as_ref()?;
        let call: Bytes = call.encode_to_vec().into();
        if self.inside {
            core.send(stream.conn, End::Server, Frame::Call(call));
            return Some(Input::Answered(number, Ok(())));
        }
        let stream_id = stream.id.clone()?;
        let conn = core.open(me.host(), stream.master, Hello::Call { call, stream_id });
        self.calling = Some((conn, number));
        None
    }

    fn hang_up(&mut self, core: &mut Core) {
        let calling = self.calling.take().map(|it| it.0);
        let stream = self.stream.take().map(|it| it.conn);
        for conn in calling.into_iter().chain(stream) {
            core.send(conn, End::Server, Frame::Closed);
        }
        self.unread.clear();
    }

    /// A frame of a master.
    pub(super) fn frame(&mut self, core: &mut Core, me: Me, conn: Conn, frame: Frame) {
        if let Some((_, number)) = self.calling.filter(|it| it.0 == conn) {
            core.net.read(conn, End::Client);
            let result = match frame {
                Frame::Answer(..300, _) => Ok(()),
                Frame::Answer(status, message) => {
                    note!(core, me.host(), "is answered {status}: {message}");
                    Err(Error::Rejected { status, message })
                }
                _ => Err(Error::Disconnected("no answer".to_owned())),
            };
            self.calling = None;
            self.step(core, me, Input::Answered(number, result));
        } else if self.stream.as_ref().is_some_and(|it| it.conn == conn) {
            if !self.session.reads() {
                self.unread.push_back(frame);
            } else if let Some(input) = self.read(core, me, frame) {
                self.step(core, me, input);
            }
        }
    }

    /// What is left in the socket, once there is room for it.
    fn read_on(&mut self, core: &mut Core, me: Me) -> Option<Input<About>> {
        while self.session.reads()
            && let Some(frame) = self.unread.pop_front()
        {
            if let Some(input) = self.read(core, me, frame) {
                return Some(input);
            }
        }
        None
    }

    /// What a frame of the subscription says.
    fn read(&mut self, core: &mut Core, me: Me, frame: Frame) -> Option<Input<About>> {
        let stream = self.stream.as_mut()?;
        core.net.read(stream.conn, End::Client);
        match frame {
            Frame::Accepted(id) => {
                stream.id = Some(id);
                Some(Input::Opened(addresses(core.shape.masters, 0)))
            }
            Frame::Event(bytes) => {
                super::read(core, me, bytes).map(|it| Input::Event(Box::new(it)))
            }
            Frame::Refused(leader) => {
                self.stream = None;
                let leader = NotOpened::NotLeader(leader.map(address));
                Some(Input::NotOpened(leader))
            }
            Frame::Closed => {
                let cause = "the connection is closed".to_owned();
                let opened = self.stream.take().is_some_and(|it| it.id.is_some());
                Some(match opened {
                    true => Input::Ended(Err(Error::Disconnected(cause))),
                    false => Input::NotOpened(NotOpened::Unavailable(cause)),
                })
            }
            _ => None,
        }
    }
}
