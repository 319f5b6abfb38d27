//! Clients of the state service: variables with compare-and-swap, leases, elections and a watch.
//!
//! All of them share one account, so that they meet. One call after the other, each on a
//! connection of its own; where it goes, and when and under which mark it is sent again, says the
//! machine that our library has, too.

use crate::{
    checkers::registers::{Ask, Made, Said},
    clock::{MILLI, SECOND},
    core::{Core, Event as WorldEvent},
    network::{Conn, End, Frame, Hello, Host, address, addresses, master_at},
    random::Random,
    trace::note,
};
use bytes::Bytes;
use std::{collections::BTreeMap, time::Duration};
use tepui_master_machine::{
    input::{Condition, StateRequest, Write, WriteMark},
    output::{StateAnswer, StateEvent, StateRefusal},
};
use tepui_scheduler_machine::{
    Error, Instant,
    state::{Act, Client, Happened, Input, Lease, Lost, Output, Request, after},
};

/// Who they authenticate as.
pub const ACCOUNT: &str = "keepers";
/// Variables that they meet at.
const NAMES: u64 = 4;
/// Whoever sets this one leads.
const SEAT: &str = "seat";
/// A master has this long to take a watch.
const PATIENCE: u64 = 3 * SECOND;
/// Between two questions whether a watch is still there.
const KEEP_ALIVE: u64 = 5 * SECOND;

/// What a client waits for.
#[derive(Debug)]
pub enum Event {
    /// Its next call.
    Next,
    /// The same call elsewhere, or again.
    Again,
    /// What it waits for on this connection has had its time.
    Impatient(Conn),
    /// It begins to watch, of this try.
    Watch(u64),
    /// Is the other end of this watch still there?
    KeepAlive(Conn),
}

impl Event {
    /// For the trace.
    pub fn kind(&self) -> u64 {
        match self {
            Event::Next => 1,
            Event::Again => 2,
            Event::Impatient(conn) => 3 ^ conn.0 << 4,
            Event::Watch(number) => 4 ^ number << 4,
            Event::KeepAlive(conn) => 5 ^ conn.0 << 4,
        }
    }
}

#[derive(Debug)]
struct Calling {
    number: usize,
    asked: Instant,
    request: Request,
    // The connection, and the way to the master that it is.
    conn: Option<(Conn, u64)>,
    // For an election, and not for itself.
    stands: bool,
}

/// What came of a call.
type Outcome = Result<Said, Error>;

/// A client.
#[derive(Debug)]
pub struct Keeper {
    number: usize,
    random: Random,
    client: Client,
    calling: Option<Calling>,
    // Whom it watches.
    target: usize,
    // The newest version of each variable that it saw.
    versions: BTreeMap<String, u64>,
    lease: u64,
    // What it does next to lead.
    act: Act<Lease>,
    made: u64,
    watch: Option<Conn>,
    watches: u64,
    watched: u64,
    heard_at: u64,
    /// What it knows by watching.
    pub mirror: BTreeMap<String, u64>,
}

/// A client that has not asked anything yet, and asks any master first: clients do not agree on who
/// leads.
fn client(random: &mut Random, masters: usize) -> Client {
    let first = random.index(masters);
    Client::new(&addresses(masters, first), random.next()).expect("addresses of masters")
}

impl Keeper {
    /// A client that was never there.
    pub fn new(core: &Core, number: usize) -> Keeper {
        let mut random = Random::new(core.shape.seed, &format!("keeper {number}"));
        Keeper {
            number,
            client: client(&mut random, core.shape.masters),
            random,
            calling: None,
            target: 0,
            versions: BTreeMap::new(),
            lease: 0,
            act: Act::Watch,
            made: 0,
            watch: None,
            watches: 0,
            watched: 0,
            heard_at: 0,
            mirror: BTreeMap::new(),
        }
    }

    fn host(&self) -> Host {
        Host::Keeper(self.number)
    }

    fn later(&self, core: &mut Core, delay: u64, event: Event) {
        core.after(delay, WorldEvent::Keeper(self.number, event));
    }

