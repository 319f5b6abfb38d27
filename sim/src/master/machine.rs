//! The state machine thread: consumes inputs and produces log entries and messages.
//!
//! [`LeaderTerm`] and [`FairQueue`] decide what runs when, as in production. This module simulates
//! the thread's clock, wakeups and panics, and reports every output to the checkers.

use super::{FatalError, MasterEvent, MasterHost, MasterProcess};
use crate::{
    core::{SimContext, SimEvent as WorldEvent},
    trace::{bytes_hash, note},
};
use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
};
use tepui_allocator::AllocatorOptions;
use tepui_master_machine::{
    MachineConfig,
    flow_control::fair_queue::{ConnectionClass, FairQueue, QueueTurn},
    input::{ConnectionId, MasterInput},
    leader::{
        group_commit::{EntryProposal, FlushActions, LeaderTerm, LeaderTermLimits, TermStart},
        outbox::ReadIndexRound,
    },
    model::wire,
    output::OutboxMessage,
};
use tepui_protocol::log;
use tepui_state::ClusterState;

/// A message from the Raft thread to the state machine thread.
#[derive(Debug)]
pub(super) enum ControlMessage {
    Elected { term: u64, state: Box<ClusterState> },
    Deposed,
    Committed { term: u64, sequence: u64 },
    Confirmed { term: u64, round: u64 },
    State { term: u64, state: Box<ClusterState> },
}

/// The state owned by the state machine thread.
#[derive(Debug, Default)]
pub struct MachineThread {
    control: VecDeque<ControlMessage>,
    pub(super) queue: FairQueue,
    /// `None` while this master is not the leader.
    pub leader_term: Option<LeaderTerm>,
    /// Whether to inject a panic into the next step.
    pub(crate) panics_on_next_step: bool,
    is_run_scheduled: bool,
    generation: u64,
}

/// Number of entries between state hashes. Production hashes one entry in a thousand.
const HASH_INTERVAL: u32 = 16;

fn config(core: &SimContext, master: &MasterHost) -> MachineConfig {
    let number = master.number;
    let timing = core.shape.timing;
    let span = core::time::Duration::from_nanos;
    MachineConfig {
        cluster_id: "simulated".to_owned(),
        incarnation: master.incarnation,
        master_info: wire::MasterInfo {
            hostname: Some(format!("master{number}")),
            port: 5050,
            ..wire::MasterInfo::default()
        },
        heartbeat_interval: span(timing.heartbeat_interval),
        agent_ping_timeout: span(timing.ping_timeout),
        max_agent_ping_timeouts: timing.max_ping_timeouts,
        agent_reregister_timeout: span(timing.reregister_timeout),
        offer_timeout: timing.offer_timeout.map(span),
        idle_offer_timeout: span(2 * timing.allocation_interval),
        allocator: AllocatorOptions {
            allocation_interval: span(timing.allocation_interval),
            ..AllocatorOptions::default()
        },
        allocation_budget: core.shape.limits.allocation_budget,
        // Frameworks have few tasks here.
        task_removals_per_step: 2,
        // Clusters have few agents here.
        shortlist_size: 1,
        ..MachineConfig::default()
    }
}

impl MasterProcess {
    /// Queues a message from the Raft thread, to be handled asynchronously.
    pub(super) fn send_control(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        control: ControlMessage,
    ) {
        self.thread.control.push_back(control);
        self.schedule_run(master, core);
    }

    /// Queues an input from an open connection.
    pub(super) fn enqueue_input(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        source: ConnectionId,
        input: MasterInput,
    ) {
        self.thread.queue.push(source, input);
        self.schedule_run(master, core);
    }

    /// Queues a connection's last input and closes its queue.
    pub(super) fn enqueue_final_input(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        source: ConnectionId,
        input: MasterInput,
    ) {
        self.enqueue_input(master, core, source, input);
        self.thread.queue.close(source);
    }

    /// Queues the input of a single-request connection.
    pub(super) fn enqueue_request(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        source: ConnectionId,
        input: MasterInput,
    ) {
        self.thread
            .queue
            .connect(source, ConnectionClass::Client, ());
        self.enqueue_final_input(master, core, source, input);
    }

