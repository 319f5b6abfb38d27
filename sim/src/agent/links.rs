//! An agent's links to the masters: opened, followed to the leader, given up.

use super::{Agent, CONNECT, Event, FIRST_BACKOFF, KEEP_ALIVE, LAST_BACKOFF, UNINVITED};
use crate::{
    core::Core,
    network::{Conn, End, Frame, Hello},
    trace::note,
};
use prost::Message as _;
use tepui_agent_machine::{
    input::{Input, LinkId},
    model::{link, link::master_message},
};

impl Agent {
    pub(super) fn try_master(&mut self, core: &mut Core, master: usize, number: u64) {
        let host = self.host();
        let Some(process) = &mut self.process else {
            return;
        };
        let way = &mut process.ways[master];
        if way.conn.is_some() || way.tries != number || process.stopped {
            return;
        }
        let conn = core.open(host, master, Hello::AgentLink);
        way.conn = Some(conn);
        way.told_to_wait = false;
        way.open = false;
        way.said = false;
        process.masters.insert(conn, master);
        self.later(core, CONNECT, Event::Impatient(conn));
    }

    /// The way to a master is closed, and tried again after a while.
    fn again(&mut self, core: &mut Core, conn: Conn, delay: Option<u64>) {
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(master) = process.masters.remove(&conn) else {
            return;
        };
        let way = &mut process.ways[master];
        let was_open = std::mem::take(&mut way.open);
        let session = way.session.take();
        way.conn = None;
        way.tries += 1;
        let tries = way.tries;
        let bound = match (was_open, delay) {
            (true, delay) => {
                way.backoff = FIRST_BACKOFF;
                delay.unwrap_or(FIRST_BACKOFF).max(FIRST_BACKOFF)
            }
            (false, _) => {
                way.backoff = (way.backoff * 2).min(LAST_BACKOFF);
                way.backoff
            }
        };
        way.told_to_wait = was_open && bound > FIRST_BACKOFF;
        let wait = core.random.between(bound / 2, bound);
        self.later(core, wait, Event::Try(master, tries));
        if let Some((link, _)) = session {
            self.session_ended(core, link);
        }
        if was_open {
            self.wake_others(core, master);
        }
    }

    fn session_ended(&mut self, core: &mut Core, link: LinkId) {
        if let Some(process) = &mut self.process {
            process.links.remove(&link);
            self.input(core, Input::LinkDown { link });
        }
    }

    /// The machine hears of a link once its master leads.
    fn session_begins(&mut self, core: &mut Core, master: usize, conn: Conn, term: u64) {
        let Some(process) = &mut self.process else {
            return;
        };
        process.made += 1;
        let link = LinkId(process.made);
        process.links.insert(link, conn);
        let older = process.ways[master].session.replace((link, term));
        if let Some((older, _)) = older {
            self.session_ended(core, older);
        }
        self.input(core, Input::LinkUp { link, term });
    }

    /// As a master of an older release, it leads, or it would have refused the link.
    pub(super) fn uninvited(&mut self, core: &mut Core, conn: Conn) {
        let Some(process) = &self.process else { return };
        if let Some(master) = process.masters.get(&conn).copied()
            && process.ways[master].open
            && !process.ways[master].said
        {
            self.session_begins(core, master, conn, 0);
        }
    }

    /// Another master may lead now.
    fn wake_others(&mut self, core: &mut Core, own: usize) {
        for master in (0..core.shape.masters).filter(|it| *it != own) {
            self.wake_way(core, master);
        }
    }

    fn wake_way(&mut self, core: &mut Core, master: usize) {
        let Some(way) = self.process.as_mut().map(|it| &mut it.ways[master]) else {
            return;
        };
        if way.conn.is_none() && !way.told_to_wait {
            way.tries += 1;
            let tries = way.tries;
            self.later(core, FIRST_BACKOFF / 4, Event::Try(master, tries));
        }
    }

    pub(super) fn close(&mut self, core: &mut Core, conn: Conn, after: u64) {
        core.send(conn, End::Server, Frame::Closed);
        self.again(core, conn, Some(after));
    }