    /// It begins in a while.
    pub fn start_after(&mut self, core: &mut Core, delay: u64) {
        self.later(core, delay, Event::Next);
        self.later(core, delay, Event::Watch(0));
    }

    /// Whether it waits for an answer.
    pub fn is_calling(&self) -> bool {
        self.calling.is_some()
    }

    /// Whether it watches.
    pub fn is_watching(&self) -> bool {
        self.watch.is_some() && self.watched > 0
    }

    /// Something that it waited for.
    pub fn handle(&mut self, core: &mut Core, event: Event) {
        match event {
            Event::Next => self.next(core),
            Event::Again => self.step(core, Input::Due),
            Event::Impatient(conn) => {
                if let Some(way) = self.way(conn) {
                    core.send(conn, End::Server, Frame::Closed);
                    self.lost(core, way, "the master did not answer");
                } else if self.watch == Some(conn) && self.watched == 0 {
                    core.send(conn, End::Server, Frame::Closed);
                    self.watch_again(core);
                }
            }
            Event::KeepAlive(conn) => {
                if self.watch != Some(conn) {
                    return;
                }
                if core.now - self.heard_at >= 2 * KEEP_ALIVE {
                    core.send(conn, End::Server, Frame::Closed);
                    self.watch_again(core);
                    return;
                }
                core.send(conn, End::Server, Frame::Ping);
                self.later(core, KEEP_ALIVE, Event::KeepAlive(conn));
            }
            Event::Watch(number) => {
                if self.watches == number && self.watch.is_none() {
                    let hello = Hello::Watch;
                    let conn = core.open(self.host(), self.target, hello);
                    self.watch = Some(conn);
                    self.watched = 0;
                    self.heard_at = core.now;
                    self.later(core, KEEP_ALIVE, Event::KeepAlive(conn));
                    self.later(core, PATIENCE, Event::Impatient(conn));
                }
            }
        }
    }

    fn watch_again(&mut self, core: &mut Core) {
        self.watch = None;
        self.watches += 1;
        let number = self.watches;
        self.target = (self.target + 1) % core.shape.masters;
        let wait = self.random.between(50 * MILLI, SECOND / 2);
        self.later(core, wait, Event::Watch(number));
    }

    // ------------------------------------------------------------ calls

    /// Of one variable mostly, of several now and then.
    fn draw_commit(&mut self) -> Ask {
        let first = self.random.below(NAMES);
        let name = |index| format!("x{}", (first + index) % NAMES);
        let (written, expected) = match self.random.chance(300) {
            true => (1 + self.random.below(NAMES), self.random.below(NAMES)),
            false => (1, u64::from(self.random.chance(667))),
        };
        let known = |index| {
            let name = name(index);
            let version = self.versions.get(&name).copied();
            (name, version.unwrap_or(0))
        };
        let conditions = (0..expected).map(known).collect();
        let mut writes = Vec::new();
        for index in 0..written {
            let made = match self.random.chance(200) {
                true => Made::Nothing,
                false => {
                    self.made += 1;
                    Made::Value {
                        value: (self.number as u64 + 1) << 32 | self.made,
                        lease: match self.random.chance(300) {
                            true => self.lease,
                            false => 0,
                        },
                    }
                }
            };
            writes.push((name(index), made));
        }
        Ask::Commit { conditions, writes }
    }

    fn draw(&mut self) -> Ask {
        let get = Ask::Get {
            name: format!("x{}", self.random.below(NAMES)),
        };
        match self.random.below(12) {
            0..=3 => get,
            4..=8 => self.draw_commit(),
            9 if self.lease == 0 || self.random.chance(200) => Ask::Grant {
                ttl: self.random.between(2 * SECOND, 8 * SECOND),
            },
            9 | 10 if self.lease != 0 => Ask::Renew { lease: self.lease },
            11 if self.lease != 0 && self.random.chance(300) => Ask::Revoke {
                lease: std::mem::take(&mut self.lease),
            },
            _ => get,
        }
    }