    fn schedule_run(&mut self, master: &mut MasterHost, core: &mut SimContext) {
        if !self.thread.is_run_scheduled {
            self.thread.is_run_scheduled = true;
            // Thread wakeup latency: inputs that arrive meanwhile join the same batch.
            let delay = core.random.between(5_000, 200_000);
            master.schedule(core, delay, MasterEvent::RunMachine);
        }
    }

    pub(super) fn handle_deadline(
        &mut self,
        generation: u64,
        master: &mut MasterHost,
        core: &mut SimContext,
    ) -> Result<(), FatalError> {
        if generation == self.thread.generation && !self.thread.is_run_scheduled {
            self.run_machine(master, core)
        } else {
            Ok(())
        }
    }

    /// Runs one iteration of the thread's loop, which proposes one batch.
    pub(super) fn run_machine(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
    ) -> Result<(), FatalError> {
        self.thread.is_run_scheduled = false;
        match self.thread.leader_term {
            None => self.run_as_follower(master, core)?,
            Some(_) => self.run_as_leader(master, core)?,
        }
        let leader_term = self.thread.leader_term.as_ref();
        let is_paused = leader_term.is_some_and(LeaderTerm::is_paused);
        let deadline = leader_term.and_then(LeaderTerm::next_deadline);
        if !self.thread.control.is_empty() || (!is_paused && !self.thread.queue.is_empty()) {
            self.schedule_run(master, core);
        }
        if let Some(at) = deadline {
            self.thread.generation += 1;
            // A timed wait always returns slightly late.
            let due = master.timer_fire_time(core, at).max(core.now + 1_000);
            let event = MasterEvent::Wake(self.thread.generation);
            core.schedule_at(due, WorldEvent::Master(master.number, master.epoch, event));
        }
        Ok(())
    }

    /// Discards client inputs and waits to be elected.
    fn run_as_follower(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
    ) -> Result<(), FatalError> {
        // The inputs' connections were closed when leadership ended. In the simulator, an ACCEPT of
        // more than two tasks is split into batches.
        self.thread.queue = FairQueue::default().with_batch_budget(2);
        while let Some(control) = self.thread.control.pop_front() {
            if let ControlMessage::Elected { term, state } = control {
                return self.begin_term(master, core, term, *state);
            }
        }
        Ok(())
    }

    /// Steps the queued inputs, up to a limit, and proposes the result as one entry.
    fn run_as_leader(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
    ) -> Result<(), FatalError> {
        let is_paused = self
            .thread
            .leader_term
            .as_ref()
            .is_some_and(LeaderTerm::is_paused);
        loop {
            if let Some(control) = self.thread.control.pop_front() {
                if self.handle_control(master, core, control)? {
                    return Ok(());
                }
                continue;
            }
            let leader_term = self.thread.leader_term.as_ref();
            if is_paused || leader_term.is_none_or(|it| it.has_panicked() || it.is_full()) {
                break;
            }
            let Some(QueueTurn { source, inputs, .. }) = self.thread.queue.next_turn() else {
                break;
            };
            if std::mem::take(&mut self.thread.panics_on_next_step) {
                self.inject_panic(master, core, source, &inputs);
                break;
            }
            for input in inputs {
                self.step(master, core, input);
            }
        }
        let now = master.clock.now(core.now);
        let leader_term = self.thread.leader_term.as_ref();
        if leader_term.is_some_and(|it| it.is_tick_due(now)) {
            self.step(master, core, MasterInput::Tick);
        }
        let Some(leader_term) = &mut self.thread.leader_term else {
            return Ok(());
        };
        let (replies, can_delay) = (
            leader_term.take_immediate_replies(),
            leader_term.can_delay_flush(now),
        );
        self.send_messages(master, core, replies);
        if can_delay {
            Ok(())
        } else {
            self.flush_batch(master, core)
        }
    }

