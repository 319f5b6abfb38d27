//! Write-ahead journal: holds a scheduler's calls, replies and events until its records are
//! durable.
//!
//! The I/O shell passes every input to the [`Journal`], starts the commit in the returned
//! [`JournalOutput`], and sends its effects. When the commit is durable, the shell calls
//! [`Journal::handle_committed`]:
//!
//! ```text
//!  input ──▶ step ──▶ commit ──▶ state service ──▶ handle_committed ──▶ effects ──▶ masters, clients
//! ```
//!
//! The journal uses group commit. While one commit is in flight the state machine keeps running,
//! and its writes accumulate in the next commit, so many steps cost little more than a few. Steps
//! are atomic: one that is too large for a single commit is first written to a redo log and then
//! applied (`redo`).
//!
//! A client's step is checked against the storage limits first, so that no write starts that the
//! masters would reject. The state machine has already applied such a step in memory. It is
//! therefore dropped once all earlier steps are stored ([`Poisoned`]), and the client receives the
//! error.
//!
//! If a commit's condition fails, another process has become leader. The journal is dropped, and no
//! unstored change was ever visible.

mod batch;
mod redo;

use crate::{
    Feature, FeatureGate, InvalidRecord, Now, RecordWrite, RequestId, Scheduler, SchedulerInput,
    SchedulerOutput, StorageLimitError, StoredRecord, activity::Activity,
    storage_quota::validate_write,
};
use batch::CommitBatch;
pub(crate) use batch::redo_commits_if_oversized;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tepui_auth::teams::Directory;
use tepui_model::{
    time::Instant,
    truncate::{MAX_MESSAGE, truncate_str},
    wire::{TaskState, scheduler::Call},
};
use tepui_scheduler_machine::call;

/// Number of steps waiting for a commit at which the journal applies backpressure.
const MAX_PENDING_STEPS: usize = 1024;
/// Minimum time between the starts of two commits, unless a client or the master is waiting on the
/// second.
const GROUP_COMMIT_INTERVAL: Duration = Duration::from_millis(10);

/// A scheduler's state machine, together with the outputs that are held until their writes are
/// durable.
#[derive(Debug)]
pub struct Journal<S: Scheduler> {
    machine: S,
    in_flight: InFlightCommits<S>,
    /// Steps whose commit has not started, in batches that each fill at most one commit.
    pending: VecDeque<CommitBatch<S>>,
    pending_steps: usize,
    /// Steps in the batch whose commit started last.
    in_flight_steps: usize,
    /// Steps in this leader term.
    steps: u64,
    /// Batches that nothing waits on are not committed before this time.
    delay_until: Instant,
    poisoned: Option<Poisoned>,
}

/// A client's command produced writes that cannot be stored. The state machine is now ahead of the
/// stored state and must be recovered from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Poisoned {
    /// The request that failed.
    pub request_id: RequestId,
    /// The error to return to the client.
    pub error: StorageLimitError,
}

/// The commits of one batch, which run in sequence.
#[derive(Debug)]
struct InFlightCommits<S: Scheduler> {
    /// The first commit has been handed to the shell and is in flight.
    commits: VecDeque<Vec<RecordWrite>>,
    /// The batch's effects, which are released when this many commits remain.
    held_effects: Option<(usize, JournalEffects<S>)>,
}

/// What the I/O shell must do next.
#[derive(Debug)]
#[must_use]
pub struct JournalOutput<S: Scheduler> {
    /// Writes to store in one commit, on the condition that this leader term is still current. No
    /// further commit is returned before [`Journal::handle_committed`] is called.
    pub commit: Option<Vec<RecordWrite>>,
    /// Effects to send now. They depend only on durable state.
    pub effects: JournalEffects<S>,
    /// If set, this is the final output: no commit is in flight, and the journal must be dropped.
    pub poisoned: Option<Poisoned>,
    /// Writes that were dropped for exceeding the limits of a record. No client command caused
    /// them, so there was no request to reject.
    pub dropped_writes: Vec<StorageLimitError>,
}

/// Outputs that may become externally visible, in the order that the steps produced them.
#[derive(Debug)]
pub struct JournalEffects<S: Scheduler> {
    /// Calls to the master.
    pub calls: Vec<Call>,
    /// Replies to clients.
    pub replies: Vec<(RequestId, S::Reply)>,
    /// Events for subscribers.
    pub events: Vec<S::Event>,
    /// The new view for readers, if it may have changed.
    pub view: Option<S::View>,
}

impl<S: Scheduler> Journal<S> {
    /// Recovers the state machine from all stored records at the start of a leader term, and
    /// resumes any unfinished redo log.
    ///
    /// # Errors
    /// See [`Scheduler::recover`].
    pub fn recover(
        settings: S::Settings,
        records: Vec<StoredRecord>,
        now: Now,
        seed: u64,
    ) -> Result<(Journal<S>, JournalOutput<S>), InvalidRecord> {
        Self::recover_with_features(S::FEATURES, settings, records, now, seed)
    }

