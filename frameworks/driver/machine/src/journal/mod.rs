//! The order of storing and speaking.
//!
//! Whoever runs a scheduler hands every input to its journal, stores what an [`Outcome`] says, and then
//! says the rest. What comes of the storing is the next thing that the journal hears:
//!
//! ```text
//!  input ──▶ step ──▶ Outcome ──store──▶ the state service ──▶ stored ──▶ Outcome ──say──▶ masters, clients
//! ```
//!
//! While a commit is under way the machine works on; what it writes meanwhile goes into the next one, so
//! that many steps cost no more than a few. Steps are never divided: a step that no commit can hold is
//! written down first and then done (`redo`).
//!
//! Before that it is looked at: what the masters would refuse is not begun. The machine has done it already, so it is
//! thrown away when all before it is stored ([`Spoilt`]), and who asked for it hears why.
//!
//! When a commit is refused, somebody else leads: the journal is dropped, and nobody has heard of
//! anything that was not stored.

mod batch;
mod redo;

use crate::{BadRow, Input, Moment, Output, Row, Scheduler, Ticket, Unfit, Write, storage_quota::fit};
use batch::Batch;
pub(crate) use batch::parts;
use std::{collections::VecDeque, time::Duration};
use tepui_model::{
    truncate::{MAX_MESSAGE, cut},
    time::Instant,
    wire::{TaskState, scheduler::Call},
};
use tepui_scheduler_machine::call;

/// Steps that may wait for their rows to be stored before others are better not begun.
const STEPS: usize = 1024;
/// From the beginning of one commit to that of the next, when nobody waits for it.
const COMPANY: Duration = Duration::from_millis(10);

/// A scheduler's machine, and what it has decided and not said yet.
#[derive(Debug)]
pub struct Journal<S: Scheduler> {
    machine: S,
    storing: Storing<S>,
    /// Steps that are not being stored yet: as many together as a commit holds.
    waiting: VecDeque<Batch<S>>,
    steps: usize,
    /// What nobody waits for is not stored before.
    rests_until: Instant,
    spoilt: Option<Spoilt>,
}

/// A client has asked for something that cannot be stored: the machine believes what never was, and another one has
/// to be born.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Spoilt {
    /// Who has asked.
    pub ticket: Ticket,
    /// What he is to hear.
    pub unfit: Unfit,
}

/// Commits that are made one after the other.
#[derive(Debug)]
struct Storing<S: Scheduler> {
    /// The first one is under way, and was handed out.
    commits: VecDeque<Vec<Write>>,
    /// What may be said when so many of them are left.
    said: Option<(usize, Said<S>)>,
}

/// What is to be done now.
#[derive(Debug)]
#[must_use]
pub struct Outcome<S: Scheduler> {
    /// To be stored in one commit, on the condition that this leadership is still the last one. The next
    /// one comes after [`Journal::stored`].
    pub store: Option<Vec<Write>>,
    /// It rests on nothing that is not stored.
    pub say: Said<S>,
    /// Nothing comes after this: nothing is under way, and the journal is to be dropped.
    pub spoilt: Option<Spoilt>,
    /// Rows of what nobody has asked for, and could not refuse: they are not stored.
    pub left_out: Vec<Unfit>,
}

/// What others may hear, in the order in which it was decided.
#[derive(Debug)]
pub struct Said<S: Scheduler> {
    /// For the masters.
    pub call: Vec<Call>,
    /// For clients.
    pub reply: Vec<(Ticket, S::Reply)>,
    /// For those who follow the events.
    pub tell: Vec<S::Note>,
    /// What readers see from now on, if it may have changed.
    pub view: Option<S::View>,
}

impl<S: Scheduler> Journal<S> {
    /// The machine of a new leadership, from all rows that are stored.
    ///
    /// # Errors
    /// As [`Scheduler::birth`].
    pub fn birth(
        settings: S::Settings,
        rows: Vec<Row>,
        now: Moment,
        seed: u64,
    ) -> Result<(Journal<S>, Outcome<S>), BadRow> {
        let (rows, commits) = redo::recover(rows)?;
        let machine = S::birth(settings, rows, now, seed)?;
        let view = machine.view();
        let mut journal = Journal {
            machine,
            storing: Storing {
                commits,
                said: None,
            },
            waiting: VecDeque::new(),
            steps: 0,
            rests_until: now.at,
            spoilt: None,
        };
        let outcome = Outcome {
            store: journal.storing.next(),
            say: Said {
                view: Some(view),
                ..Said::default()
            },
            ..Outcome::default()
        };
        Ok((journal, outcome))
    }

    /// The machine, for what it can be asked.
    pub fn machine(&self) -> &S {
        &self.machine
    }

    /// When it or its machine wants an [`Input::Tick`], if nothing happens before.
    pub fn next_deadline(&self) -> Option<Instant> {
        match self.spoilt {
            Some(_) => None,
            None => {
                let rests = self.storing.commits.is_empty() && !self.waiting.is_empty();
                let rested = rests.then_some(self.rests_until);
                rested.into_iter().chain(self.machine.next_deadline()).min()
            }
        }
    }

    /// Whether so much waits that inputs had better wait, too. Ticks may come.
    pub fn is_full(&self) -> bool {
        self.steps >= STEPS || self.waiting.len() > 1 || self.spoilt.is_some()
    }

