//! The machine's own thread: inputs in, log entries and messages out.
//!
//! What is done when is decided by [`Reign`], as in the simulator. Here are the thread's clock, what
//! it waits for, and a net below each step: of a panic only the connection that caused it hears,
//! and its principal, who is held off for a while. A master that does not lead has no machine: its
//! thread waits.

use crate::shell::{
    invariant_checker::Audit,
    dispatcher::Destinations,
    input_queue::{Control, Intake, Taken},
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
use tepui_beneath::private_folder;
use tepui_master_machine::{
    config::Config,
    counters::{Counter, Counters},
    input::{ConnectionId, Input},
    model::{
        Role, link,
        time::{Instant, WallTime},
        wire,
    },
    outbox::Round,
    output::{Denied, Destination, Outgoing},
    group_commit::{Birth, Flush, Limits, Proposal, Reign, Show},
};
use tepui_server::{
    access::Client, audit, auth::acls::Rules, metrics::Timer, reload::Live, system,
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
    Confirmed { term: u64, round: Round },
    /// The committed state that was asked for.
    State { term: u64, state: Box<ClusterState> },
}

/// Declined offers are counted no more often: every framework is looked at.
const COUNT_FILTERS: Duration = Duration::from_secs(1);
/// Ticks that may panic one after the other.
const FAILED_TICKS: u32 = 3;
/// Inputs that caused a panic and are kept: one that comes again and again must not fill
/// the disk.
const DUMPS: usize = 100;
/// How long the principal of a connection that caused a panic is refused.
const HOLD_OFF: Duration = Duration::from_secs(30);

/// What others may know of the thread.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    leading: AtomicBool,
    /// Signs what the machine that serves says to agents; nothing without one.
    born: watch::Sender<Option<link::Fence>>,
    status: Mutex<Status>,
    held_off: Mutex<Vec<(Option<String>, SystemInstant)>>,
    timers: Mutex<Timers>,
}

/// How long things take.
#[derive(Debug, Clone, Default)]
pub(crate) struct Timers {
    /// From the proposal of an entry until it is committed.
    pub(crate) commits: Timer,
    /// Steps that ran a cycle of allocation.
    pub(crate) allocations: Timer,
    /// How long after they were due they began.
    pub(crate) waits: Timer,
}

/// The parts of [`Shared`] that change together.
#[derive(Debug, Clone, Default)]
pub(crate) struct Status {
    /// As SUBSCRIBED shows it, with the id of the term.
    pub(crate) master_info: wire::MasterInfo,
    /// Seconds since the epoch at which the term began.
    pub(crate) elected_time: f64,
    /// Of the machine, sampled after a drain.
    pub(crate) counters: Option<Counters>,
    /// Declined offers that are remembered, by role.
    pub(crate) filters: Arc<BTreeMap<Role, u64>>,
    /// Panics that were survived.
    pub(crate) panics: u64,
    /// Looks at the machine's tables that found a contradiction.
    pub(crate) contradictions: u64,
}

impl Shared {
    /// Changes when a machine begins to serve and when it ends: its fence.
    pub(crate) fn born(&self) -> watch::Receiver<Option<link::Fence>> {
        self.born.subscribe()
    }

    /// Whether this master leads and serves.
    pub(crate) fn is_leading(&self) -> bool {
        self.leading.load(Ordering::Acquire)
    }

