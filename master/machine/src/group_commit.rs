//! One leadership: the machine of a term, and everything between it and the log.
//!
//! What steps decide is collected until [`Reign::flush`] makes one entry of it: every operation
//! of its steps, never half of a step. What they want to send waits in the [`Outbox`] under the
//! entry's sequence number; when the replica says that the entry is committed, first readers get
//! it, then the messages leave.
//!
//! A panic inside a step takes nothing down: nothing of that step has left. What earlier steps
//! decided is committed, then another machine is born from the committed state with the
//! connections and offers that the one before it had.
//!
//! Pure: the master's thread and the simulator do what [`Flush`] says and nothing on their own.

use std::collections::VecDeque;

use bytes::Bytes;
use core::time::Duration;
use prost::Message as _;
use tepui_model::event::Event;
use tepui_model::link::master_message::Kind as ToAgent;
use tepui_model::log;
use tepui_model::log::operation::Kind;
use tepui_model::time::{Instant, WallTime};
use tepui_model::wire::TaskState;
use tepui_state::{ClusterState, TaskRecord};

use crate::config::MachineConfig;
use crate::input::{ConnectionId, MasterInput};
use crate::machine::Machine;
use crate::outbox::{Outbox, ReadIndexRound};
use crate::output::{
    AuditDenial, MasterOutput, MessageBody, OperationAuthor, OutboxMessage, SendCondition,
    ViewChange,
};
use crate::recovery_state::RecoveryState;

/// How much a leadership does at once.
#[derive(Clone, Copy, Debug)]
pub struct LeaderTermLimits {
    /// Steps of one entry at most: it should not grow beyond what one sync carries.
    pub max_entry_steps: usize,
    /// Encoded operations of one entry at most, approximately.
    pub max_entry_bytes: usize,
    /// Bytes proposed and not committed before stepping pauses.
    pub max_in_flight_bytes: usize,
    /// Entries proposed and not committed before stepping pauses: fewer than the log's threads
    /// take without making anybody wait, so that a stalled disk refuses no proposal.
    pub max_in_flight_entries: usize,
    /// Entries after which one carries the hash of the state.
    pub max_unhashed_entries: u32,
    /// Changed rows after which one does: what is compared at once must not keep a replica from
    /// its other work for long.
    pub max_unhashed_records: usize,
    /// The machine's state, the committed one and that of readers hold each row once: what entries
    /// made three of is shared again so often. A row that lives shorter is never shared, and its
    /// changes cost no copy.
    pub share_interval: Duration,
    /// How long an entry is kept open for others: one that nobody waits for, or one behind another
    /// that is on its way.
    pub group_commit_delay: Duration,
}

impl Default for LeaderTermLimits {
    fn default() -> LeaderTermLimits {
        LeaderTermLimits {
            max_entry_steps: 512,
            max_entry_bytes: 1 << 20,
            max_in_flight_bytes: 16 << 20,
            max_in_flight_entries: 512,
            max_unhashed_entries: 1024,
            max_unhashed_records: 16_384,
            share_interval: Duration::from_secs(1),
            group_commit_delay: Duration::from_millis(5),
        }
    }
}

/// What a term begins with.
#[derive(Debug)]
pub struct TermStart {
    /// The term.
    pub term: u64,
    /// Everything that is committed.
    pub state: ClusterState,
    /// Ids carry it; no two terms have the same.
    pub master_id: String,
    /// Of the ids and ties that the machine draws.
    pub seed: u64,
}

/// What is to be done, in the order of the fields.
#[must_use]
#[derive(Default, Debug)]
pub struct FlushActions {
    /// For readers. Before anything leaves: a client that was answered sees its write.
    pub view_updates: Vec<ViewUpdate>,
    /// To be appended to the log; [`Reign::committed`] is to hear of it.
    pub proposal: Option<EntryProposal>,
    /// For the audit log.
    pub denied: Vec<AuditDenial>,
    /// What may leave now.
    pub to_send: Vec<OutboxMessage>,
    /// A confirmation of leadership to be begun now; [`Reign::confirmed`] is to hear of it.
    pub confirm_leadership: Option<ReadIndexRound>,
    /// For [`CommittedState::share`](crate::committed::CommittedState::share): the state after the entry with
    /// this sequence number.
    pub shared_state: Option<(u64, Box<ClusterState>)>,
    /// A machine has panicked, and all that it decided is committed: the committed state is
    /// needed for [`Reign::succeed`].
    pub needs_committed_state: bool,
}

