//! The state machine thread: consumes inputs, and produces log entries and messages.
//!
//! [`LeaderTerm`] decides what happens when, as it does in the simulator. This module adds the
//! clock, the blocking waits and panic isolation. A panic in a step affects only the connection
//! that caused it, and its principal, which is blocked temporarily. A follower has no state
//! machine, so its thread is idle.

use crate::{
    flow_control::input_queue::{ControlMessage, Dequeued, InputQueue},
    shell::{
        dispatcher::Dispatcher,
        invariant_checker::InvariantChecker,
        replica::ReplicaHandle,
        view_thread::{ViewHandle, ViewMessage},
    },
};
use parking_lot::{Mutex, MutexGuard};
use std::{
    any::Any,
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant as SystemInstant},
};
use tepui_master_machine::{
    AgentHealthSummary, AgentRemovalStatus,
    config::MachineConfig,
    counters::{Counter, MasterCounters},
    input::{ConnectionId, MasterInput},
    leader::{
        group_commit::{
            EntryProposal, FlushActions, LeaderTerm, LeaderTermLimits, TermStart, ViewUpdate,
        },
        outbox::ReadIndexRound,
    },
    model::{
        Role,
        time::{Instant, WallTime},
        wire,
    },
    output::{AuditDenial, Destination, OutboxMessage},
};
use tepui_protocol::link;
use tepui_safe_fs::ensure_private_dir;
use tepui_service::{
    auth::acls::Authorizer,
    observability::{metrics::Timer, system},
    reload::Reloadable,
    security::{access::ClientIdentity, audit},
};
use tepui_state::ClusterState;
use tokio::sync::watch;

/// An event from the Raft replica to the state machine thread.
#[derive(Debug)]
pub(crate) enum ReplicaEvent {
    /// This master became the leader, and the committed state includes all earlier entries.
    Elected { term: u64 },
    /// This master lost the leadership of this term.
    Deposed { term: u64 },
    /// The entry with this term and sequence number is committed.
    Committed { term: u64, sequence: u64 },
    /// A quorum confirmed the leadership for this read-index round.
    LeadershipConfirmed { term: u64, round: ReadIndexRound },
    /// The committed state, in response to [`ReplicaHandle::request_committed_state`].
    CommittedState { term: u64, state: Box<ClusterState> },
}

/// Minimum interval between two counts of offer filters, since each count scans all frameworks.
const FILTER_COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// Number of consecutive tick panics at which the process aborts.
const MAX_CONSECUTIVE_TICK_PANICS: u32 = 3;
/// Maximum number of panic dump files, so that a recurring panic cannot fill the disk.
const MAX_PANIC_DUMPS: usize = 100;
/// How long a principal is blocked after one of its connections caused a panic.
const PANIC_BLOCK_DURATION: Duration = Duration::from_secs(30);

/// State that the state machine thread shares with other threads.
#[derive(Debug, Default)]
pub(crate) struct MachineThreadShared {
    is_leading: AtomicBool,
    /// The fencing token for messages to agents. `None` while no state machine is serving.
    fence: watch::Sender<Option<link::Fence>>,
    /// The default unless this master is the leader.
    agent_health: watch::Sender<Arc<AgentHealthSummary>>,
    status: Mutex<MachineStatus>,
    blocked_principals: Mutex<Vec<(Option<String>, SystemInstant)>>,
    timers: Mutex<MachineTimers>,
}

/// Latency metrics of the state machine thread.
#[derive(Debug, Clone, Default)]
pub(crate) struct MachineTimers {
    /// Time from proposing an entry to its commit.
    pub(crate) commits: Timer,
    /// Duration of the steps that ran an allocation cycle.
    pub(crate) allocations: Timer,
    /// Delay between the due time of an allocation cycle and its start.
    pub(crate) allocation_delays: Timer,
}

/// The fields of [`MachineThreadShared`] that are updated together.
#[derive(Debug, Clone, Default)]
pub(crate) struct MachineStatus {
    /// The `MasterInfo` sent in SUBSCRIBED, with the master ID of this term.
    pub(crate) master_info: wire::MasterInfo,
    /// Start of the term, in seconds since the Unix epoch.
    pub(crate) elected_time: f64,
    /// Start of the term, on the monotonic clock.
    pub(crate) elected_at: Option<SystemInstant>,
    /// The state machine's counters, sampled after each flush.
    pub(crate) counters: Option<MasterCounters>,
    /// Number of offer filters per role.
    pub(crate) filter_counts: Arc<BTreeMap<Role, u64>>,
    /// Number of panics caught.
    pub(crate) panics: u64,
    /// Number of background invariant checks that failed.
    pub(crate) invariant_violations: u64,
    /// The effect of the limits on agent removal in this term.
    pub(crate) agent_removals: AgentRemovalStatus,
}

