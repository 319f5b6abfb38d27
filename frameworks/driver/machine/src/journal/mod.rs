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

use crate::{
    InvalidRecord, Now, RecordWrite, RequestId, Scheduler, SchedulerInput, SchedulerOutput,
    StorageLimitError, StoredRecord, storage_quota::validate_write,
};
use batch::CommitBatch;
pub(crate) use batch::redo_commits_if_oversized;
use std::{collections::VecDeque, time::Duration};
use tepui_model::{
    time::Instant,
    truncate::{MAX_MESSAGE, truncate_str},
    wire::{TaskState, scheduler::Call},
};
use tepui_scheduler_machine::call;

/// Steps that may wait for their rows to be stored before others are better not begun.
const MAX_PENDING_STEPS: usize = 1024;
/// From the beginning of one commit to that of the next, when nobody waits for it.
const GROUP_COMMIT_INTERVAL: Duration = Duration::from_millis(10);

/// A scheduler's machine, and what it has decided and not said yet.
#[derive(Debug)]
pub struct Journal<S: Scheduler> {
    machine: S,
    in_flight: InFlightCommits<S>,
    /// Steps that are not being stored yet: as many together as a commit holds.
    pending: VecDeque<CommitBatch<S>>,
    pending_steps: usize,
    /// What nobody waits for is not stored before.
    delay_until: Instant,
    poisoned: Option<Poisoned>,
}

/// A client has asked for something that cannot be stored: the machine believes what never was, and another one has
/// to be born.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Poisoned {
    /// Who has asked.
    pub request_id: RequestId,
    /// What he is to hear.
    pub error: StorageLimitError,
}

/// Commits that are made one after the other.
#[derive(Debug)]
struct InFlightCommits<S: Scheduler> {
    /// The first one is under way, and was handed out.
    commits: VecDeque<Vec<RecordWrite>>,
    /// What may be said when so many of them are left.
    held_effects: Option<(usize, JournalEffects<S>)>,
}

/// What is to be done now.
#[derive(Debug)]
#[must_use]
pub struct JournalOutput<S: Scheduler> {
    /// To be stored in one commit, on the condition that this leadership is still the last one. The next
    /// one comes after [`Journal::stored`].
    pub commit: Option<Vec<RecordWrite>>,
    /// It rests on nothing that is not stored.
    pub effects: JournalEffects<S>,
    /// Nothing comes after this: nothing is under way, and the journal is to be dropped.
    pub poisoned: Option<Poisoned>,
    /// Rows of what nobody has asked for, and could not refuse: they are not stored.
    pub dropped_writes: Vec<StorageLimitError>,
}

/// What others may hear, in the order in which it was decided.
#[derive(Debug)]
pub struct JournalEffects<S: Scheduler> {
    /// For the masters.
    pub calls: Vec<Call>,
    /// For clients.
    pub replies: Vec<(RequestId, S::Reply)>,
    /// For those who follow the events.
    pub events: Vec<S::Event>,
    /// What readers see from now on, if it may have changed.
    pub view: Option<S::View>,
}

impl<S: Scheduler> Journal<S> {
    /// The machine of a new leadership, from all rows that are stored.
    ///
    /// # Errors
    /// As [`Scheduler::birth`].
    pub fn recover(
        settings: S::Settings,
        records: Vec<StoredRecord>,
        now: Now,
        seed: u64,
    ) -> Result<(Journal<S>, JournalOutput<S>), InvalidRecord> {
        let (records, commits) = redo::recover(records)?;
        let machine = S::recover(settings, records, now, seed)?;
        let view = machine.view();
        let mut journal = Journal {
            machine,
            in_flight: InFlightCommits {
                commits,
                held_effects: None,
            },
            pending: VecDeque::new(),
            pending_steps: 0,
            delay_until: now.monotonic,
            poisoned: None,
        };
        let output = JournalOutput {
            commit: journal.in_flight.take_next_commit(),
            effects: JournalEffects {
                view: Some(view),
                ..JournalEffects::default()
            },
            ..JournalOutput::default()
        };
        Ok((journal, output))
    }