    /// Like [`Journal::recover`], with `features` in place of [`Scheduler::FEATURES`].
    ///
    /// # Errors
    /// See [`Scheduler::recover`].
    pub fn recover_with_features(
        features: &[Feature],
        settings: S::Settings,
        records: Vec<StoredRecord>,
        now: Now,
        seed: u64,
    ) -> Result<(Journal<S>, JournalOutput<S>), InvalidRecord> {
        let (mut records, commits) = redo::recover(records)?;
        let feature_gate = FeatureGate::recover(features, &mut records)?;
        let mut machine = S::recover(settings, records, now, seed)?;
        machine.storage_quota().feature_gate = feature_gate;
        let view = machine.view();
        let mut journal = Journal {
            machine,
            in_flight: InFlightCommits {
                commits,
                held_effects: None,
            },
            pending: VecDeque::new(),
            pending_steps: 0,
            in_flight_steps: 0,
            steps: 0,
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

    /// Calls [`Scheduler::restore_framework_id`]. Returns the view that replaces the one from
    /// [`Journal::recover`].
    pub fn restore_framework_id(&mut self, framework_id: &str) -> S::View {
        self.machine.restore_framework_id(framework_id);
        self.machine.view()
    }

    /// Calls [`Scheduler::observe_directory`].
    pub fn observe_directory(&mut self, directory: &Arc<Directory>) {
        self.machine.observe_directory(directory);
    }

    /// Returns the state machine for read-only queries.
    pub fn machine(&self) -> &S {
        &self.machine
    }

    /// Returns the feature gate. The caller gives it the list of candidates, and stores its format
    /// version in the marker no later than with the next commit.
    pub fn feature_gate(&mut self) -> &mut FeatureGate {
        &mut self.machine.storage_quota().feature_gate
    }

    /// Returns the number of steps so far, which is also the number of the last one.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// Returns the number of steps whose writes are durable. They are always the earliest ones.
    pub fn durable_steps(&self) -> u64 {
        let in_flight = if self.in_flight.commits.is_empty() {
            0
        } else {
            self.in_flight_steps
        };
        self.steps - (self.pending_steps + in_flight) as u64
    }

    /// Takes the last step's events for the cluster's history. A step that cannot be stored has
    /// none.
    pub fn take_activity(&mut self) -> Vec<Activity> {
        match self.poisoned {
            Some(_) => Vec::new(),
            None => self.machine.take_activity(),
        }
    }

    /// Returns when the journal or its state machine next needs a [`SchedulerInput::Tick`], unless
    /// another input arrives first.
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

    /// Returns whether the caller should apply backpressure and hold further inputs. Ticks are
    /// still allowed.
    pub fn is_full(&self) -> bool {
        self.pending_steps >= MAX_PENDING_STEPS || self.pending.len() > 1 || self.poisoned.is_some()
    }

    /// Passes one input to the state machine.
    ///
    /// A status update is acknowledged together with the effects of its step. A TASK_STARTING that
    /// causes no write is acknowledged immediately, because TASK_RUNNING is not delivered until
    /// then.
    pub fn step(&mut self, now: Now, mut input: SchedulerInput<S::Command>) -> JournalOutput<S> {
        if self.poisoned.is_some() {
            return JournalOutput::default();
        }
        // Truncate the message: it ends up in records, and an agent can send one of any length.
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
            // This may be a retry of an update whose writes are not durable yet.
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
        self.feature_gate().raise_for(&mut output.writes);
        self.machine.storage_quota().apply_writes(&output.writes);
        let step = CommitBatch::new(output, self.machine.view(), is_awaited);
        self.pending_steps += 1;
        self.steps += 1;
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

    /// Returns the calls that are held until a commit is durable.
    fn held_calls(&self) -> impl Iterator<Item = &Call> {
        let in_flight = self.in_flight.held_effects.iter().map(|(_, it)| it);
        let pending = self.pending.iter().map(|it| &it.effects);
        in_flight.chain(pending).flat_map(|it| &it.calls)
    }

    /// Flushes pending steps, unless a commit is in flight.
    fn flush_if_idle(&mut self, now: Instant, effects: JournalEffects<S>) -> JournalOutput<S> {
        if self.in_flight.commits.is_empty() {
            self.flush(now, effects)
        } else {
            JournalOutput {
                effects,
                ..JournalOutput::default()
            }
        }
    }

    /// Reports that the last [`JournalOutput::commit`] is durable.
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

    /// Group commit: returns whether the next batch may wait for more steps to join it.
    fn can_delay_flush(&self, now: Instant) -> bool {
        let first = self.pending.front();
        let is_deferrable = first.is_some_and(|it| it.has_writes() && !it.is_awaited);
        is_deferrable && now < self.delay_until && !self.is_full()
    }

    /// Starts the commit of the next pending batch, unless it may be delayed. Batches without
    /// writes release their effects immediately.
    fn flush(&mut self, now: Instant, mut effects: JournalEffects<S>) -> JournalOutput<S> {
        while !self.can_delay_flush(now)
            && let Some(batch) = self.pending.pop_front()
        {
            self.pending_steps -= batch.steps;
            self.in_flight_steps = batch.steps;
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

/// Returns whether a call only changes the demand for offers. Such a call depends on no stored
/// state and is sent immediately, unless an earlier call other than an acknowledgement is held: if
/// a REVIVE overtook a DECLINE, the declined resources would not be offered again.
fn is_revive_or_suppress(call: &Call) -> bool {
    call.revive.is_some() || call.suppress.is_some()
}

impl<S: Scheduler> InFlightCommits<S> {
    fn take_next_commit(&mut self) -> Option<Vec<RecordWrite>> {
        self.commits.front_mut().map(std::mem::take)
    }
}

impl<S: Scheduler> JournalEffects<S> {
    /// Returns whether there are no effects.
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
