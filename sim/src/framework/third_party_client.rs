//! A client that is not ours: it finds its way to the leader in a plain manner, and speaks as
//! clients of Mesos do over HTTP, one call after the other, each on a connection of its own; or on
//! the stream of its subscription without an answer.

use super::{About, Event, Heard, Me, PATIENCE};
use crate::{
    clock::{MILLI, SECOND},
    core::Core,
    network::{Conn, End, Frame, Hello},
    random::Random,
    trace::note,
};
use bytes::Bytes;
use prost::Message as _;
use std::collections::VecDeque;
use tepui_model::wire::scheduler;
use tepui_scheduler_machine::{self as machine, Incoming};

/// First and longest wait between two tries to subscribe.
const FIRST_BACKOFF: u64 = 50 * MILLI;
const LAST_BACKOFF: u64 = SECOND;

#[derive(Debug)]
struct Stream {
    conn: Conn,
    master: usize,
    id: Option<String>,
    subscribed: bool,
    heard_at: u64,
}

#[derive(Debug)]
struct Calling {
    conn: Conn,
    about: About,
}

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Foreign {
    inside: bool,
    stream: Option<Stream>,
    calls: VecDeque<(Bytes, About)>,
    calling: Option<Calling>,
    target: usize,
    backoff: u64,
    tries: u64,
    unread: VecDeque<(Conn, Frame)>,
    heard: VecDeque<Heard>,
}

impl Foreign {
    /// One that begins with a master; its calls ride on the stream if `inside`.
    pub(super) fn new(target: usize, inside: bool) -> Foreign {
        Foreign {
            inside,
            stream: None,
            calls: VecDeque::new(),
            calling: None,
            target,
            backoff: FIRST_BACKOFF,
            tries: 0,
            unread: VecDeque::new(),
            heard: VecDeque::new(),
        }
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.stream.as_ref().is_some_and(|it| it.subscribed)
    }

    pub(super) fn open_calls(&self) -> usize {
        self.calls.len() + usize::from(self.calling.is_some())
    }

    pub(super) fn hear(&mut self) -> Option<Heard> {
        self.heard.pop_front()
    }

    // ------------------------------------------------------------ the subscription

    /// Whether the try of this number is still due.
    pub(super) fn is_due(&self, number: u64) -> bool {
        self.stream.is_none() && self.tries == number
    }

    pub(super) fn subscribe(&mut self, core: &mut Core, me: Me, call: &scheduler::Call) {
        let hello = Hello::Subscribe {
            call: call.encode_to_vec().into(),
            inside: self.inside,
        };
        let master = self.target;
        let conn = core.open(me.host(), master, hello);
        self.stream = Some(Stream {
            conn,
            master,
            id: None,
            subscribed: false,
            heard_at: core.now,
        });
        me.later(core, PATIENCE, Event::Impatient(conn));
    }

    /// The subscription is over; the next try is at `leader` or at whoever comes next.
    fn unsubscribed(
        &mut self,
        core: &mut Core,
        me: Me,
        random: &mut Random,
        leader: Option<usize>,
    ) {
        let Some(stream) = self.stream.take() else {
            return;
        };
        self.unread.clear();
        // What was decided for this subscription says nothing of the next one, and would change
        // what that one says.
        self.calls.clear();
        let cause = String::new();
        let event = machine::Event::Disconnected { cause };
        self.heard.push_back(Heard::Event(Box::new(event), None));
        self.tries += 1;
        let number = self.tries;
        let wait = match leader {
            Some(leader) => {
                self.target = leader;
                5 * MILLI
            }
            None => {
                self.target = (stream.master + 1) % core.shape.masters;
                if stream.subscribed {
                    self.backoff = FIRST_BACKOFF;
                }
                self.backoff = (self.backoff * 2).min(LAST_BACKOFF);
                self.backoff
            }
        };
        let wait = random.between(wait / 2, wait);
        me.later(core, wait, Event::Subscribe(number));
    }

    fn hang_up(&mut self, core: &mut Core, me: Me, random: &mut Random) {
        if let Some(conn) = self.stream.as_ref().map(|it| it.conn) {
            core.send(conn, End::Server, Frame::Closed);
            self.unsubscribed(core, me, random, None);
        }
    }

