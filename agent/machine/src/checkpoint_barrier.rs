//! The gate between the machine and the world: nothing leaves before the disk has what it rests
//! on.
//!
//! Whoever runs an agent hands every input to the gate, lets out what an [`Output`] holds, and
//! does with the disk what its [`Order`] says, one after the other; what became of an order is the
//! next input. On a full disk a reserve is given up for the refusals of tasks and the updates of
//! those that run. When that is used up, too, everything is held and tried again, but for answers
//! to pings, which promise nothing.

use crate::{
    input::{self, LinkId},
    machine::Machine,
    output::{self, ContainerCommand, Leave, ToExecutor, VolumeCommand},
};
use core::time::Duration;
use std::sync::Arc;
use tepui_model::{
    link,
    link::agent_message::Kind,
    time::{Instant, WallTime},
};

/// How long records that nobody waits for are held for others, to share their sync.
const COMPANY: Duration = Duration::from_millis(20);

/// Between two tries of what the disk has refused.
const RETRY: Duration = Duration::from_secs(1);

/// What the gate is told.
#[derive(Clone, Debug)]
pub enum Input {
    /// Something for the machine. What it answers is held.
    Machine(input::Input),
    /// Nothing else waits: what is held is written, and what is due is tried again.
    Flush,
    /// As that, and no more will come: nothing is held for the sake of a shared sync.
    LastFlush,
    /// The disk has obeyed the last order.
    Done {
        /// The log has grown so much that it should be written anew.
        long: bool,
    },
    /// The disk has refused the last order: nothing of it counts.
    Refused,
}

/// What is to be done now, in the order of the fields.
#[must_use]
#[derive(Debug, Default)]
pub struct Output {
    /// What it rests on is durable: it may leave.
    pub leave: Leave,
    /// For the disk. The next one comes when this one is done or refused.
    pub order: Option<Order>,
}

/// An order for the disk.
#[derive(Clone, Debug)]
pub enum Order {
    /// Obey the commands about volumes, then append the records, all of them or none.
    Write {
        /// In order. They are never refused, and not repeated with the records.
        volumes: Vec<VolumeCommand>,
        /// In order; durable when this is done.
        records: Arc<Vec<link::Record>>,
    },
    /// Give the reserve up, so that the last words have room.
    Release,
    /// Keep a reserve again.
    Reserve,
    /// Write the log anew with these records alone; refused, the old one stands.
    Rewrite(Vec<link::Record>),
}

/// What the disk is busy with.
#[derive(Debug)]
enum Asked {
    Write(Arc<Vec<link::Record>>, Leave),
    Release,
    Reserve,
    Rewrite,
}

/// A machine with its gate; see the module's documentation.
#[derive(Debug)]
pub struct Gate {
    machine: Machine,
    /// What the disk was not asked to take yet, or has refused.
    held: output::Output,
    /// Until when what is held can wait for more, while nobody waits for any of it.
    quiet_until: Option<Instant>,
    /// Records that may be held before inputs have to wait.
    room: usize,
    asked: Option<Asked>,
    /// When the disk refused records, though the reserve was given up.
    refused: Option<Instant>,
    reserve: Reserve,
    long: bool,
}

/// Room for the last words on a full disk.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Reserve {
    Kept,
    /// There is none, and it was asked for last at this time.
    Gone(Option<Instant>),
}

impl Gate {
    /// The gate of a machine that was just born and has said this. If there are records, the log
    /// has to be written anew with them alone before anything else happens: what was forgotten at
    /// birth must not come back with the records before.
    #[must_use = "the records come first"]
    pub fn new(machine: Machine, birth: output::Output, room: usize) -> (Gate, Vec<link::Record>) {
        let anew = match birth.records.is_empty() {
            true => Vec::new(),
            false => machine.snapshot(),
        };
        let held = output::Output {
            records: Vec::new(),
            ..birth
        };
        let gate = Gate {
            machine,
            held,
            quiet_until: None,
            room,
            asked: None,
            refused: None,
            reserve: Reserve::Gone(None),
            long: false,
        };
        (gate, anew)
    }

    /// The machine, to be looked at.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Too much is held already: inputs for the machine have to wait, but for ticks.
    pub fn is_full(&self) -> bool {
        self.held.records.len() >= self.room
    }

    /// When to step with [`input::Input::Tick`] and [`Input::Flush`] at the latest.
    pub fn next_deadline(&self) -> Option<Instant> {
        let machine = self.machine.next_deadline().filter(|_| !self.is_full());
        let tried = match (self.refused, self.reserve) {
            (None, Reserve::Gone(tried)) => tried,
            (refused, _) => refused,
        };
        let again = tried.filter(|_| self.asked.is_none()).map(|it| it + RETRY);
        machine
            .into_iter()
            .chain(again)
            .chain(self.quiet_until)
            .min()
    }

    /// Takes one input.
    pub fn step(&mut self, now: Instant, wall: WallTime, input: Input) -> Output {
        let mut leave = Leave::default();
        match input {
            Input::Machine(input) => {
                leave.send = self.hear(now, wall, input);
                // Others may wait, and one sync is enough for all.
                return Output { leave, order: None };
            }
            Input::Flush if self.has_time(now) => return Output::default(),
            Input::Flush | Input::LastFlush => {}
            Input::Done { long } => leave = self.done(now, wall, long),
            Input::Refused => self.refused(now, wall),
        }
        let order = self.next_order(now, &mut leave);
        Output { leave, order }
    }