    /// Hands the machine what happened. A status is acknowledged with what its step says; that a task is starting, of
    /// which nothing is stored, at once: until then the masters tell nobody that it runs.
    pub fn step(&mut self, now: Moment, mut input: Input<S::Ask>) -> Outcome<S> {
        if self.spoilt.is_some() {
            return Outcome::default();
        }
        // It goes into rows, and agents may say anything.
        if let Input::Status(status) = &mut input
            && let Some(message) = &mut status.message
            && message.len() > MAX_MESSAGE
        {
            *message = cut(message, MAX_MESSAGE).into_owned();
        }
        let (heard, client) = match &input {
            Input::Status(status) => (call::acknowledgement(status), None),
            Input::Ask(ticket, _) => (None, Some(*ticket)),
            _ => (None, None),
        };
        let is_news = matches!(input, Input::Status(_) | Input::Tick);
        let is_start = matches!(&input, Input::Status(it) if it.state() == TaskState::TaskStarting);
        let mut output: Output<S::Reply, S::Note> = self.machine.step(now, input);
        let mut say = Said::default();
        let is_wish = !output.call.is_empty() && output.call.iter().all(is_wish);
        if is_wish && self.unsaid().all(|it| it.acknowledge.is_some()) {
            say.call.append(&mut output.call);
        }
        let mut is_awaited = !is_news || !output.call.is_empty() || !output.reply.is_empty();
        if let Some(heard) = heard {
            // It may have come before, and what was stored of it then may be on its way.
            if is_start && output.write.is_empty() && !self.unsaid().any(|it| *it == heard) {
                say.call.push(heard);
            } else {
                output.call.push(heard);
                is_awaited |= is_start;
            }
        }
        let mut left_out = Vec::new();
        if let Some(ticket) = client {
            if let Err(unfit) = self.machine.room().admit_step(&output.write) {
                self.spoilt = Some(Spoilt { ticket, unfit });
                return self.begin(now.at, Said::default());
            }
        } else {
            output.write.retain(|it| {
                let unfit = fit(it).err();
                let fits = unfit.is_none();
                left_out.extend(unfit);
                fits
            });
        }
        self.machine.room().note(&output.write);
        let step = Batch::new(output, self.machine.view(), is_awaited);
        self.steps += 1;
        let step = match self.waiting.back_mut() {
            Some(last) => last.take_in(step),
            None => Some(step),
        };
        self.waiting.extend(step);
        Outcome {
            left_out,
            ..self.begin(now.at, say)
        }
    }

    /// Calls that wait for something to be stored.
    fn unsaid(&self) -> impl Iterator<Item = &Call> {
        let storing = self.storing.said.iter().map(|(_, it)| it);
        let waiting = self.waiting.iter().map(|it| &it.said);
        storing.chain(waiting).flat_map(|it| &it.call)
    }

    /// Begins with what waits, unless a commit is under way.
    fn begin(&mut self, now: Instant, say: Said<S>) -> Outcome<S> {
        match self.storing.commits.is_empty() {
            true => self.go_on(now, say),
            false => Outcome {
                say,
                ..Outcome::default()
            },
        }
    }

    /// The last [`Outcome::store`] is durable.
    pub fn stored(&mut self, now: Instant) -> Outcome<S> {
        let storing = &mut self.storing;
        storing.commits.pop_front();
        let left = storing.commits.len();
        let due = storing.said.take_if(|(at, _)| *at == left);
        let say = due.map(|(_, it)| it).unwrap_or_default();
        match storing.next() {
            None => self.go_on(now, say),
            store => Outcome {
                store,
                say,
                ..Outcome::default()
            },
        }
    }

    /// Whether what waits has time for others to come.
    fn rests(&self, now: Instant) -> bool {
        let first = self.waiting.front();
        let has_time = first.is_some_and(|it| it.has_rows() && !it.is_awaited);
        has_time && now < self.rests_until && !self.is_full()
    }

    /// Begins with what waits, unless it has time. Steps that write nothing have nothing to wait for.
    fn go_on(&mut self, now: Instant, mut say: Said<S>) -> Outcome<S> {
        while !self.rests(now)
            && let Some(batch) = self.waiting.pop_front()
        {
            self.steps -= batch.steps;
            let (commits, spoken_of, said) = batch.finish();
            if commits.is_empty() {
                say.append(said);
                continue;
            }
            self.storing = Storing {
                commits,
                said: Some((spoken_of, said)),
            };
            let store = self.storing.next();
            self.rests_until = now + COMPANY;
            return Outcome {
                store,
                say,
                ..Outcome::default()
            };
        }
        Outcome {
            say,
            spoilt: self.spoilt.clone(),
            ..Outcome::default()
        }
    }
}

/// Whether a call says no more than whether offers are wanted. That rests on nothing that is stored: it leaves at once,
/// unless others wait that come before it. What is declined after a REVIVE is not offered again.
fn is_wish(call: &Call) -> bool {
    call.revive.is_some() || call.suppress.is_some()
}

impl<S: Scheduler> Storing<S> {
    fn next(&mut self) -> Option<Vec<Write>> {
        self.commits.front_mut().map(std::mem::take)
    }
}

impl<S: Scheduler> Said<S> {
    /// Whether there is nothing.
    pub fn is_empty(&self) -> bool {
        let Said {
            call,
            reply,
            tell,
            view,
        } = self;
        call.is_empty() && reply.is_empty() && tell.is_empty() && view.is_none()
    }

    fn append(&mut self, mut later: Said<S>) {
        self.call.append(&mut later.call);
        self.reply.append(&mut later.reply);
        self.tell.append(&mut later.tell);
        self.view = later.view.or(self.view.take());
    }
}

impl<S: Scheduler> Default for Said<S> {
    fn default() -> Self {
        Said {
            call: Vec::new(),
            reply: Vec::new(),
            tell: Vec::new(),
            view: None,
        }
    }
}

impl<S: Scheduler> Default for Outcome<S> {
    fn default() -> Self {
        Outcome {
            store: None,
            say: Said::default(),
            spoilt: None,
            left_out: Vec::new(),
        }
    }
}