/// An entry of the log, encoded.
#[derive(Debug)]
pub struct EntryProposal {
    /// Its number within the term, from 1 on without a gap.
    pub sequence: u64,
    /// A [`log::Entry`].
    pub entry: Bytes,
}

/// What readers see next.
#[derive(Debug)]
pub enum ViewUpdate {
    /// A machine was born over this state: what is volatile begins anew, with what is shown next.
    Reset {
        /// The committed state.
        state: Box<ClusterState>,
        /// In place of one of the same term: who subscribed has been told of all this.
        after_panic: bool,
    },
    /// A committed entry.
    Entry {
        /// A [`log::Entry`]: the bytes that the log has.
        entry: Bytes,
        /// The changes that belong to it, in order.
        changes: Vec<ViewChange>,
        /// When it was proposed.
        proposed_at: Instant,
    },
    /// Changes that no entry belongs to.
    Changes(Vec<ViewChange>),
    /// The rows as they are now, to be shared with the machine.
    SharedState(Box<ClusterState>),
}

// An entry on its way.
#[derive(Debug)]
struct InFlightEntry {
    sequence: u64,
    proposed_at: Instant,
    entry: Bytes,
    changes: Vec<ViewChange>,
    // The state after it, for readers to share its rows.
    state: Option<Box<ClusterState>>,
}

// Since the last flush.
#[derive(Debug, Default)]
struct PendingEntry {
    outputs: Vec<MasterOutput>,
    // When the first of them was made that decided something.
    first_operation_at: Option<Instant>,
    // Somebody waits for one of them.
    has_waiter: bool,
    // Their operations as fields of an entry: what is left to add to an
    // entry is little, and how long it gets is known.
    encoded: Vec<u8>,
}

impl PendingEntry {
    // `machine` is as it is after the step.
    fn add(&mut self, now: Instant, mut output: MasterOutput, machine: &Machine) {
        self.has_waiter |= is_latency_sensitive(&output, machine);
        if !output.operations.is_empty() {
            self.first_operation_at.get_or_insert(now);
        }
        self.encoded
            .extend(std::mem::take(&mut output.encoded_operations));
        self.outputs.push(output);
    }
}

// Whether somebody waits for what a step decided. Nobody does for the note that an agent has its commands, nor for
// an acknowledgement that nothing follows soon: of a task that runs on, or that is no more. A framework that is behind
// waits for no state of its tasks.
fn is_latency_sensitive(output: &MasterOutput, machine: &Machine) -> bool {
    let is_deferrable = |it: &log::Operation| match &it.kind {
        Some(Kind::ConfirmCommands(_) | Kind::RemoveTask(_)) => true,
        Some(Kind::UpdateTask(it)) => machine.is_framework_lagging(&it.framework_id),
        Some(Kind::AcknowledgeTask(it)) => {
            let (framework, task) = (it.framework_id.as_str(), it.task_id.as_str());
            let record = machine.state().task_by_str(framework, task);
            record.is_none_or(|it| is_reported_running(it))
                || machine.is_framework_lagging(framework)
        }
        _ => false,
    };
    // One that rests on no operation repeats what was lost.
    let has_operations = !output.operations.is_empty();
    let can_delay = |it: &OutboxMessage| match &it.message {
        MessageBody::ToAgent(it) => {
            has_operations && matches!(it.kind, Some(ToAgent::AcknowledgeUpdate(_)))
        }
        MessageBody::Event { event, .. } => {
            matches!(**event, Event::Update(_)) && machine.is_destination_lagging(it.to)
        }
        _ => false,
    };
    let has_no_other_effects =
        output.view_changes.is_empty() && output.denials.is_empty() && !output.needs_timestamp;
    let is_deferrable = output.operations.iter().all(is_deferrable);
    !(has_no_other_effects && is_deferrable && output.messages.iter().all(can_delay))
}

// Whether a task runs, and its framework has been told so. What comes before that is followed by TASK_RUNNING, which
// its agent may not say earlier.
fn is_reported_running(task: &TaskRecord) -> bool {
    let running = TaskState::TaskRunning as i32;
    task.state == running && task.last_status().is_some_and(|it| it.state == running)
}

// Whether the machine can be stepped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MachineHealth {
    Healthy,
    // It panicked, and another one takes its place; whether the state for that was asked for.
    Panicked { state_requested: bool },
}