impl MachineThreadShared {
    /// Returns the `MasterInfo` of this master's latest leader term, or `configured` if it has never
    /// been the leader.
    pub(crate) fn master_info_or(&self, configured: &wire::MasterInfo) -> wire::MasterInfo {
        let term_info = self.status().master_info;
        if term_info.id.is_empty() {
            configured.clone()
        } else {
            term_info
        }
    }

    /// Subscribes to the fencing token, which changes when a state machine starts or stops serving.
    pub(crate) fn subscribe_fence(&self) -> watch::Receiver<Option<link::Fence>> {
        self.fence.subscribe()
    }

    /// Returns whether this master is the leader and serves requests.
    pub(crate) fn is_leading(&self) -> bool {
        self.is_leading.load(Ordering::Acquire)
    }

    /// Returns a copy of the status.
    pub(crate) fn status(&self) -> MachineStatus {
        self.status.lock().clone()
    }

    /// Returns the effect of the limits on agent removal; none unless this master is the leader.
    pub(crate) fn agent_removals(&self) -> AgentRemovalStatus {
        let status = self.status.lock();
        status.agent_removals
    }

    /// Returns the agents' health; the default unless this master is the leader.
    pub(crate) fn agent_health(&self) -> Arc<AgentHealthSummary> {
        self.agent_health.borrow().clone()
    }

    /// Follows the agents' health. It is reset only after [`Self::is_leading`] has turned false.
    pub(crate) fn subscribe_agent_health(&self) -> watch::Receiver<Arc<AgentHealthSummary>> {
        self.agent_health.subscribe()
    }

    /// Returns a copy of the timers.
    pub(crate) fn timers(&self) -> MachineTimers {
        self.lock_timers().clone()
    }

    /// The lock is held only to record one sample or to make one copy.
    fn lock_timers(&self) -> MutexGuard<'_, MachineTimers> {
        self.timers.lock()
    }

    fn with_status(&self, change: impl FnOnce(&mut MachineStatus)) {
        change(&mut self.status.lock());
    }

    /// Returns whether the principal is blocked because it recently caused a panic. Unauthenticated
    /// clients cannot be told apart, so they are never blocked.
    pub(crate) fn is_principal_blocked(&self, principal: Option<&str>) -> bool {
        let Some(principal) = principal else {
            return false;
        };
        let mut blocked = self.blocked_principals.lock();
        blocked.retain(|(_, until)| *until > SystemInstant::now());
        blocked
            .iter()
            .any(|(it, _)| it.as_deref() == Some(principal))
    }
}

/// Dependencies of the state machine thread.
pub(crate) struct MachineThreadDeps {
    pub(crate) config: MachineConfig,
    /// The reloadable ACLs. Each new state machine starts with the current version.
    pub(crate) authorizer: Reloadable<Authorizer>,
    pub(crate) input_queue: Arc<InputQueue<ReplicaEvent>>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) view: ViewHandle,
    pub(crate) replica: ReplicaHandle,
    pub(crate) shared: Arc<MachineThreadShared>,
    /// Directory for dumps of inputs that caused a panic.
    pub(crate) panic_dump_dir: PathBuf,
    /// Whether secrets must not reach the disk in plain text.
    pub(crate) is_encrypted: bool,
}

/// Returns the wall-clock time in seconds since the Unix epoch.
pub(crate) fn wall_now() -> WallTime {
    WallTime(system::now())
}

/// The state machine's monotonic clock: nanoseconds since the thread started.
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