    fn next(&mut self, core: &mut Core) {
        let wait = self.random.between(50 * MILLI, SECOND / 2);
        self.later(core, wait, Event::Next);
        if self.calling.is_some() || core.quiet {
            return;
        }
        if self.random.chance(250) {
            self.client = client(&mut self.random, core.shape.masters);
        }
        let stands = self.stand(core);
        let is_for_election = stands.is_some();
        let ask = stands.unwrap_or_else(|| self.draw());
        note!(core, self.host(), "asks for {ask:?}");
        let now = Instant(core.now);
        let until = now + Duration::from_nanos(self.random.between(SECOND, 30 * SECOND));
        let request = match ask {
            Ask::Get { .. } | Ask::Renew { .. } => self.client.read(until),
            Ask::Commit { .. } | Ask::Grant { .. } | Ask::Revoke { .. } => self.client.write(until),
        };
        self.calling = Some(Calling {
            number: core.checkers.registers.ask(core.now, ask),
            asked: now,
            request,
            conn: None,
            stands: is_for_election,
        });
        self.step(core, Input::Due);
    }

    /// Does for its call what the machine says.
    fn step(&mut self, core: &mut Core, input: Input) {
        let Some(calling) = self.calling.as_mut().filter(|it| it.conn.is_none()) else {
            return;
        };
        let now = Instant(core.now);
        match self.client.step(now, &mut calling.request, input) {
            Output::Send(send) => {
                let Some(ask) = core.checkers.registers.asked(calling.number).cloned() else {
                    return;
                };
                let mark = send.mark.map(|it| WriteMark {
                    id: it.id,
                    repeated: it.repeated,
                    seen_revision: it.seen_revision,
                });
                let hello = Hello::State {
                    account: ACCOUNT,
                    request: Box::new(request(ask, mark.unwrap_or_default())),
                };
                let conn = core.open(Host::Keeper(self.number), master_at(&send.master), hello);
                calling.conn = Some((conn, send.way));
                let patience = (send.until - now).as_nanos() as u64;
                self.later(core, patience, Event::Impatient(conn));
            }
            Output::Wait(due) => self.later(core, due.0 - core.now, Event::Again),
            // It may have taken effect.
            Output::Over(error) => self.over(core, Err(error)),
        }
    }

    /// The way to the master that a call waits for on this connection.
    fn way(&self, conn: Conn) -> Option<u64> {
        let (waits, way) = self.calling.as_ref()?.conn?;
        (waits == conn).then_some(way)
    }

    fn lost(&mut self, core: &mut Core, way: u64, problem: &str) {
        if let Some(calling) = &mut self.calling {
            calling.conn = None;
        }
        let lost = Lost {
            problem: problem.to_owned(),
            asked: true,
            dead: true,
        };
        self.step(core, Input::Lost(way, lost));
    }

    fn answered(&mut self, core: &mut Core, answer: StateAnswer) {
        let pair = |it: &tepui_model::log::Variable| (it.version, value_of(&it.value));
        let said = match &answer {
            StateAnswer::Variable { variable, revision } => Said::Found {
                variable: variable.as_deref().map(pair),
                revision: *revision,
            },
            StateAnswer::Written { revision } => Said::Written {
                revision: *revision,
            },
            StateAnswer::Conflict { found, revision } => {
                let found = found.iter();
                let found = found.map(|(name, it)| (name.to_string(), it.as_deref().map(pair)));
                Said::Conflict {
                    found: found.collect(),
                    revision: *revision,
                }
            }
            StateAnswer::Renewed { revision, .. } => Said::Renewed {
                revision: *revision,
            },
            StateAnswer::Refused {
                why: StateRefusal::Unknown,
                message,
            } => return self.over(core, Err(Error::Unknown(message.clone()))),
            StateAnswer::Refused { .. } | StateAnswer::Variables { .. } => Said::Refused,
        };
        self.over(core, Ok(said));
    }