/// One leadership; see the module's documentation.
#[derive(Debug)]
pub struct LeaderTerm {
    term: u64,
    machine: Machine,
    health: MachineHealth,
    limits: LeaderTermLimits,
    pending: PendingEntry,
    // They need nothing.
    immediate_replies: Vec<OutboxMessage>,
    outbox: Outbox,
    // Of the newest entry proposed.
    sequence: u64,
    // Oldest first.
    in_flight: VecDeque<InFlightEntry>,
    in_flight_bytes: usize,
    recovery_state: RecoveryState,
    // Of the state before the next entry, when that is to carry it.
    next_entry_hash: Option<u64>,
    // Since the last one that did.
    entries_since_hash: u32,
    // Of the newest step.
    wall: WallTime,
    // The newest entry after which the state was shared, and when.
    last_shared: (u64, Instant),
    pending_resets: Vec<ViewUpdate>,
}

impl LeaderTerm {
    /// This master leads. What the birth decides is to be flushed before anything is stepped.
    pub fn begin(
        start: TermStart,
        now: Instant,
        wall: WallTime,
        config: MachineConfig,
        limits: LeaderTermLimits,
    ) -> LeaderTerm {
        let TermStart {
            term,
            state,
            master_id,
            seed,
        } = start;
        let reset = ViewUpdate::Reset {
            state: Box::new(state.clone()),
            after_panic: false,
        };
        let (machine, output) = Machine::recover(state, term, now, wall, seed, &master_id, config);
        let mut pending = PendingEntry::default();
        pending.add(now, output, &machine);
        LeaderTerm {
            term,
            machine,
            health: MachineHealth::Healthy,
            limits,
            pending,
            immediate_replies: Vec::new(),
            outbox: Outbox::new(0),
            sequence: 0,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            recovery_state: RecoveryState::default(),
            next_entry_hash: None,
            entries_since_hash: 0,
            wall,
            last_shared: (0, now),
            pending_resets: vec![reset],
        }
    }

    /// The term.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Number of the newest entry of the term.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The machine. After a panic it is good for nothing but its counters.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// What the steps since the last flush answered, in order.
    pub fn pending_outputs(&self) -> &[MasterOutput] {
        &self.pending.outputs
    }

    /// The hash of the machine's state right after a flush, when the next entry is to carry it.
    pub fn next_entry_hash(&self) -> Option<u64> {
        self.next_entry_hash
    }

    /// No step may be made until the replica has said something: too much is on its way to the disk,
    /// or the machine has panicked.
    pub fn is_paused(&self) -> bool {
        self.has_panicked()
            || self.in_flight_bytes > self.limits.max_in_flight_bytes
            || self.in_flight.len() >= self.limits.max_in_flight_entries
    }

    /// The machine has panicked, and [`Reign::succeed`] is awaited.
    pub fn has_panicked(&self) -> bool {
        self.health != MachineHealth::Healthy
    }

    /// Enough for one entry: it is time to flush.
    pub fn is_full(&self) -> bool {
        self.pending.outputs.len() >= self.limits.max_entry_steps
            || self.pending.encoded.len() >= self.limits.max_entry_bytes
    }

    /// When to step with [`Input::Tick`] or to flush, at the latest; never while paused.
    pub fn next_deadline(&self) -> Option<Instant> {
        if self.is_paused() {
            return None;
        }
        let flush_at = self
            .pending
            .first_operation_at
            .map(|it| it + self.limits.group_commit_delay);
        let deadlines = [self.machine.next_deadline(), self.next_share_at(), flush_at];
        deadlines.into_iter().flatten().min()
    }

    /// Whether a step with [`Input::Tick`] is due: a busy intake must not starve the machine's own
    /// deadlines.
    pub fn is_tick_due(&self, now: Instant) -> bool {
        !self.is_paused() && self.machine.next_deadline().is_some_and(|at| at <= now)
    }

    /// One step. Whoever catches a panic of it says so to [`Reign::survive`].
    pub fn step(&mut self, now: Instant, wall: WallTime, input: MasterInput) {
        debug_assert!(
            !self.has_panicked(),
            "stepped a state machine that has panicked"
        );
        self.wall = wall;
        self.recovery_state.observe_input(&input);
        let mut output = self.machine.step(now, wall, input);
        self.recovery_state.observe_output(&output);
        let is_immediate = |it: &mut OutboxMessage| it.condition == SendCondition::Immediate;
        self.immediate_replies
            .extend(output.messages.extract_if(.., is_immediate));
        self.pending.add(now, output, &self.machine);
    }

    /// Answers that may leave at once, whatever becomes of the steps since the last flush.
    pub fn take_immediate_replies(&mut self) -> Vec<OutboxMessage> {
        std::mem::take(&mut self.immediate_replies)
    }