    /// The machine, for what it can be asked.
    pub fn machine(&self) -> &S {
        &self.machine
    }

    /// When it or its machine wants an [`Input::Tick`], if nothing happens before.
    pub fn next_deadline(&self) -> Option<Instant> {
        match self.poisoned {
            Some(_) => None,
            None => {
                let is_delayed = self.in_flight.commits.is_empty() && !self.pending.is_empty();
                let flush_at = is_delayed.then_some(self.delay_until);
                flush_at
                    .into_iter()
                    .chain(self.machine.next_deadline())
                    .min()
            }
        }
    }

    /// Whether so much waits that inputs had better wait, too. Ticks may come.
    pub fn is_full(&self) -> bool {
        self.pending_steps >= MAX_PENDING_STEPS || self.pending.len() > 1 || self.poisoned.is_some()
    }

    /// Hands the machine what happened. A status is acknowledged with what its step says; that a task is starting, of
    /// which nothing is stored, at once: until then the masters tell nobody that it runs.
    pub fn step(&mut self, now: Now, mut input: SchedulerInput<S::Command>) -> JournalOutput<S> {
        if self.poisoned.is_some() {
            return JournalOutput::default();
        }
        // It goes into rows, and agents may say anything.
        if let SchedulerInput::StatusUpdate(status) = &mut input
            && let Some(message) = &mut status.message
            && message.len() > MAX_MESSAGE
        {
            *message = truncate_str(message, MAX_MESSAGE).into_owned();
        }
        let (acknowledgement, client) = match &input {
            SchedulerInput::StatusUpdate(status) => (call::acknowledgement(status), None),
            SchedulerInput::Command(request_id, _) => (None, Some(*request_id)),
            _ => (None, None),
        };
        let is_background = matches!(
            input,
            SchedulerInput::StatusUpdate(_) | SchedulerInput::Tick
        );
        let is_task_starting = matches!(&input, SchedulerInput::StatusUpdate(it) if it.state() == TaskState::TaskStarting);
        let mut output: SchedulerOutput<S::Reply, S::Event> = self.machine.step(now, input);
        let mut effects = JournalEffects::default();
        let is_demand_only =
            !output.calls.is_empty() && output.calls.iter().all(is_revive_or_suppress);
        if is_demand_only && self.held_calls().all(|it| it.acknowledge.is_some()) {
            effects.calls.append(&mut output.calls);
        }
        let mut is_awaited =
            !is_background || !output.calls.is_empty() || !output.replies.is_empty();
        if let Some(acknowledgement) = acknowledgement {
            // It may have come before, and what was stored of it then may be on its way.
            if is_task_starting
                && output.writes.is_empty()
                && !self.held_calls().any(|it| *it == acknowledgement)
            {
                effects.calls.push(acknowledgement);
            } else {
                output.calls.push(acknowledgement);
                is_awaited |= is_task_starting;
            }
        }
        let mut dropped_writes = Vec::new();
        if let Some(request_id) = client {
            if let Err(error) = self.machine.storage_quota().check_step(&output.writes) {
                self.poisoned = Some(Poisoned { request_id, error });
                return self.flush_if_idle(now.monotonic, JournalEffects::default());
            }
        } else {
            output.writes.retain(|it| {
                let error = validate_write(it).err();
                let fits = error.is_none();
                dropped_writes.extend(error);
                fits
            });
        }
        self.machine.storage_quota().apply_writes(&output.writes);
        let step = CommitBatch::new(output, self.machine.view(), is_awaited);
        self.pending_steps += 1;
        let step = match self.pending.back_mut() {
            Some(last) => last.try_merge(step),
            None => Some(step),
        };
        self.pending.extend(step);
        JournalOutput {
            dropped_writes,
            ..self.flush_if_idle(now.monotonic, effects)
        }
    }