    /// A call has its answer, or will never have one.
    fn over(&mut self, core: &mut Core, outcome: Outcome) {
        let Some(calling) = self.calling.take() else {
            return;
        };
        note!(core, self.host(), "is told {outcome:?}");
        let ask = core.checkers.registers.asked(calling.number).cloned();
        if let Ok(said) = &outcome {
            if let Said::Found { revision, .. }
            | Said::Written { revision }
            | Said::Conflict { revision, .. }
            | Said::Renewed { revision } = said
            {
                self.client.saw(*revision);
            }
            self.learn(ask.as_ref().filter(|_| !calling.stands), said);
            let said = said.clone();
            core.checkers.registers.said(core.now, calling.number, said);
        }
        if let Some(ask) = ask.filter(|_| calling.stands) {
            self.stood(core, &ask, calling.asked, outcome);
        }
    }

    // ------------------------------------------------------------ elections

    /// What is to be asked next to lead, or to go on leading.
    fn stand(&mut self, core: &mut Core) -> Option<Ask> {
        let now = Instant(core.now);
        match &self.act {
            Act::Watch if self.is_watching() && !self.mirror.contains_key(SEAT) => {
                self.act = after(Happened::Absent(Ok(())));
                self.stand(core)
            }
            Act::Grant => Some(Ask::Grant {
                ttl: self.random.between(2 * SECOND, 8 * SECOND),
            }),
            Act::Propose(lease) => {
                self.made += 1;
                let made = Made::Value {
                    value: (self.number as u64 + 1) << 32 | self.made,
                    lease: lease.id(),
                };
                Some(Ask::Commit {
                    conditions: vec![(SEAT.to_owned(), 0)],
                    writes: vec![(SEAT.to_owned(), made)],
                })
            }
            Act::Withdraw(lease) => Some(Ask::Revoke { lease: lease.id() }),
            Act::Lead(lease, _) => {
                if !lease.is_held(now) {
                    self.act = Act::Watch;
                    return None;
                }
                let lease = *lease;
                if self.random.chance(50) {
                    // It makes way, and does not lead from here on.
                    core.checkers.leaders.resigned(self.number);
                    self.act = Act::Withdraw(lease);
                    return self.stand(core);
                }
                let is_due = lease.renew_at().is_some_and(|it| it <= now);
                is_due.then(|| Ask::Renew { lease: lease.id() })
            }
            Act::Watch | Act::Fail(_) => None,
        }
    }

    /// What came of that.
    fn stood(&mut self, core: &mut Core, ask: &Ask, asked: Instant, outcome: Outcome) {
        let now = Instant(core.now);
        let gone = || Error::Rejected {
            status: 404,
            message: String::new(),
        };
        let outcome = match outcome {
            Ok(Said::Refused) => Err(gone()),
            outcome => outcome,
        };
        let happened = match (std::mem::replace(&mut self.act, Act::Watch), ask) {
            (Act::Grant, Ask::Grant { ttl }) => Happened::Granted(outcome.map(|said| {
                let id = match said {
                    Said::Written { revision } => revision,
                    _ => 0,
                };
                Lease::granted(id, Duration::from_nanos(*ttl), asked)
            })),
            (Act::Propose(lease), _) => Happened::Proposed {
                lease,
                is_held: lease.is_held(now),
                version: outcome.map(|said| match said {
                    Said::Written { revision } => Some(revision),
                    _ => None,
                }),
            },
            (Act::Withdraw(_), _) => Happened::Withdrawn(outcome.map(|_| ())),
            (Act::Lead(mut lease, token), _) => {
                lease.renewed(now, asked, &outcome.map(|_| ()));
                self.lead(core, lease, token);
                return;
            }
            (act, _) => {
                self.act = act;
                return;
            }
        };
        match after(happened) {
            Act::Lead(lease, token) => self.lead(core, lease, token),
            act => self.act = act,
        }
    }

    fn lead(&mut self, core: &mut Core, lease: Lease, token: u64) {
        let until = lease.held_until().0;
        let leaders = &mut core.checkers.leaders;
        let verdict = leaders.leads(core.now, self.number, token, until);
        core.judge("registers", verdict);
        self.act = Act::Lead(lease, token);
    }

