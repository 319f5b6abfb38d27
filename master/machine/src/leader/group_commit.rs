//! Group commit: batches the steps of the leader's state machine into log entries, for one leader
//! term.
//!
//! Step outputs accumulate until [`LeaderTerm::flush`] turns them into one log entry. An entry
//! holds all operations of its steps; a step is never split. Outgoing messages wait in the
//! [`Outbox`] under the entry's sequence number. When the replica reports the entry as committed,
//! the read view is updated first and the messages are sent afterwards.
//!
//! A panic inside a step does not crash the master, because no output of that step has been
//! released. Earlier steps are committed, and then a new state machine is recovered from the
//! committed state and takes over the connections and offers of the old one.
//!
//! This module does no I/O: the master's state machine thread and the simulator only execute the
//! returned [`FlushActions`].

use std::collections::VecDeque;

use bytes::Bytes;
use core::time::Duration;
use prost::Message as _;
use tepui_model::event::Event;
use tepui_model::time::{Instant, WallTime};
use tepui_model::wire::TaskState;
use tepui_protocol::link::master_message::Kind as ToAgent;
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;
use tepui_state::{COMPRESSED_ENTRIES_VERSION, ClusterState, TaskRecord, compress_entry};

use crate::config::MachineConfig;
use crate::input::{ConnectionId, MasterInput};
use crate::leader::outbox::{Outbox, ReadIndexRound};
use crate::leader::recovery_state::RecoveryState;
use crate::machine::Machine;
use crate::output::{
    AuditDenial, MasterOutput, MessageBody, OperationAuthor, OutboxMessage, SendCondition,
    ViewChange,
};