    /// Handles a control message. Returns true if the term ended, which discards unflushed outputs.
    fn handle_control(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        control: ControlMessage,
    ) -> Result<bool, FatalError> {
        let term_of_machine = self.thread.leader_term.as_ref().map(LeaderTerm::term);
        let flush = match control {
            ControlMessage::Elected { term, state } => {
                self.end_term(master, core);
                self.begin_term(master, core, term, *state)?;
                return Ok(true);
            }
            ControlMessage::Deposed => {
                self.end_term(master, core);
                return Ok(true);
            }
            ControlMessage::Committed { term, .. }
            | ControlMessage::Confirmed { term, .. }
            | ControlMessage::State { term, .. }
                if term_of_machine != Some(term) =>
            {
                return Ok(false);
            }
            ControlMessage::Committed { sequence, .. } => {
                let leader_term = self.thread.leader_term.as_mut();
                leader_term.map(|it| it.on_committed(sequence))
            }
            ControlMessage::Confirmed { round, .. } => {
                let leader_term = self.thread.leader_term.as_mut();
                leader_term.map(|it| it.on_leadership_confirmed(ReadIndexRound(round)))
            }
            ControlMessage::State { state, .. } => {
                self.recover_from_panic(master, core, *state)?;
                None
            }
        };
        if let Some(flush) = flush {
            self.execute_flush(master, core, flush)?;
        }
        Ok(false)
    }

    fn begin_term(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        term: u64,
        state: ClusterState,
    ) -> Result<(), FatalError> {
        let (now, wall) = (master.clock.now(core.now), master.clock.wall(core.now));
        let (seed, master_id) = (core.random.next(), core.random.next());
        let start = TermStart {
            term,
            state,
            master_id: format!("m{master_id:016x}"),
            seed,
        };
        let limits = LeaderTermLimits {
            max_entry_steps: core.shape.limits.max_entry_steps,
            max_in_flight_bytes: core.shape.limits.max_in_flight_bytes,
            max_unhashed_entries: HASH_INTERVAL,
            ..LeaderTermLimits::default()
        };
        let leader_term = LeaderTerm::begin(start, now, wall, config(core, master), limits);
        note!(core, master.host_id(), "starts serving in term {term}");
        leader_term.machine().check_invariants();
        core.checkers
            .on_term_started(core.now, master.number, term, leader_term.machine());
        self.thread.leader_term = Some(leader_term);
        self.check_outputs(master, core, 0);
        self.flush_batch(master, core)?;
        self.start_monitor(master, core, term);
        self.activate_links(master, core);
        self.schedule_run(master, core);
        Ok(())
    }

    fn end_term(&mut self, master: &mut MasterHost, core: &mut SimContext) {
        if self.thread.leader_term.take().is_some() {
            note!(core, master.host_id(), "discards its state machine");
        }
        core.checkers.on_term_ended(master.number);
        self.deactivate_links(master, core);
        self.close_all(core);
    }

    fn step(&mut self, master: &mut MasterHost, core: &mut SimContext, input: MasterInput) {
        let Some(leader_term) = &mut self.thread.leader_term else {
            return;
        };
        let (now, wall) = (master.clock.now(core.now), master.clock.wall(core.now));
        let seen = leader_term.pending_outputs().len();
        core.checkers.offers.on_input(master.number, &input);
        leader_term.step(now, wall, input);
        if core.should_check_invariants() {
            leader_term.machine().check_invariants();
        }
        self.check_outputs(master, core, seen);
    }

    /// Makes a step panic. Its connection is closed and that connection's queued inputs are
    /// rejected.
    fn inject_panic(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        source: ConnectionId,
        inputs: &[MasterInput],
    ) {
        let Some(leader_term) = &mut self.thread.leader_term else {
            return;
        };
        note!(core, master.host_id(), "panics in a step of {source:?}");
        let (now, wall) = (master.clock.now(core.now), master.clock.wall(core.now));
        let injected = MasterInput::InjectPanic {
            connection: Some(source),
        };
        let stepped = catch_unwind(AssertUnwindSafe(|| leader_term.step(now, wall, injected)));
        if stepped.is_ok() {
            core.report_violation("panic", "the injected panic did not occur".to_owned());
        }
        if let Some(input) = inputs.first() {
            leader_term.handle_panic(source, input);
        }
        let queued = self.thread.queue.discard(source);
        let queued = queued.into_iter().flat_map(|it| it.inputs);
        for input in inputs.iter().cloned().chain(queued) {
            self.reject_input(master, core, source, &input);
        }
    }