    /// Whether the next flush has time until [`Reign::next_deadline`], or until something is committed: with what
    /// comes until then it is one entry instead of two. Nobody waits for what was decided, or another entry is on
    /// its way, whose sync this one's would have to wait for.
    pub fn can_delay_flush(&self, now: Instant) -> bool {
        let is_due = |at: Option<Instant>| at.is_some_and(|it| it <= now);
        let has_entry_in_flight = !self.in_flight.is_empty();
        let since = self
            .pending
            .first_operation_at
            .filter(|_| has_entry_in_flight || !self.pending.has_waiter);
        since.is_some_and(|it| now < it + self.limits.group_commit_delay)
            && !is_due(self.next_share_at())
            && !self.is_paused()
            && !self.is_full()
    }

    /// The step with this input panicked: `source`, whose connection it came on, is closed by now.
    /// Returns its principal, if it has one. To be flushed at once: what was decided before goes
    /// its way.
    pub fn handle_panic(&mut self, source: ConnectionId, input: &MasterInput) -> Option<String> {
        self.health = MachineHealth::Panicked {
            state_requested: false,
        };
        self.next_entry_hash = None;
        self.recovery_state.save_counters(&self.machine);
        self.recovery_state.evict_panic_source(source, input)
    }

    /// The committed state has come that was asked for: another machine goes on with the term. To
    /// be flushed at once.
    pub fn recover_from_panic(
        &mut self,
        state: ClusterState,
        now: Instant,
        wall: WallTime,
        config: MachineConfig,
    ) {
        if self.health
            != (MachineHealth::Panicked {
                state_requested: true,
            })
        {
            return;
        }
        self.wall = wall;
        self.pending_resets.push(ViewUpdate::Reset {
            state: Box::new(state.clone()),
            after_panic: true,
        });
        let id_state = self.machine.id_generator_state();
        let (mut machine, output) =
            Machine::recover_after_panic(state, self.term, now, wall, id_state, config);
        let restored = self.recovery_state.restore(&mut machine, now, wall);
        // From here on they have what this machine took over, no more.
        self.recovery_state.clear_offers();
        self.machine = machine;
        self.health = MachineHealth::Healthy;
        self.last_shared = (self.sequence, now);
        for output in [output, restored] {
            self.recovery_state.observe_output(&output);
            self.pending.add(now, output, &self.machine);
        }
    }

    /// A connection was closed that the machine has not heard of yet.
    pub fn forget_connection(&mut self, connection: ConnectionId) {
        self.recovery_state.forget_connection(connection);
    }

    /// Ends a drain: what its steps decided becomes one entry, and what depends on it waits.
    pub fn flush(&mut self, now: Instant) -> FlushActions {
        (self.pending.first_operation_at, self.pending.has_waiter) = (None, false);
        let outputs = &mut self.pending.outputs;
        let mut operations = 0;
        let mut send = Vec::with_capacity(outputs.iter().map(|it| it.messages.len()).sum());
        let mut changes = Vec::new();
        let mut denied = Vec::new();
        let mut authors = Vec::new();
        let mut stamp = false;
        for output in outputs.drain(..) {
            authors.extend(output.author.map(|it| to_log_author(operations, it)));
            denied.extend(output.denials);
            operations += output.operations.len();
            send.extend(output.messages);
            changes.extend(output.view_changes);
            stamp |= output.needs_timestamp;
        }
        let mut flush = FlushActions {
            view_updates: std::mem::take(&mut self.pending_resets),
            denied,
            ..FlushActions::default()
        };
        if operations == 0 && !stamp {
            // Behind the entries on their way.
            match self.in_flight.back_mut() {
                Some(last) => last.changes.extend(changes),
                None if changes.is_empty() && flush.view_updates.is_empty() => {}
                None => flush.view_updates.push(ViewUpdate::Changes(changes)),
            }
        } else {
            flush.proposal = Some(self.build_proposal(now, authors, changes));
        }
        flush.to_send = self.outbox.push(self.sequence, send);
        flush.confirm_leadership = self.outbox.start_read_index();
        if !self.has_panicked() {
            self.share_state_if_due(now, &mut flush);
            self.compute_hash_if_due();
        }
        flush.needs_committed_state = self.take_state_request();
        flush
    }