    /// A quiet link is asked whether it still is one, and closed when nothing comes back.
    pub(super) fn keep_alive(&mut self, core: &mut Core, conn: Conn) {
        let Some(process) = &self.process else { return };
        let Some(master) = process.masters.get(&conn).copied() else {
            return;
        };
        if core.now - process.ways[master].heard_at >= 2 * KEEP_ALIVE {
            self.close(core, conn, 0);
            return;
        }
        core.send(conn, End::Server, Frame::Ping);
        self.later(core, KEEP_ALIVE, Event::KeepAlive(conn));
    }

    pub(super) fn impatient(&mut self, core: &mut Core, conn: Conn) {
        let waits = self.process.as_ref().is_some_and(|process| {
            process
                .masters
                .get(&conn)
                .is_some_and(|master| !process.ways[*master].open)
        });
        if waits {
            core.send(conn, End::Server, Frame::Closed);
            self.again(core, conn, None);
        }
    }

    pub(super) fn follow(&mut self, core: &mut Core, address: &str) {
        if let Some(master) = crate::world::master_at(address) {
            self.wake_way(core, master);
        }
    }

    /// A frame of a master.
    pub fn frame(&mut self, core: &mut Core, conn: Conn, frame: Frame) {
        core.net.read(conn, End::Client);
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(master) = process.masters.get(&conn).copied() else {
            return;
        };
        process.ways[master].heard_at = core.now;
        match frame {
            Frame::Accepted(_) => {
                self.later(core, KEEP_ALIVE, Event::KeepAlive(conn));
                let Some(process) = &mut self.process else {
                    return;
                };
                process.ways[master].open = true;
                process.ways[master].backoff = FIRST_BACKOFF;
                self.later(core, UNINVITED, Event::Uninvited(conn));
            }
            Frame::ToAgent(bytes) => match link::MasterMessage::decode(bytes) {
                Ok(message) => self.heard(core, master, conn, message),
                Err(error) => core.violate("wire", format!("frame of a master: {error}")),
            },
            Frame::Closed => self.again(core, conn, None),
            Frame::Open(_)
            | Frame::Ping
            | Frame::Pong
            | Frame::Refused(_)
            | Frame::FromAgent(_)
            | Frame::Call(_)
            | Frame::Event(_)
            | Frame::Kept(_)
            | Frame::Watched(_)
            | Frame::Answer(..) => {}
        }
    }

    /// Tells leaders of executors that have ended.
    pub(super) fn tell_executors(&mut self, core: &mut Core) {
        let Some(process) = &self.process else { return };
        let living = core.checkers.lives.executors_on(self.number);
        let expected = process.gate.machine().expected_containers();
        for (framework_id, executor_id) in self.executors.ended(&living, &expected) {
            for conn in process.links.values() {
                let exited = link::ExecutorExited {
                    framework_id: framework_id.clone(),
                    executor_id: executor_id.clone(),
                    status: 0,
                    container_id: String::new(),
                };
                let kind = Some(link::agent_message::Kind::ExecutorExited(exited));
                let message = link::AgentMessage { kind };
                let frame = Frame::FromAgent(message.encode_to_vec().into());
                core.send(*conn, End::Server, frame);
            }
        }
    }

    fn heard(&mut self, core: &mut Core, master: usize, conn: Conn, message: link::MasterMessage) {
        let Some(process) = &mut self.process else {
            return;
        };
        let way = &mut process.ways[master];
        way.said = true;
        if let Some(master_message::Kind::Leader(leader)) = &message.kind {
            let term = message.fence.as_ref().map_or(0, |it| it.term);
            match way.session {
                // What it had of this link is void.
                session if !leader.here => {
                    let ended = session.map(|it| it.0);
                    way.session = None;
                    if let Some(link) = ended {
                        self.session_ended(core, link);
                    }
                    self.follow(core, &leader.address);
                }
                Some((_, current)) if current == term => {}
                _ => self.session_begins(core, master, conn, term),
            }
        }
        if core.trace.is_read() {
            let text = format!("{:?}", message.kind);
            let text: String = text.chars().take(160).collect();
            note!(core, self.host(), "hears of master {master}: {text}");
        }
        let mut message = message;
        self.executors.hear(&mut message);
        let process = self.process.as_ref();
        if let Some((link, _)) = process.and_then(|it| it.ways[master].session) {
            let message = Box::new(message);
            self.input(core, Input::Master { link, message });
        }
    }
}
