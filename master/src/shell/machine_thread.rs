//! The machine's own thread: inputs in, log entries and messages out.
//!
//! What is done when is decided by [`Reign`], as in the simulator. Here are the thread's clock, what
//! it waits for, and a net below each step: of a panic only the connection that caused it hears,
//! and its principal, who is held off for a while. A master that does not lead has no machine: its
//! thread waits.

use crate::shell::{
    dispatcher::Dispatcher,
    input_queue::{ControlMessage, Dequeued, InputQueue},
    invariant_checker::InvariantChecker,
    replica::ReplicaHandle,
    view_thread::{ViewHandle, ViewMessage},
};
use std::{
    any::Any,
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant as SystemInstant},
};
use tepui_beneath::ensure_private_dir;
use tepui_master_machine::{
    config::MachineConfig,
    counters::{Counter, MasterCounters},
    group_commit::{
        EntryProposal, FlushActions, LeaderTerm, LeaderTermLimits, TermStart, ViewUpdate,
    },
    input::{ConnectionId, MasterInput},
    model::{
        Role, link,
        time::{Instant, WallTime},
        wire,
    },
    outbox::ReadIndexRound,
    output::{AuditDenial, Destination, OutboxMessage},
};
use tepui_server::{
    access::ClientIdentity, audit, auth::acls::Authorizer, metrics::Timer, reload::Reloadable,
    system,
};
use tepui_state::ClusterState;
use tokio::sync::watch;

/// What the replica tells the machine's thread.
#[derive(Debug)]
pub(crate) enum ReplicaEvent {
    /// This master leads, and everything up to now is in the committed state.
    Elected { term: u64 },
    /// It does not lead this term any more.
    Deposed { term: u64 },
    /// The entry with this sequence number of this term is committed.
    Committed { term: u64, sequence: u64 },
    /// A confirmation of leadership came back.
    LeadershipConfirmed { term: u64, round: ReadIndexRound },
    /// The committed state that was asked for.
    CommittedState { term: u64, state: Box<ClusterState> },
}

/// Declined offers are counted no more often: every framework is looked at.
const FILTER_COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// Ticks that may panic one after the other.
const MAX_CONSECUTIVE_TICK_PANICS: u32 = 3;
/// Inputs that caused a panic and are kept: one that comes again and again must not fill
/// the disk.
const MAX_PANIC_DUMPS: usize = 100;
/// How long the principal of a connection that caused a panic is refused.
const PANIC_BLOCK_DURATION: Duration = Duration::from_secs(30);

/// What others may know of the thread.
#[derive(Debug, Default)]
pub(crate) struct MachineThreadShared {
    is_leading: AtomicBool,
    /// Signs what the machine that serves says to agents; nothing without one.
    fence: watch::Sender<Option<link::Fence>>,
    status: Mutex<MachineStatus>,
    blocked_principals: Mutex<Vec<(Option<String>, SystemInstant)>>,
    timers: Mutex<MachineTimers>,
}

/// How long things take.
#[derive(Debug, Clone, Default)]
pub(crate) struct MachineTimers {
    /// From the proposal of an entry until it is committed.
    pub(crate) commits: Timer,
    /// Steps that ran a cycle of allocation.
    pub(crate) allocations: Timer,
    /// How long after they were due they began.
    pub(crate) allocation_delays: Timer,
}

/// The parts of [`Shared`] that change together.
#[derive(Debug, Clone, Default)]
pub(crate) struct MachineStatus {
    /// As SUBSCRIBED shows it, with the id of the term.
    pub(crate) master_info: wire::MasterInfo,
    /// Seconds since the epoch at which the term began.
    pub(crate) elected_time: f64,
    /// Of the machine, sampled after a drain.
    pub(crate) counters: Option<MasterCounters>,
    /// Declined offers that are remembered, by role.
    pub(crate) filter_counts: Arc<BTreeMap<Role, u64>>,
    /// Panics that were survived.
    pub(crate) panics: u64,
    /// Looks at the machine's tables that found a contradiction.
    pub(crate) invariant_violations: u64,
}

impl MachineThreadShared {
    /// Changes when a machine begins to serve and when it ends: its fence.
    pub(crate) fn subscribe_fence(&self) -> watch::Receiver<Option<link::Fence>> {
        self.fence.subscribe()
    }

    /// Whether this master leads and serves.
    pub(crate) fn is_leading(&self) -> bool {
        self.is_leading.load(Ordering::Acquire)
    }