    /// Everything up to the entry with this number is committed.
    pub fn on_committed(&mut self, sequence: u64) -> FlushActions {
        let mut flush = FlushActions::default();
        while let Some(first) = self.in_flight.pop_front_if(|it| it.sequence <= sequence) {
            self.in_flight_bytes -= first.entry.len();
            flush.view_updates.push(ViewUpdate::Entry {
                entry: first.entry,
                changes: first.changes,
                proposed_at: first.proposed_at,
            });
            flush
                .view_updates
                .extend(first.state.map(ViewUpdate::SharedState));
        }
        flush.to_send = self.outbox.on_committed(sequence);
        flush.needs_committed_state = self.take_state_request();
        flush
    }

    /// A confirmation of leadership came back.
    pub fn on_leadership_confirmed(&mut self, round: ReadIndexRound) -> FlushActions {
        FlushActions {
            to_send: self.outbox.on_read_index(round),
            ..FlushActions::default()
        }
    }

    fn build_proposal(
        &mut self,
        now: Instant,
        authors: Vec<log::Author>,
        changes: Vec<ViewChange>,
    ) -> EntryProposal {
        self.sequence += 1;
        let cluster_time = self.machine.cluster_time(now);
        // The machine's own state moves its clock as every replica will.
        self.machine.advance_cluster_time(cluster_time);
        let header = log::Entry {
            decided_term: self.term,
            cluster_time_ns: cluster_time.0,
            operations: Vec::new(),
            state_hash: self.next_entry_hash.take(),
            wall_time: self.wall.as_secs(),
            authors,
        };
        // Behind the operations: the order of fields means nothing to who reads them.
        let encoded = &mut self.pending.encoded;
        header
            .encode(encoded)
            .expect("encoding into a Vec cannot fail");
        // A copy: it waits in the log's tail, whose bounds count what it says, and the room serves the next one.
        let entry = Bytes::copy_from_slice(encoded);
        encoded.clear();
        encoded.shrink_to(self.limits.max_entry_bytes);
        self.entries_since_hash = match header.state_hash {
            Some(_) => 0,
            None => self.entries_since_hash + 1,
        };
        self.in_flight_bytes += entry.len();
        self.in_flight.push_back(InFlightEntry {
            sequence: self.sequence,
            proposed_at: now,
            entry: entry.clone(),
            changes,
            state: None,
        });
        EntryProposal {
            sequence: self.sequence,
            entry,
        }
    }

    // When the rows are to be shared again, if any changed since they were.
    fn next_share_at(&self) -> Option<Instant> {
        let (sequence, at) = self.last_shared;
        (sequence != self.sequence).then_some(at + self.limits.share_interval)
    }

    // Lets the committed state and readers hold the rows that the machine holds. Between two
    // drains alone: the state is that after the newest entry.
    fn share_state_if_due(&mut self, now: Instant, flush: &mut FlushActions) {
        if self.next_share_at().is_none_or(|at| at > now) {
            return;
        }
        self.last_shared = (self.sequence, now);
        // Hashed first: what one copy hashes later, the others would have to copy. Followers hash
        // with the next entry, before much has come together.
        self.next_entry_hash = Some(self.machine.state_hash());
        let state = Box::new(self.machine.state().clone());
        match self.in_flight.back_mut() {
            Some(last) => last.state = Some(state.clone()),
            None => flush
                .view_updates
                .push(ViewUpdate::SharedState(state.clone())),
        }
        flush.shared_state = Some((self.sequence, state));
    }

    // Before the steps of an entry: its hash is that of the state before it.
    fn compute_hash_if_due(&mut self) {
        let due = self.entries_since_hash >= self.limits.max_unhashed_entries
            || self.machine.state().unhashed_len() >= self.limits.max_unhashed_records;
        if due && self.next_entry_hash.is_none() {
            self.next_entry_hash = Some(self.machine.state_hash());
        }
    }

    // The state that the next machine begins with must have everything that the one before it
    // decided.
    fn take_state_request(&mut self) -> bool {
        let should_request = self.health
            == MachineHealth::Panicked {
                state_requested: false,
            }
            && self.in_flight.is_empty();
        if should_request {
            self.health = MachineHealth::Panicked {
                state_requested: true,
            };
        }
        should_request
    }
}

// Who asked for the operations of one step, whose first has this number in its entry.
fn to_log_author(first_operation: usize, it: OperationAuthor) -> log::Author {
    // An entry has far fewer: each takes some bytes.
    let to_index = |index: usize| u32::try_from(index).unwrap_or(u32::MAX);
    log::Author {
        from: to_index(first_operation),
        to: to_index(first_operation + it.operation_count),
        principal: it.principal.map(|it| it.to_string()).unwrap_or_default(),
    }
}