    pub(super) fn impatient(&mut self, core: &mut Core, me: Me, random: &mut Random, conn: Conn) {
        let mut stream = self.stream.iter();
        if stream.any(|it| it.conn == conn && !it.subscribed) {
            self.hang_up(core, me, random);
        } else if self.calling.as_ref().is_some_and(|it| it.conn == conn) {
            core.send(conn, End::Server, Frame::Closed);
            self.calling = None;
            self.next_call(core, me);
        }
    }

    /// Ends the subscription when the master has said nothing for so long.
    pub(super) fn listen_for(&mut self, core: &mut Core, me: Me, random: &mut Random, time: u64) {
        let mut stream = self.stream.iter();
        if stream.any(|it| it.subscribed && core.now - it.heard_at > time) {
            self.hang_up(core, me, random);
        }
    }

    // ------------------------------------------------------------ calls

    /// Sends a call, now or when those before it are answered.
    pub(super) fn call(&mut self, core: &mut Core, me: Me, call: &scheduler::Call, about: About) {
        let bytes = Bytes::from(call.encode_to_vec());
        if self.inside {
            if let Some(stream) = self.stream.as_ref().filter(|it| it.subscribed) {
                core.send(stream.conn, End::Server, Frame::Call(bytes));
            }
            return;
        }
        self.calls.push_back((bytes, about));
        self.next_call(core, me);
    }

    fn next_call(&mut self, core: &mut Core, me: Me) {
        if self.calling.is_some() {
            return;
        }
        let Some(stream) = self.stream.as_ref().filter(|it| it.subscribed) else {
            self.calls.clear();
            return;
        };
        let Some(stream_id) = stream.id.clone() else {
            return;
        };
        let master = stream.master;
        let Some((call, about)) = self.calls.pop_front() else {
            return;
        };
        let conn = core.open(me.host(), master, Hello::Call { call, stream_id });
        self.calling = Some(Calling { conn, about });
        me.later(core, PATIENCE, Event::Impatient(conn));
    }

    fn answered(&mut self, core: &mut Core, me: Me, status: Option<u16>) {
        if let Some(calling) = self.calling.take() {
            self.heard.push_back(Heard::Answered(calling.about, status));
            self.next_call(core, me);
        }
    }

    // ------------------------------------------------------------ frames

    /// A frame of a master; one of the subscription waits for a reader that is `slow`.
    pub(super) fn frame(
        &mut self,
        core: &mut Core,
        me: Me,
        random: &mut Random,
        (conn, frame): (Conn, Frame),
        slow: bool,
    ) {
        if self.calling.as_ref().is_some_and(|it| it.conn == conn) {
            core.net.read(conn, End::Client);
            match frame {
                Frame::Answer(status, text) => {
                    if status >= 400 {
                        note!(core, me.host(), "is answered {status}: {text}");
                    }
                    self.answered(core, me, Some(status));
                }
                Frame::Refused(_) => self.answered(core, me, Some(503)),
                Frame::Closed => self.answered(core, me, None),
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
        core.net.read(conn, End::Client);
        match frame {
            Frame::Accepted(id) => stream.id = Some(id),
            Frame::Refused(leader) => self.unsubscribed(core, me, random, leader),
            Frame::Closed => self.unsubscribed(core, me, random, None),
            Frame::Event(bytes) => {
                stream.heard_at = core.now;
                if let Some(event) = super::read(core, me, bytes) {
                    self.event(event);
                }
            }
            _ => {}
        }
    }

    fn event(&mut self, event: scheduler::Event) {
        self.heard.push_back(match Incoming::from(event) {
            Incoming::Event(event) => Heard::Event(Box::new(event), None),
            Incoming::Subscribed(it) => {
                self.backoff = FIRST_BACKOFF;
                if let Some(stream) = &mut self.stream {
                    stream.subscribed = true;
                }
                let event = machine::Event::Subscribed {
                    framework_id: it.framework_id,
                    master: it.master_info,
                    again: false,
                };
                Heard::Event(Box::new(event), None)
            }
            Incoming::Error(text) => Heard::Error(text),
            Incoming::Heartbeat | Incoming::Unknown => return,
        });
    }

    /// What it did not read while it was slow.
    pub(super) fn unread(&mut self) -> VecDeque<(Conn, Frame)> {
        std::mem::take(&mut self.unread)
    }
}