    /// A copy of the status.
    pub(crate) fn status(&self) -> Status {
        self.status
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// A copy of the timers.
    pub(crate) fn timers(&self) -> Timers {
        self.lock_timers().clone()
    }

    /// Locked for one sample or one copy.
    fn lock_timers(&self) -> MutexGuard<'_, Timers> {
        self.timers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with_status(&self, change: impl FnOnce(&mut Status)) {
        change(&mut self.status.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Whether this principal is refused because it caused a panic a short while ago.
    /// Without principals nobody can be told apart, and nobody is refused.
    pub(crate) fn is_held_off(&self, principal: Option<&str>) -> bool {
        let Some(principal) = principal else {
            return false;
        };
        let mut held = self.held_off.lock().unwrap_or_else(PoisonError::into_inner);
        held.retain(|(_, until)| *until > SystemInstant::now());
        held.iter().any(|(it, _)| it.as_deref() == Some(principal))
    }
}

/// Everything that the thread needs to begin.
pub(crate) struct Parts {
    pub(crate) config: Config,
    /// Who may do what, for the machines that are born later.
    pub(crate) rules: Live<Rules>,
    pub(crate) intake: Arc<Intake<ReplicaEvent>>,
    pub(crate) destinations: Arc<Destinations>,
    pub(crate) view: ViewHandle,
    pub(crate) replica: ReplicaHandle,
    pub(crate) shared: Arc<Shared>,
    /// Where inputs that caused a panic are written.
    pub(crate) panic_folder: PathBuf,
}

/// Seconds since the epoch.
pub(crate) fn wall_now() -> WallTime {
    WallTime(system::now())
}

/// The clock of the machine: nanoseconds since the thread began.
#[derive(Debug, Clone, Copy)]
struct Clock {
    began: SystemInstant,
}

impl Clock {
    fn now(self) -> Instant {
        Instant(u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    fn system(self, at: Instant) -> SystemInstant {
        self.began + Duration::from_nanos(at.0)
    }
}

/// The thread's main function; returns when told to stop.
pub(crate) fn run(parts: Parts) {
    let clock = Clock {
        began: SystemInstant::now(),
    };
    let mut thread = MachineThread {
        parts,
        clock,
        failed_ticks: 0,
        filters_at: (clock.now(), false),
        audit: Audit::new(clock.began),
    };
    let mut reign: Option<Reign> = None;
    loop {
        let stopped = match reign {
            None => thread.follow(&mut reign),
            Some(_) => thread.lead(&mut reign),
        };
        if stopped {
            return;
        }
    }
}

impl Parts {
    /// What a machine is born with now.
    fn config(&self) -> Config {
        Config {
            rules: self.rules.now(),
            ..self.config.clone()
        }
    }
}

struct MachineThread {
    parts: Parts,
    clock: Clock,
    /// Ticks that panicked, one after the other.
    failed_ticks: u32,
    /// When declined offers may be counted again, and whether that is due then.
    filters_at: (Instant, bool),
    audit: Audit,
}

impl MachineThread {
    /// Without a machine: waits for an election and drops what clients send, whose
    /// connections were closed when the leadership ended. True to stop.
    fn follow(&mut self, slot: &mut Option<Reign>) -> bool {
        match self.parts.intake.take(None) {
            Taken::Control(Control::Stop) => return true,
            Taken::Control(Control::Replica(ReplicaEvent::Elected { term })) => {
                *slot = Some(self.begin_term(term));
            }
            Taken::Control(Control::Replica(_)) | Taken::Timeout => {}
            Taken::Inputs { source, inputs } => {
                for input in inputs {
                    self.refuse(source, &input);
                }
            }
        }
        false
    }

    /// With a machine: one wait, one entry. True to stop.
    fn lead(&mut self, slot: &mut Option<Reign>) -> bool {
        let Some(reign) = slot else {
            return false;
        };
        let paused = reign.is_paused();
        // They are counted with the next entry.
        let counts = self.filters_at.1 && !reign.has_time(self.clock.now());
        let counts_at = counts.then_some(self.filters_at.0);
        let deadline = [reign.next_deadline(), counts_at];
        let deadline = deadline.into_iter().flatten().min();
        let deadline = deadline.map(|at| self.clock.system(at));
        let mut next = match paused {
            true => self.parts.intake.take_control(None).map(Taken::Control),
            false => Some(self.parts.intake.take(deadline)),
        };
        while let Some(taken) = next.take() {
            match taken {
                Taken::Control(Control::Stop) => return true,
                Taken::Control(Control::Replica(event)) => {
                    if self.replica_event(slot, event) {
                        return false;
                    }
                }
                Taken::Timeout => {}
                Taken::Inputs { source, inputs } => {
                    if let Some(reign) = slot {
                        self.step_all(reign, source, inputs);
                    }
                }
            }
            let more = slot
                .as_ref()
                .is_some_and(|it| !it.is_over() && !it.is_full());
            if more && !paused {
                next = self.parts.intake.try_take();
            }
        }
        if let Some(reign) = slot {
            if reign.is_tick_due(self.clock.now()) {
                self.tick(reign);
            }
            let answers = reign.answers();
            self.deliver(reign, answers);
            if reign.has_time(self.clock.now()) {
                return false;
            }
            let flush = reign.flush(self.clock.now());
            self.carry_out(reign, flush);
            self.sample(reign);
        }
        false
    }

    fn tick(&mut self, reign: &mut Reign) {
        let sound = self.step_all(reign, ConnectionId(u64::MAX), vec![Input::Tick]);
        self.failed_ticks = if sound { 0 } else { self.failed_ticks + 1 };
        if self.failed_ticks >= FAILED_TICKS {
            // Nobody is to blame, and a machine born again fails again.
            let failed = self.failed_ticks;
            tracing::error!(failed, "the machine's clockwork panics: the process ends");
            std::process::abort();
        }
    }

    /// True when the leadership ended.
    fn replica_event(&mut self, slot: &mut Option<Reign>, event: ReplicaEvent) -> bool {
        let current = |term| slot.as_ref().is_some_and(|it| it.term() == term);
        match event {
            ReplicaEvent::Elected { term } => {
                // A leadership that follows on another without a word in between.
                self.end_term(slot);
                *slot = Some(self.begin_term(term));
                return true;
            }
            ReplicaEvent::Deposed { term } => {
                // One that comes late says nothing about the next leadership.
                let ended = current(term);
                if ended {
                    self.end_term(slot);
                }
                return ended;
            }
            ReplicaEvent::Committed { term, .. }
            | ReplicaEvent::Confirmed { term, .. }
            | ReplicaEvent::State { term, .. }
                if !current(term) => {}
            ReplicaEvent::Committed { sequence, .. } => {
                if let Some(reign) = slot {
                    let flush = reign.committed(sequence);
                    self.carry_out(reign, flush);
                }
            }
            ReplicaEvent::Confirmed { round, .. } => {
                if let Some(reign) = slot {
                    let flush = reign.confirmed(round);
                    self.carry_out(reign, flush);
                }
            }
            ReplicaEvent::State { state, .. } => {
                if let Some(reign) = slot {
                    // Watches are begun again by their clients.
                    self.parts.destinations.close_watches();
                    let config = self.parts.config();
                    reign.succeed(*state, self.clock.now(), wall_now(), config);
                    let flush = reign.flush(self.clock.now());
                    self.carry_out(reign, flush);
                }
            }
        }
        false
    }

    fn begin_term(&mut self, term: u64) -> Reign {
        tracing::info!(term, "this master leads");
        let (now, wall) = (self.clock.now(), wall_now());
        let birth = Birth {
            term,
            // Copied here: the raft thread has peers to answer.
            state: *self.parts.replica.committed(),
            master_id: uuid::Uuid::new_v4().to_string(),
            seed: rand::random(),
        };
        let config = self.parts.config();
        let mut reign = Reign::begin(birth, now, wall, config, Limits::default());
        self.parts.shared.with_status(|status| {
            status.master_info = reign.machine().config().master_info.clone();
            status.elected_time = wall.0;
        });
        let flush = reign.flush(now);
        self.carry_out(&mut reign, flush);
        self.filters_at = (now, true);
        self.parts.shared.leading.store(true, Ordering::Release);
        let cluster = reign.machine().state().cluster();
        let fence = link::Fence {
            cluster_id: cluster.cluster_id.clone(),
            incarnation: cluster.incarnation,
            term,
        };
        self.parts.shared.born.send_replace(Some(fence));
        reign
    }

    fn end_term(&mut self, slot: &mut Option<Reign>) {
        if let Some(reign) = slot.take() {
            tracing::warn!(term = reign.term(), "this master does not lead any more");
        }
        self.filters_at.1 = false;
        self.parts.shared.leading.store(false, Ordering::Release);
        // Before the streams close: who finds its own closed sees why.
        self.parts.shared.born.send_replace(None);
        self.parts.view.send(ViewMessage::Lost);
        self.parts.destinations.close_all();
    }

    /// Steps through inputs of one connection. False when one of them panicked: the machine is over
    /// then.
    fn step_all(&self, reign: &mut Reign, source: ConnectionId, inputs: Vec<Input>) -> bool {
        let mut inputs = inputs.into_iter();
        while let Some(input) = inputs.next() {
            let (now, wall) = (self.clock.now(), wall_now());
            // Kept for the case of a panic; inputs share their payloads.
            let kept = input.clone();
            let runs = reign.machine().counters().get(Counter::AllocationRuns);
            let result = catch_unwind(AssertUnwindSafe(|| reign.step(now, wall, input)));
            if let Err(panic) = result {
                self.survive(reign, source, &kept, panic.as_ref());
                // Those behind it in the same turn are of the connection to blame.
                for input in inputs {
                    self.refuse(source, &input);
                }
                return false;
            }
            if reign.machine().counters().get(Counter::AllocationRuns) != runs {
                let took = self.clock.now().saturating_since(now);
                let mut timers = self.parts.shared.lock_timers();
                timers.allocations.record(took);
                timers.waits.record(reign.machine().allocation_waited());
            }
        }
        true
    }

    /// After a panic: ends what hangs on its connection, and holds its principal off.
    fn survive(
        &self,
        reign: &mut Reign,
        source: ConnectionId,
        input: &Input,
        panic: &(dyn Any + Send),
    ) {
        let text = panic_text(panic);
        tracing::error!(?source, text, "a step panicked; its connection is closed");
        self.dump(source, input, &text);
        for input in self.parts.intake.discard(source) {
            self.refuse(source, &input);
        }
        self.refuse(source, input);
        if let Some(principal) = reign.survive(source, input) {
            let until = SystemInstant::now() + HOLD_OFF;
            let held = &self.parts.shared.held_off;
            let mut held = held.lock().unwrap_or_else(PoisonError::into_inner);
            held.push((Some(principal), until));
        }
        self.parts.shared.with_status(|status| status.panics += 1);
    }

    /// Ends what hangs on an input that will not be stepped.
    fn refuse(&self, source: ConnectionId, input: &Input) {
        let destinations = &self.parts.destinations;
        destinations.close(source);
        match input {
            Input::SchedulerCall(call) => {
                if let Some(reply) = call.reply {
                    destinations.forget_request(reply);
                }
            }
            Input::Operator(it) => destinations.forget_request(it.reply),
            Input::State(it) => destinations.forget_request(it.reply),
            Input::StateWatch { connection, .. } => destinations.close(*connection),
            _ => {}
        }
    }

    fn dump(&self, source: ConnectionId, input: &Input, text: &str) {
        let folder = &self.parts.panic_folder;
        if std::fs::read_dir(folder).is_ok_and(|it| it.count() >= DUMPS) {
            tracing::error!("the panics folder is full: the input is not written");
            return;
        }
        let name = format!("{:.6}-{}.txt", wall_now().0, source.0);
        let content = format!("{text}\n\n{input:#?}\n");
        let written =
            private_folder(folder).and_then(|()| std::fs::write(folder.join(&name), content));
        match written {
            Ok(()) => tracing::error!(file = name, "the input was written to the panics folder"),
            Err(error) => tracing::error!(%error, "the input could not be written"),
        }
    }

    /// Does what a leadership wants done, in its order.
    fn carry_out(&self, reign: &mut Reign, flush: Flush) {
        for show in flush.show {
            if let Show::Entry { proposed, .. } = &show {
                let took = self.clock.now().saturating_since(*proposed);
                self.parts.shared.lock_timers().commits.record(took);
            }
            self.parts.view.send(ViewMessage::Show(show));
        }
        for Denied {
            principal,
            what,
            why,
        } in flush.denied
        {
            // Where its framework came from is noted with its subscription.
            let client = Client {
                principal,
                address: None,
            };
            audit::record(&client, what, Err(&why));
        }
        let term = reign.term();
        if let Some(Proposal { sequence, entry }) = flush.propose {
            self.parts.replica.propose(term, sequence, entry);
        }
        self.deliver(reign, flush.leave);
        if let Some(round) = flush.confirm {
            self.parts.replica.confirm(term, round);
        }
        if let Some((sequence, state)) = flush.share {
            self.parts.replica.share(term, sequence, state);
        }
        if flush.ask_state {
            self.parts.replica.ask_state(term);
        }
    }

    fn deliver(&self, reign: &mut Reign, messages: Vec<Outgoing>) {
        for slow in self.parts.destinations.deliver(messages) {
            // Its connection may hang in a write for a while: the machine is told now.
            let (connection, input) = match slow {
                Destination::Scheduler(connection) => {
                    (connection, Input::SchedulerDisconnected { connection })
                }
                Destination::Agent(connection) => {
                    (connection, Input::AgentDisconnected { connection })
                }
                Destination::Watch(connection) => {
                    (connection, Input::StateWatchClosed { connection })
                }
                Destination::Reply(_) => continue,
            };
            tracing::warn!(?slow, "a reader is too slow and is disconnected");
            reign.forget(connection);
            self.parts.intake.interject(connection, input);
        }
    }

    fn sample(&mut self, reign: &Reign) {
        let counters = reign.machine().counters().clone();
        let now = self.clock.now();
        let is_time = self.filters_at.0 <= now;
        let filters = is_time.then(|| Arc::new(reign.machine().filters()));
        self.filters_at = match is_time {
            true => (now + COUNT_FILTERS, false),
            false => (self.filters_at.0, true),
        };
        // After a panic nothing is expected of them.
        let is_sound = reign.is_over() || self.audit.look(reign.machine());
        self.parts.shared.with_status(|status| {
            status.contradictions += u64::from(!is_sound);
            status.counters = Some(counters);
            if let Some(filters) = filters {
                status.filters = filters;
            }
        });
    }
}

pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    panic
        .downcast_ref::<&str>()
        .map(|it| (*it).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a text".to_owned())
}