    /// Steps the machine and holds what it says. Returns what need not wait for a disk that
    /// refuses.
    fn hear(
        &mut self,
        now: Instant,
        wall: WallTime,
        input: input::Input,
    ) -> Vec<(LinkId, link::AgentMessage)> {
        let mut said = self.machine.step(now, wall, input);
        let mut pongs = Vec::new();
        if self.refused.is_some() {
            let mut send = std::mem::take(&mut said.leave.send);
            // They may be lost, and nobody knows how long this takes.
            send.retain(|(_, it)| !matches!(it.kind, Some(Kind::ExecutorMessage(_))));
            let is_message =
                |it: &ToExecutor| matches!(it, ToExecutor::Event(it) if it.message.is_some());
            said.leave.executors.retain(|(_, it)| !is_message(it));
            (pongs, said.leave.send) = send.into_iter().partition(is_pong);
        }
        self.hold(now, said);
        pongs
    }

    fn hold(&mut self, now: Instant, said: output::Output) {
        let until = is_quiet(&said).then(|| now + COMPANY);
        self.quiet_until = match self.held.is_empty() {
            true => until.filter(|_| !said.records.is_empty()),
            false => self
                .quiet_until
                .zip(until)
                .map(|(before, now)| before.min(now)),
        };
        self.held.append(said);
    }

    /// Whether what is held can wait for more.
    fn has_time(&self, now: Instant) -> bool {
        self.asked.is_none() && self.quiet_until.is_some_and(|it| now < it)
    }

    /// The disk has obeyed. Returns what has waited for that.
    fn done(&mut self, now: Instant, wall: WallTime, long: bool) -> Leave {
        match self.asked.take() {
            Some(Asked::Write(_, leave)) => {
                // One that was just written anew gets no shorter.
                self.long |= long;
                self.refused = None;
                return leave;
            }
            Some(Asked::Release) => self.released(now, wall),
            Some(Asked::Reserve) => {
                self.reserve = Reserve::Kept;
                self.tell_machine(now, wall, true);
            }
            Some(Asked::Rewrite) | None => {}
        }
        Leave::default()
    }

    fn refused(&mut self, now: Instant, wall: WallTime) {
        match self.asked.take() {
            Some(Asked::Write(records, leave)) => {
                let later = std::mem::take(&mut self.held);
                self.held.records = Arc::unwrap_or_clone(records);
                self.held.leave = leave;
                self.held.append(later);
                self.quiet_until = None;
                self.refused = Some(now);
            }
            // Whatever is left of it, it is none.
            Some(Asked::Release) => self.released(now, wall),
            Some(Asked::Reserve) => {
                self.reserve = Reserve::Gone(Some(now));
                self.tell_machine(now, wall, false);
            }
            // It is asked for again when the log has grown on.
            Some(Asked::Rewrite) | None => {}
        }
    }

    /// There is room for the last words: they are tried at once.
    fn released(&mut self, now: Instant, wall: WallTime) {
        self.refused = None;
        self.reserve = Reserve::Gone(Some(now));
        self.tell_machine(now, wall, false);
    }

    /// The machine takes no tasks while there is no reserve.
    fn tell_machine(&mut self, now: Instant, wall: WallTime, writable: bool) {
        if self.machine.writable != writable {
            let told = input::Input::Disk { writable };
            self.held.append(self.machine.step(now, wall, told));
        }
    }

    /// What the disk is asked for next. What needs nothing of it leaves.
    fn next_order(&mut self, now: Instant, leave: &mut Leave) -> Option<Order> {
        let due = |tried: Option<Instant>| tried.is_none_or(|it| it + RETRY <= now);
        if self.asked.is_some() {
            return None;
        }
        let (asked, order) = if self.refused.is_some() && self.reserve == Reserve::Kept {
            (Asked::Release, Order::Release)
        } else if !due(self.refused) {
            return None;
        } else if !self.held.records.is_empty() || !self.held.volumes.is_empty() {
            let held = std::mem::take(&mut self.held);
            self.quiet_until = None;
            let (volumes, records) = (held.volumes, Arc::new(held.records));
            let asked = Asked::Write(records.clone(), held.leave);
            (asked, Order::Write { volumes, records })
        } else {
            leave.append(std::mem::take(&mut self.held.leave));
            match self.reserve {
                Reserve::Gone(tried) if due(tried) => (Asked::Reserve, Order::Reserve),
                // Nothing is held: what the machine knows is what the log says.
                _ if std::mem::take(&mut self.long) => {
                    (Asked::Rewrite, Order::Rewrite(self.machine.snapshot()))
                }
                _ => return None,
            }
        };
        self.asked = Some(asked);
        Some(order)
    }
}

/// Whether nobody waits for what a step has said: that an update was acknowledged is of use to the next agent alone,
/// and what is left of a container has time.
fn is_quiet(said: &output::Output) -> bool {
    let is_note = |it: &link::Record| {
        use link::record::Kind::{ForgetFramework, ForgetTask, PopUpdate};
        matches!(
            it.kind,
            Some(PopUpdate(_) | ForgetTask(_) | ForgetFramework(_))
        )
    };
    let is_removal = |it: &ContainerCommand| matches!(it, ContainerCommand::Remove { .. });
    let leave = &said.leave;
    said.records.iter().all(is_note)
        && said.volumes.is_empty()
        && leave.send.is_empty()
        && leave.executors.is_empty()
        && leave.containers.iter().all(is_removal)
        && leave.process.is_empty()
}

fn is_pong((_, message): &(LinkId, link::AgentMessage)) -> bool {
    matches!(message.kind, Some(Kind::Pong(_)))
}