    /// Calls that wait for something to be stored.
    fn held_calls(&self) -> impl Iterator<Item = &Call> {
        let in_flight = self.in_flight.held_effects.iter().map(|(_, it)| it);
        let pending = self.pending.iter().map(|it| &it.effects);
        in_flight.chain(pending).flat_map(|it| &it.calls)
    }

    /// Begins with what waits, unless a commit is under way.
    fn flush_if_idle(&mut self, now: Instant, effects: JournalEffects<S>) -> JournalOutput<S> {
        match self.in_flight.commits.is_empty() {
            true => self.flush(now, effects),
            false => JournalOutput {
                effects,
                ..JournalOutput::default()
            },
        }
    }

    /// The last [`Outcome::store`] is durable.
    pub fn handle_committed(&mut self, now: Instant) -> JournalOutput<S> {
        let in_flight = &mut self.in_flight;
        in_flight.commits.pop_front();
        let remaining = in_flight.commits.len();
        let due = in_flight.held_effects.take_if(|(at, _)| *at == remaining);
        let effects = due.map(|(_, it)| it).unwrap_or_default();
        match in_flight.take_next_commit() {
            None => self.flush(now, effects),
            commit => JournalOutput {
                commit,
                effects,
                ..JournalOutput::default()
            },
        }
    }

    /// Whether what waits has time for others to come.
    fn can_delay_flush(&self, now: Instant) -> bool {
        let first = self.pending.front();
        let is_deferrable = first.is_some_and(|it| it.has_writes() && !it.is_awaited);
        is_deferrable && now < self.delay_until && !self.is_full()
    }

    /// Begins with what waits, unless it has time. Steps that write nothing have nothing to wait for.
    fn flush(&mut self, now: Instant, mut effects: JournalEffects<S>) -> JournalOutput<S> {
        while !self.can_delay_flush(now)
            && let Some(batch) = self.pending.pop_front()
        {
            self.pending_steps -= batch.steps;
            let (commits, release_at_remaining, batch_effects) = batch.into_commits();
            if commits.is_empty() {
                effects.append(batch_effects);
                continue;
            }
            self.in_flight = InFlightCommits {
                commits,
                held_effects: Some((release_at_remaining, batch_effects)),
            };
            let commit = self.in_flight.take_next_commit();
            self.delay_until = now + GROUP_COMMIT_INTERVAL;
            return JournalOutput {
                commit,
                effects,
                ..JournalOutput::default()
            };
        }
        JournalOutput {
            effects,
            poisoned: self.poisoned.clone(),
            ..JournalOutput::default()
        }
    }
}

/// Whether a call says no more than whether offers are wanted. That rests on nothing that is stored: it leaves at once,
/// unless others wait that come before it. What is declined after a REVIVE is not offered again.
fn is_revive_or_suppress(call: &Call) -> bool {
    call.revive.is_some() || call.suppress.is_some()
}

impl<S: Scheduler> InFlightCommits<S> {
    fn take_next_commit(&mut self) -> Option<Vec<RecordWrite>> {
        self.commits.front_mut().map(std::mem::take)
    }
}

impl<S: Scheduler> JournalEffects<S> {
    /// Whether there is nothing.
    pub fn is_empty(&self) -> bool {
        let JournalEffects {
            calls,
            replies,
            events,
            view,
        } = self;
        calls.is_empty() && replies.is_empty() && events.is_empty() && view.is_none()
    }

    fn append(&mut self, mut later: JournalEffects<S>) {
        self.calls.append(&mut later.calls);
        self.replies.append(&mut later.replies);
        self.events.append(&mut later.events);
        self.view = later.view.or(self.view.take());
    }
}

impl<S: Scheduler> Default for JournalEffects<S> {
    fn default() -> Self {
        JournalEffects {
            calls: Vec::new(),
            replies: Vec::new(),
            events: Vec::new(),
            view: None,
        }
    }
}

impl<S: Scheduler> Default for JournalOutput<S> {
    fn default() -> Self {
        JournalOutput {
            commit: None,
            effects: JournalEffects::default(),
            poisoned: None,
            dropped_writes: Vec::new(),
        }
    }
}