    /// A copy of the status.
    pub(crate) fn status(&self) -> MachineStatus {
        self.status
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// A copy of the timers.
    pub(crate) fn timers(&self) -> MachineTimers {
        self.lock_timers().clone()
    }

    /// Locked for one sample or one copy.
    fn lock_timers(&self) -> MutexGuard<'_, MachineTimers> {
        self.timers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with_status(&self, change: impl FnOnce(&mut MachineStatus)) {
        change(&mut self.status.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Whether this principal is refused because it caused a panic a short while ago.
    /// Without principals nobody can be told apart, and nobody is refused.
    pub(crate) fn is_principal_blocked(&self, principal: Option<&str>) -> bool {
        let Some(principal) = principal else {
            return false;
        };
        let mut blocked = self
            .blocked_principals
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        blocked.retain(|(_, until)| *until > SystemInstant::now());
        blocked
            .iter()
            .any(|(it, _)| it.as_deref() == Some(principal))
    }
}

/// Everything that the thread needs to begin.
pub(crate) struct MachineThreadDeps {
    pub(crate) config: MachineConfig,
    /// Who may do what, for the machines that are born later.
    pub(crate) authorizer: Reloadable<Authorizer>,
    pub(crate) input_queue: Arc<InputQueue<ReplicaEvent>>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) view: ViewHandle,
    pub(crate) replica: ReplicaHandle,
    pub(crate) shared: Arc<MachineThreadShared>,
    /// Where inputs that caused a panic are written.
    pub(crate) panic_dump_dir: PathBuf,
}

/// Seconds since the epoch.
pub(crate) fn wall_now() -> WallTime {
    WallTime(system::now())
}

/// The clock of the machine: nanoseconds since the thread began.
#[derive(Debug, Clone, Copy)]
struct MonotonicClock {
    started_at: SystemInstant,
}

impl MonotonicClock {
    fn now(self) -> Instant {
        Instant(u64::try_from(self.started_at.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    fn to_system_instant(self, at: Instant) -> SystemInstant {
        self.started_at + Duration::from_nanos(at.0)
    }
}

/// The thread's main function; returns when told to stop.
pub(crate) fn run(deps: MachineThreadDeps) {
    let clock = MonotonicClock {
        started_at: SystemInstant::now(),
    };
    let mut thread = MachineThread {
        deps,
        clock,
        consecutive_tick_panics: 0,
        filter_count_schedule: (clock.now(), false),
        invariant_checker: InvariantChecker::new(clock.started_at),
    };
    let mut leader_term: Option<LeaderTerm> = None;
    loop {
        let stopped = match leader_term {
            None => thread.run_follower_iteration(&mut leader_term),
            Some(_) => thread.run_leader_iteration(&mut leader_term),
        };
        if stopped {
            return;
        }
    }
}

impl MachineThreadDeps {
    /// What a machine is born with now.
    fn current_config(&self) -> MachineConfig {
        MachineConfig {
            authorizer: self.authorizer.current(),
            ..self.config.clone()
        }
    }
}

struct MachineThread {
    deps: MachineThreadDeps,
    clock: MonotonicClock,
    /// Ticks that panicked, one after the other.
    consecutive_tick_panics: u32,
    /// When declined offers may be counted again, and whether that is due then.
    filter_count_schedule: (Instant, bool),
    invariant_checker: InvariantChecker,
}

impl MachineThread {
    /// Without a machine: waits for an election and drops what clients send, whose
    /// connections were closed when the leadership ended. True to stop.
    fn run_follower_iteration(&mut self, slot: &mut Option<LeaderTerm>) -> bool {
        match self.deps.input_queue.take(None) {
            Dequeued::ControlMessage(ControlMessage::Stop) => return true,
            Dequeued::ControlMessage(ControlMessage::Replica(ReplicaEvent::Elected { term })) => {
                *slot = Some(self.begin_term(term));
            }
            Dequeued::ControlMessage(ControlMessage::Replica(_)) | Dequeued::Timeout => {}
            Dequeued::Inputs { source, inputs } => {
                for input in inputs {
                    self.reject_input(source, &input);
                }
            }
        }
        false
    }

    /// With a machine: one wait, one entry. True to stop.
    fn run_leader_iteration(&mut self, slot: &mut Option<LeaderTerm>) -> bool {
        let Some(leader_term) = slot else {
            return false;
        };
        let paused = leader_term.is_paused();
        // They are counted with the next entry.
        let should_count_filters =
            self.filter_count_schedule.1 && !leader_term.can_delay_flush(self.clock.now());
        let count_filters_at = should_count_filters.then_some(self.filter_count_schedule.0);
        let deadline = [leader_term.next_deadline(), count_filters_at];
        let deadline = deadline.into_iter().flatten().min();
        let deadline = deadline.map(|at| self.clock.to_system_instant(at));
        let mut next = match paused {
            true => self
                .deps
                .input_queue
                .take_control(None)
                .map(Dequeued::ControlMessage),
            false => Some(self.deps.input_queue.take(deadline)),
        };
        while let Some(dequeued) = next.take() {
            match dequeued {
                Dequeued::ControlMessage(ControlMessage::Stop) => return true,
                Dequeued::ControlMessage(ControlMessage::Replica(event)) => {
                    if self.handle_replica_event(slot, event) {
                        return false;
                    }
                }
                Dequeued::Timeout => {}
                Dequeued::Inputs { source, inputs } => {
                    if let Some(leader_term) = slot {
                        self.step_all(leader_term, source, inputs);
                    }
                }
            }
            let has_capacity = slot
                .as_ref()
                .is_some_and(|it| !it.has_panicked() && !it.is_full());
            if has_capacity && !paused {
                next = self.deps.input_queue.try_take();
            }
        }
        if let Some(leader_term) = slot {
            if leader_term.is_tick_due(self.clock.now()) {
                self.tick(leader_term);
            }
            let replies = leader_term.take_immediate_replies();
            self.deliver(leader_term, replies);
            if leader_term.can_delay_flush(self.clock.now()) {
                return false;
            }
            let flush = leader_term.flush(self.clock.now());
            self.execute_flush_actions(leader_term, flush);
            self.update_status(leader_term);
        }
        false
    }

    fn tick(&mut self, leader_term: &mut LeaderTerm) {
        let succeeded = self.step_all(leader_term, ConnectionId(u64::MAX), vec![MasterInput::Tick]);
        self.consecutive_tick_panics = if succeeded {
            0
        } else {
            self.consecutive_tick_panics + 1
        };
        if self.consecutive_tick_panics >= MAX_CONSECUTIVE_TICK_PANICS {
            // Nobody is to blame, and a machine born again fails again.
            let failed = self.consecutive_tick_panics;
            tracing::error!(
                failed,
                "the state machine panics repeatedly on timer ticks; aborting the process"
            );
            std::process::abort();
        }
    }

    /// True when the leadership ended.
    fn handle_replica_event(&mut self, slot: &mut Option<LeaderTerm>, event: ReplicaEvent) -> bool {
        let is_current_term = |term| slot.as_ref().is_some_and(|it| it.term() == term);
        match event {
            ReplicaEvent::Elected { term } => {
                // A leadership that follows on another without a word in between.
                self.end_term(slot);
                *slot = Some(self.begin_term(term));
                return true;
            }
            ReplicaEvent::Deposed { term } => {
                // One that comes late says nothing about the next leadership.
                let ended = is_current_term(term);
                if ended {
                    self.end_term(slot);
                }
                return ended;
            }
            ReplicaEvent::Committed { term, .. }
            | ReplicaEvent::LeadershipConfirmed { term, .. }
            | ReplicaEvent::CommittedState { term, .. }
                if !is_current_term(term) => {}
            ReplicaEvent::Committed { sequence, .. } => {
                if let Some(leader_term) = slot {
                    let flush = leader_term.on_committed(sequence);
                    self.execute_flush_actions(leader_term, flush);
                }
            }
            ReplicaEvent::LeadershipConfirmed { round, .. } => {
                if let Some(leader_term) = slot {
                    let flush = leader_term.on_leadership_confirmed(round);
                    self.execute_flush_actions(leader_term, flush);
                }
            }
            ReplicaEvent::CommittedState { state, .. } => {
                if let Some(leader_term) = slot {
                    // Watches are begun again by their clients.
                    self.deps.dispatcher.close_watches();
                    let config = self.deps.current_config();
                    leader_term.recover_from_panic(*state, self.clock.now(), wall_now(), config);
                    let flush = leader_term.flush(self.clock.now());
                    self.execute_flush_actions(leader_term, flush);
                }
            }
        }
        false
    }

    fn begin_term(&mut self, term: u64) -> LeaderTerm {
        tracing::info!(term, "this master is now the leader");
        let (now, wall) = (self.clock.now(), wall_now());
        let term_start = TermStart {
            term,
            // Copied here: the raft thread has peers to answer.
            state: *self.deps.replica.committed_state(),
            master_id: uuid::Uuid::new_v4().to_string(),
            seed: rand::random(),
        };
        let config = self.deps.current_config();
        let mut leader_term =
            LeaderTerm::begin(term_start, now, wall, config, LeaderTermLimits::default());
        self.deps.shared.with_status(|status| {
            status.master_info = leader_term.machine().config().master_info.clone();
            status.elected_time = wall.0;
        });
        let flush = leader_term.flush(now);
        self.execute_flush_actions(&mut leader_term, flush);
        self.filter_count_schedule = (now, true);
        self.deps.shared.is_leading.store(true, Ordering::Release);
        let cluster = leader_term.machine().state().cluster();
        let fence = link::Fence {
            cluster_id: cluster.cluster_id.clone(),
            incarnation: cluster.incarnation,
            term,
        };
        self.deps.shared.fence.send_replace(Some(fence));
        leader_term
    }

    fn end_term(&mut self, slot: &mut Option<LeaderTerm>) {
        if let Some(leader_term) = slot.take() {
            tracing::warn!(
                term = leader_term.term(),
                "this master is no longer the leader"
            );
        }
        self.filter_count_schedule.1 = false;
        self.deps.shared.is_leading.store(false, Ordering::Release);
        // Before the streams close: who finds its own closed sees why.
        self.deps.shared.fence.send_replace(None);
        self.deps.view.send(ViewMessage::LeadershipLost);
        self.deps.dispatcher.close_all();
    }

    /// Steps through inputs of one connection. False when one of them panicked: the machine is over
    /// then.
    fn step_all(
        &self,
        leader_term: &mut LeaderTerm,
        source: ConnectionId,
        inputs: Vec<MasterInput>,
    ) -> bool {
        let mut inputs = inputs.into_iter();
        while let Some(input) = inputs.next() {
            let (now, wall) = (self.clock.now(), wall_now());
            // Kept for the case of a panic; inputs share their payloads.
            let input_copy = input.clone();
            let allocation_runs = leader_term
                .machine()
                .counters()
                .get(Counter::AllocationRuns);
            let result = catch_unwind(AssertUnwindSafe(|| leader_term.step(now, wall, input)));
            if let Err(panic) = result {
                self.handle_step_panic(leader_term, source, &input_copy, panic.as_ref());
                // Those behind it in the same turn are of the connection to blame.
                for input in inputs {
                    self.reject_input(source, &input);
                }
                return false;
            }
            if leader_term
                .machine()
                .counters()
                .get(Counter::AllocationRuns)
                != allocation_runs
            {
                let elapsed = self.clock.now().saturating_since(now);
                let mut timers = self.deps.shared.lock_timers();
                timers.allocations.record(elapsed);
                timers
                    .allocation_delays
                    .record(leader_term.machine().last_allocation_delay());
            }
        }
        true
    }

    /// After a panic: ends what hangs on its connection, and holds its principal off.
    fn handle_step_panic(
        &self,
        leader_term: &mut LeaderTerm,
        source: ConnectionId,
        input: &MasterInput,
        panic: &(dyn Any + Send),
    ) {
        let text = panic_message(panic);
        tracing::error!(
            ?source,
            text,
            "a step panicked in the state machine; closing the connection that caused it"
        );
        self.dump_panic_input(source, input, &text);
        for input in self.deps.input_queue.discard(source) {
            self.reject_input(source, &input);
        }
        self.reject_input(source, input);
        if let Some(principal) = leader_term.handle_panic(source, input) {
            let until = SystemInstant::now() + PANIC_BLOCK_DURATION;
            let blocked = &self.deps.shared.blocked_principals;
            let mut blocked = blocked.lock().unwrap_or_else(PoisonError::into_inner);
            blocked.push((Some(principal), until));
        }
        self.deps.shared.with_status(|status| status.panics += 1);
    }

    /// Ends what hangs on an input that will not be stepped.
    fn reject_input(&self, source: ConnectionId, input: &MasterInput) {
        let dispatcher = &self.deps.dispatcher;
        dispatcher.close(source);
        match input {
            MasterInput::SchedulerCall(call) => {
                if let Some(reply) = call.reply {
                    dispatcher.cancel_request(reply);
                }
            }
            MasterInput::Operator(it) => dispatcher.cancel_request(it.reply),
            MasterInput::State(it) => dispatcher.cancel_request(it.reply),
            MasterInput::StateWatch { connection, .. } => dispatcher.close(*connection),
            _ => {}
        }
    }

    fn dump_panic_input(&self, source: ConnectionId, input: &MasterInput, text: &str) {
        let dir = &self.deps.panic_dump_dir;
        if std::fs::read_dir(dir).is_ok_and(|it| it.count() >= MAX_PANIC_DUMPS) {
            tracing::error!(
                "not dumping the input that caused the panic: the panics directory is full"
            );
            return;
        }
        let name = format!("{:.6}-{}.txt", wall_now().0, source.0);
        let content = format!("{text}\n\n{input:#?}\n");
        let written =
            ensure_private_dir(dir).and_then(|()| std::fs::write(dir.join(&name), content));
        match written {
            Ok(()) => tracing::error!(
                file = name,
                "dumped the input that caused the panic to the panics directory"
            ),
            Err(error) => tracing::error!(%error, "cannot dump the input that caused the panic"),
        }
    }

    /// Does what a leadership wants done, in its order.
    fn execute_flush_actions(&self, leader_term: &mut LeaderTerm, flush: FlushActions) {
        for update in flush.view_updates {
            if let ViewUpdate::Entry { proposed_at, .. } = &update {
                let elapsed = self.clock.now().saturating_since(*proposed_at);
                self.deps.shared.lock_timers().commits.record(elapsed);
            }
            self.deps.view.send(ViewMessage::Update(update));
        }
        for AuditDenial {
            principal,
            action,
            reason,
        } in flush.denied
        {
            // Where its framework came from is noted with its subscription.
            let client = ClientIdentity {
                principal,
                address: None,
            };
            audit::record(&client, action, Err(&reason));
        }
        let term = leader_term.term();
        if let Some(EntryProposal { sequence, entry }) = flush.proposal {
            self.deps.replica.propose(term, sequence, entry);
        }
        self.deliver(leader_term, flush.to_send);
        if let Some(round) = flush.confirm_leadership {
            self.deps.replica.confirm_leadership(term, round);
        }
        if let Some((sequence, state)) = flush.shared_state {
            self.deps.replica.share_records(term, sequence, state);
        }
        if flush.needs_committed_state {
            self.deps.replica.request_committed_state(term);
        }
    }

    fn deliver(&self, leader_term: &mut LeaderTerm, messages: Vec<OutboxMessage>) {
        for slow in self.deps.dispatcher.deliver(messages) {
            // Its connection may hang in a write for a while: the machine is told now.
            let (connection, input) = match slow {
                Destination::Scheduler(connection) => (
                    connection,
                    MasterInput::SchedulerDisconnected { connection },
                ),
                Destination::Agent(connection) => {
                    (connection, MasterInput::AgentDisconnected { connection })
                }
                Destination::Watch(connection) => {
                    (connection, MasterInput::StateWatchClosed { connection })
                }
                Destination::Reply(_) => continue,
            };
            tracing::warn!(
                ?slow,
                "disconnecting a client that reads its stream too slowly"
            );
            leader_term.forget_connection(connection);
            self.deps.input_queue.push_internal(connection, input);
        }
    }

    fn update_status(&mut self, leader_term: &LeaderTerm) {
        let counters = leader_term.machine().counters().clone();
        let now = self.clock.now();
        let is_count_due = self.filter_count_schedule.0 <= now;
        let filter_counts =
            is_count_due.then(|| Arc::new(leader_term.machine().filter_counts_by_role()));
        self.filter_count_schedule = match is_count_due {
            true => (now + FILTER_COUNT_INTERVAL, false),
            false => (self.filter_count_schedule.0, true),
        };
        // After a panic nothing is expected of them.
        let invariants_hold = leader_term.has_panicked()
            || self
                .invariant_checker
                .check_next_agent(leader_term.machine());
        self.deps.shared.with_status(|status| {
            status.invariant_violations += u64::from(!invariants_hold);
            status.counters = Some(counters);
            if let Some(filter_counts) = filter_counts {
                status.filter_counts = filter_counts;
            }
        });
    }
}

pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> String {
    panic
        .downcast_ref::<&str>()
        .map(|it| (*it).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "panic without a message".to_owned())
}
