//! One call to the state service after the other: where it goes, and when it is sent again, says the machine
//! that our library has, too.

use super::{Event, Me, leader};
use crate::{
    core::Core,
    network::{Conn, End, Frame, Hello, address, addresses, master_at},
};
use std::time::Duration;
use tepui_master_machine::{
    input::{StateRequest, WriteMark},
    output::StateAnswer,
};
use tepui_scheduler_machine::{
    Error, Instant,
    state::{Client, Input, Lost, Output, Request},
};

/// The masters have this long to answer.
const PATIENCE: Duration = Duration::from_secs(30);

/// What came of a call.
pub(super) type Answer = Result<StateAnswer, Error>;

pub(super) struct Caller {
    client: Client,
    /// Who it authenticates as.
    account: &'static str,
    calling: Option<Calling>,
}

struct Calling {
    request: Request,
    what: StateRequest,
    // The connection, and the way to the master that it is.
    conn: Option<(Conn, u64)>,
}

impl Caller {
    /// Asks `first` first.
    pub fn new(core: &Core, first: usize, seed: u64, account: &'static str) -> Option<Caller> {
        let client = Client::new(&addresses(core.shape.masters, first), seed);
        Some(Caller {
            client: client.ok()?,
            account,
            calling: None,
        })
    }

    /// Makes a call. The one before has its answer.
    pub fn ask(&mut self, core: &mut Core, me: Me, what: StateRequest) -> Option<Answer> {
        let until = Instant(core.now) + PATIENCE;
        let request = match what {
            StateRequest::Commit { .. } => self.client.write(until),
            _ => self.client.read(until),
        };
        self.calling = Some(Calling {
            request,
            what,
            conn: None,
        });
        self.step(core, me, Input::Due)
    }

    /// Its pause is over.
    pub fn again(&mut self, core: &mut Core, me: Me) -> Option<Answer> {
        self.step(core, me, Input::Due)
    }

    fn step(&mut self, core: &mut Core, me: Me, input: Input) -> Option<Answer> {
        let calling = self.calling.as_mut().filter(|it| it.conn.is_none())?;
        let now = Instant(core.now);
        match self.client.step(now, &mut calling.request, input) {
            Output::Send(send) => {
                let mark = send.mark.map(|it| WriteMark {
                    id: it.id,
                    repeated: it.repeated,
                    seen_revision: it.seen_revision,
                });
                let hello = Hello::State {
                    account: self.account,
                    request: Box::new(marked(&calling.what, mark)),
                };
                let conn = core.open(me.host(), master_at(&send.master), hello);
                calling.conn = Some((conn, send.way));
                let event = leader::Event::Impatient(conn);
                let patience = (send.until - now).as_nanos() as u64;
                me.later(core, patience, Event::Reign(event));
                None
            }
            Output::Wait(due) => {
                let event = Event::Reign(leader::Event::Again);
                me.later(core, due.0 - core.now, event);
                None
            }
            // It may have taken effect.
            Output::Over(error) => {
                self.calling = None;
                Some(Err(error))
            }
        }
    }

    /// The way to the master that the call waits for on this connection.
    fn way(&self, conn: Conn) -> Option<u64> {
        let (waits, way) = self.calling.as_ref()?.conn?;
        (waits == conn).then_some(way)
    }

    /// Whether the call waits for something on this connection.
    pub fn waits_for(&self, conn: Conn) -> bool {
        self.way(conn).is_some()
    }

    /// A master had its time.
    pub fn impatient(&mut self, core: &mut Core, me: Me, conn: Conn) -> Option<Answer> {
        let way = self.way(conn)?;
        core.send(conn, End::Server, Frame::Closed);
        self.lost(core, me, way, "the master did not answer")
    }

    fn lost(&mut self, core: &mut Core, me: Me, way: u64, problem: &str) -> Option<Answer> {
        let lost = Lost {
            problem: problem.to_owned(),
            asked: true,
            dead: true,
        };
        self.elsewhere(core, me, Input::Lost(way, lost))
    }

    fn elsewhere(&mut self, core: &mut Core, me: Me, input: Input) -> Option<Answer> {
        self.calling.as_mut()?.conn = None;
        self.step(core, me, input)
    }

    /// A frame of a master on the connection that is waited for.
    pub fn frame(&mut self, core: &mut Core, me: Me, conn: Conn, frame: Frame) -> Option<Answer> {
        core.net.read(conn, End::Client);
        let way = self.way(conn)?;
        match frame {
            Frame::Kept(answer) => {
                if let StateAnswer::Written { revision }
                | StateAnswer::Conflict { revision, .. }
                | StateAnswer::Variables { revision, .. } = &*answer
                {
                    self.client.saw(*revision);
                }
                self.calling = None;
                Some(Ok(*answer))
            }
            Frame::Refused(Some(leader)) => {
                self.elsewhere(core, me, Input::NotLeader(way, address(leader)))
            }
            Frame::Refused(None) => self.lost(core, me, way, "no master leads"),
            Frame::Closed => self.lost(core, me, way, "the connection is closed"),
            _ => None,
        }
    }
}

/// A request as it leaves.
fn marked(what: &StateRequest, mark: Option<WriteMark>) -> StateRequest {
    let mut what = what.clone();
    if let StateRequest::Commit { mark: place, .. } = &mut what {
        *place = mark.unwrap_or_default();
    }
    what
}