/// Group commit and backpressure limits of a leader term.
#[derive(Clone, Copy, Debug)]
pub struct LeaderTermLimits {
    /// Maximum number of steps per entry, so that an entry does not outgrow a single fsync.
    pub max_entry_steps: usize,
    /// Approximate maximum size of an entry's encoded operations.
    pub max_entry_bytes: usize,
    /// Stepping pauses when more than this many bytes are proposed but not committed.
    pub max_in_flight_bytes: usize,
    /// Stepping pauses when this many entries are proposed but not committed. Must be lower than
    /// what the log threads accept without blocking, so that a stalled disk never causes a proposal
    /// to be rejected.
    pub max_in_flight_entries: usize,
    /// After this many entries without a state hash, the next entry carries one.
    pub max_unhashed_entries: u32,
    /// After this many changed records, the next entry carries a state hash. This limits how long
    /// verifying a hash keeps a replica from its other work.
    pub max_unhashed_records: usize,
    /// How often records are deduplicated. The state machine, the committed state and the read view
    /// share their records, but applying an entry gives each its own copy. A record that lives for
    /// less than this interval is never shared, so changing it costs no copy.
    pub share_interval: Duration,
    /// Maximum time that an entry stays open for further steps, if no client is waiting for it or
    /// an earlier entry is in flight.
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

/// The initial inputs of a leader term.
#[derive(Debug)]
pub struct TermStart {
    /// The Raft term.
    pub term: u64,
    /// The committed state.
    pub state: ClusterState,
    /// The prefix of the IDs generated in this term; unique per term.
    pub master_id: String,
    /// Seed for the state machine's random IDs and tie-breaking.
    pub seed: u64,
}

/// Actions for the I/O shell to execute, in field order.
#[must_use]
#[derive(Default, Debug)]
pub struct FlushActions {
    /// Updates for the read view. Applied before any message is sent, so that a client that has
    /// received a response can read its own write.
    pub view_updates: Vec<ViewUpdate>,
    /// An entry to append to the log. Report its commit to [`LeaderTerm::on_committed`].
    pub proposal: Option<EntryProposal>,
    /// Denied requests, for the audit log.
    pub denied: Vec<AuditDenial>,
    /// Messages that may be sent now.
    pub to_send: Vec<OutboxMessage>,
    /// A leadership confirmation round to start now. Report its completion to
    /// [`LeaderTerm::on_leadership_confirmed`].
    pub confirm_leadership: Option<ReadIndexRound>,
    /// A sequence number and the state after that entry, for
    /// [`CommittedState::share`](crate::leader::committed_state::CommittedState::share).
    pub shared_state: Option<(u64, Box<ClusterState>)>,
    /// The state machine has panicked and all of its operations are committed. Pass the committed
    /// state to [`LeaderTerm::recover_from_panic`].
    pub needs_committed_state: bool,
}

/// An encoded log entry to propose.
#[derive(Debug)]
pub struct EntryProposal {
    /// Sequence number within the term; starts at 1 and has no gaps.
    pub sequence: u64,
    /// The encoded [`log::Entry`], which may be compressed.
    pub entry: Bytes,
}

/// An update for the read view.
#[derive(Debug)]
pub enum ViewUpdate {
    /// A new state machine has started from this state. The view discards its volatile state and
    /// rebuilds it from the following updates.
    Reset {
        /// The committed state.
        state: Box<ClusterState>,
        /// The state machine replaces one that panicked in the same term, so event subscribers have
        /// already seen this state.
        after_panic: bool,
    },
    /// A committed entry.
    Entry {
        /// The encoded [`log::Entry`], uncompressed.
        entry: Bytes,
        /// The volatile changes that accompany the entry, in order.
        changes: Vec<ViewChange>,
        /// When the entry was proposed.
        proposed_at: Instant,
    },
    /// Volatile changes that accompany no entry.
    Changes(Vec<ViewChange>),
    /// The state machine's current state, so that the view can share its records.
    SharedState(Box<ClusterState>),
}

// An entry that is proposed but not yet committed.
#[derive(Debug)]
struct InFlightEntry {
    sequence: u64,
    proposed_at: Instant,
    entry: Bytes,
    changes: Vec<ViewChange>,
    // The state after this entry, if the read view is to share its records.
    state: Option<Box<ClusterState>>,
}

// The step outputs since the last flush, which will form the next entry.
#[derive(Debug, Default)]
struct PendingEntry {
    outputs: Vec<MasterOutput>,
    // Time of the first step that logged an operation.
    first_operation_at: Option<Instant>,
    // A client or agent is waiting for one of the outputs.
    has_waiter: bool,
    // The operations, already encoded as entry fields. This leaves little to encode at the flush
    // and gives the entry's size in advance.
    encoded: Vec<u8>,
}

impl PendingEntry {
    // `machine` is the state machine after the step.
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

// Returns whether a client or agent is waiting for a step's output. These outputs can be delayed:
// an agent's confirmation of commands; an acknowledgement that no update will follow soon, because
// the task keeps running or has been removed; and the task state changes and offers of a lagging
// framework, which would wait behind its backlog anyway.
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
    // An acknowledgement without an operation is the retransmission of a lost one, and is not
    // delayed.
    let has_operations = !output.operations.is_empty();
    let can_delay = |it: &OutboxMessage| match &it.message {
        MessageBody::ToAgent(it) => {
            has_operations && matches!(it.kind, Some(ToAgent::AcknowledgeUpdate(_)))
        }
        MessageBody::Event { event, .. } => {
            matches!(**event, Event::Update(_) | Event::Offers(_))
                && machine.is_destination_lagging(it.to)
        }
        _ => false,
    };
    // A new offer is as urgent as the event that carries it.
    let is_new_offer = |it: &ViewChange| matches!(it, ViewChange::OfferAdded(_));
    let has_no_other_effects = output.view_changes.iter().all(is_new_offer)
        && output.denials.is_empty()
        && !output.needs_timestamp;
    let is_deferrable = output.operations.iter().all(is_deferrable);
    !(has_no_other_effects && is_deferrable && output.messages.iter().all(can_delay))
}

// Returns whether the task is running and TASK_RUNNING has been sent to its framework. In earlier
// states TASK_RUNNING is still to come, and the agent may not send it before the acknowledgement.
fn is_reported_running(task: &TaskRecord) -> bool {
    let running = TaskState::TaskRunning as i32;
    task.state == running && task.last_status().is_some_and(|it| it.state == running)
}

// Whether the state machine can be stepped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MachineHealth {
    Healthy,
    // The state machine has panicked and awaits replacement, which needs the committed state.
    Panicked { state_requested: bool },
}