    fn learn(&mut self, ask: Option<&Ask>, said: &Said) {
        match (ask, said) {
            (Some(Ask::Get { name }), Said::Found { variable, .. }) => {
                let version = variable.map_or(0, |it| it.0);
                self.versions.insert(name.clone(), version);
            }
            (_, Said::Conflict { found, .. }) => {
                for (name, variable) in found {
                    let version = variable.map_or(0, |it| it.0);
                    self.versions.insert(name.clone(), version);
                }
            }
            (Some(Ask::Commit { writes, .. }), Said::Written { revision }) => {
                for (name, made) in writes {
                    let version = match made {
                        Made::Value { .. } => *revision,
                        Made::Nothing => 0,
                    };
                    self.versions.insert(name.clone(), version);
                }
            }
            (Some(Ask::Grant { .. }), Said::Written { revision }) => self.lease = *revision,
            (Some(Ask::Renew { .. }), Said::Refused) => self.lease = 0,
            _ => {}
        }
    }

    // ------------------------------------------------------------ frames

    /// A frame of a master.
    pub fn frame(&mut self, core: &mut Core, conn: Conn, frame: Frame) {
        core.net.read(conn, End::Client);
        if self.watch == Some(conn) {
            self.heard_at = core.now;
            match frame {
                Frame::Watched(event) => self.watched(core, *event),
                Frame::Refused(_) | Frame::Closed => self.watch_again(core),
                _ => {}
            }
            return;
        }
        let Some(way) = self.way(conn) else {
            return;
        };
        match frame {
            Frame::Kept(answer) => self.answered(core, *answer),
            Frame::Refused(Some(leader)) => {
                if let Some(calling) = &mut self.calling {
                    calling.conn = None;
                }
                self.step(core, Input::NotLeader(way, address(leader)));
            }
            Frame::Refused(None) => self.lost(core, way, "no master leads"),
            Frame::Closed => self.lost(core, way, "the connection is closed"),
            _ => {}
        }
    }

    /// What is watched comes in order, each change once.
    fn watched(&mut self, core: &mut Core, event: StateEvent) {
        let (at, is_first) = match &event {
            StateEvent::Snapshot { revision, .. } => (*revision, true),
            StateEvent::Change { revision, .. } => (*revision, false),
        };
        // The snapshot of an account that is empty is as of 0.
        if is_first != (self.watched == 0) || !is_first && at < self.watched {
            let text = format!(
                "keeper {} watches, is at {} and is told {event:?}",
                self.number,
                self.watched.saturating_sub(1)
            );
            core.violate("registers", text);
        }
        self.watched = at + 1;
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

fn value_of(bytes: &Bytes) -> u64 {
    <[u8; 8]>::try_from(bytes.as_ref()).map_or(0, u64::from_be_bytes)
}

fn request(ask: Ask, mark: WriteMark) -> StateRequest {
    match ask {
        Ask::Get { name } => StateRequest::Get { name: name.into() },
        Ask::Commit { conditions, writes } => StateRequest::Commit {
            conditions: conditions
                .into_iter()
                .map(|(name, version)| Condition {
                    name: name.into(),
                    version,
                })
                .collect(),
            writes: writes
                .into_iter()
                .map(|(name, made)| match made {
                    Made::Value { value, lease } => Write::Set {
                        name: name.into(),
                        value: Bytes::copy_from_slice(&value.to_be_bytes()),
                        lease_id: lease,
                    },
                    Made::Nothing => Write::Expunge { name: name.into() },
                })
                .collect(),
            mark,
        },
        Ask::Grant { ttl } => StateRequest::GrantLease {
            ttl: core::time::Duration::from_nanos(ttl),
            mark,
        },
        Ask::Renew { lease } => StateRequest::RenewLease { lease_id: lease },
        Ask::Revoke { lease } => StateRequest::RevokeLease {
            lease_id: lease,
            mark,
        },
    }
}