/// Runs the state machine thread until it receives [`ControlMessage::Stop`].
pub(crate) fn run(deps: MachineThreadDeps) {
    let clock = MonotonicClock {
        started_at: SystemInstant::now(),
    };
    let mut thread = MachineThread {
        deps,
        clock,
        consecutive_tick_panics: 0,
        filter_count_schedule: (clock.now(), false),
        health_version: None,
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
    /// Returns the configuration for a new state machine, with the current ACLs.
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
    consecutive_tick_panics: u32,
    /// The earliest time at which offer filters may be counted again, and whether a count is
    /// pending.
    filter_count_schedule: (Instant, bool),
    /// The version of the published health, if the current state machine has published any.
    health_version: Option<u64>,
    invariant_checker: InvariantChecker,
}

impl MachineThread {
    /// Waits for an election, and meanwhile rejects client inputs, whose connections were closed
    /// when leadership ended. Returns `true` if the thread must stop.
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

    /// Waits for inputs, steps the state machine and flushes at most one log entry. Returns `true`
    /// if the thread must stop.
    fn run_leader_iteration(&mut self, slot: &mut Option<LeaderTerm>) -> bool {
        let Some(leader_term) = slot else {
            return false;
        };
        let paused = leader_term.is_paused();
        // If a flush is being delayed, the filters are counted after it and need no deadline.
        let should_count_filters =
            self.filter_count_schedule.1 && !leader_term.can_delay_flush(self.clock.now());
        let count_filters_at = should_count_filters.then_some(self.filter_count_schedule.0);
        let deadline = [leader_term.next_deadline(), count_filters_at];
        let deadline = deadline.into_iter().flatten().min();
        let deadline = deadline.map(|at| self.clock.to_system_instant(at));
        let mut next = if paused {
            self.deps
                .input_queue
                .take_control(None)
                .map(Dequeued::ControlMessage)
        } else {
            Some(self.deps.input_queue.take(deadline))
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
            // No connection caused this panic, and a recovered state machine would hit it again.
            let failed = self.consecutive_tick_panics;
            tracing::error!(
                failed,
                "the state machine panics repeatedly on timer ticks; aborting the process"
            );
            std::process::abort();
        }
    }

    /// Handles an event from the replica. Returns `true` if the current leader term ended.
    fn handle_replica_event(&mut self, slot: &mut Option<LeaderTerm>, event: ReplicaEvent) -> bool {
        let is_current_term = |term| slot.as_ref().is_some_and(|it| it.term() == term);
        match event {
            ReplicaEvent::Elected { term } => {
                // A new term may start without a `Deposed` event for the previous one.
                self.end_term(slot);
                *slot = Some(self.begin_term(term));
                return true;
            }
            ReplicaEvent::Deposed { term } => {
                // A late event for an earlier term must not end the current one.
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
                    // The recovered state machine has no watches; their clients watch again.
                    self.deps.dispatcher.close_watches();
                    let config = self.deps.current_config();
                    leader_term.recover_from_panic(*state, self.clock.now(), wall_now(), config);
                    self.health_version = None;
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
            // Cloned on this thread, so that the Raft thread stays responsive to its peers.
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
            status.elected_at = Some(SystemInstant::now());
        });
        let flush = leader_term.flush(now);
        self.execute_flush_actions(&mut leader_term, flush);
        self.filter_count_schedule = (now, true);
        self.publish_agent_health(&leader_term);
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
        self.deps
            .shared
            .with_status(|status| status.agent_removals = AgentRemovalStatus::default());
        self.deps.shared.is_leading.store(false, Ordering::Release);
        // Clear the fence first, so that a task that finds its stream closed can tell why.
        self.deps.shared.fence.send_replace(None);
        self.health_version = None;
        self.deps.shared.agent_health.send_replace(Arc::default());
        self.deps.view.send(ViewMessage::LeadershipLost);
        self.deps.dispatcher.close_all();
    }

    /// Steps the state machine through the inputs of one connection. Returns `false` if a step
    /// panicked, after which the state machine must be recovered.
    fn step_all(
        &self,
        leader_term: &mut LeaderTerm,
        source: ConnectionId,
        inputs: Vec<MasterInput>,
    ) -> bool {
        let mut inputs = inputs.into_iter();
        while let Some(input) = inputs.next() {
            let (now, wall) = (self.clock.now(), wall_now());
            // Cloned for the panic handler. This is cheap, because clones share their payloads.
            let input_copy = input.clone();
            let allocation_runs = leader_term
                .machine()
                .counters()
                .get(Counter::AllocationRuns);
            let result = catch_unwind(AssertUnwindSafe(|| leader_term.step(now, wall, input)));
            if let Err(panic) = result {
                self.handle_step_panic(leader_term, source, &input_copy, panic.as_ref());
                // The remaining inputs of this turn come from the offending connection.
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

    /// Handles a panic in a step: dumps the input, closes its connection, fails the connection's
    /// requests and blocks its principal.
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
            let mut blocked = blocked.lock();
            blocked.push((Some(principal), until));
        }
        self.deps.shared.with_status(|status| status.panics += 1);
    }

    /// Rejects an input without processing it: closes its connection and fails its pending request.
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
        if self.deps.is_encrypted {
            tracing::error!("not dumping the input that caused the panic: it may contain secrets");
            return;
        }
        let dir = &self.deps.panic_dump_dir;
        if std::fs::read_dir(dir).is_ok_and(|it| it.count() >= MAX_PANIC_DUMPS) {
            tracing::error!(
                dir = %dir.display(),
                "not dumping the input that caused the panic: the panics directory is full; \
                 delete old dumps"
            );
            return;
        }
        let name = format!("{:.6}-{}.txt", wall_now().0, source.0);
        let content = format!("{text}\n\n{input:#?}\n");
        let written =
            ensure_private_dir(dir).and_then(|()| std::fs::write(dir.join(&name), content));
        match written {
            Ok(()) => tracing::error!(
                dir = %dir.display(),
                file = name,
                "dumped the input that caused the panic to the panics directory"
            ),
            Err(error) => tracing::error!(
                dir = %dir.display(),
                %error,
                "cannot dump the input that caused the panic"
            ),
        }
    }

    /// Executes the actions of a flush, in the order that [`FlushActions`] requires.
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
            // The framework's address is in the audit record of its subscription.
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
            // The connection may be blocked in a write for some time, so notify the state machine
            // now.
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

    fn publish_agent_health(&mut self, leader_term: &LeaderTerm) {
        let version = Some(leader_term.machine().agent_health_version());
        if leader_term.has_panicked()
            || std::mem::replace(&mut self.health_version, version) == version
        {
            return;
        }
        let health = Arc::new(leader_term.machine().agent_health());
        let before = self.deps.shared.agent_health.send_replace(health.clone());
        match (before.is_partition_suspected, health.is_partition_suspected) {
            (false, true) => tracing::error!(
                missing = health.missing,
                "a network partition is suspected: most agents are silent or unreachable"
            ),
            (true, false) => tracing::info!("a network partition is no longer suspected"),
            _ => {}
        }
    }

    fn update_status(&mut self, leader_term: &LeaderTerm) {
        self.publish_agent_health(leader_term);
        let counters = leader_term.machine().counters().clone();
        let now = self.clock.now();
        let is_count_due = self.filter_count_schedule.0 <= now;
        let filter_counts =
            is_count_due.then(|| Arc::new(leader_term.machine().filter_counts_by_role()));
        self.filter_count_schedule = if is_count_due {
            (now + FILTER_COUNT_INTERVAL, false)
        } else {
            (self.filter_count_schedule.0, true)
        };
        // Invariants are not expected to hold after a panic.
        let invariants_hold = leader_term.has_panicked()
            || self
                .invariant_checker
                .check_next_agent(leader_term.machine());
        let agent_removals = leader_term.machine().agent_removal_status();
        log_agent_removal_changes(self.deps.shared.agent_removals(), agent_removals);
        self.deps.shared.with_status(|status| {
            status.agent_removals = agent_removals;
            status.invariant_violations += u64::from(!invariants_hold);
            status.counters = Some(counters);
            if let Some(filter_counts) = filter_counts {
                status.filter_counts = filter_counts;
            }
        });
    }
}

/// Logs when a limit starts or stops delaying the removal of agents.
fn log_agent_removal_changes(before: AgentRemovalStatus, after: AgentRemovalStatus) {
    match (before.is_paused, after.is_paused) {
        (false, true) => tracing::error!(
            missing = after.missing,
            agents = after.agents_at_recovery,
            "agent removal is paused: more agents than --recovery_agent_removal_limit allows have \
             not reregistered; restore the network, or run `tepui agent gone` for those that will \
             not return"
        ),
        (true, false) => tracing::info!("agent removal has resumed"),
        _ => {}
    }
    if before.queued == 0 && after.queued > 0 {
        tracing::warn!(
            queued = after.queued,
            "--agent_removal_rate_limit delays marking agents unreachable"
        );
    }
}

pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> String {
    panic
        .downcast_ref::<&str>()
        .map(|it| (*it).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "panic without a message".to_owned())
}