/// The state machine of one leader term and its group commit state; see the module documentation.
#[derive(Debug)]
pub struct LeaderTerm {
    term: u64,
    machine: Machine,
    health: MachineHealth,
    limits: LeaderTermLimits,
    pending: PendingEntry,
    // Replies that need neither a commit nor a leadership confirmation.
    immediate_replies: Vec<OutboxMessage>,
    outbox: Outbox,
    // Sequence number of the last proposed entry.
    sequence: u64,
    // Oldest first.
    in_flight: VecDeque<InFlightEntry>,
    /// The first step since the last commit that found an entry in flight.
    stalled_since: Option<Instant>,
    in_flight_bytes: usize,
    recovery_state: RecoveryState,
    // Hash of the state before the next entry, if that entry is to carry one.
    next_entry_hash: Option<u64>,
    entries_since_hash: u32,
    // Whether the cluster version after the last entry allows compressed entries.
    may_compress: bool,
    // Wall time of the last step.
    wall: WallTime,
    // The last entry after which the state was shared, and when that happened.
    last_shared: (u64, Instant),
    pending_resets: Vec<ViewUpdate>,
}

impl LeaderTerm {
    /// Starts a leader term. The caller must flush the initial operations before the first step.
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
            stalled_since: None,
            in_flight_bytes: 0,
            recovery_state: RecoveryState::default(),
            next_entry_hash: None,
            entries_since_hash: 0,
            may_compress: false,
            wall,
            last_shared: (0, now),
            pending_resets: vec![reset],
        }
    }

    /// Returns the Raft term.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Returns the sequence number of the term's last proposed entry.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Returns the state machine. After a panic, only its counters are valid.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Returns the outputs of the steps since the last flush, in order.
    pub fn pending_outputs(&self) -> &[MasterOutput] {
        &self.pending.outputs
    }

    /// Returns the hash of the state as of the last flush, if the next entry is to carry one.
    pub fn next_entry_hash(&self) -> Option<u64> {
        self.next_entry_hash
    }

    /// Returns whether stepping must wait for an event from the replica, because too much is in
    /// flight (backpressure) or the state machine has panicked.
    pub fn is_paused(&self) -> bool {
        self.has_panicked()
            || self.in_flight_bytes > self.limits.max_in_flight_bytes
            || self.in_flight.len() >= self.limits.max_in_flight_entries
    }

    /// Returns whether the state machine has panicked and awaits
    /// [`LeaderTerm::recover_from_panic`].
    pub fn has_panicked(&self) -> bool {
        self.health != MachineHealth::Healthy
    }

    /// Returns whether the pending entry has reached its size limit and should be flushed.
    pub fn is_full(&self) -> bool {
        self.pending.outputs.len() >= self.limits.max_entry_steps
            || self.pending.encoded.len() >= self.limits.max_entry_bytes
    }

    /// Returns the latest time at which to step with [`MasterInput::Tick`] or to flush. Returns
    /// `None` while paused.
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

    /// Returns whether a step with [`MasterInput::Tick`] is due. The caller checks this so that a
    /// busy input queue cannot starve the state machine's timers.
    pub fn is_tick_due(&self, now: Instant) -> bool {
        !self.is_paused() && self.machine.next_deadline().is_some_and(|at| at <= now)
    }

    /// Steps the state machine. A caller that catches a panic must report it to
    /// [`LeaderTerm::handle_panic`].
    pub fn step(&mut self, now: Instant, wall: WallTime, input: MasterInput) {
        debug_assert!(
            !self.has_panicked(),
            "stepped a state machine that has panicked"
        );
        self.wall = wall;
        if !self.in_flight.is_empty() {
            self.stalled_since.get_or_insert(now);
        }
        self.machine.log_stalled_for = now.saturating_since(self.stalled_since.unwrap_or(now));
        self.recovery_state.observe_input(&input);
        let mut output = self.machine.step(now, wall, input);
        self.recovery_state.observe_output(&output);
        let is_immediate = |it: &mut OutboxMessage| it.condition == SendCondition::Immediate;
        self.immediate_replies
            .extend(output.messages.extract_if(.., is_immediate));
        self.pending.add(now, output, &self.machine);
    }

    /// Takes the replies that may be sent immediately, whether or not the pending steps are ever
    /// committed.
    pub fn take_immediate_replies(&mut self) -> Vec<OutboxMessage> {
        std::mem::take(&mut self.immediate_replies)
    }

    /// Group commit: returns whether the flush may be delayed until [`LeaderTerm::next_deadline`]
    /// or the next commit, so that later steps share its log entry. It may if no client is waiting
    /// on the pending operations, or if an earlier entry is in flight and this one would queue
    /// behind its fsync anyway.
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

    /// Records that the step with `input` panicked, and returns the principal responsible, if any.
    ///
    /// The caller has already closed `source`, the connection that sent the input. It must flush
    /// immediately afterwards, so that earlier steps are committed.
    pub fn handle_panic(&mut self, source: ConnectionId, input: &MasterInput) -> Option<String> {
        self.health = MachineHealth::Panicked {
            state_requested: false,
        };
        self.next_entry_hash = None;
        self.recovery_state.save_counters(&self.machine);
        self.recovery_state.evict_panic_source(source, input)
    }

    /// Continues the term with a new state machine, recovered from the requested committed state.
    /// The caller must flush immediately afterwards.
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
        // From here on, track only the offers that the new state machine has taken over.
        self.recovery_state.clear_offers();
        self.machine = machine;
        self.health = MachineHealth::Healthy;
        self.last_shared = (self.sequence, now);
        for output in [output, restored] {
            self.recovery_state.observe_output(&output);
            self.pending.add(now, output, &self.machine);
        }
    }

    /// Forgets a closed connection whose disconnection the state machine has not processed yet.
    pub fn forget_connection(&mut self, connection: ConnectionId) {
        self.recovery_state.forget_connection(connection);
    }

    /// Turns the pending steps into one log entry, and holds the messages that depend on it until
    /// it commits.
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
            // Nothing to log. View changes must still follow the entries in flight.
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

    /// Handles the commit of all entries up to and including `sequence`.
    pub fn on_committed(&mut self, sequence: u64) -> FlushActions {
        let mut flush = FlushActions::default();
        while let Some(first) = self.in_flight.pop_front_if(|it| it.sequence <= sequence) {
            self.in_flight_bytes -= first.entry.len();
            self.stalled_since = None;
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

    /// Handles a completed leadership confirmation round.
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
        // Advance the state machine's cluster time as every replica will when it applies the entry.
        self.machine.advance_cluster_time(cluster_time);
        let header = log::Entry {
            decided_term: self.term,
            cluster_time_ns: cluster_time.0,
            operations: Vec::new(),
            state_hash: self.next_entry_hash.take(),
            wall_time: self.wall.as_secs(),
            authors,
            compressed: Bytes::new(),
        };
        // Append the other fields after the operations; protobuf decoders accept any field order.
        let encoded = &mut self.pending.encoded;
        header
            .encode(encoded)
            .expect("encoding into a Vec cannot fail");
        // Copy to an exact-size buffer: the entry stays in the log's in-memory tail, whose limits
        // count length and not capacity. The encoding buffer is reused for the next entry.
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
        let entry = if self.may_compress {
            compress_entry(&entry)
        } else {
            entry
        };
        self.may_compress = self.machine.state().cluster_version() >= COMPRESSED_ENTRIES_VERSION;
        EntryProposal {
            sequence: self.sequence,
            entry,
        }
    }

    // Returns when the records are next due to be shared, or `None` if no entry was proposed since
    // they last were.
    fn next_share_at(&self) -> Option<Instant> {
        let (sequence, at) = self.last_shared;
        (sequence != self.sequence).then_some(at + self.limits.share_interval)
    }

    // Lets the committed state and the read view share the state machine's records. Only valid at
    // the end of a flush, when the state is exactly that after the last entry.
    fn share_state_if_due(&mut self, now: Instant, flush: &mut FlushActions) {
        if self.next_share_at().is_none_or(|at| at > now) {
            return;
        }
        self.last_shared = (self.sequence, now);
        // Hash before cloning: hashing a shared record later would force a copy of it. Followers
        // hash with the next entry, before many changes have accumulated.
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

    // Must run before the first step of an entry, because an entry carries the hash of the state
    // before it.
    fn compute_hash_if_due(&mut self) {
        let due = self.entries_since_hash >= self.limits.max_unhashed_entries
            || self.machine.state().unhashed_len() >= self.limits.max_unhashed_records;
        if due && self.next_entry_hash.is_none() {
            self.next_entry_hash = Some(self.machine.state_hash());
        }
    }

    // Returns `true` once after a panic, as soon as no entry is in flight: the new state machine
    // must start from a state that contains every operation of the old one.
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

// Converts a step's author to its log form. `first_operation` is the index of the step's first
// operation within the entry.
fn to_log_author(first_operation: usize, it: OperationAuthor) -> log::Author {
    // Cannot overflow in practice: every operation takes several bytes of the entry.
    let to_index = |index: usize| u32::try_from(index).unwrap_or(u32::MAX);
    log::Author {
        from: to_index(first_operation),
        to: to_index(first_operation + it.operation_count),
        principal: it.principal.map(|it| it.to_string()).unwrap_or_default(),
    }
}