    /// Replaces a state machine that panicked with one rebuilt from the committed state.
    fn recover_from_panic(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        state: ClusterState,
    ) -> Result<(), FatalError> {
        // Clients reopen their watches.
        self.close_watches(core);
        if let Some(leader_term) = &mut self.thread.leader_term {
            let (now, wall) = (master.clock.now(core.now), master.clock.wall(core.now));
            leader_term.recover_from_panic(state, now, wall, config(core, master));
            leader_term.machine().check_invariants();
            note!(core, master.host_id(), "recovers from the panic");
        }
        core.checkers.offers.reset_master(master.number);
        self.check_outputs(master, core, 0);
        self.flush_batch(master, core)
    }

    /// Passes the pending outputs from index `seen` on, with the resulting state, to the checkers.
    fn check_outputs(&mut self, master: &MasterHost, core: &mut SimContext, seen: usize) {
        let Some(leader_term) = &self.thread.leader_term else {
            return;
        };
        for output in &leader_term.pending_outputs()[seen..] {
            let violations =
                core.checkers
                    .check_step(core.now, master.number, leader_term.machine(), output);
            for (checker, text) in violations {
                core.report_violation(checker, text);
            }
        }
    }

    /// Flushes the pending outputs as one log entry.
    fn flush_batch(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
    ) -> Result<(), FatalError> {
        let Some(leader_term) = &mut self.thread.leader_term else {
            return Ok(());
        };
        let pending = leader_term.pending_outputs();
        if core.trace.keeps_lines() {
            let operations = pending.iter().flat_map(|it| &it.operations);
            let text: Vec<String> = operations.map(describe).collect();
            if !text.is_empty() {
                note!(core, master.host_id(), "proposes {}", text.join("; "));
            }
        }
        let sent: Vec<OutboxMessage> = pending.iter().flat_map(|it| it.messages.clone()).collect();
        let flush = leader_term.flush(master.clock.now(core.now));
        let (term, sequence) = (leader_term.term(), leader_term.sequence());
        if let Some(hash) = leader_term.next_entry_hash() {
            core.checkers
                .history
                .expect_state_hash((term, sequence), hash);
        }
        core.checkers
            .outbox
            .on_messages_queued(core.now, master.number, term, sequence, &sent);
        self.execute_flush(master, core, flush)
    }

    fn send_messages(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        messages: Vec<OutboxMessage>,
    ) {
        for outgoing in &messages {
            let verdict = core.checkers.check_sent(core.now, master.number, outgoing);
            core.report_if_err("outbox", verdict);
        }
        self.deliver(master, core, messages);
    }

    /// Executes the actions of a flush in order.
    fn execute_flush(
        &mut self,
        master: &mut MasterHost,
        core: &mut SimContext,
        flush: FlushActions,
    ) -> Result<(), FatalError> {
        let Some(term) = self.thread.leader_term.as_ref().map(LeaderTerm::term) else {
            return Ok(());
        };
        if let Some(EntryProposal { sequence, entry }) = flush.proposal {
            core.trace.hash_word(bytes_hash(&entry));
            self.propose(master, core, term, sequence, entry)?;
        }
        self.send_messages(master, core, flush.to_send);
        if let Some(round) = flush.confirm_leadership {
            self.confirm_leadership(master, core, term, round.0)?;
        }
        if let Some((sequence, state)) = flush.shared_state {
            self.committed.share_records((term, sequence), state);
        }
        if flush.needs_committed_state {
            let state = Box::new(self.committed.state.clone());
            self.send_control(master, core, ControlMessage::State { term, state });
        }
        Ok(())
    }
}

/// Formats an operation for the trace: its name and key fields.
fn describe(operation: &log::Operation) -> String {
    let Some(kind) = &operation.kind else {
        return "nothing".to_owned();
    };
    let text = format!("{kind:?}");
    let name = text.split(['(', ' ']).next().unwrap_or_default();
    let mut details = Vec::new();
    for field in [
        "framework_id: \"",
        "agent_id: \"",
        "task_id: \"",
        "state: ",
        "up_to: ",
        "sequence: ",
    ] {
        if let Some(rest) = text.split(field).nth(1) {
            details.extend(rest.split(['"', ',', ' ']).next());
        }
    }
    format!("{name} {}", details.join(" "))
}
